//! State of the simulated disk: the durable data and the page cache.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::random::Random;
use ottla_protocol::time::Timestamp;

use super::DiskFork;
use super::faults::Faults;
use super::space::Volumes;
use crate::io::{DiskSpace, Entry, EntryKind, FileOrigin, FileStat, OpenMode, Operation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InodeId(u64);

pub(super) const ROOT: InodeId = InodeId(0);

/// A change to a file's bytes that has not been synced. `at` is the number of its operation.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Write { at: u64, position: usize, bytes: Vec<u8> },
    SetLen { at: u64, size: usize },
}

impl Change {
    pub(super) const fn at(&self) -> u64 {
        match self {
            Self::Write { at, .. } | Self::SetLen { at, .. } => *at,
        }
    }

    /// Applies the change. A write applies only its first `limit` bytes.
    pub(super) fn apply(&self, content: &mut Vec<u8>, limit: usize) {
        match self {
            Self::Write { position, bytes, .. } => put(content, *position, &bytes[..limit.min(bytes.len())]),
            Self::SetLen { size, .. } => content.resize(*size, 0),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    /// The content that survives every crash.
    pub(super) durable: Vec<u8>,
    /// The content that a reader sees.
    pub(super) current: Vec<u8>,
    /// The changes since the last sync, in order.
    pub(super) changes: Vec<Change>,
    /// A failed sync has dropped changes, which `current` may still show.
    has_dropped_writes: bool,
    modified: Timestamp,
    cached: Cached,
}

/// The pages of a file that are in the page cache.
#[derive(Clone, Debug, Default)]
enum Cached {
    #[default]
    All,
    Only(BTreeSet<usize>),
}

/// Size of a page in bytes.
const PAGE: usize = 4096;
/// Number of pages that a read loads ahead.
const READ_AHEAD: usize = 32;

impl Cached {
    /// Adds the pages of the bytes `from..to`, and `more` following pages, to the page cache.
    fn add(&mut self, from: usize, to: usize, more: usize) {
        if let Self::Only(pages) = self {
            pages.extend(from / PAGE..to.div_ceil(PAGE) + more);
        }
    }

    fn holds(&self, from: usize, to: usize) -> bool {
        match self {
            Self::All => true,
            Self::Only(pages) => (from / PAGE..to.div_ceil(PAGE)).all(|page| pages.contains(&page)),
        }
    }
}

impl File {
    /// Evicts the file from the page cache.
    pub(super) fn evict(&mut self) {
        self.cached = Cached::Only(BTreeSet::new());
    }

    /// Reloads the clean pages from `position` on. A page that was changed again is written whole.
    pub(super) fn reveal_dropped_writes(&mut self, position: u64) {
        if !self.has_dropped_writes {
            return;
        }

        // Compute what the disk will hold once the pending changes are written, and which pages they touch.
        let mut on_disk = self.durable.clone();
        let mut dirty = BTreeMap::new();
        for change in &self.changes {
            change.apply(&mut on_disk, usize::MAX);
            if let Change::Write { at, position, bytes } = change {
                dirty.extend(
                    (position / PAGE..(position + bytes.len()).div_ceil(PAGE)).map(|page| (page, *at)),
                );
            }
        }
        on_disk.resize(self.current.len(), 0);

        // A clean page is read from the disk again, which exposes a dropped write. A dirty page stays in the
        // cache, and its writeback also saves the dropped bytes in it.
        let pages = self.current.chunks_mut(PAGE).zip(on_disk.chunks(PAGE)).enumerate();
        for (page, (cached, on_disk)) in pages.skip(position as usize / PAGE) {
            match dirty.get(&page) {
                Some(&at) => {
                    self.changes.push(Change::Write { at, position: page * PAGE, bytes: cached.to_vec() })
                }
                None => cached.copy_from_slice(on_disk),
            }
        }
    }

    /// Returns the byte range of a read, clamped to the file.
    fn range(&self, position: u64, size: usize) -> Range<usize> {
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(self.current.len());
        from..from + size.min(self.current.len() - from)
    }
}

pub(super) type Directory = BTreeMap<String, InodeId>;
pub(super) type Tree = BTreeMap<InodeId, Directory>;

/// A change to directory entries that has not been synced. `set` takes effect after `unset`.
#[derive(Clone, Debug)]
pub(super) struct EntryChange {
    pub(super) at: u64,
    /// The directory and the name of the entry to remove.
    pub(super) unset: Option<(InodeId, String)>,
    /// The directory, the name and the inode of the entry to add.
    pub(super) set: Option<(InodeId, String, InodeId)>,
}

impl EntryChange {
    fn touches(&self, dir: InodeId) -> bool {
        self.unset.as_ref().is_some_and(|(at, _)| *at == dir)
            || self.set.as_ref().is_some_and(|(at, ..)| *at == dir)
    }

    pub(super) fn apply(&self, tree: &mut Tree) {
        if let Some((dir, name)) = &self.unset {
            tree.entry(*dir).or_default().remove(name);
        }
        if let Some((dir, name, inode)) = &self.set {
            tree.entry(*dir).or_default().insert(name.clone(), *inode);
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) faults: Faults,
    pub(super) now: Timestamp,
    /// Number of crashes. A handle from before a crash is invalid.
    pub(super) boot: u32,
    /// Number of crashes that may have lost data.
    pub(super) losses: u32,
    /// The creation time of all files. Only a copy of the disk has another one.
    pub(super) created_ns: i64,
    /// A failed sync has dropped data, and no sync of the whole disk has reported that yet.
    pub(super) has_lost_writes: bool,
    /// A failed sync has dropped the changes of a directory since the last power loss.
    pub(super) has_lost_entries: bool,
    pub(super) locks: BTreeSet<PathBuf>,
    pub(super) files: BTreeMap<InodeId, File>,
    pub(super) current: Tree,
    pub(super) durable: Tree,
    pub(super) entry_changes: Vec<EntryChange>,
    next_inode: u64,
    capacity: u64,
    pub(super) volumes: Volumes,
    pub(super) random: Random,
    /// Copies from before every mutation, if they are being recorded.
    pub(super) forks: Option<Vec<DiskFork>>,
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            faults: Faults::default(),
            now: Timestamp(0),
            boot: 0,
            losses: 0,
            created_ns: 0,
            has_lost_writes: false,
            has_lost_entries: false,
            locks: BTreeSet::new(),
            files: BTreeMap::new(),
            current: Tree::from([(ROOT, Directory::new())]),
            durable: Tree::from([(ROOT, Directory::new())]),
            entry_changes: Vec::new(),
            next_inode: 1,
            capacity: u64::MAX,
            volumes: Volumes::default(),
            random: Random::new(seed),
            forks: None,
        }
    }

    /// Records a copy of the disk if recording is on and the upcoming operation mutates it.
    pub(super) fn fork(&mut self, operation: Operation, write: Option<(InodeId, &[u8], u64)>) {
        if matches!(operation, Operation::Read | Operation::Stat | Operation::List) {
            return;
        }

        // A write calls this twice: first with its bytes, and then without them, as every operation does.
        if (operation == Operation::Write) != write.is_some() {
            return;
        }

        let Some(mut forks) = self.forks.take() else { return };
        forks.push(DiskFork {
            operation: self.faults.operations() + 1,
            state: self.clone(),
            write: write.map(|(inode, bytes, position)| (inode, bytes.to_vec(), position)),
        });
        self.forks = Some(forks);
    }

    pub(super) const fn reseed(&mut self, seed: u64) {
        self.random = Random::new(seed);
    }

    pub(super) fn open(&mut self, path: &Path, mode: OpenMode) -> io::Result<InodeId> {
        let (dir, name) = self.parent(path)?;
        if let Some(inode) = self.current[&dir].get(&name).copied() {
            if !self.files.contains_key(&inode) {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            if mode == OpenMode::Truncate {
                self.set_len(inode, 0)?;
            }
            return Ok(inode);
        }

        if !mode.creates() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let inode = self.new_inode();
        self.files.insert(inode, File { modified: self.now, ..File::default() });
        self.change_entries(None, Some((dir, name, inode)));
        Ok(inode)
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let mut dir = ROOT;
        for name in names(path) {
            dir = match self.current[&dir].get(&name).copied() {
                Some(inode) if self.current.contains_key(&inode) => inode,
                Some(_) => return Err(io::ErrorKind::AlreadyExists.into()),
                None => {
                    let inode = self.new_inode();
                    self.current.insert(inode, Directory::new());
                    self.durable.insert(inode, Directory::new());
                    self.change_entries(None, Some((dir, name, inode)));
                    inode
                }
            };
        }
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from_dir, from_name) = self.parent(from)?;
        let (to_dir, to_name) = self.parent(to)?;
        let inode = *self.current[&from_dir].get(&from_name).ok_or(io::ErrorKind::NotFound)?;

        if self.current[&to_dir]
            .get(&to_name)
            .and_then(|there| self.current.get(there))
            .is_some_and(|dir| !dir.is_empty())
        {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }

        self.change_entries(Some((from_dir, from_name)), Some((to_dir, to_name, inode)));
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path, is_dir: bool) -> io::Result<bool> {
        let Ok((dir, name)) = self.parent(path) else { return Ok(false) };
        let Some(inode) = self.current[&dir].get(&name).copied() else { return Ok(false) };
        if self.current.contains_key(&inode) != is_dir {
            return Err(
                if is_dir { io::ErrorKind::NotADirectory } else { io::ErrorKind::IsADirectory }.into()
            );
        }

        self.change_entries(Some((dir, name)), None);
        Ok(true)
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let inode = self.find(dir).ok_or(io::ErrorKind::NotFound)?;
        let entries = self.current.get(&inode).ok_or(io::ErrorKind::NotADirectory)?;
        let kind =
            |inode| if self.current.contains_key(inode) { EntryKind::Directory } else { EntryKind::File };
        Ok(entries.iter().map(|(name, inode)| Entry { name: name.clone(), kind: kind(inode) }).collect())
    }

    pub(super) fn stat(&self, path: &Path) -> Option<FileStat> {
        let inode = self.find(path)?;
        let file = self.files.get(&inode);
        Some(FileStat {
            device: 0,
            size: file.map_or(0, |file| file.current.len() as u64),
            modified: file.map_or(Timestamp::NONE, |file| file.modified),
        })
    }

    pub(super) fn origin(&self, path: &Path) -> Option<FileOrigin> {
        let InodeId(inode) = self.find(path)?;
        Some(FileOrigin { inode, created_ns: Some(self.created_ns), changed_ns: 0, is_copy: false })
    }

    pub(super) fn set_modified(&mut self, path: &Path, modified: Timestamp) -> io::Result<()> {
        let inode = self.find(path).ok_or(io::ErrorKind::NotFound)?;
        self.file(inode).modified = modified;
        Ok(())
    }

    pub(super) fn read(&mut self, inode: InodeId, buffer: &mut [u8], position: u64) -> usize {
        let file = self.file(inode);
        let range = file.range(position, buffer.len());
        let size = range.len();
        if !file.cached.holds(range.start, range.end) {
            file.cached.add(range.start, range.end, READ_AHEAD);
        }
        buffer[..size].copy_from_slice(&file.current[range]);
        size
    }

    /// Reads without loading pages into the cache.
    pub(super) fn read_uncached(
        &mut self,
        inode: InodeId,
        mode: OpenMode,
        buffer: &mut [u8],
        position: u64,
    ) -> usize {
        let file = self.file(inode);
        let range = file.range(position, buffer.len());
        let size = range.len();

        // A direct read waits until the kernel has written the changes, and so returns them.
        let is_synced = file.changes.is_empty() && !file.has_dropped_writes;
        let bytes = match file.durable.get(range.clone()) {
            Some(durable) if is_synced && mode == OpenMode::ReadDirect => durable,
            _ => &file.current[range],
        };
        buffer[..size].copy_from_slice(bytes);
        size
    }

    pub(super) fn is_cached(&mut self, inode: InodeId, position: u64, size: usize) -> bool {
        let file = self.file(inode);
        let range = file.range(position, size);
        file.cached.holds(range.start, range.end)
    }

    pub(super) fn write(&mut self, inode: InodeId, bytes: &[u8], position: u64) -> io::Result<()> {
        let position = usize::try_from(position).map_err(|_| io::ErrorKind::InvalidInput)?;
        let end = position.checked_add(bytes.len()).ok_or(io::ErrorKind::InvalidInput)?;

        let grows = end.saturating_sub(self.file(inode).current.len());
        let free_space =
            if self.capacity == u64::MAX { u64::MAX } else { self.capacity.saturating_sub(self.used()) };
        let free_space = free_space.min(self.take_volume_space(inode, grows as u64));

        // A full disk takes the prefix that fits.
        if grows as u64 > free_space {
            self.faults.set_failed(true);
            let fits = bytes.len() - (grows - usize::try_from(free_space).unwrap_or(0));
            self.write_torn(inode, &bytes[..fits], position as u64);
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.write_torn(inode, bytes, position as u64);
        Ok(())
    }

    /// Writes without checking the capacity.
    pub(super) fn write_torn(&mut self, inode: InodeId, bytes: &[u8], position: u64) {
        if bytes.is_empty() {
            return;
        }
        let at = self.faults.operations();
        let now = self.now;
        let position = usize::try_from(position).expect("the position fits `usize`");
        let file = self.file(inode);
        put(&mut file.current, position, bytes);
        file.changes.push(Change::Write { at, position, bytes: bytes.to_vec() });
        file.modified = now;
        file.cached.add(position, position + bytes.len(), 0);
    }

    pub(super) fn set_len(&mut self, inode: InodeId, size: u64) -> io::Result<()> {
        self.volumes.usable_min = self.volumes.usable_min.saturating_sub(size);
        let at = self.faults.operations();
        let now = self.now;
        let size = usize::try_from(size).map_err(|_| io::ErrorKind::InvalidInput)?;
        let file = self.file(inode);
        if file.current.len() != size {
            file.current.resize(size, 0);
            file.changes.push(Change::SetLen { at, size });
            file.modified = now;
        }
        Ok(())
    }

    pub(super) fn len(&mut self, inode: InodeId) -> u64 {
        self.file(inode).current.len() as u64
    }

    pub(super) fn sync_file(&mut self, inode: InodeId) {
        let file = self.file(inode);
        // Changes that a failed sync has dropped are not in this list, and stay lost.
        for change in std::mem::take(&mut file.changes) {
            change.apply(&mut file.durable, usize::MAX);
        }
    }

    /// Permanently drops a file's unsynced changes after a failed sync.
    pub(super) fn forget_file(&mut self, inode: InodeId) {
        if !self.faults.is_powered_off() {
            let file = self.file(inode);
            file.changes.clear();
            file.has_dropped_writes = true;
            self.has_lost_writes = true;
        }
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        let inode = self.find(dir).ok_or(io::ErrorKind::NotFound)?;
        let (synced, rest): (Vec<_>, _) =
            std::mem::take(&mut self.entry_changes).into_iter().partition(|change| change.touches(inode));
        self.entry_changes = rest;
        synced.iter().for_each(|change| change.apply(&mut self.durable));
        Ok(())
    }

    /// Permanently drops a directory's unsynced changes after a failed sync.
    pub(super) fn forget_dir(&mut self, dir: &Path) {
        if !self.faults.is_powered_off()
            && let Some(inode) = self.find(dir)
        {
            self.entry_changes.retain(|change| !change.touches(inode));
            self.has_lost_writes = true;
            self.has_lost_entries = true;
        }
    }

    pub(super) fn sync_all(&mut self) {
        let inodes: Vec<_> = self.files.keys().copied().collect();
        inodes.into_iter().for_each(|inode| self.sync_file(inode));
        std::mem::take(&mut self.entry_changes).iter().for_each(|change| change.apply(&mut self.durable));
    }

    pub(super) fn set_capacity(&mut self, bytes: u64) {
        self.capacity = bytes;
    }

    pub(super) fn space(&self, dir: &Path) -> DiskSpace {
        if self.capacity == u64::MAX
            && let Some(space) = self.volume_space(dir)
        {
            return space;
        }
        DiskSpace { total: self.capacity, usable: self.capacity.saturating_sub(self.used()) }
    }

    pub(super) fn evict(&mut self) {
        self.files.values_mut().for_each(File::evict);
    }

    pub(super) fn evict_page(&mut self, path: &Path, position: u64) {
        let inode = self.find(path).expect("the file exists");
        let file = self.file(inode);
        let pages =
            (0..=file.current.len() / PAGE).filter(|page| file.cached.holds(page * PAGE, page * PAGE + 1));
        file.cached = Cached::Only(pages.filter(|page| *page as u64 != position / PAGE as u64).collect_set());
    }

    pub(super) fn corrupt(&mut self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let inode = self.find(path).expect("the file to corrupt exists");
        let file = self.file(inode);
        change(&mut file.current);
        file.durable.clone_from(&file.current);
        file.changes.clear();
    }

    pub(super) fn corrupt_below_cache(&mut self, path: &Path, change: impl FnOnce(&mut [u8])) {
        let inode = self.find(path).expect("the file to corrupt exists");
        change(&mut self.file(inode).durable);
    }

    pub(super) fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        Some(self.files.get(&self.find(path)?)?.current.clone())
    }

    pub(super) fn synced_files(&self, dir: &Path) -> BTreeMap<String, Vec<u8>> {
        let entries = self.find(dir).and_then(|inode| self.durable.get(&inode)).into_iter().flatten();
        let files = entries.filter_map(|(name, inode)| Some((name.clone(), self.files.get(inode)?)));
        files.map(|(name, file)| (name, file.durable.clone())).collect_map()
    }

    pub(super) fn used(&self) -> u64 {
        let linked =
            self.current.values().flat_map(Directory::values).filter_map(|inode| self.files.get(inode));
        linked.map(|file| file.current.len() as u64).sum()
    }

    fn new_inode(&mut self) -> InodeId {
        self.next_inode += 1;
        InodeId(self.next_inode)
    }

    fn change_entries(&mut self, unset: Option<(InodeId, String)>, set: Option<(InodeId, String, InodeId)>) {
        let change = EntryChange { at: self.faults.operations(), unset, set };
        change.apply(&mut self.current);
        self.entry_changes.push(change);
    }

    pub(super) fn file(&mut self, inode: InodeId) -> &mut File {
        self.files.entry(inode).or_default()
    }

    pub(super) fn find(&self, path: &Path) -> Option<InodeId> {
        names(path).try_fold(ROOT, |dir, name| self.current.get(&dir)?.get(&name).copied())
    }

    fn parent(&self, path: &Path) -> io::Result<(InodeId, String)> {
        let name = names(path).last().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = self.find(path.parent().unwrap_or(Path::new("/"))).ok_or(io::ErrorKind::NotFound)?;
        if !self.current.contains_key(&parent) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok((parent, name))
    }
}

pub(super) fn put(content: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    let end = position + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[position..end].copy_from_slice(bytes);
}

fn names(path: &Path) -> impl Iterator<Item = String> {
    path.components().filter_map(|component| match component {
        Component::Normal(name) => Some(name.to_string_lossy().into_owned()),
        _ => None,
    })
}
