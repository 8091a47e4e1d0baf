//! A bound on concurrent work, of which each tenant gets one turn at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use ottla_protocol::budget::Tenant;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use crate::api::{ApiError, Code};

/// A queue in which a tenant's many requests wait behind each other, and not in front of other tenants.
pub struct Turns {
    /// One permit for each turn that may be held at a time.
    all: Arc<Semaphore>,
    /// The lock behind which the requests of each tenant wait. It is freed when none of them is left.
    by_tenant: Mutex<BTreeMap<Tenant, Weak<tokio::sync::Mutex<()>>>>,
}

/// One turn, which ends when it is dropped.
pub type Turn = (Option<OwnedSemaphorePermit>, OwnedMutexGuard<()>);

impl Turns {
    /// Creates a queue in which `count` tenants may have a turn at once.
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(count)), by_tenant: Mutex::default() }
    }

    /// Waits for the tenant's turn.
    pub async fn take(&self, tenant: &Tenant) -> Turn {
        let own = {
            let mut by_tenant = self.by_tenant.lock().unwrap_or_else(PoisonError::into_inner);
            by_tenant.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
                let new = Arc::default();
                by_tenant.retain(|_, lock| lock.strong_count() > 0);
                by_tenant.insert(tenant.clone(), Arc::downgrade(&new));
                new
            })
        };

        // The tenant's lock comes first, so that only one of its requests waits for a permit.
        let own = own.lock_owned().await;
        (Arc::clone(&self.all).acquire_owned().await.ok(), own)
    }

    /// Runs `work` as a job in the tenant's turn. Errors: the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        tenant: &Tenant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        run_in(Arc::new(self.take(tenant).await), work).await
    }
}

/// Runs `work` as a job. The job holds the turn, because it keeps running if its request ends.
///
/// Errors: the node is stopping.
pub async fn run_in<T: Send + 'static>(
    turn: Arc<Turn>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let job = tokio::task::spawn_blocking(move || {
        let output = work();
        drop(turn);
        output
    });
    job.await.map_err(|_| Code::Store.error("the node is stopping"))
}
