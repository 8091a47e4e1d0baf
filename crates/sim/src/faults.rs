//! Fault injection. Each seed draws its own subset of fault kinds, so that some seeds get many faults of one
//! kind.

use std::rc::Rc;

use ottla_protocol::api::ApiKey;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};

use crate::event::{Event, FaultEnd};
use crate::kernel::{MS, Phase, SECOND};
use crate::machine::PlannedCrash;
use crate::network::{CLIENTS, NetworkConditions};
use crate::parts::Part;
use crate::workload::standard_topics;
use crate::world::World;

/// Maximum downtime of a node in an outage, in nanoseconds: long enough for the controller to fence it.
const OUTAGE_MAX: u64 = 15 * SECOND;

/// APIs whose response guarantees durability, even if power is lost at the moment the response is sent.
const DURABLE_APIS: [ApiKey; 6] = [
    ApiKey::Produce,
    ApiKey::OffsetCommit,
    ApiKey::EndTxn,
    ApiKey::InitProducerId,
    ApiKey::CreateTopics,
    ApiKey::IncrementalAlterConfigs,
];

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterFault {
    /// `kill -9` at any disk operation.
    Kill,
    /// Power loss at any disk operation. Unsynced data is lost, torn or intact.
    PowerLoss,
    /// Power loss at the moment at which a fetch is answered, on the single node of a mirror's source.
    PowerLossAfterFetch,
    /// Controlled shutdown and restart.
    Restart,
    /// All threads of the broker are suspended for a while.
    Pause,
    /// The disk is full.
    FullDisk,
    /// One disk operation fails.
    DiskError,
    /// Syncs and other disk jobs take very long.
    SlowDisk,
    /// The page cache is dropped.
    ColdCache,
    /// The wall clock jumps.
    ClockJump,
    /// The network is slow.
    SlowNetwork,
    /// Requests arrive late, twice, or not at all.
    UnreliableNetwork,
    /// Connections break.
    BrokenConnections,
    /// A network partition, in one or both directions, between nodes or between a node and the clients.
    Partition,
    /// `kill -9` on all nodes at about the same time.
    KillAll,
    /// A new node joins, and the node is drained and removed.
    Replacement,
    /// A bit flips in the log of one replica.
    BitFlip,
    /// A sector of one replica's log reads as zeros, or has the bytes of another sector.
    BadSector,
    /// A segment of one replica is removed or emptied while the broker is down.
    LostSegment,
    /// A bit flips in the metadata log or the newest snapshot of one node.
    MetadataFlip,
    /// Another program nearly fills the node's disks.
    LowSpace,
    /// An operator drains the node, beside the balancer.
    Drain,
    /// The node is down for so long that the balancer rebuilds its replicas.
    Rebuild,
    /// One node loses power while others are killed or stopped.
    Outage,
    /// A partition directory, or its segments, are removed while the broker is down.
    RemovedReplica,
    /// `eligible.leader.replicas.version` is switched on or off.
    FeatureChange,
    /// The operator restores, clones, replaces or misconfigures a node.
    Mistake,
}

const ALL: [ClusterFault; 12] = [
    ClusterFault::Kill,
    ClusterFault::PowerLoss,
    ClusterFault::Restart,
    ClusterFault::Pause,
    ClusterFault::FullDisk,
    ClusterFault::DiskError,
    ClusterFault::SlowDisk,
    ClusterFault::ColdCache,
    ClusterFault::ClockJump,
    ClusterFault::SlowNetwork,
    ClusterFault::UnreliableNetwork,
    ClusterFault::BrokenConnections,
];

impl ClusterFault {
    /// The kinds that `--force` accepts.
    const FORCIBLE: [Self; 8] = [
        Self::BitFlip,
        Self::BadSector,
        Self::LostSegment,
        Self::MetadataFlip,
        Self::LowSpace,
        Self::Drain,
        Self::Rebuild,
        Self::Pause,
    ];

    /// Parses the argument of `--force`. Errors: it names no kind that can be forced.
    pub fn from_argument(text: &str) -> Result<Self, String> {
        let found = Self::FORCIBLE.into_iter().find(|kind| kind.argument() == text);
        found.ok_or_else(|| format!("{text} is not one of {}", Self::FORCIBLE.map(Self::argument).join(", ")))
    }

    /// Returns the kind's name as an argument of `--force`.
    pub(crate) fn argument(self) -> String {
        self.name().replace(' ', "-")
    }

