//! Resolution of a topology against the cluster's topics: task counts, required internal topics, and problems
//! that block the assignment. Source: Kafka `InternalTopicManager.configureTopics`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::api_error::ApiError;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::super::topics::TopicsView;
use super::partition_counts::{self, CountError};
use crate::messages::{
    ErrorCode, StreamsGroupTopologyValue, StreamsStatus, StreamsSubtopology, StreamsTopicInfo,
};

/// Maximum number of topics that a status names.
const TOPICS_SHOWN: usize = 3;
/// Maximum number of tasks of a topology, and of partitions of its internal topics. Subtopologies may read
/// the same topics, so the size of the cluster does not bound them. Kafka has no limit.
const TASKS_MAX: i64 = 100_000;
/// Maximum sum over all subtopologies of tasks times source topics.
const TASK_SOURCES_MAX: i64 = 1_000_000;

/// A status code in a heartbeat response. Source: Kafka `StreamsGroupHeartbeatResponse.Status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatusCode {
    StaleTopology,
    MissingSourceTopics,
    IncorrectlyPartitionedTopics,
    MissingInternalTopics,
    ShutdownApplication,
    AssignmentDelayed,
}

impl StatusCode {
    /// Builds a status with this code and `detail`.
    pub(super) fn with(self, detail: impl Into<String>) -> StreamsStatus {
        let status_code = match self {
            Self::StaleTopology => 0,
            Self::MissingSourceTopics => 1,
            Self::IncorrectlyPartitionedTopics => 2,
            Self::MissingInternalTopics => 3,
            Self::ShutdownApplication => 4,
            Self::AssignmentDelayed => 5,
        };
        StreamsStatus { status_code, status_detail: detail.into() }
    }
}

/// A topology resolved against the cluster's topics.
#[derive(Debug, Default)]
pub(super) struct ConfiguredTopology {
    /// Number of tasks by subtopology. Empty if it cannot be computed.
    pub(super) task_counts: BTreeMap<String, i32>,
    /// Required partition count of each internal topic. Empty if it cannot be computed.
    pub(super) partition_counts: BTreeMap<String, i32>,
    /// Internal topics that do not exist yet.
    pub(super) missing_topics: Vec<CreatableTopic>,
    /// The problem that prevents the assignment of tasks, if any.
    pub(super) problem: Option<StreamsStatus>,
}

impl ConfiguredTopology {
    /// Returns `true` if tasks can be assigned.
    pub(super) fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    fn with_problem(problem: StreamsStatus) -> Self {
        Self { problem: Some(problem), ..Self::default() }
    }
}

/// Returns the topics that a subtopology reads, including repartition topics.
pub(super) fn sources(subtopology: &StreamsSubtopology) -> impl Iterator<Item = &str> {
    let repartition = subtopology.repartition_source_topics.iter().map(|topic| topic.name.as_str());
    subtopology.source_topics.iter().map(String::as_str).chain(repartition)
}

/// Returns the source, repartition and changelog topics of a topology.
pub(super) fn topics(topology: &StreamsGroupTopologyValue) -> BTreeSet<&str> {
    let mut topics = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        topics.extend(sources(subtopology));
        topics.extend(subtopology.state_changelog_topics.iter().map(|topic| topic.name.as_str()));
    }
    topics
}

