//! A request that stays open, and gets a receipt for each JSON object of its body.
//!
//! ```text
//! ┌─► read a group of objects ─► login ─► handler ─► send the receipts ─┐
//! └─────────────────────────────────────────────────────────────────────┘
//! ```
//! The response's body drives this loop. So a client that reads no receipts is not read from either, and a
//! stream holds at most one group. While it waits for the client, a new connection may replace it.

use std::collections::VecDeque;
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
use ottla_registry::api::{self, ApiError, Code};
use ottla_services::http::{RequestMemory, StreamHandler, combined_status};
use tokio::time::{Instant, timeout_at};

use super::json_objects::JsonObjects;
use super::{Gate, to_api};
use crate::http::connections::Peer;
use crate::http::gate::authenticate;

/// Maximum time to wait for the next complete object.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Time for which a group takes more objects after its first.
const LINGER: Duration = Duration::from_millis(5);
/// The same for the first group. Many libraries send every body in chunks, and their users check only the
/// status. If such a body ends within this time, the status covers all of it.
const FIRST_LINGER: Duration = Duration::from_millis(250);
/// Maximum number of objects in a group.
const OBJECT_COUNT_MAX: usize = 10_000;
/// Estimated bytes for the state and the receipt of one object.
const OBJECT_MEMORY: usize = 800;

pub(super) struct Stream {
    gate: Arc<Gate>,
    peer: Peer,
    headers: HeaderMap,
    /// The rest of the request's body, or `None` after its end or an error.
    chunks: Option<BodyDataStream>,
    objects: JsonObjects,
    handler: Box<dyn StreamHandler>,
    /// The unsent receipts of the last group. An error that has ended the stream follows them.
    receipts: VecDeque<api::Response>,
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
            objects: JsonObjects::default(),
            handler,
            receipts: VecDeque::new(),
            reserved,
        }
    }

    /// Handles the first group, which decides the status. The body of the result handles the others.
    pub async fn respond(mut self) -> Response {
        self.handle_group(FIRST_LINGER).await;

        // The cause is probably in the request's head, such as a wrong topic or a user without rights.
        if self.receipts.iter().all(|receipt| receipt.status != 200) {
            self.chunks = None;
        }

        let status = match self.chunks {
            Some(_) => 200,
            None => combined_status(self.receipts.iter().map(|receipt| receipt.status)),
        };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

        // Some clients parse each line, and others each chunk, so a receipt is both.
        let lines = unfold(self, |mut stream| async move {
            if stream.receipts.is_empty() {
                stream.handle_group(LINGER).await;
            }
            let line = stream.receipts.pop_front()?.body + "\n";
            Some((Ok::<_, Infallible>(line), stream))
        });
        (status, [(CONTENT_TYPE, "application/json")], Body::from_stream(lines.fuse())).into_response()
    }

    /// Replaces `receipts` with those of the next group. There are none only if the stream has ended.
    async fn handle_group(&mut self, linger: Duration) {
        self.receipts = VecDeque::new();
        self.reserved.resize(RequestMemory::BASE_SIZE + RequestMemory::BODY_FACTOR * self.objects.size());

        // The objects before an error are handled, as they would be if they had arrived earlier.
        let mut group = Vec::new();
        let read = self.read_group(&mut group, linger).await;
        let handled = self.call_handler(&group).await;

        if let Err(error) = handled.and(read) {
            self.receipts.push_back(error.into());
            self.chunks = None;
        }
    }

    /// Adds the next object to `group`, and those that follow it within `linger`.
    ///
    /// Errors: the body is malformed, no object arrives in time, or the user's memory is used up.
    async fn read_group(&mut self, group: &mut Vec<Vec<u8>>, linger: Duration) -> Result<(), ApiError> {
        let size_max = self.gate.api.body_size_max();
        let mut deadline = Instant::now() + IDLE_TIMEOUT;
        let mut size = 0;

        while let Some(chunks) = &mut self.chunks
            && group.len() < OBJECT_COUNT_MAX
            && size < size_max
        {
            let needed =
                RequestMemory::BODY_FACTOR * (size + self.objects.size()) + OBJECT_MEMORY * group.len();
            match self.gate.api.memory().grow(&mut self.reserved, needed) {
                Ok(()) => {}
                Err(error) if group.is_empty() => return Err(error),
                // Handling the group frees its memory.
                Err(_) => break,
            }

            if let Some(object) = self.objects.pop(size_max)? {
                if group.is_empty() {
                    deadline = Instant::now() + linger;
                }
                size += object.len();
                group.push(object);
                continue;
            }

            match timeout_at(deadline, chunks.next()).await {
                Ok(Some(Ok(chunk))) => self.objects.push(chunk),
                Ok(Some(Err(error))) => return Err(Code::BadRequest.error(format!("invalid body: {error}"))),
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

    /// Errors: the request's login is no longer valid, such as after its token has expired.
    async fn call_handler(&mut self, group: &[Vec<u8>]) -> Result<(), ApiError> {
        if group.is_empty() {
            return Ok(());
        }

        let Gate { listener, logins, monitor, .. } = &*self.gate;
        let policy = listener.policies.current();
        authenticate(logins, &monitor.sources, policy, &self.peer, &self.headers).await.map_err(to_api)?;

        let _busy = self.peer.activity.busy();
        self.receipts = self.handler.handle(group, &mut self.reserved).await.into();
        Ok(())
    }
}
