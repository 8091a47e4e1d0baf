//! Fetches whose limits or quotas cannot serve all partitions or consumers at once. The consumers stay at
//! offset 0, so their backlog never ends.

use std::time::Duration;

use ottla_broker::testkit::metadata::{ORDERS, Topic};
use ottla_broker::testkit::requests::{batch, fetch_from, produce_to};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::FetchResponse;

use crate::data_plane::setup;

const VERSION: i16 = 12;
pub const WIDE: Topic = Topic { partitions: 6, ..ORDERS };
/// The partitions of [`WIDE`] that have records. With three shards, each shard has some.
pub const BUSY: [i32; 4] = [0, 1, 2, 4];
/// A rate at which one batch takes about a second.
const REMOTE_QUOTA: (&str, &str) = ("remote.log.manager.fetch.max.bytes.per.second", "70");
const STEP: Duration = Duration::from_millis(50);

/// The place of the records.
#[derive(Clone, Copy, Debug)]
enum Tier {
    Local,
    Remote,
    ThrottledRemote,
}

fn start(tier: Tier) -> BrokerHost {
    let options = Options { topics: vec![WIDE], ..Options::default() };
    let mut host = setup::start(match tier {
        Tier::Local => options,
        Tier::Remote => setup::with_remote_storage(options),
        Tier::ThrottledRemote => {
            setup::with_remote_storage(Options { broker_configs: vec![REMOTE_QUOTA], ..options })
        }
    });

    for index in BUSY {
        host.call(&produce_to(WIDE, index, 1, batch(host.now, &["a"])));
    }
    if !matches!(tier, Tier::Local) {
        setup::move_to_remote_storage(&mut host);
    }
    host
}

/// Sends a fetch, and lets time pass until it has a response.
fn complete(host: &mut BrokerHost, request: &FetchRequest) -> FetchResponse {
    let outcome = host.send(VERSION, request);
    if outcome.is_response() {
        return outcome.response();
    }

    let pending = outcome.pending();
    for _ in 0..100 {
        host.run_until_idle();
        if let Some(response) = host.take_response::<FetchRequest>(pending, VERSION) {
            return response;
        }
        host.advance(STEP);
    }
    panic!("the fetch has no response");
}

/// Returns the partitions with records in `response`.
fn served(response: &FetchResponse) -> Vec<i32> {
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let served = partitions.filter(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
    served.map(|data| data.partition_index).collect()
}

/// A consumer with a fetch session.
struct Consumer {
    next: FetchRequest,
}

impl Consumer {
    fn new(partitions: &[i32], max_wait_ms: i32, max_bytes: i32) -> Self {
        let offsets: Vec<_> = partitions.iter().map(|index| (*index, 0)).collect();
        Self {
            next: FetchRequest { session_epoch: 0, max_bytes, ..fetch_from(WIDE, &offsets, max_wait_ms, 1) },
        }
    }

    /// Fetches once, and returns the partitions with records.
    fn poll(&mut self, host: &mut BrokerHost) -> Vec<i32> {
        let response = complete(host, &self.next);
        self.next.session_id = response.session_id;
        self.next.session_epoch += 1;
        self.next.topics.clear();
        served(&response)
    }
}

/// Asserts that each busy partition occurs at least half as often in `served` as with equal shares.
#[track_caller]
pub fn assert_fair(served: &[i32], case: &str) {
    let counts = BUSY.map(|index| served.iter().filter(|served| **served == index).count());
    let count_min = (served.len() / BUSY.len() / 2).max(2);
    assert!(counts.iter().all(|count| *count >= count_min), "{case}: {counts:?}");
}

#[test]
fn session_serves_each_partition() {
    for tier in [Tier::Local, Tier::Remote, Tier::ThrottledRemote] {
        // The response has room for one batch, for two, or for all.
        for max_bytes in [1, 150, 1 << 20] {
            let mut host = start(tier);
            let mut consumer = Consumer::new(&[0, 1, 2, 3, 4, 5], 500, max_bytes);
            let served: Vec<i32> = (0..120).flat_map(|_| consumer.poll(&mut host)).collect();
            assert_fair(&served, &format!("{tier:?}, {max_bytes} bytes"));
        }
    }
}

/// Without a session, only the client can change the order.
#[test]
fn fetch_without_session_serves_its_first_partition_with_records() {
    for tier in [Tier::Local, Tier::Remote] {
        let mut host = start(tier);
        let mut offsets = [0, 1, 2, 3, 4, 5].map(|index| (index, 0));
        for first_busy in [0, 1, 2, 4, 4, 0] {
            let request = FetchRequest { max_bytes: 1, ..fetch_from(WIDE, &offsets, 500, 1) };
            assert_eq!(served(&complete(&mut host, &request)), [first_busy], "{tier:?}");
            offsets.rotate_left(1);
        }
    }
}

#[test]
fn eager_consumer_leaves_some_of_the_remote_quota_to_a_slow_one() {
    let mut host = start(Tier::ThrottledRemote);
    let mut eager = Consumer::new(&[0], 0, 1 << 20);
    let mut slow = Consumer::new(&[1], 0, 1 << 20);

    let mut eager_count = 0;
    let mut slow_count = 0;
    for step in 0..2_000 {
        eager_count += eager.poll(&mut host).len();
        if step % 10 == 0 {
            slow_count += slow.poll(&mut host).len();
        }
        host.advance(STEP);
    }

    assert!(slow_count >= 10, "{eager_count} and {slow_count}");
    assert!((90..=110).contains(&(eager_count + slow_count)), "{eager_count} and {slow_count} in 100 s");
}

#[test]
fn consumer_without_a_session_gets_a_share_of_the_remote_quota() {
    let mut host = start(Tier::ThrottledRemote);
    let mut with_session = Consumer::new(&[0], 0, 1 << 20);
    let without_session =
        FetchRequest { session_epoch: -1, max_bytes: 1 << 20, ..fetch_from(WIDE, &[(1, 0)], 0, 1) };

    let mut partitions = Vec::new();
    for _ in 0..2_000 {
        partitions.extend(with_session.poll(&mut host));
        partitions.extend(served(&complete(&mut host, &without_session)));
        host.advance(STEP);
    }

    let count = partitions.iter().filter(|partition| **partition == 1).count();
    assert!(count >= 25, "{count} of {}", partitions.len());
}
