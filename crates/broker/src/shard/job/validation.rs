//! Decompression and validation of produced batches that would occupy a shard for too long.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::config::schemas::Verdict;
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::record::validate::ValidationError;
use ottla_protocol::record::{BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_storage::append::LeaderBatch;
use ottla_storage::validation::{self, BatchRejection, BatchRules};

use crate::config::source::EffectiveTopicConfig;
use crate::message::JobQueue;
use crate::request::ConnectionId;
use crate::schemas::SchemaValidator;

/// Largest decompressed size in bytes that a job handles without a reservation.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 8 << 20;

/// A batch that is ready for the log, or the reason for rejecting it.
pub(crate) type Validation<'a> = Result<LeaderBatch<'a>, BatchRejection>;

/// The first batches of one connection's queue.
#[derive(Debug)]
pub struct ValidationJob {
    pub(crate) connection: ConnectionId,
    pub(crate) lane: Lane,
    pub(crate) tenant: Tenant,
    pub(crate) batches: Vec<(Bytes, Arc<EffectiveTopicConfig>)>,
    /// Memory for one large batch, and the size in bytes that the batch may decompress to within it.
    pub(crate) large_reservation: Option<(Reservation, usize)>,
    /// In [`Lane::Decoding`], the memory for a batch while it waits for a worker, and the limit of that
    /// budget.
    pub(crate) check_reservation: Option<(Reservation, usize)>,
    pub(crate) schemas: Option<Arc<dyn SchemaValidator>>,
    /// The state of the schemas for the first batch. It is `Stale` for the others.
    pub(crate) freshness: Freshness,
    pub(crate) now: Timestamp,
}

/// A class of batches for which a shard runs one job at a time. No lane waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// The batches of which at most the schema ids are checked.
    Plain,
    /// The batches of one tenant that need a schema worker. A hostile schema can make each take seconds.
    Decoding(Tenant),
}

impl Lane {
    pub(crate) fn of(config: &EffectiveTopicConfig, tenant: &Tenant) -> Self {
        match &config.schemas {
            Some(rules) if !rules.needs_only_ids() => Self::Decoding(tenant.clone()),
            _ => Self::Plain,
        }
    }
}

/// The knowledge about the schemas that were registered before a batch arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Some may be missing.
    Stale,
    /// All have been read.
    Current,
    /// Reading them has taken too long.
    Unavailable,
}

/// The reason why a job has stopped at a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It needs a reservation.
    Large,
    /// It names an unknown schema, so the schemas must be refreshed.
    UnknownSchema,
}

/// The result of a [`ValidationJob`].
#[derive(Debug)]
pub struct Validated {
    pub(crate) connection: ConnectionId,
    pub(crate) lane: Lane,
    pub(crate) results: Vec<Validation<'static>>,
    /// Set if the job has stopped before the end of its batches.
    pub(crate) obstacle: Option<Obstacle>,
}

impl ValidationJob {
    pub(crate) const fn queue(&self) -> JobQueue<'static> {
        match self.lane {
            Lane::Plain => JobQueue::General,
            Lane::Decoding(_) => JobQueue::Schemas,
        }
    }

    /// Validates the batches in order, up to the first obstacle.
    pub(crate) fn run(mut self) -> Validated {
        let mut results = Vec::new();
        let mut obstacle = None;
        for (records, topic_config) in &std::mem::take(&mut self.batches) {
            match self.validate(records, topic_config) {
                Ok(result) => results.push(result.map(LeaderBatch::into_owned)),
                Err(found) => {
                    obstacle = Some(found);
                    break;
                }
            }

            // The later batches may have arrived after the schemas were refreshed.
            self.freshness = Freshness::Stale;
        }

        Validated { connection: self.connection, lane: self.lane, results, obstacle }
    }

    fn validate<'a>(
        &mut self,
        records: &'a [u8],
        config: &EffectiveTopicConfig,
    ) -> Result<Validation<'a>, Obstacle> {
        let result = match self.large_reservation {
            Some((_, decompressed_bytes_max)) => validation::validate(
                records,
                &BatchRules { decompressed_bytes_max, ..config.rules.clone() },
                self.now,
            ),
            None => validate_within(records, &config.rules, UNRESERVED_BYTES_MAX, self.now)
                .ok_or(Obstacle::Large)?,
        };

        // The reservation of a large batch is for the worst case, and keeps all other large batches waiting.
        // So it is exchanged for one of the actual size before the batch waits for a worker.
        let mut reserve = |bytes: usize| {
            let Some((reservation, limit)) = &mut self.check_reservation else { return true };
            let fits = bytes <= reservation.amount() || reservation.try_resize(bytes, *limit);
            if fits {
                self.large_reservation = None;
            }
            fits
        };
        check_schemas(
            result,
            records,
            config,
            self.schemas.as_deref(),
            self.freshness,
            &self.tenant,
            &mut reserve,
        )
        .ok_or(Obstacle::UnknownSchema)
    }
}

/// Checks the schemas of a batch that is otherwise valid. Returns `None` if they must be refreshed first.
///
/// `reserve` gets the bytes that the batch holds during the check, and returns `false` if they are not
/// available.
pub(crate) fn check_schemas<'a>(
    result: Validation<'a>,
    bytes: &[u8],
    config: &EffectiveTopicConfig,
    schemas: Option<&dyn SchemaValidator>,
    freshness: Freshness,
    tenant: &Tenant,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Option<Validation<'a>> {
    let (Ok(batch), Some(rules)) = (&result, &config.schemas) else { return Some(result) };

    let plain = BatchView::first_of(bytes)
        .ok()
        .and_then(|view| view.uncompressed_records(config.rules.decompressed_bytes_max).ok());
    let Some((schemas, plain)) = schemas.zip(plain) else {
        return Some(Err(BatchRejection::SchemasUnavailable));
    };

    // The validation may have rebuilt the batch, which is a second copy.
    if !reserve(2 * plain.len()) {
        let reason = "too many large batches are waiting for a schema worker; try again";
        return Some(Err(BatchRejection::SchemasUnchecked(reason.to_owned())));
    }

    let mut records = records(&plain, batch.header().record_count).flatten();
    match (schemas.check(rules, &mut records, tenant), freshness) {
        (Verdict::Valid, _) => Some(result),
        (Verdict::Unchecked(reason), _) => Some(Err(BatchRejection::SchemasUnchecked(reason))),
        (Verdict::Invalid(record), _) | (Verdict::Unknown(record), Freshness::Current) => {
            Some(Err(BatchRejection::Schema(record)))
        }
        (Verdict::Unknown(_), Freshness::Unavailable) => Some(Err(BatchRejection::SchemasUnavailable)),
        (Verdict::Unknown(_), Freshness::Stale) => None,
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
        // Zstd shrinks its window to the limit, so a batch that is only too large can also appear corrupt.
        // Any error of decompression therefore needs another attempt with the topic's own limit.
        Err(BatchRejection::Batch(ValidationError::Compression(_)))
            if bytes_max < rules.decompressed_bytes_max =>
        {
            None
        }
        result => Some(result),
    }
}
