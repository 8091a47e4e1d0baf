//! The translation of a ZooKeeper-mode broker's static configuration to the keys of KRaft mode.
//!
//! The controller listener is not added here, because it depends on the flags of `ottla serve`. Values that
//! Ottla rejects in every mode, such as Java plug-ins, are left to its usual validation.
//!
//! Source: `KafkaConfig` of Kafka 2.4.1, 2.8.2 and 3.9.1, compared with that of 4.4.0.

mod old_keys;
mod protocol_version;

use std::collections::BTreeMap;

use ottla_metadata::authorizer::STANDARD_AUTHORIZER;
use ottla_metadata::config::{ConfigType, StaticConfig, Status, broker_def};
use ottla_protocol::collect::CollectTree;

pub use self::old_keys::{OldKey, old_key};
pub use self::protocol_version::ProtocolVersion;
use crate::problem::Problem;

/// The key that enables Kafka's own migration to KRaft (KIP-866).
pub const KRAFT_MIGRATION_ENABLE: &str = "zookeeper.metadata.migration.enable";

const UNLIMITED: &str = "9223372036854775807";
const PROTOCOL_VERSION: &str = "inter.broker.protocol.version";
const AUTHORIZERS: [&str; 2] =
    ["kafka.security.auth.SimpleAclAuthorizer", "kafka.security.authorizer.AclAuthorizer"];
const OLD_PRINCIPAL_BUILDER: &str = "org.apache.kafka.common.security.auth.DefaultPrincipalBuilder";
const SEGMENT_SIZE_MIN: i64 = 1 << 20;
/// The keys that replace `log.message.timestamp.difference.max.ms` (KIP-937).
const TIMESTAMP_LIMITS: [&str; 2] =
    ["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"];

/// The result of [`translate`].
#[derive(Clone)]
pub struct Translation {
    /// The translated configuration. It keeps the old keys that the takeover reads, such as `zookeeper.*` and
    /// `password.encoder.*`, and those without an effect.
    pub config: StaticConfig,
    /// The keys whose value was added or changed, each with the key that it was derived from, or `None` for a
    /// default of Kafka 3.9.
    pub origins: BTreeMap<String, Option<String>>,
    /// The settings that cannot be carried over unchanged. Each subject is a key of the input.
    pub problems: Vec<Problem>,
}

/// Translates the configuration of a ZooKeeper-mode broker. If it has no broker id, the result has no
/// `node.id`.
#[must_use]
pub fn translate(config: &StaticConfig) -> Translation {
    let values = config.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect_map();
    let mut translator = Translator { values, origins: BTreeMap::new(), problems: Vec::new() };

    let version = translator.check_protocol_version();
    // Only the protocol version shows that Kafka has already ignored the keys that 3.0 removed.
    let is_kafka_3 = version.is_some_and(|version| version.major >= 3);

    translator.normalize_values();
    translator.translate_id();
    translator.translate_addresses(is_kafka_3);
    translator.translate_security();
    translator.translate_logs();
    translator.check_lost_behavior(is_kafka_3);

    let Translator { values, origins, mut problems } = translator;
    problems.sort();
    Translation { config: values.into_iter().collect(), origins, problems }
}

struct Translator {
    values: BTreeMap<String, String>,
    origins: BTreeMap<String, Option<String>>,
    problems: Vec<Problem>,
}

