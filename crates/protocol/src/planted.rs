//! Planted bugs that the cluster simulation must detect. Each one violates a guarantee to clients.
//!
//! They are active only with the feature `planted-bugs`; without it, [`has_bug`] is `false` at compile time.
//! A bug applies to the thread that planted it, which is the thread that runs the simulated cluster. Besides
//! the marks, this is the only global state in the core. It is in the lowest crate so that every crate can
//! use it.

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// Writes are acknowledged, and coordinators respond, before the records are synced.
    AcknowledgeUnsynced,
    /// A failed sync is treated as successful.
    IgnoreFailedSync,
    /// The directory is not synced after a file is created.
    ForgetDirectorySync,
    /// The control plane responds before its records are committed.
    RespondBeforeCommit,
    /// A retried batch is appended again instead of being detected as a duplicate.
    WriteDuplicates,
    /// A log loses its producer state when it is opened after a crash.
    ForgetProducers,
    /// `read_committed` consumers read beyond the last stable offset.
    ReadBeyondStable,
    /// Fetch responses omit the aborted transactions.
    HideAborted,
    /// One partition of a transaction gets no marker.
    LoseMarker,
    /// EndTxn is accepted regardless of the producer epoch.
    EndAnyEpoch,
    /// Timed-out transactions are never aborted.
    KeepAbandoned,
    /// Offsets committed in an aborted transaction take effect.
    KeepAbortedOffsets,
    /// A partition is assigned to a member before its previous owner has revoked it.
    AssignBeforeRevoked,
    /// Group members time out after a quarter of their session timeout.
    ShortSessions,
    /// Offset commits from earlier group generations are accepted.
    AcceptStaleCommits,
    /// A share partition that is loaded archives its pending records without writing their dead letters.
    ForgetDeadLetters,
    /// A leader commits one record more than its followers have.
    HighWatermarkTooFar,
    /// A leader treats every follower's log as a prefix of its own, so divergent records are never truncated.
    SkipTruncation,
    /// A broker that restarts with data loss still counts as in sync.
    TrustUncleanReplicas,
    /// Fenced brokers and previous broker incarnations are admitted to the ISR.
    ForgetFence,
    /// A controller grants several votes in one epoch.
    VoteTwice,
    /// Metadata counts as committed before it is synced.
    CommitUnsyncedMetadata,
    /// Followers report records that they have not synced, although the topic's durability requires it.
    FetchBeforeSync,
    /// A replica whose log was removed while its broker was down stays eligible to lead.
    TrustMissingLog,
    /// The last known leader is elected without a comparison of the logs.
    ElectLastLeader,
    /// Disabling eligible leader replicas also stops updates to the existing ELR sets.
    AbandonElr,
    /// A broker relies on its whole session, although the controller has granted a shorter lease.
    KeepLongLease,
    /// A node deletes by its own wall clock, whatever the other nodes report.
    Clock,
    /// A leader that was replaced during a short pause acknowledges `acks=1` records, which are then lost.
    IgnoreShortPause,
    /// The planner and the brokers disregard a disk's reserve and the bytes in flight when replicas move.
    FillDisks,
    /// A local segment may be deleted as soon as its copy to remote storage has started.
    DeleteBeforeCopied,
    /// A remote read reports only the aborted transactions whose markers are in the segment that it reads.
    HideLaterRemoteAborts,
    /// A follower that skips the remote records starts without their producer state.
    SkipRemoteSnapshot,
    /// The remote segment that contains the log start offset is deleted too.
    ExpireBeyondLogStart,
    /// A log is opened without the batches that only the journal has.
    SkipJournalReplay,
    /// A process that was replaced continues with its successor's broker epoch.
    AdoptSuccessorEpoch,
    /// A broker writes to the bucket although it runs on a copy, and deletes all segments without a record.
    SweepUnknownSegments,
    /// The segments of a topic whose tiered storage is enabled again are deleted, although replicas rely on
    /// them.
    DeleteReenabledSegments,
    /// A delayed record that is appended with a due time before the last release counts as released.
    SkipOverdueRecords,
    /// The next record of a key is delivered while the previous one waits for a write or a retry.
    UnblockKeyEarly,
    /// A new leader assumes that no key was written before its election.
    ForgetKeyWrites,
    /// The reset batch of a promoted mirror topic keeps the idempotent producers of the source cluster.
    KeepSourceProducers,
    /// The checkpoint of a delay topic follows before the copy of its target has the released records.
    CheckpointAheadOfCopy,
    /// A planned promotion accepts a copy that has deleted records which its source still has.
    PromotionIgnoresLogStart,
    /// A mirror continues after a failure of its source without checking that the logs still agree.
    TrustSourceLog,
    /// A mirror keeps the offsets that it has written after the source has deleted its own.
    KeepDeletedOffsets,
    /// A mirror copies only the stored start offset of a share group, which trails the acknowledgments.
    CopyStoredShareStart,
    /// A mirror appends across a compaction gap if the copy's own `delete.retention.ms` allows that.
    TrustOwnConfigs,
    /// Recovery reports the batch after a compaction gap as corrupt, if an old recovery point is in the gap.
    TakeGapForCorruption,
    /// A log that is opened without some of its segments serves and replicates the records around them.
    Hole,
    /// A new leader of the audit topic copies the events of the metadata log without its append condition.
    CopyEventsUnconditionally,
    /// The audit log has no `gap` event for the metadata that was trimmed before it was read.
    HideAuditGap,
    /// A broker that was down while a topic went to the trash or came back sets its replica aside.
    ForgetMissedMove,
    /// A coordinator deletes the offsets of a topic that goes to the trash.
    DeleteTrashedOffsets,
    /// After an unknown outcome, a table's writer commits the same files without comparing the checkpoint.
    CommitFilesAgain,
    /// A table's writer deletes the data files of a commit whose outcome is unknown.
    DeleteFilesInDoubt,
    /// The manifests of an expired snapshot are deleted, although a remaining snapshot has inherited them.
    DeleteInheritedManifests,
    /// A table's writer continues at its checkpoint, although another engine has rolled the table back.
    IgnoreTableRollback,
    /// A commit to a REST catalog lacks the condition that the table's current snapshot is unchanged.
    CommitOnAnySnapshot,
}

