//! The loop that lets things happen, and the phases of a seed's life.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;

use ottla_broker::peer::PeerError;
use ottla_storage::io::simulated::Survival;

use crate::event::{Event, Relief, Work};
use crate::faults::Disaster;
use crate::feature_change::FeatureChange;
use crate::history::{History, Scene, Violation};
use crate::inspector::Inspector;
use crate::kernel::{Kernel, MICRO, MS, Phase, SECOND, Sim};
use crate::machine::{Design, Duty, Machine, Quorum, VOTERS_MAX};
use crate::network::{Caller, Frame, LinkId, Lost, Weather};
use crate::parts::{Part, Parts};
use crate::process::{Exit, Message, Process};
use crate::random::Random;
use crate::replacement::Replacement;
use crate::rot::Rot;
use crate::workload;

/// How long a phase may take before somebody is found to wait for ever.
const PATIENCE: u64 = 180 * SECOND;
/// Events of one seed: a world with more runs hot.
const EVENTS_MAX: u64 = 40_000_000;

/// What came of a seed.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// Virtual nanoseconds that it took.
    pub virtual_time: u64,
    /// Events that happened.
    pub events: u64,
    /// How often things of each kind went wrong.
    pub faults: BTreeMap<&'static str, u64>,
    /// The faults and the kinds of clients that it had, each with a line for people.
    pub parts: Vec<(Part, String)>,
    /// What the workloads achieved.
    pub achieved: BTreeMap<&'static str, u64>,
    /// Stands for everything that happened: the same for the same seed.
    pub hash: u64,
    /// The rule that was broken, if one was.
    pub violation: Option<Violation>,
}

/// Machines, clients, and what is between them.
pub struct World {
    pub(crate) sim: Sim,
    pub(crate) scene: Scene,
    /// Says when faults come, and gives each a generator of its own: leaving one out does not change the others.
    pub(crate) fate: Random,
    pub(crate) machines: Vec<Machine>,
    pub(crate) faults: BTreeMap<&'static str, u64>,
    pub(crate) disasters: Vec<Disaster>,
    /// The number of the fault with which a node begins to be replaced, if one does.
    pub(crate) replacing_fault: Option<u32>,
    pub(crate) replacement: Option<Replacement>,
    pub(crate) rot: Option<Rot>,
    pub(crate) feature_change: Option<FeatureChange>,
    pub(crate) inspector: Inspector,
}

/// What kind of world a seed lives in.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Nodes of the cluster, each with a broker, and the first three with a controller.
    pub nodes: usize,
    /// Nothing goes wrong.
    pub is_calm: bool,
    /// How many times longer than usual clients take over everything.
    pub leisure: u64,
    /// The faults and clients that are not left out.
    pub only: Parts,
}

impl Setting {
    /// One node, in trouble.
    pub const NODE: Self = Self { nodes: 1, is_calm: false, leisure: 1, only: Parts::ALL };
    /// A cluster of three nodes, in trouble.
    pub const CLUSTER: Self = Self { nodes: 3, is_calm: false, leisure: 1, only: Parts::ALL };

    /// The command that lives through a seed in this world.
    #[must_use]
    pub fn command(self, seed: u64) -> String {
        let Self { nodes, is_calm, leisure, only } = self;
        let calm = if is_calm { " --calm" } else { "" };
        let only = if only == Parts::ALL { String::new() } else { format!(" --only {only}") };
        format!("cargo xtask sim --nodes {nodes} --leisure {leisure}{calm} --seed {seed}{only}")
    }
}

/// Lives through a seed in such a world. A loud one prints what happens.
#[must_use]
pub fn run(setting: Setting, seed: u64, is_loud: bool) -> Outcome {
    let sim = Kernel::new(seed, setting, is_loud);
    let scene = Scene::new(&sim);
    let mut world = World::new(&sim, &scene);
    if setting.is_calm {
        world.disasters.clear();
    }
    let mut events = 0;
    let lived = std::panic::catch_unwind(AssertUnwindSafe(|| world.live(&mut events)));
    if let Err(panic) = lived {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        scene.history().fail("no assertion fails", text.unwrap_or_default());
    }
    if !scene.history().is_clean() {
        world.tell_replicas();
    }
    // What the clients hold and what holds them.
    let _ = std::panic::catch_unwind(AssertUnwindSafe(|| sim.drop_tasks()));
    let network = sim.network.borrow();
    let mut faults = std::mem::take(&mut world.faults);
    faults.insert("late requests", network.late);
    faults.insert("repeated requests", network.repeated);
    let mut history = scene.history();
    Outcome {
        seed,
        virtual_time: sim.now(),
        events,
        faults,
        parts: sim.parts.take(),
        achieved: std::mem::take(&mut history.achieved),
        hash: sim.hash(),
        violation: history.violation.take(),
    }
}

