//! The hold on a broker's own writers during a restore (docs/design/storage.md#service-hold).
//!
//! The bucket of a restored cluster may have newer records and topics than its nodes. One record at their
//! offsets, or one topic with their name, keeps them from being restored. An operator can keep the clients
//! away, but not the services. So while the hold lasts, no service writes to a tiered topic or creates a
//! topic.
//!
//! ```text
//!  unconfirmed ── a sign of a restore ──► held
//!       └────────────► confirmed ◄─────────┘    the bucket has accepted this broker as a writer
//! ```
//!
//! The hold is not stored. Its signs are in the broker's tokens, which only a confirmation replaces.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_metadata::config::{RemoteStorageConfig, TopicConfig};
use ottla_protocol::types::Offset;
use ottla_storage::origin::DirectoryOrigin;

use crate::recovery_gaps::has_recovery_between;

/// The cause of a hold. Its text names the commands that end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HoldReason {
    /// The cluster is new, and has yet to be restored from its bucket.
    #[error("the cluster waits for `ottla restore`")]
    Restore,
    /// The broker's directory is a copy, or the quorum was recovered.
    #[error("the bucket may be newer than this node: run `ottla remote list`, `adopt` and `claim`")]
    Backup,
}

impl HoldReason {
    /// Returns the reason that a broker with remote storage can find without the bucket. `metadata_offset` is
    /// that of its current image.
    pub(crate) fn detect(
        origin: DirectoryOrigin,
        config: &RemoteStorageConfig,
        metadata_offset: Offset,
    ) -> Option<Self> {
        // The setting often stays in the config after a restore. It must not hold every later start, so it
        // counts only until the bucket has confirmed this broker for the first time.
        let confirmed_at = origin.confirmed_at();
        if config.is_restore_enabled && confirmed_at.is_none() {
            return Some(Self::Restore);
        }

        let is_recovered = has_recovery_between(confirmed_at.unwrap_or(Offset::ZERO), metadata_offset);
        (origin.is_unconfirmed_copy() || is_recovered).then_some(Self::Backup)
    }
}

/// The hold of one broker. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct ServiceHold(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unconfirmed,
    Held(HoldReason),
    /// No other state follows, because a running process cannot go back in time.
    Confirmed,
}

impl ServiceHold {
    /// Returns the cause of the hold, while it lasts.
    #[must_use]
    pub fn reason(&self) -> Option<HoldReason> {
        match *self.state() {
            State::Held(reason) => Some(reason),
            State::Unconfirmed | State::Confirmed => None,
        }
    }

    /// Checks that a service may append to a topic with this config.
    pub fn check_append(&self, topic: &TopicConfig) -> Result<(), HoldReason> {
        if !topic.remote_storage_enable {
            return Ok(());
        }
        self.reason().map_or(Ok(()), Err)
    }

    /// Checks that a service may create a topic. The coordinators' topics are in no bucket, and need no
    /// check.
    pub fn check_creation(&self) -> Result<(), HoldReason> {
        self.reason().map_or(Ok(()), Err)
    }

    /// Begins the hold, unless it has begun or the broker is confirmed.
    pub(crate) fn begin(&self, reason: HoldReason) {
        let mut state = self.state();
        if *state == State::Unconfirmed {
            *state = State::Held(reason);
            tracing::info!(%reason, "services are held: they write to no tiered topic, and create no topic");
        }
    }

    /// Ends the hold for good, because the bucket has accepted this broker as a writer.
    pub(crate) fn confirm(&self) {
        let previous = std::mem::replace(&mut *self.state(), State::Confirmed);
        if matches!(previous, State::Held(_)) {
            tracing::info!("services resume: the remote storage belongs to this cluster");
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
