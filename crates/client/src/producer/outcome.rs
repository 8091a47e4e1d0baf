//! Classification of Produce results for the retry logic.

use ottla_protocol::error::ErrorCode;

/// The outcome of one attempt to send a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    /// The batch is in the log.
    Written,
    /// Not written. A retry may succeed.
    Retriable,
    /// Possibly written. A retry is safe, because the broker detects duplicates by sequence number.
    Unknown,
    /// Not written, because the sequence number is out of order.
    SequenceGap,
    /// Not written, because the producer id and epoch are fenced.
    Fenced,
    /// Not written, because the batch is too large.
    TooLarge,
    /// Not written, and a retry would fail too.
    Rejected,
    /// Possibly written, and a retry would not resolve that.
    Failed,
}

impl SendOutcome {
    /// Classifies an error code of a Produce response.
    pub(super) fn of(code: ErrorCode) -> Self {
        match code {
            // A duplicate was written by an earlier attempt.
            ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Self::Written,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID => Self::SequenceGap,
            ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::PRODUCER_FENCED => Self::Fenced,
            ErrorCode::MESSAGE_TOO_LARGE => Self::TooLarge,
            // The leader may have appended the batch without replicating it.
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::KAFKA_STORAGE_ERROR
            // A pending acks=all request also gets these when the leader resigns, and the new leader may have
            // the batch.
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID => Self::Unknown,
            ErrorCode::UNKNOWN_SERVER_ERROR => Self::Failed,
            code if code.is_retriable() => Self::Retriable,
            _ => Self::Rejected,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_after_append_are_classified_as_possibly_written() {
        let outcomes = [
            (ErrorCode::NONE, SendOutcome::Written),
            (ErrorCode::DUPLICATE_SEQUENCE_NUMBER, SendOutcome::Written),
            (ErrorCode::NOT_LEADER_OR_FOLLOWER, SendOutcome::Unknown),
            (ErrorCode::NOT_ENOUGH_REPLICAS, SendOutcome::Retriable),
            (ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND, SendOutcome::Unknown),
            (ErrorCode::REQUEST_TIMED_OUT, SendOutcome::Unknown),
            (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, SendOutcome::SequenceGap),
            (ErrorCode::MESSAGE_TOO_LARGE, SendOutcome::TooLarge),
            (ErrorCode::TOPIC_AUTHORIZATION_FAILED, SendOutcome::Rejected),
            (ErrorCode::INVALID_RECORD, SendOutcome::Rejected),
            (ErrorCode::UNKNOWN_SERVER_ERROR, SendOutcome::Failed),
        ];
        for (code, outcome) in outcomes {
            assert_eq!(SendOutcome::of(code), outcome, "{code}");
        }
    }
}
