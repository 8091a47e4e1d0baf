//! A broker inside another program, such as a test.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use anyhow::{anyhow, bail};
use ottla_config::Options;
use tokio::sync::Notify;

use crate::runtime::supervisor::{Hosting, Supervisor};

/// A broker that runs on background threads of the current process. Dropping it shuts the broker down.
///
/// It installs no signal handlers and prints nothing; log events go to the program's `tracing` subscriber.
/// Like [`run`](crate::run), it raises the process's soft limit of open files, and sizes its memory and
/// descriptor budgets as if it were alone in the process. It has an HTTP listener only if the options
/// configure one, or if it is ephemeral.
///
/// It has no binary to start, so its schema workers are threads without limits on memory and CPU time. A
/// hostile schema or payload can therefore abort the program. Do not let untrusted clients reach it.
///
/// ```no_run
/// use ottla_server::{EmbeddedBroker, Options};
///
/// let broker = EmbeddedBroker::start(Options {
///     data_dir: Some("test-data".into()),
///     listen: Some("127.0.0.1:0".into()),
///     ..Options::default()
/// })?;
/// println!("bootstrap.servers={}", broker.address());
/// broker.shutdown()?;
/// # anyhow::Ok(())
/// ```
#[derive(Debug)]
pub struct EmbeddedBroker {
    address: SocketAddr,
    http_address: Option<SocketAddr>,
    stop: Arc<Notify>,
    /// The supervisor's thread, or `None` once it has been joined.
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl EmbeddedBroker {
    /// Starts a broker for a test, like `ottla serve --ephemeral`, and blocks for a few milliseconds until it
    /// is ready. It has free ports and a temporary directory, which is removed on drop. `topics` are written
    /// as `NAME:PARTITIONS`. The caller may be inside a tokio runtime.
    ///
    /// ```
    /// let broker = ottla_server::EmbeddedBroker::ephemeral(&["orders:3"])?;
    /// println!("bootstrap.servers={}", broker.address());
    /// # anyhow::Ok(())
    /// ```
    ///
    /// Errors: a topic is invalid, or the temporary directory cannot be created.
    pub fn ephemeral(topics: &[&str]) -> anyhow::Result<Self> {
        let topics = topics.iter().map(|&topic| topic.to_owned()).collect();
        Self::start(Options { ephemeral: true, topics, ..Options::default() })
    }

    /// Starts a broker, and blocks until it is ready to serve clients.
    ///
    /// Nodes that wait for each other, such as the seeds of a new cluster, must be started from separate
    /// threads.
    ///
    /// Errors: the configuration is invalid, a listener cannot be bound, or the node fails during startup.
    pub fn start(options: Options) -> anyhow::Result<Self> {
        let stop = Arc::new(Notify::new());
        let stop_requested = Arc::clone(&stop);
        let (to_caller, ready) = mpsc::channel();

        let thread = thread::Builder::new().name("supervisor".to_owned()).spawn(move || {
            let supervisor = Supervisor::start(&options, Hosting::Embedded)?;
            let http_address = supervisor.http().map(|http| http.address);
            supervisor.run(
                async || stop_requested.notified().await,
                |ready| {
                    let (_, address) = ready.listeners.first().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
                    to_caller.send((*address, http_address)).map_err(std::io::Error::other)
                },
            )
        })?;

        // The channel closes without a message if the thread ends first. Its result then has the reason.
        let Ok((address, http_address)) = ready.recv() else {
            join(thread)?;
            bail!("the broker shut down before it was ready");
        };
        Ok(Self { address, http_address, stop, thread: Some(thread) })
    }

    /// Returns the bound address of the first client listener, with the actual port if port 0 was configured.
    /// For a node that is only a controller, returns the address of the first controller listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the bound address of the console, the metrics and the health probes, or `None` if the broker
    /// has no HTTP listener.
    #[must_use]
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_address
    }

    /// Performs a controlled shutdown, and blocks until the logs are closed.
    ///
    /// Errors: the broker failed, before or during the shutdown. Some of its threads may then keep running,
    /// and keep its log directories locked, until the process exits.
    pub fn shutdown(mut self) -> anyhow::Result<()> {
        self.stop_and_join()
    }

    fn stop_and_join(&mut self) -> anyhow::Result<()> {
        self.stop.notify_one();
        self.thread.take().map_or(Ok(()), join)
    }
}

impl Drop for EmbeddedBroker {
    fn drop(&mut self) {
        if let Err(error) = self.stop_and_join() {
            tracing::error!(error = format!("{error:#}"), "embedded broker failed");
        }
    }
}

fn join(thread: JoinHandle<anyhow::Result<()>>) -> anyhow::Result<()> {
    thread.join().map_err(|_| anyhow!("the supervisor thread panicked"))?
}
