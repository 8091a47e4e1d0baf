//! The schedule of the flushes that no request requires (docs/design/durability.md#steady-latency).
//!
//! A busy log that is synced only when it rolls sends up to a whole segment to the disk at once. That takes
//! seconds, in which an append waits whenever the file system must read or write its metadata. A flush after
//! every few megabytes keeps the disk's queue short.

use ottla_protocol::random::Random;

use super::Log;

/// Minimum number of bytes between two background flushes of a log. The maximum is twice as much.
const INTERVAL_MIN: usize = 4 << 20;

/// The progress of one log toward its next background flush.
#[derive(Debug)]
pub(super) struct BackgroundFlush {
    /// Number of bytes between two flushes. It differs between logs, because the partitions of a topic often
    /// grow at the same rate, and would otherwise all be flushed at the same moment.
    interval: usize,
    /// Number of bytes written since the last flush of the log's own files began.
    written_size: usize,
}

impl BackgroundFlush {
    pub(super) const fn new(seed: u64) -> Self {
        Self { interval: INTERVAL_MIN + Random::new(seed).below(INTERVAL_MIN), written_size: 0 }
    }

    #[inline]
    pub(super) const fn on_write(&mut self, size: usize) {
        self.written_size += size;
    }

    pub(super) const fn on_flush(&mut self) {
        self.written_size = 0;
    }
}

impl Log {
    /// Returns `true` if the log has grown by 4 to 8 MiB since the last [`Self::flush_ticket`]. Such a flush
    /// only steadies the latency, so the caller may postpone it.
    #[inline]
    #[must_use]
    pub const fn is_background_flush_due(&self) -> bool {
        self.background_flush.written_size >= self.background_flush.interval
    }
}
