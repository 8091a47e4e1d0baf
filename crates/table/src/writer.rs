//! The writer of one table.
//!
//! ```text
//!            load                  read                 due
//! no run ──────────► run ◄──────────────────► run ──────────────► commit ◄──┐ failed
//!   ▲                 │                        ▲                  │  │  └───┘
//!   │                 │ stopped, or idle       └─── committed ────┘  │ superseded
//!   └─────────────────┴──────────────────────────────────────────────┘
//! ```
//! The writer stores nothing but the table. Dropping it at any moment loses only work.

mod decisions;
mod run;
mod start;
pub(crate) mod status;

use std::time::Duration;

use anyhow::anyhow;
use ottla_metadata::config::tables::{Resume, StopCause, TableMemo, TableMode};
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::record::reader::RecordReader;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::TopicId;

use self::run::{Reading, Run};
use self::status::{Contents, Status, Stop};
use crate::catalog::Catalog;
use crate::checkpoint::{Checkpoint, epoch_count};
use crate::commit::{self, Base, Commit, Environment, Outcome};
use crate::host::Host;
use crate::warehouse::Warehouse;

/// Maximum time between two fetches that return nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The bounds of the time after which an idle table is loaded again, to notice what others have done to it.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(2);
const RELOAD_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Time in milliseconds after which a series of failures is logged as a warning.
const WARNING_DELAY_MS: i64 = 30_000;
/// Time between two attempts after a failure.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// The topic of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its name, which is also the table's.
    pub name: String,
    /// Its id.
    pub id: TopicId,
}

impl Topic {
    fn has_written(&self, checkpoint: &Checkpoint) -> bool {
        checkpoint.cluster_id == self.cluster_id && checkpoint.topic_id == self.id.to_string()
    }
}

/// The settings of a writer, which may change between its steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `ottla.iceberg.mode`.
    pub mode: TableMode,
    /// `ottla.iceberg.commit.interval.ms`.
    pub commit_interval: Duration,
    /// `ottla.iceberg.snapshot.count`.
    pub snapshot_count: usize,
    /// `ottla.iceberg.resume`.
    pub resume: Resume,
    /// `ottla.iceberg.memo`. It applies until the writer has its own, [`Status::memo`].
    pub memo: Option<TableMemo>,
    /// Number of partitions of the topic.
    pub partition_count: usize,
    /// `true` if the topic's `cleanup.policy` includes `compact`.
    pub is_compacted: bool,
    /// The name of the user with whose rights the table is written, or `None` for those of the nodes.
    pub user: Option<String>,
    /// `true` if those rights include `ALTER` on the cluster, and so extend to the tables of other users.
    pub is_operator: bool,
    /// The table's memory in bytes. Only a single large record exceeds it.
    pub memory: usize,
    /// `true` if nothing may be read now, because of a quota.
    pub is_throttled: bool,
}

/// The reason why a step has ended early.
enum Interruption {
    /// An effect has failed. The run is intact, and continues after a backoff.
    Failed(anyhow::Error),
    /// Some partitions are unavailable. The others were read.
    Degraded { error: anyhow::Error, has_moved: bool },
    /// The step has taken long. The run is intact, and continues at once.
    Yielded,
    /// The run's files are unusable.
    Broken(anyhow::Error),
    /// The table or the log has changed, so the run must be discarded.
    Obsolete,
    /// The operator must decide how the table continues.
    Stopped(Stop),
}

impl From<anyhow::Error> for Interruption {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Stop> for Interruption {
    fn from(stop: Stop) -> Self {
        Self::Stopped(stop)
    }
}

/// The writer of one topic's table. Any number of writers may run for the same table.
pub struct Writer {
    topic: Topic,
    warehouse: Warehouse,
    catalog: Catalog,
    reader: RecordReader,
    run: Option<Run>,
    /// The end of this writer's last commit.
    committed_at: Option<Monotonic>,
    /// Number of steps in a row that have failed.
    failure_count: u32,
    /// `true` if a warning about those was logged.
    has_warned: bool,
    status: Status,
}

impl Writer {
    /// Creates a writer without any effect. `reader` bounds the memory of its batches.
    #[must_use]
    pub fn new(topic: Topic, warehouse: Warehouse, reader: RecordReader) -> Self {
        let catalog = Catalog::new(warehouse.clone(), &topic.name);
        Self {
            topic,
            warehouse,
            catalog,
            reader,
            run: None,
            committed_at: None,
            failure_count: 0,
            has_warned: false,
            status: Status::default(),
        }
    }

