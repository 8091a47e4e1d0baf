//! Overlapping requests on one connection, and the order in which they take effect.

use ottla_broker::request::ordering::RequestClass;
use ottla_broker::testkit::metadata::ORDERS;
use ottla_broker::testkit::requests::{batch, produce, produce_to, produced, transactional};
use ottla_broker::testkit::wire::encode;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame;
use ottla_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::wire::Writer;

use crate::data_plane::setup;

fn class_of_produce(request: &ProduceRequest) -> RequestClass {
    RequestClass::of(&encode("test", 12, request))
}

fn class_of_add_partitions(version: i16, producer_ids: &[i64]) -> RequestClass {
    let transaction = |id: &i64| AddPartitionsToTxnTransaction { producer_id: *id, ..Default::default() };
    let transactions = producer_ids.iter().map(transaction).collect();
    RequestClass::of(&encode(
        "test",
        version,
        &AddPartitionsToTxnRequest { transactions, ..Default::default() },
    ))
}

#[test]
fn only_writes_of_same_api_and_api_versions_after_fetch_overlap() {
    let class = |api: ApiKey| {
        if api == ApiKey::Produce {
            return class_of_produce(&ProduceRequest { acks: -1, ..Default::default() });
        }
        let mut writer = Writer::new();
        let start = frame::begin_request(&mut writer, api, api.max_stable_version().max(0), 1, None);
        frame::end_frame(&mut writer, start, 0).unwrap();
        RequestClass::of(&writer.into_vec()[4..])
    };
    let pairs =
        ApiKey::ALL.iter().flat_map(|earlier| ApiKey::ALL.iter().map(move |later| (*earlier, *later)));
    let overlapping: Vec<_> =
        pairs.filter(|(earlier, later)| class(*later).may_overlap(class(*earlier))).collect();
    let expected = [
        (ApiKey::Produce, ApiKey::Produce),
        (ApiKey::Fetch, ApiKey::ApiVersions),
        (ApiKey::WriteTxnMarkers, ApiKey::WriteTxnMarkers),
        (ApiKey::WriteShareGroupState, ApiKey::WriteShareGroupState),
    ];
    assert_eq!(overlapping, expected);
}

#[test]
fn produce_does_not_overlap_one_that_it_could_overtake() {
    let now = setup::broker().now;
    let in_transaction =
        |records| ProduceRequest { transactional_id: Some("t".to_owned()), ..produce(-1, records) };
    let kinds = [
        produce(-1, batch(now, &["a"])),
        produce(0, batch(now, &["a"])),
        in_transaction(transactional(now, (7, 0), 0, &["a"])),
        in_transaction(transactional(now, (8, 0), 0, &["a"])),
    ]
    .map(|request| class_of_produce(&request));
    let without_transaction = class_of_produce(&in_transaction(batch(now, &["a"])));
    for (index, later) in kinds.iter().enumerate() {
        assert_eq!(kinds.map(|earlier| later.may_overlap(earlier)), std::array::from_fn(|it| it == index));
        assert!(!without_transaction.may_overlap(*later));
    }
}

#[test]
fn add_partitions_to_txn_overlaps_only_for_different_producers() {
    let earlier = class_of_add_partitions(5, &[7]);
    let later = [(5, &[8][..]), (5, &[7]), (5, &[8, 7]), (3, &[])];
    let overlaps = later.map(|(version, ids)| class_of_add_partitions(version, ids).may_overlap(earlier));
    assert_eq!(overlaps, [true, false, false, false]);
}

#[test]
fn overlapping_produce_requests_append_in_order_on_every_shard() {
    let mut host = setup::broker();
    let mut waiting = Vec::new();
    for (offset, partition) in (0..10).flat_map(|offset| [(offset, 0), (offset, 1)]) {
        let request = produce_to(ORDERS, partition, -1, batch(host.now, &["a"]));
        waiting.push((offset, host.send_in_round(&encode("test", 12, &request)).pending()));
    }
    host.drain();
    host.run_jobs();
    for (offset, id) in waiting {
        assert_eq!(produced(&host.take_response::<ProduceRequest>(id, 12).unwrap()), (0, offset));
    }
}
