//! Fetch: stretches of logs to consumers.
//!
//! A request is answered at once if there is enough to send, or something is wrong; else it waits in the purgatory until
//! its partitions have more, or its time is up. Records leave as regions of log files.
//! Source: Kafka `KafkaApis.handleFetchRequest`, `ReplicaManager.fetchMessages`, `DelayedFetch`.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::PartitionId;
use ottla_protocol::wire::DecodeError;
use ottla_storage::log::ColdRead;

use super::delayed::Waiting;
use super::fetch_session::{FetchContext, entry_bytes};
use super::{Apis, cluster_action, decode, fetch_request, fetch_response, request_memory};
use crate::request::response::{self, Answer, ResponseSink};
use crate::request::{RequestOrigin, ShardId};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::fetch::{FetchParams, FetchTarget, Fetched, ReaderKind};
use crate::shard::rpc::{InterShardMessage, ShardEffect};
use peers::{PeerPart, ask_again};
use read::{Access, Read, Reader, failed, read_one};

mod peers;
mod read;

pub(crate) use peers::{Watch, changed, read_by_peer, read_for_peer, tell_watcher, watch_for_peer};
pub(crate) use read::resolve;

/// A Fetch that waits, or what another shard's Fetch wants of this one.
pub(crate) struct Parked {
    asker: Asker,
    params: FetchParams,
    targets: Vec<FetchTarget>,
    /// What other shards have of it.
    peers: Vec<PeerPart>,
    /// From then on anything is enough.
    deadline: Monotonic,
    /// When throttled replicas may be sent more.
    refilled_at: Monotonic,
    /// A read from the disk is under way for it: it is looked at when that has ended.
    is_warming: bool,
}

/// Who waits for what is read.
enum Asker {
    Client(RequestOrigin, FetchContext),
    Shard(ShardId, ParkedId),
}

/// Maximum bytes that one shard copies into memory for a response while file descriptors are scarce.
const COPIED_BYTES_MAX: u64 = 1 << 20;
/// How long a fetch waits for the disk at most, whatever its client wants.
const DISK_WAIT: Duration = Duration::from_secs(30);
/// How long it waits for another shard, which waits for the disk.
const PEER_WAIT: Duration = Duration::from_secs(35);
/// Most record bytes of one response, whatever the config says: its size must fit a frame.
const RESPONSE_BYTES_MAX: i32 = 1 << 30;

/// Maximum number of unknown partitions in a fetch that waits. Every append to one of its partitions visits all of them.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

/// Reads of several partitions.
struct ReadAll {
    fetched: Vec<Fetched>,
    bytes: u64,
    /// Something other than records must be said at once, or there is no room for more.
    is_urgent: bool,
    /// A read that waits for the disk, and where.
    cold: Option<ColdRead>,
}

/// Handles a request. Errors: its body cannot be read.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    frame: &[u8],
    body_start: usize,
    sink: &mut ResponseSink,
    now: Now,
) -> Result<Answer, DecodeError> {
    let connection = origin.request.connection;
    let (mut params, session) =
        fetch_request::read(frame, body_start, origin.context.api_version, connection)?;
    if params.reader() == ReaderKind::Follower {
        if cluster_action::authorize(apis.cx, &origin.context).is_err() {
            let request = decode(&frame[body_start..], params.version)?;
            response::encode(sink, &origin.context, &cluster_action::refuse_fetch(request));
            return Ok(Answer::Ready);
        }
        apis.replicas.note_follower(connection);
    }
    params.bytes_max = params.bytes_max.min(apis.cx.config.network.fetch_bytes_max).min(RESPONSE_BYTES_MAX);
    params.bytes_min = params.bytes_min.min(params.bytes_max);
    if !apis.cx.config.replication.selects_replicas_by_rack {
        params.rack = None;
    }
    let (context, targets) = match apis.state.sessions.begin(session, now.mono) {
        Ok(begun) => begun,
        Err(error) => {
            fetch_response::encode_error(&origin, error, sink);
            return Ok(Answer::Ready);
        }
    };
    // An incremental request is small, but it holds all partitions of its session while it waits.
    let parked_bytes = targets.iter().map(|target| entry_bytes(&target.topic)).sum();
    if !request_memory::reserve(apis, &origin, parked_bytes, now) {
        params.wait_ms_max = 0;
    }
    let deadline = now.mono + Duration::from_millis(u64::try_from(params.wait_ms_max).unwrap_or(0));
    let peers = peers::parts(apis.cx, apis.replicas, &targets);
    let asker = Asker::Client(origin, context);
    let (refilled_at, is_warming) = (Monotonic::NEVER, false);
    let mut parked = Parked { asker, params, targets, peers, deadline, refilled_at, is_warming };
    if !parked.peers.is_empty() {
        let waiter = park(apis, parked, None, now);
        peers::ask_all(apis, waiter);
        return Ok(Answer::Later);
    }
    let read = read_all(apis.cx, apis.replicas, &mut parked, Access::Cached, now);
    if read.cold.is_none()
        && is_enough(&parked, &read, now)
        && let Asker::Client(origin, context) = &parked.asker
    {
        note_sent(apis.cx, &read, now);
        fetch_response::encode(apis, origin, context, &parked.targets, read.fetched, sink);
        return Ok(Answer::Ready);
    }
    park(apis, parked, read.cold, now);
    Ok(Answer::Later)
}

