//! One client connection: frames in, responses out, in request order.
//!
//! A request starts when its [`RequestClass`] allows it, which for most is after all earlier ones have completed.
//! A connection keeps reading while requests may overlap, up to [`Limits::requests_in_flight`] requests and
//! [`Limits::response_bytes`] of unsent responses; past that it stops reading, and TCP slows the client down.
//! Small frames are read through a buffer that all connections of a shard share, so that an idle connection holds
//! none; a frame that has not arrived whole waits in a buffer of its own, which grows only as bytes arrive.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use ottla_broker::budget::Reservation;
use ottla_broker::request::RequestId;
use ottla_broker::request::connection::ConnectionState;
use ottla_broker::request::ordering::RequestClass;
use ottla_broker::request::response::{Answer, ResponseSink};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::FRAME_LENGTH_SIZE;
use ottla_protocol::time::Monotonic;
use tokio::io::{AsyncRead, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;

use super::budget::{Awaited, Claim, Line};
use super::output::Output;
use super::shard_thread::ShardHost;

/// Bounds of one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Largest request frame in bytes, without its size field (`socket.request.max.bytes`).
    pub frame_bytes: usize,
    /// Requests that may wait for their response at once.
    pub requests_in_flight: usize,
    /// Bytes of requests that wait for their response, and of responses that wait for their turn, past which no further
    /// request is taken.
    pub waiting_bytes: usize,
    /// Unsent response bytes past which no further request is taken.
    pub response_bytes: u64,
}

/// Frames from this size on are read straight into a buffer of the connection's own.
const LARGE_FRAME: usize = 48 * 1024;
/// So many bytes of large requests are taken before the responses to them leave.
const READ_BEFORE_A_SEND: usize = 256 * 1024;
/// Time after which a connection with more requests yields to the other connections of its shard.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// First size of a buffer for a frame that has not arrived whole.
const PARTIAL_MIN: usize = 4 * 1024;

/// The part of a connection that its shard's host reaches: responses that come later, and the wish to close.
pub(super) struct Mailbox {
    listener: Arc<str>,
    slots: RefCell<Slots>,
    waker: RefCell<Option<Waker>>,
    closed: Cell<bool>,
    finishing: Cell<bool>,
    /// The client has shut down its sending side, or has closed the connection: TCP shows no difference.
    is_half_closed: Cell<bool>,
    claim: RefCell<Claim>,
    active_at: Cell<Monotonic>,
    /// Bytes of responses in memory that the socket has not taken.
    unsent_bytes: Cell<usize>,
}

#[derive(Default)]
struct Slots {
    /// Sequence number of the first slot.
    first: u64,
    queue: VecDeque<Slot>,
    /// Bytes of all slots.
    bytes: usize,
}

/// One request, until its response leaves.
struct Slot {
    /// Size of the request, and of what was answered to it at once.
    bytes: usize,
    class: RequestClass,
    response: Option<ResponseSink>,
}

impl Slots {
    fn push(&mut self, class: RequestClass, bytes: usize, response: Option<ResponseSink>) {
        self.bytes += bytes;
        self.queue.push_back(Slot { bytes, class, response });
    }

    /// Returns `true` if a request of this class may start now.
    fn admits(&self, class: RequestClass) -> bool {
        self.queue.iter().all(|earlier| class.may_overlap(earlier.class))
    }

    /// The response of the first slot, if it is there.
    fn pop_due(&mut self) -> Option<ResponseSink> {
        let response = self.queue.front_mut()?.response.take()?;
        let slot = self.queue.pop_front()?;
        self.bytes -= slot.bytes;
        self.first += 1;
        Some(response)
    }
}

impl Mailbox {
    pub(super) fn new(listener: Arc<str>, claim: Claim, now: Monotonic) -> Self {
        Self {
            listener,
            slots: RefCell::default(),
            waker: RefCell::default(),
            closed: Cell::new(false),
            finishing: Cell::new(false),
            is_half_closed: Cell::new(false),
            claim: RefCell::new(claim),
            active_at: Cell::new(now),
            unsent_bytes: Cell::new(0),
        }
    }

    /// Name of the listener that the connection came through.
    pub(super) fn listener(&self) -> &str {
        &self.listener
    }

