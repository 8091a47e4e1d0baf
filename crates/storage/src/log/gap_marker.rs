//! The gap marker, which shows that offset gaps came from a leader or from the source of a mirror.
//!
//! In a log that was never compacted, recovery and repair take a gap for damage. An empty file therefore
//! names the end of the last fetched gap, and all checks still apply above that offset. For example, a mirror
//! of a source that starts at 1,000 has one gap, which ends there. The marker never excuses a
//! [hole](super::holes), whose evidence is a seal.

use ottla_protocol::record::batches;
use ottla_protocol::types::Offset;

use super::Log;
use super::seals::replace_marker;
use crate::error::StorageError;
use crate::layout::gap_marker_name;

impl Log {
    /// Returns `true` if the log may have fetched a gap that ends at `gap_end`.
    pub(super) fn may_have_fetched_gap(&self, gap_end: Offset) -> bool {
        self.fetched_gaps_end.is_some_and(|marked| gap_end <= marked)
    }

    /// Updates the marker before `records` are appended, which follow a gap that ends at `gap_end`.
    #[cold]
    pub(super) fn mark_fetched_gaps(&mut self, gap_end: Offset, records: &[u8]) -> Result<(), StorageError> {
        self.mark_earlier_rolls()?;

        // A compacted log may have a gap before every batch, and one update covers those of a whole fetch.
        let mut last_gap_end = gap_end;
        let mut next_offset = gap_end;
        for batch in batches(records).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset > next_offset {
                last_gap_end = last_gap_end.max(header.base_offset);
            }
            next_offset = header.next_offset();
        }

        let path = |offset| self.dir.join(gap_marker_name(offset));
        replace_marker(&*self.disk, self.fetched_gaps_end.map(path).as_deref(), &path(last_gap_end))?;
        self.fetched_gaps_end = Some(last_gap_end);
        self.sync.mark_dir_changed();
        Ok(())
    }
}
