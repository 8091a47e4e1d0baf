//! The sample, the query, the metrics and the findings of the queues that this broker leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker::shard::SharePartitionStatus;
use ottla_metadata::config::flows::{self, FLOW_USER, Flow, FlowUser, MissingRight};
use ottla_metadata::config::tables;
use ottla_metadata::config::{AuthorizerConfig, DEAD_LETTER_COPY, queues};
use ottla_metadata::image::{ConfigMap, ConfigResource, ConfigResourceType, MetadataImage};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::TopicId;
use ottla_reports::format::{duration, plural, shell_word};
use ottla_reports::report::{
    DelayReport, Finding, InFlightReport, QueuesQuery, QueuesReport, Severity, Subject,
};

use crate::Monitor;
use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Maximum time between two samples. Records are in flight only briefly.
pub(crate) const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Maximum time to wait for a shard.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time by which a release is late before that is reported, in milliseconds.
const LATE_MS: i64 = 30_000;
/// Maximum number of findings of one kind, and of the items that one lists.
const FINDINGS_MAX: usize = 50;
const LISTED_MAX: usize = 5;

/// The latest state of this broker's queues.
#[derive(Default)]
pub(crate) struct QueueState {
    in_flight: Mutex<Arc<[InFlightReport]>>,
    delays: Mutex<Arc<[DelayReport]>>,
}

impl Monitor {
    /// Replaces the state of the partitions of delay topics that this broker leads, in the order of their
    /// ids.
    pub fn set_delays(&self, reports: Vec<DelayReport>) {
        *self.queues.delays.lock().unwrap_or_else(PoisonError::into_inner) = reports.into();
    }
}

fn latest<T>(list: &Mutex<Arc<[T]>>) -> Arc<[T]> {
    Arc::clone(&list.lock().unwrap_or_else(PoisonError::into_inner))
}

impl QueueState {
    pub async fn sample(&self, sources: &Sources) {
        let image = sources.image();
        let has_share_groups = image.topics.by_name(ottla_metadata::topic_name::SHARE_GROUP_STATE).is_some();
        let shards: Vec<usize> = if has_share_groups { sources.data_shards().collect() } else { Vec::new() };
        let statuses = join_all(shards.iter().map(|&shard| read_shard(sources, shard))).await.concat();
        let dropped = join_all(shards.iter().map(|&shard| read_dropped(sources, shard))).await.concat();

        let mut sums = BTreeMap::new();
        for SharePartitionStatus { key: (id, group), counts, dead_letter_failure } in statuses {
            if counts != Default::default()
                && let Some(sum) = sum_of(&mut sums, &image, &group, id.topic_id)
            {
                sum.acquired_count += counts.acquired;
                sum.backing_off_count += counts.backing_off;
                sum.archiving_count += counts.archiving;
                sum.dead_letter_error = dead_letter_failure.or(sum.dead_letter_error.take());
            }
        }
        for (group, topic_id, count) in dropped {
            if let Some(sum) = sum_of(&mut sums, &image, &group, topic_id) {
                sum.dropped_count += count;
            }
        }

        *self.in_flight.lock().unwrap_or_else(PoisonError::into_inner) = sums.into_values().collect();
    }

    pub fn report(&self, viewer: &Viewer<'_>, query: &QueuesQuery) -> QueuesReport {
        let groups: BTreeSet<&str> = query.groups.iter().map(String::as_str).collect_set();
        let is_shown = |report: &&InFlightReport| groups.contains(&*report.group) && sees(viewer, report);
        QueuesReport {
            in_flight: latest(&self.in_flight).iter().filter(is_shown).cloned().collect(),
            delays: latest(&self.delays)
                .iter()
                .filter(|report| sees_delay(viewer, report))
                .cloned()
                .collect(),
        }
    }

    pub fn write_metrics(&self, monitor: &Monitor, out: &mut Writer) {
        let now = monitor.sources.host.now().wall.0;
        for of_topic in latest(&self.delays).chunk_by(|a, b| a.topic == b.topic) {
            let labels: [&dyn std::fmt::Display; 1] = [&of_topic[0].topic];
            if let Some(pending) = of_topic.iter().map(|report| report.pending_count).sum::<Option<u64>>() {
                out.add(Metric::DelayPendingRecords, &labels, pending);
            }
            out.add(
                Metric::DelayReleasedRecords,
                &labels,
                of_topic.iter().map(|report| report.released_count).sum::<u64>(),
            );
            out.add(Metric::DelayLateSeconds, &labels, late_ms(of_topic, now) as f64 / 1e3);
        }
    }

    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        let in_flight = latest(&self.in_flight);
        let delays = latest(&self.delays);
        let now = monitor.sources.host.now().wall.0;

