//! Batches and records of a log file or a metadata snapshot.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::record::BatchView;
use ottla_protocol::record::batch::{NO_SEQUENCE, increment_sequence};
use ottla_protocol::record::control::{ControlRecordType, EndTransactionMarker, TransactionResult};
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::reader::{HEADER_COUNT_MAX, ReadError, RecordReader, StoredRecord};
use ottla_protocol::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use super::items::{BatchItem, ControlItem, DumpItem, RecordItem};
use super::{DumpError, DumpOptions};
use crate::batch_scanner::{Access, CHUNK_SIZE, HeaderReader, ReadFault, read_batch};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile, OpenMode};

/// Maximum decompressed size of one batch in bytes.
const DECOMPRESSED_SIZE_MAX: usize = 1 << 30;

/// Dumps the batches of a file, and their records if `options` selects them.
pub(super) fn dump(
    disk: &dyn Disk,
    path: &Path,
    start: &DumpItem,
    options: &DumpOptions,
    visit: &mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
) -> Result<Vec<String>, DumpError> {
    let mut dump = Dump { problems: Vec::new(), last_offset: None, options, visit };
    if dump.emit(start).is_continue() {
        dump.batches(&Headers::open(disk, path)?)?;
    }
    Ok(dump.problems)
}

struct Dump<'a> {
    problems: Vec<String>,
    /// Offset of the last record.
    last_offset: Option<Offset>,
    options: &'a DumpOptions,
    visit: &'a mut dyn FnMut(&DumpItem) -> ControlFlow<()>,
}

impl Dump<'_> {
    fn emit(&mut self, item: &DumpItem) -> ControlFlow<()> {
        if self.options.verify_only { ControlFlow::Continue(()) } else { (self.visit)(item) }
    }

    fn batches(&mut self, file: &Headers) -> Result<(), DumpError> {
        let size = self.options.max_bytes.map_or(file.size, |max| file.size.min(max));
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut reader = HeaderReader::new(&file.file, size, Access::Wait, &mut buffer);

        let mut position = 0;
        while position < size {
            let header = match reader.at(position).map_err(ReadFault::into_storage)? {
                Ok(header) => header,
                Err(error) => {
                    // If `max_bytes` ends the dump early, the last batch is expected to be incomplete.
                    if size == file.size {
                        let rest = u64::from(size - position);
                        self.problems.push(format!("{rest} bytes at the end are not a batch: {error}"));
                        let item = DumpItem::TrailingBytes { size: rest, reason: error.to_string() };
                        let _ = self.emit(&item);
                    }
                    return Ok(());
                }
            };

            let bytes = read_batch(&file.file, position, header.size_bytes())?;
            if self.batch(position, &header, &bytes).is_break() {
                return Ok(());
            }
            position += header.size_bytes() as u32;
        }
        Ok(())
    }

    /// Emits one batch, and its records if the options select them. Invalid content is noted as a problem,
    /// and does not end the dump.
    fn batch(&mut self, position: u32, header: &AnyHeader, bytes: &[u8]) -> ControlFlow<()> {
        let item = batch_item(position, header, bytes);
        if !item.is_valid {
            self.problems.push(format!("the crc of the batch at position {position} does not match"));
        }

        self.emit(&DumpItem::Batch(Box::new(item)))?;
        if !self.options.records {
            return ControlFlow::Continue(());
        }

        self.records(header, bytes).unwrap_or_else(|error| {
            self.problems.push(format!("the records of the batch at position {position}: {error}"));
            ControlFlow::Continue(())
        })
    }

    fn records(&mut self, header: &AnyHeader, bytes: &[u8]) -> Result<ControlFlow<()>, ReadError> {
        let open = RecordReader::standalone(DECOMPRESSED_SIZE_MAX).open(bytes)?;
        for record in open.records() {
            let record = record?;
            let offset = record.offset;
            if let Some(last) = self.last_offset
                && offset != last.next()
            {
                self.problems.push(format!("offset {last} is followed by {offset}"));
            }
            self.last_offset = Some(offset);

            let count = record.headers.len();
            if count > HEADER_COUNT_MAX && !self.options.verify_only {
                self.problems
                    .push(format!("offset {offset} has {count} headers; {HEADER_COUNT_MAX} are shown"));
            }
            if self.emit(&DumpItem::Record(Box::new(record_item(header, &record)))).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

fn batch_item(position: u32, header: &AnyHeader, bytes: &[u8]) -> BatchItem {
    // Start with the fields that all formats have, and with the values for those that the legacy formats
    // lack.
    let item = BatchItem {
        position: u64::from(position),
        size: header.size_bytes(),
        base_offset: header.base_offset(),
        last_offset: header.last_offset(),
        count: None,
        base_sequence: NO_SEQUENCE,
        last_sequence: NO_SEQUENCE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        leader_epoch: LeaderEpoch::UNKNOWN,
        is_transactional: false,
        is_control: false,
        delete_horizon: None,
        timestamp_type: None,
        max_timestamp: header.max_timestamp(),
        magic: header.magic(),
        compression: None,
        crc: 0,
        is_valid: false,
    };

    match header {
        AnyHeader::Current(header) => BatchItem {
            count: Some(header.record_count),
            base_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            leader_epoch: header.leader_epoch,
            is_transactional: header.attributes.is_transactional(),
            is_control: header.attributes.is_control(),
            delete_horizon: header.delete_horizon(),
            timestamp_type: Some(header.attributes.timestamp_type()),
            compression: header.attributes.compression().ok(),
            crc: header.crc,
            is_valid: BatchView::first_of(bytes).is_ok_and(|batch| batch.verify_crc().is_ok()),
            ..item
        },
        AnyHeader::Legacy(header) => BatchItem {
            timestamp_type: header.timestamp_type(),
            compression: header.compression().ok(),
            crc: header.crc,
            is_valid: LegacyView::first_of(bytes).is_ok_and(|message| message.verify_crc().is_ok()),
            ..item
        },
    }
}

fn record_item(batch: &AnyHeader, record: &StoredRecord<'_>) -> RecordItem {
    let headers = record.headers.take(HEADER_COUNT_MAX);
    let mut item = RecordItem {
        offset: record.offset,
        timestamp_type: None,
        timestamp: record.timestamp,
        sequence: NO_SEQUENCE,
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: headers.map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec))).collect(),
        control: None,
    };

    match batch {
        AnyHeader::Legacy(batch) => item.timestamp_type = batch.timestamp_type(),
        AnyHeader::Current(batch) => {
            item.timestamp_type = Some(batch.attributes.timestamp_type());
            if batch.attributes.is_control() {
                item.control = Some(control_item(record.key, record.value));
            }
            if batch.base_sequence != NO_SEQUENCE {
                let offset_delta = record.offset.0.wrapping_sub(batch.base_offset.0) as i32;
                item.sequence = increment_sequence(batch.base_sequence, offset_delta);
            }
        }
    }
    item
}

