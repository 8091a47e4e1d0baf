//! The audit log, as the clients of a cluster see it (docs/decisions/0085).

mod record;

pub use self::record::{CONTENT_TYPE, DecodeError, RECORD_SIZE_MAX, decode, encode};
