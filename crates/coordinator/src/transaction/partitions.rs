//! AddPartitionsToTxn and AddOffsetsToTxn: adding partitions to a transaction, and verifying them for a
//! broker.

use std::sync::Arc;

use ottla_protocol::types::ProducerEpoch;

use super::coordinator::{Done, PendingRequest, TimerKey, TransactionCoordinator};
use super::error::add_response;
use super::interface::{TransactionResponse, TxnPartitions, VerifiedPartition};
use super::metadata::Metadata;
use super::state::TransactionState;
use crate::host::RequestToken;
use crate::memory::{self, Growth};
use crate::messages::ErrorCode;
use crate::timers::Entry;

/// First transaction version in which brokers add partitions, often concurrently for one transaction.
const QUEUE_FROM: i16 = 2;
/// Maximum number of queued AddPartitions requests per transaction.
const QUEUED_MAX: usize = 64;

/// An AddPartitions request that waits for a pending transition.
#[derive(Debug)]
pub(super) struct QueuedAdd {
    pub(super) token: RequestToken,
    pub(super) api_version: i16,
    partitions: TxnPartitions,
    client_transaction_version: i16,
}

impl TransactionCoordinator {
    /// Adds partitions to a transaction, and responds when the record is committed. Source: Kafka
    /// `TransactionCoordinator.handleAddPartitionsToTransaction`.
    pub(super) fn add_partitions(
        &mut self,
        token: RequestToken,
        api_version: i16,
        partitions: TxnPartitions,
        client_transaction_version: i16,
    ) {
        if client_transaction_version >= QUEUE_FROM && self.may_queue(&partitions) {
            return self.queue_add(QueuedAdd { token, api_version, partitions, client_transaction_version });
        }

        match self.decide_add(partitions, client_transaction_version) {
            Err(error) => self.respond(token, add_response(error, api_version)),
            Ok((id, metadata)) => {
                let requests = vec![PendingRequest { token, api_version }];
                self.write(&id, metadata, Done::Added { requests });
            }
        }
    }

    /// Returns `true` if the request can be queued until the transaction's pending transition completes.
    fn may_queue(&self, partitions: &TxnPartitions) -> bool {
        let transaction = self.transactions.get(partitions.transactional_id.as_str());
        self.config.add_partitions_retry_backoff_ms_max > 0
            && transaction.is_some_and(|transaction| {
                transaction.pending.is_some() && transaction.queued.len() < QUEUED_MAX
            })
    }

    /// Queues a request until the pending transition completes. Kafka's brokers retry repeatedly instead.
    fn queue_add(&mut self, add: QueuedAdd) {
        let found = self.transactions.get_key_value(add.partitions.transactional_id.as_str());
        let Some(id) = found.map(|(id, _)| Arc::clone(id)) else { return };
        let now = self.now.mono;
        let hold_ms = self.config.add_partitions_retry_backoff_ms_max.into();
        if let Some(transaction) = self.transactions.get_mut(&id) {
            if transaction.queued.is_empty() {
                self.timers.arm(&mut transaction.queue_timer, now, hold_ms, || {
                    TimerKey::QueuedAdds(Arc::clone(&id))
                });
            }
            transaction.queued.push(add);
        }
    }

    /// Handles the queued requests after a transition is committed or canceled. All valid ones share one
    /// record.
    pub(super) fn add_queued(&mut self, id: &Arc<str>) {
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        if transaction.pending.is_some() || transaction.queued.is_empty() {
            return;
        }

        let queued = std::mem::take(&mut transaction.queued);
        self.timers.cancel(&mut transaction.queue_timer);

        // Each request is checked by itself, so that an invalid one does not fail the others.
        let mut merged: Option<QueuedAdd> = None;
        let mut requests = Vec::new();
        for add in queued {
            match self.decide_add(add.partitions.clone(), add.client_transaction_version) {
                Err(error) => self.respond(add.token, add_response(error, add.api_version)),
                Ok(_) => {
                    requests.push(PendingRequest { token: add.token, api_version: add.api_version });
                    match &mut merged {
                        None => merged = Some(add),
                        Some(whole) => whole.partitions.partitions.extend(add.partitions.partitions),
                    }
                }
            }
        }

        let Some(QueuedAdd { partitions, client_transaction_version, .. }) = merged else { return };
        match self.decide_add(partitions, client_transaction_version) {
            Ok((id, metadata)) => self.write(&id, metadata, Done::Added { requests }),
            // Another shard may have filled the memory budget since the check of each request.
            Err(error) => {
                for PendingRequest { token, api_version } in requests {
                    self.respond(token, add_response(error, api_version));
                }
            }
        }
    }

