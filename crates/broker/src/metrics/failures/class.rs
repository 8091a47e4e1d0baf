//! The meaning of each error code for the health of a client.

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;

/// The seriousness of an error, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorClass {
    /// A step of a protocol, or the result of a lookup. A healthy client may get it at any rate.
    Expected,
    /// An error of a leader change, a rebalance or a first lookup. It is a problem only if it persists.
    Transient(Fault),
    /// An error that does not occur in ordinary operation.
    Failure(Fault),
}

/// The likely origin of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The client's request, settings or state.
    Client,
    /// A right that the client lacks.
    Denied,
    /// The state of the cluster.
    Cluster,
}

impl ErrorClass {
    /// Classifies an error of `api`. An error that the table does not list is never [`Self::Expected`].
    #[must_use]
    pub fn of(api: ApiKey, error: ErrorCode) -> Self {
        match error {
            // Steps of a protocol. The rules for groups find rebalances and transactions that do not end.
            ErrorCode::UNSUPPORTED_VERSION if api == ApiKey::ApiVersions => Self::Expected,
            ErrorCode::UNKNOWN_MEMBER_ID if api == ApiKey::LeaveGroup => Self::Expected,
            ErrorCode::NONE
            | ErrorCode::MEMBER_ID_REQUIRED
            | ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::STALE_MEMBER_EPOCH
            | ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::UNSTABLE_OFFSET_COMMIT
            | ErrorCode::DUPLICATE_SEQUENCE_NUMBER
            | ErrorCode::OPERATION_NOT_ATTEMPTED
            | ErrorCode::FETCH_SESSION_ID_NOT_FOUND
            | ErrorCode::INVALID_FETCH_SESSION_EPOCH
            | ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
            | ErrorCode::UNKNOWN_SUBSCRIPTION_ID => Self::Expected,

            // Tools use these to find out what exists, but a member cannot work without its group.
            ErrorCode::GROUP_ID_NOT_FOUND if is_sent_by_member(api) => Self::Transient(Fault::Client),
            ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::TOPIC_ALREADY_EXISTS
            | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND
            | ErrorCode::RESOURCE_NOT_FOUND
            | ErrorCode::SECURITY_DISABLED
            | ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED
            | ErrorCode::ELECTION_NOT_NEEDED
            | ErrorCode::NO_REASSIGNMENT_IN_PROGRESS => Self::Expected,

            // Outdated state of the client. Any client can provoke these, even on a healthy cluster.
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::INCONSISTENT_TOPIC_ID
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::REBOOTSTRAP_REQUIRED
            | ErrorCode::OFFSET_OUT_OF_RANGE
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            | ErrorCode::UNKNOWN_PRODUCER_ID
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_RECORD_STATE
            | ErrorCode::SHARE_SESSION_NOT_FOUND
            | ErrorCode::INVALID_SHARE_SESSION_EPOCH
            | ErrorCode::THROTTLING_QUOTA_EXCEEDED => Self::Transient(Fault::Client),

            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED => Self::Failure(Fault::Denied),

            ErrorCode::CORRUPT_MESSAGE if api == ApiKey::Produce => Self::Failure(Fault::Client),
            ErrorCode::CORRUPT_MESSAGE
            | ErrorCode::UNKNOWN_SERVER_ERROR
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => Self::Failure(Fault::Cluster),

            _ if error.is_retriable() => Self::Transient(Fault::Cluster),
            _ => Self::Failure(Fault::Client),
        }
    }

    /// Returns the likely origin of the error, or `None` if the error is expected.
    #[must_use]
    pub fn fault(self) -> Option<Fault> {
        match self {
            Self::Expected => None,
            Self::Transient(fault) | Self::Failure(fault) => Some(fault),
        }
    }
}

fn is_sent_by_member(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::JoinGroup
            | ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
    )
}
