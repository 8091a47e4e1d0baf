//! The topic as a table reads it: its positions, their check against the log, and its committed batches.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::BatchView;
use ottla_protocol::record::legacy::AnyHeader;
use ottla_protocol::record::reader::complete_batches;
use ottla_protocol::types::{LeaderEpoch, Offset};

use crate::checkpoint::Position;
use crate::host::{Host, PartitionFetch};

/// The progress in each partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Source {
    cursors: Vec<Cursor>,
    /// Number of fetches. It decides which partition is first, and so is served even if others fill the
    /// response.
    fetch_count: usize,
    /// `true` if a log was found truncated at these positions before, or the cluster has gone back to a
    /// backup from before them. Then only the same batch before a position verifies it, because compaction or
    /// retention may since have removed the other one.
    pub was_truncated: bool,
}

#[derive(Clone, Copy, Debug)]
struct Cursor {
    position: Position,
    /// `true` if the log has had the batch before the position since the last load or error.
    is_verified: bool,
    /// The break that the last comparison with the log has found.
    found_break: Option<Break>,
    /// `false` if the leader does not know the position's epoch, so that only a batch can be compared.
    sends_epoch: bool,
}

/// The reason why a partition's log does not continue at its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Break {
    /// The log starts at this later offset.
    Gap(Offset),
    /// The log has lost or replaced records below the position.
    ///
    /// The first of them is unknown. The leader reports where an epoch ends, but a log that went back to a
    /// backup can have other records within the same epoch.
    Truncated,
}

/// A batch that ends at or after a partition's position.
pub(crate) struct Batch<'a> {
    pub header: AnyHeader,
    pub bytes: &'a [u8],
    /// `false` for a marker, and for a batch of an aborted transaction.
    pub has_rows: bool,
}

impl Source {
    pub fn new(positions: &[Position], was_truncated: bool) -> Self {
        let cursors = positions.iter().map(|&position| Cursor::unverified(position));
        Self { cursors: cursors.collect(), fetch_count: 0, was_truncated }
    }

    pub fn positions(&self) -> impl Iterator<Item = Position> {
        self.cursors.iter().map(|cursor| cursor.position)
    }

    pub fn position(&self, partition: usize) -> Position {
        self.cursors[partition].position
    }

    /// Returns the number of the topic's partitions whose log has yet to be compared with their position.
    pub fn uncompared_count(&self, partition_count: usize) -> usize {
        let cursors = self.cursors.iter().take(partition_count);
        cursors.filter(|cursor| cursor.needs_verification() && cursor.found_break.is_none()).count()
    }

    /// Returns `true` if every log was found to continue at its position.
    pub fn is_verified(&self) -> bool {
        self.cursors.iter().all(|cursor| !cursor.needs_verification() && cursor.found_break.is_none())
    }

    /// Returns the partitions whose log does not continue at their position.
    pub fn breaks(&self) -> Vec<(usize, Break)> {
        let cursors = self.cursors.iter().enumerate();
        cursors.filter_map(|(partition, cursor)| Some((partition, cursor.found_break?))).collect()
    }

    /// Moves a partition past a record or a batch that was read.
    pub fn advance(&mut self, partition: usize, next: Position) {
        assert!(next.offset > self.position(partition).offset, "a record must become one row");
        self.cursors[partition] = Cursor::verified(next);
    }

    /// Moves a partition to any offset, because the operator has decided so.
    pub fn jump(&mut self, partition: usize, offset: Offset) {
        self.cursors[partition] = Cursor::verified(Position::at(offset));
    }

    /// Returns `true` if records were read from a partition that a topic with `partition_count` lacks.
    pub fn has_lost_partitions(&self, partition_count: usize) -> bool {
        self.cursors.iter().skip(partition_count).any(|cursor| cursor.position.offset > Offset::ZERO)
    }

    /// Forgets the partitions that the topic lacks.
    pub fn truncate(&mut self, partition_count: usize) {
        self.cursors.truncate(partition_count);
    }

