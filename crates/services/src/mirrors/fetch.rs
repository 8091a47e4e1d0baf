//! The host of a mirror's [`Fetcher`]: it performs the fetcher's calls, and reports its progress.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_client::{
    Address, AutoCreate, CloseReason, Connection, ConnectionOptions, RequestError, TopicPartition,
};
use ottla_metadata::config::mirrors::group_id;
use ottla_mirror::{
    Audit, AuditRequest, Call, CallError, Endpoint, Fetcher, Operation, PartitionStatus, Reply, Settings,
    ShardError, StreamId,
};
use ottla_protocol::budget::Tenant;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResponse;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::mirror::{MirrorPosition, MirrorRequest};
use ottla_protocol::time::Now;
use ottla_protocol::types::PartitionId;
use ottla_reports::report::{MirrorFailure, MirrorPartition};
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{Mirror, describe, verify};

/// Time between two reports to the monitor.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Size in bytes up to which uncompressed batches are validated without a job. That takes about 20 µs.
const INLINE_SIZE_MAX: usize = 64 << 10;
/// Maximum number of one mirror's jobs, so that a hostile source leaves threads for the others.
const JOBS_MAX: usize = 4;
/// Maximum number of the source's brokers that are asked about their logs at a time.
const CHECKS_MAX: usize = 16;

/// The connections and limits of a fetcher's calls.
struct Host<'a> {
    mirror: &'a Mirror,
    /// The connection of each stream, while it has no fetch in flight.
    streams: RefCell<BTreeMap<StreamId, Connection>>,
    /// The idle connections for the other requests to a broker.
    idle: RefCell<BTreeMap<Option<Endpoint>, Connection>>,
    /// The connection for the source's configs, while it is idle.
    configs: RefCell<Option<Connection>>,
    /// The brokers of the last Metadata response. All bootstrap addresses may be gone by now.
    brokers: RefCell<Vec<Address>>,
    /// Number of connections to any broker so far, which selects the next address.
    attempt_count: std::cell::Cell<usize>,
    jobs: Semaphore,
    checks: Semaphore,
}

pub(super) async fn run(mirror: Rc<Mirror>) {
    let host = Host {
        mirror: &mirror,
        streams: RefCell::default(),
        idle: RefCell::default(),
        configs: RefCell::default(),
        brokers: RefCell::default(),
        attempt_count: Default::default(),
        jobs: Semaphore::new(JOBS_MAX),
        checks: Semaphore::new(CHECKS_MAX),
    };

    let mut assignments = mirror.assignments.subscribe();
    let mut definition = mirror.definition.subscribe();
    assignments.mark_changed();

    let mut fetcher = Fetcher::new(&mirror.name);
    let mut calls = FuturesUnordered::new();
    let mut failed = BTreeSet::new();
    let mut reports = interval(REPORT_INTERVAL);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let now = mirror.node.sources().host.now();
        fetcher.configure(Settings {
            bytes_per_second: mirror.settings.borrow().bytes_per_second,
            follows_log_start: definition.borrow().as_ref().is_ok_and(|file| file.follows_log_start),
            refresh_interval: definition
                .borrow()
                .as_ref()
                .map_or(Duration::ZERO, |file| file.refresh_interval),
        });
        while let Some((ticket, call)) = fetcher.poll_call(now) {
            let host = &host;
            calls.push(async move { (ticket, host.perform(call).await) });
        }

        let wait = fetcher.poll_deadline(now.mono).max(now.mono).since(now.mono);
        tokio::select! {
            Some((ticket, result)) = calls.next() => fetcher.on_result(ticket, result, mirror.node.sources().host.now()),
            Ok(()) = assignments.changed() => fetcher.assign(assignments.borrow_and_update().clone()),
            Ok(()) = definition.changed() => {
                // The partitions must check the source that the file names now.
                host.streams.borrow_mut().clear();
                host.idle.borrow_mut().clear();
                host.configs.replace(None);
                host.brokers.borrow_mut().clear();
                fetcher.start_over();
            }
            _ = reports.tick() => {
                let streams = fetcher.streams().collect_set();
                host.streams.borrow_mut().retain(|id, _| streams.contains(id));
                report(&mirror, &fetcher, &mut failed, mirror.node.sources().host.now());
            }
            () = sleep(wait), if wait < REPORT_INTERVAL => {}
        }
    }
}

