//! `ottla group reset`: resets the committed offsets of a group.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use ottla_client::{Client, EachResult, GroupReset, PlannedOffset, ResetTo, Timestamp, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::Offset;
use serde_json::json;

use super::{Groups, offset_file};
use crate::cli::{ResetOptions, ResetTarget, TopicPartitions};
use crate::commands::explain::print_error;
use crate::commands::output::{Table, align_right, error_json, print_json, print_table, table};
use crate::commands::{lookup, terminal};

impl Groups {
    pub(super) async fn reset(&self, options: &ResetOptions) -> anyhow::Result<ExitCode> {
        ensure!(!(options.export && self.is_json), "--export prints CSV; for JSON use --dry-run --json");

        let reset = self.begin_reset(options).await?;
        for TopicPartitions { topic, partitions } in &options.scope.topic {
            lookup::partitions(self.admin.client(), topic, partitions).await?;
        }

        // A reset creates a group, so that its first consumer starts at these offsets.
        if reset.committed_partitions().is_empty()
            && let Err(error) = self.check_exists(&options.group).await
        {
            if options.scope.all_topics {
                return Err(error);
            }
            eprintln!("note: {error:#}\n  The reset creates it.");
        }

        let plan = reset.plan(&targets(self.admin.client(), &reset, options).await?).await?;
        check_range(&plan, options)?;

        if options.export {
            let rows = plan.iter().map(|PlannedOffset { partition, new, .. }| {
                [partition.topic.to_string(), partition.partition.to_string(), new.to_string()]
            });
            offset_file::print(rows, csv::QuoteStyle::NonNumeric)?;
            return Ok(ExitCode::SUCCESS);
        }

        let offsets: Vec<_> = plan.iter().map(|planned| (planned.partition.clone(), planned.new)).collect();
        let confirmation = options.confirmation;
        let mode = options.confirmation.mode;
        if confirmation.is_needed() {
            eprintln!("{}", offsets_table(&plan));
            confirmation.confirm(&format!("Reset these offsets of group {}?", options.group))?;
        }

        let results = if mode.is_dry_run { Vec::new() } else { reset.commit(&offsets).await? };
        let exit = self.show(options, &plan, &results)?;
        mode.finish();
        Ok(exit)
    }

    /// Begins the reset once the group has no members. Errors: it still has some after `--wait`.
    async fn begin_reset(&self, options: &ResetOptions) -> anyhow::Result<GroupReset> {
        let group = &options.group;
        let started = std::time::Instant::now();
        let mut has_waited = false;
        loop {
            let error = match self.admin.begin_reset(group).await {
                Err(error @ ottla_client::ResetError::HasMembers { .. }) => error,
                result => return Ok(result?),
            };
            ensure!(
                options.wait.is_some_and(|wait| started.elapsed() < wait.duration()),
                "{error}\n  `ottla group describe` shows their hosts. A consumer that was killed remains a member \
                 until its session times out; --wait waits for that."
            );

            if !std::mem::replace(&mut has_waited, true) {
                eprintln!("waiting: group {} has members; stop its consumers", terminal::printable(group));
            }
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
    }

    /// Prints the new offsets of `plan`, and an error for each partition whose commit has failed.
    fn show(
        &self,
        options: &ResetOptions,
        plan: &[PlannedOffset],
        results: &EachResult<TopicPartition, ()>,
    ) -> anyhow::Result<ExitCode> {
        let results = results.iter().map(|(partition, result)| (partition, result)).collect_map();
        let mut exit = ExitCode::SUCCESS;
        let mut list = Vec::new();
        let mut done = Vec::new();
        for planned @ PlannedOffset { partition, old, new: offset, .. } in plan {
            let old = old.map(|offset| offset.0);
            let mut json = json!({
                "group": options.group,
                "topic": &*partition.topic,
                "partition": partition.partition,
                "old_offset": old,
                "new_offset": offset.0,
                "is_done": !options.confirmation.mode.is_dry_run,
            });
            if let Some(Err(error)) = results.get(partition) {
                exit = ExitCode::FAILURE;
                print_error(error.clone());
                json["error"] = error_json(error);
                json["is_done"] = false.into();
            } else {
                done.push(planned);
            }
            list.push(json);
        }

        if self.is_json {
            print_json(&list.into())?;
            return Ok(exit);
        }
        print_table(&offsets_table(done))?;
        Ok(exit)
    }
}

/// Reports each offset that `plan` has moved into the range of its log, which skips no record.
///
/// Errors: the user has given an offset beyond the end. Moving it there would skip all unread records.
fn check_range(plan: &[PlannedOffset], options: &ResetOptions) -> anyhow::Result<()> {
    let ResetOptions { scope, target, .. } = options;
    let is_given = scope.from_file.is_some() || target.to_offset.is_some() || target.shift_by.is_some();

    for PlannedOffset { partition, requested, start, end, .. } in plan {
        ensure!(
            !is_given || requested <= end,
            "offset {requested} is beyond the end of {partition}, whose valid offsets are {start} to \
             {end}\n  Nothing was reset. To skip all of its records, use --to-latest."
        );
    }

    for PlannedOffset { partition, requested, new, .. } in plan {
        if new != requested {
            eprintln!("note: offset {requested} of {partition} is not in the log: using {new}");
        }
    }
    Ok(())
}

fn offsets_table<'a>(plan: impl IntoIterator<Item = &'a PlannedOffset>) -> Table {
    let mut table = table(&["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET"]);
    for PlannedOffset { partition, old, new, .. } in plan {
        let old = old.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        table.add_row([partition.topic.to_string(), partition.partition.to_string(), old, new.to_string()]);
    }
    align_right(&mut table, &[1, 2, 3]);
    table
}

