//! The schema registry of a broker (docs/design/schemas.md#registry).
//!
//! ```text
//! HTTP, OttlaQuery ──► Service::call ──► decide ──► writer ──► _schemas
//!                                          ▲                      │
//! Produce ──► SharedRegistry::check ──► Snapshot ◄── reader ◄─────┘
//! ```
//! It reads nothing until its first use, unless the node has started on a copied directory.

mod audit;
mod copied_directory;
mod reader;
mod writer;

use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_broker::recovery_gaps::recovery_count;
use ottla_metadata::inventory::StateKind;
use ottla_registry::turns::{self, Turns};
use ottla_registry::validation;
use ottla_registry::workers::{WorkerPool, Workers};
use ottla_reports::report::{RegistryReport, TakenPort};
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use ottla_broker::schemas::{Refresh, SchemaValidator};
use ottla_client::{BoxFuture, Client};
use ottla_metadata::authorizer;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::config::schemas::{SchemaRules, ValidationLevel, Verdict};
use ottla_monitor::{Monitor, Route};
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::record::RecordView;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_registry::Registry;
use ottla_registry::api::{self, ApiError, Caller, Code, Decision, Needs, Request, Response, StartOnCopy};
use ottla_registry::record::Record;
use ottla_registry::state::State;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::audit::PendingEvents;
use super::{Context, Definition};
use crate::http::{Api, ApiRequest, Listener, RequestMemory, Requester};

pub(super) const SERVICE: Definition = Definition {
    name: "registry",
    state: &[StateKind::Schemas, StateKind::SchemaSettings],
    has_role: |sources| sources.inter_broker_address.is_some(),
    run: |context| Box::pin(run(context)),
};

/// The client id of the registry's connections, and of the quota of its writes for a user.
const CLIENT_ID: &str = "ottla-registry";
/// The HTTP status of a request that the ACLs deny.
const DENIED_STATUS: u16 = 403;
/// Maximum time for one request. It is below the timeout of a query.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Time after which a read uses the schemas that the node has, although there may be newer ones.
const STALE_READ_AFTER: Duration = Duration::from_secs(2);
/// Time after which a request starts no call to a worker. The last call then still ends within
/// [`CALL_TIMEOUT`].
const WORKERS_TIMEOUT: Duration = Duration::from_millis(5_500);
/// Maximum number of requests that are decided at once. Each is of another tenant, and may wait for a worker.
const JOB_COUNT_MAX: usize = 8;

/// The part of the registry that other threads use.
pub struct SharedRegistry {
    /// The schema workers of the node. The HTTP producer and the console use them too.
    pub workers: WorkerPool,
    /// `None` until the topic has been read.
    snapshot: ArcSwapOption<Snapshot>,
    /// The last refresh that was requested.
    requested: watch::Sender<Refresh>,
    /// The last refresh that has finished. It is never above `requested`.
    finished: watch::Sender<Refresh>,
    /// The queue of requests from other threads. `memory` bounds it.
    call_sender: mpsc::UnboundedSender<Call>,
    /// The running service holds this lock.
    call_receiver: tokio::sync::Mutex<mpsc::UnboundedReceiver<Call>>,
    memory: RequestMemory,
    /// The registry of `ottla.registry.external.url`.
    external: Option<Registry>,
    /// The error for every request, if this node never runs the service.
    rejection: Option<ApiError>,
    report: Mutex<RegistryReport>,
    pub(super) produced_count: AtomicU64,
    pub(super) listener: Option<Arc<dyn Listener>>,
    pub(super) rest_listener: Option<Arc<dyn Listener>>,
}

/// The state after a prefix of the topic.
#[derive(Clone)]
struct Snapshot {
    state: State,
    /// `None` if the topic does not exist.
    topic_id: Option<TopicId>,
    end: Offset,
    /// The epoch of the last leader that has confirmed that its log has this prefix.
    leader_epoch: LeaderEpoch,
}

/// A request from another thread.
struct Call {
    request: Request,
    requester: Requester,
    /// The memory of the request, which is returned with the response and then covers that.
    reserved: Reservation,
    reply: oneshot::Sender<(Response, Reservation)>,
}

/// A function that binds a listener, given its name, its address, and whether that is only a default.
type BindListener<'a> = dyn Fn(&'static str, &str, bool) -> anyhow::Result<Arc<dyn Listener>> + 'a;

