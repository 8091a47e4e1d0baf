//! Resolution of config layers into a typed [`BrokerConfig`], and the conversions that span several keys.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::types::BrokerId;

use super::{
    AuditConfig, AuthorizerConfig, BalancerConfig, BrokerConfig, CatalogConfig, ClockConfig,
    ConsumerGroupConfig, DeadLetterConfig, DelayConfig, DelegationTokenConfig, GroupCoordinatorConfig,
    InterNodeConfig, LogManagerConfig, MetadataLogConfig, MirrorConfig, MonitorConfig, NetworkConfig,
    NodeConfig, ProcessRoles, QuorumConfig, QuorumVoter, QuotaConfig, RegistryConfig,
    RemoteMetadataTopicConfig, RemoteStorageConfig, ReplicationConfig, ScrubberConfig,
    ShareCoordinatorConfig, ShareGroupConfig, StreamsGroupConfig, TableConfig, TopicDefaults,
    TransactionConfig, TrashConfig,
};
use crate::config::listeners::parse_protocol_map;
use crate::config::section::Keys;
use crate::config::{ConfigLayers, Listener, StaticConfigError, TopicConfig, parse_listeners};
use crate::image::SecurityProtocol;

const REMOTE_STORAGE_ENABLE: &str = "remote.log.storage.system.enable";
const REMOTE_STORAGE_URL: &str = "ottla.remote.storage.url";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";

impl BrokerConfig {
    /// Resolves the typed configs from `layers`. An invalid value is skipped in favor of the next layer.
    ///
    /// Errors: a required key is missing, or keys conflict with each other.
    pub fn resolve(layers: &ConfigLayers) -> Result<Self, StaticConfigError> {
        let node = NodeConfig::read(layers)?;
        let quorum = QuorumConfig::read(layers)?;
        check_quorum(&node, &quorum)?;

        // A Kafka controller stores `super.users` as a dynamic config, because it does not know the key. That
        // must not make a user with ALTER_CONFIGS a super user.
        let static_layers = ConfigLayers::of_static(layers.static_config().clone());

        Ok(Self {
            node,
            quorum,
            topic_config: TopicConfig::defaults(layers),
            monitor: MonitorConfig::read(&static_layers)?,
            audit: AuditConfig::read(layers)?,
            trash: TrashConfig::read(layers)?,
            network: NetworkConfig::read(layers)?,
            quotas: QuotaConfig::read(layers)?,
            inter_node: InterNodeConfig::read(layers)?,
            authorizer: AuthorizerConfig::read(&static_layers)?,
            delegation_tokens: DelegationTokenConfig::read(&static_layers)?,
            topics: TopicDefaults::read(layers)?,
            log_manager: LogManagerConfig::read(layers)?,
            remote_storage: RemoteStorageConfig::read(layers)?,
            metadata_log: MetadataLogConfig::read(layers)?,
            replication: ReplicationConfig::read(layers)?,
            scrubber: ScrubberConfig::read(layers)?,
            balancer: BalancerConfig::read(layers)?,
            groups: GroupCoordinatorConfig::read(layers)?,
            consumer_groups: ConsumerGroupConfig::read(layers)?,
            streams_groups: StreamsGroupConfig::read(layers)?,
            share_groups: ShareGroupConfig::read(layers)?,
            dead_letters: DeadLetterConfig::read(layers)?,
            clocks: ClockConfig::read(layers)?,
            delays: DelayConfig::read(layers)?,
            mirrors: MirrorConfig::read(layers)?,
            registry: RegistryConfig::read(layers)?,
            tables: TableConfig::read(layers)?,
            catalog: CatalogConfig::read(layers)?,
            share_coordinator: ShareCoordinatorConfig::read(layers)?,
            transactions: TransactionConfig::read(layers)?,
        })
    }
}

impl AuditConfig {
    /// Resolves this part of a [`BrokerConfig`] alone.
    #[must_use]
    pub fn resolve(layers: &ConfigLayers) -> Self {
        Self::read(layers).expect("no key of this section can be rejected")
    }
}

