//! Reading the journal files that earlier processes have left.
//!
//! A commit is written only after the previous one is synced. So an invalid commit at the end of a file is a
//! torn write that nothing was acknowledged for, and one that a valid commit follows is corruption. That
//! commit may be in the next file.

use std::collections::BTreeMap;
use std::fmt;
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::record::batches;
use ottla_protocol::types::{Offset, TopicId};

use super::format::{BLOCK_SIZE, Entry, Predecessor, commit_header, commit_size, parse_commit};
use crate::error::StorageError;
use crate::io::{Disk, OpenMode, read_file};
use crate::layout::JournalFileName;
use crate::leader_epochs::EpochEntry;
use crate::repair::{back_up, backup_path};

/// The contents of a log directory's journal files.
#[derive(Debug, Default)]
pub struct JournalContents {
    /// The files, oldest first.
    pub files: Vec<JournalFileName>,
    /// The batches of each log, by the name of its directory.
    pub logs: BTreeMap<String, JournaledBatches>,
    /// The batches of the topics that had such a name earlier, by the name and the topic's id. One may be in
    /// the trash.
    pub of_other_topics: BTreeMap<(String, TopicId), JournaledBatches>,
    /// The topic of the last commit for each name.
    pub last_topic_ids: BTreeMap<String, TopicId>,
    /// The corrupt commits. `logs` lacks their batches, so a broker must not start while there is one.
    pub corruption: Vec<CorruptCommit>,
}

/// A byte range of a journal file that holds no valid commit, although a later one is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptCommit {
    /// The journal file.
    pub path: PathBuf,
    /// Position of the first corrupt block.
    pub from: u64,
    /// Position of the next valid commit, or the end of the file's commits.
    pub to: u64,
    salt: u64,
}

/// The batches that a journal holds for one log. Some may have been truncated or deleted since.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct JournaledBatches {
    /// In offset order, without overlaps, and all of one topic id.
    entries: Vec<(Entry, Vec<u8>)>,
}

impl JournalContents {
    /// Reads the journal files in the log directory `dir`. Blocks on disk I/O.
    ///
    /// Errors: the disk fails, or a commit has a valid checksum but an unknown format.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, StorageError> {
        let mut contents = Self { files: list_files(disk, dir)?, ..Self::default() };

        let mut valid_sizes = BTreeMap::new();
        for name in contents.files.clone() {
            let path = name.in_dir(dir);
            let bytes = read_file(disk, &path, u64::MAX)?.unwrap_or_default();
            let (previous, valid_size) = contents.add_file(&path, name.salt, &bytes)?;

            // An invalid commit at the end of a file looks like a torn write. But the next file records the
            // size up to which its predecessor was synced, so valid commits that end earlier prove
            // corruption.
            if let Some((path, from)) = valid_sizes.remove(&previous.salt)
                && from < previous.size
            {
                contents.corruption.push(CorruptCommit {
                    path,
                    from,
                    to: previous.size,
                    salt: previous.salt,
                });
            }
            valid_sizes.insert(name.salt, (path, valid_size));
        }

        for (name, batches) in &contents.logs {
            contents.last_topic_ids.insert(name.clone(), batches.topic_id());
        }
        Ok(contents)
    }

    /// Adds the commits of a file. Returns its predecessor, and the position at which its last commit ends.
    fn add_file(&mut self, path: &Path, salt: u64, bytes: &[u8]) -> Result<(Predecessor, u64), StorageError> {
        let mut position = 0;
        let mut valid_end = 0;
        let mut predecessor = Predecessor::default();

        while position < bytes.len() {
            let Some((previous, mut entries)) = parse_commit(salt, &bytes[position..]) else {
                // Every commit starts at a block. The search goes on, because a later valid commit proves
                // that this block is corrupt.
                position += BLOCK_SIZE;
                continue;
            };
            if position > valid_end {
                let from = valid_end as u64;
                let to = position as u64;
                self.corruption.push(CorruptCommit { path: path.to_path_buf(), from, to, salt });
            }

            // The empty commits that a repair has written name no predecessor.
            if previous.size > 0 {
                predecessor = previous;
            }

            valid_end = position + commit_size(entries.len());
            while !entries.is_empty() {
                let (name, entry, batches) = Entry::decode(&mut entries).ok_or_else(|| {
                    StorageError::invalid_data(path, format!("malformed commit at position {position}"))
                })?;
                self.switch_topic(name, entry.topic_id);
                self.logs.entry(name.to_owned()).or_default().push(entry, batches);
            }
            position = valid_end;
        }
        Ok((predecessor, valid_end as u64))
    }

    /// Makes the batches of the topic `id`, if there are any, those of the directory `name` in `logs`.
    pub fn switch_topic(&mut self, name: &str, id: TopicId) {
        if self.logs.get(name).is_some_and(|batches| batches.topic_id() == id) {
            return;
        }

        if let Some(other) = self.logs.remove(name) {
            self.of_other_topics.insert((name.to_owned(), other.topic_id()), other);
        }
        if let Some(batches) = self.of_other_topics.remove(&(name.to_owned(), id)) {
            self.logs.insert(name.to_owned(), batches);
        }
    }
}

