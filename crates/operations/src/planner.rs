//! Computes reassignment plans that balance the brokers, drain one of them, or change a replication factor.
//!
//! Load is measured in replicas. A plan spreads each partition over as many racks as possible, and otherwise
//! copies as few replicas as it can. Leaderships are balanced by reordering replicas, which copies no data.

mod chain;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_client::{Topic, TopicPartition};
use ottla_monitor::format::plural;
use ottla_protocol::types::BrokerId;

use self::chain::{Transfer, find_chain};

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// The broker id.
    pub id: BrokerId,
    /// The rack (`broker.rack`).
    pub rack: Option<String>,
    /// `false` if the broker is down or cordoned.
    pub accepts_replicas: bool,
}

/// The reassignment of one partition. If `from` equals `to`, only the leadership moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: TopicPartition,
    /// The current leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The current in-sync replicas.
    pub isr: Vec<BrokerId>,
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

/// The error of a plan in which a partition needs more replicas than there are brokers for it.
#[derive(Debug)]
pub struct TooFewBrokers {
    /// The partition that is left with the fewest replicas.
    pub partition: TopicPartition,
    /// Number of replicas that it needs.
    pub needed: usize,
    /// Number of replicas that it can have.
    pub possible: usize,
}

impl fmt::Display for TooFewBrokers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (needed, possible) = (plural(self.needed, "replica"), plural(self.possible, "broker"));
        write!(f, "{} needs {needed}, and only {possible} can hold one", self.partition)
    }
}

/// Balances replicas and preferred leaders. Brokers that are down or cordoned keep their replicas. Partitions
/// with fewer than `replicas` replicas get additional ones.
pub fn rebalance<'a>(
    brokers: &[BrokerInfo],
    topics: impl IntoIterator<Item = &'a Topic>,
    replicas: usize,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, topics);
    for index in 0..planner.partitions.len() {
        planner.grow(index, replicas)?;
        while planner.add_rack(index) {}
    }
    while planner.move_one_replica() {}
    while planner.move_chain_of_replicas() {}
    planner.balance_leaders();
    Ok(planner.finish())
}

/// Moves all replicas off `node`. A replica that no other broker can take is deleted, if its partition keeps
/// at least `replicas_min`.
pub fn drain<'a>(
    node: BrokerId,
    brokers: &[BrokerInfo],
    topics: impl IntoIterator<Item = &'a Topic>,
    replicas_min: Option<usize>,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, topics);
    planner.load.remove(&node);
    let mut errors = Vec::new();
    for index in 0..planner.partitions.len() {
        let Move { partition, to, .. } = &planner.partitions[index];
        let (needed, possible) = (to.len(), to.len().saturating_sub(1));
        if !to.contains(&node) {
            continue;
        }
        match planner.best_target(index, Some(node)) {
            Some(to) => planner.transfer(Transfer { index, from: node, to }),
            None if replicas_min.is_some_and(|min| possible >= min) => planner.remove(index, node),
            None => errors.push(TooFewBrokers { partition: partition.clone(), needed, possible }),
        }
    }
    errors.into_iter().min_by_key(|error| error.possible).map_or_else(|| Ok(planner.finish()), Err)
}

/// Gives each partition of `topic` exactly `factor` replicas. The other topics only count as load.
pub fn resize<'a>(
    topic: &str,
    factor: usize,
    brokers: &[BrokerInfo],
    topics: impl IntoIterator<Item = &'a Topic>,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, topics);
    planner.partitions.retain(|step| &*step.partition.topic == topic);
    for index in 0..planner.partitions.len() {
        planner.grow(index, factor)?;
        planner.shrink(index, factor);
    }
    Ok(planner.finish())
}

/// Returns a move without any change for each partition of `topic`.
pub fn unchanged(topic: &Topic) -> impl Iterator<Item = Move> {
    topic.partitions.iter().map(|partition| Move {
        partition: TopicPartition::new(topic.name.clone(), partition.index),
        leader: partition.leader,
        isr: partition.isr.clone(),
        from: partition.replicas.clone(),
        to: partition.replicas.clone(),
    })
}

struct Planner {
    racks: BTreeMap<BrokerId, String>,
    /// Replica count of each broker that accepts new replicas.
    load: BTreeMap<BrokerId, usize>,
    partitions: Vec<Move>,
}

