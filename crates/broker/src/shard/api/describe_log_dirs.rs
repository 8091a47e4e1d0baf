//! DescribeLogDirs: the log directories, their replicas and their disk usage.
//!
//! Source: KIP-113, KIP-827; Kafka `ReplicaManager.describeLogDirs`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::future_replicas::CopyState;
use crate::shard::replica::partition::{LogState, Partition};

/// Describes every log directory, with this shard's replicas and future replicas of the requested partitions.
pub(crate) fn handle(
    cx: &ShardContext,
    replicas: &ReplicaManager,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    // A request without a list of topics is for all partitions.
    let requested = request.topics.map(|topics| {
        let mut by_name = BTreeMap::<String, BTreeSet<i32>>::new();
        for topic in topics {
            by_name.entry(topic.topic).or_default().extend(topic.partitions);
        }
        by_name
    });
    let is_requested = |partition: &Partition| match &requested {
        None => true,
        Some(topics) => topics
            .get(&**partition.topic())
            .is_some_and(|indexes| indexes.contains(&partition.id().partition)),
    };

    // The request has waited for its logs to be opened; see `log_wait`.
    let mut topics = BTreeMap::<(usize, &str), Vec<DescribeLogDirsPartition>>::new();
    for partition in replicas.partitions().filter(|partition| is_requested(partition)) {
        topics.entry((partition.log_dir(), &**partition.topic())).or_default().push(describe(partition));
    }
    for (id, dir_index, copy) in replicas.copies() {
        let Some(partition) = replicas.partition(id).filter(|partition| is_requested(partition)) else {
            continue;
        };
        topics.entry((dir_index, &**partition.topic())).or_default().push(describe_copy(partition, &copy));
    }

    // In an older metadata version, the controller knows of no cordon, and assigns replicas regardless.
    let has_cordons = cx.image.features.metadata_version_or_minimum().is_cordoned_log_dirs_supported();

    let results = replicas.log_dirs().iter().enumerate().map(|(dir_index, dir)| {
        let log_dir = dir.path.display().to_string();
        if dir.is_offline {
            let error_code = ErrorCode::KAFKA_STORAGE_ERROR.into();
            return DescribeLogDirsResult { error_code, log_dir, ..DescribeLogDirsResult::default() };
        }

        let in_dir = topics.range((dir_index, "")..(dir_index + 1, ""));

        // A stalled disk would block the shard's thread, so its space is reported as unknown.
        let space = if dir.is_stalled { None } else { replicas.log_dirs().space(&cx.disk, dir_index).ok() };
        let bytes = |value: Option<u64>| value.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));

        DescribeLogDirsResult {
            error_code: ErrorCode::NONE.into(),
            log_dir,
            topics: in_dir
                .map(|((_, name), partitions)| DescribeLogDirsTopic {
                    name: (*name).to_owned(),
                    partitions: sorted(partitions.clone()),
                })
                .collect(),
            total_bytes: bytes(space.map(|space| space.total)),
            usable_bytes: bytes(space.map(|space| space.usable)),
            is_cordoned: has_cordons && dir.is_cordoned,
        }
    });
    DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
}

fn sorted(mut partitions: Vec<DescribeLogDirsPartition>) -> Vec<DescribeLogDirsPartition> {
    partitions.sort_by_key(|partition| partition.partition_index);
    partitions
}

/// Describes a future replica. Its lag is the number of offsets that remain to be copied.
fn describe_copy(partition: &Partition, copy: &CopyState) -> DescribeLogDirsPartition {
    let end = match partition.log_state() {
        LogState::Open(log) => log.log_end_offset(),
        LogState::Closed { .. } | LogState::Busy { .. } | LogState::Offline(_) => copy.end_offset,
    };
    DescribeLogDirsPartition {
        partition_index: partition.id().partition,
        partition_size: i64::try_from(copy.size).unwrap_or(i64::MAX),
        offset_lag: (end.0 - copy.end_offset.0).max(0),
        is_future_key: true,
    }
}

/// Describes a current replica. Its lag is the number of offsets by which its log ends below the high
/// watermark.
fn describe(partition: &Partition) -> DescribeLogDirsPartition {
    let (size, offset_lag) = match partition.log_state() {
        LogState::Open(log) => {
            let lag = partition.high_watermark().0 - log.log_end_offset().0;
            (i64::try_from(log.size()).unwrap_or(i64::MAX), lag.max(0))
        }
        LogState::Closed { .. } | LogState::Busy { .. } => (0, 0),
        LogState::Offline(_) => (-1, -1),
    };
    DescribeLogDirsPartition {
        partition_index: partition.id().partition,
        partition_size: size,
        offset_lag,
        is_future_key: false,
    }
}
