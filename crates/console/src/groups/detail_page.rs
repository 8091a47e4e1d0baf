//! The page of one group.

use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::audit::Filter;
use ottla_reports::report::Rebalance;
use serde::Deserialize;

use super::detail::{Group, Member, Partition, load, member_columns, partition_columns, rebalance_columns};
use super::list::{RATE_MIN, is_keeping_up, state, trend};
use crate::view::format::{self, count, duration, optional};
use crate::view::{self, Action, Chart, Icon, ListParams, Page, Section, Tone, Unit};
use crate::{HttpError, Session, diagnosis, history};

/// Maximum number of topics that a member's row lists.
const TOPIC_COUNT_MAX: usize = 5;

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Tab {
    #[default]
    Partitions,
    Members,
    Rebalances,
    History,
}

#[derive(Deserialize)]
pub(super) struct Options {
    id: String,
    #[serde(default)]
    tab: Tab,
}

pub(super) async fn show(
    session: Session,
    Query(Options { id, tab }): Query<Options>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let group = load(&session.cluster, &id, &params).await?;

    let subtitle = html! {
        (state(&group.summary, &diagnosis::Findings::new(&group.findings)))
        span {
            (group.summary.kind) " group"
            @if !["", "consumer", "share", "streams"].contains(&group.protocol_type.as_str()) {
                " · protocol " (view::name(&group.protocol_type))
            }
            @if !group.assignor.is_empty() { " · assignor " (view::name(&group.assignor)) }
            " · coordinated by " a href={ "/brokers/" (group.coordinator) } { "broker " (group.coordinator) }
        }
    };

    let delete = Action::new("Delete group", "DELETE", &format!("/api/v1/groups?id={}", view::encode(&id)))
        .class("danger")
        .confirm_by_typing("The group loses its offsets. It must have no members. Its topics remain.", &id)
        .done("The group was deleted.")
        .then("/groups");
    let actions = html! {
        a.button.write href={ "/groups/reset?id=" (view::encode(&id)) } { "Reset offsets" }
        (delete)
    };

    let paged = |total: usize, table: Markup, empty: Markup| {
        html! {
            @if total > 0 {
                (table)
                (view::pager(&params, total))
            } @else if params.filter.is_empty() {
                (empty)
            } @else {
                (view::empty_state(Icon::Search, "Nothing matches the filter", ""))
            }
        }
    };

    let (label, list) = match tab {
        Tab::Partitions => {
            let help = "The group has no offsets and no assignments yet.";
            let empty = view::empty_state(Icon::Layers, "No partitions", help);
            ("Partitions", paged(group.partitions.total, partitions(&params, &group.partitions.items), empty))
        }
        Tab::Members => {
            let help = "The group's offsets can be reset while it is empty.";
            let empty = view::empty_state(Icon::People, "No members", help);
            ("Members", paged(group.members.total, members(&params, &group.members.items), empty))
        }
        Tab::Rebalances => {
            let help = "None since this coordinator loaded the group.";
            let empty = view::empty_state(Icon::Arrows, "No rebalances", help);
            ("Rebalances", paged(group.rebalances.total, rebalances(&params, &group.rebalances.items), empty))
        }
        Tab::History => {
            let filter = Filter { group: Some(id.clone()), ..Filter::default() };
            ("History", history::events(&session, &params, filter).await)
        }
    };

    let url = |label: &str| format!("{}&tab={}#lists", view::group_url(&id), label.to_lowercase());
    let tabs = ["Partitions", "Members", "Rebalances", "History"].map(|label| (label, url(label)));
    Ok(Page::detail(&session, Section::Groups, &id).subtitle(subtitle).actions(actions).render(html! {
        (view::live("summary", summary(&group)))
        div #lists { (view::tabs(&tabs, label)) }
        (view::filter_box(&params, &format!("Filter {}", label.to_lowercase())))
        (view::live("list", view::card("", list)))
    }))
}

