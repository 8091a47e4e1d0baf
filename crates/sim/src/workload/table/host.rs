//! The effects of one writer. Its process can be paused or killed before each of them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::{pending, poll_fn, ready};
use std::ops::Range;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{Offset, PartitionId, TopicId, Uuid};
use ottla_table::{CatalogRequest, CatalogResponse, Decoded, EncodedValue, PartitionFetch, Reply};

use super::super::fetch::Isolation;
use super::super::queues::wall_ms;
use super::super::replay::EARLIEST;
use super::warehouse::Warehouse;
use super::{LATEST, Table, catalog};
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Kernel, MS, Phase, SECOND};

/// The factor by which a commit has more faults than another effect, because most races are about it.
const COMMIT_RISK: u64 = 8;

/// The process of one writer.
pub struct Host {
    pub context: ClientContext,
    pub table: Rc<Table>,
    pub name: String,
    /// The client, unless an effect is using it.
    client: Cell<Option<Client>>,
    /// The time by which its clock is fast, in milliseconds.
    clock_error_ms: i64,
    is_killed: Cell<bool>,
}

impl Host {
    pub fn new(context: &ClientContext, table: &Rc<Table>, name: String) -> Self {
        Self {
            context: context.clone(),
            table: Rc::clone(table),
            client: Cell::new(Some(Client::new(context, name.clone()))),
            name,
            clock_error_ms: [0, 0, -60_000, 60_000][context.sim.index(4)],
            is_killed: Cell::new(false),
        }
    }

    /// Runs `work` to its end, or drops it in the effect at which the process is killed.
    pub async fn run_until_killed(&self, work: impl Future<Output = ()>) {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let poll = work.as_mut().poll(cx);
            if self.is_killed.get() { Poll::Ready(()) } else { poll }
        })
        .await;
    }

    pub fn disconnect(&self) {
        self.take_client().disconnect_all();
    }

    fn take_client(&self) -> Client {
        self.client.take().expect("a writer has one effect at a time")
    }

    fn has_fault(&self, permille: u64) -> bool {
        self.context.sim.phase() == Phase::Faults && self.context.sim.chance(permille)
    }

    fn record_fault(&self, kind: &'static str) {
        self.context.sim.log(|| format!("{}: one of the {kind}", self.name));
        self.context.history().count(kind, 1);
    }

    /// Pauses or kills the process, with `risk` times the usual probability.
    async fn maybe_interrupt(&self, risk: u64) {
        let sim = &self.context.sim;
        if self.has_fault(3 * risk) {
            self.record_fault("table writers paused");
            sim.sleep(long_delay(sim)).await;
        }
        if self.has_fault(2 * risk) {
            self.record_fault("table writers killed");
            self.is_killed.set(true);
            pending::<()>().await;
        }
    }

    /// Sends a request to the store or the catalog, which performs `effect` never, once or twice. `risk`
    /// multiplies the probability of a fault. Errors: the request has timed out, whether or not it takes
    /// effect.
    async fn request<T>(
        &self,
        name: String,
        risk: u64,
        effect: impl Fn(&mut Warehouse, &ClientContext) -> T + 'static,
    ) -> anyhow::Result<T> {
        let sim = &self.context.sim;
        self.maybe_interrupt(risk).await;
        sim.sleep(sim.range(MS, 20 * MS)).await;

        let context = self.context.clone();
        let table = Rc::clone(&self.table);
        let line = format!("{}: {name}", self.name);
        let perform = move || {
            context.sim.log(|| line.clone());
            effect(&mut table.warehouse.borrow_mut(), &context)
        };
        if !self.has_fault(self.table.fault_permille * risk) {
            let response = perform();
            sim.sleep(sim.range(MS, 20 * MS)).await;
            return Ok(response);
        }

        match sim.index(4) {
            0 => self.record_fault("table requests lost"),
            1 => {
                self.record_fault("table responses lost");
                perform();
            }
            2 => {
                self.record_fault("table requests late");
                let delay = sim.sleep(long_delay(sim));
                sim.spawn("late table request", async move {
                    delay.await;
                    perform();
                });
            }
            _ => {
                self.record_fault("table requests repeated");
                perform();
                sim.sleep(sim.range(0, SECOND)).await;
                return Ok(perform());
            }
        }
        sim.sleep(sim.range(0, SECOND)).await;
        bail!("{name} has timed out")
    }
}

