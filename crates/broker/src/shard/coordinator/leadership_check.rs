//! Leadership confirmation: a group coordinator returns stable offsets only while no other broker has
//! replaced it (docs/design/groups.md#leadership-check).
//!
//! A broker that was paused or isolated may consider itself the leader of a partition while its successor has
//! committed newer offsets. Its writes fail, because no follower accepts them, but a response from memory
//! would make a transactional consumer repeat its work. So it first checks with every electable replica (ISR
//! and ELR, KIP-966) that none knows a newer leader epoch. One such round costs a round trip, and needs no
//! more replicas than a commit. Kafka responds from memory.
//!
//! ```text
//!   OffsetFetch ──► OffsetForLeaderEpoch to each of them
//!       │              ├── none knows a newer epoch ──► the coordinator responds
//!       │              ├── one does ──► NOT_COORDINATOR
//!       │              └── one does not respond ──► COORDINATOR_LOAD_IN_PROGRESS
//!       └── arrives during a round: waits for the next
//! ```
//!
//! Heartbeats use the same rounds. While the broker has its lease, a heartbeat waits [`HEARTBEAT_WAIT_MAX`]
//! at most, and an unresponsive follower does not make it fail. Without the lease, it needs the response of
//! any one replica.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_coordinator::group::{GroupCoordinator, GroupRequest};
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, PartitionId};

use super::{Coordinator, CoordinatorRequestPart, CoordinatorRuntime};
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::{Action, ShardContext};
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Timeout of a round. A held OffsetFetch also delays the next heartbeat on its connection, so this and the
/// default heartbeat interval (3 s) together must stay below the minimum session timeout (6 s).
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after the start of a round during which heartbeats need no other.
const CONFIRMATION_TTL: Duration = Duration::from_secs(1);
/// Maximum time that a heartbeat waits for all replicas.
const HEARTBEAT_WAIT_MAX: Duration = Duration::from_millis(250);
/// Minimum replication factor at which the loss of all in-sync followers means more than one failure.
const ISOLATION_REPLICAS_MIN: usize = 3;

/// A request that waits for a round.
type Held = CoordinatorRequestPart<GroupCoordinator>;

/// The electable replicas other than this broker, each with `true` if it may be in sync.
type ElectableReplicas = BTreeMap<BrokerId, bool>;

/// A heartbeat that waits for a round.
struct HeldHeartbeat {
    partition: PartitionId,
    /// The time at which the heartbeat was first held. It does not change if the heartbeat is held again.
    arrived_at: Monotonic,
    request: Held,
}

/// A round in flight.
struct Round {
    /// This broker's leader epoch when the round began.
    epoch: LeaderEpoch,
    began: Monotonic,
    /// The replicas to which the round's requests were sent.
    electable: ElectableReplicas,
    /// Number of outstanding responses.
    missing: usize,
    /// A replica knows a newer leader epoch.
    is_replaced: bool,
    /// A replica has not responded.
    has_missing_response: bool,
    /// Some replica has responded.
    has_response: bool,
    /// An in-sync replica has responded.
    has_in_sync_response: bool,
    /// OffsetFetch requests that wait for this round.
    waiting_fetches: Vec<Held>,
    /// OffsetFetch requests that arrived after the round began, so its responses are too old for them.
    next: Vec<Held>,
}

/// The results of the rounds in one leader epoch.
struct EpochState {
    epoch: LeaderEpoch,
    /// A replica has reported a newer leader epoch.
    is_replaced: bool,
    /// Start of the last round in which an in-sync follower responded, or in which there was none.
    confirmed: Option<Monotonic>,
    /// Start of the first round after `confirmed`.
    unconfirmed_since: Option<Monotonic>,
    /// Start of the last round in which any replica responded.
    responded: Option<Monotonic>,
    /// No replica responded in the last round.
    is_unreachable: bool,
    /// The end time and the replicas of the last round, if a replica has not responded to it and it took
    /// longer than [`HEARTBEAT_WAIT_MAX`].
    timed_out: Option<(Monotonic, ElectableReplicas)>,
}

/// The state of the leadership checks of a shard's group coordinators.
#[derive(Default)]
pub(super) struct Confirmations {
    rounds: BTreeMap<PartitionId, Round>,
    epochs: BTreeMap<PartitionId, EpochState>,
    /// Heartbeats that wait for a round, in order of their deadline.
    heartbeats: VecDeque<(Monotonic, HeldHeartbeat)>,
}

