//! The periods that a broker's usage rows cover, and the queries for both
//! (docs/design/operations.md#usage-history).
//!
//! The service `usage` loads and saves this state. Without that service, it covers only the current run.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::{ConfigResourceType, MetadataImage};
use ottla_metadata::topic_name::USAGE;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{
    Finding, NodeUsage, SeenRun, Severity, Subject, USAGE_DAY_MS, UsageKey, UsageQuery, UsageReport,
    UsageRun, UsageSubject, UsageTimeline,
};
use tokio::sync::Notify;

use crate::monitor::Monitor;
use crate::result_size::{RESULT_SIZE_MAX, to_json};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum time between two observations of the brokers.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time by which the last save delays a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of days for which a broker without stored history keeps its rows.
const MEMORY_RETENTION_DAYS: i32 = 35;
/// Maximum number of own and seen runs in a timeline, which must fit into one record.
const RUNS_MAX: usize = 5000;
/// Upper bound in bytes of the JSON around the usage of one absent broker, or of its id among the omitted.
const NODE_OVERHEAD: usize = 16;

/// The timeline of this broker, and the link to the service that stores it.
#[derive(Default)]
pub struct UsageHistory {
    state: Mutex<State>,
    stop_requested: Notify,
    last_save_ended: Notify,
}

#[derive(Default)]
struct State {
    /// The timeline without the current run.
    timeline: UsageTimeline,
    is_loaded: bool,
    absent: Arc<BTreeMap<i32, NodeUsage>>,
    failure: Option<String>,
}

/// Returns `true` if this node keeps its usage in the topic.
#[must_use]
pub fn is_stored(sources: &Sources) -> bool {
    sources.config.node.roles.broker && sources.config.monitor.usage_retention_days > 0
}

/// Returns the Unix time in milliseconds before which usage expires, or `None` if the clock is not trusted.
#[must_use]
pub fn expiry_ms(sources: &Sources) -> Option<i64> {
    let days = match sources.config.monitor.usage_retention_days {
        0 => MEMORY_RETENTION_DAYS,
        days => days,
    };
    let now = sources.clock.check(sources.host.now()).trusted()?;
    Some(now.0 - i64::from(days) * USAGE_DAY_MS)
}

/// Starts `timeline` again if it was unreadable or has future times, and the clock is trusted. Returns `true`
/// if it did.
pub fn restart_if_invalid(sources: &Sources, timeline: &mut UsageTimeline) -> bool {
    let Some(now) = sources.clock.check(sources.host.now()).trusted() else { return false };

    let is_restarted = timeline.restart_if_in_future(now.0);
    if is_restarted {
        tracing::warn!("a usage timeline is unreadable or has future times; earlier periods are unknown");
    }
    is_restarted
}

impl UsageHistory {
    /// Returns the current rows and the timeline, whose last run is the current one, and complete. O(rows).
    pub fn current(&self, monitor: &Monitor, includes: &dyn Fn(&UsageKey) -> bool) -> NodeUsage {
        let sources = &monitor.sources;
        self.observe(sources);
        monitor.usage_table.collect(sources);

        // `load` adds the timeline after the rows, so this order never yields a run without its rows.
        let mut timeline = self.state().timeline.clone();
        timeline.runs.extend(current_run(sources));
        NodeUsage { timeline, rows: monitor.usage_table.rows(includes) }
    }

    /// Adds the usage of this broker's earlier runs. Only the first call has an effect, because later records
    /// contain the current run too.
    pub fn load(&self, monitor: &Monitor, stored: NodeUsage) {
        if self.state().is_loaded {
            return;
        }
        monitor.usage_table.add_stored(stored.rows);

        let mut state = self.state();
        let newer = std::mem::replace(&mut state.timeline, stored.timeline);
        state.timeline.seen.extend(newer.seen);
        expire(&mut state.timeline, newer.expired_before_ms);
        state.is_loaded = true;
    }

    /// Replaces the stored usage of the fenced and removed brokers for which this broker responds.
    pub fn set_absent(&self, absent: BTreeMap<i32, NodeUsage>) {
        self.state().absent = Arc::new(absent);
    }

    /// Sets or clears the lasting failure of the service.
    pub fn set_failure(&self, failure: Option<String>) {
        self.state().failure = failure;
    }

