//! `ottla group reset`: resets the committed offsets of a group.
//!
//! Source: Kafka `ConsumerGroupCommand.resetOffsets`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use ottla_client::{EachResult, IsolationLevel, ListedOffset, OffsetSpec, Timestamp, TopicPartition};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::Offset;
use serde_json::json;

use super::{Groups, error_json};
use crate::cli::{ResetOptions, ResetScope, ResetTarget, TopicPartitions};
use crate::commands::output::{align_right, print_json, print_table, table};

/// The committed, earliest and latest offsets of the partitions to reset.
struct KnownOffsets {
    committed: BTreeMap<TopicPartition, Offset>,
    earliest: BTreeMap<TopicPartition, Offset>,
    latest: BTreeMap<TopicPartition, Offset>,
}

impl Groups {
    pub(super) async fn reset(&self, options: &ResetOptions) -> anyhow::Result<ExitCode> {
        let ResetOptions { group, scope, target, execute, export } = options;
        let is_share_group = self.check_inactive(group).await? == "share";
        let committed = if is_share_group {
            let offsets = self.admin.list_share_group_offsets(group).await?;
            offsets.into_iter().map(|(partition, offset)| (partition, offset.start)).collect()
        } else {
            let offsets = self.admin.list_group_offsets(group).await?;
            offsets.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect()
        };
        let (partitions, file_offsets) = match &scope.from_file {
            Some(file) => {
                let file_offsets = read_file(file)?;
                (file_offsets.keys().cloned().collect(), Some(file_offsets))
            }
            None => (self.partitions_of(group, scope, &committed).await?, None),
        };
        let known = KnownOffsets {
            earliest: self.offsets(&partitions, OffsetSpec::Earliest).await?,
            latest: self.offsets(&partitions, OffsetSpec::Latest).await?,
            committed,
        };
        let wanted = match file_offsets {
            Some(file_offsets) => file_offsets,
            None => self.targets(target, &partitions, &known).await?,
        };
        let offsets: Vec<(TopicPartition, Offset)> = wanted
            .into_iter()
            .map(|(partition, offset)| {
                let offset = known.clamp(&partition, offset);
                (partition, offset)
            })
            .collect();
        if *export {
            let mut out = std::io::stdout().lock();
            for (partition, offset) in &offsets {
                writeln!(out, "{},{},{offset}", csv(&partition.topic), partition.partition)?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let results = match (*execute, is_share_group) {
            (true, true) => self.admin.alter_share_group_offsets(group, &offsets).await?,
            (true, false) => self.admin.alter_group_offsets(group, &offsets).await?,
            (false, _) => offsets.iter().map(|(partition, _)| (partition.clone(), Ok(()))).collect(),
        };
        self.show(options, &offsets, &results, &known)
    }

    /// Checks that the group has no members, which would continue from their positions and overwrite the
    /// reset. Returns the group's type, or an empty string if the group does not exist.
    async fn check_inactive(&self, group: &str) -> anyhow::Result<String> {
        match self.admin.describe_group(group).await {
            Ok(described) => {
                let state = &described.state;
                ensure!(
                    described.members.is_empty(),
                    "group {group} has members (its state is {state}): stop them first, or they will overwrite the reset"
                );
                Ok(described.group_type)
            }
            // Committing offsets creates the group.
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(String::new()),
            Err(error) => Err(error.into()),
        }
    }

    async fn partitions_of(
        &self,
        group: &str,
        scope: &ResetScope,
        committed: &BTreeMap<TopicPartition, Offset>,
    ) -> anyhow::Result<Vec<TopicPartition>> {
        if scope.all_topics {
            ensure!(
                !committed.is_empty(),
                "group {group} has committed no offsets: select topics with --topic"
            );
            return Ok(committed.keys().cloned().collect());
        }
        let mut partitions = Vec::new();
        for TopicPartitions { topic: name, partitions: wanted } in &scope.topic {
            let topic = self.admin.client().topic(name).await?;
            if let Some(missing) = wanted.iter().find(|&&index| topic.partition(index).is_none()) {
                bail!("topic `{name}` has no partition {missing}, only 0 to {}", topic.partition_count() - 1);
            }
            let indexes = topic.partitions.iter().map(|partition| partition.index);
            let indexes = indexes.filter(|index| wanted.is_empty() || wanted.contains(index));
            partitions.extend(indexes.map(|index| TopicPartition::new(Arc::clone(&topic.name), index)));
        }
        Ok(partitions)
    }

    async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
        let queries: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let results: EachResult<TopicPartition, ListedOffset> =
            self.admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await;
        let mut offsets = BTreeMap::new();
        for (partition, result) in results {
            if let Some(offset) = result?.offset {
                offsets.insert(partition, offset);
            }
        }
        Ok(offsets)
    }

    /// Returns the target offsets, which may lie outside the log.
    async fn targets(
        &self,
        target: &ResetTarget,
        partitions: &[TopicPartition],
        known: &KnownOffsets,
    ) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
        let at_time = match (target.to_datetime, target.by_duration) {
            (Some(time), _) => Some(time.0),
            (None, Some(span)) => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
                Some(i64::try_from(now).unwrap_or(i64::MAX).saturating_sub(span.0).max(0))
            }
            (None, None) => None,
        };
        let found = match at_time {
            Some(millis) => self.offsets(partitions, OffsetSpec::AtTimestamp(Timestamp(millis))).await?,
            None => BTreeMap::new(),
        };
        let mut targets = BTreeMap::new();
        for partition in partitions {
            let committed = known.committed.get(partition).copied();
            let offset = if target.to_earliest {
                known.earliest(partition)
            } else if let Some(offset) = target.to_offset {
                Offset(offset)
            } else if let Some(count) = target.shift_by {
                let Some(committed) = committed else {
                    bail!("the offset of {partition} cannot be shifted: the group has committed none");
                };
                Offset(committed.0.saturating_add(count))
            } else if target.to_current {
                committed.unwrap_or_else(|| known.latest(partition))
            } else if target.to_latest {
                known.latest(partition)
            } else if at_time.is_some() {
                // If no record is that recent, use the latest offset.
                found.get(partition).copied().unwrap_or_else(|| known.latest(partition))
            } else {
                bail!(
                    "specify one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --to-datetime or --by-duration"
                );
            };
            targets.insert(partition.clone(), offset);
        }
        Ok(targets)
    }

    fn show(
        &self,
        options: &ResetOptions,
        offsets: &[(TopicPartition, Offset)],
        results: &EachResult<TopicPartition, ()>,
        known: &KnownOffsets,
    ) -> anyhow::Result<ExitCode> {
        let results: BTreeMap<_, _> = results.iter().map(|(partition, result)| (partition, result)).collect();
        let mut exit = ExitCode::SUCCESS;
        let (mut list, mut table) = (Vec::new(), table(&["TOPIC", "PARTITION", "OLD OFFSET", "NEW OFFSET"]));
        for (partition, offset) in offsets {
            let old = known.committed.get(partition).map(|offset| offset.0);
            let mut json = json!({
                "group": options.group,
                "topic": &*partition.topic,
                "partition": partition.partition,
                "old_offset": old,
                "new_offset": offset.0,
                "is_done": options.execute,
            });
            if let Some(Err(error)) = results.get(partition) {
                exit = ExitCode::FAILURE;
                eprintln!("error: {error}");
                json["error"] = error_json(error);
                json["is_done"] = false.into();
            } else {
                table.add_row([
                    partition.topic.to_string(),
                    partition.partition.to_string(),
                    old.map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
                    offset.to_string(),
                ]);
            }
            list.push(json);
        }
        if self.is_json {
            print_json(&list.into())?;
            return Ok(exit);
        }
        align_right(&mut table, &[1, 2, 3]);
        print_table(&table)?;
        if !options.execute {
            eprintln!("nothing was changed: add --execute to commit the offsets");
        }
        Ok(exit)
    }
}

