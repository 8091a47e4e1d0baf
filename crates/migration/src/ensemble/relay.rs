//! A loopback relay that adds TLS to the connections of the ZooKeeper client.
//!
//! The client library cannot use a given stream, and its own TLS accepts neither Java's stores nor the
//! certificates that Java accepts. A relay authenticates with the node's certificate, so it serves only
//! connections of this process's user.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use ottla_security::tls::ClientTls;
use rustls::pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use super::config::Server;

const SOCKET_TABLE: &str = "/proc/self/net/tcp";
/// The kernel does not read the table atomically, so one pass can miss a socket while others are closed.
const TABLE_READ_COUNT_MAX: usize = 3;

/// A relay to one server. It stops when it is dropped.
pub(super) struct Relay {
    pub address: SocketAddr,
    last_error: Arc<Mutex<Option<io::Error>>>,
    task: JoinHandle<()>,
}

impl Relay {
    /// Errors: no loopback port can be bound.
    pub(super) async fn start(server: &Server, tls: &ClientTls) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, last_error) = (listener.local_addr()?, Arc::new(Mutex::new(None)));
        let (server, connector, errors) =
            (server.clone(), TlsConnector::from(tls.config()), Arc::clone(&last_error));
        // The client has one connection at a time.
        let task = tokio::spawn(async move {
            while let Ok((mut local, _)) = listener.accept().await {
                // The error is stored before `local` is closed, which is when the client fails.
                if let Err(error) = forward(&mut local, &server, &connector).await {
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

async fn forward(local: &mut TcpStream, server: &Server, connector: &TlsConnector) -> io::Result<()> {
    check_peer(local)?;
    let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
    let socket = TcpStream::connect((server.host.as_str(), server.port)).await?;
    socket.set_nodelay(true)?;
    local.set_nodelay(true)?;
    let remote = connector.connect(name, socket).await.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => error,
        _ => io::Error::other(format!("{error} (the port must be ZooKeeper's secureClientPort)")),
    })?;
    let ((mut from_local, mut to_local), (mut from_remote, mut to_remote)) =
        (local.split(), tokio::io::split(remote));
    let requests = async {
        // If the server has closed the connection, its alert explains more than the failed write.
        if tokio::io::copy(&mut from_local, &mut to_remote).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        to_remote.shutdown().await
    };
    tokio::select! {
        result = tokio::io::copy(&mut from_remote, &mut to_local) => result.map(drop),
        result = requests => result,
    }
}

fn check_peer(stream: &TcpStream) -> io::Result<()> {
    let (peer, own) = (stream.peer_addr()?, stream.local_addr()?);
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
        SocketAddr::V4(it) => Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(it.ip().octets()), it.port())),
        SocketAddr::V6(_) => None,
    });
    let (local, remote) = (local?, remote?);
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
    async fn peer_is_accepted_only_while_it_can_be_identified() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        check_peer(&accepted).unwrap();
        drop(peer);
        check_peer(&accepted).unwrap_err();
    }
}