/// Whether it is time to answer.
fn is_enough(parked: &Parked, read: &ReadAll, now: Now) -> bool {
    let bytes_min = u64::try_from(parked.params.bytes_min).unwrap_or(0);
    let omitted: u64 = read.fetched.iter().map(|fetched| fetched.omitted_bytes).sum();
    parked.deadline <= now.mono || read.is_urgent || read.bytes + omitted >= bytes_min
}

impl Parked {
    /// Whether another shard still reads for it.
    fn awaits_peer(&self) -> bool {
        self.peers.iter().any(|part| part.fetched.is_none())
    }

    /// Whether something that is under way must end before anything else can be decided.
    fn is_blocked(&self) -> bool {
        self.is_warming || self.awaits_peer()
    }

    /// When to look again at the latest.
    fn look_again_at(&self, now: Now) -> Monotonic {
        let wait = match (self.awaits_peer(), self.is_warming) {
            (true, _) => PEER_WAIT,
            (false, true) => DISK_WAIT,
            (false, false) => return self.deadline.min(self.refilled_at),
        };
        self.deadline.max(now.mono + wait)
    }
}

fn park(apis: &mut Apis<'_>, mut parked: Parked, cold: Option<ColdRead>, now: Now) -> ParkedId {
    parked.is_warming = cold.is_some();
    let (deadline, reader) = (parked.look_again_at(now), parked.params.reader());
    let (connection, ids) = match &parked.asker {
        Asker::Client(origin, _) => {
            (Some(origin.request.connection), own_partitions(apis.cx, apis.replicas, &parked.targets))
        }
        // Whoever asks for another shard waits for no records.
        Asker::Shard(..) => (None, Vec::new()),
    };
    let waiter = apis.state.purgatory.park(Waiting::Fetch(Box::new(parked)), deadline, connection);
    if let Some(read) = cold {
        apis.cx.rpc.push(ShardEffect::Run(Job::Warm { waiter, read }));
    }
    for id in ids {
        if let Some(partition) = apis.replicas.partition_mut(id) {
            partition.await_records(waiter, reader, |id| apis.state.purgatory.contains(id));
        }
    }
    waiter
}

fn own_partitions(cx: &ShardContext, replicas: &ReplicaManager, targets: &[FetchTarget]) -> Vec<PartitionId> {
    let ids = targets.iter().filter_map(|target| resolve(cx, replicas, target).ok());
    ids.filter(|id| cx.is_owner(*id)).collect()
}

/// What a request needs is in the page cache by now.
pub(crate) fn warmed(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) {
    if let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter) {
        parked.is_warming = false;
        retry(apis, waiter, now);
    }
}