impl World {
    fn new(sim: &Sim, scene: &Scene) -> Self {
        // Where it is short, several nodes want to lead at once.
        let election_timeout_ms = if sim.nodes() > 1 { [20, 200, 1000][sim.index(3)] } else { 1000 };
        // Each way of keeping acknowledged records has its share of the seeds (docs/decisions/0029).
        let (isr_size_min, has_elr, changes_feature) = match if sim.nodes() > 1 { sim.index(20) } else { 0 } {
            0..11 => (2, true, false),
            11..15 => (1, true, false),
            15 => (2, false, false),
            16 => (2, false, true),
            _ => (2, true, true),
        };
        let mut design = Design {
            election_timeout_ms,
            quorum: Quorum::Static,
            has_short_metadata_log: false,
            isr_size_min,
            has_elr,
        };
        let replacing_fault = (sim.nodes() >= VOTERS_MAX && sim.chance(250)).then(|| sim.index(5) as u32);
        if replacing_fault.is_some() {
            design.quorum = [Quorum::Static, Quorum::Dynamic, Quorum::AutoJoin][sim.index(3)];
            design.has_short_metadata_log = sim.chance(500);
        }
        sim.say(|| format!("{design:?}"));
        let machines = (0..sim.nodes()).map(|index| Machine::new(index, sim, design)).collect();
        let mut disasters = Disaster::choose(sim);
        // Synced data may be destroyed only where a second replica is always eligible to lead.
        let has_second_copy = sim.nodes() >= VOTERS_MAX && isr_size_min > 1 && has_elr && !changes_feature;
        // Two operators would stop and start nodes behind each other's backs.
        if has_second_copy && replacing_fault.is_none() && sim.chance(400) {
            disasters.extend([Disaster::BitFlip; 2]);
        }
        if has_second_copy && sim.chance(400) {
            disasters.extend([Disaster::RemovedReplica; 3]);
        }
        if changes_feature {
            disasters.extend([Disaster::FeatureChange, Disaster::Outage].repeat(4));
        }
        Self {
            sim: Rc::clone(sim),
            scene: scene.clone(),
            fate: sim.random(Random::split),
            machines,
            faults: BTreeMap::new(),
            disasters,
            replacing_fault,
            replacement: None,
            rot: None,
            feature_change: None,
            inspector: Inspector::default(),
        }
    }

    fn live(&mut self, events: &mut u64) {
        let sim = Rc::clone(&self.sim);
        for machine in 0..self.machines.len() {
            sim.after(MS, Event::Start(machine));
        }
        workload::begin(&self.scene);
        let trouble = sim.range(40 * SECOND, 100 * SECOND);
        sim.after(sim.range(4 * SECOND, 10 * SECOND), Event::Fault(0));
        sim.after(trouble, Event::NextPhase);
        let mut entered = 0;
        loop {
            sim.run_tasks();
            if self.scene.history().violation.is_some() {
                return;
            }
            match sim.phase() {
                // What arrives late would change what is audited.
                Phase::Finishing
                    if !sim.has_unfinished()
                        && sim.now() > sim.network.borrow().all_arrived_at
                        && self.unfinished_operation().is_none() =>
                {
                    sim.enter(Phase::Audit);
                    entered = sim.now();
                    workload::audit(&self.scene);
                    continue;
                }
                Phase::Audit if !sim.has_unfinished() && self.is_settled() => {
                    return self.scene.history().judge();
                }
                Phase::Finishing | Phase::Audit if entered > 0 && sim.now() > entered + PATIENCE => {
                    let waiting = self.is_wanting().or_else(|| self.unfinished_operation());
                    let waiting = waiting.unwrap_or_else(|| sim.unfinished().join(", "));
                    self.scene.history().fail("everything ends after healing", waiting);
                    return;
                }
                _ => {}
            }
            let Some(event) = sim.next_event() else { return };
            *events += 1;
            if *events > EVENTS_MAX {
                self.scene.history().fail("the world does not run hot", format!("{events} events"));
                return;
            }
            if let Event::NextPhase = event {
                entered = sim.now();
            }
            self.happen(event);
        }
    }

