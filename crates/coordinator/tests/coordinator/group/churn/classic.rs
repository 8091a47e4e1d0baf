//! A consumer with the classic protocol. Source: Kafka 4.4 `AbstractCoordinator`, `ConsumerCoordinator`.

use std::fmt::{self, Debug};

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::consumer_protocol_assignment::ConsumerProtocolAssignment;
use ottla_protocol::messages::consumer_protocol_subscription::{
    ConsumerProtocolSubscription, TopicPartition,
};
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::messages::sync_group_response::SyncGroupResponse;

use super::catalog::{Metadata, Partitions, TOPICS, indexes_by, topic_index};
use super::classic_leader::{COOPERATIVE_STICKY, Leadership, decode, encode};
use super::member::{Context, GROUP, Member, Next, REBALANCE_TIMEOUT_MS, Request, Settings, error_of};

const PROTOCOL_TYPE: &str = "consumer";
const NO_GENERATION: i32 = -1;

/// The request that a member sends next, or has in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Join,
    Sync,
    Heartbeat,
}

pub struct ClassicMember {
    assignors: &'static [&'static str],
    session_timeout_ms: i32,
    step: Step,
    /// The member has yet to give up the partitions that it may not keep during the next rebalance.
    needs_join_prepare: bool,
    id: String,
    generation: i32,
    protocol_name: Option<String>,
    owned: Partitions,
    /// The new assignment, while the application still gives up the partitions that are not in it.
    after_revocation: Option<Partitions>,
    /// The topics of the last JoinGroup.
    joined_topics: Vec<usize>,
    leadership: Option<Leadership>,
    /// The leader's assignments, until its SyncGroup is sent.
    assignments: Vec<SyncGroupRequestAssignment>,
    /// The topics at the time of the last SyncGroup, which the names in its response refer to.
    synced_metadata: Metadata,
}

