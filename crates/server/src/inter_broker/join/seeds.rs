//! Seed probing for `--join`, and the rule for forming a new cluster
//! (docs/design/membership.md#forming-a-cluster).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{Address, Connection, ConnectionOptions, Resolver};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};
use ottla_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use ottla_protocol::types::BrokerId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::RETRY_INTERVAL;
use super::responder::{CLIENT_ID, JoinIdentity};

/// A cluster with an active controller, as one of its brokers describes it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RunningCluster {
    pub(super) cluster_id: String,
    /// The seed that responded, and the address of its name at which it did.
    pub(super) source: Address,
    pub(super) source_addr: SocketAddr,
    /// The voters' listeners, as `host:port`.
    pub(super) controllers: Vec<String>,
    pub(super) active_controller: Address,
    /// The ids of the current voters.
    pub(super) voters: BTreeSet<BrokerId>,
    /// The registered brokers, including the fenced ones.
    pub(super) brokers: Vec<DescribeClusterBroker>,
    /// The ids of all voters, observers and registered brokers.
    pub(super) used_ids: BTreeSet<BrokerId>,
}

/// The result of probing one seed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum SeedState {
    /// No usable response, for this reason. The seed may belong to a cluster.
    Unknown(String),
    /// The seed is this process.
    Local,
    /// The seed has an empty disk and is waiting for a cluster.
    New(JoinIdentity),
    /// The seed belongs to the cluster with this id, but is starting or has no active controller.
    Member(String),
    /// The seed is a broker of a running cluster.
    Running(RunningCluster),
}

impl SeedState {
    pub(super) fn cluster_id(&self) -> Option<&str> {
        match self {
            Self::Member(cluster_id) | Self::Running(RunningCluster { cluster_id, .. }) => Some(cluster_id),
            Self::Unknown(_) | Self::Local | Self::New(_) => None,
        }
    }
}

/// The latest state of each seed, in the order of the addresses. `None` until its first probe completes.
pub(super) type SeedStates = BTreeMap<Address, Option<SeedState>>;

/// The next step of a node with an empty disk.
#[derive(Debug, PartialEq)]
pub(super) enum Decision<'a> {
    /// Form a new cluster, which is expected to have this number of nodes.
    Bootstrap(usize),
    /// Join this cluster.
    Join(&'a RunningCluster),
    /// Keep probing. The string is the reason.
    Wait(String),
    /// The seeds belong to different clusters. The string lists them.
    Conflict(String),
}

/// Decides the next step of a node with an empty disk.
///
/// Only the seed with the lowest address bootstraps, and only after every other seed has confirmed that it is
/// new and expects the same seed to bootstrap. A timeout never causes a bootstrap, because an unresponsive
/// seed may belong to a cluster.
pub(super) fn decide(states: &SeedStates) -> Decision<'_> {
    let members = || states.iter().filter_map(|(seed, state)| Some((seed, state.as_ref()?.cluster_id()?)));
    if members().map(|(_, cluster_id)| cluster_id).collect_set().len() > 1 {
        let members: Vec<_> =
            members().map(|(seed, id)| format!("{seed} belongs to the cluster {id}")).collect();
        return Decision::Conflict(members.join(", "));
    }

    for state in states.values() {
        if let Some(SeedState::Running(running)) = state {
            return Decision::Join(running);
        }
    }

    // No cluster is running. One may be formed only if every seed is known to be new.
    let (first, first_state) = states.first_key_value().expect("the seed list is not empty");
    let obstacle = |(seed, state): (&Address, &Option<SeedState>)| match state {
        None => Some(format!("{seed} has not responded yet")),
        Some(SeedState::Unknown(reason)) => Some(format!("{seed} is unreachable ({reason})")),
        Some(SeedState::New(identity)) if identity.bootstrap_seed != *first => {
            Some(format!("{seed} was started with a different seed list"))
        }
        Some(SeedState::Local | SeedState::New(_)) => None,
        Some(SeedState::Member(_) | SeedState::Running(_)) => {
            Some(format!("{seed} belongs to a cluster that has no active controller"))
        }
    };
    let obstacles: Vec<String> = states.iter().filter_map(obstacle).collect();
    if !obstacles.is_empty() {
        return Decision::Wait(obstacles.join("; "));
    }

    match first_state {
        Some(SeedState::Local) => {
            // A list may name a node twice, by different names, so the nodes are counted by their tokens.
            let others = states.values().filter_map(|state| match state {
                Some(SeedState::New(identity)) => Some(identity.token),
                _ => None,
            });
            Decision::Bootstrap(1 + others.collect_set().len())
        }
        _ => Decision::Wait(format!("{first} has not formed the cluster yet")),
    }
}

