//! The writer of dead letters: produces the ARCHIVING records of this shard's share partitions to their
//! groups' dead-letter topics.
//!
//! ```text
//!   ARCHIVING ─► queued ─► read and copy the records, in a job ──────► Produce, acks=all ─► ARCHIVED
//!                  ▲                                                        │ any error
//!                  └────────────────────── backoff ◄────────────────────────┘
//! ```
//! Kafka archives the records after five failed attempts, or at once if the topic is misconfigured. Ottla
//! retries until the write succeeds or the group has no dead-letter topic any more
//! (docs/design/groups.md#dead-letters).
//! Source: KIP-1191; Kafka `ShareGroupDLQStateManager`.

mod user;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::share_partition::DeadLetterRange;
use ottla_metadata::config::DEAD_LETTER_TOPIC;
use ottla_metadata::image::ConfigResource;
use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::messages::produce_response::ProduceResponse;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset, PartitionId};
use ottla_storage::log::{CachedRead, ReadError, ReadRequest, Region};

use self::user::DeadLetterUser;
use super::{Delayed, SharePartitionManager, partitions};
use crate::config::source::EffectiveTopicConfig;
use crate::peer::{PeerBody, PeerChannel};
use crate::quota::wait::QuotaWait;
use crate::shard::context::ShardContext;
use crate::shard::job::Job;
use crate::shard::job::dead_letters::{
    CopyRecords, DeadLetterBatch, DeadLetterBuilder, DeadLetterSource, SourceRead,
};
use crate::shard::job::load::LoadRead;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::remote::RemoteAccess;
use crate::shard::rpc::ShardEffect;
use crate::shard::rpc::outbound::OutboundRequestKind;
use crate::shard::rpc::share::SharePartitionId;

/// The topic config that allows a topic's use as a dead-letter topic.
const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// Maximum number of writes in flight per shard, which bounds their memory. A share partition has at most
/// one.
const WRITES_MAX: usize = 16;
/// Maximum number of bytes read from the source log for one write, unless a single batch is larger.
const READ_BYTES_MAX: u32 = 1 << 20;
/// Time that the leader of the dead-letter topic waits for its followers.
const PRODUCE_TIMEOUT_MS: i32 = 10_000;
/// Time until the first retry; it doubles with each, up to a limit.
const BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Number of consecutive failures from which they are logged. Earlier ones are normal during a leader change
/// or the creation of the topic.
const FAILURES_LOGGED_FROM: u32 = 5;
/// Number of failed reads after which dead letters without copies are also written without their timestamps.
const READ_ATTEMPTS_MAX: u32 = 5;
/// Minimum time between two warnings of one kind about one group, from one shard.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The dead-letter writes of one shard.
#[derive(Default)]
pub(super) struct DeadLetterWriter {
    /// The share partitions that wait for their turn.
    queue: VecDeque<(SharePartitionId, Failures)>,
    /// The writes whose job or Produce request is in flight, by their number.
    in_flight: BTreeMap<u64, DeadLetterWrite>,
    next_number: u64,
    failure_warnings: WarningTimes,
    copy_warnings: WarningTimes,
    denial_warnings: WarningTimes,
}

/// The consecutive failures of a share partition's writes.
#[derive(Clone, Copy, Default)]
pub(super) struct Failures {
    /// Number of failed attempts, which determines the backoff.
    count: u32,
    /// Number of reads of the source records that have begun since one has succeeded.
    read_count: u32,
    /// Set if the topic has rejected a batch for its size, which its codec can increase.
    was_too_large: bool,
    /// The wait for the user's quota, which the user's other share partitions use too.
    quota_wait: QuotaWait,
}

/// The time of the next warning, for each group that was reported within [`WARNING_INTERVAL`].
#[derive(Default)]
struct WarningTimes(BTreeMap<Arc<str>, Monotonic>);

