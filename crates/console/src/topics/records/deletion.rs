//! Deleting the oldest records of partitions. A preview turns the user's bound into offsets, and the deletion
//! takes those, so that records that arrive after the confirmation are kept.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use maud::{Markup, html};
use ottla_client::{Offset, TopicPartition};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::types::BrokerId;
use ottla_registry::SCHEMAS;
use ottla_reports::protection;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::leaders::{EARLIEST, LATEST, Leaders, offset_of};
use super::params::{PARTITION_COUNT_MAX, ScanParams, Until};
use crate::error::within;
use crate::topics::metadata::{self, REQUEST_TIMEOUT, no_such_partition};
use crate::view::{self, Action, Confirmation, field, format};
use crate::{HttpError, Session};

/// Maximum time to wait until the replicas have deleted the records.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// The parameters of a preview. Those of a search are rejected, because only whole ranges can be deleted.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Bound {
    partition: Option<String>,
    until_offset: Option<String>,
    until_time: Option<String>,
}

/// The result of a preview, and the body of a deletion.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    topic_id: String,
    /// Number of offsets in all `partitions`.
    #[serde(default)]
    record_count: u64,
    /// The partitions that lose records.
    partitions: Vec<NewStart>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct NewStart {
    partition: i32,
    new_start_offset: u64,
}

pub(super) async fn preview(
    session: Session,
    Path(name): Path<String>,
    Query(Bound { partition, until_offset, until_time }): Query<Bound>,
) -> Result<Json<Plan>, HttpError> {
    let bounds = [partition, until_offset, until_time];
    // An unset variable in a script gives an empty parameter, which must not widen the deletion.
    if bounds.iter().flatten().any(String::is_empty) {
        return Err(HttpError::bad_request("a parameter is empty; to select all records, omit it"));
    }
    let [partition, until_offset, until_time] = bounds.map(Option::unwrap_or_default);
    let params = ScanParams { partition, until_offset, until_time, ..ScanParams::default() };
    let until = params.until()?;

    let topic = deletable_topic(&session, &name).await?;
    if matches!(until, Until::Time(time) if time > format::now()) {
        return Err(HttpError::bad_request("the time is in the future; to delete all records, set no time"));
    }
    if params.partition.is_empty() && topic.partitions.len() > PARTITION_COUNT_MAX {
        return Err(too_many_partitions());
    }

    let range = params.partitions(topic.partitions.len())?;
    let selected = topic.partitions.iter().take(range.end).skip(range.start);
    let partitions: Vec<_> = selected.map(|each| (each.partition_index, BrokerId(each.leader_id))).collect();

    let leaders = Leaders::new(session.cluster.client(), &name, topic.topic_id, false);
    let (starts, ends) =
        tokio::join!(leaders.list_offsets(&partitions, EARLIEST), leaders.list_offsets(&partitions, LATEST));
    let new_starts = leaders.limit_ends(&partitions, ends, until).await;

    let mut plan = Plan { topic_id: topic.topic_id.to_string(), record_count: 0, partitions: Vec::new() };
    for (partition, _) in partitions {
        let unavailable = |reason| {
            let message = format!("failed to read the offsets of partition {partition}: {reason}");
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
        };
        let start = offset_of(&starts, partition).map_err(unavailable)?;
        let bound = offset_of(&new_starts, partition).map_err(unavailable)?;

        // The bound is limited to the partition's end. An offset beyond the end is rejected, because it would
        // otherwise delete all records.
        if matches!(until, Until::Offset(offset) if offset > bound) {
            return Err(HttpError::bad_request(format!(
                "partition {partition} ends at offset {bound}; select a lower offset or another partition"
            )));
        }

        if bound > start {
            plan.record_count = plan.record_count.saturating_add(bound.abs_diff(start));
            plan.partitions.push(NewStart { partition, new_start_offset: bound.unsigned_abs() });
        }
    }
    Ok(Json(plan))
}

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    confirmation: Confirmation,
    Json(plan): Json<Plan>,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&name)?;
    if plan.partitions.len() > PARTITION_COUNT_MAX {
        return Err(too_many_partitions());
    }

    let topic = deletable_topic(&session, &name).await?;
    if plan.topic_id != topic.topic_id.to_string() {
        let message = "the preview belongs to another topic, or to a deleted one of this name; start again";
        return Err(HttpError::new(StatusCode::CONFLICT, message));
    }

    let mut targets = Vec::new();
    for NewStart { partition, new_start_offset } in plan.partitions {
        let index =
            usize::try_from(partition).map_err(|_| HttpError::bad_request("a `partition` is negative"))?;
        topic.partitions.get(index).ok_or_else(|| no_such_partition(index, topic.partitions.len()))?;
        let offset = Offset(i64::try_from(new_start_offset).unwrap_or(i64::MAX));
        targets.push((TopicPartition::new(name.as_str(), partition), Some(offset)));
    }

    // Waiting for the replicas must not delay the session's other requests.
    let admin = session.cluster.client().with_own_connections().admin();
    let results =
        within(DELETION_TIMEOUT, async { Ok::<_, HttpError>(admin.delete_records(&targets).await) });
    let errors: Vec<_> = results.await?.into_iter().filter_map(|(_, result)| result.err()).collect();

    // Each partition succeeds or fails by itself, so an error says how many others lost their records.
    let done_count = targets.len().saturating_sub(errors.len());
    let Some(mut error) = errors.into_iter().next().map(HttpError::from) else {
        return Ok(Json(json!({ "topic": name, "partition_count": done_count })));
    };
    if done_count > 0 {
        error.message +=
            &format!("; the records of {} were deleted", format::plural(done_count, "other partition"));
    }
    Err(error)
}

