//! The compaction filter, which retains a whole batch, some of its records, only its header, or nothing.
//!
//! | batch | retained |
//! |---|---|
//! | data | each record that is the latest of its key; a tombstone until its delete horizon |
//! | data of an aborted transaction | no record |
//! | a marker | until its transaction has no batch left, and then until the delete horizon |
//! | the last batch of an active producer | at least the header, for the last sequence and the epoch |
//! | the last batch of the round | at least the header, for the last offset |
//!
//! A batch that loses records keeps its offset range, sequence and codec, with gaps between its records.
//!
//! Source: Kafka `Cleaner.cleanInto`, `MemoryRecords.filterTo`; KIP-534.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ottla_protocol::record::builder::{AppendRecordError, BatchOptionsError};
use ottla_protocol::record::control::{ControlRecordError, ControlRecordType};
use ottla_protocol::record::header::{Attributes, MAGIC_V2};
use ottla_protocol::record::legacy::{AnyHeader, LegacyError, LegacyRecord, LegacyView};
use ottla_protocol::record::records::{RecordError, RecordView};
use ottla_protocol::record::{
    BatchBuilder, BatchHeader, BatchOptions, BatchView, Compression, CompressionError, TimestampType, records,
};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{Offset, ProducerEpoch, ProducerId};

use super::offset_map::OffsetMap;
use super::source::Batch;
use super::transactions::{ControlDecision, TransactionTracker};
use crate::index::transaction::AbortedTransactionEntry;

/// Maximum decompressed size of one batch in bytes. The records are held in memory.
pub(super) const DECOMPRESSED_SIZE_MAX: usize = 256 << 20;

/// The last batch of a producer that the log has state for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastRecord {
    /// Last offset of the producer's last data batch in its current epoch.
    pub data_offset: Option<Offset>,
    pub epoch: ProducerEpoch,
}

/// Failure to read or rewrite the records of a batch.
#[derive(Debug, thiserror::Error)]
pub(super) enum FilterError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Compression(#[from] CompressionError),
    #[error(transparent)]
    Legacy(#[from] LegacyError),
    #[error(transparent)]
    Control(#[from] ControlRecordError),
    #[error(transparent)]
    Options(#[from] BatchOptionsError),
    #[error(transparent)]
    Append(#[from] AppendRecordError),
    #[error("a record has offset {offset} in a batch that ends at {last_offset}")]
    Offset { offset: Offset, last_offset: Offset },
    #[error("a marker aborts a transaction of producer {0} that no transaction index has")]
    UnknownTransaction(ProducerId),
}

/// Decision of the filter for one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The batch is retained unchanged.
    Kept,
    /// The batch is replaced by these bytes.
    Rewritten(Vec<u8>),
    /// The batch is removed.
    Dropped,
}

/// Result of filtering one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filtered {
    pub outcome: Outcome,
    /// The transaction index entry, if the batch aborts a transaction of which a batch is retained.
    pub aborted: Option<AbortedTransactionEntry>,
    pub records: u64,
    pub records_kept: u64,
    /// Number of records without a key. They are invalid in a compacted log and are removed.
    pub records_without_key: u64,
}

/// The inputs that decide which records are retained.
#[derive(Debug)]
pub(super) struct Filter<'a> {
    pub map: &'a OffsetMap,
    pub last_records: &'a BTreeMap<ProducerId, LastRecord>,
    /// End offset of the round.
    pub first_uncleanable: Offset,
    /// Start time of the round. Without a trusted one, no delete horizon is set, and none has passed.
    pub now: Option<Timestamp>,
    pub delete_retention_ms: i64,
    /// Tombstones of the legacy formats, which have no delete horizon, may be removed.
    pub drops_legacy_tombstones: bool,
    /// Retain tombstones and markers even past their delete horizon.
    pub keeps_deletions: bool,
}

/// Treatment of a batch that loses all of its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WhenEmpty {
    KeepHeader,
    Drop,
}

/// The records of one batch that are retained.
#[derive(Debug, Default)]
struct Selection {
    /// For each record of the batch, in order, whether it is retained.
    kept: Vec<bool>,
    kept_count: u64,
    /// A retained record has no value.
    has_tombstone: bool,
    without_key: u64,
}

impl Selection {
    fn keep_all(&mut self) {
        self.kept_count = self.kept.len() as u64;
        self.without_key = 0;
    }

    fn push(&mut self, is_retained: bool, has_value: bool) {
        self.kept.push(is_retained);
        self.kept_count += u64::from(is_retained);
        self.has_tombstone |= is_retained && !has_value;
    }
}