        let dead_letters = in_flight
            .iter()
            .filter(|report| sees(viewer, report))
            .filter_map(|report| blocked_dead_letters(report, &viewer.image));
        let topics =
            delays.chunk_by(|a, b| a.topic == b.topic).filter(|of_topic| sees_delay(viewer, &of_topic[0]));
        let delays = topics.filter_map(|of_topic| {
            unreadable_checkpoints(of_topic).or_else(|| delay_finding(of_topic, &viewer.image, now))
        });

        dead_letters
            .take(FINDINGS_MAX)
            .chain(delays.take(FINDINGS_MAX))
            .chain(flows_without_user(monitor, viewer))
            .chain(ignored_by_kafka(viewer))
            .collect()
    }
}

/// Returns the report of a group in a topic, or `None` if the topic is deleted.
fn sum_of<'a>(
    sums: &'a mut BTreeMap<(Arc<str>, TopicId), InFlightReport>,
    image: &MetadataImage,
    group: &Arc<str>,
    topic_id: TopicId,
) -> Option<&'a mut InFlightReport> {
    let topic = image.topics.by_id(topic_id)?;
    let empty =
        || InFlightReport { group: group.to_string(), topic: topic.name.to_string(), ..Default::default() };
    Some(sums.entry((Arc::clone(group), topic_id)).or_insert_with(empty))
}

async fn read_dropped(sources: &Sources, shard: usize) -> Vec<(Arc<str>, TopicId, u64)> {
    let counts = sources.read_shard(shard, |shard, _| shard.dropped_records());
    tokio::time::timeout(SHARD_TIMEOUT, counts).await.ok().flatten().unwrap_or_default()
}

async fn read_shard(sources: &Sources, shard: usize) -> Vec<SharePartitionStatus> {
    let mut all = Vec::<SharePartitionStatus>::new();
    loop {
        let after = all.last().map(|last| last.key.clone());
        let page = sources.read_shard(shard, move |shard, _| shard.share_partitions(after.as_ref()));
        match tokio::time::timeout(SHARD_TIMEOUT, page).await {
            Ok(Some(page)) if !page.is_empty() => all.extend(page),
            _ => return all,
        }
    }
}

fn sees(viewer: &Viewer<'_>, report: &InFlightReport) -> bool {
    viewer.sees_group(&report.group) && viewer.sees_topic(&report.topic)
}

fn sees_delay(viewer: &Viewer<'_>, report: &DelayReport) -> bool {
    viewer.sees_topic(&report.topic) && viewer.sees_topic(&report.target)
}

/// Returns the time by which the first pending record is late, in milliseconds.
fn late_ms(partitions: &[DelayReport], now: i64) -> i64 {
    partitions
        .iter()
        .filter_map(|report| report.next_due_at)
        .min()
        .map_or(0, |due| now.saturating_sub(due).max(0))
}

fn blocked_dead_letters(report: &InFlightReport, image: &MetadataImage) -> Option<Finding> {
    let error = report.dead_letter_error.as_ref()?;
    let topic = image.configs.dead_letter_topic(&report.group)?;

    let user = image.configs.get(&ConfigResource::group(&report.group)).and_then(FlowUser::in_configs);
    let lacks_right = error.contains(&MissingRight::Write(topic).to_string());
    let correction = match user {
        Some(user) if lacks_right => {
            let principal = shell_word(&format!("User:{}", user.name)).unwrap_or_else(|| "USER".to_owned());
            let topic = shell_word(topic).unwrap_or_else(|| "TOPIC".to_owned());
            format!(
                "Restore the user's right with `ottla acl add {principal} --operation write --topic {topic}`"
            )
        }
        _ => "Correct the dead-letter topic".to_owned(),
    };

    let group = crate::groups::quote(&report.group);
    let topic = crate::groups::quote(topic);
    Some(Finding::new(
        "dead_letters_blocked",
        Severity::Warning,
        Subject::Group(report.group.clone()),
        format!(
            "Group {group} cannot write to its dead-letter topic {topic}, and stops when its window is full."
        ),
        vec![
            format!("The last attempt failed, because {}.", error.trim_end_matches('.')),
            format!(
                "That holds back {} of topic {}.",
                plural(report.archiving_count, "record"),
                report.topic
            ),
        ],
        format!(
            "{correction}, or name another topic with `ottla group alter {} --set \
             errors.deadletterqueue.topic.name=TOPIC`. No record is lost meanwhile, and the workers are not the \
             cause.",
            crate::groups::group_word(&report.group)
        ),
    ))
}

/// Returns `true` if the dead letters of `group` should have copies, but their user may not read `source`.
pub(crate) fn is_copy_denied(
    config: &AuthorizerConfig,
    image: &MetadataImage,
    group: &str,
    source: &str,
) -> bool {
    let Some(target) = image.configs.dead_letter_topic(group) else { return false };
    let Some(configs) = image.configs.get(&ConfigResource::group(group)) else { return false };
    let Some(user) = FlowUser::in_configs(configs) else { return false };

    let wants_copy =
        configs.get(DEAD_LETTER_COPY).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    wants_copy
        && user.authorize(Flow::Topic { source, target }, config, image) == Err(MissingRight::Read(source))
}

