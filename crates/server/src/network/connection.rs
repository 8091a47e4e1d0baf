//! One client connection: reads request frames, and writes the responses in request order.
//!
//! A request starts when its [`RequestClass`] allows it, which for most requests is after all earlier ones
//! have completed. A connection keeps reading while requests may overlap, up to
//! [`Limits::requests_in_flight`] requests and [`Limits::response_bytes`] of unsent responses. Beyond that it
//! stops reading, and TCP flow control slows the client down.
//!
//! Small frames are read through a buffer that all connections of a shard share, so that an idle connection
//! holds no buffer. An incomplete frame is kept in a per-connection buffer, which grows only as bytes arrive.
//! A large frame is read into such a buffer from the start, and other shards append its batches from there.

use std::cell::{Cell, Ref, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_broker::request::connection::ConnectionState;
use ottla_broker::request::ordering::RequestClass;
use ottla_broker::request::response::{Dispatch, ResponseSink};
use ottla_broker::request::{ConnectionId, RequestFrame, RequestId};
use ottla_broker::security::Principal;
use ottla_monitor::expiry::Certificate;
use ottla_protocol::api::ApiKey;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::frame::FRAME_LENGTH_SIZE;
use ottla_protocol::time::Monotonic;
use ottla_security::tls::TrustAnchors;
use rustls::ServerConnection;
use tokio::io::{AsyncRead, Interest, ReadBuf};
use tokio::net::TcpStream;

use super::buffer_pool::BufferPool;
use super::memory_budget::{Allocation, QueueKind, WaitingFor};
use super::mute::Mute;
use super::output::Output;
use super::stream::Stream;
use super::usage::Counters;

/// The interface between a connection and the thread of its shard.
pub(crate) trait ConnectionHost {
    /// Returns the monotonic time at which the latest step began or ended. It reads no clock.
    fn monotonic(&self) -> Monotonic;
    /// Returns the limits of each connection.
    fn limits(&self) -> Limits;
    /// Returns the tenant to which the memory of a connection is charged.
    fn tenant(&self, connection: &ConnectionState) -> Tenant;
    /// Closes slow readers other than `latest` while the response budget is exceeded.
    fn limit_unsent_responses(&self, latest: ConnectionId);
    /// Returns the shard's pool of per-connection read buffers.
    fn buffers(&self) -> &BufferPool;
    /// Returns the scratch buffer that all connections of the shard share.
    fn read_buffer(&self) -> &RefCell<Vec<u8>>;
    /// Passes one request frame to the shard. The resulting effects are performed by [`Self::end_round`].
    fn request(
        &self,
        connection: &mut ConnectionState,
        request: RequestId,
        frame: RequestFrame<'_>,
        sink: &mut ResponseSink,
    ) -> Dispatch;
    /// Performs the effects of the requests since the last round. A connection calls this soon after it has
    /// dispatched requests, once the other ready connections have run.
    fn end_round(&self);
    /// Notifies the shard that a client will send no more requests.
    fn half_closed(&self, connection: ConnectionId);
}

/// Limits of one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Maximum size of a request frame in bytes, excluding its size field (`socket.request.max.bytes`).
    pub frame_bytes: usize,
    /// Maximum number of requests in flight.
    pub requests_in_flight: usize,
    /// Bytes of in-flight requests, and of responses queued after them, at which the connection stops
    /// reading.
    pub waiting_bytes: usize,
    /// Bytes of unsent responses above which the connection stops reading.
    pub response_bytes: u64,
    /// Minimum size in bytes of a frame that is read directly into a per-connection buffer.
    pub large_frame_bytes: usize,
}

/// Minimum size in bytes of a deferred response that is charged to the memory budget at once.
const LARGE_RESPONSE: usize = 48 * 1024;
/// Maximum number of bytes of consecutive large requests that are read before their responses are sent.
const READ_BATCH_BYTES: usize = 256 * 1024;
/// Time after which a connection with more requests yields to the other connections of its shard.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// Initial size in bytes of the buffer for an incomplete frame.
const PARTIAL_MIN: usize = 4 * 1024;
/// Maximum throttle time that a draining connection waits for. Its client may be gone.
const DRAINING_MUTE_MAX: Duration = Duration::from_secs(300);