impl Translator {
    /// Returns the trimmed value of `key`, or `None` if it is unset or blank.
    fn get(&self, key: &str) -> Option<String> {
        self.values.get(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn is(&self, key: &str, value: &str) -> bool {
        self.get(key).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    }

    fn take(&mut self, key: &str) -> Option<String> {
        let value = self.get(key);
        self.values.remove(key);
        self.origins.remove(key);
        value
    }

    fn set(&mut self, key: &str, value: impl Into<String>, origin: &str) {
        self.values.insert(key.to_owned(), value.into());
        self.origins.insert(key.to_owned(), Some(origin.to_owned()));
    }

    fn warn(&mut self, key: &str, reason: impl Into<String>) {
        self.problems.push(Problem::warning(key, reason));
    }

    fn block(&mut self, key: &str, reason: impl Into<String>) {
        self.problems.push(Problem::blocker(key, reason));
    }

    fn check_protocol_version(&mut self) -> Option<ProtocolVersion> {
        if self.is(KRAFT_MIGRATION_ENABLE, "true") {
            self.block(
                KRAFT_MIGRATION_ENABLE,
                "Kafka's own migration to KRaft (KIP-866) is configured. Finish it and then use `ottla \
                 migrate roll`, or revert it and remove the key",
            );
        }

        let parsed = self.get(PROTOCOL_VERSION)?.parse::<ProtocolVersion>();
        parsed.map_err(|reason| self.block(PROTOCOL_VERSION, reason)).ok()
    }

    /// Rewrites the spellings that Kafka 4 rejects.
    fn normalize_values(&mut self) {
        for (key, value) in self.values.clone() {
            let Some(def) = broker_def(&key).filter(|def| def.parse(&value).is_err()) else { continue };

            let mut items: Vec<&str> = Vec::new();
            for item in value.split(',').map(str::trim) {
                if !item.is_empty() && !items.contains(&item) {
                    items.push(item);
                }
            }

            let candidates = match def.value_type {
                ConfigType::List => vec![items.join(",")],
                ConfigType::String => vec![value.to_uppercase(), value.to_lowercase()],
                _ => Vec::new(),
            };

            // A value that has no valid spelling is dropped if it means the default or has no effect. Any
            // other stays, so that the usual validation reports it.
            let is_unused_number = matches!(def.status, Status::NotApplicable(_) | Status::NotYet(_))
                && value.trim().parse::<i64>().is_ok();
            // In Kafka 3.9, -1 selects the default size.
            let is_default_pool = key.ends_with(".thread.pool.size") && value.trim() == "-1";
            let is_empty_list = def.value_type == ConfigType::List && items.is_empty();
            match candidates.into_iter().find(|candidate| def.parse(candidate).is_ok()) {
                Some(valid) => self.set(&key, valid, &key),
                None if is_unused_number || is_default_pool || is_empty_list => {
                    self.take(&key);
                }
                None => {}
            }
        }

        if self.take("controller.quorum.voters").is_some() {
            self.warn(
                "controller.quorum.voters",
                "the key is ignored: the voters are chosen through ZooKeeper",
            );
        }
    }

    fn translate_id(&mut self) {
        for key in ["broker.id", "node.id"] {
            if self.is(key, "-1") {
                self.take(key);
            }
        }

        // An invalid id keeps its key, under which the error is reported.
        let is_valid = self.get("broker.id").is_some_and(|id| id.parse::<i32>().is_ok_and(|id| id >= 0));
        if is_valid
            && self.get("node.id").is_none()
            && let Some(id) = self.take("broker.id")
        {
            self.set("node.id", id, "broker.id");
        }
    }

    /// Source: Kafka 2.8 `KafkaConfig.listeners` and `advertisedListeners`.
    fn translate_addresses(&mut self, is_kafka_3: bool) {
        let keys = ["host.name", "port", "advertised.host.name", "advertised.port"];
        let values = keys.map(|key| self.take(key));
        let set_keys = keys.into_iter().zip(&values).filter_map(|(key, value)| value.as_ref().map(|_| key));
        let (advertising_keys, binding_keys): (Vec<_>, Vec<_>) =
            set_keys.partition(|key| key.starts_with("advertised."));
        let [host, port, advertised_host, advertised_port] = values;

        // Kafka 3 ignores these keys. In older versions they apply only if the corresponding list is not set.
        if is_kafka_3 {
            for key in binding_keys.into_iter().chain(advertising_keys) {
                self.warn(key, "the key is ignored, as in Kafka 3; use listeners and advertised.listeners");
            }
            return;
        }

        let host = host.unwrap_or_default();
        let port = port.unwrap_or_else(|| "9092".to_owned());
        if let (Some(origin), None) = (binding_keys.first(), self.get("listeners")) {
            self.set("listeners", plaintext_listener(&host, &port), origin);
        }

        if let (Some(origin), None) = (advertising_keys.first(), self.get("advertised.listeners")) {
            let is_plaintext = |item: &str| item.trim().to_uppercase().starts_with("PLAINTEXT:");
            if self.get("listeners").is_none_or(|listeners| listeners.split(',').any(is_plaintext)) {
                let host = advertised_host.unwrap_or(host);
                let port = advertised_port.unwrap_or(port);
                self.set("advertised.listeners", plaintext_listener(&host, &port), origin);
            } else {
                self.warn(
                    origin,
                    "the key is ignored: no listener is named PLAINTEXT; use advertised.listeners",
                );
            }
        }
    }

    fn translate_security(&mut self) {
        let authorizer = "authorizer.class.name";
        if self.get(authorizer).is_some_and(|class| AUTHORIZERS.contains(&class.as_str())) {
            self.set(authorizer, STANDARD_AUTHORIZER, authorizer);
            let url = self.get("authorizer.zookeeper.url");
            if url.is_some() && url != self.get("zookeeper.connect") {
                self.block(
                    "authorizer.zookeeper.url",
                    "the ACLs are in another place than zookeeper.connect, and would not be imported: copy \
                     them there with kafka-acls.sh, and remove the key",
                );
            }
        }

        // The old builder ignores the mapping rules, so with them the principals would change.
        if !self.values.keys().any(|key| key.ends_with("ssl.principal.mapping.rules")) {
            self.values.retain(|key, value| {
                !(key.ends_with("principal.builder.class") && value.trim() == OLD_PRINCIPAL_BUILDER)
            });
        }

        let old = "delegation.token.master.key";
        let new = "delegation.token.secret.key";
        if let (Some(secret), None) = (self.take(old), self.get(new)) {
            self.set(new, secret, old);
        }

        let old = "control.plane.listener.name";
        let new = "controller.listener.names";
        if let (Some(name), None) = (self.take(old), self.get(new)) {
            self.set(new, name, old);
        }
    }

    fn translate_logs(&mut self) {
        let old = "log.message.timestamp.difference.max.ms";
        if let Some(difference) = self.take(old) {
            for key in TIMESTAMP_LIMITS {
                if self.get(key).is_none_or(|limit| limit == UNLIMITED) {
                    self.set(key, &difference, old);
                }
            }
        }

        // Kafka 4.0 lowered this default to one hour.
        if self.get(TIMESTAMP_LIMITS[1]).is_none() {
            self.values.insert(TIMESTAMP_LIMITS[1].to_owned(), UNLIMITED.to_owned());
            self.origins.insert(TIMESTAMP_LIMITS[1].to_owned(), None);
        }

        // Sizes from 14 bytes up to Kafka 4's minimum are raised to it. A smaller size for an internal topic
        // would prevent its creation.
        for key in ["log.segment.bytes", "offsets.topic.segment.bytes", "transaction.state.log.segment.bytes"]
        {
            if let Some(size @ 14..SEGMENT_SIZE_MIN) = self.get(key).and_then(|size| size.parse::<i64>().ok())
            {
                self.set(key, SEGMENT_SIZE_MIN.to_string(), key);
                self.warn(key, format!("{size} is raised to {SEGMENT_SIZE_MIN}, the minimum since Kafka 4"));
            }
        }
    }

    /// Reports the old keys whose value changed Kafka's behavior, and that have no equivalent.
    fn check_lost_behavior(&mut self, is_kafka_3: bool) {
        for (key, quota) in [
            ("quota.producer.default", "producer_byte_rate"),
            ("quota.consumer.default", "consumer_byte_rate"),
        ] {
            if let Some(rate) = self.get(key).filter(|rate| rate != UNLIMITED && !is_kafka_3) {
                self.block(
                    key,
                    format!(
                        "a quota in the file would not be enforced. Store it with `kafka-configs.sh --alter \
                         --entity-type clients --entity-default --add-config {quota}={rate}`, and remove the \
                         key"
                    ),
                );
            }
        }

        let key = "offsets.commit.required.acks";
        if self.get(key).is_some_and(|acks| acks != "-1") {
            self.warn(key, "the key is ignored: an offset commit waits for all in-sync replicas");
        }

        let key = "log.message.format.version";
        let is_old = |version: String| ["0.8", "0.9", "0.10"].iter().any(|old| version.starts_with(old));
        if self.get(key).is_some_and(is_old) && !is_kafka_3 {
            self.warn(key, "old records stay readable, but new ones are written in the format of Kafka 0.11");
        }

        let key = "kafka.csv.metrics.reporter.enabled";
        if self.is(key, "true") {
            self.warn(key, "the key is ignored: metrics are served over HTTP");
        }
    }
}

fn plaintext_listener(host: &str, port: &str) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("PLAINTEXT://[{host}]:{port}")
    } else {
        format!("PLAINTEXT://{host}:{port}")
    }
}

#[cfg(test)]
mod tests;
