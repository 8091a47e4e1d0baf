//! The object store's side of a restore: reading what it holds, and passing it to the new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, anyhow, ensure};
use ottla_client::TopicPartition;
use ottla_coordinator::partitioner::partition_for;
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::config::validate::is_true;
use ottla_metadata::config::{is_service_id, mirrors};
use ottla_metadata::restore::RestoredTopic;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId, Uuid};
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup, Owner, Series, TopicBackup};
use ottla_storage::remote::{
    ListedPartition, ListedSegment, RemoteError, RemoteErrorKind, RemotePartition, RemoteStorage,
};

use super::Progress;
use super::lineage::{Found, Lineage};
use crate::random_uuid;

/// Number of concurrent requests to the store.
const THREAD_COUNT: usize = 64;
/// Number of leader epochs that are skipped. The old cluster may have had more than its backup and segments
/// show, and clients ignore metadata with a lower epoch than they have seen.
const EPOCH_MARGIN: i32 = 1000;
/// Number of producer ids that are skipped for the same reason.
const PRODUCER_ID_MARGIN: i64 = 1 << 32;
const TIERED: &str = "remote.storage.enable";

/// The operator's choices.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection {
    /// Whether topics that have segments but are in no backup are restored too (`--include-unlisted`).
    pub includes_unlisted: bool,
    /// Whether the retention of tiered topics is disabled, so that old records stay (`--keep-expired`).
    pub keeps_expired: bool,
    /// Whether the ACLs of the backup are left out (`--skip-acls`).
    pub skips_acls: bool,
}

/// Everything that a restore creates.
#[derive(Debug, Default)]
pub struct Plan {
    /// The newest backup, without its topics; the default if there is none.
    pub backup: ClusterBackup,
    /// The topics, by name.
    pub topics: BTreeMap<String, TopicPlan>,
    /// The offsets of each group, at most the recovery points.
    pub groups: BTreeMap<String, Vec<(TopicPartition, Offset)>>,
    /// Descriptions of what is left out or changed.
    pub warnings: Vec<String>,
    /// The time of the newest backup of any kind.
    pub backed_up_at: Option<Timestamp>,
    /// The owner of the prefix; `None` if only Apache Kafka has written to it, or the object is lost.
    owner: Option<Owner>,
    /// The ids of all segments that have a manifest.
    segment_ids: BTreeSet<Uuid>,
}

/// One topic of a [`Plan`].
#[derive(Debug)]
pub struct TopicPlan {
    /// The topic id, which the restored topic keeps.
    pub id: TopicId,
    /// The replication factor in the old cluster, or -1 if it is unknown.
    pub replication_factor: i16,
    /// The highest known leader epoch in the old cluster.
    pub leader_epoch: LeaderEpoch,
    /// The topic's own configs.
    pub configs: BTreeMap<String, String>,
    /// The partitions, by index.
    pub partitions: Vec<Lineage>,
}

/// The listed partitions of each topic.
type Listing = BTreeMap<(String, TopicId), Vec<(RemotePartition, ListedPartition)>>;

impl TopicPlan {
    /// Returns `true` if the topic uses tiered storage.
    pub fn is_tiered(&self) -> bool {
        self.is_set(TIERED)
    }

    /// Returns the name of the topic's mirror, if it is a copy.
    pub fn mirror(&self) -> Option<&str> {
        self.configs.get(mirrors::NAME).map(String::as_str)
    }

    /// Returns `true` if the topic was protected against deletion.
    pub(super) fn is_protected(&self) -> bool {
        self.is_set(DELETE_PROTECTION)
    }

    fn is_set(&self, key: &str) -> bool {
        self.configs.get(key).is_some_and(|value| is_true(value))
    }

    fn from_backup(name: &str, topic: TopicBackup) -> anyhow::Result<Self> {
        let id = topic.id.parse().with_context(|| format!("the backup of topic `{name}` is corrupt"))?;
        Ok(Self {
            id: TopicId(id),
            replication_factor: topic.replication_factor,
            leader_epoch: LeaderEpoch(topic.leader_epoch),
            configs: topic.configs,
            partitions: (0..topic.partition_count).map(|_| Lineage::default()).collect(),
        })
    }

