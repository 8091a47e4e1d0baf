//! AllocateProducerIds. Source: Kafka `ProducerIdControlManager`.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use ottla_protocol::messages::producer_ids_record::ProducerIdsRecord;

use super::{Controller, Outcome};

/// Number of producer ids in a block.
pub const PRODUCER_ID_BLOCK_SIZE: i32 = 1000;

impl Controller {
    /// Handles an AllocateProducerIds request: allocates the next block of producer ids to a broker.
    #[must_use]
    pub fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Outcome<AllocateProducerIdsResponse> {
        let reject = |code: ErrorCode| {
            Outcome::unchanged(AllocateProducerIdsResponse { error_code: code.into(), ..Default::default() })
        };
        if let Err(code) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            return reject(code);
        }

        let first = self.next_producer_id();
        let Some(next) = first.checked_add(i64::from(PRODUCER_ID_BLOCK_SIZE)) else {
            // No real cluster exhausts 9.2 × 10¹⁸ ids, but a forged log could claim to have.
            return reject(ErrorCode::UNKNOWN_SERVER_ERROR);
        };

        let record = ProducerIdsRecord {
            broker_id: request.broker_id,
            broker_epoch: request.broker_epoch,
            next_producer_id: next,
        };
        let response = AllocateProducerIdsResponse {
            producer_id_start: first,
            producer_id_len: PRODUCER_ID_BLOCK_SIZE,
            ..Default::default()
        };
        Outcome::in_order(vec![record.into()], response)
    }

    /// Skips `count` producer ids, which the original of a copied directory may have allocated.
    #[must_use]
    pub fn skip_lost_producer_ids(&self, count: i64) -> Outcome<()> {
        let record = self.skip_producer_ids(self.next_producer_id().saturating_add(count));
        Outcome::atomic(record.into_iter().collect(), ())
    }
}