impl ottla_table::Host for Host {
    fn now(&self) -> Now {
        let sim = &self.context.sim;
        Now { wall: Timestamp(wall_ms(sim) + self.clock_error_ms), mono: Monotonic(sim.now()) }
    }

    fn random(&self) -> u128 {
        self.context
            .sim
            .random(|random| (u128::from(random.next_u64()) << 64) | u128::from(random.next_u64()))
    }

    fn fetch(&self, partitions: Vec<PartitionFetch>, size_max: usize) -> Reply<'_, Vec<PartitionData>> {
        Box::pin(async move {
            self.maybe_interrupt(1).await;
            let mut client = self.take_client();
            let responses = fetch(&mut client, &self.table, &partitions, size_max).await;
            self.client.set(Some(client));
            Ok(responses)
        })
    }

    fn offsets(&self, partitions: Vec<i32>) -> Reply<'_, Vec<Range<Offset>>> {
        Box::pin(async move {
            self.maybe_interrupt(1).await;
            let mut client = self.take_client();
            let ranges = offsets(&mut client, &self.table, &partitions).await;
            if ranges.is_err() {
                client.refresh();
            }
            self.client.set(Some(client));
            ranges
        })
    }

    fn decode<'a>(&'a self, _: &'a [EncodedValue<'a>], _: usize) -> Reply<'a, Vec<Decoded>> {
        unreachable!("no writer has the mode `schema`")
    }

    fn admit_large_batches(&self) -> Pin<Box<dyn Future<Output = ()> + '_>> {
        Box::pin(ready(()))
    }

    fn get<'a>(&'a self, key: &'a str, _: usize) -> Reply<'a, Option<Bytes>> {
        let key = key.to_owned();
        Box::pin(self.request(format!("get {key}"), 1, move |warehouse, _| warehouse.get(&key)))
    }

    fn exists<'a>(&'a self, key: &'a str) -> Reply<'a, bool> {
        let key = key.to_owned();
        Box::pin(self.request(format!("check {key}"), 1, move |warehouse, _| warehouse.get(&key).is_some()))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> Reply<'a, ()> {
        let key = key.to_owned();
        Box::pin(self.request(format!("put {key}"), 1, move |warehouse, context| {
            warehouse.put(&key, bytes.clone(), context);
        }))
    }

    fn create<'a>(&'a self, key: &'a str, bytes: Bytes) -> Reply<'a, bool> {
        let key = key.to_owned();
        Box::pin(self.request(format!("create {key}"), COMMIT_RISK, move |warehouse, context| {
            warehouse.create(&key, bytes.clone(), context)
        }))
    }

    fn list<'a>(&'a self, directory: &'a str) -> Reply<'a, Vec<String>> {
        let directory = directory.to_owned();
        Box::pin(self.request(format!("list {directory}"), 1, move |warehouse, _| warehouse.list(&directory)))
    }

    fn delete(&self, keys: Vec<String>) -> Reply<'_, ()> {
        Box::pin(self.request(format!("delete {keys:?}"), 1, move |warehouse, context| {
            for key in &keys {
                warehouse.delete(key, context);
            }
        }))
    }

    fn call_catalog(&self, request: CatalogRequest) -> Reply<'_, CatalogResponse> {
        let (method, risk) = if request.body.is_some() { ("POST", COMMIT_RISK) } else { ("GET", 1) };
        Box::pin(self.request(format!("{method} {}", request.path), risk, move |warehouse, context| {
            catalog::respond(&request, warehouse, context)
        }))
    }
}

/// Draws the nanoseconds of a pause, or of a late request. The longest ones outlast a version of the table.
fn long_delay(sim: &Kernel) -> u64 {
    sim.range(0, [SECOND, 5 * SECOND, 60 * SECOND][sim.index(3)])
}