    /// Returns the state after the last step.
    #[must_use]
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// Makes one fetch or one attempt to commit, and returns the time until the next step. An earlier step is
    /// harmless. The future must run to its end, unless the writer is dropped too.
    pub async fn step(&mut self, settings: &Settings, host: &dyn Host) -> Duration {
        let wait = match self.try_step(settings, host).await {
            Ok(wait) => wait,
            Err(Interruption::Failed(error)) => self.fail(&error, host),
            Err(Interruption::Degraded { error, has_moved }) => {
                let backoff = self.fail(&error, host);
                if has_moved { Duration::ZERO } else { backoff.min(POLL_INTERVAL) }
            }
            Err(Interruption::Yielded) => Duration::ZERO,
            Err(Interruption::Broken(error)) => {
                self.discard(host).await;
                self.fail(&error, host)
            }
            Err(Interruption::Obsolete) => {
                self.discard(host).await;
                BACKOFF.delay(0)
            }
            Err(Interruption::Stopped(stop)) => {
                self.discard(host).await;
                self.stop(stop);
                reload_interval(settings)
            }
        };

        if let Some(memo) = &mut self.status.memo {
            memo.mode = settings.mode;

            // A lower count is the evidence of a backup, so it stays until all logs have passed their check.
            if let Some(run) = self.run.as_ref().filter(|run| run.source.is_verified()) {
                let committed = epoch_count(run.base.checkpoint.positions.iter().copied());
                memo.epoch_count = Some(committed.max(epoch_count(run.source.positions())));
            }
        }

        let pending = self.run.as_ref().filter(|run| run.has_progress());
        self.status.pending_row_count = pending.map_or(0, |run| run.rows.files.row_count());
        self.status.next_commit_at = pending.map(|run| self.commit_time(run, settings));
        wait
    }

    /// Makes one attempt to commit the rows that were read, for a table that the user has stopped.
    pub async fn finish(mut self, settings: &Settings, host: &dyn Host) {
        if let Some(run) = &mut self.run
            && run.has_progress()
        {
            run.is_commit_due = true;
            self.step(settings, host).await;
        }
        self.discard(host).await;
    }

    /// Forgets the rows that were read, and deletes their files, unless a commit of those has begun.
    pub async fn discard(&mut self, host: &dyn Host) {
        let Some(run) = self.run.take() else { return };
        let may_be_committed = run.commit.is_some() && !has_bug(Bug::DeleteFilesInDoubt);
        if may_be_committed || run.rows.files.written().is_empty() {
            return;
        }

        let keys = run.rows.files.written().iter().map(|file| file.key.clone()).collect();
        if let Err(error) = host.delete(keys).await {
            tracing::info!(topic = self.topic.name, %error, "failed to delete uncommitted data files; they stay");
        }
    }

    async fn try_step(&mut self, settings: &Settings, host: &dyn Host) -> Result<Duration, Interruption> {
        let now = host.now().mono;
        let needs_load = |run: &Run| run.is_idle() && now.since(run.started_at) >= reload_interval(settings);
        if self.run.as_ref().is_none_or(needs_load) {
            let mut run = self.start_run(settings, host).await?;

            // A new source would read the last batch of every partition again.
            if let Some(idle) = self.run.take()
                && idle.base.checkpoint == run.base.checkpoint
                && run.is_idle()
            {
                let was_truncated = run.source.was_truncated;
                run.source = idle.source;
                run.source.was_truncated = was_truncated;
            }
            self.run = Some(run);
        }
        let run = self.run.as_ref().expect("the run has started");

        let commit_time = self.commit_time(run, settings);
        if run.is_commit_due || run.commit.is_some() || (run.has_progress() && commit_time <= now) {
            // Only a read ends a series of failures, because a partition may still be unavailable.
            self.commit(settings, host).await?;
            return Ok(Duration::ZERO);
        }

        // Files that cannot be written must not pile up in memory.
        let run = self.run.as_mut().expect("the run has started");
        run.rows.files.upload(host).await?;
        if settings.is_throttled {
            return Ok(POLL_INTERVAL);
        }

        let deadline = Monotonic::NEVER;
        let mut reading =
            Reading { host, reader: &self.reader, settings, status: &mut self.status, deadline };
        let has_moved = run.read(&mut reading).await?;
        self.succeed();
        Ok(if has_moved { Duration::ZERO } else { POLL_INTERVAL.min(settings.commit_interval) })
    }

    /// Returns the time at which the run's rows are committed. A writer's first commit does not wait for
    /// the interval, so that a new table can be queried at once.
    fn commit_time(&self, run: &Run, settings: &Settings) -> Monotonic {
        match self.committed_at {
            Some(committed_at) => committed_at + settings.commit_interval,
            None if self.status.is_caught_up => run.started_at,
            None => run.started_at + settings.commit_interval,
        }
    }

