//! The mistakes that concern one node. The other nodes have all acknowledged records, so none may be lost.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use ottla_protocol::types::{BrokerId, Offset, PartitionId};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::layout::CLUSTER_METADATA_DIR;

use super::Twin;
use crate::invariants::synced_metadata_end;
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::{DesiredState, LOG_DIRS, Machine, log_dirs};
use crate::process::Exit;
use crate::workload::TOPICS;
use crate::world::World;

/// The place of the second log directory while its disk is not mounted.
pub(super) const HIDDEN_DIR: &str = "/unmounted";
/// Time without faults in which a replaced process must stop, in nanoseconds.
const STOP_TIMEOUT: u64 = 40 * SECOND;
/// Distinguishes the incarnations of clones from those of their nodes.
const CLONE_INCARNATIONS: u64 = 1 << 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The disk is replaced with a backup.
    Restore,
    /// The node starts once without a disk.
    HideDisk,
    RemoveFiles,
    /// The node starts once with other voters.
    EditVoters,
    /// The process is paused, another machine takes its id, and it resumes.
    Replace,
    /// A copy of the node runs as a cluster of its own, with the same remote storage.
    Clone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The process stops, and the other voters get all of its metadata.
    Stopping,
    /// The mistake is made, and lasts at least until this time.
    Made(u64),
    /// The process stops again, or the replaced one has resumed at this time.
    Undoing(u64),
}

/// A mistake in progress.
#[derive(Debug)]
pub(super) struct Mistake {
    pub node: usize,
    kind: Kind,
    stage: Stage,
    /// Whether the node has declined to start.
    is_rejected: bool,
    hidden: Option<Hidden>,
}

struct Hidden(SimulatedDisk);

impl std::fmt::Debug for Hidden {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a disk")
    }
}

impl World {
    /// Returns `true` if the operator is idle, and the node serves and has no fault planned.
    pub(crate) fn may_make_mistake(&self, index: usize) -> bool {
        let machine = &self.machines[index];
        let is_ready =
            machine.process.as_ref().is_some_and(|process| process.is_ready && !process.is_stopping);
        let has_fault = machine.may_lose_data_soon() || self.has_corruption(index);
        self.operator.mistake.is_none() && is_ready && !has_fault
    }

    /// Draws a mistake for a node, and begins it. Most kinds need the node to be down first.
    pub(crate) fn begin_mistake(&mut self, node: usize) {
        let sim = Rc::clone(&self.sim);

        // A kind that is listed twice is twice as likely. A clone needs remote storage, and a restore a
        // backup.
        let kinds = [Kind::Restore, Kind::HideDisk, Kind::RemoveFiles, Kind::EditVoters, Kind::Replace];
        let mut kinds = [&kinds[..], &[Kind::RemoveFiles, Kind::Replace]].concat();
        if sim.tiering.is_some() {
            kinds.extend([Kind::Clone; 2]);
        }
        kinds.retain(|kind| *kind != Kind::Restore || !self.operator.backups[node].is_empty());
        let kind = kinds[sim.index(kinds.len())];
        sim.log(|| format!("the operator begins {kind:?} on node {}", node + 1));

        if matches!(kind, Kind::Restore | Kind::Replace | Kind::Clone) {
            self.operator.copied.insert(node);
        }

        let mut stage = Stage::Stopping;
        let machine = &mut self.machines[node];
        machine.has_lost_data |= kind != Kind::Clone;
        match kind {
            Kind::Clone => {
                self.start_clone(node);
                stage = Stage::Made(sim.now() + sim.range(5 * SECOND, 40 * SECOND));
            }
            Kind::Replace => {
                // The new machine must not inherit the faults that were planned for the old one.
                machine.disk.clear_faults();
                machine.planned_crash = None;

                // The end of a slow disk reaches only the new machine, so the old one's would last forever.
                machine.disk_delay = Machine::DISK_DELAY;
                self.operator.twin = Some(Twin { machine: self.replace_machine(node), is_clone: false });
            }
            _ if sim.chance(500) => machine.hold(&sim),
            _ => {
                machine.desired_state = DesiredState::Held;
                self.crash(node, CrashMode::ProcessKill, MS);
            }
        }

        self.operator.mistake = Some(Mistake { node, kind, stage, is_rejected: false, hidden: None });
    }

