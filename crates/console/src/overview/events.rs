//! The recent log lines of all nodes.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::Unavailable;
use ottla_reports::events::{ClusterEvent, EVENT_COUNT_MAX, merge};
use ottla_reports::report::EventsQuery;
use serde::{Deserialize, Serialize};

use crate::view::{self, Icon, ListParams, Page, Paged, Section, Tone, format};
use crate::{HttpError, Session};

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
                        @match nodes.first() {
                            Some(node) if !event.is_cluster_wide => { "Broker " (node) },
                            _ => "Cluster",
                        }
                    }
                    div {
                        @match event.level.as_str() {
                            "WARN" => { (view::badge(Tone::Warning, "Warning")) " " },
                            "ERROR" => { (view::badge(Tone::Critical, "Error")) " " },
                            _ => {},
                        }
                        span.message { (event.message) }
                        @if event.repeat_count > 0 {
                            " " (view::badge(Tone::Neutral, format!("{}+ times", event.repeat_count + 1)))
                        }
                        @for (name, value) in &event.fields { " " span.pair { (name) "=" bdi { (value) } } }
                    }
                }
            }
        }
    }
}
