//! The readings of the source's configs, and the cleanup leases that they justify.
//!
//! The configs of a copy can be outdated: its mirror was paused or down, or an update was refused. So a
//! replica applies retention and compaction only under a *cleanup lease*. The fetcher renews that while the
//! copy's configs delete no more than those of the source, or than the mirror's overrides. Followers compact
//! their logs themselves, so they need leases too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::config::mirrors::MirrorState;
use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Entry, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::mirror::{MirrorAction, MirrorRequest};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::TopicId;

use super::call::Call;
use super::{Fetcher, Kind};
use crate::assignment::Assignment;
use crate::batches::Operation;
use crate::state::bounded;

const POLICY: &str = "cleanup.policy";
const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const DELETE_RETENTION_MS: &str = "delete.retention.ms";
const COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
const KEYS: [&str; 6] =
    [POLICY, RETENTION_MS, RETENTION_BYTES, DELETE_RETENTION_MS, COMPACTION_LAG_MS, DELAY_TARGET];

/// The bounds of the time between two readings.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// Time by which a lease outlasts that interval. The next reading must arrive within it.
const LEASE_MARGIN: Duration = Duration::from_secs(10);
/// Number of intervals after which a hold is reported. A shorter hold is normal, because a config that has
/// changed at the source takes a few intervals to reach the copy.
const REPORT_INTERVALS: u32 = 3;
/// Maximum number of topics in one request, and of leases in one call of the shards.
const BATCH_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Cleanup {
    topics: BTreeMap<TopicId, Topic>,
    /// The time of the next regular reading, or `None` before the first.
    next_round: Option<Monotonic>,
    /// The topics to read without waiting for `next_round`, because their replicas or configs have changed.
    due: BTreeSet<TopicId>,
    /// The topics that wait for a request, oldest first.
    queue: VecDeque<TopicId>,
    /// The leases that wait for a call of the shards.
    leases: Vec<Operation>,
}

#[derive(Debug, Default)]
struct Topic {
    /// This broker's replicas. There is at least one, and all have the same configs.
    replicas: Vec<Assignment>,
    /// Set while the topic is in [`Cleanup::queue`].
    is_queued: bool,
    /// The time since which it gets no lease, and the last reason.
    hold: Option<(Monotonic, String)>,
}

impl Cleanup {
    pub fn assign(&mut self, assignments: &[Assignment]) {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for assignment in assignments {
            by_topic.entry(assignment.id.topic_id).or_default().push(assignment.clone());
        }

        self.topics.retain(|id, _| by_topic.contains_key(id));
        for (id, replicas) in by_topic {
            let topic = self.topics.entry(id).or_default();
            if topic.replicas != replicas {
                topic.replicas = replicas;
                self.due.insert(id);
            }
        }
    }

    pub fn deadline(&self) -> Monotonic {
        self.next_round.unwrap_or(Monotonic::NEVER)
    }
}

impl Fetcher {
    /// Returns the names of the topics whose retention and compaction have been on hold for some time, each
    /// with the reason as a lowercase clause.
    pub fn cleanup_holds(&self, now: Monotonic) -> impl Iterator<Item = (&str, &str)> {
        let time_min = self.reading_interval() * REPORT_INTERVALS;
        self.cleanup.topics.values().filter_map(move |topic| {
            let (since, reason) = topic.hold.as_ref()?;
            (now.since(*since) >= time_min).then(|| (&*topic.replicas[0].topic, reason.as_str()))
        })
    }

