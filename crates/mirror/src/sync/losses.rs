//! The records that the copies lack before their ends, for a planned promotion
//! (docs/design/storage.md#inventory).

use std::collections::BTreeMap;

use ottla_metadata::config::mirrors::FOLLOWED_KEYS;
use ottla_metadata::inventory::StateKind;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicPartition};

use super::cluster::Position;
use super::round::Round;
use super::topics;
use crate::promotion::Expiry;
use crate::state::FailureKind;

/// Names the failures that an operator has skipped. The ends of such a copy do not show them.
pub(super) fn report_skipped(round: &mut Round<'_>) {
    for (id, (state, _)) in &round.states {
        let Some(copy) = round.image.topics.by_id(id.topic_id) else { continue };
        for (kind, offset) in &state.skipped {
            let loss = match kind {
                FailureKind::Gap => "lacks records that were never copied",
                FailureKind::Tombstones => "may have keys that the source has deleted",
                _ => "may have other records than the source",
            };
            let text =
                format!("{}-{} {loss}: --skip-gap was used at offset {offset}", copy.name, id.partition);
            round.report.verdicts.stays_behind(StateKind::Records, text);
        }
    }
}

/// Finds the copies that start after their source, and lack only records that its retention has expired too.
/// That is normal with equal configs, because each cluster deletes whole segments of its own.
pub(super) async fn report_expired(
    round: &mut Round<'_>,
    starts: &BTreeMap<TopicPartition, Starts>,
) -> anyhow::Result<()> {
    let later = starts.iter().filter(|(_, starts)| starts.copy > starts.source);
    let partitions: Vec<_> = later.map(|(partition, _)| partition.clone()).collect();
    if partitions.is_empty() {
        return Ok(());
    }

    let mut names: Vec<_> = partitions.iter().map(|partition| &*partition.topic).collect();
    names.dedup();
    let configs = topics::describe(round.source, &names, Some(&FOLLOWED_KEYS[..])).await?;
    let sizes = round.local.sizes(&partitions).await?;

    for partitions in partitions.chunk_by(|a, b| a.topic == b.topic) {
        let Some(Ok(configs)) = configs.get(&*partitions[0].topic) else { continue };
        if !configs.followed.get("cleanup.policy").is_some_and(|policy| policy.contains("delete")) {
            continue;
        }

        let limit =
            |key: &str| configs.followed.get(key)?.trim().parse::<i64>().ok().filter(|limit| *limit >= 0);
        let mut first_retained = BTreeMap::new();
        if let Some(retention_ms) = limit("retention.ms") {
            let time = Timestamp(round.host.now().wall.0.saturating_sub(retention_ms));
            first_retained = round.source.list_offsets(partitions, Position::Since(time)).await;
        }

        for partition in partitions {
            let end = starts[partition].copy;
            let first = first_retained.remove(partition).and_then(Result::ok);
            let exceeds_time = first.is_some_and(|first| first == Offset::UNKNOWN || first >= end);
            let exceeds_size =
                limit("retention.bytes").is_some_and(|size| sizes.get(partition) >= Some(&size));
            if exceeds_time || exceeds_size {
                let slowest = round.slowest_groups.get(partition).filter(|(offset, _)| *offset < end);
                let unread_by = slowest.map(|(_, group)| group.clone());
                round.report.expiries.insert(partition.clone(), Expiry { end, unread_by });
            }
        }
    }
    Ok(())
}

/// The log start offsets of one partition in both clusters.
pub(super) struct Starts {
    pub copy: Offset,
    pub source: Offset,
}

/// Returns the log start offsets of the confirmed copies for which both are known.
pub(super) async fn read_starts(round: &Round<'_>) -> BTreeMap<TopicPartition, Starts> {
    let partitions: Vec<_> = round.ends.keys().cloned().collect();
    let at_source = round.source.list_offsets(&partitions, Position::Start).await;

    let mut starts = BTreeMap::new();
    for (partition, start) in round.local.list_offsets(&partitions, Position::Start).await {
        if let (Ok(copy), Some(Ok(source))) = (start, at_source.get(&partition)) {
            starts.insert(partition, Starts { copy, source: *source });
        }
    }
    starts
}
