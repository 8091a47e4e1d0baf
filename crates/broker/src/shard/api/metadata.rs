//! Metadata: brokers, topics, partitions and their leaders.
//!
//! Source: Kafka `KafkaApis.handleTopicMetadataRequest`, `KRaftMetadataCache.getTopicMetadata`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::image::{BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage};
use ottla_metadata::topic_name;
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::types::{BrokerId, TopicId};

use crate::request::RequestContext;
use crate::security::access::Access;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation::Describe;
use crate::security::operations::NOT_REQUESTED;
use crate::shard::context::ShardContext;

/// Maximum number of missing topics of one request that get usage rows. Rows are kept for weeks, so one
/// request with thousands of invented names would hold megabytes. Such a topic is counted once it exists.
const COUNTED_MISSING_TOPICS_MAX: usize = 100;

/// Handles a Metadata request. A missing topic that may be auto-created is requested from the controller;
/// until it exists, the response has `UNKNOWN_TOPIC_OR_PARTITION` and the client retries.
pub(crate) fn handle(
    cx: &mut ShardContext,
    context: &RequestContext,
    request: MetadataRequest,
) -> MetadataResponse {
    let image = Arc::clone(&cx.image);
    let authorizer = cx.authorizer.clone();
    let mut response = MetadataResponse {
        brokers: brokers(&image, &context.listener),
        cluster_id: Some(cx.identity.cluster_id.clone()),
        controller_id: image.cluster.unfenced_brokers().next().map_or(BrokerId::NONE, |broker| broker.id).0,
        ..MetadataResponse::default()
    };

    let access = Access::new(&authorizer, context);
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = access.cluster_operations();
    }

    let includes_operations = request.include_topic_authorized_operations;
    let view = View { image: &image, context, access, includes_operations };
    response.topics = match requested_topics(context.api_version, request.topics) {
        RequestedTopics::All => {
            let visible = image.topics.iter().filter(|topic| access.sees_topic(&topic.name));
            visible.map(|topic| view.topic(topic)).collect()
        }
        RequestedTopics::Ids(ids) => view.by_id(&ids),
        RequestedTopics::Names(names) => {
            let may_create = request.allow_auto_topic_creation && cx.config.topics.auto_create;
            view.by_name(cx, names, may_create)
        }
    };

    response
}

/// Counts the error codes of a response, which may be too large to decode for that purpose.
pub(super) fn count_errors(cx: &mut ShardContext, response: &MetadataResponse) {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let topic_codes = response.topics.iter().map(|topic| topic.error_code);
    let codes = topic_codes.chain(partitions.map(|partition| partition.error_code));
    cx.metrics.requests.count_errors(ApiKey::Metadata, codes);
}

/// Returns `true` if the request identifies a topic by id in a version that does not allow it.
pub(crate) fn is_malformed(version: i16, request: &MetadataRequest) -> bool {
    let uses_id = |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_zero();
    version < 12 && request.topics.iter().flatten().any(uses_id)
}

/// Builds the response to a malformed request: `INVALID_REQUEST` for every topic.
pub(crate) fn malformed(request: MetadataRequest) -> MetadataResponse {
    let topics = request.topics.unwrap_or_default().into_iter();
    let topics = topics.map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST.into(),
        name: Some(topic.name.unwrap_or_default()),
        topic_id: topic.topic_id,
        ..MetadataResponseTopic::default()
    });
    MetadataResponse { topics: topics.collect(), ..MetadataResponse::default() }
}

enum RequestedTopics {
    All,
    Names(Vec<String>),
    Ids(BTreeSet<TopicId>),
}

/// Returns the distinct topics that a request is for. If it has any id, its names are ignored.
fn requested_topics(version: i16, topics: Option<Vec<MetadataRequestTopic>>) -> RequestedTopics {
    match topics {
        None => RequestedTopics::All,

        // Version 0 has no null list, and requests all topics with an empty one.
        Some(topics) if topics.is_empty() && version == 0 => RequestedTopics::All,
        Some(topics) if topics.iter().any(|topic| !topic.topic_id.is_zero()) => {
            let ids = topics.into_iter().filter(|topic| !topic.topic_id.is_zero());
            RequestedTopics::Ids(ids.map(|topic| TopicId(topic.topic_id)).collect_set())
        }
        Some(topics) => {
            let mut names: Vec<String> = topics.into_iter().filter_map(|topic| topic.name).collect();
            names.sort_unstable();
            names.dedup();
            RequestedTopics::Names(names)
        }
    }
}

