//! The route table: one row for every API, with everything that the request pipeline needs to process it.
//!
//! The table is a `match` without a catch-all arm, so a new API does not compile until it has a row.
//!
//! Source: Kafka `KafkaApis`, `ControllerApis`.

use ottla_protocol::api::{ApiKey, Listener};

use crate::security::authorizer::{Permission, ResourceType};
use crate::security::operations::AclOperation;

mod auditing;
mod handlers;

pub use auditing::{Auditing, auditing};
pub(crate) use handlers::{
    GroupApi, Handler, NodeApi, ShardApi, ShareApi, ShareStateApi, SplitApi, TransactionApi,
};

/// One row of the route table.
#[derive(Debug)]
pub(crate) struct Route {
    broker: Option<Handler>,
    controller: Option<Handler>,
    broker_permissions: &'static [Permission],
    controller_permissions: &'static [Permission],
    pub inter_broker: InterBroker,
    pub fan_out: FanOut,
    pub quota: Quota,
    pub overlap: Overlap,
}

/// The requests of an API that only brokers may send to a broker listener
/// (docs/design/security.md#inter-broker-apis). They need
/// `CLUSTER_ACTION` on the cluster instead of the row's permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InterBroker {
    Never,
    Always,
    /// Requests of this version or a later one.
    FromVersion(i16),
    /// A Fetch with a replica id.
    FollowerFetch,
    /// A FindCoordinator for share partitions.
    ShareCoordinatorKey,
}

/// The strategy that distributes a request to other shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FanOut {
    /// The connection's shard or the control plane handles all of it.
    None,
    /// The pipeline splits the request by shard, and runs the handler on each part.
    Split(SplitApi),
    /// The handler sends appends, reads or acknowledgements to the shards of its partitions.
    Partitions,
    /// The handler sends sub-requests to the shards of its coordinators.
    Coordinators,
}

/// The client quota that a request counts against. Source: KIP-13, KIP-124, KIP-599.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quota {
    /// No quota, unless the request is denied: it comes from another node.
    Exempt,
    /// `request_percentage`, which also applies to the variants below.
    Request,
    /// `producer_byte_rate`.
    Produce,
    /// `consumer_byte_rate`.
    Fetch,
    /// `controller_mutation_rate`.
    Mutation,
}

/// The rule by which a request may overlap earlier ones on its connection. See
/// [`RequestClass`](super::ordering::RequestClass).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overlap {
    Never,
    Produce,
    AddPartitionsToTxn,
    WriteTxnMarkers,
    WriteShareGroupState,
    Fetch,
    ApiVersions,
}

impl Route {
    /// Returns the handler on this kind of listener, or `None` if the API is not served there.
    pub fn handler(&self, listener: Listener) -> Option<Handler> {
        match listener {
            Listener::Broker => self.broker,
            Listener::Controller => self.controller,
        }
    }

    /// Returns the control plane's handler, on whichever kind of listener the API has one.
    pub fn node_api(&self) -> Option<NodeApi> {
        match (self.broker, self.controller) {
            (Some(Handler::Node(api)), _) | (_, Some(Handler::Node(api))) => Some(api),
            _ => None,
        }
    }

    /// Returns the permissions that a request may need, for the resources that it names.
    pub fn permissions(&self, listener: Listener) -> &'static [Permission] {
        match listener {
            Listener::Broker => self.broker_permissions,
            Listener::Controller => self.controller_permissions,
        }
    }
}

/// Returns `true` if a node serves the API on this kind of listener.
#[must_use]
pub fn is_served(api: ApiKey, listener: Listener) -> bool {
    route(api).handler(listener).is_some()
}

/// Returns `true` if shards pass the API's requests on this kind of listener to the control plane.
#[must_use]
pub fn is_served_by_node(api: ApiKey, listener: Listener) -> bool {
    matches!(route(api).handler(listener), Some(Handler::Node(_) | Handler::Quorum))
}

