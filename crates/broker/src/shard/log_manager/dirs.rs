//! The log directories as a shard sees them: the directory of each replica, and the placement of new ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::disk_space;
use ottla_protocol::budget::Budget;
use ottla_protocol::types::{DirectoryId, Offset, TopicId};
use ottla_storage::io::{Disk, DiskSpace, StorageError};
use ottla_storage::journal::Journal;

use crate::message::{BootedLogDir, ReplicaDir, TrashedDir};
use crate::request::ShardId;

/// Maximum number of preferred log directories for replicas that do not exist yet.
pub(crate) const PREFERRED_DIRS_MAX: usize = 10_000;

/// One log directory.
#[derive(Clone, Debug)]
pub struct LogDirState {
    /// Index in `log.dirs`.
    pub index: usize,
    /// The path of the directory.
    pub path: PathBuf,
    /// Its `directory.id`.
    pub directory_id: DirectoryId,
    /// `true` if the directory has failed. It is not used until the broker restarts.
    pub is_offline: bool,
    /// Whether a job in it is overdue. Unlike a failure, a stall can end.
    pub is_stalled: bool,
    /// Whether it gets no new replicas (`cordoned.log.dirs`).
    pub is_cordoned: bool,
    /// Whether its disk was above 85 % at the last measurement.
    pub is_nearly_full: bool,
    /// Whether the broker stopped cleanly before this start.
    pub clean_shutdown: bool,
    /// See [`BootedLogDir::may_have_lost_writes`].
    pub may_have_lost_writes: bool,
    /// See [`BootedLogDir::is_copy`].
    pub is_copy: bool,
    /// The journal that all shards share; `None` if the directory was offline at startup.
    pub journal: Option<Arc<Journal>>,
    /// See [`BootedLogDir::background_flushes`].
    pub background_flushes: Budget,
    /// Number of replicas in the directory.
    pub replica_count: usize,
}

/// A replica found at startup, with its entries in the checkpoint files.
#[derive(Clone, Debug)]
pub struct FoundReplica {
    /// Index of its directory in [`LogDirs`].
    pub log_dir: usize,
    /// The offset at which recovery begins.
    pub recovery_point: Offset,
    /// First offset that may be read.
    pub log_start_offset: Offset,
    /// High watermark.
    pub high_watermark: Offset,
    /// Offset below which the log is compacted; `None` if it was never compacted.
    pub cleaned_up_to: Option<Offset>,
}

/// A future replica found at startup: the copy of an interrupted move between log directories.
#[derive(Clone, Debug)]
pub struct FoundCopy {
    /// The partition directory of the copy.
    pub partition_dir: PathBuf,
    /// The copy's entries in the checkpoint files.
    pub replica: FoundReplica,
}

/// The log directory for a new replica, by index in [`LogDirs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The replica is created in this directory.
    Online(usize),
    /// The replica must not be created: it may exist in this offline directory.
    Offline(usize),
}

/// All log directories of the broker.
#[derive(Clone, Debug, Default)]
pub struct LogDirs {
    dirs: Vec<LogDirState>,
    found: BTreeMap<(String, i32), FoundReplica>,
    copies: BTreeMap<(String, i32), Vec<FoundCopy>>,
    /// Checkpointed recovery points that were discarded at startup.
    missing: BTreeMap<(String, i32), Offset>,
    /// The preferred log directories of replicas that do not exist yet.
    preferred: BTreeMap<(String, i32), usize>,
    /// The directories of the trash that were found at startup, each with its index in `dirs`.
    trashed: Vec<(usize, TrashedDir)>,
    was_used: bool,
}

