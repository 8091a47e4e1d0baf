//! The readings of both clusters from which a planned promotion is judged (docs/design/storage.md#inventory).

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, bail, ensure};
use ottla_client::{Offset, TopicPartition};
use ottla_metadata::inventory::{StateKind, Verdicts};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_mirror::promotion::{self, CopyState, Expiry, PartitionEvidence, SourceRange};
pub use ottla_mirror::promotion::{LaterStart, Surplus};
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::list_partitions;
use ottla_reports::mirrors::{Mirror, Status, Topic};
use ottla_reports::report::{MirrorSync, SourceReply, SourceTask, StateVerdict, VerifyRange};

use super::{Control, Starts, TOPICS_MAX, UNEXPECTED, select};

/// One reading of the source's partitions.
pub type Ranges = BTreeMap<TopicPartition, SourceRange>;

/// One comparison of a mirror with its source.
pub struct Comparison {
    /// The source's partitions at the end of the comparison.
    pub ranges: Ranges,
    /// The verdict on each row of the inventory.
    pub verdicts: Verdicts,
    /// The source's log start offsets of the copies whose earlier records the promotion must delete.
    pub starts: Starts,
}

/// The operator's decisions on differences between the copies and their source.
pub struct Choices {
    /// `--accept-expired`.
    pub later_start: LaterStart,
    /// `--deleted-records`. Without it, only records that the copy would not keep anyway are deleted.
    pub surplus: Option<Surplus>,
    /// `--accept`: the kinds of state whose harm is no obstacle.
    pub accepted: Vec<StateKind>,
}

impl Control<'_> {
    /// Reads the source's partitions of the copies that match `pattern`, apart from those being promoted.
    ///
    /// Errors: the source does not respond, or lacks a topic that was mirrored.
    pub async fn source_ranges(&self, mirror: &Mirror, pattern: Option<&str>) -> anyhow::Result<Ranges> {
        let node = self.broker(Some(mirror)).await?;
        let mut topics = select(mirror, pattern)?;
        topics.retain(|topic| topic.status != Status::Stopping);

        let mut ranges = Ranges::new();
        for topics in topics.chunks(TOPICS_MAX) {
            let names = topics.iter().map(|topic| topic.name.clone()).collect();
            let SourceReply::Ends(partitions) = self.ask(node, SourceTask::Ends(names)).await? else {
                bail!(UNEXPECTED)
            };

            for read in partitions {
                let start = read
                    .start
                    .with_context(|| format!("broker {node} needs an upgrade to compare the starts"))?;
                let range = SourceRange {
                    start: Offset(start),
                    end: Offset(read.end),
                    stable_end: Offset(read.stable_end),
                };
                ranges.insert(TopicPartition::new(read.topic, read.partition), range);
            }
        }
        Ok(ranges)
    }

    /// Synchronizes everything, and compares the copies that match `pattern` with their source. `earlier`
    /// must have been read some seconds before `mirror`.
    ///
    /// Errors: those of [`Self::source_ranges`].
    pub async fn compare(
        &self,
        mirror: &Mirror,
        pattern: Option<&str>,
        earlier: &Ranges,
        choices: &Choices,
    ) -> anyhow::Result<Comparison> {
        let sync = self.synchronize(self.broker(Some(mirror)).await?, pattern).await?;
        let ranges = self.source_ranges(mirror, pattern).await?;

        // Retention may advance a log start at any time, so the copies' start offsets are read after the
        // source's.
        let starts = self.copy_starts(ranges.keys()).await;

        let mut verdicts = verdicts_of(&sync);
        let topics = select(mirror, pattern)?;
        let is_schemas = |topic: &Topic| topic.name == SCHEMAS;
        if mirror.topics.iter().any(is_schemas) && !topics.iter().copied().any(is_schemas) {
            let text = format!("{SCHEMAS} remains a read-only copy, and was not compared");
            verdicts.stays_behind(StateKind::Schemas, &text);
            verdicts.stays_behind(StateKind::SchemaSettings, &text);
        }

        let mut expiries = BTreeMap::new();
        for found in &sync.expiries {
            let expiry = Expiry { end: Offset(found.end), unread_by: found.unread_by.clone() };
            expiries.insert(TopicPartition::new(&*found.topic, found.partition), expiry);
        }

        let mut disposable_ends = BTreeMap::new();
        for (topic, partition, end) in &sync.disposable_ends {
            disposable_ends.insert(TopicPartition::new(topic.as_str(), *partition), Offset(*end));
        }

        let mut partitions = Vec::new();
        let mut required_starts = Starts::new();
        for topic in topics.into_iter().filter(|topic| topic.status != Status::Stopping) {
            // Either side may have more partitions than the other.
            let id = |index| TopicPartition::new(&*topic.name, index);
            let count = ranges.range(id(0)..=id(i32::MAX)).count().max(topic.partition_count);
            for id in (0..).take(count).map(id) {
                let source = ranges.get(&id).copied();
                let is_disposable =
                    source.zip(disposable_ends.get(&id)).is_some_and(|(source, end)| source.start <= *end);
                let default = if is_disposable { Surplus::Deleted } else { Surplus::Undecided };

                let evidence = PartitionEvidence {
                    name: id.to_string(),
                    earlier: earlier.get(&id).copied(),
                    source,
                    copy: copy_state(topic, id.partition, starts.get(&id).copied()),
                    expiry: expiries.remove(&id),
                    surplus: choices.surplus.unwrap_or(default),
                };
                required_starts.extend(evidence.required_start().map(|start| (id, start)));
                partitions.push(evidence);
            }
        }

        let mut verdicts = promotion::judge(&partitions, verdicts, choices.later_start);
        for kind in &choices.accepted {
            verdicts.accept(*kind);
        }
        if !sync.is_complete && verdicts.obstacles().is_empty() {
            verdicts.differs(StateKind::Topics, "the source has new topics or partitions");
        }
        Ok(Comparison { ranges, verdicts, starts: required_starts })
    }

    /// Checks after a promotion that the source still ends where the comparison of `mirror` found it, apart
    /// from releases of delayed records, which the promoted delay topics make too.
    ///
    /// Errors: it does not, or that is unknown.
    pub async fn check_late_writes(
        &self,
        mirror: &Mirror,
        pattern: Option<&str>,
        compared: &Ranges,
    ) -> anyhow::Result<()> {
        let reading = self.source_ranges(mirror, pattern).await;
        let ranges =
            reading.context("it is unknown whether a producer has written to the source since the check")?;

        let links = self.delay_links(mirror).await.unwrap_or_default();
        let targets = links.into_iter().map(|(_, target)| target).collect_set();

        // A partition is quiet if its end has not moved, or if it is the target of a delay topic and has only
        // received releases.
        let mut moved = Vec::new();
        for (id, now) in &ranges {
            let is_quiet = match compared.get(id) {
                Some(before) if before.end < now.end && targets.contains(&*id.topic) => {
                    self.has_only_releases(mirror, id, before.end..now.end).await.unwrap_or(false)
                }
                before => before.is_some_and(|before| before.end == now.end),
            };
            if !is_quiet {
                moved.push(id.to_string());
            }
        }
        ensure!(
            moved.is_empty(),
            "a producer has written to the source since the check, which the copy may lack: {}",
            list_partitions(&moved)
        );
        Ok(())
    }

    /// Returns `true` if the source has only releases of delayed records at `offsets` of the partition `id`.
    async fn has_only_releases(
        &self,
        mirror: &Mirror,
        id: &TopicPartition,
        offsets: Range<Offset>,
    ) -> anyhow::Result<bool> {
        let range = VerifyRange {
            topic: id.topic.to_string(),
            partition: id.partition,
            offset: offsets.start.0,
            end: Some(offsets.end.0),
        };
        let reply = self.ask(self.broker(Some(mirror)).await?, SourceTask::CheckReleases(range)).await?;
        Ok(reply == SourceReply::HasOnlyReleases(true))
    }

    /// Checks after a promotion that the groups have the source's progress in the `compared` partitions.
    ///
    /// Errors: some do not, or that is unknown.
    pub async fn check_late_progress(&self, mirror: &Mirror, compared: &Ranges) -> anyhow::Result<()> {
        let mut ends = BTreeMap::<_, Vec<_>>::new();
        for (id, range) in compared {
            ends.entry(id.topic.to_string()).or_default().push(range.end.0);
        }

        let task = SourceTask::CompareGroups { pattern: mirror.selection.groups.clone(), ends };
        let asking = self.ask(self.broker(Some(mirror)).await?, task).await;
        let reply = asking.context("it is unknown whether groups have moved since the check")?;
        let SourceReply::ChangedGroups(ids) = reply else { bail!(UNEXPECTED) };
        ensure!(
            ids.is_empty(),
            "groups have moved since the check, so set their offsets with `ottla group reset` before they start: {}",
            list_partitions(&ids)
        );
        Ok(())
    }
}

