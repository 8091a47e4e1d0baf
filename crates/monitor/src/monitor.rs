//! The monitor of a node: it samples the shards at a fixed interval, keeps a bounded history, and responds to
//! queries from that history (docs/design/operations.md#monitor).
//!
//! It runs on its own thread, with the HTTP listener. A query therefore costs a shard only its framing.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use ottla_broker::message::{NodeRequest, NodeResponse};
use ottla_broker::metrics::failures::FailureKey;
use ottla_broker::request::RequestContext;
use ottla_broker::request::response::encode_frame;
use ottla_client::BoxFuture;
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::topic_name::{AUDIT, CONSUMER_OFFSETS, TRANSACTION_STATE};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_query_response::OttlaQueryResponse;
use ottla_reports::report::{
    AnyQuery, BalancerReport, ClientsQuery, EventsQuery, FILTER_SIZE_MAX, GroupsQuery, InternalTopics, Query,
    SourceReply, TopicsQuery,
};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::failures::Failures;
use crate::latency::Latency;
use crate::metrics::{self, Writer};
use crate::queue::QueryReceiver;
use crate::result_size::{RESULT_SIZE_MAX, to_json};
use crate::sources::Sources;
use crate::topic_history::TopicHistory;
use crate::usage_table::UsageTable;
use crate::viewer::Viewer;
use crate::{
    balancer, budgets, clients, connections, events, expiry, fences, groups, logged_errors, mirror_state,
    partitions, probes, queue_state, safe_mode, traffic,
};

/// A function that encodes the response of a service as JSON. It may take long, so it runs on a blocking
/// thread.
type Encoder = Box<dyn FnOnce() -> Result<Vec<u8>, ErrorCode> + Send>;

/// The samples of a node. Each part replaces its own state when it has taken a sample.
pub struct Monitor {
    /// The access to the node.
    pub sources: Sources,
    /// The users of each resource on this node.
    pub usage_table: UsageTable,
    pub(crate) traffic: traffic::Traffic,
    pub(crate) partitions: partitions::Partitions,
    pub(crate) topic_history: TopicHistory,
    pub(crate) groups: groups::Groups,
    pub(crate) latency: Latency,
    pub(crate) clients: clients::Clients,
    failures: Failures,
    pub(crate) queues: queue_state::QueueState,
    pub(crate) mirrors: mirror_state::MirrorState,
    /// The state of the Iceberg tables.
    pub tables: crate::tables::TableState,
    /// The periods that the usage rows cover, and the state of their storage.
    pub usage_history: crate::usage_history::UsageHistory,
    /// The state of the audit log's copier.
    pub audit_copier: crate::audit_copier::CopierStatus,
    /// The state of the service that writes the node's audit queue.
    pub audit_writer: crate::AuditWriterState,
    pub(crate) balancer: Mutex<Option<BalancerReport>>,
    /// Allows one blocking thread to encode the responses of the registry.
    encodings: Semaphore,
}

impl Monitor {
    /// Creates a monitor without samples.
    pub fn new(sources: Sources) -> Arc<Self> {
        Arc::new(Self {
            usage_table: UsageTable::new(&sources.config),
            traffic: traffic::Traffic::new(&sources),
            sources,
            partitions: Default::default(),
            topic_history: Default::default(),
            groups: Default::default(),
            latency: Default::default(),
            clients: Default::default(),
            failures: Failures::default(),
            queues: Default::default(),
            mirrors: Default::default(),
            tables: Default::default(),
            usage_history: Default::default(),
            audit_copier: Default::default(),
            audit_writer: Default::default(),
            balancer: Mutex::default(),
            encodings: Semaphore::new(1),
        })
    }

    /// Counts a client's request that a service has rejected without sending it to a broker. The names in
    /// `key` must have a bounded size.
    pub fn record_failure(&self, key: FailureKey) {
        self.failures.record(key);
    }

    /// Takes samples and responds to `queries`, until the future is dropped.
    pub fn run(self: Arc<Self>, queries: QueryReceiver) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let interval = self.sources.config.monitor.interval;
            let queue_interval = interval.min(queue_state::INTERVAL_MAX);

