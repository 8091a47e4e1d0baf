//! A loopback relay between the ZooKeeper client and a server. It adds what the client library lacks:
//!
//! * TLS. The library cannot use a given stream, and its own TLS accepts neither Java's stores nor the
//!   certificates that Java accepts. Such a relay authenticates with the node's certificate, so it serves
//!   only connections of this process's user.
//! * ZooKeeper 3.4. In a transaction the library always sends the operation `create2` of 3.5, which differs
//!   from `create` only in its response. Source: ZooKeeper `MultiOperationRecord`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use ottla_security::tls::ClientTls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use super::config::Server;

const SOCKET_TABLE: &str = "/proc/self/net/tcp";
/// The kernel does not read the table atomically, so one pass can miss a socket while others are closed.
const TABLE_READ_COUNT_MAX: usize = 3;

// The codes of ZooKeeper's operations.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE2: i32 = 15;
/// Maximum size of a request in bytes. A server accepts 1 MiB by default.
const REQUEST_SIZE_MAX: u32 = 64 << 20;

/// A relay to one server. It stops when it is dropped.
pub(super) struct Relay {
    pub address: SocketAddr,
    last_error: Arc<Mutex<Option<io::Error>>>,
    task: JoinHandle<()>,
}

impl Relay {
    /// Errors: no loopback port can be bound.
    pub(super) async fn start(server: &Server, tls: Option<&ClientTls>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let last_error = Arc::new(Mutex::new(None));

        let server = server.clone();
        let tls = tls.cloned();
        let errors = Arc::clone(&last_error);
        // The client has one connection at a time, so connections are served one after the other.
        let task = tokio::spawn(async move {
            while let Ok((mut local, _)) = listener.accept().await {
                // The error is stored before `local` is closed, which is when the client fails.
                if let Err(error) = forward(&mut local, &server, tls.as_ref()).await {
                    *errors.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
                }
            }
        });
        Ok(Self { address, last_error, task })
    }

    /// Returns the error with which the last connection ended.
    pub(super) fn take_error(&self) -> Option<io::Error> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Relays one connection of the client to `server`, until either side closes it.
async fn forward(local: &mut TcpStream, server: &Server, tls: Option<&ClientTls>) -> io::Result<()> {
    // With TLS, the relay authenticates with the node's certificate, which another user must not borrow.
    // Without TLS, it lends only this machine's address, which other users have anyway.
    if tls.is_some() {
        check_peer(local)?;
    }

    let socket = TcpStream::connect((server.host.as_str(), server.port)).await?;
    socket.set_nodelay(true)?;
    local.set_nodelay(true)?;

    let Some((config, name)) = tls.map(|tls| tls.for_host(&server.host)) else {
        // The session explains a closed connection better than the socket's error does.
        return exchange(local, socket).await.or(Ok(()));
    };

    let remote =
        TlsConnector::from(config).connect(name, socket).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => error,
            _ => io::Error::other(format!("{error} (the port must be ZooKeeper's secureClientPort)")),
        })?;
    exchange(local, remote).await
}

async fn exchange(local: &mut TcpStream, remote: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let (mut from_local, mut to_local) = local.split();
    let (mut from_remote, mut to_remote) = tokio::io::split(remote);

    let requests = async {
        while let Some(request) = read_request(&mut from_local).await {
            if to_remote.write_all(&request).await.and(to_remote.flush().await).is_err() {
                // If the server has closed the connection, its TLS alert explains more than the failed write.
                // The wait lets the other direction read that alert, and end the exchange with it.
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                break;
            }
        }
        to_remote.shutdown().await
    };

    tokio::select! {
        result = tokio::io::copy(&mut from_remote, &mut to_local) => result.map(drop),
        result = requests => result,
    }
}

/// Returns the next request with its size, in a form that ZooKeeper 3.4 understands.
async fn read_request(client: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let size = client.read_u32().await.ok().filter(|size| *size <= REQUEST_SIZE_MAX)?;
    let mut request = size.to_be_bytes().to_vec();
    client.take(size.into()).read_to_end(&mut request).await.ok()?;

    // The size is followed by the id of the request, which is positive, and the code of its operation. The
    // first message of a connection has no id, but the protocol version 0 in that place.
    if let [_, _, _, _, a, b, c, d, operations @ ..] = &mut request[..]
        && i32::from_be_bytes([*a, *b, *c, *d]) > 0
        && operations.starts_with(&MULTI.to_be_bytes())
    {
        replace_create2(&mut operations[4..]);
    }
    Some(request)
}

