//! Typed broker configs, as used by the broker, the controller, the coordinators and the server.
//!
//! `resolve` fills each field from its key. To apply a dynamic config change, resolve the whole struct again
//! from the layers of the new image.
//!
//! `xtask/src/configs.rs` maps keys to fields by the key names in backticks in each field's documentation.

mod resolve;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::types::BrokerId;

use super::{Listener, TokenSecret, TopicConfig};

/// The resolved configuration of a node. Resolve it again when dynamic broker configs change.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerConfig {
    /// Identity, listeners and directories of the node.
    pub node: NodeConfig,
    /// Connection and request limits.
    pub network: NetworkConfig,
    /// Measurement of client quotas.
    pub quotas: QuotaConfig,
    /// Connections and requests to other nodes.
    pub inter_node: InterNodeConfig,
    /// Metrics, health probes and the console.
    pub monitor: MonitorConfig,
    /// Access control.
    pub authorizer: AuthorizerConfig,
    /// Delegation tokens.
    pub delegation_tokens: DelegationTokenConfig,
    /// Topic creation and deletion.
    pub topics: TopicDefaults,
    /// Default configs for topics without overrides.
    pub topic_config: TopicConfig,
    /// Intervals and limits of background work on logs.
    pub log_manager: LogManagerConfig,
    /// Tiered storage.
    pub remote_storage: RemoteStorageConfig,
    /// The metadata log and its snapshots.
    pub metadata_log: MetadataLogConfig,
    /// The controller quorum.
    pub quorum: QuorumConfig,
    /// Replication between brokers.
    pub replication: ReplicationConfig,
    /// Groups and committed offsets.
    pub groups: GroupCoordinatorConfig,
    /// Groups of the consumer protocol.
    pub consumer_groups: ConsumerGroupConfig,
    /// Groups of Kafka Streams applications.
    pub streams_groups: StreamsGroupConfig,
    /// Share groups (KIP-932).
    pub share_groups: ShareGroupConfig,
    /// Dead-letter topics of share groups.
    pub dead_letters: DeadLetterConfig,
    /// The share coordinator.
    pub share_coordinator: ShareCoordinatorConfig,
    /// Transactions and producer ids.
    pub transactions: TransactionConfig,
}

/// Metrics, health probes and the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MonitorConfig {
    /// `ottla.http.listener`, or `None` if it is empty.
    pub listener: Option<String>,
    /// `true` if `ottla.http.listener` is not set, so that another port may be used.
    pub is_default_listener: bool,
    /// `ottla.http.allowed.hosts`.
    pub allowed_hosts: Vec<String>,
    /// `ottla.http.metrics.login.required`.
    pub metrics_need_login: bool,
    /// `ottla.http.read.only`, or `None` for `auto`.
    pub is_read_only: Option<bool>,
    /// `ottla.http.security.listener.name`, in upper case.
    pub security_listener: Option<String>,
    /// `ottla.metrics.per.partition.enable`.
    pub has_partition_metrics: bool,
    /// `ottla.monitor.interval.ms`.
    pub interval: Duration,
    /// `telemetry.max.bytes`.
    pub telemetry_bytes_max: i32,
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessRoles {
    /// The node hosts partitions and serves clients.
    pub broker: bool,
    /// The node takes part in the controller quorum.
    pub controller: bool,
}

