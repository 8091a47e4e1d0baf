//! The audit events of AlterShareGroupOffsets and DeleteShareGroupOffsets
//! (docs/design/security.md#audit-queue).
//!
//! The group coordinator does not know a share group's start offsets. So while the audit topic is on, such a
//! request first reads them from the share coordinators. If that fails, it continues without them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::group::{AUDITED_PARTITIONS_MAX, GroupRequest, GroupResponse, confirmed_events};
use ottla_coordinator::share_state::{Operation, SharePartitionKey, ShareStateRequest, ShareStateResponse};
use ottla_metadata::audit::{Action, Change, Event, Outcome, Resource, Value};
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use ottla_protocol::time::Now;
use ottla_protocol::types::{Offset, TopicId};

use super::{MergeState, finish_single, send_to_group};
use crate::audit_queue::author_of;
use crate::request::RequestOrigin;
use crate::shard::api::delayed::DelayedOperation;
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;
use crate::shard::purgatory::DelayedOperationId;

/// Maximum time for which a request waits for the previous start offsets.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A change of a share group's offsets that waits for the previous ones.
pub(crate) struct DelayedShareChange {
    origin: RequestOrigin,
    group: String,
    request: GroupRequest,
    /// The event that the request has if it succeeds. A previous offset is hidden until it is read.
    event: Event,
}

/// The requested start offset of each existing partition, or `None` to delete it.
type StartOffsets<'a> = BTreeMap<(&'a str, i32), Option<i64>>;

/// Handles an AlterShareGroupOffsets. Its audit event lists the existing partitions that get a start offset.
pub(super) fn alter(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: AlterShareGroupOffsetsRequest,
    now: Now,
) {
    let mut offsets = StartOffsets::new();
    for requested in &request.topics {
        let Some(topic) = apis.cx.image.topics.by_name(&requested.topic_name) else { continue };
        for partition in &requested.partitions {
            let index = partition.partition_index;
            if topic.partitions.contains_key(&index) && Offset(partition.start_offset) != Offset::UNKNOWN {
                offsets.insert((&requested.topic_name, index), Some(partition.start_offset));
            }
        }
    }

    let group = request.group_id.clone();
    let event = expected_event(apis.cx, &origin, Action::ShareOffsetsReset, &group, &offsets, now);
    let request = GroupRequest::AlterShareGroupOffsets(request);
    begin(apis, DelayedShareChange { origin, group, request, event }, now);
}

/// Handles a DeleteShareGroupOffsets. Its audit event lists all partitions of the named topics.
pub(super) fn delete(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    request: DeleteShareGroupOffsetsRequest,
    now: Now,
) {
    let mut offsets = StartOffsets::new();
    for requested in &request.topics {
        // One partition more than the maximum is enough to mark the event as truncated. A topic that the
        // request repeats is skipped, because it may have many partitions.
        let name = requested.topic_name.as_str();
        if offsets.len() > AUDITED_PARTITIONS_MAX || offsets.contains_key(&(name, 0)) {
            continue;
        }

        let Some(topic) = apis.cx.image.topics.by_name(name) else { continue };
        offsets.extend(topic.partitions.keys().map(|index| ((name, *index), None)));
    }

    let group = request.group_id.clone();
    let event = expected_event(apis.cx, &origin, Action::ShareOffsetsDelete, &group, &offsets, now);
    let request = GroupRequest::DeleteShareGroupOffsets(request);
    begin(apis, DelayedShareChange { origin, group, request, event }, now);
}

/// Returns the audit event that the request has if it succeeds, without the previous offsets.
fn expected_event(
    cx: &ShardContext,
    origin: &RequestOrigin,
    action: Action,
    group: &str,
    offsets: &StartOffsets<'_>,
    now: Now,
) -> Event {
    let mut event =
        Event::new(now.wall.0, author_of(&origin.context), action, Resource::Group(group.to_owned()));
    for (&(topic, index), offset) in offsets.iter().take(AUDITED_PARTITIONS_MAX) {
        let mut change = Change::of_partition(topic, index, Value::Hidden, Value::of_option(*offset));
        change.topic_id = cx.image.topics.by_name(topic).map(|topic| topic.id.0);
        event.changes.push(change);
    }

    // The event's size needs no limit, because the audit queue splits a large event.
    event.is_truncated = offsets.len() > AUDITED_PARTITIONS_MAX;
    event.bounded_to(usize::MAX)
}

