//! Tests of the balancer with the real controller, and with brokers that copy a replica in two steps.

use ottla_metadata::config::{BrokerConfig, ConfigLayers, StaticConfig};
use ottla_metadata::features::{MetadataVersion, OTTLA_VERSION};
use ottla_metadata::image::{CORDONED_BROKERS, ConfigResource, MAINTENANCE_BROKERS, PINNED_PARTITIONS};
use ottla_metadata::testkit::{Scenario, assigned, topic};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_partition_request::{AlterPartitionRequest, PartitionData, TopicData};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::Feature;
use ottla_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;

use super::*;

const MIB: i64 = 1 << 20;
/// Size of every replica.
const SIZE: i64 = 100 * MIB;
const PROPERTIES: &str = "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=C\n\
    listeners=PLAINTEXT://a:1,C://a:2\nottla.balancer.enable=true\n";

struct Cluster {
    controller: Scenario,
    balancer: Balancer,
    /// The size of each broker's disk, if it is not huge.
    disks: BTreeMap<i32, i64>,
    /// Number of reassignments that the controller has accepted.
    move_count: usize,
    /// Size of every replica that is out of sync. With 0, its broker does not have it yet.
    copied_size: i64,
}

impl Cluster {
    /// Starts brokers 1 to `count` with a topic of 12 partitions and this replication factor.
    fn new(count: i32, factor: i16) -> Self {
        let controller = Scenario::with_config(&[], MetadataVersion::DEFAULT, PROPERTIES);
        let mut cluster = Self {
            controller,
            balancer: Balancer::new(true),
            disks: BTreeMap::new(),
            move_count: 0,
            copied_size: 0,
        };
        (1..=count).for_each(|id| cluster.join(id));
        cluster.controller.create_ok(topic("a", 12, factor));
        cluster.run(60);
        cluster.move_count = 0;
        cluster
    }

    fn join(&mut self, id: i32) {
        let mut request = Scenario::registration(id);
        request.features.push(Feature {
            name: OTTLA_VERSION.into(),
            min_supported_version: 0,
            max_supported_version: 1,
        });
        assert_eq!(self.controller.register_with(&request), 0);
        self.set_fenced(id, false);
    }

    fn set_fenced(&mut self, id: i32, want_fence: bool) {
        assert_eq!(
            self.controller.heartbeat(id, BrokerHeartbeatRequest { want_fence, ..Default::default() }).1,
            want_fence
        );
    }

    fn step(&mut self) -> Requests {
        let image = self.controller.image().clone();
        let now = self.controller.now.mono;
        let layers = ConfigLayers::new(
            Arc::new(StaticConfig::from_properties(PROPERTIES).unwrap()),
            &image.configs,
            BrokerId(1),
        );
        let requests = self.balancer.step(&image, &BrokerConfig::resolve(&layers).unwrap().balancer, now);
        for id in &requests.measure {
            self.balancer.on_log_dirs(&image, *id, &self.log_dirs(*id), now);
        }
        self.controller.now.mono = self.balancer.poll_deadline();
        requests
    }

    fn run(&mut self, seconds: u64) {
        let end = self.controller.now.mono + Duration::from_secs(seconds);
        while self.controller.now.mono < end {
            let requests = self.step();
            assert!(self.balancer.status().moves.len() <= 4);
            self.catch_up();
            if let Some(request) = requests.reassign {
                let response =
                    self.controller.run(|controller, _| controller.alter_partition_reassignments(&request));
                self.move_count += response
                    .responses
                    .iter()
                    .flat_map(|it| &it.partitions)
                    .filter(|it| it.error_code == 0)
                    .count();
            }
            if let Some(request) = requests.elect {
                self.controller.run(|controller, _| controller.elect_leaders(&request));
            }
            if let Some(request) = requests.configure {
                self.controller
                    .run(|controller, context| controller.incremental_alter_configs(&request, context));
            }
        }
    }

