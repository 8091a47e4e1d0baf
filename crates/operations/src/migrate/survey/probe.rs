//! The requests of a survey to one listener.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use ottla_client::{
    Address, ApiVersions, ConnectError, ConnectFailure, Connection, ConnectionOptions, QuorumDescription,
    RequestError, TopicPartition,
};
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::metadata_response::MetadataResponse;
use ottla_protocol::messages::ottla_query_request::OttlaQueryRequest;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{AnyQuery, NodeQuery, NodeReport};

use super::PartitionState;

/// The resource type of a topic in DescribeConfigs.
pub const TOPIC_RESOURCE: i8 = 2;
/// The resource type of a broker in DescribeConfigs.
pub const BROKER_RESOURCE: i8 = 4;

/// The result of the probe of each broker address.
pub type Responses = BTreeMap<Address, Result<BrokerView, Failure>>;

/// The cluster as one broker reports it.
#[derive(Clone, Debug, Default)]
pub struct BrokerView {
    pub versions: ApiVersions,
    /// The version of Ottla, if the broker runs it and the user may query it.
    pub ottla_version: Option<String>,
    pub cluster_id: Option<String>,
    /// The brokers that are not fenced.
    pub unfenced: BTreeMap<BrokerId, Address>,
    /// All brokers, including the fenced ones if this broker can list them.
    pub registered: BTreeMap<BrokerId, Address>,
    pub partitions: BTreeMap<TopicPartition, PartitionState>,
    /// The quorum or the reason that it is unknown, or `None` for a broker with ZooKeeper.
    pub quorum: Option<Result<QuorumDescription, String>>,
    /// The controller listeners of the voters.
    pub voter_addresses: BTreeMap<BrokerId, Address>,
    /// Whether this broker's `process.roles` includes `controller`.
    pub is_controller: bool,
}

/// The reason that a listener has not responded.
#[derive(Clone, Debug)]
pub struct Failure {
    pub message: String,
    /// Whether the host has refused the connection.
    pub is_refused: bool,
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let is_refused = match &error.failure {
            ConnectFailure::Socket(cause) => cause.kind() == ErrorKind::ConnectionRefused,
            _ => false,
        };
        Self { message: error.to_string(), is_refused }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        Self { message: error.to_string(), is_refused: false }
    }
}

/// Returns the view of the broker at `address`, and the connection to it.
pub async fn broker(
    address: &Address,
    open: Option<Arc<Connection>>,
    options: ConnectionOptions,
) -> Result<(Arc<Connection>, BrokerView), Failure> {
    let connection = connect(address, open, &options).await?;

    let request = MetadataRequest { topics: None, ..Default::default() };
    let mut view = view_of(connection.send(&request).await?);
    view.versions = connection.versions().clone();
    view.ottla_version = ottla_version(&connection).await;

    // Metadata omits fenced brokers. DescribeCluster lists them from version 2 on.
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    if connection.versions().range(ApiKey::DescribeCluster).is_some_and(|versions| versions.contains(&2)) {
        let brokers = connection.send(&request).await?.brokers.into_iter();
        view.registered
            .extend(brokers.filter_map(|broker| endpoint(broker.broker_id, broker.host, broker.port)));
    }

    // A broker without DescribeQuorum counts as one with ZooKeeper.
    if connection.versions().range(ApiKey::DescribeQuorum).is_some() {
        add_configs(&connection, address, &mut view).await?;
        // Without an active controller this request times out, which closes the connection. So it comes last.
        view.quorum = Some(quorum(&connection, &mut view).await.map_err(|error| error.to_string()));
    }
    Ok((connection, view))
}

/// Returns the API versions of a controller listener. Its security is not known, and often differs from that
/// of the clients. ApiVersions needs no login, so no credentials are sent, and plaintext is tried after TLS.
pub async fn controller(address: &Address, mut options: ConnectionOptions) -> Result<ApiVersions, Failure> {
    options.sasl = None;
    let mut result = Connection::connect(address, options.clone()).await;
    if result.is_err() && options.tls.take().is_some() {
        result = Connection::connect(address, options).await.or(result);
    }
    Ok(result?.versions().clone())
}