/// Identity, listeners and directories of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeConfig {
    /// `node.id`, or `broker.id`.
    pub id: BrokerId,
    /// `process.roles`.
    pub roles: ProcessRoles,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `listeners`: the addresses to bind, including controller listeners. Their security protocols come from
    /// `listener.security.protocol.map`.
    pub listeners: Vec<Listener>,
    /// `advertised.listeners`, or else `listeners`, without the controller listeners.
    pub advertised_listeners: Vec<Listener>,
    /// Advertised addresses of the controller listeners. A port is 0 if the operating system chooses it.
    pub advertised_controller_listeners: Vec<Listener>,
    /// `controller.listener.names`, in upper case.
    pub controller_listener_names: Vec<String>,
    /// Name of the inter-broker listener: `inter.broker.listener.name`, or else the listener named after
    /// `security.inter.broker.protocol`, or else the first listener that uses that protocol.
    pub inter_broker_listener: String,
    /// `log.dirs`, or `log.dir`.
    pub log_dirs: Vec<String>,
    /// `cordoned.log.dirs`: the entries of `log_dirs` that get no new replicas; `*` means all.
    pub cordoned_log_dirs: Vec<String>,
    /// `metadata.log.dir`, or the first of `log_dirs`.
    pub metadata_log_dir: String,
    /// `ottla.shard.count`; `None` lets the server choose.
    pub shard_count: Option<u16>,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: i32,
    /// `controlled.shutdown.enable`.
    pub is_controlled_shutdown_enabled: bool,
    /// `log.dir.failure.timeout.ms`.
    pub log_dir_failure_timeout_ms: i64,
}

/// Connection and request limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkConfig {
    /// `socket.request.max.bytes`.
    pub request_bytes_max: i32,
    /// Maximum number of bytes that connections may buffer for their clients: the smaller of
    /// `queued.max.request.bytes` and `ottla.memory.max.bytes`. `None` if neither is set, which lets the
    /// server choose.
    pub memory_bytes_max: Option<u64>,
    /// `socket.send.buffer.bytes`; `None` lets the operating system choose.
    pub socket_send_buffer_bytes: Option<i32>,
    /// `socket.receive.buffer.bytes`; `None` lets the operating system choose.
    pub socket_receive_buffer_bytes: Option<i32>,
    /// `socket.listen.backlog.size`.
    pub listen_backlog: i32,
    /// `connections.max.idle.ms`; negative means no limit.
    pub connection_idle_ms_max: i64,
    /// `max.connections`.
    pub connections_max: i32,
    /// `max.connections.per.ip`.
    pub connections_per_ip_max: i32,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: i32,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_session_cache_slots: i32,
    /// `max.request.partition.size.limit`.
    pub describe_partitions_max: i32,
}