    /// What an operator has begun and not ended.
    fn unfinished_operation(&self) -> Option<String> {
        self.unfinished_replacement().or_else(|| self.rot.as_ref().map(Rot::to_string))
    }

    /// The machines that belong to the cluster, with their indexes.
    pub(crate) fn present(&self) -> impl Iterator<Item = (usize, &Machine)> {
        self.machines.iter().enumerate().filter(|(_, machine)| machine.duty != Duty::Gone)
    }

    /// Whether all nodes are together again, if there are several: then their logs are compared.
    fn is_settled(&self) -> bool {
        if self.machines.len() > 1 {
            if self.is_wanting().is_some() {
                return false;
            }
            self.compare_logs(&workload::TOPICS, &mut self.scene.history());
        }
        true
    }

    fn happen(&mut self, event: Event) {
        let sim = Rc::clone(&self.sim);
        if let Some(until) = sim.held_until(&event, self.takes_from(&event)) {
            return sim.put_off(until, event);
        }
        match event {
            Event::Wake(task) => sim.wake(task),
            Event::Request { link, frame } => self.request(link, frame),
            Event::HangUp(link) => self.hang_up(link),
            Event::Response { link, bytes } => {
                sim.mix(u64::from(crc32c::crc32c(&bytes)));
                self.check_undamaged(&bytes);
                self.response(link, bytes);
            }
            Event::Reset(link) => self.reset(link),
            Event::Peers { machine, life } => {
                let until = self.machines[machine].paused_until;
                if until > sim.now() {
                    return sim.after(until - sim.now(), Event::Peers { machine, life });
                }
                if let Some(process) = self.process(machine, life) {
                    process.tick_peers(&sim);
                }
            }
            Event::Thread { machine, life, thread } => self.thread(machine, life, thread),
            Event::Job { machine, life, work } => self.job(machine, life, work),
            Event::Message { machine, life, thread, message } => {
                if let Some(process) = self.process(machine, life) {
                    process.tell(&sim, thread, message);
                }
            }
            Event::Start(machine) => self.start(machine),
            Event::Fault(number) => self.fault(number),
            Event::Relief(relief) => self.relieve(relief),
            Event::Replace => self.replace(),
            Event::Mend => self.mend(),
            Event::ChangeFeature => self.change_feature(),
            Event::NextPhase => match sim.phase() {
                Phase::Trouble => {
                    sim.enter(Phase::Healed);
                    self.heal();
                    sim.after(15 * SECOND, Event::NextPhase);
                }
                _ => sim.enter(Phase::Finishing),
            },
        }
    }

    /// When the machine for which something arrives takes it, if that is not at once.
    fn takes_from(&self, event: &Event) -> u64 {
        let sim = &self.sim;
        match event {
            Event::Request { link, .. } => {
                let machine = sim.network.borrow_mut().link(*link).map(|link| link.machine);
                // It is sent again until somebody takes it.
                let is_dark = machine.is_some_and(|machine| self.machines[machine].is_dark);
                if is_dark { sim.now() + SECOND } else { 0 }
            }
            Event::Response { link, .. } | Event::Reset(link) => match sim.caller(*link) {
                Some(Caller::Node { machine, .. }) => self.machines[machine].paused_until,
                _ => 0,
            },
            _ => 0,
        }
    }

    /// A node's process, if it is still in this life.
    fn process(&mut self, machine: usize, life: u64) -> Option<&mut Process> {
        self.machines[machine].process.as_mut().filter(|process| process.life() == life)
    }

    fn request(&mut self, link: LinkId, frame: Frame) {
        let sim = Rc::clone(&self.sim);
        let Some(machine) = sim.arrived(link, &frame) else { return };
        let known = sim.network.borrow_mut().link(link).map(|link| (link.server, link.door));
        let Some((server, door)) = known else { return };
        let process = self.machines[machine].process.as_mut();
        let process = process.filter(|process| match server {
            Some((life, _)) => process.life() == life && process.exit.is_none(),
            None => process.listens(door),
        });
        let Some(process) = process else {
            if let Some(link) = sim.network.borrow_mut().link(link) {
                link.is_refused = server.is_none();
            }
            return sim.after(100 * MICRO, Event::Reset(link));
        };
        sim.say(|| format!("node {} gets {} by connection {link}", machine + 1, frame.api));
        let id = process.accept(&sim, (link, door), server.map(|(_, id)| id), frame);
        let life = process.life();
        if let Some(link) = sim.network.borrow_mut().link(link) {
            link.server = Some((life, id));
        }
    }