/// Probes every seed repeatedly and independently, so that a slow one delays no other. Dropping it ends the
/// probes.
pub(super) struct Prober {
    pub(super) states: SeedStates,
    results: mpsc::Receiver<(Address, SeedState)>,
    _tasks: JoinSet<()>,
}

impl Prober {
    /// Starts the probes. `local_token` identifies this process. `timeout` limits one probe, excluding its
    /// name lookup.
    pub(super) fn start(
        seeds: &[Address],
        options: &ConnectionOptions,
        local_token: u64,
        timeout: Duration,
    ) -> Self {
        let states: SeedStates = seeds.iter().map(|seed| (seed.clone(), None)).collect_map();
        let (sender, results) = mpsc::channel(states.len());
        let options = ConnectionOptions { client_id: CLIENT_ID.to_owned(), ..options.clone() };
        let probe = Probe { options, local_token, timeout, is_only_seed: states.len() == 1 };

        let mut tasks = JoinSet::new();
        for seed in states.keys() {
            let seed = seed.clone();
            let sender = sender.clone();
            let probe = probe.clone();
            tasks.spawn(async move {
                while sender.send((seed.clone(), probe.seed(&seed).await)).await.is_ok() {
                    sleep(RETRY_INTERVAL).await;
                }
            });
        }
        Self { states, results, _tasks: tasks }
    }

    /// Waits for the next probe to complete, but not beyond `deadline`.
    pub(super) async fn update(&mut self, deadline: Instant) {
        if let Ok(Some((seed, state))) = timeout_at(deadline, self.results.recv()).await {
            self.states.insert(seed, Some(state));
        }
    }

    /// Returns `true` if every seed has been probed at least once.
    pub(super) fn is_complete(&self) -> bool {
        self.states.values().all(Option::is_some)
    }

    /// Returns `true` if this process is known to be one of the seeds.
    pub(super) fn includes_local(&self) -> bool {
        self.states.values().any(|state| *state == Some(SeedState::Local))
    }
}

/// The settings of the probes of one [`Prober`].
#[derive(Clone)]
struct Probe {
    options: ConnectionOptions,
    local_token: u64,
    timeout: Duration,
    is_only_seed: bool,
}

impl Probe {
    /// Probes every address of a seed. Its name may resolve to several nodes, including this process.
    async fn seed(&self, seed: &Address) -> SeedState {
        let addresses = match Resolver::default().resolve(seed).await {
            Ok(addresses) => addresses,
            Err(error) => return SeedState::Unknown(error.to_string()),
        };

        let mut probes: JoinSet<_> =
            addresses.into_iter().map(|to| self.clone().address(seed.clone(), to)).collect();
        let mut results = Vec::new();

        // One running broker is enough, so the other addresses are not awaited.
        while let Some(Ok((to, state))) = probes.join_next().await {
            if matches!(state, SeedState::Running(_)) {
                return state;
            }
            results.push((to, state));
        }
        self.combine(results)
    }