pub(crate) fn dead_letters_without_copies(group: &str, topic: &str) -> Finding {
    Finding::new(
        "dead_letters_without_copies",
        Severity::Warning,
        Subject::Group(group.to_owned()),
        format!(
            "The dead letters of group {} get no copies of the records of {topic}.",
            crate::groups::quote(group)
        ),
        vec![format!("The user in the group's {FLOW_USER} may not read that topic.")],
        format!(
            "If the readers of the dead-letter topic may see these records, allow that user to read {topic}. \
             Otherwise run `ottla group alter {} --set {DEAD_LETTER_COPY}=false`.",
            crate::groups::group_word(group)
        ),
    )
}

fn unreadable_checkpoints(partitions: &[DelayReport]) -> Option<Finding> {
    let unreadable = partitions.iter().filter(|report| report.has_unreadable_checkpoint);
    let indexes: Vec<_> = unreadable.map(|report| report.partition.to_string()).collect();
    if indexes.is_empty() {
        return None;
    }

    let topic = &partitions[0].topic;
    let group = format!("{}{topic}", queues::DELAY_ID_PREFIX);
    Some(Finding::new(
        "delay_checkpoint_unreadable",
        Severity::Warning,
        Subject::Topic(topic.clone()),
        format!("The delay topic {topic} has stopped, because it is unknown which records it has released."),
        vec![format!(
            "The group {group} has no readable checkpoint for {}. A reset, a consumer or a newer version has \
             overwritten it.",
            plural(indexes.len() as u64, "partition")
        )],
        format!(
            "After a downgrade, return to the newer version. Otherwise run `ottla group delete-offsets {group} \
             --topic {topic}:{}`. No record is lost, but the released records that the delay topic still has \
             are released again.",
            indexes.join(",")
        ),
    ))
}

/// Returns the finding for the first problem that a partition of one delay topic has. `partitions` is not
/// empty. Lateness comes last, because it is reported only if no cause is known.
fn delay_finding(partitions: &[DelayReport], image: &MetadataImage, now: i64) -> Option<Finding> {
    let DelayReport { topic, target, .. } = &partitions[0];
    let finding = |kind, summary: String, evidence, remedy: String| {
        Some(Finding::new(kind, Severity::Warning, Subject::Topic(topic.clone()), summary, evidence, remedy))
    };

    let errors = partitions.iter().filter_map(|partition| partition.error.as_deref()).collect_set();
    if !errors.is_empty() {
        return finding(
            "delay_blocked",
            format!("The delay topic {topic} cannot release its records to {target}."),
            errors.into_iter().take(LISTED_MAX).map(|error| format!("The reason: {error}.")).collect(),
            "Remove that cause; the records wait meanwhile. The target needs a leader, enough in-sync replicas, and a \
             max.message.bytes that fits every pending record. The nodes' user needs the rights to read and \
             delete in the delay topic, and to write to both topics."
                .to_owned(),
        );
    }

    if partitions.iter().any(|partition| partition.is_throttled) {
        let resource = ConfigResource { kind: ConfigResourceType::Topic, name: topic.as_str().into() };
        let user = FlowUser::of(&image.configs, &resource).and_then(|user| shell_word(&user.name));
        let user = user.as_deref().unwrap_or("USER");

        return finding(
            "delay_throttled",
            format!("The delay topic {topic} releases its records late, because of a quota."),
            vec!["Its copies, without compression, exceed the produce quota of the user who has linked the topics.".to_owned()],
            format!(
                "Raise that quota, or give the releases their own with `ottla quota set --user {user} --client {} \
                 --produce RATE`.",
                queues::DELAY_CLIENT_ID
            ),
        );
    }

    if partitions.iter().any(|partition| partition.has_refused_records) {
        return finding(
            "delay_refused",
            format!("The topic {target} would reject records of its delay topic {topic} that are due."),
            vec!["They exceed its max.message.bytes, or have no key although it is compacted. Other records are released.".to_owned()],
            format!("Change that with `ottla topic alter {target} --set KEY=VALUE`. They are tried again after 10 seconds, and then after twice as long each time, up to 43 minutes."),
        );
    }

    let stranded: Vec<_> = partitions.iter().filter_map(stranded_evidence).take(LISTED_MAX).collect();
    if !stranded.is_empty() {
        return finding(
            "delay_stranded",
            format!(
                "The delay topic {topic} has records that are too large to be released, and cannot free its space."
            ),
            stranded,
            format!(
                "They were stored before it became a delay topic; other records are released. Read them with \
                 `ottla consume`, and send them again in a smaller form. Then run `ottla topic \
                 delete-records {topic}:PARTITION --before-offset OFFSET`. That deletes all earlier records \
                 too, so wait until those are released."
            ),
        );
    }

    let late_ms = late_ms(partitions, now);
    if late_ms < LATE_MS {
        return None;
    }
    finding(
        "delay_late",
        format!("The delay topic {topic} releases its records late."),
        vec![format!("The first pending record was due {} ago.", duration(late_ms as f64 / 1e3))],
        "This ends once the backlog is released. If it recurs, add partitions to both topics, or raise \
         `ottla.delay.cache.bytes`. A default client quota also limits the client `ottla-delay`."
            .to_owned(),
    )
}

