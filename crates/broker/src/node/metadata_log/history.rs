//! The check that the leader's log has the same history as this node's committed records.
//!
//! Raft compares only offsets and epochs. Controllers that were emptied or restored from a backup use both
//! again, so the first fetch after a start or a lost connection is replaced by one for the last committed
//! batch, whose checksum must match (docs/design/recovery.md#evidence).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::record::MetadataRecord;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use ottla_protocol::record::batch::Batches;
use ottla_protocol::record::{BatchHeader, batches};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Offset};
use ottla_replication::quorum::Fault;
use ottla_storage::log::ReadRequest;

use super::MetadataLog;
use crate::log_throttle::LogThrottle;
use crate::recovery_gaps::OFFSET_GAP;

/// Time for which a deposed leader may not know its successor's epoch.
const STALE_LEADER_TIME: Duration = Duration::from_secs(10);

/// The state of the check.
#[derive(Debug, Default)]
pub(super) struct HistoryCheck {
    /// `true` once the leader has passed the check. A lost connection resets it.
    pub(super) is_done: bool,
    /// The batch that each check in flight must return, by correlation id.
    pub(super) in_flight: BTreeMap<u64, BatchHeader>,
    /// The time since which a leader responds with a lower epoch than this node's.
    ahead_since: Option<Monotonic>,
    ahead_log: LogThrottle,
}

/// The committed registrations of brokers, with which a fetched snapshot must agree. A broker epoch is the
/// offset of its record.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    epochs: BTreeMap<BrokerId, i64>,
    committed: Offset,
}

impl Registrations {
    /// Returns those of `image` and of the `later` records of the local log.
    pub(super) fn new<'a>(
        image: &MetadataImage,
        later: impl Iterator<Item = &'a MetadataRecord>,
        committed: Offset,
    ) -> Self {
        let later = later.filter_map(|record| match record {
            MetadataRecord::RegisterBroker(record) => Some((BrokerId(record.broker_id), record.broker_epoch)),
            _ => None,
        });

        Self {
            epochs: image
                .cluster
                .brokers
                .values()
                .map(|broker| (broker.id, broker.epoch.0))
                .chain(later)
                .collect_map(),
            committed,
        }
    }

    /// Returns an offset at which the history of a snapshot that ends at `end` has another record than the
    /// local log, if the snapshot's registrations reveal one. For example, the snapshot has broker 2 with
    /// epoch 40, but the local log is committed up to offset 100 and has broker 2 with epoch 35.
    pub(super) fn conflict(&self, records: &[MetadataRecord], end: Offset) -> Option<Offset> {
        // A quorum recovery skips offsets, and its snapshot may have any history.
        let is_recovered = end.0 - self.committed.0 > OFFSET_GAP / 2;
        if is_recovered {
            return None;
        }

        // Only registrations below the committed offset can be compared. A later local one may have replaced
        // the snapshot's.
        let conflict = |record: &MetadataRecord| {
            let MetadataRecord::RegisterBroker(broker) = record else { return None };
            let own = self.epochs.get(&BrokerId(broker.broker_id));
            let differs = own.is_none_or(|own| *own != broker.broker_epoch && *own < self.committed.0);
            (differs && broker.broker_epoch < self.committed.0).then_some(Offset(broker.broker_epoch))
        };
        records.iter().find_map(conflict)
    }
}

impl MetadataLog {
    /// Turns `request` into the check, if one is due.
    pub(super) fn maybe_check_history(&mut self, id: u64, request: &mut FetchRequest) {
        if self.history.is_done {
            return;
        }

        // Without a committed batch there is nothing to compare.
        let partition = request.topics.first_mut().and_then(|topic| topic.partitions.first_mut());
        let (Some(batch), Some(partition)) = (self.last_committed_batch(), partition) else {
            self.history.is_done = true;
            return;
        };

        partition.fetch_offset = batch.base_offset.0;
        partition.last_fetched_epoch = batch.leader_epoch.0;

        // The leader must not count the request as this replica's progress.
        request.replica_id = -1;
        request.replica_state.replica_id = -1;
        request.max_wait_ms = 0;

        // The check needs only that one batch. But it is never done while there is no leader, and a log that
        // has lost records may need them from another voter before a leader can be elected. So the response
        // must also have room for those.
        let lost_size_max = if self.quorum.has_lost_records() { request.max_bytes } else { 0 };
        request.max_bytes = i32::try_from(batch.size_bytes).unwrap_or(i32::MAX).saturating_add(lost_size_max);
        self.history.in_flight.insert(id, batch);
    }

