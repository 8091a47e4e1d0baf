//! TCP between nodes: a wire that was cut is noticed after seconds, and used again a moment after it is mended.
//!
//! Left to itself TCP repeats what was lost after ever longer waits: twice as long as the wire was cut, at worst. Here the
//! connection is given up, and a new one tried again and again.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// How long a peer's system may leave bytes unacknowledged. A process that is paused or busy has a system that answers.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// When to ask a peer's system whether it is there, if there is nothing else to send; and how often.
const ASK_AFTER: Duration = Duration::from_secs(2);
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the kernel close a connection whose peer has stopped acknowledging packets.
pub(super) fn notice_silence(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, ASK_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, ASK_INTERVAL)?;
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_user_timeout(stream, u32::try_from(SILENCE_MAX.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}