impl WarningTimes {
    /// Returns `true` if a warning about `group` may be logged now, and then sets the time of the next.
    fn is_due(&mut self, group: &Arc<str>, now: Now) -> bool {
        let is_due = self.0.get(group).is_none_or(|next| *next <= now.mono);
        if is_due {
            self.0.retain(|_, next| *next > now.mono);
            self.0.insert(Arc::clone(group), now.mono + WARNING_INTERVAL);
        }
        is_due
    }
}

/// One attempt to write a batch of a share partition's dead letters.
struct DeadLetterWrite {
    key: SharePartitionId,
    failures: Failures,
    user: DeadLetterUser,
    destination: Destination,
    /// The source records of the batch, once it is built.
    ranges: Vec<DeadLetterRange>,
}

/// The partition of a dead-letter topic that receives the records of one source partition.
struct Destination {
    topic: String,
    partition: PartitionId,
    leader: BrokerId,
    /// The largest batch that it accepts, in bytes.
    size_max: usize,
    is_compacted: bool,
    /// `false` if it would reject a record with compression that it accepts without.
    takes_codec: bool,
}

impl DeadLetterWriter {
    /// Queues a share partition that has dead letters to write.
    pub fn enqueue(&mut self, key: SharePartitionId, failures: Failures) {
        self.queue.push_back((key, failures));
    }

    /// Returns `true` if [`start_writes`] has work.
    pub fn is_ready(&self) -> bool {
        !self.queue.is_empty() && self.in_flight.len() < WRITES_MAX
    }

    /// Returns `true` if a write of this share partition is in flight.
    pub fn is_writing(&self, key: &SharePartitionId) -> bool {
        self.in_flight.values().any(|write| write.key == *key)
    }
}

/// Starts the writes of queued share partitions, up to the limit.
pub(super) fn start_writes(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    now: Now,
) {
    while share.dead_letters.is_ready()
        && let Some((key, mut failures)) = share.dead_letters.queue.pop_front()
    {
        if !cx.is_stopping
            && let Err(reason) = start_write(share, cx, replicas, &key, &mut failures, now)
        {
            retry(share, cx, key, failures, &reason, now);
        }
    }
}

