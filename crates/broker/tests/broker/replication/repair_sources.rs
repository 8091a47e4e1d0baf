//! A repair uses every intact copy, and brings back no deleted key (docs/design/recovery.md#corrupt-ranges).

use std::path::PathBuf;

use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_storage::io::Disk;

use super::repair::UNJOURNALED;
use super::tiered::{change, read_from, set_config, tiered_cluster, write_segments};
use super::*;

fn segment(base_offset: i64) -> PathBuf {
    format!("/data/orders-0/{base_offset:020}.log").into()
}

#[test]
fn range_is_assembled_from_replicas_that_have_alternate_batches() {
    let cluster = &mut Cluster::new(3, 1, &[]);
    create(cluster, &[1, 2, 3], &[UNJOURNALED]);
    let written = ["a", "b", "c", "d", "e", "f"];
    written.into_iter().for_each(|value| _ = acknowledged(cluster, 1, &[value]));
    cluster.advance(seconds(6));

    [3, 2, 1].into_iter().for_each(|id| cluster.stop(id));
    [(1, 2), (1, 3), (2, 3)].into_iter().for_each(|(one, other)| cluster.partition(one, other));
    for (id, batches) in [(1, &[0, 1, 2, 3][..]), (2, &[0, 2]), (3, &[1, 3])] {
        cluster.disk(id).corrupt(&segment(0), |bytes| {
            let size = bytes.len() / written.len();
            batches.iter().for_each(|index| bytes[index * size + size - 2] ^= 1);
        });
        cluster.start_trusted(id);
    }

    cluster.advance(seconds(3));
    assert_ne!(fetch(cluster, 1, 0).error_code, 0);

    // Brokers 2 and 3 stay apart, so that they cannot repair each other first.
    [2, 3].into_iter().for_each(|id| cluster.reconnect(1, id));
    cluster.advance(seconds(3));
    fetch(cluster, 1, 0);
    cluster.advance(seconds(20));
    assert_eq!(read(cluster, 1), written);
}

#[test]
fn sole_replica_repairs_a_corrupt_batch_and_a_hole_from_the_bucket() {
    let cluster = &mut tiered_cluster(1, &[1], &[]);
    set_config(cluster, "local.retention.ms", "-2");
    write_segments(cluster, 1, &["a", "b", "c", "d"]);
    let intact = cluster.log(1, 0);

    // Recovery would restore the batch from the journal.
    cluster.stop(1);
    ottla_storage::journal::remove_files(cluster.disk(1), std::path::Path::new("/data")).unwrap();
    cluster.disk(1).corrupt(&segment(0), |bytes| bytes[65] ^= 1);
    cluster.disk(1).remove_file(&segment(2)).unwrap();
    cluster.start_trusted(1);
    cluster.advance(seconds(5));
    fetch(cluster, 1, 0);
    cluster.advance(seconds(5));

    assert_eq!(read_from(cluster, 1, 0), "abcd");
    assert_eq!(cluster.log(1, 0), intact);
}

/// Writes a record to a segment of its own.
fn write_keyed(cluster: &mut Cluster, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(cluster.now.wall, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    let mut request = ottla_broker::testkit::requests::produce(-1, builder.build().into());
    request.topic_data[0].topic_id = cluster.id(0).topic_id.0;

    let ticket = cluster.send(2, PRODUCE_VERSION, &request);
    cluster.advance(seconds(2));
    assert_eq!(produced(cluster, ticket).unwrap().0, 0);
}

#[test]
fn key_stays_deleted_if_the_source_has_removed_the_corrupt_tombstone() {
    let cluster = &mut Cluster::new(3, 1, &[("log.cleaner.backoff.ms", "200")]);
    let configs = [
        ("segment.ms", "1000"),
        ("delete.retention.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
        UNJOURNALED,
    ];
    create(cluster, &[2, 1], &configs);
    write_keyed(cluster, "user", Some("deleted value"));
    write_keyed(cluster, "user", None);
    write_keyed(cluster, "other", Some("1"));
    let has_key = |cluster: &Cluster, id| cluster.log(id, 0).windows(4).any(|bytes| bytes == b"user");

    // Broker 2 compacts alone, and then broker 1 returns with its old log. Its process must end, or it would
    // delete the replica that is no longer assigned to it.
    cluster.stop(1);
    cluster.kill(1, None);
    change(cluster, 2, &[2], &[2]);
    set_config(cluster, "cleanup.policy", "compact");
    (0..4).for_each(|_| write_keyed(cluster, "other", Some("2")));
    assert_eq!([1, 2].map(|id| has_key(cluster, id)), [true, false]);
    change(cluster, 2, &[2, 1], &[2]);
    cluster.disk(1).corrupt(&segment(1), |bytes| bytes[65] ^= 1);
    cluster.start_trusted(1);
    cluster.advance(seconds(20));

    assert!(!has_key(cluster, 1));
    assert_eq!(fetch(cluster, 1, 1).error_code, 0);
}
