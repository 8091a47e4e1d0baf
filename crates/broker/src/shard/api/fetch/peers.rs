//! A Fetch whose partitions several shards have.
//!
//! ```text
//! connection's shard                       partition's shard
//!   Read, to each shard        ───►          reads, from the disk if need be
//!   enough? answers            ◄───          ReadDone: regions of files, no bytes
//!   else: Watch                ───►          waits for another high watermark
//!   Read again, there only     ◄───          Changed
//! ```

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};

use super::read::{Access, resolve};
use super::{Asker, Parked, read_all, respond, retry, unanswered};
use crate::request::ShardId;
use crate::shard::api::Apis;
use crate::shard::api::delayed::Waiting;
use crate::shard::context::ShardContext;
use crate::shard::purgatory::ParkedId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fetch::{FetchTarget, Fetched, PeerRead, ReaderKind};

/// What one other shard has of a request.
pub(super) struct PeerPart {
    shard: ShardId,
    /// Indexes of its partitions in the request.
    places: Vec<usize>,
    /// What it has read, in the same order; `None` while it reads.
    pub fetched: Option<Vec<Fetched>>,
    /// It will tell when there is more.
    is_watching: bool,
}

/// Another shard's fetch that waits for news of partitions here.
#[derive(Clone, Copy)]
pub(crate) struct Watch {
    shard: ShardId,
    waiter: ParkedId,
}

/// Longest that a shard watches for another without a word.
const WATCH_MAX: Duration = Duration::from_secs(60);

/// The parts that other shards have of these targets.
pub(super) fn parts(cx: &ShardContext, replicas: &ReplicaManager, targets: &[FetchTarget]) -> Vec<PeerPart> {
    let mut parts = Vec::<PeerPart>::new();
    if cx.shard_count == 1 {
        return parts;
    }
    for (place, target) in targets.iter().enumerate() {
        let Ok(id) = resolve(cx, replicas, target) else { continue };
        let owner = cx.owner(id);
        if owner == cx.id {
            continue;
        }
        match parts.iter_mut().find(|part| part.shard == owner) {
            Some(part) => part.places.push(place),
            None => {
                parts.push(PeerPart { shard: owner, places: vec![place], fetched: None, is_watching: false })
            }
        }
    }
    parts
}

/// Asks the other shards of a parked request for what they have of it.
pub(super) fn ask_all(apis: &mut Apis<'_>, waiter: ParkedId) {
    let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let reads: Vec<_> = parked.peers.iter().map(|part| (part.shard, part.read(waiter, parked))).collect();
    for (other, read) in reads {
        apis.cx.rpc.send_to_shard(other, InterShardMessage::Read(Box::new(read)));
    }
}

impl Parked {
    /// The shards that have held records back because the quota of throttled replicas was used up, which it is no more.
    pub(super) fn held_back(&self, now: Monotonic) -> Vec<ShardId> {
        let is_due = |fetched: &Fetched| fetched.held_until.is_some_and(|until| until <= now);
        let is_held_back = |part: &&PeerPart| part.fetched.iter().flatten().any(is_due);
        self.peers.iter().filter(is_held_back).map(|part| part.shard).collect()
    }
}

impl PeerPart {
    fn read(&self, waiter: ParkedId, parked: &Parked) -> PeerRead {
        let targets = self.places.iter().map(|place| parked.targets[*place].clone());
        PeerRead { waiter, params: parked.params.clone(), targets: targets.collect() }
    }
}

/// Reads partitions of this shard for another. The answer comes when the disk has given what is needed.
pub(crate) fn read_for_peer(apis: &mut Apis<'_>, from: ShardId, request: PeerRead, now: Now) {
    let PeerRead { waiter, params, targets } = request;
    let asker = Asker::Shard(from, waiter);
    let mut parked = Parked {
        asker,
        params,
        targets,
        peers: Vec::new(),
        deadline: now.mono,
        refilled_at: Monotonic::NEVER,
        is_warming: false,
    };
    let read = read_all(apis.cx, apis.replicas, &mut parked, Access::Cached, now);
    if read.cold.is_some() {
        super::park(apis, parked, read.cold, now);
    } else {
        debug_assert!(parked.deadline <= now.mono, "whoever reads for another shard waits for no records");
        respond(apis, parked, read, now);
    }
}

