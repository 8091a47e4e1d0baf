//! Whether a thread has to wait for a processor: then work that can be done together had better be.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use ottla_protocol::time::Monotonic;

/// How often to look.
const INTERVAL: Duration = Duration::from_millis(100);
/// Whoever waits for this part of the time is pressed.
const PART: u32 = 20;
/// It counts as pressed for so long afterwards: what is saved by doing work together is no reason to stop it.
const AFTERWARDS: Duration = Duration::from_secs(1);

/// How a thread fares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// It gets a processor when it wants one.
    Easy,
    /// It has to wait for one.
    Pressed,
    /// That has led to requests being coalesced, of producers that go on without an answer.
    Streaming,
}

/// The time that one thread has waited for a processor, as the system counts it.
#[derive(Default)]
pub(super) struct Pressure {
    /// `None` where the system does not count it.
    schedstat: Option<File>,
    waited: Cell<Duration>,
    looked_at: Cell<Monotonic>,
    pressed_until: Cell<Monotonic>,
    has_coalesced: Cell<bool>,
}

impl Pressure {
    /// Looks at the thread that calls this.
    pub(super) fn of_this_thread() -> Self {
        Self { schedstat: File::open("/proc/thread-self/schedstat").ok(), ..Self::default() }
    }

    /// Requests of one connection were handled together.
    pub(super) fn note_coalesced(&self) {
        self.has_coalesced.set(true);
    }

    /// How the thread has fared since the last time, if it is time to look.
    pub(super) fn look(&self, now: Monotonic) -> Option<Load> {
        let passed = now.since(self.looked_at.get());
        if passed < INTERVAL {
            return None;
        }
        self.looked_at.set(now);
        let mut text = [0; 64];
        let size = self.schedstat.as_ref()?.read_at(&mut text, 0).ok()?;
        Some(self.judge(waited(&text[..size])?, passed, now))
    }

    /// The thread has `waited` for so long in all its life, and so much time has `passed` since the last look.
    fn judge(&self, waited: Duration, passed: Duration, now: Monotonic) -> Load {
        let before = self.waited.replace(waited);
        let is_pressed = waited.saturating_sub(before) * PART > passed;
        if is_pressed {
            self.pressed_until.set(now + AFTERWARDS);
        }
        match (self.has_coalesced.take(), is_pressed) {
            (true, _) => Load::Streaming,
            (false, true) => Load::Pressed,
            (false, false) => Load::Easy,
        }
    }

    /// Whether the thread was pressed a moment ago.
    pub(super) fn is_recent(&self, now: Monotonic) -> bool {
        now < self.pressed_until.get()
    }
}

/// The second of three numbers: nanoseconds on a processor, nanoseconds of waiting for one, how often it got one.
fn waited(schedstat: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(schedstat).ok()?;
    text.split_whitespace().nth(1)?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_streams_only_as_long_as_requests_are_coalesced() {
        let (pressure, mut now) = (Pressure::default(), Monotonic(0));
        for (waited_ms, has_coalesced, load) in [
            (5, false, Load::Easy),
            (11, false, Load::Pressed),
            (30, true, Load::Streaming),
            (30, true, Load::Streaming),
            (50, false, Load::Pressed),
            (50, false, Load::Easy),
        ] {
            now = now + INTERVAL;
            if has_coalesced {
                pressure.note_coalesced();
            }
            assert_eq!(pressure.judge(Duration::from_millis(waited_ms), INTERVAL, now), load, "at {now:?}");
        }
    }

    #[test]
    fn the_time_of_waiting_is_read() {
        assert_eq!(waited(b"1203 128772 1\n"), Some(Duration::from_nanos(128_772)));
        assert_eq!(waited(b"1203"), None);
    }
}
