//! TCP transport between nodes, tuned to detect a network partition within seconds and to recover as soon as
//! it heals.
//!
//! TCP retransmits with exponential backoff, so an existing connection can stall for up to twice the duration
//! of the partition. Keepalive and `TCP_USER_TIMEOUT` close it instead, and the caller reconnects with a
//! short backoff.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Maximum time that sent bytes may remain unacknowledged. A paused or busy process does not trigger it,
/// because its kernel still acknowledges packets.
const USER_TIMEOUT: Duration = Duration::from_secs(4);
/// Idle time before the first keepalive probe, and the interval between probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the kernel close a connection whose peer has stopped acknowledging packets.
pub(crate) fn configure_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(stream, u32::try_from(USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}
