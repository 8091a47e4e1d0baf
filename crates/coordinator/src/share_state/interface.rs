//! Inputs and effects of the share coordinator.

use std::fmt;
use std::sync::Arc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};

use crate::host::{AppendToken, Record, RequestToken};

/// The key of a share partition: a topic partition in one share group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The group id.
    pub group: Arc<str>,
    /// The topic id.
    pub topic_id: TopicId,
    /// Index of the partition.
    pub partition: i32,
}

impl fmt::Display for SharePartitionKey {
    /// Formats the coordinator key, which FindCoordinator uses and whose hash selects the partition of
    /// `__share_group_state`.
    /// Source: Kafka `SharePartitionKey.asCoordinatorKey`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.group, self.topic_id.0, self.partition)
    }
}

/// The delivery state of a range of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    /// The offset of the first record of the range.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// The record state: 0 is available, 2 acknowledged, 3 waiting for its dead letter, and 4 archived.
    pub delivery_state: i8,
    /// Number of deliveries of the records.
    pub delivery_count: i16,
}

/// An update of the state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// The writer's state epoch, or -1 to skip the check.
    pub state_epoch: i32,
    /// The writer's leader epoch, or -1 to skip the check.
    pub leader_epoch: LeaderEpoch,
    /// The new start offset, or -1 to keep the current one.
    pub start_offset: Offset,
    /// Number of acknowledged or archived records at or after the start offset, or -1 if unknown.
    pub delivery_complete_count: i32,
    /// The changed ranges.
    pub batches: Vec<StateBatch>,
}

/// A request for one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStateRequest {
    /// The share partition.
    pub key: SharePartitionKey,
    /// The requested operation.
    pub operation: Operation,
}

/// An operation on the state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Initializes or resets the state.
    Initialize {
        /// The new state epoch, which must not be lower than the current one.
        state_epoch: i32,
        /// The start offset, or -1 to use the group's config.
        start_offset: Offset,
    },
    /// Reads the full state for a partition leader.
    Read {
        /// The reader's leader epoch, or -1 to skip the check.
        leader_epoch: LeaderEpoch,
    },
    /// Updates the state.
    Write(StateWrite),
    /// Reads the state without its batches.
    ReadSummary,
    /// Reads the summary after [`StateSummary::skip_complete`]. Kafka returns the plain summary.
    ReadProgress,
    /// Deletes the state.
    Delete,
}

impl Operation {
    /// The leader epoch that marks a [`Self::ReadProgress`] in ReadShareGroupStateSummary. Kafka ignores it.
    pub const PROGRESS_EPOCH: i32 = -2;
}

/// The response to an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareStateResponse {
    /// The result of [`Operation::Read`].
    State(PartitionState),
    /// The result of [`Operation::ReadSummary`].
    Summary(StateSummary),
    /// Any other operation has succeeded.
    Done,
    /// The operation has failed, with this error code and message for the client.
    Rejected(ErrorCode, String),
}

/// The persisted state of a share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// Increases each time the state is reset.
    pub state_epoch: i32,
    /// The share-partition start offset, or -1 if it is not set yet.
    pub start_offset: Offset,
    /// The delivery state from the start offset on.
    pub batches: Vec<StateBatch>,
}

/// A summary of the state of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// Increases each time the state is reset.
    pub state_epoch: i32,
    /// The latest recorded leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The share-partition start offset, or -1 if it is not set yet.
    pub start_offset: Offset,
    /// Number of acknowledged or archived records at or after the start offset, or -1 if unknown.
    pub delivery_complete_count: i32,
}

impl StateSummary {
    /// Moves the start offset to the first record whose delivery is not complete. `batches` are the state's
    /// batches, in the order of their offsets.
    ///
    /// As in Kafka, a write has the start offset from before its own acknowledgements. The persisted start
    /// offset of an idle share partition therefore stays before the records that were completed last.
    pub fn skip_complete(&mut self, batches: impl IntoIterator<Item = StateBatch>) {
        for batch in batches {
            let is_complete = matches!(batch.delivery_state, 2 | 4);
            if !is_complete || !(batch.first_offset..=batch.last_offset).contains(&self.start_offset) {
                return;
            }

            let end = batch.last_offset.0.saturating_add(1);
            let skipped = i32::try_from(end.saturating_sub(self.start_offset.0)).unwrap_or(i32::MAX);
            // A count that is unknown stays so.
            self.delivery_complete_count -= skipped.min(self.delivery_complete_count.max(0));
            self.start_offset = Offset(end);
        }
    }
}

/// An input of the share coordinator.
#[derive(Clone, Debug)]
pub enum Input {
    /// A request arrived.
    Request {
        /// The token that identifies the response.
        token: RequestToken,
        /// The request body.
        request: ShareStateRequest,
    },
    /// The result of an [`Effect::Append`]: the log has appended or rejected the whole batch. Must be the
    /// next input about the log after the effect was polled.
    Appended {
        /// The token of the batch.
        batch: AppendToken,
        /// The base offset of the batch, or the error.
        result: Result<Offset, ErrorCode>,
    },
    /// Every record below `end_offset` is committed.
    Committed {
        /// The exclusive end of the committed records.
        end_offset: Offset,
    },
    /// A new metadata image. Also accepted during loading.
    Metadata(Arc<MetadataImage>),
    /// Topics were deleted from the cluster.
    TopicsDeleted(Vec<TopicId>),
    /// A timer tick.
    Timer,
}

/// An action that the host must perform. Effects are performed in the order in which they are returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append one batch (acks=all) to the coordinator's partition, and report the result with
    /// [`Input::Appended`].
    Append {
        /// The token of the batch.
        batch: AppendToken,
        /// CreateTime of all records in the batch.
        timestamp: Timestamp,
        /// The records to append.
        records: Vec<Record>,
    },
    /// Delete records that are no longer needed from the coordinator's partition.
    DeleteRecords {
        /// The exclusive end of the records to delete.
        before: Offset,
    },
    /// Send the response to a request.
    Respond {
        /// The token of the request.
        token: RequestToken,
        /// The response body.
        response: ShareStateResponse,
    },
}