/// The connection state that the shard's host can access, to deliver deferred responses and to close the
/// connection.
pub(crate) struct Mailbox {
    listener: Arc<str>,
    /// Borrowed mutably while the shard handles a request.
    pub(super) state: RefCell<ConnectionState>,
    pub(super) counters: Counters,
    /// See [`Established::certificate`](super::handshake::Established::certificate).
    pub(crate) certificate: Option<Arc<Certificate>>,
    /// See [`Established::anchors`](super::handshake::Established::anchors).
    pub(crate) anchors: Option<TrustAnchors>,
    slots: RefCell<Slots>,
    waker: RefCell<Option<Waker>>,
    closed: Cell<bool>,
    finishing: Cell<bool>,
    /// Set when the client has shut down its sending side or closed the connection. TCP cannot distinguish
    /// the two.
    is_half_closed: Cell<bool>,
    allocation: RefCell<Allocation>,
    active_at: Cell<Monotonic>,
    /// Bytes of in-memory responses that have not been written to the socket.
    unsent: RefCell<Reservation>,
    pub(super) mute: Mute,
}

#[derive(Default)]
struct Slots {
    /// Sequence number of the first slot.
    first: u64,
    queue: VecDeque<Slot>,
    /// Sum of the `bytes` of all slots.
    bytes: usize,
    /// `true` once a response was dropped. A client matches responses to requests by their order, so no later
    /// one may be sent.
    is_broken: bool,
}

/// An in-flight request. The slot exists until its response moves to the output.
struct Slot {
    /// Size of the request in bytes, plus that of its response once there is one.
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

    /// Removes the first slot and returns its response, if that response is complete. Every response that
    /// follows a broken one is broken too.
    fn pop_completed(&mut self) -> Option<ResponseSink> {
        let mut response = self.queue.front_mut()?.response.take()?;
        let slot = self.queue.pop_front()?;
        self.bytes -= slot.bytes;
        self.first += 1;

        self.is_broken |= response.is_broken;
        response.is_broken = self.is_broken;
        Some(response)
    }
}

impl Mailbox {
    pub(crate) fn new(
        state: ConnectionState,
        allocation: Allocation,
        responses: &Budget,
        now: Monotonic,
    ) -> Self {
        Self {
            listener: Arc::clone(state.listener()),
            state: RefCell::new(state),
            counters: Counters::new(now),
            certificate: None,
            anchors: None,
            slots: RefCell::default(),
            waker: RefCell::default(),
            closed: Cell::new(false),
            finishing: Cell::new(false),
            is_half_closed: Cell::new(false),
            allocation: RefCell::new(allocation),
            active_at: Cell::new(now),
            unsent: RefCell::new(responses.reserve(0)),
            mute: Mute::default(),
        }
    }

    /// Returns the name of the listener that accepted the connection.
    pub(crate) fn listener(&self) -> &str {
        &self.listener
    }

    /// Stores the response to the deferred request with this sequence number.
    pub(crate) fn deliver(&self, sequence: u64, response: ResponseSink) {
        self.mute.extend(response.muted_until, response.muted_by);

        let mut slots = self.slots.borrow_mut();
        let Some(index) = sequence.checked_sub(slots.first) else { return };
        let size = response.memory_size();
        let Some(slot) = usize::try_from(index).ok().and_then(|index| slots.queue.get_mut(index)) else {
            return;
        };

        slot.bytes += size;
        slot.response = Some(response);
        slots.bytes += size;

        // Wake the connection if it can send this response next, or if it must charge a large one to the
        // memory budget.
        let should_wake = index == 0 || size >= LARGE_RESPONSE;
        drop(slots);
        if should_wake {
            self.wake();
        }
    }

    /// Closes the connection the next time its task runs.
    pub(crate) fn close(&self) {
        self.closed.set(true);
        self.wake();
    }

    /// Closes the connection after the responses to all started requests have been sent.
    pub(crate) fn finish(&self) {
        self.finishing.set(true);
        self.wake();
    }

    /// See [`Allocation::is_stalled`].
    pub(crate) fn is_stalled(&self, elapsed: Duration) -> bool {
        self.allocation.borrow_mut().is_stalled(elapsed)
    }

