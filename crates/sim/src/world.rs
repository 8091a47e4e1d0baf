//! The event loop and the phases of a run.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;

use ottla_broker::peer::PeerError;
use ottla_storage::io::simulated::CrashMode;

use crate::clocks::{self, COMMON_ERROR_MAX};
use crate::corruption::Corruption;
use crate::event::{Event, FaultEnd, Work};
use crate::faults::ClusterFault;
use crate::feature_change::FeatureChange;
use crate::history::{ClientContext, History, Violation};
use crate::invariants::InvariantChecker;
use crate::kernel::{Kernel, MICRO, MS, Phase, SECOND, Sim, Stream};
use crate::machine::{ClusterConfig, DesiredState, Machine, Quorum, VOTERS_MAX, log_dirs};
use crate::marks::Marks;
use crate::metadata_flip::MetadataFlip;
use crate::moves::check_reassignments;
use crate::network::{Caller, Frame, LinkId, NetworkConditions, RequestError};
use crate::operator::Operator;
use crate::parts::{Clients, Part, Parts};
use crate::pause::StaleLeader;
use crate::process::{Exit, Message, Process};
use crate::random::Random;
use crate::replacement::Replacement;
use crate::tiering::TieringState;
use crate::trash::{TrashChecker, reports};
use crate::{combination, workload};

/// Maximum duration of the finishing and audit phases. Exceeding it is a liveness violation.
const PHASE_TIMEOUT: u64 = 180 * SECOND;
/// Maximum number of events per seed. Exceeding it indicates a livelock.
const EVENTS_MAX: u64 = 40_000_000;

/// The result of running one seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed from which the run drew everything.
    pub seed: u64,
    /// Duration in virtual nanoseconds.
    pub virtual_time: u64,
    /// Number of events handled.
    pub events: u64,
    /// Number of injected faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// The faults and client kinds that ran, each with its log line.
    pub parts: Vec<(Part, String)>,
    /// Number of completed workload operations, by kind.
    pub operations: BTreeMap<&'static str, u64>,
    /// Number of times that each mark was reached.
    pub marks: BTreeMap<&'static str, u64>,
    /// Hash of the trace. The same seed gives the same hash.
    pub hash: u64,
    /// The first violated invariant, if any.
    pub violation: Option<Violation>,
}

/// The simulated machines, clients and network.
pub struct World {
    pub(crate) sim: Sim,
    pub(crate) context: ClientContext,
    /// Times the faults and gives each its own generator, so that disabling one does not change the others.
    pub(crate) fault_random: Random,
    pub(crate) machines: Vec<Machine>,
    pub(crate) faults: BTreeMap<&'static str, u64>,
    pub(crate) fault_kinds: Vec<ClusterFault>,
    /// Number of the fault that starts a node replacement, if any.
    pub(crate) replacing_fault: Option<u32>,
    pub(crate) replacement: Option<Replacement>,
    pub(crate) corruption: Option<Corruption>,
    pub(crate) metadata_flip: Option<MetadataFlip>,
    /// The leaders that were replaced during a pause, and have just resumed.
    pub(crate) stale_leaders: Vec<StaleLeader>,
    pub(crate) feature_change: Option<FeatureChange>,
    /// The machine whose clock may be wrong by days.
    pub(crate) unreliable_clock: Option<usize>,
    pub(crate) checker: InvariantChecker,
    pub(crate) tiering: Option<TieringState>,
    pub(crate) trash: TrashChecker,
    pub(crate) operator: Operator,
    pub(crate) marks: Marks,
    /// Number of events handled.
    events: u64,
    /// The time from which the timeout of the current phase counts, or 0.
    entered: u64,
}

/// The options of a run, apart from its seed.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Number of nodes. Each is a broker, and the first three are also controllers.
    pub nodes: usize,
    /// Whether faults are injected.
    pub has_faults: bool,
    /// Multiplier of the clients' think times.
    pub think_time_factor: u64,
    /// Percentage of the seeds that run with an authorizer.
    pub authorizer_percent: u64,
    /// Percentage of the seeds that run with tiered storage.
    pub tiering_percent: u64,
    /// Percentage of the seeds in which a topic has an Iceberg table. With a mirror, the source has it.
    pub table_percent: u64,
    /// Whether an operator makes mistakes, in a cluster of three nodes.
    pub has_operator: bool,
    /// Whether the cluster mirrors a second one.
    pub has_mirror: bool,
    /// Whether the seed draws its own combination of features, including `has_operator` and `has_mirror`.
    /// That needs three nodes.
    pub draws_combination: bool,
    /// Whether the run has the small profile: only producers, few partitions, tiny segments, short timeouts,
    /// and a fault every second.
    pub is_small: bool,
    /// The kind of half of the faults, in a cluster of at least three nodes.
    pub forced_fault: Option<ClusterFault>,
    /// The enabled faults and client kinds.
    pub only: Parts,
}

