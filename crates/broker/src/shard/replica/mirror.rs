//! The leader of a partition of a mirror topic: it appends the batches that the mirror's fetcher passes to it
//! (docs/design/copies.md#mirrors).

use ottla_metadata::config::mirrors::MirrorState;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::mirror::{MirrorAction, MirrorPosition, MirrorRequest};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::append::{AppendError, FollowerContext};
use ottla_storage::log::Log;
use ottla_storage::proof::DeletedPrefix;

use super::ReplicaManager;
use crate::shard::context::{Action, ShardContext};

/// Maximum number of open transactions of a mirrored log. They never expire, so a source could otherwise fill
/// the memory. The limit is much lower while the broker has too many producers.
const OPEN_TRANSACTIONS_MAX: usize = 50_000;

impl ReplicaManager {
    /// See [`Shard::mirror`](crate::shard::Shard::mirror).
    pub(crate) fn mirror(
        &mut self,
        cx: &mut ShardContext,
        MirrorRequest { partition: id, leader_epoch, action }: MirrorRequest,
        now: Now,
    ) -> Result<MirrorPosition, ErrorCode> {
        if cx.is_stopping || !cx.may(Action::Mirror, now) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }

        if let MirrorAction::AllowCleanup { rules, duration } = action {
            let partition = self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
            if partition.topic_config().topic.cleanup_rules() == rules {
                partition.allow_cleanup_until(now.mono + duration);
            }
            return Ok(MirrorPosition::UNKNOWN);
        }

        let is_led = |it: &&mut super::Partition| it.is_leader() && it.leader_epoch() == leader_epoch;
        let partition = self.partitions.get_mut(&id).filter(is_led).filter(|it| it.is_mirror());
        let partition = partition.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let is_allowed = match (&action, partition.topic_config().topic.mirror_state) {
            (MirrorAction::Describe, _) => true,
            (MirrorAction::Stop, state) => state == MirrorState::Stopping,
            (_, state) => state == MirrorState::Mirroring,
        };
        if !is_allowed {
            return Err(ErrorCode::POLICY_VIOLATION);
        }

        // Even the log's end would mislead the fetcher, because the bucket's segments may yet raise it.
        if cx.budgets.service_hold.check_append(&partition.topic_config().topic).is_err() {
            return Err(ErrorCode::OPERATION_NOT_ATTEMPTED);
        }

        partition.get_or_open_log(cx, now)?;
        let high_watermark = partition.high_watermark();
        let role = partition.role();
        let is_stop = matches!(action, MirrorAction::Stop);
        let log = partition.get_or_open_log(cx, now)?;
        let end = log.log_end_offset();
        let mut last_batch = None;
        let segment_count = log.segment_count();
        let is_short = cx.budgets.producer_entries.used() > cx.budgets.process_memory.for_producers();
        let transactions_max = if is_short { OPEN_TRANSACTIONS_MAX / 500 } else { OPEN_TRANSACTIONS_MAX };
        match action {
            MirrorAction::Describe => last_batch = self.last_batch(cx, id, now)?.map(|(header, _)| header),
            MirrorAction::Append { expected_end, .. } if expected_end != end => {
                return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
            }
            MirrorAction::Append { .. } if log.open_transaction_count() > transactions_max => {
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
            MirrorAction::Append { batches, skips_gap, .. } => {
                if let Some(first) = BatchHeader::parse(&batches).ok().filter(|it| it.base_offset > end) {
                    let before = log.gap_batches(&first, skips_gap, now.wall);
                    self.append_mirrored(cx, id, &before, now)?;
                }
                self.append_mirrored(cx, id, &batches, now)?;
                let headers = ottla_protocol::record::batches(&batches).flatten().map(|it| *it.header());
                headers
                    .filter(BatchHeader::has_producer_id)
                    .for_each(|_| self.count_idempotent_batch(cx, now));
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
            // Such a log has no producer that a recovery could find.
            MirrorAction::Stop if end == Offset::ZERO => {}
            MirrorAction::Stop => {
                let is_closed = log.producer_count() == 0;
                if !is_closed || !self.last_batch(cx, id, now)?.is_some_and(|(_, is_reset)| is_reset) {
                    let batches = self.mirrored_log(cx, id, now)?.closing_batches(leader_epoch, now.wall);
                    self.append_mirrored(cx, id, &batches, now)?;
                }
                // The metadata that makes the topic writable survives a power loss, so the reset must too.
                let end = self.mirrored_log(cx, id, now)?.log_end_offset();
                self.request_flush(id, end);
            }
        }
        let committed_end = self.partitions.get(&id).map_or(Offset::ZERO, |it| it.acknowledgeable());
        let log = self.mirrored_log(cx, id, now)?;
        let log_start = log.log_start_offset();
        let log_end = log.log_end_offset();
        Ok(MirrorPosition {
            log_start,
            log_end,
            committed_end: committed_end.max(log_start),
            first_open_offset: log.oldest_open_transaction().and_then(|it| it.transaction_first_offset),
            last_batch,
            roll_count: log.segment_count().saturating_sub(segment_count),
            is_stopped: is_stop && committed_end.min(log.recovery_point()) >= log_end,
        })
    }

    fn mirrored_log(
        &mut self,
        cx: &mut ShardContext,
        id: PartitionId,
        now: Now,
    ) -> Result<&mut Log, ErrorCode> {
        self.partitions.get_mut(&id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?.get_or_open_log(cx, now)
    }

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
        partition.forget_key_writes();
        let log = partition.get_or_open_log(cx, now)?;
        let start = log.log_end_offset();
        let segment = log.active_segment_base_offset();
        // Some batches may be appended even if this fails.
        let appended = log.append_as_follower(batches, &context);
        let end = log.log_end_offset();
        let complete = log.active_segment_base_offset();
        partition.advance_high_watermark(now.mono);
        partition.request_flush_if_required(end);
        if complete != segment {
            partition.request_flush(complete);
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
