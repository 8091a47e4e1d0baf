//! Requests that were put in line and wait for their responses.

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

/// A request that was put in line. Dropping it throws the response away.
#[derive(Debug)]
#[must_use = "the response may hold an error"]
pub struct InFlight<R> {
    frame: InFlightFrame,
    marker: PhantomData<fn() -> R>,
}

impl<R: Request> InFlight<R> {
    pub(super) fn new(frame: InFlightFrame) -> Self {
        Self { frame, marker: PhantomData }
    }

    /// Waits for the response.
    pub async fn response(self) -> Result<R::Response, RequestError> {
        let version = self.frame.version;
        let frame = self.frame().await?;
        let decode = |error| RequestError::Decode { api: R::API_KEY.name(), version, error };
        frame::decode_response::<R>(&frame, version).map_err(decode)
    }

    /// Waits for the response and returns its bytes as they came, from the correlation id on.
    pub async fn frame(self) -> Result<Bytes, RequestError> {
        self.frame.frame().await
    }
}

/// A request that was put in line, the type of its response forgotten. Dropping it throws the response away.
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

/// A request that nobody answers, on its way to the socket.
#[derive(Debug)]
#[must_use = "it may not have left"]
pub struct OneWay {
    pub(super) written: oneshot::Receiver<()>,
    pub(super) deadline: Instant,
    pub(super) timeout: Duration,
    pub(super) api: ApiKey,
    pub(super) shared: Arc<Shared>,
}

impl OneWay {
    /// Waits until the request was written to the socket. A connection that takes nothing for so long is given up.
    pub async fn written(mut self) -> Result<(), RequestError> {
        match tokio::time::timeout_at(self.deadline, &mut self.written).await {
            Ok(written) => written.map_err(|_| self.shared.closed_error()),
            Err(_) => Err(overdue(&self.shared, self.api, self.timeout)),
        }
    }
}

impl InFlightFrame {
    /// Waits for the response and returns its bytes as they came, from the correlation id on.
    pub async fn frame(mut self) -> Result<Bytes, RequestError> {
        match tokio::time::timeout_at(self.deadline, &mut self.response).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(_)) => Err(self.shared.closed_error()),
            Err(_) => Err(self.overdue()),
        }
    }

    /// Waits for the response and returns its body, which shares the frame's memory.
    pub async fn body(self) -> Result<Bytes, RequestError> {
        let (api, version) = (self.api, self.version);
        frame::response_body(self.frame().await?, api, version)
    }

    pub(super) fn overdue(&self) -> RequestError {
        overdue(&self.shared, self.api, self.timeout)
    }
}

/// Gives the connection up: what follows would be late, too.
pub(super) fn overdue(shared: &Shared, api: ApiKey, after: Duration) -> RequestError {
    let api = api.name();
    shared.fail(CloseReason::ResponseOverdue { api, after });
    RequestError::TimedOut { api, after }
}
