//! The authorize stage of the request pipeline.
//!
//! Clients are not authenticated, so inter-broker requests are accepted only on the inter-broker listener.
//! Other listeners reject them with Kafka's errors for a missing `CLUSTER_ACTION` (docs/decisions/0028).
//! Otherwise a client could fetch as a follower, and get records acknowledged that no follower has.
//!
//! Source: Kafka `KafkaApis`, `AuthHelper`; CVE-2018-1288.

use ottla_protocol::api::Listener;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::wire::DecodeError;

use super::{Apis, find_coordinator};
use crate::request::route::{InterBroker, Route};
use crate::request::{RequestBody, RequestContext};
use crate::security::Principal;
use crate::security::authorizer::Permission;

/// The decision of the authorize stage, which travels with the request to the handle stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Authorization {
    /// The request is allowed on every resource that it can name.
    Allowed,
    /// The whole request fails with this error.
    Denied(ErrorCode),
}

/// Checks the permissions of a request's route. It fails closed: a permission that the principal lacks on any
/// resource of its type denies the whole request.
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
    let authorizer = &apis.cx.authorizer;
    if listener == Listener::Broker && is_inter_broker(route.inter_broker, context.api_version, body)? {
        let is_allowed = *context.listener == *apis.cx.config.node.inter_broker_listener
            && authorizer.allows_all(context, Permission::CLUSTER_ACTION);
        return Ok(match route.inter_broker {
            _ if is_allowed => Authorization::Allowed,
            // Kafka reports a denied follower with the error of a denied consumer.
            InterBroker::FollowerFetch => Authorization::Denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            _ => Authorization::Denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        });
    }
    let missing = route.permissions(listener).iter().find(|needed| !authorizer.allows_all(context, **needed));
    Ok(missing.map_or(Authorization::Allowed, |missing| {
        Authorization::Denied(missing.resource_type.denied_error())
    }))
}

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
