use ottla_protocol::messages::no_op_record::NoOpRecord;
use ottla_protocol::messages::producer_ids_record::ProducerIdsRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::record::{BatchBuilder, BatchOptions, BatchView};
use ottla_protocol::time::Timestamp;

use super::*;
use crate::audit::{Action, Author, Receipt, Resource};
use crate::config::AuditedEvents;
use crate::features::MetadataVersion;
use crate::record::{self, MetadataRecord};

/// A metadata log, the audit partition, and a copier between them.
struct Cluster {
    /// The metadata batches, of which a read returns one.
    log: Vec<Vec<u8>>,
    start_offset: Offset,
    end_offset: Offset,
    epoch: LeaderEpoch,
    partition: Vec<Entry>,
    last_batch: Vec<u8>,
    copier: Copier,
    config: AuditConfig,
    now: Now,
}

impl Cluster {
    fn new() -> Self {
        let events = AuditedEvents { has_denials: false, has_failed_logins: false, has_logins: false };
        Self {
            log: Vec::new(),
            start_offset: Offset::ZERO,
            end_offset: Offset::ZERO,
            epoch: LeaderEpoch(1),
            partition: Vec::new(),
            last_batch: Vec::new(),
            copier: Copier::default(),
            config: AuditConfig { is_enabled: true, retention_ms: -1, events },
            now: Now { wall: Timestamp(1), mono: Monotonic(0) },
        }
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for value in record::encode_all(records, MetadataVersion::MINIMUM) {
            builder.append(Timestamp(1), None, Some(&value), &[]).unwrap();
        }
        self.log.push(placed(builder.build(), self.end_offset, self.epoch));
        self.end_offset = self.end_offset.plus(records.len() as i64);
    }

    /// Replaces the metadata log with its first `batch_count` batches.
    fn restore(&mut self, batch_count: usize) {
        self.log.truncate(batch_count);
        self.end_offset = BatchView::first_of(self.log.last().unwrap()).unwrap().header().next_offset();
        self.copier.reset();
    }

    /// Performs one step, and returns it.
    fn step(&mut self) -> Step {
        let step = self.copier.next_step(&self.config, self.now);
        let end = Offset(self.partition.len() as i64);
        match &step {
            Step::Load => self.copier.on_loaded(PartitionEnd::new(end, &self.last_batch), self.now),
            Step::Read(from) => {
                let from = (*from).max(self.start_offset);
                let has_offset =
                    |batch: &&Vec<u8>| BatchView::first_of(batch).unwrap().header().next_offset() > from;
                let read = CommittedMetadata {
                    start_offset: self.start_offset,
                    end_offset: self.end_offset,
                    last_epoch: self.epoch,
                    batches: self.log.iter().find(has_offset).cloned().unwrap_or_default(),
                };
                self.copier.on_read(&read, self.now).unwrap();
            }
            Step::InitProducerId => self.copier.on_producer_id(ProducerId(1), ProducerEpoch(0)),
            Step::Append(append) if append.offset == end => {
                let batch = append.to_batch(self.now.wall, "application/json", |_, _| b"{}".to_vec());
                self.last_batch = placed(batch, end, LeaderEpoch(0));
                self.partition.extend(append.entries.iter().cloned());
                self.copier.on_appended(append, self.now);
            }
            Step::Append(_) => self.copier.reset(),
            Step::Idle | Step::Lagging => {}
        }
        step
    }

    /// Runs the copier until it pauses. Returns the records that it has appended.
    fn copy(&mut self) -> Vec<String> {
        let known_count = self.partition.len();
        assert!(
            (0..100).any(|_| matches!(self.step(), Step::Idle | Step::Lagging)),
            "the copier never pauses"
        );

        let describe = |entry: &Entry| match &entry.event {
            None => "checkpoint".to_owned(),
            Some(event) => event.detail.clone().unwrap_or_else(|| event.resource.name()),
        };
        self.partition[known_count..].iter().map(describe).collect()
    }