/// Returns the selected partitions, each with its target.
async fn targets(
    client: &Client,
    reset: &GroupReset,
    options: &ResetOptions,
) -> anyhow::Result<BTreeMap<TopicPartition, ResetTo>> {
    let ResetOptions { group, scope, target, .. } = options;
    if let Some(file) = &scope.from_file {
        let offsets = read_file(file)?;
        for partition in offsets.keys() {
            lookup::partitions(client, &partition.topic, &[partition.partition]).await?;
        }
        let offsets = offsets.into_iter();
        return Ok(offsets.map(|(partition, offset)| (partition, ResetTo::Offset(offset))).collect_map());
    }

    let mut partitions = Vec::new();
    if scope.all_topics {
        partitions = reset.committed_partitions();
        ensure!(!partitions.is_empty(), "group {group} has committed no offsets: select topics with --topic");
    }
    for TopicPartitions { topic, partitions: indexes } in &scope.topic {
        partitions.extend(reset.partitions_of(topic, indexes).await?);
    }

    let to = position(target)?;
    Ok(partitions.into_iter().map(|partition| (partition, to)).collect_map())
}

/// Returns the position that the options select. Errors: they select none.
pub fn position(target: &ResetTarget) -> anyhow::Result<ResetTo> {
    Ok(match target {
        ResetTarget { to_earliest: true, .. } => ResetTo::Earliest,
        ResetTarget { to_latest: true, .. } => ResetTo::Latest,
        ResetTarget { to_current: true, .. } => ResetTo::Current,
        ResetTarget { to_offset: Some(offset), .. } => ResetTo::Offset(Offset(*offset)),
        ResetTarget { shift_by: Some(count), .. } => ResetTo::Shift(*count),
        ResetTarget { to_datetime: Some(time), .. } => ResetTo::Time(Timestamp(time.0)),
        ResetTarget { by_duration: Some(span), .. } => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            ResetTo::Time(Timestamp(i64::try_from(now).unwrap_or(i64::MAX).saturating_sub(span.0).max(0)))
        }
        _ => bail!(
            "specify one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --to-datetime \
             or --by-duration"
        ),
    })
}

/// Reads lines of `topic,partition,offset`, as written by `--export` and by `kafka-consumer-groups.sh`.
fn read_file(file: &Path) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
    let rows = offset_file::read(file)?;
    ensure!(!rows.is_empty(), "{} is empty", file.display());
    ensure!(
        rows.iter().all(|row| row.group.is_none()),
        "{} names groups, but its lines must be topic,partition,offset",
        file.display()
    );
    Ok(rows.into_iter().map(|row| (row.partition, row.offset)).collect_map())
}
