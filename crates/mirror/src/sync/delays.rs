//! The checkpoints of the source's delay topics (docs/design/copies.md#mirrored-queues).
//!
//! A checkpoint that is behind the copies only repeats releases. One that is ahead of them loses records: it
//! counts a record as released which the target's copy lacks. So the order is:
//!
//! 1. Read the source's checkpoints.
//! 2. Read the source's ends of both topics. Every record that those checkpoints have released, or have
//!    copied forward, precedes these ends.
//! 3. Wait until the last stable offsets of the copies have reached the ends, if need be for rounds.
//! 4. Confirm that no promotion has begun, whose abort markers would raise those offsets too.
//! 5. Commit the checkpoints, with the topic id and the leader epochs of the copy.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::stream::{self, StreamExt};
use ottla_coordinator::delay::{Checkpoint, Inheritance};
use ottla_metadata::config::mirrors::{MirrorState, STATE};
use ottla_metadata::config::queues::{DELAY_ID_PREFIX, DELAY_PAUSED};
use ottla_metadata::image::{ConfigResourceType, TopicImage};
use ottla_metadata::inventory::{StateKind, Verdict};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use ottla_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, TopicPartition};

use super::cluster::{Cluster, Committed, Position, TIMEOUT_MS, To, Topic};
use super::host::check;
use super::round::{Extent, Round};
use super::starts::{delete_before, leader_of};

const KIND: StateKind = StateKind::DelayCheckpoints;
/// Number of delay topics that are synchronized at a time.
const CONCURRENCY: usize = 16;
/// Time that the copies get in one round to reach the source's ends.
const CATCH_UP_TIME: Duration = Duration::from_millis(100);
/// The age up to which a copy keeps records that its source has deleted, unless the mirror sets
/// `retention.ms`.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;
/// The timestamp with which ListOffsets returns the end of a log.
const LATEST: i64 = -1;

type Offsets = BTreeMap<TopicPartition, Offset>;
type Checkpoints = BTreeMap<TopicPartition, Checkpoint>;
type Stored = BTreeMap<TopicPartition, Committed>;

/// A delay topic of the source.
pub(super) struct DelayLink {
    pub topic: String,
    pub target: String,
    /// `ottla.delay.paused` at the source.
    pub is_paused: bool,
    /// `true` if the target has no other delay topic, whose releases could be taken for those of this one.
    pub is_sole_source: bool,
}

/// The snapshot that each delay topic's copies have not reached yet. A mirror that always lags never reaches
/// the newest one.
#[derive(Default)]
pub(super) struct Awaited(BTreeMap<String, Snapshot>);

/// The checkpoints of one delay topic, with the condition for their commit.
struct Snapshot {
    checkpoints: Checkpoints,
    /// The source's high watermarks of the delay topic and its target, read after `checkpoints`.
    ends: Offsets,
    /// The ids of both copies at that time. A change of either outdates the snapshot.
    copy_ids: [TopicId; 2],
    /// The local checkpoints at that time. A change by another writer outdates the snapshot too.
    replaced: Stored,
}

impl Snapshot {
    /// Returns `true` if every partition in `ends` has reached the snapshot's end.
    fn is_within(&self, ends: &Offsets) -> bool {
        self.ends.iter().all(|(partition, end)| ends.get(partition) >= Some(end))
    }

    /// Returns `true` if nothing but appends has happened between this snapshot and `later`, so that this one
    /// is still valid.
    fn precedes(&self, later: &Self) -> bool {
        self.copy_ids == later.copy_ids && self.replaced == later.replaced && self.is_within(&later.ends)
    }

    fn may_have_pending_records(&self) -> bool {
        self.checkpoints
            .iter()
            .any(|(partition, checkpoint)| self.ends.get(partition) > Some(&checkpoint.start))
    }
}

