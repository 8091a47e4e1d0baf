//! The latest metrics of each client instance (docs/design/operations.md#client-telemetry).

use std::ops::AddAssign;
use std::time::{Duration, Instant};

use ottla_broker::telemetry::{TelemetryPush, TelemetryQueue};
use ottla_protocol::budget::{Budget, Reservation};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::compression::decompress;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Uuid;
use ottla_reports::report::{TelemetryReport, TelemetrySeries};

use super::otlp::{self, Metrics, Series};
use super::table::ClientKey;
use crate::usage::reported_client_id;
use crate::viewer::Viewer;

/// Maximum time that one sample spends on pushes. The rest are dropped, so that payloads that are small but
/// slow to decompress cannot occupy a CPU.
const DECODE_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum estimated bytes of the metrics of all instances.
const STORED_BYTES_MAX: usize = 64 << 20;

/// The latest push of one client instance.
pub(super) struct Instance {
    pub id: Uuid,
    pub expires_at: Timestamp,
    received_at: Timestamp,
    metrics: Metrics,
    _memory: Reservation,
}

/// Numbers of pushes by result.
#[derive(Clone, Copy, Default)]
pub(super) struct PushCounts {
    pub decoded: u64,
    /// Corrupt, or too large after decompression.
    pub invalid: u64,
    /// Discarded for lack of memory or time.
    pub dropped: u64,
}

/// Decodes the pushes of one sample, and charges the results to `budget`. It blocks for up to
/// [`DECODE_TIME_MAX`]. `size_max` is the maximum size in bytes of a decompressed payload.
pub(super) fn decode_all(
    queues: Vec<TelemetryQueue>,
    size_max: usize,
    budget: &Budget,
) -> (Vec<(ClientKey, Instance)>, PushCounts) {
    let mut instances = Vec::new();
    let started_at = Instant::now();
    let mut counts =
        PushCounts { dropped: queues.iter().map(|queue| queue.dropped_count).sum(), ..Default::default() };

    for push in queues.into_iter().flat_map(|queue| queue.pushes.into_values()) {
        if started_at.elapsed() > DECODE_TIME_MAX {
            counts.dropped += 1;
            continue;
        }

        let context = &push.context;
        let client_id = reported_client_id(context.client_id.as_ref());
        let key = ClientKey::new(client_id, &context.principal, context.client_address);
        match decode(&push, size_max).map(|metrics| Instance::new(&push, metrics, budget)) {
            Ok(Some(instance)) => {
                counts.decoded += 1;
                instances.push((key, instance));
            }
            Ok(None) => counts.dropped += 1,
            Err(error) => {
                counts.invalid += 1;
                let client_id = &*key.client_id;
                let client = key.host;
                tracing::debug!(client_id, %client, %error, "invalid client telemetry; discarding it");
            }
        }
    }

    (instances, counts)
}

fn decode(push: &TelemetryPush, size_max: usize) -> anyhow::Result<Metrics> {
    Ok(otlp::decode(decompress(push.compression, &push.payload, size_max)?.into())?)
}

impl Instance {
    /// Returns `None` if `budget` is exhausted.
    fn new(push: &TelemetryPush, metrics: Metrics, budget: &Budget) -> Option<Self> {
        let _memory = budget.try_reserve(size_of::<Self>() + metrics.memory_size(), STORED_BYTES_MAX)?;
        let expiry_ms = i64::try_from(push.expiry.as_millis()).unwrap_or(i64::MAX);
        let expires_at = Timestamp(push.received_at.0.saturating_add(expiry_ms));
        Some(Self { id: push.instance_id, expires_at, received_at: push.received_at, metrics, _memory })
    }

    pub fn report(&self, viewer: &Viewer<'_>) -> TelemetryReport {
        let visible = self.metrics.series.iter().filter(|series| is_visible(series, viewer));
        let series = visible.map(|Series { name, labels, value, is_delta }| TelemetrySeries {
            name: name.to_string(),
            labels: labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect_map(),
            value: *value,
            is_delta: *is_delta,
        });
        TelemetryReport {
            instance_id: self.id.to_string(),
            received_at: self.received_at.0,
            series: series.collect(),
            is_truncated: self.metrics.is_truncated,
        }
    }
}

/// Returns `false` if a label may contain a name that ACLs hide from `viewer`.
fn is_visible(series: &Series, viewer: &Viewer<'_>) -> bool {
    viewer.sees_all()
        || series.labels.iter().all(|(key, value)| match &**key {
            "topic" => sees_labeled_topic(value, viewer),
            key => ["partition", "node_id", "node.id"].contains(&key),
        })
}

/// Returns `false` if `label` may stand for a hidden topic. Java's consumer replaces the dots in a topic's
/// name, so `a_b_c` may also be `a.b.c`, `a.b_c` or `a_b.c`.
fn sees_labeled_topic(label: &str, viewer: &Viewer<'_>) -> bool {
    // These two names are checked even if their topic does not exist, or has been deleted since.
    if !viewer.sees_topic(label) || !viewer.sees_topic(&label.replace('_', ".")) {
        return false;
    }

    // Each underscore doubles the number of possible names. So they are built part by part, and only those
    // are continued with which the name of an existing topic starts.
    let topics = &viewer.image.topics;
    let is_prefix =
        |prefix: &str| topics.iter_from(prefix).next().is_some_and(|topic| topic.name.starts_with(prefix));
    let mut parts = label.split('_');
    let mut names = vec![parts.next().unwrap_or_default().to_owned()];
    for part in parts {
        names = names.iter().flat_map(|name| [format!("{name}_{part}"), format!("{name}.{part}")]).collect();
        names.retain(|name| is_prefix(name));
    }

    names.iter().all(|name| topics.by_name(name).is_none() || viewer.sees_topic(name))
}

impl AddAssign for PushCounts {
    fn add_assign(&mut self, other: Self) {
        self.decoded += other.decoded;
        self.invalid += other.invalid;
        self.dropped += other.dropped;
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::authorizer::{AclOperation, ResourceType};
    use ottla_metadata::config::AuthorizerConfig;
    use ottla_protocol::messages::access_control_entry_record::AccessControlEntryRecord;

    use super::*;

    /// `PatternType.LITERAL` and `AclPermissionType.DENY`.
    const LITERAL: i8 = 3;
    const DENY: i8 = 2;

    #[test]
    fn series_of_hidden_topic_is_hidden_whichever_dots_its_label_has_lost() {
        let config =
            AuthorizerConfig { is_enabled: true, allows_if_no_acl_found: true, ..Default::default() };
        for hidden in ["hr_pay_eu", "hr.pay.eu", "hr_pay.eu", "hr.pay_eu"] {
            let denial = AccessControlEntryRecord {
                id: Uuid::from_u128(1),
                resource_type: ResourceType::Topic as i8,
                resource_name: hidden.to_owned(),
                pattern_type: LITERAL,
                principal: "User:alice".to_owned(),
                host: "*".to_owned(),
                operation: AclOperation::Describe as i8,
                permission_type: DENY,
            };
            let viewer = Viewer::alice(&config, &[hidden, "hr_pay.us"], vec![denial.into()]);
            let sees = |topic: &str| {
                let labels = Box::new([("topic".into(), topic.into())]);
                is_visible(&Series { name: "lag".into(), labels, value: 1.0, is_delta: false }, &viewer)
            };

            assert!(!sees("hr_pay_eu"), "{hidden}");
            assert!(sees("hr_pay_us"), "{hidden}");
            assert!(sees("hr_pay"), "{hidden}");
        }
    }
}
