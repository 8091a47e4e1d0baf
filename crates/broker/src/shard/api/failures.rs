//! The recording of a client's failed request, with the resources on which it has failed.

use std::sync::Arc;

use ottla_metadata::config::mirrors::MIRROR_CLIENT_ID;
use ottla_metadata::config::queues::DELAY_CLIENT_ID;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame::RequestHead;
use ottla_protocol::messages::metadata_response::MetadataResponse;
use ottla_protocol::messages::response::ResponseKind;
use ottla_protocol::messages::share_fetch_response::ShareFetchResponse;
use ottla_protocol::types::{TopicId, Uuid};
use ottla_protocol::wire::Reader;

use crate::metrics::failures::{ErrorClass, FailureKey, Resource};
use crate::peer::is_node_client_id;
use crate::request::RequestContext;
use crate::request::connection::ConnectionState;
use crate::security::Principal;
use crate::shard::context::ShardContext;

/// Maximum number of rows that a shard collects between two samples, without the headroom of its budget.
const ROWS_MAX: usize = 256;
/// Maximum number of combinations of an error and a resource that are recorded for one request.
const ITEMS_MAX: usize = 8;
/// Maximum size in bytes of a recorded name. Every valid topic name fits.
const NAME_SIZE_MAX: usize = 255;

/// The clients within the nodes. They probe for topics and rights, and report their failures themselves. A
/// client that imitates one of the names hides only its own failures.
const OWN_CLIENT_IDS: [&str; 7] = [
    "ottla-console",
    "ottla-monitor",
    "ottla-node",
    "ottla-registry",
    "ottla-usage",
    DELAY_CLIENT_ID,
    MIRROR_CLIENT_ID,
];

/// The distinct errors of one request. It allocates nothing until it has an error.
#[derive(Default)]
pub(super) struct RequestErrors<'a>(Vec<Item<'a>>);

#[derive(PartialEq)]
struct Item<'a> {
    error: ErrorCode,
    target: Target<'a>,
}

