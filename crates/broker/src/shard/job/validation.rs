//! Decompression and validation of produced batches that would occupy a shard for too long.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::budget::Reservation;
use ottla_protocol::record::validate::ValidationError;
use ottla_protocol::time::Timestamp;
use ottla_storage::append::LeaderBatch;
use ottla_storage::validation::{self, BatchRejection, BatchRules};

use crate::config::source::EffectiveTopicConfig;
use crate::request::ConnectionId;

/// Largest decompressed size in bytes that a job handles without a reservation.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 8 << 20;

/// A batch that is ready for the log, or the reason for rejecting it.
pub(crate) type Validation<'a> = Result<LeaderBatch<'a>, BatchRejection>;

/// The first batches of one connection's queue.
#[derive(Debug)]
pub struct ValidationJob {
    pub(crate) connection: ConnectionId,
    pub(crate) batches: Vec<(Bytes, Arc<EffectiveTopicConfig>)>,
    /// Memory for one large batch, and the size in bytes that the batch may decompress to within it.
    pub(crate) reservation: Option<(Reservation, usize)>,
    pub(crate) now: Timestamp,
}

/// The result of a [`ValidationJob`].
#[derive(Debug)]
pub struct Validated {
    pub(crate) connection: ConnectionId,
    pub(crate) results: Vec<Validation<'static>>,
    /// The job stopped at a batch that needs a reservation.
    pub(crate) is_next_large: bool,
}

impl ValidationJob {
    pub(crate) fn run(self) -> Validated {
        let results = self.batches.iter().map_while(|(records, topic_config)| {
            let result = match self.reservation {
                Some((_, decompressed_bytes_max)) => {
                    let rules = BatchRules { decompressed_bytes_max, ..topic_config.rules.clone() };
                    validation::validate(records, &rules, self.now)
                }
                None => validate_within(records, &topic_config.rules, UNRESERVED_BYTES_MAX, self.now)?,
            };
            Some(result.map(LeaderBatch::into_owned))
        });
        let results: Vec<_> = results.collect();
        Validated { connection: self.connection, is_next_large: results.len() < self.batches.len(), results }
    }
}

/// Validates a batch if it decompresses to at most `bytes_max` bytes, and returns `None` otherwise.
pub(crate) fn validate_within<'a>(
    records: &'a [u8],
    rules: &BatchRules,
    bytes_max: usize,
    now: Timestamp,
) -> Option<Validation<'a>> {
    let decompressed_bytes_max = bytes_max.min(rules.decompressed_bytes_max);
    match validation::validate(records, &BatchRules { decompressed_bytes_max, ..rules.clone() }, now) {
        // Zstd shrinks its window to the limit, so a large block can also appear corrupt.
        Err(BatchRejection::Batch(ValidationError::Compression(_)))
            if bytes_max < rules.decompressed_bytes_max =>
        {
            None
        }
        result => Some(result),
    }
}