    /// Handles a popped entry of the queue timer, and fails the queued requests if it is due.
    pub(super) fn expire_queued_adds(&mut self, entry: &Entry, id: &Arc<str>) {
        let now = self.now.mono;
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        if !self.timers.is_due(&mut transaction.queue_timer, entry, TimerKey::QueuedAdds(Arc::clone(id)), now)
        {
            return;
        }
        for add in std::mem::take(&mut transaction.queued) {
            self.respond(add.token, add_response(ErrorCode::CONCURRENT_TRANSACTIONS, add.api_version));
        }
    }

    /// Returns the metadata with the partitions added, or `Err(NONE)` if the transaction already contains
    /// them.
    fn decide_add(
        &self,
        request: TxnPartitions,
        client_transaction_version: i16,
    ) -> Result<(Arc<str>, Metadata), ErrorCode> {
        if request.transactional_id.is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_active()?;
        let found = self.transactions.get_key_value(request.transactional_id.as_str());
        let (id, transaction) = found.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;

        // This is checked first, because the producer may be using an id and epoch that are not committed
        // yet.
        if transaction.pending.is_some() {
            return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        }

        let metadata = &transaction.metadata;
        check_producer(metadata, &request)?;
        if metadata.producer_epoch == ProducerEpoch::NONE {
            // The first InitProducerId is not committed, so no producer can have this epoch.
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }

        // Nothing has to be written, so the request succeeds at once.
        let contains_all = request.partitions.iter().all(|partition| metadata.partitions.contains(partition));
        if metadata.state == TransactionState::Ongoing && contains_all {
            return Err(ErrorCode::NONE);
        }

        if !TransactionState::Ongoing.may_follow(metadata.state) {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        if self.memory.is_full_for(&transaction.memory, Growth::Existing) {
            return Err(memory::EXHAUSTED);
        }

        let next = metadata.with_partitions(request.partitions, client_transaction_version, self.now.wall);
        Ok((Arc::clone(id), next))
    }

    /// Verifies that partitions are part of a transaction. A pending transition is ignored, because the
    /// partition leader checks again when it appends. Source: Kafka
    /// `TransactionCoordinator.handleVerifyPartitionsInTransaction`.
    pub(super) fn verify_partitions(&mut self, token: RequestToken, request: &TxnPartitions) {
        let found = self.find_to_verify(request);
        let verified = request.partitions.iter().map(|partition| {
            let error = match found {
                Err(error) => error,
                Ok(metadata) if metadata.partitions.contains(partition) => ErrorCode::NONE,
                Ok(_) => ErrorCode::TRANSACTION_ABORTABLE,
            };
            VerifiedPartition { partition: partition.clone(), error }
        });
        let verified = verified.collect();
        self.respond(token, TransactionResponse::VerifyPartitions(verified));
    }

    fn find_to_verify(&self, request: &TxnPartitions) -> Result<&Metadata, ErrorCode> {
        if request.transactional_id.is_empty() {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_active()?;
        let found = self.transactions.get(request.transactional_id.as_str());
        let metadata = &found.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?.metadata;
        check_producer(metadata, request)?;
        Ok(metadata)
    }
}

fn check_producer(metadata: &Metadata, request: &TxnPartitions) -> Result<(), ErrorCode> {
    if metadata.producer_id != request.producer_id {
        Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    } else if metadata.producer_epoch != request.producer_epoch {
        Err(ErrorCode::PRODUCER_FENCED)
    } else if metadata.state.is_prepared() {
        Err(ErrorCode::CONCURRENT_TRANSACTIONS)
    } else {
        Ok(())
    }
}
