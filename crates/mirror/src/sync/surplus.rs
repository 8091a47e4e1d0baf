//! The records that a copy still has, and its source has deleted (docs/design/copies.md#held-retention).
//!
//! The deletion may have been a mistake, and the copy may be the last one. So a record is *disposable*, and a
//! planned promotion deletes it without a question, only if the copy would not keep or deliver it anyway.

use std::collections::BTreeMap;

use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::image::{ConfigMap, ConfigResource};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, TopicPartition};

use super::cluster::Position;
use super::losses::Starts;
use super::round::Round;

/// The end of the disposable records if all are disposable.
const ALL: Offset = Offset(i64::MAX);

/// Returns the end offset (exclusive) of the disposable records of each copy that starts before its source. A
/// partition is missing if that is unknown.
pub(super) async fn disposable_ends(
    round: &Round<'_>,
    starts: &BTreeMap<TopicPartition, Starts>,
) -> BTreeMap<TopicPartition, Offset> {
    let mut ends = BTreeMap::new();
    let mut size_limits = BTreeMap::new();

    let partitions: Vec<_> = starts.keys().cloned().collect();
    for partitions in partitions.chunk_by(|a, b| a.topic == b.topic) {
        let configs = round.image.configs.get_or_empty(&ConfigResource::topic(&partitions[0].topic));

        // A delay topic has no retention. Its source has released or canceled these records.
        if configs.get(DELAY_TARGET).is_some_and(|target| !target.trim().is_empty()) {
            ends.extend(partitions.iter().map(|partition| (partition.clone(), ALL)));
            continue;
        }

        let mut earlier = partitions.to_vec();
        earlier.retain(|partition| starts[partition].copy < starts[partition].source);
        if round.options.follows_log_start {
            ends.extend(earlier.into_iter().map(|partition| (partition, ALL)));
            continue;
        }

        ends.extend(expired_ends(round, &earlier, limit(&configs, "retention.ms")).await);
        if let Some(size_limit) = limit(&configs, "retention.bytes") {
            earlier.retain(|partition| ends.get(partition).is_none_or(|end| *end < starts[partition].source));
            size_limits.extend(earlier.into_iter().map(|partition| (partition, size_limit)));
        }
    }

    // If the records that the source still has fill the copy's limit, all earlier ones are beyond it. The
    // size of the copy proves nothing, because it includes the records in question.
    if !size_limits.is_empty() {
        let partitions: Vec<_> = size_limits.keys().cloned().collect();
        let sizes = round.source.sizes(&partitions).await.unwrap_or_default();
        for (partition, size_limit) in size_limits {
            if sizes.get(&partition).is_some_and(|size| *size >= size_limit) {
                let end = starts[&partition].source;
                ends.insert(partition, end);
            }
        }
    }
    ends
}

/// Returns the offset of the first record of each of the copies `partitions` that is within `retention_ms`.
/// Without a retention that is the first record, which compaction may have left after the log start offset.
async fn expired_ends(
    round: &Round<'_>,
    partitions: &[TopicPartition],
    retention_ms: Option<i64>,
) -> Vec<(TopicPartition, Offset)> {
    let time = Timestamp(retention_ms.map_or(0, |millis| round.host.now().wall.0.saturating_sub(millis)));

    let mut ends = Vec::new();
    for (partition, first) in round.local.list_offsets(partitions, Position::Since(time)).await {
        match first {
            Ok(first) if first != Offset::UNKNOWN => ends.push((partition, first)),
            Ok(_) if retention_ms.is_some() => ends.push((partition, ALL)),
            _ => {}
        }
    }
    ends
}

/// Returns the retention limit `key` of a copy with `configs`, if one applies.
fn limit(configs: &ConfigMap, key: &str) -> Option<i64> {
    let deletes = configs.get("cleanup.policy")?.contains("delete");
    let limit = configs.get(key)?.trim().parse::<i64>().ok()?;
    (deletes && limit >= 0).then_some(limit)
}
