//! The files of a support bundle, and the requests for them. Each passes through [`redaction`].

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use jiff::Timestamp;
use ottla_client::{Address, ApiError, Client, ClusterDescription, ConfigSource, Connection, Topic};
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use ottla_protocol::passwords::hide_passwords;
use ottla_reports::diagnosis::diagnose;
use ottla_reports::report::{
    ControlPlaneQuery, DisksQuery, Event, EventsQuery, FindingsQuery, GroupsQuery, HistoryQuery,
    MirrorsQuery, NodeQuery, Query, ScrapeQuery,
};
use ottla_reports::{Cluster, json, query_on};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::redaction;

/// Resource types of DescribeConfigs.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// Number of topics whose configs one request describes.
const TOPICS_PER_REQUEST: usize = 500;
/// Maximum number of groups of one coordinator, and of log lines of one node.
const ITEMS_MAX: usize = 10_000;
/// Maximum time to wait for the quorum's leader. Each node's own view of the quorum is collected anyway.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// One file, or the reason why it is missing.
pub(super) struct Part {
    pub name: &'static str,
    pub content: anyhow::Result<String>,
}

impl Part {
    fn json(name: &'static str, value: Result<impl Serialize, impl Into<anyhow::Error>>) -> Self {
        let content = value.map_err(Into::into).and_then(|value| {
            let mut value = serde_json::to_value(value)?;
            redaction::json(&mut value);
            Ok(format!("{value:#}\n"))
        });
        Self { name, content }
    }
}

/// A broker, fenced or not, or a node that is only a controller.
pub(super) struct Node {
    pub id: i32,
    address: Option<Address>,
    is_broker: bool,
}

/// Returns the cluster and its nodes. It needs one running broker, but no quorum.
pub(super) async fn find_nodes(client: &Client) -> anyhow::Result<(ClusterDescription, Vec<Node>)> {
    let cluster = client.admin().describe_cluster().await?;
    let brokers = cluster.brokers.iter().map(|broker| {
        let address = u16::try_from(broker.port).ok().map(|port| Address::new(&*broker.host, port));
        Node { id: broker.id.0, address, is_broker: true }
    });
    let mut nodes: Vec<_> = brokers.collect();

    // DescribeCluster has listed only brokers, so the other controllers come from a node's view of the
    // quorum. A failure is ignored here. It appears in the manifest, because each node gets the same query
    // later.
    let view = Cluster::new(client.with_own_connections()).query_any(&ControlPlaneQuery {}).await;
    for (id, address) in view.unwrap_or_default().controllers {
        if nodes.iter().all(|node| node.id != id) {
            nodes.push(Node { id, address: address.and_then(|text| text.parse().ok()), is_broker: false });
        }
    }

    Ok((cluster, nodes))
}

/// Returns the parts that any broker can report.
pub(super) async fn of_cluster(client: &Client, cluster: &ClusterDescription) -> Vec<Part> {
    // Without a quorum, DescribeQuorum blocks the later requests on its connection, so it gets its own.
    let admin = client.with_own_connections().admin();
    let monitors = Cluster::new(client.with_own_connections());
    let quorum = async {
        let timeout = client.options().api_timeout.min(QUORUM_TIMEOUT);
        let described = tokio::time::timeout(timeout, admin.describe_quorum()).await;
        let quorum =
            described.map_err(|_| anyhow!("no active controller responded within {timeout:?}"))??;
        anyhow::Ok(json::Quorum::from(&quorum))
    };

    let local = client.admin();
    let (diagnosis, quorum, features, topics, staleness) = tokio::join!(
        diagnose(&monitors),
        quorum,
        local.describe_features(),
        local.list_topics(),
        monitors.staleness()
    );

    let configs = match &topics {
        Ok(topics) => topic_configs(client, topics).await,
        Err(error) => Err(error.clone().into()),
    };

    let brokers = cluster.brokers.iter().map(|broker| {
        json!({ "id": broker.id.0, "host": broker.host, "port": broker.port, "rack": broker.rack, "is_fenced": broker.is_fenced })
    });
    let brokers = json!({ "is_stale": staleness.is_some(), "brokers": brokers.collect::<Value>() });
    let topics = topics.map(|topics| {
        json!({ "is_stale": staleness.is_some(), "topics": topics.iter().map(|listed| topic(listed)).collect::<Value>() })
    });
    let features =
        features.map(|all| all.into_iter().map(|feature| (feature.name, feature.level)).collect::<Value>());

    vec![
        Part::json("findings.json", diagnosis),
        Part::json("brokers.json", anyhow::Ok(brokers)),
        Part::json("quorum.json", quorum),
        Part::json("features.json", features),
        Part::json("topics.json", topics),
        Part::json("topic-configs.json", configs),
    ]
}

