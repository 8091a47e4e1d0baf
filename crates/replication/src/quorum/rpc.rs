//! The requests and responses of the quorum protocol, and helpers that they share.
//!
//! The messages are the generated types of `ottla_protocol`, in which fields that a version lacks have their
//! defaults. The state machine therefore ignores versions: it sets every field and leaves the rest to the
//! encoder. Every message is about the single partition `__cluster_metadata-0`.

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use ottla_protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::api_versions_response::ApiVersionsResponse;
use ottla_protocol::messages::begin_quorum_epoch_request::BeginQuorumEpochRequest;
use ottla_protocol::messages::begin_quorum_epoch_response::BeginQuorumEpochResponse;
use ottla_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use ottla_protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use ottla_protocol::messages::end_quorum_epoch_request::EndQuorumEpochRequest;
use ottla_protocol::messages::end_quorum_epoch_response::EndQuorumEpochResponse;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::fetch_snapshot_request::FetchSnapshotRequest;
use ottla_protocol::messages::fetch_snapshot_response::FetchSnapshotResponse;
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use ottla_protocol::messages::update_raft_voter_request::UpdateRaftVoterRequest;
use ottla_protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;
use ottla_protocol::messages::vote_request::VoteRequest;
use ottla_protocol::messages::vote_response::VoteResponse;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::{DecodeError, Reader, Writer};

use super::log_state::OffsetAndEpoch;
use super::voters::{VoterEndpoint, endpoint};

/// Name of the metadata topic.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// Index of the metadata topic's only partition.
pub const METADATA_PARTITION: i32 = 0;

/// Host-assigned id of an inbound request that awaits its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

/// Id that the state machine assigns to an outbound request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorrelationId(pub u64);

/// The properties of an inbound request that its response depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestContext {
    /// The host-assigned id.
    pub id: RequestId,
    /// The listener that received the request. The response contains endpoints of the same listener.
    pub listener: String,
}

macro_rules! messages {
    ($(#[$doc:meta])* $name:ident { $($kind:ident($message:ident)),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name {
            $(
                #[doc = concat!("`", stringify!($message), "`.")]
                $kind($message),
            )*
        }

        impl $name {
            /// Returns the API of the message.
            #[must_use]
            pub const fn api_key(&self) -> ApiKey {
                match self {
                    $(Self::$kind(_) => ApiKey::$kind,)*
                }
            }

            /// Encodes the message in `version`.
            pub fn encode(&self, writer: &mut Writer, version: i16) {
                match self {
                    $(Self::$kind(message) => message.encode(writer, version),)*
                }
            }

            /// Decodes a message of `api`. Returns `None` if the API is not part of the quorum protocol.
            pub fn decode(
                api: ApiKey,
                reader: &mut Reader<'_>,
                version: i16,
            ) -> Result<Option<Self>, DecodeError> {
                match api {
                    $(ApiKey::$kind => $message::decode(reader, version).map(|message| Some(message.into())),)*
                    _ => Ok(None),
                }
            }
        }

        $(impl From<$message> for $name {
            fn from(message: $message) -> Self {
                Self::$kind(message)
            }
        })*
    };
}

messages! {
    /// A request between replicas, or from an admin client to the leader.
    Request {
        Vote(VoteRequest),
        BeginQuorumEpoch(BeginQuorumEpochRequest),
        EndQuorumEpoch(EndQuorumEpochRequest),
        Fetch(FetchRequest),
        FetchSnapshot(FetchSnapshotRequest),
        DescribeQuorum(DescribeQuorumRequest),
        AddRaftVoter(AddRaftVoterRequest),
        RemoveRaftVoter(RemoveRaftVoterRequest),
        UpdateRaftVoter(UpdateRaftVoterRequest),
        ApiVersions(ApiVersionsRequest),
    }
}

messages! {
    /// The response to a [`Request`].
    Response {
        Vote(VoteResponse),
        BeginQuorumEpoch(BeginQuorumEpochResponse),
        EndQuorumEpoch(EndQuorumEpochResponse),
        Fetch(FetchResponse),
        FetchSnapshot(FetchSnapshotResponse),
        DescribeQuorum(DescribeQuorumResponse),
        AddRaftVoter(AddRaftVoterResponse),
        RemoveRaftVoter(RemoveRaftVoterResponse),
        UpdateRaftVoter(UpdateRaftVoterResponse),
        ApiVersions(ApiVersionsResponse),
    }
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// The peer is unreachable, or the connection was lost.
    Disconnected,
    /// The peer supports no version that can express the request.
    UnsupportedVersion,
}

