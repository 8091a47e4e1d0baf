//! Computes reassignment plans that balance the brokers, drain one of them, or change a replication factor.
//!
//! A plan spreads each partition over as many racks as possible. It then evens out bytes and traffic, and
//! then the number of replicas, as far as that leaves the bytes and the traffic even. It copies as little as
//! it can. Leaderships are balanced in the same way, by reordering replicas, which copies no data.

mod chain;
#[cfg(test)]
mod tests;
mod weights;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_metadata::disk_space;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{BrokerId, TopicPartition};

use self::chain::{Transfer, find_chain};
use self::weights::{Role, Weights};

/// Part of a disk above which it sheds replicas, and new partitions avoid it.
pub const DISK_FULL_RATIO: f64 = 0.85;
/// Part of a disk down to which it sheds replicas.
pub const DISK_SHED_RATIO: f64 = 0.80;
/// Part of a disk up to which balancing fills it. It is below [`DISK_SHED_RATIO`], so that balancing does not
/// move replicas back to a disk that has just shed them.
const DISK_ACCEPT_RATIO: f64 = 0.75;
/// Difference between a broker's count and the mean, as a part of the mean, that [`Tolerance::Steady`]
/// accepts. For example, with a mean of 100 replicas, counts from 90 to 110 are even enough.
const COUNT_TOLERANCE: f64 = 0.1;

/// The size and the usage of the disk of one log directory, in bytes. The size is 0 if it is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The capacity in bytes, or 0 if it is unknown.
    pub total: u64,
    /// The bytes that are not available.
    pub used: u64,
}

impl Disk {
    /// Creates a disk from the numbers of DescribeLogDirs, which are negative if they are unknown.
    #[must_use]
    pub fn described(total: i64, usable: i64) -> Self {
        match (u64::try_from(total), u64::try_from(usable)) {
            (Ok(total), Ok(usable)) => Self { total, used: total.saturating_sub(usable) },
            _ => Self::default(),
        }
    }

    /// Returns the used part, with `added` more bytes.
    #[must_use]
    pub fn ratio(self, added: u64) -> f64 {
        if self.total == 0 { 0.0 } else { self.used.saturating_add(added) as f64 / self.total as f64 }
    }

    /// Returns the bytes that moves may add, which are unlimited if the size is unknown.
    #[must_use]
    pub fn room(self) -> u64 {
        if self.total == 0 { u64::MAX } else { disk_space::room_for_moves(self.total, self.usable()) }
    }

    /// Returns the one of a broker's `disks` on which it creates a moved replica.
    #[must_use]
    pub fn roomiest(disks: impl Iterator<Item = Self>) -> Self {
        disks.filter(|disk| disk.total > 0).max_by_key(|disk| disk.room()).unwrap_or_default()
    }

    /// Returns `true` if a broker would copy `size` more bytes to this disk, even if it keeps the largest
    /// possible reserve of free space. A disk of unknown size has space.
    pub(crate) fn has_space_for_copy(self, size: u64) -> bool {
        self.total == 0
            || disk_space::has_space_for_copy(disk_space::reserve_max(self.total), self.usable(), size)
    }

    const fn usable(self) -> u64 {
        self.total.saturating_sub(self.used)
    }
}

/// The unevenness of the counts that a plan accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// No unevenness: the plan makes every move that evens out the counts.
    None,
    /// As much as new topics cause by chance, unless the plan has other moves anyway.
    Steady,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// The broker's `node.id`.
    pub id: BrokerId,
    /// The rack (`broker.rack`).
    pub rack: Option<String>,
    /// `false` if the broker is down or cordoned.
    pub accepts_replicas: bool,
    /// The disk that gets its new replicas ([`Disk::roomiest`]).
    pub disk: Disk,
}

/// The reassignment of one partition. If `from` equals `to`, only the leadership moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition whose replicas move.
    pub partition: TopicPartition,
    /// The current leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// The current in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// The current replicas, with the preferred leader first.
    pub from: Vec<BrokerId>,
    /// The target replicas.
    pub to: Vec<BrokerId>,
    /// Size of one replica in bytes.
    pub size: u64,
    /// Bytes that are appended per second.
    pub traffic: u64,
    /// `true` if an operator has placed the replicas. Only [`drain`] and a new replication factor change
    /// them.
    pub is_pinned: bool,
    /// Brokers that have recently given up a replica or the leadership, and must not get them back.
    pub left: Vec<BrokerId>,
}