    /// Adds every running replica to its ISR.
    fn catch_up(&mut self) {
        let image = self.controller.image().clone();
        for (topic, (index, state)) in
            image.topics.iter().flat_map(|it| it.partitions.iter().map(move |one| (it, one)))
        {
            let new_isr: Vec<_> =
                state.replicas.iter().filter(|id| image.cluster.is_active(**id)).map(|id| id.0).collect();
            let Some(leader) = image.cluster.broker(state.leader).filter(|_| new_isr.len() > state.isr.len())
            else {
                continue;
            };
            let leader_epoch = state.leader_epoch.0;
            let partition_epoch = state.partition_epoch;
            let data = PartitionData {
                partition_index: *index,
                leader_epoch,
                partition_epoch,
                new_isr,
                ..Default::default()
            };
            let topics = vec![TopicData { topic_id: topic.id.0, partitions: vec![data] }];
            let request =
                AlterPartitionRequest { broker_id: leader.id.0, broker_epoch: leader.epoch.0, topics };
            self.controller.api_version = 2;
            self.controller.run(|controller, context| controller.alter_partition(&request, context));
            self.controller.api_version = 7;
        }
    }

    fn log_dirs(&self, id: BrokerId) -> DescribeLogDirsResponse {
        let topics = self.controller.image().topics.iter().map(|topic| {
            let own = topic.partitions.iter().filter(|(_, state)| state.replicas.contains(&id));
            let replicas = own.map(|(index, state)| DescribeLogDirsPartition {
                partition_index: *index,
                partition_size: if state.isr.contains(&id) { SIZE } else { self.copied_size },
                ..Default::default()
            });
            DescribeLogDirsTopic {
                name: topic.name.to_string(),
                partitions: replicas.filter(|replica| replica.partition_size > 0).collect(),
            }
        });
        let topics: Vec<_> = topics.collect();
        let total_bytes = self.disks.get(&id.0).copied().unwrap_or(1 << 40);
        let usable_bytes =
            total_bytes - SIZE * topics.iter().map(|it| it.partitions.len() as i64).sum::<i64>();
        let dir = DescribeLogDirsResult { topics, total_bytes, usable_bytes, ..Default::default() };
        DescribeLogDirsResponse { results: vec![dir], ..Default::default() }
    }

    /// Returns `replicas/leaders` of each broker, for one topic.
    fn loads(&self, topic: &str) -> String {
        let image = self.controller.image();
        let all = || image.topics.by_name(topic).unwrap().partitions.values();
        let load = |id: &BrokerId| {
            format!(
                "{}/{}",
                all().filter(|it| it.replicas.contains(id)).count(),
                all().filter(|it| it.leader == *id).count()
            )
        };
        image.cluster.brokers.keys().map(load).collect::<Vec<_>>().join(" ")
    }

    fn obstacle(&self) -> String {
        self.balancer.status().obstacle.as_ref().map(ToString::to_string).unwrap_or_default()
    }
}

#[test]
fn new_broker_gets_its_share_across_a_change_of_the_controller_and_then_nothing_moves() {
    let mut cluster = Cluster::new(3, 3);
    cluster.join(4);
    while cluster.move_count == 0 {
        cluster.run(1);
    }
    cluster.balancer = Balancer::new(true);
    cluster.run(60);
    assert_eq!(cluster.loads("a"), "9/3 9/3 9/3 9/3");
    let count = cluster.move_count;
    cluster.run(7200);
    assert_eq!((cluster.move_count, cluster.obstacle().as_str()), (count, ""));
}

#[test]
fn dead_broker_is_replaced_after_half_an_hour_and_gets_its_share_when_it_returns() {
    let mut cluster = Cluster::new(4, 3);
    cluster.set_fenced(4, true);
    cluster.join(5);
    cluster.run(1790);
    assert_eq!(cluster.move_count, 0, "{}", cluster.obstacle());
    cluster.run(60);
    assert_eq!(cluster.loads("a"), "9/3 9/3 9/3 0/0 9/3");
    cluster.set_fenced(4, false);
    cluster.run(60);
    assert!(cluster.loads("a").split(' ').all(|it| it.starts_with(['7', '8'])), "{}", cluster.loads("a"));
}

#[test]
fn broker_that_is_listed_as_cordoned_gets_no_replicas() {
    let mut cluster = Cluster::new(3, 1);
    cluster.controller.store_config(&ConfigResource::cluster_default(), CORDONED_BROKERS, Some("4"));
    cluster.join(4);
    cluster.controller.create_ok(topic("b", 12, 1));
    cluster.run(60);

    assert_eq!(cluster.loads("a"), "4/4 4/4 4/4 0/0");
    assert_eq!(cluster.loads("b"), "4/4 4/4 4/4 0/0");
}