    /// Makes one attempt to commit the run, and starts the next run if it succeeds.
    async fn commit(&mut self, settings: &Settings, host: &dyn Host) -> Result<(), Interruption> {
        let run = self.run.as_mut().expect("the run has started");
        run.is_commit_due = true;

        if run.commit.is_none() {
            run.rows.files.close_all(host).map_err(Interruption::Broken)?;
            run.rows.files.upload(host).await?;
            run.commit = Some(Commit::new(commit_contents(run, &self.topic, settings, host)));
        }

        let started_at = host.now().mono;
        let commit = run.commit.as_mut().expect("the commit has begun");
        let snapshot_count = settings.snapshot_count;
        let mut environment =
            Environment { host, catalog: &mut self.catalog, warehouse: &self.warehouse, snapshot_count };
        let table = match commit.attempt(&run.base, &mut environment).await? {
            Outcome::Committed(table) => table,
            Outcome::Superseded => return Err(Interruption::Obsolete),
            Outcome::FileMissing(key) => {
                let error = anyhow!("{key} has vanished before its commit, so its records are read again");
                return Err(Interruption::Broken(error));
            }
        };

        let run = self.run.take().expect("the run was committed");
        let now = host.now().mono;

        // The commit of a decision has no rows. Those that follow it should not wait for the interval.
        self.committed_at = if run.is_resumed { None } else { Some(now) };
        self.status.commit_count += 1;
        self.status.committed_row_count += run.rows.files.row_count();
        self.status.last_commit_duration = Some(now.since(started_at));
        self.status.oldest_pending_at = None;
        self.status.stop = None;
        self.status.memo = self.status.memo.map(|memo| TableMemo { truncated_at: None, ..memo });

        // A catalog may respond with a later version than that of the commit. The next step then loads it.
        let checkpoint = Checkpoint::of(&table.metadata)?;
        self.status.contents = Some(Contents::of(&table, &checkpoint));
        if checkpoint.positions.iter().copied().eq(run.source.positions())
            && !checkpoint.is_rolled_back(&table.metadata)
        {
            let key = self.warehouse.key_of(&table.metadata.location)?;
            let base = Base { table: *table, checkpoint, key, is_rollback_accepted: false };
            let mut source = run.source;
            source.was_truncated = false;
            self.run = Some(Run::new(base, source, host)?);
        }
        Ok(())
    }

    fn succeed(&mut self) {
        self.failure_count = 0;
        self.has_warned = false;
        self.status.failure = None;
    }

    /// Records a failure, and returns the backoff.
    fn fail(&mut self, error: &anyhow::Error, host: &dyn Host) -> Duration {
        let error = format!("{error:#}");
        if self.status.failure.is_none() {
            tracing::info!(topic = self.topic.name, error, "failed to write a table; retrying");
        }

        let since = self.status.failure.as_ref().map_or(host.now().wall, |(since, _)| *since);
        if !self.has_warned && host.now().wall.0.saturating_sub(since.0) >= WARNING_DELAY_MS {
            tracing::warn!(topic = self.topic.name, error, "a table keeps failing; see `ottla table status`");
            self.has_warned = true;
        }

        self.status.failure = Some((since, error));
        self.failure_count = self.failure_count.saturating_add(1);
        BACKOFF.delay(self.failure_count - 1)
    }

    fn stop(&mut self, stop: Stop) {
        if self.status.stop.as_ref().is_none_or(|known| known.cause != stop.cause) {
            tracing::warn!(
                topic = self.topic.name,
                reason = stop.reason,
                "a table has stopped; see `ottla table status`"
            );
        }
        self.succeed();

        if let Some(memo) = &mut self.status.memo
            && stop.cause == StopCause::Truncated
        {
            memo.truncated_at = Some(stop.commit_id);
        }
        self.status.stop = Some(stop);
    }
}

fn commit_contents(run: &Run, topic: &Topic, settings: &Settings, host: &dyn Host) -> commit::Contents {
    let previous = &run.base.checkpoint;
    let checkpoint = Checkpoint {
        cluster_id: topic.cluster_id.clone(),
        topic_id: topic.id.to_string(),
        user: settings.user.clone(),
        commit_id: new_commit_id(host),
        error_row_count: previous.error_row_count.saturating_add(run.rows.error_row_count),
        positions: run.source.positions().collect(),
        ..previous.clone()
    };

    let files = run.rows.files.written().to_vec();
    assert_eq!(files.iter().map(|file| file.row_count).sum::<u64>(), run.rows.files.row_count());
    commit::Contents {
        checkpoint,
        evolution: run.rows.evolution.clone(),
        day_spec: run.rows.day_spec.clone(),
        files,
    }
}

/// Returns a positive number, as engines expect for the id of a snapshot.
fn new_commit_id(host: &dyn Host) -> i64 {
    (host.random() as i64 & i64::MAX).max(1)
}

fn reload_interval(settings: &Settings) -> Duration {
    settings.commit_interval.clamp(RELOAD_INTERVAL_MIN, RELOAD_INTERVAL_MAX)
}
