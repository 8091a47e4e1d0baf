//! Copies of records that a log is about to drop, in a `-stray` directory (docs/design/recovery.md#evidence).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::marks::reach;
use ottla_protocol::types::{Offset, Uuid};

use super::Log;
use super::close::suffixed;
use crate::batch_scanner::Access;
use crate::error::StorageError;
use crate::layout::{FileKind, ReplicaDirKind};
use crate::repair::Copy;

/// A durable copy of some of a log's batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayCopy {
    /// Its directory.
    pub path: PathBuf,
    /// The first offset that did not fit, or the log end offset.
    pub end: Offset,
}

/// The bytes to copy from the segment at `index`.
struct Part {
    index: usize,
    bytes: Range<u32>,
}

impl Log {
    /// Copies the whole batches from `offset` on that fit in `size_max` bytes to a new `-stray` directory.
    /// Returns `None` if there are none. Blocks on disk I/O.
    ///
    /// Errors: the disk fails or is full. The directory is then removed.
    pub fn copy_to_stray(
        &mut self,
        offset: Offset,
        size_max: u64,
        unique_id: Uuid,
    ) -> Result<Option<StrayCopy>, StorageError> {
        let (mut parts, end) = self.parts_within(offset, size_max);
        parts.retain(|part| !part.bytes.is_empty());
        if parts.is_empty() {
            return Ok(None);
        }

        let path = suffixed(&self.dir, ReplicaDirKind::Stray, unique_id);
        if let Err(error) = self.copy_parts(&parts, &path) {
            let _ = self.disk.remove_dir_all(&path);
            return Err(error);
        }
        Ok(Some(StrayCopy { path, end }))
    }

    /// Returns the batches from `offset` on that fit in `size_max` bytes, and their end offset.
    fn parts_within(&mut self, offset: Offset, size_max: u64) -> (Vec<Part>, Offset) {
        let mut parts = Vec::new();
        let mut remaining = size_max;
        for index in self.segment_of(offset)..self.segments.len() {
            let base_offset = self.segments[index].base_offset;
            let size = self.segments[index].size;
            let from = if offset > base_offset {
                self.batch_start(index, offset).map_or(0, |(_, position)| position)
            } else {
                0
            };

            if u64::from(size - from) > remaining {
                let (end, to) = self.last_batch_start(index, u64::from(from) + remaining);
                parts.push(Part { index, bytes: from..to });
                return (parts, end);
            }

            parts.push(Part { index, bytes: from..size });
            remaining -= u64::from(size - from);
        }
        (parts, self.log_end_offset)
    }

    /// Returns the base offset and the position of a segment's last batch that starts at or before
    /// `position_max`. It is a binary search over the segment's offsets.
    fn last_batch_start(&mut self, index: usize, position_max: u64) -> (Offset, u32) {
        let mut low = self.segments[index].base_offset;
        let mut high = self.segment_end(index);
        let mut last = (low, 0);
        while low < high {
            let middle = low.plus((high.0 - low.0) / 2);
            match self.batch_start(index, middle) {
                Some((offset, position)) if u64::from(position) <= position_max => {
                    last = (offset, position);
                    low = middle.next();
                }
                _ => high = middle,
            }
        }
        last
    }

    /// Returns the base offset and the position of the batch for `offset`, if there is a readable one.
    fn batch_start(&mut self, index: usize, offset: Offset) -> Option<(Offset, u32)> {
        let batch = self.find_batch(index, offset, Access::Wait).ok()??;
        Some((batch.base_offset, batch.position))
    }

    /// Durably creates the directory `to`, with one segment file for each of `parts`.
    fn copy_parts(&mut self, parts: &[Part], to: &Path) -> Result<(), StorageError> {
        reach("truncated records are copied to a stray directory");
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        disk.create_dir_all(to)?;

        for Part { index, bytes } in parts {
            let segment = &mut self.segments[*index];
            let mut copy = Copy::begin(&*disk, &segment.path(to, FileKind::Log))?;
            copy.copy_from(&segment.file(&*disk, &dir)?, bytes.start.into(), bytes.end.into())?;
            copy.sync()?;
        }

        disk.sync_dir(to)?;
        disk.sync_dir(to.parent().unwrap_or(Path::new(".")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fixture, batch, small_segments};

    #[test]
    fn copy_has_the_whole_batches_that_fit() {
        let bytes = batch(0, &["a", "b"]);
        let mut log = Fixture::new(small_segments(3 * bytes.len() as u32));
        for _ in 0..7 {
            log.append(&bytes);
        }

        for count in 0..=6 {
            let size_max = (count * bytes.len() + 1) as u64;
            let copy = log.log().copy_to_stray(Offset(2), size_max, Uuid::from_u128(count as u128)).unwrap();
            let found = copy.map(|StrayCopy { path, end }| {
                let size_of = |name: &String| log.disk.contents(&path.join(name)).unwrap().len();
                (end, log.disk.names(&path).iter().map(size_of).sum::<usize>())
            });
            assert_eq!(found, (count > 0).then_some((Offset(2 + 2 * count as i64), count * bytes.len())));
        }
    }
}
