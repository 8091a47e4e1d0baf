//! The defaults of a *partial configuration*, which has neither `process.roles` nor `zookeeper.connect`.
//!
//! They replace the defaults of the config table, which give Kafka's files the meaning that they have in
//! Kafka.

/// The defaults of a partial configuration, besides [`REPLICATION`]: a combined broker and
/// controller.
const ZERO_CONFIGURATION: [(&str, &str); 12] = [
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.listener.names", "CONTROLLER"),
    ("log.dirs", "ottla-data"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("ottla.audit.enable", "true"),
    ("ottla.trash.retention.ms", "86400000"),
    ("ottla.balancer.enable", "true"),
    ("ottla.scrubber.enable", "true"),
    ("ottla.two.copies.enable", "true"),
    ("ottla.usage.retention.days", "35"),
    ("ottla.registry.listener", "localhost:8081"),
];

/// The defaults of a partial configuration that concern security. With Kafka's files, a node admits the
/// clients that Kafka admits, and its console adds no way to change the cluster without a login.
const SECURITY: [(&str, &str); 5] = [
    ("ottla.authorizer.ignore.acls", "false"),
    ("ottla.http.read.only", "auto"),
    ("ottla.ssl.strict.trust.enable", "true"),
    ("sasl.oauthbearer.allow.unverified.audience", "false"),
    ("sasl.oauthbearer.allow.unverified.issuer", "false"),
];

/// The defaults with which the replication factor follows the number of nodes.
pub const REPLICATION: [(&str, &str); 3] = [
    ("ottla.replication.factor.max", "3"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];

/// Returns every key with its default.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    ZERO_CONFIGURATION.into_iter().chain(SECURITY).chain(REPLICATION)
}
