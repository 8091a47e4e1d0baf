//! The removal of large files in pieces (docs/design/durability.md#steady-latency).
//!
//! A file system frees all blocks of a removed file at once. If it is mounted with `discard`, a segment of
//! 1 GiB keeps the disk busy for seconds, and appends to other files wait for it. So a large file is unlinked
//! while it is open, and then shortened step by step, with pauses. After a crash, the file system frees the
//! rest, as for any file that was unlinked while it was open.
//!
//! ```text
//! every open:   open ── shared lock ── still has a name? ── read, send, upload ── close
//! the removal:  open ── unlink ── has no other name? ── exclusive lock ── shorten, pause, shorten ── close
//! ```
//!
//! A file that has another link, or that Ottla still has open, is only unlinked, and keeps its content.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::thread;

use rustix::fs::{self, FileType, FlockOperation, OFlags};
use rustix::io::Errno;

use super::{PosixDisk, open, retry};
use crate::io::Disk;

/// Number of bytes that one step frees.
///
/// A socket can still refer to pages that `sendfile` has sent from a file which is closed by now. Truncation
/// leaves such pages intact, unless it ends inside their folio, whose rest it zeroes. So a file is cut only
/// at multiples of this size, which is a multiple of the size of any folio that a write or a read creates.
const PIECE_SIZE: u64 = 8 << 20;

/// Files are freed at once if less than a fifth of the file system is free, and less than this number of
/// bytes. Space is then more urgent than latency. The trash gives way only below both.
const AMPLE_SPACE: u64 = 64 << 30;

/// Maximum number of times that a file is opened because it had no name afterwards.
const OPEN_ATTEMPTS_MAX: u32 = 4;

/// Calls `open`, and protects the file from being shortened until it is closed. Errors: those of `open`.
pub(super) fn open_protected(mut open: impl FnMut() -> Result<OwnedFd, Errno>) -> Result<OwnedFd, Errno> {
    let mut attempt = 1;
    loop {
        let fd = open()?;

        // This fails if a removal has the exclusive lock, which the next check detects. It also fails on a
        // file system without locks, where no removal can get the exclusive lock either.
        let _ = fs::flock(&fd, FlockOperation::NonBlockingLockShared);

        // A file that was removed since its name was looked up may be shortened already. The next attempt
        // finds no file, or the one that has replaced it. Some file systems never report a link.
        if fs::fstat(&fd)?.st_nlink > 0 || attempt == OPEN_ATTEMPTS_MAX {
            return Ok(fd);
        }
        attempt += 1;
    }
}

/// Implements [`Disk::remove_large_files`].
pub(super) fn remove_large_files(path: &Path) {
    // The target of a symbolic link is not ours to remove.
    let Ok(stat) = fs::lstat(path) else { return };
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        let _ = maybe_remove_in_pieces(path);
        return;
    }

    for entry in PosixDisk.list(path).unwrap_or_default() {
        let _ = maybe_remove_in_pieces(&path.join(entry.name));
    }
}

/// Removes a regular file that has one name and more than one piece. Does nothing else.
fn maybe_remove_in_pieces(path: &Path) -> Result<(), Errno> {
    let stat = fs::lstat(path)?;
    let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
    let is_large = stat.st_size.unsigned_abs() > PIECE_SIZE;
    if !is_file || !is_large || stat.st_nlink != 1 || is_short_of_space(path) {
        return Ok(());
    }

    let fd = open(path, OFlags::WRONLY | OFlags::NOFOLLOW)?;
    retry(|| fs::unlink(path))?;
    shorten_if_unused(&fd)
}

/// Shortens an unlinked file to nothing, unless it has another name or a descriptor that is protected.
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the pauses adapt to the real disk")]
fn shorten_if_unused(fd: &OwnedFd) -> Result<(), Errno> {
    // A file without a name cannot get one again, so this stays true.
    let stat = fs::fstat(fd)?;
    if stat.st_nlink > 0 {
        return Ok(());
    }
    fs::flock(fd, FlockOperation::NonBlockingLockExclusive)?;

    let piece_count = stat.st_size.unsigned_abs().div_ceil(PIECE_SIZE);
    for remaining_count in (0..piece_count).rev() {
        let started = std::time::Instant::now();
        retry(|| fs::ftruncate(fd, remaining_count * PIECE_SIZE))?;

        // A pause as long as the step leaves half of the disk's time to others, however fast the disk is.
        thread::sleep(started.elapsed());
    }
    Ok(())
}

