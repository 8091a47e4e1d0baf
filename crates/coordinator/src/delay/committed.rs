//! The committed records of a Fetch response, as a `read_committed` consumer selects them.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::queue_headers::{DELAYED_BATCH_SIZE_MAX, is_releasable};
use ottla_protocol::record::reader::{ReadError, RecordReader, StoredRecord, complete_batches};
use ottla_protocol::record::{BatchView, Compression};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::record::size_of_stored;

/// Number of decompressed bytes after which no further batch of a response is read.
const WORK_SIZE_MAX: usize = 8 << 20;

/// The error for a batch that stops its partition. Each variant has the batch's last offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreadableBatch {
    /// It has a wrong checksum or malformed records.
    #[error("the batch that ends at the offset {0} is corrupt")]
    Corrupt(Offset),
    /// It exceeds a reader whose bound is below [`DELAYED_BATCH_SIZE_MAX`]. It must not count as stranded,
    /// because a leader with more memory would take its records for released.
    #[error("this node needs more memory to decompress the batch that ends at the offset {0}")]
    NoMemory(Offset),
}

/// The *stranded* records of a partition: they or their batches are too large to be released. They stay in
/// the log until a command deletes them, and the other records are released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranded {
    /// The offset of the first.
    pub first: Offset,
    /// The offset after the last.
    pub end: Offset,
    /// Number of stranded offsets between those.
    pub count: u64,
}

impl Stranded {
    fn of(first: Offset, end: Offset) -> Self {
        Self { first, end, count: end.0.abs_diff(first.0) }
    }

    /// Adds these records to `total`, which has only earlier ones.
    pub(super) fn add_to(self, total: &mut Option<Self>) {
        let total = total.get_or_insert(Self { count: 0, ..self });
        total.end = self.end;
        total.count += self.count;
    }
}

/// The result of [`visit_committed`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Visited {
    /// The offset at which the next read continues: the end of the last batch read, or the first record that
    /// was left out because of `size_max`. It is beyond the end of a range that ends inside a batch.
    pub end: Offset,
    /// The leader epoch of the last visited batch.
    pub leader_epoch: LeaderEpoch,
    /// The size of the visited records in memory, in bytes. A whole batch counts at least with its size in
    /// the log, so that aborted batches count too.
    pub size: usize,
    /// The stranded records before `end`, for which `visit` was not called.
    pub stranded: Option<Stranded>,
    /// The codec of the last compressed batch.
    pub codec: Option<Compression>,
}

/// Calls `visit` for the committed records in `range`, until their size has reached `size_max`, which may
/// be inside a batch. It stops early if `reader` is busy, or has decompressed much. Returns `None` if it has
/// read no batch.
///
/// The scan of a delay topic passes the size of a block as `size_max`, which bounds the memory for the
/// records of one read. Control batches have no records to visit.
pub(super) fn visit_committed(
    data: &PartitionData,
    reader: &RecordReader,
    range: Range<Offset>,
    size_max: usize,
    visit: &mut dyn FnMut(StoredRecord<'_>),
) -> Result<Option<Visited>, UnreadableBatch> {
    assert!(reader.size_max() <= DELAYED_BATCH_SIZE_MAX, "all leaders must strand the same batches");

    // The aborted transactions that have not begun yet, as pairs of a first offset and a producer id, and the
    // producers whose open transaction is aborted.
    let aborted = data.aborted_transactions.iter().flatten();
    let mut upcoming: BTreeSet<(i64, i64)> =
        aborted.map(|transaction| (transaction.first_offset, transaction.producer_id)).collect_set();
    let mut aborting = BTreeSet::new();

    let mut visited = None::<Visited>;
    let mut stranded = None;
    let mut work_size = 0;
    let mut size = 0;
    for (header, batch) in complete_batches(data.records.as_deref().unwrap_or_default()) {
        let has_read_enough = size >= size_max || work_size >= WORK_SIZE_MAX;
        if has_read_enough || header.base_offset().is_some_and(|first| first >= range.end) {
            break;
        }

        let corrupt = UnreadableBatch::Corrupt(header.last_offset());
        let mut is_aborted = false;
        let mut leader_epoch = LeaderEpoch::UNKNOWN;
        if let AnyHeader::Current(header) = &header {
            BatchView::first_of(batch).ok().and_then(|view| view.verify_crc().ok()).ok_or(corrupt)?;

            while let Some(&(first_offset, producer_id)) = upcoming.first()
                && first_offset <= header.last_offset().0
            {
                upcoming.pop_first();
                aborting.insert(producer_id);
            }

            // A producer's next marker is the one that aborts its open transaction.
            if header.attributes.is_control() {
                aborting.remove(&header.producer_id.0);
            }
            is_aborted = header.attributes.is_transactional() && aborting.contains(&header.producer_id.0);
            leader_epoch = header.leader_epoch;
        }

        if header.last_offset() < range.start {
            continue;
        }

        // `next` is the lowest offset that the next record may have. `end` moves back to the first record
        // that is not visited, if the size reaches its limit inside the batch.
        let size_before = size;
        let mut next = Offset::ZERO;
        let mut end = header.next_offset();
        if !is_aborted {
            let mut visit = |record: StoredRecord<'_>| {
                // As for a consumer, a record whose offset does not ascend is invisible.
                if !(next..end).contains(&record.offset) {
                    return;
                }
                next = record.offset.next();
                if !range.contains(&record.offset) {
                    return;
                }

                if size >= size_max {
                    end = record.offset;
                } else if is_releasable(record.key, record.value, record.headers) {
                    size += size_of_stored(&record);
                    visit(record);
                } else {
                    Stranded::of(record.offset, next).add_to(&mut stranded);
                }
            };

            match reader.visit(batch, &mut visit) {
                Ok(decompressed_size) => work_size += decompressed_size,
                Err(ReadError::Busy) => break,

                // No leader can read this batch, so all its records are stranded. A compressed legacy set
                // does not show its first offset, and counts from the end of the batch before it.
                Err(ReadError::TooLarge { size_max: DELAYED_BATCH_SIZE_MAX, .. }) => {
                    let unread = visited.map_or(range.start, |visited| visited.end);
                    let first = header.base_offset().map_or(unread, |first| first.max(unread));
                    Stranded::of(first, end).add_to(&mut stranded);
                    work_size += DELAYED_BATCH_SIZE_MAX;
                }
                Err(ReadError::TooLarge { .. }) => {
                    return Err(UnreadableBatch::NoMemory(header.last_offset()));
                }
                Err(_) => return Err(corrupt),
            }
        }

        // A whole batch takes at least its bytes in the log, even if it is aborted or has only a marker.
        if header.base_offset() >= Some(range.start) && header.next_offset() <= end.min(range.end) {
            size = size.max(size_before + batch.len());
        }

        let codec = header.codec().or(visited.and_then(|visited| visited.codec));
        visited = Some(Visited { end, leader_epoch, size, stranded, codec });
    }
    Ok(visited)
}
