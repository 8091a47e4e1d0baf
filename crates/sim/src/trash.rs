//! The trash in a run: its settings, and the invariants of its entries (docs/design/storage.md#trash).
//!
//! They hold for the deletions of all clients. `workload::trash` restores topics and checks their contents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_metadata::image::{ConfigMap, ConfigResource, MetadataImage, PINNED_PARTITIONS, TopicImage};
use ottla_metadata::trash::{PARTITIONS_MAX, RETENTION_MS};
use ottla_protocol::clock::TOLERANCE_MS;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, TopicId};
use ottla_storage::layout::{PARTITION_METADATA, ReplicaDirName};
use ottla_storage::{partition_metadata, trash};

use self::reports::Report;
use crate::clocks::COMMON_ERROR_MAX;
use crate::history::History;
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::{DesiredState, EPOCH, LOG_DIRS, Machine, broker_id};
use crate::process::Process;
use crate::random::Random;
use crate::workload::DRAFTS;
use crate::world::World;

pub mod reports;

/// Selects the generator of the settings, so that it does not shift the kernel's draws.
const TRASH_STREAM: u64 = 0x72a5 << 32;
/// A retention that outlasts the clock errors that all nodes may have, but not those of a single node.
const LONG_RETENTION_MS: u64 = 2 * 86_400_000;
/// Maximum time for which a broker may act on a measurement of its free space, in nanoseconds.
const SPACE_STALE_MAX: u64 = 30 * SECOND;

/// The settings of the trash.
#[derive(Clone, Copy, Debug)]
pub struct TrashConfig {
    /// `ottla.trash.retention.ms`. With 0 the trash is off.
    pub retention_ms: u64,
    /// `ottla.trash.partitions.max`.
    pub partitions_max: usize,
    /// Whether an operator restores topics. Only half of the seeds have one, because it slows a run by a
    /// sixth.
    pub has_restores: bool,
}

impl TrashConfig {
    /// Draws the settings of a seed.
    #[must_use]
    pub fn choose(seed: u64) -> Self {
        let mut random = Random::new(seed ^ TRASH_STREAM);
        let retention_ms = match random.index(10) {
            0 => 0,
            1 | 2 => random.range(3_000, 40_000),
            _ => LONG_RETENTION_MS,
        };
        let partitions_max = if random.chance(200) { 6 + random.index(10) } else { 10_000 };
        Self { retention_ms, partitions_max, has_restores: random.chance(500) }
    }

    /// Returns the broker configs.
    #[must_use]
    pub fn broker_configs(self) -> [(&'static str, String); 2] {
        [(RETENTION_MS, self.retention_ms.to_string()), (PARTITIONS_MAX, self.partitions_max.to_string())]
    }
}

/// Checker of the trash's entries, with the states that it has observed.
#[derive(Default)]
pub(crate) struct TrashChecker {
    /// The last checked image.
    image: Arc<MetadataImage>,
    /// The time of its check.
    checked_at: u64,
    /// The topics that have been in the trash.
    trashed: BTreeSet<TopicId>,
    /// The directories that were reported as stray, each with its node.
    strays: BTreeSet<(usize, PathBuf)>,
    /// A time before the deletion of each topic in the trash. The retention counts from the controller's
    /// decision, which may precede the commits of earlier records.
    deleted_after: BTreeMap<TopicId, u64>,
    /// The time at which a controller has decided each deletion, by the topic and the deletion's timestamp.
    decided_at: BTreeMap<(TopicId, i64), u64>,
    /// The keys of `decided_at` whose entries a committed image has had.
    seen: BTreeSet<(TopicId, i64)>,
    /// The number of partitions and the configs of each topic with the name [`DRAFTS`].
    definitions: BTreeMap<TopicId, (usize, ConfigMap)>,
    /// The last time at which a disk was short of space.
    short_of_space_at: Option<u64>,
    /// The most by which a wall clock that may be trusted has been behind and ahead, in milliseconds.
    wall_errors: (u64, u64),
}

impl TrashChecker {
    /// Records the state of a machine that may justify the end of an entry.
    fn observe(&mut self, machine: &Machine, now: u64) {
        if machine.has_disk_fault || machine.volumes.is_filled() {
            self.short_of_space_at = Some(now);
        }

        if let Some(image) = machine.process.as_ref().and_then(Process::decided_image) {
            for entry in image.trash.entries() {
                self.decided_at.entry((entry.topic.id, entry.deleted_at.0)).or_insert(now);
            }
        }

        // A larger error is that of one node only, and excuses no deletion.
        let mut error = machine.wall_error;

        // A node whose clock is far behind stores its estimate of the true time instead. That estimate drifts
        // with its monotonic clock, and counts like any clock that agrees with the others.
        if let Some(process) = machine.process.as_ref().filter(|_| error < -COMMON_ERROR_MAX) {
            let true_wall = EPOCH + (now / MS) as i64;
            let estimate_error = process.stored_time(now, Timestamp(true_wall + error)).0 - true_wall;
            if estimate_error.abs() <= TOLERANCE_MS {
                error = estimate_error;
            }
        }

        if error.abs() <= COMMON_ERROR_MAX {
            let (behind, ahead) = &mut self.wall_errors;
            let bound = if error < 0 { behind } else { ahead };
            *bound = error.unsigned_abs().max(*bound);
        }
    }