fn is_short_of_space(path: &Path) -> bool {
    PosixDisk.space(path).is_ok_and(|space| space.usable < (space.total / 5).min(AMPLE_SPACE))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::{FileExt, symlink};
    use std::path::PathBuf;

    use super::*;
    use crate::io::OpenMode;

    const SIZE: u64 = 2 * PIECE_SIZE + 5;

    /// Creates a sparse file of [`SIZE`] bytes. The descriptor is not protected, so it shows what a removal
    /// does to the content.
    fn large_file(dir: &Path, name: &str) -> (PathBuf, File) {
        let path = dir.join(name);
        let file = File::create_new(&path).unwrap();
        file.write_all_at(b"end", SIZE - 3).unwrap();
        (path, file)
    }

    /// Removes a file in pieces, even if the disk of the test is almost full.
    fn remove(path: &Path) {
        let fd = open(path, OFlags::WRONLY).unwrap();
        fs::unlink(path).unwrap();
        let _ = shorten_if_unused(&fd);
    }

    fn size_of(file: &File) -> u64 {
        file.metadata().unwrap().len()
    }

    #[test]
    fn file_is_shortened_once_ottla_has_closed_it() {
        let scratch = tempfile::tempdir().unwrap();
        let (path, observer) = large_file(scratch.path(), "a");
        drop(PosixDisk.open(&path, OpenMode::ReadOnly).unwrap());

        remove(&path);
        assert_eq!(size_of(&observer), 0);
    }

    #[test]
    fn open_file_keeps_its_content() {
        let scratch = tempfile::tempdir().unwrap();
        for mode in [OpenMode::ReadOnly, OpenMode::ReadOnce, OpenMode::Existing, OpenMode::Create] {
            let (path, _observer) = large_file(scratch.path(), "a");
            let reader = PosixDisk.open(&path, mode).unwrap();
            let renamed = scratch.path().join("a.deleted");
            PosixDisk.rename(&path, &renamed).unwrap();

            remove(&renamed);
            let mut end = [0; 3];
            assert_eq!(reader.read_at(&mut end, SIZE - 3).unwrap(), 3, "{mode:?}");
            assert_eq!(&end, b"end");
        }
    }

    #[test]
    fn file_with_another_link_keeps_its_content() {
        let scratch = tempfile::tempdir().unwrap();
        let (path, observer) = large_file(scratch.path(), "a");
        std::fs::hard_link(&path, scratch.path().join("backup")).unwrap();

        remove(&path);
        assert_eq!(size_of(&observer), SIZE);
    }

    #[test]
    fn open_that_loses_race_with_removal_finds_what_has_the_name_now() {
        let scratch = tempfile::tempdir().unwrap();
        for (is_replaced, expected) in [(false, Err(Errno::NOENT)), (true, Ok(SIZE))] {
            let (path, _observer) = large_file(scratch.path(), "a");
            let mut late = Some(open(&path, OFlags::RDONLY).unwrap());
            remove(&path);
            if is_replaced {
                large_file(scratch.path(), "a");
            }

            let opened = open_protected(|| late.take().map_or_else(|| open(&path, OFlags::RDONLY), Ok));
            assert_eq!(opened.map(|fd| size_of(&fd.into())), expected);
        }
    }

    #[test]
    fn targets_of_symbolic_links_are_left_alone() {
        let elsewhere = tempfile::tempdir().unwrap();
        let (target, observer) = large_file(elsewhere.path(), "a");
        let scratch = tempfile::tempdir().unwrap();
        let link_to_file = scratch.path().join("file");
        let link_to_dir = scratch.path().join("dir");
        symlink(&target, &link_to_file).unwrap();
        symlink(elsewhere.path(), &link_to_dir).unwrap();

        for path in [&link_to_file, &link_to_dir, scratch.path()] {
            remove_large_files(path);
        }
        assert!(target.exists());
        assert_eq!(size_of(&observer), SIZE);
    }
}
