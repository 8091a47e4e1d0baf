//! A replica of a topic that has come back from the trash (docs/design/storage.md#trash).

use ottla_metadata::image::LogCondition;
use ottla_protocol::marks::reach;
use ottla_protocol::role::Leadership;
use ottla_protocol::types::LeaderEpoch;
use ottla_storage::log::{Log, LogFence};

use super::{LogState, Partition};
use crate::log_event::LogEvent;

/// The restore of a replica's topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Restored {
    /// The first leader epoch after the restore.
    pub epoch: LeaderEpoch,
    /// `true` if the replica has found no directory, until its log is created.
    pub is_missing: bool,
    /// The reason for which the opened log may lack records, until the partition has a leader.
    pub doubt: Option<&'static str>,
}

impl Partition {
    /// Records the restore. `job` has had the log in the trash, and must end before the log is opened.
    pub fn set_restored(&mut self, restored: Restored, job: Option<LogFence>) {
        self.restored = Some(restored);
        self.log_job = job;
    }

    /// Returns `true` if the topic has come back from the trash.
    pub fn is_restored(&self) -> bool {
        self.restored.is_some()
    }

    /// Returns `true` if the replica was missing at the restore, and has not been put to use since.
    pub fn may_lack_restored_records(&self) -> bool {
        self.restored.is_some_and(|restored| restored.is_missing)
    }

    /// Returns `true` if this leader has open transactions from before the deletion. It serves nothing until
    /// it has aborted them, because a later transaction of the same producer would commit their records.
    pub fn has_orphaned_transactions(&self) -> bool {
        let (Some(restored), LogState::Open(log)) = (self.restored, &self.log) else { return false };

        // The transactions of a mirror topic end with the markers of its source.
        if !self.is_leader || self.is_mirror() || self.awaits_remote_start() {
            return false;
        }

        let oldest = log.oldest_open_transaction().and_then(|producer| producer.transaction_first_offset);
        let Some(first_offset) = oldest else { return false };

        // The epochs of deleted records are unknown. If no record is left, an abort loses none.
        let first_offset = first_offset.max(log.log_start_offset());
        first_offset >= log.log_end_offset()
            || log.epoch_at(first_offset).is_none_or(|epoch| epoch < restored.epoch)
    }

    /// Records whether a log that is put to use may lack records from before the deletion.
    pub(super) fn note_restored_log(&mut self, log: &Log) {
        let is_damaged =
            self.condition() != LogCondition::Intact || log.log_end_offset() < self.high_watermark;
        let Some(restored) = &mut self.restored else { return };
        let was_missing = std::mem::take(&mut restored.is_missing);

        // A log with records from after the restore has been in use before, so this is not the time of its
        // loss.
        if log.leader_epochs().iter().any(|entry| entry.epoch >= restored.epoch) {
            return;
        }

        if was_missing {
            reach("the last replica in the trash is missing");
            restored.doubt =
                Some("the last eligible replica was missing when the topic came back from the trash");
        } else if is_damaged {
            restored.doubt = Some(
                "the last eligible replica may have lost its newest records before the topic came back from the trash",
            );
        }
    }

    /// Reports a doubtful log once it leads. The doubt ends with any
    /// election, because a follower gets the leader's records.
    pub(super) fn report_incomplete_restore(&mut self) {
        let role = self.role();
        let (Some(restored), LogState::Open(log)) = (&mut self.restored, &self.log) else { return };
        if role.leadership == Leadership::None {
            return;
        }

        let Some(cause) = restored.doubt.take() else { return };
        if role.leadership == Leadership::Other {
            return;
        }

        let end_offset = log.log_end_offset();
        tracing::error!(
            event = LogEvent::LostRecords(self.failed_read(Some(end_offset), &cause)).as_field(),
            partition = self.name(),
            %end_offset,
            cause,
            "restored partition may lack records"
        );
    }
}
