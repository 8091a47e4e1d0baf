//! Inputs and effects of the group coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ottla_metadata::config::{ConsumerGroupConfig, ShareGroupConfig, StreamsGroupConfig};
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::create_topics_request::CreatableTopic;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

use super::consumer::{RegexJob, ResolvedRegexes};
use super::share::{ShareJob, ShareJobToken};
use crate::host::{AppendToken, Record, RequestToken};
use crate::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ConsumerDescribedGroup,
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DeletableGroupResult,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DescribedGroup, ErrorCode,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
    ShareDescribedGroup, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, StreamsDescribedGroup,
    StreamsDescriptionUpdateRequest, StreamsDescriptionUpdateResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
};

/// The client identity and API version of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestContext {
    /// The client id from the request header, or an empty string.
    pub client_id: String,
    /// The client's address in the format of Java's `InetAddress.toString` without a host name: `/127.0.0.1`.
    pub client_host: String,
    /// Version of the request and of its response.
    pub api_version: i16,
    /// The client, if ACLs may hide topics from it and the request can start a [`RegexJob`].
    pub requester: Option<Requester>,
    /// `false` if the request is for a share group to whose dead-letter topic the client may not write. The
    /// records of a topic that the client adds to the group could get there.
    pub may_add_topics: bool,
}

/// The identity by which ACLs match a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The name of its principal, without `User:`.
    pub user: String,
    /// Its IP address.
    pub address: IpAddr,
}

/// A decoded and authorized request.
///
/// The host has done the checks that need the metadata image or the authorizer. It removes unauthorized and
/// unknown partitions (and adds them to the response afterwards), and sets both the name and the id of every
/// topic.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRequest {
    /// Joins the next generation of a classic group. The response is sent when the join phase completes.
    JoinGroup(JoinGroupRequest),
    /// Fetches a member's assignment; the leader's request contains all assignments. The response is sent
    /// when they are committed.
    SyncGroup(SyncGroupRequest),
    /// Renews the session of a classic member.
    Heartbeat(HeartbeatRequest),
    /// Joins, renews or leaves the membership in a consumer group.
    ConsumerGroupHeartbeat(Box<ConsumerGroupHeartbeatRequest>),
    /// Describes consumer groups.
    ConsumerGroupDescribe {
        /// Ids of the groups; each must belong to this partition.
        groups: Vec<String>,
    },
    /// Joins (with a topology), renews or leaves the membership in a streams group. The host has validated
    /// the topic names.
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// Describes streams groups.
    StreamsGroupDescribe {
        /// Ids of the groups; each must belong to this partition.
        groups: Vec<String>,
        /// Return the topology description of each group, or the reason why there is none.
        include_description: bool,
    },
    /// Stores the description of a streams group's topology.
    StreamsGroupTopologyDescriptionUpdate(Box<StreamsDescriptionUpdateRequest>),
    /// Joins, renews or leaves the membership in a share group.
    ShareGroupHeartbeat(Box<ShareGroupHeartbeatRequest>),
    /// Describes share groups.
    ShareGroupDescribe {
        /// Ids of the groups; each must belong to this partition.
        groups: Vec<String>,
    },
    /// Lists the partitions of a share group that have initialized state.
    SharePartitions {
        /// Id of the group.
        group: String,
    },
    /// Resets the start offsets of an empty share group. Unknown topics get an error in the response.
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest),
    /// Deletes the state of topics in an empty share group.
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest),
    /// Removes members from a group. Versions 0 to 2 use `member_id`, later ones `members`.
    LeaveGroup(LeaveGroupRequest),
    /// Commits offsets. `name` and `topic_id` of every topic are set; a `topic_id` of zero means unknown.
    OffsetCommit(OffsetCommitRequest),
    /// Commits offsets as part of a producer's transaction.
    TxnOffsetCommit(TxnOffsetCommitRequest),
    /// Fetches the committed offsets of one group.
    OffsetFetch(OffsetFetch),
    /// Describes classic groups.
    DescribeGroups {
        /// Ids of the groups; each must belong to this partition.
        groups: Vec<String>,
    },
    /// Lists the groups of this partition.
    ListGroups(ListGroupsRequest),
    /// Deletes empty groups and their offsets.
    DeleteGroups {
        /// Ids of the groups; each must belong to this partition.
        groups: Vec<String>,
    },
    /// Deletes offsets of one group.
    OffsetDelete(OffsetDeleteRequest),
    /// Ends a transaction that may have committed offsets in this partition.
    WriteTxnMarker(TxnMarker),
}