/// Sends one Fetch request to each leader.
async fn fetch(
    client: &mut Client,
    table: &Table,
    partitions: &[PartitionFetch],
    size_max: usize,
) -> Vec<PartitionData> {
    let topic = client.topic(table.topic).await;
    let mut by_leader = BTreeMap::<i32, Vec<FetchPartition>>::new();
    for &PartitionFetch { partition, offset, last_fetched_epoch } in partitions {
        by_leader.entry(topic.leaders[partition as usize]).or_default().push(FetchPartition {
            partition,
            current_leader_epoch: client.leader_epoch(topic.id, partition),
            fetch_offset: offset.0,
            last_fetched_epoch: last_fetched_epoch.0,
            log_start_offset: -1,
            // A response may end within a transaction, or within a batch.
            partition_max_bytes: [500, 4_000, size_max as i32][client.sim.index(3)],
            ..Default::default()
        });
    }

    let mut responses = Vec::new();
    for (leader, partitions) in by_leader {
        let unavailable = |partition: &FetchPartition| PartitionData {
            partition_index: partition.partition,
            error_code: ErrorCode::LEADER_NOT_AVAILABLE.0,
            ..Default::default()
        };
        match fetch_from(client, leader, topic.id, partitions.clone(), size_max).await {
            Some(fetched) => responses.extend(fetched),
            None => responses.extend(partitions.iter().map(unavailable)),
        }
    }

    let is_stale_divergence = |data: &PartitionData| {
        let id = PartitionId { topic_id: TopicId(topic.id), partition: data.partition_index };
        let current = client.sim.image.borrow().topics.partition(id).map(|state| state.leader_epoch.0);
        data.diverging_epoch.end_offset >= 0 && current > Some(client.leader_epoch(topic.id, id.partition))
    };
    if responses.iter().any(is_stale_divergence) {
        table.has_stale_divergence.set(true);
        client.refresh();
    }

    if responses.iter().any(|data| data.error_code != 0) {
        client.refresh();
    }
    responses
}

/// Returns `None` if there is no leader, or the whole request has failed.
async fn fetch_from(
    client: &mut Client,
    leader: i32,
    topic_id: Uuid,
    partitions: Vec<FetchPartition>,
    size_max: usize,
) -> Option<Vec<PartitionData>> {
    let node = usize::try_from(leader - 1).ok()?;
    let request = FetchRequest {
        replica_id: -1,
        max_bytes: size_max as i32,
        isolation_level: Isolation::Committed as i8,
        session_epoch: -1,
        topics: vec![FetchTopic { topic_id, partitions, ..Default::default() }],
        ..Default::default()
    };
    let response = client.call_with_timeout(node, &request, 2 * SECOND).await.ok()?;
    Some(response.responses.into_iter().next()?.partitions)
}

async fn offsets(
    client: &mut Client,
    table: &Table,
    partitions: &[i32],
) -> anyhow::Result<Vec<Range<Offset>>> {
    let mut ranges = Vec::new();
    for &partition in partitions {
        let start = list_offset(client, table.topic, partition, EARLIEST).await?;
        table.warehouse.borrow_mut().checker.record_log_start(partition, start.0);
        ranges.push(start..list_offset(client, table.topic, partition, LATEST).await?);
    }
    Ok(ranges)
}

/// Sends one ListOffsets request with `read_committed`.
async fn list_offset(
    client: &mut Client,
    topic: &str,
    partition_index: i32,
    timestamp: i64,
) -> anyhow::Result<Offset> {
    let (topic_id, node) = client.leader(topic, partition_index).await;
    let current_leader_epoch = client.leader_epoch(topic_id, partition_index);
    let partitions = vec![ListOffsetsPartition { partition_index, current_leader_epoch, timestamp }];
    let request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: Isolation::Committed as i8,
        topics: vec![ListOffsetsTopic { name: topic.to_owned(), partitions }],
        timeout_ms: 4_000,
    };

    let response = client.call(node, &request).await.ok().context("ListOffsets has no response")?;
    let found = &response.topics[0].partitions[0];
    ensure!(found.error_code == 0, "ListOffsets has failed: {}", ErrorCode(found.error_code).name());
    Ok(Offset(found.offset))
}
