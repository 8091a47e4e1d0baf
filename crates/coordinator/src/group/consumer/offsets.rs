//! Offset commit validation and tombstones of a consumer group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;

use super::super::modern::{self, Admission};
use super::super::offsets::Committer;
use super::member::{HeldPartitions, Member};
use super::{Change, ConsumerGroup, OwnChange};
use crate::host::Record;
use crate::messages::ErrorCode;

impl ConsumerGroup {
    /// Returns the partitions that `committer` may commit. Source: Kafka
    /// `ConsumerGroup.validateOffsetCommit`.
    pub(in super::super) fn admit_commit(
        &self,
        committer: &Committer<'_>,
        api_version: i16,
    ) -> Result<Admission, ErrorCode> {
        modern::admit_commit(&self.members, committer, api_version, held)
    }

    /// Returns the tombstones of all records of the group, in Kafka's order.
    pub(in super::super) fn tombstones(&self) -> Vec<Record> {
        let regexes = self.regexes.keys().map(|regex| OwnChange::Regex(Arc::clone(regex), None));
        let own = regexes.chain([OwnChange::SubscriptionMetadata(false)]).map(Change::Own);
        modern::tombstones(self, own.chain([Change::Group(None)]))
    }
}

/// Returns the assignment epoch of each partition that the member owns, including those pending revocation.
fn held(member: &Member) -> BTreeMap<(TopicId, i32), i32> {
    let flat = |held: &HeldPartitions| -> Vec<((TopicId, i32), i32)> {
        let flat = held.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, epoch)| ((*topic, *partition), *epoch))
        });
        flat.collect()
    };
    let current = member.current();
    let mut all = flat(&current.pending_revocation).into_iter().collect_map();
    all.extend(flat(&current.assigned));
    all
}
