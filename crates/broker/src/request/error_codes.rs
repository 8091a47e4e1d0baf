//! The positions of the error codes in each response. Source: Kafka `errorCounts` of each response class.

use ottla_protocol::messages::response::ResponseKind;

/// Adds the fields at a path to `codes`. Every name in the path but the last is an array.
macro_rules! collect {
    ($codes:ident, $item:ident, $field:ident) => {
        $codes.push($item.$field)
    };
    ($codes:ident, $item:ident, $array:ident $(.$rest:ident)+) => {
        for item in &$item.$array {
            collect!($codes, item, $($rest).+);
        }
    };
}

/// Expands to a match with one arm for each row. A row lists the paths of an API's error codes, and may have
/// a condition.
macro_rules! by_api {
    ($response:ident, $codes:ident, $($api:ident $(($condition:expr))?: $($($path:ident).+),+;)*) => {
        match $response {
            $(ResponseKind::$api(body) $(if $condition)? => {
                $(collect!($codes, body, $($path).+);)+
            })*
        }
    };
}

/// Returns every error code of a response in `version`, including `NONE`.
#[expect(clippy::too_many_lines, reason = "a table with one row per API")]
pub(crate) fn error_codes(response: &ResponseKind, version: i16) -> Vec<i16> {
    let mut codes = Vec::new();
    by_api! {
        response, codes,
        OffsetFetch(version < 8): error_code, topics.partitions.error_code;
        OffsetFetch: groups.error_code, groups.topics.partitions.error_code;
        FindCoordinator(version < 4): error_code;
        FindCoordinator: coordinators.error_code;
        AddPartitionsToTxn(version < 4):
            results_by_topic_v3_and_below.results_by_partition.partition_error_code;
        AddPartitionsToTxn:
            error_code, results_by_transaction.topic_results.results_by_partition.partition_error_code;
        Produce: responses.partition_responses.error_code;
        Fetch: error_code, responses.partitions.error_code;
        ListOffsets: topics.partitions.error_code;
        Metadata: topics.error_code, topics.partitions.error_code;
        OffsetCommit: topics.partitions.error_code;
        JoinGroup: error_code;
        Heartbeat: error_code;
        LeaveGroup: error_code, members.error_code;
        SyncGroup: error_code;
        DescribeGroups: groups.error_code;
        ListGroups: error_code;
        SaslHandshake: error_code;
        ApiVersions: error_code;
        CreateTopics: topics.error_code;
        DeleteTopics: responses.error_code;
        DeleteRecords: topics.partitions.error_code;
        InitProducerId: error_code;
        OffsetForLeaderEpoch: topics.partitions.error_code;
        AddOffsetsToTxn: error_code;
        EndTxn: error_code;
        WriteTxnMarkers: markers.topics.partitions.error_code;
        TxnOffsetCommit: topics.partitions.error_code;
        DescribeAcls: error_code;
        CreateAcls: results.error_code;
        DeleteAcls: filter_results.error_code, filter_results.matching_acls.error_code;
        DescribeConfigs: results.error_code;
        AlterConfigs: responses.error_code;
        AlterReplicaLogDirs: results.partitions.error_code;
        DescribeLogDirs: error_code, results.error_code;
        SaslAuthenticate: error_code;
        CreatePartitions: results.error_code;
        CreateDelegationToken: error_code;
        RenewDelegationToken: error_code;
        ExpireDelegationToken: error_code;
        DescribeDelegationToken: error_code;
        DeleteGroups: results.error_code;
        ElectLeaders: error_code, replica_election_results.partition_result.error_code;
        IncrementalAlterConfigs: responses.error_code;
        AlterPartitionReassignments: error_code, responses.partitions.error_code;
        ListPartitionReassignments: error_code;
        OffsetDelete: error_code, topics.partitions.error_code;
        DescribeClientQuotas: error_code;
        AlterClientQuotas: entries.error_code;
        DescribeUserScramCredentials: error_code, results.error_code;
        AlterUserScramCredentials: results.error_code;
        Vote: error_code, topics.partitions.error_code;
        BeginQuorumEpoch: error_code, topics.partitions.error_code;
        EndQuorumEpoch: error_code, topics.partitions.error_code;
        DescribeQuorum: error_code, topics.partitions.error_code;
        AlterPartition: error_code, topics.partitions.error_code;
        UpdateFeatures: error_code, results.error_code;
        Envelope: error_code;
        FetchSnapshot: error_code, topics.partitions.error_code;
        DescribeCluster: error_code;
        DescribeProducers: topics.partitions.error_code;
        BrokerRegistration: error_code;
        BrokerHeartbeat: error_code;
        UnregisterBroker: error_code;
        DescribeTransactions: transaction_states.error_code;
        ListTransactions: error_code;
        AllocateProducerIds: error_code;
        ConsumerGroupHeartbeat: error_code;
        ConsumerGroupDescribe: groups.error_code;
        ControllerRegistration: error_code;
        GetTelemetrySubscriptions: error_code;
        PushTelemetry: error_code;
        AssignReplicasToDirs: error_code, directories.topics.partitions.error_code;
        ListConfigResources: error_code;
        DescribeTopicPartitions: topics.error_code, topics.partitions.error_code;
        ShareGroupHeartbeat: error_code;
        ShareGroupDescribe: groups.error_code;
        ShareFetch: error_code, responses.partitions.error_code;
        ShareAcknowledge: error_code, responses.partitions.error_code;
        AddRaftVoter: error_code;
        RemoveRaftVoter: error_code;
        UpdateRaftVoter: error_code;
        InitializeShareGroupState: results.partitions.error_code;
        ReadShareGroupState: results.partitions.error_code;
        WriteShareGroupState: results.partitions.error_code;
        DeleteShareGroupState: results.partitions.error_code;
        ReadShareGroupStateSummary: results.partitions.error_code;
        StreamsGroupHeartbeat: error_code;
        StreamsGroupDescribe: groups.error_code;
        DescribeShareGroupOffsets: groups.topics.partitions.error_code, groups.error_code;
        AlterShareGroupOffsets: error_code, responses.partitions.error_code;
        DeleteShareGroupOffsets: error_code, responses.error_code;
        StreamsGroupTopologyDescriptionUpdate: error_code;
        UnregisterController: error_code;
        OttlaQuery: error_code;
        OttlaImpersonate: error_code;
    }
    codes
}