    /// Pauses the node's process, and returns its machine. The node gets a new one, which does not start yet.
    fn replace_machine(&mut self, node: usize) -> Machine {
        let mut new = Machine::new(node, &self.sim, self.machines[node].cluster_config);
        if self.sim.chance(500) {
            new.disk = self.copy_of(&self.machines[node].disk);
        }
        new.lost_dir_ids.clone_from(&self.machines[node].lost_dir_ids);
        new.incarnations = self.machines[node].incarnations;
        new.has_lost_data = true;
        new.desired_state = DesiredState::Held;

        let mut old = std::mem::replace(&mut self.machines[node], new);
        old.paused_until = self.sim.now() + SECOND;
        old
    }

    /// Starts a copy of a node as a cluster of its own.
    fn start_clone(&mut self, node: usize) {
        let sim = Rc::clone(&self.sim);

        // In about half of the cases the index is beyond the backups, and the clone gets the current disk.
        let backups = &self.operator.backups[node];
        let backup = backups.get(sim.index(2 * backups.len() + 1)).map(|(_, disk)| disk);

        let mut machine = Machine::new(node, &sim, self.machines[node].cluster_config);
        machine.disk = self.copy_of(backup.unwrap_or(&self.machines[node].disk));
        machine.incarnations = CLONE_INCARNATIONS + sim.now();

        // A copy of a node that has no metadata yet cannot be recovered.
        if machine.recover_quorum(&sim).is_ok() {
            if let Err(reason) = machine.start(&sim) {
                return self.context.history().fail("a recovered node starts", reason);
            }

            self.context.history().count("clones started", 1);
            self.operator.twin = Some(Twin { machine, is_clone: true });
            self.operator.has_cloned = true;
        }
    }

    /// Takes the next step of the mistake in progress. An arm that returns early ends the mistake, because it
    /// does not put it back.
    pub(super) fn continue_mistake(&mut self) {
        let sim = Rc::clone(&self.sim);
        let Some(mut mistake) = self.operator.mistake.take() else { return };
        let Mistake { node, kind, stage, is_rejected, .. } = mistake;

        // A replaced process stays paused until the stage in which it resumes.
        if let Some(twin) = &mut self.operator.twin
            && !twin.is_clone
            && !matches!(stage, Stage::Undoing(_))
        {
            twin.machine.paused_until = sim.now() + SECOND;
        }

        let is_ready = self.machines[node].process.as_ref().is_some_and(|process| process.is_ready);
        match (kind, stage) {
            (_, Stage::Stopping) if self.stop_safely(node) => {
                self.make(&mut mistake);
                mistake.stage = Stage::Made(sim.now() + sim.range(0, 10 * SECOND));
                self.machines[node].release(&sim);
            }
            (Kind::Clone, Stage::Made(until)) if until <= sim.now() => return self.stop_twin(),
            (Kind::Restore | Kind::RemoveFiles, Stage::Made(_)) if is_ready => return,
            (Kind::Replace, Stage::Made(_))
                if is_ready && (self.unhealthy_reason().is_none() || sim.chance(100)) =>
            {
                sim.log(|| format!("the replaced process of node {} resumes", node + 1));
                self.context.history().count("replaced processes resumed", 1);
                mistake.stage = Stage::Undoing(sim.now());
                // The successor then lacks whatever the replaced process acknowledges in its name.
                if sim.phase() == Phase::Faults && sim.chance(600) {
                    self.machines[node].paused_until = sim.now() + sim.range(2 * SECOND, 8 * SECOND);
                }
            }
            (Kind::Replace, Stage::Undoing(_)) if self.operator.twin.is_none() => return,

            // The timeout for its stop counts only from the end of the faults.
            (Kind::Replace, Stage::Undoing(_)) if sim.phase() == Phase::Faults => {
                mistake.stage = Stage::Undoing(sim.now())
            }
            (Kind::Replace, Stage::Undoing(since)) if sim.now() > since + STOP_TIMEOUT => {
                self.fail_early("a replaced process stops", format!("node {}", node + 1));
                return self.stop_twin();
            }
            (Kind::Replace, _) => {}
            (_, Stage::Made(until))
                if is_rejected
                    || (until <= sim.now() && matches!(kind, Kind::HideDisk | Kind::EditVoters)) =>
            {
                mistake.stage = Stage::Undoing(sim.now());
            }
            (_, Stage::Undoing(_)) if self.stop_safely(node) => {
                self.undo(&mut mistake);
                self.give_up_missing_dirs(node);

                // What remains is to wait until the node is ready, as after a restore.
                mistake.kind = Kind::Restore;
                mistake.stage = Stage::Made(0);
                mistake.is_rejected = false;
                self.machines[node].release(&sim);
            }
            _ => {}
        }

        self.operator.mistake = Some(mistake);
    }

