//! TCP connection setup for hosts with several addresses, some of which may be unreachable. Source: RFC 8305
//! (Happy Eyeballs).

use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use crate::address::Address;
use crate::connection::ConnectionOptions;
use crate::error::ConnectFailure;

/// Head start of each attempt over the next one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Interval of additional connection attempts to an address that does not respond. The kernel doubles its own
/// interval after each SYN, and would notice the end of a network partition seconds late.
const SYN_INTERVAL: Duration = Duration::from_secs(1);

/// Opens a plain TCP connection to the first address of `address` that accepts one. No timeout applies.
///
/// Errors: the name does not resolve, or every address fails.
pub async fn connect_tcp(
    address: &Address,
    options: &ConnectionOptions,
) -> Result<TcpStream, ConnectFailure> {
    dial(address, options, |stream| async { Ok(stream) }).await
}

/// Returns the result of the first `handshake` that succeeds on any address of `address`.
pub(crate) async fn dial<T, F: Future<Output = Result<T, ConnectFailure>>>(
    address: &Address,
    options: &ConnectionOptions,
    handshake: impl Fn(TcpStream) -> F,
) -> Result<T, ConnectFailure> {
    let handshake = &handshake;
    let attempt = |to: SocketAddr| async move {
        let stream = open(to, options).await.map_err(|error| ConnectFailure::Socket(Arc::new(error)))?;
        handshake(stream).await
    };

    let known = options.resolver.resolve(address).await.map_err(ConnectFailure::Socket)?;

    // `known` may be the result of an earlier lookup, and the host may have moved since. So also try the new
    // addresses of the current lookup. If those fail, `moved` never completes, and `known` decides the
    // result.
    let moved = async {
        let mut current = options.resolver.resolve_current(address).await.unwrap_or_default();
        current.retain(|to| !known.contains(to));
        match first_success(current, attempt).await {
            Ok(connection) => connection,
            Err(_) => pending().await,
        }
    };

    tokio::select! {
        result = first_success(known.clone(), attempt) => {
            // An address without a listener must not hide a rejected login at another one.
            let most_relevant = |failures: Vec<ConnectFailure>| {
                failures.into_iter().max_by_key(|failure| !matches!(failure, ConnectFailure::Socket(_)))
            };
            result.map_err(|failures| most_relevant(failures).expect("a resolved name has an address"))
        }
        connection = moved => Ok(connection),
    }
}

/// Runs `attempt` for each candidate in order, and returns the first success. An attempt starts when an
/// earlier one fails or has had its head start.
///
/// Errors: every attempt failed; the failures are in the order in which they occurred.
pub(crate) async fn first_success<C, T, E, F: Future<Output = Result<T, E>>>(
    candidates: Vec<C>,
    attempt: impl Fn(C) -> F,
) -> Result<T, Vec<E>> {
    let mut candidates = candidates.into_iter();
    let mut running = Vec::new();
    let mut failures = Vec::new();
    let mut delay = pin!(sleep(ATTEMPT_DELAY));

    loop {
        running.extend(candidates.next().map(|candidate| Box::pin(attempt(candidate))));
        if running.is_empty() {
            return Err(failures);
        }

        delay.as_mut().reset(Instant::now() + ATTEMPT_DELAY);
        let has_more = candidates.len() > 0;

        // Wait for an attempt to complete, or for the end of the head start, which gives `None`.
        let completed = poll_fn(|cx| {
            for (index, future) in running.iter_mut().enumerate() {
                if let Poll::Ready(result) = future.as_mut().poll(cx) {
                    return Poll::Ready(Some((index, result)));
                }
            }
            if has_more { delay.as_mut().poll(cx).map(|()| None) } else { Poll::Pending }
        });

        match completed.await {
            Some((_, Ok(value))) => return Ok(value),
            Some((index, Err(failure))) => {
                drop(running.remove(index));
                failures.push(failure);
            }
            None => {}
        }
    }
}

/// Opens a TCP connection to `to`, with the socket options of `options`.
async fn open(to: SocketAddr, options: &ConnectionOptions) -> io::Result<TcpStream> {
    let connect = || async {
        let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // The window scale is negotiated in the SYN, so the size must be set before it.
        if let Some(bytes) = options.receive_buffer_bytes {
            socket.set_recv_buffer_size(bytes)?;
        }
        socket.connect(to).await
    };

    // The first attempt keeps running, for a peer that is merely slow. Beside it, a new one starts at every
    // `SYN_INTERVAL`.
    let repeated = async {
        sleep(SYN_INTERVAL).await;
        loop {
            if let Ok(result) = timeout(SYN_INTERVAL, connect()).await {
                return result;
            }
        }
    };

    let stream = tokio::select! {
        result = connect() => result,
        result = repeated => result,
    }?;

    // Requests are written whole; waiting for more bytes would only add latency.
    stream.set_nodelay(true)?;
    options.configure_socket.map_or(Ok(()), |configure| configure(&stream))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::resolver::Resolver;
    use crate::resolver::tests::{expire, manual};

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Listeners on one port of 127.0.0.2 and 127.0.0.1.
    fn listeners() -> ([TcpListener; 2], Address) {
        loop {
            let second = TcpListener::bind("127.0.0.1:0").unwrap();
            let port = second.local_addr().unwrap().port();
            if let Ok(first) = TcpListener::bind(("127.0.0.2", port)) {
                return ([first, second], Address::new("node", port));
            }
        }
    }

    /// A handshake that completes only with 127.0.0.1.
    async fn handshake(stream: TcpStream) -> Result<(), ConnectFailure> {
        if stream.peer_addr().unwrap().ip().to_string() == "127.0.0.1" { Ok(()) } else { pending().await }
    }

    #[tokio::test]
    async fn closed_and_silent_addresses_do_not_hide_later_address() {
        let (_listeners, address) = listeners();
        let found = ["127.0.0.3:0", "127.0.0.2:0", "127.0.0.1:0"].map(|text| text.parse().unwrap());
        let resolver = Resolver::new(move |_| Ok(found.to_vec()));
        let options = ConnectionOptions { resolver, ..ConnectionOptions::default() };
        timeout(TEST_TIMEOUT, dial(&address, &options, handshake)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn moved_host_is_reached_while_its_cached_address_is_silent() {
        let (_listeners, address) = listeners();
        let (resolver, results) = manual();
        results.send("127.0.0.2").unwrap();
        resolver.resolve(&address).await.unwrap();
        expire(&resolver);
        let options = ConnectionOptions { resolver, ..ConnectionOptions::default() };
        let finish_lookup_late = |stream| {
            results.send("127.0.0.1").unwrap();
            handshake(stream)
        };
        timeout(TEST_TIMEOUT, dial(&address, &options, finish_lookup_late)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn receive_buffer_has_configured_size() {
        let (_listeners, address) = listeners();
        let options =
            ConnectionOptions { receive_buffer_bytes: Some(10_000), ..ConnectionOptions::default() };
        let stream = connect_tcp(&Address::new("127.0.0.1", address.port), &options).await.unwrap();
        let size = TcpSocket::from_std_stream(stream.into_std().unwrap()).recv_buffer_size().unwrap();
        // Linux doubles the size for its bookkeeping.
        assert!((10_000..=20_000).contains(&size), "{size}");
    }
}
