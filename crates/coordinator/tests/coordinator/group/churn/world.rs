//! One run: the changes that a seed makes, and the events between them in the order of their times.

use ottla_coordinator::group::RequestToken;
use ottla_protocol::error::ErrorCode;

use super::catalog::{Catalog, TOPICS};
use super::checks;
use super::cluster::Cluster;
use super::dice::Dice;
use super::member::{Settings, error_of};
use super::plan::{self, Change, Kind, Plan};
use super::process::{Outcome, Process, Surroundings};
use super::trace::Trace;

/// Time in which a group must settle after the last change. It covers several timeouts in a row.
const SETTLING_MS_MAX: i64 = 240_000;
/// Maximum number of partitions of a topic that still grows.
const GROWING_COUNT_MAX: i32 = 5;

/// The place of one instance of the application, in which one process runs after the other.
#[derive(Default)]
struct Slot {
    process: Option<Process>,
    /// An earlier process may still hold the instance id, because no leave of it is known to have succeeded.
    /// The protocol refuses the next one until that session expires, so as to detect duplicate instance ids.
    may_be_unreleased: bool,
    /// The request with which the last process has left.
    leave: Option<RequestToken>,
}

pub struct World<'a> {
    plan: Plan,
    dice: Dice,
    catalog: Catalog,
    cluster: Cluster<'a>,
    slots: Vec<Slot>,
    process_count: usize,
    loss_percent: usize,
    trace: &'a Trace,
}

impl<'a> World<'a> {
    pub fn new(seed: u64, trace: &'a Trace) -> Self {
        let mut dice = Dice::new(seed);
        let plan = Plan::new(&mut dice);
        let mut catalog = Catalog::default();
        for topic in 0..TOPICS.len() {
            catalog.grow(topic, dice.pick(&[1, 2, 3, 3]));
        }
        trace.add(0, format_args!("{plan:?}, partition counts {:?}", catalog.metadata.counts));

        let mut cluster =
            Cluster::new(plan::config(&mut dice), plan.kind, catalog.image(), dice.seed(), trace);
        cluster.failure_percent = plan.failure_percent;
        let slots = plan.static_slots.iter().map(|_| Slot::default()).collect();
        Self { loss_percent: plan.loss_percent, plan, dice, catalog, cluster, slots, process_count: 0, trace }
    }

    /// Makes the changes, and waits for the group to settle. Errors: a property is violated.
    pub fn run(mut self) -> Result<(), String> {
        for slot in 1..self.slots.len() {
            self.start(slot);
        }

        // The gaps are counted in steps of members, so that a change hits every stage of a rebalance.
        for _ in 0..self.plan.change_count {
            let step_count_max = self.dice.pick(&[3, 12, 30, 50]);
            let step_count = self.dice.below(step_count_max);
            self.run_for(15_000, step_count)?;
            self.change()?;
        }

        self.end_changes();
        self.settle()?;

        // A timer that was left behind would remove a member of the settled group.
        if self.dice.chance(10) {
            self.run_for(45_000, usize::MAX)?;
            self.settle()?;
        }
        self.check_replay()
    }

    fn change(&mut self) -> Result<(), String> {
        let now_ms = self.cluster.now_ms();
        let slot = if self.dice.chance(30) { 0 } else { self.dice.below(self.slots.len()) };
        let topic = self.dice.below(TOPICS.len());

        match self.dice.pick(&self.plan.changes) {
            Change::Restart => {
                self.close(slot);
                self.start(slot);
            }
            Change::Close => drop(self.close(slot)),
            Change::Crash => {
                self.stop(slot, "crashes");
                if self.dice.chance(70) {
                    self.start(slot);
                }
            }
            Change::Pause => {
                let end_ms = now_ms + self.dice.within(10_000..45_000);
                if let Some(process) = &mut self.slots[slot].process
                    && process.maybe_pause(end_ms)
                {
                    self.trace.add(now_ms, format_args!("{} pauses until {end_ms}", process.name));
                }
            }
            Change::Subscribe => self.subscribe(slot),
            Change::Resubscribe => {
                if let Some(Process { name, settings, .. }) = self.close(slot) {
                    let subscription = self.plan.subscription(&mut self.dice);
                    self.start_as(slot, name, Settings { subscription, ..settings });
                }
            }
            Change::GrowTopic => self.grow_topic(topic),
            Change::DeleteTopic => self.delete_topic(topic),
            Change::FailOver => {
                self.check_replay()?;
                self.cluster.fail_over();
            }
        }
        Ok(())
    }

