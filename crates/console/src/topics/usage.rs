//! The tab with a topic's rates, its writers and readers, and their failures.

mod diagram;
mod rates;

use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_reports::report::{FailureReport, UsageQuery, UsageRole};
use ottla_reports::topic_users::{DEFAULT_PERIOD, TopicUser, TopicUsers, recent_users, role_name};
use ottla_reports::usage::{self, Verdict};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

pub(super) use self::rates::api as rates_api;
use super::{detail, frame, metadata};
use crate::error::within;
use crate::view::{self, Icon, ListParams, Table, Tone, format};
use crate::{HttpError, Session};

/// Maximum time to wait for the history of the usage.
const USAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of failures on the page.
const FAILURES_MAX: usize = 20;
/// Maximum number of groups in a reader's row.
const GROUPS_MAX: usize = 3;

/// Permits to hold the usage rows of all brokers in memory.
static COLLECTIONS: Semaphore = Semaphore::const_new(2);

pub(super) async fn api(session: Session, Path(name): Path<String>) -> Result<Json<TopicUsers>, HttpError> {
    metadata::describe(session.cluster.client(), &name).await?;
    load(&session, &name).await.map(Json)
}

/// Returns the lines for the confirmation of a deletion. A user may delete a topic without the right to see
/// its users, so a failure to collect them is a line too.
pub(super) async fn summary_api(
    session: Session,
    Path(name): Path<String>,
) -> Result<Json<Value>, HttpError> {
    let cluster = &session.cluster;
    let metadata = metadata::describe(cluster.client(), &name).await?;

    let collect = async {
        let _turn = COLLECTIONS.acquire().await;
        let usage = usage::collect(cluster, UsageQuery::Topic(name.clone())).await;
        usage.map(|usage| recent_users(&usage, &name))
    };
    let (topic, users) =
        tokio::join!(detail::load(cluster, &name, &metadata), within(USAGE_TIMEOUT, collect));

    let sums = topic?.row.usage;
    let mut lines = vec![format!("size: {}", sums.show(sums.size_bytes, format::bytes))];
    if let Some(tiering) = &sums.tiering {
        lines.push(format!("remote size: {}", sums.show(tiering.remote_bytes, format::bytes)));
    }

    match users {
        Ok(users) => lines.extend(users),
        Err(error) => lines.push(explain(&error)),
    }
    Ok(Json(json!({ "lines": lines })))
}

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let metadata = metadata::describe(cluster.client(), &name).await?;
    let (topic, rates, users) = tokio::join!(
        detail::load(cluster, &name, &metadata),
        rates::load(cluster, &name),
        load(&session, &name)
    );

    // The rates need fewer rights than the users, so the page is useful without the latter.
    let users = match users {
        Ok(report) => render_report(report, &params)?,
        Err(error) => view::notice(Tone::Neutral, view::sentence(&explain(&error))),
    };
    let charts = rates::charts(&rates?);
    let content = view::live("usage", html! { (charts) (users) });
    Ok(frame::render(&session, &topic?, "Usage", &content))
}

async fn load(session: &Session, name: &str) -> Result<TopicUsers, HttpError> {
    let collect = async {
        let _turn = COLLECTIONS.acquire().await;
        TopicUsers::collect(&session.cluster, name, DEFAULT_PERIOD).await
    };
    within(USAGE_TIMEOUT, collect).await
}

fn explain(error: &HttpError) -> String {
    if error.status == StatusCode::FORBIDDEN {
        return "you need DESCRIBE on the cluster to see the writers and readers".to_owned();
    }
    format!("the writers and readers are unknown: {error}")
}

