//! The state machine that decides when to plan, and executes a plan a few moves at a time.
//!
//! ```text
//! at most one broker or rack down for long ──► rebuild
//! a disk above 85 %                        ──► shed
//! no replica is catching up                ──► balance, and elect the preferred leaders
//! ```
//!
//! It pursues the first of these goals for which it finds moves. It waits only for what makes progress.
//!
//! It has no durable state. The metadata has the reassignments in progress, and a successor plans again once
//! they are complete.

mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::{BalancerConfig, NumberSet};
use ottla_metadata::image::{MetadataImage, SUSPECT_CLOCK_BROKERS};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, TopicPartition};

use crate::planner::{self, DISK_FULL_RATIO, DISK_SHED_RATIO, Move, Tolerance};
use crate::survey::{Survey, find};
use crate::usage::Usage;
use crate::{Obstacle, Progress, Reason, Requests, Status};

/// Time between two steps while a plan is executed.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// Number of partitions that lengthen the balancer's intervals by their base value. A step visits every
/// partition, so a larger cluster has fewer steps. For example, [`STEP_INTERVAL`] and the configured interval
/// apply as they are to 4,000 partitions, and are tripled for 12,000.
const PARTITIONS_PER_INTERVAL: usize = 5000;
/// Maximum number of leaderships that move in one step.
const ELECTIONS_MAX: usize = 100;
/// Time for which a replica or a leadership does not return to a broker that it has left.
const HISTORY_TIME: Duration = Duration::from_secs(3600);
/// Time for which the destination of a move is down before the move is canceled. It may only be restarting.
const CANCEL_DELAY: Duration = Duration::from_secs(60);
/// Time without progress after which a move is canceled. Its source may be corrupt.
const STALL_TIME_MAX: Duration = Duration::from_secs(900);
/// Time without progress after which other moves no longer wait for a move or for a lagging broker.
const STALL_TIME_MIN: Duration = Duration::from_secs(30);
/// Time for which a broker that has shed replicas does not shed again. The files of those replicas are
/// deleted only after a delay, and until then its disk still appears full.
const SHED_DELAY: Duration = Duration::from_secs(120);

/// The bytes that a replica lacks, as long as its leader has not been measured. The first measurement thus
/// counts as progress. With 0 instead, no later measurement would, and a healthy move would be canceled.
const NOT_MEASURED: u64 = u64::MAX;

/// The moves of one plan that have not started, or whose start the metadata does not show yet.
#[derive(Debug)]
struct Plan {
    reason: Reason,
    /// The moves in the order in which they start.
    queue: Vec<Move>,
    /// The partitions for which a reassignment was requested.
    started: BTreeSet<TopicPartition>,
    /// The time at which the plan was made.
    created_at: Monotonic,
    /// Bytes that all its moves had to copy at that time.
    initial_size: u64,
}

/// The distance of a broker from being in sync. Lags compare by `replica_count` first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lag {
    /// Number of its replicas that are out of sync.
    replica_count: usize,
    /// Bytes that those replicas lack.
    missing_size: u64,
}

/// The balancer of one controller epoch.
#[derive(Debug)]
pub struct Balancer {
    /// `auto.leader.rebalance.enable`. Without it, only the leaders of moved partitions are elected.
    elects_all: bool,
    usage: Usage,
    /// The brokers that accepted replicas at the last step.
    accepting: BTreeSet<BrokerId>,
    /// The time at which this balancer first saw each broker down.
    down_since: BTreeMap<BrokerId, Monotonic>,
    plan: Option<Plan>,
    /// The goals for which the last planning looked for moves. It is cleared when `accepting` changes.
    planned_for: Vec<Reason>,
    /// The cause for which the last planning rebuilt nothing.
    rebuild_obstacle: Option<Obstacle>,
    /// The smallest lag that each lagging broker has had, and the time at which it first had it. That is the
    /// time of its last progress.
    least_lag: BTreeMap<BrokerId, (Lag, Monotonic)>,
    /// The brokers that each partition has left, and when.
    history: BTreeMap<TopicPartition, Vec<(BrokerId, Monotonic)>>,
    /// The fewest bytes that each reassignment in progress has had left to copy, and the time at which it
    /// first had so few. That is the time of its last progress.
    least_remaining: BTreeMap<TopicPartition, (u64, Monotonic)>,
    /// The earliest time at which the log directories are described again.
    next_measurement: Monotonic,
    /// The earliest time of the next planning, for any goal.
    next_plan: Monotonic,
    /// The earliest time of a plan for even loads, which needs a measurement of a cluster at rest.
    next_balancing: Monotonic,
    /// The brokers that have shed replicas, and the time from which they may do so again.
    next_shed: BTreeMap<BrokerId, Monotonic>,
    next_step: Monotonic,
    status: Status,
}

