//! Mapping of endpoints to partitions, which Kafka Streams uses to route interactive queries.
//! Source: Kafka `EndpointToPartitionsManager`, `StreamsGroup.buildEndpointToPartitions`.

use super::super::topics::TopicsView;
use super::tasks::HeldTasks;
use super::{StreamsGroup, topology};
use crate::messages::{StreamsEndpoint, StreamsEndpointPartitions, StreamsTopicPartition};

impl StreamsGroup {
    /// Returns the partitions of every member that has a user endpoint.
    pub(super) fn partitions_by_endpoint(&self, topics: &TopicsView) -> Vec<StreamsEndpointPartitions> {
        let members = self.members.values().filter_map(|member| {
            let endpoint = member.metadata().user_endpoint.as_ref()?;
            let assigned = &member.current().assigned;
            Some(StreamsEndpointPartitions {
                user_endpoint: StreamsEndpoint { host: endpoint.host.clone(), port: endpoint.port },
                active_partitions: self.partitions_of(&assigned.active, topics),
                standby_partitions: self.partitions_of(&assigned.standby, topics),
            })
        });
        members.collect()
    }

    fn partitions_of(&self, tasks: &HeldTasks, view: &TopicsView) -> Vec<StreamsTopicPartition> {
        let mut partitions = Vec::new();
        for subtopology in self.topology.iter().flat_map(|topology| &topology.subtopologies) {
            let Some(tasks) = tasks.get(&subtopology.subtopology_id) else { continue };
            for name in topology::sources(subtopology) {
                let Some(topic) = view.topic(name) else { continue };
                // A topic may have fewer partitions than the subtopology has tasks.
                let has = |partition: &i32| topic.partitions.contains_key(partition);
                partitions.push(StreamsTopicPartition {
                    topic: name.to_owned(),
                    partitions: tasks.keys().copied().filter(has).collect(),
                });
            }
        }
        partitions
    }
}