impl KnownOffsets {
    fn earliest(&self, partition: &TopicPartition) -> Offset {
        self.earliest.get(partition).copied().unwrap_or(Offset::ZERO)
    }

    fn latest(&self, partition: &TopicPartition) -> Offset {
        self.latest.get(partition).copied().unwrap_or(Offset::ZERO)
    }

    /// Clamps `offset` to the range of the log, and prints a warning if that changes it.
    fn clamp(&self, partition: &TopicPartition, offset: Offset) -> Offset {
        let clamped = offset.max(self.earliest(partition)).min(self.latest(partition));
        if clamped != offset {
            eprintln!("warning: offset {offset} of {partition} is out of range: using {clamped}");
        }
        clamped
    }
}

/// Reads lines of `topic,partition,offset`, as written by `--export` and by `kafka-consumer-groups.sh`.
fn read_file(file: &Path) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    let mut offsets = BTreeMap::new();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let parsed = parse_line(line);
        let (partition, offset) = parsed.with_context(|| {
            format!("line {} of {} is not topic,partition,offset: {line}", index + 1, file.display())
        })?;
        offsets.insert(partition, offset);
    }
    ensure!(!offsets.is_empty(), "{} is empty", file.display());
    Ok(offsets)
}

fn parse_line(line: &str) -> Option<(TopicPartition, Offset)> {
    let mut parts = line.split(',').map(|part| part.trim().trim_matches('"'));
    let (topic, partition, offset) =
        (parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let is_valid = parts.next().is_none() && !topic.is_empty() && partition >= 0 && offset >= 0;
    is_valid.then(|| (TopicPartition::new(topic, partition), Offset(offset)))
}

/// Quotes a topic name for CSV. Topic names contain no characters that need escaping.
fn csv(topic: &str) -> String {
    format!("\"{topic}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_lines_are_parsed_with_and_without_quotes() {
        let expected = Some((TopicPartition::new("orders", 3), Offset(42)));
        assert_eq!(parse_line("orders,3,42"), expected);
        assert_eq!(parse_line("\"orders\",3,42"), expected);
        for line in ["orders,3", "orders,x,1", "orders,1,-2", "group,orders,3,42", ""] {
            assert_eq!(parse_line(line), None, "{line}");
        }
    }
}
