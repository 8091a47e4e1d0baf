//! InitProducerId: assigns a producer id and epoch, and fences the previous producer.

use std::sync::Arc;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

use super::coordinator::{Done, PendingRequest, Transaction, TransactionCoordinator};
use super::end::EndReply;
use super::error::init_error;
use super::interface::ProducerIds;
use super::metadata::{Metadata, is_epoch_exhausted};
use super::state::TransactionState;
use crate::host::RequestToken;
use crate::memory::{self, Growth, MemoryBudget};
use crate::messages::{ErrorCode, InitProducerIdRequest};

/// The producer id and epoch in the request of a running producer, which wants a new epoch after an error.
#[derive(Clone, Copy)]
struct KnownProducer {
    id: ProducerId,
    epoch: ProducerEpoch,
}

/// The action for a valid InitProducerId.
enum Action {
    /// Write this metadata, then respond.
    Write(Metadata),
    /// Abort the previous producer's open transaction first. The client retries.
    Fence,
}

impl TransactionCoordinator {
    /// Handles an InitProducerId, and responds when its record is committed. Source: Kafka
    /// `TransactionCoordinator.handleInitProducerId`.
    pub(super) fn init_producer_id(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: &InitProducerIdRequest,
        producer_ids: &mut dyn ProducerIds,
    ) {
        match self.decide_init(request, producer_ids) {
            Err(error) => self.respond(token, init_error(error, api_version)),
            Ok((id, Action::Write(metadata))) => {
                let producer_id = metadata.producer_id;
                let producer_epoch = metadata.producer_epoch;
                let request = Some(PendingRequest { token, api_version });
                self.write(&id, metadata, Done::Initialized { request, producer_id, producer_epoch });
            }
            Ok((id, Action::Fence)) => {
                let reply = EndReply::Fenced { token, api_version };
                self.fence_and_abort(&id, Some(reply), producer_ids);
            }
        }
    }

    /// Validates the request, creates its transactional id if that is new, and returns the action for it.
    fn decide_init(
        &mut self,
        request: &InitProducerIdRequest,
        producer_ids: &mut dyn ProducerIds,
    ) -> Result<(Arc<str>, Action), ErrorCode> {
        let known = match (ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch)) {
            (ProducerId::NONE, ProducerEpoch::NONE) => None,
            (ProducerId::NONE, _) | (_, ProducerEpoch::NONE) => return Err(ErrorCode::INVALID_REQUEST),
            (id, epoch) => Some(KnownProducer { id, epoch }),
        };

        let transactional_id = request.transactional_id.as_deref().unwrap_or_default();
        if transactional_id.is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // Of two-phase commit (KIP-939), resuming a prepared transaction is not supported. The timeout
        // `i32::MAX` marks a transaction that never times out.
        if request.enable_2pc && !self.config.is_two_phase_commit_enabled {
            return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        }
        if request.keep_prepared_txn {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let timeout_ms = match request.transaction_timeout_ms {
            _ if request.enable_2pc => i32::MAX,
            timeout_ms if (1..=self.config.timeout_ms_max).contains(&timeout_ms) => timeout_ms,
            _ => return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        };

        self.check_active()?;

        // A new id exists in memory before its first record is committed, so that it can have a pending
        // transition. It is removed again if the log rejects that record.
        if !self.transactions.contains_key(transactional_id) {
            let budget = MemoryBudget { usage: self.memory.usage.of(&self.sender), ..self.memory };
            if budget.is_full(Growth::New) {
                return Err(memory::EXHAUSTED);
            }
            let metadata = Metadata::new(producer_ids.next_producer_id()?, timeout_ms, self.now.wall);
            self.transactions
                .insert(transactional_id.into(), Transaction::new(transactional_id, metadata, &budget));
        }

        let (id, transaction) = self
            .transactions
            .get_key_value(transactional_id)
            .expect("the transaction exists or was just created");
        let action = decide_action(transaction, timeout_ms, known, self.now.wall, producer_ids)?;
        Ok((Arc::clone(id), action))
    }

    /// Starts to abort an open transaction, fencing its producer. If that is not possible, `reply` fails and
    /// nothing changes.
    pub(super) fn fence_and_abort(
        &mut self,
        id: &Arc<str>,
        reply: Option<EndReply>,
        producer_ids: &mut dyn ProducerIds,
    ) {
        let Some(transaction) = self.transactions.get(id) else { return };

        // The coordinator ends the transaction, so the cluster's transaction version applies, not the
        // client's.
        let version = self.transaction_version;
        match super::end::abort_by_fencing(&transaction.metadata, version, self.now.wall, producer_ids) {
            Ok(metadata) => {
                debug_assert_eq!(super::end::result_of(metadata.state), TransactionResult::Abort);
                self.write(id, metadata, Done::Prepared { id: Arc::clone(id), reply });
            }
            Err(error) => {
                if let Some(reply) = reply {
                    self.fail_end_reply(reply, error);
                }
            }
        }
    }
}

/// Returns the action for an InitProducerId. Source: Kafka
/// `TransactionCoordinator.prepareInitProducerIdTransit`.
fn decide_action(
    transaction: &Transaction,
    timeout_ms: i32,
    known: Option<KnownProducer>,
    now: ottla_protocol::time::Timestamp,
    producer_ids: &mut dyn ProducerIds,
) -> Result<Action, ErrorCode> {
    let metadata = &transaction.metadata;
    if transaction.pending.is_some() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    if known.is_some_and(|known| !is_valid(metadata, known)) {
        return Err(ErrorCode::PRODUCER_FENCED);
    }

    match metadata.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS)
        }
        TransactionState::Ongoing => Ok(Action::Fence),
        TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort => {
            // The producer gets a new id if the current one has no epoch left, or may be from before a
            // restore. The latter applies only to a request without an id: a producer that names its id could
            // not repeat a request that has replaced it.
            let epoch_matches = known.is_none_or(|known| known.epoch == metadata.producer_epoch);
            let is_outdated = known.is_none() && producer_ids.is_outdated(metadata.producer_id);
            if is_outdated || (metadata.is_epoch_exhausted() && epoch_matches) {
                let next = producer_ids.next_producer_id()?;
                return Ok(Action::Write(metadata.with_next_producer_id(
                    next,
                    timeout_ms,
                    known.is_some(),
                    now,
                )));
            }

            let expected = known.map(|known| known.epoch);
            metadata.with_next_epoch(timeout_ms, expected, now).map(Action::Write)
        }
        TransactionState::Dead | TransactionState::PrepareEpochFence => {
            // No coordinator writes these states to the log.
            Err(ErrorCode::UNKNOWN_SERVER_ERROR)
        }
    }
}

/// Returns `true` if the request's producer id is the current one, or the previous one in a retry after an
/// epoch overflow, or if the transactional id has expired in the meantime.
fn is_valid(metadata: &Metadata, known: KnownProducer) -> bool {
    metadata.producer_epoch == ProducerEpoch::NONE
        || known.id == metadata.producer_id
        || (known.id == metadata.previous_producer_id && is_epoch_exhausted(known.epoch))
}