fn control_item(key: Option<&[u8]>, value: Option<&[u8]>) -> ControlItem {
    if let Ok(Some(marker)) = EndTransactionMarker::from_record(key, value) {
        let kind = match marker.result {
            TransactionResult::Abort => "ABORT",
            TransactionResult::Commit => "COMMIT",
        };
        return ControlItem { kind, coordinator_epoch: Some(marker.coordinator_epoch) };
    }

    let kind = match ControlRecordType::from_key(key) {
        Ok(Some(ControlRecordType::LeaderChange)) => "LEADER_CHANGE",
        Ok(Some(ControlRecordType::SnapshotHeader)) => "SNAPSHOT_HEADER",
        Ok(Some(ControlRecordType::SnapshotFooter)) => "SNAPSHOT_FOOTER",
        Ok(Some(ControlRecordType::KraftVersion)) => "KRAFT_VERSION",
        Ok(Some(ControlRecordType::KraftVoters)) => "KRAFT_VOTERS",
        Ok(Some(ControlRecordType::ProducerReset)) => "PRODUCER_RESET",
        _ => "UNKNOWN",
    };
    ControlItem { kind, coordinator_epoch: None }
}

/// The headers of a log file's batches.
pub(super) struct Headers {
    file: Arc<dyn DiskFile>,
    size: u32,
}

impl Headers {
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<Self, StorageError> {
        let file = disk.open(path, OpenMode::ReadOnly)?;
        let size = file.len()?;
        let size = u32::try_from(size).map_err(|_| {
            StorageError::invalid_data(path, format!("{size} bytes exceed the maximum segment size"))
        })?;
        Ok(Self { file, size })
    }

    /// Reads the header at `position`. Returns `None` if no valid batch starts there.
    pub(super) fn at(&self, position: u32) -> Result<Option<AnyHeader>, StorageError> {
        if position >= self.size {
            return Ok(None);
        }
        let mut buffer = [0; 64];
        let mut reader = HeaderReader::new(&self.file, self.size, Access::Wait, &mut buffer);
        Ok(reader.at(position).map_err(ReadFault::into_storage)?.ok())
    }

    /// Returns a cursor over all headers.
    pub(super) const fn cursor(self) -> HeaderCursor {
        HeaderCursor { headers: self, position: 0 }
    }
}

/// A cursor over the batch headers of a log file.
pub(super) struct HeaderCursor {
    headers: Headers,
    position: u32,
}

impl HeaderCursor {
    pub(super) fn next(&mut self) -> Result<Option<AnyHeader>, StorageError> {
        let header = self.headers.at(self.position)?;
        if let Some(header) = &header {
            self.position += header.size_bytes() as u32;
        }
        Ok(header)
    }
}
