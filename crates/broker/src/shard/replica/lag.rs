//! A read-only view of a leader's log, from which an observer computes the lag of groups.

use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::NextRecordLookup;

use super::ReplicaManager;
use super::partition::LogState;

/// The range of a partition that consumers can read, and the limits of its retention.
#[derive(Debug)]
pub struct ReadableRange {
    /// The log start offset.
    pub log_start_offset: Offset,
    /// The end of the committed records.
    pub high_watermark: Offset,
    /// The end of the records that `read_committed` may read.
    pub last_stable_offset: Offset,
    /// `retention.ms`, if records are deleted by age.
    pub retention_ms: Option<i64>,
    /// The size of the log and `retention.bytes`, if records are deleted by size.
    pub size_and_retention_bytes: Option<(u64, u64)>,
    /// The lookup of the first record at the requested offset. It delays compaction while it exists.
    pub next_record: Option<NextRecordLookup>,
}

impl ReplicaManager {
    pub(crate) fn readable_range(&self, id: PartitionId, offset: Option<Offset>) -> Option<ReadableRange> {
        let partition = self.partition(id).filter(|it| it.is_leader && it.is_high_watermark_current())?;
        let LogState::Open(log) = partition.log_state() else { return None };
        let (config, high_watermark) = (log.config(), partition.high_watermark);
        let deletes = config.cleanup_policy.delete;
        let remote_size =
            partition.remote.as_ref().map(|it| (it.copy_status.remote_size.0, it.copy_status.copied_end));
        let size = remote_size
            .map_or(log.size(), |(size, end)| size + log.size_between(end, log.log_end_offset()).0);
        let is_stalled = self.log_dirs().get(partition.log_dir).is_stalled;
        Some(ReadableRange {
            log_start_offset: log.log_start_offset(),
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            retention_ms: config.retention_ms.filter(|_| deletes),
            size_and_retention_bytes: config.retention_bytes.filter(|_| deletes).map(|it| (size, it)),
            next_record: offset.filter(|_| !is_stalled).map(|offset| log.next_record(offset, high_watermark)),
        })
    }
}
