//! A leader's copying of closed segments, oldest first and one at a time.
//!
//! ```text
//!  choose ─► COPY_SEGMENT_STARTED is committed ─► upload ─► COPY_SEGMENT_FINISHED is committed
//! ```
//! A failed upload is repeated under the same id, so that an outage adds no records, unless the segment's
//! indexes have changed.
//! Source: Kafka `RemoteLogManager.RLMCopyTask`; KIP-956, KIP-1241.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::marks::reach;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, Uuid};
use ottla_storage::StorageError;
use ottla_storage::remote::record::{SegmentEvent, SegmentState};
use ottla_storage::remote::{RemoteSegment, UploadAttempts, UploadError};

use super::slots::JobKind;
use super::{Backoff, LeaderTask, RETRY_BACKOFF, RemoteLogManager, SETUP_INTERVAL, start_write};
use crate::metrics::TopicCounters;
use crate::shard::context::{ShardContext, millis};
use crate::shard::job::remote::Write;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;

#[derive(Default)]
pub(super) struct CopyTask {
    /// The segment that is being copied.
    current: Option<(Arc<RemoteSegment>, Stage)>,
    /// The remote segment of which `current` is a copy, if it is not one of a local segment.
    source: Option<Arc<RemoteSegment>>,
    /// The remote segments that have been copied, or have lost their objects.
    rescued: BTreeSet<Uuid>,
    attempts: UploadAttempts,
    backoff: Backoff,
    /// The time of the previous run.
    checked_at: Option<Monotonic>,
    /// The base offset of the active segment, and the earliest time at which it may have got its first
    /// record.
    active_since: Option<(Offset, Monotonic)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// `COPY_SEGMENT_STARTED` is written, and not read back yet.
    Starting,
    /// The upload may begin, or is to be repeated.
    Started,
    /// The job that uploads is in flight.
    Uploading,
    /// The objects are complete, and `COPY_SEGMENT_FINISHED` is not read back yet.
    Finishing,
}

impl CopyTask {
    /// Returns `true` if the rescue of this segment is over, so that its deletion may go on. A rescue copies
    /// a segment whose deletion has begun although its records are needed.
    pub fn is_rescued(&self, id: Uuid) -> bool {
        self.rescued.contains(&id)
    }

    /// Returns `true` if this task is copying the segment.
    pub fn is_copying(&self, id: Uuid) -> bool {
        self.current.as_ref().is_some_and(|(segment, _)| segment.id == id)
    }
}

impl RemoteLogManager {
    /// Advances the copy. Returns the time at which it must run again.
    pub(super) fn run_copy(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        task: &mut LeaderTask,
        now: Now,
    ) -> Monotonic {
        let id = task.partition.id;
        let Some(partition) = replicas.partition_mut(id) else { return Monotonic::NEVER };
        update_status(partition);

        // Without tiering or with copying disabled, only a rescue may still need a copy.
        if partition.topic_config().log.tiering.is_none_or(|tiering| tiering.is_copy_disabled)
            && self.segment_to_rescue(partition, task).is_none()
        {
            task.copy.current = None;
            if let Some(remote) = partition.remote_mut() {
                remote.copy_status.pending_since = None;
                remote.copy_status.failure = None;
            }
            return Monotonic::NEVER;
        }

        let result = maybe_roll(cx, partition, &mut task.copy, now)
            .and_then(|roll_at| Ok(roll_at.min(self.advance_copy(cx, partition, task, now)?)));
        if partition.needs_flush() {
            replicas.mark_changed(id);
        }

        // An error that only means that the log needs a job first does not count as a failed copy.
        result.unwrap_or_else(|error| {
            replicas.on_log_error(cx, id, &error, now);
            if !error.is_would_block() {
                self.on_copy_failed(cx, replicas, (id, &mut task.copy), &error, now);
            }
            task.copy.backoff.until.max(now.mono + RETRY_BACKOFF)
        })
    }

