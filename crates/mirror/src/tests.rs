//! The fetcher against sources that no real broker would be. The simulator tests it with real ones.

mod cleanup;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::mirrors::{MirrorState, SourceId};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::{
    describe_configs_response as configs, fetch_response as fetch, list_offsets_response as list,
    metadata_response as metadata, offset_commit_response as commit, offset_fetch_response as load,
    offset_for_leader_epoch_response as epochs,
};
use ottla_protocol::mirror::{MirrorAction, MirrorPosition};
use ottla_protocol::record::builder::{BatchBuilder, BatchOptions};
use ottla_protocol::record::control::producer_reset_batch;
use ottla_protocol::record::header::{MAGIC_OFFSET, RECORD_BATCH_OVERHEAD};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::record::{BatchHeader, BatchMut, batches};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};

use crate::compare::compare;
use crate::state::{self, FailureKind, PartitionState, Version};
use crate::{Assignment, Call, Fetcher, Operation, Reply, Settings, ShardError};

const TOPIC_ID: TopicId = TopicId(Uuid([1; 16]));
const LOCAL_EPOCH: LeaderEpoch = LeaderEpoch(9);
const TICK: Duration = Duration::from_millis(50);

/// Returns a batch of two records at `offset`, in the source's epoch 3.
fn batch(offset: i64, value: &[u8]) -> Vec<u8> {
    let options =
        BatchOptions { base_offset: Offset(offset), leader_epoch: LeaderEpoch(3), ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    (0..2).for_each(|_| builder.append(Timestamp(1), Some(b"key"), Some(value), &[]).unwrap());
    builder.build()
}

fn log(offsets: &[i64]) -> Vec<u8> {
    offsets.iter().flat_map(|offset| batch(*offset, b"value")).collect()
}

fn last_header(log: &[u8]) -> Option<BatchHeader> {
    batches(log).map_while(Result::ok).last().map(|batch| *batch.header())
}

fn end_of(log: &[u8]) -> i64 {
    last_header(log).map_or(0, |header| header.next_offset().0)
}

/// Responds to a fetch with two batches of `log`, or at its end with `tail`.
fn read(log: &[u8], tail: &[u8], request: &FetchRequest) -> fetch::FetchResponse {
    let offset = Offset(request.topics[0].partitions[0].fetch_offset);
    let high_watermark = end_of(log);
    let found = batches(log).flatten().filter(|batch| batch.header().last_offset() >= offset);
    let mut records: Vec<u8> = found.take(2).flat_map(|batch| batch.bytes().to_vec()).collect();
    if offset.0 >= high_watermark {
        records.extend(tail);
    }

    let data = fetch::PartitionData { high_watermark, records: Some(records.into()), ..Default::default() };
    let topic =
        fetch::FetchableTopicResponse { topic_id: TOPIC_ID.0, partitions: vec![data], ..Default::default() };
    fetch::FetchResponse { responses: vec![topic], ..Default::default() }
}

/// A fetcher of one partition, its source and its log.
struct Host {
    fetcher: Fetcher,
    assignment: Assignment,
    now: Now,
    source_id: SourceId,
    source_start: i64,
    source: Vec<u8>,
    /// `true` if the source's high watermark is below the start of its leader's epoch.
    has_stale_high_watermark: bool,
    /// Bytes that the source returns after its log.
    tail: Vec<u8>,
    copy: Vec<u8>,
    first_open_offset: Option<Offset>,
    /// `true` if no local segment has the last batch of the copy.
    is_only_remote: bool,
    /// Number of segments that each append begins.
    roll_count: usize,
    source_configs: BTreeMap<&'static str, &'static str>,
    /// The source's error for DescribeConfigs.
    configs_error: ErrorCode,
    /// The metadata of the partition's offset in the mirror's group.
    stored_state: Option<String>,
    /// The leader epoch and the offset that a load returns with `stored_state`.
    stored_version: (i32, i64),
    /// The leader epoch and the offset of each save, in the order of sending.
    saved_versions: Vec<(i32, i64)>,
    cleanup_allowed_until: Monotonic,
}

impl Host {
    /// Returns a host that has copied the offsets 0 to 3.
    fn caught_up() -> Self {
        Self::with_copy_of(log(&[0, 2]))
    }

    fn with_copy_of(source: Vec<u8>) -> Self {
        let source_id = SourceId { cluster_id: "source".to_owned(), topic_id: TOPIC_ID };
        let assignment = Assignment {
            id: PartitionId { topic_id: TOPIC_ID, partition: 0 },
            leader_epoch: LOCAL_EPOCH,
            topic: "orders".into(),
            source: Arc::new(source_id.clone()),
            state: MirrorState::Mirroring,
            attempt: 0,
            skips_gap: false,
            is_delay_topic: false,
            is_leader: true,
            cleanup: TopicConfig::default().cleanup_rules(),
            overrides: Arc::default(),
        };
        let fetcher = Fetcher::new("prod");
        let now = Now { wall: Timestamp(1 << 40), mono: Monotonic(1 << 40) };
        let tail = Vec::new();
        let copy = Vec::new();
        let mut host = Self {
            fetcher,
            assignment,
            now,
            source_id,
            source_start: 0,
            source,
            has_stale_high_watermark: false,
            tail,
            copy,
            first_open_offset: None,
            is_only_remote: false,
            roll_count: 0,
            source_configs: [("cleanup.policy", "delete"), ("retention.ms", "604800000")].into(),
            configs_error: ErrorCode::NONE,
            stored_state: None,
            stored_version: (LOCAL_EPOCH.0, 0),
            saved_versions: Vec::new(),
            cleanup_allowed_until: Monotonic(0),
        };
        host.reassign(|_| {});
        assert_eq!(host.run(), (end_of(&host.source), None));
        host
    }

    fn reassign(&mut self, change: impl FnOnce(&mut Assignment)) {
        change(&mut self.assignment);
        self.fetcher.assign(vec![self.assignment.clone()]);
    }

    fn advance(&mut self, time: Duration) {
        self.now =
            Now { wall: Timestamp(self.now.wall.0 + time.as_millis() as i64), mono: self.now.mono + time };
    }

    /// Runs for five seconds after a reconnection. Returns the copy's end, and its failure.
    fn run(&mut self) -> (i64, Option<FailureKind>) {
        self.fetcher.start_over();
        for _ in 0..100 {
            self.tick();
        }
        let status = self.fetcher.statuses(self.now).next();
        (end_of(&self.copy), status.and_then(|status| status.failure).map(|failure| failure.kind))
    }

    fn tick(&mut self) {
        let calls: Vec<_> = std::iter::from_fn(|| self.fetcher.poll_call(self.now)).collect();
        self.advance(TICK);
        for (ticket, call) in calls {
            let reply = self.reply(call);
            self.fetcher.on_result(ticket, Ok(reply), self.now);
        }
    }

    fn reply(&mut self, call: Call) -> Reply {
        let name = "orders".to_owned();
        let topic_id = TOPIC_ID.0;
        let end = end_of(&self.source);
        match call {
            Call::Load(_) => {
                let (committed_leader_epoch, committed_offset) =
                    if self.stored_state.is_some() { self.stored_version } else { (-1, -1) };
                let partitions = vec![load::OffsetFetchResponsePartitions {
                    committed_offset,
                    committed_leader_epoch,
                    metadata: self.stored_state.clone(),
                    ..Default::default()
                }];
                let topics =
                    vec![load::OffsetFetchResponseTopics { topic_id, partitions, ..Default::default() }];
                let groups = vec![load::OffsetFetchResponseGroup { topics, ..Default::default() }];
                Reply::Load(load::OffsetFetchResponse { groups, ..Default::default() })
            }
            Call::Save(request) => {
                let entry = &request.topics[0].partitions[0];
                self.stored_state.clone_from(&entry.committed_metadata);
                self.saved_versions.push((entry.committed_leader_epoch, entry.committed_offset));
                let topics = vec![commit::OffsetCommitResponseTopic {
                    name,
                    topic_id,
                    partitions: vec![Default::default()],
                }];
                Reply::Save(commit::OffsetCommitResponse { topics, ..Default::default() })
            }
            Call::Shard(operations) => {
                Reply::Shard(operations.into_iter().map(|it| self.apply(it)).collect())
            }
            Call::Metadata(request) => {
                assert!(!request.allow_auto_topic_creation, "the source must not be written to");
                let partitions =
                    vec![metadata::MetadataResponsePartition { leader_epoch: 3, ..Default::default() }];
                let name = Some(name);
                let topic_id = self.source_id.topic_id.0;
                Reply::Metadata(metadata::MetadataResponse {
                    cluster_id: Some(self.source_id.cluster_id.clone()),
                    brokers: vec![Default::default()],
                    topics: vec![metadata::MetadataResponseTopic {
                        name,
                        topic_id,
                        partitions,
                        ..Default::default()
                    }],
                    ..Default::default()
                })
            }
            Call::EpochEnds(_, request) => {
                let leader_epoch = request.topics[0].partitions[0].leader_epoch.min(3);
                let end_offset = if leader_epoch == 3 { end } else { 0 };
                let partitions =
                    vec![epochs::EpochEndOffset { leader_epoch, end_offset, ..Default::default() }];
                let topics = vec![epochs::OffsetForLeaderTopicResult { topic: name, partitions }];
                Reply::EpochEnds(epochs::OffsetForLeaderEpochResponse { topics, ..Default::default() })
            }
            Call::Offsets(_, request) => {
                let found = self.list_offset(request.topics[0].partitions[0].timestamp);
                let topics = vec![list::ListOffsetsTopicResponse { name, partitions: vec![found] }];
                Reply::Offsets(list::ListOffsetsResponse { topics, ..Default::default() })
            }
            Call::Fetch { request, .. } => Reply::Fetch(read(&self.source, &self.tail, &request)),
            Call::Configs(_) => Reply::Configs(self.describe_configs()),
            Call::Audit(mut audit) => {
                // Each step first exceeds a quota.
                let throttled = fetch::FetchResponse { throttle_time_ms: 1, ..Default::default() };
                audit.on_response(&throttled, &RecordReader::standalone(1 << 20)).unwrap();

                let step = audit.request();
                let log = if step.stream.is_some() { &self.source } else { &self.copy };
                audit
                    .on_response(&read(log, &[], &step.request), &RecordReader::standalone(1 << 20))
                    .unwrap();
                Reply::Audit(audit)
            }
        }
    }

    fn list_offset(&self, timestamp: i64) -> list::ListOffsetsPartitionResponse {
        let (error, offset) = match timestamp {
            -2 => (ErrorCode::NONE, self.source_start),
            _ if self.has_stale_high_watermark => (ErrorCode::OFFSET_NOT_AVAILABLE, -1),
            _ => (ErrorCode::NONE, end_of(&self.source)),
        };
        list::ListOffsetsPartitionResponse { error_code: error.0, offset, ..Default::default() }
    }

    fn describe_configs(&self) -> configs::DescribeConfigsResponse {
        let entries = self.source_configs.iter().map(|(key, value)| configs::DescribeConfigsResourceResult {
            name: (*key).to_owned(),
            value: Some((*value).to_owned()),
            ..Default::default()
        });
        let result = configs::DescribeConfigsResult {
            resource_name: "orders".to_owned(),
            error_code: self.configs_error.0,
            configs: entries.collect(),
            ..Default::default()
        };
        configs::DescribeConfigsResponse { results: vec![result], ..Default::default() }
    }

    fn apply(&mut self, operation: Operation) -> Result<MirrorPosition, ShardError> {
        let has_last_batch = !self.is_only_remote || operation.remote_batch().is_some();
        match operation.prepare()?.action {
            MirrorAction::Describe | MirrorAction::Poll => {}
            MirrorAction::AllowCleanup { duration, .. } => {
                self.cleanup_allowed_until = self.now.mono + duration
            }
            MirrorAction::Append { batches: bytes, .. } => {
                for batch in batches(&bytes).map(Result::unwrap) {
                    batch.verify_crc().map_err(|_| ShardError::Rejected(ErrorCode::CORRUPT_MESSAGE))?;
                    assert!(batch.header().base_offset.0 >= end_of(&self.copy), "batches must not overlap");
                    self.copy.extend(batch.bytes());
                    self.is_only_remote = false;
                }
            }
            action => panic!("{action:?} would delete records, or stop the mirror"),
        }
        let log_end = Offset(end_of(&self.copy));
        Ok(MirrorPosition {
            log_start: Offset::ZERO,
            log_end,
            committed_end: log_end,
            first_open_offset: self.first_open_offset,
            last_batch: if has_last_batch { last_header(&self.copy) } else { None },
            roll_count: self.roll_count,
            is_stopped: false,
        })
    }
}

#[test]
fn copy_has_the_bytes_of_its_source_with_the_local_epoch() {
    let mut host = Host::caught_up();
    host.source.extend(log(&[4, 10, 12]));
    assert_eq!(host.run(), (14, None));
    assert!(batches(&host.copy).all(|it| it.unwrap().header().leader_epoch == LOCAL_EPOCH));
    let compared =
        compare(&host.source, &host.copy, (Offset(0), Offset(14)), false, &RecordReader::standalone(1 << 20));
    assert_eq!((compared.equal_count, compared.difference), (5, None));
}

#[test]
fn another_source_fails_the_partition_and_the_copy_stays() {
    let cases: [(fn(&mut Host), _); 5] = [
        (|host| host.source_id.cluster_id = "other".to_owned(), FailureKind::Replaced),
        (|host| host.source_id.topic_id = TopicId(Uuid([2; 16])), FailureKind::Replaced),
        (|host| host.source = log(&[0]), FailureKind::Diverged),
        (|host| host.source = [log(&[0]), batch(2, b"other"), log(&[4])].concat(), FailureKind::Diverged),
        (
            |host| {
                host.source_start = 6;
                host.source = log(&[6]);
            },
            FailureKind::Gap,
        ),
    ];
    for (change, kind) in cases {
        let mut host = Host::caught_up();
        host.fetcher.configure(Settings { follows_log_start: true, ..Settings::default() });
        change(&mut host);
        assert_eq!(host.run(), (4, Some(kind)));
        host.reassign(|it| it.attempt += 1);
        assert_eq!(host.run(), (4, Some(kind)), "a plain resume");
        host.reassign(|it| {
            it.attempt = 2;
            it.skips_gap = true;
        });
        host.fetcher.configure(Settings::default());
        assert_eq!(host.run(), if kind == FailureKind::Gap { (8, None) } else { (4, Some(kind)) });
    }
}

#[test]
fn copy_of_a_delay_topic_skips_a_gap_and_deletes_nothing_before_its_link_has_followed() {
    let mut host = Host::caught_up();
    host.source_configs.insert("ottla.delay.target", "reminders");
    host.source_start = 6;
    host.source = log(&[6]);

    // A new fetcher has no reading of the source's configs, and waits for one.
    host.fetcher = Fetcher::new("prod");
    host.fetcher.configure(Settings { follows_log_start: true, ..Settings::default() });
    host.reassign(|_| {});
    host.configs_error = ErrorCode::REQUEST_TIMED_OUT;
    assert_eq!(host.run(), (4, None));

    host.configs_error = ErrorCode::NONE;
    host.advance(Duration::from_secs(10));
    assert_eq!(host.run(), (8, None));
}

#[test]
fn compacted_source_fails_a_copy_that_may_have_missed_tombstones() {
    for (pause, expected) in [(10, (12, None)), (100, (4, Some(FailureKind::Tombstones)))] {
        let mut host = Host::caught_up();
        // The copy keeps its own configs.
        host.source_configs = [("cleanup.policy", "compact"), ("delete.retention.ms", "60000")].into();
        host.advance(Duration::from_secs(pause));
        host.source.extend(log(&[10]));
        assert_eq!(host.run(), expected);
    }
}

#[test]
fn state_that_does_not_parse_fails_the_partition_until_it_is_resumed() {
    for text in ["", "{", r#"{"epochs":7}"#] {
        let mut host = Host::caught_up();
        host.source.extend(log(&[4]));
        host.stored_state = Some(text.to_owned());
        host.fetcher = Fetcher::new("prod");
        host.reassign(|_| {});
        assert_eq!(host.run(), (4, Some(FailureKind::Unverifiable)), "{text}");

        host.reassign(|assignment| assignment.attempt += 1);
        assert_eq!(host.run(), (6, None), "{text}");
    }
}

#[test]
fn save_of_a_new_fetcher_fences_the_saves_that_are_still_in_flight() {
    for stored_version in [(LOCAL_EPOCH.0, 0), (LOCAL_EPOCH.0 - 1, 1 << 50)] {
        let mut host = Host::caught_up();
        host.stored_version = stored_version;

        // Each fetcher loads the same state, as if no save of the earlier ones had arrived yet.
        for _ in 0..2 {
            let save_count = host.saved_versions.len();
            host.stored_state = Some("{}".to_owned());
            host.fetcher = Fetcher::new("prod");
            host.reassign(|_| {});
            assert_eq!(host.run(), (4, None));
            assert!(host.saved_versions.len() > save_count);
        }

        let versions = &host.saved_versions;
        assert!(versions.is_sorted_by(|earlier, later| earlier < later), "{versions:?}");
    }
}

#[test]
fn save_exceeds_a_stored_version_that_is_ahead_of_the_clock() {
    let mut host = Host::caught_up();
    host.stored_version = (LOCAL_EPOCH.0, 1 << 50);
    host.stored_state = Some("{}".to_owned());
    host.saved_versions.clear();

    host.fetcher = Fetcher::new("prod");
    host.reassign(|_| {});
    assert_eq!(host.run(), (4, None));
    assert!(host.saved_versions[0] > host.stored_version);
}

#[test]
fn restored_copy_continues_only_if_the_source_has_its_last_remote_batch() {
    let old = PartitionState { epochs: vec![(2, 0)], ..PartitionState::default() };
    let from_backup = state::entry(0, &old, Version::default()).committed_metadata;

    for stored_state in [None, from_backup] {
        for (value, expected) in [(b"value", (6, None)), (b"other", (4, Some(FailureKind::Diverged)))] {
            let mut host = Host::caught_up();
            host.source = [log(&[0]), batch(2, value), log(&[4])].concat();
            host.is_only_remote = true;
            host.stored_state.clone_from(&stored_state);
            host.fetcher = Fetcher::new("prod");
            host.reassign(|_| {});

            assert_eq!(host.run(), expected, "{stored_state:?}");
        }
    }
}

#[test]
fn invalid_batch_fails_the_partition() {
    let changed = |position: usize, byte: u8| {
        let mut bytes = log(&[4]);
        bytes[position] = byte;
        bytes
    };
    let mut unknown_control = producer_reset_batch(Timestamp(1));
    BatchMut::first_of(&mut unknown_control).unwrap().set_base_offset(Offset(4));
    unknown_control[RECORD_BATCH_OVERHEAD + 4] = 0;
    for (case, tail) in [
        ("overlap", log(&[3])),
        ("huge offset", changed(0, 0x7f)),
        ("negative offset", changed(0, 0xff)),
        ("old format", changed(MAGIC_OFFSET, 1)),
        ("unknown format", changed(MAGIC_OFFSET, 7)),
        ("checksum", changed(MAGIC_OFFSET + 1, 0)),
        ("record count", changed(RECORD_BATCH_OVERHEAD - 1, 100)),
        ("control record", unknown_control),
    ] {
        let mut host = Host::caught_up();
        host.tail = tail;
        assert_eq!(host.run(), (4, Some(FailureKind::InvalidBatch)), "{case}");
    }
}

#[test]
fn no_changed_byte_of_a_response_panics_or_changes_the_copy() {
    let original = log(&[4]);
    for (position, byte) in (0..original.len()).flat_map(|at| [0, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
        let mut host = Host::caught_up();
        let before = host.copy.clone();
        host.tail.clone_from(&original);
        host.tail[position] = byte;
        host.run();
        assert!(host.copy.starts_with(&before));
        let _ = compare(
            &host.tail,
            &original,
            (Offset(4), Offset(i64::MAX)),
            true,
            &RecordReader::standalone(1 << 20),
        );
    }
}

#[test]
fn source_cannot_create_segments_quickly() {
    let mut host = Host::caught_up();
    host.source.extend(log(&Vec::from_iter((2..40).map(|index| 2 * index))));
    host.roll_count = 20;
    assert!((8..=20).contains(&host.run().0));
}

#[test]
fn throttle_limits_the_fetched_bytes() {
    let mut host = Host::caught_up();
    host.source.extend((2..40).flat_map(|index| batch(2 * index, &[0; 5_000])));
    host.fetcher.configure(Settings { bytes_per_second: Some(20_000), ..Settings::default() });
    host.run();
    assert!((80_000..=121_000).contains(&host.fetcher.fetched_size()), "{}", host.fetcher.fetched_size());
}

#[test]
fn comparison_accepts_only_what_compaction_explains() {
    let whole = log(&[0, 2, 4]);
    let range = (Offset(0), Offset(6));
    let difference = |source: &[u8], copy: &[u8], is_compacted| {
        compare(source, copy, range, is_compacted, &RecordReader::standalone(1 << 20)).difference
    };
    assert_eq!(difference(&whole, &log(&[0, 4]), true), None);
    assert_eq!(difference(&whole, &log(&[0, 4]), false).unwrap(), "only the source has a batch at offset 2");
    assert_eq!(difference(&log(&[0, 4]), &whole, false).unwrap(), "only the copy has a batch at offset 2");
    let other = [log(&[0]), batch(2, b"other"), log(&[4])].concat();
    assert_eq!(difference(&whole, &other, true).unwrap(), "the batches differ at offset 2");
}

#[test]
fn placeholder_is_a_gap_even_where_a_less_compacted_replica_of_the_source_has_a_batch() {
    let placeholder = crate::batches::filler(Offset(1), ottla_protocol::time::Timestamp(0)).bytes;
    let source = log(&[0, 2, 4]);
    let copy = [&placeholder[..], &log(&[4])].concat();
    let compared = |is_compacted| {
        compare(&source, &copy, (Offset(0), Offset(6)), is_compacted, &RecordReader::standalone(1 << 20))
    };
    assert_eq!((compared(true).end, compared(true).difference), (Offset(6), None));
    assert_eq!(compared(false).difference.unwrap(), "only the source has a batch at offset 0");
}
