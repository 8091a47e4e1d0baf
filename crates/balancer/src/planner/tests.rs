//! Tests of the planner: examples, and properties of random clusters.

use super::*;

/// Parses brokers such as `1 2@rack !3`, where `!` marks a cordoned broker.
fn brokers(text: &str) -> Vec<BrokerInfo> {
    let info = |item: &str| {
        let is_cordoned = item.starts_with('!');
        let item = item.trim_start_matches('!');
        let (id, rack) = item.split_once('@').map_or((item, None), |(id, rack)| (id, Some(rack.into())));
        BrokerInfo {
            id: BrokerId(id.parse().unwrap()),
            rack,
            accepts_replicas: !is_cordoned,
            disk: Disk::default(),
        }
    };
    text.split_whitespace().map(info).collect()
}

/// Parses the replicas of each partition, such as `1,2 2,3`.
fn topic(text: &str) -> Vec<Move> {
    named_topic("a", text)
}

fn named_topic(name: &str, text: &str) -> Vec<Move> {
    let partition = |(index, replicas): (i32, &str)| {
        let replicas: Vec<_> = replicas.split(',').map(|id| BrokerId(id.parse().unwrap())).collect();
        Move::unchanged(TopicPartition::new(name, index), replicas.first().copied(), &replicas, &replicas)
    };
    (0..).zip(text.split_whitespace()).map(partition).collect()
}

fn rebalance(
    brokers: &[BrokerInfo],
    partitions: Vec<Move>,
    replicas: usize,
) -> Result<Vec<Move>, TooFewBrokers> {
    super::rebalance(brokers, partitions, replicas, Tolerance::None)
}

fn after(topic: &[Move], moves: &[Move]) -> Vec<Vec<i32>> {
    let mut replicas: Vec<Vec<BrokerId>> = topic.iter().map(|p| p.from.clone()).collect();
    for step in moves {
        replicas[usize::try_from(step.partition.partition).unwrap()] = step.to.clone();
    }
    replicas.iter().map(|replicas| replicas.iter().map(|id| id.0).collect()).collect()
}

fn counts(replicas: &[Vec<i32>]) -> (BTreeMap<i32, usize>, BTreeMap<i32, usize>) {
    let mut all = BTreeMap::new();
    let mut first = BTreeMap::new();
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
    let moves = rebalance(&brokers("1 2 3"), topic.clone(), 0).unwrap();
    let (all, first) = counts(&after(&topic, &moves));
    assert_eq!(all, BTreeMap::from([(1, 4), (2, 4), (3, 4)]));
    assert_eq!(first, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!(moves.iter().map(Move::copies).sum::<usize>(), 4);
}

#[test]
fn balanced_cluster_needs_no_moves() {
    assert_eq!(rebalance(&brokers("1 2 3"), topic("1,2 2,3 3,1"), 2).unwrap(), []);
    assert_eq!(rebalance(&brokers(""), topic("1,2"), 0).unwrap(), []);
}

#[test]
fn replication_factor_is_raised_to_target() {
    let topic = topic("1 1 1,2 1");
    let moves = rebalance(&brokers("1@a 2@b 3@b"), topic.clone(), 2).unwrap();
    let replicas = after(&topic, &moves);
    assert!(replicas.iter().all(|list| list.len() == 2 && list.contains(&1)), "{replicas:?}");
    assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 4), (2, 2), (3, 2)]));
    assert!(rebalance(&brokers("1 2"), topic.clone(), 3).is_err());
}

#[test]
fn rebalance_preserves_rack_count() {
    let topic = topic("1,3 1,3 1,3 1,3");
    let brokers = brokers("1@a 2@a 3@b 4@b");
    let replicas = after(&topic, &rebalance(&brokers, topic.clone(), 0).unwrap());
    assert!(replicas.iter().all(|list| list.iter().filter(|id| **id <= 2).count() == 1), "{replicas:?}");
    assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 2), (2, 2), (3, 2), (4, 2)]));
}

#[test]
fn drained_broker_has_no_replicas() {
    let topic = topic("1,2 2,3 3,1 4,3");
    let moves = drain(BrokerId(3), &brokers("1 2 3 4"), topic.clone(), None).unwrap();
    assert_eq!(moves.len(), 3);
    let (all, _) = counts(&after(&topic, &moves));
    assert_eq!(all.get(&3), None);
    assert!(all.values().all(|load| (2..=3).contains(load)), "{all:?}");
}

#[test]
fn cordoned_broker_gets_no_replicas() {
    let topic = topic("1,2 2,1 1,2 2,1");
    assert_eq!(rebalance(&brokers("1 2 !3"), topic.clone(), 0).unwrap(), []);
    assert!(rebalance(&brokers("1 2 !3"), topic.clone(), 3).is_err());
    let moves = drain(BrokerId(2), &brokers("1 2 !3 4"), topic.clone(), None).unwrap();
    assert_eq!(counts(&after(&topic, &moves)).0, BTreeMap::from([(1, 4), (4, 4)]));
    assert!(drain(BrokerId(2), &brokers("1 2 !3"), topic.clone(), None).is_err());
}