    /// Stops a node. Returns `true` once it is down and the quorum does not need its disk: another node
    /// leads, and both others have its metadata.
    fn stop_safely(&mut self, node: usize) -> bool {
        let machine = &mut self.machines[node];
        machine.hold(&self.sim);
        if machine.process.as_ref().is_some_and(|process| !process.is_ready) {
            self.crash(node, CrashMode::ProcessKill, MS);
        }

        let committed = self.checker.committed_image().map(|image| image.provenance.last_contained_offset);
        let others = || self.present().filter(|(index, _)| *index != node).map(|(_, machine)| machine);
        self.machines[node].process.is_none()
            && others().all(|machine| Some(synced_metadata_end(machine)) > committed)
            && others().any(|machine| {
                machine.process.as_ref().is_some_and(|process| process.quorum_leader_epoch().is_some())
            })
    }

    /// Makes a mistake on its node, which must be down.
    fn make(&mut self, mistake: &mut Mistake) {
        let sim = Rc::clone(&self.sim);
        let node = mistake.node;
        self.end_disk_faults(node);

        let count = match mistake.kind {
            Kind::Restore => "disks restored",
            Kind::HideDisk => "disks hidden",
            Kind::RemoveFiles => "removals of files",
            Kind::EditVoters => "edits of the voters",
            Kind::Replace => return self.give_up_missing_dirs(node),
            Kind::Clone => return,
        };
        self.context.history().count(count, 1);

        match mistake.kind {
            Kind::Restore => {
                let backups = &self.operator.backups[node];
                let (at, backup) = &backups[sim.index(backups.len())];
                sim.log(|| format!("the operator restores node {} from second {}", node + 1, at / SECOND));
                self.machines[node].disk = self.copy_of(backup);
                self.give_up_missing_dirs(node);
            }
            Kind::HideDisk if log_dirs(&sim).len() > 1 => {
                let disk = &self.machines[node].disk;
                let mount_point = Path::new(LOG_DIRS[1]);
                let hidden = disk
                    .rename(mount_point, Path::new(HIDDEN_DIR))
                    .and_then(|()| disk.create_dir_all(mount_point));
                hidden.and_then(|()| disk.sync_all(Path::new("/"))).expect("the disk has no faults");
            }
            Kind::HideDisk => {
                let empty = Machine::new(node, &sim, self.machines[node].cluster_config).disk;
                mistake.hidden = Some(Hidden(std::mem::replace(&mut self.machines[node].disk, empty)));
            }
            Kind::RemoveFiles => self.remove_files(node),
            _ => {
                // The node is the only voter, or has lost one voter, or has two that do not exist.
                let own = node + 1;
                let other = (node + 1) % 3 + 1;
                self.machines[node].edited_voters =
                    Some([vec![own], vec![own, other], vec![own, 4, 5]][sim.index(3)].clone());
            }
        }
    }