/// The inputs of one step.
struct Step<'a> {
    image: &'a MetadataImage,
    config: &'a BalancerConfig,
    survey: Survey<'a>,
    /// The time between measurements: the configured interval, scaled by [`PARTITIONS_PER_INTERVAL`].
    interval: Duration,
    now: Monotonic,
}

impl Step<'_> {
    /// Returns `true` if something that last made progress at `since` is not worth waiting for.
    fn is_stalled(&self, since: Monotonic) -> bool {
        // Only measurements show progress, so wait for at least three of them.
        self.now.since(since) >= STALL_TIME_MIN.max(self.interval.saturating_mul(3))
    }
}

impl Balancer {
    /// Creates a balancer that knows nothing. `elects_all` is `auto.leader.rebalance.enable`.
    #[must_use]
    pub fn new(elects_all: bool) -> Self {
        Self {
            elects_all,
            usage: Usage::default(),
            accepting: BTreeSet::new(),
            down_since: BTreeMap::new(),
            plan: None,
            planned_for: Vec::new(),
            rebuild_obstacle: None,
            least_lag: BTreeMap::new(),
            history: BTreeMap::new(),
            least_remaining: BTreeMap::new(),
            next_measurement: Monotonic(0),
            next_plan: Monotonic(0),
            next_balancing: Monotonic(0),
            next_shed: BTreeMap::new(),
            next_step: Monotonic(0),
            status: Status::default(),
        }
    }

    /// Returns the result of the last step.
    #[must_use]
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// Returns the time of the next call of [`Self::step`].
    #[must_use]
    pub const fn poll_deadline(&self) -> Monotonic {
        self.next_step
    }

    /// Handles the DescribeLogDirs response of a broker, for all its replicas.
    pub fn on_log_dirs(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        response: &DescribeLogDirsResponse,
        now: Monotonic,
    ) {
        if response.error_code == 0 {
            let is_leader = |partition: &TopicPartition| {
                find(image, partition).is_some_and(|state| state.leader == broker)
            };
            self.usage.record(broker, response, is_leader, now);
        }
    }

    /// Decides what to do about the committed metadata `image`. O(partitions), and more when it plans.
    pub fn step(&mut self, image: &MetadataImage, config: &BalancerConfig, now: Monotonic) -> Requests {
        let survey = Survey::new(image);
        let scale = u32::try_from(survey.partition_count / PARTITIONS_PER_INTERVAL + 1).unwrap_or(u32::MAX);
        let interval = millis(config.interval_ms).saturating_mul(scale);
        let step = Step { image, config, survey, interval, now };

        let mut requests = Requests::default();
        self.track_brokers(&step);
        self.maybe_measure(&step, &mut requests);
        self.track_lag(&step);
        self.cancel_stuck_moves(&step, &mut requests);
        self.prune_plan(&step);

        self.status.obstacle = match self.goals(&step) {
            Ok(goals) => self.pursue(&goals, &step, &mut requests),
            Err(obstacle) => {
                self.next_plan = self.next_plan.max(now + step.interval);
                Some(obstacle)
            }
        };
        self.update_status(&step);

        let is_busy = self.plan.is_some() || requests.elect.is_some();
        let wait = if is_busy { STEP_INTERVAL.saturating_mul(scale) } else { step.interval / 5 };
        self.next_step = now + wait.min(step.interval);
        requests
    }

