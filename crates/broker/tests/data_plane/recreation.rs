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

use crate::setup;

fn recreate(client: &mut BrokerHost, old: Topic, new: Topic) {
    client.publish(&[vec![metadata::delete(old)], metadata::create(new)].concat());
}

/// Makes `broker` the only replica of `orders-0`.
fn reassign(client: &mut BrokerHost, broker: i32) {
    client.publish(&[MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: 0,
        topic_id: ORDERS.id.0,
        replicas: Some(vec![broker]),
        isr: Some(vec![broker]),
        leader: broker,
        directories: Some(vec![Uuid::from_u128(1000)]),
        ..Default::default()
    })]);
}

fn fail_next_rename_for_lack_of_space(client: &BrokerHost) {
    let kind = FaultKind::Full { torn: 0 };
    client.disk.inject(Fault { operation: Some(Operation::Rename), after: 0, count: 1, kind });
}

#[test]
fn a_directory_name_stays_on_one_shard_when_its_topic_is_recreated() {
    let mut client = setup::broker();
    let (mut last, mut owners) = (ORDERS, BTreeSet::new());
    for id in 1..=8 {
        let topic = Topic { id: TopicId(Uuid::from_u128(id)), ..ORDERS };
        recreate(&mut client, last, topic);
        client.run_until_idle();
        client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
        owners.extend(client.jobs.iter().map(|(shard, _)| *shard));
        last = topic;
    }
    assert_eq!(owners.len(), 1, "{owners:?}");
}

#[test]
fn a_late_flush_of_a_deleted_topic_does_not_write_into_the_new_directory() {
    let mut client = setup::broker();
    client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
    let late = std::mem::take(&mut client.jobs);
    recreate(&mut client, ORDERS, ORDERS_AGAIN);
    client.run_until_idle();
    let before = client.disk.list(Path::new("/data/orders-0")).unwrap();
    client.jobs = late;
    client.run_jobs();
    assert_eq!(client.disk.list(Path::new("/data/orders-0")).unwrap(), before);
}

#[test]
fn a_late_flush_of_a_removed_replica_acknowledges_nothing_in_its_new_log() {
    let mut client = setup::broker();
    client.send(9, &produce(-1, batch(client.now, &["a", "b"]))).pending();
    let late = client.take_job_results();
    reassign(&mut client, 2);
    reassign(&mut client, 1);
    let waiting = client.send(9, &produce(-1, batch(client.now, &["c"]))).pending();
    for (shard, done) in late {
        client.handle_at(shard, ShardInput::JobDone(done));
    }
    assert_eq!(client.take_response::<ProduceRequest>(waiting, 9), None, "the new log is not synced");
    client.run_jobs();
    assert_eq!(produced(&client.take_response::<ProduceRequest>(waiting, 9).unwrap()), (0, 0));
}

#[test]
fn a_topic_can_be_recreated_after_its_directory_could_not_be_renamed() {
    let single = Topic { partitions: 1, ..ORDERS_AGAIN };
    let mut client = setup::broker();
    recreate(&mut client, ORDERS, single);
    assert_eq!(produced(&client.call(&produce_to(single, 0, 1, batch(client.now, &["old"])))), (0, 0));
    fail_next_rename_for_lack_of_space(&client);
    recreate(&mut client, single, ORDERS);
    assert_eq!(produced(&client.call(&produce_to(ORDERS, 0, 1, batch(client.now, &["new"])))), (0, 0));
}

#[test]
fn deleting_a_topic_leaves_a_directory_with_another_topic_id_alone() {
    let mut client = setup::broker();
    client.call(&produce(1, batch(client.now, &["a"])));
    client.restart();
    let metadata = Path::new("/data/orders-0/partition.metadata");
    let other = ottla_storage::partition_metadata::format(ORDERS_AGAIN.id);
    client.disk.corrupt(metadata, |bytes| *bytes = other.clone().into_bytes());
    client.publish(&[metadata::delete(ORDERS)]);
    client.advance(Duration::from_secs(61));
    client.run_until_idle();
    assert!(client.disk.exists(metadata).unwrap());
}
