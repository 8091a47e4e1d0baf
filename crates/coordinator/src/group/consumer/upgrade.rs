//! The online upgrade of a classic group, when the first member with the consumer protocol joins it.
//!
//! The classic members keep consuming meanwhile. So each partition that one of them may be consuming starts
//! with that member as its owner, and moves only by reconciliation.
//! Source: KIP-848; Kafka `convertToConsumerGroup`, `ClassicGroupConverter`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::message::Message;
use ottla_protocol::types::TopicId;
use ottla_protocol::wire::Reader;

use super::super::classic::{ClassicGroup, ClassicMemberView};
use super::super::coordinator::{GroupCoordinator, Shared};
use super::super::error::not_found;
use super::super::modern::{FIRST_EPOCH, GroupUpdate, ModernGroup};
use super::super::topics::TopicsView;
use super::change::new_epoch;
use super::change::{MemberMetadata, Partitions};
use super::classic_members::read_subscription;
use super::heartbeat::sorted;
use super::member::{CurrentAssignment, HeldPartitions, MemberState, without_epochs};
use super::{Change, ConsumerGroup, Decision};
use crate::messages::{
    ClassicMemberMetadata, ClassicProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    ErrorCode,
};

/// A classic member with its decoded subscription and last assignment.
struct DecodedMember<'a> {
    view: ClassicMemberView<'a>,
    subscription: ConsumerProtocolSubscription,
    assignment: ConsumerProtocolAssignment,
}

/// The consumer group records of an upgraded classic member.
struct UpgradedMember {
    id: Arc<str>,
    metadata: Arc<MemberMetadata>,
    target: Arc<Partitions>,
    current: Arc<CurrentAssignment>,
}

/// The contents of the consumer group that replaces a classic group.
struct UpgradedGroup {
    members: Vec<UpgradedMember>,
    /// The assignment epoch.
    epoch: i32,
    /// The last classic assignment is not final, so the group needs a new target assignment.
    is_stale: bool,
}

impl GroupCoordinator {
    /// Replaces a classic group with a consumer group, for a joining member.
    pub(super) fn upgrade_group(&mut self, group_id: &str) -> Result<GroupUpdate<ConsumerGroup>, ApiError> {
        let Self { groups, shared, topics, .. } = self;
        let Some(classic) = groups.get_mut::<ClassicGroup>(group_id) else {
            return Err(not_found(String::new()));
        };

        let group = Arc::clone(&classic.id);
        if classic.is_empty() {
            return Ok(self.replace_classic_group(&group));
        }

        // Every check comes before the first change, so that a group that cannot be upgraded goes on as it
        // is.
        classic.check_upgrade(shared)?;
        if classic.has_lost_epochs() {
            // A consumer group must know each member's epoch. The client retries until the next generation.
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
        }
        let upgraded = UpgradedGroup::of(classic, topics)?;

        classic.fail_pending_requests(shared, ErrorCode::REBALANCE_IN_PROGRESS);
        let mut update = self.replace_classic_group(&group);

        let Self { groups, shared, topics, .. } = self;
        let Some(consumer) = groups.get_mut::<ConsumerGroup>(&group) else {
            return Err(not_found(String::new()));
        };
        let mut decision = Decision::new(consumer);
        decision.write_upgraded(&upgraded, topics);
        update.append(decision);

        consumer.resume(shared);
        Ok(update)
    }
}

impl Decision<'_> {
    /// Writes the records of an upgraded group.
    fn write_upgraded(&mut self, upgraded: &UpgradedGroup, topics: &mut TopicsView) {
        for member in &upgraded.members {
            self.apply(Change::Member(Arc::clone(&member.id), Some(Arc::clone(&member.metadata))));
        }

        // The joining member need not bump the epoch: it may replace a static member (KAFKA-21581).
        let hash = self.group.topics_hash(topics);
        let group_epoch = upgraded.epoch.saturating_add(upgraded.is_stale.into());
        self.apply(new_epoch(group_epoch, hash));

        for member in &upgraded.members {
            self.apply(Change::Target(Arc::clone(&member.id), Some(Arc::clone(&member.target))));
        }
        self.apply(Change::TargetEpoch(Some((upgraded.epoch, 0))));

        for member in &upgraded.members {
            self.apply(Change::Current(Arc::clone(&member.id), Some(Arc::clone(&member.current))));
        }
    }
}

impl ClassicGroup {
    /// Checks that the non-empty group may be upgraded. Source: Kafka `validateOnlineUpgrade`.
    fn check_upgrade(&self, shared: &Shared) -> Result<(), ApiError> {
        let config = &shared.config.consumer_groups;
        let metadata_size: usize =
            self.views().map(|member| member.metadata.len() + member.assignment.len()).sum();

        let reason = if !config.migration_policy.is_upgrade_enabled() {
            "online upgrade is disabled"
        } else if !self.is_consumer() {
            "the group does not use the consumer embedded protocol"
        } else if self.member_count() > config.size_max {
            "the group size exceeds the consumer group maximum size"
        } else if metadata_size > shared.journal.decision_size_max() {
            // The records of an upgrade are atomic.
            "its records do not fit one batch"
        } else {
            return Ok(());
        };
        Err(refusal(&self.id, reason))
    }
}

