//! The broker's threads for blocking work, shared by all shards and the control plane.
//!
//! Each log directory has its own pools, so that a disk that hangs cannot occupy the threads of another one.
//! So has the object store, for each of reading, copying and deleting.
//! Threads start on demand and end when they have been idle for a minute, or when the pools are closed.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use ottla_broker::message::JobQueue;
use ottla_metadata::config::RemoteStorageConfig;
use ottla_storage::io::posix::DiskProgress;

/// Threads per log directory for flushes and checkpoints.
const SYNC_THREADS: usize = 16;
/// Threads per log directory for cold reads, compaction, replica moves, and opening or truncating logs.
const READ_THREADS: usize = 8;
/// Threads per log directory for searches by timestamp, trims of the journal and closing logs.
const BULK_THREADS: usize = 8;
/// Threads per log directory for deletions. Each pauses half of the time while it frees a large file.
const DELETION_THREADS: usize = 2;
/// Threads for the syncs of the metadata log and of `quorum-state`.
const METADATA_THREADS: usize = 2;
/// Maximum number of threads for work that belongs to no log directory.
const GENERAL_THREADS_MAX: usize = 8;
/// Number of general threads per CPU. Their work is CPU-bound, so more would use up a cgroup's quota early in
/// each period, which pauses the shards too. With fewer, one long job would delay all others.
const GENERAL_THREADS_PER_CPU: usize = 2;
/// Maximum number of threads that wait for a schema worker. A shard has one such job for each tenant, and the
/// workers' scheduler can be fair only among the jobs that have a thread.
const SCHEMA_THREADS: usize = 512;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum wait for the remaining jobs of one pool when it is closed. Their disk may hang.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

type Work = Box<dyn FnOnce() + Send>;

/// All pools of the broker.
pub(crate) struct JobPools {
    /// In the order of `log.dirs`.
    dirs: Vec<DirPools>,
    metadata: Arc<Pool>,
    general: Arc<Pool>,
    schemas: Arc<Pool>,
    remote: RemotePools,
}

/// The pools whose jobs wait for the object store. The watchdog and a shutdown ignore them.
struct RemotePools {
    read: Arc<Pool>,
    copy: Arc<Pool>,
    expiration: Arc<Pool>,
}

struct DirPools {
    /// The configured path, which the control plane uses, and the absolute one, which the shards use.
    paths: [PathBuf; 2],
    sync: Arc<Pool>,
    read: Arc<Pool>,
    bulk: Arc<Pool>,
    deletion: Arc<Pool>,
}

/// The longest times for which a running job has completed no call to the file system, in calls of
/// [`JobPools::tick`]. Jobs whose calls may take any time are excluded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct JobAges {
    /// Indexed by position in `log.dirs`.
    pub log_dirs: Vec<u64>,
    pub metadata: u64,
}

impl JobPools {
    /// Creates the pools, without threads. Errors: a path cannot be made absolute.
    pub(crate) fn new(log_dirs: &[String], cpu_count: usize) -> io::Result<Self> {
        let mut dirs = Vec::<DirPools>::new();
        for path in log_dirs.iter().map(Path::new) {
            // A path that is listed twice has one index.
            if dirs.iter().all(|dir| dir.paths[0] != path) {
                dirs.push(DirPools {
                    paths: [path.to_path_buf(), std::path::absolute(path)?],
                    sync: Pool::new("sync", SYNC_THREADS),
                    read: Pool::new("disk-read", READ_THREADS),
                    bulk: Pool::new("disk-bulk", BULK_THREADS),
                    deletion: Pool::new("disk-delete", DELETION_THREADS),
                });
            }
        }

        let metadata = Pool::new("metadata-sync", METADATA_THREADS);
        let general = Pool::new("job", (cpu_count * GENERAL_THREADS_PER_CPU).min(GENERAL_THREADS_MAX));
        let [read, copy, expiration] =
            ["remote-read", "remote-copy", "remote-expire"].map(|name| Pool::new(name, 1));
        let schemas = Pool::new("schema-job", SCHEMA_THREADS);
        Ok(Self { dirs, metadata, general, schemas, remote: RemotePools { read, copy, expiration } })
    }