impl Bug {
    /// All bugs that a single node can exhibit.
    pub const ALL: [Self; 23] = [
        Self::AcknowledgeUnsynced,
        Self::IgnoreFailedSync,
        Self::ForgetDirectorySync,
        Self::RespondBeforeCommit,
        Self::WriteDuplicates,
        Self::ForgetProducers,
        Self::ReadBeyondStable,
        Self::HideAborted,
        Self::LoseMarker,
        Self::EndAnyEpoch,
        Self::KeepAbandoned,
        Self::KeepAbortedOffsets,
        Self::AssignBeforeRevoked,
        Self::ShortSessions,
        Self::AcceptStaleCommits,
        Self::ForgetDeadLetters,
        Self::SkipJournalReplay,
        Self::SkipOverdueRecords,
        Self::ForgetKeyWrites,
        Self::TakeGapForCorruption,
        Self::DeleteTrashedOffsets,
        Self::CopyEventsUnconditionally,
        Self::HideAuditGap,
    ];

    /// The bugs that need a cluster of several nodes.
    pub const MULTI_NODE: [Self; 16] = [
        Self::HighWatermarkTooFar,
        Self::SkipTruncation,
        Self::TrustUncleanReplicas,
        Self::ForgetFence,
        Self::VoteTwice,
        Self::CommitUnsyncedMetadata,
        Self::FetchBeforeSync,
        Self::TrustMissingLog,
        Self::AbandonElr,
        Self::KeepLongLease,
        Self::Clock,
        Self::IgnoreShortPause,
        Self::FillDisks,
        Self::Hole,
        Self::UnblockKeyEarly,
        Self::ForgetMissedMove,
    ];

    /// The bugs that need the small profile.
    pub const SMALL: [Self; 1] = [Self::ElectLastLeader];

    /// The bugs that need tiered storage.
    pub const TIERED: [Self; 5] = [
        Self::DeleteBeforeCopied,
        Self::HideLaterRemoteAborts,
        Self::SkipRemoteSnapshot,
        Self::ExpireBeyondLogStart,
        Self::DeleteReenabledSegments,
    ];

    /// The bugs that need a second cluster.
    pub const MIRRORED: [Self; 7] = [
        Self::KeepSourceProducers,
        Self::TrustSourceLog,
        Self::KeepDeletedOffsets,
        Self::CopyStoredShareStart,
        Self::CheckpointAheadOfCopy,
        Self::PromotionIgnoresLogStart,
        Self::TrustOwnConfigs,
    ];

    /// The bugs that need an Iceberg table.
    pub const TABLES: [Self; 5] = [
        Self::CommitFilesAgain,
        Self::DeleteFilesInDoubt,
        Self::DeleteInheritedManifests,
        Self::IgnoreTableRollback,
        Self::CommitOnAnySnapshot,
    ];

    /// The bugs that need an operator who makes mistakes.
    pub const OPERATED: [Self; 2] = [Self::AdoptSuccessorEpoch, Self::SweepUnknownSegments];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Plants `bug` for all code on this thread. `None` removes the planted bug.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// Returns `true` if `bug` is planted on this thread.
#[cfg(feature = "planted-bugs")]
#[must_use]
pub fn has_bug(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Returns `false`: the feature `planted-bugs` is disabled.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
#[must_use]
pub const fn has_bug(_bug: Bug) -> bool {
    false
}
