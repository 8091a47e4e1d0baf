//! The search for complete segments that no partition serves, and their relation to the partitions' logs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ottla_client::{
    ApiError, Consumer, Error, IsolationLevel, OffsetSpec, Partition, StartOffset, Topic, TopicFetch,
    TopicPartition,
};
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::BatchView;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, Uuid};
use ottla_reports::Cluster;
use ottla_reports::report::TrashQuery;
use ottla_storage::remote::record::{SegmentEvent, SegmentState, metadata_partition};
use ottla_storage::remote::{ListedPartition, ListedSegment, RemotePartition, RemoteSegment};

use super::RemoteAdmin;
use crate::restore::map_in_parallel;

/// Maximum time for which a leader may read a remote batch, in milliseconds.
const FETCH_WAIT_MS: i32 = 10_000;

/// The segments of one partition that it does not serve.
#[derive(Debug)]
pub struct UnknownPartition {
    /// The topic's name and id, and the partition's index.
    pub partition: RemotePartition,
    /// The segments, by start offset.
    pub segments: Vec<UnknownSegment>,
    /// If the topic is unknown, its segments in `__remote_log_metadata` that are not deleted.
    pub(super) recorded: Vec<Arc<RemoteSegment>>,
    /// If the topic is unknown, the log start offsets that are recorded in the store.
    log_start_offsets: Vec<Offset>,
    /// The finished segments that have no object, because another history of the cluster has deleted them.
    missing: Vec<Arc<RemoteSegment>>,
}

/// One segment of an [`UnknownPartition`].
#[derive(Debug)]
pub struct UnknownSegment {
    /// Its objects.
    pub listed: ListedSegment,
    /// Its description; `None` if it is [corrupt](Relation::Corrupt).
    pub segment: Option<Arc<RemoteSegment>>,
    /// Its relation to the partition.
    pub relation: Relation,
    /// `true` if a record has announced its upload. A leader may be about to finish that, so it is never
    /// deleted.
    pub is_announced: bool,
}

/// The relation of an unknown segment to its partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// It has records that the log covers, but cannot read.
    FillsGap,
    /// It has records that the log has too.
    Duplicate,
    /// It has the records after the log's end.
    Continues,
    /// The cluster has no topic with its id, or the topic has fewer partitions.
    UnknownTopic,
    /// It would continue the log, but its leader epoch is not below the partition's.
    AheadOfMetadata,
    /// It begins after the log's end, and the records between them are missing.
    AfterGap,
    /// The log has other records at its offsets, or at those before it.
    Diverges,
    /// Its records are below the log start offset, or a record has deleted the segment.
    Deleted,
    /// An object is missing or corrupt.
    Corrupt,
}

impl Relation {
    /// Returns `true` if the partition can take the segment.
    #[must_use]
    pub fn is_adoptable(self) -> bool {
        self <= Self::UnknownTopic
    }
}

impl UnknownPartition {
    /// Returns the `missing` segments whose last record an adoptable segment also has. They must be deleted,
    /// because a reader of those offsets could otherwise choose the segment that has no objects.
    pub(super) fn replaced(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let adoptable = self.segments.iter().filter(|unknown| unknown.relation < Relation::UnknownTopic);
        let adoptable = adoptable.filter_map(|unknown| unknown.segment.as_deref());
        self.missing.iter().filter(move |missing| {
            adoptable.clone().any(|segment| {
                segment.start_offset < missing.end_offset && missing.end_offset <= segment.end_offset
            })
        })
    }

    /// Returns the objects that a deletion removes.
    pub(super) fn objects(&self) -> ListedPartition {
        let segments = self
            .segments
            .iter()
            .filter(|unknown| !unknown.is_announced)
            .map(|unknown| unknown.listed.clone())
            .collect();
        ListedPartition { segments, log_start_offsets: self.log_start_offsets.clone() }
    }
}

/// The segments that `__remote_log_metadata` names, including the deleted ones.
type Records = BTreeMap<PartitionId, BTreeMap<Uuid, (Arc<RemoteSegment>, SegmentState)>>;
/// The topics of the cluster, by name.
type Topics = BTreeMap<String, Arc<Topic>>;

/// The state of a partition's log, against which its unknown segments are compared in order.
struct Comparison {
    /// The log start offset and the high watermark.
    offsets: Range<Offset>,
    /// The offsets that only remote segments could provide, and that no known one does.
    gaps: Vec<Range<Offset>>,
    leader_epoch: LeaderEpoch,
    /// The end of the log and of the segments that continue it.
    reach: Offset,
    /// The relation of all later segments beyond the log's end, once one of them cannot continue it.
    obstacle: Option<Relation>,
}

