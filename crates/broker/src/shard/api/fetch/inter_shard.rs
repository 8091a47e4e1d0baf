//! The inter-shard protocol of a Fetch whose partitions belong to several shards.
//!
//! ```text
//! connection's shard                       partition's shard
//!   Read, to each shard        ───►          reads, from the disk if necessary
//!   enough? respond             ◄───          ReadDone: regions of files, no bytes
//!   else: Watch                ───►          waits for another high watermark
//!   Read again, there only     ◄───          Changed
//! ```

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};

use super::read::{Access, resolve};
use super::{DelayedFetch, Requester, missing_result, read_all, respond, retry};
use crate::request::ShardId;
use crate::shard::api::Apis;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::replica::ReplicaManager;
use crate::shard::rpc::InterShardMessage;
use crate::shard::rpc::fetch::{FetchTarget, Fetched, ReaderKind, ShardRead};

/// The part of a fetch that one other shard reads.
pub(super) struct ShardPart {
    shard: ShardId,
    /// Indexes of the shard's partitions in the request.
    indexes: Vec<usize>,
    /// The shard's results, in the order of `indexes`; `None` while its read is in flight.
    pub fetched: Option<Vec<Fetched>>,
    /// Set while the shard has a watch that will send `Changed`.
    is_watching: bool,
}

/// A watch on this shard's partitions for another shard's delayed fetch.
#[derive(Clone, Copy)]
pub(crate) struct Watch {
    shard: ShardId,
    waiter: DelayedOperationId,
}

/// Maximum duration of a watch.
const WATCH_MAX: Duration = Duration::from_secs(60);

/// Groups the targets that belong to other shards by shard.
pub(super) fn parts(cx: &ShardContext, replicas: &ReplicaManager, targets: &[FetchTarget]) -> Vec<ShardPart> {
    let mut parts = Vec::<ShardPart>::new();
    if cx.shard_count == 1 {
        return parts;
    }

    for (index, target) in targets.iter().enumerate() {
        let Ok(id) = resolve(cx, replicas, target) else { continue };
        let owner = cx.owner(id);
        if owner == cx.id {
            continue;
        }

        match parts.iter_mut().find(|part| part.shard == owner) {
            Some(part) => part.indexes.push(index),
            None => parts.push(ShardPart {
                shard: owner,
                indexes: vec![index],
                fetched: None,
                is_watching: false,
            }),
        }
    }
    parts
}

/// Sends a `Read` to every other shard that has partitions of a delayed fetch.
pub(super) fn send_reads(apis: &mut Apis<'_>, waiter: DelayedOperationId) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let reads: Vec<_> =
        delayed.shard_parts.iter().map(|part| (part.shard, part.read(waiter, delayed))).collect();
    for (other, read) in reads {
        apis.cx.rpc.send_to_shard(other, InterShardMessage::Read(Box::new(read)));
    }
}

impl DelayedFetch {
    /// Returns the shards that withheld records because of the replication quota, and may now send them.
    pub(super) fn throttled_shards(&self, now: Monotonic) -> Vec<ShardId> {
        let is_due = |fetched: &Fetched| fetched.held_until.is_some_and(|until| until <= now);
        let is_throttled = |part: &&ShardPart| part.fetched.iter().flatten().any(is_due);
        self.shard_parts.iter().filter(is_throttled).map(|part| part.shard).collect()
    }
}

impl ShardPart {
    /// Returns the request with which the part's shard reads its partitions.
    fn read(&self, waiter: DelayedOperationId, delayed: &DelayedFetch) -> ShardRead {
        let targets = self.indexes.iter().map(|index| delayed.targets[*index].clone());
        ShardRead { waiter, params: delayed.params.clone(), targets: targets.collect() }
    }
}

/// Reads this shard's partitions for another shard. The results are sent once the records are in the page
/// cache.
pub(crate) fn read_for_shard(apis: &mut Apis<'_>, from: ShardId, request: ShardRead, now: Now) {
    let ShardRead { waiter, params, targets } = request;
    let requester = Requester::Shard(from, waiter);
    let mut delayed = DelayedFetch {
        requester,
        params,
        targets,
        shard_parts: Vec::new(),
        deadline: now.mono,
        refilled_at: Monotonic::NEVER,
        is_warming: false,
        remote: Default::default(),
    };

    let read = read_all(apis.cx, apis.replicas, &mut delayed, Access::Cached, now);
    if read.cold.is_some() {
        super::park(apis, delayed, read.cold, now);
    } else {
        debug_assert!(delayed.deadline <= now.mono, "a read for another shard must not wait for records");
        respond(apis, delayed, read, now);
    }
}

