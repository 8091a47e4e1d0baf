//! The signals that end a command in an orderly way, such as by making a consumer leave its group.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

/// Maximum time from a signal to the exit, if a broker does not respond.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The handlers of some signals. A signal is kept until it is received, and each instance receives it.
///
/// Dropping the handlers does not restore the default action. The process then ignores these signals.
pub struct Signals {
    streams: Vec<Signal>,
    /// Whether a signal has been received.
    pub has_received: bool,
}

impl Signals {
    /// Replaces the default action of SIGINT and SIGTERM.
    pub fn install() -> io::Result<Self> {
        Self::install_for(&[SignalKind::interrupt(), SignalKind::terminate()])
    }

    /// Replaces the default action of the signals `kinds`.
    pub fn install_for(kinds: &[SignalKind]) -> io::Result<Self> {
        let streams = kinds.iter().copied().map(signal).collect::<io::Result<_>>()?;
        Ok(Self { streams, has_received: false })
    }

    /// Waits for the next signal.
    pub async fn receive(&mut self) {
        poll_fn(|context| {
            let has_signal = self.streams.iter_mut().any(|stream| stream.poll_recv(context).is_ready());
            if has_signal { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.has_received = true;
    }

    /// Waits for a signal, unless one was received, and then for [`SHUTDOWN_TIMEOUT`].
    pub async fn expire(&mut self) {
        if !self.has_received {
            self.receive().await;
        }
        sleep(SHUTDOWN_TIMEOUT).await;
    }
}