/// The periods over which client quotas are measured. The quotas themselves are metadata records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaConfig {
    /// `quota.window.num` and `quota.window.size.seconds`, for bytes, request time and connections.
    pub client_windows: QuotaWindows,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`, for partition mutations.
    pub mutation_windows: QuotaWindows,
}

/// The sample windows of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindows {
    /// Number of windows; at least 1.
    pub count: u32,
    /// Length of one window.
    pub size: Duration,
}

/// Timeouts and socket options of the connections that a node opens to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterNodeConfig {
    /// `request.timeout.ms`: for the requests of coordinators and for automatic topic creation.
    pub request_timeout: Duration,
    /// `controller.socket.timeout.ms`: for one attempt of a request to the active controller.
    pub controller_request_timeout: Duration,
    /// `socket.connection.setup.timeout.ms`: for the name lookup, the TCP connection and the version
    /// negotiation.
    pub connection_setup_timeout: Duration,
    /// `socket.connection.setup.timeout.max.ms`: the limit up to which that timeout doubles after failures.
    pub connection_setup_timeout_max: Duration,
    /// `replica.socket.receive.buffer.bytes`; `None` if it is -1 or not set. Kafka's default of 64 KiB would
    /// turn off the kernel's tuning and limit replication to 64 KiB per round trip.
    pub fetcher_receive_buffer_bytes: Option<u32>,
}

/// Access control. Source: Kafka `StandardAuthorizer.configure`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// Whether `authorizer.class.name` is set.
    pub is_enabled: bool,
    /// The names in `super.users`, without their principal type.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_if_no_acl_found: bool,
    /// `ottla.authorizer.node.acls.enable`.
    pub has_node_acls: bool,
}

/// Delegation tokens (KIP-48). Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationTokenConfig {
    /// `delegation.token.secret.key`; `None` disables tokens.
    pub secret: Option<TokenSecret>,
    /// `delegation.token.max.lifetime.ms`.
    pub lifetime_ms_max: i64,
    /// `delegation.token.expiry.time.ms`.
    pub renew_period_ms_max: i64,
    /// `delegation.token.expiry.check.interval.ms`.
    pub expiry_check_interval_ms: i64,
}

/// Settings for topic creation and deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicDefaults {
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub delete_enable: bool,
    /// `num.partitions`.
    pub num_partitions: i32,
    /// `num.partitions` if it is set in the static config. Automatic topic creation requests this value.
    pub num_partitions_set: Option<i32>,
    /// `default.replication.factor`.
    pub replication_factor: i16,
    /// For each of [`INTERNAL_TOPICS`](crate::topic_name::INTERNAL_TOPICS), whether the controller derives
    /// its replication factor from the number of brokers (`ottla.replication.factor.max`).
    pub has_automatic_replication_factor: [bool; 3],
    /// `default.replication.factor` if it is set in the static config. Automatic topic creation requests this
    /// value.
    pub replication_factor_set: Option<i16>,
}

/// Intervals and limits of background work on logs. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LogManagerConfig {
    /// `log.initial.task.delay.ms`.
    pub initial_task_delay_ms: i64,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: i64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_interval_ms: i32,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_checkpoint_interval_ms: i32,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval_ms: i64,
    /// `log.cleaner.enable`.
    pub cleaner_enable: bool,
    /// `log.cleaner.threads`.
    pub cleaner_threads: i32,
    /// `log.cleaner.backoff.ms`.
    pub cleaner_backoff_ms: i64,
    /// `log.cleaner.dedupe.buffer.size`.
    pub cleaner_dedupe_buffer_bytes: i64,
    /// `log.cleaner.io.buffer.size`.
    pub cleaner_io_buffer_bytes: i32,
    /// `log.cleaner.io.buffer.load.factor`.
    pub cleaner_load_factor: f64,
    /// `log.cleaner.io.max.bytes.per.second`.
    pub cleaner_bytes_per_second_max: f64,
    /// `ottla.disk.reserve.bytes`.
    pub disk_reserve_bytes: u64,
    /// `ottla.journal.file.bytes`.
    pub journal_file_bytes: u64,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub move_bytes_per_second_max: i64,
}

/// Tiered storage (KIP-405).
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteStorageConfig {
    /// `remote.log.storage.system.enable`, which a URL implies.
    pub is_enabled: bool,
    /// `ottla.remote.storage.url`.
    pub url: Option<String>,
    /// `remote.log.storage.manager.class.name`.
    pub plugin_class: Option<String>,
    /// `remote.log.storage.manager.impl.prefix`.
    pub plugin_prefix: String,
    /// `ottla.remote.storage.restore.enable`.
    pub is_restore_enabled: bool,
    /// `ottla.remote.storage.timeout.ms`.
    pub call_timeout: Duration,
    /// `ottla.remote.cache.bytes`; `None` derives it from the memory.
    pub cache_bytes: Option<usize>,
    /// The keys after `remote.log.metadata.manager.impl.prefix`.
    pub metadata_topic: RemoteMetadataTopicConfig,
    /// `remote.log.manager.task.interval.ms`.
    pub task_interval: Duration,
    /// `remote.log.manager.task.retry.backoff.ms`.
    pub task_backoff: Duration,
    /// `remote.log.manager.task.retry.backoff.max.ms`.
    pub task_backoff_max: Duration,
    /// `remote.log.manager.task.retry.jitter`.
    pub task_jitter: f64,
    /// `ottla.remote.upload.delay.max.ms`.
    pub upload_delay_max: Duration,
    /// `ottla.remote.backup.interval.ms`.
    pub backup_interval: Duration,
    /// `remote.log.manager.copier.thread.pool.size`.
    pub copy_threads: usize,
    /// `remote.log.manager.expiration.thread.pool.size`.
    pub expiration_threads: usize,
    /// `remote.log.reader.threads`.
    pub reader_threads: usize,
    /// `remote.log.reader.max.pending.tasks`.
    pub pending_reads_max: usize,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub copy_bytes_per_second_max: i64,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub read_bytes_per_second_max: i64,
    /// `remote.fetch.max.wait.ms`.
    pub read_wait_max: Duration,
    /// `remote.list.offsets.request.timeout.ms`.
    pub search_timeout: Duration,
    /// `follower.fetch.last.tiered.offset.enable`.
    pub skips_tiered_records: bool,
}

/// The settings with which `__remote_log_metadata` is created. Source: Kafka
/// `TopicBasedRemoteLogMetadataManagerConfig`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteMetadataTopicConfig {
    /// Number of partitions.
    pub partition_count: i32,
    /// The replication factor; `None` for that of the offsets topic.
    pub replication_factor: Option<i16>,
    /// The minimum size of the ISR; `None` for that of the transaction state topic.
    pub isr_size_min: Option<i32>,
    /// The retention time in milliseconds, or -1.
    pub retention_ms: i64,
}

/// The metadata log and its snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetadataLogConfig {
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: i32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: i64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes_between: i64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 disables time-based snapshots.
    pub snapshot_interval_ms: i64,
    /// `metadata.max.retention.bytes`; negative means no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative means no limit.
    pub retention_ms: i64,
    /// `metadata.max.idle.interval.ms`; 0 means no NoOpRecords.
    pub idle_interval_ms: i32,
}

/// A static voter, from `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumVoter {
    /// Node id.
    pub id: BrokerId,
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// The controller quorum. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.voters`; empty with a dynamic quorum.
    pub voters: Vec<QuorumVoter>,
    /// `controller.quorum.bootstrap.servers`, as `host:port`.
    pub bootstrap_servers: Vec<String>,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: i32,
    /// `controller.quorum.election.backoff.max.ms`.
    pub election_backoff_ms_max: i32,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout_ms: i32,
    /// `controller.quorum.append.linger.ms`.
    pub append_linger_ms: i32,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: i32,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff_ms: i32,
    /// `controller.quorum.fetch.max.bytes`.
    pub fetch_bytes_max: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`.
    pub fetch_snapshot_bytes_max: i32,
}

/// Replication between brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: i64,
    /// `replica.fetch.max.bytes`.
    pub fetch_bytes_max: i32,
    /// Whether `replica.fetch.max.bytes` is set. Otherwise it grows on links with a long round trip.
    pub is_fetch_size_fixed: bool,
    /// `replica.fetch.wait.max.ms`.
    pub fetch_wait_ms_max: i32,
    /// `replica.fetch.min.bytes`.
    pub fetch_bytes_min: i32,
    /// `replica.fetch.response.max.bytes`.
    pub fetch_response_bytes_max: i32,
    /// `replica.fetch.backoff.ms`.
    pub fetch_backoff_ms: i32,
    /// `follower.replication.throttled.rate`: maximum bytes per second that this broker fetches for throttled
    /// replicas.
    pub throttled_bytes_in_max: i64,
    /// `leader.replication.throttled.rate`: maximum bytes per second that this broker sends for throttled
    /// replicas.
    pub throttled_bytes_out_max: i64,
    /// `replica.socket.timeout.ms`.
    pub socket_timeout_ms: i32,
    /// Whether `replica.selector.class` redirects consumers to a replica in their rack.
    pub selects_replicas_by_rack: bool,
}

/// Groups and committed offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupCoordinatorConfig {
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub offsets_topic_replication_factor: i16,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: i32,
    /// `offsets.topic.compression.codec`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub offsets_topic_compression_codec: i32,
    /// `offset.metadata.max.bytes`. Despite its name it counts UTF-16 code units.
    pub offset_metadata_size_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms`: maximum time that a response waits for its records to be committed.
    pub offsets_commit_timeout_ms: i32,
    /// `ottla.coordinator.memory.max.bytes`, which also covers transactions and share state. `None` lets the
    /// server choose.
    pub coordinator_memory_bytes_max: Option<usize>,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`, in members.
    pub size_max: usize,
}

/// The default and the bounds of a setting that each group can override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    /// The value for groups without an override.
    pub default: i32,
    /// The minimum value.
    pub min: i32,
    /// The maximum value.
    pub max: i32,
}

impl Bounded {
    /// Returns the value for a group with the override `value`. An override that is out of range, because the
    /// bounds have changed since it was set, is clamped.
    /// Source: Kafka `GroupConfig.evaluate`.
    #[must_use]
    pub fn with_override(self, value: Option<i32>) -> i32 {
        // `clamp` would panic if the bounds were out of order, and nothing guarantees their order.
        value.map_or(self.default, |value| value.max(self.min).min(self.max))
    }
}

/// The allowed conversions between non-empty classic and consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both upgrade and downgrade.
    #[default]
    Bidirectional,
    /// Only from classic to consumer.
    Upgrade,
    /// Only from consumer to classic.
    Downgrade,
    /// Neither upgrade nor downgrade.
    Disabled,
}

impl MigrationPolicy {
    /// Parses a policy name, ignoring case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let named = [
            ("bidirectional", Self::Bidirectional),
            ("upgrade", Self::Upgrade),
            ("downgrade", Self::Downgrade),
            ("disabled", Self::Disabled),
        ];
        named.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, policy)| policy)
    }

    /// Returns `true` if a classic group may become a consumer group.
    #[must_use]
    pub fn is_upgrade_enabled(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Returns `true` if a consumer group may become a classic group.
    #[must_use]
    pub fn is_downgrade_enabled(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// Groups of the consumer protocol (KIP-848). Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` includes the consumer protocol.
    pub enable: bool,
    /// `group.consumer.session.timeout.ms`, from `group.consumer.min.session.timeout.ms`
    /// to `group.consumer.max.session.timeout.ms`.
    pub session_timeout_ms: Bounded,
    /// `group.consumer.heartbeat.interval.ms`, from `group.consumer.min.heartbeat.interval.ms`
    /// to `group.consumer.max.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Bounded,
    /// `group.consumer.assignment.interval.ms`, from `group.consumer.min.assignment.interval.ms`
    /// to `group.consumer.max.assignment.interval.ms`.
    pub assignment_interval_ms: Bounded,
    /// `group.consumer.max.size`, in members.
    pub size_max: usize,
    /// `group.consumer.assignors`: the short names of the enabled assignors. The first is the default.
    pub assignors: Vec<String>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i64,
}

