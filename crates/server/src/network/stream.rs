//! The byte stream of a connection: a socket, and the TLS session if the listener has one.
//!
//! On its own, rustls makes a system call for each record of 16 KiB. Here ciphertext is read in large chunks
//! through a buffer that the connections of a thread share, and all of it is passed on to the session before
//! the read returns. A connection therefore holds at most two records of input.

use std::cell::RefCell;
use std::io::{self, BufRead, IoSlice, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::ServerConnection;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::ReadHalf;

/// Maximum number of bytes that are decrypted or encrypted at a time. Several copies fit into the L2 cache.
pub(super) const TLS_CHUNK_SIZE: usize = 128 * 1024;
/// Minimum size of a socket read in bytes. The session accepts this much even if no plaintext is consumed.
const READ_SIZE_MIN: usize = 1024;
/// Size in bytes of the input buffer of an idle session.
const IDLE_BUFFER_SIZE: usize = 4096;

thread_local! {
    static CIPHERTEXT: RefCell<Box<[u8]>> = RefCell::new(vec![0; TLS_CHUNK_SIZE].into());
}

/// A socket and its optional TLS session. Reading it returns plaintext.
pub(super) struct Stream<'a> {
    pub socket: ReadHalf<'a>,
    pub tls: Option<Box<TlsSession>>,
}

/// An established TLS session, and the sizes of its buffers in bytes.
pub(super) struct TlsSession {
    session: Box<ServerConnection>,
    /// Plaintext that has not been read.
    unread: usize,
    /// Ciphertext received since the last complete record, roughly.
    undecrypted: usize,
    /// Ciphertext that has not been sent.
    unsent: usize,
    /// Ciphertext received since the session's input buffer was last shrunk.
    received: usize,
}

impl<'a> Stream<'a> {
    pub fn new(socket: ReadHalf<'a>, session: Option<Box<ServerConnection>>) -> Self {
        let tls = session.map(|mut session| {
            // The output is bounded by encrypting one chunk at a time.
            session.set_buffer_limit(None);
            Box::new(TlsSession { session, unread: 0, undecrypted: 0, unsent: 0, received: IDLE_BUFFER_SIZE })
        });
        Self { socket, tls }
    }

    /// Returns the bytes in the TLS buffers, for the memory budget.
    pub fn memory_size(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.unread + tls.undecrypted + tls.unsent)
    }

    /// Returns `true` if the TLS session holds input, which only further reads release.
    pub fn has_buffered_input(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.unread + tls.undecrypted > 0)
    }

    /// Sends `close_notify` if the socket accepts it at once.
    pub fn notify_close(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.session.send_close_notify();
            let _ = tls.send(self.socket.as_ref());
        }
    }
}

impl AsyncRead for Stream<'_> {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, tls } = self.get_mut();
        match tls {
            None => Pin::new(socket).poll_read(cx, into),
            Some(tls) => tls.poll_read(socket, cx, into),
        }
    }
}

impl TlsSession {
    /// Returns `true` if ciphertext is waiting to be sent.
    pub fn has_unsent(&self) -> bool {
        self.session.wants_write()
    }

    /// Encrypts all of `plaintext` into the session's output.
    pub fn encrypt(&mut self, plaintext: &[u8]) -> io::Result<()> {
        self.unsent += plaintext.len();
        self.session.writer().write_all(plaintext)
    }

    /// Sends ciphertext with one system call. Returns the number of bytes sent.
    pub fn send(&mut self, socket: &TcpStream) -> io::Result<usize> {
        let sent = self.session.write_tls(&mut SocketWriter(socket))?;
        self.unsent = self.unsent.saturating_sub(sent);
        Ok(sent)
    }

    /// Reads plaintext into `into`. It reads the socket until there is some, or the stream has ended, because
    /// an empty result would mean the end.
    fn poll_read(
        &mut self,
        socket: &mut ReadHalf<'_>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = into.filled().len();
        let mut is_open = self.take_plaintext(into)?;

        while is_open && into.filled().len() == filled_before {
            let polled = CIPHERTEXT.with_borrow_mut(|buffer| {
                // The read is limited to the room in `into`. Plaintext is shorter than its ciphertext, so
                // only a record that began in an earlier read can leave plaintext behind in the session.
                let size = into.remaining().clamp(READ_SIZE_MIN, buffer.len());
                let mut ciphertext = ReadBuf::new(&mut buffer[..size]);
                ready!(Pin::new(&mut *socket).poll_read(cx, &mut ciphertext))?;
                Poll::Ready(self.decrypt(ciphertext.filled(), into))
            });

            if polled.is_pending() {
                self.shrink_input_buffer();
            }
            is_open = ready!(polled)?;
        }
        Poll::Ready(Ok(()))
    }

    /// Decrypts `ciphertext` into `into`. Returns `false` at the end of the stream.
    fn decrypt(&mut self, mut ciphertext: &[u8], into: &mut ReadBuf<'_>) -> io::Result<bool> {
        self.received = self.received.saturating_add(ciphertext.len());

        loop {
            let count = self.session.read_tls(&mut ciphertext)?;
            let state = self.session.process_new_packets().map_err(io::Error::other)?;

            // rustls does not report how much of an incomplete record it holds, so that is estimated.
            let has_record = state.plaintext_bytes_to_read() > 0;
            self.undecrypted = if has_record { 0 } else { (self.undecrypted + count).min(TLS_CHUNK_SIZE) };
            self.unread = state.plaintext_bytes_to_read();

            // A count of 0 means that the socket has reached its end.
            let is_open = self.take_plaintext(into)? && count > 0;
            if !is_open || ciphertext.is_empty() {
                return Ok(is_open);
            }
        }
    }

    /// Moves decrypted bytes to `into`. Returns `false` at the end of the stream.
    fn take_plaintext(&mut self, into: &mut ReadBuf<'_>) -> io::Result<bool> {
        let mut reader = self.session.reader();
        while into.remaining() > 0 {
            let plaintext = match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(plaintext) => plaintext,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Frames have lengths, so a missing `close_notify` cannot hide a truncation.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
                Err(error) => return Err(error),
            };

            let count = plaintext.len().min(into.remaining());
            into.put_slice(&plaintext[..count]);
            reader.consume(count);
            self.unread = self.unread.saturating_sub(count);
        }
        Ok(true)
    }

    /// Lets rustls shrink its input buffer, which it does only when it prepares a read.
    fn shrink_input_buffer(&mut self) {
        if self.received >= IDLE_BUFFER_SIZE && self.undecrypted == 0 {
            self.received = 0;
            let _ = self.session.read_tls(&mut NoInput);
        }
    }
}

struct NoInput;

impl io::Read for NoInput {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}

struct SocketWriter<'a>(&'a TcpStream);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(records)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
