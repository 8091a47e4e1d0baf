//! The interface between the request pipeline and access control. Source: Kafka `Authorizer`.

use ottla_protocol::error::ErrorCode;

use super::operations::AclOperation;
use crate::request::RequestContext;

/// The type of a resource that ACLs protect. Source: Kafka `ResourceType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceType {
    Topic,
    Group,
    Cluster,
    TransactionalId,
}

impl ResourceType {
    /// Returns the error for a denied operation on a resource of this type.
    pub fn denied_error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Self::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            Self::Cluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            Self::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        }
    }
}

/// An operation on resources of one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Permission {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
}

impl Permission {
    /// The permission that inter-broker requests need.
    pub const CLUSTER_ACTION: Self =
        Self { operation: AclOperation::ClusterAction, resource_type: ResourceType::Cluster };
}

/// An access control policy. It is called on the connection's shard, and must not block.
pub(crate) trait Authorizer: Send {
    /// Returns `true` if the request's principal and client address have `permission` on every resource of
    /// its type. The pipeline then needs no resource names, and does not decode the request to authorize it.
    fn allows_all(&self, context: &RequestContext, permission: Permission) -> bool;
}

/// The policy of a broker without `authorizer.class.name`.
pub(crate) struct AllowAll;

impl Authorizer for AllowAll {
    fn allows_all(&self, _: &RequestContext, _: Permission) -> bool {
        true
    }
}
