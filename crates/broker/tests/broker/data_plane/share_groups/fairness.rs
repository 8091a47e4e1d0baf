//! Share fetches whose limits cannot serve all partitions at once.

use ottla_broker::testkit::requests::produce_to;

use super::*;
use crate::data_plane::fairness::{BUSY, WIDE, assert_fair};

/// Number of fetches of a scenario, and of the batches in each busy partition.
const FETCH_COUNT: usize = 24;

fn with_wide_topic(mut options: Options) -> Options {
    options.topics[0] = WIDE;
    options
}

fn write_backlog(host: &mut BrokerHost) {
    for _ in 0..FETCH_COUNT {
        for index in BUSY {
            host.call(&produce_to(WIDE, index, 1, batch(host.now, &["job"; 5])));
        }
    }
}

/// Fetches all partitions with the limits of `first`, and returns the partition of each acquired range. After
/// each fetch, `acknowledge_count` requests of their own advance the session's epoch.
fn served(host: &mut BrokerHost, mut first: ShareFetchRequest, acknowledge_count: usize) -> Vec<i32> {
    let partition = |partition_index| FetchPartition { partition_index, ..Default::default() };
    first.topics[0].partitions = (0..WIDE.partitions).map(partition).collect();

    let mut request = first;
    let mut served = Vec::new();
    for _ in 0..FETCH_COUNT {
        let response = host.call_deferred(&request);
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            served.extend(data.acquired_records.iter().map(|_| data.partition_index));
        }
        request.topics.clear();
        request.share_session_epoch += 1;

        for _ in 0..acknowledge_count {
            let acknowledge = ShareAcknowledgeRequest {
                group_id: request.group_id.clone(),
                member_id: request.member_id.clone(),
                share_session_epoch: request.share_session_epoch,
                ..Default::default()
            };
            assert_eq!(host.call_deferred(&acknowledge).error_code, 0);
            request.share_session_epoch += 1;
        }
    }
    served
}

/// Returns requests whose limit of records, or of bytes, admits one batch.
fn limited_requests() -> [ShareFetchRequest; 3] {
    [
        ShareFetchRequest { max_records: 5, ..share_fetch("a", 0, &[]) },
        ShareFetchRequest { max_records: 2, share_acquire_mode: 1, ..share_fetch("a", 0, &[]) },
        ShareFetchRequest { max_bytes: 1, ..share_fetch("a", 0, &[]) },
    ]
}

/// KAFKA-21344.
#[test]
fn each_partition_is_served_however_the_member_acknowledges() {
    for acknowledge_count in [0, 1, 2, 5] {
        for (index, request) in limited_requests().into_iter().enumerate() {
            let mut host = start_adjusted(with_wide_topic);
            write_backlog(&mut host);
            let served = served(&mut host, request, acknowledge_count);
            assert_fair(&served, &format!("request {index}, {acknowledge_count} acknowledgements"));
        }
    }
}

#[test]
fn each_partition_is_served_from_remote_storage() {
    for (index, request) in limited_requests().into_iter().enumerate() {
        let mut host = start_adjusted(|options| setup::with_remote_storage(with_wide_topic(options)));
        write_backlog(&mut host);
        setup::move_to_remote_storage(&mut host);
        assert_fair(&served(&mut host, request, 1), &format!("request {index}"));
    }
}
