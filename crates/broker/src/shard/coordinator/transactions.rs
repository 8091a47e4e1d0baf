//! Transaction coordinators on the partitions of `__transaction_state`.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinator::transaction::{
    AbortCause, AbortedTransaction, AppendToken, Effect, Input, MarkerOutcome, MarkerToken, Markers,
    RequestToken, TransactionCoordinator, TransactionRequest, TransactionResponse,
};
use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_metadata::topic_name::TRANSACTION_STATE;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::messages::write_txn_markers_response::WriteTxnMarkersResponse;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{BrokerId, Offset, PartitionId, ProducerId, TopicId, TopicPartition};

use super::loader::ReplayError;
use super::producer_ids::ProducerIds;
use super::{Coordinator, CoordinatorRuntime, CoordinatorTable, batch};
use crate::peer::{PeerBody, PeerChannel};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::fan_out::SubResponse;
use crate::shard::rpc::outbound::{MarkerPart, OutboundRequestKind};

impl Coordinator for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTION_STATE;
    // Markers must not be written for a commit or abort that a power loss could revert.
    const IS_ACTIVE_ONLY_WHEN_FLUSHED: bool = true;
    // Markers carry the epoch.
    const IS_RELOADED_IN_EACH_EPOCH: bool = true;
    type Request = TransactionRequest;
    type Response = TransactionResponse;
    /// Version of the request.
    type Context = i16;
    type Effect = Effect;

    fn table(runtime: &mut CoordinatorRuntime) -> (&mut CoordinatorTable<Self>, &mut ProducerIds) {
        (&mut runtime.transactions, &mut runtime.producer_ids)
    }

    fn into_sub_response(response: TransactionResponse) -> SubResponse {
        SubResponse::Transaction(response)
    }

    fn reject(request: &TransactionRequest, error: ErrorCode, api_version: &i16) -> TransactionResponse {
        request.error_response(error, *api_version)
    }

    fn set_sender(&mut self, sender: Tenant) {
        self.set_sender(sender);
    }

    fn request(
        &mut self,
        token: RequestToken,
        api_version: i16,
        request: TransactionRequest,
        now: Now,
        producer_ids: &mut ProducerIds,
    ) {
        self.handle(Input::Request { token, api_version, request }, now, producer_ids);
    }

    fn is_urgent(&self) -> bool {
        self.has_oversized_decision()
    }

    fn response_size(&self, request: &TransactionRequest) -> usize {
        self.response_size(request)
    }

    fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.set_limits(batch_size_max, memory_size_max);
    }

    fn new(_runtime: &CoordinatorRuntime, cx: &ShardContext, partition: &Partition) -> Self {
        let mut coordinator = Self::with_limits(
            cx.config.transactions,
            cx.image.features.level(TRANSACTION_VERSION),
            partition.leader_epoch(),
            partition.topic_config().rules.batch_bytes_max as usize,
            CoordinatorRuntime::coordinator_memory(cx),
        );
        coordinator.set_clock(cx.identity.clock.clone());
        coordinator
    }

    fn load(
        &mut self,
        offset: Offset,
        _producer_id: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError> {
        Ok(self.load(offset, key, value)?)
    }

    /// The transaction log itself has no transactions.
    fn load_marker(&mut self, _producer_id: ProducerId, _result: TransactionResult) {}

    fn loaded(&mut self, now: Now) {
        self.loaded(now);
    }

    fn unload(&mut self) {
        self.unload();
    }

    fn appended(&mut self, batch: AppendToken, result: Result<Offset, ErrorCode>, now: Now) {
        self.handle(Input::Appended { batch, result }, now, &mut ProducerIds::default());
    }

    fn committed(&mut self, end_offset: Offset, now: Now) {
        self.handle(Input::Committed { end_offset }, now, &mut ProducerIds::default());
    }

    /// Does nothing: a deleted partition is detected when its marker is written.
    fn topics_deleted(&mut self, _topics: Vec<(String, TopicId)>, _now: Now) {}

    fn timer(&mut self, now: Now, producer_ids: &mut ProducerIds) {
        self.handle(Input::Timer, now, producer_ids);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.poll_effect()
    }

    fn poll_deadline(&self) -> Monotonic {
        self.poll_deadline()
    }

    fn perform(
        runtime: &mut CoordinatorRuntime,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        partition: PartitionId,
        effect: Effect,
        now: Now,
    ) {
        match effect {
            Effect::Append { batch, timestamp, records } => {
                let built = batch::build_transactions(timestamp, &records);
                runtime.append_for::<Self>(cx, replicas, partition, batch, built, now);
            }
            Effect::Respond { token, response } => runtime.respond::<Self>(cx, token, response),
            Effect::WriteMarkers { token, markers } => {
                runtime.write_markers(cx, partition, token, &markers, now)
            }
            Effect::LogAbort(aborted) => runtime.log_abort(&aborted, now),
        }
    }
}

