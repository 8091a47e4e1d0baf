//! Comparison of a classic group's assignments with the partitions that its consumers subscribe to.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;

use super::super::consumer::read_assignment;
use super::super::topics::TopicsView;
use super::ClassicGroup;
use super::record::subscribed_topics;
use crate::messages::{ConsumerProtocolAssignment, JoinGroupRequestProtocol};

/// The assignors of Java's client and of librdkafka. Each gives every subscribed partition one owner. An
/// application's own assignor need not.
const COVERING_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl ClassicGroup {
    /// Returns `true` if the last assignments give each existing partition of the subscribed topics to one of
    /// its subscribers, and contain nothing else. Returns `None` if they or the subscriptions cannot be
    /// decoded.
    pub(in super::super) fn is_exactly_assigned(&self, topics: &TopicsView) -> Option<bool> {
        let mut subscribed = BTreeSet::new();
        let mut assigned = BTreeSet::new();
        let mut is_valid = true;

        for member in self.views() {
            let own_topics = subscribed_topics(&member.metadata)?.into_iter().collect_set();
            let assignment = if member.assignment.is_empty() {
                ConsumerProtocolAssignment::default()
            } else {
                read_assignment(member.assignment)?
            };

            for entry in &assignment.assigned_partitions {
                let topic = if own_topics.contains(&entry.topic) { topics.topic(&entry.topic) } else { None };
                for index in &entry.partitions {
                    is_valid &= topic.is_some_and(|topic| {
                        topic.partitions.contains_key(index) && assigned.insert((topic.id, *index))
                    });
                }
            }
            subscribed.extend(own_topics.into_iter().filter(|name| topics.topic(name).is_some()));
        }

        let existing = subscribed.iter().filter_map(|name| topics.topic(name));
        let partition_count: usize = existing.map(|topic| topic.partitions.len()).sum();
        Some(is_valid && assigned.len() == partition_count)
    }

    /// Returns `true` if the group needs new assignments after the restart of the static member `member_id`,
    /// whose previous process had `protocols_before`.
    ///
    /// The previous process may have owed the group a rebalance: as the leader after a change of the topics,
    /// or as a cooperative member after a revocation. The new process knows nothing of that, and the
    /// partitions would stay without an owner.
    pub(super) fn is_outdated_by_restart(
        &self,
        member_id: &str,
        protocols_before: &[JoinGroupRequestProtocol],
        topics: &TopicsView,
    ) -> bool {
        self.has_covering_assignor()
            && self
                .is_exactly_assigned(topics)
                .is_some_and(|is_exact| !is_exact || self.has_other_topics(member_id, protocols_before))
    }

    /// Returns `true` if `member_id` has resumed the leadership of a stable group whose topics have changed.
    ///
    /// A leader that skips the assignment takes the topics that it sees on its JoinGroup response for the
    /// assigned ones. So it never notices a change while that response was in flight.
    ///
    /// Only its first SyncGroup is checked, because the check decodes the subscriptions of all members.
    pub(super) fn has_leader_missed_change(&self, member_id: &str, topics: &TopicsView) -> bool {
        self.is_stable()
            && self.is_leader(member_id)
            && !self.has_leader_synced
            && self.has_covering_assignor()
            && self.is_exactly_assigned(topics) == Some(false)
    }

    fn has_covering_assignor(&self) -> bool {
        self.is_consumer()
            && self.protocol_name.as_deref().is_some_and(|name| COVERING_ASSIGNORS.contains(&name))
    }

    /// Returns `true` if a consumer's subscription differs from the one in `protocols`. Its metadata also
    /// changes with the partitions that it owns, so only the topics are compared.
    pub(super) fn has_other_topics(&self, member_id: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        let topics = |protocols: &[JoinGroupRequestProtocol]| {
            let selected =
                protocols.iter().find(|protocol| Some(&protocol.name) == self.protocol_name.as_ref())?;
            subscribed_topics(&selected.metadata).map(BTreeSet::from_iter)
        };
        self.is_consumer()
            && self
                .members
                .get(member_id)
                .is_some_and(|member| topics(&member.protocols) != topics(protocols))
    }
}
