//! Access control for the requests of both planes: the decisions of [`ottla_metadata::authorizer`] for a
//! request's principal and address, with the audit log.
//!
//! Source: Kafka `StandardAuthorizer`, `AuthHelper`.

mod audit;

use std::net::IpAddr;
use std::sync::Arc;

use ottla_metadata::authorizer::{self, Requester, Rule, is_reserved_operation};
pub(crate) use ottla_metadata::authorizer::{CLUSTER_NAME, ResourceType};
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_metadata::config::queues::DELAY_CLIENT_ID;
use ottla_metadata::config::{AuthorizerConfig, BrokerConfig};
use ottla_metadata::image::{AclsImage, MetadataImage};
use ottla_metadata::node_topics::AUDIT_TOPIC;
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Now;

use super::Principal;
use super::operations::AclOperation;
use crate::audit_queue::AuditQueue;
use crate::request::RequestContext;
pub(crate) use audit::TARGET as AUDIT_TARGET;
use audit::{AuditLog, Event};

/// An operation on resources of one type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Permission {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
}

/// The access control policy at one metadata image. A clone increments one reference count, and keeps its
/// ACLs when the original is updated. The default allows everything, like a node without
/// `authorizer.class.name`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Authorizer(Option<Arc<Policy>>);

#[derive(Clone, Debug)]
struct Policy {
    config: Arc<AuthorizerConfig>,
    /// `None` until the ACLs are loaded.
    acls: Option<AclsImage>,
    /// The ACLs at the end of the local metadata log, which decide the quorum's requests until then.
    local_acls: Option<AclsImage>,
    /// `true` for a change that a client has sent to a broker listener.
    is_from_client: bool,
    audit_log: Arc<AuditLog>,
}

impl Authorizer {
    /// Creates an authorizer with the ACLs of `image`.
    pub fn new(config: &BrokerConfig, image: &MetadataImage, audit_queue: &AuditQueue) -> Self {
        let mut authorizer = Self::unloaded(config, audit_queue);
        authorizer.update(image);
        authorizer
    }

    /// Creates an authorizer that allows only super users until the first [`Self::update`].
    pub fn unloaded(config: &BrokerConfig, audit_queue: &AuditQueue) -> Self {
        if !config.authorizer.is_enabled {
            return Self(None);
        }

        let config = Arc::new(config.authorizer.clone());
        let audit_log = Arc::new(AuditLog::new(audit_queue.clone()));
        let policy = Policy { config, acls: None, local_acls: None, is_from_client: false, audit_log };
        Self(Some(Arc::new(policy)))
    }

    /// Lets `acls` decide the requests of elections and of metadata replication until the first
    /// [`Self::update`], if `ottla.authorizer.node.acls.enable` is set. Nothing is known to be committed
    /// before the quorum has a leader, so voters that are not super users could otherwise never elect one.
    pub fn with_local_acls(mut self, acls: impl FnOnce() -> Option<AclsImage>) -> Self {
        if let Some(policy) = self.0.as_mut().filter(|policy| policy.config.has_node_acls) {
            Arc::make_mut(policy).local_acls = acls();
        }
        self
    }

    /// Returns the authorizer for a request that a client has sent to a broker listener. There, ClusterAction
    /// does not allow the changes that a node makes: the client may have no access to a controller listener.
    pub fn for_client(&self, context: &RequestContext) -> Self {
        let mut authorizer = self.clone();
        if let Some(policy) = &mut authorizer.0
            && policy.config.has_node_acls
            && is_change_by_node(context.api_key)
        {
            Arc::make_mut(policy).is_from_client = true;
        }
        authorizer
    }

    /// Returns `true` if only the control plane, which has the local ACLs, can decide the request yet.
    pub fn needs_local_acls(&self, context: &RequestContext) -> bool {
        let is_waiting = |policy: &Policy| policy.acls.is_none() && policy.config.has_node_acls;
        self.policy(context).is_some_and(is_waiting) && is_of_quorum(context.api_key)
    }

    /// Replaces all ACLs at once with those of `image`.
    pub fn update(&mut self, image: &MetadataImage) {
        if let Some(policy) = &mut self.0 {
            let policy = Arc::make_mut(policy);
            policy.acls = Some(image.acls.clone());
            policy.local_acls = None;
        }
    }

    /// Advances the rate limit of the audit log, and sets the time of the following denials.
    pub fn tick(&self, now: Now) {
        if let Some(policy) = &self.0 {
            policy.audit_log.tick(now);
        }
    }

