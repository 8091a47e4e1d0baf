//! The bounds on the number, the size and the duration of requests.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::StreamExt;
use hyper::body::{Frame, SizeHint};
use ottla_console::HttpError;
use ottla_protocol::text::{Decoder, Encoding, Position};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connections::Peer;

/// Maximum time to wait for a slot.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to receive the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time until a handler starts its response.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
/// Size in bytes of the pieces in which a response is passed to its connection.
const PIECE_SIZE: usize = 64 << 10;

/// The bound on concurrent requests of one kind. A request keeps its slot until its response has been sent,
/// so the slots also bound the memory of responses to slow readers.
pub(super) struct Slots(Arc<Semaphore>);

impl Slots {
    pub fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Runs `handler` once a slot is free.
    ///
    /// Errors: no slot became free, or the handler failed or took too long.
    pub async fn run(
        &self,
        peer: &Peer,
        handler: impl Future<Output = Result<Response, HttpError>>,
    ) -> Result<Response, HttpError> {
        let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, Arc::clone(&self.0).acquire_owned()).await else {
            let message = "this node is serving too many requests; try again, or use another node";
            return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        };

        // Both guards live until the response has been sent, so a slow reader keeps its slot.
        let slot = (permit, peer.activity.busy());
        let Ok(response) = timeout(HANDLER_TIMEOUT, handler).await else {
            let message = "the cluster did not respond in time; a requested change may still take effect";
            return Err(HttpError::new(StatusCode::GATEWAY_TIMEOUT, message));
        };

        Ok(hold_until_sent(response?, slot))
    }
}

/// Returns the same response, which drops `slot` once it has been sent.
pub(super) fn hold_until_sent(response: Response, slot: impl Send + 'static) -> Response {
    response.map(|body| Body::new(SlotBody { body, rest: Bytes::new(), _slot: Box::new(slot) }))
}

/// Reads the body of a request, and returns its text in UTF-8. `admit` gets its size whenever that grows.
///
/// Errors: it has more than `size_max` bytes, is not admitted, is incomplete, is not text, or arrives too
/// slowly.
pub(super) async fn read_body(
    body: Body,
    size_max: usize,
    mut admit: impl FnMut(usize) -> Result<(), HttpError>,
) -> Result<Bytes, HttpError> {
    let too_large = || {
        let message = format!("the body of this request may have at most {size_max} bytes");
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };

    // A declared length is rejected before anything is read. A chunked body is checked as it arrives.
    if body.size_hint().lower() > size_max as u64 {
        return Err(too_large());
    }

    let reading = async {
        let mut chunks = body.into_data_stream();
        let mut decoder = Decoder::new(Encoding::Utf8);
        let mut text = String::new();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(invalid_body)?;
            let decoded = decoder.decode(&chunk, Position::Middle).map_err(invalid_body)?;
            if decoded.len() > size_max - text.len() {
                return Err(too_large());
            }

            admit(text.len() + decoded.len())?;
            text.push_str(&decoded);
        }

        // This fails if the body ends within a character, and otherwise returns no text.
        decoder.decode(&[], Position::End).map_err(invalid_body)?;
        Ok(text.into())
    };

    let timed_out = || HttpError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time");
    timeout(BODY_TIMEOUT, reading).await.map_err(|_| timed_out())?
}

fn invalid_body(error: impl std::fmt::Display) -> HttpError {
    HttpError::bad_request(format!("invalid body: {error}"))
}

/// The body of a response, with the slot of its request. hyper drops a body, and so would free the slot, as
/// soon as it has buffered the last frame, however large that is. This body therefore yields small frames.
struct SlotBody {
    body: Body,
    /// The unsent part of the current frame of `body`.
    rest: Bytes,
    _slot: Box<dyn Send>,
}

impl HttpBody for SlotBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => self.rest = frame.into_data().unwrap_or_default(),
                other => return Poll::Ready(other),
            }
        }

        let size = self.rest.len().min(PIECE_SIZE);
        // The piece is copied, because a slice would keep the whole frame allocated after the slot is freed.
        Poll::Ready(Some(Ok(Frame::data(Bytes::copy_from_slice(&self.rest.split_to(size))))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::new, |size| SizeHint::with_exact(size + self.rest.len() as u64))
    }
}