#[derive(PartialEq)]
enum Target<'a> {
    /// A topic, whose name is empty if the request has its id.
    Topic { name: &'a str, id: Uuid },
    /// The request as a whole, with its group or transactional id.
    Request(Option<&'a Resource>),
}

impl<'a> RequestErrors<'a> {
    /// Adds the error code of a topic, or of one of its partitions. `name` is empty if the request has `id`.
    pub fn add_topic(&mut self, name: &'a str, id: Uuid, code: i16) {
        self.add(Target::Topic { name, id }, code);
    }

    /// Counts the request by the class of its worst error, and each of its unexpected errors in a row of its
    /// own. Does nothing if the request has no error, or is not from an application.
    pub fn record(self, cx: &mut ShardContext, context: &RequestContext) {
        let api = context.api_key;
        let Some(worst) = self.0.iter().map(|item| ErrorClass::of(api, item.error)).max() else { return };
        if !is_from_application(context) {
            return;
        }
        cx.metrics.failures.count(worst);

        for Item { error, target } in self.0 {
            if ErrorClass::of(api, error) == ErrorClass::Expected {
                continue;
            }
            let key = FailureKey {
                tenant: cx.tenant(context),
                user: bounded(context.principal.name()),
                client_id: bounded(context.client_id.as_deref().unwrap_or_default()),
                address: context.client_address.to_canonical(),
                api,
                error,
                resource: target.resolve(cx),
            };
            if let Some(count) = cx.failures.value_mut(key, ROWS_MAX) {
                *count += 1;
            }
        }
    }

    fn add(&mut self, target: Target<'a>, code: i16) {
        let item = Item { error: ErrorCode(code), target };
        if item.error.is_error() && self.0.len() < ITEMS_MAX && !self.0.contains(&item) {
            self.0.push(item);
        }
    }

    fn add_share_fetch(&mut self, response: &ShareFetchResponse) {
        for topic in &response.responses {
            for partition in &topic.partitions {
                self.add_topic("", topic.topic_id, partition.error_code);
                self.add_topic("", topic.topic_id, partition.acknowledge_error_code);
            }
        }
    }

    /// Adds the errors that `response` lists by topic.
    fn add_topics(&mut self, response: &'a ResponseKind) {
        /// Adds the code in the field `$code` of each of the `$items` of each topic.
        macro_rules! add {
            ($topic:ident in $topics:expr => $name:expr, $id:expr, $items:expr, $code:ident) => {
                for $topic in $topics {
                    for item in $items {
                        self.add_topic($name, $id, item.$code);
                    }
                }
            };
        }

        let no_id = TopicId::ZERO.0;
        match response {
            ResponseKind::ListOffsets(body) => {
                add!(topic in &body.topics => &topic.name, no_id, &topic.partitions, error_code);
            }
            ResponseKind::OffsetForLeaderEpoch(body) => {
                add!(topic in &body.topics => &topic.topic, no_id, &topic.partitions, error_code);
            }
            ResponseKind::DeleteRecords(body) => {
                add!(topic in &body.topics => &topic.name, no_id, &topic.partitions, error_code);
            }
            ResponseKind::OffsetCommit(body) => {
                add!(topic in &body.topics => &topic.name, topic.topic_id, &topic.partitions, error_code);
            }
            ResponseKind::TxnOffsetCommit(body) => {
                add!(topic in &body.topics => &topic.name, topic.topic_id, &topic.partitions, error_code);
            }
            ResponseKind::OffsetFetch(body) => {
                add!(topic in &body.topics => &topic.name, no_id, &topic.partitions, error_code);
                let topics = body.groups.iter().flat_map(|group| &group.topics);
                add!(topic in topics => &topic.name, topic.topic_id, &topic.partitions, error_code);
            }
            ResponseKind::AddPartitionsToTxn(body) => {
                let topics = &body.results_by_topic_v3_and_below;
                add!(topic in topics => &topic.name, no_id, &topic.results_by_partition, partition_error_code);
            }
            ResponseKind::ShareAcknowledge(body) => {
                add!(topic in &body.responses => "", topic.topic_id, &topic.partitions, error_code);
            }
            ResponseKind::ShareFetch(body) => self.add_share_fetch(body),
            ResponseKind::CreateTopics(body) => {
                body.topics.iter().for_each(|topic| self.add_topic(&topic.name, no_id, topic.error_code));
            }
            ResponseKind::CreatePartitions(body) => {
                body.results.iter().for_each(|topic| self.add_topic(&topic.name, no_id, topic.error_code));
            }
            ResponseKind::DeleteTopics(body) => {
                for topic in &body.responses {
                    self.add_topic(
                        topic.name.as_deref().unwrap_or_default(),
                        topic.topic_id,
                        topic.error_code,
                    );
                }
            }
            ResponseKind::DescribeTopicPartitions(body) => {
                for topic in &body.topics {
                    self.add_topic(
                        topic.name.as_deref().unwrap_or_default(),
                        topic.topic_id,
                        topic.error_code,
                    );
                }
            }
            ResponseKind::DescribeConfigs(body) => {
                for result in &body.results {
                    self.add_config(result.resource_type, &result.resource_name, result.error_code);
                }
            }
            ResponseKind::IncrementalAlterConfigs(body) => {
                for result in &body.responses {
                    self.add_config(result.resource_type, &result.resource_name, result.error_code);
                }
            }
            _ => {}
        }
    }

    fn add_config(&mut self, resource_type: i8, name: &'a str, code: i16) {
        if resource_type == ConfigResourceType::Topic.id() {
            self.add_topic(name, TopicId::ZERO.0, code);
        }
    }
}

impl Target<'_> {
    fn resolve(&self, cx: &ShardContext) -> Option<Resource> {
        let name = match *self {
            Self::Request(resource) => return resource.cloned(),
            Self::Topic { name, id } if id.is_zero() || !name.is_empty() => bounded(name),
            Self::Topic { id, .. } => match cx.image.topics.by_id(TopicId(id)) {
                Some(topic) => Arc::clone(&topic.name),
                None => id.to_string().into(),
            },
        };
        Some(Resource::Topic(name))
    }
}