/// Expands the rows to the function [`route`]. A handler has the name of its API.
macro_rules! route_table {
    ($($api:ident: $broker:tt $controller:tt $fan_out:ident $quota:ident $overlap:ident
        $permissions:tt $(/ $on_controller:tt)? $(, $inter_broker:expr)?;)*) => {
        /// Returns the row of an API.
        pub(crate) fn route(api: ApiKey) -> &'static Route {
            match api {$(
                ApiKey::$api => &Route {
                    broker: route_table!(@handler $broker $api),
                    controller: route_table!(@handler $controller $api),
                    broker_permissions: route_table!(@permissions $permissions),
                    controller_permissions: route_table!(@permissions $($on_controller)? $permissions),
                    inter_broker: route_table!(@inter_broker $($inter_broker)?),
                    fan_out: route_table!(@fan_out $fan_out $api),
                    quota: Quota::$quota,
                    overlap: Overlap::$overlap,
                },
            )*}
        }
    };
    (@handler - $api:ident) => { None };
    (@handler Shard $api:ident) => { Some(Handler::Shard(ShardApi::$api)) };
    (@handler Group $api:ident) => { Some(Handler::Shard(ShardApi::Group(GroupApi::$api))) };
    (@handler Txn $api:ident) => { Some(Handler::Shard(ShardApi::Transaction(TransactionApi::$api))) };
    (@handler Share $api:ident) => { Some(Handler::Shard(ShardApi::Share(ShareApi::$api))) };
    (@handler ShareState $api:ident) => { Some(Handler::Shard(ShardApi::ShareState(ShareStateApi::$api))) };
    (@handler Node $api:ident) => { Some(Handler::Node(NodeApi::$api)) };
    (@handler Quorum $api:ident) => { Some(Handler::Quorum) };
    (@permissions [$($operation:ident $resource:ident),*] $($overridden:tt)?) => {
        &[$(Permission { operation: AclOperation::$operation, resource_type: ResourceType::$resource }),*]
    };
    (@inter_broker) => { InterBroker::Never };
    (@inter_broker $rule:expr) => { $rule };
    (@fan_out Split $api:ident) => { FanOut::Split(SplitApi::$api) };
    (@fan_out $kind:ident $api:ident) => { FanOut::$kind };
}