/// Finds the dead-letter topics, delay targets and tables that have no user, although the cluster has an
/// authorizer.
fn flows_without_user(monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
    if !monitor.sources.config.authorizer.is_enabled {
        return Vec::new();
    }
    let resources = viewer.image.configs.iter();
    let findings = resources.filter_map(|(resource, configs)| flow_without_user(resource, configs, viewer));
    findings.take(FINDINGS_MAX).collect()
}

fn flow_without_user(resource: &ConfigResource, configs: &ConfigMap, viewer: &Viewer<'_>) -> Option<Finding> {
    let key = flows::key_with_user(resource.kind, configs)?;
    if FlowUser::in_configs(configs).is_some() {
        return None;
    }

    let name = &*resource.name;
    let (kind, subject) = match resource.kind {
        ConfigResourceType::Topic if viewer.sees_topic(name) => ("topic", Subject::Topic(name.to_owned())),
        ConfigResourceType::Group if viewer.sees_group(name) => ("group", Subject::Group(name.to_owned())),
        _ => return None,
    };

    let word = crate::groups::group_word(name);
    let destination;
    let remedy;
    if key == tables::MODE {
        destination = "its table".to_owned();
        remedy = format!(
            "Start the table again as the user whose rights should apply: `ottla table start {word}`."
        );
    } else {
        let target = configs.get(key)?.trim();
        if !viewer.sees_topic(target) {
            return None;
        }
        destination = crate::groups::quote(target);
        remedy = format!(
            "If that topic is the right one, name it again as the user whose rights should apply: `ottla {kind} \
             alter {word} --set {key}=TOPIC`."
        );
    }

    let records = format!("The records of {kind} {}", crate::groups::quote(name));
    let summary;
    let evidence;
    if configs.get(FLOW_USER).is_some_and(|user| &**user == flows::NO_FLOW_USER) {
        summary =
            format!("{records} are copied to {destination} without the ACLs and the quota of any user.");
        evidence = format!("A super user has set {FLOW_USER}={}.", flows::NO_FLOW_USER);
    } else {
        summary =
            format!("{records} are not copied to {destination}, because no user's rights apply to that.");
        evidence =
            format!("Its {key} was set without an authorizer, by Apache Kafka, or by an older version.");
    }
    Some(Finding::new("flow_without_user", Severity::Warning, subject, summary, vec![evidence], remedy))
}

fn stranded_evidence(report: &DelayReport) -> Option<String> {
    let stranded = report.stranded?;
    Some(format!(
        "Partition {} has {} of them, from the offset {} and before the offset {}.",
        report.partition, stranded.count, stranded.first_offset, stranded.end_offset
    ))
}

/// Finds a broker that runs Apache Kafka, and has joined after a queue feature was turned on.
fn ignored_by_kafka(viewer: &Viewer<'_>) -> Option<Finding> {
    let broker = viewer.image.cluster.unfenced_brokers().find(|broker| !broker.is_ottla())?.id;

    let visible = viewer.image.configs.iter().filter(|(resource, _)| match resource.kind {
        ConfigResourceType::Topic => viewer.sees_topic(&resource.name),
        _ => viewer.sees_group(&resource.name),
    });
    let configs = visible.flat_map(|(resource, configs)| {
        let used = configs.iter().filter(|(key, value)| queues::needs_ottla(resource.kind, key, value));
        let kind = if resource.kind == ConfigResourceType::Topic { "Topic" } else { "Group" };
        used.map(move |(key, _)| format!("{kind} {} has {key}.", crate::groups::quote(&resource.name)))
    });
    let evidence: Vec<_> = configs.take(LISTED_MAX).collect();
    if evidence.is_empty() {
        return None;
    }

    Some(Finding::new(
        "queue_configs_ignored",
        Severity::Critical,
        Subject::Broker(broker.0),
        format!(
            "Broker {broker} runs Apache Kafka, which ignores delays, conditions, order, expiry, backoff, schemas, mirrors and tables."
        ),
        evidence,
        "Run Ottla on that broker, or remove these configs. `ottla migrate status` lists them all.",
    ))
}
