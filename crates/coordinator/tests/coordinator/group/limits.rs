//! Limits on the size of records, of deletions and of retained state.

use ottla_coordinator::group::{
    GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, LoadedBatch, reduce_list_filters,
};
use ottla_coordinator::memory::MemoryBudget;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::{Message, StoredRecord};
use ottla_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey;
use ottla_protocol::messages::consumer_group_member_metadata_value::ConsumerGroupMemberMetadataValue;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use ottla_protocol::types::{Offset, ProducerId};

use super::scenario::World;
use super::topics::Topics;
use crate::host::{Host, LogMode};

/// A coordinator with a memory budget, whose log commits only on demand.
struct Budgeted {
    host: Host<GroupCoordinator>,
    budget: MemoryBudget,
}

impl Budgeted {
    fn new(partitions: &str) -> Self {
        let mut topics = Topics::default();
        topics.set(&[("t", partitions)]);
        let mut config = GroupConfigs::default();
        config.streams_groups.initial_rebalance_delay_ms = 0;
        let budget = MemoryBudget::default();
        let mut host =
            Host::started(GroupCoordinator::with_memory(config, 1, budget.clone()), topics.image());
        host.log_mode = LogMode::Slow;
        Self { host, budget }
    }

    /// Returns the size of the keys in the log.
    fn appended_size(&self) -> usize {
        self.host.records().map(|record| record.key.len()).sum()
    }

    fn response(&mut self) -> GroupResponse {
        for _ in 0..100 {
            if let Some(response) = self.host.response() {
                return response;
            }
            self.host.commit();
        }
        panic!("no response");
    }

    fn commit(&mut self, group: &str, partitions: impl Iterator<Item = i32>) -> i16 {
        let partitions = partitions
            .map(|partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() });
        let topic = OffsetCommitRequestTopic {
            name: "t".to_owned(),
            partitions: partitions.collect(),
            ..Default::default()
        };
        let request =
            OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..Default::default() };
        self.host.send(1, GroupRequest::OffsetCommit(request));
        let GroupResponse::OffsetCommit(response) = self.response() else { panic!() };
        response.topics[0].partitions[0].error_code
    }
}

/// Runs scenario commands, and returns the output of the last.
fn run(world: &mut World, commands: &[&str]) -> Vec<String> {
    commands.iter().map(|command| world.run(command)).last().unwrap()
}

#[test]
fn record_beyond_the_limits_for_requests_is_loaded() {
    let key = ConsumerGroupMemberMetadataKey { group_id: "g".to_owned(), member_id: "a".to_owned() };
    let key = [&ConsumerGroupMemberMetadataKey::RECORD_TYPE.to_be_bytes()[..], &key.to_vec(0)].concat();
    let value = ConsumerGroupMemberMetadataValue {
        subscribed_topic_names: vec![String::new(); 1_000_001],
        ..Default::default()
    };
    let value = [vec![0, 0], value.to_vec(0)].concat();
    let mut coordinator = GroupCoordinator::new(GroupConfigs::default(), 1);
    let batch = LoadedBatch { producer_id: ProducerId::NONE };
    assert_eq!(coordinator.load(Offset::ZERO, batch, &key, Some(&value)), Ok(()));
}

#[test]
fn commit_that_cannot_fit_a_batch_is_rejected_before_its_records_are_built() {
    let mut groups = Budgeted::new("1");
    let error = groups.commit(&"g".repeat(32_000), std::iter::repeat_n(0, 1_000));
    assert_eq!(
        (error, groups.appended_size(), groups.budget.usage.used()),
        (ErrorCode::INVALID_COMMIT_OFFSET_SIZE.0, 0, 0)
    );
}

#[test]
fn large_deletion_is_written_as_fast_as_it_is_committed_and_frees_all_memory() {
    let mut groups = Budgeted::new("1");
    let group = "g".repeat(32_000);
    (0..30).for_each(|step| assert_eq!(groups.commit(&group, 30 * step..30 * (step + 1)), 0));
    assert!(groups.budget.usage.used() > 900 * 100);
    groups.host.log.clear();
    groups.host.send(1, GroupRequest::DeleteGroups { groups: vec![group] });
    assert_eq!(groups.host.response(), None);
    assert!(groups.appended_size() < 10 << 20, "{} bytes before the first commit", groups.appended_size());
    let GroupResponse::DeleteGroups(results) = groups.response() else { panic!() };
    assert_eq!((results[0].error_code, groups.budget.usage.used()), (0, 0));
    assert!(groups.appended_size() > 900 * 32_000);
}

