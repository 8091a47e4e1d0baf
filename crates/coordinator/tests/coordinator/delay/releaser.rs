//! The order of a releaser's effects, on a log with one record that is due.

use std::time::Duration;

use ottla_coordinator::delay::{
    Assignment, Checkpoint, Conditions, Effect, Inheritance, Input, LogRange, RecordCopy, Releaser, Settings,
    StoredOffset, Target,
};
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::queue_headers::{DELAY_FORWARDED, DELAY_ORIGIN};
use ottla_protocol::record::{BatchBuilder, BatchOptions, RecordHeader};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicPartition};

use super::{SETTINGS, TOPIC_ID, large_batch, reader};

struct Host {
    releaser: Releaser,
    range: LogRange,
    /// The batches of the delay topic, and the response to a read of the target.
    log: Vec<u8>,
    target: Result<PartitionData, String>,
    /// The values that were written to the target.
    released: Vec<u8>,
    last_copy: Option<RecordCopy>,
    stored: Option<StoredOffset>,
    /// The response to a commit. The transaction is committed in either case.
    commit_result: Result<(), String>,
    is_quota_exceeded: bool,
}

impl Host {
    fn new() -> Self {
        Self::of("later", SETTINGS)
    }

    fn of(topic: &str, settings: Settings) -> Self {
        let assignment = Assignment {
            id: PartitionId { topic_id: TOPIC_ID, partition: 3 },
            name: TopicPartition::new(topic, 3),
            leader_epoch: LeaderEpoch(1),
            target: "jobs".into(),
            user: None,
            retention: Duration::from_secs(60),
        };
        Self {
            releaser: Releaser::new(assignment, settings),
            range: LogRange { start: Offset(0), stable_end: Offset(1) },
            log: large_batch(1, 0),
            target: Err("offline".to_owned()),
            released: Vec::new(),
            last_copy: None,
            stored: None,
            commit_result: Ok(()),
            is_quota_exceeded: false,
        }
    }

    /// Performs all effects at `second`, and returns their names.
    fn run(&mut self, second: u64) -> String {
        let now = Now { wall: Timestamp(0), mono: Monotonic(0) + Duration::from_secs(second) };
        let mut names = Vec::new();
        loop {
            let conditions = Conditions {
                mono: now.mono,
                wall: now.wall.into(),
                range: Some(self.range),
                is_quota_exceeded: self.is_quota_exceeded,
            };
            let Some(effect) = self.releaser.poll_effect(&conditions) else { return names.join(" ") };
            names.push(self.perform(effect, now));
        }
    }

    fn perform(&mut self, effect: Effect, now: Now) -> &'static str {
        let (name, input) = match effect {
            Effect::OpenLog => ("open", Input::Opened(Ok(()))),
            Effect::Fence(_) => ("fence", Input::Fenced(Ok(()))),
            Effect::Load => ("load", Input::Loaded(Ok(self.stored.clone()))),
            Effect::Locate(_) => panic!("the batch has no leader epoch"),
            Effect::Read { .. } => {
                let data = PartitionData { records: Some(self.log.clone().into()), ..Default::default() };
                self.releaser.on_read(&data, &reader(), now);
                return "read";
            }
            Effect::SearchTarget { .. } => ("search", Input::Searched(Some(Offset(0)))),
            Effect::ReadTarget { .. } => match &self.target {
                Ok(data) => {
                    self.releaser.on_read(data, &reader(), now);
                    return "target";
                }
                Err(error) => ("target", Input::ReadFailed(error.clone())),
            },
            Effect::Commit(transaction) => {
                for (_, copy) in &transaction.writes[1].copies {
                    self.released.extend_from_slice(copy.value.as_deref().unwrap());
                    self.last_copy = Some(copy.clone());
                }
                self.stored = Some(transaction.offset);
                ("commit", Input::Committed(self.commit_result.clone()))
            }
            Effect::Delete(before) => {
                self.range.start = before;
                ("delete", Input::Deleted)
            }
        };
        self.releaser.handle(input, now);
        name
    }
}

#[test]
fn record_waits_for_the_quota_and_is_deleted_a_retention_after_its_commit() {
    let mut host = Host { is_quota_exceeded: true, ..Host::new() };
    assert_eq!(host.run(0), "open fence load read");
    assert!(host.releaser.status().is_throttled);

    host.is_quota_exceeded = false;
    assert_eq!([100, 159, 160, 999].map(|second| host.run(second)), ["commit", "", "delete", ""]);
}

