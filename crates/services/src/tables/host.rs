//! The effects of one table's writer. Each blocks the table's thread until it is complete.
//!
//! The thread needs a turn to convert the records of a fetch, and has none while it waits. So a store or a
//! registry that hangs holds up no other table.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::ready;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use ottla_client::{Client, ConfigChange, ConfigResource, IsolationLevel, OffsetSpec, TopicFetch};
use ottla_metadata::config::flows::FlowUser;
use ottla_metadata::config::schemas::SubjectStrategy;
use ottla_metadata::config::tables::{MEMO, RESUME, TABLE_CLIENT_ID, TableMemo};
use ottla_monitor::{Route, Sources};
use ottla_protocol::budget::{Budget, Tenant};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, Offset, TopicPartition};
use ottla_registry::workers::Workers;
use ottla_registry::{Registry, RowDecoder, SchemaLookup};
use ottla_table::{
    CatalogRequest, CatalogResponse, Decoded, EncodedValue, Host, LARGE_SIZE, PartitionFetch, Reply,
};
use tokio::runtime::Runtime;

use super::conversions::{Queue, Turn};
use super::task::Setup;
use crate::http::Requester;

/// Timeout of each request to a broker, with its retries.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Duration from which a call of the decoder is slow. It takes no further value after a quarter of that.
const SLOW_DECODE_TIME_MIN: Duration = Duration::from_secs(1);
/// The name of the one tenant as which all tables use the schema workers. No tenant gets the last worker, so
/// the validation of produced records never waits for tables alone.
const WORKERS_TENANT: &str = "all tables";

/// The [`Host`] of one table's writer.
pub(super) struct TableHost<'a> {
    setup: &'a Setup,
    /// The right to use a CPU. It is taken after a fetch, and lasts until the end of the step.
    turn: RefCell<Option<Turn>>,
    /// The right to convert large batches, which lasts until the end of a step.
    large_turn: RefCell<Option<Turn>>,
    /// `true` if the last values were slow to decode.
    is_slow: Cell<bool>,
    /// Number of bytes that were written to the warehouse, and are not yet charged to the user's quota.
    written_size: Cell<usize>,
    connection: RefCell<Connection>,
    decoder: RefCell<RowDecoder>,
    /// The user whose rights apply to schemas, or `None` for those of the node.
    user: RefCell<Option<FlowUser>>,
    /// `ottla.iceberg.await.schemas`.
    pub awaits_schemas: Cell<bool>,
    /// It drives the connections only during an effect.
    runtime: Runtime,
}

/// A client of the own cluster, with the route on which it was opened.
#[derive(Default)]
pub(super) struct Connection {
    open: Option<(Route, Client)>,
    /// The budget in which a large response is reserved before it is read.
    responses: Budget,
}

impl Connection {
    /// Errors: no broker is reachable.
    pub async fn client(&mut self, sources: &Sources) -> anyhow::Result<Client> {
        // The brokers' addresses or this node's credentials may have changed.
        let route = sources.route();
        if let Some((_, client)) = self.open.as_ref().filter(|(known, _)| *known == route) {
            return Ok(client.clone());
        }

        let connecting = sources.connect(|options| {
            TABLE_CLIENT_ID.clone_into(&mut options.connection.client_id);
            options.connection.connect_timeout = API_TIMEOUT / 4;
            options.api_timeout = API_TIMEOUT;

            // All tables together may receive as much as one response can have.
            let size_max = options.connection.response_size_max;
            options.connection.response_budget = Some((self.responses.clone(), size_max));
        });
        Ok(self.open.insert((route, connecting.await?)).1.clone())
    }
}

impl<'a> TableHost<'a> {
    /// Errors: the system has no resources for a runtime.
    pub fn new(setup: &'a Setup) -> std::io::Result<Self> {
        let responses = setup.conversions.responses.of(&Tenant::Topic(Arc::clone(&setup.topic)));
        Ok(Self {
            setup,
            turn: RefCell::default(),
            large_turn: RefCell::default(),
            is_slow: Cell::new(false),
            written_size: Cell::new(0),
            connection: RefCell::new(Connection { open: None, responses }),
            decoder: RefCell::new(RowDecoder::new(&setup.topic)),
            user: RefCell::default(),
            awaits_schemas: Cell::new(true),
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        })
    }

