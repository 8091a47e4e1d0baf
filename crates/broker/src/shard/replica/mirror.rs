//! The leader of a partition of a mirror topic: it appends the batches that the mirror's fetcher passes to it
//! (docs/design/copies.md#mirrors).

use ottla_metadata::config::mirrors::MirrorState;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::mirror::{MirrorAction, MirrorPosition, MirrorRequest};
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::log::Log;
use ottla_storage::proof::DeletedPrefix;

use super::ReplicaManager;
use crate::shard::context::{Action, ShardContext};

/// Maximum number of open transactions of a mirrored log. They never expire, so a source could otherwise fill
/// the memory.
const OPEN_TRANSACTIONS_MAX: usize = 50_000;
/// The same maximum while the broker has more producers than its budget allows.
const OPEN_TRANSACTIONS_MAX_OVER_BUDGET: usize = OPEN_TRANSACTIONS_MAX / 500;

impl ReplicaManager {
    /// Performs one action of a mirror's fetcher on a partition, and returns the position of its log
    /// afterwards. See [`Shard::mirror`](crate::shard::Shard::mirror).
    pub(crate) fn mirror(
        &mut self,
        cx: &mut ShardContext,
        MirrorRequest { partition: id, leader_epoch, action }: MirrorRequest,
        now: Now,
    ) -> Result<MirrorPosition, ErrorCode> {
        if cx.is_stopping || !cx.may(Action::Mirror, now) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }

        // Every replica needs the cleanup lease, so followers accept it too. A replica that has other configs
        // than those that the fetcher has confirmed gets none.
        if let MirrorAction::AllowCleanup { rules, duration } = action {
            let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
            if partition.topic_config().topic.cleanup_rules() == rules {
                partition.allow_cleanup_until(now.mono + duration);
            }
            return Ok(MirrorPosition::UNKNOWN);
        }