pub(super) async fn synchronize(round: &mut Round<'_>, links: &[DelayLink], awaited: &mut Awaited) {
    let mut earlier = std::mem::take(&mut awaited.0);
    let tasks = links.iter().map(|link| {
        let mut snapshot = earlier.remove(&link.topic);
        let round = &*round;
        async move {
            let result = follow(round, link, &mut snapshot).await;
            (link.topic.clone(), snapshot, result)
        }
    });
    let results: Vec<_> = stream::iter(tasks).buffered(CONCURRENCY).collect().await;

    for (topic, snapshot, result) in results {
        match result {
            Ok(None) => {}
            Ok(Some((verdict, text))) => round.report.verdicts.add(KIND, verdict, &text),
            Err(error) => {
                let error = error.context(format!("the progress of the delay topic {topic} does not follow"));
                round.report.verdicts.unknown(KIND, error);
            }
        }
        if let Some(snapshot) = snapshot {
            awaited.0.insert(topic, snapshot);
        }
    }
    round.report.verdicts.compared(KIND);
}

/// Synchronizes one delay topic, and returns a remark on it.
async fn follow(
    round: &Round<'_>,
    link: &DelayLink,
    awaited: &mut Option<Snapshot>,
) -> anyhow::Result<Option<(Verdict, String)>> {
    let DelayLink { topic, target, .. } = link;
    let is_promotion = round.extent == Extent::Everything;
    let Some(pair) = Pair::verified(round, link) else {
        let text = format!(
            "the progress of the delay topic {topic} does not follow while it or its target {target} is new, \
             paused, failed or promoted"
        );
        return Ok(is_promotion.then_some((Verdict::Unknown, text)));
    };

    let mut stored = round.local.offsets(&pair.group).await?;
    let starts = list(round.source, &[pair.source], Position::Start).await?;
    if let Err(error) = pair.delete_released(&stored, &starts).await {
        tracing::debug!(topic, %error, "failed to delete released records of a copy; retrying");
    }

    let mut checkpoints = pair.read_checkpoints(&starts).await?;
    let inheritance = Inheritance { end: Offset(i64::MAX), is_target_shared: !link.is_sole_source };
    for checkpoint in checkpoints.values_mut() {
        checkpoint.inherit(inheritance);
    }

    let is_unchanged = checkpoints.iter().all(|(partition, checkpoint)| {
        stored.get(partition).is_some_and(|own| own.metadata == checkpoint.metadata(pair.copy.id))
    });
    if is_unchanged && !is_promotion {
        *awaited = None;
        return Ok(None);
    }

    // A partition without a local checkpoint first gets an initial one, which is marked as inherited. A
    // forced promotion needs that mark even if the copies never reach a snapshot.
    let mut initial = Checkpoint::default();
    initial.inherit(inheritance);
    let missing = starts.keys().filter(|partition| !stored.contains_key(*partition));
    let missing = missing.map(|partition| (partition.clone(), initial.clone())).collect_map();
    if !missing.is_empty() {
        stored.extend(pair.commit(&missing).await?);
    }

    let newest = pair.snapshot(checkpoints, stored).await?;
    let is_releasing = !link.is_paused && newest.may_have_pending_records();
    *awaited = pair.commit_reached(awaited.take(), newest).await?;

    let pause = format!("`ottla topic alter {topic} --set {DELAY_PAUSED}=true` at the source");
    Ok(if !is_promotion {
        None
    } else if awaited.is_some() {
        let advice = if link.is_paused { String::new() } else { format!("; {pause} stops them") };
        Some((Verdict::Differs, format!("the copies lack the last releases of {topic}{advice}")))
    } else if is_releasing {
        let text = format!(
            "both clusters would release the pending records of {topic} into their {target}: run {pause}"
        );
        Some((Verdict::Harmful, text))
    } else {
        None
    })
}

/// A delay topic and its target, whose copies agree with the source.
struct Pair<'a> {
    round: &'a Round<'a>,
    /// The group with the checkpoints, in both clusters.
    group: String,
    source: &'a Topic,
    source_target: &'a Topic,
    copy: &'a TopicImage,
    copy_target: &'a TopicImage,
}

impl<'a> Pair<'a> {
    /// Returns the topics of `link`, or `None` unless all their partitions are confirmed in this round.
    fn verified(round: &'a Round<'a>, link: &DelayLink) -> Option<Self> {
        let pair = Self {
            round,
            group: format!("{DELAY_ID_PREFIX}{}", link.topic),
            source: round.metadata.topics.get(link.topic.as_str())?,
            source_target: round.metadata.topics.get(link.target.as_str())?,
            copy: round.image.topics.by_name(&link.topic)?,
            copy_target: round.image.topics.by_name(&link.target)?,
        };
        let is_verified =
            partitions(&pair.topics()).iter().all(|partition| round.ends.contains_key(partition));
        is_verified.then_some(pair)
    }

