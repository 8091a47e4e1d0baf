//! A member of a classic group. It joins, receives an assignment from the group leader, consumes, and
//! sometimes crashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::consumer_protocol_assignment::{self, ConsumerProtocolAssignment};
use ottla_protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;
use ottla_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::messages::join_group_response::JoinGroupResponse;
use ottla_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::wire::Reader;

use super::EVENTS;
use super::consumer::{Consumer, Membership};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Lease, TopicPartition};
use crate::kernel::{MS, SECOND};

const GROUP: &str = "classic";
const PARTITIONS: i32 = 4;
const SESSION_MS: u64 = 6_000;
const REBALANCE_MS: u64 = 9_000;

/// The result of joining a generation.
struct Joined {
    membership: Membership,
    assigned: Vec<TopicPartition>,
    /// The virtual time at which SyncGroup was sent. The session lasts from then at the earliest.
    synced_since: u64,
}

/// Joins the group repeatedly until the workload ends.
pub async fn run(context: ClientContext, index: usize) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, format!("classic-{index}"));
    let mut member_id = String::new();
    sim.think(0, 5 * SECOND).await;

    while sim.is_working() {
        context.history().release(GROUP, &member_id, None);
        let Some(joined) = join(&context, &mut client, &mut member_id).await else {
            client.backoff().await;
            continue;
        };

        let Joined { membership, assigned, synced_since } = joined;
        let until = synced_since + context.sim.on_fastest_clock(SESSION_MS * MS);

        for topic_partition in &assigned {
            let lease = Lease { member: member_id.clone(), until };
            context.history().own(GROUP, topic_partition, &lease, sim.now());
        }

        if consume(&context, &mut client, &membership, &assigned).await {
            continue;
        }

        // The member crashes and returns with a new member id.
        client.disconnect_all();
        member_id.clear();
        sim.think(SECOND, 15 * SECOND).await;
    }

    context.history().release(GROUP, &member_id, None);
    let member = MemberIdentity { member_id, ..Default::default() };
    let request =
        LeaveGroupRequest { group_id: GROUP.to_owned(), members: vec![member], ..Default::default() };
    // If the request is lost, the coordinator waits for the session to expire.
    let _ = client
        .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code)
        .await;
    client.disconnect_all();
}

/// Sends JoinGroup and SyncGroup. Returns `None` if the member must join again.
async fn join(context: &ClientContext, client: &mut Client, member_id: &mut String) -> Option<Joined> {
    let subscription = ConsumerProtocolSubscription {
        topics: vec![EVENTS.to_owned()],
        generation_id: -1,
        ..Default::default()
    };

    // The two bytes before a subscription or an assignment are its version.
    let protocol = JoinGroupRequestProtocol {
        name: "range".to_owned(),
        metadata: Bytes::from([&[0, 1][..], &subscription.to_vec(1)].concat()),
    };
    let request = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: SESSION_MS as i32,
        rebalance_timeout_ms: REBALANCE_MS as i32,
        member_id: member_id.clone(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    };

    let node = client.coordinator(CoordinatorType::Group, GROUP).await;
    let joined = client.call_with_timeout(node, &request, (REBALANCE_MS + 6_000) * MS).await;
    let Ok(joined) = joined else {
        client.refresh();
        return None;
    };
    match ErrorCode(joined.error_code) {
        ErrorCode::NONE => {}
        ErrorCode::MEMBER_ID_REQUIRED => {
            *member_id = joined.member_id;
            return None;
        }
        error => {
            client.refresh();
            client.sim.log(|| format!("{} cannot join: {}", client.name, error.name()));
            if !error.is_retriable() {
                member_id.clear();
            }
            return None;
        }
    }

    member_id.clone_from(&joined.member_id);
    let since = client.sim.now();
    let request = SyncGroupRequest {
        group_id: GROUP.to_owned(),
        generation_id: joined.generation_id,
        member_id: member_id.clone(),
        protocol_type: Some("consumer".to_owned()),
        protocol_name: Some("range".to_owned()),
        assignments: if joined.leader == *member_id { assign_partitions(&joined) } else { Vec::new() },
        ..Default::default()
    };
    let synced = client
        .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code)
        .await;
    let Ok((synced, ErrorCode::NONE)) = synced else { return None };

    let assigned = decode(&synced.assignment);
    let name = &client.name;
    let generation = joined.generation_id;
    client.sim.log(|| format!("{name} has {assigned:?} in generation {generation}"));
    context.history().count("generations joined", 1);
    let membership = Membership { group: GROUP, member_id: member_id.clone(), generation };
    Some(Joined { membership, assigned, synced_since: since })
}

