//! The sources of a repair: the other replicas, and the segments in remote storage. They are chosen for one
//! offset at a time, because each may have only parts of a range.

use std::sync::Arc;

use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, PartitionId};
use ottla_storage::remote::RemoteRange;

use crate::peer::{PeerBody, PeerChannel};
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::repair::RepairJob;
use crate::shard::replica::partition::{LogState, Partition};
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::fetch::{REPAIR_REPLICA_ID, RepairScope};
use crate::shard::rpc::outbound::OutboundRequestKind;

/// Maximum size in bytes of one response, unless its first batch is larger.
const FETCH_SIZE: i32 = 1 << 20;

/// A copy that may have an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Replica(BrokerId),
    /// A remote segment, with the offsets that it shares with the log.
    Remote(RemoteRange),
}

/// The reason why a source has not provided an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The source does not have the offset yet, is a missing object, or is a replica that does not respond.
    Absent,
    /// The replica's log does not include the offset, or has other batches in its place.
    Lacking,
    /// The source's copy of the offset is corrupt too, so it may have the next one.
    Unreadable,
    /// The source has a hole too, which ends at this offset.
    Hole(Offset),
    /// The object store has an outage.
    Outage,
}

/// The search for the batches of one patch.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The source of the last request.
    current: Option<Source>,
    /// The sources that have not provided the patch's next offset.
    failed: Vec<(Source, Failure)>,
    /// The sources that are not used for any offset.
    excluded: Vec<Source>,
}

impl Sources {
    /// Requests the batches from `offset` on from the best source. Returns `false` if none is left.
    pub fn request(
        &mut self,
        cx: &mut ShardContext,
        partition: &Partition,
        offset: Offset,
        scope: RepairScope,
    ) -> bool {
        // The last candidate is the best, so the replicas are tried before remote storage.
        let mut candidates = remote_copies(partition, offset);
        candidates.extend(running_replicas(cx, partition.id()).into_iter().map(Source::Replica));
        candidates.retain(|source| !self.excluded.contains(source));
        candidates.retain(|source| self.failed.iter().all(|(failed, _)| failed != source));

        // The source of the previous batch most likely has the next one.
        if self.current.as_ref().is_none_or(|current| !candidates.contains(current)) {
            self.current = candidates.pop();
        }

        match (self.current.clone(), cx.remote_storage.clone()) {
            (Some(Source::Replica(broker)), _) => send_fetch(cx, partition, broker, offset, scope),
            (Some(Source::Remote(range)), Some(storage)) => {
                start_job(cx, partition.id(), RepairJob::Download(storage, range.segment, offset));
            }
            _ => return false,
        }
        true
    }

    /// Returns the end offset of the last request's source, if that is a remote segment.
    pub fn remote_end(&self) -> Option<Offset> {
        match &self.current {
            Some(Source::Remote(range)) => Some(range.offsets.end),
            _ => None,
        }
    }

    /// Records that the patch needs a later offset, which any source may have.
    pub fn on_advanced(&mut self) {
        self.failed.clear();
    }

    /// Records that the last request has not advanced the patch.
    pub fn on_failed(&mut self, failure: Failure) {
        self.failed.extend(self.current.take().map(|source| (source, failure)));
    }

    /// Returns `true` if a source has failed in this way at the patch's next offset.
    pub fn has_failure(&self, failure: Failure) -> bool {
        self.failed.iter().any(|(_, other)| *other == failure)
    }

    /// Returns `true` if all other replicas have responded that they lack the patch's next offset. One that
    /// is being added has only what it fetched from them.
    pub fn all_replicas_lack(&self, cx: &ShardContext, id: PartitionId) -> bool {
        let Some(registration) = cx.image.topics.partition(id) else { return false };
        let lacks = |broker| {
            self.failed.iter().any(|(source, failure)| {
                *source == Source::Replica(broker) && matches!(failure, Failure::Lacking | Failure::Hole(_))
            })
        };

        let mut others = registration.replicas.iter().filter(|broker| **broker != cx.identity.node_id);
        others.all(|broker| lacks(*broker) || registration.adding_replicas.contains(broker))
    }

