//! The invariants of the controller's own decisions.
//!
//! The state that they start from may have been written by Apache Kafka, and clients choose the requests. So
//! these are debug assertions, which stop the simulator and the tests, and never a node in production.

use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::types::{BrokerId, PartitionId, TopicId};

use super::Controller;
use crate::image::PartitionRegistration;

impl Controller {
    /// Asserts that this controller may write `record`. Call it before the record is replayed.
    pub fn assert_may_write(&self, record: &MetadataRecord) {
        let image = &self.latest;
        match record {
            MetadataRecord::RegisterBroker(broker) => {
                let previous = image.cluster.broker(BrokerId(broker.broker_id));
                debug_assert!(
                    previous.is_none_or(|previous| {
                        previous.epoch.0 < broker.broker_epoch
                            || previous.incarnation_id == broker.incarnation_id
                    }),
                    "a new incarnation gets a higher broker epoch: {record:?}"
                );
            }
            MetadataRecord::ProducerIds(block) => debug_assert!(
                image.producer_ids.next_producer_id.is_none_or(|next| next.0 < block.next_producer_id),
                "producer ids are never allocated twice: {record:?}"
            ),
            MetadataRecord::Topic(topic) => debug_assert!(
                image.topics.by_name(&topic.name).is_none()
                    && image.topics.by_id(TopicId(topic.topic_id)).is_none(),
                "a new topic has a new name and id: {record:?}"
            ),
            _ => {}
        }
    }

    /// Asserts the invariants of the partition that `record` has changed. Call it after the record is
    /// replayed.
    pub fn assert_written(&self, record: &MetadataRecord) {
        let (topic_id, partition) = match record {
            MetadataRecord::Partition(record) => (record.topic_id, record.partition_id),
            MetadataRecord::PartitionChange(record) => (record.topic_id, record.partition_id),
            _ => return,
        };
        if cfg!(debug_assertions)
            && let Some(partition) =
                self.latest.topics.partition(PartitionId { topic_id: TopicId(topic_id), partition })
        {
            assert_valid(partition);
        }
    }
}

fn assert_valid(partition: &PartitionRegistration) {
    let PartitionRegistration { replicas, isr, elr, leader, adding_replicas, removing_replicas, .. } =
        partition;
    let is_set = |ids: &[BrokerId]| ids.iter().enumerate().all(|(index, id)| !ids[..index].contains(id));
    let are_replicas = |ids: &[BrokerId]| is_set(ids) && ids.iter().all(|id| replicas.contains(id));

    assert!(!replicas.is_empty() && is_set(replicas), "the replicas are distinct: {partition:?}");
    assert!(are_replicas(isr), "the ISR consists of replicas: {partition:?}");
    assert!(!partition.has_leader() || isr.contains(leader), "the leader is in the ISR: {partition:?}");
    assert!(
        is_set(elr) && elr.iter().all(|id| !isr.contains(id)),
        "the ELR is outside the ISR: {partition:?}"
    );
    let candidates: Vec<_> = partition.candidates.with_others().map(|candidate| candidate.id).collect();
    assert!(
        are_replicas(&candidates) && candidates.iter().all(|id| !isr.contains(id) && !elr.contains(id)),
        "the candidates are replicas outside the ISR and the ELR: {partition:?}"
    );
    assert!(
        isr.is_empty() || partition.candidates.others.is_empty(),
        "a leader voids the reports: {partition:?}"
    );
    assert!(
        are_replicas(adding_replicas) && are_replicas(removing_replicas),
        "only replicas move: {partition:?}"
    );
    assert!(
        adding_replicas.iter().all(|id| !removing_replicas.contains(id)),
        "no replica is added and removed: {partition:?}"
    );
}
