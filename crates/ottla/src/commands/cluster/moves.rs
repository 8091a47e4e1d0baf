//! Executes a reassignment plan, a limited number of partitions at a time. An interrupted run is resumed by
//! computing a new plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use ottla_balancer::planner::Move;
use ottla_client::{Admin, ElectionType, Reassignment, Topic, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{counted, plural};
use tokio::signal::unix::SignalKind;

use super::outcome::Outcome;
use super::progress::Progress;
use super::{bandwidth, elections, find_partition, wait_for_metadata};
use crate::cli::MoveOptions;
use crate::commands::consume::signals::Signals;

/// Maximum number of partitions in one request. Only moves that copy nothing reach it.
const BATCH_MAX: usize = 500;

/// Interval between checks for completed reassignments.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a broker may be down before reassignments to it are canceled. It may only be restarting.
const DOWN_MAX: Duration = Duration::from_secs(30);

/// The signals that stop a plan.
pub const STOP_SIGNALS: [SignalKind; 3] =
    [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];

/// Waits for reassignments that are already in progress, because a new plan depends on their result. A dry
/// run only warns.
pub async fn wait_for_existing(admin: &Admin, options: MoveOptions) -> anyhow::Result<()> {
    if options.mode.is_dry_run {
        if !admin.list_reassignments().await?.is_empty() {
            eprintln!("warning: reassignments are in progress, and their result may change this plan");
        }
        return Ok(());
    }

    let mut is_first = true;
    let mut down_brokers = DownBrokers::default();
    loop {
        let ongoing = admin.list_reassignments().await?;
        if ongoing.is_empty() {
            // The process that started them may have been killed before it removed its throttles. Kafka's
            // tool removes them in `--verify`.
            return Ok(bandwidth::remove_stale_throttles(admin).await?);
        }

        if std::mem::take(&mut is_first) {
            eprintln!(
                "waiting for {} reassignments already in progress; `ottla cluster reassignments` lists or \
                 cancels them",
                ongoing.len()
            );
        }

        down_brokers.cancel_stuck(admin, &ongoing, None).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Cancels the moves to `leaving`, a broker that is being drained, and waits for the other reassignments of
/// its partitions. It does not wait for those that start meanwhile, because the balancer may go on for hours.
pub async fn settle_existing(admin: &Admin, leaving: BrokerId) -> anyhow::Result<()> {
    let mut awaited = admin.list_reassignments().await?;
    awaited.retain(|moving| moving.replicas.contains(&leaving));
    // Do not wait for a move to `leaving` that also changes the replication factor, because to cancel it
    // would revert that change. The drain gives such a move another target.
    awaited
        .retain(|moving| !moving.adding.contains(&leaving) || moving.adding.len() == moving.removing.len());

    if !awaited.is_empty() {
        eprintln!(
            "waiting for {} already in progress; `ottla cluster reassignments` lists or cancels them",
            plural(awaited.len(), "reassignment")
        );
    }

    let mut down_brokers = DownBrokers::default();
    while !awaited.is_empty() {
        down_brokers.cancel_stuck(admin, &awaited, Some(leaving)).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
        let ongoing = admin.list_reassignments().await?;
        awaited.retain(|moving| ongoing.contains(moving));
    }

    if admin.list_reassignments().await?.is_empty() {
        bandwidth::remove_stale_throttles(admin).await?;
    }
    Ok(())
}

/// The downtime of destination brokers. A reassignment to such a broker cannot complete.
#[derive(Default)]
struct DownBrokers {
    /// The time at which each of these brokers was first seen to be down.
    since: BTreeMap<BrokerId, Instant>,
    /// Partitions whose cancellation the controller rejected, because only a newly added replica is in sync.
    uncancelable: BTreeSet<TopicPartition>,
}

impl DownBrokers {
    /// Cancels the reassignments that cannot complete, and returns their partitions. These are the ones that
    /// add a replica on `leaving`, or on a broker that has been down for longer than [`DOWN_MAX`].
    async fn cancel_stuck(
        &mut self,
        admin: &Admin,
        ongoing: &[Reassignment],
        leaving: Option<BrokerId>,
    ) -> anyhow::Result<Vec<TopicPartition>> {
        let cluster = admin.describe_cluster().await?;
        let is_up =
            |id: &BrokerId| cluster.brokers.iter().any(|broker| broker.id == *id && !broker.is_fenced);
        self.since.retain(|id, _| !is_up(id));
        for id in ongoing.iter().flat_map(|moving| &moving.adding).filter(|id| !is_up(id)) {
            self.since.entry(*id).or_insert_with(Instant::now);
        }

        let is_lost = |id: &&BrokerId| {
            leaving == Some(**id) || self.since.get(id).is_some_and(|since| since.elapsed() > DOWN_MAX)
        };
        let stuck = ongoing.iter().filter(|moving| !self.uncancelable.contains(&moving.partition));
        let stuck =
            stuck.filter_map(|moving| Some((&moving.partition, *moving.adding.iter().find(is_lost)?)));
        let stuck = stuck.collect_map();

        // A target of `None` cancels a reassignment.
        let targets: Vec<_> = stuck.keys().map(|partition| ((*partition).clone(), None)).collect();
        if targets.is_empty() {
            return Ok(Vec::new());
        }

        let mut canceled = Vec::new();
        for (partition, result) in admin.reassign_partitions(&targets).await? {
            let broker = stuck.get(&partition).copied().unwrap_or(BrokerId::NONE);
            let reason = if leaving == Some(broker) { "is being drained" } else { "is down" };
            match result {
                Ok(()) => {
                    eprintln!("{partition}: reassignment canceled because broker {broker} {reason}");
                    canceled.push(partition);
                }
                // It has completed meanwhile.
                Err(error) if error.code() == Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS) => {}
                Err(error) => {
                    eprintln!(
                        "{partition}: broker {broker} {reason}, and the reassignment cannot be canceled: \
                         {error}"
                    );
                    eprintln!("  Start the brokers that `ottla cluster` shows as down.");
                    self.uncancelable.insert(partition);
                }
            }
        }
        Ok(canceled)
    }
}

/// Executes the plan, and elects the preferred leaders of its partitions. Ctrl-C stops after the
/// reassignments in progress, and a second Ctrl-C cancels them.
pub async fn run(
    admin: &Admin,
    plan: Vec<Move>,
    options: MoveOptions,
    is_json: bool,
) -> anyhow::Result<Outcome> {
    // This precedes the first wait, because a drain has already replaced the default action of the signals.
    // Otherwise a signal during the preparation would have no effect on this plan.
    let mut signals = Signals::install_for(&STOP_SIGNALS)?;

    // Moves that copy nothing come first, so that `execute` can start them in large batches.
    let (elections, mut plan): (Vec<_>, Vec<_>) = plan.into_iter().partition(|step| step.from == step.to);
    plan.sort_by_key(|step| step.copies() > 0);
    let mut progress = Progress::start(admin, &plan, is_json).await;

    let copying: Vec<Move> = plan.iter().filter(|step| step.copies() > 0).cloned().collect();
    let bandwidth = if copying.is_empty() { None } else { options.bandwidth };
    if let Some(bandwidth) = bandwidth {
        bandwidth::set_throttles(admin, &copying, bandwidth.0).await?;
    }

    // An error is returned only after the throttles have been removed.
    let executed = execute(admin, &plan, usize::from(options.at_a_time), &mut progress, &mut signals).await;
    if bandwidth.is_some() {
        bandwidth::remove_throttles(admin, &copying).await?;
    }

    let Executed { ended, failed } = executed?;
    let mut outcome = Outcome { failed, left: plan.len() - ended.len() - failed, ..Outcome::default() };
    verify_and_elect(admin, &ended, &elections, &mut outcome).await?;
    outcome.copied_bytes = progress.copied_bytes;
    outcome.elapsed = progress.started.elapsed();

    if outcome.left > 0 {
        eprintln!("stopped; {} not moved: run it again to resume", counted(outcome.left, "partition"));
    } else if outcome.failed > 0 {
        let partitions = counted(outcome.failed, "partition");
        eprintln!(
            "error: {partitions} failed\n  Fix what `ottla cluster` reports, and run this command \
             again."
        );
    }
    Ok(outcome)
}

/// The result of [`execute`]. Reassignments that a signal has prevented or canceled are in neither field.
struct Executed<'a> {
    /// The reassignments that the controller no longer lists. Another client may have canceled them.
    ended: Vec<&'a Move>,
    /// Number of reassignments that were rejected, or canceled because a broker was down.
    failed: usize,
}

/// Runs the reassignments of `plan`, of which at most `at_a_time` copy data at once.
async fn execute<'a>(
    admin: &Admin,
    plan: &'a [Move],
    at_a_time: usize,
    progress: &mut Progress,
    signals: &mut Signals,
) -> anyhow::Result<Executed<'a>> {
    let mut waiting = plan.iter().peekable();
    let mut moving: Vec<&Move> = Vec::new();
    let mut ended = Vec::new();
    let mut failed = 0;

    // After a signal during the preparation, no move starts.
    let mut is_interrupted = signals.receive().now_or_never().is_some();
    let mut down_brokers = DownBrokers::default();

    loop {
        // Start the next moves, unless a signal has stopped the plan. A batch holds only one kind of move,
        // because those that copy nothing have a higher limit.
        let copies_nothing = waiting.peek().is_some_and(|step| step.copies() == 0);
        let slots = if copies_nothing { BATCH_MAX } else { at_a_time }.saturating_sub(moving.len());
        let is_in_batch = |step: &&Move| !is_interrupted && (step.copies() == 0) == copies_nothing;
        let next: Vec<&Move> = std::iter::from_fn(|| waiting.next_if(is_in_batch)).take(slots).collect();
        let started = start(admin, &next).await?;
        failed += next.len() - started.len();
        moving.extend(started);

        if moving.is_empty() && (is_interrupted || waiting.peek().is_none()) {
            return Ok(Executed { ended, failed });
        }

        // Wait until the next poll. The first signal only stops new moves, and the second cancels those in
        // progress.
        tokio::select! {
            () = signals.receive() => {
                if std::mem::replace(&mut is_interrupted, true) {
                    let targets: Vec<_> = moving.drain(..).map(|step| (step.partition.clone(), None)).collect();
                    admin.reassign_partitions(&targets).await?;
                } else {
                    eprintln!("waiting for {} reassignments in progress; Ctrl-C cancels them", moving.len());
                }
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }

        // A move that the controller no longer lists has ended.
        let mut ongoing = admin.list_reassignments().await?;
        ongoing.retain(|listed| moving.iter().any(|step| step.partition == listed.partition));
        for step in
            moving.extract_if(.., |step| ongoing.iter().all(|listed| listed.partition != step.partition))
        {
            progress.complete(step)?;
            ended.push(step);
        }

        let lost = down_brokers.cancel_stuck(admin, &ongoing, None).await?;
        failed += moving.extract_if(.., |step| lost.contains(&step.partition)).count();
        progress.maybe_report(admin, &moving).await;
    }
}