    pub fn set_user(&self, user: Option<&FlowUser>) {
        // The schemas that were read with one user's rights must not serve another.
        if self.user.replace(user.cloned()).as_ref() != user {
            self.decoder.borrow_mut().forget_schemas();
        }
    }

    pub fn set_subject_strategy(&self, strategy: SubjectStrategy) {
        self.decoder.borrow_mut().set_strategy(strategy);
    }

    /// Runs a method of the writer, and then releases the turns. Each effect blocks, so one poll is enough.
    pub fn perform<T>(&self, future: impl Future<Output = T>) -> T {
        let output = future.now_or_never().expect("the effects are complete when they return");
        self.turn.take();
        self.large_turn.take();
        output
    }

    /// Returns the number of bytes that were written to the warehouse since the last call.
    pub fn take_written_size(&self) -> usize {
        self.written_size.take()
    }

    /// Stores the memo in the topic's config, in the place of `old`. Errors: the controller has not confirmed
    /// that.
    pub fn store_memo(&self, memo: TableMemo, old: Option<TableMemo>) -> anyhow::Result<()> {
        let mut changes = vec![ConfigChange::set(MEMO, memo.to_string())];

        // The decision to replace a missing table names that table. It must not apply again if that comes
        // back, and is missing once more.
        if old.is_some_and(|old| old.table_id != memo.table_id) {
            changes.push(ConfigChange::delete(RESUME));
        }

        let admin = self.client()?.admin();
        let resource = ConfigResource::Topic(self.setup.topic.to_string());
        Ok(self.runtime.block_on(admin.alter_configs(&resource, &changes))?)
    }

    /// Runs `effect` without a turn. If the thread had one, it then waits for the next.
    fn waiting<T>(&self, effect: impl FnOnce() -> T) -> T {
        let had_turn = self.turn.take().is_some();
        let output = effect();

        if had_turn {
            self.take_turn();
        }
        output
    }

    fn user_name(&self) -> Option<Arc<str>> {
        self.user.borrow().as_ref().map(|user| Arc::clone(&user.name))
    }

    fn take_turn(&self) {
        let queue = if self.is_slow.get() { Queue::Slow } else { Queue::User(self.user_name()) };

        // The old turn is released first. With a single turn, the thread would otherwise wait for itself.
        self.turn.take();
        self.turn.replace(Some(self.runtime.block_on(self.setup.conversions.take(queue))));
    }

    /// Waits for the right to convert large batches, unless this step has it already.
    fn take_large_turn(&self) {
        if self.large_turn.borrow().is_none() {
            let queue = Queue::Large(self.user_name());
            let turn = self.waiting(|| self.runtime.block_on(self.setup.conversions.take(queue)));
            self.large_turn.replace(Some(turn));
        }
    }

