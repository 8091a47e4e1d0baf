//! The authorize stage of the request pipeline.
//!
//! [`authorize`] decides from the route alone, without decoding the request. A client that ACLs restrict then
//! passes through [`resources`], once the request has the memory to be decoded.
//!
//! Without an authorizer, inter-broker requests are accepted only on the inter-broker listener. Other
//! listeners reject them with Kafka's errors for a missing `CLUSTER_ACTION`
//! (docs/design/security.md#inter-broker-apis). Otherwise a client could fetch as a follower, and get records
//! acknowledged that no follower has.
//!
//! Source: Kafka `KafkaApis`, `AuthHelper`; CVE-2018-1288.

use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::wire::DecodeError;

use super::{Apis, find_coordinator};
use crate::request::route::{InterBroker, Route};
use crate::request::{RequestBody, RequestContext};
use crate::security::Principal;
use crate::security::authorizer::{CLUSTER_NAME, Permission, ResourceType};
use crate::security::operations::AclOperation;
use crate::shard::context::ShardContext;

pub(super) mod groups;
mod members;
mod offsets;
mod partitions;
pub(super) mod resources;
mod transactions;
pub(super) mod usage;

/// The decision of the authorize stage, which travels with the request to the handle stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Authorization {
    /// The request is allowed on every resource that it can name.
    Allowed,
    /// The decision depends on the resources that the request names. [`resources`] checks them for a handler
    /// of the data plane; the control plane checks its own.
    PerResource,
    /// The whole request fails with this error.
    Denied(ErrorCode),
}

/// Checks the permissions of a request's route, as far as they do not depend on the names in the request.
///
/// Errors: the body of a Fetch is malformed.
pub(super) fn authorize(
    apis: &Apis<'_>,
    route: &Route,
    listener: Listener,
    context: &RequestContext,
    body: &mut RequestBody<'_>,
) -> Result<Authorization, DecodeError> {
    if context.principal == Principal::Internal {
        return Ok(Authorization::Allowed);
    }

    // A request that only brokers may send is allowed or denied as a whole.
    if listener == Listener::Broker && is_inter_broker(route.inter_broker, context.api_version, body)? {
        if may_act_as_broker(apis.cx, context) {
            return Ok(Authorization::Allowed);
        }
        return Ok(match route.inter_broker {
            // Kafka reports a denied follower with the error of a denied consumer.
            InterBroker::FollowerFetch => Authorization::Denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            _ => Authorization::Denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        });
    }

    // Until the ACLs are loaded, only the control plane can decide a request of the quorum, with its local
    // ACLs. It checks every request that it handles, so this stage lets the request pass.
    if listener == Listener::Controller && apis.cx.authorizer.needs_local_acls(context) {
        return Ok(Authorization::Allowed);
    }

    let access = apis.cx.access(context);
    let permissions = route.permissions(listener);

    // A request that needs a permission cannot be decided before the ACLs are loaded.
    if let Err(error) = apis.cx.authorizer.check_ready(context)
        && !permissions.is_empty()
    {
        return Ok(Authorization::Denied(error));
    }

    if permissions.iter().all(|needed| access.allows_all(needed.operation, needed.resource_type)) {
        return Ok(Authorization::Allowed);
    }

    // The active controller decides a forwarded request, with its own ACLs and super users.
    if listener == Listener::Broker && context.api_key.is_forwardable() {
        return Ok(Authorization::PerResource);
    }

    // There is only one cluster, so a permission on it does not depend on a name in the request.
    Ok(match permissions {
        [Permission { operation, resource_type: ResourceType::Cluster }] => {
            access.check_cluster(*operation).map_or_else(Authorization::Denied, |()| Authorization::Allowed)
        }
        _ => Authorization::PerResource,
    })
}

/// Returns `true` if the client may send this inter-broker request.
fn may_act_as_broker(cx: &ShardContext, context: &RequestContext) -> bool {
    if !cx.authorizer.is_enabled() && *context.listener != *cx.config.node.inter_broker_listener {
        return false;
    }

    // An operator aborts a hanging transaction with WriteTxnMarkers (KIP-1037).
    let access = cx.access(context);
    if context.api_key == ApiKey::WriteTxnMarkers
        && access.allows_on_cluster(AclOperation::Alter)
        && !access.allows_on_cluster(AclOperation::ClusterAction)
    {
        access.count(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME);
        return true;
    }

    access.check_cluster(AclOperation::ClusterAction).is_ok()
}

/// Returns `true` if only brokers may send the request, according to the `rule` of its route.
///
/// Errors: the body of a Fetch is malformed.
pub(super) fn is_inter_broker(
    rule: InterBroker,
    version: i16,
    body: &mut RequestBody<'_>,
) -> Result<bool, DecodeError> {
    Ok(match rule {
        InterBroker::Never => false,
        InterBroker::Always => true,
        InterBroker::FromVersion(first) => version >= first,
        InterBroker::FollowerFetch => body.as_fetch(version)?.replica_id >= 0,
        InterBroker::ShareCoordinatorKey => find_coordinator::is_for_share_partitions(version, body.bytes),
    })
}