    /// Takes the response of an earlier request.
    pub(super) fn deliver(&self, sequence: u64, response: ResponseSink) {
        let mut slots = self.slots.borrow_mut();
        let Some(index) = sequence.checked_sub(slots.first) else { return };
        let size = response.memory_size();
        let Some(slot) = usize::try_from(index).ok().and_then(|index| slots.queue.get_mut(index)) else {
            return;
        };
        slot.bytes += size;
        slot.response = Some(response);
        slots.bytes += size;
        // The response that is due next gives the connection something to do, and a large one something to count.
        let concerns = index == 0 || size >= LARGE_FRAME;
        drop(slots);
        if concerns {
            self.wake();
        }
    }

    /// Ends the connection as soon as it runs.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    /// Ends the connection when what was asked is answered.
    pub(super) fn finish(&self) {
        self.finishing.set(true);
        self.wake();
    }

    /// See [`Claim::is_overdue`].
    pub(super) fn is_overdue(&self, passed: Duration) -> bool {
        self.claim.borrow_mut().is_overdue(passed)
    }

    /// When the last bytes came in or left.
    pub(super) fn active_at(&self) -> Monotonic {
        self.active_at.get()
    }

    /// Returns `true` if the connection only remains open to complete the requests it has received.
    pub(super) fn is_draining(&self) -> bool {
        self.finishing.get() || self.is_half_closed.get()
    }

    /// Bytes of unsent responses, and whether the connection is already closing and about to release them.
    pub(super) fn unsent(&self) -> (usize, bool) {
        (self.unsent_bytes.get(), self.closed.get())
    }

    /// Whether no request waits for its response.
    pub(super) fn is_idle(&self) -> bool {
        self.slots.borrow().queue.is_empty()
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// Serves one connection until either side closes it.
pub(super) async fn serve(
    mut stream: TcpStream,
    host: Rc<ShardHost>,
    state: ConnectionState,
    mailbox: Rc<Mailbox>,
) {
    let (stream, write_half) = stream.split();
    // Clients send no priority data, so this completes at the client's FIN or reset. Unlike a read, it does
    // so while requests that may not start yet are still in the socket.
    let mut half_closed = pin!(write_half.ready(Interest::PRIORITY));
    let mut connection = Connection {
        stream,
        limits: host.limits(),
        unsent: RefCell::new(host.response_budget().reserve(0)),
        slice_end: Monotonic::NEVER,
        host,
        state,
        mailbox,
        partial: Partial::default(),
        output: Output::default(),
        sequence: 0,
        in_line: None,
        blocked: None,
        half_close_reported_at: None,
        ending: None,
    };
    let served = poll_fn(|cx| {
        let is_half_closed = &connection.mailbox.is_half_closed;
        if !is_half_closed.get() && half_closed.as_mut().poll(cx).is_ready() {
            is_half_closed.set(true);
        }
        connection.poll(cx)
    });
    // An error here is the peer's going away or its nonsense: it ends this connection and concerns nobody else.
    if let Err(reason) = served.await {
        tracing::debug!(peer = %connection.state.peer(), %reason, "connection closed");
    }
}

struct Connection<'a> {
    stream: ReadHalf<'a>,
    limits: Limits,
    host: Rc<ShardHost>,
    state: ConnectionState,
    mailbox: Rc<Mailbox>,
    partial: Partial,
    output: Output,
    /// The size of `output` in the broker's budget for unsent responses.
    unsent: RefCell<Reservation>,
    /// End of the current [`TIME_SLICE`].
    slice_end: Monotonic,
    /// Sequence number of the next request.
    sequence: u64,
    /// Sequence number of the last request that had to stand in line for memory.
    in_line: Option<u64>,
    /// Class of the first frame in `partial`, if that frame waits for earlier requests to complete.
    blocked: Option<RequestClass>,
    /// Value of `sequence` when the shard was last notified that the connection is half closed.
    half_close_reported_at: Option<u64>,
    /// Why the connection ends once the responses that are due have left.
    ending: Option<io::Error>,
}

/// Bytes received of frames that have not been handed on. `buffer` is initialised in full; `filled` of it count.
#[derive(Default)]
struct Partial {
    buffer: Vec<u8>,
    filled: usize,
    /// Size of the last large frame with its size field, 0 after a small one: the next is probably alike.
    large: usize,
}

impl Connection<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.slice_end = self.host.monotonic() + TIME_SLICE;
        loop {
            self.host.end_round();
            self.report_half_close();
            if self.mailbox.closed.get() {
                return Poll::Ready(Err(io::Error::other("closed by the broker")));
            }
            if self.mailbox.finishing.get() && self.ending.is_none() {
                self.ending = Some(io::Error::other("the broker or the listener is shutting down"));
            }
            self.collect_due();
            let sent_before = self.output.sent_in_all;
            let flushed = self.output.poll_flush(self.stream.as_ref(), self.host.read_buffer(), cx)?;
            if self.output.sent_in_all != sent_before {
                self.moved(self.output.sent_in_all - sent_before);
            }
            if let Some(reason) = self.ending.take() {
                // What was asked before the nonsense is still answered.
                if flushed.is_ready() && self.mailbox.is_idle() {
                    return Poll::Ready(Err(reason));
                }
                self.ending = Some(reason);
                return self.park(cx);
            }
            if flushed.is_pending() && self.output.sink.size() > self.limits.response_bytes {
                return self.park(cx);
            }
            if !self.may_take() {
                return self.park(cx);
            }
            if self.partial.filled > 0 && (self.take_buffered() || self.blocked.is_some()) {
                if self.is_slice_over() {
                    return self.yield_now(cx);
                }
                continue;
            }
            self.count_held();
            let read = if self.host.budget().is_short() {
                self.poll_one_request(cx)
            } else {
                // A request keeps its place until it is whole: the room is gone as soon as all who waited have read a little.
                if self.in_line != Some(self.sequence) {
                    self.mailbox.claim.borrow_mut().leave();
                }
                self.poll_requests(cx)
            };
            match read? {
                Poll::Ready(0) => self.ending = Some(io::Error::other("closed by the client")),
                Poll::Ready(_) if self.is_slice_over() => return self.yield_now(cx),
                Poll::Ready(_) => {
                    // First the others that have something to read. Then what all wrote shares a sync, and a client of many
                    // connections is woken once.
                    self.count_held();
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Pending => return self.park(cx),
            }
        }
    }

