//! The table of the audit events of every API (docs/design/security.md#audit-queue).
//!
//! It is a `match` without a catch-all arm, so a new API does not compile until it has a row. A test sends
//! every API, and fails if the node does not behave as its row states.

use ottla_metadata::audit::Action;
use ottla_protocol::api::ApiKey;

/// The relation of an API to the audit log. A denial is an event for every API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Auditing {
    /// The API changes no stored state.
    ReadOnly,
    /// The API is the work of producers and consumers, which is not administrative.
    Traffic,
    /// Nodes use the API to run the cluster, which is not administrative.
    Cluster,
    /// The API carries another request, which has its own events.
    Wrapper,
    /// An administrative change through the API has an event with one of these actions.
    Events(&'static [Action]),
}

/// Returns the row of an API.
#[must_use]
#[rustfmt::skip]
pub const fn auditing(api: ApiKey) -> Auditing {
    use {Action as A, ApiKey as K, Auditing::Events};
    match api {
        // The controller commits these events together with the change.
        K::CreateTopics                 => Events(&[A::TopicCreate, A::TopicRestore, A::TopicDelete]),
        K::DeleteTopics                 => Events(&[A::TopicDelete, A::TrashPurge]),
        K::CreatePartitions             => Events(&[A::PartitionsAdd]),
        K::AlterPartitionReassignments  => Events(&[A::Reassign]),
        K::ElectLeaders                 => Events(&[A::ElectLeaders]),
        K::AlterConfigs                 => Events(&[A::TopicAlter, A::ConfigAlter, A::MirrorAlter]),
        K::IncrementalAlterConfigs      => Events(&[A::TopicAlter, A::ConfigAlter, A::MirrorAlter, A::LoggerAlter]),
        K::CreateAcls                   => Events(&[A::AclCreate]),
        K::DeleteAcls                   => Events(&[A::AclDelete]),
        K::AlterClientQuotas            => Events(&[A::QuotaAlter]),
        K::AlterUserScramCredentials    => Events(&[A::UserAlter]),
        K::CreateDelegationToken        => Events(&[A::TokenCreate]),
        K::RenewDelegationToken         => Events(&[A::TokenRenew]),
        K::ExpireDelegationToken        => Events(&[A::TokenRenew, A::TokenDelete]),
        K::UpdateFeatures               => Events(&[A::FeatureUpdate]),
        K::UnregisterBroker             => Events(&[A::NodeUnregister]),
        K::UnregisterController         => Events(&[A::NodeUnregister]),

        // These events pass through the audit queue, as `LoggerAlter` does.
        K::OffsetCommit                 => Events(&[A::OffsetsReset]),
        K::OffsetDelete                 => Events(&[A::OffsetsDelete]),
        K::DeleteGroups                 => Events(&[A::GroupDelete]),
        K::AlterShareGroupOffsets       => Events(&[A::ShareOffsetsReset]),
        K::DeleteShareGroupOffsets      => Events(&[A::ShareOffsetsDelete]),
        K::DeleteRecords                => Events(&[A::RecordsDelete]),
        K::WriteTxnMarkers              => Events(&[A::TransactionAbort]),
        K::AlterReplicaLogDirs          => Events(&[A::ReplicaMove]),
        K::AddRaftVoter                 => Events(&[A::VoterAdd]),
        K::RemoveRaftVoter              => Events(&[A::VoterRemove]),

        // A query can carry a request for the schema registry.
        K::Envelope | K::OttlaQuery => Auditing::Wrapper,

        // Metadata and FindCoordinator can create a topic, whose event is that of the broker's CreateTopics.
        K::Metadata | K::FindCoordinator
        | K::Produce | K::InitProducerId | K::AddPartitionsToTxn | K::AddOffsetsToTxn | K::EndTxn
        | K::TxnOffsetCommit | K::JoinGroup | K::SyncGroup | K::Heartbeat | K::LeaveGroup
        | K::ConsumerGroupHeartbeat | K::ShareGroupHeartbeat | K::ShareFetch | K::ShareAcknowledge
        | K::StreamsGroupHeartbeat | K::StreamsGroupTopologyDescriptionUpdate => Auditing::Traffic,

        K::Vote | K::BeginQuorumEpoch | K::EndQuorumEpoch | K::UpdateRaftVoter | K::AlterPartition
        | K::BrokerRegistration | K::BrokerHeartbeat | K::ControllerRegistration | K::AllocateProducerIds
        | K::AssignReplicasToDirs | K::InitializeShareGroupState | K::ReadShareGroupState
        | K::WriteShareGroupState | K::DeleteShareGroupState => Auditing::Cluster,

        K::Fetch | K::FetchSnapshot | K::ListOffsets | K::OffsetFetch | K::OffsetForLeaderEpoch
        | K::ApiVersions | K::SaslHandshake | K::SaslAuthenticate | K::OttlaImpersonate
        | K::GetTelemetrySubscriptions | K::PushTelemetry | K::ReadShareGroupStateSummary
        | K::ListGroups | K::DescribeGroups | K::ConsumerGroupDescribe | K::ShareGroupDescribe
        | K::StreamsGroupDescribe | K::DescribeShareGroupOffsets | K::ListTransactions | K::DescribeTransactions
        | K::DescribeProducers | K::DescribeAcls | K::DescribeConfigs | K::ListConfigResources
        | K::DescribeLogDirs | K::DescribeDelegationToken | K::DescribeClientQuotas
        | K::DescribeUserScramCredentials | K::ListPartitionReassignments | K::DescribeQuorum
        | K::DescribeCluster | K::DescribeTopicPartitions => Auditing::ReadOnly,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::api::Listener;

    use super::*;
    use crate::request::route::route;
    use crate::security::operations::AclOperation::{Alter, AlterConfigs, Create, CreateTokens, Delete};

    #[test]
    fn api_that_needs_a_right_to_change_has_events() {
        let needs_right_to_change = |api: &ApiKey| {
            let permissions = route(*api).permissions(Listener::Broker);
            permissions
                .iter()
                .any(|needed| [Create, Delete, Alter, AlterConfigs, CreateTokens].contains(&needed.operation))
        };
        let changing = ApiKey::ALL.iter().copied().filter(needs_right_to_change);
        let unaudited: Vec<_> =
            changing.filter(|api| !matches!(auditing(*api), Auditing::Events(_))).collect();
        assert_eq!(unaudited, []);
    }
}
