//! ApiVersions: the APIs, versions and features that this broker supports.
//!
//! Source: KIP-511, KIP-584; Kafka `ApiVersionsResponse`, `SimpleApiVersionManager`.

use ottla_metadata::features::{KRAFT_VERSION, supported_features};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use ottla_protocol::wire::Writer;

use super::{Apis, listener_kind, produce};
use crate::request::RequestContext;
use crate::request::connection::ClientSoftware;
use crate::request::response::{self, FrameWriter, ResponseSink};
use crate::request::route::is_served;
use crate::shard::context::ShardContext;

/// APIs that are always served, but advertised only while a subscription exists
/// (docs/design/operations.md#client-telemetry).
const TELEMETRY_APIS: &[ApiKey] = &[ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry];

/// Cache of encoded response bodies. A response stays the same until the metadata image changes.
#[derive(Default)]
pub(crate) struct ApiVersionsCache(Vec<CachedResponse>);

/// An encoded response `body`. The other fields are the key: everything besides the image on which it
/// depends.
struct CachedResponse {
    listener: Listener,
    version: i16,
    kraft_version: i16,
    has_extensions: bool,
    body: Vec<u8>,
}

impl ApiVersionsCache {
    /// Clears the cache, because the metadata image has changed.
    pub fn invalidate(&mut self) {
        self.0.clear();
    }
}

/// Writes the response to `sink`. It is encoded only if the cache lacks it.
pub(crate) fn handle(
    apis: &mut Apis<'_>,
    context: &RequestContext,
    request: &ApiVersionsRequest,
    sink: &mut ResponseSink,
) {
    let version = context.api_version;
    if let Err(error) = check(apis.cx, version, request) {
        let response = ApiVersionsResponse::from_error(error);
        return response::encode(sink, context, &response);
    }

    let listener = listener_kind(apis.cx, &context.listener);
    let kraft_version = apis.cx.identity.kraft_version.get();
    // Other clients have no use for Ottla's own APIs, and some allocate a table that is as large as the
    // highest API key.
    let has_extensions = request.client_software_name == "ottla-client";

    let is_match = |cached: &CachedResponse| {
        (cached.listener, cached.version, cached.kraft_version) == (listener, version, kraft_version)
            && cached.has_extensions == has_extensions
    };
    let index = if let Some(index) = apis.state.api_versions.0.iter().position(is_match) {
        index
    } else {
        let mut response = describe(&apis.cx.image, listener, version, kraft_version, has_extensions);
        if !apis.state.telemetry.is_advertised() {
            response.api_keys.retain(|entry| !TELEMETRY_APIS.iter().any(|api| entry.api_key == *api as i16));
        }

        let mut body = Writer::new();
        response.encode(&mut body, version);
        let cached =
            CachedResponse { listener, version, kraft_version, has_extensions, body: body.into_vec() };
        apis.state.api_versions.0.push(cached);
        apis.state.api_versions.0.len() - 1
    };

    let mut frame = FrameWriter::begin(sink, context);
    frame.writer.raw(&apis.state.api_versions.0[index].body);
    frame.end();
}

/// Checks the client's software, and the cluster and the node that the client expects to reach.
///
/// Errors: `INVALID_REQUEST` for an invalid software name or version; `REBOOTSTRAP_REQUIRED` if the client
/// expects another cluster or node.
pub(super) fn check(cx: &ShardContext, version: i16, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    if version >= 3
        && !(ClientSoftware::is_valid(&request.client_software_name)
            && ClientSoftware::is_valid(&request.client_software_version))
    {
        return Err(ErrorCode::INVALID_REQUEST);
    }

    let identity = &cx.identity;
    let is_other_cluster = request.cluster_id.as_ref().is_some_and(|id| *id != identity.cluster_id);
    let is_other_node = request.node_id >= 0 && request.node_id != identity.node_id.0;
    if version >= 5 && (is_other_cluster || is_other_node) {
        return Err(ErrorCode::REBOOTSTRAP_REQUIRED);
    }

    Ok(())
}

/// Builds the response of `version` for a listener. It lists Ottla's own APIs only if `has_extensions` is
/// set.
fn describe(
    image: &MetadataImage,
    listener: Listener,
    version: i16,
    kraft_version: i16,
    has_extensions: bool,
) -> ApiVersionsResponse {
    let apis = ApiKey::ALL.iter().filter(|api| is_served(**api, listener));
    let apis = apis.filter(|api| has_extensions || !api.is_extension());

    // Before version 4, a response must not list a feature whose minimum version is 0.
    let supported = supported_features().into_iter().filter(|(_, range)| version >= 4 || range.min > 0);

    ApiVersionsResponse {
        api_keys: apis.map(|api| advertised_with(image, *api)).collect(),
        supported_features: supported
            .map(|(name, range)| SupportedFeatureKey {
                name: name.to_owned(),
                min_version: range.min,
                max_version: range.max,
            })
            .collect(),
        finalized_features_epoch: image.provenance.last_contained_offset.0,
        finalized_features: image
            .features
            .finalized()
            .into_iter()
            .chain((kraft_version > 0).then(|| (KRAFT_VERSION.to_owned(), kraft_version)))
            .map(|(name, level)| FinalizedFeatureKey {
                name,
                max_version_level: level,
                min_version_level: level,
            })
            .collect(),
        ..ApiVersionsResponse::default()
    }
}

/// Rejects a request of an unsupported version. The response has version 0, which every client can decode,
/// and lists the version range of ApiVersions only.
pub(crate) fn reject_version(sink: &mut ResponseSink, correlation_id: i32) {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION.into(),
        api_keys: vec![advertised(ApiKey::ApiVersions)],
        ..ApiVersionsResponse::default()
    };
    let mut frame = FrameWriter::begin_in(sink, ApiKey::ApiVersions, 0, correlation_id);
    response.encode(&mut frame.writer, 0);
    frame.end();
}

fn advertised(api: ApiKey) -> ApiVersion {
    ApiVersion {
        api_key: api.into(),
        min_version: api.advertised_min_version(),
        max_version: api.max_stable_version(),
    }
}

/// Returns the version range of `api`. While a rollback to ZooKeeper is enabled, the range of Produce lacks
/// the versions with topic ids.
///
/// After a takeover from ZooKeeper, a producer may still have metadata without topic ids. The Java producer
/// would send zero ids, fail to match the response, and leave the batches in flight until they time out.
fn advertised_with(image: &MetadataImage, api: ApiKey) -> ApiVersion {
    match api {
        ApiKey::Produce if image.is_zookeeper_rollback_enabled() => {
            ApiVersion { max_version: produce::TOPIC_IDS_FROM - 1, ..advertised(api) }
        }
        _ => advertised(api),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_name_allows_dots_and_dashes_only_inside() {
        for good in ["a", "apache-kafka-java", "4.3.1", "v1-beta.2"] {
            assert!(ClientSoftware::is_valid(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä", "a_b"] {
            assert!(!ClientSoftware::is_valid(bad), "{bad}");
        }
    }
}
