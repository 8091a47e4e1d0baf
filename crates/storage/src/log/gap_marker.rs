//! The gap marker, which shows that offset gaps came from a leader or from the source of a mirror.
//!
//! In a log that was never compacted, recovery and repair take a gap for damage. An empty file therefore
//! names the end of the last fetched gap, and all checks still apply above that offset. For example, a mirror
//! of a source that starts at 1,000 has one gap, which ends there. The marker never excuses a
//! [hole](super::holes), whose evidence is a seal.

use ottla_protocol::record::batches;
use ottla_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;

impl Log {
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

        self.gaps.mark_fetched(&*self.disk, &self.dir, last_gap_end)?;
        self.sync.mark_dir_changed();
        Ok(())
    }
}