impl RunOptions {
    /// One node, with faults.
    pub const NODE: Self = Self {
        nodes: 1,
        has_faults: true,
        think_time_factor: 1,
        authorizer_percent: 25,
        tiering_percent: 33,
        table_percent: 10,
        has_operator: false,
        has_mirror: false,
        draws_combination: false,
        is_small: false,
        forced_fault: None,
        only: Parts::ALL,
    };
    /// Three nodes, with faults.
    pub const CLUSTER: Self = Self { nodes: 3, ..Self::NODE };

    /// Returns `true` if the cluster has three nodes, and no option selects a kind of run. The command line
    /// then draws combinations by default.
    #[must_use]
    pub const fn may_draw_combination(self) -> bool {
        let has_kind = self.has_operator || self.has_mirror || self.is_small || self.forced_fault.is_some();
        self.nodes == VOTERS_MAX && !has_kind
    }

    /// Returns the command line that runs `seed` with these options.
    #[must_use]
    pub fn command(self, seed: u64) -> String {
        let Self {
            nodes,
            has_faults,
            think_time_factor,
            authorizer_percent,
            tiering_percent,
            table_percent,
            has_operator,
            has_mirror,
            draws_combination,
            is_small,
            forced_fault,
            only,
        } = self;

        let plain = if self.may_draw_combination() && !draws_combination { " --plain" } else { "" };
        let mirror = if has_mirror { " --mirror" } else { "" };
        let operator = if has_operator { " --operator" } else { "" };
        let faults = match forced_fault {
            _ if !has_faults => " --no-faults".to_owned(),
            Some(kind) => format!(" --force {}", kind.argument()),
            None => String::new(),
        };
        let only = if only == Parts::ALL { String::new() } else { format!(" --only {only}") };

        let factor = format!("--think-time-factor {think_time_factor}");
        let is_usual = authorizer_percent == Self::NODE.authorizer_percent;
        let acls =
            if is_usual { String::new() } else { format!(" --authorizer-percent {authorizer_percent}") };

        let tiering = match tiering_percent {
            100 => " --tiering".to_owned(),
            percent if percent == Self::NODE.tiering_percent => String::new(),
            percent => format!(" --tiering-percent {percent}"),
        };

        let table = match table_percent {
            100 => " --table".to_owned(),
            percent if percent == Self::NODE.table_percent => String::new(),
            percent => format!(" --table-percent {percent}"),
        };

        let small = if is_small { " --small" } else { "" };
        let features = format!("{acls}{tiering}{table}{operator}{mirror}{plain}{small}");
        format!("cargo xtask sim --nodes {nodes} {factor}{faults}{features} --seed {seed}{only}")
    }
}

/// Runs one seed. If `is_verbose`, prints the trace.
#[must_use]
pub fn run(options: RunOptions, seed: u64, is_verbose: bool) -> Outcome {
    reports::subscribe(None);
    reports::clear();

    let options = if options.draws_combination { combination::draw(options, seed) } else { options };
    let options = if options.is_small { small_profile(options) } else { options };
    if options.has_mirror {
        return crate::two_clusters::run(options, seed, is_verbose);
    }

    let mut world = World::new(options, seed, is_verbose);
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| {
        world.begin(|sim| sim.fault_duration(40 * SECOND, 100 * SECOND));
        while world.settle() && world.step() {}
    }));
    world.finish(seed, result)
}

/// Returns `options` without the clients and features that the small profile leaves out.
fn small_profile(options: RunOptions) -> RunOptions {
    let only = options.only.with_clients(&[Clients::Producers]);
    RunOptions { only, authorizer_percent: 0, tiering_percent: 0, table_percent: 0, ..options }
}

impl World {
    /// Ends a run. `result` has its panic, if there was one.
    pub(crate) fn finish(mut self, seed: u64, result: std::thread::Result<()>) -> Outcome {
        let sim = Rc::clone(&self.sim);
        let context = self.context.clone();

        if let Err(panic) = result {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            context.history().fail("no assertion fails", text.unwrap_or_default());
        }

        if !context.history().is_clean() {
            self.log_replicas();
        }
        if let Some(violation) = &mut context.history().violation
            && let Some(corruption) = self.describe_corruption()
        {
            violation.detail = format!("{}\n  during: {corruption}", violation.detail);
        }

        // The tasks and the kernel hold each other.
        let _ = std::panic::catch_unwind(AssertUnwindSafe(|| sim.drop_tasks()));

        let network = sim.network.borrow();
        let mut faults = std::mem::take(&mut self.faults);
        faults.insert("late requests", network.late);
        faults.insert("repeated requests", network.repeated);

        let mut history = context.history();
        Outcome {
            seed,
            virtual_time: sim.now(),
            events: self.events,
            faults,
            parts: sim.parts.take(),
            operations: std::mem::take(&mut history.operations),
            marks: std::mem::take(&mut self.marks.counts),
            hash: sim.hash(),
            violation: history.violation.take(),
        }
    }

