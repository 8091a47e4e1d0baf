//! The scheduler of a delay topic, on a log in memory.

mod releaser;

use std::collections::BTreeMap;

use ottla_coordinator::delay::{
    Blocker, Checkpoint, RecordCopy, Scheduler, Settings, StoredOffset, Stranded, Target, UnreadableBatch,
    UnreadableCheckpoint,
};
use ottla_protocol::budget::Budget;
use ottla_protocol::key_hash::partition_for_key;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::queue_headers::{
    DELAY_ORIGIN, DELAYED_BATCH_SIZE_MAX, DELAYED_SIZE_MAX, DELIVER_AT, EXPECTED_OFFSET,
};
use ottla_protocol::record::reader::{HEADER_COUNT_MAX, RecordReader};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression, RecordHeader};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId, Uuid};
use proptest::prelude::*;

const TOPIC_ID: TopicId = TopicId(Uuid([1; 16]));
const WEEK: i64 = 604_800_000;
const SETTINGS: Settings = Settings {
    partition: 3,
    default_ms: 0,
    batch_size_max: 10_000,
    target: Target {
        partition_count: 4,
        has_same_partitions: true,
        unavailable: Vec::new(),
        batch_size_max: 10_000,
        needs_keys: false,
        is_shared: false,
        takes_codec: true,
    },
    cache_size_max: 20_000,
    block_size: 2_000,
    slack_size: 10_000,
    forward_after_ms: 10_000,
};

fn reader() -> RecordReader {
    RecordReader::standalone(DELAYED_BATCH_SIZE_MAX)
}

/// Returns a compressed batch of one record at offset 0.
fn large_batch(value_size: usize, header_count: usize) -> Vec<u8> {
    let mut builder =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..Default::default() });
    let headers = vec![RecordHeader { key: b"", value: None }; header_count];
    builder.append(Timestamp(0), None, Some(&vec![0; value_size]), &headers).unwrap();
    builder.build()
}

struct World {
    settings: Settings,
    /// The batches, by their last offset.
    log: BTreeMap<i64, Vec<u8>>,
    end: i64,
    checkpoint: Checkpoint,
    scheduler: Scheduler,
    /// The released records, each with the time of its release.
    released: Vec<(i64, RecordCopy)>,
    /// The partition of the target of each released record.
    partitions: Vec<i32>,
    /// The key of the next records.
    key: Option<&'static [u8]>,
    /// Number of batches in a response, and of all that were read.
    fetch_length: usize,
    read_count: usize,
    now: i64,
}

impl World {
    fn new(settings: Settings) -> Self {
        let scheduler = Scheduler::new(Checkpoint::default(), Offset(0), Offset(i64::MAX), settings.clone());
        let (log, checkpoint, released) = Default::default();
        Self {
            settings,
            log,
            end: 0,
            checkpoint,
            scheduler,
            released,
            partitions: Vec::new(),
            key: None,
            fetch_length: 10,
            read_count: 0,
            now: 0,
        }
    }

    fn append(&mut self, value: &[u8], headers: &[(&str, &[u8])]) {
        let options = BatchOptions {
            base_offset: Offset(self.end),
            leader_epoch: LeaderEpoch(1),
            ..Default::default()
        };
        let mut builder = BatchBuilder::new(options);
        let headers: Vec<_> =
            headers.iter().map(|it| RecordHeader { key: it.0.as_bytes(), value: Some(it.1) }).collect();
        builder.append(Timestamp(self.now), self.key, Some(value), &headers).unwrap();
        self.log.insert(self.end, builder.build());
        self.end += 1;
    }

    fn send(&mut self, value: impl std::fmt::Display, due: i64) {
        self.append(format!("{value}").as_bytes(), &[(DELIVER_AT, due.to_string().as_bytes())]);
    }

    fn restart(&mut self) {
        let Checkpoint { start, leader_epoch, .. } = self.checkpoint;
        let stored =
            Checkpoint::parse(TOPIC_ID, start, leader_epoch, &self.checkpoint.metadata(TOPIC_ID)).unwrap();
        self.scheduler = Scheduler::new(stored, start, Offset(self.end), self.settings.clone());
    }

    fn read(&mut self) -> bool {
        self.scheduler.set_stable_end(Offset(self.end));
        let Some(offset) = self.scheduler.next_read(Timestamp(self.now)) else { return false };
        let batches: Vec<_> =
            self.log.range(offset.0..).take(self.fetch_length).map(|it| &it.1[..]).collect();
        self.read_count += batches.len();
        let data = PartitionData { records: Some(batches.concat().into()), ..Default::default() };
        assert_eq!(self.scheduler.on_read(offset, &data, &reader(), Timestamp(self.now)), Ok(true));
        true
    }