    /// Returns the fetch of a topic that has `partition_count` partitions.
    pub fn next_fetch(&mut self, partition_count: usize) -> Vec<PartitionFetch> {
        // The positions of lost partitions stay until the operator has decided about them.
        if !self.has_lost_partitions(partition_count) {
            self.cursors.resize(partition_count, Cursor::verified(Position::START));
        }

        let cursors = self.cursors.iter().take(partition_count);
        let mut fetches: Vec<_> =
            cursors.zip(0..).map(|(cursor, partition)| cursor.fetch(partition)).collect();

        self.fetch_count += 1;
        let first = self.fetch_count % fetches.len().max(1);
        fetches.rotate_left(first);
        fetches
    }

    /// Compares a partition's response with its position. If there are no [`Self::breaks`], its batches can
    /// be read.
    ///
    /// Errors: the partition is unavailable.
    pub async fn check(&mut self, data: &PartitionData, host: &dyn Host) -> anyhow::Result<()> {
        let cursor = usize::try_from(data.partition_index).ok().and_then(|index| self.cursors.get_mut(index));
        let cursor = cursor.context("a fetch has returned another partition")?;

        // A response may have no room for the batch that would refute an earlier result.
        let found = cursor.compare(data, self.was_truncated, host).await?;
        if found.is_some() || !cursor.needs_verification() {
            cursor.found_break = found;
        }
        Ok(())
    }
}

impl Cursor {
    const fn unverified(position: Position) -> Self {
        Self { position, is_verified: false, found_break: None, sends_epoch: true }
    }

    const fn verified(position: Position) -> Self {
        Self { position, is_verified: true, found_break: None, sends_epoch: true }
    }

    /// Returns the break that a partition's response shows at the position. `None` means that it shows none,
    /// which confirms the position only if the cursor no longer needs verification.
    ///
    /// Errors: the partition is unavailable.
    async fn compare(
        &mut self,
        data: &PartitionData,
        was_truncated: bool,
        host: &dyn Host,
    ) -> anyhow::Result<Option<Break>> {
        let index = data.partition_index;
        let error = ErrorCode::from(data.error_code);
        if error == ErrorCode::OFFSET_OUT_OF_RANGE {
            let offsets = host.offsets(vec![index]).await?;
            let log = offsets.first().context("the partition has no offsets")?;

            // The two responses may be from different leaders. For example, an isolated former leader has
            // deleted the records, and its successor has not. So a loss needs another fetch to confirm it.
            if log.start < self.position.offset && !self.is_out_of_range(index, host).await? {
                bail!("the leaders of partition {index} disagree about its offsets");
            }
            return self.explain_out_of_range(log.start, was_truncated);
        }
        if error.is_error() {
            // The leader may come back from a backup.
            self.is_verified = false;
            self.sends_epoch = true;
            bail!("cannot read partition {index}: {}", error.name());
        }

        // A new replica never learns an epoch whose batches compaction has all removed. It then reports that
        // an earlier epoch lasts up to the position or beyond. The batch before the position tells whether
        // the log really has other records there.
        let diverging_offset = data.diverging_epoch.end_offset;
        if diverging_offset >= self.position.offset.0 {
            self.is_verified = false;
            self.sends_epoch = false;
            return Ok(None);
        }

        // If an earlier epoch ends below the position, the log has lost records that were read. Without a
        // divergence, the offset is -1.
        if diverging_offset >= 0 {
            return Ok(Some(Break::Truncated));
        }
        Ok(self.verify(data, was_truncated))
    }

    fn needs_verification(self) -> bool {
        !self.is_verified && self.position.has_evidence()
    }

    /// Returns the fetch that verifies the position, or that reads on from it.
    fn fetch(self, partition: i32) -> PartitionFetch {
        let Position { offset, leader_epoch, .. } = self.position;
        let offset = if self.needs_verification() { Offset(offset.0 - 1) } else { offset };
        let last_fetched_epoch = if self.sends_epoch { leader_epoch } else { LeaderEpoch::UNKNOWN };
        PartitionFetch { partition, offset, last_fetched_epoch }
    }

