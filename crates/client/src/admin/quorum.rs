//! The controllers: who leads them, and how far the others are.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
use ottla_protocol::messages::describe_quorum_response::ReplicaState;
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::types::{BrokerId, DirectoryId, LeaderEpoch, Offset, Uuid};

use super::Admin;
use crate::address::Address;
use crate::error::{ApiError, Error};

/// The quorum of controllers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The active controller, if there is one.
    pub leader: Option<BrokerId>,
    /// Where it listens as a controller, if it told.
    pub leader_address: Option<Address>,
    /// Number of its reign.
    pub leader_epoch: LeaderEpoch,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// Nodes that vote.
    pub voters: Vec<QuorumReplica>,
    /// Nodes that follow without a vote.
    pub observers: Vec<QuorumReplica>,
}

/// One node's copy of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// Which node.
    pub id: BrokerId,
    /// The end of its log, if the leader has heard of it.
    pub log_end_offset: Option<Offset>,
    /// The directory of its log. Voters that are fixed by `controller.quorum.voters` have none.
    pub directory_id: Option<DirectoryId>,
    /// How long ago it last fetched, if it has from this leader.
    pub since_fetch: Option<Duration>,
    /// How long ago it last had all of the leader's log, if it ever had.
    pub since_caught_up: Option<Duration>,
}

impl Admin {
    /// The quorum as its leader sees it.
    ///
    /// Errors: [`Error::TimedOut`] if it has none for all the time that a call may take.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, Error> {
        self.client.retry("describe the quorum", || self.describe_quorum_once()).await
    }

    /// Takes a voter out of the quorum (KIP-853). One that is not in it is no error.
    pub async fn remove_voter(&self, id: BrokerId, directory_id: DirectoryId) -> Result<(), Error> {
        let request =
            RemoveRaftVoterRequest { cluster_id: None, voter_id: id.0, voter_directory_id: directory_id.0 };
        let what = format!("remove voter {id}");
        self.client
            .retry(&what, || async {
                let response = self.client.send_to_any(&request).await?;
                match ApiError::check(response.error_code, response.error_message) {
                    Err(error) if error.code != ErrorCode::VOTER_NOT_FOUND => Err(Error::api(&what, error)),
                    _ => Ok(()),
                }
            })
            .await
    }

    async fn describe_quorum_once(&self) -> Result<QuorumDescription, Error> {
        const TOPIC: &str = "__cluster_metadata";
        let partitions = vec![PartitionData { partition_index: 0 }];
        let request =
            DescribeQuorumRequest { topics: vec![TopicData { topic_name: TOPIC.into(), partitions }] };
        let response = self.client.send_to_any(&request).await?;
        let failed = |error| Error::api("describe the quorum", error);
        ApiError::check(response.error_code, response.error_message).map_err(failed)?;
        let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or(Error::MissingResult)?;
        ApiError::check(partition.error_code, partition.error_message).map_err(failed)?;
        // The leader's own last fetch is the present by its clock, which ours need not agree with.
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
        Ok(QuorumDescription {
            leader_address: listener.map(|listener| Address::new(listener.host.clone(), listener.port)),
            leader: Some(BrokerId(partition.leader_id)).filter(|id| *id != BrokerId::NONE),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            high_watermark: Offset(partition.high_watermark),
            voters: partition.current_voters.into_iter().map(replica).collect(),
            observers: partition.observers.into_iter().map(replica).collect(),
        })
    }
}
