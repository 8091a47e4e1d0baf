//! The triggers of a shard's checks for lagging followers: a timer, and the closing of their connections.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_protocol::time::Monotonic;
use ottla_replication::partition::leader::RECONNECT_TIMEOUT;

use super::partition::Replicas;
use crate::request::ConnectionId;
use crate::shard::context::ShardContext;

/// The connections of followers, and the time at which a shard's leaders next check their followers' lag.
///
/// Invariant: every closed connection is part of one whole sweep over the leaders. One that closes during a
/// sweep waits for the next one, because some leaders have been visited already.
#[derive(Debug)]
pub(super) struct FollowerTracker {
    /// The time of the next check. Never, if no leader has followers.
    next_lag_check: Monotonic,
    /// The connections of this shard on which followers fetch.
    connections: BTreeSet<ConnectionId>,
    /// The connections of followers, on any shard, that have closed since the current sweep began.
    closed: BTreeSet<ConnectionId>,
    /// The closed connections that the current sweep passes to the leaders.
    swept: BTreeSet<ConnectionId>,
}

impl FollowerTracker {
    /// Creates the state of a shard without followers.
    pub fn new() -> Self {
        Self {
            next_lag_check: Monotonic::NEVER,
            connections: BTreeSet::new(),
            closed: BTreeSet::new(),
            swept: BTreeSet::new(),
        }
    }

    /// Returns the time of the next check for lagging followers.
    pub fn deadline(&self) -> Monotonic {
        self.next_lag_check
    }

    /// Schedules a check for lagging followers within half of `replica.lag.time.max.ms`, as in Kafka.
    pub fn schedule_lag_check(&mut self, cx: &ShardContext, now: Monotonic) {
        let lag_ms_max = u64::try_from(cx.config.replication.lag_ms_max).unwrap_or(0);
        let interval = Duration::from_millis((lag_ms_max / 2).max(1));
        self.next_lag_check = self.next_lag_check.min(now + interval);
    }

    /// Returns `true` if a check for lagging followers is due. That check schedules the next one.
    pub fn take_due_lag_check(&mut self, now: Monotonic) -> bool {
        let is_due = self.next_lag_check <= now;
        if is_due {
            self.next_lag_check = Monotonic::NEVER;
        }
        is_due
    }

    /// Records that a follower fetches on this connection of the shard.
    pub fn track(&mut self, connection: ConnectionId) {
        self.connections.insert(connection);
    }

    /// Returns `true` if a follower has fetched on this connection of the shard.
    pub fn is_tracked(&self, connection: ConnectionId) -> bool {
        self.connections.contains(&connection)
    }

    /// Forgets a connection of the shard that has closed. Returns `true` if a follower has fetched on it.
    pub fn untrack(&mut self, connection: ConnectionId) -> bool {
        self.connections.remove(&connection)
    }

    /// Keeps the closed connection of a follower, on any shard, for the next sweep.
    pub fn on_disconnected(&mut self, connection: ConnectionId) {
        self.closed.insert(connection);
    }

    /// Selects the closed connections for a new sweep.
    pub fn begin_sweep(&mut self) {
        self.swept = std::mem::take(&mut self.closed);
    }

    /// Notifies a partition's leader of the closed connections of the current sweep. A follower that used one
    /// leaves the ISR unless it fetches again within [`RECONNECT_TIMEOUT`], so a lag check is due then.
    pub fn notify_leader(&mut self, replicas: &mut Replicas, now: Monotonic) {
        if replicas.disconnected(&self.swept, now) {
            self.next_lag_check = self.next_lag_check.min(now + RECONNECT_TIMEOUT);
        }
    }
}
