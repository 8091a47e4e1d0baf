//! The state of an assigned partition: its consumed position and its fetch position, which runs ahead.

use std::collections::VecDeque;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::record::BatchHeader;
use ottla_protocol::types::{Offset, TopicPartition};

use super::StartOffset;
use super::chunk::{BatchFault, Chunk, ReadOptions};
use super::options::ConsumerOptions;
use crate::admin::IsolationLevel;
use crate::error::ApiError;
use crate::record::ConsumerRecord;

/// The fetch position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The offset must be resolved with ListOffsets.
    Unresolved(StartOffset),
    /// The next fetch starts at this offset.
    At(Offset),
}

#[derive(Debug)]
pub(super) struct PartitionState {
    pub(super) position: Position,
    /// Records before this offset were returned, or are decoded and buffered in the consumer.
    consumed: Option<Offset>,
    pub(super) is_paused: bool,
    /// The high watermark of the latest response, or its last stable offset with `read_committed`.
    pub(super) end_offset: Option<Offset>,
    /// The retriable error of the latest fetch.
    pub(super) retried_error: Option<ApiError>,
    /// Responses to requests of a different generation are stale and ignored.
    pub(super) generation: u64,
    /// The fetched batches that are not yet decoded, oldest first.
    chunks: VecDeque<Chunk>,
}

/// A partition-level fetch error.
#[derive(Debug)]
pub(super) enum FetchError {
    /// The fetch offset is out of range.
    OutOfRange(Offset),
    /// A retriable error, which requires a metadata refresh.
    Retry,
    /// A non-retriable error.
    Fatal(ApiError),
    /// The data at this offset is not a valid batch.
    Batch(Offset, BatchFault),
}

impl PartitionState {
    pub(super) fn new(start: StartOffset, generation: u64) -> Self {
        let (position, consumed) = match start {
            StartOffset::At(offset) => (Position::At(offset), Some(offset)),
            start => (Position::Unresolved(start), None),
        };
        Self {
            position,
            consumed,
            is_paused: false,
            end_offset: None,
            retried_error: None,
            generation,
            chunks: VecDeque::new(),
        }
    }

    pub(super) fn consumed(&self) -> Option<Offset> {
        self.consumed
    }

    /// Returns the number of bytes that are fetched but not decoded.
    pub(super) fn buffered_size(&self) -> usize {
        self.chunks.iter().map(Chunk::size).sum()
    }

    /// Applies a ListOffsets result. `None` means that no record matched, and falls back to the end of the
    /// log.
    pub(super) fn resolve(&mut self, offset: Option<Offset>) {
        self.position = match offset {
            Some(offset) => {
                self.consumed = Some(offset);
                Position::At(offset)
            }
            None => Position::Unresolved(StartOffset::Latest),
        };
    }

    /// Resets both positions to `offset`.
    pub(super) fn rewind(&mut self, offset: Offset, generation: u64) {
        self.position = Position::At(offset);
        self.consumed = Some(offset);
        self.generation = generation;
    }

    /// Discards the batches that are fetched but not decoded.
    pub(super) fn drop_chunks(&mut self) {
        self.chunks.clear();
    }

    /// Handles this partition's part of a fetch response. Returns `true` if the buffer was empty and now has
    /// batches.
    pub(super) fn on_partition_data(
        &mut self,
        data: PartitionData,
        options: &ConsumerOptions,
    ) -> Result<bool, FetchError> {
        let Position::At(offset) = self.position else { return Ok(false) };

        let at_offset =
            |code| ApiError { code, message: Some(format!("the leader cannot return offset {offset}")) };
        match ErrorCode(data.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => return Err(FetchError::OutOfRange(offset)),
            // The code is retriable only for producers. A corrupt log stays corrupt.
            code @ ErrorCode::CORRUPT_MESSAGE => return Err(FetchError::Fatal(at_offset(code))),
            code if code.is_retriable() => {
                self.retried_error = Some(at_offset(code));
                return Err(FetchError::Retry);
            }
            code => return Err(FetchError::Fatal(ApiError { code, message: None })),
        }

        let end_offset = match options.isolation_level {
            IsolationLevel::ReadUncommitted => data.high_watermark,
            IsolationLevel::ReadCommitted => data.last_stable_offset,
        };
        self.end_offset = Some(Offset(end_offset));

        let Some(records) = data.records.filter(|records| !records.is_empty()) else { return Ok(false) };
        let chunk = Chunk::new(&records, data.aborted_transactions.unwrap_or_default());
        let Some((chunk, next_offset)) = chunk.map_err(|error| FetchError::Batch(offset, error.into()))?
        else {
            return Ok(false);
        };

        // The next fetch starts after the buffered batches. The position never moves backward, even if the
        // response ends before the requested offset.
        let is_first = self.chunks.is_empty();
        self.position = Position::At(next_offset.max(offset));
        self.chunks.push_back(chunk);
        Ok(is_first)
    }

    /// Returns `true` if a batch is decoded in part.
    pub(super) fn has_open_batch(&self) -> bool {
        self.chunks.front().is_some_and(Chunk::has_open_batch)
    }

    pub(super) fn next_header(&self) -> Option<BatchHeader> {
        self.chunks.front()?.next_header()
    }

    /// Decodes the next records of a batch, which may have none. Returns `None` if no batch is buffered.
    pub(super) fn next_records(
        &mut self,
        partition: &TopicPartition,
        options: &ConsumerOptions,
    ) -> Option<Result<Vec<ConsumerRecord>, (Offset, BatchFault)>> {
        let from = self.consumed?;
        let read_options = ReadOptions {
            topic: partition.topic.clone(),
            partition: partition.partition,
            from,
            checks_crcs: options.checks_crcs,
            reader: options.reader.clone(),
            is_read_committed: options.isolation_level == IsolationLevel::ReadCommitted,
        };

        loop {
            match self.chunks.front_mut()?.next_records(&read_options) {
                Some(Ok((records, next_offset))) => {
                    self.consumed = Some(next_offset.max(from));
                    return Some(Ok(records));
                }
                Some(Err(fault)) => return Some(Err((from, fault))),

                // The first chunk is used up.
                None => {
                    self.chunks.pop_front();
                }
            }
        }
    }
}
