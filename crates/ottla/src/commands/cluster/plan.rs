//! Computes reassignment plans that balance the brokers or drain one of them.
//!
//! Load is measured in replicas. A plan moves as few replicas as necessary, and never reduces the number of
//! racks of a partition. Leaderships are balanced by reordering replicas, which copies no data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use ottla_client::{Topic, TopicPartition};
use ottla_protocol::types::BrokerId;

/// An unfenced broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// The broker id.
    pub id: BrokerId,
    /// The rack (`broker.rack`).
    pub rack: Option<String>,
    /// `true` if the broker accepts no new replicas.
    pub is_cordoned: bool,
}

/// The reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: TopicPartition,
    /// The current replicas, with the preferred leader first.
    pub from: Vec<BrokerId>,
    /// The target replicas.
    pub to: Vec<BrokerId>,
}

impl Move {
    /// Returns the number of replicas that must be copied.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.to.iter().filter(|broker| !self.from.contains(broker)).count()
    }
}

struct Planner {
    racks: BTreeMap<BrokerId, Option<String>>,
    /// Replica count of each broker that accepts new replicas.
    load: BTreeMap<BrokerId, usize>,
    partitions: Vec<Move>,
}

/// Balances replicas and preferred leaders. Brokers that are down or cordoned keep their replicas. Partitions
/// with fewer than `replicas` replicas get additional ones.
///
/// Errors: fewer than `replicas` brokers accept new replicas.
pub fn rebalance<'a>(
    brokers: &[BrokerInfo],
    topics: impl IntoIterator<Item = &'a Topic>,
    replicas: usize,
) -> anyhow::Result<Vec<Move>> {
    let mut planner = Planner::new(brokers, topics);
    if replicas > planner.load.len() {
        bail!("{replicas} replicas need as many brokers, and {} are up and not cordoned", planner.load.len());
    }
    planner.add_replicas(replicas);
    while planner.move_one_replica() {}
    planner.balance_leaders();
    Ok(planner.finish())
}

/// Moves all replicas off `node`.
///
/// Errors: a partition already has a replica on every other eligible broker.
pub fn drain<'a>(
    node: BrokerId,
    brokers: &[BrokerInfo],
    topics: impl IntoIterator<Item = &'a Topic>,
) -> anyhow::Result<Vec<Move>> {
    let others: Vec<BrokerInfo> = brokers.iter().filter(|info| info.id != node).cloned().collect();
    let mut planner = Planner::new(&others, topics);
    for index in 0..planner.partitions.len() {
        let Some(position) = planner.partitions[index].to.iter().position(|broker| *broker == node) else {
            continue;
        };
        let Some(target) = planner.best_target(index, position) else {
            let Move { partition, from, .. } = &planner.partitions[index];
            bail!(
                "{partition} has {} replicas, and only {} other brokers are up and not cordoned",
                from.len(),
                planner.load.len()
            );
        };
        planner.replace(index, position, target);
    }
    Ok(planner.finish())
}

