//! The counting of writes that are rejected before they reach a broker, which counts all other failures.

use std::sync::Arc;

use ottla_broker::metrics::failures::{FailureKey, Resource};
use ottla_metadata::topic_name;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_registry::api::ApiError;

use super::{CLIENT_ID, Call, NO_PARTITION};

/// The statuses for an incompatible schema, a wrong `Content-Type` and an invalid body.
const INVALID_STATUSES: [u16; 3] = [409, 415, 422];

impl Call<'_> {
    /// Counts a failed Produce request for `topic`, if `error` means that the request's records are invalid.
    pub(super) fn count_rejection(&self, topic: &str, error: &ApiError) {
        let is_invalid = INVALID_STATUSES.contains(&error.status()) || error.code == NO_PARTITION;
        if !is_invalid {
            return;
        }

        // The name is from the request's path, and only a valid one has a bounded size.
        let resource = topic_name::validate(topic).is_ok().then(|| Resource::Topic(topic.into()));
        let requester = &self.request.requester;
        self.service.monitor.record_failure(FailureKey {
            tenant: requester.tenant.clone(),
            user: Arc::clone(&requester.user),
            client_id: CLIENT_ID.into(),
            address: requester.address.to_canonical(),
            api: ApiKey::Produce,
            error: ErrorCode::INVALID_RECORD,
            resource,
        });
    }
}
