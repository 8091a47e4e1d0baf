//! A member of a consumer group (KIP-848) or a streams group. Its heartbeats report the partitions that it
//! owns, and the responses carry its assignment.

use std::collections::BTreeSet;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use ottla_protocol::types::Uuid;

use super::consumer::{Consumer, Membership};
use super::{EVENTS, EVENTS_PARTITIONS, member_id};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Lease, TopicPartition};
use crate::kernel::{MS, SECOND};

/// `group.consumer.session.timeout.ms`, and that of streams groups.
const SESSION: u64 = 8 * SECOND;
/// The rebalance timeout: the time that a member may take to revoke partitions.
pub const REBALANCE_MS: i32 = 20_000;

/// The member state that a heartbeat reports.
pub struct HeartbeatState<'a> {
    /// The member's identity.
    pub membership: &'a Membership,
    /// The subscribed topic.
    pub topic_id: Uuid,
    /// The owned partitions.
    pub owned: Vec<i32>,
    /// Whether to send a full heartbeat, including unchanged fields.
    pub is_full: bool,
}

/// The heartbeat request of one group type.
pub trait Heartbeat: Request {
    /// The id of the group of this type.
    const GROUP: &str;
    /// Builds the request.
    fn of(beat: HeartbeatState<'_>) -> Self;
    /// Returns the error code of a response.
    fn error_code(response: &Self::Response) -> i16;
    /// Returns the member epoch, and the assignment if the response has one.
    fn assignment(response: Self::Response) -> (i32, Option<Vec<i32>>);
}

/// The reason why a membership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Crashed,
    Fenced,
    Left,
}

/// Joins the group repeatedly until the workload ends.
pub async fn run<H: Heartbeat>(context: ClientContext, index: usize) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, format!("{}-{index}", H::GROUP));
    sim.think(0, 5 * SECOND).await;
    while !is_over(&context, H::GROUP) {
        let member_id = member_id(&sim);
        let end = run_membership::<H>(&context, &mut client, &member_id).await;
        sim.log(|| format!("{}: {end:?}", client.name));
        if end == End::Crashed {
            client.disconnect_all();
            sim.think(SECOND, 15 * SECOND).await;
        } else {
            context.history().release(H::GROUP, &member_id, None);
        }
    }
    client.disconnect_all();
}

/// Heartbeats and consumes under one member id, until the member leaves, is fenced or crashes.
async fn run_membership<H: Heartbeat>(context: &ClientContext, client: &mut Client, member_id: &str) -> End {
    let sim = context.sim.clone();
    let topic_id = client.topic(EVENTS).await.id;
    let mut consumer = Consumer::new(context);
    let mut membership = Membership { group: H::GROUP, member_id: member_id.to_owned(), generation: 0 };
    let mut is_full = true;
    let mut next_heartbeat = sim.now();
    // Send time of the first heartbeat whose response may have revoked partitions.
    let mut revoked_at = None;

    loop {
        if is_over(context, H::GROUP) {
            let _ = consumer.commit(client, &membership).await;
            context.history().release(H::GROUP, member_id, None);

            // The epoch -1 leaves the group.
            membership.generation = -1;
            let request = H::of(HeartbeatState {
                membership: &membership,
                topic_id,
                owned: Vec::new(),
                is_full: false,
            });
            let _ = client.call_coordinator(CoordinatorType::Group, H::GROUP, &request, H::error_code).await;
            return End::Left;
        }

        if sim.now() >= next_heartbeat {
            let owned = consumer.topic_partitions().map(|topic_partition| topic_partition.1).collect();
            let request = H::of(HeartbeatState { membership: &membership, topic_id, owned, is_full });
            let since = sim.now();
            let rebalance_end =
                *revoked_at.get_or_insert(since) + context.sim.on_fastest_clock(REBALANCE_MS as u64 * MS);
            let response =
                client.call_coordinator(CoordinatorType::Group, H::GROUP, &request, H::error_code).await;
            next_heartbeat = sim.now() + 1500 * MS;

            match response {
                Ok((response, ErrorCode::NONE)) => {
                    is_full = false;
                    let (epoch, indexes) = H::assignment(response);
                    membership.generation = epoch;

                    // A member that must revoke partitions is fenced at the rebalance timeout, even if it
                    // missed the responses that revoked them (KIP-848).
                    let keeps_all = indexes.as_ref().is_none_or(|kept| {
                        consumer.topic_partitions().all(|topic_partition| kept.contains(&topic_partition.1))
                    });
                    let session_end = since + context.sim.on_fastest_clock(SESSION);
                    let until = if keeps_all { session_end } else { rebalance_end.min(session_end) };
                    if keeps_all {
                        revoked_at = None;
                    }
                    context.history().renew(H::GROUP, member_id, until);

                    let Some(indexes) = indexes else { continue };
                    let target: BTreeSet<TopicPartition> =
                        indexes.into_iter().map(|index| (EVENTS.to_owned(), index)).collect_set();
                    sim.log(|| format!("{} is assigned {target:?} in epoch {epoch}", client.name));
                    if reconcile(context, client, &mut consumer, &membership, &target, since).await {
                        next_heartbeat = sim.now();
                    }
                }
                Ok((_, error)) if !error.is_retriable() => return End::Fenced,
                _ => is_full = true,
            }
        }

        consumer.read(client, H::GROUP).await;
        if sim.chance(200) {
            // If the epoch is stale, the next heartbeat returns the new one.
            let _ = consumer.commit(client, &membership).await;
        }
        if sim.is_working() && sim.chance(15) {
            let _ = consumer.stall(client, &membership).await;
        }
        if sim.is_working() && sim.chance(3) {
            return End::Crashed;
        }
    }
}

