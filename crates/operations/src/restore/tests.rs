//! Tests of the choice of segments, and of the plan that a store's contents give.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_client::TopicPartition;
use ottla_protocol::record::checksum::crc32c;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use ottla_storage::leader_epochs::EpochEntry;
use ottla_storage::log::LocalStart;
use ottla_storage::remote::backup::{ClusterBackup, OffsetsBackup, Owner, Series, TopicBackup};
use ottla_storage::remote::simulated::{SimulatedStore, StoreFault};
use ottla_storage::remote::{RemoteError, RemoteErrorKind, RemotePartition, RemoteSegment, RemoteStorage};

use super::lineage::{Found, Lineage};
use super::plan::{Plan, Selection};

const NOW: Timestamp = Timestamp(1_000_000);

/// The offsets of a segment, and the leader epochs of its log with their start offsets.
type Upload = (Range<i64>, &'static [(i32, i64)]);

fn partition(topic: &str, id: u128, partition: i32) -> RemotePartition {
    RemotePartition {
        topic: topic.into(),
        id: PartitionId { topic_id: TopicId(Uuid::from_u128(id)), partition },
    }
}

/// Selects among `uploads`, of which those at the indexes `unreadable` have corrupt indexes. `corrupt` are
/// the start offsets of corrupt manifests. Returns the offsets, the indexes of the segments, and the errors.
fn select(uploads: &[Upload], log_start: Option<i64>, unreadable: &[u128], corrupt: &[i64]) -> String {
    let epochs = |upload: &Upload| -> Vec<EpochEntry> {
        let entry = |&(epoch, at)| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(at) };
        upload.1.iter().map(entry).collect()
    };
    let segment = |(id, upload): (u128, &Upload)| RemoteSegment {
        partition: partition("t", 100, 0),
        id: Uuid::from_u128(id),
        start_offset: Offset(upload.0.start),
        end_offset: Offset(upload.0.end),
        max_timestamp: NOW,
        size: 100,
        epochs: epochs(upload).into(),
        may_have_aborts: false,
        custom_metadata: None,
    };
    let found = Found {
        segments: (0..).zip(uploads).map(segment).map(Arc::new).collect(),
        corrupt: corrupt.iter().map(|at| (Offset(*at), format!("manifest {at}"))).collect(),
        log_start_offset: log_start.map(Offset),
    };
    let start_after = |segment: &RemoteSegment| {
        if unreadable.contains(&segment.id.as_u128()) {
            return Err(RemoteError::new(RemoteErrorKind::Corrupt, "indexes", "crc"));
        }
        let epochs = epochs(&uploads[segment.id.as_u128() as usize]);
        let producer_snapshot = [&[0, 1][..], &crc32c(&[0; 4]).to_be_bytes(), &[0; 4]].concat();
        let offset = segment.end_offset;
        let log_start_offset = epochs[0].start_offset;
        Ok(LocalStart { offset, log_start_offset, epochs, producer_snapshot })
    };
    let log = Lineage::select(found, start_after).unwrap();
    let ids: Vec<_> = log.segments.iter().map(|segment| segment.id.as_u128()).collect();
    format!("{}..{} {ids:?} {:?}", log.log_start_offset, log.recovery_point, log.errors)
}

const FIRST: &[(i32, i64)] = &[(0, 0)];
const THREE: [Upload; 3] = [(0..10, FIRST), (10..20, FIRST), (20..30, FIRST)];

#[test]
fn overlapping_segments_of_several_leaders_form_one_log() {
    const SECOND: &[(i32, i64)] = &[(0, 0), (2, 22)];
    let uploads = [(0..10, FIRST), (10..20, FIRST), (12..18, FIRST), (15..25, SECOND), (25..40, SECOND)];
    assert_eq!(select(&uploads, Some(0), &[], &[]), "0..40 [0, 1, 3, 4] []");
}

