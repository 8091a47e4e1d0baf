//! A mirrored partition's pass over its source.
//!
//! ```text
//! Metadata ────────► OffsetForLeaderEpoch ────► ListOffsets ────► Fetch from the last batch on
//! the same cluster   the epoch of the last      nothing was       that batch is the same
//! and topic          record has not ended       deleted before
//!                    before it                  it was copied
//! ```
//!
//! The epoch reveals an unclean election, as it does to a consumer (KIP-320). The last batch reveals a source
//! that reuses epochs, because it was restored or recreated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::fetch_request::FetchPartition;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::BatchHeader;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::Partition;
use super::compaction::GapRule;
use super::log::Running;
use crate::audit::Aborts;
use crate::batches::{Chunk, OFFSET_MAX, filler, first_header, is_same_batch, take_chunk};
use crate::fetcher::call::StreamId;
use crate::fetcher::stream::Target;
use crate::state::FailureKind;

/// Time for which the source must report the partition as unknown, or with an older leader epoch, before the
/// partition fails. A broker that has just started may lack metadata.
const MISSING_TIME_MIN: Duration = Duration::from_secs(60);

/// The timestamps with which ListOffsets returns the log start offset and the high watermark.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The leader of the partition at the source.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub stream: StreamId,
    pub epoch: LeaderEpoch,
}

/// The source's metadata of the partition.
pub(crate) struct Lookup<'a> {
    pub cluster_id: &'a str,
    pub topic_id: TopicId,
    pub leader: Result<Leader, ErrorCode>,
}

/// The request that a partition needs from the source.
pub(crate) enum SourceNeed {
    /// The partition's leader, from Metadata.
    Leader,
    /// The end offset of this leader epoch, from OffsetForLeaderEpoch.
    EpochEnd(Leader, LeaderEpoch),
    /// The offset for this timestamp, which is [`EARLIEST`] or [`LATEST`], from ListOffsets.
    Offset(Leader, i64),
    /// The fetches of this stream, for the rest of the pass.
    Stream(StreamId),
}

/// The progress of a pass. A `bool` is `true` once the request is in flight.
#[derive(Debug)]
pub(super) enum Step {
    Idle,
    Locating,
    CheckingEpoch(Leader, bool),
    FindingStart(Leader, bool),
    Fetching(Fetching),
    /// A blocking audit is needed, and waits until the source's high watermark is current.
    ///
    /// A new leader's high watermark can be below records that its cleaner has relied on. An audit could not
    /// read those, and would blame a tombstone for each record that they replace. Until the high watermark
    /// has caught up, the leader refuses to list it (KIP-207).
    FindingEnd(Leader, bool),
    /// The partition waits for a blocking audit. The next pass begins after it.
    Auditing(Leader),
}

#[derive(Debug)]
pub(super) struct Fetching {
    pub leader: Leader,
    /// Set once [`SourceNeed::Stream`] has been returned in this pass.
    is_in_stream: bool,
    /// The end of the batches that were fetched.
    offset: Offset,
    /// The first high watermark of the source that this pass has reached.
    pub reached_end: Option<Offset>,
    /// The log's last batch, until the source has returned its own batch at that offset.
    overlap: Option<BatchHeader>,
    /// Set until the first batch after a skipped gap.
    skips_gap: bool,
    /// Set once a response of this pass has had the partition, without an error.
    pub has_fetched: bool,
    /// The source's last stable offset in the latest such response.
    stable_end: Offset,
    /// The last stable offset of the response before. Kafka reads it after the high watermark, so only the
    /// next high watermark is sure to include the marker that has raised it.
    earlier_stable_end: Offset,
}

/// The kind of a failure, and its evidence.
pub(crate) type Fault = (FailureKind, String);

impl Partition {
    /// Returns the next request of the pass, and considers it sent.
    pub fn take_source_need(&mut self, now: Monotonic) -> Option<SourceNeed> {
        let may_begin = self.is_settled() && self.is_active() && self.has_room();
        let last_epoch = self.last_epoch();

        match &mut self.step {
            Step::Idle if may_begin && self.retry_at <= now => {
                self.step = Step::Locating;
                Some(SourceNeed::Leader)
            }
            Step::CheckingEpoch(leader, is_sent @ false) => {
                *is_sent = true;
                Some(SourceNeed::EpochEnd(leader.clone(), last_epoch.unwrap_or(LeaderEpoch::UNKNOWN)))
            }
            Step::FindingStart(leader, is_sent @ false) => {
                *is_sent = true;
                Some(SourceNeed::Offset(leader.clone(), EARLIEST))
            }
            Step::FindingEnd(leader, is_sent @ false) => {
                *is_sent = true;
                Some(SourceNeed::Offset(leader.clone(), LATEST))
            }
            Step::Fetching(Fetching { leader, is_in_stream: is_sent @ false, .. }) => {
                *is_sent = true;
                Some(SourceNeed::Stream(leader.stream.clone()))
            }
            _ => None,
        }
    }

