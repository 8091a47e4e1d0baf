//! The delayed requests that wait for a partition.

use std::collections::VecDeque;

use ottla_protocol::types::Offset;

use super::{LogState, Partition};
use crate::shard::purgatory::DelayedOperationId;
use crate::shard::rpc::fetch::ReaderKind;

/// The delayed requests of a partition.
pub(crate) struct PartitionWaiters {
    /// Produce requests that wait for durability, and DeleteRecords requests that wait for followers.
    pub produces: VecDeque<(Offset, DelayedOperationId)>,
    /// The fetches of consumers and followers that wait for records.
    pub fetches: Vec<DelayedOperationId>,
}

impl Partition {
    /// Makes a Produce wait for the records below `end`: first for their flush if `flush.messages` requires
    /// one, otherwise for their acknowledgement.
    pub fn await_durability(&mut self, end: Offset, waiter: DelayedOperationId) {
        if self.is_flush_due(end) {
            self.flush_waiters.push_back((end, waiter));
            self.request_flush(end);
        } else {
            self.await_ack(end, waiter);
        }
    }

    /// Takes the first write that `flush.messages` held back, if its records are on the disk.
    pub fn pop_flushed(&mut self) -> Option<(Offset, DelayedOperationId)> {
        let LogState::Open(log) = &self.log else { return None };
        self.flush_waiters.pop_front_if(|(end, _)| *end <= log.recovery_point())
    }

    /// Returns `true` if any request may wait for the partition.
    pub fn has_waiters(&self) -> bool {
        !(self.produce_waiters.is_empty()
            && self.flush_waiters.is_empty()
            && self.fetch_waiters.is_empty()
            && self.delete_waiters.is_empty()
            && self.replicas.as_ref().is_none_or(|replicas| replicas.waiters.is_empty()))
    }

    /// Returns `true` if a consumer's fetch has waited since the high watermark last changed.
    pub fn has_waiting_consumers(&self) -> bool {
        !self.fetch_waiters.is_empty()
    }

    /// Returns `true` if the log has records at or above the high watermark.
    pub fn has_uncommitted_records(&self) -> bool {
        matches!(&self.log, LogState::Open(log) if log.log_end_offset() > self.high_watermark())
    }

    /// Removes and returns all delayed requests of the partition.
    pub fn take_waiters(&mut self) -> PartitionWaiters {
        let mut produces = std::mem::take(&mut self.produce_waiters);
        produces.append(&mut self.flush_waiters);
        let mut fetches = std::mem::take(&mut self.fetch_waiters);
        if let Some(replicas) = &mut self.replicas {
            fetches.append(&mut replicas.waiters);
        }
        produces.extend(self.delete_waiters.drain(..));
        PartitionWaiters { produces, fetches }
    }

    /// Registers `waiter` to be completed when writes up to `needed` may be acknowledged.
    pub fn await_ack(&mut self, needed: Offset, waiter: DelayedOperationId) {
        // A duplicate batch may have a lower offset than others that wait.
        let index = self.produce_waiters.partition_point(|(other, _)| *other <= needed);
        self.produce_waiters.insert(index, (needed, waiter));
        self.request_flush_if_required(needed);
    }

    /// Registers `waiter` to be notified when there are more records for this kind of reader. Waiters for
    /// which `still_waits` returns `false` are removed from time to time.
    pub fn await_records(
        &mut self,
        waiter: DelayedOperationId,
        reader: ReaderKind,
        still_waits: impl Fn(DelayedOperationId) -> bool,
    ) {
        let end = self.readable_end(reader);
        let (waiters, seen) = self.fetch_waiters_of(reader);

        // Existing waiters may not have been notified of the latest records yet.
        if waiters.is_empty() {
            *seen = end;
        }

        // Fetches that have timed out are removed only when the vector is full. It then gets room for as many
        // again as remain, so the scans cost a constant time per waiter.
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| still_waits(*waiter));
            waiters.reserve(waiters.len().max(8));
        }
        waiters.push(waiter);
    }

    /// Takes the first acks=all write that waits, if it may be acknowledged.
    pub fn pop_acknowledgeable(&mut self) -> Option<DelayedOperationId> {
        let (needed, waiter) = *self.produce_waiters.front()?;
        if needed > self.acknowledgeable() {
            return None;
        }

        self.produce_waiters.pop_front();
        Some(waiter)
    }

    /// Takes the delayed fetches of this kind of reader, if it has more to read than at their last check.
    pub fn take_woken_fetches(&mut self, reader: ReaderKind) -> Vec<DelayedOperationId> {
        if reader == ReaderKind::Follower && self.replicas.is_none() {
            return Vec::new();
        }

        let end = self.readable_end(reader);
        let (waiters, seen) = self.fetch_waiters_of(reader);
        if waiters.is_empty() || *seen == end {
            return Vec::new();
        }

        *seen = end;
        std::mem::take(waiters)
    }

    /// Registers a woken fetch again, because it still has too few records.
    pub fn keep_fetch_waiting(&mut self, waiter: DelayedOperationId, reader: ReaderKind) {
        self.fetch_waiters_of(reader).0.push(waiter);
    }

    /// Returns the delayed fetches of this kind of reader, and its readable end at their last check.
    fn fetch_waiters_of(&mut self, reader: ReaderKind) -> (&mut Vec<DelayedOperationId>, &mut Offset) {
        match (&mut self.replicas, reader) {
            (Some(replicas), ReaderKind::Follower) => (&mut replicas.waiters, &mut replicas.waiters_seen),
            _ => (&mut self.fetch_waiters, &mut self.fetch_seen),
        }
    }

    /// Registers a DeleteRecords request that waits until the low watermark reaches `log_start`. Waiters for
    /// which `still_waits` returns `false` are removed.
    pub fn await_deletion(
        &mut self,
        log_start: Offset,
        waiter: DelayedOperationId,
        still_waits: impl Fn(DelayedOperationId) -> bool,
    ) {
        // Requests that have timed out must not accumulate while a replica is down.
        self.delete_waiters.retain(|(_, waiter)| still_waits(*waiter));
        self.delete_waiters.push((log_start, waiter));
    }

    /// Takes the DeleteRecords requests whose offsets the low watermark has reached, with those offsets.
    pub fn take_completed_deletions(&mut self) -> Vec<(Offset, DelayedOperationId)> {
        if self.delete_waiters.is_empty() {
            return Vec::new();
        }
        let reached = self.low_watermark();
        self.delete_waiters.extract_if(.., |(needed, _)| *needed <= reached).collect()
    }

    /// Returns the offset below which records are permanently deleted, whichever replica leads next.
    pub fn low_watermark(&self) -> Offset {
        let LogState::Open(log) = &self.log else { return Offset::UNKNOWN };
        let durable = log.log_start_checkpoint();
        let Some(replicas) = &self.replicas else { return durable };

        // The leader's low watermark ignores replicas that are down. But below `min.insync.replicas`, such a
        // replica stays eligible to lead, and would bring the records back.
        let leader = replicas.leading().filter(|leader| leader.has_enough_replicas());
        leader.map_or(Offset::ZERO, |leader| leader.low_watermark(durable))
    }
}
