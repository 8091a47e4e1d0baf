//! Tests of the rules on simulated samples, at the default interval.

use std::sync::Arc;

use ottla_metadata::image::{LeaderRecoveryState, PartitionRegistration, TopicImage};
use ottla_protocol::types::{BrokerId, LeaderEpoch, TopicId};
use ottla_reports::report::{LogRange, NextRecord};

use super::super::history::Limits;
use super::super::partition::Position;
use super::*;

const INTERVAL: Duration = Duration::from_secs(5);

/// A group on the topic `orders`, whose member `n` has every partition with `index % member_count == n`.
struct Simulation {
    group: Group,
    sample: i64,
    /// The fields of each range other than its end.
    range: LogRange,
    /// The timestamp of every record, or `None` if the logs have only markers.
    timestamp: Option<i64>,
}

impl Simulation {
    fn new(partition_count: i32, member_count: u32) -> Self {
        let registration = Arc::new(PartitionRegistration {
            replicas: Vec::new(),
            directories: Vec::new(),
            isr: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            candidates: Default::default(),
            leader: BrokerId(1),
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            unbroken_since: Default::default(),
        });
        let partitions = (0..partition_count).map(|index| (index, Arc::clone(&registration))).collect();
        let topic = Arc::new(TopicImage { name: "orders".into(), id: TopicId::ZERO, partitions });
        let member = |index| MemberLabel {
            id: format!("m{index}").into(),
            instance_id: None,
            client_id: "app".into(),
            host: format!("10.0.0.{index}").into(),
        };
        let partition = |index: i32| Partition {
            owner: index.cast_unsigned().checked_rem(member_count),
            ..Partition::new(&topic, index, Position::None)
        };
        let group = Group {
            id: "billing".into(),
            kind: "consumer",
            state: if member_count == 0 { "Empty" } else { "Stable" },
            members: (0..member_count).map(member).collect(),
            partitions: (0..partition_count).map(partition).collect(),
            ..Group::default()
        };
        Self { group, sample: 0, range: LogRange::default(), timestamp: Some(0) }
    }

    /// Takes `count` samples, in which `offsets` maps the sample and the partition to the committed offset
    /// and the end. Returns the distinct kinds of all their findings.
    fn run(&mut self, count: i64, offsets: impl Fn(i64, i32) -> (i64, i64)) -> Vec<String> {
        let mut kinds = Vec::new();
        for _ in 0..count {
            self.sample += 1;
            for partition in &mut self.group.partitions {
                let (offset, end) = offsets(self.sample, partition.index);
                let mut range =
                    LogRange { end, stable_end: self.range.stable_end.or(Some(end)), ..self.range };
                partition.position = Position::new(offset, 0);
                partition.range = Some(Arc::new(range.clone()));
                if let Some(offset) = partition.needed_lookup() {
                    let record = self.timestamp.map(|timestamp| NextRecord::At { offset, timestamp });
                    range.next_record = Some(record.unwrap_or(NextRecord::None));
                    partition.set_lookup(offset, Some(Some(&range)));
                }
            }
            self.group.advance(self.sample * 5_000, Limits::new(INTERVAL, 1));
            kinds.extend(self.findings().into_iter().map(|finding| finding.kind));
        }
        kinds.sort();
        kinds.dedup();
        kinds
    }

    /// Like [`Self::run`], but returns the kind of each warning in each sample. No notice may skip a record.
    fn problems_in(&mut self, count: i64, offsets: impl Fn(i64, i32) -> (i64, i64)) -> Vec<String> {
        let mut kinds = Vec::new();
        for _ in 0..count {
            self.run(1, &offsets);
            for finding in self.findings() {
                if finding.is_problem() {
                    kinds.push(finding.kind);
                } else {
                    assert!(!finding.remedy.contains("To skip it"), "{finding:?}");
                }
            }
        }
        kinds
    }

