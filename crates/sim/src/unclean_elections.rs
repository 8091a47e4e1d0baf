//! The unclean elections with which the operator ends the outages that its mistakes have caused.
//!
//! No checker is relaxed for such an election, so the winner must have every acknowledged record.

use ottla_metadata::image::{Candidate, LogCondition, PartitionRegistration};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};

use crate::world::World;

/// The `election_type` of an unclean election.
pub(crate) const UNCLEAN: i8 = 1;

impl World {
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

/// Returns `true` if a partition without eligible replicas has none left to wait for.
pub(crate) fn needs_operator(state: &PartitionRegistration) -> bool {
    let candidates = &state.candidates.members;
    let is_lost = |candidate: &Candidate| candidate.condition == LogCondition::Lost;
    let has_ended = candidates.iter().all(|candidate| candidate.report.is_some() || is_lost(candidate));
    has_ended && (state.last_known_elr.is_empty() || candidates.iter().any(is_lost))
}
