//! The state of a writer, for reports.

use std::time::Duration;

use ottla_metadata::config::tables::{ResumeChoice, StopCause, TableMemo};
use ottla_protocol::time::{Monotonic, Timestamp};
use ottla_protocol::types::Offset;

use crate::catalog::Table;
use crate::checkpoint::Checkpoint;

/// The state of a [`Writer`](super::Writer). Its counts start with the writer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The table as of its last load or commit.
    pub contents: Option<Contents>,
    /// The value that the host should store in `ottla.iceberg.memo`, once the table has been loaded.
    pub memo: Option<TableMemo>,
    /// `true` if the last fetch has reached the end of every partition.
    pub is_caught_up: bool,
    /// The average bytes in the log for each offset of the last fetch that had records.
    pub offset_size: Option<u64>,
    /// Number of rows that wait for the next commit.
    pub pending_row_count: u64,
    /// The lowest timestamp of the first batches beyond the table's offsets, if any was fetched.
    pub oldest_pending_at: Option<Timestamp>,
    /// The time of the next commit, if one is pending.
    pub next_commit_at: Option<Monotonic>,
    /// Bytes of all records that became rows, without compression.
    pub read_size: u64,
    /// Number of rows that were committed.
    pub committed_row_count: u64,
    /// Number of commits.
    pub commit_count: u64,
    /// The duration of the last commit, from its manifest to the deletion of expired files.
    pub last_commit_duration: Option<Duration>,
    /// The last row with an error.
    pub last_error_row: Option<ErrorRow>,
    /// The time of the first of a series of failures, and the last error.
    pub failure: Option<(Timestamp, String)>,
    /// The reason why the writer waits for the operator.
    pub stop: Option<Stop>,
}

/// The current snapshot of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The URL of the table's directory.
    pub location: String,
    /// The URL of its metadata.
    pub metadata_location: String,
    /// The first offset that the table does not have, by partition. An added partition may be missing.
    pub offsets: Vec<Offset>,
    /// Number of rows, unless another engine's snapshot does not state it.
    pub row_count: Option<u64>,
    /// Number of data files, likewise.
    pub file_count: Option<u64>,
    /// Their size in bytes, likewise.
    pub size: Option<u64>,
    /// Number of rows with an error that were ever written.
    pub error_row_count: u64,
    /// Number of snapshots.
    pub snapshot_count: usize,
    /// The time of the last commit of any writer.
    pub last_commit_at: Option<Timestamp>,
}

impl Contents {
    pub(super) fn of(Table { metadata, metadata_location, .. }: &Table, checkpoint: &Checkpoint) -> Self {
        let total = |key| metadata.current_snapshot().map_or(Some(0), |snapshot| snapshot.count(key));
        Self {
            location: metadata.location.clone(),
            metadata_location: metadata_location.clone(),
            offsets: checkpoint.positions.iter().map(|position| position.offset).collect(),
            row_count: total("total-records"),
            file_count: total("total-data-files"),
            size: total("total-files-size"),
            error_row_count: checkpoint.error_row_count,
            snapshot_count: metadata.snapshots.len(),
            last_commit_at: checkpoint.committed_at.map(Timestamp),
        }
    }
}

/// A record whose row has its bytes and a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorRow {
    /// The partition's index.
    pub partition: i32,
    /// The record's offset.
    pub offset: Offset,
    /// The value of `kafka_error`.
    pub reason: String,
    /// The time at which it was read.
    pub read_at: Timestamp,
}

/// A table that cannot continue without missing or repeating rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The id of the table's last commit, or of a missing table itself. A decision must name it.
    pub commit_id: i64,
    /// The cause.
    pub cause: StopCause,
    /// The evidence.
    pub reason: String,
    /// The decisions with which it continues.
    pub options: Vec<ResumeOption>,
}

/// One way in which a stopped table can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeOption {
    /// The decision.
    pub choice: ResumeChoice,
    /// Its consequence for the table.
    pub effect: String,
}
