//! The client through which the console and the command line reach a cluster and its monitors.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_client::{Address, Admin, Client, Connection, ConnectionOptions, QuorumDescription, connect_tcp};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;
use ottla_protocol::types::BrokerId;
use serde::Serialize;
use tokio::time::Instant;

use crate::report::{
    AnyQuery, BalancerQuery, BalancerReport, InternalTopics, InternalTopicsQuery, Query, StalenessQuery,
    UsageQuery,
};

/// Maximum time to wait for one node, so that a frozen node delays a page only briefly.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time to wait for a query to the schema registry, which may wait for other nodes itself.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for the usage of all resources, which may have tens of megabytes.
const USAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for a query that the node answers from the source of a mirror.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time to wait for the other brokers once one has reported that its metadata is current.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum time to wait for a TCP connection in [`accepts_connections`].
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time to wait for the quorum's leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster as one user sees it. Clones share their connections.
#[derive(Clone)]
pub struct Cluster {
    client: Client,
    /// Separate connections for DescribeQuorum. Without a quorum it blocks all later requests on them.
    quorum_client: Client,
    /// Separate connections for the schema registry, which may be external and slow, for the same reason.
    registry_client: Client,
}

/// The results of a query to all brokers.
#[derive(Debug)]
pub struct FanOut<T> {
    /// The results, ordered by node id.
    pub results: Vec<(BrokerId, T)>,
    /// The brokers without a result. A page must show them, because its data is then incomplete.
    pub unavailable: Vec<Unavailable>,
}

/// A broker whose data is missing from a response.
#[derive(Clone, Debug, Serialize)]
pub struct Unavailable {
    /// The broker's id.
    pub node: i32,
    /// The message of the query's error.
    pub reason: String,
    /// `true` if the broker runs Apache Kafka, which does not support the query.
    #[serde(skip)]
    pub is_apache_kafka: bool,
    /// `true` if the query has neither failed nor completed in time.
    #[serde(skip)]
    pub has_timed_out: bool,
}

impl Unavailable {
    /// Creates the entry of a broker that has failed to respond.
    pub fn new(node: i32, reason: String) -> Self {
        Self { node, reason, is_apache_kafka: false, has_timed_out: false }
    }
}

/// The reason why a query has no result.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The node is not an Ottla node.
    #[error("the node runs Apache Kafka, which does not report this")]
    Unsupported,
    /// The node rejected the query.
    #[error("{}", .0.message())]
    Rejected(ErrorCode),
    /// The node did not respond in time.
    #[error("no response in time")]
    TimedOut,
    /// The result has an unknown form, because the node runs another version.
    #[error("failed to decode the result: {0}")]
    Json(#[from] serde_json::Error),
    /// The request failed.
    #[error(transparent)]
    Client(#[from] ottla_client::Error),
}

impl QueryError {
    /// Returns the error code that a node has sent.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected(code) => Some(*code),
            Self::Client(error) => error.code(),
            Self::Unsupported | Self::TimedOut | Self::Json(_) => None,
        }
    }
}

