//! Every query of offsets, on local and on remote segments, before and after each DeleteRecords.

use ottla_broker::testkit::requests::list_offsets;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_offsets_request::ListOffsetsRequest;
use ottla_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use ottla_protocol::time::Timestamp;

use super::tiered::{change, delete_records, set_config, starts, tiered_cluster};
use super::*;

/// The relative timestamps of the records, by segment and batch. Each segment has a leader epoch of its own.
/// The largest one is first inside a batch, then at the end of a segment, and then occurs twice.
const SEGMENTS: [&[&[i64]]; 4] =
    [&[&[3, 90, 2], &[70, 1], &[80]], &[&[4, 60], &[5]], &[&[60, 6], &[40, 7]], &[&[8, 30], &[9]]];

fn write(cluster: &mut Cluster, timestamps: impl IntoIterator<Item = i64>) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for timestamp in timestamps {
        builder.append(Timestamp(timestamp), None, Some(b"v"), &[]).unwrap();
    }
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(builder.build().into()) }];
    let topic = TopicProduceData { topic_id: cluster.id(0).topic_id.0, partition_data, ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() };
    let ticket = cluster.send(1, PRODUCE_VERSION, &request);
    assert_eq!(produced(cluster, ticket).unwrap().0, 0);
}

/// Returns the offset, the timestamp and the leader epoch that ListOffsets finds.
fn find(cluster: &mut Cluster, timestamp: i64) -> (i64, i64, i32) {
    let ticket = cluster.send(1, 11, &list_offsets(0, timestamp));
    let found = cluster.take::<ListOffsetsRequest>(ticket).unwrap().topics.remove(0).partitions.remove(0);
    assert_eq!(found.error_code, 0, "for timestamp {timestamp}");
    (found.offset, found.timestamp, found.leader_epoch)
}

fn end_of_epoch(cluster: &mut Cluster, leader_epoch: i32) -> i64 {
    let partition = OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch };
    let topics = vec![OffsetForLeaderTopic { topic: TOPIC.to_owned(), partitions: vec![partition] }];
    let ticket = cluster.send(1, 4, &OffsetForLeaderEpochRequest { replica_id: -1, topics });
    cluster.take::<OffsetForLeaderEpochRequest>(ticket).unwrap().topics[0].partitions[0].end_offset
}

/// Compares all queries with `records`, which are the offset, timestamp and epoch of each undeleted record.
fn check_queries(cluster: &mut Cluster, records: &[(i64, i64, i32)], base: i64) {
    let (start, _, first_epoch) = records[0];
    for timestamp in
        [0].into_iter().chain([0, 1, 4, 5, 9, 30, 31, 60, 61, 71, 81, 90, 91].map(|it| base + it))
    {
        let expected = records.iter().copied().find(|record| record.1 >= timestamp);
        assert_eq!(find(cluster, timestamp), expected.unwrap_or((-1, -1, -1)), "{timestamp} from {start}");
    }
    let largest = records.iter().rev().copied().max_by_key(|record| record.1).unwrap();
    assert_eq!(find(cluster, -3), largest, "the largest timestamp from {start}");
    assert_eq!(find(cluster, -2), (start, -1, first_epoch));
    assert_eq!(find(cluster, -1).0, start + records.len() as i64);
    assert_eq!(find(cluster, -4).0, starts(cluster, 1).1.max(start));
    let of_first_epoch = records.iter().filter(|record| record.2 == first_epoch).count();
    assert_eq!(end_of_epoch(cluster, first_epoch), start + of_first_epoch as i64);
    assert_eq!((fetch(cluster, 1, start).error_code, fetch(cluster, 1, start).log_start_offset), (0, start));
    assert_eq!(fetch(cluster, 1, start - 1).error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
}

#[test]
fn queries_have_the_same_results_in_every_tier() {
    for remote_count in [0, 2, SEGMENTS.len()] {
        let cluster = &mut tiered_cluster(1, &[1, 2], &[]);
        let base = cluster.now.wall.0 - 100;
        let mut records = Vec::new();
        let mut local_start = 0;
        for (index, batches) in SEGMENTS.into_iter().enumerate() {
            if index == remote_count {
                set_config(cluster, "local.retention.ms", "-2");
            }
            change(cluster, 1, &[1, 2], &[1, 2]);
            cluster.advance(seconds(1));
            let epoch = find(cluster, -1).2;
            for batch in batches {
                write(cluster, batch.iter().map(|time| base + time));
                let offsets = records.len() as i64..;
                records.extend(offsets.zip(*batch).map(|(offset, time)| (offset, base + time, epoch)));
            }
            cluster.advance(seconds(5));
            local_start = if index < remote_count { records.len() as i64 } else { local_start };
        }
        assert_eq!(starts(cluster, 1), (0, local_start));
        for start in 0..records.len() {
            delete_records(cluster, start as i64);
            check_queries(cluster, &records[start..], base);
        }
    }
}

#[test]
fn future_timestamp_does_not_keep_copied_segments_on_the_disk() {
    let cluster = &mut tiered_cluster(1, &[1, 2], &[]);
    let future = cluster.now.wall.0 + 3_000_000;
    for timestamp in [future, cluster.now.wall.0] {
        write(cluster, [timestamp]);
        cluster.advance(seconds(5));
    }
    assert_eq!([starts(cluster, 1), starts(cluster, 2)], [(0, 2); 2]);
    assert_eq!((find(cluster, -3).0, find(cluster, future).0), (0, 0));
}
