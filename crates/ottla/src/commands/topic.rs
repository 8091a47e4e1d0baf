//! `ottla topic`: creates, lists, describes, alters and deletes topics.

mod alter;
mod delete;
mod delete_records;
mod deletion_effect;
mod disable_tiering;
mod filter;
mod keys;
mod list;
mod skip_corrupt;
mod table_reader;
mod usage;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::bail;
use ottla_client::{
    Admin, ConfigEntry, ConfigResource, ConfigSource, EachResult, NewTopic, OffsetSpec, Topic, TopicPartition,
};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::counted;
use ottla_reports::{Cluster, json};
use serde_json::{Value, json};

use self::table_reader::{TableOfTopic, TableReader};
use super::explain::print_error;
use super::lookup;
use super::offsets::OffsetReader;
use super::output::{align_right, config_value, error_json, print_json, print_table, table};
use super::tiering::{self, TieringReader, Tiers};
use crate::cli::{Mode, PartitionFilter, TopicArgs, TopicCommand};
use crate::commands::terminal;

/// Runs `ottla topic`.
pub async fn run(args: TopicArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let topics = Topics { admin: client.admin(), is_json: args.output.json };
    // The client is not closed, because that would wait for the responses to requests that timed out.
    topics.run(args.command).await.map_err(super::explain_timeout)
}

struct Topics {
    admin: Admin,
    is_json: bool,
}

impl Topics {
    async fn run(&self, command: TopicCommand) -> anyhow::Result<ExitCode> {
        match command {
            command @ TopicCommand::Create { .. } => self.create(command).await,
            TopicCommand::List { options, sort, internal, idle } => {
                self.list(&options, sort, internal, idle).await
            }
            TopicCommand::Usage { topic, since } => self.usage(&topic, since.duration()).await,
            TopicCommand::Describe { topics, all_configs, filter } => {
                self.describe(topics, all_configs, filter).await
            }
            TopicCommand::Alter(options) => self.alter(&options).await,
            TopicCommand::DeleteRecords(options) => self.delete_records(&options).await,
            TopicCommand::Keys { topic, partition, last, top } => {
                self.keys(&topic, partition, last, top).await
            }
            TopicCommand::SkipCorrupt { topics, force, confirmation } => {
                self.skip_corrupt(&topics, force, confirmation).await
            }
            TopicCommand::Delete(options) => self.delete(&options).await,
        }
    }

    async fn create(&self, command: TopicCommand) -> anyhow::Result<ExitCode> {
        let TopicCommand::Create {
            topics,
            partitions,
            replication_factor,
            replica_assignment,
            config,
            if_not_exists,
            mode,
        } = command
        else {
            bail!("not a create command");
        };

        let new_topic = |name: &String| {
            let mut topic = NewTopic::new(name);
            if let Some(count) = partitions {
                topic = topic.partitions(count);
            }
            if let Some(factor) = replication_factor {
                topic = topic.replication_factor(factor);
            }
            for (partition, brokers) in
                (0..).zip(replica_assignment.iter().flat_map(|assignment| &assignment.0))
            {
                topic = topic.assign(partition, brokers.iter().copied().map(BrokerId));
            }
            config.iter().fold(topic, |topic, config| topic.config(&config.key, &config.value))
        };
        let new_topics: Vec<NewTopic> = topics.iter().map(new_topic).collect();
        for topic in &topics {
            super::schema::check_enforceable(self.admin.client(), topic, &config).await?;
        }

        let results = if mode.is_dry_run {
            self.admin.validate_topics(&new_topics).await?
        } else {
            self.admin.create_topics(&new_topics).await?
        };

        let done = mode.select("created", "would create");
        self.report(
            mode,
            results,
            if_not_exists.then_some(ErrorCode::TOPIC_ALREADY_EXISTS),
            |name, created| {
                let mut text = format!("{done} topic {name}");
                if let (Some(partitions), Some(factor)) = (created.partitions, created.replication_factor) {
                    text += &format!(
                        " with {}, {}",
                        counted(partitions, "partition"),
                        counted(i32::from(factor), "replica")
                    );
                }
                let json = json!(json::CreatedTopic::new(name, &created));
                (text, json)
            },
        )
        .await
    }

