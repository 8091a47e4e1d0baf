//! The cluster handle: a connection pool, a metadata cache and the retry policy.

mod connections;
mod options;
mod retry;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use ottla_protocol::types::BrokerId;
use tokio::sync::Semaphore;

use self::connections::Connections;
pub use self::options::{ClientBuilder, ClientOptions};
pub(crate) use self::retry::Deadline;
use crate::BoxFuture;
use crate::address::Address;
use crate::admin::Admin;
use crate::cluster::{Broker, Cluster, Topic};
use crate::connection::Connection;
use crate::dial::first_success;
use crate::error::{ApiError, AuthenticationError, ConnectError, Error};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Request;

/// A handle to a cluster. Cheap to clone; all clones share connections and metadata.
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client::Error> {
/// use ottla_client::Client;
///
/// let client = Client::connect("localhost:9092").await?;
/// let topic = client.topic("orders").await?;
/// println!("{} has {} partitions", topic.name, topic.partition_count());
/// client.close().await;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    connections: Arc<Connections>,
}

/// `KeyType` of FindCoordinator.
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
/// Maximum time to spend on finding out whether a listener requires SASL.
const LOGIN_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// State shared by all clones of a client, including those with their own connection pool.
#[derive(Debug)]
struct Shared {
    bootstrap: Vec<Address>,
    options: ClientOptions,
    metadata: Mutex<MetadataCache>,
    /// Allows one Metadata request at a time. A waiting caller reuses the previous response if it covers the
    /// caller's topics.
    refresh_lock: Semaphore,
}

#[derive(Debug, Default)]
struct MetadataCache {
    cluster: Arc<Cluster>,
    /// Incremented with every new snapshot.
    generation: u64,
    /// Topic-level errors of the last Metadata response, by topic name.
    errors: BTreeMap<String, ApiError>,
}

/// Policy for creating a missing topic in a Metadata request. The broker's `auto.create.topics.enable` must
/// also allow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCreate {
    /// The broker may create a missing topic.
    Allowed,
    /// The broker must not create a missing topic.
    Forbidden,
}

impl Client {
    /// Connects to a cluster with default options. `bootstrap` is a comma-separated list of `HOST:PORT`.
    ///
    /// Errors: [`Error::NoBroker`] if no bootstrap address responds.
    pub async fn connect(bootstrap: &str) -> Result<Self, Error> {
        Self::builder(bootstrap).connect().await
    }

    /// Returns a builder for setting options before connecting.
    pub fn builder(bootstrap: impl Into<String>) -> ClientBuilder {
        ClientBuilder::new(bootstrap.into())
    }

    /// Creates the client and fetches the broker list once.
    fn start(bootstrap: Vec<Address>, options: ClientOptions) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let shared =
                Shared { bootstrap, options, metadata: Mutex::default(), refresh_lock: Semaphore::new(1) };
            let client = Self { shared: Arc::new(shared), connections: Arc::default() };

