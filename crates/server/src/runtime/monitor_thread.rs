//! The thread of the monitor and the HTTP listener.

use std::sync::Arc;

use ottla_broker::message::NodeRequest;
use tokio::sync::{mpsc, oneshot};

use crate::http::{self, HttpListener};
use crate::monitor::Monitor;

/// Maximum number of threads for queries, large responses and name lookups, started on demand.
const BLOCKING_THREADS: usize = 4;

/// The arguments of the thread.
pub(crate) struct MonitorSetup {
    pub monitor: Arc<Monitor>,
    pub listener: Option<HttpListener>,
    pub queries: mpsc::UnboundedReceiver<NodeRequest>,
    /// Ends the thread when its sender is dropped.
    pub stop: oneshot::Receiver<()>,
}

/// Runs the monitor and the HTTP listener until they are stopped.
///
/// Errors: the runtime cannot be created, or the listener cannot be set up.
pub(crate) fn run(MonitorSetup { monitor, listener, queries, stop }: MonitorSetup) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS)
        .build()?;
    let serving = async {
        match listener {
            Some(listener) => http::serve(listener, Arc::clone(&monitor)).await,
            None => std::future::pending().await,
        }
    };
    let result = runtime.block_on(async {
        tokio::select! {
            () = Arc::clone(&monitor).run(queries) => Ok(()),
            result = serving => result,
            _ = stop => Ok(()),
        }
    });
    // A name lookup may hang, and must not delay the shutdown.
    runtime.shutdown_background();
    result
}