    fn start(&mut self, slot: usize) {
        self.process_count += 1;
        // The random letter varies the order of the member ids, on which assignors depend.
        let name = format!("{}{}", self.dice.pick(&['a', 'b', 'c', 'd']), self.process_count);
        let settings = self.plan.settings(slot, &mut self.dice);
        self.start_as(slot, name, settings);
    }

    fn start_as(&mut self, slot: usize, name: String, settings: Settings) {
        let now_ms = self.cluster.now_ms();
        let start_ms = now_ms + self.dice.pick(&[1, 30, 500, 2_000]);
        self.trace.add(now_ms, format_args!("{name} will start at {start_ms}: {settings:?}"));
        self.slots[slot].process = Some(Process::new(name, settings, start_ms));
    }

    /// Ends the process of `slot` without a request, and returns it.
    fn stop(&mut self, slot: usize, verb: &str) -> Option<Process> {
        let slot = &mut self.slots[slot];
        let process = slot.process.take()?;
        self.trace.add(self.cluster.now_ms(), format_args!("{} {verb}", process.name));
        slot.may_be_unreleased |= !process.settings.protocol.is_classic();
        slot.leave = None;
        Some(process)
    }

    fn close(&mut self, slot: usize) -> Option<Process> {
        let process = self.stop(slot, "closes")?;
        if let Some(request) = process.member.leave(&process.settings)
            && !self.dice.chance(self.loss_percent)
        {
            self.slots[slot].leave = Some(self.cluster.send(&process.name, request));
        }
        Some(process)
    }

    /// Changes a subscription. Java changes between names and a pattern only after it has unsubscribed.
    fn subscribe(&mut self, slot: usize) {
        let Some(process) = &mut self.slots[slot].process else { return };
        let has_pattern = process.settings.subscription.pattern.is_some();
        let subscription = self.plan.subscription_of_type(has_pattern, &mut self.dice);
        process.settings.subscription = subscription;
        self.trace.add(self.cluster.now_ms(), format_args!("{} changes to {subscription:?}", process.name));
    }

    fn grow_topic(&mut self, topic: usize) {
        if self.catalog.metadata.counts[topic] > GROWING_COUNT_MAX {
            return;
        }
        let input = self.catalog.grow(topic, self.dice.pick(&[1, 2, 3]));
        let count = self.catalog.metadata.counts[topic];
        self.trace.add(self.cluster.now_ms(), format_args!("{} has {count} partitions", TOPICS[topic]));
        self.cluster.handle(input);
    }

    /// Deletes a topic if it exists, and mostly creates it again at once, perhaps with fewer partitions.
    fn delete_topic(&mut self, topic: usize) {
        if self.catalog.metadata.counts[topic] > 0 {
            self.trace.add(self.cluster.now_ms(), format_args!("{} is deleted", TOPICS[topic]));
            for input in self.catalog.delete(topic) {
                self.cluster.handle(input);
            }
        }
        if self.dice.chance(70) {
            self.grow_topic(topic);
        }
    }

    /// Ends the faults, and gives the group what it needs to settle.
    fn end_changes(&mut self) {
        self.trace.add(self.cluster.now_ms(), format_args!("the changes end"));
        self.loss_percent = 0;
        self.cluster.failure_percent = 0;
        if self.processes().next().is_none() {
            self.start(0);
        }

        // A topology has no tasks while one of its topics is missing.
        for topic in 0..TOPICS.len() {
            if self.plan.kind == Kind::Streams && self.catalog.metadata.counts[topic] == 0 {
                self.grow_topic(topic);
            }
        }
    }