/// Another shard has read its part of a request.
pub(crate) fn read_by_peer(
    apis: &mut Apis<'_>,
    waiter: ParkedId,
    from: ShardId,
    fetched: Vec<Fetched>,
    now: Now,
) {
    let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    if let Some(part) = parked.peers.iter_mut().find(|part| part.shard == from) {
        part.fetched = Some(fetched);
        retry(apis, waiter, now);
    }
}

/// What other shards have read, by place in the request; of shards that have not answered, the error.
pub(super) fn take_fetched(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    parked: &mut Parked,
) -> Vec<Option<Fetched>> {
    let mut by_place = Vec::new();
    if parked.peers.is_empty() {
        return by_place;
    }
    by_place.resize_with(parked.targets.len(), || None);
    for part in &mut parked.peers {
        let fetched = part.fetched.take();
        let mut fetched = fetched.into_iter().flatten();
        for place in &part.places {
            let missing = || unanswered(cx, replicas, parked.params.version, &parked.targets[*place]);
            by_place[*place] = Some(fetched.next().unwrap_or_else(missing));
        }
    }
    by_place
}

/// The request goes on waiting: keeps what other shards have read, and has them tell when there is more.
pub(super) fn keep(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    waiter: ParkedId,
    parked: &mut Parked,
    mut fetched: Vec<Fetched>,
    now: Now,
) {
    for part in &mut parked.peers {
        let own: Vec<Fetched> =
            part.places.iter().map(|place| std::mem::take(&mut fetched[*place])).collect();
        if !part.is_watching {
            let seen = part.places.iter().zip(&own).filter_map(|(place, fetched)| {
                let id = resolve(cx, replicas, &parked.targets[*place]).ok()?;
                Some((id, fetched.end))
            });
            let seen = seen.collect();
            let until = parked.deadline.min(now.mono + WATCH_MAX);
            let reader = parked.params.reader();
            cx.rpc.send_to_shard(part.shard, InterShardMessage::Watch { waiter, reader, seen, until });
            part.is_watching = true;
        }
        part.fetched = Some(own);
    }
}

/// Begins to watch partitions of this shard for another's fetch.
pub(crate) fn watch_for_peer(
    apis: &mut Apis<'_>,
    from: ShardId,
    waiter: ParkedId,
    reader: ReaderKind,
    seen: &[(PartitionId, Offset)],
    until: Monotonic,
) {
    let watch = Watch { shard: from, waiter };
    let is_as_seen = |(id, end): &(PartitionId, Offset)| {
        let partition = apis.replicas.partition(*id);
        partition.is_some_and(|it| it.serves_consumers() && it.readable_end(reader) == *end)
    };
    if !seen.iter().all(is_as_seen) {
        return tell_watcher(apis.cx, watch);
    }
    let watch = apis.state.purgatory.park(Waiting::Watch(watch), until, None);
    for (id, _) in seen {
        if let Some(partition) = apis.replicas.partition_mut(*id) {
            partition.await_records(watch, reader, |id| apis.state.purgatory.contains(id));
        }
    }
}

/// What was watched for another shard has changed, or the time is up.
pub(crate) fn tell_watcher(cx: &mut ShardContext, watch: Watch) {
    cx.rpc.send_to_shard(watch.shard, InterShardMessage::Changed { waiter: watch.waiter });
}

/// Another shard has news for a request that waits: asks it for them.
pub(crate) fn changed(apis: &mut Apis<'_>, waiter: ParkedId, from: ShardId, now: Now) {
    let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(at) = parked.peers.iter().position(|part| part.shard == from) else { return };
    parked.peers[at].is_watching = false;
    ask_again(apis, waiter, from, now);
}

/// Asks another shard anew for what it has of a request that waits.
pub(super) fn ask_again(apis: &mut Apis<'_>, waiter: ParkedId, peer: ShardId, now: Now) {
    let Some(Waiting::Fetch(parked)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(at) = parked.peers.iter().position(|part| part.shard == peer) else { return };
    if parked.deadline <= now.mono {
        // Its time is up: it is answered when what is under way has ended, with what was read before.
        return;
    }
    parked.peers[at].fetched = None;
    let read = parked.peers[at].read(waiter, parked);
    let deadline = parked.look_again_at(now);
    apis.state.purgatory.set_deadline(waiter, deadline);
    apis.cx.rpc.send_to_shard(peer, InterShardMessage::Read(Box::new(read)));
}
