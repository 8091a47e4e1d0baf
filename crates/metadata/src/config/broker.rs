//! Typed broker configs, as used by the broker, the controller, the coordinators and the server.
//!
//! Each field is declared together with its keys; see `section.rs`. To apply a dynamic config change, resolve
//! the whole struct again from the layers of the new image.

mod resolve;

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::types::BrokerId;

use self::resolve::ListenerKeys;
use super::min_isr::MinIsr;
use super::section::{Explicit, section};
use super::usage::ZoneNetworks;
use super::validate::assignor_name;
use super::{ConfigDef, Listener, TokenSecret, TopicConfig};
use crate::topic_name::INTERNAL_TOPICS;

/// The keys that the sections declare.
pub(super) const SECTION_KEYS: [&[ConfigDef]; 30] = [
    TrashConfig::KEYS,
    AuditConfig::KEYS,
    BalancerConfig::KEYS,
    MonitorConfig::KEYS,
    NodeConfig::KEYS,
    NetworkConfig::KEYS,
    QuotaConfig::KEYS,
    InterNodeConfig::KEYS,
    AuthorizerConfig::KEYS,
    DelegationTokenConfig::KEYS,
    TopicDefaults::KEYS,
    LogManagerConfig::KEYS,
    ScrubberConfig::KEYS,
    RemoteStorageConfig::KEYS,
    MetadataLogConfig::KEYS,
    QuorumConfig::KEYS,
    ReplicationConfig::KEYS,
    GroupCoordinatorConfig::KEYS,
    ConsumerGroupConfig::KEYS,
    StreamsGroupConfig::KEYS,
    ShareGroupConfig::KEYS,
    DeadLetterConfig::KEYS,
    ClockConfig::KEYS,
    DelayConfig::KEYS,
    MirrorConfig::KEYS,
    RegistryConfig::KEYS,
    TableConfig::KEYS,
    CatalogConfig::KEYS,
    ShareCoordinatorConfig::KEYS,
    TransactionConfig::KEYS,
];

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
    /// The audit log.
    pub audit: AuditConfig,
    /// The trash for deleted topics.
    pub trash: TrashConfig,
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
    /// The background verification of logs.
    pub scrubber: ScrubberConfig,
    /// Tiered storage.
    pub remote_storage: RemoteStorageConfig,
    /// The metadata log and its snapshots.
    pub metadata_log: MetadataLogConfig,
    /// The controller quorum.
    pub quorum: QuorumConfig,
    /// Replication between brokers.
    pub replication: ReplicationConfig,
    /// Automatic moves of replicas and leaders.
    pub balancer: BalancerConfig,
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
    /// Wall clocks that are not trusted.
    pub clocks: ClockConfig,
    /// Delay topics.
    pub delays: DelayConfig,
    /// Mirrors.
    pub mirrors: MirrorConfig,
    /// The schema registry and the HTTP producer.
    pub registry: RegistryConfig,
    /// Iceberg tables.
    pub tables: TableConfig,
    /// The REST catalog of the Iceberg tables.
    pub catalog: CatalogConfig,
    /// The share coordinator.
    pub share_coordinator: ShareCoordinatorConfig,
    /// Transactions and producer ids.
    pub transactions: TransactionConfig,
}

section! {
    /// Automatic moves of replicas and leaders (docs/design/operations.md#balancer).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BalancerConfig from keys {
        is_enabled: bool = key("ottla.balancer.enable", Boolean, Text("false"), Any, ClusterWide, "move replicas and leaders automatically", Implemented);
        interval_ms: i64 = key("ottla.balancer.interval.ms", Long, Text("5000"), AtLeast(100.0), ClusterWide, "time between two measurements of the brokers, and between two plans; it grows with more than 5,000 partitions", Implemented);
        replace_after_ms: i64 = key("ottla.balancer.replace.after.ms", Long, Text("1800000"), AtLeast(-1.0), ClusterWide, "time for which a broker is down before its replicas are rebuilt on the others; -1 = never", Implemented);
        moves_max: i32 = key("ottla.balancer.concurrent.moves", Int, Text("4"), AtLeast(1.0), ClusterWide, "maximum number of partitions that the balancer copies at a time", Implemented);
        bytes_per_second_max: i64 = key("ottla.balancer.throttled.rate", Long, Text("104857600"), AtLeast(1.0), ClusterWide, "bytes/s at which a broker copies new replicas that are neither pinned nor throttled otherwise, while the balancer is enabled", Implemented);
        /// `ottla.cordoned.brokers`.
        cordoned_brokers: Vec<String> = key("ottla.cordoned.brokers", List, Text(""), Numbers, ClusterWide, "ids of the brokers that get no new replicas; `ottla cluster drain` sets it where it cannot set cordoned.log.dirs", Implemented);
        /// `ottla.maintenance.slow.brokers`.
        slow_brokers: Vec<String> = key("ottla.maintenance.slow.brokers", List, Text(""), Numbers, ClusterWide, "ids of the brokers that stay out of each ISR that has min.insync.replicas, and at least 2, without them; `ottla cluster maintenance --slow` sets it", Implemented);
        /// `ottla.maintenance.brokers`.
        maintenance_brokers: Vec<String> = key("ottla.maintenance.brokers", List, Text(""), Numbers, ClusterWide, "ids of the brokers that lead only what no other replica can, and whose replicas are not rebuilt; `ottla cluster maintenance` sets it", Implemented);
        /// `ottla.balancer.full.brokers`.
        full_brokers: Vec<String> = key("ottla.balancer.full.brokers", List, Text(""), Numbers, ClusterWide, "ids of the brokers whose disks are above 85 %, so that new partitions avoid them; the balancer sets it", Implemented);
    }
}

section! {
    /// The audit log (docs/design/security.md#audit-receipts).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AuditConfig from keys {
        is_enabled: bool = key("ottla.audit.enable", Boolean, Text("false"), Any, ClusterWide, "record changes with their authors in the topic __ottla.audit", Implemented);
        retention_ms: i64 = key("ottla.audit.retention.ms", Long, Text("7776000000"), AtLeast(-1.0), ClusterWide, "time for which __ottla.audit keeps an event; -1 = forever", Implemented);
        /// `ottla.audit.events`.
        events: AuditedEvents {
            let names: Vec<String> = key("ottla.audit.events", List, Text("changes,denials,failed-logins"), ListOf(AllowEmpty, &["changes", "denials", "failed-logins", "logins"]), ClusterWide, "kinds of events in __ottla.audit; changes are recorded even if the list omits them", Implemented);
            => AuditedEvents::from_names(&names)
        };
    }
}

/// The optional kinds of events in the audit topic. Changes are always recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditedEvents {
    /// Operations that the authorizer has denied.
    pub has_denials: bool,
    /// Failed logins.
    pub has_failed_logins: bool,
    /// Successful logins.
    pub has_logins: bool,
}

impl AuditedEvents {
    fn from_names(names: &[String]) -> Self {
        let has = |kind: &str| names.iter().any(|name| name == kind);
        Self {
            has_denials: has("denials"),
            has_failed_logins: has("failed-logins"),
            has_logins: has("logins"),
        }
    }
}

section! {
    /// Wall clocks that are not trusted (docs/design/recovery.md#clocks).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ClockConfig from keys {
        accepted_ms: i64 = key("ottla.clock.accepted.ms", Long, Text("-1"), AtLeast(-1.0), ClusterWide, "Unix time that an operator has confirmed, so that a node whose clock has jumped to it trusts that clock; `ottla cluster accept-clock` sets it", Implemented);
        /// `ottla.clock.suspect.brokers`.
        suspect_brokers: Vec<String> = key("ottla.clock.suspect.brokers", List, Text(""), Numbers, ClusterWide, "ids of the brokers that do not trust their clocks, and lead only what no other replica can; the controller sets it", Implemented);
    }
}

/// The cases in which the console rejects changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOnlyConsole {
    /// `true`.
    Always,
    /// `without-login`.
    WithoutLogin,
    /// `auto`: without a login, if other machines can reach the console.
    IfOpenToNetwork,
    /// `false`.
    Never,
}

