//! Results and errors of log recovery.

mod damaged_batch;
mod leftovers;
mod torn_tail;

use std::fmt;
use std::path::{Path, PathBuf};

use ottla_protocol::types::{Offset, TopicId};

pub(crate) use leftovers::{SegmentFiles, clean_up_dir, end_offset, is_deleted_segment};
pub(crate) use torn_tail::{Damage, NextValidBatch, Search};

use crate::error::StorageError;
use crate::io::Disk;
use crate::layout::{FileKind, FileName, FileState, parse_truncation_marker};
use crate::proof::Redundant;

/// Returns the size in bytes of the segments in `dir` that recovery scans after an unclean shutdown.
pub fn unsynced_size(disk: &dyn Disk, dir: &Path, recovery_point: Offset) -> Result<u64, StorageError> {
    let entries = disk.list(dir)?;
    let names = entries.iter().filter_map(|entry| FileName::parse(&entry.name));
    let logs = names.filter(|name| name.kind == FileKind::Log && name.state == FileState::Live);
    let mut logs: Vec<FileName> = logs.collect();
    logs.sort_unstable();

    // The scan starts at the segment that contains the recovery point. After a truncation, records below the
    // checkpointed recovery point may be unsynced too.
    let truncated_at = entries.iter().filter_map(|entry| parse_truncation_marker(&entry.name)).min();
    let from = truncated_at.map_or(recovery_point, |offset| offset.min(recovery_point));
    let first = logs.partition_point(|name| name.offset <= from).saturating_sub(1);

    let mut size = 0;
    for name in &logs[first..] {
        size += disk.stat(&name.in_dir(dir))?.map_or(0, |stat| stat.size);
    }
    Ok(size)
}

/// Policy for corruption, meaning an invalid batch that is followed by valid ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCorruption {
    /// Fail to open the log. The later batches may have been acknowledged, and may exist nowhere else.
    #[default]
    Fail,
    /// Truncate the log at the corrupt batch. Another replica has the later batches.
    Truncate,
    /// Keep the corrupt range and the later batches (docs/design/recovery.md#corrupt-ranges).
    Keep {
        /// Present if another replica has all committed records, so that missing ones are fetched again.
        redundant: Option<Redundant>,
    },
    /// Like `Keep`, for a sole replica.
    KeepAll,
}

impl OnCorruption {
    pub(crate) const fn keeps_ranges(self) -> bool {
        matches!(self, Self::Keep { .. } | Self::KeepAll)
    }

    pub(crate) const fn is_redundant(self) -> bool {
        matches!(self, Self::Truncate | Self::Keep { redundant: Some(_) })
    }
}

/// Location and cause of corruption in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The segment's file.
    pub path: PathBuf,
    /// Byte position of the first invalid batch.
    pub position: u64,
    /// The offset that the invalid batch should start with.
    pub offset: Offset,
    /// Base offset of the first valid batch after it.
    pub resumes_at: Offset,
    /// Description of the corruption.
    pub reason: String,
}

/// Summary of the recovery done while opening a log. The default value means that none was needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of segments whose batches were scanned.
    pub segments_scanned: usize,
    /// The bytes that were truncated from the end, if any.
    pub torn_tail: Option<TornTail>,
    /// Size in bytes of the batches that were taken from the journal.
    pub bytes_replayed: u64,
    /// Corruption that was truncated under [`OnCorruption::Truncate`].
    pub corruption: Option<Corruption>,
    /// Number of corrupt ranges that the log keeps.
    pub corrupt_range_count: usize,
    /// Number of segments whose indexes were rebuilt without a scan.
    pub indexes_rebuilt: usize,
    /// Number of obsolete files that were removed.
    pub files_removed: usize,
    /// The leader epochs were rebuilt from the batches.
    pub epochs_rebuilt: bool,
    /// The log ended below the log start offset, and was restarted empty at that offset.
    pub started_over: bool,
    /// A checkpointed log start offset that neither the leader epochs nor the segments confirm. The records
    /// below it are kept.
    pub unverified_log_start: Option<Offset>,
    /// The log ends below its checkpointed recovery point, and no truncation explains that.
    pub lacks_synced_records: bool,
    /// End of the offsets that a sole replica has lost after its last batch, until they are kept as a hole.
    pub lost_end: Option<Offset>,
    /// The segment after the last sealed one was removed.
    pub lacks_newest_segments: bool,
}

impl RecoveryReport {
    /// Returns `true` if the log needed no recovery, as after a clean close.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} segments scanned", self.segments_scanned)?;
        if let Some(tail) = &self.torn_tail {
            let TornTail { segment, position, size, reason, .. } = tail;
            write!(f, ", {size} bytes truncated from segment {segment} at position {position} ({reason})")?;
            if tail.below_recovery_point {
                f.write_str(", below the recovery point")?;
            }
        }

        if self.bytes_replayed > 0 {
            write!(f, ", {} bytes replayed from the journal", self.bytes_replayed)?;
        }
        if let Some(corruption) = &self.corruption {
            write!(f, ", corruption truncated: {}", OpenError::Corrupt(Box::new(corruption.clone())))?;
        }

        for (count, what) in [
            (self.corrupt_range_count, "corrupt ranges kept"),
            (self.indexes_rebuilt, "indexes rebuilt"),
            (self.files_removed, "files removed"),
        ] {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }

        if self.epochs_rebuilt {
            f.write_str(", leader epochs rebuilt")?;
        }
        if self.lacks_synced_records {
            f.write_str(", ends below the recovery point")?;
        }
        if self.lacks_newest_segments {
            f.write_str(", the newest segments are missing")?;
        }
        if self.started_over {
            f.write_str(", restarted empty at the log start offset")?;
        }
        if let Some(offset) = self.unverified_log_start {
            write!(f, ", ignored unverified log start offset {offset} in the checkpoint")?;
        }
        Ok(())
    }
}

/// An incomplete append that recovery has truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Byte position of the truncation.
    pub position: u64,
    /// Number of bytes removed, including later segments.
    pub size: u64,
    /// Description of the first invalid batch.
    pub reason: String,
    /// The truncation is below the recovery point, so synced bytes are missing.
    pub below_recovery_point: bool,
}

/// Failure to open a log.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An invalid batch is followed by valid ones.
    #[error(
        "{path} is corrupt at position {position}: {reason}; offset {offset} is lost, valid batches resume at {resumes_at}",
        path = .0.path.display(), position = .0.position, reason = .0.reason, offset = .0.offset, resumes_at = .0.resumes_at
    )]
    Corrupt(Box<Corruption>),
    /// The directory belongs to another incarnation of the topic (INCONSISTENT_TOPIC_ID, 103).
    #[error("{dir} holds topic id {found}, not {expected}", dir = dir.display())]
    InconsistentTopicId {
        /// The replica's directory.
        dir: PathBuf,
        /// The topic id in `partition.metadata`.
        found: TopicId,
        /// The topic id that the caller passed.
        expected: TopicId,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
