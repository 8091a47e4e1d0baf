//! The scrubber, which reads all logs of a shard in the background, so that corruption is repaired while
//! another copy exists (docs/design/recovery.md#scrubber).
//!
//! ```text
//!  off ──► load the progress ──► wait until a pass is due ──► step ──► wait for the broker's rate
//!                                        ▲                    │ ▲                 │
//!                                        └── no log is left ──┘ └─────────────────┘
//! ```
//!
//! It has at most one job in flight, keeps no state for the logs that it is not reading, and opens no log.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId};
use ottla_storage::log::{ScrubCursor, ScrubOutcome, ScrubRead};
use ottla_storage::scrub_progress::{PassPosition, ProgressFile};

use super::ReplicaManager;
use super::partition::{LogState, Partition};
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::job::scrub::{ScrubJob, ScrubJobDone};
use crate::shard::log_manager::Logs;
use crate::shard::log_manager::dirs::LogDirs;
use crate::shard::rpc::ShardEffect;
use schedule::ScrubSchedule;

pub(crate) mod schedule;

/// Maximum number of bytes that one step reads, unless a batch is larger.
const STEP_SIZE_MAX: u64 = 1 << 20;
/// Minimum number of bytes that a step is charged, because opening a small file costs a seek too.
const STEP_COST_MIN: u64 = 64 << 10;
/// Time between two writes of the progress during a pass.
const STORE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which the scrubber continues if a log or all disks were unavailable.
const BACKOFF: Duration = Duration::from_millis(200);
/// Pause after a step that has visited its maximum number of partitions without finding records to read.
const SEARCH_PAUSE: Duration = Duration::from_millis(10);

/// The scrubber of one shard.
///
/// Invariant: at most one job is in flight, and there is a `cursor` only if there is a `schedule`.
pub(super) struct Scrubber {
    /// `None` while the scrubber is off, and until the stored progress is loaded.
    schedule: Option<ScrubSchedule>,
    /// The log that is being read, and the position in it.
    cursor: Option<(PartitionId, ScrubCursor)>,
    /// The start time of the job in flight.
    job_started_at: Option<Monotonic>,
    /// The earliest time of the next job.
    ready_at: Monotonic,
    /// The time from which a pass in progress writes its position again.
    next_store: Monotonic,
}

/// The logs that a scrubber reads.
pub(super) struct ScrubbedLogs<'a> {
    pub partitions: &'a mut Logs<Partition>,
    pub dirs: &'a LogDirs,
    /// `true` while logs are still being opened in the background, so that a closed one may soon be open.
    pub has_unopened: bool,
}

/// The result of visiting the partition at the position of a pass.
enum Visit {
    /// The pass stays at the partition, and waits for a job.
    Pending,
    /// The shard has nothing more to read for the partition.
    Complete,
    /// The log cannot be read in this pass.
    Skipped,
}

impl Scrubber {
    /// Creates a scrubber that leaves the disks to the broker's startup at first.
    pub fn new(config: &BrokerConfig, now: Monotonic) -> Self {
        let delay_ms = config.log_manager.initial_task_delay_ms.min(config.scrubber.interval_ms);
        let ready_at = now + millis(delay_ms);
        Self {
            schedule: None,
            cursor: None,
            job_started_at: None,
            ready_at,
            next_store: ready_at + STORE_INTERVAL,
        }
    }

    /// Returns the passes, or `None` if the scrubber is off or has not loaded its stored progress yet.
    pub fn schedule(&self) -> Option<&ScrubSchedule> {
        self.schedule.as_ref()
    }

    /// Returns the time at which [`Self::tick`] has work. O(1).
    pub fn deadline(&self, cx: &ShardContext) -> Monotonic {
        let config = &cx.config.scrubber;

        // The extra shard that serves the controller listeners has no logs.
        let is_data_shard = cx.id.0 < cx.shard_count;
        if !is_data_shard || cx.is_stopping || self.job_started_at.is_some() {
            return Monotonic::NEVER;
        }

        // A scrubber that was just turned on or off has work too: it loads its progress, or forgets it.
        match (&self.schedule, config.is_enabled) {
            (None, false) => Monotonic::NEVER,
            (None, true) | (Some(_), false) => self.ready_at,
            (Some(schedule), true) => self.ready_at.max(schedule.due_at(millis(config.interval_ms))),
        }
    }