impl Planner {
    fn new<'a>(brokers: &[BrokerInfo], topics: impl IntoIterator<Item = &'a Topic>) -> Self {
        let partitions: Vec<Move> = topics
            .into_iter()
            .flat_map(|topic| {
                topic.partitions.iter().map(|partition| Move {
                    partition: TopicPartition::new(topic.name.clone(), partition.index),
                    from: partition.replicas.clone(),
                    to: partition.replicas.clone(),
                })
            })
            .collect();
        let eligible = brokers.iter().filter(|info| !info.is_cordoned);
        let mut load: BTreeMap<BrokerId, usize> = eligible.map(|info| (info.id, 0)).collect();
        for broker in partitions.iter().flat_map(|partition| &partition.to) {
            if let Some(load) = load.get_mut(broker) {
                *load += 1;
            }
        }
        let racks = brokers.iter().map(|info| (info.id, info.rack.clone())).collect();
        Self { racks, load, partitions }
    }

    /// Returns the best broker to take over a replica. The broker must not host the partition yet, and must
    /// not reduce its number of racks. More racks are preferred, then lower load.
    fn best_target(&self, index: usize, position: usize) -> Option<BrokerId> {
        let replicas = &self.partitions[index].to;
        let racks_of = |replaced: BrokerId| {
            let after =
                replicas.iter().enumerate().map(|(at, id)| if at == position { replaced } else { *id });
            after.map(|id| self.racks.get(&id)).collect::<BTreeSet<_>>().len()
        };
        let candidates = self.load.iter().filter(|(id, _)| !replicas.contains(id));
        // The current rack count only has to be preserved if the replica is on an eligible broker.
        let racks_now =
            if self.load.contains_key(&replicas[position]) { racks_of(replicas[position]) } else { 0 };
        candidates
            .map(|(id, load)| (std::cmp::Reverse(racks_of(*id)), *load, *id))
            .filter(|(racks, ..)| racks.0 >= racks_now)
            .min()
            .map(|(.., id)| id)
    }

    /// Adds replicas until every partition has `replication_factor` of them. Prefers new racks, then the
    /// least loaded brokers.
    fn add_replicas(&mut self, replication_factor: usize) {
        for index in 0..self.partitions.len() {
            while self.partitions[index].to.len() < replication_factor {
                let replicas = &self.partitions[index].to;
                let racks: BTreeSet<_> = replicas.iter().map(|id| self.racks.get(id)).collect();
                let others = self.load.iter().filter(|(id, _)| !replicas.contains(id));
                let best = others.map(|(id, load)| (racks.contains(&self.racks.get(id)), *load, *id)).min();
                let Some((_, _, target)) = best else { break };
                self.partitions[index].to.push(target);
                self.load.entry(target).and_modify(|load| *load += 1);
            }
        }
    }

    fn replace(&mut self, index: usize, position: usize, target: BrokerId) {
        let previous = std::mem::replace(&mut self.partitions[index].to[position], target);
        if let Some(load) = self.load.get_mut(&previous) {
            *load -= 1;
        }
        if let Some(load) = self.load.get_mut(&target) {
            *load += 1;
        }
    }

    /// Moves one replica to a broker that has at least two fewer, and returns `true` if there was such a
    /// move. Each move reduces the sum of the squared loads, so repeating it terminates.
    fn move_one_replica(&mut self) -> bool {
        let mut by_load: Vec<(usize, BrokerId)> = self.load.iter().map(|(id, load)| (*load, *id)).collect();
        by_load.sort_unstable_by_key(|(load, id)| (std::cmp::Reverse(*load), *id));
        let Some((least, _)) = by_load.last().copied() else { return false };
        for (load, id) in by_load {
            if load < least + 2 {
                return false;
            }
            for index in 0..self.partitions.len() {
                let Some(position) = self.partitions[index].to.iter().position(|broker| *broker == id) else {
                    continue;
                };
                let target = self.best_target(index, position);
                if let Some(target) = target.filter(|target| self.load[target] + 2 <= load) {
                    self.replace(index, position, target);
                    return true;
                }
            }
        }
        false
    }

    /// Reorders replicas to balance the number of preferred leaderships per broker.
    fn balance_leaders(&mut self) {
        let mut leaders: BTreeMap<BrokerId, usize> = self.load.keys().map(|id| (*id, 0)).collect();
        for first in self.partitions.iter().filter_map(|partition| partition.to.first()) {
            *leaders.entry(*first).or_default() += 1;
        }
        let is_up = |id: &BrokerId| self.load.contains_key(id);
        let mut has_changed = true;
        while has_changed {
            has_changed = false;
            for partition in &mut self.partitions {
                let Some(first) = partition.to.first().copied() else { continue };
                let other = partition.to.iter().enumerate().filter(|(_, id)| is_up(id));
                let Some((position, other)) =
                    other.map(|(at, id)| (at, *id)).min_by_key(|(_, id)| leaders[id])
                else {
                    continue;
                };
                if leaders[&other] + 2 <= leaders[&first] {
                    partition.to.swap(0, position);
                    leaders.entry(first).and_modify(|count| *count -= 1);
                    leaders.entry(other).and_modify(|count| *count += 1);
                    has_changed = true;
                }
            }
        }
    }

    fn finish(self) -> Vec<Move> {
        self.partitions.into_iter().filter(|partition| partition.from != partition.to).collect()
    }
}

#[cfg(test)]
mod tests {
    use ottla_client::Partition;
    use ottla_protocol::types::{LeaderEpoch, TopicId};

    use super::*;

    /// Parses brokers such as `1 2@rack !3`, where `!` marks a cordoned broker.
    fn brokers(text: &str) -> Vec<BrokerInfo> {
        let info = |item: &str| {
            let (is_cordoned, item) = (item.starts_with('!'), item.trim_start_matches('!'));
            let (id, rack) = item.split_once('@').map_or((item, None), |(id, rack)| (id, Some(rack.into())));
            BrokerInfo { id: BrokerId(id.parse().unwrap()), rack, is_cordoned }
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
        let moves = drain(BrokerId(3), &brokers("1 2 3 4"), [&topic]).unwrap();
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
        let moves = drain(BrokerId(2), &brokers("1 2 !3 4"), [&topic]).unwrap();
        assert_eq!(counts(&after(&topic, &moves)).0, BTreeMap::from([(1, 4), (4, 4)]));
        assert!(drain(BrokerId(2), &brokers("1 2 !3"), [&topic]).is_err());
    }

    #[test]
    fn rack_of_cordoned_broker_counts() {
        let moves = rebalance(&brokers("1@a 2@b !3@a"), [&topic("2,3 2,3")], 0).unwrap();
        assert_eq!(moves, []);
    }

    #[test]
    fn drain_fails_without_enough_brokers() {
        let error = drain(BrokerId(1), &brokers("1 2"), [&topic("1,2")]).unwrap_err();
        assert_eq!(error.to_string(), "a-0 has 2 replicas, and only 1 other brokers are up and not cordoned");
    }
}
