//! The client metrics subscriptions, and the one that the console creates
//! (docs/design/operations.md#client-telemetry).

use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use futures_util::future::try_join_all;
use maud::{Markup, html};
use ottla_client::{ConfigChange, ConfigResource};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_reports::QueryError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::view::{Action, Confirmation, ListParams, Table, card, card_with, encode, format, name};
use crate::{HttpError, Session};

/// The name of the console's subscription.
const NAME: &str = "ottla-console";
/// Its default push interval.
const INTERVAL_MS_DEFAULT: u32 = 30_000;
/// Its metric prefixes, after `org.apache.kafka.`. They must select a metric of both the producer and the
/// consumer of librdkafka 2.5.0, which otherwise aborts its process.
const METRICS: [&str; 13] = [
    "consumer.coordinator.assigned.partitions",
    "consumer.coordinator.commit.latency.",
    "consumer.coordinator.rebalance.latency.",
    "consumer.fetch.manager.fetch.latency.",
    "consumer.fetch.manager.fetch.throttle.time.",
    "consumer.fetch.manager.records.lag.max",
    "consumer.poll.idle.ratio.",
    "consumer.time.between.poll.",
    "producer.produce.throttle.time.",
    "producer.record.error.rate",
    "producer.record.queue.time.",
    "producer.record.retry.rate",
    "producer.request.latency.",
];
/// The configs that make up a subscription.
const KEYS: [&str; 3] = ["metrics", "interval.ms", "match"];
/// Kafka's code of the config resource type CLIENT_METRICS.
const RESOURCE_TYPE: i8 = 16;
/// Maximum number of subscriptions that are described. Each takes a request.
const DESCRIBED_MAX: usize = 50;
/// Maximum time to load the subscriptions, which the list of clients waits for.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
pub(super) struct Subscriptions {
    items: Vec<Subscription>,
    total: usize,
}

#[derive(Serialize)]
struct Subscription {
    name: String,
    metrics: Vec<String>,
    interval_ms: Option<u32>,
    #[serde(rename = "match")]
    patterns: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    interval_ms: Option<u32>,
}

#[derive(Deserialize)]
pub(super) struct Selection {
    name: String,
}

pub(super) async fn json(session: Session) -> Result<Json<Subscriptions>, HttpError> {
    load(&session).await.map(Json)
}

pub(super) async fn create(
    session: Session,
    Json(creation): Json<Creation>,
) -> Result<Json<Value>, HttpError> {
    let metrics = METRICS.map(|prefix| format!("org.apache.kafka.{prefix}")).join(",");
    let interval_ms = creation.interval_ms.unwrap_or(INTERVAL_MS_DEFAULT).to_string();
    let changes = [ConfigChange::set("metrics", metrics), ConfigChange::set("interval.ms", interval_ms)];
    session.cluster.admin().alter_configs(&ConfigResource::ClientMetrics(NAME.to_owned()), &changes).await?;
    Ok(Json(json!({ "name": NAME })))
}

pub(super) async fn delete(
    session: Session,
    Query(Selection { name }): Query<Selection>,
    confirmation: Confirmation,
) -> Result<Json<Value>, HttpError> {
    confirmation.require(&name)?;
    let resource = ConfigResource::ClientMetrics(name.clone());
    session.cluster.admin().alter_configs(&resource, &KEYS.map(ConfigChange::delete)).await?;
    Ok(Json(json!({ "name": name })))
}

pub(super) async fn load(session: &Session) -> Result<Subscriptions, HttpError> {
    let loading = async {
        let request = ListConfigResourcesRequest { resource_types: vec![RESOURCE_TYPE] };
        let response = session.cluster.client().send_to_any(&request).await?;
        if response.error_code != 0 {
            return Err(QueryError::Rejected(ErrorCode(response.error_code)).into());
        }

        let total = response.config_resources.len();
        let names =
            response.config_resources.into_iter().take(DESCRIBED_MAX).map(|resource| resource.resource_name);
        Ok(Subscriptions { items: try_join_all(names.map(|name| describe(session, name))).await?, total })
    };

    tokio::time::timeout(TIMEOUT, loading).await.unwrap_or_else(|_| Err(QueryError::TimedOut.into()))
}

pub(super) fn render(params: &ListParams, Subscriptions { items, total }: &Subscriptions) -> Markup {
    const TITLE: &str = "Client metrics";
    const RESTART_NOTE: &str = "Clients that were already running may need a restart.";
    let collect = Action::new("Collect client metrics", "POST", "/api/v1/clients/subscriptions")
        .done(&format!("Collecting client metrics. {RESTART_NOTE}"));

    if items.is_empty() {
        let content = html! {
            p.padded.muted {
                "Clients can report what only they know: lag, time between polls, and time in the producer's "
                "queue. This needs Java's client 3.7, librdkafka 2.5 or later, and no change to applications."
            }
        };
        return card_with(TITLE, collect.class("small"), content);
    }

    let columns = Table::<Subscription>::new("name")
        .parameter("sort_subscriptions")
        .text("Subscription", "name", |subscription| &subscription.name)
        .ranked("Metrics", "metrics", |subscription| subscription.metrics.len())
        .text("Clients", "match", |subscription| subscription.patterns.first().map_or("", String::as_str))
        .number("Interval", "interval_ms", |subscription| subscription.interval_ms)
        .actions();

    let table = columns.show(params, items, |Subscription { name: id, metrics, interval_ms, patterns }| {
        html! {
            @let url = format!("/api/v1/clients/subscriptions?name={}", encode(id));
            tr {
                td { (name(id)) }
                td {
                    @match &metrics[..] {
                        [only] if only == "*" => "All",
                        [only] => (name(only)),
                        _ => span title=(metrics.join("\n")) { (metrics.len()) " prefixes" },
                    }
                }
                td { @if patterns.is_empty() { "All" } @else { (name(&patterns.join(", "))) } }
                td.num { (format::optional(interval_ms.map(f64::from), format::millis)) }
                td.end.write {
                    (Action::new("Stop", "DELETE", &url)
                        .class("small danger")
                        .confirm("This deletes the subscription, and clients stop pushing its metrics.", id)
                        .done("Deleted the subscription."))
                }
            }
        }
    });

    let content = html! {
        (table)
        @if *total > items.len() {
            p.padded.muted.small { (format::count(total - items.len())) " more are not shown." }
        }
    };
    card(TITLE, content)
}

async fn describe(session: &Session, name: String) -> Result<Subscription, HttpError> {
    let configs =
        session.cluster.admin().describe_configs(&ConfigResource::ClientMetrics(name.clone())).await?;

    let [metrics, interval_ms, patterns] = KEYS.map(|key| {
        configs
            .iter()
            .find(|config| config.name == key)
            .and_then(|config| config.value.as_deref())
            .unwrap_or("")
    });

    let list = |text: &str| text.split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect();
    Ok(Subscription {
        name,
        metrics: list(metrics),
        interval_ms: interval_ms.parse().ok(),
        patterns: list(patterns),
    })
}
