//! The trash: deleted topics, which can be restored or erased.

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_protocol::types::TopicId;
use ottla_reports::Cluster;
use ottla_reports::report::{TrashReport, TrashedTopic};
use ottla_reports::trash::{self, Restore, Restored};
use serde::Deserialize;
use serde_json::{Value, json};

use super::metadata;
use crate::view::{self, Action, Confirmation, Icon, ListParams, Page, Paged, Section, Table, Tone, format};
use crate::{HttpError, Session};

/// Maximum number of problems that the error of an incomplete restore lists.
const PROBLEMS_SHOWN: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RestoreOptions {
    /// `true` if a topic that has the name now goes to the trash.
    #[serde(default)]
    replace: bool,
}

pub(super) async fn api(
    session: Session,
    params: ListParams,
) -> Result<Json<Paged<TrashedTopic>>, HttpError> {
    let report = trash::load(&session.cluster, &[]).await?;
    select(&params, report.entries).map(Json)
}

pub(super) async fn page(session: Session, params: ListParams) -> Result<Markup, HttpError> {
    let mut report = trash::load(&session.cluster, &[]).await?;
    let entries = select(&params, std::mem::take(&mut report.entries))?;

    let rows = html! { @for entry in &entries.items { (row(entry)) } };
    let content = html! {
        (why_off(&report))
        (view::card("", html! {
            @if entries.total == 0 {
                (view::empty_state(Icon::Layers, "No deleted topics", "A deleted topic stays here until it expires."))
            } @else {
                (columns().render(&params, rows))
            }
            (view::pager(&params, entries.total))
        }))
    };
    Ok(Page::detail(&session, Section::Topics, "Trash")
        .subtitle(html! { (format::plural(entries.total, "deleted topic")) })
        .render(html! {
            (view::filter_box(&params, "Filter topics"))
            (view::live("trash", content))
        }))
}

/// Errors: status 409 also if the topic was restored, but records are missing or could not be checked.
pub(super) async fn restore(
    session: Session,
    Path(id): Path<String>,
    Json(options): Json<RestoreOptions>,
) -> Result<Json<Restored>, HttpError> {
    let entry = find(&session.cluster, &id).await?;

    let mut replaced = None;
    if options.replace {
        replaced = match metadata::describe(session.cluster.client(), &entry.topic).await {
            Ok(holder) => Some(TopicId(holder.topic_id)),
            Err(error) if error.status == StatusCode::NOT_FOUND => None,
            Err(error) => return Err(error),
        };
    }

    // Waiting for the partitions must not delay the session's other requests.
    let cluster = Cluster::new(session.cluster.client().with_own_connections());
    let restored = Restore { cluster: &cluster, entry: &entry, replaced }.run().await?;
    if restored.is_complete() {
        return Ok(Json(restored));
    }

    let problems = restored.missing.iter().chain(&restored.unchecked).map(String::as_str);
    let problems = problems.take(PROBLEMS_SHOWN).collect::<Vec<_>>().join("; ");
    let message = format!("topic `{}` is restored, but records may be missing: {problems}", entry.topic);
    Err(HttpError::new(StatusCode::CONFLICT, message))
}

pub(super) async fn purge(
    session: Session,
    Path(id): Path<String>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    let entry = find(&session.cluster, &id).await?;
    confirmation.require(&entry.topic)?;

    trash::purge(&session.cluster.admin(), &entry).await?;
    Ok(Json(json!({ "topic": entry.topic, "topic_id": entry.topic_id })))
}

async fn find(cluster: &Cluster, id: &str) -> Result<TrashedTopic, HttpError> {
    let entries = trash::load(cluster, &[]).await?.entries;
    let entry = entries.into_iter().find(|entry| entry.topic_id == id);
    entry.ok_or_else(|| HttpError::not_found("the trash has no topic with this id"))
}

fn select(params: &ListParams, mut entries: Vec<TrashedTopic>) -> Result<Paged<TrashedTopic>, HttpError> {
    entries.retain(|entry| params.matches(&entry.topic));
    columns().select(params, entries)
}

fn columns() -> Table<'static, TrashedTopic> {
    Table::<TrashedTopic>::new("-deleted_at")
        .text("Topic", "topic", |entry| &entry.topic)
        .number("Partitions", "partitions", |entry| entry.partitions)
        .text("Deleted by", "deleted_by", |entry| &entry.deleted_by)
        .ranked("Deleted", "deleted_at", |entry| entry.deleted_at)
        .ranked("Expires", "expires_at", |entry| entry.expires_at)
        .actions()
}

fn row(entry: &TrashedTopic) -> Markup {
    let name = &entry.topic;
    let url = format!("/api/v1/trash/{}", view::encode(&entry.topic_id));

    let mut restore = Action::new("Restore", "POST", &format!("{url}/restore"))
        .class("small")
        .done(&format!("Restored the topic {name}. No record is missing."))
        .then(&view::topic_url(name));
    if entry.is_name_taken {
        let consequence = format!("Another topic is named {name} now. It goes to the trash instead.");
        restore = restore.body(&json!({ "replace": true })).confirm(&consequence, name);
    }
    let erase = Action::new("Erase", "DELETE", &url)
        .class("danger small")
        .confirm_by_typing("This erases the deleted topic with all its records. It cannot be undone.", name)
        .done(&format!("Erased the topic {name}."));

    html! {
        tr {
            td { (view::name(name)) p.muted.small.mono { (entry.topic_id) } }
            td.num { (format::count(entry.partitions)) }
            td { (view::name(&entry.deleted_by)) }
            td { (format::time(entry.deleted_at)) }
            td { (format::time(entry.expires_at)) }
            td.end.write { (restore) " " (erase) }
        }
    }
}

fn why_off(report: &TrashReport) -> Markup {
    let reason = report.why_unavailable.as_deref().unwrap_or("`ottla.trash.retention.ms` is 0");
    html! {
        @if !report.is_on() {
            (view::notice(Tone::Info, view::prose(&format!("Deletions are final, because {reason}."))))
        }
    }
}