    /// Takes the next step of the current copy, or chooses a segment. Returns the time at which it must run
    /// again.
    fn advance_copy(
        &mut self,
        cx: &mut ShardContext,
        partition: &mut Partition,
        task: &mut LeaderTask,
        now: Now,
    ) -> Result<Monotonic, StorageError> {
        let id = task.partition.id;
        let copy = &mut task.copy;

        // Compare the stage of the current copy with the state of its segment that has been read back.
        if let Some((segment, stage)) = &mut copy.current {
            let is_pending = self.writer.pending_state(segment.id).is_some();
            match (*stage, self.segments.state(id, segment.id)) {
                (Stage::Uploading, _) => return Ok(Monotonic::NEVER),
                (Stage::Starting, None) if is_pending => return Ok(Monotonic::NEVER),
                (Stage::Starting | Stage::Started, Some(SegmentState::CopyStarted)) => {
                    *stage = Stage::Started
                }
                (Stage::Finishing, Some(SegmentState::CopyStarted)) => {
                    self.writer.write(SegmentEvent::new(segment, SegmentState::CopyFinished));
                    return Ok(Monotonic::NEVER);
                }
                // The copy is finished, or another leader has deleted it.
                (_, state) => {
                    if let Some(source) = copy.source.take()
                        && state == Some(SegmentState::CopyFinished)
                    {
                        copy.rescued.insert(source.id);
                    }
                    copy.current = None;
                    if let Some(remote) = partition.remote_mut() {
                        remote.copy_status.pending_since = None;
                    }
                }
            }
        }

        let Some((segment, stage)) = &mut copy.current else {
            return self.choose_segment(cx, partition, task, now);
        };

        // The start of the copy is committed. The upload needs the right to write, the end of any backoff,
        // the quota and a free slot.
        let Some(owner) = self.owner(cx, now) else { return Ok(now.mono + SETUP_INTERVAL) };
        if copy.backoff.until > now.mono {
            return Ok(copy.backoff.until);
        }
        let slots = self.slots(JobKind::Upload);
        slots.not_before =
            cx.budgets.remote_copy_io.held_until(&mut slots.quota_wait, now.mono).unwrap_or(now.mono);
        if !self.may_start(cx, JobKind::Upload, id, now) {
            return Ok(Monotonic::NEVER);
        }

        let write = if let Some(source) = &copy.source {
            reach("a remote segment is rescued");
            Write::Rescue { source: Arc::clone(source), copy: Arc::clone(segment) }
        } else if let Some(upload) =
            partition.log_if_open().map(|log| log.upload(segment)).transpose()?.flatten()
        {
            let upload = upload.attempt_of(&copy.attempts);
            Write::Upload { id: (id, segment.id), upload, broker: cx.identity.node_id, now: now.wall }
        } else {
            // The log does not have the segment as it was announced any more, so another one is chosen.
            copy.current = None;
            return Ok(now.mono + RETRY_BACKOFF);
        };

        let rate = cx.config.remote_storage.copy_bytes_per_second_max;
        cx.budgets.remote_copy_io.record(segment.size.into(), rate, now.mono);
        *stage = Stage::Uploading;
        let slots = self.slots(JobKind::Upload);
        slots.quota_wait.end();
        slots.in_flight += 1;
        start_write(cx, owner, write);
        Ok(Monotonic::NEVER)
    }