        let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if !partition.is_leader() || partition.leader_epoch() != leader_epoch || !partition.is_mirror() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }

        let is_allowed = match (&action, partition.topic_config().topic.mirror_state) {
            (MirrorAction::Describe | MirrorAction::Poll, _) => true,
            (MirrorAction::Stop, state) => state == MirrorState::Stopping,
            (_, state) => state == MirrorState::Mirroring,
        };
        if !is_allowed {
            return Err(ErrorCode::POLICY_VIOLATION);
        }

        // During a restore, even `Describe` is rejected. The log may yet continue after the segments in the
        // bucket, so its present end would mislead the fetcher.
        if cx.budgets.service_hold.check_append(&partition.topic_config().topic).is_err() {
            return Err(ErrorCode::OPERATION_NOT_ATTEMPTED);
        }

        // Opening the log may change the high watermark, so it comes first.
        partition.get_or_open_log(cx, now)?;
        let high_watermark = partition.high_watermark();
        let role = partition.role();
        let is_stop = matches!(action, MirrorAction::Stop);
        let log = partition.get_or_open_log(cx, now)?;
        let end = log.log_end_offset();
        let mut last_batch = None;
        let segment_count = log.segment_count();

        let is_over_budget = cx.budgets.producer_entries.used() > cx.budgets.process_memory.for_producers();
        let transactions_max =
            if is_over_budget { OPEN_TRANSACTIONS_MAX_OVER_BUDGET } else { OPEN_TRANSACTIONS_MAX };

        match action {
            MirrorAction::Describe => last_batch = self.last_batch(cx, id, now)?.map(|(header, _)| header),
            MirrorAction::Poll => {}
            MirrorAction::Append { expected_end, .. } if expected_end != end => {
                return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
            }
            MirrorAction::Append { .. } if log.open_transaction_count() > transactions_max => {
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
            MirrorAction::Append { batches, skips_gap, .. } => {
                let batches = self.bridge_gap(cx, id, &batches, skips_gap, now)?;
                self.append_mirrored(cx, id, batches, now)?;

                for batch in ottla_protocol::record::batches(batches).flatten() {
                    if batch.header().has_producer_id() {
                        self.count_idempotent_batch(cx, now);
                    }
                }
            }
            MirrorAction::DeleteBefore(offset) => {
                if let Some(deleted) =
                    DeletedPrefix::by_order(role, offset.min(high_watermark), high_watermark)
                {
                    log.delete_prefix(deleted);
                }
                self.mark_changed(id);
            }
            MirrorAction::AllowCleanup { .. } => unreachable!("a lease was handled above"),
            // A log that has never had a record has no producers to reset.
            MirrorAction::Stop if end == Offset::ZERO => {}
            MirrorAction::Stop => {
                // The fetcher repeats `Stop` until the log is committed and flushed, but one reset batch is
                // enough. The planted bug keeps the producers, and must not cause a reset at each repetition.
                let is_closed = log.producer_count() == 0 || has_bug(Bug::KeepSourceProducers);
                if !is_closed || !self.last_batch(cx, id, now)?.is_some_and(|(_, is_reset)| is_reset) {
                    let batches = self.mirrored_log(cx, id, now)?.closing_batches(leader_epoch, now.wall);
                    self.append_mirrored(cx, id, &batches, now)?;
                }

                // The metadata that makes the topic writable survives a power loss, so the reset must too.
                let end = self.mirrored_log(cx, id, now)?.log_end_offset();
                self.request_flush(id, end);
            }
        }

        let committed_end =
            self.partitions.get(&id).map_or(Offset::ZERO, |partition| partition.acknowledgeable());
        let log = self.mirrored_log(cx, id, now)?;
        let log_start = log.log_start_offset();
        let log_end = log.log_end_offset();
        Ok(MirrorPosition {
            log_start,
            log_end,
            committed_end: committed_end.max(log_start),
            first_open_offset: log
                .oldest_open_transaction()
                .and_then(|producer| producer.transaction_first_offset),
            last_batch,
            roll_count: log.segment_count().saturating_sub(segment_count),
            is_stopped: is_stop && committed_end.min(log.recovery_point()) >= log_end,
        })
    }

    /// Appends the batches that must precede `batches`, which keep their offsets, if there is a gap before
    /// them. Returns those of `batches` that are still to be appended.
    ///
    /// Errors: `CONCURRENT_TRANSACTIONS` if a skipped gap has too few offsets to abort the open transactions.
    fn bridge_gap<'a>(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        batches: &'a [u8],
        skips_gap: bool,
        now: Now,
    ) -> Result<&'a [u8], ErrorCode> {
        let Ok(first) = BatchHeader::parse(batches) else { return Ok(batches) };
        let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let is_delay_topic = partition.is_delay_topic();
        let log = partition.get_or_open_log(cx, now)?;
        if first.base_offset <= log.log_end_offset() && !skips_gap {
            return Ok(batches);
        }

        // A transaction that stays open may have been aborted in the gap, and its producer's next commit
        // would then include its records. A delay topic does not release the records before the gap.
        if skips_gap && !is_delay_topic && log.is_gap_too_small(&first) {
            return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        }

        let gap_batches = log.gap_batches(&first, skips_gap, now.wall);
        self.append_mirrored(cx, id, &gap_batches, now)?;

        // An abort marker may have taken the offset of a placeholder.
        let is_replaced = self.mirrored_log(cx, id, now)?.log_end_offset() == first.next_offset();
        Ok(if is_replaced { &batches[first.size_bytes..] } else { batches })
    }

    /// Returns the log of a partition, and opens it if necessary.
    fn mirrored_log(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
    ) -> Result<&mut Log, ErrorCode> {
        self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.get_or_open_log(cx, now)
    }

    /// Returns the header of the log's last batch, and `true` if that is the batch that resets the producers.
    fn last_batch(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
    ) -> Result<Option<(BatchHeader, bool)>, ErrorCode> {
        let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let found = partition.get_or_open_log(cx, now)?.last_batch();
        found.map_err(|error| partition.on_read_failed(error, now.mono))
    }

    /// Appends batches with the offsets that they have, as a follower does, and advances the high watermark
    /// as a leader does. Some of them may be appended even if the result is an error.
    fn append_mirrored(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        batches: &[u8],
        now: Now,
    ) -> Result<(), ErrorCode> {
        let partition = self.partitions.get(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        if !partition.has_enough_replicas() {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }
        if !self.has_free_space(cx, partition.log_dir(), batches.len(), now.mono) {
            self.resign(cx, id);
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }

        let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let context = FollowerContext { leader_epoch: partition.leader_epoch(), now };

        // The table of conditional append does not see these records, and would be outdated.
        partition.forget_key_writes();
        let log = partition.get_or_open_log(cx, now)?;
        let start = log.log_end_offset();
        let active_before = log.active_segment_base_offset();

        // Some batches may be appended even if this fails, so the result is examined only after the partition
        // has been updated.
        let appended = log.append_as_follower(batches, &context);
        let end = log.log_end_offset();
        let active_after = log.active_segment_base_offset();

        partition.advance_high_watermark(now.mono);
        partition.request_flush_if_required(end);
        if active_after != active_before {
            partition.request_flush(active_after);
        }
        self.mark_changed(id);

        match appended {
            Ok(_) => {
                cx.count_append(id.topic_id, batches.len(), Ok((end.0 - start.0).unsigned_abs()));
                cx.count_writer(None, id.topic_id, batches.len());
            }
            Err(AppendError::Storage(error)) => {
                self.append_failed(cx, id, &error);
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            Err(_) => return Err(ErrorCode::CORRUPT_MESSAGE),
        }
        Ok(())
    }
}
