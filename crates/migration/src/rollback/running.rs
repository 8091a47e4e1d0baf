//! The detection of nodes that are still running.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_protocol::types::BrokerId;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Time after which a host that does not accept a connection counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time within which a proxy without a backend, such as a container's published port, closes a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the listeners, each a node and its `host:port`, that accept a connection and keep it open. No
/// request is sent, so this also works for secured listeners and for a process that hangs.
pub(super) async fn open_listeners(listeners: &BTreeSet<(BrokerId, String)>) -> Vec<&(BrokerId, String)> {
    let results = join_all(listeners.iter().map(|(_, address)| is_open(address))).await;
    listeners.iter().zip(results).filter_map(|(listener, is_open)| is_open.then_some(listener)).collect()
}

async fn is_open(address: &str) -> bool {
    let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else { return false };
    timeout(CLOSE_TIMEOUT, stream.peek(&mut [0])).await.is_err()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn listener_is_open_unless_it_closes_connections_at_once() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
        let running = (BrokerId(1), address(&silent));
        let listeners =
            [running.clone(), (BrokerId(2), address(&proxy)), (BrokerId(3), "no port".into())].into();
        let (open, ()) = tokio::join!(open_listeners(&listeners), async { drop(proxy.accept().await) });
        assert_eq!(open, [&running]);
    }
}
