//! Queues as the command line and the console show them: a queue is a share group's view of its topics.

mod dead_letters;
mod moved_keys;
mod readers;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_client::{
    Admin, Client, ConfigResource, Error, IsolationLevel, Offset, OffsetSpec, RecordReader, ShareGroupOffset,
    TopicPartition,
};
use ottla_metadata::config::queues::{
    BACKOFF_MODE, DELAY_SOURCE, SHARE_EXPIRED, SHARE_ORDERING, topic_names,
};
use ottla_metadata::config::{DEAD_LETTER_TOPIC, mirrors};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use serde::Serialize;
use tokio::time::timeout;

pub use self::dead_letters::{
    DeadLetter, DeadLetterError, DeadLetters, RedriveOptions, Redriven, broker_configs,
    check_dead_letter_topic, dead_letter_prefix,
};
use self::dead_letters::{EXACT_COUNT_MAX, EXACT_COUNT_TIMEOUT};
pub use self::moved_keys::Growth;
pub use self::readers::readers_by_topic;
use crate::report::{DelayReport, GroupQuery, InFlightReport, PartitionLag, QueuesQuery};
use crate::{Cluster, QueryError, Unavailable};

/// Share groups, and the delay topics of the cluster.
#[derive(Debug, Default, Serialize)]
pub struct Queues {
    /// The requested groups.
    pub queues: Vec<Queue>,
    /// All delay topics that the user may describe, by name.
    pub delay_topics: Vec<DelayTopic>,
    /// The brokers whose part of the numbers is missing.
    pub unavailable: Vec<Unavailable>,
}

/// One share group. A number is `None` if it is unknown.
#[derive(Debug, Default, Serialize)]
pub struct Queue {
    /// The group id.
    pub group: String,
    /// The topics that it reads.
    pub topics: Vec<String>,
    /// Number of members.
    pub workers: usize,
    /// Number of records that wait for a worker, or for an earlier record of their key.
    pub ready: Option<u64>,
    /// Number of records that workers hold.
    pub in_flight: Option<u64>,
    /// Number of records that wait for a retry.
    pub backing_off: Option<u64>,
    /// Number of records in the delay topics of its topics.
    pub delayed: Option<u64>,
    /// Number of records in its dead-letter topic that were not sent back, or that wait to be written there.
    /// `None` without such a topic.
    pub dead: Option<u64>,
    /// Number of records that were given up without a dead letter. Each broker counts from its start.
    pub dropped: Option<u64>,
    /// Age of the oldest record that is not complete.
    pub oldest_seconds: Option<f64>,
    /// Its dead-letter topic.
    pub dead_letter_topic: Option<String>,
    /// Its delivery limit, and the configs that turn queue features on.
    pub configs: BTreeMap<String, String>,
    /// The reasons why it is stuck, or why numbers are unknown.
    pub problems: Vec<String>,
}

/// The sum over the partitions of one delay topic.
#[derive(Debug, Default, Serialize)]
pub struct DelayTopic {
    /// Its name.
    pub topic: String,
    /// The topic that receives its records.
    pub target: String,
    /// Number of records that are not released yet, or `None` if it is unknown.
    pub pending: Option<u64>,
    /// The first due time of those, as Unix time in milliseconds.
    pub next_due_at: Option<i64>,
    /// The reason why records are not released.
    pub problem: Option<String>,
}

/// Returns the sorted ids of the share groups.
pub async fn ids(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let groups = cluster.admin().list_groups().await?.into_iter();
    let ids = groups
        .filter(|group| group.group_type.eq_ignore_ascii_case("share"))
        .map(|group| group.id)
        .collect_set();
    Ok(ids.into_iter().collect())
}

