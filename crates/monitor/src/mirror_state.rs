//! The reports, the metrics and the findings of the mirrors, whose service reports to the monitor of its
//! node.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::mirrors::{self, ATTEMPT, MirrorSettings};
use ottla_metadata::image::ConfigResource;
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::{duration, plural};
use ottla_reports::report::{
    Finding, MirrorPartition, MirrorProgress, MirrorReport, MirrorSelection, MirrorTopic, Severity,
    SourceQuery, SourceReply, Subject,
};
use tokio::sync::{mpsc, oneshot};

use crate::Monitor;
use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;

/// Lag in seconds from which a mirror topic is reported.
const LAG_SECONDS_MAX: f64 = 60.0;
/// Maximum number of findings of one mirror, and of the items that one lists.
const FINDINGS_MAX: usize = 50;
const LISTED_MAX: usize = 5;
/// Maximum number of queries that wait for the service.
const QUERIES_MAX: usize = 64;

/// A query for the service, with the channel for its result.
type SourceCall = (SourceQuery, oneshot::Sender<Result<SourceReply, String>>);

#[derive(Default)]
pub(crate) struct MirrorState {
    progress: Mutex<BTreeMap<String, MirrorProgress>>,
    calls: Mutex<Option<mpsc::Sender<SourceCall>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Monitor {
    /// Replaces this broker's progress with the mirror `name`.
    pub fn set_mirror(&self, name: &str, progress: MirrorProgress) {
        lock(&self.mirrors.progress).insert(name.to_owned(), progress);
    }

    /// Removes the progress of the mirrors that have ended.
    pub fn retain_mirrors(&self, is_running: impl Fn(&str) -> bool) {
        lock(&self.mirrors.progress).retain(|name, _| is_running(name));
    }

    /// Returns the receiver of all later queries about sources. They are authorized.
    pub fn serve_mirror_sources(&self) -> mpsc::Receiver<SourceCall> {
        let (sender, receiver) = mpsc::channel(QUERIES_MAX);
        *lock(&self.mirrors.calls) = Some(sender);
        receiver
    }
}

impl MirrorState {
    pub fn call(
        &self,
        viewer: &Viewer<'_>,
        query: SourceQuery,
    ) -> impl Future<Output = Result<Result<SourceReply, String>, ErrorCode>> + use<> {
        let allowed = viewer.check_cluster(AclOperation::Alter);
        let calls = lock(&self.calls).clone();
        async move {
            allowed?;

            let file = format!("{}.properties", query.name);
            let Some(calls) = calls.filter(|calls| !calls.is_closed()) else {
                return Ok(Err(format!(
                    "the broker is starting, is in safe mode, or has no ottla.mirror.config.dir for {file}"
                )));
            };

            // If the queue is full, the call is dropped together with `reply`, which ends the wait below.
            let (reply, result) = oneshot::channel();
            drop(calls.try_send((query, reply)));
            Ok(result.await.unwrap_or_else(|_| Err("the broker is busy or stopping".to_owned())))
        }
    }

    /// Errors: the viewer may not describe the cluster.
    pub fn reports(&self, viewer: &Viewer<'_>) -> Result<Vec<MirrorReport>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;

        let configs = &viewer.image.configs;
        let report = |name: &str| {
            let settings = MirrorSettings::of(configs, name);
            let mut progress = lock(&self.progress).get(name).cloned().unwrap_or_default();
            if !viewer.sees_all() {
                progress.partitions = progress
                    .partitions
                    .iter()
                    .filter(|partition| viewer.sees_topic(&partition.topic))
                    .cloned()
                    .collect();
                progress.cleanup_holds.retain(|topic, _| viewer.sees_topic(topic));
                // The problems and the remarks of the synchronization name topics and groups.
                if viewer.check_cluster(AclOperation::Alter).is_err()
                    && let Some(sync) = &mut progress.sync
                {
                    sync.problems.fill(
                        "a problem that needs the operation Alter on the cluster to be shown".to_owned(),
                    );
                    sync.verdicts.iter_mut().for_each(|row| row.remarks.clear());
                    sync.expiries.retain(|expiry| viewer.sees_topic(&expiry.topic));
                    sync.disposable_ends.retain(|(topic, ..)| viewer.sees_topic(topic));
                    sync.local_groups.retain(|id| viewer.sees_group(id));
                    sync.active_groups.retain(|id| viewer.sees_group(id));
                }
            }

            let all_topics = configs.mirror_topics().iter().filter(|(_, mirror)| ***mirror == *name);
            let (visible, hidden): (Vec<_>, Vec<_>) =
                all_topics.partition(|(topic, _)| viewer.sees_topic(topic));
            let topics = visible.into_iter().filter_map(|(topic, _)| {
                let overrides = configs.get(&ConfigResource::topic(topic))?;
                Some(MirrorTopic {
                    name: topic.to_string(),
                    state: mirrors::MirrorState::of(overrides)?.name().to_owned(),
                    attempt: overrides.get(ATTEMPT).and_then(|value| value.trim().parse().ok()).unwrap_or(0),
                    partition_count: viewer.image.topics.by_name(topic)?.partitions.len(),
                })
            });

            // The patterns may contain the names of hidden topics and groups. They are not filtered, because
            // the same right allows a DescribeConfigs of the mirror's group, which has them.
            let MirrorSettings {
                topics: pattern, excluded_topics, promoted_topics, groups, has_acls, ..
            } = settings;
            MirrorReport {
                name: name.to_owned(),
                selection: MirrorSelection {
                    topics: pattern,
                    excluded_topics,
                    promoted_topics,
                    groups,
                    has_acls,
                },
                bytes_per_second: settings.bytes_per_second,
                topic_configs: settings.topic_configs,
                topics: topics.collect(),
                has_hidden_topics: !hidden.is_empty(),
                progress,
            }
        };
        Ok(configs.mirrors().into_iter().map(report).collect())
    }

