//! A TCP proxy that delays bytes and limits their rate, like a network link.
//!
//! `tc netem` needs privileges and a kernel module. The proxy needs neither, but its sockets are on the
//! loopback interface, so TCP's windows and congestion control do not see the delay.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Maximum number of bytes that are delivered together.
const CHUNK_SIZE: usize = 64 << 10;
/// Maximum number of chunks in transit in one direction of a connection.
const CHUNKS_MAX: usize = 256;

/// The properties of each direction of each connection.
#[derive(Clone, Copy)]
pub struct Link {
    /// The one-way delay.
    pub delay: Duration,
    /// The bandwidth.
    pub bytes_per_s: f64,
}

/// A listener that forwards its connections to a local port. Dropping it closes the listener; each connection
/// ends with its peers.
pub struct Proxy {
    /// The address to connect to.
    pub address: SocketAddr,
    is_closed: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy for `port`. Errors: no port is free.
    pub fn start(port: u16, link: Link) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;

        let is_closed = Arc::<AtomicBool>::default();
        let must_end = Arc::clone(&is_closed);
        let acceptor = thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !must_end.load(Ordering::SeqCst)).flatten() {
                // An error closes the client's connection, for example because the node has not started yet.
                let _ = forward_both_ways(client, port, link);
            }
        });

        Ok(Self { address, is_closed, acceptor: Some(acceptor) })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // The connection wakes the acceptor.
        if let (Ok(_), Some(acceptor)) = (TcpStream::connect(self.address), self.acceptor.take()) {
            let _ = acceptor.join();
        }
    }
}

fn forward_both_ways(client: TcpStream, port: u16, link: Link) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    forward(client.try_clone()?, server.try_clone()?, link)?;
    forward(server, client, link)
}

/// Starts the two threads of one direction: one computes the arrival time of each chunk, and one delivers it.
fn forward(mut from: TcpStream, mut to: TcpStream, link: Link) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_transit) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);

    // `idle_at` is the time at which the link has sent all chunks so far. A chunk starts then, or now if the
    // link is idle, and arrives one delay after it is sent.
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_SIZE];
        let mut idle_at = Instant::now();
        while let Ok(size @ 1..) = from.read(&mut buffer) {
            idle_at = idle_at.max(Instant::now()) + Duration::from_secs_f64(size as f64 / link.bytes_per_s);
            if sender.send((idle_at + link.delay, buffer[..size].to_vec())).is_err() {
                break;
            }
        }
    });

    thread::spawn(move || {
        for (arrival, chunk) in in_transit {
            thread::sleep(arrival.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_arrive_unchanged_after_delay_and_transfer_time() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let link = Link { delay: Duration::from_millis(20), bytes_per_s: 1e6 };
        let proxy = Proxy::start(listener.local_addr().unwrap().port(), link).unwrap();
        let sent = "0123456789".repeat(3_000);
        let started = Instant::now();
        TcpStream::connect(proxy.address).unwrap().write_all(sent.as_bytes()).unwrap();
        assert_eq!(io::read_to_string(listener.accept().unwrap().0).unwrap(), sent);
        assert!(started.elapsed() >= Duration::from_millis(50));
    }
}
