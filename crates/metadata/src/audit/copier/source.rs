//! The copier's view of the metadata log: the events of each batch, and the changes that lack them.

use ottla_protocol::record::{BatchView, Compression, batches, records};
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::audit::derive::is_administrative;
use crate::audit::{Event, Receipt};
use crate::record::MetadataRecord;

/// The result of a read of one node's committed metadata log.
#[derive(Clone, PartialEq, Eq)]
pub struct CommittedMetadata {
    /// The log start offset.
    pub start_offset: Offset,
    /// The end of the committed records (exclusive). It is at least `start_offset`.
    pub end_offset: Offset,
    /// The epoch of the last committed record, or [`LeaderEpoch::UNKNOWN`].
    pub last_epoch: LeaderEpoch,
    /// Whole batches, from the one with the requested offset or else with `start_offset`. It is empty only if
    /// that offset is at least `end_offset`.
    pub batches: Vec<u8>,
}

impl std::fmt::Debug for CommittedMetadata {
    /// Omits the records, which contain credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CommittedMetadata({}..{})", self.start_offset, self.end_offset)
    }
}

/// The identity of a metadata batch. A restored quorum uses offsets and epochs again, hence the checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchId {
    pub last_offset: Offset,
    pub epoch: LeaderEpoch,
    pub crc: u32,
}

/// A decoded batch of the metadata log.
pub(super) struct SourceBatch {
    pub id: BatchId,
    pub base_offset: Offset,
    /// The records that matter to the audit log, by ascending offset.
    pub items: Vec<(Offset, Item)>,
}

/// The meaning of a metadata record for the audit log.
pub(super) enum Item {
    /// The events of a receipt.
    Events(Vec<Event>),
    /// An administrative record without a receipt, or a receipt of a newer version.
    Unaudited,
}

impl CommittedMetadata {
    /// Decodes the batches. Errors: a batch is malformed.
    pub(super) fn decode(&self) -> Result<Vec<SourceBatch>, String> {
        let decode = |batch: Result<BatchView<'_>, _>| {
            let batch = batch.map_err(|error| format!("{error:?}"))?;
            let header = batch.header();
            let id =
                BatchId { last_offset: header.last_offset(), epoch: header.leader_epoch, crc: header.crc };
            let items = if header.attributes.is_control() { Vec::new() } else { items_of(&batch)? };
            Ok(SourceBatch { id, base_offset: header.base_offset, items })
        };
        batches(&self.batches).map(decode).collect()
    }
}

/// Returns the items of a data batch. A batch may contain several decisions, but never a part of one without
/// its receipt.
fn items_of(batch: &BatchView<'_>) -> Result<Vec<(Offset, Item)>, String> {
    let header = batch.header();

    // No controller of Ottla compresses its batches.
    if header.attributes.compression() != Ok(Compression::None) {
        return Ok(vec![(header.last_offset(), Item::Unaudited)]);
    }

    let mut items = Vec::new();
    for record in records(batch.records_bytes(), header.record_count) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = header.base_offset.plus(record.offset_delta.into());
        let value = record.value.unwrap_or_default();
        let (record, _) = MetadataRecord::decode(value).map_err(|error| error.to_string())?;

        if let Some(receipt) = Receipt::from_record(&record) {
            // The receipt covers the records directly before it, which were added as unaudited.
            let first_offset = offset.plus(-(receipt.record_count as i64));
            while matches!(items.last(), Some((at, Item::Unaudited)) if *at >= first_offset) {
                items.pop();
            }
            items.push((offset, Item::Events(receipt.events)));
        } else if is_administrative(&record) || matches!(record, MetadataRecord::NoOp(_)) {
            items.push((offset, Item::Unaudited));
        }
    }
    Ok(items)
}
