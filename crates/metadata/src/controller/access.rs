//! Authorization and quota hooks. The caller implements them for the principal of each request.

use crate::authorizer::{AclOperation, ResourceType};
use crate::config::flows::FlowUser;

/// A principal's permissions on topics. The default methods allow everything, as if there were no authorizer.
pub trait TopicAccess {
    /// Returns `true` if the principal may create the topic.
    fn may_create(&self, _topic: &str) -> bool {
        true
    }

    /// Returns `true` if the principal may describe the topic, and so learn that it exists.
    fn may_describe(&self, _topic: &str) -> bool {
        true
    }

    /// Returns `true` if the principal may describe the topic's configs.
    fn may_describe_configs(&self, _topic: &str) -> bool {
        true
    }

    /// Returns `true` if the principal may delete the topic.
    fn may_delete(&self, _topic: &str) -> bool {
        true
    }

    /// Returns `true` if the principal may add partitions to the topic.
    fn may_alter(&self, _topic: &str) -> bool {
        true
    }

    /// Returns `true` if the principal may perform the operation on the named resource.
    fn is_allowed(&self, _operation: AclOperation, _resource_type: ResourceType, _name: &str) -> bool {
        true
    }

    /// Returns the user to store for a flow that the request configures, or `None` without an authorizer.
    fn flow_user(&self) -> Option<FlowUser> {
        None
    }

    /// Returns `true` if no ACL can restrict the principal.
    fn is_super_user(&self) -> bool {
        true
    }

    /// Returns the principal, such as `User:alice`.
    fn principal(&self) -> String {
        "User:ANONYMOUS".to_owned()
    }

    /// Returns `true` if the principal may erase every entry of the trash, as an operator or a broker.
    fn may_purge_trash(&self) -> bool {
        true
    }

    /// Returns `true` if the principal may pause, resume and promote mirror topics.
    fn may_control_mirrors(&self) -> bool {
        true
    }

    /// Returns `true` if the request comes from the mirror service of a node. The default is `false`.
    fn is_mirror_service(&self) -> bool {
        false
    }
}

/// A [`TopicAccess`] that allows everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl TopicAccess for AllowAll {}

/// The error for an exhausted mutation quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaExceeded {
    /// Time to wait before retrying, in milliseconds.
    pub throttle_time_ms: i32,
}

/// A principal's partition mutation quota (KIP-599).
pub trait MutationQuota {
    /// Charges the creation or deletion of `partitions` partitions to the quota.
    ///
    /// Errors: the quota is exhausted. Nothing is charged in that case.
    fn charge(&mut self, partitions: usize) -> Result<(), QuotaExceeded>;
}

/// A [`MutationQuota`] without a limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unlimited;

impl MutationQuota for Unlimited {
    fn charge(&mut self, _partitions: usize) -> Result<(), QuotaExceeded> {
        Ok(())
    }
}
