//! Tests of the election by comparison. `comparison_model` tries every order of events.

use std::time::Duration;

use ottla_metadata::controller::{AllowAll, Controller};
use ottla_metadata::features::{MetadataVersion, OTTLA_VERSION, OTTLA_VERSION_LOG_REPORTS, SYNCED_COPIES};
use ottla_metadata::image::{ConfigResource, LeaderRecoveryState, LogCondition, PartitionRegistration};
use ottla_metadata::testkit::{Scenario, assigned, with_configs};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{self, AlterPartitionRequest};
use ottla_protocol::messages::assign_replicas_to_dirs_request::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Feature};
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::messages::partition_change_record::PartitionChangeRecord;
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use ottla_protocol::types::{BrokerId, DirectoryId, Uuid};

use crate::protection::alter_as;
use crate::trash::{TRASH_ON, restore_as, trash_as};

pub const TOPIC: &str = "orders";

/// A controller, three brokers, and one partition whose minimum ISR is 2.
#[derive(Clone)]
pub struct Cluster {
    pub scenario: Scenario,
    /// The level of `ottla.version` with which the brokers register.
    level: i16,
}

impl Cluster {
    pub fn new(durability: &str, level: i16) -> Self {
        let mut cluster =
            Self { scenario: Scenario::with_config(&[], MetadataVersion::DEFAULT, TRASH_ON), level };
        (1..=3).for_each(|id| cluster.start(id));

        let configs = [("min.insync.replicas", Some("2")), ("ack.durability", Some(durability))];
        cluster.scenario.create_ok(with_configs(assigned(TOPIC, &[&[1, 2, 3]]), &configs));
        cluster
    }

    /// Broker 3 has left the ISR, and then broker 2 and the leader 1 have crashed.
    fn after_outage(durability: &str) -> Self {
        let mut cluster = Self::new(durability, OTTLA_VERSION_LOG_REPORTS);
        [3, 2, 1].into_iter().for_each(|id| cluster.fence(id));
        cluster
    }

    pub fn partition(&self) -> &PartitionRegistration {
        self.scenario.image().topics.by_name(TOPIC).unwrap().partition(0).unwrap()
    }

    fn leader(&self) -> i32 {
        self.partition().leader.0
    }

    pub fn topic_id(&self) -> Uuid {
        self.scenario.image().topics.by_name(TOPIC).unwrap().id.0
    }

    pub fn broker_epoch(&self, id: i32) -> i64 {
        self.scenario.image().cluster.broker(BrokerId(id)).map_or(-1, |broker| broker.epoch.0)
    }

    pub fn fence(&mut self, id: i32) {
        self.scenario.heartbeat(id, BrokerHeartbeatRequest { want_fence: true, ..Default::default() });
    }

    /// Starts a broker after a crash.
    pub fn start(&mut self, id: i32) {
        self.start_with(id, -1);
    }

    pub fn start_with(&mut self, id: i32, previous_broker_epoch: i64) {
        let mut request = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_u128(u128::from(self.scenario.seed) + 5000),
            previous_broker_epoch,
            ..Scenario::registration(id)
        };
        for (name, max_supported_version) in [(OTTLA_VERSION, self.level), (SYNCED_COPIES, 1)] {
            request.features.push(Feature {
                name: name.into(),
                min_supported_version: 0,
                max_supported_version,
            });
        }