/// Starts one attempt to write a share partition's next dead letters. Does nothing if the share partition is
/// gone, or has none.
///
/// Errors: the reason why the dead letters cannot be written now, for the operator.
fn start_write(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    replicas: &mut ReplicaManager,
    key: &SharePartitionId,
    failures: &mut Failures,
    now: Now,
) -> Result<(), String> {
    let Some(active) = share.share_partitions.active(key) else { return Ok(()) };
    let mut pending: VecDeque<DeadLetterRange> = active.dead_letters().collect();
    let (Some(partition), Some(first)) = (replicas.partition_mut(key.id), pending.front()) else {
        return Ok(());
    };
    let first = first.first;

    // Without a dead-letter topic, the records would hold up the group forever, so they are dropped.
    let Some(topic) = cx.dead_letter_topic(&key.group) else {
        tracing::warn!(
            group = &*key.group,
            topic = &**partition.topic(),
            partition = key.id.partition,
            first_offset = first.0,
            "records are archived without dead letters: the group has no dead-letter topic any more"
        );
        let count = pending.iter().map(|range| range.last.0.abs_diff(range.first.0) + 1).sum();
        partitions::count_dropped(share, cx, key, count);
        partitions::archive_dead_letters(share, cx, key, pending.make_contiguous());
        return Ok(());
    };

    check_link_scope(cx, &key.group, partition.topic())?;

    // The write has the rights and the quota of the user who has named the dead-letter topic.
    let user = DeadLetterUser::of(cx, &key.group)?;
    let may_copy = user.may_copy(cx, partition.topic(), &topic)?;
    let wants_copy = cx.copies_dead_letters(&key.group);
    if wants_copy && !may_copy && share.dead_letters.denial_warnings.is_due(&key.group, now) {
        tracing::warn!(
            group = &*key.group,
            topic = &**partition.topic(),
            "dead letters have no copies: the user who has named the dead-letter topic may not read the records"
        );
    }

    // The size is not known yet. This check only saves the read of a batch that could not be sent.
    user.charge(cx, 0, &mut failures.quota_wait, now.mono)?;

    let destination = find_destination(cx, &user, topic, key.id.partition)?;
    let source = DeadLetterSource {
        group: Arc::clone(&key.group),
        topic: partition.topic().to_string(),
        topic_id: key.id.topic_id.to_string(),
        partition: key.id.partition,
        has_copies: wants_copy,
        keeps_codec: destination.takes_codec,
        timestamp: cx.identity.clock.for_timestamps(now).wall,
        size_max: if failures.was_too_large { destination.size_max / 2 } else { destination.size_max },
    };

    let mut builder = DeadLetterBuilder::new(source, pending);
    let mut read = None;
    let decompressed_max = partition.topic_config().rules.decompressed_bytes_max;
    let tenant = Tenant::Topic(Arc::clone(partition.topic()));

    // Read the source records, for their copies or timestamps. A copy is worth waiting for. But a group that
    // wants no copies must not stop while its records are unreadable, so after some attempts its dead
    // letters are written without them.
    if may_copy && (wants_copy || failures.read_count < READ_ATTEMPTS_MAX) {
        failures.read_count = failures.read_count.saturating_add(1);
        let log = partition.get_or_open_log(cx, now).map_err(|error| error.message().to_owned())?;

        // The records are committed, but the high watermark of a new leader may still be below them.
        let upper_bound = log.log_end_offset();
        let request =
            ReadRequest { offset: first, upper_bound, max_bytes: READ_BYTES_MAX, min_one_batch: true };
        match log.read_cached(&request) {
            Ok(CachedRead::Cold(cold)) => read = Some(SourceRead::Local(LoadRead::Index(cold))),
            Ok(CachedRead::Region(Region { file, position, size, .. })) => {
                read = Some(SourceRead::Local(LoadRead::Records { file, position, size }));
            }
            Err(ReadError::OffsetOutOfRange { .. }) if log.is_remote(first) => {
                match partition.prepare_remote_read(cx, &Tenant::Cluster, request, false, now) {
                    Ok(RemoteAccess::Read(remote)) => read = Some(SourceRead::Remote(remote)),
                    _ => return Err("the records cannot be read from remote storage now".to_owned()),
                }
            }
            // Retention or compaction has removed the records.
            Ok(CachedRead::Empty) | Err(ReadError::OffsetOutOfRange { .. }) => {
                builder.append_empty(log.log_start_offset().max(first.next()));
            }
            Err(ReadError::Storage(error)) => return Err(error.to_string()),
        }
    } else {
        builder.append_empty(Offset(i64::MAX));
    }

    // A job builds the batch if it needs records. Otherwise the batch is already complete.
    let writer = &mut share.dead_letters;
    let number = writer.next_number;
    writer.next_number += 1;
    writer.in_flight.insert(
        number,
        DeadLetterWrite { key: key.clone(), failures: *failures, user, destination, ranges: Vec::new() },
    );
    match read {
        Some(read) => {
            let reader = cx.budgets.record_reader(&tenant, decompressed_max);
            let copy = Box::new(CopyRecords { builder, read, reader });
            cx.rpc.push(ShardEffect::Run(Job::CopyDeadLetters { number, copy }));
        }
        None => on_batch(share, cx, number, Ok(Some(builder.build())), now),
    }
    Ok(())
}

/// Checks that the link of `group` applies to the records of `source`. The source cluster of a mirror must
/// not choose where those of other topics go (docs/design/copies.md#mirrored-queues). Errors: the reason,
/// with its remedy.
fn check_link_scope(cx: &ShardContext, group: &str, source: &str) -> Result<(), String> {
    let configs = &cx.image.configs;
    match configs.link_scope(&ConfigResource::group(group)) {
        Some(mirror) if !configs.is_in_link_scope(mirror, source) => Err(format!(
            "the source of the mirror {mirror} has chosen it, which does not apply to the topic {source}: set \
             {DEAD_LETTER_TOPIC} in this cluster, to the same topic or to another"
        )),
        _ => Ok(()),
    }
}

