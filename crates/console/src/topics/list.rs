//! The list of topics. By name, one node selects the page, and all nodes report their shares of only those
//! topics. Any other order needs all topics.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::report::{Retention, TopicsQuery};
use ottla_reports::{Cluster, Unavailable};
use serde::{Deserialize, Serialize};

use super::changes;
use super::detail::{TopicRow, Usage, health, load_usage, upload_health};
use crate::diagnosis::Findings;
use crate::view::{self, Icon, ListParams, Page, Paged, Section, Table, Tone, format};
use crate::{HttpError, Session, blocking};

/// Number of groups that a row links to.
const GROUPS_SHOWN: usize = 1;
/// Maximum number of topics that a monitor returns for one query.
const QUERY_TOPICS_MAX: usize = 10_000;
/// The columns whose values are sums over all nodes.
const USAGE_COLUMNS: [&str; 4] = ["record_count", "size_bytes", "records_in_rate", "group_count"];

#[derive(Deserialize)]
pub(super) struct Options {
    #[serde(default)]
    internal: bool,
}

#[derive(Serialize)]
pub(super) struct TopicList {
    #[serde(flatten)]
    topics: Paged<TopicRow>,
    unavailable: Vec<Unavailable>,
    /// The reason why the leaders and ISRs may be out of date.
    staleness: Option<String>,
}

pub(super) async fn api(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<TopicList>, HttpError> {
    load(&session, &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let list = load(&session, &params, &options).await?;

    let internal = html! {
        label.check {
            input type="checkbox" name="internal" value="true" checked[options.internal];
            "Internal topics"
        }
    };

    let content = html! {
        (view::stale(list.staleness.as_deref()))
        (view::unavailable(&list.unavailable))
        (view::card("", html! {
            @if list.topics.total == 0 { (empty(&params)) } @else {
                (table(&params, &list, &session.findings.latest()))
            }
            (view::pager(&params, list.topics.total))
        }))
    };

    let matching = if params.filter.is_empty() { "topic" } else { "matching topic" };
    Ok(Page::new(&session, Section::Topics, "Topics")
        .subtitle(html! { (format::plural(list.topics.total, matching)) })
        .actions(html! {
            a.button href="/trash" { "Trash" }
            (view::open_button("create", "Create topic"))
        })
        .render(html! {
            (view::filter_box_with(&params, "Filter topics", internal))
            (view::live("topics", content))
            (changes::create_dialog())
        }))
}

async fn load(session: &Session, params: &ListParams, options: &Options) -> Result<TopicList, HttpError> {
    let (page, staleness) = tokio::join!(load_page(session, params, options), session.cluster.staleness());
    page.map(|list| TopicList { staleness, ..list })
}

/// Returns the page that `params` select, without its `staleness`.
async fn load_page(
    session: &Session,
    params: &ListParams,
    options: &Options,
) -> Result<TopicList, HttpError> {
    let cluster = &session.cluster;
    let query = |offset, limit| TopicsQuery {
        filter: params.filter.clone(),
        includes_internal: options.internal,
        offset,
        limit,
    };
    let row = |summary| TopicRow { summary, usage: Usage::default() };

    // In the order of the names, one monitor selects the page.
    if matches!(params.get("sort"), "" | "topic") {
        let listing = cluster.query_any(&query(params.offset(), params.limit)).await?;
        let mut items: Vec<_> = listing.items.into_iter().map(row).collect();
        let unavailable = add_usage(cluster, &mut items).await?;
        let topics = Paged { items, total: listing.total, page: params.page, limit: params.limit };
        return Ok(TopicList { topics, unavailable, staleness: None });
    }

    // Any other order needs all topics, which a monitor returns in parts.
    let mut all = Vec::new();
    loop {
        let listing = cluster.query_any(&query(all.len(), QUERY_TOPICS_MAX)).await?;
        let is_last = listing.items.len() < QUERY_TOPICS_MAX;
        all.extend(listing.items.into_iter().map(row));
        if is_last {
            break;
        }
    }

    // The usage takes queries to all nodes. Unless it decides the order, it is loaded only for the page.
    let is_sorted_by_usage = USAGE_COLUMNS.contains(&params.sort_column());
    let mut unavailable = if is_sorted_by_usage { add_usage(cluster, &mut all).await? } else { Vec::new() };
    let findings = session.findings.latest();
    let params = params.clone();
    let mut topics = blocking::run(move || columns(&findings).select(&params, all)).await??;
    if !is_sorted_by_usage {
        unavailable = add_usage(cluster, &mut topics.items).await?;
    }
    Ok(TopicList { topics, unavailable, staleness: None })
}

/// Sets the usage of `topics`, and returns the nodes whose shares are missing from it.
async fn add_usage(cluster: &Cluster, topics: &mut [TopicRow]) -> Result<Vec<Unavailable>, HttpError> {
    let mut unavailable = Vec::new();
    for chunk in topics.chunks_mut(QUERY_TOPICS_MAX) {
        let names = chunk.iter().map(|topic| topic.summary.name.clone()).collect();
        let (mut usages, missing) = load_usage(cluster, names).await?;
        for topic in chunk {
            topic.usage = usages.remove(&topic.summary.name).unwrap_or_default();
            topic.usage.is_partial = !missing.is_empty() || topic.summary.offline_count > 0;
        }
        unavailable.extend(missing);
    }

    unavailable.sort_by_key(|missing| missing.node);
    unavailable.dedup_by_key(|missing| missing.node);
    Ok(unavailable)
}

fn columns(findings: &Findings) -> Table<'_, TopicRow> {
    Table::<TopicRow>::new("topic")
        .text("Topic", "topic", |row| &row.summary.name)
        // The findings have the ranks 0 to 3. Missing replicas rank like a warning (2), and offline
        // partitions above all findings.
        .ranked("Health", "health", |TopicRow { summary, .. }| match summary.offline_count {
            0 => {
                findings.of_topic(&summary.name).rank().max(2 * u8::from(summary.under_replicated_count > 0))
            }
            _ => 4,
        })
        .number("Partitions", "partitions", |row| row.summary.partition_count)
        .number("Replicas", "replication_factor", |row| row.summary.replication_factor)
        .number("Records", "record_count", |row| row.usage.record_count)
        .number("Size", "size_bytes", |row| row.usage.size_bytes)
        .number("Records in", "records_in_rate", |row| row.usage.records_in_rate)
        .number("Retention", "retention", |row| {
            row.summary.retention.map(|retention| retention.ms.map_or(f64::INFINITY, |ms| ms as f64))
        })
        .text("Cleanup", "cleanup", |row| row.summary.retention.map_or("", cleanup))
        .ranked("Read by", "group_count", |row| row.usage.group_count)
}

fn cleanup(retention: Retention) -> &'static str {
    match (retention.compacts, retention.deletes) {
        (true, true) => "Compact, delete",
        (true, false) => "Compact",
        (false, true) => "Delete",
        (false, false) => "None",
    }
}