/// Passes the fetcher's progress to the monitor, and logs the partitions that were not among `failed`.
fn report(mirror: &Mirror, fetcher: &Fetcher, failed: &mut BTreeSet<PartitionId>, now: Now) {
    let known = std::mem::take(failed);
    let partitions = fetcher.statuses(now).map(|status: PartitionStatus| {
        let topic = status.topic;
        let partition = status.id.partition;
        if let Some(failure) = &status.failure {
            failed.insert(status.id);
            if !known.contains(&status.id) {
                let mirror = &mirror.name;
                let reason = &failure.detail;
                tracing::error!(mirror, %topic, partition, reason, "mirrored partition has failed; its records are kept");
            }
        }

        let lag_ms =
            status.complete_at.map(|at| if status.is_caught_up { 0 } else { (now.wall.0 - at.0).max(0) });
        MirrorPartition {
            topic,
            partition,
            committed_end: status.committed_end.map(|offset| offset.0),
            source_end: status.source_end.map(|offset| offset.0),
            lag_seconds: lag_ms.map(|ms| ms as f64 / 1e3),
            is_caught_up: status.is_caught_up,
            has_open_transaction: status.has_open_transaction,
            failure: status.failure.map(|failure| MirrorFailure {
                reason: failure.detail,
                is_skippable: failure.kind.is_skippable(),
            }),
            error: status.error,
        }
    });
    let partitions: Arc<[_]> = partitions.collect();
    let holds = fetcher.cleanup_holds(now.mono).map(|(topic, reason)| (topic.to_owned(), reason.to_owned()));
    let holds = holds.collect_map();

    mirror.report(|progress| {
        progress.cleanup_holds = holds;
        progress.partitions = partitions;
        progress.fetched_bytes = fetcher.fetched_size();
        progress.definition_error = mirror.definition.borrow().as_ref().err().cloned();
        progress.imports_schemas = mirror.definition().is_ok_and(|file| file.registry.is_some());
    });
}

