//! Frames of requests and responses.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{FRAME_LENGTH_SIZE, begin_request, decode_response_head, end_frame};
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::{DecodeError, Reader, Writer};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::error::{CloseReason, RequestError};

/// Bytes that are enough for most requests without records.
const USUAL_SIZE: usize = 256;
/// Room for the next read, in bytes.
const READ_SIZE: usize = 64 << 10;
/// The same at most, if the last frame was a large one: the next is probably alike.
const READ_SIZE_MAX: usize = 1 << 20;

/// The whole frame of a request, whose body `write` writes. Errors: its size does not fit the length field.
pub(super) fn encode(
    (api, version): (ApiKey, i16),
    correlation_id: i32,
    client_id: &str,
    write: impl FnOnce(&mut Writer),
) -> Result<Vec<u8>, RequestError> {
    let mut writer = Writer::from(Vec::with_capacity(USUAL_SIZE));
    let start = begin_request(&mut writer, api, version, correlation_id, Some(client_id));
    write(&mut writer);
    end_frame(&mut writer, start, 0)
        .map_err(|too_long| RequestError::TooLarge { api: api.name(), size: too_long.0 })?;
    Ok(writer.into_vec())
}

/// Cuts what a broker sends into responses.
pub(super) struct Responses {
    buffer: BytesMut,
    /// Room for the first read of a response.
    read_size: usize,
    size_max: usize,
}

impl Responses {
    pub(super) fn new(size_max: usize) -> Self {
        Self { buffer: BytesMut::new(), read_size: READ_SIZE, size_max }
    }

    /// The next response, from its correlation id on. If the last one has been let go of, its memory serves again.
    pub(super) fn poll_next(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, CloseReason>> {
        loop {
            let arrived = self.buffer.len();
            // The buffer grows with the bytes that have come, never by what a length field claims.
            let room = match self.frame_end()? {
                Some(end) if end <= arrived => return Poll::Ready(Ok(self.take(end))),
                Some(end) => (end - arrived).min(arrived.max(self.read_size)),
                None => self.read_size,
            };
            if arrived == 0 {
                // Back to the beginning of the memory, which the processor's caches have. Not if somebody still has a response there.
                let _ = self.buffer.try_reclaim(self.buffer.capacity() + 1);
            }
            self.buffer.reserve(room);
            match ready!(pin!(reader.read_buf(&mut self.buffer)).poll(cx)) {
                Ok(0) => return Poll::Ready(Err(CloseReason::Peer)),
                Ok(_) => {}
                Err(error) => return Poll::Ready(Err(CloseReason::Socket(Arc::new(error)))),
            }
        }
    }

    /// Where the first frame ends, if its length has come.
    fn frame_end(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.buffer.first_chunk().copied().map(i32::from_be_bytes) else {
            return Ok(None);
        };
        match usize::try_from(length) {
            Ok(size) if (4..=self.size_max).contains(&size) => Ok(Some(FRAME_LENGTH_SIZE + size)),
            _ => Err(CloseReason::BadResponse(format!(
                "a frame of {length} bytes (at least 4 and at most {} are expected)",
                self.size_max
            ))),
        }
    }

    fn take(&mut self, end: usize) -> Bytes {
        // Twice as large as the last ones were, for a frame that outgrows its room is copied; after a smaller one, a little less.
        self.read_size = (2 * end).max(self.read_size - self.read_size / 8).clamp(READ_SIZE, READ_SIZE_MAX);
        self.buffer.advance(FRAME_LENGTH_SIZE);
        self.buffer.split_to(end - FRAME_LENGTH_SIZE).freeze()
    }
}

/// The request that `frame` answers: the oldest that waits. Errors: there is none, or it has another correlation id.
pub(super) fn answered<T>(frame: &[u8], oldest: Option<T>, id_of: fn(&T) -> i32) -> Result<T, CloseReason> {
    let oldest = oldest.ok_or_else(|| CloseReason::BadResponse("a response to no request".to_owned()))?;
    let (id, expected) = (frame.first_chunk().copied().map(i32::from_be_bytes), id_of(&oldest));
    if id != Some(expected) {
        return Err(CloseReason::BadResponse(format!(
            "a response with correlation id {id:?} where {expected} is expected"
        )));
    }
    Ok(oldest)
}

/// The bytes behind a response's header.
pub(super) fn response_body(mut frame: Bytes, api: ApiKey, version: i16) -> Result<Bytes, RequestError> {
    let mut reader = Reader::new(&frame);
    decode_response_head(&mut reader, api, version).map_err(|error| RequestError::Decode {
        api: api.name(),
        version,
        error,
    })?;
    let start = reader.position();
    frame.advance(start);
    Ok(frame)
}

/// The body of a response frame, header checked off. Bytes after the body are ignored, as Kafka's clients do. A broker that
/// was connected to is trusted with as much memory as its honest answers need.
pub(super) fn decode_response<R: Request>(frame: &Bytes, version: i16) -> Result<R::Response, DecodeError> {
    let mut reader = Reader::shared(frame).trusted();
    decode_response_head(&mut reader, R::API_KEY, version)?;
    R::Response::decode(&mut reader, version)
}
