//! Topics for which a Kafka controller enables tiered storage while the broker runs.

use std::path::Path;
use std::time::Duration;

use ottla_broker::message::NodeMessage;
use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::metadata::{ORDERS, topic_config};
use ottla_broker::testkit::requests::{TOPIC, batch, fetch, fetched, list_offsets, produce, produced};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::types::{DirectoryId, Uuid};
use ottla_storage::io::Disk;

use crate::setup;

const OFFLINE: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;

fn set_tiered(client: &mut BrokerHost, value: &str) {
    client.publish(&[topic_config(TOPIC, "remote.storage.enable", Some(value))]);
}

#[test]
fn a_replica_is_offline_and_keeps_its_records_while_its_topic_is_tiered() {
    let mut client = setup::with_configs(&[("retention.ms", "60000")]);
    let waiting = client.send(9, &produce(-1, batch(client.now, &["a"]))).pending();
    set_tiered(&mut client, "true");
    assert_eq!(produced(&client.take_response::<ProduceRequest>(waiting, 9).unwrap()).0, OFFLINE);
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))).0, OFFLINE);
    assert_eq!(fetched(&client.send(12, &fetch(0, 0, 1)).response()).error_code, OFFLINE);
    client.advance(Duration::from_secs(600));
    client.run_until_idle();
    set_tiered(&mut client, "false");
    assert_eq!(client.call(&list_offsets(0, -2)).topics[0].partitions[0].offset, 0, "retention did not run");
    assert_eq!(produced(&client.call(&produce(1, batch(client.now, &["b"])))), (0, 1));
}

/// A node whose copy of the metadata log is behind learns only after its start that the topic is tiered.
#[test]
fn the_log_start_offset_of_a_tiered_replica_stays_below_its_first_local_segment() {
    let mut client = setup::with_configs(&[("segment.ms", "1000")]);
    for _ in 0..2 {
        client.call(&produce(1, batch(client.now, &["a"])));
        client.advance(Duration::from_secs(2));
    }
    client.run_until_idle();
    set_tiered(&mut client, "true");
    client.restart();
    client.disk.remove_file(Path::new("/data/orders-0/00000000000000000000.log")).unwrap();
    client.restart();
    client.run_until_idle();
    client.advance(Duration::from_secs(600));
    let reported = client.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => entries.iter().find(|entry| entry.partition == 0),
        _ => None,
    });
    let offsets: Vec<_> = reported.map(|entry| (entry.log_start_offset.0, entry.high_watermark.0)).collect();
    assert_eq!(offsets, [(0, 2)]);
    assert!(client.stop(), "the shutdown is clean");
}

#[test]
fn the_leader_of_a_tiered_partition_hands_over_unless_it_is_the_last_in_sync_replica() {
    for (isr, expected) in [(vec![1, 2], vec![DirectoryId::LOST]), (vec![1], vec![])] {
        let mut client = setup::broker();
        let change = PartitionChangeRecord {
            topic_id: ORDERS.id.0,
            partition_id: 0,
            replicas: Some(vec![1, 2]),
            directories: Some(vec![Uuid::from_u128(1000), Uuid::from_u128(2000)]),
            isr: Some(isr),
            ..Default::default()
        };
        client.publish(&[change.into()]);
        set_tiered(&mut client, "true");
        let reported = client.to_node.iter().filter_map(|input| match input {
            NodeMessage::ReplicasPlaced { replicas } => {
                Some(replicas.iter().map(|(_, directory)| *directory))
            }
            _ => None,
        });
        assert_eq!(reported.flatten().collect::<Vec<_>>(), expected);
    }
}
