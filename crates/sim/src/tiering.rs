//! Tiered storage in a run: its settings, the object store's faults, and the steps that follow the audit.
//!
//! All audited topics are tiered and keep their records, so the usual checks cover remote reads. The topic
//! `archive` also loses records to retention, to DeleteRecords and to the disabling of tiered storage.

use std::rc::Rc;
use std::sync::Arc;

use ottla_storage::io::simulated::CrashMode;
use ottla_storage::remote::record::SegmentState;
use ottla_storage::remote::simulated::{SimulatedStore, StoreFault};
use ottla_storage::remote::{RemoteSegment, RemoteStorage};

use crate::corruption::Corruption;
use crate::event::Event;
use crate::kernel::{MS, Phase, SECOND};
use crate::parts::Part;
use crate::random::Random;
use crate::workload;
use crate::world::World;

mod cleanup;
mod invariants;
mod view;

pub(crate) use invariants::{TieringChecker, is_complete};

/// Number of the first fault of the store. Those of the cluster do not get that far.
const FIRST_FAULT: u32 = 80;
/// Maximum latency of a job on a healthy store, in nanoseconds.
const LATENCY_MAX: u64 = 30 * MS;
/// Time between two checks of the invariants, in nanoseconds.
const CHECK_INTERVAL: u64 = SECOND;
/// Time after which orphaned objects are left to the sweep of a new leader, in nanoseconds.
const SWEEP_DELAY: u64 = 10 * SECOND;

/// The total retention of the topic `archive`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// No limit.
    Unlimited,
    /// `retention.bytes`.
    Bytes(u64),
    /// `retention.ms`.
    Ms(u64),
}

/// The settings of a run with tiered storage.
#[derive(Clone, Copy, Debug)]
pub struct TieringConfig {
    /// `segment.ms`.
    pub segment_ms: u64,
    /// `local.retention.bytes`.
    pub local_retention_bytes: u64,
    /// `local.retention.ms`, or -2 for the total retention.
    pub local_retention_ms: i64,
    /// The total retention of the topic `archive`.
    pub retention: Retention,
    /// Whether an admin client sends DeleteRecords for that topic.
    pub deletes_records: bool,
    /// Whether an admin client disables and enables its tiered storage (KIP-950).
    pub disables: bool,
    /// Whether the brokers have two log directories, between which an admin client moves replicas.
    pub has_second_log_dir: bool,
    task_interval_ms: u64,
    upload_delay_ms_max: u64,
    skips_tiered_records: bool,
    cache_size: usize,
    has_final_outage: bool,
}

/// The object store of a cluster, and the settings of its tiered storage.
pub struct Tiering {
    /// The store.
    pub store: SimulatedStore,
    /// The settings.
    pub config: TieringConfig,
}

/// An event of a run with tiered storage.
#[derive(Clone, Copy, Debug)]
pub enum TieringEvent {
    /// The store's fault with this number begins.
    Fault(u32),
    /// That fault ends.
    FaultEnd,
    /// The store applies the writes that it has reported as failed.
    LateWrites,
    /// A node is paused, so that the records of a deletion commit after tiered storage is enabled again.
    PauseNode,
    /// The network delays those records instead, until local retention has relied on their segments.
    DelayDeletions,
    /// The invariants are checked.
    Check,
}

/// The steps of a run with tiered storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The workload and the audit.
    Workload,
    /// The store is down in an otherwise healthy cluster.
    Outage,
    /// Uploads and deletions catch up, since this time.
    Cleanup(u64),
    /// All brokers have restarted, so that each leader sweeps its partition.
    Sweep,
}

/// The changing state of a run with tiered storage.
pub(crate) struct TieringState {
    step: Step,
    fault_random: Random,
    latency_max: u64,
    /// The reason why the cleanup was incomplete at the last check.
    unfinished: Option<String>,
    pub(crate) checker: TieringChecker,
}

