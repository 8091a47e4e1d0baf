//! The rights of one request's client, with denials as Kafka's error codes. Source: Kafka `AuthHelper`.

use ottla_metadata::authorizer::TRUSTED_OPERATIONS;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;

use super::authorizer::{Authorizer, CLUSTER_NAME, Permission, ResourceType};
use super::operations::AclOperation;
use crate::request::RequestContext;

/// An authorizer, applied to the principal and the address of one request.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    authorizer: &'a Authorizer,
    pub context: &'a RequestContext,
}

impl<'a> Access<'a> {
    pub fn new(authorizer: &'a Authorizer, context: &'a RequestContext) -> Self {
        Self { authorizer, context }
    }

    /// Returns `true` if no ACL can deny the client an operation on a resource of this type.
    pub fn allows_all(self, operation: AclOperation, resource_type: ResourceType) -> bool {
        self.authorizer.allows_all(self.context, Permission { operation, resource_type })
    }

    /// Returns `true` if the operation is allowed. A denial is not audited as a rejected attempt, so this
    /// suits the items of a list, and the first of two alternative permissions.
    pub fn allows(self, operation: AclOperation, resource_type: ResourceType, name: &str) -> bool {
        self.authorizer.is_allowed(self.context, operation, resource_type, name)
    }

    /// Like [`Self::allows`], for the cluster.
    pub fn allows_on_cluster(self, operation: AclOperation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns `true` if the operation is allowed on at least one resource of this type.
    pub fn allows_any(self, operation: AclOperation, resource_type: ResourceType) -> bool {
        self.authorizer.authorize_any(self.context, operation, resource_type)
    }

    /// Returns `true` if a response may reveal the topic's name.
    pub fn sees_topic(self, name: &str) -> bool {
        self.allows(AclOperation::Describe, ResourceType::Topic, name)
    }

    /// Checks, audits and counts an operation that the client has requested.
    ///
    /// Errors: the `*_AUTHORIZATION_FAILED` of the resource type.
    pub fn check(
        self,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> Result<(), ErrorCode> {
        if !self.authorizer.authorize(self.context, operation, resource_type, name) {
            return Err(resource_type.denied_error());
        }

        // The handlers of these APIs count their topics by id, with the bytes.
        let has_records = matches!(
            self.context.api_key,
            ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::ShareAcknowledge
        );
        if !(has_records && resource_type == ResourceType::Topic) {
            self.count(operation, resource_type, name);
        }
        Ok(())
    }

    /// Adds an allowed operation to the client's usage.
    pub fn count(self, operation: AclOperation, resource_type: ResourceType, name: &str) {
        if let Some(account) = &self.context.usage {
            account.count_operation(operation, resource_type, name);
        }
    }

    /// Like [`Self::check`], for a topic.
    pub fn check_topic(self, operation: AclOperation, name: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Topic, name)
    }

    /// Like [`Self::check`], for a group.
    pub fn check_group(self, operation: AclOperation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Group, id)
    }

    /// Like [`Self::check`], for a transactional id.
    pub fn check_transaction(self, operation: AclOperation, id: &str) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::TransactionalId, id)
    }

    /// Like [`Self::check`], for the cluster.
    pub fn check_cluster(self, operation: AclOperation) -> Result<(), ErrorCode> {
        self.check(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns `true` if `CREATE` or `DELETE` on the cluster applies to the topic. Like a wildcard, they let
    /// only an operator or a node change a reserved topic.
    pub fn cluster_rights_cover(self, operation: AclOperation, topic: &str) -> bool {
        !self.authorizer.is_reserved(operation, topic)
            || TRUSTED_OPERATIONS.into_iter().any(|operation| self.allows_on_cluster(operation))
    }

    /// Checks the creation of a topic, which `CREATE` on the cluster or on the topic allows.
    pub fn check_topic_creation(self, name: &str) -> Result<(), ErrorCode> {
        if self.allows_on_cluster(AclOperation::Create)
            && self.cluster_rights_cover(AclOperation::Create, name)
        {
            self.count(AclOperation::Create, ResourceType::Topic, name);
            return Ok(());
        }
        self.check_topic(AclOperation::Create, name)
    }

    /// Returns the `AuthorizedOperations` bit field of a resource (KIP-430).
    pub fn operations(self, resource_type: ResourceType, name: &str) -> i32 {
        self.authorizer.authorized_operations(self.context, resource_type, name)
    }

    /// Returns the `ClusterAuthorizedOperations` bit field, which is 0 without `DESCRIBE` on the cluster.
    pub fn cluster_operations(self) -> i32 {
        if !self.allows_on_cluster(AclOperation::Describe) {
            return 0;
        }
        self.operations(ResourceType::Cluster, CLUSTER_NAME)
    }
}

/// Returns the permission needed to change a config resource, or `None` for an unknown type, which the
/// controller rejects.
pub(crate) fn config_permission(
    listener: Listener,
    kind: i8,
    name: &str,
) -> Option<(AclOperation, ResourceType, &str)> {
    Some(match ConfigResourceType::from_id(kind)? {
        ConfigResourceType::Topic => (AclOperation::AlterConfigs, ResourceType::Topic, name),
        ConfigResourceType::Group => (AclOperation::AlterConfigs, ResourceType::Group, name),
        ConfigResourceType::BrokerLogger if listener == Listener::Controller => {
            (AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)
        }
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger | ConfigResourceType::ClientMetrics => {
            (AclOperation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)
        }
    })
}
