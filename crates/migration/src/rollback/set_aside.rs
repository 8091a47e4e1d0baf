//! The directories that receive what Kafka must not find: `LOG_DIR/__ottla_rollback-N/TAKEOVER`.
//!
//! The parent of a log directory may be read-only or another file system, so they are inside it. There, Kafka
//! accepts only directories that are named like partitions. It takes such a one for an empty, unassigned
//! partition, and ignores its subdirectories. It does not start if two log directories have the same
//! partition, so each has its own `N`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_storage::StorageError;
use ottla_storage::io::Disk;
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};

const TOPIC: &str = "__ottla_rollback";

/// The places for one node and one rollback.
#[derive(Debug, Default)]
pub(super) struct SetAside {
    /// The `N` of each of the node's directories.
    indexes: BTreeMap<PathBuf, i32>,
    /// `true` if an earlier run has set something aside.
    pub(super) exists: bool,
    /// The directory id in the claim, which differs for each takeover.
    pub(super) takeover: String,
}

impl SetAside {
    /// Finds the existing directories in `dirs`, and chooses names for the others.
    pub(super) fn find(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<Self, StorageError> {
        let mut indexes = BTreeMap::new();
        for dir in dirs {
            let existing = disk.list(dir)?.iter().find_map(|entry| index_of(&entry.name));
            indexes.extend(existing.map(|index| (dir.clone(), index)));
        }

        let exists = !indexes.is_empty();
        for dir in dirs {
            let unused = (0..i32::MAX).find(|index| indexes.values().all(|used| used != index));
            indexes.entry(dir.clone()).or_insert(unused.unwrap_or_default());
        }
        Ok(Self { indexes, exists, takeover: String::new() })
    }

    /// Returns the directory that Kafka sees in `dir`, which must be one of the node's.
    pub(super) fn root(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{TOPIC}-{}", self.indexes[dir]))
    }

    /// Returns the directory that receives the entries of `dir`.
    pub(super) fn dir(&self, dir: &Path) -> PathBuf {
        self.root(dir).join(&self.takeover)
    }

    /// Durably creates and returns [`Self::dir`].
    pub(super) fn create(&self, disk: &dyn Disk, dir: &Path) -> Result<PathBuf, StorageError> {
        let aside = self.dir(dir);
        disk.create_dir_all(&aside)?;
        disk.sync_dir(&self.root(dir))?;
        disk.sync_dir(dir)?;
        Ok(aside)
    }

    /// Durably moves the entries `names` of `dir` into [`Self::dir`].
    pub(super) fn add(&self, disk: &dyn Disk, dir: &Path, names: &[&str]) -> Result<(), StorageError> {
        if names.is_empty() {
            return Ok(());
        }

        let aside = self.create(disk, dir)?;
        for name in names {
            disk.rename(&dir.join(name), &aside.join(name))?;
        }
        disk.sync_dir(&aside)?;
        disk.sync_dir(dir)
    }
}

/// Returns `N` if `name` is `__ottla_rollback-N`.
pub(super) fn index_of(name: &str) -> Option<i32> {
    let name = ReplicaDirName::parse(name).filter(|name| name.kind == ReplicaDirKind::Current)?;
    (*name.topic_partition.topic == *TOPIC).then_some(name.topic_partition.partition)
}
