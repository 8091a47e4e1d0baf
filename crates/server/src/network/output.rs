//! Writes responses to a socket. A response consists of bytes in memory and regions of log files.
//!
//! File regions are sent without a copy (`sendfile`). Small regions are instead copied between the
//! surrounding bytes, so that the response needs only one system call. In measurements, copying saves a tenth
//! of the cost of a fetch of up to 3 KB, and is slower from 14 KB on.
//!
//! With TLS every region is copied, one chunk at a time. The next chunk is encrypted only after the previous
//! one has been sent, so a slow reader holds one chunk.

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll};

use ottla_broker::request::response::{ResponseSink, Splice};
use rustix::net::SendFlags;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::stream::{Stream, TLS_CHUNK_SIZE, TlsSession};

/// Maximum number of send calls before a connection yields, so that a fast reader cannot monopolize its
/// shard.
const SENDS_PER_POLL_MAX: usize = 8;
/// Capacity in bytes above which the output buffer is freed once it is empty.
const RETAINED_CAPACITY_MAX: usize = 16 * 1024;
/// Maximum size in bytes of a file region that is copied.
const COPIED_MAX: u64 = 8 * 1024;
/// Maximum number of bytes per `sendfile` call, so that a fast reader cannot monopolize its shard.
const SENDFILE_BYTES_MAX: u64 = 1 << 20;

/// The file regions that [`Output::coalesce`] copies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copied {
    /// Regions of up to [`COPIED_MAX`] bytes that fit completely.
    SmallRegions,
    /// Every region, the last one possibly in part.
    AllRegions,
}

/// The unsent responses of a connection, and the position up to which they have been written.
#[derive(Default)]
pub(crate) struct Output {
    pub sink: ResponseSink,
    /// Total number of bytes sent on the connection.
    pub total_sent: u64,
    /// Number of bytes of `sink.bytes` that have been sent.
    sent: usize,
    /// Number of splices that have been sent completely. A splice is a file region that is inserted at a
    /// position of `sink.bytes`.
    spliced: usize,
}

impl Output {
    /// Sends as much as the socket accepts. `scratch` is temporary space for coalescing small file regions
    /// with the surrounding bytes; its contents are not preserved.
    pub(super) fn poll_flush(
        &mut self,
        stream: &mut Stream<'_>,
        scratch: &RefCell<Vec<u8>>,
        cx: &mut Context<'_>,
    ) -> io::Result<Poll<()>> {
        let socket = stream.socket.as_ref();
        let tls = &mut stream.tls;

        let mut sends = 0;
        while self.has_more() || tls.as_ref().is_some_and(|tls| tls.has_unsent()) {
            if sends == SENDS_PER_POLL_MAX {
                // The socket is still writable, but the shard's other connections run first.
                cx.waker().wake_by_ref();
                return Ok(Poll::Pending);
            }
            sends += 1;

            let result = match tls {
                None => {
                    let result = self.send_some(socket, &mut scratch.borrow_mut());
                    if let Ok(sent) = result {
                        self.advance(sent);
                    }
                    result
                }
                Some(tls) => self.send_encrypted(socket, tls, &mut scratch.borrow_mut()),
            };
            match result {
                Ok(sent) => self.total_sent += sent as u64,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    match socket.poll_write_ready(cx) {
                        Poll::Ready(ready) => ready?,
                        Poll::Pending => return Ok(Poll::Pending),
                    }
                }
                Err(error) => return Err(error),
            }
        }

        // Everything has been sent. The buffer is kept for the next response, unless it is large.
        self.sent = 0;
        self.spliced = 0;
        self.sink.splices.clear();
        self.sink.bytes.clear();
        if self.sink.bytes.capacity() > RETAINED_CAPACITY_MAX {
            self.sink.bytes = Vec::new();
        }