    /// Requests the last save before a shutdown, and waits for it, for at most two seconds.
    pub async fn stop(&self, sources: &Sources) {
        let has_services =
            sources.has_started.load(Ordering::Relaxed) && !sources.config.node.is_in_safe_mode;
        if !has_services || !is_stored(sources) {
            return;
        }

        self.stop_requested.notify_one();
        if tokio::time::timeout(STOP_TIMEOUT, self.last_save_ended.notified()).await.is_err() {
            tracing::info!("usage was not saved in time; its history will have a gap");
        }
    }

    /// Waits until [`Self::stop`] is called.
    pub async fn until_stop(&self) {
        self.stop_requested.notified().await;
    }

    /// Lets [`Self::stop`] return.
    pub fn end_last_save(&self) {
        self.last_save_ended.notify_one();
    }

    /// Observes the other brokers until the future is dropped.
    pub(crate) async fn run(&self, sources: &Sources) {
        loop {
            self.observe(sources);
            tokio::time::sleep(sources.config.monitor.interval.min(OBSERVATION_INTERVAL)).await;
        }
    }

    /// Errors: the viewer may not describe the cluster.
    pub(crate) fn report(
        &self,
        monitor: &Monitor,
        viewer: &Viewer<'_>,
        query: &UsageQuery,
    ) -> Result<UsageReport, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;

        let includes = |key: &UsageKey| query.selects(key);
        let problem = self.problem(&monitor.sources);
        let own = self.current(monitor, &includes);
        let now_ms = monitor.sources.host.now().wall.0;
        let mut report = UsageReport { now_ms, own, problem, ..UsageReport::default() };

        let absent = Arc::clone(&self.state().absent);
        for (node, stored) in absent.iter() {
            let rows = stored.rows.iter().filter(|row| includes(&row.key)).cloned().collect();
            report.absent.insert(*node, NodeUsage { timeline: stored.timeline.clone(), rows });
        }

        // The viewer's image may be older than the rows, and lack a topic that was just created.
        let image = monitor.sources.image();
        for usage in report.absent.values_mut().chain([&mut report.own]) {
            let row_count = usage.rows.len();
            usage.rows.retain(|row| is_visible(viewer, &row.key));
            report.has_hidden_rows |= usage.rows.len() < row_count;

            for row in &usage.rows {
                let UsageSubject::Traffic { topic, topic_id, .. } = &row.key.subject else { continue };
                let current_id = image.topics.by_name(topic).map(|current| current.id.to_string());
                if current_id.as_ref() != Some(topic_id) {
                    report.deleted_topic_ids.insert(topic_id.clone());
                }
            }
        }

        report.never_idle = never_idle_topics(&image);
        report.never_idle.retain(|topic, _| viewer.sees_topic(topic));

