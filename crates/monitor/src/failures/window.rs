//! The failures of the recent samples, and the decision which of them are a symptom.
//!
//! The decision depends on the number of samples with a failure, and not on a rate, so that a client that
//! retries slowly is found too. The *age* of a sample is 0 for the latest one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_broker::metrics::failures::{ErrorClass, FailureKey, FailureTable, Fault, OTHER_CLIENTS, Resource};
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Timestamp;

/// Number of samples that the rule examines.
const RULE_SAMPLES: usize = 12;
/// Number of samples for which a failure is listed.
pub(super) const LISTED_SAMPLES: usize = 60;
/// Number of samples after its last failure at which a row is no symptom in any case.
const RECENT_SAMPLES: usize = 6;
/// Minimum number of samples with a failure.
const FAILURE_SAMPLES_MIN: usize = 3;
/// Minimum number of samples with a transient error.
const TRANSIENT_SAMPLES_MIN: usize = 4;
/// Minimum number of intervals from the first to the last transient error. A failover takes fewer.
const TRANSIENT_SPAN_MIN: usize = 6;
/// Minimum number of rejections in [`RECENT_SAMPLES`] that are a symptom even if they do not continue.
const BURST_MIN: u64 = 20;
/// Minimum number of intervals between the requests of a rare writer. A faster client fails often enough
/// within [`RULE_SAMPLES`].
const RARE_WRITER_GAP_MIN: usize = 5;
/// Maximum number of rows, without the headroom of their budget.
const ROWS_MAX: usize = 4096;

/// The failures of the last [`LISTED_SAMPLES`] samples.
#[derive(Default)]
pub(super) struct FailureWindow(FailureTable<History>);

/// The sum of one kind of failure over some samples.
pub(super) struct Row {
    pub key: FailureKey,
    pub count: u64,
    /// The time of the last sample with a failure.
    pub last_at: Timestamp,
}

struct History {
    /// Number of failed requests, by the age of the sample. It is never empty.
    counts: VecDeque<u64>,
    last_at: Timestamp,
    is_symptom: bool,
    /// `true` if the error is not transient, or has been a symptom.
    is_listed: bool,
}

/// The common part of the rows that are judged together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    class: ErrorClass,
    error: ErrorCode,
    scope: Scope,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// All clients of a tenant on one resource. An application may have a new client id for each attempt.
    Resource(Tenant, Option<Resource>),
    /// One client on all resources.
    Client(Tenant, Arc<str>),
    /// All clients on all resources.
    Node,
}

impl FailureWindow {
    /// Adds the failures that the shards have counted since the previous sample.
    pub fn add_sample(&mut self, tables: &[FailureTable<u64>], now: Timestamp) {
        self.0.retain(|_, history| {
            history.counts.truncate(LISTED_SAMPLES - 1);
            history.counts.push_front(0);
            let kept_samples = if history.is_listed { LISTED_SAMPLES } else { RULE_SAMPLES };
            history.sum(kept_samples) > 0
        });

        for (key, count) in tables.iter().flat_map(FailureTable::iter) {
            if let Some(history) = self.0.value_mut(key.clone(), ROWS_MAX) {
                history.counts[0] += count;
                history.last_at = now;
            }
        }

        self.mark_symptoms();
    }

    /// Returns the failures of the last [`LISTED_SAMPLES`], without the errors of ordinary operation.
    pub fn recent(&self) -> Vec<Row> {
        let listed = self.0.iter().filter(|(_, history)| history.is_listed);
        listed.map(|(key, history)| history.row(key)).collect()
    }

    /// Returns the failures that are a symptom now, with their counts in the last [`LISTED_SAMPLES`].
    pub fn symptoms(&self) -> Vec<Row> {
        let symptoms = self.0.iter().filter(|(_, history)| history.is_symptom);
        symptoms.map(|(key, history)| history.row(key)).collect()
    }