/// Reads the previous start offsets if the audit event needs them, and otherwise sends the request at once.
fn begin(apis: &mut Apis<'_>, mut change: DelayedShareChange, now: Now) {
    // The changes of a mirror have no audit event.
    if apis.cx.is_mirror_service(&change.origin.context) {
        return send_to_group(apis, change.origin, &change.group, change.request, now);
    }

    // Without the topic of the share coordinators, no share group has a start offset yet. A read would wait
    // for the creation of that topic.
    if apis.cx.image.topics.by_name(SHARE_GROUP_STATE).is_none() {
        for partition in &mut change.event.changes {
            partition.before = Value::Absent;
        }
        return send(apis, change, now);
    }

    if !apis.cx.config.audit.is_enabled || change.event.changes.is_empty() {
        return send(apis, change, now);
    }

    let group: Arc<str> = change.group.as_str().into();
    let read = |partition: &Change| {
        let topic_id = TopicId(partition.topic_id?);
        let key =
            SharePartitionKey { group: Arc::clone(&group), topic_id, partition: partition.partition()?.1 };
        Some(ShareStateRequest { key, operation: Operation::ReadSummary })
    };
    let reads = change.event.changes.iter().filter_map(read).collect();

    let connection = Some(change.origin.request.connection);
    let delayed = DelayedOperation::ShareChange(Box::new(change));
    let waiter = apis.state.purgatory.park(delayed, now.mono + READ_TIMEOUT, connection);
    apis.share.read_summaries(apis.cx, waiter, reads);
}

/// Handles the previous start offsets, and passes the request to its group coordinator.
pub(crate) fn on_summaries(
    apis: &mut Apis<'_>,
    waiter: DelayedOperationId,
    summaries: Vec<(ShareStateRequest, ShareStateResponse)>,
    now: Now,
) {
    let Some(DelayedOperation::ShareChange(mut change)) = apis.state.purgatory.take(waiter) else { return };

    let mut start_offsets = BTreeMap::new();
    for (request, response) in summaries {
        if let ShareStateResponse::Summary(summary) = response {
            start_offsets.insert((request.key.topic_id.0, request.key.partition), summary.start_offset);
        }
    }

    for partition in &mut change.event.changes {
        let key = partition.topic_id.zip(partition.partition().map(|(_, index)| index));
        partition.before = match key.and_then(|key| start_offsets.get(&key)) {
            None => Value::Hidden,
            Some(&Offset::UNKNOWN) => Value::Absent,
            Some(offset) => Value::of(offset),
        };
    }
    send(apis, *change, now);
}

/// Passes the request to its group coordinator, with the previous start offsets that are known by now.
pub(crate) fn send(apis: &mut Apis<'_>, change: DelayedShareChange, now: Now) {
    let DelayedShareChange { origin, group, request, event } = change;
    let partition = apis.cx.group_partition(&group);
    let was_coordinator = apis.cx.is_group_coordinator(&group);
    let kind = MergeState::ShareChange { expected: Box::new(event), was_coordinator };
    coordinators::send_to_groups(apis, origin, kind, vec![(partition, request)], now);
}

/// Records the part of the `expected` event that the coordinator's response confirms, and sends the response.
pub(super) fn finish(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    expected: Event,
    was_coordinator: bool,
    parts: Vec<GroupResponse>,
    now: Now,
) {
    if let Some(response) = parts.first() {
        for event in confirmed_events(vec![expected], response) {
            // A failure is recorded only if this broker was the coordinator. `NOT_COORDINATOR` is also the
            // error for a request to the wrong broker, which has no effect.
            if was_coordinator || event.outcome == Outcome::Success {
                cx.record_change(&origin.context, event, now);
            }
        }
    }
    finish_single(cx, origin, parts);
}
