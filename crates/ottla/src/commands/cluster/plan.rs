//! Which replicas to move, so that brokers are evenly loaded or one of them is empty.
//!
//! Load is counted in replicas. As few of them move as will do; no partition loses a rack. Leaderships are evened out by
//! the order of replicas, which costs no copy.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use ottla_client::{Topic, TopicPartition};
use ottla_protocol::types::BrokerId;

/// A broker that is up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// Its id.
    pub id: BrokerId,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it takes no new replicas.
    pub is_cordoned: bool,
}

/// New replicas for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// Which partition.
    pub partition: TopicPartition,
    /// Its replicas today, the preferred leader first.
    pub from: Vec<BrokerId>,
    /// Its replicas afterwards.
    pub to: Vec<BrokerId>,
}

impl Move {
    /// How many replicas must be copied.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.to.iter().filter(|broker| !self.from.contains(broker)).count()
    }
}

struct Planner {
    racks: BTreeMap<BrokerId, Option<String>>,
    /// Replicas of each broker that may take more.
    load: BTreeMap<BrokerId, usize>,
    partitions: Vec<Move>,
}

/// Spreads replicas and preferred leaders evenly. Brokers that are down or cordoned keep what they have. Partitions with
/// fewer than `replicas` get more.
///
/// Errors: there are not as many brokers.
pub fn rebalance<'a>(
    places: &[Place],
    topics: impl IntoIterator<Item = &'a Topic>,
    replicas: usize,
) -> anyhow::Result<Vec<Move>> {
    let mut planner = Planner::new(places, topics);
    if replicas > planner.load.len() {
        bail!("{replicas} replicas need as many brokers, and {} are up and not cordoned", planner.load.len());
    }
    planner.add_replicas(replicas);
    while planner.move_one_to_the_least_loaded() {}
    planner.even_out_leaders();
    Ok(planner.finish())
}