impl TrashConfig {
    /// Resolves this part of a [`BrokerConfig`] alone.
    #[must_use]
    pub fn resolve(layers: &ConfigLayers) -> Self {
        Self::read(layers).expect("no key of this section can be rejected")
    }
}

impl DelegationTokenConfig {
    /// Resolves this part of a [`BrokerConfig`] alone.
    #[must_use]
    pub fn resolve(layers: &ConfigLayers) -> Self {
        let static_layers = ConfigLayers::of_static(layers.static_config().clone());
        Self::read(&static_layers).expect("no key of this section can be rejected")
    }
}

impl RemoteStorageConfig {
    /// Returns [`Self::is_enabled`] alone.
    #[must_use]
    pub fn is_enabled_in(layers: &ConfigLayers) -> bool {
        let keys = Keys(layers);
        keys.is_set(REMOTE_STORAGE_URL) || keys.get(REMOTE_STORAGE_ENABLE)
    }
}

impl RemoteMetadataTopicConfig {
    /// Returns the broker key of the topic's setting `name`, such as `replication.factor`.
    #[must_use]
    pub fn key(layers: &ConfigLayers, name: &str) -> String {
        let prefix: String = Keys(layers).get("remote.log.metadata.manager.impl.prefix");
        format!("{prefix}remote.log.metadata.topic.{name}")
    }

    pub(super) fn resolve(layers: &ConfigLayers) -> Result<Self, StaticConfigError> {
        Ok(Self {
            partition_count: Self::setting(layers, "num.partitions", 1)?.unwrap_or(50),
            replication_factor: Self::setting(layers, "replication.factor", 1)?,
            isr_size_min: Self::setting(layers, "min.isr", 1)?,
            retention_ms: Self::setting(layers, "retention.ms", -1)?.unwrap_or(-1),
        })
    }

    /// Returns the static value of the topic's setting `name`, if it is set. Errors: it is no number of at
    /// least `min`.
    fn setting<T: std::str::FromStr + PartialOrd + std::fmt::Display + Copy>(
        layers: &ConfigLayers,
        name: &str,
        min: T,
    ) -> Result<Option<T>, StaticConfigError> {
        let key = Self::key(layers, name);
        let Some(text) = layers.static_config().get(&key) else { return Ok(None) };

        let invalid =
            || format!("Invalid value {text} for configuration {key}: expected a number from {min}");
        let value = text.trim().parse().ok().filter(|value| *value >= min);
        value.map(Some).ok_or_else(|| StaticConfigError::InvalidValue(invalid()))
    }
}

macro_rules! default_from_keys {
    ($($section:ty),*) => {$(
        impl Default for $section {
            /// Returns the defaults of the config table.
            fn default() -> Self {
                Self::read(&ConfigLayers::default()).expect("the defaults are valid")
            }
        }
    )*};
}
default_from_keys!(
    GroupCoordinatorConfig,
    ConsumerGroupConfig,
    StreamsGroupConfig,
    ShareGroupConfig,
    ShareCoordinatorConfig,
    TransactionConfig
);

/// Returns the node's id from `node.id`, or else from `broker.id`, which is -1 if it is not set.
pub(super) fn node_id(node_id: Option<i32>, broker_id: i32) -> Result<BrokerId, StaticConfigError> {
    match node_id {
        Some(id) if broker_id == -1 || broker_id == id => Ok(BrokerId(id)),
        Some(_) => {
            let reason = "You must set `node.id` to the same value as `broker.id`.";
            Err(StaticConfigError::Conflict(reason.into()))
        }
        None if broker_id >= 0 => Ok(BrokerId(broker_id)),
        None => Err(StaticConfigError::Missing("node.id")),
    }
}

