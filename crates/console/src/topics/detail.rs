//! The summary of a topic: its metadata, and the sum of the nodes' shares of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::types::BrokerId;
use ottla_registry::{Registry, subject};
use ottla_reports::health::Partition;
use ottla_reports::report::{TieringReport, TopicSummary, TopicUsageQuery};
use ottla_reports::tables::{self, State};
use ottla_reports::{Cluster, Unavailable, protection, trash};
use serde::Serialize;

use super::metadata;
use crate::diagnosis::Findings;
use crate::view::{Tone, badge, format};
use crate::{HttpError, Session};

/// Maximum number of groups that a summary names.
const GROUP_COUNT_MAX: usize = 10;
/// Maximum number of subjects that a topic names, and the maximum time to wait for them.
const SUBJECT_COUNT_MAX: usize = 10;
const SUBJECTS_TIMEOUT: Duration = Duration::from_millis(250);

/// The size and the traffic of a topic in the whole cluster, as of the monitors' latest samples.
#[derive(Default, Serialize)]
pub(super) struct Usage {
    /// Size of the leaders' logs.
    pub size_bytes: u64,
    /// Size of all replicas.
    pub replica_bytes: u64,
    /// Number of offsets, which includes transaction markers and the gaps of compaction.
    pub record_count: u64,
    pub records_in_rate: f64,
    /// The first groups that read the topic.
    pub groups: BTreeSet<String>,
    pub group_count: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiering: Option<TieringReport>,
    /// `true` if a broker has not responded or a partition is offline, so that the sums are lower bounds.
    pub is_partial: bool,
}

impl Usage {
    /// Formats one of the sums.
    pub fn show<T: Default + PartialEq>(&self, value: T, format: impl FnOnce(T) -> String) -> String {
        format::sum(value, self.is_partial, format)
    }
}

/// One topic.
#[derive(Serialize)]
pub(super) struct TopicRow {
    #[serde(flatten)]
    pub summary: TopicSummary,
    #[serde(flatten)]
    pub usage: Usage,
}

/// One topic, with the data that only its own page needs.
#[derive(Serialize)]
pub(super) struct TopicDetail {
    #[serde(flatten)]
    pub row: TopicRow,
    #[serde(rename = "topic_id")]
    pub id: String,
    /// The first subjects that are named after the topic, in any context. `None` if the registry did not
    /// respond in time.
    pub subjects: Option<Vec<String>>,
    /// `true` if the topic is protected against deletion, and the user may describe its configs.
    pub is_protected: bool,
    /// The sentence that states whether a deletion can be undone.
    #[serde(skip)]
    pub deletion_consequence: String,
    /// The state of its Iceberg table, if it is known to have one.
    #[serde(skip)]
    pub table_state: Option<State>,
    pub unavailable: Vec<Unavailable>,
    /// The reason why the leaders and ISRs may be out of date.
    pub staleness: Option<String>,
}

pub(super) async fn api(session: Session, Path(name): Path<String>) -> Result<Json<TopicDetail>, HttpError> {
    let topic = metadata::describe(session.cluster.client(), &name).await?;
    load(&session.cluster, &name, &topic).await.map(Json)
}

/// Returns the summary of a topic, whose metadata is `topic`.
pub(super) async fn load(
    cluster: &Cluster,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<TopicDetail, HttpError> {
    // Counts the partitions that a health rule selects.
    let count = |is_counted: fn(&Partition<'_>) -> bool| {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let counted = topic.partitions.iter().filter(|each| {
            let leader = Some(BrokerId(each.leader_id)).filter(|id| id.0 >= 0);
            is_counted(&Partition {
                leader,
                replicas: &ids(&each.replica_nodes),
                isr: &ids(&each.isr_nodes),
                ..Partition::default()
            })
        });
        counted.count()
    };

    let summary = TopicSummary {
        name: name.to_owned(),
        is_internal: topic.is_internal,
        partition_count: topic.partitions.len(),
        replication_factor: topic.partitions.first().map_or(0, |first| first.replica_nodes.len()),
        under_replicated_count: count(|each| each.is_under_replicated()),
        offline_count: count(|each| each.is_offline()),
        retention: None,
    };

    let (usages, subjects, is_protected, deletion_consequence, table_state, staleness) = tokio::join!(
        load_usage(cluster, vec![name.to_owned()]),
        subjects(cluster, name),
        is_protected(cluster, name),
        deletion_consequence(cluster, name),
        table_state(cluster, name),
        cluster.staleness()
    );

    let (mut usages, unavailable) = usages?;

    // An offline partition has no leader that would report its size, so the sums are then lower bounds.
    let is_partial = !unavailable.is_empty() || summary.offline_count > 0;
    let row = TopicRow { summary, usage: Usage { is_partial, ..usages.remove(name).unwrap_or_default() } };

    Ok(TopicDetail {
        row,
        id: topic.topic_id.to_string(),
        subjects,
        is_protected,
        deletion_consequence,
        table_state,
        unavailable,
        staleness,
    })
}

