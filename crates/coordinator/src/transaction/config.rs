//! Configuration of the transaction coordinator.

/// Configuration of the transaction coordinator. Fields name their broker config if they have one. Times are
/// in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`: the maximum transaction timeout that a client may request.
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub abort_timed_out_interval_ms: i32,
    /// `transactional.id.expiration.ms`: the time after which an idle transactional id expires.
    pub id_expiration_ms: i32,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub remove_expired_interval_ms: i32,
    /// `transaction.two.phase.commit.enable`
    pub is_two_phase_commit_enabled: bool,
    /// Level of the feature `transaction.version`: 1 writes flexible records, 2 bumps the epoch for each
    /// transaction.
    pub transaction_version: i16,
    /// Maximum time that a response waits for its record to be committed.
    pub append_timeout_ms: i32,
    /// Backoff before a failed marker or a rejected record is retried.
    pub retry_backoff_ms: i32,
    /// Maximum time that a broker's AddPartitionsToTxn waits for a pending state transition, before it fails
    /// with CONCURRENT_TRANSACTIONS. With 0 it fails at once, as in Kafka, whose brokers retry.
    pub add_hold_ms: i32,
    /// Maximum size of a batch in bytes: `max.message.bytes` of `__transaction_state`.
    pub batch_size_max: usize,
}

impl Default for TransactionConfig {
    /// Returns the defaults of Kafka 4.3.1.
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            abort_timed_out_interval_ms: 10_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1_000,
            remove_expired_interval_ms: 3_600_000,
            is_two_phase_commit_enabled: false,
            transaction_version: 2,
            append_timeout_ms: 30_000,
            retry_backoff_ms: 100,
            add_hold_ms: 100,
            batch_size_max: 1_048_588,
        }
    }
}
