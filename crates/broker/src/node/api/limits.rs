//! Size limits of controller requests (docs/decisions/0032).
//!
//! One thread decides all requests and also runs the quorum and the broker heartbeats. A request that is far
//! too large for one batch of the metadata log is therefore rejected before it is decided.

use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;

use crate::log_throttle::LogThrottle;
use crate::message::NodeRequest;
use crate::request::footprint;

/// Returns `true` if the request exceeds the limits of its API.
pub(super) fn is_too_large(request: &NodeRequest, log: &mut LogThrottle, now: Monotonic) -> bool {
    let (api, version) = (request.context.api_key, request.context.api_version);
    let (elements_max, bytes_max) = match api {
        // Ten times the records and twice the bytes of a batch.
        ApiKey::CreateTopics
        | ApiKey::CreatePartitions
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::AlterPartitionReassignments
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials => (100_000, 16 << 20),
        // Lists of listeners, features, log directories and principals.
        ApiKey::BrokerRegistration
        | ApiKey::BrokerHeartbeat
        | ApiKey::ControllerRegistration
        | ApiKey::UpdateFeatures
        | ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken
        | ApiKey::AddRaftVoter
        | ApiKey::UpdateRaftVoter => (2_000, 256 << 10),
        _ => return false,
    };
    let bytes = request.body.len();
    let elements = footprint(api, version, &request.body).map_or(0, |footprint| footprint.elements);
    let is_too_large = elements > elements_max || bytes > bytes_max;
    if is_too_large && let Some(suppressed) = log.allow(now) {
        tracing::warn!(
            %api,
            client_id = request.context.client_id.as_deref(),
            address = %request.context.client_address,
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