impl UpgradedGroup {
    /// Converts a classic group. Each member's last assignment becomes its target and its current assignment.
    /// Errors: those of [`DecodedMember::new`].
    fn of(group: &ClassicGroup, topics: &TopicsView) -> Result<Self, ApiError> {
        let decoded = group.views().map(|view| DecodedMember::new(&group.id, view));
        let decoded: Vec<_> = decoded.collect::<Result<_, _>>()?;

        let mut claims = Claims { topics, owned: BTreeSet::new() };
        let mut assignments = Vec::new();
        for member in &decoded {
            let assigned = member.assignment.assigned_partitions.iter();
            let assigned = assigned.map(|topic| (&topic.topic, &topic.partitions));
            assignments.push(claims.claim(assigned, member.epoch()));
        }

        let mut members = Vec::new();
        for (member, assigned) in decoded.iter().zip(assignments) {
            // A cooperative leader leaves a moving partition out of every assignment. The member that
            // reported it in its last JoinGroup may still be consuming it, and must revoke it first
            // (KAFKA-21684).
            let reported = member.subscription.owned_partitions.iter();
            let reported = reported.map(|topic| (&topic.topic, &topic.partitions));
            let pending_revocation = claims.claim(reported, member.epoch());
            let state = if pending_revocation.is_empty() {
                MemberState::Stable
            } else {
                MemberState::UnrevokedPartitions
            };

            let current = CurrentAssignment {
                member_epoch: member.epoch(),
                previous_member_epoch: member.epoch(),
                state,
                assigned,
                pending_revocation,
            };

            members.push(UpgradedMember {
                id: Arc::clone(member.view.id),
                metadata: Arc::new(member.metadata()),
                target: Arc::new(without_epochs(&current.assigned)),
                current: Arc::new(current),
            });
        }

        // A new epoch also makes loaded members join again, and so name all of their protocols.
        let is_stale = !group.is_stable()
            || group.has_loaded_member()
            || group.is_exactly_assigned(topics) == Some(false);
        Ok(Self { members, epoch: group.generation().max(FIRST_EPOCH), is_stale })
    }
}

/// The partitions that have an owner so far.
struct Claims<'a> {
    topics: &'a TopicsView,
    owned: BTreeSet<(TopicId, i32)>,
}

impl Claims<'_> {
    /// Returns those of the `wanted` partitions that exist and have no owner yet, and marks them as owned.
    /// `epoch` becomes their assignment epoch.
    ///
    /// A classic assignment may name others: its topic may have been created again with fewer partitions
    /// (KAFKA-21649), and a client's assignor may give a partition to two members (KAFKA-21647).
    fn claim<'a>(
        &mut self,
        wanted: impl Iterator<Item = (&'a String, &'a Vec<i32>)>,
        epoch: i32,
    ) -> HeldPartitions {
        let mut claimed = HeldPartitions::new();
        for (name, partitions) in wanted {
            let Some(topic) = self.topics.topic(name) else { continue };
            for partition in partitions {
                if topic.partitions.contains_key(partition) && self.owned.insert((topic.id, *partition)) {
                    claimed.entry(topic.id).or_default().insert(*partition, epoch);
                }
            }
        }
        claimed
    }
}

impl<'a> DecodedMember<'a> {
    /// Decodes a member of the group `group_id`.
    /// Errors: its assignment or subscription is malformed, or its assignment has user data that would be
    /// lost.
    fn new(group_id: &str, view: ClassicMemberView<'a>) -> Result<Self, ApiError> {
        let malformed = || refusal(group_id, "the embedded consumer protocol is malformed");
        let subscription = read_subscription(&view.metadata).ok_or_else(malformed)?;

        // A member that has never received an assignment has empty bytes.
        let assignment = if view.assignment.is_empty() {
            ConsumerProtocolAssignment::default()
        } else {
            read_assignment(view.assignment).ok_or_else(malformed)?
        };
        if assignment.user_data.as_ref().is_some_and(|data| !data.is_empty()) {
            return Err(refusal(
                group_id,
                "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                 default assignor before re-attempting the upgrade",
            ));
        }

        Ok(Self { view, subscription, assignment })
    }

    /// Returns the member's epoch in the consumer group. That is its generation, which it goes on sending.
    /// It has never received generation 0, and epoch 0 would mark it as joining (KAFKA-21584).
    fn epoch(&self) -> i32 {
        self.view.generation.max(FIRST_EPOCH)
    }

    /// Returns the member's metadata in the consumer group.
    fn metadata(&self) -> MemberMetadata {
        let view = &self.view;
        let protocols = view.protocols.iter().map(|protocol| ClassicProtocol {
            name: protocol.name.clone(),
            metadata: protocol.metadata.clone(),
        });

        MemberMetadata {
            instance_id: view.group_instance_id.map(str::to_owned),
            rack_id: self.subscription.rack_id.clone().filter(|rack| !rack.is_empty()),
            client_id: view.client_id.to_owned(),
            client_host: view.client_host.to_owned(),
            subscribed_topic_names: sorted(&self.subscription.topics)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            subscribed_topic_regex: Some(String::new()),
            rebalance_timeout_ms: view.rebalance_timeout_ms,
            server_assignor: None,
            classic_member_metadata: Some(ClassicMemberMetadata {
                session_timeout_ms: view.session_timeout_ms,
                supported_protocols: protocols.collect(),
            }),
        }
    }
}

/// Returns the error for a member whose group cannot be upgraded.
fn refusal(group_id: &str, reason: &str) -> ApiError {
    not_found(format!("Cannot upgrade classic group {group_id} to consumer group because {reason}."))
}

/// Decodes a consumer's assignment. Returns `None` if it is malformed.
pub(in super::super) fn read_assignment(bytes: &[u8]) -> Option<ConsumerProtocolAssignment> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok()?.min(*ConsumerProtocolAssignment::VERSIONS.end());
    ConsumerProtocolAssignment::decode(&mut reader, version).ok()
}
