//! Iceberg tables: their lag and their size, the reasons why some make no progress, and queries for them.

use axum::extract::Path;
use axum::routing::get;
use axum::{Json, Router};
use maud::{Markup, html};
use ottla_reports::report::TableStop;
use ottla_reports::tables::{self, Queries, State, Table, resume_command};

use crate::view::format::{self, UNKNOWN, count, optional};
use crate::view::{self, Icon, ListParams, Page, Section, Tone};
use crate::{HttpError, Session};

pub(crate) fn routes() -> Router {
    let json = async |session: Session| Ok::<_, HttpError>(Json(tables::load(&session.cluster, None).await?));
    Router::new()
        .route("/tables", get(list))
        .route("/tables/{topic}", get(detail))
        .route("/api/v1/tables", get(json))
}

/// Returns the path of the page of a table.
pub(crate) fn url_of(topic: &str) -> String {
    format!("/tables/{}", view::encode(topic))
}

fn state_badge(state: State) -> Markup {
    view::badge(tone(state), view::sentence(state.name()).trim_end_matches('.'))
}

async fn list(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let mut all = tables::load(&session.cluster, None).await?;
    all.tables.retain(|table| params.matches(&table.report.topic));
    let page = columns().select(&params, all.tables)?;

    let content = html! {
        @if page.total > 0 {
            (columns().render(&params, html! { @for table in &page.items { (row(table)) } }))
            (view::pager(&params, page.total))
        } @else if params.filter.is_empty() {
            (view::empty_state(Icon::Table, "No tables", html! {
                "The brokers can copy a topic to an Iceberg table, which DuckDB, Spark and others read."
                @match &all.warehouse {
                    Ok(_) => (view::command("ottla table start orders")),
                    Err(reason) => p { (view::prose(&view::sentence(reason))) },
                }
            }))
        } @else {
            (view::empty_state(Icon::Search, "No table matches the filter", ""))
        }
    };

    Ok(Page::new(&session, Section::Tables, "Tables").render(html! {
        (view::filter_box(&params, "Filter tables"))
        (view::live("tables", html! { (view::unavailable(&all.unavailable)) (view::card("", content)) }))
    }))
}

fn columns() -> view::Table<'static, Table> {
    view::Table::<Table>::new("-state")
        .text("Topic", "topic", |table| &table.report.topic)
        .ranked("State", "state", |table| State::Running as u8 - table.state as u8)
        .text("Mode", "mode", |table| &table.report.mode)
        .number("Lag", "lag", |table| table.report.lag)
        .number("Rows", "row_count", Table::row_count)
        .number("Errors", "error_row_count", Table::error_row_count)
        .ranked("Last commit", "last_commit_at", Table::last_commit_at)
}

fn row(table: &Table) -> Markup {
    let report = &table.report;
    html! {
        tr {
            td { (view::link(&url_of(&report.topic), &report.topic)) }
            td {
                (state_badge(table.state))
                @if report.retention_risk.is_some() { " " (view::badge(Tone::Critical, "Near retention")) }
                @if report.is_throttled { " " (view::badge(Tone::Warning, "Throttled")) }
            }
            td { (report.mode) }
            td.num { (optional(report.lag, count)) }
            td.num { (optional(table.row_count(), count)) }
            td.num { (optional(table.error_row_count(), count)) }
            td { (last_commit(table)) }
        }
    }
}

async fn detail(session: Session, Path(topic): Path<String>) -> Result<Markup, HttpError> {
    let all = tables::load(&session.cluster, Some(&topic)).await?;
    let Some(table) = all.get(&topic) else {
        return Err(HttpError::not_found("no table of this topic is being written"));
    };

    let subtitle = html! {
        (state_badge(table.state))
        span { "Iceberg table of the topic " (view::link(&view::topic_url(&topic), &topic)) }
    };
    let content = html! {
        (problems(table))
        @if let Some(stop) = &table.report.stop { (choices(&topic, stop)) }
        (figures(table))
        (view::card("Details", view::facts(&facts(table))))
        @if let Some(queries) = all.queries(table) { (query_cards(table, &queries)) }
    };
    Ok(Page::detail(&session, Section::Tables, &topic)
        .subtitle(subtitle)
        .render(view::live("table", content)))
}

