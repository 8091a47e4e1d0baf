//! Splitting of the log directory APIs. Every shard has replicas in every directory.

use std::collections::BTreeMap;

use ottla_metadata::topic_name::NAME_LENGTH_MAX;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::messages::alter_replica_log_dirs_response::AlterReplicaLogDirsResponse;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;

use super::topics::{self, by_name};
use super::{Shards, Split};
use crate::request::ShardId;
use crate::shard::api::alter_replica_log_dirs;
use crate::shard::log_manager::dirs::PREFERRED_DIRS_MAX;

impl Split for DescribeLogDirsRequest {
    /// Every shard gets a sub-request, which may be empty.
    fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self> {
        let mut topics = self.topics.as_ref().map(|topics| topics::split(topics, shards));
        let mut part =
            |shard| Self { topics: topics.as_mut().map(|all| all.remove(&shard).unwrap_or_default()) };
        shards.all().map(|shard| (shard, part(shard))).collect_map()
    }

    /// Every part lists all directories, in the same order. A directory that has failed on any shard gets its
    /// error.
    fn merge(&self, parts: Vec<DescribeLogDirsResponse>) -> DescribeLogDirsResponse {
        let mut parts = parts.into_iter();
        let mut whole = parts.next().unwrap_or_default();
        for part in parts {
            for (dir, part) in whole.results.iter_mut().zip(part.results) {
                if part.error_code != 0 {
                    *dir = part;
                } else if dir.error_code == 0 {
                    dir.topics.extend(part.topics);
                }
            }
        }

        for dir in &mut whole.results {
            dir.topics = by_name(&dir.topics);
        }
        whole
    }
}

impl Split for AlterReplicaLogDirsRequest {
    /// The partitions of a topic that does not exist yet go to every shard, because their owner is not known.
    fn split(&self, shards: &Shards<'_>) -> BTreeMap<ShardId, Self> {
        let mut parts = BTreeMap::<ShardId, Self>::new();

        // A shard remembers at most this many preferred directories. Sending further partitions to every
        // shard would only multiply the request's memory.
        let mut broadcasts_left = PREFERRED_DIRS_MAX;
        for dir in &self.dirs {
            let mut topics = BTreeMap::<ShardId, Vec<AlterReplicaLogDirTopic>>::new();
            for topic in &dir.topics {
                let may_be_created = topic.name.len() <= NAME_LENGTH_MAX && !shards.has_topic(&topic.name);
                let mut by_shard = BTreeMap::<ShardId, Vec<i32>>::new();
                for index in &topic.partitions {
                    let owners = if may_be_created && broadcasts_left > 0 {
                        broadcasts_left -= 1;
                        shards.all().collect()
                    } else {
                        vec![shards.owner(&topic.name, *index)]
                    };
                    for owner in owners {
                        by_shard.entry(owner).or_default().push(*index);
                    }
                }

                for (owner, partitions) in by_shard {
                    let name = topic.name.clone();
                    topics.entry(owner).or_default().push(AlterReplicaLogDirTopic { name, partitions });
                }
            }

            for (owner, topics) in topics {
                let path = dir.path.clone();
                parts.entry(owner).or_default().dirs.push(AlterReplicaLogDir { path, topics });
            }
        }
        parts
    }

    fn merge(&self, parts: Vec<AlterReplicaLogDirsResponse>) -> AlterReplicaLogDirsResponse {
        let topics = parts.into_iter().flat_map(|part| part.results);
        let results = topics.flat_map(|topic| {
            let name = topic.topic_name;
            let result = move |index, code| ((name.clone(), index), ErrorCode(code));
            topic
                .partitions
                .into_iter()
                .map(move |partition| result(partition.partition_index, partition.error_code))
        });
        alter_replica_log_dirs::response(results.collect_map())
    }
}