    fn reply<'b, T: 'b>(&self, effect: impl FnOnce() -> anyhow::Result<T>) -> Reply<'b, T> {
        Box::pin(ready(self.waiting(effect)))
    }

    fn client(&self) -> anyhow::Result<Client> {
        self.runtime.block_on(self.connection.borrow_mut().client(&self.setup.monitor.sources))
    }

    /// Sends one Fetch to each leader, and returns one result for each of `partitions`, in their order. A
    /// partition without a leader, or whose leader does not respond, gets `LEADER_NOT_AVAILABLE`.
    async fn fetch_from_leaders(
        &self,
        client: &Client,
        partitions: &[PartitionFetch],
        size_max: usize,
    ) -> Vec<PartitionData> {
        let image = self.setup.monitor.sources.image();
        let topic = image.topics.by_name(&self.setup.topic).filter(|topic| topic.id == self.setup.topic_id);

        let mut by_leader = BTreeMap::<BrokerId, Vec<_>>::new();
        for fetch in partitions {
            let state = topic.and_then(|topic| topic.partitions.get(&fetch.partition));
            if let Some(state) = state.filter(|state| state.has_leader()) {
                by_leader.entry(state.leader).or_default().push((fetch, state.leader_epoch));
            }
        }

        // The leaders share `size_max` evenly. Each partition may fill the whole response of its leader,
        // because the writer rotates the partition that comes first.
        let leader_size_max = i32::try_from(size_max / by_leader.len().max(1)).unwrap_or(i32::MAX);
        let fetch_from = async |(leader, own): (BrokerId, Vec<(&PartitionFetch, _)>)| {
            let mut request = TopicFetch::new(&self.setup.topic, self.setup.topic_id)
                .isolation(IsolationLevel::ReadCommitted);
            for (fetch, leader_epoch) in own {
                request = request
                    .partition(fetch.partition, fetch.offset, leader_size_max)
                    .current_leader_epoch(leader_epoch)
                    .last_fetched_epoch(fetch.last_fetched_epoch);
            }
            let mut request = request.into_request();
            request.max_bytes = leader_size_max;

            let response = tokio::time::timeout(API_TIMEOUT, client.send_to(leader, &request)).await;
            response.ok()?.ok().map(|response| response.responses)
        };

        let mut results = BTreeMap::new();
        let responses = join_all(by_leader.into_iter().map(fetch_from)).await;
        for data in responses.into_iter().flatten().flatten().flat_map(|topic| topic.partitions) {
            results.insert(data.partition_index, data);
        }

        let unavailable = |partition_index| PartitionData {
            partition_index,
            error_code: ErrorCode::LEADER_NOT_AVAILABLE.into(),
            ..PartitionData::default()
        };
        partitions
            .iter()
            .map(|fetch| results.remove(&fetch.partition).unwrap_or_else(|| unavailable(fetch.partition)))
            .collect()
    }

    /// Returns the node's registry, with the rights of the table's user.
    fn registry(&self) -> Registry {
        let config = &self.setup.monitor.sources.config.authorizer;
        let requester = match &*self.user.borrow() {
            Some(user) => Requester::new(&user.name, user.address, config),
            None => Requester {
                user: TABLE_CLIENT_ID.into(),
                address: Ipv4Addr::LOCALHOST.into(),
                tenant: Tenant::Cluster,
            },
        };

        let registry = Arc::clone(&self.setup.registry);
        Registry::new(move |request| registry.call(request, requester.clone()))
    }

    /// Fetches the schemas of `values` without a turn, and decodes them with one.
    fn decode_values(&self, values: &[EncodedValue<'_>], size_max: usize) -> anyhow::Result<Vec<Decoded>> {
        // A mirror may copy a record before its schema, so only the table of a mirror topic waits for one.
        let is_mirrored =
            self.setup.monitor.sources.image().configs.mirror_topics().contains_key(&self.setup.topic);
        let awaits_schemas = is_mirrored && self.awaits_schemas.get();
        let mut decoder = self.decoder.borrow_mut();

        let highest_id = || self.setup.registry.highest_id();
        let lookup = SchemaLookup { registry: self.registry(), highest_id: &highest_id, awaits_schemas };
        let prepared = self.waiting(|| self.runtime.block_on(decoder.prepare(values, &lookup)));
        let prepared = prepared.map_err(|error| anyhow!("waiting for the schema registry: {error}"))?;

        // A schema worker uses a CPU for this table, so the thread keeps its turn while it waits for that.
        let started_at = Instant::now();
        let workers = Workers::new(&self.setup.registry.workers, Tenant::Topic(WORKERS_TENANT.into()));
        let decoded = decoder.decode(&prepared, &workers, size_max);

        self.is_slow.set(started_at.elapsed() >= SLOW_DECODE_TIME_MIN);
        decoded.map_err(|reason| anyhow!("cannot decode records: {reason}"))
    }
}