/// Converts `ms`, the value of `ottla.failure.detection.ms`. Returns `None` if failure detection is off.
pub(super) fn failure_detection(keys: &Keys<'_>, ms: i32) -> Result<Option<Duration>, StaticConfigError> {
    const KEY: &str = "ottla.failure.detection.ms";
    match ms {
        // An operator who has chosen a session timeout has chosen when brokers are fenced.
        _ if keys.is_set("broker.session.timeout.ms") && !keys.is_set(KEY) => Ok(None),
        0 => Ok(None),
        1000.. => Ok(Some(Duration::from_millis(ms.unsigned_abs().into()))),
        _ => Err(StaticConfigError::InvalidValue(format!(
            "Invalid value {ms} for configuration {KEY}: expected at least 1000, or 0 to turn it off"
        ))),
    }
}

pub(super) fn roles(names: Option<Vec<String>>) -> Result<ProcessRoles, StaticConfigError> {
    let names = names.ok_or(StaticConfigError::Missing("process.roles"))?;
    let has = |role: &str| names.iter().any(|name| name == role);
    Ok(ProcessRoles { broker: has("broker"), controller: has("controller") })
}

/// The keys that give every list of listeners its meaning.
pub(super) struct ListenerKeys<'a> {
    pub keys: Keys<'a>,
    /// `listener.security.protocol.map`.
    pub protocols: &'a str,
    /// `controller.listener.names`, as written.
    pub controller_names: &'a [String],
}

impl ListenerKeys<'_> {
    /// Parses and checks the `items` of `listeners`.
    pub fn bound(&self, items: &[String], roles: ProcessRoles) -> Result<Vec<Listener>, StaticConfigError> {
        let listeners = self.parse("listeners", items)?;
        let names: Vec<_> = self.controller_names.iter().map(|name| name.to_uppercase()).collect();
        check_controller_listeners(roles, &names, &listeners)?;
        if !self.keys.is_set(PROTOCOL_MAP) {
            check_default_protocols(&names, &listeners)?;
        }
        Ok(listeners)
    }

    /// Returns the listeners in `advertised.listeners`, whose `items` default to the `bound` ones, without
    /// the controller listeners.
    pub fn advertised_to_clients(
        &self,
        items: Option<&[String]>,
        bound: &[Listener],
        roles: ProcessRoles,
    ) -> Result<Vec<Listener>, StaticConfigError> {
        let mut advertised = match items {
            Some(items) => self.advertised(items)?,
            None => bound.to_vec(),
        };
        advertised.retain(|listener| self.controller_index(listener).is_none());
        check_advertised_listeners(roles, &advertised, bound)?;
        Ok(advertised)
    }

    /// Returns the advertised address of each bound controller listener: that in `advertised.listeners`, or
    /// else the bound one. If the first controller listener is bound to a wildcard, this node's address in
    /// `controller.quorum.voters` replaces the bound one.
    ///
    /// Source: Kafka `KafkaConfig.effectiveAdvertisedControllerListeners`.
    pub fn advertised_to_nodes(
        &self,
        items: Option<&[String]>,
        bound: &[Listener],
        id: BrokerId,
    ) -> Result<Vec<Listener>, StaticConfigError> {
        let explicit = self.advertised(items.unwrap_or_default())?;
        let voter = QuorumConfig::read(self.keys.0)?.voters.into_iter().find(|voter| voter.id == id);

        let advertise = |listener: &Listener| {
            let is_default = self.controller_index(listener)? == 0;
            Some(match (explicit.iter().find(|other| other.name == listener.name), &voter) {
                (Some(explicit), _) => explicit.clone(),
                (None, Some(voter)) if is_default && listener.is_wildcard() => {
                    Listener { host: voter.host.clone(), port: voter.port, ..listener.clone() }
                }
                (None, _) => listener.clone(),
            })
        };
        Ok(bound.iter().filter_map(advertise).collect())
    }

    fn advertised(&self, items: &[String]) -> Result<Vec<Listener>, StaticConfigError> {
        let advertised = self.parse("advertised.listeners", items)?;
        check_routable(&advertised)?;
        Ok(advertised)
    }

    fn parse(&self, key: &'static str, items: &[String]) -> Result<Vec<Listener>, StaticConfigError> {
        let is_default = !self.keys.is_set(PROTOCOL_MAP);
        parse_listeners(key, items, &parse_protocol_map(self.protocols, is_default, self.controller_names)?)
    }

    fn controller_index(&self, listener: &Listener) -> Option<usize> {
        self.controller_names.iter().position(|name| name.to_uppercase() == listener.name)
    }
}