    /// Notifies the shard of a half close, again after every request that has started since.
    fn report_half_close(&mut self) {
        if self.mailbox.is_half_closed.get() && self.half_close_reported_at != Some(self.sequence) {
            self.half_close_reported_at = Some(self.sequence);
            self.host.half_closed(self.state.id());
        }
    }

    /// Reads and hands on what is there; several large requests, if they come one behind the other, so that their responses leave
    /// together: a send that wakes the client costs as much as a request's CRC. Returns the number of bytes read, 0 at the end.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut read = ready!(self.poll_fill(cx))?;
        let mut is_open = read > 0;
        while is_open
            && read < READ_BEFORE_A_SEND
            && self.partial.large > 0
            && self.ending.is_none()
            && self.output.sink.splices.is_empty()
            && self.may_take()
            && !self.is_slice_over()
        {
            match self.poll_fill(cx)? {
                Poll::Ready(more) if more > 0 => read += more,
                // Both are met again once the responses have left.
                _ => is_open = false,
            }
        }
        Poll::Ready(Ok(read))
    }

    /// The same while memory is short: no further than to the end of a request, and only what the budget grants.
    fn poll_one_request(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.partial.filled == 0 {
            // Who holds more than a share is woken by the responses that end it, and keeps the turn so long.
            if !self.mailbox.claim.borrow_mut().take_from_share(PARTIAL_MIN as u64) {
                return Poll::Pending;
            }
            return self.poll_fill_shared(PARTIAL_MIN, cx);
        }
        let size = frame_end(self.partial.bytes()).unwrap_or(FRAME_LENGTH_SIZE);
        let missing = size.saturating_sub(self.partial.filled).max(1);
        if self.partial.is_full() {
            let mut claim = self.mailbox.claim.borrow_mut();
            if !claim.take_from_share(missing as u64) {
                self.in_line = Some(self.sequence);
                if !claim.take_turn(self.partial.line(), size as u64, cx.waker()) {
                    return Poll::Pending;
                }
            }
        }
        self.poll_fill_own(missing, cx)
    }

    /// Reports the connection's memory to the budget.
    fn count_held(&self) {
        let waiting = self.mailbox.slots.borrow().bytes;
        let bytes = self.partial.buffer.len() + self.output.sink.memory_size() + waiting;
        let would_read = self.partial.filled > 0 && !self.partial.is_full() && self.may_take();
        let awaited =
            if would_read || !self.output.sink.is_empty() { Awaited::Client } else { Awaited::Broker };
        self.mailbox.claim.borrow_mut().set(bytes as u64, awaited);
        let unsent = self.output.sink.bytes.len();
        if unsent != self.mailbox.unsent_bytes.get() {
            self.unsent.borrow_mut().resize(unsent);
            if unsent > self.mailbox.unsent_bytes.replace(unsent) {
                self.host.limit_unsent_responses(self.state.id());
            }
        }
    }

    fn is_slice_over(&self) -> bool {
        self.host.monotonic() >= self.slice_end
    }

    /// Continues after the runtime has polled the sockets. A task that only wakes itself runs dozens of times first.
    fn yield_now(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.count_held();
        let _ = pin!(tokio::task::yield_now()).poll(cx);
        Poll::Pending
    }

    /// So many bytes have come in or left.
    fn moved(&self, bytes: u64) {
        self.mailbox.active_at.set(self.host.monotonic());
        self.mailbox.claim.borrow_mut().moved(bytes);
    }

    /// Waits for the socket or the budget (which have our waker where it matters), or for a response.
    fn park(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.count_held();
        let mut waker = self.mailbox.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            *waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    fn may_take(&self) -> bool {
        let slots = self.mailbox.slots.borrow();
        slots.queue.len() < self.limits.requests_in_flight
            && slots.bytes < self.limits.waiting_bytes
            && self.blocked.is_none_or(|class| slots.admits(class))
    }

    /// Moves the responses whose turn has come to the output.
    fn collect_due(&mut self) {
        let mut slots = self.mailbox.slots.borrow_mut();
        while let Some(response) = slots.pop_due() {
            if response.is_broken {
                self.ending = Some(io::Error::other("a response that no frame can hold"));
                break;
            }
            self.output.sink.append(response);
        }
    }

    /// Hands on whole frames that wait in the connection's own buffer. True if any was there.
    fn take_buffered(&mut self) -> bool {
        let mut buffer = std::mem::take(&mut self.partial.buffer);
        let consumed = self.take_frames(&mut buffer[..self.partial.filled]);
        if consumed > 0 {
            buffer.copy_within(consumed..self.partial.filled, 0);
        }
        self.partial.filled -= consumed;
        self.partial.buffer = buffer;
        self.partial.release_if_empty(&self.host);
        consumed > 0
    }

    /// Reads once, and hands on the frames that are whole. Returns the number of bytes read, 0 at the end.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.partial.buffer.is_empty() && self.partial.large == 0 {
            self.poll_fill_shared(usize::MAX, cx)
        } else {
            self.poll_fill_own(usize::MAX, cx)
        }
    }

    fn poll_fill_own(&mut self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let room = self.partial.make_room(&self.host);
        let size = room.len().min(bytes_max);
        let mut into = ReadBuf::new(&mut room[..size]);
        let read = match Pin::new(&mut self.stream).poll_read(cx, &mut into) {
            Poll::Ready(result) => result.map(|()| into.filled().len())?,
            Poll::Pending => {
                self.partial.release_if_empty(&self.host);
                return Poll::Pending;
            }
        };
        self.partial.filled += read;
        self.moved(read as u64);
        if read > 0 {
            self.take_buffered();
        }
        Poll::Ready(Ok(read))
    }

    fn poll_fill_shared(&mut self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let host = Rc::clone(&self.host);
        let mut shared = host.read_buffer().borrow_mut();
        let room = shared.len().min(bytes_max);
        let mut into = ReadBuf::new(&mut shared[..room]);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut into))?;
        let read = into.filled().len();
        self.moved(read as u64);
        let consumed = self.take_frames(&mut shared[..read]);
        let rest = &shared[consumed..read];
        if !rest.is_empty() {
            self.partial.buffer = with_room(rest, &host);
            self.partial.filled = rest.len();
        }
        Poll::Ready(Ok(read))
    }

    /// Hands on every whole frame of `bytes`, as far as the bounds allow. Returns the number of bytes that are done with.
    fn take_frames(&mut self, bytes: &mut [u8]) -> usize {
        let mut consumed = 0;
        self.blocked = None;
        while let Some(size) = bytes.get(consumed..consumed + 4) {
            let size = i32::from_be_bytes([size[0], size[1], size[2], size[3]]);
            let size = usize::try_from(size).ok().filter(|size| *size <= self.limits.frame_bytes);
            let Some(size) = size else {
                self.ending = Some(io::Error::new(io::ErrorKind::InvalidData, "impossible frame size"));
                consumed = bytes.len();
                break;
            };
            let end = consumed + 4 + size;
            if end > bytes.len() || !self.may_take() || self.output.sink.size() > self.limits.response_bytes {
                break;
            }
            if consumed > 0 && self.is_slice_over() {
                break;
            }
            let class = RequestClass::of(&bytes[end - size..end]);
            if !self.mailbox.slots.borrow().admits(class) {
                self.blocked = Some(class);
                break;
            }
            self.partial.large = if size >= LARGE_FRAME { 4 + size } else { 0 };
            consumed = end;
            if let Err(reason) = self.take_frame(class, &mut bytes[end - size..end]) {
                self.ending = Some(reason);
                consumed = bytes.len();
                break;
            }
        }
        consumed
    }

    fn take_frame(&mut self, class: RequestClass, frame: &mut [u8]) -> io::Result<()> {
        let request = RequestId { connection: self.state.id(), sequence: self.sequence };
        let is_next = self.mailbox.slots.borrow().queue.is_empty();
        let mut later = ResponseSink::default();
        let sink = if is_next { &mut self.output.sink } else { &mut later };
        let answer = self.host.request(&mut self.state, request, frame, sink);
        let sink_is_broken = sink.is_broken;
        self.sequence += 1;
        let mut slots = self.mailbox.slots.borrow_mut();
        if sink_is_broken {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a response that no frame can hold"));
        }
        match answer {
            Answer::Close => return Err(io::Error::new(io::ErrorKind::InvalidData, "bad request")),
            Answer::Ready | Answer::Nothing if is_next => slots.first = self.sequence,
            Answer::Ready | Answer::Nothing => {
                slots.push(class, frame.len() + later.memory_size(), Some(later))
            }
            Answer::Later => slots.push(class, frame.len(), None),
        }
        Ok(())
    }
}

