//! The decision whether this process is still current enough for an action
//! (docs/design/membership.md#leases).
//!
//! A broker that was paused or isolated does not know whether another broker has its leaderships, or another
//! process its id. But it must keep serving if only the controllers are down. So each [`Action`] needs the
//! evidence that fits the harm that it could do, and [`ShardContext::may`] alone makes that choice.

use std::time::Duration;

use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::{Monotonic, Now};

use super::{ShardContext, millis};
use crate::message::Session;

/// Time after a pause for which a leader without in-sync followers waits for the controller.
const CONTROLLER_WAIT: Duration = Duration::from_secs(2);
/// Time that a heartbeat may take. Until then, no check is needed.
const HEARTBEAT_LATENCY: Duration = Duration::from_millis(250);

/// The knowledge of a leader about its followers, which can confirm it without the controller.
pub(crate) trait Followers {
    /// Returns `true` if the ISR has a follower.
    fn has_any_in_sync(&self) -> bool;

    /// Returns `true` if an in-sync follower has sent a fetch after `time`.
    fn has_fetch_sent_after(&self, time: Monotonic) -> bool;

    /// Returns `true` if the leader has in-sync followers, and none has fetched for `duration`.
    fn are_silent_for(&self, duration: Duration, now: Monotonic) -> bool;
}

/// An action that is wrong if this process has a successor.
#[derive(Clone, Copy)]
pub(crate) enum Action<'a> {
    /// Accept a producer's records for a partition that this broker leads. A sole replica has no followers.
    Acknowledge(Option<&'a dyn Followers>),
    /// Handle a request of a mirror, which can copy discarded records again.
    Mirror,
    /// Report that no records exist beyond the end of a local log.
    ReportLogEnd,
    /// Let a group member rely on its assignment, without a check with the other replicas.
    ConfirmAssignment,
    /// Deliver records of a replicated queue that is ordered by key.
    DeliverInKeyOrder,
    /// Write or delete segments in the bucket.
    ChangeBucket,
    /// Let the host rely on the leaderships in the metadata image.
    ReportLeaderships,
    /// Take or renew this broker's claim on the bucket.
    ClaimBucket,
    /// Report the state of groups and partitions to the monitor.
    ReportStatus,
}

impl ShardContext {
    /// Returns `true` if this process is current enough for `action`.
    pub fn may(&self, action: Action<'_>, now: Now) -> bool {
        match action {
            Action::Acknowledge(followers) => {
                !self.awaits_confirmation(followers, now) && !self.is_isolated(followers, now)
            }
            Action::Mirror => !self.may_be_replaced(now),
            Action::ReportLogEnd
            | Action::ConfirmAssignment
            | Action::DeliverInKeyOrder
            | Action::ClaimBucket
            | Action::ChangeBucket => self.has_lease(now),
            Action::ReportLeaderships => self.has_lease(now) && self.session != Session::ENDLESS,
            Action::ReportStatus => !self.is_session_expired(now),
        }
    }

    /// Handles a heartbeat response, or a change of the active controller.
    pub fn set_session(&mut self, session: Session, now: Now) {
        let is_renewed = session.expires_at != self.session.expires_at && session.expires_at > now.mono;
        self.session = session;

        self.check_pause(now);
        if is_renewed {
            let heartbeat_due_at = self.heartbeat_due_at(now);
            self.pauses.on_renewal(session.lease_expires_at, heartbeat_due_at, now.mono);
        }
    }

    /// Records whether the shard was paused until now.
    pub fn check_pause(&mut self, now: Now) {
        let heartbeat_due_at = self.heartbeat_due_at(now);
        self.pauses.check(self.session.lease_expires_at, heartbeat_due_at, now.mono);
    }

    /// Returns the time by which the next heartbeat should have succeeded.
    fn heartbeat_due_at(&self, now: Now) -> Monotonic {
        if self.session == Session::ENDLESS {
            return Monotonic::NEVER;
        }

        let interval = Duration::from_millis(self.config.node.heartbeat_interval_ms.max(0) as u64);
        now.mono + interval + HEARTBEAT_LATENCY
    }

    /// Returns `true` if the broker has been without a controller for `broker.session.timeout.ms`.
    fn is_session_expired(&self, now: Now) -> bool {
        self.session.expires_at <= now.mono
    }

    /// Returns `true` unless the controller may have fenced this broker.
    fn has_lease(&self, now: Now) -> bool {
        self.session.lease_expires_at > now.mono
    }

    /// Returns `true` if this process was paused since its last heartbeat, so that another one may have its
    /// id. A broker that has only lost its controller keeps serving, as in Kafka.
    fn may_be_replaced(&self, now: Now) -> bool {
        self.pauses.has_long_pause(now.mono)
    }

    /// Returns `true` if this leader may have been replaced during a pause, and neither the controller nor an
    /// in-sync follower has confirmed it since.
    fn awaits_confirmation(&self, followers: Option<&dyn Followers>, now: Now) -> bool {
        if has_bug(Bug::IgnoreShortPause) {
            return self.may_be_replaced(now);
        }

        let Some(resumed_at) = self.pauses.resumed_at(now.mono) else { return false };

        // Only another process with this broker's id can take over a sole replica.
        let Some(followers) = followers else { return self.may_be_replaced(now) };

        if followers.has_fetch_sent_after(resumed_at) {
            return false;
        }

        // Without failure detection, a short pause cannot have cost the leadership, and a leader keeps
        // accepting records although its followers are down.
        if followers.has_any_in_sync() && self.config.node.failure_detection.is_some() {
            return true;
        }

        // The controller may have elected another replica, also from the ELR. But the cluster may have no
        // quorum, so the wait is limited.
        self.may_be_replaced(now) || now.mono < resumed_at + CONTROLLER_WAIT
    }

    /// Returns `true` if this leader has lost both the controller and its in-sync followers. One of them has
    /// probably replaced it, and would discard the records that it acknowledges with `acks=1`.
    fn is_isolated(&self, followers: Option<&dyn Followers>, now: Now) -> bool {
        if self.has_lease(now) {
            return false;
        }

        let Some(detection_time) = self.config.node.failure_detection else { return false };
        let fetch_wait = millis(self.config.replication.fetch_wait_ms_max.into());
        followers
            .is_some_and(|followers| followers.are_silent_for(detection_time.max(2 * fetch_wait), now.mono))
    }
}