/// Leaves nothing on `node`.
///
/// Errors: a partition has as many replicas as there are brokers.
pub fn drain<'a>(
    node: BrokerId,
    places: &[Place],
    topics: impl IntoIterator<Item = &'a Topic>,
) -> anyhow::Result<Vec<Move>> {
    let others: Vec<Place> = places.iter().filter(|place| place.id != node).cloned().collect();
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
    fn new<'a>(places: &[Place], topics: impl IntoIterator<Item = &'a Topic>) -> Self {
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
        let open = places.iter().filter(|place| !place.is_cordoned);
        let mut load: BTreeMap<BrokerId, usize> = open.map(|place| (place.id, 0)).collect();
        for broker in partitions.iter().flat_map(|partition| &partition.to) {
            if let Some(load) = load.get_mut(broker) {
                *load += 1;
            }
        }
        let racks = places.iter().map(|place| (place.id, place.rack.clone())).collect();
        Self { racks, load, partitions }
    }

    /// The least loaded broker that may take over this replica: one that has none of the partition, and does not leave it
    /// in fewer racks.
    fn best_target(&self, index: usize, position: usize) -> Option<BrokerId> {
        let replicas = &self.partitions[index].to;
        let racks_of = |replaced: BrokerId| {
            let after =
                replicas.iter().enumerate().map(|(at, id)| if at == position { replaced } else { *id });
            after.map(|id| self.racks.get(&id)).collect::<BTreeSet<_>>().len()
        };
        let candidates = self.load.iter().filter(|(id, _)| !replicas.contains(id));
        // A replica on a broker that is up has a rack to lose.
        let racks_now =
            if self.load.contains_key(&replicas[position]) { racks_of(replicas[position]) } else { 0 };
        candidates
            .map(|(id, load)| (std::cmp::Reverse(racks_of(*id)), *load, *id))
            .filter(|(racks, ..)| racks.0 >= racks_now)
            .min()
            .map(|(.., id)| id)
    }

    /// Gives every partition so many replicas, in as many racks as may be, on the least loaded brokers.
    fn add_replicas(&mut self, wanted: usize) {
        for index in 0..self.partitions.len() {
            while self.partitions[index].to.len() < wanted {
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
        let former = std::mem::replace(&mut self.partitions[index].to[position], target);
        if let Some(load) = self.load.get_mut(&former) {
            *load -= 1;
        }
        if let Some(load) = self.load.get_mut(&target) {
            *load += 1;
        }
    }

    /// Moves one replica from a broker to another that has at least two fewer. Each move makes the sum of the squared
    /// loads smaller, so that it comes to an end.
    fn move_one_to_the_least_loaded(&mut self) -> bool {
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

    /// Puts another replica first wherever that evens out how often each broker comes first.
    fn even_out_leaders(&mut self) {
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

    /// `1 2@rack !3`, of which the last is cordoned.
    fn places(text: &str) -> Vec<Place> {
        let place = |item: &str| {
            let (is_cordoned, item) = (item.starts_with('!'), item.trim_start_matches('!'));
            let (id, rack) = item.split_once('@').map_or((item, None), |(id, rack)| (id, Some(rack.into())));
            Place { id: BrokerId(id.parse().unwrap()), rack, is_cordoned }
        };
        text.split_whitespace().map(place).collect()
    }

    /// `1,2 2,3`: the replicas of each partition.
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
    fn a_new_broker_gets_its_share_and_no_more_moves_than_that() {
        let topic = topic("1,2 2,1 1,2 2,1 1,2 2,1");
        let moves = rebalance(&places("1 2 3"), [&topic], 0).unwrap();
        let (all, first) = counts(&after(&topic, &moves));
        assert_eq!(all, BTreeMap::from([(1, 4), (2, 4), (3, 4)]));
        assert_eq!(first, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
        assert_eq!(moves.iter().map(Move::copies).sum::<usize>(), 4);
    }

    #[test]
    fn what_is_even_stays() {
        assert_eq!(rebalance(&places("1 2 3"), [&topic("1,2 2,3 3,1")], 2).unwrap(), []);
        assert_eq!(rebalance(&places(""), [&topic("1,2")], 0).unwrap(), []);
    }

    #[test]
    fn partitions_get_the_replicas_that_are_wanted() {
        let topic = topic("1 1 1,2 1");
        let moves = rebalance(&places("1@a 2@b 3@b"), [&topic], 2).unwrap();
        let replicas = after(&topic, &moves);
        assert!(replicas.iter().all(|list| list.len() == 2 && list.contains(&1)), "{replicas:?}");
        assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 4), (2, 2), (3, 2)]));
        assert!(rebalance(&places("1 2"), [&topic], 3).is_err());
    }

    #[test]
    fn no_partition_loses_a_rack() {
        let topic = topic("1,3 1,3 1,3 1,3");
        let places = places("1@a 2@a 3@b 4@b");
        let replicas = after(&topic, &rebalance(&places, [&topic], 0).unwrap());
        assert!(replicas.iter().all(|list| list.iter().filter(|id| **id <= 2).count() == 1), "{replicas:?}");
        assert_eq!(counts(&replicas).0, BTreeMap::from([(1, 2), (2, 2), (3, 2), (4, 2)]));
    }

    #[test]
    fn a_drained_broker_has_nothing_left() {
        let topic = topic("1,2 2,3 3,1 4,3");
        let moves = drain(BrokerId(3), &places("1 2 3 4"), [&topic]).unwrap();
        assert_eq!(moves.len(), 3);
        let (all, _) = counts(&after(&topic, &moves));
        assert_eq!(all.get(&3), None);
        assert!(all.values().all(|load| (2..=3).contains(load)), "{all:?}");
    }

    #[test]
    fn a_cordoned_broker_gets_nothing() {
        let topic = topic("1,2 2,1 1,2 2,1");
        assert_eq!(rebalance(&places("1 2 !3"), [&topic], 0).unwrap(), []);
        assert!(rebalance(&places("1 2 !3"), [&topic], 3).is_err());
        let moves = drain(BrokerId(2), &places("1 2 !3 4"), [&topic]).unwrap();
        assert_eq!(counts(&after(&topic, &moves)).0, BTreeMap::from([(1, 4), (4, 4)]));
        assert!(drain(BrokerId(2), &places("1 2 !3"), [&topic]).is_err());
    }

    #[test]
    fn the_rack_of_a_cordoned_broker_counts() {
        let moves = rebalance(&places("1@a 2@b !3@a"), [&topic("2,3 2,3")], 0).unwrap();
        assert_eq!(moves, []);
    }

    #[test]
    fn a_broker_that_is_needed_cannot_be_drained() {
        let error = drain(BrokerId(1), &places("1 2"), [&topic("1,2")]).unwrap_err();
        assert_eq!(error.to_string(), "a-0 has 2 replicas, and only 1 other brokers are up and not cordoned");
    }
}
