//! The CLIENT_METRICS resources of the metadata image, and the metrics that they request from a client.
//!
//! Source: KIP-714; Kafka `ClientMetricsConfigs`, `ClientMetricsInstanceMetadata`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ottla_metadata::image::{ConfigMap, ConfigResourceType, MetadataImage};
use ottla_metadata::pattern::Pattern;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::types::Uuid;

use crate::request::connection::ClientSoftware;

/// The default of `interval.ms`, and the interval of a client without a subscription.
const INTERVAL_MS_DEFAULT: i32 = 300_000;
/// Minimum time for which an idle client instance is kept.
const EXPIRY_MIN: Duration = Duration::from_secs(60);
/// The prefix that selects all metrics.
const ALL_METRICS: &str = "*";
/// Maximum size in bytes of a client id that a pattern can match. Clients choose it, and a shard matches it.
const TEXT_SIZE_MAX: usize = 1024;
/// Maximum number of matcher steps for one pattern, which take less than a millisecond.
const STEPS_MAX: usize = 100_000;

/// All subscriptions of the cluster, with their patterns compiled.
#[derive(Default)]
pub(crate) struct Subscriptions(Vec<Subscription>);

struct Subscription {
    name: String,
    metrics: Vec<String>,
    interval_ms: i32,
    /// Patterns by selector. Java accepts some that cannot be matched in linear time; those match no client.
    patterns: BTreeMap<String, Result<Pattern, &'static str>>,
}

/// The properties by which a subscription selects a client.
pub(crate) struct ClientProperties<'a> {
    pub instance_id: Uuid,
    pub client_id: Option<&'a str>,
    pub software: &'a ClientSoftware,
    pub address: SocketAddr,
}

/// The union of the subscriptions that match one client.
pub(crate) struct ClientSubscription<'a> {
    /// A checksum of the other fields and the instance id, which is the same on every broker.
    pub id: i32,
    /// Prefixes of metric names.
    pub metrics: BTreeSet<&'a str>,
    pub interval_ms: i32,
}

impl Subscriptions {
    pub fn new(image: &MetadataImage) -> Self {
        let resources =
            image.configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::ClientMetrics);
        Self(resources.map(|(resource, configs)| Subscription::new(&resource.name, configs)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Logs the patterns that match no client, because they could not be compiled.
    pub fn log_unsupported_patterns(&self) {
        for Subscription { name, patterns, .. } in &self.0 {
            for (selector, pattern) in patterns {
                if let Err(error) = pattern {
                    tracing::warn!(
                        subscription = name,
                        selector,
                        error,
                        "unsupported pattern in a client metrics subscription; it matches no client"
                    );
                }
            }
        }
    }

    /// Returns the metrics that a client must push, and its interval.
    pub fn of(&self, client: &ClientProperties<'_>) -> ClientSubscription<'_> {
        let mut metrics = BTreeSet::new();
        let mut interval_ms = INTERVAL_MS_DEFAULT;
        for subscription in self.0.iter().filter(|subscription| subscription.matches(client)) {
            metrics.extend(subscription.metrics.iter().map(String::as_str));
            interval_ms = interval_ms.min(subscription.interval_ms);
        }

        if metrics.contains(ALL_METRICS) {
            metrics = BTreeSet::from([ALL_METRICS]);
        }

        let id = crc32c(format!("{metrics:?}{interval_ms}{}", client.instance_id).as_bytes()).cast_signed();
        ClientSubscription { id, metrics, interval_ms }
    }
}

impl Subscription {
    fn new(name: &str, configs: &ConfigMap) -> Self {
        let list = |key: &str| {
            let items = configs.get(key).into_iter().flat_map(|text| text.split(','));
            items.map(str::trim).filter(|item| !item.is_empty())
        };

        let patterns = list("match")
            .filter_map(|item| item.split_once('='))
            .map(|(selector, pattern)| (selector.trim().to_owned(), Pattern::new(pattern.trim())));
        let interval_ms = configs.get("interval.ms").and_then(|text| text.trim().parse().ok());

        Self {
            name: name.to_owned(),
            metrics: list("metrics").map(str::to_owned).collect(),
            interval_ms: interval_ms.unwrap_or(INTERVAL_MS_DEFAULT),
            patterns: patterns.collect_map(),
        }
    }

    fn matches(&self, client: &ClientProperties<'_>) -> bool {
        self.patterns.iter().all(|(selector, pattern)| match (pattern, client.select(selector)) {
            (Ok(pattern), Some(text)) => pattern.matcher(STEPS_MAX).matches(&text) == Ok(true),
            _ => false,
        })
    }
}

impl ClientProperties<'_> {
    /// Returns the property that `selector` names, or `None` if the selector is unknown, or the client id is
    /// missing or too long.
    fn select(&self, selector: &str) -> Option<String> {
        Some(match selector {
            "client_instance_id" => self.instance_id.to_string(),
            "client_id" => self.client_id.filter(|id| id.len() <= TEXT_SIZE_MAX)?.to_owned(),
            "client_software_name" => self.software.name().to_owned(),
            "client_software_version" => self.software.version().to_owned(),
            // Patterns are written for Java's format, which does not abbreviate IPv6 addresses.
            "client_source_address" => match self.address.ip().to_canonical() {
                IpAddr::V4(address) => address.to_string(),
                IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
            },
            "client_source_port" => self.address.port().to_string(),
            _ => return None,
        })
    }
}

impl ClientSubscription<'_> {
    pub fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms.unsigned_abs().into())
    }

    /// Returns the time without a request after which the client instance is dropped.
    pub fn expiry(&self) -> Duration {
        EXPIRY_MIN.max(self.interval() * 3)
    }
}