    /// Examines the response to a fetch. `own` is the batch that it must return, if the fetch was a check.
    /// The response to a successful check is emptied, so that the quorum does not append that batch again.
    ///
    /// Errors: the leader has another batch, or none.
    pub(super) fn on_fetch_response(
        &mut self,
        own: Option<BatchHeader>,
        response: &mut FetchResponse,
        now: Monotonic,
    ) -> Result<(), Fault> {
        let Some(partition) = response.responses.first_mut().and_then(|topic| topic.partitions.first_mut())
        else {
            return Ok(());
        };

        self.report_lower_epoch(partition, now);
        let Some(own) = own else { return Ok(()) };

        // A replica that is not the leader responds with an error, but may include records that this log has
        // lost.
        if partition.error_code != 0 {
            partition.records =
                partition.records.take().and_then(|records| self.continuation(&own, &records));
            return Ok(());
        }

        // A leader that has replaced the batch with a snapshot cannot return it. That snapshot is checked
        // with `Registrations` if this node fetches it.
        let other = partition.records.as_deref().and_then(|records| BatchHeader::parse(records).ok());
        let is_in_snapshot = partition.snapshot_id.epoch >= 0;
        if !is_in_snapshot
            && other.is_none_or(|other| (other.base_offset, other.crc) != (own.base_offset, own.crc))
        {
            return Err(self.lacks_committed(own.base_offset));
        }

        self.history.is_done = true;
        let current_leader = std::mem::take(&mut partition.current_leader);
        *partition = PartitionData { current_leader, high_watermark: -1, ..PartitionData::default() };
        Ok(())
    }

    /// Returns those of another replica's committed `records` that continue this log, if they start with the
    /// batch `own`.
    fn continuation(&self, own: &BatchHeader, records: &Bytes) -> Option<Bytes> {
        if BatchHeader::parse(records).ok()? != *own {
            return None;
        }

        let end = self.quorum.log().end();
        let mut remaining = batches(records);
        let mut headers = remaining.by_ref().map_while(Result::ok).map(|batch| *batch.header());
        headers.find(|header| header.next_offset() == end.offset && header.leader_epoch == end.epoch)?;
        Some(records.slice(Batches::position(&remaining)..))
    }

    /// Returns the fault of a leader whose log has another record at `offset`.
    pub(super) fn lacks_committed(&self, offset: Offset) -> Fault {
        let epoch = self.quorum.epoch();
        let high_watermark = self.committed.end().offset;
        Fault::TruncationBelowHighWatermark { epoch, offset, high_watermark }
    }

    /// Returns the header of the last batch that is known to be committed, or `None` if the log does not have
    /// it or cannot read it.
    fn last_committed_batch(&mut self) -> Option<BatchHeader> {
        let upper_bound = self.committed.end().offset.min(self.log.log_end_offset());
        let offset = upper_bound.plus(-1);
        if offset < self.log.log_start_offset() {
            return None;
        }

        match self.read_verified(&ReadRequest { offset, upper_bound, max_bytes: 1, min_one_batch: true }) {
            Ok(bytes) => BatchHeader::parse(&bytes).ok(),
            Err(error) => {
                // Corruption starts a repair. Any other error can be ignored here, because a disk that has
                // failed also fails the next append.
                let _ = self.begin_repair(error);
                None
            }
        }
    }

    /// Logs that the leader rejects this node's epoch, if it has done so for long.
    fn report_lower_epoch(&mut self, partition: &PartitionData, now: Monotonic) {
        let history = &mut self.history;
        let leader = &partition.current_leader;
        if ErrorCode::from(partition.error_code) != ErrorCode::UNKNOWN_LEADER_EPOCH || leader.leader_id < 0 {
            history.ahead_since = None;
            return;
        }

        let ahead_since = *history.ahead_since.get_or_insert(now);
        if now.since(ahead_since) > STALE_LEADER_TIME && history.ahead_log.allow(now).is_some() {
            tracing::error!(
                leader_epoch = leader.leader_epoch,
                own_epoch = %self.quorum.epoch(),
                "the active controller has a lower epoch than this node's metadata, so the controllers were restored \
                 or emptied; this node waits (docs/guide/backups.md)"
            );
        }
    }
}