section! {
    /// Metrics, health probes and the console.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MonitorConfig from keys {
        /// `ottla.http.listener`, or `None` if it is empty.
        listener: Option<String> {
            let address: String = key("ottla.http.listener", String, Text("localhost:9404"), Any, ReadOnly, "HOST:PORT of the console, the metrics and the health probes; if the key is not set and the port is taken, a free one is used; empty = no HTTP", Implemented);
            => Some(address).filter(|address| !address.is_empty())
        };
        /// `true` if `ottla.http.listener` is not set, so that another port may be used.
        is_default_listener: bool {
            => !keys.is_set("ottla.http.listener")
        };
        allowed_hosts: Vec<String> = key("ottla.http.allowed.hosts", List, Text(""), ListOf(AllowEmpty, &[]), ReadOnly, "host names under which browsers may reach the console, besides IP addresses, localhost and the names of this node; * = any", Implemented);
        metrics_need_login: bool = key("ottla.http.metrics.login.required", Boolean, Text("true"), Any, ReadOnly, "require a login for /metrics on a secured node", Implemented);
        allows_plaintext: bool = key("ottla.http.plaintext.enable", Boolean, Text("false"), Any, ReadOnly, "serve a console without a login in plain text beyond loopback, although all client listeners use TLS", Implemented);
        allows_open_console: bool = key("ottla.http.open.console.enable", Boolean, Text("false"), Any, ReadOnly, "serve a console without a login to other machines and through proxies; all who reach the port can then read every record", Implemented);
        /// `ottla.http.read.only`.
        read_only: ReadOnlyConsole {
            let value: String = key("ottla.http.read.only", String, Text("without-login"), OneOf(&["auto", "without-login", "true", "false"]), ReadOnly, "reject changes through the console; auto = if it has no login and other machines can reach it", Implemented);
            => match value.as_str() {
                "true" => ReadOnlyConsole::Always,
                "false" => ReadOnlyConsole::Never,
                "auto" => ReadOnlyConsole::IfOpenToNetwork,
                _ => ReadOnlyConsole::WithoutLogin,
            }
        };
        /// `ottla.http.security.listener.name`, in upper case.
        security_listener: Option<String> {
            let name: Option<String> = key("ottla.http.security.listener.name", String, Null, Any, ReadOnly, "listener whose certificate and logins the console uses; by default the best secured client listener", Implemented);
            => name.map(|name| name.to_uppercase())
        };
        is_usage_enabled: bool = key("ottla.usage.enable", Boolean, Text("true"), Any, ReadOnly, "count who writes and reads each topic, and which rights each user needs", Implemented);
        usage_rows_max: i32 = key("ottla.usage.rows.max", Int, Text("20000"), Between(100.0, 1000000.0), ReadOnly, "number of a node's usage rows for traffic, and likewise for other operations, beyond which the largest tenant is counted as (other)", Implemented);
        /// `ottla.usage.zone.networks`.
        usage_zones: ZoneNetworks {
            let networks: Vec<String> = key("ottla.usage.zone.networks", List, Text(""), ListOf(AllowEmpty, &[]), ReadOnly, "networks of the clients in each broker.rack, such as a=10.0.0.0/20,b=10.0.16.0/20; usage then includes the bytes that crossed zones", Implemented);
            => ZoneNetworks::parse(&networks)?
        };
        has_partition_metrics: bool = key("ottla.metrics.per.partition.enable", Boolean, Text("true"), Any, ReadOnly, "include the series of each partition and replica in /metrics", Implemented);
        interval: Duration = key("ottla.monitor.interval.ms", Int, Text("5000"), Between(100.0, 60000.0), ReadOnly, "interval between the samples for lag, charts and diagnosis", Implemented);
        usage_retention_days: i32 = key("ottla.usage.retention.days", Int, Text("0"), Between(0.0, 400.0), ReadOnly, "days of history in the topic __ottla.usage; 0 creates no topic", Implemented);
        disk_warning_percent: i32 = key("ottla.disk.warning.percent", Int, Text("85"), Between(1.0, 100.0), ClusterWide, "used part of a log directory's file system, as df shows it, from which the diagnosis warns; 100 = never", Implemented);
        telemetry_bytes_max: i32 = key("telemetry.max.bytes", Int, Text("1048576"), AtLeast(1.0), ReadOnly, "maximum size of a PushTelemetry payload", Implemented);
    }
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessRoles {
    /// The node hosts partitions and serves clients.
    pub broker: bool,
    /// The node takes part in the controller quorum.
    pub controller: bool,
}

