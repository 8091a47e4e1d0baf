//! The replication state of partitions according to a metadata image.

use ottla_metadata::image::{ConfigResource, MetadataImage, PartitionRegistration, TopicImage};

use crate::sources::Sources;

/// An image, with the default of `min.insync.replicas` that it lacks.
#[derive(Clone, Copy)]
pub(crate) struct Replication<'a> {
    pub image: &'a MetadataImage,
    pub default_min_isr: usize,
}

/// One partition, with its topic's `min.insync.replicas`.
#[derive(Clone, Copy)]
pub(crate) struct PartitionState<'a> {
    pub index: i32,
    pub registration: &'a PartitionRegistration,
    /// The effective minimum, which is at most the number of replicas. Source: Kafka
    /// `Partition.effectiveMinIsr`.
    pub min_isr: usize,
}

impl<'a> Replication<'a> {
    /// Wraps `image`, with this node's default for topics without their own `min.insync.replicas`.
    pub fn new(sources: &Sources, image: &'a MetadataImage) -> Self {
        let dynamic = sources.config_resolver.broker(image);
        let default = dynamic.as_ref().unwrap_or(&sources.config).topic_config.min_insync_replicas;
        Self { image, default_min_isr: usize::try_from(default).unwrap_or(1) }
    }

    /// Returns the partitions of a topic, by index.
    pub fn partitions(self, topic: &'a TopicImage) -> impl Iterator<Item = PartitionState<'a>> {
        let overrides = self.image.configs.get(&ConfigResource::topic(&topic.name));
        let own = overrides.and_then(|it| it.get("min.insync.replicas")?.trim().parse().ok());
        let configured: usize = own.unwrap_or(self.default_min_isr);
        topic.partitions.iter().map(move |(index, registration)| PartitionState {
            index: *index,
            registration,
            min_isr: configured.min(registration.replicas.len()),
        })
    }

    /// Returns the partitions for which `applies` returns `true`, in the topics for which `is_visible` does.
    pub fn select(
        self,
        applies: impl Fn(PartitionState<'_>) -> bool + Copy,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&'a TopicImage, PartitionState<'a>)> {
        // A healthy topic needs no look at the ACLs.
        let topics = self.image.topics.iter().map(|topic| &**topic);
        let affected =
            topics.filter(move |topic| self.partitions(topic).any(applies) && is_visible(&topic.name));
        affected.flat_map(move |topic| {
            self.partitions(topic).filter(move |it| applies(*it)).map(move |it| (topic, it))
        })
    }
}

impl PartitionState<'_> {
    /// Returns the number of replicas, without those that a reassignment is adding.
    pub fn replication_factor(self) -> usize {
        self.registration.replicas.len().saturating_sub(self.registration.adding_replicas.len())
    }

    pub fn is_offline(self) -> bool {
        !self.registration.has_leader()
    }

    /// Returns `true` if the partition has a leader, and an ISR smaller than its replication factor. Source:
    /// Kafka `Partition.isUnderReplicated`.
    pub fn is_under_replicated(self) -> bool {
        !self.is_offline() && self.registration.isr.len() < self.replication_factor()
    }

    /// Returns `true` if the partition has a leader that rejects writes with `acks=all`.
    pub fn is_under_min_isr(self) -> bool {
        !self.is_offline() && self.registration.isr.len() < self.min_isr
    }

    pub fn is_at_min_isr(self) -> bool {
        !self.is_offline() && self.registration.isr.len() == self.min_isr
    }
}
