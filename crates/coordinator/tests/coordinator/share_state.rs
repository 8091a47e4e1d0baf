//! Scenario tests of the share coordinator.

use std::sync::Arc;

use ottla_coordinator::share_state::{
    Effect, Input, Operation, PartitionState, Record, RequestToken, SharePartitionKey, ShareStateCoordinator,
    ShareStateRequest, ShareStateResponse, StateBatch, StateWrite,
};
use ottla_metadata::config::ShareCoordinatorConfig;
use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};

use crate::host::{Host, LogMode, Output};

const TOPIC: u128 = 7;

fn image() -> Arc<MetadataImage> {
    let before = MetadataImage::default();
    let mut delta = MetadataDelta::new(&before);
    let topic_id = Uuid::from_u128(TOPIC);
    let records: Vec<MetadataRecord> = vec![
        TopicRecord { name: "t".to_owned(), topic_id }.into(),
        PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..Default::default()
        }
        .into(),
    ];
    for record in records {
        delta.replay(Provenance::default(), &record).unwrap();
    }
    Arc::new(delta.apply())
}

/// A share coordinator, and the deletions that it has requested.
struct World {
    config: ShareCoordinatorConfig,
    host: Host<ShareStateCoordinator>,
    deleted_before: Offset,
}

impl World {
    fn new(updates_per_snapshot: i32) -> Self {
        let config = ShareCoordinatorConfig { updates_per_snapshot, ..ShareCoordinatorConfig::default() };
        let host = Host::new(ShareStateCoordinator::new(config, image()));
        let mut world = Self { config, host, deleted_before: Offset(0) };
        world.restart();
        world
    }

    /// Simulates a failover: a new coordinator loads the log.
    fn restart(&mut self) {
        let mut coordinator = ShareStateCoordinator::new(self.config, image());
        for (offset, record) in (0..).zip(self.host.records()) {
            coordinator.load(Offset(offset), &record.key, record.value.as_deref()).unwrap();
        }
        coordinator.loaded(self.host.now());
        self.host.coordinator = coordinator;
    }

    fn send(&mut self, partition: i32, operation: Operation) -> ShareStateResponse {
        let key =
            SharePartitionKey { group: "g".into(), topic_id: TopicId(Uuid::from_u128(TOPIC)), partition };
        let request = ShareStateRequest { key, operation };
        let responses = self.handle(Input::Request { token: RequestToken(1), request });
        responses.into_iter().next().expect("a response")
    }

    fn handle(&mut self, input: Input) -> Vec<ShareStateResponse> {
        let mut responses = Vec::new();
        self.host.handle(input);
        while let Some(output) = self.host.poll() {
            match output {
                Output::Other(Effect::Respond { response, .. }) => responses.push(response),
                Output::Other(Effect::DeleteRecords { before }) => self.deleted_before = before,
                Output::Other(Effect::Append { .. }) | Output::Append(_) => {}
            }
        }
        responses
    }

    fn initialize(&mut self, state_epoch: i32, start_offset: i64) -> ShareStateResponse {
        self.send(0, Operation::Initialize { state_epoch, start_offset: Offset(start_offset) })
    }

    fn write(
        &mut self,
        epochs: (i32, i32),
        start_offset: i64,
        batch: (i64, i64, i8, i16),
    ) -> ShareStateResponse {
        self.send(
            0,
            Operation::Write(StateWrite {
                state_epoch: epochs.0,
                leader_epoch: LeaderEpoch(epochs.1),
                start_offset: Offset(start_offset),
                delivery_complete_count: 0,
                batches: vec![state_batch(batch)],
            }),
        )
    }

    fn read(&mut self, leader_epoch: i32) -> ShareStateResponse {
        self.send(0, Operation::Read { leader_epoch: LeaderEpoch(leader_epoch) })
    }

    /// Returns the record types in the log, with `-` for a tombstone.
    fn log_types(&self) -> String {
        let types = self.host.records().map(|Record { key, value }| match value {
            None => "-".to_owned(),
            Some(_) => i16::from_be_bytes([key[0], key[1]]).to_string(),
        });
        types.collect()
    }
}

fn state_batch((first, last, delivery_state, delivery_count): (i64, i64, i8, i16)) -> StateBatch {
    StateBatch { first_offset: Offset(first), last_offset: Offset(last), delivery_state, delivery_count }
}

fn state(state_epoch: i32, start_offset: i64, batches: &[(i64, i64, i8, i16)]) -> ShareStateResponse {
    ShareStateResponse::State(PartitionState {
        state_epoch,
        start_offset: Offset(start_offset),
        batches: batches.iter().copied().map(state_batch).collect(),
    })
}

