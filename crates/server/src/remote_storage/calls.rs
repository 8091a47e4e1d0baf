//! The execution of async calls to a store on blocking threads, with deadlines and cancellation.

use std::io;
use std::time::Duration;

use ottla_storage::remote::{RemoteError, RemoteErrorKind};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::errors;

/// CPUs per thread for the connections. Signing and checksums run on the callers' threads.
const CPUS_PER_THREAD: usize = 8;
const THREADS_MAX: usize = 4;
/// Maximum number of threads for name lookups and for the files of a directory. They start on demand.
const BLOCKING_THREADS_MAX: usize = 32;

/// A switch that ends all current and future calls to a store with an error. Dropping it does the same.
#[derive(Debug, Default)]
pub struct Cancellation(watch::Sender<bool>);

impl Cancellation {
    /// Ends the calls, without waiting for them. A write that is in flight may still take effect.
    pub fn cancel(&self) {
        self.0.send_replace(true);
    }
}

/// The runtime of one store.
pub(super) struct Calls {
    /// It is `None` only while it is dropped.
    runtime: Option<Runtime>,
    timeout: Duration,
    is_cancelled: Option<watch::Receiver<bool>>,
}

impl Calls {
    pub(super) fn new(
        timeout: Duration,
        cpu_count: usize,
        cancellation: Option<&Cancellation>,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(cpu_count.div_ceil(CPUS_PER_THREAD).min(THREADS_MAX))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("remote-io")
            .enable_all()
            .build()?;
        Ok(Self {
            runtime: Some(runtime),
            timeout,
            is_cancelled: cancellation.map(|switch| switch.0.subscribe()),
        })
    }

    /// Runs an operation on `key` on the calling thread, until it completes or is cancelled. The operation
    /// must wait for the store only through [`Self::call`].
    pub(super) fn run<T>(
        &self,
        key: &str,
        operation: impl Future<Output = Result<T, RemoteError>>,
    ) -> Result<T, RemoteError> {
        let cancelled = async {
            match self.is_cancelled.clone() {
                Some(mut is_cancelled) => drop(is_cancelled.wait_for(|is_set| *is_set).await),
                None => std::future::pending().await,
            }
        };

        self.runtime.as_ref().expect("the runtime exists").block_on(async {
            tokio::select! {
                biased;
                () = cancelled => Err(RemoteError::new(RemoteErrorKind::Unavailable, key, "the node is stopping")),
                result = operation => result,
            }
        })
    }

    /// Waits for one call, including its retries, until the deadline.
    pub(super) async fn call<T>(
        &self,
        key: &str,
        call: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, RemoteError> {
        match tokio::time::timeout(self.timeout, call).await {
            Ok(result) => result.map_err(|error| errors::convert(key, &error)),
            Err(_) => {
                let reason = format!("the store did not respond within {} ms", self.timeout.as_millis());
                Err(RemoteError::new(RemoteErrorKind::Unavailable, key, reason))
            }
        }
    }
}

impl Drop for Calls {
    /// Does not wait for the threads, which a file system or a name lookup may block.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
