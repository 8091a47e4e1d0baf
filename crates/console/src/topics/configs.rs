//! The configs of a topic.

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};
use ottla_client::{ConfigChange, ConfigResource, ConfigSource};
use ottla_reports::protection::{self, DELETE_PROTECTION};
use ottla_reports::{Cluster, json};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{detail, frame, metadata};
use crate::view::{self, Action, Confirmation, FormDialog, Icon, ListParams, Paged, Table, Tone, format};
use crate::{HttpError, Session};

/// Maximum size of a string in Kafka's protocol, in bytes.
const STRING_SIZE_MAX: usize = i16::MAX as usize;

#[derive(Serialize)]
pub(super) struct Config {
    #[serde(flatten)]
    entry: json::Config,
    /// `true` if the value is set on the topic.
    is_override: bool,
    description: Option<String>,
    #[serde(skip)]
    source_label: &'static str,
}

#[derive(Deserialize)]
pub(super) struct Assignment {
    value: String,
}

pub(super) async fn api(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Json<Paged<Config>>, HttpError> {
    metadata::describe(session.cluster.client(), &name).await?;
    load(&session.cluster, &name, &params).await.map(Json)
}

pub(super) async fn set(
    session: Session,
    Path((name, key)): Path<(String, String)>,
    Json(Assignment { value }): Json<Assignment>,
) -> Result<Json<Value>, HttpError> {
    let value = parse(&key, &value)?;
    alter(&session.cluster, name, ConfigChange::set(&key, &value)).await?;
    Ok(Json(json!({ "name": key, "value": value })))
}

pub(super) async fn reset(
    session: Session,
    Path((name, key)): Path<(String, String)>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    check_size(&key, "")?;
    confirmation.require(&key)?;

    // The controller would ignore this removal without an error.
    if key == DELETE_PROTECTION {
        metadata::check_name(&name)?;
        if protection::is_protected(&session.cluster.admin(), &name).await? {
            return Err(HttpError::bad_request(protection::rejection(&name, "remove that config")));
        }
    }

    alter(&session.cluster, name, ConfigChange::delete(&key)).await?;
    Ok(Json(json!({ "name": key })))
}

pub(super) async fn page(
    session: Session,
    Path(name): Path<String>,
    params: ListParams,
) -> Result<Markup, HttpError> {
    let cluster = &session.cluster;
    let topic = metadata::describe(cluster.client(), &name).await?;
    let (topic, configs) = tokio::join!(detail::load(cluster, &name, &topic), load(cluster, &name, &params));
    let url = format!("/api/v1{}/configs", view::topic_url(&name));

    // A user who may describe the topic may still lack the right to describe its configs.
    let list = match &configs {
        Ok(configs) if configs.total == 0 => {
            view::empty_state(Icon::Search, "No config matches the filter", "Try a shorter part of the key.")
        }
        Ok(configs) => html! { (table(&params, &url, &configs.items)) (view::pager(&params, configs.total)) },
        Err(error) => {
            view::empty_state(Icon::Lock, "The configs are not available", view::prose(&error.message))
        }
    };

    let content = html! {
        (view::filter_box(&params, "Filter configs"))
        (view::live("configs", view::card("", list)))
        (set_dialog(&url))
    };
    Ok(frame::render(&session, &topic?, "Configs", &content))
}

/// Returns the value that Kafka expects for one that may have a unit, such as `7d`.
pub(super) fn parse(key: &str, value: &str) -> Result<String, HttpError> {
    check_size(key, value)?;
    format::parse_config(key, value).map_err(HttpError::bad_request)
}

/// Rejects a key or value that the protocol cannot carry.
fn check_size(key: &str, value: &str) -> Result<(), HttpError> {
    if key.len().max(value.len()) > STRING_SIZE_MAX {
        let message = format!("a config's key and value may have at most {STRING_SIZE_MAX} bytes each");
        return Err(HttpError::bad_request(message));
    }
    Ok(())
}

async fn alter(cluster: &Cluster, name: String, change: ConfigChange) -> Result<(), HttpError> {
    metadata::describe(cluster.client(), &name).await?;
    Ok(cluster.admin().alter_configs(&ConfigResource::Topic(name), &[change]).await?)
}

async fn load(cluster: &Cluster, name: &str, params: &ListParams) -> Result<Paged<Config>, HttpError> {
    let mut entries = cluster.admin().describe_configs(&ConfigResource::Topic(name.to_owned())).await?;
    entries.retain(|entry| params.matches(&entry.name));

    // The topic's own configs are first, unless the user selects another order.
    entries.sort_by_cached_key(|entry| (entry.source != ConfigSource::Topic, entry.name.clone()));

    let configs = entries.into_iter().map(|entry| Config {
        entry: json::Config::from(&entry),
        is_override: entry.source == ConfigSource::Topic,
        description: entry.documentation.filter(|text| !text.is_empty()),
        source_label: match entry.source {
            ConfigSource::Topic => "Topic",
            ConfigSource::DynamicBroker => "Broker",
            ConfigSource::DynamicBrokerDefault => "Cluster",
            ConfigSource::StaticBroker => "Broker's file",
            ConfigSource::Default => "Default",
            other => other.name(),
        },
    });
    columns().select(params, configs.collect())
}

fn columns() -> Table<'static, Config> {
    Table::<Config>::new("")
        .text("Key", "name", |config| &config.entry.name)
        .mixed("Value", "value", |config| config.entry.value.as_deref().unwrap_or_default())
        .text("Source", "source", |config| config.source_label)
        .actions()
}