// Columns: API; handler on broker and on controller listeners (`-` if not served); fan-out; quota; overlap
// rule; permissions, followed by those on controller listeners if they differ; inter-broker rule, if any.
#[rustfmt::skip]
route_table! {
    Produce:                       Shard      -      Partitions   Produce  Produce [Write Topic, Write TransactionalId];
    Fetch:                         Shard      Quorum Partitions   Fetch    Fetch   [Read Topic] / [ClusterAction Cluster], InterBroker::FollowerFetch;
    ListOffsets:                   Shard      -      Split        Request  Never   [Describe Topic];
    Metadata:                      Shard      -      None         Request  Never   [Describe Topic];
    OffsetCommit:                  Group      -      Coordinators Request  Never   [Read Group, Read Topic];
    OffsetFetch:                   Group      -      Coordinators Request  Never   [Describe Group, Describe Topic];
    FindCoordinator:               Shard      -      None         Request  Never   [Describe Group, Describe TransactionalId], InterBroker::ShareCoordinatorKey;
    JoinGroup:                     Group      -      Coordinators Request  Never   [Read Group];
    Heartbeat:                     Group      -      Coordinators Request  Never   [Read Group];
    LeaveGroup:                    Group      -      Coordinators Request  Never   [Read Group];
    SyncGroup:                     Group      -      Coordinators Request  Never   [Read Group];
    DescribeGroups:                Group      -      Coordinators Request  Never   [Describe Group];
    ListGroups:                    Group      -      Coordinators Request  Never   [Describe Group];
    SaslHandshake:                 Shard      Shard  None         Request  Never   [];
    ApiVersions:                   Shard      Shard  None         Request  ApiVersions [];
    CreateTopics:                  Node       Node   None         Mutation Never   [Create Topic, DescribeConfigs Topic];
    DeleteTopics:                  Node       Node   None         Mutation Never   [Delete Topic];
    DeleteRecords:                 Shard      -      Split        Request  Never   [Delete Topic];
    InitProducerId:                Shard      -      Coordinators Request  Never   [Write TransactionalId, IdempotentWrite Cluster];
    OffsetForLeaderEpoch:          Shard      -      Split        Request  Never   [Describe Topic];
    AddPartitionsToTxn:            Txn        -      Coordinators Request  AddPartitionsToTxn [Write Topic, Write TransactionalId], InterBroker::FromVersion(4);
    AddOffsetsToTxn:               Txn        -      Coordinators Request  Never   [Write TransactionalId, Read Group];
    EndTxn:                        Txn        -      Coordinators Request  Never   [Write TransactionalId];
    WriteTxnMarkers:               Txn        -      Split        Exempt   WriteTxnMarkers [ClusterAction Cluster], InterBroker::Always;
    TxnOffsetCommit:               Txn        -      Coordinators Request  Never   [Write TransactionalId, Read Group, Read Topic];
    DescribeAcls:                  Node       Node   None         Request  Never   [Describe Cluster];
    CreateAcls:                    Node       Node   None         Request  Never   [Alter Cluster];
    DeleteAcls:                    Node       Node   None         Request  Never   [Alter Cluster];
    DescribeConfigs:               Shard      Shard  None         Request  Never   [DescribeConfigs Cluster, DescribeConfigs Topic, DescribeConfigs Group];
    AlterConfigs:                  Node       Node   None         Request  Never   [AlterConfigs Cluster, AlterConfigs Topic, AlterConfigs Group];
    AlterReplicaLogDirs:           Shard      -      Split        Request  Never   [Alter Cluster];
    DescribeLogDirs:               Shard      -      Split        Request  Never   [Describe Cluster];
    SaslAuthenticate:              Shard      Shard  None         Request  Never   [];
    CreatePartitions:              Node       Node   None         Mutation Never   [Alter Topic];
    CreateDelegationToken:         Node       Node   None         Request  Never   [CreateTokens User];
    RenewDelegationToken:          Node       Node   None         Request  Never   [];
    ExpireDelegationToken:         Node       Node   None         Request  Never   [];
    DescribeDelegationToken:       Node       -      None         Request  Never   [Describe DelegationToken, DescribeTokens User];
    DeleteGroups:                  Group      -      Coordinators Request  Never   [Delete Group];
    ElectLeaders:                  Node       Node   None         Request  Never   [Alter Cluster];
    IncrementalAlterConfigs:       Node       Node   None         Request  Never   [AlterConfigs Cluster, AlterConfigs Topic, AlterConfigs Group];
    AlterPartitionReassignments:   Node       Node   None         Request  Never   [Alter Cluster];
    ListPartitionReassignments:    Node       Node   None         Request  Never   [Describe Cluster];
    OffsetDelete:                  Group      -      Coordinators Request  Never   [Delete Group, Read Topic];
    DescribeClientQuotas:          Node       -      None         Request  Never   [DescribeConfigs Cluster];
    AlterClientQuotas:             Node       Node   None         Request  Never   [AlterConfigs Cluster];
    DescribeUserScramCredentials:  Shard      -      None         Request  Never   [Describe Cluster];
    AlterUserScramCredentials:     Node       Node   None         Request  Never   [Alter Cluster];
    Vote:                          -          Quorum None         Exempt   Never   [ClusterAction Cluster];
    BeginQuorumEpoch:              -          Quorum None         Exempt   Never   [ClusterAction Cluster];
    EndQuorumEpoch:                -          Quorum None         Exempt   Never   [ClusterAction Cluster];
    DescribeQuorum:                Node       Quorum None         Request  Never   [Describe Cluster];
    AlterPartition:                -          Node   None         Exempt   Never   [ClusterAction Cluster];
    UpdateFeatures:                Node       Node   None         Request  Never   [Alter Cluster];
    Envelope:                      -          Node   None         Exempt   Never   [ClusterAction Cluster];
    FetchSnapshot:                 -          Quorum None         Exempt   Never   [ClusterAction Cluster];
    DescribeCluster:               Shard      Node   None         Request  Never   [] / [Alter Cluster];
    DescribeProducers:             Shard      -      Split        Request  Never   [Read Topic];
    BrokerRegistration:            -          Node   None         Exempt   Never   [ClusterAction Cluster];
    BrokerHeartbeat:               -          Node   None         Exempt   Never   [ClusterAction Cluster];
    UnregisterBroker:              Node       Node   None         Request  Never   [Alter Cluster];
    DescribeTransactions:          Txn        -      Coordinators Request  Never   [Describe TransactionalId, Describe Topic];
    ListTransactions:              Txn        -      Coordinators Request  Never   [Describe TransactionalId];
    AllocateProducerIds:           -          Node   None         Exempt   Never   [ClusterAction Cluster];
    ConsumerGroupHeartbeat:        Group      -      Coordinators Request  Never   [Read Group, Describe Topic];
    ConsumerGroupDescribe:         Group      -      Coordinators Request  Never   [Describe Group, Describe Topic];
    ControllerRegistration:        -          Node   None         Exempt   Never   [ClusterAction Cluster];
    GetTelemetrySubscriptions:     Shard      -      None         Request  Never   [];
    PushTelemetry:                 Shard      -      None         Request  Never   [];
    AssignReplicasToDirs:          -          Node   None         Exempt   Never   [ClusterAction Cluster];
    ListConfigResources:           Shard      -      None         Request  Never   [DescribeConfigs Cluster];
    DescribeTopicPartitions:       Shard      -      None         Request  Never   [Describe Topic];
    ShareGroupHeartbeat:           Group      -      Coordinators Request  Never   [Read Group, Describe Topic];
    ShareGroupDescribe:            Group      -      Coordinators Request  Never   [Describe Group, Describe Topic];
    ShareFetch:                    Share      -      Partitions   Fetch    Never   [Read Group, Read Topic];
    ShareAcknowledge:              Share      -      Partitions   Request  Never   [Read Group, Read Topic];
    AddRaftVoter:                  Node       Quorum None         Request  Never   [Alter Cluster];
    RemoveRaftVoter:               Node       Quorum None         Request  Never   [Alter Cluster];
    UpdateRaftVoter:               -          Quorum None         Exempt   Never   [ClusterAction Cluster];
    InitializeShareGroupState:     ShareState -      Coordinators Exempt   Never   [ClusterAction Cluster], InterBroker::Always;
    ReadShareGroupState:           ShareState -      Coordinators Exempt   Never   [ClusterAction Cluster], InterBroker::Always;
    WriteShareGroupState:          ShareState -      Coordinators Exempt   WriteShareGroupState [ClusterAction Cluster], InterBroker::Always;
    DeleteShareGroupState:         ShareState -      Coordinators Exempt   Never   [ClusterAction Cluster], InterBroker::Always;
    ReadShareGroupStateSummary:    ShareState -      Coordinators Exempt   Never   [ClusterAction Cluster], InterBroker::Always;
    StreamsGroupHeartbeat:         Group      -      Coordinators Request  Never   [Read Group, Describe Topic];
    StreamsGroupDescribe:          Group      -      Coordinators Request  Never   [Describe Group, Describe Topic];
    DescribeShareGroupOffsets:     Share      -      Coordinators Request  Never   [Describe Group, Describe Topic];
    AlterShareGroupOffsets:        Group      -      Coordinators Request  Never   [Read Group, Read Topic];
    DeleteShareGroupOffsets:       Group      -      Coordinators Request  Never   [Delete Group, Read Topic];
    StreamsGroupTopologyDescriptionUpdate: Group      -      Coordinators Request  Never   [Read Group];
    UnregisterController:          Node       Node   None         Request  Never   [Alter Cluster];
    OttlaQuery:                    Shard      Shard  None         Request  Never   [];
    OttlaImpersonate:              Shard      -      None         Exempt   Never   [ClusterAction Cluster], InterBroker::Always;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_serve_kafka_apis_on_kafka_listeners_with_known_exceptions() {
        let differences = |listener| -> Vec<ApiKey> {
            let apis = ApiKey::ALL.iter().copied();
            apis.filter(|api| is_served(*api, listener) != api.is_served_on(listener)).collect()
        };
        assert_eq!(differences(Listener::Broker), []);
        assert_eq!(
            differences(Listener::Controller),
            [ApiKey::DescribeDelegationToken, ApiKey::DescribeUserScramCredentials,]
        );
    }

    #[test]
    fn only_connection_setup_token_renewal_and_telemetry_need_no_permission() {
        let is_open = |api: &ApiKey| {
            is_served(*api, Listener::Broker) && route(*api).permissions(Listener::Broker).is_empty()
        };
        let open: Vec<_> = ApiKey::ALL.iter().copied().filter(is_open).collect();
        assert_eq!(
            open,
            [
                ApiKey::SaslHandshake,
                ApiKey::ApiVersions,
                ApiKey::SaslAuthenticate,
                ApiKey::RenewDelegationToken,
                ApiKey::ExpireDelegationToken,
                ApiKey::DescribeCluster,
                ApiKey::GetTelemetrySubscriptions,
                ApiKey::PushTelemetry,
                // The monitor authorizes each query, and each name in its result.
                ApiKey::OttlaQuery
            ]
        );
    }
}
