//! Responses on their way to the socket: bytes from memory, and stretches of log files.
//!
//! Stretches go from file to socket without passing through memory (`sendfile`). Only small ones are copied between the bytes around
//! them, so that a response leaves by one call in one piece: measured, that saves a tenth of a fetch of up to 3 KB, and costs more than it
//! saves from 14 KB on.

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll};

use ottla_broker::request::response::{ResponseSink, Splice};
use rustix::net::SendFlags;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// Sends in one turn of a connection, each of at most 1 MiB of a file: a fast reader does not hold its shard.
const SENDS_A_TURN: usize = 8;
/// A buffer that grew past this is given back once it is empty.
const BYTES_KEPT: usize = 16 * 1024;
/// The largest stretch of a file that is copied.
const COPIED_MAX: u64 = 8 * 1024;
/// Most bytes of a file per call, so that one fast reader cannot hold the shard.
const FILE_AT_ONCE: u64 = 1 << 20;

/// Responses that have not left yet, and how much of them has.
#[derive(Default)]
pub(super) struct Output {
    pub sink: ResponseSink,
    /// Bytes that have ever left.
    pub sent_in_all: u64,
    /// Bytes of `sink.bytes` that have left.
    sent: usize,
    /// Splices that have left whole.
    spliced: usize,
}

impl Output {
    /// Sends as much as the socket takes. `scratch` is where small stretches of files meet the bytes around them; what is in it
    /// does not matter before or after.
    pub fn poll_flush(
        &mut self,
        stream: &TcpStream,
        scratch: &RefCell<Vec<u8>>,
        cx: &mut Context<'_>,
    ) -> io::Result<Poll<()>> {
        let mut sends = 0;
        while self.sent < self.sink.bytes.len() || self.spliced < self.sink.splices.len() {
            if sends == SENDS_A_TURN {
                // The socket would take more: the others of the shard come first.
                cx.waker().wake_by_ref();
                return Ok(Poll::Pending);
            }
            sends += 1;
            match self.send_some(stream, &mut scratch.borrow_mut()) {
                Ok(sent) => {
                    self.sent_in_all += sent as u64;
                    self.advance(sent);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    match stream.poll_write_ready(cx) {
                        Poll::Ready(ready) => ready?,
                        Poll::Pending => return Ok(Poll::Pending),
                    }
                }
                Err(error) => return Err(error),
            }
        }
        self.sent = 0;
        self.spliced = 0;
        self.sink.splices.clear();
        self.sink.bytes.clear();
        if self.sink.bytes.capacity() > BYTES_KEPT {
            self.sink.bytes = Vec::new();
        }
        Ok(Poll::Ready(()))
    }

    /// Sends what comes next, by one call. Returns the number of bytes that have left.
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
        let (size, has_more) = self.gather(scratch)?;
        send(stream, &scratch[..size], has_more)
    }

    /// Copies what comes next into `scratch`, up to a large stretch of a file. Returns how many bytes that are, and whether more follow.
    fn gather(&self, scratch: &mut [u8]) -> io::Result<(usize, bool)> {
        let (mut size, mut from) = (0, self.sent);
        let mut splices = self.sink.splices[self.spliced..].iter();
        loop {
            let splice = splices.next();
            let until = splice.map_or(self.sink.bytes.len(), |splice| splice.at);
            let count = (until - from).min(scratch.len() - size);
            scratch[size..size + count].copy_from_slice(&self.sink.bytes[from..from + count]);
            size += count;
            from += count;
            let Some(splice) = splice else { return Ok((size, from < until)) };
            let room = (scratch.len() - size) as u64;
            if from < until || splice.size > COPIED_MAX.min(room) {
                return Ok((size, true));
            }
            let end = size + splice.size as usize;
            if splice.file.read_at(&mut scratch[size..end], splice.position).map_err(io::Error::other)?
                < end - size
            {
                return Err(cut_short());
            }
            size = end;
        }
    }

    /// So many bytes have left.
    fn advance(&mut self, mut count: usize) {
        while let Some(splice) = self.sink.splices.get_mut(self.spliced) {
            let before = count.min(splice.at - self.sent);
            self.sent += before;
            count -= before;
            if self.sent < splice.at {
                return;
            }
            let of_file = splice.size.min(count as u64);
            splice.position += of_file;
            splice.size -= of_file;
            count -= of_file as usize;
            if splice.size > 0 {
                return;
            }
            self.spliced += 1;
        }
        self.sent += count;
    }
}

