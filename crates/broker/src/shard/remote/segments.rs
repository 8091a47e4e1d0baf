//! The committed states of the remote segments. Source: Kafka `RemoteLogMetadataCache`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::types::{Offset, PartitionId, Uuid};
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::{RemotePartition, RemoteSegment};

/// The segments of all partitions that a shard would own, whether or not the broker has a replica.
#[derive(Default)]
pub(super) struct Segments {
    partitions: BTreeMap<PartitionId, PartitionSegments>,
    changed: BTreeSet<PartitionId>,
    count: usize,
}

/// The segments of one partition. The entry outlives them, so that the deletion of the topic also removes the
/// log start marker.
struct PartitionSegments {
    partition: RemotePartition,
    by_id: BTreeMap<Uuid, (Arc<RemoteSegment>, SegmentState)>,
    /// The finished segments of `by_id`, unless they have changed since the last request for them.
    finished: Option<Arc<[Arc<RemoteSegment>]>>,
    /// The highest end offset of the segments whose deletion this process has read.
    deleted_end: Offset,
    /// The segment whose deletion has finished last. It represents an empty entry in a snapshot.
    last_deleted: Option<Arc<RemoteSegment>>,
}

impl Segments {
    /// Applies an event. A state never goes back, because events can be repeated, or come from a deposed
    /// leader.
    pub fn apply(&mut self, event: SegmentEvent) {
        let id = event.target().0.id;
        match event {
            SegmentEvent::Add(segment) => {
                let by_id = &mut self.entry(&segment.partition).by_id;
                let is_new = !by_id.contains_key(&segment.id);
                by_id.entry(segment.id).or_insert((segment, SegmentState::CopyStarted));
                self.count += usize::from(is_new);
            }
            SegmentEvent::Update { id: segment_id, state, custom_metadata, .. } => {
                let Some(PartitionSegments { by_id, finished, deleted_end, last_deleted, .. }) =
                    self.partitions.get_mut(&id)
                else {
                    return;
                };
                let Some((segment, current)) =
                    by_id.get_mut(&segment_id).filter(|(_, current)| *current < state)
                else {
                    return;
                };

                // The list of the finished segments is outdated if this one enters or leaves it.
                if [*current, state].contains(&SegmentState::CopyFinished) {
                    *finished = None;
                }
                *current = state;

                if state >= SegmentState::DeleteStarted {
                    *deleted_end = segment.end_offset.max(*deleted_end);
                }
                if custom_metadata.is_some() && custom_metadata != segment.custom_metadata {
                    Arc::make_mut(segment).custom_metadata = custom_metadata;
                }
                if state == SegmentState::DeleteFinished {
                    *last_deleted = by_id.remove(&segment_id).map(|(segment, _)| segment);
                    self.count -= 1;
                }
            }
        }

        self.changed.insert(id);
    }

    fn entry(&mut self, partition: &RemotePartition) -> &mut PartitionSegments {
        let empty = || PartitionSegments {
            partition: partition.clone(),
            by_id: BTreeMap::new(),
            finished: None,
            deleted_end: Offset::ZERO,
            last_deleted: None,
        };
        self.partitions.entry(partition.id).or_insert_with(empty)
    }

    /// Returns the partitions that have changed since the last call.
    pub fn take_changed(&mut self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the number of segments.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn partitions(&self) -> impl Iterator<Item = &RemotePartition> {
        self.partitions.values().map(|entry| &entry.partition)
    }

    /// Forgets a partition of a deleted topic, unless it still has segments.
    pub fn remove_if_empty(&mut self, id: PartitionId) {
        if self.of(id).next().is_none() {
            self.partitions.remove(&id);
        }
    }

    /// Returns the segments of a partition in all states, in the order of their ids.
    pub fn of(&self, id: PartitionId) -> impl Iterator<Item = (&Arc<RemoteSegment>, SegmentState)> {
        let segments = self.partitions.get(&id).into_iter().flat_map(|entry| entry.by_id.values());
        segments.map(|(segment, state)| (segment, *state))
    }

    pub fn state(&self, id: PartitionId, segment: Uuid) -> Option<SegmentState> {
        Some(self.partitions.get(&id)?.by_id.get(&segment)?.1)
    }

    /// Returns the highest end offset of the partition's segments whose deletion this process has read.
    pub fn deleted_end(&self, id: PartitionId) -> Offset {
        self.partitions.get(&id).map_or(Offset::ZERO, |entry| entry.deleted_end)
    }

    /// Returns the readable segments of a tiered partition.
    pub fn finished(&mut self, partition: &RemotePartition) -> Arc<[Arc<RemoteSegment>]> {
        let PartitionSegments { by_id, finished, .. } = self.entry(partition);
        let readable = by_id.values().filter(|(_, state)| *state == SegmentState::CopyFinished);
        Arc::clone(finished.get_or_insert_with(|| readable.map(|(segment, _)| Arc::clone(segment)).collect()))
    }

    /// Returns events that rebuild the state.
    pub fn events(&self) -> Vec<SegmentEvent> {
        let mut events = Vec::with_capacity(self.count * 2);
        for (segment, state) in self.partitions.values().flat_map(|entry| entry.by_id.values()) {
            events.push(SegmentEvent::Add(Arc::clone(segment)));
            if *state > SegmentState::CopyStarted {
                events.push(SegmentEvent::new(segment, *state));
            }
        }

        // A partition without segments may still have a log start marker, so its entry must survive a
        // restart.
        let empty = self.partitions.values().filter(|entry| entry.by_id.is_empty());
        for segment in empty.filter_map(|entry| entry.last_deleted.as_ref()) {
            events.push(SegmentEvent::Add(Arc::clone(segment)));
            events.push(SegmentEvent::new(segment, SegmentState::DeleteFinished));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::time::Timestamp;
    use ottla_protocol::types::TopicId;

    use super::*;

    #[test]
    fn snapshot_keeps_a_partition_whose_segments_are_all_deleted() {
        let id = PartitionId { topic_id: TopicId::ZERO, partition: 0 };
        let partition = RemotePartition { topic: "orders".into(), id };
        let segment = Arc::new(RemoteSegment {
            partition: partition.clone(),
            id: Uuid::ZERO,
            start_offset: Offset::ZERO,
            end_offset: Offset(10),
            max_timestamp: Timestamp(0),
            size: 100,
            epochs: Box::default(),
            may_have_aborts: false,
            custom_metadata: None,
        });
        let mut segments = Segments::default();
        segments.apply(SegmentEvent::Add(Arc::clone(&segment)));
        segments.apply(SegmentEvent::new(&segment, SegmentState::DeleteFinished));

        // The second restart loads a snapshot of the state that the first one has loaded.
        for _ in 0..2 {
            let events = std::mem::take(&mut segments).events();
            events.into_iter().for_each(|event| segments.apply(event));

            assert_eq!(segments.partitions().collect::<Vec<_>>(), [&partition]);
            assert_eq!(segments.count(), 0);
        }
    }
}