    /// Starts the readings that are due, and passes the new leases to the shards.
    pub(super) fn renew_leases(&mut self, now: Now) {
        if self.cleanup.next_round.is_none_or(|at| at <= now.mono) {
            self.cleanup.next_round = Some(now.mono + self.reading_interval());
            self.cleanup.due.extend(self.cleanup.topics.keys());
        }

        for id in std::mem::take(&mut self.cleanup.due) {
            let Some(topic) = self.cleanup.topics.get_mut(&id) else { continue };
            let is_mirroring = topic.replicas[0].state == MirrorState::Mirroring;
            if is_mirroring && !topic.is_queued {
                topic.is_queued = true;
                self.cleanup.queue.push_back(id);
            }

            // The response cannot change these decisions, so they do not wait for a source that hangs.
            if !is_mirroring || !needs_source(&topic.replicas[0]) {
                self.decide_lease(id, Err("the topic is not being copied"), Duration::ZERO, now);
            }
        }
        self.maybe_read_configs(now);

        while !self.cleanup.leases.is_empty() {
            let rest_count = self.cleanup.leases.len().saturating_sub(BATCH_MAX);
            let leases = self.cleanup.leases.split_off(rest_count);
            self.send(Kind::Leases, Vec::new(), Call::Shard(leases), now);
        }
    }

    fn maybe_read_configs(&mut self, now: Now) {
        let mut kinds = self.in_flight.values().map(|call| &call.kind);
        if self.cleanup.queue.is_empty() || kinds.any(|kind| matches!(kind, Kind::Configs(_))) {
            return;
        }

        let mut ids = Vec::new();
        let mut resources = Vec::new();
        while ids.len() < BATCH_MAX
            && let Some(id) = self.cleanup.queue.pop_front()
        {
            let Some(topic) = self.cleanup.topics.get_mut(&id) else { continue };
            topic.is_queued = false;
            ids.push(id);
            resources.push(DescribeConfigsResource {
                resource_type: ConfigResourceType::Topic.id(),
                resource_name: topic.replicas[0].topic.to_string(),
                configuration_keys: Some(KEYS.map(str::to_owned).into()),
            });
        }

        if !ids.is_empty() {
            let request = DescribeConfigsRequest { resources, ..Default::default() };
            self.send(Kind::Configs(ids), Vec::new(), Call::Configs(request), now);
        }
    }

    /// Handles the result of a reading that has taken `elapsed`.
    pub(super) fn on_configs(
        &mut self,
        ids: &[TopicId],
        mut response: Result<&DescribeConfigsResponse, &str>,
        elapsed: Duration,
        now: Now,
    ) {
        if response.is_ok() && elapsed > LEASE_MARGIN {
            response = Err("its response is too late");
        }
        let results = response.iter().flat_map(|response| &response.results);
        let results = results.map(|result| (&*result.resource_name, result)).collect_map();

        for id in ids {
            let Some(topic) = self.cleanup.topics.get(id) else { continue };
            let copy = &topic.replicas[0];
            if copy.state != MirrorState::Mirroring {
                continue;
            }

            let entries = match response {
                Ok(_) => entries_of(results.get(&*copy.topic).copied()),
                Err(reason) => Err(reason),
            };
            let entries = entries.map_err(|reason| format!("the source's configs cannot be read: {reason}"));
            let entries = entries.as_ref().copied().map_err(String::as_str);

            for replica in &topic.replicas {
                let Some(partition) = self.partitions.get_mut(&replica.id) else { continue };
                match entries {
                    Ok(entries) => {
                        let retention_ms = tombstone_retention_ms(copy, entries);
                        partition.on_source_configs(retention_ms, has_delay_target(entries), now.mono);
                    }
                    Err(reason) => partition.on_source_configs_failed(reason, now),
                }
                self.changed.insert(replica.id);
            }
            self.decide_lease(*id, entries, elapsed, now);
        }
    }

