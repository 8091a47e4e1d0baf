//! The rights and the quota with which a group's dead letters are written (docs/design/security.md#flows).

use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::config::flows::{FLOW_USER, Flow, FlowUser, MissingRight, lacks_user};
use ottla_metadata::image::ConfigResource;
use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;

use crate::quota::wait::QuotaWait;
use crate::request::RequestContext;
use crate::security::Principal;
use crate::shard::context::ShardContext;

/// The client id by which the user's quotas are looked up.
const CLIENT_ID: &str = "ottla-dead-letters";

/// The user who has named a group's dead-letter topic. Without one, the node acts for itself.
pub(super) struct DeadLetterUser(Option<FlowUser>);

impl DeadLetterUser {
    /// Errors: the cluster has an authorizer, and the group has no stored user, with the remedy.
    pub fn of(cx: &ShardContext, group: &str) -> Result<Self, String> {
        let resource = ConfigResource::group(group);
        if lacks_user(&cx.config.authorizer, &cx.image.configs, &resource) {
            return Err(format!(
                "no user's rights were checked for it: set {DEAD_LETTER_TOPIC} again, as the user whose rights \
                 should apply"
            ));
        }
        Ok(Self(FlowUser::of(&cx.image.configs, &resource)))
    }

    /// Returns `true` if the dead letters in `target` may have any contents of the records of `source`.
    ///
    /// Errors: the user may not write any dead letter, with the remedy.
    pub fn may_copy(&self, cx: &ShardContext, source: &str, target: &str) -> Result<bool, String> {
        let Some(user) = &self.0 else { return Ok(true) };
        match user.authorize(Flow::Topic { source, target }, &cx.config.authorizer, &cx.image) {
            Ok(()) => Ok(true),
            Err(MissingRight::Read(_)) => Ok(false),
            Err(missing) => Err(format!(
                "User:{}, who has named the topic, may not {missing}: allow that with `ottla acl add USER \
                 --operation write --topic TOPIC`, or let a super user run `ottla group alter GROUP --set \
                 '{FLOW_USER}=User:NAME from IP_ADDRESS'` for another user",
                user.name
            )),
        }
    }

    /// Charges a write of `size` bytes to the user.
    ///
    /// Errors: earlier writes have used up the quota, with the remedy. Nothing is charged in that case.
    pub fn charge(
        &self,
        cx: &ShardContext,
        size: usize,
        wait: &mut QuotaWait,
        now: Monotonic,
    ) -> Result<(), String> {
        let Some(FlowUser { name, .. }) = &self.0 else { return Ok(()) };
        let windows = cx.config.quotas.client_windows;
        let quota = cx.budgets.service_writes.quota(&cx.image.client_quotas, windows, name, CLIENT_ID);
        let Some(quota) = quota else { return Ok(()) };

        if quota.must_wait(wait, now) {
            return Err(format!(
                "the dead letters exceed the produce quota of User:{name}, who has named the topic: wait, or \
                 raise that quota"
            ));
        }
        quota.record(size, now);
        Ok(())
    }

    /// Returns the sender of the request that creates a missing dead-letter topic, or `None` for this node.
    pub fn as_creator(&self) -> Option<RequestContext> {
        let user = self.0.clone()?;
        Some(RequestContext {
            api_key: ApiKey::CreateTopics,
            api_version: 0,
            correlation_id: 0,
            client_id: Some(CLIENT_ID.into()),
            client_address: user.address,
            listener: "".into(),
            principal: Principal::Token(user.name),
            usage: None,
        })
    }
}