/// Returns the name of the listener between brokers: `name`, which is `inter.broker.listener.name`, or else
/// the advertised listener that is named after `protocol`, or else the first one that uses `protocol`.
pub(super) fn inter_broker_listener(
    keys: Keys<'_>,
    name: Option<String>,
    protocol: String,
    advertised: &[Listener],
) -> Result<String, StaticConfigError> {
    if let Some(name) = name {
        if keys.is_set("security.inter.broker.protocol") {
            let reason =
                "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.";
            return Err(StaticConfigError::Conflict(reason.into()));
        }
        return Ok(name.to_uppercase());
    }

    let named = advertised.iter().find(|listener| listener.name == protocol);
    let found =
        named.or_else(|| advertised.iter().find(|listener| listener.security_protocol.name() == protocol));
    Ok(found.map_or(protocol, |listener| listener.name.clone()))
}

/// Returns the group whose members make the registry read-only, or `None` if the registry is off.
pub(super) fn registry_group_id(registry: RegistryConfig) -> Option<String> {
    if registry.listener.is_some() { Some(registry.group_id) } else { None }
}

pub(super) fn super_users(listed: &str) -> Result<BTreeSet<String>, StaticConfigError> {
    let mut names = BTreeSet::new();
    for principal in listed.split(';').map(str::trim).filter(|principal| !principal.is_empty()) {
        match principal.split_once(':') {
            Some(("User", name)) => {
                names.insert(name.to_owned());
            }
            // No connection has a principal of another type.
            Some(_) => {}
            None => {
                return Err(StaticConfigError::InvalidValue(format!(
                    "Invalid value {principal} for configuration super.users: write each principal as \
                     User:<name>, and separate them with semicolons"
                )));
            }
        }
    }
    Ok(names)
}

pub(super) fn is_remote_storage_enabled(
    keys: Keys<'_>,
    is_switched_on: Option<bool>,
) -> Result<bool, StaticConfigError> {
    if keys.is_set(REMOTE_STORAGE_URL) && is_switched_on == Some(false) {
        return Err(StaticConfigError::Conflict(format!(
            "{REMOTE_STORAGE_URL} enables tiered storage, but {REMOTE_STORAGE_ENABLE} is false; remove one of them"
        )));
    }
    Ok(RemoteStorageConfig::is_enabled_in(keys.0))
}

pub(super) fn remote_cache_bytes(bytes: i64) -> Result<Option<usize>, StaticConfigError> {
    /// A smaller cache has tiny blocks, each of which costs a request to the store.
    const MIN: i64 = 1 << 20;
    match bytes {
        0 => Ok(None),
        MIN.. => Ok(usize::try_from(bytes).ok()),
        _ => Err(StaticConfigError::InvalidValue(format!(
            "Invalid value {bytes} for configuration ottla.remote.cache.bytes: Value must be at least {MIN} \
             (1 MiB), or 0 for the default"
        ))),
    }
}

/// Source: Kafka `KafkaConfig.validateValues`.
fn check_controller_listeners(
    roles: ProcessRoles,
    names: &[String],
    listeners: &[Listener],
) -> Result<(), StaticConfigError> {
    let conflict = |reason: &str| Err(StaticConfigError::Conflict(reason.to_string()));
    if names.is_empty() {
        return conflict("controller.listener.names must contain at least one value when running KRaft mode");
    }

    let bound = |name: &String| listeners.iter().any(|listener| listener.name == *name);
    if roles.controller && !names.iter().all(bound) {
        return conflict(
            "controller.listener.names must only contain values appearing in the 'listeners' configuration when \
             running the KRaft controller role",
        );
    }
    if !roles.controller && names.iter().any(bound) {
        return conflict(
            "controller.listener.names must not contain a value appearing in the 'listeners' configuration when \
             running KRaft with just the broker role",
        );
    }
    Ok(())
}

