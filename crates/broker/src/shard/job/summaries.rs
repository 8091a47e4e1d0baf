//! The keys and expiry times of the records that a share partition delivers next
//! (docs/design/groups.md#queue-features).

use ottla_coordinator::share_partition::RecordSummary;
use ottla_protocol::budget::Reservation;
use ottla_protocol::key_hash::fingerprint;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::queue_headers::{self, EXPIRES_AT};
use ottla_protocol::record::reader::{RecordReader, StoredRecord, complete_batches};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;
use ottla_storage::log::AbortedTransaction;

use super::dead_letters::SourceRead;
use super::load::LoadRead;
use super::remote::PermittedRead;
use super::validation::UNRESERVED_BYTES_MAX;
use crate::message::JobQueue;

/// Number of decompressed bytes after which a job reads no further batch.
const WORK_SIZE_MAX: usize = 32 << 20;

/// A job that reads and decompresses records.
#[derive(Debug)]
pub struct SummaryJob {
    /// Identifies the job among those of its shard.
    pub(crate) number: u64,
    /// The first offset to summarize.
    pub(crate) from: Offset,
    /// Maximum number of summaries.
    pub(crate) count_max: usize,
    pub(crate) read: SourceRead,
    /// The aborted transactions of a local read, or `None` if the group reads uncommitted records.
    pub(crate) aborted: Option<Vec<AbortedTransaction>>,
    /// Memory for a large batch, and the size in bytes that it may decompress to.
    pub(crate) reservation: Option<(Reservation, usize)>,
}

/// The result of a [`SummaryJob`].
#[derive(Debug)]
pub struct Summarized {
    /// Identifies the job among those of its shard.
    pub(crate) number: u64,
    /// The offsets that `records` cover. It is empty if only an index was read.
    pub(crate) range: std::ops::Range<Offset>,
    pub(crate) records: Vec<RecordSummary>,
    /// `true` if the records of aborted transactions are left out.
    pub(crate) is_committed: bool,
    /// The job stopped at a batch that needs a reservation.
    pub(crate) is_next_large: bool,
    /// The description of the error, if the read has failed.
    pub(crate) error: Option<String>,
}

impl SummaryJob {
    pub(super) fn queue(&self) -> JobQueue<'_> {
        self.read.queue()
    }

    /// Reads the records, and summarizes them. Blocks on I/O.
    pub(super) fn run(self) -> Summarized {
        let Self { number, from, count_max, read, mut aborted, reservation } = self;
        let is_committed = aborted.is_some();
        let mut done = Summarized {
            number,
            range: from..from,
            records: Vec::new(),
            is_committed,
            is_next_large: false,
            error: None,
        };

        // A remote read only locates the records, which are then read like local ones. It also returns the
        // aborted transactions in its range.
        let read = match read {
            SourceRead::Local(read) => Ok(Some(read)),
            SourceRead::Remote(PermittedRead { read, _permit }) => {
                read.run().map_err(|error| error.to_string()).map(|(records, ..)| {
                    if aborted.is_some() {
                        aborted = Some(records.aborted);
                    }
                    let region = records.region?;
                    Some(LoadRead::Records {
                        file: region.file,
                        position: region.position,
                        size: region.size,
                    })
                })
            }
        };

        let decompressed_max = reservation.as_ref().map(|(_, size_max)| *size_max);
        match read.and_then(|read| read.map(LoadRead::run).transpose().map_err(|error| error.to_string())) {
            Ok(Some(Some(bytes))) => {
                done.add(&bytes, &aborted.unwrap_or_default(), count_max, decompressed_max)
            }
            // Only the index was read, so the range stays empty and the lookup is repeated.
            Ok(Some(None)) => {}
            // Remote storage has no record at this offset.
            Ok(None) => done.range.end = from.next(),
            Err(error) => done.error = Some(error),
        }
        done
    }
}

impl Summarized {
    /// Summarizes the batches in `bytes`, and extends `range` over them. `decompressed_max` is set if memory
    /// is reserved.
    fn add(
        &mut self,
        bytes: &[u8],
        aborted: &[AbortedTransaction],
        count_max: usize,
        decompressed_max: Option<usize>,
    ) {
        let reader = RecordReader::standalone(decompressed_max.unwrap_or(UNRESERVED_BYTES_MAX));
        let mut work_size = 0;
        for (header, batch) in complete_batches(bytes) {
            let from = self.range.end;
            let before = self.records.len();

            // One summary more than `count_max` is collected, because its offset is the end of the range.
            let mut add = |summary: RecordSummary| {
                // Offsets that do not ascend, which a producer can cause, get no summary of their own.
                let is_next = self.records.last().is_none_or(|last| last.offset < summary.offset);
                if is_next
                    && (from..header.next_offset()).contains(&summary.offset)
                    && self.records.len() <= count_max
                {
                    self.records.push(summary);
                }
            };
            let visited = if is_aborted(&header, aborted) {
                Ok(0)
            } else {
                reader.visit(batch, &mut |record| add(summary_of(&record)))
            };
            work_size += visited.unwrap_or(reader.size_max());

            // A batch that cannot be read may only be too large for a job without a reservation, so the
            // caller tries again with one.
            if visited.is_err() {
                self.records.truncate(before);
                if decompressed_max.is_none() {
                    self.is_next_large = true;
                    return;
                }

                // The batch cannot be read even so. Its offsets get summaries without a key or an expiry, so
                // that the members receive the batch and report the error. Without summaries, its records
                // would be skipped.
                let first = header.base_offset().map_or(from, |first| first.max(from));
                let offsets = (first.0..header.next_offset().0).take(count_max + 1 - before).map(Offset);
                self.records.extend(offsets.map(|offset| RecordSummary {
                    offset,
                    key: 0,
                    expires_at: NEVER,
                }));
            }

            self.range.end = header.next_offset().max(from);
            if self.records.len() > count_max {
                self.range.end = self.records.pop().map_or(self.range.end, |next| next.offset);
                return;
            }

            if work_size >= WORK_SIZE_MAX && !self.range.is_empty() {
                return;
            }
        }
    }
}

/// The expiry time of a record that does not expire.
const NEVER: Timestamp = Timestamp(i64::MAX);

/// Returns the summary of a record. A malformed expiry time counts as none, because no record may be dropped
/// by mistake. The key 0 stands for a record without a key.
fn summary_of(record: &StoredRecord<'_>) -> RecordSummary {
    let expires_at =
        queue_headers::number(record.headers, EXPIRES_AT).ok().flatten().map_or(NEVER, Timestamp);
    RecordSummary {
        offset: record.offset,
        key: record.key.map_or(0, |key| fingerprint(key).max(1)),
        expires_at,
    }
}

/// Returns `true` if the batch has records of one of the `aborted` transactions.
pub(crate) fn is_aborted(header: &AnyHeader, aborted: &[AbortedTransaction]) -> bool {
    let AnyHeader::Current(header) = header else { return false };
    let contains = |transaction: &AbortedTransaction| {
        transaction.producer_id == header.producer_id
            && (transaction.first_offset..=transaction.last_offset).contains(&header.base_offset)
    };
    header.attributes.is_transactional() && !header.attributes.is_control() && aborted.iter().any(contains)
}