    fn release(&mut self) -> bool {
        let Some(release) = self.scheduler.take_release(Timestamp(self.now).into()) else { return false };
        self.partitions.extend(release.due.iter().map(|(partition, _)| *partition));
        self.released.extend(release.due.into_iter().map(|(_, copy)| (self.now, copy)));
        for copy in release.forwarded {
            let headers: Vec<_> = copy.headers.iter().map(|it| (&*it.0, it.1.as_deref().unwrap())).collect();
            self.append(&copy.value.unwrap(), &headers);
        }
        self.log = self.log.split_off(&release.checkpoint.start.0);
        self.checkpoint = release.checkpoint;
        true
    }

    /// Runs at the time `now` until the scheduler is idle.
    fn run(&mut self, now: i64) {
        self.now = now;
        assert!((0..100_000).any(|_| !(self.read() | self.release())), "the scheduler does not come to rest");
    }

    fn values(&self) -> Vec<(i64, &str)> {
        self.released
            .iter()
            .map(|(at, copy)| (*at, std::str::from_utf8(copy.value.as_deref().unwrap()).unwrap()))
            .collect()
    }
}

#[test]
fn copy_has_its_origin_and_only_the_headers_that_are_data() {
    let mut world = World::new(SETTINGS);
    world.append(
        b"a",
        &[("trace", b"7"), (DELIVER_AT, b"5"), (DELAY_ORIGIN, b"9:9"), (EXPECTED_OFFSET, b"1")],
    );
    world.run(4);
    assert_eq!(world.values(), []);
    world.run(5);
    let headers =
        [("trace", "7"), (DELAY_ORIGIN, "3:0")].map(|(name, value)| (name.to_owned(), Some(value.into())));
    assert_eq!(
        world.released,
        [(5, RecordCopy { due: Timestamp(5), key: None, value: Some("a".into()), headers: headers.into() })]
    );
}

#[test]
fn distant_record_neither_keeps_later_ones_in_the_log_nor_slows_a_new_leader() {
    let mut world = World::new(SETTINGS);
    world.send("distant", WEEK);
    for now in 0..5_000 {
        world.send(now, now + 5);
        world.run(now);
    }
    assert!(world.log.len() < 150, "{} records are stored", world.log.len());
    world.read_count = 0;
    world.restart();
    world.run(6_000);
    assert!(world.read_count < 200, "{} records were read", world.read_count);
    world.run(WEEK);
    assert_eq!((world.released.len(), world.values()[5_000]), (5_001, (WEEK, "distant")));
    assert_eq!(world.released[5_000].1.headers, [(DELAY_ORIGIN.to_owned(), Some("3:0".into()))]);
}

#[test]
fn stranded_record_stays_in_the_log_while_the_others_are_released_once() {
    for (value_size, header_count) in
        [(0, HEADER_COUNT_MAX + 1), (DELAYED_SIZE_MAX + 1, 0), (DELAYED_BATCH_SIZE_MAX, 0)]
    {
        let mut world = World::new(SETTINGS);
        world.log.insert(0, large_batch(value_size, header_count));
        world.end = 1;

        // Without the stranded record, the distant one would be copied forward.
        world.send("distant", WEEK);
        for now in 0..200 {
            world.send(now, now);
            world.run(now);
        }
        assert_eq!(world.released.len(), 200);

        world.restart();
        world.run(WEEK);
        assert_eq!(world.values()[200..], [(WEEK, "distant")]);
        assert_eq!(world.checkpoint.start, Offset(0));
        let stranded = Stranded { first: Offset(0), end: Offset(1), count: 1 };
        assert_eq!(world.scheduler.backlog().stranded, Some(stranded));
    }
}

#[test]
fn shortage_of_memory_strands_no_record() {
    let mut scheduler = World::new(SETTINGS).scheduler;
    let data = PartitionData { records: Some(large_batch(5_000, 0).into()), ..Default::default() };
    let small = RecordReader::new(Budget::default(), 1_000, DELAYED_BATCH_SIZE_MAX);

    let in_use = small.reserve(1_000).unwrap();
    assert_eq!(scheduler.on_read(Offset(0), &data, &small, Timestamp(0)), Ok(false));

    drop(in_use);
    assert_eq!(
        scheduler.on_read(Offset(0), &data, &small, Timestamp(0)),
        Err(UnreadableBatch::NoMemory(Offset(0)))
    );
}

