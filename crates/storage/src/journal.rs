//! The journal of a log directory, which makes small appends to many logs durable with one sync.
//!
//! An append goes to its segment, in the page cache. To flush it, a *commit* copies the new batches of any
//! number of logs to the journal, and syncs only that. A *trim* later syncs the file system, after which the
//! copies are not needed. After a power loss, opening a log appends the batches that its segments lack.
//!
//! ```text
//!   orders-0 ──┬─ new batches ─┐                      active file   [commit][commit][commit]
//!   orders-1 ──┼─ new batches ─┼─► commit, 1 sync ─►     ▼ full
//!   clicks-7 ──┴─ new batches ─┘                      trim: sync the file system, and reuse the file
//! ```
//!
//! All shards share a [`Journal`], but only their jobs use its lock. Commits that arrive during a sync share
//! the next one. Apache Kafka ignores the files, and a clean shutdown removes them.
//!
//! Source: docs/design/durability.md#journal.

mod format;
mod recovery;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::error::{Operation, StorageError};
use crate::io::Disk;
use crate::io::posix::FileSystem;
use crate::layout::JournalFileName;
use crate::log::{Flushed, JournalTicket};
pub(crate) use format::Entry;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
pub use recovery::{CorruptCommit, JournalContents, JournaledBatches, remove_files};
use writer::JournalFile;

/// A full file that cannot be replaced yet, because the previous one is not trimmed, grows to at most this
/// multiple of its size. Commits are then declined.
const OVERRUN_FACTOR: u64 = 4;

/// Limit of the size from which a file is full, as a divisor of the size of its file system: 64 means 1/64.
const DISK_DIVISOR: u64 = 64;

/// The journal of one log directory.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// `None` unless the disk is a real file system.
    file_system: Option<FileSystem>,
    /// Size in bytes from which a file is full.
    file_size: u64,
    /// Never held during disk I/O.
    state: Mutex<State>,
    /// Notified when a write has ended.
    written: Condvar,
    /// Set if a trim has work and none is running. It lets a shard check without taking the lock.
    is_trim_due: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The commits that wait for the next write.
    group: Group,
    /// Set while one thread writes a group. That thread has taken `active`.
    is_writing: bool,
    /// The file to which commits are appended. `None` before the first write, and during a write.
    active: Option<JournalFile>,
    /// A full file, until a trim takes it.
    full: Option<JournalFile>,
    /// A trimmed file, which follows `active`.
    spare: Option<JournalFile>,
    /// Set from the time a file is full until it is the spare. No third file is created meanwhile.
    awaits_spare: bool,
    /// Set while a thread runs [`Journal::trim`].
    is_trimming: bool,
    /// The generation in the name of the next file that is created or reused.
    next_generation: u64,
    /// The files of earlier processes. They are removed once `unreplayed` is empty.
    inherited: Vec<JournalFileName>,
    /// The batches in `inherited`, by directory name, of the logs that have not been opened yet.
    unreplayed: BTreeMap<String, Arc<JournaledBatches>>,
    /// The error after which nothing more is written: a failed sync is never retried.
    failure: Option<Failure>,
}

/// Commits that share one write and one sync.
#[derive(Debug, Default)]
struct Group {
    /// The encoded entries of each commit.
    parts: Vec<Vec<u8>>,
    /// Set if the directory of a log may not be durable yet.
    has_new_log: bool,
    /// The result that all commits of the group share, once it is written. `Ok(false)` if it was declined.
    outcome: Arc<OnceLock<Result<bool, Failure>>>,
}

/// A copy of a [`StorageError`] that several commits return.
#[derive(Clone, Debug)]
struct Failure(Arc<StorageError>);

impl From<Failure> for StorageError {
    fn from(Failure(error): Failure) -> Self {
        Self::new(error.operation, &error.path, io::Error::other(error.source.to_string()))
    }
}

