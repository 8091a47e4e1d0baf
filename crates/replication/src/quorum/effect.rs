//! The inputs and effects of the quorum's state machine.

use bytes::Bytes;
use ottla_protocol::types::{LeaderEpoch, Offset};

use super::connections::Destination;
use super::control::ControlRecord;
use super::election_state::ElectionState;
use super::log_state::{OffsetAndEpoch, SyncPoint};
use super::role::Role;
use super::rpc::{Attachment, CorrelationId, Request, RequestContext, RequestFailure, RequestId, Response};

/// An input to the quorum.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Starts the replica, after the host has loaded all control records with [`Quorum::load_control`].
    Start,
    /// Time has passed.
    Tick,
    /// A request arrived.
    Request {
        /// The id and listener of the request.
        context: RequestContext,
        /// The request.
        request: Request,
    },
    /// A request that this replica sent has completed or failed.
    Response {
        /// The id from [`Effect::Send`].
        correlation_id: CorrelationId,
        /// The response, or the reason for the failure.
        result: Result<Response, RequestFailure>,
    },
    /// The [`Effect::Persist`] with this sequence number, and every earlier one, is durable.
    Persisted {
        /// The sequence number.
        sequence: u64,
    },
    /// The leader has appended records: the host's own, or those of [`Effect::AppendControl`].
    Appended {
        /// The epoch in which they were appended.
        epoch: LeaderEpoch,
        /// Offset of the first record.
        base_offset: Offset,
        /// Offset of the last record.
        last_offset: Offset,
        /// The records, if they are control records.
        control: Vec<ControlRecord>,
    },
    /// A sync that began at this point succeeded.
    Synced(SyncPoint),
    /// A snapshot of the committed log is durable.
    SnapshotTaken {
        /// The snapshot id: its end offset and epoch.
        name: OffsetAndEpoch,
        /// Size of the snapshot in bytes.
        size: u64,
    },
    /// The log start offset has advanced. Records below it, and snapshots that end below it, are deleted.
    LogStartAdvanced(Offset),
    /// The last chunk of [`Effect::WriteSnapshot`] is durable.
    SnapshotFetched {
        /// The snapshot id.
        name: OffsetAndEpoch,
        /// The snapshot's control records, or `None` if it cannot be read, in which case it is fetched again.
        control: Option<Vec<ControlRecord>>,
    },
    /// Makes the leader of this epoch resign. Ignored if the epoch is not the current one.
    Resign(LeaderEpoch),
    /// The node is shutting down: it resigns and starts no more elections.
    Shutdown,
}

/// An action that the host must perform, in order, before it delivers the next input.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Write the state to `quorum-state`, and deliver [`Input::Persisted`] once it is synced. A later state
    /// supersedes an earlier one, so only the last of several needs to be written.
    Persist {
        /// The election state.
        state: ElectionState,
        /// The sequence number to report in [`Input::Persisted`].
        sequence: u64,
    },
    /// Send a request, and deliver its result as [`Input::Response`].
    Send {
        /// The recipient.
        to: Destination,
        /// The id to report in [`Input::Response`].
        correlation_id: CorrelationId,
        /// The request, to be encoded in the highest version that the peer supports.
        request: Request,
    },
    /// Send the response to a request.
    Respond {
        /// The id of the request.
        id: RequestId,
        /// The response.
        response: Response,
        /// The bytes to add to the response with [`Response::attach`].
        attachment: Option<Attachment>,
    },
    /// Append one control batch after all earlier appends, and deliver [`Input::Appended`]. The first control
    /// batch of an epoch must be the epoch's first batch. Drop the batch if this replica no longer leads the
    /// epoch.
    AppendControl {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The records.
        records: Vec<ControlRecord>,
    },
    /// Append these batches from the leader unchanged, and sync them.
    AppendFetched {
        /// Offset of the first record.
        base_offset: Offset,
        /// Complete batches.
        bytes: Bytes,
    },
    /// Truncate the log, removing this offset and all later ones.
    Truncate(Offset),
    /// All records below this offset are committed.
    AdvanceHighWatermark(Offset),
    /// Write a chunk of a snapshot. After the last chunk, sync the file, rename it, and deliver
    /// [`Input::SnapshotFetched`].
    WriteSnapshot {
        /// The snapshot id.
        name: OffsetAndEpoch,
        /// Byte position of the chunk. Position 0 starts a new file.
        position: u64,
        /// The chunk.
        bytes: Bytes,
        /// Whether this is the last chunk.
        is_last: bool,
    },
    /// Truncate the log fully, restart it at the end of this durable snapshot, and delete older snapshots.
    /// The snapshot replaces the state built from the log.
    StartLogAt(OffsetAndEpoch),
    /// The replica has a new role. The host must discard any appends that it had queued as leader.
    ChangeRole {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The role.
        role: Role,
    },
    /// Stop this node, because an input contradicts what it knows to be committed.
    Halt(Fault),
}

/// A fatal inconsistency with the committed log: some replica has lost or changed data, so no further step is
/// safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The leader's log diverges from the local log below the high watermark.
    #[error(
        "the leader of epoch {epoch} lacks committed metadata: this node has it up to offset {high_watermark}, and \
         the two logs differ at offset {offset}. The other controllers were restored, emptied or added by editing \
         the voters. Nothing was truncated. Stop all nodes, and run `ottla storage recover-quorum` on \
         the metadata that you want to keep (docs/guide/backups.md)"
    )]
    TruncationBelowHighWatermark {
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// The offset to which the local log would have to be truncated.
        offset: Offset,
        /// The local high watermark.
        high_watermark: Offset,
    },
    /// Another process with this replica's id has won an election.
    #[error(
        "another process has registered with this node's id, and leads the quorum in epoch {epoch}, so this one \
         stops (docs/guide/backups.md)"
    )]
    Replaced {
        /// That epoch.
        epoch: LeaderEpoch,
    },
    /// As leader, this replica computed a high watermark below one that it already knew.
    #[error("high watermark would decrease from {high_watermark} to {offset} on the leader of epoch {epoch}")]
    LeaderBehindHighWatermark {
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// The offset that a majority has reached.
        offset: Offset,
        /// The previously known high watermark.
        high_watermark: Offset,
    },
}
