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
    /// The first offset that consumers can read, locally or from remote storage.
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
    /// Returns the readable range of a partition, and the means to find the first record at `offset`, if that
    /// is given. Returns `None` unless this replica leads, its log is open, and its high watermark is
    /// current.
    pub(crate) fn readable_range(&self, id: PartitionId, offset: Option<Offset>) -> Option<ReadableRange> {
        let partition = self.partition(id)?;
        if !partition.is_leader() || !partition.is_high_watermark_current() {
            return None;
        }
        let LogState::Open(log) = partition.log_state() else { return None };
        let high_watermark = partition.high_watermark();

        // A record of a tiered log may be in both tiers, and must count once.
        let size = match partition.remote() {
            Some(remote) => {
                let (remote_size, _) = remote.copy_status.remote_size;
                let (local_size, _) = log.size_between(remote.copy_status.copied_end, log.log_end_offset());
                remote_size + local_size
            }
            None => log.size(),
        };

        let config = log.config();
        let mut retention_ms = None;
        let mut size_and_retention_bytes = None;
        if config.cleanup_policy.delete {
            retention_ms = config.retention_ms;
            size_and_retention_bytes = config.retention_bytes.map(|retention_bytes| (size, retention_bytes));
        }

        let mut next_record = None;
        let mut remote_record = None;
        if let Some(offset) = offset.map(|offset| offset.max(log.log_start_offset())) {
            if !log.is_remote(offset) {
                // The lookup reads the log, which could hang on a stalled disk.
                if !self.log_dirs().get(partition.log_dir()).is_stalled {
                    next_record = Some(log.next_record(offset, high_watermark));
                }
            } else if offset.plus(1) < high_watermark {
                // The last offset may be a transaction marker, which no consumer receives. It gets no
                // estimate, so that a group that has read everything does not look stalled.
                let remote_log = partition.remote().and_then(|remote| remote.cached_log());
                let timestamp = remote_log.and_then(|remote_log| estimate_timestamp(remote_log, offset));
                remote_record = timestamp.map(|timestamp| (offset, timestamp));
            }
        }

        Some(ReadableRange {
            log_start_offset: log.log_start_offset(),
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            retention_ms,
            size_and_retention_bytes,
            next_record,
            remote_record,
        })
    }
}

/// Estimates the timestamp of the remote record at `offset`, without reading it. Interpolates between the
/// largest timestamp of the previous segment and that of the record's own. For example, if those are 1,000
/// and 2,000, the 25th of 100 records gets 1,250. Without an earlier timestamp to start from, the result is
/// the largest timestamp of the record's segment.
fn estimate_timestamp(log: &RemoteLog, offset: Offset) -> Option<Timestamp> {
    let index = log.index_of(offset)?;
    let range = &log.ranges()[index];
    let last = range.segment.max_timestamp.0;
    let previous = log.ranges()[..index].last().map(|previous| previous.segment.max_timestamp.0);
    let Some(first) = previous.filter(|first| (0..last).contains(first)) else {
        return Some(Timestamp(last));
    };

    let count = |end: Offset| i128::from(end.0.abs_diff(range.offsets.start.0));
    let elapsed = i128::from(last - first) * (count(offset) + 1) / count(range.offsets.end);
    Some(Timestamp(first + i64::try_from(elapsed).ok()?))
}
