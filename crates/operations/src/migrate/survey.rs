//! Surveys of a cluster whose nodes run Ottla or Apache Kafka: the state of each node and each partition.
//!
//! A survey sends its requests to every broker and merges the responses, so it depends on no single broker:
//! neither on its availability nor on the age of its metadata.

#[cfg(any(test, feature = "testing"))]
pub mod example;
mod merge;
mod node;
mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ottla_client::{Address, Client, Connection, ConnectionOptions, TopicPartition};
use ottla_metadata::topic_name::is_internal;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::Request;
use ottla_protocol::types::BrokerId;
use ottla_reports::health::{
    Broker, BrokerState, Partition, Quorum, QuorumStatus, ReplicaState, Snapshot, Topic,
};
use tokio::task::JoinSet;

pub use self::node::Node;
use self::probe::Responses;
pub use self::probe::{BROKER_RESOURCE, TOPIC_RESOURCE, configs_request, resource};

/// Maximum time to wait for a connection to a node, and for each of its responses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a cluster at one time.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The brokers and controllers, running or not.
    pub nodes: BTreeMap<BrokerId, Node>,
    /// The partitions that the user may describe.
    pub partitions: BTreeMap<TopicPartition, PartitionState>,
    /// The leader of the quorum, if one has responded.
    pub active_controller: Option<BrokerId>,
    /// The reason that a KRaft cluster has no `active_controller`.
    pub quorum_error: Option<String>,
    /// The finalized feature levels, by name: the highest that a broker reported when its connection opened.
    pub features: BTreeMap<String, i16>,
    /// Whether a broker is Apache Kafka with ZooKeeper. In a KIP-866 migration, only some are.
    pub is_zookeeper_mode: bool,
}

/// The state of a partition, in the worst case of all brokers' metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that every broker lists as in sync.
    pub isr: Vec<BrokerId>,
    /// The leaders that the brokers name. It is empty if the partition is offline.
    pub leaders: BTreeSet<BrokerId>,
}

/// The source of surveys. It remembers the nodes, because Kafka 3 does not list a broker that has stopped.
pub struct Surveyor {
    client: Client,
    options: ConnectionOptions,
    nodes: BTreeMap<BrokerId, Node>,
    connections: BTreeMap<Address, Arc<Connection>>,
}

impl Survey {
    /// Returns the ids of the nodes that `accepts` returns `true` for.
    pub fn ids(&self, accepts: impl Fn(&Node) -> bool) -> Vec<BrokerId> {
        self.nodes.values().filter(|node| accepts(node)).map(|node| node.id).collect()
    }

    /// Returns the names of the topics.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.partitions.keys().map(|partition| &*partition.topic).collect_set()
    }

    /// Returns the input of the health rules. `min_isr` returns `min.insync.replicas` of a topic.
    ///
    /// A survey does not show reassignments, so a replica that one adds counts as out of sync.
    pub fn snapshot(&self, min_isr: &dyn Fn(&str) -> usize) -> Snapshot<'_> {
        let broker = |node: &Node| {
            let state =
                if node.is_up() { BrokerState::Up } else { BrokerState::Fenced { has_shut_down: None } };
            (node.id, Broker { state, ..Broker::default() })
        };
        let replica = |node: &Node| match (node.is_ready(), node.is_fetching) {
            (true, _) => (node.id, ReplicaState::Up),
            (false, true) => (node.id, ReplicaState::Lagging),
            (false, false) => (node.id, ReplicaState::Away),
        };

        let status = match &self.quorum_error {
            Some(error) => QuorumStatus::NoLeader(error.clone()),
            None if self.is_zookeeper_mode => QuorumStatus::NotChecked,
            None => QuorumStatus::Described(self.nodes.values().map(replica).collect_map()),
        };

        // The partitions are sorted by topic, so those of one topic are consecutive.
        let mut topics: Vec<Topic<'_>> = Vec::new();
        for (TopicPartition { topic: name, partition: index }, state) in &self.partitions {
            let partition = Partition {
                index: *index,
                leader: state.leaders.first().copied(),
                replicas: &state.replicas,
                isr: &state.isr,
                configured_min_isr: min_isr(name),
                ..Partition::default()
            };
            match topics.last_mut().filter(|topic| topic.name == &**name) {
                Some(topic) => topic.partitions.push(partition),
                None => {
                    topics.push(Topic { name, is_internal: is_internal(name), partitions: vec![partition] })
                }
            }
        }

        Snapshot {
            brokers: self.nodes.values().filter(|node| node.is_broker).map(broker).collect_map(),
            quorum: Quorum { voters: self.ids(|node| node.is_voter), status },
            topics,
            has_share_groups: self.features.get("share.version").is_some_and(|level| *level > 0),
            is_visible: &|_| true,
        }
    }

    /// Returns the addresses of all brokers, as a value for `--bootstrap-server`.
    pub fn bootstrap_servers(&self) -> String {
        let addresses = self.nodes.values().filter_map(|node| Some(node.address.as_ref()?.to_string()));
        addresses.collect::<Vec<_>>().join(",")
    }
}

