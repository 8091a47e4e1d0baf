//! The checks of a topic as its clients see it: after its deletion, and while it is live.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::image::TopicImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ottla_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use ottla_protocol::types::{PartitionId, TopicId};

use super::{GROUP, NAME, leader, pause};
use crate::client::{Client, CoordinatorType};
use crate::history::{DraftPartition, Value};
use crate::kernel::SECOND;
use crate::workload::fetch::{Fetched, Isolation, Source, fetch_from};

/// Time after which a brief inspection gives up, in nanoseconds.
const BRIEF_TIMEOUT: u64 = 3 * SECOND;
/// Time without faults in which a topic must become readable to its end, in nanoseconds. It is longer than
/// any transaction can last.
const COMPLETE_TIMEOUT: u64 = 40 * SECOND;

/// The kind of an inspection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Checks what is readable now, while faults and writes continue.
    Brief,
    /// Checks everything. No fault and no write may be in progress.
    Complete,
}

/// The reason why an inspection has ended early.
enum Interruption {
    /// The topic was deleted.
    Moved,
    /// The time is up, while the inspection was waiting for this.
    TimedOut(String),
}

/// Checks that a node that has applied the deletion of a topic neither lists nor serves it.
pub async fn check_looks_deleted(client: &mut Client, id: TopicId) {
    let context = client.context.clone();
    let node = client.any_node();
    let image = client.sim.image.borrow().clone();
    let applied = context.history().trash.applied_offsets.get(&node).copied();
    if image.topics.by_id(id).is_some() || applied != Some(image.provenance.last_contained_offset.0) {
        return;
    }
    let moves = context.history().trash.moves(id);

    // An older connection may lead to a process that has been replaced.
    client.disconnect(node);
    let request = MetadataRequest { topics: None, ..Default::default() };
    let Ok(metadata) = client.call(node, &request).await else { return };
    let from = Source { topic_id: id.0, node, leader_epoch: -1 };
    let fetched = fetch_from(client, &(NAME.to_owned(), 0), from, 0, Isolation::Uncommitted).await;

    let mut history = context.history();
    let is_listed = metadata.topics.iter().any(|topic| topic.topic_id == id.0);
    if history.trash.moves(id) == moves && (is_listed || !matches!(fetched, Ok(None))) {
        let detail = format!("node {} on {id}: listed {is_listed}, fetched {fetched:?}", node + 1);
        history.fail("a deleted topic looks deleted", detail);
    }
    history.count("deleted topics checked", 1);
}

/// Compares a live topic with its history. Returns `false` if it was deleted before the end of that.
pub async fn inspect(client: &mut Client, topic: &TopicImage, depth: Depth) -> bool {
    let context = client.context.clone();
    let timeout = if depth == Depth::Brief { BRIEF_TIMEOUT } else { COMPLETE_TIMEOUT };
    let deadline = client.sim.now() + timeout;
    let moves = context.history().trash.moves(topic.id);

    for index in topic.partitions.keys() {
        let id = PartitionId { topic_id: topic.id, partition: *index };
        let expected = context.history().trash.partition(id).clone();
        let mut inspection = Inspection { client, id, expected, depth, deadline, moves };
        match inspection.run().await {
            Ok(()) => {}
            Err(Interruption::Moved) => return false,
            Err(Interruption::TimedOut(_)) if depth == Depth::Brief => return true,
            Err(Interruption::TimedOut(reason)) => inspection.on_unreadable(&reason),
        }
    }

    let is_restored = context.sim.image.borrow().trash.restored_epoch(topic.id).is_some();
    context.history().count(if is_restored { "restored topics checked" } else { "new topics checked" }, 1);
    true
}

/// The inspection of one partition.
struct Inspection<'a> {
    client: &'a mut Client,
    id: PartitionId,
    /// The partition's history at the start.
    expected: DraftPartition,
    depth: Depth,
    deadline: u64,
    /// The number of the topic's deletions and restores at the start.
    moves: u32,
}