    /// Makes the topic a tiered one whose remote records never expire. The disks keep one day.
    fn disable_retention(&mut self) {
        let configs = [
            (TIERED, "true"),
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ];
        self.configs.extend(configs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        if !self.is_set("remote.log.copy.disable") {
            self.configs.entry("local.retention.ms".to_owned()).or_insert_with(|| "86400000".to_owned());
        }
    }
}

impl Plan {
    /// Reads the backups, and the manifest of every segment of the topics to restore.
    ///
    /// Errors: the store fails, a backup is corrupt, or there is nothing to restore.
    pub fn read(
        storage: &RemoteStorage,
        selection: Selection,
        now: Timestamp,
        progress: &dyn Progress,
    ) -> anyhow::Result<Self> {
        Self::read_topics(storage, selection, None, now, progress)
    }

    /// Like [`Self::read`]. With `only`, the plan has that topic and nothing else.
    pub(super) fn read_topics(
        storage: &RemoteStorage,
        selection: Selection,
        only: Option<&str>,
        now: Timestamp,
        progress: &dyn Progress,
    ) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        let mut offsets = plan.read_backups(storage).map_err(|error| match error.kind {
            RemoteErrorKind::Corrupt => anyhow!(
                "{error}\n  Put it back from the bucket's versions. Or delete it, and the restore uses the \
                 newest backup that is left."
            ),
            _ => error.into(),
        })?;

        if selection.skips_acls {
            plan.backup.acls.clear();
        }
        let is_selected = |name: &str| only.is_none_or(|only| only == name);
        if only.is_some() {
            plan.backup.topics.retain(|name, _| is_selected(name));
            (plan.backup.broker_configs, plan.backup.group_configs, offsets) = Default::default();
        }

        for (name, topic) in std::mem::take(&mut plan.backup.topics) {
            let topic = TopicPlan::from_backup(&name, topic)?;
            plan.topics.insert(name, topic);
        }

        // The ids of all segments are kept, also of topics that are not restored, so that `take_over` can
        // detect a new one.
        let mut listing = Listing::new();
        progress.begin("listing the remote storage", None);
        for (partition, listed) in storage.list_partitions()? {
            plan.segment_ids.extend(
                listed.segments.iter().filter(|segment| segment.has_manifest()).map(|segment| segment.id),
            );
            let topic = (partition.topic.to_string(), partition.id.topic_id);
            listing.entry(topic).or_default().push((partition, listed));
        }
        listing.retain(|(name, _), _| is_selected(name));

        let unlisted = plan.select_topics(&mut listing, selection);
        for (partition, lineage) in read_lineages(storage, &listing, &unlisted, progress)? {
            let topic = plan.topics.get_mut(&*partition.topic).expect("only selected topics are read");
            let index = partition.id.partition.unsigned_abs() as usize;
            // Partitions may have been added after the backup.
            topic.partitions.resize_with(topic.partitions.len().max(index + 1), Lineage::default);
            topic.leader_epoch = topic.leader_epoch.max(lineage.leader_epoch);
            topic.partitions[index] = lineage;
        }

        ensure!(
            !plan.topics.is_empty(),
            "the remote storage has no backup with a topic\n  {}",
            if plan.warnings.is_empty() {
                "Check the URL, including its path.".to_owned()
            } else {
                plan.warnings.join("\n  ")
            }
        );

        plan.check_retention(selection, now);
        plan.select_offsets(offsets);
        plan.keep_copies();
        Ok(plan)
    }

    /// Reads the owner and its backup of the metadata, and returns its backups of the group offsets.
    fn read_backups(&mut self, storage: &RemoteStorage) -> Result<Vec<OffsetsBackup>, RemoteError> {
        self.owner = storage.owner()?;
        let mut writer = self.owner.clone();
        if writer.is_none() {
            writer = storage.last_backup_writer()?;
            let warning = "_ottla/owner.json is missing, so the newest backup of any cluster is used";
            if writer.is_some() {
                self.warnings.push(warning.to_owned());
            }
        }

        let Some(writer) = writer else { return Ok(Vec::new()) };
        self.backup = storage.cluster_backup(&writer)?.unwrap_or_default();
        let offsets: Vec<_> = storage.offsets_backups(&writer)?.into_values().collect();
        let times = offsets.iter().map(|backup| backup.timestamp_ms).chain([self.backup.timestamp_ms]);
        self.backed_up_at = times.max().filter(|ms| *ms > 0).map(Timestamp);
        Ok(offsets)
    }

