//! The choice of the segments to delete after tiered storage is disabled (KIP-950).
//!
//! A leader's image may be outdated, and its successor may have copied segments after tiered storage was
//! enabled again. The controller then begins a new leader epoch. So each step, the announcement and the
//! deletion of the objects, needs the controller to confirm the leader epoch after the previous step was read
//! back. A replica that has passed its barrier in the new epoch therefore knows of every segment whose
//! objects may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{AlterPartitionRequest, PartitionData, TopicData};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, PartitionId, TopicId, Uuid};
use ottla_storage::remote::record::SegmentState;

use super::RemoteLogManager;
use crate::peer::PeerResponseBody;
use crate::shard::context::ShardContext;
use crate::shard::rpc::outbound::{OutboundRequestKind, RemoteRequest, decode_response};

/// Timeout of a confirmation by the controller.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Discards {
    /// The partitions of the next request. Their tasks add them again after a failure.
    pub waiting: BTreeSet<PartitionId>,
    /// The sequence number and the deadline of the request in flight.
    probe: Option<(u64, Monotonic)>,
    /// Its partitions, with their leader epochs and their segments.
    probed: BTreeMap<PartitionId, (LeaderEpoch, BTreeMap<Uuid, SegmentState>)>,
}

impl RemoteLogManager {
    /// Sends an AlterPartition that cannot succeed, and whose error shows whether this broker is the leader.
    pub(super) fn run_discards(&mut self, cx: &mut ShardContext, now: Now) {
        let state = &mut self.discards;

        // Give up a request that has timed out.
        if let Some((sequence, _)) = state.probe.take_if(|(_, deadline)| *deadline <= now.mono) {
            cx.rpc.cancel(sequence);
        }
        if state.probe.is_some() || state.waiting.is_empty() {
            return;
        }

        // Remember the states of each partition's segments. The confirmation counts only for the states that
        // were read back before it was requested.
        state.probed.clear();
        let mut topics = Vec::<TopicData>::new();
        for id in std::mem::take(&mut state.waiting) {
            let Some(task) = self.tasks.get(&id).filter(|task| !task.is_tiered) else { continue };
            let segments = self.segments.of(id).map(|(segment, state)| (segment.id, state)).collect_map();
            state.probed.insert(id, (task.leader_epoch, segments));

            // No partition has the epoch -1, so the request changes nothing.
            let partition = PartitionData {
                partition_index: id.partition,
                leader_epoch: task.leader_epoch.0,
                partition_epoch: -1,
                ..PartitionData::default()
            };
            match topics.last_mut().filter(|topic| topic.topic_id == id.topic_id.0) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(TopicData { topic_id: id.topic_id.0, partitions: vec![partition] }),
            }
        }

        if topics.is_empty() {
            return;
        }
        let Some(broker) = cx.image.cluster.broker(cx.identity.node_id) else { return };
        let request = AlterPartitionRequest { broker_id: broker.id.0, broker_epoch: broker.epoch.0, topics };
        let sequence =
            cx.rpc.send_to_controller(&request, OutboundRequestKind::Remote(RemoteRequest::ProbeLeaders));
        state.probe = Some((sequence, now.mono + PROBE_TIMEOUT));
    }

    /// Handles the controller's response. Each task whose leader epoch is confirmed may take the next step of
    /// deleting the segments that it had when the request was sent.
    pub(super) fn on_leaders_probed(&mut self, response: Option<&PeerResponseBody>) {
        self.discards.probe = None;
        let mut probed = std::mem::take(&mut self.discards.probed);

        let topics = decode_response::<AlterPartitionRequest>(response).map(|response| response.topics);
        for topic in topics.unwrap_or_default() {
            for result in topic.partitions {
                let id = PartitionId { topic_id: TopicId(topic.topic_id), partition: result.partition_index };

                // The controller checks the partition epoch after the leader and its epoch. So the error for
                // a wrong partition epoch confirms both.
                if ErrorCode::from(result.error_code) == ErrorCode::INVALID_UPDATE_VERSION
                    && let (Some((epoch, segments)), Some(task)) =
                        (probed.remove(&id), self.tasks.get_mut(&id))
                    && task.leader_epoch == epoch
                {
                    task.expiration.discarded = segments;
                    self.wake(id);
                }
            }
        }
    }
}
