//! Where the group is: what to read next, what is done with, and what the log has lost.

use ottla_protocol::types::Offset;

use super::batch::RecordState;
use super::{Gap, SharePartition, count};

impl SharePartition {
    /// First offset that is not done with.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// Where to read for the next member: the first record that is available, or the first that nobody has had.
    pub fn next_fetch_offset(&mut self) -> Offset {
        let last = self.batches.last_key_value().map(|(_, batch)| batch.last());
        if last.is_none_or(|last| self.start_offset > last) {
            self.may_have_available = false;
            return self.end_offset;
        }
        if self.may_have_available {
            if let Some(offset) = self.first_available() {
                return offset;
            }
            self.may_have_available = false;
        }
        self.end_offset.next()
    }

    fn first_available(&self) -> Option<Offset> {
        let mut gap = self.open_gap();
        for (first, batch) in &self.batches {
            if let Some(from) = gap {
                if *first > from {
                    return Some(from);
                }
                gap = Some(from.max(batch.last().next()));
            }
            if let Some(run) = batch.runs().iter().find(|run| run.is_available()) {
                return Some(run.first);
            }
        }
        None
    }

    /// Whether a member that asks may get something: there is something available in flight, or room for more.
    pub fn can_acquire(&mut self) -> bool {
        self.next_fetch_offset() != self.end_offset.next() || self.in_flight() < self.limits.in_flight_max
    }

    /// Records in flight, those among them that are done with.
    pub(super) fn in_flight(&self) -> i64 {
        if self.batches.is_empty() { 0 } else { count(self.start_offset, self.end_offset) }
    }

    /// First offset that may be in a gap of the loaded state, while there may be any.
    pub(super) fn open_gap(&self) -> Option<Offset> {
        // What lies before the start is done with, or lost.
        self.gap.filter(|gap| gap.end == self.end_offset).map(|gap| gap.from.max(self.start_offset))
    }

    /// Everything before `offset` has been looked at.
    pub(super) fn narrow_gap(&mut self, offset: Offset) {
        let end = self.end_offset;
        self.gap = self
            .gap
            .and_then(|gap| (gap.end == end && offset <= gap.end).then_some(Gap { from: offset, ..gap }));
    }

    /// The log begins here: what was available before is lost. Source: Kafka `SharePartition.updateCacheAndOffsets`.
    pub fn log_start_moved(&mut self, log_start_offset: Offset) {
        if log_start_offset <= self.start_offset {
            return;
        }
        let last_lost = log_start_offset.plus(-1);
        for key in self.keys(Offset::ZERO, last_lost) {
            let Some(batch) = self.batches.get_mut(&key) else { continue };
            for run in batch.cut(self.start_offset, last_lost) {
                if run.state.is_terminal() {
                    self.complete_count -= count(run.first, run.last);
                } else if run.state == RecordState::Available {
                    run.archive();
                }
            }
            batch.is_divided = batch.is_divided || batch.runs().len() > 1;
        }
        self.start_offset = log_start_offset;
        self.end_offset = self.end_offset.max(log_start_offset);
        self.may_have_available = true;
        self.advance_start();
    }

    /// Moves the start over what is done with. Returns whether it moved.
    ///
    /// Where Kafka waits for those who still have records that the log has lost, this does not: their answers are of no
    /// interest. Source: Kafka `SharePartition.maybeUpdateCachedStateAndOffsets`.
    pub(super) fn advance_start(&mut self) -> bool {
        let before = self.start_offset;
        while let Some((first, batch)) = self.batches.first_key_value() {
            let (first, last) = (*first, batch.last());
            // What lies between two batches and is in no gap does not exist.
            let mut done = first.max(self.start_offset);
            if let Some(gap) = self.open_gap()
                && done > gap
            {
                // It has yet to be delivered.
                self.start_offset = self.start_offset.max(gap);
                break;
            }
            for run in batch.runs().iter().filter(|run| run.last >= self.start_offset) {
                if !run.is_settled() {
                    break;
                }
                done = run.last.next();
            }
            self.complete_count -= count(first.max(self.start_offset), done.plus(-1));
            self.start_offset = done;
            if done <= last {
                break;
            }
            self.batches.remove(&first);
        }
        if self.batches.is_empty() {
            self.complete_count = 0;
            self.end_offset = self.end_offset.max(self.start_offset);
            // With nothing in flight the end is what comes next.
            self.start_offset = self.end_offset;
        }
        self.start_offset != before
    }
}
