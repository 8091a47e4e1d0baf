//! The result of sending a record.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;
use tokio::sync::oneshot;

use crate::error::{ApiError, Error, RequestError};

/// The location and timestamp of a delivered record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition that the record was written to.
    pub partition: i32,
    /// The record's offset. `None` with acks=0, and for a duplicate whose offset the broker no longer has.
    pub offset: Option<Offset>,
    /// The record's timestamp, which the broker sets in `LogAppendTime` topics.
    pub timestamp: Timestamp,
}

/// The reason that a record was not delivered, or that its delivery is uncertain.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// Fetching the topic's metadata failed.
    #[error(transparent)]
    Metadata(Box<Error>),
    /// The topic has no such partition.
    #[error("unknown partition {partition}: topic `{topic}` has {count} partitions")]
    UnknownPartition {
        /// The topic's name.
        topic: String,
        /// The requested partition.
        partition: i32,
        /// The topic's partition count.
        count: i32,
    },
    /// No partition of the topic has a leader.
    #[error("no partition of topic `{0}` has a leader")]
    NoLeader(String),
    /// The record exceeds the maximum request size or the buffer memory.
    #[error("record too large: {size} bytes exceed the limit of {size_max}")]
    TooLarge {
        /// Upper bound of the record's size, in bytes.
        size: usize,
        /// The limit, in bytes.
        size_max: usize,
    },
    /// The record cannot be encoded: its timestamp is negative.
    #[error("the record's timestamp {0} is negative")]
    InvalidTimestamp(Timestamp),
    /// No buffer memory became available within `max_block`.
    #[error("timed out after {after:?} waiting for buffer memory: the brokers accept records too slowly")]
    BufferFull {
        /// The timeout that expired.
        after: Duration,
    },
    /// The broker rejected the record's batch.
    #[error("the broker rejected the record: {0}")]
    Rejected(ApiError),
    /// The request could not be sent or received no response.
    #[error(transparent)]
    Request(RequestError),
    /// A broker was unreachable or did not provide a producer id.
    #[error(transparent)]
    Cluster(Box<Error>),
    /// The delivery timeout expired. The record may be in the log if it was sent and the last error is not a
    /// rejection.
    #[error("delivery timed out after {after:?}{}", cause_suffix(.last))]
    Expired {
        /// `delivery_timeout`.
        after: Duration,
        /// The last error of the record's batch.
        last: Option<Box<Self>>,
    },
    /// The batch was sent, but an earlier batch failed and the sequence was reset. The record may or may not
    /// be in the log.
    #[error("delivery outcome unknown{}", cause_suffix(.last))]
    OutcomeUnknown {
        /// The last error of the record's batch.
        last: Option<Box<Self>>,
    },
    /// The record's transaction was aborted before the record was sent.
    #[error("the transaction was aborted")]
    Aborted,
    /// The producer was closed or dropped.
    #[error("the producer is closed")]
    Closed,
}

fn cause_suffix(last: &Option<Box<ProduceError>>) -> String {
    last.as_ref().map(|error| format!(": {error}")).unwrap_or_default()
}

/// A future that resolves to the result of sending a record. Dropping it does not cancel the send.
#[derive(Debug)]
#[must_use = "the delivery may have failed"]
pub struct Delivery(oneshot::Receiver<Result<RecordMetadata, ProduceError>>);

impl Delivery {
    pub(super) fn new() -> (oneshot::Sender<Result<RecordMetadata, ProduceError>>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self(receiver))
    }

    /// Returns the result without waiting, or `None` if it is not available yet.
    pub fn try_result(&mut self) -> Option<Result<RecordMetadata, ProduceError>> {
        match self.0.try_recv() {
            Ok(result) => Some(result),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(ProduceError::Closed)),
        }
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, ProduceError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|result| result.unwrap_or(Err(ProduceError::Closed)))
    }
}
