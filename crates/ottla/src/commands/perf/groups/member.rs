//! A simulated group member, which heartbeats and commits but does not fetch.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::bail;
use hdrhistogram::Histogram;
use ottla_client::{Connection, Topic};
use ottla_protocol::message::Request;
use ottla_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::types::Uuid;
use tokio::sync::Notify;

/// Time between commits of a member: `auto.commit.interval.ms` of Kafka's consumer.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between checks whether the members have reached the expected state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LEAVE_EPOCH: i32 = -1;

/// The desired state of all members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DesiredState {
    /// The members stay in their groups.
    #[default]
    Stay,
    /// The members leave their groups.
    Leave,
}

/// The counters since the last call of [`Load::take_counts`].
#[derive(Debug)]
pub struct Counts {
    pub heartbeats: u64,
    pub commits: u64,
    pub errors: u64,
    /// Heartbeat latency in microseconds.
    pub latency: Histogram<u64>,
}

impl Default for Counts {
    fn default() -> Self {
        let latency = Histogram::new_with_bounds(1, 600_000_000, 3).expect("the bounds are in order");
        Self { heartbeats: 0, commits: 0, errors: 0, latency }
    }
}

/// The state that all members share. It is confined to one thread.
#[derive(Clone, Debug, Default)]
pub struct Load(Rc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    counts: RefCell<Counts>,
    /// Number of members that have received a member epoch.
    joined: Cell<usize>,
    /// Number of members of the large group that own partitions. `owned` is their total number of partitions.
    owners: Cell<usize>,
    owned: Cell<usize>,
    desired_state: Cell<DesiredState>,
    desired_state_changed: Notify,
    first_error: RefCell<Option<String>>,
}

impl Load {
    pub fn take_counts(&self) -> Counts {
        self.0.counts.take()
    }

    pub fn set_desired_state(&self, desired_state: DesiredState) {
        self.0.desired_state.set(desired_state);
        self.0.desired_state_changed.notify_waiters();
    }

    pub fn describe(&self) -> String {
        let Shared { joined, owners, owned, first_error, .. } = &*self.0;
        let error = first_error.borrow().clone().unwrap_or_else(|| "no errors".to_owned());
        let (joined, owners, owned) = (joined.get(), owners.get(), owned.get());
        format!("{joined} members, {owners} of them with {owned} partitions, {error}")
    }