            // Groups wait for other nodes, which must not delay the samples of this one.
            tokio::join!(
                repeat(interval, async || {
                    self.clients.sample(&self).await;
                }),
                self.sample_replicas(),
                repeat(interval, async || self.groups.sample(&self).await),
                repeat(interval, async || self.failures.sample(&self.sources).await),
                repeat(queue_interval, async || self.queues.sample(&self.sources).await),
                repeat(interval, async || self.sources.host.connection_problems().end_sample()),
                repeat(interval, async || self.clients.check_advertised_addresses(&self.sources).await),
                repeat(expiry::LOG_INTERVAL, async || expiry::log_certificates(&self.sources)),
                self.traffic.run(&self.sources),
                TopicHistory::run(&self),
                Latency::run(&self),
                self.serve(queries),
                self.usage_history.run(&self.sources),
            );
        })
    }

    /// Samples the replicas forever, from the moment at which the node has started.
    async fn sample_replicas(self: &Arc<Self>) {
        while !self.sources.has_started.load(Ordering::Relaxed) {
            tokio::time::sleep(partitions::RESAMPLE_DELAY).await;
        }

        // The history of writes combines the rates and the producers of the same period.
        repeat(self.sources.config.monitor.interval, async || {
            self.partitions.sample(self).await;
            UsageTable::sample(Arc::clone(self)).await;
        })
        .await;
    }

    /// Adds the series that come from the latest samples. It may take long, so it must run on a blocking
    /// thread.
    pub(crate) fn write_sampled_metrics(&self, out: &mut Writer) {
        self.partitions.write_metrics(self, out);
        self.latency.write_metrics(&self.sources, out);
        self.clients.write_metrics(self, out);
        self.sources.host.connection_problems().write_metrics(out);
        expiry::write_metrics(self, out);
        self.queues.write_metrics(self, out);
        self.mirrors.write_metrics(self, out);
        self.tables.write_metrics(&self.sources, out);
        self.usage_table.write_metrics(out);
        // Any client can add series of groups, so they are the first that a full scrape omits.
        self.groups.write_metrics(self, out);
    }

    /// Responds to one query at a time, on another thread, so that a flood of them delays only queries.
    async fn serve(self: &Arc<Self>, mut queries: QueryReceiver) {
        let mut forwarded = JoinSet::new();
        while let Some(query) = queries.recv().await {
            let monitor = Arc::clone(self);
            let shard = query.shard;
            let request = query.request;

            // The result is `Break` with the frame of the response, or `Continue` with a query for a service.
            let responding = tokio::task::spawn_blocking(move || {
                let result = match serde_json::from_slice(&query.body) {
                    Ok(inner) if !monitor.is_served(&inner, shard.0.into()) => {
                        Err(ErrorCode::INVALID_REQUEST)
                    }
                    Ok(inner @ (AnyQuery::Registry(_) | AnyQuery::MirrorSource(_))) => {
                        return ControlFlow::Continue((inner, query));
                    }
                    Ok(inner) => monitor.result_of(&Viewer::new(&monitor.sources, &query.context), &inner),
                    Err(_) => Err(ErrorCode::INVALID_REQUEST),
                };
                ControlFlow::Break(encode_frame(&query.context, &response_of(result)))
            });

            match responding.await.unwrap_or(ControlFlow::Break(None)) {
                ControlFlow::Break(frame) => self.sources.respond(NodeResponse { shard, request, frame }),
                // The services have their own threads and limits, and may wait for other nodes.
                ControlFlow::Continue((inner, NodeRequest { context, .. })) => {
                    let monitor = Arc::clone(self);
                    let call = self.forward(inner, &context);
                    forwarded.spawn(async move {
                        let to_json = call.await;
                        let encode = move || encode_frame(&context, &response_of(to_json()));
                        let _turn = monitor.encodings.acquire().await;
                        let frame = tokio::task::spawn_blocking(encode).await.ok().flatten();
                        monitor.sources.respond(NodeResponse { shard, request, frame });
                    });

                    // Free the tasks that have finished.
                    while forwarded.try_join_next().is_some() {}
                }
            }
        }
    }

    /// Returns `true` unless `query` has arrived on a controller listener, which may be less protected than
    /// those of the clients. It serves only the state of a node that has no other listener.
    fn is_served(&self, query: &AnyQuery, shard_index: usize) -> bool {
        use AnyQuery::{ControlPlane, Events, Node, Scrape};
        match self.sources.config.node.roles.broker {
            true => shard_index < self.sources.shard_count,
            false => matches!(query, Node(_) | ControlPlane(_) | Events(_) | Scrape(_)),
        }
    }

    /// Passes a query to its service. The result is a function that encodes the service's response.
    fn forward(&self, query: AnyQuery, context: &RequestContext) -> BoxFuture<'static, Encoder> {
        fn encoder(result: Result<impl serde::Serialize + Send + 'static, ErrorCode>) -> Encoder {
            Box::new(move || to_json(&result?, RESULT_SIZE_MAX))
        }

        match query {
            AnyQuery::Registry(query) => Box::pin(
                self.sources.host.call_registry(query, context).map(|response| encoder(Ok(response))),
            ),
            AnyQuery::MirrorSource(_) if self.sources.config.node.is_in_safe_mode => {
                let reply = Err::<SourceReply, _>(safe_mode::rejection(self.sources.config.node.id));
                Box::pin(std::future::ready(encoder(Ok(reply))))
            }
            AnyQuery::MirrorSource(query) => {
                Box::pin(self.mirrors.call(&Viewer::new(&self.sources, context), query).map(encoder))
            }
            _ => unreachable!("the monitor answers all other queries itself"),
        }
    }

    fn result_of(self: &Arc<Self>, viewer: &Viewer<'_>, query: &AnyQuery) -> Result<Vec<u8>, ErrorCode> {
        fn json<Q: Query>(_: &Q, result: &Q::Result) -> Result<Vec<u8>, ErrorCode> {
            to_json(result, RESULT_SIZE_MAX)
        }
        let Self { traffic, partitions, groups, clients, .. } = &**self;

        // An empty result of these queries says that nothing is wrong with any replica.
        if matches!(query, AnyQuery::Findings(_) | AnyQuery::CorruptRanges(_)) {
            partitions::Partitions::complete_sample(self);
        }

        match query {
            AnyQuery::Events(EventsQuery { filter, .. })
            | AnyQuery::Topics(TopicsQuery { filter, .. })
            | AnyQuery::Groups(GroupsQuery { filter, .. })
            | AnyQuery::Clients(ClientsQuery { filter, .. })
                if filter.len() > FILTER_SIZE_MAX =>
            {
                Err(ErrorCode::INVALID_REQUEST)
            }

            AnyQuery::Node(query) => json(query, &traffic.node(self, viewer)?),
            AnyQuery::History(query) => json(query, &traffic.history(viewer, query)?),
            // Only nodes may send this query. JSON escapes the quotes of each line.
            AnyQuery::Metrics(_) => {
                to_json(&metrics::cluster::own_lines(self, viewer)?, 2 * metrics::SCRAPE_SIZE_MAX)
            }

            AnyQuery::Scrape(_) => {
                to_json(&metrics::query_scrape(self, viewer)?, 2 * metrics::SCRAPE_SIZE_MAX)
            }
            AnyQuery::ControlPlane(query) => {
                json(query, &probes::control_plane_report(&self.sources, viewer)?)
            }
            AnyQuery::Staleness(query) => json(query, &probes::staleness(&self.sources)),

            AnyQuery::Events(query) => json(query, &events::recent(viewer, query)?),

            AnyQuery::Cluster(query) => json(query, &partitions.cluster(self, viewer)?),
            AnyQuery::Balancer(query) => json(query, &balancer::report(self, viewer)?),
            AnyQuery::Disks(query) => json(query, &partitions.disks(self, viewer)?),
            AnyQuery::Topics(query) => json(query, &partitions.topics(self, viewer, query)?),
            AnyQuery::TopicUsage(query) => json(query, &partitions.usage(self, viewer, query)?),
            AnyQuery::TieredTopics(query) => json(query, &partitions.tiered_topics(viewer)),
            AnyQuery::InternalTopics(query) => json(query, &internal_topics(viewer)),
            AnyQuery::TopicLoad(query) => json(query, &partitions.load(viewer, query)),
            AnyQuery::Writes(query) => json(query, &self.usage_table.writes(&self.sources, viewer, query)?),
            AnyQuery::TopicHistory(query) => json(query, &self.topic_history.report(viewer, query)?),
            AnyQuery::SafeToStop(query) => json(query, &probes::query_safe_to_stop(self, viewer, query)?),
            AnyQuery::Replicas(query) => json(query, &partitions.replicas(self, viewer, query)?),
            AnyQuery::Scrubber(query) => json(query, &partitions.scrubber(&self.sources, viewer)?),
            AnyQuery::CorruptRanges(query) => json(query, &partitions.corrupt_ranges(viewer)),

            AnyQuery::Groups(query) => json(query, &groups.list(viewer, query)),
            AnyQuery::Group(query) => json(query, &groups.describe(viewer, query)),
            AnyQuery::Queues(query) => json(query, &self.queues.report(viewer, query)),
            AnyQuery::LogRanges(query) => json(query, &groups::Groups::log_ranges(self, viewer, query)?),

            AnyQuery::Clients(query) => json(query, &clients.list(viewer, query)?),
            AnyQuery::Failures(query) => json(query, &self.failures.list(viewer, query)?),
            AnyQuery::ConnectionProblems(query) => json(query, &connections::list(&self.sources, viewer)?),
            AnyQuery::Client(query) => json(query, &clients.describe(viewer, query)?),

            AnyQuery::Usage(query) => json(query, &self.usage_history.report(self, viewer, query)?),
            AnyQuery::Mirrors(query) => json(query, &self.mirrors.reports(viewer)?),
            AnyQuery::Tables(query) => json(query, &self.tables.report(&self.sources, viewer, query)),
            AnyQuery::Trash(query) => json(query, &crate::trash::report(&self.sources, viewer, query)),
            AnyQuery::RestoreLosses(query) => {
                json(query, &crate::trash::restore_losses(self, viewer, query)?)
            }

            AnyQuery::Registry(_) | AnyQuery::MirrorSource(_) => Err(ErrorCode::INVALID_REQUEST),

            AnyQuery::Findings(query) => {
                let findings = [
                    partitions.findings(self, viewer),
                    groups.findings(self, viewer),
                    self.latency.findings(self, viewer),
                    self.queues.findings(self, viewer),
                    self.mirrors.findings(self, viewer),
                    self.tables.findings(&self.sources, viewer),
                    clients.findings(self, viewer),
                    self.failures.findings(&self.sources, viewer),
                    connections::findings(self, viewer),
                    expiry::findings(self, viewer),
                    budgets::findings(&self.sources, viewer),
                    self.audit_writer.findings(&self.sources, viewer),
                    balancer::findings(self, viewer),
                    crate::registry::findings(self, viewer),
                    crate::topic_rules::findings(&self.sources, viewer),
                    crate::trash::findings(&self.sources, viewer),
                    self.usage_history.findings(&self.sources, viewer),
                    self.audit_copier.findings(&self.sources, viewer),
                    safe_mode::findings(&self.sources, viewer),
                    crate::clock::findings(&self.sources, viewer),
                    crate::stale_samples::findings(self),
                    fences::findings(&self.sources, viewer),
                    logged_errors::findings(self.sources.config.node.id, viewer, &partitions.latest()),
                ];
                json(query, &findings.concat())
            }
        }
    }
}

fn response_of(result: Result<Vec<u8>, ErrorCode>) -> OttlaQueryResponse {
    match result {
        Ok(result) => OttlaQueryResponse { result: result.into(), ..Default::default() },
        Err(code) => OttlaQueryResponse::from_error(code),
    }
}

/// Calls `sample` at once and then every `interval`, forever. Calls never overlap, and missed ticks are
/// skipped.
pub(crate) async fn repeat(interval: Duration, mut sample: impl AsyncFnMut()) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        sample().await;
    }
}

fn internal_topics(viewer: &Viewer<'_>) -> InternalTopics {
    let exists = |name| viewer.image.topics.by_name(name).is_some();

    InternalTopics {
        has_consumer_offsets: exists(CONSUMER_OFFSETS),
        has_transaction_state: exists(TRANSACTION_STATE),
        has_audit_log: exists(AUDIT),
        may_read_audit_log: viewer.is_allowed(AclOperation::Read, ResourceType::Topic, AUDIT)
            && viewer.check_cluster(AclOperation::Describe).is_ok(),
    }
}
