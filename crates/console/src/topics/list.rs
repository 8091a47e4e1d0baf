//! The list of topics. One node selects the page, and all nodes report their shares of only those topics.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_monitor::report::TopicsQuery;
use ottla_monitor::{Cluster, Unavailable};
use serde::{Deserialize, Serialize};

use super::changes;
use super::detail::{TopicRow, health, load_usage, upload_health};
use crate::view::{self, Column, Icon, ListParams, Page, Paged, Section, Tone, format};
use crate::{HttpError, Session};

/// Number of groups that a row links to.
const GROUPS_SHOWN: usize = 1;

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
}

pub(super) async fn api(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<TopicList>, HttpError> {
    load(&session.cluster, &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let list = load(&session.cluster, &params, &options).await?;
    let internal = html! {
        label.check {
            input type="checkbox" name="internal" value="true" checked[options.internal];
            "Internal topics"
        }
    };
    let content = html! {
        (view::unavailable(&list.unavailable))
        (view::card("", html! {
            @if list.topics.total == 0 { (empty(&params)) } @else { (table(&list.topics.items)) }
            (view::pager(&params, list.topics.total))
        }))
    };
    let matching = if params.filter.is_empty() { "topic" } else { "matching topic" };
    Ok(Page::new(&session, Section::Topics, "Topics")
        .subtitle(html! { (format::plural(list.topics.total, matching)) })
        .actions(view::open_button("create", "Create topic"))
        .render(html! {
            (view::filter_box_with(&params, "Filter topics", internal))
            (view::live("topics", content))
            (changes::create_dialog())
        }))
}

async fn load(cluster: &Cluster, params: &ListParams, options: &Options) -> Result<TopicList, HttpError> {
    let query = TopicsQuery {
        filter: params.filter.clone(),
        includes_internal: options.internal,
        offset: params.offset(),
        limit: params.limit,
    };
    let listing = cluster.query_any(&query).await?;
    let names = listing.items.iter().map(|topic| topic.name.clone()).collect();
    let (mut usages, unavailable) = load_usage(cluster, names).await?;
    let items = listing.items.into_iter().map(|summary| {
        let usage = usages.remove(&summary.name).unwrap_or_default();
        TopicRow { summary, usage }
    });
    let topics =
        Paged { items: items.collect(), total: listing.total, page: params.page, limit: params.limit };
    Ok(TopicList { topics, unavailable })
}

fn table(topics: &[TopicRow]) -> Markup {
    let columns = [
        Column::Text("Topic"),
        Column::Text("Health"),
        Column::Number("Partitions"),
        Column::Number("Replicas"),
        Column::Number("Records"),
        Column::Number("Size"),
        Column::Number("Records in"),
        Column::Text("Read by"),
    ];
    let rows = html! {
        @for TopicRow { summary, usage } in topics {
            @let url = view::topic_url(&summary.name);
            tr {
                td {
                    (view::link(&url, &summary.name))
                    @if summary.is_internal { " " (view::badge(Tone::Neutral, "internal")) }
                }
                td { (health(summary)) (upload_health(usage.tiering.as_ref())) }
                td.num { (format::count(summary.partition_count)) }
                td.num { (summary.replication_factor) }
                td.num { (format::count(usage.record_count)) }
                td.num {
                    (format::bytes(usage.size_bytes))
                    @if let Some(tiering) = &usage.tiering {
                        " local" div.small.muted { (format::bytes(tiering.remote_bytes)) " remote" }
                    }
                }
                td.num.muted[usage.records_in_rate == 0.0] { (format::rate(usage.records_in_rate)) }
                td {
                    @for group in usage.groups.iter().take(GROUPS_SHOWN) {
                        (view::link(&view::group_url(group), group))
                    }
                    @if usage.groups.is_empty() && usage.group_count > 0 {
                        a href={ (url) "/groups" } { (format::plural(usage.group_count, "group")) }
                    } @else if usage.group_count > GROUPS_SHOWN {
                        " " a.muted href={ (url) "/groups" } {
                            "and " (format::count(usage.group_count - GROUPS_SHOWN)) " more"
                        }
                    } @else if usage.group_count == 0 {
                        span.muted { (format::UNKNOWN) }
                    }
                }
            }
        }
    };
    view::table(&columns, rows)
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
