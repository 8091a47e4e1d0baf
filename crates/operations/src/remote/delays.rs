//! The delay topics whose releases are in segments that a restored cluster adopts
//! (docs/design/storage.md#restores).

use std::collections::BTreeMap;

use anyhow::Context;
use ottla_client::{
    AutoCreate, Client, CommittedOffset, ConfigResource, IsolationLevel, OffsetSpec, TopicPartition,
};
use ottla_coordinator::delay::{Checkpoint, Inheritance, StoredOffset};
use ottla_metadata::config::queues::{DELAY_ID_PREFIX, DELAY_SOURCE, DELAY_TARGET, topic_names};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;

use super::survey::{Relation, UnknownPartition};

/// A delay topic whose target has newer records in the remote storage.
#[derive(Debug)]
pub struct OutdatedDelayTopic {
    /// The name of the delay topic.
    pub name: String,
    /// Whether other delay topics have the same target.
    is_target_shared: bool,
    /// The highest timestamp of those records.
    newest: Timestamp,
}

impl OutdatedDelayTopic {
    /// Returns the delay topics of the targets that the segments of `partitions` continue.
    ///
    /// Errors: the configs of a topic cannot be read.
    pub async fn find(client: &Client, partitions: &[UnknownPartition]) -> anyhow::Result<Vec<Self>> {
        let mut targets = BTreeMap::<&str, Timestamp>::new();
        for UnknownPartition { partition, segments, .. } in partitions {
            let continuing = segments.iter().filter(|unknown| unknown.relation == Relation::Continues);
            for segment in continuing.filter_map(|unknown| unknown.segment.as_deref()) {
                let newest = targets.entry(&*partition.topic).or_insert(Timestamp::NONE);
                *newest = segment.max_timestamp.max(*newest);
            }
        }

        // A target lists its delay topics, but that list may be outdated. So each must exist, and name the
        // target.
        let mut found = Vec::new();
        for (target, newest) in targets {
            let list = config(client, target, DELAY_SOURCE).await?;
            let names: Vec<_> = topic_names(&list).collect();
            for &name in &names {
                let exists = client.refresh(&[name], AutoCreate::Forbidden).await?.topics.contains_key(name);
                if exists && config(client, name, DELAY_TARGET).await?.trim() == target {
                    found.push(Self { name: name.to_owned(), is_target_shared: names.len() > 1, newest });
                }
            }
        }
        Ok(found)
    }

    /// Marks the checkpoints, so that the leaders search the target for releases once their hold ends. If a
    /// leader is not held, this may replace its checkpoint with an earlier one, which loses no record.
    ///
    /// Errors: a checkpoint cannot be read or written. The latter needs `ClusterAction`.
    pub async fn request_survey(&self, client: &Client) -> anyhow::Result<()> {
        let admin = client.admin();
        let topic = client.find_topic(&self.name, AutoCreate::Forbidden).await?;
        let group = format!("{DELAY_ID_PREFIX}{}", self.name);

        // Stable offsets would wait for the backup's open transactions, whose markers are held.
        let mut offsets = admin.list_group_offsets(&group).await?;

        let mut changed = Vec::new();
        for index in 0..topic.partition_count() {
            let partition = TopicPartition::new(self.name.as_str(), index);
            let stored = offsets.remove(&partition).map(|committed| StoredOffset {
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata.unwrap_or_default(),
            });
            let checkpoint = Checkpoint::load(topic.id, stored.as_ref())?;

            // Only a partition with pending records from before the restore needs the mark.
            let end = self.inherited_end(client, &partition).await?;
            let mut marked = checkpoint.clone();
            marked.inherit(Inheritance { end, is_target_shared: self.is_target_shared });
            if end > checkpoint.start && marked != checkpoint {
                let StoredOffset { offset, leader_epoch, metadata } = marked.to_stored(topic.id);
                changed.push((partition, CommittedOffset { offset, leader_epoch, metadata: Some(metadata) }));
            }
        }

        if !changed.is_empty() {
            for (_, result) in admin.commit_group_offsets(&group, &changed).await? {
                result?;
            }
        }
        Ok(())
    }

    /// Returns the end of the records whose releases the segments may have. A record from after the restore
    /// can have the offset and the contents of a lost one, and must not count as released.
    async fn inherited_end(&self, client: &Client, partition: &TopicPartition) -> anyhow::Result<Offset> {
        let admin = client.admin();
        let isolation = IsolationLevel::ReadUncommitted;
        let end = admin.list_offset(partition, OffsetSpec::Latest, isolation).await?;

        let newer = OffsetSpec::AtTimestamp(Timestamp(self.newest.0.saturating_add(1)));
        let first_newer = admin.list_offset(partition, newer, isolation).await?;
        first_newer.offset.or(end.offset).with_context(|| format!("the end of {partition} is unknown"))
    }
}

/// Returns the value of a topic's config, which is empty if there is none.
async fn config(client: &Client, topic: &str, key: &str) -> anyhow::Result<String> {
    let entries = client.admin().describe_configs(&ConfigResource::Topic(topic.to_owned())).await?;
    Ok(entries.into_iter().find(|entry| entry.name == key).and_then(|entry| entry.value).unwrap_or_default())
}
