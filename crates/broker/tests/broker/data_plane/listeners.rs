//! Inter-broker requests are served on the inter-broker listener and rejected on the others.

use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::requests::{batch, fetch, fetched, produce, produced};
use ottla_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use ottla_protocol::messages::delete_share_group_state_request::{
    DeleteShareGroupStateRequest, DeleteStateData, PartitionData,
};
use ottla_protocol::messages::fetch_request::{FetchRequest, ReplicaState};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::types::Uuid;

use crate::data_plane::setup;

fn host() -> BrokerHost {
    let mut host = setup::broker();
    host.connect_to("CLIENTS");
    host
}

#[test]
fn follower_fetch_is_rejected_on_client_listener() {
    let mut host = host();
    let records = batch(host.now, &["a"]);
    assert_eq!(produced(&host.call(&produce(1, records))), (0, 0));
    assert_eq!(fetched(&host.call(&fetch(0, 0, 1))).high_watermark, 1, "consumers are served");
    let old = FetchRequest { replica_id: 2, ..fetch(0, 0, 1) };
    let new =
        FetchRequest { replica_state: ReplicaState { replica_id: 2, replica_epoch: 5 }, ..fetch(0, 0, 1) };
    for (version, request) in [(4, &old), (14, &old), (15, &new), (18, &new)] {
        assert_eq!(fetched(&host.send(version, request).response()).error_code, 29, "version {version}");
    }
    host.connect();
    assert_ne!(fetched(&host.call(&new)).error_code, 29);
}

#[test]
fn write_txn_markers_is_rejected_on_client_listener() {
    let mut host = host();
    let topics = vec![WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0, 1] }];
    let markers = vec![WritableTxnMarker { producer_id: 7, topics, ..Default::default() }];
    let response = host.call(&WriteTxnMarkersRequest { markers });
    let errors: Vec<_> = response.markers[0].topics[0].partitions.iter().map(|it| it.error_code).collect();
    assert_eq!(errors, [31, 31]);
    let records = batch(host.now, &["a"]);
    assert_eq!(produced(&host.call(&produce(1, records))), (0, 0), "the log was empty");
}

#[test]
fn inter_broker_coordinator_requests_are_rejected_on_client_listener() {
    let mut host = host();
    assert_eq!(host.call(&AddPartitionsToTxnRequest::default()).error_code, 31);
    let find =
        FindCoordinatorRequest { key_type: 2, coordinator_keys: vec!["key".into()], ..Default::default() };
    assert_eq!(host.call(&find).coordinators[0].error_code, 31);
    let state =
        DeleteStateData { topic_id: Uuid::from_u128(7), partitions: vec![PartitionData { partition: 0 }] };
    let response = host.call(&DeleteShareGroupStateRequest { group_id: "group".into(), topics: vec![state] });
    assert_eq!(response.results[0].partitions[0].error_code, 31);
}
