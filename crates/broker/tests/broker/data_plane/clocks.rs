//! Wall clock jumps, which must not affect offsets, timeouts or retention.

use std::time::Duration;

use ottla_broker::testkit::BrokerHost;
use ottla_broker::testkit::requests::{batch, fetch, fetched, produce, produced};
use ottla_broker::testkit::wire::newest;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::produce_request::ProduceRequest;

use crate::data_plane::setup;

const DAY_MS: i64 = 86_400_000;
/// Slightly more than the retention check interval of five minutes.
const ROUND: Duration = Duration::from_secs(301);

/// Returns `true` if the first record still exists.
fn is_kept(host: &mut BrokerHost) -> bool {
    fetched(&host.send(12, &fetch(0, 0, 1)).response()).error_code == 0
}

/// Starts a broker with four records, each in its own segment, and a retention of one week.
fn with_segments() -> BrokerHost {
    let mut host = setup::with_configs(&[("segment.bytes", "1048576"), ("retention.ms", "604800000")]);
    let large = "x".repeat(600_000);
    for offset in 0..4 {
        assert_eq!(produced(&host.call(&produce(1, batch(host.now, &[&large])))), (0, offset));
    }
    host.run_jobs();
    host
}

#[test]
fn wall_clock_jumps_delete_nothing_and_keep_order() {
    let mut host = with_segments();
    let version = newest(ApiKey::Produce);
    for round in 0..200 {
        let jump = [1_000, 60_000, DAY_MS / 24, DAY_MS, 30 * DAY_MS][round % 5]
            * if round % 2 == 0 { 1 } else { -1 };
        host.now.wall.0 += jump;
        let waiting = host.send(version, &produce(-1, batch(host.now, &["a"]))).pending();
        host.run_jobs();
        host.advance(ROUND);
        let response = host.take_response::<ProduceRequest>(waiting, version).unwrap();
        assert_eq!(produced(&response), (0, 4 + round as i64));
        host.now.wall.0 -= jump;
        assert!(is_kept(&mut host), "after a jump by {jump} ms");
    }
}

#[test]
fn retention_by_time_waits_for_a_trusted_clock() {
    let mut host = with_segments();
    host.now.wall.0 += 30 * DAY_MS;
    for _ in 0..3 {
        host.advance(ROUND);
    }
    assert!(is_kept(&mut host));

    host.now.wall.0 -= 30 * DAY_MS;
    host.advance(Duration::from_millis(8 * DAY_MS.unsigned_abs()));
    assert!(!is_kept(&mut host));
}