    /// Returns `true` if `authorizer.class.name` is set.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Returns `true` if a wildcard does not allow a tenant this operation on `topic`.
    pub fn is_reserved(&self, operation: AclOperation, topic: &str) -> bool {
        self.0.as_ref().is_some_and(|policy| is_reserved_operation(&policy.config, operation, topic))
    }

    /// Returns `false` between [`Self::unloaded`] and the first [`Self::update`].
    pub fn is_loaded(&self) -> bool {
        self.0.as_ref().is_none_or(|policy| policy.acls.is_some())
    }

    /// Checks that the request can be decided yet.
    ///
    /// Errors: `UNKNOWN_SERVER_ERROR`, as for Kafka's `AuthorizerNotReadyException`, if the ACLs are not
    /// loaded and the principal is not a super user.
    pub fn check_ready(&self, context: &RequestContext) -> Result<(), ErrorCode> {
        match self.policy(context) {
            Some(policy)
                if policy.acls(context).is_none()
                    && !policy.config.is_super_user(context.principal.name()) =>
            {
                Err(ErrorCode::UNKNOWN_SERVER_ERROR)
            }
            _ => Ok(()),
        }
    }

    /// Returns `true` if the request needs no check for any resource: there is no authorizer, or the
    /// principal is this node or a super user. While the audit log includes grants, it returns `false` for a
    /// super user, so that the checks that follow log the resources.
    pub fn allows_all(&self, context: &RequestContext, _: Permission) -> bool {
        self.policy(context).is_none_or(|policy| {
            policy.config.is_super_user(context.principal.name()) && !audit::includes_grants()
        })
    }

    /// Returns `true` if no ACL can restrict the request's principal.
    pub fn is_super_user(&self, context: &RequestContext) -> bool {
        self.policy(context).is_none_or(|policy| policy.config.is_super_user(context.principal.name()))
    }

