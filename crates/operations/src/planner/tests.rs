//! Tests of the planner: examples, and properties of random clusters.

use ottla_client::Partition;
use ottla_protocol::types::{LeaderEpoch, TopicId};

use super::*;

/// Parses brokers such as `1 2@rack !3`, where `!` marks a cordoned broker.
fn brokers(text: &str) -> Vec<BrokerInfo> {
    let info = |item: &str| {
        let (is_cordoned, item) = (item.starts_with('!'), item.trim_start_matches('!'));
        let (id, rack) = item.split_once('@').map_or((item, None), |(id, rack)| (id, Some(rack.into())));
        BrokerInfo { id: BrokerId(id.parse().unwrap()), rack, accepts_replicas: !is_cordoned }
    };
    text.split_whitespace().map(info).collect()
}

/// Parses the replicas of each partition, such as `1,2 2,3`.
fn topic(text: &str) -> Topic {
    let partition = |(index, replicas): (usize, &str)| {
        let replicas: Vec<_> = replicas.split(',').map(|id| BrokerId(id.parse().unwrap())).collect();
        Partition {
            index: i32::try_from(index).unwrap(),
            leader: replicas.first().copied(),
            leader_epoch: LeaderEpoch(0),
            isr: replicas.clone(),
            offline_replicas: Vec::new(),
            replicas,
        }
    };
    Topic {
        name: "a".into(),
        id: TopicId::default(),
        is_internal: false,
        partitions: text.split_whitespace().enumerate().map(partition).collect(),
    }
}

fn after(topic: &Topic, moves: &[Move]) -> Vec<Vec<i32>> {
    let mut replicas: Vec<Vec<BrokerId>> = topic.partitions.iter().map(|p| p.replicas.clone()).collect();
    for step in moves {
        replicas[usize::try_from(step.partition.partition).unwrap()] = step.to.clone();
    }
    replicas.iter().map(|replicas| replicas.iter().map(|id| id.0).collect()).collect()
}

fn counts(replicas: &[Vec<i32>]) -> (BTreeMap<i32, usize>, BTreeMap<i32, usize>) {
    let (mut all, mut first) = (BTreeMap::new(), BTreeMap::new());
    for list in replicas {
        assert_eq!(list.iter().collect::<BTreeSet<_>>().len(), list.len(), "{list:?}");
        *first.entry(list[0]).or_default() += 1;
        list.iter().for_each(|id| *all.entry(*id).or_default() += 1);
    }
    (all, first)
}

#[test]
fn new_broker_gets_its_share_with_minimal_moves() {
    let topic = topic("1,2 2,1 1,2 2,1 1,2 2,1");
    let moves = rebalance(&brokers("1 2 3"), [&topic], 0).unwrap();
    let (all, first) = counts(&after(&topic, &moves));
    assert_eq!(all, BTreeMap::from([(1, 4), (2, 4), (3, 4)]));
    assert_eq!(first, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!(moves.iter().map(Move::copies).sum::<usize>(), 4);
}

#[test]
fn balanced_cluster_needs_no_moves() {
    assert_eq!(rebalance(&brokers("1 2 3"), [&topic("1,2 2,3 3,1")], 2).unwrap(), []);
    assert_eq!(rebalance(&brokers(""), [&topic("1,2")], 0).unwrap(), []);
}

#[test]
fn replication_factor_is_raised_to_target() {
    let topic = topic("1 1 1,2 1");
    let moves = rebalance(&brokers("1@a 2@b 3@b"), [&topic], 2).unwrap();
    let replicas = after(&topic, &moves);
    assert!(replicas.iter().all(|list| list.len() == 2 && list.contains(&1)), "{replicas:?}");
    assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 4), (2, 2), (3, 2)]));
    assert!(rebalance(&brokers("1 2"), [&topic], 3).is_err());
}

#[test]
fn rebalance_preserves_rack_count() {
    let topic = topic("1,3 1,3 1,3 1,3");
    let brokers = brokers("1@a 2@a 3@b 4@b");
    let replicas = after(&topic, &rebalance(&brokers, [&topic], 0).unwrap());
    assert!(replicas.iter().all(|list| list.iter().filter(|id| **id <= 2).count() == 1), "{replicas:?}");
    assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 2), (2, 2), (3, 2), (4, 2)]));
}

