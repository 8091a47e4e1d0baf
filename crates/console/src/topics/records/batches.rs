//! The batches of one partition in a fetch response, in any message format. Their bytes are untrusted.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use ottla_protocol::messages::fetch_response::AbortedTransaction;
use ottla_protocol::record::control::ControlRecordType;
use ottla_protocol::record::legacy::{AnyHeader, LegacyView};
use ottla_protocol::record::reader::{OpenBatch, ReadError};
use ottla_protocol::record::{BatchError, BatchView, Compression, TimestampType};

use super::budget::Budget;
use super::record::{BatchInfo, Entry};
use crate::memory::record_reader;

/// Maximum size of a decompressed batch. A larger one is skipped and reported.
pub(super) const DECOMPRESSED_SIZE_MAX: usize = 32 << 20;
/// Time between two attempts to reserve the memory for a batch.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// One complete batch.
pub(super) struct Batch<'a> {
    bytes: &'a [u8],
    header: AnyHeader,
    /// `true` if the fetch response lists the batch's transaction as aborted.
    pub is_aborted: bool,
}

/// Returns the complete batches in `bytes`, without decompressing them. A broker may truncate the last one.
///
/// Errors: the first header is invalid.
/// Source: Kafka `CompletedFetch.nextFetchedRecord`.
pub(super) fn split<'a>(
    mut bytes: &'a [u8],
    aborted: &[AbortedTransaction],
) -> Result<Vec<Batch<'a>>, BatchError> {
    // The aborted transactions that have not begun yet, with the earliest one last.
    let mut pending: Vec<_> = aborted.iter().collect();
    pending.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));

    // The producers whose aborted transaction is open at the current batch.
    let mut aborted_producers = BTreeSet::new();
    let mut batches = Vec::new();
    loop {
        // After the first batch, an invalid header only ends the list. The next fetch starts at that batch,
        // and then reports the error.
        let header = match AnyHeader::parse(bytes) {
            Ok(header) => header,
            Err(error) if batches.is_empty() && !matches!(error, BatchError::Incomplete { .. }) => {
                return Err(error);
            }
            Err(_) => return Ok(batches),
        };
        let Some((whole, rest)) = bytes.split_at_checked(header.size_bytes()) else { return Ok(batches) };
        bytes = rest;

        while let Some(begun) = pending.pop_if(|next| next.first_offset <= header.last_offset().0) {
            aborted_producers.insert(begun.producer_id);
        }

        let mut batch = Batch { bytes: whole, header, is_aborted: false };
        if let AnyHeader::Current(header) = header {
            // Any marker ends the producer's transaction.
            if header.attributes.is_control() {
                aborted_producers.remove(&header.producer_id.0);
            }
            batch.is_aborted =
                header.attributes.is_transactional() && aborted_producers.contains(&header.producer_id.0);
        }

        batches.push(batch);
    }
}

impl Batch<'_> {
    /// Returns the first offset, or `None` for a compressed legacy set, whose header lacks it.
    pub fn base_offset(&self) -> Option<i64> {
        self.header.base_offset().map(|offset| offset.0)
    }

    pub fn next_offset(&self) -> i64 {
        self.header.next_offset().0
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub fn max_timestamp(&self) -> i64 {
        self.header.max_timestamp().0
    }

    pub fn is_control(&self) -> bool {
        matches!(self.header, AnyHeader::Current(header) if header.attributes.is_control())
    }

    /// Decompresses the batch, and passes its records to `select` in the order of their offsets. Returns the
    /// result of `select`, and the number of bytes that decompression has added. It blocks while the memory
    /// is in use, and returns `None` if `budget` is exhausted first.
    ///
    /// Errors: the batch is corrupt, or exceeds [`DECOMPRESSED_SIZE_MAX`].
    pub fn read<T>(
        &self,
        budget: &Budget,
        select: impl FnOnce(&mut dyn Iterator<Item = Entry<'_>>, BatchInfo) -> T,
    ) -> Result<Option<(T, usize)>, Box<dyn Error>> {
        // The reader bounds only what it decompresses, but `select` copies from any batch.
        if self.size() > DECOMPRESSED_SIZE_MAX {
            return Err(
                format!("the batch exceeds {DECOMPRESSED_SIZE_MAX} bytes; use `ottla consume`").into()
            );
        }

        let has_headers = matches!(self.header, AnyHeader::Current(_));
        match self.header {
            AnyHeader::Current(_) => BatchView::first_of(self.bytes)?.verify_crc()?,
            AnyHeader::Legacy(_) => LegacyView::first_of(self.bytes)?.verify_crc()?,
        }

        // The memory for decompression is shared with other scans, so wait until they release enough of it.
        let open = loop {
            match record_reader(DECOMPRESSED_SIZE_MAX).open(self.bytes) {
                Err(ReadError::Busy) if budget.exhausted().is_some() => return Ok(None),
                Err(ReadError::Busy) => std::thread::sleep(RETRY_INTERVAL),
                opened => break opened?,
            }
        };

        // `select` gets plain records. The first invalid one ends them, and its error replaces the result.
        let mut fault = None;
        let mut entries = open.records().map_while(|record| {
            let record = record.map_err(|error| fault = Some(error)).ok()?;
            Some(Entry {
                offset: record.offset.0,
                timestamp: record.timestamp.0,
                key: record.key,
                value: record.value,
                headers: has_headers.then_some(record.headers),
            })
        });
        let selected = select(&mut entries, self.info(&open)?);
        drop(entries);

        match fault {
            Some(fault) => Err(fault.into()),
            None => Ok(Some((selected, open.decompressed_size().saturating_sub(self.size())))),
        }
    }

    fn info(&self, open: &OpenBatch<'_>) -> Result<BatchInfo, Box<dyn Error>> {
        let control_type = || {
            let record = open.records().next()?.ok()?;
            ControlRecordType::from_key(record.key).ok()?
        };

        Ok(match self.header {
            AnyHeader::Current(header) => BatchInfo {
                timestamp_type: Some(header.attributes.timestamp_type().name()),
                compression: header.attributes.compression()?.name(),
                producer_id: header.has_producer_id().then_some(header.producer_id.0),
                is_transactional: header.attributes.is_transactional(),
                marker: self.is_control().then(|| match control_type() {
                    Some(ControlRecordType::Commit) => "commit",
                    Some(ControlRecordType::Abort) => "abort",
                    Some(ControlRecordType::ProducerReset) => "promotion",
                    _ => "control",
                }),
            },
            AnyHeader::Legacy(header) => BatchInfo {
                timestamp_type: header.timestamp_type().map(TimestampType::name),
                compression: header.compression().map(Compression::name)?,
                producer_id: None,
                is_transactional: false,
                marker: None,
            },
        })
    }
}