impl Move {
    /// Creates a move that changes nothing, of a partition without load.
    #[must_use]
    pub fn unchanged(
        partition: TopicPartition,
        leader: Option<BrokerId>,
        isr: &[BrokerId],
        replicas: &[BrokerId],
    ) -> Self {
        let isr = isr.to_vec();
        let from = replicas.to_vec();
        let to = replicas.to_vec();
        Self { partition, leader, isr, from, to, size: 0, traffic: 0, is_pinned: false, left: Vec::new() }
    }

    /// Returns the brokers that get a replica.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    /// Returns `true` if the partition has a leader, and all its replicas are in sync.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.leader.is_some() && self.from.iter().all(|id| self.isr.contains(id))
    }

    /// Returns the number of replicas that must be copied.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.added().count()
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
        let plural = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let needed = plural(self.needed, "replica");
        let possible = plural(self.possible, "broker");
        write!(f, "{} needs {needed}, and only {possible} can hold one", self.partition)
    }
}

/// Balances the replicas and preferred leaders of `partitions`, which are all of the cluster, as
/// [unchanged](Move::unchanged) moves. Brokers that are down or cordoned keep their replicas. Partitions with
/// fewer than `replicas` replicas get additional ones.
pub fn rebalance(
    brokers: &[BrokerInfo],
    partitions: Vec<Move>,
    replicas: usize,
    tolerance: Tolerance,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, partitions);

    for index in 0..planner.partitions.len() {
        planner.grow(index, replicas)?;
        while planner.add_rack(index) {}
    }

    planner.even_out(Role::Replica);
    if planner.needs_even_counts(&planner.load, tolerance) {
        while planner.move_one_replica() {}
        while planner.move_chain_of_replicas() {}
    }

    planner.balance_leaders(tolerance);
    Ok(planner.finish())
}

/// Replaces the replicas on the brokers `dead`, in the partitions that have a leader and a broker for them.
#[must_use]
pub fn rebuild(dead: &BTreeSet<BrokerId>, brokers: &[BrokerInfo], partitions: Vec<Move>) -> Vec<Move> {
    let mut planner = Planner::new(brokers, partitions);

    for index in planner.largest_first() {
        for from in dead.iter().copied() {
            let Move { leader, isr, to, is_pinned, .. } = &planner.partitions[index];
            let is_replaceable = to.contains(&from) && leader.is_some() && !isr.contains(&from) && !is_pinned;
            if is_replaceable
                && let Some(to) = planner.best_target(index, Some(from))
                && planner.fits(to, index)
            {
                planner.transfer(Transfer { index, from, to });
            }
        }
    }
    planner.finish()
}

/// Moves at least `size` bytes of the replicas that `is_on_disk` selects off the broker `from`, as far as
/// other disks stay below [`DISK_SHED_RATIO`].
pub fn shed(
    from: BrokerId,
    mut size: u64,
    is_on_disk: impl Fn(&TopicPartition) -> bool,
    brokers: &[BrokerInfo],
    partitions: Vec<Move>,
) -> Vec<Move> {
    let mut planner = Planner::new(brokers, partitions);

    let mut candidates = planner.largest_first();
    candidates.retain(|index| {
        let step = &planner.partitions[*index];
        // While others lag, the controller may have to keep an in-sync replica, so its move frees nothing.
        let can_complete = step.is_in_sync() || (step.leader.is_some() && !step.isr.contains(&from));
        step.size > 0 && can_complete && is_on_disk(&step.partition)
    });

    // A replica that is much larger than needed moves only if the smaller ones do not suffice. So the first
    // pass goes from heavy to light, and takes only replicas of at most twice the bytes that remain to be
    // shed. The second goes from light to heavy, and takes any replica while bytes remain.
    let first_pass = candidates.iter().map(|index| (*index, 2));
    let second_pass = candidates.iter().rev().map(|index| (*index, u64::MAX));
    for (index, factor) in first_pass.chain(second_pass) {
        let replica_size = planner.partitions[index].size;
        if replica_size > size.saturating_mul(factor) {
            continue;
        }

        let ratio = |broker: BrokerId| planner.disk_ratio(broker, index);
        let fits = |to: &BrokerId| {
            planner.may_transfer(Transfer { index, from, to: *to }) && ratio(*to) <= DISK_SHED_RATIO
        };
        let targets = planner.load.keys().copied().filter(fits);
        if let Some(to) = targets.min_by(|a, b| ratio(*a).total_cmp(&ratio(*b))) {
            planner.transfer(Transfer { index, from, to });
            size = size.saturating_sub(replica_size);
        }
    }

    planner.finish()
}