#[test]
fn commit_without_a_response_counts_only_once_its_checkpoint_is_loaded() {
    let mut host = Host { commit_result: Err("timeout".to_owned()), ..Host::new() };
    assert_eq!(host.run(0), "open fence load read commit");

    // The first transaction was aborted, and the second is committed.
    host.stored = None;
    assert_eq!(host.run(100), "open fence load read commit");
    assert_eq!([200, 260].map(|second| host.run(second)), ["open fence load", "delete"]);
    assert_eq!(host.releaser.status().failure, None);
}

#[test]
fn unreadable_checkpoint_allows_no_release_and_no_deletion() {
    let reset =
        StoredOffset { offset: Offset(1), leader_epoch: LeaderEpoch::UNKNOWN, metadata: String::new() };
    let mut host = Host { stored: Some(reset), ..Host::new() };
    assert_eq!([0, 100].map(|second| host.run(second)), ["open fence load"; 2]);
    assert!(host.releaser.status().has_unreadable_checkpoint);
}

fn promoted() -> Host {
    inheriting(Inheritance { end: Offset(i64::MAX), is_target_shared: false })
}

fn inheriting(inheritance: Inheritance) -> Host {
    let mut checkpoint = Checkpoint::default();
    checkpoint.inherit(inheritance);
    Host { stored: Some(checkpoint.to_stored(TOPIC_ID)), ..Host::new() }
}

/// Returns a batch of values, each with its header `origin_name` unless that is empty.
fn batch(origin_name: &str, records: &[(&str, &str)]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (value, origin) in records {
        let header = RecordHeader { key: origin_name.as_bytes(), value: Some(origin.as_bytes()) };
        let headers = (!origin.is_empty()).then_some(header);
        builder.append(Timestamp(0), None, Some(value.as_bytes()), headers.as_slice()).unwrap();
    }
    builder.build()
}

#[test]
fn promoted_copy_repeats_no_copy_of_its_source_and_ignores_forged_origins() {
    let mut host = promoted();
    host.log = batch(DELAY_FORWARDED, &[("a", ""), ("b", ""), ("c", ""), ("d", ""), ("d", "3:3")]);
    host.range.stable_end = Offset(5);
    let target = batch(DELAY_ORIGIN, &[("a", "2:0"), ("b", "3:1"), ("forged", "3:2")]);
    host.target =
        Ok(PartitionData { records: Some(target.into()), last_stable_offset: 3, ..Default::default() });

    assert_eq!(host.run(0), "open fence load read search target read commit");
    assert_eq!(host.released, b"acd");
    assert!(host.stored.unwrap().metadata.ends_with(';'), "the next leader needs no survey");
}

#[test]
fn unreadable_target_delays_a_promoted_copy_only_for_a_while() {
    let mut host = promoted();
    assert_eq!(host.run(0), "open fence load read search target");
    assert_eq!([29, 30, 31].map(|second| host.run(second)), ["target", "target", "read commit"]);
}

/// Returns a target to which the delay topic `topic` has released its record.
fn released_by(topic: &str, target: Target) -> PartitionData {
    let mut source = Host::of(topic, Settings { target, ..SETTINGS });
    source.run(0);
    let copy = source.last_copy.unwrap();
    assert_eq!(copy.headers.last().unwrap().0, DELAY_ORIGIN);

    let headers: Vec<_> = copy
        .headers
        .iter()
        .map(|(name, value)| RecordHeader { key: name.as_bytes(), value: value.as_deref() })
        .collect();
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(Timestamp(0), copy.key.as_deref(), copy.value.as_deref(), headers.as_slice()).unwrap();
    PartitionData { records: Some(builder.build().into()), last_stable_offset: 1, ..Default::default() }
}

#[test]
fn equal_record_in_a_shared_target_counts_only_with_the_tag_of_its_delay_topic() {
    for (topic, is_tagged, is_target_shared, released_count) in [
        ("later", true, true, 0),
        ("later", true, false, 0),
        ("other", true, true, 1),
        ("other", true, false, 1),
        ("other", false, true, 1),
    ] {
        let mut host = inheriting(Inheritance { end: Offset(1), is_target_shared });
        host.target = Ok(released_by(topic, Target { is_shared: is_tagged, ..SETTINGS.target }));
        host.run(0);
        assert_eq!(host.released.len(), released_count, "{topic} {is_tagged} {is_target_shared}");
    }
}
