//! A copy-on-write overlay that reads from another disk and keeps all changes in memory. It allows a dry run
//! of recovery or repair.
//!
//! Syncs do nothing and locks are always granted, so a caller that inspects a directory in use must expect
//! concurrent changes.

mod file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use file::{Content, OverlayFile};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;

use super::{
    Disk, DiskFile, DiskLock, DiskSpace, Entry, EntryKind, FileOrigin, FileStat, OpenFiles, OpenMode,
    Operation, StorageError,
};

/// Differences from the underlying disk, by path.
type Differences = BTreeMap<PathBuf, Node>;

#[derive(Clone, Debug)]
enum Node {
    /// A file that was created, written or renamed.
    File(Arc<Content>),
    /// A directory that was created (`None`), or renamed from this path on the underlying disk.
    Dir(Option<PathBuf>),
    /// A file or directory that was removed, or renamed to another path.
    Gone,
}

/// Result of resolving a path.
enum Location {
    Here(Node),
    /// The path to look up on the underlying disk.
    Below(PathBuf),
}

/// A disk with in-memory changes on top of another disk. Clones share their state.
#[derive(Clone, Debug)]
pub struct OverlayDisk {
    below: Arc<dyn Disk>,
    differences: Arc<Mutex<Differences>>,
}

impl OverlayDisk {
    /// Creates an overlay that never modifies `below`.
    #[must_use]
    pub fn new(below: Arc<dyn Disk>) -> Self {
        Self { below, differences: Arc::default() }
    }

    /// Returns this disk as a trait object.
    #[must_use]
    pub fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }

    fn differences(&self) -> MutexGuard<'_, Differences> {
        self.differences.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the overlay's content for `path`, first adopting the file from the underlying disk if
    /// necessary.
    fn copy_up(&self, path: &Path) -> Result<Option<Arc<Content>>, StorageError> {
        let location = find(&self.differences(), path);
        match location {
            Location::Here(Node::File(content)) => Ok(Some(content)),
            Location::Here(Node::Dir(_) | Node::Gone) => Ok(None),
            Location::Below(at) => match self.below.open(&at, OpenMode::ReadOnly) {
                Ok(file) => {
                    let content = Arc::new(Content::of(file)?);
                    self.differences().insert(path.to_path_buf(), Node::File(Arc::clone(&content)));
                    Ok(Some(content))
                }
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(error),
            },
        }
    }

    fn is_dir(&self, path: &Path) -> bool {
        match find(&self.differences(), path) {
            Location::Here(node) => matches!(node, Node::Dir(_)),
            Location::Below(at) => self.below.list(&at).is_ok(),
        }
    }

    /// Removes `path` recursively. Returns `true` if it existed.
    fn remove(&self, path: &Path) -> Result<bool, StorageError> {
        let existed = self.exists(path)?;
        let mut differences = self.differences();
        differences.retain(|at, _| !at.starts_with(path));
        differences.insert(path.to_path_buf(), Node::Gone);
        Ok(existed)
    }
}

/// Resolves `path` by the difference at the path itself, or else at its nearest ancestor that has one. For
/// example, after `a` was renamed to `b`, `b/x` resolves to `a/x` on the underlying disk.
fn find(differences: &Differences, path: &Path) -> Location {
    for ancestor in path.ancestors() {
        let Some(node) = differences.get(ancestor) else { continue };
        if ancestor == path {
            return Location::Here(node.clone());
        }
        let rest = path.strip_prefix(ancestor).unwrap_or(path);
        return match node {
            Node::Dir(Some(shown)) => Location::Below(shown.join(rest)),
            Node::Dir(None) | Node::File(_) | Node::Gone => Location::Here(Node::Gone),
        };
    }
    Location::Below(path.to_path_buf())
}

fn failed(operation: Operation, path: &Path, kind: io::ErrorKind) -> StorageError {
    StorageError::new(operation, path, kind)
}

impl Disk for OverlayDisk {
    fn files(&self) -> &OpenFiles {
        self.below.files()
    }