    pub const fn awaits_leader(&self) -> bool {
        matches!(self.step, Step::Locating)
    }

    pub fn is_fetched_by(&self, stream: &StreamId) -> bool {
        matches!(&self.step, Step::Fetching(fetching) if fetching.leader.stream == *stream)
    }

    /// Returns the position of the next fetch. Panics unless the partition [is fetched](Self::is_fetched_by).
    pub fn target(&self) -> Target {
        let Step::Fetching(fetching) = &self.step else {
            unreachable!("a stream has only fetched partitions")
        };

        let partition = FetchPartition {
            partition: self.assignment.id.partition,
            current_leader_epoch: fetching.leader.epoch.0,
            fetch_offset: fetching.fetch_offset().0,
            ..Default::default()
        };
        Target {
            topic: Arc::clone(&self.assignment.topic),
            topic_id: self.assignment.source.topic_id,
            partition,
        }
    }

    pub fn on_source_failed(&mut self, reason: &str, now: Now) {
        self.set_confirmed_epoch(None);
        self.start_over();
        self.back_off(reason, now);
    }

    pub fn on_source_error(&mut self, code: ErrorCode, now: Now) {
        let reason = format!("the source responds with {}", code.name());

        // The next fetch ends an ordinary series of errors, and a closing audit would follow at once.
        if matches!(self.step, Step::FindingEnd(..)) {
            return self.on_audit_failed(&reason, now);
        }
        self.on_source_failed(&reason, now);
    }

    /// Handles the source's metadata, and checks that it is still that of the same cluster and topic.
    pub fn on_lookup(&mut self, Lookup { cluster_id, topic_id, leader }: Lookup<'_>, now: Now) {
        let source = Arc::clone(&self.assignment.source);
        let last_epoch = self.last_epoch();

        if cluster_id != source.cluster_id {
            let detail =
                format!("the source is now the cluster {cluster_id} instead of {}", source.cluster_id);
            return self.fail(FailureKind::Replaced, &detail);
        }
        if !source.is_of(cluster_id, topic_id) {
            let detail =
                format!("the topic was recreated: its id is {topic_id} instead of {}", source.topic_id);
            return self.fail(FailureKind::Replaced, &detail);
        }

        let (kind, detail) = match leader {
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => (
                FailureKind::Replaced,
                format!("the source no longer has this partition of {}", self.assignment.topic),
            ),
            Err(code) => return self.on_source_error(code, now),
            // A former leader would deny records that its successor has.
            Ok(Leader { epoch, .. }) if epoch.0 >= 0 && Some(epoch) < last_epoch => {
                (FailureKind::Diverged, format!("the source's leader epoch has gone back to {epoch}"))
            }
            Ok(leader) => {
                let has_epochs = leader.epoch.0 >= 0 && last_epoch.is_some_and(|epoch| epoch.0 >= 0);
                self.missing_since = None;
                self.step = if has_epochs && !has_bug(Bug::TrustSourceLog) {
                    Step::CheckingEpoch(leader, false)
                } else {
                    Step::FindingStart(leader, false)
                };
                return;
            }
        };

        // Both faults may come from a broker with stale metadata, so they count only if they last.
        let missing_since = *self.missing_since.get_or_insert(now.mono);
        if now.mono.since(missing_since) < MISSING_TIME_MIN {
            return self
                .on_source_failed(&format!("{detail}; the partition fails if that lasts a minute"), now);
        }
        self.fail(kind, &detail);
    }

