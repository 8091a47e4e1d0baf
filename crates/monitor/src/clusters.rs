//! The connections of the console or the HTTP producer to the cluster: one client for each user and address.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_client::{BoxFuture, ClientOptions, Impersonation};
use ottla_protocol::budget::{Budget, Tenant};
use ottla_reports::Cluster;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

use crate::{Route, Sources};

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

/// Failure to connect to any broker. Its text is meant for the user of an HTTP request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(String);

/// The cached clients, by the user for which they act. A request keeps its client if that is evicted.
///
/// `S` is the state that the caller keeps for each user, such as the console's latest diagnosis.
pub struct Clusters<S = ()> {
    entries: Mutex<BTreeMap<Option<Impersonation>, Entry<S>>>,
    client_id: &'static str,
    /// Maximum number of clients. Each has up to one connection to every broker.
    count_max: usize,
    /// Bytes of the large responses of all clients. A fetch returns a whole batch, whatever size it asks for.
    responses: Budget,
}

struct Entry<S> {
    /// Empty until a connection attempt succeeds. Concurrent requests share the attempt.
    cluster: Arc<OnceCell<Cluster>>,
    state: S,
    route: Route,
    created_at: Instant,
    used_at: Instant,
}

impl<S: Clone + Default + Send> Clusters<S> {
    /// Creates an empty cache of at most `count_max` clients, which send `client_id`.
    pub fn new(client_id: &'static str, count_max: usize) -> Self {
        Self { entries: Mutex::default(), client_id, count_max, responses: Budget::default() }
    }

    /// Returns the cluster with the rights of `user`, or with those of this node if that is `None`.
    ///
    /// Errors: no broker is reachable.
    pub fn get<'a>(
        &'a self,
        sources: &'a Sources,
        user: Option<Impersonation>,
    ) -> BoxFuture<'a, Result<Cluster, Unreachable>> {
        Box::pin(async move {
            let cell = self.cell(user.clone(), sources.route());
            let connect = || async {
                let tenant =
                    user.as_ref().map_or(Tenant::Unknown, |user| Tenant::User(Arc::clone(&user.user)));
                let budget = self.responses.of(&tenant);
                let limit = sources.budgets.process_memory.for_responses();

                let connecting = sources.connect(|options| {
                    configure(options, self.client_id, user);
                    options.connection.response_budget = Some((budget, limit));
                });
                connecting.await.map(Cluster::new)
            };

            let reason = match timeout(REQUEST_TIMEOUT, cell.get_or_try_init(connect)).await {
                Ok(Ok(cluster)) => return Ok(cluster.clone()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {REQUEST_TIMEOUT:?}"),
            };

            let message = match sources.config.node.roles.broker {
                true => format!("this node cannot reach the cluster: {reason}"),
                false => format!(
                    "this node is only a controller, and cannot reach the brokers ({reason}); open the console \
                     of a broker instead"
                ),
            };
            Err(Unreachable(message))
        })
    }

    /// Returns the state of `user`, which lives as long as the client from [`Self::get`].
    pub fn state(&self, user: Option<&Impersonation>) -> S {
        self.entries().get(&user.cloned()).map(|entry| entry.state.clone()).unwrap_or_default()
    }

    /// Closes idle clients, until the future is dropped.
    pub async fn close_idle(&self) -> Infallible {
        loop {
            sleep(IDLE_TIMEOUT / 2).await;
            self.entries().retain(|_, entry| entry.used_at.elapsed() < IDLE_TIMEOUT);
        }
    }

    fn cell(&self, user: Option<Impersonation>, route: Route) -> Arc<OnceCell<Cluster>> {
        let mut entries = self.entries();
        let now = Instant::now();

        // The user's entry is taken out first, so that it neither counts toward the limit nor is evicted. It
        // is reused unless the route has changed or its lifetime is over.
        let current =
            entries.remove(&user).filter(|entry| entry.route == route && now < entry.created_at + LIFETIME);
        if entries.len() >= self.count_max
            && let Some((oldest, _)) = entries.iter().min_by_key(|(_, entry)| entry.used_at)
        {
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }

        let (cluster, state, created_at) = match current {
            Some(entry) => (entry.cluster, entry.state, entry.created_at),
            None => (Arc::default(), S::default(), now),
        };
        entries.insert(user, Entry { cluster: Arc::clone(&cluster), state, route, created_at, used_at: now });
        cluster
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Option<Impersonation>, Entry<S>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn configure(options: &mut ClientOptions, client_id: &str, user: Option<Impersonation>) {
    options.connection.client_id = client_id.to_owned();
    options.connection.impersonate = user;
    options.connection.connect_timeout = CONNECT_TIMEOUT;
    options.connection.request_timeout = REQUEST_TIMEOUT;
    options.api_timeout = API_TIMEOUT;
    // A page for a topic that does not exist must not take seconds.
    options.unknown_topic_wait = Duration::from_millis(500);
}

#[cfg(test)]
mod tests {
    use ottla_client::{Address, ClientTls};

    use super::*;

    const CLIENTS_MAX: usize = 32;

    fn route(port: u16, tls: Option<&ClientTls>) -> Route {
        Route { brokers: vec![Address::new("broker", port)], tls: tls.map(ClientTls::config) }
    }

    fn user(index: usize) -> Option<Impersonation> {
        Some(Impersonation { user: index.to_string().into(), address: [127, 0, 0, 1].into() })
    }

    #[tokio::test]
    async fn client_is_shared_until_the_user_the_brokers_or_the_stores_change() {
        let ca = concat!(env!("CARGO_MANIFEST_DIR"), "/../security/tests/fixtures/tls/ca.pem");
        let configs = BTreeMap::from([("ssl.truststore.location".to_owned(), ca.to_owned())]);
        let [tls, reloaded] = [(); 2].map(|()| ClientTls::from_configs(&configs).unwrap());
        let is_shared = |user_index, port, later_tls| {
            let clusters = Clusters::<()>::new("test", CLIENTS_MAX);
            let first = clusters.cell(user(0), route(1, Some(&tls)));
            Arc::ptr_eq(&first, &clusters.cell(user(user_index), route(port, Some(later_tls))))
        };
        let cases = [(0, 1, &tls), (1, 1, &tls), (0, 2, &tls), (0, 1, &reloaded)];
        assert_eq!(cases.map(|(user, port, tls)| is_shared(user, port, tls)), [true, false, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_are_bounded_and_closed_when_idle() {
        let clusters = Clusters::<()>::new("test", CLIENTS_MAX);
        (0..100).for_each(|index| drop(clusters.cell(user(index), route(1, None))));
        let _ = timeout(IDLE_TIMEOUT - Duration::from_secs(1), clusters.close_idle()).await;
        assert_eq!(clusters.entries().len(), CLIENTS_MAX);
        let _ = timeout(IDLE_TIMEOUT, clusters.close_idle()).await;
        assert!(clusters.entries().is_empty());
    }
}
