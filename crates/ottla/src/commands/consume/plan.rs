//! The offsets at which `ottla consume` starts and ends in each partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use ottla_client::{Client, Consumer, ConsumerRecord, OffsetSpec, StartOffset, Timestamp, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::Offset;
use ottla_reports::format::now;

use super::offsets;
use crate::cli::{ConsumeOptions, Start};

/// The end of a partition that is read until the command is stopped.
const NO_END: Offset = Offset(i64::MAX);

/// The range of offsets to print from each partition.
pub struct Plan {
    /// The position at which the consumer starts in each partition. A member of a group has none.
    pub starts: Vec<(TopicPartition, StartOffset)>,
    /// `true` if the range includes records that do not exist yet.
    pub is_waiting: bool,
    /// The offset of `--from`, or 0. A partition that has not reached it is read from its end.
    pub first_offset: Offset,
    /// The exclusive ends. A member of a group has none.
    ends: BTreeMap<TopicPartition, Offset>,
    /// The time of `--until`, while it is in the future and so has no offsets.
    pending_time: Option<i64>,
}

/// Rejects a range that cannot contain a record.
pub fn check_range(options: &ConsumeOptions) -> anyhow::Result<()> {
    let Some(until) = options.until else { return Ok(()) };
    match (start(options), until) {
        (_, Start::Beginning) => bail!("no record comes before --until beginning"),
        (Start::Offset(from), Start::Offset(until)) | (Start::Time(from), Start::Time(until))
            if until < from =>
        {
            bail!("--until is before --from\n  An age counts back from now, as in --from 2h --until 1h.")
        }
        (Start::End, _) if !is_ahead(until) => bail!(
            "--until is in the past, but the command starts at the end\n  \
             Add --from, or write a time in the future, as in --follow --until +10m."
        ),
        _ => Ok(()),
    }
}

impl Plan {
    /// Returns the plan for a group member, whose assignment and start offsets come from the group.
    pub fn unbounded() -> Self {
        let starts = Vec::new();
        let ends = BTreeMap::new();
        Self { starts, is_waiting: true, first_offset: Offset::ZERO, ends, pending_time: None }
    }

    /// Looks up the offsets that the options select in `partitions`.
    pub async fn make(
        client: &Client,
        options: &ConsumeOptions,
        partitions: Vec<TopicPartition>,
    ) -> anyhow::Result<Self> {
        let from = start(options);
        let is_waiting =
            (options.follow || options.idle_timeout.is_some()) && options.until.is_none_or(is_ahead);

        // The end offsets are needed only if the range stops at them, or if the start depends on them.
        let mut latest = BTreeMap::new();
        if !is_waiting || matches!(from, Start::Last(_) | Start::Offset(_)) {
            latest = lookup(client, options, &partitions, OffsetSpec::Latest).await?;
        }
        let before_end = |partition: &TopicPartition, count: i64| {
            Offset(latest.get(partition).map_or(0, |end| end.0 - count).max(0))
        };

        let mut times = BTreeMap::new();
        if let Start::Time(time) = from {
            times = lookup(client, options, &partitions, OffsetSpec::AtTimestamp(Timestamp(time))).await?;
        }

        let start_of = |partition: &TopicPartition| match from {
            Start::Beginning => StartOffset::Earliest,
            Start::End => StartOffset::Latest,
            // Limit the offset to the end. Beyond it, the consumer would reset to the log start offset.
            Start::Offset(offset) => StartOffset::At(Offset(offset).min(before_end(partition, 0))),
            // The consumer resets to the log start offset if that is higher.
            Start::Last(count) => StartOffset::At(before_end(partition, count)),
            Start::Time(_) => {
                times.get(partition).map_or(StartOffset::Latest, |offset| StartOffset::At(*offset))
            }
        };

        let end_of = |partition: &TopicPartition| {
            let end = if is_waiting { NO_END } else { before_end(partition, 0) };
            match options.until {
                Some(Start::Offset(offset)) => end.min(Offset(offset)),
                Some(Start::Last(count)) => before_end(partition, count),
                _ => end,
            }
        };

        let mut plan = Self {
            starts: partitions.iter().map(|partition| (partition.clone(), start_of(partition))).collect(),
            is_waiting,
            first_offset: if let Start::Offset(offset) = from { Offset(offset) } else { Offset::ZERO },
            ends: partitions.iter().map(|partition| (partition.clone(), end_of(partition))).collect_map(),
            pending_time: None,
        };

        // A time in the future has no offsets yet. `maybe_resolve_time` looks them up once it has come.
        match options.until {
            Some(Start::Time(time)) if is_waiting => plan.pending_time = Some(time),
            Some(Start::Time(time)) => {
                plan.limit_ends(client, options, OffsetSpec::AtTimestamp(Timestamp(time))).await?;
            }
            _ => {}
        }
        Ok(plan)
    }

    /// Sets the ends once the time of `--until` has come, so that idle partitions end too.
    pub async fn maybe_resolve_time(
        &mut self,
        client: &Client,
        options: &ConsumeOptions,
    ) -> anyhow::Result<()> {
        if let Some(time) = self.pending_time.take_if(|time| *time <= now()) {
            self.limit_ends(client, options, OffsetSpec::Latest).await?;
            self.limit_ends(client, options, OffsetSpec::AtTimestamp(Timestamp(time))).await?;
            self.is_waiting = false;
        }
        Ok(())
    }

    /// Returns `true` if the range of the record's partition ends before it.
    pub fn is_beyond(&self, record: &ConsumerRecord) -> bool {
        let partition = TopicPartition::new(Arc::clone(&record.topic), record.partition);
        self.ends.get(&partition).is_some_and(|end| record.offset >= *end)
            || self.pending_time.is_some_and(|time| record.timestamp.0 >= time)
    }

    /// Returns `true` if `consumer` has reached all ends.
    pub fn is_done(&self, consumer: &Consumer) -> bool {
        let is_reached = |(partition, &end)| consumer.position(partition).is_some_and(|at| at >= end);
        !self.ends.is_empty() && self.ends.iter().all(is_reached)
    }

    /// Lowers the end of each partition to the offset that `spec` selects in it, if there is one.
    async fn limit_ends(
        &mut self,
        client: &Client,
        options: &ConsumeOptions,
        spec: OffsetSpec,
    ) -> anyhow::Result<()> {
        let partitions: Vec<_> = self.ends.keys().cloned().collect();
        for (partition, offset) in lookup(client, options, &partitions, spec).await? {
            self.ends.entry(partition).and_modify(|end| *end = offset.min(*end));
        }
        Ok(())
    }
}

fn start(options: &ConsumeOptions) -> Start {
    options.from.unwrap_or(if options.follow { Start::End } else { Start::Beginning })
}

/// Returns `true` if records that are produced from now on can come before `until`.
fn is_ahead(until: Start) -> bool {
    match until {
        Start::Offset(_) => true,
        Start::Time(time) => time > now(),
        Start::Beginning | Start::End | Start::Last(_) => false,
    }
}

/// Returns the offsets of those `partitions` in which `spec` selects one.
async fn lookup(
    client: &Client,
    options: &ConsumeOptions,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> anyhow::Result<BTreeMap<TopicPartition, Offset>> {
    let listed = offsets(client, options, partitions, spec).await?;
    Ok(listed.into_iter().filter_map(|(partition, listed)| Some((partition, listed.offset?))).collect_map())
}
