//! Irregular input that Kafka accepts.

use ottla_broker::testkit::Outcome;
use ottla_broker::testkit::requests::{batch, fetch, produce, produced};
use ottla_broker::testkit::wire::{decode, encode};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;

use crate::data_plane::setup;

/// Replaces every `~` by a byte that is not valid in UTF-8.
fn malformed(frame: Vec<u8>) -> Vec<u8> {
    frame.into_iter().map(|byte| if byte == b'~' { 0xe9 } else { byte }).collect()
}

#[test]
fn strings_that_are_not_utf8_are_replaced() {
    let mut host = setup::with_groups();
    let request = FindCoordinatorRequest { coordinator_keys: vec!["caf~".into()], ..Default::default() };
    let frame = host.send_frame(&malformed(encode("caf~", 4, &request))).response();
    let found = decode::<FindCoordinatorRequest>(&frame, 4).coordinators.remove(0);
    assert_eq!((found.error_code, &*found.key), (0, "caf\u{fffd}"));

    let mut request = produce(1, bytes::Bytes::new());
    request.topic_data[0].name = "caf~".into();
    let frame = host.send_frame(&malformed(encode("test", 7, &request))).response();
    assert_eq!(produced(&decode::<ProduceRequest>(&frame, 7)), (3, -1));
}

#[test]
fn bytes_after_produce_or_fetch_request_are_ignored() {
    let mut host = setup::broker();
    let request = produce(1, batch(host.now, &["a"]));
    for frame in [encode("test", 7, &request), encode("test", 12, &fetch(0, 0, 1))] {
        assert!(matches!(host.send_frame(&[frame, vec![0; 3]].concat()), Outcome::Response(_)));
    }
}
