//! The mirrors of a cluster, combined from the reports of its brokers, for the command line and the console.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use serde::Serialize;

use crate::report::{MirrorPartition, MirrorReport, MirrorSelection, MirrorSync, MirrorsQuery};
use crate::{Cluster, QueryError, Unavailable};

/// All mirrors.
#[derive(Clone, Debug, Serialize)]
pub struct Mirrors {
    /// The mirrors, by name.
    pub mirrors: Vec<Mirror>,
    /// The brokers whose partitions are missing.
    pub unavailable: Vec<Unavailable>,
}

/// One mirror.
#[derive(Clone, Debug, Serialize)]
pub struct Mirror {
    /// Its name.
    pub name: String,
    /// The topics and groups that it selects.
    pub selection: MirrorSelection,
    /// The limit of each broker's copying, in bytes per second, or `None` without a limit.
    pub bytes_per_second: Option<u64>,
    /// The topic configs that replace the source's.
    pub topic_configs: BTreeMap<String, String>,
    /// Its topics that the user may describe, by name.
    pub topics: Vec<Topic>,
    /// `true` if it also has topics that the user may not describe. Their state is unknown.
    pub has_hidden_topics: bool,
    /// The last synchronization, if there was one.
    pub sync: Option<MirrorSync>,
    /// `true` if it imports the schemas of another registry.
    pub imports_schemas: bool,
    /// The broker that synchronizes it.
    pub synchronizer: Option<i32>,
    /// The reason why a broker cannot use its file, by broker id.
    pub definition_errors: BTreeMap<i32, String>,
}

/// One mirror topic.
#[derive(Clone, Debug, Serialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// The state of its copying, which the worst of its partitions determines unless an operator has set it.
    pub status: Status,
    /// `ottla.mirror.attempt`.
    #[serde(skip)]
    pub attempt: i64,
    /// Number of its partitions.
    pub partition_count: usize,
    /// Number of offsets that it lacked when the source last responded, if that is known for all partitions.
    pub lag: Option<u64>,
    /// Longest time since a partition had all records of the source, if that is known for all.
    pub lag_seconds: Option<f64>,
    /// The reason why a broker applies neither retention nor compaction to it, as a lowercase clause.
    pub cleanup_hold: Option<String>,
    /// The partitions whose leaders have reported, in order.
    pub partitions: Vec<MirrorPartition>,
}

/// The condition of a mirror topic, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// A partition is no longer mirrored.
    Failed,
    /// A partition has errors, and keeps trying.
    Stalled,
    /// A partition has no leader that reports it, or that has heard from the source.
    Unknown,
    /// Its promotion has begun.
    Stopping,
    /// An operator has paused it.
    Paused,
    /// It is being copied.
    Mirroring,
}

impl Status {
    /// Returns its name in lowercase.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["failed", "stalled", "unknown", "stopping", "paused", "mirroring"][self as usize]
    }
}

impl Mirror {
    /// Returns a lowercase clause about the topics that are hidden from the user, if there are any.
    #[must_use]
    pub fn hidden_topics_problem(&self) -> Option<String> {
        let name = &self.name;
        self.has_hidden_topics
            .then(|| format!("the mirror {name} has topics on which the user lacks the operation Describe"))
    }
}

impl Topic {
    /// Returns the distinct failures and errors, each with the partitions that have it.
    #[must_use]
    pub fn problems(&self) -> BTreeMap<&str, Vec<i32>> {
        let mut problems = BTreeMap::<_, Vec<_>>::new();
        for partition in &self.partitions {
            let failure = partition.failure.as_ref().map(|failure| &failure.reason);
            if let Some(reason) = failure.or(partition.error.as_ref()) {
                problems.entry(&**reason).or_default().push(partition.partition);
            }
        }
        problems
    }

    /// Returns the remedy, if a partition of this topic of the mirror `name` has failed.
    #[must_use]
    pub fn remedy(&self, name: &str) -> Option<String> {
        if self.status != Status::Failed {
            return None;
        }

        let mut failures = self.partitions.iter().filter_map(|partition| partition.failure.as_ref());
        Some(remedy(name, &self.name, failures.all(|failure| failure.is_skippable)))
    }
}

/// Reads the mirrors from all brokers. Errors: none responds, or the user may not describe the cluster.
pub async fn load(cluster: &Cluster) -> Result<Mirrors, QueryError> {
    let all = cluster.query_all(&MirrorsQuery {}).await?;
    if all.results.is_empty() {
        let is_kafka = all.unavailable.iter().all(|broker| broker.is_apache_kafka);
        return Err(if is_kafka { QueryError::Unsupported } else { QueryError::TimedOut });
    }

    let mut by_name = BTreeMap::<String, Vec<(i32, MirrorReport)>>::new();
    for (node, reports) in all.results {
        for report in reports {
            by_name.entry(report.name.clone()).or_default().push((node.0, report));
        }
    }

    Ok(Mirrors {
        mirrors: by_name.values().map(|reports| combine(reports)).collect(),
        unavailable: all.unavailable,
    })
}

