//! Moves between log directories during which the original is truncated or repaired.

use std::path::Path;

use ottla_broker::shard::ShardInput;
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::requests;
use ottla_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_change_record::BrokerRegistrationChangeRecord;
use ottla_protocol::types::Uuid;
use ottla_storage::io::{Disk, read_file};

use super::*;

/// Restarts broker 1 with `/more` as its second log directory.
fn add_log_dir(cluster: &mut Cluster) {
    cluster.kill(1, None);
    cluster.disk(1).create_dir_all(Path::new("/more")).unwrap();
    cluster.broker(1).options.log_dirs = 2;
    cluster.start(1);
    let first_id = cluster.broker(1).options.first_directory_id;
    let change = BrokerRegistrationChangeRecord {
        broker_id: 1,
        broker_epoch: cluster.controller().image().cluster.broker(BrokerId(1)).unwrap().epoch.0,
        log_dirs: [first_id, first_id + 1].map(Uuid::from_u128).into(),
        ..Default::default()
    };
    cluster.controller().append(&[change.into()]);
}

/// Starts a cluster in which the leader, broker 1, has a move that waits for its assignment. The original and
/// the copy have the records "a" and "lost", and broker 2 has only "a".
fn with_uncommitted_record_in_copy(shard_count: u16) -> Cluster {
    let mut cluster = Cluster::new(2, shard_count, &[]);
    add_log_dir(&mut cluster);
    create(&mut cluster, &[1, 2], &[]);
    acknowledged(&mut cluster, 1, &["a"]);
    cluster.partition(1, 2);
    cluster.advance(seconds(1));
    produce(&mut cluster, 1, 1, &["lost"]);
    cluster.loses_assignments = true;
    let topics = vec![AlterReplicaLogDirTopic { name: TOPIC.to_owned(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: "/more".to_owned(), topics }];
    cluster.send(1, 2, &AlterReplicaLogDirsRequest { dirs });
    cluster
}

/// Makes broker 1 an in-sync follower of broker 2, which removes "lost" from the original.
fn truncate_original(cluster: &mut Cluster) {
    cluster.fence(1);
    cluster.controller().heartbeat(1, BrokerHeartbeatRequest::default());
    cluster.heal();
    cluster.advance(seconds(2));
    assert_eq!(state(cluster), "2 / 1,2");
}

#[test]
fn record_at_truncated_offset_is_acknowledged_only_after_it_is_copied() {
    for shard_count in [1, 3] {
        let cluster = &mut with_uncommitted_record_in_copy(shard_count);
        truncate_original(cluster);
        cluster.fence(2);
        cluster.batches_requests = true;
        let ticket = produce(cluster, 1, -1, &["b"]);
        let leader = cluster.broker(1);
        leader.drain();
        let held: Vec<_> = leader.jobs.extract_if(.., |(_, job)| matches!(job, Job::Copy { .. })).collect();
        assert_eq!(held.len(), 1);
        cluster.advance(seconds(1));
        assert_eq!(produced(cluster, ticket), None, "the copy lacks the record");
        cluster.broker(1).jobs.extend(held);
        cluster.advance(Duration::ZERO);
        assert_eq!(produced(cluster, ticket), Some((0, 1)));
    }
}

#[test]
fn suspended_move_drops_records_that_were_truncated_before_a_repair() {
    for shard_count in [1, 3] {
        let cluster = &mut with_uncommitted_record_in_copy(shard_count);
        cluster.broker(1).handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled: true });
        truncate_original(cluster);
        acknowledged(cluster, 2, &["b"]);
        cluster.advance(seconds(6));

        // A read finds the corrupt batch, and the repair reopens the original.
        cluster.disk(1).corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[65] ^= 1);
        cluster.disk(1).evict();
        fetch(cluster, 1, 0);
        cluster.advance(seconds(1));
        assert_eq!(cluster.broker(1).metrics().0.repaired_ranges, 1);

        cluster.loses_assignments = false;
        cluster.broker(1).handle_all(|| ShardInput::LogDirStalled { log_dir: 1, is_stalled: false });
        cluster.advance(seconds(6));
        assert!(cluster.disk(1).exists(Path::new("/more/orders-0")).unwrap(), "the move is complete");
        assert_eq!(read(cluster, 1), ["a", "b"]);
    }
}

fn copy_size(cluster: &Cluster) -> usize {
    let disk = cluster.disk(1);
    let log_dir = Path::new("/more");
    let copy = disk.list(log_dir).unwrap().into_iter().find(|it| it.name.ends_with("-future")).unwrap();
    let segment = log_dir.join(copy.name).join("00000000000000000000.log");
    read_file(disk, &segment, 1 << 20).unwrap().unwrap().len()
}

#[test]
fn repair_of_original_keeps_acknowledged_records_in_copy() {
    let cluster = &mut with_uncommitted_record_in_copy(1);
    cluster.heal();
    cluster.advance(seconds(2));
    // A read does not verify the 64 most recent batches.
    (0..70).for_each(|_| _ = acknowledged(cluster, 1, &["x"]));
    cluster.batches_requests = true;
    produce(cluster, 1, 1, &["b"]);
    cluster.batches_requests = false;
    let leader = cluster.broker(1);
    leader.drain();
    let (shard, job) = leader.jobs.extract_if(.., |(_, job)| matches!(job, Job::Copy { .. })).next().unwrap();
    let copied = job.run();
    cluster.advance(seconds(1));

    // The result of that step arrives while a job has the original, to locate a corrupt batch.
    cluster.hold_log_jobs(1);
    cluster.disk(1).corrupt(Path::new("/data/orders-0/00000000000000000000.log"), |bytes| bytes[65] ^= 1);
    cluster.disk(1).evict();
    for _ in 0..3 {
        if cluster.held_log_jobs.is_empty() {
            cluster.send(1, 12, &requests::fetch(0, 0, 1));
        }
    }
    assert_eq!(cluster.held_log_jobs.len(), 1);
    cluster.broker(1).handle_at(shard, ShardInput::JobDone(copied));
    cluster.release_log_jobs(1);
    acknowledged(cluster, 1, &["c"]);
    let size = copy_size(cluster);

    // Run only the repair and the move's next step, because later steps would copy the records again.
    cluster.hold_log_jobs(1);
    cluster.advance(seconds(1));
    let repair = cluster.held_log_jobs.pop().unwrap();
    cluster.broker(1).jobs.push(repair);
    (0..2).for_each(|_| cluster.broker(1).run_jobs_once());
    assert_eq!(copy_size(cluster), size);
}