impl SharedRegistry {
    /// Binds the listeners of a broker. The registry's gets a free port if it `is_default` and is taken.
    ///
    /// Errors: a listener cannot be bound, or the external registry's settings are invalid.
    pub fn bind(
        config: &BrokerConfig,
        is_default: bool,
        bind_listener: &BindListener<'_>,
        workers: WorkerPool,
    ) -> anyhow::Result<Arc<Self>> {
        let own = &config.registry;
        let is_broker = config.node.roles.broker;
        let bind = |name, address: &Option<String>, is_default| match address {
            Some(address) if is_broker => bind_listener(name, address, is_default).map(Some),
            _ => Ok(None),
        };

        let ca_file = own.external_ca_file.as_ref().map(std::path::Path::new);
        let external = own.external_url.as_ref().map(|url| Registry::at_url(&url.0, ca_file)).transpose();
        let external = external.map_err(|error| anyhow::anyhow!("ottla.registry.external.url: {error}"))?;

        let rejection = if is_broker {
            config.node.is_in_safe_mode.then(|| crate::safe_mode::rejection(config))
        } else {
            Some(Code::Forwarding.error("this node is only a controller; use a broker"))
        };

        let (sender, receiver) = mpsc::unbounded_channel();
        Ok(Arc::new(Self {
            workers,
            snapshot: ArcSwapOption::empty(),
            requested: watch::Sender::default(),
            finished: watch::Sender::default(),
            call_sender: sender,
            call_receiver: receiver.into(),
            memory: RequestMemory::new(config),
            rejection,
            report: Mutex::default(),
            produced_count: AtomicU64::new(0),
            // The REST listener is bound first, because it may have been given the registry's default port.
            rest_listener: bind("rest", &own.rest_listener, false)?,
            listener: if external.is_some() && is_default {
                None
            } else {
                bind("registry", &own.listener, is_default)?
            },
            external,
        }))
    }

    /// Returns the listeners that are bound.
    pub fn listeners(&self) -> impl Iterator<Item = &dyn Listener> {
        self.listener.iter().chain(&self.rest_listener).map(|listener| &**listener)
    }

    /// Passes a request to the registry's thread.
    pub fn call(&self, request: Request, requester: Requester) -> BoxFuture<'static, Response> {
        let (reply, response) = oneshot::channel();
        let admitted = match &self.rejection {
            None => self.memory.admit(&requester, request.path.len() + request.body.len()),
            Some(error) => Err(error.clone()),
        };
        let sent = admitted
            .map(|reserved| drop(self.call_sender.send(Call { request, requester, reserved, reply })));

        Box::pin(async move {
            if let Err(error) = sent {
                return Response::from(error);
            }
            match response.await {
                Ok((response, _reserved)) => response,
                Err(_) => Response::from(Code::Store.error("the node is stopping")),
            }
        })
    }

    /// Returns the highest schema id that this node has read, or `None` if it has read none, or the registry
    /// is external.
    pub(crate) fn highest_id(&self) -> Option<i32> {
        if self.external.is_some() {
            return None;
        }
        self.snapshot.load().as_ref().map(|snapshot| snapshot.state.highest_id_anywhere())
    }

    /// Returns the state for the metrics and the findings.
    pub fn report(&self) -> RegistryReport {
        let mut report = RegistryReport {
            produced_count: self.produced_count.load(Ordering::Relaxed),
            workers: self.workers.report(),
            ..self.lock_report().clone()
        };

        if let Some(snapshot) = &*self.snapshot.load() {
            report.version_count = snapshot.state.version_count();
            report.memory_bytes = snapshot.state.memory();
        }
        if let Some(listener) = &self.listener
            && let Some(address) = listener.taken_address()
        {
            report.taken_port = Some(TakenPort { address: address.to_owned(), actual_url: listener.url() });
        }
        for listener in self.listeners() {
            report.responses.extend(
                listener.responses().into_iter().map(|(class, count)| ((listener.name(), class), count)),
            );
        }
        report
    }

    fn lock_report(&self) -> MutexGuard<'_, RegistryReport> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SharedRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedRegistry").finish_non_exhaustive()
    }
}

impl SchemaValidator for SharedRegistry {
    fn check(
        &self,
        rules: &SchemaRules,
        records: &mut dyn Iterator<Item = RecordView<'_>>,
        tenant: &Tenant,
    ) -> Verdict {
        let snapshot = self.snapshot.load();
        let empty = State::default();
        let state = snapshot.as_ref().map_or(&empty, |snapshot| &snapshot.state);

        validation::check(state, rules, records, &|| Workers::new(&self.workers, tenant.clone()))
    }

