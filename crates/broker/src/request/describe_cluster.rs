//! DescribeCluster: the cluster's id, controller and brokers.
//!
//! Source: KIP-700, KIP-919, KIP-1073; Kafka `AuthHelper.computeDescribeClusterResponse`.

use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use ottla_protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};
use ottla_protocol::types::BrokerId;

use crate::request::RequestContext;
use crate::security::operations;

/// `EndpointType` of brokers.
const BROKERS: i8 = 1;
/// `EndpointType` of controllers.
const CONTROLLERS: i8 = 2;

/// Describes the brokers that have an endpoint on the request's listener. Fenced brokers are included only on
/// request. The first unfenced broker is reported as the controller.
pub(crate) fn brokers(
    cluster_id: &str,
    image: &MetadataImage,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != BROKERS {
        return rejected(request.endpoint_type, "BROKER");
    }

    let brokers = image.cluster.brokers.values();
    let brokers =
        brokers.filter(|broker| !broker.fenced || request.include_fenced_brokers).filter_map(|broker| {
            broker.endpoint(&context.listener).map(|endpoint| DescribeClusterBroker {
                broker_id: broker.id.0,
                host: endpoint.host.clone(),
                port: endpoint.port.into(),
                rack: broker.rack.as_deref().map(str::to_owned),
                is_fenced: broker.fenced,
            })
        });

    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: cluster_id.to_owned(),
        controller_id: image.cluster.unfenced_brokers().next().map_or(BrokerId::NONE, |broker| broker.id).0,
        brokers: brokers.collect(),
        cluster_authorized_operations: operations(request),
        ..DescribeClusterResponse::default()
    }
}

/// Describes the registered controllers that have an endpoint on the request's listener. `active` is the
/// quorum's leader, if there is one.
pub(crate) fn controllers(
    cluster_id: &str,
    image: &MetadataImage,
    active: Option<BrokerId>,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != CONTROLLERS {
        return rejected(request.endpoint_type, "CONTROLLER");
    }

    // An admin client would wait for a controller to appear in an empty list. The cluster's id lets a copy of
    // this controller recognize its original.
    if !image.features.metadata_version_or_minimum().is_controller_registration_supported() {
        return DescribeClusterResponse {
            error_message: Some("Controllers register only from metadata.version 3.7-IV0 on.".to_owned()),
            cluster_id: cluster_id.to_owned(),
            ..DescribeClusterResponse::from_error(ErrorCode::UNSUPPORTED_VERSION)
        };
    }

    let controllers = image.cluster.controllers.values().filter_map(|controller| {
        let endpoint = controller.endpoints.iter().find(|endpoint| endpoint.listener == *context.listener);
        endpoint.map(|endpoint| DescribeClusterBroker {
            broker_id: controller.id.0,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            rack: None,
            is_fenced: false,
        })
    });

    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: cluster_id.to_owned(),
        controller_id: active.unwrap_or(BrokerId::NONE).0,
        brokers: controllers.collect(),
        cluster_authorized_operations: operations(request),
        ..DescribeClusterResponse::default()
    }
}

fn operations(request: &DescribeClusterRequest) -> i32 {
    if request.include_cluster_authorized_operations {
        operations::CLUSTER
    } else {
        operations::NOT_REQUESTED
    }
}

/// Returns the error response for a request with another `endpoint_type` than `here`, that of the listener.
fn rejected(endpoint_type: i8, here: &str) -> DescribeClusterResponse {
    let wanted = match endpoint_type {
        BROKERS => Some("BROKER"),
        CONTROLLERS => Some("CONTROLLER"),
        _ => None,
    };

    let (error, message) = match wanted {
        Some(wanted) => {
            let message = format!(
                "The request was sent to an endpoint of type {here}, but we wanted an endpoint of type {wanted}"
            );
            (ErrorCode::MISMATCHED_ENDPOINT_TYPE, message)
        }
        None => (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("Unsupported endpoint type {endpoint_type}")),
    };
    DescribeClusterResponse { error_message: Some(message), ..DescribeClusterResponse::from_error(error) }
}