    /// Draws the fault kinds of a seed. A kind that is listed several times is more likely.
    #[must_use]
    pub fn choose(sim: &crate::kernel::Kernel) -> Vec<Self> {
        // The seed gets each basic kind with the same probability, and always at least one.
        let share = [250, 500, 800][sim.index(3)];
        let mut chosen: Vec<Self> = ALL.into_iter().filter(|_| sim.chance(share)).collect();
        chosen.push(ALL[sim.index(ALL.len())]);

        // The remaining kinds need several nodes.
        if sim.nodes() > 1 && sim.chance(600) {
            chosen.extend([Self::Partition; 3]);
        }
        if sim.nodes() > 1 && sim.chance(200) {
            chosen.push(Self::KillAll);
        }
        if sim.nodes() > 1 && sim.chance(500) {
            chosen.extend([Self::Outage; 2]);
        }

        chosen
    }

    /// Returns `true` if the fault can make the node lose data that it has written.
    const fn may_lose_data(self) -> bool {
        matches!(
            self,
            Self::PowerLoss
                | Self::PowerLossAfterFetch
                | Self::FullDisk
                | Self::DiskError
                | Self::BitFlip
                | Self::BadSector
                | Self::LostSegment
                | Self::MetadataFlip
                | Self::Outage
                | Self::RemovedReplica
                | Self::Mistake
        )
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill -9",
            Self::PowerLoss => "power loss",
            Self::PowerLossAfterFetch => "power loss after a fetch",
            Self::Restart => "clean restart",
            Self::Pause => "pause",
            Self::FullDisk => "full disk",
            Self::DiskError => "disk error",
            Self::SlowDisk => "slow disk",
            Self::ColdCache => "cold cache",
            Self::ClockJump => "clock jump",
            Self::SlowNetwork => "slow network",
            Self::UnreliableNetwork => "storm",
            Self::BrokenConnections => "broken connections",
            Self::Partition => "network partition",
            Self::KillAll => "kill -9 of all",
            Self::Replacement => "replacement",
            Self::BitFlip => "bit flip",
            Self::BadSector => "bad sector",
            Self::LostSegment => "lost segment",
            Self::MetadataFlip => "metadata flip",
            Self::LowSpace => "low space",
            Self::Drain => "drain",
            Self::Rebuild => "rebuild",
            Self::Outage => "power loss during an outage",
            Self::RemovedReplica => "removed replica",
            Self::FeatureChange => "feature change",
            Self::Mistake => "operator's mistake",
        }
    }
}

impl World {
    /// Injects fault `number` and schedules the next one.
    pub(crate) fn fault(&mut self, number: u32) {
        let sim = Rc::clone(&self.sim);
        if sim.phase() != Phase::Faults || self.fault_kinds.is_empty() {
            return;
        }

        let interval = match sim.is_small {
            true => self.fault_random.range(100 * MS, 2 * SECOND),
            false => self.fault_random.range(500 * MS, 12 * SECOND),
        };
        sim.after(interval, Event::Fault(number + 1));

        // The generator is split even for a disabled fault, so that the later faults keep their draws.
        let part = Part::Fault(number);
        let random = self.fault_random.split();
        if sim.is_enabled(part) {
            sim.with_random(random, || self.inject_fault(part));
        }
    }

    /// Injects a fault that is aimed at the node `index`: a kill, a power loss or a slow flush.
    pub(crate) fn aimed_fault(&mut self, index: usize, number: u32) {
        let sim = Rc::clone(&self.sim);
        if sim.phase() != Phase::Faults
            || self.fault_kinds.is_empty()
            || self.machines[index].process.is_none()
        {
            return;
        }
        self.forget_repaired_losses();

        let other = (index + 1 + sim.index(self.machines.len().max(2) - 1)) % self.machines.len();
        let down = || sim.fault_duration(10 * MS, OUTAGE_MAX);
        let name = match sim.index(4) {
            0 if self.may_lose_power(index) => {
                self.crash(index, self.choose_survival(), down());
                "aimed power loss"
            }
            // The node has every record, and the election must prefer it.
            1 | 2 if other != index && self.may_lose_power(other) => {
                self.crash(index, CrashMode::ProcessKill, down());
                self.crash(other, self.choose_survival(), down());
                self.take_down_others(other);
                "aimed kill beside a power loss"
            }
            3 => {
                self.machines[index].disk_delay = SECOND;
                sim.after(sim.range(MS, 2 * SECOND), Event::FaultEnd(FaultEnd::SlowDisk(index)));
                "aimed slow flush"
            }
            _ => {
                self.crash(index, CrashMode::ProcessKill, down());
                "aimed kill"
            }
        };

        let part = Part::Fault(number);
        sim.record_part(part, &format!("fault {part} on node {}: {name}", index + 1));
        *self.faults.entry(name).or_default() += 1;
    }

