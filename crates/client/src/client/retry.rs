//! Retries with exponential backoff and metadata refresh, bounded by the API timeout.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error::{ErrorCode, Retry};
use ottla_protocol::types::BrokerId;
use tokio::time::{Instant, sleep, timeout_at};

use super::{AutoCreate, Client, ClientOptions};
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::error::Error;

/// Cap on timeouts. Longer ones make no practical difference and could overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);
/// Time after which a call that waits for one broker first checks whether that broker has been fenced.
const FENCING_CHECK_DELAY: Duration = Duration::from_secs(1);
/// Interval of the further checks.
const FENCING_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time limit of one call, over all its attempts.
pub(crate) struct Deadline<'a> {
    options: &'a ClientOptions,
    what: &'a str,
    at: Instant,
    /// The time at which the call is reported as slow. `None` once it has been reported, or if the deadline
    /// comes first.
    slow_at: Option<Instant>,
    /// The error of the latest attempt.
    pub(crate) last: Error,
}

impl<'a> Deadline<'a> {
    /// Starts the API timeout of the call `what`.
    pub(crate) fn start(options: &'a ClientOptions, what: &'a str) -> Self {
        let now = Instant::now();
        let at = now + options.api_timeout.min(FOREVER);
        let slow_at = Some(now + ClientOptions::SLOW_CALL).filter(|&slow_at| slow_at < at);
        Self { options, what, at, slow_at, last: Error::NoResponse }
    }

    /// Waits for `step`, or returns `None` at the deadline. The step is pinned by the caller, so that nested
    /// calls do not multiply the size of their futures.
    pub(crate) async fn run<F: Future>(&mut self, mut step: Pin<&mut F>) -> Option<F::Output> {
        // A slow call is reported once, and then continues to wait for the same step.
        if let (Some(slow_at), Some(report)) = (self.slow_at, self.options.on_slow_call) {
            if let Ok(output) = timeout_at(slow_at, step.as_mut()).await {
                return Some(output);
            }
            self.slow_at = None;
            report(self.what, &self.last);
        }

        timeout_at(self.at, step).await.ok()
    }

    /// Returns the error of a call that has timed out after `last`.
    pub(crate) fn timed_out(&self, last: Error) -> Error {
        Error::TimedOut { what: self.what.to_owned(), after: self.options.api_timeout, last: Box::new(last) }
    }
}

impl Client {
    /// Waits for `exchange` with the broker `id`, or fails with [`Error::UnknownBroker`] once that broker is
    /// fenced. A frozen broker keeps its connections open, so the failover would otherwise go unnoticed until
    /// the request timeout.
    pub(crate) async fn unless_fenced<T>(
        &self,
        id: BrokerId,
        exchange: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let fenced = async {
            sleep(FENCING_CHECK_DELAY).await;

            // On a shared connection, the check would queue after the request.
            let client = self.with_own_connections();

            // A fenced broker is missing from the metadata. A refresh that fails proves nothing, so the wait
            // goes on.
            let is_listed = |cluster: Arc<Cluster>| cluster.brokers.contains_key(&id);
            while Box::pin(client.refresh(&[], AutoCreate::Forbidden)).await.map_or(true, is_listed) {
                sleep(FENCING_CHECK_INTERVAL).await;
            }
        };

        tokio::select! {
            biased;
            result = exchange => result,
            () = fenced => Err(Error::UnknownBroker(id.0)),
        }
    }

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
        let mut deadline = Deadline::start(self.options(), what);

        loop {
            let error = match deadline.run(pin!(attempt())).await {
                Some(Ok(value)) => return Ok(value),
                Some(Err(error)) if error.is_retriable() => error,
                Some(Err(error)) => return Err(error),
                None => return Err(deadline.timed_out(deadline.last.clone())),
            };

            // An unknown topic may have just been created, so it is retried, but not for the whole API
            // timeout.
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
                return Err(deadline.timed_out(error));
            }

            tracing::debug!(%error, ?wait, operation = what, "request failed; retrying");
            deadline.last = error;
            deadline.run(pin!(sleep(wait))).await;

            if needs_metadata_refresh(&deadline.last) {
                // A failed refresh shows up as an error in the next attempt.
                deadline.run(pin!(self.refresh(&[], AutoCreate::Forbidden))).await;
            }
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