section! {
    /// Identity, listeners and directories of a node.
    #[derive(Clone, Debug, PartialEq)]
    pub struct NodeConfig from keys {
        /// `node.id`, or `broker.id`.
        id: BrokerId {
            let node_id: Option<i32> = key("node.id", Int, Required, AtLeast(0.0), ReadOnly, "node id", Implemented);
            let broker_id: i32 = key("broker.id", Int, Text("-1"), Any, ReadOnly, "legacy node id; must equal node.id if both set", Implemented);
            => resolve::node_id(node_id, broker_id)?
        };
        /// `process.roles`.
        roles: ProcessRoles {
            let names: Option<Vec<String>> = key("process.roles", List, Required, ListOf(NotEmpty, &["broker", "controller"]), ReadOnly, "broker, controller or both", Implemented);
            => resolve::roles(names)?
        };
        rack: Option<String> = key("broker.rack", String, Null, Any, ReadOnly, "rack name", Implemented);
        is_in_safe_mode: bool = key("ottla.safe.mode.enable", Boolean, Text("false"), Any, ReadOnly, "run no background service on this node: no balancer, release of delayed records, mirror, table, schema registry or HTTP producer; --safe-mode sets it", Implemented);
        /// `controller.listener.names`, in upper case.
        controller_listener_names: Vec<String> {
            let controller_names: Vec<String> = key("controller.listener.names", List, Required, ListOf(NotEmpty, &[]), ReadOnly, "names of the controller listeners; first is used by brokers", Implemented);
            => controller_names.iter().map(|name| name.to_uppercase()).collect()
        };
        /// `listeners`: the addresses to bind, including controller listeners. Their security protocols come
        /// from `listener.security.protocol.map`.
        listeners: Vec<Listener> {
            let bound: Vec<String> = key("listeners", List, Text("PLAINTEXT://:9092"), ListOf(NotEmpty, &[]), PerBroker, "NAME://host:port list to bind; dynamic changes are limited to listeners that are neither advertised nor controller listeners", Implemented);
            let protocols: String = key("listener.security.protocol.map", String, Text("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), Any, PerBroker, "map from listener name to security protocol", Implemented);
            => ListenerKeys { keys, protocols: &protocols, controller_names: &controller_names }
                .bound(&bound, roles)?
        };
        /// `advertised.listeners`, or else `listeners`, without the controller listeners.
        advertised_listeners: Vec<Listener> {
            let advertised: Option<Vec<String>> = key("advertised.listeners", List, Null, ListOf(NotEmpty, &[]), ReadOnly, "addresses advertised to clients; a controller may also list its controller listeners", Implemented);
            => ListenerKeys { keys, protocols: &protocols, controller_names: &controller_names }
                .advertised_to_clients(advertised.as_deref(), &listeners, roles)?
        };
        /// Advertised addresses of the controller listeners. A port is 0 if the operating system chooses it.
        advertised_controller_listeners: Vec<Listener> {
            => ListenerKeys { keys, protocols: &protocols, controller_names: &controller_names }
                .advertised_to_nodes(advertised.as_deref(), &listeners, id)?
        };
        /// Name of the inter-broker listener: `inter.broker.listener.name`, or else the listener named after
        /// `security.inter.broker.protocol`, or else the first listener that uses that protocol.
        inter_broker_listener: String {
            let name: Option<String> = key("inter.broker.listener.name", String, Null, Any, ReadOnly, "inter-broker listener; mutually exclusive with security.inter.broker.protocol", Implemented);
            let protocol: String = key("security.inter.broker.protocol", String, Text("PLAINTEXT"), OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ReadOnly, "security protocol for inter-broker connections", Implemented);
            => resolve::inter_broker_listener(keys, name, protocol, &advertised_listeners)?
        };
        /// `log.dirs`, or `log.dir`.
        log_dirs: Vec<String> {
            let dirs: Option<Vec<String>> = key("log.dirs", List, Null, ListOf(NotEmpty, &[]), ReadOnly, "log directories", Implemented);
            let dir: Vec<String> = key("log.dir", List, Text("/tmp/kafka-logs"), ListOf(NotEmpty, &[]), ReadOnly, "log directories if log.dirs is unset", Implemented);
            => dirs.unwrap_or(dir)
        };
        /// The entries of `log_dirs` that get no new replicas; `*` means all.
        cordoned_log_dirs: Vec<String> = key("cordoned.log.dirs", List, Text(""), ListOf(AllowEmpty, &[]), PerBroker, "log directories that get no new replicas; * = all (KIP-1066)", Implemented);
        /// `ottla.lost.log.dir.ids`.
        lost_log_dir_ids: Vec<String> = key("ottla.lost.log.dir.ids", List, Text(""), ListOf(AllowEmpty, &[]), PerBroker, "ids of log directories that are lost for good; partitions whose only replica was in one of them restart empty, instead of staying offline", Implemented);
        /// `ottla.coordinator.skip.unreadable`.
        partitions_with_skipped_records: Vec<String> = key("ottla.coordinator.skip.unreadable", List, Text(""), ListOf(AllowEmpty, &[]), ClusterWide, "partitions, such as __consumer_offsets-7, whose coordinator skips the records that it cannot decode, instead of staying unavailable", Implemented);
        /// `ottla.skip.corrupt.ranges`.
        skipped_corrupt_ranges: Vec<String> = key("ottla.skip.corrupt.ranges", List, Text(""), ListOf(AllowEmpty, &[]), ClusterWide, "corrupt ranges, such as orders-0@1742, whose records are given up unless another replica provides them; `ottla topic skip-corrupt` sets it", Implemented);
        /// `metadata.log.dir`, or the first of `log_dirs`.
        metadata_log_dir: String {
            let dir: Option<String> = key("metadata.log.dir", String, Null, Any, ReadOnly, "directory of __cluster_metadata-0; null = first log directory", Implemented);
            => dir.or_else(|| log_dirs.first().cloned()).unwrap_or_default()
        };
        /// `ottla.shard.count`; `None` lets the server choose.
        shard_count: Option<u16> {
            let count: i32 = key("ottla.shard.count", Int, Text("0"), Between(0.0, 256.0), ReadOnly, "number of data-plane shards; 0 = the number of cores minus one, at most 8", Implemented);
            => u16::try_from(count).ok().filter(|count| *count > 0)
        };
        heartbeat_interval_ms: i32 = key("broker.heartbeat.interval.ms", Int, Text("2000"), Any, ReadOnly, "interval between broker heartbeats", Implemented);
        session_timeout_ms: i32 = key("broker.session.timeout.ms", Int, Text("9000"), Any, ReadOnly, "time without a heartbeat after which the controller fences a broker", Implemented);
        /// `ottla.failure.detection.ms`, or `None` if only the session timeout applies.
        failure_detection: Option<Duration> {
            let ms: i32 = key("ottla.failure.detection.ms", Int, Text("1000"), Between(0.0, 30000.0), ReadOnly, "shortest silence after which a hung broker is fenced, at least 1000; 0 = wait for broker.session.timeout.ms, which is also the default if that key is set", Implemented);
            => resolve::failure_detection(&keys, ms)?
        };
        registration_timeout_ms: i32 = key("initial.broker.registration.timeout.ms", Int, Text("60000"), Any, ReadOnly, "time within which the broker must register, or startup fails", Implemented);
        is_controlled_shutdown_enabled: bool = key("controlled.shutdown.enable", Boolean, Text("true"), Any, ReadOnly, "move leadership to other brokers before shutting down", Implemented);
        log_dir_failure_timeout_ms: i64 = key("log.dir.failure.timeout.ms", Long, Text("30000"), AtLeast(1.0), ReadOnly, "time within which the broker must report a failed log directory to the controller, or it shuts down; if a directory's I/O hangs for half of this time, the broker resigns as leader of its partitions", Implemented);
    }
}

section! {
    /// Connection and request limits.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct NetworkConfig from keys {
        request_bytes_max: i32 = key("socket.request.max.bytes", Int, Text("104857600"), AtLeast(1.0), ReadOnly, "maximum size of a request frame", Implemented);
        /// Maximum number of bytes that connections may buffer for their clients: the smaller of
        /// `queued.max.request.bytes` and `ottla.memory.max.bytes`. `None` if neither is set, which lets the
        /// server choose.
        memory_bytes_max: Option<u64> {
            let queued: u64 = key("queued.max.request.bytes", Long, Text("-1"), Any, ReadOnly, "maximum bytes of queued requests; -1 = unlimited", Implemented);
            let memory: u64 = key("ottla.memory.max.bytes", Long, Text("0"), AtLeast(0.0), ReadOnly, "maximum bytes that connections may buffer for their clients; 0 = a quarter of the memory", Implemented);
            => [queued, memory].into_iter().filter(|bytes| *bytes > 0).min()
        };
        /// `socket.send.buffer.bytes`; `None` lets the operating system choose. Kafka's default is not
        /// applied, because a fixed size turns off the kernel's tuning.
        socket_send_buffer_bytes: Option<i32> {
            let bytes: Explicit<i32> = key("socket.send.buffer.bytes", Int, Text("102400"), Any, ReadOnly, "SO_SNDBUF of listeners; if unset or -1, the operating system tunes it", Implemented);
            => bytes.0.filter(|bytes| *bytes >= 0)
        };
        /// `socket.receive.buffer.bytes`; `None` lets the operating system choose.
        socket_receive_buffer_bytes: Option<i32> {
            let bytes: Explicit<i32> = key("socket.receive.buffer.bytes", Int, Text("102400"), Any, ReadOnly, "SO_RCVBUF of listeners; if unset or -1, the operating system tunes it", Implemented);
            => bytes.0.filter(|bytes| *bytes >= 0)
        };
        listen_backlog: i32 = key("socket.listen.backlog.size", Int, Text("50"), AtLeast(1.0), ReadOnly, "accept backlog", Implemented);
        /// Negative means no limit.
        connection_idle_ms_max: i64 = key("connections.max.idle.ms", Long, Text("600000"), Any, ReadOnly, "idle time after which a connection is closed", Implemented);
        connections_max: i32 = key("max.connections", Int, Text("2147483647"), AtLeast(0.0), ClusterWide, "maximum number of connections to the broker (also with listener prefix)", Implemented);
        connections_per_ip_max: i32 = key("max.connections.per.ip", Int, Text("2147483647"), AtLeast(0.0), ClusterWide, "maximum number of connections per IP address", Implemented);
        fetch_bytes_max: i32 = key("fetch.max.bytes", Int, Text("57671680"), AtLeast(1024.0), ReadOnly, "maximum size of a Fetch response", Implemented);
        fetch_session_cache_slots: i32 = key("max.incremental.fetch.session.cache.slots", Int, Text("1000"), AtLeast(0.0), ReadOnly, "fetch session cache size (whole broker, 8 shards)", Implemented);
        describe_partitions_max: i32 = key("max.request.partition.size.limit", Int, Text("2000"), AtLeast(1.0), ReadOnly, "maximum number of partitions in one DescribeTopicPartitions response", Implemented);
    }
}

section! {
    /// The periods over which client quotas are measured. The quotas themselves are metadata records.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct QuotaConfig from keys {
        /// `quota.window.num` and `quota.window.size.seconds`, for bytes, request time and connections.
        client_windows: QuotaWindows {
            let count: u32 = key("quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "client quota windows", Implemented);
            let seconds: u64 = key("quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "client quota window length", Implemented);
            => QuotaWindows { count, size: Duration::from_secs(seconds) }
        };
        /// `controller.quota.window.num` and `controller.quota.window.size.seconds`, for partition mutations.
        mutation_windows: QuotaWindows {
            let count: u32 = key("controller.quota.window.num", Int, Text("11"), AtLeast(1.0), ReadOnly, "mutation quota windows", Implemented);
            let seconds: u64 = key("controller.quota.window.size.seconds", Int, Text("1"), AtLeast(1.0), ReadOnly, "mutation quota window length", Implemented);
            => QuotaWindows { count, size: Duration::from_secs(seconds) }
        };
    }
}

/// The sample windows of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindows {
    /// Number of windows; at least 1.
    pub count: u32,
    /// Length of one window.
    pub size: Duration,
}

section! {
    /// Timeouts and socket options of the connections that a node opens to other nodes.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct InterNodeConfig from keys {
        /// For the requests of coordinators and for automatic topic creation.
        request_timeout: Duration = key("request.timeout.ms", Int, Text("30000"), Any, ReadOnly, "timeout of requests that the node sends to other nodes", Implemented);
        /// For one attempt of a request to the active controller.
        controller_request_timeout: Duration = key("controller.socket.timeout.ms", Int, Text("30000"), Any, ReadOnly, "broker to controller request timeout", Implemented);
        /// For the name lookup, the TCP connection and the version negotiation.
        connection_setup_timeout: Duration = key("socket.connection.setup.timeout.ms", Long, Text("10000"), Any, ReadOnly, "initial connection setup timeout for connections to other nodes", Implemented);
        /// The limit up to which `connection_setup_timeout` doubles after failures.
        connection_setup_timeout_max: Duration = key("socket.connection.setup.timeout.max.ms", Long, Text("30000"), Any, ReadOnly, "maximum connection setup timeout for connections to other nodes", Implemented);
        /// `replica.socket.receive.buffer.bytes`; `None` if it is -1 or not set. Kafka's default of 64 KiB
        /// would turn off the kernel's tuning and limit replication to 64 KiB per round trip.
        fetcher_receive_buffer_bytes: Option<u32> {
            let bytes: Explicit<i32> = key("replica.socket.receive.buffer.bytes", Int, Text("65536"), Any, ReadOnly, "fetcher SO_RCVBUF; -1 or not set: the kernel tunes it", Implemented);
            => bytes.0.and_then(|bytes| u32::try_from(bytes).ok())
        };
    }
}

section! {
    /// Access control. Source: Kafka `StandardAuthorizer.configure`.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct AuthorizerConfig from keys {
        /// Whether `authorizer.class.name` is set.
        is_enabled: bool {
            let class: String = key("authorizer.class.name", String, Text(""), Any, ReadOnly, "org.apache.kafka.metadata.authorizer.StandardAuthorizer enforces ACLs, with super.users and allow.everyone.if.no.acl.found; empty = no authorization; other classes are rejected", Implemented);
            => !class.is_empty()
        };
        /// The names in `super.users`, without their principal type.
        super_users: BTreeSet<String> {
            let listed: String = internal("super.users", String, Text(""), Any, ReadOnly, "principals that are allowed every operation, separated by semicolons", Implemented);
            => if is_enabled { resolve::super_users(&listed)? } else { BTreeSet::new() }
        };
        allows_if_no_acl_found: bool = internal("allow.everyone.if.no.acl.found", Boolean, Text("false"), Any, ReadOnly, "allow every operation on a resource that no ACL covers", Implemented);
        may_ignore_acls: bool = key("ottla.authorizer.ignore.acls", Boolean, Text("true"), Any, ReadOnly, "a node without authorizer.class.name starts although the cluster has ACLs, and gives every client full access", Implemented);
        has_node_acls: bool = key("ottla.authorizer.node.acls.enable", Boolean, Text("false"), Any, ReadOnly, "a principal with ClusterAction on the cluster can run a node without being a super user: it may change the voters and the broker configs, and elections are authorized with the ACLs of the local metadata log; the default with zookeeper.connect", Implemented);
        /// `ottla.registry.group.id`, or `None` if the schema registry is off on this node.
        registry_group_id: Option<String> {
            => resolve::registry_group_id(RegistryConfig::read(keys.0)?)
        };
    }
}

