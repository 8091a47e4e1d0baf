//! A partition directory name is reused: by a recreated topic, or by a replica that is reassigned back.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, Topic};
use ottla_broker::testkit::requests::{batch, produce, produce_to, produced};
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::{TopicId, Uuid};
use ottla_storage::io::simulated::{Fault, FaultKind};
use ottla_storage::io::{Disk, Operation};

use crate::data_plane::setup;

fn recreate(host: &mut BrokerHost, old: Topic, new: Topic) {
    host.publish(&[vec![metadata::delete(old)], metadata::create(new)].concat());
}

/// Makes `broker` the only replica of `orders-0`.
fn reassign(host: &mut BrokerHost, broker: i32) {
    host.publish(&[MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: 0,
        topic_id: ORDERS.id.0,
        replicas: Some(vec![broker]),
        isr: Some(vec![broker]),
        leader: broker,
        directories: Some(vec![Uuid::from_u128(1000)]),
        ..Default::default()
    })]);
}

fn fail_next_rename_for_lack_of_space(host: &BrokerHost) {
    let kind = FaultKind::Full { torn: 0 };
    host.disk.inject(Fault { operation: Some(Operation::Rename), after: 0, count: 1, kind });
}

#[test]
fn directory_name_stays_on_one_shard_when_its_topic_is_recreated() {
    let mut host = setup::broker();
    let mut last = ORDERS;
    let mut owners = BTreeSet::new();
    for id in 1..=8 {
        let topic = Topic { id: TopicId(Uuid::from_u128(id)), ..ORDERS };
        recreate(&mut host, last, topic);
        host.run_until_idle();
        host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
        owners.extend(host.jobs.iter().map(|(shard, _)| *shard));
        last = topic;
    }
    assert_eq!(owners.len(), 1, "{owners:?}");
}

#[test]
fn late_flush_of_deleted_topic_does_not_write_into_new_directory() {
    let mut host = setup::broker();
    host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
    let late = std::mem::take(&mut host.jobs);
    recreate(&mut host, ORDERS, ORDERS_AGAIN);
    host.run_until_idle();
    let before = host.disk.list(Path::new("/data/orders-0")).unwrap();
    host.jobs = late;
    host.run_jobs();
    assert_eq!(host.disk.list(Path::new("/data/orders-0")).unwrap(), before);
}

#[test]
fn late_flush_of_removed_replica_acknowledges_nothing_in_its_new_log() {
    let mut host = setup::broker();
    host.send(9, &produce(-1, batch(host.now, &["a", "b"]))).pending();
    let late = host.take_job_results();
    reassign(&mut host, 2);
    reassign(&mut host, 1);
    let waiting = host.send(9, &produce(-1, batch(host.now, &["c"]))).pending();
    for (shard, done) in late {
        host.handle_at(shard, ShardInput::JobDone(done));
    }
    assert_eq!(host.take_response::<ProduceRequest>(waiting, 9), None, "the new log is not synced");
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(waiting, 9).unwrap()), (0, 0));
}

#[test]
fn topic_can_be_recreated_after_its_directory_could_not_be_renamed() {
    let single = Topic { partitions: 1, ..ORDERS_AGAIN };
    let mut host = setup::broker();
    recreate(&mut host, ORDERS, single);
    assert_eq!(produced(&host.call(&produce_to(single, 0, 1, batch(host.now, &["old"])))), (0, 0));
    fail_next_rename_for_lack_of_space(&host);
    recreate(&mut host, single, ORDERS);
    assert_eq!(produced(&host.call(&produce_to(ORDERS, 0, 1, batch(host.now, &["new"])))), (0, 0));
}

#[test]
fn deleting_topic_leaves_directory_with_another_topic_id_alone() {
    let mut host = setup::broker();
    host.call(&produce(1, batch(host.now, &["a"])));
    host.restart();
    let metadata = Path::new("/data/orders-0/partition.metadata");
    let other = ottla_storage::partition_metadata::format(ORDERS_AGAIN.id);
    host.disk.corrupt(metadata, |bytes| *bytes = other.clone().into_bytes());
    host.publish(&[metadata::delete(ORDERS)]);
    host.advance(Duration::from_secs(61));
    host.run_until_idle();
    assert!(host.disk.exists(metadata).unwrap());
}
