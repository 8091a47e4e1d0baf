//! Configuration of the share coordinator.

/// Configuration of the share coordinator. Each field names its broker config. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStateConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`
    pub updates_per_snapshot: i32,
    /// `share.coordinator.write.timeout.ms`: maximum time that a response waits for its records to be
    /// committed.
    pub write_timeout_ms: i32,
    /// `share.coordinator.state.topic.prune.interval.ms`
    pub prune_interval_ms: i32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`
    pub cold_snapshot_interval_ms: i32,
    /// Maximum size of a batch in bytes: `max.message.bytes` of `__share_group_state`.
    pub batch_size_max: usize,
}

impl Default for ShareStateConfig {
    /// Returns the defaults of Kafka 4.3.1.
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            write_timeout_ms: 5_000,
            prune_interval_ms: 300_000,
            cold_snapshot_interval_ms: 300_000,
            batch_size_max: 1_048_588,
        }
    }
}
