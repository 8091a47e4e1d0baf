//! Topics for which the controller enables tiered storage while a broker without remote storage runs.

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

use crate::data_plane::setup;

const OFFLINE: i16 = ErrorCode::KAFKA_STORAGE_ERROR.0;

fn set_tiered(host: &mut BrokerHost, value: &str) {
    host.publish(&[topic_config(TOPIC, "remote.storage.enable", Some(value))]);
}

#[test]
fn replica_is_offline_and_keeps_its_records_while_its_topic_is_tiered() {
    let mut host = setup::with_configs(&[("retention.ms", "60000")]);
    let waiting = host.send(9, &produce(-1, batch(host.now, &["a"]))).pending();
    set_tiered(&mut host, "true");
    assert_eq!(produced(&host.take_response::<ProduceRequest>(waiting, 9).unwrap()).0, OFFLINE);
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))).0, OFFLINE);
    assert_eq!(fetched(&host.send(12, &fetch(0, 0, 1)).response()).error_code, OFFLINE);
    host.advance(Duration::from_secs(600));
    host.run_until_idle();
    set_tiered(&mut host, "false");
    assert_eq!(host.call(&list_offsets(0, -2)).topics[0].partitions[0].offset, 0, "retention did not run");
    assert_eq!(produced(&host.call(&produce(1, batch(host.now, &["b"])))), (0, 1));
}

/// A node whose copy of the metadata log is behind learns only after its start that the topic is tiered.
#[test]
fn log_start_offset_of_tiered_replica_stays_below_its_first_local_segment() {
    let mut host = setup::with_configs(&[("segment.ms", "1000")]);
    for _ in 0..2 {
        host.call(&produce(1, batch(host.now, &["a"])));
        host.advance(Duration::from_secs(2));
    }
    host.run_until_idle();
    set_tiered(&mut host, "true");
    host.restart();
    host.disk.remove_file(Path::new("/data/orders-0/00000000000000000000.log")).unwrap();
    host.restart();
    host.run_until_idle();
    host.advance(Duration::from_secs(600));
    let reported = host.to_node.iter().filter_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => entries.iter().find(|entry| entry.partition == 0),
        _ => None,
    });
    let offsets: Vec<_> = reported.map(|entry| (entry.log_start_offset.0, entry.high_watermark.0)).collect();
    assert_eq!(offsets, [(0, 2)]);
    assert!(host.stop(), "the shutdown is clean");
}

#[test]
fn leader_of_tiered_partition_hands_over_unless_it_is_last_in_sync_replica() {
    for (isr, expected) in [(vec![1, 2], vec![DirectoryId::LOST]), (vec![1], vec![])] {
        let mut host = setup::broker();
        let change = PartitionChangeRecord {
            topic_id: ORDERS.id.0,
            partition_id: 0,
            replicas: Some(vec![1, 2]),
            directories: Some(vec![Uuid::from_u128(1000), Uuid::from_u128(2000)]),
            isr: Some(isr),
            ..Default::default()
        };
        host.publish(&[change.into()]);
        set_tiered(&mut host, "true");
        let reported = host.to_node.iter().filter_map(|input| match input {
            NodeMessage::ReplicasPlaced { replicas } => {
                Some(replicas.iter().map(|(_, directory)| *directory))
            }
            _ => None,
        });
        assert_eq!(reported.flatten().collect::<Vec<_>>(), expected);
    }
}