    /// Sets the sizes of the pools of the object store, which have one thread each until then.
    pub(crate) fn configure(&self, config: &RemoteStorageConfig) {
        self.remote.read.resize(config.reader_threads);
        self.remote.copy.resize(config.copy_threads);
        self.remote.expiration.resize(config.expiration_threads);
    }

    /// Returns the pool that serves `queue`.
    pub(crate) fn pool<'a>(&'a self, queue: JobQueue<'_>) -> &'a Arc<Pool> {
        let pool = match queue {
            JobQueue::Sync(path) => self.dir_of(path).map(|dir| &dir.sync),
            JobQueue::Read(path) => self.dir_of(path).map(|dir| &dir.read),
            JobQueue::Bulk(path) => self.dir_of(path).map(|dir| &dir.bulk),
            JobQueue::Deletion(path) => self.dir_of(path).map(|dir| &dir.deletion),
            JobQueue::Metadata => Some(&self.metadata),
            JobQueue::RemoteRead => Some(&self.remote.read),
            JobQueue::RemoteCopy => Some(&self.remote.copy),
            JobQueue::RemoteExpiration => Some(&self.remote.expiration),
            JobQueue::Schemas => Some(&self.schemas),
            JobQueue::General => None,
        };
        pool.unwrap_or(&self.general)
    }

    /// Ages all running jobs by one tick, and returns the highest ages.
    pub(crate) fn tick(&self) -> JobAges {
        let log_dirs = self.dirs.iter().map(|dir| dir.sync.tick().max(dir.read.tick())).collect();
        JobAges { log_dirs, metadata: self.metadata.tick() }
    }

    /// Ends all threads, so that an embedded broker leaves none behind.
    pub(crate) fn close(&self) {
        let RemotePools { read, copy, expiration } = &self.remote;
        for pool in [read, copy, expiration] {
            pool.abandon();
        }

        let of_dirs = self.dirs.iter().flat_map(|dir| [&dir.sync, &dir.read, &dir.bulk, &dir.deletion]);
        for pool in of_dirs.chain([&self.metadata, &self.general, &self.schemas]) {
            pool.close();
        }
    }

    /// Returns the innermost log directory that contains `path`. One log directory may be mounted inside
    /// another.
    fn dir_of(&self, path: &Path) -> Option<&DirPools> {
        let containing = self.dirs.iter().filter(|dir| dir.paths.iter().any(|root| path.starts_with(root)));
        containing.max_by_key(|dir| dir.paths[1].as_os_str().len())
    }
}

/// A FIFO queue with a bounded number of threads.
pub(crate) struct Pool {
    name: &'static str,
    state: Mutex<State>,
    thread_ended: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Work>,
    /// Number of threads. It exceeds `threads_max` after a resize, until the excess threads have ended.
    /// Invariant: each thread counts in either `idle` or `running`.
    threads: usize,
    threads_max: usize,
    /// Threads that are not running a job.
    idle: usize,
    /// The idle threads that are parked, in the order in which they began to wait. A job wakes the last one.
    /// If the threads took turns, a few jobs per minute would keep all of them, and their memory.
    parked: Vec<Thread>,
    idle_timeout: Duration,
    is_closed: bool,
    /// The progress of each thread that is running a job.
    running: Vec<DiskProgress>,
}

impl State {
    fn wake_all(&mut self) {
        self.parked.drain(..).for_each(|thread| thread.unpark());
    }
}

impl Pool {
    fn new(name: &'static str, threads_max: usize) -> Arc<Self> {
        let state = Mutex::new(State { threads_max, idle_timeout: IDLE_TIMEOUT, ..State::default() });
        Arc::new(Self { name, state, thread_ended: Condvar::new() })
    }

    /// Queues work. Panics if the pool has no thread and the system cannot start one.
    pub(crate) fn run(self: &Arc<Self>, work: impl FnOnce() + Send + 'static) {
        let mut state = self.lock();
        state.queue.push_back(Box::new(work));
        self.start_threads(&mut state);

        let parked = state.parked.pop();
        // Unlock first: a thread that wakes up to a held lock would sleep again, and delay an
        // acknowledgement.
        drop(state);
        if let Some(thread) = parked {
            thread.unpark();
        }
    }