    fn copy_after_restart(&mut self) -> Vec<String> {
        self.copier = Copier::default();
        self.copy()
    }
}

/// Sets the fields of a batch that a log assigns.
fn placed(mut batch: Vec<u8>, base_offset: Offset, epoch: LeaderEpoch) -> Vec<u8> {
    batch[..8].copy_from_slice(&base_offset.0.to_be_bytes());
    batch[12..16].copy_from_slice(&epoch.0.to_be_bytes());
    batch
}

fn unaudited() -> MetadataRecord {
    TopicRecord::default().into()
}

fn routine() -> MetadataRecord {
    ProducerIdsRecord::default().into()
}

/// Returns the records of a decision that has one event for each name.
fn audited<T: ToString>(names: &[T]) -> Vec<MetadataRecord> {
    let event = |name: &T| {
        Event::new(1, Author::service("test"), Action::ConfigAlter, Resource::Group(name.to_string()))
    };
    let receipt = Receipt { record_count: 1, events: names.iter().map(event).collect() };
    vec![unaudited(), receipt.to_record(8 << 20).unwrap()]
}

const NOTHING: [&str; 0] = [];

#[test]
fn events_are_copied_once_across_restarts() {
    let mut cluster = Cluster::new();
    cluster.commit(&[audited(&["a", "b"]), vec![routine()], audited(&["c"])].concat());
    cluster.commit(&audited(&NOTHING));
    assert_eq!(cluster.copy(), ["a", "b", "c"]);
    assert_eq!(cluster.copy_after_restart(), NOTHING);

    cluster.commit(&audited(&["d"]));
    assert_eq!(cluster.copy_after_restart(), ["d"]);
    assert_eq!(cluster.copier.copied_offset(), Some(cluster.end_offset));
}

#[test]
fn successor_continues_inside_a_large_receipt() {
    let names: Vec<String> = (0..6000).map(|number| number.to_string()).collect();
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&names));

    while !matches!(cluster.step(), Step::Append(_)) {}
    let copied_count = cluster.partition.len();

    assert!(copied_count < names.len());
    assert_eq!(cluster.copy_after_restart(), names[copied_count..]);
}

#[test]
fn former_copier_fails_its_condition_and_continues_after_its_successor() {
    let mut cluster = Cluster::new();
    cluster.copy();
    let former = std::mem::take(&mut cluster.copier);
    cluster.commit(&audited(&["a"]));
    assert_eq!(cluster.copy(), ["a"]);

    cluster.commit(&audited(&["b"]));
    cluster.copier = former;
    assert_eq!(cluster.copy(), ["b"]);
}

#[test]
fn trimmed_log_is_a_gap_only_beyond_the_position() {
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&["a"]));
    cluster.copy();
    cluster.start_offset = cluster.end_offset;
    assert_eq!(cluster.copy_after_restart(), NOTHING);

    cluster.commit(&audited(&["lost"]));
    cluster.start_offset = cluster.end_offset;
    cluster.commit(&audited(&["b"]));
    assert_eq!(cluster.copy_after_restart(), [GapCause::Trimmed.detail(), "b"]);
}

#[test]
fn checkpoint_prevents_a_gap_for_metadata_without_events() {
    let mut cluster = Cluster::new();
    cluster.commit(&[routine()]);
    assert_eq!(cluster.copy(), NOTHING);

    cluster.now.mono = cluster.now.mono + CHECKPOINT_INTERVAL;
    assert_eq!(cluster.copy(), ["checkpoint"]);

    cluster.start_offset = cluster.end_offset;
    assert_eq!(cluster.copy_after_restart(), NOTHING);
}

