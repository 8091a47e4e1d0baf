//! Group coordinators on the partitions of `__consumer_offsets`.

use std::sync::Arc;

use ottla_coordinator::group::{
    AppendToken, Effect, GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, Input, LoadedBatch,
    RebalanceEvent, RequestContext, RequestToken, confirmed_events,
};
use ottla_metadata::audit::{Author, Event};
use ottla_metadata::topic_name::CONSUMER_OFFSETS;
use ottla_protocol::budget::Tenant;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::Compression;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, ProducerId, TopicId};

use super::loader::ReplayError;
use super::producer_ids::ProducerIds;
use super::{
    Coordinator, CoordinatorEvent, CoordinatorRequestPart, CoordinatorRuntime, CoordinatorTable, batch,
};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::fan_out::SubResponse;

impl Coordinator for GroupCoordinator {
    const TOPIC: &'static str = CONSUMER_OFFSETS;
    const IS_ACTIVE_ONLY_WHEN_FLUSHED: bool = false;
    const IS_RELOADED_IN_EACH_EPOCH: bool = false;
    type Request = GroupRequest;
    type Response = GroupResponse;
    type Context = RequestContext;
    type Effect = Effect;

    fn table(runtime: &mut CoordinatorRuntime) -> (&mut CoordinatorTable<Self>, &mut ProducerIds) {
        (&mut runtime.groups, &mut runtime.producer_ids)
    }

    fn into_sub_response(response: GroupResponse) -> SubResponse {
        SubResponse::Group(response)
    }

    fn reject(request: &GroupRequest, error: ErrorCode, context: &RequestContext) -> GroupResponse {
        request.error_response(error, context.api_version)
    }

    fn hold(
        runtime: &mut CoordinatorRuntime,
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        part: CoordinatorRequestPart<Self>,
        now: Now,
    ) -> Option<CoordinatorRequestPart<Self>> {
        runtime.hold_unconfirmed(cx, replicas, part, now)
    }

    fn expected_events(&self, request: &GroupRequest, author: &Author, now: Now) -> Vec<Event> {
        self.expected_events(request, author, now.wall)
    }

    fn is_urgent(&self) -> bool {
        self.has_oversized_decision()
    }

    fn response_size(&self, request: &GroupRequest) -> usize {
        self.response_size(request)
    }

    fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.set_limits(batch_size_max, memory_size_max);
    }

    fn set_sender(&mut self, sender: Tenant) {
        self.set_sender(sender);
    }

    fn request(
        &mut self,
        token: RequestToken,
        context: RequestContext,
        request: GroupRequest,
        now: Now,
        _producer_ids: &mut ProducerIds,
    ) {
        self.handle(Input::Request { token, context, request }, now);
    }

    fn new(runtime: &CoordinatorRuntime, cx: &ShardContext, partition: &Partition) -> Self {
        let seed = runtime.seed ^ u64::from(partition.id().partition.cast_unsigned());
        let mut coordinator = Self::with_memory(
            GroupConfigs::new(&cx.config, partition.topic_config().rules.batch_bytes_max as usize),
            seed,
            CoordinatorRuntime::coordinator_memory(cx),
        );

        let image = Arc::clone(&cx.image);
        coordinator.handle(Input::Metadata { image, changes: None }, Now::default());
        coordinator.set_clock(cx.identity.clock.clone());
        coordinator
    }

    fn load(
        &mut self,
        offset: Offset,
        producer_id: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError> {
        Ok(self.load(offset, LoadedBatch { producer_id }, key, value)?)
    }

    fn load_marker(&mut self, producer_id: ProducerId, result: TransactionResult) {
        self.load_marker(producer_id, result);
    }

    fn loaded(&mut self, now: Now) {
        self.loaded(now);
    }

    fn unload(&mut self) {
        self.unload();
    }

    fn appended(&mut self, batch: AppendToken, result: Result<Offset, ErrorCode>, now: Now) {
        self.handle(Input::Appended { batch, result }, now);
    }

    fn committed(&mut self, end_offset: Offset, now: Now) {
        self.handle(Input::Committed { end_offset }, now);
    }

    fn topics_deleted(&mut self, topics: Vec<(String, TopicId)>, now: Now) {
        self.handle(Input::TopicsDeleted { topics }, now);
    }

    fn timer(&mut self, now: Now, _producer_ids: &mut ProducerIds) {
        self.handle(Input::Timer, now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.poll_effect()
    }

    fn poll_rebalance(&mut self) -> Option<(Arc<str>, Arc<RebalanceEvent>)> {
        self.poll_rebalance()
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
            Effect::Append { batch, timestamp, contents } => {
                let built = batch::build(timestamp, contents, CoordinatorRuntime::offsets_compression(cx));
                runtime.append_for::<Self>(cx, replicas, partition, batch, built, now);
            }
            Effect::ResolveRegexes(regexes) => runtime.resolve_regexes(cx, partition, regexes),
            Effect::ShareState(job) => {
                runtime.events.push_back(CoordinatorEvent::ShareStateJob { partition, job })
            }
            Effect::Respond { token, response } => {
                // Record the audit events of the changes that have succeeded.
                if let Some((tenant, expected)) = runtime.expected_events.remove(&token) {
                    for event in confirmed_events(expected, &response) {
                        cx.budgets.audit.record(event, &tenant, now.mono);
                    }
                }

                runtime.respond::<Self>(cx, token, response);
            }
        }
    }
}

impl CoordinatorRuntime {
    fn offsets_compression(cx: &ShardContext) -> Compression {
        let code = u8::try_from(cx.config.groups.offsets_topic_compression_codec);
        code.ok().and_then(|code| Compression::from_code(code).ok()).unwrap_or(Compression::None)
    }
}
