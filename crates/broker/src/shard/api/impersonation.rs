//! OttlaImpersonate, with which a node's console acts for its user (docs/decisions/0046).

use std::net::IpAddr;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_impersonate_request::OttlaImpersonateRequest;
use ottla_protocol::messages::ottla_impersonate_response::OttlaImpersonateResponse;
use ottla_protocol::wire::DecodeError;

use super::decode;
use crate::request::RequestContext;
use crate::request::connection::ConnectionState;
use crate::security::Principal;
use crate::shard::context::ShardContext;

/// Maximum size in bytes of a request, which is decoded without a memory reservation.
const REQUEST_SIZE_MAX: usize = 8 << 10;

/// Handles a request whose sender has `CLUSTER_ACTION`. Errors: the body is malformed.
pub(super) fn handle(
    cx: &ShardContext,
    connection: &mut ConnectionState,
    context: &RequestContext,
    body: &[u8],
) -> Result<OttlaImpersonateResponse, DecodeError> {
    let error = if !cx.authorizer.is_enabled() {
        // Any client of the inter-broker listener could otherwise use the quotas of another user.
        ErrorCode::SECURITY_DISABLED
    } else if connection.is_impersonating() {
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    } else if body.len() <= REQUEST_SIZE_MAX
        && let Some((principal, address)) = identity(&decode(body, context.api_version)?)
    {
        connection.impersonate(principal, address);
        ErrorCode::NONE
    } else {
        ErrorCode::INVALID_REQUEST
    };
    Ok(OttlaImpersonateResponse::from_error(error))
}

/// Returns the requested identity, or `None` if it is invalid.
///
/// The user's rights are delegated, like those of a token. With a token's principal the connection cannot
/// create or renew tokens, also not through a controller that runs Apache Kafka.
fn identity(request: &OttlaImpersonateRequest) -> Option<(Principal, IpAddr)> {
    let principal = match request.user.as_str() {
        "" => return None,
        Principal::ANONYMOUS_NAME => Principal::Anonymous,
        name => Principal::Token(name.into()),
    };
    Some((principal, request.address.parse().ok()?))
}