    /// Returns the partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &Lineage)> {
        self.topics.iter().flat_map(|(name, topic)| {
            (0..)
                .zip(&topic.partitions)
                .map(|(index, lineage)| (TopicPartition::new(name.as_str(), index), lineage))
        })
    }

    /// Returns the log start offsets that the restore must set. Mirror topics are omitted: they reject
    /// DeleteRecords, and keep the log start offset that their leader has read from the store.
    pub(super) fn log_starts(&self) -> Vec<(TopicPartition, Option<Offset>)> {
        let mut starts = Vec::new();
        for (partition, lineage) in self.partitions() {
            let is_copy = self.topics[&*partition.topic].mirror().is_some();
            if !is_copy && lineage.log_start_offset > Offset::ZERO {
                starts.push((partition, Some(lineage.log_start_offset)));
            }
        }
        starts
    }

    /// Leaves the open transactions of copies to their mirrors. The source may have committed them, and a
    /// marker would take one of its offsets.
    fn keep_copies(&mut self) {
        for topic in self.topics.values_mut().filter(|topic| topic.mirror().is_some()) {
            topic.partitions.iter_mut().for_each(|lineage| lineage.open_transactions.clear());
        }

        for name in self.topics.values().filter_map(TopicPlan::mirror).collect_set() {
            self.warnings.push(format!(
                "the topics of the mirror {name} stay read-only copies, and keep their open transactions; give \
                 the nodes its file, and see `ottla mirror status {name}`, or run `ottla mirror promote {name} \
                 --force`"
            ));
        }
    }

    /// Returns the identity with which the new cluster creates `topic`.
    pub fn identity(&self, topic: &TopicPlan) -> RestoredTopic {
        let leader_epoch = LeaderEpoch(topic.leader_epoch.0.saturating_add(EPOCH_MARGIN));
        RestoredTopic { id: topic.id, leader_epoch, next_producer_id: self.next_producer_id() }
    }

    fn next_producer_id(&self) -> ProducerId {
        ProducerId(self.backup.next_producer_id.saturating_add(PRODUCER_ID_MARGIN))
    }

    /// Keeps the topics to restore in `listing`, and returns the ids of those that the backup does not have.
    fn select_topics(&mut self, listing: &mut Listing, selection: Selection) -> BTreeSet<TopicId> {
        let mut unlisted = BTreeSet::new();
        let has_segments = |partitions: &[(RemotePartition, ListedPartition)]| {
            partitions.iter().any(|(_, listed)| listed.segments.iter().any(ListedSegment::has_manifest))
        };

        // A name can have several ids, if a topic was deleted and created again.
        let mut id_counts = BTreeMap::<String, usize>::new();
        for ((name, _), partitions) in &*listing {
            *id_counts.entry(name.clone()).or_default() += usize::from(has_segments(partitions));
        }

        // The arms with `Some` are topics that the backup has, with the same id. If such a topic is not
        // tiered there but has segments, tiering was enabled later, unless its segments were meant to be
        // deleted. The arms with `None` are topics that the backup lacks. The third arm drops a topic of
        // either kind that has no segments.
        //
        // Where the backup does not have a topic as a tiered one, its last retention is unknown. Retention is
        // then disabled, because a shorter one would delete restored segments.
        listing.retain(|(name, id), partitions| {
            let is_name_taken = self.topics.contains_key(name);
            let (is_restored, warning) = match self.topics.get_mut(name).filter(|topic| topic.id == *id) {
                Some(topic) if topic.is_tiered() => return true,
                Some(topic) if topic.is_set("remote.log.delete.on.disable") => return false,
                _ if !has_segments(partitions) => return false,
                Some(topic) => {
                    topic.disable_retention();
                    (true, "became a tiered topic after the last backup; its retention is disabled")
                }
                None if is_name_taken => {
                    (false, "has segments, but is not restored, because another topic has the same name")
                }
                None if id_counts[name] > 1 => (
                    false,
                    "is in no backup, and another topic has the same name; move the objects of the unwanted \
                     one out of the prefix, and add --include-unlisted",
                ),
                None if !selection.includes_unlisted => {
                    (false, "has segments, but is in no backup; --include-unlisted restores it, also if it was in the trash")
                }
                None => {
                    let mut topic = TopicPlan {
                        id: *id,
                        replication_factor: -1,
                        leader_epoch: LeaderEpoch(0),
                        configs: BTreeMap::new(),
                        partitions: Vec::new(),
                    };
                    topic.disable_retention();
                    self.topics.insert(name.clone(), topic);
                    unlisted.insert(*id);
                    (true, "is in no backup: its retention is disabled, and it may have had more partitions")
                }
            };
            self.warnings.push(format!("topic `{name}` with id {id} {warning}"));
            is_restored
        });
        unlisted
    }

    /// Disables the retention if `selection` asks for that, and warns of each topic whose records have all
    /// expired.
    fn check_retention(&mut self, selection: Selection, now: Timestamp) {
        for (name, topic) in self.topics.iter_mut().filter(|(_, topic)| topic.is_tiered()) {
            if selection.keeps_expired {
                topic.disable_retention();
            }

            let retention = topic.configs.get("retention.ms");
            let retention = retention.or(self.backup.retention_defaults.get("retention.ms"));
            let retention_ms = retention.and_then(|text| text.trim().parse::<i64>().ok());

            // A negative retention means that records never expire.
            let newest = topic.partitions.iter().filter_map(|lineage| lineage.timestamp).max();
            if newest.zip(retention_ms).is_some_and(|(newest, ms)| (0..now.0 - newest.0).contains(&ms)) {
                self.warnings.push(format!(
                    "all records of topic `{name}` are older than its retention.ms, so the new cluster deletes \
                     them; --keep-expired prevents that"
                ));
            }
        }
    }

    /// Takes each group's offsets from its newest backup. They are limited to the recovery points, because a
    /// group that is ahead of one would skip the first new records.
    fn select_offsets(&mut self, mut backups: Vec<OffsetsBackup>) {
        backups.sort_by_key(|backup| backup.timestamp_ms);
        for (group, topics) in backups.into_iter().flat_map(|backup| backup.groups) {
            let mut offsets = Vec::new();
            for (name, partitions) in topics {
                let restored = self.topics.get(&name).map_or(&[][..], |topic| &topic.partitions);
                for (index, offset) in partitions.into_iter().filter(|(_, offset)| *offset >= 0) {
                    if let Some(lineage) = usize::try_from(index).ok().and_then(|index| restored.get(index)) {
                        let partition = TopicPartition::new(name.as_str(), index);
                        offsets.push((partition, Offset(offset).min(lineage.recovery_point)));
                    }
                }
            }
            self.groups.insert(group, offsets);
        }
        self.groups.retain(|_, offsets| !offsets.is_empty());

        // The state of a service is in the metadata of its offsets, which a backup lacks.
        self.groups.retain(|group, _| !is_service_id(group));
    }

    /// Writes a segment for each partition of the `missing` topics whose records are all gone, so that its
    /// offsets continue.
    pub fn put_empty_segments(
        &mut self,
        storage: &RemoteStorage,
        missing: &BTreeSet<String>,
        now: Timestamp,
    ) -> anyhow::Result<()> {
        for (name, topic) in self.topics.iter_mut().filter(|(name, _)| missing.contains(*name)) {
            for (partition, lineage) in (0..).zip(&mut topic.partitions) {
                if lineage.segments.is_empty() && lineage.recovery_point > Offset::ZERO {
                    let id = PartitionId { topic_id: topic.id, partition };
                    let partition = RemotePartition { topic: name.as_str().into(), id };
                    let end = (topic.leader_epoch, lineage.recovery_point);
                    let segment = storage.put_empty_segment(&partition, random_uuid()?, end, now)?;
                    self.segment_ids.insert(segment.id);
                    lineage.segments.push(Arc::new(segment));
                }
            }
        }
        Ok(())
    }

    /// Writes the first backups of the cluster `target`, so that it can be restored from the start, and makes
    /// it the owner. `offsets_partition_count` is that of its `__consumer_offsets`.
    ///
    /// Errors: the store fails, or another cluster has written to it since [`Self::read`].
    pub fn take_over(
        &self,
        storage: &RemoteStorage,
        target: &Owner,
        offsets_partition_count: i32,
        now: Timestamp,
        progress: &dyn Progress,
    ) -> anyhow::Result<()> {
        // A new segment or a new owner shows that the old cluster, or a copy of it, is still running.
        progress.begin("listing the remote storage", None);
        let mut segments = storage.list_partitions()?.into_iter().flat_map(|(_, listed)| listed.segments);
        ensure!(
            segments.all(|segment| !segment.has_manifest() || self.segment_ids.contains(&segment.id))
                && storage.owner()? == self.owner,
            "another cluster is still writing to the remote storage, and keeps it\n  Stop that cluster, and \
             start over with a new, empty one."
        );

        let topic = |(name, topic): (&String, &TopicPlan)| {
            let backup = TopicBackup {
                id: topic.id.to_string(),
                partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                replication_factor: topic.replication_factor,
                leader_epoch: self.identity(topic).leader_epoch.0,
                configs: topic.configs.clone(),
            };
            (name.clone(), backup)
        };
        let backup = ClusterBackup {
            topics: self.topics.iter().map(topic).collect_map(),
            next_producer_id: self.next_producer_id().0,
            timestamp_ms: now.0,
            ..self.backup.clone()
        };

        // The backups get the number 0, so that every backup of the cluster itself replaces them.
        storage.put_backup(target, (Series::Cluster, 0), &backup)?;

        let mut backups = BTreeMap::<i32, OffsetsBackup>::new();
        for (group, offsets) in &self.groups {
            let backup = backups.entry(partition_for(group, offsets_partition_count)).or_default();
            backup.timestamp_ms = now.0;
            let topics = backup.groups.entry(group.clone()).or_default();
            for (TopicPartition { topic, partition }, offset) in offsets {
                topics.entry(topic.to_string()).or_default().insert(*partition, offset.0);
            }
        }
        for (partition, backup) in &backups {
            storage.put_backup(target, (Series::Offsets(*partition), 0), backup)?;
        }

        Ok(storage.take_over(target)?)
    }
}

