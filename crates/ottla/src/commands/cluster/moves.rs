//! Executes a reassignment plan, a limited number of partitions at a time. An interrupted run is resumed by
//! computing a new plan.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ottla_client::{Admin, Reassignment, TopicPartition};
use ottla_protocol::types::BrokerId;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::super::output::{bytes, print_json};
use super::bandwidth;
use super::plan::Move;
use crate::cli::MoveOptions;

/// Interval between checks for completed reassignments.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a broker may be down before reassignments to it are canceled. It may only be restarting.
const DOWN_MAX: Duration = Duration::from_secs(30);

/// Waits for reassignments that are already in progress, because a new plan depends on their result. Does
/// nothing in a dry run. Reassignments to `leaving`, a broker that is being drained, are canceled.
pub async fn wait_for_existing(
    admin: &Admin,
    options: MoveOptions,
    leaving: Option<BrokerId>,
) -> anyhow::Result<()> {
    if options.mode.is_dry_run {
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
            eprintln!("waiting for {} reassignments already in progress", ongoing.len());
        }
        down_brokers.cancel_stuck(admin, &ongoing, leaving).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The downtime of destination brokers. A reassignment to such a broker cannot complete.
#[derive(Default)]
struct DownBrokers {
    since: BTreeMap<BrokerId, Instant>,
    /// Partitions whose cancellation the controller rejected, because only a newly added replica is in sync.
    uncancelable: BTreeSet<TopicPartition>,
}

impl DownBrokers {
    /// Cancels the reassignments that cannot complete, and returns their partitions.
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
        let stuck: BTreeMap<_, _> = stuck.collect();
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
                Err(error) => {
                    eprintln!(
                        "{partition}: broker {broker} {reason}, and the reassignment cannot be canceled: {error}"
                    );
                    self.uncancelable.insert(partition);
                }
            }
        }
        Ok(canceled)
    }
}

/// Executes the plan. Ctrl-C stops after the reassignments in progress, and a second Ctrl-C cancels them.
pub async fn run(
    admin: &Admin,
    plan: Vec<Move>,
    options: MoveOptions,
    is_json: bool,
) -> anyhow::Result<ExitCode> {
    let sizes = sizes(admin, &plan).await;
    let total_bytes = plan.iter().map(|step| copied_bytes(step, &sizes)).sum();
    let mut progress = Progress {
        total: plan.len(),
        done: 0,
        failed: 0,
        canceled: 0,
        bytes: 0,
        total_bytes,
        started: Instant::now(),
        is_json,
    };
    if let Some(bandwidth) = options.bandwidth {
        bandwidth::set_throttles(admin, &plan, bandwidth.0).await?;
    }
    let moved = execute(admin, &plan, usize::from(options.at_a_time), &sizes, &mut progress).await;
    if options.bandwidth.is_some() {
        bandwidth::remove_throttles(admin, &plan).await?;
    }
    let is_interrupted = moved?;
    progress.finish(is_interrupted)
}