    fn refresh(&self) -> Refresh {
        let mut own = Refresh::default();
        self.requested.send_modify(|last| {
            last.0 += 1;
            own = *last;
        });
        own
    }

    fn has_finished(&self, refresh: Refresh) -> bool {
        *self.finished.borrow() >= refresh
    }
}

/// The state of the registry's thread.
struct Service {
    monitor: Arc<Monitor>,
    shared: Arc<SharedRegistry>,
    /// Notified with each new snapshot.
    published: watch::Sender<()>,
    /// The clients for the long polls and for everything else, with the route that they were opened on.
    clients: tokio::sync::Mutex<Option<(Route, [Client; 2])>>,
    jobs: Turns,
    /// One write at a time, so that those of this node do not conflict.
    writes: Turns,
    producer: Mutex<Option<writer::Producer>>,
    /// `ottla.registry.memory.max.bytes`, with the image that it is from.
    memory_max: Mutex<(std::sync::Weak<ottla_metadata::image::MetadataImage>, usize)>,
}

async fn run(Context { monitor, registry, connection_count_max, .. }: Context) {
    let service = Arc::new(Service {
        memory_max: Mutex::new((Default::default(), monitor.sources.config.registry.memory_max)),
        monitor: Arc::clone(&monitor),
        shared: Arc::clone(&registry),
        published: watch::Sender::default(),
        clients: Default::default(),
        jobs: Turns::new(JOB_COUNT_MAX),
        writes: Turns::new(1),
        producer: Mutex::default(),
    });

    let serving = async {
        match registry.listener.clone() {
            Some(listener) => listener.serve(Arc::clone(&service) as _, monitor, connection_count_max).await,
            None => std::future::pending().await,
        }
    };
    let Err(error) = tokio::select! {
        result = serving => result,
        never = service.follow() => Ok(never),
        never = service.serve_refreshes() => Ok(never),
        never = service.serve_calls() => Ok(never),
        never = service.skip_ids_of_copy() => Ok(never),
    };
    tracing::warn!(%error, "failed to serve the schema registry; retrying");
}

impl Service {
    async fn serve_calls(self: &Arc<Self>) -> Infallible {
        let mut calls = self.shared.call_receiver.lock().await;
        let mut running = JoinSet::new();
        loop {
            let Some(Call { request, requester, mut reserved, reply }) = calls.recv().await else { continue };
            let service = Arc::clone(self);
            running.spawn(async move {
                let response = service.call(request, requester, &mut reserved).await;
                drop(reply.send((response, reserved)));
            });
            while running.try_join_next().is_some() {}
        }
    }

    /// Returns the response to a request, for which it makes room in `reserved`.
    async fn call(
        self: &Arc<Self>,
        request: Request,
        requester: Requester,
        reserved: &mut Reservation,
    ) -> Response {
        // A response that is too large for the memory can be replaced by an error only if the client can
        // repeat the request with the same result. That holds for all but a deletion, even for a
        // registration.
        let is_refusable = request.method != "DELETE";

        let call = Arc::new((request, requester));
        let result = timeout(CALL_TIMEOUT, self.respond(Arc::clone(&call))).await;
        let timed_out = || {
            let cause = self
                .shared
                .lock_report()
                .read_error
                .clone()
                .unwrap_or_else(|| "see `ottla diagnose`".to_owned());
            Code::Timeout
                .error(format!("The operation timed out, and a change may still take effect: {cause}"))
        };
        let response = result.unwrap_or_else(|_| Err(timed_out())).unwrap_or_else(Response::from);

        if response.status == DENIED_STATUS {
            let (request, requester) = &*call;
            audit::record_denial(&self.monitor.sources, request, requester);
        }

        let size = response.body.len();
        if is_refusable && size > RequestMemory::BASE_SIZE {
            return self.shared.memory.grow(reserved, size).map_or_else(Response::from, |()| response);
        }
        reserved.resize(size.max(reserved.amount()));
        response
    }