/// Handles another shard's results for its part of a fetch.
pub(crate) fn on_read_done(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    from: ShardId,
    fetched: Vec<Fetched>,
    now: Now,
) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    if let Some(part) = delayed.shard_parts.iter_mut().find(|part| part.shard == from) {
        part.fetched = Some(fetched);
        retry(apis, waiter, now);
    }
}

/// Removes and returns the other shards' results, by index in the request. The partitions of a shard that has
/// not responded get an error.
pub(super) fn take_fetched(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    delayed: &mut DelayedFetch,
) -> Vec<Option<Fetched>> {
    let mut by_index = Vec::new();
    if delayed.shard_parts.is_empty() {
        return by_index;
    }

    by_index.resize_with(delayed.targets.len(), || None);
    for part in &mut delayed.shard_parts {
        let fetched = part.fetched.take();
        let mut fetched = fetched.into_iter().flatten();
        for index in &part.indexes {
            let missing = || missing_result(cx, replicas, delayed.params.version, &delayed.targets[*index]);
            by_index[*index] = Some(fetched.next().unwrap_or_else(missing));
        }
    }
    by_index
}

/// Stores the other shards' results in a fetch that keeps waiting, and sets a watch on each of those shards.
pub(super) fn keep(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    waiter: DelayedOperationId,
    delayed: &mut DelayedFetch,
    mut fetched: Vec<Fetched>,
    now: Now,
) {
    for part in &mut delayed.shard_parts {
        let results: Vec<Fetched> =
            part.indexes.iter().map(|index| std::mem::take(&mut fetched[*index])).collect();

        // The watch has the end offsets of these results, so that it also detects a change that has happened
        // since the read.
        if !part.is_watching {
            let seen = part.indexes.iter().zip(&results).filter_map(|(index, fetched)| {
                let id = resolve(cx, replicas, &delayed.targets[*index]).ok()?;
                Some((id, fetched.end))
            });
            let seen = seen.collect();
            let until = delayed.deadline.min(now.mono + WATCH_MAX);
            let reader = delayed.params.reader();
            cx.rpc.send_to_shard(part.shard, InterShardMessage::Watch { waiter, reader, seen, until });
            part.is_watching = true;
        }

        part.fetched = Some(results);
    }
}

/// Starts to watch this shard's partitions for another shard's fetch. `seen` has the readable end offset of
/// each partition at the time of that fetch's last read.
pub(crate) fn watch_for_shard(
    apis: &mut Apis<'_>,
    from: ShardId,
    waiter: DelayedOperationId,
    reader: ReaderKind,
    seen: &[(PartitionId, Offset)],
    until: Monotonic,
) {
    let watch = Watch { shard: from, waiter };

    // A partition may have changed between the read and this message.
    let is_as_seen = |(id, end): &(PartitionId, Offset)| {
        let partition = apis.replicas.partition(*id);
        partition
            .is_some_and(|partition| partition.serves_consumers() && partition.readable_end(reader) == *end)
    };
    if !seen.iter().all(is_as_seen) {
        return notify_watcher(apis.cx, watch);
    }

    let watch_id = apis.state.purgatory.park(DelayedOperation::Watch(watch), until, None);
    for (id, _) in seen {
        if let Some(partition) = apis.replicas.partition_mut(*id) {
            partition.await_records(watch_id, reader, |id| apis.state.purgatory.contains(id));
        }
    }
}

/// Notifies the fetching shard that a watched partition has changed, or that the watch has expired.
pub(crate) fn notify_watcher(cx: &mut ShardContext, watch: Watch) {
    cx.rpc.send_to_shard(watch.shard, InterShardMessage::Changed { waiter: watch.waiter });
}

/// Handles a `Changed` from another shard by reading its partitions again.
pub(crate) fn changed(apis: &mut Apis<'_>, waiter: DelayedOperationId, from: ShardId, now: Now) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(index) = delayed.shard_parts.iter().position(|part| part.shard == from) else { return };
    delayed.shard_parts[index].is_watching = false;
    read_again(apis, waiter, from, now);
}

/// Sends another `Read` to one shard of a delayed fetch.
pub(super) fn read_again(apis: &mut Apis<'_>, waiter: DelayedOperationId, shard: ShardId, now: Now) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Some(index) = delayed.shard_parts.iter().position(|part| part.shard == shard) else { return };
    if delayed.deadline <= now.mono {
        // The deadline has passed: the fetch completes with the earlier results once its reads in flight end.
        return;
    }

    delayed.shard_parts[index].fetched = None;
    let read = delayed.shard_parts[index].read(waiter, delayed);
    let deadline = delayed.next_check(now);
    apis.state.purgatory.set_deadline(waiter, deadline);
    apis.cx.rpc.send_to_shard(shard, InterShardMessage::Read(Box::new(read)));
}
