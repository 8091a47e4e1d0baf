//! The check that disabling tiered storage deletes no record that is within the local retention.
//!
//! A replica can be in sync without such records: it has skipped them (KIP-1023), or was restored from the
//! bucket. Its log then begins at its first local record, and the earlier ones are unreadable while it
//! leads.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use ottla_client::{ConfigEntry, ConfigResource, IsolationLevel, OffsetSpec, Topic, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, Offset};

use super::Topics;
use crate::cli::TopicAlterOptions;
use crate::commands::restore::now;

const ENABLE: &str = "remote.storage.enable";
/// The replica id of a ListOffsets to which followers respond too.
const DEBUGGING_REPLICA_ID: i32 = -2;
/// The ListOffsets timestamp of the local log start offset.
const EARLIEST_LOCAL: i64 = -4;

/// The first offset on the disk of one replica.
struct LocalStart {
    broker: BrokerId,
    partition: i32,
    local_start: Offset,
}

impl Topics {
    /// Errors: `options` disable the tiering of `topic`, and a replica lacks records of its local retention.
    pub(super) async fn check_disabled_tiering(
        &self,
        topic: &Topic,
        options: &TopicAlterOptions,
    ) -> anyhow::Result<()> {
        let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
        let is_set_to_false =
            options.set.iter().any(|config| config.key == ENABLE && !is_true(&config.value));
        if !is_set_to_false && !options.delete.iter().any(|key| key == ENABLE) {
            return Ok(());
        }

        let name = &options.topic;
        let configs = self.admin.describe_configs(&ConfigResource::Topic(name.clone())).await?;
        if !value_of(&configs, ENABLE).is_some_and(is_true) {
            return Ok(());
        }

        // If the check cannot be made, for example because a broker or the bucket is gone, the operator may
        // still disable tiering, but must accept the risk with `--yes`.
        let incomplete = self.find_incomplete(topic, &configs).await;
        match incomplete {
            Ok(None) => {}
            Ok(Some(LocalStart { broker, partition, local_start })) => bail!(
                "broker {broker} lacks the records of {name}-{partition} below offset {local_start}, although the \
                 local retention keeps some; disabling tiered storage would delete its only copy of them\n  Keep \
                 them with `--set remote.log.copy.disable=true` and no local limits, or \
                 first give them up with `ottla topic \
                 delete-records`."
            ),
            Err(error) if options.is_confirmed => {
                eprintln!("warning: the replicas were not checked: {error:#}")
            }
            Err(error) => bail!(
                "cannot check that every replica has the records of the local retention: {error:#}\n  Try again \
                 when all are online, or accept the risk with --yes."
            ),
        }
        Ok(())
    }

    /// Returns a replica that lacks records which the local retention keeps.
    async fn find_incomplete(
        &self,
        topic: &Topic,
        configs: &[ConfigEntry],
    ) -> anyhow::Result<Option<LocalStart>> {
        // A replica that has reached the local size limit lacks older records legitimately, so it is left
        // out.
        let brokers =
            topic.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).collect_set();
        let mut candidates = Vec::new();
        for broker in brokers {
            candidates.extend(
                self.replicas_below_size(topic, broker, local_limit(configs, "retention.bytes")).await?,
            );
        }

        // The offsets from which the time limit keeps records are read last. Otherwise retention could delete
        // a segment between the two reads, and an intact replica would seem to lack records.
        let spec = match local_limit(configs, "retention.ms") {
            Some(ms) => OffsetSpec::AtTimestamp(Timestamp(now().0.saturating_sub(ms).max(0))),
            None => OffsetSpec::Earliest,
        };
        let query = |index| (TopicPartition::new(&*topic.name, index), spec);
        let queries: Vec<_> = topic.partitions.iter().map(|partition| query(partition.index)).collect();
        let mut retained_from = BTreeMap::new();
        for (partition, listed) in self.admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await {
            retained_from.extend(listed?.offset.map(|offset| (partition.partition, offset)));
        }

        Ok(candidates.into_iter().find(|replica| {
            retained_from.get(&replica.partition).is_some_and(|from| *from < replica.local_start)
        }))
    }

    /// Returns the replicas on `broker` that are too small for the limit `size_max` to have deleted records.
    async fn replicas_below_size(
        &self,
        topic: &Topic,
        broker: BrokerId,
        size_max: Option<i64>,
    ) -> anyhow::Result<Vec<LocalStart>> {
        let hosted = topic.partitions.iter().filter(|partition| partition.replicas.contains(&broker));
        let mut indexes = hosted.map(|partition| partition.index).collect_set();
        if let Some(size_max) = size_max {
            for replica in self.admin.describe_log_dirs(broker).await?.iter().flat_map(|dir| &dir.replicas) {
                if *replica.partition.topic == *topic.name && replica.size_bytes >= size_max {
                    indexes.remove(&replica.partition.partition);
                }
            }
        }
        if indexes.is_empty() {
            return Ok(Vec::new());
        }

        // The broker is queried directly, and with the debugging replica id, because it may be a follower.
        let query = |partition_index| ListOffsetsPartition {
            partition_index,
            timestamp: EARLIEST_LOCAL,
            ..Default::default()
        };
        let topics = vec![ListOffsetsTopic {
            name: topic.name.to_string(),
            partitions: indexes.into_iter().map(query).collect(),
        }];
        let request = ListOffsetsRequest { replica_id: DEBUGGING_REPLICA_ID, topics, ..Default::default() };
        let mut response = self.admin.client().send_to(broker, &request).await?;

        let mut replicas = Vec::new();
        for listed in response.topics.pop().context("a ListOffsets response has no topic")?.partitions {
            let partition = listed.partition_index;
            if listed.error_code != 0 {
                bail!("the replica of partition {partition} on broker {broker} is unavailable");
            }
            replicas.push(LocalStart { broker, partition, local_start: Offset(listed.offset) });
        }
        Ok(replicas)
    }
}

fn value_of<'a>(configs: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    configs.iter().find(|config| config.name == key)?.value.as_deref()
}

/// Returns the local limit that corresponds to the config `total`, or `None` if there is no limit.
fn local_limit(configs: &[ConfigEntry], total: &str) -> Option<i64> {
    let number = |key: &str| value_of(configs, key)?.trim().parse::<i64>().ok();

    // -2 stands for the total limit, and -1 for none.
    let local = number(&format!("local.{total}")).filter(|limit| *limit != -2);
    local.or_else(|| number(total)).filter(|limit| *limit >= 0)
}