        Ok(Poll::Ready(()))
    }

    fn has_more(&self) -> bool {
        self.sent < self.sink.bytes.len() || self.spliced < self.sink.splices.len()
    }

    /// Sends ciphertext with one system call, after encrypting the next chunk if the previous one has been
    /// sent. Returns the number of bytes sent.
    fn send_encrypted(
        &mut self,
        socket: &TcpStream,
        tls: &mut TlsSession,
        scratch: &mut [u8],
    ) -> io::Result<usize> {
        if !tls.has_unsent() {
            let chunk = if self.spliced == self.sink.splices.len() {
                &self.sink.bytes[self.sent..self.sink.bytes.len().min(self.sent + TLS_CHUNK_SIZE)]
            } else {
                let size_max = scratch.len().min(TLS_CHUNK_SIZE);
                let (size, _) = self.coalesce(&mut scratch[..size_max], Copied::AllRegions)?;
                &scratch[..size]
            };

            tls.encrypt(chunk)?;
            self.advance(chunk.len());
        }

        tls.send(socket)
    }

    /// Sends the next part of the output with one system call. Returns the number of bytes sent.
    fn send_some(&self, stream: &TcpStream, scratch: &mut [u8]) -> io::Result<usize> {
        let splices = &self.sink.splices[self.spliced..];
        let Some(next) = splices.first() else { return send(stream, &self.sink.bytes[self.sent..], false) };

        if next.size > COPIED_MAX {
            return if next.at == self.sent {
                send_file(stream, next)
            } else {
                send(stream, &self.sink.bytes[self.sent..next.at], true)
            };
        }

        let (size, has_more) = self.coalesce(scratch, Copied::SmallRegions)?;
        send(stream, &scratch[..size], has_more)
    }

    /// Copies the next part of the output into `scratch`, up to the first file region that is not
    /// `copied`. Returns the number of bytes copied, and whether more output follows.
    fn coalesce(&self, scratch: &mut [u8], copied: Copied) -> io::Result<(usize, bool)> {
        let mut size = 0;
        let mut from = self.sent;
        let mut splices = self.sink.splices[self.spliced..].iter();

        loop {
            // Copy the bytes in memory that precede the next region, or all of them if there is no region.
            let splice = splices.next();
            let until = splice.map_or(self.sink.bytes.len(), |splice| splice.at);
            let count = (until - from).min(scratch.len() - size);
            scratch[size..size + count].copy_from_slice(&self.sink.bytes[from..from + count]);
            size += count;
            from += count;
            let is_cut_short = from < until;
            let Some(splice) = splice else { return Ok((size, is_cut_short)) };

            let remaining = (scratch.len() - size) as u64;
            let is_region_excluded =
                copied == Copied::SmallRegions && splice.size > COPIED_MAX.min(remaining);
            if is_cut_short || is_region_excluded {
                return Ok((size, true));
            }

            // Copy as much of the region as fits.
            let end = size + splice.size.min(remaining) as usize;
            let read =
                splice.file.read_at(&mut scratch[size..end], splice.position).map_err(io::Error::other)?;
            if read < end - size {
                return Err(truncated_file_error());
            }

            size = end;
            if splice.size > remaining {
                return Ok((size, true));
            }
        }
    }

    /// Advances the position by `count` sent bytes.
    fn advance(&mut self, mut count: usize) {
        while let Some(splice) = self.sink.splices.get_mut(self.spliced) {
            // The sent bytes cover first the bytes in memory that precede the region.
            let before = count.min(splice.at - self.sent);
            self.sent += before;
            count -= before;
            if self.sent < splice.at {
                return;
            }

            // The rest belongs to the region, which shrinks to its unsent part.
            let of_file = splice.size.min(count as u64);
            splice.position += of_file;
            splice.size -= of_file;
            count -= of_file as usize;
            if splice.size > 0 {
                return;
            }

            self.spliced += 1;
        }

        // No region is left, so the rest was sent from memory.
        self.sent += count;
    }
}

/// Sends `bytes`. If `has_more` is set, the kernel may combine them into one packet with the next send.
fn send(stream: &TcpStream, bytes: &[u8], has_more: bool) -> io::Result<usize> {
    let flags = if has_more { SendFlags::MORE | SendFlags::NOSIGNAL } else { SendFlags::NOSIGNAL };
    stream.try_io(Interest::WRITABLE, || Ok(rustix::net::send(stream, bytes, flags)?))
}

