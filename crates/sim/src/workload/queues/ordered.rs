//! A share group with per-key order, backoff and expiry on one partition.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ottla_metadata::config::queues::{BACKOFF_MODE, SHARE_EXPIRED, SHARE_ORDERING};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest,
};
use ottla_protocol::messages::share_fetch_response::PartitionData;
use ottla_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use ottla_protocol::record::queue_headers::EXPIRES_AT;

use super::super::fetch::values;
use super::super::{create_topic, member_id};
use super::{Outgoing, Writer, wall_ms};
use crate::client::{Client, CoordinatorType};
use crate::history::{ClientContext, Value};
use crate::kernel::{MS, SECOND};

const TOPIC: &str = "tasks";
const GROUP: &str = "ordered";
const DELIVERY_COUNT_MAX: i16 = 25;
/// The shortest wait after a release: the group's 1.5 s, less its variation and that of a clock's rate.
const BACKOFF_MIN: u64 = SECOND;
/// The values of Kafka's `AcknowledgeType`.
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// One record, by the number of its value. The only producer numbers its records in the order of the log.
#[derive(Clone, Copy, Debug, Default)]
struct Task {
    key: u32,
    is_expired: bool,
    /// The virtual time of its first delivery.
    delivered_at: Option<u64>,
    /// An upper bound of its deliveries, which includes the responses that were lost.
    delivery_count: i16,
    /// A worker has sent its acceptance.
    is_accepted: bool,
}

type Tasks = Rc<RefCell<BTreeMap<u32, Task>>>;

impl Task {
    fn may_be_complete(&self) -> bool {
        self.is_expired || self.is_accepted || self.delivery_count >= DELIVERY_COUNT_MAX
    }
}

/// Produces until the workload ends. The workers continue until every record is accepted.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut writer = Writer::start(&context, "tasks".to_owned()).await;
    configure(&mut writer.client).await;
    create_topic(&mut writer.client, TOPIC, 1, &[]).await;

    let tasks = Tasks::default();

    // The workers hold weak references, which show them when this function has returned.
    let is_producing = Rc::new(());
    for index in 0..3 {
        let client = Client::new(&context, format!("worker-{index}"));
        let worker = Worker {
            context: context.clone(),
            client,
            tasks: Rc::clone(&tasks),
            id: member_id(&sim),
            member_epoch: 0,
            session: None,
            held: BTreeMap::new(),
            released_at: BTreeMap::new(),
        };
        sim.spawn(format!("ordered worker {index}"), worker.run(Rc::downgrade(&is_producing)));
    }

    while sim.is_working() {
        let record = |_| {
            let value = writer.new_value();
            let key = sim.index(6) as u32;
            let is_expired = sim.chance(100);
            tasks.borrow_mut().insert(value.number, Task { key, is_expired, ..Task::default() });
            let expiry = [None, Some(i64::MAX / 100)][sim.index(2)];
            Outgoing::new(key, value, if is_expired { Some(1) } else { expiry }.map(|at| (EXPIRES_AT, at)))
        };
        let records: Vec<_> = (0..=sim.index(4)).map(record).collect();
        if let Err(error) = writer.send(&(TOPIC.to_owned(), 0), wall_ms(&sim), &records).await {
            return context
                .history()
                .fail("producers get no fatal error", format!("{TOPIC}: {}", error.name()));
        }
        sim.sleep(sim.range(0, 2 * SECOND)).await;
    }

    writer.client.disconnect_all();
}

