//! The copier of events from the committed metadata log to the first partition of the audit topic.
//!
//! ```text
//! load the last record ─► read the metadata after its position ─► append at the expected offset
//!        ▲                        ▲                                 │ success    │ any other result
//!        │                        └─────────────────────────────────┘            │
//!        └───────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Each record has the [`Position`] that follows its event, so the partition is the only durable state. Each
//! append is conditional, so several copiers, and repeated requests, copy an event only once.
//!
//! A record without a value is a *checkpoint*. It only advances the position, so that the deletion of
//! metadata without events is not taken for a gap. Readers skip it.

mod partition;
mod source;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

pub use self::partition::{Append, Entry, PartitionEnd, Position, Producer};
pub use self::source::CommittedMetadata;
use self::source::{BatchId, Item, SourceBatch};
use super::Event;
use crate::config::AuditConfig;

/// Maximum time for which the stored position is older than the copier's.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(600);
/// Bounds for the age of the last record at which it is repeated, so that retention never deletes the
/// position.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(60);
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Time for which a gap also stands for the losses with the same cause that directly follow it.
const GAP_MERGE_TIME: Duration = Duration::from_secs(3600);
/// Size in bytes of the events after which an append is complete. Escapes can make their JSON 6 times as
/// large.
const APPEND_SIZE: usize = 512 << 10;

/// The reason why events may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// The metadata log starts after the position.
    Trimmed,
    /// The metadata log has another batch at the position.
    Diverged,
    /// Administrative records have no receipt.
    Unaudited,
    /// The partition has had records, and its last one is gone or unreadable.
    PositionLost,
}

impl GapCause {
    /// Returns the detail of the gap event.
    #[must_use]
    pub const fn detail(self) -> &'static str {
        match self {
            Self::Trimmed => "the metadata log was deleted before its events were copied",
            Self::Diverged => "the metadata log was restored from a backup, or its quorum was recovered",
            Self::Unaudited => "auditing was off, or the active controller ran Apache Kafka",
            Self::PositionLost => "the last record of this partition was deleted or is unreadable",
        }
    }
}

/// The next action of the host. After a failure, or an unknown result, it calls [`Copier::reset`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read the end of the partition, and call [`Copier::on_loaded`].
    Load,
    /// Read the node's committed metadata from this offset, and call [`Copier::on_read`].
    Read(Offset),
    /// Send InitProducerId without a transactional id, and call [`Copier::on_producer_id`].
    InitProducerId,
    /// Produce the records with `acks=all`, and call [`Copier::on_appended`].
    Append(Append),
    /// All committed events are copied. Request the next step after a pause, or when the metadata changes.
    Idle,
    /// The partition has events that this node's metadata log does not have yet. Pause as for [`Self::Idle`].
    Lagging,
}

/// The state machine that copies events. It may run on any node, and on several at once.
#[derive(Debug, Default)]
pub struct Copier {
    /// The topic and the leader epoch in which `progress` was loaded.
    leadership: Option<(TopicId, LeaderEpoch)>,
    progress: Option<Progress>,
}

#[derive(Debug)]
struct Progress {
    /// The offset that the next record of the partition gets.
    end_offset: Offset,
    /// The producer of the next append. A conditional append needs an idempotent producer. A reset discards
    /// it, so that the leader never takes a new batch for the retry of one whose result was unknown.
    producer: Option<Producer>,
    /// The position in the last record of the partition, and the time at which that was loaded or appended.
    stored: Option<Position>,
    stored_at: Monotonic,
    /// The position after the entries in `queue`, or `None` if it is lost.
    position: Option<Position>,
    /// The metadata batch that the loaded position names, until `verify` has compared it with this node's
    /// log.
    unverified: Option<BatchId>,
    /// The entries that are not yet appended. They come from at most one read.
    queue: VecDeque<Entry>,
    /// A loss that has no entry yet. While auditing is off, it waits for the next event.
    pending_gap: Option<GapCause>,
    /// The cause and the time of the last gap, if no event has followed it.
    last_gap: Option<(GapCause, Monotonic)>,
    /// The pause to return once the queue is empty, if the last read has reached the end of the log.
    pause: Option<Step>,
}