    /// Reverts a mistake on its node, which must be down.
    fn undo(&mut self, mistake: &mut Mistake) {
        let sim = Rc::clone(&self.sim);
        let node = mistake.node;
        sim.log(|| format!("the operator undoes {:?} on node {}", mistake.kind, node + 1));
        self.end_disk_faults(node);

        let machine = &mut self.machines[node];
        match (mistake.kind, mistake.hidden.take()) {
            (_, Some(Hidden(disk))) => machine.disk = disk.copy(None),
            (Kind::HideDisk, None) => {
                let disk = &machine.disk;
                let mount_point = Path::new(LOG_DIRS[1]);
                let mounted = disk
                    .remove_dir_all(mount_point)
                    .and_then(|_| disk.rename(Path::new(HIDDEN_DIR), mount_point));
                mounted.and_then(|()| disk.sync_all(Path::new("/"))).expect("the disk has no faults");
                self.operator.remounted.insert(node);
            }
            (Kind::EditVoters, _) => machine.edited_voters = None,
            // The guide's way out for a node that does not start.
            _ => machine.disk = Machine::new(node, &sim, machine.cluster_config).disk,
        }
    }

    /// Gives up the directories that the metadata names for a node, and that the operator has discarded.
    fn give_up_missing_dirs(&mut self, node: usize) {
        let Some(image) = self.newest_image().cloned() else { return };
        let machine = &mut self.machines[node];
        let id = BrokerId(node as i32 + 1);
        let present = LOG_DIRS.map(|dir| machine.disk.contents(&Path::new(dir).join("meta.properties")));
        let present = String::from_utf8_lossy(&present.map(Option::unwrap_or_default).concat()).into_owned();

        let topics = image.topics.iter().chain(image.trash.entries().map(|entry| &entry.topic));
        let partitions = topics.flat_map(|topic| topic.partitions.values());
        let named = partitions.filter_map(|partition| partition.directory(id));
        machine
            .lost_dir_ids
            .extend(named.map(|dir_id| dir_id.to_string()).filter(|dir_id| !present.contains(dir_id)));
    }

    /// Ends the disk faults of a node. Faults that were meant for the broker must not hit the operator.
    pub(super) fn end_disk_faults(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.planned_crash = None;
        machine.has_disk_fault = false;
        machine.has_lost_data = true;
        machine.disk.crash(CrashMode::ProcessKill);
        machine.disk.set_capacity(u64::MAX);
    }

    /// Removes some files of the metadata log, of the log directory or of a replica, from a node that is
    /// down.
    fn remove_files(&mut self, node: usize) {
        let sim = &self.sim;
        let machine = &self.machines[node];
        let (topic, count) = TOPICS[sim.index(TOPICS.len())];
        let partition = sim.index(count as usize) as i32;
        let replica = machine.replica_dir(topic, partition);
        let log_dir = PathBuf::from(LOG_DIRS[0]);
        let metadata = Path::new(LOG_DIRS[0]).join(CLUSTER_METADATA_DIR);

        // Each choice is a directory, and the prefix or suffix of the names to remove in it.
        let choices = [
            (&metadata, ".log"),
            (&metadata, ".log"),
            (&metadata, ".checkpoint"),
            (&metadata, ""),
            (&log_dir, "-offset-checkpoint"),
            (&log_dir, ".snapshot"),
            (&log_dir, ".ottla_"),
            (&replica, ".log"),
            (&replica, ".log"),
            (&replica, "index"),
            (&replica, "leader-epoch-checkpoint"),
        ];
        let (dir, part) = choices[sim.index(choices.len())];
        let mut names = machine.disk.names(dir);
        names.retain(|name| name.ends_with(part) || name.starts_with(part));
        names.sort_unstable();

        // Of segments, the operator removes all, the oldest or the newest. Of other files, always all.
        let kept = sim.index(names.len().max(1));
        let names = [&names[..], &names[..names.len() - kept], &names[kept..]]
            [if part == ".log" { sim.index(3) } else { 0 }];

        sim.log(|| format!("the operator removes {names:?} in {} on node {}", dir.display(), node + 1));
        let removed = names.iter().try_for_each(|name| {
            // A repair of the metadata log leaves a directory.
            let path = dir.join(name);
            machine.disk.remove_file(&path).or_else(|_| machine.disk.remove_dir_all(&path)).map(drop)
        });
        removed.and_then(|()| machine.disk.sync_all(dir)).expect("the disk has no faults");

        // The broker reports a removed segment as a corrupt range.
        let topic_id = sim.image.borrow().topics.by_name(topic).map(|topic| topic.id);
        if *dir == replica
            && let Some(topic_id) = topic_id
        {
            for base_offset in names.iter().filter_map(|name| name.strip_suffix(".log")?.parse().ok()) {
                self.checker.record_damage(node, PartitionId { topic_id, partition }, Offset(base_offset));
            }
        }
    }