#[test]
fn changed_default_applies_only_to_new_records() {
    let mut world = World::new(Settings { default_ms: 100, ..SETTINGS });
    world.append(b"old", &[]);
    world.run(50);
    world.settings.default_ms = 10;
    world.restart();
    world.append(b"new", &[]);
    [59, 60, 99, 100].into_iter().for_each(|now| world.run(now));
    assert_eq!(world.values(), [(60, "new"), (100, "old")]);
}

#[test]
fn clock_that_was_ahead_makes_no_later_record_early() {
    let mut world = World::new(SETTINGS);
    world.send("distant", WEEK);
    world.send("old", 900);
    world.run(1_000);
    world.send("new", 20);
    world.send("overdue", 5);
    world.run(10);
    world.restart();
    [19, 20, 2_000].into_iter().for_each(|now| world.run(now));
    assert_eq!(world.values(), [(1_000, "old"), (10, "overdue"), (20, "new")]);
}

#[test]
fn scan_continues_after_an_empty_response() {
    let mut world = World::new(Settings { block_size: 1, ..SETTINGS });
    world.send("distant", WEEK);
    world.run(0);
    world.send("next", 1);
    assert_eq!(
        world.scheduler.on_read(Offset(1), &PartitionData::default(), &reader(), Timestamp(0)),
        Ok(false)
    );
    world.run(1);
    assert_eq!(world.values(), [(1, "next")]);
}

#[test]
fn record_that_the_target_would_reject_waits_without_blocking_others() {
    let mut world =
        World::new(Settings { target: Target { batch_size_max: 1_000, ..SETTINGS.target }, ..SETTINGS });
    world.send("x".repeat(2_000), 1);
    world.send("small", 2);
    world.run(2);
    assert_eq!(world.values(), [(2, "small")]);
    world.scheduler.set_settings(SETTINGS, Timestamp(2));
    world.run(20_000);
    assert_eq!(world.values()[1].1.len(), 2_000);
}

#[test]
fn refused_record_is_appended_ever_more_rarely_also_across_restarts() {
    let target = Target { needs_keys: true, ..SETTINGS.target };
    let mut world = World::new(Settings { target, ..SETTINGS });
    world.send("no key", 0);

    let mut append_seconds = Vec::new();
    for second in (0..8_000).step_by(5) {
        let end = world.end;
        world.run(second * 1_000);
        if world.end > end {
            append_seconds.push(second);
        }
        assert!(world.scheduler.backlog().has_refused_records);
        world.restart();
    }
    assert_eq!(append_seconds, [0, 10, 30, 70, 150, 310, 630, 1_270, 2_550, 5_110, 7_670]);

    world.scheduler.set_settings(SETTINGS, Timestamp(world.now));
    world.run(WEEK);
    assert_eq!(world.values(), [(WEEK, "no key")]);
    assert_eq!(world.released[0].1.headers, [(DELAY_ORIGIN.to_owned(), Some("3:0".into()))]);
    assert!(!world.scheduler.backlog().has_refused_records);
}

#[test]
fn new_records_at_the_offsets_of_lost_ones_are_released() {
    let mut world = World::new(SETTINGS);
    (0..3).for_each(|value| world.send(value, 10));
    world.run(10);
    world.end = 1;
    world.scheduler = Scheduler::new(world.checkpoint.clone(), Offset(0), Offset(1), SETTINGS);
    world.send("new", 5);
    world.run(11);
    assert_eq!(world.values()[3..], [(11, "new")]);
}

#[test]
fn only_a_missing_checkpoint_or_that_of_a_deleted_topic_is_the_default() {
    let stored = |offset, metadata: &str| StoredOffset {
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(1),
        metadata: metadata.replace("ID", &TOPIC_ID.to_string()),
    };
    let valid = stored(7, "delay1 ID 7 9 100 8 0 30; 8 200 7");
    assert_eq!(Checkpoint::load(TOPIC_ID, Some(&valid)).unwrap().to_stored(TOPIC_ID), valid);
    assert_eq!(Checkpoint::load(TopicId::ZERO, Some(&valid)), Ok(Checkpoint::default()));
    assert_eq!(Checkpoint::load(TOPIC_ID, None), Ok(Checkpoint::default()));

    for unreadable in [
        stored(7, ""),
        stored(8, "delay1 ID 7 9 100 8;"),
        stored(7, "delay2 ID 7 9 100 8;"),
        stored(7, "delay1 ID 7 9 100 8 0;"),
        stored(7, "delay1 ID 7 9 100 8; 8 200"),
    ] {
        assert_eq!(
            Checkpoint::load(TOPIC_ID, Some(&unreadable)),
            Err(UnreadableCheckpoint),
            "{unreadable:?}"
        );
    }
}

/// Returns the settings for a target with another number of partitions than the delay topic.
fn with_unavailable(unavailable: Vec<i32>) -> Settings {
    Settings { target: Target { has_same_partitions: false, unavailable, ..SETTINGS.target }, ..SETTINGS }
}

