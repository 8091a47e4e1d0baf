//! A member of a group of the KIP-848 protocol, or of a streams group: its heartbeats say what it has, the answers what it shall have.

use std::collections::BTreeSet;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use ottla_protocol::types::Uuid;

use super::consumer::{Consumer, Membership};
use super::{EVENTS, EVENTS_PARTITIONS, member_id};
use crate::client::{Client, Coordinated};
use crate::history::{Lease, Place, Scene};
use crate::kernel::{MS, SECOND};

/// `group.consumer.session.timeout.ms`, and that of streams groups.
const SESSION: u64 = 8 * SECOND;
/// How long a member may take to give partitions up.
pub const REBALANCE_MS: i32 = 20_000;

/// What a member has to say.
pub struct Beat<'a> {
    /// Who it is.
    pub membership: &'a Membership,
    /// The topic that it reads.
    pub topic_id: Uuid,
    /// The partitions that it has.
    pub owned: Vec<i32>,
    /// Whether it says what has not changed, too.
    pub says_all: bool,
}

/// The request in which the members of one type of groups say it.
pub trait Heartbeat: Request {
    /// The name of the group of this type.
    const GROUP: &str;
    /// The request.
    fn of(beat: Beat<'_>) -> Self;
    /// The error of an answer.
    fn error_code(answer: &Self::Response) -> i16;
    /// The member's epoch, and the partitions that it shall have if they are told.
    fn told(answer: Self::Response) -> (i32, Option<Vec<i32>>);
}

/// What came of a member's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Died,
    Fenced,
    Left,
}

/// Is a member, again and again, until the work is over.
pub async fn run<H: Heartbeat>(scene: Scene, index: usize) {
    let sim = scene.sim.clone();
    let mut client = Client::new(&scene, format!("{}-{index}", H::GROUP));
    sim.doze(0, 5 * SECOND).await;
    while !is_over(&scene, H::GROUP) {
        let member_id = member_id(&sim);
        let end = live::<H>(&scene, &mut client, &member_id).await;
        sim.say(|| format!("{}: {end:?}", client.name));
        if end == End::Died {
            client.disconnect_all();
            sim.doze(SECOND, 15 * SECOND).await;
        } else {
            scene.history().release(H::GROUP, &member_id, None);
        }
    }
    client.disconnect_all();
}

async fn live<H: Heartbeat>(scene: &Scene, client: &mut Client, member_id: &str) -> End {
    let sim = scene.sim.clone();
    let topic_id = client.topic(EVENTS).await.id;
    let mut consumer = Consumer::new(scene);
    let mut membership = Membership { group: H::GROUP, member_id: member_id.to_owned(), generation: 0 };
    let (mut says_all, mut next_heartbeat) = (true, sim.now());
    // When the first heartbeat was sent whose answer may have asked for partitions back.
    let mut asked_back_at = None;
    loop {
        if is_over(scene, H::GROUP) {
            let _ = consumer.commit(client, &membership).await;
            scene.history().release(H::GROUP, member_id, None);
            membership.generation = -1;
            let request =
                H::of(Beat { membership: &membership, topic_id, owned: Vec::new(), says_all: false });
            let _ = client.ask_coordinator(Coordinated::Group, H::GROUP, &request, H::error_code).await;
            return End::Left;
        }
        if sim.now() >= next_heartbeat {
            let owned = consumer.places().map(|place| place.1).collect();
            let request = H::of(Beat { membership: &membership, topic_id, owned, says_all });
            let since = sim.now();
            let rebalance_end = *asked_back_at.get_or_insert(since) + REBALANCE_MS as u64 * MS;
            let answer = client.ask_coordinator(Coordinated::Group, H::GROUP, &request, H::error_code).await;
            next_heartbeat = sim.now() + 1500 * MS;
            match answer {
                Ok((answer, ErrorCode::NONE)) => {
                    says_all = false;
                    let (epoch, indexes) = H::told(answer);
                    membership.generation = epoch;
                    // Who must give partitions up is fenced at the rebalance timeout, even if it missed the answers that said so (KIP-848).
                    let keeps_all = indexes
                        .as_ref()
                        .is_none_or(|kept| consumer.places().all(|place| kept.contains(&place.1)));
                    let until = if keeps_all { since + SESSION } else { rebalance_end.min(since + SESSION) };
                    asked_back_at = asked_back_at.filter(|_| !keeps_all);
                    scene.history().renew(H::GROUP, member_id, until);
                    let Some(indexes) = indexes else { continue };
                    let target: BTreeSet<Place> =
                        indexes.into_iter().map(|index| (EVENTS.to_owned(), index)).collect();
                    sim.say(|| format!("{} shall have {target:?} in epoch {epoch}", client.name));
                    if adopt(scene, client, &mut consumer, &membership, &target, since).await {
                        next_heartbeat = sim.now();
                    }
                }
                Ok((_, error)) if !error.is_retriable() => return End::Fenced,
                _ => says_all = true,
            }
        }
        consumer.read(client, H::GROUP).await;
        if sim.chance(200) {
            // A stale epoch is told a new one with the next heartbeat.
            let _ = consumer.commit(client, &membership).await;
        }
        if sim.is_working() && sim.chance(15) {
            let _ = consumer.stall(client, &membership).await;
        }
        if sim.is_working() && sim.chance(3) {
            return End::Died;
        }
    }
}

