//! Share coordinators on the partitions of `__share_group_state`.

use std::sync::Arc;

use ottla_coordinator::group::BatchContents;
use ottla_coordinator::share_state::{
    AppendToken, Effect, Input, RequestToken, ShareStateCoordinator, ShareStateRequest, ShareStateResponse,
};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::SHARE_GROUP_STATE;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::record::Compression;
use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::{Offset, PartitionId, ProducerId, TopicId};
use ottla_storage::proof::DeletedPrefix;

use super::loader::ReplayError;
use super::producer_ids::ProducerIds;
use super::{Coordinator, CoordinatorRuntime, CoordinatorTable, batch};
use crate::shard::context::ShardContext;
use crate::shard::replica::ReplicaManager;
use crate::shard::replica::partition::Partition;
use crate::shard::rpc::fan_out::SubResponse;

impl Coordinator for ShareStateCoordinator {
    const TOPIC: &'static str = SHARE_GROUP_STATE;
    // A share partition leader delivers records based on the state that it reads, so a power loss must not
    // revert it.
    const IS_ACTIVE_ONLY_WHEN_FLUSHED: bool = true;
    const IS_RELOADED_IN_EACH_EPOCH: bool = false;
    type Request = ShareStateRequest;
    type Response = ShareStateResponse;
    type Context = ();
    type Effect = Effect;

    fn table(runtime: &mut CoordinatorRuntime) -> (&mut CoordinatorTable<Self>, &mut ProducerIds) {
        (&mut runtime.share_states, &mut runtime.producer_ids)
    }

    fn into_sub_response(response: ShareStateResponse) -> SubResponse {
        SubResponse::ShareState(response)
    }

    fn reject(_request: &ShareStateRequest, error: ErrorCode, (): &()) -> ShareStateResponse {
        ShareStateResponse::Rejected(error, error.message().to_owned())
    }

    fn request(
        &mut self,
        token: RequestToken,
        (): (),
        request: ShareStateRequest,
        now: Now,
        _producer_ids: &mut ProducerIds,
    ) {
        self.handle(Input::Request { token, request }, now);
    }

    fn response_size(&self, request: &ShareStateRequest) -> usize {
        self.response_size(request)
    }

    fn set_limits(&mut self, batch_size_max: usize, memory_size_max: usize) {
        self.set_limits(batch_size_max, memory_size_max);
    }

    fn new(_runtime: &CoordinatorRuntime, cx: &ShardContext, partition: &Partition) -> Self {
        Self::with_limits(
            cx.config.share_coordinator,
            Arc::clone(&cx.image),
            partition.topic_config().rules.batch_bytes_max as usize,
            CoordinatorRuntime::coordinator_memory(cx),
        )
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

    /// There are no transactions in this log.
    fn load_marker(&mut self, _producer_id: ProducerId, _result: TransactionResult) {}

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
        let ids = topics.into_iter().map(|(_, id)| id).collect();
        self.handle(Input::TopicsDeleted(ids), now);
    }

    fn timer(&mut self, now: Now, _producer_ids: &mut ProducerIds) {
        self.handle(Input::Timer, now);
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
                let compression = compression(&cx.config);
                let built = batch::build(timestamp, BatchContents::Records(records), compression);
                runtime.append_for::<Self>(cx, replicas, partition, batch, built, now);
            }
            Effect::DeleteRecords { before } => {
                CoordinatorRuntime::delete_share_states(cx, replicas, partition, before, now)
            }
            Effect::Respond { token, response } => runtime.respond::<Self>(cx, token, response),
        }
    }
}

fn compression(config: &BrokerConfig) -> Compression {
    let code = u8::try_from(config.share_coordinator.topic_compression_codec);
    code.ok().and_then(|code| Compression::from_code(code).ok()).unwrap_or(Compression::None)
}

impl CoordinatorRuntime {
    /// Passes a new metadata image to the share coordinators, which reject requests for unknown topics.
    pub(super) fn update_share_state_metadata(&mut self, image: &Arc<MetadataImage>, now: Now) {
        for coordinator in self.share_states.coordinators() {
            coordinator.handle(Input::Metadata(Arc::clone(image)), now);
        }
    }

    /// Deletes the obsolete records before `before` in a share coordinator's log.
    fn delete_share_states(
        cx: &mut ShardContext,
        replicas: &mut ReplicaManager,
        id: PartitionId,
        before: Offset,
        now: Now,
    ) {
        let Some(partition) = replicas.partition_mut(id) else { return };
        let high_watermark = partition.high_watermark();
        if let Some(deleted) =
            DeletedPrefix::by_order(partition.role(), before.min(high_watermark), high_watermark)
            && let Ok(log) = partition.get_or_open_log(cx, now)
        {
            log.delete_prefix_lazily(deleted);
        }
    }
}