/// Sends bytes. If more follow at once, both may share a packet.
fn send(stream: &TcpStream, bytes: &[u8], has_more: bool) -> io::Result<usize> {
    let flags = if has_more { SendFlags::MORE | SendFlags::NOSIGNAL } else { SendFlags::NOSIGNAL };
    stream.try_io(Interest::WRITABLE, || Ok(rustix::net::send(stream, bytes, flags)?))
}

/// Sends the rest of a splice, or some of it, from file to socket. Returns the number of bytes that have left.
fn send_file(stream: &TcpStream, splice: &Splice) -> io::Result<usize> {
    let wanted = splice.size.min(FILE_AT_ONCE) as usize;
    let sent = match splice.file.as_fd() {
        Some(fd) => stream.try_io(Interest::WRITABLE, || {
            let mut position = splice.position;
            Ok(rustix::fs::sendfile(stream, fd, Some(&mut position), wanted)?)
        })?,
        None => {
            let mut copy = vec![0; wanted.min(64 * 1024)];
            let read = splice.file.read_at(&mut copy, splice.position).map_err(io::Error::other)?;
            stream.try_write(&copy[..read])?
        }
    };
    if sent == 0 { Err(cut_short()) } else { Ok(sent) }
}

/// The promised bytes are gone (the file was cut): the response cannot be completed.
fn cut_short() -> io::Error {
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

    /// Sends `parts`, each some bytes and a stretch of `file` behind them, and returns what arrives and what should.
    async fn sent(file: &Arc<dyn DiskFile>, parts: &[(usize, u64)]) -> (Vec<u8>, Vec<u8>) {
        let (mut output, mut expected) = (Output::default(), Vec::new());
        for (number, &(count, size)) in parts.iter().enumerate() {
            let (bytes, position) = (vec![number as u8; count], number as u64 * 7);
            let mut stretch = vec![0; size as usize];
            assert_eq!(file.read_at(&mut stretch, position).unwrap(), stretch.len());
            expected.extend(bytes.iter().chain(&stretch));
            output.sink.bytes.extend(bytes);
            let at = output.sink.bytes.len();
            if size > 0 {
                output.sink.splices.push(Splice { at, file: Arc::clone(file), position, size });
            }
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut reader = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let scratch = RefCell::new(vec![0; 20_000]);
        let send = async move {
            poll_fn(|cx| match output.poll_flush(&stream, &scratch, cx) {
                Ok(poll) => poll.map(Ok),
                Err(error) => Poll::Ready(Err(error)),
            })
            .await
            .unwrap();
            assert!(output.sink.is_empty());
            output.sent_in_all
        };
        let mut got = Vec::new();
        let (count, read) = tokio::join!(send, reader.read_to_end(&mut got));
        read.unwrap();
        assert_eq!(count, got.len() as u64);
        (got, expected)
    }

    #[tokio::test]
    async fn bytes_and_stretches_of_files_arrive_in_their_order_whatever_their_sizes() {
        let folder = tempfile::tempdir().unwrap();
        let file = PosixDisk.open(&folder.path().join("log"), OpenMode::Create).unwrap();
        let content: Vec<u8> =
            (0..3_000_000_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        file.write_at(&[IoSlice::new(&content)], 0).unwrap();
        let largest = COPIED_MAX;
        let cases: [&[(usize, u64)]; 8] = [
            &[(50, 0)],
            &[(50, 100), (3, 0)],
            &[(0, largest), (0, largest + 1)],
            &[(70, 2_500_000), (3, 0)],
            // More small ones than meet at once.
            &[(9, largest); 9],
            &[(60, 20), (5, 1_000_000), (5, 30), (5, largest + 1), (5, largest), (3, 0)],
            // More bytes between them than there is room for.
            &[(30_000, 10), (50_000, 10), (1_000_000, 0)],
            &[(19_999, 2), (1, 1), (20_000, 1)],
        ];
        for parts in cases {
            let (got, expected) = sent(&file, parts).await;
            assert!(got == expected, "{parts:?}: {} bytes arrive, of {}", got.len(), expected.len());
        }
    }
}
