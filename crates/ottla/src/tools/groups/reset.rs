//! `kafka-consumer-groups --reset-offsets`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::ensure;
use clap::{ArgGroup, Args};
use ottla_client::{Admin, Offset, PlannedOffset, ResetError, ResetTo, TopicPartition};
use ottla_protocol::collect::CollectTree;

use super::{Failure, print_table};
use crate::cli::{Instant, ResetTarget, Span, TopicPartitions};
use crate::commands::group::offset_file;
use crate::commands::group::reset::position;
use crate::tools::all_succeeded;

#[derive(Args)]
#[group(skip)]
#[command(group = ArgGroup::new("target").requires("reset_offsets"), next_help_heading = "Reset")]
pub struct Options {
    /// All topics for which the group has offsets
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// To the first offset
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// To the end
    #[arg(long, group = "target")]
    to_latest: bool,
    /// To the committed offset
    #[arg(long, group = "target")]
    to_current: bool,
    /// To this offset
    #[arg(long, group = "target", value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// By this number of offsets, which may be negative
    #[arg(long, group = "target", value_name = "N")]
    shift_by: Option<i64>,
    /// To a time, such as 2030-01-01T00:00:00.000, by default in UTC
    #[arg(long, group = "target", value_name = "TIME")]
    to_datetime: Option<Instant>,
    /// To the time this long ago, such as PT1H30M
    #[arg(long, group = "target", value_name = "DURATION")]
    by_duration: Option<Span>,
    /// To the offsets in a file with lines of [group,]topic,partition,offset
    #[arg(long, group = "target", value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Change the offsets
    #[arg(long)]
    execute: bool,
    /// Only print them, which is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print them in the format of --from-file
    #[arg(long)]
    export: bool,
}

/// Returns the offsets of `group` in a file. Lines without a group apply only if it is the only one.
fn read_file(
    path: &Path,
    group: &str,
    is_only_group: bool,
) -> anyhow::Result<BTreeMap<TopicPartition, ResetTo>> {
    let mut rows = offset_file::read(path)?;
    rows.retain(|row| row.group.as_ref().map_or(is_only_group, |owner| owner == group));
    Ok(rows.into_iter().map(|row| (row.partition, ResetTo::Offset(row.offset))).collect_map())
}

/// Resets the offsets of `groups`, and prints the new ones. A group with members is reported and skipped,
/// and the exit code is then 1.
pub async fn run(admin: &Admin, groups: &[&str], all: &super::Options) -> anyhow::Result<ExitCode> {
    let topics = &all.topic;
    let options = &all.reset;
    let is_all_groups = all.all_groups;
    let has_scope = options.all_topics || !topics.is_empty() || options.from_file.is_some();
    ensure!(has_scope, "--reset-offsets needs --topic or --all-topics");
    if !options.execute && !options.dry_run {
        eprintln!("warning: nothing is changed, because --execute is missing");
    }

    let mut exit = ExitCode::SUCCESS;
    let mut rows = Vec::new();
    for group in groups {
        let is_only_group = groups.len() == 1 && !is_all_groups;
        let listed =
            options.from_file.as_ref().map(|path| read_file(path, group, is_only_group)).transpose()?;
        if listed.as_ref().is_some_and(BTreeMap::is_empty) {
            outln!("\nError: No reset plan for group {group} found");
            exit = ExitCode::FAILURE;
            continue;
        }

        let plan = match reset(admin, group, topics, listed, options).await.map_err(anyhow::Error::downcast) {
            Ok(plan) => plan,
            Err(Ok(ResetError::HasMembers { state, .. })) => {
                outln!(
                    "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                );
                exit = ExitCode::FAILURE;
                continue;
            }
            Err(Ok(ResetError::UnknownPartition { partition, .. })) => {
                return Err(Failure(format!("The partitions \"{partition}\" do not exist")).into());
            }
            Err(Ok(ResetError::Client(error))) => return Err(error.into()),
            Err(Ok(error)) => return Err(error.into()),
            Err(Err(error)) => return Err(error),
        };

        let row = |(key, offset): (TopicPartition, Offset)| {
            [(*group).to_owned(), key.topic.to_string(), key.partition.to_string(), offset.to_string()]
        };
        rows.extend(plan.into_iter().map(row));
    }

    if options.export {
        // With a single `--group`, the lines omit the group's name.
        let lines = rows.iter().map(|row| &row[usize::from(all.group.len() == 1)..]);
        offset_file::print(lines, csv::QuoteStyle::Necessary)?;
        outln!("");
        return Ok(exit);
    }

    outln!("");
    print_table([("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("NEW-OFFSET", 0)], &rows)?;
    Ok(exit)
}

/// Returns the new offsets of one group, and commits them with `--execute`. `listed` has those of
/// `--from-file`.
async fn reset(
    admin: &Admin,
    group: &str,
    topics: &[TopicPartitions],
    listed: Option<BTreeMap<TopicPartition, ResetTo>>,
    options: &Options,
) -> anyhow::Result<Vec<(TopicPartition, Offset)>> {
    let reset = admin.begin_reset(group).await?;
    let mut partitions = if options.all_topics { reset.committed_partitions() } else { Vec::new() };
    for TopicPartitions { topic, partitions: indexes } in topics {
        partitions.extend(reset.partitions_of(topic, indexes).await?);
    }

    let &Options {
        to_earliest, to_latest, to_current, to_offset, shift_by, to_datetime, by_duration, ..
    } = options;
    let targets: BTreeMap<_, _> = match listed {
        Some(listed) => listed,
        None => {
            let target = ResetTarget {
                to_earliest,
                to_latest,
                to_current,
                to_offset,
                shift_by,
                to_datetime,
                by_duration,
            };
            let to = position(&target)?;
            partitions.into_iter().map(|partition| (partition, to)).collect_map()
        }
    };

    let plan = reset.plan(&targets).await?.into_iter();
    let offsets: Vec<_> = plan.map(|PlannedOffset { partition, new, .. }| (partition, new)).collect();
    if options.execute {
        all_succeeded(reset.commit(&offsets).await?)?;
    }
    Ok(offsets)
}