    /// Notes which brokers are down and which accept replicas, and drops the plan if the latter have changed.
    fn track_brokers(&mut self, step: &Step<'_>) {
        let cluster = &step.image.cluster;
        let now = step.now;

        // A broker's time as down ends when it is active again, or when it has neither a registration nor a
        // replica in the survey.
        self.down_since.retain(|id, _| {
            !cluster.is_active(*id) && (cluster.broker(*id).is_some() || step.survey.down.contains_key(id))
        });
        for id in step.survey.down.keys() {
            self.down_since.entry(*id).or_insert(now);
        }

        self.next_shed.retain(|_, at| *at > now);
        self.usage.brokers.retain(|id, _| cluster.is_active(*id));

        let open =
            cluster.brokers.values().filter(|broker| broker.is_active() && broker.has_uncordoned_dir());
        let cordoned = NumberSet::parse(&step.config.cordoned_brokers);
        let accepting = open.map(|broker| broker.id).filter(|id| !cordoned.contains(id.0)).collect_set();
        if accepting != self.accepting {
            // The plan and the history were for another cluster.
            self.accepting = accepting;
            self.plan = None;
            self.next_plan = now + step.interval;
            self.history.clear();
            self.planned_for.clear();
        }
    }

    /// Requests a measurement if one is due. On that occasion it also forgets expired history, and updates
    /// the list of full brokers from the previous measurement.
    fn maybe_measure(&mut self, step: &Step<'_>, requests: &mut Requests) {
        let cluster = &step.image.cluster;
        let now = step.now;
        if self.next_measurement > now {
            return;
        }

        self.next_measurement = now + step.interval;
        requests.measure = cluster.brokers.keys().copied().filter(|id| cluster.is_active(*id)).collect();

        self.usage.retain(|partition| find(step.image, partition).is_some());
        self.history.retain(|_, left| {
            left.retain(|(_, at)| now.since(*at) < HISTORY_TIME);
            !left.is_empty()
        });

        // The controller reads the list from `ottla.balancer.full.brokers`, so that new partitions avoid
        // those brokers. A broker is listed when all its disks are above `DISK_FULL_RATIO`, and stays listed
        // until one of them is down to `DISK_SHED_RATIO`. Without a measurement, its entry stays as it is.
        let listed = NumberSet::parse(&step.config.full_brokers);
        let is_full = |id: &&BrokerId| match self.usage.brokers.get(id) {
            None => listed.contains(id.0),
            Some(usage) => {
                let limit = if listed.contains(id.0) { DISK_SHED_RATIO } else { DISK_FULL_RATIO };
                !usage.disks.is_empty() && usage.disks.iter().all(|disk| disk.ratio(0) > limit)
            }
        };
        let full = NumberSet::default().with(cluster.brokers.keys().filter(is_full).map(|id| id.0..=id.0));
        if full != listed {
            requests.set_full_brokers(&full);
        }
    }

    /// Notes the progress of the brokers that are catching up.
    fn track_lag(&mut self, step: &Step<'_>) {
        self.least_lag.retain(|id, _| step.survey.lagging.contains_key(id));

        for (id, replicas) in &step.survey.lagging {
            let missing = replicas.iter().map(|(partition, state)| {
                if self.usage.is_measured(state.leader, partition) {
                    self.usage.missing(*id, &state.replicas, partition)
                } else {
                    NOT_MEASURED
                }
            });
            let lag =
                Lag { replica_count: replicas.len(), missing_size: missing.fold(0, u64::saturating_add) };

            // An equal lag is no progress: the minimum then keeps the earlier time.
            let current = (lag, step.now);
            let least = self.least_lag.entry(*id).or_insert(current);
            *least = current.min(*least);
        }
    }

    /// Returns the partitions whose reassignments make progress.
    fn progressing(&self, step: &Step<'_>) -> BTreeSet<TopicPartition> {
        let all = step.survey.reassigning.iter().map(|(partition, _)| partition);
        let is_progressing = |partition: &&TopicPartition| {
            self.least_remaining.get(*partition).is_none_or(|(_, since)| !step.is_stalled(*since))
        };
        all.filter(is_progressing).cloned().collect_set()
    }

