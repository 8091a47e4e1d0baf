//! The config table: every key with its type, default, validator, update mode, description and status.
//!
//! It is the single source for parsing, DescribeConfigs and the reference documentation. Names, types,
//! defaults, validators and update modes are those of Kafka 4.4.0 (`AbstractKafkaConfig`, `LogConfig`,
//! `GroupConfig`, `ClientMetricsConfigs`, `DynamicBrokerConfig`).
//!
//! A key that has a field is declared with it, in `broker.rs` or `topic.rs`, using the names that this module
//! exports. This file has the other keys. `xtask/src/configs.rs` parses it, so each row must stay on one
//! line.

use super::describe::is_ottla_key;
use std::sync::LazyLock;

use super::TopicConfig;
use super::broker::SECTION_KEYS;
pub(super) use super::definition::ConfigType::{
    Boolean, Class, Double, Int, List, Long, Password, Short, String,
};
pub(super) use super::definition::DefaultValue::{Null, Required, Text};
pub(super) use super::definition::EmptyList::{AllowEmpty, NotEmpty};
pub(super) use super::definition::Status::{Implemented, NotApplicable, NotYet, Rejected};
pub(super) use super::definition::UpdateMode::{ClusterWide, OnResource, PerBroker, ReadOnly};
pub(super) use super::definition::Validator::{
    Any, AtLeast, Between, BetweenOr, ListOf, NotEmptyText, Numbers, OffsetReset, OneOf, OneOfAnyCase,
    QuorumVoters, ThrottledReplicas,
};
use super::definition::{ConfigDef, ConfigType, DefaultValue, Status, UpdateMode, Validator};

const CLIENT_TAGS: &str = "the task assignor does not use client tags yet";
pub(super) const PREALLOCATE: &str = "segment files grow as they are written";
const SASL: &str = "this option for the node's own SASL logins is not supported yet";
const UNSTABLE: &str = "unstable versions are not supported yet";
const WARMUP: &str = "warm-up tasks are not assigned yet";

const EARLY_START: &str = "only controller listeners open early, for super users until the ACLs are loaded";
const TICKETS: &str = "the Kerberos library renews tickets from the key table when a login needs them";
const JVM: &str = "it tunes a part of the Java broker that Ottla does not have";
const LOAD_BUFFER: &str = "coordinator logs are loaded incrementally, regardless of their size";
const METRICS: &str = "metrics are served over HTTP, not through Java reporters";
pub(super) const NO_OP: &str = "an idle controller writes no NoOpRecords";
const NO_WINDOWS: &str = "each transfer delays the next one, without sample windows";
pub(super) const ONE_BATCH: &str = "a metadata batch is written as soon as the previous one is synced";
const PLUGIN: &str = "Java classes cannot be loaded";
const POLICY_PLUGIN: &str = "Java classes cannot be loaded; the built-in policies are ottla.policy.topic.name.pattern, \
    ottla.policy.partitions.max, ottla.policy.replication.factor.min and ottla.policy.config.bounds";
pub(super) const PRODUCERS: &str = "producer ids are expired during the log retention check";
const PURGATORY: &str = "completed requests are removed from the purgatory immediately";
const NO_LINGER: &str = "a coordinator appends its pending records as one batch, without lingering";
const NO_CUSTOM_METADATA: &str = "Ottla reads custom metadata of remote segments, but writes none";
const REMOTE_CACHE: &str = "remote indexes share the memory cache of ottla.remote.cache.bytes";
const REMOTE_LISTENER: &str = "remote log metadata is read and written through the inter-broker listener";
const SHARDS: &str = "work runs on one shard per core instead of thread pools";

pub(super) const fn key(
    name: &'static str,
    value_type: ConfigType,
    default: DefaultValue,
    validator: Validator,
    update_mode: UpdateMode,
    doc: &'static str,
    status: Status,
) -> ConfigDef {
    ConfigDef { name, value_type, default, validator, update_mode, internal: false, doc, status }
}

pub(super) const fn internal(
    name: &'static str,
    value_type: ConfigType,
    default: DefaultValue,
    validator: Validator,
    update_mode: UpdateMode,
    doc: &'static str,
    status: Status,
) -> ConfigDef {
    ConfigDef { name, value_type, default, validator, update_mode, internal: true, doc, status }
}

/// Broker keys that cannot be set in the configuration file.
const DYNAMIC_ONLY: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Kafka's broker keys that the configuration file can have.
pub(super) static BROKER_CONFIGS: Table =
    LazyLock::new(|| broker_keys(|name| !is_ottla_key(name) && !DYNAMIC_ONLY.contains(&name)));
/// Kafka's other broker keys.
pub(super) static DYNAMIC_ONLY_BROKER_CONFIGS: Table =
    LazyLock::new(|| broker_keys(|name| DYNAMIC_ONLY.contains(&name)));
/// Ottla-specific broker keys.
pub(super) static OTTLA_BROKER_CONFIGS: Table = LazyLock::new(|| broker_keys(is_ottla_key));
/// Kafka's topic keys.
pub(super) static TOPIC_CONFIGS: Table = LazyLock::new(|| topic_keys(|name| !is_ottla_key(name)));
/// Ottla-specific topic keys.
pub(super) static OTTLA_TOPIC_CONFIGS: Table = LazyLock::new(|| topic_keys(is_ottla_key));

/// Definitions, sorted by name.
type Table = LazyLock<Vec<ConfigDef>>;

fn broker_keys(is_selected: fn(&str) -> bool) -> Vec<ConfigDef> {
    sorted(SECTION_KEYS.into_iter().flatten().chain(OTHER_BROKER_KEYS), is_selected)
}

fn topic_keys(is_selected: fn(&str) -> bool) -> Vec<ConfigDef> {
    sorted(TopicConfig::KEYS.iter().chain(OTHER_TOPIC_KEYS), is_selected)
}

fn sorted<'a>(defs: impl Iterator<Item = &'a ConfigDef>, is_selected: fn(&str) -> bool) -> Vec<ConfigDef> {
    let mut defs: Vec<_> = defs.filter(|def| is_selected(def.name)).cloned().collect();
    defs.sort_by_key(|def| def.name);
    defs
}

