//! Topology descriptions (KIP-1331): the processor graph of an application, which tools display.
//!
//! A heartbeat response requests the description from one member, the member sends it with
//! StreamsGroupTopologyDescriptionUpdate, and StreamsGroupDescribe returns it. As with Kafka's
//! `InMemoryTopologyDescriptionPlugin`, a description is not written to the log. Unlike Kafka, the
//! coordinator neither reads nor changes the `StoredDescriptionTopologyEpoch` of the group's record, so every
//! new coordinator requests the description again (docs/design/groups.md#topology-descriptions).
//!
//! Source: Kafka `StreamsGroupTopologyDescriptionManager`, `StreamsGroupTopologyDescriptionBackoff`.

use std::sync::Arc;

use ottla_metadata::api_error::ApiError;
use ottla_protocol::budget::Reservation;
use ottla_protocol::time::Monotonic;

use super::super::coordinator::{GroupCoordinator, Reply};
use super::super::interface::{GroupResponse, RequestContext};
use super::describe::GROUP_TYPE;
use super::{Change, Decision, StreamsGroup, processor_graph};
use crate::host::RequestToken;
use crate::memory::{EXHAUSTED_MESSAGE, Growth, MemoryBudget};
use crate::messages::{
    ErrorCode, StreamsDescription, StreamsDescriptionUpdateRequest, StreamsDescriptionUpdateResponse,
    StreamsGroupMetadataValue,
};

/// Maximum estimated bytes of one description, which is enough for about 10,000 nodes.
const DESCRIPTION_SIZE_MAX: usize = 4 << 20;
/// Time after the first request for a description until the second. It doubles with each request.
const BACKOFF_MS_MIN: u64 = 30_000;
/// Maximum time between two requests for a description.
const BACKOFF_MS_MAX: u64 = 3_600_000;

/// The description of a group's topology, and the backoff of the requests for it. Neither depends on the
/// topology epoch, because a group's topology never changes.
#[derive(Debug, Default)]
pub(super) struct DescriptionState {
    stored: Option<(StreamsDescription, Reservation)>,
    /// The time of the last request, and the milliseconds from then until the next one.
    backoff: Option<(Monotonic, u64)>,
}

impl DescriptionState {
    /// Returns the stored description, if there is one.
    pub(super) fn get(&self) -> Option<&StreamsDescription> {
        self.stored.as_ref().map(|(description, _)| description)
    }

    /// Returns the estimated bytes of the stored description, or 0.
    pub(super) fn memory_size(&self) -> usize {
        self.stored.as_ref().map_or(0, |(_, memory)| memory.amount())
    }

    /// Returns `true` and extends the backoff if the description is missing and no backoff is running.
    pub(super) fn maybe_request(&mut self, now: Monotonic) -> bool {
        let is_waiting = |(since, delay_ms): (Monotonic, u64)| now.since(since).as_millis() < delay_ms.into();
        if self.stored.is_some() || self.backoff.is_some_and(is_waiting) {
            return false;
        }

        let delay_ms = self.backoff.map_or(BACKOFF_MS_MIN, |(_, last_ms)| (2 * last_ms).min(BACKOFF_MS_MAX));
        self.backoff = Some((now, delay_ms));
        true
    }
}

impl GroupCoordinator {
    /// Handles a StreamsGroupTopologyDescriptionUpdate.
    pub(in super::super) fn update_topology_description(
        &mut self,
        token: RequestToken,
        context: &RequestContext,
        request: StreamsDescriptionUpdateRequest,
    ) {
        let Self { groups, shared, .. } = self;
        let Some(group) = groups.get_mut::<StreamsGroup>(&request.group_id) else {
            let error = groups.not_found(&request.group_id, GROUP_TYPE);
            return shared.respond(token, update_response(Err(error)));
        };

        let mut decision = Decision::new(group);
        let response = update_response(decision.store_description(request, &shared.memory));
        let update = decision.into_update(Some(Reply { token, api_version: context.api_version, response }));
        self.write_update(update);
    }
}

impl Decision<'_> {
    /// Stores the description of `request`. After an error, the previous description remains.
    fn store_description(
        &mut self,
        request: StreamsDescriptionUpdateRequest,
        budget: &MemoryBudget,
    ) -> Result<(), ApiError> {
        self.group.member(&request.member_id)?;

        let received = request.topology_epoch;
        let epoch = self.group.topology.as_ref().map_or(-1, |topology| topology.epoch);
        if received != epoch {
            return Err(ApiError::new(
                ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
                format!(
                    "Topology epoch {received} does not match the group's current topology epoch {epoch}."
                ),
            ));
        }

        // The description may be too large, or the memory may be exhausted. Both get this error, which ends
        // the attempt. After COORDINATOR_NOT_AVAILABLE, a member would look for another coordinator and retry
        // at once.
        let failed = ErrorCode::STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED;
        let size = processor_graph::memory_size(&request.topology_description);
        if size > DESCRIPTION_SIZE_MAX {
            self.record_permanent_failure(epoch);
            let message = format!(
                "The topology description needs {size} bytes of memory, and the limit is \
                 {DESCRIPTION_SIZE_MAX}. It is not stored, which does not affect the application."
            );
            return Err(ApiError::new(failed, message));
        }

        let description = processor_graph::validate(request.topology_description)?;
        if !budget.admits(size.saturating_sub(self.group.description.memory_size()), Growth::New) {
            return Err(ApiError::new(failed, EXHAUSTED_MESSAGE));
        }

        self.group.description.stored = Some((description, budget.charge(size)));
        Ok(())
    }

    /// Records that no coordinator can store the description of this topology epoch, so none requests it.
    fn record_permanent_failure(&mut self, topology_epoch: i32) {
        if self.group.metadata.failed_description_topology_epoch < topology_epoch {
            let metadata = StreamsGroupMetadataValue {
                failed_description_topology_epoch: topology_epoch,
                ..(*self.group.metadata).clone()
            };
            self.apply(Change::Group(Some(Arc::new(metadata))));
        }
    }
}

/// Builds the response to a StreamsGroupTopologyDescriptionUpdate.
pub(in super::super) fn update_response(result: Result<(), ApiError>) -> GroupResponse {
    let mut response = StreamsDescriptionUpdateResponse::default();
    if let Err(error) = result {
        response.error_code = error.code.into();
        response.error_message = Some(error.text().to_owned());
    }
    GroupResponse::StreamsGroupTopologyDescriptionUpdate(response)
}