/// Revokes the partitions that are not in `target` and adds the new ones. Returns `true` if the assignment
/// changed.
async fn reconcile(
    context: &ClientContext,
    client: &mut Client,
    consumer: &mut Consumer,
    membership: &Membership,
    target: &BTreeSet<TopicPartition>,
    since: u64,
) -> bool {
    let owned: BTreeSet<TopicPartition> = consumer.topic_partitions().cloned().collect_set();
    if owned == *target {
        return false;
    }

    if owned.difference(target).next().is_some() {
        let _ = consumer.commit(client, membership).await;
    }
    for topic_partition in owned.difference(target) {
        consumer.revoke(topic_partition);
        context.history().release(membership.group, &membership.member_id, Some(topic_partition));
    }

    // Record all leases before the first `await`, while they still match the heartbeat's response.
    for topic_partition in target.difference(&owned) {
        let lease = Lease {
            member: membership.member_id.clone(),
            until: since + context.sim.on_fastest_clock(SESSION),
        };
        context.history().own(membership.group, topic_partition, &lease, client.sim.now());
    }
    for topic_partition in target.difference(&owned) {
        consumer.assign(client, membership.group, topic_partition).await;
    }

    true
}

/// Returns `true` if members may leave: the workload has ended, and every partition has had an owner since.
fn is_over(context: &ClientContext, group: &'static str) -> bool {
    !context.sim.is_working()
        && context.history().has_owned_all(
            group,
            EVENTS_PARTITIONS as usize,
            context.sim.now() + context.sim.on_fastest_clock(SESSION),
        )
}

impl Heartbeat for ConsumerGroupHeartbeatRequest {
    const GROUP: &str = "consumer";

    fn of(HeartbeatState { membership, topic_id, owned, is_full }: HeartbeatState<'_>) -> Self {
        let topic = (!owned.is_empty()).then_some(TopicPartitions { topic_id, partitions: owned });
        Self {
            group_id: Self::GROUP.to_owned(),
            member_id: membership.member_id.clone(),
            member_epoch: membership.generation,
            rebalance_timeout_ms: if is_full { REBALANCE_MS } else { -1 },
            subscribed_topic_names: is_full.then(|| vec![EVENTS.to_owned()]),
            topic_partitions: Some(topic.into_iter().collect()),
            ..Default::default()
        }
    }

    fn error_code(response: &Self::Response) -> i16 {
        response.error_code
    }

    fn assignment(response: Self::Response) -> (i32, Option<Vec<i32>>) {
        let topics = response.assignment.map(|assignment| assignment.topic_partitions.into_iter());
        (response.member_epoch, topics.map(|topics| topics.flat_map(|topic| topic.partitions).collect()))
    }
}
