//! Verification of a whole log in small steps on other threads, while the log stays in use
//! (docs/design/recovery.md#scrubber).
//!
//! A step opens its segment by name, so it may meet a file that was compacted, truncated, deleted or moved
//! meanwhile. Each of these drops the segment's [`VerifiedRanges`], so a result counts only if that object is
//! still the same. Even then a step marks nothing as corrupt: it requests the verification that also follows
//! a failed read.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::Log;
use super::epoch_check::EpochCheck;
use super::nonblocking::DeferredWork;
use super::recover::{BatchBounds, epoch_of};
use super::verify_on_read::VerifiedRanges;
use crate::batch_scanner::{Access, HeaderReader, ReadFault, SCAN_SIZE};
use crate::error::StorageError;
use crate::io::{CopiedRange, DiskFile, OpenMode, read_exact_at};
use crate::layout::FileKind;

/// Time without a write, in milliseconds, after which an active segment is read directly from the device.
const QUIET_MS: u64 = 60_000;
/// Number of attempts at a step that the disk fails, and at a segment that keeps being replaced.
const ATTEMPTS_MAX: u8 = 3;

/// The position of the scrubber in one log. It stays usable whatever happens to the log.
#[derive(Debug)]
pub struct ScrubCursor {
    /// An offset in the segment that is being read, or is next. It never decreases.
    offset: Offset,
    /// The log end offset at the start, so that producers cannot keep the scrubber in one log.
    end: Offset,
    /// The base offset and the size of the active segment at the start.
    end_position: (Offset, u32),
    segment: Option<SegmentCursor>,
    /// Number of times that the segment at `offset` has changed while it was read.
    change_count: u8,
}

#[derive(Debug)]
struct SegmentCursor {
    /// The segment's verified ranges when its first step began. Any change other than an append replaces that
    /// object.
    identity: Weak<VerifiedRanges>,
    /// Exclusive upper bound of the segment's offsets, when its first step began.
    end: Offset,
    next: NextBatch,
    /// Number of consecutive steps that the disk has failed.
    failure_count: u8,
}

/// The position of a batch, and the constraints from the batch before it.
#[derive(Clone, Copy, Debug)]
struct NextBatch {
    position: u32,
    expected: Offset,
    epoch: Option<LeaderEpoch>,
}

/// A job that verifies the next batches of a segment.
#[derive(Debug)]
pub struct ScrubStep {
    path: PathBuf,
    /// Its file is empty until the job has opened the segment.
    check: EpochCheck,
    base_offset: Offset,
    /// Exclusive upper bound of the segment's offsets.
    end: Offset,
    /// Size in bytes of the segment, or of its part before the next known corrupt range.
    size: u32,
    from: NextBatch,
    /// Number of bytes to read, unless the first batch is larger.
    read_size: u32,
    is_active: bool,
    now: Timestamp,
}

/// The result of a [`ScrubStep`], for [`Log::finish_scrub_step`].
#[derive(Debug)]
pub struct ScrubRead {
    size: u32,
    result: Result<NextBatch, StorageError>,
}

/// The meaning of a step's result.
#[derive(Debug)]
pub enum ScrubOutcome {
    /// The batches are intact.
    Intact {
        /// Their size in bytes.
        size: u64,
    },
    /// The segment has changed, or the read is retried.
    Inconclusive,
    /// The file is corrupt, shortened or missing. The caller must run the log's deferred work.
    Corrupt(StorageError),
    /// The disk has failed repeatedly. The rest of the segment stays unchecked.
    Failed(StorageError),
}

impl ScrubCursor {
    /// Returns the offset with which [`Log::begin_scrub`] continues at the start of the current segment.
    #[must_use]
    pub const fn offset(&self) -> Offset {
        self.offset
    }

    /// Moves the cursor to `end`, the end offset of the current segment.
    fn leave_segment(&mut self, end: Offset) {
        assert!(end > self.offset, "the scrubber does not advance: {} -> {end}", self.offset);
        self.offset = end;
        self.segment = None;
        self.change_count = 0;
    }
}

impl ScrubRead {
    /// Returns the approximate number of bytes that the step has read.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size.into()
    }
}

impl ScrubStep {
    /// Returns the path of the segment.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Runs the step. Blocks on disk I/O.
    #[must_use]
    pub fn run(mut self) -> ScrubRead {
        let result = self.open().and_then(|()| self.verify());
        let verified_size = result.as_ref().map_or(0, |next| next.position - self.from.position);

        // A batch that exceeds the first read is read again in parts.
        let extra_size = if verified_size > self.read_size { verified_size } else { 0 };
        ScrubRead { size: self.read_size.saturating_add(extra_size), result }
    }

