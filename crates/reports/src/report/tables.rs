//! The Iceberg tables that a broker writes.

use serde::{Deserialize, Serialize};

/// A query for the tables of one broker: those of the topics whose partition 0 it leads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TablesQuery {
    /// The topic to report, or `None` for all.
    pub topic: Option<String>,
}

/// The tables of one broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TablesReport {
    /// The broker's warehouse, or the reason why it can write no table, with the remedy.
    pub warehouse: Result<WarehouseReport, String>,
    /// The tables of the whole cluster according to the broker's metadata, sorted by topic.
    pub configured: Vec<ConfiguredTable>,
    /// The tables that the broker writes, sorted by topic.
    pub tables: Vec<TableReport>,
}

/// A topic whose `ottla.iceberg.mode` is not `off`. With it, a table is listed even if its broker is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfiguredTable {
    /// The topic.
    pub topic: String,
    /// The value of `ottla.iceberg.mode`.
    pub mode: String,
    /// The value of `ottla.iceberg.commit.interval.ms`.
    pub commit_interval_ms: i64,
    /// The leader of its partition 0, or `None` if that is offline.
    pub leader: Option<i32>,
    /// The leader epoch of that partition.
    pub leader_epoch: i32,
}

/// The place of a broker's tables. It contains no secret. It is empty unless the requester may read the topic
/// of a table, or describe the cluster's configs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WarehouseReport {
    /// The URL below which the tables are, as engines write it, without a final slash. For example,
    /// `file:///data/ottla-data-tables` or `s3://lake/kafka`.
    pub location: String,
    /// The endpoint of the object store, if it is not the provider's default.
    pub endpoint: Option<String>,
    /// The namespace of all tables.
    pub namespace: String,
    /// The URL of the REST catalog, if there is one.
    pub catalog_url: Option<String>,
    /// The name of the warehouse in that catalog, if it needs one.
    pub catalog_warehouse: Option<String>,
}

/// The table of one topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableReport {
    /// The topic, whose name is also the table's.
    pub topic: String,
    /// The value of `ottla.iceberg.mode`.
    pub mode: String,
    /// The table as of its last load or commit, or `None` if it has not been loaded.
    pub contents: Option<TableContents>,
    /// Number of offsets between the table's and the high watermarks, or `None` if that is unknown. The
    /// markers and the aborted records of transactions count too.
    pub lag: Option<u64>,
    /// Number of rows that were read, and wait for the next commit.
    pub pending_row_count: u64,
    /// The time of the next commit, if one is pending.
    pub next_commit_at: Option<i64>,
    /// Number of rows that this broker has committed since it has become the table's writer.
    pub committed_row_count: u64,
    /// Number of its commits.
    pub commit_count: u64,
    /// Duration of its last commit in microseconds, without the writing of the data files.
    pub last_commit_duration_us: Option<u64>,
    /// The last record that this broker could not decode.
    pub last_error_row: Option<ErrorRow>,
    /// `true` if the table waits for the quota of the user who has started it.
    pub is_throttled: bool,
    /// The reason why retention may soon delete records that the table does not have, as a sentence.
    pub retention_risk: Option<String>,
    /// The reason why the table makes no progress. The broker keeps trying.
    pub failure: Option<TableFailure>,
    /// The reason why the table waits for a decision of the operator.
    pub stop: Option<TableStop>,
}

/// The current snapshot of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableContents {
    /// The URL of the table's directory. It is empty unless the requester may read the topic, or describe the
    /// cluster's configs.
    pub location: String,
    /// The URL of its current metadata file, which is hidden likewise.
    pub metadata_location: String,
    /// Number of rows, or `None` if another engine's snapshot does not state it.
    pub row_count: Option<u64>,
    /// Number of data files, or `None` for the same reason.
    pub file_count: Option<u64>,
    /// Size of the data files, or `None` for the same reason.
    pub size_bytes: Option<u64>,
    /// Number of rows with a `kafka_error` that were ever written.
    pub error_row_count: u64,
    /// Number of snapshots.
    pub snapshot_count: u64,
    /// The time of the last commit by any broker, or `None` before the first.
    pub last_commit_at: Option<i64>,
}

impl TableContents {
    /// Returns the URL of the table's directory, unless it is hidden from the requester.
    #[must_use]
    pub fn visible_location(&self) -> Option<&str> {
        Some(&*self.location).filter(|location| !location.is_empty())
    }
}

/// A record whose row has its bytes and a reason, instead of its fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorRow {
    /// The partition's index.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The value of `kafka_error`. It may quote the record, so it is empty unless the requester may read the
    /// topic. It may name the fields of any schema, so only the user of the table gets the part after a
    /// colon.
    pub reason: String,
    /// The time at which the record was read.
    pub read_at: i64,
}

/// A series of failures of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFailure {
    /// The time of the first. A change of leaders causes failures for some seconds.
    pub since: i64,
    /// The last error, in lowercase, with the remedy if there is one.
    pub error: String,
}

/// A table that cannot continue without missing or repeating rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStop {
    /// `gap`, `truncated`, `other-topic`, `rolled-back` or `missing`.
    pub cause: String,
    /// The evidence, in lowercase.
    pub reason: String,
    /// The ways to continue. There is at least one.
    pub options: Vec<ResumeOption>,
}

/// One way in which a stopped table can continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeOption {
    /// The flag of `ottla table resume` that selects it: `--reread` or `--skip`.
    pub flag: String,
    /// Its consequence for the table, in lowercase.
    pub effect: String,
    /// The value of `ottla.iceberg.resume` that applies it.
    pub config_value: String,
}
