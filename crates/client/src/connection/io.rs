//! The I/O task of a connection, which writes queued frames and delivers responses to their callers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;

use super::frame::{self, FrameDecoder};
use super::stream::Stream;
use super::{Expects, Outgoing, Shared};
use crate::error::CloseReason;

/// Queued frames are coalesced into one write until it reaches this size, in bytes.
const COALESCE_SIZE: usize = 64 << 10;

/// Requests that are written and await a response, oldest first.
#[derive(Default)]
struct PendingRequests {
    queue: Mutex<VecDeque<PendingRequest>>,
    drained: Notify,
}

struct PendingRequest {
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    reply: oneshot::Sender<Bytes>,
    /// The in-flight permit, released when the response arrives.
    _permit: OwnedSemaphorePermit,
}

impl PendingRequests {
    fn push(&self, request: PendingRequest) {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).push_back(request);
    }

    fn pop(&self) -> Option<PendingRequest> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let request = queue.pop_front();
        if queue.is_empty() {
            self.drained.notify_one();
        }
        request
    }

    fn is_empty(&self) -> bool {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }
}

/// Runs the connection until either side closes it. Pending callers then observe their dropped reply senders.
pub(super) async fn run(mut stream: Stream, mut frames: mpsc::Receiver<Outgoing>, shared: Arc<Shared>) {
    let pending = PendingRequests::default();
    let mut held = None;

    // `write` returns `Ok` when the SASL session must be renewed and no request is in flight. The login needs
    // both halves of the stream, so reading stops too. Afterwards the loop continues with the frame in
    // `held`.
    let serve = async {
        loop {
            let Stream { reader, writer, responses, renew_at, .. } = &mut stream;
            let result = tokio::select! {
                reason = read(reader, responses, &pending, &shared) => Err(reason),
                result = write(writer, &mut frames, &mut held, *renew_at, &pending, &shared) => result,
            };
            if let Err(reason) = result {
                return reason;
            }
            if let Err(reason) = stream.reauthenticate().await {
                return reason;
            }
        }
    };

    let reason = tokio::select! {
        reason = serve => reason,
        () = shared.fail.notified() => CloseReason::Local,
    };

    // Set the reason before `pending` is dropped, because the callers woken by the drop read it.
    let _ = shared.closed.set(reason);
    shared.in_flight.close();
}

/// Writes `held` and then `frames`, until a frame arrives after `renew_at`. That frame is left in `held`, and
/// the function returns once no request is in flight, so that the session can be renewed.
///
/// Errors: the channel has closed or the socket has failed. After `finish`, the outstanding responses are
/// awaited first.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    frames: &mut mpsc::Receiver<Outgoing>,
    held: &mut Option<Outgoing>,
    renew_at: Option<Instant>,
    pending: &PendingRequests,
    shared: &Shared,
) -> Result<(), CloseReason> {
    let mut buffer = WriteBuffer::default();
    loop {
        if let Some(first) = held.take() {
            // Frames that are already queued share one write with the first.
            buffer.add(first, pending);
            while buffer.bytes.len() < COALESCE_SIZE {
                let Ok(next) = frames.try_recv() else { break };
                buffer.add(next, pending);
            }
            buffer.write_to(writer).await.map_err(|error| CloseReason::Socket(Arc::new(error)))?;
        }

        // Wait for the next frame. After `finish`, the closed channel still returns its queued frames, and
        // then `None`.
        *held = tokio::select! {
            biased;
            frame = frames.recv() => frame,
            () = shared.finish.notified() => {
                frames.close();
                continue;
            }
        };

        if held.is_none() {
            break;
        }

        shared.throttle.wait().await;
        if renew_at.is_some_and(|at| at <= Instant::now()) {
            break;
        }
    }

    // Both a renewal and a graceful close wait for the outstanding responses. A held frame means a renewal.
    while !pending.is_empty() {
        pending.drained.notified().await;
    }
    if held.is_some() {
        return Ok(());
    }

    // An error here is harmless: the peer may have closed already.
    let _ = writer.shutdown().await;
    Err(CloseReason::Local)
}

/// Frames coalesced into one write.
#[derive(Default)]
struct WriteBuffer {
    bytes: Vec<u8>,
    /// Senders that notify the callers of one-way requests once `bytes` is written.
    written: Vec<oneshot::Sender<()>>,
}

impl WriteBuffer {
    fn add(&mut self, outgoing: Outgoing, pending: &PendingRequests) {
        if self.bytes.is_empty() {
            self.bytes = outgoing.frame;
        } else {
            self.bytes.extend_from_slice(&outgoing.frame);
        }

        match outgoing.expects {
            Expects::Response { api, version, correlation_id, reply } => {
                pending.push(PendingRequest {
                    api,
                    version,
                    correlation_id,
                    reply,
                    _permit: outgoing.permit,
                });
            }
            Expects::Nothing { written } => self.written.push(written),
        }
    }

    async fn write_to(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        writer.write_all(&self.bytes).await?;
        writer.flush().await?;
        self.bytes.clear();
        for written in self.written.drain(..) {
            // The receiver is gone if the caller was canceled.
            let _ = written.send(());
        }
        Ok(())
    }
}

/// Reads responses until the socket closes or the peer violates the protocol.
async fn read(
    reader: &mut (impl AsyncRead + Unpin),
    responses: &mut FrameDecoder,
    pending: &PendingRequests,
    shared: &Shared,
) -> CloseReason {
    loop {
        let frame = poll_fn(|cx| responses.poll_next(reader, cx)).await;
        if let Err(reason) = frame.and_then(|frame| deliver(frame, pending, shared)) {
            return reason;
        }
    }
}

fn deliver(frame: Bytes, pending: &PendingRequests, shared: &Shared) -> Result<(), CloseReason> {
    let request = frame::match_request(&frame, pending.pop(), |request| request.correlation_id)?;
    shared.throttle.on_response(&frame, request.api, request.version);
    // The receiver is gone if the caller was canceled.
    let _ = request.reply.send(frame);
    Ok(())
}
