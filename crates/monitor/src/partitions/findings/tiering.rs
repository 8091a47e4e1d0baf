//! The rules for uploads to remote storage that fail or are stuck.

use std::time::Duration;

use ottla_broker::service_hold::HoldReason;
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::time::Monotonic;
use ottla_reports::format::{bytes, duration, plural};
use ottla_reports::health::affected::Affected;
use ottla_reports::report::{Finding, Severity, Subject, TieringReport};
use ottla_storage::remote::RemotePartition;

use crate::partitions::replicas::Replicas;
use crate::partitions::tiering::Tiering;
use crate::viewer::Viewer;

/// Number of samples after which a failure is reported: a minute at the default interval. Single uploads
/// fail in normal operation, and a new leader must first read `__remote_log_metadata`.
const FAILING_SAMPLES: u32 = 12;
/// Number of samples after which an upload without an error is stuck: 10 minutes at the default interval.
const STUCK_SAMPLES: u32 = 120;
/// Maximum number of partitions that a finding names.
const EVIDENCE_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Problem {
    Failing,
    Stuck,
}

/// Returns a finding if the broker writes nothing to the store, because another cluster owns the prefix.
/// It is about the whole cluster, so the caller shows it only to a viewer that may describe the cluster.
pub(super) fn foreign_prefix(config: &BrokerConfig, replicas: &Replicas) -> Option<Finding> {
    let conflict = replicas.shards.iter().find_map(|shard| shard.remote_storage.claim_conflict.as_ref())?;

    // A cluster that is set up for a restore is expected to find the prefix of the lost one. Any other
    // cluster has stopped its uploads and backups unexpectedly.
    let (severity, remedy) = if config.remote_storage.is_restore_enabled {
        let remedy = "Run `ottla restore URL` with the `ottla.remote.storage.url` of the nodes. It takes the prefix \
                      over.";
        (Severity::Warning, remedy)
    } else {
        let remedy = "If another copy of this cluster is in use, stop this one, or give it its own \
                      `ottla.remote.storage.url`. If this is the one to keep, stop the others and the \
                      producers, and run `ottla remote list`, `ottla remote adopt` and `ottla remote claim`, in this \
                      order.";
        (Severity::Critical, remedy)
    };

    Some(Finding {
        kind: "foreign_prefix".to_owned(),
        severity,
        subject: Subject::Cluster,
        summary:
            "The remote storage belongs to another cluster or to another copy of this one, so nothing is \
                  uploaded, backed up or deleted."
                .to_owned(),
        evidence: vec![format!("The claim of broker {} failed: {conflict}.", config.node.id)],
        remedy: remedy.to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

/// Returns the finding of a broker whose services wait for the end of a restore. The caller shows it only to
/// a viewer that may describe the cluster.
pub(super) fn services_held(config: &BrokerConfig, reason: HoldReason) -> Finding {
    let node = config.node.id;
    let (evidence, remedy) = match reason {
        HoldReason::Restore => (
            "The broker has `ottla.remote.storage.restore.enable`, and has never written to the bucket.",
            "Run `ottla restore URL` with the `ottla.remote.storage.url` of the nodes. If there is nothing to \
             restore, remove the setting, and restart the nodes.",
        ),
        HoldReason::Backup => (
            "The broker runs on a copied directory or a recovered quorum, so the bucket may have newer records.",
            "If this cluster replaces a lost one, run `ottla remote list`, `ottla remote adopt` and `ottla remote \
             claim`, in this order. A clone first needs its own copy of the bucket. A broker that is not behind \
             resumes by itself, once it reaches the bucket.",
        ),
    };

    Finding {
        kind: "services_held".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} waits for the end of a restore: its delay topics, dead letters and mirrors write to no \
             tiered topic, and create no topic."
        ),
        evidence: vec![evidence.to_owned()],
        remedy: remedy.to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    }
}

/// Returns a finding if the store has segments that no partition serves.
pub(super) fn unknown_segments(viewer: &Viewer<'_>, replicas: &Replicas) -> Option<Finding> {
    let mut evidence = Vec::new();
    let mut total = 0;
    for storage in replicas.shards.iter().map(|shard| &shard.remote_storage) {
        let causes = [
            (&storage.unknown_segments, "that `__remote_log_metadata` does not name"),
            (
                &storage.unknown_topics,
                "of a topic that the metadata lacks, although no record has deleted it",
            ),
        ];
        for (partitions, cause) in causes {
            for (RemotePartition { topic, id }, count) in
                partitions.iter().filter(|entry| viewer.sees_topic(&entry.0.topic))
            {
                total += count;
                evidence.push(format!("{topic}-{} has {} {cause}.", id.partition, plural(*count, "segment")));
            }
        }
    }
    if total == 0 {
        return None;
    }

    evidence.truncate(EVIDENCE_MAX);
    Some(Finding {
        kind: "unknown_remote_segments".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Cluster,
        summary: format!("The remote storage has {} that no partition serves.", plural(total, "segment")),
        evidence,
        remedy: "After a restore from a backup they may be the only copy of their records, so they are kept. \
                 `ottla remote list` shows them, `ottla remote adopt TOPIC` takes them into their partitions, and \
                 `ottla remote delete TOPIC` deletes them."
            .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

/// Returns one finding for each problem that the uploads of the led and visible partitions have.
pub(super) fn of_uploads(
    config: &BrokerConfig,
    viewer: &Viewer<'_>,
    replicas: &Replicas,
    now: Monotonic,
) -> Vec<Finding> {
    let finding = |problem: Problem| {
        let mut affected = Affected::default();
        let mut total = TieringReport::default();
        let mut error = None;
        for (id, tiering) in replicas.tiered() {
            if problem_of(tiering, config.monitor.interval, now) == Some(problem)
                && let Some(topic) = viewer.image.topics.by_id(id.topic_id)
                && viewer.sees_topic(&topic.name)
            {
                affected.add(Some(&topic.name), id.partition);
                total.add(&tiering.report);
                error = error.or(tiering.failure.as_ref());
            }
        }

        if affected.is_empty() {
            return None;
        }

        let (kind, state, remedy) = problem.texts();
        let node = config.node.id;
        let wait = duration(total.upload_wait_seconds);
        let lag = format!(
            "The upload lag is {}, and the longest wait {wait}. These partitions have {} locally and {} in \
             remote storage.",
            bytes(total.upload_lag_bytes),
            bytes(total.local_bytes),
            bytes(total.remote_bytes),
        );
        let mut evidence = vec![affected.evidence(), lag];

        // The error names an object or a file, which a restricted viewer must not see.
        if let Some((error, _)) = error
            && viewer.sees_all()
        {
            evidence.push(format!("Last error: {error}."));
        }

        Some(Finding {
            kind: kind.to_owned(),
            severity: Severity::Warning,
            subject: Subject::Broker(node.0),
            summary: format!(
                "The uploads of {} from broker {node} {state}, so new records stay on the disks.",
                affected.total()
            ),
            evidence,
            remedy: remedy.to_owned(),
            record: None,
            related: Vec::new(),
            effects: Vec::new(),
        })
    };
    [Problem::Failing, Problem::Stuck].into_iter().filter_map(finding).collect()
}

fn problem_of(tiering: &Tiering, interval: Duration, now: Monotonic) -> Option<Problem> {
    if tiering.failure.as_ref().is_some_and(|(_, since)| now.since(*since) >= interval * FAILING_SAMPLES) {
        return Some(Problem::Failing);
    }
    (tiering.report.upload_wait_seconds >= (interval * STUCK_SAMPLES).as_secs_f64()).then_some(Problem::Stuck)
}

impl Problem {
    /// Returns the kind of the finding, the verb of its summary, and its remedy.
    fn texts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Failing => (
                "upload_failing",
                "fail",
                "Remove the cause of the error: check the store, the credentials, the network, and that \
                 `__remote_log_metadata` has leaders. Uploads then resume by themselves. Local retention \
                 deletes only uploaded segments, so watch the free space meanwhile.",
            ),
            Self::Stuck => (
                "upload_stuck",
                "are stuck",
                "Check that `__remote_log_metadata` accepts writes, and the bandwidth to the store. If other \
                 uploads proceed, raise `remote.log.manager.copy.max.bytes.per.second` or \
                 `remote.log.manager.copier.thread.pool.size`.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_broker::shard::{LogSnapshot, TieringSnapshot};

    use super::*;

    /// Returns the problem after one sample per second, each with or without a failure.
    fn check(copy_pending_since: Option<Monotonic>, failures: &[(usize, bool)]) -> (Option<Problem>, f64) {
        let interval = Duration::from_secs(1);
        let mut now = Monotonic(0);
        let mut sample = None;
        for is_failing in failures.iter().flat_map(|(count, it)| std::iter::repeat_n(*it, *count)) {
            let copy_failure = is_failing.then(|| "error".into());
            let tiers = TieringSnapshot { copy_pending_since, copy_failure, ..Default::default() };
            let log = LogSnapshot { is_leader: true, tiering: Some(tiers.into()), ..Default::default() };
            now = Monotonic(now.0 + 1_000_000_000);
            sample = Tiering::of(&log, sample.as_ref(), now);
        }
        let sample = sample.unwrap();
        (problem_of(&sample, interval, now), sample.report.upload_wait_seconds)
    }

    #[test]
    fn upload_is_reported_only_after_an_unbroken_failure_or_a_long_wait() {
        assert_eq!(check(None, &[(200, false)]), (None, 0.0));
        assert_eq!(check(None, &[(12, true), (1, false), (12, true)]), (None, 11.0));
        assert_eq!(check(None, &[(13, true)]), (Some(Problem::Failing), 12.0));
        let due = Some(Monotonic(0));
        assert_eq!(check(due, &[(119, false)]), (None, 119.0));
        assert_eq!(check(due, &[(120, false)]), (Some(Problem::Stuck), 120.0));
        assert_eq!(check(due, &[(120, true)]), (Some(Problem::Failing), 120.0));
    }
}