    pub fn write_metrics(&self, monitor: &Monitor, out: &mut Writer) {
        for (name, progress) in lock(&self.progress).clone() {
            out.add(Metric::MirrorFetchedBytes, &[&name], progress.fetched_bytes);
            out.add(Metric::MirrorCleanupHeldTopics, &[&name], progress.cleanup_holds.len());
            if let Some(at) = progress.sync.and_then(|sync| sync.synced_at) {
                out.add(
                    Metric::MirrorOffsetsAge,
                    &[&name],
                    (monitor.sources.host.now().wall.0 - at).max(0) as f64 / 1e3,
                );
            }

            for partitions in progress.partitions.chunk_by(|a, b| a.topic == b.topic) {
                let labels: [&dyn std::fmt::Display; 2] = [&name, &partitions[0].topic];
                let failed_count = partitions.iter().filter(|partition| partition.failure.is_some()).count();
                out.add(Metric::MirrorFailedPartitions, &labels, failed_count);
                if let Some(lag) = ottla_reports::mirrors::lag(partitions.iter()) {
                    out.add(Metric::MirrorLagRecords, &labels, lag);
                }
                if let Some(seconds) = lag_seconds(partitions) {
                    out.add(Metric::MirrorLagSeconds, &labels, seconds);
                }
            }
        }
    }

    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        let node = monitor.sources.config.node.id;
        let mut findings = Vec::new();
        for MirrorReport { name, topics, progress, .. } in self.reports(viewer).unwrap_or_default() {
            let state = |topic: &str| {
                Some(&*topics[topics.binary_search_by(|candidate| (*candidate.name).cmp(topic)).ok()?].state)
            };

            // A paused topic does not grow, and has its own finding.
            let mut holds = progress.cleanup_holds;
            holds.retain(|topic, _| state(topic) == Some(mirrors::MirrorState::Mirroring.name()));
            findings.extend(hold_finding(&name, node.0, &holds));

            let by_topic = progress.partitions.chunk_by(|a, b| a.topic == b.topic);
            let mut of_topics: Vec<_> = by_topic
                .filter_map(|partitions| topic_finding(&name, state(&partitions[0].topic)?, partitions))
                .collect();

            // All topics of an unreachable source would report the same, so their errors are merged into one
            // finding.
            let stalled: Vec<_> = of_topics.extract_if(.., |finding| finding.kind == STALLED).collect();
            of_topics.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
            findings.extend(of_topics.into_iter().take(FINDINGS_MAX));

            let mut errors: Vec<_> = stalled.into_iter().flat_map(|finding| finding.evidence).collect();
            errors.extend(progress.definition_error.iter().map(|error| format!("The reason: {error}.")));
            errors.sort();
            errors.dedup();
            errors.truncate(LISTED_MAX);
            if !errors.is_empty() {
                let summary = format!("Broker {node} cannot copy records of the mirror {name}.");
                let remedy = format!(
                    "`ottla mirror check {name}` tests the file, the network and the rights. The mirror continues by itself. \
                     If the source is lost for good, run `ottla mirror promote {name} --force`."
                );
                findings.push(Finding::new(
                    STALLED,
                    Severity::Warning,
                    Subject::Broker(node.0),
                    summary,
                    errors,
                    remedy,
                ));
            }

            if let Some(sync) = progress.sync.filter(|sync| !sync.problems.is_empty()) {
                findings.push(Finding::new(
                    "mirror_not_synchronized",
                    Severity::Warning,
                    Subject::Broker(node.0),
                    format!(
                        "Some topics, offsets, ACLs or schemas of the mirror {name} do not follow its source."
                    ),
                    sync.problems
                        .iter()
                        .take(LISTED_MAX)
                        .map(|problem| format!("The reason: {problem}."))
                        .collect(),
                    format!(
                        "Remove that cause. `ottla mirror check {name}` tests the source and the selection."
                    ),
                ));
            }
        }
        findings
    }
}

