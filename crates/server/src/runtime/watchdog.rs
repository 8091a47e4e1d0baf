//! Detects disk jobs and shard threads that make no progress, and reports them to the core.
//!
//! Time is counted in checks, so a pause of the whole process is not mistaken for a stalled disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_broker::node::NodeInput;
use ottla_broker::shard::ShardInput;
use ottla_metadata::config::BrokerConfig;
use tokio::sync::mpsc;

use super::job_pools::JobPools;
use super::shard_thread::ShardMessage;

/// Interval between two calls of [`Watchdog::check`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Lower bound of the timeout, in checks. A shard reports progress only once a second.
const TIMEOUT_MIN: u64 = 6;

/// Number of checks since a shard's thread last ran its event loop.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<AtomicU64>);

impl Progress {
    pub(crate) fn report(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// The threads that the last check found blocked, for `/livez`. There are none before the node is ready.
#[derive(Default)]
pub(crate) struct Liveness {
    blocked: Mutex<Vec<&'static str>>,
    control_plane: Progress,
    /// `false` while the control plane waits for an input, which may take any time.
    is_control_plane_busy: AtomicBool,
}

impl Liveness {
    /// Returns the names of the blocked threads.
    pub(crate) fn blocked_threads(&self) -> Vec<&'static str> {
        self.blocked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records that the control plane has begun to handle inputs, or to wait for them.
    pub(crate) fn set_control_plane_busy(&self, is_busy: bool) {
        self.control_plane.report();
        self.is_control_plane_busy.store(is_busy, Ordering::Relaxed);
    }
}

/// A shard whose thread the watchdog observes.
struct WatchedShard {
    inbox: mpsc::UnboundedSender<ShardMessage>,
    progress: Progress,
}

/// The stall detector of one node.
pub(crate) struct Watchdog {
    pools: Arc<JobPools>,
    /// The stall timeout, in checks.
    timeout: u64,
    shards: Vec<WatchedShard>,
    to_node: std::sync::mpsc::Sender<NodeInput>,
    /// The result of the last check for each log directory, by its position in `log.dirs`.
    stalled_dirs: Vec<bool>,
    /// The state that was last reported to the control plane.
    is_node_stalled: bool,
    liveness: Arc<Liveness>,
}

impl Watchdog {
    /// Creates a watchdog. Its timeout is half of `log.dir.failure.timeout.ms`, so that leaderships have
    /// moved within that time.
    pub(crate) fn new(
        config: &BrokerConfig,
        pools: Arc<JobPools>,
        to_node: std::sync::mpsc::Sender<NodeInput>,
        liveness: Arc<Liveness>,
    ) -> Self {
        let timeout_ms = config.node.log_dir_failure_timeout_ms.unsigned_abs() / 2;
        let timeout = (timeout_ms / CHECK_INTERVAL.as_millis() as u64).max(TIMEOUT_MIN);
        Self {
            pools,
            timeout,
            shards: Vec::new(),
            to_node,
            stalled_dirs: Vec::new(),
            is_node_stalled: false,
            liveness,
        }
    }

    /// Adds a shard, which must report its progress every second.
    pub(crate) fn watch(&mut self, shard: mpsc::UnboundedSender<ShardMessage>) -> Progress {
        let progress = Progress::default();
        self.shards.push(WatchedShard { inbox: shard, progress: progress.clone() });
        progress
    }

    /// Reports stalls and recoveries. Returns `true` if a job has hung for twice the timeout, so that a
    /// shutdown should no longer wait for it.
    pub(crate) fn check(&mut self) -> bool {
        let ages = self.pools.tick();

        // A stalled directory is reported to the shards at every check, and its recovery once.
        self.stalled_dirs.resize(ages.log_dirs.len(), false);
        for (log_dir, age) in ages.log_dirs.iter().enumerate() {
            let is_stalled = *age > self.timeout;
            let was_stalled = std::mem::replace(&mut self.stalled_dirs[log_dir], is_stalled);
            if is_stalled || was_stalled {
                for shard in &self.shards {
                    let input = ShardInput::LogDirStalled { log_dir, is_stalled };
                    let _ = shard.inbox.send(ShardMessage::Input(input));
                }
            }
        }

        // The whole node is stalled if the metadata log is, or any shard's thread. Each shard ages by one
        // check here, until it reports progress.
        let mut node_age = ages.metadata;
        for shard in &self.shards {
            node_age = node_age.max(shard.progress.0.fetch_add(1, Ordering::Relaxed));
        }
        let is_stalled = node_age > self.timeout;
        if is_stalled != self.is_node_stalled {
            self.is_node_stalled = is_stalled;
            let _ = self.to_node.send(NodeInput::Stalled { is_stalled });
        }

        self.update_liveness();

        let oldest_job_age = ages.log_dirs.into_iter().fold(ages.metadata, u64::max);
        oldest_job_age / 2 > self.timeout
    }

    /// Publishes the names of the blocked threads for `/livez`.
    fn update_liveness(&self) {
        let Liveness { blocked, control_plane, is_control_plane_busy } = &*self.liveness;

        // A shard that has stopped during a shutdown is not blocked.
        let mut names = Vec::new();
        let mut running = self.shards.iter().filter(|shard| !shard.inbox.is_closed());
        if running.any(|shard| shard.progress.0.load(Ordering::Relaxed) > self.timeout) {
            names.push("a shard");
        }

        // The control plane ages only while it handles inputs.
        if !is_control_plane_busy.load(Ordering::Relaxed) {
            control_plane.report();
        } else if control_plane.0.fetch_add(1, Ordering::Relaxed) > self.timeout {
            names.push("the control plane");
        }

        *blocked.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_broker::message::JobQueue;

    use super::*;

    fn watchdog() -> (Watchdog, std::sync::mpsc::Receiver<NodeInput>) {
        let (to_node, node) = std::sync::mpsc::channel();
        let pools = Arc::new(JobPools::new(&["/a".to_owned(), "/b".to_owned()], 1).unwrap());
        let shards = Vec::new();
        let stalled_dirs = Vec::new();
        (
            Watchdog {
                pools,
                timeout: 2,
                shards,
                to_node,
                stalled_dirs,
                is_node_stalled: false,
                liveness: Arc::default(),
            },
            node,
        )
    }

    #[test]
    fn hanging_job_marks_its_directory_as_stalled() {
        let (mut watchdog, node) = watchdog();
        let (to_shard, mut shard) = mpsc::unbounded_channel();
        let progress = watchdog.watch(to_shard);
        let barrier = Arc::new(std::sync::Barrier::new(2));
        let in_job = Arc::clone(&barrier);
        watchdog.pools.pool(JobQueue::Sync(Path::new("/b/t-0"))).run(move || {
            in_job.wait();
            in_job.wait();
        });
        barrier.wait();
        let checks = (0..6).map(|_| {
            progress.report();
            let is_overdue = watchdog.check();
            let is_reported = matches!(
                shard.try_recv(),
                Ok(ShardMessage::Input(ShardInput::LogDirStalled { log_dir: 1, is_stalled: true }))
            );
            (is_reported, is_overdue)
        });
        let quiet = (false, false);
        let stalled = (true, false);
        assert_eq!(checks.collect::<Vec<_>>(), [quiet, quiet, stalled, stalled, stalled, (true, true)]);
        assert!(node.try_recv().is_err(), "the broker as a whole is healthy");
        barrier.wait();
    }

    #[test]
    fn blocked_shard_marks_node_as_stalled_until_it_runs_again() {
        let (mut watchdog, node) = watchdog();
        let (to_shard, _shard) = mpsc::unbounded_channel();
        let progress = watchdog.watch(to_shard);
        for _ in 0..10 {
            watchdog.check();
        }
        progress.report();
        watchdog.check();
        assert!(matches!(
            node.try_iter().collect::<Vec<_>>()[..],
            [NodeInput::Stalled { is_stalled: true }, NodeInput::Stalled { is_stalled: false }]
        ));
    }

    #[test]
    fn control_plane_is_blocked_only_while_one_batch_of_inputs_outlasts_the_timeout() {
        let (mut watchdog, _node) = watchdog();
        let mut blocked_after = |is_busy, checks| {
            watchdog.liveness.set_control_plane_busy(is_busy);
            for _ in 0..checks {
                watchdog.check();
            }
            watchdog.liveness.blocked_threads()
        };
        assert!(blocked_after(false, 10).is_empty());
        assert!(blocked_after(true, 2).is_empty());
        assert_eq!(blocked_after(true, 10), ["the control plane"]);
        assert!(blocked_after(false, 1).is_empty());
    }
}
