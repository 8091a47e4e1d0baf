//! The online upgrade of a classic group, when the first member with the consumer protocol joins it.
//! Source: KIP-848; Kafka `convertToConsumerGroup`, `ClassicGroupConverter`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::Message;
use ottla_protocol::wire::Reader;

use super::super::classic::{ClassicGroup, ClassicMemberView};
use super::super::config::GroupConfigs;
use super::super::coordinator::GroupCoordinator;
use super::super::error::not_found;
use super::super::modern::GroupUpdate;
use super::super::topics::TopicsView;
use super::change::{MemberMetadata, Partitions};
use super::classic_members::read_subscription;
use super::heartbeat::sorted;
use super::member::{CurrentAssignment, MemberState};
use super::{Change, ConsumerGroup, Decision};
use crate::messages::{ClassicMemberMetadata, ClassicProtocol, ConsumerProtocolAssignment, ErrorCode};

/// The consumer group records of an upgraded classic member.
struct UpgradedMember {
    id: Arc<str>,
    metadata: Arc<MemberMetadata>,
    target: Arc<Partitions>,
    current: Arc<CurrentAssignment>,
}

impl GroupCoordinator {
    /// Replaces a classic group with a consumer group, for a joining member.
    pub(super) fn upgrade_group(&mut self, group_id: &str) -> Result<GroupUpdate<ConsumerGroup>, ApiError> {
        let Self { groups, shared, topics, .. } = self;
        let Some(classic) = groups.get_mut::<ClassicGroup>(group_id) else {
            return Err(not_found(String::new()));
        };

        let group = Arc::clone(&classic.id);
        let mut members = Vec::new();
        let generation = classic.generation();
        if !classic.is_empty() {
            classic.check_upgrade(&shared.config)?;

            // The records of an upgrade are atomic, so they must fit one batch. Every check comes before the
            // first change, so that a group that cannot be upgraded goes on as it is.
            let metadata_size: usize =
                classic.views().map(|member| member.metadata.len() + member.assignment.len()).sum();
            if metadata_size > shared.journal.decision_size_max() {
                return Err(not_found(format!(
                    "Cannot upgrade classic group {group} to consumer group because its records do not fit one batch."
                )));
            }

            members = upgraded_members(classic, topics)?;
            classic.fail_pending_requests(shared, ErrorCode::REBALANCE_IN_PROGRESS);
        }

        let mut update = self.replace_classic_group(&group);
        if members.is_empty() {
            return Ok(update);
        }

        let Self { groups, shared, topics, .. } = self;
        let Some(consumer) = groups.get_mut::<ConsumerGroup>(&group) else {
            return Err(not_found(String::new()));
        };
        let mut decision = Decision::new(consumer);
        decision.write_upgraded(&members, generation, topics);
        update.append(decision);

        // The members now have the sessions of a consumer group, with the timeouts that they had before.
        for member in &members {
            let timeout_ms = member.metadata.classic_member_metadata.as_ref();
            let timeout_ms = timeout_ms.map_or(0, |classic| classic.session_timeout_ms);
            consumer.arm_session_timer(shared, &member.id, timeout_ms);
        }
        Ok(update)
    }
}

impl Decision<'_> {
    /// Writes the records of an upgraded group. The generation becomes the group epoch, the assignment epoch
    /// and every member's epoch, so the group is stable and no partition moves.
    fn write_upgraded(&mut self, members: &[UpgradedMember], generation: i32, topics: &mut TopicsView) {
        for member in members {
            self.apply(Change::Member(Arc::clone(&member.id), Some(Arc::clone(&member.metadata))));
        }
        let hash = self.group.topics_hash(topics);
        self.apply(Change::Group(Some((generation, hash))));
        for member in members {
            self.apply(Change::Target(Arc::clone(&member.id), Some(Arc::clone(&member.target))));
        }
        self.apply(Change::TargetEpoch(Some((generation, 0))));
        for member in members {
            self.apply(Change::Current(Arc::clone(&member.id), Some(Arc::clone(&member.current))));
        }
    }
}

