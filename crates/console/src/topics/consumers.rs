//! The groups that read a topic, with their lag in it.

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};
use serde::Serialize;

use super::{detail, frame, metadata};
use crate::report::{GroupSummary, GroupsQuery};
use crate::view::{self, Column, Icon, ListParams, Paged, format};
use crate::{Cluster, HttpError, Session, Unavailable};

#[derive(Serialize)]
pub(super) struct GroupList {
    #[serde(flatten)]
    groups: Paged<GroupSummary>,
    unavailable: Vec<Unavailable>,
}

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Json<GroupList>, HttpError> {
    metadata::describe(session.cluster.client(), &name).await?;
    load(&session.cluster, &name, &params).await.map(Json)
}

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let topic = metadata::describe(cluster.client(), &name).await?;
    let (topic, list) =
        tokio::try_join!(detail::load(cluster, &name, &topic), load(cluster, &name, &params))?;
    let list = html! {
        @if list.groups.total > 0 {
            (table(&list.groups.items))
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

async fn load(cluster: &Cluster, name: &str, params: &ListParams) -> Result<GroupList, HttpError> {
    let query = GroupsQuery {
        filter: params.filter.clone(),
        topic: Some(name.to_owned()),
        is_sorted_by_lag: true,
        limit: params.end(),
    };
    let listings = cluster.query_all(&query).await?;
    let total = listings.results.iter().map(|(_, listing)| listing.total).sum();
    let mut groups: Vec<_> = listings.results.into_iter().flat_map(|(_, listing)| listing.items).collect();
    groups.sort_by(|a, b| b.lag.cmp(&a.lag).then_with(|| a.id.cmp(&b.id)));
    Ok(GroupList { groups: params.select(groups, total), unavailable: listings.unavailable })
}

fn table(groups: &[GroupSummary]) -> Markup {
    let columns = [
        Column::Text("Group"),
        Column::Text("Type"),
        Column::Text("State"),
        Column::Number("Members"),
        Column::Number("Lag in this topic"),
        Column::Number("Time lag"),
    ];
    let rows = html! {
        @for group in groups {
            tr {
                td { (view::link(&view::group_url(&group.id), &group.id)) }
                td { (group.kind) }
                td { (crate::groups::state(&group.state)) }
                td.num { (format::count(group.member_count)) }
                td.num { (format::optional(group.lag, format::count)) }
                td.num { (format::optional(group.lag_seconds, format::duration)) }
            }
        }
    };
    view::table(&columns, rows)
}
