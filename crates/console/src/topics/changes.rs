//! Creating and deleting topics, and adding partitions.

use ottla_registry::SCHEMAS;
use ottla_reports::json::CreatedTopic;
use ottla_reports::queues;
use ottla_reports::report::TopicSummary;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Markup, Render, html};
use ottla_client::NewTopic;
use serde::Deserialize;
use serde_json::{Value, json};

use super::metadata::check_name;
use crate::view::{self, Action, Confirmation, FormDialog, field, format};
use crate::{HttpError, Session};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Growth {
    /// The new number of partitions.
    count: i32,
    /// `true` to grow the topic even if it has conditions, delays or per-key order.
    #[serde(default)]
    move_keys: bool,
}

pub(super) async fn create(
    session: Session,
    Json(creation): Json<Creation>,
) -> Result<(StatusCode, Json<CreatedTopic>), HttpError> {
    check_name(&creation.name)?;

    // With -1 the broker uses its default.
    let mut topic = NewTopic::new(&creation.name)
        .partitions(creation.partitions.unwrap_or(-1))
        .replication_factor(creation.replication_factor.unwrap_or(-1));
    for (key, value) in &creation.configs {
        topic = topic.config(key.clone(), super::configs::parse(key, value)?);
    }

    let created = session.cluster.admin().create_topic(&topic).await?;
    Ok((StatusCode::CREATED, Json(CreatedTopic::new(&creation.name, &created))))
}

pub(super) async fn add_partitions(
    session: Session,
    Path(name): Path<String>,
    Json(growth): Json<Growth>,
) -> Result<Json<Value>, HttpError> {
    reject_internal(&session, &name).await?;
    let change = queues::Growth { topic: &name, total: growth.count, may_move_keys: growth.move_keys };
    change.apply(&session.cluster.admin()).await?;
    Ok(Json(json!({ "topic": name, "partitions": growth.count })))
}

pub(super) async fn delete(
    session: Session,
    Path(name): Path<String>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&name)?;
    reject_internal(&session, &name).await?;
    for (_, result) in session.cluster.admin().delete_topics(&[&name]).await? {
        result?;
    }
    Ok(Json(json!({ "topic": name })))
}

/// Rejects changes that would lose the state of groups, transactions or tiering. The brokers allow them.
async fn reject_internal(session: &Session, name: &str) -> Result<(), HttpError> {
    if super::metadata::describe(session.cluster.client(), name).await?.is_internal || name == SCHEMAS {
        return Err(HttpError::bad_request(format!(
            "`{name}` is an internal topic; the console does not delete it or change its partitions"
        )));
    }
    Ok(())
}

pub(super) fn create_dialog() -> Markup {
    FormDialog::new("create", "Create topic", "POST", "/api/v1/topics")
        .done("Created the topic {name}.")
        .then("/topics/{name}")
        .render(html! {
            (field("Name", "Letters, digits, `.`, `_` and `-`.", html! {
                input name="name" required maxlength="249" autocapitalize="none" spellcheck="false";
            }))
            div.field-pair {
                (field("Partitions", "", html! {
                    input name="partitions" type="number" min="1" placeholder="Broker's default";
                }))
                (field("Replication factor", "", html! {
                    input name="replication_factor" type="number" min="1" placeholder="Broker's default";
                }))
            }
            (field("Cleanup", "Compaction keeps the latest record of each key.", html! {
                select name="configs[cleanup.policy]" {
                    option value="" { "Broker's default" }
                    option value="delete" { "Delete old records" }
                    option value="compact" { "Compact" }
                    option value="compact,delete" { "Compact, and delete old records" }
                }
            }))
            div.field-pair data-when="configs[cleanup.policy]=,delete" {
                (field("Retention time", "Such as `7d`, or `-1` for no limit.", html! {
                    input name="configs[retention.ms]" placeholder="Broker's default" spellcheck="false";
                }))
                (field("Retention size", "Per partition, such as `10GiB`.", html! {
                    input name="configs[retention.bytes]" placeholder="Broker's default" spellcheck="false";
                }))
            }
            (field("Other configs", "Optional. One `key=value` per line.", html! {
                textarea name="configs" data-type="pairs" rows="2" spellcheck="false"
                    placeholder="max.message.bytes=5MiB" {}
            }))
        })
}

pub(super) fn add_partitions_dialog(topic: &TopicSummary) -> Markup {
    let url = format!("/api/v1{}/partitions", view::topic_url(&topic.name));
    let dialog = FormDialog::new("add-partitions", "Add partitions", "POST", &url);
    let current = format!("The topic has {}.", format::plural(topic.partition_count, "partition"));
    let page = format!("{}/partitions", view::topic_url(&topic.name));
    dialog.done("The topic now has {count} partitions.").then(&page).render(html! {
        p.muted {
            "Partitions cannot be removed. Producers will send some keys to other partitions than before, so \
             the records of such a key can be read out of order."
        }
        (field("New number of partitions", &current, html! {
            input name="count" type="number" required min=(topic.partition_count + 1);
        }))
        label.check {
            input type="checkbox" name="move_keys" value="true";
            "Move keys even if that breaks per-key order, delays or conditions"
        }
    })
}

pub(super) fn delete_button(name: &str, consequence: &str) -> Markup {
    let url = format!("/api/v1{}", view::topic_url(name));

    Action::new("Delete topic", "DELETE", &url)
        .class("danger")
        .confirm_by_typing(&format!("This deletes the topic with all its records. {consequence}"), name)
        .details(&format!("{url}/usage/summary"))
        .done(&format!("Deleted the topic {name}."))
        .then("/topics")
        .render()
}
