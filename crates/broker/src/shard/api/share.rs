//! ShareFetch, ShareAcknowledge, DescribeShareGroupOffsets and the share coordinator APIs.

use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::{Apis, decode};
use crate::request::RequestOrigin;
use crate::request::response::Dispatch;

pub(crate) mod fetch;
pub(crate) mod offsets;
mod request;
mod response;
pub(crate) mod sessions;
pub(crate) mod state;

pub(crate) use request::is_member_id;

/// Whether these handlers answer the API.
pub(crate) fn answers(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::ShareFetch
            | ApiKey::ShareAcknowledge
            | ApiKey::InitializeShareGroupState
            | ApiKey::ReadShareGroupState
            | ApiKey::WriteShareGroupState
            | ApiKey::DeleteShareGroupState
            | ApiKey::ReadShareGroupStateSummary
            | ApiKey::DescribeShareGroupOffsets
    )
}

/// Handles a request for share partitions. Errors: the body is malformed.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Dispatch, DecodeError> {
    let version = origin.context.api_version;
    match origin.context.api_key {
        ApiKey::ShareFetch => fetch::handle_fetch(apis, &origin, &decode(body, version)?, now),
        ApiKey::ShareAcknowledge => fetch::handle_acknowledge(apis, &origin, &decode(body, version)?, now),
        ApiKey::DescribeShareGroupOffsets => offsets::describe(apis, origin, decode(body, version)?, now),
        _ => state::handle(apis, origin, body, now)?,
    }
    Ok(Dispatch::Deferred)
}