    /// Prints a warning, and returns `true`, if the brokers' metadata may be out of date.
    async fn warn_if_stale(&self) -> bool {
        let Some(reason) = Cluster::new(self.admin.client().clone()).staleness().await else { return false };
        eprintln!(
            "warning: the topics, leaders and ISRs may be out of date: {}",
            terminal::printable(&reason)
        );
        true
    }

    /// Prints the topics in `names`, or all if it is empty. An unknown topic is reported, and the others are
    /// still printed.
    async fn describe(
        &self,
        names: Vec<String>,
        all_configs: bool,
        filter: PartitionFilter,
    ) -> anyhow::Result<ExitCode> {
        let described: EachResult<String, Arc<Topic>> = if names.is_empty() {
            let topics = self.admin.list_topics().await?;
            topics.into_iter().map(|topic| (topic.name.to_string(), Ok(topic))).collect()
        } else {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            self.admin.describe_topics(&names).await?
        };
        let is_stale = self.warn_if_stale().await;

        let mut list = Vec::new();
        // With stale metadata, a filter that selects no partition would look like a healthy cluster, so the
        // command fails.
        let mut exit = if is_stale && filter.is_active() { ExitCode::FAILURE } else { ExitCode::SUCCESS };

        let mut offset_reader = OffsetReader::new(self.admin.client());
        let mut tiering_reader = TieringReader::new(self.admin.client());
        let table_reader = TableReader::new(self.admin.client());

        let mut is_first = true;
        for (name, topic) in described {
            let topic = match topic {
                Ok(topic) => topic,
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    print_error(lookup::topic_error(self.admin.client(), &name, error).await);
                    continue;
                }
            };

            let mut configs =
                self.admin.describe_configs(&ConfigResource::Topic(topic.name.to_string())).await?;
            let selected = filter.select(&topic, &configs);
            if selected.is_empty() {
                continue;
            }

            let tiers = tiering_reader.read(&topic, &configs).await;
            let iceberg_table = table_reader.read(&topic, &configs).await;

            // The default configs are dropped only now, because the filter and the readers above need all of
            // them.
            configs.retain(|config| all_configs || config.source == ConfigSource::Topic);
            configs.sort_by(|a, b| a.name.cmp(&b.name));
            let offsets = offsets(&mut offset_reader, &topic).await;

            if self.is_json {
                let mut json = describe_json(&topic, &selected, &configs, &offsets, tiers.as_ref());
                json["is_stale"] = is_stale.into();
                if let Some(table) = &iceberg_table {
                    json["table"] = table.to_json();
                }
                list.push(json);
            } else {
                if !is_first {
                    writeln!(terminal::stdout())?;
                }
                is_first = false;
                describe_text(&topic, &selected, &configs, &offsets, tiers.as_ref(), iceberg_table.as_ref())?;
            }
        }

        let exit = offset_reader.report(exit);
        if self.is_json {
            print_json(&list.into())?;
        }
        Ok(exit)
    }

    /// Prints the result for each topic: successes to standard output, and errors other than `ignored` to
    /// standard error.
    async fn report<V>(
        &self,
        mode: Mode,
        results: EachResult<String, V>,
        ignored: Option<ErrorCode>,
        describe: impl Fn(&str, V) -> (String, Value),
    ) -> anyhow::Result<ExitCode> {
        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        for (name, result) in results {
            match result {
                Ok(value) => {
                    let (text, json) = describe(&name, value);
                    if self.is_json {
                        list.push(json);
                    } else {
                        writeln!(terminal::stdout(), "{text}")?;
                    }
                }
                Err(error) if error.code().is_some() && error.code() == ignored => {
                    list.push(json!({ "topic": name, "unchanged": true }));
                }
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    list.push(json!({ "topic": name, "error": error_json(&error) }));
                    print_error(lookup::topic_error(self.admin.client(), &name, error).await);
                }
            }
        }

        if self.is_json {
            print_json(&list.into())?;
        }
        mode.finish();
        Ok(exit)
    }
}

