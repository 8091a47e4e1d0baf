//! The decision whether this process is still current enough for an action (docs/decisions/0058).
//!
//! A broker that was paused or isolated does not know whether another broker has its leaderships, or another
//! process its id. But it must keep serving if only the controllers are down. So each [`Action`] needs the
//! evidence that fits the harm that it could do, and [`ShardContext::may`] alone makes that choice.

use std::time::Duration;

use ottla_protocol::time::{Monotonic, Now};

use super::{ShardContext, millis};
use crate::message::Session;
use crate::shard::replica::partition::Partition;

/// Minimum delay of a [check](ShardContext::check_pause) that counts as a pause.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// Time that a heartbeat may take. Until then, no check is needed.
const HEARTBEAT_LATENCY: Duration = Duration::from_millis(250);

/// An action that is wrong if this process has a successor.
#[derive(Clone, Copy)]
pub(crate) enum Action<'a> {
    /// Accept a producer's records for a partition that this broker leads.
    Acknowledge(&'a Partition),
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
            Action::Acknowledge(partition) => !self.may_be_replaced(now) && !self.is_isolated(partition, now),
            Action::Mirror => !self.may_be_replaced(now),
            Action::ReportLogEnd
            | Action::ConfirmAssignment
            | Action::DeliverInKeyOrder
            | Action::ChangeBucket => self.has_lease(now),
            Action::ReportLeaderships => self.has_lease(now) && self.session != Session::ENDLESS,
            Action::ClaimBucket | Action::ReportStatus => !self.is_session_expired(now),
        }
    }

    /// Handles a heartbeat response, or a change of the active controller.
    pub fn set_session(&mut self, session: Session, now: Now) {
        let is_renewed = session.expires_at != self.session.expires_at && session.expires_at > now.mono;
        self.session = session;
        if is_renewed {
            self.schedule_pause_check(now);
        }
    }

    /// Records whether the shard has missed `pause_check_at`.
    pub fn check_pause(&mut self, now: Now) {
        if self.may_be_replaced(now) {
            self.pause_check_at = None;
        } else if self.pause_check_at <= Some(now.mono) {
            self.schedule_pause_check(now);
        }
    }

    fn schedule_pause_check(&mut self, now: Now) {
        let interval = Duration::from_millis(self.config.node.heartbeat_interval_ms.max(0) as u64);
        let has_session = self.session != Session::ENDLESS;
        self.pause_check_at =
            Some(if has_session { now.mono + interval + HEARTBEAT_LATENCY } else { Monotonic::NEVER });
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
        self.pause_check_at.is_none_or(|at| now.mono > at && now.mono.since(at) >= PAUSE_MIN)
    }

    /// Returns `true` if this leader has lost both the controller and its in-sync followers. One of them has
    /// probably replaced it, and would discard the records that it acknowledges with `acks=1`.
    fn is_isolated(&self, partition: &Partition, now: Now) -> bool {
        if self.has_lease(now) {
            return false;
        }

        let Some(detection_time) = self.config.node.failure_detection else { return false };
        let fetch_wait = millis(self.config.replication.fetch_wait_ms_max.into());
        let leader = partition.replicas().and_then(|replicas| replicas.leading());
        leader.is_some_and(|leader| leader.is_isolated_for(detection_time.max(2 * fetch_wait), now.mono))
    }
}