/// Groups of Kafka Streams applications (KIP-1071).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` includes the streams protocol.
    pub enable: bool,
    /// `group.streams.session.timeout.ms`, from `group.streams.min.session.timeout.ms`
    /// to `group.streams.max.session.timeout.ms`.
    pub session_timeout_ms: Bounded,
    /// `group.streams.heartbeat.interval.ms`, from `group.streams.min.heartbeat.interval.ms`
    /// to `group.streams.max.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Bounded,
    /// `group.streams.assignment.interval.ms`, from `group.streams.min.assignment.interval.ms`
    /// to `group.streams.max.assignment.interval.ms`.
    pub assignment_interval_ms: Bounded,
    /// `group.streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.streams.num.standby.replicas`.
    pub standby_replicas: i32,
    /// `group.streams.max.standby.replicas`.
    pub standby_replicas_max: i32,
    /// `group.streams.task.offset.interval.ms`, at least `group.streams.min.task.offset.interval.ms`.
    pub task_offset_interval_ms: Bounded,
    /// `group.streams.acceptable.recovery.lag`, in offsets.
    pub acceptable_recovery_lag: i64,
    /// Whether `group.streams.topology.description.plugin.class` names Kafka's in-memory plug-in.
    pub stores_topology_descriptions: bool,
    /// `group.streams.max.size`, in members.
    pub size_max: usize,
}