fn error_of(response: ShareStateResponse) -> ErrorCode {
    match response {
        ShareStateResponse::Rejected(error, _) => error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn written_state_survives_restart() {
    let mut world = World::new(500);
    assert_eq!(world.initialize(1, -1), ShareStateResponse::Done);
    assert_eq!(world.read(2), state(1, -1, &[]));
    assert_eq!(world.write((1, 2), 10, (10, 19, 2, 1)), ShareStateResponse::Done);
    assert_eq!(world.write((1, 2), 10, (20, 29, 0, 2)), ShareStateResponse::Done);
    let expected = state(1, 10, &[(10, 19, 2, 1), (20, 29, 0, 2)]);
    assert_eq!(world.read(2), expected);
    world.restart();
    assert_eq!(world.read(3), expected);
    // The start offset advances, and the state below it is dropped.
    assert_eq!(world.write((1, 3), 20, (20, 24, 2, 3)), ShareStateResponse::Done);
    assert_eq!(world.read(3), state(1, 20, &[(20, 24, 2, 3), (25, 29, 0, 2)]));
}

#[test]
fn reordered_write_does_not_move_start_offset_back() {
    for updates_per_snapshot in [0, 500] {
        let mut world = World::new(updates_per_snapshot);
        world.initialize(1, 0);
        assert_eq!(world.write((1, 0), 20, (20, 24, 2, 1)), ShareStateResponse::Done);
        // This write was sent earlier, before any of the first twenty records was completed.
        assert_eq!(world.write((1, 0), 0, (10, 29, 0, 1)), ShareStateResponse::Done);
        assert_eq!(world.read(0), state(1, 20, &[(20, 24, 2, 1), (25, 29, 0, 1)]));
    }
}

#[test]
fn repeated_initialization_keeps_state() {
    let mut world = World::new(500);
    world.initialize(1, -1);
    assert_eq!(world.write((1, 0), 20, (20, 24, 2, 1)), ShareStateResponse::Done);
    // Seed 2029756: the retry has a higher epoch if a member has joined in between.
    for state_epoch in [1, 2] {
        assert_eq!(world.initialize(state_epoch, -1), ShareStateResponse::Done);
        assert_eq!(world.read(0), state(1, 20, &[(20, 24, 2, 1)]));
    }
}

/// KAFKA-21516.
#[test]
fn repeated_reset_keeps_later_acknowledgements() {
    let mut world = World::new(500);
    world.initialize(1, 5);
    assert_eq!(world.write((1, 0), 20, (20, 24, 2, 1)), ShareStateResponse::Done);
    assert_eq!(error_of(world.initialize(1, 5)), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(world.read(0), state(1, 20, &[(20, 24, 2, 1)]));

    assert_eq!(world.initialize(2, 5), ShareStateResponse::Done);
    assert_eq!(world.read(0), state(2, 5, &[]));
}

#[test]
fn second_reset_in_one_epoch_succeeds_only_if_state_is_as_requested() {
    let mut world = World::new(500);
    world.initialize(1, 5);
    assert_eq!(world.initialize(1, 5), ShareStateResponse::Done);
    for start_offset in [0, 9] {
        assert_eq!(error_of(world.initialize(1, start_offset)), ErrorCode::FENCED_STATE_EPOCH);
    }

    world.write((1, 0), 5, (6, 7, 2, 1));
    assert_eq!(error_of(world.initialize(1, 5)), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(world.read(0), state(1, 5, &[(6, 7, 2, 1)]));

    world.send(0, Operation::Delete);
    assert_eq!(world.initialize(1, 0), ShareStateResponse::Done);
    assert_eq!(world.read(0), state(1, 0, &[]));
}

#[test]
fn older_epochs_are_fenced() {
    let mut world = World::new(500);
    world.initialize(5, 0);
    world.read(7);
    assert_eq!(error_of(world.write((5, 6), 0, (0, 0, 2, 1))), ErrorCode::FENCED_LEADER_EPOCH);
    assert_eq!(error_of(world.read(6)), ErrorCode::FENCED_LEADER_EPOCH);
    assert_eq!(error_of(world.write((4, 7), 0, (0, 0, 2, 1))), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(error_of(world.initialize(4, 0)), ErrorCode::FENCED_STATE_EPOCH);
    world.restart();
    assert_eq!(error_of(world.write((4, 7), 0, (0, 0, 2, 1))), ErrorCode::FENCED_STATE_EPOCH);
    assert_eq!(world.initialize(6, 3), ShareStateResponse::Done);
    assert_eq!(world.read(7), state(6, 3, &[]));
}

#[test]
fn snapshot_is_written_after_update_limit() {
    let mut world = World::new(2);
    world.initialize(1, 0);
    for offset in 0..5 {
        world.write((1, 0), 0, (offset, offset, 2, 1));
    }
    // A snapshot, two updates, and so on.
    assert_eq!(world.log_types(), "011011");
    assert_eq!(world.read(0), state(1, 0, &[(0, 4, 2, 1)]));
    world.restart();
    assert_eq!(world.read(0), state(1, 0, &[(0, 4, 2, 1)]));
    world.host.now_ms = 300_000;
    world.handle(Input::Timer);
    assert_eq!(world.deleted_before, Offset(3), "records before the last snapshot are redundant");
}

/// KAFKA-21228.
#[test]
fn updates_after_snapshot_of_idle_partition_are_pruned_too() {
    let mut world = World::new(500);
    world.initialize(1, 0);
    let pass_intervals = |world: &mut World| {
        for _ in 0..3 {
            world.host.now_ms += 300_000;
            world.handle(Input::Timer);
        }
    };
    pass_intervals(&mut world);
    assert_eq!(world.log_types(), "00");

    world.write((1, 0), 0, (0, 0, 2, 1));
    pass_intervals(&mut world);
    assert_eq!(world.log_types(), "0010");
    assert_eq!(world.deleted_before, Offset(3));
}

#[test]
fn reordered_write_does_not_lower_count_of_complete_records() {
    let mut world = World::new(500);
    world.initialize(1, 0);
    let mut count_after = |start_offset, delivery_complete_count| {
        let write = StateWrite {
            state_epoch: 1,
            leader_epoch: LeaderEpoch(0),
            start_offset: Offset(start_offset),
            delivery_complete_count,
            batches: Vec::new(),
        };
        world.send(0, Operation::Write(write));
        match world.send(0, Operation::ReadSummary) {
            ShareStateResponse::Summary(summary) => summary.delivery_complete_count,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(count_after(10, 7), 7);
    assert_eq!(count_after(10, 4), 7);
    assert_eq!(count_after(5, 9), 7);
    assert_eq!(count_after(20, 2), 2);
}

#[test]
fn invalid_state_is_not_stored() {
    let mut world = World::new(500);
    assert_eq!(error_of(world.initialize(-1, 0)), ErrorCode::INVALID_REQUEST);
    world.initialize(1, 0);
    for batch in [(-1, 5, 2, 1), (5, 4, 2, 1), (0, 5, -1, 1), (0, 5, 5, 1), (0, 5, 0, -1)] {
        assert_eq!(error_of(world.write((1, 0), 0, batch)), ErrorCode::INVALID_REQUEST, "{batch:?}");
    }
    assert_eq!(world.read(0), state(1, 0, &[]));
}

#[test]
fn failed_append_is_rolled_back() {
    let mut world = World::new(500);
    world.initialize(1, 0);
    world.host.log_mode = LogMode::Fail(ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(error_of(world.write((1, 0), 0, (0, 9, 2, 1))), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    world.host.log_mode = LogMode::Auto;
    assert_eq!(world.read(0), state(1, 0, &[]));
}

#[test]
fn deletion_writes_tombstone_and_removes_state() {
    let mut world = World::new(500);
    world.initialize(1, 0);
    assert_eq!(world.send(0, Operation::Delete), ShareStateResponse::Done);
    assert_eq!(world.log_types(), "0-");
    world.restart();
    assert_ne!(world.read(0), state(1, 0, &[]));
    assert_eq!(error_of(world.send(1, Operation::Delete)), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    world.initialize(1, 0);
    world.handle(Input::TopicsDeleted(vec![TopicId(Uuid::from_u128(TOPIC))]));
    assert_eq!(world.log_types(), "0-0-");
}

#[test]
fn write_is_rejected_if_no_snapshot_of_the_state_would_fit_a_batch() {
    let mut world = World::new(500);
    world.host.coordinator.set_limits(1_000, usize::MAX);
    world.initialize(1, 0);
    let is_accepted =
        |offset: i64| world.write((1, 0), -1, (2 * offset, 2 * offset, 2, 1)) == ShareStateResponse::Done;
    assert_eq!((0..100).map(is_accepted).position(|is_accepted| !is_accepted), Some(40));
    assert_eq!(world.write((1, 0), 50, (80, 80, 2, 1)), ShareStateResponse::Done, "the state shrinks");
}

#[test]
fn full_memory_budget_rejects_only_writes_that_enlarge_the_state() {
    let is_rejected =
        |response| matches!(response, ShareStateResponse::Rejected(ErrorCode::COORDINATOR_NOT_AVAILABLE, _));
    let mut world = World::new(500);
    world.host.coordinator.set_limits(1_000, 0);
    assert!(is_rejected(world.initialize(1, 0)));
    world.host.coordinator.set_limits(1_000, usize::MAX);
    world.initialize(1, 0);
    world.host.coordinator.set_limits(1_000, 1);
    // The group's owner has paid for the first state batches.
    let rejected =
        (0..20).position(|offset| is_rejected(world.write((1, 0), -1, (2 * offset, 2 * offset, 2, 1))));
    assert_eq!(rejected, Some(16));
    assert_eq!(world.write((1, 0), -1, (1, 1, 2, 1)), ShareStateResponse::Done);
}

#[test]
fn offset_that_no_share_partition_could_load_is_rejected() {
    let response =
        World::new(10).send(0, Operation::Initialize { state_epoch: 1, start_offset: Offset(i64::MAX) });
    assert!(matches!(response, ShareStateResponse::Rejected(ErrorCode::INVALID_REQUEST, _)), "{response:?}");
}