    pub(crate) fn new(options: RunOptions, seed: u64, is_verbose: bool) -> Self {
        let sim = &Kernel::new(seed, options, is_verbose);

        // A short timeout makes several nodes start elections at once.
        let election_timeout_ms = if sim.nodes() > 1 { [20, 200, 1000][sim.index(3)] } else { 1000 };

        // Each durability mechanism gets a share of the seeds (docs/design/durability.md#power-loss).
        let needs_default = sim.nodes() == 1 || sim.has_operator || sim.scenario.has_corruption;
        let (isr_size_min, has_elr, changes_feature) = match if needs_default { 0 } else { sim.index(15) } {
            0..6 => (2, true, false),
            6..10 => (1, true, false),
            10 => (2, false, false),
            11 => (2, false, true),
            _ => (2, true, true),
        };

        let mut cluster_config = ClusterConfig {
            election_timeout_ms,
            quorum: Quorum::Static,
            has_short_metadata_log: false,
            isr_size_min,
            has_elr,
            failure_detection_ms: if sim.nodes() > 1 && sim.chance(200) { 0 } else { 1000 },
        };

        // In a quarter of the suitable seeds, one of the first five faults is the replacement of a node.
        let replaces_node =
            sim.nodes() >= VOTERS_MAX && !sim.has_operator && !sim.is_small && sim.chance(250);
        let replacing_fault = if replaces_node { Some(sim.index(5) as u32) } else { None };
        if replacing_fault.is_some() {
            cluster_config.quorum = [Quorum::Static, Quorum::Dynamic, Quorum::AutoJoin][sim.index(3)];
            cluster_config.has_short_metadata_log = sim.chance(500);
        }

        cluster_config.has_short_metadata_log |= sim.has_operator && sim.chance(300);
        cluster_config.has_short_metadata_log |= sim.has_audit_log && sim.nodes() == 1 && sim.chance(500);

        sim.log(|| format!("{cluster_config:?}, {:?}, {:?}", sim.scenario, sim.trash));
        let machines = (0..sim.nodes()).map(|index| Machine::new(index, sim, cluster_config)).collect();

        // Draw the kinds of faults. A kind that is listed several times is more likely, so adding as many
        // copies as the list has entries gives a kind half of the faults.
        let mut fault_kinds = ClusterFault::choose(sim);
        // Synced data may be destroyed only where a second replica is always eligible to lead.
        let has_second_copy = sim.nodes() >= VOTERS_MAX && isr_size_min > 1 && has_elr && !changes_feature;
        if has_second_copy && sim.chance(400) {
            fault_kinds.extend([ClusterFault::RemovedReplica; 3]);
        }
        if changes_feature {
            fault_kinds.extend([ClusterFault::FeatureChange, ClusterFault::Outage].repeat(4));
        }
        if sim.tiering.is_some() && has_second_copy {
            // A replica that has lost its log starts from the remote tier.
            fault_kinds.extend([ClusterFault::RemovedReplica; 2]);
        }
        sim.scenario.add_faults(&mut fault_kinds);

        if sim.has_operator {
            fault_kinds.extend(vec![ClusterFault::Mistake; fault_kinds.len()]);
        }

        if sim.nodes() >= VOTERS_MAX
            && let Some(kind) = options.forced_fault
        {
            fault_kinds.extend(vec![kind; fault_kinds.len()]);
        }

        if !options.has_faults {
            fault_kinds.clear();
        }

        Self {
            trash: TrashChecker::default(),
            operator: Operator::default(),
            marks: Marks::new(seed),
            events: 0,
            entered: 0,
            tiering: sim.tiering.as_ref().map(|_| TieringState::new(sim.random(Random::split))),
            sim: Rc::clone(sim),
            context: ClientContext::new(sim),
            fault_random: sim.random(Random::split),
            machines,
            faults: BTreeMap::new(),
            fault_kinds,
            replacing_fault,
            replacement: None,
            corruption: None,
            metadata_flip: None,
            stale_leaders: Vec::new(),
            feature_change: None,
            unreliable_clock: None,
            checker: InvariantChecker::default(),
        }
    }

    /// Starts the nodes, the clients, and the faults, for the time that `fault_duration` draws.
    pub(crate) fn begin(&mut self, fault_duration: impl FnOnce(&Kernel) -> u64) {
        let sim = Rc::clone(&self.sim);
        for machine in 0..self.machines.len() {
            sim.after(MS, Event::Start(machine));
        }

        workload::begin(&self.context);
        self.begin_tiering();
        if sim.has_operator {
            sim.after(SECOND, Event::Operate);
        }

        let fault_duration = fault_duration(&sim);
        sim.after(sim.range(4 * SECOND, if sim.is_small { 5 } else { 10 } * SECOND), Event::Fault(0));
        sim.after(fault_duration, Event::NextPhase);
    }