    /// A response reaches whoever has opened the connection.
    fn response(&mut self, link: LinkId, bytes: Vec<u8>) {
        let sim = Rc::clone(&self.sim);
        let Some(caller) = sim.caller(link) else { return };
        let Caller::Node { machine, life } = caller else { return sim.receive(link, bytes) };
        if let Some(process) = self.process(machine, life) {
            process.peer_answered(&sim, link, &bytes);
        }
    }

    /// Whoever has opened a connection learns that it is gone.
    fn reset(&mut self, link: LinkId) {
        let sim = Rc::clone(&self.sim);
        let Some(caller) = sim.caller(link) else { return };
        let Caller::Node { machine, life } = caller else { return sim.close(link) };
        let is_refused = sim.network.borrow_mut().link(link).is_some_and(|link| link.is_refused);
        sim.close(link);
        if let Some(process) = self.process(machine, life) {
            let error = if is_refused { PeerError::Refused } else { PeerError::Unreachable };
            process.peer_closed(&sim, link, error);
        }
    }

    fn hang_up(&mut self, link: LinkId) {
        let Some(link) = self.sim.forget(link) else { return };
        let sim = Rc::clone(&self.sim);
        if let Some((life, id)) = link.server
            && let Some(process) = self.process(link.machine, life)
        {
            process.hung_up(&sim, id);
        }
    }