/// Combines the reports about one mirror, each with the id of its broker. `reports` is not empty.
fn combine(reports: &[(i32, MirrorReport)]) -> Mirror {
    let mut partitions = BTreeMap::<&str, BTreeMap<i32, &MirrorPartition>>::new();
    for partition in reports.iter().flat_map(|(_, report)| &*report.progress.partitions) {
        // Two brokers report the same partition if the former leader does not know of the change yet. The
        // report with the lower end is the safer one, because it claims fewer copied records.
        let known =
            partitions.entry(&partition.topic).or_default().entry(partition.partition).or_insert(partition);
        if partition.committed_end < known.committed_end {
            *known = partition;
        }
    }

    // A broker's metadata may lack a new topic, or new partitions. So of the entries for one topic, the one
    // with the most partitions, and then with the latest attempt, is kept.
    let mut all: Vec<_> = reports.iter().flat_map(|(_, report)| &report.topics).collect();
    all.sort_by_key(|topic| (&topic.name, std::cmp::Reverse((topic.partition_count, topic.attempt))));
    all.dedup_by_key(|topic| &topic.name);

    let topics = all.into_iter().map(|topic| {
        let partitions: Vec<_> =
            partitions.remove(&*topic.name).unwrap_or_default().into_values().cloned().collect();
        let is_whole = partitions.len() == topic.partition_count;
        let has = |condition: fn(&MirrorPartition) -> bool| partitions.iter().any(condition);

        let status = match &*topic.state {
            "stopping" => Status::Stopping,
            _ if has(|partition| partition.failure.is_some()) => Status::Failed,
            "paused" => Status::Paused,
            _ if has(|partition| partition.error.is_some()) => Status::Stalled,
            _ if !is_whole || has(|partition| partition.source_end.is_none()) => Status::Unknown,
            _ => Status::Mirroring,
        };

        // The topic's lag is known only if that of every partition is.
        let seconds = partitions.iter().try_fold(0.0, |max, partition| Some(partition.lag_seconds?.max(max)));
        let hold = reports.iter().find_map(|(_, report)| report.progress.cleanup_holds.get(&topic.name));
        Topic {
            name: topic.name.clone(),
            status,
            attempt: topic.attempt,
            partition_count: topic.partition_count,
            lag: if is_whole { lag(partitions.iter()) } else { None },
            lag_seconds: if is_whole { seconds } else { None },
            cleanup_hold: hold.cloned(),
            partitions,
        }
    });

    let first = &reports[0].1;
    let synchronizer = reports.iter().find(|(_, report)| report.progress.sync.is_some());
    let errors =
        reports.iter().filter_map(|(node, report)| Some((*node, report.progress.definition_error.clone()?)));
    Mirror {
        name: first.name.clone(),
        selection: first.selection.clone(),
        bytes_per_second: first.bytes_per_second,
        topic_configs: first.topic_configs.clone(),
        topics: topics.collect(),
        has_hidden_topics: reports.iter().any(|(_, report)| report.has_hidden_topics),
        sync: synchronizer.and_then(|(_, report)| report.progress.sync.clone()),
        imports_schemas: reports.iter().any(|(_, report)| report.progress.imports_schemas),
        synchronizer: synchronizer.map(|(node, _)| *node),
        definition_errors: errors.collect_map(),
    }
}

/// Returns the sum of the lags, if all are known.
pub fn lag<'a>(mut partitions: impl Iterator<Item = &'a MirrorPartition>) -> Option<u64> {
    partitions.try_fold(0u64, |sum, partition| Some(sum.saturating_add(partition.lag()?)))
}

/// Returns the remedy for the failed `topic` of the mirror `name`.
pub fn remedy(name: &str, topic: &str, is_skippable: bool) -> String {
    let afresh =
        format!("`ottla topic delete {topic}` discards the copy, and the mirror then makes a new one.");
    if is_skippable {
        format!("`ottla mirror resume {name} --topic {topic} --skip-gap` continues with that loss. {afresh}")
    } else {
        format!(
            "If the source is repaired, run `ottla mirror resume {name}`. To use the copy instead, run `ottla mirror \
             promote {name} --topic {topic} --force`. {afresh}"
        )
    }
}