/// Reference to log or snapshot bytes that the host reads and adds to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attachment {
    /// Complete batches from the log: at least one, even if it is larger than `max_bytes`.
    Records {
        /// Offset of the first record.
        from: Offset,
        /// The offset at which the records end (exclusive): the log end, or the end of the committed records
        /// for a replica that has lost some.
        up_to: Offset,
        /// Soft limit on the size, in bytes.
        max_bytes: i32,
    },
    /// A chunk of a snapshot file, which may end inside a batch.
    Snapshot {
        /// The snapshot id.
        name: OffsetAndEpoch,
        /// Byte position of the chunk.
        position: u64,
        /// Maximum size of the chunk in bytes.
        max_bytes: i32,
    },
}

impl Request {
    /// Returns the sender's cluster id, if the request contains one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        match self {
            Self::Vote(request) => request.cluster_id.as_deref(),
            Self::BeginQuorumEpoch(request) => request.cluster_id.as_deref(),
            Self::EndQuorumEpoch(request) => request.cluster_id.as_deref(),
            Self::Fetch(request) => request.cluster_id.as_deref(),
            Self::FetchSnapshot(request) => request.cluster_id.as_deref(),
            Self::AddRaftVoter(request) => request.cluster_id.as_deref(),
            Self::RemoveRaftVoter(request) => request.cluster_id.as_deref(),
            Self::UpdateRaftVoter(request) => request.cluster_id.as_deref(),
            Self::DescribeQuorum(_) | Self::ApiVersions(_) => None,
        }
    }
}

impl Response {
    /// Returns the top-level error code.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        ErrorCode::from(match self {
            Self::Vote(response) => response.error_code,
            Self::BeginQuorumEpoch(response) => response.error_code,
            Self::EndQuorumEpoch(response) => response.error_code,
            Self::Fetch(response) => response.error_code,
            Self::FetchSnapshot(response) => response.error_code,
            Self::DescribeQuorum(response) => response.error_code,
            Self::AddRaftVoter(response) => response.error_code,
            Self::RemoveRaftVoter(response) => response.error_code,
            Self::UpdateRaftVoter(response) => response.error_code,
            Self::ApiVersions(response) => response.error_code,
        })
    }

    /// Adds the bytes of an [`Attachment`] to a Fetch or FetchSnapshot response. Other responses are
    /// unchanged.
    pub fn attach(&mut self, bytes: &Bytes) {
        match self {
            Self::Fetch(response) => {
                let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
                for partition in partitions {
                    partition.records = Some(bytes.clone());
                }
            }
            Self::FetchSnapshot(response) => {
                let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                for partition in partitions {
                    partition.unaligned_records = bytes.clone();
                }
            }
            _ => {}
        }
    }
}

/// The error code and leader information that the quorum's responses carry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LeaderHint {
    pub(super) error: ErrorCode,
    pub(super) epoch: LeaderEpoch,
    pub(super) leader: Option<BrokerId>,
    /// The leader's endpoints, or empty if the response has none.
    pub(super) endpoints: Vec<VoterEndpoint>,
}

impl LeaderHint {
    pub(super) fn new(error: i16, epoch: i32, leader: i32) -> Self {
        Self {
            error: ErrorCode::from(error),
            epoch: LeaderEpoch(epoch),
            leader: node(leader),
            endpoints: Vec::new(),
        }
    }

    /// Adds the leader's endpoint if it is among the response's `nodes`. `listener` is the listener that the
    /// request used.
    pub(super) fn with_endpoints(
        mut self,
        nodes: impl Iterator<Item = (i32, String, u16)>,
        listener: &str,
    ) -> Self {
        let leader = self.leader;
        let of_leader = nodes.filter(|(id, ..)| Some(BrokerId(*id)) == leader);
        self.endpoints = of_leader
            .map(|(_, host, port)| VoterEndpoint { listener: listener.to_string(), host, port })
            .collect();
        self
    }
}

/// Converts a node id from the wire. Returns `None` if it is negative.
pub(super) fn node(id: i32) -> Option<BrokerId> {
    (id >= 0).then_some(BrokerId(id))
}

/// Returns the leader's id and its endpoint for `listener`, for use in a response.
pub(super) fn leader_endpoint<'a>(
    leader: Option<BrokerId>,
    endpoints: &'a [VoterEndpoint],
    listener: &str,
) -> Option<(i32, &'a VoterEndpoint)> {
    Some((leader?.0, endpoint(endpoints, listener)?))
}

/// Returns the metadata partition of a message, or `None` unless that is the message's only partition.
macro_rules! singleton {
    ($topics:expr, $name:ident, $partition:ident) => {
        match $topics.as_slice() {
            [topic] if topic.$name == crate::quorum::rpc::METADATA_TOPIC => match topic.partitions.as_slice()
            {
                [partition] if partition.$partition == crate::quorum::rpc::METADATA_PARTITION => {
                    Some(partition)
                }
                _ => None,
            },
            _ => None,
        }
    };
}
pub(super) use singleton;
