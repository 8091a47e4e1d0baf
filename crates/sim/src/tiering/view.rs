//! The checkers' view of the disks and of the store. It uses none of the broker's knowledge of remote
//! segments.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_broker::shard::ReplicaStatus;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::remote::RemotePartition;

use super::Tiering;
use crate::kernel::Kernel;
use crate::machine::Machine;
use crate::process::Process;

/// The state of the cluster at one moment.
pub(super) struct View<'a> {
    pub tiering: &'a Tiering,
    /// The newest metadata image.
    pub image: &'a MetadataImage,
    pub machines: &'a [Machine],
    pub sim: &'a Kernel,
}

/// A replica whose log is open.
pub(super) struct Replica {
    /// Index of its node.
    pub machine: usize,
    pub partition: RemotePartition,
    pub status: ReplicaStatus,
    pub dir: PathBuf,
    /// The contents of its segments, by base offset.
    pub segments: BTreeMap<Offset, Vec<u8>>,
    /// The contents of its producer snapshots, by offset.
    pub snapshots: BTreeMap<Offset, Vec<u8>>,
}

/// A batch without its records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub header: BatchHeader,
    pub size: u64,
    /// The checksum of all its bytes, including the offset and the leader epoch.
    pub checksum: u32,
}

/// Returns the batches of a segment, up to the first torn one.
pub(super) fn parse(bytes: &[u8]) -> impl Iterator<Item = Batch> + '_ {
    batches(bytes).map_while(Result::ok).map(|batch| Batch {
        header: *batch.header(),
        size: batch.bytes().len() as u64,
        checksum: crc32c::crc32c(batch.bytes()),
    })
}

impl View<'_> {
    /// Reads the open replicas of the topics that `is_selected`.
    pub fn replicas(&self, is_selected: impl Fn(&str) -> bool) -> Vec<Replica> {
        let mut replicas = Vec::new();
        for (index, machine) in self.machines.iter().enumerate() {
            for status in machine.process.iter().flat_map(Process::replica_statuses) {
                let Some(partition) = self.partition(status.partition) else { continue };
                if !is_selected(&partition.topic) {
                    continue;
                }

                let dir = machine.replica_dir(&partition.topic, partition.id.partition);
                let names = machine.disk.names(&dir);
                let files = |suffix: &str| {
                    let file = |name: &String| {
                        let offset = Offset(name.strip_suffix(suffix)?.parse().ok()?);
                        Some((offset, machine.disk.contents(&dir.join(name))?))
                    };
                    names.iter().filter_map(file).collect_map()
                };

                let segments = files(".log");
                let snapshots = files(".snapshot");
                replicas.push(Replica { machine: index, partition, status, dir, segments, snapshots });
            }
        }
        replicas
    }

    /// Returns a partition with its topic's name, unless the topic has been deleted.
    pub fn partition(&self, id: PartitionId) -> Option<RemotePartition> {
        let topic = self.image.topics.by_id(id.topic_id)?;
        Some(RemotePartition { topic: topic.name.to_string().into(), id })
    }
}

impl Replica {
    /// Returns the base offset of its first segment.
    pub fn local_start(&self) -> Option<Offset> {
        self.segments.keys().next().copied()
    }

    /// Returns its local batches in order.
    pub fn batches(&self) -> impl Iterator<Item = Batch> + '_ {
        self.segments.values().flat_map(|bytes| parse(bytes))
    }
}

impl std::fmt::Display for Replica {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let RemotePartition { topic, id } = &self.partition;
        write!(formatter, "{topic}-{} on node {}", id.partition, self.machine + 1)
    }
}