impl Journal {
    /// Creates the journal of the log directory `dir`, in which earlier processes have left `contents`. It
    /// creates no file before the first commit. `file_size` is in bytes; the journal has up to two files.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, file_size: u64, contents: JournalContents) -> Self {
        let file_size_max = disk.space(dir).map_or(u64::MAX, |space| space.total / DISK_DIVISOR);
        let state = State {
            next_generation: contents.files.last().map_or(0, |name| name.generation + 1),
            inherited: contents.files,
            unreplayed: contents
                .logs
                .into_iter()
                .map(|(name, batches)| (name, Arc::new(batches)))
                .collect_map(),
            ..State::default()
        };

        Self {
            file_system: disk.open_file_system(dir),
            disk,
            dir: dir.to_path_buf(),
            file_size: file_size.min(file_size_max).max(format::BLOCK_SIZE as u64),
            is_trim_due: AtomicBool::new(state.needs_trim()),
            state: Mutex::new(state),
            written: Condvar::new(),
        }
    }

    /// Returns the log directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the batches to replay when the log in the directory `name` is opened, if there are any.
    #[must_use]
    pub fn unreplayed(&self, name: &str) -> Option<Arc<JournaledBatches>> {
        self.lock().unreplayed.get(name).cloned()
    }

    /// Records that the log in the directory `name` has been opened or deleted. The files of earlier
    /// processes are kept until every log with batches in them has been opened or deleted.
    pub fn mark_replayed(&self, name: &str) {
        let mut state = self.lock();
        state.unreplayed.remove(name);
        self.update_trim_due(&state);
    }

    /// Makes the batches of `tickets` durable with one sync, and returns the result for each ticket in order.
    /// `None` means that the ticket was declined, for example on a full disk, and that its log needs a
    /// [`FlushTicket`](crate::log::FlushTicket). `salt` must be random and unknown to clients. Blocks on disk
    /// I/O.
    ///
    /// Errors: the disk failed. The error is never transient.
    pub fn commit(
        &self,
        tickets: Vec<JournalTicket>,
        salt: u64,
    ) -> Result<Vec<Option<Flushed>>, StorageError> {
        let mut entries = Vec::with_capacity(tickets.iter().map(JournalTicket::encoded_size).sum());
        let has_new_log = tickets.iter().any(JournalTicket::is_new_log);

        let flushed = tickets.into_iter().map(|ticket| ticket.encode(&mut entries));
        let mut flushed = flushed.collect::<Result<Vec<_>, _>>()?;

        if !entries.is_empty() {
            let is_written = self.write_in_group(entries, has_new_log, salt)?;
            if !is_written {
                flushed.fill_with(|| None);
            }
        }

        Ok(flushed)
    }

    /// Returns `true` if the caller must now run [`Self::trim`]. Only one caller gets `true` for each trim.
    #[must_use]
    pub fn claim_trim(&self) -> bool {
        self.is_trim_due.load(Ordering::Relaxed) && self.is_trim_due.swap(false, Ordering::Relaxed)
    }

    /// Syncs the file system, and then reuses or removes the files whose entries that has made obsolete.
    /// Every entry is a copy of bytes that were written to a segment before, so the logs need not take part.
    /// `salt` is as for [`Self::commit`]. Blocks on disk I/O, for as long as the file system has dirty data.
    ///
    /// Errors: the disk failed. After a transient error, [`Self::claim_trim`] returns `true` again.
    pub fn trim(&self, salt: u64) -> Result<(), StorageError> {
        let mut state = self.lock();
        if !state.needs_trim() {
            return Ok(());
        }

        // Take the files out of the state, so that the lock is not held during the disk I/O.
        state.is_trimming = true;
        let mut full = state.full.take();
        let mut obsolete = Vec::new();
        if state.unreplayed.is_empty() {
            std::mem::swap(&mut obsolete, &mut state.inherited);
        }
        let name = JournalFileName { generation: state.next_generation, salt };
        if full.is_some() {
            state.next_generation += 1;
        }
        drop(state);

        let result = self.sync_and_reuse(full.as_mut(), name, &mut obsolete);

        // Return the files. After an error, those that were not removed or reused wait for the next trim.
        let mut state = self.lock();
        state.is_trimming = false;
        state.inherited.append(&mut obsolete);
        match full {
            Some(file) if file.is_empty() => {
                state.spare = Some(file);
                state.awaits_spare = false;
            }
            Some(file) => state.full = Some(file),
            None => {}
        }

        let result =
            result.map_err(|error| if error.is_transient() { error } else { state.fail(error).into() });
        self.update_trim_due(&state);
        result
    }

    /// Does the disk I/O of a trim. Takes the files that it has removed out of `obsolete`.
    fn sync_and_reuse(
        &self,
        full: Option<&mut JournalFile>,
        name: JournalFileName,
        obsolete: &mut Vec<JournalFileName>,
    ) -> Result<(), StorageError> {
        match &self.file_system {
            Some(file_system) => file_system.sync()?,
            None => self.disk.sync_all(&self.dir)?,
        }

        while let Some(last) = obsolete.last() {
            self.disk.remove_file(&last.in_dir(&self.dir))?;
            obsolete.pop();
        }

        match full {
            Some(file) => file.reuse(&*self.disk, &self.dir, name),
            None => Ok(()),
        }
    }

    /// Adds `entries` to the next group, and waits until that is synced. The first thread to find no write in
    /// progress writes the group for all. Returns `false` if the group was declined.
    fn write_in_group(&self, entries: Vec<u8>, has_new_log: bool, salt: u64) -> Result<bool, StorageError> {
        let mut state = self.lock();
        state.group.parts.push(entries);
        state.group.has_new_log |= has_new_log;
        let outcome = Arc::clone(&state.group.outcome);

        // Wait until another thread has written this group, or until no write is in progress.
        let is_waiting = |state: &mut State| state.is_writing && outcome.get().is_none();
        let mut state = self.written.wait_while(state, is_waiting).unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = outcome.get() {
            return outcome.clone().map_err(StorageError::from);
        }

        // No other thread has taken the group, so this one writes it.
        let group = std::mem::take(&mut state.group);
        let result = match state.failure.clone() {
            Some(failure) => Err(failure),
            None => {
                let file = self.take_writable(&mut state, salt);
                state.is_writing = true;
                drop(state);
                let (file, result) = self.write(file, &group);
                state = self.lock();
                state.active = Some(file);
                state.is_writing = false;
                result.map_err(|error| state.fail(error))
            }
        };

        let result = outcome.get_or_init(|| result).clone();
        drop(state);
        self.written.notify_all();
        result.map_err(StorageError::from)
    }

    /// Takes the file for the next write: the active one, or its successor if that is full and has one.
    fn take_writable(&self, state: &mut State, salt: u64) -> JournalFile {
        // A full file stays active while the previous one is not trimmed, because there are at most two.
        if let Some(file) = state.active.take_if(|file| file.size() < self.file_size || state.awaits_spare) {
            return file;
        }

        let mut next = state.spare.take().unwrap_or_else(|| {
            let name = JournalFileName { generation: state.next_generation, salt };
            state.next_generation += 1;
            JournalFile::new(name, self.file_size)
        });

        if let Some(full) = state.active.take() {
            next.follow(&full);
            state.full = Some(full);
            state.awaits_spare = true;
            self.update_trim_due(state);
        }
        next
    }

    /// Writes and syncs a group. The result is `false` if the journal has no space for it.
    fn write(&self, mut file: JournalFile, group: &Group) -> (JournalFile, Result<bool, StorageError>) {
        if file.size() >= self.file_size.saturating_mul(OVERRUN_FACTOR) {
            return (file, Ok(false));
        }

        let result = match file.append(&*self.disk, &self.dir, &group.parts, group.has_new_log) {
            Ok(()) => Ok(true),

            // Any other transient error only declines the group, but a failed sync is never retried.
            Err(error) if error.is_transient() && error.operation != Operation::Sync => Ok(false),
            Err(error) => Err(error),
        };
        (file, result)
    }

    fn update_trim_due(&self, state: &State) {
        self.is_trim_due.store(state.needs_trim(), Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn needs_trim(&self) -> bool {
        let has_work = self.full.is_some() || (!self.inherited.is_empty() && self.unreplayed.is_empty());
        has_work && !self.is_trimming && self.failure.is_none()
    }

    /// Records the journal's failure, and returns it. The first error is kept.
    fn fail(&mut self, error: StorageError) -> Failure {
        reach("the journal fails");
        self.failure.get_or_insert(Failure(Arc::new(error))).clone()
    }
}