impl LogDirs {
    /// Creates the list from the directories that the control plane opened.
    #[must_use]
    pub fn new(booted: &[BootedLogDir]) -> Self {
        let was_used = booted.iter().any(|dir| dir.clean_shutdown || !dir.replicas.is_empty());
        let mut dirs = Self { was_used, ..Self::default() };

        for (dir_index, dir) in booted.iter().enumerate() {
            dirs.dirs.push(LogDirState {
                index: dir.index,
                path: dir.path.clone(),
                directory_id: dir.directory_id,
                is_offline: dir.is_offline,
                is_stalled: false,
                is_cordoned: false,
                is_nearly_full: false,
                clean_shutdown: dir.clean_shutdown,
                may_have_lost_writes: dir.may_have_lost_writes,
                is_copy: dir.is_copy,
                journal: dir.journal.clone(),
                background_flushes: dir.background_flushes.clone(),
                replica_count: 0,
            });

            let found = |replica: &ReplicaDir| FoundReplica {
                log_dir: dir_index,
                recovery_point: replica.recovery_point,
                log_start_offset: replica.log_start_offset,
                high_watermark: replica.high_watermark,
                cleaned_up_to: replica.cleaned_up_to,
            };
            for replica in &dir.replicas {
                dirs.found.insert((replica.topic.clone(), replica.partition), found(replica));
            }
            for (partition, recovery_point) in &dir.missing {
                dirs.missing.insert((partition.topic.to_string(), partition.partition), *recovery_point);
            }
            dirs.trashed.extend(dir.trashed.iter().map(|trashed| (dir_index, trashed.clone())));
            for copy in &dir.copies {
                let found = FoundCopy { partition_dir: dir.path.join(&copy.name), replica: found(copy) };
                dirs.copies.entry((copy.topic.clone(), copy.partition)).or_default().push(found);
            }
        }
        dirs
    }

    /// Returns the directory at an index of this list.
    #[must_use]
    pub fn get(&self, dir_index: usize) -> &LogDirState {
        &self.dirs[dir_index]
    }

    /// Returns the index in this list of the directory with the index `log_dir` in `log.dirs`.
    #[must_use]
    pub fn position_of(&self, log_dir: usize) -> Option<usize> {
        self.dirs.iter().position(|dir| dir.index == log_dir)
    }

    /// All directories.
    pub fn iter(&self) -> impl Iterator<Item = &LogDirState> {
        self.dirs.iter()
    }

    /// Takes the replica that was found for a partition at startup. Later calls return `None`.
    pub fn take_found(&mut self, topic: &str, partition: i32) -> Option<FoundReplica> {
        self.found.remove(&(topic.to_owned(), partition))
    }

    /// Takes the directories of the trash that were found at startup, each with its index in this list.
    pub fn take_trashed(&mut self) -> Vec<(usize, TrashedDir)> {
        std::mem::take(&mut self.trashed)
    }

    /// Returns the checkpointed offset below which no crash can have lost a record of a replica.
    pub fn former_end(&self, found: &FoundReplica) -> Option<Offset> {
        let dir = self.get(found.log_dir);
        if dir.clean_shutdown {
            return Some(found.recovery_point);
        }

        // A backup of a running broker may have checkpoints that are newer than its segments.
        if dir.is_copy {
            return None;
        }

        // A kill loses no write, and the high watermark is checkpointed more often.
        let written_to = if dir.may_have_lost_writes { Offset::ZERO } else { found.high_watermark };
        Some(found.recovery_point.max(written_to))
    }

    /// Returns the checkpointed recovery point of a replica if it was discarded at startup, and otherwise 0.
    #[must_use]
    pub fn previous_recovery_point(&self, topic: &str, partition: i32) -> Offset {
        self.missing.get(&(topic.to_owned(), partition)).copied().unwrap_or(Offset::ZERO)
    }

    /// Takes the future replicas that were found for a partition at startup. Later calls return none.
    pub fn take_copies(&mut self, topic: &str, partition: i32) -> Vec<FoundCopy> {
        self.copies.remove(&(topic.to_owned(), partition)).unwrap_or_default()
    }

