//! Cleanup of the files that an interrupted deletion, compaction or roll has left in a replica's directory.
//!
//! Source: Kafka `LogLoader.removeTempFilesAndCollectSwapFiles`, `LogLoader.load`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::types::Offset;

use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault};
use crate::error::StorageError;
use crate::io::{Disk, Entry, EntryKind, OpenMode};
use crate::layout::{CorruptionMarker, FileKind, FileName, FileState, is_numbered_deleted_name};

/// The live files of a replica's directory, by kind.
#[derive(Debug, Default)]
pub(crate) struct SegmentFiles {
    /// The kinds of file that each segment has.
    pub segments: BTreeMap<Offset, BTreeSet<FileKind>>,
    /// End offsets of producer snapshots.
    pub snapshots: BTreeSet<Offset>,
    /// Number of files that were removed.
    pub removed: usize,
    /// The `.deleted` files of segments. They explain a late start, so the caller removes them.
    pub deleted: Vec<PathBuf>,
}

/// Returns `true` for the name of a segment's `.log` file that waits to be unlinked.
pub(crate) fn is_deleted_segment(name: &str) -> bool {
    let is_deleted_log = |name: FileName| name.kind == FileKind::Log && name.state == FileState::Deleted;
    FileName::parse(name).is_some_and(is_deleted_log) || is_numbered_deleted_name(name)
}

/// Removes obsolete files, completes an interrupted swap, and returns the remaining files.
pub(crate) fn clean_up_dir(
    disk: &dyn Disk,
    dir: &Path,
    entries: &[Entry],
) -> Result<SegmentFiles, StorageError> {
    let files = entries.iter().filter(|entry| entry.kind == EntryKind::File);
    let (deleted, others): (Vec<_>, Vec<_>) = files.partition(|entry| is_deleted_segment(&entry.name));

    let mut names: BTreeSet<FileName> =
        others.iter().filter_map(|entry| FileName::parse(&entry.name)).collect_set();
    let before = names.len();

    // Unfinished compaction has changed nothing yet. A split writes all its parts as `.cleaned` and then
    // renames them from last to first, so `.swap` files at or after a `.cleaned` one belong to an unfinished
    // split.
    let unfinished =
        names.iter().filter(|name| name.state == FileState::Cleaned).map(|name| name.offset).min();

    let remove = |names: &mut BTreeSet<FileName>, is_useless: &dyn Fn(&FileName) -> bool| {
        let useless: Vec<_> = names.iter().filter(|name| is_useless(name)).copied().collect();
        for name in useless {
            disk.remove_file(&name.in_dir(dir))?;
            names.remove(&name);
        }
        Ok::<_, StorageError>(())
    };

    // The `.swap` files go first: after a crash in between, they would pass for a finished split.
    remove(&mut names, &|name| {
        name.state == FileState::Swap && unfinished.is_some_and(|offset| name.offset >= offset)
    })?;
    remove(&mut names, &|name| matches!(name.state, FileState::Deleted | FileState::Cleaned))?;

    // A `.swap` segment that is left is complete. Finish its swap: first remove the segments that it
    // replaces, and then give it its live name.
    if let Some(offsets) = swapped_range(disk, dir, &names)? {
        // The cleaner leaves a corrupt log alone, so a swap with this marker is that of a recopy.
        if disk.exists(&CorruptionMarker { segment: offsets.start, is_unreplayed: true }.in_dir(dir))? {
            let segments =
                names.iter().filter(|name| name.state == FileState::Live && name.kind == FileKind::Log);
            for name in segments.filter(|name| offsets.contains(&name.offset)) {
                keep_replaced(disk, &name.in_dir(dir))?;
            }
        }

        remove(&mut names, &|name| {
            name.state == FileState::Live
                && FileKind::OF_SEGMENT.contains(&name.kind)
                && offsets.contains(&name.offset)
        })?;
    }
    let swapped: Vec<_> = names.iter().filter(|name| name.state == FileState::Swap).copied().collect();
    for name in swapped {
        let live = FileName { state: FileState::Live, ..name };
        disk.rename(&name.in_dir(dir), &live.in_dir(dir))?;
        names.remove(&name);
        names.insert(live);
    }

    // Remove index files without a segment.
    let logs: BTreeSet<Offset> =
        names.iter().filter(|name| name.kind == FileKind::Log).map(|name| name.offset).collect_set();
    remove(&mut names, &|name| name.kind != FileKind::ProducerSnapshot && !logs.contains(&name.offset))?;

    let deleted = deleted.iter().map(|entry| dir.join(&entry.name)).collect();
    let mut files = SegmentFiles { removed: before - names.len(), deleted, ..SegmentFiles::default() };
    for name in names {
        if name.kind == FileKind::ProducerSnapshot {
            files.snapshots.insert(name.offset);
        } else {
            files.segments.entry(name.offset).or_default().insert(name.kind);
        }
    }

    remove_stray_snapshots(disk, dir, &mut files)?;
    Ok(files)
}

