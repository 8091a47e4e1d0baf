//! Framing of requests and responses.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::{Budget, Reservation};
use ottla_protocol::frame::{FRAME_LENGTH_SIZE, begin_request, decode_response_head, end_frame};
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::{DecodeError, Reader, Writer};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::error::{CloseReason, RequestError};

/// Initial buffer capacity in bytes, enough for most requests without records.
const INITIAL_CAPACITY: usize = 256;
/// Minimum buffer space to reserve for a read, in bytes. Every idle connection holds this much, and each
/// shard of a broker has several connections to every other broker.
const READ_SIZE_MIN: usize = 4 << 10;
/// Maximum of the adaptive read size, in bytes. It grows after a large frame, because the next is probably
/// similar.
const READ_SIZE_MAX: usize = 1 << 20;
/// Number of bytes by which the buffer may always grow for an incomplete frame.
const GROWTH_MIN: usize = 64 << 10;
/// Maximum size in bytes of a frame that needs no reservation.
const UNRESERVED_SIZE_MAX: usize = 2 << 20;
/// An empty buffer is freed if it is more than this many times as large as the recent frames need.
const EXCESS_FACTOR_MAX: usize = 8;
/// The first bytes of a TLS alert record: its content type and major version.
const TLS_ALERT: &[u8] = &[21, 3];

/// Encodes a request frame whose body `write` writes. Errors: the size overflows the length prefix.
pub(super) fn encode(
    (api, version): (ApiKey, i16),
    correlation_id: i32,
    client_id: &str,
    write: impl FnOnce(&mut Writer),
) -> Result<Vec<u8>, RequestError> {
    let mut writer = Writer::from(Vec::with_capacity(INITIAL_CAPACITY));
    let start = begin_request(&mut writer, api, version, correlation_id, Some(client_id));
    write(&mut writer);
    end_frame(&mut writer, start, 0)
        .map_err(|too_long| RequestError::TooLarge { api: api.name(), size: too_long.0 })?;
    Ok(writer.into_vec())
}

/// A decoder that splits the byte stream from a broker into response frames.
pub(super) struct FrameDecoder {
    buffer: BytesMut,
    /// Buffer space that suits the recent frames, in bytes.
    wanted_size: usize,
    size_max: usize,
    /// The budget for large frames, and its limit.
    budget: Option<(Budget, usize)>,
    /// The reservation of the frame that is arriving, if it needs one.
    reservation: Option<Reservation>,
}

/// A frame that stays reserved for as long as anything refers to it.
struct ReservedFrame {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl FrameDecoder {
    pub(super) fn new(size_max: usize, budget: Option<(Budget, usize)>) -> Self {
        Self { buffer: BytesMut::new(), wanted_size: READ_SIZE_MIN, size_max, budget, reservation: None }
    }

