//! The real file system. No other module of the core accesses it.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use ottla_protocol::time::Timestamp;
use rustix::fs::{
    self, Advice, AtFlags, Dir, FileType, FlockOperation, Mode, OFlags, StatxFlags, Timespec, Timestamps,
};
use rustix::io::{Errno, ReadWriteFlags};

use super::{
    Disk, DiskFile, DiskLock, DiskSpace, Entry, EntryKind, FileOrigin, FileStat, OpenFiles, OpenMode,
    Operation, StorageError,
};
pub use progress::DiskProgress;

mod gradual_removal;
mod progress;
mod uncached;

/// Maximum number of slices in one vectored write (`IOV_MAX`).
const SLICES_MAX: usize = 1024;
/// Maximum number of files that [`Disk::prefetch`] reads at a time, and the minimum number for each thread.
const PREFETCH_THREADS_MAX: usize = 16;
const PREFETCH_FILES_MIN: usize = 64;

/// Descriptors are a resource of the process, so all [`PosixDisk`] values share one count.
static OPEN_FILES: LazyLock<OpenFiles> = LazyLock::new(OpenFiles::default);

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct PosixDisk;

impl PosixDisk {
    /// Returns this disk as a trait object.
    #[must_use]
    pub fn shared() -> Arc<dyn Disk> {
        Arc::new(Self)
    }
}

