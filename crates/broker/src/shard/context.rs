//! The state that every component of a shard needs: identity, configuration, metadata image, budgets and
//! [`Rpc`].

use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use ottla_coordinator::partitioner::partition_for;
use ottla_coordinator::share_state::SharePartitionKey;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use ottla_protocol::budget::{Reservation, Tenant};
use ottla_protocol::clock::SharedClock;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Response;
use ottla_protocol::random::{Random, SecretRandom};
use ottla_protocol::time::Now;
use ottla_protocol::types::{BrokerId, PartitionId};
use ottla_storage::io::Disk;
use ottla_storage::origin::DirectoryOrigin;
use ottla_storage::remote::RemoteStorage;
use rustc_hash::FxBuildHasher;
use topic_creation::TopicCreation;

use crate::budget::BrokerBudgets;
use crate::config::source::ConfigResolver;
use crate::kraft_level::KRaftLevel;
use crate::message::Session;
use crate::metrics::failures::FailureTable;
use crate::metrics::{ShardMetrics, TopicMetrics};
use crate::peer::{PeerAddress, PeerBody, PeerChannel};
use crate::request::rejection_log::RejectionLog;
use crate::request::response::{self, ResponseSink};
use crate::request::{RequestContext, RequestId, RequestOrigin, ShardId};
use crate::schemas::SchemaValidator;
use crate::security::access::Access;
use crate::security::authorizer::Authorizer;
use crate::shard::rpc::Rpc;
use crate::shard::rpc::fan_out::{CoordinatorRequest, SubResponse};
use crate::shard::rpc::fetch::TopicKey;
use crate::shard::rpc::outbound::OutboundRequestKind;

mod audit;
mod lease;
mod pauses;
mod topic_creation;
mod traffic;

pub(crate) use lease::{Action, Followers};
pub(crate) use pauses::PauseDetector;

/// Responses of coordinators up to this size, in bytes, are never rejected for lack of memory.
const SMALL_RESPONSE_SIZE: usize = 16 << 10;

/// The identity of a broker, which never changes while it runs.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The `cluster.id`, which all nodes of the cluster share.
    pub cluster_id: String,
    /// The `node.id`, which is also the broker's id.
    pub node_id: BrokerId,
    /// Level of `kraft.version`, which the metadata image does not have.
    pub kraft_version: KRaftLevel,
    /// The origin of the metadata directory, which shows whether the node has started on a copy.
    pub origin: DirectoryOrigin,
    /// The handle of the control plane's decision whether the wall clock is trusted.
    pub clock: SharedClock,
}

/// The environment of a shard's components. It holds no partitions, coordinators or requests.
pub(crate) struct ShardContext {
    pub id: ShardId,
    /// Number of shards that own partitions; at least 1.
    pub shard_count: u16,
    /// Maximum number of replicas that a periodic task visits in one step.
    pub step_size: usize,
    pub identity: Identity,
    pub disk: Arc<dyn Disk>,
    /// The object store; `None` unless the config enables tiered storage.
    pub remote_storage: Option<Arc<RemoteStorage>>,
    pub schemas: Option<Arc<dyn SchemaValidator>>,
    pub source: ConfigResolver,
    pub config: Arc<BrokerConfig>,
    pub image: Arc<MetadataImage>,
    /// The authorizer, with the ACLs of `image`.
    pub authorizer: Authorizer,
    pub budgets: BrokerBudgets,
    pub rpc: Rpc,
    pub metrics: ShardMetrics,
    pub topic_metrics: TopicMetrics,
    pub topic_creation: TopicCreation,
    pub rejections: RejectionLog,
    /// Numbers of failed requests since the monitor's last sample.
    pub failures: FailureTable<u64>,
    pub random: Random,
    pub secrets: SecretRandom,
    /// Set once the shard has received `ShardInput::Stop`. Nothing is retried after that.
    pub is_stopping: bool,
    /// The broker's session with the controller.
    pub session: Session,
    pub pauses: PauseDetector,
}

