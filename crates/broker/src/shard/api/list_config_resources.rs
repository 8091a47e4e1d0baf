//! ListConfigResources: the resources that have configs.
//!
//! Source: KIP-1000, KIP-1142; Kafka `KafkaApis.handleListConfigResources`.

use std::collections::BTreeSet;

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use ottla_protocol::messages::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};

use crate::shard::context::ShardContext;

const ALL: [ConfigResourceType; 5] = [
    ConfigResourceType::Topic,
    ConfigResourceType::Broker,
    ConfigResourceType::BrokerLogger,
    ConfigResourceType::ClientMetrics,
    ConfigResourceType::Group,
];

/// Lists the resources of the requested types, or of all types if the request names none. Version 0 lists
/// only the subscriptions to client metrics.
pub(crate) fn handle(
    cx: &ShardContext,
    version: i16,
    request: &ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let requested: Result<BTreeSet<_>, ()> =
        request.resource_types.iter().map(|id| ConfigResourceType::from_id(*id).ok_or(())).collect();
    let types = match requested {
        Err(()) => return ListConfigResourcesResponse::from_error(ErrorCode::UNSUPPORTED_VERSION),
        Ok(_) if version == 0 => BTreeSet::from([ConfigResourceType::ClientMetrics]),
        Ok(types) if types.is_empty() => BTreeSet::from(ALL),
        Ok(types) => types,
    };

    let resources = types.into_iter().flat_map(|kind| {
        names(cx, kind)
            .into_iter()
            .map(move |resource_name| ConfigResource { resource_name, resource_type: kind.id() })
    });
    ListConfigResourcesResponse {
        config_resources: resources.collect(),
        ..ListConfigResourcesResponse::default()
    }
}

/// Returns the names of all topics or brokers, or of the groups or subscriptions that have a config.
fn names(cx: &ShardContext, kind: ConfigResourceType) -> Vec<String> {
    let image = &cx.image;
    match kind {
        ConfigResourceType::Topic => image.topics.iter().map(|topic| topic.name.to_string()).collect(),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            image.cluster.brokers.keys().map(ToString::to_string).collect()
        }
        ConfigResourceType::ClientMetrics | ConfigResourceType::Group => {
            let of_kind = image.configs.iter().filter(|(resource, _)| resource.kind == kind);
            of_kind.map(|(resource, _)| resource.name.to_string()).collect()
        }
    }
}
