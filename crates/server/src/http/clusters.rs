//! The console's connections to the cluster: one client for each user and address.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::{ClientOptions, Impersonation};
use ottla_console::{Cluster, HttpError};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

use crate::monitor::route::Route;
use crate::monitor::sources::Sources;

/// Maximum number of cached clients. Each has up to one connection to every broker.
const CLIENTS_MAX: usize = 32;
/// Time after which an unused client is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Age at which a client is replaced, because its metadata cache only grows.
const LIFETIME: Duration = Duration::from_secs(600);
/// Maximum time to connect to one broker.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for one call of the client, including its retries.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// The cached clients, by the user for which they act. A request keeps its client if that is evicted.
#[derive(Default)]
pub(super) struct Clusters(Mutex<BTreeMap<Option<Impersonation>, Entry>>);

struct Entry {
    /// Empty until a connection attempt succeeds. Concurrent requests share the attempt.
    cluster: Arc<OnceCell<Cluster>>,
    route: Route,
    created_at: Instant,
    used_at: Instant,
}

impl Clusters {
    /// Returns the cluster with the rights of `user`, or with those of this node if that is `None`.
    ///
    /// Errors: no broker is reachable.
    pub async fn get(&self, sources: &Sources, user: Option<Impersonation>) -> Result<Cluster, HttpError> {
        let cell = self.cell(user.clone(), sources.route());
        let connect =
            || async { sources.connect(|options| configure(options, user)).await.map(Cluster::new) };
        let reason = match timeout(REQUEST_TIMEOUT, cell.get_or_try_init(connect)).await {
            Ok(Ok(cluster)) => return Ok(cluster.clone()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {REQUEST_TIMEOUT:?}"),
        };
        let message = match sources.config.node.roles.broker {
            true => format!("the console cannot reach the cluster: {reason}"),
            false => format!(
                "this node is only a controller, and cannot reach the brokers ({reason}); open the console \
                 of a broker instead"
            ),
        };
        Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    /// Closes idle clients, until the future is dropped.
    pub async fn close_idle(&self) -> Infallible {
        loop {
            sleep(IDLE_TIMEOUT / 2).await;
            self.entries().retain(|_, entry| entry.used_at.elapsed() < IDLE_TIMEOUT);
        }
    }

    fn cell(&self, user: Option<Impersonation>, route: Route) -> Arc<OnceCell<Cluster>> {
        let (mut entries, now) = (self.entries(), Instant::now());
        let current = entries.remove(&user).filter(|it| it.route == route && now < it.created_at + LIFETIME);
        if entries.len() >= CLIENTS_MAX
            && let Some((oldest, _)) = entries.iter().min_by_key(|(_, entry)| entry.used_at)
        {
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }
        let (cluster, created_at) = current.map_or((Arc::default(), now), |it| (it.cluster, it.created_at));
        entries.insert(user, Entry { cluster: Arc::clone(&cluster), route, created_at, used_at: now });
        cluster
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Option<Impersonation>, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn configure(options: &mut ClientOptions, user: Option<Impersonation>) {
    options.connection.client_id = "ottla-console".to_owned();
    options.connection.impersonate = user;
    options.connection.connect_timeout = CONNECT_TIMEOUT;
    options.connection.request_timeout = REQUEST_TIMEOUT;
    options.api_timeout = API_TIMEOUT;
    // A page for a topic that does not exist must not take seconds.
    options.unknown_topic_wait = Duration::from_millis(500);
}
