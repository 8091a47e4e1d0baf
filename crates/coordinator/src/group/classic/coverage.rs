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

/// The relation between the assignments and the existing partitions of the subscribed topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Coverage {
    /// Each partition has one owner, which subscribes to its topic.
    Exact,
    /// The same, but the assignments also name partitions that do not exist.
    Surplus,
    /// A partition has no owner, two owners, or one that does not subscribe to its topic.
    Wrong,
}

impl ClassicGroup {
    /// Returns the coverage of the last assignments, or `None` if they or the subscriptions cannot be
    /// decoded.
    pub(in super::super) fn coverage(&self, topics: &TopicsView) -> Option<Coverage> {
        let mut subscribed = BTreeSet::new();
        let mut assigned = BTreeSet::new();
        let mut has_surplus = false;
        let mut is_wrong = false;

        for member in self.views() {
            let own_topics = subscribed_topics(&member.metadata)?.into_iter().collect_set();
            let assignment = if member.assignment.is_empty() {
                ConsumerProtocolAssignment::default()
            } else {
                read_assignment(member.assignment)?
            };

            for entry in &assignment.assigned_partitions {
                let topic = topics.topic(&entry.topic);
                let is_subscribed = own_topics.contains(&entry.topic);
                for index in &entry.partitions {
                    match topic.filter(|topic| topic.partitions.contains_key(index)) {
                        Some(topic) => is_wrong |= !assigned.insert((topic.id, *index)) || !is_subscribed,
                        None => has_surplus = true,
                    }
                }
            }
            subscribed.extend(own_topics.into_iter().filter(|name| topics.topic(name).is_some()));
        }

        let existing = subscribed.iter().filter_map(|name| topics.topic(name));
        let partition_count: usize = existing.map(|topic| topic.partitions.len()).sum();
        Some(if is_wrong || assigned.len() != partition_count {
            Coverage::Wrong
        } else if has_surplus {
            Coverage::Surplus
        } else {
            Coverage::Exact
        })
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
        match self.promised_coverage(topics) {
            Some(Coverage::Exact) => self.has_other_topics(member_id, protocols_before),
            Some(Coverage::Surplus | Coverage::Wrong) => true,
            None => false,
        }
    }

    /// Returns `true` if `member_id` has resumed the leadership of a stable group whose topics have changed.
    ///
    /// A leader that skips the assignment takes the topics that it sees on its JoinGroup response for the
    /// assigned ones. So it never notices a change while that response was in flight.
    pub(super) fn has_leader_missed_change(&self, member_id: &str, topics: &TopicsView) -> bool {
        self.is_stable()
            && self.is_leader(member_id)
            && self.promised_coverage(topics).is_some_and(|coverage| coverage != Coverage::Exact)
    }

    /// Like [`Self::coverage`], but also `None` unless the group's assignor promises an exact one.
    fn promised_coverage(&self, topics: &TopicsView) -> Option<Coverage> {
        let assignor = self.protocol_name.as_deref()?;
        if self.is_consumer() && COVERING_ASSIGNORS.contains(&assignor) {
            self.coverage(topics)
        } else {
            None
        }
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