fn render_report(report: TopicUsers, params: &ListParams) -> Result<Markup, HttpError> {
    let diagram = diagram::render(&report);
    let users = user_columns().select(params, report.users)?;

    Ok(html! {
        @if !report.gaps.is_empty() {
            (view::notice(Tone::Neutral, html! {
                strong { "Writers and readers of the last 30 days may be missing." }
                @for gap in &report.gaps { " " (view::sentence(&gap.to_string())) }
            }))
        }
        (view::card("Writers and readers", html! {
            @if users.total > 0 {
                (user_columns().render(params, html! { @for user in &users.items { (user_row(user)) } }))
                (view::pager(params, users.total))
            } @else if let Some(reason) = &report.reason_not_idle {
                (view::empty_state(Icon::People, "Not idle", view::sentence(reason)))
            } @else if report.verdict == Verdict::Idle {
                (view::empty_state(Icon::People, "Idle", "No client has written or read it in 30 days."))
            } @else {
                (view::empty_state(Icon::People, "Usage unknown", "No writer or reader was seen."))
            }
        }))
        @if !report.failures.is_empty() { (failures(&report.failures, params)) }
        @if users.total > 0 { (diagram) }
    })
}

fn user_columns() -> Table<'static, TopicUser> {
    Table::<TopicUser>::new("")
        .text("Role", "role", |user| role_name(user.role))
        .text("Client and library", "client", |user| &user.client)
        .text("Principal and address", "principal", |user| &user.principal)
        .unsorted("Groups")
        .ranked("Recent errors", "errors", |user| user.errors.values().max().copied())
        .ranked("Last seen", "last_seen_at", |user| user.last_seen_at)
        .number("Today", "today_bytes", |user| user.today_bytes)
        .number("30 days", "bytes", |user| user.bytes)
}

fn user_row(user: &TopicUser) -> Markup {
    let tone = if user.role == UsageRole::Writer { Tone::Info } else { Tone::Neutral };
    html! {
        tr {
            td { (view::badge(tone, role_name(user.role))) }
            td {
                (view::name(&user.client))
                div.muted.small { (view::name(user.software.as_deref().unwrap_or("Unknown library"))) }
            }
            td {
                (view::name(&user.principal))
                @if let Some(address) = &user.address { div.muted.small { (address) } }
            }
            td {
                @for group in user.groups.iter().take(GROUPS_MAX) {
                    div { (view::link(&view::group_url(group), group)) }
                }
                (omitted(user.groups.len(), GROUPS_MAX))
            }
            td {
                @for (error, count) in &user.errors {
                    div { (view::badge(Tone::Warning, format!("{} × {error}", format::count(*count)))) }
                }
            }
            td { (format::ago(user.last_seen_at)) }
            td.num { (format::bytes(user.today_bytes)) }
            td.num {
                (format::bytes(user.bytes))
                @if user.cross_zone_bytes > 0 {
                    div.muted.small { (format::bytes(user.cross_zone_bytes)) " across zones" }
                }
            }
        }
    }
}

fn failures(failures: &[FailureReport], params: &ListParams) -> Markup {
    let columns = Table::<FailureReport>::new("")
        .parameter("sort_failures")
        .text("Client id", "client_id", |failure| &failure.client_id)
        .text("Principal and address", "principal", |failure| &failure.principal)
        .text("Request", "api", |failure| &failure.api)
        .text("Error", "error", |failure| &failure.error)
        .ranked("Last failure", "last_at", |failure| failure.last_at)
        .number("Requests", "count", |failure| failure.count);
    let row = |failure: &FailureReport| {
        html! {
            tr {
                td { (view::name(&failure.client_id)) }
                td { (view::name(&failure.principal)) div.muted.small { (failure.host) } }
                td { (failure.api) }
                td { (view::badge(Tone::Warning, &failure.error)) }
                td { (format::ago(failure.last_at)) }
                td.num { (format::count(failure.count)) }
            }
        }
    };

    let shown = failures.get(..FAILURES_MAX).unwrap_or(failures);
    let table = columns.show(params, shown, row);
    view::card_with("Recently failed requests", omitted(failures.len(), FAILURES_MAX), table)
}

/// Returns the note for the items of a list beyond the first `shown_max`, if there are any.
fn omitted(count: usize, shown_max: usize) -> Markup {
    html! {
        @if count > shown_max { div.muted.small { "and " (format::count(count - shown_max)) " more" } }
    }
}