    /// Returns the first offset after `offset`, the patch's next one, that a source with a corrupt copy may
    /// have. Returns `None` if there is no such source.
    pub fn unreadable_end(&self, offset: Offset) -> Option<Offset> {
        let ends = self.failed.iter().filter_map(|(_, failure)| match failure {
            Failure::Unreadable => Some(offset.next()),
            Failure::Hole(end) => Some(*end),
            Failure::Absent | Failure::Lacking | Failure::Outage => None,
        });
        ends.min()
    }

    /// Stops using the source of the last request. Returns `false` if there is none.
    pub fn exclude_current(&mut self) -> bool {
        let Some(source) = self.current.take() else { return false };
        self.excluded.push(source);
        true
    }
}

/// Starts a job of the partition's repair.
pub(super) fn start_job(cx: &mut ShardContext, id: PartitionId, job: RepairJob) {
    cx.rpc.push(ShardEffect::Run(Job::Repair(id, job)));
}

/// Returns the remote segments that have `offset`. The copies of different leaders may overlap.
fn remote_copies(partition: &Partition, offset: Offset) -> Vec<Source> {
    let (Some(remote), LogState::Open(log)) = (partition.remote(), partition.log_state()) else {
        return Vec::new();
    };

    let mut copies = Vec::new();
    for segment in remote.finished() {
        if (segment.start_offset..segment.end_offset).contains(&offset)
            && let Some(offsets) = segment.shared_offsets(log.leader_epochs(), log.log_end_offset())
            && offsets.contains(&offset)
        {
            copies.push(Source::Remote(RemoteRange { segment: Arc::clone(segment), offsets }));
        }
    }
    copies
}

/// Returns the other replicas that are running, with the most promising one last.
pub(super) fn running_replicas(cx: &ShardContext, id: PartitionId) -> Vec<BrokerId> {
    let Some(registration) = cx.image.topics.partition(id) else { return Vec::new() };
    let is_running = |id: &BrokerId| cx.image.cluster.broker(*id).is_some_and(|broker| !broker.fenced);
    let others = registration.replicas.iter().copied().filter(|id| *id != cx.identity.node_id);
    let mut sources: Vec<_> = others.filter(is_running).collect();

    // The leader is the most promising source, and the other members of the ISR come next.
    sources.sort_by_key(|id| (registration.isr.contains(id), registration.leader == *id));
    sources
}

/// Requests the batches from `offset` on from another replica.
pub(super) fn send_fetch(
    cx: &mut ShardContext,
    partition: &Partition,
    source: BrokerId,
    offset: Offset,
    scope: RepairScope,
) {
    // The source reads the scope from the leader epoch: without one, it serves all that it has written.
    let leader_epoch = match scope {
        RepairScope::Committed => partition.leader_epoch(),
        RepairScope::Written => LeaderEpoch::UNKNOWN,
    };

    let id = partition.id();
    let partitions = vec![FetchPartition {
        partition: id.partition,
        current_leader_epoch: leader_epoch.0,
        // This marks the fetch as that of a repair; see `RepairScope::of`.
        log_start_offset: 0,
        fetch_offset: offset.0,
        partition_max_bytes: FETCH_SIZE,
        ..FetchPartition::default()
    }];
    let request = FetchRequest {
        replica_id: REPAIR_REPLICA_ID,
        max_bytes: FETCH_SIZE,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic: partition.topic().to_string(),
            topic_id: id.topic_id.0,
            partitions,
        }],
        ..FetchRequest::default()
    };

    // These versions name the topic by its id, and have the replica id in the same field.
    let body = PeerBody::within(request, 13..=14);
    cx.send_to_broker(source, PeerChannel::Coordination, body, OutboundRequestKind::Repair(id));
}