/// Returns the unfenced brokers that have this listener.
pub(crate) fn brokers(image: &MetadataImage, listener: &str) -> Vec<MetadataResponseBroker> {
    let with_listener = |broker: &Arc<BrokerRegistration>| {
        broker.endpoint(listener).map(|endpoint| MetadataResponseBroker {
            node_id: broker.id.0,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: broker.rack.as_deref().map(str::to_owned),
        })
    };
    image.cluster.unfenced_brokers().filter_map(with_listener).collect()
}

/// Builds the entry of a topic that the client may not describe or create. It is the same whether or not the
/// topic exists, and has only the name or the id that the client has sent.
fn denied_topic(name: Option<String>, id: TopicId) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.into(),
        name,
        topic_id: id.0,
        ..MetadataResponseTopic::default()
    }
}

/// The metadata image as the client of one request sees it.
struct View<'a> {
    image: &'a MetadataImage,
    context: &'a RequestContext,
    access: Access<'a>,
    includes_operations: bool,
}

impl View<'_> {
    /// Describes topics by id. Unknown ids come first and denied ones last, as in Kafka.
    fn by_id(&self, ids: &BTreeSet<TopicId>) -> Vec<MetadataResponseTopic> {
        let unknown = ids.iter().filter(|id| self.image.topics.by_id(**id).is_none());
        let unknown = unknown.map(|id| MetadataResponseTopic {
            error_code: ErrorCode::UNKNOWN_TOPIC_ID.into(),
            name: None,
            topic_id: id.0,
            ..MetadataResponseTopic::default()
        });

        let found = ids.iter().filter_map(|id| self.image.topics.by_id(*id));
        let (allowed, denied): (Vec<_>, Vec<_>) =
            found.partition(|topic| self.access.check_topic(Describe, &topic.name).is_ok());

        let allowed = allowed.into_iter().map(|topic| self.topic(topic));
        unknown.chain(allowed).chain(denied.into_iter().map(|topic| denied_topic(None, topic.id))).collect()
    }

    /// Describes topics by name: existing ones, then missing ones, then denied ones, as in Kafka.
    fn by_name(
        &self,
        cx: &mut ShardContext,
        names: Vec<String>,
        may_create: bool,
    ) -> Vec<MetadataResponseTopic> {
        let authorizer = cx.authorizer.clone();
        let uncounted = RequestContext { usage: None, ..self.context.clone() };

        let mut found = Vec::new();
        let mut missing = Vec::new();
        let mut denied = Vec::new();
        for name in names {
            let topic = self.image.topics.by_name(&name);

            // Every check counts as usage, but only the first missing topics of a request may do so.
            let is_counted = topic.is_some() || missing.len() + denied.len() < COUNTED_MISSING_TOPICS_MAX;
            let access = if is_counted { self.access } else { Access::new(&authorizer, &uncounted) };

            let may_describe = access.check_topic(Describe, &name).is_ok();
            match topic {
                Some(topic) if may_describe => found.push(self.topic(topic)),
                None if may_describe && (!may_create || access.check_topic_creation(&name).is_ok()) => {
                    missing.push(self.missing_topic(cx, name, may_create));
                }
                _ => denied.push(denied_topic(Some(name), TopicId::ZERO)),
            }
        }
        found.extend(missing.into_iter().chain(denied));
        found
    }

    /// Returns the entry of a topic that does not exist, and starts its creation if `may_create` is set.
    fn missing_topic(&self, cx: &mut ShardContext, name: String, may_create: bool) -> MetadataResponseTopic {
        let error = if topic_name::validate(&name).is_err() {
            ErrorCode::INVALID_TOPIC_EXCEPTION
        } else {
            if may_create && !topic_name::is_node_owned(&name) {
                cx.create_missing_topic_as(Some(self.context), &name);
            }
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        };
        MetadataResponseTopic {
            error_code: error.into(),
            is_internal: topic_name::is_listed_as_internal(&name),
            topic_authorized_operations: self.operations(&name),
            name: Some(name),
            ..MetadataResponseTopic::default()
        }
    }

    fn operations(&self, topic: &str) -> i32 {
        if self.includes_operations {
            self.access.operations(ResourceType::Topic, topic)
        } else {
            NOT_REQUESTED
        }
    }

    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        MetadataResponseTopic {
            error_code: ErrorCode::NONE.into(),
            name: Some(topic.name.to_string()),
            topic_id: topic.id.0,
            is_internal: topic_name::is_listed_as_internal(&topic.name),
            partitions: topic
                .partitions
                .iter()
                .map(|(index, partition)| self.partition(*index, partition))
                .collect(),
            topic_authorized_operations: self.operations(&topic.name),
        }
    }

    /// Describes a partition. It has a leader only if that broker has the client's listener.
    fn partition(&self, index: i32, partition: &PartitionRegistration) -> MetadataResponsePartition {
        let version = self.context.api_version;
        let mut replicas = partition.replicas.clone();
        let mut isr = partition.isr.clone();

        // Version 0 lists only the reachable replicas, and reports the others with `REPLICA_NOT_AVAILABLE`.
        if version == 0 {
            replicas.retain(|id| self.is_reachable(*id));
            isr.retain(|id| self.is_reachable(*id));
        }

        let leader = self.image.cluster.broker(partition.leader);
        let (error, leader_id) = match leader {
            None => (ErrorCode::LEADER_NOT_AVAILABLE, BrokerId::NONE),
            Some(leader) if leader.endpoint(&self.context.listener).is_none() => {
                let error = if version >= 6 {
                    ErrorCode::LISTENER_NOT_FOUND
                } else {
                    ErrorCode::LEADER_NOT_AVAILABLE
                };
                (error, BrokerId::NONE)
            }
            Some(_) if replicas.len() < partition.replicas.len() || isr.len() < partition.isr.len() => {
                (ErrorCode::REPLICA_NOT_AVAILABLE, partition.leader)
            }
            Some(_) => (ErrorCode::NONE, partition.leader),
        };

        MetadataResponsePartition {
            error_code: error.into(),
            partition_index: index,
            leader_id: leader_id.0,
            leader_epoch: partition.leader_epoch.0,
            replica_nodes: ids(&replicas),
            isr_nodes: ids(&isr),
            offline_replicas: offline_replicas(self.image, &self.context.listener, partition),
        }
    }

    fn is_reachable(&self, id: BrokerId) -> bool {
        is_reachable(self.image, &self.context.listener, id)
    }
}