/// Moves all replicas off `node`. A replica that no other broker can take is deleted, if its partition keeps
/// at least `replicas_min`.
pub fn drain(
    node: BrokerId,
    brokers: &[BrokerInfo],
    partitions: Vec<Move>,
    replicas_min: Option<usize>,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, partitions);
    planner.load.remove(&node);

    let mut errors = Vec::new();
    for index in planner.largest_first() {
        let Move { partition, to, .. } = &planner.partitions[index];
        let needed = to.len();
        let possible = to.len().saturating_sub(1);
        if !to.contains(&node) {
            continue;
        }

        // The nodes keep their own state in the node-owned topics, such as the usage history. The replication
        // factor of those follows the number of brokers.
        let kept_min =
            if ottla_metadata::topic_name::is_node_owned(&partition.topic) { Some(1) } else { replicas_min };
        match planner.best_target(index, Some(node)) {
            Some(to) => planner.transfer(Transfer { index, from: node, to }),
            None if kept_min.is_some_and(|min| possible >= min) => planner.remove(index, node),
            None => errors.push(TooFewBrokers { partition: partition.clone(), needed, possible }),
        }
    }

    // Report the partition that would keep the fewest replicas. The command suggests that number as
    // `--replicas`, so it must suffice for all other partitions too.
    match errors.into_iter().min_by_key(|error| error.possible) {
        Some(error) => Err(error),
        None => Ok(planner.finish()),
    }
}

/// Gives each partition of `topic` exactly `factor` replicas. The other topics only count as load.
pub fn resize(
    topic: &str,
    factor: usize,
    brokers: &[BrokerInfo],
    partitions: Vec<Move>,
) -> Result<Vec<Move>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, partitions);
    planner.partitions.retain(|step| &*step.partition.topic == topic);

    for index in 0..planner.partitions.len() {
        planner.grow(index, factor)?;
        planner.shrink(index, factor);
    }
    Ok(planner.finish())
}

/// A plan under construction. The loads and the disks are those that the moves so far would leave.
struct Planner {
    /// The rack of each broker that has one.
    racks: BTreeMap<BrokerId, String>,
    /// Replica count of each broker that accepts new replicas.
    load: BTreeMap<BrokerId, usize>,
    /// The disk that gets each broker's new replicas.
    disks: BTreeMap<BrokerId, Disk>,
    /// Bytes that each broker can still take. A replica that leaves adds none, as it is deleted only later.
    room: BTreeMap<BrokerId, u64>,
    /// The bytes and the traffic of the replicas, and later of the leaderships.
    weights: Weights,
    /// The partitions, including the unchanged ones. An `index` in this file refers to this list.
    partitions: Vec<Move>,
}

impl Planner {
    fn new(brokers: &[BrokerInfo], mut partitions: Vec<Move>) -> Self {
        // The planner moves the first partition that fits. With the topics interleaved, a new broker gets its
        // share of each, and not only partitions of the first, which is the mostly idle `__consumer_offsets`.
        let mut counts = BTreeMap::new();
        for step in &partitions {
            *counts.entry(step.partition.topic.clone()).or_insert(0_i64) += 1;
        }
        partitions.sort_by_cached_key(|step| {
            // The key is the partition's relative position in its topic, `(index + 1/2) / count`, in fixed
            // point. For example, a topic with two partitions has them at 1/4 and 3/4.
            ((2 * i64::from(step.partition.partition) + 1) << 30) / counts[&step.partition.topic]
        });

        let eligible = brokers.iter().filter(|info| info.accepts_replicas);
        let mut load: BTreeMap<BrokerId, usize> = eligible.map(|info| (info.id, 0)).collect_map();
        for broker in partitions.iter().flat_map(|partition| &partition.to) {
            load.entry(*broker).and_modify(|load| *load += 1);
        }

        let racks = brokers.iter().filter_map(|info| Some((info.id, info.rack.clone()?))).collect_map();
        let disks = brokers.iter().map(|info| (info.id, info.disk)).collect_map();
        let weights = Weights::new(Role::Replica, load.keys().copied(), &partitions);
        let room = brokers.iter().map(|info| (info.id, info.disk.room())).collect_map();
        Self { racks, load, disks, room, weights, partitions }
    }