    /// Starts the scrubber's next job, if one is due: it loads the progress, stores it, or verifies records.
    pub fn tick(&mut self, cx: &mut ShardContext, logs: &mut ScrubbedLogs<'_>, now: Now) {
        if now.mono < self.deadline(cx) {
            return;
        }

        // Turning the scrubber on again is like a restart: it continues from the stored progress.
        if !cx.config.scrubber.is_enabled {
            self.schedule = None;
            self.cursor = None;
            return;
        }

        // The progress is kept in the first usable log directory.
        let Some(dir) = logs.dirs.iter().find(|dir| !dir.is_offline && !dir.is_stalled) else {
            self.ready_at = now.mono + BACKOFF;
            return;
        };
        let file = ProgressFile::new(Arc::clone(&cx.disk), &dir.path, cx.id.0, cx.shard_count);
        let Some(mut schedule) = self.schedule.take() else {
            assert!(self.cursor.is_none(), "a log is being read without a schedule");
            return self.start_job(cx, ScrubJob::Load(file), now.mono);
        };

        // There is only one job at a time, so a write of the progress takes the place of a step.
        let is_store_due = self.next_store <= now.mono;
        let has_pass_ended = !is_store_due && self.continue_pass(cx, logs, &mut schedule, now);
        if is_store_due || has_pass_ended {
            self.start_job(cx, ScrubJob::Store(file, schedule.progress(now.mono)), now.mono);
        }
        self.schedule = Some(schedule);
    }

    /// Handles the result of a [`Job::Scrub`].
    pub fn on_job_done(
        &mut self,
        cx: &mut ShardContext,
        partitions: &mut Logs<Partition>,
        done: ScrubJobDone,
        now: Now,
    ) {
        let started_at = self.job_started_at.take().expect("the scrubber has a job");
        match done {
            ScrubJobDone::Loaded(progress) => {
                assert!(self.schedule.is_none(), "the progress is loaded twice");
                self.schedule = Some(ScrubSchedule::resume(progress, now));
            }
            ScrubJobDone::Stored => self.next_store = now.mono + STORE_INTERVAL,
            ScrubJobDone::Verified(read) => {
                // The shards share one rate, which decides when this one may take its next step.
                let cost = read.size().max(STEP_COST_MIN);
                let rate = cx.config.scrubber.bytes_per_second_max;
                self.ready_at = cx.budgets.scrubber_io.charge(cost, rate, started_at);
                self.finish_step(cx, partitions, read, now);
            }
        }
    }

    /// Visits a bounded number of partitions, until one needs a job. Returns `true` if the pass has ended.
    fn continue_pass(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut ScrubbedLogs<'_>,
        schedule: &mut ScrubSchedule,
        now: Now,
    ) -> bool {
        let (pass, position) = schedule.get_or_begin_pass(now);
        for _ in 0..cx.step_size {
            let Some(id) = seek_partition(&cx.image, position) else {
                schedule.end_pass(now.mono);
                return true;
            };
            match self.scrub_partition(cx, logs, id, position.offset, now) {
                Visit::Pending => return false,
                Visit::Complete => {}
                Visit::Skipped => pass.skipped_count += 1,
            }

            self.cursor = None;
            position.partition = position.partition.saturating_add(1);
            position.offset = Offset::ZERO;
        }

        self.ready_at = now.mono + SEARCH_PAUSE;
        false
    }

