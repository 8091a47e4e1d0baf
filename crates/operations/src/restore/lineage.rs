//! The choice of the remote segments that form a restored partition.
//!
//! The segments of different leaders overlap, and after an unclean election they diverge. The segment with
//! the newest leader epoch ends the log, and its epoch checkpoint decides which parts of the others belong to
//! it.

use std::sync::Arc;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerId};
use ottla_storage::log::LocalStart;
use ottla_storage::producer_state::snapshot;
use ottla_storage::remote::{RemoteError, RemoteLog, RemoteSegment};

/// The objects of one partition.
#[derive(Debug, Default)]
pub struct Found {
    /// The complete segments.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The start offset and the error of each segment that has a manifest, but is incomplete or corrupt.
    pub corrupt: Vec<(Offset, String)>,
    /// The log start offset, or `None` if its writer, Apache Kafka, does not record it.
    pub log_start_offset: Option<Offset>,
}

/// The restored log of one partition. The default is an empty log.
#[derive(Debug, Default)]
pub struct Lineage {
    /// The segments that provide the offsets, without a gap. Empty if no record is left.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// The offset after the last restored record.
    pub recovery_point: Offset,
    /// The largest timestamp in the last segment; `None` if no record is left.
    pub timestamp: Option<Timestamp>,
    /// The highest leader epoch of any segment.
    pub leader_epoch: LeaderEpoch,
    /// The producer and the first offset of each transaction that is open at the recovery point.
    pub open_transactions: Vec<(ProducerId, Offset)>,
    /// Descriptions of the missing and corrupt objects.
    pub errors: Vec<String>,
}

impl Lineage {
    /// Selects the log. `start_after` downloads the state at the end of a segment.
    ///
    /// Errors: those of `start_after` that a retry may resolve.
    pub fn select(
        mut found: Found,
        start_after: impl Fn(&RemoteSegment) -> Result<LocalStart, RemoteError>,
    ) -> Result<Self, RemoteError> {
        found.segments.sort_by_key(|segment| (segment.last_epoch(), segment.end_offset));
        let log_start_offset = found.log_start_offset.unwrap_or(Offset::ZERO);
        let mut lineage = Self {
            log_start_offset,
            recovery_point: log_start_offset,
            leader_epoch: found.segments.last().map_or(LeaderEpoch(0), |last| last.last_epoch()),
            ..Self::default()
        };

        // The newest segment whose state can be downloaded ends the log. If an object of it is lost, the one
        // before it is tried.
        while let Some(last) = found.segments.last().filter(|last| last.end_offset >= log_start_offset) {
            match start_after(last) {
                Ok(state) => {
                    lineage.end_with(&found, last, &state);
                    break;
                }
                Err(error) if error.is_data_loss() => lineage.errors.push(error.to_string()),
                Err(error) => return Err(error),
            }
            found.segments.pop();
        }

        // If the selected segments reach back to the log start, a corrupt segment that begins before them is
        // not needed, and is not reported.
        let first = lineage.segments.first().map(|first| first.start_offset);
        let needed_from = first.filter(|first| *first <= lineage.log_start_offset).unwrap_or(Offset::ZERO);
        let needed = found.corrupt.into_iter().filter(|(start_offset, _)| *start_offset >= needed_from);
        lineage.errors.extend(needed.map(|(_, error)| error));
        Ok(lineage)
    }

    /// Returns the size in bytes of the segments that have restored records.
    pub fn size(&self) -> u64 {
        let used = self.segments.iter().filter(|segment| segment.end_offset > self.log_start_offset);
        used.map(|segment| u64::from(segment.size)).sum()
    }

    /// Makes `last` the end of the log, and selects the earlier segments that belong to its leader epochs.
    /// `state` is the state after `last`.
    fn end_with(&mut self, found: &Found, last: &Arc<RemoteSegment>, state: &LocalStart) {
        let log = RemoteLog::new(&found.segments, &state.epochs, last.end_offset);
        let mut start = self.log_start_offset.max(state.log_start_offset);
        let mut ranges = log.ranges().iter().filter(|range| range.offsets.end > start).collect::<Vec<_>>();

        // Without a recorded log start offset, the log starts with its first segment.
        if let (None, Some(first)) = (found.log_start_offset, ranges.first()) {
            start = start.max(first.offsets.start);
        }

        // A log has no gaps, so it starts after the last one. For example, of the segments 0..10 and 20..30,
        // only the second is restored.
        let mut next = start;
        for range in &ranges {
            if range.offsets.start > next {
                self.errors
                    .push(format!("no segment has offsets {next} to {}", range.offsets.start.plus(-1)));
                start = range.offsets.start;
            }
            next = range.offsets.end;
        }

        ranges.retain(|range| range.offsets.end > start);
        self.segments = ranges.iter().map(|range| Arc::clone(&range.segment)).collect();

        // Keep `last` even if all of its records are deleted, so that the offsets continue after it.
        if !self.segments.contains(last) {
            self.segments.push(Arc::clone(last));
        }

        self.log_start_offset = start;
        self.recovery_point = last.end_offset;
        let has_records = start < last.end_offset;
        self.timestamp =
            if has_records && last.max_timestamp.0 >= 0 { Some(last.max_timestamp) } else { None };

        let producers = snapshot::decode(&state.producer_snapshot).expect("the download has validated it");
        let open = producers
            .iter()
            .filter_map(|producer| Some((producer.producer_id, producer.transaction_first_offset?)));
        self.open_transactions = open.collect();
    }
}
