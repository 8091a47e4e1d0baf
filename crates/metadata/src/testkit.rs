//! A controller whose outcomes are replayed immediately, for the tests of this crate and of the broker.
//!
//! It is built only with the feature `testkit`. Its functions panic instead of returning errors.

use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Feature, Listener};
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, Uuid};

use crate::bootstrap::BootstrapMetadata;
use crate::config::StaticConfig;
use crate::controller::{
    AllowAll, Controller, ControllerConfig, MutationQuota, Outcome, RequestContext, TopicAccess, Unlimited,
};
use crate::features::{MetadataVersion, supported_features};
use crate::image::{ConfigResource, MetadataImage, Provenance, ZOOKEEPER_ROLLBACK_ENABLE};
use crate::record::MetadataRecord;

/// The id of the cluster.
pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

/// An active controller, and the context of its next request.
#[derive(Clone)]
pub struct Scenario {
    /// The controller.
    pub controller: Controller,
    /// The time of the next request.
    pub now: Now,
    /// The random seed of the latest request.
    pub seed: u64,
    /// The version of the next request.
    pub api_version: i16,
    next_offset: Offset,
}

impl Scenario {
    /// Creates a cluster with these unfenced brokers, at the default metadata version.
    pub fn new(brokers: &[i32]) -> Self {
        Self::with_config(brokers, MetadataVersion::DEFAULT, "")
    }

    /// Like [`Self::new`], with a metadata version and static configs.
    pub fn with_config(brokers: &[i32], metadata_version: MetadataVersion, properties: &str) -> Self {
        let static_config = StaticConfig::from_properties(properties).unwrap().into();
        let config = ControllerConfig { static_config, ..Self::config() };
        let now = Now { wall: Timestamp(1), mono: Monotonic(1) };
        let controller = Controller::new(config, &MetadataImage::default(), now);
        let mut scenario = Self { controller, now, seed: 1, api_version: 7, next_offset: Offset::ZERO };
        let bootstrap = BootstrapMetadata::new(metadata_version, &Default::default()).unwrap();
        let outcome = scenario.controller.activate(&bootstrap);
        scenario.append(&outcome.records);
        for id in brokers {
            scenario.register(*id, -1);
            scenario.heartbeat(*id, BrokerHeartbeatRequest::default());
        }
        scenario
    }

    /// Creates a cluster without brokers, as the takeover from ZooKeeper does.
    pub fn taken_over() -> Self {
        let mut scenario = Self::with_config(&[], MetadataVersion::IBP_3_9_IV0, "");
        scenario.store_config(&ConfigResource::cluster_default(), ZOOKEEPER_ROLLBACK_ENABLE, Some("true"));
        scenario
    }