impl Confirmations {
    /// The time at which the next held heartbeat stops waiting.
    pub fn deadline(&self) -> Monotonic {
        self.heartbeats.front().map_or(Monotonic::NEVER, |(deadline, ..)| *deadline)
    }

    /// Returns the results of the partition's rounds in `epoch`. Those of another epoch are discarded.
    fn epoch_state(&mut self, id: PartitionId, epoch: LeaderEpoch) -> &mut EpochState {
        let new = || EpochState {
            epoch,
            is_replaced: false,
            confirmed: None,
            unconfirmed_since: None,
            responded: None,
            is_unreachable: false,
            timed_out: None,
        };

        let state = self.epochs.entry(id).or_insert_with(new);
        if state.epoch != epoch {
            *state = new();
        }
        state
    }
}

impl CoordinatorRuntime {
    /// Holds back a request that only the partition's current leader may handle, and returns any other.
    pub(super) fn hold_unconfirmed(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CoordinatorRequestPart<GroupCoordinator>,
        now: Now,
    ) -> Option<CoordinatorRequestPart<GroupCoordinator>> {
        let is_heartbeat = is_heartbeat(&part.request);
        let must_be_newest =
            is_heartbeat || matches!(&part.request, GroupRequest::OffsetFetch(fetch) if fetch.require_stable);
        if !must_be_newest {
            return Some(part);
        }
        let Some(slot) = self.groups.slots.get(&part.partition) else { return Some(part) };
        let id = slot.partition;

        // If no other replica can be elected, none can have replaced this broker.
        let electable = Self::electable_replicas(cx, replicas, id);
        if electable.is_empty() {
            return Some(part);
        }

        let epoch = Self::leader_epoch_of(replicas, id);
        let has_lease = cx.may(Action::ConfirmAssignment, now);
        let confirmations = &mut self.confirmations;
        let has_round = confirmations.rounds.contains_key(&id);
        let state = confirmations.epoch_state(id, epoch);
        if state.is_replaced {
            self.release(cx, replicas, part, Some(ErrorCode::NOT_COORDINATOR), now);
            return None;
        }

        // A recent round is enough for a heartbeat while the broker has its lease. An OffsetFetch always
        // needs a round that began after it arrived.
        let is_confirmed = state.confirmed.is_some_and(|began| now.mono.since(began) <= CONFIRMATION_TTL);
        if is_heartbeat && is_confirmed && has_lease {
            return Some(part);
        }

        // If the same replicas have made the last round time out, the next one will probably time out too. It
        // begins all the same, so that their return is noticed.
        let expects_timeout = state.timed_out.as_ref().is_some_and(|(ended, earlier_electable)| {
            *earlier_electable == electable && (has_round || now.mono.since(*ended) <= ROUND_TIMEOUT)
        });
        if !has_round {
            self.confirm_leadership(cx, replicas, id, electable, now);
        }

        let confirmations = &mut self.confirmations;
        if is_heartbeat {
            let held = HeldHeartbeat { partition: id, arrived_at: now.mono, request: part };
            confirmations.heartbeats.push_back((now.mono + HEARTBEAT_WAIT_MAX, held));
        } else if expects_timeout {
            // Waiting again would only block the client's connection, and with it the client's heartbeats.
            self.release(cx, replicas, part, Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS), now);
        } else if let Some(round) = confirmations.rounds.get_mut(&id) {
            if has_round {
                round.next.push(part);
            } else {
                round.waiting_fetches.push(part);
            }
        }
        None
    }

    fn leader_epoch_of(replicas: &ReplicaManager, id: PartitionId) -> LeaderEpoch {
        replicas.partition(id).map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch())
    }

    /// Returns the other replicas that could be elected leader; none unless this broker leads the partition.
    fn electable_replicas(
        cx: &ShardContext,
        replicas: &ReplicaManager,
        id: PartitionId,
    ) -> ElectableReplicas {
        let replication = replicas.partition(id).and_then(|partition| partition.replicas());
        let Some(leader) = replication.and_then(|state| state.leading()) else { return BTreeMap::new() };

        // The in-sync replicas come last, so that they replace the entry of a broker that is in both lists.
        let elr = cx.image.topics.partition(id).into_iter().flat_map(|partition| &partition.elr);
        let eligible = elr.filter(|broker| **broker != cx.identity.node_id).map(|broker| (*broker, false));
        let in_sync = leader.electable_replicas().map(|broker| (broker, true));
        eligible.chain(in_sync).collect_map()
    }

    /// Begins a round with the `electable` replicas, of which there is at least one.
    fn confirm_leadership(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        electable: ElectableReplicas,
        now: Now,
    ) {
        debug_assert!(!electable.is_empty(), "a round without requests would never end");
        debug_assert!(!self.confirmations.rounds.contains_key(&id), "a partition has one round at a time");

        let epoch = Self::leader_epoch_of(replicas, id);
        let partition = OffsetForLeaderPartition {
            partition: id.partition,
            current_leader_epoch: epoch.0,
            leader_epoch: epoch.0,
        };
        let topic = OffsetForLeaderTopic { topic: CONSUMER_OFFSETS.to_owned(), partitions: vec![partition] };
        let request = OffsetForLeaderEpochRequest { replica_id: cx.identity.node_id.0, topics: vec![topic] };

        for (&replica, &is_in_sync) in &electable {
            let purpose = OutboundRequestKind::ConfirmLeadership { partition: id, is_in_sync };
            let body = PeerBody::new(request.clone());
            let to = cx.broker_address(replica);
            cx.rpc.send_to_peer(to, PeerChannel::Leadership, body, ROUND_TIMEOUT, purpose);
        }

        let round = Round {
            epoch,
            began: now.mono,
            missing: electable.len(),
            electable,
            is_replaced: false,
            has_missing_response: false,
            has_response: false,
            has_in_sync_response: false,
            waiting_fetches: Vec::new(),
            next: Vec::new(),
        };
        self.confirmations.rounds.insert(id, round);
    }

    /// Handles one replica's response to a round; `None` if it has not responded.
    pub(crate) fn on_leadership_response(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        is_in_sync: bool,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let epoch = Self::leader_epoch_of(replicas, id);
        let Some(mut round) = self.confirmations.rounds.remove(&id) else { return };

        round.missing -= 1;
        match body.and_then(error_code_of) {
            // Only a leader responds without an error. That replica cannot lead in this broker's epoch, so it
            // counts like one that reports a newer epoch.
            Some(ErrorCode::NONE | ErrorCode::FENCED_LEADER_EPOCH) => round.is_replaced = true,
            Some(_) => {
                round.has_response = true;
                round.has_in_sync_response |= is_in_sync;
            }
            None => round.has_missing_response = true,
        }

        // Held heartbeats use a single response, without waiting for the end of the round. A round of an
        // earlier leader epoch says nothing about the current one.
        let state = self.confirmations.epoch_state(id, epoch);
        state.is_replaced |= round.is_replaced && round.epoch == epoch;
        if round.has_response && round.epoch == epoch {
            state.responded = Some(round.began);
            state.is_unreachable = false;
        }

        if round.missing > 0 {
            self.confirmations.rounds.insert(id, round);
            return;
        }

        // That was the last response.
        if round.epoch == epoch {
            state.is_unreachable = !round.has_response;
            if round.has_in_sync_response || !round.electable.values().any(|is_in_sync| *is_in_sync) {
                state.confirmed = Some(round.began);
                state.unconfirmed_since = None;
            } else {
                state.unconfirmed_since.get_or_insert(round.began);
            }

            let is_slow = now.mono.since(round.began) > HEARTBEAT_WAIT_MAX;
            state.timed_out = if round.has_missing_response && is_slow {
                Some((now.mono, round.electable.clone()))
            } else {
                None
            };
        }

        self.complete_round(cx, replicas, id, round, now);
    }

    /// Releases the requests that waited for a round, which has all its responses.
    fn complete_round(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        round: Round,
        now: Now,
    ) {
        let error = if round.is_replaced {
            Some(ErrorCode::NOT_COORDINATOR)
        } else if round.has_missing_response {
            Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
        } else {
            None
        };
        for held in round.waiting_fetches {
            self.release(cx, replicas, held, error, now);
        }

        // The requests that arrived during the round are handled as if they arrived now: this broker may have
        // lost the leadership, or its last follower.
        for part in round.next {
            self.submit_or_hold(cx, replicas, part, now);
        }

        // The first of them has begun a round whose requests are not sent yet, so it serves the others too.
        if let Some(new_round) = self.confirmations.rounds.get_mut(&id) {
            new_round.waiting_fetches.append(&mut new_round.next);
        }

        // The result of a round is outdated if the leader epoch has changed, or if the round began long ago:
        // this broker may have been paused and replaced since. The heartbeats then wait for another round.
        let is_outdated = round.epoch != Self::leader_epoch_of(replicas, id)
            || now.mono.since(round.began) > CONFIRMATION_TTL;
        let electable = Self::electable_replicas(cx, replicas, id);
        let Confirmations { rounds, heartbeats, .. } = &mut self.confirmations;
        if is_outdated && !electable.is_empty() {
            if !rounds.contains_key(&id) && heartbeats.iter().any(|(_, held)| held.partition == id) {
                self.confirm_leadership(cx, replicas, id, electable, now);
            }
            return;
        }

        // Release the heartbeats of this partition. The others keep their order.
        let (released, waiting): (VecDeque<_>, _) =
            heartbeats.drain(..).partition(|(_, held)| held.partition == id);
        *heartbeats = waiting;
        for (_, held) in released {
            self.release_heartbeat(cx, replicas, held, now);
        }
    }

    /// Passes on the heartbeats that have waited for [`HEARTBEAT_WAIT_MAX`].
    pub(super) fn release_expired_heartbeats(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        now: Now,
    ) {
        while self.confirmations.deadline() <= now.mono
            && let Some((_, held)) = self.confirmations.heartbeats.pop_front()
        {
            self.release_heartbeat(cx, replicas, held, now);
        }
    }

    /// Passes a heartbeat to the coordinator, unless this broker has been replaced, or is isolated and
    /// probably was. Holds it again while that is unknown.
    fn release_heartbeat(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        held: HeldHeartbeat,
        now: Now,
    ) {
        let id = held.partition;
        let electable = Self::electable_replicas(cx, replicas, id);
        let session = Duration::from_millis(cx.config.node.session_timeout_ms.max(0).unsigned_abs().into());
        let replica_count = cx.image.topics.partition(id).map_or(0, |partition| partition.replicas.len());

        // With enough replicas, the silence of all in-sync followers would take more than one failure of
        // theirs. It is more likely that this broker is the one that is cut off.
        let may_be_isolated =
            replica_count >= ISOLATION_REPLICAS_MIN && electable.values().any(|is_in_sync| *is_in_sync);

        // Without an in-sync follower, silence is normal. But if this broker has lost its lease, the
        // controller may have fenced it, and elected a replica from the ELR.
        let may_be_fenced =
            replica_count >= ISOLATION_REPLICAS_MIN && !cx.may(Action::ConfirmAssignment, now);

        let epoch = Self::leader_epoch_of(replicas, id);
        let state = self.confirmations.epoch_state(id, epoch);
        let is_unknown =
            !state.is_replaced && !state.is_unreachable && state.responded < Some(held.arrived_at);

        // A broker that may be fenced holds the heartbeat until a round has a result. Otherwise a successor's
        // session timer may already be running, and the member would take the response as the start of a new
        // session, which ends later than the successor's.
        if may_be_fenced && is_unknown && !electable.is_empty() {
            if !self.confirmations.rounds.contains_key(&id) {
                self.confirm_leadership(cx, replicas, id, electable, now);
            }
            return self.confirmations.heartbeats.push_back((now.mono + HEARTBEAT_WAIT_MAX, held));
        }

        let is_isolated =
            may_be_isolated && state.unconfirmed_since.is_some_and(|since| now.mono.since(since) > session);
        let error = if state.is_replaced {
            Some(ErrorCode::NOT_COORDINATOR)
        } else if is_isolated || (may_be_fenced && state.is_unreachable) {
            // The Java client treats COORDINATOR_LOAD_IN_PROGRESS in a heartbeat as fatal; this error makes
            // it look for the coordinator again.
            Some(ErrorCode::COORDINATOR_NOT_AVAILABLE)
        } else {
            None
        };

        self.release(cx, replicas, held.request, error, now);
    }

    /// Responds to a held request with `error`, or else passes it to the coordinator.
    fn release(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: Held,
        error: Option<ErrorCode>,
        now: Now,
    ) {
        let Some(error) = error else { return self.submit_now(cx, replicas, part, now) };
        let response = <GroupCoordinator as Coordinator>::reject(&part.request, error, &part.context);
        cx.rpc.reply(part.reply_to, SubResponse::Group(response));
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

/// Returns the error code of the only partition in a replica's response, or `None` if the response is
/// invalid.
fn error_code_of(body: &PeerResponseBody) -> Option<ErrorCode> {
    let response = body.decode::<OffsetForLeaderEpochRequest>().ok()?;
    let partition = response.topics.first()?.partitions.first()?;
    Some(ErrorCode(partition.error_code))
}
