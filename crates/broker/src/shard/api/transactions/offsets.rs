//! TxnOffsetCommit: offsets that take effect when the producer's transaction commits.
//!
//! Like a batch of records, they are written only after the partition of `__consumer_offsets` is known to be
//! part of the transaction. Source: Kafka `KafkaApis.handleTxnOffsetCommitRequest`,
//! `GroupCoordinatorService`.

use bytes::Bytes;
use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::record::batch::NO_SEQUENCE;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{PartitionId, ProducerEpoch, ProducerId, TopicId};

use crate::request::RequestOrigin;
use crate::shard::api::groups::MergeState;
use crate::shard::api::verification::{self, Operation, PendingWrite, Target, VerificationResult, Work};
use crate::shard::api::{Apis, coordinators};
use crate::shard::context::ShardContext;
use crate::shard::rpc::fan_out::SubRequest;

/// First version that names topics by id.
pub(crate) const TOPIC_IDS_FROM: i16 = 6;

/// Partitions of a TxnOffsetCommit that do not exist, with their error.
pub(crate) type RejectedTxnCommits = Vec<TxnOffsetCommitResponseTopic>;

/// A commit that waits to be verified.
pub(crate) struct UnverifiedCommit {
    pub origin: RequestOrigin,
    /// The time of its arrival on this shard, which limits its wait behind the producer's earlier writes.
    pub received_at: Monotonic,
    request: TxnOffsetCommitRequest,
    rejected: RejectedTxnCommits,
}

/// Handles a TxnOffsetCommit on the shard of its group: removes the partitions that do not exist, and starts
/// the verification. `body` is the encoded `request`.
pub(super) fn commit(
    apis: &mut Apis<'_>,
    origin: RequestOrigin,
    body: &[u8],
    mut request: TxnOffsetCommitRequest,
    now: Now,
) {
    let id = offsets_partition(apis.cx, &request.group_id);

    // Only the partition's shard has the state that shows whether the transaction is open there.
    if let Some(owner) = id.map(|id| apis.cx.owner(id)).filter(|owner| *owner != apis.cx.id) {
        let request = SubRequest::Api { context: origin.context, body: Bytes::copy_from_slice(body) };
        return apis.cx.rpc.send_sub_request(owner, origin.request, request);
    }

    // Unknown partitions get their error here, and only the others go to the coordinator.
    let by_id = origin.context.api_version >= TOPIC_IDS_FROM;
    let mut rejected = RejectedTxnCommits::new();
    let mut known = Vec::new();
    for mut topic in std::mem::take(&mut request.topics) {
        let topics = &apis.cx.image.topics;
        let found = if by_id { topics.by_id(TopicId(topic.topic_id)) } else { topics.by_name(&topic.name) };
        let error = match found {
            None if by_id => ErrorCode::UNKNOWN_TOPIC_ID,
            _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        };
        if let Some(found) = found {
            topic.name = found.name.to_string();
        }

        let exists = |index: i32| found.is_some_and(|found| found.partition(index).is_some());
        let missing = reject_missing(&topic, error, |index| !exists(index));
        if !missing.partitions.is_empty() {
            rejected.push(missing);
        }
        topic.partitions.retain(|partition| exists(partition.partition_index));
        if !topic.partitions.is_empty() {
            known.push(topic);
        }
    }

    if known.is_empty() {
        let response = TxnOffsetCommitResponse { topics: rejected, ..TxnOffsetCommitResponse::default() };
        return apis.cx.respond_with(&origin, &response);
    }

    request.topics = known;
    let is_led = id.and_then(|id| apis.replicas.partition(id)).is_some_and(|partition| partition.is_leader());
    let pending = UnverifiedCommit { origin, received_at: now.mono, request, rejected };
    if let Some(id) = id
        && is_led
        && !pending.request.group_id.is_empty()
    {
        verify(apis, pending, id, now);
    } else {
        // No verification is needed, because the group coordinator rejects the request.
        send_to_coordinator(apis, pending, now);
    }
}