#[test]
fn removed_broker_leaves_no_mark_on_its_id() {
    let mut cluster = Cluster::new(3, 1);
    let own = ConfigResource::broker(BrokerId(4));
    cluster.join(4);
    cluster.controller.store_config(&ConfigResource::cluster_default(), MAINTENANCE_BROKERS, Some("3,4"));
    cluster.controller.store_config(&ConfigResource::cluster_default(), CORDONED_BROKERS, Some("4"));
    cluster.controller.store_config(&own, "follower.replication.throttled.rate", Some("1"));
    cluster.set_fenced(4, true);

    let request = UnregisterBrokerRequest { broker_id: 4 };
    cluster.controller.run(|controller, _| controller.unregister_broker(&request));

    let configs = &cluster.controller.image().configs;
    assert_eq!(configs.listed_brokers(MAINTENANCE_BROKERS).to_string(), "3");
    assert!(configs.listed_brokers(CORDONED_BROKERS).is_empty());
    assert_eq!(configs.get(&own).and_then(|it| it.keys().next()), None);
}

#[test]
fn nothing_is_rebuilt_during_maintenance_or_while_two_brokers_are_down() {
    let mut cluster = Cluster::new(5, 3);
    cluster.controller.store_config(&ConfigResource::cluster_default(), MAINTENANCE_BROKERS, Some("5"));
    let now = cluster.controller.now.mono;
    (1..=5).for_each(|id| cluster.set_fenced(id, false));
    while cluster.controller.run(|controller, _| controller.run_periodic_tasks(now)) {}
    assert!(cluster.loads("a").ends_with("/0"), "{}", cluster.loads("a"));
    cluster.set_fenced(5, true);
    cluster.run(3600);
    assert_eq!(cluster.obstacle(), "broker 5 is in maintenance");
    cluster.set_fenced(4, true);
    cluster.run(3600);
    assert_eq!(
        (cluster.obstacle().as_str(), cluster.move_count),
        ("brokers 4, 5 are down, so nothing is rebuilt", 0)
    );
}

#[test]
fn only_replicas_on_a_dead_broker_stay_there() {
    let mut cluster = Cluster::new(3, 1);
    cluster.set_fenced(3, true);
    cluster.run(3600);
    assert_eq!(cluster.obstacle(), "broker 3 is dead, and 4 of its replicas cannot be rebuilt");
    assert_eq!(cluster.move_count, 0);
}

#[test]
fn rebuild_stops_before_the_disks_are_full_and_says_so() {
    let mut cluster = Cluster::new(4, 3);
    // Each broker has 9 replicas. With 12, it would be within its reserve.
    cluster.disks.extend((1..=4).map(|id| (id, 12 * SIZE + SIZE / 2)));
    cluster.set_fenced(4, true);
    cluster.run(2000);

    assert_eq!(cluster.loads("a").matches("11/").count(), 3, "{}", cluster.loads("a"));
    assert!(cluster.obstacle().ends_with("too little space"), "{}", cluster.obstacle());
}

#[test]
fn offline_partitions_of_a_dead_broker_do_not_stop_balancing() {
    let mut cluster = Cluster::new(3, 1);
    cluster.set_fenced(3, true);
    cluster.join(4);
    cluster.run(2000);
    assert!(cluster.loads("a").ends_with("4/0 2/2"), "{}", cluster.loads("a"));
}

#[test]
fn full_disks_shed_to_a_new_broker_although_their_replicas_lag() {
    let mut cluster = Cluster::new(3, 3);
    cluster.disks.extend((1..=3).map(|id| (id, 12 * SIZE)));
    cluster.run(30);
    let full = cluster.log_dirs(BrokerId(1));
    for id in [1, 2] {
        cluster.set_fenced(id, true);
        cluster.set_fenced(id, false);
    }

    cluster.join(4);
    let request = (0..30).find_map(|_| {
        cluster.balancer.on_log_dirs(
            cluster.controller.image(),
            BrokerId(1),
            &full,
            cluster.controller.now.mono,
        );
        cluster.step().reassign
    });
    let target = request.unwrap().topics[0].partitions[0].replicas.clone().unwrap();
    assert!(target.contains(&3) && target.contains(&4), "{target:?}");
}