            match client.refresh(&[], AutoCreate::Forbidden).await {
                Ok(_) => Ok(client),
                Err(error) => Err(client.detect_missing_login(&error).await.map_or(error, Error::from)),
            }
        })
    }

    /// Returns a more precise error if `error` is caused by a listener that requires SASL. Such a listener
    /// closes the connection without a reason, but lists its mechanisms in response to a handshake.
    async fn detect_missing_login(&self, error: &Error) -> Option<ConnectError> {
        let options = &self.shared.options.connection;

        // The probe is useful only if the client has no credentials, and a broker has accepted the connection
        // and then closed it. `error` describes only one address, so with several addresses any of them may
        // have done so.
        let is_closed = matches!(error, Error::NoBroker { last, .. } if !matches!(**last, Error::Connect(_)));
        if options.sasl.is_some() || !is_closed && self.shared.bootstrap.len() == 1 {
            return None;
        }

        // A handshake without a mechanism is rejected, and the response lists the enabled mechanisms.
        let probe = |address: Address| async move {
            let connection = Connection::connect(&address, options.clone()).await.map_err(drop)?;
            let response = connection.send(&SaslHandshakeRequest::default()).await.map_err(drop)?;
            if response.mechanisms.is_empty() {
                return Err(());
            }
            Ok(ConnectError { address, failure: AuthenticationError::Required(response.mechanisms).into() })
        };
        let probes = first_success(self.shared.bootstrap.clone(), probe);
        tokio::time::timeout(LOGIN_PROBE_TIMEOUT, probes).await.ok()?.ok()
    }

    /// Returns a client that shares the metadata cache but has its own connections. Brokers respond in order
    /// on each connection, so this keeps one client's long polls from blocking the other's requests.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), connections: Arc::default() }
    }

    /// Returns an admin client.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Returns the client's options.
    #[must_use]
    pub fn options(&self) -> &ClientOptions {
        &self.shared.options
    }

    /// Returns the latest metadata snapshot. It contains only the topics requested so far.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.metadata().cluster)
    }

    /// Returns the metadata of topic `name`, fetching it if it is not cached.
    ///
    /// Errors: [`Error::Api`] with `UNKNOWN_TOPIC_OR_PARTITION` if the topic does not exist.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, Error> {
        self.find_topic(name, AutoCreate::Forbidden).await
    }

    /// Returns the metadata of topic `name`, creating the topic if both `auto_create` and the broker allow
    /// it. Waits up to [`ClientOptions::unknown_topic_wait`] for a newly created topic to appear.
    pub fn find_topic<'a>(
        &'a self,
        name: &'a str,
        auto_create: AutoCreate,
    ) -> BoxFuture<'a, Result<Arc<Topic>, Error>> {
        Box::pin(async move {
            if let Some(topic) = self.cluster().topics.get(name) {
                return Ok(Arc::clone(topic));
            }

            self.retry(&format!("find topic `{name}`"), || async {
                let cluster = self.refresh(&[name], auto_create).await?;
                if let Some(topic) = cluster.topics.get(name) {
                    return Ok(Arc::clone(topic));
                }
                Err(Error::api(format!("topic `{name}`"), self.topic_error(name)))
            })
            .await
        })
    }

    fn topic_error(&self, name: &str) -> ApiError {
        let unknown = ottla_protocol::error::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        self.metadata().errors.get(name).cloned().unwrap_or(ApiError { code: unknown, message: None })
    }

    /// Fetches metadata for the brokers, for `topics` and for every cached topic. Returns the new snapshot,
    /// which omits topics that do not exist.
    pub fn refresh<'a>(
        &'a self,
        topics: &'a [&'a str],
        auto_create: AutoCreate,
    ) -> BoxFuture<'a, Result<Arc<Cluster>, Error>> {
        Box::pin(async move {
            let seen_generation = self.metadata().generation;
            let _permit = self.shared.refresh_lock.acquire().await.map_err(|_| Error::Closed)?;

            // If another caller has refreshed the metadata while this one waited for the lock, and the new
            // snapshot has all of `topics`, a second request is unnecessary.
            {
                let cache = self.metadata();
                let is_covered = topics.iter().all(|&topic| cache.cluster.topics.contains_key(topic));
                if cache.generation != seen_generation && is_covered {
                    return Ok(Arc::clone(&cache.cluster));
                }
            }

            let mut names: Vec<String> = self.metadata().cluster.topics.keys().cloned().collect();
            names.extend(topics.iter().map(|&topic| topic.to_owned()));
            names.sort();
            names.dedup();
            self.fetch_metadata(Some(names), auto_create).await
        })
    }

    /// Fetches metadata for all topics of the cluster. They stay cached afterwards.
    pub fn refresh_all(&self) -> BoxFuture<'_, Result<Arc<Cluster>, Error>> {
        Box::pin(async move {
            let _permit = self.shared.refresh_lock.acquire().await.map_err(|_| Error::Closed)?;
            self.fetch_metadata(None, AutoCreate::Forbidden).await
        })
    }

    /// Fetches the metadata of the topics `names`, or of all topics for `None`, and merges it into the cache.
    /// The caller holds `refresh_lock`.
    async fn fetch_metadata(
        &self,
        names: Option<Vec<String>>,
        auto_create: AutoCreate,
    ) -> Result<Arc<Cluster>, Error> {
        let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let is_all = names.is_none();
        let request = MetadataRequest {
            topics: names.map(|names| names.into_iter().map(topic).collect()),
            allow_auto_topic_creation: auto_create == AutoCreate::Allowed,
            ..Default::default()
        };

        let (connection, response) = self.try_send_to_any(&request).await?;
        ApiError::check(response.error_code, None).map_err(|error| Error::api("fetch metadata", error))?;

        let mut cache = self.metadata();
        let (mut cluster, errors) = cache.cluster.updated(&response);

        // The merge keeps the cached topics that the response omits. But a topic that is missing from a list
        // of all topics must not stay cached.
        if is_all {
            let names: std::collections::BTreeSet<_> =
                response.topics.iter().filter_map(|topic| topic.name.as_deref()).collect_set();
            cluster.topics.retain(|name, _| names.contains(name.as_str()));
        }

        *cache = MetadataCache { cluster: Arc::new(cluster), generation: cache.generation + 1, errors };
        drop(connection);
        Ok(Arc::clone(&cache.cluster))
    }

    /// Sends `request` to any broker, preferring open connections, then other known brokers, then the
    /// bootstrap list. Each address receives the request at most once. An address that does not accept a
    /// connection delays the next only briefly. So does one that does not respond to a *lookup*, which is a
    /// Metadata, FindCoordinator or DescribeCluster request.
    async fn try_send_to_any<R: Request>(
        &self,
        request: &R,
    ) -> Result<(Arc<Connection>, R::Response), Error> {
        let cluster = self.cluster();
        let mut addresses: Vec<&Address> = cluster.brokers.values().map(|broker| &broker.address).collect();
        self.connections.spread(&mut addresses);
        addresses.extend(
            self.shared
                .bootstrap
                .iter()
                .filter(|&address| !cluster.brokers.values().any(|broker| broker.address == *address)),
        );

        let mut last = Error::Closed;
        // A frozen broker keeps its connections open, so a successful connect does not show that it will
        // respond. A lookup is safe to send to several brokers, so it is part of the race between the
        // addresses. For any other request only the connects race, and the winner alone receives the request.
        let is_lookup =
            matches!(R::API_KEY, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::DescribeCluster);
        let attempt = |address: Address| async move {
            let connection = self.connections.get(&address, &self.shared.options.connection).await?;
            let response = if is_lookup { Some(connection.send(request).await?) } else { None };
            Ok::<_, Error>((address, connection, response))
        };

        while !addresses.is_empty() {
            let candidates = addresses.iter().copied().cloned().collect();
            let (address, connection) = match first_success(candidates, attempt).await {
                Ok((_, connection, Some(response))) => return Ok((connection, response)),
                Ok((address, connection, None)) => (address, connection),

                // Every address has failed. A final error, such as a rejected login, is the most useful one.
                Err(mut failures) => {
                    if let Some(fatal) = failures.iter().position(|error| !error.is_retriable()) {
                        return Err(failures.swap_remove(fatal));
                    }
                    last = failures.pop().unwrap_or(last);
                    break;
                }
            };

            match connection.send(request).await {
                Ok(response) => return Ok((connection, response)),
                Err(error) if error.is_retriable() => last = error.into(),
                Err(error) => return Err(error.into()),
            }
            addresses.retain(|other| **other != address);
        }

        let bootstrap = self.shared.bootstrap.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        Err(Error::NoBroker { bootstrap, last: Box::new(last) })
    }

    /// Sends `request` to any broker and retries on lost connections.
    pub async fn send_to_any<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        self.retry(R::API_KEY.name(), || async { Ok(self.try_send_to_any(request).await?.1) }).await
    }

    /// Sends `request` to the broker `id`, once.
    ///
    /// Errors: [`Error::UnknownBroker`] if the broker is fenced before it responds.
    pub async fn send_to<R: Request>(&self, id: BrokerId, request: &R) -> Result<R::Response, Error> {
        self.send_up_to_version(id, request, i16::MAX).await
    }

    /// Like [`Self::send_to`], in `version_max` or an earlier version.
    pub async fn send_up_to_version<R: Request>(
        &self,
        id: BrokerId,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, Error> {
        let exchange = async {
            let connection = self.connection(id).await?;
            let version = connection.versions().pick_within::<R>(0, version_max)?;
            let timeout = connection.options().request_timeout;
            Ok(connection.enqueue(request, version, timeout).await?.response().await?)
        };
        self.unless_fenced(id, pin!(exchange)).await
    }

    /// Returns the connection to broker `id`, opening it if necessary.
    pub async fn connection(&self, id: BrokerId) -> Result<Arc<Connection>, Error> {
        let cluster = self.cluster();
        let broker = cluster.brokers.get(&id).ok_or(Error::UnknownBroker(id.0))?;
        Ok(self.connections.get(&broker.address, &self.shared.options.connection).await?)
    }

    /// Returns the leader of a partition, refreshing the metadata once if no leader is known. The topic must
    /// exist.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<Broker, Error> {
        if let Some(broker) = self.cluster().leader(topic, partition) {
            return Ok(broker.clone());
        }

        let cluster = self.refresh(&[topic], AutoCreate::Forbidden).await?;
        let found = cluster.topics.get(topic);
        if found.is_none_or(|found| found.partition(partition).is_none()) {
            let what = format!("partition {partition} of topic `{topic}`");
            return Err(Error::api(what, self.topic_error(topic)));
        }

        let no_leader = || Error::NoLeader { topic: topic.to_owned(), partition };
        cluster.leader(topic, partition).cloned().ok_or_else(no_leader)
    }

    /// Returns the id of the group coordinator for `group`.
    pub async fn group_coordinator(&self, group: &str) -> Result<BrokerId, Error> {
        self.coordinator(group, KEY_TYPE_GROUP, "group").await
    }

    /// Returns the id of the transaction coordinator for `transactional_id`.
    pub async fn transaction_coordinator(&self, transactional_id: &str) -> Result<BrokerId, Error> {
        self.coordinator(transactional_id, KEY_TYPE_TRANSACTION, "transactional id").await
    }

    fn coordinator<'a>(
        &'a self,
        key: &'a str,
        key_type: i8,
        kind: &'a str,
    ) -> BoxFuture<'a, Result<BrokerId, Error>> {
        Box::pin(async move {
            self.retry(&format!("find the coordinator of {kind} `{key}`"), || async {
                let request = FindCoordinatorRequest {
                    key: key.to_owned(),
                    key_type,
                    coordinator_keys: vec![key.to_owned()],
                };
                let response = self.try_send_to_any(&request).await?.1;

                // Version 4 and later return a list of coordinators.
                let (code, message, id) = match response.coordinators.into_iter().next() {
                    Some(coordinator) => {
                        (coordinator.error_code, coordinator.error_message, coordinator.node_id)
                    }
                    None => (response.error_code, response.error_message, response.node_id),
                };
                let what = || format!("find the coordinator of {kind} `{key}`");
                ApiError::check(code, message).map_err(|error| Error::api(what(), error))?;

                // The coordinator may be a broker that has joined since the last refresh. The caller needs
                // its address.
                let id = BrokerId(id);
                if !self.cluster().brokers.contains_key(&id) {
                    self.refresh(&[], AutoCreate::Forbidden).await?;
                }
                Ok(id)
            })
            .await
        })
    }

    /// Waits for outstanding responses and closes the connections, which all clones share. A later call
    /// reconnects.
    pub async fn close(&self) {
        self.connections.close().await;
    }

    fn metadata(&self) -> std::sync::MutexGuard<'_, MetadataCache> {
        self.shared.metadata.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::TopicPartition;

    use super::*;
    use crate::admin::{IsolationLevel, NewTopic};

    /// A transport on which connections to the host `dead` never open.
    #[derive(Debug)]
    struct WithDeadHost(crate::test_broker::TestBroker);

    impl crate::Transport for WithDeadHost {
        fn open<'a>(&'a self, address: &'a Address) -> crate::OpenFuture<'a> {
            if address.host == "dead" { Box::pin(std::future::pending()) } else { self.0.open(address) }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dead_first_bootstrap_address_delays_second_only_briefly() {
        let mut options = ClientOptions::default();
        options.connection.transport =
            Some(Arc::new(WithDeadHost(crate::test_broker::TestBroker::new(|_| None))));
        let started = tokio::time::Instant::now();
        Client::builder("dead:1,b:1").options(options).connect().await.unwrap();
        assert!(started.elapsed() < std::time::Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_broker_with_open_connection_delays_metadata_only_briefly() {
        let mut count = 0;
        let broker = crate::test_broker::TestBroker::new(move |request| {
            count += u32::from(request.key == ApiKey::Metadata);
            (request.key == ApiKey::Metadata && count == 2).then_some(crate::test_broker::Reply::Silence)
        });
        let mut options = ClientOptions::default();
        options.connection.transport = Some(Arc::new(broker));
        let client = Client::builder("a:1,b:1").options(options).connect().await.unwrap();
        let started = tokio::time::Instant::now();
        client.refresh(&["t"], AutoCreate::Forbidden).await.unwrap();
        assert!((1..1000).contains(&started.elapsed().as_millis()));
    }

    fn is_send(_: impl Send) {}

    /// Compiles only if these futures are `Send`, which spawning them requires.
    #[allow(dead_code)]
    fn calls_can_be_spawned(client: &Client, admin: &Admin, partition: &TopicPartition) {
        is_send(client.topic("t"));
        is_send(client.group_coordinator("g"));
        is_send(client.send_to_any(&MetadataRequest::default()));
        is_send(admin.create_topic(&NewTopic::new("t")));
        is_send(admin.list_offset(partition, crate::OffsetSpec::Latest, IsolationLevel::ReadCommitted));
        is_send(admin.describe_group("g"));
    }
}