    /// Cancels the moves that make no progress, no longer fit, or go to brokers that stay down, unless an
    /// operator has placed them.
    fn cancel_stuck_moves(&mut self, step: &Step<'_>, requests: &mut Requests) {
        let delay = replace_after(step.config).map_or(CANCEL_DELAY, |delay| delay.min(CANCEL_DELAY));
        for (partition, state) in &step.survey.reassigning {
            let is_lost =
                |id: &BrokerId| self.down_since.get(id).is_some_and(|at| step.now.since(*at) >= delay);

            let is_stalled = self
                .least_remaining
                .get(partition)
                .is_some_and(|(_, since)| step.now.since(*since) >= STALL_TIME_MAX);
            let is_stuck = is_stalled
                || self.is_out_of_space(partition, state)
                || state.adding_replicas.iter().any(is_lost);

            // Without an original replica in the ISR, a cancellation could elect uncleanly.
            let is_safe =
                state.has_leader() && state.isr.iter().any(|id| !state.adding_replicas.contains(id));
            if is_stuck && is_safe && !is_pinned(step.image, partition) {
                if is_stalled {
                    // The next plan must not repeat the move.
                    let left = self.history.entry(partition.clone()).or_default();
                    left.extend(state.adding_replicas.iter().map(|id| (*id, step.now)));
                }
                requests.reassign(partition, state.partition_epoch, None);
            }
        }
    }

    /// Removes the moves that have started or no longer apply, and ends a plan that is complete.
    fn prune_plan(&mut self, step: &Step<'_>) {
        let progressing = self.progressing(step);
        let Some(plan) = &mut self.plan else { return };

        plan.queue.retain(|planned| {
            let Some(state) = find(step.image, &planned.partition) else { return false };
            state.replicas == planned.from
                && !state.is_reassigning()
                && state.has_leader()
                && !is_pinned(step.image, &planned.partition)
        });

        if let Reason::FullDisk(id) = plan.reason {
            self.next_shed.insert(id, step.now + SHED_DELAY);
        }

        let is_complete = plan.queue.is_empty() && progressing.is_disjoint(&plan.started);
        // The reassignments of an operator change the loads that the plan was for.
        let is_overtaken = plan.reason == Reason::Uneven && !progressing.is_subset(&plan.started);
        if is_complete || is_overtaken {
            self.plan = None;
            // The next plan needs a measurement that shows the result of this one.
            self.next_plan = step.now + step.interval;
        }
    }

    /// Returns the reasons to move replicas that the cluster's state allows, the most urgent first.
    fn goals(&self, step: &Step<'_>) -> Result<Vec<Reason>, Obstacle> {
        let cluster = &step.image.cluster;
        if let Some(broker) = cluster.unfenced_brokers().find(|broker| !broker.is_ottla()) {
            return Err(Obstacle::Kafka(broker.id));
        }

        let maintenance = NumberSet::parse(&step.config.maintenance_brokers);
        let dead = self.dead_brokers(step, &maintenance)?;
        let in_maintenance = cluster.brokers.keys().find(|id| maintenance.contains(id.0));
        if dead.is_empty()
            && let Some(id) = in_maintenance
        {
            return Err(Obstacle::Maintenance(*id));
        }

        let is_measured = |id: &BrokerId| {
            let usage = self.usage.brokers.get(id);
            usage.is_some_and(|usage| usage.has_traffic && step.now.since(usage.at) <= 5 * step.interval)
        };
        if !cluster.brokers.keys().filter(|id| cluster.is_active(**id)).all(is_measured) {
            return Err(Obstacle::Measuring);
        }

        // While a broker is in maintenance, or down but not yet dead, the only possible goal is a rebuild.
        let is_broker_expected_back = in_maintenance.is_some() || dead.len() < step.survey.down.len();
        let mut goals = Vec::new();
        if !dead.is_empty() {
            goals.push(Reason::Dead(dead));
        }
        if is_broker_expected_back {
            return Ok(goals);
        }

        for (id, usage) in &self.usage.brokers {
            let is_shedding = self.plan.as_ref().is_some_and(|plan| plan.reason == Reason::FullDisk(*id));
            let is_full = usage.disks.iter().any(|disk| disk.ratio(0) > DISK_FULL_RATIO);
            if is_shedding || (is_full && !self.next_shed.contains_key(id)) {
                goals.push(Reason::FullDisk(*id));
            }
        }
        goals.push(Reason::Uneven);
        Ok(goals)
    }

