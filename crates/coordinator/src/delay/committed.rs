//! The committed records of a Fetch response, as a `read_committed` consumer selects them.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::BatchView;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::visit::{StoredRecord, complete_batches, visit_records};
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::record::size_of_stored;

/// Maximum decompressed size of a batch in bytes, which is that of any topic.
const DECOMPRESSED_SIZE_MAX: usize = 128 << 20;

/// The error for a batch with a wrong checksum or malformed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the batch that ends at the offset {0} is corrupt")]
pub struct CorruptBatch(pub Offset);

/// The batches that were visited.
#[derive(Clone, Copy, Debug)]
pub(super) struct Visited {
    /// The first offset that was not visited.
    pub end: Offset,
    /// The leader epoch of the last one.
    pub leader_epoch: LeaderEpoch,
    /// The size of their records in memory, and of the aborted batches in the log.
    pub size: usize,
}

/// Calls `visit` for the committed records in `range`, until their size has reached `size_max`, which may
/// be inside a batch. Returns `None` if the response has no batch there.
pub(super) fn visit_committed(
    data: &PartitionData,
    range: Range<Offset>,
    size_max: usize,
    visit: &mut dyn FnMut(StoredRecord<'_>),
) -> Result<Option<Visited>, CorruptBatch> {
    let aborted = data.aborted_transactions.iter().flatten();
    let mut upcoming: BTreeSet<(i64, i64)> =
        aborted.map(|it| (it.first_offset, it.producer_id)).collect_set();
    let mut aborting = BTreeSet::new();
    let mut visited = None;
    let mut size = 0;
    for (header, batch) in complete_batches(data.records.as_deref().unwrap_or_default()) {
        if size >= size_max || header.base_offset().is_some_and(|first| first >= range.end) {
            break;
        }
        let corrupt = CorruptBatch(header.last_offset());
        let mut is_aborted = false;
        let mut leader_epoch = LeaderEpoch::UNKNOWN;
        if let AnyHeader::Current(header) = &header {
            BatchView::first_of(batch).ok().and_then(|view| view.verify_crc().ok()).ok_or(corrupt)?;
            while let Some((_, producer_id)) =
                upcoming.first().copied().filter(|it| it.0 <= header.last_offset().0)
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
        let before = size;
        let mut next = Offset::ZERO;
        let mut end = header.next_offset();
        if !is_aborted {
            let mut visit = |record: StoredRecord<'_>| {
                // As for a consumer, a record whose offset does not ascend is invisible.
                if (next..end).contains(&record.offset) {
                    next = record.offset.next();
                    if range.contains(&record.offset) && size >= size_max {
                        end = record.offset;
                    } else if range.contains(&record.offset) {
                        size += size_of_stored(&record);
                        visit(record);
                    }
                }
            };
            visit_records(&header, batch, DECOMPRESSED_SIZE_MAX, &mut visit).or(Err(corrupt))?;
        }
        if header.base_offset() >= Some(range.start) && header.next_offset() <= end.min(range.end) {
            size = size.max(before + batch.len());
        }
        visited = Some(Visited { end, leader_epoch, size });
    }
    Ok(visited)
}