/// Replaces `create2` by `create` in the operations of a transaction. It stops, with `None`, at the end of
/// the bytes or at an operation that it does not know.
fn replace_create2(mut rest: &mut [u8]) -> Option<()> {
    fn number(rest: &mut &mut [u8]) -> Option<i32> {
        Some(i32::from_be_bytes(rest.split_off_mut(..4)?.try_into().ok()?))
    }

    fn skip_bytes(rest: &mut &mut [u8]) -> Option<()> {
        let size = usize::try_from(number(rest)?).unwrap_or(0);
        rest.split_off_mut(..size).map(drop)
    }

    loop {
        if rest.starts_with(&CREATE2.to_be_bytes()) {
            rest[..4].copy_from_slice(&CREATE.to_be_bytes());
        }
        let operation = number(&mut rest)?;

        // Skip the rest of the operation's header (a flag of 1 byte, and an error code of 4), and then its
        // path.
        rest.split_off_mut(..5)?;
        skip_bytes(&mut rest)?;

        // Skip the content and the ACLs, to find the next operation.
        match operation {
            CREATE => {
                skip_bytes(&mut rest)?;
                // Each ACL has permissions, a scheme and an id.
                for _ in 0..number(&mut rest)? {
                    number(&mut rest).and(skip_bytes(&mut rest)).and(skip_bytes(&mut rest))?;
                }
            }
            SET_DATA => skip_bytes(&mut rest)?,
            DELETE | CHECK => {}
            _ => return None,
        }

        // Each operation ends with one number: the flags of `create`, or the version of the others.
        number(&mut rest)?;
    }
}

/// Checks that the other end of a loopback connection belongs to this process's user.
fn check_peer(stream: &TcpStream) -> io::Result<()> {
    let peer = stream.peer_addr()?;
    let own = stream.local_addr()?;
    for _ in 0..TABLE_READ_COUNT_MAX {
        let table = std::fs::read_to_string(SOCKET_TABLE)
            .map_err(|error| io::Error::other(format!("cannot read {SOCKET_TABLE}: {error}")))?;
        if owner(&table, peer, own) == Some(rustix::process::geteuid().as_raw()) {
            return Ok(());
        }
    }
    Err(io::Error::other("the local TLS relay rejected a connection of another user"))
}

/// Returns the user of the established socket that is connected from `local` to `remote`. A socket that is
/// closing is listed with user 0, whatever its owner was.
///
/// Source: Linux, `Documentation/networking/proc_net_tcp.rst`.
fn owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    const ESTABLISHED: &str = "01";
    let [local, remote] = [local, remote].map(|address| match address {
        SocketAddr::V4(address) => {
            Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
        }
        SocketAddr::V6(_) => None,
    });

    let local = local?;
    let remote = remote?;
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, ESTABLISHED, _, _, _, user, ..] if from == local && to == remote => user.parse().ok(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_is_user_of_established_socket_of_peer() {
        let host = format!("{:08X}", u32::from_ne_bytes([127, 0, 0, 1]));
        let line =
            |from, to, state, user| format!("0: {host}:{from} {host}:{to} {state} 0:0 0:0 0 {user} 0 7\n");
        let table =
            line("000A", "000B", "01", 5) + &line("000B", "000A", "01", 6) + &line("000C", "000A", "05", 0);
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert_eq!([11, 12, 13].map(|port| owner(&table, address(port), address(10))), [Some(6), None, None]);
    }

    #[tokio::test]
    async fn only_create2_in_a_transaction_is_replaced() {
        let request = |id: i32, create: i32| {
            let numbers =
                |numbers: &[i32]| numbers.iter().flat_map(|it| it.to_be_bytes()).collect::<Vec<_>>();
            let operation = |code, rest: &[i32]| [numbers(&[code]), vec![0; 5], numbers(rest)].concat();
            let creation = operation(create, &[4, CREATE2, -1, 1, 31, 4, CREATE2, 0, 0]);
            let others = [operation(CHECK, &[0, 1]), operation(SET_DATA, &[0, 4, CREATE2, 1])].concat();
            let body =
                [numbers(&[id, MULTI]), creation.clone(), others, creation, operation(-1, &[])].concat();
            [numbers(&[body.len() as i32]), body].concat()
        };
        assert_eq!(read_request(&mut &request(1, CREATE2)[..]).await, Some(request(1, CREATE)));
        assert_eq!(read_request(&mut &request(0, CREATE2)[..]).await, Some(request(0, CREATE2)));
    }

    #[tokio::test]
    async fn peer_is_accepted_only_while_it_can_be_identified() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        check_peer(&accepted).unwrap();
        drop(peer);
        check_peer(&accepted).unwrap_err();
    }
}
