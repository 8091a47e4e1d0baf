//! The groups that read a topic, with their lag in it.

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};

use super::{detail, frame, metadata};
use crate::groups::{Groups, load, table};
use crate::view::{self, Icon, ListParams};
use crate::{HttpError, Session};

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Json<Groups>, HttpError> {
    metadata::describe(session.cluster.client(), &name).await?;
    load(&session, &params, Some(&name)).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let topic = metadata::describe(cluster.client(), &name).await?;
    let (topic, list) =
        tokio::try_join!(detail::load(cluster, &name, &topic), load(&session, &params, Some(&name)))?;

    let list = html! {
        @if list.groups.total > 0 {
            (table(&params, &list.groups.items, &session.findings.latest()))
            (view::pager(&params, list.groups.total))
        } @else if params.filter.is_empty() {
            (view::empty_state(Icon::People, "No group reads this topic", html! {
                p { "A group appears here when it is assigned a partition, or commits an offset." }
                (view::command(&format!("ottla consume {name} --group my-group")))
            }))
        } @else {
            (view::empty_state(Icon::Search, "No group matches the filter", "Try a shorter part of the id."))
        }
    };

    let content =
        html! { (view::filter_box(&params, "Filter groups")) (view::live("groups", view::card("", list))) };
    Ok(frame::render(&session, &topic, "Groups", &content))
}
