//! The I/O task of a connection, which writes queued frames and delivers responses to their callers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

use super::frame::{self, FrameDecoder};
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
pub(super) async fn run(
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    frames: mpsc::Receiver<Outgoing>,
    shared: Arc<Shared>,
    response_size_max: usize,
) {
    let pending = PendingRequests::default();
    let reason = tokio::select! {
        reason = read(reader, &pending, &shared, response_size_max) => reason,
        reason = write(writer, frames, &pending, &shared) => reason,
        () = shared.fail.notified() => CloseReason::Local,
    };
    // Set the reason before `pending` is dropped, because the callers woken by the drop read it.
    let _ = shared.closed.set(reason);
    shared.in_flight.close();
}

/// Writes frames until the channel closes or the socket fails. After `finish`, waits for the outstanding
/// responses.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut frames: mpsc::Receiver<Outgoing>,
    pending: &PendingRequests,
    shared: &Shared,
) -> CloseReason {
    let mut buffer = WriteBuffer::default();
    let mut finishing = false;
    loop {
        let first = tokio::select! {
            biased;
            frame = frames.recv() => frame,
            () = shared.finish.notified(), if !finishing => {
                finishing = true;
                frames.close();
                continue;
            }
        };
        let Some(first) = first else { break };
        shared.throttle.wait().await;
        buffer.add(first, pending);
        while buffer.bytes.len() < COALESCE_SIZE {
            let Ok(next) = frames.try_recv() else { break };
            buffer.add(next, pending);
        }
        if let Err(error) = buffer.write_to(&mut writer).await {
            return CloseReason::Socket(Arc::new(error));
        }
    }
    while !pending.is_empty() {
        pending.drained.notified().await;
    }
    // An error here is harmless: the peer may have closed already.
    let _ = writer.shutdown().await;
    CloseReason::Local
}

/// Frames coalesced into one write.
#[derive(Default)]
struct WriteBuffer {
    bytes: Vec<u8>,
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
    mut reader: impl AsyncRead + Unpin,
    pending: &PendingRequests,
    shared: &Shared,
    size_max: usize,
) -> CloseReason {
    let mut responses = FrameDecoder::new(size_max);
    loop {
        let frame = poll_fn(|cx| responses.poll_next(&mut reader, cx)).await;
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