    fn forget_repaired_losses(&mut self) {
        // Once the cluster is healthy, every node has recovered the data that it lost, so another node may
        // lose data (see `may_lose_data`).
        if self.unhealthy_reason().is_none() {
            // A replica with a hole stays in the ISR, so the ISR does not show that it is repaired.
            for index in 0..self.machines.len() {
                self.machines[index].has_lost_data = self.has_corruption(index);
            }
        }
    }

    fn inject_fault(&mut self, part: Part) {
        let sim = Rc::clone(&self.sim);
        self.forget_repaired_losses();

        let present: Vec<usize> = self.present().map(|(index, _)| index).collect();
        let index = present[sim.index(present.len())];
        let cluster_fault = self.choose_fault(part, index);
        sim.record_part(part, &format!("fault {part} on node {}: {}", index + 1, cluster_fault.name()));
        *self.faults.entry(cluster_fault.name()).or_default() += 1;

        match cluster_fault {
            ClusterFault::Kill => self.plan_crash(index, CrashMode::ProcessKill),

            // Some power losses happen at the moment at which a response promises durability.
            ClusterFault::PowerLoss if sim.chance(if self.machines.len() == 1 { 500 } else { 200 }) => {
                if let Some(process) = &mut self.machines[index].process {
                    process.power_loss_after = Some(DURABLE_APIS[sim.index(DURABLE_APIS.len())]);
                }
            }
            ClusterFault::PowerLoss => self.plan_crash(index, self.choose_survival()),
            ClusterFault::PowerLossAfterFetch => {
                if let Some(process) = &mut self.machines[index].process {
                    process.power_loss_after = Some(ApiKey::Fetch);
                }
            }
            ClusterFault::Outage => {
                self.crash(index, self.choose_survival(), sim.fault_duration(10 * MS, OUTAGE_MAX));
                self.take_down_others(index);
            }
            ClusterFault::RemovedReplica => self.plan_replica_removal(index),
            ClusterFault::FeatureChange => self.begin_feature_change(),
            ClusterFault::Mistake => self.begin_mistake(index),
            ClusterFault::Restart => self.machines[index].stop(&sim),
            ClusterFault::Pause => {
                // Short pauses end around the time at which the broker is fenced early.
                let longest = [3 * SECOND, 20 * SECOND][sim.index(2)];
                self.machines[index].paused_until = sim.now() + sim.fault_duration(50 * MS, longest);
            }
            ClusterFault::FullDisk => {
                let machine = &mut self.machines[index];
                machine.disk.set_capacity(machine.disk.space_used() + sim.range(0, 20_000));
                machine.has_disk_fault = true;
                machine.had_disk_fault = true;
                sim.after(
                    sim.fault_duration(SECOND, 15 * SECOND),
                    Event::FaultEnd(FaultEnd::DiskFull(index)),
                );
            }
            ClusterFault::DiskError => self.fail_disk(index),
            ClusterFault::SlowDisk => {
                self.machines[index].disk_delay = [50 * MS, SECOND, 20 * SECOND][sim.index(3)];
                sim.after(
                    sim.fault_duration(SECOND, 15 * SECOND),
                    Event::FaultEnd(FaultEnd::SlowDisk(index)),
                );
            }
            ClusterFault::ColdCache => self.machines[index].disk.evict(),
            ClusterFault::ClockJump => self.jump_clock(index),
            ClusterFault::SlowNetwork => self.degrade_network(NetworkConditions::Slow),
            ClusterFault::UnreliableNetwork => self.degrade_network(NetworkConditions::Unreliable),
            ClusterFault::BrokenConnections => {
                let links = sim.network.borrow().open();
                for link in links {
                    if sim.chance(300) {
                        sim.after(sim.range(0, 5 * MS), Event::Reset(link));
                    }
                }
            }
            ClusterFault::Partition => self.partition_network(index),
            ClusterFault::BitFlip | ClusterFault::BadSector | ClusterFault::LostSegment => {
                self.begin_corruption(index, cluster_fault)
            }
            ClusterFault::MetadataFlip => self.begin_metadata_flip(index),
            ClusterFault::LowSpace => self.begin_low_space(index),
            ClusterFault::Drain => self.begin_drain(index),
            ClusterFault::Rebuild => self.begin_rebuild(index),
            ClusterFault::Replacement => self.begin_replacement(index),
            ClusterFault::KillAll => {
                for index in present {
                    self.plan_crash(index, CrashMode::ProcessKill);
                }
            }
        }
    }

