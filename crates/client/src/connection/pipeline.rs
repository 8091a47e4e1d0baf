//! A single-owner connection without a background task.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::wire::Writer;
use tokio::io::AsyncWrite;

use super::stream::Stream;
use super::{ConnectionOptions, establish, frame};
use crate::address::Address;
use crate::error::{CloseReason, ConnectError, RequestError};
use crate::versions::ApiVersions;

/// A request that has no response yet.
struct PendingRequest {
    correlation_id: i32,
    api: ApiKey,
    version: i16,
}

/// A re-authentication in progress, which owns the stream.
type Renewal = Pin<Box<dyn Future<Output = Result<Stream, CloseReason>> + Send>>;

/// A pipelined connection to one broker that returns responses in request order. I/O happens only while the
/// owner [polls](Self::poll_response), which avoids the task handoff of a [`Connection`](super::Connection).
/// The owner must enforce timeouts and the in-flight limit.
pub struct Pipeline {
    /// `None` during a re-authentication, and after one has failed.
    stream: Option<Stream>,
    renewal: Option<Renewal>,
    client_id: String,
    versions: ApiVersions,
    /// Frames that are not completely written. `sent` counts the written bytes of the first.
    unsent: VecDeque<Vec<u8>>,
    sent: usize,
    /// The requests without a response, oldest first. It includes the unsent ones.
    in_flight: VecDeque<PendingRequest>,
    correlation_id: i32,
}

impl Pipeline {
    /// Connects to `address`, negotiates versions and authenticates, within `options.connect_timeout`.
    ///
    /// Errors: as for [`Connection::connect`](super::Connection::connect).
    pub async fn connect(address: &Address, options: &ConnectionOptions) -> Result<Self, ConnectError> {
        let open = |reader, writer| Stream::open(reader, writer, &address.host, options);
        let (stream, versions) = establish(address, options, open).await?;
        Ok(Self {
            correlation_id: stream.correlation_id,
            stream: Some(stream),
            renewal: None,
            client_id: options.client_id.clone(),
            versions,
            unsent: VecDeque::new(),
            sent: 0,
            in_flight: VecDeque::new(),
        })
    }

    /// Returns the API versions and features that the broker reported.
    #[must_use]
    pub fn versions(&self) -> &ApiVersions {
        &self.versions
    }

    /// Queues a request whose body `write` encodes. The next poll sends it.
    ///
    /// Errors: [`RequestError::TooLarge`]. The pipeline is unchanged.
    pub fn push(
        &mut self,
        api: ApiKey,
        version: i16,
        write: impl FnOnce(&mut Writer),
    ) -> Result<(), RequestError> {
        self.unsent.push_back(frame::encode((api, version), self.correlation_id, &self.client_id, write)?);
        self.in_flight.push_back(PendingRequest { correlation_id: self.correlation_id, api, version });
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        Ok(())
    }

    /// Writes queued requests and returns the response body for the oldest pending request. If no request is
    /// pending, it still detects a closed connection.
    ///
    /// Errors: the connection closed, or the broker violated the protocol. The pipeline is then unusable.
    pub fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, RequestError>> {
        loop {
            // A re-authentication owns the stream, so nothing else happens until it is complete.
            if let Some(renewal) = &mut self.renewal {
                let renewed = ready!(renewal.as_mut().poll(cx));
                self.renewal = None;
                self.stream = Some(renewed.map_err(RequestError::Closed)?);
            }

            // Read even if the write is pending: a broker may stop reading until its responses are consumed.
            if let Poll::Ready(Err(error)) = self.poll_send(cx) {
                return Poll::Ready(Err(RequestError::Closed(CloseReason::Socket(Arc::new(error)))));
            }

            // A renewal that has just been started must be polled, so that it makes progress and wakes the
            // owner.
            if !self.maybe_start_renewal() {
                break;
            }
        }

        let stream = self.stream.as_mut().ok_or(RequestError::Closed(CloseReason::Local))?;
        let frame =
            ready!(stream.responses.poll_next(&mut stream.reader, cx)).map_err(RequestError::Closed)?;
        let oldest =
            frame::match_request(&frame, self.in_flight.pop_front(), |request| request.correlation_id);
        let PendingRequest { api, version, .. } = oldest.map_err(RequestError::Closed)?;
        Poll::Ready(frame::response_body(frame, api, version))
    }

    /// Starts a re-authentication if it is due, a request waits for it, and every written request has its
    /// response. Returns `true` if it has started one.
    fn maybe_start_renewal(&mut self) -> bool {
        let is_drained =
            !self.unsent.is_empty() && self.sent == 0 && self.unsent.len() == self.in_flight.len();
        let Some(mut stream) = self.stream.take_if(|stream| is_drained && stream.is_renewal_due()) else {
            return false;
        };

        self.renewal = Some(Box::pin(async move { stream.reauthenticate().await.map(|()| stream) }));
        true
    }

    /// Writes the unsent frames, until the session must be renewed.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        while let Some(frame) = self.unsent.front() {
            // A frame that is partly written must be completed first, because the login uses the same stream.
            if self.sent == 0 && stream.is_renewal_due() {
                break;
            }

            match ready!(Pin::new(&mut stream.writer).poll_write(cx, &frame[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
            if self.sent == frame.len() {
                self.unsent.pop_front();
                self.sent = 0;
            }
        }

        Pin::new(&mut stream.writer).poll_flush(cx)
    }
}
