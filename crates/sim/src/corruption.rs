//! Faults that corrupt the log of one replica: a flipped bit, a lost or misplaced sector, and a removed or
//! emptied segment.
//!
//! A consumer reads the offsets from that replica. It must get no corrupt batch
//! (docs/design/recovery.md#verified-reads), and skip no record. The broker must repair its log without an
//! operator (docs/design/recovery.md#corrupt-ranges), and no record may lose its last intact copy meanwhile.
//! A single node has no source for a repair, so its operator puts the bytes back from a backup.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use ottla_broker::shard::ReplicaStatus;
use ottla_protocol::record::header::RECORD_BATCH_OVERHEAD;
use ottla_protocol::record::{BatchView, batches};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::CrashMode;
use ottla_storage::layout::{CLEAN_SHUTDOWN, Seal};

use crate::event::Event;
use crate::faults::ClusterFault;
use crate::invariants::{batches_of, local_start};
use crate::kernel::{MS, SECOND};
use crate::machine::{DesiredState, Machine};
use crate::workload;
use crate::world::World;

mod choice;

/// Position of the base offset in a batch.
const BASE_OFFSET: Range<usize> = 0..8;
/// Position of the leader epoch in a batch.
const LEADER_EPOCH: Range<usize> = 12..16;
/// Size of a disk's sector in bytes.
const SECTOR_SIZE: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A bit flips in a byte of one batch.
    BitFlip {
        byte: usize,
        bit: usize,
    },
    /// The sector at the position `start` of the segment gets the bytes at `source`, or zeros.
    BadSector {
        start: usize,
        source: Option<usize>,
    },
    EmptiedSegment,
    /// The segment's `.log` file is removed.
    RemovedSegment,
    /// Its indexes, its producer snapshot and its markers are removed too.
    RemovedSegmentFiles,
}

/// Batches that are corrupt on one replica, or will be when its node next starts.
pub struct Corruption {
    kind: Kind,
    machine: usize,
    partition: PartitionId,
    topic: String,
    /// The name of the segment's `.log` file.
    segment: String,
    /// The position of the batches in that file.
    position: usize,
    offsets: Range<Offset>,
    /// The bytes of the batches before the fault.
    intact: Vec<u8>,
    /// Those bytes after the fault, or `None` if it removes them.
    damaged: Option<Vec<u8>>,
    /// Whether the batches were committed before the fault. Others may be truncated instead of repaired.
    is_committed: bool,
    /// Whether the broker must detect the fault if it happens while the broker runs.
    is_detectable_online: bool,
    is_applied: bool,
    /// Whether the operator of a single node restores the bytes before its next start.
    is_backup_ready: bool,
}

impl World {
    /// Starts a `fault` on a node, if it has a suitable log.
    pub(crate) fn begin_corruption(&mut self, index: usize, fault: ClusterFault) {
        // Many draws are unsuitable, for example because no broker can detect them, so try several.
        let Some(corruption) = (0..20).find_map(|_| self.choose_corruption(index, fault)) else { return };
        let is_immediate = corruption.is_detectable_online && self.sim.chance(700);
        self.corruption = Some(corruption);

        let machine = &mut self.machines[index];
        machine.has_lost_data = true;
        if is_immediate {
            // A region that leaves the page cache between its check and its sending is not checked again
            // (docs/design/recovery.md#verified-reads), so no response may be pending when the bit flips.
            if let Some(process) = &mut machine.process {
                process.close_busy_connections(&self.sim);
            }
            self.maybe_corrupt(index);
        } else if self.sim.chance(500) {
            machine.stop(&self.sim);
        } else {
            self.crash(index, CrashMode::ProcessKill, self.sim.range(10 * MS, 3 * SECOND));
        }

        self.sim.after(self.sim.fault_duration(5 * SECOND, 15 * SECOND), Event::Repair);
    }

