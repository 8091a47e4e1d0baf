//! Authorization of the requests that the control plane handles, before any validation.
//!
//! A broker forwards a request unchecked, and the active controller checks it with the client's principal and
//! address. The node does not rely on the shard's authorize stage, which cannot see inside an Envelope.
//!
//! Source: Kafka `ControllerApis`, `AuthHelper`.

use std::cell::OnceCell;
use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_metadata::config::flows::FlowUser;
use ottla_metadata::config::mirrors::is_mirror_client;
use ottla_metadata::controller::TopicAccess;
use ottla_metadata::delta::MetadataChanges;
use ottla_protocol::api::Listener;
use ottla_protocol::error::ErrorCode;

use crate::message::NodeRequest;
use crate::node::{BootError, Node, NodeEffect, NodeFailure};
use crate::request::RequestContext;
use crate::request::route::route;
use crate::security::Principal;
use crate::security::access::{Access, config_permission};
use crate::security::authorizer::{Authorizer, CLUSTER_NAME, Permission, ResourceType};
use crate::security::operations::AclOperation;

impl Node {
    /// Loads the ACLs once the published image has reached the high watermark. An older image may lack a
    /// DENY, so until then only super users are served (KAFKA-13649).
    pub(in crate::node) fn maybe_load_authorizer(&mut self) {
        if self.authorizer.is_loaded() || !self.has_current_acls() {
            return;
        }

        self.authorizer.update(&self.published);
        let changes = Arc::new(MetadataChanges { caught_up: true, ..Default::default() });
        self.effects.push_back(NodeEffect::Publish { image: Arc::clone(&self.published), changes });
    }

    /// Repeats the boot's check for ACLs once the node has caught up, because a new node has no metadata at
    /// its boot.
    ///
    /// Errors: the cluster has ACLs, and this node may not ignore them.
    pub(in crate::node) fn maybe_check_acls(&mut self) -> Result<(), NodeFailure> {
        if !self.must_check_acls || !self.has_current_acls() {
            return Ok(());
        }

        self.must_check_acls = false;
        if self.published.acls.by_id().is_empty() {
            Ok(())
        } else {
            Err(Box::new(BootError::IgnoredAcls).into())
        }
    }

    /// Returns `true` if the published image has reached the high watermark.
    fn has_current_acls(&mut self) -> bool {
        self.controller_channel.is_none() || self.control().metadata_log.quorum().is_caught_up()
    }

    /// Checks a request whose API needs a permission on the cluster and nothing else. The handlers of the
    /// other APIs check each item with a [`ClientAccess`].
    ///
    /// Errors: `CLUSTER_AUTHORIZATION_FAILED`; `UNKNOWN_SERVER_ERROR` before the ACLs are loaded.
    pub(super) fn authorize(&self, request: &NodeRequest, listener: Listener) -> Result<(), ErrorCode> {
        let authorizer = self.authorizer_for(request);
        let context = &request.context;
        authorizer.check_ready(context)?;

        match *route(context.api_key).permissions(listener) {
            [Permission { operation, resource_type: cluster @ ResourceType::Cluster }]
                if !authorizer.authorize(context, operation, cluster, CLUSTER_NAME) =>
            {
                Err(cluster.denied_error())
            }
            _ => Ok(()),
        }
    }

    /// Returns the permissions of the request's principal, for the handlers that check each item.
    pub(super) fn access(&self, request: &NodeRequest) -> ClientAccess {
        ClientAccess {
            authorizer: self.authorizer_for(request),
            context: request.context.clone(),
            may_create_any: OnceCell::new(),
            may_delete_any: OnceCell::new(),
        }
    }

    fn authorizer_for(&self, request: &NodeRequest) -> Authorizer {
        let is_direct = request.envelope.is_none()
            && self.controller_listeners.iter().any(|name| **name == *request.context.listener);
        if is_direct { self.authorizer.clone() } else { self.authorizer.for_client(&request.context) }
    }
}

/// The permissions of one request's principal.
pub(super) struct ClientAccess {
    authorizer: Authorizer,
    context: RequestContext,
    /// Cached result of the check for CREATE on the cluster.
    may_create_any: OnceCell<bool>,
    /// Cached result of the check for DELETE on the cluster.
    may_delete_any: OnceCell<bool>,
}