/// Loads the share groups `ids`, and all delay topics. A group that cannot be described has a problem.
/// `reader` decodes dead letters, to count them.
pub async fn load(cluster: &Cluster, ids: &[String], reader: RecordReader) -> Result<Queues, QueryError> {
    let reports = cluster.query_all(&QueuesQuery { groups: ids.to_vec() }).await?;
    let is_complete = reports.unavailable.is_empty();
    let (in_flight, delays): (Vec<_>, Vec<_>) =
        reports.results.into_iter().map(|(_, report)| (report.in_flight, report.delays)).unzip();
    let in_flight = in_flight.concat();
    let delay_topics = delay_topics(delays.concat(), is_complete);

    // The groups are loaded 16 at a time, since each takes several requests.
    let mut queues = Vec::new();
    for page in ids.chunks(16) {
        let load = async |id: &String| {
            let mut queue = Queue { group: id.clone(), ..Queue::default() };
            let own: Vec<_> = in_flight.iter().filter(|report| report.group == *id).collect();
            if let Err(error) = queue.fill(cluster, is_complete.then_some(&own), &delay_topics).await {
                queue.problems.push(error.to_string());
            }
            queue
        };
        queues.extend(join_all(page.iter().map(load)).await);
    }

    // So far, `dead` counts offsets, including transaction markers. Reading the topics corrects that. After a
    // timeout, the remaining queues keep their counts of offsets.
    let correction = Box::pin(subtract_markers(cluster.client(), &mut queues, reader));
    let _ = timeout(EXACT_COUNT_TIMEOUT, correction).await;
    Ok(Queues { queues, delay_topics, unavailable: reports.unavailable })
}

/// Subtracts the offsets without a record from [`Queue::dead`]. One topic at a time bounds the memory.
async fn subtract_markers(client: &Client, queues: &mut [Queue], reader: RecordReader) {
    for queue in queues {
        if let Some(topic) = &queue.dead_letter_topic
            && let Some(dead @ 1..=EXACT_COUNT_MAX) = queue.dead
            && let Ok(letters) = DeadLetters::of_topic(client, &queue.group, topic).await
        {
            let letters = letters.with_reader(reader.clone());
            let marker_count = letters.count() - letters.record_count().await;
            queue.dead = Some(dead.saturating_sub(marker_count));
        }
    }
}

/// Returns `true` if a delay topic of one of `targets` is a mirror's copy, whose records no broker counts.
async fn has_mirrored_delay_topic(admin: &Admin, targets: &[String]) -> Result<bool, Error> {
    let targets: Vec<&str> = targets.iter().map(String::as_str).collect();
    let lists = admin.describe_topic_config(&targets, DELAY_SOURCE).await?;
    let sources: Vec<&str> = lists.values().map(String::as_str).flat_map(topic_names).collect();
    if sources.is_empty() {
        return Ok(false);
    }

    let names = admin.describe_topic_config(&sources, mirrors::NAME).await?;
    Ok(names.values().any(|name| !name.is_empty()))
}

/// Sums the reports of `partitions` by topic. `is_complete` is `false` if a broker has not responded.
fn delay_topics(mut partitions: Vec<DelayReport>, is_complete: bool) -> Vec<DelayTopic> {
    partitions.sort_by(|a, b| a.topic.cmp(&b.topic));
    let sum = |partitions: &[DelayReport]| {
        let pending: Option<u64> = partitions.iter().map(|partition| partition.pending_count).sum();
        DelayTopic {
            topic: partitions[0].topic.clone(),
            target: partitions[0].target.clone(),
            pending: if is_complete { pending } else { None },
            next_due_at: partitions.iter().filter_map(|partition| partition.next_due_at).min(),
            problem: delay_problem(partitions),
        }
    };
    partitions.chunk_by(|a, b| a.topic == b.topic).map(sum).collect()
}

/// Returns the reason why the records of a delay topic with these `partitions` are not released.
fn delay_problem(partitions: &[DelayReport]) -> Option<String> {
    if let Some(error) = partitions.iter().find_map(|partition| partition.error.clone()) {
        return Some(error);
    }
    if partitions.iter().any(|partition| partition.stranded.is_some()) {
        return Some("some records are too large to be released: see `ottla diagnose`".to_owned());
    }
    if partitions.iter().any(|partition| partition.has_refused_records) {
        return Some("the target would reject some records: see `ottla diagnose`".to_owned());
    }
    None
}

/// Returns the total lag in `offsets`, without the partitions in which only a transaction marker remains.
/// Only the monitor's `sample` shows that, and it applies if neither the lag nor the log has changed since.
async fn total_lag(
    cluster: &Cluster,
    mut offsets: BTreeMap<TopicPartition, ShareGroupOffset>,
    sample: &[PartitionLag],
) -> Option<u64> {
    // Find the partitions in which the coordinator reports a lag of one offset, but the sample no record.
    let end_after_marker = |sampled: &PartitionLag| {
        let partition = TopicPartition::new(sampled.topic.as_str(), sampled.partition);
        let end = sampled.end_offset?;
        // More offsets may include aborted records, which the sample ignores and a share group may deliver.
        let is_marker = end.saturating_sub(sampled.offset?) == 1 && offsets.get(&partition)?.lag? == 1;
        is_marker.then_some((partition, Offset(end)))
    };
    let ends =
        sample.iter().filter(|sampled| sampled.lag == Some(0)).filter_map(end_after_marker).collect_map();

    // The sample may be seconds old, so it counts only if the partition still ends where it did then.
    let wanted: Vec<_> = ends.keys().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    for (partition, listed) in cluster.admin().list_offsets(&wanted, IsolationLevel::ReadUncommitted).await {
        if listed.is_ok_and(|latest| latest.offset.as_ref() == ends.get(&partition)) {
            offsets.remove(&partition);
        }
    }

    offsets.values().map(|offset| u64::try_from(offset.lag?).ok()).sum()
}

