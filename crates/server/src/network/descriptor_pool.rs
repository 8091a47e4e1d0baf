//! The file descriptors of accepted connections, with reserves that keep a flood of clients from locking out
//! other nodes (docs/design/limits.md#file-descriptors).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Grace period in which a connection that uses a reserved descriptor must identify itself as inter-broker.
const RESERVE_GRACE: Duration = Duration::from_millis(250);

/// The descriptors that are available for accepted connections.
pub(crate) struct DescriptorPool {
    common: Arc<Semaphore>,
    reserves: [Reserve; 2],
}

/// Descriptors that only certain listeners may use, and only when the common ones are exhausted.
struct Reserve {
    listeners: Vec<String>,
    permits: Arc<Semaphore>,
    contended: Arc<Notify>,
}

/// The descriptor of one accepted connection. It returns to the pool when dropped.
pub(crate) struct Descriptor {
    _permit: OwnedSemaphorePermit,
    /// Notified when another connection waits for the same reserve. `None` if the descriptor is not from a
    /// reserve.
    contended: Option<Arc<Notify>>,
}

impl DescriptorPool {
    /// Creates a pool of `common` descriptors for all listeners. Each list of listener names in
    /// `reserved_for` gets `per_reserve` additional ones.
    pub(crate) fn new(common: usize, per_reserve: usize, reserved_for: [Vec<String>; 2]) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        let reserve =
            |listeners| Reserve { listeners, permits: permits(per_reserve), contended: Arc::default() };
        Self { common: permits(common), reserves: reserved_for.map(reserve) }
    }

    /// Returns a descriptor that is not from a reserve, or `None` if all are in use.
    pub(crate) fn try_acquire_common(&self) -> Option<Descriptor> {
        let _permit = Arc::clone(&self.common).try_acquire_owned().ok()?;
        Some(Descriptor { _permit, contended: None })
    }

    /// Waits for a descriptor for a new connection on `listener`.
    pub(crate) async fn acquire(&self, listener: &str) -> Descriptor {
        let common = || async { Descriptor { _permit: permit(&self.common).await, contended: None } };
        let reserve =
            self.reserves.iter().find(|reserve| reserve.listeners.iter().any(|name| name == listener));
        let Some(reserve) = reserve else { return common().await };

        // A common descriptor is preferred, so that the reserve lasts.
        loop {
            tokio::select! {
                biased;
                descriptor = common() => return descriptor,
                _permit = permit(&reserve.permits) => {
                    return Descriptor { _permit, contended: Some(Arc::clone(&reserve.contended)) };
                }
                // Both are exhausted. Clients may share the inter-broker listener and hold its reserve, while
                // this connection may be a follower's. So the holders that are not inter-broker are told to
                // close.
                () = async { tokio::time::sleep(RESERVE_GRACE).await } => {
                    tracing::warn!(listener, "out of descriptors for connections: raise ulimit -n");
                    reserve.contended.notify_waiters();
                }
            }
        }
    }
}

impl Descriptor {
    /// Completes when this descriptor is from a reserve that another connection is waiting for. The caller
    /// must then close its connection, unless that is an inter-broker connection.
    pub(crate) async fn contended(&self) {
        match &self.contended {
            Some(contended) => contended.notified().await,
            None => std::future::pending().await,
        }
    }
}

async fn permit(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed")
}
