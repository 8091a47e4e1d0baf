//! EndTxn: commit or abort of a transaction.

use std::sync::Arc;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{ProducerEpoch, ProducerId};

use super::coordinator::{Done, Transaction, TransactionCoordinator};
use super::error::{end_error, init_error};
use super::interface::{AbortCause, AbortedTransaction, Effect, ProducerIds, TransactionResponse};
use super::markers::Completion;
use super::metadata::Metadata;
use super::state::TransactionState;
use crate::host::RequestToken;
use crate::messages::{EndTxnRequest, EndTxnResponse, ErrorCode};

/// First version of EndTxn whose response carries the next producer epoch. Source: KIP-890.
const EPOCH_BUMP_FROM: i16 = 5;

/// The request that waits for a PrepareCommit or PrepareAbort record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndReply {
    /// An EndTxn request.
    EndTxn { token: RequestToken, api_version: i16 },
    /// An InitProducerId request that fences the previous producer. The client must retry it.
    Fenced { token: RequestToken, api_version: i16 },
}

/// The action for a valid EndTxn.
enum Action {
    /// Write this metadata to end the transaction.
    Write(Metadata),
    /// The request is a retry, and the transaction has already ended.
    AlreadyEnded,
}

impl TransactionCoordinator {
    /// Handles an EndTxn, and responds when the prepare record is committed. Source: Kafka
    /// `TransactionCoordinator.endTransaction`, `endTransactionWithTV1`.
    pub(super) fn end_txn(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: &EndTxnRequest,
        producer_ids: &mut dyn ProducerIds,
    ) {
        match self.decide_end(api_version, request, producer_ids) {
            Err(error) => self.respond(token, end_error(error, api_version)),
            // The abort after a restore may still be due, because another transition was pending, or because
            // its record could not be written. It replaces the commit, and the client's retry then fails.
            Ok((id, Action::Write(_)))
                if request.committed && self.transactions[&id].is_commit_forbidden() =>
            {
                self.respond(token, end_error(ErrorCode::CONCURRENT_TRANSACTIONS, api_version));
                self.fence_and_abort(&id, None, producer_ids);
            }
            Ok((id, Action::Write(metadata))) => {
                let reply = Some(EndReply::EndTxn { token, api_version });
                self.write(&id, metadata, Done::Prepared { id: Arc::clone(&id), reply });
            }
            Ok((id, Action::AlreadyEnded)) => {
                let metadata = &self.transactions[&id].metadata;
                let response = end_response(api_version, metadata.producer_id, metadata.producer_epoch);
                self.respond(token, response);
            }
        }
    }

    fn decide_end(
        &self,
        api_version: i16,
        request: &EndTxnRequest,
        producer_ids: &mut dyn ProducerIds,
    ) -> Result<(Arc<str>, Action), ErrorCode> {
        if request.transactional_id.is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_active()?;
        let found = self.transactions.get_key_value(request.transactional_id.as_str());
        let (id, transaction) = found.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;

        let action = if api_version >= EPOCH_BUMP_FROM {
            end_with_epoch_bump(transaction, request, self.now.wall, producer_ids)?
        } else {
            end_in_same_epoch(transaction, request, self.now.wall)?
        };
        Ok((Arc::clone(id), action))
    }

    /// Reports a committed prepare record to the host if it aborts a transaction that has partitions. Only
    /// a timeout and a restore abort without a `reply`.
    pub(super) fn maybe_log_abort(&mut self, id: &Arc<str>, reply: Option<EndReply>) {
        let Some(Transaction { metadata, spans_restore, .. }) = self.transactions.get(id) else { return };
        let (TransactionState::PrepareAbort, Some(first)) = (metadata.state, metadata.partitions.first())
        else {
            return;
        };

        self.effects.push_back(Effect::LogAbort(AbortedTransaction {
            transactional_id: Arc::clone(id),
            producer_id: metadata.producer_id,
            cause: match reply {
                Some(EndReply::EndTxn { .. }) => AbortCause::Requested,
                Some(EndReply::Fenced { .. }) => AbortCause::Fenced,
                None if *spans_restore => AbortCause::TopicRestored,
                None => AbortCause::TimedOut,
            },
            duration_ms: self.now.wall.0.saturating_sub(metadata.start_timestamp.0),
            timeout_ms: metadata.timeout_ms,
            partition_count: metadata.partitions.len(),
            first_partition: first.clone(),
        }));
    }

