//! Removal of the objects of deleted topics, by the leader of the metadata partition that has their records.
//!
//! Kafka leaves this to the last leader of each partition, which may be down. A topic that the image lacks
//! may also be newer than the image, so the controller must first confirm that it does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{AlterPartitionRequest, PartitionData, TopicData};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, TopicId};
use ottla_storage::remote::RemotePartition;

use super::expiration::DELETE_BATCH_MAX;
use super::{PROBE_TIMEOUT, RETRY_BACKOFF, RemoteLogManager, SETUP_INTERVAL, send_probe, start_write};
use crate::peer::PeerResponseBody;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::{Cleanup, Write};
use crate::shard::rpc::outbound::{RemoteRequest, decode_response};

/// Number of task intervals after which a partition's directory is emptied once more, because an upload may
/// have been in flight. The delay is at least the deadline of a call to the store.
const FINAL_PURGE_INTERVALS: u32 = 20;
/// Maximum number of purges in flight.
const PURGES_MAX: usize = 8;
/// Maximum number of partitions whose deletion one run announces or begins.
const RUN_PARTITIONS_MAX: usize = 32;

pub(super) struct DeletedTopics {
    next_run: Monotonic,
    /// The topics that the controller does not have.
    confirmed: BTreeSet<TopicId>,
    /// The sequence number and the deadline of the request in flight.
    probe: Option<(u64, Monotonic)>,
    /// The time of each partition's last successful purge, and `true` if that was the final one.
    purged: BTreeMap<PartitionId, (Monotonic, bool)>,
    /// Partitions whose final purge is in flight.
    finishing: BTreeSet<PartitionId>,
    /// Number of purges in flight.
    purge_count: usize,
}

impl DeletedTopics {
    pub fn new(next_run: Monotonic) -> Self {
        Self {
            next_run,
            confirmed: BTreeSet::new(),
            probe: None,
            purged: BTreeMap::new(),
            finishing: BTreeSet::new(),
            purge_count: 0,
        }
    }

    pub fn deadline(&self) -> Monotonic {
        self.next_run
    }

    pub fn wake(&mut self, time: Monotonic) {
        self.next_run = self.next_run.min(time);
    }
}

impl RemoteLogManager {
    pub(super) fn run_deleted_topics(&mut self, cx: &mut ShardContext, now: Now) {
        if self.deleted_topics.next_run > now.mono {
            return;
        }
        let interval = cx.config.remote_storage.task_interval;
        self.deleted_topics.next_run = now.mono + interval;
        let led = cx.led_partitions(REMOTE_LOG_METADATA);
        let unknown = self.segments.partitions().filter(|it| cx.image.topics.by_id(it.id.topic_id).is_none());
        let (own, others): (Vec<RemotePartition>, Vec<_>) = unknown
            .cloned()
            .partition(|it| self.consumer.partition_of(it.id).is_some_and(|it| led.contains(&it)));
        others.iter().for_each(|partition| self.segments.remove_if_empty(partition.id));
        let topics: BTreeSet<TopicId> = own.iter().map(|partition| partition.id.topic_id).collect();
        let state = &mut self.deleted_topics;
        state.confirmed.retain(|topic| topics.contains(topic));
        state.purged.retain(|id, _| topics.contains(&id.topic_id));
        // During a restore the records precede their topics, but the prefix is claimed only afterwards.
        let Some(owner) = self.owner(cx, now) else { return };
        self.probe(cx, &topics, now);
        let final_delay =
            interval.saturating_mul(FINAL_PURGE_INTERVALS).max(cx.config.remote_storage.call_timeout);
        let mut busy_count = 0;
        for partition in own {
            let (id, state) = (partition.id, &mut self.deleted_topics);
            if state.purge_count >= PURGES_MAX || busy_count >= RUN_PARTITIONS_MAX {
                break;
            }
            if !state.confirmed.contains(&id.topic_id) || self.cleaning.contains(&id) {
                continue;
            }
            let mut segments: Vec<_> =
                self.segments.of(id).map(|(it, _)| Arc::clone(it)).take(DELETE_BATCH_MAX + 1).collect();
            // The record of one segment stays until the final purge, so that a new leader knows of that too.
            let last = segments.pop();
            busy_count += usize::from(!segments.is_empty());
            let segments = match (state.purged.get(&id), last) {
                _ if !segments.is_empty() => self.begin_deletion(id, segments),
                (None, _) => Some(segments),
                (Some((_, true)), None) => {
                    self.segments.remove_if_empty(id);
                    None
                }
                (Some((at, _)), _) if *at + final_delay > now.mono => None,
                (Some(_), last) => {
                    state.finishing.insert(id);
                    busy_count += 1;
                    last.map_or(Some(segments), |last| self.begin_deletion(id, vec![last]))
                }
            };
            if let Some(segments) = segments {
                self.cleaning.insert(id);
                self.deleted_topics.purge_count += 1;
                start_write(cx, owner.clone(), Write::Cleanup(partition, Cleanup::Purge(segments)));
            }
        }
    }

    /// Sends an AlterPartition that cannot succeed, and whose error shows whether each topic exists.
    fn probe(&mut self, cx: &mut ShardContext, topics: &BTreeSet<TopicId>, now: Now) {
        let state = &mut self.deleted_topics;
        if let Some((sequence, _)) = state.probe.take_if(|(_, deadline)| *deadline <= now.mono) {
            cx.rpc.cancel(sequence);
        }
        let partition = PartitionData { leader_epoch: -1, partition_epoch: -1, ..PartitionData::default() };
        let topic = |id: &TopicId| TopicData { topic_id: id.0, partitions: vec![partition.clone()] };
        let topics: Vec<_> = topics.difference(&state.confirmed).map(topic).collect();
        if state.probe.is_none() {
            let sequence = send_probe(cx, topics, RemoteRequest::ProbeTopics);
            state.probe = sequence.map(|sequence| (sequence, now.mono + PROBE_TIMEOUT));
        }
    }

    pub(super) fn on_topics_probed(&mut self, response: Option<&PeerResponseBody>, now: Now) {
        let state = &mut self.deleted_topics;
        state.probe = None;
        for topic in
            decode_response::<AlterPartitionRequest>(response).map(|it| it.topics).unwrap_or_default()
        {
            if topic
                .partitions
                .first()
                .is_some_and(|it| ErrorCode::from(it.error_code) == ErrorCode::UNKNOWN_TOPIC_ID)
            {
                state.confirmed.insert(TopicId(topic.topic_id));
                state.wake(now.mono);
            }
        }
    }

    pub(super) fn on_purged(&mut self, id: PartitionId, is_success: bool, now: Now) {
        let state = &mut self.deleted_topics;
        let is_final = state.finishing.remove(&id);
        state.purge_count -= 1;
        if is_success {
            state.purged.insert(id, (now.mono, is_final));
        }
        // A run visits all partitions, so it must not follow each purge.
        state.wake(now.mono + if is_success { RETRY_BACKOFF } else { SETUP_INTERVAL });
    }
}
