//! The balancer's decisions about disk space, which count the bytes in flight.

use std::collections::BTreeMap;

use ottla_metadata::image::PartitionRegistration;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{BrokerId, TopicPartition};

use super::{Balancer, Step};
use crate::Obstacle;
use crate::planner::{self, BrokerInfo, DISK_FULL_RATIO, DISK_SHED_RATIO, Disk, Move};
use crate::survey::find;

impl Balancer {
    /// Returns the brokers for the planner, with their disks as they will be after the moves in progress.
    pub(super) fn brokers(&self, step: &Step<'_>) -> Vec<BrokerInfo> {
        let in_flight = if has_bug(Bug::FillDisks) { BTreeMap::new() } else { self.bytes_in_flight(step) };
        let brokers = step.image.cluster.brokers.values().map(|broker| {
            let usage = self.usage.brokers.get(&broker.id);
            let mut disk = usage.map_or_else(Disk::default, |usage| usage.destination);
            disk.used = disk.used.saturating_add(in_flight.get(&broker.id).copied().unwrap_or(0));
            BrokerInfo {
                id: broker.id,
                rack: broker.rack.as_deref().map(str::to_owned),
                accepts_replicas: self.accepting.contains(&broker.id),
                disk,
            }
        });
        brokers.collect()
    }

    /// Returns the bytes that each broker has received since its last measurement, or has yet to receive, for
    /// the replicas that it is copying.
    fn bytes_in_flight(&self, step: &Step<'_>) -> BTreeMap<BrokerId, u64> {
        let survey = &step.survey;
        let lagging = survey.lagging.values().flatten();
        let copying = survey.reassigning.iter().chain(lagging).map(|(partition, _)| partition);
        // A move of this plan may have completed since the measurement.
        let started = self.plan.iter().flat_map(|plan| &plan.started);

        let mut bytes = BTreeMap::<BrokerId, u64>::new();
        for partition in copying.chain(started).collect_set() {
            let Some(state) = find(step.image, partition) else { continue };

            // The replica that had the records at the measurement may have been removed since.
            let left = self.history.get(partition).into_iter().flatten().map(|(id, _)| *id);
            let sources: Vec<_> = left.chain(state.replicas.iter().copied()).collect();
            for id in &state.replicas {
                *bytes.entry(*id).or_default() += self.usage.missing(*id, &sources, partition);
            }
        }
        bytes
    }

    /// Removes the queued moves that no longer fit, because partitions have grown or disks have filled.
    pub(super) fn drop_moves_without_room(&mut self, step: &Step<'_>) {
        let mut room = self.brokers(step).iter().map(|broker| (broker.id, broker.disk.room())).collect_map();
        let Some(plan) = &mut self.plan else { return };

        plan.queue.retain(|planned| {
            let size = self.usage.size(&planned.from, &planned.partition);
            let fits = planned.added().all(|id| room.get(&id).is_some_and(|room| size < *room));
            if fits {
                for id in planned.added() {
                    room.entry(id).and_modify(|room| *room -= size);
                }
            }
            fits
        });
    }

    /// Returns `true` if this balancer is moving the partition to a disk that cannot take the rest of it.
    pub(super) fn is_out_of_space(&self, partition: &TopicPartition, state: &PartitionRegistration) -> bool {
        let lacks_space = |id: &BrokerId| {
            let rest = self.usage.missing(*id, &state.replicas, partition);
            let disk = self.usage.disk_of(*id, partition);
            !state.isr.contains(id) && disk.is_some_and(|disk| !disk.has_space_for_copy(rest))
        };
        self.history.contains_key(partition) && state.adding_replicas.iter().any(lacks_space)
    }

    /// Returns the moves that relieve one full disk of the broker `id`, if there are any.
    pub(super) fn shed(&self, id: BrokerId, brokers: &[BrokerInfo], step: &Step<'_>) -> Option<Vec<Move>> {
        // If no disk can take replicas, return early. Otherwise a full cluster would cost a pass over all
        // partitions for each of its brokers.
        if !brokers.iter().any(|broker| broker.accepts_replicas && broker.disk.ratio(0) <= DISK_SHED_RATIO) {
            return None;
        }

        let usage = self.usage.brokers.get(&id)?;
        let mut full = usage.disks.iter().enumerate().filter(|(_, disk)| disk.ratio(0) > DISK_FULL_RATIO);
        full.find_map(|(index, disk)| {
            let is_on_disk = |partition: &TopicPartition| {
                usage.replicas.get(partition).is_some_and(|replica| replica.disk == index)
            };

            // The replicas that are already moving away need not be shed again.
            let is_leaving = |partition: &&TopicPartition| {
                is_on_disk(partition)
                    && find(step.image, partition).is_some_and(|state| state.removing_replicas.contains(&id))
            };
            let progressing = self.progressing(step);
            let leaving = progressing.iter().filter(is_leaving);
            let leaving_size: u64 = leaving.map(|partition| self.usage.size_on(id, partition)).sum();
            let used_max = (disk.total as f64 * DISK_SHED_RATIO) as u64;
            let excess = disk.used.saturating_sub(leaving_size + used_max);

            let moves = planner::shed(id, excess, is_on_disk, brokers, self.partitions(step));
            (!moves.is_empty()).then_some(moves)
        })
    }

    /// Returns the cause for which no replica of the brokers `dead` could be planned, unless some are still
    /// being rebuilt.
    pub(super) fn obstacle_to_rebuild(&self, dead: &[BrokerId], step: &Step<'_>) -> Option<Obstacle> {
        let progressing = self.progressing(step);
        let states = progressing.iter().filter_map(|partition| find(step.image, partition));
        if states.flat_map(|state| &state.removing_replicas).any(|id| dead.contains(id)) {
            return None;
        }

        // Space is the cause if disks without a limit would allow a move.
        let mut unlimited = self.brokers(step);
        for broker in &mut unlimited {
            broker.disk = Disk::default();
        }
        let moves = planner::rebuild(&dead.iter().copied().collect_set(), &unlimited, self.partitions(step));

        let id = *dead.first()?;
        let count = step.survey.down[&id];
        Some(if moves.is_empty() { Obstacle::Irreplaceable(id, count) } else { Obstacle::NoSpace(id, count) })
    }
}