        self.scenario.controller.end_session(BrokerId(id));
        assert_eq!(self.scenario.register_with(&request), 0);
        assert_eq!(self.scenario.heartbeat(id, BrokerHeartbeatRequest::default()), (0, false, false));
    }

    /// Reports an intact log.
    pub fn report(&mut self, id: i32, last_epoch: i32, end_offset: i64) {
        self.report_with(id, last_epoch, end_offset, |_| {});
    }

    pub fn report_with(
        &mut self,
        id: i32,
        last_epoch: i32,
        end_offset: i64,
        edit: impl Fn(&mut PartitionData),
    ) {
        let mut entry = PartitionData {
            ottla_leader_epoch: self.partition().leader_epoch.0,
            ottla_last_epoch: last_epoch,
            ottla_end_offset: end_offset,
            ottla_high_watermark: 0,
            ..Default::default()
        };
        edit(&mut entry);
        self.assign(id, self.partition().directory(BrokerId(id)).unwrap(), entry);
    }

    fn assign(&mut self, id: i32, directory: DirectoryId, entry: PartitionData) {
        let topics = vec![TopicData { topic_id: self.topic_id(), partitions: vec![entry] }];
        let request = AssignReplicasToDirsRequest {
            broker_id: id,
            broker_epoch: self.broker_epoch(id),
            directories: vec![DirectoryData { id: directory.0, topics }],
        };
        assert_eq!(
            self.scenario.run(|controller, _| controller.assign_replicas_to_dirs(&request)).error_code,
            0
        );
    }

    /// Proposes an empty ISR as the leader. Returns the error code.
    fn resign(&mut self) -> ErrorCode {
        let proposal = alter_partition_request::PartitionData {
            leader_epoch: self.partition().leader_epoch.0,
            partition_epoch: self.partition().partition_epoch,
            ..Default::default()
        };
        let topic =
            alter_partition_request::TopicData { topic_id: self.topic_id(), partitions: vec![proposal] };
        let request = AlterPartitionRequest {
            broker_id: self.leader(),
            broker_epoch: self.broker_epoch(self.leader()),
            topics: vec![topic],
        };
        let response = self.scenario.run(|controller, context| controller.alter_partition(&request, context));
        ErrorCode(response.topics[0].partitions[0].error_code)
    }

    fn alter(&mut self, change: &str) {
        let resource = ConfigResource::topic(TOPIC);
        assert_eq!(alter_as(&mut self.scenario, &AllowAll, &resource, change).0.0, 0);
    }

    /// Advances the clock, and runs the periodic tasks. The brokers `running` keep their sessions.
    pub fn advance(&mut self, seconds: u64, running: &[i32]) {
        for _ in 0..seconds {
            self.scenario.now.mono = self.scenario.now.mono + Duration::from_secs(1);
            for id in running {
                self.scenario.heartbeat(*id, BrokerHeartbeatRequest::default());
            }

            let now = self.scenario.now.mono;
            while self.scenario.run(|controller, _| controller.run_periodic_tasks(now)) {}
        }
    }
}

fn with_condition(condition: LogCondition) -> impl Fn(&mut PartitionData) {
    move |entry| entry.ottla_condition = condition.value()
}

/// Returns the leader after the brokers 1 and 2 have reported. An edit changes a log of epoch 1 that ends at
/// 10.
fn winner(first: impl Fn(&mut PartitionData), second: impl Fn(&mut PartitionData)) -> i32 {
    let mut cluster = Cluster::after_outage("replicated");
    [1, 2, 3].into_iter().for_each(|id| cluster.start(id));

    cluster.report(3, 0, 0);
    cluster.report_with(1, 1, 10, first);
    assert_eq!(cluster.leader(), -1, "the other candidate may have more");
    cluster.report_with(2, 1, 10, second);
    cluster.leader()
}

#[test]
fn longest_log_wins_once_all_candidates_have_reported() {
    assert_eq!(winner(|_| {}, |_| {}), 1);
    assert_eq!(winner(|_| {}, |log| log.ottla_end_offset = 11), 2);
    assert_eq!(winner(|log| log.ottla_end_offset = 20, |log| log.ottla_last_epoch = 2), 2);
    assert_eq!(winner(|log| log.ottla_has_holes = true, |_| {}), 2);
    assert_eq!(winner(|log| log.ottla_has_holes = true, |log| log.ottla_end_offset = 9), 1);
}

#[test]
fn log_that_ends_below_a_committed_offset_loses() {
    let emptied = |log: &mut PartitionData| {
        log.ottla_last_epoch = -1;
        log.ottla_end_offset = 20;
        log.ottla_high_watermark = 20;
    };
    assert_eq!(winner(|_| {}, emptied), 2);
}

#[test]
fn election_needs_an_intact_log_if_another_has_lost_synced_records() {
    let longer = |log: &mut PartitionData| log.ottla_end_offset = 11;
    assert_eq!(winner(with_condition(LogCondition::Lost), longer), 2);
    assert_eq!(winner(|_| {}, with_condition(LogCondition::Lost)), 1);
    assert_eq!(winner(with_condition(LogCondition::Lost), with_condition(LogCondition::Unknown)), -1);
    assert_eq!(winner(with_condition(LogCondition::Unknown), with_condition(LogCondition::Unknown)), 1);
}

