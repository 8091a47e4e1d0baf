//! Tests of the rules on simulated samples, at the default interval.

use ottla_broker::metrics::ApiMetrics;

use super::*;

const INTERVAL: Duration = Duration::from_secs(5);

/// Returns `true` if `slow_requests` is found after six samples, before each of which `record` runs.
fn is_reported(api: ApiKey, waiting_since: Option<Monotonic>, record: fn(&mut ApiMetrics)) -> bool {
    let kind = RequestKind::of(api);
    let mut state = State::default();
    let mut reading = Reading::default();
    reading.total.waiting_since.extend(waiting_since.map(|since| (kind, since)));

    for sample in 1..=6 {
        reading.at = Monotonic(0) + INTERVAL * sample;
        record(reading.total.requests.kinds.entry(kind).or_default());
        state.sample_requests(&reading, INTERVAL);
    }
    state.slow_requests(BrokerId(1)).is_some()
}

#[test]
fn slow_and_hanging_requests_are_reported() {
    assert!(is_reported(ApiKey::Produce, None, |metrics| metrics.total_time.record(INTERVAL)));
    assert!(is_reported(ApiKey::OffsetCommit, Some(Monotonic(0)), |_| {}));
    assert!(is_reported(ApiKey::Fetch, None, |metrics| metrics.local_time.record(INTERVAL)));
}

#[test]
fn long_polls_and_throttled_requests_are_not_slow() {
    assert!(!is_reported(ApiKey::Fetch, Some(Monotonic(0)), |metrics| metrics.total_time.record(INTERVAL)));
    assert!(!is_reported(ApiKey::Produce, None, |metrics| {
        metrics.total_time.record(INTERVAL);
        metrics.held_total_time.record(INTERVAL);
    }));
}

#[test]
fn follower_is_blamed_only_if_its_leader_is_not_the_cause() {
    let blamed = |shard_ms: f64, followers_ms: &[f64]| {
        let mut state = State::default();
        for _ in 0..6 {
            state.shards.push(Some(shard_ms), SHARD_BOUNDS);
            for (id, ms) in (2..).zip(followers_ms) {
                state.followers.entry(BrokerId(id)).or_default().push(Some(*ms), FOLLOWER_BOUNDS);
            }
        }
        state.slow_followers()
    };

    assert_eq!(blamed(1.0, &[2.0, 400.0]), [BrokerId(3)]);
    assert_eq!(blamed(1.0, &[400.0]), [BrokerId(2)]);
    assert!(blamed(1.0, &[300.0, 400.0]).is_empty());
    assert!(blamed(400.0, &[400.0]).is_empty());
}
