//! The muting of a connection whose client is over a quota: the connection reads and starts no requests until
//! its throttle time is over, but still sends its responses.
//!
//! Source: KIP-219; Kafka `ThrottledChannel`.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::task::Context;

use ottla_protocol::time::Monotonic;
use tokio::time::{Instant, Sleep, sleep_until};

/// The mute state of one connection.
#[derive(Default)]
pub(super) struct Mute {
    /// End of the latest throttle time, which may have passed.
    until: Cell<Monotonic>,
    /// Set until [`Self::poll_end`] has reached `until`, so that other connections need not read the clock.
    is_active: Cell<bool>,
    timer: RefCell<Option<Pin<Box<Sleep>>>>,
}

impl Mute {
    /// Mutes the connection until this time, if it is later than the current end.
    pub(super) fn extend(&self, until: Option<Monotonic>) {
        if let Some(until) = until.filter(|until| *until > self.until.get()) {
            self.until.set(until);
            self.is_active.set(true);
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Returns the end of the latest throttle time.
    pub(super) fn until(&self) -> Monotonic {
        self.until.get()
    }

    /// Unmutes the connection if its throttle time is over. Otherwise wakes the task when it is.
    pub(super) fn poll_end(&self, now: impl FnOnce() -> Monotonic, cx: &mut Context<'_>) {
        if !self.is_active() {
            return;
        }
        let (remaining, mut timer) = (self.until() - now(), self.timer.borrow_mut());
        if remaining.is_zero()
            || timer.insert(Box::pin(sleep_until(Instant::now() + remaining))).as_mut().poll(cx).is_ready()
        {
            self.is_active.set(false);
            *timer = None;
        }
    }
}