    fn thread(&mut self, index: usize, life: u64, thread: usize) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        let machine = &mut self.machines[index];
        if machine.paused_until > sim.now() {
            let event = Event::Thread { machine: index, life, thread };
            return sim.after(machine.paused_until - sim.now(), event);
        }
        let wall = machine.wall(&sim);
        machine.disk.set_time(wall);
        let Some(process) = machine.process.as_mut().filter(|process| process.life() == life) else { return };
        let now = process.clock(sim.now(), wall);
        process.run(&sim, thread, now);
        if self.machines.len() > 1
            && let Some(process) = &self.machines[index].process
        {
            let mut history = self.scene.history();
            match thread {
                0 => {
                    if let Some(committed) = self.inspector.look_at_node(index, process, &sim, &mut history) {
                        self.check_synced(committed, &mut history);
                    }
                }
                _ => self.inspector.look_at_partitions(index, process, sim.now(), &mut history),
            }
        }
        self.after_disk_work(index);
    }

    fn job(&mut self, index: usize, life: u64, work: Work) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        let machine = &mut self.machines[index];
        if machine.process.as_ref().is_none_or(|process| process.life() != life) {
            return;
        }
        if machine.paused_until > sim.now() {
            return sim.after(machine.paused_until - sim.now(), Event::Job { machine: index, life, work });
        }
        machine.disk.set_time(machine.wall(&sim));
        let (thread, message) = match work {
            Work::Node(job) => (0, Message::Node(ottla_broker::node::NodeInput::JobDone(job.run()))),
            Work::Shard(thread, job) => {
                (thread, Message::Shard(ottla_broker::shard::ShardInput::JobDone(job.run())))
            }
        };
        let delay = sim.range(20 * MICRO, machine.disk_delay);
        sim.after(delay, Event::Message { machine: index, life, thread, message });
        self.after_disk_work(index);
    }

    /// The power may have failed meanwhile, or the process ended.
    fn after_disk_work(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if let Some(cut) = machine.cut.filter(|cut| machine.disk.operations() >= cut.operation) {
            return self.crash(index, cut.survival, cut.down);
        }
        let exit = machine.process.as_ref().and_then(|process| process.exit.clone());
        match exit {
            None => {}
            Some(Exit::Stopped) => {
                self.sim.say(|| format!("node {} has stopped cleanly", index + 1));
                self.crash(index, Survival::Everything, 200 * MS);
            }
            Some(Exit::PowerLoss) => {
                let down = self.sim.range(10 * MS, 8 * SECOND);
                self.crash(index, Survival::Nothing, down);
            }
            Some(Exit::Failed(reason)) => {
                self.sim.say(|| format!("node {} gives up: {reason}", index + 1));
                *self.faults.entry("broker gave up").or_default() += 1;
                // After a failed sync the page cache cannot be trusted: the machine is started anew, too.
                let machine = &self.machines[index];
                let is_disk = self.machines.len() == 1 || machine.has_trouble || machine.disk.has_failed();
                if !is_disk && !reason.starts_with("no controller") {
                    self.scene.history().fail("no broker gives up without a reason", reason);
                }
                let survival = if is_disk { Survival::Nothing } else { Survival::Everything };
                self.crash(index, survival, SECOND);
            }
        }
    }

    /// The process ends without a word, and the disk keeps what survives. It is started again later.
    pub(crate) fn crash(&mut self, index: usize, survival: Survival, down: u64) {
        let machine = &mut self.machines[index];
        machine.cut = None;
        machine.disk.crash(survival);
        machine.has_forgotten |= survival != Survival::Everything;
        let Some(process) = machine.process.take() else { return };
        let life = process.life();
        self.sim.say(|| format!("node {} is down, of its unsynced bytes {survival:?} is left", index + 1));
        drop(process);
        let tells_clients = survival == Survival::Everything;
        self.machines[index].is_dark = self.machines.len() > 1 && !tells_clients;
        let links = self.sim.network.borrow().of_life(index, life);
        for link in links.into_iter().filter(|_| tells_clients) {
            self.sim.after(self.sim.range(50 * MICRO, 5 * MS), Event::Reset(link));
        }
        let links = self.sim.network.borrow().from_caller(Caller::Node { machine: index, life });
        for link in links {
            if tells_clients {
                self.sim.close(link);
            } else {
                self.sim.abandon(link);
            }
        }
        self.sim.after(down, Event::Start(index));
    }

    fn start(&mut self, index: usize) {
        let _logs_of = tracing::info_span!("node", id = index + 1).entered();
        let sim = Rc::clone(&self.sim);
        let machine = &mut self.machines[index];
        machine.is_dark = false;
        if machine.process.is_some() || machine.duty != Duty::Serving {
            return;
        }
        self.maybe_remove_replica(index);
        self.maybe_flip(index);
        let machine = &mut self.machines[index];
        let started = machine.start(&sim);
        let was_cut = machine.cut.is_some_and(|cut| machine.disk.operations() >= cut.operation);
        match started {
            Ok(()) => {
                sim.say(|| format!("node {} starts, life {}", index + 1, machine.lives));
                self.after_disk_work(index);
            }
            Err(reason) => {
                sim.say(|| format!("node {} does not start: {reason}", index + 1));
                let has_excuse = was_cut || machine.has_trouble || machine.disk.has_failed();
                machine.process = None;
                let survival = machine.cut.take().map_or(Survival::Everything, |cut| cut.survival);
                machine.disk.crash(survival);
                machine.has_forgotten |= survival != Survival::Everything;
                if has_excuse {
                    sim.after(SECOND, Event::Start(index));
                } else {
                    self.scene.history().fail("a broker starts on what is left of its disk", reason);
                }
            }
        }
    }

    fn relieve(&mut self, relief: Relief) {
        self.sim.say(|| format!("over: {relief:?}"));
        match relief {
            Relief::Room(index) => {
                let machine = &mut self.machines[index];
                machine.disk.set_capacity(u64::MAX);
                machine.has_trouble = machine.disk.has_faults();
            }
            Relief::Speed(index) => self.machines[index].disk_delay = 2 * MS,
            Relief::Calm => self.sim.network.borrow_mut().weather = Weather::Calm,
        }
    }

    /// Nothing goes wrong from here on, and what is wrong is put right.
    fn heal(&mut self) {
        self.disasters.clear();
        self.relieve(Relief::Calm);
        self.sim.network.borrow_mut().mend();
        for index in 0..self.machines.len() {
            self.machines[index].disk.lift_faults();
            self.relieve(Relief::Room(index));
            self.relieve(Relief::Speed(index));
            let machine = &mut self.machines[index];
            machine.cut = None;
            machine.paused_until = 0;
            if let Some(process) = &mut machine.process {
                process.falls_with = None;
            }
        }
    }
}

/// What clients know of a lost answer.
impl std::fmt::Display for Lost {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::TimedOut => "no answer in time",
            Self::Disconnected => "disconnected",
        })
    }
}

impl History {
    /// Whether nothing is wrong so far.
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        self.violation.is_none()
    }
}