/// Resolves `topology` against the topics in `view`.
///
/// Errors: the topology is inconsistent or too large.
pub(super) fn configure(
    topology: &StreamsGroupTopologyValue,
    view: &TopicsView,
) -> Result<ConfiguredTopology, ApiError> {
    let existing = |name: &str| {
        let topic = view.topic(name)?;
        Some(i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX))
    };

    // All counts derive from the source topics, so those must exist.
    let source_topics: BTreeSet<&str> = topology
        .subtopologies
        .iter()
        .flat_map(|subtopology| subtopology.source_topics.iter().map(String::as_str))
        .collect_set();
    let missing: Vec<&str> = source_topics.into_iter().filter(|name| existing(name).is_none()).collect();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(&missing));
        return Ok(ConfiguredTopology::with_problem(StatusCode::MissingSourceTopics.with(detail)));
    }

    let decided = match partition_counts::decide(&topology.subtopologies, &existing) {
        Ok(decided) => decided,
        Err(CountError::Mismatch(detail)) => {
            let problem = StatusCode::IncorrectlyPartitionedTopics.with(detail);
            return Ok(ConfiguredTopology::with_problem(problem));
        }
        Err(CountError::Invalid(message)) => {
            return Err(ApiError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
        }
        Err(CountError::Malformed) => return Err(ErrorCode::UNKNOWN_SERVER_ERROR.into()),
    };

    // A subtopology has one task for each partition of its largest input.
    let count = |name: &str| existing(name).or_else(|| decided.get(name).copied()).unwrap_or(0);
    let task_counts: BTreeMap<String, i32> = topology
        .subtopologies
        .iter()
        .map(|subtopology| {
            (subtopology.subtopology_id.clone(), sources(subtopology).map(count).max().unwrap_or(0))
        })
        .collect_map();

    // An internal topic has the count that the application specifies, or else the computed one.
    let mut internal = BTreeMap::<&str, (&StreamsTopicInfo, i32)>::new();
    for subtopology in &topology.subtopologies {
        for topic in subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics) {
            let partitions = match topic.partitions {
                0 => decided.get(topic.name.as_str()).copied().unwrap_or(0),
                partitions => partitions,
            };
            if partitions < 1 {
                return Err(ErrorCode::UNKNOWN_SERVER_ERROR.into());
            }
            internal.insert(&topic.name, (topic, partitions));
        }
    }

    check_size(
        topology,
        &task_counts,
        internal.values().map(|(_, partitions)| i64::from(*partitions)).sum(),
    )?;

    // Internal topics that exist must have that count. The others are to be created.
    let mut missing_topics = Vec::new();
    for (name, (topic, expected)) in &internal {
        match existing(name) {
            None => missing_topics.push(creatable(topic, *expected)),
            Some(found) if found != *expected => {
                return Ok(ConfiguredTopology::with_problem(StatusCode::IncorrectlyPartitionedTopics.with(
                    format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found \
                         {found}"
                    ),
                )));
            }
            Some(_) => {}
        }
    }
    let names: Vec<&str> = missing_topics.iter().map(|topic| topic.name.as_str()).collect();
    let problem = if names.is_empty() {
        None
    } else {
        let detail = format!("Internal topics are missing: {}", summary(&names));
        Some(StatusCode::MissingInternalTopics.with(detail))
    };

    let partition_counts =
        internal.into_iter().map(|(name, (_, partitions))| (name.to_owned(), partitions)).collect_map();
    Ok(ConfiguredTopology { task_counts, partition_counts, missing_topics, problem })
}

/// Checks the topology against [`TASKS_MAX`] and [`TASK_SOURCES_MAX`].
fn check_size(
    topology: &StreamsGroupTopologyValue,
    task_counts: &BTreeMap<String, i32>,
    internal_partition_count: i64,
) -> Result<(), ApiError> {
    let tasks = |subtopology: &StreamsSubtopology| i64::from(task_counts[&subtopology.subtopology_id].max(0));
    let task_sources = topology
        .subtopologies
        .iter()
        .map(|subtopology| tasks(subtopology) * sources(subtopology).count() as i64);
    let counts = [
        ("tasks", topology.subtopologies.iter().map(tasks).sum(), TASKS_MAX),
        ("partitions of internal topics", internal_partition_count, TASKS_MAX),
        ("source partitions", task_sources.sum(), TASK_SOURCES_MAX),
    ];

    match counts.into_iter().find(|(_, count, limit)| count > limit) {
        None => Ok(()),
        Some((unit, count, limit)) => Err(ApiError::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
            format!("The topology has {count} {unit}, but at most {limit} are supported."),
        )),
    }
}

fn summary(topics: &[&str]) -> String {
    let shown = topics[..topics.len().min(TOPICS_SHOWN)].join(", ");
    match topics.len().saturating_sub(TOPICS_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} additional topics"),
    }
}

fn creatable(topic: &StreamsTopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter();
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // 0 means unspecified, and -1 selects the cluster's default.
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs
            .map(|config| CreatableTopicConfig {
                name: config.key.clone(),
                value: Some(config.value.clone()),
            })
            .collect(),
        ..CreatableTopic::default()
    }
}