impl Cluster {
    /// Wraps a connected client.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self {
            quorum_client: client.with_own_connections(),
            registry_client: client.with_own_connections(),
            client,
        }
    }

    /// Returns the client, for Kafka's APIs.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the admin client.
    #[must_use]
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// Returns the state of the quorum, or `None` if its leader does not respond in time or the user may not
    /// describe it.
    pub async fn quorum(&self) -> Option<QuorumDescription> {
        tokio::time::timeout(QUORUM_TIMEOUT, self.quorum_client.admin().describe_quorum()).await.ok()?.ok()
    }

    /// Sends a query to one broker's monitor.
    pub async fn query<Q: Query>(&self, node: BrokerId, query: &Q) -> Result<Q::Result, QueryError> {
        let (client, timeout) = match query.clone().into() {
            AnyQuery::Registry(_) => (&self.registry_client, REGISTRY_TIMEOUT),
            AnyQuery::MirrorSource(_) => (&self.client, SOURCE_TIMEOUT),
            AnyQuery::Usage(UsageQuery::Topic(_)) => (&self.client, QUERY_TIMEOUT),
            AnyQuery::Usage(_) => (&self.client, USAGE_TIMEOUT),
            _ => (&self.client, QUERY_TIMEOUT),
        };

        let exchange = async { query_on(&*client.connection(node).await?, query, timeout).await };
        tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(QueryError::TimedOut))
    }

    /// Returns the reason why the brokers' metadata may be out of date, as a lowercase clause. Leaders, ISRs
    /// and the states of brokers are then unknown. The result is `None` for Apache Kafka, which does not
    /// report it.
    pub async fn staleness(&self) -> Option<String> {
        let query = StalenessQuery {};
        let metadata = self.client.cluster();
        let mut results: FuturesUnordered<_> =
            metadata.brokers.keys().map(|id| self.query(*id, &query)).collect();

        // One broker that reports a reason decides the result. After a broker has reported that its metadata
        // is current, the others get only a short time, so that a frozen one does not delay the caller.
        let mut deadline = Instant::now() + self.client.options().api_timeout.min(QUERY_TIMEOUT);
        while let Some(result) = tokio::time::timeout_at(deadline, results.next()).await.ok()? {
            match result {
                Ok(Some(reason)) => return Some(reason),
                Ok(None) => deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT),
                Err(_) => {}
            }
        }

        None
    }

    /// Sends a query whose result is the same on every node to one broker after another, until one responds.
    pub async fn query_any<Q: Query>(&self, query: &Q) -> Result<Q::Result, QueryError> {
        // An error code is a node's response, which the other nodes would repeat. Only a failure without a
        // code, such as a timeout, is a reason to try the next broker.
        let mut last_error = QueryError::Rejected(ErrorCode::BROKER_NOT_AVAILABLE);
        for node in self.brokers().await? {
            match self.query(node, query).await {
                Err(error) if error.code().is_none() => last_error = error,
                result => return result,
            }
        }
        Err(last_error)
    }

    /// Sends a query to all unfenced brokers at once.
    ///
    /// Errors: the brokers are unknown, or all of them rejected the query.
    pub async fn query_all<Q: Query>(&self, query: &Q) -> Result<FanOut<Q::Result>, QueryError> {
        let nodes = self.brokers().await?;
        let results = join_all(nodes.iter().map(|node| self.query(*node, query))).await;

        let mut all = FanOut { results: Vec::new(), unavailable: Vec::new() };
        let mut rejection = None;
        for (node, result) in nodes.into_iter().zip(results) {
            match result {
                Ok(result) => all.results.push((node, result)),
                Err(error) => {
                    rejection = rejection.or(error.code());
                    let is_apache_kafka = matches!(error, QueryError::Unsupported);
                    all.unavailable.push(Unavailable {
                        has_timed_out: matches!(error, QueryError::TimedOut),
                        node: node.0,
                        reason: error.to_string(),
                        is_apache_kafka,
                    });
                }
            }
        }

        match rejection {
            Some(code) if all.results.is_empty() => Err(QueryError::Rejected(code)),
            _ => Ok(all),
        }
    }

    /// Returns `true` if a coordinator's topic is missing on all brokers that respond, and at least one does.
    /// FindCoordinator would then create the topic, which a `GET` must not cause.
    pub async fn lacks_internal_topic(&self, exists: fn(&InternalTopics) -> bool) -> bool {
        let query = InternalTopicsQuery {};
        let mut results = FuturesUnordered::new();
        let mut is_missing = false;

        for node in self.brokers().await.unwrap_or_default() {
            results.push(self.query(node, &query));
        }

        while let Some(result) = results.next().await {
            match result {
                Ok(topics) if exists(&topics) => return false,
                Ok(_) => is_missing = true,
                Err(_) => {}
            }
        }

        is_missing
    }

    /// Returns the state of the balancer, or `None` if it runs on no broker's node or the user may not see
    /// it.
    pub async fn balancer(&self) -> Option<BalancerReport> {
        self.query_all(&BalancerQuery {}).await.ok()?.results.into_iter().find_map(|(_, report)| report)
    }

    /// Returns the ids of the unfenced brokers.
    pub async fn brokers(&self) -> Result<Vec<BrokerId>, QueryError> {
        let refresh = self.client.refresh(&[], ottla_client::AutoCreate::Forbidden);
        let cluster = match tokio::time::timeout(QUERY_TIMEOUT, refresh).await {
            Ok(refreshed) => refreshed?,
            Err(_) => self.client.cluster(),
        };
        Ok(cluster.brokers.keys().copied().collect())
    }
}

/// Sends a query to the node at the other end of `connection`, which may be a fenced broker or a controller.
/// It waits for `timeout` or for the connection's request timeout, whichever is longer.
pub async fn query_on<Q: Query>(
    connection: &Connection,
    query: &Q,
    timeout: Duration,
) -> Result<Q::Result, QueryError> {
    connection.versions().range(ApiKey::OttlaQuery).ok_or(QueryError::Unsupported)?;
    let query: AnyQuery = query.clone().into();
    let request = OttlaQueryRequest { query: serde_json::to_vec(&query)?.into() };

    let timeout = timeout.max(connection.options().request_timeout);
    let sending = async { connection.enqueue(&request, 0, timeout).await?.response().await };
    let response = sending.await.map_err(ottla_client::Error::from)?;

    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(serde_json::from_slice(&response.result)?),
        code => Err(QueryError::Rejected(code)),
    }
}

/// Returns `true` if `address` accepts a TCP connection. After a timeout, that distinguishes a frozen node
/// from a wrong address.
pub async fn accepts_connections(address: &Address) -> bool {
    let options = ConnectionOptions::default();
    tokio::time::timeout(ACCEPT_TIMEOUT, connect_tcp(address, &options))
        .await
        .is_ok_and(|connected| connected.is_ok())
}