    /// Responds to the request that waited for the prepare record.
    pub(super) fn respond_prepared(&mut self, id: &Arc<str>, reply: EndReply) {
        match reply {
            EndReply::EndTxn { token, api_version } => {
                // The response has the producer id and epoch for the next transaction.
                let completion =
                    self.transactions.get(id).and_then(|transaction| transaction.completion.as_ref());
                let response = match completion {
                    Some(Completion { complete, .. }) => {
                        end_response(api_version, complete.producer_id, complete.producer_epoch)
                    }
                    None => end_response(api_version, ProducerId::NONE, ProducerEpoch::NONE),
                };
                self.respond(token, response);
            }
            EndReply::Fenced { token, api_version } => {
                self.respond(token, init_error(ErrorCode::CONCURRENT_TRANSACTIONS, api_version));
            }
        }
    }

    /// Fails the request that waited for the prepare record.
    pub(super) fn fail_end_reply(&mut self, reply: EndReply, error: ErrorCode) {
        let (token, response) = match reply {
            EndReply::EndTxn { token, api_version } => (token, end_error(error, api_version)),
            EndReply::Fenced { token, api_version } => (token, init_error(error, api_version)),
        };
        self.respond(token, response);
    }
}

fn end_response(api_version: i16, producer_id: ProducerId, epoch: ProducerEpoch) -> TransactionResponse {
    let has_next = api_version >= EPOCH_BUMP_FROM;
    TransactionResponse::EndTxn(EndTxnResponse {
        producer_id: if has_next { producer_id.0 } else { -1 },
        producer_epoch: if has_next { epoch.0 } else { -1 },
        ..EndTxnResponse::default()
    })
}

/// Returns PrepareCommit or PrepareAbort.
fn prepared_state(is_commit: bool) -> TransactionState {
    if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort }
}

/// Returns the result of a transaction in `state`.
pub(super) fn result_of(state: TransactionState) -> TransactionResult {
    match state {
        TransactionState::PrepareCommit | TransactionState::CompleteCommit => TransactionResult::Commit,
        _ => TransactionResult::Abort,
    }
}

/// Ends a transaction under transaction version 0 or 1. The epoch stays, so it does not identify a retry.
fn end_in_same_epoch(
    transaction: &Transaction,
    request: &EndTxnRequest,
    now: Timestamp,
) -> Result<Action, ErrorCode> {
    let metadata = &transaction.metadata;
    if metadata.producer_id != ProducerId(request.producer_id) {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    if metadata.producer_epoch != ProducerEpoch(request.producer_epoch) {
        return Err(ErrorCode::PRODUCER_FENCED);
    }

    if transaction.pending.is_some() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }

    // A request with the result that the transaction already has counts as a retry. It succeeds once the
    // markers are written.
    let is_same_result = result_of(metadata.state) == result_of(prepared_state(request.committed));
    match metadata.state {
        TransactionState::Ongoing => {
            let state = prepared_state(request.committed);
            Ok(Action::Write(metadata.prepared(state, 0, ProducerId::NONE, now)))
        }
        TransactionState::CompleteCommit | TransactionState::CompleteAbort if is_same_result => {
            Ok(Action::AlreadyEnded)
        }
        TransactionState::PrepareCommit | TransactionState::PrepareAbort if is_same_result => {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS)
        }
        TransactionState::Dead | TransactionState::PrepareEpochFence => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        _ => Err(ErrorCode::INVALID_TXN_STATE),
    }
}

