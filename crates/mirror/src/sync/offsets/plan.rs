//! The changes that make a local group follow the source's.
//!
//! The mirror lowers and removes only progress that its ledger lists. Any other is that of local consumers or
//! of an operator, and is replaced only once the source has passed it.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::types::{Offset, TopicPartition};

use super::ledger::Ledger;
use super::progress::{ByPartition, Progress, Reading};

/// The inputs for one group.
pub(super) struct Comparison<'a> {
    pub source: &'a Reading,
    pub local: &'a Reading,
    pub ledger: &'a Ledger,
    /// The high watermarks of the confirmed copies. They include all partitions that have progress.
    pub ends: &'a BTreeMap<TopicPartition, Offset>,
    /// `true` if unchanged offsets are committed again.
    pub renews: bool,
}

/// The changes of one group. The lists are sorted.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The partitions whose progress is removed, before the `writes`.
    pub removals: Vec<TopicPartition>,
    /// The progress to write in each partition.
    pub writes: ByPartition,
    /// The partitions whose entries of the ledger are not needed afterwards.
    pub forgotten: Vec<TopicPartition>,
    /// `true` if some local progress stays, although the source has other progress or has removed its own.
    pub keeps_own: bool,
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.removals.is_empty() && self.writes.is_empty() && self.forgotten.is_empty()
    }

    /// Returns `true` if a group with the progress `local` would get other records afterwards.
    pub fn moves(&self, local: &ByPartition) -> bool {
        let differs = |(partition, wanted): (&TopicPartition, &Progress)| {
            local.get(partition).is_none_or(|own| own.is_beyond(wanted) || wanted.is_beyond(own))
        };
        !self.removals.is_empty() || self.writes.iter().any(differs)
    }

    /// Returns the progress of `partition` after the removals.
    pub fn remaining<'a>(&self, local: &'a ByPartition, partition: &TopicPartition) -> Option<&'a Progress> {
        if self.removals.binary_search(partition).is_ok() { None } else { local.get(partition) }
    }
}

