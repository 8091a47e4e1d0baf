//! The health probes. They need no login, so each is cheap or shares its work with concurrent requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use ottla_broker::node::status::NodeState;
use ottla_metadata::image::SecurityProtocol;
use ottla_monitor::{Monitor, probes};
use ottla_reports::report::{Health, Reason};
use serde_json::json;
use tokio::sync::watch;

/// Time for which a result of `/in-sync` or `/safe-to-stop` is reused. It bounds the scans of the image and
/// the requests to the controller that a flood of probes causes.
const RESULT_TTL: Duration = Duration::from_millis(250);

/// The latest check of a probe. Its channel holds `None` until the check has ended.
type LatestCheck = Mutex<Option<watch::Receiver<Option<(Instant, Health)>>>>;

/// The state of `/in-sync`.
#[derive(Default)]
struct CatchUp {
    latest: LatestCheck,
    /// Set once a check has passed.
    is_complete: AtomicBool,
}

pub(super) fn routes() -> Router<Arc<Monitor>> {
    let catch_up = Arc::new(CatchUp::default());
    let latest = Arc::new(LatestCheck::default());
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/in-sync", get(move |State(monitor)| in_sync(monitor, catch_up)))
        .route("/safe-to-stop", get(move |State(monitor)| safe_to_stop(monitor, latest)))
        .route("/v1/ready", get(strimzi_ready))
        .route("/v1/broker-state", get(strimzi_broker_state))
}

/// Returns the probes of a node that has no monitor yet, because it is joining a cluster or loading the
/// metadata log.
pub(super) fn startup_routes(wait_reason: watch::Receiver<Option<String>>) -> Router {
    let starting = move || {
        let message = wait_reason.borrow().clone().unwrap_or_else(|| "the node is starting".to_owned());
        std::future::ready(respond(Health::from_iter([Reason::new("starting", message)])))
    };
    let state = async || Json(json!({ "brokerState": probes::broker_state(NodeState::Starting) }));
    Router::new()
        .route("/livez", get(async || respond(Health::from_iter([]))))
        .route("/readyz", get(starting.clone()))
        .route("/in-sync", get(starting.clone()))
        .route("/safe-to-stop", get(starting))
        .route("/v1/broker-state", get(state))
}

async fn livez(State(monitor): State<Arc<Monitor>>) -> Response {
    respond(probes::liveness(&monitor.sources))
}

async fn readyz(State(monitor): State<Arc<Monitor>>) -> Response {
    respond(probes::readiness(&monitor.sources))
}

async fn strimzi_ready(State(monitor): State<Arc<Monitor>>) -> Response {
    match probes::readiness(&monitor.sources) {
        Health { is_ok: true, .. } => StatusCode::NO_CONTENT.into_response(),
        health => respond(health),
    }
}

async fn strimzi_broker_state(State(monitor): State<Arc<Monitor>>) -> Response {
    Json(json!({ "brokerState": probes::broker_state(monitor.sources.node_status().state) })).into_response()
}

/// Passes while the node is ready, once it has caught up. A later lag does not count, because under overload
/// it could take all brokers out of service at once.
async fn in_sync(monitor: Arc<Monitor>, state: Arc<CatchUp>) -> Response {
    let readiness = probes::readiness(&monitor.sources);
    if !readiness.is_ok || state.is_complete.load(Ordering::Relaxed) {
        return respond(readiness);
    }

    let health = shared(&state.latest, on_blocking_thread(move || probes::catch_up(&monitor.sources))).await;
    state.is_complete.fetch_or(health.is_ok, Ordering::Relaxed);
    respond(health)
}

async fn safe_to_stop(monitor: Arc<Monitor>, latest: Arc<LatestCheck>) -> Response {
    let check = async move {
        let quorum = probes::describe_quorum(&monitor.sources).await;
        let decide = move || {
            let config = &monitor.sources.config;
            let quorum = quorum.as_ref().map_err(String::as_str);
            let may_name = !is_secured(&monitor);
            probes::safety_of_stop(&monitor, config.node.id, quorum, &|_| may_name)
        };
        on_blocking_thread(decide).await
    };
    respond(shared(&latest, check).await)
}

/// Returns the result of `latest` if that check is running or recent, and otherwise that of `check`.
async fn shared(latest: &LatestCheck, check: impl Future<Output = Health> + Send + 'static) -> Health {
    let mut receiver = {
        let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|check| {
            check.borrow().as_ref().is_some_and(|(ended_at, _)| ended_at.elapsed() > RESULT_TTL)
        });
        latest.get_or_insert_with(|| start_check(check)).clone()
    };

    let result = receiver.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
    result.map_or_else(stopping, |(_, health)| health)
}

/// Starts a check as a task of its own, so that clients that disconnect cannot make it start over.
fn start_check(
    check: impl Future<Output = Health> + Send + 'static,
) -> watch::Receiver<Option<(Instant, Health)>> {
    let (sender, receiver) = watch::channel(None);
    tokio::spawn(async move {
        let health = check.await;
        sender.send_replace(Some((Instant::now(), health)));
    });
    receiver
}

async fn on_blocking_thread(check: impl FnOnce() -> Health + Send + 'static) -> Health {
    tokio::task::spawn_blocking(check).await.unwrap_or_else(|_| stopping())
}

/// Returns `true` if clients may need a login or an ACL to see the names of topics. A controller has no
/// client listeners, so those of the brokers count too.
fn is_secured(monitor: &Monitor) -> bool {
    let config = &monitor.sources.config;
    let image = monitor.sources.image();
    let own = config.node.listeners.iter().map(|listener| listener.security_protocol);
    let endpoints = image.cluster.brokers.values().flat_map(|broker| &broker.endpoints);
    let mut protocols = own.chain(endpoints.map(|endpoint| endpoint.security_protocol));
    config.authorizer.is_enabled || protocols.any(|protocol| protocol != SecurityProtocol::PLAINTEXT)
}

fn stopping() -> Health {
    Health::from_iter([Reason::new("stopping", "the node is shutting down")])
}

fn respond(health: Health) -> Response {
    let status = if health.is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(health)).into_response()
}
