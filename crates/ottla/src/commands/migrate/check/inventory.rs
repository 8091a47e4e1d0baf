//! The configs, the reassignments and the ACLs of a running cluster, as Kafka's APIs report them.
//!
//! No request changes anything. A request that fails becomes a blocker, because it may hide one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, ensure};
use ottla_client::{
    Acl, AclFilter, ApiError, Client, ConfigSource, Connection, ConnectionOptions, TopicPartition,
};
use ottla_config::problem::Problem;
use ottla_operations::migrate::program::{Program, Release};
use ottla_operations::migrate::survey::{BROKER_RESOURCE, Node, Survey, Surveyor, TOPIC_RESOURCE};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse,
};
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::messages::list_partition_reassignments_response::ListPartitionReassignmentsResponse;
use ottla_protocol::types::BrokerId;
use ottla_reports::health::MIN_ISR;
use ottla_server::preflight::ReportedValues;

use super::abbreviated;

/// Maximum number of topics in one DescribeConfigs request.
const TOPIC_COUNT_MAX: usize = 200;

/// The facts about a cluster that a [`Survey`] lacks.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The configs of each node that has reported them.
    pub nodes: BTreeMap<BrokerId, NodeConfigs>,
    /// The configs of each topic.
    pub topics: BTreeMap<String, TopicConfigs>,
    /// The partitions that are being reassigned.
    pub reassigning: Vec<TopicPartition>,
    /// The principals and hosts of the ACLs that Ottla would read as CIDR blocks, unlike one of the nodes.
    pub network_acls: BTreeSet<String>,
    /// The failed requests, and the offline log directories.
    pub failures: Vec<Problem>,
}

/// The configs of one node, by layer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeConfigs {
    /// The configuration file.
    pub file: ReportedValues,
    /// The dynamic configs of this node.
    pub per_broker: ReportedValues,
    /// The dynamic configs of all nodes.
    pub cluster_default: ReportedValues,
    /// The values of the keys that no layer sets.
    pub defaults: BTreeMap<String, String>,
}

/// The configs of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicConfigs {
    /// The values that are set on the topic. A hidden value is empty.
    pub overrides: BTreeMap<String, String>,
    /// The effective `min.insync.replicas`.
    pub min_isr: usize,
}

impl Inventory {
    /// Collects the facts from the nodes that have responded in `survey`. Dedicated controllers are reached
    /// with `controller_options`, and left out if that fails.
    pub async fn collect(
        client: &Client,
        surveyor: &Surveyor,
        survey: &Survey,
        controller_options: &ConnectionOptions,
    ) -> Self {
        let mut inventory = Self::default();
        let mut topics = survey.partitions.keys().map(|partition| partition.topic.to_string()).collect_set();
        for node in survey.nodes.values() {
            let resources = vec![resource(BROKER_RESOURCE, &node.id.to_string())];
            let request = DescribeConfigsRequest {
                resources,
                include_synonyms: true,
                ottla_include_state: true,
                ..Default::default()
            };
            if node.is_serving {
                let added = surveyor
                    .send(node, &request)
                    .await
                    .and_then(|response| inventory.add_node(node.id, response));
                inventory.record(format!("the configs of broker {}", node.id), added);

                // Metadata omits the topics that the user may not describe, but their replicas are listed.
                let response = surveyor.send(node, &DescribeLogDirsRequest { topics: None }).await;
                let added =
                    response.and_then(|response| inventory.add_log_dirs(node.id, response, &mut topics));
                inventory.record(format!("the log directories of broker {}", node.id), added);
            } else if let Some(connection) = connect_to_controller(node, controller_options).await
                && let Ok(response) = connection.send(&request).await
            {
                // The report names the nodes without configs.
                let _ = inventory.add_node(node.id, response);
            }
        }

        if let Some(broker) = survey.nodes.values().find(|node| node.is_serving) {
            let added = inventory.add_topics(surveyor, broker, &Vec::from_iter(topics)).await;
            inventory.record("the configs of the topics", added);

            // With ZooKeeper, the import checks the ACLs.
            if !survey.is_zookeeper_mode && survey.nodes.values().any(lacks_cidr_acls) {
                let added = inventory.add_acls(client).await;
                inventory.record("the ACLs", added);
            }

            // With ZooKeeper, only the broker that is the controller lists the reassignments.
            let controller = if survey.is_zookeeper_mode { client.cluster().controller } else { None };
            let broker = controller.and_then(|id| survey.nodes.get(&id)).unwrap_or(broker);
            if survey.quorum_error.is_none() {
                let response = surveyor.send(broker, &ListPartitionReassignmentsRequest::default()).await;
                let added = response.and_then(|response| inventory.add_reassignments(response));
                inventory.record("the reassignments", added);
            }
        }
        inventory
    }