impl Tiering {
    /// Draws the settings of a seed, and creates its empty store.
    #[must_use]
    pub fn choose(random: &mut Random) -> Self {
        let retentions = [
            Retention::Unlimited,
            Retention::Bytes(random.range(4_000, 30_000)),
            Retention::Ms(random.range(5_000, 40_000)),
        ];
        let config = TieringConfig {
            segment_ms: random.range(500, 5_000),
            local_retention_bytes: [1, 1_000, 4_000][random.index(3)],
            local_retention_ms: [-2, -2, 1_000, 5_000][random.index(4)],
            retention: retentions[random.index(3)],
            deletes_records: random.chance(500),
            disables: random.chance(300),
            has_second_log_dir: random.chance(200),
            task_interval_ms: [300, 1_000, 3_000][random.index(3)],
            upload_delay_ms_max: [2_000, 10_000, 3_600_000][random.index(3)],
            skips_tiered_records: random.chance(500),
            cache_size: [8 << 10, 64 << 10, 1 << 20][random.index(3)],
            has_final_outage: random.chance(300),
        };
        Self { store: SimulatedStore::new(random.next_u64()), config }
    }

    /// Creates the remote storage of a process, with an empty cache.
    #[must_use]
    pub fn storage(&self) -> Arc<RemoteStorage> {
        Arc::new(RemoteStorage::new(Arc::new(self.store.clone()), "", self.config.cache_size))
    }
}

impl TieringConfig {
    /// Returns the broker configs. They replace those of a run without tiered storage.
    #[must_use]
    pub fn broker_configs(&self) -> Vec<(&'static str, String)> {
        let text = |value: &str| value.to_owned();
        vec![
            ("ottla.remote.storage.url", text("s3://simulated")),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", text("2")),
            ("remote.log.manager.task.interval.ms", self.task_interval_ms.to_string()),
            ("remote.log.manager.task.retry.backoff.max.ms", text("4000")),
            ("ottla.remote.upload.delay.max.ms", self.upload_delay_ms_max.to_string()),
            ("ottla.remote.backup.interval.ms", text("10000")),
            ("follower.fetch.last.tiered.offset.enable", self.skips_tiered_records.to_string()),
            ("ottla.remote.verify.before.delete", (!self.skips_tiered_records).to_string()),
            ("log.initial.task.delay.ms", text("1000")),
            ("log.retention.check.interval.ms", text("2000")),
        ]
    }

    /// Returns the configs of a tiered topic with this total retention.
    #[must_use]
    pub fn topic_configs(&self, retention: Retention) -> Vec<(&'static str, String)> {
        let mut configs = vec![
            ("remote.storage.enable", true.to_string()),
            ("segment.ms", self.segment_ms.to_string()),
            ("local.retention.bytes", self.local_retention_bytes.to_string()),
            ("local.retention.ms", self.local_retention_ms.to_string()),
        ];
        match retention {
            Retention::Unlimited => {}
            Retention::Bytes(size) => configs.push(("retention.bytes", size.to_string())),
            Retention::Ms(ms) => configs.push(("retention.ms", ms.to_string())),
        }
        configs
    }
}

impl TieringState {
    pub(crate) fn new(fault_random: Random) -> Self {
        Self {
            step: Step::Workload,
            fault_random,
            latency_max: LATENCY_MAX,
            unfinished: None,
            checker: TieringChecker::default(),
        }
    }
}

impl World {
    /// Schedules the first check and the store's first fault.
    pub(crate) fn begin_tiering(&mut self) {
        let (Some(tiering), Some(state)) = (&self.sim.tiering, &mut self.tiering) else { return };
        self.sim.log(|| format!("{:?}", tiering.config));
        self.sim.after(CHECK_INTERVAL, Event::Tiering(TieringEvent::Check));
        if !self.fault_kinds.is_empty() {
            let delay = state.fault_random.range(0, 30 * SECOND);
            self.sim.after(delay, Event::Tiering(TieringEvent::Fault(FIRST_FAULT)));
        }
    }