    /// Records the reports since the last call as those of `machine`.
    fn record_reports(&mut self, machine: &Machine, now: u64, history: &mut History) {
        for report in reports::take() {
            match report {
                Report::Loss(partition) => {
                    history.trash.reported_at.insert(partition, now);
                    history.count("losses reported by a restore", 1);
                }
                Report::Stray(path) => {
                    check_stray(machine, &path, history);
                    self.strays.insert((machine.index(), path));
                }
            }
        }
    }

    /// Returns the time of the latest decided deletion of a topic whose entry no committed image has had.
    fn unseen_decision(&self, id: TopicId) -> Option<&u64> {
        let decisions = self.decided_at.range((id, i64::MIN)..=(id, i64::MAX));
        decisions.filter(|(key, _)| !self.seen.contains(key)).map(|(_, time)| time).max()
    }

    /// Checks that each topic that `image` no longer has, not even in the trash, was erased for a reason.
    fn check_erased(&mut self, image: &MetadataImage, config: TrashConfig, now: u64, history: &mut History) {
        // The candidates are the topics that were deleted since the last image, and those that were in its
        // trash.
        let before = Arc::clone(&self.image);
        let is_deleted = |topic: &&Arc<TopicImage>| image.topics.by_id(topic.id).is_none();
        let deleted = before.topics.iter().filter(is_deleted).filter(|topic| !topic.name.starts_with("__"));
        let mut candidates: Vec<_> = deleted.collect();
        for topic in &candidates {
            // After a long pause, the entry may expire before any committed image shows it.
            let decided_at = match image.trash.get(topic.id) {
                Some(entry) => self.decided_at.get(&(topic.id, entry.deleted_at.0)),
                None => self.unseen_decision(topic.id),
            };
            let time = decided_at.map_or(self.checked_at, |at| self.checked_at.min(*at));
            self.deleted_after.insert(topic.id, time);
        }
        candidates.extend(before.trash.entries().map(|entry| &entry.topic));
        self.seen.extend(image.trash.entries().map(|entry| (entry.topic.id, entry.deleted_at.0)));

        // A topic may have been created and deleted between the two images.
        let is_new = |topic: &&Arc<TopicImage>| candidates.iter().all(|known| known.id != topic.id);
        let new = image.trash.entries().map(|entry| &entry.topic).filter(is_new);
        let partition_count: usize =
            candidates.iter().copied().chain(new).map(|topic| topic.partitions.len()).sum();

        // The clocks' errors may make an entry look older than it is, so they are added to its age.
        for topic in candidates.iter().filter(|topic| !has_topic(image, topic.id)) {
            let deleted_after = self.deleted_after.remove(&topic.id).unwrap_or(0);
            let age_max_ms = (now - deleted_after) / MS + self.wall_errors.0 + self.wall_errors.1 + 1;
            let reason = if history.trash.purges.contains(&topic.id) {
                "topics purged"
            } else if age_max_ms >= config.retention_ms {
                "topics expired, or deleted without a trash"
            } else if partition_count > config.partitions_max {
                "topics evicted from a full trash"
            } else if self.short_of_space_at.is_some_and(|at| deleted_after <= at + SPACE_STALE_MAX) {
                "topics evicted from a full disk"
            } else {
                let detail =
                    format!("{} ({}) is gone after {} ms", topic.name, topic.id, (now - deleted_after) / MS);
                return history.fail("the trash keeps a topic until it must give way", detail);
            };
            history.count(reason, 1);
        }
    }