impl Queue {
    /// Fills in the fields of a queue that has only its `group`. `in_flight` has the brokers' reports about
    /// this group, or is `None` if a broker has not responded. After an error, the fields that are set
    /// remain.
    async fn fill(
        &mut self,
        cluster: &Cluster,
        in_flight: Option<&[&InFlightReport]>,
        delay_topics: &[DelayTopic],
    ) -> Result<(), Error> {
        let admin = cluster.admin();
        let described = admin.describe_group(&self.group).await?;
        let offsets = admin.list_share_group_offsets(&self.group).await?;
        let assigned = described.members.iter().flat_map(|member| &member.assignment);
        let topics =
            offsets.keys().chain(assigned).map(|partition| partition.topic.to_string()).collect_set();

        let sum = |count: fn(&InFlightReport) -> u64| {
            Some(in_flight?.iter().map(|report| count(report)).sum::<u64>())
        };
        let acquired = sum(|report| report.acquired_count);
        let backing_off = sum(|report| report.backing_off_count);
        let archiving = sum(|report| report.archiving_count);

        // The lag counts every record that is not complete. The ready ones are those that are not in flight.
        let report = cluster.query(described.coordinator, &GroupQuery { id: self.group.clone() }).await;
        let report = report.ok().flatten().unwrap_or_default();
        let lag = total_lag(cluster, offsets, &report.partitions).await;
        self.ready = match (lag, acquired, backing_off, archiving) {
            (Some(lag), Some(acquired), Some(backing_off), Some(archiving)) => {
                Some(lag.saturating_sub(acquired + backing_off + archiving))
            }
            _ => None,
        };
        self.in_flight = acquired;
        self.dropped = sum(|report| report.dropped_count);
        self.backing_off = backing_off;
        self.workers = described.members.len();

        let delayed = delay_topics.iter().filter(|delay_topic| topics.contains(&delay_topic.target));
        self.delayed = in_flight.and(delayed.map(|delay_topic| delay_topic.pending).sum());

        let failure = in_flight.into_iter().flatten().find_map(|report| report.dead_letter_error.as_ref());
        self.problems.extend(failure.map(|error| format!("cannot write to the dead-letter topic: {error}")));

        // No broker counts the records of a mirrored delay topic. So the sum is unknown if there is one, or
        // if that cannot be checked.
        self.topics = topics.into_iter().collect();
        if has_mirrored_delay_topic(&admin, &self.topics).await.unwrap_or(true) {
            self.delayed = None;
        }

        self.oldest_seconds = if lag == Some(0) { Some(0.0) } else { report.summary.lag_seconds };

        // A user who may not describe the group's configs still gets the numbers above.
        let configs = match admin.describe_configs(&ConfigResource::Group(self.group.clone())).await {
            Err(error) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => return Ok(()),
            result => result?,
        };
        for (name, value) in configs.into_iter().filter_map(|entry| Some((entry.name, entry.value?))) {
            if name == DEAD_LETTER_TOPIC {
                self.dead_letter_topic = Some(value).filter(|topic| !topic.is_empty());
            } else if [BACKOFF_MODE, SHARE_EXPIRED, SHARE_ORDERING, "share.delivery.count.limit"]
                .contains(&&*name)
            {
                self.configs.insert(name, value);
            }
        }

        // A dead-letter topic that does not exist has no letters. Records that wait to be written to it count
        // too.
        let stored = match &self.dead_letter_topic {
            Some(topic) => match DeadLetters::of_topic(cluster.client(), &self.group, topic).await {
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Some(0),
                result => result.ok().map(|letters| letters.count()),
            },
            None => None,
        };
        self.dead = stored.zip(archiving).map(|(stored, archiving)| stored + archiving);
        Ok(())
    }
}