impl Filter<'_> {
    /// Filters the next batch of the pass. Errors: its records cannot be read, or cannot be rewritten under
    /// its header.
    pub(super) fn apply(
        &self,
        batch: &Batch<'_>,
        transactions: &mut TransactionTracker,
    ) -> Result<Filtered, FilterError> {
        match batch {
            Batch::Current(batch) => self.apply_current(batch, transactions),
            Batch::Legacy(batch) => self.apply_legacy(batch),
        }
    }

    /// Filters a batch of magic 2, by the table at the top of this file.
    fn apply_current(
        &self,
        batch: &BatchView<'_>,
        transactions: &mut TransactionTracker,
    ) -> Result<Filtered, FilterError> {
        let header = *batch.header();
        let plain = match header.record_count {
            0 => Cow::Borrowed(&[][..]),
            _ => batch.uncompressed_records(DECOMPRESSED_SIZE_MAX)?,
        };

        // A data batch is removable if its transaction was aborted. A marker is removable if no batch of its
        // transaction is left.
        let (is_removable, aborted) = if header.attributes.is_control() {
            let kind = control_kind(&header, &plain)?;
            let ControlDecision { is_removable, aborted, is_unknown } =
                transactions.on_control(&header, kind);
            if is_unknown {
                return Err(FilterError::UnknownTransaction(header.producer_id));
            }
            (is_removable, aborted)
        } else {
            (transactions.on_data(&header), None)
        };

        // Aborted records are removed at once. An obsolete marker stays until its delete horizon, so that a
        // consumer which has read the transaction's batches has time to read the marker too.
        let is_obsolete_marker = is_removable && header.attributes.is_control();
        let loses_all = if is_obsolete_marker { self.is_past_horizon(&header) } else { is_removable };

        let mut selection = Selection::default();
        for record in records(&plain, header.record_count) {
            let record = record?;
            let is_retained = if loses_all {
                false
            } else if header.attributes.is_control() {
                true
            } else {
                self.is_retained(&header, &record, &mut selection)
            };
            selection.push(is_retained, record.value.is_some());
        }

        let outcome = if selection.kept_count > 0 {
            // The first round that retains a tombstone or an obsolete marker writes the delete horizon into
            // the batch's header. That needs a rewrite, even if every record is retained.
            let sets_horizon = (selection.has_tombstone || is_obsolete_marker)
                && header.delete_horizon().is_none()
                && self.now.is_some();
            if selection.kept_count == selection.kept.len() as u64 && !sets_horizon {
                Outcome::Kept
            } else {
                let horizon = if sets_horizon { self.new_horizon() } else { header.delete_horizon() };
                match rewrite(&header, &plain, &selection.kept, horizon) {
                    Ok(bytes) => Outcome::Rewritten(bytes),
                    // A producer can send a batch that cannot be rebuilt, such as a transactional batch
                    // without a producer id or one with an invalid timestamp. Kafka's cleaner marks the
                    // partition uncleanable; Ottla retains the batch unchanged.
                    Err(FilterError::Options(_) | FilterError::Append(_)) => {
                        selection.keep_all();
                        Outcome::Kept
                    }
                    Err(error) => return Err(error),
                }
            }
        } else if self.when_empty(&AnyHeader::Current(header)) == WhenEmpty::Drop {
            Outcome::Dropped
        } else if batch.bytes() == header.emptied().to_bytes() {
            // An earlier round has already reduced the batch to its header.
            Outcome::Kept
        } else {
            Outcome::Rewritten(header.emptied().to_bytes().to_vec())
        };

        Ok(filtered(outcome, aborted, &selection))
    }

    /// Filters a message of magic 0 or 1. The retained records are converted to a batch of magic 2.
    fn apply_legacy(&self, batch: &LegacyView<'_>) -> Result<Filtered, FilterError> {
        let set = batch.records(DECOMPRESSED_SIZE_MAX)?;
        let mut selection = Selection::default();
        for record in set.iter() {
            // The map knows nothing about the records beyond its end, so a later round decides on them.
            let is_retained = if record.offset > self.map.latest() {
                true
            } else if let Some(key) = record.key {
                let is_needed = record.value.is_some() || !self.drops_legacy_tombstones;
                self.is_last(key, record.offset) && is_needed
            } else {
                selection.without_key += 1;
                false
            };
            selection.push(is_retained, record.value.is_some());
        }

        let header = batch.header();
        let kept: Vec<LegacyRecord<'_>> = set
            .iter()
            .zip(&selection.kept)
            .filter(|(_, is_retained)| **is_retained)
            .map(|(record, _)| record)
            .collect();

        let outcome = if !kept.is_empty() {
            let horizon = if selection.has_tombstone { self.new_horizon() } else { None };
            Outcome::Rewritten(convert(batch, &kept, horizon)?)
        } else if self.when_empty(&AnyHeader::Legacy(*header)) == WhenEmpty::Drop {
            Outcome::Dropped
        } else {
            Outcome::Rewritten(empty_at(header.last_offset, header.timestamp))
        };

        Ok(filtered(outcome, None, &selection))
    }

    /// Returns `true` if a data record is retained.
    fn is_retained(&self, header: &BatchHeader, record: &RecordView<'_>, selection: &mut Selection) -> bool {
        let offset = record.offset(header);

        // The map knows nothing about the records beyond its end, so a later round decides on them.
        if offset > self.map.latest() {
            return true;
        }

        let Some(key) = record.key else {
            selection.without_key += 1;
            return false;
        };

        self.is_last(key, offset) && (record.value.is_some() || !self.is_past_horizon(header))
    }

    /// Returns `true` if the map has no later record with `key`. A key that the map lacks has not been
    /// written in the mapped offsets.
    fn is_last(&self, key: &[u8], offset: Offset) -> bool {
        self.map.get(key).is_none_or(|last| offset >= last)
    }

    /// Returns `true` if the batch's delete horizon has passed and deletions may be removed.
    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        !self.keeps_deletions
            && header.delete_horizon().zip(self.now).is_some_and(|(horizon, now)| horizon <= now)
    }

    /// Returns the delete horizon for a batch that gets one in this round.
    fn new_horizon(&self) -> Option<Timestamp> {
        self.now.map(|now| Timestamp(now.0.saturating_add(self.delete_retention_ms)))
    }

    /// Decides whether a batch without retained records keeps its header. The producer state is rebuilt from
    /// the header of each producer's last batch, and the round's last batch preserves the last offset.
    fn when_empty(&self, header: &AnyHeader) -> WhenEmpty {
        let is_last_of_producer = match header {
            AnyHeader::Current(header) if header.has_producer_id() => {
                self.last_records.get(&header.producer_id).is_some_and(|last| match last.data_offset {
                    Some(offset) => header.last_offset() == offset,

                    // The producer has no data batch in its current epoch, so only a marker records that
                    // epoch.
                    None => header.attributes.is_control() && header.producer_epoch == last.epoch,
                })
            }
            _ => false,
        };

        if is_last_of_producer || header.next_offset() == self.first_uncleanable {
            WhenEmpty::KeepHeader
        } else {
            WhenEmpty::Drop
        }
    }
}