    /// Returns a temporary condition that postpones the balancing of loads. It does not postpone a rebuild or
    /// the relief of a full disk.
    fn obstacle_to_balancing(&self, step: &Step<'_>) -> Option<Obstacle> {
        // A broker with a suspect clock looks idle, but the controller would not give it the planned
        // leaderships.
        let suspects = step.image.configs.listed_brokers(SUSPECT_CLOCK_BROKERS);
        if let Some(id) = step.image.cluster.brokers.keys().find(|id| suspects.contains(id.0)) {
            return Some(Obstacle::SuspectClock(*id));
        }

        if let Some((id, _)) = self.least_lag.iter().find(|(_, (_, since))| !step.is_stalled(*since)) {
            return Some(Obstacle::CatchingUp(*id));
        }

        let count = self.progressing(step).len();
        (self.plan.is_none() && count > 0).then_some(Obstacle::Reassignments(count))
    }

    /// Returns the brokers whose replicas are to be rebuilt, which are none if all brokers are up.
    ///
    /// Errors: a broker is down, and none may be replaced.
    fn dead_brokers(&self, step: &Step<'_>, maintenance: &NumberSet) -> Result<Vec<BrokerId>, Obstacle> {
        let down: Vec<BrokerId> = step.survey.down.keys().copied().collect();
        let Some(first) = down.first().copied() else { return Ok(down) };

        // Several brokers are replaced only if they are all in the same rack.
        let rack = |id: &BrokerId| step.image.cluster.broker(*id).and_then(|broker| broker.rack.clone());
        if down.len() > 1 && (rack(&first).is_none() || down.iter().any(|id| rack(id) != rack(&first))) {
            return Err(Obstacle::SeveralDown(down));
        }

        // The time until a broker counts as dead, or `None` if brokers are never replaced.
        let time_left = |id: &BrokerId| {
            let delay = replace_after(step.config)?;
            let down_for = step.now.since(*self.down_since.get(id)?);
            Some(delay.saturating_sub(down_for))
        };
        let replaceable = || down.iter().filter(|id| !maintenance.contains(id.0));
        let dead: Vec<_> =
            replaceable().filter(|id| time_left(id) == Some(Duration::ZERO)).copied().collect();
        if !dead.is_empty() {
            return Ok(dead);
        }

        match replaceable().next() {
            Some(id) => Err(Obstacle::Down(*id, time_left(id))),
            None => Err(Obstacle::Maintenance(first)),
        }
    }

    /// Plans for `goals` if that is due, and starts the next moves and elections. Returns the obstacle to
    /// report in the status, if there is one.
    fn pursue(&mut self, goals: &[Reason], step: &Step<'_>, requests: &mut Requests) -> Option<Obstacle> {
        self.plan.take_if(|plan| !goals.contains(&plan.reason));
        if !matches!(goals.first(), Some(Reason::Dead(_))) {
            self.rebuild_obstacle = None;
        }

        // Balancing needs a measurement of a cluster at rest, so it waits for an interval without an
        // obstacle.
        let obstacle = self.obstacle_to_balancing(step);
        if obstacle.is_some() {
            self.next_balancing = step.now + step.interval;
        }
        if self.next_plan <= step.now {
            self.next_plan = step.now + step.interval;
            self.plan_most_urgent(goals, step);
        }

        let reason = self.plan.as_ref().map(|plan| &plan.reason);
        let is_rebuild = matches!(reason, Some(Reason::Dead(_)));
        let is_urgent = matches!(reason, Some(Reason::Dead(_) | Reason::FullDisk(_)));
        if obstacle.is_some() && !is_urgent {
            return self.rebuild_obstacle.clone().or(obstacle);
        }

        self.drop_moves_without_room(step);
        self.start_moves(step, requests);

        // Preferred leaders are elected only in a cluster at rest. `Uneven` is not among the goals while a
        // broker is in maintenance, or down but not yet dead.
        if obstacle.is_none() && !is_rebuild && goals.contains(&Reason::Uneven) {
            let is_wanted =
                |partition: &&TopicPartition| self.elects_all || self.history.contains_key(partition);
            requests.elect(step.survey.misled.iter().filter(is_wanted).take(ELECTIONS_MAX));
        }

        // The lack of a plan shows that there is nothing to move only if the last planning has tried all of
        // the current goals. Until then, the status is `Measuring`.
        let is_undecided = self.plan.is_none() && self.planned_for != goals;
        self.rebuild_obstacle.clone().or(is_undecided.then_some(Obstacle::Measuring))
    }

