//! The audit events of a topic.

use axum::extract::Path;
use maud::{Markup, html};
use ottla_reports::audit::Filter;

use super::{detail, frame, metadata};
use crate::view::{self, ListParams};
use crate::{HttpError, Session, history};

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let topic = metadata::describe(cluster.client(), &name).await?;
    let topic = detail::load(cluster, &name, &topic).await?;
    let events = history::events(&session, &params, Filter { topic: Some(name), ..Filter::default() }).await;

    let content = html! {
        (view::filter_box(&params, "Filter events"))
        (view::live("history", view::card("", events)))
    };
    Ok(frame::render(&session, &topic, "History", &content))
}
