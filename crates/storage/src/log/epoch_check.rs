//! The check of a batch's leader epoch, which its CRC does not cover
//! (docs/design/recovery.md#corrupt-ranges).
//!
//! The leader epoch checkpoint has no checksum either, and may be stale. So a batch is blamed only if neither
//! the checkpoint nor a neighboring batch has its epoch, and no flipped bit in the checkpoint explains that.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::record::BatchHeader;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::recover::{BatchBounds, check_batch};
use super::{Log, OpenContext};
use crate::batch_scanner::{BatchFault, HeaderReader};
use crate::error::StorageError;
use crate::index::IndexEntry;
use crate::index::offset::OffsetEntry;
use crate::io::{Disk, DiskFile, OpenMode, read_file};
use crate::layout::FileKind;
use crate::leader_epochs::LeaderEpochs;

/// The evidence for the leader epochs of one segment's batches.
#[derive(Debug)]
pub(crate) struct EpochCheck {
    pub disk: Arc<dyn Disk>,
    pub file: Arc<dyn DiskFile>,
    /// The nearest segments that have batches. They are read only if an epoch is in doubt.
    pub previous_segment: Option<PathBuf>,
    pub next_segment: Option<PathBuf>,
    /// The epoch of the batch before the segment, if the caller has verified that batch.
    pub epoch_before: Option<LeaderEpoch>,
    pub epochs: LeaderEpochs,
    /// The offset below which `epochs` has the epoch of every batch.
    pub complete_to: Offset,
    /// The partition's current leader epoch, if it is known.
    pub epoch_max: Option<LeaderEpoch>,
}

/// The epochs of the batches around one, as far as they are known.
#[derive(Clone, Copy)]
struct Neighbors {
    before: Option<LeaderEpoch>,
    after: Option<LeaderEpoch>,
    second_after: Option<LeaderEpoch>,
}

impl Neighbors {
    /// Returns `true` if an adjacent batch has `epoch`.
    fn have(self, epoch: LeaderEpoch) -> bool {
        self.before == Some(epoch) || self.after == Some(epoch)
    }

    /// Returns `true` if `epoch` is in order between the adjacent batches.
    fn allow(self, epoch: LeaderEpoch) -> bool {
        epoch >= self.before.unwrap_or(LeaderEpoch(0)) && self.after.is_none_or(|after| epoch <= after)
    }
}

impl Log {
    /// Returns the check for `file`, the segment at `index` of an open log.
    pub(super) fn epoch_check(&self, index: usize, file: &Arc<dyn DiskFile>) -> EpochCheck {
        let has_batches = |other: &usize| self.segments[*other].size > 0;
        let path = |other: usize| self.segments[other].path(&self.dir, FileKind::Log);
        EpochCheck {
            disk: Arc::clone(&self.disk),
            file: Arc::clone(file),
            previous_segment: (0..index).rfind(has_batches).map(path),
            next_segment: (index + 1..self.segments.len()).find(has_batches).map(path),
            epoch_before: None,
            epochs: self.epochs.clone(),
            complete_to: self.log_end_offset,
            epoch_max: None,
        }
    }

    /// Like [`Self::epoch_check`], for a segment that recovery scans.
    pub(super) fn epoch_check_of_scan(
        &self,
        index: usize,
        file: &Arc<dyn DiskFile>,
        context: &OpenContext,
    ) -> EpochCheck {
        // A scan marks a segment as unsynced, and takes its epochs from its batches.
        let is_previous_scanned = index > 0 && !self.segments[index - 1].is_synced;
        let previous_offset = self.segments[index].base_offset.plus(-1);

        let checkpoint = self.before_scan.epochs();
        EpochCheck {
            epoch_before: if is_previous_scanned { self.epochs.epoch_at(previous_offset) } else { None },
            epochs: checkpoint.clone(),
            complete_to: checkpoint_complete_to(checkpoint, self.synced_end(context), context),
            epoch_max: context.leader_epoch_max,
            ..self.epoch_check(index, file)
        }
    }
}

/// Returns the offset below which a `checkpoint` has the epoch of every batch, in a log that was synced up to
/// `synced_end`.
pub(super) fn checkpoint_complete_to(
    checkpoint: &LeaderEpochs,
    synced_end: Offset,
    context: &OpenContext,
) -> Offset {
    if context.had_clean_shutdown {
        return synced_end;
    }

    // A commit to the journal advances the recovery point without writing the newest epochs.
    checkpoint.latest().map_or(Offset::ZERO, |latest| latest.start_offset.min(synced_end))
}

