//! A single-owner connection without a background task.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Message;
use ottla_protocol::wire::Writer;
use tokio::io::AsyncWrite;

use super::frame::{self, FrameDecoder};
use super::{ConnectionOptions, establish};
use crate::address::Address;
use crate::error::{CloseReason, ConnectError, RequestError};
use crate::transport::{BoxReader, BoxWriter};
use crate::versions::{ApiVersions, Negotiation};

/// A pipelined connection to one broker that returns responses in request order. I/O happens only while the
/// owner [polls](Self::poll_response), which avoids the task handoff of a [`Connection`](super::Connection).
/// The owner must enforce timeouts and the in-flight limit.
pub struct Pipeline {
    reader: BoxReader,
    writer: BoxWriter,
    client_id: String,
    versions: ApiVersions,
    responses: FrameDecoder,
    /// Frames that are not completely written. `sent` counts the written bytes of the first.
    unsent: VecDeque<Vec<u8>>,
    sent: usize,
    /// Correlation id, API and version of the requests without a response, oldest first.
    in_flight: VecDeque<(i32, ApiKey, i16)>,
    correlation_id: i32,
}

impl Pipeline {
    /// Connects to `address` and negotiates versions, within `options.connect_timeout`.
    ///
    /// Errors: as for [`Connection::connect`](super::Connection::connect).
    pub async fn connect(address: &Address, options: &ConnectionOptions) -> Result<Self, ConnectError> {
        establish(address, options, |reader, writer| async move {
            let mut pipeline = Self {
                reader,
                writer,
                client_id: options.client_id.clone(),
                versions: ApiVersions::default(),
                responses: FrameDecoder::new(options.response_size_max),
                unsent: VecDeque::new(),
                sent: 0,
                in_flight: VecDeque::new(),
                correlation_id: 0,
            };
            let mut negotiation = Negotiation::new();
            loop {
                let body = pipeline.request_versions(&negotiation).await;
                if let Some(versions) = negotiation.on_response(body)? {
                    return Ok(Self { versions, ..pipeline });
                }
            }
        })
        .await
    }

    async fn request_versions(&mut self, negotiation: &Negotiation) -> Result<Bytes, RequestError> {
        let (request, version) = negotiation.next_request();
        self.push(ApiKey::ApiVersions, version, |writer| request.encode(writer, version))?;
        poll_fn(|cx| self.poll_response(cx)).await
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
        self.in_flight.push_back((self.correlation_id, api, version));
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        Ok(())
    }

    /// Writes queued requests and returns the response body for the oldest pending request. If no request is
    /// pending, it still detects a closed connection.
    ///
    /// Errors: the connection closed, or the broker violated the protocol. The pipeline is then unusable.
    pub fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, RequestError>> {
        // Read even if the write is pending: a broker may stop reading until its responses are consumed.
        if let Poll::Ready(Err(error)) = self.poll_send(cx) {
            return Poll::Ready(Err(RequestError::Closed(CloseReason::Socket(Arc::new(error)))));
        }
        let frame = ready!(self.responses.poll_next(&mut self.reader, cx)).map_err(RequestError::Closed)?;
        let oldest = frame::match_request(&frame, self.in_flight.pop_front(), |request| request.0);
        let (_, api, version) = oldest.map_err(RequestError::Closed)?;
        Poll::Ready(frame::response_body(frame, api, version))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(frame) = self.unsent.front() {
            match ready!(Pin::new(&mut self.writer).poll_write(cx, &frame[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
            if self.sent == frame.len() {
                self.unsent.pop_front();
                self.sent = 0;
            }
        }
        Pin::new(&mut self.writer).poll_flush(cx)
    }
}