    /// Adds a blocker about `subject` if `result` is an error.
    fn record(&mut self, subject: impl std::fmt::Display, result: anyhow::Result<()>) {
        let Err(error) = result else { return };

        let is_denied = error.downcast_ref::<ApiError>().is_some_and(|error| {
            [ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED]
                .contains(&error.code)
        });
        let remedy = if is_denied {
            ". The user needs DESCRIBE and DESCRIBE_CONFIGS on the cluster and on all topics"
        } else {
            ""
        };
        self.failures.push(Problem::blocker(subject, format!("cannot be checked: {error:#}{remedy}")));
    }

    fn add_node(&mut self, id: BrokerId, mut response: DescribeConfigsResponse) -> anyhow::Result<()> {
        let result = response.results.pop().context("the response is empty")?;
        ApiError::check(result.error_code, None)?;
        self.nodes.insert(id, NodeConfigs::from_entries(result.configs));
        Ok(())
    }

    fn add_log_dirs(
        &mut self,
        id: BrokerId,
        response: DescribeLogDirsResponse,
        topics: &mut BTreeSet<String>,
    ) -> anyhow::Result<()> {
        ApiError::check(response.error_code, None)?;
        // Before Kafka 3.2, a denied request has no error code.
        ensure!(
            !response.results.is_empty(),
            ApiError { code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED, message: None }
        );

        for dir in response.results {
            topics.extend(dir.topics.into_iter().map(|topic| topic.name));
            if let Err(error) = ApiError::check(dir.error_code, None) {
                let reason = format!(
                    "{} is offline ({}): repair it, or remove it from log.dirs",
                    dir.log_dir,
                    error.code.name()
                );
                self.failures.push(Problem::blocker(format!("node {id}"), reason));
            }
        }
        Ok(())
    }

    async fn add_topics(
        &mut self,
        surveyor: &Surveyor,
        broker: &Node,
        names: &[String],
    ) -> anyhow::Result<()> {
        let mut failed = Vec::new();
        for names in names.chunks(TOPIC_COUNT_MAX) {
            let resources = names.iter().map(|name| resource(TOPIC_RESOURCE, name)).collect();
            let results = surveyor
                .send(broker, &DescribeConfigsRequest { resources, ..Default::default() })
                .await?
                .results;
            ensure!(results.len() == names.len(), "the response is incomplete");

            for result in results {
                match ApiError::check(result.error_code, None) {
                    Ok(()) => drop(
                        self.topics.insert(result.resource_name, TopicConfigs::from_entries(result.configs)),
                    ),
                    // The topic was deleted meanwhile, or its replica is a stray.
                    Err(error) if error.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                    Err(error) => failed.push((result.resource_name, error)),
                }
            }
        }

        // One error stands for all, with the names of all topics that have failed.
        let names = abbreviated(failed.iter().map(|(name, _)| name));
        failed.pop().map_or(Ok(()), |(_, error)| Err(anyhow!(error).context(names)))
    }

    async fn add_acls(&mut self, client: &Client) -> anyhow::Result<()> {
        let acls = match client.admin().describe_acls(&AclFilter::default()).await {
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
            result => result?,
        };

        let with_slash = acls.iter().filter(|acl| acl.host.contains('/'));
        let name = |acl: &Acl| format!("{} at {}", acl.principal.escape_debug(), acl.host.escape_debug());
        self.network_acls = with_slash.map(name).collect_set();
        Ok(())
    }