fn reject_missing(
    topic: &TxnOffsetCommitRequestTopic,
    error: ErrorCode,
    is_missing: impl Fn(i32) -> bool,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().filter(|partition| is_missing(partition.partition_index));
    let partitions = partitions.map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.into(),
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}

/// Returns the group's partition of `__consumer_offsets`.
fn offsets_partition(cx: &ShardContext, group_id: &str) -> Option<PartitionId> {
    let topic_id = cx.image.topics.by_name(CONSUMER_OFFSETS)?.id;
    let partition = cx.group_partition(group_id).ok()?;
    Some(PartitionId { topic_id, partition })
}

/// Queues a commit until `id`, its partition of `__consumer_offsets`, is known to be part of its transaction.
fn verify(apis: &mut Apis<'_>, pending: UnverifiedCommit, id: PartitionId, now: Now) {
    let request = &pending.request;
    let write = PendingWrite {
        transactional_id: request.transactional_id.clone(),
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        operation: Operation::of_txn_offset_commit(pending.origin.context.api_version),
        targets: vec![Target { id, sequence: NO_SEQUENCE }],
        work: Work::Commit(pending),
    };
    verification::enqueue(apis, write, now);
}

/// Continues a commit with the result of verifying the group's partition.
pub(crate) fn verified(
    apis: &mut Apis<'_>,
    pending: UnverifiedCommit,
    target: &Target,
    verification_result: VerificationResult,
    now: Now,
) {
    // Pending markers must be appended first, because they invalidate the guard.
    apis.coordinators.run_groups(apis.cx, apis.replicas, now);

    let producer_id = ProducerId(pending.request.producer_id);
    let partition = apis.replicas.partition(target.id);
    let error = match verification_result {
        VerificationResult::Rejected(error) => Some(error),
        VerificationResult::Verified(guard)
            if !partition.is_some_and(|partition| partition.verifications().holds(producer_id, guard)) =>
        {
            Some(ErrorCode::INVALID_TXN_STATE)
        }
        VerificationResult::Verified(_) | VerificationResult::Open | VerificationResult::Unchecked => None,
    };

    match error {
        Some(error) => {
            let version = pending.origin.context.api_version;
            // Map the error like a failed append: Java clients up to 3.7 treat a network error as fatal.
            let request = GroupRequest::TxnOffsetCommit(pending.request);
            let response = request.append_error_response(error, version);
            finish(apis.cx, &pending.origin, pending.rejected, vec![response]);
        }
        None => {
            // The coordinator runs at once, so that the commit reaches the log while its guard is valid.
            send_to_coordinator(apis, pending, now);
            apis.coordinators.run_groups(apis.cx, apis.replicas, now);
        }
    }
}

fn send_to_coordinator(apis: &mut Apis<'_>, pending: UnverifiedCommit, now: Now) {
    let UnverifiedCommit { origin, request, rejected, .. } = pending;
    let partition = apis.cx.group_partition(&request.group_id);
    let requests = vec![(partition, GroupRequest::TxnOffsetCommit(request))];
    coordinators::send_to_groups(apis, origin, MergeState::TxnOffsetCommit(rejected), requests, now);
}

/// Merges the coordinator's response with the rejected partitions, and sends it.
pub(crate) fn finish(
    cx: &mut ShardContext,
    origin: &RequestOrigin,
    rejected: RejectedTxnCommits,
    parts: Vec<GroupResponse>,
) {
    let mut response = TxnOffsetCommitResponse::default();
    for part in parts {
        if let GroupResponse::TxnOffsetCommit(part) = part {
            response = part;
        }
    }

    let known = response.topics.iter().enumerate();
    let known = known.map(|(index, topic)| ((topic.name.clone(), topic.topic_id), index)).collect_map();
    for topic in rejected {
        match known.get(&(topic.name.clone(), topic.topic_id)) {
            Some(index) => response.topics[*index].partitions.extend(topic.partitions),
            None => response.topics.push(topic),
        }
    }

    cx.respond_with(origin, &response);
}