    /// Starts the next step in a partition's log. The first one begins with the segment of `offset`.
    fn scrub_partition(
        &mut self,
        cx: &mut ShardContext,
        logs: &mut ScrubbedLogs<'_>,
        id: PartitionId,
        offset: Offset,
        now: Now,
    ) -> Visit {
        let Some(partition) = logs.partitions.get_mut(&id) else { return Visit::Complete };

        // The scrubber opens no log. It waits for one that is about to be open, and skips one that is
        // unusable.
        if !partition.is_online() || logs.dirs.get(partition.log_dir()).is_stalled {
            return Visit::Skipped;
        }
        if matches!(partition.log_state(), LogState::Closed { is_new: true, .. }) {
            return Visit::Complete;
        }
        if partition.has_log_job() || (partition.awaits_first_open() && logs.has_unopened) {
            self.ready_at = now.mono + BACKOFF;
            return Visit::Pending;
        }
        let Some(log) = partition.log_if_open() else { return Visit::Skipped };

        // The topic of the cursor may have been deleted.
        self.cursor.take_if(|(current, _)| *current != id);
        let (_, cursor) = self.cursor.get_or_insert_with(|| (id, log.begin_scrub(offset)));
        let size = cx.config.scrubber.bytes_per_second_max.min(STEP_SIZE_MAX) as u32;
        let Some(step) = log.next_scrub_step(cursor, size, now.wall) else { return Visit::Complete };

        self.start_job(cx, ScrubJob::Verify(step), now.mono);
        Visit::Pending
    }

    /// Passes the result of a step to its log. If a job has the log, the step is repeated later.
    fn finish_step(
        &mut self,
        cx: &mut ShardContext,
        partitions: &mut Logs<Partition>,
        read: ScrubRead,
        now: Now,
    ) {
        let (id, cursor) = self.cursor.as_mut().expect("a step has a cursor");
        let schedule = self.schedule.as_mut().expect("a step belongs to a pass");
        let Some(partition) = partitions.get_mut(id) else { return };
        let Some(log) = partition.log_if_open() else { return };

        let (pass, position) = schedule.get_or_begin_pass(now);
        let outcome = log.finish_scrub_step(cursor, read);
        position.offset = cursor.offset();
        match outcome {
            ScrubOutcome::Intact { size } => {
                pass.verified_size += size;
                cx.metrics.scrubbed_bytes += size;
            }
            ScrubOutcome::Inconclusive => {}
            ScrubOutcome::Corrupt(error) => {
                tracing::warn!(partition = partition.name(), %error, "the scrubber has found a corrupt segment; verifying it");
                cx.metrics.scrubber_corrupt_segments += 1;

                // The step only raises a suspicion. A log job verifies the segment, and finds its corrupt
                // ranges.
                partition.maybe_run_deferred_work(cx, now);
            }
            ScrubOutcome::Failed(error) => {
                tracing::error!(partition = partition.name(), %error, "the scrubber failed to read a segment; check the disk");
                pass.failed_count += 1;
            }
        }
    }

    fn start_job(&mut self, cx: &mut ShardContext, job: ScrubJob, now: Monotonic) {
        assert!(self.job_started_at.is_none(), "the scrubber has two jobs");
        self.job_started_at = Some(now);
        cx.rpc.push(ShardEffect::Run(Job::Scrub(Box::new(job))));
    }
}

impl ReplicaManager {
    /// Handles the result of a [`Job::Scrub`].
    pub(crate) fn on_scrub_job_done(&mut self, cx: &mut ShardContext, done: ScrubJobDone, now: Now) {
        self.scrubber.on_job_done(cx, &mut self.partitions, done, now);
    }
}

/// Advances `position` to the first partition that exists, and returns its id. O(log partitions).
fn seek_partition(image: &MetadataImage, position: &mut PassPosition) -> Option<PartitionId> {
    let first = Arc::clone(&position.topic);
    for topic in image.topics.iter_from(&first) {
        if topic.name != position.topic {
            *position = PassPosition { topic: Arc::clone(&topic.name), partition: 0, offset: Offset::ZERO };
        }
        if topic.partition(position.partition).is_some() {
            return Some(PartitionId { topic_id: topic.id, partition: position.partition });
        }
    }
    None
}
