//! A wall clock that jumps: offsets, waits and what is kept do not depend on it.

use std::time::Duration;

use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::requests::{batch, fetch, fetched, produce, produced};
use ottla_broker::testkit::wire::newest;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::produce_request::ProduceRequest;

use crate::setup;

const DAY_MS: i64 = 86_400_000;
/// Retention is due every five minutes.
const ROUND: Duration = Duration::from_secs(301);

/// Whether the first record is still there.
fn is_kept(client: &mut BrokerHost) -> bool {
    fetched(&client.send(12, &fetch(0, 0, 1)).response()).error_code == 0
}

/// Four records, each in a segment of its own, that are kept for a week.
fn with_segments() -> BrokerHost {
    let mut client = setup::with_configs(&[("segment.bytes", "1048576"), ("retention.ms", "604800000")]);
    let large = "x".repeat(600_000);
    for offset in 0..4 {
        assert_eq!(produced(&client.call(&produce(1, batch(client.now, &[&large])))), (0, offset));
    }
    client.run_jobs();
    client
}

#[test]
fn a_clock_that_jumps_back_and_forth_deletes_nothing_and_disturbs_no_order() {
    let mut client = with_segments();
    let version = newest(ApiKey::Produce);
    for round in 0..200 {
        let jump = [1_000, 60_000, DAY_MS / 24, DAY_MS, 30 * DAY_MS][round % 5]
            * if round % 2 == 0 { 1 } else { -1 };
        client.now.wall.0 += jump;
        let waiting = client.send(version, &produce(-1, batch(client.now, &["a"]))).pending();
        client.run_jobs();
        client.advance(ROUND);
        let answer = client.take_response::<ProduceRequest>(waiting, version).unwrap();
        assert_eq!(produced(&answer), (0, 4 + round as i64));
        client.now.wall.0 -= jump;
        assert!(is_kept(&mut client), "after a jump by {jump} ms");
    }
}

#[test]
fn a_clock_that_was_set_right_for_good_is_believed() {
    let mut client = with_segments();
    client.advance(ROUND);
    client.now.wall.0 += 30 * DAY_MS;
    client.advance(ROUND);
    assert!(is_kept(&mut client), "it may have been a moment's mistake");
    client.advance(ROUND);
    assert!(!is_kept(&mut client));
}