#[test]
fn drained_broker_has_no_replicas() {
    let topic = topic("1,2 2,3 3,1 4,3");
    let moves = drain(BrokerId(3), &brokers("1 2 3 4"), [&topic], None).unwrap();
    assert_eq!(moves.len(), 3);
    let (all, _) = counts(&after(&topic, &moves));
    assert_eq!(all.get(&3), None);
    assert!(all.values().all(|load| (2..=3).contains(load)), "{all:?}");
}

#[test]
fn cordoned_broker_gets_no_replicas() {
    let topic = topic("1,2 2,1 1,2 2,1");
    assert_eq!(rebalance(&brokers("1 2 !3"), [&topic], 0).unwrap(), []);
    assert!(rebalance(&brokers("1 2 !3"), [&topic], 3).is_err());
    let moves = drain(BrokerId(2), &brokers("1 2 !3 4"), [&topic], None).unwrap();
    assert_eq!(counts(&after(&topic, &moves)).0, BTreeMap::from([(1, 4), (4, 4)]));
    assert!(drain(BrokerId(2), &brokers("1 2 !3"), [&topic], None).is_err());
}

#[test]
fn rack_of_cordoned_broker_counts() {
    let moves = rebalance(&brokers("1@a 2@b !3@a"), [&topic("2,3 2,3")], 0).unwrap();
    assert_eq!(moves, []);
}

#[test]
fn drain_fails_without_enough_brokers() {
    let error = drain(BrokerId(1), &brokers("1 2"), [&topic("1,2")], None).unwrap_err();
    assert_eq!(error.to_string(), "a-0 needs 2 replicas, and only 1 broker can hold one");
}

#[test]
fn drain_deletes_replica_only_if_allowed_and_no_broker_can_take_it() {
    let (brokers, topic) = (brokers("1 2 3"), topic("3,1,2 3,1"));
    assert!(drain(BrokerId(3), &brokers, [&topic], Some(3)).is_err());
    let moves = drain(BrokerId(3), &brokers, [&topic], Some(2)).unwrap();
    assert_eq!(after(&topic, &moves), [[1, 2], [2, 1]]);
}