    /// Returns a random latency of the store, in nanoseconds.
    pub(crate) fn store_latency(&self) -> u64 {
        self.sim.range(MS, self.tiering.as_ref().map_or(LATENCY_MAX, |state| state.latency_max))
    }

    pub(crate) fn handle_tiering_event(&mut self, event: TieringEvent) {
        let sim = Rc::clone(&self.sim);
        let Some(tiering) = &sim.tiering else { return };
        match event {
            TieringEvent::Fault(number) if sim.phase() == Phase::Faults => self.fail_store(tiering, number),
            TieringEvent::FaultEnd if sim.phase() == Phase::Faults => self.heal_store(),
            TieringEvent::PauseNode if sim.phase() == Phase::Faults && !self.fault_kinds.is_empty() => {
                let present: Vec<usize> = self.present().map(|(index, _)| index).collect();
                let machine = &mut self.machines[present[sim.index(present.len())]];
                machine.paused_until = machine.paused_until.max(sim.now() + 8 * SECOND);
            }
            // This event comes after the other faults, when `fault_kinds` is already cleared. So only the
            // counts of injected faults show whether the run has any.
            TieringEvent::DelayDeletions if !self.faults.is_empty() => {
                let time = sim.now() + sim.range(5 * SECOND, 15 * SECOND);
                sim.network.borrow_mut().deletions_arrive_at = time;
                *self.faults.entry("delayed deletions").or_default() += 1;
            }
            TieringEvent::Fault(_)
            | TieringEvent::FaultEnd
            | TieringEvent::PauseNode
            | TieringEvent::DelayDeletions => {}
            TieringEvent::LateWrites => tiering.store.apply_late_writes(),
            // A restored cluster writes other records at offsets that were used before, so the checks end.
            TieringEvent::Check if sim.phase() == Phase::Disaster => {}
            TieringEvent::Check => {
                self.check_tiering(tiering);
                sim.after(CHECK_INTERVAL, Event::Tiering(TieringEvent::Check));
            }
        }
    }

    /// Injects the store's fault `number`, and schedules its end and the next one.
    fn fail_store(&mut self, tiering: &Tiering, number: u32) {
        let sim = &self.sim;
        let Some(state) = &mut self.tiering else { return };

        // The next fault is scheduled even if this one is disabled, so that the later ones keep their times.
        let mut random = state.fault_random.split();
        let duration = random.range(SECOND, 20 * SECOND);
        let next = Event::Tiering(TieringEvent::Fault(number + 1));
        sim.after(duration + random.range(2 * SECOND, 25 * SECOND), next);

        let part = Part::Fault(number);
        if !sim.is_enabled(part) {
            return;
        }

        // Draw the kinds of errors, and the percentage of the calls that get one.
        let mut faults: Vec<_> = StoreFault::ALL.into_iter().filter(|_| random.chance(300)).collect();
        faults.push(StoreFault::ALL[random.index(StoreFault::ALL.len())]);
        let (name, percent) = match random.index(4) {
            0 => ("slow store", 0),
            1 => ("store outage", 100),
            _ => ("store errors", [5, 20, 50][random.index(3)]),
        };
        if percent == 0 || random.chance(200) {
            state.latency_max = [300 * MS, 2 * SECOND, 8 * SECOND][random.index(3)];
        }

        tiering.store.set_faults(&faults, percent);
        sim.record_part(part, &format!("fault {part}: {name}, {percent}% of {faults:?}"));
        *self.faults.entry(name).or_default() += 1;

        sim.after(duration, Event::Tiering(TieringEvent::FaultEnd));
        sim.after(duration + random.range(0, 15 * SECOND), Event::Tiering(TieringEvent::LateWrites));
    }

    /// Ends the store's current fault.
    pub(crate) fn heal_store(&mut self) {
        let (Some(tiering), Some(state)) = (&self.sim.tiering, &mut self.tiering) else { return };
        self.sim.log(|| "the store is healthy".to_owned());
        tiering.store.set_faults(&[], 0);
        state.latency_max = LATENCY_MAX;
    }

