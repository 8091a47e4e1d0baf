//! The replication state of partitions according to a metadata image.

use ottla_metadata::config::min_isr::MinIsr;
use ottla_metadata::image::{
    BrokerRegistration, CORDONED_BROKERS, ConfigResource, LeaderRecoveryState, MetadataImage, TopicImage,
};
use ottla_metadata::topic_name;
use ottla_protocol::collect::CollectTree;
use ottla_reports::health::{Broker, BrokerState, Partition, Quorum, Snapshot, Topic};

use crate::sources::Sources;

/// An image, with the default of `min.insync.replicas` that it lacks.
#[derive(Clone, Copy)]
pub(crate) struct Replication<'a> {
    pub image: &'a MetadataImage,
    pub default_min_isr: MinIsr,
}

impl<'a> Replication<'a> {
    /// Wraps `image`, with this node's default for topics without their own `min.insync.replicas`.
    pub fn new(sources: &Sources, image: &'a MetadataImage) -> Self {
        let dynamic = sources.config_resolver.broker(image);
        Self { image, default_min_isr: dynamic.as_ref().unwrap_or(&sources.config).topics.min_isr }
    }

    /// Returns the partitions of a topic, by index.
    pub fn partitions(self, topic: &'a TopicImage) -> impl Iterator<Item = Partition<'a>> {
        let overrides = self.image.configs.get_or_empty(&ConfigResource::topic(&topic.name));
        let min_isr = self.default_min_isr.of_topic(&topic.name, &overrides);
        topic.partitions.iter().map(move |(index, registration)| Partition {
            index: *index,
            leader: registration.has_leader().then_some(registration.leader),
            replicas: &registration.replicas,
            isr: &registration.isr,
            adding: &registration.adding_replicas,
            is_reassigning: registration.is_reassigning(),
            is_recovering: registration.leader_recovery_state != LeaderRecoveryState::Recovered,
            configured_min_isr: min_isr.of_partition(registration),
        })
    }

    /// Returns the cluster as the image shows it, without disks and configs. O(partitions).
    pub fn snapshot(self, quorum: Quorum, is_visible: &'a dyn Fn(&str) -> bool) -> Snapshot<'a> {
        let cordoned = self.image.configs.listed_brokers(CORDONED_BROKERS);
        let maintenance = crate::balancer::brokers_in_maintenance(self.image);
        let broker = |registration: &BrokerRegistration| Broker {
            state: match (registration.fenced, registration.in_controlled_shutdown) {
                (true, has_shut_down) => BrokerState::Fenced { has_shut_down: Some(has_shut_down) },
                (false, true) => BrokerState::ShuttingDown,
                (false, false) => BrokerState::Up,
            },
            is_cordoned: !registration.has_uncordoned_dir() || cordoned.contains(registration.id.0),
            is_in_maintenance: maintenance.contains(registration.id.0),
            rack: registration.rack.as_deref().map(str::to_owned),
            ..Broker::default()
        };

        let topic = |topic: &'a TopicImage| Topic {
            name: &topic.name,
            is_internal: topic_name::is_listed_as_internal(&topic.name),
            partitions: self.partitions(topic).collect(),
        };

        Snapshot {
            brokers: self
                .image
                .cluster
                .brokers
                .values()
                .map(|registration| (registration.id, broker(registration)))
                .collect_map(),
            quorum,
            topics: self.image.topics.iter().map(|image| topic(image)).collect(),
            has_share_groups: self.image.features.level("share.version") > 0,
            is_visible,
        }
    }
}