/// Computes the group leader's assignment for each member.
fn assign_partitions(joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let count = joined.members.len().max(1);
    let mut shares: BTreeMap<usize, Vec<i32>> = BTreeMap::new();
    for index in 0..PARTITIONS {
        shares.entry(index as usize % count).or_default().push(index);
    }

    let assignments = joined.members.iter().enumerate().map(|(index, member)| {
        let partitions = shares.remove(&index).unwrap_or_default();
        let topic = consumer_protocol_assignment::TopicPartition { topic: EVENTS.to_owned(), partitions };
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: vec![topic], ..Default::default() };
        SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from([&[0, 1][..], &assignment.to_vec(1)].concat()),
        }
    });
    assignments.collect()
}

fn decode(bytes: &Bytes) -> Vec<TopicPartition> {
    let Some(bytes) = bytes.get(2..) else { return Vec::new() };
    let assignment = ConsumerProtocolAssignment::decode(&mut Reader::new(bytes), 1);
    let topics = assignment.map(|assignment| assignment.assigned_partitions).unwrap_or_default();
    let topic_partitions = topics.into_iter().flat_map(|topic| {
        let name = topic.topic;
        topic.partitions.into_iter().map(move |partition| (name.clone(), partition))
    });
    topic_partitions.collect()
}

/// Consumes until the member must rejoin (`true`) or crashes (`false`).
async fn consume(
    context: &ClientContext,
    client: &mut Client,
    membership: &Membership,
    topic_partitions: &[TopicPartition],
) -> bool {
    let sim = context.sim.clone();
    let mut consumer = Consumer::new(context);
    for topic_partition in topic_partitions {
        consumer.assign(client, GROUP, topic_partition).await;
    }

    let mut next_heartbeat = sim.now();
    while sim.is_working() {
        if sim.now() >= next_heartbeat {
            next_heartbeat = sim.now() + SECOND;
            let request = HeartbeatRequest {
                group_id: GROUP.to_owned(),
                generation_id: membership.generation,
                member_id: membership.member_id.clone(),
                ..Default::default()
            };
            let since = sim.now();
            let beat = client
                .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code)
                .await;
            match beat {
                Ok((_, ErrorCode::NONE)) => {
                    let until = since + context.sim.on_fastest_clock(SESSION_MS * MS);
                    context.history().renew_classic(GROUP, &membership.member_id, (since, until));
                }
                Ok((_, ErrorCode::REBALANCE_IN_PROGRESS)) => {
                    // If the commit is rejected, the next owner reads those records again.
                    let _ = consumer.commit(client, membership).await;
                    return true;
                }
                Ok((_, error)) if !error.is_retriable() => return true,
                _ => {}
            }
        }

        consumer.read(client, GROUP).await;
        if sim.chance(200) && consumer.commit(client, membership).await.is_err() {
            return true;
        }
        if sim.chance(15) && consumer.stall(client, membership).await.is_err() {
            return true;
        }
        if sim.chance(3) {
            sim.log(|| format!("{} crashes", client.name));
            return false;
        }
    }

    let _ = consumer.commit(client, membership).await;
    true
}
