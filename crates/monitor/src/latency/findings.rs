//! The symptom `slow_requests`, and the causes that a broker can measure.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::api::ApiKey;
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_reports::format::{millis, percent, plural};
use ottla_reports::report::{Finding, Severity, Subject};

use super::series::Series;
use super::{Latency, State, lock};
use crate::Monitor;
use crate::partitions::replicas::Replica;
use crate::viewer::Viewer;

/// Maximum number of topics or followers that a finding names.
const LISTED_MAX: usize = 10;
/// Factor by which a slow follower is slower than the fastest one.
const PEER_FACTOR: f64 = 3.0;

impl Latency {
    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        if viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }

        let node = monitor.sources.config.node.id;
        let replicas = monitor.partitions.latest();
        let state = lock(&self.state);
        let mut findings = Vec::new();

        for (index, timers) in monitor.sources.disk_timers.iter().enumerate() {
            if let Some(finding) = state.slow_disk(node, index, &timers.path) {
                let mut stored = replicas.sizes_in(&timers.path).map(|(id, _)| id);
                findings.push(with_topics(finding, "The directory has replicas of", &mut stored, viewer));
            }
        }

        findings.extend(state.overloaded_broker(node, monitor.traffic.busy_ratio()));

        for follower in state.slow_followers() {
            let is_followed =
                |replica: &Replica| replica.log.follower_delays.iter().any(|(id, _)| *id == follower);
            let mut followed =
                replicas.sampled().filter(|(_, replica, _)| is_followed(replica)).map(|(id, ..)| id);
            findings.push(with_topics(
                state.slow_follower(node, follower),
                "It follows",
                &mut followed,
                viewer,
            ));
        }

        if let Some(mut finding) = state.slow_requests(node) {
            if state.requests.get(&ApiKey::Produce).is_some_and(|timed| timed.series.is_slow()) {
                let mut written =
                    replicas.sampled().filter(|(_, replica, _)| has_producers(replica)).map(|(id, ..)| id);
                finding = with_topics(finding, "The broker receives writes for", &mut written, viewer);
            }
            findings.push(finding);
        }

        findings.extend(state.remote_reads_failing(node, viewer));
        findings
    }
}

impl State {
    pub(super) fn slow_requests(&self, node: BrokerId) -> Option<Finding> {
        let mut names = Vec::new();
        let mut evidence = Vec::new();
        for (api, timed) in self.requests.iter().filter(|(_, timed)| timed.series.is_slow()) {
            names.push(format!("{api:?}"));
            evidence.push(format!("The slower {api:?} requests take {}.", describe(&timed.series)));
        }
        if names.is_empty() {
            return None;
        }

        let slow_followers = self.followers.iter().filter(|(_, series)| series.is_slow());
        for (follower, series) in slow_followers.take(LISTED_MAX) {
            evidence.push(format!("Broker {follower} confirms new records after {}.", describe(series)));
        }

        let summary = format!("Broker {node} responds slowly to {} requests.", names.join(", "));
        let remedy = "Look for new load with `ottla client list`. If all followers are slow, check the network of \
                      this broker. `ottla events` shows what has changed.";
        let suspects = self.slow_followers().into_iter().map(|follower| Subject::Broker(follower.0));
        Some(warning("slow_requests", node, summary, evidence, remedy).involving(suspects))
    }

    fn slow_disk(&self, node: BrokerId, dir_index: usize, path: &Path) -> Option<Finding> {
        let mut evidence = Vec::new();
        for ((index, operation), timed) in &self.disks {
            if *index == dir_index && timed.series.is_slow() {
                evidence.push(format!("The median {operation} takes {}.", describe(&timed.series)));
            }
        }
        if evidence.is_empty() {
            return None;
        }

        let summary = format!("The log directory {} of broker {node} is slow.", path.display());
        let remedy = format!(
            "Check the device with `iostat -x 1` and `dmesg`, the limits of its volume, and other programs that \
             use it. {}",
            bypass_advice(node)
        );
        Some(warning("slow_disk", node, summary, evidence, &remedy))
    }

    fn overloaded_broker(&self, node: BrokerId, busy_ratio: f64) -> Option<Finding> {
        if !self.shards.is_slow() {
            return None;
        }

        let summary = format!("Broker {node} is overloaded, or its process keeps pausing.");
        let evidence = vec![
            format!("New work waits for a shard for {}.", describe(&self.shards)),
            format!("Its shards are busy for {} of the time.", percent(busy_ratio)),
        ];
        let remedy = "If the shards are busy, find the largest clients with `ottla client list`, and set quotas or \
                      add brokers. Otherwise check the machine for a CPU limit, swapping and other programs.";
        Some(warning("overloaded_broker", node, summary, evidence, remedy))
    }