/// Renames a segment that a recopy replaces, without overwriting the file of an earlier recopy.
///
/// The source's gaps are most likely due to compaction. But a loss looks the same, as does a skip once the
/// cleaner has removed its placeholder. The segment may then have the last copy of those records.
fn keep_replaced(disk: &dyn Disk, segment: &Path) -> Result<(), StorageError> {
    let mut kept = segment.with_extension("log.replaced");
    let mut number = 1;
    while disk.exists(&kept)? {
        number += 1;
        kept = segment.with_extension(format!("log.{number}.replaced"));
    }

    disk.rename(segment, &kept)?;
    tracing::warn!(path = %kept.display(), "kept a segment that a recopy replaced; remove it after checking the partition");
    Ok(())
}

/// Returns the offset range of the `.swap` segments, or `None` if there are none.
fn swapped_range(
    disk: &dyn Disk,
    dir: &Path,
    names: &BTreeSet<FileName>,
) -> Result<Option<Range<Offset>>, StorageError> {
    let mut range: Option<Range<Offset>> = None;
    for name in names.iter().filter(|name| name.state == FileState::Swap && name.kind == FileKind::Log) {
        reach("recovery completes a swap");
        let end = end_offset(disk, &name.in_dir(dir), name.offset)?;
        let so_far = range.unwrap_or(name.offset..end);
        range = Some(so_far.start.min(name.offset)..so_far.end.max(end));
    }
    Ok(range)
}

/// Returns the offset after the last batch of a segment file.
pub(crate) fn end_offset(disk: &dyn Disk, path: &Path, base_offset: Offset) -> Result<Offset, StorageError> {
    let file = disk.open(path, OpenMode::ReadOnly)?;
    let size = u32::try_from(file.len()?).unwrap_or(u32::MAX);
    let mut buffer = vec![0; CHUNK_SIZE];
    let mut reader = HeaderReader::new(&file, size, Access::Wait, &mut buffer);

    let mut position = 0;
    let mut end = base_offset;
    while position < size {
        let Ok(header) = reader.at(position).map_err(ReadFault::into_storage)? else { break };
        end = end.max(header.next_offset());
        position += header.size_bytes() as u32;
    }
    Ok(end)
}

/// Removes the snapshots that are not at a segment's base offset, except for the newest, which a clean close
/// wrote at the log end offset.
fn remove_stray_snapshots(disk: &dyn Disk, dir: &Path, files: &mut SegmentFiles) -> Result<(), StorageError> {
    let newest = files.snapshots.last().copied();
    let strays: Vec<_> = files
        .snapshots
        .iter()
        .filter(|offset| !files.segments.contains_key(offset) && Some(**offset) != newest)
        .copied()
        .collect();

    for offset in strays {
        disk.remove_file(&FileName::live(offset, FileKind::ProducerSnapshot).in_dir(dir))?;
        files.snapshots.remove(&offset);
        files.removed += 1;
    }
    Ok(())
}