    /// Plans for the first of `goals` that has moves, unless the current plan is at least as urgent.
    fn plan_most_urgent(&mut self, goals: &[Reason], step: &Step<'_>) {
        self.planned_for.clear();
        for goal in goals {
            let is_pursued =
                self.plan.as_ref().is_some_and(|plan| discriminant(&plan.reason) == discriminant(goal));
            if is_pursued || (*goal == Reason::Uneven && self.next_balancing > step.now) {
                return;
            }

            let plan = self.make_plan(goal.clone(), step);
            self.planned_for.push(goal.clone());
            if let Reason::Dead(dead) = goal {
                self.rebuild_obstacle =
                    if plan.is_some() { None } else { self.obstacle_to_rebuild(dead, step) };
            }
            if plan.is_some() {
                self.plan = plan;
                return;
            }
        }
    }

    /// Returns a plan for one goal, or `None` if the planner finds no move.
    fn make_plan(&self, reason: Reason, step: &Step<'_>) -> Option<Plan> {
        let brokers = self.brokers(step);
        let mut queue = match &reason {
            Reason::Dead(dead) => {
                planner::rebuild(&dead.iter().copied().collect_set(), &brokers, self.partitions(step))
            }
            Reason::Uneven => {
                let mut partitions = self.partitions(step);
                for partition in &mut partitions {
                    partition.is_pinned |= !partition.is_in_sync();
                }
                planner::rebalance(&brokers, partitions, 0, Tolerance::Steady).ok()?
            }
            Reason::FullDisk(id) => self.shed(*id, &brokers, step)?,
        };

        if queue.is_empty() {
            return None;
        }

        // Partitions with the fewest intact copies are rebuilt first, and small ones do not wait for large
        // ones.
        queue.sort_by_key(|planned| (planned.isr.len(), planned.size));
        let initial_size = queue.iter().map(|planned| planned.size * planned.copies() as u64).sum();
        Some(Plan { reason, queue, started: BTreeSet::new(), created_at: step.now, initial_size })
    }

    /// Returns all partitions for the planner. One that is being reassigned counts as pinned, with its
    /// target.
    fn partitions(&self, step: &Step<'_>) -> Vec<Move> {
        let mut all = Vec::with_capacity(step.survey.partition_count);
        for topic in step.image.topics.iter() {
            let pinned = step.image.configs.pinned_partitions(&topic.name);
            all.extend(topic.partitions.iter().map(|(index, state)| {
                let partition = TopicPartition::new(Arc::clone(&topic.name), *index);
                let target: Vec<_> = state
                    .replicas
                    .iter()
                    .copied()
                    .filter(|id| !state.removing_replicas.contains(id))
                    .collect();
                let leader = state.has_leader().then_some(state.leader);

                Move {
                    size: self.usage.size(&state.replicas, &partition),
                    traffic: self.usage.traffic(&partition),
                    is_pinned: pinned.contains(*index) || state.is_reassigning(),
                    left: self.history.get(&partition).into_iter().flatten().map(|(id, _)| *id).collect(),
                    ..Move::unchanged(partition, leader, &state.isr, &target)
                }
            }));
        }
        all
    }

    /// Requests the queued moves that the limits on concurrent moves, bandwidth and elections allow. A move
    /// stays in the queue, and is requested again, until the metadata shows it.
    fn start_moves(&mut self, step: &Step<'_>, requests: &mut Requests) {
        let progressing = self.progressing(step);
        let Some(plan) = &mut self.plan else { return };

        // Up to `moves_max` stalled moves do not count against the limit, so that other moves can pass them.
        // Further stalled moves do count. Otherwise a cause that stalls every move would start the whole
        // plan.
        let moves_max = step.config.moves_max.unsigned_abs() as usize;
        let own =
            step.survey.reassigning.iter().filter(|(partition, _)| self.history.contains_key(partition));
        let stalled_count = own.filter(|(partition, _)| !progressing.contains(partition)).count();
        let copying = progressing.intersection(&plan.started);
        let mut count = copying.clone().count() + stalled_count.saturating_sub(moves_max);
        let mut traffic: u64 = copying.map(|partition| self.usage.traffic(partition)).sum();

        let mut reordered = 0;
        for planned in &plan.queue {
            if planned.copies() == 0 {
                reordered += 1;
                if reordered > ELECTIONS_MAX {
                    continue;
                }
            } else {
                // A new replica catches up only with the bandwidth that the live traffic leaves.
                let has_bandwidth =
                    traffic + planned.traffic <= step.config.bytes_per_second_max.unsigned_abs() / 2;
                if count >= moves_max || (count > 0 && !has_bandwidth) {
                    continue;
                }
                count += 1;
                traffic += planned.traffic;
            }

            let Some(state) = find(step.image, &planned.partition) else { continue };
            assert_eq!(planned.from.len(), planned.to.len(), "the balancer keeps the replication factor");
            requests.reassign(&planned.partition, state.partition_epoch, Some(&planned.to));
            if plan.started.insert(planned.partition.clone()) {
                self.status.started_count += 1;

                // A broker has left if it loses its replica, or its place as the preferred leader.
                let has_left = |(position, id): &(usize, &BrokerId)| {
                    !planned.to.contains(id) || (*position == 0 && planned.to[0] != **id)
                };
                let left = planned.from.iter().enumerate().filter(has_left).map(|(_, id)| (*id, step.now));
                self.history.entry(planned.partition.clone()).or_default().extend(left);
            }
        }
    }