impl ClassicGroup {
    /// Checks that the non-empty group may be upgraded. Source: Kafka `validateOnlineUpgrade`.
    fn check_upgrade(&self, config: &GroupConfigs) -> Result<(), ApiError> {
        let reject = |why: &str| {
            let id = &self.id;
            Err(not_found(format!("Cannot upgrade classic group {id} to consumer group because {why}.")))
        };
        if !config.consumer_groups.migration_policy.is_upgrade_enabled() {
            reject("online upgrade is disabled")
        } else if !self.is_consumer() {
            reject("the group does not use the consumer embedded protocol")
        } else if self.member_count() > config.consumer_groups.size_max {
            reject("the group size exceeds the consumer group maximum size")
        } else {
            Ok(())
        }
    }
}

/// Converts the members of a classic group, with the assignments of its last generation.
/// Errors: an assignment or subscription cannot be decoded, or an assignment has user data that would be
/// lost.
fn upgraded_members(group: &ClassicGroup, topics: &TopicsView) -> Result<Vec<UpgradedMember>, ApiError> {
    group.views().map(|member| upgraded_member(group, &member, topics)).collect()
}

/// Converts one member. Its last assignment becomes both its target and its current assignment.
fn upgraded_member(
    group: &ClassicGroup,
    member: &ClassicMemberView<'_>,
    topics: &TopicsView,
) -> Result<UpgradedMember, ApiError> {
    let reject = |why: &str| {
        let id = &group.id;
        not_found(format!("Cannot upgrade classic group {id} to consumer group because {why}."))
    };
    const MALFORMED: &str = "the embedded consumer protocol is malformed";

    let generation = group.generation();
    let subscription = read_subscription(&member.metadata).ok_or_else(|| reject(MALFORMED))?;

    // A member that has never received an assignment has empty bytes.
    let target = if member.assignment.is_empty() {
        Partitions::new()
    } else {
        let assignment = read_assignment(member.assignment).ok_or_else(|| reject(MALFORMED))?;
        if assignment.user_data.is_some_and(|data| !data.is_empty()) {
            return Err(reject(
                "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                 default assignor before re-attempting the upgrade",
            ));
        }

        // A consumer group identifies topics by id, so those that no longer exist are dropped.
        let assigned =
            assignment.assigned_partitions.into_iter().filter(|topic| !topic.partitions.is_empty());
        let assigned = assigned.filter_map(|assigned| {
            Some((topics.topic(&assigned.topic)?.id, assigned.partitions.into_iter().collect()))
        });
        assigned.collect_map()
    };

    let with_epoch = |partitions: &BTreeSet<i32>| -> BTreeMap<i32, i32> {
        partitions.iter().map(|partition| (*partition, generation)).collect()
    };
    let current = CurrentAssignment {
        member_epoch: generation,
        previous_member_epoch: generation,
        state: MemberState::Stable,
        assigned: target.iter().map(|(topic, partitions)| (*topic, with_epoch(partitions))).collect_map(),
        pending_revocation: BTreeMap::new(),
    };

    let protocols = member
        .protocols
        .iter()
        .map(|protocol| ClassicProtocol { name: protocol.name.clone(), metadata: protocol.metadata.clone() });
    let metadata = MemberMetadata {
        instance_id: member.group_instance_id.map(str::to_owned),
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.to_owned(),
        client_host: member.client_host.to_owned(),
        subscribed_topic_names: sorted(&subscription.topics).into_iter().map(str::to_owned).collect(),
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
    };

    Ok(UpgradedMember {
        id: Arc::clone(member.id),
        metadata: Arc::new(metadata),
        target: Arc::new(target),
        current: Arc::new(current),
    })
}

/// Decodes a consumer's assignment. Returns `None` if it is malformed.
pub(in super::super) fn read_assignment(bytes: &[u8]) -> Option<ConsumerProtocolAssignment> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().ok()?.min(*ConsumerProtocolAssignment::VERSIONS.end());
    ConsumerProtocolAssignment::decode(&mut reader, version).ok()
}
