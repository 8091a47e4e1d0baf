//! The table of the broker keys that Kafka 2.4 to 3.9 had and Kafka 4 lacks.

/// The treatment of a key that Kafka 4 lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldKey {
    /// The takeover or the rollback reads the key.
    Used,
    /// Like `Used`, and the value is a secret.
    Secret,
    /// The translation replaces the key by others.
    Replaced,
    /// The key has no effect, for this reason.
    Ignored(&'static str),
}

use OldKey::{Ignored, Replaced, Secret, Used};

const AUTHORIZER: OldKey = Ignored("ACLs are imported through zookeeper.connect");
const FEATURE: OldKey = Ignored("the feature levels of the cluster decide");
const FORMAT: OldKey = Ignored("records are written and served in the format of Kafka 0.11");
const JAVA_CLIENT: OldKey = Ignored("it tunes the Java client of ZooKeeper");
const METRICS: OldKey = Ignored("metrics are served over HTTP");
const QUOTA: OldKey = Ignored("quotas are stored in the cluster");
const SHUTDOWN: OldKey = Ignored("a controlled shutdown is part of the heartbeats");

const OLD_KEYS: [(&str, OldKey); 59] = [
    ("advertised.host.name", Replaced),
    ("advertised.port", Replaced),
    ("authorizer.zookeeper.connection.timeout.ms", AUTHORIZER),
    ("authorizer.zookeeper.max.in.flight.requests", AUTHORIZER),
    ("authorizer.zookeeper.session.timeout.ms", AUTHORIZER),
    ("authorizer.zookeeper.url", AUTHORIZER),
    ("auto.include.jmx.reporter", METRICS),
    ("broker.id.generation.enable", Used),
    ("control.plane.listener.name", Replaced),
    ("controlled.shutdown.max.retries", SHUTDOWN),
    ("controlled.shutdown.retry.backoff.ms", SHUTDOWN),
    ("delegation.token.master.key", Replaced),
    ("eligible.leader.replicas.enable", FEATURE),
    ("group.coordinator.new.enable", FEATURE),
    ("group.share.enable", FEATURE),
    ("group.share.max.groups", FEATURE),
    ("host.name", Replaced),
    ("inter.broker.protocol.version", Used),
    ("kafka.csv.metrics.dir", METRICS),
    ("kafka.csv.metrics.reporter.enabled", METRICS),
    ("leader.imbalance.per.broker.percentage", Ignored("every preferred leader is restored")),
    ("log.message.downconversion.enable", FORMAT),
    ("log.message.format.version", FORMAT),
    ("log.message.timestamp.difference.max.ms", Replaced),
    ("metadata.log.segment.min.bytes", Ignored("it was meant for Kafka's own tests")),
    ("offsets.commit.required.acks", Ignored("an offset commit waits for all in-sync replicas")),
    ("password.encoder.cipher.algorithm", Used),
    ("password.encoder.iterations", Used),
    ("password.encoder.key.length", Used),
    ("password.encoder.keyfactory.algorithm", Used),
    ("password.encoder.old.secret", Secret),
    ("password.encoder.secret", Secret),
    ("port", Replaced),
    ("quota.consumer.default", QUOTA),
    ("quota.producer.default", QUOTA),
    ("reserved.broker.max.id", Used),
    // The spelling in the variables of Confluent's image.
    ("zookeeper.client.cnxn.socket", JAVA_CLIENT),
    ("zookeeper.clientCnxnSocket", JAVA_CLIENT),
    ("zookeeper.connect", Used),
    ("zookeeper.connection.timeout.ms", Used),
    ("zookeeper.max.in.flight.requests", Used),
    ("zookeeper.metadata.migration.enable", Used),
    ("zookeeper.metadata.migration.min.batch.size", Ignored("the import is one snapshot")),
    ("zookeeper.session.timeout.ms", Used),
    ("zookeeper.set.acl", Used),
    ("zookeeper.ssl.cipher.suites", Used),
    ("zookeeper.ssl.client.enable", Used),
    ("zookeeper.ssl.crl.enable", Used),
    ("zookeeper.ssl.enabled.protocols", Used),
    ("zookeeper.ssl.endpoint.identification.algorithm", Used),
    ("zookeeper.ssl.keystore.location", Used),
    ("zookeeper.ssl.keystore.password", Secret),
    ("zookeeper.ssl.keystore.type", Used),
    ("zookeeper.ssl.ocsp.enable", Used),
    ("zookeeper.ssl.protocol", Used),
    ("zookeeper.ssl.truststore.location", Used),
    ("zookeeper.ssl.truststore.password", Secret),
    ("zookeeper.ssl.truststore.type", Used),
    ("zookeeper.sync.time.ms", JAVA_CLIENT),
];

/// Returns the treatment of `key`, or `None` if Kafka 4 has the key or no version had it.
#[must_use]
pub fn old_key(key: &str) -> Option<OldKey> {
    // The name of a variable does not preserve the case of `clientCnxnSocket`.
    let is_match = |name: &str| name == key || name.to_lowercase() == key;
    OLD_KEYS.iter().find(|(name, _)| is_match(name)).map(|(_, treatment)| *treatment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_keys_are_sorted_and_unknown_to_kafka_4() {
        assert!(OLD_KEYS.is_sorted_by(|one, other| one.0 < other.0));
        assert!(OLD_KEYS.iter().all(|(key, _)| ottla_metadata::config::broker_def(key).is_none()));
    }
}
