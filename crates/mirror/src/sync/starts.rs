//! The deletion of a copy's first records, which its source has deleted already.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use ottla_coordinator::delay::deletion_fence;
use ottla_metadata::image::TopicImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::marks::reach;
use ottla_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use ottla_protocol::types::{BrokerId, Offset};

use super::cluster::{Cluster, To};
use super::host::{Host, Side, check};

/// Raises the log start offsets of `topic`, a copy of the mirror `name`, to `starts`, which are by partition.
/// It does not wait for the followers.
///
/// Errors: the topic is no such copy, or a leader has not accepted the request.
pub async fn raise_starts(
    host: &dyn Host,
    name: &str,
    topic: &str,
    starts: &BTreeMap<i32, Offset>,
) -> anyhow::Result<()> {
    let image = host.image();
    ensure!(image.configs.is_copy_of(name, topic), "{topic} is no copy of the mirror {name}");

    let copy = image.topics.by_name(topic).context("the copy is gone")?;
    delete_before(Cluster::new(host, Side::Local), copy, starts).await
}

/// Deletes the records of `copy` before `starts`, with one request to each leader.
pub(super) async fn delete_before(
    local: Cluster<'_>,
    copy: &TopicImage,
    starts: &BTreeMap<i32, Offset>,
) -> anyhow::Result<()> {
    reach("a mirror deletes records");
    let mut by_leader = BTreeMap::<BrokerId, Vec<_>>::new();
    for (&partition_index, start) in starts {
        ensure!(start.0 >= 0, "{start} is no log start offset");
        let entry = DeleteRecordsPartition { partition_index, offset: start.0 };
        by_leader.entry(leader_of(copy, partition_index)?).or_default().push(entry);
    }

    for (leader, partitions) in by_leader {
        let topic = DeleteRecordsTopic { name: copy.name.to_string(), partitions };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: deletion_fence(copy.id) };
        let response = local.call(To::Broker(leader), request, Ok).await?;

        // The fence is a negative timeout. So a leader that has deleted the records reports a timeout,
        // unless it has no followers.
        for result in response.topics.into_iter().flat_map(|topic| topic.partitions) {
            if ErrorCode(result.error_code) != ErrorCode::REQUEST_TIMED_OUT {
                check(result.error_code, None)
                    .with_context(|| format!("{}-{}", copy.name, result.partition_index))?;
            }
        }
    }
    Ok(())
}

/// Returns the leader of the partition `index` of `copy`. Errors: it has none.
pub(super) fn leader_of(copy: &TopicImage, index: i32) -> anyhow::Result<BrokerId> {
    let partition = copy.partitions.get(&index).filter(|partition| partition.has_leader());
    partition.map(|partition| partition.leader).context("a partition of the copy has no leader")
}
