//! Tests of reading share states from a source that checks leader epochs as Kafka 4.4 does.

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use ottla_metadata::config::mirrors::SynchronizerId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_protocol::messages::read_share_group_state_response::ReadStateResult;
use ottla_protocol::time::Now;

use super::*;
use crate::sync::host::{Call, Host, Pending, Reply, SchemaImport, Side};

/// A source with one topic.
struct Source {
    /// For each partition, the highest leader epoch that the share coordinator has seen.
    epochs: Vec<i32>,
    read_count: Cell<i32>,
}

impl Source {
    fn read(&self, data: &read::PartitionData) -> PartitionResult {
        let epoch = self.epochs[usize::try_from(data.partition).unwrap()];
        assert!(data.leader_epoch <= epoch, "the read has fenced the leader");

        let error = if data.leader_epoch < 0 {
            ErrorCode::INVALID_REQUEST
        } else if data.leader_epoch < epoch {
            ErrorCode::FENCED_LEADER_EPOCH
        } else {
            ErrorCode::NONE
        };
        PartitionResult { partition: data.partition, error_code: error.0, ..PartitionResult::default() }
    }
}

impl Host for Source {
    fn now(&self) -> Now {
        Now::default()
    }

    fn image(&self) -> Arc<MetadataImage> {
        unreachable!("the local cluster is not used")
    }

    fn identify(&self, _: Option<SynchronizerId<'_>>) {}

    fn send(&self, _: Side, _: Option<BrokerId>, call: Call) -> Pending<'_, anyhow::Result<Reply>> {
        let reply = match call {
            Call::FindCoordinator(request) => {
                let keys = request.coordinator_keys.into_iter();
                let coordinators = keys.map(|key| Coordinator { key, ..Coordinator::default() }).collect();
                Reply::FindCoordinator(FindCoordinatorResponse { coordinators, ..Default::default() })
            }
            Call::ReadShareGroupState(request) => {
                self.read_count.set(self.read_count.get() + 1);
                let results = request.topics.iter().map(|topic| ReadStateResult {
                    topic_id: topic.topic_id,
                    partitions: topic.partitions.iter().map(|data| self.read(data)).collect(),
                });
                Reply::ReadShareGroupState(ReadShareGroupStateResponse { results: results.collect() })
            }
            other => unreachable!("unexpected request {other:?}"),
        };
        Box::pin(std::future::ready(anyhow::Ok(reply)))
    }

    fn sleep(&self, _: Duration) -> Pending<'_, ()> {
        unreachable!("no read is retried")
    }

    fn run_job(&self, _: Box<dyn FnOnce() + Send>) -> Pending<'_, ()> {
        unreachable!("a read has no job")
    }

    fn import_schemas(&self) -> Pending<'_, anyhow::Result<SchemaImport>> {
        unreachable!("the source has no registry")
    }
}

/// Reads partitions that have these stored and highest leader epochs. Returns the partitions whose state
/// was read, and the number of requests for states.
fn read_states(epochs: &[(i32, i32)]) -> (Vec<i32>, i32) {
    let highest = epochs.iter().map(|(_, highest)| *highest).collect();
    let source = Source { epochs: highest, read_count: Cell::new(0) };

    let mut offsets = Vec::new();
    for (partition, (stored, _)) in (0..).zip(epochs) {
        let id = PartitionId { topic_id: TopicId::ZERO, partition };
        offsets.push(ShareOffset { id, start: None, lag: None, leader_epoch: LeaderEpoch(*stored) });
    }

    let reading = Cluster::new(&source, Side::Source).share_states("g", &offsets);
    let states = reading.now_or_never().unwrap().unwrap();
    (states.keys().map(|id| id.partition).collect(), source.read_count.get())
}

#[test]
fn states_are_read_in_their_stored_epochs() {
    assert_eq!(read_states(&[(0, 0), (700, 700)]), (vec![0, 1], 2));
}

#[test]
fn state_after_reset_is_read_without_fencing_its_leader() {
    assert_eq!(read_states(&[(0, 3), (5, 5), (0, 1)]), (vec![0, 1, 2], 5));
}

#[test]
fn state_that_stays_fenced_hides_no_other() {
    assert_eq!(read_states(&[(0, 700), (5, 5)]), (vec![1], 1 + LEADER_EPOCH_STEPS_MAX));
}
