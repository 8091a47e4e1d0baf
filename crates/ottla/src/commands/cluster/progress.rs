//! Progress reports of reassignments: a line for each completed one, and a periodic line for slow ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant};

use ottla_balancer::planner::Move;
use ottla_client::{Admin, TopicPartition};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::list_partitions;

use crate::commands::output::bytes;
use crate::commands::terminal;

/// Time without a line after which the reassignments in progress are reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The sizes in bytes of replicas.
pub struct ReplicaSizes(BTreeMap<TopicPartition, BTreeMap<BrokerId, u64>>);

impl ReplicaSizes {
    /// Returns the sizes on `brokers`. Brokers that do not respond are ignored.
    pub async fn fetch(admin: &Admin, brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        let mut sizes: BTreeMap<TopicPartition, BTreeMap<BrokerId, u64>> = BTreeMap::new();
        for broker in BTreeSet::from_iter(brokers) {
            let dirs = admin.describe_log_dirs(broker).await.unwrap_or_default();
            for replica in dirs.into_iter().flat_map(|dir| dir.replicas).filter(|replica| !replica.is_future)
            {
                let size = u64::try_from(replica.size_bytes).unwrap_or(0);
                sizes.entry(replica.partition).or_default().insert(broker, size);
            }
        }
        Self(sizes)
    }

    /// Returns the size of the largest replica of `partition`.
    pub fn largest(&self, partition: &TopicPartition) -> u64 {
        self.0.get(partition).and_then(|sizes| sizes.values().max().copied()).unwrap_or(0)
    }

    /// Returns the total size of the replicas of `partition` on `brokers`.
    pub fn sum(&self, partition: &TopicPartition, brokers: &[BrokerId]) -> u64 {
        brokers.iter().filter_map(|id| self.0.get(partition)?.get(id)).sum()
    }
}

/// The progress of one plan.
pub struct Progress {
    /// Size in bytes of the replicas that the completed reassignments have copied.
    pub copied_bytes: u64,
    /// The start of the execution.
    pub started: Instant,
    sizes: ReplicaSizes,
    done: usize,
    total: usize,
    total_bytes: u64,
    printed_at: Instant,
    is_json: bool,
}

impl Progress {
    /// Measures the replicas that `plan` copies.
    pub async fn start(admin: &Admin, plan: &[Move], is_json: bool) -> Self {
        let sources = plan.iter().filter(|step| step.copies() > 0).filter_map(|step| step.leader);
        let sizes = ReplicaSizes::fetch(admin, sources).await;
        let now = Instant::now();
        let total_bytes = plan.iter().map(|step| size_to_copy(&sizes, step)).sum();
        let total = plan.len();
        Self { copied_bytes: 0, started: now, sizes, done: 0, total, total_bytes, printed_at: now, is_json }
    }

    /// Records and prints a completed reassignment.
    pub fn complete(&mut self, step: &Move) -> std::io::Result<()> {
        self.done += 1;
        self.copied_bytes += size_to_copy(&self.sizes, step);
        if self.is_json {
            return Ok(());
        }

        self.printed_at = Instant::now();
        let line = self.line(&step.partition.to_string(), self.copied_bytes);
        writeln!(terminal::stdout(), "{line}")
    }

    /// Prints how far the reassignments `moving` are, if nothing was printed recently.
    pub async fn maybe_report(&mut self, admin: &Admin, moving: &[&Move]) {
        if moving.is_empty() || self.printed_at.elapsed() < REPORT_INTERVAL {
            return;
        }

        let added = |step: &Move| -> Vec<BrokerId> {
            step.to.iter().copied().filter(|id| !step.from.contains(id)).collect()
        };
        let sizes = ReplicaSizes::fetch(admin, moving.iter().flat_map(|step| added(step))).await;
        let partial: u64 = moving.iter().map(|step| sizes.sum(&step.partition, &added(step))).sum();

        let names: Vec<String> = moving.iter().map(|step| step.partition.to_string()).collect();
        let subject = format!("in progress: {}", list_partitions(&names));
        eprintln!("{}", self.line(&subject, self.copied_bytes + partial));
        self.printed_at = Instant::now();
    }

    fn line(&self, subject: &str, copied: u64) -> String {
        let all = bytes(self.total_bytes.max(copied));
        let copied = bytes(copied);
        let time = ottla_reports::format::duration(self.started.elapsed().as_secs() as f64);
        format!("{}/{} {subject}  {copied} of {all} in {time}", self.done, self.total)
    }
}

fn size_to_copy(sizes: &ReplicaSizes, step: &Move) -> u64 {
    sizes.largest(&step.partition) * step.copies() as u64
}
