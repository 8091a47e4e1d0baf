//! Offset index lookup, across the entries in memory and in the file.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::types::Offset;

use super::offset::OffsetEntry;
use super::{IndexEntry, SparseIndex};
use crate::batch_scanner::{Access, ReadFault, read_at};
use crate::io::{CachedFile, Disk, OpenMode};
use crate::layout::{FileKind, FileName};

/// Number of entries per block read.
const BLOCK_ENTRIES: u32 = 512;
const BLOCK_SIZE: usize = BLOCK_ENTRIES as usize * OffsetEntry::SIZE;

/// Cache of the last block read from an index file. A sequential reader finds its next entries here.
#[derive(Debug)]
pub(crate) struct IndexBlock {
    file: CachedFile,
    /// Base offset of the segment that the index belongs to.
    segment: Offset,
    /// Index of the block in the file.
    number: u32,
    /// Number of valid bytes, which is a multiple of the entry size.
    size: usize,
    bytes: Box<[u8; BLOCK_SIZE]>,
}

/// The entries around a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Neighbors {
    /// The last entry at or below the key.
    pub floor: Option<OffsetEntry>,
    /// The first entry above the key.
    pub next: Option<OffsetEntry>,
}

/// Lookup key. The index is sorted by both kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// An offset relative to the segment's base.
    Offset(u32),
    /// A byte position in the segment.
    Position(u32),
}

impl Key {
    const fn of(self, entry: &OffsetEntry) -> u32 {
        match self {
            Self::Offset(_) => entry.relative_offset,
            Self::Position(_) => entry.position,
        }
    }

    const fn target(self) -> u32 {
        match self {
            Self::Offset(target) | Self::Position(target) => target,
        }
    }

    const fn is_at_or_above(self, entry: &OffsetEntry) -> bool {
        self.of(entry) <= self.target()
    }
}

/// Finds the entries around `key` in the offset index of the segment at `segment` in `dir`.
pub(crate) fn neighbors(
    index: &SparseIndex<OffsetEntry>,
    key: Key,
    block: &mut Option<IndexBlock>,
    (disk, dir, segment): (&dyn Disk, &Path, Offset),
    access: Access,
) -> Result<Neighbors, ReadFault> {
    // The entries in memory are the newest. If the key is at or above the first of them, the file is not
    // read.
    let tail = index.tail();
    if index.written() == 0 || tail.first().is_some_and(|first| key.is_at_or_above(first)) {
        let at = tail.partition_point(|entry| key.is_at_or_above(entry));
        let floor = at.checked_sub(1).map(|at| tail[at]);
        return Ok(Neighbors { floor, next: tail.get(at).copied() });
    }

    let written = index.written();
    let last = index.last_written.map_or(0, |last| key.of(&last));
    let mut low = 0;
    let mut high = (written - 1) / BLOCK_ENTRIES;

    // Entries are usually spread evenly, so interpolation tends to hit the right block.
    let share = u64::from(key.target().min(last)) * u64::from(written) / (u64::from(last) + 1);
    let mut number = ((share / u64::from(BLOCK_ENTRIES)) as u32).min(high);

    // The search narrows the blocks to `low..=high`. A neighbor of the key may be in a block that has been
    // excluded, so the nearest entry on each side is remembered.
    let mut floor_before = None;
    let mut next_after = tail.first().copied();

    loop {
        let entries = read_block(block, (disk, dir, segment), number, written, access)?;
        let at = entries.partition_point(|entry| key.is_at_or_above(entry));
        if at == 0 && number > low {
            // The whole block is above the key.
            next_after = entries.first();
            high = number - 1;
        } else if at == entries.len() && number < high {
            // The whole block is at or below the key.
            floor_before = entries.last();
            low = number + 1;
        } else {
            let floor = at.checked_sub(1).map(|at| entries.get(at)).or(floor_before);
            let next = if at < entries.len() { Some(entries.get(at)) } else { next_after };
            return Ok(Neighbors { floor, next });
        }

        // Try the adjacent block next, because the estimate was close.
        number = number.clamp(low, high);
    }
}

/// The entries of a block.
struct Entries<'a>(&'a [u8]);