    /// Sets or deletes a config without validation.
    pub fn store_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        let resource_type = resource.kind.id();
        let resource_name = resource.name.to_string();
        let name = name.to_owned();
        let value = value.map(str::to_owned);
        self.append(&[ConfigRecord { resource_type, resource_name, name, value }.into()]);
    }

    /// Returns the image after all replayed records.
    pub fn image(&self) -> &MetadataImage {
        self.controller.image()
    }

    /// Returns the config of a controller without static configs, such as one that takes over.
    pub fn config() -> ControllerConfig {
        ControllerConfig {
            node_id: BrokerId(1),
            cluster_id: CLUSTER_ID.into(),
            static_config: Default::default(),
            quorum_node_ids: vec![BrokerId(1)],
        }
    }

    /// Replays records at the next offsets, as if they had been appended to the log.
    pub fn append(&mut self, records: &[MetadataRecord]) {
        for record in records {
            let at = Provenance {
                last_contained_offset: self.next_offset,
                last_contained_epoch: LeaderEpoch(1),
                last_contained_log_timestamp: self.now.wall,
            };
            self.controller.replay(at, record).unwrap();
            self.next_offset = self.next_offset.next();
        }
    }

    /// Runs `decide` as a principal without restrictions, replays the records, and returns the response.
    pub fn run<R>(
        &mut self,
        decide: impl FnOnce(&mut Controller, &mut RequestContext<'_>) -> Outcome<R>,
    ) -> R {
        self.run_as(&AllowAll, &mut Unlimited, decide)
    }

    /// Like [`Self::run`], with restricted access and a mutation quota.
    pub fn run_as<R>(
        &mut self,
        access: &dyn TopicAccess,
        quota: &mut dyn MutationQuota,
        decide: impl FnOnce(&mut Controller, &mut RequestContext<'_>) -> Outcome<R>,
    ) -> R {
        self.seed += 1;
        let mut context = RequestContext {
            now: self.now,
            seed: self.seed,
            api_version: self.api_version,
            is_forwarded: true,
            access,
            quota,
        };
        let outcome = decide(&mut self.controller, &mut context);
        self.append(&outcome.records);
        outcome.response
    }

    /// Returns a valid registration of the broker `id`.
    pub fn registration(id: i32) -> BrokerRegistrationRequest {
        BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: CLUSTER_ID.into(),
            incarnation_id: Uuid::from_u128(1000 + u128::from(id.unsigned_abs())),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: format!("host{id}"),
                port: 9092,
                security_protocol: 0,
            }],
            features: supported_features()
                .into_iter()
                .map(|(name, range)| Feature {
                    name: name.into(),
                    min_supported_version: range.min,
                    max_supported_version: range.max,
                })
                .collect(),
            rack: None,
            log_dirs: vec![Uuid::from_u128(2000 + u128::from(id.unsigned_abs()))],
            ..Default::default()
        }
    }

    /// Registers a broker and returns the error code.
    pub fn register_with(&mut self, request: &BrokerRegistrationRequest) -> i16 {
        let offset = self.next_offset;
        let response = self.run(|controller, context| controller.register_broker(request, offset, context));
        if response.error_code == 0 {
            self.controller.broker_registered(BrokerId(request.broker_id), self.now.mono);
        }
        response.error_code
    }

    /// Registers a broker and asserts that it succeeds.
    pub fn register(&mut self, id: i32, previous_broker_epoch: i64) {
        let request = BrokerRegistrationRequest { previous_broker_epoch, ..Self::registration(id) };
        assert_eq!(self.register_with(&request), 0);
    }

    /// Sends a heartbeat from a caught-up broker. Returns `(error_code, is_fenced, should_shut_down)`.
    pub fn heartbeat(&mut self, id: i32, request: BrokerHeartbeatRequest) -> (i16, bool, bool) {
        let broker_epoch = self.image().cluster.broker(BrokerId(id)).map_or(-1, |broker| broker.epoch.0);
        let current_metadata_offset = self.next_offset.0;
        let request =
            BrokerHeartbeatRequest { broker_id: id, broker_epoch, current_metadata_offset, ..request };
        let response = self.run(|controller, context| controller.broker_heartbeat(&request, context));
        (response.error_code, response.is_fenced, response.should_shut_down)
    }

    /// Creates topics. Returns the name, error code and message of each, in response order.
    pub fn create(&mut self, topics: Vec<CreatableTopic>) -> Vec<(String, i16, Option<String>)> {
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let response = self.run(|controller, context| controller.create_topics(&request, context));
        let result =
            response.topics.into_iter().map(|topic| (topic.name, topic.error_code, topic.error_message));
        result.collect()
    }

    /// Creates one topic and asserts that it succeeds.
    pub fn create_ok(&mut self, topic: CreatableTopic) {
        let results = self.create(vec![topic]);
        assert_eq!(results[0].1, 0, "{results:?}");
    }

    /// Formats a partition as `leader / isr / elr / last known elr / leader epoch.partition epoch`.
    pub fn partition(&self, topic: &str, index: i32) -> String {
        let topic = self.image().topics.by_name(topic).unwrap();
        let p = topic.partition(index).unwrap();
        let ids = |ids: &[BrokerId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        format!(
            "{} / {} / {} / {} / {}.{}",
            p.leader,
            ids(&p.isr),
            ids(&p.elr),
            ids(&p.last_known_elr),
            p.leader_epoch,
            p.partition_epoch
        )
    }
}

/// Returns a topic whose replicas the controller places.
pub fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

/// Returns a topic with these replicas for each partition.
pub fn assigned(name: &str, replicas: &[&[i32]]) -> CreatableTopic {
    let assignment = |(index, replicas): (usize, &&[i32])| CreatableReplicaAssignment {
        partition_index: i32::try_from(index).unwrap(),
        broker_ids: replicas.to_vec(),
    };
    let assignments = replicas.iter().enumerate().map(assignment).collect();
    CreatableTopic { assignments, ..topic(name, -1, -1) }
}

/// Returns `topic` with these configs.
pub fn with_configs(topic: CreatableTopic, configs: &[(&str, Option<&str>)]) -> CreatableTopic {
    let config = |(name, value): &(&str, Option<&str>)| CreatableTopicConfig {
        name: (*name).into(),
        value: value.map(ToString::to_string),
    };
    CreatableTopic { configs: configs.iter().map(config).collect(), ..topic }
}