#[test]
fn newest_epoch_wins_over_longer_log_after_unclean_election() {
    const UNCLEAN: &[(i32, i64)] = &[(0, 0), (1, 15)];
    let uploads = [(0..10, FIRST), (10..20, FIRST), (20..30, FIRST), (15..18, UNCLEAN)];
    assert_eq!(select(&uploads, Some(0), &[], &[]), "0..18 [0, 1, 3] []");
    // The offsets 15 to 19 of the old leader are other records, and do not fill the gap.
    let uploads = [(0..20, FIRST), (20..30, UNCLEAN)];
    assert_eq!(select(&uploads, Some(0), &[], &[]), r#"20..30 [1] ["no segment has offsets 15 to 19"]"#);
}

#[test]
fn gaps_are_errors_unless_they_are_below_log_start() {
    let middle = [THREE[0].clone(), THREE[2].clone()];
    let head = &THREE[1..];
    assert_eq!(select(&middle, Some(0), &[], &[]), r#"20..30 [1] ["no segment has offsets 10 to 19"]"#);
    assert_eq!(select(&middle, None, &[], &[]), r#"20..30 [1] ["no segment has offsets 10 to 19"]"#);
    assert_eq!(select(&middle, Some(23), &[], &[]), "23..30 [1] []");
    assert_eq!(select(head, Some(4), &[], &[]), r#"10..30 [0, 1] ["no segment has offsets 4 to 9"]"#);
    // Apache Kafka deletes segments without recording the log start.
    assert_eq!(select(head, None, &[], &[]), "10..30 [0, 1] []");
    // The log started at 10 when it became a tiered one.
    assert_eq!(select(&[(10..20, &[(3, 10)])], Some(0), &[], &[]), "10..20 [0] []");
}

#[test]
fn offsets_continue_when_all_records_are_deleted() {
    assert_eq!(select(&THREE, Some(30), &[], &[]), "30..30 [2] []");
    assert_eq!(select(&THREE, Some(35), &[], &[]), "35..35 [] []");
    assert_eq!(select(&[], Some(35), &[], &[]), "35..35 [] []");
}

#[test]
fn corrupt_segment_is_error_unless_it_is_below_log_start() {
    assert_eq!(select(&THREE, Some(0), &[2], &[]), r#"0..20 [0, 1] ["object indexes is corrupt: crc"]"#);
    assert_eq!(select(&THREE[..2], Some(0), &[], &[20]), r#"0..20 [0, 1] ["manifest 20"]"#);
    assert_eq!(select(&[], Some(0), &[], &[0]), r#"0..0 [] ["manifest 0"]"#);
    assert_eq!(select(&THREE[1..], Some(12), &[], &[0]), "12..30 [0, 1] []");
}

/// A store whose owner has a backup of the topics `orders` (tiered), `late` and `local`, with two partitions.
struct Bucket {
    store: SimulatedStore,
    storage: RemoteStorage,
    next_id: Cell<u128>,
}

fn owner(name: &str) -> Owner {
    Owner { cluster_id: name.to_owned(), metadata_topic_id: name.to_owned(), ..Owner::default() }
}

impl Bucket {
    fn new() -> Self {
        let store = SimulatedStore::new(1);
        let storage = RemoteStorage::new(Arc::new(store.clone()), "tiers/a-", 1 << 20);
        let topic = |name: &str, id, configs: &[(&str, &str)]| {
            let configs = configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
            let id = Uuid::from_u128(id).to_string();
            (
                name.to_owned(),
                TopicBackup { id, partition_count: 2, replication_factor: 3, leader_epoch: 4, configs },
            )
        };
        let tiered = [("remote.storage.enable", "true"), ("retention.ms", "1000")];
        let topics =
            [topic("orders", 100, &tiered), topic("late", 101, &[]), topic("local", 102, &[])].into();
        let backup = ClusterBackup { timestamp_ms: 1, topics, next_producer_id: 5000, ..Default::default() };
        storage.claim(&owner("old")).unwrap();
        storage.put_backup(&owner("old"), (Series::Cluster, 9), &backup).unwrap();
        Self { store, storage, next_id: Cell::new(1000) }
    }

    fn put(&self, partition: &RemotePartition, epoch: i32, end: i64) {
        let id = Uuid::from_u128(self.next_id.replace(self.next_id.get() + 1));
        self.storage.put_empty_segment(partition, id, (LeaderEpoch(epoch), Offset(end)), NOW).unwrap();
    }

    fn plan(&self, selection: Selection) -> Plan {
        Plan::read(&self.storage, selection, NOW, &()).unwrap()
    }
}

fn recovery_points(plan: &Plan) -> String {
    let points =
        plan.partitions().map(|(partition, lineage)| format!("{partition}={}", lineage.recovery_point));
    points.collect::<Vec<_>>().join(" ")
}

#[test]
fn partitions_epochs_and_topics_newer_than_backup_are_restored_or_reported() {
    let bucket = Bucket::new();
    bucket.put(&partition("orders", 100, 2), 9, 50);
    bucket.put(&partition("orders", 99, 0), 0, 70);
    bucket.put(&partition("late", 101, 0), 0, 20);
    bucket.put(&partition("new-topic", 103, 0), 0, 30);
    let plan = bucket.plan(Selection::default());
    let listed = ["late-0=20 late-1=0 local-0=0 local-1=0", "orders-0=0 orders-1=0 orders-2=50"];
    assert_eq!(recovery_points(&plan), listed.join(" "));
    assert!(plan.identity(&plan.topics["orders"]).leader_epoch > LeaderEpoch(9));
    assert!(plan.topics["late"].is_tiered() && !plan.topics["local"].is_tiered());
    let expected =
        [("late", "became a tiered"), ("new-topic", "--include-unlisted"), ("orders", "same name")];
    assert_eq!(plan.warnings.len(), expected.len());
    for (warning, (name, reason)) in plan.warnings.iter().zip(expected) {
        assert!(warning.contains(&format!("`{name}`")) && warning.contains(reason), "{warning}");
    }
    let plan = bucket.plan(Selection { includes_unlisted: true, ..Selection::default() });
    assert_eq!(recovery_points(&plan), listed.join(" new-topic-0=30 "));
    assert_eq!(plan.topics["new-topic"].configs["retention.ms"], "-1");
}

#[test]
fn interrupted_upload_is_ignored_but_missing_object_and_outage_are_not() {
    let bucket = Bucket::new();
    (0..2).for_each(|index| bucket.put(&partition("orders", 100, index), 0, 10));
    let key = |part: &str, suffix: &str| {
        bucket.store.objects().into_keys().find(|key| key.contains(part) && key.ends_with(suffix)).unwrap()
    };
    bucket.store.set(&key("/0/", ".rsm-manifest"), None);
    bucket.store.set(&key("/1/", ".log"), None);
    let errors =
        |index: usize| bucket.plan(Selection::default()).topics["orders"].partitions[index].errors.join("");
    assert_eq!(errors(0), "");
    assert!(errors(1).ends_with("is missing"));
    bucket.store.set(&key("/1/", ".rsm-manifest"), Some(Bytes::from_static(b"{")));
    assert!(errors(1).contains(".rsm-manifest is corrupt"));

    let bucket = Bucket::new();
    bucket.put(&partition("orders", 100, 0), 0, 10);
    bucket.store.set_faults(&[StoreFault::Throttle], 20);
    let plans = (0..50).map(|_| {
        // Without the cache of earlier attempts.
        let storage = RemoteStorage::new(Arc::new(bucket.store.clone()), bucket.storage.prefix(), 1 << 20);
        Plan::read(&storage, Selection::default(), NOW, &())
    });
    let points: Vec<_> =
        plans.flatten().map(|plan| plan.topics["orders"].partitions[0].recovery_point).collect();
    assert!((1..50).contains(&points.len()) && points.iter().all(|it| *it == Offset(10)), "{points:?}");
}

#[test]
fn expired_topic_is_reported_and_can_be_kept() {
    let bucket = Bucket::new();
    bucket.put(&partition("orders", 100, 0), 0, 10);
    let later = |selection| Plan::read(&bucket.storage, selection, Timestamp(NOW.0 + 2000), &()).unwrap();
    assert!(later(Selection::default()).warnings[0].contains("--keep-expired"));
    let plan = later(Selection { keeps_expired: true, ..Selection::default() });
    assert_eq!((plan.warnings.len(), &*plan.topics["orders"].configs["retention.ms"]), (0, "-1"));
}

#[test]
fn new_owner_has_backups_with_clamped_offsets_at_once() {
    let bucket = Bucket::new();
    (0..2).for_each(|index| bucket.put(&partition("orders", 100, index), 0, 10));
    let topics = [("orders", [(0, 4), (1, 15)]), ("local", [(0, 3), (7, 3)]), ("deleted", [(0, 1), (1, 1)])];
    let topics = topics.map(|(name, offsets)| (name.to_owned(), BTreeMap::from(offsets))).into();
    let backup = OffsetsBackup { timestamp_ms: 1, groups: [("billing".to_owned(), topics)].into() };
    bucket.storage.put_backup(&owner("old"), (Series::Offsets(49), 9), &backup).unwrap();
    let first = bucket.plan(Selection::default());
    first.take_over(&bucket.storage, &owner("new"), 2, NOW, &()).unwrap();
    assert_eq!(bucket.storage.owner().unwrap(), Some(owner("new")));
    bucket.put(&partition("orders", 100, 1), 1004, 30);
    let second = bucket.plan(Selection::default());
    let expected = [("local", 0, 0), ("orders", 0, 4), ("orders", 1, 10)];
    assert_eq!(second.groups["billing"], expected.map(|it| (TopicPartition::new(it.0, it.1), Offset(it.2))));
    let [first, second] = [first, second].map(|plan| plan.identity(&plan.topics["local"]));
    assert!(second.leader_epoch > first.leader_epoch && second.next_producer_id > first.next_producer_id);
}

#[test]
fn prefix_is_not_taken_from_cluster_that_still_writes() {
    let bucket = Bucket::new();
    let plan = bucket.plan(Selection::default());
    bucket.put(&partition("orders", 100, 0), 0, 10);
    let error = plan.take_over(&bucket.storage, &owner("new"), 1, NOW, &()).unwrap_err();
    assert!(error.to_string().contains("still writing"));
    assert_eq!(bucket.storage.owner().unwrap(), Some(owner("old")));
    // Another restore has finished first.
    let plan = bucket.plan(Selection::default());
    bucket.storage.take_over(&owner("other")).unwrap();
    assert!(plan.take_over(&bucket.storage, &owner("new"), 1, NOW, &()).is_err());
}

#[test]
fn newest_backup_is_used_if_owner_is_lost_or_later_backup_is_deleted() {
    let bucket = Bucket::new();
    let put = |name, number, timestamp_ms| {
        let backup = ClusterBackup { timestamp_ms, ..Default::default() };
        bucket.storage.put_backup(&owner(name), (Series::Cluster, number), &backup).unwrap();
    };
    put("previous", 50, 0);
    put("unfinished-restore", 0, 2);
    bucket.store.set("tiers/a-_ottla/owner.json", None);
    let key = format!("tiers/a-_ottla/old/cluster/{:020}.json", 10);
    bucket.store.set(&key, Some(Bytes::from_static(b"{")));
    let error = Plan::read(&bucket.storage, Selection::default(), NOW, &()).unwrap_err().to_string();
    assert!(error.contains(&key) && error.contains("Or delete it"), "{error}");

    bucket.store.set(&key, None);
    let plan = bucket.plan(Selection::default());
    assert_eq!(plan.topics.keys().collect::<Vec<_>>(), ["late", "local", "orders"]);
    assert!(plan.warnings[0].contains("owner.json is missing"));
    plan.take_over(&bucket.storage, &owner("new"), 1, NOW, &()).unwrap();
}

#[test]
fn unlisted_topic_is_restored_unless_another_with_its_name_has_segments() {
    let bucket = Bucket::new();
    let selection = Selection { includes_unlisted: true, ..Selection::default() };
    let deleted = partition("again", 103, 0);
    bucket.put(&partition("again", 104, 0), 0, 10);
    bucket.storage.put_log_start(&deleted, (LeaderEpoch(0), Offset(5)), None).unwrap();
    assert_eq!(bucket.plan(selection).topics["again"].id, TopicId(Uuid::from_u128(104)));
    bucket.put(&deleted, 0, 10);
    let plan = bucket.plan(selection);
    assert!(!plan.topics.contains_key("again") && plan.warnings[0].contains("move the objects"));
}