    /// Handles the response to OffsetForLeaderEpoch. `epoch` is the source's largest epoch that is not above
    /// that of the log's last record, and `end` is the offset at which it ends at the source.
    pub fn on_epoch_end(&mut self, epoch: LeaderEpoch, end: Offset) {
        let Step::CheckingEpoch(leader, _) = &self.step else { return };
        if Some(epoch) == self.last_epoch() && end >= self.log_end() {
            self.step = Step::FindingStart(leader.clone(), false);
            return;
        }

        // Adopted segments are newer than a state from a backup, and may be of the source's later epochs. In
        // that case the last batch decides, as it does without a state.
        if Some(epoch) == self.last_epoch() && leader.epoch > epoch {
            if self.maybe_read_remote_batch() {
                return;
            }
            if self.reads_remote_batch && self.last_batch.is_some() {
                self.change_state(|state| state.epochs.clear());
                return self.start_over();
            }
        }

        let last = self.log_end().plus(-1);
        let detail = if Some(epoch) == self.last_epoch() {
            format!("the source has lost the records at the offsets {end} to {last}, which the copy has")
        } else {
            // A replica of the source that was filled after a compaction lacks the epochs of which no batch
            // was left. That cannot be told from a loss (docs/design/copies.md#fetching).
            format!("the source has lost the leader epoch of the record at offset {last}")
        };
        self.fail(FailureKind::Diverged, &detail);
    }

    /// Handles the response to [`SourceNeed::Offset`].
    pub fn on_offset(&mut self, offset: Offset, now: Now) {
        match &self.step {
            Step::FindingEnd(leader, _) => self.step = Step::Auditing(leader.clone()),
            _ => self.on_log_start(offset, now),
        }
    }

    /// Handles the source's log start offset, which is the last check of a pass, and begins to fetch.
    fn on_log_start(&mut self, start: Offset, now: Now) {
        let (Step::FindingStart(leader, _), Some(position)) = (&self.step, self.position) else { return };
        if !(Offset::ZERO..OFFSET_MAX).contains(&start) {
            return self.on_source_failed(&format!("the source reports the log start offset {start}"), now);
        }

        let leader = leader.clone();
        let end = position.log_end;
        let is_empty = position.log_start == position.log_end;
        // A new copy has not copied anything yet, so it may begin wherever the source's log starts.
        let is_new = end < self.first_offset() || (is_empty && self.last_epoch().is_none());

        // The same leader has rejected a fetch offset that is not below its log start offset. So that offset
        // was beyond the end of its log.
        let out_of_range = self.out_of_range.take();
        if out_of_range
            .is_some_and(|(offset, epoch)| epoch == leader.epoch && (start..=end).contains(&offset))
        {
            let detail = format!("the source's log ends before offset {end}, where the copy ends");
            return self.fail(FailureKind::Diverged, &detail);
        }

        if start > end && !is_new && !self.is_waived_here() {
            reach("a source has deleted records before their copy");
            let detail = format!(
                "the source has deleted the offsets {end} to {} before they were copied",
                start.0 - 1
            );
            match self.is_delay_topic(now.mono) {
                // The source deletes only the records that are no longer pending.
                Some(true) => {}
                Some(false) => return self.fail(FailureKind::Gap, &detail),
                None => return self.on_source_failed(&format!("{detail}, and its configs are unknown"), now),
            }
        }

        if is_new || start > end {
            // The records that the source's cleaner has removed so far were never copied.
            if is_new || self.complete_at.is_none() {
                self.complete_at = Some(now.wall);
            }
            self.marks.clear();
        }
        if is_new {
            // An empty copy has no key that the source could have deleted.
            self.audited_epoch = Some(leader.epoch);
            self.aborts = Aborts::default();
        }
        if is_new && start > end.max(self.first_offset()) {
            self.change_state(|state| state.first_offset = start.0);
            self.await_save();
        }
        // If the source still has the offset of the log's last record, the first fetch compares the last
        // batch. If that batch is unknown, the check of the epoch must have taken its place.
        let has_common_offsets = start < end && !is_empty;
        let overlap =
            if has_common_offsets && !has_bug(Bug::TrustSourceLog) { self.last_batch } else { None };
        if has_common_offsets
            && overlap.is_none()
            && let Err((kind, detail)) = self.require_epoch()
        {
            // A copy that was restored from its bucket has neither a state nor a local batch.
            if self.maybe_read_remote_batch() {
                return;
            }
            return self.fail(kind, &detail);
        }

        self.note_skipped_failure();
        self.source_start = start;
        self.step = Step::Fetching(Fetching {
            leader,
            is_in_stream: false,
            offset: end.max(start),
            reached_end: None,
            overlap,
            skips_gap: start > end,
            has_fetched: false,
            stable_end: Offset::UNKNOWN,
            earlier_stable_end: Offset::UNKNOWN,
        });
    }