fn is_reachable(image: &MetadataImage, listener: &str, id: BrokerId) -> bool {
    image.cluster.broker(id).is_some_and(|broker| !broker.fenced && broker.endpoint(listener).is_some())
}

/// Returns the replicas whose broker is unreachable or whose log directory is offline.
pub(crate) fn offline_replicas(
    image: &MetadataImage,
    listener: &str,
    partition: &PartitionRegistration,
) -> Vec<i32> {
    let is_offline = |id: &&BrokerId| {
        let directory = partition.directory(**id);
        let broker = image.cluster.broker(**id);
        let has_directory =
            broker.zip(directory).is_none_or(|(broker, directory)| broker.has_online_dir(directory));
        !is_reachable(image, listener, **id) || !has_directory
    };
    partition.replicas.iter().filter(is_offline).map(|id| id.0).collect()
}

/// Converts broker ids to their wire type.
pub(crate) fn ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}

/// The address of a leader, with which a response redirects a client without a Metadata request (KIP-951).
pub(crate) struct LeaderEndpoint {
    pub node_id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

/// Returns the addresses of those `leaders` that have this listener.
pub(crate) fn leader_endpoints(
    image: &MetadataImage,
    listener: &str,
    leaders: &BTreeSet<i32>,
) -> impl Iterator<Item = LeaderEndpoint> {
    leaders.iter().filter_map(move |id| {
        let broker = image.cluster.broker(BrokerId(*id))?;
        let endpoint = broker.endpoint(listener)?;
        Some(LeaderEndpoint {
            node_id: *id,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: broker.rack.as_deref().map(str::to_owned),
        })
    })
}