    /// Applies the corruption that is planned for this node, if there is one and its batches still exist.
    pub(crate) fn maybe_corrupt(&mut self, index: usize) {
        let Some(corruption) = &mut self.corruption else { return };
        let machine = &mut self.machines[index];
        if corruption.is_applied && self.sim.nodes() == 1 && corruption.is_backup_ready {
            self.sim.log(|| format!("the operator restores the segment: {corruption}"));
            corruption.undo(machine);
            self.corruption = None;
            return self.context.history().count("segments restored from a backup", 1);
        }
        if corruption.machine != index || corruption.is_applied || !corruption.can_apply(machine) {
            return;
        }

        self.sim
            .log(|| format!("corruption begins: {corruption}; before it, {}", corruption.describe(machine)));
        corruption.apply(machine);
        corruption.is_applied = true;
        for batch in batches(&corruption.intact).flatten() {
            self.checker.record_damage(index, corruption.partition, batch.header().base_offset);
        }

        let count = match corruption.kind {
            Kind::BitFlip { .. } if corruption.topic.starts_with("__") => {
                "batches corrupted in internal topics"
            }
            Kind::BitFlip { .. } => "batches corrupted",
            Kind::BadSector { .. } => "sectors corrupted",
            Kind::EmptiedSegment => "segments emptied",
            Kind::RemovedSegment | Kind::RemovedSegmentFiles => "segments removed",
        };
        self.context.history().count(count, 1);
        workload::probe(
            &self.context,
            &corruption.topic,
            corruption.partition,
            index,
            corruption.offsets.clone(),
        );
    }

    /// Checks that a response, to a client or a follower, does not contain the corrupt batch.
    pub(crate) fn check_not_corrupt(&self, response: &[u8]) {
        let Some(corruption) = &self.corruption else { return };
        let Some(damaged) = &corruption.damaged else { return };
        if !corruption.is_applied {
            return;
        }

        for (position, intact) in corruption.batches() {
            let corrupt = &damaged[position..position + intact.bytes().len()];
            let Some(byte) = corrupt.iter().zip(intact.bytes()).rposition(|(one, other)| one != other) else {
                continue;
            };

            // With another base offset, a batch can look like one that was sent twice. With another epoch, a
            // marker can look like that of another partition. The comparison of the logs covers both cases.
            let is_marker = intact.header().attributes.is_control();
            if BASE_OFFSET.contains(&byte) || (is_marker && LEADER_EPOCH.contains(&byte)) {
                continue;
            }

            // Without its header, the batch may equal zeros or other bytes that a response has for a good
            // reason.
            let header_end = corruption.position + position + RECORD_BATCH_OVERHEAD;
            if matches!(corruption.kind, Kind::BadSector { start, .. } if start < header_end) {
                continue;
            }

            if response.windows(corrupt.len()).any(|bytes| bytes[byte] == corrupt[byte] && bytes == corrupt) {
                self.context.history().fail("no corrupt batch is served", corruption.to_string());
            }
        }
    }

    /// Ends the fault once the broker has repaired its log, and reads the offsets again otherwise.
    pub(crate) fn check_repair(&mut self) {
        // The last copy of a single node's damaged records is the backup.
        if self.sim.nodes() > 1 || self.corruption.is_none() {
            self.check_copies();
        }

        let Some(mut corruption) = self.corruption.take().filter(|corruption| corruption.is_applied) else {
            return;
        };
        let machine = &mut self.machines[corruption.machine];

        if self.sim.nodes() == 1 {
            corruption.is_backup_ready = true;
            machine.stop(&self.sim);
            self.corruption = Some(corruption);
            return self.sim.after(SECOND, Event::Repair);
        }

        // No fetch can find damaged bytes below the log start offset, but the checkers would read them.
        let is_expired = corruption
            .status(machine)
            .is_some_and(|status| status.log_start_offset >= corruption.offsets.end);
        if is_expired && corruption.is_damaged(machine) && corruption.reported(machine).is_empty() {
            self.sim.log(|| format!("the damage is undone, because its batches have expired: {corruption}"));
            return corruption.undo(machine);
        }

        let state = corruption.describe(machine);
        let Some(obstacle) = self.obstacle_to_repair(&corruption) else {
            self.sim.log(|| format!("corruption ends: {corruption}; {state}"));
            return self.context.history().count("corruptions repaired or deleted", 1);
        };

        self.sim.log(|| format!("corruption remains, {obstacle}: {corruption}; {state}"));
        let offsets = corruption.offsets.clone();
        workload::probe(&self.context, &corruption.topic, corruption.partition, corruption.machine, offsets);
        self.corruption = Some(corruption);
        self.sim.after(self.sim.shortened(5 * SECOND), Event::Repair);
    }

