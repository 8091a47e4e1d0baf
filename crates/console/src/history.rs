//! The audit log: the page of the cluster, the History tabs of topics and groups, and the undo of an event.

use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use maud::{Markup, html};
use ottla_reports::audit::undo::{self, OnConflict, Plan, Target, UndoError};
use ottla_reports::audit::{
    self, AuditLog, BATCH_SIZE_MAX, Entry, EventId, Filter, Listing, ReadError, Search, summary,
};
use serde_json::{Value, json};

use crate::error::within;
use crate::memory::record_reader;
use crate::view::{self, Action, Confirmation, Icon, ListParams, Page, Section, Tone, format};
use crate::{HttpError, Session};

/// Maximum number of events in a list. Each can have 64 KiB.
const LIMIT_MAX: usize = 100;
/// Maximum number of records that a list searches in each partition. A live page repeats its search.
const RECORD_COUNT_MAX: i64 = 10_000;
/// Maximum number of changes that the preview of an undo shows.
const PREVIEW_LINES_MAX: usize = 20;
/// Maximum time to read the audit log, or to plan or apply an undo.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/history", get(page))
        .route("/api/v1/history", get(list))
        .route("/api/v1/history/{id}/undo", get(preview_undo).post(apply_undo))
}

/// Returns the content of a card with the latest events that `filter` and the filter box select. If the audit
/// log cannot be read, it shows the reason, so that the rest of the page remains.
pub(crate) async fn events(session: &Session, params: &ListParams, filter: Filter) -> Markup {
    let listing = match load(session, params, filter).await {
        Ok(listing) => listing,
        Err(error) => {
            let reason = view::prose(&view::sentence(&error.message));
            return view::empty_state(Icon::History, "The history is not available", reason);
        }
    };

    html! {
        @if listing.entries.is_empty() {
            (view::empty_state(Icon::History, "No events were found", ""))
        } @else {
            (table(&listing.entries))
        }
        @if listing.is_partial {
            div.padded { (view::notice(Tone::Warning, view::prose(&format!(
                "Only the latest {} events of each kind were searched. `ottla audit` searches all.",
                format::count(RECORD_COUNT_MAX)
            )))) }
        } @else if listing.has_more {
            p.padded.muted { (view::prose("There are earlier events. Use the filter, or `ottla audit`.")) }
        }
    }
}

async fn page(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let events = events(&session, &params, filter_of(&params)?).await;

    Ok(Page::new(&session, Section::History, "History")
        .subtitle(html! { "The audit log: changes with their authors, denials and failed logins." })
        .render(html! {
            (view::filter_box(&params, "Filter events"))
            (view::live("history", view::card("", events)))
        }))
}

async fn list(session: Session, params: ListParams) -> Result<Json<Value>, HttpError> {
    let Listing { entries, has_more, is_partial } = load(&session, &params, filter_of(&params)?).await?;
    let items = Value::Array(entries.iter().map(Entry::to_json).collect());
    Ok(Json(json!({ "items": items, "has_more": has_more, "is_partial": is_partial })))
}

async fn preview_undo(session: Session, Path(id): Path<String>) -> Result<Json<Value>, HttpError> {
    let plan = prepare_undo(&session, &id).await?;

    let mut lines = plan.lines();
    if lines.len() > PREVIEW_LINES_MAX {
        let omitted_count = lines.split_off(PREVIEW_LINES_MAX).len();
        lines.push(format!("and {omitted_count} more"));
    }

    let admin = session.cluster.admin();
    lines.extend(tokio::time::timeout(TIMEOUT, undo::lost_records(&admin, &plan)).await.ok().flatten());

    let mut result = plan.to_json();
    result["lines"] = lines.into();
    Ok(Json(result))
}

async fn apply_undo(
    session: Session,
    Path(id): Path<String>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&id)?;

    // The plan is computed again. It can differ from the preview only by a conflict, which is refused: all
    // the values that it restores come from the event.
    let plan = prepare_undo(&session, &id).await?;
    within(TIMEOUT, undo::apply(&session.cluster.admin(), &plan)).await?;
    Ok(Json(plan.to_json()))
}