/// Returns the metadata of a topic. Errors: it is internal, protected, or only compacted.
async fn deletable_topic(session: &Session, name: &str) -> Result<MetadataResponseTopic, HttpError> {
    let topic = metadata::describe(session.cluster.client(), name).await?;
    if topic.is_internal || name == SCHEMAS {
        let message = format!("`{name}` is an internal topic; the console does not delete its records");
        return Err(HttpError::bad_request(message));
    }

    // Without the right to describe configs, the topic seems unprotected here. The broker then rejects the
    // deletion itself.
    let admin = session.cluster.admin();
    if within(REQUEST_TIMEOUT, protection::is_protected(&admin, name)).await? {
        return Err(HttpError::bad_request(protection::rejection(name, "delete its records")));
    }

    let names = [name];
    let policies = within(REQUEST_TIMEOUT, admin.describe_topic_config(&names, "cleanup.policy")).await?;
    if policies.get(name).is_some_and(|policy| policy == "compact") {
        return Err(HttpError::bad_request(format!(
            "`{name}` has cleanup.policy=compact, which forbids deleting records; to remove a key, produce \
             it with a null value"
        )));
    }
    Ok(topic)
}

fn too_many_partitions() -> HttpError {
    HttpError::bad_request(format!(
        "a deletion covers at most {PARTITION_COUNT_MAX} partitions; select a range, or use \
         `ottla topic delete-records`"
    ))
}

/// Returns the dialog. Its script requests the preview, and passes it to the hidden button.
pub(super) fn dialog(topic: &str, partition_control: &Markup) -> Markup {
    let url = format!("/api/v1{}/records", view::topic_url(topic));
    html! {
        dialog #deletion aria-label="Delete records" {
            form.stack method="dialog" autocomplete="off" {
                h2 { "Delete records" }
                p.muted {
                    "This ignores the search, because only the oldest records of a partition can be deleted. \
                     The next step counts them."
                }
                div.field-pair {
                    (field("Records", "", html! {
                        select name="until" {
                            option value="time" { "Before a time" }
                            option value="offset" { "Before an offset" }
                            option value="end" { "All" }
                        }
                    }))
                    (field("In", "", partition_control))
                }
                div data-when="until=time" {
                    (field("Oldest time to keep", "", html! {
                        input name="until_time" type="datetime-local" step="1" required data-instant="0";
                    }))
                }
                div data-when="until=offset" hidden {
                    (field("First offset to keep", "", html! {
                        input name="until_offset" type="number" min="0" required;
                    }))
                }
                p.notice.critical role="alert" data-error hidden {}
                footer {
                    button.button type="button" data-close { "Cancel" }
                    button.button.primary type="submit" { "Continue" }
                }
            }
            div hidden { (Action::new("Delete records", "DELETE", &url).confirm_by_typing("", topic)) }
        }
    }
}