    /// Runs the tasks that are ready, and enters the phases that are due. Returns `false` if the run is over.
    pub(crate) fn settle(&mut self) -> bool {
        let sim = Rc::clone(&self.sim);
        loop {
            sim.run_tasks();
            if self.context.history().violation.is_some() {
                return false;
            }

            // A share group that has waited for its dead-letter topic can have a long backlog, so the timeout
            // starts again whenever the group makes progress in the audit.
            self.entered = self.entered.max(self.context.history().drained_at);

            match sim.phase() {
                // A late request would change the logs during the audit. The small profile heals only
                // briefly, so a deposed leader could still serve the auditor an old high watermark.
                Phase::Finishing
                    if !sim.has_unfinished()
                        && sim.now() > sim.network.borrow().all_arrived_at
                        && self.unfinished_operation().is_none()
                        && (!sim.is_small || self.is_healthy()) =>
                {
                    sim.enter(Phase::Audit);
                    self.entered = sim.now();
                    workload::audit(&self.context);
                }

                // The audit of tiered storage has several steps, and each gets the full timeout.
                Phase::Audit if !sim.has_unfinished() && self.is_healthy() && self.advance_tiering() => {
                    self.entered = sim.now();
                }
                Phase::Audit
                    if !sim.has_unfinished() && self.is_healthy() && self.unfinished_tiering().is_none() =>
                {
                    self.final_check();
                    if !self.begin_disaster() {
                        return false;
                    }
                }
                Phase::Disaster if self.operator.is_done() => return false,
                Phase::Finishing | Phase::Audit
                    if self.entered > 0 && sim.now() > self.entered + PHASE_TIMEOUT =>
                {
                    let waiting = self.unhealthy_reason().or_else(|| self.unfinished_operation());
                    let waiting = waiting.or_else(|| self.unfinished_tiering().map(str::to_owned));
                    let waiting = waiting.unwrap_or_else(|| sim.unfinished().join(", "));
                    self.context.history().fail("all operations complete after healing", waiting);
                    return false;
                }
                _ => return true,
            }
        }
    }

    /// Handles the next event. Returns `false` if there is none, or there were too many.
    pub(crate) fn step(&mut self) -> bool {
        let Some(event) = self.sim.next_event() else { return false };
        self.events += 1;
        if self.events > EVENTS_MAX {
            self.context.history().fail("no livelock", format!("{} events", self.events));
            return false;
        }

        if let Event::NextPhase = event {
            self.entered = self.sim.now();
        }
        self.handle_event(event);
        true
    }

    /// Describes an operator's unfinished replacement, repair, mistake or purge, if there is one.
    fn unfinished_operation(&self) -> Option<String> {
        let repair = self.corruption.as_ref().map(Corruption::to_string);
        let repair = repair.or_else(|| self.metadata_flip.as_ref().map(MetadataFlip::to_string));
        let operation =
            self.unfinished_replacement().or(repair).or_else(|| self.operator.unfinished_mistake());
        operation.or_else(|| self.unfinished_purge())
    }

    /// Returns the machines that belong to the cluster, with their indexes.
    pub(crate) fn present(&self) -> impl Iterator<Item = (usize, &Machine)> {
        self.machines.iter().enumerate().filter(|(_, machine)| machine.desired_state != DesiredState::Removed)
    }

    /// Returns `true` if there is one node or the cluster is healthy.
    fn is_healthy(&self) -> bool {
        self.machines.len() == 1 || self.unhealthy_reason().is_none()
    }

    /// Compares the replicas' logs with each other, and the audited logs with the history.
    fn final_check(&self) {
        if self.machines.len() > 1 {
            self.compare_logs(&workload::audited_topics(&self.sim), &mut self.context.history());
        }
        self.context.history().final_check();
    }

