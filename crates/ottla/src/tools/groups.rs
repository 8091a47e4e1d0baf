//! `kafka-consumer-groups`. Source: Kafka `ConsumerGroupCommand`.

mod describe;
mod reset;

use std::process::ExitCode;

use anyhow::ensure;
use clap::{ArgGroup, Args};
use ottla_client::{Admin, Error, GroupListing, TopicPartition};
use ottla_protocol::collect::CollectTree;

use super::connection::{Brokers, connect};
use super::{java, join};
use crate::cli::TopicPartitions;

const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// List the consumer groups
    #[arg(long, group = "action")]
    list: bool,
    /// Print the offsets and the lag of groups
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete groups
    #[arg(long, group = "action", conflicts_with = "topic")]
    delete: bool,
    /// Move the offsets of inactive groups; only with --execute does it change them
    #[arg(long, group = "action", requires = "target")]
    reset_offsets: bool,
    /// Delete the offsets of a group for topics
    #[arg(long, group = "action", requires_all = ["group", "topic"], conflicts_with = "all_groups")]
    delete_offsets: bool,
    /// A group; repeatable
    #[arg(long, required_unless_present_any = ["list", "all_groups"])]
    group: Vec<String>,
    /// All consumer groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic, optionally with partitions, such as orders:0,1; repeatable
    #[arg(long)]
    topic: Vec<TopicPartitions>,
    /// Describe the offsets, which is the default
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe the members
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// Print the state; with --list, optionally only for these states
    #[arg(long, num_args = 0..=1, default_missing_value = "", value_name = "LIST")]
    #[arg(conflicts_with_all = ["delete", "reset_offsets", "delete_offsets"])]
    state: Option<String>,
    /// With --list, print the type, optionally only for these types
    #[arg(long = "type", num_args = 0..=1, default_missing_value = "", value_name = "LIST")]
    #[arg(conflicts_with_all = ["describe", "delete", "reset_offsets", "delete_offsets"])]
    kind: Option<String>,
    /// Also print leader epochs or assignments
    #[arg(long)]
    verbose: bool,
    /// Maximum time for a request
    #[arg(long, value_name = "MS")]
    timeout: Option<String>,
    #[command(flatten)]
    reset: reset::Options,
}

pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    ensure!(!options.delete_offsets || options.group.len() == 1, "--delete-offsets needs one --group");
    let states = selection(options.state.as_deref(), &STATES)?;
    let kinds = selection(options.kind.as_deref(), &["Classic", "Consumer"])?;

    let mut properties = options.brokers.properties()?;
    if let Some(timeout_ms) = &options.timeout {
        properties.set("default.api.timeout.ms", timeout_ms);
    }

    let executing = async {
        let admin = connect(&properties, None).await.map_err(|error| Failure(format!("{error:#}")))?.admin();

        // Only consumer groups are listed. A group that only has committed offsets has an empty protocol
        // type.
        let mut listed =
            if options.list || options.all_groups { admin.list_groups().await? } else { Vec::new() };
        listed.retain(|group| {
            ["", "consumer"].contains(&&*group.protocol_type) && kinds.contains(&kind(group))
        });
        let groups = options
            .group
            .iter()
            .chain(listed.iter().map(|group| &group.id))
            .map(String::as_str)
            .collect_set();
        let groups = Vec::from_iter(groups);

        match &options {
            Options { list: true, .. } => list(
                listed.iter().filter(|group| states.contains(&group.state) || group.state.is_empty()),
                &options,
            )?,
            Options { describe: true, .. } => describe::run(&admin, &groups, &options).await?,
            Options { delete: true, .. } => delete(&admin, &groups).await?,
            Options { delete_offsets: true, .. } => delete_offsets(&admin, groups[0], &options.topic).await?,
            _ => return reset::run(&admin, &groups, &options).await,
        }
        anyhow::Ok(ExitCode::SUCCESS)
    };

    match executing.await {
        // Kafka's tool exits with 1 only for wrong arguments. It prints any other failure, and exits with 0.
        // After a failed reset, a script would then start its consumers at the wrong offsets.
        Err(error) if error.is::<Error>() || error.is::<Failure>() => {
            outln!("\nError: Executing consumer group command failed due to {}", java::message(&error));
            Ok(if options.reset_offsets { ExitCode::FAILURE } else { ExitCode::SUCCESS })
        }
        result => result,
    }
}

/// A failure of the command, in the words of Kafka's tool.
#[derive(Debug)]
struct Failure(String);

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failure {}

/// Returns the `known` names that a comma-separated `list` selects. An empty list selects all.
fn selection(list: Option<&str>, known: &[&str]) -> anyhow::Result<Vec<String>> {
    let named: Vec<_> =
        list.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty()).collect();

    for name in &named {
        ensure!(
            known.iter().any(|candidate| candidate.eq_ignore_ascii_case(name)),
            "`{name}` is not one of {}",
            known.join(", ")
        );
    }

    let selected = known.iter().filter(|candidate| {
        named.is_empty() || named.iter().any(|name| candidate.eq_ignore_ascii_case(name))
    });
    Ok(selected.map(ToString::to_string).collect())
}