section! {
    /// Delegation tokens (KIP-48). Times are in milliseconds.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DelegationTokenConfig from keys {
        /// `delegation.token.secret.key`; `None` disables tokens.
        secret: Option<TokenSecret> {
            let secret: Option<String> = key("delegation.token.secret.key", Password, Null, Any, ReadOnly, "HMAC master key, the same on all nodes; unset = tokens disabled", Implemented);
            => secret.and_then(|secret| TokenSecret::new(&secret))
        };
        lifetime_ms_max: i64 = key("delegation.token.max.lifetime.ms", Long, Text("604800000"), AtLeast(1.0), ReadOnly, "maximum lifetime of a token", Implemented);
        renew_period_ms_max: i64 = key("delegation.token.expiry.time.ms", Long, Text("86400000"), AtLeast(1.0), ReadOnly, "default time until a token must be renewed", Implemented);
        expiry_check_interval_ms: i64 = key("delegation.token.expiry.check.interval.ms", Long, Text("3600000"), AtLeast(1.0), ReadOnly, "interval between removals of expired tokens", Implemented);
    }
}

section! {
    /// Settings for topic creation and deletion, and the defaults that depend on the number of replicas.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct TopicDefaults from keys {
        auto_create: bool = key("auto.create.topics.enable", Boolean, Text("true"), Any, ReadOnly, "create unknown topics named in Metadata requests", Implemented);
        delete_enable: bool = key("delete.topic.enable", Boolean, Text("true"), Any, ReadOnly, "allow topic deletion; if false, DeleteTopics returns TOPIC_DELETION_DISABLED", Implemented);
        num_partitions: i32 = key("num.partitions", Int, Text("1"), AtLeast(1.0), ReadOnly, "partition count of topics that are auto-created or created with -1", Implemented);
        /// `num.partitions` if it is set in the static config. Automatic topic creation requests this value.
        num_partitions_set: Option<i32> {
            => keys.is_set("num.partitions").then_some(num_partitions)
        };
        replication_factor: i16 = key("default.replication.factor", Int, Text("1"), Any, ReadOnly, "replication factor of topics that are auto-created or created with -1", Implemented);
        syncs_two_copies: bool = key("ottla.two.copies.enable", Boolean, Text("false"), Any, ReadOnly, "acks=all on three or more replicas means at least two synced copies: min.insync.replicas defaults to 2 there, and ack.durability=auto syncs", Implemented);
        /// The default of `min.insync.replicas`, which may depend on a partition's number of replicas.
        min_isr: MinIsr {
            => MinIsr::default_in(keys.0)
        };
        /// For each of [`INTERNAL_TOPICS`](crate::topic_name::INTERNAL_TOPICS), whether the controller
        /// derives its replication factor from the number of brokers (`ottla.replication.factor.max`).
        has_automatic_replication_factor: [bool; 3] {
            => INTERNAL_TOPICS.map(|topic| keys.0.automatic_replication_factor_max(topic).is_some())
        };
        /// `default.replication.factor` if it is set in the static config. Automatic topic creation requests
        /// this value.
        replication_factor_set: Option<i16> {
            => keys.is_set("default.replication.factor").then_some(replication_factor)
        };
    }
}

section! {
    /// Intervals and limits of background work on logs. Times are in milliseconds.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct LogManagerConfig from keys {
        initial_task_delay_ms: i64 = internal("log.initial.task.delay.ms", Long, Text("30000"), AtLeast(0.0), ReadOnly, "initial delay of background log tasks", Implemented);
        retention_check_interval_ms: i64 = key("log.retention.check.interval.ms", Long, Text("300000"), AtLeast(1.0), ReadOnly, "interval between retention checks", Implemented);
        recovery_point_checkpoint_interval_ms: i32 = key("log.flush.offset.checkpoint.interval.ms", Int, Text("60000"), AtLeast(0.0), ReadOnly, "recovery-point checkpoint interval", Implemented);
        log_start_checkpoint_interval_ms: i32 = key("log.flush.start.offset.checkpoint.interval.ms", Int, Text("60000"), AtLeast(0.0), ReadOnly, "log-start checkpoint interval", Implemented);
        high_watermark_checkpoint_interval_ms: i64 = key("replica.high.watermark.checkpoint.interval.ms", Long, Text("5000"), Any, ReadOnly, "interval between high watermark checkpoints", Implemented);
        cleaner_enable: bool = key("log.cleaner.enable", Boolean, Text("true"), Any, ReadOnly, "enable the log cleaner (deprecated)", Implemented);
        cleaner_threads: i32 = key("log.cleaner.threads", Int, Text("1"), AtLeast(0.0), ClusterWide, "compaction threads", Implemented);
        cleaner_backoff_ms: i64 = key("log.cleaner.backoff.ms", Long, Text("15000"), AtLeast(0.0), ClusterWide, "cleaner backoff when there are no logs to clean", Implemented);
        cleaner_dedupe_buffer_bytes: i64 = key("log.cleaner.dedupe.buffer.size", Long, Text("134217728"), Any, ClusterWide, "total offset-map memory", Implemented);
        cleaner_io_buffer_bytes: i32 = key("log.cleaner.io.buffer.size", Int, Text("524288"), AtLeast(0.0), ClusterWide, "total size of the cleaner's I/O buffers", Implemented);
        cleaner_load_factor: f64 = key("log.cleaner.io.buffer.load.factor", Double, Text("0.9"), Any, ClusterWide, "load factor of the offset map", Implemented);
        cleaner_bytes_per_second_max: f64 = key("log.cleaner.io.max.bytes.per.second", Double, Text("1.7976931348623157E308"), Any, ClusterWide, "compaction I/O throttle (read+write)", Implemented);
        disk_reserve_bytes: u64 = key("ottla.disk.reserve.bytes", Long, Text("1073741824"), AtLeast(0.0), ClusterWide, "free space on a log directory's file system that is reserved for the broker's own writes and not available to producers; at most 5% of the file system", Implemented);
        journal_file_bytes: u64 = key("ottla.journal.file.bytes", Long, Text("16777216"), Between(4096.0, 1073741824.0), ReadOnly, "size of each of the two journal files of a log directory, but at most 1/64 of its file system; the file system is synced whenever one is full", Implemented);
        move_bytes_per_second_max: i64 = key("replica.alter.log.dirs.io.max.bytes.per.second", Long, Text("9223372036854775807"), AtLeast(0.0), ClusterWide, "throttle for moves between log directories, bytes/s", Implemented);
    }
}

section! {
    /// The trash for deleted topics (docs/design/storage.md#trash).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TrashConfig from keys {
        retention_ms: i64 = key("ottla.trash.retention.ms", Long, Text("0"), AtLeast(0.0), ClusterWide, "time for which a deleted topic can be restored; 0 deletes at once; a change applies to later deletions", Implemented);
        partitions_max: usize = key("ottla.trash.partitions.max", Int, Text("10000"), Between(1.0, 100000.0), ClusterWide, "number of partitions in the trash beyond which the principal with the most loses its oldest topic", Implemented);
    }
}

section! {
    /// The background verification of logs (docs/design/recovery.md#scrubber).
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ScrubberConfig from keys {
        is_enabled: bool = key("ottla.scrubber.enable", Boolean, Text("false"), Any, ClusterWide, "read all logs in the background, to find and repair corruption", Implemented);
        interval_ms: i64 = key("ottla.scrubber.interval.ms", Long, Text("604800000"), AtLeast(100.0), ClusterWide, "time from the start of one pass of the scrubber to the start of the next; a pass that takes longer is overdue", Implemented);
        bytes_per_second_max: u64 = key("ottla.scrubber.io.max.bytes.per.second", Long, Text("8388608"), AtLeast(65536.0), ClusterWide, "bytes/s that the scrubber of a broker reads, from all log directories together", Implemented);
    }
}

