//! The task that owns a connection's socket: it writes what is queued and hands responses to whoever waits for them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

use super::frame::{self, Responses};
use super::{Expects, Outgoing, Shared};
use crate::error::CloseReason;

/// Frames up to this size are gathered so that many leave in one system call.
const GATHER_SIZE: usize = 64 << 10;

/// The requests that were written and not answered, oldest first.
#[derive(Default)]
struct Waiting {
    queue: Mutex<VecDeque<Waiter>>,
    drained: Notify,
}

struct Waiter {
    correlation_id: i32,
    reply: oneshot::Sender<Bytes>,
    /// Given back when the response has come.
    _permit: OwnedSemaphorePermit,
}

impl Waiting {
    fn push(&self, waiter: Waiter) {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).push_back(waiter);
    }

    fn pop(&self) -> Option<Waiter> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let waiter = queue.pop_front();
        if queue.is_empty() {
            self.drained.notify_one();
        }
        waiter
    }

    fn is_empty(&self) -> bool {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }
}

/// Runs the connection until one side ends it. Whoever still waits then learns of it by its dropped sender.
pub(super) async fn run(
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    frames: mpsc::Receiver<Outgoing>,
    shared: Arc<Shared>,
    response_size_max: usize,
) {
    let waiting = Waiting::default();
    let reason = tokio::select! {
        reason = read(reader, &waiting, response_size_max) => reason,
        reason = write(writer, frames, &waiting, &shared) => reason,
        () = shared.fail.notified() => CloseReason::Local,
    };
    // The reason comes first: it is read by those whose reply is dropped with `waiting`.
    let _ = shared.closed.set(reason);
    shared.in_flight.close();
}

/// Writes until the channel or the socket ends. After `finish` it waits for the responses that are due.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut frames: mpsc::Receiver<Outgoing>,
    waiting: &Waiting,
    shared: &Shared,
) -> CloseReason {
    let mut gathered = Gathered::default();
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
        gathered.add(first, waiting);
        while gathered.bytes.len() < GATHER_SIZE {
            let Ok(next) = frames.try_recv() else { break };
            gathered.add(next, waiting);
        }
        if let Err(error) = gathered.write_to(&mut writer).await {
            return CloseReason::Socket(Arc::new(error));
        }
    }
    while !waiting.is_empty() {
        waiting.drained.notified().await;
    }
    // The peer may be gone already, which is as good.
    let _ = writer.shutdown().await;
    CloseReason::Local
}

/// Frames that leave in one write.
#[derive(Default)]
struct Gathered {
    bytes: Vec<u8>,
    written: Vec<oneshot::Sender<()>>,
}

impl Gathered {
    fn add(&mut self, outgoing: Outgoing, waiting: &Waiting) {
        if self.bytes.is_empty() {
            self.bytes = outgoing.frame;
        } else {
            self.bytes.extend_from_slice(&outgoing.frame);
        }
        match outgoing.expects {
            Expects::Response { correlation_id, reply } => {
                waiting.push(Waiter { correlation_id, reply, _permit: outgoing.permit });
            }
            Expects::Nothing { written } => self.written.push(written),
        }
    }

    async fn write_to(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        writer.write_all(&self.bytes).await?;
        writer.flush().await?;
        self.bytes.clear();
        for written in self.written.drain(..) {
            // Nobody waits if the caller was cancelled.
            let _ = written.send(());
        }
        Ok(())
    }
}

/// Reads until the socket ends or the peer breaks the protocol.
async fn read(mut reader: impl AsyncRead + Unpin, waiting: &Waiting, size_max: usize) -> CloseReason {
    let mut responses = Responses::new(size_max);
    loop {
        let frame = poll_fn(|cx| responses.poll_next(&mut reader, cx)).await;
        if let Err(reason) = frame.and_then(|frame| deliver(frame, waiting)) {
            return reason;
        }
    }
}

fn deliver(frame: Bytes, waiting: &Waiting) -> Result<(), CloseReason> {
    let waiter = frame::answered(&frame, waiting.pop(), |waiter| waiter.correlation_id)?;
    // Nobody waits if the caller was cancelled.
    let _ = waiter.reply.send(frame);
    Ok(())
}
