//! One stream of fetches: its incremental fetch session (KIP-227), and the size of its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use ottla_protocol::types::{PartitionId, TopicId};

/// Size in bytes of a stream's first request, and the lowest that it adapts to.
pub(super) const SIZE_MIN: usize = 2 << 20;
/// Maximum time that the source holds a fetch, in milliseconds.
const WAIT_MS: i32 = 500;
/// A full response should take between this many round trips and three times as many. The link is then busy
/// nine tenths of the time, and on a fast one the responses stay small enough for the CPU's caches.
const ROUND_TRIPS_MIN: u32 = 10;

/// The position from which a partition is fetched.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Target {
    pub topic: Arc<str>,
    /// The topic's id at the source, or zero.
    pub topic_id: TopicId,
    pub partition: FetchPartition,
}

#[derive(Debug)]
pub(super) struct Stream {
    /// The partitions that were last assigned to it.
    pub members: BTreeSet<PartitionId>,
    /// Set while a fetch is in flight.
    pub is_busy: bool,
    /// Set if the next response begins with a batch that exceeds the usual limit.
    pub is_oversized: bool,
    /// The size of a request in bytes, before the fetcher's limits.
    pub size: usize,
    /// The id that the source has assigned, or 0 without a session.
    session_id: i32,
    /// The epoch of the next request. It is 0 for a full one.
    session_epoch: i32,
    /// The partitions of the session, each with its pass.
    sent: BTreeMap<PartitionId, (u64, Target)>,
    /// Number of full requests so far, by which their partitions are rotated.
    full_request_count: usize,
}

impl Stream {
    pub fn new() -> Self {
        Self {
            members: BTreeSet::new(),
            is_busy: false,
            is_oversized: false,
            size: SIZE_MIN,
            session_id: 0,
            session_epoch: 0,
            sent: BTreeMap::new(),
            full_request_count: 0,
        }
    }

    /// Builds the request for `targets`, which must not be empty, with `size` bytes in total.
    pub fn request(
        &mut self,
        mut targets: BTreeMap<PartitionId, (u64, Target)>,
        size: usize,
    ) -> FetchRequest {
        let max_bytes = i32::try_from(size).unwrap_or(i32::MAX);

        // The total limits each partition too, so a change of the size needs no update of the session.
        for (_, target) in targets.values_mut() {
            target.partition.partition_max_bytes = i32::MAX / 2;
        }

        // A partition that starts over needs its offsets, which the session would omit as unchanged.
        if targets.iter().any(|(id, (pass, _))| self.sent.get(id).is_some_and(|(sent, _)| sent != pass)) {
            self.reset();
        }

        let is_full = self.session_epoch == 0;
        let changed = targets.iter().filter(|(id, target)| is_full || self.sent.get(id) != Some(target));
        let mut changed: Vec<&Target> = changed.map(|(_, (_, target))| target).collect();
        if is_full {
            // Without a session, the source serves the partitions in this order. Rotating it lets each
            // partition be the first in turn.
            self.full_request_count += 1;
            changed.rotate_left(self.full_request_count % targets.len());
        }

        let topics = changed.chunk_by(|a, b| a.topic == b.topic).map(|targets| FetchTopic {
            topic: targets[0].topic.to_string(),
            topic_id: targets[0].topic_id.0,
            partitions: targets.iter().map(|target| target.partition.clone()).collect(),
        });
        let forgotten = self.sent.iter().filter(|(id, _)| !is_full && !targets.contains_key(id));
        let forgotten = forgotten.map(|(_, (_, target))| ForgottenTopic {
            topic: target.topic.to_string(),
            topic_id: target.topic_id.0,
            partitions: vec![target.partition.partition],
        });

        let request = FetchRequest {
            max_wait_ms: if self.is_oversized { 0 } else { WAIT_MS },
            min_bytes: 1,
            max_bytes,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..Default::default()
        };

        self.sent = targets;
        self.is_busy = true;
        request
    }

    /// Returns the partitions of the last request.
    pub const fn targets(&self) -> &BTreeMap<PartitionId, (u64, Target)> {
        &self.sent
    }

    /// Handles a response without an error.
    pub fn on_response(&mut self, session_id: i32) {
        self.session_id = session_id;
        self.session_epoch = if session_id == 0 { 0 } else { self.session_epoch.checked_add(1).unwrap_or(1) };
        self.is_oversized = false;
    }

    /// Makes the next request a full one, which also closes the session.
    pub const fn reset(&mut self) {
        self.session_epoch = 0;
    }

    /// Adapts the size to a response of `size` bytes that took `elapsed`.
    pub fn adapt(&mut self, size: usize, elapsed: Duration, round_trip: Duration) {
        // The time of a response that is far from full says nothing about the link.
        if size < self.size / 2 {
            return;
        }

        if elapsed < round_trip * ROUND_TRIPS_MIN {
            self.size *= 2;
        } else if elapsed > round_trip * 3 * ROUND_TRIPS_MIN {
            self.size = (self.size / 2).max(SIZE_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_is_first_in_turn_if_the_source_keeps_no_session() {
        let target = |partition| {
            let entry = FetchPartition { partition, ..Default::default() };
            let target = Target { topic: "orders".into(), topic_id: TopicId::ZERO, partition: entry };
            (PartitionId { topic_id: TopicId::ZERO, partition }, (0, target))
        };

        let mut stream = Stream::new();
        let first = [(); 4].map(|()| {
            let request = stream.request([0, 1, 2].map(target).into(), SIZE_MIN);
            stream.on_response(0);
            request.topics[0].partitions[0].partition
        });
        assert_eq!(first, [1, 2, 0, 1]);
    }
}