    /// Drops what was found of a deleted topic at startup: it does not apply to a new topic of the same name.
    pub fn forget_topic(&mut self, topic: &str) {
        self.found.retain(|(name, _), _| name != topic);
        self.copies.retain(|(name, _), _| name != topic);
        self.missing.retain(|(name, _), _| name != topic);
    }

    /// Records the preferred directory of a replica that does not exist yet.
    /// Source: Kafka `LogManager.maybeUpdatePreferredLogDir`.
    pub fn prefer(&mut self, topic: &str, partition: i32, dir_index: usize) {
        let key = (topic.to_owned(), partition);
        if self.preferred.len() < PREFERRED_DIRS_MAX || self.preferred.contains_key(&key) {
            self.preferred.insert(key, dir_index);
        }
    }

    /// Takes the preferred directory of a replica that is being created, if that directory is online.
    pub fn take_preferred(&mut self, topic: &str, partition: i32) -> Option<usize> {
        let dir_index = self.preferred.remove(&(topic.to_owned(), partition))?;
        (!self.dirs[dir_index].is_offline).then_some(dir_index)
    }

    /// Chooses the log directory for a new replica: the one that the metadata assigns, or else the uncordoned
    /// one with the fewest replicas. `shard` breaks ties, so that not all shards begin with the same
    /// directory.
    ///
    /// If the assigned directory is not online and some directory is offline, the replica may exist there,
    /// and an empty log must not replace it.
    /// Source: Kafka `Partition.createLogInAssignedDirectoryId`, `LogManager.nextLogDirs`.
    #[must_use]
    pub fn choose(&self, assigned: Option<DirectoryId>, shard: ShardId) -> Placement {
        let online = || self.dirs.iter().enumerate().filter(|(_, dir)| !dir.is_offline);
        let named = assigned.and_then(|id| online().find(|(_, dir)| dir.directory_id == id));
        if let Some((dir_index, _)) = named {
            return Placement::Online(dir_index);
        }

        let offline = self.dirs.iter().position(|dir| dir.is_offline);
        let is_named = assigned.is_some_and(|id| id != DirectoryId::UNASSIGNED);
        if let Some(dir_index) = offline
            && (is_named || online().next().is_none())
        {
            return Placement::Offline(dir_index);
        }

        // The distance counts the directories from the one at which this shard begins, and wraps around.
        let distance = |dir_index: usize| {
            (dir_index + self.dirs.len() - usize::from(shard.0) % self.dirs.len()) % self.dirs.len()
        };
        let open = online().filter(|(_, dir)| !dir.is_cordoned);
        let best = open.min_by_key(|(dir_index, dir)| {
            (dir.is_stalled, dir.is_nearly_full, dir.replica_count, distance(*dir_index))
        });

        // If all online directories are cordoned, the first of them is used.
        Placement::Online(best.or_else(|| online().next()).map_or(0, |(dir_index, _)| dir_index))
    }

    /// Returns a directory with about the most room for moves, of those that accept replicas. The planner
    /// expects a moved replica there.
    #[must_use]
    pub fn roomiest(&self, disk: &Arc<dyn Disk>) -> Option<usize> {
        let all = self.dirs.iter().enumerate();
        let open = all.filter(|(_, dir)| !dir.is_offline && !dir.is_stalled && !dir.is_cordoned);
        let rooms = open.filter_map(|(dir_index, dir)| {
            let space = disk.space(&dir.path).ok()?;
            let room = disk_space::room_for_moves(space.total, space.usable);
            Some((room, dir.replica_count, dir_index))
        });
        let rooms: Vec<_> = rooms.collect();

        // Many replicas may be added before any has copied a byte, so the free space does not reflect them
        // yet. Therefore the disks with at least three quarters of the largest room take turns.
        let room_max = rooms.iter().map(|(room, ..)| *room).max()?;
        let similar = rooms.into_iter().filter(|(room, ..)| *room >= room_max / 4 * 3);
        similar.min_by_key(|(_, replica_count, _)| *replica_count).map(|(.., dir_index)| dir_index)
    }

