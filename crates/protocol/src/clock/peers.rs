//! The active controller's comparison of the nodes' wall clocks. Its own clock counts as one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{TOLERANCE_MS, is_near, skew_ms};
use crate::time::{Monotonic, Now, Timestamp};
use crate::types::BrokerId;

/// Time without a reading after which a node does not count. A new controller also waits this long for the
/// first readings.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The position of one node's clock among the others. A value is its lead over them, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// There is no majority, and no clock is earlier. This is also the result without other clocks, and that
    /// of a controller that compares none.
    NoMajority,
    /// The result depends on nodes that have not reported yet.
    Pending,
    /// The clock belongs to a majority of at least two that agrees with it.
    Confirmed,
    /// The clock is ahead of most others, and of at least two.
    Ahead(i64),
    /// The clock is behind a majority of all nodes. The lead is negative.
    Behind(i64),
    /// There is no majority, and the clock is ahead of another one.
    Disputed(i64),
}

impl Comparison {
    /// Returns `OttlaClockComparison` and `OttlaClockLeadMs` of a heartbeat response.
    #[must_use]
    pub const fn to_wire(self) -> (i8, i64) {
        match self {
            Self::NoMajority => (0, 0),
            Self::Pending => (1, 0),
            Self::Confirmed => (2, 0),
            Self::Ahead(lead_ms) => (3, lead_ms),
            Self::Behind(lead_ms) => (4, lead_ms),
            Self::Disputed(lead_ms) => (5, lead_ms),
        }
    }

    /// Reverses [`Self::to_wire`]. An absent or unknown code is no evidence.
    #[must_use]
    pub const fn from_wire(code: i8, lead_ms: i64) -> Self {
        match code {
            1 => Self::Pending,
            2 => Self::Confirmed,
            3 => Self::Ahead(lead_ms),
            4 => Self::Behind(lead_ms),
            5 => Self::Disputed(lead_ms),
            _ => Self::NoMajority,
        }
    }

    /// Compares one clock with the others. `leads_ms` has its lead over each of them, which is positive if
    /// the other clock shows an earlier time. `pending_count` is the number of nodes that may still report.
    fn of(mut leads_ms: Vec<i64>, pending_count: usize) -> Self {
        leads_ms.sort_unstable();
        let later_count = leads_ms.iter().filter(|lead_ms| **lead_ms < -TOLERANCE_MS).count();
        let earlier_count = leads_ms.iter().filter(|lead_ms| **lead_ms > TOLERANCE_MS).count();
        let agreeing_count = leads_ms.len() - later_count - earlier_count;

        // A node that may still report counts against every majority, so that the first readings do not
        // decide alone.
        let other_count = leads_ms.len() + pending_count;
        let node_count = other_count + 1;

        // The reported lead is the median. Of two medians it is the one closer to zero, which a single node
        // cannot inflate. A dispute reports the smallest lead that exceeds the tolerance.
        if agreeing_count > 0 && 2 * (agreeing_count + 1) > node_count {
            Self::Confirmed
        } else if earlier_count >= 2 && 2 * earlier_count > other_count {
            Self::Ahead(leads_ms[(leads_ms.len() - 1) / 2])
        } else if 2 * later_count > node_count {
            Self::Behind(leads_ms[leads_ms.len() / 2])
        } else if pending_count > 0 {
            Self::Pending
        } else if earlier_count > 0 {
            Self::Disputed(leads_ms[leads_ms.len() - earlier_count])
        } else {
            Self::NoMajority
        }
    }
}

/// The latest reading of each node's wall clock.
#[derive(Debug)]
pub struct PeerClocks {
    own_id: BrokerId,
    started_at: Now,
    readings: BTreeMap<BrokerId, Reading>,
}

#[derive(Debug)]
struct Reading {
    /// The node's time minus the controller's monotonic time. `None` for a node that reports no time.
    skew_ms: Option<i64>,
    received_at: Monotonic,
}

impl PeerClocks {
    /// Creates the table of the node `own_id`, which has become the active controller at `now`.
    #[must_use]
    pub const fn new(own_id: BrokerId, now: Now) -> Self {
        Self { own_id, started_at: now, readings: BTreeMap::new() }
    }

    /// Records a heartbeat. `wall` is `None` if its sender reports no time, as Kafka's brokers do.
    pub fn record(&mut self, id: BrokerId, wall: Option<Timestamp>, now: Now) {
        // The machine may have slept. The readings would then be older than the monotonic clock shows.
        if !is_near(skew_ms(now), skew_ms(self.started_at)) {
            *self = Self::new(self.own_id, now);
        }
        self.readings.retain(|_, reading| now.mono.since(reading.received_at) < SILENCE_MAX);

        let reading = |wall: Option<Timestamp>| Reading {
            skew_ms: wall.map(|wall| skew_ms(Now { wall, ..now })),
            received_at: now.mono,
        };
        self.readings.insert(self.own_id, reading(Some(now.wall)));
        self.readings.insert(id, reading(wall));
    }

    /// Compares the latest reading of a node with those of the others. `registered` has the ids of all
    /// brokers.
    #[must_use]
    pub fn compare(&self, id: BrokerId, registered: &[BrokerId], now: Monotonic) -> Comparison {
        let Some(skew_ms) = self.readings.get(&id).and_then(|reading| reading.skew_ms) else {
            return Comparison::NoMajority;
        };
        let others = self.readings.iter().filter(|(other, _)| **other != id);
        let leads_ms = others.filter_map(|(_, other)| Some(skew_ms.saturating_sub(other.skew_ms?)));

        // A new controller waits for the brokers that have not reported yet. Later, they do not count.
        let is_new = now.since(self.started_at.mono) < SILENCE_MAX;
        let silent = registered.iter().filter(|broker| !self.readings.contains_key(broker));
        let pending_count = if is_new { silent.count() } else { 0 };

        Comparison::of(leads_ms.collect(), pending_count)
    }
}
