//! Retries with exponential backoff and metadata refresh, bounded by the API timeout.

use std::time::Duration;

use ottla_protocol::error::{ErrorCode, Retry};
use tokio::time::{Instant, timeout_at};

use super::{AutoCreate, Client};
use crate::backoff::Backoff;
use crate::error::Error;

/// Cap on timeouts. Longer ones make no practical difference and could overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

impl Client {
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.options().retry_backoff, self.options().retry_backoff_max)
    }

    /// Runs `attempt` until it succeeds, fails with a non-retriable error, or `api_timeout` expires. An
    /// attempt in flight at the deadline is canceled, but the broker may still process it.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Error> {
        let started = Instant::now();
        let after = self.options().api_timeout;
        let mut backoff = self.backoff();
        let deadline = started + after.min(FOREVER);
        let timed_out = |last| Error::TimedOut { what: what.to_owned(), after, last: Box::new(last) };
        let mut last = Error::NoResponse;
        loop {
            let error = match timeout_at(deadline, attempt()).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) if error.is_retriable() => error,
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(timed_out(last)),
            };
            let is_unknown_topic = error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            if is_unknown_topic && started.elapsed() >= self.options().unknown_topic_wait {
                return Err(error);
            }
            // No broker was ever reached. Fail fast, so that a command run against a stopped broker does not
            // hang.
            if matches!(error, Error::NoBroker { .. }) && self.cluster().brokers.is_empty() {
                return Err(error);
            }
            let wait = backoff.next_wait();
            if started.elapsed() + wait >= after {
                return Err(timed_out(error));
            }
            tracing::debug!(%error, ?wait, operation = what, "request failed; retrying");
            tokio::time::sleep(wait).await;
            if needs_metadata_refresh(&error) {
                // A failed refresh shows up as an error in the next attempt.
                let _ = timeout_at(deadline, self.refresh(&[], AutoCreate::Forbidden)).await;
            }
            last = error;
        }
    }
}

/// Returns `true` if a metadata refresh may resolve `error`.
fn needs_metadata_refresh(error: &Error) -> bool {
    match error {
        Error::Api { error, .. } => error.code.retry() == Retry::AfterRefresh,
        Error::Connect(_) | Error::Request(_) | Error::NoLeader { .. } | Error::UnknownBroker(_) => true,
        _ => false,
    }
}
