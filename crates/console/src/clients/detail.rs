//! The clients with one client id: their connections, throttling and telemetry.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::Unavailable;
use ottla_reports::clients::merge;
use ottla_reports::report::{
    ClientDetails, ClientQuery, ClientReport, ConnectionReport, TelemetryReport, TelemetrySeries, Throttling,
};
use serde::Serialize;

use super::badges;
use crate::access::quotas::format_quota;
use crate::view::{
    Icon, ListParams, Page, Section, Table, Tone, card, card_with, empty_state, encode, format, link, live,
    name, notice, tile, tiles, unavailable,
};
use crate::{HttpError, Session};

/// The clients with one client id, by principal and host.
#[derive(Serialize)]
pub(super) struct Clients {
    items: Vec<Client>,
    /// `true` if further clients have the id.
    is_truncated: bool,
    unavailable: Vec<Unavailable>,
}

#[derive(Serialize)]
struct Client {
    #[serde(flatten)]
    summary: ClientReport,
    connections: Vec<Connection>,
    telemetry: Vec<TelemetryReport>,
}

#[derive(Serialize)]
struct Connection {
    broker: i32,
    #[serde(flatten)]
    report: ConnectionReport,
}

pub(super) async fn json(
    session: Session,
    Query(query): Query<ClientQuery>,
) -> Result<Json<Clients>, HttpError> {
    let clients = load(&session, &query).await?;
    if clients.items.is_empty() && clients.unavailable.is_empty() {
        return Err(HttpError::not_found("no client with this id is connected"));
    }
    Ok(Json(clients))
}

pub(super) async fn page(
    session: Session,
    Query(query): Query<ClientQuery>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let clients = load(&session, &query).await?;

    let content = html! {
        (unavailable(&clients.unavailable))
        @if clients.is_truncated {
            (notice(Tone::Info, html! {
                "More clients use this id. "
                a href={ "/clients?filter=" (encode(&query.id)) } { "List all of them." }
            }))
        }
        @if clients.items.is_empty() {
            (card("", empty_state(Icon::Plug, "This client is not connected", html! {
                "The page updates when it connects."
            })))
        }
        @for client in &clients.items { (render(&params, client)) }
    };
    Ok(Page::detail(&session, Section::Clients, &query.id).render(live("client", content)))
}

/// Asks every broker for its clients with one client id, and merges those with the same principal and host.
async fn load(session: &Session, query: &ClientQuery) -> Result<Clients, HttpError> {
    let all = session.cluster.query_all(query).await?;

    let mut clients = BTreeMap::new();
    let mut is_truncated = false;
    for (broker, listing) in all.results {
        is_truncated |= listing.total > listing.items.len();
        for ClientDetails { summary, connections, telemetry } in listing.items {
            let client = clients
                .entry((summary.principal.clone(), summary.host.clone()))
                .and_modify(|client: &mut Client| merge(&mut client.summary, &summary))
                .or_insert(Client { summary, connections: Vec::new(), telemetry: Vec::new() });

            client
                .connections
                .extend(connections.into_iter().map(|report| Connection { broker: broker.0, report }));
            client.telemetry.extend(telemetry);
        }
    }

    for Client { telemetry, .. } in clients.values_mut() {
        // An instance that has changed its broker has an older push on the previous one. Sort the newest push
        // of each instance first, and keep only that one.
        telemetry.sort_by(|a, b| (&a.instance_id, b.received_at).cmp(&(&b.instance_id, a.received_at)));
        telemetry.dedup_by(|a, b| a.instance_id == b.instance_id);
    }

    Ok(Clients { items: clients.into_values().collect(), is_truncated, unavailable: all.unavailable })
}