    fn findings(&self) -> Vec<Finding> {
        let partitions = self.group.partitions.iter().collect();
        GroupView {
            group: &self.group,
            partitions,
            shows_reasons: true,
            lacks_dead_letter_topic: false,
            interval: INTERVAL,
        }
        .findings()
        .collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn groups_that_commit_every_5_or_30_seconds_are_healthy_also_under_rising_load() {
    for commit_samples in [1, 6] {
        for member_count in [0, 2] {
            let mut simulation = Simulation::new(4, member_count);
            simulation.range.retention_ms = Some(1_000);
            let end = |sample: i64| 100 * sample * sample;
            let offsets = |sample, _| (end(sample - sample % commit_samples) * 99 / 100, end(sample));
            assert_eq!(simulation.run(200, offsets), NONE, "commits every {commit_samples} samples");
        }
    }
}

#[test]
fn group_that_catches_up_from_the_start_of_a_full_log_is_healthy() {
    let mut simulation = Simulation::new(2, 1);
    simulation.range.retention_ms = Some(1_000);
    assert_eq!(simulation.run(200, |sample, _| ((sample - sample % 6) * 300, 100_000 + sample * 100)), NONE);
}

#[test]
fn stalled_partition_is_reported_with_its_member_until_it_moves() {
    let mut simulation = Simulation::new(2, 2);
    let offsets = |sample, index| (if index == 1 { 7 } else { sample * 10 }, sample * 10);
    assert_eq!(simulation.run(8, offsets), NONE);
    assert_eq!(simulation.run(72, offsets), ["stalled_consumer"]);
    let evidence = "Partition orders-1 has stayed at offset 7 for 6 min 35 s, with 793 records unread; it is \
                    assigned to member \"m1\", client \"app\" on 10.0.0.1.";
    let finding = simulation.findings().remove(0);
    assert_eq!(finding.evidence, [evidence]);
    assert_eq!(finding.related, [Subject::Client("app".into())]);
    assert_eq!(finding.record.unwrap().console_path(), "/topics/orders/records/1/7");
    assert!(finding.remedy.contains("`ottla group reset billing --topic orders:1 --to-offset 8 --wait 2m`"));
    assert_eq!(simulation.run(1, |sample, _| (sample * 10, sample * 10)), NONE);
}

#[test]
fn member_that_never_commits_is_reported_at_the_first_record_until_it_does() {
    let mut simulation = Simulation::new(2, 1);
    simulation.range.start = 3;
    let offsets = |_, index| (-1, if index == 1 { 10 } else { 3 });
    assert_eq!(simulation.run(8, offsets), NONE);
    assert_eq!(simulation.run(1, offsets), ["never_committed"]);
    assert_eq!(simulation.problems_in(8, offsets), NONE, "the member may commit once a minute");
    assert_eq!(simulation.problems_in(1, offsets), ["never_committed"]);
    let finding = simulation.findings().remove(0);
    assert_eq!((finding.severity, finding.evidence.len()), (Severity::Warning, 1));
    assert!(finding.remedy.ends_with("process the whole partition."), "{}", finding.remedy);
    assert_eq!(finding.record.unwrap().console_path(), "/topics/orders/records/1/3");

    simulation.group.offset_count = 1;
    assert_eq!(simulation.findings()[0].severity, Severity::Notice, "the member may have started at the end");
    simulation.run(1, |_, _| (-1, 11));
    assert_eq!(simulation.findings()[0].severity, Severity::Warning);
    assert_eq!(simulation.run(1, |_, _| (4, 11)), NONE);

    let mut only_markers = Simulation { timestamp: None, ..Simulation::new(1, 1) };
    assert_eq!(only_markers.run(100, |_, _| (-1, 2)), NONE);
}

#[test]
fn stall_at_an_open_transaction_names_the_transaction_as_its_cause() {
    let mut simulation = Simulation::new(1, 1);
    simulation.range.stable_end = Some(7);
    simulation.run(31, |_, _| (7, 20));
    assert!(simulation.findings()[0].remedy.contains("read_committed"));
    assert!(simulation.findings()[0].related.contains(&Subject::Topic("orders".into())));

    simulation.range.stable_end = None;
    assert_eq!(simulation.run(8, |_, _| (7, 20)), NONE, "the member gets time to read the transaction");
    assert_eq!(simulation.run(1, |_, _| (7, 20)), ["stalled_consumer"]);
}

#[test]
fn reader_of_long_transactions_gets_no_warning() {
    for transaction_samples in [12, 60] {
        let mut simulation = Simulation::new(1, 1);
        for transaction in 0..4 {
            let start = transaction * transaction_samples;
            let committed = if transaction == 0 { -1 } else { start };
            simulation.range.stable_end = Some(start);
            assert_eq!(simulation.problems_in(transaction_samples, |sample, _| (committed, sample)), NONE);
            assert!(simulation.findings().iter().all(|finding| finding.remedy.contains("read_committed")));
        }
    }
}

#[test]
fn group_that_commits_once_a_minute_gets_no_warning_while_that_is_unknown() {
    let mut simulation = Simulation::new(1, 1);
    let offsets = |sample: i64, _| (if sample < 12 { -1 } else { sample - sample % 12 }, sample);
    assert_eq!(simulation.problems_in(100, offsets), NONE);
}

#[test]
fn stall_is_a_warning_after_45_seconds_if_the_group_commits_often_and_otherwise_after_90() {
    for (commit_count, samples_to_warning) in [(4, 9), (1, 18)] {
        let mut simulation = Simulation::new(1, 1);
        simulation.run(commit_count, |sample, _| (sample, sample));

        let offsets = |sample, _| (commit_count, sample);
        assert_eq!(simulation.problems_in(samples_to_warning - 1, offsets), NONE);
        assert_eq!(simulation.problems_in(1, offsets), ["stalled_consumer"]);
    }
}

#[test]
fn deletion_is_not_advised_for_a_group_that_has_committed_recently() {
    let mut simulation = Simulation::new(1, 0);
    simulation.run(30, |sample, _| (sample.min(2), sample));
    assert!(!simulation.findings()[0].remedy.contains("group delete"));

    simulation.run(60, |sample, _| (2, sample));
    assert!(simulation.findings()[0].remedy.contains("`ottla group delete billing`"));
}

#[test]
fn markers_and_partitions_of_former_subscriptions_are_not_stalled() {
    let mut simulation = Simulation { timestamp: None, ..Simulation::new(1, 1) };
    assert_eq!(simulation.run(100, |_, _| (7, 10)), NONE);
    simulation.range.start = 10;
    assert_eq!(simulation.run(100, |_, _| (7, 10)), NONE, "retention has deleted only the markers");

    let mut simulation = Simulation::new(1, 1);
    simulation.group.partitions[0].owner = None;
    assert_eq!(simulation.run(100, |sample, _| (0, sample)), NONE);
}

#[test]
fn group_without_members_is_a_notice_only_while_its_lag_grows() {
    let mut simulation = Simulation::new(1, 0);
    assert_eq!(simulation.run(100, |_, _| (0, 10)), NONE);
    assert_eq!(simulation.run(1, |_, _| (0, 11)), ["inactive_group"]);
    simulation.run(60, |_, _| (0, 11));
    assert_eq!(simulation.findings(), []);
}

#[test]
fn progress_of_a_redrive_is_not_an_inactive_group() {
    let mut simulation = Simulation::new(1, 0);
    simulation.group.id = "workers.redrive".into();
    assert_eq!(simulation.run(100, |sample, _| (0, sample)), NONE);
}

#[test]
fn lag_is_unknown_if_only_partitions_without_an_offset_have_records() {
    let mut simulation = Simulation::new(2, 1);
    simulation.run(1, |_, index| (-1, 70 * i64::from(index)));
    assert_eq!(TotalLag::of(&simulation.group.partitions, 0).records, None);
    simulation.run(1, |_, _| (-1, 0));
    assert_eq!(TotalLag::of(&simulation.group.partitions, 0).records, Some(0));
}

#[test]
fn remedy_for_a_slow_group_depends_on_its_members_and_partitions() {
    let remedy = |partition_count, member_count, slow_count| {
        let mut simulation = Simulation::new(partition_count, member_count);
        let offsets = |sample: i64, index| (sample * if index < slow_count { 50 } else { 100 }, sample * 100);
        assert_eq!(simulation.run(120, offsets), ["slow_consumer"]);
        simulation.findings().remove(0).remedy
    };
    let expected = "Add members: the group has 2 members for the 8 partitions of orders, and needs about 4";
    assert!(remedy(8, 2, 8).starts_with(expected));
    assert!(remedy(3, 2, 3).starts_with("Add members, up to one for each of the 3 partitions"));
    assert!(remedy(2, 3, 2).starts_with("More members would not help: the group has 3 members"));
    assert!(
        remedy(4, 4, 1).starts_with("More members would not help: most of the lag is in partition orders-0")
    );
}

#[test]
fn unread_records_are_at_risk_from_four_fifths_of_either_retention_limit() {
    let mut simulation = Simulation::new(1, 0);
    simulation.range.retention_ms = Some(1_000_000);
    assert_eq!(simulation.run(159, |_, _| (0, 10)), NONE);
    assert_eq!(simulation.run(1, |_, _| (0, 10)), ["retention_risk"]);
    for (offset, expected) in [(21, &[][..]), (20, &["retention_risk"])] {
        let mut simulation = Simulation::new(1, 0);
        simulation.range.size_and_retention_bytes = Some((1_000, 1_000));
        assert_eq!(simulation.run(20, |_, _| (offset, 100)), expected);
    }
}

#[test]
fn loss_is_reported_for_a_while_after_a_consumer_that_was_behind_resets_its_offset() {
    for (samples_below_start, expected) in [(1, &[][..]), (2, &["records_lost"])] {
        let mut simulation = Simulation::new(1, 1);
        simulation.run(20, |sample, _| (sample, 1_000));
        simulation.range.start = 500;
        simulation.run(samples_below_start, |sample, _| (sample, 1_000));
        assert_eq!(simulation.run(59, |_, _| (1_000, 1_000)), expected);
        assert_eq!(simulation.run(1, |_, _| (1_000, 1_000)), NONE);
    }
}

#[test]
fn age_is_interpolated_when_a_lookup_exceeds_the_limit_of_a_sample() {
    let mut simulation = Simulation::new(1, 1);
    simulation.run(1, |_, _| (0, 100));
    let partition = &mut simulation.group.partitions[0];
    partition.position = Position::new(75, 0);
    assert_eq!(partition.age_ms(8_000), Some(2_000));
    partition.range = None;
    assert_eq!((partition.lag(), partition.age_ms(8_000)), (None, None));
}

#[test]
fn completed_records_that_were_deleted_do_not_lower_the_lag() {
    let mut simulation = Simulation::new(1, 1);
    simulation.range.start = 10;
    simulation.run(1, |_, _| (0, 13));
    let partition = &mut simulation.group.partitions[0];
    partition.position = Position::new(0, 9);
    assert_eq!(partition.lag(), Some(3));
}

#[test]
fn group_that_commits_once_a_minute_is_healthy_once_that_is_known() {
    let offsets = |sample: i64, _| (sample - sample % 12, sample);
    let mut simulation = Simulation::new(1, 1);
    simulation.run(12, offsets);
    assert_eq!(simulation.run(100, offsets), NONE);

    let mut sink = Simulation::new(1, 1);
    sink.group.id = "connect-archive".into();
    assert_eq!(sink.run(100, offsets), NONE);
}

#[test]
fn rebalance_that_outlasts_a_session_is_reported_until_it_ends() {
    let mut simulation = Simulation::new(1, 2);
    simulation.group.state = "PreparingRebalance";
    assert_eq!(simulation.run(10, |_, _| (0, 0)), NONE);
    assert_eq!(simulation.run(1, |_, _| (0, 0)), ["stuck_rebalance"]);

    simulation.group.state = "Stable";
    assert_eq!(simulation.run(1, |_, _| (0, 0)), NONE);
}