const STALLED: &str = "mirror_stalled";

fn lag_seconds(partitions: &[MirrorPartition]) -> Option<f64> {
    partitions.iter().filter_map(|partition| partition.lag_seconds).reduce(f64::max)
}

fn hold_finding(name: &str, node: i32, holds: &BTreeMap<String, String>) -> Option<Finding> {
    if holds.is_empty() {
        return None;
    }

    let summary = format!(
        "Broker {node} applies neither retention nor compaction to {} of the mirror {name}, so its disk may fill.",
        plural(holds.len() as u64, "topic")
    );
    let evidence =
        holds.iter().take(LISTED_MAX).map(|(topic, reason)| format!("{topic}: {reason}.")).collect();
    let remedy = format!(
        "Remove that cause; `ottla mirror status {name}` shows a config that was refused. Or give all copies their \
         own values of these configs, with `ottla mirror start {name} --config KEY=VALUE`."
    );
    Some(Finding::new(
        "mirror_cleanup_held",
        Severity::Warning,
        Subject::Broker(node),
        summary,
        evidence,
        remedy,
    ))
}

fn topic_finding(name: &str, state: &str, partitions: &[MirrorPartition]) -> Option<Finding> {
    let topic = &partitions[0].topic;
    let finding = |kind, severity, summary: String, evidence: Vec<String>, remedy: String| {
        let evidence = evidence.into_iter().take(LISTED_MAX).collect();
        Some(Finding::new(kind, severity, Subject::Topic(topic.to_string()), summary, evidence, remedy))
    };

    // The first condition that applies decides: a failed partition, an error of the copy, or the lag.
    let failures: Vec<_> = partitions
        .iter()
        .filter_map(|partition| Some((partition.partition, partition.failure.as_ref()?)))
        .collect();
    if !failures.is_empty() && state != mirrors::MirrorState::Stopping.name() {
        let summary =
            format!("The mirror {name} has stopped copying {topic}, and keeps the records that it has.");
        let evidence = failures
            .iter()
            .map(|(index, failure)| format!("Partition {index}: {}.", failure.reason))
            .collect();
        let is_skippable = failures.iter().all(|(_, failure)| failure.is_skippable);
        return finding(
            "mirror_failed",
            Severity::Critical,
            summary,
            evidence,
            ottla_reports::mirrors::remedy(name, topic, is_skippable),
        );
    }

    let errors: Vec<_> = partitions
        .iter()
        .filter_map(|partition| Some(format!("The reason: {}.", partition.error.as_ref()?)))
        .collect();
    if !errors.is_empty() {
        // The caller uses only the evidence of this finding.
        return finding(STALLED, Severity::Warning, String::new(), errors, String::new());
    }

    let seconds = lag_seconds(partitions).filter(|seconds| *seconds >= LAG_SECONDS_MAX)?;
    let evidence = format!("The copy last had all records of its source {} ago.", duration(seconds));
    if state == mirrors::MirrorState::Paused.name() {
        let remedy = format!(
            "Run `ottla mirror resume {name}` before the source's retention deletes the next records."
        );
        return finding(
            "mirror_paused",
            Severity::Notice,
            format!("The mirror topic {topic} is paused."),
            vec![evidence, "The retention and compaction that follow the source are on hold.".to_owned()],
            remedy,
        );
    }

    let lag = ottla_reports::mirrors::lag(partitions.iter())
        .map(|lag| format!("It lacks {}.", plural(lag, "record")));
    finding(
        "mirror_lagging",
        Severity::Warning,
        format!("The mirror topic {topic} is behind its source."),
        [evidence].into_iter().chain(lag).collect(),
        format!(
            "This is normal during the first copy. If the lag grows, raise the limit with `ottla mirror start {name} \
             --throttle BYTES`, or the source's quota for the mirror's user."
        ),
    )
}