impl Copier {
    /// Sets the partition's current topic id and leader epoch. A new leader may have other records at the
    /// same offsets, which a condition would not notice, so a change resets the copier.
    pub fn set_leadership(&mut self, topic_id: TopicId, leader_epoch: LeaderEpoch) {
        let leadership = Some((topic_id, leader_epoch));
        if self.leadership != leadership {
            self.leadership = leadership;
            self.reset();
        }
    }

    /// Discards all progress, so that the next step loads it from the partition.
    pub fn reset(&mut self) {
        self.progress = None;
    }

    /// Returns the metadata offset below which all events are in the partition, if it is known.
    #[must_use]
    pub fn copied_offset(&self) -> Option<Offset> {
        let progress = self.progress.as_ref()?;
        let position = if progress.queue.is_empty() { progress.position } else { progress.stored };
        position.map(|position| position.offset)
    }

    /// Returns the next action.
    pub fn next_step(&mut self, config: &AuditConfig, now: Now) -> Step {
        let Some(progress) = &mut self.progress else { return Step::Load };

        if progress.queue.is_empty() && progress.pause == Some(Step::Idle) && config.is_enabled {
            progress.queue_pending_gap(now);
            progress.maybe_queue_checkpoint(config, now.mono);
        }
        if !progress.queue.is_empty() {
            return match progress.producer {
                Some(producer) => Step::Append(progress.next_append(producer)),
                None => Step::InitProducerId,
            };
        }
        if let Some(pause) = progress.pause.take() {
            return pause;
        }

        // After a load, the first read must include the batch that `verify` compares.
        if let Some(batch) = progress.unverified {
            return Step::Read(batch.last_offset);
        }
        Step::Read(progress.position.map_or(Offset::ZERO, |position| position.offset))
    }

    /// Handles the result of [`Step::Load`].
    pub fn on_loaded(&mut self, end: PartitionEnd, now: Now) {
        let is_new = end.offset == Offset::ZERO;
        self.progress = Some(Progress {
            end_offset: end.offset,
            producer: None,
            stored: end.position,
            stored_at: now.mono,
            position: if is_new { Some(Position::at(Offset::ZERO)) } else { end.position },
            unverified: end.position.and_then(|position| position.batch),
            queue: VecDeque::new(),
            pending_gap: None,
            last_gap: None,
            pause: None,
        });
    }

    /// Handles the result of [`Step::Read`].
    ///
    /// Errors: a batch cannot be decoded. Call [`Self::reset`] then.
    pub fn on_read(&mut self, read: &CommittedMetadata, now: Now) -> Result<(), String> {
        let batches = read.decode()?;
        if let Some(progress) = &mut self.progress {
            progress.on_read(read, &batches, now);
        }
        Ok(())
    }

    /// Handles the result of [`Step::InitProducerId`].
    pub fn on_producer_id(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        if let Some(progress) = &mut self.progress {
            progress.producer = Some(Producer { id, epoch, sequence: 0 });
        }
    }

    /// Handles the success of [`Step::Append`].
    pub fn on_appended(&mut self, append: &Append, now: Now) {
        let Some(progress) = &mut self.progress else { return };
        assert_eq!(append.offset, progress.end_offset, "the append is the last step");

        progress.queue.drain(..append.entries.len());
        progress.end_offset = append.offset.plus(append.entries.len() as i64);
        progress.stored = append.entries.last().map(|entry| entry.position);
        progress.stored_at = now.mono;

        // A new producer replaces one whose sequence would wrap.
        let sequence = append.producer.sequence + append.entries.len() as i32;
        progress.producer =
            if sequence < i32::MAX / 2 { Some(Producer { sequence, ..append.producer }) } else { None };
    }
}

impl Progress {
    fn on_read(&mut self, read: &CommittedMetadata, batches: &[SourceBatch], now: Now) {
        if !self.verify(read, batches.first()) {
            self.pause = Some(Step::Lagging);
            return;
        }

        // A copier that has lost its position continues at the end of the log, because copying from the start
        // would repeat events.
        let mut position = match self.position {
            Some(position) => position,
            None => self.skip_to(read.end_offset, GapCause::PositionLost),
        };
        if position.offset > read.end_offset {
            self.pause = Some(Step::Lagging);
            return;
        }
        if position.offset < read.start_offset {
            position = self.skip_to(read.start_offset, GapCause::Trimmed);
        }

        for batch in batches.iter().filter(|batch| batch.id.last_offset >= position.offset) {
            self.queue_batch(batch, position, now);
        }

        let read_end = batches.last().map_or(position.offset, |batch| batch.id.last_offset.next());
        if read_end.max(position.offset) >= read.end_offset {
            self.pause = Some(Step::Idle);
        }
    }