fn kind(group: &GroupListing) -> String {
    java::capitalized(if group.group_type.is_empty() { "classic" } else { &group.group_type })
}

fn list<'a>(groups: impl Iterator<Item = &'a GroupListing>, options: &Options) -> anyhow::Result<()> {
    let mut rows: Vec<_> = groups.map(|group| [group.id.clone(), kind(group), group.state.clone()]).collect();
    rows.sort();
    if options.state.is_none() && options.kind.is_none() {
        for [id, ..] in rows {
            outln!("{id}");
        }
        return Ok(());
    }

    let width = rows.iter().map(|[id, ..]| id.len()).fold(15, usize::max) + 10;
    let [kind, state] =
        [&options.kind, &options.state].map(|option| if option.is_some() { 20 } else { HIDDEN });
    print_table([("GROUP", width), ("TYPE", kind), ("STATE", state)], &rows)
}

async fn delete(admin: &Admin, groups: &[&str]) -> anyhow::Result<()> {
    let (deleted, failed): (Vec<_>, _) =
        admin.delete_groups(groups).await?.into_iter().partition(|(_, result)| result.is_ok());
    let deleted = join(deleted.iter().map(|(group, _)| format!("'{group}'")), ", ");

    if failed.is_empty() {
        outln!("Deletion of requested consumer groups ({deleted}) was successful.");
        return Ok(());
    }

    outln!("\nError: Deletion of some consumer groups failed:");
    for (group, result) in failed {
        outln!(
            "* Group '{group}' could not be deleted due to: {}",
            join(result.err().map(java::exception), "")
        );
    }
    if !deleted.is_empty() {
        outln!("\nThese consumer groups were deleted successfully: {deleted}");
    }
    Ok(())
}

/// Deletes the offsets of `group` in `topics`, and prints the result for each partition.
async fn delete_offsets(admin: &Admin, group: &str, topics: &[TopicPartitions]) -> anyhow::Result<()> {
    let status = |result: Result<(), Error>| {
        result.map_or_else(|error| format!("Error: {}", java::exception(error)), |()| "Successful".into())
    };

    let mut partitions = Vec::new();
    let mut rows = Vec::new();
    for TopicPartitions { topic, partitions: named } in topics {
        // A topic without a list of partitions stands for all of them. A failed lookup becomes a row of the
        // table.
        let all = if named.is_empty() {
            admin.client().topic(topic).await.map(|found| found.partition_count())
        } else {
            Ok(0)
        };
        match all {
            Ok(count) => partitions.extend(
                named.iter().copied().chain(0..count).map(|index| TopicPartition::new(&**topic, index)),
            ),
            Err(error) => rows.push([topic.clone(), "-".to_owned(), status(Err(error))]),
        }
    }

    partitions.sort();
    let results = match admin.delete_group_offsets(group, &partitions).await {
        Ok(results) if results.iter().all(|(_, result)| result.is_ok()) => {
            outln!("Request succeeded for deleting offsets from group {group}.");
            results
        }
        Ok(results) => {
            outln!("\nError: Encountered some partition-level error, see the follow-up details.");
            results
        }
        Err(error) => {
            outln!("\nError: {}", java::message(&error.clone().into()));
            partitions.into_iter().map(|partition| (partition, Err(error.clone()))).collect()
        }
    };

    rows.extend(
        results
            .into_iter()
            .map(|(key, result)| [key.topic.to_string(), key.partition.to_string(), status(result)]),
    );
    outln!("");
    print_table([("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)], &rows)
}

/// The width of a column that is omitted.
const HIDDEN: usize = usize::MAX;

/// Prints a table. Each column has a title and a minimum width; the last one does not grow.
fn print_table<const N: usize>(columns: [(&str, usize); N], rows: &[[String; N]]) -> anyhow::Result<()> {
    let shown = (0..N).filter(|index| columns[*index].1 != HIDDEN);
    let widths = shown.map(|index| match columns[index].1 {
        min if index == N - 1 => (index, min),
        min => (index, rows.iter().map(|row| row[index].chars().count()).fold(min, usize::max)),
    });
    let widths: Vec<_> = widths.collect();

    for row in [columns.map(|(title, _)| title.to_owned())].iter().chain(rows) {
        // The cells are padded by hand, because a width in a format string must not exceed 65,535.
        let padded = |&(index, width): &(usize, usize)| {
            row[index].clone() + &" ".repeat(width.saturating_sub(row[index].chars().count()))
        };
        outln!("{}", join(widths.iter().map(padded), " "));
    }
    Ok(())
}
