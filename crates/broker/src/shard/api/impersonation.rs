//! OttlaImpersonate, with which a node's console acts for its user (docs/design/security.md#console).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::ottla_impersonate_request::OttlaImpersonateRequest;
use ottla_protocol::messages::ottla_impersonate_response::OttlaImpersonateResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::wire::DecodeError;

use super::decode;
use crate::request::RequestContext;
use crate::request::connection::ConnectionState;
use crate::security::Principal;
use crate::shard::context::ShardContext;

/// Maximum size in bytes of a request, which is decoded without a memory reservation.
const REQUEST_SIZE_MAX: usize = 8 << 10;
/// Time after which the same impersonation is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of impersonations that a shard remembers as logged.
const LOGGED_MAX: usize = 256;

/// The impersonations that a shard has logged recently: the real principal, its address, and the user.
///
/// The console repeats the same one for each of its connections. A plain rate limit would let those hide the
/// line for another principal.
#[derive(Default)]
pub(super) struct ImpersonationLog {
    logged: BTreeSet<(String, IpAddr, String)>,
    cleared_at: Monotonic,
}

impl ImpersonationLog {
    /// Records an impersonation, and returns `true` if it is to be logged.
    fn allow(&mut self, principal: &str, address: IpAddr, user: &str, now: Monotonic) -> bool {
        if self.logged.len() >= LOGGED_MAX || self.cleared_at + LOG_INTERVAL <= now {
            *self = Self { logged: BTreeSet::new(), cleared_at: now };
        }
        self.logged.insert((principal.to_owned(), address, user.to_owned()))
    }
}

/// Handles a request whose sender has `CLUSTER_ACTION`. Errors: the body is malformed.
pub(super) fn handle(
    cx: &ShardContext,
    log: &mut ImpersonationLog,
    connection: &mut ConnectionState,
    context: &RequestContext,
    body: &[u8],
    now: Monotonic,
) -> Result<OttlaImpersonateResponse, DecodeError> {
    let error = if !cx.authorizer.is_enabled() {
        // Any client of the inter-broker listener could otherwise use the quotas of another user.
        ErrorCode::SECURITY_DISABLED
    } else if connection.is_impersonating() || *context.listener != *cx.config.node.inter_broker_listener {
        // `CLUSTER_ACTION` must not make a client a super user on a listener that nodes do not use.
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED
    } else if body.len() <= REQUEST_SIZE_MAX
        && let Some((principal, address)) = identity(&decode(body, context.api_version)?)
    {
        if log.allow(context.principal.name(), context.client_address, principal.name(), now) {
            tracing::info!(
                principal = context.principal.to_string(),
                address = %context.client_address,
                user = principal.to_string(),
                user_address = %address,
                "connection impersonates a user"
            );
        }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_impersonation_is_logged_once_per_interval_and_hides_no_other() {
        let mut log = ImpersonationLog::default();
        let address = [10, 0, 0, 1].into();
        let logged = [("node", 0), ("node", 1), ("mallory", 2), ("node", 3599), ("node", 3600)]
            .map(|(name, s)| log.allow(name, address, "admin", Monotonic(0) + Duration::from_secs(s)));
        assert_eq!(logged, [true, false, true, false, true]);
    }
}
