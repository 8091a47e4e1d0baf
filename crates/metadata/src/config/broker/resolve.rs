//! Resolution of config layers into a typed [`BrokerConfig`].

use std::time::Duration;

use ottla_protocol::types::BrokerId;

use super::{
    AuthorizerConfig, Bounded, BrokerConfig, ConsumerGroupConfig, DeadLetterConfig, DelegationTokenConfig,
    GroupCoordinatorConfig, InterNodeConfig, LogManagerConfig, MetadataLogConfig, MigrationPolicy,
    MonitorConfig, NetworkConfig, NodeConfig, ProcessRoles, QuorumConfig, QuorumVoter, QuotaConfig,
    QuotaWindows, RemoteMetadataTopicConfig, RemoteStorageConfig, ReplicationConfig, ShareCoordinatorConfig,
    ShareGroupConfig, StreamsGroupConfig, TopicDefaults, TransactionConfig,
};
use crate::config::listeners::parse_protocol_map;
use crate::config::validate::assignor_name;
use crate::config::{
    ConfigLayers, ConfigValue, Listener, StaticConfigError, TokenSecret, TopicConfig, broker_def,
    parse_listeners,
};
use crate::image::SecurityProtocol;
use crate::topic_name::INTERNAL_TOPICS;

impl BrokerConfig {
    /// Resolves the typed configs from `layers`. An invalid value is skipped in favor of the next layer.
    ///
    /// Errors: a required key is missing, or keys conflict with each other.
    pub fn resolve(layers: &ConfigLayers) -> Result<Self, StaticConfigError> {
        let keys = Keys(layers);
        let (node, quorum) = (keys.node()?, keys.quorum()?);
        check_quorum(&node, &quorum)?;
        // A Kafka controller stores `super.users` as a dynamic config, because it does not know the key. That
        // must not make a user with ALTER_CONFIGS a super user.
        let static_layers = ConfigLayers::of_static(layers.static_config().clone());
        Ok(Self {
            node,
            network: keys.network(),
            quotas: keys.quotas(),
            inter_node: keys.inter_node(),
            monitor: Keys(&static_layers).monitor(),
            authorizer: Keys(&static_layers).authorizer()?,
            delegation_tokens: Keys(&static_layers).delegation_tokens(),
            topics: keys.topics(),
            topic_config: TopicConfig::defaults(layers),
            log_manager: keys.log_manager(),
            remote_storage: keys.remote_storage()?,
            metadata_log: keys.metadata_log(),
            quorum,
            replication: keys.replication(),
            groups: keys.groups(),
            consumer_groups: keys.consumer_groups(),
            streams_groups: keys.streams_groups(),
            share_groups: keys.share_groups(),
            dead_letters: keys.dead_letters(),
            share_coordinator: keys.share_coordinator(),
            transactions: keys.transactions(),
        })
    }
}

impl DelegationTokenConfig {
    /// Resolves this part of a [`BrokerConfig`] alone.
    #[must_use]
    pub fn resolve(layers: &ConfigLayers) -> Self {
        Keys(&ConfigLayers::of_static(layers.static_config().clone())).delegation_tokens()
    }
}

impl RemoteStorageConfig {
    /// Returns [`Self::is_enabled`] alone.
    #[must_use]
    pub fn is_enabled_in(layers: &ConfigLayers) -> bool {
        let keys = Keys(layers);
        keys.is_set("ottla.remote.storage.url") || keys.boolean("remote.log.storage.system.enable")
    }
}

impl RemoteMetadataTopicConfig {
    /// Returns the broker key of the topic's setting `name`, such as `replication.factor`.
    #[must_use]
    pub fn key(layers: &ConfigLayers, name: &str) -> String {
        let prefix = Keys(layers).text("remote.log.metadata.manager.impl.prefix").unwrap_or_default();
        format!("{prefix}remote.log.metadata.topic.{name}")
    }
}

impl Default for GroupCoordinatorConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).groups()
    }
}

impl Default for ConsumerGroupConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).consumer_groups()
    }
}

impl Default for StreamsGroupConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).streams_groups()
    }
}

impl Default for ShareGroupConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).share_groups()
    }
}

impl Default for ShareCoordinatorConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).share_coordinator()
    }
}

impl Default for TransactionConfig {
    /// Returns the defaults of the config table.
    fn default() -> Self {
        Keys(&ConfigLayers::default()).transactions()
    }
}