section! {
    /// Tiered storage (KIP-405).
    #[derive(Clone, Debug, PartialEq)]
    pub struct RemoteStorageConfig from keys {
        /// `remote.log.storage.system.enable`, which a URL implies.
        is_enabled: bool {
            let is_switched_on: Explicit<bool> = key("remote.log.storage.system.enable", Boolean, Text("false"), Any, ReadOnly, "enable tiered storage on this broker", Implemented);
            => resolve::is_remote_storage_enabled(keys, is_switched_on.0)?
        };
        /// `ottla.remote.storage.url`, from the static config: a dynamic one must not redirect the records.
        url: Option<String> {
            let url: Explicit<String> = key("ottla.remote.storage.url", String, Null, NotEmptyText, ReadOnly, "bucket and prefix of tiered storage: s3://, gs://, az:// or file://", Implemented);
            => url.0
        };
        plugin_class: Option<String> = key("remote.log.storage.manager.class.name", String, Null, NotEmptyText, ReadOnly, "remote storage plug-in class", Implemented);
        plugin_prefix: String = key("remote.log.storage.manager.impl.prefix", String, Text("rsm.config."), NotEmptyText, ReadOnly, "prefix of keys handed to the remote storage plug-in", Implemented);
        is_restore_enabled: bool = key("ottla.remote.storage.restore.enable", Boolean, Text("false"), Any, ReadOnly, "start although the remote storage belongs to another cluster, allow ottla restore, and write nothing to the store until that has finished", Implemented);
        call_timeout: Duration = key("ottla.remote.storage.timeout.ms", Long, Text("60000"), AtLeast(100.0), ReadOnly, "deadline of one call to the object store, including its retries", Implemented);
        /// `ottla.remote.cache.bytes`; `None` derives it from the memory.
        cache_bytes: Option<usize> {
            let bytes: i64 = key("ottla.remote.cache.bytes", Long, Text("0"), AtLeast(0.0), ReadOnly, "memory for downloaded records and indexes, at least 1 MiB; 0 = an eighth of the memory, at most 512 MiB", Implemented);
            => resolve::remote_cache_bytes(bytes)?
        };
        /// The keys after `remote.log.metadata.manager.impl.prefix`.
        metadata_topic: RemoteMetadataTopicConfig {
            => RemoteMetadataTopicConfig::resolve(keys.0)?
        };
        task_interval: Duration = key("remote.log.manager.task.interval.ms", Long, Text("30000"), AtLeast(1.0), ReadOnly, "interval of the copy and expiration tasks", Implemented);
        task_backoff: Duration = internal("remote.log.manager.task.retry.backoff.ms", Long, Text("500"), AtLeast(1.0), ReadOnly, "initial retry backoff of remote tasks", Implemented);
        task_backoff_max: Duration = internal("remote.log.manager.task.retry.backoff.max.ms", Long, Text("30000"), AtLeast(1.0), ReadOnly, "maximum retry backoff of remote tasks", Implemented);
        task_jitter: f64 = internal("remote.log.manager.task.retry.jitter", Double, Text("0.2"), Between(0.0, 0.5), ReadOnly, "jitter factor of the retry backoff", Implemented);
        upload_delay_max: Duration = key("ottla.remote.upload.delay.max.ms", Long, Text("3600000"), AtLeast(100.0), ClusterWide, "time after which the active segment of a tiered partition is rolled, so that its records are copied; it bounds what a restore loses", Implemented);
        verifies_before_delete: bool = key("ottla.remote.verify.before.delete", Boolean, Text("false"), Any, ClusterWide, "each replica downloads and verifies the remote copy of a segment before local retention deletes its own", Implemented);
        backup_interval: Duration = key("ottla.remote.backup.interval.ms", Long, Text("60000"), AtLeast(100.0), ClusterWide, "interval between the copies of changed topics, configs, ACLs and group offsets to remote storage, for ottla restore", Implemented);
        /// `ottla.remote.storage.claim.id`; empty until an operator claims the prefix.
        claim_id: String {
            let id: Option<String> = key("ottla.remote.storage.claim.id", String, Null, Any, ClusterWide, "set by ottla remote claim; it must equal the id in the remote storage, or the cluster only reads that", Implemented);
            => id.unwrap_or_default()
        };
        probe_id: Option<String> = internal("ottla.remote.storage.probe.id", String, Null, Any, ClusterWide, "set briefly by ottla remote delete; the brokers that may write copy it to the remote storage", Implemented);
        copy_threads: usize = key("remote.log.manager.copier.thread.pool.size", Int, Text("10"), AtLeast(1.0), ClusterWide, "segment copy threads", Implemented);
        expiration_threads: usize = key("remote.log.manager.expiration.thread.pool.size", Int, Text("10"), AtLeast(1.0), ClusterWide, "remote segment expiry threads", Implemented);
        reader_threads: usize = key("remote.log.reader.threads", Int, Text("10"), AtLeast(1.0), ClusterWide, "remote read threads", Implemented);
        pending_reads_max: usize = key("remote.log.reader.max.pending.tasks", Int, Text("100"), AtLeast(1.0), ReadOnly, "remote read queue length; full = request rejected", Implemented);
        copy_bytes_per_second_max: i64 = key("remote.log.manager.copy.max.bytes.per.second", Long, Text("9223372036854775807"), AtLeast(1.0), ClusterWide, "copy quota", Implemented);
        read_bytes_per_second_max: i64 = key("remote.log.manager.fetch.max.bytes.per.second", Long, Text("9223372036854775807"), AtLeast(1.0), ClusterWide, "remote fetch quota", Implemented);
        read_wait_max: Duration = key("remote.fetch.max.wait.ms", Int, Text("500"), AtLeast(1.0), ClusterWide, "maximum wait for a remote read", Implemented);
        search_timeout: Duration = key("remote.list.offsets.request.timeout.ms", Long, Text("30000"), AtLeast(1.0), ClusterWide, "timeout of a remote ListOffsets", Implemented);
        skips_tiered_records: bool = key("follower.fetch.last.tiered.offset.enable", Boolean, Text("false"), Any, ClusterWide, "new follower starts at the last tiered offset", Implemented);
    }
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

section! {
    /// The metadata log and its snapshots.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct MetadataLogConfig from keys {
        segment_bytes: i32 = key("metadata.log.segment.bytes", Int, Text("1073741824"), AtLeast(8388608.0), ReadOnly, "metadata segment size", Implemented);
        segment_ms: i64 = key("metadata.log.segment.ms", Long, Text("604800000"), Any, ReadOnly, "age at which a metadata segment is rolled", Implemented);
        snapshot_bytes_between: i64 = key("metadata.log.max.record.bytes.between.snapshots", Long, Text("20971520"), AtLeast(1.0), ReadOnly, "number of new bytes after which a snapshot is taken", Implemented);
        /// 0 disables time-based snapshots.
        snapshot_interval_ms: i64 = key("metadata.log.max.snapshot.interval.ms", Long, Text("3600000"), AtLeast(0.0), ReadOnly, "time after which a snapshot is taken; 0 = disabled", Implemented);
        /// Negative means no limit.
        retention_bytes: i64 = key("metadata.max.retention.bytes", Long, Text("104857600"), Any, ReadOnly, "maximum total size of the metadata log and its snapshots; -1 = unlimited", Implemented);
        /// Negative means no limit.
        retention_ms: i64 = key("metadata.max.retention.ms", Long, Text("604800000"), Any, ReadOnly, "maximum age of the metadata log; -1 = unlimited", Implemented);
        /// 0 means no NoOpRecords.
        idle_interval_ms: i32 = key("metadata.max.idle.interval.ms", Int, Text("500"), AtLeast(0.0), ReadOnly, "interval between NoOpRecords; 0 = disabled", NotApplicable(NO_OP));
    }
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

section! {
    /// The controller quorum. Times are in milliseconds.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct QuorumConfig from keys {
        /// `controller.quorum.voters`; empty with a dynamic quorum.
        voters: Vec<QuorumVoter> {
            let items: Vec<String> = key("controller.quorum.voters", List, Text(""), QuorumVoters, ReadOnly, "static voters id@host:port (kraft.version 0)", Implemented);
            => items.iter().map(|item| resolve::parse_voter(item)).collect::<Result<_, _>>()?
        };
        /// As `host:port`.
        bootstrap_servers: Vec<String> = key("controller.quorum.bootstrap.servers", List, Text(""), Any, ReadOnly, "controller addresses used to discover the quorum leader", Implemented);
        auto_join: bool = key("controller.quorum.auto.join.enable", Boolean, Text("false"), Any, ReadOnly, "observer controllers add themselves as voters", Implemented);
        election_timeout_ms: i32 = key("controller.quorum.election.timeout.ms", Int, Text("1000"), AtLeast(0.0), ReadOnly, "base election timeout", Implemented);
        election_backoff_ms_max: i32 = key("controller.quorum.election.backoff.max.ms", Int, Text("1000"), AtLeast(0.0), ReadOnly, "maximum exponential backoff between elections", Implemented);
        fetch_timeout_ms: i32 = key("controller.quorum.fetch.timeout.ms", Int, Text("2000"), AtLeast(0.0), ReadOnly, "fetch timeout of followers; also the basis of the timeout after which a leader resigns", Implemented);
        /// `true` if `controller.quorum.fetch.timeout.ms` is set and `ottla.failure.detection.ms` is not, so
        /// that a follower waits for the whole fetch timeout.
        is_fetch_timeout_fixed: bool {
            => keys.is_set("controller.quorum.fetch.timeout.ms") && !keys.is_set("ottla.failure.detection.ms")
        };
        append_linger_ms: i32 = key("controller.quorum.append.linger.ms", Int, Text("25"), AtLeast(0.0), ReadOnly, "time for which the quorum leader accumulates a batch", NotApplicable(ONE_BATCH));
        request_timeout_ms: i32 = key("controller.quorum.request.timeout.ms", Int, Text("2000"), AtLeast(0.0), ReadOnly, "raft request timeout", Implemented);
        retry_backoff_ms: i32 = key("controller.quorum.retry.backoff.ms", Int, Text("20"), AtLeast(0.0), ReadOnly, "backoff before retrying a Raft request", Implemented);
        fetch_bytes_max: i32 = key("controller.quorum.fetch.max.bytes", Int, Text("1048576"), AtLeast(1.0), ReadOnly, "maximum size of a Raft Fetch response", Implemented);
        fetch_snapshot_bytes_max: i32 = key("controller.quorum.fetch.snapshot.max.bytes", Int, Text("1048576"), AtLeast(1.0), ReadOnly, "maximum size of a FetchSnapshot chunk", Implemented);
    }
}

