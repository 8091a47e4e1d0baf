//! Surplus replicas: those that a reassignment has removed without adding another
//! (docs/design/recovery.md#holes).
//!
//! An added replica has fetched every batch, so it is an intact copy. Without one, each remaining replica may
//! have a corrupt range, of which the controller knows nothing. So the directory becomes stray, and is
//! deleted only once an in-sync replica has confirmed that it knows of no such range.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_storage::log::delete_replica;
use ottla_storage::proof::CommittedDeletion;

use super::ReplicaManager;
use super::partition::Partition;
use crate::log_event::report_stray;
use crate::peer::{PeerBody, PeerChannel, PeerResponseBody};
use crate::shard::context::ShardContext;
use crate::shard::log_manager::LogManager;
use crate::shard::rpc::fetch::{PROBE_OFFSET, REPAIR_REPLICA_ID};
use crate::shard::rpc::outbound::{OutboundRequestKind, decode_response};

/// Time between two probes of the remaining replicas.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which the directory is left to the operator.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The reason that is reported for a directory that is left to the operator.
const UNCONFIRMED: &str = "it was reassigned, but no remaining replica is known to be intact";

/// The surplus replicas of a shard that wait for the confirmation of an intact copy.
///
/// Invariant: a directory leaves the table only by being deleted or reported as stray, unless its log
/// directory has failed. It is deleted only after a confirmation, or after the deletion of its topic.
#[derive(Debug, Default)]
pub(super) struct SurplusReplicas {
    directories: BTreeMap<PartitionId, Surplus>,
}

/// The stray directory of a surplus replica.
#[derive(Debug)]
struct Surplus {
    path: PathBuf,
    /// Index of its log directory.
    log_dir: usize,
    /// The proof that a committed record has removed the replica.
    deletion: CommittedDeletion,
    /// The topic's `file.delete.delay.ms`.
    file_delete_delay: Duration,
    next_probe: Monotonic,
    /// The time at which the directory is left to the operator.
    deadline: Monotonic,
}

/// Returns `true` if the image has removed this replica from its partition, and has put none in its place.
pub(super) fn is_surplus(cx: &ShardContext, partition: &Partition) -> bool {
    let Some(before) = partition.replicas() else { return false };
    let Some(after) = cx.image.topics.partition(partition.id()) else { return false };

    // A replica is a new copy if the reassignment has added it, and has completed that.
    let is_new_copy = |id: &BrokerId| !before.is_established(*id) && !after.adding_replicas.contains(id);
    before.is_established(before.local()) && !after.replicas.iter().any(is_new_copy)
}

impl SurplusReplicas {
    /// Begins the wait for an intact replica, after which the stray directory at `path` is deleted.
    pub fn hold(
        &mut self,
        partition: &Partition,
        path: PathBuf,
        deletion: CommittedDeletion,
        now: Monotonic,
    ) {
        let surplus = Surplus {
            path,
            log_dir: partition.log_dir(),
            deletion,
            file_delete_delay: partition.topic_config().log.file_delete_delay,
            next_probe: now,
            deadline: now + TIMEOUT,
        };

        // The same replica may have been added and removed again, before its first directory was deleted.
        if let Some(earlier) = self.directories.insert(partition.id(), surplus) {
            report_stray(&earlier.path, &UNCONFIRMED);
        }
    }

    /// Returns the time of the next probe. A stopping shard sends none.
    pub fn deadline(&self, cx: &ShardContext) -> Monotonic {
        if cx.is_stopping {
            return Monotonic::NEVER;
        }
        self.directories.values().map(|surplus| surplus.next_probe).min().unwrap_or(Monotonic::NEVER)
    }

    /// Sends the probes that are due, and ends the waits that have timed out.
    pub fn tick(&mut self, cx: &mut ShardContext, logs: &mut LogManager, now: Now) {
        if self.deadline(cx) > now.mono {
            return;
        }

        for (id, mut surplus) in std::mem::take(&mut self.directories) {
            // If the topic has been deleted, no copy is needed any more.
            let Some(registration) = cx.image.topics.partition(id) else {
                surplus.delete(cx, logs, now);
                continue;
            };
            if surplus.deadline <= now.mono {
                report_stray(&surplus.path, &UNCONFIRMED);
                continue;
            }

            if surplus.next_probe <= now.mono {
                for replica in registration.isr.clone() {
                    send_probe(cx, id, replica);
                }
                surplus.next_probe = now.mono + PROBE_INTERVAL;
            }
            self.directories.insert(id, surplus);
        }
    }

    /// Handles the response to a probe; `None` if the request failed.
    pub fn on_probe_response(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut LogManager,
        id: PartitionId,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        let data = decode_response::<FetchRequest>(body)
            .and_then(|response| response.responses.into_iter().next()?.partitions.into_iter().next());

        // A replica without corrupt ranges rejects the offset of the probe like any other that is out of
        // range.
        let is_intact = data.is_some_and(|data| ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE);

        if is_intact && let Some(surplus) = self.directories.remove(&id) {
            surplus.delete(cx, logs, now);
        }
    }
}

impl Surplus {
    /// Renames the stray directory for deletion, and schedules its removal.
    fn delete(&self, cx: &mut ShardContext, logs: &mut LogManager, now: Now) {
        // A failed disk may hang.
        if logs.dirs().get(self.log_dir).is_offline {
            return;
        }

        let unique_id = cx.random.uuid();
        match delete_replica(&*cx.disk, &self.path, self.deletion, unique_id) {
            Ok(unlink) => logs.remove_later(unlink, now.mono + self.file_delete_delay),
            Err(error) if error.is_not_found() => {}
            Err(error) => report_stray(&self.path, &error),
        }
    }
}

impl ReplicaManager {
    /// Handles the response to the probe for a surplus replica; `None` if the request failed.
    pub(crate) fn on_probe_response(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        body: Option<&PeerResponseBody>,
        now: Now,
    ) {
        self.surplus.on_probe_response(cx, &mut self.logs, id, body, now);
    }
}

/// Sends the Fetch whose error code shows whether `replica` knows of a corrupt range in its log.
fn send_probe(cx: &mut ShardContext, id: PartitionId, replica: BrokerId) {
    let partitions = vec![FetchPartition {
        partition: id.partition,
        fetch_offset: PROBE_OFFSET.0,
        partition_max_bytes: 1,
        ..FetchPartition::default()
    }];
    let request = FetchRequest {
        replica_id: REPAIR_REPLICA_ID,
        session_epoch: -1,
        topics: vec![FetchTopic { topic_id: id.topic_id.0, partitions, ..FetchTopic::default() }],
        ..FetchRequest::default()
    };

    // These versions name the topic by its id, and have the replica id in the same field.
    let body = PeerBody::within(request, 13..=14);
    cx.send_to_broker(replica, PeerChannel::Coordination, body, OutboundRequestKind::Probe(id));
}