    /// Handles a fetch response. Without `data`, nothing has changed since the last one. Returns `true` if
    /// the partition may have new needs.
    pub fn on_fetched(&mut self, data: Option<&PartitionData>, now: Now) -> bool {
        let changes_before = self.stored.as_ref().map(|stored| stored.change_count);
        let Step::Fetching(fetching) = &mut self.step else {
            return false;
        };

        let source_epoch = fetching.leader.epoch;
        fetching.earlier_stable_end = fetching.stable_end;
        let source_end = match data.map(|data| (data, ErrorCode(data.error_code))) {
            None if fetching.has_fetched => self.source_end.map(|(end, _)| end),
            None => None,
            Some((data, ErrorCode::NONE)) => {
                fetching.has_fetched = true;
                fetching.stable_end = Offset(data.last_stable_offset);
                self.source_start = self.source_start.max(Offset(data.log_start_offset));
                if let Err((kind, detail)) = self.accept(data, now) {
                    self.fail(kind, &detail);
                    return true;
                }
                Some(Offset(data.high_watermark).clamp(Offset::ZERO, OFFSET_MAX))
            }
            Some((_, code)) => {
                // The next pass finds out on which side of the source's log the offset is.
                self.out_of_range = if code == ErrorCode::OFFSET_OUT_OF_RANGE {
                    Some((fetching.fetch_offset(), source_epoch))
                } else {
                    None
                };
                self.on_source_error(code, now);
                return true;
            }
        };

        // Until the last batch is compared, the source's end says nothing about the copy.
        let is_compared =
            matches!(self.step, Step::Fetching(Fetching { overlap: None, .. }) | Step::FindingEnd(..));
        if is_compared && let Some(end) = source_end {
            self.mark(end, now.wall);
            let is_saved = self.storing.is_none() && self.store_need(Monotonic::NEVER).is_none();
            if end <= self.log_end() && is_saved {
                self.errors = None;
            }
            self.set_confirmed_epoch(Some(source_epoch));
            self.advance_complete_at();
            self.check_open_transaction(end);
        }

        data.is_some() || self.stored.as_ref().map(|stored| stored.change_count) != changes_before
    }

    /// Cuts the batches of a response into chunks, and queues them for their append. It stops at a compaction
    /// gap that needs an audit.
    ///
    /// Errors: the source has diverged, has sent an invalid batch, or may have removed tombstones.
    fn accept(&mut self, data: &PartitionData, now: Now) -> Result<(), Fault> {
        let mut bytes = data.records.clone().unwrap_or_default();
        self.check_overlap(&mut bytes, Offset(data.high_watermark))?;

        let end = self.log_end();
        let is_empty = self.position.is_some_and(|position| position.log_start == position.log_end);
        // Set until the first chunk of an empty log is taken.
        let mut is_first =
            is_empty && self.pending.is_empty() && !matches!(self.running, Some(Running::Append(..)));
        let gap_rule = match &self.step {
            Step::Fetching(fetching) if !is_first => self.gap_rule(fetching.leader.epoch, now),
            _ => GapRule::Append,
        };

        // Nothing is queued until the last batch is compared.
        let Step::Fetching(fetching @ Fetching { overlap: None, .. }) = &mut self.step else { return Ok(()) };
        if self.pending.is_empty() {
            self.waiting_since = now.mono;
        }

        let mut push = |fetching: &mut Fetching, chunk: Chunk| {
            fetching.offset = chunk.last.next_offset();
            self.pending_size += chunk.bytes.len();
            self.pending.push_back(Chunk { skips_gap: std::mem::take(&mut fetching.skips_gap), ..chunk });
        };
        let first_offset = fetching.offset;

        // An audit compares only records of earlier responses, from the log start offset of the source on.
        let has_common_offsets = !is_first && !fetching.skips_gap;
        let mut has_crossed_gap = false;

        loop {
            // The source's log can start inside a batch. For example, if it starts at offset 15, its first
            // batch may have the offsets 10 to 19. That batch is accepted as the first of an empty log, and
            // after a skipped gap if it does not overlap the log.
            let spans_start =
                matches!(first_header(&bytes), Ok(Some(header)) if header.last_offset() >= fetching.offset);
            let expected = if spans_start && is_first {
                Offset::ZERO
            } else if spans_start && fetching.skips_gap {
                end
            } else {
                fetching.offset
            };
            is_first = false;

            match take_chunk(&mut bytes, expected) {
                Ok(Some(mut chunk)) if chunk.is_compacted => match gap_rule {
                    GapRule::Append => {
                        has_crossed_gap = true;
                        if self.audited_epoch == Some(fetching.leader.epoch) {
                            chunk = self.aborts.insert_into(chunk, fetching.offset);
                        }
                        push(fetching, chunk);
                    }
                    GapRule::Audit => {
                        self.await_audit();
                        return Ok(());
                    }
                    GapRule::Fail(age_ms) => {
                        let detail = format!(
                            "the copy is {} s behind, longer than delete.retention.ms, and the source has \
                             compacted the records from offset {expected} on",
                            age_ms / 1000
                        );
                        return Err((FailureKind::Tombstones, detail));
                    }
                },
                Ok(Some(chunk)) => push(fetching, chunk),
                Err(reason) if fetching.offset == first_offset && self.running.is_none() => {
                    return Err((FailureKind::InvalidBatch, reason));
                }

                // An invalid batch fails the partition only once it is the first of a response, and no
                // operation is in flight. The next response begins with it.
                Ok(None) | Err(_) => break,
            }
        }

        // The source has no record after the skipped gap, so an empty batch must move the log's end there.
        if fetching.skips_gap && Offset(data.high_watermark) == fetching.offset {
            push(fetching, filler(fetching.offset, now.wall));
        }

        // A later gap would be new, so the last audit does not cover it.
        if fetching.offset >= Offset(data.high_watermark) {
            self.audited_epoch = None;
        }
        if fetching.offset == Offset(data.high_watermark) {
            fetching.reached_end.get_or_insert(fetching.offset);
        }
        if has_crossed_gap && has_common_offsets {
            self.require_closing_audit();
        }
        Ok(())
    }

