//! A replica whose disk has lost records that it may have acknowledged
//! (docs/design/recovery.md#metadata-repair).
//!
//! Such a replica starts no election, and votes as if it had the records. It normally fetches them from the
//! leader. But if a majority has lost records, no leader may be electable. So any replica adds its committed
//! records to the error with which it rejects the fetch of such a replica. They close the gap before the
//! batches that were salvaged from the corrupt log.
//!
//! Source: "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018). Kafka has none of this.

use bytes::Bytes;
use ottla_protocol::record::batches;
use ottla_protocol::time::Now;
use ottla_protocol::types::Offset;

use super::Quorum;
use super::log_state::{LogState, OffsetAndEpoch, Validity};
use super::role::State;
use super::rpc::Attachment;
use super::voters::VoterSet;

/// The rack id in the fetches of a replica that has lost records. Kafka's quorum ignores that field.
pub(super) const REPAIR_RACK_ID: &str = "ottla-repair";

/// The remains of a log that corruption has shortened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerLog {
    /// The end that the log had.
    pub end: OffsetAndEpoch,
    /// The latest voters that it had. Empty if they are static or unknown.
    pub voters: VoterSet,
    /// Consecutive intact batches from after the corruption. May be empty.
    pub salvaged: Bytes,
}

/// The evidence from earlier runs of the records that this replica has had. The log has lost records while it
/// ends before them.
///
/// Invariant: a replica that has caught up with a leader stays caught up. It has no lost records, and keeps
/// no former log.
#[derive(Debug)]
pub(super) struct LostRecords {
    /// See [`Quorum::load_committed`].
    committed_at_start: OffsetAndEpoch,
    /// See [`Quorum::load_former_log`].
    former_log: Option<FormerLog>,
    /// See [`Quorum::is_caught_up`].
    is_caught_up: bool,
}

impl LostRecords {
    pub(super) fn new() -> Self {
        Self { committed_at_start: OffsetAndEpoch::ZERO, former_log: None, is_caught_up: false }
    }

    pub(super) fn load_committed(&mut self, end: OffsetAndEpoch) {
        self.committed_at_start = end;
    }

    fn load_former_log(&mut self, former: FormerLog) {
        assert!(!self.is_caught_up, "a replica cannot catch up before it starts");
        self.former_log = Some(former);
    }

    /// Returns the end offset of the records that an earlier run knew to be committed. It may be above the
    /// log end.
    pub(super) fn committed_at_start(&self) -> Offset {
        self.committed_at_start.offset
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.is_caught_up
    }

    /// Returns the end of the records that `log` has lost and not fetched again, if there are any.
    pub(super) fn end(&self, log: &LogState) -> Option<OffsetAndEpoch> {
        // A leader's high watermark covers every record that an earlier acknowledgement has helped to commit.
        if self.is_caught_up {
            debug_assert!(self.former_log.is_none(), "a replica that has caught up keeps no former log");
            return None;
        }

        let committed = Some(self.committed_at_start).filter(|end| log.end_offset() < end.offset);
        let former = self.former_log.as_ref().map(|former| former.end).filter(|end| log.end() < *end);
        committed.max(former)
    }

    /// Returns the voters of the former log, if they are known and may be newer than those of `log`.
    pub(super) fn former_voters(&self, log: &LogState) -> Option<&VoterSet> {
        let former = self.former_log.as_ref()?;
        if self.end(log).is_some() && former.voters.count() > 0 { Some(&former.voters) } else { None }
    }

    /// Records that the log has all committed records, and frees the salvaged batches.
    pub(super) fn on_caught_up(&mut self) {
        self.is_caught_up = true;
        self.former_log = None;
    }

    /// Handles the high watermark of a leader. The local log is a prefix of that leader's, and ends at
    /// `log_end`.
    pub(super) fn on_leader_high_watermark(&mut self, high_watermark: Offset, log_end: Offset) {
        if high_watermark <= log_end {
            self.on_caught_up();
        }

        // The lost records are gone from the whole quorum, and others will take their offsets.
        if self.is_caught_up && log_end < self.committed_at_start.offset {
            self.committed_at_start = OffsetAndEpoch::ZERO;
        }
    }

    /// Returns the salvaged batches that continue a log with this `end`, if the former log had the same
    /// records before them.
    fn salvaged_continuation(&self, end: OffsetAndEpoch) -> Option<Bytes> {
        let salvaged = &self.former_log.as_ref()?.salvaged;

        let mut position = 0;
        let mut epoch_before = None;
        for batch in batches(salvaged).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset >= end.offset {
                // Two logs are equal up to an offset if both are prefixes of the same leader's log, or if
                // that offset is committed in both.
                let is_same_history = epoch_before.unwrap_or(header.leader_epoch) == end.epoch
                    || end.offset <= self.committed_at_start.offset;
                let is_continuation = header.base_offset == end.offset && is_same_history;
                return if is_continuation { Some(salvaged.slice(position..)) } else { None };
            }

            position += header.size_bytes;
            epoch_before = Some(header.leader_epoch);
        }
        None
    }
}

impl Quorum {
    /// Loads the remains of the log from before it was shortened. The host must keep them across restarts,
    /// until [`Self::has_lost_records`] is `false` and the log is synced.
    ///
    /// Panics after [`Input::Start`](super::Input::Start).
    pub fn load_former_log(&mut self, former: FormerLog) {
        assert!(!self.is_started, "the former log must be loaded before Input::Start");
        self.lost_records.load_former_log(former);
    }

    /// Returns `true` while the log lacks records that this replica has had. Its voters may be outdated then.
    #[must_use]
    pub fn has_lost_records(&self) -> bool {
        self.lost_records.end(&self.log).is_some()
    }

    /// Returns `true` if this replica is known to be the only voter.
    #[must_use]
    pub fn is_only_voter(&self) -> bool {
        // The first records of a quorum that has grown name only the node that has formed it.
        !self.has_lost_records() && self.membership.voters().is_only_voter(self.config.local.key)
    }

    /// Stops counting a silent leader as alive. Other voters do so by starting a pre-vote. Without this, a
    /// replica that cannot start one would reject all pre-votes for the leader's successor.
    pub(super) fn maybe_forget_leader_contact(&mut self, now: Now) {
        if self.has_lost_records()
            && let State::Follower(follower) = &mut self.state
            && follower.fetch_deadline <= now.mono
        {
            follower.has_fetched = false;
        }
    }

    /// Returns the committed records that continue a log with the end `position`, if this log has any.
    pub(super) fn committed_records_after(
        &self,
        position: OffsetAndEpoch,
        max_bytes: i32,
    ) -> Option<Attachment> {
        let from = position.offset;
        let up_to = self.committed_end();
        let is_prefix = self.log.validate(position) == Validity::Valid;
        (is_prefix && from < up_to).then_some(Attachment::Records { from, up_to, max_bytes })
    }

    /// Appends the `committed` records of a rejected fetch, and then the salvaged batches that follow them.
    pub(super) fn maybe_restore(&mut self, committed: &Bytes) {
        let may_append = match &self.state {
            State::Unattached(_) => true,
            State::Follower(follower) => follower.fetching.is_none(),
            _ => false,
        };
        if !may_append || !self.has_lost_records() {
            return;
        }

        self.append_fetched(committed);
        if let Some(salvaged) = self.lost_records.salvaged_continuation(self.log.end()) {
            self.append_fetched(&salvaged);
        }
    }
}