/// Ends a transaction under transaction version 2, which bumps the epoch. The previous epoch therefore
/// identifies a retry, and a producer may end a transaction that has no partitions.
fn end_with_epoch_bump(
    transaction: &Transaction,
    request: &EndTxnRequest,
    now: Timestamp,
    producer_ids: &mut dyn ProducerIds,
) -> Result<Action, ErrorCode> {
    let metadata = &transaction.metadata;
    let producer_id = ProducerId(request.producer_id);
    let epoch = ProducerEpoch(request.producer_epoch);

    // The end of a transaction bumps the epoch, so its retry has the epoch before the current one. If that
    // transaction has exhausted the epochs, the retry has the last epoch of the previous producer id.
    let is_retry_over_overflow = metadata.previous_producer_id == producer_id
        && epoch == ProducerEpoch(i16::MAX - 1)
        && metadata.producer_epoch == ProducerEpoch(0);
    let is_retry_over_bump = epoch.0.checked_add(1) == Some(metadata.producer_epoch.0);
    let is_retry = is_retry_over_bump || is_retry_over_overflow;

    // In a prepared state, only a retry is valid. After the completion, the current epoch is valid too.
    let is_valid_epoch = match metadata.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => is_retry_over_bump,
        TransactionState::CompleteCommit | TransactionState::CompleteAbort => {
            is_retry || epoch == metadata.producer_epoch
        }
        _ => epoch == metadata.producer_epoch || has_bug(Bug::EndAnyEpoch),
    };

    // This is checked first, because the producer may be using an id and epoch that are not committed yet.
    if transaction.pending.is_some() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    if metadata.producer_id != producer_id && !is_retry_over_overflow {
        return Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
    }
    if !is_valid_epoch {
        return Err(ErrorCode::PRODUCER_FENCED);
    }

    let is_commit = request.committed;
    let is_same_result = result_of(metadata.state) == result_of(prepared_state(is_commit));
    match metadata.state {
        TransactionState::Ongoing => prepare(metadata, is_commit, now, producer_ids),

        // A replaced coordinator sees no open transaction, because its successor has added the partitions. An
        // error would be fatal for the producer. The write fails instead, and the producer retries at the
        // successor. Source: KAFKA-21181.
        TransactionState::Empty => prepare(metadata, is_commit, now, producer_ids),
        TransactionState::CompleteCommit | TransactionState::CompleteAbort if !is_retry => {
            prepare(metadata, is_commit, now, producer_ids)
        }

        TransactionState::CompleteCommit | TransactionState::CompleteAbort if is_same_result => {
            Ok(Action::AlreadyEnded)
        }
        TransactionState::PrepareCommit | TransactionState::PrepareAbort if is_same_result => {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS)
        }

        // A producer does not commit what it has aborted. So the coordinator has aborted the transaction, for
        // example after its timeout, and the producer has missed the new epoch. Source: KAFKA-20785.
        TransactionState::PrepareAbort | TransactionState::CompleteAbort => Err(ErrorCode::PRODUCER_FENCED),
        TransactionState::PrepareCommit | TransactionState::CompleteCommit => {
            Err(ErrorCode::INVALID_TXN_STATE)
        }
        TransactionState::Dead | TransactionState::PrepareEpochFence => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

/// Returns the action that writes the prepare record under transaction version 2.
fn prepare(
    metadata: &Metadata,
    is_commit: bool,
    now: Timestamp,
    producer_ids: &mut dyn ProducerIds,
) -> Result<Action, ErrorCode> {
    let next = next_producer_id(metadata, producer_ids)?;
    Ok(Action::Write(metadata.prepared(prepared_state(is_commit), 2, next, now)))
}

/// Allocates a new producer id if this transaction exhausts the epochs of the current one.
fn next_producer_id(
    metadata: &Metadata,
    producer_ids: &mut dyn ProducerIds,
) -> Result<ProducerId, ErrorCode> {
    if metadata.is_epoch_exhausted() { producer_ids.next_producer_id() } else { Ok(ProducerId::NONE) }
}

/// Returns the metadata that aborts an open transaction with a bumped epoch, which fences its producer.
pub(super) fn abort_by_fencing(
    metadata: &Metadata,
    transaction_version: i16,
    now: Timestamp,
    producer_ids: &mut dyn ProducerIds,
) -> Result<Metadata, ErrorCode> {
    let state = TransactionState::PrepareAbort;

    // From transaction version 2, the prepare record itself bumps the epoch.
    if transaction_version >= 2 {
        let next = next_producer_id(metadata, producer_ids)?;
        return Ok(metadata.prepared(state, transaction_version, next, now));
    }

    let fenced = Metadata {
        producer_epoch: metadata.fencing_epoch(),
        last_producer_epoch: ProducerEpoch::NONE,
        ..metadata.clone()
    };
    Ok(fenced.prepared(state, 0, ProducerId::NONE, now))
}
