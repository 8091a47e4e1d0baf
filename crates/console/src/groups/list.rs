//! The list of groups, merged from all coordinators.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_monitor::json::public;
use ottla_monitor::report::{GroupSummary, GroupsQuery};
use ottla_monitor::{Cluster, Unavailable};
use serde::{Deserialize, Serialize};

use crate::view::Column::{Number, Text};
use crate::view::{self, Icon, ListParams, Page, Paged, Section, Tone, format};
use crate::{HttpError, Session};

/// Smallest change of a lag that counts as a trend, in records per second.
pub(super) const RATE_MIN: f64 = 0.05;
/// Time lag below which a group keeps up: two intervals of the Java consumer's automatic commits.
const CURRENT_SECONDS_MAX: f64 = 10.0;

/// The order of the list.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Sort {
    #[default]
    Lag,
    Id,
}

/// The query parameters, besides those of every list.
#[derive(Deserialize)]
pub(super) struct Options {
    #[serde(default)]
    sort: Sort,
    topic: Option<String>,
}

/// One page of the groups.
#[derive(Serialize)]
pub(crate) struct Groups {
    #[serde(flatten, serialize_with = "public")]
    pub groups: Paged<GroupSummary>,
    pub unavailable: Vec<Unavailable>,
}

/// Loads a page of the groups, largest lag first. With a `topic`, it has only that topic's groups and lag.
pub(crate) async fn load(
    cluster: &Cluster,
    params: &ListParams,
    topic: Option<&str>,
) -> Result<Groups, HttpError> {
    load_sorted(cluster, params, topic, Sort::Lag).await
}

async fn load_sorted(
    cluster: &Cluster,
    params: &ListParams,
    topic: Option<&str>,
    sort: Sort,
) -> Result<Groups, HttpError> {
    let query = GroupsQuery {
        filter: params.filter.clone(),
        topic: topic.map(str::to_owned),
        is_sorted_by_lag: sort == Sort::Lag,
        limit: params.end(),
    };
    let all = cluster.query_all(&query).await?;
    let total: usize = all.results.iter().map(|(_, listing)| listing.total).sum();
    let mut groups: Vec<_> = all.results.into_iter().flat_map(|(_, listing)| listing.items).collect();
    // Until their next samples, both the old and the new coordinator report a group that has moved.
    let (received_count, mut ids) = (groups.len(), BTreeSet::new());
    groups.retain(|group| ids.insert(group.id.clone()));
    let total = total.saturating_sub(received_count - groups.len());
    groups.sort_by(|a, b| a.id.cmp(&b.id));
    if sort == Sort::Lag {
        groups.sort_by_key(|group| Reverse(group.lag));
    }
    Ok(Groups { groups: params.select(groups, total), unavailable: all.unavailable })
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Groups>, HttpError> {
    load_sorted(&session.cluster, &params, options.topic.as_deref(), options.sort).await.map(Json)
}

pub(super) async fn show(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let topic = options.topic.as_deref();
    let Groups { groups, unavailable } = match options.sort {
        Sort::Lag => load(&session.cluster, &params, topic).await?,
        sort => load_sorted(&session.cluster, &params, topic, sort).await?,
    };
    let order = html! {
        select name="sort" aria-label="Order" {
            option value="lag" { "Largest lag first" }
            option value="id" selected[options.sort == Sort::Id] { "By name" }
        }
    };
    let list = html! {
        @if groups.total > 0 {
            (table(&groups.items))
            (view::pager(&params, groups.total))
        } @else if params.filter.is_empty() {
            (view::empty_state(Icon::People, "No groups yet", html! {
                "A group appears when a consumer joins it or commits an offset."
                (view::command("ottla consume TOPIC --group my-group"))
            }))
        } @else {
            (view::empty_state(Icon::Search, "No group matches the filter", ""))
        }
    };
    let subtitle = html! {
        (format::plural(groups.total, "group"))
        @if let Some(topic) = topic { " of topic " (view::link(&view::topic_url(topic), topic)) }
    };
    Ok(Page::new(&session, Section::Groups, "Groups").subtitle(subtitle).render(html! {
        (view::filter_box_with(&params, "Filter groups", order))
        (view::live("groups", html! { (view::unavailable(&unavailable)) (view::card("", list)) }))
    }))
}

/// Returns a table of groups with their lag, for the content of a card.
pub(crate) fn table(groups: &[GroupSummary]) -> Markup {
    let columns = [
        Text("Group"),
        Number("Lag"),
        Number("Time lag"),
        Text("Trend"),
        Text("State"),
        Text("Type"),
        Number("Members"),
        Text("Topics"),
    ];
    let rows = html! {
        @for group in groups {
            tr {
                td { (view::link(&view::group_url(&group.id), &group.id)) }
                td.num { (format::optional(group.lag, format::count)) }
                td.num { (format::optional(group.lag_seconds, format::duration)) }
                td { (trend(group)) }
                td { (state(&group.state)) }
                td.muted { (group.kind) }
                td.num { (format::count(group.member_count)) }
                td {
                    @if let Some(topic) = group.topics.first() {
                        (view::link(&view::topic_url(topic), topic))
                    }
                    @if group.topics.len() > 1 {
                        span.muted title=(group.topics.join(", ")) { " and more" }
                    }
                }
            }
        }
    };
    view::table(&columns, rows)
}

/// Returns `true` if a group reads recent records. Its lag then moves with each commit, which is no trend.
pub(super) fn is_keeping_up(group: &GroupSummary) -> bool {
    group.member_count > 0 && group.lag_seconds.is_some_and(|seconds| seconds < CURRENT_SECONDS_MAX)
}

/// Returns the direction and the speed of the change of a group's lag.
pub(super) fn trend(group: &GroupSummary) -> Markup {
    html! {
        @match (group.lag, group.lag_rate) {
            (Some(0), _) => span.muted { "Caught up" },
            (Some(_), _) if is_keeping_up(group) => span.muted { "Keeping up" },
            (Some(_), Some(rate @ RATE_MIN..)) => span.toned.warning { "↑ Growing " (format::rate(rate)) },
            (Some(_), Some(rate)) if rate <= -RATE_MIN => {
                span.toned.good { "↓ Shrinking " (format::rate(-rate)) }
            },
            (Some(_), Some(_)) => span.muted { "Steady" },
            _ => span.muted { (format::UNKNOWN) },
        }
    }
}

/// Returns the badge of a group's state.
pub(super) fn state(state: &str) -> Markup {
    let tone = match state {
        "Stable" => Tone::Good,
        "Empty" | "Dead" => Tone::Neutral,
        "NotReady" => Tone::Warning,
        _ => Tone::Info,
    };
    view::badge(tone, state)
}
