//! Placement of replicas in log directories, and its reports to the control plane.

use std::collections::BTreeMap;

use ottla_broker::message::NodeMessage;
use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::metadata::{self, ORDERS, PAYMENTS};
use ottla_broker::testkit::requests::{batch, produce, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::types::{DirectoryId, PartitionId, TopicId, Uuid};
use ottla_storage::io::simulated::CrashMode;

use crate::data_plane::setup;

fn id(partition: i32) -> PartitionId {
    PartitionId { topic_id: ORDERS.id, partition }
}

fn directory(index: u128) -> DirectoryId {
    DirectoryId(Uuid::from_u128(1000 + index))
}

/// Returns the records of a new topic without directory assignments.
fn create_anywhere(topic: metadata::Topic) -> Vec<MetadataRecord> {
    let mut records = metadata::create(topic);
    for record in &mut records {
        if let MetadataRecord::Partition(partition) = record {
            partition.directories = vec![DirectoryId::UNASSIGNED.0];
        }
    }
    records
}

fn placed(host: &mut BrokerHost) -> BTreeMap<PartitionId, DirectoryId> {
    let messages = std::mem::take(&mut host.to_node);
    let replicas = messages.into_iter().filter_map(|input| match input {
        NodeMessage::ReplicasPlaced { replicas } => Some(replicas),
        _ => None,
    });
    replicas.flatten().collect()
}

fn recovered(host: &mut BrokerHost) -> Vec<PartitionId> {
    let messages = std::mem::take(&mut host.to_node);
    let partitions = messages.into_iter().filter_map(|input| match input {
        NodeMessage::LeadersRecovered { partitions } => Some(partitions),
        _ => None,
    });
    let mut partitions: Vec<_> = partitions.flatten().collect();
    partitions.sort_unstable();
    partitions
}

#[test]
fn placement_is_reported_until_image_has_it() {
    let mut host = setup::start(Options { topics: vec![PAYMENTS], log_dirs: 2, ..Options::default() });
    assert_eq!(placed(&mut host), BTreeMap::new(), "assigned replicas are not reported");
    host.publish(&create_anywhere(ORDERS));
    let first = placed(&mut host);
    assert_eq!(first.keys().copied().collect::<Vec<_>>(), [id(0), id(1)]);
    assert_eq!(host.call(&DescribeLogDirsRequest { topics: None }).results.len(), 2);
    let assigned = |at: i32| {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: at,
            topic_id: ORDERS.id.0,
            directories: Some(vec![first[&id(at)].0]),
            ..Default::default()
        })
    };
    host.publish(&[assigned(1)]);
    assert_eq!(placed(&mut host), [(id(0), first[&id(0)])].into());
    host.publish(&[assigned(0)]);
    assert_eq!(placed(&mut host), BTreeMap::new());
}

#[test]
fn replica_stays_in_directory_where_boot_finds_it() {
    let mut host = setup::start(Options { log_dirs: 2, ..Options::default() });
    host.call(&produce(1, batch(host.now, &["a"])));
    let elsewhere = PartitionChangeRecord {
        partition_id: 0,
        topic_id: ORDERS.id.0,
        directories: Some(vec![directory(1).0]),
        ..Default::default()
    };
    host.publish(&[MetadataRecord::PartitionChange(elsewhere)]);
    host.restart();
    assert_eq!(placed(&mut host), [(id(0), directory(0))].into());
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, 1));
}

#[test]
fn replica_in_offline_directory_is_not_recreated_elsewhere() {
    let topics = vec![ORDERS, metadata::Topic { log_dir: 1, ..PAYMENTS }];
    let mut host = setup::start(Options { topics, log_dirs: 2, offline_dir: Some(1), ..Options::default() });
    let rejected = host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["a"])));
    assert_eq!(produced(&rejected).0, ErrorCode::KAFKA_STORAGE_ERROR.0);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (0, 0));
    assert_eq!(placed(&mut host), BTreeMap::new());
    let dirs = host.call(&DescribeLogDirsRequest { topics: None }).results;
    let dirs: Vec<_> = dirs.iter().map(|dir| (dir.error_code, dir.topics.len())).collect();
    assert_eq!(dirs, [(0, 1), (ErrorCode::KAFKA_STORAGE_ERROR.0, 0)]);
}

