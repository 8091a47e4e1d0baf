//! Tests of several control planes in one cluster, on simulated disks and a lossless network.

mod authorization;
mod clocks;
mod corruption;
mod hangs;
mod voters;

use std::collections::BTreeMap;

use ottla_metadata::controller::Outcome;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::envelope_request::EnvelopeRequest;
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::messages::register_broker_record::RegisterBrokerRecord;
use ottla_protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use super::*;
use crate::message::NodeMessage;
use crate::peer::PeerChannel;
use crate::testkit::Cluster;
use crate::testkit::node::{CLUSTER_ID, NodeHost};
use crate::testkit::wire::PeerCall;
const STATIC_VOTERS: &str = "controller.quorum.voters=1@localhost:2001,2@localhost:2002,3@localhost:2003\n";

fn combined(id: i32) -> NodeSetup {
    node_setup(id, "broker,controller", STATIC_VOTERS)
}

fn node_setup(id: i32, roles: &str, quorum: &str) -> NodeSetup {
    let port = u16::try_from(id).unwrap();
    testkit::node::setup(id, roles, [1000 + port, 2000 + port], &format!("log.dirs=/a\n{quorum}"))
}

fn start(ids: &[i32], setup: fn(i32) -> NodeSetup) -> Cluster {
    Cluster::of_nodes(ids, setup, start_time())
}

impl Cluster {
    fn leader(&self) -> Option<i32> {
        let is_active =
            |running: &NodeHost| running.node.control.as_ref().is_some_and(QuorumController::is_active);
        self.nodes.iter().find(|(_, running)| is_active(running)).map(|(id, _)| *id)
    }

    fn is_every_broker_unfenced(&self) -> bool {
        let is_broker = |id: &i32| !(self.setup)(*id).advertised_listeners.is_empty();
        let ids: Vec<_> = self.nodes.keys().filter(|id| is_broker(id)).map(|id| BrokerId(*id)).collect();
        self.nodes.values().all(|running| {
            let unfenced = running.node.image().cluster.unfenced_brokers().map(|broker| broker.id);
            running.is_ready && unfenced.collect::<Vec<_>>() == ids
        })
    }