/// Looks whether a waiting request has enough by now, and answers it then. Returns whether it still waits.
pub(crate) fn retry(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) -> bool {
    let place = match apis.state.purgatory.get_mut(waiter) {
        Some(Waiting::Fetch(place)) => place,
        Some(Waiting::Watch(_)) => {
            if let Some(Waiting::Watch(watch)) = apis.state.purgatory.take(waiter) {
                tell_watcher(apis.cx, watch);
            }
            return false;
        }
        _ => return false,
    };
    if place.is_blocked() {
        return true;
    }
    // The request is put back below if it still waits; meanwhile its place stands for it.
    let stand_in = Parked {
        asker: Asker::Shard(apis.cx.id, waiter),
        params: place.params.clone(),
        targets: Vec::new(),
        peers: Vec::new(),
        deadline: place.deadline,
        refilled_at: Monotonic::NEVER,
        is_warming: false,
    };
    let mut parked = std::mem::replace(&mut **place, stand_in);
    let mut read = read_all(apis.cx, apis.replicas, &mut parked, Access::Cached, now);
    if let Some(read) = read.cold.take() {
        parked.is_warming = true;
        apis.cx.rpc.push(ShardEffect::Run(Job::Warm { waiter, read }));
    } else if is_enough(&parked, &read, now) {
        apis.state.purgatory.take(waiter);
        respond(apis, parked, read, now);
        return false;
    }
    peers::keep(apis.cx, apis.replicas, waiter, &mut parked, read.fetched, now);
    let deadline = parked.look_again_at(now);
    if let Some(Waiting::Fetch(place)) = apis.state.purgatory.get_mut(waiter) {
        **place = parked;
    }
    apis.state.purgatory.set_deadline(waiter, deadline);
    true
}

/// It is time to look at a request again. Returns false if its own time is up.
pub(crate) fn is_due(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) -> bool {
    let is_stopping = apis.cx.is_stopping;
    match apis.state.purgatory.get_mut(waiter) {
        Some(Waiting::Fetch(parked)) if parked.deadline > now.mono && !is_stopping => {
            let held_back = parked.held_back(now.mono);
            // Other shards must be asked again, and this one then looks at what they have.
            held_back.iter().for_each(|peer| ask_again(apis, waiter, *peer, now));
            if held_back.is_empty() {
                retry(apis, waiter, now);
            }
            true
        }
        _ => false,
    }
}

/// Moves the deadline of a parked Fetch forward to `deadline`, unless it is earlier already.
pub(crate) fn limit_wait(apis: &mut Apis<'_>, waiter: ParkedId, deadline: Monotonic, now: Now) {
    if let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter)
        && deadline < parked.deadline
    {
        parked.deadline = deadline;
        let due = parked.look_again_at(now);
        apis.state.purgatory.set_deadline(waiter, due);
    }
}

/// Answers with what there is: a partition that the request waits for is gone, or led elsewhere. What is under way ends
/// first.
pub(crate) fn conclude(apis: &mut Apis<'_>, waiter: ParkedId, now: Now) {
    match apis.state.purgatory.get_mut(waiter) {
        Some(Waiting::Fetch(parked)) if parked.is_blocked() => parked.deadline = now.mono,
        Some(Waiting::Fetch(_)) => {
            if let Some(Waiting::Fetch(parked)) = apis.state.purgatory.take(waiter) {
                finish(apis, *parked, now);
            }
        }
        _ => {
            retry(apis, waiter, now);
        }
    }
}

/// Answers with what there is: the time is up. Waits for the disk if need be.
pub(crate) fn finish(apis: &mut Apis<'_>, mut parked: Parked, now: Now) {
    // A read that hangs on a disk thread would hang here too, and with it all other log directories.
    let access = if parked.is_warming { Access::Overdue } else { Access::Wait };
    let read = read_all(apis.cx, apis.replicas, &mut parked, access, now);
    respond(apis, parked, read, now);
}

/// Responds after a failed read. The read is repeated here, so that its partition gets the error.
pub(crate) fn warming_failed(apis: &mut Apis<'_>, mut parked: Parked, now: Now) {
    parked.is_warming = false;
    finish(apis, parked, now);
}

