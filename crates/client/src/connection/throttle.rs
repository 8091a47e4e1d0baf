//! The time for which a broker throttles a connection, because the client is over a quota.
//!
//! The broker reads nothing from the connection for that time. The client therefore writes nothing, and does
//! not count the time toward request timeouts. Source: KIP-219; Kafka `NetworkClient.maybeThrottle`.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ottla_protocol::api::ApiKey;
use ottla_protocol::throttle_time;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The end of a connection's latest throttle time.
#[derive(Debug, Default)]
pub(super) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// Applies the throttle time of a response frame.
    pub(super) fn on_response(&self, frame: &[u8], api: ApiKey, version: i16) {
        if let Some(ms @ 1..) = throttle_time::read(frame, api, version) {
            let mut until = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(ms.unsigned_abs().into())));
        }
    }

    /// Waits until the connection is not throttled.
    pub(super) async fn wait(&self) {
        while let Some(until) = self.until().filter(|until| *until > Instant::now()) {
            sleep_until(until).await;
        }
    }

    /// Runs `future` until `deadline`, or until `timeout` after the throttle time if that is later.
    pub(super) async fn timeout_at<F: Future>(
        &self,
        mut deadline: Instant,
        timeout: Duration,
        future: F,
    ) -> Result<F::Output, Elapsed> {
        let mut future = pin!(future);
        loop {
            let elapsed = match timeout_at(deadline, future.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(elapsed) => elapsed,
            };

            // The broker may have throttled the connection in the meantime, and that time does not count.
            let extended = self.until().and_then(|until| until.checked_add(timeout));
            deadline = extended.filter(|extended| *extended > deadline).ok_or(elapsed)?;
        }
    }

    fn until(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