    const fn topics(&self) -> [&'a Topic; 2] {
        [self.source, self.source_target]
    }

    /// Returns the source's checkpoints. The records before its log `starts` are not pending either.
    async fn read_checkpoints(&self, starts: &Offsets) -> anyhow::Result<Checkpoints> {
        // A transaction can end in the target before it ends in the group. A promotion must wait for that,
        // but a busy source is hardly ever between two transactions.
        let offsets = match self.round.extent {
            Extent::Everything => self.round.source.stable_offsets(&self.group).await,
            Extent::Changes => self.round.source.offsets(&self.group).await,
        };
        let offsets =
            offsets.with_context(|| format!("cannot describe the source's group {}", self.group))?;

        let mut checkpoints = Checkpoints::new();
        for (partition, start) in starts {
            let mut checkpoint = match offsets.get(partition) {
                Some(stored) => parse(self.source.id, stored)
                    .with_context(|| format!("the source's offset of {partition} is no checkpoint"))?,
                None => Checkpoint::default(),
            };
            checkpoint.skip_to(*start);
            checkpoints.insert(partition.clone(), checkpoint);
        }
        Ok(checkpoints)
    }

    /// Reads the source's ends for `checkpoints`, which must have been read before (step 2).
    async fn snapshot(&self, checkpoints: Checkpoints, replaced: Stored) -> anyhow::Result<Snapshot> {
        let ends = list(self.round.source, &self.topics(), Position::End).await?;
        for (partition, checkpoint) in &checkpoints {
            let is_in_log = ends.get(partition) >= Some(&checkpoint.scanned_end());
            ensure!(is_in_log, "the source's checkpoint of {partition} is beyond its log");
        }

        // The requests have named the topics, which may have been created again since the round began. A new
        // partition of the target may have released records too.
        let names = self.topics().map(|topic| &*topic.name).to_vec();
        let metadata = self.round.source.metadata_of(Some(names)).await?;
        for topic in self.topics() {
            let current = metadata.topics.get(&topic.name);
            let is_same = current.is_some_and(|current| {
                current.id == topic.id && current.partitions.len() == topic.partitions.len()
            });
            ensure!(is_same, "the source has just changed the topic {}", topic.name);
        }

        Ok(Snapshot { checkpoints, ends, copy_ids: [self.copy.id, self.copy_target.id], replaced })
    }

    /// Commits the newer of the two snapshots whose ends the copies have reached, if there is one. Returns
    /// the snapshot to wait for in the next round.
    async fn commit_reached(
        &self,
        earlier: Option<Snapshot>,
        newest: Snapshot,
    ) -> anyhow::Result<Option<Snapshot>> {
        let local = self.round.local;
        let mut stable_ends = list(local, &self.topics(), Position::StableEnd).await?;
        if !newest.is_within(&stable_ends) {
            self.round.host.sleep(CATCH_UP_TIME).await;
            stable_ends = list(local, &self.topics(), Position::StableEnd).await?;
        }

        if newest.is_within(&stable_ends) || has_bug(Bug::CheckpointAheadOfCopy) {
            self.commit(&newest.checkpoints).await?;
            return Ok(None);
        }
        match earlier.filter(|earlier| earlier.precedes(&newest)) {
            Some(earlier) if earlier.is_within(&stable_ends) => {
                let replaced = self.commit(&earlier.checkpoints).await?;
                Ok(Some(Snapshot { replaced, ..newest }))
            }
            Some(earlier) => Ok(Some(earlier)),
            None => Ok(Some(newest)),
        }
    }

    /// Commits checkpoints that the copies have reached, and returns them as stored.
    async fn commit(&self, checkpoints: &Checkpoints) -> anyhow::Result<Stored> {
        reach("a mirror commits the checkpoints of a delay topic");
        let mut offsets = Stored::new();
        for (partition, checkpoint) in checkpoints {
            let committed = Committed {
                offset: checkpoint.start,
                leader_epoch: self.last_epoch(partition.partition).await?,
                metadata: checkpoint.metadata(self.copy.id),
            };
            offsets.insert(partition.clone(), committed);
        }

        self.confirm_mirroring().await?;
        self.round.local.commit_offsets(&self.group, &offsets).await?;
        Ok(offsets)
    }