    /// Changes the maximum number of threads. Excess threads end after their current jobs.
    fn resize(self: &Arc<Self>, threads_max: usize) {
        let mut state = self.lock();
        state.threads_max = threads_max;
        self.start_threads(&mut state);
        state.wake_all();
    }

    /// Starts threads until each queued job has an idle one, or the pool is at its limit.
    fn start_threads(self: &Arc<Self>, state: &mut State) {
        while state.queue.len() > state.idle && state.threads < state.threads_max {
            let pool = Arc::clone(self);
            match thread::Builder::new().name(self.name.to_owned()).spawn(move || pool.serve()) {
                Ok(_) => {
                    state.threads += 1;
                    state.idle += 1;
                }
                Err(error) => {
                    // The existing threads will run the queued jobs.
                    assert!(state.threads > 0, "cannot start a {} thread: {error}", self.name);
                    return;
                }
            }
        }
    }

    /// Runs jobs until this thread is not needed any more.
    fn serve(&self) {
        let progress = DiskProgress::of_current_thread();
        let mut state = self.lock();
        loop {
            state = self.wait_for_work(state);
            debug_assert_eq!(state.idle + state.running.len(), state.threads);
            state.idle -= 1;

            // The thread ends if the pool has too many, or if the wait has ended without a job.
            let is_excess = state.threads > state.threads_max;
            let work = if is_excess { None } else { state.queue.pop_front() };
            let Some(work) = work else {
                state.threads -= 1;
                // An excess thread may have been woken for a queued job, which another thread must then take.
                if !state.queue.is_empty() {
                    state.wake_all();
                }
                self.thread_ended.notify_all();
                return;
            };

            progress.reset();
            state.running.push(progress.clone());
            drop(state);

            // After a panic, the job's waiters would wait forever, so the process ends. Release builds abort
            // on a panic anyway.
            if std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_err() {
                std::process::abort();
            }

            state = self.lock();
            state.idle += 1;
            state.running.retain(|running| *running != progress);
        }
    }

