//! Disks of limited sizes, the faults that make replicas move, and the invariant that no move makes a
//! partition unwritable.
//!
//! The workload writes a few megabytes, so the files of another program fill a disk up to one of the limits
//! of `ottla_metadata::disk_space`. The reserve is larger than the workload, so no write fails for that.

use std::path::{Path, PathBuf};

use ottla_metadata::disk_space;
use ottla_metadata::image::{MetadataImage, PartitionRegistration};
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::simulated::{CrashMode, Volume};

use crate::event::{Event, FaultEnd};
use crate::history::History;
use crate::kernel::{SECOND, Sim};
use crate::machine::{LOG_DIRS, Machine, broker_id, log_dirs};
use crate::workload;
use crate::world::World;

const RULE: &str = "no move makes a partition unwritable";
const MEGABYTE: u64 = 1 << 20;
/// The free space of a filled disk, in percent of its reserve. At these limits producers are rejected, copies
/// stop, plans stop, and the balancer sheds replicas.
const LIMITS: [u64; 5] = [100, 100, 150, 200, 300];

/// The volumes of a machine's log directories. It has none in a run with unlimited disks.
#[derive(Debug, Default)]
pub struct Volumes {
    usual: Vec<Volume>,
    /// The volumes while they are low on space.
    filled: Option<Vec<Volume>>,
}

/// A replica that a reassignment is adding, and that is not in sync yet.
pub struct NewReplica {
    dir: PathBuf,
    partition_epoch: i32,
    log_end_offset: Offset,
    /// Size of its files in bytes.
    size: u64,
}

impl Volumes {
    /// Draws the sizes of a new machine's disks.
    pub fn choose(sim: &Sim) -> Self {
        let mut volumes = Self::default();
        if sim.scenario.has_moves {
            for _ in log_dirs(sim) {
                let total = sim.range(400, 4000) * MEGABYTE;
                volumes.usual.push(Volume { total, foreign: total / 100 * sim.range(0, 70) });
            }
        }
        volumes
    }

    /// Returns `true` while the files of another program fill the disks.
    pub const fn is_filled(&self) -> bool {
        self.filled.is_some()
    }
}

impl Machine {
    /// Applies the sizes of the volumes to the disk, which an operator may have replaced.
    pub(crate) fn mount_volumes(&self) {
        let volumes = self.volumes.filled.as_ref().unwrap_or(&self.volumes.usual);
        for (dir, volume) in LOG_DIRS.into_iter().zip(volumes) {
            self.disk.mount(Path::new(dir), *volume);
        }
    }

    /// Removes the files that have filled the disks.
    pub(crate) fn end_low_space(&mut self) {
        self.volumes.filled = None;
        self.mount_volumes();
    }

    /// Returns the replicas that are being added according to the shard on `thread`, while space is low.
    pub(crate) fn new_replicas(&self, thread: usize, now: Now) -> Vec<NewReplica> {
        let mut found = Vec::new();
        // During a disk fault, the broker measures another limit than that of the volume.
        if self.volumes.filled.is_none() || self.has_disk_fault {
            return found;
        }
        let Some(process) = &self.process else { return found };
        let Some(image) = process.leased_image(thread, now) else { return found };

        let local = broker_id(self.index());
        for status in process.replica_statuses() {
            let Some(state) = image.topics.partition(status.partition) else { continue };
            if state.adding_replicas.contains(&local)
                && !state.isr.contains(&local)
                && let Some(topic) = image.topics.by_id(status.partition.topic_id)
            {
                let dir = self.replica_dir(&topic.name, status.partition.partition);
                found.push(NewReplica {
                    size: self.disk.size_of(&dir),
                    dir,
                    partition_epoch: state.partition_epoch,
                    log_end_offset: status.log_end_offset,
                });
            }
        }
        found
    }