    fn open(&mut self) -> Result<(), StorageError> {
        let stat = self.check.disk.stat(&self.path)?;
        let Some(stat) = stat.filter(|stat| stat.size >= u64::from(self.size)) else {
            return Err(StorageError::invalid_data(&self.path, super::holes::REASON));
        };

        // On ext4 and XFS, an append waits for a direct read of the same file, and so would its whole shard.
        let is_being_written = self.is_active && self.now.0.abs_diff(stat.modified.0) < QUIET_MS;
        let mode = if is_being_written { OpenMode::ReadOnce } else { OpenMode::ReadDirect };
        self.check.file = self.check.disk.open(&self.path, mode)?;
        Ok(())
    }

    /// Verifies the first batch, and all further ones that lie within the same read.
    fn verify(&self) -> Result<NextBatch, StorageError> {
        let buffer_size = (self.read_size as usize).max(2 * RECORD_BATCH_OVERHEAD);
        let mut buffer = vec![0; buffer_size];
        let mut chunk = vec![0; buffer_size.min(SCAN_SIZE)];
        let mut reader = HeaderReader::new(&self.check.file, self.size, Access::Wait, &mut buffer);
        let read_end = self.from.position + self.read_size;

        let mut next = self.from;
        loop {
            let NextBatch { position, expected, epoch } = next;
            let bounds = BatchBounds {
                base_offset: self.base_offset,
                expected,
                end: self.end,
                epoch,
                checks_crc: true,
            };
            let header =
                self.check.check_batch(&mut reader, position, &bounds, &mut chunk)?.map_err(|fault| {
                    StorageError::invalid_data(&self.path, format!("corrupt at position {position}: {fault}"))
                })?;
            next = NextBatch {
                position: position + header.size_bytes() as u32,
                expected: header.next_offset(),
                epoch: Some(epoch_of(&header)),
            };

            let left = read_end.saturating_sub(next.position) as usize;
            if left < RECORD_BATCH_OVERHEAD {
                return Ok(next);
            }
            let following = reader.at(next.position).map_err(ReadFault::into_storage)?;
            if following.is_ok_and(|following| following.size_bytes() > left) {
                return Ok(next);
            }
        }
    }
}

impl Log {
    /// Returns a cursor from the start of the segment of `offset` to the current log end offset.
    #[must_use]
    pub fn begin_scrub(&self, offset: Offset) -> ScrubCursor {
        ScrubCursor {
            offset: offset.max(self.log_start_offset),
            end: self.log_end_offset,
            end_position: (self.active().base_offset, self.active().size),
            segment: None,
            change_count: 0,
        }
    }

    /// Returns the job that verifies about `size_max` bytes at `cursor`, or `None` at its end.
    /// Known corrupt ranges are left out. Accesses no file.
    pub fn next_scrub_step(
        &mut self,
        cursor: &mut ScrubCursor,
        size_max: u32,
        now: Timestamp,
    ) -> Option<ScrubStep> {
        self.restart_if_changed(cursor);

        while cursor.offset < cursor.end.min(self.log_end_offset) {
            let index = self.segment_of(cursor.offset);
            let base_offset = self.segments[index].base_offset;
            let end = self.segment_end(index);
            let segment = cursor.segment.get_or_insert_with(|| SegmentCursor {
                identity: Arc::downgrade(self.segments[index].verified.get_or_insert_default()),
                end,
                next: NextBatch { position: 0, expected: base_offset, epoch: None },
                failure_count: 0,
            });

            let size = self.pass_known_ranges(index, &mut segment.next);
            let from = segment.next;

            // A batch with a raised base offset may seem to be the last one. Only the next batch reveals it.
            let is_at_end =
                from.expected >= cursor.end && (base_offset, from.position) >= cursor.end_position;
            if from.position >= size || is_at_end {
                cursor.leave_segment(end);
                continue;
            }

            let path = self.segments[index].path(&self.dir, FileKind::Log);
            let unopened: Arc<dyn DiskFile> = Arc::new(CopiedRange::new(&path, 0, Box::default()));
            return Some(ScrubStep {
                path,
                check: self.epoch_check(index, &unopened),
                base_offset,
                end,
                size,
                from,
                read_size: size_max.min(size - from.position),
                is_active: index + 1 == self.segments.len(),
                now,
            });
        }
        None
    }