fn summary(group: &Group) -> Markup {
    let Group { summary, history, .. } = group;

    // A lag that shrinks has a forecast, unless the group keeps up anyway. `rate` is in records per second.
    let age_note = match (summary.lag, summary.lag_rate) {
        (Some(lag), Some(rate)) if lag > 0 && rate < -RATE_MIN && !is_keeping_up(summary) => {
            format!("Catches up in about {}", duration((lag as f64 / -rate).ceil()))
        }
        _ => "Age of the oldest unread record".into(),
    };

    let topics = html! {
        @if let Some(topic) = summary.topics.first() { "Reading " (view::link(&view::topic_url(topic), topic)) }
        @if summary.topics.len() > 1 { " and more" }
    };
    let records = history.iter().map(|sample| (sample.at, sample.lag as f64));
    let seconds = history.iter().filter_map(|sample| Some((sample.at, sample.lag_seconds?)));

    html! {
        (view::unavailable(&group.unavailable))
        @for finding in &group.findings { (diagnosis::page::finding(finding, false)) }
        (view::tiles(html! {
            (view::tile("Lag in records", optional(summary.lag, count), trend(summary)))
            (view::tile("Time lag", optional(summary.lag_seconds, duration), age_note))
            (view::tile("Members", count(summary.member_count), topics))
        }))
        div.columns {
            (Chart::new("Lag", Unit::Count).without_gaps().series("Unread records", records))
            (Chart::new("Time lag", Unit::Seconds).without_gaps().series("Oldest unread record", seconds))
        }
    }
}

fn partitions(params: &ListParams, partitions: &[Partition]) -> Markup {
    let lag_max = partitions.iter().filter_map(|row| row.progress.lag).max().unwrap_or(0);
    let rows = html! {
        @for Partition { progress, member_ids, member_count } in partitions {
            tr {
                td { (view::link(&view::topic_url(&progress.topic), &progress.topic)) }
                td.num { (progress.partition) }
                td.num {
                    (optional(progress.lag, count))
                    (view::meter(progress.lag.unwrap_or(0) as f64 / lag_max as f64, Tone::Info))
                }
                td.num { (optional(progress.lag_seconds, duration)) }
                td.num {
                    @if progress.offset.is_some() && progress.offset < progress.log_start_offset {
                        (view::badge(Tone::Critical, "Before the log start")) " "
                    }
                    (optional(progress.offset, count))
                }
                td.num { (optional(progress.end_offset, count)) }
                td.muted {
                    @match member_ids.as_slice() {
                        [] => "Unassigned",
                        [id] => (view::name(id)),
                        _ => (format::plural(*member_count, "member")),
                    }
                }
            }
        }
    };
    partition_columns().render(params, rows)
}

fn members(params: &ListParams, members: &[Member]) -> Markup {
    let rows = html! {
        @for Member { member, lag, topics: assignment, .. } in members {
            tr {
                td {
                    (view::name(&member.client_id))
                    @if let Some(instance) = &member.instance_id {
                        div.muted.small { "Instance " (view::name(instance)) }
                    }
                }
                td { (view::name(member.host.trim_start_matches('/'))) }
                td.wrap {
                    @for (topic, indexes) in assignment.iter().take(TOPIC_COUNT_MAX) {
                        div {
                            (view::link(&view::topic_url(topic), topic)) " " span.muted { (ranges(indexes)) }
                        }
                    }
                    @match assignment.len() {
                        0 => span.muted { "No partitions" },
                        ..=TOPIC_COUNT_MAX => {},
                        all => span.muted { "and " (format::plural(all - TOPIC_COUNT_MAX, "more topic")) },
                    }
                }
                td.num { (optional(*lag, count)) }
                td.muted { (view::name(&member.member_id)) }
            }
        }
    };
    member_columns().render(params, rows)
}

fn rebalances(params: &ListParams, rebalances: &[Rebalance]) -> Markup {
    let name = |text: &Option<String>| text.as_deref().map_or(html! { (format::UNKNOWN) }, view::name);
    let rows = html! {
        @for rebalance in rebalances {
            tr {
                td.muted { (format::time(rebalance.at)) }
                td.num { (rebalance.epoch) }
                td.wrap { (rebalance.cause) }
                td { (name(&rebalance.client_id)) }
                td { (name(&rebalance.host)) }
                td.muted { (name(&rebalance.member_id)) }
            }
        }
    };
    rebalance_columns().render(params, rows)
}

/// Formats sorted indexes as ranges, such as `0–3, 7`. An ellipsis replaces all ranges after the first 20.
fn ranges(indexes: &[i32]) -> String {
    let range = |run: &[i32]| match run {
        [first, .., last] => format!("{first}–{last}"),
        _ => run.iter().map(i32::to_string).collect(),
    };
    let mut runs = indexes.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(range);
    let mut shown: Vec<String> = runs.by_ref().take(20).collect();
    if runs.next().is_some() {
        shown.push("…".to_owned());
    }
    shown.join(", ")
}