    /// Checks that no new replica has copied records into a disk's reserve, where producers are rejected.
    /// `before` is the result of [`Self::new_replicas`] before the thread's last run.
    pub(crate) fn check_new_replicas(
        &self,
        before: &[NewReplica],
        thread: usize,
        now: Now,
        history: &mut History,
    ) {
        if before.is_empty() {
            return;
        }

        for new in self.new_replicas(thread, now) {
            let Some(old) = before.iter().find(|old| old.dir == new.dir) else { continue };
            let has_copied = new.log_end_offset > old.log_end_offset && new.size > old.size;
            if !has_copied || new.partition_epoch != old.partition_epoch {
                continue;
            }

            history.count("copies checked while space is low", 1);
            let Some(space) = self.disk.volume_space(&new.dir) else { continue };
            let reserve = disk_space::reserve_max(space.total);
            if space.usable < reserve {
                let detail = format!(
                    "the new replica {} on node {} copied {}..{} ({} bytes), which leaves {} bytes; producers \
                     need {reserve}",
                    new.dir.display(),
                    self.index() + 1,
                    old.log_end_offset,
                    new.log_end_offset,
                    new.size - old.size,
                    space.usable
                );
                history.fail(RULE, detail);
            }
        }
    }
}

impl World {
    /// Fills the disks of a node for a while, each to a little before one of the [`LIMITS`].
    pub(crate) fn begin_low_space(&mut self, index: usize) {
        let sim = &self.sim;
        let machine = &mut self.machines[index];
        let margin_max = if sim.has_long_think_times() { 3_000 } else { 30_000 };

        let mut filled = machine.volumes.usual.clone();
        for (dir, volume) in LOG_DIRS.into_iter().zip(&mut filled) {
            let percent = LIMITS[sim.index(LIMITS.len())];
            let margin = sim.range(0, margin_max);
            let usable = disk_space::reserve_max(volume.total) * percent / 100 + margin;
            volume.foreign = volume.total - usable - machine.disk.size_of(Path::new(dir));
            sim.log(|| {
                format!("{dir} on node {} has {margin} bytes more than {percent}% of its reserve", index + 1)
            });
        }

        machine.volumes.filled = Some(filled);
        machine.mount_volumes();
        sim.after(sim.range(5 * SECOND, 15 * SECOND), Event::FaultEnd(FaultEnd::LowSpace(index)));
    }

    /// Starts to drain a node, while the balancer keeps running.
    pub(crate) fn begin_drain(&mut self, index: usize) {
        self.maybe_fill_others(index);
        self.sim.spawn("drain", workload::drain::run(self.context.clone(), index));
    }

    /// Kills a node for so long that the balancer rebuilds its replicas.
    pub(crate) fn begin_rebuild(&mut self, index: usize) {
        self.maybe_fill_others(index);
        self.crash(index, CrashMode::ProcessKill, self.sim.range(8 * SECOND, 15 * SECOND));
    }

    /// Fills the disks of some of the nodes that may get the replicas of the node `index`.
    fn maybe_fill_others(&mut self, index: usize) {
        for other in self.sim.members() {
            if other != index && self.sim.chance(500) {
                self.begin_low_space(other);
            }
        }
    }
}

/// Checks that no change of a partition's replicas takes away its leader, or the ISR that `acks=all` needs.
pub fn check_reassignments(
    before: &MetadataImage,
    after: &MetadataImage,
    isr_size_min: usize,
    history: &mut History,
) {
    let is_writable = |state: &PartitionRegistration| {
        let factor = state.replicas.len() - state.adding_replicas.len();
        state.has_leader() && state.isr.len() >= isr_size_min.min(factor)
    };

    // An internal topic can have its own `min.insync.replicas`.
    for topic in after.topics.iter().filter(|topic| !topic.name.starts_with("__")) {
        for (index, new) in &topic.partitions {
            let id = PartitionId { topic_id: topic.id, partition: *index };
            let Some(old) = before.topics.partition(id) else { continue };

            // If the partition has changed more than once between the two images, one of the changes may be
            // the failure of a broker. So only a single change of the replicas is blamed.
            let is_one_move = new.partition_epoch == old.partition_epoch + 1 && new.replicas != old.replicas;
            if is_one_move && is_writable(old) && !is_writable(new) {
                history.fail(RULE, format!("{}-{index} changed from {old:?} to {new:?}", topic.name));
            }
        }
    }
}
