//! The space of a simulated disk whose directories are file systems of their own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::state::{InodeId, State};
use crate::io::DiskSpace;

/// The size of the file system that is mounted at a directory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The capacity, including `foreign`.
    pub total: u64,
    /// The space that the files of other programs take.
    pub foreign: u64,
}

/// The volumes of a disk, none of which is inside another.
#[derive(Clone, Debug, Default)]
pub(super) struct Volumes {
    by_dir: BTreeMap<PathBuf, Volume>,
    /// A lower bound of the free bytes of every volume. It saves most writes a pass over all files.
    pub(super) usable_min: u64,
}

impl State {
    pub(super) fn mount(&mut self, dir: &Path, volume: Volume) {
        self.volumes.by_dir.insert(dir.to_owned(), volume);
        self.volumes.usable_min = 0;
    }

    /// Returns the space of the volume that contains `path`, if there is one.
    pub(super) fn volume_space(&self, path: &Path) -> Option<DiskSpace> {
        let (dir, volume) = self.volumes.by_dir.iter().find(|(dir, _)| path.starts_with(dir))?;
        let used = volume.foreign + self.size_of(dir);
        Some(DiskSpace { total: volume.total, usable: volume.total.saturating_sub(used) })
    }

    /// Returns the number of bytes, up to `size`, by which a file can grow on its volume.
    pub(super) fn take_volume_space(&mut self, inode: InodeId, size: u64) -> u64 {
        let mut granted = size;

        // If the file may not fit, measure all volumes, which also renews the lower bound.
        if size > self.volumes.usable_min {
            let mut usable_min = u64::MAX;
            for dir in self.volumes.by_dir.keys() {
                let usable = self.volume_space(dir).map_or(u64::MAX, |space| space.usable);
                usable_min = usable_min.min(usable);
                if self.inodes_at(dir).contains(&inode) {
                    granted = size.min(usable);
                }
            }
            self.volumes.usable_min = usable_min;
        }

        self.volumes.usable_min = self.volumes.usable_min.saturating_sub(size);
        granted
    }

    pub(super) fn size_of(&self, path: &Path) -> u64 {
        let files = self.inodes_at(path).into_iter().filter_map(|inode| self.files.get(&inode));
        files.map(|file| file.current.len() as u64).sum()
    }

    /// Returns the inode of `path`, and all inodes below it.
    fn inodes_at(&self, path: &Path) -> Vec<InodeId> {
        let mut found = Vec::new();
        let mut pending = Vec::from_iter(self.find(path));
        while let Some(inode) = pending.pop() {
            found.push(inode);
            if let Some(entries) = self.current.get(&inode) {
                pending.extend(entries.values());
            }
        }
        found
    }
}