/// Records the errors of a decoded response. `codes` has all its error codes, and `coordinated` is the result
/// of [`coordinated_resource`] for its request.
pub(super) fn record_response(
    cx: &mut ShardContext,
    context: &RequestContext,
    coordinated: Option<&Resource>,
    response: &ResponseKind,
    codes: &[i16],
) {
    let mut errors = RequestErrors::default();
    errors.add_topics(response);

    // A coordinator repeats an error of the whole group or transaction for each partition. Such an error is
    // dropped here, and added below for the group or the transactional id.
    if coordinated.is_some() && !matches!(context.api_key, ApiKey::ShareFetch | ApiKey::ShareAcknowledge) {
        errors.0.retain(|item| is_about_topic(item.error));
    }

    // Every error that no topic has is an error of the request as a whole.
    for &code in codes {
        if errors.0.iter().all(|item| item.error.0 != code) {
            errors.add(Target::Request(coordinated), code);
        }
    }
    errors.record(cx, context);
}

/// Records the errors of a Metadata response.
pub(super) fn record_metadata(cx: &mut ShardContext, context: &RequestContext, response: &MetadataResponse) {
    let mut errors = RequestErrors::default();
    for topic in &response.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        errors.add_topic(name, topic.topic_id, topic.error_code);

        // The other errors of partitions describe offline replicas, which the health rules report.
        let unreachable = ErrorCode::LISTENER_NOT_FOUND.0;
        if topic.partitions.iter().any(|partition| partition.error_code == unreachable) {
            errors.add_topic(name, topic.topic_id, unreachable);
        }
    }
    errors.record(cx, context);
}

/// Records the errors of a ShareFetch response that has records, and so is not decoded.
pub(super) fn record_share_fetch(
    cx: &mut ShardContext,
    context: &RequestContext,
    response: &ShareFetchResponse,
) {
    let mut errors = RequestErrors::default();
    errors.add_share_fetch(response);
    errors.record(cx, context);
}

/// Records a request that has failed as a whole.
pub(super) fn record_error(cx: &mut ShardContext, context: &RequestContext, error: ErrorCode) {
    let mut errors = RequestErrors::default();
    errors.add(Target::Request(None), error.0);
    errors.record(cx, context);
}

/// Records a request that closes its connection as if it had failed with `error`, if its API is known.
pub(super) fn record_closed(
    cx: &mut ShardContext,
    connection: &mut ConnectionState,
    frame: &[u8],
    error: ErrorCode,
) {
    if let Some(head) = head_of_any_version(frame) {
        record_error(cx, &connection.request_context(&head), error);
    }
}

/// Returns the group or the transactional id of a request, which most responses do not repeat. It reads only
/// the start of `body`, and returns `None` if the request names several.
pub(super) fn coordinated_resource(api: ApiKey, version: i16, body: &[u8]) -> Option<Resource> {
    let mut reader = Reader::new(body);
    reader.set_flexible(api.is_flexible(version));

    match api {
        ApiKey::OffsetFetch if version >= 8 => read_only_name(&mut reader).map(Resource::Group),
        ApiKey::DescribeGroups | ApiKey::ConsumerGroupDescribe | ApiKey::DeleteGroups => {
            read_only_name(&mut reader).map(Resource::Group)
        }
        ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::OffsetCommit
        | ApiKey::OffsetFetch
        | ApiKey::OffsetDelete
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge => read_name(&mut reader).map(Resource::Group),

        // Only brokers send the later versions.
        ApiKey::AddPartitionsToTxn if version < 4 => read_name(&mut reader).map(Resource::TransactionalId),
        ApiKey::InitProducerId | ApiKey::AddOffsetsToTxn | ApiKey::TxnOffsetCommit | ApiKey::EndTxn => {
            read_name(&mut reader).map(Resource::TransactionalId)
        }

        ApiKey::FindCoordinator => read_coordinator_key(&mut reader, version),
        _ => None,
    }
}

