//! DescribeTopicPartitions: topics and partitions in pages.
//!
//! Source: KIP-966; Kafka `DescribeTopicPartitionsRequestHandler`,
//! `KRaftMetadataCache.describeTopicResponse`.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_metadata::topic_name;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use ottla_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::types::BrokerId;

use super::metadata::{ids, offline_replicas};
use crate::request::RequestContext;
use crate::security::access::Access;
use crate::security::authorizer::ResourceType;
use crate::security::operations::AclOperation;
use crate::shard::context::ShardContext;

/// Returns one page. An invalid request gets its error on every topic.
pub(crate) fn handle(
    cx: &ShardContext,
    context: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    page(cx, context, request).unwrap_or_else(|error| DescribeTopicPartitionsResponse {
        topics: distinct(request).into_iter().map(|name| rejected(name, error)).collect(),
        ..DescribeTopicPartitionsResponse::default()
    })
}

/// Returns the distinct topic names of a request.
fn distinct(request: &DescribeTopicPartitionsRequest) -> BTreeSet<&str> {
    request.topics.iter().map(|topic| topic.name.as_str()).collect_set()
}

/// Returns the page that starts at the request's cursor, with the topics in the order of their names.
///
/// Errors: `INVALID_REQUEST` if the cursor has a negative partition, or a topic that the request lacks.
fn page(
    cx: &ShardContext,
    context: &RequestContext,
    request: &DescribeTopicPartitionsRequest,
) -> Result<DescribeTopicPartitionsResponse, ErrorCode> {
    let named = distinct(request);
    let (first_topic, first_partition) = match &request.cursor {
        Some(cursor) if cursor.partition_index < 0 => return Err(ErrorCode::INVALID_REQUEST),
        Some(cursor) if !named.is_empty() && !named.contains(cursor.topic_name.as_str()) => {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };

    let limit = request.response_partition_limit.min(cx.config.network.describe_partitions_max).max(1);
    let access = cx.access(context);
    let mut page = Page {
        image: &cx.image,
        access,
        remaining: usize::try_from(limit).unwrap_or(1),
        response: DescribeTopicPartitionsResponse::default(),
    };

    // A request for all topics omits the denied ones, so that the client does not learn their names. A denied
    // topic that the request names gets an error, after the others.
    if named.is_empty() {
        let topics = cx.image.topics.iter_from(first_topic).filter(|topic| access.sees_topic(&topic.name));
        let topics = topics.map(|topic| (&*topic.name, Some(&**topic)));
        page.fill(topics, first_topic, first_partition);
    } else {
        let (allowed, denied): (Vec<&str>, Vec<&str>) = (named.range(first_topic..).copied())
            .partition(|name| access.check_topic(AclOperation::Describe, name).is_ok());
        let topics =
            allowed.into_iter().map(|name| (name, cx.image.topics.by_name(name).map(|topic| &**topic)));
        page.fill(topics, first_topic, first_partition);
        page.response.topics.extend(denied.into_iter().map(|name| DescribeTopicPartitionsResponseTopic {
            is_internal: false,
            ..rejected(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        }));
    }

    Ok(page.response)
}

/// A response that is being filled, up to its limit of partitions.
struct Page<'a> {
    image: &'a MetadataImage,
    access: Access<'a>,
    /// Number of partitions that still fit into the page.
    remaining: usize,
    response: DescribeTopicPartitionsResponse,
}

impl Page<'_> {
    /// Adds `topics` until the page is full, and then sets the cursor of the next page. A topic without an
    /// image is unknown. `first_topic` starts at `first_partition`, and every other topic at partition 0.
    fn fill<'t>(
        &mut self,
        topics: impl Iterator<Item = (&'t str, Option<&'t TopicImage>)>,
        first_topic: &str,
        first_partition: i32,
    ) {
        for (name, topic) in topics {
            let from = if name == first_topic { first_partition } else { 0 };
            if self.remaining == 0 {
                self.stop_at(name, from);
                return;
            }

            let Some(topic) = topic else {
                self.response.topics.push(unknown(self.access, name));
                continue;
            };
            let next = self.add(topic, from);
            if let Some(next) = next {
                self.stop_at(name, next);
                return;
            }
        }
    }

    /// Adds a topic's partitions until the page is full. Returns the first partition that did not fit.
    fn add(&mut self, topic: &TopicImage, from: i32) -> Option<i32> {
        let mut entry = DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::NONE.into(),
            name: Some(topic.name.to_string()),
            topic_id: topic.id.0,
            is_internal: topic_name::is_listed_as_internal(&topic.name),
            topic_authorized_operations: self.access.operations(ResourceType::Topic, &topic.name),
            ..DescribeTopicPartitionsResponseTopic::default()
        };

        let mut next = None;
        for (index, partition) in topic.partitions.range(from..) {
            if self.remaining == 0 {
                next = Some(*index);
                break;
            }
            self.remaining -= 1;

            let leader =
                self.image.cluster.broker(partition.leader).map_or(BrokerId::NONE, |leader| leader.id);
            let can_lead = |id: BrokerId| {
                let broker = self.image.cluster.broker(id).filter(|broker| broker.is_active());
                broker.zip(partition.directory(id)).is_some_and(|(broker, dir)| broker.has_online_dir(dir))
            };
            entry.partitions.push(DescribeTopicPartitionsResponsePartition {
                error_code: ErrorCode::NONE.into(),
                partition_index: *index,
                leader_id: leader.0,
                leader_epoch: partition.leader_epoch.0,
                replica_nodes: ids(&partition.replicas),
                isr_nodes: ids(&partition.isr),
                eligible_leader_replicas: Some(ids(&partition.elr)),
                last_known_elr: Some(ids(&partition.last_known_elr)),
                offline_replicas: offline_replicas(self.image, &self.access.context.listener, partition),
                ottla_best_candidate: partition
                    .candidates
                    .best_reported(&can_lead)
                    .unwrap_or(BrokerId::NONE)
                    .0,
                ottla_candidates: if partition.compares_logs() {
                    partition.candidates.to_field()
                } else {
                    Bytes::new()
                },
            });
        }

        self.response.topics.push(entry);
        next
    }

    fn stop_at(&mut self, topic: &str, partition: i32) {
        let cursor = Cursor { topic_name: topic.to_owned(), partition_index: partition };
        self.response.next_cursor = Some(cursor);
    }
}

fn unknown(access: Access<'_>, name: &str) -> DescribeTopicPartitionsResponseTopic {
    let error = match topic_name::validate(name) {
        Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
    };
    DescribeTopicPartitionsResponseTopic {
        topic_authorized_operations: access.operations(ResourceType::Topic, name),
        ..rejected(name, error)
    }
}

fn rejected(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.into(),
        name: Some(name.to_owned()),
        is_internal: topic_name::is_listed_as_internal(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}