    /// Checks that a topic with the name [`DRAFTS`] always has the partitions and the configs of its
    /// creation.
    fn check_definition(&mut self, image: &MetadataImage, history: &mut History) {
        let Some(topic) = image.topics.by_name(DRAFTS) else { return };
        let mut configs = image.configs.get_or_empty(&ConfigResource::topic(DRAFTS));
        // A reassignment sets this config.
        configs.remove(PINNED_PARTITIONS);
        let definition = (topic.partitions.len(), configs);

        let first = self.definitions.entry(topic.id).or_insert_with(|| definition.clone());
        if *first != definition {
            let detail = format!("{} had {first:?}, and has {definition:?}", topic.id);
            history.fail("a restored topic has its partitions and configs", detail);
        }
    }

    /// Records the deletion or the restore of a topic with the name [`DRAFTS`].
    fn record_moves(&self, image: &MetadataImage, now: u64, history: &mut History) {
        let holder = |image: &MetadataImage| {
            let topic = image.topics.by_name(DRAFTS)?;
            Some((topic.id, image.trash.restored_epoch(topic.id)))
        };
        let old = holder(&self.image);
        let new = holder(image);
        if old == new {
            return;
        }

        if let Some((id, _)) = old {
            let topic = history.trash.topics.entry(id).or_default();
            topic.moves += 1;
            topic.deleted_at = Some(now);
        }
        if let Some((id, restored_epoch)) = new {
            history.trash.topics.entry(id).or_default().moves += 1;
            history.count("topics restored", u64::from(restored_epoch.is_some()));
        }
    }
}

impl World {
    /// Observes a node after one of its steps, and checks the newest metadata if that has changed.
    pub(crate) fn check_trash(&mut self, index: usize) {
        let now = self.sim.now();
        let machine = &self.machines[index];
        let mut history = self.context.history();
        self.trash.observe(machine, now);
        self.trash.record_reports(machine, now, &mut history);
        if let Some(process) = &machine.process {
            history.trash.applied_offsets.insert(index, process.applied_offset().0);
        }

        // The metadata of a recovered cluster does not continue the earlier one.
        let image = self.sim.image.borrow();
        if Arc::ptr_eq(&image, &self.trash.image) || self.sim.phase() == Phase::Disaster {
            return;
        }

        let config = self.sim.trash;
        if config.retention_ms == 0 && !image.trash.is_empty() {
            history.fail("a trash that is off stays empty", format!("{:?}", image.trash));
        }
        self.trash.check_erased(&image, config, now, &mut history);
        self.trash.check_definition(&image, &mut history);
        self.trash.record_moves(&image, now, &mut history);
        self.record_trash_damage(&image, &mut history);

        self.trash.trashed.extend(image.trash.entries().map(|entry| entry.topic.id));
        self.trash.image = Arc::clone(&image);
        self.trash.checked_at = now;
    }

    /// Records the nodes that may have lost their replicas of the topics with the name [`DRAFTS`].
    fn record_trash_damage(&self, image: &MetadataImage, history: &mut History) {
        let is_removed = |machine: &Machine| machine.desired_state == DesiredState::Removed;
        let live = image.topics.by_name(DRAFTS);
        let trashed = image.trash.entries().map(|entry| &entry.topic).filter(|topic| &*topic.name == DRAFTS);

        for topic in live.into_iter().chain(trashed) {
            let generation = history.trash.topics.entry(topic.id).or_default();

            // A topic that is live and fully in sync in two consecutive images has repaired its earlier
            // losses.
            let is_in_sync = |image: &MetadataImage| {
                let partitions = image.topics.by_id(topic.id).map(|topic| &topic.partitions);
                partitions
                    .is_some_and(|all| all.values().all(|state| state.isr.len() == state.replicas.len()))
            };
            if is_in_sync(&self.trash.image) && is_in_sync(image) {
                generation.damaged_nodes.clear();
            }

            let has_replica = |machine: &&Machine| {
                topic.partitions.values().any(|state| state.replicas.contains(&broker_id(machine.index())))
            };
            let holders = self.machines.iter().filter(has_replica);
            let damaged = holders.filter(|machine| machine.has_lost_data || is_removed(machine));
            generation.damaged_nodes.extend(damaged.map(Machine::index));

            // A drain does not move the replicas in the trash.
            let is_gone = |id: &BrokerId| is_removed(&self.machines[id.0 as usize - 1]);
            let has_lost_all_eligible = topic.partitions.values().any(|partition| {
                let mut eligible = partition.isr.iter().chain(&partition.elr).peekable();
                eligible.peek().is_some() && eligible.all(is_gone)
            });
            generation.is_beyond_budget |= generation.damaged_nodes.len() > 1 || has_lost_all_eligible;
        }
    }