fn retention(retention: Retention) -> Markup {
    html! {
        @match (retention.ms.map(|ms| format::millis(ms as f64)), retention.bytes.map(format::bytes)) {
            (Some(age), Some(size)) => { (age) div.small.muted title="Of each partition" { "or " (size) } },
            (None, Some(size)) => span title="Of each partition" { (size) },
            (Some(age), None) => (age),
            (None, None) => span.muted { "Unlimited" },
        }
    }
}

fn table(params: &ListParams, list: &TopicList, findings: &Findings) -> Markup {
    let rows = html! {
        @for row in &list.topics.items {
            @let TopicRow { summary, usage } = row;
            @let url = view::topic_url(&summary.name);
            tr {
                td {
                    (view::link(&url, &summary.name))
                    @if summary.is_internal { " " (view::badge(Tone::Neutral, "internal")) }
                }
                td.badges {
                    (health(row, findings, list.staleness.is_some())) (upload_health(usage.tiering.as_ref()))
                }
                td.num { (format::count(summary.partition_count)) }
                td.num { (summary.replication_factor) }
                td.num { (usage.show(usage.record_count, format::count)) }
                td.num {
                    (usage.show(usage.size_bytes, format::bytes))
                    @if let Some(tiering) = &usage.tiering {
                        " local" div.small.muted { (format::bytes(tiering.remote_bytes)) " remote" }
                    }
                }
                td.num.muted[usage.records_in_rate == 0.0] {
                    (usage.show(usage.records_in_rate, format::rate))
                }
                td.num { (summary.retention.map_or(html! { (format::UNKNOWN) }, retention)) }
                td.muted { (summary.retention.map_or(format::UNKNOWN, cleanup)) }
                td {
                    @for group in usage.groups.iter().take(GROUPS_SHOWN) {
                        (view::link(&view::group_url(group), group))
                    }
                    @if usage.groups.is_empty() && usage.group_count > 0 {
                        a href={ (url) "/groups" } { (format::plural(usage.group_count, "group")) }
                    } @else if usage.group_count > GROUPS_SHOWN {
                        " " a.muted href={ (url) "/groups" } {
                            "+" (format::count(usage.group_count - GROUPS_SHOWN)) span.sr-only { " more" }
                        }
                    } @else if usage.group_count == 0 {
                        span.muted { (format::UNKNOWN) }
                    }
                }
            }
        }
    };
    columns(findings).render(params, rows)
}

fn empty(params: &ListParams) -> Markup {
    if !params.filter.is_empty() {
        return view::empty_state(
            Icon::Search,
            "No topic matches the filter",
            "Try a shorter part of the name.",
        );
    }

    let help = html! {
        p { "A topic is a log of records. Create one here, or with any Kafka client." }
        (view::command("ottla topic create orders --partitions 3"))
    };
    view::empty_state(Icon::Layers, "No topics yet", help)
}
