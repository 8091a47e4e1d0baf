//! A connection that has one user, and no task of its own.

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

use super::frame::{self, Responses};
use super::{ConnectionOptions, establish};
use crate::address::Address;
use crate::error::{CloseReason, ConnectError, RequestError};
use crate::transport::{BoxReader, BoxWriter};
use crate::versions::{ApiVersions, Negotiation};

/// Requests to one broker, and their responses in the same order. Bytes move while its owner [polls](Self::poll_response), and
/// nothing passes between tasks, as it does in a [`Connection`](super::Connection). Deadlines, and how many
/// requests may wait, are the owner's business.
pub struct Pipeline {
    reader: BoxReader,
    writer: BoxWriter,
    client_id: String,
    versions: ApiVersions,
    responses: Responses,
    /// Frames that have not left whole, and how much of the first has.
    unsent: VecDeque<Vec<u8>>,
    sent: usize,
    /// Correlation id, API and version of the requests without a response, oldest first.
    unanswered: VecDeque<(i32, ApiKey, i16)>,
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
                responses: Responses::new(options.response_size_max),
                unsent: VecDeque::new(),
                sent: 0,
                unanswered: VecDeque::new(),
                correlation_id: 0,
            };
            let mut negotiation = Negotiation::new();
            loop {
                let answer = pipeline.ask_versions(&negotiation).await;
                if let Some(versions) = negotiation.answered(answer)? {
                    return Ok(Self { versions, ..pipeline });
                }
            }
        })
        .await
    }

    async fn ask_versions(&mut self, negotiation: &Negotiation) -> Result<Bytes, RequestError> {
        let (request, version) = negotiation.question();
        self.push(ApiKey::ApiVersions, version, |writer| request.encode(writer, version))?;
        poll_fn(|cx| self.poll_response(cx)).await
    }

    /// The versions and features that the broker told.
    #[must_use]
    pub fn versions(&self) -> &ApiVersions {
        &self.versions
    }

    /// Puts a request in line, whose body `write` writes. It leaves with the next poll.
    ///
    /// Errors: [`RequestError::TooLarge`]; the pipeline is as it was.
    pub fn push(
        &mut self,
        api: ApiKey,
        version: i16,
        write: impl FnOnce(&mut Writer),
    ) -> Result<(), RequestError> {
        self.unsent.push_back(frame::encode((api, version), self.correlation_id, &self.client_id, write)?);
        self.unanswered.push_back((self.correlation_id, api, version));
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        Ok(())
    }

    /// Sends what is in line, and yields the body of the response to the oldest request. While there is no request it looks out for
    /// the end of the connection.
    ///
    /// Errors: the connection has ended, or the broker has broken the protocol. The pipeline is of no more use.
    pub fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, RequestError>> {
        // A broker may take no more until its responses are read.
        if let Poll::Ready(Err(error)) = self.poll_send(cx) {
            return Poll::Ready(Err(RequestError::Closed(CloseReason::Socket(Arc::new(error)))));
        }
        let frame = ready!(self.responses.poll_next(&mut self.reader, cx)).map_err(RequestError::Closed)?;
        let oldest = frame::answered(&frame, self.unanswered.pop_front(), |request| request.0);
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
