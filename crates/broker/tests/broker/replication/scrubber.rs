//! The scrubber finds corruption that no client reads, at a limited rate (docs/design/recovery.md#scrubber).

use std::path::Path;

use ottla_metadata::image::ConfigResource;
use ottla_storage::io::Disk;
use ottla_storage::io::simulated::SimulatedDisk;

use super::*;

const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";
const ENABLED: (&str, &str) = ("ottla.scrubber.enable", "true");
/// The rate at which the scrubber reads one small segment per second.
const SLOW: (&str, &str) = ("ottla.scrubber.io.max.bytes.per.second", "65536");
const LOG_COUNT: usize = 30;

/// Starts one broker with equal logs on three shards, and runs it until the first pass is about to begin.
fn with_many_logs(configs: &[(&'static str, &'static str)]) -> Cluster {
    let mut cluster = Cluster::new(1, 3, configs);
    cluster.controller().create_ok(assigned(TOPIC, &[&[1][..]; LOG_COUNT]));
    cluster.publish();
    for index in (0..).take(LOG_COUNT) {
        produce_to(&mut cluster, 1, index, 1, &["a"]);
    }
    cluster.advance(seconds(29));
    cluster
}

/// Returns the number of those logs that the running process has verified.
fn verified_count(cluster: &mut Cluster) -> usize {
    usize::try_from(cluster.broker(1).metrics().0.scrubbed_bytes).unwrap() / cluster.log(1, 0).len()
}

#[test]
fn active_segment_of_leader_and_follower_is_repaired_without_a_reader() {
    let faults: [fn(&SimulatedDisk, &Path); 4] = [
        |disk, path| disk.flip_bit(path, 8 * 100),
        |disk, path| disk.corrupt(path, |bytes| bytes.truncate(100)),
        |disk, path| disk.corrupt(path, Vec::clear),
        |disk, path| assert!(disk.remove_file(path).unwrap()),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let mut cluster = Cluster::new(3, 1, &[ENABLED, ("ottla.scrubber.interval.ms", "5000")]);
        create(&mut cluster, &[1, 2, 3], &[]);
        for value in ["a", "b", "c"] {
            acknowledged(&mut cluster, 1, &[value]);
        }
        cluster.advance(seconds(6));

        for id in [1, 2] {
            fault(cluster.disk(id), Path::new(SEGMENT));
            cluster.advance(seconds(12));
            assert_eq!(cluster.log(id, 0), cluster.log(3, 0), "fault {index} on broker {id}");
        }
        assert_eq!([1, 2, 3].map(|id| cluster.broker(id).metrics().0.scrubber_corrupt_segments), [1, 1, 0]);
    }
}

#[test]
fn shards_share_one_rate_and_a_restart_continues_the_pass() {
    let mut cluster = with_many_logs(&[ENABLED, SLOW]);
    cluster.advance(seconds(21));
    let before = verified_count(&mut cluster);
    assert!((20..=23).contains(&before), "{before} logs in 20 s");

    // Each of the three shards repeats the logs of the last seconds.
    cluster.kill(1, None);
    cluster.fence(1);
    cluster.start_trusted(1);
    cluster.advance(seconds(100));
    let total = before + verified_count(&mut cluster);
    assert!((LOG_COUNT..=LOG_COUNT + 9).contains(&total), "{total} logs in one pass");

    cluster.stop(1);
    cluster.start_trusted(1);
    cluster.advance(seconds(100));
    assert_eq!(verified_count(&mut cluster), 0, "the next pass is not due");
}

#[test]
fn scrubber_of_a_kafka_configuration_is_off_until_it_is_enabled() {
    let mut cluster = with_many_logs(&[]);
    cluster.advance(seconds(10));
    assert_eq!(verified_count(&mut cluster), 0);

    cluster.controller().store_config(&ConfigResource::cluster_default(), ENABLED.0, Some("true"));
    cluster.publish();
    cluster.advance(seconds(10));
    assert_eq!(verified_count(&mut cluster), LOG_COUNT);
}