/// Sends all or part of a splice from its file to the socket. Returns the number of bytes sent.
fn send_file(stream: &TcpStream, splice: &Splice) -> io::Result<usize> {
    let count = splice.size.min(SENDFILE_BYTES_MAX) as usize;
    let sent = match (splice.file.as_fd(), splice.file.memory_at(splice.position)) {
        (_, Some(bytes)) => send(stream, &bytes[..count.min(bytes.len())], false)?,
        (Some(fd), None) => stream.try_io(Interest::WRITABLE, || {
            let mut position = splice.position;
            Ok(rustix::fs::sendfile(stream, fd, Some(&mut position), count)?)
        })?,
        (None, None) => {
            let mut copy = vec![0; count.min(64 * 1024)];
            let read = splice.file.read_at(&mut copy, splice.position).map_err(io::Error::other)?;
            stream.try_write(&copy[..read])?
        }
    };

    if sent == 0 { Err(truncated_file_error()) } else { Ok(sent) }
}

/// Returns the error for a log file that was truncated after the response size was fixed. Such a response
/// cannot be completed.
fn truncated_file_error() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "log file is shorter than its region")
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::IoSlice;
    use std::sync::Arc;

    use ottla_storage::io::posix::PosixDisk;
    use ottla_storage::io::{Disk as _, DiskFile, OpenMode};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// Sends `parts`, each a number of bytes followed by a region of `file`. Returns the received and the
    /// expected bytes.
    async fn sent(file: &Arc<dyn DiskFile>, parts: &[(usize, u64)]) -> (Vec<u8>, Vec<u8>) {
        let mut output = Output::default();
        let mut expected = Vec::new();
        for (number, &(count, size)) in parts.iter().enumerate() {
            let bytes = vec![number as u8; count];
            let position = number as u64 * 7;
            let mut region = vec![0; size as usize];
            assert_eq!(file.read_at(&mut region, position).unwrap(), region.len());
            expected.extend(bytes.iter().chain(&region));
            output.sink.bytes.extend(bytes);
            let at = output.sink.bytes.len();
            if size > 0 {
                output.sink.splices.push(Splice { at, file: Arc::clone(file), position, size });
            }
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut reader = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut socket, _) = listener.accept().await.unwrap();
        let scratch = RefCell::new(vec![0; 20_000]);
        let send = async move {
            let mut stream = Stream::new(socket.split().0, None);
            poll_fn(|cx| match output.poll_flush(&mut stream, &scratch, cx) {
                Ok(poll) => poll.map(Ok),
                Err(error) => Poll::Ready(Err(error)),
            })
            .await
            .unwrap();
            assert!(output.sink.is_empty());
            output.total_sent
        };
        let mut received = Vec::new();
        let (count, read) = tokio::join!(send, reader.read_to_end(&mut received));
        read.unwrap();
        assert_eq!(count, received.len() as u64);
        (received, expected)
    }

    #[tokio::test]
    async fn bytes_and_file_regions_of_any_size_arrive_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = PosixDisk.open(&dir.path().join("log"), OpenMode::Create).unwrap();
        let content: Vec<u8> =
            (0..3_000_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        file.write_at(&[IoSlice::new(&content)], 0).unwrap();
        let largest = COPIED_MAX;
        let cases: [&[(usize, u64)]; 8] = [
            &[(50, 0)],
            &[(50, 100), (3, 0)],
            &[(0, largest), (0, largest + 1)],
            &[(70, 2_500_000), (3, 0)],
            // More small regions than fit into the scratch buffer.
            &[(9, largest); 9],
            &[(60, 20), (5, 1_000_000), (5, 30), (5, largest + 1), (5, largest), (3, 0)],
            // More bytes between the regions than fit into the scratch buffer.
            &[(30_000, 10), (50_000, 10), (1_000_000, 0)],
            &[(19_999, 2), (1, 1), (20_000, 1)],
        ];
        for parts in cases {
            let (received, expected) = sent(&file, parts).await;
            assert!(received == expected, "{parts:?}: {} of {} bytes", received.len(), expected.len());
        }
    }
}
