//! A log's use of the [journal](crate::journal): tickets for commits, and the replay after a crash.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use ottla_protocol::marks::reach;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use super::recover::epoch_of;
use super::{Flushed, Log};
use crate::append::{AppendError, FollowerContext};
use crate::batch_scanner::{Access, ReadFault};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode, read_exact_at};
use crate::journal::{Entry, JournaledBatches};
use crate::layout::{FileKind, FileName, ReplicaDirKind};

/// Maximum bytes of one log in one commit. The journal writes each byte a second time, and for more bytes
/// that costs more than a sync of the log's own segment.
const TICKET_SIZE_MAX: u32 = 48 << 10;

/// A log syncs its segment whenever that has grown by this number of bytes. Otherwise a trim would write all
/// recent data of a busy log at once, and commits would wait behind it.
const SYNC_INTERVAL: u32 = 1 << 20;

/// The unflushed batches of one log, for [`Journal::commit`](crate::journal::Journal::commit). The commit
/// reads them from the segment, so that the log's thread copies nothing.
#[derive(Debug)]
pub struct JournalTicket {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    /// The segment's file if it is open, and its base offset.
    file: Option<Arc<dyn DiskFile>>,
    base_offset: Offset,
    /// The byte range of the unflushed batches in the segment.
    position: u32,
    size: u32,
    entry: Entry,
    is_new_log: bool,
    /// The log's current generation. If it differs from that in `flushed`, the bytes may have been replaced.
    generation: Arc<AtomicU32>,
    flushed: Flushed,
}

impl JournalTicket {
    /// Returns the number of bytes that the ticket adds to a commit.
    #[must_use]
    pub fn encoded_size(&self) -> usize {
        Entry::OVERHEAD + self.name().len() + self.size as usize
    }

    /// Returns `true` if the log's directory may not be durable yet.
    pub(crate) const fn is_new_log(&self) -> bool {
        self.is_new_log
    }

    /// Appends the ticket's entry to `out`, and returns the result to report once that is durable. Returns
    /// `None`, and appends nothing, if the log has been truncated or deleted, or its file cannot be opened.
    pub(crate) fn encode(self, out: &mut Vec<u8>) -> Result<Option<Flushed>, StorageError> {
        let start = out.len();
        self.entry.encode(self.name(), self.size, out);
        let batches_start = out.len();
        out.resize(batches_start + self.size as usize, 0);
        let read = self.read(&mut out[batches_start..]);

        // The generation is checked after the read, because a truncation during the read may replace the
        // bytes.
        if self.generation.load(Ordering::SeqCst) == self.flushed.generation() {
            match read {
                Ok(()) => return Ok(Some(self.flushed)),
                Err(error) if error.is_not_found() || error.is_missing_bytes() || error.is_transient() => {}
                Err(error) => return Err(error),
            }
        }

        out.truncate(start);
        Ok(None)
    }

    fn read(&self, buffer: &mut [u8]) -> Result<(), StorageError> {
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => {
                let path = FileName::live(self.base_offset, FileKind::Log).in_dir(&self.dir);
                self.disk.open(&path, OpenMode::ReadOnly)?
            }
        };
        read_exact_at(&*file, buffer, self.position.into())
    }

    fn name(&self) -> &str {
        self.dir.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }
}

impl Log {
    /// Returns `true` if the log has unflushed batches that a commit to the journal can make durable. That
    /// requires them to be few, and to directly follow durable ones in the active segment. After a roll, a
    /// truncation, a crash or a change of the log start offset, the log needs a [`super::FlushTicket`] first.
    #[must_use]
    pub fn fits_journal(&self) -> bool {
        self.journal_range().is_some()
    }

    /// Returns the ticket that advances the recovery point to the log end offset through the journal, or
    /// `None` unless the log [fits](Self::fits_journal). A log must have at most one ticket of either kind in
    /// flight.
    pub fn journal_ticket(&self) -> Option<JournalTicket> {
        let (position, size) = self.journal_range()?;
        let active = self.active();
        let from = self.recovery_point();

        // A queued ticket would keep the file open until it runs, so it gets none if descriptors are scarce.
        let file = match active.open_file() {
            Some(file) if !self.disk.files().is_scarce() => Some(file),
            _ => None,
        };

        Some(JournalTicket {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            file,
            base_offset: active.base_offset,
            position,
            size,
            entry: Entry {
                topic_id: self.topic_id.unwrap_or(TopicId::ZERO),
                from,
                end: self.log_end_offset,
                previous_epoch: self.epoch_before(from),
                begins_segment: position == 0,
            },
            is_new_log: !self.sync.is_listed(),
            generation: self.sync.shared_generation(),
            flushed: self.flushed_to_end(None),
        })
    }

    /// Records that the journal has declined a ticket, so that the next flush syncs the log's own files.
    pub fn bypass_journal(&mut self) {
        reach("the journal declines a flush");
        self.sync.set_durable_position(None);
    }