    fn handle_event(&mut self, event: Event) {
        let sim = Rc::clone(&self.sim);

        // A network partition or an unavailable receiver delays the event, without reordering it.
        if let Some(until) = sim.held_until(&event, self.receivable_at(&event)) {
            return sim.postpone(until, event);
        }

        match event {
            Event::Wake(task) => sim.wake(task),
            Event::Request { link, frame } => self.request(link, frame),
            Event::HangUp(link) => self.hang_up(link),
            Event::Response { link, bytes } => {
                sim.mix(u64::from(crc32c::crc32c(&bytes)));
                self.check_not_corrupt(&bytes);
                self.response(link, bytes);
            }
            Event::Reset(link) => self.reset(link),
            Event::Peers { machine, incarnation } => {
                // A paused node handles its timers when it resumes.
                let until = self.machine_of(machine, incarnation).paused_until;
                if until > sim.now() {
                    return sim.after(until - sim.now(), Event::Peers { machine, incarnation });
                }
                if let Some(process) = self.process(machine, incarnation) {
                    process.tick_peers(&sim);
                }
            }
            Event::Thread { machine, incarnation, thread } => self.thread(machine, incarnation, thread),
            Event::Job { machine, incarnation, work } => self.job(machine, incarnation, work),
            Event::RemoteJob { machine, incarnation, work } => {
                sim.after(self.store_latency(), Event::Job { machine, incarnation, work });
            }
            Event::Tiering(event) => self.handle_tiering_event(event),
            Event::Message { machine, incarnation, thread, message } => {
                if let Some(process) = self.process(machine, incarnation) {
                    process.send_message(&sim, thread, message);
                }
            }
            Event::Mirror { machine, call } => {
                if let Some(process) =
                    self.machines.get_mut(machine).and_then(|machine| machine.process.as_mut())
                {
                    process.send_mirror_call(&sim, call);
                }
            }
            Event::ReadMetadata { machine, read } => {
                if let Some(process) =
                    self.machines.get_mut(machine).and_then(|machine| machine.process.as_mut())
                {
                    process.send_message(
                        &sim,
                        0,
                        Message::Node(ottla_broker::node::NodeInput::ReadMetadata(read)),
                    );
                }
            }
            Event::Start(machine) => self.start(machine),
            Event::Fault(number) => self.fault(number),
            Event::AimedFault { machine, number, random } => {
                sim.with_random(random, || self.aimed_fault(machine, number));
            }
            Event::FaultEnd(fault_end) => self.end_fault(fault_end),
            Event::Replace => self.replace(),
            Event::Repair => self.check_repair(),
            Event::RepairMetadata => self.check_metadata_repair(),
            Event::Operate => self.operate(),
            Event::ChangeFeature => self.change_feature(),
            Event::NextPhase => match sim.phase() {
                Phase::Faults => {
                    sim.enter(Phase::Healed);
                    self.heal();
                    sim.after(sim.shortened(15 * SECOND), Event::NextPhase);
                }
                _ => sim.enter(Phase::Finishing),
            },
        }
    }

    /// Returns the time at which the destination machine can receive `event`, or 0 if it can now.
    fn receivable_at(&mut self, event: &Event) -> u64 {
        let sim = Rc::clone(&self.sim);
        match event {
            Event::Request { link, .. } => {
                let machine = sim.network.borrow_mut().link(*link).map(|link| link.machine);
                // TCP retransmits until the machine has power again.
                let is_powered_off = machine.is_some_and(|machine| self.machines[machine].is_powered_off);
                if is_powered_off { sim.now() + SECOND } else { 0 }
            }
            Event::Response { link, .. } | Event::Reset(link) => match sim.caller(*link) {
                Some(Caller::Node { machine, incarnation }) => {
                    self.machine_of(machine, incarnation).paused_until
                }
                _ => 0,
            },
            _ => 0,
        }
    }

    /// Returns a node's process, if this incarnation is still running.
    fn process(&mut self, machine: usize, incarnation: u64) -> Option<&mut Process> {
        self.machine_of(machine, incarnation)
            .process
            .as_mut()
            .filter(|process| process.incarnation() == incarnation)
    }

    /// Returns the machine of a node's process: its twin's, or else its own.
    fn machine_of(&mut self, index: usize, incarnation: u64) -> &mut Machine {
        match self.operator.twin.as_mut().filter(|twin| twin.runs(index, incarnation)) {
            Some(twin) => &mut twin.machine,
            None => &mut self.machines[index],
        }
    }

    fn is_twin(&self, index: usize, incarnation: u64) -> bool {
        self.operator.twin.as_ref().is_some_and(|twin| twin.runs(index, incarnation))
    }

    /// Delivers a request to the process at the end of its connection, or resets the connection if there is
    /// none.
    fn request(&mut self, link: LinkId, frame: Frame) {
        let sim = Rc::clone(&self.sim);
        let Some(machine) = sim.arrived(link, &frame) else { return };

        let known = sim.network.borrow_mut().link(link).map(|link| (link.server, link.listener_id));
        let Some((server, listener_id)) = known else { return };

        // The operator may run a clone of a node, as its twin. A request of the clone reaches only the clone
        // itself.
        let clone = self.operator.twin.as_ref().and_then(|twin| twin.clone_calling(sim.caller(link)?));
        let process = match server.map(|(incarnation, _)| incarnation).or(clone) {
            Some(incarnation) if clone.is_none() || self.is_twin(machine, incarnation) => {
                self.process(machine, incarnation)
            }
            Some(_) => None,
            None => self.machines[machine].process.as_mut(),
        };

        // An established connection needs the process that accepted it. A new one needs an open listener.
        let process = process.filter(|process| match server {
            Some((incarnation, _)) => process.incarnation() == incarnation && process.exit.is_none(),
            None => process.listens(listener_id),
        });

        let Some(process) = process else {
            if let Some(link) = sim.network.borrow_mut().link(link) {
                link.is_refused = server.is_none();
            }
            return sim.after(100 * MICRO, Event::Reset(link));
        };

        sim.log(|| format!("node {} receives {} on connection {link}", machine + 1, frame.api));
        let id = process.accept(&sim, (link, listener_id), server.map(|(_, id)| id), frame);
        let incarnation = process.incarnation();
        if let Some(link) = sim.network.borrow_mut().link(link) {
            link.server = Some((incarnation, id));
        }
    }