    /// Begins the copy of the next segment, if one is due.
    fn choose_segment(
        &mut self,
        cx: &mut ShardContext,
        partition: &mut Partition,
        task: &mut LeaderTask,
        now: Now,
    ) -> Result<Monotonic, StorageError> {
        // Find the oldest local segment that is not copied yet, and whose records are all stable.
        let copied_end = partition.next_offset_to_copy();
        let high_watermark = partition.high_watermark();
        let Some(log) = partition.log_if_open() else { return Ok(Monotonic::NEVER) };
        let end_max = log.last_stable_offset(high_watermark);
        let is_flushing = log.has_unsynced_segment();
        let segment = log.segment_to_copy((&task.partition, cx.random.uuid()), copied_end, end_max)?;
        let later_size = segment
            .as_ref()
            .map_or(0, |segment| log.size_between(segment.end_offset, log.log_end_offset()).0);
        let segment = segment.filter(|segment| has_reached_lag(partition, segment, later_size, now));

        // A rescue comes first. Its copy gets a new id, because the old one is being deleted.
        task.copy.source = self.segment_to_rescue(partition, task);
        let copy_of = |source: &RemoteSegment| RemoteSegment {
            id: cx.random.uuid(),
            custom_metadata: None,
            ..source.clone()
        };
        let segment = task.copy.source.as_deref().map(copy_of).or(segment);

        let owner = self.owner(cx, now);
        let Some(status) = partition.remote_mut().map(|remote| &mut remote.copy_status) else {
            return Ok(Monotonic::NEVER);
        };
        let Some(segment) = segment.map(Arc::new) else {
            // With nothing to copy, an earlier failure is over, unless the right to write is missing. A
            // segment that is being flushed can be copied soon.
            status.pending_since = None;
            if owner.is_some() {
                status.failure = None;
            }
            return Ok(if is_flushing { now.mono + RETRY_BACKOFF } else { Monotonic::NEVER });
        };
        debug_assert!(
            segment.end_offset <= end_max || task.copy.source.is_some(),
            "only stable records are copied"
        );

        status.pending_since.get_or_insert(now.mono);
        if owner.is_none() {
            return Ok(now.mono + SETUP_INTERVAL);
        }

        assert!(segment.start_offset < segment.end_offset, "a remote segment has offsets");
        self.writer.write(SegmentEvent::Add(Arc::clone(&segment)));
        task.copy.current = Some((segment, Stage::Starting));
        task.copy.attempts = UploadAttempts::default();
        Ok(Monotonic::NEVER)
    }

    /// Handles the result of an upload or a rescue. It is ignored if the task has ended or chosen another
    /// segment.
    pub(super) fn on_uploaded(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        (id, segment_id): (PartitionId, Uuid),
        result: Result<(), UploadError>,
        now: Now,
    ) {
        self.slots(JobKind::Upload).in_flight -= 1;
        self.wake(id);

        let Some(mut task) = self.tasks.remove(&id) else { return };
        if let Some((segment, stage)) =
            task.copy.current.as_mut().filter(|(current, _)| current.id == segment_id)
        {
            let mut counts = TopicCounters::default();
            counts.remote.copy.count(segment.size.into(), result.is_ok());
            cx.count_traffic(id.topic_id, &counts);

            *stage = if result.is_ok() { Stage::Finishing } else { Stage::Started };
            let end_offset = segment.end_offset;

            match result {
                Ok(()) => {
                    task.copy.backoff = Backoff::default();
                    if let Some(remote) = replicas.partition_mut(id).and_then(Partition::remote_mut) {
                        remote.copy_status.failure = None;
                    }
                }
                // The log has changed during the copy, so the next attempt needs a new segment id.
                Err(UploadError::Changed) => task.copy.current = None,
                // The objects of the segment to rescue are already gone, so another attempt cannot succeed.
                Err(UploadError::Remote(error)) if error.is_data_loss() && task.copy.source.is_some() => {
                    task.copy.rescued.extend(task.copy.source.take().map(|source| source.id));
                    task.copy.current = None;
                }
                Err(error) => {
                    // Remove the cause if possible, and repeat the upload after a backoff.
                    match (&error, replicas.partition_mut(id).and_then(Partition::log_if_open)) {
                        (UploadError::Snapshot, Some(log)) => log.discard_snapshot(end_offset),
                        (UploadError::Local(error), Some(log)) if error.is_corruption() => {
                            log.suspect_segment(&error.path)
                        }
                        (UploadError::Remote(error), _) => self.on_write_failed("copy a segment", error, now),
                        _ => {}
                    }
                    self.on_copy_failed(cx, replicas, (id, &mut task.copy), &error, now);
                }
            }
        }
        self.tasks.insert(id, task);
    }