impl ClientAccess {
    /// Checks a change of a config resource that arrived on a `listener` of this kind.
    ///
    /// Errors: the authorization error of the resource's type.
    pub fn authorize_config_change(&self, listener: Listener, kind: i8, name: &str) -> Result<(), ApiError> {
        match config_permission(listener, kind, name) {
            Some((operation, resource_type, name))
                if !self.authorizer.authorize(&self.context, operation, resource_type, name) =>
            {
                Err(resource_type.denied_error().into())
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::authorize_config_change`], without an entry in the audit log.
    pub fn may_change_configs(&self, listener: Listener, kind: i8, name: &str) -> bool {
        config_permission(listener, kind, name).is_none_or(|(operation, resource_type, name)| {
            self.authorizer.is_allowed(&self.context, operation, resource_type, name)
        })
    }

    fn on_topic(&self, operation: AclOperation, topic: &str) -> bool {
        self.authorizer.authorize(&self.context, operation, ResourceType::Topic, topic)
    }

    fn cluster_rights_cover(&self, operation: AclOperation, topic: &str) -> bool {
        Access::new(&self.authorizer, &self.context).cluster_rights_cover(operation, topic)
    }

    /// Checks a permission on the cluster, once for each request. A denial is not written to the audit log,
    /// because an ACL on the topic may still allow the operation. So `is_allowed`, which logs nothing, comes
    /// first, and `authorize` only logs the grant.
    fn on_cluster(&self, operation: AclOperation, cache: &OnceCell<bool>) -> bool {
        let Self { authorizer, context, .. } = self;
        *cache.get_or_init(|| {
            authorizer.is_allowed(context, operation, ResourceType::Cluster, CLUSTER_NAME)
                && authorizer.authorize(context, operation, ResourceType::Cluster, CLUSTER_NAME)
        })
    }
}

impl TopicAccess for ClientAccess {
    fn may_create(&self, topic: &str) -> bool {
        (self.cluster_rights_cover(AclOperation::Create, topic)
            && self.on_cluster(AclOperation::Create, &self.may_create_any))
            || self.on_topic(AclOperation::Create, topic)
    }

    fn may_describe(&self, topic: &str) -> bool {
        self.on_cluster(AclOperation::Delete, &self.may_delete_any)
            || self.on_topic(AclOperation::Describe, topic)
    }

    fn may_describe_configs(&self, topic: &str) -> bool {
        self.authorizer.is_allowed(&self.context, AclOperation::DescribeConfigs, ResourceType::Topic, topic)
    }

    fn may_delete(&self, topic: &str) -> bool {
        (self.cluster_rights_cover(AclOperation::Delete, topic)
            && self.on_cluster(AclOperation::Delete, &self.may_delete_any))
            || self.on_topic(AclOperation::Delete, topic)
    }

    fn may_alter(&self, topic: &str) -> bool {
        self.on_topic(AclOperation::Alter, topic)
    }

    fn is_allowed(&self, operation: AclOperation, resource_type: ResourceType, name: &str) -> bool {
        self.authorizer.authorize(&self.context, operation, resource_type, name)
    }

    fn flow_user(&self) -> Option<FlowUser> {
        let RequestContext { principal, client_address, .. } = &self.context;
        let is_checked = self.authorizer.is_enabled() && *principal != Principal::Internal;
        is_checked.then(|| FlowUser { name: principal.name().into(), address: *client_address })
    }

    fn is_super_user(&self) -> bool {
        self.authorizer.is_super_user(&self.context)
    }

    fn principal(&self) -> String {
        self.context.principal.to_string()
    }

    fn may_purge_trash(&self) -> bool {
        let Self { authorizer, context, .. } = self;
        authorizer.is_allowed(context, AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)
            || authorizer.authorize(context, AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME)
    }

    fn may_control_mirrors(&self) -> bool {
        self.authorizer.authorize(&self.context, AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME)
    }

    fn is_mirror_service(&self) -> bool {
        let Self { authorizer, context, .. } = self;
        context.client_id.as_deref().is_some_and(is_mirror_client)
            && authorizer.is_allowed(
                context,
                AclOperation::ClusterAction,
                ResourceType::Cluster,
                CLUSTER_NAME,
            )
    }
}
