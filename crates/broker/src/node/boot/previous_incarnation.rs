//! The broker's previous incarnation, which is reported to the controller at registration so that the
//! broker's replicas stay eligible leaders (KIP-966, docs/design/durability.md#process-crashes).

use std::path::Path;

use ottla_protocol::types::Uuid;
use ottla_storage::incarnation::{self, IncarnationFile};
use ottla_storage::io::Disk;

use super::directories::Directory;

/// The previous incarnation, as recorded in the log directories.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PreviousIncarnation {
    /// Its broker epoch, if all data that it wrote is intact.
    pub epoch: Option<i64>,
    /// See [`IncarnationFile::successor`].
    successor: Option<Uuid>,
    /// `true` if every directory has an incarnation file, and none has
    /// [`IncarnationFile::may_have_lost_writes`].
    has_all_writes: bool,
}

impl PreviousIncarnation {
    /// Reads the incarnation files. `clean_shutdown_epoch` is the epoch in the clean shutdown markers. A
    /// killed process has lost no data either, as long as the machine has not rebooted.
    pub fn read<'a>(
        disk: &dyn Disk,
        log_dirs: impl Iterator<Item = &'a Directory>,
        clean_shutdown_epoch: Option<i64>,
    ) -> Self {
        // The files count only if every directory has an intact one.
        let incarnations: Option<Vec<_>> = log_dirs
            .map(|found| incarnation::read_if_intact(disk, found.dir.path(), found.incarnation_origin))
            .collect();
        let has_all_writes =
            incarnations.as_ref().is_some_and(|files| files.iter().all(|file| !file.may_have_lost_writes));
        let incarnations = incarnations.unwrap_or_default();

        // A file with another epoch than the clean shutdown markers is from another incarnation.
        let mut current = incarnations
            .iter()
            .filter(|incarnation| clean_shutdown_epoch.is_none_or(|epoch| epoch == incarnation.broker_epoch));
        Self {
            epoch: clean_shutdown_epoch.or_else(|| {
                common_epoch(incarnations.iter().map(|incarnation| Some(incarnation.broker_epoch)))
            }),
            successor: current.find_map(|incarnation| incarnation.successor),
            has_all_writes,
        }
    }

    /// Returns the incarnation id to register with. Normally this is `fresh`, which is recorded as the
    /// successor. If an earlier successor exited before it opened a log, its id is reused: it may have been
    /// given an epoch that no file records, and the controller then sees a repeated registration instead of
    /// an unclean shutdown.
    pub fn next_incarnation_id(self, disk: &dyn Disk, log_dirs: &[&Path], fresh: Uuid) -> Uuid {
        if let (Some(broker_epoch), None) = (self.epoch, self.successor) {
            let incarnation = IncarnationFile {
                broker_epoch,
                successor: Some(fresh),
                may_have_lost_writes: !self.has_all_writes,
            };
            if let Err(error) = log_dirs.iter().try_for_each(|dir| incarnation::write(disk, dir, incarnation))
            {
                tracing::warn!(%error, "failed to write the incarnation file; if startup is interrupted, the controller will not trust this broker's replicas");
            }
        }

        self.successor.unwrap_or(fresh)
    }
}

/// Returns the broker epoch of all directories, or `None` if one has no epoch or a different one.
/// Source: Kafka `LogManager.readBrokerEpochFromCleanShutdownFiles`.
pub(super) fn common_epoch(mut epochs: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first)
}