/// Where the frame ends that `bytes` begin with, if its size has arrived.
fn frame_end(bytes: &[u8]) -> Option<usize> {
    usize::try_from(i32::from_be_bytes(*bytes.first_chunk()?)).ok().map(|size| FRAME_LENGTH_SIZE + size)
}

/// Whether a request, from behind its size field on, is a Produce.
fn is_produce(request: &[u8]) -> bool {
    request.starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

/// A buffer that has the beginning of a frame, and room for more. A claimed size alone reserves nothing: the room is for as much
/// again as has arrived.
fn with_room(begun: &[u8], host: &ShardHost) -> Vec<u8> {
    let size = frame_end(begun).unwrap_or(0).min(begun.len() * 2).max(PARTIAL_MIN).max(begun.len() + 1);
    let mut buffer = host.buffers().take(size);
    buffer[..begun.len()].copy_from_slice(begun);
    buffer
}

impl Partial {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    fn is_full(&self) -> bool {
        self.filled == self.buffer.len()
    }

    /// Where the request that has begun waits for memory.
    fn line(&self) -> Line {
        let header = self.bytes().get(FRAME_LENGTH_SIZE..).unwrap_or_default();
        if is_produce(header) { Line::Produce } else { Line::Others }
    }

    /// Where the next bytes go: at least one.
    fn make_room(&mut self, host: &ShardHost) -> &mut [u8] {
        if self.buffer.is_empty() {
            self.buffer = host.buffers().take(self.large.max(PARTIAL_MIN));
        } else if self.is_full() {
            let larger = with_room(&self.buffer, host);
            host.buffers().give(std::mem::replace(&mut self.buffer, larger));
        }
        &mut self.buffer[self.filled..]
    }

    fn release_if_empty(&mut self, host: &ShardHost) {
        if self.filled == 0 && !self.buffer.is_empty() {
            host.buffers().give(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::budget::Budget;

    fn response(size: usize) -> ResponseSink {
        ResponseSink { bytes: vec![0; size], ..ResponseSink::default() }
    }

    #[test]
    fn responses_that_wait_for_their_turn_are_counted_until_they_leave() {
        let mailbox = Mailbox::new("PLAINTEXT".into(), Claim::new(&Budget::new(0)), Monotonic(0));
        for _ in 0..3 {
            mailbox.slots.borrow_mut().push(RequestClass::WriteTxnMarkers, 10, None);
        }
        mailbox.deliver(1, response(1000));
        mailbox.deliver(2, response(2000));
        assert_eq!(mailbox.slots.borrow().bytes, 3030);
        assert!(mailbox.slots.borrow_mut().pop_due().is_none(), "the first is still to come");
        mailbox.deliver(0, response(1));
        let sizes: Vec<_> =
            std::iter::from_fn(|| mailbox.slots.borrow_mut().pop_due()).map(|r| r.bytes.len()).collect();
        assert_eq!((sizes, mailbox.slots.borrow().bytes), (vec![1, 1000, 2000], 0));
        mailbox.deliver(9, response(5));
        assert_eq!(mailbox.slots.borrow().bytes, 0, "nobody waits for it");
    }
}