/// Returns the earliest and latest offset of each partition, or `None` if they are unavailable.
async fn offsets(reader: &mut OffsetReader, topic: &Topic) -> Vec<(Option<i64>, Option<i64>)> {
    let keys = topic
        .partitions
        .iter()
        .map(|partition| TopicPartition::new(Arc::clone(&topic.name), partition.index));
    let earliest = reader.read(keys.clone().collect(), OffsetSpec::Earliest).await;
    let latest = reader.read(keys.clone().collect(), OffsetSpec::Latest).await;
    keys.map(|key| (earliest.get(&key).map(|offset| offset.0), latest.get(&key).map(|offset| offset.0)))
        .collect()
}

fn replication_factor(topic: &Topic) -> usize {
    topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0)
}

fn ids(brokers: &[BrokerId]) -> String {
    brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Returns a topic with its `selected` partitions. `offsets` has the earliest and the latest offset of every
/// partition, in the order of `topic.partitions`.
fn describe_json(
    topic: &Topic,
    selected: &BTreeSet<i32>,
    configs: &[ConfigEntry],
    offsets: &[(Option<i64>, Option<i64>)],
    tiers: Option<&Tiers>,
) -> Value {
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .zip(offsets)
        .filter(|(partition, _)| selected.contains(&partition.index))
        .map(|(partition, (earliest, latest))| {
            let mut json = json!(json::Partition::from(partition));
            json["earliest_offset"] = json!(earliest);
            json["latest_offset"] = json!(latest);
            if let Some(tiers) = tiers {
                json["tiering"] = json!(tiers.partitions.get(&partition.index));
            }
            json
        })
        .collect();

    let configs: Vec<_> = configs.iter().map(json::Config::from).collect();
    let mut json = json!({
        "topic": &*topic.name,
        "topic_id": topic.id.to_string(),
        "is_internal": topic.is_internal,
        "partitions": partitions,
        "configs": configs,
    });
    if let Some(tiers) = tiers {
        json["tiering"] = json!(tiers.total);
    }
    json
}

/// Prints a topic with its `selected` partitions. `offsets` is as for [`describe_json`].
fn describe_text(
    topic: &Topic,
    selected: &BTreeSet<i32>,
    configs: &[ConfigEntry],
    offsets: &[(Option<i64>, Option<i64>)],
    tiers: Option<&Tiers>,
    iceberg_table: Option<&TableOfTopic>,
) -> std::io::Result<()> {
    let partitions = counted(topic.partition_count(), "partition");
    let replicas = counted(i32::try_from(replication_factor(topic)).unwrap_or(i32::MAX), "replica");
    writeln!(terminal::stdout(), "{} ({partitions}, {replicas}, id {})", topic.name, topic.id)?;
    for config in configs {
        writeln!(
            terminal::stdout(),
            "  {} = {}",
            config.name,
            config_value(&config.name, config.value.as_deref().unwrap_or("(not shown)"))
        )?;
    }
    if let Some(table) = iceberg_table {
        writeln!(terminal::stdout(), "Iceberg table: {}", table.summary())?;
    }

    let mut header = vec!["PARTITION", "LEADER", "REPLICAS", "ISR", "OFFLINE", "EARLIEST", "LATEST"];
    if let Some(tiers) = tiers {
        let [local, remote, lag] = tiering::cells(tiers.total.as_ref());
        writeln!(terminal::stdout(), "local size {local}, remote size {remote}, upload lag {lag}")?;
        header.extend(tiering::HEADER);
    }

    let mut table = table(&header);
    let shown = |offset: &Option<i64>| offset.map_or_else(|| "?".to_owned(), |offset| offset.to_string());
    let rows = topic.partitions.iter().zip(offsets);
    for (partition, (earliest, latest)) in rows.filter(|(partition, _)| selected.contains(&partition.index)) {
        let cells = [
            partition.index.to_string(),
            partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            ids(&partition.replicas),
            ids(&partition.isr),
            ids(&partition.offline_replicas),
            shown(earliest),
            shown(latest),
        ];
        let sizes = tiers.map(|tiers| tiering::cells(tiers.partitions.get(&partition.index)));
        table.add_row(cells.into_iter().chain(sizes.into_iter().flatten()));
    }
    align_right(&mut table, &[0, 5, 6, 7, 8, 9]);
    print_table(&table)
}
