//! The series of groups. Only a group's coordinator has them, and a series whose value is unknown is omitted.

use super::Groups;
use super::group::{Group, TotalLag};
use super::partition::{Partition, Position};
use crate::Monitor;
use crate::metrics::{Metric, Writer, shorten_label};

impl Groups {
    pub fn write_metrics(&self, monitor: &Monitor, out: &mut Writer) {
        let Some(sample) = self.latest() else { return };
        let image = monitor.sources.image();
        if !monitor.sources.config.node.roles.broker {
            return;
        }

        let groups: Vec<_> = sample.coordinated(&image).filter(|group| !group.is_outdated).collect();
        let classic = || groups.iter().filter(|group| group.kind == "classic");
        out.add(Metric::NumGroups, &[], classic().count());
        for (metric, state) in [
            (Metric::NumGroupsStable, "Stable"),
            (Metric::NumGroupsEmpty, "Empty"),
            (Metric::NumGroupsDead, "Dead"),
            (Metric::NumGroupsPreparingRebalance, "PreparingRebalance"),
            (Metric::NumGroupsCompletingRebalance, "CompletingRebalance"),
        ] {
            out.add(metric, &[], classic().filter(|group| group.state == state).count());
        }

        out.add(Metric::NumOffsets, &[], groups.iter().map(|group| group.offset_count).sum::<usize>());
        groups.into_iter().for_each(|group| write_group(group, out));
    }
}

fn write_group(group: &Group, out: &mut Writer) {
    let id = &shorten_label(&group.id);
    out.add(Metric::ConsumerGroupMembers, &[id], group.members.len());
    out.add(Metric::GroupRebalances, &[id], group.rebalances.as_ref().map_or(0, |history| history.count));
    if let Some(seconds) = TotalLag::of(&group.partitions, group.at).seconds() {
        out.add(Metric::ConsumerGroupMaxLagSeconds, &[id], seconds);
    }

    for (topic, partitions) in group.topics() {
        let total = TotalLag::of(partitions, group.at);
        if let Some(lag) = total.records {
            out.add(Metric::ConsumerGroupLagSum, &[id, &topic], lag);
        }
        if let Some(seconds) = total.seconds() {
            out.add(Metric::GroupLagSeconds, &[id, &topic], seconds);
        }

        // A sum that lacks a partition would be wrong, so it is omitted.
        if partitions.iter().all(|partition| partition.position != Position::Unknown) {
            let offsets = partitions.iter().filter_map(|partition| partition.position.offset());
            out.add(
                Metric::ConsumerGroupCurrentOffsetSum,
                &[id, &topic],
                offsets.fold(0, i64::saturating_add),
            );
        }
        if out.wants(Metric::ConsumerGroupLag) {
            partitions.iter().for_each(|partition| write_partition(group, id, partition, out));
        }
    }
}

fn write_partition(group: &Group, id: &str, partition: &Partition, out: &mut Writer) {
    let labels: &[&dyn std::fmt::Display] = &[&id, &partition.topic.name, &partition.index];
    match partition.position {
        Position::Unknown => {}
        Position::None => {
            out.add(Metric::ConsumerGroupCurrentOffset, labels, -1);
            out.add(Metric::ConsumerGroupLag, labels, -1);
        }
        Position::At(offset, _) => {
            out.add(Metric::ConsumerGroupCurrentOffset, labels, offset);
            if let Some(lag) = partition.lag() {
                out.add(Metric::ConsumerGroupLag, labels, lag);
            }
            if let Some(age_ms) = partition.age_ms(group.at) {
                out.add(Metric::ConsumerGroupLagSeconds, labels, age_ms as f64 / 1e3);
                out.add(Metric::ConsumerLagMillis, labels, age_ms);
            }
        }
    }
}
