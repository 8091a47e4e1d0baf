//! The machine's request-response limit. One thread receives fixed-size requests on several connections,
//! moves their bytes as a broker must (socket, CRC-32C, file), and responds with bytes from a file
//! (`sendfile`). It is the limit of a broker whose own logic costs nothing.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::thread;

use rustix::buffer::spare_capacity;
use rustix::event::epoll;
use rustix::net::SendFlags;

use crate::Outcome;
use crate::arguments::Arguments;
use crate::limits::{Cost, unpaced_listener};

/// Size of a response's header, which precedes the file bytes.
const HEAD: usize = 56;
/// Maximum number of bytes per read, so that they stay in the CPU caches.
const READ_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
struct Shape {
    connections: usize,
    /// Number of requests in flight per connection.
    depth: usize,
    /// Size of a request, in bytes.
    request: usize,
    /// Whether the request bytes are checksummed and written to the file.
    is_written: bool,
    /// Number of file bytes per response.
    response: usize,
    /// Total number of requests.
    count: u64,
}

/// Runs `exchange`.
pub fn run(arguments: &Arguments) -> Outcome {
    let connections: usize = arguments.number("connections")?;
    let count: u64 = arguments.number("requests")?;
    let shape = Shape {
        connections,
        depth: arguments.number_or("depth", 1)?,
        request: arguments.number("request-bytes")?,
        is_written: arguments.number_or("written", 0)? == 1,
        response: arguments.number_or("response-bytes", 0)?,
        // Every connection sends the same number.
        count: count.div_ceil(connections as u64) * connections as u64,
    };
    // Written bytes go to a growing file, as in a log.
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(shape.is_written)
        .open(arguments.text("file")?)?;
    if (file.metadata()?.len() as usize) < shape.response {
        return Err("the file is shorter than a response".into());
    }
    let listener = unpaced_listener()?;
    let address = listener.local_addr()?;
    let client = thread::spawn(move || run_client(address, shape));
    let mut streams = Vec::with_capacity(connections);
    for _ in 0..connections {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        streams.push(Served { stream, missing: shape.request, pending_bytes: 0, position: 0 });
    }
    let cost = Cost::start();
    serve(&mut streams, &file, shape)?;
    let line = cost.of_requests(shape.count, shape.count * (shape.request + shape.response) as u64);
    client.join().map_err(|_| "the client thread failed")??;
    Ok(line)
}

struct Served {
    stream: TcpStream,
    /// Number of bytes until the current request is complete.
    missing: usize,
    /// Number of file bytes of the last response that are still unsent.
    pending_bytes: usize,
    /// File position of those bytes.
    position: u64,
}

fn watch(poll: &impl AsFd, streams: impl Iterator<Item = (usize, impl AsFd)>) -> io::Result<()> {
    for (index, stream) in streams {
        let flags = epoll::EventFlags::IN | epoll::EventFlags::OUT | epoll::EventFlags::ET;
        epoll::add(poll, stream, epoll::EventData::new_u64(index as u64), flags)?;
    }
    Ok(())
}

fn serve(streams: &mut [Served], file: &File, shape: Shape) -> io::Result<()> {
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    watch(&poll, streams.iter().enumerate().map(|(index, served)| (index, &served.stream)))?;
    let mut buffer = vec![0; READ_BYTES];
    let mut events: Vec<epoll::Event> = Vec::with_capacity(256);
    let mut completed = 0;
    let mut written = 0;
    let mut checksum = 0;
    let file_size = file.metadata()?.len();
    while completed < shape.count || streams.iter().any(|served| served.pending_bytes > 0) {
        events.clear();
        epoll::wait(&poll, spare_capacity(&mut events), None)?;
        for event in &events {
            let served = &mut streams[event.data.u64() as usize];
            if !served.continue_write(file)? {
                continue;
            }
            loop {
                let count = match served.stream.read(&mut buffer) {
                    Ok(0) => break,
                    Ok(count) => count,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                };
                if shape.is_written {
                    checksum ^= crc32c::crc32c(&buffer[..count]);
                    file.write_all_at(&buffer[..count], written)?;
                    written += count as u64;
                }
                let mut left = count;
                while left >= served.missing {
                    left -= served.missing;
                    served.missing = shape.request;
                    completed += 1;
                    served.respond(file, file_size, shape)?;
                }
                served.missing -= left;
                // A short read means that the socket is drained.
                if count < buffer.len() || served.pending_bytes > 0 {
                    break;
                }
            }
        }
    }
    std::hint::black_box(checksum);
    Ok(())
}

impl Served {
    fn respond(&mut self, file: &File, file_size: u64, shape: Shape) -> io::Result<()> {
        let more = if shape.response > 0 { SendFlags::MORE } else { SendFlags::empty() };
        rustix::net::send(&self.stream, &[0; HEAD], more | SendFlags::NOSIGNAL)?;
        if self.position + shape.response as u64 > file_size {
            self.position = 0;
        }
        self.pending_bytes = shape.response;
        self.continue_write(file)?;
        Ok(())
    }

    /// Sends the pending file bytes. Returns `true` if none are left.
    fn continue_write(&mut self, file: &File) -> io::Result<bool> {
        while self.pending_bytes > 0 {
            match rustix::fs::sendfile(&self.stream, file, Some(&mut self.position), self.pending_bytes) {
                Ok(sent) => self.pending_bytes -= sent,
                Err(rustix::io::Errno::AGAIN) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }
}

fn run_client(address: std::net::SocketAddr, shape: Shape) -> io::Result<()> {
    let mut streams = Vec::new();
    for _ in 0..shape.connections {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        streams.push(stream);
    }
    let each = shape.count / shape.connections as u64;
    let request = vec![b'x'; shape.request];
    let mut unsent = vec![each; shape.connections];
    let mut missing = vec![each as usize * (HEAD + shape.response); shape.connections];
    for (stream, unsent) in streams.iter_mut().zip(&mut unsent) {
        for _ in 0..shape.depth.min(each as usize) {
            stream.write_all(&request)?;
            *unsent -= 1;
        }
    }
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    for (index, stream) in streams.iter().enumerate() {
        epoll::add(&poll, stream, epoll::EventData::new_u64(index as u64), epoll::EventFlags::IN)?;
    }
    let mut buffer = vec![0; 1 << 20];
    let mut events: Vec<epoll::Event> = Vec::with_capacity(256);
    while missing.iter().any(|missing| *missing > 0) {
        events.clear();
        epoll::wait(&poll, spare_capacity(&mut events), None)?;
        for event in &events {
            let index = event.data.u64() as usize;
            let count = streams[index].read(&mut buffer)?;
            if count == 0 {
                epoll::delete(&poll, &streams[index])?;
                continue;
            }
            let whole = |missing: usize| missing.div_ceil(HEAD + shape.response);
            let before = whole(missing[index]);
            missing[index] -= count;
            for _ in 0..(before - whole(missing[index])).min(unsent[index] as usize) {
                streams[index].write_all(&request)?;
                unsent[index] -= 1;
            }
        }
    }
    Ok(())
}