#[test]
fn synced_candidate_leads_without_the_others_unless_its_log_is_in_doubt() {
    type Edit = fn(&mut PartitionData);
    let table: [(&str, Edit, i32); 5] = [
        ("auto", |_| {}, 2),
        ("replicated", |_| {}, -1),
        ("auto", |log| log.ottla_condition = LogCondition::Unknown.value(), -1),
        ("auto", |log| log.ottla_has_holes = true, -1),
        ("auto", |log| log.ottla_high_watermark = 11, -1),
    ];

    for (row, (durability, edit, leader)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::after_outage(durability);
        cluster.start(2);
        cluster.report_with(2, 0, 10, edit);
        cluster.advance(11, &[2]);
        assert_eq!(cluster.leader(), leader, "row {row}");
    }
}

#[test]
fn election_counts_as_unclean_unless_two_synced_logs_are_undamaged() {
    let table = [
        ("auto", Some(LogCondition::Intact), LeaderRecoveryState::Recovered),
        ("auto", Some(LogCondition::Unknown), LeaderRecoveryState::Recovering),
        ("auto", None, LeaderRecoveryState::Recovering),
        ("replicated", Some(LogCondition::Intact), LeaderRecoveryState::Recovering),
    ];

    for (row, (durability, second, state)) in table.into_iter().enumerate() {
        let mut cluster = Cluster::after_outage(durability);
        cluster.start(2);
        if let Some(condition) = second {
            cluster.start(1);
            cluster.report_with(1, 0, 9, with_condition(condition));
        }
        cluster.report(2, 0, 10);
        cluster.advance(11, if second.is_some() { &[1, 2] } else { &[2] });

        assert_eq!(cluster.leader(), 2, "row {row}");
        assert_eq!(cluster.partition().leader_recovery_state, state, "row {row}");
    }
}

#[test]
fn disk_of_an_earlier_incarnation_does_not_lead_without_the_others() {
    let mut cluster = Cluster::new("auto", OTTLA_VERSION_LOG_REPORTS);
    let epoch_in_snapshot = cluster.broker_epoch(2);
    [3, 2, 1].into_iter().for_each(|id| cluster.fence(id));
    cluster.start_with(2, epoch_in_snapshot);
    assert_eq!(cluster.leader(), 2);
    cluster.fence(2);

    cluster.start_with(2, epoch_in_snapshot);
    cluster.report(2, 0, 10);
    cluster.advance(11, &[2]);
    assert_eq!(cluster.leader(), -1);
}