/// Returns `open` if that still works, and otherwise a new connection.
async fn connect(
    address: &Address,
    open: Option<Arc<Connection>>,
    options: &ConnectionOptions,
) -> Result<Arc<Connection>, ConnectError> {
    match open.filter(|connection| !connection.is_closed()) {
        Some(connection) => Ok(connection),
        None => Connection::connect(address, options.clone()).await.map(Arc::new),
    }
}

/// Returns the request for the configs of `resources`.
pub fn configs_request(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest { resources, ottla_include_state: true, ..Default::default() }
}

/// Returns the resource of DescribeConfigs for `keys` of one topic or broker. No keys select all.
pub fn resource(resource_type: i8, name: &str, keys: &[&str]) -> DescribeConfigsResource {
    let configuration_keys = (!keys.is_empty()).then(|| keys.iter().map(|&key| key.to_owned()).collect());
    DescribeConfigsResource { resource_type, resource_name: name.to_owned(), configuration_keys }
}

fn endpoint(id: i32, host: String, port: i32) -> Option<(BrokerId, Address)> {
    Some((BrokerId(id), Address::new(host, u16::try_from(port).ok()?)))
}

fn view_of(metadata: MetadataResponse) -> BrokerView {
    let brokers =
        metadata.brokers.into_iter().filter_map(|broker| endpoint(broker.node_id, broker.host, broker.port));
    let unfenced = brokers.collect_map();

    let ids = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
    let mut partitions = BTreeMap::new();
    for topic in metadata.topics {
        let name: Arc<str> = topic.name.unwrap_or_default().into();
        for partition in topic.partitions {
            let leaders = Some(BrokerId(partition.leader_id)).filter(|id| *id != BrokerId::NONE);
            let state = PartitionState {
                replicas: ids(partition.replica_nodes),
                isr: ids(partition.isr_nodes),
                leaders: leaders.into_iter().collect_set(),
            };
            partitions.insert(TopicPartition::new(Arc::clone(&name), partition.partition_index), state);
        }
    }

    let cluster_id = metadata.cluster_id;
    let registered = unfenced.clone();
    BrokerView { cluster_id, unfenced, registered, partitions, ..BrokerView::default() }
}

async fn ottla_version(connection: &Connection) -> Option<String> {
    connection.versions().range(ApiKey::OttlaQuery)?;
    let query = serde_json::to_vec(&AnyQuery::from(NodeQuery {})).ok()?;
    let response = connection.send(&OttlaQueryRequest { query: query.into() }).await.ok()?;
    Some(serde_json::from_slice::<NodeReport>(&response.result).ok()?.version)
}

/// Adds the broker's roles and its static voters, if the user may describe them. DescribeQuorum has no
/// addresses before Kafka 3.9, and no response while the quorum has no leader.
async fn add_configs(
    connection: &Connection,
    address: &Address,
    view: &mut BrokerView,
) -> Result<(), RequestError> {
    const ROLES: &str = "process.roles";
    const VOTERS: &str = "controller.quorum.voters";
    let Some((id, _)) = view.registered.iter().find(|(_, listed)| *listed == address) else { return Ok(()) };
    let resources = vec![resource(BROKER_RESOURCE, &id.to_string(), &[ROLES, VOTERS])];
    let response = connection.send(&configs_request(resources)).await?;

    for config in response.results.into_iter().flat_map(|result| result.configs) {
        let items = config.value.iter().flat_map(|value| value.split(',')).map(str::trim);
        if config.name == ROLES {
            view.is_controller = items.into_iter().any(|role| role == "controller");
        } else if config.name == VOTERS {
            view.voter_addresses.extend(items.filter_map(|voter| {
                let (id, address) = voter.split_once('@')?;
                Some((BrokerId(id.parse().ok()?), address.parse().ok()?))
            }));
        }
    }
    Ok(())
}

/// Describes the quorum, and adds the voters' addresses from the response to `view`.
async fn quorum(connection: &Connection, view: &mut BrokerView) -> anyhow::Result<QuorumDescription> {
    let response = connection.send(&QuorumDescription::request()).await?;
    for node in &response.nodes {
        let address =
            node.listeners.first().map(|listener| Address::new(listener.host.clone(), listener.port));
        view.voter_addresses.extend(address.map(|address| (BrokerId(node.node_id), address)));
    }
    Ok(QuorumDescription::from_response(response)?)
}