    /// Decides a request, and writes its records. A write succeeds only if the topic still ends where the
    /// snapshot of its decision does, so the request is decided again after each conflict.
    async fn respond(self: &Arc<Self>, call: Arc<(Request, Requester)>) -> Result<Response, ApiError> {
        let (request, requester) = &*call;
        if let Some(external) = &self.shared.external {
            let check_read =
                |subject: &str| self.as_caller(requester, |caller| caller.check_describe(subject));
            let _turn = self.jobs.take(&requester.tenant).await;
            return api::external::read(external, request, &check_read).await;
        }

        let needs = api::needs(request);
        let workers =
            Workers::new(&self.shared.workers, requester.tenant.clone()).with_timeout(WORKERS_TIMEOUT);
        let job = |snapshot: &Arc<Snapshot>, workers: Workers| {
            let service = Arc::clone(self);
            let snapshot = Arc::clone(snapshot);
            let call = Arc::clone(&call);
            move || {
                service.as_caller(&call.1, |caller| api::decide(&snapshot.state, &call.0, caller, &workers))
            }
        };
        let decide = async |snapshot: &Arc<Snapshot>| match needs {
            Needs::Nothing | Needs::Index => Ok(job(snapshot, workers.clone())()),
            Needs::AnyState | Needs::CurrentState => {
                self.jobs.run(&requester.tenant, job(snapshot, workers.clone())).await
            }
        };

        if needs == Needs::Nothing {
            return Ok(self
                .as_caller(requester, |caller| api::decide(&State::default(), request, caller, &workers))
                .response);
        }

        // The future does nothing until it is polled, so a request that the known state answers causes no
        // refresh. One that needs the current state waits for it, but only until `STALE_READ_AFTER`.
        let mut refreshing = std::pin::pin!(self.refreshed());
        let known = self.shared.snapshot.load_full();
        let mut snapshot = match needs {
            Needs::CurrentState => timeout(STALE_READ_AFTER, &mut refreshing).await.ok(),
            _ => None,
        };

        if snapshot.is_none()
            && let Some(known) = known
        {
            // An older state can confirm that something exists, but not that it is missing.
            let Decision { response, records, is_fallback } = decide(&known).await?;
            if response.status == 200 && records.is_empty() {
                // A fallback is a response from another subject, such as one of the same name in another
                // context, because the requested subject lacks the schema. A newer state may have it, so the
                // request waits for a refresh, unless it has done so above.
                if is_fallback && needs != Needs::CurrentState {
                    snapshot = timeout(STALE_READ_AFTER, &mut refreshing).await.ok();
                }
                if snapshot.is_none() {
                    return Ok(response);
                }
            }
        }

        // An error or a write must be decided on the current state, however long the refresh takes.
        let mut snapshot = match snapshot.take() {
            Some(snapshot) => snapshot,
            None => refreshing.await,
        };
        let mut decision = decide(&snapshot).await?;
        if decision.records.is_empty() {
            return Ok(decision.response);
        }

        // The request is charged once, however often it is decided again.
        let mut turn = Arc::new(self.writes.take(&requester.tenant).await);
        self.charge(requester, &decision.records)?;
        loop {
            let latest = self.shared.snapshot.load_full().unwrap_or_else(|| Arc::clone(&snapshot));
            if !Arc::ptr_eq(&latest, &snapshot) {
                // Another write has come first, so the request is decided again. All other writers wait for
                // this turn, so that decision must not wait for a worker. The workers' earlier results
                // suffice, unless the subject itself has changed.
                let without_calls = workers.with_timeout(Duration::ZERO);
                decision = turns::run_in(Arc::clone(&turn), job(&latest, without_calls)).await?;
                snapshot = latest;

                // The decision needs a worker after all, so it gives up the turn meanwhile.
                if decision.response.status == Code::Unavailable as u16 {
                    drop(turn);
                    decision = decide(&snapshot).await?;
                    if decision.records.is_empty() {
                        return Ok(decision.response);
                    }
                    turn = Arc::new(self.writes.take(&requester.tenant).await);
                    continue;
                }
            }

            if decision.records.is_empty()
                || self.write_audited(requester, &snapshot, &decision.records).await?
            {
                return Ok(decision.response);
            }
            self.refreshed().await;
        }
    }

    /// Like [`Self::write`], and records the audit events of `requester`.
    async fn write_audited(
        &self,
        requester: &Requester,
        snapshot: &Snapshot,
        records: &[Record],
    ) -> Result<bool, ApiError> {
        let events = PendingEvents::new(&self.monitor.sources, requester, &snapshot.state, records);
        let result = self.write(snapshot, records).await;
        events.finish(matches!(result, Ok(true)));
        result
    }

