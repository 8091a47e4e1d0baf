//! Hosts that run shards and nodes on a simulated disk and clock, and builders for their inputs.
//!
//! The unit tests, the integration tests and the fuzz targets share this module. It is built only for tests
//! and with the feature `testkit`. Its functions panic instead of returning errors.

mod broker;
mod cluster;
pub mod metadata;
pub mod node;
pub mod requests;
pub mod sasl;
pub mod wire;

use std::time::Duration;

pub use broker::{BrokerHost, Options, Outcome};
pub use cluster::{Cluster, Ticket};
use ottla_protocol::time::{Monotonic, Now, Timestamp};

/// The default start time of a simulated clock.
pub const START: Now = Now { wall: Timestamp(1_700_000_000_000), mono: Monotonic(0) };

/// Returns `now` with both clocks advanced by `duration`. The wall clock advances in whole milliseconds.
#[must_use]
pub fn advanced(now: Now, duration: Duration) -> Now {
    let millis = i64::try_from(duration.as_millis()).unwrap();
    Now { wall: Timestamp(now.wall.0 + millis), mono: now.mono + duration }
}