    fn create_topic(&mut self, through: i32, name: &str) {
        let mut request = create_topics(&[(name, 3)]);
        request.topics[0].replication_factor = 3;
        let response = self.call(through, &request, 7);
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    fn knows_topics(&self, names: &[&str]) -> bool {
        self.nodes.values().all(|running| topic_names(running.node.image()) == names)
    }
}

fn node_request(id: RequestId, api: (ApiKey, i16), listener: &str, body: Bytes) -> NodeInput {
    testkit::node::request_input(ShardId(0), id, api, listener, body)
}

/// Returns a fault that fails every write with a full disk until it is lifted.
fn disk_full() -> Fault {
    Fault { operation: Some(Operation::Write), after: 0, count: u64::MAX, kind: FaultKind::Full { torn: 0 } }
}

fn three_node_cluster() -> Cluster {
    let mut cluster = start(&[1, 2, 3], combined);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster
}

#[test]
fn any_of_three_nodes_serves_controller_requests() {
    let mut cluster = three_node_cluster();
    for (through, name) in [(1, "a"), (2, "b"), (3, "c")] {
        cluster.create_topic(through, name);
    }
    cluster.run_until("all nodes have the topics", |cluster| cluster.knows_topics(&["a", "b", "c"]));
}

#[test]
fn inactive_controller_responds_with_not_controller() {
    let mut cluster = three_node_cluster();
    let inactive = cluster.leader().unwrap() % 3 + 1;
    let envelope = cluster.call_by(inactive, "CONTROLLER", &EnvelopeRequest::default(), 0);
    assert_eq!((ErrorCode(envelope.error_code), envelope.response_data), (ErrorCode::NOT_CONTROLLER, None));
    let list = cluster.call_by(inactive, "CONTROLLER", &ListPartitionReassignmentsRequest::default(), 0);
    assert_eq!(ErrorCode(list.error_code), ErrorCode::NOT_CONTROLLER);
    let unregister = cluster.call_by(inactive, "CONTROLLER", &UnregisterControllerRequest::default(), 0);
    assert_eq!(ErrorCode(unregister.error_code), ErrorCode::NOT_CONTROLLER);
}

#[test]
fn forwarded_request_times_out_without_active_controller() {
    let mut cluster = start(&[1, 2], |id| {
        let roles = if id == 1 { "controller" } else { "broker" };
        node_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.kill(1, None);
    let response = cluster.call(2, &ListPartitionReassignmentsRequest::default(), 0);
    assert_eq!(ErrorCode(response.error_code), ErrorCode::REQUEST_TIMED_OUT);
}

#[test]
fn unregistered_controller_registers_again_only_while_it_runs() {
    let mut cluster =
        start(&[1, 2, 3], |id| NodeSetup { release_version: "4.4".parse().ok(), ..combined(id) });
    let have_controllers = |cluster: &Cluster, count| {
        cluster.nodes.values().all(|running| running.node.image().cluster.controllers.len() == count)
    };
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.run_until("all controllers are registered", |cluster| have_controllers(cluster, 3));
    let leader = cluster.leader().unwrap();
    let through = leader % 3 + 1;
    let controller_id = (leader + 1) % 3 + 1;
    let request = UnregisterControllerRequest { controller_id };
    assert_eq!(cluster.call(through, &request, 0).error_code, 0);
    assert!(!have_controllers(&cluster, 3));
    cluster.run_until("it registers again", |cluster| have_controllers(cluster, 3));

    cluster.kill(controller_id, None);
    assert_eq!(cluster.call_by(leader, "CONTROLLER", &request, 0).error_code, 0);
    cluster.run_until("all nodes have replayed the record", |cluster| have_controllers(cluster, 2));
    let again = cluster.call(through, &request, 0);
    assert_eq!(ErrorCode(again.error_code), ErrorCode::CONTROLLER_ID_NOT_REGISTERED);
}

/// Source: Kafka `KafkaRaftServer.startup`, which starts the controller first.
#[test]
fn only_controller_serves_other_brokers_while_opening_its_logs() {
    let mut cluster = start(&[1, 2], |id| {
        let roles = if id == 1 { "broker,controller" } else { "broker" };
        node_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.kill(1, None);
    cluster.log_open_time = Duration::from_secs(20);
    cluster.boot(1);
    let response = cluster.call(2, &create_topics(&[("orders", 1)]), 7);
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    assert!(!cluster.nodes[&1].is_ready);
    let is_fenced = |cluster: &Cluster| {
        cluster.nodes[&1].node.image().cluster.broker(BrokerId(2)).is_none_or(|broker| broker.fenced)
    };
    cluster.run_until("it serves", |cluster| cluster.is_every_broker_unfenced() || is_fenced(cluster));
    assert!(!is_fenced(&cluster), "broker 2 stays unfenced");
}

#[test]
fn cordoned_directory_stays_cordoned_after_restart() {
    let mut cluster = start(&[1, 2, 3], |id| {
        let cordoned = if id == 1 { "cordoned.log.dirs=*\n" } else { "" };
        node_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{cordoned}"))
    });
    let is_cordoned = |cluster: &Cluster| {
        let image = cluster.nodes[&2].node.image();
        cluster.is_every_broker_unfenced()
            && image.cluster.broker(BrokerId(1)).is_some_and(|broker| !broker.has_uncordoned_dir())
    };
    cluster.run_until("it is cordoned", is_cordoned);
    cluster.kill(1, None);
    cluster.boot(1);
    cluster.run_until("it is cordoned again", is_cordoned);
}

/// Found by the quorum compatibility test: each controller reported itself as active, so Kafka's tools could
/// not find the leader through a follower.
#[test]
fn every_controller_reports_active_controller() {
    let mut cluster = three_node_cluster();
    let leader = cluster.leader().unwrap();
    for through in 1..=3 {
        let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        let response = cluster.call_by(through, "CONTROLLER", &request, 1);
        let ids: Vec<i32> = response.brokers.iter().map(|controller| controller.broker_id).collect();
        assert_eq!((response.controller_id, ids), (leader, vec![1, 2, 3]), "through {through}");
    }
}

#[test]
fn killed_active_controller_is_replaced_within_one_second() {
    let mut cluster = three_node_cluster();
    cluster.create_topic(1, "before");
    let killed = cluster.leader().unwrap();
    cluster.kill(killed, None);
    let gap = cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    assert!(gap < Duration::from_secs(1), "{gap:?}");
    cluster.boot(killed);
    cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
    cluster.create_topic(killed, "later");
    cluster.run_until("all nodes have the topics", |cluster| cluster.knows_topics(&["before", "later"]));
}

#[test]
fn unresponsive_active_controller_is_fenced_within_its_session() {
    let mut cluster = start(&[1, 2, 3], |id| {
        node_setup(id, "broker,controller", &format!("{STATIC_VOTERS}ottla.failure.detection.ms=0\n"))
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    let unresponsive = cluster.leader().unwrap();
    cluster.nodes.remove(&unresponsive);
    cluster.pause(unresponsive);
    let took = cluster.run_until("it is fenced", Cluster::is_every_broker_unfenced);
    // The upper bound leaves time for the fencing record to commit.
    assert!((8000..9050).contains(&took.as_millis()), "{took:?}");
}

/// Found by the cluster fault test: with short sessions, all brokers were fenced while their heartbeats
/// waited for the unresponsive controller.
#[test]
fn unresponsive_active_controller_does_not_expire_other_sessions() {
    let mut cluster = start(&[1, 2, 3], |id| {
        let periods = "broker.session.timeout.ms=2000\nbroker.heartbeat.interval.ms=500\n";
        node_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{periods}"))
    });
    cluster.run_until("all serve", |cluster| cluster.nodes.values().all(|running| running.is_ready));
    let unresponsive = cluster.leader().unwrap();
    cluster.nodes.remove(&unresponsive);
    cluster.pause(unresponsive);
    let end = cluster.now.mono + Duration::from_secs(10);
    cluster.run_until("time passes", |cluster| {
        for (id, running) in &cluster.nodes {
            assert!(!running.node.image().cluster.broker(BrokerId(*id)).unwrap().fenced, "broker {id}");
        }
        cluster.now.mono >= end
    });
}

/// Seed 61 with three nodes.
#[test]
fn new_active_controller_handles_its_own_forwarded_requests_without_response() {
    let mut cluster = three_node_cluster();
    cluster.create_topic(1, "kept");
    let topic_id = cluster.nodes[&1].node.image().topics.by_name("kept").unwrap().id;
    let killed = cluster.leader().unwrap();
    cluster.kill(killed, None);
    let others: Vec<i32> = cluster.nodes.keys().copied().collect();
    for id in others {
        let replica = (PartitionId { topic_id, partition: 0 }, DirectoryId::LOST);
        cluster.handle(id, NodeInput::FromShard(NodeMessage::ReplicasPlaced { replicas: vec![replica] }));
    }
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    cluster.create_topic(cluster.leader().unwrap(), "later");
}

/// Seed 42 with three nodes.
#[test]
fn active_controller_does_not_spin_while_shards_stop_slowly() {
    let mut cluster = three_node_cluster();
    let leader = cluster.leader().unwrap();
    cluster.handle(leader, NodeInput::Stop);
    cluster.run_until("it stops", |cluster| cluster.nodes[&leader].node.phase == Phase::StoppingShards);
    // A closed heartbeat connection schedules a probe.
    cluster
        .handle(leader, NodeInput::FromShard(NodeMessage::HeartbeatsEnded { connection: ConnectionId(9) }));
    let until = cluster.now.mono + Duration::from_secs(15);
    let steps = std::cell::Cell::new(0);
    cluster.run_until("time passes", |cluster| {
        steps.set(steps.get() + 1);
        cluster.now.mono >= until || steps.get() > 100_000
    });
    assert!(cluster.now.mono >= until, "the node spins on an expired deadline");
}

#[test]
fn broker_that_catches_up_after_stop_does_not_start() {
    let mut cluster = start(&[1, 2], |id| {
        let roles = if id == 1 { "controller" } else { "broker" };
        node_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    cluster.run_until("the broker has fetched its registration", |cluster| {
        cluster.nodes[&2].node.image().cluster.broker(BrokerId(2)).is_some()
    });
    assert_eq!(cluster.nodes[&2].node.phase, Phase::Joining);

    // A slow job delays the end of the shutdown beyond the next heartbeat.
    cluster.nodes.get_mut(&2).unwrap().node.jobs += 1;
    cluster.handle(2, NodeInput::Stop);
    cluster.advance(Duration::from_secs(1));
    cluster.nodes.get_mut(&2).unwrap().node.jobs -= 1;

    cluster.advance(Duration::from_secs(5));
    assert_eq!(cluster.nodes[&2].node.phase, Phase::Ended);
}

/// With its former epoch, the disk would count as rolled back.
#[test]
fn broker_that_stops_before_it_has_caught_up_records_its_new_epoch() {
    let mut cluster = start(&[1, 2], |id| {
        let roles = if id == 1 { "controller" } else { "broker" };
        node_setup(id, roles, "controller.quorum.voters=1@localhost:2001\n")
    });
    cluster.run_until("the broker serves", |cluster| cluster.nodes[&2].is_ready);
    let former_epoch = cluster.nodes[&2].node.broker_epoch;
    cluster.kill(2, None);
    ottla_storage::clean_shutdown::write(cluster.disk(2), Path::new("/a"), former_epoch).unwrap();

    cluster.boot(2);
    cluster.run_until("it has registered", |cluster| cluster.nodes[&2].node.broker_epoch >= 0);
    assert_eq!(cluster.nodes[&2].node.phase, Phase::Joining);
    let epoch = cluster.nodes[&2].node.broker_epoch;
    assert!(epoch > former_epoch);

    cluster.handle(2, NodeInput::Stop);
    cluster.run_until("it has stopped", |cluster| cluster.nodes[&2].node.phase == Phase::Ended);
    let marker = ottla_storage::clean_shutdown::take(cluster.disk(2), Path::new("/a")).unwrap();
    assert_eq!(marker.unwrap().broker_epoch, Some(epoch));
}

#[test]
fn controller_failover_is_hidden_from_clients() {
    for through_leader in [true, false] {
        let mut cluster = three_node_cluster();
        let leader = cluster.leader().unwrap();
        let through = if through_leader { leader } else { leader % 3 + 1 };
        let id = cluster.request_id();
        let body = create_topics(&[("a", 1)]).to_vec(7);
        cluster.handle(through, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
        if !through_leader {
            cluster
                .run_until("the leader decides", |cluster| !cluster.nodes[&leader].node.delayed.is_empty());
        }
        // The leader has decided the request, and resigns before any node has the record.
        let now = cluster.now;
        let node = &mut cluster.nodes.get_mut(&leader).unwrap().node;
        let control = node.control.as_mut().unwrap();
        control.metadata_log.discard_pending(now);
        cluster.handle(leader, NodeInput::Tick);
        let response = cluster.wait_for_response::<CreateTopicsRequest>(through, id, 7);
        let code = ErrorCode(response.topics[0].error_code);
        assert!(matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS), "{code}");
    }
}

#[test]
fn active_controller_with_full_disk_resigns_and_rejoins_when_space_is_freed() {
    let mut cluster = three_node_cluster();
    let full = cluster.leader().unwrap();
    let other = full % 3 + 1;
    cluster.disks[&full].inject(disk_full());
    let response = cluster.call(other, &create_topics(&[("rejected", 1)]), 7);
    assert_ne!(response.topics[0].error_code, 0, "the record could not be written");
    let gap = cluster
        .run_until("another node leads", |cluster| cluster.leader().is_some_and(|leader| leader != full));
    assert!(gap < Duration::from_secs(1), "{gap:?}");
    let response = cluster.call(other, &create_topics(&[("later", 1)]), 7);
    assert_eq!(response.topics[0].error_code, 0);
    // Only the other nodes can record the fencing.
    cluster.run_until("it is fenced", |cluster| {
        let image = cluster.nodes[&other].node.image();
        image.cluster.broker(BrokerId(full)).is_some_and(|broker| broker.fenced)
    });
    cluster.disks[&full].clear_faults();
    cluster.run_until("it is back", |cluster| {
        cluster.is_every_broker_unfenced() && cluster.knows_topics(&["later"])
    });
}

#[test]
fn nodes_with_full_disks_stay_up_and_recover_when_space_is_freed() {
    let mut cluster = three_node_cluster();
    for disk in cluster.disks.values() {
        disk.inject(disk_full());
    }
    let response = cluster.call(1, &create_topics(&[("rejected", 1)]), 7);
    assert_ne!(response.topics[0].error_code, 0, "the record could not be written");
    let until = cluster.now.mono + Duration::from_secs(25);
    let steps = std::cell::Cell::new(0);
    cluster.run_until("time passes", |cluster| {
        steps.set(steps.get() + 1);
        cluster.now.mono >= until
    });
    assert!(steps.get() < 10_000, "{} steps in 25 seconds in which nothing can be done", steps.get());
    cluster.disks.values().for_each(|disk| _ = disk.clear_faults());
    cluster.run_until("the cluster recovers", |cluster| {
        cluster.leader().is_some() && cluster.is_every_broker_unfenced()
    });
    cluster.create_topic(1, "later");
}

#[test]
fn full_disk_at_any_write_is_not_fatal() {
    for after in 0..25 {
        let mut cluster = three_node_cluster();
        for disk in cluster.disks.values() {
            disk.inject(Fault { after, ..disk_full() });
        }
        // Without an active controller a request waits longer than this test runs, so no response is awaited.
        for name in ["a", "b", "c"] {
            let id = cluster.request_id();
            let body = create_topics(&[(name, 1)]).to_vec(7);
            cluster.handle(1, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
        }
        let until = cluster.now.mono + Duration::from_secs(5);
        cluster.run_until("time passes", |cluster| cluster.now.mono >= until);
        cluster.disks.values().for_each(|disk| _ = disk.clear_faults());
        cluster.run_until("the cluster recovers", |cluster| {
            cluster.leader().is_some() && cluster.is_every_broker_unfenced()
        });
        cluster.create_topic(1, "later");
    }
}

#[test]
fn acknowledged_change_survives_power_loss_of_all_nodes() {
    let mut cluster = three_node_cluster();
    cluster.create_topic(2, "kept");
    for id in 1..=3 {
        cluster.kill(id, Some(CrashMode::LoseUnsynced));
    }
    for id in 1..=3 {
        cluster.boot(id);
    }
    cluster.run_until("all are back", Cluster::is_every_broker_unfenced);
    assert!(cluster.knows_topics(&["kept"]));
}

#[test]
fn active_controller_resigns_after_long_pause() {
    let mut cluster = three_node_cluster();
    let paused = cluster.leader().unwrap();
    // Longer than any broker session and than the quorum's fetch timeout.
    cluster.now.mono = cluster.now.mono + Duration::from_secs(20);
    cluster.handle(paused, NodeInput::Tick);
    assert_eq!(cluster.leader(), None);
    cluster.run_until("the cluster recovers", |cluster| {
        cluster.leader().is_some() && cluster.is_every_broker_unfenced()
    });
}

/// Seed 24110 with three nodes and long think times.
#[test]
fn stopping_active_controller_decides_nothing_after_resigning() {
    let mut cluster = three_node_cluster();
    let leader = cluster.leader().unwrap();
    cluster.handle(leader, NodeInput::Stop);
    cluster.run_until("the leader is idle", |cluster| {
        let node = &cluster.nodes[&leader].node;
        node.phase == Phase::StoppingShards && node.jobs == 0 && node.delayed.is_empty()
    });
    let now = cluster.now;
    let broker = BrokerId(leader % 3 + 1);
    let broker_epoch = cluster.nodes[&leader].node.image().cluster.broker(broker).unwrap().epoch.0;
    let request =
        BrokerHeartbeatRequest { broker_id: broker.0, broker_epoch, want_fence: true, ..Default::default() };
    let id = cluster.request_id();
    let heartbeat =
        node_request(id, (ApiKey::BrokerHeartbeat, 1), "CONTROLLER", Bytes::from(request.to_vec(1)));
    // The first input makes the node resign, and the second arrives before effects are polled.
    let node = &mut cluster.nodes.get_mut(&leader).unwrap().node;
    node.handle(
        NodeInput::FromShard(NodeMessage::ShardStopped { shard: ShardId(0), outcome: StopOutcome::Clean }),
        now,
    );
    assert!(matches!(node.phase, Phase::Resigning(_)));
    node.handle(heartbeat, now);
    cluster.drain(leader);
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn broker_without_controlled_shutdown_stops_its_shards_at_once() {
    let mut cluster = start(&[1, 2, 3], |id| {
        let enable = format!("controlled.shutdown.enable={}\n", id == 1);
        node_setup(id, "broker,controller", &format!("{STATIC_VOTERS}{enable}"))
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.handle(1, NodeInput::Stop);
    cluster.handle(2, NodeInput::Stop);
    assert!(matches!(cluster.nodes[&1].node.phase, Phase::ControlledShutdown(_)));
    assert_eq!(cluster.nodes[&2].node.phase, Phase::StoppingShards);
}

#[test]
fn requests_to_controllers_use_configured_timeouts() {
    let mut cluster = start(&[1, 2], |id| {
        let keys = "controller.quorum.voters=1@localhost:2001\ncontroller.socket.timeout.ms=1234\n\
                    controller.quorum.request.timeout.ms=2345\n";
        node_setup(id, if id == 1 { "controller" } else { "broker" }, keys)
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    let id = cluster.request_id();
    let body = create_topics(&[("a", 1)]).to_vec(7);
    cluster.handle(2, node_request(id, (ApiKey::CreateTopics, 7), "PLAINTEXT", body.into()));
    let timeouts = std::cell::RefCell::new(BTreeMap::new());
    cluster.run_until("each channel is used", |cluster| {
        for request in cluster.requests_from(2) {
            timeouts.borrow_mut().insert(request.channel, request.timeout.as_millis());
        }
        timeouts.borrow().len() == 3
    });
    let expected =
        [(PeerChannel::Quorum, 2345), (PeerChannel::Lifecycle, 1234), (PeerChannel::Forwarding, 1234)];
    assert_eq!(timeouts.into_inner(), expected.into());
}

/// The controller knows neither the broker's static configuration nor, if it is Kafka's, what Ottla supports.
#[test]
fn broker_validates_its_configs_before_forwarding() {
    use super::configs::{incremental, legacy};
    let mut cluster = three_node_cluster();
    let broker = cluster.leader().unwrap() % 3 + 1;
    let name = broker.to_string();
    for (key, value, code) in [
        ("principal.builder.class", "a.Builder", 40),
        ("cordoned.log.dirs", "/elsewhere", 42),
        ("log.retention.ms", "0", 42),
        ("log.retention.ms", "5", 0),
    ] {
        let response = cluster.call(broker, &incremental(&name, key, value), 1);
        assert_eq!(response.responses[0].error_code, code, "{key}={value}");
        let response = cluster.call(broker, &legacy(&name, key, value), 2);
        assert_eq!(response.responses[0].error_code, code, "{key}={value}");
    }
    let mut mixed = incremental("", "log.retention.ms", "7");
    mixed.resources.extend(incremental(&name, "log.roll.ms", "0").resources);
    let response = cluster.call(broker, &mixed, 1);
    assert!(response.responses.iter().all(|it| it.error_code == 42), "{response:?}");
}

#[test]
fn new_active_controller_gives_a_session_to_broker_whose_registration_is_uncommitted() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    let now = harness.now;
    let control = harness.node.control();
    let registration = RegisterBrokerRecord { broker_id: 2, fenced: false, ..Default::default() };
    let outcome = Outcome { records: vec![registration.into()], response: (), atomic: false };
    assert!(control.append(outcome, now.wall).is_ok());

    assert!(control.activate(now).is_ok());
    assert!(!control.controller.image().cluster.broker(BrokerId(2)).unwrap().fenced);
    assert_eq!(control.controller.fence_stale_broker(now.mono).response, None);
}

/// After a restore, the local log may reach the offset of the broker's registration without having it.
#[test]
fn broker_with_metadata_of_another_history_does_not_report_that_it_has_caught_up() {
    let mut cluster = three_node_cluster();
    let id = cluster.leader().unwrap() % 3 + 1;
    let next_heartbeat = |cluster: &Cluster| {
        let mut calls = cluster.requests_from(id).map(PeerCall::new);
        let (call, body) = calls.find(|(call, _)| call.api_key == ApiKey::BrokerHeartbeat)?;
        Some(BrokerHeartbeatRequest::decode(&mut Reader::new(&body), call.version).unwrap())
    };
    cluster.advance(Duration::from_secs(3));
    cluster.run_until("no heartbeat is in flight", |cluster| next_heartbeat(cluster).is_none());

    let node = &mut cluster.nodes.get_mut(&id).unwrap().node;
    let epoch = node.image().cluster.broker(BrokerId(id)).unwrap().epoch.0;
    let other_process = RegisterBrokerRecord { broker_id: id, broker_epoch: epoch - 1, ..Default::default() };
    node.published = testkit::metadata::replay(node.image(), &[other_process.into()]).0;

    cluster.run_until("the broker sends a heartbeat", |cluster| next_heartbeat(cluster).is_some());
    assert_eq!(next_heartbeat(&cluster).unwrap().current_metadata_offset, epoch - 1);
}