    /// Repeats the fetch of one partition, and returns `true` if its offset is out of range.
    async fn is_out_of_range(self, partition: i32, host: &dyn Host) -> anyhow::Result<bool> {
        let responses = host.fetch(vec![self.fetch(partition)], 1).await?;
        Ok(responses.iter().any(|data| ErrorCode::from(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE))
    }

    fn explain_out_of_range(
        &mut self,
        log_start: Offset,
        was_truncated: bool,
    ) -> anyhow::Result<Option<Break>> {
        let offset = self.position.offset;
        if log_start > offset {
            return Ok(Some(Break::Gap(log_start)));
        }
        if log_start < offset || (was_truncated && self.needs_verification()) {
            return Ok(Some(Break::Truncated));
        }

        // Retention has deleted exactly the records that the table has, so nothing is left to compare.
        if !self.position.has_evidence() {
            bail!("the offset {offset} was out of range, although the log starts there");
        }
        self.position = Position::at(offset);
        Ok(None)
    }

    /// Compares the batch before the position with the one that was read, if the response has it.
    fn verify(&mut self, data: &PartitionData, was_truncated: bool) -> Option<Break> {
        if !self.needs_verification() {
            return None;
        }
        if was_truncated && data.high_watermark < self.position.offset.0 {
            return Some(Break::Truncated);
        }
        let (header, _) = complete_batches(data.records.as_deref()?).next()?;

        // Compaction may have removed the whole batch.
        let mut is_same_batch = false;
        let last_read = Offset(self.position.offset.0 - 1);
        if header.base_offset().is_some_and(|base| base <= last_read) && header.last_offset() >= last_read {
            let known = self.position;
            let found = position_within(&header, known.offset);

            if known.leader_epoch != LeaderEpoch::UNKNOWN && known.leader_epoch != found.leader_epoch {
                return Some(Break::Truncated);
            }
            if known.max_timestamp.zip(found.max_timestamp).is_some_and(|(known, found)| known != found) {
                return Some(Break::Truncated);
            }
            is_same_batch = known.max_timestamp.is_some() && found.max_timestamp.is_some();
        }
        if was_truncated && !is_same_batch {
            return Some(Break::Truncated);
        }

        self.is_verified = true;
        None
    }
}

/// Returns the position at `offset`, whose preceding offset is in the batch of `header`.
pub(crate) fn position_within(header: &AnyHeader, offset: Offset) -> Position {
    let AnyHeader::Current(header) = header else { return Position::at(offset) };

    // Compaction changes the maximum timestamp, and replicas compact at different times.
    let is_complete = i64::from(header.record_count) == i64::from(header.last_offset_delta) + 1;
    Position {
        offset,
        leader_epoch: header.leader_epoch,
        max_timestamp: is_complete.then_some(header.max_timestamp),
    }
}

/// Returns the batches of a response that end at or after `from`. Source: Kafka `CompletedFetch`.
///
/// Errors: a checksum is wrong. The broker may repair the batch, so it must not be skipped.
pub(crate) fn batches(data: &PartitionData, from: Offset) -> anyhow::Result<Vec<Batch<'_>>> {
    let mut upcoming = BTreeSet::new();
    upcoming.extend(
        data.aborted_transactions.iter().flatten().map(|aborted| (aborted.first_offset, aborted.producer_id)),
    );
    let mut aborting = BTreeSet::new();