/// One group of an OffsetFetch request, in any version.
#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetch {
    /// The group, in the format of version 8 and later. `topics: None` requests all offsets; `name` of every
    /// topic is set.
    pub group: OffsetFetchRequestGroup,
    /// Return UNSTABLE_OFFSET_COMMIT for a partition with a pending transactional commit.
    pub require_stable: bool,
}

/// The result of a StreamsGroupHeartbeat: the response, and the topics that the host must create.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeat {
    /// The response for the member.
    pub response: StreamsGroupHeartbeatResponse,
    /// Internal topics of the application that do not exist yet.
    pub missing_topics: Vec<CreatableTopic>,
}

/// A transaction marker, as sent by the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnMarker {
    /// The producer id of the transaction.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Epoch of the transaction coordinator.
    pub coordinator_epoch: LeaderEpoch,
    /// Whether the transaction commits or aborts.
    pub result: TxnResult,
    /// The transaction version. From 2, the producer epoch must exceed the last one in the partition.
    pub transaction_version: i8,
}

/// The result of a transaction: commit or abort.
pub type TxnResult = TransactionResult;

/// The response to the [`GroupRequest`] variant of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupResponse {
    /// The JoinGroup response.
    JoinGroup(JoinGroupResponse),
    /// The SyncGroup response.
    SyncGroup(SyncGroupResponse),
    /// The Heartbeat response.
    Heartbeat(HeartbeatResponse),
    /// The ConsumerGroupHeartbeat response.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    /// The described consumer groups, in request order. `authorized_operations` is left at its default.
    ConsumerGroupDescribe(Vec<ConsumerDescribedGroup>),
    /// The StreamsGroupHeartbeat response.
    StreamsGroupHeartbeat(Box<StreamsHeartbeat>),
    /// The described streams groups, in request order. `authorized_operations` is left at its default.
    StreamsGroupDescribe(Vec<StreamsDescribedGroup>),
    /// The StreamsGroupTopologyDescriptionUpdate response.
    StreamsGroupTopologyDescriptionUpdate(StreamsDescriptionUpdateResponse),
    /// The ShareGroupHeartbeat response.
    ShareGroupHeartbeat(ShareGroupHeartbeatResponse),
    /// The described share groups, in request order. `authorized_operations` is left at its default.
    ShareGroupDescribe(Vec<ShareDescribedGroup>),
    /// The initialized partitions by topic. Empty if the group does not exist.
    SharePartitions(Result<BTreeMap<TopicId, BTreeSet<i32>>, ErrorCode>),
    /// The AlterShareGroupOffsets response.
    AlterShareGroupOffsets(AlterShareGroupOffsetsResponse),
    /// The DeleteShareGroupOffsets response.
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsResponse),
    /// The LeaveGroup response.
    LeaveGroup(LeaveGroupResponse),
    /// The OffsetCommit response: topics and partitions in request order, with both `name` and `topic_id`.
    OffsetCommit(OffsetCommitResponse),
    /// The TxnOffsetCommit response.
    TxnOffsetCommit(TxnOffsetCommitResponse),
    /// The offsets of one group. `name` is always set, and `topic_id` is copied from the request.
    OffsetFetch(OffsetFetchResponseGroup),
    /// The described classic groups, in request order. `authorized_operations` is left at its default.
    DescribeGroups(Vec<DescribedGroup>),
    /// The ListGroups response, sorted by group id.
    ListGroups(ListGroupsResponse),
    /// The result for each group, in request order.
    DeleteGroups(Vec<DeletableGroupResult>),
    /// The OffsetDelete response.
    OffsetDelete(OffsetDeleteResponse),
    /// The error code of the marker for this partition.
    WriteTxnMarker(ErrorCode),
}