impl CoordinatorRuntime {
    fn log_abort(&mut self, aborted: &AbortedTransaction, now: Now) {
        let TopicPartition { topic, partition } = &aborted.first_partition;
        macro_rules! log {
            ($level:ident, $($rest:tt)*) => {
                tracing::$level!(
                    transactional_id = &*aborted.transactional_id,
                    producer_id = aborted.producer_id.0,
                    duration_ms = aborted.duration_ms,
                    partition_count = aborted.partition_count,
                    first_partition = format!("{topic}-{partition}"),
                    $($rest)*
                )
            };
        }
        match aborted.cause {
            AbortCause::TimedOut => {
                log!(warn, timeout_ms = aborted.timeout_ms, "transaction aborted: it timed out")
            }
            AbortCause::Fenced => {
                log!(warn, "transaction aborted: a new producer has fenced the previous one")
            }
            AbortCause::TopicRestored => {
                log!(warn, "transaction aborted: one of its topics was restored from the trash")
            }
            // An application may abort as often as it commits.
            AbortCause::Requested => {
                if let Some(suppressed) = self.abort_log.allow(now.mono) {
                    log!(info, suppressed, "transaction aborted by its producer");
                }
            }
        }
    }

    /// Passes the cluster's current `transaction.version` to the transaction coordinators.
    pub(super) fn update_transaction_version(&mut self, cx: &ShardContext, now: Now) {
        let level = cx.image.features.level(TRANSACTION_VERSION);
        for coordinator in self.transactions.coordinators() {
            coordinator.handle(Input::TransactionVersion(level), now, &mut self.producer_ids);
        }
    }

    /// Tells the transaction coordinators that `topic` has come back from the trash.
    pub(super) fn on_topic_restored(&mut self, topic: &Arc<str>, now: Now) {
        for coordinator in self.transactions.coordinators() {
            coordinator.handle(Input::TopicRestored(Arc::clone(topic)), now, &mut self.producer_ids);
        }
    }

    /// Sends WriteTxnMarkers to the leader of each partition, as an internal request if that is this broker.
    /// A partition without a leader is not deleted (KAFKA-20734): its marker is retried later.
    fn write_markers(
        &mut self,
        cx: &mut ShardContext,
        coordinator: PartitionId,
        token: MarkerToken,
        markers: &Markers,
        now: Now,
    ) {
        // Group the partitions by their leaders. Those that have none get their outcome at once.
        let mut outcomes = Vec::new();
        let mut by_leader = BTreeMap::<BrokerId, Vec<TopicPartition>>::new();
        for partition in &markers.partitions {
            let topic = cx.image.topics.by_name(&partition.topic);
            match topic.and_then(|topic| topic.partition(partition.partition)) {
                None => outcomes.push((partition.clone(), MarkerOutcome::UnknownPartition)),
                Some(registration) if !registration.has_leader() => {
                    outcomes.push((partition.clone(), MarkerOutcome::NoResponse));
                }
                Some(registration) => {
                    by_leader.entry(registration.leader).or_default().push(partition.clone());
                }
            }
        }
        if !outcomes.is_empty() {
            self.report_marker_outcomes(coordinator, token, outcomes, now);
        }

        for (leader, partitions) in by_leader {
            let request = markers_request(markers, &partitions);
            let part = MarkerPart { coordinator, token, partitions };
            if leader == cx.identity.node_id {
                cx.rpc.send_internal(&request, OutboundRequestKind::WriteMarkers(part));
            } else {
                let purpose = OutboundRequestKind::WriteMarkers(part);
                cx.send_to_broker(leader, PeerChannel::Markers, PeerBody::new(request), purpose);
            }
        }
    }

    /// Handles a leader's WriteTxnMarkers response. Without a response, no marker counts as written.
    pub(crate) fn on_markers_response(
        &mut self,
        part: MarkerPart,
        response: Option<&WriteTxnMarkersResponse>,
        now: Now,
    ) {
        let mut errors = BTreeMap::new();
        for topic in response.iter().flat_map(|response| &response.markers).flat_map(|marker| &marker.topics)
        {
            let partitions = topic.partitions.iter();
            errors.extend(
                partitions.map(|partition| ((&*topic.name, partition.partition_index), partition.error_code)),
            );
        }

        // A partition that the response omits counts as unanswered.
        let outcome = |partition: TopicPartition| {
            let error = errors.get(&(&*partition.topic, partition.partition));
            let outcome =
                error.map_or(MarkerOutcome::NoResponse, |error| MarkerOutcome::Response((*error).into()));
            (partition, outcome)
        };
        let outcomes = part.partitions.into_iter().map(outcome).collect();
        self.report_marker_outcomes(part.coordinator, part.token, outcomes, now);
    }

    /// Passes the outcomes of marker writes to the coordinator that requested them.
    fn report_marker_outcomes(
        &mut self,
        partition: PartitionId,
        markers: MarkerToken,
        outcomes: Vec<(TopicPartition, MarkerOutcome)>,
        now: Now,
    ) {
        if let Some(coordinator) = self.transactions.coordinator_of(partition) {
            coordinator.handle(Input::MarkersWritten { markers, outcomes }, now, &mut self.producer_ids);
        }
    }
}

fn markers_request(markers: &Markers, partitions: &[TopicPartition]) -> WriteTxnMarkersRequest {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let topics = topics
        .into_iter()
        .map(|(name, partition_indexes)| WritableTxnMarkerTopic { name: name.to_owned(), partition_indexes });

    let marker = WritableTxnMarker {
        producer_id: markers.producer_id.0,
        producer_epoch: markers.producer_epoch.0,
        transaction_result: markers.result == TransactionResult::Commit,
        topics: topics.collect(),
        coordinator_epoch: markers.coordinator_epoch.0,
        transaction_version: i8::try_from(markers.transaction_version).unwrap_or(i8::MAX),
    };
    WriteTxnMarkersRequest { markers: vec![marker] }
}