fn problems(table: &Table) -> Markup {
    html! {
        @if let Some(problem) = table.problem() {
            (view::notice(tone(table.state), view::prose(&view::sentence(&problem))))
        }
        @if let Some(risk) = &table.report.retention_risk {
            (view::notice(Tone::Critical, html! {
                strong { "Retention may soon delete records that the table lacks." } " " (view::prose(risk))
            }))
        }
        @if table.report.is_throttled {
            (view::notice(Tone::Warning, "The table waits for the quota of the user who has started it."))
        }
    }
}

fn choices(topic: &str, stop: &TableStop) -> Markup {
    let options = html! {
        div.padded.stack {
            @for option in &stop.options {
                div {
                    p { (view::prose(&view::sentence(&option.effect))) }
                    (view::command(&resume_command(topic, option)))
                }
            }
        }
    };
    view::card("Choose how it continues", options)
}

fn figures(table: &Table) -> Markup {
    let report = &table.report;
    let size = report.contents.as_ref().and_then(|contents| contents.size_bytes);
    let file_count = report.contents.as_ref().and_then(|contents| contents.file_count);

    let pending = format!("{} read for the next commit", format::plural(report.pending_row_count, "row"));
    let files = file_count.map(|count| format!("In {}", format::plural(count, "file"))).unwrap_or_default();
    let interval = format!("Every {}", format::millis(table.commit_interval_ms as f64));

    view::tiles(html! {
        (view::tile("Lag", optional(report.lag, count), pending))
        (view::tile("Rows", optional(table.row_count(), count), "As of the last commit"))
        (view::tile("Errors", optional(table.error_row_count(), count), "Rows that were not decoded"))
        (view::tile("Size", optional(size, format::bytes), files))
        (view::tile("Last commit", last_commit(table), interval))
    })
}

fn facts(table: &Table) -> Vec<(&'static str, Markup)> {
    let report = &table.report;

    let mut facts = vec![("Mode", html! { (report.mode) })];
    if let Some(broker) = table.broker {
        facts.push(("Written by", view::link(&format!("/brokers/{broker}"), &format!("Broker {broker}"))));
    }
    if let Some(contents) = &report.contents {
        facts.push(("Snapshots", html! { (count(contents.snapshot_count)) }));
        if let Some(location) = contents.visible_location() {
            facts.push(("Location", html! { span.mono.wrap { (view::text(location)) } }));
        }
    }

    if let Some(row) = &report.last_error_row {
        let url = format!("{}/records/{}/{}", view::topic_url(&report.topic), row.partition, row.offset);
        let place = format!("Offset {} of partition {}", row.offset, row.partition);
        facts.push((
            "Last error row",
            html! { (view::link(&url, &place)) p.wrap { (view::text(&row.reason)) } },
        ));
    }
    facts
}

fn query_cards(table: &Table, queries: &Queries) -> Markup {
    let duckdb = html! {
        div.padded.stack.queries {
            (view::command(&queries.duckdb))
            @if table.error_row_count().is_some_and(|count| count > 0) { (view::command(&queries.duckdb_errors)) }
        }
    };

    html! {
        (view::card("Query with DuckDB", duckdb))
        (view::card("Query with pyiceberg", html! { div.padded.queries { (view::command(&queries.pyiceberg)) } }))
    }
}

fn last_commit(table: &Table) -> Markup {
    match (table.last_commit_at(), &table.report.contents) {
        (Some(at), _) => format::ago(at),
        (None, Some(_)) => html! { "none" },
        (None, None) => html! { (UNKNOWN) },
    }
}

const fn tone(state: State) -> Tone {
    match state {
        State::Stopped => Tone::Critical,
        State::Failing | State::Unknown => Tone::Warning,
        State::Starting => Tone::Info,
        State::Running => Tone::Good,
    }
}
