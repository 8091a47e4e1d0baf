//! `ottla cluster`: the status of a cluster, and commands that change its replicas, leaders, voters and
//! features.

mod bandwidth;
mod broker_lists;
mod clock;
mod cordon;
mod elections;
pub mod features;
mod moves;
mod outcome;
mod placement;
mod progress;
mod quorum;
mod reassignments;
mod rebalance;
mod remove;
mod status;
mod targets;
mod unclean;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ottla_client::{Admin, Error, Partition, RequestError, Topic, TopicPartition, UpgradeType};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::BrokerId;
use ottla_reports::health::MIN_ISR;

use super::lookup;
use crate::cli::{ClusterArgs, ClusterCommand, QuorumCommand, ReassignmentsCommand, TopicPartitions};
use crate::commands::terminal;

/// Maximum time for a broker to apply a change that the controller has confirmed.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(10);

/// Runs `ottla cluster`.
pub async fn run(args: ClusterArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let cluster = ClusterAdmin { admin: client.admin(), is_json: args.output.json };
    // The client is not closed, because that would wait for the responses to requests that timed out.
    cluster.run(args.command.unwrap_or(ClusterCommand::Status)).await.map_err(add_remedy)
}

/// The connection and the output format that all subcommands of `ottla cluster` share.
pub struct ClusterAdmin {
    /// The admin client, which is connected to the cluster.
    pub admin: Admin,
    /// `true` if standard output carries JSON.
    pub is_json: bool,
}

impl ClusterAdmin {
    async fn run(&self, command: ClusterCommand) -> anyhow::Result<ExitCode> {
        match command {
            ClusterCommand::Status => self.status().await,
            ClusterCommand::Rebalance { replicas, options } => self.rebalance(replicas, options).await,
            ClusterCommand::Drain { node, replicas, options } => {
                self.drain(BrokerId(node), replicas, options).await
            }
            ClusterCommand::Move(target) => self.move_partition(target).await,
            ClusterCommand::Release { topics, mode } => self.release(&topics, mode).await,
            ClusterCommand::Maintenance { options, slow, end } => {
                self.maintenance(BrokerId(options.node), slow, end, options.mode).await
            }
            ClusterCommand::AcceptClock(confirmation) => self.accept_clock(confirmation).await,
            ClusterCommand::Uncordon(options) => self.uncordon(BrokerId(options.node), options.mode).await,
            ClusterCommand::Remove(options) => self.remove(BrokerId(options.node), options.mode).await,
            ClusterCommand::Reassignments { command } => match command {
                None | Some(ReassignmentsCommand::List) => self.list_reassignments().await,
                Some(ReassignmentsCommand::Cancel { topic, mode }) => {
                    self.cancel_reassignments(&topic, mode).await
                }
            },
            ClusterCommand::ElectLeaders(options) => self.elect_leaders(&options).await,
            ClusterCommand::Quorum { command } => match command {
                None | Some(QuorumCommand::Status) => self.quorum().await,
                Some(QuorumCommand::AddVoter { options, address }) => self.add_voter(options, address).await,
                Some(QuorumCommand::RemoveVoter(options)) => self.remove_voter(options).await,
            },
            ClusterCommand::Features => self.features().await,
            ClusterCommand::Upgrade(options) => self.update_features(&options, UpgradeType::Upgrade).await,
            ClusterCommand::Downgrade { options, is_unsafe } => {
                let direction =
                    if is_unsafe { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade };
                self.update_features(&options, direction).await
            }
        }
    }

    /// Prints a human-readable line: to standard error if standard output carries JSON.
    pub fn print_message(&self, line: &str) -> std::io::Result<()> {
        if self.is_json {
            writeln!(terminal::stderr(), "{line}")
        } else {
            writeln!(terminal::stdout(), "{line}")
        }
    }

    /// Returns the partitions that `--topic` options select.
    async fn selected_partitions(
        &self,
        topics: &[TopicPartitions],
    ) -> anyhow::Result<BTreeSet<TopicPartition>> {
        let mut selected = BTreeSet::new();
        for TopicPartitions { topic, partitions } in topics {
            selected.extend(lookup::partitions(self.admin.client(), topic, partitions).await?);
        }
        Ok(selected)
    }

    /// Returns `min.insync.replicas` of each topic whose configs the client may describe.
    async fn min_isrs(&self, topics: &[Arc<Topic>]) -> Result<BTreeMap<String, usize>, Error> {
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let values = self.admin.describe_topic_config(&names, MIN_ISR).await?;
        Ok(values.into_iter().filter_map(|(topic, value)| Some((topic, value.parse().ok()?))).collect_map())
    }
}

/// Adds the remedy to an error that any of the commands can meet.
pub fn add_remedy(error: anyhow::Error) -> anyhow::Error {
    let remedy = match error.downcast_ref::<Error>() {
        Some(cause) if cause.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            "Log in as an administrator, or grant the right with `ottla acl add PRINCIPAL --cluster \
             --operation describe,alter,describe-configs,alter-configs`."
        }
        Some(Error::Request(RequestError::UnsupportedVersion { .. })) => {
            "This needs a newer release of the brokers."
        }
        _ => return super::explain_timeout(error),
    };
    anyhow!("{error:#}\n  {remedy}")
}

/// Returns all topics once `is_current` accepts them, or after [`METADATA_DELAY_MAX`].
async fn wait_for_metadata(
    admin: &Admin,
    is_current: impl Fn(&[Arc<Topic>]) -> bool,
) -> Result<Vec<Arc<Topic>>, Error> {
    let started = Instant::now();
    loop {
        let topics = admin.list_topics().await?;
        if is_current(&topics) || started.elapsed() > METADATA_DELAY_MAX {
            return Ok(topics);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Looks up a partition in `topics`, which are sorted by name.
fn find_partition<'a>(topics: &'a [Arc<Topic>], partition: &TopicPartition) -> Option<&'a Partition> {
    let index = topics.binary_search_by(|topic| topic.name.cmp(&partition.topic)).ok()?;
    topics[index].partition(partition.partition)
}

/// Returns the `--topic` options that select the topics of `partitions`.
fn topic_options<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> String {
    let options: BTreeSet<String> =
        partitions.map(|partition| format!("--topic {}", partition.topic)).collect_set();
    Vec::from_iter(options).join(" ")
}

/// Returns the ids as numbers, for JSON.
pub fn raw_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}
