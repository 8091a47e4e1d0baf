//! The requests with which the balancer acts.

use std::collections::BTreeMap;

use ottla_metadata::config::NumberSet;
use ottla_metadata::image::ConfigResource;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::types::{BrokerId, TopicPartition};

/// Timeout of a request to the controller, in milliseconds.
const TIMEOUT_MS: i32 = 10_000;

/// The result of one step. The host sends the requests to any broker, and waits for their responses before
/// the next step. It need not retry: the next step repeats what the metadata does not show.
#[derive(Debug, Default)]
pub struct Requests {
    /// The brokers whose log directories the host must describe, for [`crate::Balancer::on_log_dirs`].
    pub measure: Vec<BrokerId>,
    /// Reassignments to start or to cancel. Each applies only to the state of the partition that was seen.
    pub reassign: Option<AlterPartitionReassignmentsRequest>,
    /// Elections of preferred leaders.
    pub elect: Option<ElectLeadersRequest>,
    /// The change of `ottla.balancer.full.brokers`.
    pub configure: Option<IncrementalAlterConfigsRequest>,
}

impl Requests {
    /// Adds the reassignment of a partition to `replicas`, or its cancellation if `replicas` is `None`. The
    /// request applies only while the partition is in `partition_epoch`.
    pub(crate) fn reassign(
        &mut self,
        partition: &TopicPartition,
        partition_epoch: i32,
        replicas: Option<&[BrokerId]>,
    ) {
        let request = self.reassign.get_or_insert_with(|| AlterPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS,
            allow_replication_factor_change: false,
            ottla_is_planned: true,
            topics: Vec::new(),
        });

        let target = ReassignablePartition {
            partition_index: partition.partition,
            replicas: replicas.map(|replicas| replicas.iter().map(|id| id.0).collect()),
            ottla_partition_epoch: partition_epoch,
        };

        match request.topics.iter_mut().find(|topic| topic.name == *partition.topic) {
            Some(topic) => topic.partitions.push(target),
            None => request
                .topics
                .push(ReassignableTopic { name: partition.topic.to_string(), partitions: vec![target] }),
        }
    }

    /// Sets the request that elects the preferred leaders of `partitions`, or no request if there are none.
    pub(crate) fn elect<'a>(&mut self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        let mut topics = BTreeMap::<&str, Vec<i32>>::new();
        for partition in partitions {
            topics.entry(&partition.topic).or_default().push(partition.partition);
        }
        if topics.is_empty() {
            self.elect = None;
            return;
        }

        let topics = topics
            .into_iter()
            .map(|(topic, partitions)| TopicPartitions { topic: topic.to_owned(), partitions });
        self.elect = Some(ElectLeadersRequest {
            election_type: 0,
            topic_partitions: Some(topics.collect()),
            timeout_ms: TIMEOUT_MS,
        });
    }

    /// Sets the request that stores `brokers` in the cluster's config, or deletes it if there are none.
    pub(crate) fn set_full_brokers(&mut self, brokers: &NumberSet) {
        let config = AlterableConfig {
            name: "ottla.balancer.full.brokers".to_owned(),
            // The operation is SET (0) or DELETE (1).
            config_operation: brokers.is_empty().into(),
            value: (!brokers.is_empty()).then(|| brokers.to_string()),
        };

        let resource_type = ConfigResource::cluster_default().kind.id();
        let resources =
            vec![AlterConfigsResource { resource_type, resource_name: String::new(), configs: vec![config] }];
        self.configure = Some(IncrementalAlterConfigsRequest { resources, validate_only: false });
    }
}