    /// Returns `true` if the request's principal is a *restricted user*: one that is no super user, and
    /// cannot grant itself rights. Its large requests have lower limits (docs/design/limits.md#tenants).
    pub fn is_restricted(&self, context: &RequestContext) -> bool {
        !self.is_super_user(context)
            && !self.is_allowed(context, AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns the tenant to which the requests of `principal` from `address` are charged.
    pub fn tenant(&self, principal: &Principal, address: IpAddr) -> Tenant {
        let is_super_user = |name| self.0.as_ref().is_some_and(|policy| policy.config.is_super_user(name));
        match principal {
            Principal::Internal => Tenant::Cluster,
            Principal::User(name) | Principal::Token(name) if is_super_user(name) => {
                Tenant::SuperUser(Arc::clone(name))
            }
            Principal::User(name) | Principal::Token(name) => Tenant::User(Arc::clone(name)),
            Principal::Anonymous if is_super_user(principal.name()) => {
                Tenant::SuperUser(principal.name().into())
            }
            Principal::Anonymous => Tenant::Address(address),
        }
    }

    /// Returns `true` if the principal may do anything with any resource of this type.
    pub fn has_any_right(&self, context: &RequestContext, resource_type: ResourceType) -> bool {
        resource_type.operations().iter().any(|&operation| {
            self.check(&Event { context, operation, resource_type, name: None }, AuditLog::filter)
        })
    }

    /// Returns `true` if the operation is allowed on the resource, and writes the decision to the audit log.
    pub fn authorize(
        &self,
        context: &RequestContext,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.check_access(&Event { context, operation, resource_type, name: Some(name) })
    }

    /// Like [`Self::authorize`], for filtering a list or for a permission that has an alternative. A denial
    /// is no failed access, so the decision is logged at TRACE.
    pub fn is_allowed(
        &self,
        context: &RequestContext,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> bool {
        self.check(&Event { context, operation, resource_type, name: Some(name) }, AuditLog::filter)
    }

    /// Like [`Self::authorize`], for at least one resource of the type.
    pub fn authorize_any(
        &self,
        context: &RequestContext,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        self.check_access(&Event { context, operation, resource_type, name: None })
    }

    /// Returns the `AuthorizedOperations` bit field of a resource. Source: KIP-430.
    pub fn authorized_operations(
        &self,
        context: &RequestContext,
        resource_type: ResourceType,
        name: &str,
    ) -> i32 {
        let operations = resource_type.operations().iter();
        let allowed =
            operations.filter(|operation| self.is_allowed(context, **operation, resource_type, name));
        allowed.fold(0, |field, operation| field | (1 << *operation as u8))
    }

    /// Returns the policy that applies to the request, or `None` if it is allowed everything.
    fn policy(&self, context: &RequestContext) -> Option<&Policy> {
        if context.principal == Principal::Internal {
            return None;
        }
        self.0.as_deref()
    }

    /// Decides an attempted access, and records a denial for the audit topic.
    fn check_access(&self, event: &Event<'_>) -> bool {
        let is_allowed = self.check(event, AuditLog::access);
        if !is_allowed && let Some(policy) = &self.0 {
            let tenant = self.tenant(&event.context.principal, event.context.client_address);
            policy.audit_log.record_denial(event, &tenant);
        }
        is_allowed
    }

    /// Returns `true` if the operation of `event` is allowed, and passes the rule that has decided to `log`.
    fn check(&self, event: &Event<'_>, log: fn(&AuditLog, &Event<'_>, Rule<'_>)) -> bool {
        let Event { context, operation, resource_type, name } = *event;
        let Some(policy @ Policy { config, audit_log, .. }) = self.policy(context) else { return true };

        let acls = policy.acls(context);
        let requester = Requester { user: context.principal.name(), address: context.client_address };
        let mut rule = match (acls, name) {
            (Some(acls), Some(name)) => {
                authorizer::decide(config, acls, requester, operation, resource_type, name)
            }
            (Some(acls), None) => authorizer::decide_any(config, acls, requester, operation, resource_type),
            (None, _) if config.is_super_user(requester.user) => Rule::SuperUser,
            (None, _) => Rule::DefaultDeny,
        };

        // With `ottla.authorizer.node.acls.enable`, ClusterAction on the cluster also allows the accesses
        // that a node needs. That applies only if no ACL has decided, so an explicit denial still holds.
        if let (Rule::DefaultDeny, Some(acls)) = (rule, acls)
            && config.has_node_acls
            && !policy.is_from_client
            && is_needed_by_node(event)
        {
            let operation = AclOperation::ClusterAction;
            let cluster = ResourceType::Cluster;
            let as_node = authorizer::decide(config, acls, requester, operation, cluster, CLUSTER_NAME);
            // Only an ACL counts, because `allow.everyone.if.no.acl.found` would make every client a node.
            if let Rule::Allow(_) = as_node {
                rule = as_node;
            }
        }

        log(audit_log, event, rule);
        rule.is_allowed()
    }
}

impl Policy {
    /// Returns the ACLs that decide the request, or `None` if only super users are served yet.
    fn acls(&self, context: &RequestContext) -> Option<&AclsImage> {
        // The local ACLs may not be committed, so they decide only the requests of the quorum.
        self.acls.as_ref().or(self.local_acls.as_ref().filter(|_| is_of_quorum(context.api_key)))
    }
}

/// Returns `true` for the APIs with which voters elect a leader and commit records.
fn is_of_quorum(api: ApiKey) -> bool {
    use ApiKey::{BeginQuorumEpoch, EndQuorumEpoch, Fetch, FetchSnapshot, UpdateRaftVoter, Vote};
    matches!(api, Vote | BeginQuorumEpoch | EndQuorumEpoch | Fetch | FetchSnapshot | UpdateRaftVoter)
}

/// Returns `true` for the APIs with which a joining node changes the cluster, on a controller listener.
fn is_change_by_node(api: ApiKey) -> bool {
    matches!(api, ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter | ApiKey::IncrementalAlterConfigs)
}

/// Returns `true` for an access that a node needs to join its cluster, to release delayed records, to
/// mirror or to write audit events. Granting it with ClusterAction adds no power: that permission already
/// allows to fetch every partition, and to send an Envelope to a controller.
fn is_needed_by_node(event: &Event<'_>) -> bool {
    if event.context.client_id.as_deref().is_some_and(is_mirror_client) {
        return true;
    }

    match event.context.api_key {
        ApiKey::DescribeTopicPartitions => event.operation == AclOperation::Describe,

        // The writer of audit events is an idempotent producer.
        ApiKey::InitProducerId => {
            event.operation == AclOperation::IdempotentWrite
                && event.context.client_id.as_deref() == Some(AUDIT_TOPIC.client_id)
        }

        // The service that releases delayed records reads, writes and deletes them, but creates no topic.
        ApiKey::Metadata
        | ApiKey::Fetch
        | ApiKey::OffsetForLeaderEpoch
        | ApiKey::Produce
        | ApiKey::AddPartitionsToTxn
        | ApiKey::TxnOffsetCommit
        | ApiKey::OffsetFetch
        | ApiKey::DeleteRecords => {
            event.resource_type == ResourceType::Topic
                && event.operation != AclOperation::Create
                && event.context.client_id.as_deref() == Some(DELAY_CLIENT_ID)
        }
        api => {
            (api == ApiKey::DescribeQuorum || is_change_by_node(api))
                && event.resource_type == ResourceType::Cluster
        }
    }
}
