//! The metadata of one topic.
//!
//! It bypasses the client's cache, which would request every topic that the user has ever opened with each
//! refresh, and would wait for a missing topic to appear.

use std::time::Duration;

use axum::http::StatusCode;
use ottla_client::{ApiError, AutoCreate, Client};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_protocol::types::BrokerId;

use crate::HttpError;

/// Maximum time to wait for the response to one request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a topic's name. Source: Kafka `Topic.MAX_NAME_LENGTH`.
const NAME_LENGTH_MAX: usize = 249;
/// The topic without which remote segments are lost. As in Kafka, Metadata does not mark it as internal.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";

/// Returns the current metadata of a topic, with its partitions sorted by index. It never creates the topic.
///
/// Errors: the topic does not exist, the user may not describe it, or no broker responds.
pub(super) async fn describe(client: &Client, name: &str) -> Result<MetadataResponseTopic, HttpError> {
    check_name(name)?;

    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };

    let exchange = async {
        let response = client.send_to_any(&request).await?;

        // The caller may send requests to a leader in this response, so the client must know every broker.
        let known = client.cluster();
        if response.brokers.iter().any(|broker| !known.brokers.contains_key(&BrokerId(broker.node_id))) {
            client.refresh(&[], AutoCreate::Forbidden).await?;
        }
        response.topics.into_iter().next().ok_or(ottla_client::Error::MissingResult)
    };
    let mut topic = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| {
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "no broker returned the topic's metadata; try again")
    })??;

    match ErrorCode(topic.error_code) {
        ErrorCode::NONE => {}
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_TOPIC_EXCEPTION => {
            return Err(HttpError::not_found(format!("topic `{name}` does not exist")));
        }
        code => return Err(rejection(format!("describe topic `{name}`"), code, None)),
    }

    topic.is_internal |= name == REMOTE_LOG_METADATA;
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    Ok(topic)
}

/// Rejects a name that is too long for a topic. The brokers check the other rules.
pub(super) fn check_name(name: &str) -> Result<(), HttpError> {
    if name.is_empty() || name.len() > NAME_LENGTH_MAX {
        return Err(HttpError::bad_request(format!("a topic's name has 1 to {NAME_LENGTH_MAX} characters")));
    }
    Ok(())
}

/// Returns the error for an operation that a broker has rejected.
pub(super) fn rejection(operation: String, code: ErrorCode, message: Option<String>) -> HttpError {
    ottla_client::Error::Api { what: operation, error: ApiError { code, message } }.into()
}

/// Returns the error for a partition that a topic with `count` partitions does not have.
pub(super) fn no_such_partition(partition: usize, count: usize) -> HttpError {
    let last = count.saturating_sub(1);
    HttpError::not_found(format!("the topic has no partition {partition}; choose one from 0 to {last}"))
}