    fn add_reassignments(&mut self, response: ListPartitionReassignmentsResponse) -> anyhow::Result<()> {
        ApiError::check(response.error_code, None)?;
        for topic in response.topics {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            self.reassigning.extend(indexes.map(|index| TopicPartition::new(topic.name.as_str(), index)));
        }
        Ok(())
    }
}

impl NodeConfigs {
    /// Returns the value of a key that only the file can set.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.file.get(key).map_or_else(|| self.defaults.get(key), Option::as_ref).map(|value| value.trim())
    }

    /// Sorts the entries by layer. Only their synonyms reveal a value that a higher layer overrides.
    fn from_entries(entries: Vec<DescribeConfigsResourceResult>) -> Self {
        let mut configs = Self::default();
        for entry in entries {
            let mut values: Vec<_> = entry
                .synonyms
                .into_iter()
                .map(|synonym| (synonym.source, synonym.name, synonym.value))
                .collect();
            if values.is_empty() {
                values.push((entry.config_source, entry.name.clone(), entry.value.clone()));
            }

            if ConfigSource::from(entry.config_source) == ConfigSource::Default {
                configs.defaults.extend(entry.value.map(|value| (entry.name, value)));
            }

            for (source, key, value) in values {
                let layer = match ConfigSource::from(source) {
                    ConfigSource::StaticBroker => &mut configs.file,
                    ConfigSource::DynamicBroker => &mut configs.per_broker,
                    ConfigSource::DynamicBrokerDefault => &mut configs.cluster_default,
                    _ => continue,
                };
                // A key can be a synonym in several entries, and the entry of an unknown key hides even the
                // values of its known synonyms. So keep the first value that is not hidden.
                let known = layer.entry(key).or_default();
                *known = known.take().or(value);
            }
        }
        configs
    }
}

impl TopicConfigs {
    fn from_entries(entries: Vec<DescribeConfigsResourceResult>) -> Self {
        let mut configs = Self::default();
        for DescribeConfigsResourceResult { name, value, config_source, .. } in entries {
            let value = value.unwrap_or_default();
            if name == MIN_ISR {
                configs.min_isr = value.trim().parse().unwrap_or(1);
            }
            if ConfigSource::from(config_source) == ConfigSource::Topic {
                configs.overrides.insert(name, value);
            }
        }
        configs
    }
}

/// Returns `true` if `node` compares the host of an ACL only as text.
fn lacks_cidr_acls(node: &Node) -> bool {
    matches!(node.program, Some(Program::Kafka(Some(release))) if release < Release(4, 4))
}

async fn connect_to_controller(node: &Node, options: &ConnectionOptions) -> Option<Connection> {
    // A controller that the survey has not reached would only delay the report.
    if node.is_broker || node.program.is_none() {
        return None;
    }

    let address = node.controller_address.as_ref()?;
    Connection::connect(address, options.clone()).await.ok()
}

fn resource(resource_type: i8, name: &str) -> DescribeConfigsResource {
    DescribeConfigsResource { resource_type, resource_name: name.to_owned(), configuration_keys: None }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::describe_configs_response::DescribeConfigsSynonym;

    use super::*;

    #[test]
    fn value_in_the_file_is_found_below_a_dynamic_one() {
        let synonym = |name: &str, value: &str, source| DescribeConfigsSynonym {
            name: name.into(),
            value: Some(value.into()),
            source,
        };
        let synonyms = vec![synonym("log.roll.ms", "5", 2), synonym("log.roll.hours", "1", 4)];
        let entry = DescribeConfigsResourceResult {
            name: "log.roll.ms".into(),
            config_source: 2,
            ..Default::default()
        };
        let configs = NodeConfigs::from_entries(vec![DescribeConfigsResourceResult { synonyms, ..entry }]);
        let only = |key: &str, value: &str| ReportedValues::from([(key.to_owned(), Some(value.to_owned()))]);
        let file = only("log.roll.hours", "1");
        let per_broker = only("log.roll.ms", "5");
        assert_eq!(configs, NodeConfigs { file, per_broker, ..NodeConfigs::default() });
    }
}