    /// Returns `true` if the node may decline to start, because of the mistake that was made on it.
    pub(crate) fn on_start_rejected(&mut self, index: usize, reason: &str) -> bool {
        // A restored node that has run may have appended to the history of another node, and cannot replay
        // its log then. The guide's way out is to remove its metadata log.
        if self.operator.recovered_voter().is_some_and(|voter| voter != index)
            && reason.starts_with("cannot replay")
        {
            return self.machines[index]
                .disk
                .remove_dir_all(&Path::new(LOG_DIRS[0]).join(CLUSTER_METADATA_DIR))
                .is_ok();
        }

        let is_forked = self.operator.has_forked_cluster();
        let mistake = self.operator.mistake.as_mut().filter(|mistake| mistake.node == index);
        let is_explained = |kind| match kind {
            Kind::EditVoters => reason.contains("controller.quorum.voters"),
            Kind::RemoveFiles => reason.contains("snapshot"),
            _ => false,
        };
        let Some(mistake) = mistake.filter(|mistake| is_explained(mistake.kind)) else { return is_forked };

        mistake.is_rejected = true;
        self.context.history().count("starts rejected", 1);
        true
    }

    /// Follows the advice of a node that has exited because a disk has come back with a replica that the node
    /// has created again meanwhile. Returns `false` if `reason` is another one, or no disk has come back.
    ///
    /// The node decides by itself, unless it was stopped before the metadata named the new directory.
    pub(crate) fn remove_outdated_replica(&mut self, index: usize, reason: &str) -> bool {
        let Some((name, _)) =
            reason.strip_prefix("duplicate replica: ").and_then(|rest| rest.split_once(' '))
        else {
            return false;
        };
        if !self.operator.remounted.contains(&index) {
            return false;
        }

        self.end_disk_faults(index);
        let disk = &self.machines[index].disk;
        let removed = disk.remove_dir_all(&Path::new(LOG_DIRS[1]).join(name));
        removed.and_then(|_| disk.sync_all(Path::new("/"))).expect("the disk has no faults");
        self.context.history().count("outdated replicas removed", 1);
        true
    }

    /// Handles the exit of the twin, if its work has caused one.
    pub(crate) fn after_twin_work(&mut self) {
        let twin = self.operator.twin.as_ref().and_then(|twin| twin.machine.process.as_ref());
        let Some(exit) = twin.and_then(|process| process.exit.clone()) else { return };
        if !matches!(&exit, Exit::Failed(reason) if reason.contains("another process has registered")) {
            self.context.history().fail("no fatal error without a disk fault", format!("a twin: {exit:?}"));
        }
        self.stop_twin();
    }

    fn stop_twin(&mut self) {
        let Some(Twin { machine, .. }) = self.operator.twin.take() else { return };
        self.sim.log(|| format!("the twin of node {} ends", machine.index() + 1));
        self.end_connections(machine.index(), machine.incarnations, true);
    }
}
