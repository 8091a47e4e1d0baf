//! Kafka's wire protocol and record formats, and the basic types that all other crates share.
//!
//! This crate does no I/O. It never sizes an allocation by a length that it has not checked against the
//! available bytes.

pub mod api;
pub mod backoff;
pub mod budget;
pub mod clock;
pub mod collect;
pub mod error;
pub mod fetch_response;
pub mod fetch_view;
pub mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod key_hash;
pub mod marks;
pub mod message;
#[expect(clippy::too_many_lines, reason = "generated code, with one line per field or API")]
pub mod messages;
pub mod mirror;
pub mod passwords;
pub mod planted;
pub mod produce_response;
pub mod produce_view;
pub mod properties;
pub mod random;
pub mod record;
pub mod role;
pub mod scram;
pub mod share_fetch_response;
pub mod text;
pub mod throttle_time;
pub mod time;
pub mod types;
pub mod wire;