    /// Returns `true` if a log of this node is corrupt, or is about to be.
    pub(crate) fn has_corruption(&self, index: usize) -> bool {
        self.corruption.as_ref().is_some_and(|corruption| corruption.machine == index)
            || has_hole(&self.machines[index])
    }

    /// Describes the corruption in progress and its replica, for the message of a violation.
    pub(crate) fn describe_corruption(&self) -> Option<String> {
        let corruption = self.corruption.as_ref().filter(|corruption| corruption.is_applied)?;
        let obstacle = self.obstacle_to_repair(corruption).unwrap_or("it is repaired");
        Some(format!("{corruption}; {obstacle}; {}", corruption.describe(&self.machines[corruption.machine])))
    }

    /// Returns the reason why the replica is neither intact again nor deleted.
    fn obstacle_to_repair(&self, corruption: &Corruption) -> Option<&'static str> {
        let machine = &self.machines[corruption.machine];
        let dir = corruption.dir(machine);
        let is_deleted = self.sim.image.borrow().topics.partition(corruption.partition).is_none();
        if is_deleted || machine.desired_state == DesiredState::Removed || machine.disk.names(&dir).is_empty()
        {
            return None;
        }

        if corruption.status(machine).is_none() {
            return Some("the log is not open");
        }
        if !corruption.reported(machine).is_empty() {
            return Some("the broker reports a corrupt range");
        }
        if corruption.is_damaged(machine) {
            return Some("the broker has not noticed the damage");
        }

        // Only the topics that keep all their records must have the batches again.
        let is_permanent =
            workload::permanent_topics(&self.sim).iter().any(|(topic, _)| *topic == corruption.topic);
        if !is_permanent || !corruption.is_committed {
            return None;
        }

        // The tiering checker verifies that the store has the batches before the first local segment.
        let start = if self.tiering.is_some() { local_start(machine, &dir) } else { None };
        let present = batches_of(machine, &dir, corruption.offsets.start, corruption.offsets.end);
        let is_complete = batches(&corruption.intact).flatten().all(|batch| {
            let header = batch.header();
            let is_remote = start.is_some_and(|start| header.base_offset < start);
            is_remote
                || present.contains(&(header.base_offset, header.leader_epoch, crc32c::crc32c(batch.bytes())))
        });
        (!is_complete).then_some("the replica lacks the batches")
    }
}

impl Corruption {
    /// Returns the node and the partition of the corrupt replica.
    pub(crate) const fn replica(&self) -> (usize, PartitionId) {
        (self.machine, self.partition)
    }

    fn can_apply(&self, machine: &Machine) -> bool {
        if self.damaged.is_some() {
            return self.is_on(machine, &self.intact);
        }

        // After a kill, nothing shows that a log had records above its checkpoints
        // (docs/design/durability.md#log-check).
        let dir = self.dir(machine);
        let is_active = machine.segment_names(&dir).last() == Some(&self.segment);
        let has_stopped_cleanly = machine.disk.contents(&dir.with_file_name(CLEAN_SHUTDOWN)).is_some();
        let is_unchanged = machine.disk.contents(&dir.join(&self.segment)).as_ref() == Some(&self.intact);
        is_unchanged && (!is_active || has_stopped_cleanly)
    }

    fn apply(&self, machine: &mut Machine) {
        let dir = self.dir(machine);
        let path = dir.join(&self.segment);
        match self.kind {
            Kind::BitFlip { .. } | Kind::BadSector { .. } => {
                self.overwrite(machine, self.damaged.as_deref().expect("these kinds keep the file"));
            }
            Kind::EmptiedSegment => machine.disk.corrupt(&path, Vec::clear),
            Kind::RemovedSegment => self.remove_files(machine, &self.segment),
            Kind::RemovedSegmentFiles => self.remove_files(machine, self.segment.trim_end_matches("log")),
        }
        machine.disk.evict();
    }