/// Returns the parts of one node. If it freezes meanwhile, the first timeout closes the connection, and the
/// remaining requests fail at once.
///
/// Errors: the connection or the login has failed.
pub(super) async fn of_node(client: &Client, node: &Node) -> anyhow::Result<Vec<Part>> {
    let address = node.address.as_ref().context("the node has not registered an address")?;
    let connection = &Connection::connect(address, client.options().connection.clone()).await?;

    let log = query(connection, EventsQuery { limit: ITEMS_MAX, ..EventsQuery::default() }).await;
    let mut parts = vec![
        Part { name: "log.txt", content: log.map(log_text) },
        Part::json("node.json", query(connection, NodeQuery {}).await),
        Part::json("quorum.json", query(connection, ControlPlaneQuery {}).await),
        Part::json("configs.json", node_configs(connection, node.id).await),
    ];

    if node.is_broker {
        let groups = GroupsQuery { is_sorted_by_lag: true, limit: ITEMS_MAX, ..GroupsQuery::default() };
        parts.extend([
            Part::json("findings.json", query(connection, FindingsQuery {}).await),
            Part::json("disks.json", query(connection, DisksQuery {}).await),
            Part::json("traffic.json", query(connection, HistoryQuery::default()).await),
            Part::json("groups.json", query(connection, groups).await),
            Part::json("mirrors.json", query(connection, MirrorsQuery {}).await),
        ]);
    }

    // The largest response comes last, because one that is too large closes the connection. In the metrics,
    // only passwords are hidden: labels hold only names, and the other rules would break their syntax.
    let metrics = query(connection, ScrapeQuery {}).await;
    parts.push(Part {
        name: "metrics.txt",
        content: metrics.map(|pages| hide_passwords(&pages.concat()).into_owned()),
    });
    Ok(parts)
}

async fn query<Q: Query>(connection: &Connection, query: Q) -> anyhow::Result<Q::Result> {
    Ok(query_on(connection, &query, Duration::ZERO).await?)
}

fn topic(topic: &Topic) -> Value {
    let partitions: Vec<_> = topic.partitions.iter().map(json::Partition::from).collect();
    json!({ "topic": &*topic.name, "topic_id": topic.id.to_string(), "partitions": partitions })
}

fn resource(resource_type: i8, name: &impl ToString) -> DescribeConfigsResource {
    DescribeConfigsResource { resource_type, resource_name: name.to_string(), configuration_keys: None }
}

fn configs_request(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest { resources, ottla_include_state: true, ..Default::default() }
}

async fn node_configs(connection: &Connection, id: i32) -> anyhow::Result<Value> {
    let request = configs_request(vec![resource(BROKER, &id)]);
    let result = connection.send(&request).await?.results.pop().context("the response has no result")?;
    ApiError::check(result.error_code, result.error_message)?;
    Ok(result.configs.into_iter().map(config).collect())
}

/// Returns the configs that are set on each topic, or the error for a topic whose configs are denied.
async fn topic_configs(client: &Client, topics: &[Arc<Topic>]) -> anyhow::Result<Value> {
    let mut configs = Map::new();
    for chunk in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(|topic| resource(TOPIC, &topic.name)).collect();
        for result in client.send_to_any(&configs_request(resources)).await?.results {
            let own = result
                .configs
                .into_iter()
                .filter(|entry| ConfigSource::from(entry.config_source) == ConfigSource::Topic);
            let value = match ApiError::check(result.error_code, result.error_message) {
                Ok(()) => own.map(config).collect(),
                Err(error) => json!({ "error": error.to_string() }),
            };
            configs.insert(result.resource_name, value);
        }
    }
    Ok(configs.into())
}

/// Returns the name of a config, and its value and source as JSON. A secret that is set is shown as hidden,
/// and one that has its default as null.
fn config(entry: DescribeConfigsResourceResult) -> (String, Value) {
    let source = ConfigSource::from(entry.config_source);
    let is_secret = entry.is_sensitive || redaction::is_secret_name(&entry.name);
    let value = if !is_secret {
        entry.value
    } else if source == ConfigSource::Default {
        None
    } else {
        Some(redaction::HIDDEN.to_owned())
    };
    (entry.name, json!({ "value": value, "source": source.name() }))
}

/// Formats `events`, which are newest first, with one line each and the oldest first.
fn log_text(events: Vec<Event>) -> String {
    let mut text = String::new();
    for mut event in events.into_iter().rev() {
        redaction::event(&mut event);
        let at = Timestamp::from_millisecond(event.at).unwrap_or_default();
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "{at:.3} {:>5} {}",
            event.level,
            crate::commands::terminal::printable(&event.message)
        );

        for (name, value) in &event.fields {
            let is_plain = !value.is_empty()
                && value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"=\\".contains(&byte));
            let _ =
                if is_plain { write!(text, " {name}={value}") } else { write!(text, " {name}={value:?}") };
        }
        text.push('\n');
    }
    text
}