#[test]
fn position_is_repeated_before_retention_deletes_it() {
    let mut cluster = Cluster::new();
    cluster.config.retention_ms = 3_600_000;
    cluster.commit(&audited(&["a"]));
    cluster.copy();

    cluster.now.mono = cluster.now.mono + Duration::from_secs(1799);
    assert_eq!(cluster.copy(), NOTHING);
    cluster.now.mono = cluster.now.mono + Duration::from_secs(1);
    assert_eq!(cluster.copy(), ["checkpoint"]);
}

#[test]
fn consecutive_changes_without_receipts_are_one_gap() {
    let mut cluster = Cluster::new();
    cluster.commit(&[vec![unaudited()], audited(&["a"])].concat());
    assert_eq!(cluster.copy(), [GapCause::Unaudited.detail(), "a"]);

    cluster.commit(&[NoOpRecord::default().into()]);
    assert_eq!(cluster.copy(), [GapCause::Unaudited.detail()]);
    cluster.commit(&[unaudited()]);
    assert_eq!(cluster.copy(), NOTHING);
}

#[test]
fn receipt_of_a_newer_version_is_a_gap() {
    let mut cluster = Cluster::new();
    cluster.commit(&[NoOpRecord { ottla_audit_events: vec![1, 0, 0, 0, 0].into() }.into()]);
    assert_eq!(cluster.copy(), [GapCause::Unaudited.detail()]);
}

#[test]
fn gap_waits_while_auditing_is_off_and_survives_a_restart() {
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&["off"]));
    cluster.commit(&[unaudited()]);
    cluster.config.is_enabled = false;
    assert_eq!(cluster.copy(), ["off"]);
    cluster.now.mono = cluster.now.mono + REFRESH_INTERVAL_MAX;
    assert_eq!(cluster.copy(), NOTHING);

    cluster.commit(&audited(&["on"]));
    cluster.config.is_enabled = true;
    assert_eq!(cluster.copy_after_restart(), [GapCause::Unaudited.detail(), "on"]);
}

#[test]
fn lagging_log_is_awaited_and_restored_log_is_a_gap() {
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&["a"]));
    cluster.commit(&audited(&["b"]));
    cluster.copy();

    cluster.restore(1);
    assert_eq!(cluster.copy(), NOTHING);

    // The offsets and the epoch are those of "b".
    cluster.commit(&audited(&["c"]));
    assert_eq!(cluster.copy(), [GapCause::Diverged.detail(), "c"]);
}

#[test]
fn shorter_log_with_a_higher_epoch_is_a_gap() {
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&["a"]));
    cluster.commit(&[routine(), routine()]);
    cluster.commit(&audited(&["b"]));
    cluster.copy();

    cluster.restore(1);
    cluster.epoch = LeaderEpoch(2);
    cluster.commit(&[routine()]);
    assert_eq!(cluster.copy(), [GapCause::Diverged.detail()]);

    cluster.commit(&audited(&["c"]));
    assert_eq!(cluster.copy_after_restart(), ["c"]);
}

#[test]
fn lost_position_is_a_gap_and_repeats_no_event() {
    let mut cluster = Cluster::new();
    cluster.commit(&audited(&["a"]));
    cluster.commit(&audited(&["b"]));
    cluster.copy();

    cluster.last_batch.clear();
    assert_eq!(cluster.copy_after_restart(), [GapCause::PositionLost.detail()]);
    cluster.commit(&audited(&["c"]));
    assert_eq!(cluster.copy(), ["c"]);
}

#[test]
fn new_leader_epoch_reloads_the_position() {
    let mut cluster = Cluster::new();
    cluster.copier.set_leadership(TopicId::default(), LeaderEpoch(1));
    cluster.copy();

    cluster.copier.set_leadership(TopicId::default(), LeaderEpoch(1));
    assert_eq!(cluster.copier.next_step(&cluster.config, cluster.now), Step::Read(Offset::ZERO));
    cluster.copier.set_leadership(TopicId::default(), LeaderEpoch(2));
    assert_eq!(cluster.step(), Step::Load);
}
