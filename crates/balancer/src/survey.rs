//! The facts about a cluster that one step of the balancer needs, from one pass over its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::types::{BrokerId, TopicPartition};

/// The partitions and brokers that need the balancer's attention in one metadata image.
#[derive(Default)]
pub struct Survey<'a> {
    /// Number of partitions of all topics.
    pub partition_count: usize,
    /// The brokers that are not active, each with its number of replicas that are out of sync or have no
    /// leader. A broker without such a replica is not listed. The brokers may be unregistered.
    pub down: BTreeMap<BrokerId, usize>,
    /// The replicas of each active broker that are behind a leader, and are not being added.
    pub lagging: BTreeMap<BrokerId, Vec<(TopicPartition, &'a PartitionRegistration)>>,
    /// The partitions with a reassignment in progress, including those of an operator.
    pub reassigning: Vec<(TopicPartition, &'a PartitionRegistration)>,
    /// The partitions whose preferred replica could lead, and does not.
    pub misled: Vec<TopicPartition>,
}

impl<'a> Survey<'a> {
    pub fn new(image: &'a MetadataImage) -> Self {
        let mut survey = Self::default();
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                let name = || TopicPartition::new(Arc::clone(&topic.name), *index);
                survey.partition_count += 1;

                for id in &partition.replicas {
                    // A replica that is in sync with a leader is neither down nor lagging, even if its broker
                    // is not active, as in a controlled shutdown. Without a leader, the ISR may still name a
                    // broker that is down.
                    if partition.has_leader() && partition.isr.contains(id) {
                        continue;
                    }
                    if !image.cluster.is_active(*id) {
                        *survey.down.entry(*id).or_default() += 1;
                    } else if partition.has_leader() && !partition.adding_replicas.contains(id) {
                        survey.lagging.entry(*id).or_default().push((name(), partition));
                    }
                }

                let preferred = partition.preferred_leader();
                if partition.is_reassigning() {
                    survey.reassigning.push((name(), partition));
                } else if partition.has_leader()
                    && partition.leader != preferred
                    && partition.isr.contains(&preferred)
                {
                    survey.misled.push(name());
                }
            }
        }
        survey
    }
}

/// Returns the state of a partition, if it exists.
pub fn find<'a>(image: &'a MetadataImage, partition: &TopicPartition) -> Option<&'a PartitionRegistration> {
    image.topics.by_name(&partition.topic)?.partition(partition.partition).map(Arc::as_ref)
}