impl EpochCheck {
    /// Like [`check_batch`], but also fails with [`BatchFault::WrongEpoch`]. Blocks on disk I/O.
    pub(crate) fn check_batch(
        &self,
        reader: &mut HeaderReader<'_>,
        position: u32,
        bounds: &BatchBounds,
        bytes: &mut [u8],
    ) -> Result<Result<AnyHeader, BatchFault>, StorageError> {
        let checked = check_batch(reader, position, bounds, bytes)?;
        let header = match &checked {
            Ok(AnyHeader::Current(header)) => Some(*header),
            Err(BatchFault::Epoch { .. }) => header_at(&*self.file, position.into())?,
            _ => None,
        };
        let Some(header) = header else { return Ok(checked) };

        let epoch = header.leader_epoch;
        if bounds.epoch == Some(epoch)
            || epoch == LeaderEpoch::UNKNOWN
            || self.listed_epoch(&header) == Some(epoch)
        {
            return Ok(checked);
        }

        let before = if position == 0 { bounds.epoch.or(self.epoch_before) } else { bounds.epoch };
        let neighbors = self.read_neighbors(position, &header, before)?;
        match self.true_epoch(&header, neighbors) {
            Some(expected) => Ok(Err(BatchFault::WrongEpoch { got: epoch.0, expected: expected.0 })),
            None => Ok(checked),
        }
    }

    /// Returns a fault that also covers the next batch, if a flipped bit in that one would equally explain
    /// why the batch at `position` has failed with [`BatchFault::WrongEpoch`]. For example, a log that ends
    /// with the epochs 0, 1, 0 may have had 0, 0, 0 or 0, 1, 1. Blocks on disk I/O.
    pub(super) fn fault_of_both(
        &self,
        reader: &mut HeaderReader<'_>,
        position: u32,
        bounds: &BatchBounds,
        bytes: &mut [u8],
    ) -> Result<Option<BatchFault>, StorageError> {
        // The checkpoint decides wherever it is complete.
        let Some(first) = header_at(&*self.file, position.into())? else { return Ok(None) };
        let second_position = position + first.size_bytes as u32;
        if first.next_offset() <= self.complete_to || second_position >= reader.end() {
            return Ok(None);
        }

        // One flipped bit explains the fault only if the second batch is otherwise intact.
        let second_bounds = BatchBounds { expected: first.next_offset(), epoch: None, ..*bounds };
        let Ok(AnyHeader::Current(second)) = check_batch(reader, second_position, &second_bounds, bytes)?
        else {
            return Ok(None);
        };

        // If the first epoch is right, the second was at least as high, and at most as high as the third.
        let neighbors = self.read_neighbors(position, &first, bounds.epoch.or(self.epoch_before))?;
        let epoch_max = neighbors.second_after.or(self.epoch_max).unwrap_or(LeaderEpoch(i32::MAX));
        let may_be_lowered = second.leader_epoch < first.leader_epoch
            && flips_of(second.leader_epoch).any(|epoch| (first.leader_epoch..=epoch_max).contains(&epoch));
        if !may_be_lowered {
            return Ok(None);
        }

        let position = second_position + second.size_bytes as u32;
        Ok(Some(BatchFault::EpochOrder { next: second.next_offset().0, position }))
    }

    /// Returns the epoch that `epochs` has for a batch.
    fn listed_epoch(&self, header: &BatchHeader) -> Option<LeaderEpoch> {
        self.epochs.epoch_at(header.last_offset())
    }

    /// Returns the epoch that a batch most likely had, or `None` if the epoch in its header may be right,
    /// although the checkpoint lists another.
    fn true_epoch(&self, header: &BatchHeader, neighbors: Neighbors) -> Option<LeaderEpoch> {
        let epoch = header.leader_epoch;
        if neighbors.have(epoch) {
            return None;
        }

        // The partition's current epoch is a weak bound: after a restore of older metadata, intact batches
        // have higher ones. So it counts only if no later batch gives a bound.
        let epoch_max = neighbors.after.or(self.epoch_max);
        let is_possible =
            |epoch: &LeaderEpoch| neighbors.allow(*epoch) && epoch_max.is_none_or(|max| *epoch <= max);

        let listed = self.listed_epoch(header).filter(is_possible);
        if let Some(listed) = listed
            && header.next_offset() <= self.complete_to
        {
            let is_wrong = !is_possible(&epoch) || self.is_flip_of_listed(epoch, listed, neighbors);
            return if is_wrong { Some(listed) } else { None };
        }

        // A batch is not blamed if the second batch after it has the same epoch. For example, among batches
        // with the epochs 0, 2, 0, 2, the third is more likely to be wrong than the second.
        if is_possible(&epoch) || neighbors.second_after == Some(epoch) {
            return None;
        }

        // Choose the first possible epoch, in order of likelihood: a known one that is one bit away, any that
        // is one bit away, and then any known one.
        let known = [listed, neighbors.before, neighbors.after].into_iter().flatten();
        let known_flips = known.clone().filter(|other| is_one_bit_apart(epoch, *other));
        known_flips.chain(flips_of(epoch)).chain(known).find(is_possible)
    }