    /// Returns the indexes of the partitions by descending weight.
    fn largest_first(&self) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..self.partitions.len()).collect();
        let key =
            |index: &usize| (self.weights.magnitude(&self.partitions[*index]), self.partitions[*index].size);
        indexes.sort_by(|a, b| key(b).0.total_cmp(&key(a).0).then(key(b).1.cmp(&key(a).1)));
        indexes
    }

    /// Returns `true` if a broker has room for a replica of the partition at `index`.
    fn fits(&self, broker: BrokerId, index: usize) -> bool {
        self.room.get(&broker).is_some_and(|room| self.partitions[index].size < *room)
    }

    fn take_room(&mut self, broker: BrokerId, index: usize) {
        let size = self.partitions[index].size;
        self.room.entry(broker).and_modify(|room| *room = room.saturating_sub(size));
    }

    /// Returns the used part of a broker's disk, with a replica of the partition at `index`.
    fn disk_ratio(&self, broker: BrokerId, index: usize) -> f64 {
        self.disks.get(&broker).map_or(0.0, |disk| disk.ratio(self.partitions[index].size))
    }

    /// Returns `true` unless `counts` are within `tolerance`.
    fn needs_even_counts(&self, counts: &BTreeMap<BrokerId, usize>, tolerance: Tolerance) -> bool {
        let mean = counts.values().sum::<usize>() as f64 / counts.len() as f64;
        tolerance == Tolerance::None
            || counts.values().any(|count| (*count as f64 - mean).abs() > mean * COUNT_TOLERANCE)
            || self.partitions.iter().any(|step| step.from != step.to)
    }

    /// Evens out the weights, with the heaviest partitions first. Nothing moves unless some transfer reduces
    /// a gap of at least `GAP_TO_BEGIN`. If one does, smaller gaps are reduced too.
    fn even_out(&mut self, role: Role) {
        let order = self.largest_first();
        let is_worth_beginning =
            order.iter().any(|index| self.best_transfer(role, *index, weights::GAP_TO_BEGIN).is_some());
        if !is_worth_beginning {
            return;
        }

        // The search above counts as the first pass.
        for _ in 1..weights::PASSES_MAX {
            let mut has_moved = false;
            for index in order.iter().copied() {
                let Some(transfer) = self.best_transfer(role, index, weights::GAP_TO_CONTINUE) else {
                    continue;
                };
                has_moved = true;
                match role {
                    Role::Replica => self.transfer(transfer),
                    Role::Leader => self.transfer_leadership(transfer),
                }
            }
            if !has_moved {
                break;
            }
        }
    }

    /// Returns the transfer in one partition that reduces the largest gap between two brokers, if that is at
    /// least `gap_min`.
    fn best_transfer(&self, role: Role, index: usize, gap_min: f64) -> Option<Transfer> {
        let step = &self.partitions[index];
        let holders = role.holders(step).iter().filter(|id| self.load.contains_key(id));
        let pairs = holders.flat_map(|&from| self.load.keys().map(move |&to| Transfer { index, from, to }));
        let gaps = pairs.filter_map(|transfer| {
            let gap = self.weights.reducible_gap(step, transfer.from, transfer.to)?;
            Some((gap, transfer))
        });

        let is_allowed = |transfer: Transfer| match role {
            Role::Replica => self.can_transfer(transfer),
            Role::Leader => self.can_lead(transfer),
        };
        let possible = gaps.filter(|(gap, transfer)| *gap >= gap_min && is_allowed(*transfer));
        possible.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, transfer)| transfer)
    }

    /// Returns the number of racks of a partition without the replica `removed` and with the replica `added`.
    /// The brokers without a rack count as one.
    fn rack_count(&self, index: usize, removed: Option<BrokerId>, added: Option<BrokerId>) -> usize {
        let kept = self.partitions[index].to.iter().copied().filter(|id| Some(*id) != removed);
        kept.chain(added).map(|id| self.racks.get(&id)).collect_set().len()
    }

    /// Returns the best broker for a new replica, which may replace `removed`. A disk that is not full
    /// is preferred, then more racks, then lower load.
    fn best_target(&self, index: usize, removed: Option<BrokerId>) -> Option<BrokerId> {
        let candidates = self.load.keys().copied().filter(|id| !self.partitions[index].to.contains(id));
        candidates.min_by_key(|id| {
            let is_full = !self.fits(*id, index);
            let racks = Reverse(self.rack_count(index, removed, Some(*id)));
            let weight = self.weights.rank(&self.partitions[index], *id);
            (is_full, racks, self.disk_ratio(*id, index) > DISK_FULL_RATIO, weight, self.load[id])
        })
    }

    /// Returns `true` if a replica may move from `from` to `to`, and that does not reduce the number of
    /// racks.
    fn may_transfer(&self, Transfer { index, from, to }: Transfer) -> bool {
        let Move { to: replicas, is_pinned, .. } = &self.partitions[index];
        replicas.contains(&from)
            && !replicas.contains(&to)
            && self.fits(to, index)
            && !is_pinned
            && self.rack_count(index, Some(from), Some(to)) >= self.rack_count(index, None, None)
    }

    /// Like [`Self::may_transfer`], for a move that only balances. Such a move must also not return to a
    /// broker that the partition has recently left, or fill a disk above [`DISK_ACCEPT_RATIO`].
    fn can_transfer(&self, transfer @ Transfer { index, from, to }: Transfer) -> bool {
        // Brokers may share a file system, whose usage a move does not change. So a disk above the limit
        // still qualifies if it is at most one percentage point fuller than that of `from`.
        let has_space = || {
            let shared = self.disk_ratio(from, index) + 0.01;
            self.disk_ratio(to, index) <= DISK_ACCEPT_RATIO.max(shared)
        };
        self.may_transfer(transfer) && !self.partitions[index].left.contains(&to) && has_space()
    }

    /// Returns `true` if the preferred leader is `from`, and could be `to`.
    fn can_lead(&self, Transfer { index, from, to }: Transfer) -> bool {
        let Move { to: replicas, is_pinned, left, .. } = &self.partitions[index];
        replicas.first() == Some(&from)
            && replicas.contains(&to)
            && self.load.contains_key(&to)
            && !is_pinned
            && !left.contains(&to)
    }

    /// Returns `true` if a transfer that evens out the counts leaves the weights even.
    fn is_harmless(&self, Transfer { index, from, to }: Transfer) -> bool {
        self.weights.is_harmless(&self.partitions[index], from, to)
    }

    fn transfer(&mut self, Transfer { index, from, to }: Transfer) {
        for id in &mut self.partitions[index].to {
            if *id == from {
                *id = to;
            }
        }

        self.load.entry(from).and_modify(|load| *load -= 1);
        self.take_room(to, index);
        self.load.entry(to).and_modify(|load| *load += 1);

        let step = &self.partitions[index];
        self.weights.transfer(step, Some(from), to);
        self.disks.entry(from).and_modify(|disk| disk.used = disk.used.saturating_sub(step.size));
        self.disks.entry(to).and_modify(|disk| disk.used = disk.used.saturating_add(step.size));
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
            self.take_room(target, index);
            self.load.entry(target).and_modify(|load| *load += 1);
            self.weights.transfer(&self.partitions[index], None, target);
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
                let racks = self.rack_count(index, Some(*id), None);
                let load = self.load.get(id);
                (isr.contains(id), Reverse(racks), load.is_some(), *leader == Some(*id), Reverse(load))
            };
            let Some(least) = to.iter().copied().min_by_key(worth) else { return };
            self.remove(index, least);
        }
    }

    /// Moves one replica of a partition to a rack that has none, and returns `true` if there was such a move.
    fn add_rack(&mut self, index: usize) -> bool {
        let replicas = &self.partitions[index].to;
        let racks = self.rack_count(index, None, None);
        if racks >= replicas.len() {
            return false;
        }

        let has_space = |Transfer { from, to, .. }: Transfer| {
            self.disk_ratio(to, index) <= DISK_SHED_RATIO.max(self.disk_ratio(from, index) + 0.01)
        };
        let movable = replicas.iter().filter(|id| self.load.contains_key(id));
        let best = movable
            .filter_map(|&from| Some(Transfer { index, from, to: self.best_target(index, Some(from))? }))
            .filter(|transfer| self.rack_count(index, Some(transfer.from), Some(transfer.to)) > racks)
            .filter(|transfer| self.may_transfer(*transfer) && has_space(*transfer))
            .max_by_key(|transfer| self.load[&transfer.from]);
        let Some(transfer) = best else { return false };

        self.transfer(transfer);
        true
    }

    /// Moves one replica to a broker that has at least two fewer, and returns `true` if there was such a
    /// move. Each move reduces the sum of the squared loads, so repeating it terminates.
    fn move_one_replica(&mut self) -> bool {
        let mut by_load: Vec<(usize, BrokerId)> = self.load.iter().map(|(id, load)| (*load, *id)).collect();
        by_load.sort_unstable();

        // Try the most loaded source first, and for each source the least loaded target first.
        for &(from_load, from) in by_load.iter().rev() {
            for &(to_load, to) in &by_load {
                if to_load + 2 > from_load {
                    break;
                }
                if let Some(index) = self.find_movable(from, to) {
                    self.transfer(Transfer { index, from, to });
                    return true;
                }
            }
        }
        false
    }

    /// Like [`Self::move_one_replica`], but by way of other brokers, which costs a copy for each.
    fn move_chain_of_replicas(&mut self) -> bool {
        let is_allowed = |transfer| self.can_transfer(transfer) && self.is_harmless(transfer);
        let Some(chain) = find_chain(&self.load, self.partitions.len(), is_allowed) else {
            return false;
        };
        for transfer in chain {
            self.transfer(transfer);
        }
        true
    }

    /// Returns the index of a partition whose replica can move from `from` to `to` and leave the weights
    /// even.
    fn find_movable(&self, from: BrokerId, to: BrokerId) -> Option<usize> {
        let mut transfers = (0..self.partitions.len()).map(|index| Transfer { index, from, to });
        transfers
            .find(|transfer| self.can_transfer(*transfer) && self.is_harmless(*transfer))
            .map(|transfer| transfer.index)
    }

    /// Reorders replicas to balance the preferred leaderships.
    fn balance_leaders(&mut self, tolerance: Tolerance) {
        self.weights = Weights::new(Role::Leader, self.load.keys().copied(), &self.partitions);
        self.even_out(Role::Leader);

        let mut leaders: BTreeMap<BrokerId, usize> = self.load.keys().map(|id| (*id, 0)).collect_map();
        for first in self.partitions.iter().filter_map(|partition| partition.to.first()) {
            *leaders.entry(*first).or_default() += 1;
        }
        if !self.needs_even_counts(&leaders, tolerance) {
            return;
        }

        let apply = |planner: &mut Self, leaders: &mut BTreeMap<BrokerId, usize>, transfer: Transfer| {
            planner.transfer_leadership(transfer);
            leaders.entry(transfer.from).and_modify(|count| *count -= 1);
            leaders.entry(transfer.to).and_modify(|count| *count += 1);
        };

        // One pass of direct transfers does most of the work, at a fraction of the cost of the search.
        for index in 0..self.partitions.len() {
            let replicas = &self.partitions[index].to;
            let eligible = replicas.iter().filter(|id| self.load.contains_key(id));
            if let Some((&from, &to)) = replicas.first().zip(eligible.min_by_key(|id| leaders[*id]))
                && leaders[&to] + 2 <= leaders[&from]
                && let transfer = (Transfer { index, from, to })
                && self.can_lead(transfer)
                && self.is_harmless(transfer)
            {
                apply(self, &mut leaders, transfer);
            }
        }

        while let Some(chain) = self.find_chain_of_leaders(&leaders) {
            for transfer in chain {
                apply(self, &mut leaders, transfer);
            }
        }
    }

    /// Returns a chain of leadership transfers that evens out `leaders`, which counts the preferred
    /// leaderships of each broker.
    fn find_chain_of_leaders(&self, leaders: &BTreeMap<BrokerId, usize>) -> Option<Vec<Transfer>> {
        let is_allowed = |transfer| self.can_lead(transfer) && self.is_harmless(transfer);
        find_chain(leaders, self.partitions.len(), is_allowed)
    }

    fn transfer_leadership(&mut self, Transfer { index, from, to }: Transfer) {
        // The sort is stable, so `to` moves to the front and the other replicas keep their order.
        self.partitions[index].to.sort_by_key(|id| *id != to);
        self.weights.transfer(&self.partitions[index], Some(from), to);
    }

    /// Returns the moves that change something, sorted by partition.
    fn finish(mut self) -> Vec<Move> {
        self.partitions.retain(|partition| partition.from != partition.to);
        self.partitions.sort_by(|a, b| a.partition.cmp(&b.partition));
        self.partitions
    }
}
