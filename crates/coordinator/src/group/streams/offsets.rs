//! Offset commit validation and tombstones of a streams group.

use std::collections::BTreeMap;

use super::super::modern::{self, Admission};
use super::super::offsets::Committer;
use super::super::topics::TopicsView;
use super::member::Member;
use super::{Change, OwnChange, StreamsGroup, topology};
use crate::host::Record;
use crate::messages::ErrorCode;

impl StreamsGroup {
    /// Returns the partitions that `committer` may commit. Source: Kafka `StreamsGroup.validateOffsetCommit`.
    pub(in super::super) fn admit_commit(
        &self,
        committer: &Committer<'_>,
        api_version: i16,
        topics: &TopicsView,
    ) -> Result<Admission, ErrorCode> {
        modern::admit_commit(&self.members, committer, api_version, |member| self.held(member, topics))
    }

    /// Returns the assignment epoch of each source partition of the member's active tasks, including those
    /// pending revocation.
    fn held(
        &self,
        member: &Member,
        topics: &TopicsView,
    ) -> BTreeMap<(ottla_protocol::types::TopicId, i32), i32> {
        let current = member.current();
        let mut held = BTreeMap::new();
        for subtopology in self.topology.iter().flat_map(|topology| &topology.subtopologies) {
            for topic in topology::sources(subtopology) {
                let id = topics.topic_id(topic);
                // Assigned tasks come last, so that their epochs win.
                for tasks in [&current.pending_revocation.active, &current.assigned.active] {
                    let partitions = tasks.get(&subtopology.subtopology_id).into_iter().flatten();
                    held.extend(partitions.map(|(partition, epoch)| ((id, *partition), *epoch)));
                }
            }
        }
        held
    }

    /// Returns the tombstones of all records of the group, in Kafka's order.
    pub(in super::super) fn tombstones(&self) -> Vec<Record> {
        modern::tombstones(self, [Change::Group(None), Change::Own(OwnChange::Topology(None))])
    }
}
