//! The signals that end a command in an orderly way, such as by making a consumer leave its group.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

/// Maximum time from a signal to the exit, if a broker does not respond.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The handlers of SIGINT and SIGTERM. A signal is kept until it is received.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// Whether a signal has been received.
    pub has_received: bool,
}

impl Signals {
    /// Replaces the default action of the signals.
    pub fn install() -> io::Result<Self> {
        let interrupt = signal(SignalKind::interrupt())?;
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { interrupt, terminate, has_received: false })
    }

    /// Waits for the next signal.
    pub async fn receive(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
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