fn set_dialog(url: &str) -> Markup {
    let dialog = FormDialog::new("set-config", "Set config", "PUT", &format!("{url}/{{key}}"));
    let hint = "Times and sizes may have units, such as `7d` or `10GiB`. The change takes effect at once. A \
                shorter retention deletes records.";
    dialog.done("Set {key}.").render(html! {
        (view::field("Key", "", html! { input.mono name="key" readonly tabindex="-1"; }))
        (view::field("Value", hint, html! {
            input.mono name="value" data-keep-empty autofocus spellcheck="false";
        }))
    })
}

fn reset_button(url: &str, key: &str) -> Action {
    Action::new("Reset", "DELETE", &format!("{url}/{}", view::encode(key)))
        .class("small")
        .confirm(&format!("The topic will use the broker's value of {key}."), key)
        .done(&format!("Reset {key}."))
}

fn table(params: &ListParams, url: &str, configs: &[Config]) -> Markup {
    let rows = html! {
        @for config in configs {
            @let value = config.entry.value.as_deref().unwrap_or_default();
            tr {
                td.wrap.config {
                    span.mono { (config.entry.name) }
                    @if let Some(text) = &config.description { p.muted.small { (view::prose(text)) } }
                }
                td {
                    span.mono { (view::name(value)) }
                    @if let Some(text) = readable(&config.entry.name, value) { p.muted.small { (text) } }
                }
                td {
                    @if config.is_override {
                        (view::badge(Tone::Info, config.source_label))
                    } @else {
                        span.muted { (config.source_label) }
                    }
                }
                td.end.write {
                    @if config.is_override { (reset_button(url, &config.entry.name)) }
                    @if !config.entry.is_read_only {
                        button.button.small type="button" data-open="set-config"
                            aria-label={ "Set " (config.entry.name) }
                            data-fill=(json!({ "key": config.entry.name, "value": value })) { "Set" }
                    }
                }
            }
        }
    };
    columns().render(params, rows)
}

/// Returns a duration or a size in larger units, if that helps.
fn readable(key: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    match (key.rsplit('.').next()?, number) {
        (_, i64::MAX) => Some("no limit".to_owned()),
        (_, -1) if key.contains("retention.") => Some("no limit".to_owned()),
        ("ms", 1000..) => Some(format::millis(number as f64)),
        ("bytes", 1024..) => Some(format::bytes(number.unsigned_abs())),
        _ => None,
    }
}
