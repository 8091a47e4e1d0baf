//! The list of groups, merged from all coordinators.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::Unavailable;
use ottla_reports::report::{GroupSummary, GroupsQuery};
use serde::{Deserialize, Serialize};

use crate::diagnosis::Findings;
use crate::view::{self, Icon, ListParams, Page, Paged, Section, Table, Tone, format};
use crate::{HttpError, Session, blocking};

/// Smallest change of a lag that counts as a trend, in records per second.
pub(super) const RATE_MIN: f64 = 0.05;
/// Time lag below which a group keeps up: two intervals of the Java consumer's automatic commits.
const CURRENT_SECONDS_MAX: f64 = 10.0;

/// The query parameters, besides those of every list.
#[derive(Deserialize)]
pub(super) struct Options {
    topic: Option<String>,
}

/// One page of the groups.
#[derive(Serialize)]
pub(crate) struct Groups {
    #[serde(flatten)]
    pub groups: Paged<GroupSummary>,
    pub unavailable: Vec<Unavailable>,
}

/// Loads a page of the groups, by default largest lag first. With a `topic`, it has only that topic's groups
/// and lag.
pub(crate) async fn load(
    session: &Session,
    params: &ListParams,
    topic: Option<&str>,
) -> Result<Groups, HttpError> {
    // A monitor can select its first groups in two orders. Any other needs all groups.
    let needs_all = !matches!(params.get("sort"), "" | "-lag" | "group");
    let query = GroupsQuery {
        filter: params.filter.clone(),
        topic: topic.map(str::to_owned),
        is_sorted_by_lag: params.get("sort") != "group",
        limit: if needs_all { usize::MAX } else { params.end() },
    };
    let mut all = session.cluster.query_all(&query).await?;

    // A monitor limits its response. If it has omitted groups, the order may be wrong, which is reported.
    let truncated =
        all.results.iter().filter(|(_, listing)| needs_all && listing.items.len() < listing.total);
    for (node, listing) in truncated {
        let reason =
            format!("only {} of its groups are sorted; use a filter", format::count(listing.items.len()));
        all.unavailable.push(Unavailable::new(node.0, reason));
    }

    let findings = session.findings.latest();
    let params = params.clone();
    let merge = move || -> Result<Groups, HttpError> {
        let total: usize = all.results.iter().map(|(_, listing)| listing.total).sum();
        let mut groups: Vec<_> = all.results.into_iter().flat_map(|(_, listing)| listing.items).collect();
        let received_count = groups.len();

        groups.sort_by(|a, b| a.id.cmp(&b.id));
        // Until their next samples, both the old and the new coordinator report a group that has moved.
        groups.dedup_by(|a, b| a.id == b.id);
        let total = total.saturating_sub(received_count - groups.len());

        let groups = params.select(columns(&findings).sort(&params, groups)?, total);
        Ok(Groups { groups, unavailable: all.unavailable })
    };

    // Sorting all groups can take long, so it must not run on the thread that serves the probes.
    if needs_all { blocking::run(merge).await? } else { merge() }
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Groups>, HttpError> {
    load(&session, &params, options.topic.as_deref()).await.map(Json)
}

pub(super) async fn show(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let topic = options.topic.as_deref();
    let Groups { groups, unavailable } = load(&session, &params, topic).await?;

    let list = html! {
        @if groups.total > 0 {
            (table(&params, &groups.items, &session.findings.latest()))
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
        (view::filter_box(&params, "Filter groups"))
        (view::live("groups", html! { (view::unavailable(&unavailable)) (view::card("", list)) }))
    }))
}

fn columns(findings: &Findings) -> Table<'_, GroupSummary> {
    Table::<GroupSummary>::new("-lag")
        .text("Group", "group", |group| &group.id)
        .ranked("State", "state", |group| {
            let state = match group.state.as_str() {
                "Stable" => 0,
                "Empty" | "Dead" => 1,
                "NotReady" => 3,
                _ => 2,
            };

            // The findings decide the order, and the state, which is below 4, only breaks ties.
            4 * findings.of_group(&group.id).rank() + state
        })
        .number("Lag", "lag", |group| group.lag)
        .number("Time lag", "behind_seconds", |group| group.lag_seconds)
        .ranked("Trend", "lag_rate", |group| group.lag_rate)
        .text("Type", "type", |group| &group.kind)
        .number("Members", "member_count", |group| group.member_count)
        .text("Topics", "topics", |group| group.topics.first().map_or("", String::as_str))
}

/// Returns a table of sorted groups with their lag, for the content of a card.
pub(crate) fn table(params: &ListParams, groups: &[GroupSummary], findings: &Findings) -> Markup {
    let rows = html! {
        @for group in groups {
            tr {
                td { (view::link(&view::group_url(&group.id), &group.id)) }
                td.badges { (state(group, findings)) }
                td.num { (format::optional(group.lag, format::count)) }
                td.num { (format::optional(group.lag_seconds, format::duration)) }
                td { (trend(group)) }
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
    columns(findings).render(params, rows)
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

/// Returns the badges of a group's findings and of its state. `Stable` means only that no rebalance is in
/// progress, so it is green only if the group also reads recent records.
pub(super) fn state(group: &GroupSummary, findings: &Findings) -> Markup {
    let badges = findings.of_group(&group.id);
    let is_healthy = findings.is_complete() && !badges.has_problem();
    let tone = match group.state.as_str() {
        "Stable" if is_healthy && (group.lag == Some(0) || is_keeping_up(group)) => Tone::Good,
        "Stable" | "Empty" | "Dead" => Tone::Neutral,
        "NotReady" => Tone::Warning,
        _ => Tone::Info,
    };
    html! { (badges) (view::badge(tone, &group.state)) }
}