    /// Returns the time at which bytes were last received or sent.
    pub(crate) fn active_at(&self) -> Monotonic {
        self.active_at.get()
    }

    /// Returns the time from which the connection counts as idle: its last transfer, or the end of its
    /// throttle time.
    pub(crate) fn idle_since(&self) -> Monotonic {
        let mut muted_until = self.mute.until();
        if self.is_draining() {
            muted_until = muted_until.min(self.active_at() + DRAINING_MUTE_MAX);
        }

        self.active_at().max(muted_until)
    }

    /// Returns `true` if the connection only remains open to complete the requests it has received.
    pub(crate) fn is_draining(&self) -> bool {
        self.finishing.get() || self.is_half_closed.get()
    }

    /// Returns the size in bytes of the unsent responses that are in memory.
    pub(crate) fn unsent_size(&self) -> usize {
        self.unsent.borrow().amount()
    }

    /// Returns `true` if the connection closes the next time its task runs, which releases its memory.
    pub(crate) fn is_closing(&self) -> bool {
        self.closed.get()
    }

    /// Returns `true` if the connection's tenant has more than its share of `limit` bytes of unsent
    /// responses.
    pub(crate) fn exceeds_response_share(&self, limit: usize) -> bool {
        !self.unsent.borrow().budget().admits(0, limit)
    }

    /// Charges the connection's memory to `tenant`.
    fn set_tenant(&self, tenant: &Tenant) {
        self.allocation.borrow_mut().set_tenant(tenant);
        let budget = self.unsent.borrow().budget().of(tenant);
        self.unsent.borrow_mut().transfer(&budget);
    }

    /// Returns `true` if no request is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.borrow().queue.is_empty()
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// Serves one connection until either side closes it.
pub(crate) async fn serve<H: ConnectionHost>(
    mut stream: TcpStream,
    tls: Option<Box<ServerConnection>>,
    host: Rc<H>,
    mailbox: Rc<Mailbox>,
) {
    let (stream, write_half) = stream.split();
    // Clients send no priority data, so this completes at the client's FIN or reset. Unlike a read, it does
    // so while requests that may not start yet are still in the socket.
    let mut half_closed = pin!(poll_when_woken(write_half.ready(Interest::PRIORITY)));

    mailbox.set_tenant(&host.tenant(&mailbox.state.borrow()));
    let charged_as = mailbox.state.borrow().principal().clone();
    let mut connection = Connection {
        stream: Stream::new(stream, tls),
        limits: host.limits(),
        charged_as,
        slice_end: Monotonic::NEVER,
        host,
        mailbox,
        partial: PartialFrame::default(),
        output: Output::default(),
        sequence: 0,
        queued_for_memory: None,
        blocked: None,
        half_close_reported_at: None,
        close_reason: None,
    };

    let served = poll_fn(|cx| {
        let is_half_closed = &connection.mailbox.is_half_closed;
        if !is_half_closed.get() && half_closed.as_mut().poll(cx).is_ready() {
            is_half_closed.set(true);
        }
        connection.poll(cx)
    });

    // An error means that the client disconnected or violated the protocol. It affects only this connection.
    if let Err(reason) = served.await {
        tracing::debug!(peer = %connection.state().remote_addr(), %reason, "connection closed");
    }
    connection.stream.notify_close();
}

/// Runs a future that is expensive to poll, in a task that is mostly woken for other reasons. The future is
/// polled only after it has been woken itself. It must stay in the same task.
async fn poll_when_woken<F: Future>(future: F) -> F::Output {
    struct Flag {
        is_woken: AtomicBool,
        task: Waker,
    }

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.is_woken.store(true, Ordering::Release);
            self.task.wake_by_ref();
        }
    }

    let task = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let flag = Arc::new(Flag { is_woken: AtomicBool::new(true), task });
    let waker = Waker::from(Arc::clone(&flag));
    let mut future = pin!(future);

    poll_fn(|_| {
        // The flag is usually clear, and the load then avoids the atomic write of `swap`.
        if flag.is_woken.load(Ordering::Relaxed) && flag.is_woken.swap(false, Ordering::Acquire) {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        } else {
            Poll::Pending
        }
    })
    .await
}