section! {
    /// Replication between brokers.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ReplicationConfig from keys {
        lag_ms_max: i64 = key("replica.lag.time.max.ms", Long, Text("30000"), Any, ReadOnly, "lag time after which a follower is removed from the ISR", Implemented);
        fetch_bytes_max: i32 = key("replica.fetch.max.bytes", Int, Text("1048576"), AtLeast(0.0), ReadOnly, "maximum bytes per partition in a follower fetch; if not set, it grows on links with a long round trip", Implemented);
        /// Whether `replica.fetch.max.bytes` is set. Otherwise it grows on links with a long round trip.
        is_fetch_size_fixed: bool {
            => keys.is_set("replica.fetch.max.bytes")
        };
        fetch_wait_ms_max: i32 = key("replica.fetch.wait.max.ms", Int, Text("500"), Any, ReadOnly, "maximum wait of a follower fetch", Implemented);
        fetch_bytes_min: i32 = key("replica.fetch.min.bytes", Int, Text("1"), Any, ReadOnly, "minimum bytes of a follower fetch response", Implemented);
        fetch_response_bytes_max: i32 = key("replica.fetch.response.max.bytes", Int, Text("10485760"), AtLeast(0.0), ReadOnly, "maximum bytes of a follower fetch response", Implemented);
        fetch_backoff_ms: i32 = key("replica.fetch.backoff.ms", Int, Text("1000"), AtLeast(0.0), ReadOnly, "backoff after a follower fetch error", Implemented);
        /// Maximum bytes per second that this broker fetches for throttled replicas.
        throttled_bytes_in_max: i64 = key("follower.replication.throttled.rate", Long, Text("9223372036854775807"), AtLeast(0.0), ClusterWide, "follower side replication throttle, bytes/s", Implemented);
        /// Maximum bytes per second that this broker sends for throttled replicas.
        throttled_bytes_out_max: i64 = key("leader.replication.throttled.rate", Long, Text("9223372036854775807"), AtLeast(0.0), ClusterWide, "leader side replication throttle, bytes/s", Implemented);
        socket_timeout_ms: i32 = key("replica.socket.timeout.ms", Int, Text("30000"), Any, ReadOnly, "fetcher socket timeout", Implemented);
        /// Whether `replica.selector.class` redirects consumers to a replica in their rack.
        selects_replicas_by_rack: bool {
            let class: String = key("replica.selector.class", String, Null, Any, ReadOnly, "follower-fetch selector; RackAwareReplicaSelector", Implemented);
            => class.ends_with("RackAwareReplicaSelector")
        };
    }
}

