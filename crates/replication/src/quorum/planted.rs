//! Planted bugs that the quorum simulation must detect. Each one breaks a rule of the protocol.
//!
//! A rule calls its `faulty_*` variant through `planted_bug_hook!`. The variant returns `None` unless its bug
//! is planted, which needs the feature `planted-bugs` of this crate or of `ottla-protocol`.

use std::cmp::Reverse;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::planted;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};

use super::leader::{Leader, Progress};
use super::role::State;
use super::voter_change::Rejection;
use super::{Effect, OffsetAndEpoch, Quorum, ReplicaKey, RequestFailure, Response, Validity};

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
    fn has_bug(&self, bug: Bug) -> bool {
        self.planted == Some(bug) || is_planted_on_thread(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[allow(clippy::unused_self)]
    fn has_bug(&self, bug: Bug) -> bool {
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

/// Faulty variants of the commit rule and of the leader's other duties.
impl Quorum {
    /// Returns `Some` with the faulty result of `commit_offset`, in which `None` means that nothing can be
    /// committed. Only the planted bug differs from the real rule.
    pub(super) fn faulty_commit_offset(&self, leader: &Leader) -> Option<Option<Offset>> {
        let bug = [
            Bug::LeaderCountsUnsynced,
            Bug::ObserversCount,
            Bug::MinorityCommits,
            Bug::HighWatermarkOneTooFar,
            Bug::CommitOlderEpoch,
        ]
        .into_iter()
        .find(|bug| self.has_bug(*bug))?;

        let log_end = self.log.end_offset();
        let end_of = |voter: &Progress| {
            let counts_unsynced =
                bug == Bug::LeaderCountsUnsynced && voter.key.matches(self.config.local.key);
            if counts_unsynced { Some(log_end) } else { voter.end_offset }
        };
        let mut ends: Vec<_> = leader.voters().map(end_of).collect();

        // In descending order, a majority has reached the end at the index `len / 2`: for five voters, the
        // third. The index is computed before the observers are added, so they count without enlarging the
        // majority.
        let index = (ends.len() / 2).saturating_sub(usize::from(bug == Bug::MinorityCommits));
        if bug == Bug::ObserversCount {
            ends.extend(leader.observers.values().map(|observer| observer.end_offset));
        }
        ends.sort_by_key(|end| Reverse(*end));

        let mut offset = ends.get(index).copied().flatten();
        if bug == Bug::HighWatermarkOneTooFar {
            offset = offset.map(|offset| offset.next().min(log_end));
        }

        // The real rule also requires that the offset includes a record of the leader's own epoch.
        Some(offset.filter(|offset| *offset > leader.epoch_start_offset || bug == Bug::CommitOlderEpoch))
    }

    /// Credits the fetch to the voter on the same node, whatever its directory.
    pub(super) fn faulty_on_replica_progress(
        &mut self,
        replica: ReplicaKey,
        from: Offset,
        now: Now,
    ) -> Option<()> {
        if !self.has_bug(Bug::AnyDirectoryCounts) {
            return None;
        }
        let voter = self.membership.voters().voter(replica.id)?.key;
        (!voter.matches(replica)).then(|| self.on_replica_progress(voter, from, now))
    }

    pub(super) fn faulty_check_quorum_deadline(&self) -> Option<Monotonic> {
        self.has_bug(Bug::NoCheckQuorum).then_some(Monotonic::NEVER)
    }

    pub(super) fn faulty_validate_fetch_position(&self, position: OffsetAndEpoch) -> Option<Validity> {
        (self.has_bug(Bug::SkipDivergenceCheck) && position.offset >= self.log.start_offset())
            .then_some(Validity::Valid)
    }

    /// Allows a voter change, whether or not the previous one is committed.
    pub(super) fn faulty_check_no_pending_change(&self) -> Option<Result<Offset, Rejection>> {
        self.has_bug(Bug::ConcurrentVoterChanges).then(|| Ok(self.log.end_offset()))
    }
}

/// Faulty variants of the election rules.
impl Quorum {
    /// Sends the response at once, without waiting for the election state to be durable.
    pub(super) fn faulty_respond(&mut self, effect: &Effect) -> Option<()> {
        self.has_bug(Bug::RespondBeforePersisting).then(|| self.outbox.push(effect.clone()))
    }

    pub(super) fn faulty_may_vote(&self, is_up_to_date: bool) -> Option<bool> {
        self.has_bug(Bug::VoteTwice).then_some(is_up_to_date)
    }

    pub(super) fn faulty_is_up_to_date(&self) -> Option<bool> {
        self.has_bug(Bug::VoteForShorterLog).then_some(true)
    }

    /// Takes the local node id for the local voter, whatever the directory.
    pub(super) fn faulty_is_local_voter_key(&self, voter_id: i32) -> Option<bool> {
        (self.has_bug(Bug::AnyDirectoryCounts) && voter_id == self.config.local.key.id.0).then_some(true)
    }

    pub(super) fn faulty_maybe_win(&mut self, now: Now) -> Option<()> {
        let State::Candidate(nominee) = &self.state else { return None };
        let wins = self.has_bug(Bug::MinorityElects)
            && nominee.tally.granting_voters().count() >= nominee.tally.majority() - 1;
        wins.then(|| self.become_leader(now))
    }

    pub(super) fn faulty_start_as_former_leader(&mut self, now: Now) -> Option<()> {
        self.has_bug(Bug::ResumeLeadershipAfterRestart)
            .then(|| self.lead(self.election.clone(), &[], Monotonic(0), now))
    }
}

/// Faulty variants of epoch fencing.
impl Quorum {
    /// Treats a request of another epoch as one of the current epoch.
    pub(super) fn faulty_check_is_leader(&self, epoch: LeaderEpoch) -> Option<Result<(), ErrorCode>> {
        (self.has_bug(Bug::IgnoreFencing) && epoch != self.election.epoch)
            .then(|| self.check_is_leader(self.election.epoch))
    }

    /// Makes a leader ignore a higher epoch. `Some(())` skips the real transition.
    pub(super) fn faulty_enter_higher_epoch(&self) -> Option<()> {
        (self.has_bug(Bug::IgnoreFencing) && self.is_leader()).then_some(())
    }

    pub(super) fn faulty_is_stale_response(&self) -> Option<bool> {
        (self.has_bug(Bug::AcceptLateResponses) || self.has_bug(Bug::IgnoreFencing)).then_some(false)
    }

    pub(super) fn faulty_on_unexpected_response(
        &mut self,
        result: Result<Response, RequestFailure>,
        now: Now,
    ) -> Option<()> {
        let response = result.ok().filter(|_| self.has_bug(Bug::AcceptLateResponses))?;
        self.on_expected_response(BrokerId::NONE, response, now);
        Some(())
    }
}

/// Faulty variants of the follower's rules.
impl Quorum {
    pub(super) fn faulty_must_sync_first(&self) -> Option<bool> {
        self.has_bug(Bug::FetchBeforeSync).then_some(false)
    }

    pub(super) fn faulty_truncate(&mut self, offset: Offset) -> Option<()> {
        if self.has_bug(Bug::TruncateTooLittle) {
            self.truncate(offset.next().min(self.log.end_offset()));
        } else if self.has_bug(Bug::VotersSurviveTruncation) {
            let membership = self.membership.clone();
            self.truncate(offset);
            self.membership = membership;
        } else {
            return None;
        }
        Some(())
    }

    /// Commits the snapshot without having the host restart the log at it.
    pub(super) fn faulty_install_snapshot(&mut self, name: OffsetAndEpoch) -> Option<()> {
        self.has_bug(Bug::SnapshotLeavesGap).then(|| self.advance_high_watermark(name.offset))
    }
}
