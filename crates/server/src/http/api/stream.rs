//! A request that stays open, and gets a receipt for each JSON object of its body.
//!
//! ```text
//! ┌─► read a group of objects ─► login ─► handler ─► send the receipts ─┐
//! └─────────────────────────────────────────────────────────────────────┘
//! ```
//! A task runs this loop until the response is dropped. Many libraries read nothing until they have sent
//! their body, so the receipts wait in a queue. If that is full, the client is not read from either. While
//! the stream waits for the client, a new connection may replace it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::unfold;
use ottla_protocol::budget::Reservation;
use ottla_protocol::text::{Position, Transcoder};
use ottla_registry::api::{self, ApiError, Code};
use ottla_services::http::{RequestMemory, StreamHandler, combined_status};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::json_objects::JsonObjects;
use super::{Gate, to_api};
use crate::http::connections::Peer;
use crate::http::gate::authenticate;

/// Maximum time to wait for the next complete object.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum time to wait for memory, and the pause between two attempts.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
const MEMORY_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum number of receipts in the queue.
const RECEIPT_COUNT_MAX: usize = 10_000;
/// Estimated bytes for the state and the receipt of one object.
const OBJECT_MEMORY: usize = 1_200;

/// The limits of the first group, which decides the response's status. Many libraries send every body in
/// chunks, and their users check only the status. If such a body ends within these limits, the status covers
/// all of it.
const FIRST_GROUP: GroupLimits =
    GroupLimits { linger: Duration::from_millis(250), count: RECEIPT_COUNT_MAX, size: usize::MAX };
/// The limits of the later groups. They are small, so that the handler finishes in time despite a quota or
/// many invalid records.
const LATER_GROUP: GroupLimits =
    GroupLimits { linger: Duration::from_millis(5), count: 1_000, size: 256 << 10 };

/// A group takes no more objects once it exceeds one of these.
#[derive(Clone, Copy)]
struct GroupLimits {
    /// Time since its first object.
    linger: Duration,
    count: usize,
    /// In bytes. The API's limit for a body applies too.
    size: usize,
}

/// The state of one streaming request.
pub(super) struct Stream {
    gate: Arc<Gate>,
    peer: Peer,
    headers: HeaderMap,
    /// The rest of the request's body, or `None` after its end or an error.
    chunks: Option<BodyDataStream>,
    transcoder: Transcoder,
    objects: JsonObjects,
    handler: Box<dyn StreamHandler>,
    /// The unsent receipts of the last group. An error that has ended the stream follows them.
    receipts: Vec<api::Response>,
    reserved: Reservation,
}

impl Stream {
    pub fn new(
        gate: Arc<Gate>,
        peer: Peer,
        headers: HeaderMap,
        body: Body,
        handler: Box<dyn StreamHandler>,
        reserved: Reservation,
    ) -> Self {
        Self {
            gate,
            peer,
            headers,
            chunks: Some(body.into_data_stream()),
            transcoder: Transcoder::default(),
            objects: JsonObjects::default(),
            handler,
            receipts: Vec::new(),
            reserved,
        }
    }