fn respond(apis: &mut Apis<'_>, parked: Parked, read: ReadAll, now: Now) {
    match parked.asker {
        Asker::Client(origin, context) => {
            note_sent(apis.cx, &read, now);
            let mut sink = ResponseSink::default();
            fetch_response::encode(apis, &origin, &context, &parked.targets, read.fetched, &mut sink);
            apis.cx.respond(origin.request, sink);
        }
        Asker::Shard(other, waiter) => {
            apis.cx.rpc.send_to_shard(other, InterShardMessage::ReadDone { waiter, fetched: read.fetched })
        }
    }
}

/// Charges the records of throttled replicas to the replication quota.
fn note_sent(cx: &mut ShardContext, read: &ReadAll, now: Now) {
    let throttled = read.fetched.iter().filter(|fetched| fetched.is_throttled);
    let bytes: u64 = throttled.filter_map(|it| it.region.as_ref()).map(|region| u64::from(region.size)).sum();
    if bytes > 0 {
        let rate = cx.config.replication.throttled_bytes_out_max;
        cx.budgets.replication.leader.record(bytes, rate, now.mono);
    }
}

/// Reads this shard's partitions, and puts what other shards have read in its places.
fn read_all(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    parked: &mut Parked,
    access: Access,
    now: Now,
) -> ReadAll {
    let mut room = u64::try_from(parked.params.bytes_max).unwrap_or(0);
    let count = parked.targets.len();
    let mut all = ReadAll { fetched: Vec::with_capacity(count), bytes: 0, is_urgent: false, cold: None };
    let mut by_peers = peers::take_fetched(cx, replicas, parked);
    // Partitions that do not exist end nobody's wait for those that do: the client would ask again at once.
    let mut unknown = 0;
    let mut copied = 0;
    for (place, target) in parked.targets.iter().enumerate() {
        let is_first = all.bytes == 0;
        let fetched = if let Some(mut fetched) = by_peers.get_mut(place).and_then(Option::take) {
            let size = fetched.region.as_ref().map_or(0, |region| u64::from(region.size));
            if size > room && !is_first {
                fetched.region = None;
                fetched.omitted_bytes = size;
                all.is_urgent = true;
            }
            all.is_urgent |= fetched.is_special() || fetched.is_at_border;
            fetched
        } else {
            let copy_max = COPIED_BYTES_MAX.saturating_sub(copied);
            let room = if cx.disk.files().is_scarce() { room.min(copy_max) } else { room };
            let reader = Reader { params: &parked.params, room, is_first, access, now };
            let id = resolve(cx, replicas, target);
            unknown += usize::from(id.is_err());
            let read = id.and_then(|id| read_one(cx, replicas, id, target, &reader));
            let fetched = match read {
                Ok(Read::Done(fetched)) => fetched,
                Ok(Read::Cold(cold)) => {
                    all.cold = all.cold.or(Some(cold));
                    Fetched::default()
                }
                Err(error) => failed(cx, replicas, parked.params.version, target, error),
            };
            copied += fetched.region.as_ref().map_or(0, |region| region.file.memory_size() as u64);
            // Waiting for `min_bytes` would bring no more.
            all.is_urgent |= copied > COPIED_BYTES_MAX / 2;
            all.is_urgent |= id.is_ok() && (fetched.is_special() || fetched.is_at_border);
            fetched
        };
        let size = fetched.region.as_ref().map_or(0, |region| u64::from(region.size));
        room = room.saturating_sub(size);
        all.bytes += size;
        all.fetched.push(fetched);
    }
    all.is_urgent |= unknown == count || unknown > UNKNOWN_PARTITIONS_MAX;
    let held = all.fetched.iter().filter_map(|fetched| fetched.held_until);
    parked.refilled_at = held.min().unwrap_or(Monotonic::NEVER);
    parked.params.is_new = false;
    all
}

/// What is said of a partition whose shard does not answer: the client asks again.
fn unanswered(cx: &ShardContext, replicas: &ReplicaManager, version: i16, target: &FetchTarget) -> Fetched {
    failed(cx, replicas, version, target, ErrorCode::NOT_LEADER_OR_FOLLOWER)
}