    /// Parks the thread until a job is queued, the thread must end, or it has been idle for too long.
    fn wait_for_work<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let deadline = Instant::now() + state.idle_timeout;
        while state.queue.is_empty()
            && !state.is_closed
            && state.threads <= state.threads_max
            && let Some(timeout) = deadline.checked_duration_since(Instant::now())
        {
            state.parked.push(thread::current());
            drop(state);
            thread::park_timeout(timeout);
            state = self.lock();

            // `run` and `wake_all` remove the thread from the list. After a timeout or a spurious wakeup, it
            // must do that itself.
            let id = thread::current().id();
            state.parked.retain(|parked| parked.id() != id);
        }
        state
    }

    /// Discards the queued jobs, and ends each thread after its current job, without waiting.
    fn abandon(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.queue.clear();
        state.wake_all();
    }

    /// Lets the threads finish the queued jobs, and waits for their end for at most [`CLOSE_TIMEOUT`].
    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.wake_all();
        drop(self.thread_ended.wait_timeout_while(state, CLOSE_TIMEOUT, |state| state.threads > 0));
    }

    /// Ages the running jobs by one, and returns the highest age. Progress resets the age of a job.
    fn tick(&self) -> u64 {
        self.lock().running.iter().map(DiskProgress::tick).max().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, RwLock, mpsc};

    use ottla_storage::io::Disk;
    use ottla_storage::io::posix::PosixDisk;

    use super::*;

    /// Issue 30: the flush of thousands of tiny segments took longer than the watchdog's timeout.
    #[test]
    fn job_ages_only_while_it_completes_no_call() {
        let dir = tempfile::tempdir().unwrap();
        let pools = JobPools::new(&[dir.path().display().to_string()], 1).unwrap();
        let (to_job, orders) = mpsc::channel();
        let (to_test, synced) = mpsc::channel();
        let path = dir.path().to_path_buf();
        pools.pool(JobQueue::Sync(dir.path())).run(move || {
            for () in orders {
                to_test.send(PosixDisk.sync_dir(&path)).unwrap();
            }
        });
        let ages = [true, true, false, false, true].map(|syncs| {
            if syncs {
                to_job.send(()).unwrap();
                synced.recv().unwrap().unwrap();
            }
            pools.tick().log_dirs[0]
        });
        assert_eq!(ages, [1, 1, 2, 3, 1]);
    }

    #[test]
    fn threads_of_a_burst_end_although_single_jobs_keep_arriving() {
        let pool = Pool::new("test", 8);
        pool.lock().idle_timeout = Duration::from_millis(500);
        let burst = Arc::new(Barrier::new(9));
        for burst in vec![Arc::clone(&burst); 8] {
            pool.run(move || _ = burst.wait());
        }
        burst.wait();
        let deadline = Instant::now() + Duration::from_secs(20);
        // A second thread gets a job if the first has not returned to the pool yet.
        while pool.lock().threads > 2 {
            assert!(Instant::now() < deadline, "the idle threads did not end");
            let (to_test, done) = mpsc::channel();
            pool.run(move || to_test.send(()).unwrap());
            done.recv().unwrap();
            thread::sleep(Duration::from_millis(2));
        }
    }

    #[test]
    fn general_pool_has_two_threads_per_cpu_and_at_most_eight() {
        let threads_max = |cpu_count| JobPools::new(&[], cpu_count).unwrap().general.lock().threads_max;
        assert_eq!([1, 2, 64].map(threads_max), [2, 4, 8]);
    }

    #[test]
    fn remote_pool_follows_its_size_and_is_ignored_by_watchdog_and_shutdown() {
        let pools = JobPools::new(&["/data".to_owned()], 1).unwrap();
        let pool = pools.pool(JobQueue::RemoteCopy);
        let (to_test, started) = mpsc::channel();
        let mut releases = Vec::new();
        for _ in 0..5 {
            let to_test = to_test.clone();
            let (release, hang) = mpsc::channel::<()>();
            releases.push(release);
            pool.run(move || {
                to_test.send(()).unwrap();
                let _ = hang.recv();
            });
        }
        let threads_and_queued = || {
            let state = pool.lock();
            (state.threads, state.queue.len())
        };
        pool.resize(3);
        (0..3).for_each(|_| started.recv().unwrap());
        assert_eq!(threads_and_queued(), (3, 2));
        assert_eq!(pools.tick(), JobAges { log_dirs: vec![0], metadata: 0 });

        pool.resize(1);
        releases.drain(..3);
        started.recv().unwrap();
        assert_eq!(threads_and_queued(), (1, 1));
        pools.close();
        assert_eq!(threads_and_queued(), (1, 0));
    }

    #[test]
    fn hanging_directory_is_detected_and_occupies_only_its_own_threads() {
        let pools = JobPools::new(&["/data".to_owned(), "/data/nested".to_owned()], 1).unwrap();
        let disk = Arc::new(RwLock::new(()));
        let hang = disk.write().unwrap();
        let (to_test, started) = mpsc::channel();
        let hanging = pools.pool(JobQueue::Sync(Path::new("/data/nested/t-0")));
        for _ in 0..SYNC_THREADS + 1 {
            let disk = Arc::clone(&disk);
            let to_test = to_test.clone();
            hanging.run(move || {
                to_test.send(()).unwrap();
                drop(disk.read());
            });
        }
        (0..SYNC_THREADS).for_each(|_| started.recv().unwrap());
        assert_eq!(pools.tick(), JobAges { log_dirs: vec![0, 1], metadata: 0 });
        assert_eq!(pools.tick(), JobAges { log_dirs: vec![0, 2], metadata: 0 });
        assert_eq!(hanging.lock().threads, SYNC_THREADS);

        pools.pool(JobQueue::Sync(Path::new("/data/t-0"))).run(move || to_test.send(()).unwrap());
        started.recv().unwrap();
        assert_eq!(hanging.lock().queue.len(), 1, "the other directory's job has overtaken it");
        drop(hang);
        started.recv().unwrap();
    }
}