    /// Returns `true` if the metadata assigns a replica to a directory that this broker no longer has.
    #[must_use]
    pub fn has_lost(&self, assigned: Option<DirectoryId>) -> bool {
        let unnamed = [DirectoryId::UNASSIGNED, DirectoryId::LOST, DirectoryId::MIGRATING];
        assigned
            .is_some_and(|id| !unnamed.contains(&id) && self.dirs.iter().all(|dir| dir.directory_id != id))
    }

    /// Returns `true` if the metadata assigns a replica to a directory that is offline, or that may be one of
    /// those whose ids the start could not read.
    #[must_use]
    pub fn may_be_offline(&self, assigned: Option<DirectoryId>) -> bool {
        self.dirs.iter().filter(|dir| dir.is_offline).any(|dir| match dir.directory_id {
            DirectoryId::LOST => self.has_lost(assigned),
            id => assigned == Some(id),
        })
    }

    /// Returns `true` if the broker has run on one of the directories before this start.
    #[must_use]
    pub fn was_used(&self) -> bool {
        self.was_used
    }

    /// Cordons exactly the directories whose paths satisfy `is_cordoned`.
    pub fn cordon(&mut self, is_cordoned: impl Fn(&Path) -> bool) {
        for dir in &mut self.dirs {
            dir.is_cordoned = is_cordoned(&dir.path);
        }
    }

    /// Adds `change` to a directory's replica count.
    pub fn adjust_replica_count(&mut self, dir_index: usize, change: isize) {
        let count = &mut self.dirs[dir_index].replica_count;
        *count = count.saturating_add_signed(change);
    }

    /// Marks a directory as failed.
    pub fn take_offline(&mut self, dir_index: usize) {
        self.dirs[dir_index].is_offline = true;
    }

    /// Marks a directory as stalled, or as responding again.
    pub fn set_stalled(&mut self, dir_index: usize, is_stalled: bool) {
        self.dirs[dir_index].is_stalled = is_stalled;
    }

    /// Records a measurement of a directory's disk.
    pub fn set_space(&mut self, dir_index: usize, space: DiskSpace) {
        self.dirs[dir_index].is_nearly_full = space.usable < space.total / 100 * 15;
    }

    /// Returns the partition directory of a replica.
    #[must_use]
    pub fn partition_dir(&self, dir_index: usize, topic: &str, partition: i32) -> PathBuf {
        self.dirs[dir_index].path.join(format!("{topic}-{partition}"))
    }

    /// Returns the size and free space of a directory's file system.
    pub fn space(&self, disk: &Arc<dyn Disk>, dir_index: usize) -> Result<DiskSpace, StorageError> {
        disk.space(&self.dirs[dir_index].path)
    }
}