    fn mark_symptoms(&mut self) {
        let mut totals = BTreeMap::<Series, [u64; RULE_SAMPLES]>::new();
        for (key, history) in self.0.iter() {
            for series in series_of(key) {
                for (total, count) in totals.entry(series).or_default().iter_mut().zip(&history.counts) {
                    *total += count;
                }
            }
        }
        totals.retain(|series, counts| is_symptom(series.class, counts));

        self.0.retain(|key, history| {
            let is_recent = history.sum(RECENT_SAMPLES) > 0;
            let is_frequent = is_recent && series_of(key).iter().any(|series| totals.contains_key(series));
            history.is_symptom = is_frequent || (loses_records(key) && history.repeats_rarely());
            history.is_listed |= history.is_symptom || matches!(key.class(), ErrorClass::Failure(_));
            true
        });
    }
}

impl Default for History {
    fn default() -> Self {
        Self { counts: VecDeque::from([0]), last_at: Timestamp(0), is_symptom: false, is_listed: false }
    }
}

impl History {
    fn sum(&self, sample_count: usize) -> u64 {
        self.counts.iter().take(sample_count).sum()
    }

    fn row(&self, key: &FailureKey) -> Row {
        Row { key: key.clone(), count: self.sum(LISTED_SAMPLES), last_at: self.last_at }
    }

    /// Returns `true` if the last two failures were far apart, and the next one is not overdue. For example,
    /// a job that writes once a minute loses every record, but never fails twice within [`RULE_SAMPLES`].
    fn repeats_rarely(&self) -> bool {
        let mut ages = (0..self.counts.len()).filter(|age| self.counts[*age] > 0);
        let (Some(newest), Some(previous)) = (ages.next(), ages.next()) else { return false };

        let gap = previous - newest;
        gap >= RARE_WRITER_GAP_MIN && newest <= gap + 1
    }
}

/// Returns `true` for a write whose error clients do not retry.
fn loses_records(key: &FailureKey) -> bool {
    key.api == ApiKey::Produce && matches!(key.class(), ErrorClass::Failure(Fault::Client | Fault::Denied))
}

fn series_of(key: &FailureKey) -> Vec<Series> {
    let class = key.class();
    let series = |scope| Series { class, error: key.error, scope };
    let of_resource = series(Scope::Resource(key.tenant.clone(), key.resource.clone()));
    let of_client = series(Scope::Client(key.tenant.clone(), Arc::clone(&key.client_id)));

    match class {
        ErrorClass::Failure(Fault::Cluster) => vec![series(Scope::Node)],
        ErrorClass::Failure(Fault::Client | Fault::Denied) => vec![of_resource, of_client],
        // A transient error persists only if it stays on one resource. For example, a client that creates
        // topics gets an error in the first lookup of each.
        ErrorClass::Transient(_) if &*key.client_id != OTHER_CLIENTS => vec![of_resource],
        ErrorClass::Transient(_) | ErrorClass::Expected => Vec::new(),
    }
}

/// Returns `true` if the errors in `counts`, which is indexed by age, are a symptom.
fn is_symptom(class: ErrorClass, counts: &[u64; RULE_SAMPLES]) -> bool {
    let ages: Vec<usize> = (0..RULE_SAMPLES).filter(|age| counts[*age] > 0).collect();
    let (Some(&newest), Some(&oldest)) = (ages.first(), ages.last()) else { return false };

    // The failures have ended once the next one is overdue. So the finding of a fast client ends soon, and
    // that of a slow one does not come and go.
    let longest_gap = ages.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
    let continues = newest <= longest_gap + 1;
    let repeats = continues && ages.len() >= FAILURE_SAMPLES_MIN;

    match class {
        ErrorClass::Expected => false,
        ErrorClass::Transient(_) => {
            continues && ages.len() >= TRANSIENT_SAMPLES_MIN && oldest - newest >= TRANSIENT_SPAN_MIN
        }
        ErrorClass::Failure(Fault::Cluster) => repeats,
        // Clients do not retry these requests, so even a short burst has lost their records.
        ErrorClass::Failure(Fault::Client | Fault::Denied) => {
            repeats || counts[..RECENT_SAMPLES].iter().sum::<u64>() >= BURST_MIN
        }
    }
}