impl ClassicMember {
    pub fn new(assignors: &'static [&'static str], session_timeout_ms: i32) -> Self {
        Self {
            assignors,
            session_timeout_ms,
            step: Step::Join,
            needs_join_prepare: true,
            id: String::new(),
            generation: NO_GENERATION,
            protocol_name: None,
            owned: Partitions::new(),
            after_revocation: None,
            joined_topics: Vec::new(),
            leadership: None,
            assignments: Vec::new(),
            synced_metadata: Metadata::default(),
        }
    }

    /// Returns `true` if the member keeps its partitions during a rebalance. All of its assignors must
    /// support that.
    fn is_cooperative(&self) -> bool {
        self.assignors == [COOPERATIVE_STICKY]
    }

    fn join(&mut self, context: &Context<'_>) -> JoinGroupRequest {
        if let Some(assigned) = self.after_revocation.take() {
            self.owned = assigned;
        }

        self.joined_topics = subscribed_topics(context);
        if self.needs_join_prepare {
            self.needs_join_prepare = false;
            self.leadership = None;
            let kept: &[usize] = if self.is_cooperative() { &self.joined_topics } else { &[] };
            self.owned.retain(|partition| kept.contains(&partition.topic));
        }

        let owned = indexes_by(&self.owned, |partition| TOPICS[partition.topic]).into_iter();
        let owned = owned.map(|(topic, partitions)| TopicPartition { topic: topic.to_owned(), partitions });
        let metadata = encode(&ConsumerProtocolSubscription {
            topics: self.joined_topics.iter().map(|topic| TOPICS[*topic].to_owned()).collect(),
            owned_partitions: owned.collect(),
            generation_id: self.generation,
            ..ConsumerProtocolSubscription::default()
        });
        let protocol =
            |name: &&str| JoinGroupRequestProtocol { name: (*name).to_owned(), metadata: metadata.clone() };

        JoinGroupRequest {
            group_id: GROUP.to_owned(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.id.clone(),
            group_instance_id: context.settings.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: self.assignors.iter().map(protocol).collect(),
            reason: None,
        }
    }

    fn on_joined(&mut self, context: &mut Context<'_>, response: JoinGroupResponse) -> Result<Next, String> {
        let protocol_name = response.protocol_name.as_deref().unwrap_or_default();
        if !self.assignors.contains(&protocol_name) {
            return Err(format!("the assignor {protocol_name:?}, which it has not offered"));
        }

        self.leadership = None;
        self.assignments.clear();
        if response.leader == response.member_id {
            let leadership = Leadership::new(&response, context.metadata)?;
            if !response.skip_assignment {
                self.assignments = leadership.assign(protocol_name, context.dice);
            }
            self.leadership = Some(leadership);
        }

        self.id = response.member_id;
        self.generation = response.generation_id;
        self.protocol_name = response.protocol_name;
        self.step = Step::Sync;
        Ok(Next::Continue)
    }

    fn on_synced(&mut self, context: &Context<'_>, response: &SyncGroupResponse) -> Result<Next, String> {
        if response.protocol_name.is_some() && response.protocol_name != self.protocol_name {
            return Err("another protocol in SyncGroup than in JoinGroup".to_owned());
        }
        let assignment: ConsumerProtocolAssignment = decode(&response.assignment)?;
        let assigned = assignment.assigned_partitions.iter().flat_map(|assigned| {
            let topic = topic_index(&assigned.topic);
            let metadata = &self.synced_metadata;
            assigned.partitions.iter().map(move |index| metadata.partition(topic, *index))
        });
        let assigned: Partitions = assigned.collect();
        self.needs_join_prepare = true;

        // An assignment for an earlier subscription is ignored.
        let subscribed = context.settings.subscription.topics;
        if assigned.iter().any(|partition| !subscribed.contains(&partition.topic)) {
            self.step = Step::Join;
            return Ok(Next::Continue);
        }

        // A member that revokes partitions joins again, so that their next owners can get them.
        let must_revoke =
            self.owned.iter().any(|owned| assigned.iter().all(|kept| kept.name() != owned.name()));
        if must_revoke {
            self.after_revocation = Some(assigned);
            self.step = Step::Join;
            return Ok(Next::Continue);
        }

        self.owned = assigned;
        self.step = Step::Heartbeat;
        Ok(Next::Rest)
    }

    fn on_error(&mut self, response: GroupResponse) -> Result<(), String> {
        match (self.step, error_of(&response)) {
            (_, ErrorCode::UNKNOWN_MEMBER_ID) => {
                self.id.clear();
                self.lose_generation();
            }
            (Step::Sync | Step::Heartbeat, ErrorCode::ILLEGAL_GENERATION) => self.lose_generation(),
            (Step::Join, ErrorCode::MEMBER_ID_REQUIRED) => {
                let GroupResponse::JoinGroup(response) = response else { panic!("{response:?}") };
                self.id = response.member_id;
            }
            (_, ErrorCode::REBALANCE_IN_PROGRESS) => self.step = Step::Join,
            (_, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE)
            | (Step::Join | Step::Heartbeat, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => self.on_disconnect(),
            (step, error) => return Err(format!("{} for {step:?}", error.name())),
        }
        Ok(())
    }

    fn lose_generation(&mut self) {
        self.generation = NO_GENERATION;
        self.owned.clear();
        self.needs_join_prepare = true;
        self.step = Step::Join;
    }
}

/// Returns the subscribed topics. The client itself matches a pattern against the topics that exist.
fn subscribed_topics(context: &Context<'_>) -> Vec<usize> {
    let subscription = context.settings.subscription;
    let is_subscribed = |topic: &usize| subscription.pattern.is_none() || context.metadata.counts[*topic] > 0;
    subscription.topics.iter().copied().filter(is_subscribed).collect()
}

impl Member for ClassicMember {
    fn request(&mut self, context: &mut Context<'_>) -> Request {
        if self.step == Step::Heartbeat {
            let is_outdated =
                self.leadership.as_ref().is_some_and(|leader| leader.is_outdated(context.metadata));
            if is_outdated || self.joined_topics != subscribed_topics(context) {
                self.step = Step::Join;
            }
        }

        match self.step {
            Step::Join => (9, GroupRequest::JoinGroup(self.join(context))),
            Step::Sync => {
                self.synced_metadata = *context.metadata;
                let request = SyncGroupRequest {
                    group_id: GROUP.to_owned(),
                    generation_id: self.generation,
                    member_id: self.id.clone(),
                    group_instance_id: context.settings.instance_id.clone(),
                    protocol_type: Some(PROTOCOL_TYPE.to_owned()),
                    protocol_name: self.protocol_name.clone(),
                    assignments: std::mem::take(&mut self.assignments),
                };
                (5, GroupRequest::SyncGroup(request))
            }
            Step::Heartbeat => {
                let request = HeartbeatRequest {
                    group_id: GROUP.to_owned(),
                    generation_id: self.generation,
                    member_id: self.id.clone(),
                    group_instance_id: context.settings.instance_id.clone(),
                };
                (4, GroupRequest::Heartbeat(request))
            }
        }
    }

    fn on_response(&mut self, context: &mut Context<'_>, response: GroupResponse) -> Result<Next, String> {
        if error_of(&response) != ErrorCode::NONE {
            return self.on_error(response).map(|()| Next::Continue);
        }
        match response {
            GroupResponse::JoinGroup(response) => self.on_joined(context, response),
            GroupResponse::SyncGroup(response) => self.on_synced(context, &response),
            _ => Ok(Next::Rest),
        }
    }

    fn on_disconnect(&mut self) {
        // A SyncGroup is never sent again: the member starts over with JoinGroup.
        if self.step == Step::Sync {
            self.step = Step::Join;
        }
    }

    fn leave(&self, settings: &Settings) -> Option<Request> {
        if settings.instance_id.is_some() || self.id.is_empty() {
            return None;
        }
        let members = vec![MemberIdentity { member_id: self.id.clone(), ..MemberIdentity::default() }];
        let request =
            LeaveGroupRequest { group_id: GROUP.to_owned(), members, ..LeaveGroupRequest::default() };
        Some((5, GroupRequest::LeaveGroup(request)))
    }

    fn owned(&self) -> &Partitions {
        &self.owned
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn is_stable(&self) -> bool {
        self.step == Step::Heartbeat
    }
}

impl Debug for ClassicMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.leadership.is_some() { " as leader" } else { "" };
        write!(f, "generation {}{role} owns {:?}, next {:?}", self.generation, self.owned, self.step)
    }
}