/// Returns the destination for a source partition, and requests the creation of a missing topic if that is
/// enabled. Errors: the reason why there is none, with its remedy.
fn find_destination(
    cx: &mut ShardContext,
    user: &DeadLetterUser,
    name: String,
    source_partition: i32,
) -> Result<Destination, String> {
    let prefix = &cx.config.dead_letters.topic_prefix;
    if !name.starts_with(prefix) {
        return Err(format!(
            "its name must start with `{prefix}` (errors.deadletterqueue.topic.name.prefix)"
        ));
    }

    let Some(topic) = cx.image.topics.by_name(&name) else { return Err(create_topic(cx, user, name)) };
    let config = EffectiveTopicConfig::of_topic(&name, &cx.image, &cx.config).topic;
    if !config.mirror_name.is_empty() {
        return Err(format!("it is a read-only copy until `ottla mirror promote {}`", config.mirror_name));
    }
    if !config.errors_deadletterqueue_group_enable {
        return Err(format!("set {TOPIC_ENABLE}=true on the topic"));
    }
    cx.budgets.service_hold.check_append(&config).map_err(|reason| reason.to_string())?;

    // All dead letters of a source partition go to the same partition.
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
    let partition = PartitionId { topic_id: topic.id, partition: source_partition % count };
    let leader = cx.image.topics.partition(partition).filter(|partition| partition.has_leader());
    let leader = leader.ok_or_else(|| format!("its partition {} has no leader", partition.partition))?.leader;
    let size_max = usize::try_from(config.max_message_bytes.min(config.segment_bytes)).unwrap_or(0);
    let is_compacted = config.cleanup_policy.compact;
    let takes_codec = config.max_decompressed_message_bytes >= config.max_message_bytes;
    Ok(Destination { topic: name, partition, leader, size_max, is_compacted, takes_codec })
}

/// Requests the creation of a dead-letter topic if that is enabled. Returns the reason why it is missing.
fn create_topic(cx: &mut ShardContext, user: &DeadLetterUser, name: String) -> String {
    if let Err(reason) = cx.budgets.service_hold.check_creation() {
        return format!("the topic does not exist, and {reason}");
    }
    if !cx.config.dead_letters.creates_topics {
        return format!(
            "the topic does not exist: create it with {TOPIC_ENABLE}=true, or set \
             errors.deadletterqueue.auto.create.topics.enable=true"
        );
    }
    if let Some(failure) = cx.topic_creation.failure(&name) {
        return format!("the topic cannot be created: {failure}");
    }

    let configs = [(TOPIC_ENABLE, "true"), ("message.timestamp.type", "CreateTime")]
        .map(|(name, value)| CreatableTopicConfig { name: name.to_owned(), value: Some(value.to_owned()) });
    let topic = CreatableTopic {
        name,
        num_partitions: -1,
        replication_factor: -1,
        configs: configs.into(),
        ..CreatableTopic::default()
    };

    cx.create_topic(user.as_creator().as_ref(), topic, Some(BACKOFF_MAX * 2));
    "the topic is being created".to_owned()
}