impl Disk for PosixDisk {
    fn files(&self) -> &OpenFiles {
        &OPEN_FILES
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let flags = match mode {
            OpenMode::ReadOnly | OpenMode::ReadOnce | OpenMode::ReadDirect => OFlags::RDONLY,
            OpenMode::Existing => OFlags::RDWR,
            OpenMode::Create => OFlags::RDWR | OFlags::CREATE,
            OpenMode::Truncate => OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC,
        };

        let fd = gradual_removal::open_protected(|| open(path, flags))
            .map_err(|errno| StorageError::new(Operation::Open, path, errno))?;

        let path = path.into();
        let _open = OPEN_FILES.register();
        Ok(Arc::new(PosixFile { fd, _open, path, mode, is_readahead_disabled: AtomicBool::new(false) }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        // The parent usually exists, so try a single call first.
        match fs::mkdir(path, Mode::from_raw_mode(0o755)) {
            Ok(()) => Ok(()),
            Err(_) => std::fs::create_dir_all(path)
                .map_err(|error| StorageError::new(Operation::CreateDir, path, error)),
        }
    }

    fn make_private(&self, path: &Path) {
        let changed = fs::stat(path).and_then(|stat| match stat.st_mode & 0o077 {
            0 => Ok(()),
            others => fs::chmod(path, Mode::from_raw_mode(stat.st_mode & !others)),
        });
        if let Err(error) = changed
            && error != Errno::NOENT
        {
            let path = path.display();
            tracing::warn!(%path, %error, "failed to remove the permissions of other users, who may read credentials");
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        retry(|| fs::rename(from, to)).map_err(|errno| StorageError::new(Operation::Rename, from, errno))
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        match retry(|| fs::unlink(path)) {
            Ok(()) => Ok(true),
            Err(Errno::NOENT) => Ok(false),
            Err(errno) => Err(StorageError::new(Operation::Remove, path, errno)),
        }
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        match std::fs::remove_dir_all(path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(StorageError::new(Operation::Remove, path, error)),
        }
    }

    fn remove_large_files(&self, path: &Path) {
        gradual_removal::remove_large_files(path);
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        let failed = |errno| StorageError::new(Operation::List, dir, errno);
        let fd = open_dir(dir).map_err(failed)?;

        let mut entries = Vec::new();
        for entry in Dir::read_from(&fd).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().to_str() else { continue };
            if name == "." || name == ".." {
                continue;
            }

            let mut file_type = entry.file_type();
            if matches!(file_type, FileType::Unknown | FileType::Symlink) {
                // Some file systems do not report the type, and a log directory may be a symbolic link.
                let Ok(stat) = fs::statat(&fd, entry.file_name(), AtFlags::empty()) else { continue };
                file_type = FileType::from_raw_mode(stat.st_mode);
            }

            let kind = match file_type {
                FileType::RegularFile => EntryKind::File,
                FileType::Directory => EntryKind::Directory,
                _ => EntryKind::Other,
            };
            entries.push(Entry { name: name.to_owned(), kind });
        }

        entries.sort_unstable();
        Ok(entries)
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        match retry(|| fs::stat(path)) {
            Ok(stat) => Ok(Some(FileStat {
                size: u64::try_from(stat.st_size).unwrap_or(0),
                modified: Timestamp(
                    to_i64(stat.st_mtime).saturating_mul(1000) + to_i64(stat.st_mtime_nsec) / 1_000_000,
                ),
                device: stat.st_dev,
            })),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
            Err(errno) => Err(StorageError::new(Operation::Stat, path, errno)),
        }
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        let time = Timespec {
            tv_sec: modified.0.div_euclid(1000),
            tv_nsec: modified.0.rem_euclid(1000) * 1_000_000,
        };
        let times = Timestamps { last_access: time, last_modification: time };
        fs::utimensat(fs::CWD, path, &times, AtFlags::empty())
            .map_err(|errno| StorageError::new(Operation::SetTime, path, errno))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), StorageError> {
        open_dir(dir)
            .and_then(|fd| retry(|| fs::fsync(&fd)))
            .map_err(|errno| StorageError::new(Operation::SyncDir, dir, errno))
    }

    fn prefetch(&self, paths: &[PathBuf]) {
        let prefetch = |path| {
            let file = fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
            fs::fadvise(file, 0, std::num::NonZero::new(4096), Advice::WillNeed)
        };

        // Each thread takes an equal share of the files. A share below the minimum is not prefetched.
        let count = paths.len().div_ceil(PREFETCH_THREADS_MAX).max(PREFETCH_FILES_MIN);
        std::thread::scope(|scope| {
            for paths in paths.chunks(count).filter(|paths| paths.len() >= PREFETCH_FILES_MIN) {
                let read = move || paths.iter().for_each(|path| _ = prefetch(path));
                // Without the thread, the caller reads these files more slowly.
                let _ = std::thread::Builder::new().name("prefetch".to_owned()).spawn_scoped(scope, read);
            }
        });
    }

    fn sync_all(&self, dir: &Path) -> Result<(), StorageError> {
        FileSystem::open(dir)?.sync()
    }

    fn open_file_system(&self, dir: &Path) -> Option<FileSystem> {
        FileSystem::open(dir).ok()
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        let failed = |errno| StorageError::new(Operation::Lock, path, errno);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
        let fd = fs::open(path, flags, Mode::from_raw_mode(0o644)).map_err(failed)?;

        // Take two independent locks. `flock` excludes a second holder within this process, and the POSIX
        // lock excludes Java's `FileChannel`.
        match fs::flock(&fd, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Ok(None),
            Err(errno) => return Err(failed(errno)),
        }

        match fs::fcntl_lock(&fd, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Box::new(PosixLock { _fd: fd }))),
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(errno) => Err(failed(errno)),
        }
    }

    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError> {
        let stat = fs::statvfs(dir).map_err(|errno| StorageError::new(Operation::Stat, dir, errno))?;
        let used_blocks = stat.f_blocks.saturating_sub(stat.f_bfree);
        Ok(DiskSpace {
            total: used_blocks.saturating_add(stat.f_bavail).saturating_mul(stat.f_frsize),
            usable: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    fn lifetime(&self, dir: &Path) -> Option<String> {
        /// `STATX_MNT_ID_UNIQUE`, since Linux 6.8: a mount id that is never reused.
        const MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);

        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let stat = fs::statx(fs::CWD, dir, AtFlags::empty(), MOUNT).ok()?;
        let has_mount = stat.stx_mask & MOUNT.bits() != 0;
        has_mount.then(|| format!("{} {}", boot.trim(), stat.stx_mnt_id))
    }

    fn origin(&self, path: &Path) -> Option<FileOrigin> {
        let wanted = StatxFlags::BASIC_STATS | StatxFlags::BTIME;
        let stat = fs::statx(fs::CWD, path, AtFlags::empty(), wanted).ok()?;

        let nanos = |time: fs::StatxTimestamp| {
            time.tv_sec.saturating_mul(1_000_000_000).saturating_add(time.tv_nsec.into())
        };
        let created_ns = (stat.stx_mask & StatxFlags::BTIME.bits() != 0).then(|| nanos(stat.stx_btime));

        Some(FileOrigin {
            inode: stat.stx_ino,
            created_ns,
            changed_ns: nanos(stat.stx_ctime),
            is_copy: created_ns.is_some_and(|created| nanos(stat.stx_mtime) < created),
        })
    }
}

/// An open directory, which stands for its file system. Linux reports a lost write once to each descriptor
/// that was open at the time, but to later ones only if it has not been reported yet.
#[derive(Debug)]
pub struct FileSystem {
    fd: OwnedFd,
    dir: Box<Path>,
}

impl FileSystem {
    fn open(dir: &Path) -> Result<Self, StorageError> {
        let fd = open_dir(dir).map_err(|errno| StorageError::new(Operation::Sync, dir, errno))?;
        Ok(Self { fd, dir: dir.into() })
    }

    /// Syncs the whole file system (`syncfs`). Blocks on disk I/O.
    ///
    /// Errors: a write to any of its files was lost since the last call. Linux before 5.17 misses some.
    pub fn sync(&self) -> Result<(), StorageError> {
        retry(|| fs::syncfs(&self.fd)).map_err(|errno| StorageError::new(Operation::Sync, &self.dir, errno))
    }
}

#[derive(Debug)]
struct PosixLock {
    _fd: OwnedFd,
}

impl DiskLock for PosixLock {}

#[derive(Debug)]
struct PosixFile {
    fd: OwnedFd,
    _open: Arc<()>,
    path: Box<Path>,
    mode: OpenMode,
    /// Readahead has been disabled for this file.
    is_readahead_disabled: AtomicBool,
}

impl PosixFile {
    fn failed(&self, operation: Operation, errno: Errno) -> StorageError {
        StorageError::new(operation, &self.path, errno)
    }

    fn read_through_cache(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        let mut done = 0;
        while done < buffer.len() {
            let rest = &mut buffer[done..];
            let read = retry(|| rustix::io::pread(&self.fd, &mut *rest, position + done as u64))
                .map_err(|errno| self.failed(Operation::Read, errno))?;
            if read == 0 {
                break;
            }
            done += read;
        }
        Ok(done)
    }

    /// Disables readahead. The thread that touches a page pays for it, up to the configured megabytes, which
    /// can stall a shard for 20 ms. Pages that are read ahead would also bypass verification
    /// (docs/design/recovery.md#verified-reads).
    fn disable_readahead(&self) {
        if !self.is_readahead_disabled.load(Ordering::Relaxed) {
            self.is_readahead_disabled.store(true, Ordering::Relaxed);
            // If the hint is unsupported, readahead stays enabled.
            let _ = fs::fadvise(&self.fd, 0, None, Advice::Random);
        }
    }
}

impl DiskFile for PosixFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        match self.mode {
            OpenMode::ReadOnce => self.read_once(buffer, position),
            OpenMode::ReadDirect => self.read_direct(buffer, position),
            _ => self.read_through_cache(buffer, position),
        }
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.disable_readahead();

        // A read with `NOWAIT` fails with `EAGAIN` if it would have to wait for the disk.
        let mut done = 0;
        while done < buffer.len() {
            let slice = &mut [IoSliceMut::new(&mut buffer[done..])];
            let at = position + done as u64;
            match retry(|| rustix::io::preadv2(&self.fd, slice, at, ReadWriteFlags::NOWAIT)) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(Errno::AGAIN) => return Ok(None),
                // The file system does not support non-blocking reads, so fall back to a blocking one.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    return Ok(Some(done + self.read_at(&mut buffer[done..], at)?));
                }
                Err(errno) => return Err(self.failed(Operation::Read, errno)),
            }
        }
        Ok(Some(done))
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let mut at = position;
        for slices in slices.chunks(SLICES_MAX) {
            let size: usize = slices.iter().map(|slice| slice.len()).sum();
            let written = retry(|| rustix::io::pwritev(&self.fd, slices, at))
                .map_err(|errno| self.failed(Operation::Write, errno))?;
            if written < size {
                self.write_rest(slices, at, written)?;
            }
            at += size as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        retry(|| fs::fdatasync(&self.fd)).map_err(|errno| self.failed(Operation::Sync, errno))
    }

    fn evict_clean_pages(&self, position: u64) {
        // The kernel keeps a folio that starts before the range.
        const FOLIO_SIZE_MAX: u64 = 2 << 20;
        // This fails only for files without a page cache.
        let _ = fs::fadvise(&self.fd, position - position % FOLIO_SIZE_MAX, None, Advice::DontNeed);
    }

    fn set_len(&self, size: u64) -> Result<(), StorageError> {
        retry(|| fs::ftruncate(&self.fd, size)).map_err(|errno| self.failed(Operation::SetLen, errno))
    }

    fn len(&self) -> Result<u64, StorageError> {
        let stat = fs::fstat(&self.fd).map_err(|errno| self.failed(Operation::Stat, errno))?;
        Ok(u64::try_from(stat.st_size).unwrap_or(0))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.fd.as_fd())
    }
}