    /// Runs `work` with the rights of `requester` and the limits of the current metadata image.
    fn as_caller<T>(&self, requester: &Requester, work: impl FnOnce(&Caller<'_>) -> T) -> T {
        let sources = &self.monitor.sources;
        let image = self.monitor.sources.image();
        let memory_max = {
            let mut cached = self.memory_max.lock().unwrap_or_else(PoisonError::into_inner);
            if cached.0.as_ptr() != Arc::as_ptr(&image) {
                let resolved =
                    sources.config_resolver.broker(&image).map(|config| config.registry.memory_max);
                *cached = (Arc::downgrade(&image), resolved.unwrap_or(cached.1));
                self.shared.lock_report().memory_bytes_max = cached.1;
            }
            cached.1
        };

        let config = &sources.config.authorizer;
        let user = Arc::clone(&requester.user);
        let is_node = requester.tenant == Tenant::Cluster;
        let requester = authorizer::Requester { user: &requester.user, address: requester.address };
        let is_allowed = |operation, resource_type, name: &str| {
            !config.is_enabled
                || is_node
                || authorizer::decide(config, &image.acls, requester, operation, resource_type, name)
                    .is_allowed()
        };

        work(&Caller {
            user,
            is_allowed: &is_allowed,
            cluster_id: &sources.cluster_id,
            recovery_count: recovery_count(&image),
            start_on_copy: sources
                .last_start_on_copy
                .map(|time| StartOnCopy { node_id: sources.config.node.id, time }),
            now: sources.host.now().wall,
            memory_max,
            read_only_reason: &|| self.check_cluster(&image).err(),
            validates_payloads: &|topic| {
                let config = EffectiveTopicConfig::of_topic(topic, &image, &sources.config).topic;
                [config.key_schema_validation, config.value_schema_validation]
                    .contains(&ValidationLevel::Payload)
            },
        })
    }

    /// Returns a snapshot with all writes that completed before this call.
    async fn refreshed(&self) -> Arc<Snapshot> {
        let refresh = self.shared.refresh();
        let _ = self.shared.finished.subscribe().wait_for(|finished| *finished >= refresh).await.map(drop);
        self.snapshot_with(|_| true).await
    }

    /// Waits for a snapshot that meets `condition`.
    async fn snapshot_with(&self, condition: impl Fn(&Snapshot) -> bool) -> Arc<Snapshot> {
        let mut published = self.published.subscribe();
        loop {
            if let Some(snapshot) = self.shared.snapshot.load_full().filter(|snapshot| condition(snapshot)) {
                return snapshot;
            }
            let _ = published.changed().await;
        }
    }

    /// Returns the client for long polls, and that for everything else.
    async fn clients(&self) -> anyhow::Result<[Client; 2]> {
        let sources = &self.monitor.sources;
        let mut cached = self.clients.lock().await;
        let route = sources.route();
        if let Some((_, clients)) = cached.as_ref().filter(|(known, _)| *known == route) {
            return Ok(clients.clone());
        }

        let connecting = sources.connect(|options| {
            CLIENT_ID.clone_into(&mut options.connection.client_id);
            options.connection.connect_timeout = Duration::from_secs(2);
            options.api_timeout = CALL_TIMEOUT / 2;
        });
        let client = connecting.await?;
        Ok(cached.insert((route, [client.with_own_connections(), client])).1.clone())
    }
}

impl Api for Service {
    fn memory(&self) -> &RequestMemory {
        &self.shared.memory
    }

    fn body_size_max(&self) -> usize {
        api::BODY_SIZE_MAX
    }

    fn handle<'a>(
        self: Arc<Self>,
        request: ApiRequest,
        reserved: &'a mut Reservation,
    ) -> BoxFuture<'a, (Response, &'static str)> {
        Box::pin(async move {
            let media_type = request.media_type("content-type");
            let is_json =
                matches!(&*media_type, "" | "application/octet-stream") || media_type.ends_with("json");
            let accepted = [api::MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json"];
            let response_type = accepted
                .into_iter()
                .find(|accepted_type| *accepted_type == request.media_type("accept"))
                .unwrap_or(api::MEDIA_TYPE);

            let response = match String::from_utf8(request.body.into()) {
                Ok(body) if is_json || body.is_empty() => {
                    let path = request.head.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
                    self.call(
                        Request { method: request.head.method.to_string(), path, body },
                        request.requester,
                        reserved,
                    )
                    .await
                }
                _ => ApiError {
                    code: 415,
                    message: format!("The body must be UTF-8, with Content-Type: {}", api::MEDIA_TYPE),
                }
                .into(),
            };
            (response, response_type)
        })
    }
}