/// Share groups (KIP-932). Times are in milliseconds; the bounds are the configs with `min` and `max` in
/// their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.session.timeout.ms`, from `group.share.min.session.timeout.ms`
    /// to `group.share.max.session.timeout.ms`.
    pub session_timeout_ms: Bounded,
    /// `group.share.heartbeat.interval.ms`, from `group.share.min.heartbeat.interval.ms`
    /// to `group.share.max.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Bounded,
    /// `group.share.assignment.interval.ms`, from `group.share.min.assignment.interval.ms`
    /// to `group.share.max.assignment.interval.ms`.
    pub assignment_interval_ms: Bounded,
    /// `group.share.delivery.count.limit`, from `group.share.min.delivery.count.limit`
    /// to `group.share.max.delivery.count.limit`.
    pub delivery_count_limit: Bounded,
    /// `group.share.record.lock.duration.ms`, from `group.share.min.record.lock.duration.ms`
    /// to `group.share.max.record.lock.duration.ms`.
    pub record_lock_duration_ms: Bounded,
    /// `group.share.partition.max.record.locks`, from `group.share.min.partition.max.record.locks`
    /// to `group.share.max.partition.max.record.locks`.
    pub partition_record_locks: Bounded,
    /// `group.share.max.size`, in members.
    pub size_max: usize,
    /// `group.share.max.share.sessions`.
    pub sessions_max: i32,
    /// `group.share.initialize.retry.interval.ms`.
    pub initialize_retry_interval_ms: i64,
}

