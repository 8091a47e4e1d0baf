//! The DescribeConfigs response: the values, sources and documentation of configs.
//!
//! Source: KIP-133, KIP-226, KIP-569; Kafka `ConfigHelper`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::config::describe::{self, DescribeOptions};
use ottla_metadata::image::{ConfigResourceType, MetadataImage};
use ottla_protocol::budget::Reservation;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::types::BrokerId;

use super::JobDone;
use crate::config::source::ConfigResolver;
use crate::request::RequestOrigin;
use crate::request::response::{FrameWriter, ResponseSink};
use crate::security::access::Access;
use crate::security::authorizer::Authorizer;
use crate::security::operations::AclOperation::DescribeConfigs;

/// `ConfigSource` of log levels.
const DYNAMIC_BROKER_LOGGER_CONFIG: i8 = 6;
/// Response size in bytes after which further resources get an error. It holds about 100,000 topics.
pub(crate) const RESPONSE_BYTES_MAX: usize = 180 << 20;

/// A DescribeConfigs request with everything that its response is built from.
#[derive(Debug)]
pub struct DescribeConfigsJob {
    pub(crate) origin: RequestOrigin,
    pub(crate) request: DescribeConfigsRequest,
    pub(crate) source: ConfigResolver,
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) authorizer: Authorizer,
    pub(crate) node_id: BrokerId,
    pub(crate) _reservation: Option<Arc<Reservation>>,
}

impl DescribeConfigsJob {
    pub(crate) fn run(self) -> JobDone {
        let mut sink = ResponseSink::default();
        self.encode(&mut sink, RESPONSE_BYTES_MAX);
        JobDone::Described { request: self.origin.request, frame: sink.bytes }
    }

    /// Encodes each result as soon as it is built: as a value it takes several times its encoded size.
    pub(crate) fn encode(&self, sink: &mut ResponseSink, bytes_max: usize) {
        let request = &self.request;
        let version = self.origin.context.api_version;
        let layers = self.source.layers(&self.image);
        let options = DescribeOptions {
            include_synonyms: request.include_synonyms,
            include_documentation: request.include_documentation,
            include_state: request.ottla_include_state,
        };

        // A resource that the request repeats gets one result.
        let mut seen = BTreeSet::new();
        let resources = request.resources.iter();
        let mut distinct: Vec<_> = resources
            .filter(|resource| seen.insert((resource.resource_type, &resource.resource_name)))
            .map(|resource| (resource, self.authorize(resource)))
            .collect();

        // Denied resources come last, as in Kafka.
        distinct.sort_by_key(|(_, allowed)| allowed.is_err());

        let mut frame = FrameWriter::begin(sink, &self.origin.context);
        let writer = &mut frame.writer;
        let end = writer.len() + bytes_max;
        writer.set_flexible(DescribeConfigsResponse::is_flexible(version));
        let throttle_time_ms = 0;
        writer.i32(throttle_time_ms);
        writer.length(Some(distinct.len()));

        // Only whole messages can be encoded. So each result is encoded as a response of its own, and cut out
        // of that. The head is the throttle time and the array's length, and the tail is the empty list of
        // tagged fields in a flexible version.
        let tail_size = usize::from(writer.is_flexible());
        let head_size = DescribeConfigsResponse::default().to_vec(version).len() - tail_size;

        for (resource, allowed) in distinct {
            let result = if let Err(error) = allowed {
                failed(resource, error, error.message())
            } else if writer.len() > end {
                let message = "The response is too large. Request fewer resources.";
                failed(resource, ErrorCode::POLICY_VIOLATION, message)
            } else if resource.resource_type == ConfigResourceType::BrokerLogger.id() {
                loggers(&self.source, self.node_id, resource)
            } else {
                describe::resource(resource, options, &self.image, &layers, self.node_id)
            };
            let single = DescribeConfigsResponse { throttle_time_ms, results: vec![result] }.to_vec(version);
            writer.raw(&single[head_size..single.len() - tail_size]);
        }

        writer.no_tagged_fields();
        frame.end();
    }

