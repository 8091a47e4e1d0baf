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
use super::partition::LogState;
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::Job;
use crate::shard::job::scrub::{ScrubJob, ScrubJobDone};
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

    fn start_job(&mut self, cx: &mut ShardContext, job: ScrubJob, now: Monotonic) {
        assert!(self.job_started_at.is_none(), "the scrubber has two jobs");
        self.job_started_at = Some(now);
        cx.rpc.push(ShardEffect::Run(Job::Scrub(Box::new(job))));
    }
}

impl ReplicaManager {
    /// Returns the time at which [`Self::tick_scrubber`] has work. O(1).
    pub(super) fn next_scrub(&self, cx: &ShardContext) -> Monotonic {
        let scrubber = &self.scrubber;
        let config = &cx.config.scrubber;

        // The extra shard that serves the controller listeners has no logs.
        let is_data_shard = cx.id.0 < cx.shard_count;
        if !is_data_shard || cx.is_stopping || scrubber.job_started_at.is_some() {
            return Monotonic::NEVER;
        }

        // A scrubber that was just turned on or off has work too: it loads its progress, or forgets it.
        match (&scrubber.schedule, config.is_enabled) {
            (None, false) => Monotonic::NEVER,
            (None, true) | (Some(_), false) => scrubber.ready_at,
            (Some(schedule), true) => scrubber.ready_at.max(schedule.due_at(millis(config.interval_ms))),
        }
    }

    /// Starts the scrubber's next job, if one is due: it loads the progress, stores it, or verifies records.
    pub(super) fn tick_scrubber(&mut self, cx: &mut ShardContext, now: Now) {
        if now.mono < self.next_scrub(cx) {
            return;
        }

        // Turning the scrubber on again is like a restart: it continues from the stored progress.
        if !cx.config.scrubber.is_enabled {
            self.scrubber.schedule = None;
            self.scrubber.cursor = None;
            return;
        }

        // The progress is kept in the first usable log directory.
        let Some(dir) = self.logs.dirs().iter().find(|dir| !dir.is_offline && !dir.is_stalled) else {
            self.scrubber.ready_at = now.mono + BACKOFF;
            return;
        };
        let file = ProgressFile::new(Arc::clone(&cx.disk), &dir.path, cx.id.0, cx.shard_count);
        let Some(mut schedule) = self.scrubber.schedule.take() else {
            return self.scrubber.start_job(cx, ScrubJob::Load(file), now.mono);
        };

        // There is only one job at a time, so a write of the progress takes the place of a step.
        let is_store_due = self.scrubber.next_store <= now.mono;
        let has_pass_ended = !is_store_due && self.continue_pass(cx, &mut schedule, now);
        if is_store_due || has_pass_ended {
            self.scrubber.start_job(cx, ScrubJob::Store(file, schedule.progress(now.mono)), now.mono);
        }
        self.scrubber.schedule = Some(schedule);
    }

    /// Handles the result of a [`Job::Scrub`].
    pub(crate) fn on_scrub_job_done(&mut self, cx: &mut ShardContext, done: ScrubJobDone, now: Now) {
        let started_at = self.scrubber.job_started_at.take().expect("the scrubber has a job");
        match done {
            ScrubJobDone::Loaded(progress) => {
                self.scrubber.schedule = Some(ScrubSchedule::resume(progress, now))
            }
            ScrubJobDone::Stored => self.scrubber.next_store = now.mono + STORE_INTERVAL,
            ScrubJobDone::Verified(read) => {
                // The shards share one rate, which decides when this one may take its next step.
                let cost = read.size().max(STEP_COST_MIN);
                let rate = cx.config.scrubber.bytes_per_second_max;
                self.scrubber.ready_at = cx.budgets.scrubber_io.charge(cost, rate, started_at);
                self.finish_scrub_step(cx, read, now);
            }
        }
    }

    /// Visits a bounded number of partitions, until one needs a job. Returns `true` if the pass has ended.
    fn continue_pass(&mut self, cx: &mut ShardContext, schedule: &mut ScrubSchedule, now: Now) -> bool {
        let (pass, position) = schedule.get_or_begin_pass(now);
        for _ in 0..cx.step_size {
            let Some(id) = seek_partition(&cx.image, position) else {
                schedule.end_pass(now.mono);
                return true;
            };
            match self.scrub_partition(cx, id, position.offset, now) {
                Visit::Pending => return false,
                Visit::Complete => {}
                Visit::Skipped => pass.skipped_count += 1,
            }

            self.scrubber.cursor = None;
            position.partition = position.partition.saturating_add(1);
            position.offset = Offset::ZERO;
        }

        self.scrubber.ready_at = now.mono + SEARCH_PAUSE;
        false
    }

    /// Starts the next step in a partition's log. The first one begins with the segment of `offset`.
    fn scrub_partition(&mut self, cx: &mut ShardContext, id: PartitionId, offset: Offset, now: Now) -> Visit {
        let Some(partition) = self.partitions.get_mut(&id) else { return Visit::Complete };

        // The scrubber opens no log. It waits for one that is about to be open, and skips one that is
        // unusable.
        if !partition.is_online() || self.logs.dirs().get(partition.log_dir()).is_stalled {
            return Visit::Skipped;
        }
        if matches!(partition.log_state(), LogState::Closed { is_new: true, .. }) {
            return Visit::Complete;
        }
        if partition.has_log_job() || (partition.awaits_first_open() && !self.unopened.is_empty()) {
            self.scrubber.ready_at = now.mono + BACKOFF;
            return Visit::Pending;
        }
        let Some(log) = partition.log_if_open() else { return Visit::Skipped };

        // The topic of the cursor may have been deleted.
        self.scrubber.cursor.take_if(|(current, _)| *current != id);
        let (_, cursor) = self.scrubber.cursor.get_or_insert_with(|| (id, log.begin_scrub(offset)));
        let size = cx.config.scrubber.bytes_per_second_max.min(STEP_SIZE_MAX) as u32;
        let Some(step) = log.next_scrub_step(cursor, size, now.wall) else { return Visit::Complete };

        self.scrubber.start_job(cx, ScrubJob::Verify(step), now.mono);
        Visit::Pending
    }

    /// Passes the result of a step to its log. If a job has the log, the step is repeated later.
    fn finish_scrub_step(&mut self, cx: &mut ShardContext, read: ScrubRead, now: Now) {
        let (id, cursor) = self.scrubber.cursor.as_mut().expect("a step has a cursor");
        let schedule = self.scrubber.schedule.as_mut().expect("a step belongs to a pass");
        let Some(partition) = self.partitions.get_mut(id) else { return };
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