    /// Delivers a response to the initiator of the connection.
    fn response(&mut self, link: LinkId, bytes: Vec<u8>) {
        let sim = Rc::clone(&self.sim);
        let Some(caller) = sim.caller(link) else { return };
        let Caller::Node { machine, incarnation } = caller else { return sim.receive(link, bytes) };
        if let Some(process) = self.process(machine, incarnation) {
            process.on_peer_response(&sim, link, &bytes);
        }
    }

    /// Notifies the initiator of a connection that it was reset.
    fn reset(&mut self, link: LinkId) {
        let sim = Rc::clone(&self.sim);
        let Some(caller) = sim.caller(link) else { return };
        let Caller::Node { machine, incarnation } = caller else { return sim.close(link) };
        let is_refused = sim.network.borrow_mut().link(link).is_some_and(|link| link.is_refused);
        sim.close(link);

        if let Some(process) = self.process(machine, incarnation) {
            let error = if is_refused { PeerError::Refused } else { PeerError::Unreachable };
            process.peer_closed(&sim, link, error);
        }
    }

    fn hang_up(&mut self, link: LinkId) {
        let Some(link) = self.sim.forget(link) else { return };
        let sim = Rc::clone(&self.sim);
        if let Some((incarnation, id)) = link.server
            && let Some(process) = self.process(link.machine, incarnation)
        {
            process.on_client_closed(&sim, id);
        }
    }

    /// Runs one thread of a node's process, and then checks the invariants that its work could have violated.
    fn thread(&mut self, index: usize, incarnation: u64, thread: usize) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        self.track_pause(index, incarnation);

        let machine = self.machine_of(index, incarnation);
        if machine.paused_until > sim.now() {
            let event = Event::Thread { machine: index, incarnation, thread };
            return sim.after(machine.paused_until - sim.now(), event);
        }

        let wall = machine.wall(&sim);
        machine.disk.set_time(wall);
        let Some(process) = machine.process.as_ref().filter(|process| process.incarnation() == incarnation)
        else {
            return;
        };

        // Run the thread. The checks of new replicas and of retention compare the state before and after it.
        let now = process.clock(sim.now(), wall);
        let new_replicas = machine.new_replicas(thread, now);
        if let Some(process) = &mut machine.process {
            let log_starts =
                (machine.wall_error > COMMON_ERROR_MAX).then(|| clocks::log_starts(&sim, process));
            process.run(&sim, thread, now);
            if let Some(before) = log_starts {
                let after = clocks::log_starts(&sim, process);
                clocks::check_retention(&before, &after, &mut self.context.history());
            }
        }

        // The checkers know only the regular machines, not the twin.
        if self.is_twin(index, incarnation) {
            return self.after_twin_work();
        }

        self.machines[index].check_new_replicas(&new_replicas, thread, now, &mut self.context.history());
        self.check_stale_leaders(index);

        // A single node has no replication to check.
        if let [machine] = &self.machines[..]
            && let Some(process) = &machine.process
        {
            self.checker.check_sole_replicas(process, sim.now(), &mut self.context.history());

            // After a restart, the node's image is an older one at first.
            let newest = sim.image.borrow().provenance.last_contained_offset;
            if process.image().provenance.last_contained_offset > newest {
                sim.image.replace(process.image().clone());
            }
        }

        // In a cluster, check the metadata after the control plane (thread 0) has run, and the replicas after
        // a shard has. While the operator has forked the cluster, these invariants do not hold.
        if self.machines.len() > 1
            && !self.operator.has_forked_cluster()
            && let Some(process) = &self.machines[index].process
        {
            let mut history = self.context.history();
            match thread {
                0 => {
                    let before = self.checker.committed_image();
                    if let Some(committed) = self.checker.check_node(index, process, &sim, &mut history) {
                        self.check_synced(committed, &mut history);
                        if let Some(before) = before {
                            let isr_size_min = self.machines[index].cluster_config.isr_size_min;
                            check_reassignments(&before, process.image(), isr_size_min, &mut history);
                            self.check_alarms(&before, process.image(), &mut history);
                        }
                    }
                }
                _ => {
                    // A broker that stops is fenced at its own request, and a copy of it may have taken its
                    // id.
                    if !process.is_stopping && !sim.has_operator {
                        self.checker.check_lease(index, process.leased_image(thread, now), &mut history);
                    }
                    self.checker.check_partitions(index, process, sim.now(), &mut history);
                }
            }
        }