fn render(params: &ListParams, Client { summary, connections, telemetry }: &Client) -> Markup {
    html! {
        div.row {
            (link(&format!("/acls?principal={}", encode(&summary.principal)), &summary.principal))
            span.muted { "from " (summary.host) }
            @if let Some(software) = &summary.software { span.muted { "with " (name(software)) } }
            (badges(summary))
        }
        @if let Some(Throttling { ratio, quota, limit }) = &summary.throttling {
            (notice(Tone::Warning, html! {
                "The quota " code { (quota) }
                @if let Some(limit) = limit { " of " (format_quota(quota, *limit)) }
                " has recently muted this client for " (format::percent(*ratio)) " of the time. "
                a href="/quotas" { "Show quotas" }
            }))
        }
        (tiles(html! {
            (tile("Sent", format::byte_rate(summary.bytes_in_rate), "To all brokers"))
            (tile("Received", format::byte_rate(summary.bytes_out_rate), "From all brokers"))
            (tile("Requests", format::rate(summary.request_rate), "Of all APIs"))
            (tile("Connections", format::count(summary.connection_count), "Open now"))
        }))
        @if !connections.is_empty() {
            (card_with("Connections", html! {
                @if connections.len() < summary.connection_count {
                    (connections.len()) " of " (format::count(summary.connection_count))
                }
            }, connection_table(params, connections)))
        }
        @for report in telemetry { (telemetry_card(params, report)) }
        @if telemetry.is_empty() && !summary.is_internal {
            p.muted.small {
                "This client has pushed no metrics of its own. "
                a href="/clients" { "Collect client metrics" } " to see its lag, poll times and queue times."
            }
        }
    }
}

fn connection_table(params: &ListParams, connections: &[Connection]) -> Markup {
    let columns = Table::<Connection>::new("broker")
        .text("Address", "address", |connection| &connection.report.address)
        .index("Broker", "broker", |connection| connection.broker)
        .text("Listener", "listener", |connection| &connection.report.listener)
        .ranked("Connected", "connected_at", |connection| connection.report.connected_at)
        .number("Requests", "request_count", |connection| connection.report.request_count)
        .number("Sent", "bytes_in", |connection| connection.report.bytes_in)
        .number("Received", "bytes_out", |connection| connection.report.bytes_out)
        .number("Throttled", "throttle_time_ms", |connection| connection.report.throttle_time_ms);
    columns.show(params, connections, |Connection { broker, report }| {
        html! {
            tr {
                td { (report.address) }
                td { (broker) }
                td { (report.listener) }
                td { (format::ago(report.connected_at)) }
                td.num { (format::count(report.request_count)) }
                td.num { (format::bytes(report.bytes_in)) }
                td.num { (format::bytes(report.bytes_out)) }
                td.num {
                    @match report.throttle_time_ms {
                        0 => (format::UNKNOWN),
                        time_ms => (format::millis(time_ms as f64)),
                    }
                }
            }
        }
    })
}

fn telemetry_card(params: &ListParams, report: &TelemetryReport) -> Markup {
    let aside = html! {
        span { "Instance " code { (report.instance_id) } ", pushed " (format::ago(report.received_at)) }
    };

    let columns = Table::<TelemetrySeries>::new("name")
        .parameter("sort_metrics")
        .text("Metric", "name", |series| &series.name)
        .number("Value", "value", |series| series.value);
    let table = columns.show(params, &report.series, |series| {
        html! {
            @let labels: Vec<_> = series.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
            tr {
                td.wrap {
                    // Names differ at their ends, so they are wrapped instead of shortened.
                    bdi.mono { @for part in series.name.split_inclusive('.') { (part) wbr; } }
                    @if !labels.is_empty() { div.muted.small { bdi { (labels.join(", ")) } } }
                }
                td.num { (format_value(series)) }
            }
        }
    });

    let content = html! {
        (table)
        @if report.is_truncated {
            p.padded.muted.small {
                "The client has pushed more than the broker keeps. Subscribe to fewer metrics."
            }
        }
    };
    card_with("Metrics from the client", aside, content)
}

/// Formats a value in the unit that Kafka's naming convention implies. Java's client sends no units.
fn format_value(TelemetrySeries { name, value, is_delta, .. }: &TelemetrySeries) -> String {
    let has = |word: &str| name.split('.').any(|part| part == word);
    let text = match name.rsplit('.').next() {
        Some("avg" | "max") if (has("latency") || has("time")) && !has("ns") => format::millis(*value),
        Some("rate") => format::rate(*value),
        _ if has("ratio") => format::percent(*value),
        _ => format::compact(*value),
    };
    if *is_delta { format!("+{text}") } else { text }
}
