//! The calls that a fetcher asks its host to perform, and their results.

use std::fmt;
use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResponse;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets_response::ListOffsetsResponse;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::metadata_response::MetadataResponse;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit_response::OffsetCommitResponse;
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use ottla_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch_response::OffsetForLeaderEpochResponse;
use ottla_protocol::mirror::MirrorPosition;

use crate::audit::Audit;
use crate::batches::Operation;

/// The number of a call. The host must pass exactly one result for it to the fetcher.
pub type Ticket = u64;

/// A broker of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Its node id.
    pub id: i32,
    /// Its advertised host.
    pub host: Arc<str>,
    /// Its advertised port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "broker {} at {}:{}", self.id, self.host, self.port)
    }
}

/// A sequence of fetches from one broker, which needs a connection of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The broker of the source from which the stream fetches.
    pub endpoint: Endpoint,
    /// The index among the streams to that broker.
    pub index: u8,
}

/// An action of the host. Calls may overlap, and each needs a timeout.
#[derive(Debug)]
pub enum Call {
    /// Send to the local coordinator of the mirror's group, in version 10 or later.
    Load(OffsetFetchRequest),
    /// Send to the local coordinator of the mirror's group, in version 10 or later.
    Save(OffsetCommitRequest),
    /// Prepare each operation, and pass it to its partition's shard.
    Shard(Vec<Operation>),
    /// Send to any broker of the source.
    Metadata(MetadataRequest),
    /// Send to any broker of the source.
    Configs(DescribeConfigsRequest),
    /// Perform one step of the audit, and return the audit.
    Audit(Box<Audit>),
    /// Send to this broker of the source.
    EpochEnds(Endpoint, OffsetForLeaderEpochRequest),
    /// Send to this broker of the source.
    Offsets(Endpoint, ListOffsetsRequest),
    /// Send on the stream's connection. If that has closed since the last fetch, the call must fail, because
    /// the broker may have restarted with another log.
    Fetch {
        /// The stream whose connection carries the request.
        stream: StreamId,
        /// A full or an incremental request of the stream's fetch session.
        request: FetchRequest,
        /// The highest version to use. Later ones need topic ids.
        version_max: i16,
        /// Size in bytes beyond which the host must not read the response.
        response_size_max: usize,
    },
}

/// The result of the [`Call`] of the same name.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Reply {
    Load(OffsetFetchResponse),
    Save(OffsetCommitResponse),
    /// One result for each operation, in their order.
    Shard(Vec<Result<MirrorPosition, ShardError>>),
    Metadata(MetadataResponse),
    Configs(DescribeConfigsResponse),
    Audit(Box<Audit>),
    EpochEnds(OffsetForLeaderEpochResponse),
    Offsets(ListOffsetsResponse),
    Fetch(FetchResponse),
}

/// The reason why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The response exceeds its `response_size_max`.
    TooLarge,
    /// Any other reason, as a lowercase clause without credentials.
    Failed(String),
}

/// The reason why an [`Operation`] has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardError {
    /// Its batches are invalid, for this reason.
    Invalid(String),
    /// The shard has returned this error.
    Rejected(ErrorCode),
}