/// Returns the verdicts of `sync`, and adds the harm of its active and local groups. Such groups are no
/// problem for a running mirror, but their offsets are not the source's final ones.
fn verdicts_of(sync: &MirrorSync) -> Verdicts {
    let mut verdicts = StateVerdict::decode(&sync.verdicts);
    if !sync.active_groups.is_empty() {
        let text = format!(
            "groups still consume from the source, and would read records again here: {}; stop their members",
            sync.active_groups.join(", ")
        );
        verdicts.harmful(StateKind::GroupOffsets, text);
    }

    if !sync.local_groups.is_empty() {
        let text = format!(
            "groups consume here or are further here, and keep their own offsets: {}; to give them the source's, \
             stop them here, and run `ottla group delete`",
            sync.local_groups.join(", ")
        );
        verdicts.harmful(StateKind::GroupOffsets, text);
    }
    verdicts
}

/// Returns the state of the copy of partition `index`. `start` is its log start offset, if that is known.
fn copy_state(topic: &Topic, index: i32, start: Option<Offset>) -> CopyState {
    let position = topic.partitions.binary_search_by_key(&index, |report| report.partition);
    let report = position.ok().map(|position| &topic.partitions[position]);
    if report.is_some_and(|report| report.failure.is_some()) {
        return CopyState::Failed;
    }
    if topic.status == Status::Paused {
        return CopyState::Paused;
    }

    let (Some(report), Some(start)) = (report, start) else { return CopyState::Unknown };
    let Some(committed_end) = report.committed_end.map(Offset) else { return CopyState::Unknown };
    let is_confirmed = report.is_caught_up && !report.has_open_transaction;
    CopyState::Copying { start, committed_end, is_confirmed }
}