/// Sets the group's configs. This precedes the topic, so every broker that knows the topic knows them.
async fn configure(client: &mut Client) {
    let limit = DELIVERY_COUNT_MAX.to_string();
    let configs = [
        (SHARE_ORDERING, "key"),
        (SHARE_EXPIRED, "drop"),
        (BACKOFF_MODE, "fixed"),
        ("share.release.backoff.ms", "1500"),
        ("share.auto.offset.reset", "earliest"),
        ("share.delivery.count.limit", &limit),
        ("share.record.lock.duration.ms", "3000"),
        ("share.partition.max.record.locks", "100"),
    ];

    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    });
    let resource =
        AlterConfigsResource { resource_type: 32, resource_name: GROUP.to_owned(), configs: configs.into() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    while !client
        .call(client.any_node(), &request)
        .await
        .is_ok_and(|response| response.responses.iter().any(|result| result.error_code == 0))
    {
        client.backoff().await;
    }
}

/// A worker's share session.
#[derive(Clone, Copy)]
struct Session {
    node: usize,
    /// The partition's leader epoch when the session began.
    leader_epoch: i32,
    /// The session epoch of the next request.
    epoch: i32,
}

struct Worker {
    context: ClientContext,
    client: Client,
    tasks: Tasks,
    id: String,
    member_epoch: i32,
    /// Its share session, unless that is lost.
    session: Option<Session>,
    /// The records that it holds, by offset, each with its acknowledgement.
    held: BTreeMap<i64, (Value, i8)>,
    /// The times at which it has sent the releases that this session has confirmed.
    released_at: BTreeMap<Value, u64>,
}

impl Worker {
    async fn run(mut self, is_producing: std::rc::Weak<()>) {
        let sim = self.context.sim.clone();
        let mut heartbeat_at = 0;
        while is_producing.strong_count() > 0
            || !self.held.is_empty()
            || !self.tasks.borrow().values().all(Task::may_be_complete)
        {
            if sim.now() >= heartbeat_at {
                self.heartbeat().await;
                heartbeat_at = sim.now() + 3 * SECOND;
            }

            if self.fetch().await.is_none() {
                self.session = None;
                self.released_at.clear();
                self.client.refresh();
                sim.sleep(500 * MS).await;
            }

            // Occasionally its locks expire.
            let longest =
                if sim.is_working() { [5 * SECOND, 300 * MS][usize::from(sim.chance(950))] } else { MS };
            sim.sleep(sim.range(0, longest)).await;
        }
        self.client.disconnect_all();
    }

