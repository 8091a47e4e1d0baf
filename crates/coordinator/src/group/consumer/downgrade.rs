//! The online downgrade of a consumer group, when the last member with the consumer protocol leaves it.
//! Source: KIP-848; Kafka `convertToClassicGroup`, `ClassicGroup.fromConsumerGroup`.

use std::sync::Arc;

use ottla_protocol::collect::CollectTree;

use super::super::classic::{ClassicGroup, ConvertedMember, SKIP_ASSIGNMENT_FROM};
use super::super::config::GroupConfigs;
use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::GroupResponse;
use super::super::modern::GroupUpdate;
use super::super::rebalances::RebalanceEvent;
use super::super::topics::TopicsView;
use super::classic_members::encode_assignment;
use super::{ConsumerGroup, ConsumerState};
use crate::journal::{DECISION_SIZE_MAX, RECORD_OVERHEAD};

impl GroupCoordinator {
    /// Downgrades the group, because only classic members remain after `leaving` are removed.
    pub(super) fn downgrade_without(
        &mut self,
        group_id: &Arc<str>,
        leaving: &[Arc<str>],
        rebalances: Vec<RebalanceEvent>,
        reply: Option<Reply>,
    ) {
        self.downgrade(GroupUpdate { rebalances, ..GroupUpdate::new(group_id, reply) }, leaving, None);
    }

    /// Downgrades the group after `update`, in which the static classic member `member_id` has replaced the
    /// last member with the consumer protocol. `api_version` is that of its JoinGroup.
    pub(super) fn downgrade_replacing(
        &mut self,
        update: GroupUpdate<ConsumerGroup>,
        member_id: &Arc<str>,
        api_version: i16,
    ) {
        let Some(group) = self.groups.get::<ConsumerGroup>(&update.group) else { return };

        // A classic group hands out its assignments without waiting for revocations. It also needs a leader
        // that knows of its role, because only the leader watches the topics for new partitions. Without a
        // rebalance, only the joining member can be told, and only if it can skip the assignment.
        let keeps_generation = group.state() == ConsumerState::Stable && api_version >= SKIP_ASSIGNMENT_FROM;
        self.downgrade(update, &[], keeps_generation.then_some(member_id));
    }

    /// Replaces the consumer group with a classic group of the members that are not `leaving`. The tombstones
    /// of the one and the record of the other are added to `update`, so that they are atomic.
    ///
    /// The classic group rebalances, unless the reply of `update` is to make a joining member its `leader`.
    fn downgrade(
        &mut self,
        mut update: GroupUpdate<ConsumerGroup>,
        leaving: &[Arc<str>],
        leader: Option<&Arc<str>>,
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

        classic.begin_after_downgrade(&mut self.shared, leader);
        if let (Some(leader), Some(reply)) = (leader, &mut update.reply) {
            reply.response =
                GroupResponse::JoinGroup(classic.resumed_join_response(leader, reply.api_version));
        }

        update.records.push(classic.to_stored_record());
        update.removed = Some(Box::new(consumer));
        update.is_classic_created = true;

        // The group must be in the map first: an oversized decision is rolled back at once.
        self.groups.insert(classic);
        self.write_update(update);
    }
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
            let held = member.current().held();
            // The names of the assigned topics also occur in the subscription.
            let assignment =
                subscription + held.map(|(_, partitions)| 4 + 4 * partitions.len()).sum::<usize>();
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

    /// Converts the remaining members, with the partitions that they own. Those differ from the targets only
    /// if the classic group rebalances, and an upgrade during that rebalance must find the true owners.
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
                assignment: encode_assignment(&member.current().owned(), &subscription, topics),
                epoch: member.current().member_epoch,
                may_lack_protocols: self.may_lack_protocols(member),
            })
        });
        members.collect()
    }
}
