//! Cost of large consumer groups, in virtual time, records and CPU time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinator::group::{GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, Input};
use ottla_protocol::messages::consumer_group_describe_response::DescribedGroup;
use ottla_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use ottla_protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use ottla_protocol::types::Uuid;

use super::topics::Topics;
use crate::host::Host;

const HEARTBEAT_INTERVAL_MS: i64 = 5_000;

/// A consumer that behaves like the Java consumer: it acknowledges an assignment change immediately, and
/// otherwise sends one heartbeat per interval.
struct Client {
    id: String,
    epoch: i32,
    owned: BTreeMap<Uuid, Vec<i32>>,
    next_at_ms: i64,
}

struct LargeGroup {
    host: Host<GroupCoordinator>,
    clients: Vec<Client>,
    heartbeats: usize,
}

impl LargeGroup {
    fn new(member_count: usize, partitions: &str) -> Self {
        let mut topics = Topics::default();
        topics.set(&[("t", partitions)]);
        let mut host = Host::started(GroupCoordinator::new(GroupConfigs::default(), 1), topics.image());
        host.now_ms = 1_000;
        let mut world = Self { host, clients: Vec::new(), heartbeats: 0 };
        // The members join one after the other, within two seconds.
        (0..member_count)
            .for_each(|index| world.add(1_000 + i64::try_from(index * 2_000 / member_count).unwrap()));
        world
    }

    fn add(&mut self, at_ms: i64) {
        let id = format!("member-{:05}", self.clients.len());
        self.clients.push(Client { id, epoch: 0, owned: BTreeMap::new(), next_at_ms: at_ms });
    }

    fn send(&mut self, request: GroupRequest) -> GroupResponse {
        self.host.handle(Input::Timer);
        self.host.call(1, request)
    }

    fn beat(&mut self, index: usize) {
        let client = &self.clients[index];
        let owned = client.owned.iter();
        let owned = owned.map(|(topic_id, partitions)| TopicPartitions {
            topic_id: *topic_id,
            partitions: partitions.clone(),
        });
        let is_joining = client.epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: client.id.clone(),
            member_epoch: client.epoch,
            rebalance_timeout_ms: if is_joining { 60_000 } else { -1 },
            subscribed_topic_names: is_joining.then(|| vec!["t".to_owned()]),
            topic_partitions: Some(owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        self.heartbeats += 1;
        let GroupResponse::ConsumerGroupHeartbeat(response) =
            self.send(GroupRequest::ConsumerGroupHeartbeat(Box::new(request)))
        else {
            panic!()
        };
        let ConsumerGroupHeartbeatResponse { error_code, member_epoch, assignment, .. } = response;
        assert_eq!(error_code, 0);
        let client = &mut self.clients[index];
        client.epoch = member_epoch;
        client.next_at_ms = self.host.now_ms + HEARTBEAT_INTERVAL_MS;
        if let Some(assignment) = assignment {
            let owned: BTreeMap<_, _> = assignment
                .topic_partitions
                .into_iter()
                .map(|topic| (topic.topic_id, topic.partitions))
                .collect();
            if owned != client.owned {
                client.owned = owned;
                client.next_at_ms = self.host.now_ms + 10;
            }
        }
    }

    /// Runs until the group is stable. Returns the elapsed virtual time in milliseconds.
    fn run_until_stable(&mut self) -> i64 {
        let start_ms = self.host.now_ms;
        let mut due: BTreeSet<(i64, usize)> =
            self.clients.iter().enumerate().map(|(index, client)| (client.next_at_ms, index)).collect();
        let mut next_check_ms = start_ms;
        loop {
            let (at_ms, index) = due.pop_first().unwrap();
            self.host.now_ms = self.host.now_ms.max(at_ms);
            self.beat(index);
            due.insert((self.clients[index].next_at_ms, index));
            if self.host.now_ms >= next_check_ms {
                next_check_ms = self.host.now_ms + 100;
                let group = self.describe();
                if group.group_state == "Stable" && group.members.len() == self.clients.len() {
                    return self.host.now_ms - start_ms;
                }
            }
            assert!(self.host.now_ms < start_ms + 120_000, "not stable after two minutes");
        }
    }

    fn describe(&mut self) -> DescribedGroup {
        let request = GroupRequest::ConsumerGroupDescribe { groups: vec!["g".to_owned()] };
        let GroupResponse::ConsumerGroupDescribe(mut groups) = self.send(request) else { panic!() };
        groups.pop().unwrap()
    }
}

#[test]
fn thousand_members_rebalance_in_seconds() {
    let mut world = LargeGroup::new(1_000, "1000");
    let joined_ms = world.run_until_stable();
    println!("1,000 members joined within 2 s: stable after {joined_ms} ms of virtual time");
    assert!(joined_ms <= 15_000, "{joined_ms} ms");
    assert!(world.clients.iter().all(|client| client.owned.values().map(Vec::len).sum::<usize>() == 1));

    // A hundred more members join, and the existing members revoke partitions as needed.
    let records = world.host.log_end.0;
    let heartbeats = world.heartbeats;
    (0..100).for_each(|_| world.add(world.host.now_ms));
    let grown_ms = world.run_until_stable();
    println!(
        "100 more: stable after {grown_ms} ms, {} heartbeats, {} records",
        world.heartbeats - heartbeats,
        world.host.log_end.0 - records
    );
    assert!(grown_ms <= 15_000, "{grown_ms} ms");
    // Three records per new member and two per member whose target or assignment changed, times two.
    assert!(world.host.log_end.0 - records <= 8_000, "{}", world.host.log_end.0 - records);
}

#[test]
fn unchanged_heartbeat_writes_nothing() {
    // This test would take minutes if a heartbeat iterated over all members.
    let mut world = LargeGroup::new(5_000, "100");
    world.run_until_stable();
    let records = world.host.log_end.0;
    for index in 0..100_000 {
        world.host.now_ms += i64::from(index % 20 == 0);
        world.beat(index % 5_000);
    }
    assert_eq!(world.host.log_end.0, records);
}
