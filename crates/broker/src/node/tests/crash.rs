//! Tests of a power loss or a fault at every disk operation.

use ottla_storage::io::simulated::{CrashMode, Fault, FaultKind};

use super::*;

const CRASH_MODES: [CrashMode; 4] = [
    CrashMode::ProcessKill,
    CrashMode::LoseUnsynced,
    CrashMode::KeepPrefix,
    CrashMode::KeepSectors { size: 512 },
];

/// The results that clients received before the crash.
#[derive(Default)]
struct Acknowledged {
    ready: bool,
    topics: Vec<&'static str>,
}

const TOPICS: [&str; 3] = ["first", "second", "third"];

/// Boots, creates topics one by one, and stops. Returns early if the disk fails.
fn run_incarnation(disk: &SimulatedDisk, seed: u64) -> Acknowledged {
    let mut acknowledged = Acknowledged::default();
    let Ok(mut harness) = Harness::boot_with(disk, &setup(""), seed) else { return acknowledged };
    harness.shards_ready();
    harness.run();
    acknowledged.ready = harness.effects.iter().any(|effect| matches!(effect, NodeEffect::Ready));
    for name in TOPICS {
        let id = harness.send(&create_topics(&[(name, 3)]), 7);
        harness.run();
        match harness.response_if_open(id) {
            Some(response) if response.topics[0].error_code == 0 => acknowledged.topics.push(name),
            _ => return acknowledged,
        }
    }
    harness.handle(NodeInput::Stop);
    for shard in 0..2 {
        harness.handle(NodeInput::FromShard(NodeMessage::ShardStopped {
            shard: ShardId(shard),
            outcome: StopOutcome::Clean,
        }));
    }
    harness.run();
    acknowledged
}

impl Harness {
    fn response_if_open(&self, id: RequestId) -> Option<CreateTopicsResponse> {
        let is_closed = self.effects.iter().any(|effect| {
            matches!(effect, NodeEffect::Respond(response) if response.request == id && response.frame.is_none())
        });
        if is_closed { None } else { self.response::<CreateTopicsRequest>(id, 7) }
    }
}

/// Checks that the node restarts, has every acknowledged topic, and has each other topic completely or not at
/// all.
fn check(disk: &SimulatedDisk, acknowledged: &Acknowledged, cluster_id: Option<&str>, scenario: &str) {
    let mut harness = match Harness::boot_with(disk, &setup(""), 99) {
        Ok(harness) => harness,
        Err(error) => panic!("{scenario}: {error}"),
    };
    if let Some(cluster_id) = cluster_id {
        assert_eq!(harness.booted.cluster_id, cluster_id, "{scenario}");
    }
    harness.shards_ready();
    harness.run();
    let image = harness.node.image();
    let names = topic_names(image);
    for name in &acknowledged.topics {
        assert!(names.iter().any(|found| found == name), "{scenario}: {name} was acknowledged and is gone");
    }
    for topic in image.topics.iter() {
        assert_eq!(topic.partitions.len(), 3, "{scenario}: {} is torn", topic.name);
        for partition in topic.partitions.values() {
            assert!(partition.has_leader(), "{scenario}: {} has no leader", topic.name);
        }
    }
    assert!(
        harness.effects.iter().any(|effect| matches!(effect, NodeEffect::Ready)),
        "{scenario}: not ready"
    );
    let response = harness.call(&create_topics(&[("after", 3)]), 7);
    assert_eq!(response.topics[0].error_code, 0, "{scenario}");
}

/// Runs `prepare`, then one incarnation for every combination of crash point and crash mode.
fn crash_everywhere(prepare: impl Fn(&SimulatedDisk)) {
    let operations = |crash_mode| {
        let disk = SimulatedDisk::new(0);
        prepare(&disk);
        let before = disk.operations();
        let acknowledged = run_incarnation(&disk, 5);
        assert!(acknowledged.ready && acknowledged.topics.len() == TOPICS.len(), "{crash_mode:?}");
        (before, disk.operations())
    };
    let (first, end) = operations(CrashMode::ProcessKill);
    assert!(end - first > 50, "{first}..{end}");
    for at in first..end {
        for crash_mode in CRASH_MODES {
            let disk = SimulatedDisk::new(at);
            prepare(&disk);
            assert_eq!(disk.operations(), first, "the preparation does not depend on the seed");
            disk.lose_power_at(at, 31);
            let acknowledged = run_incarnation(&disk, 5);
            disk.crash(crash_mode);
            let cluster_id = acknowledged.ready.then_some("MkU3OEVBNTcwNTJENDM2Qg");
            check(
                &disk,
                &acknowledged,
                cluster_id,
                &format!("power loss at operation {at}, {crash_mode:?} survived"),
            );
        }
    }
}

/// One operation fails and the later ones succeed. A successful sync after a failed one does not prove that
/// the data is on disk.
#[test]
fn disk_fault_at_any_operation_loses_nothing_acknowledged() {
    let end = {
        let disk = SimulatedDisk::new(0);
        run_incarnation(&disk, 5);
        disk.operations()
    };
    for kind in [FaultKind::Io { torn: 9 }, FaultKind::Full { torn: 9 }] {
        for (after, crash_mode) in
            (0..end).flat_map(|after| CRASH_MODES.map(|crash_mode| (after, crash_mode)))
        {
            let disk = SimulatedDisk::new(after);
            disk.inject(Fault { operation: None, after, count: 1, kind });
            let acknowledged = run_incarnation(&disk, 5);
            disk.crash(crash_mode);
            let scenario = format!("{kind:?} at operation {after}, {crash_mode:?} survived");
            check(&disk, &acknowledged, acknowledged.ready.then_some("MkU3OEVBNTcwNTJENDM2Qg"), &scenario);
        }
    }
}

#[test]
fn power_loss_during_first_incarnation_loses_nothing_acknowledged() {
    crash_everywhere(|_| {});
}

#[test]
fn power_loss_during_second_incarnation_loses_nothing_acknowledged() {
    crash_everywhere(|disk| {
        Harness::start(disk, &setup(""), 1).stop();
    });
}

#[test]
fn power_loss_after_power_loss_loses_nothing_acknowledged() {
    crash_everywhere(|disk| {
        drop(Harness::start(disk, &setup(""), 1));
        disk.crash(CrashMode::LoseUnsynced);
    });
}