/// The state of a connection that only its own task accesses. The shared part is the [`Mailbox`].
struct Connection<'a, H> {
    stream: Stream<'a>,
    limits: Limits,
    host: Rc<H>,
    mailbox: Rc<Mailbox>,
    partial: PartialFrame,
    output: Output,
    /// The principal to whose tenant the memory is charged. A login changes it.
    charged_as: Principal,
    /// End of the current [`TIME_SLICE`].
    slice_end: Monotonic,
    /// Sequence number of the next request.
    sequence: u64,
    /// Sequence number of the last request that had to queue for memory.
    queued_for_memory: Option<u64>,
    /// Class of the first frame in `partial`, if that frame waits for earlier requests to complete.
    blocked: Option<RequestClass>,
    /// Value of `sequence` when the shard was last notified that the connection is half closed.
    half_close_reported_at: Option<u64>,
    /// The reason for closing the connection, which takes effect once the pending responses have been sent.
    close_reason: Option<io::Error>,
}

/// Received bytes that have not been dispatched yet. All of `buffer` is initialized; its first `filled` bytes
/// are valid.
#[derive(Default)]
struct PartialFrame {
    buffer: BytesMut,
    filled: usize,
    /// Size of the last frame including its size field if that frame was large, otherwise 0. The next frame
    /// is probably of a similar size.
    last_large_size: usize,
}