/// Reads the group or transactional id of a FindCoordinator request. The key type follows the key in versions
/// 1 to 3, and precedes a list of keys in later versions.
fn read_coordinator_key(reader: &mut Reader<'_>, version: i16) -> Option<Resource> {
    let of_type = |key_type: i8, key| match key_type {
        0 => Some(Resource::Group(key)),
        1 => Some(Resource::TransactionalId(key)),
        _ => None,
    };

    match version {
        0 => read_name(reader).map(Resource::Group),
        1..=3 => {
            let key = read_name(reader)?;
            of_type(reader.i8().ok()?, key)
        }
        _ => {
            let key_type = reader.i8().ok()?;
            of_type(key_type, read_only_name(reader)?)
        }
    }
}

fn read_name(reader: &mut Reader<'_>) -> Option<Arc<str>> {
    Some(bounded(&reader.nullable_str().ok()??))
}

/// Reads the name at the start of an array, if the array has one element.
fn read_only_name(reader: &mut Reader<'_>) -> Option<Arc<str>> {
    if reader.array_length(1).ok()? != 1 {
        return None;
    }
    read_name(reader)
}

/// Decodes the fields with which the headers of all versions start, also of unsupported ones.
fn head_of_any_version(frame: &[u8]) -> Option<RequestHead<'_>> {
    let mut reader = Reader::new(frame);
    Some(RequestHead {
        api_key: ApiKey::try_from(reader.i16().ok()?).ok()?,
        api_version: reader.i16().ok()?,
        correlation_id: reader.i32().ok()?,
        client_id: reader.classic_nullable_str().ok()?,
        body_start: reader.position(),
    })
}

fn is_about_topic(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
    )
}

/// Returns `false` for the requests of nodes, and those with which a command checks the cluster. Otherwise
/// the diagnosis would report its own requests.
fn is_from_application(context: &RequestContext) -> bool {
    let client_id = context.client_id.as_deref().unwrap_or_default();
    if context.principal == Principal::Internal || is_node_client_id(client_id) {
        return false;
    }

    match context.api_key {
        ApiKey::OttlaQuery | ApiKey::DescribeQuorum => false,
        ApiKey::DescribeLogDirs | ApiKey::ListPartitionReassignments if client_id == "ottla-cli" => false,
        _ => !OWN_CLIENT_IDS.contains(&client_id),
    }
}

/// Returns `name`, truncated to [`NAME_SIZE_MAX`].
fn bounded(name: &str) -> Arc<str> {
    name[..name.floor_char_boundary(NAME_SIZE_MAX)].into()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::message::Message;
    use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
    use ottla_protocol::messages::heartbeat_request::HeartbeatRequest;

    use super::*;

    fn resource_of(api: ApiKey, version: i16, request: &impl Message) -> Option<Resource> {
        coordinated_resource(api, version, &request.to_vec(version))
    }

    #[test]
    fn failures_name_the_coordinator_key_in_every_version() {
        for version in 1..=ApiKey::FindCoordinator.max_version() {
            let mut request = FindCoordinatorRequest { key_type: 1, ..Default::default() };
            if version < 4 {
                request.key = "etl".into();
            } else {
                request.coordinator_keys = vec!["etl".into()];
            }
            let expected = Resource::TransactionalId("etl".into());
            assert_eq!(resource_of(ApiKey::FindCoordinator, version, &request), Some(expected));
        }
    }

    #[test]
    fn long_group_id_is_cut_between_characters() {
        let request = HeartbeatRequest { group_id: "é".repeat(1000), ..Default::default() };
        for version in 0..=ApiKey::Heartbeat.max_version() {
            let expected = Resource::Group("é".repeat(127).into());
            assert_eq!(resource_of(ApiKey::Heartbeat, version, &request), Some(expected));
        }
    }
}