/// Runs the reassignments, and returns `true` if a signal interrupted them.
async fn execute(
    admin: &Admin,
    plan: &[Move],
    at_a_time: usize,
    sizes: &BTreeMap<TopicPartition, u64>,
    progress: &mut Progress,
) -> anyhow::Result<bool> {
    let mut waiting = plan.iter();
    let mut moving: Vec<&Move> = Vec::new();
    let mut completed = Vec::new();
    let [mut interrupt, mut terminate, mut hangup] =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let mut interrupts = 0;
    let mut down_brokers = DownBrokers::default();
    loop {
        let free_slots = if interrupts > 0 { 0 } else { at_a_time - moving.len() };
        let next: Vec<&Move> = waiting.by_ref().take(free_slots).collect();
        if !next.is_empty() {
            let targets: Vec<_> =
                next.iter().map(|step| (step.partition.clone(), Some(step.to.clone()))).collect();
            for (partition, result) in admin.reassign_partitions(&targets).await? {
                match result {
                    Ok(()) => moving.extend(next.iter().find(|step| step.partition == partition)),
                    Err(error) => progress.fail(&error),
                }
            }
        }
        if moving.is_empty() && (interrupts > 0 || waiting.len() == 0) {
            break;
        }
        let stop = async {
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {}, _ = hangup.recv() => {} }
        };
        tokio::select! {
            () = stop => {
                interrupts += 1;
                if interrupts == 1 {
                    eprintln!("waiting for {} reassignments in progress; Ctrl-C cancels them", moving.len());
                } else {
                    let cancellations: Vec<_> = moving.iter().map(|step| (step.partition.clone(), None)).collect();
                    admin.reassign_partitions(&cancellations).await?;
                    progress.canceled = cancellations.len();
                    moving.clear();
                }
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let ongoing = admin.list_reassignments().await?;
        let is_ongoing = |step: &&Move| ongoing.iter().any(|moving| moving.partition == step.partition);
        let (still, done): (Vec<_>, Vec<_>) = moving.into_iter().partition(is_ongoing);
        moving = still;
        let is_own = |it: &Reassignment| moving.iter().any(|step| step.partition == it.partition);
        let own: Vec<_> = ongoing.into_iter().filter(is_own).collect();
        let lost = down_brokers.cancel_stuck(admin, &own, None).await?;
        progress.failed += moving.extract_if(.., |step| lost.contains(&step.partition)).count();
        for step in done {
            progress.complete(&step.partition, copied_bytes(step, sizes))?;
            completed.push(step.partition.clone());
        }
    }
    if !completed.is_empty() {
        // Elect the new preferred leaders now, without waiting for the controller's next leader rebalance.
        admin.elect_leaders(ottla_client::ElectionType::Preferred, &completed).await?;
    }
    Ok(interrupts > 0)
}

/// Returns the size in bytes of the largest replica of each partition in the plan. Brokers that do not
/// respond are ignored.
async fn sizes(admin: &Admin, plan: &[Move]) -> BTreeMap<TopicPartition, u64> {
    let mut sizes: BTreeMap<TopicPartition, u64> =
        plan.iter().map(|step| (step.partition.clone(), 0)).collect();
    let brokers: std::collections::BTreeSet<_> = plan.iter().flat_map(|step| &step.from).copied().collect();
    for broker in brokers {
        let dirs = admin.describe_log_dirs(broker).await.unwrap_or_default();
        for replica in dirs.into_iter().flat_map(|dir| dir.replicas) {
            if let Some(size) = sizes.get_mut(&replica.partition) {
                *size = (*size).max(u64::try_from(replica.size_bytes).unwrap_or(0));
            }
        }
    }
    sizes
}

fn copied_bytes(step: &Move, sizes: &BTreeMap<TopicPartition, u64>) -> u64 {
    sizes.get(&step.partition).copied().unwrap_or(0) * step.copies() as u64
}

struct Progress {
    total: usize,
    done: usize,
    failed: usize,
    canceled: usize,
    bytes: u64,
    total_bytes: u64,
    started: Instant,
    is_json: bool,
}

impl Progress {
    fn fail(&mut self, error: &ottla_client::Error) {
        self.failed += 1;
        eprintln!("error: {error}");
    }

    fn complete(&mut self, partition: &TopicPartition, size: u64) -> std::io::Result<()> {
        self.done += 1;
        self.bytes += size;
        if self.is_json {
            return Ok(());
        }
        let (copied, all) = (bytes(self.bytes), bytes(self.total_bytes));
        let seconds = self.started.elapsed().as_secs();
        writeln!(
            std::io::stdout(),
            "{}/{} {partition}  {copied} of {all} in {seconds} s",
            self.done,
            self.total
        )
    }

    fn finish(&self, is_interrupted: bool) -> anyhow::Result<ExitCode> {
        let left = self.total - self.done - self.failed;
        if self.is_json {
            print_json(&json!({
                "moved": self.done,
                "failed": self.failed,
                "left": left,
                "copied_bytes": self.bytes,
                "seconds": self.started.elapsed().as_secs_f64(),
            }))?;
        } else if is_interrupted && left > 0 {
            let canceled = if self.canceled > 0 {
                format!(", {} of them canceled in progress", self.canceled)
            } else {
                String::new()
            };
            writeln!(
                std::io::stdout(),
                "stopped; {left} partitions were not moved{canceled}: run it again to resume"
            )?;
        }
        Ok(if self.failed == 0 && left == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
