//! ShareFetch, ShareAcknowledge, DescribeShareGroupOffsets and the share coordinator APIs.

use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::{Apis, decode};
use crate::request::RequestOrigin;
use crate::request::response::Dispatch;
use crate::request::route::ShareApi;

pub(crate) mod fetch;
pub(crate) mod offsets;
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
