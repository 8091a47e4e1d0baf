//! Conversion between a classic group and its GroupMetadata record.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::message::Message;
use ottla_protocol::time::Timestamp;
use ottla_protocol::wire::Reader;

use super::super::coordinator::Shared;
use super::super::rebalances::RebalanceCause;
use super::super::records;
use super::{ClassicGroup, ClassicState, Member};
use crate::host::Record;
use crate::memory::MemoryBudget;
use crate::messages::{
    ConsumerProtocolSubscription, GroupMetadataValue, JoinGroupRequestProtocol, MemberMetadata,
};
use crate::timers::Timer;

impl ClassicGroup {
    /// Encodes the current generation with `assignments`. Only each member's metadata for the selected
    /// protocol is stored.
    pub(super) fn to_record(&self, assignments: &BTreeMap<Arc<str>, Bytes>) -> Record {
        let protocol_name = self.protocol_name.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|(id, member)| MemberMetadata {
            member_id: id.to_string(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(protocol_name),
            assignment: assignments.get(id).cloned().unwrap_or_default(),
        });

        // Only a downgrade logs members while they must rejoin. No field of the record is meant for that, so
        // it has no leader. Kafka then makes the first member the leader.
        let leader =
            if self.state == ClassicState::PreparingRebalance { None } else { self.leader.as_deref() };

        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol_name.clone(),
            leader: leader.map(str::to_owned),
            current_state_timestamp: self.state_timestamp.unwrap_or(Timestamp::NONE).0,
            members: members.collect(),
        };
        records::group_metadata(&self.id, Some(&value))
    }

    /// Encodes a group that has had no generation yet.
    pub(super) fn to_empty_record(&self) -> Record {
        let value = GroupMetadataValue {
            protocol_type: String::new(),
            generation: 0,
            protocol: None,
            leader: None,
            current_state_timestamp: self.state_timestamp.unwrap_or(Timestamp::NONE).0,
            members: Vec::new(),
        };
        records::group_metadata(&self.id, Some(&value))
    }

    /// Restores a group from its record. Its timers are not started. Source: Kafka
    /// `GroupMetadataManager.replay`.
    pub(in super::super) fn from_record(
        id: Arc<str>,
        value: GroupMetadataValue,
        budget: &MemoryBudget,
    ) -> Self {
        let timestamp = Timestamp(value.current_state_timestamp);
        let mut group = Self::new(id, timestamp, budget);
        group.state_timestamp = (timestamp != Timestamp::NONE).then_some(timestamp);
        group.generation = value.generation;
        group.protocol_type = Some(value.protocol_type).filter(|protocol_type| !protocol_type.is_empty());

        let protocol_name = value.protocol;
        for metadata in value.members {
            group.load_member(metadata, protocol_name.clone().unwrap_or_default(), budget);
        }
        group.protocol_name = protocol_name;

        // Members are logged together with their assignments. Without a leader the record is that of a
        // downgrade, and `loaded` resumes its rebalance.
        if !group.members.is_empty() {
            group.has_lost_epochs = value.leader.is_none();
            group.state =
                if value.leader.is_some() { ClassicState::Stable } else { ClassicState::CompletingRebalance };
        }

        // A group with members must have one of them as its leader, even if the record names none.
        let is_member = |leader: &String| group.members.contains_key(leader.as_str());
        let leader = value.leader.filter(is_member).map(|leader| leader.into());
        group.leader = leader.or_else(|| group.members.keys().next().cloned());

        group.update_subscribed_topics();
        group
    }

    fn load_member(&mut self, metadata: MemberMetadata, protocol_name: String, budget: &MemoryBudget) {
        let id: Arc<str> = metadata.member_id.into();
        // A record may have the same id twice, if its writer truncated long ids. The second member is
        // dropped, and joins again.
        let instance_id = metadata.group_instance_id.as_ref();
        if self.members.contains_key(&id)
            || instance_id.is_some_and(|instance_id| self.static_members.contains_key(instance_id))
        {
            return;
        }

        // Version 0 of the record has no rebalance timeout.
        let rebalance_timeout_ms = match metadata.rebalance_timeout {
            -1 => metadata.session_timeout,
            timeout_ms => timeout_ms,
        };

        if let Some(instance_id) = &metadata.group_instance_id {
            self.static_members.insert(instance_id.clone(), Arc::clone(&id));
        }
        *self.protocol_counts.entry(protocol_name.clone()).or_default() += 1;
        let mut member = Member {
            group_instance_id: metadata.group_instance_id,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            rebalance_timeout_ms,
            session_timeout_ms: metadata.session_timeout,
            protocols: vec![JoinGroupRequestProtocol {
                name: protocol_name,
                metadata: metadata.subscription,
            }],
            assignment: metadata.assignment,
            downgraded_epoch: None,
            loaded_generation: Some(self.generation),
            waiting_join: None,
            waiting_sync: None,
            is_new: false,
            session: Timer::default(),
            memory: budget.charge(0),
        };

        member.update_memory();
        self.members.insert(id, member);
    }

    /// Starts the members' sessions after the log is loaded. A group that exceeds `group.max.size`
    /// rebalances, which lets its members commit offsets first. Source: Kafka
    /// `GroupMetadataManager.onLoaded`.
    pub(in super::super) fn loaded(&mut self, shared: &mut Shared) -> Option<Record> {
        for member_id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.renew_session(shared, &member_id);
        }

        if self.state == ClassicState::CompletingRebalance {
            return self.prepare_rebalance(shared);
        }
        if self.members.len() <= shared.config.groups.size_max {
            return None;
        }
        self.record_rebalance(shared, RebalanceCause::ConfigChanged, None, None);
        self.prepare_rebalance(shared)
    }
}

/// Returns the topics of a consumer's subscription, or `None` if it cannot be decoded. Version 0 is a prefix
/// of every later version.
/// Source: Kafka `ClassicGroup.computeSubscribedTopics`.
pub(super) fn subscribed_topics(metadata: &[u8]) -> Option<Vec<String>> {
    let mut reader = Reader::new(metadata);
    reader.i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?;
    Some(subscription.topics)
}
