//! The handlers that routes refer to. Each plane matches on its enums exhaustively.

/// The plane and the handler of an API on one kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handler {
    /// A handler of the data plane.
    Shard(ShardApi),
    /// A handler of the control plane, which forwards to the active controller if necessary.
    Node(NodeApi),
    /// The control plane's metadata quorum.
    Quorum,
}

/// The handlers of the data plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardApi {
    Produce,
    Fetch,
    ListOffsets,
    Metadata,
    FindCoordinator,
    SaslHandshake,
    ApiVersions,
    DeleteRecords,
    InitProducerId,
    OffsetForLeaderEpoch,
    DescribeConfigs,
    AlterReplicaLogDirs,
    DescribeLogDirs,
    SaslAuthenticate,
    DescribeUserScramCredentials,
    DescribeCluster,
    DescribeProducers,
    GetTelemetrySubscriptions,
    PushTelemetry,
    ListConfigResources,
    DescribeTopicPartitions,
    OttlaQuery,
    OttlaImpersonate,
    Group(GroupApi),
    Transaction(TransactionApi),
    Share(ShareApi),
    ShareState(ShareStateApi),
}

/// The APIs of group coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupApi {
    JoinGroup,
    SyncGroup,
    Heartbeat,
    ConsumerGroupHeartbeat,
    ConsumerGroupDescribe,
    StreamsGroupHeartbeat,
    StreamsGroupDescribe,
    StreamsGroupTopologyDescriptionUpdate,
    ShareGroupHeartbeat,
    ShareGroupDescribe,
    AlterShareGroupOffsets,
    DeleteShareGroupOffsets,
    LeaveGroup,
    OffsetDelete,
    OffsetCommit,
    OffsetFetch,
    DescribeGroups,
    ListGroups,
    DeleteGroups,
}

/// The APIs of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionApi {
    AddPartitionsToTxn,
    AddOffsetsToTxn,
    EndTxn,
    WriteTxnMarkers,
    TxnOffsetCommit,
    DescribeTransactions,
    ListTransactions,
}

/// The APIs of share partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShareApi {
    ShareFetch,
    ShareAcknowledge,
    DescribeShareGroupOffsets,
}

/// The APIs of share coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShareStateApi {
    InitializeShareGroupState,
    ReadShareGroupState,
    WriteShareGroupState,
    DeleteShareGroupState,
    ReadShareGroupStateSummary,
}

/// The handlers of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeApi {
    CreateTopics,
    DeleteTopics,
    DescribeAcls,
    CreateAcls,
    DeleteAcls,
    AlterConfigs,
    CreatePartitions,
    ElectLeaders,
    IncrementalAlterConfigs,
    AlterPartitionReassignments,
    ListPartitionReassignments,
    DescribeClientQuotas,
    AlterClientQuotas,
    AlterUserScramCredentials,
    DescribeQuorum,
    AlterPartition,
    UpdateFeatures,
    Envelope,
    DescribeCluster,
    BrokerRegistration,
    BrokerHeartbeat,
    UnregisterBroker,
    UnregisterController,
    AllocateProducerIds,
    ControllerRegistration,
    AssignReplicasToDirs,
    AddRaftVoter,
    RemoveRaftVoter,
    CreateDelegationToken,
    RenewDelegationToken,
    ExpireDelegationToken,
    DescribeDelegationToken,
}

/// The APIs whose requests are split by shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SplitApi {
    ListOffsets,
    OffsetForLeaderEpoch,
    DeleteRecords,
    DescribeProducers,
    AlterReplicaLogDirs,
    DescribeLogDirs,
    WriteTxnMarkers,
}