    /// Draws the kind of a fault, and replaces one that the cluster need not survive in its current state.
    fn choose_fault(&self, part: Part, index: usize) -> ClusterFault {
        let mut cluster_fault = self.fault_kinds[self.sim.index(self.fault_kinds.len())];
        if self.replacing_fault.map(Part::Fault) == Some(part) {
            cluster_fault = ClusterFault::Replacement;
        }

        let is_power_loss = matches!(cluster_fault, ClusterFault::PowerLoss | ClusterFault::Outage);
        let is_allowed = if is_power_loss { self.may_lose_power(index) } else { self.may_lose_data(index) };
        if cluster_fault.may_lose_data() && !is_allowed {
            cluster_fault = ClusterFault::Kill;
        }
        if cluster_fault == ClusterFault::Mistake && !self.may_make_mistake(index) {
            cluster_fault = ClusterFault::ColdCache;
        }
        if cluster_fault == ClusterFault::MetadataFlip
            && (self.machines.len() == 1 || !self.may_flip_metadata())
        {
            cluster_fault = ClusterFault::Kill;
        }
        let corrupts = matches!(
            cluster_fault,
            ClusterFault::BitFlip | ClusterFault::BadSector | ClusterFault::LostSegment
        );
        if corrupts
            && (self.corruption.is_some() || self.metadata_flip.is_some() || self.has_corruption(index))
        {
            cluster_fault = ClusterFault::Kill;
        }

        cluster_fault
    }

    /// Returns `true` if the node may lose data now. Acknowledged records survive that on any one node,
    /// whatever state the others are in. The next node may follow once all replicas have been in sync again.
    fn may_lose_data(&self, index: usize) -> bool {
        let mut others = self.present().filter(|(other, _)| *other != index);
        !self.is_disabling_elr()
            && others.all(|(_, machine)| !machine.has_lost_data && !machine.may_lose_data_soon())
    }

    /// Like [`Self::may_lose_data`], for a power loss. Synced records survive one on all nodes at once,
    /// unless another fault destroys their copies.
    fn may_lose_power(&self, index: usize) -> bool {
        let destroys_copies = |kind: &ClusterFault| {
            kind.may_lose_data() && !matches!(kind, ClusterFault::PowerLoss | ClusterFault::Outage)
        };
        let is_all_synced = self.sim.is_small && self.sim.scenario.has_two_copies && !self.is_disabling_elr();
        self.may_lose_data(index) || (is_all_synced && !self.fault_kinds.iter().any(destroys_copies))
    }

    fn choose_survival(&self) -> CrashMode {
        match self.sim.index(4) {
            0 | 1 => CrashMode::LoseUnsynced,
            2 => CrashMode::KeepPrefix,
            _ => CrashMode::KeepSectors { size: 512 },
        }
    }

    /// Kills or stops most of the other nodes. Elections depend on the order in which they restart.
    fn take_down_others(&mut self, index: usize) {
        let sim = Rc::clone(&self.sim);
        let others: Vec<usize> =
            self.present().map(|(other, _)| other).filter(|other| *other != index).collect();

        let share = [500, 1000][sim.index(2)];
        for other in others {
            if !sim.chance(share) {
                continue;
            }

            if sim.chance(250) {
                self.machines[other].stop(&sim);
            } else {
                self.crash(other, CrashMode::ProcessKill, sim.fault_duration(10 * MS, OUTAGE_MAX));
            }
        }
    }

    /// Takes a node down and schedules the removal of one of its replicas before it restarts.
    fn plan_replica_removal(&mut self, index: usize) {
        let sim = Rc::clone(&self.sim);
        let topics = standard_topics(&sim);
        let (topic, partitions) = topics[sim.index(topics.len())];
        let directory = self.machines[index].replica_dir(topic, sim.index(partitions as usize) as i32);
        let trash_dir = self.choose_trash_dir(index);
        let removes_from_trash = trash_dir.is_some() && sim.chance(400);
        self.machines[index].replica_to_remove = if removes_from_trash { trash_dir } else { Some(directory) };

        if sim.chance(400) {
            self.machines[index].stop(&sim);
        } else {
            self.crash(index, CrashMode::ProcessKill, sim.fault_duration(10 * MS, 3 * SECOND));
        }
        self.take_down_others(index);
    }

