//! The sticky task assignor: tasks stay with their owner or move to their standby state, as far as the load
//! stays balanced.
//!
//! ```text
//!   active:   previous owner ─► member with its state ─► least loaded process, its least loaded member
//!   standby:  previous owner ─► member with its state ─► least loaded process that has nothing of the task
//! ```
//! A member has a task's state if it had the standby task, or reports an offset for it from its disk. After a
//! restart, members have new ids, so only the offsets tell where the state is.
//!
//! A member keeps tasks up to its quota, the even share. When a member reaches it, the quota is recomputed
//! for the remaining members. Source: KIP-1071; Kafka `StickyTaskAssignor`, `ProcessState`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;

use super::tasks::{ByKind, Tasks};
use crate::messages::StreamsDescribedTaskOffset;

/// A subtopology, as input to the assignor.
pub(super) struct AssignedSubtopology<'a> {
    pub(super) id: &'a str,
    pub(super) task_count: i32,
    /// The subtopology has state that standby tasks can replicate.
    pub(super) is_stateful: bool,
}

/// A member, as input to the assignor.
pub(super) struct AssignedMember<'a> {
    pub(super) process_id: &'a str,
    /// The member's previous target assignment.
    pub(super) previous: &'a ByKind<Tasks>,
    /// The tasks whose state the member has on its disk, with their changelog offsets.
    pub(super) stored: &'a [StreamsDescribedTaskOffset],
}

/// Index of the subtopology, and partition.
type TaskId = (usize, i32);

/// Returns the target assignment of each member. `subtopologies` are sorted by id. Each stateful task gets up
/// to `standby_replicas` standby tasks, in distinct processes. O(tasks × log members).
pub(super) fn assign(
    subtopologies: &[AssignedSubtopology<'_>],
    members: &[AssignedMember<'_>],
    standby_replicas: usize,
) -> Vec<ByKind<Tasks>> {
    if members.is_empty() {
        return Vec::new();
    }

    let tasks_of = |is_wanted: fn(&AssignedSubtopology<'_>) -> bool| -> Vec<TaskId> {
        let wanted = subtopologies.iter().enumerate().filter(move |(_, subtopology)| is_wanted(subtopology));
        wanted
            .flat_map(|(index, subtopology)| {
                (0..subtopology.task_count).map(move |partition| (index, partition))
            })
            .collect()
    };
    let active = tasks_of(|_| true);
    let stateful = tasks_of(|subtopology| subtopology.is_stateful);

    let previous = Previous::new(subtopologies, members);
    let mut load = Load::new(members, active.len(), active.len() + stateful.len() * standby_replicas);
    load.assign_active(active, &previous);
    if standby_replicas > 0 {
        load.assign_standby(stateful, standby_replicas, &previous);
    }
    load.into_assignments(subtopologies)
}

/// The previous owners of each task.
struct Previous {
    active: BTreeMap<TaskId, usize>,
    /// The members that have a copy of the task's state, by index.
    copies: BTreeMap<TaskId, BTreeMap<usize, Freshness>>,
}

/// The quality of one copy of a task's state. A greater one needs less restoration.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Freshness {
    /// The member had the standby task, which follows the changelogs.
    is_standby: bool,
    /// The reported sum of the changelog offsets, or 0.
    offset: i64,
}

impl Previous {
    fn new(subtopologies: &[AssignedSubtopology<'_>], members: &[AssignedMember<'_>]) -> Self {
        let indexes: BTreeMap<&str, usize> = subtopologies
            .iter()
            .enumerate()
            .map(|(index, subtopology)| (subtopology.id, index))
            .collect_map();
        let mut previous = Self { active: BTreeMap::new(), copies: BTreeMap::new() };
        let flat = |tasks: &Tasks| -> Vec<TaskId> {
            let known =
                tasks.iter().filter_map(|(id, partitions)| Some((*indexes.get(id.as_str())?, partitions)));
            known
                .flat_map(|(index, partitions)| partitions.iter().map(move |partition| (index, *partition)))
                .collect()
        };

        for (index, member) in members.iter().enumerate() {
            previous.active.extend(flat(&member.previous.active).into_iter().map(|task| (task, index)));
            for task in flat(&member.previous.standby) {
                previous.copies.entry(task).or_default().entry(index).or_default().is_standby = true;
            }
            for stored in member.stored {
                let Some(&subtopology) = indexes.get(stored.subtopology_id.as_str()) else { continue };

                // A member can report any number of tasks that do not exist, and each would allocate a map.
                if !(0..subtopologies[subtopology].task_count).contains(&stored.partition) {
                    continue;
                }
                let copies = previous.copies.entry((subtopology, stored.partition)).or_default();
                copies.entry(index).or_default().offset = stored.offset;
            }
        }
        previous
    }
}

/// The even share of a number of tasks.
struct Quota {
    /// Number of tasks for the members that have not reached their share.
    tasks: usize,
    /// Number of those members.
    members: usize,
    /// `tasks` divided by `members`, rounded up.
    share: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members, share: tasks.div_ceil(members) }
    }

    /// Updates the quota after a member has reached `member_tasks` tasks. For example, 7 tasks give 3 members
    /// a share of 3. Once one member has 3, the share of the other two is 2.
    fn count(&mut self, member_tasks: usize) {
        if member_tasks == self.share {
            self.members = self.members.saturating_sub(1);
            self.tasks = self.tasks.saturating_sub(member_tasks);
            self.share = if self.members == 0 { 0 } else { self.tasks.div_ceil(self.members) };
        }
    }
}

