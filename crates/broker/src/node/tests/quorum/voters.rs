//! Tests of separate broker and controller roles, and of voter changes (KIP-853).

use ottla_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};

use super::*;
use crate::node::format::{FormatOptions, InitialQuorum, format};
use crate::peer::{PeerError, PeerResponse};

const UPGRADE: i8 = 1;

/// Nodes 1 to 3 are controllers, and the others are brokers.
fn separate_roles(id: i32) -> NodeSetup {
    node_setup(id, if id <= 3 { "controller" } else { "broker" }, STATIC_VOTERS)
}

/// Controllers with bootstrap servers. All but the first join the quorum automatically.
fn joining(id: i32) -> NodeSetup {
    let quorum = format!(
        "controller.quorum.bootstrap.servers=localhost:2001,localhost:2002\n\
         controller.quorum.auto.join.enable={}\n",
        id > 1
    );
    node_setup(id, "controller", &quorum)
}

/// Like [`joining`], but the first controller has no bootstrap servers.
fn joining_the_first(id: i32) -> NodeSetup {
    if id > 1 { joining(id) } else { node_setup(id, "controller", "") }
}

/// Formats the disk of a controller that is not yet a voter.
fn format_observer(disk: &SimulatedDisk, id: i32) {
    let version = ottla_metadata::features::MetadataVersion::DEFAULT;
    format_with(disk, id, version, InitialQuorum::Unknown);
}

fn format_with(
    disk: &SimulatedDisk,
    id: i32,
    metadata_version: ottla_metadata::features::MetadataVersion,
    quorum: InitialQuorum,
) {
    let options = FormatOptions {
        cluster_id: Some(CLUSTER_ID.into()),
        node_id: BrokerId(id),
        log_dirs: vec!["/a".into()],
        metadata_log_dir: "/a".into(),
        metadata_version,
        features: BTreeMap::new(),
        quorum,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    };
    format(&disk.shared(), &options, start_time().wall, id as u64).unwrap();
}

impl Cluster {
    fn join(&mut self, id: i32) {
        let disk = SimulatedDisk::new(id as u64);
        format_observer(&disk, id);
        self.disks.insert(id, disk);
        self.boot(id);
    }

    /// Returns `true` if every node has exactly these voters.
    fn has_voters(&self, ids: &[i32]) -> bool {
        self.nodes.values().all(|running| {
            let quorum = running.node.control.as_ref().unwrap().metadata_log.quorum();
            quorum.membership().voters().ids().map(|id| id.0).collect::<Vec<_>>() == ids
        })
    }

    fn key(&self, id: i32) -> ottla_replication::quorum::ReplicaKey {
        self.nodes[&id].node.control.as_ref().unwrap().metadata_log.quorum().local().key
    }
}

#[test]
fn brokers_survive_failover_of_separate_controllers() {
    let mut cluster = start(&[1, 2, 3, 4, 5, 6], separate_roles);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.create_topic(5, "a");
    let killed = cluster.leader().unwrap();
    cluster.kill(killed, None);
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    cluster.create_topic(6, "b");
    cluster.run_until("all nodes have the topics", |cluster| cluster.knows_topics(&["a", "b"]));
}

/// A request that changes nothing still waits for all earlier records: here, the first record of the epoch.
#[test]
fn new_active_controller_responds_to_request_without_records() {
    let mut cluster = start(&[1, 2, 3, 4, 5, 6], separate_roles);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.create_topic(5, "a");
    cluster.kill(cluster.leader().unwrap(), None);
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    let elected_at = cluster.now.mono;
    let response = cluster.call_by(cluster.leader().unwrap(), "CONTROLLER", &create_topics(&[("a", 3)]), 7);
    assert_eq!(ErrorCode::from(response.topics[0].error_code), ErrorCode::TOPIC_ALREADY_EXISTS);
    let took = cluster.now.mono.since(elected_at);
    assert!(took < Duration::from_millis(100), "{took:?}");
}

#[test]
fn quorum_grows_by_auto_join_and_shrinks_by_request() {
    grow_and_shrink(joining);
}