impl PosixFile {
    /// Writes the remainder of a short write, which a signal, a full disk or a quota can cause. The next
    /// write reports the error, if any.
    fn write_rest(&self, slices: &[IoSlice<'_>], position: u64, mut skip: usize) -> Result<(), StorageError> {
        let mut at = position + skip as u64;
        for slice in slices {
            if skip >= slice.len() {
                skip -= slice.len();
                continue;
            }

            let mut rest = &slice[std::mem::take(&mut skip)..];
            while !rest.is_empty() {
                let written = retry(|| rustix::io::pwrite(&self.fd, rest, at))
                    .map_err(|errno| self.failed(Operation::Write, errno))?;
                if written == 0 {
                    return Err(self.failed(Operation::Write, Errno::NOSPC));
                }
                rest = &rest[written..];
                at += written as u64;
            }
        }
        Ok(())
    }
}

fn open_dir(path: &Path) -> Result<OwnedFd, Errno> {
    open(path, OFlags::RDONLY | OFlags::DIRECTORY)
}

/// Opens a file, and closes idle segment files if there is no descriptor left for it.
fn open(path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    loop {
        match retry(|| fs::open(path, flags | OFlags::CLOEXEC, Mode::from_raw_mode(0o644))) {
            Err(Errno::MFILE | Errno::NFILE) if OPEN_FILES.reclaim() => {}
            result => return result,
        }
    }
}

/// Makes a system call, repeats it if a signal interrupts it, and reports the progress of the thread.
fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    loop {
        match call() {
            Err(Errno::INTR) => {}
            result => {
                DiskProgress::report();
                return result;
            }
        }
    }
}