impl CorruptCommit {
    /// Overwrites the range with empty commits, and so gives up the batches that it held. A copy of the file
    /// is kept with the suffix `.corrupt`. Blocks on disk I/O.
    pub fn discard(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        // The repair of another range may have made the copy, and changed the file since.
        if !disk.exists(&backup_path(&self.path))? {
            back_up(disk, &self.path)?;
        }

        let file = disk.open(&self.path, OpenMode::Existing)?;
        let empty = commit_header(self.salt, Predecessor::default(), &[]);
        for position in (self.from..self.to).step_by(BLOCK_SIZE) {
            file.write_at(&[IoSlice::new(&empty)], position)?;
        }
        file.sync_data()
    }
}

impl From<&CorruptCommit> for StorageError {
    fn from(CorruptCommit { path, from, to, .. }: &CorruptCommit) -> Self {
        let reason = format!(
            "the journal is corrupt from position {from} to {to}, and may have held acknowledged records there; run `ottla doctor` on the log directory"
        );
        Self::invalid_data(path, reason)
    }
}

impl JournaledBatches {
    /// Returns the id of the topic that the log belonged to, or [`TopicId::ZERO`] if it had none.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.entries.last().map_or(TopicId::ZERO, |(entry, _)| entry.topic_id)
    }

    /// Returns the offset below which the segments themselves are durable, given that segments and journal
    /// together are durable below `recovery_point`.
    ///
    /// Offsets are missing between entries, or after the last one, only where a flush or a trim has synced
    /// the segments up to there. So only the last run of adjacent entries can hold the only copy of a batch.
    #[must_use]
    pub fn segments_synced_to(&self, recovery_point: Offset) -> Offset {
        let reaches_recovery_point = self.entries.last().is_some_and(|(last, _)| last.end >= recovery_point);
        if reaches_recovery_point && let Some((from, _)) = self.last_run() {
            return from.min(recovery_point);
        }
        recovery_point
    }

    /// Returns the offset at which the last run of adjacent entries begins, and the size of its batches in
    /// bytes.
    pub(crate) fn last_run(&self) -> Option<(Offset, usize)> {
        let run = self.entries.chunk_by(|(earlier, _), (later, _)| earlier.end == later.from).next_back()?;
        Some((run[0].0.from, run.iter().map(|(_, batches)| batches.len()).sum()))
    }

    /// Returns the valid batches within `offsets`, in order. A batch whose leader epoch is below that of its
    /// offset in `epochs` was truncated, and is left out.
    #[must_use]
    pub fn batches_in(&self, offsets: &Range<Offset>, epochs: &[EpochEntry]) -> Vec<Vec<u8>> {
        let all = self.entries.iter().flat_map(|(_, bytes)| batches(bytes).map_while(Result::ok));
        let found = all.filter(|batch| {
            let header = batch.header();
            let logged = epochs.iter().rfind(|entry| entry.start_offset <= header.base_offset);
            offsets.contains(&header.base_offset)
                && header.next_offset() <= offsets.end
                && logged.is_none_or(|entry| entry.epoch <= header.leader_epoch)
                && batch.verify_crc().is_ok()
        });
        found.map(|batch| batch.bytes().to_vec()).collect()
    }

    /// Returns the entries in offset order, each with its batches.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&Entry, &[u8])> {
        self.entries.iter().map(|(entry, batches)| (entry, batches.as_slice()))
    }

    /// Adds the next entry. It replaces those that it overlaps: they were truncated, or belong to a deleted
    /// replica.
    fn push(&mut self, entry: Entry, batches: &[u8]) {
        let is_replaced = |(earlier, _): &mut (Entry, Vec<u8>)| earlier.end > entry.from;
        while self.entries.pop_if(is_replaced).is_some() {}
        self.entries.push((entry, batches.to_vec()));
    }
}

impl fmt::Debug for JournaledBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|(entry, _)| entry.from.0..entry.end.0)).finish()
    }
}

/// Removes the journal files of the log directory `dir`, without a sync. Every log in it must be complete and
/// synced. Blocks on disk I/O.
pub fn remove_files(disk: &dyn Disk, dir: &Path) -> Result<(), StorageError> {
    list_files(disk, dir)?.iter().try_for_each(|name| disk.remove_file(&name.in_dir(dir)).map(drop))
}

/// Lists the journal files, oldest first.
fn list_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<JournalFileName>, StorageError> {
    let mut names: Vec<_> =
        disk.list(dir)?.iter().filter_map(|entry| JournalFileName::parse(&entry.name)).collect();
    names.sort_unstable();
    Ok(names)
}
