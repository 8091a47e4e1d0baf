//! Group, transaction and share coordinators as replayed state machines, and the scheduler of delay topics.
//!
//! One coordinator serves one partition of an internal topic, on the broker that leads it. It handles inputs
//! (requests, append results, the time) and returns effects (append these records, send this response); it
//! owns no clock, socket or log. Logged state changes only by replaying a record, with the same code during
//! loading and at run time.
//!
//! ```text
//!            requests, appended, committed, timer            append, respond
//!   host  ------------------------------------->  machine  ------------------>  host
//!            load(record) .. loaded()                        poll_deadline()
//! ```

pub mod delay;
pub mod group;
mod host;
mod journal;
pub mod memory;
mod messages;
pub mod partitioner;
mod record;
pub mod share_partition;
pub mod share_state;
mod timers;
pub mod transaction;