fn to_i64(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, kind: EntryKind) -> Entry {
        Entry { name: name.into(), kind }
    }

    #[test]
    fn files_are_written_read_and_truncated() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("a");
        let file = PosixDisk.open(&path, OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(b"hello "), IoSlice::new(b""), IoSlice::new(b"world")], 2).unwrap();
        file.sync_data().unwrap();
        let mut buffer = [0xff; 16];
        assert_eq!(file.read_at(&mut buffer, 0).unwrap(), 13);
        assert_eq!(&buffer[..13], b"\0\0hello world");
        assert_eq!(file.read_cached_at(&mut buffer, 8).unwrap(), Some(5));
        file.set_len(4).unwrap();
        assert_eq!((file.len().unwrap(), file.read_at(&mut buffer, 4).unwrap()), (4, 0));
        assert_eq!(PosixDisk.stat(&path).unwrap().map(|stat| stat.size), Some(4));
        assert!(file.as_fd().is_some());
    }

    #[test]
    fn cached_read_disables_readahead() {
        let scratch = tempfile::tempdir().unwrap();
        let file = PosixDisk.open(&scratch.path().join("a"), OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(&[1; 1 << 20])], 0).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.read_cached_at(&mut [0], 0).unwrap(), Some(1));
        fs::fadvise(file.as_fd().unwrap(), 0, None, Advice::DontNeed).unwrap();
        // Count the bytes read instead of probing the cache: a probe starts a read, which a fast disk
        // completes before the probe returns.
        let fetched = || -> u64 {
            let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            let count = counts.lines().find_map(|line| line.strip_prefix("read_bytes: "));
            count.map_or(0, |bytes| bytes.parse().unwrap())
        };
        // Warm up, because the counting code itself may have to be paged in.
        fetched();
        let before = fetched();
        file.read_at(&mut [0; 4096], 0).unwrap();
        // The count stays 0 on an in-memory file system, or without I/O accounting.
        let bytes = fetched() - before;
        assert!(bytes <= 4096, "{bytes} bytes came from the disk for one page");
    }

    #[test]
    fn write_of_more_than_iov_max_slices_succeeds() {
        let scratch = tempfile::tempdir().unwrap();
        let file = PosixDisk.open(&scratch.path().join("a"), OpenMode::Create).unwrap();
        let slices = vec![IoSlice::new(b"ab"); 3000];
        file.write_at(&slices, 0).unwrap();
        assert_eq!(file.len().unwrap(), 6000);
    }

    #[test]
    fn names_are_listed_renamed_and_removed() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        PosixDisk.open(&dir.join("b"), OpenMode::Create).unwrap();
        PosixDisk.create_dir_all(&dir.join("d/e")).unwrap();
        PosixDisk.create_dir_all(&dir.join("d/e")).unwrap();
        PosixDisk.rename(&dir.join("b"), &dir.join("c")).unwrap();
        PosixDisk.sync_dir(dir).unwrap();
        assert_eq!(
            PosixDisk.list(dir).unwrap(),
            [entry("c", EntryKind::File), entry("d", EntryKind::Directory)]
        );
        assert!(PosixDisk.remove_file(&dir.join("c")).unwrap());
        assert!(!PosixDisk.remove_file(&dir.join("c")).unwrap());
        assert!(PosixDisk.remove_dir_all(&dir.join("d")).unwrap());
        assert!(!PosixDisk.remove_dir_all(&dir.join("d")).unwrap());
        assert_eq!(PosixDisk.stat(&dir.join("c")).unwrap(), None);
        let missing = PosixDisk.open(&dir.join("c"), OpenMode::ReadOnly).unwrap_err();
        assert!(missing.is_not_found());
        assert!(PosixDisk.space(dir).unwrap().usable > 0);
    }

    #[test]
    fn lock_is_exclusive_until_dropped() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join(".lock");
        let lock = PosixDisk.lock(&path).unwrap().unwrap();
        assert!(PosixDisk.lock(&path).unwrap().is_none());
        drop(lock);
        assert!(PosixDisk.lock(&path).unwrap().is_some());
    }

    #[test]
    fn replace_file_leaves_no_temporary_file() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("checkpoint");
        super::super::replace_file(&PosixDisk, &path, b"old and long").unwrap();
        super::super::replace_file(&PosixDisk, &path, b"new").unwrap();
        assert_eq!(super::super::read_file(&PosixDisk, &path, 100).unwrap().as_deref(), Some(&b"new"[..]));
        assert_eq!(PosixDisk.list(scratch.path()).unwrap(), [entry("checkpoint", EntryKind::File)]);
        assert!(super::super::read_file(&PosixDisk, &path, 2).is_err());
    }
}