    /// Waits until `joined` members have joined, and `owners` members of the large group own `owned`
    /// partitions in total.
    pub async fn wait(
        &self,
        joined: usize,
        owners: usize,
        owned: usize,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        let has_partitions = || owned == 0 || (self.0.owners.get() == owners && self.0.owned.get() == owned);
        while self.0.joined.get() != joined || !has_partitions() {
            if Instant::now() > deadline {
                bail!("the members did not stabilize within {timeout:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn fail(&self, error: String) {
        self.0.counts.borrow_mut().errors += 1;
        self.0.first_error.borrow_mut().get_or_insert(error);
    }
}

fn add(cell: &Cell<usize>, before: usize, after: usize) {
    cell.set(cell.get() + after - before);
}

/// One simulated member.
pub struct Member {
    group: String,
    id: String,
    topic: String,
    /// `true` for members of the large group, whose partitions are counted.
    is_counted: bool,
    connection: Rc<Connection>,
    epoch: i32,
    owned: BTreeMap<Uuid, Vec<i32>>,
    heartbeat_interval: Duration,
}

impl Member {
    pub fn new(group: String, index: usize, topic: &Topic, connection: Rc<Connection>) -> Self {
        Self {
            id: format!("{group}-member-{index}"),
            group,
            topic: topic.name.to_string(),
            is_counted: topic.partitions.len() > 1,
            connection,
            epoch: 0,
            owned: BTreeMap::new(),
            heartbeat_interval: Duration::from_secs(5),
        }
    }

    /// Joins the group, stays until the desired state is `Leave`, and then leaves.
    pub async fn run(mut self, load: Load) {
        let mut next_commit = Instant::now() + COMMIT_INTERVAL;
        while load.0.desired_state.get() == DesiredState::Stay {
            let has_changed = match self.heartbeat(&load).await {
                Ok(has_changed) => has_changed,
                Err(error) => {
                    load.fail(error.to_string());
                    self.reset(&load);
                    false
                }
            };
            if Instant::now() >= next_commit {
                next_commit = Instant::now() + COMMIT_INTERVAL;
                if let Err(error) = self.commit(&load).await {
                    load.fail(error.to_string());
                }
            }
            if !has_changed {
                let _ =
                    tokio::time::timeout(self.heartbeat_interval, load.0.desired_state_changed.notified())
                        .await;
            }
        }
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: LEAVE_EPOCH,
            ..Self::unchanged_request()
        };
        if let Err(error) = self.send(&request).await {
            load.fail(error.to_string());
        }
        self.reset(&load);
    }

    fn unchanged_request() -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: -1,
            subscribed_topic_names: None,
            subscribed_topic_regex: None,
            topic_partitions: None,
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// Resets the member to the state before it joined.
    fn reset(&mut self, load: &Load) {
        if self.epoch > 0 {
            add(&load.0.joined, 1, 0);
        }
        self.epoch = 0;
        self.set_assignment(BTreeMap::new(), load);
    }

    fn set_assignment(&mut self, owned: BTreeMap<Uuid, Vec<i32>>, load: &Load) {
        let count = |owned: &BTreeMap<Uuid, Vec<i32>>| owned.values().map(Vec::len).sum::<usize>();
        let (before, after) = (count(&self.owned), count(&owned));
        if self.is_counted {
            add(&load.0.owned, before, after);
            add(&load.0.owners, usize::from(before > 0), usize::from(after > 0));
        }
        self.owned = owned;
    }

    /// Sends one heartbeat. Returns `true` if the assignment has changed, which must be acknowledged
    /// immediately.
    async fn heartbeat(&mut self, load: &Load) -> anyhow::Result<bool> {
        let is_joining = self.epoch == 0;
        let owned = self.owned.iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id: *topic_id,
            partitions: partitions.clone(),
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if is_joining { 300_000 } else { -1 },
            subscribed_topic_names: is_joining.then(|| vec![self.topic.clone()]),
            topic_partitions: Some(owned.collect()),
            ..Self::unchanged_request()
        };
        let started = Instant::now();
        let response = self.send(&request).await?;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        {
            let mut counts = load.0.counts.borrow_mut();
            counts.heartbeats += 1;
            counts.latency.saturating_record(micros.max(1));
        }
        if response.error_code != 0 {
            bail!("error {} {}", response.error_code, response.error_message.unwrap_or_default());
        }
        if is_joining {
            add(&load.0.joined, 0, 1);
        }
        self.epoch = response.member_epoch;
        self.heartbeat_interval =
            Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(5_000));
        let Some(assignment) = response.assignment else { return Ok(false) };
        let assigned =
            assignment.topic_partitions.into_iter().map(|topic| (topic.topic_id, topic.partitions));
        let assigned: BTreeMap<Uuid, Vec<i32>> = assigned.collect();
        let has_changed = assigned != self.owned;
        self.set_assignment(assigned, load);
        Ok(has_changed)
    }

    async fn commit(&self, load: &Load) -> anyhow::Result<()> {
        if self.owned.is_empty() {
            return Ok(());
        }
        let topic = |(topic_id, partitions): (&Uuid, &Vec<i32>)| OffsetCommitRequestTopic {
            name: self.topic.clone(),
            topic_id: *topic_id,
            partitions: partitions
                .iter()
                .map(|&partition_index| OffsetCommitRequestPartition {
                    partition_index,
                    committed_metadata: Some(String::new()),
                    ..Default::default()
                })
                .collect(),
        };
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: self.owned.iter().map(topic).collect(),
            ..Default::default()
        };
        let response = self.send(&request).await?;
        load.0.counts.borrow_mut().commits += 1;
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        match codes.into_iter().find(|&code| code != 0) {
            None => Ok(()),
            Some(code) => bail!("commit failed with error {code}"),
        }
    }

    async fn send<R: Request>(&self, request: &R) -> anyhow::Result<R::Response> {
        Ok(self.connection.send(request).await?)
    }
}