impl Host for TableHost<'_> {
    fn now(&self) -> Now {
        let sources = &self.setup.monitor.sources;
        sources.clock.for_timestamps(sources.host.now())
    }

    fn random(&self) -> u128 {
        let mut bytes = [0; size_of::<u128>()];
        getrandom::fill(&mut bytes).expect("the system has random numbers");
        u128::from_le_bytes(bytes)
    }

    fn fetch(&self, partitions: Vec<PartitionFetch>, size_max: usize) -> Reply<'_, Vec<PartitionData>> {
        let fetch = || {
            let client = self.client()?;
            Ok(self.runtime.block_on(self.fetch_from_leaders(&client, &partitions, size_max)))
        };
        let largest_size = |fetched: &anyhow::Result<Vec<PartitionData>>| {
            let records = fetched.iter().flatten().filter_map(|data| data.records.as_ref());
            records.map(|records| records.len()).max().unwrap_or_default()
        };

        // A leader returns the first batch whatever its size. If all tables held such a batch while they wait
        // for the large turn, their memory would have no bound. So the response is dropped, and fetched again
        // with the turn.
        let mut fetched = fetch();
        if largest_size(&fetched) > size_max + LARGE_SIZE {
            drop(fetched);
            self.take_large_turn();
            fetched = fetch();
        }

        // The writer converts the records next, which needs a turn.
        if largest_size(&fetched) > 0 {
            self.take_turn();
        }
        Box::pin(ready(fetched))
    }

    fn offsets(&self, partitions: Vec<i32>) -> Reply<'_, Vec<Range<Offset>>> {
        let isolation = IsolationLevel::ReadCommitted;
        self.reply(|| {
            self.runtime.block_on(offsets(&self.client()?, &self.setup.topic, &partitions, isolation))
        })
    }

    fn decode<'b>(&'b self, values: &'b [EncodedValue<'b>], size_max: usize) -> Reply<'b, Vec<Decoded>> {
        Box::pin(ready(self.decode_values(values, size_max)))
    }

    fn admit_large_batches(&self) -> LocalBoxFuture<'_, ()> {
        self.take_large_turn();
        Box::pin(ready(()))
    }

    fn get<'b>(&'b self, key: &'b str, size_max: usize) -> Reply<'b, Option<Bytes>> {
        self.reply(|| self.setup.access.get(key, size_max))
    }

    fn exists<'b>(&'b self, key: &'b str) -> Reply<'b, bool> {
        self.reply(|| self.setup.access.exists(key))
    }

    fn put<'b>(&'b self, key: &'b str, bytes: Bytes) -> Reply<'b, ()> {
        self.written_size.update(|size| size + bytes.len());
        self.reply(|| self.setup.access.put(key, bytes))
    }

    fn create<'b>(&'b self, key: &'b str, bytes: Bytes) -> Reply<'b, bool> {
        self.written_size.update(|size| size + bytes.len());
        self.reply(|| self.setup.access.create(key, bytes))
    }

    fn list<'b>(&'b self, directory: &'b str) -> Reply<'b, Vec<String>> {
        self.reply(|| self.setup.access.list(directory))
    }

    fn delete(&self, keys: Vec<String>) -> Reply<'_, ()> {
        self.reply(|| self.setup.access.delete(&keys))
    }

    fn call_catalog(&self, request: CatalogRequest) -> Reply<'_, CatalogResponse> {
        self.reply(|| self.setup.access.call_catalog(&request))
    }
}

/// Returns the offsets that a consumer with `isolation` can read in each partition. Errors: one is
/// unavailable.
pub(super) async fn offsets(
    client: &Client,
    topic: &Arc<str>,
    partitions: &[i32],
    isolation: IsolationLevel,
) -> anyhow::Result<Vec<Range<Offset>>> {
    let admin = client.admin();
    let list = async |spec: OffsetSpec| {
        let requested: Vec<_> =
            partitions.iter().map(|index| (TopicPartition::new(Arc::clone(topic), *index), spec)).collect();
        let mut listed = BTreeMap::new();
        listed.extend(admin.list_offsets(&requested, isolation).await);

        let offset_of = |(partition, _): &(TopicPartition, _)| {
            let result = listed.remove(partition).context("the response lacks a partition")?;
            result?.offset.with_context(|| format!("{partition} has no offsets"))
        };
        requested.iter().map(offset_of).collect::<anyhow::Result<Vec<_>>>()
    };

    let starts = list(OffsetSpec::Earliest).await?;
    let ends = list(OffsetSpec::Latest).await?;
    Ok(starts.into_iter().zip(ends).map(|(start, end)| start..end).collect())
}
