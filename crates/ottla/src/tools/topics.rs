//! `kafka-topics`. Source: Kafka `TopicCommand`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Args};
use ottla_client::{Admin, Client, ConfigResource, ConfigSource, NewTopic, Partition, Reassignment, Topic};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use ottla_protocol::types::BrokerId;

use super::connection::Brokers;
use super::{all_succeeded, java, join, topic_pattern};
use crate::cli::{KeyValue, ReplicaAssignment};

const COLLISION_WARNING: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or \
                                 underscore ('_') could collide. To avoid issues it is best to use either, \
                                 but not both.";

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// List the topics
    #[arg(long, group = "action")]
    list: bool,
    /// Describe the topics
    #[arg(long, group = "action")]
    describe: bool,
    /// Increase the number of partitions
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete the topics
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// The name of the topic; except with --create, a regular expression
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions [default: that of the broker]
    #[arg(long, value_name = "N", conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// Number of replicas [default: that of the broker]
    #[arg(long, value_name = "N", conflicts_with_all = ["list", "describe", "alter", "delete"])]
    replication_factor: Option<i32>,
    /// The brokers of each partition, such as 1:2,2:3
    #[arg(long, value_name = "LIST", conflicts_with_all = ["list", "describe", "delete", "replication_factor"])]
    replica_assignment: Option<ReplicaAssignment>,
    /// A config of the new topic; repeatable
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ["list", "describe", "alter", "delete"])]
    config: Vec<KeyValue>,
    /// Succeed if no topic matches
    #[arg(long)]
    if_exists: bool,
    /// Succeed if the topic exists
    #[arg(long)]
    if_not_exists: bool,
    /// Omit internal topics
    #[arg(long)]
    exclude_internal: bool,
    /// Describe only the topics that have configs, without their partitions
    #[arg(long)]
    topics_with_overrides: bool,
    /// Describe only partitions with replicas that are not in sync
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader
    #[arg(long)]
    unavailable_partitions: bool,
    /// Describe only partitions whose ISR has the size min.insync.replicas
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Describe only partitions whose ISR is smaller than that
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Number of partitions in one response
    #[arg(long, value_name = "N", default_value = "2000", value_parser = clap::value_parser!(i32).range(1..))]
    partition_size_limit_per_response: i32,
}

/// Runs the tool. As in Kafka, an error is printed to standard output.
pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let Err(error) = execute(&options).await else { return Ok(ExitCode::SUCCESS) };
    outln!("Error while executing topic command : {}", java::message(&error));
    Ok(ExitCode::FAILURE)
}

async fn execute(options: &Options) -> anyhow::Result<()> {
    let admin = options.brokers.connect().await?.admin();
    let name = options.topic.as_deref().unwrap_or(".*");
    if options.create {
        return create(&admin, name, options).await;
    }

    // Except with `--create`, `--topic` is a pattern.
    let pattern = topic_pattern(name)?;
    let mut topics = admin.list_topics().await?;
    topics.retain(|topic| pattern.is_match(&topic.name) && !(options.exclude_internal && topic.is_internal));
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let names: Vec<_> = topics.iter().map(|topic| &*topic.name).collect();

    if options.list {
        outln!("{}", names.join("\n"));
    } else if topics.is_empty() {
        ensure!(options.topic.is_none() || options.if_exists, "Topic '{name}' does not exist as expected");
    } else if options.delete {
        all_succeeded(admin.delete_topics(&names).await?)?;
    } else if let Some(total) = options.partitions {
        // The action is `--alter`. An assignment lists all partitions, but the request takes only the new
        // ones.
        for topic in &topics {
            let assignment = options.replica_assignment.as_ref().map(|assignment| &assignment.0);
            let added = assignment.map(|all| all.iter().skip(topic.partitions.len()).cloned().collect());
            admin.create_assigned_partitions(&topic.name, total, added).await?;
        }
    } else {
        describe(&admin, &topics, options).await?;
    }
    Ok(())
}