    fn authorize(&self, resource: &DescribeConfigsResource) -> Result<(), ErrorCode> {
        let access = Access::new(&self.authorizer, &self.origin.context);
        let name = &resource.resource_name;
        match resource.resource_type {
            id if id == ConfigResourceType::Topic.id() => access.check_topic(DescribeConfigs, name),
            id if id == ConfigResourceType::Group.id() => access.check_group(DescribeConfigs, name),
            _ => access.check_cluster(DescribeConfigs),
        }
    }
}

fn failed(resource: &DescribeConfigsResource, error: ErrorCode, message: &str) -> DescribeConfigsResult {
    DescribeConfigsResult {
        error_code: error.into(),
        error_message: Some(message.to_owned()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs: Vec::new(),
    }
}

/// Describes the log levels of this broker.
fn loggers(
    source: &ConfigResolver,
    node_id: BrokerId,
    resource: &DescribeConfigsResource,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..DescribeConfigsResult::default()
    };
    if let Err(reason) = check_broker(&resource.resource_name, node_id) {
        result.error_code = ErrorCode::INVALID_REQUEST.into();
        result.error_message = Some(reason);
        return result;
    }

    let requested = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    let is_requested = |name: &str| requested.is_none_or(|keys| keys.iter().any(|key| key == name));
    let levels = source.log_levels().list().into_iter().filter(|(name, _)| is_requested(name));
    result.configs = levels
        .map(|(name, level)| DescribeConfigsResourceResult {
            name: name.to_owned(),
            value: Some(level.name().to_owned()),
            config_source: DYNAMIC_BROKER_LOGGER_CONFIG,
            ..DescribeConfigsResourceResult::default()
        })
        .collect();
    result
}

fn check_broker(name: &str, expected: BrokerId) -> Result<(), String> {
    if name.is_empty() {
        return Err("Broker id must not be empty".to_owned());
    }

    match name.parse::<i32>() {
        Err(_) => Err(format!("Broker id must be an integer, but it is: {name}")),
        Ok(id) if id != expected.0 => {
            Err(format!("Unexpected broker id, expected {expected} but received {name}"))
        }
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::config::StaticConfig;
    use ottla_protocol::api::ApiKey;

    use super::*;
    use crate::request::{ConnectionId, RequestContext, RequestId};

    #[test]
    fn resources_after_the_size_limit_get_an_error() {
        let group = |name: &str| DescribeConfigsResource {
            resource_type: ConfigResourceType::Group.id(),
            resource_name: name.to_owned(),
            configuration_keys: None,
        };
        let context = RequestContext {
            api_key: ApiKey::DescribeConfigs,
            api_version: 3,
            correlation_id: 0,
            client_id: None,
            client_address: [127, 0, 0, 1].into(),
            listener: "PLAINTEXT".into(),
            principal: crate::security::Principal::Anonymous,
            usage: None,
        };
        let job = DescribeConfigsJob {
            origin: RequestOrigin {
                request: RequestId { connection: ConnectionId(0), sequence: 0 },
                context,
            },
            request: DescribeConfigsRequest { resources: vec![group("a"), group("b")], ..Default::default() },
            source: ConfigResolver::new(Arc::new(StaticConfig::default()), BrokerId(1)),
            image: Arc::default(),
            authorizer: Authorizer::default(),
            node_id: BrokerId(1),
            _reservation: None,
        };
        let mut sink = ResponseSink::default();
        job.encode(&mut sink, 100);
        let results = DescribeConfigsResponse::from_bytes(&sink.bytes[8..], 3).unwrap().results;
        let results: Vec<_> =
            results.iter().map(|result| (result.error_code, result.configs.is_empty())).collect();
        assert_eq!(results, [(0, false), (44, true)]);
    }
}
