//! ShareFetch, ShareAcknowledge, the offsets of share groups, and what share coordinators are asked from the wire.

use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Now;
use ottla_protocol::wire::DecodeError;

use super::decode;
use crate::request::RequestOrigin;
use crate::request::response::Answer;
use crate::shard::Shard;

pub(crate) mod fetch;
pub(crate) mod offsets;
mod request;
mod response;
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

/// Handles a request. Errors: its body cannot be read.
pub(crate) fn handle(
    shard: &mut Shard,
    origin: RequestOrigin,
    body: &[u8],
    now: Now,
) -> Result<Answer, DecodeError> {
    let version = origin.context.api_version;
    match origin.context.api_key {
        ApiKey::ShareFetch => fetch::handle_fetch(shard, &origin, &decode(body, version)?, now),
        ApiKey::ShareAcknowledge => fetch::handle_acknowledge(shard, &origin, &decode(body, version)?, now),
        ApiKey::DescribeShareGroupOffsets => offsets::describe(shard, origin, decode(body, version)?, now),
        _ => state::handle(shard, origin, body, now)?,
    }
    Ok(Answer::Later)
}
