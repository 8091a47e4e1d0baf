//! A read-only view of a leader's log, from which an observer computes the lag of groups.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::NextRecordLookup;
use ottla_storage::remote::RemoteLog;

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
    /// The offset and the estimated timestamp of that record, instead of a lookup, if it is only in remote
    /// storage.
    pub remote_record: Option<(Offset, Timestamp)>,
}

impl ReplicaManager {
    pub(crate) fn readable_range(&self, id: PartitionId, offset: Option<Offset>) -> Option<ReadableRange> {
        let partition = self.partition(id).filter(|it| it.is_leader() && it.is_high_watermark_current())?;
        let LogState::Open(log) = partition.log_state() else { return None };
        let config = log.config();
        let high_watermark = partition.high_watermark();
        let deletes = config.cleanup_policy.delete;
        let remote_size =
            partition.remote().map(|it| (it.copy_status.remote_size.0, it.copy_status.copied_end));
        let size = remote_size
            .map_or(log.size(), |(size, end)| size + log.size_between(end, log.log_end_offset()).0);
        let is_stalled = self.log_dirs().get(partition.log_dir()).is_stalled;
        let offset = offset.map(|offset| offset.max(log.log_start_offset()));
        let local_offset = offset.filter(|offset| !is_stalled && !log.is_remote(*offset));
        // The last offset may be a transaction marker, which no consumer receives. It stays unknown, so that
        // a group that has read everything does not look stalled.
        let remote_offset = offset.filter(|offset| log.is_remote(*offset) && offset.plus(1) < high_watermark);
        let remote_record = remote_offset.and_then(|offset| {
            Some((offset, estimate_timestamp(partition.remote()?.cached_log()?, offset)?))
        });
        Some(ReadableRange {
            log_start_offset: log.log_start_offset(),
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            retention_ms: config.retention_ms.filter(|_| deletes),
            size_and_retention_bytes: config.retention_bytes.filter(|_| deletes).map(|it| (size, it)),
            next_record: local_offset.map(|offset| log.next_record(offset, high_watermark)),
            remote_record,
        })
    }
}

/// Interpolates between the largest timestamps of the segment that has `offset` and of the one before it.
/// In the first segment the result is its largest timestamp.
fn estimate_timestamp(log: &RemoteLog, offset: Offset) -> Option<Timestamp> {
    let index = log.index_of(offset)?;
    let range = &log.ranges()[index];
    let last = range.segment.max_timestamp.0;
    let previous = log.ranges()[..index].last().map(|it| it.segment.max_timestamp.0);
    let Some(first) = previous.filter(|first| (0..last).contains(first)) else {
        return Some(Timestamp(last));
    };
    let count = |end: Offset| i128::from(end.0.abs_diff(range.offsets.start.0));
    let elapsed = i128::from(last - first) * (count(offset) + 1) / count(range.offsets.end);
    Some(Timestamp(first + i64::try_from(elapsed).ok()?))
}