    /// Compares the log's last batch with the first of `bytes`, and removes that one.
    fn check_overlap(&mut self, bytes: &mut Bytes, high_watermark: Offset) -> Result<(), Fault> {
        let Step::Fetching(Fetching { overlap: overlap @ Some(_), .. }) = &mut self.step else {
            return Ok(());
        };
        let found = first_header(bytes).map_err(|reason| (FailureKind::InvalidBatch, reason))?;
        let Some((found, own)) = found.and_then(|found| Some((found, overlap.take()?))) else {
            return Ok(());
        };

        if found.base_offset > own.last_offset() && high_watermark > own.last_offset() {
            // The source's cleaner has removed the batch, so only the epoch can validate the log.
            return self.require_epoch();
        }
        if !is_same_batch(&found, &own) {
            let detail =
                format!("the source has another batch at offset {} than the copy", own.last_offset());
            return Err((FailureKind::Diverged, detail));
        }

        self.note_epoch(found.leader_epoch, own.last_offset());
        *bytes = bytes.slice(found.size_bytes..);
        Ok(())
    }

    /// Checks that the epoch has validated a log whose last batch cannot be compared.
    fn require_epoch(&self) -> Result<(), Fault> {
        if self.last_epoch().is_some() || self.is_waived_here() {
            return Ok(());
        }
        let detail =
            "the mirror's state is lost, and the copy's last batch cannot be compared with the source";
        Err((FailureKind::Unverifiable, detail.to_owned()))
    }

    /// Returns `true` if the operator has allowed to continue after a failure at the current end of the log.
    fn is_waived_here(&self) -> bool {
        self.waived_failure().is_some_and(|failure| failure.offset == self.log_end().0)
    }

    /// Fails the partition if the log has reached `source_end`, and has an open transaction that the source
    /// has not.
    fn check_open_transaction(&mut self, source_end: Offset) {
        let (Step::Fetching(fetching), Some(position)) = (&self.step, self.position) else { return };

        // The last stable offset is at least the log start offset, even if an earlier transaction is open.
        let ended = self.source_start..fetching.earlier_stable_end;
        if let Some(first) = position.first_open_offset
            && ended.contains(&first)
            && position.log_end >= source_end
        {
            let detail =
                format!("the transaction from offset {first} has ended, and its marker was compacted away");
            self.fail(FailureKind::MissedMarker, &detail);
        }
    }
}

impl Fetching {
    /// Returns the offset of the next fetch. While the last batch is not compared, it is the offset of the
    /// log's last record, so that the response begins with the source's version of that batch.
    fn fetch_offset(&self) -> Offset {
        if self.overlap.is_some() { self.offset.plus(-1) } else { self.offset }
    }
}