    let mut batches = Vec::new();
    for (header, bytes) in complete_batches(data.records.as_deref().unwrap_or_default()) {
        let mut has_rows = true;
        if let AnyHeader::Current(header) = &header {
            if BatchView::first_of(bytes)?.verify_crc().is_err() {
                bail!(
                    "the batch at offset {} of partition {} is corrupt",
                    header.base_offset,
                    data.partition_index
                );
            }

            while let Some(&(first_offset, producer_id)) = upcoming.first()
                && first_offset <= header.last_offset().0
            {
                upcoming.pop_first();
                aborting.insert(producer_id);
            }

            // A producer's next marker is the one that aborts its open transaction.
            if header.attributes.is_control() {
                aborting.remove(&header.producer_id.0);
                has_rows = false;
            } else if header.attributes.is_transactional() {
                has_rows = !aborting.contains(&header.producer_id.0);
            }
        }

        if header.last_offset() >= from {
            batches.push(Batch { header, bytes, has_rows });
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bytes::Bytes;
    use futures_util::FutureExt;
    use futures_util::future::{LocalBoxFuture, ready};
    use ottla_protocol::time::Now;

    use super::*;
    use crate::host::{CatalogRequest, CatalogResponse, Decoded, EncodedValue, Reply};

    #[test]
    fn each_partition_is_fetched_first_in_turn() {
        let mut source = Source::default();
        let first = [(); 4].map(|()| source.next_fetch(3)[0].partition);
        assert_eq!(first, [1, 2, 0, 1]);
    }

    /// A host with only the leader of one partition, whose log starts at 0.
    struct Leader {
        log_end: Offset,
    }

    fn response(error: ErrorCode) -> PartitionData {
        PartitionData { error_code: error.0, ..Default::default() }
    }

    impl Host for Leader {
        fn fetch(&self, partitions: Vec<PartitionFetch>, _: usize) -> Reply<'_, Vec<PartitionData>> {
            let is_in_range = partitions[0].offset <= self.log_end;
            let error = if is_in_range { ErrorCode::NONE } else { ErrorCode::OFFSET_OUT_OF_RANGE };
            Box::pin(ready(Ok(vec![response(error)])))
        }

        fn offsets(&self, _: Vec<i32>) -> Reply<'_, Vec<Range<Offset>>> {
            let log = Offset::ZERO..self.log_end;
            Box::pin(ready(Ok(vec![log])))
        }

        fn now(&self) -> Now {
            unreachable!()
        }

        fn random(&self) -> u128 {
            unreachable!()
        }

        fn decode<'a>(&'a self, _: &'a [EncodedValue<'a>], _: usize) -> Reply<'a, Vec<Decoded>> {
            unreachable!()
        }

        fn admit_large_batches(&self) -> LocalBoxFuture<'_, ()> {
            unreachable!()
        }

        fn get<'a>(&'a self, _: &'a str, _: usize) -> Reply<'a, Option<Bytes>> {
            unreachable!()
        }

        fn exists<'a>(&'a self, _: &'a str) -> Reply<'a, bool> {
            unreachable!()
        }

        fn put<'a>(&'a self, _: &'a str, _: Bytes) -> Reply<'a, ()> {
            unreachable!()
        }

        fn create<'a>(&'a self, _: &'a str, _: Bytes) -> Reply<'a, bool> {
            unreachable!()
        }

        fn list<'a>(&'a self, _: &'a str) -> Reply<'a, Vec<String>> {
            unreachable!()
        }

        fn delete(&self, _: Vec<String>) -> Reply<'_, ()> {
            unreachable!()
        }

        fn call_catalog(&self, _: CatalogRequest) -> Reply<'_, CatalogResponse> {
            unreachable!()
        }
    }

    /// The first response may be from an isolated former leader, which has deleted the records.
    #[test]
    fn offset_out_of_range_is_a_truncation_only_if_another_fetch_confirms_it() {
        let compare = |log_end| {
            let mut cursor = Cursor::verified(Position::at(Offset(5)));
            let first = response(ErrorCode::OFFSET_OUT_OF_RANGE);
            let leader = Leader { log_end };
            let found = cursor.compare(&first, false, &leader).now_or_never().unwrap();
            found.map_err(|error| error.to_string())
        };

        assert_eq!(compare(Offset(3)), Ok(Some(Break::Truncated)));
        let disagreement = "the leaders of partition 0 disagree about its offsets";
        assert_eq!(compare(Offset(10)), Err(disagreement.to_owned()));
    }
}
