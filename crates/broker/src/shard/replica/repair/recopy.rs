//! The recopy of a compacted log from one replica after another (docs/design/recovery.md#corrupt-ranges).
//!
//! ```text
//!  begin ─► fetch ─► append, in a job ─► fetch … ─► complete
//!    ▲        └─ fails ─┴─► discard, in a job ─┐
//!    └────────────── the next replica ─────────┘
//! ```

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_storage::StorageError;
use ottla_storage::log::Recopy;

use super::sources::{running_replicas, send_fetch, start_job};
use crate::shard::context::ShardContext;
use crate::shard::job::repair::RepairJob;
use crate::shard::log_manager::LogManager;
use crate::shard::replica::partition::{Partition, RECOPY_HOLD_TIME};
use crate::shard::rpc::fetch::RepairScope;

/// Time without a batch after which a source is given up. It is well below the time for which a source keeps
/// its tombstones after a fetch, so that none is removed during an attempt.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
const _: () = assert!(2 * PROGRESS_TIMEOUT.as_secs() < RECOPY_HOLD_TIME.as_secs());

/// The attempts to recopy one log.
#[derive(Debug)]
pub(super) struct Recopying {
    /// The replicas that have not failed. The last one is the source.
    sources: Vec<BrokerId>,
    /// `None` before an attempt, and while a job has it.
    recopy: Option<Box<Recopy>>,
    /// The batches that are fetched, and not yet appended.
    fetched: Option<Bytes>,
    /// The time by which the source must have sent the next batches.
    deadline: Monotonic,
    /// The reason why this attempt must end.
    failure: Option<String>,
}

/// The state of a [`Recopying`] after a step.
pub(super) enum Step {
    /// A fetch or a job is in flight.
    InFlight,
    /// The log is busy.
    Waiting,
    /// [`Recopying::finish`] returns the recopy.
    Complete,
    /// No replica has provided the whole log.
    Failed,
}

impl Recopying {
    /// Prepares a recopy from the replicas that are running now.
    pub fn new(cx: &ShardContext, id: PartitionId) -> Self {
        let sources = running_replicas(cx, id);
        Self { sources, recopy: None, fetched: None, deadline: Monotonic::NEVER, failure: None }
    }

    /// Keeps the source's next batches, which the next step appends.
    pub fn on_fetched(&mut self, records: Bytes) {
        self.fetched = Some(records);
    }

    /// Takes the recopy back from the job that has appended to it.
    pub fn on_appended(&mut self, recopy: Box<Recopy>, result: Result<(), StorageError>) {
        self.recopy = Some(recopy);
        self.failure = result.err().map(|error| error.to_string());
    }

    /// Returns the recopy after [`Step::Complete`].
    pub fn finish(self) -> Option<Box<Recopy>> {
        self.recopy
    }

    /// Starts the next fetch or job. None may be in flight.
    pub fn step(
        &mut self,
        cx: &mut ShardContext,
        logs: &LogManager,
        partition: &mut Partition,
        now: Now,
    ) -> Step {
        let id = partition.id();
        let log_dir = partition.log_dir();
        let is_validated = partition.serves_consumers();
        let Some(&source) = self.sources.last() else { return Step::Failed };
        let Some(log) = partition.log_if_open() else { return Step::Waiting };

        // A tiered log has no recopy. Its corrupt range stays reported.
        if log.is_tiered() && self.recopy.is_none() {
            return Step::Failed;
        }

        // Each source gets an attempt of its own, which starts from the beginning of the log.
        let recopy = match self.recopy.take() {
            Some(recopy) => recopy,
            None => match log.begin_recopy(now.wall) {
                Ok(recopy) => {
                    self.deadline = now.mono + PROGRESS_TIMEOUT;
                    Box::new(recopy)
                }
                Err(error) if error.is_would_block() => return Step::Waiting,
                Err(error) => {
                    tracing::warn!(partition = partition.name(), %error, "failed to roll a corrupt log; retrying");
                    return Step::Failed;
                }
            },
        };

        // Look for a reason to end this attempt. A failed append may have set one already.
        let fetched = self.fetched.take();
        let missing_from = recopy.missing_from().map(|offset| offset.max(log.log_start_offset()));
        if !is_validated || !log.needs_recopy(&recopy) {
            self.failure = Some("the log or its leader has changed".to_owned());
        } else if missing_from.is_some() && now.mono > self.deadline {
            self.failure = Some("the source does not send the next batch".to_owned());
        } else if fetched.as_ref().is_some_and(|records| !logs.has_space_for_copy(cx, log_dir, records.len()))
        {
            self.failure = Some("the disk has no space for a second copy of the log".to_owned());
        }

        // Discard the attempt, or append what was fetched, or fetch more.
        if let Some(reason) = self.failure.take() {
            tracing::warn!(partition = partition.name(), %source, reason, "failed to recopy a corrupt log; retrying");
            self.sources.pop();
            start_job(cx, id, RepairJob::Discard(recopy));
        } else if let Some(records) = fetched {
            self.deadline = now.mono + PROGRESS_TIMEOUT;
            start_job(cx, id, RepairJob::Append(recopy, records));
        } else {
            self.recopy = Some(recopy);
            let Some(offset) = missing_from else { return Step::Complete };
            send_fetch(cx, partition, source, offset, RepairScope::Committed);
        }
        Step::InFlight
    }
}
