//! Authorization of a consumer's partitions. Every request checks all partitions of its session.

use std::collections::BTreeMap;

use ottla_protocol::time::Now;

use super::{Requester, force_complete};
use crate::request::RequestContext;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation::{ClusterAction, Read};
use crate::shard::api::Apis;
use crate::shard::api::authorization::resources::check_topic_id;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::fetch::{FetchTarget, TopicKey};

/// Marks the targets that a consumer may not read. Returns `true` if it has marked any.
///
/// An unknown topic id is marked too, because the topic may appear while the fetch waits.
pub(super) fn mark_denied(cx: &ShardContext, context: &RequestContext, targets: &mut [FetchTarget]) -> bool {
    let access = cx.access(context);
    if access.allows_all(Read, ResourceType::Topic) {
        return false;
    }

    // Each topic is checked once, however many partitions it has.
    let mut denials = BTreeMap::new();
    let mut has_marked = false;
    for target in targets.iter_mut().filter(|target| target.denial.is_none()) {
        target.denial = *denials.entry(&target.topic).or_insert_with(|| match &target.topic {
            TopicKey::Id(id) => check_topic_id(cx, access, Read, id.0).err(),
            TopicKey::Name(name) => access.check_topic(Read, name).err(),
        });
        has_marked |= target.denial.is_some();
    }
    has_marked
}

/// Returns `true` if the client may read every partition, as a follower may.
pub(super) fn is_broker(cx: &ShardContext, context: &RequestContext) -> bool {
    cx.access(context).allows_on_cluster(ClusterAction)
}

/// Completes a delayed fetch whose client has lost a permission that it needs. The client chooses how long
/// its fetch waits, and would otherwise get records that were produced long after the revocation.
pub(crate) fn end_if_revoked(apis: &mut Apis<'_>, waiter: DelayedOperationId, now: Now) {
    let Some(DelayedOperation::Fetch(delayed)) = apis.state.purgatory.get_mut(waiter) else { return };
    let Requester::Client(origin, _) = &delayed.requester else { return };

    let is_revoked = if delayed.params.is_from_broker() {
        !is_broker(apis.cx, &origin.context)
    } else {
        mark_denied(apis.cx, &origin.context, &mut delayed.targets)
    };

    if is_revoked {
        force_complete(apis, waiter, now);
    }
}
