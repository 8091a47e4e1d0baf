//! AlterReplicaLogDirs: moves replicas of this broker to other log directories.
//!
//! Source: KIP-113; Kafka `ReplicaManager.alterReplicaLogDirs`.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_metadata::audit::{Action, Change, Value};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use ottla_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, TopicPartition, Uuid};
use ottla_storage::layout::{ReplicaDirKind, ReplicaDirName};

use crate::request::RequestContext;
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;

/// Maximum length of a directory name, in bytes.
const DIR_NAME_MAX: usize = 255;

/// The error code for each partition, by topic name and partition index.
pub(super) type PartitionResults = BTreeMap<(String, i32), ErrorCode>;

/// Starts the requested moves, and records one audit event for each topic with a replica whose destination
/// has changed. The response does not wait for the copies.
pub(crate) fn handle(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    context: &RequestContext,
    request: &AlterReplicaLogDirsRequest,
    now: Now,
) -> AlterReplicaLogDirsResponse {
    let mut destinations = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            // If a partition is listed twice, the last directory wins.
            destinations
                .extend(topic.partitions.iter().map(|index| ((topic.name.clone(), *index), &*dir.path)));
        }
    }

    let mut results = PartitionResults::new();
    let mut moves = BTreeMap::<String, Vec<Change>>::new();
    for ((topic, partition), path) in destinations {
        let result = alter(cx, replicas, &topic, partition, path, now);
        if let Ok(Some(previous)) = result {
            let before = Value::of(replicas.log_dirs().get(previous).path.display());
            let change = Change::of_partition(&topic, partition, before, Value::of(path));
            moves.entry(topic.clone()).or_default().push(change);
        }
        results.insert((topic, partition), result.err().unwrap_or(ErrorCode::NONE));
    }

    for (topic, changes) in moves {
        let mut event = cx.topic_event(context, Action::ReplicaMove, &topic, changes, now);
        event.detail = Some(format!("on broker {}", cx.identity.node_id));
        cx.record_change(context, event, now);
    }

    response(results)
}

/// Builds the response, with topics sorted by name and partitions by index.
pub(super) fn response(results: PartitionResults) -> AlterReplicaLogDirsResponse {
    let mut topics = BTreeMap::<String, Vec<AlterReplicaLogDirPartitionResult>>::new();
    for ((topic, partition_index), error) in results {
        let result = AlterReplicaLogDirPartitionResult { partition_index, error_code: error.into() };
        topics.entry(topic).or_default().push(result);
    }

    let topic =
        |(topic_name, partitions): (String, _)| AlterReplicaLogDirTopicResult { topic_name, partitions };
    AlterReplicaLogDirsResponse {
        results: topics.into_iter().map(topic).collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}

/// Starts, redirects or cancels the move of one replica. Returns the index of the directory that the replica
/// was in or moving to, if that has changed.
fn alter(
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    topic: &str,
    partition: i32,
    path: &str,
    now: Now,
) -> Result<Option<usize>, ErrorCode> {
    // A move creates a future replica, whose directory name is longer than the replica's own.
    let name = TopicPartition::new(topic, partition);
    let copy = ReplicaDirName::suffixed(name, ReplicaDirKind::Future, Uuid::from_u128(u128::MAX));
    if copy.as_str().len() > DIR_NAME_MAX {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }

    let dir_index = replicas.log_dirs().iter().position(|dir| dir.path == Path::new(path));
    let dir_index = dir_index.ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
    if replicas.log_dirs().get(dir_index).is_offline {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    if replicas.log_dirs().get(dir_index).is_cordoned {
        return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }

    let Some(topic_id) = cx.image.topics.by_name(topic).map(|topic| topic.id) else {
        replicas.prefer_log_dir(topic, partition, dir_index);
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    };
    let id = PartitionId { topic_id, partition };
    let Some(replica) = replicas.partition(id) else {
        // The replica is created in this directory if it is assigned to this broker later.
        replicas.prefer_log_dir(topic, partition, dir_index);
        return Err(match cx.missing_partition_error(id) {
            ErrorCode::NOT_LEADER_OR_FOLLOWER => ErrorCode::REPLICA_NOT_AVAILABLE,
            error => error,
        });
    };

    // An offline directory may already contain a future replica.
    let has_offline = replicas.log_dirs().iter().any(|dir| dir.is_offline);
    if !replica.is_online() || (has_offline && replica.log_dir() != dir_index) {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }

    let previous = replicas.destination(id);
    replicas.move_replica(cx, id, dir_index, now);
    Ok(if replicas.destination(id) == previous { None } else { previous })
}