impl Surveyor {
    /// Creates a surveyor that starts from the brokers in the metadata of `client`.
    pub fn new(client: &Client) -> Self {
        let mut options = client.options().connection.clone();
        options.connect_timeout = options.connect_timeout.min(PROBE_TIMEOUT);
        options.request_timeout = options.request_timeout.min(PROBE_TIMEOUT);
        let mut nodes = BTreeMap::new();
        for (&id, broker) in &client.cluster().brokers {
            let address = Some(broker.address.clone());
            nodes.insert(id, Node { is_broker: true, is_registered: true, address, ..Node::new(id) });
        }
        Self { client: client.clone(), options, nodes, connections: BTreeMap::new() }
    }

    /// Takes a survey. It cannot fail: a node that does not respond is a part of the result.
    pub async fn survey(&mut self) -> Survey {
        let cluster_id = self.client.cluster().cluster_id.clone();
        let mut responses = Responses::new();

        // Probe the known brokers, and then those that only their responses have listed.
        self.probe_brokers(
            self.nodes.values().filter_map(|node| node.address.clone()).collect_set(),
            &mut responses,
        )
        .await;
        let views = responses.values().flatten().filter(|view| view.cluster_id == cluster_id);
        let listed = views.flat_map(|view| view.registered.values().cloned()).collect_set();
        self.probe_brokers(listed, &mut responses).await;

        let mut survey = merge::merge(&self.nodes, cluster_id.as_deref(), &responses);
        self.find_observers(&mut survey).await;
        self.probe_controllers(&mut survey).await;

        self.nodes.clone_from(&survey.nodes);
        survey
    }

    /// Sends `request` to the broker listener of `node`, once. The request has the timeout of `--timeout`,
    /// because a large broker needs more than [`PROBE_TIMEOUT`] to describe its topics or log directories.
    ///
    /// Errors: the node has no such listener, or does not respond.
    pub async fn send<R: Request>(&self, node: &Node, request: &R) -> anyhow::Result<R::Response> {
        let address = node.address.as_ref().context("the address of the broker is unknown")?;
        let connection = Connection::connect(address, self.client.options().connection.clone()).await?;
        Ok(connection.send(request).await?)
    }

    /// Adds the responses of those `addresses` that `responses` lacks.
    async fn probe_brokers(&mut self, addresses: BTreeSet<Address>, responses: &mut Responses) {
        let mut probes = JoinSet::new();
        for address in addresses.into_iter().filter(|address| !responses.contains_key(address)) {
            let open = self.connections.remove(&address);
            let options = self.options.clone();
            probes.spawn(async move { (probe::broker(&address, open, options).await, address) });
        }

        for (result, address) in probes.join_all().await {
            let view = result.map(|(connection, view)| {
                self.connections.insert(address.clone(), connection);
                view
            });
            responses.insert(address, view);
        }
    }

    /// Adds the addresses of dedicated controllers that are not voters, which only the controllers know.
    async fn find_observers(&self, survey: &mut Survey) {
        // The leader still lists an observer for some minutes after it was removed. So one that does not
        // fetch is kept only if an earlier survey has seen it.
        let is_member = |node: &Node| node.is_broker || node.is_voter || node.is_fetching;
        survey.nodes.retain(|id, node| is_member(node) || self.nodes.contains_key(id));

        let is_unknown = |node: &Node| !node.is_broker && node.controller_address.is_none();
        if survey.active_controller.is_none() || !survey.nodes.values().any(is_unknown) {
            return;
        }

        let admin = self.client.admin();
        let described = tokio::time::timeout(PROBE_TIMEOUT, admin.describe_controllers()).await;
        for (id, address) in described.ok().and_then(Result::ok).unwrap_or_default() {
            if let Some(node) = survey.nodes.get_mut(&id).filter(|node| is_unknown(node)) {
                node.is_controller = true;
                node.controller_address = Some(address);
            }
        }
    }

    /// Identifies the controllers that have not responded on a broker listener.
    async fn probe_controllers(&self, survey: &mut Survey) {
        let mut probes = JoinSet::new();
        for node in survey.nodes.values().filter(|node| node.program.is_none() && node.replaced_by.is_none())
        {
            if let Some(address) = node.controller_address.clone() {
                let id = node.id;
                let options = self.options.clone();
                probes.spawn(async move { (id, probe::controller(&address, options).await) });
            }
        }

        for (id, result) in probes.join_all().await {
            match (survey.nodes.get_mut(&id), result) {
                (Some(node), Ok(versions)) => node.identify(&versions, None),
                (Some(node), Err(failure)) if !node.is_broker => node.record_failure(&failure),
                _ => {}
            }
        }
    }
}
