//! Allocation of producer ids from the blocks that the controller assigns.
//!
//! Source: KIP-730; Kafka `RPCProducerIdManager`.

use ottla_coordinator::transaction;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::ProducerId;

use crate::message::ProducerIdBlock;
use crate::recovery_gaps::outdated_producer_ids_end;

/// The remaining ids of the current block, and the state of the request for the next one.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    /// The next id to assign.
    next: i64,
    /// The end of the block (exclusive).
    end: i64,
    is_request_in_flight: bool,
    /// Set if a coordinator needed an id while none was left.
    is_missed: bool,
    /// The ids below this one may be from before a recovery of the quorum.
    outdated_end: i64,
}

impl transaction::ProducerIds for ProducerIds {
    fn next_producer_id(&mut self) -> Result<ProducerId, ErrorCode> {
        let id = self.take();
        self.is_missed |= id.is_none();
        id.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    }

    fn is_outdated(&self, id: ProducerId) -> bool {
        id.0 < self.outdated_end
    }
}

impl ProducerIds {
    /// Applies a new metadata image.
    pub fn on_metadata(&mut self, image: &MetadataImage) {
        self.outdated_end = outdated_producer_ids_end(image).0;
    }

    /// Takes the next id, if one is left.
    pub fn take(&mut self) -> Option<ProducerId> {
        if self.next >= self.end {
            return None;
        }

        let id = ProducerId(self.next);
        self.next += 1;
        Some(id)
    }

    /// Returns `true` if a block must be requested now, and marks that request as in flight.
    pub fn begin_request(&mut self) -> bool {
        let is_needed = self.next >= self.end && !self.is_request_in_flight;
        self.is_request_in_flight |= is_needed;
        is_needed
    }

    /// Returns `true` if a coordinator has found no id since the last call.
    pub fn take_missed(&mut self) -> bool {
        std::mem::take(&mut self.is_missed)
    }

    /// Handles the response to the request for a block; `None` if it failed.
    pub fn refill(&mut self, block: Option<ProducerIdBlock>) {
        self.is_request_in_flight = false;
        if let Some(block) = block {
            self.next = block.first.0;
            self.end = block.first.0 + i64::from(block.count);
        }
    }
}