    fn on_copy_failed(
        &mut self,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        (id, copy): (PartitionId, &mut CopyTask),
        error: &dyn std::fmt::Display,
        now: Now,
    ) {
        copy.backoff.fail(cx, now);
        self.log_failure("copy a segment", error, now);
        if let Some(remote) = replicas.partition_mut(id).and_then(Partition::remote_mut) {
            remote.copy_status.failure = Some(error.to_string().into());
        }
    }
}

/// Updates the size and the end of the remote log, which the partition reports.
fn update_status(partition: &mut Partition) {
    let start = partition.log_if_open().map_or(Offset::ZERO, |log| log.log_start_offset());
    let copied_end = partition.copied_end();
    let log = partition.remote_log();
    if let (Some(remote), Some(log)) = (partition.remote_mut(), log) {
        let live = log.ranges().iter().filter(|range| range.offsets.end > start);
        remote.copy_status.remote_size =
            live.fold((0, 0), |(size, count), range| (size + range.size(), count + 1));
        remote.copy_status.copied_end = copied_end;
    }
}

/// Returns `true` if a segment is old enough to be copied, or followed by enough bytes (KIP-1241).
fn has_reached_lag(partition: &Partition, segment: &RemoteSegment, later_size: u64, now: Now) -> bool {
    let topic = &partition.topic_config().topic;
    let tiering = partition.topic_config().log.tiering.unwrap_or_default();

    // -1 stands for the local retention, which may have no limit. 0 is reached at once.
    let ms = if topic.remote_copy_lag_ms == -1 {
        tiering.local_retention_ms
    } else {
        Some(topic.remote_copy_lag_ms)
    };
    let bytes = u64::try_from(topic.remote_copy_lag_bytes).ok().or(tiering.local_retention_bytes);

    let age = now.wall.0.saturating_sub(segment.max_timestamp.0);
    // A negative age counts as reached, because a timestamp in the future could delay this copy, and all
    // later ones, without limit.
    let is_old = ms.is_some_and(|ms| !(0..ms).contains(&age));
    let is_followed = bytes.is_some_and(|bytes| later_size >= bytes);
    let has_no_limit = ms.is_none() && bytes.is_none();
    is_old || is_followed || has_no_limit
}

/// Rolls the active segment once its first record has waited for `ottla.remote.upload.delay.max.ms`. Returns
/// the time of the next check.
fn maybe_roll(
    cx: &ShardContext,
    partition: &mut Partition,
    copy: &mut CopyTask,
    now: Now,
) -> Result<Monotonic, StorageError> {
    let delay = cx.config.remote_storage.upload_delay_max;
    let Some(log) = partition.log_if_open() else { return Ok(Monotonic::NEVER) };
    let base = log.active_segment_base_offset();
    let checked_at = copy.checked_at.replace(now.mono);
    if log.log_end_offset() == base {
        return Ok(now.mono + delay.max(RETRY_BACKOFF));
    }

    // Estimate when the active segment got its first record. If this check is the first to see one, it has
    // arrived after the previous check.
    let since = match (copy.active_since, checked_at) {
        (Some((offset, since)), _) if offset == base => since,
        (_, Some(checked_at)) => checked_at,
        // Producers choose the timestamps, so only a new leader, which has nothing better, relies on them.
        (_, None) => {
            let age =
                millis(log.active_first_timestamp()?.map_or(0, |first| now.wall.0.saturating_sub(first.0)));
            Monotonic(now.mono.0.saturating_sub(age.min(delay).as_nanos().try_into().unwrap_or(u64::MAX)))
        }
    };
    copy.active_since = Some((base, since));

    if since + delay > now.mono {
        return Ok(since + delay);
    }
    log.roll(now.wall)?;
    Ok(now.mono + delay.max(Duration::from_millis(10)))
}
