//! Configuration of a metadata log replica: its identity, bootstrap servers and timeouts.

use std::time::Duration;

use ottla_protocol::types::BrokerId;

use super::connections::Destination;
use super::voters::{Voter, VoterEndpoint, endpoint};

/// The config of one replica of the metadata log. Source: Kafka `QuorumConfig`, KIP-595, KIP-853.
#[derive(Clone, Debug)]
pub struct QuorumReplicaConfig {
    /// The cluster id. Requests with a different id are rejected.
    pub cluster_id: String,
    /// This replica: node, directory (always known), controller listeners, and the kraft.versions that it
    /// supports.
    pub local: Voter,
    /// Whether the replica can ever be a voter (`process.roles` contains `controller`). Such a replica syncs
    /// its log before every fetch, because the leader may count it as a voter before it learns that itself.
    pub can_become_voter: bool,
    /// The listener that replicas use to reach each other: the first of `controller.listener.names`.
    pub listener: String,
    /// `controller.quorum.bootstrap.servers` as host and port. The voters are used too if this is
    /// empty, or once a leader has responded.
    pub bootstrap_servers: Vec<(String, u16)>,
    /// `controller.quorum.auto.join.enable`: an observer that can become a voter adds itself to the voter
    /// set.
    pub auto_join: bool,
    /// Timeouts and size limits.
    pub limits: QuorumLimits,
}

impl QuorumReplicaConfig {
    /// Returns the address of node `id` on the quorum's listener, if `endpoints` has one.
    pub(super) fn destination(&self, id: BrokerId, endpoints: &[VoterEndpoint]) -> Option<Destination> {
        let VoterEndpoint { host, port, .. } = endpoint(endpoints, &self.listener)?;
        Some(Destination { id, host: host.clone(), port: *port })
    }

    /// Returns `true` if the cluster id of a request is absent, or is that of this cluster.
    pub(super) fn has_valid_cluster_id(&self, cluster_id: Option<&str>) -> bool {
        cluster_id.is_none_or(|id| id == self.cluster_id)
    }
}

/// Timeouts and size limits of the quorum. The defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumLimits {
    /// `controller.quorum.election.timeout.ms`: each election waits a random time between this and twice
    /// this.
    pub election_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`: the longest wait before an election after the leader has
    /// resigned. The wait after a rejected vote is a fraction of it.
    pub election_backoff_max: Duration,
    /// `controller.quorum.fetch.timeout.ms`: the time without a fetch response after which a voter starts an
    /// election.
    pub fetch_timeout: Duration,
    /// The shortest wait for a fetch response after which a follower suspects a leader that runs Ottla.
    /// `None` leaves that to `fetch_timeout`.
    pub suspicion_timeout: Option<Duration>,
    /// `controller.quorum.request.timeout.ms`: the time after which a request without a response is given up.
    /// It also limits a voter change.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`: the time after a failed request in which its peer gets no other.
    pub retry_backoff: Duration,
    /// Maximum time that the leader delays a Fetch for which it has no data. Source: Kafka
    /// `KafkaRaftClient.MAX_FETCH_WAIT_MS`.
    pub fetch_wait_max: Duration,
    /// `controller.quorum.fetch.max.bytes`: the size of the records that one Fetch requests.
    pub fetch_bytes_max: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`: the size of the chunk that one FetchSnapshot requests.
    pub fetch_snapshot_bytes_max: i32,
}

impl Default for QuorumLimits {
    fn default() -> Self {
        Self {
            election_timeout: Duration::from_millis(1000),
            election_backoff_max: Duration::from_millis(1000),
            fetch_timeout: Duration::from_millis(2000),
            suspicion_timeout: None,
            request_timeout: Duration::from_millis(2000),
            retry_backoff: Duration::from_millis(20),
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_max: 1 << 20,
            fetch_snapshot_bytes_max: 1 << 20,
        }
    }
}

impl QuorumLimits {
    /// Returns the time without fetches from a majority after which the leader resigns. Source: Kafka
    /// `LeaderState.CHECK_QUORUM_TIMEOUT_FACTOR`.
    #[must_use]
    pub fn check_quorum_timeout(&self) -> Duration {
        self.fetch_timeout + self.fetch_timeout / 2
    }

    /// Returns the time without a fetch from a voter after which the leader sends it BeginQuorumEpoch again.
    #[must_use]
    pub fn begin_quorum_epoch_period(&self) -> Duration {
        self.fetch_timeout / 2
    }
}
