//! The log start offsets of copies, which a planned promotion raises to those of their source.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail};
use ottla_client::{IsolationLevel, Offset, OffsetSpec, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::list_partitions;
use ottla_reports::mirrors::Mirror;
use ottla_reports::report::SourceTask;
use tokio::time::{Instant, sleep};

use super::{CHANGE_TIMEOUT, Control, POLL_INTERVAL};

/// Log start offsets by partition.
pub type Starts = BTreeMap<TopicPartition, Offset>;

impl Control<'_> {
    /// Deletes the records before `starts` in the copies of `mirror`.
    ///
    /// Errors: some leader still reports an earlier start after [`CHANGE_TIMEOUT`].
    pub async fn raise_starts(&self, mirror: &Mirror, starts: &Starts) -> anyhow::Result<()> {
        let node = self.broker(Some(mirror)).await?;
        let mut remaining = starts.clone();
        let mut deadline = None;

        while !remaining.is_empty() {
            let mut by_topic = BTreeMap::<_, Vec<_>>::new();
            for (id, start) in &remaining {
                by_topic.entry(id.topic.to_string()).or_default().push((id.partition, start.0));
            }

            let mut cause = anyhow!("their leaders still have the records");
            for (topic, starts) in by_topic {
                if let Err(error) = self.ask(node, SourceTask::RaiseStarts { topic, starts }).await {
                    cause = error;
                }
            }

            sleep(POLL_INTERVAL).await;
            remaining = self.unreached(&remaining).await;

            // The time counts from the end of the first attempt, which is long for a mirror with many topics.
            let is_late = Instant::now() >= *deadline.get_or_insert(Instant::now() + CHANGE_TIMEOUT);
            if is_late && !remaining.is_empty() {
                bail!(
                    "nothing was promoted, because records that the source has deleted cannot be deleted in {}: \
                     {cause:#}",
                    names_of(&remaining)
                );
            }
        }
        Ok(())
    }

    /// Checks after a promotion that the partitions still have their `starts`. A new leader may not have
    /// learned of one.
    ///
    /// Errors: some start earlier, or that is unknown.
    pub async fn check_starts(&self, starts: &Starts) -> anyhow::Result<()> {
        let unreached = self.unreached(starts).await;
        if !unreached.is_empty() {
            bail!(
                "records that the source has deleted may still be readable, until `ottla topic delete-records`: {}",
                names_of(&unreached)
            );
        }
        Ok(())
    }

    /// Returns those of `starts` that their partitions are not known to have reached.
    async fn unreached(&self, starts: &Starts) -> Starts {
        let current = self.copy_starts(starts.keys()).await;
        let mut unreached = starts.clone();
        unreached.retain(|id, start| current.get(id).is_none_or(|own| *own < *start));
        unreached
    }

    /// Returns the log start offsets of those of the local partitions `ids` whose leaders respond.
    pub(super) async fn copy_starts(&self, ids: impl Iterator<Item = &TopicPartition>) -> Starts {
        let partitions: Vec<_> = ids.map(|id| (id.clone(), OffsetSpec::Earliest)).collect();
        let listed = self.cluster.admin().list_offsets(&partitions, IsolationLevel::ReadUncommitted).await;
        listed.into_iter().filter_map(|(id, result)| Some((id, result.ok()?.offset?))).collect_map()
    }
}

/// Lists some of `starts`, such as `orders-0 (before offset 5)`.
#[must_use]
pub fn names_of(starts: &Starts) -> String {
    let names: Vec<_> = starts.iter().map(|(id, start)| format!("{id} (before offset {start})")).collect();
    list_partitions(&names)
}