impl ShardContext {
    /// Returns the shard that owns a partition. The partitions of one topic are spread evenly.
    ///
    /// The topic's name decides, not its id: a deleted topic and its successor share directory names, and
    /// only one thread may create, open and rename a directory. For an unknown topic this shard is returned,
    /// which can send the error response.
    pub fn owner(&self, id: PartitionId) -> ShardId {
        if self.shard_count == 1 {
            // Not `self.id`: the extra shard that serves the controller listeners owns nothing.
            return ShardId(0);
        }
        let Some(topic) = self.image.topics.by_id(id.topic_id) else { return self.id };
        owner_of(&topic.name, id.partition, self.shard_count)
    }

    /// Returns the rights of a request's client under the current ACLs.
    pub fn access<'a>(&'a self, context: &'a RequestContext) -> Access<'a> {
        Access::new(&self.authorizer, context)
    }

    /// Returns the tenant to which a client's request is charged.
    pub fn tenant(&self, context: &RequestContext) -> Tenant {
        self.authorizer.tenant(&context.principal, context.client_address)
    }

    /// Returns `true` if a local replica of the partition belongs to this shard.
    pub fn is_owner(&self, id: PartitionId) -> bool {
        self.owner(id) == self.id
    }

    /// Returns the shards that own partitions, except this one.
    pub fn other_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        let own = self.id;
        (0..self.shard_count).map(ShardId).filter(move |shard| *shard != own)
    }

    /// Returns the error for a partition that has no replica on this broker, or does not exist.
    pub fn missing_partition_error(&self, id: PartitionId) -> ErrorCode {
        match self.image.topics.partition(id) {
            Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }
    }

    /// Returns the name of a requested partition, for the log. It has the topic id if that is unknown.
    pub fn partition_name(&self, topic: &TopicKey, partition: i32) -> String {
        match topic {
            TopicKey::Name(name) => format!("{name}-{partition}"),
            TopicKey::Id(id) => match self.image.topics.by_id(*id) {
                Some(topic) => format!("{}-{partition}", topic.name),
                None => format!("{id}-{partition}"),
            },
        }
    }

    /// Returns `true` if the metadata image has `broker` in the partition's ISR.
    pub fn is_in_sync(&self, id: PartitionId, broker: BrokerId) -> bool {
        self.image.topics.partition(id).is_some_and(|partition| partition.isr.contains(&broker))
    }

    /// Returns the error for a client's offset or epoch beyond the end of a log, or `None` for the API's
    /// usual result.
    ///
    /// After the broker's lease has expired, a new leader may have committed that offset. The usual result
    /// would make a consumer reset its position, so the client gets a retriable error. Kafka lacks this
    /// check.
    pub fn beyond_log_end_error(&self, now: Now) -> Option<ErrorCode> {
        (!self.may(Action::ReportLogEnd, now)).then_some(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    }

    /// Returns the indexes of the partitions of `topic` that this broker leads.
    pub fn led_partitions(&self, topic: &str) -> Vec<i32> {
        let topic = self.image.topics.by_name(topic);
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let led = partitions.filter(|(_, registration)| registration.leader == self.identity.node_id);
        led.map(|(index, _)| *index).collect()
    }

    /// Returns a group's partition of `__consumer_offsets`. Errors: `NOT_COORDINATOR` if the topic does not
    /// exist.
    pub fn group_partition(&self, group: &str) -> Result<i32, ErrorCode> {
        self.partition_for(CONSUMER_OFFSETS, group)
    }

    /// Like [`Self::group_partition`], for `__transaction_state`.
    pub fn transaction_partition(&self, transactional_id: &str) -> Result<i32, ErrorCode> {
        self.partition_for(TRANSACTION_STATE, transactional_id)
    }

    /// Like [`Self::group_partition`], for `__share_group_state`.
    pub fn share_state_partition(&self, key: &SharePartitionKey) -> Result<i32, ErrorCode> {
        self.partition_for(SHARE_GROUP_STATE, &key.to_string())
    }

    /// Returns the partition of the internal `topic` whose coordinator has `key`.
    fn partition_for(&self, topic: &str, key: &str) -> Result<i32, ErrorCode> {
        let topic = self.image.topics.by_name(topic).ok_or(ErrorCode::NOT_COORDINATOR)?;
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        if count == 0 { Err(ErrorCode::NOT_COORDINATOR) } else { Ok(partition_for(key, count)) }
    }

    /// Returns `true` if the metadata image has this broker as the coordinator of `group`.
    pub fn is_group_coordinator(&self, group: &str) -> bool {
        let leader =
            self.group_partition(group).ok().and_then(|index| self.leader_of(CONSUMER_OFFSETS, index));
        leader == Some(self.identity.node_id)
    }

    /// Returns the broker that coordinates a transactional id, if there is one.
    pub fn transaction_coordinator(&self, transactional_id: &str) -> Option<BrokerId> {
        self.leader_of(TRANSACTION_STATE, self.transaction_partition(transactional_id).ok()?)
    }

    /// Returns the broker that coordinates a share partition, if there is one.
    pub fn share_coordinator(&self, key: &SharePartitionKey) -> Option<BrokerId> {
        self.leader_of(SHARE_GROUP_STATE, self.share_state_partition(key).ok()?)
    }

    fn leader_of(&self, topic: &str, partition: i32) -> Option<BrokerId> {
        let registration = self.image.topics.by_name(topic)?.partition(partition)?;
        registration.has_leader().then_some(registration.leader)
    }

    /// Returns the shard that handles a coordinator request for `partition`. For an error it is this shard.
    pub fn coordinator_shard(
        &self,
        request: &CoordinatorRequest,
        partition: Result<i32, ErrorCode>,
    ) -> ShardId {
        match (self.image.topics.by_name(request.topic()), partition) {
            (Some(topic), Ok(partition)) => self.owner(PartitionId { topic_id: topic.id, partition }),
            _ => self.id,
        }
    }

    /// Returns the limit of all coordinators' state, in bytes (docs/design/limits.md#coordinator-limits).
    pub fn coordinator_memory_max(&self) -> usize {
        self.budgets.process_memory.for_coordinators(&self.config)
    }

    /// Reserves memory for a response that copies `size` bytes of a coordinator's state, before it is built.
    /// Such responses may take a quarter of the state's limit together; a larger one is admitted when it is
    /// the only one.
    ///
    /// Errors: `COORDINATOR_NOT_AVAILABLE`, which clients retry.
    pub fn reserve_response(&self, tenant: &Tenant, size: usize) -> Result<Option<Reservation>, ErrorCode> {
        if size <= SMALL_RESPONSE_SIZE {
            return Ok(None);
        }
        let limit = (self.coordinator_memory_max() / 4).max(size);
        let reservation = self.budgets.coordinator_responses.of(tenant).try_reserve(size, limit);
        reservation.map(Some).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
    }

    /// Sends the encoded response to a request that was not completed at once.
    pub fn respond(&mut self, request: RequestId, response: ResponseSink) {
        self.rpc.reply(request, SubResponse::Api(response));
    }

    /// Encodes `message` in the request's version, and sends it.
    pub fn respond_with<M: Response>(&mut self, origin: &RequestOrigin, message: &M) {
        let mut sink = ResponseSink::default();
        response::encode(&mut sink, &origin.context, message);
        self.respond(origin.request, sink);
    }

    /// Returns the address of a broker's inter-broker listener, if the metadata image has it.
    pub fn broker_address(&self, id: BrokerId) -> Option<PeerAddress> {
        let endpoint = self.image.cluster.broker(id)?.endpoint(&self.config.node.inter_broker_listener)?;
        Some(PeerAddress {
            host: Arc::from(endpoint.host.as_str()),
            port: endpoint.port,
            listener: Arc::from(endpoint.listener.as_str()),
        })
    }

    /// Sends a request to another broker, with the configured timeout of `channel`.
    pub fn send_to_broker(
        &mut self,
        broker: BrokerId,
        channel: PeerChannel,
        body: PeerBody,
        kind: OutboundRequestKind,
    ) {
        let timeout = match channel {
            PeerChannel::Fetcher => millis(self.config.replication.socket_timeout_ms.into()),
            _ => self.config.inter_node.request_timeout,
        };
        self.rpc.send_to_peer(self.broker_address(broker), channel, body, timeout, kind);
    }
}

/// Returns the shard that owns a partition's replica on a broker with `shard_count` data shards.
#[must_use]
pub fn owner_of(topic: &str, partition: i32, shard_count: u16) -> ShardId {
    // The hash selects the shard of partition 0, and the other partitions follow in turn.
    let index = (FxBuildHasher.hash_one(topic) >> 32) + u64::from(partition.cast_unsigned());
    ShardId((index % u64::from(shard_count.max(1))) as u16)
}

/// Converts a configured time in milliseconds. A negative one counts as 0.
pub(crate) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