/// Starts reassignments, and returns those that the controller has accepted.
async fn start<'a>(admin: &Admin, steps: &[&'a Move]) -> anyhow::Result<Vec<&'a Move>> {
    let targets: Vec<_> = steps.iter().map(|step| (step.partition.clone(), Some(step.to.clone()))).collect();
    let changes_factor = steps.iter().any(|step| step.to.len() != step.from.len());

    // The first kind of request pins a partition, as an operator's move must. The second leaves it to the
    // balancer.
    let results = match steps {
        [] => Vec::new(),
        _ if steps.iter().all(|step| step.is_pinned) => admin.reassign_partitions(&targets).await?,
        _ => admin.reassign_planned_partitions(&targets, changes_factor).await?,
    };

    let mut started = Vec::new();
    for (partition, result) in results {
        match result {
            Ok(()) => started.extend(steps.iter().copied().find(|step| step.partition == partition)),
            Err(error) => eprintln!("error: {error}"),
        }
    }
    Ok(started)
}

/// Returns `true` if a partition's `replicas` show that `step` has completed. Replicas other than the target
/// count too, if the old ones are gone and the partition has not shrunk. For example, `[1, 4]` shows that the
/// move from `[1, 2]` to `[1, 3]` has completed.
fn has_taken_effect(step: &Move, replicas: &[BrokerId]) -> bool {
    if replicas == step.to {
        return true;
    }

    // The balancer may already have moved the partition again, unless it is pinned.
    let has_removed = step.from.iter().all(|id| step.to.contains(id) || !replicas.contains(id));
    !step.is_pinned && has_removed && replicas != step.from && replicas.len() >= step.to.len()
}

