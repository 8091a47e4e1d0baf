//! The list of the clients of all brokers.

use axum::Json;
use axum::extract::Query;
use maud::{Markup, html};
use ottla_reports::Unavailable;
use ottla_reports::clients::{self, ClientError};
use ottla_reports::report::{ClientReport, ClientsQuery};
use serde::{Deserialize, Serialize};

use super::{badges, subscriptions, url_of};
use crate::diagnosis::Findings;
use crate::view::{
    Icon, ListParams, Page, Paged, Section, Table, card, empty_state, filter_box_with, format, link, live,
    name, pager, unavailable,
};
use crate::{HttpError, Session};

/// Minimum number of clients that are requested from each node. A client can be connected to several nodes,
/// so the nodes' counts cannot be added: the total is exact only if every node returns all its clients.
const COUNTED_CLIENTS: usize = 1000;
/// Maximum number of errors on the page.
const SHOWN_ERRORS_MAX: usize = 20;

#[derive(Deserialize)]
pub(super) struct Options {
    /// `true` to list other nodes and consoles too.
    #[serde(default)]
    internal: bool,
}

#[derive(Serialize)]
pub(super) struct Clients {
    #[serde(flatten)]
    list: Paged<ClientReport>,
    errors: Vec<ClientError>,
    unavailable: Vec<Unavailable>,
}

pub(super) async fn json(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Json<Clients>, HttpError> {
    load(&session, &params, &options).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    params: ListParams,
    Query(options): Query<Options>,
) -> Result<Markup, HttpError> {
    let (clients, subscriptions) =
        tokio::join!(load(&session, &params, &options), subscriptions::load(&session));
    let Clients { list, errors, unavailable: missing } = clients?;

    let internal = html! {
        label.check {
            input type="checkbox" name="internal" value="true" checked[options.internal];
            "Show nodes and consoles"
        }
    };

    let page = Page::new(&session, Section::Clients, "Clients")
        .subtitle(html! { "Connections to all brokers, grouped by client id, principal and host." });
    Ok(page.render(html! {
        (filter_box_with(&params, "Filter by id, user, host or library", internal))
        (live("clients", html! {
            (unavailable(&missing))
            (card("", html! {
                @if list.total > 0 {
                    (rows(&params, &list.items, &errors, &session.findings.latest()))
                    (pager(&params, list.total))
                } @else if params.filter.is_empty() {
                    (empty_state(Icon::Plug, "No clients are connected", html! {
                        "Producers, consumers and tools appear here a few seconds after they connect."
                    }))
                } @else {
                    (empty_state(Icon::Search, "No client matches the filter", ""))
                }
            }))
            @if !errors.is_empty() { (card("Recent errors", error_table(&errors))) }
            // A user may see the clients without the right to see configs.
            @if let Ok(subscriptions) = &subscriptions { (subscriptions::render(&params, subscriptions)) }
        }))
    }))
}

async fn load(session: &Session, params: &ListParams, options: &Options) -> Result<Clients, HttpError> {
    // A monitor selects its first clients by id. Any other order needs all of them, at most 20,000 a node.
    let limit = match params.get("sort") {
        "" | "client_id" => params.end().saturating_add(1).max(COUNTED_CLIENTS),
        _ => usize::MAX,
    };
    let query = ClientsQuery { filter: params.filter.clone(), includes_internal: options.internal, limit };
    let all = clients::list(&session.cluster, &query).await?;

    let sorted = columns().sort(params, all.items)?;
    Ok(Clients { list: params.select(sorted, all.total), errors: all.errors, unavailable: all.unavailable })
}

fn columns() -> Table<'static, ClientReport> {
    Table::<ClientReport>::new("client_id")
        // An empty id must stay first, as in the monitors' order.
        .text("Client id and library", "client_id", |client| {
            if client.client_id.is_empty() { "\0" } else { &client.client_id }
        })
        .text("Principal and host", "principal", |client| &client.principal)
        .number("Connections", "connection_count", |client| client.connection_count)
        .number("Requests", "request_rate", |client| client.request_rate)
        .number("Sent", "bytes_in_rate", |client| client.bytes_in_rate)
        .number("Received", "bytes_out_rate", |client| client.bytes_out_rate)
}

fn rows(
    params: &ListParams,
    clients: &[ClientReport],
    errors: &[ClientError],
    findings: &Findings,
) -> Markup {
    // A finding names only a client id, which unrelated applications may share, such as `rdkafka`. So only a
    // client with errors of its own gets the badges.
    let has_errors = |client: &ClientReport| {
        errors.iter().any(|error| error.client_id == client.client_id && error.principal == client.principal)
    };

    let rows = html! {
        @for client in clients {
            tr {
                td {
                    (link(&url_of(client), &client.client_id)) " "
                    @if has_errors(client) { (findings.of_client(&client.client_id)) }
                    (badges(client))
                    div.muted.small { (name(client.software.as_deref().unwrap_or("Unknown library"))) }
                }
                td { (name(&client.principal)) div.muted.small { (client.host) } }
                td.num { (format::count(client.connection_count)) }
                td.num { (format::rate(client.request_rate)) }
                td.num { (format::byte_rate(client.bytes_in_rate)) }
                td.num { (format::byte_rate(client.bytes_out_rate)) }
            }
        }
    };
    columns().render(params, rows)
}

fn error_table(errors: &[ClientError]) -> Markup {
    let known = |text: &str| {
        if text.is_empty() {
            html! { span.muted { "Unknown" } }
        } else {
            name(text)
        }
    };

    html! {
        div.scroll {
            table {
                thead {
                    tr {
                        th { "Client id" } th { "Principal and host" } th { "Error" }
                        th.num { "Count" } th.num { "Latest" }
                    }
                }
                tbody {
                    @for error in errors.iter().take(SHOWN_ERRORS_MAX) {
                        tr {
                            td { (known(&error.client_id)) }
                            td { (known(&error.principal)) div.muted.small { (error.host) } }
                            td { (error.error) div.muted.small { (name(&error.detail)) } }
                            td.num { (format::count(error.count)) }
                            td.num { (format::ago(error.last_at)) }
                        }
                    }
                }
            }
        }
        @if errors.len() > SHOWN_ERRORS_MAX {
            div.padded.muted { "These are the most frequent of " (errors.len()) ". Filter to find the others." }
        }
    }
}