    /// Advances `cursor` by the result of its latest step. Accesses no file.
    pub fn finish_scrub_step(&mut self, cursor: &mut ScrubCursor, read: ScrubRead) -> ScrubOutcome {
        self.restart_if_changed(cursor);
        let Some(segment) = &mut cursor.segment else { return ScrubOutcome::Inconclusive };
        let end = segment.end;

        match read.result {
            Ok(next) => {
                let size = u64::from(next.position - segment.next.position);
                segment.next = next;
                segment.failure_count = 0;
                ScrubOutcome::Intact { size }
            }
            // A log has only one deferred work at a time.
            Err(error) if error.is_transient() || self.has_deferred_work() => ScrubOutcome::Inconclusive,
            Err(error) if error.is_corruption() => {
                let base_offset = self.segments[self.segment_of(cursor.offset)].base_offset;
                self.deferral.request(DeferredWork::CheckScrubbedSegment(base_offset));
                cursor.leave_segment(end);
                ScrubOutcome::Corrupt(error)
            }
            Err(error) => {
                segment.failure_count += 1;
                if segment.failure_count < ATTEMPTS_MAX {
                    return ScrubOutcome::Inconclusive;
                }
                cursor.leave_segment(end);
                ScrubOutcome::Failed(error)
            }
        }
    }

    /// Keeps the corrupt ranges of a segment in which a step has found a fault. Blocks on disk I/O.
    pub(super) fn check_scrubbed_segment(
        &mut self,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<(), StorageError> {
        // The check finds nothing if the page cache is intact. That must not count as a futile check, because
        // after a few of those, failed reads no longer start one.
        let futile_checks = self.corrupt.futile_checks();
        self.check_segment(base_offset, now)?;
        self.corrupt.lower_futile_checks(futile_checks);

        let Some(index) = self.segments.index_of(base_offset) else { return Ok(()) };
        self.restore_from_cache(index)
    }

    /// Writes the bytes of a verified segment again where the disk has others than the page cache. The cache
    /// may be the last intact copy.
    fn restore_from_cache(&mut self, index: usize) -> Result<(), StorageError> {
        let verified = self.segments[index].file(&*self.disk, &self.dir)?;
        let path = self.segments[index].path(&self.dir, FileKind::Log);
        let device = self.disk.open(&path, OpenMode::ReadDirect)?;
        let target = self.disk.open(&path, OpenMode::Existing)?;

        let mut next = NextBatch { position: 0, expected: self.segments[index].base_offset, epoch: None };
        let mut restored_size = 0;
        loop {
            let intact_end = self.pass_known_ranges(index, &mut next);
            let size = (intact_end.saturating_sub(next.position) as usize).min(SCAN_SIZE);
            if size == 0 {
                break;
            }

            let position = u64::from(next.position);
            let mut cached = vec![0; size];
            let mut stored = vec![0; size];
            read_exact_at(&*verified, &mut cached, position)?;
            if read_exact_at(&*device, &mut stored, position).is_err() || stored != cached {
                target.write_at(&[IoSlice::new(&cached)], position)?;
                restored_size += size;
            }
            next.position += size as u32;
        }

        if restored_size > 0 {
            target.sync_data()?;
            tracing::warn!(path = %path.display(), restored_size, "restored a corrupt segment from the page cache; check the disk");
        }
        Ok(())
    }

    /// Moves `next` past the known corrupt ranges at its position in the segment at `index`. Returns the
    /// position of the following range, or the size of the segment.
    fn pass_known_ranges(&self, index: usize, next: &mut NextBatch) -> u32 {
        let segment = &self.segments[index];
        for range in self.corrupt.of(segment.base_offset) {
            if range.start() > next.position {
                return range.start();
            }
            if range.end() > next.position {
                next.position = range.end();
                next.expected = range.offsets.end;
            }
        }
        segment.size
    }

    /// Forgets the position in a segment that has changed other than by appends.
    fn restart_if_changed(&self, cursor: &mut ScrubCursor) {
        let current = self.segments[self.segment_of(cursor.offset)].verified.as_ref().map(Arc::as_ptr);
        let Some(changed) = cursor.segment.take_if(|segment| current != Some(segment.identity.as_ptr()))
        else {
            return;
        };

        // The cleaner may replace a segment faster than the scrubber reads it. Such a segment can be left
        // out, because the cleaner verifies its batches too.
        cursor.change_count += 1;
        if cursor.change_count == ATTEMPTS_MAX {
            cursor.leave_segment(changed.end);
        }
    }
}
