//! Tests of bootstrap records that span several batches, as the takeover from ZooKeeper writes them.

use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::partition_record::PartitionRecord;
use ottla_protocol::messages::topic_record::TopicRecord;
use ottla_protocol::types::{BrokerId, Uuid};
use ottla_storage::io::replace_file;
use ottla_storage::io::simulated::CrashMode;

use super::*;

/// More than two batches hold.
const PARTITION_COUNT: usize = 21_000;
/// Number of configs of 32 kB, which together exceed the size of a batch.
const CONFIG_COUNT: usize = 300;

fn formatted_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(0);
    let options = format::FormatOptions {
        cluster_id: None,
        node_id: BrokerId(1),
        log_dirs: vec!["/a".into(), "/b".into()],
        metadata_log_dir: "/a".into(),
        metadata_version: MetadataVersion::IBP_3_9_IV0,
        features: Default::default(),
        quorum: format::InitialQuorum::Static,
        scram_credentials: Vec::new(),
        ignore_formatted: false,
    };
    format::format(&disk.shared(), &options, start_time().wall, 1).unwrap();
    let mut bootstrap = BootstrapMetadata::new(options.metadata_version, &options.features).unwrap();
    let topic_id = Uuid::from_u128(500);
    bootstrap.records.push(TopicRecord { name: "large".into(), topic_id }.into());
    for partition_id in (0..).take(PARTITION_COUNT) {
        let replicas = vec![2];
        let isr = vec![2];
        let record =
            PartitionRecord { partition_id, topic_id, replicas, isr, leader: -1, ..Default::default() };
        bootstrap.records.push(record.into());
    }
    for index in 0..CONFIG_COUNT {
        let name = format!("old.{index}");
        let value = Some("x".repeat(32_000));
        bootstrap
            .records
            .push(ConfigRecord { resource_type: 2, resource_name: "large".into(), name, value }.into());
    }
    let bytes = bootstrap.encode(start_time().wall);
    replace_file(&*disk.shared(), Path::new("/a/bootstrap.checkpoint"), &bytes).unwrap();
    disk
}

#[test]
fn bootstrap_of_several_batches_is_repeated_after_crash_within_its_transaction() {
    let setup = setup("controller.quorum.voters=1@localhost:9093");
    let disk = formatted_disk();
    let mut harness = Harness::boot_with(&disk, &setup, 1).unwrap();
    let log_size =
        || disk.contents(Path::new("/a/__cluster_metadata-0/00000000000000000000.log")).unwrap().len();
    harness.shards_ready();
    harness.poll();
    while log_size() < 100_000 {
        let done = harness.jobs.remove(0).run();
        harness.handle(NodeInput::JobDone(done));
        harness.poll();
    }
    assert!(log_size() < CONFIG_COUNT * 32_000, "the transaction is incomplete");
    disk.crash(CrashMode::ProcessKill);
    drop(harness);
    let harness = Harness::start(&disk, &setup, 2);
    let image = lasting(harness.node.image());
    assert_eq!(image.topics.by_name("large").unwrap().partitions.len(), PARTITION_COUNT);
    assert_eq!(image.configs.iter().map(|(_, configs)| configs.len()).sum::<usize>(), CONFIG_COUNT);
    let restarted = Harness::start(&harness.stop(), &setup, 3);
    assert!(lasting(restarted.node.image()) == image);
}