    /// Combines the states of a seed's addresses into the state of the seed.
    fn combine(&self, results: Vec<(SocketAddr, SeedState)>) -> SeedState {
        let mut failure = "the name has no address".to_owned();
        let mut responses = Vec::new();
        let mut may_hide_a_node = false;
        for (to, state) in results {
            match state {
                SeedState::Member(_) | SeedState::Running(_) => return state,
                SeedState::Unknown(reason) => {
                    // An address that does not respond may hide a node of an existing cluster. In a list,
                    // each entry is one node, so another address can answer for it. But a single name may
                    // resolve to the whole cluster.
                    may_hide_a_node |= self.is_only_seed && !to.ip().is_loopback();
                    failure = reason;
                }
                SeedState::Local | SeedState::New(_) => responses.push(state),
            }
        }

        responses.dedup();
        if responses.len() > 1 {
            return SeedState::Unknown("the name resolves to several nodes; list each one".to_owned());
        }

        match responses.pop() {
            Some(state) if !may_hide_a_node => state,
            _ => SeedState::Unknown(failure),
        }
    }

    /// Probes `to`, which is one address of `seed`.
    async fn address(self, seed: Address, to: SocketAddr) -> (SocketAddr, SeedState) {
        let deadline = Instant::now() + self.timeout;
        let described = timeout_at(deadline, describe_cluster(&seed, pinned(&self.options, to))).await;
        let (connection, cluster) = match described.unwrap_or_else(|_| Err(anyhow!("timed out"))) {
            Ok(described) => described,
            Err(error) => return (to, SeedState::Unknown(format!("{error:#}"))),
        };

        // A node that has not started responds with its identity, and a started one describes its cluster.
        let cluster_id = cluster.cluster_id.clone();
        let state = match JoinIdentity::from_response(&cluster) {
            Some(identity) if identity.token == self.local_token => SeedState::Local,
            Some(identity) if cluster_id.is_empty() => SeedState::New(identity),
            Some(_) => SeedState::Member(cluster_id),
            None if cluster.error_code != 0 => {
                SeedState::Unknown(ErrorCode::from(cluster.error_code).message().to_owned())
            }
            None => match timeout_at(deadline, describe_quorum(&connection, seed, to, cluster)).await {
                Ok(Ok(running)) => SeedState::Running(running),
                Ok(Err(_)) | Err(_) => SeedState::Member(cluster_id),
            },
        };
        (to, state)
    }
}

/// Returns `options` for a connection to `to`, one of the addresses of a seed. The connection keeps the
/// seed's name, against which TLS verifies the certificate.
pub(super) fn pinned(options: &ConnectionOptions, to: SocketAddr) -> ConnectionOptions {
    ConnectionOptions { resolver: Resolver::new(move |_| Ok(vec![to])), ..options.clone() }
}

/// Returns `true` if the node at `address` was started with `--join`, and is still waiting for its cluster.
/// Such a node closes the connections of clients.
pub async fn is_joining(address: &Address, options: ConnectionOptions) -> bool {
    let options = ConnectionOptions { client_id: CLIENT_ID.to_owned(), ..options };
    let described = describe_cluster(address, options).await;
    described.is_ok_and(|(_, cluster)| JoinIdentity::from_response(&cluster).is_some())
}

async fn describe_cluster(
    address: &Address,
    options: ConnectionOptions,
) -> anyhow::Result<(Connection, DescribeClusterResponse)> {
    // A seed closes the connections of probes when it goes on to start.
    let hint = if options.tls.is_some() || options.sasl.is_some() {
        "the seed is starting, or this is not its inter-broker listener"
    } else {
        "the seed may be starting"
    };
    let connection = Connection::connect(address, options).await.map_err(|error| error.failure)?;

    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let cluster = connection.send(&request).await;
    let cluster = cluster.context(hint)?;
    Ok((connection, cluster))
}

