//! InitProducerId. An idempotent producer gets a new id with epoch 0; a request with a transactional id goes
//! to the transaction coordinator.
//!
//! Source: KIP-98; Kafka `TransactionCoordinator.handleInitProducerId` with a null transactional id.

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use ottla_protocol::messages::init_producer_id_response::InitProducerIdResponse;
use ottla_protocol::time::Now;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

use super::delayed::DelayedOperation;
use super::{Apis, transactions};
use crate::request::RequestOrigin;

/// Maximum time that a request waits for a block of producer ids.
const PRODUCER_ID_WAIT: Duration = Duration::from_secs(5);

/// Handles an InitProducerId. Returns `None` if it waits for a coordinator or for a block of ids.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: &InitProducerIdRequest,
    now: Now,
) -> Option<InitProducerIdResponse> {
    // The producer id and the epoch must be given together or not at all.
    if (request.producer_id == ProducerId::NONE.0) != (request.producer_epoch == ProducerEpoch::NONE.0) {
        return Some(failed(ErrorCode::INVALID_REQUEST));
    }

    match request.transactional_id.as_deref() {
        None => {}
        Some("") => return Some(failed(ErrorCode::INVALID_REQUEST)),
        Some(transactional_id) => {
            transactions::init(apis, origin, transactional_id, request, now);
            return None;
        }
    }

    if let Some(id) = apis.coordinators.next_producer_id() {
        return Some(granted(id));
    }

    // The block of ids is used up, so the request waits until the controller has allocated the next one.
    apis.coordinators.request_producer_ids(apis.cx);
    let connection = origin.request.connection;
    let deadline = now.mono + PRODUCER_ID_WAIT;
    apis.state.purgatory.park(DelayedOperation::ProducerId(Box::new(origin)), deadline, Some(connection));
    None
}

/// Completes a delayed request with an id, or with `COORDINATOR_LOAD_IN_PROGRESS` whatever the cause: older
/// clients treat every other error as fatal. Source: Kafka `RPCProducerIdManager`.
pub(crate) fn complete_delayed(apis: &mut Apis<'_>, origin: &RequestOrigin) {
    let id = apis.coordinators.next_producer_id();
    let response = id.map_or_else(|| failed(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS), granted);
    apis.cx.respond_with(origin, &response);
}

fn granted(id: ProducerId) -> InitProducerIdResponse {
    InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..InitProducerIdResponse::default() }
}

pub(super) fn failed(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: error.into(),
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    }
}
