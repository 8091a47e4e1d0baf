//! Groups of all four kinds.

mod detail;
mod detail_page;
mod list;
mod reset;
mod reset_page;

use std::time::Duration;

use axum::extract::Query;
use axum::routing::get;
use axum::{Json, Router};
use ottla_reports::Cluster;
use ottla_reports::group_deletion::check_no_job_repeats;
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use list::{Groups, load, table};

use crate::error::within;
use crate::view::{Confirmation, ListParams};
use crate::{HttpError, Session};

/// Maximum time for the requests to a coordinator, including the retries while it moves.
pub(crate) const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// The query parameter that names a group.
#[derive(Deserialize)]
struct GroupId {
    id: String,
}

pub(crate) fn routes() -> Router {
    let view = async |session: Session, Query(GroupId { id }), params: ListParams| {
        detail::load(&session.cluster, &id, &params).await.map(Json)
    };
    Router::new()
        .route("/groups", get(list::show))
        .route("/groups/view", get(detail_page::show))
        .route("/groups/reset", get(reset_page::show))
        .route("/api/v1/groups", get(list::json).delete(delete))
        .route("/api/v1/groups/view", get(view))
        .route("/api/v1/groups/reset", get(reset::json).post(reset::apply))
}

async fn delete(
    session: Session,
    Query(GroupId { id }): Query<GroupId>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    check_id(&id)?;
    confirmation.require(&id)?;
    within(COORDINATOR_TIMEOUT, check_no_job_repeats(&session.cluster.admin(), &id)).await?;
    for (_, result) in within(COORDINATOR_TIMEOUT, session.cluster.admin().delete_groups(&[&id])).await? {
        result?;
    }
    Ok(Json(json!({ "group": id })))
}

/// Rejects an id that cannot exist, because it is too long or the cluster has never had a group.
pub(crate) async fn check_exists(cluster: &Cluster, id: &str) -> Result<(), HttpError> {
    check_id(id)?;
    match cluster.lacks_internal_topic(|topics| topics.has_consumer_offsets).await {
        true => Err(HttpError::not_found("the cluster has no groups yet (GROUP_ID_NOT_FOUND)")),
        false => Ok(()),
    }
}

/// Rejects an id that does not fit into a string of Kafka's protocol.
fn check_id(id: &str) -> Result<(), HttpError> {
    match i16::try_from(id.len()) {
        Ok(_) => Ok(()),
        Err(_) => Err(HttpError::bad_request("a group id has at most 32,767 bytes")),
    }
}