/// Gives up what is not in `target` and takes what is new. Whether anything has changed.
async fn adopt(
    scene: &Scene,
    client: &mut Client,
    consumer: &mut Consumer,
    membership: &Membership,
    target: &BTreeSet<Place>,
    since: u64,
) -> bool {
    let owned: BTreeSet<Place> = consumer.places().cloned().collect();
    if owned == *target {
        return false;
    }
    if owned.difference(target).next().is_some() {
        let _ = consumer.commit(client, membership).await;
    }
    for place in owned.difference(target) {
        consumer.drop_place(place);
        scene.history().release(membership.group, &membership.member_id, Some(place));
    }
    for place in target.difference(&owned) {
        let lease = Lease { member: membership.member_id.clone(), until: since + SESSION };
        scene.history().own(membership.group, place, &lease, client.sim.now());
    }
    for place in target.difference(&owned) {
        consumer.take(client, membership.group, place).await;
    }
    true
}

/// Whether members may leave: the work is over, and since then every partition has had an owner.
fn is_over(scene: &Scene, group: &'static str) -> bool {
    !scene.sim.is_working()
        && scene.history().has_owned_all(group, EVENTS_PARTITIONS as usize, scene.sim.now() + SESSION)
}

impl Heartbeat for ConsumerGroupHeartbeatRequest {
    const GROUP: &str = "consumer";

    fn of(Beat { membership, topic_id, owned, says_all }: Beat<'_>) -> Self {
        let topic = (!owned.is_empty()).then_some(TopicPartitions { topic_id, partitions: owned });
        Self {
            group_id: Self::GROUP.to_owned(),
            member_id: membership.member_id.clone(),
            member_epoch: membership.generation,
            rebalance_timeout_ms: if says_all { REBALANCE_MS } else { -1 },
            subscribed_topic_names: says_all.then(|| vec![EVENTS.to_owned()]),
            topic_partitions: Some(topic.into_iter().collect()),
            ..Default::default()
        }
    }

    fn error_code(answer: &Self::Response) -> i16 {
        answer.error_code
    }

    fn told(answer: Self::Response) -> (i32, Option<Vec<i32>>) {
        let topics = answer.assignment.map(|assignment| assignment.topic_partitions.into_iter());
        (answer.member_epoch, topics.map(|topics| topics.flat_map(|topic| topic.partitions).collect()))
    }
}