fn filtered(outcome: Outcome, aborted: Option<AbortedTransactionEntry>, selection: &Selection) -> Filtered {
    Filtered {
        outcome,
        aborted,
        records: selection.kept.len() as u64,
        records_kept: selection.kept_count,
        records_without_key: selection.without_key,
    }
}

/// Returns the type of the first record of a control batch, or `None` if the batch is empty or the type is
/// unknown.
pub(super) fn control_kind(
    header: &BatchHeader,
    plain: &[u8],
) -> Result<Option<ControlRecordType>, FilterError> {
    match records(plain, header.record_count).next() {
        Some(record) => Ok(ControlRecordType::from_key(record?.key)?),
        None => Ok(None),
    }
}

/// Rebuilds a batch with only the records selected by `kept`.
fn rewrite(
    header: &BatchHeader,
    plain: &[u8],
    kept: &[bool],
    delete_horizon: Option<Timestamp>,
) -> Result<Vec<u8>, FilterError> {
    let options = BatchOptions {
        base_offset: header.base_offset,
        leader_epoch: header.leader_epoch,
        compression: header.attributes.compression().map_err(CompressionError::from)?,
        compression_level: None,
        log_append_time: header.log_append_time(),
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        is_transactional: header.attributes.is_transactional(),
        is_control: header.attributes.is_control(),
        delete_horizon,
    };
    options.check()?;

    let mut builder = BatchBuilder::with_capacity(options, plain.len());
    for (record, &is_retained) in records(plain, header.record_count).zip(kept) {
        if !is_retained {
            continue;
        }

        let record = record?;
        let offset = record.offset(header);
        let timestamp = record.timestamp(header);
        if offset > header.last_offset() {
            return Err(FilterError::Offset { offset, last_offset: header.last_offset() });
        }
        builder.append_copy(offset, timestamp, &record)?;
    }

    // The batch keeps its last offset even if its last record is gone, because the producer's last sequence
    // is derived from that offset.
    builder.set_last_offset(header.last_offset());
    Ok(builder.build())
}

/// Converts the retained records of a legacy message to a batch of magic 2.
fn convert(
    batch: &LegacyView<'_>,
    kept: &[LegacyRecord<'_>],
    delete_horizon: Option<Timestamp>,
) -> Result<Vec<u8>, FilterError> {
    let header = batch.header();

    let is_append_time = header.timestamp_type() == Some(TimestampType::LogAppendTime);
    let options = BatchOptions {
        base_offset: kept[0].offset,
        compression: header.compression().map_err(CompressionError::from)?,
        log_append_time: is_append_time.then_some(header.timestamp),
        delete_horizon,
        ..BatchOptions::default()
    };
    options.check()?;

    let mut builder = BatchBuilder::new(options);
    for record in kept {
        builder.append_at(record.offset, record.timestamp, record.key, record.value, &[])?;
    }
    Ok(builder.build())
}

/// Builds an empty batch at `offset`, to replace a legacy message that was the last of the round.
fn empty_at(offset: Offset, timestamp: Timestamp) -> Vec<u8> {
    let header = BatchHeader {
        base_offset: offset,
        size_bytes: 0,
        leader_epoch: ottla_protocol::types::LeaderEpoch::UNKNOWN,
        magic: MAGIC_V2,
        crc: 0,
        attributes: Attributes::of(Compression::None),
        last_offset_delta: 0,
        base_timestamp: Timestamp::NONE,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: ottla_protocol::record::batch::NO_SEQUENCE,
        record_count: 0,
    };
    header.emptied().to_bytes().to_vec()
}
