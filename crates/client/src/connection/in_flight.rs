//! Handles to queued and in-flight requests.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Request;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Shared, frame};
use crate::error::{CloseReason, RequestError};

/// A handle to an in-flight request. Dropping it discards the response.
#[derive(Debug)]
#[must_use = "the response may hold an error"]
pub struct InFlight<R> {
    frame: InFlightFrame,
    is_trusted: bool,
    marker: PhantomData<fn() -> R>,
}

impl<R: Request> InFlight<R> {
    pub(super) fn new(frame: InFlightFrame, is_trusted: bool) -> Self {
        Self { frame, is_trusted, marker: PhantomData }
    }

    /// Waits for the response.
    pub async fn response(self) -> Result<R::Response, RequestError> {
        let version = self.frame.version;
        let is_trusted = self.is_trusted;
        let frame = self.frame().await?;
        let decode = |error| RequestError::Decode { api: R::API_KEY.name(), version, error };
        frame::decode_response::<R>(&frame, version, is_trusted).map_err(decode)
    }

    /// Waits for the response and returns the raw frame, starting at the correlation id.
    pub async fn frame(self) -> Result<Bytes, RequestError> {
        self.frame.frame().await
    }
}

/// An untyped handle to an in-flight request. Dropping it discards the response.
#[derive(Debug)]
#[must_use = "the response may hold an error"]
pub struct InFlightFrame {
    pub(super) response: oneshot::Receiver<Bytes>,
    pub(super) api: ApiKey,
    pub(super) version: i16,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    pub(super) shared: Arc<Shared>,
}

/// A handle to a queued request that has no response.
#[derive(Debug)]
#[must_use = "the request may not have been written"]
pub struct OneWay {
    pub(super) written: oneshot::Receiver<()>,
    pub(super) deadline: Instant,
    pub(super) timeout: Duration,
    pub(super) api: ApiKey,
    pub(super) shared: Arc<Shared>,
}

impl OneWay {
    /// Waits until the request is written to the socket. If the timeout expires first, the connection is
    /// closed.
    pub async fn written(mut self) -> Result<(), RequestError> {
        match self.shared.throttle.timeout_at(self.deadline, self.timeout, &mut self.written).await {
            Ok(written) => written.map_err(|_| self.shared.closed_error()),
            Err(_) => Err(timed_out(&self.shared, self.api, self.timeout)),
        }
    }
}

impl InFlightFrame {
    /// Waits for the response and returns the raw frame, starting at the correlation id.
    pub async fn frame(mut self) -> Result<Bytes, RequestError> {
        match self.shared.throttle.timeout_at(self.deadline, self.timeout, &mut self.response).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(_)) => Err(self.shared.closed_error()),
            Err(_) => Err(self.timed_out()),
        }
    }

    /// Waits for the response and returns its body, which shares the frame's memory.
    pub async fn body(self) -> Result<Bytes, RequestError> {
        let api = self.api;
        let version = self.version;
        frame::response_body(self.frame().await?, api, version)
    }

    pub(super) fn timed_out(&self) -> RequestError {
        timed_out(&self.shared, self.api, self.timeout)
    }
}

/// Closes the connection after a request timeout, because later responses would also be late, and returns the
/// error.
pub(super) fn timed_out(shared: &Shared, api: ApiKey, after: Duration) -> RequestError {
    let api = api.name();
    shared.fail(CloseReason::RequestTimedOut { api, after });
    RequestError::TimedOut { api, after }
}