/// No follower can join the ISR of a leader whose uncommitted records are corrupt.
#[test]
fn last_member_of_the_isr_resigns_only_to_a_replica_that_may_have_all_committed_records() {
    let mut cluster = Cluster::new("replicated", OTTLA_VERSION_LOG_REPORTS);
    assert_eq!(cluster.resign(), ErrorCode::INVALID_REQUEST, "the ISR has other members");
    [3, 2].into_iter().for_each(|id| cluster.fence(id));
    cluster.start(3);
    assert_eq!(cluster.resign(), ErrorCode::INVALID_REQUEST, "broker 2 is offline, and broker 3 is behind");

    cluster.start(2);
    cluster.alter("unclean.leader.election.enable=true");
    assert_eq!(cluster.resign(), ErrorCode::NEW_LEADER_ELECTED);
    assert_eq!(cluster.leader(), -1);

    cluster.report_with(1, 0, 10, |log| log.ottla_has_holes = true);
    cluster.report(2, 0, 10);
    cluster.report(3, 0, 0);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn doubt_outlasts_a_second_start_that_finds_no_sign_of_the_loss() {
    let mut cluster = Cluster::after_outage("auto");
    cluster.start(2);
    cluster.report_with(2, 0, 10, with_condition(LogCondition::Unknown));

    cluster.start(2);
    cluster.report(2, 0, 10);
    cluster.advance(11, &[2]);
    assert_eq!(cluster.leader(), -1);
}

#[test]
fn candidate_that_has_restarted_before_its_report_does_not_lead_alone() {
    let mut cluster = Cluster::after_outage("auto");
    cluster.start(2);
    cluster.start_with(2, cluster.broker_epoch(2));
    cluster.report(2, 0, 10);
    cluster.advance(11, &[2]);
    assert_eq!(cluster.leader(), -1);

    cluster.start(1);
    cluster.report(3, 0, 0);
    cluster.report_with(1, 0, 5, with_condition(LogCondition::Lost));
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn synced_candidate_waits_for_the_report_of_one_that_is_online() {
    let mut cluster = Cluster::after_outage("auto");
    [1, 2].into_iter().for_each(|id| cluster.start(id));
    cluster.report(2, 0, 10);
    cluster.advance(20, &[1, 2]);
    assert_eq!(cluster.leader(), -1);

    cluster.fence(1);
    cluster.advance(11, &[2]);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn synced_candidate_gives_the_others_a_short_time_because_its_disk_may_be_a_snapshot() {
    let mut cluster = Cluster::after_outage("auto");
    cluster.start(2);
    cluster.report(2, 0, 10);
    cluster.advance(4, &[2]);
    assert_eq!(cluster.leader(), -1);

    cluster.start(1);
    cluster.report(1, 0, 110);
    assert_eq!(cluster.leader(), 1);
}

/// The synced candidate 2 ends at offset 10 in epoch 1. Broker 3, which is no candidate, ends at 110.
fn with_report_of_another(last_epoch: i32, high_watermark: i64) -> Cluster {
    let mut cluster = Cluster::after_outage("auto");
    [2, 3].into_iter().for_each(|id| cluster.start(id));
    cluster.report_with(3, last_epoch, 110, |log| log.ottla_high_watermark = high_watermark);
    cluster.report(2, 1, 10);
    cluster.advance(11, &[2, 3]);
    cluster
}

#[test]
fn candidate_does_not_lead_alone_if_another_replica_has_more_committed_records() {
    let mut cluster = with_report_of_another(1, 11);
    assert_eq!(cluster.leader(), -1);
    assert_eq!(cluster.partition().candidates.best_reported(&|_| true), Some(BrokerId(3)));

    let mut rolled_back = cluster.clone();
    rolled_back.start(1);
    rolled_back.report(1, 1, 10);
    assert_eq!(rolled_back.leader(), 3);

    cluster.start(1);
    cluster.report(1, 1, 100);
    assert_eq!(cluster.leader(), 1, "the longer log of broker 3 may lack committed records");
}

#[test]
fn uncommitted_or_discarded_records_of_another_replica_delay_no_election() {
    assert_eq!(with_report_of_another(2, 10).leader(), 2);
    assert_eq!(with_report_of_another(0, 110).leader(), 2);
}

#[test]
fn election_waits_for_a_replica_that_has_refuted_the_candidates_and_restarts() {
    let mut cluster = with_report_of_another(1, 110);
    cluster.fence(3);
    cluster.start(1);
    cluster.report(1, 1, 10);
    cluster.start(3);
    cluster.advance(11, &[1, 2, 3]);
    assert_eq!(cluster.leader(), -1);

    let mut emptied = cluster.clone();
    emptied.report(3, -1, 0);
    assert_eq!(emptied.leader(), 1);

    cluster.report_with(3, 1, 110, |log| log.ottla_high_watermark = 110);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn refutation_outlasts_a_restart_of_the_candidate_and_then_of_the_refuter() {
    let mut cluster = with_report_of_another(1, 110);
    cluster.start(2);
    cluster.start(3);
    cluster.report(2, 1, 10);
    cluster.advance(11, &[2, 3]);
    assert_eq!(cluster.leader(), -1);
}

#[test]
fn unclean_election_prefers_a_replica_that_has_refuted_the_online_candidates() {
    let mut cluster = with_report_of_another(1, 50);
    cluster.start(1);
    cluster.fence(1);
    cluster.report(1, 1, 200);
    assert_eq!(cluster.partition().candidates.best_reported(&|id| id != BrokerId(1)), Some(BrokerId(3)));
}

#[test]
fn sole_candidate_gives_the_others_a_short_time_to_report() {
    let mut cluster = Cluster::new("auto", OTTLA_VERSION_LOG_REPORTS);
    cluster.alter("min.insync.replicas=1");
    (1..=3).for_each(|id| cluster.start(id));
    cluster.report(3, 0, 10);
    cluster.report(2, 0, 10);
    cluster.advance(4, &[1, 2, 3]);
    assert_eq!(cluster.leader(), -1);

    let mut silent = cluster.clone();
    silent.advance(7, &[1, 2, 3]);
    assert_eq!(silent.leader(), 3);

    cluster.report_with(1, 0, 100, |log| log.ottla_high_watermark = 100);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn member_of_the_elr_can_still_lead_after_a_synced_candidate_has_passed_it() {
    let mut cluster = Cluster::after_outage("auto");
    cluster.start(2);
    cluster.report(2, 0, 10);
    cluster.advance(11, &[2]);
    assert_eq!(cluster.leader(), 2);

    // The new leader loses its disk.
    cluster.start(2);
    cluster.start_with(1, cluster.broker_epoch(1));
    cluster.report_with(2, -1, 0, with_condition(LogCondition::Lost));
    cluster.report(3, 0, 0);
    cluster.report(1, 0, 10);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn unclean_election_does_not_prefer_a_damaged_candidate() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(2);
    cluster.report_with(2, 0, 10, with_condition(LogCondition::Unknown));
    assert_eq!(cluster.partition().candidates.best_reported(&|_| true), None);
}

#[test]
fn configs_that_change_during_the_outage_prove_no_syncs() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(2);
    cluster.alter("ack.durability=synced");
    cluster.alter("min.insync.replicas=1");
    cluster.report(2, 0, 10);
    assert_eq!(cluster.leader(), -1);

    cluster.start(1);
    cluster.report(3, 0, 0);
    cluster.report(1, 0, 5);
    assert_eq!(cluster.leader(), 2);
    assert!(cluster.partition().candidates.members.is_empty(), "the leader commits alone");
}

#[test]
fn report_is_void_after_a_restart_or_in_another_leader_epoch() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(1);
    cluster.report(1, 0, 20);
    cluster.start_with(1, cluster.broker_epoch(1));
    cluster.start(2);
    cluster.report(2, 0, 10);
    cluster.report_with(1, 0, 20, |log| log.ottla_leader_epoch -= 1);
    assert_eq!(cluster.leader(), -1);

    cluster.report(3, 0, 0);
    cluster.report(1, 0, 5);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn reports_survive_a_failover_of_the_controller() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(2);
    cluster.report(2, 0, 10);

    let scenario = &mut cluster.scenario;
    scenario.controller = Controller::new(Scenario::config(), scenario.image(), scenario.now);
    cluster.start(1);
    cluster.report(3, 0, 0);
    cluster.report(1, 0, 5);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn member_of_the_elr_that_cannot_open_its_log_joins_the_comparison() {
    let mut cluster = Cluster::after_outage("replicated");
    let directory = cluster.partition().directory(BrokerId(1)).unwrap();
    cluster.start(2);
    cluster.start_with(1, cluster.broker_epoch(1));
    cluster.assign(1, DirectoryId::UNASSIGNED, PartitionData::default());
    assert_eq!(cluster.leader(), -1);

    cluster.assign(1, directory, PartitionData::default());
    cluster.report(2, 0, 5);
    cluster.report(3, 0, 0);
    cluster.report(1, 0, 10);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn unclean_election_takes_the_best_report_and_waits_for_no_other() {
    let mut cluster = Cluster::after_outage("replicated");
    [3, 2, 2].into_iter().for_each(|id| cluster.start(id));
    cluster.report(2, 0, 10);
    assert_eq!(cluster.partition().candidates.best_reported(&|_| true), Some(BrokerId(2)));
    cluster.advance(10, &[2, 3]);
    assert_eq!(cluster.leader(), -1);

    let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    cluster.scenario.run(|controller, _| controller.elect_leaders(&request));
    assert_eq!(cluster.leader(), 2);
    assert!(cluster.partition().elr.is_empty() && cluster.partition().candidates.members.is_empty());
}

/// Broker 1 has led alone, and is down. The two others have returned, and broker 3 has more records.
fn with_stale_replicas(configs: &[&str]) -> Cluster {
    let mut cluster = Cluster::new("synced", OTTLA_VERSION_LOG_REPORTS);
    cluster.alter("min.insync.replicas=1");
    configs.iter().for_each(|config| cluster.alter(config));
    cluster.advance(1, &[1, 2, 3]);
    [2, 3].into_iter().for_each(|id| cluster.fence(id));
    [2, 3].into_iter().for_each(|id| cluster.start(id));
    cluster.fence(1);

    cluster.report(2, 0, 5);
    cluster.report(3, 0, 100);
    cluster
}

#[test]
fn unclean_election_without_a_candidate_takes_the_longest_log() {
    let mut cluster = with_stale_replicas(&[]);
    cluster.advance(15, &[2, 3]);
    assert_eq!(cluster.leader(), -1);

    let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    cluster.scenario.run(|controller, _| controller.elect_leaders(&request));
    assert_eq!(cluster.leader(), 3);

    let mut cluster = with_stale_replicas(&["unclean.leader.election.enable=true"]);
    cluster.advance(11, &[2, 3]);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn stale_replica_that_restarts_before_there_is_a_candidate_delays_no_election() {
    let mut cluster = with_stale_replicas(&[]);
    cluster.start(3);
    cluster.fence(3);

    cluster.start(1);
    cluster.report(1, 0, 120);
    cluster.advance(11, &[1, 2]);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn unclean_election_prefers_any_log_with_records_to_a_missing_one() {
    let mut cluster = Cluster::after_outage("replicated");
    [2, 3].into_iter().for_each(|id| cluster.start(id));
    cluster.report_with(2, -1, 0, with_condition(LogCondition::Unknown));
    cluster.report(3, 0, 10);
    assert_eq!(cluster.partition().candidates.best_reported(&|_| true), Some(BrokerId(3)));
}

#[test]
fn automatic_unclean_election_gives_the_comparison_a_short_time() {
    let mut cluster = Cluster::new("replicated", OTTLA_VERSION_LOG_REPORTS);
    cluster.alter("unclean.leader.election.enable=true");
    cluster.advance(1, &[1, 2, 3]);
    [3, 2, 1].into_iter().for_each(|id| cluster.fence(id));

    cluster.start(2);
    cluster.start(3);
    cluster.report(2, 0, 10);
    cluster.advance(3, &[2, 3]);
    assert_eq!(cluster.leader(), -1);
    cluster.advance(4, &[2, 3]);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn election_does_not_wait_for_a_broker_that_was_removed() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(1);
    cluster.report(1, 0, 10);
    cluster.report(3, 0, 0);

    let request = UnregisterBrokerRequest { broker_id: 2 };
    cluster.scenario.run(|controller, _| controller.unregister_broker(&request));
    cluster.advance(11, &[1]);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn kafkas_rule_applies_with_a_broker_or_a_controller_that_knows_no_reports() {
    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(2);
    cluster.level = OTTLA_VERSION_LOG_REPORTS - 1;
    cluster.start(3);
    cluster.start(1);
    assert_eq!(cluster.leader(), 1);

    let mut cluster = Cluster::after_outage("replicated");
    cluster.start(2);
    let foreign =
        PartitionChangeRecord { partition_id: 0, topic_id: cluster.topic_id(), ..Default::default() };
    cluster.scenario.append(&[foreign.into()]);
    assert!(!cluster.partition().compares_logs());
}

/// Seed 11400155: a partition whose only candidate was its last leader stayed offline.
#[test]
fn restored_partition_gets_a_leader_after_a_crash_of_all_brokers() {
    for (isr_size_min, fenced_count) in [1, 2].into_iter().flat_map(|min| (0..=3).map(move |it| (min, it))) {
        let mut cluster = Cluster::new("auto", OTTLA_VERSION_LOG_REPORTS);
        cluster.alter(&format!("min.insync.replicas={isr_size_min}"));
        (1..=fenced_count).for_each(|id| cluster.fence(id));

        let topic = trash_as(&mut cluster.scenario, &AllowAll, TOPIC);
        (1..=3).for_each(|id| cluster.start(id));
        assert_eq!(restore_as(&mut cluster.scenario, &AllowAll, TOPIC, &[topic]), ErrorCode::NONE);

        (1..=3).for_each(|id| cluster.report(id, 0, 10));
        assert!(cluster.partition().has_leader(), "{:?}", cluster.partition());
    }
}
