//! A shard's check that its broker's store has the segments that `__remote_log_metadata` names.
//!
//! A broker with another URL, or with a directory that is not shared or not mounted, would otherwise work
//! without an error until a consumer reads old records from it. Each run checks the newest segment of one
//! partition.

use std::sync::Arc;

use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::PartitionId;
use ottla_storage::remote::record::SegmentState;
use ottla_storage::remote::{RemoteError, RemoteErrorKind, RemoteSegment};

use super::consumer::Barrier;
use super::{RemoteLogManager, start_job};
use crate::log_event::{FailedRead, LogEvent};
use crate::log_throttle::LogThrottle;
use crate::shard::context::ShardContext;
use crate::shard::job::remote::RemoteWork;

pub(super) struct Audit {
    next_run: Monotonic,
    /// The partition of the previous run.
    previous: Option<PartitionId>,
    step: Step,
    failure_log: LogThrottle,
}

enum Step {
    Idle,
    InFlight,
    /// The object is missing. That is no error if the segment has just expired, and the barrier reveals
    /// whether its deletion was announced.
    Confirming(Arc<RemoteSegment>, RemoteError, Barrier),
}

impl Audit {
    pub fn new(next_run: Monotonic) -> Self {
        Self { next_run, previous: None, step: Step::Idle, failure_log: LogThrottle::default() }
    }

    pub fn deadline(&self) -> Monotonic {
        self.next_run
    }
}

impl RemoteLogManager {
    /// Concludes the previous check, and starts the next one, if that is due.
    pub(super) fn run_audit(&mut self, cx: &mut ShardContext, now: Now) {
        if self.audit.next_run > now.mono {
            return;
        }
        self.audit.next_run = now.mono + cx.config.remote_storage.task_interval;

        // Report a missing segment if it is still finished after the barrier, and its topic still exists.
        match &self.audit.step {
            Step::Idle => {}
            Step::Confirming(segment, error, barrier)
                if self.consumer.is_passed(*barrier, segment.partition.id) =>
            {
                let RemoteSegment { partition, id, start_offset: offset, .. } = &**segment;
                if self.segments.state(partition.id, *id) == Some(SegmentState::CopyFinished)
                    && cx.image.topics.by_id(partition.id.topic_id).is_some()
                    && let Some(suppressed) = self.audit.failure_log.allow(now.mono)
                {
                    let event = LogEvent::CorruptRemoteLog(FailedRead {
                        topic: partition.topic.to_string(),
                        partition: partition.id.partition,
                        offset: Some(*offset),
                        cause: error.to_string(),
                    });
                    tracing::error!(
                        event = event.as_field(),
                        partition = format!("{}-{}", partition.topic, partition.id.partition),
                        %offset,
                        %error,
                        suppressed,
                        "remote segment is missing; check that all brokers use the same bucket or directory"
                    );
                }
                self.audit.step = Step::Idle;
            }
            Step::InFlight | Step::Confirming(..) => return,
        }

        // Without the right to write, a missing object proves nothing: another owner may delete any object.
        let Some(storage) = cx.remote_storage.clone() else { return };
        if self.owner(cx, now).is_none() {
            return;
        }

        // Check the next partition that has a finished segment. After the last one, begin with the first.
        let newest = |id: PartitionId| {
            let finished = self.segments.of(id).filter(|(_, state)| *state == SegmentState::CopyFinished);
            finished.map(|(segment, _)| segment).max_by_key(|segment| segment.end_offset)
        };
        let ids = || self.segments.partitions().map(|partition| partition.id);
        let later = ids().filter(|id| Some(*id) > self.audit.previous);
        let next = later.chain(ids()).find_map(newest).cloned();
        if let Some(segment) = next {
            self.audit.previous = Some(segment.partition.id);
            self.audit.step = Step::InFlight;
            start_job(cx, RemoteWork::Audit(storage, segment));
        }
    }

    pub(super) fn on_audited(&mut self, segment: Arc<RemoteSegment>, result: Result<(), RemoteError>) {
        self.audit.step = match result {
            Err(error) if error.kind == RemoteErrorKind::Missing => {
                let barrier = self.consumer.barrier(segment.partition.id);
                Step::Confirming(segment, error, barrier)
            }
            // Uploads and reads report an outage.
            _ => Step::Idle,
        };
    }
}
