//! Divides the process's file descriptors between logs and connections (docs/decisions/0034).
//!
//! | share | use |
//! |---|---|
//! | 1/4 | files of the logs |
//! | 1/2 | accepted connections on any listener |
//! | 1/16 each | reserve of the inter-broker listener, and of the controller listeners |
//! | 1/8 | outgoing connections, name lookups, open directories |

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use ottla_broker::config::BrokerConfig;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Descriptors for standard streams, listening sockets, directory locks and the main thread's runtime.
const FIXED: usize = 24;
/// Descriptors of one shard's runtime.
const PER_SHARD: usize = 4;
/// Minimum number of descriptors to divide.
const SHARED_MIN: usize = 64;
/// The limit that is assumed if the system sets none.
const LIMIT_DEFAULT: usize = 1 << 20;
/// Grace period in which a connection that uses a reserved descriptor must identify itself as inter-broker.
const RESERVE_GRACE: Duration = Duration::from_millis(250);

/// The descriptor budget of the process.
pub(super) struct Descriptors {
    /// Maximum number of open log files.
    pub log_files: usize,
    connections: Arc<Semaphore>,
    reserves: [Reserve; 2],
}

/// Descriptors that only certain listeners may use, and only when the common ones are exhausted.
struct Reserve {
    listeners: Vec<String>,
    permits: Arc<Semaphore>,
    contended: Arc<Notify>,
}

/// The descriptor of one accepted connection. It returns to the budget when dropped.
pub(super) struct Descriptor {
    _permit: OwnedSemaphorePermit,
    /// Notified when another connection waits for the same reserve. `None` if the descriptor is not from a
    /// reserve.
    contended: Option<Arc<Notify>>,
}

impl Descriptors {
    /// Raises the process's limit as far as allowed, and divides it. Errors: the limit is too low.
    pub(super) fn of_process(config: &BrokerConfig, shard_count: u16) -> anyhow::Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        // If the limit cannot be raised, the lower one is divided.
        let _ = setrlimit(Resource::Nofile, limit);
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(LIMIT_DEFAULT);
        let fixed = FIXED + PER_SHARD * (usize::from(shard_count) + 1);
        let needed = fixed + SHARED_MIN;
        ensure!(
            limit >= needed,
            "the limit of open files is {limit}: raise it to at least {needed} (ulimit -n)"
        );
        let inter_broker = vec![config.node.inter_broker_listener.clone()];
        Ok(Self::divide(limit - fixed, [config.node.controller_listener_names.clone(), inter_broker]))
    }

    /// Divides `count` descriptors. Each list of listener names gets a reserve.
    pub(super) fn divide(count: usize, reserved_for: [Vec<String>; 2]) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        let reserve =
            |listeners| Reserve { listeners, permits: permits(count / 16), contended: Arc::default() };
        Self { log_files: count / 4, connections: permits(count / 2), reserves: reserved_for.map(reserve) }
    }

    /// Waits for a descriptor for a new connection on `listener`.
    pub(super) async fn acquire(&self, listener: &str) -> Descriptor {
        let common = || async { Descriptor { _permit: permit(&self.connections).await, contended: None } };
        let reserve = self.reserves.iter().find(|it| it.listeners.iter().any(|name| name == listener));
        let Some(reserve) = reserve else { return common().await };
        loop {
            tokio::select! {
                biased;
                descriptor = common() => return descriptor,
                _permit = permit(&reserve.permits) => {
                    return Descriptor { _permit, contended: Some(Arc::clone(&reserve.contended)) };
                }
                // Clients may share the inter-broker listener, and this connection may be a follower's.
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
    pub(super) async fn contended(&self) {
        match &self.contended {
            Some(contended) => contended.notified().await,
            None => std::future::pending().await,
        }
    }
}

async fn permit(permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed")
}