    async fn heartbeat(&mut self) {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.member_epoch,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            ..Default::default()
        };
        match self
            .client
            .call_coordinator(CoordinatorType::Group, GROUP, &request, |response| response.error_code)
            .await
        {
            Ok((response, error)) if !error.is_retriable() => {
                self.member_epoch = response.member_epoch.max(0)
            }
            _ => {}
        }
    }

    /// Acknowledges the held records, and fetches more. Returns `None` if the session is lost.
    async fn fetch(&mut self) -> Option<()> {
        let sim = self.context.sim.clone();
        let (topic_id, leader) = self.client.leader(TOPIC, 0).await;
        let new_session = Session { node: leader, leader_epoch: self.leader_epoch(), epoch: 0 };
        let Session { node, leader_epoch, epoch } = *self.session.get_or_insert(new_session);

        // An acceptance may take effect even if its response is lost, so it is recorded before it is sent.
        let held = std::mem::take(&mut self.held);
        for (value, _) in held.values().filter(|(_, acknowledgement)| *acknowledgement == ACCEPT) {
            self.tasks.borrow_mut().entry(value.number).or_default().is_accepted = true;
        }

        let batches = held.iter().map(|(offset, (_, acknowledgement))| AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![*acknowledgement],
        });
        let partitions =
            vec![FetchPartition { partition_index: 0, acknowledgement_batches: batches.collect() }];
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: epoch,
            max_wait_ms: 1500,
            min_bytes: 1,
            max_bytes: [2_000, 1 << 20][sim.index(2)],
            max_records: [1, 500][sim.index(2)],
            batch_size: 500,
            topics: vec![FetchTopic { topic_id, partitions }],
            ..Default::default()
        };

        let sent_at = sim.now();
        let Ok(response) = self.client.call(node, &request).await else {
            // The lost response may have delivered records, which counts toward their limit. Only the first
            // incomplete record of each key can have been acquired.
            let mut keys = std::collections::BTreeSet::new();
            let mut tasks = self.tasks.borrow_mut();
            for task in tasks.values_mut() {
                if !task.may_be_complete() && keys.insert(task.key) {
                    task.delivery_count += 1;
                }
            }
            return None;
        };
        if response.error_code != 0 {
            return None;
        }

        self.session = Some(Session { node, leader_epoch, epoch: epoch + 1 });

        let Some(data) = response.responses.first().and_then(|topic| topic.partitions.first()) else {
            return Some(());
        };
        sim.log(|| {
            format!(
                "{} acknowledged {held:?}: {}; acquired {:?}",
                self.client.name, data.acknowledge_error_code, data.acquired_records
            )
        });

        if data.acknowledge_error_code == 0 {
            for (value, acknowledgement) in held.into_values() {
                self.confirm(value, acknowledgement, sent_at);
            }
        }
        self.receive(data, leader_epoch, sent_at);

        if data.error_code != 0 {
            self.held.clear();
            return None;
        }
        Some(())
    }

    /// Returns the partition's leader epoch in the committed metadata.
    fn leader_epoch(&self) -> i32 {
        let image = self.context.sim.image.borrow();
        image
            .topics
            .by_name(TOPIC)
            .and_then(|topic| topic.partition(0))
            .map_or(-1, |state| state.leader_epoch.0)
    }

    fn confirm(&mut self, value: Value, acknowledgement: i8, sent_at: u64) {
        if acknowledgement == RELEASE {
            self.released_at.insert(value, sent_at);
        } else {
            self.context.history().count("ordered records accepted", 1);
        }
    }

    /// Checks the records of the response to a request that was sent at `sent_at`.
    fn receive(&mut self, data: &PartitionData, session_leader_epoch: i32, sent_at: u64) {
        let sim = self.context.sim.clone();
        let values = values(data.records.clone());

        // A new leader does not know the backoffs.
        let has_same_leader = session_leader_epoch == self.leader_epoch();
        for acquired in &data.acquired_records {
            for offset in acquired.first_offset..=acquired.last_offset {
                let value = values[&offset];
                let mut tasks = self.tasks.borrow_mut();
                let task = tasks[&value.number];
                let mut earlier = tasks.range(..value.number).filter(|(_, other)| other.key == task.key);
                let mut later = tasks.range(value.number + 1..).filter(|(_, other)| other.key == task.key);
                let own_release = self.released_at.remove(&value);
                let released_at = if has_same_leader { own_release } else { None };

                if let Some(earlier) = earlier.find(|(_, other)| !other.may_be_complete()) {
                    self.context.history().fail(
                        "a record waits for the earlier ones of its key",
                        format!("{value} overtook {earlier:?}"),
                    );
                } else if let Some(later) =
                    later.find(|(_, other)| other.delivered_at.is_some_and(|at| at < sent_at))
                {
                    let detail = format!("{value} was delivered after {later:?}");
                    self.context.history().fail("the records of a key are delivered in order", detail);
                } else if task.is_expired && !self.context.history().may_suspend_expiry {
                    self.context.history().fail("no expired record is delivered", value.to_string());
                } else if released_at.is_some_and(|at| sim.now() < at + BACKOFF_MIN) {
                    self.context
                        .history()
                        .fail("a released record backs off", format!("{value}, released at {released_at:?}"));
                }

                let delivered_at = task.delivered_at.or(Some(sim.now()));
                let delivery_count = task.delivery_count.max(acquired.delivery_count);
                tasks.insert(value.number, Task { delivered_at, delivery_count, ..task });
                self.held.insert(
                    offset,
                    (value, if sim.is_working() && sim.chance(100) { RELEASE } else { ACCEPT }),
                );
            }
        }
    }
}
