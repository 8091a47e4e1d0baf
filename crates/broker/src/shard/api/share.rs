//! ShareFetch, ShareAcknowledge, DescribeShareGroupOffsets and the share coordinator APIs.

use ottla_coordinator::share_state::{ShareStateRequest, ShareStateResponse};
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::delayed::DelayedOperation;
use super::groups::share_changes;
use super::{Apis, decode};
use crate::request::RequestOrigin;
use crate::request::response::Dispatch;
use crate::request::route::ShareApi;
use crate::shard::purgatory::DelayedOperationId;

pub(crate) mod fetch;
pub(crate) mod offsets;
pub(crate) mod ordered_growth;
mod request;
mod response;
pub(crate) mod sessions;
pub(crate) mod state;

pub(crate) use request::is_member_id;

/// Handles a request for share partitions. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    api: ShareApi,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let version = origin.context.api_version;
    match api {
        ShareApi::ShareFetch => fetch::handle_fetch(apis, &origin, &decode(body, version)?, now),
        ShareApi::ShareAcknowledge => fetch::handle_acknowledge(apis, &origin, &decode(body, version)?, now),
        ShareApi::DescribeShareGroupOffsets => offsets::describe(apis, origin, decode(body, version)?, now),
    }
    Ok(Dispatch::Deferred)
}

/// Passes state summaries to the request that has read them, if it still waits.
pub(crate) fn on_summaries(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    summaries: Vec<(ShareStateRequest, ShareStateResponse)>,
    now: Now,
) {
    match apis.state.purgatory.get_mut(waiter) {
        Some(DelayedOperation::ShareChange(_)) => share_changes::on_summaries(apis, waiter, summaries, now),
        Some(DelayedOperation::Growth(_)) => ordered_growth::on_summaries(apis, waiter, summaries),
        _ => offsets::on_summaries(apis, waiter, summaries),
    }
}
