//! The rights of the sender of a query.

use std::sync::Arc;

use ottla_broker::request::RequestContext;
use ottla_metadata::authorizer::{self, AclOperation, CLUSTER_NAME, Requester, ResourceType};
use ottla_metadata::config::AuthorizerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;

use crate::sources::Sources;

/// The sender of a query. Its result must name only what the sender may describe.
pub(crate) struct Viewer<'a> {
    /// The current image, which has the ACLs.
    pub image: Arc<MetadataImage>,
    config: &'a AuthorizerConfig,
    requester: Requester<'a>,
}

impl<'a> Viewer<'a> {
    pub fn new(sources: &'a Sources, context: &'a RequestContext) -> Self {
        let requester = Requester { user: context.principal.name(), address: context.client_address };
        Self { image: sources.image(), config: &sources.config.authorizer, requester }
    }

    /// Returns `true` if no ACL can hide anything: there is no authorizer, or the sender is a super user.
    pub fn sees_all(&self) -> bool {
        !self.config.is_enabled || self.config.is_super_user(self.requester.user)
    }

    /// Returns `true` if the sender has the principal with this name.
    pub fn is_user(&self, name: &str) -> bool {
        self.requester.user == name
    }

    pub fn is_allowed(&self, operation: AclOperation, resource_type: ResourceType, name: &str) -> bool {
        self.sees_all()
            || authorizer::decide(
                self.config,
                &self.image.acls,
                self.requester,
                operation,
                resource_type,
                name,
            )
            .is_allowed()
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        self.is_allowed(AclOperation::Describe, ResourceType::Topic, name)
    }

    pub fn sees_group(&self, id: &str) -> bool {
        self.is_allowed(AclOperation::Describe, ResourceType::Group, id)
    }

    /// Errors: `CLUSTER_AUTHORIZATION_FAILED` if `operation` is not allowed on the cluster.
    pub fn check_cluster(&self, operation: AclOperation) -> Result<(), ErrorCode> {
        let is_allowed = self.is_allowed(operation, ResourceType::Cluster, CLUSTER_NAME);
        if is_allowed { Ok(()) } else { Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) }
    }
}

#[cfg(test)]
impl<'a> Viewer<'a> {
    /// Returns the user `alice` of a cluster with these topics and further metadata records.
    pub fn alice(
        config: &'a AuthorizerConfig,
        topics: &[&str],
        mut records: Vec<ottla_metadata::record::MetadataRecord>,
    ) -> Self {
        use ottla_protocol::messages::topic_record::TopicRecord;
        use ottla_protocol::types::Uuid;

        for (id, name) in (100..).zip(topics) {
            records.push(TopicRecord { name: (*name).to_owned(), topic_id: Uuid::from_u128(id) }.into());
        }
        let mut delta = ottla_metadata::delta::MetadataDelta::new(&MetadataImage::default());
        for record in &records {
            delta.replay(Default::default(), record).unwrap();
        }

        let requester = Requester { user: "alice", address: [127, 0, 0, 1].into() };
        Self { image: Arc::new(delta.apply()), config, requester }
    }
}
