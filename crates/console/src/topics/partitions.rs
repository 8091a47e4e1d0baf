//! The partitions of a topic.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_reports::json;
use ottla_reports::report::{ReplicaReport, ReplicasQuery, TieringReport};
use ottla_reports::{Cluster, Unavailable};
use serde::Serialize;

use super::{detail, frame, metadata};
use crate::view::{self, ListParams, Paged, Table, Tone, format};
use crate::{HttpError, Session};

/// Maximum number of replicas that a monitor returns for one query.
const QUERY_REPLICAS_MAX: usize = 10_000;

#[derive(Serialize)]
struct Partition {
    #[serde(flatten)]
    state: json::Partition,
    /// The leader's log, or `None` if the leader has not reported it.
    log: Option<ReplicaReport>,
}

#[derive(Serialize)]
pub(super) struct PartitionList {
    #[serde(flatten)]
    partitions: Paged<Partition>,
    unavailable: Vec<Unavailable>,
}

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Json<PartitionList>, HttpError> {
    let topic = metadata::describe(session.cluster.client(), &name).await?;
    load(&session.cluster, &name, &topic, &params).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let topic = metadata::describe(cluster.client(), &name).await?;
    let (topic, list) =
        tokio::try_join!(detail::load(cluster, &name, &topic), load(cluster, &name, &topic, &params))?;
    let list = html! {
        (table(&params, &name, &list.partitions.items))
        (view::pager(&params, list.partitions.total))
    };
    Ok(frame::render(&session, &topic, "Partitions", &view::live("partitions", view::card("", list))))
}

async fn load(
    cluster: &Cluster,
    name: &str,
    topic: &MetadataResponseTopic,
    params: &ListParams,
) -> Result<PartitionList, HttpError> {
    let total = topic.partitions.len();
    // In the order of the indexes, only the logs of the page are needed.
    let is_by_index = matches!(params.get("sort"), "" | "partition");
    let range = if is_by_index { params.offset().min(total)..params.end().min(total) } else { 0..total };

    let mut items = Vec::new();
    let mut unavailable = Vec::new();
    for partitions in topic.partitions[range].chunks(QUERY_REPLICAS_MAX) {
        let first_partition = partitions[0].partition_index;
        let limit = partitions.len();
        let reports =
            cluster.query_all(&ReplicasQuery { topic: name.to_owned(), first_partition, limit }).await?;

        // Every replica reports its log, and only the leader's is kept.
        let mut logs = BTreeMap::new();
        for (node, replicas) in reports.results {
            logs.extend(replicas.into_iter().map(|replica| ((replica.partition, node.0), replica)));
        }
        items.extend(partitions.iter().map(|each| Partition {
            state: each.into(),
            log: logs.remove(&(each.partition_index, each.leader_id)),
        }));
        unavailable.extend(reports.unavailable);
    }

    unavailable.sort_by_key(|missing| missing.node);
    unavailable.dedup_by_key(|missing| missing.node);

    let partitions = if is_by_index {
        Paged { items, total, page: params.page, limit: params.limit }
    } else {
        columns(true).select(params, items)?
    };
    Ok(PartitionList { partitions, unavailable })
}

fn columns(is_tiered: bool) -> Table<'static, Partition> {
    let columns = Table::<Partition>::new("partition")
        .index("Partition", "partition", |row| row.state.partition)
        .index("Leader", "leader", |row| row.state.leader.unwrap_or(-1))
        .index("Replicas", "replicas", |row| row.state.replicas.first().copied())
        .index("In sync", "isr", |row| row.state.isr.len())
        .number("Start offset", "earliest_offset", |row| Some(row.log.as_ref()?.log_start_offset))
        .number("High watermark", "latest_offset", |row| Some(row.log.as_ref()?.high_watermark))
        .number("Records in", "records_in_rate", |row| Some(row.log.as_ref()?.records_in_rate))
        .number(if is_tiered { "Local size" } else { "Size" }, "size_bytes", |row| {
            Some(row.log.as_ref()?.size_bytes)
        });

    if !is_tiered {
        return columns;
    }
    columns.number("Remote size", "remote_bytes", |row| Some(row.log.as_ref()?.tiering?.remote_bytes)).number(
        "Upload lag",
        "upload_lag_bytes",
        |row| Some(row.log.as_ref()?.tiering?.upload_lag_bytes),
    )
}

fn table(params: &ListParams, name: &str, partitions: &[Partition]) -> Markup {
    let is_tiered = partitions.iter().flat_map(|each| &each.log).any(|log| log.tiering.is_some());
    let ids = |ids: &[i32]| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
    let largest = partitions.iter().flat_map(|each| &each.log).map(|log| log.size_bytes).max().unwrap_or(0);

    let rows = html! {
        @for each in partitions {
            @let log = each.log.as_ref();
            @let lagging: Vec<i32> =
                each.state.replicas.iter().copied().filter(|id| !each.state.isr.contains(id)).collect();
            tr {
                td {
                    a.resource href={ (view::topic_url(name)) "?partition=" (each.state.partition) }
                        title="Browse its records" { (each.state.partition) }
                }
                td {
                    @match each.state.leader {
                        Some(leader) => (leader),
                        None => (view::badge(Tone::Critical, "Offline")),
                    }
                }
                td { (ids(&each.state.replicas)) }
                td {
                    (ids(&each.state.isr))
                    @if !lagging.is_empty() {
                        " " (view::badge(Tone::Warning, format!("without {}", ids(&lagging))))
                    }
                }
                td.num { (format::optional(log.map(|log| log.log_start_offset), format::count)) }
                td.num {
                    @if let Some(log) = log.filter(|log| log.last_stable_offset < log.high_watermark) {
                        @let stable = format::count(log.last_stable_offset);
                        (view::badge(Tone::Info, format!("stable to {stable}"))) " "
                    }
                    (format::optional(log.map(|log| log.high_watermark), format::count))
                }
                td.num { (format::optional(log.map(|log| log.records_in_rate), format::rate)) }
                td.num {
                    (format::optional(log.map(|log| log.size_bytes), format::bytes))
                    (view::meter(log.map_or(0.0, |log| log.size_bytes as f64 / largest as f64), Tone::Info))
                }
                @if is_tiered { (tiering_cells(log.and_then(|log| log.tiering.as_ref()))) }
            }
        }
    };
    columns(is_tiered).render(params, rows)
}

fn tiering_cells(tiering: Option<&TieringReport>) -> Markup {
    let tone =
        if tiering.is_some_and(|report| report.failing_count > 0) { Tone::Warning } else { Tone::Info };
    html! {
        td.num { (format::optional(tiering.map(|report| report.remote_bytes), format::bytes)) }
        td.num {
            @if let Some(state) = tiering.and_then(TieringReport::upload_state) {
                (view::badge(tone, state)) " "
            }
            (format::optional(tiering.map(|report| report.upload_lag_bytes), format::bytes))
        }
    }
}
