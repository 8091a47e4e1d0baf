//! Online migration between classic and consumer groups. A classic group is upgraded when the first member
//! with the consumer protocol joins, and downgraded when the last such member leaves. Source: KIP-848; Kafka
//! `convertToConsumerGroup`, `convertToClassicGroup`, `ConsumerGroup.fromClassicGroup`,
//! `ClassicGroup.fromConsumerGroup`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::message::Message;
use ottla_protocol::wire::Reader;

use super::super::classic::{ClassicGroup, ClassicMemberView, ConvertedMember};
use super::super::config::GroupConfigs;
use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::error::not_found;
use super::super::modern::GroupUpdate;
use super::super::rebalances::RebalanceEvent;
use super::super::topics::TopicsView;
use super::change::{MemberMetadata, Partitions};
use super::classic_members::{encode_assignment, read_subscription};
use super::heartbeat::sorted;
use super::member::{CurrentAssignment, MemberState};
use super::{Change, ConsumerGroup, Decision};
use crate::journal::{DECISION_SIZE_MAX, RECORD_OVERHEAD};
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

    /// Downgrades the group, because only classic members remain after `leaving` are removed.
    pub(super) fn downgrade_without(
        &mut self,
        group_id: &Arc<str>,
        leaving: &[Arc<str>],
        rebalances: Vec<RebalanceEvent>,
        reply: Option<Reply>,
    ) {
        self.downgrade(GroupUpdate { rebalances, ..GroupUpdate::new(group_id, reply) }, leaving, true);
    }

    /// Downgrades the group after `update`, in which a static classic member has replaced the last member
    /// with the consumer protocol.
    pub(super) fn downgrade_replacing(&mut self, update: GroupUpdate<ConsumerGroup>) {
        let Some(group) = self.groups.get::<ConsumerGroup>(&update.group) else { return };
        let is_stale = group.target.epoch < group.group_epoch;
        self.downgrade(update, &[], is_stale);
    }

    /// Replaces the consumer group with a classic group of the members that are not `leaving`. The tombstones
    /// of the one and the record of the other are added to `update`, so that they are atomic.
    fn downgrade(
        &mut self,
        mut update: GroupUpdate<ConsumerGroup>,
        leaving: &[Arc<str>],
        has_to_rebalance: bool,
    ) {
        let Some(mut consumer) = self.groups.remove::<ConsumerGroup>(&update.group) else { return };
        update.records.append(&mut consumer.tombstones());
        consumer.cancel_timers(&mut self.shared);

        let members = consumer.downgraded_members(leaving, &self.topics);
        let now = self.shared.now.wall;
        let mut classic = ClassicGroup::from_consumer_group(
            Arc::clone(&update.group),
            consumer.group_epoch,
            members,
            now,
            &self.shared.memory,
        );

        update.records.push(classic.to_stored_record());
        update.removed = Some(Box::new(consumer));
        update.is_classic_created = true;

        let record = classic.begin_after_downgrade(&mut self.shared, has_to_rebalance);
        debug_assert!(record.is_none(), "a group with members that have yet to rejoin does not become empty");

        // The group must be in the map first: an oversized decision is rolled back at once.
        self.groups.insert(classic);
        self.write_update(update);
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

impl ConsumerGroup {
    /// Returns `true` if the group is to be downgraded when the members in `leaving` are removed.
    /// Source: Kafka `validateOnlineDowngradeWithFencedMembers`.
    pub(super) fn may_downgrade_without(&self, leaving: &[Arc<str>], config: &GroupConfigs) -> bool {
        let is_classic =
            |id: &Arc<str>| self.members.get(id).is_some_and(|member| member.classic().is_some());
        let leaving_classic = leaving.iter().filter(|id| is_classic(id)).count();
        let remaining = self.members.len().saturating_sub(leaving.len());
        remaining > 0
            && self.classic_count - leaving_classic == remaining
            && config.consumer_groups.migration_policy.is_downgrade_enabled()
            && remaining <= config.groups.size_max
            && self.downgrade_fits_batch(config)
    }

    /// Returns `true` if the records of a downgrade certainly fit one batch. They are atomic, so a larger
    /// group stays a consumer group: the log would reject the downgrade, and with it the removal of the
    /// member, forever.
    fn downgrade_fits_batch(&self, config: &GroupConfigs) -> bool {
        // Lengths, versions and numbers of a record or of a member's entry take less than this many bytes.
        const FIELDS_SIZE: usize = 24;
        let tombstone_size = |name: &str| RECORD_OVERHEAD + FIELDS_SIZE + self.id.len() + name.len();

        // Each member has three tombstones (metadata, target and current assignment), and an entry in the
        // record of the classic group.
        let members = self.members.iter().map(|(id, member)| {
            let metadata = member.metadata();
            let texts = [&metadata.client_id, &metadata.client_host].into_iter().chain(&metadata.instance_id);
            let protocols = member.classic().into_iter().flat_map(|classic| &classic.supported_protocols);
            let subscription =
                protocols.map(|protocol| protocol.name.len() + protocol.metadata.len()).max().unwrap_or(0);
            let target = self.target.members.get(id).into_iter().flat_map(|target| target.values());
            // The names of the assigned topics also occur in the subscription.
            let assignment = subscription + target.map(|partitions| 4 + 4 * partitions.len()).sum::<usize>();
            let entry =
                FIELDS_SIZE + id.len() + texts.map(String::len).sum::<usize>() + subscription + assignment;
            3 * tombstone_size(id) + entry
        });

        let regexes = self.regexes.keys().map(|regex| tombstone_size(regex));
        let size = 5 * tombstone_size("") + members.chain(regexes).sum::<usize>();
        size <= config.batch_size_max.min(DECISION_SIZE_MAX / 2)
    }

    /// Returns `true` if the group is to be downgraded when a classic member takes over `instance_id`.
    /// Source: Kafka `validateOnlineDowngradeWithReplacedMember`.
    pub(super) fn may_downgrade_replacing(&self, instance_id: &str, config: &GroupConfigs) -> bool {
        let replaced = self.static_member(instance_id);
        replaced.is_some_and(|(_, member)| member.classic().is_none())
            && self.classic_count + 1 == self.members.len()
            && config.consumer_groups.migration_policy.is_downgrade_enabled()
            && self.members.len() <= config.groups.size_max
            && self.downgrade_fits_batch(config)
    }

    /// Converts the remaining members, with their target assignments.
    fn downgraded_members(&self, leaving: &[Arc<str>], topics: &TopicsView) -> Vec<ConvertedMember> {
        let leaving = leaving.iter().collect_set();
        let staying = self.members.iter().filter(|(id, _)| !leaving.contains(id));
        let members = staying.filter_map(|(id, member)| {
            let metadata = member.metadata();
            let classic = member.classic()?;
            let first = classic.supported_protocols.first();

            // The assignment is encoded in the version of the member's subscription.
            let subscription = first.map(|protocol| protocol.metadata.clone()).unwrap_or_default();
            let protocols = classic.supported_protocols.iter();
            Some(ConvertedMember {
                id: Arc::clone(id),
                group_instance_id: metadata.instance_id.clone(),
                client_id: metadata.client_id.clone(),
                client_host: metadata.client_host.clone(),
                rebalance_timeout_ms: metadata.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                protocols: protocols
                    .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()))
                    .collect(),
                assignment: encode_assignment(&self.target.get(id), &subscription, topics),
            })
        });
        members.collect()
    }
}
