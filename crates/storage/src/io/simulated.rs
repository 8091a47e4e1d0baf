//! An in-memory file system that tracks which data is synced and can simulate crashes.
//!
//! Operations are numbered from 1. A test runs a workload once to count them, and then again with a power
//! loss at each one: [`SimulatedDisk::lose_power_at`], then [`SimulatedDisk::crash`]. Synced data always
//! survives, and a [`CrashMode`] determines how much unsynced data does.
//!
//! As in POSIX, syncing a directory persists its entries, and syncing a file persists its bytes and length. A
//! synced file in an unsynced directory can be lost.

mod crash;
mod faults;
mod space;
mod state;
mod sync_guard;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::time::Timestamp;

use super::{
    Disk, DiskFile, DiskLock, DiskSpace, Entry, FileOrigin, FileStat, OpenFiles, OpenMode, Operation,
    StorageError,
};
pub use faults::{CrashMode, Fault, FaultKind};
pub use space::Volume;
use state::{InodeId, State};
pub use sync_guard::SyncGuard;

/// An in-memory file system. Clones share their state.
#[derive(Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
    files: Arc<OpenFiles>,
    /// Number of [`SyncGuard`]s that exist.
    sync_guard_count: Arc<AtomicUsize>,
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedDisk").finish_non_exhaustive()
    }
}

impl SimulatedDisk {
    /// Creates an empty disk. The same seed and the same operations give the same crashes.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::of(State::new(seed))
    }

    fn of(state: State) -> Self {
        Self { state: Arc::new(Mutex::new(state)), files: Arc::default(), sync_guard_count: Arc::default() }
    }

    /// Returns a synced copy of all files as a reader sees them, without faults. With `created_ns`, the files
    /// are copied one by one at that time. Without, the copy is a snapshot of the device, which is mounted
    /// again.
    #[must_use]
    pub fn copy(&self, created_ns: Option<i64>) -> Self {
        let mut state = self.state().clone();
        state.sync_all();
        state.crash(if created_ns.is_some() { CrashMode::ProcessKill } else { CrashMode::LoseUnsynced });
        state.set_capacity(u64::MAX);
        state.created_ns = created_ns.unwrap_or(state.created_ns);
        Self::of(state)
    }

    /// Returns this disk as a trait object.
    #[must_use]
    pub fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    /// Returns the number of open files.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.files.count()
    }

    /// Returns the number of operations so far, including reads and lookups.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state().faults.operations()
    }

    /// Returns the number of syncs so far: of files, of directories and of the whole disk.
    #[must_use]
    pub fn sync_count(&self) -> u64 {
        self.state().faults.sync_count()
    }

    /// Fails the operation with this number and all later ones. If it is a write, its first `torn` bytes
    /// reach the page cache.
    pub fn lose_power_at(&self, operation: u64, torn: usize) {
        self.state().faults.lose_power_at(operation, torn);
    }

    /// Crashes and restarts the machine. Open files become invalid, injected faults are cleared, synced data
    /// survives, and `mode` determines how much unsynced data does.
    pub fn crash(&self, mode: CrashMode) {
        self.state().crash(mode);
    }

    /// Mounts the file system again, as a new container does. Nothing is lost, but the lifetime changes.
    pub fn remount(&self) {
        self.state().losses += 1;
    }

    /// Starts keeping a copy of the disk before every mutating operation, for [`Self::take_forks`].
    pub fn record_forks(&self) {
        self.state().forks = Some(Vec::new());
    }

    /// Returns the copies kept since [`Self::record_forks`]. They let a test run its workload once and then
    /// examine a crash at every operation.
    #[must_use]
    pub fn take_forks(&self) -> Vec<DiskFork> {
        self.state().forks.take().unwrap_or_default()
    }

    /// Schedules a [`Fault`].
    pub fn inject(&self, fault: Fault) {
        self.state().faults.inject(fault);
    }

    /// Returns `true` if any injected fault has not triggered yet.
    #[must_use]
    pub fn has_faults(&self) -> bool {
        self.state().faults.has_any()
    }

    /// Returns `true` if an operation has failed since the last restart, due to an injected fault or a full
    /// disk, or if lost writes are not reported yet. The process may notice the failure only later.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        let state = self.state();
        state.faults.has_failed() || state.has_lost_writes
    }

    /// Returns `true` if the sync of a directory has failed since the last power loss.
    #[must_use]
    pub fn has_lost_entries(&self) -> bool {
        self.state().has_lost_entries
    }

    /// Clears the injected faults that have not triggered, and returns their number.
    pub fn clear_faults(&self) -> usize {
        self.state().faults.clear()
    }

    /// Limits the total size of all files. A write beyond the limit stores what fits and fails with
    /// `StorageFull`.
    pub fn set_capacity(&self, bytes: u64) {
        self.state().set_capacity(bytes);
    }

    /// Gives `dir` a file system of its own, or changes its size. A limit of [`Self::set_capacity`] applies
    /// as well, and [`Disk::space`] then reports that one.
    pub fn mount(&self, dir: &Path, volume: Volume) {
        self.state().mount(dir, volume);
    }

    /// Returns the space of the [`Volume`] that contains `path`, if any. Does not count as an operation.
    #[must_use]
    pub fn volume_space(&self, path: &Path) -> Option<DiskSpace> {
        self.state().volume_space(path)
    }

    /// Returns the size in bytes of a file, or of all files below a directory. Does not count as an
    /// operation.
    #[must_use]
    pub fn size_of(&self, path: &Path) -> u64 {
        self.state().size_of(path)
    }

    /// Returns the total size of all files in bytes.
    #[must_use]
    pub fn space_used(&self) -> u64 {
        self.state().used()
    }

    /// Sets the modification time for later writes.
    pub fn set_time(&self, now: Timestamp) {
        self.state().now = now;
    }

    /// Drops the page cache, so that [`DiskFile::read_cached_at`] misses until the data has been read.
    pub fn evict(&self) {
        self.state().evict();
    }

    /// Evicts the page of a file that contains `position`. Panics if the file does not exist.
    pub fn evict_page(&self, path: &Path, position: u64) {
        self.state().evict_page(path, position);
    }

    /// Modifies a file directly, on disk and in the page cache, to simulate a bit flip, a misdirected write
    /// or a lost tail. Panics if the file does not exist.
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        self.state().corrupt(path, change);
    }

    /// Like [`Self::corrupt`] for a synced file, but the page cache keeps the intact bytes.
    pub fn corrupt_below_cache(&self, path: &Path, change: impl FnOnce(&mut [u8])) {
        self.state().corrupt_below_cache(path, change);
    }

    /// Flips one bit of a file, counted from 0, as [`Self::corrupt`] does.
    pub fn flip_bit(&self, path: &Path, bit: u64) {
        self.corrupt(path, |bytes| {
            let index = usize::try_from(bit / 8).expect("the position fits `usize`");
            bytes[index] ^= 1 << (bit % 8);
        });
    }

    /// Returns the bytes of a file as a reader sees them, or `None` if it does not exist. Does not count as
    /// an operation.
    #[must_use]
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        self.state().contents(path)
    }

    /// Returns the names in a directory, or none if it does not exist. Does not count as an operation.
    #[must_use]
    pub fn names(&self, dir: &Path) -> Vec<String> {
        self.state().list(dir).unwrap_or_default().into_iter().map(|entry| entry.name).collect()
    }

    /// Returns the durable files of a directory with their durable bytes. Does not count as an operation.
    #[must_use]
    pub fn synced_files(&self, dir: &Path) -> BTreeMap<String, Vec<u8>> {
        self.state().synced_files(dir)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore poisoning, so that a second panic does not hide the test's original one.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Performs one numbered operation: calls `call`, unless a fault or a power loss makes the operation
    /// fail.
    fn run<T>(
        &self,
        operation: Operation,
        path: &Path,
        call: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        self.assert_allowed(operation, path);
        let mut state = self.state();
        state.fork(operation, None);
        state
            .faults
            .begin(operation)
            .and_then(|()| call(&mut state))
            .map_err(|error| StorageError::new(operation, path, error))
    }
}