/// Completes the description of `cluster` with its controllers.
async fn describe_quorum(
    connection: &Connection,
    source: Address,
    source_addr: SocketAddr,
    cluster: DescribeClusterResponse,
) -> anyhow::Result<RunningCluster> {
    let partitions = vec![PartitionData { partition_index: 0 }];
    let topics = vec![TopicData { topic_name: "__cluster_metadata".into(), partitions }];
    let quorum = connection.send(&DescribeQuorumRequest { topics }).await?;
    let partition = quorum.topics.iter().flat_map(|topic| &topic.partitions).next();
    let Some(partition) = partition.filter(|partition| partition.error_code == 0) else {
        bail!("the cluster has no active controller");
    };

    let mut controllers = Vec::new();
    let mut active_controller = None;
    for node in &quorum.nodes {
        let Some(listener) = node.listeners.first() else { continue };
        let address = Address::new(listener.host.clone(), listener.port);
        controllers.push(address.to_string());
        if node.node_id == partition.leader_id {
            active_controller = Some(address);
        }
    }

    let replicas =
        partition.current_voters.iter().chain(&partition.observers).map(|replica| replica.replica_id);
    let brokers = cluster.brokers.iter().map(|broker| broker.broker_id);
    Ok(RunningCluster {
        cluster_id: cluster.cluster_id,
        source,
        source_addr,
        controllers,
        active_controller: active_controller.context("the active controller has no listener")?,
        voters: partition.current_voters.iter().map(|voter| BrokerId(voter.replica_id)).collect_set(),
        used_ids: replicas.chain(brokers).map(BrokerId).collect_set(),
        brokers: cluster.brokers,
    })
}

#[cfg(test)]
mod tests {
    use super::SeedState::{Local, Member};
    use super::*;

    fn new(token: u64, bootstrap_seed: &str) -> SeedState {
        SeedState::New(JoinIdentity { token, bootstrap_seed: Address::new(bootstrap_seed, 1) })
    }

    fn down() -> SeedState {
        SeedState::Unknown("down".into())
    }

    fn running(cluster_id: &str) -> SeedState {
        SeedState::Running(RunningCluster {
            cluster_id: cluster_id.into(),
            source: Address::new("b", 1),
            source_addr: "10.0.0.2:1".parse().unwrap(),
            controllers: Vec::new(),
            active_controller: Address::new("b", 2),
            voters: BTreeSet::new(),
            brokers: Vec::new(),
            used_ids: BTreeSet::new(),
        })
    }

    #[test]
    fn only_lowest_seed_bootstraps_and_only_if_all_seeds_are_new() {
        for (a, b, c, expected) in [
            (Local, new(2, "a"), Some(new(3, "a")), "Bootstrap(3)"),
            (Local, new(2, "a"), Some(new(2, "a")), "Bootstrap(2)"),
            (new(1, "a"), Local, Some(new(3, "a")), "Wait"),
            (Local, new(2, "a"), None, "Wait"),
            (Local, new(2, "a"), Some(down()), "Wait"),
            (Local, new(2, "a"), Some(Member("x".into())), "Wait"),
            (Local, new(2, "b"), Some(new(3, "a")), "Wait"),
            (Local, running("x"), Some(down()), "Join"),
            (Local, running("x"), Some(Member("y".into())), "Conflict"),
        ] {
            let seeds = ["a", "b", "c"].map(|host| Address::new(host, 1));
            let states: SeedStates = seeds.into_iter().zip([Some(a), Some(b), c]).collect();
            assert!(format!("{:?}", decide(&states)).starts_with(expected), "{states:?}");
        }
    }

    #[test]
    fn name_that_may_resolve_to_several_nodes_is_not_local() {
        for (is_only_seed, other_address, other, is_local) in [
            (true, "[::1]:1", down(), true),
            (true, "10.0.0.2:1", Local, true),
            (true, "10.0.0.2:1", down(), false),
            (false, "10.0.0.2:1", down(), true),
            (false, "10.0.0.2:1", new(2, "a"), false),
            (false, "10.0.0.2:1", Member("x".into()), false),
        ] {
            let probe = Probe {
                options: ConnectionOptions::default(),
                local_token: 1,
                timeout: Duration::ZERO,
                is_only_seed,
            };
            let results =
                vec![("10.0.0.1:1".parse().unwrap(), Local), (other_address.parse().unwrap(), other)];
            assert_eq!(probe.combine(results.clone()) == Local, is_local, "{results:?}");
        }
    }
}