#[test]
fn removed_first_controller_finds_new_leader() {
    let mut cluster = grow_and_shrink(joining_the_first);
    cluster.run_until("it follows", |cluster| {
        let quorum = cluster.nodes[&1].node.control.as_ref().unwrap().metadata_log.quorum();
        quorum.leader().is_some_and(|leader| Some(leader.0) == cluster.leader())
    });
}

#[test]
fn removed_and_unregistered_voter_does_not_block_feature_updates() {
    let mut cluster = start(&[1], |id| NodeSetup { release_version: "4.4".parse().ok(), ..joining(id) });
    cluster.run_until("the first leads", |cluster| cluster.leader() == Some(1));
    cluster.join(2);
    cluster.run_until("two vote", |cluster| cluster.has_voters(&[1, 2]));
    cluster.join(3);
    cluster.run_until("three vote", |cluster| cluster.has_voters(&[1, 2, 3]));
    cluster.advance(Duration::from_secs(1));
    let remove = RemoveRaftVoterRequest {
        cluster_id: Some(CLUSTER_ID.into()),
        voter_id: 1,
        voter_directory_id: cluster.key(1).directory_to_wire(),
    };
    // The next controller becomes active while node 1 is still a voter.
    cluster.kill(1, None);
    cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.call(2, &remove, 0).error_code, 0);
    assert_eq!(cluster.call(2, &UnregisterControllerRequest { controller_id: 1 }, 0).error_code, 0);
    let update = FeatureUpdateKey {
        feature: ottla_metadata::features::SHARE_VERSION.into(),
        max_version_level: 2,
        upgrade_type: UPGRADE,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
    let response = cluster.call(2, &request, 2);
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
}

#[test]
fn each_change_of_the_voters_is_one_audit_event() {
    let cluster = grow_and_shrink(joining);
    let mut changes = Vec::new();
    for host in cluster.nodes.values() {
        let queue = &host.node.budgets().audit;
        queue.flush();
        let events = queue.peek(usize::MAX, cluster.now.mono).into_iter();
        let events = events.filter(|event| event.outcome == ottla_metadata::audit::Outcome::Success);
        changes.extend(events.map(|event| format!("{} {}", event.action.name(), event.resource)));
    }
    assert_eq!(changes, ["voter.add node 2", "voter.add node 3", "voter.remove node 1"]);
}

/// Adds two voters and removes the first one.
fn grow_and_shrink(setup: fn(i32) -> NodeSetup) -> Cluster {
    let mut cluster = start(&[1], setup);
    cluster.run_until("the first leads", |cluster| cluster.leader() == Some(1));
    cluster.join(2);
    cluster.run_until("two vote", |cluster| cluster.has_voters(&[1, 2]));
    cluster.join(3);
    cluster.run_until("three vote", |cluster| cluster.has_voters(&[1, 2, 3]));
    // Only one voter change may be uncommitted at a time.
    cluster.advance(Duration::from_secs(1));
    // Send the request through a follower, as a broker's client would.
    let first = cluster.key(1);
    let through = if cluster.leader() == Some(2) { 3 } else { 2 };
    let request = RemoveRaftVoterRequest {
        cluster_id: Some(CLUSTER_ID.into()),
        voter_id: 1,
        voter_directory_id: first.directory_to_wire(),
    };
    let response = cluster.call(through, &request, 0);
    assert_eq!((response.error_code, response.error_message), (0, None));
    cluster.run_until("two vote", |cluster| cluster.has_voters(&[2, 3]));
    cluster.run_until("one of them leads", |cluster| cluster.leader().is_some_and(|id| id > 1));
    assert_eq!(cluster.nodes[&2].node.kraft_version.get(), 1);
    cluster
}