    /// Removes the replica that is planned for this node, whose broker is down.
    pub(crate) fn maybe_remove_replica(&mut self, index: usize) {
        let sim = &self.sim;
        let machine = &mut self.machines[index];
        let Some(directory) = machine.replica_to_remove.take() else { return };

        // Faults that were meant for the broker must not hit the operator.
        machine.planned_crash = None;
        machine.disk.crash(CrashMode::ProcessKill);
        machine.has_lost_data = true;

        // Remove the whole directory, or only its segments.
        let disk = &machine.disk;
        let is_whole = sim.chance(700);
        let removed = if is_whole {
            let log_dir = directory.parent().expect("a replica is in a log directory");
            disk.remove_dir_all(&directory).and_then(|_| disk.sync_dir(log_dir))
        } else {
            disk.list(&directory).and_then(|entries| {
                let mut segments = entries.iter().filter(|entry| entry.name.ends_with(".log"));
                segments.try_for_each(|entry| disk.remove_file(&directory.join(&entry.name)).map(drop))?;
                disk.sync_dir(&directory)
            })
        };

        let what = if is_whole { "the directory" } else { "the segments of" };
        sim.log(|| {
            format!("the operator removes {what} {} on node {}: {removed:?}", directory.display(), index + 1)
        });
    }

    /// Isolates a node from all or some of the others, in one or both directions.
    fn partition_network(&self, index: usize) {
        let sim = &self.sim;
        let duration = [SECOND, 5 * SECOND, 25 * SECOND][sim.index(3)] + sim.range(0, SECOND);
        let until = sim.now() + sim.shortened(duration);

        // The node loses the other nodes and the clients, or only the other nodes, or a single one of all
        // those.
        let mut others: Vec<usize> =
            self.present().map(|(other, _)| other).filter(|other| *other != index).collect();
        match sim.index(4) {
            0 => others.push(CLIENTS),
            1 | 2 => {}
            _ => others = vec![others.get(sim.index(others.len() + 1)).copied().unwrap_or(CLIENTS)],
        }

        // The first flag blocks the traffic from the node, and the second the traffic to it.
        let ways = [(true, true), (true, true), (true, false), (false, true)][sim.index(4)];
        let mut network = sim.network.borrow_mut();
        for other in others {
            sim.log(|| {
                let other =
                    if other == CLIENTS { "the clients".to_owned() } else { format!("node {}", other + 1) };
                format!("node {} and {other} are partitioned: {ways:?}", index + 1)
            });
            if ways.0 {
                network.partition(index, other, until);
            }
            if ways.1 {
                network.partition(other, index, until);
            }
        }
    }

    fn degrade_network(&self, conditions: NetworkConditions) {
        self.sim.network.borrow_mut().conditions = conditions;
        self.sim.after(self.sim.fault_duration(SECOND, 20 * SECOND), Event::FaultEnd(FaultEnd::Network));
    }

    /// Schedules a crash for one of the node's next disk operations, so that it can interrupt a write.
    fn plan_crash(&mut self, index: usize, survival: CrashMode) {
        let sim = &self.sim;
        let machine = &mut self.machines[index];
        let ahead = [1, 10, 200][sim.index(3)];
        let operation = machine.disk.operations() + 1 + sim.range(0, ahead);
        machine.disk.lose_power_at(operation, sim.index(400));
        machine.planned_crash =
            Some(PlannedCrash { operation, survival, down: sim.fault_duration(10 * MS, 8 * SECOND) });
    }

    fn fail_disk(&mut self, index: usize) {
        let sim = &self.sim;
        let operation = [
            Operation::Sync,
            Operation::Write,
            Operation::Read,
            Operation::Open,
            Operation::Rename,
            Operation::SyncDir,
            Operation::Remove,
        ][sim.index(7)];
        let is_alone = self.machines.len() == 1;
        let operation = if is_alone && sim.chance(200) { Operation::Sync } else { operation };

        // Only `Open` can fail for lack of file descriptors. Every other operation gets an I/O error.
        let kind = match sim.index(4) {
            0 => FaultKind::TooManyFiles,
            _ => FaultKind::Io { torn: sim.index(300) },
        };
        let kind = if operation == Operation::Open { kind } else { FaultKind::Io { torn: sim.index(300) } };

        let machine = &mut self.machines[index];
        machine.disk.inject(Fault { operation: Some(operation), after: sim.range(0, 30), count: 1, kind });
        machine.has_disk_fault = true;
        machine.had_disk_fault = true;

        if is_alone && operation == Operation::Sync {
            // Data lost by the failed sync is only missed once the page cache is lost too.
            let operation = machine.disk.operations() + sim.range(300, 1500);
            machine.disk.lose_power_at(operation, 0);
            machine.planned_crash = Some(PlannedCrash {
                operation,
                survival: CrashMode::LoseUnsynced,
                down: sim.range(10 * MS, SECOND),
            });
        }

        // By then the injected error has either occurred or never will.
        sim.after(20 * SECOND, Event::FaultEnd(FaultEnd::DiskFull(index)));
    }
}