/// Returns `false` also if no broker responds in time, so that the rest of the page can still be shown.
async fn is_protected(cluster: &Cluster, topic: &str) -> bool {
    let admin = cluster.admin();
    let result =
        tokio::time::timeout(metadata::REQUEST_TIMEOUT, protection::is_protected(&admin, topic)).await;
    matches!(result, Ok(Ok(true)))
}

/// Treats the trash as off if no broker describes it in time.
async fn deletion_consequence(cluster: &Cluster, topic: &str) -> String {
    let report = tokio::time::timeout(metadata::REQUEST_TIMEOUT, trash::load(cluster, &[topic])).await;
    trash::deletion_consequence(&report.ok().and_then(Result::ok).unwrap_or_default())
}

async fn table_state(cluster: &Cluster, topic: &str) -> Option<State> {
    Some(tables::load(cluster, Some(topic)).await.ok()?.get(topic)?.state)
}

async fn subjects(cluster: &Cluster, topic: &str) -> Option<Vec<String>> {
    let registry = Registry::of_cluster(cluster);
    let prefix = format!(":*:{topic}-");
    let entries = tokio::time::timeout(SUBJECTS_TIMEOUT, registry.subjects(&prefix)).await;
    let subjects = entries.ok()?.ok()?.into_iter().map(|entry| entry.subject);
    Some(subjects.filter(|name| subject::topic_of(name) == Some(topic)).take(SUBJECT_COUNT_MAX).collect())
}

/// Returns the usage of `topics` by name, and the nodes whose shares are missing from it.
pub(super) async fn load_usage(
    cluster: &Cluster,
    topics: Vec<String>,
) -> Result<(BTreeMap<String, Usage>, Vec<Unavailable>), HttpError> {
    let shares = cluster.query_all(&TopicUsageQuery { topics }).await?;

    let mut usages: BTreeMap<String, Usage> = BTreeMap::new();
    for share in shares.results.into_iter().flat_map(|(_, shares)| shares) {
        let usage = usages.entry(share.topic).or_default();
        usage.size_bytes = usage.size_bytes.saturating_add(share.leader_bytes);
        usage.replica_bytes = usage.replica_bytes.saturating_add(share.replica_bytes);
        usage.record_count = usage.record_count.saturating_add(share.record_count);
        usage.records_in_rate += share.records_in_rate;
        usage.group_count = usage.group_count.saturating_add(share.group_count);
        if let Some(tiering) = &share.tiering {
            usage.tiering.get_or_insert_default().add(tiering);
        }

        usage.groups.extend(share.groups.into_iter().take(GROUP_COUNT_MAX));
        while usage.groups.len() > GROUP_COUNT_MAX {
            usage.groups.pop_last();
        }
    }
    Ok((usages, shares.unavailable))
}

/// Returns the badges of a topic's findings, and of the worst state of its partitions. The state is unknown,
/// and not healthy, if the metadata `is_stale`, or if a broker has not responded: the metadata may still list
/// that broker as in sync.
pub(super) fn health(row: &TopicRow, findings: &Findings, is_stale: bool) -> Markup {
    let TopicRow { summary: topic, usage } = row;
    let badges = findings.of_topic(&topic.name);
    html! {
        (badges)
        @if topic.offline_count > 0 {
            (badge(Tone::Critical, format!("{} offline", format::count(topic.offline_count))))
        } @else if topic.under_replicated_count > 0 {
            @let count = format::count(topic.under_replicated_count);
            (badge(Tone::Warning, format!("{count} under-replicated")))
        } @else if is_stale || usage.is_partial {
            (badge(Tone::Neutral, "Unknown"))
        } @else if !findings.is_complete() {
            (badge(Tone::Neutral, "In sync"))
        } @else if !badges.has_problem() {
            (badge(Tone::Good, "Healthy"))
        }
    }
}

/// Returns a badge if uploads to remote storage fail.
pub(super) fn upload_health(tiering: Option<&TieringReport>) -> Markup {
    html! {
        @if tiering.is_some_and(|report| report.failing_count > 0) {
            " " (badge(Tone::Warning, "uploads fail"))
        }
    }
}