#[test]
fn placed_replicas_stay_until_they_are_released() {
    let mut cluster = Cluster::new(2, 2);
    cluster.controller.create_ok(assigned("b", &[&[1][..]; 24]));
    cluster.run(60);
    assert_eq!(cluster.loads("b"), "24/24 0/0");
    cluster.controller.store_config(&ConfigResource::topic("b"), PINNED_PARTITIONS, None);
    cluster.run(60);
    assert_eq!(cluster.loads("b").split([' ', '/']).step_by(2).collect::<Vec<_>>(), ["12", "12"]);
}

#[test]
fn request_of_a_paused_balancer_is_rejected_after_the_partition_has_changed() {
    let mut cluster = Cluster::new(3, 3);
    cluster.join(4);
    let request = std::iter::repeat_with(|| cluster.step().reassign).flatten().next().unwrap();
    cluster.set_fenced(1, true);
    let response = cluster.controller.run(|controller, _| controller.alter_partition_reassignments(&request));
    assert!(
        response.responses[0]
            .partitions
            .iter()
            .all(|it| it.error_code == ErrorCode::INVALID_UPDATE_VERSION.0)
    );
}

#[test]
fn full_disk_sheds_replicas_and_new_partitions_avoid_it() {
    let mut cluster = Cluster::new(3, 2);
    cluster.disks.insert(1, 9 * SIZE);
    cluster.controller.store_config(&ConfigResource::topic("a"), PINNED_PARTITIONS, Some("0-11"));
    cluster.run(30);
    cluster.controller.create_ok(topic("b", 6, 2));
    assert!(cluster.loads("b").starts_with("0/0"), "{}", cluster.loads("b"));
    cluster.controller.store_config(&ConfigResource::topic("a"), PINNED_PARTITIONS, None);
    cluster.run(3600);
    assert!(
        cluster.loads("a").starts_with("7/") && cluster.loads("b").starts_with("0/"),
        "{}",
        cluster.loads("a")
    );
}

#[test]
fn move_without_progress_is_canceled() {
    let mut cluster = Cluster::new(3, 3);
    cluster.join(4);
    let began = cluster.controller.now.mono;
    let elapsed = |cluster: &Cluster| cluster.controller.now.mono.since(began).as_secs();
    loop {
        assert!(elapsed(&cluster) < 1000);
        let Some(request) = cluster.step().reassign else { continue };
        if request.topics.iter().flat_map(|it| &it.partitions).any(|it| it.replicas.is_none()) {
            break;
        }
        cluster.controller.run(|controller, _| controller.alter_partition_reassignments(&request));
    }
    assert!(elapsed(&cluster) >= 900);
}

#[test]
fn slow_move_that_a_new_balancer_inherits_is_not_stalled() {
    let mut cluster = Cluster::new(3, 3);
    cluster.join(4);
    let request = std::iter::repeat_with(|| cluster.step().reassign).flatten().next().unwrap();
    cluster.controller.run(|controller, _| controller.alter_partition_reassignments(&request));

    // The first step of the new balancer precedes its first measurement.
    cluster.balancer = Balancer::new(true);
    let began = cluster.controller.now.mono;
    while cluster.controller.now.mono.since(began) < 3 * STALL_TIME_MIN {
        cluster.copied_size += 1;
        let reassign = cluster.step().reassign;

        let moves = &cluster.balancer.status().moves;
        assert!(!moves.is_empty());
        assert!(moves.iter().all(|progress| progress.stalled_for < STALL_TIME_MIN), "{moves:?}");
        assert_eq!(reassign, None);
    }
}

#[test]
fn new_balancer_waits_for_a_broker_that_catches_up_slowly() {
    let mut cluster = Cluster::new(3, 3);
    cluster.set_fenced(3, true);
    cluster.set_fenced(3, false);

    cluster.balancer = Balancer::new(true);
    let began = cluster.controller.now.mono;
    while cluster.controller.now.mono.since(began) < 3 * STALL_TIME_MIN {
        cluster.copied_size += 1;
        cluster.step();
    }
    assert_eq!(cluster.balancer.status().obstacle, Some(Obstacle::CatchingUp(BrokerId(3))));
}
