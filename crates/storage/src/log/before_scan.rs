//! The evidence in a log's files that a scan of recovery needs, but also replaces.

use ottla_protocol::types::Offset;

use crate::leader_epochs::LeaderEpochs;

/// The state of a log when recovery began to scan it. It is empty if there was no scan.
///
/// Invariant: it never changes, whereas the scan overwrites the log's leader epochs with those of the
/// batches, and writes new producer snapshots.
#[derive(Debug, Default)]
pub(super) struct BeforeScan {
    epochs: LeaderEpochs,
    newest_snapshot: Option<Offset>,
}

impl BeforeScan {
    pub(super) const fn new(epochs: LeaderEpochs, newest_snapshot: Option<Offset>) -> Self {
        Self { epochs, newest_snapshot }
    }

    /// Returns the checkpointed leader epochs.
    pub(super) const fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// Returns the offset of the newest producer snapshot. A clean close leaves one at the log end offset.
    pub(super) const fn newest_snapshot(&self) -> Option<Offset> {
        self.newest_snapshot
    }
}