        self.observe_committed_state(index);
        self.after_disk_work(index);
    }

    /// Records a node's image for the check of the audit log.
    fn observe_committed_state(&self, index: usize) {
        // Until it is ready, the only node of a cluster publishes records that it has not synced.
        if let Some(process) = &self.machines[index].process
            && self.sim.has_audit_log
            && (process.is_ready || self.machines.len() > 1)
        {
            self.sim.committed_states.borrow_mut().observe(process.image());
        }
    }

    /// Runs a job at once, and delivers its result to its thread after the latency of the disk and the store.
    fn job(&mut self, index: usize, incarnation: u64, work: Work) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        let machine = self.machine_of(index, incarnation);
        if machine.process.as_ref().is_none_or(|process| process.incarnation() != incarnation) {
            return;
        }

        if machine.paused_until > sim.now() {
            return sim
                .after(machine.paused_until - sim.now(), Event::Job { machine: index, incarnation, work });
        }

        machine.disk.set_time(machine.wall(&sim));

        let store = if work.is_remote() { sim.tiering.as_ref().map(|tiering| &tiering.store) } else { None };
        let (thread, message) = match work {
            Work::Node(job) => (0, Message::Node(ottla_broker::node::NodeInput::JobDone(job.run()))),
            Work::Shard(thread, job) => {
                (thread, Message::Shard(ottla_broker::shard::ShardInput::JobDone(job.run())))
            }
        };

        let mut delay = sim.draw(Stream::Disk(index), |random| random.range(20 * MICRO, machine.disk_delay));
        if let Some(store) = store {
            delay += store.take_elapsed().as_nanos() as u64 + self.store_latency();
        }
        sim.after(delay, Event::Message { machine: index, incarnation, thread, message });
        self.after_disk_work(index);
    }

    /// Checks the trash, and handles the marks, the planned crash or the exit of the preceding work.
    fn after_disk_work(&mut self, index: usize) {
        self.collect_marks(index);
        self.check_trash(index);

        let machine = &mut self.machines[index];
        if let Some(planned_crash) = machine.planned_crash
            && machine.disk.operations() >= planned_crash.operation
        {
            return self.crash(index, planned_crash.survival, planned_crash.down);
        }

        let exit = machine.process.as_ref().and_then(|process| process.exit.clone());
        match exit {
            None => {}
            Some(Exit::Stopped) => {
                self.sim.log(|| format!("node {} has stopped cleanly", index + 1));
                self.crash(index, CrashMode::ProcessKill, 200 * MS);
            }
            Some(Exit::PowerLoss) => {
                let down = self.sim.fault_duration(10 * MS, 8 * SECOND);
                self.crash(index, CrashMode::LoseUnsynced, down);
            }
            Some(Exit::Failed(reason)) => {
                self.sim.log(|| format!("node {} exits with an error: {reason}", index + 1));
                *self.faults.entry("fatal broker error").or_default() += 1;

                // After a failed sync the page cache cannot be trusted, so the machine is rebooted too.
                let machine = &self.machines[index];
                let may_be_disk_fault = machine.has_disk_fault || machine.disk.has_failed();

                // As in Kafka, a broker exits if it cannot reach a controller for a minute after its start.
                if !may_be_disk_fault
                    && !reason.starts_with("broker registration timed out")
                    && !self.operator.has_forked_cluster()
                    && !self.remove_outdated_replica(index, &reason)
                {
                    self.context.history().fail("no fatal error without a disk fault", reason);
                }

                let survival =
                    if may_be_disk_fault { CrashMode::LoseUnsynced } else { CrashMode::ProcessKill };
                self.crash(index, survival, SECOND);
            }
        }
    }

    /// Ends a process abruptly and schedules its restart after `down` nanoseconds. `survival` selects the
    /// unsynced data that the disk keeps.
    pub(crate) fn crash(&mut self, index: usize, survival: CrashMode, down: u64) {
        self.observe_tiering(index);
        let machine = &mut self.machines[index];
        machine.planned_crash = None;

        // ext4 and XFS accept no write after a failed commit of their journal, until they are mounted again.
        // So no later change of a directory can be durable without the earlier ones.
        let needs_mount = survival == CrashMode::ProcessKill && machine.disk.has_lost_entries();
        let survival = if needs_mount { CrashMode::LoseUnsynced } else { survival };
        machine.disk.crash(survival);
        machine.has_lost_data |= survival != CrashMode::ProcessKill;

        let Some(process) = machine.process.take() else { return };
        let incarnation = process.incarnation();
        self.sim.log(|| format!("node {} is down; surviving unsynced data: {survival:?}", index + 1));
        drop(process);

        let resets_connections = survival == CrashMode::ProcessKill;
        self.machines[index].is_powered_off = self.machines.len() > 1 && !resets_connections;
        self.end_connections(index, incarnation, resets_connections);

        self.sim.after(down, Event::Start(index));
    }

    /// Ends the connections of a process that has ended. Only a machine with power resets them.
    pub(crate) fn end_connections(&self, index: usize, incarnation: u64, resets_connections: bool) {
        if resets_connections {
            let accepted = self.sim.network.borrow().accepted_by(index, incarnation);
            for link in accepted {
                self.sim.after(self.sim.range(50 * MICRO, 5 * MS), Event::Reset(link));
            }
        }

        let links = self.sim.network.borrow().from_caller(Caller::Node { machine: index, incarnation });
        for link in links {
            if resets_connections {
                self.sim.close(link);
            } else {
                self.sim.abandon(link);
            }
        }
    }

    /// Starts a node's broker, unless it is running or an operator keeps it stopped. Schedules another
    /// attempt if a fault or an operator's mistake makes the start fail.
    fn start(&mut self, index: usize) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        let machine = &mut self.machines[index];
        machine.is_powered_off = false;
        if machine.process.is_some() || machine.desired_state != DesiredState::Running {
            return;
        }

        // Apply the faults that have waited for the broker to be down.
        self.maybe_remove_replica(index);
        self.maybe_corrupt(index);
        self.maybe_flip_metadata(index);
        self.maybe_back_up(index);

        let machine = &mut self.machines[index];
        let started = machine.start(&sim);
        let has_crashed = machine
            .planned_crash
            .is_some_and(|planned_crash| machine.disk.operations() >= planned_crash.operation);

        match started {
            Ok(()) => {
                sim.log(|| format!("node {} starts, incarnation {}", index + 1, machine.incarnations));
                self.after_disk_work(index);
            }
            Err(reason) => {
                sim.log(|| format!("node {} fails to start: {reason}", index + 1));
                let is_expected = has_crashed || machine.has_disk_fault || machine.disk.has_failed();

                machine.process = None;
                let survival = machine
                    .planned_crash
                    .take()
                    .map_or(CrashMode::ProcessKill, |planned_crash| planned_crash.survival);
                machine.disk.crash(survival);
                machine.has_lost_data |= survival != CrashMode::ProcessKill;

                if is_expected || self.on_start_rejected(index, &reason) {
                    sim.after(SECOND, Event::Start(index));
                } else {
                    self.context.history().fail("a broker restarts after a crash", reason);
                }
            }
        }
    }

    fn end_fault(&mut self, fault_end: FaultEnd) {
        self.sim.log(|| format!("fault ends: {fault_end:?}"));
        match fault_end {
            FaultEnd::DiskFull(index) => {
                let machine = &mut self.machines[index];
                machine.disk.set_capacity(u64::MAX);
                let had_fault = machine.has_disk_fault;
                machine.has_disk_fault = machine.disk.has_faults();

                // A broker keeps running with a failed second directory, until its operator reboots the node.
                if had_fault && !machine.has_disk_fault && log_dirs(&self.sim).len() > 1 {
                    self.crash(index, CrashMode::LoseUnsynced, SECOND);
                }
            }
            FaultEnd::LowSpace(index) => self.machines[index].end_low_space(),
            FaultEnd::SlowDisk(index) => self.machines[index].disk_delay = Machine::DISK_DELAY,
            FaultEnd::Network => self.sim.network.borrow_mut().conditions = NetworkConditions::Normal,
        }
    }

    /// Ends all current faults and stops injecting new ones.
    fn heal(&mut self) {
        self.fault_kinds.clear();
        self.heal_store();
        self.end_fault(FaultEnd::Network);
        self.sim.network.borrow_mut().heal();

        for index in 0..self.machines.len() {
            self.machines[index].disk.clear_faults();
            self.end_fault(FaultEnd::DiskFull(index));
            self.end_fault(FaultEnd::LowSpace(index));
            self.end_fault(FaultEnd::SlowDisk(index));
            self.set_wall_error(index, 0);

            let machine = &mut self.machines[index];
            machine.planned_crash = None;
            machine.paused_until = 0;
            if let Some(process) = &mut machine.process {
                process.power_loss_after = None;
            }
        }
    }
}

/// Formats the reason for the trace.
impl std::fmt::Display for RequestError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::TimedOut => "timed out",
            Self::Disconnected => "disconnected",
        })
    }
}

impl History {
    /// Returns `true` if no invariant has been violated so far.
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        self.violation.is_none()
    }
}