    /// Renews or ends the leases of a topic. `source` has the source's configs of `age` ago, or the reason
    /// why they are unknown.
    fn decide_lease(&mut self, id: TopicId, source: Result<&[Entry], &str>, age: Duration, now: Now) {
        let lease_time = (self.reading_interval() + LEASE_MARGIN).saturating_sub(age);
        let Some(topic) = self.cleanup.topics.get_mut(&id) else { return };

        let keys = unconfirmed_keys(&topic.replicas[0], source.unwrap_or_default());
        let held_since = topic.hold.take().map_or(now.mono, |(since, _)| since);
        if !keys.is_empty() {
            let cause = match source {
                Ok([]) => "the source's user needs DescribeConfigs",
                Ok(_) => "the source keeps more than the copy would",
                Err(reason) => reason,
            };
            let reason = format!("the mirror cannot confirm {}, because {cause}", keys.join(" and "));
            topic.hold = Some((held_since, bounded(&reason)));
        }

        for replica in &topic.replicas {
            // A failed partition may have the last copy of its records, and its name may be another topic's.
            let is_stopped = self.partitions.get(&replica.id).is_some_and(|partition| !partition.is_active());
            let is_held = !keys.is_empty() || (is_stopped && needs_source(replica));
            let duration = if is_held { Duration::ZERO } else { lease_time };

            let action = MirrorAction::AllowCleanup { rules: replica.cleanup, duration };
            let request = MirrorRequest { partition: replica.id, leader_epoch: replica.leader_epoch, action };
            self.cleanup.leases.push(Operation { request, batches: Bytes::new(), reads_remote_batch: false });
        }
    }

    fn reading_interval(&self) -> Duration {
        self.settings.refresh_interval.clamp(INTERVAL_MIN, INTERVAL_MAX)
    }
}

/// Returns the configs of a topic, which are none if the source denies them. Errors: the reason.
fn entries_of(result: Option<&DescribeConfigsResult>) -> Result<&[Entry], &'static str> {
    let result = result.ok_or("the response lacks the topic")?;
    match ErrorCode(result.error_code) {
        ErrorCode::NONE => Ok(&result.configs),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => Ok(&[]),
        code => Err(code.name()),
    }
}

fn value_of<'a>(entries: &'a [Entry], key: &str) -> Option<&'a str> {
    entries.iter().find(|entry| entry.name == key)?.value.as_deref()
}

fn has_delay_target(entries: &[Entry]) -> bool {
    value_of(entries, DELAY_TARGET).is_some_and(|target| !target.trim().is_empty())
}

/// Returns a limit in a form that can be compared. A negative or unknown one keeps everything.
fn limit(value: Option<i64>) -> i64 {
    value.filter(|value| *value >= 0).unwrap_or(i64::MAX)
}

fn parse_limit(text: Option<&str>) -> i64 {
    limit(text.and_then(|text| text.trim().parse().ok()))
}

/// Returns the source's `delete.retention.ms` if its topic is compacted. If the source hides its configs, the
/// copy's value applies, which can only fail a partition that an audit would let continue.
fn tombstone_retention_ms(copy: &Assignment, source: &[Entry]) -> Option<i64> {
    match value_of(source, POLICY) {
        Some(policy) => {
            policy.contains("compact").then(|| parse_limit(value_of(source, DELETE_RETENTION_MS)))
        }
        None => copy.cleanup.tombstone_retention_ms(),
    }
}

/// Returns `true` unless the mirror's overrides alone justify all that the copy deletes.
fn needs_source(copy: &Assignment) -> bool {
    !unconfirmed_keys(copy, &[]).is_empty()
}

/// Returns the configs by which the copy would delete more than the mirror's overrides allow, or where it has
/// none, the source's configs.
fn unconfirmed_keys(copy: &Assignment, source: &[Entry]) -> Vec<&'static str> {
    let wanted = |key: &str| copy.overrides.get(key).map(String::as_str).or_else(|| value_of(source, key));
    let own = copy.cleanup;
    let deletes = own.policy.delete && (own.retention_ms >= 0 || own.retention_bytes >= 0);
    let compacts = own.policy.compact;

    let mut keys = Vec::new();
    let policy = wanted(POLICY).unwrap_or_default();
    if (deletes && !policy.contains("delete")) || (compacts && !policy.contains("compact")) {
        keys.push(POLICY);
    }

    for (key, applies, value) in [
        (RETENTION_MS, deletes, own.retention_ms),
        (RETENTION_BYTES, deletes, own.retention_bytes),
        (DELETE_RETENTION_MS, compacts, own.delete_retention_ms),
        (COMPACTION_LAG_MS, compacts, own.min_compaction_lag_ms),
    ] {
        if applies && limit(Some(value)) < parse_limit(wanted(key)) {
            keys.push(key);
        }
    }
    keys
}
