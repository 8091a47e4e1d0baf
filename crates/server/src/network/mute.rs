//! The muting of a connection whose client is over a quota: the connection reads and starts no requests until
//! its throttle time is over, but still sends its responses.
//!
//! Source: KIP-219; Kafka `ThrottledChannel`.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::time::Monotonic;
use tokio::time::{Instant, Sleep, sleep_until};

/// The mute state of one connection.
#[derive(Default)]
pub(super) struct Mute {
    /// End of the latest throttle time, which may have passed.
    until: Cell<Monotonic>,
    /// Set until [`Self::poll_end`] has reached `until`. A connection that is not muted thus reads no clock.
    is_active: Cell<bool>,
    timer: RefCell<Option<Pin<Box<Sleep>>>>,
    /// The quota of the latest throttle time.
    cause: Cell<Option<ClientQuotaType>>,
    /// Start of the current throttle time, once [`Self::poll_end`] has read the clock.
    since: Cell<Option<Monotonic>>,
    /// Sum of the throttle times that have ended.
    earlier_time: Cell<Duration>,
}

impl Mute {
    /// Mutes the connection until this time, if it is later than the current end.
    pub(super) fn extend(&self, until: Option<Monotonic>, cause: Option<ClientQuotaType>) {
        if let Some(until) = until.filter(|until| *until > self.until.get()) {
            self.until.set(until);
            self.is_active.set(true);
            self.cause.set(cause);
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Returns the end of the latest throttle time.
    pub(super) fn until(&self) -> Monotonic {
        self.until.get()
    }

    /// Returns the quota of the latest throttle time.
    pub(super) fn cause(&self) -> Option<ClientQuotaType> {
        self.cause.get()
    }

    /// Returns the time for which the connection has been muted before `now`.
    pub(super) fn total_time(&self, now: Monotonic) -> Duration {
        self.earlier_time.get()
            + self.since.get().map_or(Duration::ZERO, |since| now.min(self.until()) - since)
    }

    /// Unmutes the connection if its throttle time is over. Otherwise wakes the task when it is.
    pub(super) fn poll_end(&self, now: impl FnOnce() -> Monotonic, cx: &mut Context<'_>) {
        if !self.is_active() {
            return;
        }

        let now = now();
        if self.since.get().is_none() {
            self.since.set(Some(now));
        }

        // The timer is replaced at each poll, because `extend` may have moved the end.
        let remaining = self.until() - now;
        let mut timer = self.timer.borrow_mut();
        let is_over = remaining.is_zero()
            || timer.insert(Box::pin(sleep_until(Instant::now() + remaining))).as_mut().poll(cx).is_ready();

        if is_over {
            self.is_active.set(false);
            self.earlier_time.set(self.total_time(self.until()));
            self.since.set(None);
            *timer = None;
        }
    }
}
