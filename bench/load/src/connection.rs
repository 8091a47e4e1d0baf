//! One non-blocking connection, with its outgoing request and its incoming responses.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::time::Instant;

use crate::stream::Stream;

/// Maximum number of bytes per read.
const READ_BYTES: usize = 1 << 20;

/// A connection and its requests in flight.
pub struct Connection {
    /// The socket.
    pub stream: Stream,
    /// The partition that it writes to or reads from.
    pub partition: i32,
    /// The complete frame of the request to send.
    pub request: Vec<u8>,
    /// Whether `request` is being sent.
    sending: bool,
    /// Number of bytes of `request` written so far.
    written: usize,
    /// Send time, or due time, of each request in flight, oldest first.
    in_flight: VecDeque<Instant>,
    due: Instant,
    input: Vec<u8>,
    filled: usize,
    /// Whether there is nothing more to send.
    pub done: bool,
    /// The next offset to fetch.
    pub next_offset: i64,
}

impl Connection {
    /// Creates a connection without requests.
    pub fn new(stream: Stream, partition: i32) -> Self {
        Self {
            stream,
            partition,
            request: Vec::new(),
            sending: false,
            written: 0,
            in_flight: VecDeque::new(),
            due: Instant::now(),
            input: vec![0; 1 << 16],
            filled: 0,
            done: false,
            next_offset: 0,
        }
    }

    /// Returns the number of requests in flight, including one that is being written.
    pub fn in_flight_count(&self) -> usize {
        self.in_flight.len() + usize::from(self.sending)
    }

    /// Returns `true` if a request is partly written.
    pub fn is_sending(&self) -> bool {
        self.sending
    }

    /// Starts writing a request that was due at `due`. Returns the number of bytes written.
    pub fn begin(&mut self, due: Instant) -> io::Result<u64> {
        self.due = due;
        self.sending = true;
        self.continue_write()
    }

    /// Continues writing the request. Returns the number of bytes written.
    pub fn continue_write(&mut self) -> io::Result<u64> {
        let mut sent = 0;
        loop {
            let rest = &self.request[self.written..];
            let is_written = rest.is_empty();
            let result = if is_written { self.stream.flush().map(|()| 0) } else { self.stream.write(rest) };
            match result {
                Ok(_) if is_written => {
                    self.written = 0;
                    self.sending = false;
                    self.in_flight.push_back(self.due);
                    return Ok(sent);
                }
                Ok(count) => {
                    sent += count as u64;
                    self.written += count;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(sent),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the available bytes. Passes each complete response, without its correlation id, to `on_response`
    /// with the due time of its request. Returns the number of bytes read.
    pub fn read(&mut self, mut on_response: impl FnMut(&mut i64, &[u8], Instant)) -> io::Result<u64> {
        let mut total = 0;
        loop {
            if let Some(size) = self.frame_size() {
                let wanted = size + 4;
                if self.input.len() < wanted {
                    self.input.resize(wanted, 0);
                }
            }
            let end = self.input.len().min(self.filled + READ_BYTES);
            match self.stream.read(&mut self.input[self.filled..end]) {
                Ok(0) => {
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, "the broker closed the connection"));
                }
                Ok(count) => {
                    self.filled += count;
                    total += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(total),
                Err(error) => return Err(error),
            }
            let mut at = 0;
            while let Some(size) = frame_size(&self.input[at..self.filled]) {
                let Some(frame) = self.input.get(at + 4..(at + 4 + size).min(self.filled)) else { break };
                if frame.len() < size || size < 4 {
                    break;
                }
                let due = self
                    .in_flight
                    .pop_front()
                    .ok_or_else(|| io::Error::other("received a response without a request"))?;
                on_response(&mut self.next_offset, &frame[4..], due);
                at += 4 + size;
            }
            self.input.copy_within(at..self.filled, 0);
            self.filled -= at;
        }
    }

    fn frame_size(&self) -> Option<usize> {
        frame_size(&self.input[..self.filled])
    }
}

fn frame_size(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk::<4>().map(|size| u32::from_be_bytes(*size) as usize)
}