impl Disk for SimulatedDisk {
    fn files(&self) -> &OpenFiles {
        &self.files
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        let (inode, boot) =
            self.run(Operation::Open, path, |state| Ok((state.open(path, mode)?, state.boot)))?;
        let open = self.files.register();
        Ok(Arc::new(SimulatedFile { disk: self.clone(), _open: open, inode, boot, mode, path: path.into() }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        self.run(Operation::CreateDir, path, |state| state.create_dir_all(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        self.run(Operation::Rename, from, |state| state.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        self.run(Operation::Remove, path, |state| state.remove(path, false))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        self.run(Operation::Remove, path, |state| state.remove(path, true))
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        self.run(Operation::List, dir, |state| state.list(dir))
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        self.run(Operation::Stat, path, |state| Ok(state.stat(path)))
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        self.run(Operation::SetTime, path, |state| state.set_modified(path, modified))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), StorageError> {
        let result = self.run(Operation::SyncDir, dir, |state| state.sync_dir(dir));
        if result.is_err() {
            self.state().forget_dir(dir);
        }
        result
    }

    fn sync_all(&self, dir: &Path) -> Result<(), StorageError> {
        self.run(Operation::Sync, dir, |state| {
            state.sync_all();
            // As on Linux, the loss of any file's writes is reported once.
            if std::mem::take(&mut state.has_lost_writes) {
                state.faults.set_failed(true);
                return Err(io::Error::other("an earlier write to the file system was lost"));
            }
            Ok(())
        })
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        let boot = self.run(Operation::Lock, path, |state| {
            state.open(path, OpenMode::Create)?;
            Ok(state.locks.insert(path.to_path_buf()).then_some(state.boot))
        })?;
        Ok(boot.map(|boot| {
            let lock: Box<dyn DiskLock> =
                Box::new(SimulatedLock { disk: self.clone(), boot, path: path.into() });
            lock
        }))
    }

    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError> {
        self.run(Operation::Stat, dir, |state| Ok(state.space(dir)))
    }

    fn lifetime(&self, _dir: &Path) -> Option<String> {
        Some(self.state().losses.to_string())
    }

    fn origin(&self, path: &Path) -> Option<FileOrigin> {
        self.state().origin(path)
    }
}

/// A copy of a disk from before an operation.
#[derive(Clone, Debug)]
pub struct DiskFork {
    /// Number of the operation.
    pub operation: u64,
    state: State,
    /// The file, the bytes and the position of the operation, if it is a write.
    write: Option<(InodeId, Vec<u8>, u64)>,
}

impl DiskFork {
    /// Returns the size in bytes of the interrupted write, or `None` if the operation is not a write.
    #[must_use]
    pub fn write_size(&self) -> Option<usize> {
        self.write.as_ref().map(|(_, bytes, _)| bytes.len())
    }

    /// Returns the disk after a crash in which the first `torn` bytes of the interrupted write reached the
    /// page cache.
    #[must_use]
    pub fn crash(&self, torn: usize, mode: CrashMode, seed: u64) -> SimulatedDisk {
        let mut state = self.state.clone();
        if let Some((inode, bytes, position)) = &self.write {
            state.write_torn(*inode, &bytes[..torn.min(bytes.len())], *position);
        }
        state.reseed(seed);
        state.crash(mode);
        SimulatedDisk::of(state)
    }
}

#[derive(Debug)]
struct SimulatedLock {
    disk: SimulatedDisk,
    boot: u32,
    path: Box<Path>,
}

impl DiskLock for SimulatedLock {}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.boot == self.boot {
            state.locks.remove(&*self.path);
        }
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    _open: Arc<()>,
    inode: InodeId,
    boot: u32,
    mode: OpenMode,
    path: Box<Path>,
}

impl SimulatedFile {
    fn run<T>(
        &self,
        operation: Operation,
        call: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        self.disk.run(operation, &self.path, |state| {
            if state.boot != self.boot {
                return Err(io::Error::other("the file was open when the machine crashed"));
            }
            if self.mode.is_read_only() && matches!(operation, Operation::Write | Operation::SetLen) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            call(state)
        })
    }
}

impl DiskFile for SimulatedFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> Result<usize, StorageError> {
        self.run(Operation::Read, |state| match self.mode {
            OpenMode::ReadOnce | OpenMode::ReadDirect => {
                Ok(state.read_uncached(self.inode, self.mode, buffer, position))
            }
            _ => Ok(state.read(self.inode, buffer, position)),
        })
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> Result<Option<usize>, StorageError> {
        self.run(Operation::Read, |state| {
            let is_cached = state.is_cached(self.inode, position, buffer.len());
            Ok(is_cached.then(|| state.read(self.inode, buffer, position)))
        })
    }

    fn write_at(&self, slices: &[IoSlice<'_>], position: u64) -> Result<(), StorageError> {
        let bytes: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        self.disk.state().fork(Operation::Write, Some((self.inode, &bytes, position)));
        let result = self.run(Operation::Write, |state| state.write(self.inode, &bytes, position));

        // A failed write may still have put a prefix of its bytes into the page cache.
        if result.is_err() {
            let mut state = self.disk.state();
            let torn = state.faults.take_torn();
            if state.boot == self.boot {
                state.write_torn(self.inode, &bytes[..torn.min(bytes.len())], position);
            }
        }
        result
    }

    fn sync_data(&self) -> Result<(), StorageError> {
        let result = self.run(Operation::Sync, |state| {
            state.sync_file(self.inode);
            Ok(())
        });

        if result.is_err() {
            self.disk.state().forget_file(self.inode);
        }
        result
    }

    fn evict_clean_pages(&self, position: u64) {
        let mut state = self.disk.state();
        if state.boot == self.boot {
            state.file(self.inode).reveal_dropped_writes(position);
        }
    }

    fn set_len(&self, size: u64) -> Result<(), StorageError> {
        self.run(Operation::SetLen, |state| state.set_len(self.inode, size))
    }

    fn len(&self) -> Result<u64, StorageError> {
        self.run(Operation::Stat, |state| Ok(state.len(self.inode)))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