    /// Puts the intact bytes back, if the disk has the damaged ones.
    fn undo(&self, machine: &Machine) {
        if self.is_damaged(machine) {
            self.overwrite(machine, &self.intact);
            machine.disk.evict();
        }
    }

    fn overwrite(&self, machine: &Machine, batches: &[u8]) {
        let range = self.position..self.position + batches.len();
        let path = self.dir(machine).join(&self.segment);
        machine.disk.corrupt(&path, |bytes| bytes[range].copy_from_slice(batches));
    }

    /// Returns the intact batches, each with its position in [`Self::intact`].
    fn batches(&self) -> impl Iterator<Item = (usize, BatchView<'_>)> {
        batches(&self.intact).flatten().scan(0, |next, batch| {
            let position = *next;
            *next += batch.bytes().len();
            Some((position, batch))
        })
    }

    /// Removes the replica's files whose names start with `prefix`. The broker must be down.
    fn remove_files(&self, machine: &mut Machine, prefix: &str) {
        // Faults that were meant for the broker must not hit the removal.
        machine.planned_crash = None;
        machine.disk.crash(CrashMode::ProcessKill);

        let dir = self.dir(machine);
        for name in machine.disk.names(&dir).iter().filter(|name| name.starts_with(prefix)) {
            machine.disk.remove_file(&dir.join(name)).expect("the disk has no faults");
        }
        machine.disk.sync_dir(&dir).expect("the disk has no faults");
    }

    /// Returns the replica's directory, which may have moved to another log directory.
    fn dir(&self, machine: &Machine) -> PathBuf {
        machine.replica_dir(&self.topic, self.partition.partition)
    }

    fn status(&self, machine: &Machine) -> Option<ReplicaStatus> {
        machine.process.as_ref()?.replica_statuses().find(|status| status.partition == self.partition)
    }

    /// Returns the ranges of the replica that the broker reports as corrupt.
    fn reported(&self, machine: &Machine) -> Vec<Range<Offset>> {
        let all = machine.process.iter().flat_map(|process| process.corrupt_offsets());
        all.filter(|(partition, _)| *partition == self.partition).map(|(_, offsets)| offsets).collect()
    }

    fn is_damaged(&self, machine: &Machine) -> bool {
        self.damaged.as_ref().is_some_and(|damaged| self.is_on(machine, damaged))
    }

    /// Returns `true` if the disk has these bytes at the batch's position.
    fn is_on(&self, machine: &Machine, batch: &[u8]) -> bool {
        let bytes = machine.disk.contents(&self.dir(machine).join(&self.segment)).unwrap_or_default();
        bytes.get(self.position..).is_some_and(|bytes| bytes.starts_with(batch))
    }

    /// Describes the replica: its files other than indexes, with their sizes, and the broker's view of it.
    fn describe(&self, machine: &Machine) -> String {
        let dir = self.dir(machine);
        let mut files = Vec::new();
        for name in machine.disk.names(&dir).iter().filter(|name| !name.ends_with("index")) {
            let size = machine.disk.size_of(&dir.join(name));
            files.push(format!("{}:{size}", name.strip_prefix("0000000000000000").unwrap_or(name)));
        }

        let reported = self.reported(machine);
        let status = self.status(machine);
        format!("{} has [{}], corrupt ranges {reported:?}, {status:?}", dir.display(), files.join(" "))
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, topic, segment, position, offsets, .. } = self;
        write!(
            formatter,
            "{kind:?} at {}..{} of {topic}-{} on node {} (bytes {position}..{} of {segment})",
            offsets.start,
            offsets.end,
            self.partition.partition,
            self.machine + 1,
            position + self.intact.len()
        )
    }
}

/// Returns `true` if a segment that an operator has removed is not restored yet.
fn has_hole(machine: &Machine) -> bool {
    let mut replicas =
        workload::TOPICS.into_iter().flat_map(|(topic, count)| (0..count).map(move |index| (topic, index)));
    replicas.any(|(topic, index)| {
        let names = machine.disk.names(&machine.replica_dir(topic, index));
        let mut seals = names.iter().filter_map(|name| Seal::parse(name));
        seals
            .any(|seal| seal.state.is_broken() || !names.contains(&format!("{:020}.log", seal.base_offset.0)))
    })
}