impl Comparison<'_> {
    pub fn plan(&self) -> Plan {
        let mut plan = Plan { removals: self.removals(), ..Plan::default() };

        for (partition, progress) in &self.source.progress {
            let wanted = progress.for_copy(self.ends[partition]);
            let is_renewed = self.renews && matches!(wanted, Progress::Committed(_));
            let is_own = self.is_own(partition);
            match plan.remaining(&self.local.progress, partition) {
                Some(local) if is_own && *local == wanted && !is_renewed => {}
                Some(local) if is_own && self.fits_estimate(partition, local) => {}
                Some(local) if !is_own && local.is_beyond(&wanted) => plan.keeps_own = true,
                _ => drop(plan.writes.insert(partition.clone(), wanted)),
            }
        }

        // Where the source has no progress, the ledger's entry is kept only while local progress remains.
        for partition in self.ledger.entries.keys().filter(|partition| self.is_gone(partition)) {
            match plan.remaining(&self.local.progress, partition) {
                Some(_) => plan.keeps_own = true,
                None => plan.forgotten.push(partition.clone()),
            }
        }
        plan
    }

    /// Returns the partitions whose progress the mirror has written, and the source has since removed. For a
    /// share group, it adds the other partitions of their topics.
    fn removals(&self) -> Vec<TopicPartition> {
        let local = &self.local.progress;
        let stale = local.keys().filter(|partition| self.is_gone(partition) && self.is_own(partition));
        if !local.values().any(|progress| matches!(progress, Progress::Share(_))) {
            return stale.cloned().collect();
        }

        // The state of a share group can only be deleted for a whole topic. So the mirror must be able to
        // write the topic's other partitions again.
        let mut topics = stale.map(|partition| &partition.topic).collect_set();
        let foreign = local.keys().filter(|partition| !self.is_own(partition));
        for partition in foreign.chain(&self.local.others).chain(&self.source.others) {
            topics.remove(&partition.topic);
        }
        local.keys().filter(|partition| topics.contains(&partition.topic)).cloned().collect()
    }

    /// Returns `true` if the source's progress is an estimate, and `local` is within its range.
    ///
    /// A stored start offset trails the finished jobs. For example, the source reports the start offset 5
    /// with a lag of 0, and the copy gets its end, 20. After one new job, the lag is 1 and the estimate is 5
    /// again. Without this check, that would look like a rewind.
    fn fits_estimate(&self, partition: &TopicPartition, local: &Progress) -> bool {
        let Some(start_max) = self.source.starts_max.get(partition) else { return false };
        (self.source.progress[partition].offset()..=*start_max).contains(&local.offset())
    }

    /// Returns `true` if the mirror has written the local progress.
    fn is_own(&self, partition: &TopicPartition) -> bool {
        self.local.progress.get(partition).is_some_and(|progress| self.ledger.has(partition, progress))
    }

    /// Returns `true` if the source is known to have no progress.
    fn is_gone(&self, partition: &TopicPartition) -> bool {
        let may_exist =
            self.source.progress.contains_key(partition) || self.source.others.contains(partition);
        !may_exist && !has_bug(Bug::KeepDeletedOffsets)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::LeaderEpoch;

    use super::super::progress::Deliveries;
    use super::*;
    use crate::sync::cluster::Committed;

    fn committed(offset: Offset) -> Progress {
        Progress::Committed(Committed { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: String::new() })
    }

    fn shared(start: Offset) -> Progress {
        Progress::Share(Deliveries::at(start))
    }

    /// Describes the plan for copies that end at 8. Each text has one character for each partition: an
    /// offset, `-` for none, `?` for an unknown one, or `~` for an estimate of 2 to 5.
    fn plan(kind: fn(Offset) -> Progress, written: &str, local: &str, source: &str) -> String {
        let partitions = || (0..2).map(|index| TopicPartition::new("jobs", index));
        let read = |text: &str| {
            let mut reading = Reading::default();
            for (partition, character) in partitions().zip(text.chars()) {
                if let Some(offset) = character.to_digit(10) {
                    reading.progress.insert(partition, kind(Offset(offset.into())));
                } else if character == '~' {
                    reading.starts_max.insert(partition.clone(), Offset(5));
                    reading.progress.insert(partition, kind(Offset(2)));
                } else if character == '?' {
                    reading.others.insert(partition);
                }
            }
            reading
        };
        let mut ledger = Ledger::default();
        ledger.entries = ledger.entries_for(&read(written).progress, &ByPartition::new());
        let ends = partitions().map(|partition| (partition, Offset(8))).collect_map();

        let plan = Comparison {
            source: &read(source),
            local: &read(local),
            ledger: &ledger,
            ends: &ends,
            renews: false,
        }
        .plan();
        let mut steps: Vec<_> = plan.removals.iter().map(|partition| format!("remove {partition}")).collect();
        steps.extend(plan.writes.values().map(|progress| format!("write {}", progress.offset())));
        steps.extend(plan.keeps_own.then(|| "keep".to_owned()));
        steps.join(", ")
    }

    #[test]
    fn mirror_lowers_and_removes_only_its_own_progress() {
        for (written, local, source, expected) in [
            ("-", "-", "9", "write 8"),
            ("5", "5", "5", ""),
            ("5", "5", "2", "write 2"),
            ("5", "5", "-", "remove jobs-0"),
            ("5", "5", "?", ""),
            ("5", "5", "~", ""),
            ("6", "6", "~", "write 2"),
            ("1", "1", "~", "write 2"),
            ("5", "6", "2", "keep"),
            ("5", "6", "-", "keep"),
            ("5", "6", "7", "write 7"),
            ("-", "6", "-", ""),
            ("-", "5", "5", "write 5"),
        ] {
            assert_eq!(plan(committed, written, local, source), expected, "{written} {local} {source}");
            assert_eq!(plan(shared, written, local, source), expected, "{written} {local} {source}");
        }
    }

    #[test]
    fn write_of_the_same_progress_moves_no_group() {
        for kind in [committed, shared] {
            let at = |offset| ByPartition::from([(TopicPartition::new("jobs", 0), kind(Offset(offset)))]);
            let plan = Plan { writes: at(5), ..Plan::default() };
            let moves = [ByPartition::new(), at(4), at(5), at(6)].map(|local| plan.moves(&local));
            assert_eq!(moves, [true, true, false, true]);
        }
    }

    #[test]
    fn share_state_is_removed_only_if_the_whole_topic_can_be_written_again() {
        assert_eq!(plan(shared, "55", "55", "-5"), "remove jobs-0, remove jobs-1, write 5");
        assert_eq!(plan(shared, "55", "56", "-5"), "keep");
        assert_eq!(plan(shared, "55", "55", "-?"), "keep");
    }
}
