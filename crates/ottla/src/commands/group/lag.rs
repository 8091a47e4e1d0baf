//! Computes the lag of a group, in records and in time.
//!
//! The lag in records is the difference of two offsets. The time lag needs the timestamp of the next record,
//! which costs one fetched batch per partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_client::{
    Admin, CommittedOffset, Consumer, Error, GroupDescription, OffsetReset, OffsetSpec, ShareGroupOffset,
    StartOffset, TopicPartition,
};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::Offset;
use ottla_reports::Cluster;
use ottla_reports::report::GroupQuery;

use crate::commands::connection::CLOSE_TIMEOUT;
use crate::commands::offsets::OffsetReader;

/// Timeout for fetching the timestamps of all partitions. The time lag of the remaining partitions stays
/// unknown.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes per partition in a fetch response. One batch is enough, and the first batch is
/// returned whole even if it is larger.
const PARTITION_BYTES_MAX: i32 = 16 << 10;

/// The position and lag of a group in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Lag {
    /// The next offset that the group reads.
    pub committed: Option<Offset>,
    /// The end offset of the partition, or `None` if its leader is unavailable.
    pub end: Option<Offset>,
    /// The lag that a share group reports. Such a group consumes out of order, so records after `committed`
    /// may already be acknowledged.
    pub share_lag: Option<i64>,
    /// Age of the next record that the group reads, or `None` if there is no such record.
    pub time_lag: Option<Duration>,
}

impl Lag {
    /// Returns the number of offsets from the group's position to the end, excluding acknowledged records.
    pub fn records(&self) -> Option<i64> {
        self.share_lag.or_else(|| Some((self.end?.0 - self.committed?.0).max(0)))
    }
}

impl From<&CommittedOffset> for Lag {
    fn from(committed: &CommittedOffset) -> Self {
        Self { committed: Some(committed.offset), ..Self::default() }
    }
}

impl From<&ShareGroupOffset> for Lag {
    fn from(offset: &ShareGroupOffset) -> Self {
        Self { committed: Some(offset.start), share_lag: offset.lag, ..Self::default() }
    }
}

/// Returns the lag of a group of any type, for each partition that is assigned to a member or has an offset.
pub async fn find(
    admin: &Admin,
    group: &GroupDescription,
    offset_reader: &mut OffsetReader,
    with_time_lag: bool,
) -> Result<BTreeMap<TopicPartition, Lag>, Error> {
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let mut lags: BTreeMap<TopicPartition, Lag> =
        assigned.map(|partition| (partition.clone(), Lag::default())).collect_map();
    lags.extend(positions(admin, &group.id, &group.group_type).await?);

    let ends = offset_reader.read(lags.keys().cloned().collect(), OffsetSpec::Latest).await;
    for (partition, lag) in &mut lags {
        lag.end = ends.get(partition).copied();
    }

    if with_time_lag {
        let starts = next_offsets(admin, group, &lags).await;
        read_time_lags(admin, &mut lags, starts).await;
    }
    Ok(lags)
}

/// Returns the position of a group of any type in each partition for which it has an offset.
pub async fn positions(
    admin: &Admin,
    id: &str,
    group_type: &str,
) -> Result<Vec<(TopicPartition, Lag)>, Error> {
    Ok(if group_type == "share" {
        let offsets = admin.list_share_group_offsets(id).await?;
        offsets.into_iter().map(|(partition, offset)| (partition, Lag::from(&offset))).collect()
    } else {
        let offsets = admin.list_group_offsets(id).await?;
        offsets.into_iter().map(|(partition, offset)| (partition, Lag::from(&offset))).collect()
    })
}

/// Returns the offset of the next record in each partition with lag.
///
/// A share group's start offset can precede completed records. Only the monitor of an Ottla coordinator
/// reports the first incomplete one, and that sample may be out of date.
async fn next_offsets(
    admin: &Admin,
    group: &GroupDescription,
    lags: &BTreeMap<TopicPartition, Lag>,
) -> BTreeMap<TopicPartition, Offset> {
    let lagging = lags.iter().filter(|(_, lag)| lag.records().is_some_and(|records| records > 0));
    let mut offsets =
        lagging.filter_map(|(partition, lag)| Some((partition.clone(), lag.committed?))).collect_map();
    if group.group_type != "share" || offsets.is_empty() {
        return offsets;
    }

    let cluster = Cluster::new(admin.client().clone());
    let query = GroupQuery { id: group.id.clone() };
    let report = cluster.query(group.coordinator, &query).await.ok().flatten().unwrap_or_default();

    for sampled in report.partitions {
        let partition = TopicPartition::new(sampled.topic, sampled.partition);

        // Use the sample only if it leaves room for the current lag. For example, with the end 100 and a lag
        // of 10, the first incomplete record is at offset 90 at the latest.
        let offset_max = lags.get(&partition).and_then(|lag| Some(lag.end?.0 - lag.share_lag?));
        if let (Some(offset), Some(next)) = (offsets.get_mut(&partition), sampled.offset)
            && Some(next) <= offset_max
        {
            *offset = Offset(next).max(*offset);
        }
    }
    offsets
}

/// Sets the time lag of each partition in `starts`, by fetching the first record from that offset on.
async fn read_time_lags(
    admin: &Admin,
    lags: &mut BTreeMap<TopicPartition, Lag>,
    starts: BTreeMap<TopicPartition, Offset>,
) {
    let mut consumer = Consumer::builder(admin.client())
        .offset_reset(OffsetReset::Earliest)
        .fetch_wait_max(Duration::from_millis(50))
        .fetch_partition_bytes_max(PARTITION_BYTES_MAX)
        .poll_records_max(1)
        .build();

    // `ends` holds the partitions that are still being read.
    let mut ends: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
    for (partition, start) in starts {
        if let Some(end) = lags.get(&partition).and_then(|lag| lag.end) {
            consumer.assign(partition.clone(), StartOffset::At(start));
            ends.insert(partition, end);
        }
    }

    let deadline = tokio::time::Instant::now() + READ_TIMEOUT.min(admin.client().options().api_timeout);
    while !ends.is_empty() && tokio::time::Instant::now() < deadline {
        // Fetch errors are not reported: the time lag of such a partition stays unknown.
        let records = consumer.poll(Duration::from_millis(100)).await.unwrap_or_default();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        for record in records {
            let partition = TopicPartition::new(Arc::clone(&record.topic), record.partition);
            if ends.remove(&partition).is_some()
                && let Some(lag) = lags.get_mut(&partition)
            {
                let written = Duration::from_millis(u64::try_from(record.timestamp.0).unwrap_or(0));
                lag.time_lag = Some(now.saturating_sub(written));
            }
            consumer.unassign(&partition);
        }

        // The remaining offsets may contain only transaction markers, for which no record is returned.
        let read = |partition: &TopicPartition, end: Offset| {
            consumer.position(partition).is_some_and(|position| position >= end)
        };
        let empty: Vec<TopicPartition> = ends
            .iter()
            .filter(|(partition, end)| read(partition, **end))
            .map(|(partition, _)| partition.clone())
            .collect();
        for partition in empty {
            ends.remove(&partition);
            consumer.unassign(&partition);
        }
    }

    let _ = tokio::time::timeout(CLOSE_TIMEOUT, consumer.close()).await;
}