    /// Notes the progress of the reassignments, and estimates the bytes and the time that remain.
    fn update_status(&mut self, step: &Step<'_>) {
        let mut least_remaining = BTreeMap::new();
        let mut remaining = BTreeMap::<BrokerId, u64>::new();
        let status = &mut self.status;
        status.moves.clear();

        for (partition, state) in &step.survey.reassigning {
            let size = self.usage.size(&state.replicas, partition);
            let adding = state.adding_replicas.clone();
            let mut rest = 0;
            for id in &adding {
                let missing = size - self.usage.size_on(*id, partition);
                *remaining.entry(*id).or_default() += missing;
                rest += missing;
            }

            // An equal remainder is no progress: the minimum then keeps the earlier time.
            let is_measured = self.usage.is_measured(state.leader, partition);
            let current = (if is_measured { rest } else { NOT_MEASURED }, step.now);
            let (least, since) =
                self.least_remaining.get(partition).map_or(current, |least| current.min(*least));
            least_remaining.insert(partition.clone(), (least, since));

            let size = size * adding.len() as u64;
            status.moves.push(Progress {
                partition: partition.clone(),
                removing: state.removing_replicas.clone(),
                adding,
                size,
                copied: size - rest,
                stalled_for: step.now.since(since),
            });
        }
        self.least_remaining = least_remaining;

        let queue = self.plan.as_ref().map_or(&[][..], |plan| &plan.queue);
        for planned in queue {
            for id in planned.added() {
                *remaining.entry(id).or_default() += planned.size;
            }
        }
        status.reason = self.plan.as_ref().map(|plan| plan.reason.clone());
        status.queued_count = queue.len();
        status.remaining_size = remaining.values().sum();

        // The remaining time is the longest of three estimates, in seconds. The first is the time that the
        // broker with the most bytes to receive needs at the throttled rate.
        let largest_size = remaining.values().max().copied().unwrap_or(0);
        let throttled = largest_size as f64 / step.config.bytes_per_second_max as f64;

        // The second continues the rate so far, as the disks or the network may be slower than the throttle.
        let measured = self.plan.as_ref().map_or(0.0, |plan| {
            let elapsed = step.now.since(plan.created_at);
            let copied = plan.initial_size.saturating_sub(status.remaining_size);
            let is_known = elapsed >= 3 * step.interval && copied > 0;
            if is_known { elapsed.as_secs_f64() * status.remaining_size as f64 / copied as f64 } else { 0.0 }
        });

        // The third allows two steps for each round of `moves_max` moves, however small they are.
        let rounds = queue.iter().filter(|planned| planned.copies() > 0).count() as f64
            / f64::from(step.config.moves_max);

        let seconds = throttled.max(measured).max(rounds * 2.0 * STEP_INTERVAL.as_secs_f64());
        status.remaining_time = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
    }
}

fn is_pinned(image: &MetadataImage, partition: &TopicPartition) -> bool {
    image.configs.pinned_partitions(&partition.topic).contains(partition.partition)
}

/// Returns the time for which a broker must be down to count as dead, or `None` if brokers are never
/// replaced.
fn replace_after(config: &BalancerConfig) -> Option<Duration> {
    (config.replace_after_ms >= 0).then(|| millis(config.replace_after_ms))
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}