    /// Describes a directory in the trash of a node whose topic is erased, if there is one. A node that
    /// has missed the purge has no evidence for a removal, and reports the directory instead.
    pub(crate) fn unfinished_purge(&self) -> Option<String> {
        let image = self.sim.image.borrow();
        let is_erased = |id: TopicId| self.trash.trashed.contains(&id) && !has_topic(&image, id);
        self.present().find_map(|(index, machine)| {
            let is_reported = |path: &PathBuf| self.trash.strays.contains(&(index, path.clone()));
            let (path, _) =
                trash_dirs(machine).into_iter().find(|(path, id)| is_erased(*id) && !is_reported(path))?;
            Some(format!("node {} keeps {} of an erased topic", index + 1, path.display()))
        })
    }

    /// Draws a directory in the trash of a node, if that has one of a topic that may be restored.
    pub(crate) fn choose_trash_dir(&self, index: usize) -> Option<PathBuf> {
        let image = self.sim.image.borrow();
        let mut dirs = trash_dirs(&self.machines[index]);
        dirs.retain(|(_, id)| image.trash.get(*id).is_some_and(|entry| &*entry.topic.name == DRAFTS));
        if dirs.is_empty() {
            return None;
        }

        let (path, _) = dirs.swap_remove(self.sim.index(dirs.len()));
        Some(path)
    }
}

/// Returns `true` if a topic is live or in the trash.
pub(crate) fn has_topic(image: &MetadataImage, id: TopicId) -> bool {
    image.topics.by_id(id).is_some() || image.trash.contains(id)
}

/// Checks that a directory that a broker has set aside is not its only copy of a replica that a restore
/// needs.
fn check_stray(machine: &Machine, path: &Path, history: &mut History) {
    let Some(image) = machine.process.as_ref().map(Process::image) else { return };
    let Some(name) = path.file_name().and_then(|name| ReplicaDirName::parse(name.to_str()?)) else { return };
    let metadata = machine.disk.contents(&path.join(PARTITION_METADATA)).unwrap_or_default();
    let is_own = |topic: &&Arc<TopicImage>| metadata == partition_metadata::format(topic.id).as_bytes();
    let Some(topic) = image.trash.entries().map(|entry| &entry.topic).find(is_own) else { return };

    let partition = topic.partition(name.topic_partition.partition);
    let is_needed = partition.is_some_and(|partition| partition.isr.contains(&broker_id(machine.index())));
    let has_copy = LOG_DIRS.map(Path::new).into_iter().any(|log_dir| {
        let in_trash = trash::path_of(log_dir, name.topic_partition.clone(), topic.id);
        in_trash != path && !machine.disk.names(&in_trash).is_empty()
    });
    if is_needed && !has_copy && !machine.has_lost_data {
        let detail = format!("node {} reports {} of {}", machine.index() + 1, path.display(), topic.id);
        history.fail("no replica in the trash is set aside", detail);
    }
}

/// Returns the stray directories of a machine, each with the topic id that it has if it is in the trash.
fn trash_dirs(machine: &Machine) -> Vec<(PathBuf, TopicId)> {
    let mut dirs = Vec::new();
    for log_dir in LOG_DIRS.map(Path::new) {
        for name in machine.disk.names(log_dir) {
            let id = ReplicaDirName::parse(&name).and_then(|name| trash::topic_id_of(&name));
            dirs.extend(id.map(|id| (log_dir.join(name), id)));
        }
    }
    dirs
}
