//! Deliberate bugs, which the simulation of a cluster must find: each breaks one promise to a client.
//!
//! They are compiled in by the feature `planted-bugs` only; without it [`has_bug`] is false at compile time. A planted bug holds for
//! the thread that planted it: the one on which the simulated cluster runs. That is the only state of this kind in the core, and it is
//! here, at the bottom, so that every crate can have bugs.

/// A promise that is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// Writes are acknowledged, and coordinators answer, before they are on the disk.
    AcknowledgeUnsynced,
    /// A failed sync counts as one that went well.
    IgnoreFailedSync,
    /// New files are not synced into their directory.
    ForgetDirectorySync,
    /// The control plane answers before its records are committed.
    AnswerBeforeCommit,
    /// A batch that was sent again is written again.
    WriteDuplicates,
    /// A log forgets its producers when it is opened after a crash.
    ForgetProducers,
    /// Readers of what is committed see transactions that are open.
    ReadBeyondStable,
    /// Readers are not told which transactions were aborted.
    HideAborted,
    /// One partition of a transaction gets no marker.
    LoseMarker,
    /// A transaction is ended by whoever asks, in whatever epoch.
    EndAnyEpoch,
    /// Transactions that nobody ends stay open.
    KeepAbandoned,
    /// Offsets of aborted transactions count.
    KeepAbortedOffsets,
    /// A partition is given to a member while another has it.
    GiveBeforeRevoked,
    /// Sessions of group members end in a quarter of their time.
    ShortSessions,
    /// Offsets are taken from members of former generations.
    TakeStaleCommits,
    /// Leaders count a record as committed that their followers do not have yet.
    HighWatermarkTooFar,
    /// Leaders take every follower's log for a beginning of their own: what has parted from it is not cut.
    SkipTruncation,
    /// A broker that comes back without all that it had counts as in sync.
    TrustUncleanReplicas,
    /// Former lives of brokers are taken into the in-sync replicas, and fenced ones.
    ForgetFence,
    /// A controller votes as often as it is asked to.
    VoteTwice,
    /// Metadata counts as committed before it is on the disk.
    CommitUnsyncedMetadata,
    /// Followers report records that they have not synced, although the topic's durability requires it.
    FetchBeforeSync,
    /// A replica whose log was removed while its broker was down stays eligible to lead.
    TrustMissingLog,
    /// Disabling eligible leader replicas also stops the upkeep of the sets that exist.
    AbandonElr,
}

impl Bug {
    /// All that one node can have.
    pub const ALL: [Self; 15] = [
        Self::AcknowledgeUnsynced,
        Self::IgnoreFailedSync,
        Self::ForgetDirectorySync,
        Self::AnswerBeforeCommit,
        Self::WriteDuplicates,
        Self::ForgetProducers,
        Self::ReadBeyondStable,
        Self::HideAborted,
        Self::LoseMarker,
        Self::EndAnyEpoch,
        Self::KeepAbandoned,
        Self::KeepAbortedOffsets,
        Self::GiveBeforeRevoked,
        Self::ShortSessions,
        Self::TakeStaleCommits,
    ];

    /// Those that take several nodes.
    pub const OF_CLUSTERS: [Self; 9] = [
        Self::HighWatermarkTooFar,
        Self::SkipTruncation,
        Self::TrustUncleanReplicas,
        Self::ForgetFence,
        Self::VoteTwice,
        Self::CommitUnsyncedMetadata,
        Self::FetchBeforeSync,
        Self::TrustMissingLog,
        Self::AbandonElr,
    ];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Makes everything on this thread break a promise, or none.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// Whether this promise is to be broken.
#[cfg(feature = "planted-bugs")]
#[must_use]
pub fn has_bug(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Whether this promise is to be broken: no.
#[cfg(not(feature = "planted-bugs"))]
#[inline]
#[must_use]
pub const fn has_bug(_bug: Bug) -> bool {
    false
}