/// An input of the group coordinator.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "an input is handled at once, and never stored")]
pub enum Input {
    /// A request arrived.
    Request {
        /// The token that identifies the response.
        token: RequestToken,
        /// The client identity and API version.
        context: RequestContext,
        /// The request body.
        request: GroupRequest,
    },
    /// The result of an [`Effect::Append`]: the log has appended or rejected the whole batch. Must be the
    /// next input about the log after the effect was polled. No other batch is returned until then.
    Appended {
        /// The token of the batch.
        batch: AppendToken,
        /// The base offset of the batch, or an error if none of its records is in the log.
        result: Result<Offset, ErrorCode>,
    },
    /// Every record below `end_offset` is committed: on all in-sync replicas, and as durable as the topic's
    /// config requires.
    Committed {
        /// The exclusive end of the committed records.
        end_offset: Offset,
    },
    /// Topics were deleted from the cluster.
    TopicsDeleted {
        /// Name and id of each deleted topic.
        topics: Vec<(String, TopicId)>,
    },
    /// A new metadata image. Also accepted during loading, because the coordinator needs an image to start.
    Metadata {
        /// The new image.
        image: Arc<MetadataImage>,
        /// The changes since the previous image, or `None` if anything may have changed.
        changes: Option<Arc<MetadataChanges>>,
    },
    /// A new broker config for consumer groups.
    ConsumerGroupConfig(Box<ConsumerGroupConfig>),
    /// A new broker config for streams groups.
    StreamsGroupConfig(Box<StreamsGroupConfig>),
    /// A new broker config for share groups.
    ShareGroupConfig(Box<ShareGroupConfig>),
    /// The result of an [`Effect::ShareState`].
    ShareStateDone {
        /// The token of the job.
        job: ShareJobToken,
        /// The error code of each partition.
        outcomes: BTreeMap<(TopicId, i32), ErrorCode>,
    },
    /// The result of an [`Effect::ResolveRegexes`].
    RegexesResolved(ResolvedRegexes),
    /// A timer tick. Required when the deadline is reached, and harmless at any other time.
    Timer,
}

/// An action that the host must perform. Effects are performed in the order in which they are returned.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Append one batch (acks=all) to the coordinator's partition, and report the result with
    /// [`Input::Appended`].
    Append {
        /// The token of the batch.
        batch: AppendToken,
        /// CreateTime of all records in the batch.
        timestamp: Timestamp,
        /// The records or the marker.
        contents: BatchContents,
    },
    /// Run the job on another thread, and report the result with [`Input::RegexesResolved`].
    ResolveRegexes(RegexJob),
    /// Send the operation to the share coordinator, and report the result with [`Input::ShareStateDone`].
    ShareState(ShareJob),
    /// Send the response to a request.
    Respond {
        /// The token of the request.
        token: RequestToken,
        /// The response body.
        response: GroupResponse,
    },
}

/// The contents of a batch. As in Kafka, every batch except a marker has base sequence 0. It is appended with
/// coordinator origin, so its sequence is not validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchContents {
    /// Non-transactional records.
    Records(Vec<Record>),
    /// Records in the producer's transaction: the batch carries the producer's id and epoch, and the
    /// transactional flag. The host has verified the transaction, or does so on append.
    Transactional {
        /// The producer id of the transaction.
        producer_id: ProducerId,
        /// The producer epoch.
        producer_epoch: ProducerEpoch,
        /// The offset commit records.
        records: Vec<Record>,
    },
    /// A control batch that ends the producer's transaction.
    Marker(TxnMarker),
}