impl Host<'_> {
    async fn perform(&self, call: Call) -> Result<Reply, CallError> {
        let node = &self.mirror.node;
        let group = || group_id(&self.mirror.name);
        let result = match call {
            Call::Load(request) => node.call_coordinator(&group(), &request).await.map(Reply::Load),
            Call::Save(request) => node.call_coordinator(&group(), &request).await.map(Reply::Save),
            Call::Shard(operations) => self.operate(operations).await.map(Reply::Shard),
            Call::Metadata(request) => self.call_source(None, &request).await.map(|response| {
                let brokers = response.brokers.iter().take(ottla_mirror::BROKERS_MAX);
                let addresses = brokers
                    .filter_map(|broker| Some(Address::new(&*broker.host, broker.port.try_into().ok()?)));
                self.brokers.replace(addresses.collect());
                Reply::Metadata(response)
            }),
            Call::Configs(request) => self.read_configs(&request).await.map(Reply::Configs),
            Call::Audit(audit) => self.audit(audit).await.map(Reply::Audit),
            Call::EpochEnds(broker, request) => {
                self.call_source(Some(broker), &request).await.map(Reply::EpochEnds)
            }
            Call::Offsets(broker, request) => {
                self.call_source(Some(broker), &request).await.map(Reply::Offsets)
            }
            Call::Fetch { stream, request, version_max, response_size_max } => {
                self.fetch(stream, &request, version_max, response_size_max).await.map(Reply::Fetch)
            }
        };
        result.map_err(|error| match error.downcast_ref() {
            Some(RequestError::Closed(CloseReason::TooLarge { .. })) => CallError::TooLarge,
            _ => CallError::Failed(describe(&error)),
        })
    }

    /// Sends a request to a broker of the source, or to any.
    async fn call_source<R: Request>(
        &self,
        broker: Option<Endpoint>,
        request: &R,
    ) -> anyhow::Result<R::Response> {
        let definition = self.mirror.definition()?;
        let _turn = self.checks.acquire().await?;

        let known = self.idle.borrow_mut().remove(&broker).filter(|connection| !connection.is_closed());
        let connection = match (known, &broker) {
            (Some(connection), _) => connection,
            (None, Some(broker)) => {
                Connection::connect(&address(broker), definition.options.connection.clone()).await?
            }
            (None, None) => self.connect_to_any().await?,
        };
        let response = connection.send(request).await?;

        let mut idle = self.idle.borrow_mut();

        // A connection to any broker is not kept: a broker that is cut off from its cluster would return the
        // same stale metadata forever. No connection is kept if the mirror's definition has changed during
        // the call, because it may lead to the former source.
        if broker.is_some() && idle.len() < CHECKS_MAX && self.mirror.definition()? == definition {
            idle.insert(broker, connection);
        }
        Ok(response)
    }

    /// Connects to the next of the source's addresses.
    async fn connect_to_any(&self) -> anyhow::Result<Connection> {
        let definition = self.mirror.definition()?;
        let addresses = [&definition.addresses[..], &self.brokers.borrow()].concat();
        let index = self.attempt_count.replace(self.attempt_count.get() + 1) % addresses.len();
        Ok(Connection::connect(&addresses[index], definition.options.connection.clone()).await?)
    }

    /// Reads the source's configs. It stays with a broker that responds, because each attempt at a dead
    /// address ends the cleanup leases.
    async fn read_configs(
        &self,
        request: &DescribeConfigsRequest,
    ) -> anyhow::Result<DescribeConfigsResponse> {
        let definition = self.mirror.definition()?;
        let connection = match self.configs.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.connect_to_any().await?,
        };

        let response = connection.send(request).await?;
        if self.mirror.definition()? == definition {
            self.configs.replace(Some(connection));
        }
        Ok(response)
    }

    async fn fetch(
        &self,
        stream: StreamId,
        request: &FetchRequest,
        version_max: i16,
        response_size_max: usize,
    ) -> anyhow::Result<FetchResponse> {
        let definition = self.mirror.definition()?;
        let known = self.streams.borrow_mut().remove(&stream);

        // A closed connection is used too, so that the call fails, as `Call::Fetch` requires. Only another
        // size limit replaces a connection.
        let is_kept = |connection: &Connection| {
            connection.is_closed() || connection.options().response_size_max == response_size_max
        };
        let connection = match known.filter(is_kept) {
            Some(connection) => connection,
            None => {
                let options =
                    ConnectionOptions { response_size_max, ..definition.options.connection.clone() };
                Connection::connect(&address(&stream.endpoint), options).await?
            }
        };

        // From version 9 on, the source checks the leader epoch.
        let version = connection.versions().pick_within::<FetchRequest>(9, version_max)?;
        let response = connection
            .enqueue(request, version, connection.options().request_timeout)
            .await?
            .response()
            .await?;

        if self.mirror.definition()? == definition {
            self.streams.borrow_mut().insert(stream, connection);
        }
        Ok(response)
    }

    /// Performs one step of an audit.
    async fn audit(&self, mut audit: Box<Audit>) -> anyhow::Result<Box<Audit>> {
        let node = &self.mirror.node;
        let topic = Arc::clone(&audit.assignment().topic);
        let AuditRequest { stream, request, version_max } = audit.request();
        let response = if let Some(stream) = stream {
            self.fetch(stream, &request, version_max, Audit::SIZE_MAX).await?
        } else {
            let partition = TopicPartition::new(&*topic, audit.assignment().id.partition);
            let client = node.client().await?;
            // The client may know an earlier leader.
            client.refresh(&[&*topic], AutoCreate::Forbidden).await?;
            verify::connect(&client, &partition).await?.send(&request).await?
        };

        let reader = node.sources().budgets.record_reader(&Tenant::Topic(topic), Audit::SIZE_MAX);
        let _turn = self.jobs.acquire().await?;
        let step = move || audit.on_response(&response, &reader).map(|()| audit);
        tokio::task::spawn_blocking(step).await?.map_err(anyhow::Error::msg)
    }

    /// Performs the operations, and adds each [`Operation::remote_batch`] to its result.
    async fn operate(
        &self,
        operations: Vec<Operation>,
    ) -> anyhow::Result<Vec<Result<MirrorPosition, ShardError>>> {
        let wanted: Vec<_> = operations.iter().map(Operation::remote_batch).collect();
        let mut results = self.call_shards(operations).await?;

        // The mirror's other partitions wait meanwhile, so a slow store must not take a timeout for each.
        let mut has_failed = false;
        for (id, result) in wanted.into_iter().zip(&mut results) {
            let (Some(id), Ok(position)) = (id, &mut *result) else { continue };
            if position.last_batch.is_some() || position.log_start == position.log_end {
                continue;
            }

            if !has_failed {
                position.last_batch =
                    verify::local_batch(self.mirror, id, position.log_end.plus(-1)).await.ok();
            }
            if position.last_batch.is_none() {
                has_failed = true;
                *result = Err(ShardError::Rejected(ErrorCode::OFFSET_NOT_AVAILABLE));
            }
        }
        Ok(results)
    }

    /// Validates the operations, and passes them to their shards. It waits without a timeout, because a late
    /// operation must not overlap the next one of its partition.
    async fn call_shards(
        &self,
        operations: Vec<Operation>,
    ) -> anyhow::Result<Vec<Result<MirrorPosition, ShardError>>> {
        let is_quick = operations.iter().map(Operation::size).sum::<usize>() <= INLINE_SIZE_MAX
            && !operations.iter().any(Operation::is_compressed);
        let prepare = move || operations.into_iter().map(Operation::prepare).collect::<Vec<_>>();
        let prepared = if is_quick {
            prepare()
        } else {
            let _turn = self.jobs.acquire().await?;
            tokio::task::spawn_blocking(prepare).await?
        };

        let sources = self.mirror.node.sources();
        let mut results = Vec::new();
        let image = sources.image();
        let mut by_shard = BTreeMap::<_, Vec<(usize, MirrorRequest)>>::new();
        for request in prepared {
            let request = match request {
                Ok(request) => request,
                Err(invalid) => {
                    results.push(Err(invalid));
                    continue;
                }
            };
            if let Some(topic) = image.topics.by_id(request.partition.topic_id) {
                let shard = sources.shard_of(&topic.name, request.partition.partition);
                by_shard.entry(shard).or_default().push((results.len(), request));
            }

            // This error remains if the topic is gone, or if the shard returns no result.
            results.push(Err(ShardError::Rejected(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
        }

        let calls = by_shard.into_iter().map(|(shard, requests)| async move {
            let (indexes, requests): (Vec<usize>, Vec<MirrorRequest>) = requests.into_iter().unzip();
            let results = sources.shard(shard).mirror(requests).await.unwrap_or_default();
            indexes.into_iter().zip(results)
        });
        for (index, result) in join_all(calls).await.into_iter().flatten() {
            results[index] = result.map_err(ShardError::Rejected);
        }
        Ok(results)
    }
}

fn address(broker: &Endpoint) -> Address {
    Address::new(&*broker.host, broker.port)
}