    /// Returns `true` if a flipped bit in the batch explains why its `epoch` is not the `listed` one, and a
    /// flipped bit in the checkpoint does not.
    fn is_flip_of_listed(&self, epoch: LeaderEpoch, listed: LeaderEpoch, neighbors: Neighbors) -> bool {
        let may_have_wrong_start = self.epochs.entries().iter().any(|entry| entry.epoch == epoch);
        let may_have_wrong_epoch = !neighbors.have(listed) && is_one_digit_apart(epoch, listed);
        is_one_bit_apart(epoch, listed) && !may_have_wrong_start && !may_have_wrong_epoch
    }

    /// Reads the epochs around the batch at `position`. `before` is that of the preceding one, if it is
    /// known.
    fn read_neighbors(
        &self,
        position: u32,
        header: &BatchHeader,
        mut before: Option<LeaderEpoch>,
    ) -> Result<Neighbors, StorageError> {
        // The preceding batch is not verified, and may be the wrong one unless something confirms its epoch.
        if before.is_none()
            && let Some(previous) = self.read_previous(position)?
            && [Some(header.leader_epoch), self.listed_epoch(&previous)]
                .contains(&Some(previous.leader_epoch))
        {
            before = Some(previous.leader_epoch);
        }

        let mut later = Vec::new();
        push_headers(&*self.file, u64::from(position) + header.size_bytes as u64, &mut later)?;
        if later.len() < 2
            && let Some(file) = self.open(self.next_segment.as_deref())?
        {
            push_headers(&*file, 0, &mut later)?;
        }
        later.retain(|next| next.base_offset >= header.next_offset() && next.leader_epoch.0 >= 0);

        Ok(Neighbors {
            before: before.filter(|epoch| epoch.0 >= 0),
            after: later.first().map(|next| next.leader_epoch),
            second_after: later.get(1).map(|next| next.leader_epoch),
        })
    }

    /// Reads the header of the batch before the one at `position`.
    fn read_previous(&self, position: u32) -> Result<Option<BatchHeader>, StorageError> {
        if position > 0 {
            return self.header_ending_at(&*self.file, position.into());
        }

        let Some(file) = self.open(self.previous_segment.as_deref())? else { return Ok(None) };
        self.header_ending_at(&*file, file.len()?)
    }

    /// Reads the header of the batch that ends at the position `end`, starting from the offset index.
    fn header_ending_at(&self, file: &dyn DiskFile, end: u64) -> Result<Option<BatchHeader>, StorageError> {
        let index = read_file(&*self.disk, &file.path().with_extension("index"), i32::MAX as u64)?
            .unwrap_or_default();
        let indexed =
            index.chunks_exact(OffsetEntry::SIZE).map(|entry| u64::from(OffsetEntry::decode(entry).position));
        let mut position = indexed.filter(|position| *position < end).max().unwrap_or(0);

        while let Some(header) = header_at(file, position)? {
            position += header.size_bytes as u64;
            if position >= end {
                return Ok(if position == end { Some(header) } else { None });
            }
        }
        Ok(None)
    }

    /// Opens a neighboring segment, unless retention or compaction has removed it.
    fn open(&self, path: Option<&Path>) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        match path.map(|path| self.disk.open(path, OpenMode::ReadOnly)) {
            Some(Err(error)) if error.is_not_found() => Ok(None),
            opened => opened.transpose(),
        }
    }
}

/// Adds the headers from `position` on to `headers`, until those are two.
fn push_headers(
    file: &dyn DiskFile,
    mut position: u64,
    headers: &mut Vec<BatchHeader>,
) -> Result<(), StorageError> {
    while headers.len() < 2
        && let Some(header) = header_at(file, position)?
    {
        headers.push(header);
        position += header.size_bytes as u64;
    }
    Ok(())
}

/// Returns the header at `position`, or `None` unless a batch of the current format begins there.
pub(super) fn header_at(file: &dyn DiskFile, position: u64) -> Result<Option<BatchHeader>, StorageError> {
    let mut head = [0; RECORD_BATCH_OVERHEAD];
    let read = file.read_at(&mut head, position)?;
    Ok(BatchHeader::parse(&head[..read]).ok())
}

/// Returns the epochs that differ from `epoch` in one bit.
fn flips_of(epoch: LeaderEpoch) -> impl Iterator<Item = LeaderEpoch> {
    (0..i32::BITS).map(move |bit| LeaderEpoch(epoch.0 ^ (1 << bit)))
}

const fn is_one_bit_apart(one: LeaderEpoch, other: LeaderEpoch) -> bool {
    (one.0 ^ other.0).cast_unsigned().is_power_of_two()
}

/// Returns `true` if the two epochs differ in one character of a checkpoint.
fn is_one_digit_apart(one: LeaderEpoch, other: LeaderEpoch) -> bool {
    let one = one.0.to_string();
    let other = other.0.to_string();

    // If the first digit has become 0, the number is shorter: 12 is read as 02, which is 2.
    let other = format!("{other:0>width$}", width = one.len());
    one.len() == other.len()
        && one.bytes().zip(other.bytes()).filter(|(left, right)| left != right).count() == 1
}
