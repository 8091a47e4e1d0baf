//! Replication factors that follow the number of brokers (`ottla.replication.factor.max`,
//! docs/design/membership.md#forming-a-cluster).

use std::collections::BTreeMap;

use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::BrokerId;

use super::Controller;
use super::periodic_tasks::ELECTIONS_PER_ROUND_MAX;
use super::placement::UsableBroker;
use crate::config::{ConfigLayers, ConfigValue, broker_def};
use crate::image::TopicImage;
use crate::node_topics::NODE_TOPICS;
use crate::topic_name::{INTERNAL_TOPICS, REMOTE_LOG_METADATA, SCHEMAS};

/// Returns the names of the topics that gain replicas when brokers join.
fn growing_topics() -> impl Iterator<Item = &'static str> {
    let node_owned = NODE_TOPICS.map(|topic| topic.name);
    INTERNAL_TOPICS.into_iter().chain([REMOTE_LOG_METADATA, SCHEMAS]).chain(node_owned)
}

impl Controller {
    /// Returns the automatic replication factor of `topic`, or `None` if Kafka's keys determine it.
    ///
    /// Offline brokers are counted, so that a topic created during an outage does not get too few replicas.
    /// Cordoned brokers are counted for the same reason, except for a topic that grows after the cordon ends.
    pub(super) fn automatic_replication_factor(&self, topic: &str, layers: &ConfigLayers) -> Option<usize> {
        let max = layers.automatic_replication_factor_max(topic)?;

        // The first broker of a new cluster serves clients a moment before the other seeds have registered.
        let expected = match layers.value(broker_def("ottla.initial.broker.count")?) {
            Some(ConfigValue::Int(count)) => usize::try_from(count).unwrap_or(0),
            _ => 0,
        };
        let missing = expected.saturating_sub(self.latest.cluster.brokers.len());
        let counted = if growing_topics().any(|name| name == topic) {
            self.uncordoned_brokers().count()
        } else {
            self.latest.cluster.brokers.len()
        };
        Some((counted + missing).clamp(1, max))
    }

    /// Returns reassignments that add active brokers to partitions of internal topics with too few replicas.
    /// O(partitions of internal topics).
    pub(super) fn grow_internal_topics(&self) -> Vec<MetadataRecord> {
        let layers = self.layers();
        let mut records = Vec::new();
        for name in growing_topics() {
            if let Some(topic) = self.latest.topics.by_name(name)
                && let Some(factor) = self.automatic_replication_factor(name, &layers)
            {
                self.grow_topic(topic, factor, &mut records);
            }
        }
        records
    }

    /// Adds to `records` the reassignments that raise the partitions of `topic` to `factor` replicas.
    fn grow_topic(&self, topic: &TopicImage, factor: usize, records: &mut Vec<MetadataRecord>) {
        let active: Vec<UsableBroker> =
            self.uncordoned_brokers().filter(|broker| !broker.is_fenced).collect();
        let mut replica_counts: BTreeMap<BrokerId, usize> = BTreeMap::new();
        for id in topic.partitions.values().flat_map(|partition| &partition.replicas) {
            *replica_counts.entry(*id).or_default() += 1;
        }

        // Let a reassignment that an operator started complete first.
        let partitions =
            topic.partitions.iter().filter(|(_, partition)| partition.removing_replicas.is_empty());
        for (index, partition) in partitions {
            let mut replicas = partition.replicas.clone();
            while replicas.len() < factor {
                let shares_rack = |broker: &UsableBroker| {
                    let mut holders = replicas.iter().filter_map(|id| self.latest.cluster.broker(*id));
                    holders.any(|holder| holder.rack == broker.rack)
                };

                // Prefer a rack without a replica, and then the broker with the fewest replicas of this
                // topic.
                let candidates = active.iter().filter(|broker| !replicas.contains(&broker.id));
                let best = candidates
                    .min_by_key(|broker| (shares_rack(broker), replica_counts.get(&broker.id).copied()));
                let Some(best) = best else { break };

                *replica_counts.entry(best.id).or_default() += 1;
                replicas.push(best.id);
            }

            // Replaying the records schedules another round, which continues with the remaining partitions.
            if replicas.len() > partition.replicas.len() && records.len() < ELECTIONS_PER_ROUND_MAX {
                let target: Vec<i32> = replicas.iter().map(|id| id.0).collect();
                records.extend(self.change_reassignment(topic, *index, partition, &target));
            }
        }
    }
}