impl Planner {
    fn new<'a>(brokers: &[BrokerInfo], topics: impl IntoIterator<Item = &'a Topic>) -> Self {
        // The planner moves the first partition that fits. With the topics interleaved, a new broker gets its
        // share of each, and not only partitions of the first, which is the mostly idle `__consumer_offsets`.
        let mut partitions: Vec<(f64, Move)> = Vec::new();
        for topic in topics {
            let position = |index: i32| (f64::from(index) + 0.5) / f64::from(topic.partition_count());
            partitions.extend(unchanged(topic).map(|step| (position(step.partition.partition), step)));
        }
        partitions.sort_by(|a, b| a.0.total_cmp(&b.0));
        let partitions: Vec<Move> = partitions.into_iter().map(|(_, step)| step).collect();
        let eligible = brokers.iter().filter(|info| info.accepts_replicas);
        let mut load: BTreeMap<BrokerId, usize> = eligible.map(|info| (info.id, 0)).collect();
        for broker in partitions.iter().flat_map(|partition| &partition.to) {
            load.entry(*broker).and_modify(|load| *load += 1);
        }
        let racks = brokers.iter().filter_map(|info| Some((info.id, info.rack.clone()?))).collect();
        Self { racks, load, partitions }
    }

    /// Returns the number of racks of a partition without the replica `removed` and with the replica `added`.
    /// The brokers without a rack count as one.
    fn rack_count(&self, index: usize, removed: Option<BrokerId>, added: Option<BrokerId>) -> usize {
        let kept = self.partitions[index].to.iter().copied().filter(|id| Some(*id) != removed);
        kept.chain(added).map(|id| self.racks.get(&id)).collect::<BTreeSet<_>>().len()
    }

    /// Returns the best broker for a new replica, which may replace `removed`. More racks are preferred, then
    /// lower load.
    fn best_target(&self, index: usize, removed: Option<BrokerId>) -> Option<BrokerId> {
        let candidates = self.load.keys().copied().filter(|id| !self.partitions[index].to.contains(id));
        candidates.min_by_key(|id| (Reverse(self.rack_count(index, removed, Some(*id))), self.load[id]))
    }

    /// Returns `true` if a replica can move from `from` to `to` without reducing the number of racks.
    fn can_transfer(&self, Transfer { index, from, to }: Transfer) -> bool {
        let replicas = &self.partitions[index].to;
        replicas.contains(&from)
            && !replicas.contains(&to)
            && self.rack_count(index, Some(from), Some(to)) >= self.rack_count(index, None, None)
    }

    fn transfer(&mut self, Transfer { index, from, to }: Transfer) {
        self.partitions[index].to.iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
        self.load.entry(from).and_modify(|load| *load -= 1);
        self.load.entry(to).and_modify(|load| *load += 1);
    }

    fn remove(&mut self, index: usize, broker: BrokerId) {
        self.partitions[index].to.retain(|id| *id != broker);
        self.load.entry(broker).and_modify(|load| *load -= 1);
    }

    /// Adds replicas to a partition until it has `factor` of them.
    fn grow(&mut self, index: usize, factor: usize) -> Result<(), TooFewBrokers> {
        while self.partitions[index].to.len() < factor {
            let Some(target) = self.best_target(index, None) else {
                let Move { partition, to, .. } = &self.partitions[index];
                return Err(TooFewBrokers {
                    partition: partition.clone(),
                    needed: factor,
                    possible: to.len(),
                });
            };
            self.partitions[index].to.push(target);
            self.load.entry(target).and_modify(|load| *load += 1);
        }
        Ok(())
    }

    /// Removes replicas from a partition until it has `factor` of them. It keeps, in this order of
    /// importance: in-sync replicas, racks, brokers that are not cordoned, the leader, and less loaded
    /// brokers.
    fn shrink(&mut self, index: usize, factor: usize) {
        while self.partitions[index].to.len() > factor {
            let Move { leader, isr, to, .. } = &self.partitions[index];
            let worth = |id: &BrokerId| {
                let (racks, load) = (self.rack_count(index, Some(*id), None), self.load.get(id));
                (isr.contains(id), Reverse(racks), load.is_some(), *leader == Some(*id), Reverse(load))
            };
            let Some(least) = to.iter().copied().min_by_key(worth) else { return };
            self.remove(index, least);
        }
    }

    /// Moves one replica of a partition to a rack that has none, and returns `true` if there was such a move.
    fn add_rack(&mut self, index: usize) -> bool {
        let (replicas, racks) = (&self.partitions[index].to, self.rack_count(index, None, None));
        let movable = replicas.iter().filter(|id| racks < replicas.len() && self.load.contains_key(id));
        let best = movable
            .filter_map(|&from| Some(Transfer { index, from, to: self.best_target(index, Some(from))? }))
            .filter(|it| self.rack_count(index, Some(it.from), Some(it.to)) > racks)
            .max_by_key(|it| self.load[&it.from]);
        best.map(|transfer| self.transfer(transfer)).is_some()
    }

    /// Moves one replica to a broker that has at least two fewer, and returns `true` if there was such a
    /// move. Each move reduces the sum of the squared loads, so repeating it terminates.
    fn move_one_replica(&mut self) -> bool {
        let mut by_load: Vec<(usize, BrokerId)> = self.load.iter().map(|(id, load)| (*load, *id)).collect();
        by_load.sort_unstable();
        let mut pairs = by_load.iter().rev().flat_map(|&(load, from)| {
            by_load.iter().take_while(move |(lower, _)| lower + 2 <= load).map(move |&(_, to)| (from, to))
        });
        let found =
            pairs.find_map(|(from, to)| Some(Transfer { index: self.find_movable(from, to)?, from, to }));
        found.map(|transfer| self.transfer(transfer)).is_some()
    }

    /// Like [`Self::move_one_replica`], but by way of other brokers, which costs a copy for each.
    fn move_chain_of_replicas(&mut self) -> bool {
        let chain = find_chain(&self.load, |from, to| self.find_movable(from, to));
        chain.map(|chain| chain.into_iter().for_each(|transfer| self.transfer(transfer))).is_some()
    }

    fn find_movable(&self, from: BrokerId, to: BrokerId) -> Option<usize> {
        (0..self.partitions.len()).find(|&index| self.can_transfer(Transfer { index, from, to }))
    }

    /// Reorders replicas to balance the number of preferred leaderships per broker.
    fn balance_leaders(&mut self) {
        let mut leaders: BTreeMap<BrokerId, usize> = self.load.keys().map(|id| (*id, 0)).collect();
        for first in self.partitions.iter().filter_map(|partition| partition.to.first()) {
            *leaders.entry(*first).or_default() += 1;
        }
        // One pass of direct transfers does most of the work, at a fraction of the cost of the search.
        for index in 0..self.partitions.len() {
            let replicas = &self.partitions[index].to;
            let eligible = replicas.iter().filter(|id| self.load.contains_key(id));
            if let Some((&from, &to)) = replicas.first().zip(eligible.min_by_key(|id| leaders[*id]))
                && leaders[&to] + 2 <= leaders[&from]
            {
                self.transfer_leadership(Transfer { index, from, to }, &mut leaders);
            }
        }
        while let Some(chain) = find_chain(&leaders, |from, to| self.find_shared(from, to)) {
            chain.into_iter().for_each(|transfer| self.transfer_leadership(transfer, &mut leaders));
        }
    }

    /// Returns a partition whose preferred leader is `from`, and could be `to`.
    fn find_shared(&self, from: BrokerId, to: BrokerId) -> Option<usize> {
        self.load.get(&to)?;
        self.partitions.iter().position(|it| it.to.first() == Some(&from) && it.to.contains(&to))
    }

    fn transfer_leadership(&mut self, transfer: Transfer, leaders: &mut BTreeMap<BrokerId, usize>) {
        self.partitions[transfer.index].to.sort_by_key(|id| *id != transfer.to);
        leaders.entry(transfer.from).and_modify(|count| *count -= 1);
        leaders.entry(transfer.to).and_modify(|count| *count += 1);
    }

    fn finish(mut self) -> Vec<Move> {
        self.partitions.retain(|partition| partition.from != partition.to);
        self.partitions.sort_by(|a, b| a.partition.cmp(&b.partition));
        self.partitions
    }
}
