//! The recent log lines of all nodes.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_protocol::types::BrokerId;
use ottla_reports::Unavailable;
use ottla_reports::report::{Event, EventsQuery};
use serde::{Deserialize, Serialize};

use crate::view::{self, Icon, ListParams, Page, Paged, Section, Tone, format};
use crate::{HttpError, Session};

/// Maximum number of events that the list takes from each node.
const EVENT_COUNT_MAX: usize = 1000;
/// Maximum time between two nodes' lines about the same metadata change, in milliseconds.
const DUPLICATE_WINDOW_MS: u64 = 60_000;

/// An event, and the nodes that logged it.
#[derive(Debug, Serialize)]
pub(super) struct ClusterEvent {
    #[serde(flatten)]
    event: Event,
    nodes: Vec<i32>,
}

/// The lowest level that the list includes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    #[default]
    Info,
    Warn,
    Error,
}

#[derive(Deserialize)]
pub(super) struct Options {
    #[serde(default)]
    level: Level,
}

#[derive(Serialize)]
pub(super) struct Events {
    #[serde(flatten)]
    events: Paged<ClusterEvent>,
    unavailable: Vec<Unavailable>,
}

/// Merges the events of several nodes, newest first. A cluster-wide event appears once, at its first time.
pub(super) fn merge(results: Vec<(BrokerId, Vec<Event>)>) -> Vec<ClusterEvent> {
    let of_node =
        |(node, events): (BrokerId, Vec<Event>)| events.into_iter().rev().map(move |it| (node.0, it));
    let mut all: Vec<(i32, Event)> = results.into_iter().flat_map(of_node).collect();
    all.sort_by_key(|(_, event)| event.at);
    let mut merged = Vec::<ClusterEvent>::new();
    let mut indexes_by_text = BTreeMap::<_, Vec<usize>>::new();
    for (node, event) in all {
        if event.is_cluster_wide {
            let indexes = indexes_by_text.entry((event.message.clone(), event.fields.clone())).or_default();
            // A node that logs the same words again reports another change.
            let is_same = |first: &ClusterEvent| {
                first.event.at.abs_diff(event.at) <= DUPLICATE_WINDOW_MS && !first.nodes.contains(&node)
            };
            if let Some(&index) = indexes.iter().find(|&&index| is_same(&merged[index])) {
                merged[index].nodes.push(node);
                continue;
            }
            indexes.push(merged.len());
        }
        merged.push(ClusterEvent { event, nodes: vec![node] });
    }
    merged.reverse();
    merged
}

async fn load(session: &Session, params: &ListParams, level: Level) -> Result<Events, HttpError> {
    params.reject_sort()?;
    let query = EventsQuery { filter: params.filter.clone(), limit: EVENT_COUNT_MAX };
    let mut all = session.cluster.query_all(&query).await?;
    for (_, events) in &mut all.results {
        events.retain(|event| match level {
            Level::Info => true,
            Level::Warn => event.level != "INFO",
            Level::Error => event.level == "ERROR",
        });
    }
    let events = merge(all.results);
    let total = events.len();
    Ok(Events { events: params.select(events, total), unavailable: all.unavailable })
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Events>, HttpError> {
    load(&session, &params, options.level).await.map(Json)
}

pub(super) async fn show(
    session: Session,
    params: ListParams,
    Query(Options { level }): Query<Options>,
) -> Result<Markup, HttpError> {
    let Events { events, unavailable } = load(&session, &params, level).await?;
    let levels = html! {
        select name="level" aria-label="Level" {
            option value="info" { "All levels" }
            option value="warn" selected[level == Level::Warn] { "Warnings and errors" }
            option value="error" selected[level == Level::Error] { "Errors" }
        }
    };
    let card =
        view::card("", html! { (list(&events.items, format::time)) (view::pager(&params, events.total)) });
    Ok(Page::new(&session, Section::Events, "Events")
        .subtitle(html! { "The latest log lines of all brokers, since each of them started." })
        .render(html! {
            (view::filter_box_with(&params, "Filter events", levels))
            (view::live("events", html! { (view::unavailable(&unavailable)) (card) }))
        }))
}

/// Returns a list of events, for the content of a card.
pub(super) fn list(events: &[ClusterEvent], time: fn(i64) -> Markup) -> Markup {
    html! {
        @if events.is_empty() { (view::empty_state(Icon::Clock, "No events", "")) }
        ol.events {
            @for ClusterEvent { event, nodes } in events {
                li {
                    span.muted { (time(event.at)) }
                    span.muted {
                        @match nodes.first().filter(|_| !event.is_cluster_wide) {
                            Some(node) => { "Broker " (node) },
                            None => "Cluster",
                        }
                    }
                    div {
                        @match event.level.as_str() {
                            "WARN" => { (view::badge(Tone::Warning, "Warning")) " " },
                            "ERROR" => { (view::badge(Tone::Critical, "Error")) " " },
                            _ => {},
                        }
                        span.message { (event.message) }
                        @for (name, value) in &event.fields { " " span.pair { (name) "=" bdi { (value) } } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_wide_events_appear_once_and_repetitions_are_kept() {
        let event = |at, is_cluster_wide| Event { at, is_cluster_wide, ..Event::default() };
        let first = vec![event(30, false), event(20, true), event(10, true)];
        let second = vec![event(900_000, true), event(31, false), event(22, true), event(21, true)];
        let merged = merge(vec![(BrokerId(1), first), (BrokerId(2), second)]);
        let merged: Vec<_> = merged.iter().map(|it| (it.event.at, it.nodes.as_slice())).collect();
        assert_eq!(merged, [(900_000, &[2][..]), (31, &[2]), (30, &[1]), (20, &[1, 2]), (10, &[1, 2])]);
    }
}
