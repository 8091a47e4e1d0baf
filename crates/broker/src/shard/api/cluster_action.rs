//! What only brokers may ask of a broker, asked through a listener for clients.
//!
//! Nobody is authenticated yet, so the inter-broker listener stands for the right CLUSTER_ACTION, and the others refuse as Kafka refuses
//! whoever lacks it (docs/decisions/0028). Else a client could fetch in a follower's name, and have records acknowledged that no follower has.
//! Source: Kafka `KafkaApis`; CVE-2018-1288.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use ottla_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};

use crate::config::internal_topics::OWN_LISTENER;
use crate::request::RequestContext;
use crate::shard::context::ShardContext;

/// Errors: `CLUSTER_AUTHORIZATION_FAILED` unless the broker asks itself, or the request has come through the inter-broker listener.
pub(super) fn authorize(cx: &ShardContext, context: &RequestContext) -> Result<(), ErrorCode> {
    let is_of_broker = [OWN_LISTENER, &cx.config.node.inter_broker_listener].contains(&&*context.listener);
    if is_of_broker { Ok(()) } else { Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) }
}

/// The response to a Fetch in a follower's name.
pub(super) fn reject_fetch(request: FetchRequest) -> FetchResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| PartitionData {
            partition_index: asked.partition,
            error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.into(),
            high_watermark: -1,
            ..Default::default()
        });
        FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    FetchResponse { responses: topics.collect(), ..Default::default() }
}

/// The response that writes no marker.
pub(super) fn refuse_markers(request: WriteTxnMarkersRequest, error: ErrorCode) -> WriteTxnMarkersResponse {
    let partition =
        |partition_index| WritableTxnMarkerPartitionResult { partition_index, error_code: error.into() };
    let markers = request.markers.into_iter().map(|marker| {
        let topics = marker.topics.into_iter().map(|topic| WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions: topic.partition_indexes.into_iter().map(partition).collect(),
        });
        WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() }
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}
