//! The topic configs that affect a log.

use std::time::Duration;

pub use ottla_protocol::types::CleanupPolicy;

/// Kafka's default for the maximum size of a segment's index in bytes (`segment.index.bytes`).
pub const SEGMENT_INDEX_BYTES_DEFAULT: u32 = 10 * 1024 * 1024;

/// Compaction configs of a topic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionConfig {
    /// Dirty ratio, from 0 to 1, above which the log is compacted (`min.cleanable.dirty.ratio`).
    pub min_cleanable_dirty_ratio: f64,
    /// Minimum age in milliseconds of a segment's newest record before the segment is compacted
    /// (`min.compaction.lag.ms`).
    pub min_compaction_lag_ms: i64,
    /// Maximum time in milliseconds that a record stays uncompacted, regardless of the dirty ratio
    /// (`max.compaction.lag.ms`).
    pub max_compaction_lag_ms: i64,
    /// Time in milliseconds that tombstones and transaction markers are retained after compaction has made
    /// them obsolete (`delete.retention.ms`).
    pub delete_retention_ms: i64,
}

impl Default for CompactionConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 60 * 60 * 1000,
        }
    }
}

/// Tiered storage configs of a topic. Source: KIP-405, KIP-950.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieringConfig {
    /// Like [`LogConfig::retention_ms`], for local segments that have been copied (`local.retention.ms`).
    pub local_retention_ms: Option<i64>,
    /// Like [`LogConfig::retention_bytes`], for those segments (`local.retention.bytes`).
    pub local_retention_bytes: Option<u64>,
    /// No further segments are copied, so local ones follow the total retention (`remote.log.copy.disable`).
    pub is_copy_disabled: bool,
}

/// The topic configs that affect a log. Shared by all partitions of a topic.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// Maximum size of a segment in bytes (`segment.bytes`). At most 2³¹ - 1.
    pub segment_bytes: u32,
    /// Maximum time span of a segment's records in milliseconds (`segment.ms`).
    pub segment_ms: i64,
    /// Maximum random jitter in milliseconds that is subtracted from `segment_ms` for each segment
    /// (`segment.jitter.ms`).
    pub segment_jitter_ms: i64,
    /// Size in bytes of an offset or time index at which its segment is rolled (`segment.index.bytes`).
    pub segment_index_bytes: u32,
    /// Minimum number of batch bytes between two index entries (`index.interval.bytes`).
    pub index_interval_bytes: u32,
    /// Age in milliseconds of a segment's newest record at which the segment is deleted (`retention.ms`).
    /// `None` is unlimited.
    pub retention_ms: Option<i64>,
    /// The oldest segments are deleted as long as the remaining ones total at least this many bytes
    /// (`retention.bytes`). `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// The kinds of cleanup that apply (`cleanup.policy`).
    pub cleanup_policy: CleanupPolicy,
    /// Compaction configs. They apply only if the policy includes `compact`.
    pub compaction: CompactionConfig,
    /// Present if the topic uses tiered storage (`remote.storage.enable`).
    pub tiering: Option<TieringConfig>,
    /// `true` if tiered storage may have been disabled (`remote.log.delete.on.disable`). The log start offset
    /// on disk may then still be that of the remote segments.
    pub was_tiered: bool,
    /// Delay between renaming files to `.deleted` and unlinking them, for readers that still use them
    /// (`file.delete.delay.ms`).
    pub file_delete_delay: Duration,
    /// Idle time in milliseconds after which a producer's state expires (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: i64,
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: SEGMENT_INDEX_BYTES_DEFAULT,
            index_interval_bytes: 4096,
            retention_ms: Some(7 * DAY_MS),
            retention_bytes: None,
            cleanup_policy: CleanupPolicy { delete: true, compact: false },
            compaction: CompactionConfig::default(),
            tiering: None,
            was_tiered: false,
            file_delete_delay: Duration::from_secs(60),
            producer_id_expiration_ms: DAY_MS,
        }
    }
}