#[test]
fn records_without_a_key_spread_over_the_available_partitions() {
    let mut world = World::new(with_unavailable(vec![1]));
    for now in 0..6 {
        world.send(now, now);
        world.run(now);
    }
    assert_eq!(world.partitions, [3, 0, 2, 3, 0, 2]);
}

#[test]
fn records_of_a_key_wait_in_order_for_their_unavailable_partition() {
    let partition = partition_for_key(b"key", 4);
    let mut world = World::new(with_unavailable(vec![partition]));
    world.send("no key", 5);
    world.key = Some(b"key");
    world.send("second", 6);
    world.run(10);
    world.send("first", 1);
    world.run(11);
    assert_eq!(world.scheduler.blocker(Timestamp(11)), Some(Blocker::Unavailable(partition)));

    world.scheduler.set_settings(with_unavailable(Vec::new()), Timestamp(12));
    world.run(12);
    assert_eq!(world.values(), [(10, "no key"), (12, "first"), (12, "second")]);
    assert_eq!(world.partitions[1..], [partition; 2]);
}

#[test]
fn pending_record_keeps_its_partition_if_both_topics_grow() {
    let mut world = World::new(SETTINGS);
    world.key = Some(b"key");
    world.send("pending", 5);
    world.run(0);

    let target = Target { partition_count: 100, ..SETTINGS.target };
    world.scheduler.set_settings(Settings { target, ..SETTINGS }, Timestamp(0));
    world.run(5);
    assert_eq!(world.partitions, [SETTINGS.partition]);
}

#[test]
fn large_batch_and_large_record_stay_within_the_budget() {
    let target = Target { batch_size_max: 3 * SETTINGS.cache_size_max, ..SETTINGS.target };
    let mut world = World::new(Settings { target, ..SETTINGS });
    world.send("x".repeat(2 * SETTINGS.cache_size_max), WEEK);
    world.send("passing", 50);
    world.run(50);
    assert_eq!(world.scheduler.size(), 0);
    let mut builder = BatchBuilder::new(BatchOptions { base_offset: Offset(2), ..Default::default() });
    (0..1_000).for_each(|_| builder.append(Timestamp(1), None, Some(b"overdue"), &[]).map(drop).unwrap());
    world.end += 1_000;
    world.log.insert(world.end - 1, builder.build());
    while world.read() | world.release() {
        world.read();
        assert!(world.scheduler.size() <= 2 * SETTINGS.block_size, "{}", world.scheduler.size());
    }
    world.run(WEEK);
    assert_eq!(world.released.len(), 1_002);
}

proptest! {
    #[test]
    fn every_record_is_released_once_and_never_early(
        steps in prop::collection::vec((0..13_u8, -50..400_i64), 0..400),
        cache_size_max in prop::sample::select(&[1, 700, 5_000, 100_000][..]),
        block_size in prop::sample::select(&[1, 600, 5_000][..]),
    ) {
        let settings = Settings { cache_size_max, block_size, slack_size: 0, forward_after_ms: 20, ..SETTINGS };
        let mut world = World::new(settings.clone());
        let mut dues = Vec::new();
        world.now = 100;
        for (kind, number) in steps {
            match kind {
                0..4 => {
                    dues.push(world.now + number / [1, 30][usize::from(kind % 2)]);
                    world.send(dues.len() - 1, dues[dues.len() - 1]);
                }
                4..7 => drop(world.read()),
                7 | 8 => drop(world.release()),
                // The clock of a new leader may be behind.
                9 => world.now = (world.now + number / 10).max(100),
                10 => world.fetch_length = 1 + number.unsigned_abs() as usize % 20,
                11 => {
                    world.settings.target.needs_keys = number < 50;
                    world.settings.target.unavailable = if number > 300 { vec![3] } else { Vec::new() };
                    world.scheduler.set_settings(world.settings.clone(), Timestamp(world.now));
                }
                _ if number < 50 => world.restart(),
                _ => world.run(world.now),
            }
        }
        world.scheduler.set_settings(settings, Timestamp(world.now));
        world.run(100_000);
        let mut released: Vec<(usize, i64)> = world.values().iter().map(|(at, it)| (it.parse().unwrap(), *at)).collect();
        released.sort_unstable();
        prop_assert_eq!(released.iter().map(|it| it.0).collect::<Vec<_>>(), (0..dues.len()).collect::<Vec<_>>());
        prop_assert!(released.iter().all(|(index, at)| *at >= dues[*index]));
        prop_assert_eq!(world.scheduler.backlog().count, 0);
    }
}