section! {
    /// Groups and committed offsets.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct GroupCoordinatorConfig from keys {
        offsets_topic_partitions: i32 = key("offsets.topic.num.partitions", Int, Text("50"), AtLeast(1.0), ReadOnly, "partitions of __consumer_offsets", Implemented);
        offsets_topic_replication_factor: i16 = key("offsets.topic.replication.factor", Short, Text("3"), AtLeast(1.0), ReadOnly, "replication factor of __consumer_offsets", Implemented);
        offsets_topic_segment_bytes: i32 = key("offsets.topic.segment.bytes", Int, Text("104857600"), AtLeast(1.0), ReadOnly, "segment size of __consumer_offsets", Implemented);
        /// 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
        offsets_topic_compression_codec: i32 = key("offsets.topic.compression.codec", Int, Text("0"), Any, ReadOnly, "codec id of coordinator batches (0-4)", Implemented);
        /// Despite its name it counts UTF-16 code units.
        offset_metadata_size_max: usize = key("offset.metadata.max.bytes", Int, Text("4096"), Any, ReadOnly, "maximum size of a commit metadata string", Implemented);
        /// `offsets.retention.minutes`, in milliseconds.
        offsets_retention_ms: i64 {
            let minutes: i64 = key("offsets.retention.minutes", Int, Text("10080"), AtLeast(1.0), ReadOnly, "time for which committed offsets are retained after their group becomes empty", Implemented);
            => minutes * 60_000
        };
        offsets_retention_check_interval_ms: i64 = key("offsets.retention.check.interval.ms", Long, Text("600000"), AtLeast(1.0), ReadOnly, "interval between checks for expired offsets", Implemented);
        /// Maximum time that a response waits for its records to be committed.
        offsets_commit_timeout_ms: i32 = key("offsets.commit.timeout.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "coordinator write timeout", Implemented);
        /// `ottla.coordinator.memory.max.bytes`, which also covers transactions and share state. `None` lets
        /// the server choose.
        coordinator_memory_bytes_max: Option<usize> {
            let bytes: usize = key("ottla.coordinator.memory.max.bytes", Long, Text("0"), AtLeast(0.0), ClusterWide, "estimated memory of a broker's groups, offsets, transactions and share state at which the largest user gets no new groups, members and transactional ids; its existing ones, and other users, have some headroom; 0 = a quarter of the memory", Implemented);
            => Some(bytes).filter(|bytes| *bytes > 0)
        };
        session_timeout_ms_min: i32 = key("group.min.session.timeout.ms", Int, Text("6000"), Any, ReadOnly, "classic minimum session timeout", Implemented);
        session_timeout_ms_max: i32 = key("group.max.session.timeout.ms", Int, Text("1800000"), Any, ReadOnly, "classic maximum session timeout", Implemented);
        initial_rebalance_delay_ms: i32 = key("group.initial.rebalance.delay.ms", Int, Text("3000"), Any, ReadOnly, "wait for more members on first classic rebalance", Implemented);
        /// In members.
        size_max: usize = key("group.max.size", Int, Text("2147483647"), AtLeast(1.0), ReadOnly, "maximum number of members in a classic group", Implemented);
    }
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

section! {
    /// Groups of the consumer protocol (KIP-848). Times are in milliseconds.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ConsumerGroupConfig from keys {
        /// Whether `group.coordinator.rebalance.protocols` includes the consumer protocol.
        enable: bool {
            let protocols: Vec<String> = key("group.coordinator.rebalance.protocols", List, Text("classic,consumer,streams"), ListOf(NotEmpty, &["consumer", "classic", "share", "streams"]), ReadOnly, "enabled rebalance protocols; share is governed by share.version", Implemented);
            => protocols.iter().any(|protocol| protocol == "consumer")
        };
        /// The session timeout.
        session_timeout_ms: Bounded {
            let default: i32 = key("group.consumer.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "KIP-848 session timeout", Implemented);
            let min: i32 = key("group.consumer.min.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.consumer.max.session.timeout.ms", Int, Text("60000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The heartbeat interval.
        heartbeat_interval_ms: Bounded {
            let default: i32 = key("group.consumer.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "heartbeat interval given to members", Implemented);
            let min: i32 = key("group.consumer.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.consumer.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The minimum time between computations of the target assignment.
        assignment_interval_ms: Bounded {
            let default: i32 = key("group.consumer.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), ClusterWide, "minimum time between target assignment computations", Implemented);
            let min: i32 = key("group.consumer.min.assignment.interval.ms", Int, Text("0"), AtLeast(0.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.consumer.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// In members.
        size_max: usize = key("group.consumer.max.size", Int, Text("2147483647"), AtLeast(1.0), ReadOnly, "maximum number of members in a group", Implemented);
        /// `group.consumer.assignors`: the short names of the enabled assignors. The first is the default.
        assignors: Vec<String> {
            let names: Vec<String> = key("group.consumer.assignors", List, Text("uniform,range"), ListOf(NotEmpty, &[]), ReadOnly, "server-side assignors; first is default", Implemented);
            => names.iter().filter_map(|name| assignor_name(name)).map(str::to_owned).collect()
        };
        /// `group.consumer.migration.policy`.
        migration_policy: MigrationPolicy {
            let name: String = key("group.consumer.migration.policy", String, Text("bidirectional"), OneOfAnyCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), ReadOnly, "online classic/consumer conversion", Implemented);
            => MigrationPolicy::from_name(&name).unwrap_or_default()
        };
        regex_refresh_interval_ms: i64 = internal("group.consumer.regex.refresh.interval.ms", Int, Text("600000"), AtLeast(10000.0), ReadOnly, "interval between re-resolutions of regex subscriptions", Implemented);
    }
}

section! {
    /// Groups of Kafka Streams applications (KIP-1071).
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct StreamsGroupConfig from keys {
        /// Whether `group.coordinator.rebalance.protocols` includes the streams protocol.
        enable: bool {
            => keys.get::<Vec<String>>("group.coordinator.rebalance.protocols")
                .iter().any(|name| name == "streams")
        };
        /// The session timeout.
        session_timeout_ms: Bounded {
            let default: i32 = key("group.streams.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "streams member session timeout", Implemented);
            let min: i32 = key("group.streams.min.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.streams.max.session.timeout.ms", Int, Text("60000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The heartbeat interval.
        heartbeat_interval_ms: Bounded {
            let default: i32 = key("group.streams.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "streams heartbeat interval", Implemented);
            let min: i32 = key("group.streams.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.streams.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The minimum time between computations of the target assignment.
        assignment_interval_ms: Bounded {
            let default: i32 = key("group.streams.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), ClusterWide, "minimum time between streams assignments", Implemented);
            let min: i32 = key("group.streams.min.assignment.interval.ms", Int, Text("0"), AtLeast(0.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.streams.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        initial_rebalance_delay_ms: i32 = key("group.streams.initial.rebalance.delay.ms", Int, Text("3000"), AtLeast(0.0), ReadOnly, "delay before the first assignment", Implemented);
        standby_replicas: i32 = key("group.streams.num.standby.replicas", Int, Text("0"), AtLeast(0.0), ReadOnly, "number of standby replicas per task", Implemented);
        standby_replicas_max: i32 = key("group.streams.max.standby.replicas", Int, Text("2"), AtLeast(0.0), ReadOnly, "upper bound for the number of standby replicas", Implemented);
        /// `group.streams.task.offset.interval.ms`, at least `group.streams.min.task.offset.interval.ms`.
        task_offset_interval_ms: Bounded {
            let default: i32 = internal("group.streams.task.offset.interval.ms", Int, Text("60000"), AtLeast(1.0), ReadOnly, "interval at which members report task offsets", Implemented);
            let min: i32 = internal("group.streams.min.task.offset.interval.ms", Int, Text("15000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            => Bounded { default, min, max: i32::MAX }
        };
        /// In offsets.
        acceptable_recovery_lag: i64 = internal("group.streams.acceptable.recovery.lag", Long, Text("10000"), AtLeast(0.0), ReadOnly, "lag in offsets up to which a member considers a task caught up", Implemented);
        /// Whether `group.streams.topology.description.plugin.class` names Kafka's in-memory plug-in.
        stores_topology_descriptions: bool {
            let class: String = key("group.streams.topology.description.plugin.class", Class, Null, Any, ReadOnly, "store for topology descriptions: unset, or org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin", Implemented);
            => !class.is_empty()
        };
        /// In members.
        size_max: usize = key("group.streams.max.size", Int, Text("2147483647"), AtLeast(1.0), ReadOnly, "maximum number of members in a group", Implemented);
    }
}

section! {
    /// Share groups (KIP-932). Times are in milliseconds; the bounds are the configs with `min` and `max` in
    /// their names.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ShareGroupConfig from keys {
        /// The session timeout.
        session_timeout_ms: Bounded {
            let default: i32 = key("group.share.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "share member session timeout", Implemented);
            let min: i32 = key("group.share.min.session.timeout.ms", Int, Text("45000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.session.timeout.ms", Int, Text("60000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The heartbeat interval.
        heartbeat_interval_ms: Bounded {
            let default: i32 = key("group.share.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "share heartbeat interval", Implemented);
            let min: i32 = key("group.share.min.heartbeat.interval.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.heartbeat.interval.ms", Int, Text("15000"), AtLeast(1.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The minimum time between computations of the target assignment.
        assignment_interval_ms: Bounded {
            let default: i32 = key("group.share.assignment.interval.ms", Int, Text("1000"), AtLeast(0.0), ClusterWide, "minimum time between share assignments", Implemented);
            let min: i32 = key("group.share.min.assignment.interval.ms", Int, Text("0"), AtLeast(0.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.assignment.interval.ms", Int, Text("15000"), AtLeast(0.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The maximum number of deliveries of a record.
        delivery_count_limit: Bounded {
            let default: i32 = key("group.share.delivery.count.limit", Int, Text("5"), Between(2.0, 10.0), ReadOnly, "maximum number of delivery attempts per record", Implemented);
            let min: i32 = key("group.share.min.delivery.count.limit", Int, Text("2"), Between(2.0, 5.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.delivery.count.limit", Int, Text("10"), Between(5.0, 25.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The time for which a member holds an acquired record.
        record_lock_duration_ms: Bounded {
            let default: i32 = key("group.share.record.lock.duration.ms", Int, Text("30000"), Between(1000.0, 3600000.0), ReadOnly, "acquisition lock duration", Implemented);
            let min: i32 = key("group.share.min.record.lock.duration.ms", Int, Text("15000"), Between(1000.0, 30000.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.record.lock.duration.ms", Int, Text("60000"), Between(30000.0, 3600000.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        /// The maximum number of acquired records per partition.
        partition_record_locks: Bounded {
            let default: i32 = key("group.share.partition.max.record.locks", Int, Text("2000"), Between(100.0, 10000.0), ReadOnly, "maximum number of in-flight records per share-partition", Implemented);
            let min: i32 = key("group.share.min.partition.max.record.locks", Int, Text("100"), Between(100.0, 2000.0), ReadOnly, "lower bound for group config", Implemented);
            let max: i32 = key("group.share.max.partition.max.record.locks", Int, Text("4000"), Between(2000.0, 10000.0), ReadOnly, "upper bound for group config", Implemented);
            => Bounded { default, min, max }
        };
        release_backoff_ms_max: i32 = key("group.share.max.release.backoff.ms", Int, Text("60000"), AtLeast(1.0), ClusterWide, "upper bound for the time before a redelivery", Implemented);
        /// In members.
        size_max: usize = key("group.share.max.size", Int, Text("200"), Between(1.0, 1000.0), ReadOnly, "maximum number of members in a group", Implemented);
        sessions_max: i32 = key("group.share.max.share.sessions", Int, Text("2000"), AtLeast(1.0), ReadOnly, "share session cache size", Implemented);
        initialize_retry_interval_ms: i64 = internal("group.share.initialize.retry.interval.ms", Int, Text("30000"), AtLeast(1.0), ReadOnly, "retry interval of share-partition initialization", Implemented);
    }
}

section! {
    /// The schema registry and the HTTP producer (docs/design/schemas.md#registry).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RegistryConfig from keys {
        /// `ottla.registry.listener`, or `None` if it is empty.
        listener: Option<String> {
            let address: String = key("ottla.registry.listener", String, Text(""), Any, ReadOnly, "HOST:PORT of the schema registry; empty = this node accepts no changes to schemas; the default applies only if its port is free", Implemented);
            => Some(address).filter(|address| !address.is_empty())
        };
        group_id: String = key("ottla.registry.group.id", String, Text("schema-registry"), NotEmptyText, ReadOnly, "group of Confluent's registry or Karapace; while it has members, Ottla only reads the topic _schemas", Implemented);
        memory_max: usize = key("ottla.registry.memory.max.bytes", Long, Text("268435456"), AtLeast(1048576.0), ClusterWide, "estimated memory of all schemas at which the largest user can register no more; other users have a quarter more", Implemented);
        /// `ottla.registry.workers.memory.max.bytes`, if it is set.
        workers_memory_max: Option<usize> {
            let bytes: Option<i64> = key("ottla.registry.workers.memory.max.bytes", Long, Null, AtLeast(100663296.0), ReadOnly, "memory of all worker processes that parse schemas and check payloads, of which each gets an equal part; by default a quarter of the memory, and at most 256 MiB for each worker", Implemented);
            => bytes.and_then(|bytes| usize::try_from(bytes).ok())
        };
        /// `ottla.registry.external.url`, or `None` if it is empty.
        external_url: Option<super::schemas::Secret> {
            let url: Option<String> = key("ottla.registry.external.url", Password, Null, Any, ReadOnly, "URL of a registry elsewhere, such as https://USER:PASSWORD@HOST, from which the console, the command line and the HTTP producer read schemas", Implemented);
            => url.filter(|url| !url.is_empty()).map(super::schemas::Secret)
        };
        external_ca_file: Option<String> = key("ottla.registry.external.ca.file", String, Null, Any, ReadOnly, "PEM file with the certificates to trust for that URL; by default those of the system", Implemented);
        /// `ottla.rest.listener`, or `None` if it is empty.
        rest_listener: Option<String> {
            let address: String = key("ottla.rest.listener", String, Text(""), Any, ReadOnly, "HOST:PORT for producing over HTTP, with the API of Confluent's REST Proxy; empty = off", Implemented);
            => Some(address).filter(|address| !address.is_empty())
        };
        request_memory_max: usize = key("ottla.http.request.memory.max.bytes", Long, Text("134217728"), AtLeast(33554432.0), ReadOnly, "memory for the requests in progress, for the registry and again for the HTTP producer; beyond it, their largest user gets the status 429", Implemented);
        rest_body_size_max: usize = key("ottla.rest.request.max.bytes", Long, Text("4194304"), Between(1024.0, 104857600.0), ReadOnly, "maximum size of the body of a request to the HTTP producer", Implemented);
    }
}

section! {
    /// Iceberg tables (docs/design/copies.md#tables).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TableConfig from keys {
        /// `ottla.iceberg.warehouse.url`, or `None` if it is empty.
        warehouse_url: Option<String> {
            let url: String = key("ottla.iceberg.warehouse.url", String, Text(""), Any, ReadOnly, "location of all Iceberg tables, with the syntax of ottla.remote.storage.url; empty = on a single node the directory DATA-tables beside its first log directory DATA, and in a cluster no tables", Implemented);
            => Some(url).filter(|url| !url.is_empty())
        };
        namespace: String = key("ottla.iceberg.namespace", String, Text("ottla"), NotEmptyText, ReadOnly, "namespace of all tables, in the catalog and as a directory of the warehouse; clusters that share either need different ones", Implemented);
        memory_max: usize = key("ottla.iceberg.memory.max.bytes", Long, Text("268435456"), AtLeast(8388608.0), ClusterWide, "memory of the tables that a broker writes, which their users share equally; each table needs 4 MiB, and writes larger files with more", Implemented);
    }
}

section! {
    /// The REST catalog of the Iceberg tables, and the login to it (docs/design/copies.md#tables).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CatalogConfig from keys {
        url: Option<String> = key("ottla.iceberg.catalog.url", String, Null, Any, ReadOnly, "URL of an Iceberg REST catalog, without /v1; by default the tables have no catalog, and are read by their location", Implemented);
        warehouse: Option<String> = key("ottla.iceberg.catalog.warehouse", String, Null, Any, ReadOnly, "name of the warehouse in that catalog, if it has several", Implemented);
        ca_file: Option<String> = key("ottla.iceberg.catalog.ca.file", String, Null, Any, ReadOnly, "PEM file with the certificates to trust for the catalog and its token endpoint; by default those of the system", Implemented);
        /// `ottla.iceberg.catalog.token`.
        token: Option<super::schemas::Secret> {
            let token: Option<String> = key("ottla.iceberg.catalog.token", Password, Null, Any, ReadOnly, "bearer token for the catalog", Implemented);
            => token.map(super::schemas::Secret)
        };
        /// `ottla.iceberg.catalog.credential`.
        credential: Option<super::schemas::Secret> {
            let credential: Option<String> = key("ottla.iceberg.catalog.credential", Password, Null, Any, ReadOnly, "CLIENT_ID:CLIENT_SECRET, with which OAuth's client credentials flow gets tokens for the catalog", Implemented);
            => credential.map(super::schemas::Secret)
        };
        oauth_url: Option<String> = key("ottla.iceberg.catalog.oauth.url", String, Null, Any, ReadOnly, "token endpoint for that credential; by default /v1/oauth/tokens of the catalog", Implemented);
        oauth_scope: String = key("ottla.iceberg.catalog.oauth.scope", String, Text("catalog"), Any, ReadOnly, "scope of those tokens", Implemented);
        sigv4_region: Option<String> = key("ottla.iceberg.catalog.sigv4.region", String, Null, Any, ReadOnly, "AWS region for which requests to the catalog are signed with SigV4, with the same credentials as for S3", Implemented);
        sigv4_service: String = key("ottla.iceberg.catalog.sigv4.service", String, Text("glue"), NotEmptyText, ReadOnly, "name of the AWS service in that signature, such as glue or execute-api", Implemented);
    }
}

section! {
    /// The release of delayed records (docs/design/groups.md#delay-topics).
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct DelayConfig from keys {
        cache_bytes_max: i64 = key("ottla.delay.cache.bytes", Long, Text("67108864"), AtLeast(1048576.0), ClusterWide, "memory for the delayed records that are due next, which the delay topics of a broker share equally", Implemented);
    }
}

section! {
    /// Mirrors of other clusters (docs/design/copies.md#mirrors).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MirrorConfig from keys {
        definitions_dir: String = key("ottla.mirror.config.dir", String, Text("mirrors"), Any, ReadOnly, "directory with one client properties file for each mirror, NAME.properties; every broker needs the same files", Implemented);
    }
}

section! {
    /// The broker's rules for the dead-letter topics of share groups. Source: KIP-1191.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeadLetterConfig from keys {
        creates_topics: bool = key("errors.deadletterqueue.auto.create.topics.enable", Boolean, Text("false"), Any, ClusterWide, "create a share group's dead-letter topic if it does not exist", Implemented);
        topic_prefix: String = key("errors.deadletterqueue.topic.name.prefix", String, Text("dlq."), Any, ClusterWide, "required prefix of dead-letter topics; empty = any name", Implemented);
    }
}

section! {
    /// The share coordinator, which stores the delivery state of share groups in `__share_group_state`. Times
    /// are in milliseconds.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ShareCoordinatorConfig from keys {
        topic_partitions: i32 = key("share.coordinator.state.topic.num.partitions", Int, Text("50"), AtLeast(1.0), ReadOnly, "partitions of __share_group_state", Implemented);
        topic_replication_factor: i16 = key("share.coordinator.state.topic.replication.factor", Short, Text("3"), AtLeast(1.0), ReadOnly, "replication factor of __share_group_state", Implemented);
        topic_min_isr: i16 = key("share.coordinator.state.topic.min.isr", Short, Text("2"), AtLeast(1.0), ReadOnly, "min ISR of __share_group_state", Implemented);
        topic_segment_bytes: i32 = key("share.coordinator.state.topic.segment.bytes", Int, Text("104857600"), AtLeast(1.0), ReadOnly, "segment size of __share_group_state", Implemented);
        /// 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
        topic_compression_codec: i32 = key("share.coordinator.state.topic.compression.codec", Int, Text("0"), Any, ReadOnly, "codec id of __share_group_state batches (0-4)", Implemented);
        prune_interval_ms: i32 = internal("share.coordinator.state.topic.prune.interval.ms", Int, Text("300000"), AtLeast(1.0), ReadOnly, "interval between deletions of obsolete records in __share_group_state", Implemented);
        cold_snapshot_interval_ms: i32 = internal("share.coordinator.cold.partition.snapshot.interval.ms", Int, Text("300000"), AtLeast(1.0), ReadOnly, "interval between snapshots of idle share-partitions", Implemented);
        updates_per_snapshot: i32 = key("share.coordinator.snapshot.update.records.per.snapshot", Int, Text("500"), Between(0.0, 500.0), ReadOnly, "updates before a full snapshot record", Implemented);
        /// Maximum time that a response waits for its records to be committed.
        write_timeout_ms: i32 = key("share.coordinator.write.timeout.ms", Int, Text("5000"), AtLeast(1.0), ReadOnly, "write timeout", Implemented);
    }
}

section! {
    /// Transactions and producer ids.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct TransactionConfig from keys {
        topic_partitions: i32 = key("transaction.state.log.num.partitions", Int, Text("50"), AtLeast(1.0), ReadOnly, "partitions of __transaction_state", Implemented);
        topic_replication_factor: i16 = key("transaction.state.log.replication.factor", Short, Text("3"), AtLeast(1.0), ReadOnly, "replication factor of __transaction_state", Implemented);
        topic_min_isr: i32 = key("transaction.state.log.min.isr", Int, Text("2"), AtLeast(1.0), ReadOnly, "min ISR of __transaction_state", Implemented);
        topic_segment_bytes: i32 = key("transaction.state.log.segment.bytes", Int, Text("104857600"), AtLeast(1.0), ReadOnly, "segment size of __transaction_state", Implemented);
        /// The maximum transaction timeout that a client may request.
        timeout_ms_max: i32 = key("transaction.max.timeout.ms", Int, Text("900000"), AtLeast(1.0), ReadOnly, "maximum transaction timeout that a client may request", Implemented);
        /// The time after which an idle transactional id expires.
        transactional_id_expiration_ms: i32 = key("transactional.id.expiration.ms", Int, Text("604800000"), AtLeast(1.0), ReadOnly, "idle time after which a transactional id expires", Implemented);
        abort_timed_out_interval_ms: i32 = key("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Text("10000"), AtLeast(1.0), ReadOnly, "interval between checks for timed-out transactions", Implemented);
        remove_expired_interval_ms: i32 = key("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Text("3600000"), AtLeast(1.0), ReadOnly, "interval between checks for expired transactional ids", Implemented);
        is_two_phase_commit_enabled: bool = key("transaction.two.phase.commit.enable", Boolean, Text("false"), Any, ReadOnly, "allow 2PC (KIP-939)", Implemented);
        is_partition_verification_enabled: bool = key("transaction.partition.verification.enable", Boolean, Text("true"), Any, ClusterWide, "verify that a partition is in the transaction before appending (KIP-890, transaction version 1)", Implemented);
        add_partitions_retry_backoff_ms: i32 = key("add.partitions.to.txn.retry.backoff.ms", Int, Text("20"), AtLeast(1.0), ReadOnly, "backoff before the broker retries adding a partition to a transaction after CONCURRENT_TRANSACTIONS", Implemented);
        /// It also limits the time that a broker's AddPartitionsToTxn waits in the coordinator for a pending
        /// state transition, before it fails with CONCURRENT_TRANSACTIONS. With 0 it fails at once, as in
        /// Kafka, whose brokers retry.
        add_partitions_retry_backoff_ms_max: i32 = key("add.partitions.to.txn.retry.backoff.max.ms", Int, Text("100"), AtLeast(0.0), ReadOnly, "total time for which the broker retries implicitly adding a partition to a transaction", Implemented);
        producer_id_expiration_ms: i32 = key("producer.id.expiration.ms", Int, Text("86400000"), AtLeast(1.0), ClusterWide, "idle time after which producer state expires", Implemented);
        producer_id_expiration_check_interval_ms: i32 = internal("producer.id.expiration.check.interval.ms", Int, Text("600000"), AtLeast(1.0), ReadOnly, "interval between checks for expired producer ids", NotApplicable(PRODUCERS));
    }
}