    /// Returns the followers whose delay is their own fault. To a leader that is slow itself, or has a slow
    /// network, all followers seem slow.
    pub(super) fn slow_followers(&self) -> Vec<BrokerId> {
        let is_leader_slow = self.shards.is_slow() || self.disks.values().any(|timed| timed.series.is_slow());
        let stands_out = |follower: BrokerId, series: &Series| match self.fastest_follower_except(follower) {
            Some((_, peer_ms)) => series.current_ms().is_some_and(|ms| ms > peer_ms * PEER_FACTOR),
            None => !is_leader_slow,
        };

        let slow = self.followers.iter().filter(|(id, series)| series.is_slow() && stands_out(**id, series));
        slow.map(|(id, _)| *id).collect()
    }

    /// Returns the fastest other follower, with its delay in milliseconds.
    fn fastest_follower_except(&self, follower: BrokerId) -> Option<(BrokerId, f64)> {
        let others = self.followers.iter().filter(|(id, _)| **id != follower);
        let delays = others.filter_map(|(id, series)| Some((*id, series.current_ms()?)));
        delays.min_by(|(_, left_ms), (_, right_ms)| left_ms.total_cmp(right_ms))
    }

    fn slow_follower(&self, node: BrokerId, follower: BrokerId) -> Finding {
        let delay = describe(&self.followers[&follower]);
        let comparison = match self.fastest_follower_except(follower) {
            Some((peer, peer_ms)) => format!("Broker {peer} needs {}.", millis(peer_ms)),
            None => {
                format!("No other follower is active, so the cause may also be the network of broker {node}.")
            }
        };

        let summary = format!(
            "Broker {follower} copies records slowly, which delays consumers and writes with acks=all."
        );
        let evidence = vec![format!("It confirms new records of broker {node} after {delay}."), comparison];
        let remedy = format!("Check its network, disks and CPU. {}", bypass_advice(follower));
        warning("slow_follower", follower, summary, evidence, &remedy)
    }

    fn remote_reads_failing(&self, node: BrokerId, viewer: &Viewer<'_>) -> Option<Finding> {
        let (_, error) = self.remote_reads.failing().next()?;
        let cause = match error {
            None => "The reads do not finish in time.".to_owned(),
            // The error names an object, and so a topic that may be hidden from the viewer.
            Some(error) if viewer.sees_all() => format!("Last error: {error}."),
            Some(_) => "The log line \"remote read failed\" has the error.".to_owned(),
        };

        let finding = Finding::new(
            "remote_reads_failing",
            Severity::Critical,
            Subject::Broker(node.0),
            format!("Broker {node} cannot read from remote storage, so consumers of old records wait."),
            vec![cause],
            "Check the store, the network, and that the broker's credentials may read the bucket. The consumers \
             then continue by themselves.",
        );
        let mut failing = self.remote_reads.failing().map(|(id, _)| id);
        Some(with_topics(finding, "The reads are for", &mut failing, viewer))
    }
}

fn warning(kind: &str, broker: BrokerId, summary: String, evidence: Vec<String>, remedy: &str) -> Finding {
    Finding::new(kind, Severity::Warning, Subject::Broker(broker.0), summary, evidence, remedy)
}

fn bypass_advice(broker: BrokerId) -> String {
    format!("Meanwhile, `ottla cluster maintenance {broker} --slow` lets other replicas continue without it.")
}

/// Returns the current value of a series, with its usual one if that is known.
fn describe(series: &Series) -> String {
    let current = millis(series.current_ms().unwrap_or(0.0));
    match series.usual_ms() {
        Some(usual_ms) => format!("{current}, instead of the usual {}", millis(usual_ms)),
        None => current,
    }
}

/// Returns `true` for a leader with recent or uncommitted writes.
fn has_producers(replica: &Replica) -> bool {
    let has_grown = replica.records_in_rate > 0.0 || replica.window_rates[0].is_some_and(|rate| rate > 0.0);
    replica.log.is_leader && (has_grown || replica.log.high_watermark < replica.log.log_end_offset)
}

/// Adds the visible topics with most of `partitions` to a finding, in a sentence that begins with `start`.
fn with_topics(
    mut finding: Finding,
    start: &str,
    partitions: &mut dyn Iterator<Item = PartitionId>,
    viewer: &Viewer<'_>,
) -> Finding {
    let mut counts = BTreeMap::<&str, usize>::new();
    for topic in partitions.filter_map(|id| viewer.image.topics.by_id(id.topic_id)) {
        *counts.entry(&topic.name).or_default() += 1;
    }

    let mut names: Vec<&str> = counts.keys().copied().filter(|name| viewer.sees_topic(name)).collect();
    if names.is_empty() {
        return finding;
    }
    names.sort_by_key(|name| std::cmp::Reverse(counts[name]));

    let rest = match names.len().saturating_sub(LISTED_MAX) {
        0 => String::new(),
        count => format!(" and {}", plural(count, "more topic")),
    };
    names.truncate(LISTED_MAX);
    finding.evidence.push(format!("{start} {}{rest}.", names.join(", ")));
    finding.involving(names.into_iter().map(|name| Subject::Topic(name.to_owned())))
}