#[test]
fn rack_of_cordoned_broker_counts() {
    let moves = rebalance(&brokers("1@a 2@b !3@a"), topic("2,3 2,3"), 0).unwrap();
    assert_eq!(moves, []);
}

#[test]
fn drain_fails_without_enough_brokers() {
    let error = drain(BrokerId(1), &brokers("1 2"), topic("1,2"), None).unwrap_err();
    assert_eq!(error.to_string(), "a-0 needs 2 replicas, and only 1 broker can hold one");
}

#[test]
fn drain_shrinks_node_owned_topic_without_enough_brokers() {
    let mut topic = topic("1,2");
    topic[0].partition = TopicPartition::new("__ottla.usage", 0);
    assert_eq!(drain(BrokerId(1), &brokers("1 2"), topic, None).unwrap()[0].to, [BrokerId(2)]);
}

#[test]
fn drain_deletes_replica_only_if_allowed_and_no_broker_can_take_it() {
    let brokers = brokers("1 2 3");
    let topic = topic("3,1,2 3,1");
    assert!(drain(BrokerId(3), &brokers, topic.clone(), Some(3)).is_err());
    let moves = drain(BrokerId(3), &brokers, topic.clone(), Some(2)).unwrap();
    assert_eq!(after(&topic, &moves), [[1, 2], [2, 1]]);
}

