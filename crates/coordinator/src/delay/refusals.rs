//! The backoff of a delayed record that its target would reject.
//!
//! Each attempt appends the record to the delay topic again, so the attempts must become rare. The backoff is
//! added to the due time in the copy's header.

use ottla_protocol::record::queue_headers::{self, DELAY_REFUSALS};
use ottla_protocol::record::reader::StoredRecord;

/// Backoff after the first refusal, in milliseconds. Stored checkpoints depend on it, and on [`COUNT_MAX`].
const FIRST_BACKOFF_MS: i64 = 10_000;
/// Number of refusals from which the backoff stays the same: 43 minutes.
const COUNT_MAX: u8 = 9;

/// The number of times that a record was refused, up to [`COUNT_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refusals(u8);

impl Refusals {
    /// Reads the header of `record`. A producer that forges it only delays its own record.
    pub fn of(record: &StoredRecord<'_>) -> Self {
        let count = queue_headers::number(record.headers, DELAY_REFUSALS).ok().flatten().unwrap_or(0);
        Self(u8::try_from(count).unwrap_or(COUNT_MAX).min(COUNT_MAX))
    }

    pub const fn count(self) -> u8 {
        self.0
    }

    /// Returns the number after one more refusal.
    pub fn next(self) -> Self {
        Self(COUNT_MAX.min(self.0 + 1))
    }

    /// Returns the milliseconds from the due time in the record's headers until its next attempt.
    pub const fn backoff_ms(self) -> i64 {
        match self.0 {
            0 => 0,
            count => FIRST_BACKOFF_MS << (count - 1),
        }
    }
}