    /// Asks the controller whether a promotion of either topic has begun, because the image may lag.
    async fn confirm_mirroring(&self) -> anyhow::Result<()> {
        let resume = |topic: &Topic| AlterConfigsResource {
            resource_type: ConfigResourceType::Topic.id(),
            resource_name: topic.name.to_string(),
            configs: vec![AlterableConfig {
                name: STATE.to_owned(),
                config_operation: 0,
                value: Some(MirrorState::Mirroring.name().to_owned()),
            }],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: self.topics().map(resume).into(),
            validate_only: true,
        };
        let validating = self.round.local.call(To::Any, request, |response| {
            response
                .responses
                .into_iter()
                .try_for_each(|result| check(result.error_code, result.error_message))
        });
        validating.await
    }

    /// Returns the last leader epoch of the copy's log. With it, a later leader notices a truncation.
    async fn last_epoch(&self, partition_index: i32) -> anyhow::Result<LeaderEpoch> {
        Ok(LeaderEpoch(self.search(partition_index, LATEST).await?.leader_epoch))
    }

    /// Returns the copy's first record from `timestamp` on. Its offset is negative if there is none.
    async fn search(
        &self,
        partition_index: i32,
        timestamp: i64,
    ) -> anyhow::Result<ListOffsetsPartitionResponse> {
        let entry = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        let topic = ListOffsetsTopic { name: self.copy.name.to_string(), partitions: vec![entry] };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: 0,
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS,
        };

        let leader = leader_of(self.copy, partition_index)?;
        let response = self.round.local.call(To::Broker(leader), request, Ok).await?;
        let found = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        let found = found.context("the response lacks the partition")?;
        check(found.error_code, None).map(|()| found)
    }

    /// Returns the first offset that the copy keeps even if its source has deleted it.
    async fn first_retained(&self, partition: i32) -> anyhow::Result<Offset> {
        let none = Offset(i64::MAX);
        if self.round.options.follows_log_start {
            return Ok(none);
        }

        let own = self.round.settings.topic_configs.get("retention.ms");
        let retention_ms = own.map_or(Ok(RETENTION_MS), |text| text.trim().parse::<i64>())?;
        if retention_ms < 0 {
            return Ok(Offset::ZERO);
        }

        let since = self.round.host.now().wall.0.saturating_sub(retention_ms).max(0);
        let found = self.search(partition, since).await?;
        Ok(if found.offset < 0 { none } else { Offset(found.offset) })
    }

    /// Applies the copy's retention to the records that the source has deleted and that precede the `stored`
    /// checkpoints. The broker applies none to a delay topic, so the copy would otherwise grow forever.
    async fn delete_released(&self, stored: &Stored, source_starts: &Offsets) -> anyhow::Result<()> {
        for (partition, start) in list(self.round.local, &[self.source], Position::Start).await? {
            let (Some(checkpoint), Some(source_start)) =
                (stored.get(&partition), source_starts.get(&partition))
            else {
                continue;
            };
            let is_checkpoint = parse(self.copy.id, checkpoint).is_some();
            let before = checkpoint.offset.min(*source_start);
            if !is_checkpoint || before <= start {
                continue;
            }

            let before = before.min(self.first_retained(partition.partition).await?);
            if before <= start {
                continue;
            }

            // The round does not wait for the followers. The next one sees whether the start has moved.
            delete_before(self.round.local, self.copy, &BTreeMap::from([(partition.partition, before)]))
                .await?;
        }
        Ok(())
    }
}

fn parse(topic_id: TopicId, stored: &Committed) -> Option<Checkpoint> {
    Checkpoint::parse(topic_id, stored.offset, stored.leader_epoch, &stored.metadata)
}

fn partitions(topics: &[&Topic]) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in topics {
        partitions
            .extend((0..topic.partition_count()).map(|index| TopicPartition::new(topic.name.clone(), index)));
    }
    partitions
}

/// Returns an offset for every partition of `topics`.
async fn list(cluster: Cluster<'_>, topics: &[&Topic], position: Position) -> anyhow::Result<Offsets> {
    let mut offsets = Offsets::new();
    for (partition, offset) in cluster.list_offsets(&partitions(topics), position).await {
        offsets.insert(partition, offset?);
    }
    Ok(offsets)
}