    /// Returns the position and size of the unflushed bytes, if they fit the journal.
    fn journal_range(&self) -> Option<(u32, u32)> {
        let (base_offset, position) = self.sync.durable_position()?;
        let active = self.active();
        let size = active.size.checked_sub(position)?;
        let fits = base_offset == active.base_offset && (1..=TICKET_SIZE_MAX).contains(&size);
        let is_sync_due = position / SYNC_INTERVAL != active.size / SYNC_INTERVAL;

        // The journal identifies a log by the name of its directory, and a future replica is about to be
        // renamed.
        let is_future =
            self.dir.as_os_str().as_encoded_bytes().ends_with(ReplicaDirKind::Future.suffix().as_bytes());

        // Only a flush of the log's own files removes a truncation marker.
        let has_marker = self.truncation_markers.first().is_some();

        if fits && !is_sync_due && !is_future && !has_marker && self.is_log_start_known() {
            Some((position, size))
        } else {
            None
        }
    }

    /// Returns the leader epoch of the record before `offset`, or [`LeaderEpoch::UNKNOWN`] if there is none.
    fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        if offset <= self.log_start_offset {
            return LeaderEpoch::UNKNOWN;
        }
        self.epochs.epoch_at(offset.plus(-1)).unwrap_or(LeaderEpoch::UNKNOWN)
    }

    /// Appends the journaled batches that continue the recovered log, and returns their size in bytes.
    ///
    /// A batch continues the log if it once followed the same offset in the same leader epoch. As in Raft,
    /// the logs before it are then equal. So batches that were truncated never follow records that replaced
    /// them, and nothing that is in the log is overwritten, whatever has happened to it since the commit.
    pub(super) fn replay(&mut self, journaled: &JournaledBatches, now: Now) -> Result<u64, StorageError> {
        self.rewrite_journaled(journaled)?;

        let context = FollowerContext { leader_epoch: LeaderEpoch(i32::MAX), now };
        let mut size = 0;
        for (entry, batches) in journaled.entries() {
            let Some((previous_epoch, batches)) = batches_after(entry, batches, self.log_end_offset) else {
                continue;
            };

            let continues = match (previous_epoch, self.epoch_before(self.log_end_offset)) {
                (LeaderEpoch::UNKNOWN, _) => true,
                // Retention may have deleted the segments before. Any other change of the log start offset is
                // durable only after a flush, which leaves nothing to replay.
                (_, LeaderEpoch::UNKNOWN) => entry.begins_segment && entry.from == self.log_end_offset,
                (journaled, recovered) => journaled == recovered,
            };
            if !continues {
                break;
            }

            match self.append_as_follower(batches, &context) {
                Ok(appended) => size += appended.size,
                Err(AppendError::Storage(error)) => return Err(error),
                // The commit has a valid checksum, so the segment was corrupt already when it was copied.
                Err(error) => {
                    let dir = self.dir.display();
                    tracing::error!(%dir, %error, "invalid batch in the journal; the log ends before it");
                    break;
                }
            }
        }
        Ok(size)
    }

    /// Writes to the segment again those bytes whose only durable copy may be in the journal. If the kernel
    /// failed to write them before the process restarted, they are still in the page cache, but count as
    /// clean. No later sync would write them.
    fn rewrite_journaled(&mut self, journaled: &JournaledBatches) -> Result<(), StorageError> {
        let Some((from, size)) = journaled.last_run() else { return Ok(()) };
        let index = self.segment_of(from);
        let disk = Arc::clone(&self.disk);
        let dir = Arc::clone(&self.dir);
        if !(self.segments[index].base_offset..self.log_end_offset).contains(&from) {
            return Ok(());
        }

        let position = match self.find_batch(index, from, Access::Wait).map_err(ReadFault::into_storage) {
            Ok(Some(location)) => location.position,
            Err(error) if !error.is_corruption() => return Err(error),
            // Readers report the corruption.
            Ok(None) | Err(_) => return Ok(()),
        };

        let segment = &mut self.segments[index];
        let mut bytes = vec![0; size.min((segment.size - position) as usize)];
        let file = segment.file(&*disk, &dir)?;
        read_exact_at(&*file, &mut bytes, position.into())?;
        file.write_at(&[IoSlice::new(&bytes)], position.into())
    }
}

/// Returns the batches of an entry that were appended when the log ended at `offset`, and the leader epoch
/// before them. Returns `None` if there are none.
fn batches_after<'a>(
    entry: &Entry,
    mut batches: &'a [u8],
    offset: Offset,
) -> Option<(LeaderEpoch, &'a [u8])> {
    if entry.end <= offset {
        return None;
    }

    let mut end = entry.from;
    let mut epoch = entry.previous_epoch;
    while end < offset {
        reach("a replay begins inside an entry of the journal");
        let header = AnyHeader::parse(batches).ok()?;
        batches = batches.get(header.size_bytes()..)?;
        end = header.next_offset();
        epoch = epoch_of(&header);
    }
    if end == offset { Some((epoch, batches)) } else { None }
}