#[test]
fn directory_failure_from_control_plane_applies_to_every_shard() {
    let topics = vec![ORDERS, metadata::Topic { log_dir: 1, ..PAYMENTS }];
    let mut host = setup::start(Options { topics, log_dirs: 2, ..Options::default() });
    host.handle_all(|| ShardInput::LogDirFailed { log_dir: 1 });
    let rejected = host.call(&produce_to(PAYMENTS, 0, 1, batch(host.now, &["a"])));
    assert_eq!(produced(&rejected).0, ErrorCode::KAFKA_STORAGE_ERROR.0);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["a"])))), (0, 0));
}

#[test]
fn cordoned_directory_gets_no_new_replicas_and_is_described_as_cordoned() {
    let mut host = setup::start(Options { topics: vec![PAYMENTS], log_dirs: 2, ..Options::default() });
    host.publish(&[metadata::broker_config("cordoned.log.dirs", Some("/data"))]);
    host.publish(&create_anywhere(ORDERS));
    assert_eq!(placed(&mut host), [(id(0), directory(1)), (id(1), directory(1))].into());
    let dirs = host.call(&DescribeLogDirsRequest { topics: None }).results;
    assert_eq!(dirs.iter().map(|dir| dir.is_cordoned).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn cordon_is_not_described_before_its_metadata_version() {
    let mut host = setup::broker();
    host.publish(&[metadata::broker_config("cordoned.log.dirs", Some("*"))]);
    for (level, is_cordoned) in [(29, false), (30, true)] {
        host.publish(&[metadata::feature("metadata.version", level)]);
        assert_eq!(host.call(&DescribeLogDirsRequest { topics: None }).results[0].is_cordoned, is_cordoned);
    }
}

#[test]
fn leader_reports_recovery_after_unclean_election() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    let unclean = |partition_id, leader, leader_recovery_state| {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id,
            topic_id: ORDERS.id.0,
            leader,
            leader_recovery_state,
            ..Default::default()
        })
    };
    host.publish(&[unclean(0, -1, 1), unclean(1, -1, 1)]);
    host.crash(CrashMode::ProcessKill);
    host.run_until_idle();
    assert_eq!(recovered(&mut host), [], "there is no leader");
    host.publish(&[unclean(0, 1, 1), unclean(1, 1, 1)]);
    assert_eq!(recovered(&mut host), [id(0), id(1)]);
    host.publish(&[unclean(0, -2, 0), unclean(1, -2, 0)]);
    assert_eq!(recovered(&mut host), []);
}

/// Topics with one name and different ids.
fn incarnations() -> impl Iterator<Item = metadata::Topic> {
    (1..=6).map(|id| metadata::Topic { id: TopicId(Uuid::from_u128(id)), ..ORDERS })
}

#[test]
fn recreated_topic_inherits_no_state() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a", "b", "c"])));
    let deleted = DeleteRecordsPartition { partition_index: 0, offset: 2 };
    let deleted = DeleteRecordsTopic { name: ORDERS.name.to_owned(), partitions: vec![deleted] };
    host.call_deferred(&DeleteRecordsRequest { topics: vec![deleted], timeout_ms: 1000 });
    host.restart();
    let mut last = ORDERS;
    for topic in incarnations() {
        host.publish(&[metadata::delete(last)]);
        host.publish(&metadata::create(topic));
        assert_eq!(produced(&host.call(&produce_to(topic, 0, 1, batch(host.now, &["a"])))), (0, 0));
        last = topic;
    }
}

/// Seed 15 with three nodes.
#[test]
fn topic_can_be_deleted_and_recreated_in_one_image() {
    let mut host = setup::broker();
    let mut last = ORDERS;
    for topic in incarnations() {
        let records = [vec![metadata::delete(last)], metadata::create(topic)].concat();
        host.publish_shard_by_shard(&records);
        assert_eq!(produced(&host.call(&produce_to(topic, 0, 1, batch(host.now, &["a"])))), (0, 0));
        last = topic;
    }
}