impl<H: ConnectionHost> Connection<'_, H> {
    /// Sends responses, and reads and dispatches requests, until the connection must wait or yield. Completes
    /// only with an error, which is the reason for closing the connection.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.slice_end = self.host.monotonic() + TIME_SLICE;
        loop {
            self.host.end_round();
            self.report_half_close();

            if self.mailbox.closed.get() {
                return Poll::Ready(Err(io::Error::other("closed by the broker")));
            }
            if self.mailbox.finishing.get() && self.close_reason.is_none() {
                self.close_reason = Some(io::Error::other("the broker or the listener is shutting down"));
            }

            self.mailbox.mute.poll_end(|| self.host.monotonic(), cx);
            self.collect_responses();
            let sent_before = self.output.total_sent;
            let flushed = self.output.poll_flush(&mut self.stream, self.host.read_buffer(), cx)?;
            if self.output.total_sent != sent_before {
                self.record_transfer(&self.mailbox.counters.bytes_out, self.output.total_sent - sent_before);
            }

            if let Some(reason) = self.close_reason.take() {
                // Requests that started before the error still get their responses.
                if flushed.is_ready() && self.mailbox.is_idle() {
                    return Poll::Ready(Err(reason));
                }
                self.close_reason = Some(reason);
                return self.park(cx);
            }

            // Apply backpressure: read nothing while the client does not read its responses, or while no
            // further request may start.
            if flushed.is_pending() && self.output.sink.size() > self.limits.response_bytes {
                return self.park(cx);
            }
            if !self.may_dispatch() {
                return self.park(cx);
            }

            // Frames that are already buffered start before more is read. If the first of them is blocked,
            // the next iteration parks the task.
            if self.partial.filled > 0 && (self.dispatch_buffered() || self.blocked.is_some()) {
                if self.is_slice_over() {
                    return self.yield_now(cx);
                }
                continue;
            }

            self.report_memory();
            let read = if self.mailbox.allocation.borrow().is_under_pressure() {
                self.poll_one_request(cx)
            } else {
                // A queued request keeps its queue entry until it is complete, because the pressure returns
                // as soon as every waiting connection has read a little.
                if self.queued_for_memory != Some(self.sequence) {
                    self.mailbox.allocation.borrow_mut().dequeue();
                }
                self.poll_requests(cx)
            };

            match read? {
                Poll::Ready(0) => self.close_reason = Some(io::Error::other("closed by the client")),
                Poll::Ready(_) if self.is_slice_over() => return self.yield_now(cx),
                Poll::Ready(_) => {
                    // Let the other readable connections run first. The writes of all of them then share one
                    // sync, and a client with many connections is woken only once.
                    self.report_memory();
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Pending => return self.park(cx),
            }
        }
    }

    /// Notifies the shard that the client has shut down its sending side. The notification is repeated if
    /// further requests have started since the last one, so that it also applies to those.
    fn report_half_close(&mut self) {
        if self.mailbox.is_half_closed.get() && self.half_close_reported_at != Some(self.sequence) {
            self.half_close_reported_at = Some(self.sequence);
            self.host.half_closed(self.state().id());
        }
    }

    /// Reads and dispatches the available requests. Returns the number of bytes read, or 0 at the end of the
    /// stream.
    ///
    /// Consecutive large requests are read together so that their responses share one send: a send that wakes
    /// the client costs as much as the CRC of a request.
    fn poll_requests(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut read = ready!(self.poll_fill(cx))?;
        if read == 0 {
            return Poll::Ready(Ok(0));
        }

        while read < READ_BATCH_BYTES
            && self.partial.last_large_size > 0
            && self.close_reason.is_none()
            && self.output.sink.splices.is_empty()
            && self.may_dispatch()
            && !self.is_slice_over()
        {
            match self.poll_fill(cx)? {
                Poll::Ready(more) if more > 0 => read += more,
                // The next read sees the same end of stream or empty socket, after the responses have been
                // sent.
                _ => break,
            }
        }

        Poll::Ready(Ok(read))
    }

    /// Like [`Self::poll_requests`], for a budget under pressure: reads at most to the end of one request,
    /// and only as much as the budget grants.
    fn poll_one_request(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.partial.filled == 0 {
            // A connection over its share keeps its permit until its responses free the memory. Those
            // responses wake it. If there are none, only reading can release the input of a TLS session.
            let must_read =
                self.stream.has_buffered_input() && self.mailbox.is_idle() && self.output.sink.is_empty();
            if !self.mailbox.allocation.borrow_mut().try_reserve_share(PARTIAL_MIN as u64) && !must_read {
                return Poll::Pending;
            }
            return self.poll_fill_shared(PARTIAL_MIN, cx);
        }

        let size = frame_end(self.partial.bytes()).unwrap_or(FRAME_LENGTH_SIZE);
        let missing = size.saturating_sub(self.partial.filled).max(1);

        // Filling the existing buffer takes no further memory. Only a full buffer, which must grow, needs a
        // grant from the budget.
        if self.partial.is_full() {
            let mut allocation = self.mailbox.allocation.borrow_mut();
            if !allocation.try_reserve_share(missing as u64) {
                self.queued_for_memory = Some(self.sequence);
                if !allocation.try_acquire_permit(self.partial.queue_kind(), size as u64, cx.waker()) {
                    return Poll::Pending;
                }
            }
        }

        self.poll_fill_own(missing, cx)
    }

    /// Reports the connection's memory to the budget.
    fn report_memory(&self) {
        let waiting = self.mailbox.slots.borrow().bytes;
        let unsent = self.output.sink.memory_size();
        let bytes = self.partial.buffer.len() + unsent + self.stream.memory_size() + waiting;
        let would_read = self.partial.filled > 0 && !self.partial.is_full() && self.may_dispatch();
        let waiting_for = if would_read || !self.output.sink.is_empty() {
            WaitingFor::Client
        } else if self.mailbox.mute.is_active() {
            WaitingFor::Quota
        } else {
            WaitingFor::Broker
        };
        self.mailbox.allocation.borrow_mut().set(bytes as u64, waiting_for);

        let before = self.mailbox.unsent.borrow().amount();
        if unsent != before {
            self.mailbox.unsent.borrow_mut().resize(unsent);
        }
        if unsent > before {
            self.host.limit_unsent_responses(self.state().id());
        }
    }

    fn is_slice_over(&self) -> bool {
        self.host.monotonic() >= self.slice_end
    }

    /// Yields until the runtime has polled the sockets. A task that only wakes itself would run dozens of
    /// times before that.
    fn yield_now(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.report_memory();
        let _ = pin!(tokio::task::yield_now()).poll(cx);
        Poll::Pending
    }

    fn state(&self) -> Ref<'_, ConnectionState> {
        self.mailbox.state.borrow()
    }

    /// Records that `bytes` were received or sent, and adds them to `counter`.
    fn record_transfer(&self, counter: &Cell<u64>, bytes: u64) {
        counter.set(counter.get() + bytes);
        self.mailbox.active_at.set(self.host.monotonic());
        self.mailbox.allocation.borrow_mut().record_transfer(bytes);
    }

    /// Suspends the task until a response is delivered. The socket and the budget already have the waker if
    /// the connection is waiting for them.
    fn park(&self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.report_memory();

        let mut waker = self.mailbox.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            *waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Returns `true` if the limits on in-flight requests, the client's quota and the order of requests allow
    /// the next request to start.
    fn may_dispatch(&self) -> bool {
        let slots = self.mailbox.slots.borrow();
        slots.queue.len() < self.limits.requests_in_flight
            && slots.bytes < self.limits.waiting_bytes
            && !self.mailbox.mute.is_active()
            && self.blocked.is_none_or(|class| slots.admits(class))
    }

    /// Moves the responses that are next in request order to the output.
    fn collect_responses(&mut self) {
        let mut slots = self.mailbox.slots.borrow_mut();
        while let Some(response) = slots.pop_completed() {
            if response.is_broken {
                self.close_reason = Some(io::Error::other("response too large for a frame"));
            } else {
                self.output.sink.append(response);
            }
        }
    }

    /// Dispatches the complete frames in the per-connection buffer. Returns `true` if there were any.
    fn dispatch_buffered(&mut self) -> bool {
        if self.partial.filled == 0 {
            self.blocked = None;
            return false;
        }

        // The buffer is frozen so that a request can keep a reference to it, and other shards can append its
        // batches without a copy.
        let buffer = std::mem::take(&mut self.partial.buffer).freeze();
        let filled = self.partial.filled;
        let consumed = self.dispatch_frames(&buffer[..filled], Some(&buffer));
        self.partial.filled -= consumed;

        let buffers = self.host.buffers();
        match buffer.try_into_mut() {
            // No request has kept a reference. Move the rest to the front, and reuse the buffer.
            Ok(mut buffer) => {
                if consumed > 0 {
                    buffer.copy_within(consumed..filled, 0);
                }
                self.partial.buffer = buffer;
                self.partial.release_if_empty(buffers);
            }

            // A request still refers to the buffer, so the rest is copied into a new one.
            Err(shared) => {
                if consumed < filled {
                    let rest = &shared[consumed..filled];
                    self.partial.buffer = buffers.acquire(self.partial.last_large_size.max(rest.len() + 1));
                    self.partial.buffer[..rest.len()].copy_from_slice(rest);
                }
                buffers.release(shared);
            }
        }

        consumed > 0
    }

    /// Reads once, and dispatches the complete frames. Returns the number of bytes read, or 0 at the end of
    /// the stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let bytes_max = self.state().read_size_max();
        if self.partial.buffer.is_empty() && self.partial.last_large_size == 0 {
            self.poll_fill_shared(bytes_max, cx)
        } else {
            self.poll_fill_own(bytes_max, cx)
        }
    }

    /// Like [`Self::poll_fill`], with the per-connection buffer, and for at most `bytes_max` bytes.
    fn poll_fill_own(&mut self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let unfilled = self.partial.reserve(self.host.buffers());
        let size = unfilled.len().min(bytes_max);
        let mut into = ReadBuf::new(&mut unfilled[..size]);

        let read = match Pin::new(&mut self.stream).poll_read(cx, &mut into) {
            Poll::Ready(result) => result.map(|()| into.filled().len())?,
            Poll::Pending => {
                self.partial.release_if_empty(self.host.buffers());
                return Poll::Pending;
            }
        };

        self.partial.filled += read;
        self.record_transfer(&self.mailbox.counters.bytes_in, read as u64);
        if read > 0 {
            self.dispatch_buffered();
        }
        Poll::Ready(Ok(read))
    }

    /// Like [`Self::poll_fill`], with the shard's shared buffer, and for at most `bytes_max` bytes.
    fn poll_fill_shared(&mut self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let host = Rc::clone(&self.host);
        let mut shared = host.read_buffer().borrow_mut();
        let size = shared.len().min(bytes_max);
        let mut into = ReadBuf::new(&mut shared[..size]);

        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut into))?;
        let read = into.filled().len();
        self.record_transfer(&self.mailbox.counters.bytes_in, read as u64);

        let consumed = self.dispatch_frames(&shared[..read], None);

        // The next connection overwrites the shared buffer, so the bytes that were not dispatched move to a
        // buffer of this connection.
        let rest = &shared[consumed..read];
        if !rest.is_empty() {
            self.partial.buffer = grow_buffer(rest, host.buffers());
            self.partial.filled = rest.len();
        }
        Poll::Ready(Ok(read))
    }

    /// Dispatches the complete frames in `bytes`, as far as the limits allow. Returns the number of bytes
    /// consumed. `buffer` contains `bytes`, if it belongs to this connection.
    fn dispatch_frames(&mut self, bytes: &[u8], buffer: Option<&Bytes>) -> usize {
        let mut consumed = 0;
        self.blocked = None;

        while let Some(field) = bytes.get(consumed..consumed + FRAME_LENGTH_SIZE) {
            let size_field = [field[0], field[1], field[2], field[3]];
            let declared_size = i32::from_be_bytes(size_field);
            let size = usize::try_from(declared_size).ok().filter(|size| *size <= self.limits.frame_bytes);
            let Some(size) = size.and_then(|size| self.state().accepted_size(size)) else {
                self.mailbox.counters.invalid_size_field.set(Some(size_field));
                self.close_reason = Some(io::Error::new(io::ErrorKind::InvalidData, "invalid frame size"));
                consumed = bytes.len();
                break;
            };

            let start = consumed + FRAME_LENGTH_SIZE;
            let end = start + size;
            if end > bytes.len()
                || !self.may_dispatch()
                || self.output.sink.size() > self.limits.response_bytes
            {
                break;
            }

            // The first frame starts even after the time slice has ended, so that each call makes progress.
            if consumed > 0 && self.is_slice_over() {
                break;
            }

            let class = RequestClass::of(&bytes[start..end]);
            if !self.mailbox.slots.borrow().admits(class) {
                self.blocked = Some(class);
                break;
            }

            let is_large = size >= self.limits.large_frame_bytes;
            self.partial.last_large_size = if is_large { FRAME_LENGTH_SIZE + size } else { 0 };
            consumed = end;

            // The budget counts only the frame while it is in flight, so its buffer must not be much larger.
            let buffer = buffer.filter(|buffer| is_large && buffer.len() <= 2 * size);
            let frame = RequestFrame { bytes: &bytes[start..end], buffer };
            if let Err(reason) = self.dispatch_frame(class, frame) {
                self.close_reason = Some(reason);
                consumed = bytes.len();
                break;
            }
        }

        consumed
    }

    /// Passes one request to the shard, and gives it a slot unless its response is already in the output.
    ///
    /// Errors: the connection must be closed, because the shard has rejected the request, or because the
    /// response is too large for a frame.
    fn dispatch_frame(&mut self, class: RequestClass, frame: RequestFrame<'_>) -> io::Result<()> {
        let request = RequestId { connection: self.state().id(), sequence: self.sequence };

        // Responses are sent in request order. The shard may write directly into the output only if no
        // earlier request is in flight. Otherwise an immediate response waits in a slot.
        let is_next = self.mailbox.slots.borrow().queue.is_empty();
        let mut queued = ResponseSink::default();
        let sink = if is_next { &mut self.output.sink } else { &mut queued };
        let outcome = self.host.request(&mut self.mailbox.state.borrow_mut(), request, frame, sink);
        self.mailbox.mute.extend(sink.muted_until.take(), sink.muted_by);
        let sink_is_broken = sink.is_broken;
        self.sequence += 1;

        // The request may have been a login, which changes the tenant.
        let state = self.mailbox.state.borrow();
        if *state.principal() != self.charged_as {
            self.charged_as = state.principal().clone();
            self.mailbox.set_tenant(&self.host.tenant(&state));
        }

        self.mailbox.counters.request_count.set(self.sequence);
        self.mailbox.counters.advance_stage(frame.bytes);

        let mut slots = self.mailbox.slots.borrow_mut();
        if sink_is_broken {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "response too large for a frame"));
        }
        match outcome {
            Dispatch::Close => return Err(io::Error::new(io::ErrorKind::InvalidData, "bad request")),
            Dispatch::Done | Dispatch::NoResponse if is_next => slots.first = self.sequence,
            Dispatch::Done | Dispatch::NoResponse => {
                slots.push(class, frame.bytes.len() + queued.memory_size(), Some(queued))
            }
            Dispatch::Deferred => slots.push(class, frame.bytes.len(), None),
        }
        Ok(())
    }
}

