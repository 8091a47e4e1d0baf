//! The channel from the background services to the shards and the control plane of their node.
//!
//! A service is a client of its cluster, and uses Kafka's APIs for all that they can express.
//! [`ServiceRequest`] lists everything else that it can do. Each change names a topic id and a leader epoch,
//! so a shard rejects it if the service has acted on old metadata.

use ottla_broker::node::MetadataRead;
use ottla_broker::shard::{ReadableRange, Shard, owner_of};
use ottla_metadata::audit::copier::CommittedMetadata;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::mirror::{MirrorPosition, MirrorRequest};
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId};
use tokio::sync::oneshot;

use crate::host::{Host, ShardRequest};
use crate::sources::Sources;

/// A request of a service to one shard, with the channel for its result.
pub enum ServiceRequest {
    /// See [`ShardChannel::readable_ranges`].
    ReadableRanges(Vec<PartitionId>, oneshot::Sender<Vec<Option<ReadableRange>>>),
    /// See [`ShardChannel::delete_records`].
    DeleteRecords(Deletion, oneshot::Sender<Result<Offset, ErrorCode>>),
    /// See [`ShardChannel::mirror`].
    Mirror(Vec<MirrorRequest>, oneshot::Sender<Vec<Result<MirrorPosition, ErrorCode>>>),
}

/// A deletion of the oldest records of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Deletion {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch in which this broker must lead the partition.
    pub leader_epoch: LeaderEpoch,
    /// The first offset that is kept.
    pub before: Offset,
}

impl ServiceRequest {
    /// Performs the request, and sends its result unless the service has stopped waiting for it. Call
    /// [`Shard::end_round`] afterwards.
    pub fn perform(self, shard: &mut Shard, now: Now) {
        match self {
            Self::ReadableRanges(partitions, reply) => {
                let ranges = partitions.into_iter().map(|id| shard.readable_range(id, None, now));
                let _ = reply.send(ranges.collect());
            }
            Self::DeleteRecords(Deletion { partition, leader_epoch, before }, reply) => {
                let result = shard.delete_records(partition, leader_epoch, before, now);
                let _ = reply.send(result);
            }
            Self::Mirror(requests, reply) => {
                let results = requests.into_iter().map(|request| shard.mirror(request, now));
                let _ = reply.send(results.collect());
            }
        }
    }
}

/// The sender of requests to one shard. Each method returns `None` if the shard has stopped.
#[derive(Clone, Copy)]
pub struct ShardChannel<'a> {
    host: &'a dyn Host,
    index: usize,
}

impl Sources {
    /// Returns the index of the shard that owns this node's replica of a partition.
    pub fn shard_of(&self, topic: &str, partition: i32) -> usize {
        let shard_count = u16::try_from(self.shard_count).unwrap_or(u16::MAX);
        owner_of(topic, partition, shard_count).0.into()
    }

    /// Returns committed batches of this node's metadata log, from the offset `from` on, or `None` if the log
    /// cannot be read now. They contain credentials.
    pub async fn read_metadata(&self, from: Offset) -> Option<CommittedMetadata> {
        let (sender, result) = oneshot::channel();
        let reply = Box::new(move |committed| drop(sender.send(committed)));
        self.host.read_metadata(MetadataRead { from, reply });
        result.await.ok()
    }

    /// Returns the channel to the data shard `index`.
    pub fn shard(&self, index: usize) -> ShardChannel<'_> {
        ShardChannel { host: &*self.host, index }
    }
}

impl ShardChannel<'_> {
    /// Returns the result of [`Shard::readable_range`] for each partition, in order. The shard serves no
    /// client meanwhile, so split a long list into several calls.
    pub async fn readable_ranges(self, partitions: Vec<PartitionId>) -> Option<Vec<Option<ReadableRange>>> {
        self.call(|reply| ServiceRequest::ReadableRanges(partitions, reply)).await
    }

    /// Deletes records, and returns the log start offset. Errors: those of [`Shard::delete_records`].
    pub async fn delete_records(self, deletion: Deletion) -> Option<Result<Offset, ErrorCode>> {
        self.call(|reply| ServiceRequest::DeleteRecords(deletion, reply)).await
    }

    /// Returns the result of [`Shard::mirror`] for each request, in order.
    pub async fn mirror(
        self,
        requests: Vec<MirrorRequest>,
    ) -> Option<Vec<Result<MirrorPosition, ErrorCode>>> {
        self.call(|reply| ServiceRequest::Mirror(requests, reply)).await
    }

    async fn call<T>(self, request: impl FnOnce(oneshot::Sender<T>) -> ServiceRequest) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.host.send(self.index, ShardRequest::Service(request(reply)));
        result.await.ok()
    }
}
