//! Deliberate bugs, which the simulation must find: each breaks one rule of the protocol.
//!
//! They are compiled in by the feature `planted-bugs` only; without it `Quorum::has_bug` is false at compile
//! time.

use ottla_protocol::planted;

use super::Quorum;

/// A planted bug in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// A replica responds before its vote and epoch are durable.
    RespondBeforePersisting,
    /// A replica ignores the vote that it has already granted in the epoch.
    VoteTwice,
    /// A replica votes for a candidate whose log is behind its own.
    VoteForShorterLog,
    /// The leader commits a record of an earlier epoch before one of its own.
    CommitOlderEpoch,
    /// The leader treats every fetcher's log as a prefix of its own.
    SkipDivergenceCheck,
    /// A follower fetches again before it has synced the previous records.
    FetchBeforeSync,
    /// The leader counts its own unsynced records toward the high watermark.
    LeaderCountsUnsynced,
    /// The leader commits with one voter fewer than a majority.
    MinorityCommits,
    /// The leader commits one record more than a majority has.
    HighWatermarkOneTooFar,
    /// The leader counts observers as voters.
    ObserversCount,
    /// A replica accepts fetches and responses of other epochs, and the leader ignores higher epochs.
    IgnoreFencing,
    /// A replica handles responses that it no longer expects.
    AcceptLateResponses,
    /// After a restart, a former leader continues to lead its old epoch.
    ResumeLeadershipAfterRestart,
    /// A follower truncates one record too few.
    TruncateTooLittle,
    /// The leader starts a voter change while an earlier one is uncommitted.
    ConcurrentVoterChanges,
    /// A voter change stays in effect after its record is truncated.
    VotersSurviveTruncation,
    /// A replica with the node id of a voter but a different directory counts, and votes, as that voter.
    AnyDirectoryCounts,
    /// The leader never resigns when a majority stops fetching.
    NoCheckQuorum,
    /// A candidate wins with one vote fewer than a majority.
    MinorityElects,
    /// A follower keeps its old log when it installs a snapshot.
    SnapshotLeavesGap,
}

impl Bug {
    /// All planted bugs of the quorum.
    pub const ALL: [Self; 20] = [
        Self::RespondBeforePersisting,
        Self::VoteTwice,
        Self::VoteForShorterLog,
        Self::CommitOlderEpoch,
        Self::SkipDivergenceCheck,
        Self::FetchBeforeSync,
        Self::LeaderCountsUnsynced,
        Self::MinorityCommits,
        Self::HighWatermarkOneTooFar,
        Self::ObserversCount,
        Self::IgnoreFencing,
        Self::AcceptLateResponses,
        Self::ResumeLeadershipAfterRestart,
        Self::TruncateTooLittle,
        Self::ConcurrentVoterChanges,
        Self::VotersSurviveTruncation,
        Self::AnyDirectoryCounts,
        Self::NoCheckQuorum,
        Self::MinorityElects,
        Self::SnapshotLeavesGap,
    ];
}

impl Quorum {
    /// Plants `bug` in this replica.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Bug) {
        self.planted = Some(bug);
    }

    #[cfg(feature = "planted-bugs")]
    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.planted == Some(bug) || is_planted_on_thread(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[allow(clippy::unused_self)]
    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        is_planted_on_thread(bug)
    }
}

/// Returns `true` if the cluster simulation has planted `bug` in all replicas on this thread.
fn is_planted_on_thread(bug: Bug) -> bool {
    match bug {
        Bug::VoteTwice => planted::has_bug(planted::Bug::VoteTwice),
        Bug::FetchBeforeSync | Bug::LeaderCountsUnsynced => {
            planted::has_bug(planted::Bug::CommitUnsyncedMetadata)
        }
        _ => false,
    }
}
