//! The timeout for clients that read their responses too slowly.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Maximum time from a blocked write to the next completed flush. hyper flushes whenever it has written its
/// buffer, so a client cannot keep its connection by reading a few bytes at a time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// A stream whose writes fail after [`WRITE_TIMEOUT`].
pub(super) struct WriteTimeout<S> {
    stream: S,
    /// Running while the stream is blocked.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, timer: None }
    }

    /// Returns `poll` if it is ready. Otherwise starts the timer unless it is running, and fails once it
    /// expires.
    fn limit<T>(&mut self, cx: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its response")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.limit(cx, poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        if poll.is_ready() {
            self.timer = None;
        }
        self.limit(cx, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.limit(cx, poll)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Writes and flushes 100 buffers of 100 bytes to a client that reads `size` bytes per second.
    async fn write_to_reader_of(size: usize) -> io::Result<()> {
        let (stream, mut client) = tokio::io::duplex(100);
        let reader = tokio::spawn(async move {
            while client.read_exact(&mut vec![0; size]).await.is_ok() {
                sleep(Duration::from_secs(1)).await;
            }
        });
        let mut stream = WriteTimeout::new(stream);
        for _ in 0..100 {
            stream.write_all(&[0; 100]).await?;
            stream.flush().await?;
        }
        reader.abort();
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn trickling_reader_times_out_and_steady_reader_does_not() {
        assert_eq!(write_to_reader_of(1).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        write_to_reader_of(50).await.unwrap();
    }
}
