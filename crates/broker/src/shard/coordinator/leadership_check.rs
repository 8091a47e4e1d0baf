//! Leadership confirmation: a group coordinator returns stable offsets only while no other broker has replaced it
//! (docs/decisions/0020).
//!
//! A broker that was paused or isolated may consider itself the leader of a partition while its successor has committed
//! newer offsets. Its writes fail, because no follower accepts them, but a response from memory would make a transactional
//! consumer repeat its work. So it first checks with every electable replica (ISR and ELR, KIP-966) that none knows a newer
//! leader epoch. One such round costs a round trip, and needs no more replicas than a commit. Kafka responds from memory.
//!
//! ```text
//!   OffsetFetch ──► OffsetForLeaderEpoch to each of them ──► none knows a newer epoch ──► the coordinator responds
//!       └── arrives during a round: waits for the next       ├── one does ──► NOT_COORDINATOR
//!                                                            └── one does not respond ──► COORDINATOR_LOAD_IN_PROGRESS
//! ```
//!
//! Heartbeats use the same rounds, but never depend on them: a heartbeat waits [`HEARTBEAT_WAIT_MAX`] at most, and an
//! unresponsive follower does not make it fail.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_coordinator::group::{GroupCoordinator, GroupRequest};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use super::{Coordinator, CoordinatorRuntime, Question};
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Timeout of a round. A held OffsetFetch also delays the next heartbeat on its connection, so this and the default heartbeat
/// interval (3 s) together must stay below the minimum session timeout (6 s).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after the start of a round during which heartbeats need no other.
const BELIEVED: Duration = Duration::from_secs(1);
/// Maximum time that a heartbeat waits for a round.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_millis(250);
/// Minimum replication factor at which the loss of all in-sync followers means more than one failure.
const ISOLATION_REPLICAS_MIN: usize = 3;

/// A request that waits for a round.
type Held = Question<GroupCoordinator>;

/// The electable replicas other than this broker, each with `true` if it may be in sync.
type Rivals = BTreeMap<BrokerId, bool>;

/// A round in flight.
struct Round {
    epoch: LeaderEpoch,
    began: Monotonic,
    rivals: Rivals,
    /// Number of outstanding responses.
    missing: usize,
    /// A replica knows a newer leader epoch.
    is_replaced: bool,
    /// A replica has not responded.
    is_silent: bool,
    /// Some replica has responded.
    has_response: bool,
    /// An in-sync replica has responded.
    has_in_sync_response: bool,
    /// OffsetFetch requests that wait for this round.
    asked: Vec<Held>,
    /// OffsetFetch requests that arrived after the round began, so its responses are too old for them.
    next: Vec<Held>,
}

/// The results of the rounds in one leader epoch.
struct Reign {
    epoch: LeaderEpoch,
    /// A replica has reported a newer leader epoch.
    is_replaced: bool,
    /// Start of the last round in which an in-sync follower responded, or in which there was none.
    confirmed: Option<Monotonic>,
    /// Start of the first round after `confirmed`.
    doubted: Option<Monotonic>,
    /// No replica responded in the last round.
    is_unreachable: bool,
    /// End and replicas of the last round, if it failed slowly.
    timed_out: Option<(Monotonic, Rivals)>,
}

/// The partitions whose leadership is confirmed by others.
#[derive(Default)]
pub(super) struct Confirmations {
    rounds: BTreeMap<PartitionId, Round>,
    reigns: BTreeMap<PartitionId, Reign>,
    /// Heartbeats that wait for a round, in order of their deadline.
    heartbeats: VecDeque<(Monotonic, PartitionId, Held)>,
}

impl Confirmations {
    /// The time at which the next held heartbeat stops waiting.
    pub fn deadline(&self) -> Monotonic {
        self.heartbeats.front().map_or(Monotonic::NEVER, |(deadline, ..)| *deadline)
    }

    fn reign(&mut self, id: PartitionId, epoch: LeaderEpoch) -> &mut Reign {
        let new = || Reign {
            epoch,
            is_replaced: false,
            confirmed: None,
            doubted: None,
            is_unreachable: false,
            timed_out: None,
        };
        let reign = self.reigns.entry(id).or_insert_with(new);
        if reign.epoch != epoch {
            *reign = new();
        }
        reign
    }
}