/// Downloads the manifests of the listed partitions, and selects their logs.
fn read_lineages<'a>(
    storage: &RemoteStorage,
    listing: &'a Listing,
    unlisted: &BTreeSet<TopicId>,
    progress: &dyn Progress,
) -> Result<Vec<(&'a RemotePartition, Lineage)>, RemoteError> {
    let mut partitions = BTreeMap::new();
    let mut segments = Vec::new();
    for (partition, listed) in listing.values().flatten() {
        // Without a marker, the log start of a topic that Ottla has written was never raised. A topic that is
        // in no backup may have been written by Apache Kafka, so its log start is unknown.
        let default = if unlisted.contains(&partition.id.topic_id) { None } else { Some(Offset::ZERO) };
        let log_start_offset = listed.log_start_offsets.last().copied().or(default);
        partitions.insert(partition.id, (partition, Found { log_start_offset, ..Found::default() }));
        segments.extend(
            listed
                .segments
                .iter()
                .filter(|segment| segment.has_manifest())
                .map(|segment| (partition, segment)),
        );
    }

    let described = map_in_parallel(progress, "segments", segments, |(partition, listed)| {
        let segment = match storage.describe(partition, listed) {
            Ok(_) if !listed.is_complete() => Err(format!("an object of {} is missing", listed.key_stem)),
            Ok(segment) => Ok(Arc::new(segment)),
            Err(error) if error.is_data_loss() => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        Ok((partition.id, listed.start_offset, segment))
    })?;

    for (id, start_offset, segment) in described {
        let (_, found) = partitions.get_mut(&id).expect("the partition was listed");
        match segment {
            Ok(segment) => found.segments.push(segment),
            Err(error) => found.corrupt.push((start_offset, error)),
        }
    }

    map_in_parallel(progress, "partitions", partitions.into_values().collect(), |(partition, found)| {
        Ok((partition, Lineage::select(found, |segment| storage.start_after(segment))?))
    })
}

/// Maps `items` on up to [`THREAD_COUNT`] threads, and returns the results in the order of `items`. Reports
/// each item to `progress` as one of `noun`. After an error, no further item is started.
pub(crate) fn map_in_parallel<T: Send, R: Send>(
    progress: &dyn Progress,
    noun: &'static str,
    items: Vec<T>,
    map: impl Fn(T) -> Result<R, RemoteError> + Sync,
) -> Result<Vec<R>, RemoteError> {
    progress.begin(noun, Some(items.len()));
    let thread_count = THREAD_COUNT.min(items.len());
    let queue = Mutex::new(items.into_iter().enumerate());
    let has_failed = AtomicBool::new(false);
    let take = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();

    let work = || {
        let items = std::iter::from_fn(take).take_while(|_| !has_failed.load(Ordering::Relaxed));
        let results = items.map(|(index, item)| {
            let result = map(item);
            has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
            progress.advance();
            (index, result)
        });
        results.collect::<Vec<_>>()
    };

    let results: BTreeMap<_, _> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..thread_count).map(|_| scope.spawn(work)).collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().flat_map::<Vec<_>, _>(join).collect_map()
    });
    results.into_values().collect()
}