/// Source: Kafka `KafkaConfig.validateValues`.
fn check_quorum(node: &NodeConfig, quorum: &QuorumConfig) -> Result<(), StaticConfigError> {
    let conflict = |reason: String| Err(StaticConfigError::Conflict(reason));
    let id = node.id;
    let is_voter = quorum.voters.iter().any(|voter| voter.id == node.id);
    let voters = || quorum.voters.iter().map(|voter| voter.id.to_string()).collect::<Vec<_>>().join(", ");

    if node.roles.controller && !quorum.voters.is_empty() && !is_voter {
        return conflict(format!(
            "If process.roles contains the 'controller' role, the node id {id} must be included in the set of voters \
             controller.quorum.voters=Set({})",
            voters()
        ));
    }
    if !node.roles.controller && is_voter {
        return conflict(format!(
            "If process.roles contains just the 'broker' role, the node id {id} must not be included in the set of \
             voters controller.quorum.voters=Set({})",
            voters()
        ));
    }

    let names: Vec<&str> = node.advertised_listeners.iter().map(|listener| listener.name.as_str()).collect();
    if node.roles.broker && !names.contains(&node.inter_broker_listener.as_str()) {
        return conflict(format!(
            "inter.broker.listener.name must be a listener name defined in advertised.listeners. The valid options based \
             on currently configured listeners are {}",
            names.join(",")
        ));
    }
    Ok(())
}

/// Rejects advertising a wildcard address. An empty host is allowed, and means this machine's host name.
///
/// Source: Kafka `KafkaConfig.validateValues`.
fn check_routable(advertised: &[Listener]) -> Result<(), StaticConfigError> {
    match advertised.iter().find(|listener| listener.is_wildcard() && !listener.host.is_empty()) {
        Some(Listener { host, .. }) => Err(StaticConfigError::InvalidValue(format!(
            "advertised.listeners cannot use the nonroutable meta-address {host}. Use a routable IP address."
        ))),
        None => Ok(()),
    }
}

fn check_advertised_listeners(
    roles: ProcessRoles,
    advertised: &[Listener],
    listeners: &[Listener],
) -> Result<(), StaticConfigError> {
    if roles.broker && advertised.is_empty() {
        let reason =
            "There must be at least one broker advertised listener when the broker role is configured";
        return Err(StaticConfigError::Conflict(reason.into()));
    }

    let is_bound = |name: &str| listeners.iter().any(|listener| listener.name == name);
    let unbound = advertised.iter().find(|listener| !is_bound(&listener.name));
    match unbound {
        Some(listener) => Err(StaticConfigError::Conflict(format!(
            "advertised.listeners listener names must be equal to or a subset of the ones defined in listeners: {}",
            listener.name
        ))),
        None => Ok(()),
    }
}

pub(super) fn parse_voter(item: &str) -> Result<QuorumVoter, StaticConfigError> {
    let parse = || {
        let (id, address) = item.split_once('@')?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some(QuorumVoter { id: BrokerId(id.parse().ok()?), host: host.to_string(), port: port.parse().ok()? })
    };
    parse().ok_or_else(|| {
        StaticConfigError::InvalidValue(format!(
            "controller.quorum.voters: `{item}` is not of the form id@host:port"
        ))
    })
}

