//! Sets of streams tasks.
//!
//! A task is one partition of a subtopology. A member either processes it (active) or replicates its state
//! (standby, or warm-up before taking it over).

use std::collections::{BTreeMap, BTreeSet};

use crate::messages::StreamsOwnedTasks;

/// Partitions by subtopology. Every subtopology has at least one partition.
pub(super) type Tasks = BTreeMap<String, BTreeSet<i32>>;

/// A member's tasks, each with the epoch in which it was assigned. The epoch is 0 for all but active tasks.
pub(super) type HeldTasks = BTreeMap<String, BTreeMap<i32, i32>>;

/// The role in which a member owns a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskKind {
    Active,
    Standby,
    Warmup,
}

/// One value for each [`TaskKind`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct ByKind<T> {
    pub(super) active: T,
    pub(super) standby: T,
    pub(super) warmup: T,
}

impl<T> ByKind<T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (TaskKind, &T)> {
        [
            (TaskKind::Active, &self.active),
            (TaskKind::Standby, &self.standby),
            (TaskKind::Warmup, &self.warmup),
        ]
        .into_iter()
    }

    pub(super) fn get(&self, kind: TaskKind) -> &T {
        match kind {
            TaskKind::Active => &self.active,
            TaskKind::Standby => &self.standby,
            TaskKind::Warmup => &self.warmup,
        }
    }

    pub(super) fn get_mut(&mut self, kind: TaskKind) -> &mut T {
        match kind {
            TaskKind::Active => &mut self.active,
            TaskKind::Standby => &mut self.standby,
            TaskKind::Warmup => &mut self.warmup,
        }
    }
}

impl ByKind<HeldTasks> {
    pub(super) fn is_empty(&self) -> bool {
        self.iter().all(|(_, tasks)| tasks.is_empty())
    }

    pub(super) fn has(&self, kind: TaskKind, subtopology: &str, partition: i32) -> bool {
        self.get(kind).get(subtopology).is_some_and(|partitions| partitions.contains_key(&partition))
    }

    pub(super) fn insert(&mut self, kind: TaskKind, subtopology: &str, partition: i32, epoch: i32) {
        self.get_mut(kind).entry(subtopology.to_owned()).or_default().insert(partition, epoch);
    }

    pub(super) fn remove(&mut self, kind: TaskKind, subtopology: &str, partition: i32) {
        let tasks = self.get_mut(kind);
        let Some(partitions) = tasks.get_mut(subtopology) else { return };
        partitions.remove(&partition);
        if partitions.is_empty() {
            tasks.remove(subtopology);
        }
    }

    /// Adds the tasks of `other`.
    pub(super) fn extend(&mut self, other: &Self) {
        for (kind, subtopology, partitions) in other.subtopologies() {
            self.get_mut(kind).entry(subtopology.clone()).or_default().extend(partitions);
        }
    }

    /// Returns the tasks of each subtopology, with their kind.
    pub(super) fn subtopologies(&self) -> impl Iterator<Item = (TaskKind, &String, &BTreeMap<i32, i32>)> {
        self.iter().flat_map(|(kind, tasks)| tasks.iter().map(move |(id, partitions)| (kind, id, partitions)))
    }
}

/// The tasks that a member reports in a heartbeat. A heartbeat omits them if they are unchanged.
pub(super) type OwnedTasks<'a> = ByKind<&'a [StreamsOwnedTasks]>;

/// Returns `true` if any of `owned` is in `held`. A member that reports nothing (`None`) may own anything.
pub(super) fn owns_any(owned: Option<&OwnedTasks<'_>>, held: &ByKind<HeldTasks>) -> bool {
    let Some(owned) = owned else { return true };
    owned.iter().zip(held.iter()).any(|((_, owned), (_, held))| {
        owned.iter().any(|tasks| {
            let held = held.get(&tasks.subtopology_id);
            held.is_some_and(|held| tasks.partitions.iter().any(|partition| held.contains_key(partition)))
        })
    })
}

/// Returns `true` if `held` has each task of `owned`, in the same role or as an active task. A member that
/// reports nothing (`None`) may own anything.
pub(super) fn is_covered(owned: Option<&OwnedTasks<'_>>, held: &ByKind<HeldTasks>) -> bool {
    let Some(owned) = owned else { return false };
    all_owned(owned, |kind, id, partition| {
        held.has(kind, id, partition) || held.has(TaskKind::Active, id, partition)
    })
}

fn all_owned(owned: &OwnedTasks<'_>, is_true: impl Fn(TaskKind, &str, i32) -> bool) -> bool {
    owned.iter().all(|(kind, owned)| {
        owned.iter().all(|tasks| {
            tasks.partitions.iter().all(|partition| is_true(kind, &tasks.subtopology_id, *partition))
        })
    })
}

/// Returns `true` if `owned` and `held` contain the same tasks.
pub(super) fn owns_exactly(owned: &OwnedTasks<'_>, held: &ByKind<HeldTasks>) -> bool {
    let count: usize = owned.iter().flat_map(|(_, owned)| *owned).map(|tasks| tasks.partitions.len()).sum();
    count == held.subtopologies().map(|(_, _, partitions)| partitions.len()).sum()
        && all_owned(owned, |kind, id, partition| held.has(kind, id, partition))
}
