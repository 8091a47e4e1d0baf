//! Tests of nodes whose wall clocks are wrong (docs/design/recovery.md#clocks).

use ottla_metadata::image::SUSPECT_CLOCK_BROKERS;

use super::*;

const HOUR_MS: i64 = 3_600_000;
const WEEK_MS: i64 = 168 * HOUR_MS;

fn is_trusted(host: &NodeHost) -> bool {
    host.node.shared_clock().check(host.now).trusted().is_some()
}

fn leads(cluster: &Cluster, id: i32) -> bool {
    let topics = &cluster.nodes[&id].node.image().topics;
    topics.iter().flat_map(|topic| topic.partitions.values()).any(|partition| partition.leader.0 == id)
}

#[test]
fn node_with_a_wrong_clock_leads_nothing_until_it_is_corrected() {
    for (distance_from_controller, error_ms) in [(0, WEEK_MS), (1, WEEK_MS), (1, -WEEK_MS)] {
        let mut cluster = start(&[1, 2, 3], |id| {
            let configs = format!("{STATIC_VOTERS}leader.imbalance.check.interval.seconds=1\n");
            node_setup(id, "broker,controller", &configs)
        });
        cluster.run_until("every broker serves", Cluster::is_every_broker_unfenced);
        let wrong = (cluster.leader().unwrap() - 1 + distance_from_controller) % 3 + 1;
        cluster.create_topic(1, "a");
        cluster.run_until("the node leads", |cluster| leads(cluster, wrong));

        cluster.wall_errors.insert(wrong, error_ms);
        cluster.advance(Duration::from_secs(5));
        assert!(!leads(&cluster, wrong));
        for (id, host) in &cluster.nodes {
            assert_eq!(is_trusted(host), *id != wrong);
        }

        cluster.wall_errors.clear();
        cluster.run_until("the node leads again", |cluster| leads(cluster, wrong));
        assert!(cluster.nodes.values().all(is_trusted));
    }
}

#[test]
fn node_that_starts_with_a_wrong_clock_never_trusts_it() {
    let mut cluster = three_node_cluster();
    cluster.kill(3, None);
    cluster.wall_errors.insert(3, WEEK_MS);
    cluster.boot(3);

    cluster.run_until("the controller lists the node", |cluster| {
        assert!(!is_trusted(&cluster.nodes[&3]));
        cluster.nodes[&1].node.image().configs.listed_brokers(SUSPECT_CLOCK_BROKERS).contains(3)
    });
}

#[test]
fn restart_continues_a_suspension_and_downtime_starts_none() {
    // The jump, the time of the restart, and whether that time is trusted.
    let table = [
        (WEEK_MS, WEEK_MS + 23 * HOUR_MS, false),
        (WEEK_MS, WEEK_MS + 24 * HOUR_MS, true),
        (WEEK_MS, HOUR_MS, true),
        (0, WEEK_MS, true),
    ];
    for (jump_ms, restart_ms, expected) in table {
        let disk = SimulatedDisk::new(1);
        let mut host = NodeHost::start(&disk, &setup(""), 1);
        host.now.wall.0 += jump_ms;
        host.handle(NodeInput::Tick);
        host.run();
        drop(host);
        disk.crash(CrashMode::LoseUnsynced);

        let mut now = start_time();
        now.wall.0 += restart_ms;
        let host = NodeHost::boot(&disk, &setup(""), now, 2).unwrap();
        assert_eq!(is_trusted(&host), expected, "{jump_ms} {restart_ms}");
    }
}

#[test]
fn single_node_releases_after_a_pause_also_when_it_restarts() {
    let releases = |host: &NodeHost| host.node.shared_clock().check(host.now).for_release().is_some();
    for (jump_ms, expected) in [(10 * HOUR_MS, true), (WEEK_MS, false)] {
        let disk = SimulatedDisk::new(1);
        let mut host = NodeHost::start(&disk, &setup(""), 1);
        host.now.wall.0 += jump_ms;
        host.handle(NodeInput::Tick);
        host.run();
        assert_eq!((releases(&host), is_trusted(&host)), (expected, false));

        let now = host.now;
        drop(host);
        disk.crash(CrashMode::LoseUnsynced);
        let host = NodeHost::boot(&disk, &setup(""), now, 2).unwrap();
        assert_eq!((releases(&host), is_trusted(&host)), (expected, false));
    }
}