    /// Takes the next step after the audit, if one is due. The cluster must be healthy, and no client may be
    /// running. Returns `true` if it has begun a step.
    pub(crate) fn advance_tiering(&mut self) -> bool {
        let sim = Rc::clone(&self.sim);
        let (Some(tiering), Some(state)) = (&sim.tiering, &mut self.tiering) else { return false };
        match state.step {
            Step::Workload if tiering.config.has_final_outage => {
                state.step = Step::Outage;
                sim.log(|| "the store is down".to_owned());
                tiering.store.set_faults(&StoreFault::ALL, 100);
                workload::write_during_outage(&self.context);
            }
            Step::Workload | Step::Outage => {
                state.step = Step::Cleanup(sim.now());
                state.unfinished = Some("the cleanup has not been checked".to_owned());
                tiering.store.apply_late_writes();
                self.heal_store();
            }
            Step::Cleanup(since) if state.unfinished.is_some() && sim.now() > since + SWEEP_DELAY => {
                if !state.checker.has_only_orphans {
                    return false;
                }

                // The periodic sweep is too rare to wait for, but a new leader sweeps its partition, so
                // restart all brokers.
                state.step = Step::Sweep;
                self.context.history().count("restarts for a sweep", 1);
                for index in 0..self.machines.len() {
                    self.crash(index, CrashMode::ProcessKill, 10 * MS);
                }
            }
            Step::Cleanup(_) | Step::Sweep => return false,
        }
        true
    }

    /// Describes the upload or deletion that is still missing after the audit, if there is one.
    pub(crate) fn unfinished_tiering(&self) -> Option<&str> {
        self.tiering.as_ref()?.unfinished.as_deref()
    }

    /// Returns the finished segments in `__remote_log_metadata` whose objects are gone.
    pub(crate) fn missing_segments(&self) -> Vec<Arc<RemoteSegment>> {
        let (Some(tiering), Some(image)) = (&self.sim.tiering, self.newest_image()) else {
            return Vec::new();
        };
        let segments = cleanup::recorded_segments(&view::View {
            tiering,
            image,
            machines: &self.machines,
            sim: &self.sim,
        });

        let finished = segments.into_values().filter(|(_, state)| *state == SegmentState::CopyFinished);
        finished
            .map(|(segment, _)| segment)
            .filter(|segment| tiering.storage().check_exists(segment).is_err())
            .collect()
    }

    /// Records the log start offsets of a process that is about to end, and the batches that justify them.
    pub(crate) fn observe_tiering(&mut self, index: usize) {
        let machine = &self.machines[index];
        let (Some(tiering), Some(state), Some(process)) =
            (&self.sim.tiering, &mut self.tiering, &machine.process)
        else {
            return;
        };

        let view = view::View { tiering, image: process.image(), machines: &self.machines, sim: &self.sim };
        let corrupt = self.corruption.as_ref().map(Corruption::replica);
        let mut replicas = view.replicas(|topic| topic == workload::ARCHIVE);
        replicas.retain(|replica| corrupt != Some((replica.machine, replica.partition.id)));
        state.checker.observe(process, machine.wall_error);
        state.checker.observe_batches(&replicas);
    }

    /// Checks the invariants, and after the audit also the progress of the cleanup.
    fn check_tiering(&mut self, tiering: &Tiering) {
        let Some(image) = self.newest_image().cloned() else { return };
        let Some(state) = &mut self.tiering else { return };
        let view = view::View { tiering, image: &image, machines: &self.machines, sim: &self.sim };
        let corrupt = self.corruption.as_ref().map(Corruption::replica);
        state.checker.check(&view, corrupt, &mut self.context.history());
        if matches!(state.step, Step::Cleanup(_) | Step::Sweep) {
            state.unfinished = state.checker.unfinished_cleanup(&view);
        }
    }
}