/// Otherwise a directory failure could not be reported until the broker restarts.
#[test]
fn brokers_register_directories_after_metadata_version_upgrade() {
    let mut cluster = start(&[], combined);
    for id in 1..=3 {
        let disk = SimulatedDisk::new(id as u64);
        let version = ottla_metadata::features::MetadataVersion::IBP_3_6_IV1;
        format_with(&disk, id, version, InitialQuorum::Static);
        cluster.disks.insert(id, disk);
        cluster.boot(id);
    }
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    let knows_directories = |cluster: &Cluster| {
        let mut images = cluster.nodes.values().map(|running| running.node.image());
        images.all(|image| image.cluster.brokers.values().all(|broker| broker.log_dirs.len() == 1))
    };
    assert!(!knows_directories(&cluster));
    let upgrade = UpdateFeaturesRequest {
        timeout_ms: 10_000,
        feature_updates: vec![FeatureUpdateKey {
            feature: ottla_metadata::features::METADATA_VERSION.into(),
            max_version_level: ottla_metadata::features::MetadataVersion::DEFAULT.level(),
            upgrade_type: UPGRADE,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = cluster.call(1, &upgrade, 2);
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    cluster.run_until("their directories are known", knows_directories);
    assert!(cluster.is_every_broker_unfenced());
}

#[test]
fn static_quorum_becomes_dynamic_after_kraft_version_upgrade() {
    let mut cluster = three_node_cluster();
    let add = |voter_id| AddRaftVoterRequest { cluster_id: None, voter_id, ..Default::default() };
    let unsupported = ErrorCode::UNSUPPORTED_VERSION;
    let invalid = ErrorCode::INVALID_REQUEST;
    let remove = |cluster: &Cluster| RemoveRaftVoterRequest {
        voter_id: 3,
        voter_directory_id: cluster.key(3).directory_to_wire(),
        cluster_id: None,
    };
    assert_eq!(ErrorCode::from(cluster.call(1, &add(-1), 1).error_code), invalid);
    let rejected = remove(&cluster);
    assert_eq!(ErrorCode::from(cluster.call(1, &rejected, 0).error_code), unsupported);
    let upgrade = UpdateFeaturesRequest {
        timeout_ms: 10_000,
        feature_updates: vec![FeatureUpdateKey {
            feature: KRAFT_VERSION.into(),
            max_version_level: 1,
            upgrade_type: UPGRADE,
            ..Default::default()
        }],
        ..Default::default()
    };
    // Every voter must have reported its supported levels to the leader, which takes at most one fetch
    // timeout.
    cluster.advance(Duration::from_secs(5));
    let response = cluster.call(2, &upgrade, 2);
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    cluster.run_until("all nodes have the new level", |cluster| {
        cluster.nodes.values().all(|running| running.node.kraft_version.get() == 1)
    });
    let request = remove(&cluster);
    let response = cluster.call(1, &request, 0);
    assert_eq!((response.error_code, response.error_message), (0, None));
    cluster.run_until("two vote", |cluster| cluster.has_voters(&[1, 2]));
}

#[test]
fn broker_stops_soon_after_controllers_have_stopped() {
    let mut cluster = start(&[1, 2, 3, 4, 5], separate_roles);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    for id in 1..=3 {
        cluster.kill(id, None);
    }
    cluster.handle(4, NodeInput::Stop);
    let is_stopping = |cluster: &Cluster| {
        !matches!(cluster.nodes[&4].node.phase, Phase::Running | Phase::ControlledShutdown(_))
    };
    let took = cluster.run_until("it stops", is_stopping);
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn unregistered_broker_fails_after_registration_timeout() {
    let quorum = format!("{STATIC_VOTERS}initial.broker.registration.timeout.ms=5000\n");
    let disk = SimulatedDisk::new(4);
    let mut now = start_time();
    let mut node = Node::boot(disk.shared(), &node_setup(4, "broker", &quorum), now, 1).unwrap().node;
    let failure = loop {
        assert!(now.mono.since(start_time().mono) < Duration::from_secs(10));
        match node.poll_effect() {
            Some(NodeEffect::Fatal(failure)) => break failure,
            Some(NodeEffect::Run(job)) => node.handle(NodeInput::JobDone(job.run()), now),
            Some(NodeEffect::SendToPeer(request)) => {
                let response = PeerResponse::to(&request, Err(PeerError::Refused));
                node.handle(NodeInput::PeerResponse(response), now);
            }
            Some(_) => {}
            None => {
                now.mono = node.poll_deadline().max(now.mono);
                node.handle(NodeInput::Tick, now);
            }
        }
    };
    assert!(matches!(failure, NodeFailure::NotRegistered(_)), "{failure}");
    assert_eq!(now.mono.since(start_time().mono), Duration::from_secs(5));
}

#[test]
fn broker_with_full_metadata_disk_waits_without_spinning() {
    for after in 0..15 {
        let mut cluster = start(&[1, 2, 3, 4], separate_roles);
        cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
        cluster.disks[&4].inject(Fault { after, ..disk_full() });
        for round in 0..5 {
            let request = create_topics(&[(&format!("t{round}"), 1)]);
            let id = cluster.request_id();
            let body = request.to_vec(7);
            let leader = cluster.leader().unwrap();
            cluster.handle(leader, node_request(id, (ApiKey::CreateTopics, 7), "CONTROLLER", body.into()));
            cluster.advance(Duration::from_millis(100));
        }
        // Force a new epoch.
        let killed = cluster.leader().unwrap();
        cluster.kill(killed, None);
        let until = cluster.now.mono + Duration::from_secs(15);
        let steps = std::cell::Cell::new(0);
        cluster.run_until("time passes", |cluster| {
            steps.set(steps.get() + 1);
            assert!(steps.get() < 50_000, "the broker spins");
            cluster.now.mono >= until
        });
        cluster.disks[&4].clear_faults();
        cluster.boot(killed);
        cluster.run_until("it is back", Cluster::is_every_broker_unfenced);
    }
}

#[test]
fn stalled_broker_is_fenced_until_it_recovers() {
    let mut cluster = start(&[1, 2, 3, 4], separate_roles);
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.handle(4, NodeInput::Stalled { is_stalled: true });
    cluster.run_until("it is fenced", |cluster| {
        cluster.nodes[&1].node.image().cluster.broker(BrokerId(4)).is_some_and(|broker| broker.fenced)
    });
    cluster.handle(4, NodeInput::Stalled { is_stalled: false });
    cluster.run_until("it is unfenced", Cluster::is_every_broker_unfenced);
}

#[test]
fn broker_shuts_down_if_no_controller_acknowledges_failed_directory() {
    let mut cluster = start(&[1, 2, 3, 4], |id| match id {
        4 => node_setup(
            id,
            "broker",
            &format!("{STATIC_VOTERS}log.dirs=/a,/b\nlog.dir.failure.timeout.ms=5000"),
        ),
        _ => separate_roles(id),
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    (1..=3).for_each(|controller| cluster.kill(controller, None));
    cluster.handle(4, NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
    let waited =
        cluster.run_until("the shutdown begins", |cluster| cluster.nodes[&4].node.phase != Phase::Running);
    assert_eq!(waited.as_secs(), 5);
}

/// Its bootstrap snapshot names it as the only voter, and it has no bootstrap servers.
#[test]
fn first_controller_remembers_other_voters_without_its_log() {
    let mut cluster = start(&[1], joining_the_first);
    cluster.run_until("the first leads", |cluster| cluster.leader() == Some(1));
    cluster.join(2);
    cluster.run_until("two vote", |cluster| cluster.has_voters(&[1, 2]));
    cluster.join(3);
    cluster.run_until("three vote", |cluster| cluster.has_voters(&[1, 2, 3]));

    cluster.kill(1, Some(CrashMode::ProcessKill));
    cluster.disk(1).remove_file(&corruption::segment()).unwrap();
    cluster.boot(1);
    assert_eq!(cluster.leader(), None);
    cluster.run_until("it has the log again", |cluster| cluster.has_voters(&[1, 2, 3]));
}

/// That voter would commit records alone, whatever the other one does.
#[test]
fn static_quorum_of_two_does_not_start_with_one_voter() {
    let mut cluster = start(&[1, 2], |id| {
        node_setup(id, "broker,controller", "controller.quorum.voters=1@localhost:2001,2@localhost:2002\n")
    });
    cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
    cluster.kill(1, Some(CrashMode::ProcessKill));

    let alone = node_setup(1, "broker,controller", "controller.quorum.voters=1@localhost:2001\n");
    let error = boot_error(cluster.disk(1), &alone);
    assert!(error.to_string().contains("has run with the voters [1, 2]"), "{error:?}");
}