/// Sends the batch of a write. `result` is `Ok(None)` if its job has read only an index.
pub(super) fn on_batch(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    number: u64,
    result: Result<Option<DeadLetterBatch>, String>,
    now: Now,
) {
    let writer = &mut share.dead_letters;
    let Some(mut write) = writer.in_flight.remove(&number) else { return };
    if cx.is_stopping {
        return;
    }

    let batch = match result {
        Ok(Some(batch)) if !batch.ranges.is_empty() => batch,
        Ok(Some(_)) => return retry(share, cx, write.key, write.failures, "the records cannot be read", now),
        Ok(None) => return writer.enqueue(write.key, write.failures),
        Err(error) => return retry(share, cx, write.key, write.failures, &error, now),
    };
    write.failures.read_count = 0;

    if let Err(reason) =
        write.user.charge(cx, batch.uncompressed_size, &mut write.failures.quota_wait, now.mono)
    {
        return retry(share, cx, write.key, write.failures, &reason, now);
    }
    write.failures.quota_wait.end();

    let Destination { topic, partition, leader, .. } = &write.destination;
    if batch.uncopied_count > 0 && writer.copy_warnings.is_due(&write.key.group, now) {
        tracing::warn!(
            group = &*write.key.group,
            dead_letter_topic = topic,
            "dead letters have only headers: their records exceed the topic's max.message.bytes, have too many \
             headers, or cannot be decoded"
        );
    }

    let data = PartitionProduceData { index: partition.partition, records: Some(batch.bytes.into()) };
    let data =
        TopicProduceData { name: topic.clone(), topic_id: partition.topic_id.0, partition_data: vec![data] };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: PRODUCE_TIMEOUT_MS,
        topic_data: vec![data],
    };

    let kind = OutboundRequestKind::DeadLetters(number);
    if *leader == cx.identity.node_id {
        cx.rpc.send_internal(&request, kind);
    } else {
        cx.send_to_broker(*leader, PeerChannel::DeadLetters, PeerBody::new(request), kind);
    }

    write.ranges = batch.ranges;
    writer.in_flight.insert(number, write);
}

/// Handles the response to a write; `None` if the request failed.
pub(super) fn on_response(
    share: &mut SharePartitionManager,
    cx: &mut ShardContext,
    number: u64,
    response: Option<&ProduceResponse>,
    now: Now,
) {
    let Some(mut write) = share.dead_letters.in_flight.remove(&number) else { return };

    let reason = match response.and_then(|response| response.responses.first()?.partition_responses.first()) {
        Some(result) if result.error_code == ErrorCode::NONE.0 => {
            return partitions::archive_dead_letters(share, cx, &write.key, &write.ranges);
        }
        Some(result)
            if result.error_code == ErrorCode::INVALID_RECORD.0 && write.destination.is_compacted =>
        {
            "a dead letter has no key, and the topic is compacted: set cleanup.policy=delete on it".to_owned()
        }
        Some(result) => {
            let error = ErrorCode(result.error_code);
            write.failures.was_too_large |=
                matches!(error, ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE);
            format!("{}: {}", error.name(), result.error_message.as_deref().unwrap_or(error.message()))
        }
        None => format!("no response from broker {}", write.destination.leader),
    };
    retry(share, cx, write.key, write.failures, &reason, now);
}

/// Schedules the next attempt after a failure.
fn retry(
    share: &mut SharePartitionManager,
    cx: &ShardContext,
    key: SharePartitionId,
    failures: Failures,
    reason: &str,
    now: Now,
) {
    let backoff = ExponentialBackoff::new(BACKOFF, BACKOFF_MAX).delay(failures.count);
    let failures = Failures { count: failures.count.saturating_add(1), ..failures };

    // Report only a failure that persists.
    if failures.count >= FAILURES_LOGGED_FROM
        && let Some(entry) = share.share_partitions.entry(&key)
    {
        entry.dead_letter_failure = Some(reason.to_owned());
    }
    if failures.count >= FAILURES_LOGGED_FROM && share.dead_letters.failure_warnings.is_due(&key.group, now) {
        tracing::warn!(
            group = &*key.group,
            dead_letter_topic = cx.dead_letter_topic(&key.group),
            topic = cx.image.topics.by_id(key.id.topic_id).map(|topic| &*topic.name),
            partition = key.id.partition,
            reason,
            "cannot write to the dead-letter topic; retrying, and the group's start offset waits"
        );
    }

    share.delayed.park(Delayed::DeadLetters(key, failures), now.mono + backoff, None);
}