/// The broker's rules for the dead-letter topics of share groups. Source: KIP-1191.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub topic_prefix: String,
}

/// The share coordinator, which stores the delivery state of share groups in `__share_group_state`. Times are
/// in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    /// `share.coordinator.state.topic.num.partitions`.
    pub topic_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`.
    pub topic_replication_factor: i16,
    /// `share.coordinator.state.topic.min.isr`.
    pub topic_min_isr: i16,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub topic_segment_bytes: i32,
    /// `share.coordinator.state.topic.compression.codec`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub topic_compression_codec: i32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: i32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`.
    pub cold_snapshot_interval_ms: i32,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: i32,
    /// `share.coordinator.write.timeout.ms`: maximum time that a response waits for its records to be
    /// committed.
    pub write_timeout_ms: i32,
}

/// Transactions and producer ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.state.log.num.partitions`.
    pub topic_partitions: i32,
    /// `transaction.state.log.replication.factor`.
    pub topic_replication_factor: i16,
    /// `transaction.state.log.min.isr`.
    pub topic_min_isr: i32,
    /// `transaction.state.log.segment.bytes`.
    pub topic_segment_bytes: i32,
    /// `transaction.max.timeout.ms`: the maximum transaction timeout that a client may request.
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`: the time after which an idle transactional id expires.
    pub transactional_id_expiration_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_timed_out_interval_ms: i32,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub remove_expired_interval_ms: i32,
    /// `transaction.two.phase.commit.enable`.
    pub is_two_phase_commit_enabled: bool,
    /// `transaction.partition.verification.enable`.
    pub is_partition_verification_enabled: bool,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub add_partitions_retry_backoff_ms: i32,
    /// `add.partitions.to.txn.retry.backoff.max.ms`. It also limits the time that a broker's
    /// AddPartitionsToTxn waits in the coordinator for a pending state transition, before it fails with
    /// CONCURRENT_TRANSACTIONS. With 0 it fails at once, as in Kafka, whose brokers retry.
    pub add_partitions_retry_backoff_ms_max: i32,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i32,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_id_expiration_check_interval_ms: i32,
}