impl CoordinatorRuntime {
    /// Holds a question that only the partition's present leader may answer. Returns any other.
    pub(super) fn hold_unconfirmed(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        question: Question<GroupCoordinator>,
        now: Now,
    ) -> Option<Question<GroupCoordinator>> {
        let is_heartbeat = is_heartbeat(&question.request);
        let must_be_newest = is_heartbeat
            || matches!(&question.request, GroupRequest::OffsetFetch(fetch) if fetch.require_stable);
        let hosted = self.groups.hosted.get(&question.partition).filter(|_| must_be_newest);
        let Some(id) = hosted.map(|hosted| hosted.partition) else { return Some(question) };
        let rivals = Self::rivals(cx, replicas, id);
        if rivals.is_empty() {
            return Some(question);
        }
        let (epoch, has_session) = (Self::epoch_led(replicas, id), !cx.is_session_expired(now));
        let confirmations = &mut self.confirmations;
        let has_round = confirmations.rounds.contains_key(&id);
        let reign = confirmations.reign(id, epoch);
        if reign.is_replaced {
            self.release(cx, replicas, question, Some(ErrorCode::NOT_COORDINATOR), now);
            return None;
        }
        let is_confirmed = reign.confirmed.is_some_and(|at| now.mono.since(at) <= BELIEVED);
        if is_heartbeat && is_confirmed && (has_session || !reign.is_unreachable) {
            return Some(question);
        }
        let expects_timeout = reign.timed_out.as_ref().is_some_and(|(ended, earlier_rivals)| {
            *earlier_rivals == rivals && (has_round || now.mono.since(*ended) <= ANSWER_TIMEOUT)
        });
        if !has_round {
            self.confirm_leadership(cx, replicas, id, rivals, now);
        }
        let confirmations = &mut self.confirmations;
        if is_heartbeat {
            confirmations.heartbeats.push_back((now.mono + HEARTBEAT_WAIT_MAX, id, question));
        } else if expects_timeout {
            // Waiting again would only block the client's connection, and with it the client's heartbeats.
            self.release(cx, replicas, question, Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS), now);
        } else if let Some(round) = confirmations.rounds.get_mut(&id) {
            if has_round { &mut round.next } else { &mut round.asked }.push(question);
        }
        None
    }

    fn epoch_led(replicas: &ReplicaManager, id: PartitionId) -> LeaderEpoch {
        replicas.partition(id).map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch)
    }

    /// The brokers that could lead a partition instead of this one, if it leads, and whether they may be in sync.
    fn rivals(cx: &ShardContext, replicas: &ReplicaManager, id: PartitionId) -> Rivals {
        let replicas = replicas.partition(id).and_then(|partition| partition.replicas.as_ref());
        let Some(leader) = replicas.and_then(|replicas| replicas.leading()) else { return BTreeMap::new() };
        let eligible = cx.image.topics.partition(id).into_iter().flat_map(|partition| &partition.elr);
        let eligible =
            eligible.filter(|broker| **broker != cx.identity.node_id).map(|broker| (*broker, false));
        eligible.chain(leader.electable_replicas().map(|broker| (broker, true))).collect()
    }

    /// Begins a round with `rivals`, of which there is at least one.
    fn confirm_leadership(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        rivals: Rivals,
        now: Now,
    ) {
        let epoch = Self::epoch_led(replicas, id);
        let partition = OffsetForLeaderPartition {
            partition: id.partition,
            current_leader_epoch: epoch.0,
            leader_epoch: epoch.0,
        };
        let topic = OffsetForLeaderTopic { topic: CONSUMER_OFFSETS.to_owned(), partitions: vec![partition] };
        let request = OffsetForLeaderEpochRequest { replica_id: cx.identity.node_id.0, topics: vec![topic] };
        for (&rival, &is_in_sync) in &rivals {
            let purpose = OutboundRequestKind::ConfirmLeadership { partition: id, is_in_sync };
            let body = PeerBody::new(request.clone());
            let to = cx.broker_address(rival);
            cx.rpc.send_to_peer(to, PeerChannel::Leadership, body, ANSWER_TIMEOUT, purpose);
        }
        let round = Round {
            epoch,
            began: now.mono,
            missing: rivals.len(),
            rivals,
            is_replaced: false,
            is_silent: false,
            has_response: false,
            has_in_sync_response: false,
            asked: Vec::new(),
            next: Vec::new(),
        };
        self.confirmations.rounds.insert(id, round);
    }

    /// Handles one replica's response to a round; `None` if it has not responded.
    pub(crate) fn leadership_confirmed(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        is_in_sync: bool,
        answer: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let epoch = Self::epoch_led(replicas, id);
        let Some(mut round) = self.confirmations.rounds.remove(&id) else { return };
        round.missing -= 1;
        match answer.and_then(code) {
            // Only a leader answers without an error, and not one of the same epoch.
            Some(ErrorCode::NONE | ErrorCode::FENCED_LEADER_EPOCH) => round.is_replaced = true,
            Some(_) => {
                round.has_response = true;
                round.has_in_sync_response |= is_in_sync;
            }
            None => round.is_silent = true,
        }
        let reign = self.confirmations.reign(id, epoch);
        reign.is_replaced |= round.is_replaced && round.epoch == epoch;
        if round.missing > 0 {
            self.confirmations.rounds.insert(id, round);
            return;
        }
        if round.epoch == epoch {
            reign.is_unreachable = !round.has_response;
            if round.has_in_sync_response || !round.rivals.values().any(|is_in_sync| *is_in_sync) {
                (reign.confirmed, reign.doubted) = (Some(round.began), None);
            } else {
                reign.doubted.get_or_insert(round.began);
            }
            let is_slow = now.mono.since(round.began) > HEARTBEAT_WAIT_MAX;
            reign.timed_out = (round.is_silent && is_slow).then(|| (now.mono, round.rivals.clone()));
        }
        self.end_round_of(cx, replicas, id, round, now);
    }

    fn end_round_of(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        round: Round,
        now: Now,
    ) {
        let error = if round.is_replaced {
            Some(ErrorCode::NOT_COORDINATOR)
        } else {
            round.is_silent.then_some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
        };
        round.asked.into_iter().for_each(|held| self.release(cx, replicas, held, error, now));
        // They are handled as if they arrived now: this broker may have lost the leadership, or its last follower.
        round.next.into_iter().for_each(|question| self.ask_hosted(cx, replicas, question, now));
        // The first of them has begun a round whose requests are not sent yet, so it serves the others too.
        if let Some(round) = self.confirmations.rounds.get_mut(&id) {
            round.asked.append(&mut round.next);
        }

        // This broker may have been paused since an old round began, so the heartbeats wait for another.
        let is_outdated =
            round.epoch != Self::epoch_led(replicas, id) || now.mono.since(round.began) > BELIEVED;
        let rivals = Self::rivals(cx, replicas, id);
        let Confirmations { rounds, heartbeats, .. } = &mut self.confirmations;
        if is_outdated && !rivals.is_empty() {
            if !rounds.contains_key(&id) && heartbeats.iter().any(|(_, partition, _)| *partition == id) {
                self.confirm_leadership(cx, replicas, id, rivals, now);
            }
            return;
        }
        let (released, waiting): (VecDeque<_>, _) =
            heartbeats.drain(..).partition(|(_, partition, _)| *partition == id);
        *heartbeats = waiting;
        released.into_iter().for_each(|(_, _, held)| self.release_heartbeat(cx, replicas, id, held, now));
    }

    /// Passes on the heartbeats that have waited for [`HEARTBEAT_WAIT_MAX`].
    pub(super) fn release_expired_heartbeats(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        while self.confirmations.deadline() <= now.mono
            && let Some((_, id, held)) = self.confirmations.heartbeats.pop_front()
        {
            self.release_heartbeat(cx, replicas, id, held, now);
        }
    }

    /// Passes a heartbeat to the coordinator, unless this broker has been replaced, or has been isolated for so long that
    /// it probably was.
    fn release_heartbeat(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        held: Held,
        now: Now,
    ) {
        let session = Duration::from_millis(cx.config.node.session_timeout_ms.max(0).unsigned_abs().into());
        let replica_count = cx.image.topics.partition(id).map_or(0, |partition| partition.replicas.len());
        let may_be_isolated =
            replica_count >= ISOLATION_REPLICAS_MIN && Self::rivals(cx, replicas, id).values().any(|it| *it);
        // Without an in-sync follower, silence is normal. But the controller may then elect a replica from the ELR.
        let may_be_fenced = replica_count >= ISOLATION_REPLICAS_MIN && cx.is_session_expired(now);
        let epoch = Self::epoch_led(replicas, id);
        let reign = self.confirmations.reign(id, epoch);
        let error = if reign.is_replaced {
            Some(ErrorCode::NOT_COORDINATOR)
        } else {
            // The Java client treats COORDINATOR_LOAD_IN_PROGRESS in a heartbeat as fatal; this error makes it look for
            // the coordinator again.
            let is_isolated =
                may_be_isolated && reign.doubted.is_some_and(|since| now.mono.since(since) > session);
            (is_isolated || (may_be_fenced && reign.is_unreachable))
                .then_some(ErrorCode::COORDINATOR_NOT_AVAILABLE)
        };
        self.release(cx, replicas, held, error, now);
    }

    /// Responds to a held request with `error`, or else passes it to the coordinator.
    fn release(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        question: Held,
        error: Option<ErrorCode>,
        now: Now,
    ) {
        let Some(error) = error else { return self.ask_present(cx, replicas, question, now) };
        let response = <GroupCoordinator as Coordinator>::refuse(&question.request, error, &question.context);
        cx.rpc.reply(question.reply_to, SubResponse::Group(response));
    }
}

/// Returns `true` for the heartbeats that confirm a member's exclusive ownership of partitions or tasks.
fn is_heartbeat(request: &GroupRequest) -> bool {
    matches!(
        request,
        GroupRequest::Heartbeat(_)
            | GroupRequest::ConsumerGroupHeartbeat(_)
            | GroupRequest::StreamsGroupHeartbeat(_)
    )
}

fn code(answer: &PeerResponseBody) -> Option<ErrorCode> {
    let response = answer.decode::<OffsetForLeaderEpochRequest>().ok()?;
    let partition = response.topics.first()?.partitions.first()?;
    Some(ErrorCode(partition.error_code))
}
