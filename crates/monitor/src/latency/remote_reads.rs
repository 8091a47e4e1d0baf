//! The partitions whose reads from remote storage keep failing or hanging.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_protocol::types::PartitionId;

use crate::partitions::replicas::Replicas;

/// Number of samples that the failures of a partition must span. Single reads fail in normal operation.
const FAILING_SAMPLES: u32 = 2;
/// Number of samples without a failure after which a partition has recovered.
const RECOVERY_SAMPLES: u32 = 6;

/// The recent failures of each partition.
#[derive(Default)]
pub(super) struct RemoteReads {
    partitions: BTreeMap<PartitionId, Failures>,
}

struct Failures {
    first_at: Monotonic,
    last_at: Monotonic,
    /// The last error, or `None` if the reads only hang.
    error: Option<Arc<str>>,
    is_lasting: bool,
}

impl RemoteReads {
    pub fn sample(&mut self, replicas: &Replicas, interval: Duration, now: Monotonic) {
        let is_recent = |at: Monotonic| now.since(at) < interval * RECOVERY_SAMPLES;
        self.partitions.retain(|_, failures| is_recent(failures.last_at));

        for (id, replica, sampled_at) in replicas.sampled() {
            let Some(tiering) = &replica.log.tiering else { continue };
            let error = tiering.read_error.as_ref().filter(|(_, at)| is_recent(*at));
            let is_hanging =
                tiering.read_deadline.is_some_and(|deadline| sampled_at.since(deadline) >= interval);
            let failed_at = match error {
                _ if is_hanging => sampled_at,
                Some((_, at)) => *at,
                None => continue,
            };

            let first_at = self.partitions.get(&id).map_or(failed_at, |failures| failures.first_at);
            let failures = Failures {
                first_at,
                last_at: failed_at,
                error: error.map(|(text, _)| Arc::clone(text)),
                is_lasting: failed_at.since(first_at) >= interval * FAILING_SAMPLES,
            };
            self.partitions.insert(id, failures);
        }
    }

    /// Returns the partitions whose failures last, each with its last error.
    pub fn failing(&self) -> impl Iterator<Item = (PartitionId, Option<&str>)> {
        let lasting = self.partitions.iter().filter(|(_, failures)| failures.is_lasting);
        lasting.map(|(id, failures)| (*id, failures.error.as_deref()))
    }
}