async fn prepare_undo(session: &Session, id: &str) -> Result<Plan, HttpError> {
    let id: EventId = id.parse().map_err(HttpError::bad_request)?;

    let log = open(session).await?;
    let entry = within(TIMEOUT, log.get(id)).await?;
    within(TIMEOUT, undo::prepare(&session.cluster.admin(), &entry.event, OnConflict::Refuse)).await
}

async fn open(session: &Session) -> Result<AuditLog, HttpError> {
    // Check the access first. A live page would otherwise add a denial to the audit log every few seconds.
    within(TIMEOUT, audit::check_access(&session.cluster)).await?;
    within(TIMEOUT, AuditLog::open(session.cluster.client(), record_reader(BATCH_SIZE_MAX))).await
}

async fn load(session: &Session, params: &ListParams, filter: Filter) -> Result<Listing, HttpError> {
    params.reject_sort()?;
    if params.page > 1 || params.limit > LIMIT_MAX {
        return Err(HttpError::bad_request(format!(
            "the history has one page of at most {LIMIT_MAX} events"
        )));
    }

    let filter = Filter { text: non_empty(&params.filter), ..filter };
    let search = Search {
        is_selected: &|event| filter.matches(event),
        since_ms: None,
        limit: params.limit,
        record_count_max: RECORD_COUNT_MAX,
    };

    let log = open(session).await?;
    within(TIMEOUT, log.search(search)).await
}

/// Returns the filter in the query parameters `topic`, `group`, `principal` and `action`.
fn filter_of(params: &ListParams) -> Result<Filter, HttpError> {
    let action = non_empty(params.get("action")).map(|name| Filter::parse_action(&name));

    Ok(Filter {
        topic: non_empty(params.get("topic")),
        group: non_empty(params.get("group")),
        principal: non_empty(params.get("principal")),
        action: action.transpose().map_err(HttpError::bad_request)?,
        text: None,
    })
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn table(entries: &[Entry]) -> Markup {
    html! {
        div.scroll {
            table {
                thead { tr {
                    @for label in ["Time", "Author", "Action", "Resource", "Change"] {
                        th scope="col" { (label) }
                    }
                    th scope="col" { span.sr-only { "Actions" } }
                } }
                tbody { @for entry in entries { (row(entry)) } }
            }
        }
    }
}

fn row(entry: &Entry) -> Markup {
    let Entry { id, event } = entry;
    let author = &event.author;

    html! {
        tr {
            td { (format::time(event.time_ms)) div.small.muted { "Event " (id) } }
            td {
                (view::name(&author.principal))
                div.small.muted {
                    @if let Some(address) = author.address { (address) " " }
                    @if let Some(client_id) = &author.client_id { (view::name(client_id)) }
                }
            }
            td {
                @let tone = if event.action.is_change() { Tone::Neutral } else { Tone::Warning };
                (view::badge(tone, event.action.name()))
            }
            td.wrap { (view::text(&event.resource.to_string())) }
            td.wrap { @for part in summary(event) { div { (view::text(&part)) } } }
            td.end { (undo_button(entry)) }
        }
    }
}

/// Returns the button, or for a change that can never be undone, a label whose tooltip has the reason.
fn undo_button(Entry { id, event }: &Entry) -> Markup {
    let url = format!("/api/v1/history/{id}/undo");

    html! {
        @match Target::of(event) {
            Ok(_) => (
                Action::new("Undo", "POST", &url)
                    .class("small")
                    .confirm(&format!("This restores the values from before event {id}."), &id.to_string())
                    .details(&url)
                    .done("The change was undone.")
            ),
            Err(refusal) if event.action.is_change() => {
                span.small.muted title=(view::sentence(&refusal.to_string())) { "No undo" }
            },
            Err(_) => {},
        }
    }
}

impl From<ReadError> for HttpError {
    fn from(error: ReadError) -> Self {
        let status = match error {
            ReadError::NoTopic | ReadError::NoEvent(_) => StatusCode::NOT_FOUND,
            ReadError::Denied => StatusCode::FORBIDDEN,
            ReadError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<UndoError> for HttpError {
    fn from(error: UndoError) -> Self {
        let message = format!("cannot undo this event: {error}");
        let status = match error {
            UndoError::Refused(_) => StatusCode::CONFLICT,
            UndoError::Group(error) => Self::from(error).status,
            UndoError::Client(error) | UndoError::Incomplete { error, .. } => Self::from(error).status,
        };
        Self::new(status, message)
    }
}
