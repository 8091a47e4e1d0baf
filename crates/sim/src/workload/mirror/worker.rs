//! A member of the queue's share group, which works on one partition in either cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;

use super::super::queues::scheduler::TARGET;
use super::super::{member_id, values};
use super::queue::GROUP;
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Value};
use crate::kernel::{MS, SECOND};

/// The values of Kafka's `AcknowledgeType`.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const REJECT: i8 = 3;
const HEARTBEAT_INTERVAL: u64 = 3 * SECOND;

/// The jobs that the workers of one cluster have seen.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The jobs that were delivered.
    pub delivered: BTreeSet<Value>,
    /// The jobs whose acceptance or rejection the broker has confirmed.
    pub finished: BTreeSet<Value>,
}

/// Returns `true` for the jobs that every worker rejects.
pub const fn is_poison(job: Value) -> bool {
    job.number.is_multiple_of(7)
}

/// Indexes of partitions, which the workers of one cluster share.
pub type Assigned = Rc<RefCell<BTreeSet<i32>>>;

pub struct Worker {
    client: Client,
    partition_index: i32,
    id: String,
    member_epoch: i32,
    heartbeat_at: u64,
    /// The partitions that the group has assigned to any worker of this cluster. Only these are sure to be
    /// initialized, and a real client fetches no others.
    assigned: Assigned,
    /// The next epoch of its share session.
    session_epoch: i32,
    /// The offsets that it holds, each with its job unless it is a gap.
    held: BTreeMap<i64, Option<Value>>,
    /// The time of its last failed request.
    pub failed_at: u64,
}

impl Worker {
    pub fn new(context: &ClientContext, partition_index: i32, assigned: Assigned) -> Self {
        Self {
            client: Client::new(context, format!("job-worker-{partition_index}")),
            partition_index,
            id: member_id(&context.sim),
            member_epoch: 0,
            heartbeat_at: 0,
            assigned,
            session_epoch: 0,
            held: BTreeMap::new(),
            failed_at: context.sim.now(),
        }
    }

    /// Acknowledges the held jobs, fetches more, and returns both.
    pub async fn poll(&mut self) -> Progress {
        let sim = self.client.sim.clone();
        if sim.now() >= self.heartbeat_at {
            self.heartbeat().await;
            self.heartbeat_at = sim.now() + HEARTBEAT_INTERVAL;
        }

        let mut progress = Progress::default();
        let is_assigned = self.assigned.borrow().contains(&self.partition_index);
        if !is_assigned || self.fetch(&mut progress).await.is_none() {
            self.session_epoch = 0;
            self.held.clear();
            self.failed_at = sim.now();
            self.client.refresh();
            sim.sleep(500 * MS).await;
        }
        sim.log(|| format!("{}: {progress:?}", self.client.name));
        progress
    }

    /// Returns `true` if its last fetch has acquired anything.
    pub fn has_jobs(&self) -> bool {
        !self.held.is_empty()
    }

    /// Leaves the group. The jobs that it holds stay unfinished.
    pub async fn leave(mut self) {
        self.member_epoch = -1;
        self.heartbeat().await;
        self.client.disconnect_all();
    }

    async fn heartbeat(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.member_epoch,
            subscribed_topic_names: Some(vec![TARGET.to_owned()]),
            ..Default::default()
        };

        let call = self
            .client
            .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code);
        let result = call.await;

        // The lost response may have had an assignment. A member that joins again receives it again.
        if result.is_err() {
            self.member_epoch = 0;
        }

        // A fatal error has no positive epoch, so the member joins again after it too.
        if let Ok((response, error)) = result
            && !error.is_retriable()
        {
            self.member_epoch = response.member_epoch.max(0);
            let topics = response.assignment.into_iter().flat_map(|assignment| assignment.topic_partitions);
            self.assigned.borrow_mut().extend(topics.flat_map(|topic| topic.partitions));
        }
    }

    /// Sends one ShareFetch that acknowledges the held offsets, and adds the jobs of its response to
    /// `progress`. Returns `None` after any error.
    async fn fetch(&mut self, progress: &mut Progress) -> Option<()> {
        let (topic_id, node) = self.client.leader(TARGET, self.partition_index).await;
        let held = std::mem::take(&mut self.held);
        let batches = held.iter().map(|(offset, job)| AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![job.map_or(GAP, |job| if is_poison(job) { REJECT } else { ACCEPT })],
        });
        let partition = FetchPartition {
            partition_index: self.partition_index,
            acknowledgement_batches: batches.collect(),
        };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 1_500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id, partitions: vec![partition] }],
            ..Default::default()
        };

        let response =
            self.client.call(node, &request).await.ok().filter(|response| response.error_code == 0)?;
        self.session_epoch += 1;
        let Some(data) = response.responses.first().and_then(|topic| topic.partitions.first()) else {
            return Some(());
        };

        if data.acknowledge_error_code == 0 {
            progress.finished.extend(held.into_values().flatten());
        }

        let jobs = values(data.records.clone());
        for offset in data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset) {
            self.held.insert(offset, jobs.get(&offset).copied());
            progress.delivered.extend(jobs.get(&offset));
        }

        if data.error_code != 0 || data.acknowledge_error_code != 0 {
            return None;
        }
        Some(())
    }
}

impl Progress {
    pub fn add(&mut self, other: Self) {
        self.delivered.extend(other.delivered);
        self.finished.extend(other.finished);
    }
}