/// Returns the topic id for a log: `None` for a topic that predates topic ids.
#[must_use]
pub fn known_topic_id(id: TopicId) -> Option<TopicId> {
    (id != TopicId::ZERO).then_some(id)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::Uuid;

    use super::*;

    fn id(index: usize) -> DirectoryId {
        DirectoryId(Uuid::from_u128(1000 + index as u128))
    }

    /// Creates directories with these replica counts; those with an index in `offline` are offline.
    fn dirs(replicas: &[usize], offline: &[usize]) -> LogDirs {
        let dir = |index| BootedLogDir {
            index,
            path: format!("/{index}").into(),
            directory_id: id(index),
            clean_shutdown: true,
            may_have_lost_writes: false,
            is_copy: false,
            is_offline: offline.contains(&index),
            replicas: Vec::new(),
            copies: Vec::new(),
            missing: Vec::new(),
            trashed: Vec::new(),
            journal: None,
            background_flushes: Budget::default(),
        };
        let mut dirs = LogDirs::new(&(0..replicas.len()).map(dir).collect::<Vec<_>>());
        for (dir_index, count) in replicas.iter().enumerate() {
            dirs.adjust_replica_count(dir_index, isize::try_from(*count).unwrap());
        }
        dirs
    }

    const ANYWHERE: Option<DirectoryId> = Some(DirectoryId::UNASSIGNED);

    #[test]
    fn new_replica_goes_to_assigned_or_least_used_directory() {
        let dirs = dirs(&[2, 1, 1], &[]);
        assert_eq!(dirs.choose(Some(id(0)), ShardId(0)), Placement::Online(0));
        for (shard, dir_index) in [(0, 1), (1, 1), (2, 2), (3, 1), (5, 2)] {
            assert_eq!(dirs.choose(ANYWHERE, ShardId(shard)), Placement::Online(dir_index), "shard {shard}");
        }
        assert_eq!(dirs.choose(None, ShardId(0)), Placement::Online(1), "the metadata has no directory ids");
    }

    #[test]
    fn replica_that_may_be_in_offline_directory_is_not_recreated() {
        let two = dirs(&[0, 0], &[1]);
        assert_eq!(two.choose(Some(id(1)), ShardId(0)), Placement::Offline(1));
        assert_eq!(two.choose(Some(DirectoryId::LOST), ShardId(0)), Placement::Offline(1));
        assert_eq!(
            two.choose(Some(id(7)), ShardId(0)),
            Placement::Offline(1),
            "it may be the one that is offline"
        );
        assert_eq!(two.choose(ANYWHERE, ShardId(1)), Placement::Online(0));
        let removed_dir = dirs(&[0, 0], &[]);
        assert_eq!(
            removed_dir.choose(Some(id(7)), ShardId(0)),
            Placement::Online(0),
            "the directory was removed"
        );
        assert_eq!(dirs(&[0], &[0]).choose(ANYWHERE, ShardId(0)), Placement::Offline(0));
    }

    #[test]
    fn replica_in_removed_directory_has_lost_its_log() {
        let dirs = dirs(&[0, 0], &[]);
        for (assigned, expected) in [
            (Some(id(0)), false),
            (Some(id(7)), true),
            (ANYWHERE, false),
            (Some(DirectoryId::MIGRATING), false),
            (Some(DirectoryId::LOST), false),
            (None, false),
        ] {
            assert_eq!(dirs.has_lost(assigned), expected, "{assigned:?}");
        }
    }

    #[test]
    fn former_end_depends_on_how_the_broker_stopped() {
        let found = FoundReplica {
            log_dir: 0,
            recovery_point: Offset(4),
            log_start_offset: Offset::ZERO,
            high_watermark: Offset(9),
            cleaned_up_to: None,
        };
        let mut dirs = dirs(&[0], &[]);

        dirs.dirs[0].clean_shutdown = false;
        assert_eq!(dirs.former_end(&found), Some(Offset(9)), "a kill");

        dirs.dirs[0].may_have_lost_writes = true;
        assert_eq!(dirs.former_end(&found), Some(Offset(4)), "a power loss");

        dirs.dirs[0].is_copy = true;
        assert_eq!(dirs.former_end(&found), None, "a backup of a running broker");

        dirs.dirs[0].clean_shutdown = true;
        assert_eq!(dirs.former_end(&found), Some(Offset(4)), "a backup of a stopped broker");
    }

    #[test]
    fn cordoned_directory_gets_no_replica_unless_all_are_cordoned() {
        let mut dirs = dirs(&[0, 5], &[]);
        dirs.cordon(|path| path == Path::new("/0"));
        assert_eq!(dirs.choose(ANYWHERE, ShardId(0)), Placement::Online(1));
        assert_eq!(
            dirs.choose(Some(id(0)), ShardId(0)),
            Placement::Online(0),
            "an assignment overrides the cordon"
        );
        dirs.cordon(|_| true);
        assert_eq!(dirs.choose(ANYWHERE, ShardId(0)), Placement::Online(0));
        dirs.cordon(|_| false);
        assert_eq!(dirs.choose(ANYWHERE, ShardId(0)), Placement::Online(0));
    }
}
