//! The console's share of the runtime's blocking threads.

use std::sync::LazyLock;

use axum::http::StatusCode;
use ottla_protocol::budget::Tenant;
use ottla_registry::turns::Turns;
use tokio::sync::Semaphore;

use crate::HttpError;

/// Maximum number of scans of records that run at once on one node, for all users.
pub(crate) const SCAN_COUNT_MAX: usize = 4;
/// Maximum number of other tasks that run at once.
const TASK_COUNT_MAX: usize = 2;
/// Maximum number of tasks that wait for a schema worker at once.
const WORKER_TASK_COUNT_MAX: usize = 8;

/// Maximum number of blocking threads that the console's handlers use. The runtime needs more than these.
pub const BLOCKING_THREADS_MAX: usize = SCAN_COUNT_MAX + TASK_COUNT_MAX + WORKER_TASK_COUNT_MAX;

static TASKS: Semaphore = Semaphore::const_new(TASK_COUNT_MAX);
static WORKER_TASKS: LazyLock<Turns> = LazyLock::new(|| Turns::new(WORKER_TASK_COUNT_MAX));

/// Runs work that grows with the cluster on a blocking thread. The current thread also serves the health
/// probes, which the work must not delay.
///
/// Errors: status 503 if the runtime is shutting down.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HttpError> {
    // The thread holds the permit, because it keeps running if the client disconnects.
    let permit = TASKS.acquire().await;
    let running = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    running.await.map_err(|_| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is stopping"))
}

/// Like [`run`], for work that may wait seconds for a schema worker. It delays no other page, and each tenant
/// runs one such task at a time.
pub(crate) async fn run_with_worker<T: Send + 'static>(
    tenant: &Tenant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HttpError> {
    Ok(WORKER_TASKS.run(tenant, work).await?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn tasks_of_one_user_leave_threads_for_another() {
        let mut releases = Vec::new();
        for _ in 0..WORKER_TASK_COUNT_MAX {
            let (release, released) = tokio::sync::oneshot::channel::<()>();
            releases.push(release);
            tokio::spawn(async {
                run_with_worker(&Tenant::User("eve".into()), || released.blocking_recv()).await
            });
        }
        tokio::task::yield_now().await;

        let other = Tenant::User("bob".into());
        tokio::time::timeout(Duration::from_secs(10), run_with_worker(&other, || ())).await.unwrap().unwrap();
        drop(releases);
    }
}