    /// Checks that the metadata log has the history from which the partition's last record was copied.
    /// Returns `false` if that is not known yet. `first` is the first batch of `read`.
    fn verify(&mut self, read: &CommittedMetadata, first: Option<&SourceBatch>) -> bool {
        let Some(expected) = self.unverified else { return true };

        if expected.last_offset >= read.end_offset {
            // This node's log ends before the batch. If it has the same history, it reaches the batch before
            // it reaches a higher epoch, so up to the batch's epoch it may only be lagging.
            if read.last_epoch <= expected.epoch {
                return false;
            }
            self.skip_to(read.end_offset, GapCause::Diverged);
        } else if expected.last_offset >= read.start_offset
            && let Some(first) = first.filter(|first| first.id != expected)
        {
            self.skip_to(first.base_offset.max(read.start_offset), GapCause::Diverged);
        }

        self.unverified = None;
        true
    }

    /// Continues at `offset`, after a gap. Returns the new position.
    fn skip_to(&mut self, offset: Offset, cause: GapCause) -> Position {
        if cause != GapCause::Trimmed || !has_bug(Bug::HideAuditGap) {
            self.pending_gap.get_or_insert(cause);
        }
        *self.position.insert(Position::at(offset))
    }

    /// Queues the events of `batch` from the position `from` on.
    fn queue_batch(&mut self, batch: &SourceBatch, from: Position, now: Now) {
        let position = |offset, event_count| Position { offset, event_count, batch: Some(batch.id) };

        for (offset, item) in batch.items.iter().filter(|(offset, _)| *offset >= from.offset) {
            match item {
                Item::Events(events) => {
                    let copied_count = if *offset == from.offset { from.event_count } else { 0 };
                    for (count, event) in (1..).zip(events).skip(copied_count) {
                        let is_last = count == events.len();
                        let after =
                            if is_last { position(offset.next(), 0) } else { position(*offset, count) };
                        self.queue_event(event.clone(), after, now);
                    }
                }
                Item::Unaudited => {
                    self.pending_gap.get_or_insert(GapCause::Unaudited);
                    self.position = Some(position(offset.next(), 0));
                }
            }
        }
        self.position = Some(position(batch.id.last_offset.next(), 0));
    }

    fn queue_event(&mut self, event: Event, after: Position, now: Now) {
        self.queue_pending_gap(now);

        self.queue.push_back(Entry { event: Some(event), position: after });
        self.position = Some(after);
        self.last_gap = None;
    }

    fn queue_pending_gap(&mut self, now: Now) {
        let (Some(cause), Some(position)) = (self.pending_gap.take(), self.position) else { return };

        // A controller of Apache Kafka would otherwise cause two gaps per second.
        if self.last_gap.is_some_and(|(last, at)| last == cause && now.mono.since(at) < GAP_MERGE_TIME) {
            return;
        }

        self.queue.push_back(Entry { event: Some(Event::gap(now.wall.0, 0, cause.detail())), position });
        self.last_gap = Some((cause, now.mono));
    }

    /// Queues a checkpoint if the stored position is outdated, or if retention could soon delete its record.
    fn maybe_queue_checkpoint(&mut self, config: &AuditConfig, now: Monotonic) {
        let Some(position) = self.position else { return };

        let retention = u64::try_from(config.retention_ms).map_or(Duration::MAX, Duration::from_millis);
        let mut interval = (retention / 2).clamp(REFRESH_INTERVAL_MIN, REFRESH_INTERVAL_MAX);
        if self.stored != Some(position) {
            interval = interval.min(CHECKPOINT_INTERVAL);
        }

        if self.queue.is_empty() && now.since(self.stored_at) >= interval {
            self.queue.push_back(Entry { event: None, position });
        }
    }

    /// Returns the append of the first entries of the queue.
    fn next_append(&self, producer: Producer) -> Append {
        let mut entries = Vec::new();
        let mut size = 0;
        for entry in &self.queue {
            entries.push(entry.clone());
            size += entry.event.as_ref().map_or(0, Event::size);
            if size >= APPEND_SIZE {
                break;
            }
        }
        Append { offset: self.end_offset, producer, entries }
    }
}