impl Inspection<'_> {
    async fn run(&mut self) -> Result<(), Interruption> {
        self.check_committed_offset().await?;
        self.check_deleted_records().await?;

        let Some((start, high_watermark)) = self.find_log_start().await? else {
            self.lose_last("no offset at which the log may start is in range");
            return Ok(());
        };
        // A record that is not acknowledged may be lost in a later fault.
        let end = self.expected.end().max(if self.depth == Depth::Complete { high_watermark } else { 0 });
        for isolation in [Isolation::Uncommitted, Isolation::Committed] {
            if let Some(records) = self.read(start, end, isolation).await? {
                self.compare(start, &records, isolation);
            }
        }
        Ok(())
    }

    /// Checks that the group has its last acknowledged offset, and none of another topic.
    async fn check_committed_offset(&mut self) -> Result<(), Interruption> {
        let id = self.id;
        let topic = OffsetFetchRequestTopics {
            name: NAME.to_owned(),
            topic_id: id.topic_id.0,
            partition_indexes: vec![id.partition],
        };
        let group = OffsetFetchRequestGroup {
            group_id: GROUP.to_owned(),
            member_id: None,
            member_epoch: -1,
            topics: Some(vec![topic]),
        };

        // A coordinator confirms its leadership only for stable offsets, which is what consumers request.
        // Otherwise a paused broker may respond with an old offset (docs/design/groups.md#leadership-check).
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let code =
            |response: &OffsetFetchResponse| response.groups.first().map_or(-1, |group| group.error_code);

        let offset = loop {
            let response = self.client.call_coordinator(CoordinatorType::Group, GROUP, &request, code).await;
            self.check_not_moved()?;
            let partition = response.ok().and_then(|(response, _)| {
                response.groups.into_iter().next()?.topics.into_iter().next()?.partitions.into_iter().next()
            });
            match partition.filter(|partition| partition.error_code == 0) {
                Some(partition) => break partition.committed_offset,
                None => self.wait("the group's offset").await?,
            }
        };

        // Each commit has a higher offset than those before it, and one may have followed the start.
        let mut history = self.client.context.history();
        let current = history.trash.partition(id);
        let acknowledged = self.expected.committed.unwrap_or(-1)..=current.committed.unwrap_or(-1);
        if !acknowledged.contains(&offset) && !current.unconfirmed_commits.contains(&offset) {
            let detail = format!("{id} has the offset {offset}, and {} was committed", acknowledged.start());
            history.fail("a group has its offsets in a topic, and only those", detail);
        }
        Ok(())
    }

    async fn check_deleted_records(&mut self) -> Result<(), Interruption> {
        let last = self.expected.deleted_end - 1;
        if last < 0 || self.fetch(last, Isolation::Uncommitted).await?.is_none() {
            return Ok(());
        }

        let mut history = self.client.context.history();
        if !history.trash.is_beyond_budget(self.id.topic_id) {
            history.fail("deleted records stay deleted", format!("{} has the offset {last}", self.id));
        }
        Ok(())
    }

    /// Returns the lowest offset in range that a DeleteRecords request can explain, and the high watermark.
    async fn find_log_start(&mut self) -> Result<Option<(i64, i64)>, Interruption> {
        let mut candidate = Some(self.expected.deleted_end);
        while let Some(start) = candidate {
            if let Some(fetched) = self.fetch(start, Isolation::Uncommitted).await? {
                return Ok(Some((start, fetched.end)));
            }
            candidate = self.next_deletion_after(start);
        }
        Ok(None)
    }

    /// Returns the lowest offset above `offset` of a DeleteRecords request that may have reached the
    /// partition.
    fn next_deletion_after(&self, offset: i64) -> Option<i64> {
        let mut history = self.client.context.history();
        let acknowledged = history.trash.partition(self.id).deleted_end;
        let strays = history.trash.stray_deletions.iter().filter(|(index, _)| *index == self.id.partition);
        strays.map(|(_, end)| *end).chain([acknowledged]).filter(|end| *end > offset).min()
    }

    /// Reads the records from `start` to `end`. Returns `None` if an offset is out of range.
    async fn read(
        &mut self,
        start: i64,
        end: i64,
        isolation: Isolation,
    ) -> Result<Option<BTreeMap<i64, Value>>, Interruption> {
        let mut records = BTreeMap::new();
        let mut next = start;
        while next < end {
            let Some(fetched) = self.fetch(next, isolation).await? else {
                if self.next_deletion_after(next).is_none() {
                    self.lose_last(&format!("the offset {next} is out of range"));
                }
                return Ok(None);
            };

            let before_end = fetched.records.iter().filter(|read| read.offset < end);
            records.extend(before_end.map(|read| (read.offset, read.value)));
            if fetched.next_offset == next {
                self.wait(&format!("the offset {next} of {end} at {isolation:?}")).await?;
            }
            next = fetched.next_offset;
        }
        Ok(Some(records))
    }

    /// Compares the records from the offset `start` on with the acknowledged ones.
    fn compare(&self, start: i64, records: &BTreeMap<i64, Value>, isolation: Isolation) {
        let id = self.id;
        let mut history = self.client.context.history();
        let mut seen = BTreeSet::new();
        for (offset, value) in records {
            history.read_draft(id, *offset, *value, isolation == Isolation::Committed);
            if !seen.insert(*value) {
                history.fail("duplicate", format!("{value} is in {id} again at {offset}"));
            }
        }

        for (offset, (value, sent_at)) in self.expected.acknowledged.range(start..) {
            match (records.get(offset), isolation) {
                (Some(found), _) if found == value => {}
                (None, Isolation::Committed) => history.skip_draft(id, *offset, *value, *sent_at),
                (found, _) => {
                    history.lose_draft(id, *sent_at, &format!("{value} at {offset}, found {found:?}"))
                }
            }
        }
    }

    /// Fetches from the leader until it responds. Returns `None` if the offset is out of range.
    async fn fetch(&mut self, offset: i64, isolation: Isolation) -> Result<Option<Fetched>, Interruption> {
        let topic_partition = (NAME.to_owned(), self.id.partition);
        loop {
            let result = match leader(&self.client.sim, self.id) {
                Some(from) => fetch_from(self.client, &topic_partition, from, offset, isolation).await,
                None => Ok(None),
            };
            self.check_not_moved()?;

            match result {
                Ok(Some(fetched)) => return Ok(Some(fetched)),
                Err(ErrorCode::OFFSET_OUT_OF_RANGE) => return Ok(None),
                other => self.wait(&format!("a fetch at {offset}, after {other:?}")).await?,
            }
        }
    }

    async fn wait(&self, awaited: &str) -> Result<(), Interruption> {
        if self.client.sim.now() > self.deadline {
            return Err(Interruption::TimedOut(awaited.to_owned()));
        }
        pause(&self.client.sim).await;
        Ok(())
    }

    fn check_not_moved(&self) -> Result<(), Interruption> {
        let is_live = self.client.sim.image.borrow().topics.by_id(self.id.topic_id).is_some();
        let moves = self.client.context.history().trash.moves(self.id.topic_id);
        if is_live && moves == self.moves { Ok(()) } else { Err(Interruption::Moved) }
    }

    /// Checks a partition that has not become readable without faults. A missing leader is a report of a
    /// loss.
    fn on_unreadable(&self, awaited: &str) {
        let is_beyond_budget = self.client.context.history().trash.is_beyond_budget(self.id.topic_id);
        let has_leader = leader(&self.client.sim, self.id).is_some();
        let detail = format!("{}, with a leader: {has_leader}, waits for {awaited}", self.id);

        match (is_beyond_budget, has_leader) {
            (false, _) => {
                self.client.context.history().fail("a restored topic is readable to its end", detail)
            }
            (true, false) => self.client.context.history().count("restored partitions without a leader", 1),
            (true, true) => self.lose_last(&detail),
        }
    }

    /// Records the loss of the last acknowledged record.
    fn lose_last(&self, detail: &str) {
        let sent_at = self.expected.acknowledged.last_key_value().map_or(0, |(_, (_, sent_at))| *sent_at);
        self.client.context.history().lose_draft(self.id, sent_at, detail);
    }
}
