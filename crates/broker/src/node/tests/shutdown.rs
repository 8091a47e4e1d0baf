//! Tests of shutdown, and of the state that it leaves for the next startup.

use ottla_protocol::types::BrokerId;

use super::*;

fn entry(topic: &str, offset: i64) -> PartitionCheckpoint {
    PartitionCheckpoint {
        log_dir: 1,
        topic: topic.into(),
        partition: 0,
        recovery_point: Offset(offset),
        log_start_offset: Offset(0),
        high_watermark: Offset(offset),
        cleaned_up_to: None,
    }
}

#[test]
fn clean_shutdown_writes_checkpoints_and_markers_with_broker_epoch() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints {
        shard: ShardId(0),
        entries: vec![entry("orders", 7)],
    }));
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints { shard: ShardId(1), entries: Vec::new() }));
    let epoch = harness.booted.broker_epoch;
    harness.stop();
    let text = |path: &str| String::from_utf8(disk.contents(Path::new(path)).unwrap()).unwrap();
    for dir in ["/a", "/b"] {
        let marker = text(&format!("{dir}/.kafka_cleanshutdown"));
        assert_eq!(marker.trim_end(), format!("{{\"version\":0,\"brokerEpoch\":{epoch}}}"));
    }
    assert_eq!(text("/b/recovery-point-offset-checkpoint"), "0\n1\norders 0 7\n");
    assert_eq!(text("/b/replication-offset-checkpoint"), "0\n1\norders 0 7\n");
    // The locks are released, and the next startup removes the markers.
    let harness = Harness::start(&disk, &setup(""), 2);
    assert_eq!(disk.contents(Path::new("/a/.kafka_cleanshutdown")), None);
    drop(harness);
}

#[test]
fn no_deadline_stays_expired_while_shards_stop() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("metadata.log.max.snapshot.interval.ms=1000"), 1);
    harness.send(&create_topics(&[("a", 1)]), 7);
    harness.run();
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints {
        shard: ShardId(0),
        entries: vec![entry("a", 7)],
    }));
    harness.handle(NodeInput::Stop);
    harness.run();
    for _ in 0..3 {
        harness.set_time(harness.now.mono + Duration::from_secs(3600));
        harness.handle(NodeInput::Tick);
        harness.run();
        assert!(harness.node.poll_deadline() > harness.now.mono, "the host would spin");
    }
}

#[test]
fn request_before_shutdown_gets_response() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let before = harness.send(&create_topics(&[("a", 1)]), 7);
    harness.handle(NodeInput::Stop);
    let after = harness.send(&create_topics(&[("b", 1)]), 7);
    for shard in 0..2 {
        harness.handle(NodeInput::FromShard(NodeMessage::ShardStopped {
            shard: ShardId(shard),
            outcome: StopOutcome::Clean,
        }));
    }
    harness.run();
    assert!(harness.response::<CreateTopicsRequest>(before, 7).is_some());
    let closed = harness.effects.iter().any(|effect| {
        matches!(effect, NodeEffect::Respond(response) if response.request == after && response.frame.is_none())
    });
    assert!(closed && matches!(harness.effects.last(), Some(NodeEffect::Stopped)));
    drop(harness);
    assert_eq!(topic_names(Harness::start(&disk, &setup(""), 2).node.image()), ["a"]);
}

#[test]
fn stopped_broker_is_fenced_and_leads_nothing() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    harness.stop();
    let harness = Harness::boot_with(&disk, &setup(""), 2).unwrap();
    let orders = Arc::clone(harness.booted.image.topics.by_name("orders").unwrap());
    let partition = orders.partition(0).unwrap();
    assert_eq!((partition.leader, partition.isr.len()), (BrokerId::NONE, 0));
    assert_eq!(partition.elr, [BrokerId(1)], "the clean shutdown was recognized");
}

#[test]
fn shard_that_fails_to_close_logs_makes_shutdown_unclean() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.handle(NodeInput::FromShard(NodeMessage::Checkpoints {
        shard: ShardId(0),
        entries: vec![entry("orders", 7)],
    }));
    harness.handle(NodeInput::Stop);
    harness.handle(NodeInput::FromShard(NodeMessage::ShardStopped {
        shard: ShardId(0),
        outcome: StopOutcome::Failed,
    }));
    harness.handle(NodeInput::FromShard(NodeMessage::ShardStopped {
        shard: ShardId(1),
        outcome: StopOutcome::Clean,
    }));
    harness.run();
    assert!(matches!(harness.effects.last(), Some(NodeEffect::Stopped)));
    for file in ["/a/.kafka_cleanshutdown", "/b/.kafka_cleanshutdown", "/b/recovery-point-offset-checkpoint"]
    {
        assert_eq!(harness.file(file), None, "{file}");
    }
}

#[test]
fn only_failed_logs_remove_the_incarnation_file_at_shutdown() {
    for (outcome, is_kept) in [(StopOutcome::Unrecovered, true), (StopOutcome::Failed, false)] {
        let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
        harness.handle(NodeInput::Stop);
        for (shard, outcome) in [(ShardId(0), outcome), (ShardId(1), StopOutcome::Unrecovered)] {
            harness.handle(NodeInput::FromShard(NodeMessage::ShardStopped { shard, outcome }));
        }
        harness.run();
        assert!(matches!(harness.effects.last(), Some(NodeEffect::Stopped)));
        assert_eq!(harness.file("/b/.kafka_cleanshutdown"), None);
        assert_eq!(harness.file("/b/.ottla_incarnation").is_some(), is_kept, "{outcome:?}");
    }
}

#[test]
fn node_can_be_stopped_before_it_is_ready() {
    let disk = SimulatedDisk::new(0);
    let harness = Harness::boot_with(&disk, &setup(""), 1).unwrap();
    harness.stop();
    Harness::start(&disk, &setup(""), 2).stop();
}

#[test]
fn failed_data_directory_goes_offline_and_failed_metadata_directory_is_fatal() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let lost = harness.booted.log_dirs[1].directory_id;
    harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
    harness.run();
    let broker = Arc::clone(harness.node.image().cluster.broker(BrokerId(1)).unwrap());
    assert!(!broker.log_dirs.contains(&lost) && broker.log_dirs.len() == 1);
    harness.effects.clear();
    harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 0 }));
    harness.run();
    assert!(matches!(harness.effects.as_slice(), [NodeEffect::Fatal(NodeFailure::Directory(_))]));
}

#[test]
fn failure_of_last_data_directory_is_fatal() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup("metadata.log.dir=/c\n"), 1);
    harness.effects.clear();
    let ends = |harness: &Harness| {
        let is_end = |effect: &NodeEffect| matches!(effect, NodeEffect::Fatal(NodeFailure::Directory(_)));
        harness.effects.iter().any(is_end)
    };
    harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 0 }));
    harness.run();
    assert!(!ends(&harness));
    harness.handle(NodeInput::FromShard(NodeMessage::LogDirFailed { log_dir: 1 }));
    harness.run();
    assert!(ends(&harness));
}