#[test]
fn rejected_tombstones_of_a_deleted_topic_are_written_again_and_spare_a_new_topic() {
    let mut world = World::new();
    run(&mut world, &["commit t-0=5 t-1=6 id=7", "commit t-2=7 t-3=8", "log hold", "topic-deleted t id=7"]);
    run(&mut world, &["log fails NOT_ENOUGH_REPLICAS", "log auto", "after 1ms"]);
    run(&mut world, &["commit t-1=60 id=8", "commit t-3=80", "after 1s"]);
    let mut expected = World::new();
    assert_eq!(world.run("fetch all"), run(&mut expected, &["commit t-1=60 t-3=80", "fetch all"]));
}

#[test]
fn member_leaves_without_a_downgrade_whose_records_exceed_a_batch() {
    for (config, group_type) in [("config batch_max=100000", "classic"), ("config batch_max=500", "consumer")]
    {
        let mut world = World::new();
        run(&mut world, &[config, "topics t=2", "beat a epoch=0", "join b v3", "beat a epoch=-1"]);
        assert_ne!(world.run(&format!("list type={group_type}")), world.run("list type=share"), "{config}");
    }
}

#[test]
fn decision_above_the_size_limit_is_rejected_and_rolled_back() {
    let mut groups = Budgeted::new("1");
    let group = "g".repeat(32_000);
    let join = |groups: &mut Budgeted, member: usize, ms: i64| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: member.to_string(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        groups.host.wall_error_ms = ms;
        groups.host.send(1, GroupRequest::ConsumerGroupHeartbeat(Box::new(request)));
        let GroupResponse::ConsumerGroupHeartbeat(response) = groups.response() else { panic!() };
        response.error_code
    };
    // They join within one assignment interval, so the next target has a record for each of them.
    (0..2_200).for_each(|member| assert_eq!(join(&mut groups, member, 1), 0));
    let before = (groups.appended_size(), groups.budget.usage.used());
    assert_eq!(join(&mut groups, 2_200, 10_000), ErrorCode::UNKNOWN_SERVER_ERROR.0);
    assert_eq!((groups.appended_size(), groups.budget.usage.used()), before);
}

#[test]
fn tasks_of_a_streams_group_are_charged_until_the_group_is_deleted() {
    let mut groups = Budgeted::new("2000");
    let subtopology = Subtopology {
        subtopology_id: "s".repeat(32_000),
        source_topics: vec!["t".to_owned()],
        ..Default::default()
    };
    let leave = StreamsGroupHeartbeatRequest {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        member_epoch: -1,
        ..Default::default()
    };
    groups.host.send(
        1,
        GroupRequest::StreamsGroupHeartbeat(Box::new(StreamsGroupHeartbeatRequest {
            member_epoch: 0,
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
            ..leave.clone()
        })),
    );
    groups.response();
    assert!((500_000..2_000_000).contains(&groups.budget.usage.used()), "{}", groups.budget.usage.used());
    // The debug output shows every copy of the id that the coordinator retains.
    let copies = format!("{:?}", groups.host.coordinator).matches(&"s".repeat(32_000)).count();
    assert!(copies < 10, "{copies} copies of the subtopology id for 2,000 tasks");
    groups.host.send(1, GroupRequest::StreamsGroupHeartbeat(Box::new(leave)));
    groups.response();
    groups.host.send(1, GroupRequest::DeleteGroups { groups: vec!["g".to_owned()] });
    groups.response();
    assert_eq!(groups.budget.usage.used(), 0);
}

#[test]
fn list_filters_are_reduced_to_known_names() {
    let request = |states: &[&str], types: &[&str]| ListGroupsRequest {
        states_filter: states.iter().map(|name| (*name).to_owned()).collect(),
        types_filter: types.iter().map(|name| (*name).to_owned()).collect(),
    };
    let reduced = reduce_list_filters(&request(&[" Stable", "x", "STABLE", "y"], &[]));
    assert_eq!(reduced, request(&["stable", ""], &[]));
    assert_eq!(reduce_list_filters(&request(&[], &["unknown"])), request(&[], &[""]));
}