    /// Handles the first group, which decides the status. The result has the receipts of all groups.
    pub async fn respond(mut self) -> Response {
        self.handle_group(FIRST_GROUP).await;

        // If no record has succeeded, the stream ends, because the cause is probably in the request's head,
        // such as a wrong topic or a user without rights. But 422 is the fault of one record, and the later
        // ones must still be handled.
        if self.receipts.iter().all(|receipt| !matches!(receipt.status, 200 | 422)) {
            self.chunks = None;
        }

        // The status of a stream that continues is 200, and the client finds its errors in the receipts.
        let status = match self.chunks {
            Some(_) => 200,
            None => combined_status(self.receipts.iter().map(|receipt| receipt.status)),
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

        let (sender, receiver) = mpsc::channel(RECEIPT_COUNT_MAX);
        tokio::spawn(async move {
            tokio::select! {
                () = self.run(&sender) => {}
                () = sender.closed() => {}
            }
        });

        // Some clients parse each line, and others each chunk, so each receipt is one line in its own chunk.
        let lines = unfold(receiver, |mut receiver| async move {
            let (line, _reserved) = receiver.recv().await?;
            Some((Ok::<_, Infallible>(line), receiver))
        });
        (status, [(CONTENT_TYPE, "application/json")], Body::from_stream(lines.fuse())).into_response()
    }

    /// Queues the line of each receipt with its memory, and handles the next groups, until the stream ends.
    async fn run(&mut self, queue: &mpsc::Sender<(String, Reservation)>) {
        while !self.receipts.is_empty() {
            for receipt in std::mem::take(&mut self.receipts) {
                let line = receipt.body + "\n";
                let reserved = self.reserved.budget().reserve(line.capacity());
                if queue.send((line, reserved)).await.is_err() {
                    return;
                }
            }
            self.handle_group(LATER_GROUP).await;
        }
    }

    /// Sets `receipts` to those of the next group. There are none only if the stream has ended.
    async fn handle_group(&mut self, limits: GroupLimits) {
        assert!(self.receipts.is_empty());

        // Release the memory of the previous group. Only the bytes that wait in `objects` remain.
        self.reserved.resize(RequestMemory::BASE_SIZE + RequestMemory::BODY_FACTOR * self.objects.size());

        // The objects before an error are handled, as they would be if they had arrived earlier.
        let mut group = Vec::new();
        let read = self.read_group(&mut group, limits).await;
        let handled = self.call_handler(&group).await;

        if let Err(error) = handled.and(read) {
            self.receipts.push(error.into());
            self.chunks = None;
        }
    }

    /// Adds the next object to `group`, and those that follow it within `limits`.
    ///
    /// Errors: the body is malformed, no object arrives in time, or the user's memory stays used up.
    async fn read_group(&mut self, group: &mut Vec<Vec<u8>>, limits: GroupLimits) -> Result<(), ApiError> {
        let size_max = self.gate.api.body_size_max();
        let mut deadline = Instant::now() + IDLE_TIMEOUT;
        let mut size = 0;
        let mut memory_wait = Duration::ZERO;

        while let Some(chunks) = &mut self.chunks
            && group.len() <= limits.count
            && size <= limits.size.min(size_max)
        {
            // Reserve memory for the group and for the buffered bytes, before more are read.
            let needed =
                RequestMemory::BODY_FACTOR * (size + self.objects.size()) + OBJECT_MEMORY * group.len();
            match self.gate.api.memory().grow(&mut self.reserved, needed) {
                Ok(()) => {}
                // Handling the group frees its memory.
                Err(_) if !group.is_empty() => break,
                Err(error) if memory_wait >= MEMORY_TIMEOUT => return Err(error),
                // The user's other streams free theirs after their groups.
                Err(_) => {
                    sleep(MEMORY_BACKOFF).await;
                    memory_wait += MEMORY_BACKOFF;
                    continue;
                }
            }

            if let Some(object) = self.objects.pop(size_max)? {
                if group.is_empty() {
                    deadline = Instant::now() + limits.linger;
                }
                size += object.len();
                group.push(object);
                continue;
            }

            // The next object is incomplete. The deadline is the idle timeout for a group's first object, and
            // the end of the linger time after it.
            match timeout_at(deadline, chunks.next()).await {
                Ok(Some(Ok(chunk))) => {
                    let chunk = self.transcoder.transcode(chunk, Position::Middle).map_err(invalid_body)?;
                    self.objects.push(chunk);
                }
                Ok(Some(Err(error))) => return Err(invalid_body(error)),
                Ok(None) if self.objects.size() > 0 => {
                    return Err(Code::Unprocessable.error("the stream ends within a record"));
                }
                Ok(None) => self.chunks = None,
                Err(_) if group.is_empty() => {
                    let message =
                        format!("the stream has had no record for {IDLE_TIMEOUT:?}; open a new one");
                    return Err(ApiError { code: 408, message });
                }
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Passes a group to the handler, and stores its receipts. The login is checked again for each group.
    ///
    /// Errors: the request's login is no longer valid, such as after its token has expired.
    async fn call_handler(&mut self, group: &[Vec<u8>]) -> Result<(), ApiError> {
        if group.is_empty() {
            return Ok(());
        }

        let Gate { listener, logins, monitor, .. } = &*self.gate;
        let policy = listener.policies.current();
        authenticate(logins, &monitor.sources, policy, &self.peer, &self.headers).await.map_err(to_api)?;

        let _busy = self.peer.activity.busy();
        self.receipts = self.handler.handle(group, &mut self.reserved).await;
        Ok(())
    }
}

fn invalid_body(error: impl std::fmt::Display) -> ApiError {
    Code::BadRequest.error(format!("invalid body: {error}"))
}
