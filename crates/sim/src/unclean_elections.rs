//! The unclean elections that an operator holds after the faults have ended.
//!
//! A partition whose last leader has lost synced records stays offline on purpose
//! (docs/design/durability.md#election-by-comparison). No checker is relaxed for its election, so the winner
//! must have every acknowledged record.

use ottla_metadata::image::{Candidate, LogCondition, PartitionRegistration};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};

use crate::event::Event;
use crate::kernel::SECOND;
use crate::world::World;

/// The `election_type` of an unclean election.
pub(crate) const UNCLEAN: i8 = 1;

impl World {
    /// Elects a leader for each partition that waits only for an operator, and schedules the next check.
    pub(crate) fn elect_after_lost_logs(&self) {
        self.sim.after(SECOND, Event::ElectAfterLostLogs);

        let is_known = |it: &Candidate| it.report.is_some() || it.condition == LogCondition::Lost;
        self.elect_uncleanly(|state| {
            has_lost_last_leader(state) && state.candidates.members.iter().all(is_known)
        });
    }

    /// Requests an unclean election for each partition that has no eligible replica and `is_selected`.
    pub(crate) fn elect_uncleanly(&self, is_selected: impl Fn(&PartitionRegistration) -> bool) {
        let Some(image) = self.newest_image() else { return };

        for topic in image.topics.iter() {
            let stranded = topic
                .partitions
                .iter()
                .filter(|(_, state)| state.isr.is_empty() && state.elr.is_empty() && is_selected(state));
            let partitions: Vec<_> = stranded.map(|(index, _)| *index).collect();
            if !partitions.is_empty() {
                self.context.history().count("unclean elections requested", 1);
                let topic_partitions =
                    Some(vec![TopicPartitions { topic: topic.name.to_string(), partitions }]);
                self.spawn_request(
                    ElectLeadersRequest { election_type: UNCLEAN, topic_partitions, timeout_ms: 5_000 },
                    drop,
                );
            }
        }
    }
}

/// Returns `true` if the partition's last leader has reported that it lacks synced records.
pub(crate) fn has_lost_last_leader(state: &PartitionRegistration) -> bool {
    // A report of the directory `LOST` also removes the broker from `last_known_elr`.
    let mut lost = state.candidates.members.iter().filter(|it| it.condition == LogCondition::Lost);
    lost.any(|it| state.last_known_elr.iter().all(|id| *id == it.id))
}