    fn open(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, StorageError> {
        // A file without changes is read directly from the underlying disk.
        if mode.is_read_only()
            && let Location::Below(at) = find(&self.differences(), path)
        {
            return self.below.open(&at, mode);
        }

        let content = match self.copy_up(path)? {
            Some(content) => content,
            None if !mode.creates() => {
                return Err(failed(Operation::Open, path, io::ErrorKind::NotFound));
            }
            None => {
                if !path.parent().is_none_or(|parent| self.is_dir(parent)) {
                    return Err(failed(Operation::Open, path, io::ErrorKind::NotFound));
                }
                let content = Arc::new(Content::default());
                self.differences().insert(path.to_path_buf(), Node::File(Arc::clone(&content)));
                content
            }
        };

        if mode == OpenMode::Truncate {
            content.set_len(0);
        }
        Ok(Arc::new(OverlayFile::new(path, content)))
    }

    fn create_dir_all(&self, path: &Path) -> Result<(), StorageError> {
        let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !self.is_dir(ancestor)).collect();
        let mut differences = self.differences();
        for ancestor in missing {
            differences.insert(ancestor.to_path_buf(), Node::Dir(None));
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        if !to.parent().is_none_or(|parent| self.is_dir(parent)) {
            return Err(failed(Operation::Rename, from, io::ErrorKind::NotFound));
        }

        if !self.is_dir(from) {
            let content = self.copy_up(from)?;
            let content = content.ok_or_else(|| failed(Operation::Rename, from, io::ErrorKind::NotFound))?;
            let mut differences = self.differences();
            differences.insert(to.to_path_buf(), Node::File(content));
            differences.insert(from.to_path_buf(), Node::Gone);
            return Ok(());
        }

        // A directory shows the same directory of the underlying disk under its new name, and the differences
        // inside it move along.
        let mut differences = self.differences();
        let shown = match find(&differences, from) {
            Location::Here(Node::Dir(shown)) => shown,
            Location::Here(_) => None,
            Location::Below(at) => Some(at),
        };
        let inside: Vec<PathBuf> =
            differences.keys().filter(|at| at.starts_with(from) && *at != from).cloned().collect();
        for at in inside {
            if let Some(node) = differences.remove(&at) {
                differences.insert(to.join(at.strip_prefix(from).unwrap_or(&at)), node);
            }
        }

        differences.insert(to.to_path_buf(), Node::Dir(shown));
        differences.insert(from.to_path_buf(), Node::Gone);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> Result<bool, StorageError> {
        self.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<bool, StorageError> {
        self.remove(path)
    }

    fn list(&self, dir: &Path) -> Result<Vec<Entry>, StorageError> {
        let differences = self.differences();
        let shown = match find(&differences, dir) {
            Location::Here(Node::Dir(shown)) => shown,
            Location::Here(_) => return Err(failed(Operation::List, dir, io::ErrorKind::NotFound)),
            Location::Below(at) => Some(at),
        };

        let below = shown.map(|at| self.below.list(&at)).transpose()?.unwrap_or_default();
        let mut entries: BTreeMap<String, EntryKind> =
            below.into_iter().map(|entry| (entry.name, entry.kind)).collect_map();

        for (path, node) in differences.iter().filter(|(path, _)| path.parent() == Some(dir)) {
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            match node {
                Node::File(_) => entries.insert(name.to_owned(), EntryKind::File),
                Node::Dir(_) => entries.insert(name.to_owned(), EntryKind::Directory),
                Node::Gone => entries.remove(name),
            };
        }

        Ok(entries.into_iter().map(|(name, kind)| Entry { name, kind }).collect())
    }

    fn stat(&self, path: &Path) -> Result<Option<FileStat>, StorageError> {
        match find(&self.differences(), path) {
            Location::Here(Node::File(content)) => Ok(Some(content.stat())),
            Location::Here(Node::Dir(_)) => Ok(Some(FileStat { size: 0, modified: Timestamp(0), device: 0 })),
            Location::Here(Node::Gone) => Ok(None),
            Location::Below(at) => self.below.stat(&at),
        }
    }

    fn set_modified(&self, path: &Path, modified: Timestamp) -> Result<(), StorageError> {
        if let Some(content) = self.copy_up(path)? {
            content.set_modified(modified);
        }
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync_all(&self, _dir: &Path) -> Result<(), StorageError> {
        Ok(())
    }

    fn lock(&self, _path: &Path) -> Result<Option<Box<dyn DiskLock>>, StorageError> {
        Ok(Some(Box::new(Granted)))
    }

    fn space(&self, dir: &Path) -> Result<DiskSpace, StorageError> {
        self.below.space(dir)
    }

    fn lifetime(&self, dir: &Path) -> Option<String> {
        self.below.lifetime(dir)
    }

    fn origin(&self, path: &Path) -> Option<FileOrigin> {
        self.below.origin(path)
    }
}

#[derive(Debug)]
struct Granted;

impl DiskLock for Granted {}