impl Entries<'_> {
    const fn len(&self) -> usize {
        self.0.len() / OffsetEntry::SIZE
    }

    fn get(&self, at: usize) -> OffsetEntry {
        OffsetEntry::decode(&self.0[at * OffsetEntry::SIZE..])
    }

    fn first(&self) -> Option<OffsetEntry> {
        (self.len() > 0).then(|| self.get(0))
    }

    fn last(&self) -> Option<OffsetEntry> {
        self.len().checked_sub(1).map(|last| self.get(last))
    }

    fn partition_point(&self, is_before: impl Fn(&OffsetEntry) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low + (high - low) / 2;
            if is_before(&self.get(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }
}

/// Returns the entries of block `number` of an index file that has `written` entries. Reads the block into
/// the cache `block`, unless that has it already.
fn read_block<'a>(
    block: &'a mut Option<IndexBlock>,
    (disk, dir, segment): (&dyn Disk, &Path, Offset),
    number: u32,
    written: u32,
    access: Access,
) -> Result<Entries<'a>, ReadFault> {
    let count = (written - number * BLOCK_ENTRIES).min(BLOCK_ENTRIES);
    let size = count as usize * OffsetEntry::SIZE;

    // The last block grows with the index, so a cached copy of it may be too short.
    let held = block.as_ref().filter(|held| held.segment == segment);
    if held.is_none_or(|held| held.number != number || held.size < size) {
        // Reuse the cache's buffer and its file, if that belongs to this segment and is still open.
        let held = block.take().filter(|held| held.segment == segment);
        let (file, mut read) = match held.and_then(|held| Some((held.file.get()?, held))) {
            Some(open) => open,
            None => {
                let file = disk
                    .open(&FileName::live(segment, FileKind::OffsetIndex).in_dir(dir), OpenMode::ReadOnly)?;
                let cached = disk.files().cache(Arc::clone(&file));
                let bytes = Box::new([0; BLOCK_SIZE]);
                (file, IndexBlock { file: cached, segment, number, size: 0, bytes })
            }
        };

        read.number = number;
        read.size = 0;
        let position = u64::from(number) * BLOCK_SIZE as u64;
        let got = read_at(&file, access, &mut read.bytes[..size], position)?;
        // An externally truncated file has fewer entries. The caller's scan of the batches covers the missing
        // ones.
        read.size = got / OffsetEntry::SIZE * OffsetEntry::SIZE;
        *block = Some(read);
    }

    let held = block.as_ref().expect("read above");
    Ok(Entries(&held.bytes[..held.size.min(size)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::SimulatedDisk;

    fn index(
        disk: &SimulatedDisk,
        dir: &Path,
        offsets: &[u32],
        in_memory: usize,
    ) -> SparseIndex<OffsetEntry> {
        let path = FileName::live(Offset(0), FileKind::OffsetIndex).in_dir(dir);
        let mut index = SparseIndex::default();
        for (at, offset) in offsets.iter().enumerate() {
            if at == offsets.len() - in_memory {
                index.spill(disk, &path).unwrap();
            }
            index.push(OffsetEntry { relative_offset: *offset, position: at as u32 });
        }
        if in_memory == 0 {
            index.spill(disk, &path).unwrap();
        }
        index
    }

    fn check(offsets: &[u32], in_memory: usize) {
        let disk = SimulatedDisk::new(0);
        let dir = Path::new("/");
        let index = index(&disk, dir, offsets, in_memory);
        let mut block = None;
        for target in 0..offsets.last().unwrap() + 2 {
            let at = offsets.partition_point(|offset| *offset <= target);
            let entry = |at: usize| {
                offsets.get(at).map(|offset| OffsetEntry { relative_offset: *offset, position: at as u32 })
            };
            let expected = Neighbors { floor: at.checked_sub(1).and_then(entry), next: entry(at) };
            let location = (&disk as &dyn Disk, dir, Offset(0));
            let found = neighbors(&index, Key::Offset(target), &mut block, location, Access::Wait).unwrap();
            assert_eq!(found, expected, "{target}");
            let by_position =
                neighbors(&index, Key::Position(at as u32), &mut block, location, Access::Wait).unwrap();
            assert_eq!(
                (by_position.floor, by_position.next),
                (entry(at.min(offsets.len() - 1)), entry(at + 1))
            );
        }
    }

    #[test]
    fn entries_are_found_in_memory_and_in_file() {
        let even: Vec<u32> = (1..=1300).map(|at| at * 3).collect();
        for in_memory in [0, 1, 276, 788, 1300] {
            check(&even, in_memory);
        }
        check(&[5], 0);
        check(&[0], 1);
    }

    #[test]
    fn unevenly_spread_entries_are_found() {
        let growing: Vec<u32> = (1..=1600).map(|at| at * at / 300 + at).collect();
        check(&growing, 7);
        let clustered: Vec<u32> = (0..1100).chain(5000..5600).collect();
        check(&clustered, 0);
    }

    #[test]
    fn uncached_block_returns_cold_read() {
        let disk = SimulatedDisk::new(0);
        let dir = Path::new("/");
        let index = index(&disk, dir, &[1, 2, 3], 0);
        disk.evict();
        let location = (&disk as &dyn Disk, dir, Offset(0));
        let mut block = None;
        let Err(ReadFault::Cold(cold)) =
            neighbors(&index, Key::Offset(2), &mut block, location, Access::Cached)
        else {
            panic!("expected a cold read");
        };
        cold.run().unwrap();
        let found = neighbors(&index, Key::Offset(2), &mut block, location, Access::Cached).unwrap();
        assert_eq!(found.floor.map(|floor| floor.relative_offset), Some(2));
    }
}