#[derive(Default)]
struct Process {
    /// The members of the process, as pairs of task count and member index.
    members: BTreeSet<(usize, usize)>,
    tasks: BTreeSet<TaskId>,
    task_count: usize,
}

impl Process {
    /// Returns the number of tasks per member, in fixed point with enough precision to order processes.
    fn load(&self) -> u64 {
        const SCALE: u64 = 1 << 20;
        self.task_count as u64 * SCALE / self.members.len().max(1) as u64
    }
}

#[derive(Default)]
struct MemberLoad {
    process: usize,
    active: BTreeSet<TaskId>,
    standby: BTreeSet<TaskId>,
}

impl MemberLoad {
    fn count(&self) -> usize {
        self.active.len() + self.standby.len()
    }
}

/// The assignment in progress.
struct Load {
    members: Vec<MemberLoad>,
    processes: Vec<Process>,
    /// Processes by their load.
    by_load: BTreeSet<(u64, usize)>,
    /// The quota of active tasks.
    active_quota: Quota,
    /// The quota of active and standby tasks together.
    quota: Quota,
}

impl Load {
    fn new(members: &[AssignedMember<'_>], active_count: usize, count: usize) -> Self {
        let mut indexes = BTreeMap::<&str, usize>::new();
        let mut processes = Vec::<Process>::new();
        let mut loads = Vec::with_capacity(members.len());
        for (index, member) in members.iter().enumerate() {
            let process = *indexes.entry(member.process_id).or_insert_with(|| {
                processes.push(Process::default());
                processes.len() - 1
            });
            processes[process].members.insert((0, index));
            loads.push(MemberLoad { process, ..MemberLoad::default() });
        }

        Self {
            by_load: (0..processes.len()).map(|process| (0, process)).collect_set(),
            members: loads,
            processes,
            active_quota: Quota::new(active_count, members.len()),
            quota: Quota::new(count, members.len()),
        }
    }

    /// Gives a task to a member, and updates the orders by load and the quotas.
    fn add(&mut self, member_index: usize, task: TaskId, is_active: bool) {
        let member = &mut self.members[member_index];
        let before = member.count();
        if is_active {
            member.active.insert(task);
        } else {
            member.standby.insert(task);
        }

        let process = &mut self.processes[member.process];
        self.by_load.remove(&(process.load(), member.process));
        process.members.remove(&(before, member_index));
        process.members.insert((before + 1, member_index));
        process.tasks.insert(task);
        process.task_count += 1;
        self.by_load.insert((process.load(), member.process));

        if is_active {
            self.active_quota.count(before + 1);
        }
        self.quota.count(before + 1);
    }

    /// Returns the least loaded member of the least loaded process that satisfies `may_have`.
    fn least_loaded(&self, may_have: impl Fn(&Process) -> bool) -> Option<usize> {
        let mut processes = self.by_load.iter().map(|(_, process)| &self.processes[*process]);
        let process = processes.find(|process| may_have(process))?;
        process.members.first().map(|(_, member)| *member)
    }

    /// Returns the member with the best copy of `task` among those that satisfy `may_have`. Of equal copies,
    /// that of the least loaded member wins.
    fn best_copy(
        &self,
        task: TaskId,
        previous: &Previous,
        may_have: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let able = previous.copies.get(&task)?.iter().filter(|(member, _)| may_have(**member));
        let best = able.min_by_key(|(member, freshness)| {
            let member = &self.members[**member];
            (Reverse(**freshness), self.processes[member.process].load(), member.count())
        });
        best.map(|(member, _)| *member)
    }

    fn may_have_active(&self, member: usize) -> bool {
        self.members[member].count() < self.active_quota.share
    }

    fn may_have_standby(&self, member: usize, task: TaskId) -> bool {
        let member = &self.members[member];
        member.count() < self.quota.share && !self.processes[member.process].tasks.contains(&task)
    }

    fn assign_active(&mut self, mut tasks: Vec<TaskId>, previous: &Previous) {
        // Order by partition first, so that the tasks of a subtopology are spread across members.
        tasks.sort_by_key(|(subtopology, partition)| (*partition, *subtopology));

        // A task stays with its previous owner, if that is below its quota.
        tasks.retain(|task| {
            let owner = previous.active.get(task).copied();
            !self.try_add_active(owner, *task)
        });

        // Otherwise it goes to a member that already has its state.
        tasks.retain(|task| {
            let holder = self.best_copy(*task, previous, |member| self.may_have_active(member));
            !self.try_add_active(holder, *task)
        });

        // The remaining tasks go to the least loaded members.
        tasks.sort_unstable();
        for task in tasks {
            if let Some(member) = self.least_loaded(|_| true) {
                self.add(member, task, true);
            }
        }
    }

    /// Gives an active task to `member` and returns `true`, unless there is no member or it has reached its
    /// quota.
    fn try_add_active(&mut self, member: Option<usize>, task: TaskId) -> bool {
        let Some(member) = member else { return false };
        if !self.may_have_active(member) {
            return false;
        }

        self.add(member, task, true);
        true
    }

    /// Assigns up to `replicas` standby tasks for each of `tasks`. A process never gets the same task twice.
    fn assign_standby(&mut self, mut tasks: Vec<TaskId>, replicas: usize, previous: &Previous) {
        tasks.sort_by_key(|(subtopology, partition)| Reverse((*partition, *subtopology)));

        // Prefer the members that already have the task's state: its previous owner, and then those with a
        // copy. `left` gets the tasks that still lack replicas, with their number.
        let mut left = Vec::new();
        for task in tasks {
            for placed in 0..replicas {
                let may_have = |member: usize| self.may_have_standby(member, task);
                let owner = previous.active.get(&task).copied().filter(|owner| may_have(*owner));
                match owner.or_else(|| self.best_copy(task, previous, may_have)) {
                    Some(member) => self.add(member, task, false),
                    None => {
                        left.push((task, replicas - placed));
                        break;
                    }
                }
            }
        }

        // The remaining replicas go to the least loaded processes.
        left.sort_unstable_by(|a, b| b.cmp(a));
        for (task, replicas) in left {
            for _ in 0..replicas {
                // If every process already has the task, it gets fewer standby replicas than configured.
                let Some(member) = self.least_loaded(|process| !process.tasks.contains(&task)) else { break };
                self.add(member, task, false);
            }
        }
    }

    fn into_assignments(self, subtopologies: &[AssignedSubtopology<'_>]) -> Vec<ByKind<Tasks>> {
        let named = |tasks: BTreeSet<TaskId>| {
            let mut by_index = BTreeMap::<usize, BTreeSet<i32>>::new();
            for (subtopology, partition) in tasks {
                by_index.entry(subtopology).or_default().insert(partition);
            }
            by_index
                .into_iter()
                .map(|(index, partitions)| (subtopologies[index].id.to_owned(), partitions))
                .collect_map()
        };

        let members = self.members.into_iter();
        members
            .map(|member| ByKind {
                active: named(member.active),
                standby: named(member.standby),
                warmup: Tasks::new(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the assignor and compares each member's tasks with `expected`, which has standby tasks in
    /// parentheses.
    fn check(
        subtopologies: &[(&str, i32, bool)],
        members: &[(&str, ByKind<Tasks>)],
        replicas: usize,
        expected: &[&str],
    ) -> Vec<ByKind<Tasks>> {
        let subtopologies: Vec<_> = subtopologies
            .iter()
            .map(|&(id, task_count, is_stateful)| AssignedSubtopology { id, task_count, is_stateful })
            .collect();
        let assigned_members: Vec<_> = members
            .iter()
            .map(|(process_id, previous)| AssignedMember { process_id, previous, stored: &[] })
            .collect();
        let assignments = assign(&subtopologies, &assigned_members, replicas);
        let shown: Vec<String> = assignments.iter().map(show).collect();
        assert_eq!(shown, expected);
        assignments
    }

    fn show(assignment: &ByKind<Tasks>) -> String {
        let flat = |tasks: &Tasks| -> Vec<String> {
            tasks.iter().flat_map(|(id, ps)| ps.iter().map(move |p| format!("{id}_{p}"))).collect()
        };
        let standby = flat(&assignment.standby).into_iter().map(|task| format!("({task})"));
        flat(&assignment.active).into_iter().chain(standby).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn new_tasks_go_to_least_loaded_process() {
        let new = ByKind::default;
        check(
            &[("0", 3, false), ("1", 3, true)],
            &[("a", new()), ("b", new())],
            0,
            &["0_0 0_2 1_1", "0_1 1_0 1_2"],
        );
        // Each of the two members of process `a` gets as many tasks as the single member of `b`.
        check(
            &[("0", 6, false)],
            &[("a", new()), ("a", new()), ("b", new())],
            0,
            &["0_0 0_3", "0_2 0_5", "0_1 0_4"],
        );
    }

    #[test]
    fn tasks_stay_with_owner_up_to_quota() {
        let alone = check(&[("0", 4, true)], &[("a", ByKind::default())], 0, &["0_0 0_1 0_2 0_3"]);
        let two = [("a", alone[0].clone()), ("b", ByKind::default())];
        let shared = check(&[("0", 4, true)], &two, 0, &["0_0 0_1", "0_2 0_3"]);
        // No task moves if the input is unchanged.
        let two = [("a", shared[0].clone()), ("b", shared[1].clone())];
        check(&[("0", 4, true)], &two, 0, &["0_0 0_1", "0_2 0_3"]);
    }

    #[test]
    fn standby_tasks_run_in_other_processes_and_take_over() {
        let new = ByKind::default;
        let members = [("a", new()), ("b", new())];
        let copied = check(&[("0", 2, true)], &members, 1, &["0_0 (0_1)", "0_1 (0_0)"]);
        // The first member has left, so its task moves to its standby.
        check(&[("0", 2, true)], &[("b", copied[1].clone()), ("c", new())], 1, &["0_1 (0_0)", "0_0 (0_1)"]);
        // A single process gets no standby tasks.
        check(&[("0", 2, true)], &[("a", new())], 2, &["0_0 0_1"]);
    }

    /// KAFKA-21167.
    #[test]
    fn member_at_its_quota_does_not_hide_another_copy() {
        let tasks =
            |partitions: &[i32]| Tasks::from([("0".to_owned(), partitions.iter().copied().collect())]);
        let full = ByKind { active: tasks(&[0]), standby: tasks(&[3]), ..ByKind::default() };
        let has_copy = ByKind { standby: tasks(&[3]), ..ByKind::default() };
        let busy = ByKind { active: tasks(&[1]), ..ByKind::default() };
        let members = [("a", full), ("a", ByKind::default()), ("b", busy), ("b", has_copy)];
        check(&[("0", 4, true)], &members, 0, &["0_0", "0_2", "0_1", "0_3"]);
    }

    #[test]
    fn offsets_of_tasks_that_do_not_exist_are_ignored() {
        let offset =
            |partition| StreamsDescribedTaskOffset { subtopology_id: "0".to_owned(), partition, offset: 7 };
        let stored = [offset(-1), offset(1), offset(2)];
        let nothing = ByKind::default();
        let member = AssignedMember { process_id: "a", previous: &nothing, stored: &stored };
        let subtopology = AssignedSubtopology { id: "0", task_count: 2, is_stateful: true };

        let previous = Previous::new(&[subtopology], &[member]);
        assert_eq!(previous.copies.into_keys().collect::<Vec<_>>(), [(0, 1)]);
    }

    #[test]
    fn active_tasks_are_assigned_once_and_balanced() {
        for members in 1..12_usize {
            for tasks in [1, 7, 24, 100] {
                let members: Vec<(String, ByKind<Tasks>)> =
                    (0..members).map(|index| (format!("p{}", index / 2), ByKind::default())).collect();
                let assigned: Vec<_> = members
                    .iter()
                    .map(|(p, previous)| AssignedMember { process_id: p, previous, stored: &[] })
                    .collect();
                let subtopology = AssignedSubtopology { id: "0", task_count: tasks, is_stateful: true };
                let result = assign(&[subtopology], &assigned, 1);
                let counts: Vec<usize> =
                    result.iter().map(|a| a.active.values().map(BTreeSet::len).sum::<usize>()).collect();
                assert_eq!(counts.iter().sum::<usize>(), tasks as usize);
                let least = counts.iter().min().unwrap();
                let most = counts.iter().max().unwrap();
                assert!(most - least <= 1, "{counts:?}");
            }
        }
    }
}
