//! A raw, manually polled connection that writes one frame at a time and reads response frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use ottla_client::{Address, BoxReader, BoxWriter, ConnectionOptions, connect_stream};
use tokio::io::{AsyncWrite, ReadBuf};

/// Minimum free buffer space for a read, in bytes.
const READ_SIZE: usize = 64 << 10;
/// Maximum accepted response size in bytes.
const RESPONSE_SIZE_MAX: usize = 1 << 30;

/// A connection to one broker, without any handling of requests or correlation ids.
pub struct Wire {
    reader: BoxReader,
    writer: BoxWriter,
    /// Received bytes that have not been returned as a frame yet.
    incoming: BytesMut,
    /// Number of bytes of the current frame that have been written.
    written: usize,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

impl Wire {
    pub async fn connect(address: &Address, options: &ConnectionOptions) -> io::Result<Self> {
        let (reader, writer) = connect_stream(address, options).await.map_err(io::Error::other)?;
        Ok(Self { reader, writer, incoming: BytesMut::new(), written: 0, bytes_in: 0, bytes_out: 0 })
    }

    /// Writes the rest of `frame`. The caller must pass the same frame until this returns `Ready`.
    pub fn poll_write_frame(&mut self, context: &mut Context<'_>, frame: &[u8]) -> Poll<io::Result<()>> {
        while self.written < frame.len() {
            let size = ready!(Pin::new(&mut self.writer).poll_write(context, &frame[self.written..]));
            let size = size.map_err(|error| send_error(&error))?;
            if size == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += size;
            self.bytes_out += size as u64;
        }

        ready!(Pin::new(&mut self.writer).poll_flush(context)).map_err(|error| send_error(&error))?;
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Returns the next response, starting at its correlation id.
    pub fn poll_read_frame(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        loop {
            // A frame is a length of 4 bytes, followed by that many bytes.
            let missing = match self.incoming.first_chunk::<4>() {
                Some(length) => {
                    let size = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                    if size > RESPONSE_SIZE_MAX {
                        let error = io::Error::new(
                            io::ErrorKind::InvalidData,
                            "the broker sent an invalid frame size",
                        );
                        return Poll::Ready(Err(error));
                    }

                    if self.incoming.len() >= 4 + size {
                        let _length = self.incoming.split_to(4);
                        return Poll::Ready(Ok(self.incoming.split_to(size).freeze()));
                    }
                    4 + size - self.incoming.len()
                }
                None => 4,
            };

            ready!(self.poll_read(context, missing))?;
        }
    }

    /// Reads once from the socket. `missing` is the number of bytes that the current frame still lacks.
    fn poll_read(&mut self, context: &mut Context<'_>, missing: usize) -> Poll<io::Result<()>> {
        // The previous frame's buffer is reused if it is no longer referenced. The buffer grows by at most
        // the number of bytes already received.
        self.incoming.reserve(missing.clamp(READ_SIZE, self.incoming.len().max(READ_SIZE)));

        // `ReadBuf::new` needs initialized bytes, so the free space is filled, and cut back after the read.
        let filled = self.incoming.len();
        let capacity = self.incoming.capacity();
        self.incoming.resize(capacity, 0);
        let mut buffer = ReadBuf::new(&mut self.incoming[filled..]);
        let result = tokio::io::AsyncRead::poll_read(Pin::new(&mut self.reader), context, &mut buffer);
        let size = buffer.filled().len();
        self.incoming.truncate(filled + size);

        ready!(result)?;
        self.bytes_in += size as u64;
        if size == 0 {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the broker closed the connection",
            )));
        }
        Poll::Ready(Ok(()))
    }
}

/// Adds to `error` that it occurred while sending to the broker.
fn send_error(error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot send to the broker: {error}"))
}