/// Typed access to the effective values of broker keys.
///
/// The methods panic if a key is missing from the table or has another type. That is a programming error: the
/// keys are literals in this file, and the tests below read all of them.
struct Keys<'a>(&'a ConfigLayers);

impl Keys<'_> {
    fn value(&self, key: &str) -> Option<ConfigValue> {
        self.0.value(broker_def(key).unwrap_or_else(|| panic!("{key} is not in the config table")))
    }

    fn int(&self, key: &str) -> i32 {
        match self.value(key) {
            Some(ConfigValue::Int(value)) => value,
            other => panic!("{key} is not an integer: {other:?}"),
        }
    }

    fn short(&self, key: &str) -> i16 {
        match self.value(key) {
            Some(ConfigValue::Short(value)) => value,
            other => panic!("{key} is not a short integer: {other:?}"),
        }
    }

    fn long(&self, key: &str) -> i64 {
        match self.value(key) {
            Some(ConfigValue::Long(value)) => value,
            other => panic!("{key} is not a long integer: {other:?}"),
        }
    }

    fn double(&self, key: &str) -> f64 {
        match self.value(key) {
            Some(ConfigValue::Double(value)) => value,
            other => panic!("{key} is not a number: {other:?}"),
        }
    }

    fn boolean(&self, key: &str) -> bool {
        match self.value(key) {
            Some(ConfigValue::Boolean(value)) => value,
            other => panic!("{key} is not a boolean: {other:?}"),
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        match self.value(key) {
            Some(ConfigValue::Text(value)) => Some(value),
            None => None,
            other => panic!("{key} is not a string: {other:?}"),
        }
    }

    fn list(&self, key: &str) -> Option<Vec<String>> {
        match self.value(key) {
            Some(ConfigValue::List(items)) => Some(items),
            None => None,
            other => panic!("{key} is not a list: {other:?}"),
        }
    }

    fn is_set(&self, key: &str) -> bool {
        self.0.static_config().get(key).is_some()
    }

    fn node(&self) -> Result<NodeConfig, StaticConfigError> {
        let id = self.node_id()?;
        let roles = self.roles()?;
        let names = self.list("controller.listener.names").unwrap_or_default();
        let protocols = parse_protocol_map(
            &self.text("listener.security.protocol.map").unwrap_or_default(),
            !self.is_set("listener.security.protocol.map"),
            &names,
        )?;
        let listeners = self.list("listeners").unwrap_or_default();
        let listeners = parse_listeners("listeners", &listeners, &protocols)?;
        let controller_listener_names: Vec<_> = names.iter().map(|name| name.to_uppercase()).collect();
        check_controller_listeners(roles, &controller_listener_names, &listeners)?;
        if !self.is_set("listener.security.protocol.map") {
            check_default_protocols(&controller_listener_names, &listeners)?;
        }
        let is_controller_listener = |listener: &Listener| controller_listener_names.contains(&listener.name);
        let (controller_listeners, advertised_listeners): (Vec<_>, Vec<_>) =
            match self.list("advertised.listeners") {
                Some(items) => {
                    let advertised = parse_listeners("advertised.listeners", &items, &protocols)?;
                    check_routable(&advertised)?;
                    advertised.into_iter().partition(is_controller_listener)
                }
                None => (
                    Vec::new(),
                    listeners.iter().filter(|listener| !is_controller_listener(listener)).cloned().collect(),
                ),
            };
        check_advertised_listeners(roles, &advertised_listeners, &listeners)?;
        let voters = self.quorum()?.voters;
        // Source: Kafka `KafkaConfig.effectiveAdvertisedControllerListeners`.
        let advertised = |listener: &Listener| {
            if let Some(explicit) =
                controller_listeners.iter().find(|advertised| advertised.name == listener.name)
            {
                return explicit.clone();
            }
            let is_default = controller_listener_names.first() == Some(&listener.name);
            match voters.iter().find(|voter| voter.id == id).filter(|_| is_default && listener.is_wildcard())
            {
                Some(voter) => Listener { host: voter.host.clone(), port: voter.port, ..listener.clone() },
                None => listener.clone(),
            }
        };
        let advertised_controller_listeners =
            listeners.iter().filter(|listener| is_controller_listener(listener)).map(advertised).collect();
        let log_dirs = self.list("log.dirs").or_else(|| self.list("log.dir")).unwrap_or_default();
        let first_log_dir = log_dirs.first().cloned().unwrap_or_default();
        Ok(NodeConfig {
            id,
            roles,
            rack: self.text("broker.rack"),
            inter_broker_listener: self.inter_broker_listener(&advertised_listeners)?,
            listeners,
            advertised_listeners,
            advertised_controller_listeners,
            controller_listener_names,
            cordoned_log_dirs: self.list("cordoned.log.dirs").unwrap_or_default(),
            metadata_log_dir: self.text("metadata.log.dir").unwrap_or(first_log_dir),
            log_dirs,
            shard_count: u16::try_from(self.int("ottla.shard.count")).ok().filter(|count| *count > 0),
            heartbeat_interval_ms: self.int("broker.heartbeat.interval.ms"),
            session_timeout_ms: self.int("broker.session.timeout.ms"),
            registration_timeout_ms: self.int("initial.broker.registration.timeout.ms"),
            is_controlled_shutdown_enabled: self.boolean("controlled.shutdown.enable"),
            log_dir_failure_timeout_ms: self.long("log.dir.failure.timeout.ms"),
        })
    }

    fn node_id(&self) -> Result<BrokerId, StaticConfigError> {
        let broker_id = self.int("broker.id");
        match self.value("node.id") {
            Some(ConfigValue::Int(id)) if broker_id == -1 || broker_id == id => Ok(BrokerId(id)),
            Some(_) => {
                let reason = "You must set `node.id` to the same value as `broker.id`.";
                Err(StaticConfigError::Conflict(reason.into()))
            }
            None if broker_id >= 0 => Ok(BrokerId(broker_id)),
            None => Err(StaticConfigError::Missing("node.id")),
        }
    }

    fn roles(&self) -> Result<ProcessRoles, StaticConfigError> {
        let roles = self.list("process.roles").ok_or(StaticConfigError::Missing("process.roles"))?;
        let has = |role: &str| roles.iter().any(|item| item == role);
        Ok(ProcessRoles { broker: has("broker"), controller: has("controller") })
    }

    fn inter_broker_listener(&self, advertised: &[Listener]) -> Result<String, StaticConfigError> {
        if let Some(name) = self.text("inter.broker.listener.name") {
            if self.is_set("security.inter.broker.protocol") {
                let reason = "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.";
                return Err(StaticConfigError::Conflict(reason.into()));
            }
            return Ok(name.to_uppercase());
        }
        let protocol = self.text("security.inter.broker.protocol").unwrap_or_default();
        let named = advertised.iter().find(|listener| listener.name == protocol);
        let found = named
            .or_else(|| advertised.iter().find(|listener| listener.security_protocol.name() == protocol));
        Ok(found.map_or(protocol, |listener| listener.name.clone()))
    }

    fn network(&self) -> NetworkConfig {
        // A fixed size turns off the kernel's autotuning, so Kafka's default is not applied.
        let buffer = |key| Some(self.int(key)).filter(|bytes| *bytes >= 0 && self.is_set(key));
        NetworkConfig {
            request_bytes_max: self.int("socket.request.max.bytes"),
            memory_bytes_max: ["queued.max.request.bytes", "ottla.memory.max.bytes"]
                .into_iter()
                .filter_map(|key| u64::try_from(self.long(key)).ok().filter(|bytes| *bytes > 0))
                .min(),
            socket_send_buffer_bytes: buffer("socket.send.buffer.bytes"),
            socket_receive_buffer_bytes: buffer("socket.receive.buffer.bytes"),
            listen_backlog: self.int("socket.listen.backlog.size"),
            connection_idle_ms_max: self.long("connections.max.idle.ms"),
            connections_max: self.int("max.connections"),
            connections_per_ip_max: self.int("max.connections.per.ip"),
            fetch_bytes_max: self.int("fetch.max.bytes"),
            fetch_session_cache_slots: self.int("max.incremental.fetch.session.cache.slots"),
            describe_partitions_max: self.int("max.request.partition.size.limit"),
        }
    }

    fn monitor(&self) -> MonitorConfig {
        MonitorConfig {
            listener: self.text("ottla.http.listener").filter(|address| !address.is_empty()),
            is_default_listener: !self.is_set("ottla.http.listener"),
            allowed_hosts: self.list("ottla.http.allowed.hosts").unwrap_or_default(),
            metrics_need_login: self.boolean("ottla.http.metrics.login.required"),
            is_read_only: self.text("ottla.http.read.only").and_then(|value| value.parse().ok()),
            security_listener: self.text("ottla.http.security.listener.name").map(|it| it.to_uppercase()),
            has_partition_metrics: self.boolean("ottla.metrics.per.partition.enable"),
            interval: Duration::from_millis(self.int("ottla.monitor.interval.ms").unsigned_abs().into()),
            telemetry_bytes_max: self.int("telemetry.max.bytes"),
        }
    }

    fn quotas(&self) -> QuotaConfig {
        let windows = |count, seconds| QuotaWindows {
            count: self.int(count).unsigned_abs(),
            size: Duration::from_secs(self.int(seconds).unsigned_abs().into()),
        };
        QuotaConfig {
            client_windows: windows("quota.window.num", "quota.window.size.seconds"),
            mutation_windows: windows("controller.quota.window.num", "controller.quota.window.size.seconds"),
        }
    }

    fn inter_node(&self) -> InterNodeConfig {
        let millis = |ms: i64| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
        let buffer = "replica.socket.receive.buffer.bytes";
        InterNodeConfig {
            request_timeout: millis(self.int("request.timeout.ms").into()),
            controller_request_timeout: millis(self.int("controller.socket.timeout.ms").into()),
            connection_setup_timeout: millis(self.long("socket.connection.setup.timeout.ms")),
            connection_setup_timeout_max: millis(self.long("socket.connection.setup.timeout.max.ms")),
            fetcher_receive_buffer_bytes: u32::try_from(self.int(buffer))
                .ok()
                .filter(|_| self.is_set(buffer)),
        }
    }

    fn authorizer(&self) -> Result<AuthorizerConfig, StaticConfigError> {
        let is_enabled = self.text("authorizer.class.name").is_some_and(|name| !name.is_empty());
        let listed = self.text("super.users").filter(|_| is_enabled).unwrap_or_default();
        let mut config = AuthorizerConfig {
            is_enabled,
            allows_if_no_acl_found: self.boolean("allow.everyone.if.no.acl.found"),
            has_node_acls: self.boolean("ottla.authorizer.node.acls.enable"),
            ..Default::default()
        };
        for principal in listed.split(';').map(str::trim).filter(|principal| !principal.is_empty()) {
            match principal.split_once(':') {
                Some(("User", name)) => config.super_users.extend([name.to_owned()]),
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
        Ok(config)
    }

    fn delegation_tokens(&self) -> DelegationTokenConfig {
        DelegationTokenConfig {
            secret: match self.value("delegation.token.secret.key") {
                Some(ConfigValue::Password(key)) => TokenSecret::new(&key),
                _ => None,
            },
            lifetime_ms_max: self.long("delegation.token.max.lifetime.ms"),
            renew_period_ms_max: self.long("delegation.token.expiry.time.ms"),
            expiry_check_interval_ms: self.long("delegation.token.expiry.check.interval.ms"),
        }
    }

    fn topics(&self) -> TopicDefaults {
        let num_partitions = self.int("num.partitions");
        let factor = i16::try_from(self.int("default.replication.factor")).unwrap_or(i16::MAX);
        TopicDefaults {
            auto_create: self.boolean("auto.create.topics.enable"),
            delete_enable: self.boolean("delete.topic.enable"),
            num_partitions,
            num_partitions_set: self.is_set("num.partitions").then_some(num_partitions),
            replication_factor: factor,
            has_automatic_replication_factor: INTERNAL_TOPICS
                .map(|topic| self.0.automatic_replication_factor_max(topic).is_some()),
            replication_factor_set: self.is_set("default.replication.factor").then_some(factor),
        }
    }

    fn log_manager(&self) -> LogManagerConfig {
        LogManagerConfig {
            initial_task_delay_ms: self.long("log.initial.task.delay.ms"),
            retention_check_interval_ms: self.long("log.retention.check.interval.ms"),
            recovery_point_checkpoint_interval_ms: self.int("log.flush.offset.checkpoint.interval.ms"),
            log_start_checkpoint_interval_ms: self.int("log.flush.start.offset.checkpoint.interval.ms"),
            high_watermark_checkpoint_interval_ms: self.long("replica.high.watermark.checkpoint.interval.ms"),
            cleaner_enable: self.boolean("log.cleaner.enable"),
            cleaner_threads: self.int("log.cleaner.threads"),
            cleaner_backoff_ms: self.long("log.cleaner.backoff.ms"),
            cleaner_dedupe_buffer_bytes: self.long("log.cleaner.dedupe.buffer.size"),
            cleaner_io_buffer_bytes: self.int("log.cleaner.io.buffer.size"),
            cleaner_load_factor: self.double("log.cleaner.io.buffer.load.factor"),
            cleaner_bytes_per_second_max: self.double("log.cleaner.io.max.bytes.per.second"),
            disk_reserve_bytes: u64::try_from(self.long("ottla.disk.reserve.bytes")).unwrap_or(0),
            journal_file_bytes: self.long("ottla.journal.file.bytes").unsigned_abs(),
            move_bytes_per_second_max: self.long("replica.alter.log.dirs.io.max.bytes.per.second"),
        }
    }

    fn remote_cache_bytes(&self) -> Result<Option<usize>, StaticConfigError> {
        /// A smaller cache has tiny blocks, each of which costs a request to the store.
        const MIN: i64 = 1 << 20;
        match self.long("ottla.remote.cache.bytes") {
            0 => Ok(None),
            bytes @ MIN.. => Ok(usize::try_from(bytes).ok()),
            bytes => Err(StaticConfigError::InvalidValue(format!(
                "Invalid value {bytes} for configuration ottla.remote.cache.bytes: Value must be at least {MIN} \
                 (1 MiB), or 0 for the default"
            ))),
        }
    }

    fn remote_storage(&self) -> Result<RemoteStorageConfig, StaticConfigError> {
        const ENABLE: &str = "remote.log.storage.system.enable";
        const SKIP: &str = "follower.fetch.last.tiered.offset.enable";
        let duration = |key| Duration::from_millis(self.long(key).unsigned_abs());
        let count = |key| self.int(key).unsigned_abs() as usize;
        // A dynamic config must not redirect the records.
        let url = self.0.static_config().get("ottla.remote.storage.url").map(|url| url.trim().to_owned());
        if url.is_some() && self.is_set(ENABLE) && !self.boolean(ENABLE) {
            return Err(StaticConfigError::Conflict(format!(
                "ottla.remote.storage.url enables tiered storage, but {ENABLE} is false; remove one of them"
            )));
        }
        Ok(RemoteStorageConfig {
            is_enabled: RemoteStorageConfig::is_enabled_in(self.0),
            plugin_class: self.text("remote.log.storage.manager.class.name"),
            plugin_prefix: self.text("remote.log.storage.manager.impl.prefix").unwrap_or_default(),
            is_restore_enabled: self.boolean("ottla.remote.storage.restore.enable"),
            call_timeout: duration("ottla.remote.storage.timeout.ms"),
            cache_bytes: self.remote_cache_bytes()?,
            metadata_topic: RemoteMetadataTopicConfig {
                partition_count: self.remote_topic_setting("num.partitions", 1)?.unwrap_or(50),
                replication_factor: self.remote_topic_setting("replication.factor", 1)?,
                isr_size_min: self.remote_topic_setting("min.isr", 1)?,
                retention_ms: self.remote_topic_setting("retention.ms", -1)?.unwrap_or(-1),
            },
            task_interval: duration("remote.log.manager.task.interval.ms"),
            task_backoff: duration("remote.log.manager.task.retry.backoff.ms"),
            task_backoff_max: duration("remote.log.manager.task.retry.backoff.max.ms"),
            task_jitter: self.double("remote.log.manager.task.retry.jitter"),
            upload_delay_max: duration("ottla.remote.upload.delay.max.ms"),
            backup_interval: duration("ottla.remote.backup.interval.ms"),
            copy_threads: count("remote.log.manager.copier.thread.pool.size"),
            expiration_threads: count("remote.log.manager.expiration.thread.pool.size"),
            reader_threads: count("remote.log.reader.threads"),
            pending_reads_max: count("remote.log.reader.max.pending.tasks"),
            copy_bytes_per_second_max: self.long("remote.log.manager.copy.max.bytes.per.second"),
            read_bytes_per_second_max: self.long("remote.log.manager.fetch.max.bytes.per.second"),
            read_wait_max: Duration::from_millis(count("remote.fetch.max.wait.ms") as u64),
            search_timeout: duration("remote.list.offsets.request.timeout.ms"),
            skips_tiered_records: self.boolean(SKIP)
                || (url.is_some() && self.0.set_in(SKIP).next().is_none()),
            url,
        })
    }

    fn remote_topic_setting<T: std::str::FromStr + PartialOrd + std::fmt::Display + Copy>(
        &self,
        name: &str,
        min: T,
    ) -> Result<Option<T>, StaticConfigError> {
        let key = RemoteMetadataTopicConfig::key(self.0, name);
        let Some(text) = self.0.static_config().get(&key) else { return Ok(None) };
        let invalid =
            || format!("Invalid value {text} for configuration {key}: expected a number from {min}");
        let value = text.trim().parse().ok().filter(|value| *value >= min);
        value.map(Some).ok_or_else(|| StaticConfigError::InvalidValue(invalid()))
    }

    fn metadata_log(&self) -> MetadataLogConfig {
        MetadataLogConfig {
            segment_bytes: self.int("metadata.log.segment.bytes"),
            segment_ms: self.long("metadata.log.segment.ms"),
            snapshot_bytes_between: self.long("metadata.log.max.record.bytes.between.snapshots"),
            snapshot_interval_ms: self.long("metadata.log.max.snapshot.interval.ms"),
            retention_bytes: self.long("metadata.max.retention.bytes"),
            retention_ms: self.long("metadata.max.retention.ms"),
            idle_interval_ms: self.int("metadata.max.idle.interval.ms"),
        }
    }

    fn quorum(&self) -> Result<QuorumConfig, StaticConfigError> {
        let voters = self.list("controller.quorum.voters").unwrap_or_default();
        let voters = voters.iter().map(|item| parse_voter(item)).collect::<Result<_, _>>()?;
        Ok(QuorumConfig {
            voters,
            bootstrap_servers: self.list("controller.quorum.bootstrap.servers").unwrap_or_default(),
            auto_join: self.boolean("controller.quorum.auto.join.enable"),
            election_timeout_ms: self.int("controller.quorum.election.timeout.ms"),
            election_backoff_ms_max: self.int("controller.quorum.election.backoff.max.ms"),
            fetch_timeout_ms: self.int("controller.quorum.fetch.timeout.ms"),
            append_linger_ms: self.int("controller.quorum.append.linger.ms"),
            request_timeout_ms: self.int("controller.quorum.request.timeout.ms"),
            retry_backoff_ms: self.int("controller.quorum.retry.backoff.ms"),
            fetch_bytes_max: self.int("controller.quorum.fetch.max.bytes"),
            fetch_snapshot_bytes_max: self.int("controller.quorum.fetch.snapshot.max.bytes"),
        })
    }

    fn replication(&self) -> ReplicationConfig {
        ReplicationConfig {
            lag_ms_max: self.long("replica.lag.time.max.ms"),
            fetch_bytes_max: self.int("replica.fetch.max.bytes"),
            is_fetch_size_fixed: self.is_set("replica.fetch.max.bytes"),
            fetch_wait_ms_max: self.int("replica.fetch.wait.max.ms"),
            fetch_bytes_min: self.int("replica.fetch.min.bytes"),
            fetch_response_bytes_max: self.int("replica.fetch.response.max.bytes"),
            fetch_backoff_ms: self.int("replica.fetch.backoff.ms"),
            throttled_bytes_in_max: self.long("follower.replication.throttled.rate"),
            throttled_bytes_out_max: self.long("leader.replication.throttled.rate"),
            socket_timeout_ms: self.int("replica.socket.timeout.ms"),
            selects_replicas_by_rack: self
                .text("replica.selector.class")
                .is_some_and(|class| class.ends_with("RackAwareReplicaSelector")),
        }
    }

    fn groups(&self) -> GroupCoordinatorConfig {
        GroupCoordinatorConfig {
            offsets_topic_partitions: self.int("offsets.topic.num.partitions"),
            offsets_topic_replication_factor: self.short("offsets.topic.replication.factor"),
            offsets_topic_segment_bytes: self.int("offsets.topic.segment.bytes"),
            offsets_topic_compression_codec: self.int("offsets.topic.compression.codec"),
            offset_metadata_size_max: usize::try_from(self.int("offset.metadata.max.bytes")).unwrap_or(0),
            offsets_retention_ms: i64::from(self.int("offsets.retention.minutes")) * 60_000,
            offsets_retention_check_interval_ms: self.long("offsets.retention.check.interval.ms"),
            offsets_commit_timeout_ms: self.int("offsets.commit.timeout.ms"),
            coordinator_memory_bytes_max: usize::try_from(self.long("ottla.coordinator.memory.max.bytes"))
                .ok()
                .filter(|bytes| *bytes > 0),
            session_timeout_ms_min: self.int("group.min.session.timeout.ms"),
            session_timeout_ms_max: self.int("group.max.session.timeout.ms"),
            initial_rebalance_delay_ms: self.int("group.initial.rebalance.delay.ms"),
            size_max: self.group_size_max("group.max.size"),
        }
    }

    fn consumer_groups(&self) -> ConsumerGroupConfig {
        let protocols = self.list("group.coordinator.rebalance.protocols").unwrap_or_default();
        let assignors = self.list("group.consumer.assignors").unwrap_or_default();
        let migration_policy = self.text("group.consumer.migration.policy").unwrap_or_default();
        ConsumerGroupConfig {
            enable: protocols.iter().any(|protocol| protocol == "consumer"),
            session_timeout_ms: self.bounded(
                "group.consumer.session.timeout.ms",
                "group.consumer.min.session.timeout.ms",
                "group.consumer.max.session.timeout.ms",
            ),
            heartbeat_interval_ms: self.bounded(
                "group.consumer.heartbeat.interval.ms",
                "group.consumer.min.heartbeat.interval.ms",
                "group.consumer.max.heartbeat.interval.ms",
            ),
            assignment_interval_ms: self.bounded(
                "group.consumer.assignment.interval.ms",
                "group.consumer.min.assignment.interval.ms",
                "group.consumer.max.assignment.interval.ms",
            ),
            size_max: self.group_size_max("group.consumer.max.size"),
            assignors: assignors.iter().filter_map(|name| assignor_name(name)).map(str::to_owned).collect(),
            migration_policy: MigrationPolicy::from_name(&migration_policy).unwrap_or_default(),
            regex_refresh_interval_ms: self.int("group.consumer.regex.refresh.interval.ms").into(),
        }
    }

    fn streams_groups(&self) -> StreamsGroupConfig {
        let protocols = self.list("group.coordinator.rebalance.protocols").unwrap_or_default();
        let plugin = self.text("group.streams.topology.description.plugin.class");
        StreamsGroupConfig {
            enable: protocols.iter().any(|protocol| protocol == "streams"),
            session_timeout_ms: self.bounded(
                "group.streams.session.timeout.ms",
                "group.streams.min.session.timeout.ms",
                "group.streams.max.session.timeout.ms",
            ),
            heartbeat_interval_ms: self.bounded(
                "group.streams.heartbeat.interval.ms",
                "group.streams.min.heartbeat.interval.ms",
                "group.streams.max.heartbeat.interval.ms",
            ),
            assignment_interval_ms: self.bounded(
                "group.streams.assignment.interval.ms",
                "group.streams.min.assignment.interval.ms",
                "group.streams.max.assignment.interval.ms",
            ),
            initial_rebalance_delay_ms: self.int("group.streams.initial.rebalance.delay.ms"),
            standby_replicas: self.int("group.streams.num.standby.replicas"),
            standby_replicas_max: self.int("group.streams.max.standby.replicas"),
            task_offset_interval_ms: Bounded {
                default: self.int("group.streams.task.offset.interval.ms"),
                min: self.int("group.streams.min.task.offset.interval.ms"),
                max: i32::MAX,
            },
            acceptable_recovery_lag: self.long("group.streams.acceptable.recovery.lag"),
            stores_topology_descriptions: plugin.is_some_and(|class| !class.is_empty()),
            size_max: self.group_size_max("group.streams.max.size"),
        }
    }

    fn group_size_max(&self, key: &str) -> usize {
        usize::try_from(self.int(key)).unwrap_or(usize::MAX)
    }

    fn bounded(&self, default: &str, min: &str, max: &str) -> Bounded {
        Bounded { default: self.int(default), min: self.int(min), max: self.int(max) }
    }

    fn share_groups(&self) -> ShareGroupConfig {
        ShareGroupConfig {
            session_timeout_ms: self.bounded(
                "group.share.session.timeout.ms",
                "group.share.min.session.timeout.ms",
                "group.share.max.session.timeout.ms",
            ),
            heartbeat_interval_ms: self.bounded(
                "group.share.heartbeat.interval.ms",
                "group.share.min.heartbeat.interval.ms",
                "group.share.max.heartbeat.interval.ms",
            ),
            assignment_interval_ms: self.bounded(
                "group.share.assignment.interval.ms",
                "group.share.min.assignment.interval.ms",
                "group.share.max.assignment.interval.ms",
            ),
            delivery_count_limit: self.bounded(
                "group.share.delivery.count.limit",
                "group.share.min.delivery.count.limit",
                "group.share.max.delivery.count.limit",
            ),
            record_lock_duration_ms: self.bounded(
                "group.share.record.lock.duration.ms",
                "group.share.min.record.lock.duration.ms",
                "group.share.max.record.lock.duration.ms",
            ),
            partition_record_locks: self.bounded(
                "group.share.partition.max.record.locks",
                "group.share.min.partition.max.record.locks",
                "group.share.max.partition.max.record.locks",
            ),
            size_max: self.group_size_max("group.share.max.size"),
            sessions_max: self.int("group.share.max.share.sessions"),
            initialize_retry_interval_ms: self.int("group.share.initialize.retry.interval.ms").into(),
        }
    }

    fn dead_letters(&self) -> DeadLetterConfig {
        DeadLetterConfig {
            creates_topics: self.boolean("errors.deadletterqueue.auto.create.topics.enable"),
            topic_prefix: self.text("errors.deadletterqueue.topic.name.prefix").unwrap_or_default(),
        }
    }

    fn share_coordinator(&self) -> ShareCoordinatorConfig {
        ShareCoordinatorConfig {
            topic_partitions: self.int("share.coordinator.state.topic.num.partitions"),
            topic_replication_factor: self.short("share.coordinator.state.topic.replication.factor"),
            topic_min_isr: self.short("share.coordinator.state.topic.min.isr"),
            topic_segment_bytes: self.int("share.coordinator.state.topic.segment.bytes"),
            topic_compression_codec: self.int("share.coordinator.state.topic.compression.codec"),
            prune_interval_ms: self.int("share.coordinator.state.topic.prune.interval.ms"),
            cold_snapshot_interval_ms: self.int("share.coordinator.cold.partition.snapshot.interval.ms"),
            updates_per_snapshot: self.int("share.coordinator.snapshot.update.records.per.snapshot"),
            write_timeout_ms: self.int("share.coordinator.write.timeout.ms"),
        }
    }

    fn transactions(&self) -> TransactionConfig {
        TransactionConfig {
            topic_partitions: self.int("transaction.state.log.num.partitions"),
            topic_replication_factor: self.short("transaction.state.log.replication.factor"),
            topic_min_isr: self.int("transaction.state.log.min.isr"),
            topic_segment_bytes: self.int("transaction.state.log.segment.bytes"),
            timeout_ms_max: self.int("transaction.max.timeout.ms"),
            transactional_id_expiration_ms: self.int("transactional.id.expiration.ms"),
            abort_timed_out_interval_ms: self
                .int("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            remove_expired_interval_ms: self
                .int("transaction.remove.expired.transaction.cleanup.interval.ms"),
            is_two_phase_commit_enabled: self.boolean("transaction.two.phase.commit.enable"),
            is_partition_verification_enabled: self.boolean("transaction.partition.verification.enable"),
            add_partitions_retry_backoff_ms: self.int("add.partitions.to.txn.retry.backoff.ms"),
            add_partitions_retry_backoff_ms_max: self.int("add.partitions.to.txn.retry.backoff.max.ms"),
            producer_id_expiration_ms: self.int("producer.id.expiration.ms"),
            producer_id_expiration_check_interval_ms: self.int("producer.id.expiration.check.interval.ms"),
        }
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
    let (id, is_voter) = (node.id, quorum.voters.iter().any(|voter| voter.id == node.id));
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
    let unbound = advertised.iter().find(|a| !listeners.iter().any(|listener| listener.name == a.name));
    match unbound {
        Some(listener) => Err(StaticConfigError::Conflict(format!(
            "advertised.listeners listener names must be equal to or a subset of the ones defined in listeners: {}",
            listener.name
        ))),
        None => Ok(()),
    }
}

fn parse_voter(item: &str) -> Result<QuorumVoter, StaticConfigError> {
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
                metadata_log_dir: "/a".into(),
                shard_count: None,
                heartbeat_interval_ms: 2000,
                session_timeout_ms: 9000,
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