/// Returns the cluster's metadata of `partition`, if it has the partition.
pub(super) fn find<'a>(topics: &'a Topics, partition: &RemotePartition) -> Option<&'a Partition> {
    let topic = topics.get(&*partition.topic).filter(|topic| topic.id == partition.id.topic_id)?;
    topic.partitions.get(usize::try_from(partition.id.partition).ok()?)
}

impl RemoteAdmin<'_> {
    /// Returns the unknown segments of the topics with these `names`, or of all topics if there are none. A
    /// topic in the trash has none.
    ///
    /// Errors: the store or the cluster fails, or the client may not read a topic that has objects.
    pub fn survey(&self, names: &[String]) -> anyhow::Result<Vec<UnknownPartition>> {
        // The listing must precede the reading of the records. An object is written after its record, so
        // every listed object that the cluster has written then has one.
        self.progress.begin("listing the remote storage", None);
        let mut listing = self.storage.list_partitions()?;
        listing
            .retain(|(partition, _)| names.is_empty() || names.iter().any(|name| **name == *partition.topic));

        // A topic may enter or leave the trash meanwhile, so the trash is read before and after.
        let mut trashed = self.trashed_topic_ids()?;
        let topics = self.describe_topics(&listing)?;
        trashed.extend(self.trashed_topic_ids()?);
        listing.retain(|(partition, _)| !trashed.contains(&partition.id.topic_id.to_string()));

        self.progress.begin("reading __remote_log_metadata", None);
        let mut records = self.runtime.block_on(self.read_records(&listing))?;

        let mut found = Vec::new();
        for (partition, mut listed) in listing {
            let records = records.remove(&partition.id).unwrap_or_default();
            let metadata = find(&topics, &partition);
            let state = |id: Uuid| records.get(&id).map(|(_, state)| *state);
            let is_served =
                |id| matches!(state(id), Some(SegmentState::CopyFinished | SegmentState::DeleteStarted));

            // Find the finished segments whose objects are gone. A plug-in's custom metadata may give a
            // segment other keys, so its absence from the listing proves nothing. The missing segments matter
            // only where an adopted segment replaces them.
            let listed_ids = listed.segments.iter().map(|segment| segment.id).collect_set();
            let missing = records.values().filter(|(segment, state)| {
                *state == SegmentState::CopyFinished
                    && !listed_ids.contains(&segment.id)
                    && segment.custom_metadata.is_none()
            });
            let missing: Vec<_> = missing.map(|(segment, _)| Arc::clone(segment)).collect();

            // Of an existing partition, keep only the segments that it does not serve. Its leader removes the
            // leftovers of failed uploads and deletions itself. A partition is not reported if no segment
            // remains, or only uploads in progress.
            listed
                .segments
                .retain(|segment| metadata.is_none() || !(is_served(segment.id) || segment.is_leftover()));
            let is_announced = |id| metadata.is_some() && state(id) == Some(SegmentState::CopyStarted);
            if listed.segments.iter().all(|segment| is_announced(segment.id)) {
                continue;
            }

            let mut segments = self.describe_segments(&partition, listed.segments)?;
            let live = records.values().filter(|(_, state)| *state < SegmentState::DeleteFinished);
            let mut recorded = Vec::new();
            let mut log_start_offsets = Vec::new();

            // The segments of an existing partition are compared with its log. For an unknown one, collect
            // everything else that a deletion must remove.
            match metadata {
                Some(metadata) => {
                    let finished = live.filter(|(segment, state)| {
                        *state == SegmentState::CopyFinished && !missing.contains(segment)
                    });
                    let finished =
                        finished.map(|(segment, _)| segment.start_offset..segment.end_offset).collect();
                    let mut comparison = self.begin_comparison(&partition, metadata, finished)?;
                    for unknown in &mut segments {
                        unknown.is_announced = is_announced(unknown.listed.id);
                        match &unknown.segment {
                            Some(segment) if state(segment.id) == Some(SegmentState::DeleteFinished) => {
                                unknown.relation = Relation::Deleted
                            }
                            Some(segment) => unknown.relation = self.compare(segment, &mut comparison)?,
                            None => {}
                        }
                    }
                }
                None => {
                    recorded = live.map(|(segment, _)| Arc::clone(segment)).collect();
                    log_start_offsets = listed.log_start_offsets;
                }
            }

            found.push(UnknownPartition { partition, segments, recorded, log_start_offsets, missing });
        }
        Ok(found)
    }

    /// Returns the ids of the topics in the trash, whose objects a restore needs. The client sees all whose
    /// names [`Self::describe_topics`] accepts.
    fn trashed_topic_ids(&self) -> anyhow::Result<BTreeSet<String>> {
        let cluster = Cluster::new(self.client.clone());
        let reports = self.runtime.block_on(cluster.query_all(&TrashQuery::default()))?;

        // Every broker's trash is needed, because any broker may have described the topics, and its metadata
        // may lag.
        if let Some(missing) = reports.unavailable.iter().find(|broker| !broker.is_apache_kafka) {
            bail!("cannot read the trash of broker {}: {}", missing.node, missing.reason);
        }
        let entries = reports.results.into_iter().flat_map(|(_, report)| report.entries);
        Ok(entries.map(|entry| entry.topic_id).collect_set())
    }

    /// Returns those topics of `listing` that exist. One that the client may not describe is an error,
    /// because it would pass for an unknown one.
    pub(super) fn describe_topics(
        &self,
        listing: &[(RemotePartition, ListedPartition)],
    ) -> anyhow::Result<Topics> {
        let names: BTreeSet<&str> = listing.iter().map(|(partition, _)| &*partition.topic).collect_set();
        if names.is_empty() {
            return Ok(Topics::new());
        }

        let names: Vec<_> = names.into_iter().collect();
        let described = self.runtime.block_on(self.client.admin().describe_topics(&names))?.into_iter();
        let is_unknown = |error: &Error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let existing = described.filter(|(_, topic)| !topic.as_ref().is_err_and(is_unknown));
        existing.map(|(name, topic)| Ok((name, topic?))).collect()
    }

    /// Reads the manifests of `listed`. A readable segment gets the relation `UnknownTopic`, which the caller
    /// replaces if the partition exists.
    fn describe_segments(
        &self,
        partition: &RemotePartition,
        listed: Vec<ListedSegment>,
    ) -> anyhow::Result<Vec<UnknownSegment>> {
        let storage = self.storage;
        Ok(map_in_parallel(&(), "segments", listed, |listed| {
            let segment = match storage.describe(partition, &listed) {
                Err(error) if !error.is_data_loss() => return Err(error),
                Ok(segment) if listed.is_complete() => Some(Arc::new(segment)),
                _ => None,
            };
            let relation = if segment.is_some() { Relation::UnknownTopic } else { Relation::Corrupt };
            Ok(UnknownSegment { listed, segment, relation, is_announced: false })
        })?)
    }

    /// Reads the partitions of `__remote_log_metadata` that have the records of `listing`, up to their ends.
    async fn read_records(&self, listing: &[(RemotePartition, ListedPartition)]) -> anyhow::Result<Records> {
        let count = self.client.topic(REMOTE_LOG_METADATA).await?.partition_count();
        let indexes: BTreeSet<_> =
            listing.iter().map(|(partition, _)| metadata_partition(partition.id, count)).collect();
        let mut consumer = Consumer::builder(self.client).build();
        let mut records = Records::new();

        for index in indexes {
            let partition = TopicPartition::new(REMOTE_LOG_METADATA, index);
            let end = self
                .client
                .admin()
                .list_offset(&partition, OffsetSpec::Latest, IsolationLevel::ReadUncommitted)
                .await?
                .offset;

            consumer.assign(partition.clone(), StartOffset::Earliest);

            let mut idle = Duration::ZERO;
            while consumer.position(&partition).max(Some(Offset::ZERO)) < end {
                let polled = consumer.poll(super::POLL_INTERVAL).await?;
                idle = if polled.is_empty() { idle + super::POLL_INTERVAL } else { Duration::ZERO };
                ensure!(idle < self.client.options().api_timeout, "cannot read {partition} to its end");
                for record in polled {
                    let event = SegmentEvent::decode(record.value.as_deref().unwrap_or_default());
                    let event = event
                        .with_context(|| format!("offset {} of {partition} is invalid", record.offset))?;
                    event.into_iter().for_each(|event| apply(&mut records, event));
                }
            }
            consumer.unassign(&partition);
        }

        consumer.close().await;
        Ok(records)
    }

    /// Reads the offsets of `partition`, and finds its gaps. `finished` has the offsets of the remote
    /// segments that it can read.
    fn begin_comparison(
        &self,
        partition: &RemotePartition,
        metadata: &Partition,
        mut finished: Vec<Range<Offset>>,
    ) -> anyhow::Result<Comparison> {
        let offset =
            |spec| self.offset(&TopicPartition::new(&*partition.topic, partition.id.partition), spec);
        let start = offset(OffsetSpec::Earliest)?;
        let local_start = offset(OffsetSpec::EarliestLocal)?;
        let end = offset(OffsetSpec::Latest)?;

        // Everything from the local log start on is covered too. For example, if the log starts at 0, a
        // remote segment has 0..10, and the local log starts at 30, then 10..30 is a gap.
        finished.push(local_start..Offset(i64::MAX));
        finished.sort_by_key(|range| range.start);
        let mut gaps = Vec::new();
        let mut next = start;
        for range in finished {
            if next < range.start {
                gaps.push(next..range.start);
            }
            next = next.max(range.end);
        }

        Ok(Comparison {
            offsets: start..end,
            gaps,
            leader_epoch: metadata.leader_epoch,
            reach: end,
            obstacle: None,
        })
    }

    /// Returns the relation of the next segment. Leader epochs alone prove nothing, because a restored
    /// cluster uses them again; so the last batch that the segment shares with the log is compared.
    fn compare(&self, segment: &RemoteSegment, log: &mut Comparison) -> anyhow::Result<Relation> {
        let Range { start, end } = log.offsets.clone();
        let last = segment.end_offset.min(log.offsets.end).plus(-1);
        if segment.end_offset <= start {
            return Ok(Relation::Deleted);
        }

        // `last` is the last offset that the segment shares with the log. If the segment begins after the
        // log's end, it is the log's last offset, and only the leader epoch in the segment's checkpoint can
        // be compared.
        if last >= start && !log.gaps.iter().any(|gap| gap.contains(&last)) {
            let batch = self.runtime.block_on(self.fetch_batch(&segment.partition, last))?;
            let is_same = if last >= segment.start_offset {
                self.storage.batch_at(segment, last)?.is_some_and(|own| own == batch)
            } else {
                let epochs = &self.storage.indexes(segment)?.epochs;
                let epoch = epochs.iter().rfind(|entry| entry.start_offset <= last).map(|entry| entry.epoch);
                epoch.is_none_or(|epoch| {
                    BatchView::first_of(&batch).is_ok_and(|view| view.header().leader_epoch == epoch)
                })
            };
            if !is_same {
                return Ok(*log.obstacle.insert(Relation::Diverges));
            }
        }

        if segment.end_offset <= end {
            let fills_gap =
                log.gaps.iter().any(|gap| gap.start < segment.end_offset && segment.start_offset < gap.end);
            return Ok(if fills_gap { Relation::FillsGap } else { Relation::Duplicate });
        }

        // The segment reaches beyond the log's end. An obstacle also applies to all later such segments.
        if segment.start_offset > log.reach && start < log.reach {
            log.obstacle.get_or_insert(Relation::AfterGap);
        } else if segment.last_epoch() >= log.leader_epoch {
            log.obstacle.get_or_insert(Relation::AheadOfMetadata);
        }
        log.reach = log.reach.max(segment.end_offset);
        Ok(log.obstacle.unwrap_or(Relation::Continues))
    }

    /// Returns the batch that the leader has at `offset`.
    async fn fetch_batch(&self, partition: &RemotePartition, offset: Offset) -> anyhow::Result<Vec<u8>> {
        let topic = &*partition.topic;
        let index = partition.id.partition;
        let failed = || format!("cannot read offset {offset} of {topic}-{index}");

        let leader = self.client.leader(topic, index).await?;
        let fetch = TopicFetch::new(topic, partition.id.topic_id)
            .partition(index, offset, 1)
            .wait_for(1, FETCH_WAIT_MS);
        let data = self.client.fetch_partition(leader.id, fetch).await?.ok_or(Error::MissingResult)?;

        ApiError::check(data.error_code, None).with_context(failed)?;
        let records = data.records.unwrap_or_default();
        Ok(BatchView::first_of(&records).ok().with_context(failed)?.bytes().to_vec())
    }
}

/// Applies one record of `__remote_log_metadata`. A segment's state only advances, unless a deleted one is
/// added again.
fn apply(records: &mut Records, event: SegmentEvent) {
    let (partition, id, state) = event.target();
    let segments = records.entry(partition.id).or_default();
    match (segments.get_mut(&id), event) {
        (None | Some((_, SegmentState::DeleteFinished)), SegmentEvent::Add(segment)) => {
            segments.insert(id, (segment, state));
        }
        (Some((_, known)), _) => *known = state.max(*known),
        (None, SegmentEvent::Update { .. }) => {}
    }
}