    fn settle(&mut self) -> Result<(), String> {
        let end_ms = self.cluster.now_ms() + SETTLING_MS_MAX;
        loop {
            self.run_for(5_000, usize::MAX)?;
            let processes: Vec<&Process> =
                self.slots.iter().filter_map(|slot| slot.process.as_ref()).collect();
            let describe = || self.cluster.describe();
            match checks::settled(self.plan.kind, &processes, &self.catalog.metadata, describe) {
                Ok(()) => return Ok(()),
                Err(cause) if self.cluster.now_ms() >= end_ms => {
                    self.trace.add(self.cluster.now_ms(), format_args!("{:?}", self.cluster.describe()));
                    return Err(format!("the group does not settle: {cause}"));
                }
                Err(_) => {}
            }
        }
    }

    fn check_replay(&mut self) -> Result<(), String> {
        let live = self.cluster.describe();
        let [whole, compacted] = self.cluster.describe_replayed(&self.catalog.image());
        checks::same_state(live, whole, &compacted)
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.slots.iter().filter_map(|slot| slot.process.as_ref())
    }

    /// Handles events until `duration_ms` has passed, or the members have taken `step_count_max` steps.
    fn run_for(&mut self, duration_ms: i64, step_count_max: usize) -> Result<(), String> {
        let end_ms = self.cluster.now_ms() + duration_ms;
        let image = self.catalog.image();
        let mut step_count = 0;
        while step_count < step_count_max {
            self.route_responses();
            let due_ms = |slot: &Slot| slot.process.as_ref().map_or(i64::MAX, |process| process.due_ms);
            let (next_ms, slot) = self.slots.iter().map(due_ms).zip(0..).min().expect("a slot");
            if self.cluster.advance_toward(next_ms.min(end_ms), &image) {
                continue;
            }
            if next_ms > end_ms {
                break;
            }
            self.step(slot)?;
            step_count += 1;
        }
        self.route_responses();
        Ok(())
    }

    /// Passes the coordinator's responses to the processes that still wait for them.
    fn route_responses(&mut self) {
        let now_ms = self.cluster.now_ms();
        for (token, response) in self.cluster.responses.drain(..) {
            if let Some(slot) = self.slots.iter_mut().find(|slot| slot.leave == Some(token)) {
                slot.may_be_unreleased &= error_of(&response) != ErrorCode::NONE;
                continue;
            }

            let mut processes = self.slots.iter_mut().filter_map(|slot| slot.process.as_mut());
            if let Some(process) = processes.find(|process| process.is_waiting_for(token)) {
                process.deliver(response, now_ms + self.dice.pick(&[1, 1, 10, 500]));
            }
        }
    }

    fn step(&mut self, index: usize) -> Result<(), String> {
        let slot = &mut self.slots[index];
        let process = slot.process.as_mut().expect("only a process is due");
        let outcome = process.step(&mut Surroundings {
            cluster: &mut self.cluster,
            metadata: &self.catalog.metadata,
            dice: &mut self.dice,
            trace: self.trace,
            loss_percent: self.loss_percent,
        });

        match outcome {
            Outcome::Pending => {}
            Outcome::Confirmed => slot.may_be_unreleased = false,
            // The application ends, and its supervisor starts it again.
            Outcome::Failed(ErrorCode::UNRELEASED_INSTANCE_ID, _) if slot.may_be_unreleased => {
                let start_ms = self.cluster.now_ms() + 5_000;
                *process = Process::new(process.name.clone(), process.settings.clone(), start_ms);
            }
            Outcome::Failed(_, cause) => {
                return Err(format!("a fatal response: {} gets {cause}", process.name));
            }
        }

        let process = self.slots[index].process.as_ref().expect("a step keeps the process");
        checks::single_owner(process, self.processes())
    }
}
