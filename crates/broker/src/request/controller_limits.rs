//! Size limits of controller requests (docs/design/limits.md#request-limits).
//!
//! One thread decides all requests and also runs the quorum and the broker heartbeats. A request that is far
//! too large for one batch of the metadata log is therefore rejected before it is forwarded, and again
//! before it is decided.

use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;

use crate::log_throttle::LogThrottle;
use crate::request::{RequestContext, footprint};

/// Returns `true` if the request exceeds the limits of its API, which are lower for a restricted user.
pub(crate) fn is_too_large(
    context: &RequestContext,
    body: &[u8],
    is_restricted: bool,
    log: &mut LogThrottle,
    now: Monotonic,
) -> bool {
    let api = context.api_key;
    let version = context.api_version;
    let (elements_max, bytes_max) = match api {
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::ElectLeaders
        | ApiKey::ListPartitionReassignments
        | ApiKey::CreatePartitions
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::AlterPartitionReassignments
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials => {
            // The higher limits are ten times the records and twice the bytes of a batch.
            if is_restricted { (20_000, 1 << 20) } else { (100_000, 16 << 20) }
        }
        // Only nodes may send these. They list a broker's partitions, or enclose a request that is checked.
        ApiKey::AlterPartition | ApiKey::AssignReplicasToDirs | ApiKey::Envelope => return false,
        // At most lists of listeners, features, log directories or principals.
        _ => (2_000, 256 << 10),
    };

    let bytes = body.len();
    let elements = footprint(api, version, body).map_or(0, |footprint| footprint.elements);
    let is_too_large = elements > elements_max || bytes > bytes_max;

    if is_too_large && let Some(suppressed) = log.allow(now) {
        tracing::warn!(
            %api,
            client_id = context.client_id.as_deref(),
            address = %context.client_address,
            elements,
            elements_max,
            bytes,
            bytes_max,
            suppressed,
            "request rejected as too large"
        );
    }

    is_too_large
}