/// Rejects a controller listener that would default to PLAINTEXT on a node with a secured listener.
///
/// Source: Kafka `AbstractKafkaConfig.effectiveListenerSecurityProtocolMap`.
fn check_default_protocols(
    controller_names: &[String],
    listeners: &[Listener],
) -> Result<(), StaticConfigError> {
    let is_secured =
        listeners.iter().any(|listener| listener.security_protocol != SecurityProtocol::PLAINTEXT);
    match controller_names.iter().find(|name| SecurityProtocol::from_name(name).is_none()) {
        Some(name) if is_secured => Err(StaticConfigError::Conflict(format!(
            "No security protocol defined for listener {name}. Set listener.security.protocol.map, because \
             another listener uses TLS or SASL."
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::config::StaticConfig;

    const COMBINED: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                            listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";

    fn resolve(extra: &str) -> Result<BrokerConfig, String> {
        let static_config = StaticConfig::from_properties(&format!("{COMBINED}{extra}")).unwrap();
        BrokerConfig::resolve(&ConfigLayers::of_static(Arc::new(static_config)))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn combined_node_resolves_with_kafka_defaults() {
        let config = resolve("log.dirs=/a, /b\ncontroller.quorum.voters=1@localhost:9093").unwrap();
        let listener = |name: &str, port| Listener {
            name: name.into(),
            security_protocol: SecurityProtocol::PLAINTEXT,
            host: String::new(),
            port,
        };
        assert_eq!(
            config.node,
            NodeConfig {
                id: BrokerId(1),
                roles: ProcessRoles { broker: true, controller: true },
                rack: None,
                is_in_safe_mode: false,
                listeners: vec![listener("PLAINTEXT", 9092), listener("CONTROLLER", 9093)],
                advertised_listeners: vec![listener("PLAINTEXT", 9092)],
                advertised_controller_listeners: vec![Listener {
                    host: "localhost".into(),
                    ..listener("CONTROLLER", 9093)
                }],
                controller_listener_names: vec!["CONTROLLER".into()],
                inter_broker_listener: "PLAINTEXT".into(),
                log_dirs: vec!["/a".into(), "/b".into()],
                cordoned_log_dirs: vec![],
                partitions_with_skipped_records: Vec::new(),
                skipped_corrupt_ranges: Vec::new(),
                lost_log_dir_ids: vec![],
                metadata_log_dir: "/a".into(),
                shard_count: None,
                heartbeat_interval_ms: 2000,
                session_timeout_ms: 9000,
                failure_detection: Some(Duration::from_secs(1)),
                registration_timeout_ms: 60_000,
                is_controlled_shutdown_enabled: true,
                log_dir_failure_timeout_ms: 30_000,
            }
        );
        let voter = QuorumVoter { id: BrokerId(1), host: "localhost".into(), port: 9093 };
        assert_eq!(config.quorum.voters, [voter]);
        assert_eq!(config.network.request_bytes_max, 104_857_600);
        assert_eq!(config.groups.offsets_topic_partitions, 50);
        assert_eq!(config.topics.num_partitions_set, None);
    }

    #[test]
    fn conflicting_keys_are_rejected() {
        for (extra, reason) in [
            ("broker.id=2", "You must set `node.id` to the same value as `broker.id`."),
            (
                "controller.listener.names=OTHER\nlistener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:SSL",
                "controller.listener.names must only contain values appearing",
            ),
            ("process.roles=broker", "controller.listener.names must not contain a value appearing"),
            (
                "listeners=SSL://:9092,CONTROLLER://:9093",
                "No security protocol defined for listener CONTROLLER",
            ),
            ("listeners=CONTROLLER://:9093", "There must be at least one broker advertised listener"),
            (
                "advertised.listeners=SSL://h:1",
                "advertised.listeners listener names must be equal to or a subset",
            ),
            ("inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=SSL", "Only one of"),
            (
                "inter.broker.listener.name=OTHER",
                "inter.broker.listener.name must be a listener name defined",
            ),
            ("controller.quorum.voters=2@h:1,3@h:2", "If process.roles contains the 'controller' role"),
            (
                "process.roles=broker\nlisteners=PLAINTEXT://:9092\ncontroller.quorum.voters=1@h:1",
                "If process.roles contains just the 'broker' role",
            ),
        ] {
            let error = resolve(extra).unwrap_err();
            assert!(error.starts_with(reason), "{extra}: {error}");
        }
        let error = BrokerConfig::resolve(&ConfigLayers::default()).unwrap_err().to_string();
        assert_eq!(error, "Missing required configuration \"node.id\" which has no default value.");
    }

    #[test]
    fn inter_broker_listener_defaults_to_listener_named_after_protocol() {
        let listeners = "listeners=OUTSIDE://:1,PLAINTEXT://:2,CONTROLLER://:9093\n\
                         listener.security.protocol.map=OUTSIDE:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
        assert_eq!(resolve(listeners).unwrap().node.inter_broker_listener, "PLAINTEXT");
    }

    #[test]
    fn controller_address_comes_from_advertised_listeners_or_voters() {
        let node = resolve("advertised.listeners=PLAINTEXT://b:1,CONTROLLER://c:2").unwrap().node;
        let addresses = |listeners: &[Listener]| -> Vec<String> {
            listeners.iter().map(|at| format!("{}://{}:{}", at.name, at.host, at.port)).collect()
        };
        assert_eq!(addresses(&node.advertised_listeners), ["PLAINTEXT://b:1"]);
        assert_eq!(addresses(&node.advertised_controller_listeners), ["CONTROLLER://c:2"]);
        let node = resolve("advertised.listeners=PLAINTEXT://b:1").unwrap().node;
        assert_eq!(addresses(&node.advertised_controller_listeners), ["CONTROLLER://:9093"]);
        let node = resolve("controller.quorum.voters=1@10.0.0.1:19093").unwrap().node;
        assert_eq!(addresses(&node.advertised_controller_listeners), ["CONTROLLER://10.0.0.1:19093"]);
    }

    #[test]
    fn wildcard_addresses_are_bound_but_never_advertised() {
        for host in ["0.0.0.0", "[::]", "[0:0:0:0:0:0:0:0]"] {
            let listeners = format!("listeners=PLAINTEXT://{host}:1,CONTROLLER://{host}:2");
            let node = resolve(&format!("{listeners}\ncontroller.quorum.voters=1@[fd00::1]:2")).unwrap().node;
            assert_eq!(node.advertised_controller_listeners[0].host, "fd00::1");
            let error = resolve(&format!("advertised.listeners=PLAINTEXT://{host}:1")).unwrap_err();
            assert!(error.contains("nonroutable meta-address"), "{error}");
        }
    }

    #[test]
    fn inter_node_keys_are_read_and_receive_buffer_is_fixed_only_if_set() {
        let keys = "request.timeout.ms=1\ncontroller.socket.timeout.ms=2\nsocket.connection.setup.timeout.ms=3\n\
                    socket.connection.setup.timeout.max.ms=4\nreplica.socket.receive.buffer.bytes=5";
        let expected = InterNodeConfig {
            request_timeout: Duration::from_millis(1),
            controller_request_timeout: Duration::from_millis(2),
            connection_setup_timeout: Duration::from_millis(3),
            connection_setup_timeout_max: Duration::from_millis(4),
            fetcher_receive_buffer_bytes: Some(5),
        };
        assert_eq!(resolve(keys).unwrap().inter_node, expected);
        for keys in ["", "replica.socket.receive.buffer.bytes=-1"] {
            assert_eq!(resolve(keys).unwrap().inter_node.fetcher_receive_buffer_bytes, None);
        }
    }

    #[test]
    fn built_in_assignors_can_be_named_by_class() {
        let config =
            resolve("group.consumer.assignors=org.apache.kafka.coordinator.group.assignor.RangeAssignor");
        assert_eq!(config.unwrap().consumer_groups.assignors, ["range"]);
    }

    #[test]
    fn auto_creation_uses_only_explicit_static_values() {
        let topics = resolve("num.partitions=3").unwrap().topics;
        assert_eq!((topics.num_partitions, topics.num_partitions_set), (3, Some(3)));
        assert_eq!((topics.replication_factor, topics.replication_factor_set), (1, None));
    }
}