#[test]
fn leaderships_pass_through_broker_in_between() {
    // Brokers 1 and 3 share no partition, and broker 2 differs from each by one.
    let brokers = brokers("1 2 3");
    let topic = topic("1,2 1,2 1 2,3 2,3 3");
    let moves = rebalance(&brokers, topic.clone(), 0).unwrap();
    assert_eq!(counts(&after(&topic, &moves)).1, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!(moves.iter().map(Move::copies).sum::<usize>(), 0);
}

#[test]
fn new_broker_gets_share_of_every_topic() {
    let first = topic(&"1 ".repeat(20));
    let second = named_topic("b", "1 1 1 1");
    let moves = rebalance(&brokers("1 2"), [first, second].concat(), 0).unwrap();
    assert_eq!((moves.len(), moves.iter().filter(|it| &*it.partition.topic == "b").count()), (12, 2));
}

#[test]
fn lower_factor_keeps_in_sync_replicas_then_racks_then_leader() {
    let mut topic = topic("1,2,3 2,1,3 1,2,3");
    topic[2].isr.pop();
    let moves = resize("a", 2, &brokers("1@a 2@a 3@b"), topic.clone()).unwrap();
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
fn random_cluster(seed: u64) -> (Vec<BrokerInfo>, Vec<Move>) {
    let mut random = Random(seed);
    let count = 2 + random.below(5);
    let racks = random.below(4);
    let mut broker = |id| BrokerInfo {
        id: BrokerId(id),
        rack: (racks > 0).then(|| random.below(racks).to_string()),
        accepts_replicas: id == 1 || random.below(5) > 0,
        disk: Disk::default(),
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

fn applied(before: &[Move], moves: &[Move]) -> Vec<Move> {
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
        let moves = rebalance(&brokers, topic.clone(), 0).unwrap();
        check_moves(&brokers, &moves, 0, seed);
        assert!(moves.iter().all(|step| step.from.len() == step.to.len()), "seed {seed}");
        assert_eq!(rebalance(&brokers, applied(&topic, &moves), 0).unwrap(), [], "seed {seed}");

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
        let moves = resize("a", factor, &brokers, topic.clone()).unwrap();
        check_moves(&brokers, &moves, 0, seed);
        assert!(after(&topic, &moves).iter().all(|ids| ids.len() == factor), "seed {seed}");
        assert!(moves.iter().all(|it| it.copies() == factor.saturating_sub(it.from.len())), "seed {seed}");

        let moves = drain(BrokerId(2), &brokers, topic.clone(), Some(1)).unwrap();
        check_moves(&brokers, &moves, 1, seed);
        assert_eq!(counts(&after(&topic, &moves)).0.get(&2), None, "seed {seed}");
    }
}

const MIB: u64 = 1 << 20;

/// Returns `partitions` after `moves`, with their loads.
fn moved(partitions: &[Move], moves: &[Move]) -> Vec<Move> {
    let target =
        |step: &Move| moves.iter().find(|it| it.partition == step.partition).unwrap_or(step).to.clone();
    partitions.iter().map(|step| Move { from: target(step), to: target(step), ..step.clone() }).collect()
}

/// Returns the largest distance of a broker from the mean of `load`, as a part of that mean.
fn deviation(brokers: &[BrokerInfo], partitions: &[Move], role: Role, load: fn(&Move) -> u64) -> f64 {
    let of = |id| partitions.iter().filter(|it| role.holders(it).contains(&id)).map(load).sum::<u64>() as f64;
    let mean = brokers.iter().map(|it| of(it.id)).sum::<f64>() / brokers.len() as f64;
    brokers.iter().map(|it| (of(it.id) / mean - 1.0).abs()).fold(0.0, f64::max)
}

#[test]
fn new_broker_gets_its_share_of_bytes_traffic_and_counts_and_the_plan_is_final() {
    for seed in 0..200 {
        let mut random = Random(seed);
        let brokers = brokers("1 2 3 4");
        let mut busy = topic(&"1,2,3 2,3,1 3,1,2 ".repeat(8 + random.below(8)));
        for step in &mut busy {
            step.size = (20 + random.below(60) as u64) * MIB;
            step.traffic = step.size / 100 + random.below(100_000) as u64;
        }
        let before = [named_topic("__idle", &"1,2,3 ".repeat(50)), busy].concat();
        let moves = super::rebalance(&brokers, before.clone(), 0, Tolerance::Steady).unwrap();
        let after = moved(&before, &moves);
        for role in [Role::Replica, Role::Leader] {
            let loads: [fn(&Move) -> u64; 3] = [|it| it.size, |it| it.traffic, |_| 1];
            let deviations = loads.map(|load| deviation(&brokers, &after, role, load));
            assert!(deviations.iter().all(|it| *it < 0.15), "seed {seed}, {role:?}: {deviations:?}");
        }
        let copied: u64 = moves.iter().map(|it| it.size * it.copies() as u64).sum();
        assert!(copied < before.iter().map(|it| it.size).sum::<u64>() * 85 / 100, "seed {seed}");

        let noisy = |step: &Move| Move {
            traffic: step.traffic * (90 + random.below(20) as u64) / 100,
            ..step.clone()
        };
        let later = after.iter().map(noisy).collect();
        assert_eq!(super::rebalance(&brokers, later, 0, Tolerance::Steady).unwrap(), [], "seed {seed}");
    }
}

#[test]
fn equal_counts_with_unequal_bytes_are_evened_out() {
    let mut topic = topic("1 1 1 1 2 2 2 2");
    let brokers = brokers("1 2");
    topic[..4].iter_mut().for_each(|step| step.size = 100 * MIB);
    let after = moved(&topic, &rebalance(&brokers, topic.clone(), 0).unwrap());
    assert_eq!(deviation(&brokers, &after, Role::Replica, |it| it.size), 0.0);
    assert_eq!(deviation(&brokers, &after, Role::Replica, |_| 1), 0.0);
}

#[test]
fn chain_does_not_move_two_replicas_of_a_partition_into_one_rack() {
    let brokers = brokers("1@a 2@c 3@b 4@c");
    let mut topic = topic("1,3 2 1 1 2 3 4");

    // Broker 1 has two replicas more than broker 4. The pinned bytes rise by about 4% from each broker to the
    // next, so a replica can move up by only one broker. The only chain from 1 to 4 would move partition 0
    // from 1 to 2 and from 3 to 4, which are both in rack c.
    for (step, size) in topic.iter_mut().zip([1, 1, 500, 500, 1040, 1080, 1120]) {
        step.size = size * MIB;
        step.is_pinned = size > 1;
    }

    let replicas = after(&topic, &rebalance(&brokers, topic.clone(), 0).unwrap());
    assert_eq!(rack_count(&brokers, replicas[0].clone()), 2, "{replicas:?}");
}

#[test]
fn pinned_and_recently_moved_replicas_stay() {
    let mut topic = topic("1,2 1,2 1,2 1,2");
    topic[..2].iter_mut().for_each(|step| step.is_pinned = true);
    topic[2..].iter_mut().for_each(|step| step.left = vec![BrokerId(2), BrokerId(3)]);
    assert_eq!(rebalance(&brokers("1 2 3"), topic, 0).unwrap(), []);
}

#[test]
fn rebuild_replaces_only_dead_replicas_of_partitions_with_a_leader() {
    let mut topic = topic("1,2,3 3,1 3 3,2 1,2");
    topic.iter_mut().for_each(|step| step.isr.retain(|id| step.from.len() == 1 || id.0 != 3));
    topic[2].leader = None;
    topic[3].is_pinned = true;
    let moves = rebuild(&[BrokerId(3)].into(), &brokers("1 2 !3 4"), topic.clone());
    assert_eq!(after(&topic, &moves), [vec![1, 2, 4], vec![4, 1], vec![3], vec![3, 2], vec![1, 2]]);
}

#[test]
fn full_disk_sheds_what_is_needed_and_does_not_get_it_back() {
    let mut topic = topic("1 1 1 1");
    let mut brokers = brokers("1 2 3");
    topic.iter_mut().zip([70, 9, 8, 3]).for_each(|(step, size)| step.size = size * MIB);
    for (broker, (total, used)) in brokers.iter_mut().zip([(100, 90), (100, 79), (1000, 0)]) {
        broker.disk = Disk { total: total * MIB, used: used * MIB };
    }
    let moves = shed(BrokerId(1), 10 * MIB, |_| true, &brokers, topic.clone());
    assert_eq!(after(&topic, &moves), [[1], [3], [1], [3]]);
    brokers[0].disk.used = 78 * MIB;
    brokers[2].disk.used = 12 * MIB;
    let back = rebalance(&brokers, moved(&topic, &moves), 0).unwrap();
    assert!(back.iter().all(|step| step.added().all(|id| id.0 != 1)), "{back:?}");
}
