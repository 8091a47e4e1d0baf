//! Tests of the early fencing of nodes that hang (docs/design/membership.md#leases).

use super::*;

const FIVE: [i32; 5] = [1, 2, 3, 4, 5];

fn with_two_brokers(id: i32, more: &str) -> NodeSetup {
    node_setup(id, if id <= 3 { "broker,controller" } else { "broker" }, &format!("{STATIC_VOTERS}{more}"))
}

impl Cluster {
    /// Starts the nodes, and lets their leases settle.
    fn steady(ids: &[i32], setup: fn(i32) -> NodeSetup) -> Self {
        let mut cluster = start(ids, setup);
        cluster.run_until("every broker serves", Self::is_every_broker_unfenced);
        cluster.wait(Duration::from_secs(5));
        cluster
    }

    fn wait(&mut self, time: Duration) {
        let end = self.now.mono + time;
        self.run_until("time passes", |cluster| cluster.now.mono >= end);
    }

    fn hang(&mut self, id: i32) {
        self.nodes.remove(&id);
        self.pause(id);
    }

    fn fenced_count(&self) -> usize {
        let of = |host: &NodeHost| host.node.image().cluster.brokers.values().filter(|it| it.fenced).count();
        self.nodes.values().map(of).max().unwrap_or(0)
    }

    /// Returns the time until `count` brokers are fenced, in milliseconds.
    fn time_until_fenced(&mut self, count: usize) -> u128 {
        self.run_until("the brokers are fenced", |cluster| cluster.fenced_count() >= count).as_millis()
    }
}

#[test]
fn hung_broker_is_fenced_in_a_second_and_hung_controller_in_two() {
    for (is_controller, expected) in [(false, 750..1_300), (true, 1_400..2_300)] {
        let mut cluster = Cluster::steady(&[1, 2, 3], combined);
        let leader = cluster.leader().unwrap();
        cluster.hang(if is_controller { leader } else { leader % 3 + 1 });
        let took = cluster.time_until_fenced(1);
        assert!(expected.contains(&took), "{took} ms");
        cluster.wait(Duration::from_secs(20));
        assert_eq!(cluster.fenced_count(), 1);
    }
}

#[test]
fn explicit_session_timeout_turns_early_fencing_off_unless_that_is_set_too() {
    type Case = (fn(i32) -> NodeSetup, std::ops::Range<u128>);
    let cases: [Case; 3] = [
        (|id| with_two_brokers(id, "broker.session.timeout.ms=9000\n"), 7_000..9_100),
        (
            |id| with_two_brokers(id, if id == 4 { "ottla.failure.detection.ms=0\n" } else { "" }),
            7_000..9_100,
        ),
        (
            |id| with_two_brokers(id, "broker.session.timeout.ms=9000\nottla.failure.detection.ms=3000\n"),
            2_700..3_300,
        ),
    ];
    for (setup, expected) in cases {
        let mut cluster = Cluster::steady(&FIVE, setup);
        cluster.hang(4);
        let took = cluster.time_until_fenced(1);
        assert!(expected.contains(&took), "{took} ms");
    }
}

#[test]
fn only_one_broker_or_rack_is_fenced_early() {
    type Case = (fn(i32) -> NodeSetup, std::ops::Range<u128>);
    let cases: [Case; 2] = [
        (|id| with_two_brokers(id, ""), 8_000..9_100),
        (|id| with_two_brokers(id, &format!("broker.rack=r{}\n", id.min(4))), 750..1_300),
    ];
    for (setup, expected) in cases {
        let mut cluster = Cluster::steady(&FIVE, setup);
        [4, 5].into_iter().for_each(|id| cluster.hang(id));
        let took = cluster.time_until_fenced(2);
        assert!(expected.contains(&took), "{took} ms");
    }
}

#[test]
fn one_rack_for_all_brokers_counts_as_no_rack() {
    let mut cluster = Cluster::steady(&FIVE, |id| with_two_brokers(id, "broker.rack=a\n"));
    [4, 5].into_iter().for_each(|id| cluster.hang(id));

    let first = cluster.time_until_fenced(1);
    assert!((750..1_300).contains(&first), "{first} ms");

    let second = first + cluster.time_until_fenced(2);
    assert!((8_000..9_100).contains(&second), "{second} ms");
}

#[test]
fn controller_that_has_lost_most_brokers_blames_none() {
    let mut cluster = Cluster::steady(&[1, 2, 3, 4], |id| {
        let roles = if id == 1 { "broker,controller" } else { "broker" };
        node_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    [2, 3, 4].into_iter().for_each(|id| cluster.partition(1, id));
    cluster.wait(Duration::from_secs(8));
    assert_eq!(cluster.fenced_count(), 0);
}

#[test]
fn fence_is_not_false_if_the_session_would_have_expired() {
    let mut cluster = Cluster::steady(&FIVE, |id| with_two_brokers(id, ""));
    let leader = cluster.leader().unwrap();
    for _ in 0..2 {
        FIVE.into_iter().filter(|id| *id != 4).for_each(|id| cluster.partition(4, id));
        let took = cluster.time_until_fenced(1);
        assert!((750..1_300).contains(&took), "{took} ms");
        cluster.wait(Duration::from_secs(20));
        FIVE.into_iter().filter(|id| *id != 4).for_each(|id| cluster.reconnect(4, id));
        cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
        cluster.wait(Duration::from_secs(10));
    }
    let detector = &cluster.nodes[&leader].node.silence_detector;
    assert_eq!((detector.early_fence_count, detector.false_fence_count), (2, 0));
}

#[test]
fn false_fence_is_counted_and_raises_the_threshold() {
    let mut cluster = Cluster::steady(&FIVE, |id| with_two_brokers(id, ""));
    let leader = cluster.leader().unwrap();
    for (count, expected) in [(1, 750..1_300), (2, 1_750..2_300)] {
        FIVE.into_iter().filter(|id| *id != 4).for_each(|id| cluster.partition(4, id));
        let took = cluster.time_until_fenced(1);
        assert!(expected.contains(&took), "{took} ms");
        FIVE.into_iter().filter(|id| *id != 4).for_each(|id| cluster.reconnect(4, id));
        cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
        cluster.wait(Duration::from_secs(10));
        let detector = &cluster.nodes[&leader].node.silence_detector;
        assert_eq!((detector.early_fence_count, detector.false_fence_count), (count, count));
    }
}