async fn create(admin: &Admin, name: &str, options: &Options) -> anyhow::Result<()> {
    let mut topic = options
        .config
        .iter()
        .fold(NewTopic::new(name), |topic, config| topic.config(&config.key, &config.value));
    for (index, brokers) in (0..).zip(options.replica_assignment.iter().flat_map(|assignment| &assignment.0))
    {
        let repeated = brokers.iter().filter(|id| brokers.iter().filter(|other| other == id).count() > 1);
        let repeated = join(repeated.collect_set(), ",");
        ensure!(repeated.is_empty(), "Partition replica lists may not contain duplicate entries: {repeated}");
        topic = topic.assign(index, brokers.iter().copied().map(BrokerId));
    }

    if name.contains(['.', '_']) {
        outln!("{COLLISION_WARNING}");
    }
    match options.replication_factor.map(i16::try_from) {
        Some(Ok(factor @ 1..)) => topic = topic.replication_factor(factor),
        Some(_) => bail!("The replication factor must be between 1 and 32767 inclusive"),
        None => {}
    }
    if let Some(count) = options.partitions {
        ensure!(count > 0, "The partitions must be greater than 0");
        topic = topic.partitions(count);
    }

    match admin.create_topic(&topic).await {
        Ok(_) => outln!("Created topic {name}."),
        Err(error) if options.if_not_exists && error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Prints a line for each topic and a line for each of its partitions. With a filter for partitions, it
/// prints only the partitions that pass one of the filters.
async fn describe(admin: &Admin, topics: &[Arc<Topic>], options: &Options) -> anyhow::Result<()> {
    // As in Kafka, this needs a right that a user who may describe a topic can lack.
    let reassignments = admin.list_reassignments().await.unwrap_or_default();
    for topic in topics {
        let reassignment = |partition: &Partition| {
            let mut all = reassignments.iter();
            all.find(|moving| {
                moving.partition.topic == topic.name && moving.partition.partition == partition.index
            })
        };

        // During a reassignment, the replicas that are being added do not count towards the replication
        // factor.
        let factor = |partition: &Partition| {
            reassignment(partition)
                .map_or(partition.replicas.len(), |moving| moving.replicas.len() - moving.adding.len())
        };

        let mut configs = admin.describe_settings(&ConfigResource::Topic(topic.name.to_string())).await?;
        let min_isr = configs.iter().find(|config| config.name == "min.insync.replicas");
        let min_isr: usize = min_isr.and_then(|config| config.value.as_ref()?.parse().ok()).unwrap_or(1);

        // Each filter: whether it is selected, and whether the partition passes it.
        let filters = |partition: &Partition| {
            // A partition with fewer replicas than the minimum accepts writes once all are in sync.
            let min_isr = min_isr.min(factor(partition));
            [
                (options.under_replicated_partitions, partition.isr.len() < factor(partition)),
                (options.unavailable_partitions, partition.leader.is_none()),
                (options.at_min_isr_partitions, partition.isr.len() == min_isr),
                (
                    options.under_min_isr_partitions,
                    partition.leader.is_none() || partition.isr.len() < min_isr,
                ),
            ]
        };

        let Some(first) = topic.partitions.first() else { continue };
        let is_filtered = filters(first).iter().any(|(is_selected, _)| *is_selected);

        // Kafka's tool prints the configs in the order of a `HashMap` that has all of them, including the
        // defaults.
        let count = configs.len();
        configs.retain(|config| config.source != ConfigSource::Default);
        configs.sort_by_key(|config| java::bucket(&config.name, count));
        if !is_filtered && (!options.topics_with_overrides || !configs.is_empty()) {
            let configs = configs
                .iter()
                .map(|config| format!("{}={}", config.name, config.value.as_deref().unwrap_or("null")));
            outln!(
                "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
                topic.name,
                topic.id,
                topic.partitions.len(),
                factor(first),
                join(configs, ",")
            );
        }

        if options.topics_with_overrides {
            continue;
        }
        let eligible =
            eligible_replicas(admin.client(), topic, options.partition_size_limit_per_response).await;
        for partition in topic
            .partitions
            .iter()
            .filter(|partition| !is_filtered || filters(partition).contains(&(true, true)))
        {
            let eligible =
                eligible.get(&partition.index).map_or("Elr: N/A\tLastKnownElr: N/A", String::as_str);
            outln!("\tTopic: {}\t{}\t{eligible}", topic.name, columns(partition, reassignment(partition)));
        }
    }
    Ok(())
}

fn columns(partition: &Partition, reassignment: Option<&Reassignment>) -> String {
    let leader = partition.leader.map_or("none".to_owned(), |id| id.to_string());
    let replicas = join(&partition.replicas, ",");
    let isr = join(&partition.isr, ",");
    let moves = reassignment.map(|moving| {
        format!(
            "\tAdding Replicas: {}\tRemoving Replicas: {}",
            join(&moving.adding, ","),
            join(&moving.removing, ",")
        )
    });
    let index = partition.index;
    format!(
        "Partition: {index}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}{}",
        moves.unwrap_or_default()
    )
}

/// Returns the columns with the eligible leader replicas (KIP-966), by partition, if the broker has them.
async fn eligible_replicas(client: &Client, topic: &Topic, page_size: i32) -> BTreeMap<i32, String> {
    let topics = vec![TopicRequest { name: topic.name.to_string() }];
    let mut request =
        DescribeTopicPartitionsRequest { topics, response_partition_limit: page_size, cursor: None };
    let mut columns = BTreeMap::new();
    while let Ok(response) = client.send_to_any(&request).await {
        for partition in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            let current = join(partition.eligible_leader_replicas.unwrap_or_default(), ",");
            let last = join(partition.last_known_elr.unwrap_or_default(), ",");
            columns.insert(partition.partition_index, format!("Elr: {current}\tLastKnownElr: {last}"));
        }

        let Some(next) = response.next_cursor else { break };
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
    columns
}