/// Broker keys without a field: they have no effect, are the default of a topic key, or are read by name, as
/// those of a listener are.
#[rustfmt::skip]
static OTHER_BROKER_KEYS: &[ConfigDef] = &[
    key("ack.durability", String, Text("auto"), OneOf(DURABILITY), ClusterWide, "durability of a record acknowledged with acks=all: synced = fdatasync on every in-sync replica, replicated = in the page cache of every in-sync replica, auto = synced if min.insync.replicas is 1 or ELR is disabled, otherwise replicated", Implemented),
    key("alter.config.policy.class.name", Class, Null, Any, ReadOnly, "config change policy plug-in (runs on controller)", Rejected(POLICY_PLUGIN)),
    key("alter.log.dirs.replication.quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "number of quota windows for moves between log directories", NotApplicable(NO_WINDOWS)),
    key("alter.log.dirs.replication.quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "length of a quota window for moves between log directories", NotApplicable(NO_WINDOWS)),
    key("auto.leader.rebalance.enable", Boolean, Text("true"), Any, ReadOnly, "periodically move leadership back to preferred replicas", Implemented),
    key("background.threads", Int, Text("10"), AtLeast(1.0), ClusterWide, "scheduler threads", NotApplicable(SHARDS)),
    key("client.quota.callback.class", Class, Null, Any, ReadOnly, "quota plug-in", Rejected(PLUGIN)),
    key("compression.gzip.level", Int, Text("-1"), BetweenOr(1.0, 9.0, -1.0), ClusterWide, "gzip level when recompressing; -1 default", Implemented),
    key("compression.lz4.level", Int, Text("9"), Between(1.0, 17.0), ClusterWide, "lz4 level", Implemented),
    key("compression.type", String, Text("producer"), OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), ClusterWide, "default codec of stored batches; producer = keep", Implemented),
    key("compression.zstd.level", Int, Text("3"), Between(-131072.0, 22.0), ClusterWide, "zstd level", Implemented),
    key("config.providers", List, Text(""), ListOf(AllowEmpty, &[]), ClusterWide, "aliases of the providers that resolve placeholders in the configuration file: Kafka's EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider", Implemented),
    key("connection.failed.authentication.delay.ms", Int, Text("100"), AtLeast(0.0), ReadOnly, "delay before closing a connection after failed authentication", Implemented),
    key("connections.max.reauth.ms", Long, Text("0"), Any, ReadOnly, "maximum SASL session lifetime; 0 = unlimited", Implemented),
    internal("controller.performance.always.log.threshold.ms", Long, Text("2000"), AtLeast(0.0), ReadOnly, "duration above which a controller event is logged as slow", NotApplicable(JVM)),
    internal("controller.performance.sample.period.ms", Long, Text("60000"), AtLeast(100.0), ReadOnly, "interval of the controller's performance log", NotApplicable(JVM)),
    key("create.topic.policy.class.name", Class, Null, Any, ReadOnly, "topic creation policy plug-in (runs on controller)", Rejected(POLICY_PLUGIN)),
    key("delete.records.purgatory.purge.interval.requests", Int, Text("1"), Any, ReadOnly, "number of requests between purges of the purgatory", NotApplicable(PURGATORY)),
    key("early.start.listeners", List, Null, ListOf(AllowEmpty, &[]), ReadOnly, "listeners opened before the authorizer is ready (default: controller listeners)", NotApplicable(EARLY_START)),
    key("fetch.purgatory.purge.interval.requests", Int, Text("1000"), Any, ReadOnly, "number of requests between purges of the purgatory", NotApplicable(PURGATORY)),
    internal("group.consumer.assignor.offload.enable", Boolean, Text("true"), Any, ClusterWide, "compute the assignments of consumer groups on a background thread", NotApplicable(SHARDS)),
    key("group.coordinator.append.linger.ms", Int, Text("-1"), AtLeast(-1.0), ReadOnly, "time for which the coordinator accumulates a batch; -1 = adaptive", NotApplicable(NO_LINGER)),
    key("group.coordinator.background.threads", Int, Text("2"), AtLeast(1.0), ReadOnly, "threads for background work such as regex resolution", NotApplicable(SHARDS)),
    key("group.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524288.0), ClusterWide, "maximum size of a cached write buffer", NotApplicable(JVM)),
    key("group.coordinator.threads", Int, Text("4"), AtLeast(1.0), ReadOnly, "coordinator event threads", NotApplicable(SHARDS)),
    internal("group.share.assignor.offload.enable", Boolean, Text("true"), Any, ClusterWide, "compute the assignments of share groups on a background thread", NotApplicable(SHARDS)),
    key("group.share.assignors", List, Text("simple"), ListOf(NotEmpty, &[]), ReadOnly, "share group assignor (exactly one)", Rejected(PLUGIN)),
    internal("group.share.dlq.manager.class.name", String, Text("org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager"), Any, ReadOnly, "plug-in that writes to the dead-letter queues of share groups", Rejected(PLUGIN)),
    internal("group.share.persister.class.name", String, Text("org.apache.kafka.server.share.persister.DefaultStatePersister"), Any, ReadOnly, "share state persister", Rejected(PLUGIN)),
    internal("group.streams.assignor.offload.enable", Boolean, Text("true"), Any, ClusterWide, "compute assignments on a background thread", NotApplicable(SHARDS)),
    key("group.streams.assignors", List, Text("sticky"), ListOf(NotEmpty, &[]), ReadOnly, "task assignors of streams groups", Rejected(PLUGIN)),
    internal("group.streams.max.warmup.replicas", Int, Text("20"), AtLeast(0.0), ReadOnly, "upper bound for group config", NotYet(WARMUP)),
    internal("group.streams.num.warmup.replicas", Int, Text("2"), AtLeast(0.0), ReadOnly, "maximum number of warm-up tasks", NotYet(WARMUP)),
    key("group.streams.rack.aware.assignment.tags", List, Text(""), ListOf(AllowEmpty, &[]), ReadOnly, "client tags across which standby tasks are spread", NotYet(CLIENT_TAGS)),
    internal("internal.metadata.delete.delay.millis", Long, Text("60000"), Any, ReadOnly, "delay before deleting old metadata files", NotApplicable(JVM)),
    internal("internal.metadata.log.segment.bytes", Int, Null, Any, ReadOnly, "test override of segment size", NotApplicable(JVM)),
    internal("internal.metadata.max.batch.size.in.bytes", Int, Text("8388608"), Any, ReadOnly, "maximum size of a Raft batch", NotApplicable(JVM)),
    key("kafka.metrics.polling.interval.secs", Int, Text("10"), AtLeast(1.0), ReadOnly, "polling interval of kafka.metrics.reporters", NotApplicable(METRICS)),
    key("kafka.metrics.reporters", List, Text(""), ListOf(AllowEmpty, &[]), ReadOnly, "Yammer reporter classes", NotApplicable(METRICS)),
    key("leader.imbalance.check.interval.seconds", Long, Text("300"), AtLeast(1.0), ReadOnly, "interval between checks for partitions not led by their preferred replica", Implemented),
    key("log.cleaner.delete.retention.ms", Long, Text("86400000"), AtLeast(0.0), ClusterWide, "default delete.retention.ms", Implemented),
    key("log.cleaner.max.compaction.lag.ms", Long, Text("9223372036854775807"), AtLeast(1.0), ClusterWide, "default max.compaction.lag.ms", Implemented),
    key("log.cleaner.min.cleanable.ratio", Double, Text("0.5"), Between(0.0, 1.0), ClusterWide, "default min.cleanable.dirty.ratio", Implemented),
    key("log.cleaner.min.compaction.lag.ms", Long, Text("0"), AtLeast(0.0), ClusterWide, "default min.compaction.lag.ms", Implemented),
    key("log.cleanup.policy", List, Text("delete"), ListOf(AllowEmpty, &["compact", "delete"]), ClusterWide, "default cleanup.policy", Implemented),
    key("log.flush.interval.messages", Long, Text("9223372036854775807"), AtLeast(1.0), ClusterWide, "default flush.messages", Implemented),
    key("log.flush.interval.ms", Long, Null, Any, ClusterWide, "default flush.ms; falls back to log.flush.scheduler.interval.ms", Implemented),
    key("log.flush.scheduler.interval.ms", Long, Text("9223372036854775807"), Any, ReadOnly, "default of log.flush.interval.ms", Implemented),
    key("log.index.interval.bytes", Int, Text("4096"), AtLeast(0.0), ClusterWide, "default index.interval.bytes", Implemented),
    key("log.index.size.max.bytes", Int, Text("10485760"), AtLeast(4.0), ClusterWide, "default segment.index.bytes", Implemented),
    key("log.local.retention.bytes", Long, Text("-2"), AtLeast(-2.0), ClusterWide, "default local size when tiered; -2 = use retention.bytes", Implemented),
    key("log.local.retention.ms", Long, Text("-2"), AtLeast(-2.0), ClusterWide, "default local retention when tiered; -2 = use retention.ms", Implemented),
    key("log.message.timestamp.after.max.ms", Long, Text("3600000"), AtLeast(0.0), ClusterWide, "default message.timestamp.after.max.ms", Implemented),
    key("log.message.timestamp.before.max.ms", Long, Text("9223372036854775807"), AtLeast(0.0), ClusterWide, "default message.timestamp.before.max.ms", Implemented),
    key("log.message.timestamp.type", String, Text("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"]), ClusterWide, "default message.timestamp.type", Implemented),
    key("log.preallocate", Boolean, Text("false"), Any, ClusterWide, "default preallocate", NotYet(PREALLOCATE)),
    key("log.remote.copy.lag.bytes", Long, Text("-1"), AtLeast(-1.0), ClusterWide, "size of newer local data after which a segment is copied to remote storage; -1 = the local retention size", Implemented),
    key("log.remote.copy.lag.ms", Long, Text("0"), AtLeast(-1.0), ClusterWide, "age at which a segment is copied to remote storage; -1 = the local retention time", Implemented),
    key("log.retention.bytes", Long, Text("-1"), Any, ClusterWide, "default retention.bytes", Implemented),
    key("log.retention.hours", Int, Text("168"), Any, ReadOnly, "default retention.ms in hours, if log.retention.ms and log.retention.minutes are unset", Implemented),
    key("log.retention.minutes", Int, Null, Any, ReadOnly, "default retention.ms in minutes, if log.retention.ms is unset", Implemented),
    key("log.retention.ms", Long, Null, Any, ClusterWide, "default retention.ms; -1 = unlimited", Implemented),
    key("log.roll.hours", Int, Text("168"), AtLeast(1.0), ReadOnly, "default segment.ms in hours, if log.roll.ms is unset", Implemented),
    key("log.roll.jitter.hours", Int, Text("0"), AtLeast(0.0), ReadOnly, "default segment.jitter.ms in hours, if log.roll.jitter.ms is unset", Implemented),
    key("log.roll.jitter.ms", Long, Null, Any, ClusterWide, "default segment.jitter.ms", Implemented),
    key("log.roll.ms", Long, Null, Any, ClusterWide, "default segment.ms", Implemented),
    key("log.segment.bytes", Int, Text("1073741824"), AtLeast(1048576.0), ClusterWide, "default segment.bytes", Implemented),
    key("log.segment.delete.delay.ms", Long, Text("60000"), AtLeast(0.0), ClusterWide, "default file.delete.delay.ms", Implemented),
    key("max.connection.creation.rate", Int, Text("2147483647"), AtLeast(0.0), ClusterWide, "maximum new connections per second (also with listener prefix)", Implemented),
    key("max.connections.per.ip.overrides", String, Text(""), Any, ClusterWide, "comma-separated host:count overrides of max.connections.per.ip", Implemented),
    key("max.decompressed.message.bytes", Int, Text("2147483639"), Between(1.0, 2147483639.0), ClusterWide, "maximum size of one record of a compressed batch that is produced", Implemented),
    key("message.max.bytes", Int, Text("1048588"), AtLeast(0.0), ClusterWide, "maximum batch size after compression; default max.message.bytes", Implemented),
    key("metric.reporters", List, Text("org.apache.kafka.common.metrics.JmxReporter"), ListOf(AllowEmpty, &[]), ClusterWide, "reporter classes", NotApplicable(METRICS)),
    key("metrics.num.samples", Int, Text("2"), AtLeast(1.0), ReadOnly, "samples kept", NotApplicable(METRICS)),
    key("metrics.recording.level", String, Text("INFO"), Any, ReadOnly, "INFO, DEBUG or TRACE", NotApplicable(METRICS)),
    key("metrics.sample.window.ms", Long, Text("30000"), AtLeast(1.0), ReadOnly, "sample window", NotApplicable(METRICS)),
    key("min.insync.replicas", Int, Text("1"), AtLeast(1.0), ClusterWide, "minimum ISR size for acks=all writes (with ELR enabled, the broker default is cluster-wide only)", Implemented),
    key("num.io.threads", Int, Text("8"), AtLeast(1.0), ClusterWide, "request handler threads", NotApplicable(SHARDS)),
    key("num.network.threads", Int, Text("3"), AtLeast(1.0), ClusterWide, "network threads per listener", NotApplicable(SHARDS)),
    key("num.recovery.threads.per.data.dir", Int, Text("2"), AtLeast(1.0), ClusterWide, "load/flush threads per dir", NotApplicable(SHARDS)),
    key("num.replica.alter.log.dirs.threads", Int, Null, Any, ReadOnly, "threads moving replicas between dirs; null = number of dirs", NotApplicable(SHARDS)),
    key("num.replica.fetchers", Int, Text("1"), AtLeast(1.0), ClusterWide, "fetcher threads per source broker", NotApplicable(SHARDS)),
    key("offsets.load.buffer.size", Int, Text("5242880"), AtLeast(1.0), ReadOnly, "read buffer size for loading coordinator state", NotApplicable(LOAD_BUFFER)),
    key("ottla.ignore.unsupported.dynamic.configs", Boolean, Text("false"), Any, ReadOnly, "start although a rejected key is stored as a dynamic broker config, so that it can be deleted; the key has no effect", Implemented),
    key("ottla.initial.broker.count", Int, Text("0"), AtLeast(0.0), ReadOnly, "number of brokers that ottla.replication.factor.max assumes while fewer are registered; --join sets it on the node that forms a cluster", Implemented),
    key("ottla.min.insync.replicas.automatic", Boolean, Text("true"), Any, ClusterWide, "with ottla.two.copies.enable, raise a cluster-wide min.insync.replicas of 1 to 2 for three or more replicas; becomes false when you set that value", Implemented),
    key("ottla.policy.config.bounds", List, Text(""), ListOf(AllowEmpty, &[]), ClusterWide, "allowed ranges of topic configs, such as retention.ms=3600000..2592000000,min.insync.replicas=2..; an unlimited retention exceeds every maximum", Implemented),
    key("ottla.policy.exempt.pattern", String, Text(""), Any, ClusterWide, "regular expression for the whole names of the topics to which no policy applies", Implemented),
    key("ottla.policy.partitions.max", Int, Text("2147483647"), AtLeast(1.0), ClusterWide, "maximum number of partitions of a topic that is created or grows", Implemented),
    key("ottla.policy.replication.factor.min", Int, Text("1"), Between(1.0, 32767.0), ClusterWide, "minimum replication factor of a topic that is created, or whose replicas are reduced", Implemented),
    key("ottla.policy.topic.name.pattern", String, Text(""), Any, ClusterWide, "regular expression that the whole name of a new topic must match; empty = any name", Implemented),
    key("ottla.replication.factor.max", Int, Text("0"), Between(0.0, 32767.0), ReadOnly, "internal topics and topics without a replication factor get one replica per registered broker, up to this number, unless Kafka's key for them is set; internal topics grow as brokers join; 0 = off", Implemented),
    key("ottla.ssl.strict.trust.enable", Boolean, Text("false"), Any, ReadOnly, "reject the clients of a trusted CA that has expired or is not valid yet, apply its path length and critical extensions, and need a trust store for ssl.client.auth", Implemented),
    key("ottla.zookeeper.rollback.enable", Boolean, Text("false"), Any, ClusterWide, "set by the takeover of a ZooKeeper-based cluster, and deleted by `ottla migrate finalize`; while it is set, feature levels cannot be raised and offsets are written in the format of Kafka 2.4", Implemented),
    key("principal.builder.class", Class, Text("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any, PerBroker, "principal builder; must also be a principal serde for forwarding", Rejected(PLUGIN)),
    key("producer.purgatory.purge.interval.requests", Int, Text("1000"), Any, ReadOnly, "number of requests between purges of the purgatory", NotApplicable(PURGATORY)),
    key("queued.max.requests", Int, Text("500"), AtLeast(1.0), ReadOnly, "request queue length", NotApplicable(SHARDS)),
    key("remote.log.index.file.cache.total.size.bytes", Long, Text("1073741824"), AtLeast(1.0), ClusterWide, "disk cache size for remote index files", NotApplicable(REMOTE_CACHE)),
    internal("remote.log.index.file.cache.ttl.ms", Long, Text("900000"), AtLeast(-1.0), ReadOnly, "idle time after which a cached remote index is evicted", NotApplicable(REMOTE_CACHE)),
    key("remote.log.manager.copy.quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "copy quota windows", NotApplicable(NO_WINDOWS)),
    key("remote.log.manager.copy.quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "copy quota window length", NotApplicable(NO_WINDOWS)),
    key("remote.log.manager.fetch.quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "fetch quota windows", NotApplicable(NO_WINDOWS)),
    key("remote.log.manager.fetch.quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "fetch quota window length", NotApplicable(NO_WINDOWS)),
    key("remote.log.manager.follower.thread.pool.size", Int, Text("2"), AtLeast(1.0), ClusterWide, "follower-side remote task threads", NotApplicable(SHARDS)),
    key("remote.log.manager.thread.pool.size", Int, Text("2"), AtLeast(1.0), ReadOnly, "deprecated common pool size", NotApplicable(SHARDS)),
    key("remote.log.metadata.custom.metadata.max.bytes", Int, Text("128"), AtLeast(0.0), ReadOnly, "limit on per-segment custom metadata from the plug-in; larger fails the copy", NotApplicable(NO_CUSTOM_METADATA)),
    key("remote.log.metadata.manager.class.name", String, Text("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"), NotEmptyText, ReadOnly, "remote log metadata plug-in class", Rejected(PLUGIN)),
    key("remote.log.metadata.manager.class.path", String, Null, Any, ReadOnly, "class path of the remote log metadata plug-in", NotApplicable(PLUGIN)),
    key("remote.log.metadata.manager.impl.prefix", String, Text("rlmm.config."), NotEmptyText, ReadOnly, "prefix of keys handed to the remote metadata plug-in", Implemented),
    key("remote.log.metadata.manager.listener.name", String, Null, NotEmptyText, ReadOnly, "broker listener the metadata manager's own clients use", NotApplicable(REMOTE_LISTENER)),
    key("remote.log.storage.manager.class.path", String, Null, Any, ReadOnly, "class path of the remote storage plug-in", NotApplicable(PLUGIN)),
    key("replication.quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "replication quota windows", NotApplicable(NO_WINDOWS)),
    key("replication.quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "replication quota window length", NotApplicable(NO_WINDOWS)),
    key("sasl.client.callback.handler.class", Class, Null, Any, ReadOnly, "client callback class", NotApplicable(PLUGIN)),
    key("sasl.enabled.mechanisms", List, Text("GSSAPI"), ListOf(AllowEmpty, &[]), PerBroker, "mechanisms offered", Implemented),
    key("sasl.jaas.config", Password, Null, Any, PerBroker, "JAAS of one listener+mechanism", Implemented),
    key("sasl.kerberos.kinit.cmd", String, Text("/usr/bin/kinit"), Any, PerBroker, "Kerberos: kinit cmd", NotApplicable(TICKETS)),
    key("sasl.kerberos.min.time.before.relogin", Long, Text("60000"), Any, PerBroker, "Kerberos: min time before relogin", NotApplicable(TICKETS)),
    key("sasl.kerberos.principal.to.local.rules", List, Text("DEFAULT"), ListOf(AllowEmpty, &[]), PerBroker, "Kerberos name rules", Implemented),
    key("sasl.kerberos.service.name", String, Null, Any, PerBroker, "first component of the other nodes' Kerberos principals", Implemented),
    key("sasl.kerberos.ticket.renew.jitter", Double, Text("0.05"), Any, PerBroker, "Kerberos: ticket renew jitter", NotApplicable(TICKETS)),
    key("sasl.kerberos.ticket.renew.window.factor", Double, Text("0.8"), Any, PerBroker, "Kerberos: ticket renew window factor", NotApplicable(TICKETS)),
    key("sasl.login.callback.handler.class", Class, Null, Any, ReadOnly, "login: callback handler class", Implemented),
    key("sasl.login.class", Class, Null, Any, ReadOnly, "login: class", NotApplicable(PLUGIN)),
    key("sasl.login.connect.timeout.ms", Int, Null, Any, ReadOnly, "login: connect timeout ms", NotYet(SASL)),
    key("sasl.login.read.timeout.ms", Int, Null, Any, ReadOnly, "login: read timeout ms", NotYet(SASL)),
    key("sasl.login.refresh.buffer.seconds", Short, Text("300"), Any, PerBroker, "login: refresh buffer seconds", NotYet(SASL)),
    key("sasl.login.refresh.min.period.seconds", Short, Text("60"), Any, PerBroker, "login: refresh min period seconds", NotYet(SASL)),
    key("sasl.login.refresh.window.factor", Double, Text("0.8"), Any, PerBroker, "login: refresh window factor", NotYet(SASL)),
    key("sasl.login.refresh.window.jitter", Double, Text("0.05"), Any, PerBroker, "login: refresh window jitter", NotYet(SASL)),
    key("sasl.login.retry.backoff.max.ms", Long, Text("10000"), Any, ReadOnly, "login: retry backoff max ms", NotYet(SASL)),
    key("sasl.login.retry.backoff.ms", Long, Text("100"), Any, ReadOnly, "login: retry backoff ms", NotYet(SASL)),
    key("sasl.mechanism.controller.protocol", String, Text("GSSAPI"), Any, ReadOnly, "SASL mechanism for connections to controllers", Implemented),
    key("sasl.mechanism.inter.broker.protocol", String, Text("GSSAPI"), Any, PerBroker, "SASL mechanism for inter-broker connections", Implemented),
    key("sasl.oauthbearer.allow.unverified.audience", Boolean, Text("false"), Any, ReadOnly, "OAuth: accept tokens of any audience; with a Kafka configuration, a node starts without an expected audience unless this is set to false", Implemented),
    key("sasl.oauthbearer.allow.unverified.issuer", Boolean, Text("false"), Any, ReadOnly, "OAuth: accept tokens of any issuer; with a Kafka configuration, a node starts without an expected issuer unless this is set to false", Implemented),
    key("sasl.oauthbearer.assertion.algorithm", String, Text("RS256"), OneOfAnyCase(&["ES256", "RS256"]), ReadOnly, "OAuth: assertion algorithm", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.aud", String, Null, Any, ReadOnly, "OAuth: assertion claim aud", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.exp.seconds", Int, Text("300"), Between(0.0, 86400.0), ReadOnly, "OAuth: assertion claim exp seconds", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.iss", String, Null, Any, ReadOnly, "OAuth: assertion claim iss", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.jti.include", Boolean, Text("false"), Any, ReadOnly, "OAuth: assertion claim jti include", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Text("60"), Between(0.0, 3600.0), ReadOnly, "OAuth: assertion claim nbf seconds", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.claim.sub", String, Null, Any, ReadOnly, "OAuth: assertion claim sub", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.file", String, Null, Any, ReadOnly, "OAuth: assertion file", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.private.key.file", String, Null, Any, ReadOnly, "OAuth: assertion private key file", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.private.key.passphrase", Password, Null, Any, ReadOnly, "OAuth: assertion private key passphrase", NotYet(SASL)),
    key("sasl.oauthbearer.assertion.template.file", String, Null, Any, ReadOnly, "OAuth: assertion template file", NotYet(SASL)),
    key("sasl.oauthbearer.client.credentials.client.id", String, Null, Any, ReadOnly, "OAuth: client credentials client id", Implemented),
    key("sasl.oauthbearer.client.credentials.client.secret", Password, Null, Any, ReadOnly, "OAuth: client credentials client secret", Implemented),
    key("sasl.oauthbearer.clock.skew.seconds", Int, Text("30"), Any, ReadOnly, "OAuth: clock skew seconds", Implemented),
    key("sasl.oauthbearer.expected.audience", List, Text(""), ListOf(AllowEmpty, &[]), ReadOnly, "OAuth: expected audience", Implemented),
    key("sasl.oauthbearer.expected.issuer", String, Null, Any, ReadOnly, "OAuth: expected issuer", Implemented),
    key("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Text("3600000"), Any, ReadOnly, "OAuth: jwks endpoint refresh ms", Implemented),
    key("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Text("10000"), Any, ReadOnly, "OAuth: jwks endpoint retry backoff max ms", Implemented),
    key("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Text("100"), Any, ReadOnly, "OAuth: jwks endpoint retry backoff ms", Implemented),
    key("sasl.oauthbearer.jwks.endpoint.url", String, Null, Any, ReadOnly, "OAuth: jwks endpoint url", Implemented),
    key("sasl.oauthbearer.jwt.retriever.class", Class, Text("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, ReadOnly, "OAuth: jwt retriever class", Implemented),
    key("sasl.oauthbearer.jwt.validator.class", Class, Text("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, ReadOnly, "OAuth: jwt validator class", Implemented),
    key("sasl.oauthbearer.scope", String, Null, Any, ReadOnly, "OAuth: scope", Implemented),
    key("sasl.oauthbearer.scope.claim.name", String, Text("scope"), Any, ReadOnly, "OAuth: scope claim name", Implemented),
    key("sasl.oauthbearer.sub.claim.name", String, Text("sub"), Any, ReadOnly, "OAuth: sub claim name", Implemented),
    key("sasl.oauthbearer.token.endpoint.url", String, Null, Any, ReadOnly, "OAuth: token endpoint url", Implemented),
    key("sasl.server.callback.handler.class", Class, Null, Any, ReadOnly, "server callback class", Implemented),
    key("sasl.server.max.receive.size", Int, Text("524288"), Any, ReadOnly, "maximum size of a pre-auth SASL frame", Implemented),
    key("security.providers", String, Null, Any, ReadOnly, "JCA providers", NotApplicable(PLUGIN)),
    internal("server.max.startup.time.ms", Long, Text("9223372036854775807"), AtLeast(0.0), ReadOnly, "start-up time limit", NotApplicable(JVM)),
    key("share.coordinator.append.linger.ms", Int, Text("-1"), AtLeast(-1.0), ReadOnly, "time for which the coordinator accumulates a batch; -1 = adaptive", NotApplicable(NO_LINGER)),
    key("share.coordinator.cached.buffer.max.bytes", Int, Text("1048588"), AtLeast(524288.0), ClusterWide, "maximum size of a cached write buffer", NotApplicable(JVM)),
    key("share.coordinator.load.buffer.size", Int, Text("5242880"), AtLeast(1.0), ReadOnly, "read buffer size for loading coordinator state", NotApplicable(LOAD_BUFFER)),
    key("share.coordinator.threads", Int, Text("1"), AtLeast(1.0), ReadOnly, "event threads", NotApplicable(SHARDS)),
    key("share.fetch.purgatory.purge.interval.requests", Int, Text("1000"), Any, ReadOnly, "number of requests between purges of the purgatory", NotApplicable(PURGATORY)),
    key("ssl.allow.dn.changes", Boolean, Text("false"), Any, ReadOnly, "allow new keystore with another DN on reload", Implemented),
    key("ssl.allow.san.changes", Boolean, Text("false"), Any, ReadOnly, "allow new keystore with other SANs on reload", Implemented),
    key("ssl.cipher.suites", List, Text(""), ListOf(AllowEmpty, &[]), PerBroker, "TLS: cipher suites", Implemented),
    key("ssl.client.auth", String, Text("none"), OneOf(&["required", "requested", "none"]), PerBroker, "whether clients must present a certificate", Implemented),
    key("ssl.enabled.protocols", List, Text("TLSv1.2,TLSv1.3"), ListOf(AllowEmpty, &[]), PerBroker, "TLS: enabled protocols", Implemented),
    key("ssl.endpoint.identification.algorithm", String, Text("https"), Any, PerBroker, "TLS: endpoint identification algorithm", Implemented),
    key("ssl.engine.factory.class", Class, Null, Any, PerBroker, "TLS: engine factory class", NotApplicable(PLUGIN)),
    key("ssl.key.password", Password, Null, Any, PerBroker, "TLS: key password", Implemented),
    key("ssl.keymanager.algorithm", String, Text("SunX509"), Any, PerBroker, "TLS: keymanager algorithm", NotApplicable(PLUGIN)),
    key("ssl.keystore.certificate.chain", Password, Null, Any, PerBroker, "TLS: keystore certificate chain", Implemented),
    key("ssl.keystore.key", Password, Null, Any, PerBroker, "TLS: keystore key", Implemented),
    key("ssl.keystore.location", String, Null, Any, PerBroker, "TLS: keystore location", Implemented),
    key("ssl.keystore.password", Password, Null, Any, PerBroker, "TLS: keystore password", Implemented),
    key("ssl.keystore.type", String, Text("JKS"), Any, PerBroker, "TLS: keystore type", Implemented),
    key("ssl.principal.mapping.rules", String, Text("DEFAULT"), Any, ReadOnly, "RULE:pattern/replacement/[LU] list or DEFAULT", Implemented),
    key("ssl.protocol", String, Text("TLSv1.3"), Any, PerBroker, "TLS: protocol", Implemented),
    key("ssl.provider", String, Null, Any, PerBroker, "TLS: provider", NotApplicable(PLUGIN)),
    key("ssl.secure.random.implementation", String, Null, Any, PerBroker, "TLS: secure random implementation", NotApplicable(PLUGIN)),
    key("ssl.trustmanager.algorithm", String, Text("PKIX"), Any, PerBroker, "TLS: trustmanager algorithm", NotApplicable(PLUGIN)),
    key("ssl.truststore.certificates", Password, Null, Any, PerBroker, "TLS: truststore certificates", Implemented),
    key("ssl.truststore.location", String, Null, Any, PerBroker, "TLS: truststore location", Implemented),
    key("ssl.truststore.password", Password, Null, Any, PerBroker, "TLS: truststore password", Implemented),
    key("ssl.truststore.type", String, Text("JKS"), Any, PerBroker, "TLS: truststore type", Implemented),
    key("transaction.state.log.load.buffer.size", Int, Text("5242880"), AtLeast(1.0), ReadOnly, "read buffer size for loading coordinator state", NotApplicable(LOAD_BUFFER)),
    key("unclean.leader.election.enable", Boolean, Text("false"), Any, ClusterWide, "allow electing a leader outside the ISR, which may lose data", Implemented),
    internal("unclean.leader.election.interval.ms", Long, Text("300000"), AtLeast(1.0), ReadOnly, "interval between the controller's checks for unclean elections", Implemented),
    internal("unstable.api.versions.enable", Boolean, Text("false"), Any, ReadOnly, "advertise unstable RPC versions", NotYet(UNSTABLE)),
    internal("unstable.feature.versions.enable", Boolean, Text("false"), Any, ReadOnly, "allow unstable feature levels", NotYet(UNSTABLE)),
];

/// Topic keys without a field.
#[rustfmt::skip]
static OTHER_TOPIC_KEYS: &[ConfigDef] = &[
    internal("internal.segment.bytes", Int, Null, Any, OnResource, "test override", NotApplicable(JVM)),
];

/// Kafka's group keys, sorted by name.
#[rustfmt::skip]
pub(super) static GROUP_CONFIGS: [ConfigDef; 45] = [
    key("consumer.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), OnResource, "minimum time between assignments", Implemented),
    internal("consumer.assignor.offload.enable", Boolean, Text("true"), Any, OnResource, "compute the assignments of consumer groups on a background thread", NotApplicable(SHARDS)),
    key("consumer.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), OnResource, "heartbeat interval", Implemented),
    key("consumer.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), OnResource, "session timeout", Implemented),
    key("errors.deadletterqueue.copy.record.enable", Boolean, Text("false"), Any, OnResource, "copy the key and value of a record into its dead letter", Implemented),
    key("errors.deadletterqueue.topic.name", String, Text(""), Any, OnResource, "dead-letter topic of a share group; needs share.version 2", Implemented),
    internal("ottla.flow.user", String, Text(""), Any, OnResource, "the user whose rights and quota the dead letters use; set by the controller", Implemented),
    key("ottla.mirror.acls.created", List, Text(""), ListOf(AllowEmpty, &[]), OnResource, "for the group of a mirror: fingerprints of the ACLs that it has created; set by the nodes", Implemented),
    key("ottla.mirror.acls.enable", Boolean, Text("false"), Any, OnResource, "for the group of a mirror: copy the source's ACLs on its topics and groups", Implemented),
    key("ottla.mirror.bytes.per.second", Long, Text("0"), AtLeast(0.0), OnResource, "for the group of a mirror: maximum rate at which each broker fetches; 0 = unlimited", Implemented),
    internal("ottla.mirror.epoch", Long, Text("0"), AtLeast(0.0), OnResource, "for the group of a mirror: the epoch of its synchronizer; set by the nodes", Implemented),
    internal("ottla.mirror.followed", String, Text(""), Any, OnResource, "the configs that a mirror has written, and so may change; set by the nodes", Implemented),
    key("ottla.mirror.groups", String, Text(".*"), Any, OnResource, "for the group of a mirror: pattern of the groups whose offsets follow", Implemented),
    internal("ottla.mirror.link.scope", String, Text(""), Any, OnResource, "the mirror that has named the dead-letter topic, which serves only its topics; set by the nodes", Implemented),
    key("ottla.mirror.replication.factor", Int, Text("0"), Between(0.0, 32767.0), OnResource, "for the group of a mirror: replicas of its new topics; 0 = the cluster's default", Implemented),
    key("ottla.mirror.topic.configs", String, Text(""), Any, OnResource, "for the group of a mirror: configs of its topics that replace the source's, as KEY=VALUE;KEY=VALUE", Implemented),
    key("ottla.mirror.topics", String, Text(""), Any, OnResource, "for the group of a mirror: pattern of the topics to copy; set by `ottla mirror start`", Implemented),
    key("ottla.mirror.topics.exclude", String, Text(""), Any, OnResource, "for the group of a mirror: pattern of the topics not to copy", Implemented),
    key("ottla.mirror.topics.promoted", String, Text(""), Any, OnResource, "for the group of a mirror: pattern of the topics that were promoted", Implemented),
    key("ottla.share.expired", String, Text("deliver"), OneOf(&["deliver", "drop", "dead-letter"]), OnResource, "treatment of a record whose header ottla-expires-at has passed: deliver, drop or dead-letter", Implemented),
    key("ottla.share.ordering", String, Text("none"), OneOf(&["none", "key"]), OnResource, "key = deliver a record only after all earlier records with its key are complete", Implemented),
    key("share.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), OnResource, "minimum time between assignments", Implemented),
    internal("share.assignor.offload.enable", Boolean, Text("true"), Any, OnResource, "compute the assignments of share groups on a background thread", NotApplicable(SHARDS)),
    key("share.auto.offset.reset", String, Text("latest"), OffsetReset, OnResource, "initial offset of a new share-partition: latest, earliest, by_duration:ISO8601", Implemented),
    key("share.delivery.count.limit", Int, Text("5"), AtLeast(2.0), OnResource, "maximum number of delivery attempts per record", Implemented),
    key("share.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), OnResource, "heartbeat interval", Implemented),
    key("share.isolation.level", String, Text("read_uncommitted"), OneOf(&["read_committed", "read_uncommitted"]), OnResource, "read_committed or read_uncommitted", Implemented),
    key("share.partition.max.record.locks", Int, Text("2000"), AtLeast(100.0), OnResource, "maximum number of in-flight records per share-partition", Implemented),
    key("share.record.lock.duration.ms", Int, Text("30000"), AtLeast(1000.0), OnResource, "acquisition lock duration", Implemented),
    key("share.release.backoff.max.ms", Int, Text("60000"), AtLeast(1.0), OnResource, "maximum time before a redelivery; group.share.max.release.backoff.ms limits it", Implemented),
    key("share.release.backoff.mode", String, Text("off"), OneOf(&["off", "fixed", "exponential"]), OnResource, "wait before a released or timed-out record is delivered again: off, fixed, or exponential = twice as long after each delivery", Implemented),
    key("share.release.backoff.ms", Int, Text("2000"), AtLeast(1.0), OnResource, "time before the first redelivery", Implemented),
    key("share.renew.acknowledge.enable", Boolean, Text("true"), Any, OnResource, "allow Renew acks", Implemented),
    key("share.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), OnResource, "session timeout", Implemented),
    internal("streams.acceptable.recovery.lag", Long, Text("10000"), AtLeast(0.0), OnResource, "lag in offsets up to which a member considers a task caught up", Implemented),
    key("streams.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), OnResource, "minimum time between assignments", Implemented),
    key("streams.assignor.name", String, Null, Any, OnResource, "task assignor; only sticky is accepted", NotApplicable("sticky is the only task assignor")),
    internal("streams.assignor.offload.enable", Boolean, Text("true"), Any, OnResource, "compute assignments on a background thread", NotApplicable(SHARDS)),
    key("streams.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), OnResource, "heartbeat interval", Implemented),
    key("streams.initial.rebalance.delay.ms", Int, Text("3000"), AtLeast(0.0), OnResource, "delay before the first assignment", Implemented),
    key("streams.num.standby.replicas", Int, Text("0"), AtLeast(0.0), OnResource, "number of standby replicas per task", Implemented),
    internal("streams.num.warmup.replicas", Int, Text("2"), AtLeast(0.0), OnResource, "maximum number of warm-up tasks", NotYet(WARMUP)),
    key("streams.rack.aware.assignment.tags", List, Text(""), ListOf(AllowEmpty, &[]), OnResource, "client tags across which standby tasks are spread", NotYet(CLIENT_TAGS)),
    key("streams.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), OnResource, "session timeout", Implemented),
    internal("streams.task.offset.interval.ms", Int, Text("60000"), AtLeast(1.0), OnResource, "interval at which members report task offsets", Implemented),
];

/// Kafka's client metrics subscription keys, sorted by name.
#[rustfmt::skip]
pub(super) static CLIENT_METRICS_CONFIGS: [ConfigDef; 3] = [
    key("interval.ms", Int, Text("300000"), Any, OnResource, "push interval (100..3600000)", Implemented),
    key("match", List, Text(""), ListOf(AllowEmpty, &[]), OnResource, "client selectors key=regex: client_id, client_instance_id, client_software_name, client_software_version, client_source_address, client_source_port", Implemented),
    key("metrics", List, Text(""), ListOf(AllowEmpty, &[]), OnResource, "telemetry metric name prefixes; * = all", Implemented),
];

pub(super) const DURABILITY: &[&str] = &["auto", "replicated", "synced"];

/// The unit of a broker key, relative to the topic key whose default it provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// Both keys use the same unit.
    Same,
    /// The broker key is in hours, the topic key in milliseconds.
    Hours,
    /// The broker key is in minutes, the topic key in milliseconds.
    Minutes,
}

/// The broker keys that provide the default of a topic key, highest precedence first.
pub(super) struct TopicSynonyms {
    pub(super) topic_key: &'static str,
    pub(super) broker_keys: &'static [(&'static str, Unit)],
}

const fn synonyms(topic_key: &'static str, broker_keys: &'static [(&'static str, Unit)]) -> TopicSynonyms {
    TopicSynonyms { topic_key, broker_keys }
}

/// Broker synonyms of topic keys, sorted by topic key.
///
/// Source: Kafka `ServerTopicConfigSynonyms`.
#[rustfmt::skip]
pub(super) static TOPIC_SYNONYMS: [TopicSynonyms; 32] = [
    synonyms("ack.durability", &[("ack.durability", Unit::Same)]),
    synonyms("cleanup.policy", &[("log.cleanup.policy", Unit::Same)]),
    synonyms("compression.gzip.level", &[("compression.gzip.level", Unit::Same)]),
    synonyms("compression.lz4.level", &[("compression.lz4.level", Unit::Same)]),
    synonyms("compression.type", &[("compression.type", Unit::Same)]),
    synonyms("compression.zstd.level", &[("compression.zstd.level", Unit::Same)]),
    synonyms("delete.retention.ms", &[("log.cleaner.delete.retention.ms", Unit::Same)]),
    synonyms("file.delete.delay.ms", &[("log.segment.delete.delay.ms", Unit::Same)]),
    synonyms("flush.messages", &[("log.flush.interval.messages", Unit::Same)]),
    synonyms("flush.ms", &[("log.flush.interval.ms", Unit::Same), ("log.flush.scheduler.interval.ms", Unit::Same)]),
    synonyms("index.interval.bytes", &[("log.index.interval.bytes", Unit::Same)]),
    synonyms("local.retention.bytes", &[("log.local.retention.bytes", Unit::Same)]),
    synonyms("local.retention.ms", &[("log.local.retention.ms", Unit::Same)]),
    synonyms("max.compaction.lag.ms", &[("log.cleaner.max.compaction.lag.ms", Unit::Same)]),
    synonyms("max.decompressed.message.bytes", &[("max.decompressed.message.bytes", Unit::Same)]),
    synonyms("max.message.bytes", &[("message.max.bytes", Unit::Same)]),
    synonyms("message.timestamp.after.max.ms", &[("log.message.timestamp.after.max.ms", Unit::Same)]),
    synonyms("message.timestamp.before.max.ms", &[("log.message.timestamp.before.max.ms", Unit::Same)]),
    synonyms("message.timestamp.type", &[("log.message.timestamp.type", Unit::Same)]),
    synonyms("min.cleanable.dirty.ratio", &[("log.cleaner.min.cleanable.ratio", Unit::Same)]),
    synonyms("min.compaction.lag.ms", &[("log.cleaner.min.compaction.lag.ms", Unit::Same)]),
    synonyms("min.insync.replicas", &[("min.insync.replicas", Unit::Same)]),
    synonyms("preallocate", &[("log.preallocate", Unit::Same)]),
    synonyms("remote.copy.lag.bytes", &[("log.remote.copy.lag.bytes", Unit::Same)]),
    synonyms("remote.copy.lag.ms", &[("log.remote.copy.lag.ms", Unit::Same)]),
    synonyms("retention.bytes", &[("log.retention.bytes", Unit::Same)]),
    synonyms("retention.ms", &[("log.retention.ms", Unit::Same), ("log.retention.minutes", Unit::Minutes), ("log.retention.hours", Unit::Hours)]),
    synonyms("segment.bytes", &[("log.segment.bytes", Unit::Same)]),
    synonyms("segment.index.bytes", &[("log.index.size.max.bytes", Unit::Same)]),
    synonyms("segment.jitter.ms", &[("log.roll.jitter.ms", Unit::Same), ("log.roll.jitter.hours", Unit::Hours)]),
    synonyms("segment.ms", &[("log.roll.ms", Unit::Same), ("log.roll.hours", Unit::Hours)]),
    synonyms("unclean.leader.election.enable", &[("unclean.leader.election.enable", Unit::Same)]),
];

/// Groups of broker keys that set the same value in different units, highest precedence first.
///
/// Source: Kafka `DynamicBrokerConfig.brokerConfigSynonyms`.
pub(super) static BROKER_SYNONYMS: [&[&str]; 4] = [
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
];

/// Group keys, each with the broker key that provides its default.
///
/// Source: Kafka `GroupConfig.brokerSynonym`.
pub(super) static GROUP_SYNONYMS: [(&str, &str); 23] = [
    ("consumer.assignment.interval.ms", "group.consumer.assignment.interval.ms"),
    ("consumer.assignor.offload.enable", "group.consumer.assignor.offload.enable"),
    ("consumer.heartbeat.interval.ms", "group.consumer.heartbeat.interval.ms"),
    ("consumer.session.timeout.ms", "group.consumer.session.timeout.ms"),
    ("share.assignment.interval.ms", "group.share.assignment.interval.ms"),
    ("share.assignor.offload.enable", "group.share.assignor.offload.enable"),
    ("share.delivery.count.limit", "group.share.delivery.count.limit"),
    ("share.heartbeat.interval.ms", "group.share.heartbeat.interval.ms"),
    ("share.partition.max.record.locks", "group.share.partition.max.record.locks"),
    ("share.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
    ("share.release.backoff.max.ms", "group.share.max.release.backoff.ms"),
    ("share.session.timeout.ms", "group.share.session.timeout.ms"),
    ("streams.acceptable.recovery.lag", "group.streams.acceptable.recovery.lag"),
    ("streams.assignment.interval.ms", "group.streams.assignment.interval.ms"),
    ("streams.assignor.name", "group.streams.assignors"),
    ("streams.assignor.offload.enable", "group.streams.assignor.offload.enable"),
    ("streams.heartbeat.interval.ms", "group.streams.heartbeat.interval.ms"),
    ("streams.initial.rebalance.delay.ms", "group.streams.initial.rebalance.delay.ms"),
    ("streams.num.standby.replicas", "group.streams.num.standby.replicas"),
    ("streams.num.warmup.replicas", "group.streams.num.warmup.replicas"),
    ("streams.rack.aware.assignment.tags", "group.streams.rack.aware.assignment.tags"),
    ("streams.session.timeout.ms", "group.streams.session.timeout.ms"),
    ("streams.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
];
