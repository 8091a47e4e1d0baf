//! `ottla topic delete-records`: advances the log start offsets of partitions.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use ottla_client::{IsolationLevel, Offset, OffsetSpec, Timestamp, TopicPartition};
use ottla_metadata::config::mirrors;
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::counted;
use ottla_reports::protection;
use serde_json::{Value, json};

use super::{Topics, error_json};
use crate::cli::{DeleteRecordsOptions, RecordBound, TopicPartitions};
use crate::commands::output::{Table, align_right, print_json, print_table, table};
use crate::commands::{explain, lookup, terminal};

/// The planned change of one partition.
struct Deletion {
    partition: TopicPartition,
    old_start: Offset,
    /// Never below `old_start`.
    new_start: Offset,
    /// The high watermark.
    end: Offset,
}

impl Topics {
    /// Plans the new log start offset of each selected partition, has the plan confirmed, and applies it.
    pub(super) async fn delete_records(&self, options: &DeleteRecordsOptions) -> anyhow::Result<ExitCode> {
        ensure!(
            options.bound.before_time.is_none_or(|time| time.0 <= now()),
            "--before-time is in the future, so it selects all records\n  A number counts milliseconds since \
             1970; a date is written as 2026-11-24T08:00:00Z. To delete all records, use --all."
        );

        let plan =
            self.plan_deletion(&self.deletable_partitions(&options.topics).await?, &options.bound).await?;
        let confirmation = options.confirmation;
        let mode = options.confirmation.mode;

        let changed = plan.iter().filter(|deletion| deletion.new_start > deletion.old_start);
        // The offsets are explicit, so that records that arrive after the confirmation are kept.
        let targets: Vec<_> =
            changed.map(|deletion| (deletion.partition.clone(), Some(deletion.new_start))).collect();

        if confirmation.is_needed() && !targets.is_empty() {
            eprintln!("{}", deletion_table(&plan));
            confirmation.confirm("Delete these records forever?")?;
        }

        let results = if mode.is_dry_run { Vec::new() } else { self.admin.delete_records(&targets).await };
        let errors = results
            .into_iter()
            .filter_map(|(partition, result)| Some((partition, result.err()?)))
            .collect_map();
        errors.values().cloned().for_each(explain::print_error);

        if self.is_json {
            let row = |deletion: &Deletion| {
                let mut json = deletion.to_json();
                if let Some(error) = errors.get(&deletion.partition) {
                    json["error"] = error_json(error);
                }
                json
            };
            print_json(&plan.iter().map(row).collect())?;
        } else {
            let done = || plan.iter().filter(|deletion| !errors.contains_key(&deletion.partition));
            print_table(&deletion_table(done()))?;
            let count: i64 = done().map(|deletion| deletion.new_start.0 - deletion.old_start.0).sum();
            writeln!(
                terminal::stdout(),
                "\n{} {}",
                mode.select("deleted", "would delete"),
                counted(count, "offset")
            )?;
        }

        mode.finish();
        Ok(if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Returns the selected partitions, sorted.
    ///
    /// Errors: a topic or a partition does not exist, is offline, or does not allow the deletion of records.
    async fn deletable_partitions(&self, topics: &[TopicPartitions]) -> anyhow::Result<Vec<TopicPartition>> {
        let client = self.admin.client();
        let mut selected = BTreeSet::new();
        for TopicPartitions { topic: name, partitions } in topics {
            let topic = lookup::topic(client, name).await?;
            ensure!(
                !topic.is_internal,
                "topic `{name}` is internal, and only its coordinator deletes its records\n  To delete the \
                 offsets of a group, use `ottla group delete`."
            );
            ensure!(
                name != ottla_metadata::topic_name::REMOTE_LOG_METADATA,
                "topic `{name}` is internal, and no remote record can be read without its records\n  To free \
                 space, lower the retention of the tiered topics."
            );

            let mut names = self.admin.describe_topic_config(&[name], mirrors::NAME).await?;
            let mirror = names.remove(name).unwrap_or_default();
            ensure!(
                mirror.is_empty(),
                "topic `{name}` is a read-only mirror topic\n  With mirror.follow.log.start=true in the mirror's \
                 file, it follows deletions at its source. `ottla mirror promote {mirror} --topic {name}` makes \
                 it an ordinary topic."
            );

            ensure!(
                !protection::is_protected(&self.admin, name).await?,
                protection::rejection(name, "delete its records")
            );

            let policy = self.admin.describe_topic_config(&[name], "cleanup.policy").await?.remove(name);
            ensure!(
                policy.as_deref() != Some("compact"),
                "topic `{name}` has cleanup.policy=compact, which forbids deleting records\n  `ottla topic \
                 alter {name} --set cleanup.policy=compact,delete` allows it, but also enables retention.ms."
            );

            for partition in lookup::partitions(client, name, partitions).await? {
                ensure!(
                    topic.partition(partition.partition).is_some_and(|state| state.leader.is_some()),
                    "{partition} is offline\n  Follow the remedy of `ottla cluster`, or select the other \
                     partitions, as in {name}:0,1."
                );
                selected.insert(partition);
            }
        }
        Ok(Vec::from_iter(selected))
    }

    /// Returns the old and the new start of each of `partitions`. The new start is the end if `bound` is
    /// `--all`, or is a time that no record has reached.
    async fn plan_deletion(
        &self,
        partitions: &[TopicPartition],
        bound: &RecordBound,
    ) -> anyhow::Result<Vec<Deletion>> {
        let starts = self.offsets_at(partitions, OffsetSpec::Earliest).await?;
        // The ends are listed before the times. So if the lookup finds no record that is as new as the time,
        // all records below the end are older, and may be deleted. In the other order, a new record that
        // arrived between the two requests would be deleted too.
        let ends = self.offsets_at(partitions, OffsetSpec::Latest).await?;
        let bounds = match time(bound) {
            Some(time) => self.offsets_at(partitions, OffsetSpec::AtTimestamp(time)).await?,
            None => vec![bound.before_offset.map(Offset); partitions.len()],
        };

        let mut plan = Vec::new();
        for (((partition, start), end), before) in partitions.iter().zip(starts).zip(ends).zip(bounds) {
            let (old_start, end) =
                start.zip(end).with_context(|| format!("{partition} reported no offsets"))?;
            let before = before.unwrap_or(end);

            // Only an explicit offset is an error. The offset for a time may be beyond `end`, if records have
            // arrived since that was listed.
            ensure!(
                before <= end || bound.before_offset.is_none(),
                "offset {before} is beyond the end of {partition}, which is {end}\n  Use --all to delete all \
                 records, or select partitions, as in {}:0,1.",
                partition.topic
            );
            plan.push(Deletion {
                partition: partition.clone(),
                old_start,
                new_start: before.max(old_start),
                end,
            });
        }
        Ok(plan)
    }

    async fn offsets_at(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> anyhow::Result<Vec<Option<Offset>>> {
        let queries: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let results = self.admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await;
        results.into_iter().map(|(_, result)| Ok(result?.offset)).collect()
    }
}

impl Deletion {
    fn to_json(&self) -> Value {
        json!({
            "topic": &*self.partition.topic,
            "partition": self.partition.partition,
            "old_start_offset": self.old_start.0,
            "new_start_offset": self.new_start.0,
            "end_offset": self.end.0,
        })
    }
}

/// Returns the time before which records are deleted, if `bound` is a time.
fn time(bound: &RecordBound) -> Option<Timestamp> {
    let aged = bound.older_than.map(|span| now().saturating_sub(span.0).max(0));
    bound.before_time.map(|time| time.0).or(aged).map(Timestamp)
}

/// Returns the current time in milliseconds since the epoch.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    i64::try_from(now).unwrap_or(i64::MAX)
}

fn deletion_table<'a>(plan: impl IntoIterator<Item = &'a Deletion>) -> Table {
    let mut table = table(&["TOPIC", "PARTITION", "OLD START", "NEW START", "END"]);
    for Deletion { partition, old_start, new_start, end } in plan {
        table.add_row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            old_start.to_string(),
            new_start.to_string(),
            end.to_string(),
        ]);
    }
    align_right(&mut table, &[1, 2, 3, 4]);
    table
}
