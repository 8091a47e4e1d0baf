//! The check that a broker doubts a log only after a fault that can damage one.
//!
//! A false alarm makes an election wait, or prefer another replica. Clients notice that only if a second
//! fault hits that replica at the same time, which few seeds have.

use ottla_metadata::image::{LogCondition, MetadataImage, PartitionRegistration};
use ottla_protocol::types::{BrokerId, DirectoryId, PartitionId};

use crate::history::History;
use crate::machine::broker_id;
use crate::world::World;

impl World {
    /// Checks that no node without a loss has cast doubt on a replica between two images.
    pub(crate) fn check_alarms(&self, before: &MetadataImage, after: &MetadataImage, history: &mut History) {
        // In the other profiles, operators and the trash take logs away too.
        if !self.sim.is_small {
            return;
        }

        let undamaged =
            self.present().filter(|(_, machine)| !machine.has_lost_data && !machine.had_disk_fault);
        for broker in undamaged.map(|(index, _)| broker_id(index)) {
            for topic in after.topics.iter() {
                for (index, partition) in &topic.partitions {
                    let earlier =
                        before.topics.partition(PartitionId { topic_id: topic.id, partition: *index });
                    let was_trusted = earlier.is_some_and(|earlier| !is_doubted(earlier, broker));
                    if was_trusted && is_doubted(partition, broker) {
                        let detail = format!("{}-{index} on broker {broker}: {partition:?}", topic.name);
                        history.fail("only a damaged log is doubted", detail);
                    }
                }
            }
        }
    }
}

fn is_doubted(partition: &PartitionRegistration, broker: BrokerId) -> bool {
    let is_withdrawn =
        matches!(partition.directory(broker), Some(DirectoryId::LOST | DirectoryId::UNASSIGNED));
    let candidate = partition.candidates.get(broker);
    is_withdrawn || candidate.is_some_and(|candidate| candidate.condition >= LogCondition::Unknown)
}
