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

use super::Quorum;
use super::log_state::{OffsetAndEpoch, Validity};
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

impl Quorum {
    /// Loads the remains of the log from before it was shortened. The host must keep them across restarts,
    /// until [`Self::has_lost_records`] is `false` and the log is synced.
    ///
    /// Panics after [`Input::Start`](super::Input::Start).
    pub fn load_former_log(&mut self, former: FormerLog) {
        assert!(!self.is_started, "the former log must be loaded before Input::Start");
        self.former_log = Some(former);
    }

    /// Returns `true` while the log lacks records that this replica has had. Its voters may be outdated then.
    #[must_use]
    pub fn has_lost_records(&self) -> bool {
        self.lost_end().is_some()
    }

    /// Returns `true` if this replica is known to be the only voter.
    #[must_use]
    pub fn is_only_voter(&self) -> bool {
        // The first records of a quorum that has grown name only the node that has formed it.
        !self.has_lost_records() && self.membership.voters().is_only_voter(self.config.local.key)
    }

    /// Returns the end of the records that this replica has lost and not fetched again, if there are any.
    pub(super) fn lost_end(&self) -> Option<OffsetAndEpoch> {
        // A leader's high watermark covers every record that an earlier acknowledgement has helped to commit.
        if self.is_caught_up {
            return None;
        }

        let committed = Some(self.committed_at_start).filter(|end| self.log.end_offset() < end.offset);
        let former = self.former_log.as_ref().map(|former| former.end).filter(|end| self.log.end() < *end);
        committed.max(former)
    }

    /// Returns the latest voters that this replica has seen.
    pub(super) fn latest_known_voters(&self) -> &VoterSet {
        match &self.former_log {
            Some(former) if self.has_lost_records() && former.voters.count() > 0 => &former.voters,
            _ => self.membership.voters(),
        }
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
        if let Some(salvaged) = self.salvaged_continuation() {
            self.append_fetched(&salvaged);
        }
    }

    /// Returns the salvaged batches from the log end on, if the former log had the same records before them.
    fn salvaged_continuation(&self) -> Option<Bytes> {
        let salvaged = &self.former_log.as_ref()?.salvaged;
        let end = self.log.end();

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