/// Returns the end position of the first frame in `bytes`, or `None` if its size field is incomplete or
/// negative.
fn frame_end(bytes: &[u8]) -> Option<usize> {
    usize::try_from(i32::from_be_bytes(*bytes.first_chunk()?)).ok().map(|size| FRAME_LENGTH_SIZE + size)
}

/// Returns `true` if `request`, a frame without its size field, is a Produce request.
fn is_produce(request: &[u8]) -> bool {
    request.starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

/// Copies the start of a frame into a larger buffer. The buffer grows with the bytes that have been received,
/// so that a size field alone cannot reserve memory.
fn grow_buffer(received: &[u8], buffers: &BufferPool) -> BytesMut {
    let frame_size = frame_end(received).unwrap_or(0);
    let doubled_size = frame_size.min(received.len() * 2);
    let size = doubled_size.max(PARTIAL_MIN).max(received.len() + 1);

    let mut buffer = buffers.acquire(size);

    buffer[..received.len()].copy_from_slice(received);
    buffer
}

impl PartialFrame {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    fn is_full(&self) -> bool {
        self.filled == self.buffer.len()
    }

    /// Returns the queue in which the incomplete request waits for memory.
    fn queue_kind(&self) -> QueueKind {
        let header = self.bytes().get(FRAME_LENGTH_SIZE..).unwrap_or_default();
        if is_produce(header) { QueueKind::Produce } else { QueueKind::Others }
    }

    /// Returns the unfilled part of the buffer, which is grown if necessary to hold at least one more byte.
    fn reserve(&mut self, buffers: &BufferPool) -> &mut [u8] {
        if self.buffer.is_empty() {
            self.buffer = buffers.acquire(self.last_large_size.max(PARTIAL_MIN));
        } else if self.is_full() {
            let larger = grow_buffer(&self.buffer, buffers);
            buffers.release(std::mem::replace(&mut self.buffer, larger));
        }
        &mut self.buffer[self.filled..]
    }

    fn release_if_empty(&mut self, buffers: &BufferPool) {
        if self.filled == 0 && !self.buffer.is_empty() {
            buffers.release(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::memory_budget::MemoryBudget;
    use super::*;

    fn response(size: usize) -> ResponseSink {
        ResponseSink { bytes: vec![0; size], ..ResponseSink::default() }
    }

    #[test]
    fn no_response_is_sent_after_a_broken_one() {
        let mut slots = Slots::default();
        for is_broken in [false, true, false] {
            slots.push(RequestClass::WriteTxnMarkers, 10, Some(ResponseSink { is_broken, ..response(1) }));
        }

        let popped = std::iter::from_fn(|| slots.pop_completed());
        assert_eq!(popped.map(|response| response.is_broken).collect::<Vec<_>>(), [false, true, true]);
    }

    #[test]
    fn out_of_order_responses_are_counted_until_sent() {
        let state =
            ConnectionState::new(ConnectionId(0), ([127, 0, 0, 1], 50_000).into(), "PLAINTEXT".into());
        let mailbox = Mailbox::new(
            state,
            Allocation::new(&MemoryBudget::new(0, Budget::default())),
            &Budget::default(),
            Monotonic(0),
        );
        for _ in 0..3 {
            mailbox.slots.borrow_mut().push(RequestClass::WriteTxnMarkers, 10, None);
        }
        mailbox.deliver(1, response(1000));
        mailbox.deliver(2, response(2000));
        assert_eq!(mailbox.slots.borrow().bytes, 3030);
        assert!(mailbox.slots.borrow_mut().pop_completed().is_none(), "the first response is still pending");
        mailbox.deliver(0, response(1));
        let sizes: Vec<_> = std::iter::from_fn(|| mailbox.slots.borrow_mut().pop_completed())
            .map(|r| r.bytes.len())
            .collect();
        assert_eq!((sizes, mailbox.slots.borrow().bytes), (vec![1, 1000, 2000], 0));
        mailbox.deliver(9, response(5));
        assert_eq!(mailbox.slots.borrow().bytes, 0, "unknown sequence numbers are ignored");
    }
}
