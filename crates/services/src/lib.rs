//! Background services: clients of their own cluster that run while the node has a role.
//!
//! A service gets a thread when the node takes its role, and loses it with the role. The role is only a hint:
//! a paused node may still act on it, so every write of a service must be conditional, or harmless when
//! repeated.

mod audit_copier;
pub mod audit_writer;
mod balancer;
mod delays;
pub mod http;
mod mirrors;
mod quota;
mod registry;
mod rest;
mod safe_mode;
mod tables;
mod usage;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use ottla_metadata::inventory::StateKind;
use ottla_monitor::{Monitor, Sources};
use tokio::sync::oneshot;

pub use self::registry::SharedRegistry;
pub use self::tables::WarehouseAccess;

/// Time between two checks of a role.
const ROLE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two checks whether the node has started. It is short, so that the services' listeners serve
/// soon after that.
const START_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of threads for the jobs of one service.
const JOB_THREADS_MAX: usize = 20;

/// The parts of a node that services use.
#[derive(Clone)]
pub struct Context {
    /// The node's monitor, which has its config and its metadata image.
    pub monitor: Arc<Monitor>,
    /// The node's schema registry.
    pub registry: Arc<SharedRegistry>,
    /// The warehouse of the tables, or the reason why the node has none, with the remedy.
    pub warehouse: Result<Arc<dyn WarehouseAccess>, String>,
    /// Maximum number of connections to one service.
    pub connection_count_max: usize,
    /// Number of CPUs that the node may use.
    pub cpu_count: usize,
}

/// The definition of a service.
struct Definition {
    /// The name of its thread.
    name: &'static str,
    /// The rows of the inventory for the state that it keeps across restarts.
    state: &'static [StateKind],
    /// Returns `true` if the service should run on this node. It must not block.
    has_role: fn(&Sources) -> bool,
    /// Runs the service until the future is dropped. It reports its failures to the monitor, and retries.
    run: fn(Context) -> LocalBoxFuture<'static, ()>,
}

const SERVICES: [Definition; 9] = [
    audit_copier::SERVICE,
    audit_writer::SERVICE,
    balancer::SERVICE,
    delays::SERVICE,
    mirrors::SERVICE,
    registry::SERVICE,
    rest::SERVICE,
    tables::SERVICE,
    usage::SERVICE,
];

/// Starts and stops the services with their roles, until the future is dropped, which stops them all.
/// In safe mode it starts none.
pub fn run(context: &Context) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        context.monitor.tables.set_warehouse(context.warehouse.clone().map(|access| access.report()));

        while !context.monitor.sources.has_started.load(Ordering::Relaxed) {
            tokio::time::sleep(START_INTERVAL).await;
        }

        if context.monitor.sources.config.node.is_in_safe_mode {
            return safe_mode::run(context).await;
        }
        join_all(SERVICES.iter().map(|service| supervise(service, context))).await;
    })
}

/// Keeps one thread of `service` running while the node has its role.
async fn supervise(service: &Definition, context: &Context) {
    let sources = &context.monitor.sources;
    let mut stop = None;
    let mut thread = None::<std::thread::JoinHandle<()>>;
    loop {
        // A thread that is stopping may be in the middle of a computation. No other one starts until it has
        // finished.
        thread.take_if(|thread| thread.is_finished());
        if !(service.has_role)(sources) {
            drop(stop.take());
        } else if thread.is_none() {
            match start(service, context.clone()) {
                Ok((sender, handle)) => {
                    stop = Some(sender);
                    thread = Some(handle);
                }
                Err(error) => {
                    tracing::warn!(service = service.name, %error, "failed to start a service; retrying")
                }
            }
        }
        tokio::time::sleep(ROLE_INTERVAL).await;
    }
}

/// Starts a service's thread, which ends when the sender is dropped.
fn start(
    service: &Definition,
    context: Context,
) -> std::io::Result<(oneshot::Sender<()>, std::thread::JoinHandle<()>)> {
    tracing::debug!(service = service.name, state = ?service.state, "starting a service");

    let run = service.run;
    let (stop, stopped) = oneshot::channel();
    let thread = std::thread::Builder::new().name(service.name.to_owned()).spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = match builder.max_blocking_threads(JOB_THREADS_MAX).enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return tracing::warn!(%error, "failed to start a service; retrying"),
        };
        runtime.block_on(async {
            tokio::select! {
                () = run(context) => {}
                _ = stopped => {}
            }
        });
        runtime.shutdown_background();
    })?;
    Ok((stop, thread))
}