        omit_absent_beyond(&mut report, RESULT_SIZE_MAX);
        Ok(report)
    }

    pub(crate) fn findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        let Some(failure) = self.state().failure.clone() else { return Vec::new() };
        if viewer.check_cluster(AclOperation::Describe).is_err() {
            return Vec::new();
        }

        let node = sources.config.node.id;
        vec![Finding::new(
            "usage_not_saved",
            Severity::Notice,
            Subject::Broker(node.0),
            format!("Broker {node} cannot save who uses the topics."),
            vec![
                format!("The last attempt failed: {failure}."),
                "Counting continues, but a restart would leave a gap in the history.".to_owned(),
            ],
            format!("Start the brokers that `ottla topic describe {USAGE}` lists."),
        )]
    }

    fn problem(&self, sources: &Sources) -> Option<String> {
        let problem = if !sources.config.monitor.is_usage_enabled {
            "runs with ottla.usage.enable=false"
        } else if is_stored(sources) && !self.state().is_loaded {
            "has not loaded its history"
        } else if expiry_ms(sources).is_none() && !sources.clock.awaits_comparison() {
            "does not trust its clock"
        } else {
            return None;
        };
        Some(problem.to_owned())
    }

    /// Records the runs of the other unfenced brokers.
    fn observe(&self, sources: &Sources) {
        // While a node starts, its image shows the brokers of the past.
        if !sources.has_started.load(Ordering::Relaxed) {
            return;
        }

        let last_seen_ms = sources.host.now().wall.0;
        let image = sources.image();
        let mut state = self.state();
        restart_if_invalid(sources, &mut state.timeline);

        for broker in image.cluster.brokers.values() {
            if !broker.fenced && broker.id != sources.config.node.id {
                let seen = SeenRun { node: broker.id.0, is_ottla: broker.is_ottla(), last_seen_ms };
                state.timeline.seen.insert(broker.incarnation_id.to_string(), seen);
            }
        }
        expire(&mut state.timeline, expiry_ms(sources).unwrap_or(0));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the run of this process, or `None` if the broker is not registered.
fn current_run(sources: &Sources) -> Option<UsageRun> {
    let image = sources.image();
    let registration = image.cluster.broker(sources.config.node.id)?;

    // The monotonic clock starts with the node.
    let now = sources.host.now();
    let uptime_ms = Duration::from_nanos(now.mono.0).as_millis() as i64;
    Some(UsageRun {
        incarnation_id: registration.incarnation_id.to_string(),
        broker_epoch: Some(registration.epoch.0),
        previous_broker_epoch: sources.previous_broker_epoch,
        start_ms: now.wall.0 - uptime_ms,
        end_ms: now.wall.0,
        is_counting: sources.config.monitor.is_usage_enabled,
        is_complete: true,
    })
}

/// Removes the runs that ended before `expiry_ms`, and the oldest ones beyond [`RUNS_MAX`].
fn expire(timeline: &mut UsageTimeline, expiry_ms: i64) {
    let mut before_ms = timeline.expired_before_ms.max(expiry_ms);
    if timeline.runs.len() + timeline.seen.len() > RUNS_MAX {
        let mut ends: Vec<i64> = timeline.runs.iter().map(|run| run.end_ms).collect();
        ends.extend(timeline.seen.values().map(|seen| seen.last_seen_ms));
        ends.sort_unstable();
        before_ms = before_ms.max(ends[ends.len() - RUNS_MAX]);
    }

    timeline.runs.retain(|run| run.end_ms >= before_ms);
    timeline.seen.retain(|_, seen| seen.last_seen_ms >= before_ms);
    timeline.expired_before_ms = before_ms;
}

/// Returns the topics that may be needed although no request is counted for them, each with the reason.
fn never_idle_topics(image: &MetadataImage) -> BTreeMap<String, String> {
    let mut topics = BTreeMap::new();
    let mut add = |topic: &str, reason: &str| {
        topics.insert(topic.to_owned(), reason.to_owned());
    };

    for topic in image.topics.iter() {
        if topic.partitions.values().any(|partition| !partition.has_leader()) {
            add(&topic.name, "a partition has no leader, so its clients cannot be seen");
        }
    }

    let configs = &image.configs;
    for (topic, target) in configs.delay_targets() {
        add(topic, "it is a delay topic");
        add(target, "it is the target of a delay topic");
    }
    for (group, _) in configs.iter().filter(|(resource, _)| resource.kind == ConfigResourceType::Group) {
        if let Some(topic) = configs.dead_letter_topic(&group.name) {
            add(topic, "it is the dead-letter topic of a group");
        }
    }
    for topic in configs.mirror_topics().keys() {
        add(topic, "it is a mirror topic");
    }
    topics
}

/// Moves the absent brokers that would make `report` larger than `size_max` bytes to its omitted ones.
fn omit_absent_beyond(report: &mut UsageReport, size_max: usize) {
    let absent = std::mem::take(&mut report.absent);
    if absent.is_empty() {
        return;
    }

    let own_size = to_json(report, size_max).map_or(size_max, |json| json.len());
    let mut size_left = size_max.saturating_sub(own_size + absent.len() * NODE_OVERHEAD);
    for (node, usage) in absent {
        if let Ok(json) = to_json(&usage, size_left) {
            size_left -= json.len();
            report.absent.insert(node, usage);
        } else {
            report.omitted.insert(node);
        }
    }
}

fn is_visible(viewer: &Viewer<'_>, key: &UsageKey) -> bool {
    match key.subject.needed_right() {
        Some(right) => viewer.is_allowed(AclOperation::Describe, right.resource_type, right.name),
        None => key.subject == UsageSubject::Overflow,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_broker_that_does_not_fit_is_omitted() {
        let mut large = NodeUsage::default();
        large.timeline.seen.insert("x".repeat(1000), SeenRun { node: 1, is_ottla: true, last_seen_ms: 0 });
        let absent = [(2, large.clone()), (3, large), (4, NodeUsage::default())].into();
        let mut report = UsageReport { absent, ..UsageReport::default() };

        omit_absent_beyond(&mut report, 2000);

        assert!(to_json(&report, 2000).is_ok());
        assert_eq!(Vec::from_iter(report.absent.into_keys()), [2, 4]);
        assert_eq!(Vec::from_iter(report.omitted), [3]);
    }
}