/// Checks that the reassignments `ended` have reached their targets, because another client may have canceled
/// them. Then elects the preferred leaders of those and of `elections`, without waiting for the controller's
/// next leader rebalance.
async fn verify_and_elect(
    admin: &Admin,
    ended: &[&Move],
    elections: &[Move],
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    // A topic that was deleted meanwhile needs nothing more.
    let is_done = |topics: &[Arc<Topic>], step: &Move| {
        find_partition(topics, &step.partition).is_none_or(|found| has_taken_effect(step, &found.replicas))
    };
    let topics = wait_for_metadata(admin, |topics| ended.iter().all(|step| is_done(topics, step))).await?;
    let (moved, undone): (Vec<&Move>, Vec<&Move>) =
        ended.iter().copied().partition(|step| is_done(&topics, step));

    for step in &undone {
        eprintln!("error: the reassignment of {} was canceled or replaced", step.partition);
    }

    let planned = moved.iter().copied().chain(elections).map(|step| &step.partition).collect_set();
    let possible = elections::not_preferred(&topics).filter(elections::can_elect_preferred);
    let partitions: Vec<_> =
        possible.map(|step| step.partition).filter(|partition| planned.contains(partition)).collect();
    let results = elections::elect(admin, ElectionType::Preferred, &partitions).await?;
    let errors: Vec<String> = results.into_values().filter_map(Result::err).collect();
    for error in &errors {
        eprintln!("error: {error}");
    }

    outcome.moved = moved.len();
    outcome.elected = partitions.len() - errors.len();
    outcome.failed += undone.len() + errors.len();
    Ok(())
}