    /// Reads the next response frame, without its length prefix. Reuses the previous frame's memory if it was
    /// dropped.
    pub(super) fn poll_next(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, CloseReason>> {
        loop {
            let arrived = self.buffer.len();
            let read_size = self.wanted_size.min(READ_SIZE_MAX);

            // Grow the buffer in proportion to the bytes received, because the length prefix is untrusted.
            let reserve_size = match self.frame_end()? {
                Some(end) if end <= arrived => return Poll::Ready(Ok(self.take(end))),
                Some(end) => {
                    self.maybe_reserve(end)?;
                    (end - arrived).min(arrived.max(read_size).max(GROWTH_MIN))
                }
                None => read_size,
            };

            if arrived == 0 {
                // Rewind to the start of the allocation, which is in the CPU cache. This fails if a response
                // still references it.
                let _ = self.buffer.try_reclaim(self.buffer.capacity() + 1);

                // Do not keep a large buffer forever because of one large frame.
                if self.buffer.capacity() / EXCESS_FACTOR_MAX > self.wanted_size {
                    self.buffer = BytesMut::new();
                }
            }

            self.buffer.reserve(reserve_size);
            match ready!(pin!(reader.read_buf(&mut self.buffer)).poll(cx)) {
                Ok(0) => return Poll::Ready(Err(CloseReason::Peer)),
                Ok(_) => {}
                Err(error) => return Poll::Ready(Err(CloseReason::Socket(Arc::new(error)))),
            }
        }
    }

    /// Returns the end position of the first frame, or `None` if its length prefix is incomplete.
    fn frame_end(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.buffer.first_chunk().copied().map(i32::from_be_bytes) else {
            return Ok(None);
        };

        // A frame has at least the four bytes of its correlation id.
        match usize::try_from(length) {
            Ok(size) if (4..=self.size_max).contains(&size) => Ok(Some(FRAME_LENGTH_SIZE + size)),
            _ if self.buffer.starts_with(TLS_ALERT) => {
                Err(CloseReason::BadResponse("a TLS alert, so the port requires TLS".to_owned()))
            }
            Ok(size) if size > self.size_max => Err(CloseReason::TooLarge { size, size_max: self.size_max }),
            _ => Err(CloseReason::BadResponse(format!("a frame of {length} bytes"))),
        }
    }

    /// Reserves and allocates a large frame that ends at `end`, if there is a budget. Errors: it does not
    /// fit.
    fn maybe_reserve(&mut self, end: usize) -> Result<(), CloseReason> {
        let Some((budget, limit)) = &self.budget else { return Ok(()) };
        if end <= UNRESERVED_SIZE_MAX || self.reservation.is_some() {
            return Ok(());
        }

        self.reservation = Some(budget.try_reserve(end, *limit).ok_or(CloseReason::NoMemory(end))?);
        self.buffer.reserve(end - self.buffer.len());
        Ok(())
    }

    /// Removes the complete frame that ends at `end` from the buffer, and returns it without its length
    /// prefix.
    fn take(&mut self, end: usize) -> Bytes {
        // Reserve twice the recent frame size, because a frame that outgrows the buffer is copied. Decay
        // slowly after smaller frames.
        self.wanted_size = (2 * end).max(self.wanted_size - self.wanted_size / 8).max(READ_SIZE_MIN);

        self.buffer.advance(FRAME_LENGTH_SIZE);
        let bytes = self.buffer.split_to(end - FRAME_LENGTH_SIZE).freeze();
        let Some(reservation) = self.reservation.take() else { return bytes };

        // The buffer must not keep the frame's allocation beyond its reservation.
        self.buffer = BytesMut::from(&self.buffer[..]);
        Bytes::from_owner(ReservedFrame { bytes, _reservation: reservation })
    }
}

/// Matches `frame` to the oldest pending request and returns that request. Errors: no request is pending, or
/// the correlation id differs.
pub(super) fn match_request<T>(
    frame: &[u8],
    oldest: Option<T>,
    id_of: fn(&T) -> i32,
) -> Result<T, CloseReason> {
    let oldest =
        oldest.ok_or_else(|| CloseReason::BadResponse("a response without a pending request".to_owned()))?;

    let id = frame.first_chunk().copied().map(i32::from_be_bytes);
    let expected = id_of(&oldest);
    if id != Some(expected) {
        return Err(CloseReason::BadResponse(format!(
            "a response with correlation id {id:?} instead of {expected}"
        )));
    }
    Ok(oldest)
}

/// Returns the bytes after the response header.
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

/// Skips the response header and decodes the body. Trailing bytes are ignored, as in Kafka's clients. The
/// decoder's memory budget does not apply to a trusted broker.
pub(super) fn decode_response<R: Request>(
    frame: &Bytes,
    version: i16,
    is_trusted: bool,
) -> Result<R::Response, DecodeError> {
    let mut reader = if is_trusted { Reader::shared(frame).trusted() } else { Reader::shared(frame) };
    decode_response_head(&mut reader, R::API_KEY, version)?;
    R::Response::decode(&mut reader, version)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Decodes frames of `sizes` bytes, one at a time. Returns the capacity that then waits for the next one.
    fn capacity_after(sizes: impl IntoIterator<Item = u32>) -> usize {
        let mut decoder = FrameDecoder::new(usize::MAX, None);
        let cx = &mut Context::from_waker(Waker::noop());
        for size in sizes {
            let body = vec![7; size as usize];
            let frame = [&size.to_be_bytes()[..], &body].concat();
            assert!(matches!(decoder.poll_next(&mut &frame[..], cx), Poll::Ready(Ok(it)) if it == body));
        }
        let (mut idle, _peer) = tokio::io::duplex(1);
        assert!(decoder.poll_next(&mut idle, cx).is_pending());
        decoder.buffer.capacity()
    }

    #[test]
    fn connection_with_small_responses_has_a_small_buffer() {
        assert_eq!(capacity_after([100; 100]), 4 << 10);
    }

    #[test]
    fn buffer_of_a_large_response_is_freed_after_many_small_ones() {
        assert!(capacity_after([10 << 20].into_iter().chain([100; 5])) >= 10 << 20);
        assert!(capacity_after([10 << 20].into_iter().chain([100; 100])) <= 32 << 10);
    }

    #[test]
    fn large_frame_is_reserved_until_it_is_dropped() {
        let budget = Budget::default();
        let size = 3_u32 << 20;
        let frame = [&size.to_be_bytes()[..], &vec![7; size as usize]].concat();
        let read = || {
            let mut decoder = FrameDecoder::new(usize::MAX, Some((budget.clone(), 4 << 20)));
            decoder.poll_next(&mut &frame[..], &mut Context::from_waker(Waker::noop()))
        };

        let first = read();
        assert!(matches!(read(), Poll::Ready(Err(CloseReason::NoMemory(_)))));

        drop(first);
        assert!(matches!(read(), Poll::Ready(Ok(bytes)) if bytes == frame[4..]));
    }
}
