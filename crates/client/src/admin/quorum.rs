//! Admin operations on the KRaft controller quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use ottla_protocol::messages::describe_quorum_response::{DescribeQuorumResponse, ReplicaState};
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, Offset, Uuid};

use super::Admin;
use crate::BoxFuture;
use crate::address::Address;
use crate::connection::Connection;
use crate::error::{ApiError, Error};

/// The state of the controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The active controller, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader's controller listener, if reported.
    pub leader_address: Option<Address>,
    /// The name of that listener, if reported.
    pub listener_name: Option<String>,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark of the metadata log. All earlier offsets are committed.
    pub high_watermark: Offset,
    /// Nodes that vote.
    pub voters: Vec<QuorumReplica>,
    /// Nodes that replicate the log but do not vote.
    pub observers: Vec<QuorumReplica>,
}

/// The replication state of one voter or observer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node id.
    pub id: BrokerId,
    /// The log end offset, if the leader knows it.
    pub log_end_offset: Option<Offset>,
    /// The id of the metadata log directory. Static voters (`controller.quorum.voters`) have none.
    pub directory_id: Option<DirectoryId>,
    /// Time since the replica's last fetch from this leader, if any.
    pub since_fetch: Option<Duration>,
    /// Time since the replica was last caught up with the leader, if ever.
    pub since_caught_up: Option<Duration>,
}

impl Admin {
    /// Describes the quorum from its leader's point of view.
    ///
    /// Errors: [`Error::TimedOut`] if the quorum has no leader until the API timeout expires.
    pub fn describe_quorum(&self) -> BoxFuture<'_, Result<QuorumDescription, Error>> {
        Box::pin(async move {
            let request = QuorumDescription::request();
            let attempt =
                || async { QuorumDescription::from_response(self.client.send_to_any(&request).await?) };
            self.client.retry("describe the quorum", attempt).await
        })
    }

    /// Returns the address of each registered controller. Sends the request once, directly to the active
    /// controller's listener (KIP-919).
    pub fn describe_controllers(&self) -> BoxFuture<'_, Result<BTreeMap<BrokerId, Address>, Error>> {
        Box::pin(async move {
            const CONTROLLER_ENDPOINTS: i8 = 2;
            let address = self.describe_quorum().await?.leader_address.ok_or(Error::MissingResult)?;
            let connection = Connection::connect(&address, self.client.options().connection.clone()).await?;

            let request =
                DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
            let response = connection.send(&request).await?;

            // No controller is registered below `metadata.version` 3.7-IV0.
            if ErrorCode(response.error_code) == ErrorCode::UNSUPPORTED_VERSION {
                return Ok(BTreeMap::new());
            }
            ApiError::check(response.error_code, response.error_message)
                .map_err(|error| Error::api("describe the controllers", error))?;

            let controllers = response.brokers.into_iter().filter_map(|node| {
                Some((BrokerId(node.broker_id), Address::new(node.host, u16::try_from(node.port).ok()?)))
            });
            Ok(controllers.collect_map())
        })
    }

    /// Makes a controller that observes the quorum a voter (KIP-853). `address` is that of its listener
    /// `listener_name`. It is not an error if the node is already a voter.
    pub fn add_voter<'a>(
        &'a self,
        id: BrokerId,
        directory_id: DirectoryId,
        listener_name: &'a str,
        address: &'a Address,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let listener =
                Listener { name: listener_name.to_owned(), host: address.host.clone(), port: address.port };
            let request = AddRaftVoterRequest {
                cluster_id: None,
                timeout_ms: self.timeout_ms(),
                voter_id: id.0,
                voter_directory_id: directory_id.0,
                listeners: vec![listener],
                ack_when_committed: true,
            };

            self.call(&format!("add voter {id}"), &request, |response| {
                match ApiError::check(response.error_code, response.error_message) {
                    Err(error) if error.code != ErrorCode::DUPLICATE_VOTER => Err(error),
                    _ => Ok(()),
                }
            })
            .await
        })
    }

    /// Removes a voter from the quorum (KIP-853). It is not an error if the node is not a voter.
    pub fn remove_voter(&self, id: BrokerId, directory_id: DirectoryId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let request = RemoveRaftVoterRequest {
                cluster_id: None,
                voter_id: id.0,
                voter_directory_id: directory_id.0,
            };

            let what = format!("remove voter {id}");
            self.client
                .retry(&what, || async {
                    let response = self.client.send_to_any(&request).await?;
                    match ApiError::check(response.error_code, response.error_message) {
                        Err(error) if error.code != ErrorCode::VOTER_NOT_FOUND => {
                            Err(Error::api(&what, error))
                        }
                        _ => Ok(()),
                    }
                })
                .await
        })
    }
}

impl QuorumDescription {
    /// Returns the request for the quorum of the metadata log.
    #[must_use]
    pub fn request() -> DescribeQuorumRequest {
        const TOPIC: &str = "__cluster_metadata";
        let partitions = vec![PartitionData { partition_index: 0 }];
        DescribeQuorumRequest { topics: vec![TopicData { topic_name: TOPIC.into(), partitions }] }
    }

    /// Reads the response to [`Self::request`].
    ///
    /// Errors: [`Error::Api`] if the response has an error code.
    pub fn from_response(response: DescribeQuorumResponse) -> Result<Self, Error> {
        let failed = |error| Error::api("describe the quorum", error);
        ApiError::check(response.error_code, response.error_message).map_err(failed)?;

        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or(Error::MissingResult)?;
        ApiError::check(partition.error_code, partition.error_message).map_err(failed)?;

        // The ages are measured against the latest fetch timestamp, which is the leader's own, because the
        // local clock may differ from the leader's. A negative timestamp means that the event has never
        // happened.
        let replicas = partition.current_voters.iter().chain(&partition.observers);
        let now_ms = replicas.map(|state| state.last_fetch_timestamp).max().unwrap_or(0);
        let since = |then_ms: i64| (then_ms >= 0).then(|| Duration::from_millis(now_ms.abs_diff(then_ms)));
        let replica = |state: ReplicaState| QuorumReplica {
            directory_id: Some(state.replica_directory_id).filter(|id| *id != Uuid::ZERO).map(DirectoryId),
            since_fetch: since(state.last_fetch_timestamp),
            since_caught_up: since(state.last_caught_up_timestamp),
            id: BrokerId(state.replica_id),
            log_end_offset: Some(Offset(state.log_end_offset)).filter(|offset| offset.0 >= 0),
        };

        let leader = response.nodes.iter().find(|node| node.node_id == partition.leader_id);
        let listener = leader.and_then(|node| node.listeners.first());
        Ok(Self {
            leader_address: listener.map(|listener| Address::new(listener.host.clone(), listener.port)),
            listener_name: listener.map(|listener| listener.name.clone()),
            leader: Some(BrokerId(partition.leader_id)).filter(|id| *id != BrokerId::NONE),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            high_watermark: Offset(partition.high_watermark),
            voters: partition.current_voters.into_iter().map(replica).collect(),
            observers: partition.observers.into_iter().map(replica).collect(),
        })
    }
}