#[test]
fn leaderships_pass_through_broker_in_between() {
    // Brokers 1 and 3 share no partition, and broker 2 differs from each by one.
    let (brokers, topic) = (brokers("1 2 3"), topic("1,2 1,2 1 2,3 2,3 3"));
    let moves = rebalance(&brokers, [&topic], 0).unwrap();
    assert_eq!(counts(&after(&topic, &moves)).1, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!(moves.iter().map(Move::copies).sum::<usize>(), 0);
}

#[test]
fn new_broker_gets_share_of_every_topic() {
    let (first, second) = (topic(&"1 ".repeat(20)), Topic { name: "b".into(), ..topic("1 1 1 1") });
    let moves = rebalance(&brokers("1 2"), [&first, &second], 0).unwrap();
    assert_eq!((moves.len(), moves.iter().filter(|it| &*it.partition.topic == "b").count()), (12, 2));
}

#[test]
fn lower_factor_keeps_in_sync_replicas_then_racks_then_leader() {
    let mut topic = topic("1,2,3 2,1,3 1,2,3");
    topic.partitions[2].isr.pop();
    let moves = resize("a", 2, &brokers("1@a 2@a 3@b"), [&topic]).unwrap();
    assert_eq!(after(&topic, &moves), [[1, 3], [2, 3], [1, 2]]);
}

/// A linear congruential generator, so that a failure names its seed.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

/// Returns up to 6 brokers in up to 3 racks, and up to 24 partitions that favor the brokers with low ids.
fn random_cluster(seed: u64) -> (Vec<BrokerInfo>, Topic) {
    let mut random = Random(seed);
    let (count, racks) = (2 + random.below(5), random.below(4));
    let mut broker = |id| BrokerInfo {
        id: BrokerId(id),
        rack: (racks > 0).then(|| random.below(racks).to_string()),
        accepts_replicas: id == 1 || random.below(5) > 0,
    };
    let brokers: Vec<BrokerInfo> = (1..).take(count).map(&mut broker).collect();
    let mut partitions = Vec::new();
    for _ in 0..=random.below(24) {
        let mut ids: Vec<String> = (1..=1 + random.below(count)).map(|id| id.to_string()).collect();
        let factor = 1 + random.below(ids.len().min(4));
        let replicas: Vec<String> = (0..factor).map(|_| ids.swap_remove(random.below(ids.len()))).collect();
        partitions.push(replicas.join(","));
    }
    (brokers, topic(&partitions.join(" ")))
}

fn applied(before: &Topic, moves: &[Move]) -> Topic {
    let list = |ids: &Vec<i32>| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    topic(&after(before, moves).iter().map(list).collect::<Vec<_>>().join(" "))
}

fn rack_count(brokers: &[BrokerInfo], ids: impl IntoIterator<Item = i32>) -> usize {
    ids.into_iter().map(|id| &brokers[id as usize - 1].rack).collect::<BTreeSet<_>>().len()
}

/// Checks that no move repeats a broker or adds one that accepts no replicas, and that the racks are kept.
fn check_moves(brokers: &[BrokerInfo], moves: &[Move], racks_lost_max: usize, seed: u64) {
    for Move { from, to, .. } in moves {
        assert_eq!(to.iter().collect::<BTreeSet<_>>().len(), to.len(), "seed {seed}");
        let mut added = to.iter().filter(|id| !from.contains(id));
        assert!(added.all(|id| brokers[id.0 as usize - 1].accepts_replicas), "seed {seed}");
        let racks = |ids: &[BrokerId]| rack_count(brokers, ids.iter().map(|id| id.0));
        assert!(racks(to) + racks_lost_max >= racks(from).min(to.len()), "seed {seed}");
    }
}

#[test]
fn rebalance_of_random_cluster_is_safe_even_and_final() {
    for seed in 0..1_000 {
        let (brokers, topic) = random_cluster(seed);
        let moves = rebalance(&brokers, [&topic], 0).unwrap();
        check_moves(&brokers, &moves, 0, seed);
        assert!(moves.iter().all(|step| step.from.len() == step.to.len()), "seed {seed}");
        assert_eq!(rebalance(&brokers, [&applied(&topic, &moves)], 0).unwrap(), [], "seed {seed}");

        let replicas = after(&topic, &moves);
        let (all, first) = counts(&replicas);
        let open: Vec<i32> = brokers.iter().filter(|it| it.accepts_replicas).map(|it| it.id.0).collect();
        let of = |counts: &BTreeMap<i32, usize>, id| counts.get(&id).copied().unwrap_or(0);
        let loads = || open.iter().map(|&id| of(&all, id));
        if rack_count(&brokers, brokers.iter().map(|it| it.id.0)) == 1 {
            assert!(loads().max().unwrap() - loads().min().unwrap() <= 1, "seed {seed}: {all:?}");
        }
        // If one broker leads two partitions more than another, then some set of brokers must contain only
        // the first, and lead only partitions that no broker outside of the set could lead.
        for (&high, &low) in open.iter().flat_map(|high| open.iter().map(move |low| (high, low))) {
            let is_barrier = |set: u32| {
                let has = |id: i32| set & (1 << (id - 1)) != 0;
                let mut led = replicas.iter().filter(|ids| has(ids[0]));
                has(high) && !has(low) && led.all(|ids| ids.iter().all(|id| has(*id) || !open.contains(id)))
            };
            let is_even = of(&first, high) < of(&first, low) + 2;
            assert!(is_even || (0..64).any(is_barrier), "seed {seed}: {first:?}");
        }
    }
}

#[test]
fn resize_and_drain_of_random_cluster_reach_their_goal() {
    for seed in 0..1_000 {
        let (brokers, topic) = random_cluster(seed);
        let factor = 1 + seed as usize % brokers.iter().filter(|it| it.accepts_replicas).count();
        let moves = resize("a", factor, &brokers, [&topic]).unwrap();
        check_moves(&brokers, &moves, 0, seed);
        assert!(after(&topic, &moves).iter().all(|ids| ids.len() == factor), "seed {seed}");
        assert!(moves.iter().all(|it| it.copies() == factor.saturating_sub(it.from.len())), "seed {seed}");

        let moves = drain(BrokerId(2), &brokers, [&topic], Some(1)).unwrap();
        check_moves(&brokers, &moves, 1, seed);
        assert_eq!(counts(&after(&topic, &moves)).0.get(&2), None, "seed {seed}");
    }
}
