//! The second phase of a commit or abort: a marker is written to each partition, and then the transaction
//! completes.
//!
//! Source: Kafka `TransactionMarkerChannelManager`, `TransactionMarkerRequestCompletionHandler`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::types::TopicPartition;

use super::coordinator::{Done, TimerKey, TransactionCoordinator};
use super::end::result_of;
use super::interface::{Effect, MarkerOutcome, MarkerToken, Markers};
use super::metadata::Metadata;
use crate::messages::ErrorCode;
use crate::timers::Entry;

/// Backoff in milliseconds before a failed marker or a rejected record is retried.
const RETRY_BACKOFF_MS: i64 = 100;

/// The progress of a prepared transaction. Its metadata lists the partitions that still lack a marker.
#[derive(Debug)]
pub(super) struct Completion {
    /// The metadata to write when all markers are written.
    pub(super) complete: Metadata,
    /// Partitions whose marker must be retried.
    unsent: BTreeSet<TopicPartition>,
}

/// An in-flight [`Effect::WriteMarkers`].
#[derive(Debug)]
pub(super) struct MarkerRequest {
    id: Arc<str>,
    /// Partitions without a result so far.
    partitions: BTreeSet<TopicPartition>,
}

impl TransactionCoordinator {
    /// Starts writing the markers after the prepare record is committed.
    pub(super) fn begin_completion(&mut self, id: &Arc<str>) {
        let Some(transaction) = self.transactions.get_mut(id) else { return };

        debug_assert!(transaction.metadata.state.is_prepared(), "only a prepared transaction gets markers");

        let complete = transaction.metadata.completed(self.now.wall);

        // The transition to the complete state is pending from now on, so other requests for this id get
        // CONCURRENT_TRANSACTIONS while the markers are written.
        transaction.pending = Some(complete.state);
        transaction.completion = Some(Completion { complete, unsent: BTreeSet::new() });

        let partitions = transaction.metadata.partitions.clone();
        self.send_markers(id, partitions);
    }

    /// Cleans up after the completion record is committed.
    pub(super) fn finish_completion(&mut self, id: &Arc<str>) {
        if let Some(transaction) = self.transactions.get_mut(id) {
            transaction.completion = None;
            self.timers.cancel(&mut transaction.retry);
        }
    }

    /// Sends markers to `partitions`. Without any, only the completion record can be left to write.
    fn send_markers(&mut self, id: &Arc<str>, partitions: BTreeSet<TopicPartition>) {
        let Some(transaction) = self.transactions.get(id) else { return };
        if partitions.is_empty() {
            return self.maybe_complete(id);
        }

        let metadata = &transaction.metadata;
        let markers = Markers {
            producer_id: metadata.producer_id,
            producer_epoch: metadata.producer_epoch,
            coordinator_epoch: self.coordinator_epoch,
            result: result_of(metadata.state),
            transaction_version: metadata.client_transaction_version,
            partitions: partitions.iter().cloned().collect(),
        };

        let token = MarkerToken(self.next_marker_token);
        self.next_marker_token += 1;
        self.marker_requests.insert(token, MarkerRequest { id: Arc::clone(id), partitions });
        self.effects.push_back(Effect::WriteMarkers { token, markers });
    }

    /// Handles the results for some partitions of a marker request. Failed partitions are retried without
    /// waiting for the remaining results.
    pub(super) fn markers_written(
        &mut self,
        token: MarkerToken,
        outcomes: Vec<(TopicPartition, MarkerOutcome)>,
    ) {
        let Some(request) = self.marker_requests.get_mut(&token) else { return };
        let id = Arc::clone(&request.id);

        // Only the first result for each partition of the request counts.
        let results = outcomes.into_iter().filter(|(partition, _)| request.partitions.remove(partition));
        let results: Vec<_> = results.collect();
        if request.partitions.is_empty() {
            self.marker_requests.remove(&token);
        }

        let Some(transaction) = self.transactions.get_mut(&id) else { return };
        let Some(completion) = &mut transaction.completion else { return };

        // A partition is done, or the transaction is no longer this coordinator's to complete, or the marker
        // is retried.
        let mut is_abandoned = false;
        for (partition, outcome) in results {
            match outcome {
                MarkerOutcome::UnknownPartition
                | MarkerOutcome::Response(
                    ErrorCode::NONE
                    // A partition that does not support markers has no records of the transaction either.
                    | ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT
                    | ErrorCode::UNSUPPORTED_VERSION
                    // A mirror topic accepts no producers, and so has no such records.
                    | ErrorCode::POLICY_VIOLATION,
                ) => {
                    transaction.metadata.partitions.remove(&partition);
                }
                MarkerOutcome::Response(
                    ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::TRANSACTION_COORDINATOR_FENCED,
                ) => is_abandoned = true,
                MarkerOutcome::Response(_) | MarkerOutcome::NoResponse => {
                    completion.unsent.insert(partition);
                }
            }
        }

        if is_abandoned {
            // A newer producer epoch or coordinator has taken over, and completes the transaction.
            transaction.completion = None;
            self.timers.cancel(&mut transaction.retry);
            self.marker_requests.retain(|_, request| request.id != id);
        } else if completion.unsent.is_empty() {
            self.maybe_complete(&id);
        } else {
            self.retry_later(&id);
        }
    }

    /// Writes the completion record if all markers are written.
    fn maybe_complete(&mut self, id: &Arc<str>) {
        let Some(transaction) = self.transactions.get(id) else { return };
        let Some(completion) = &transaction.completion else { return };
        if transaction.metadata.partitions.is_empty() {
            let complete = completion.complete.clone();
            self.write(id, complete, Done::Completed { id: Arc::clone(id) });
        }
    }

    /// Schedules a retry of failed markers or of the completion record.
    pub(super) fn retry_later(&mut self, id: &Arc<str>) {
        let now = self.now.mono;
        if let Some(transaction) = self.transactions.get_mut(id) {
            let key = || TimerKey::Retry(Arc::clone(id));
            self.timers.arm(&mut transaction.retry, now, RETRY_BACKOFF_MS, key);
        }
    }

    /// Handles a popped entry of the retry timer, and retries if it is due.
    pub(super) fn on_retry_timer(&mut self, entry: &Entry, id: &Arc<str>) {
        let now = self.now.mono;
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        let key = TimerKey::Retry(Arc::clone(id));
        if !self.timers.is_due(&mut transaction.retry, entry, key, now) {
            return;
        }
        if let Some(completion) = &mut transaction.completion {
            let unsent = std::mem::take(&mut completion.unsent);
            self.send_markers(id, unsent);
        }
    }
}
