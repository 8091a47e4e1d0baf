//! API version negotiation, which runs when a connection opens.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::api_versions_request::ApiVersionsRequest;
use ottla_protocol::messages::api_versions_response::ApiVersionsResponse;
use ottla_protocol::messages::{Message, Request};
use ottla_protocol::wire::Reader;

use crate::error::{ConnectFailure, RequestError};

/// The client software name and version reported to the broker (KIP-511). Brokers allow letters, digits, `-`
/// and `.`.
const SOFTWARE_NAME: &str = env!("CARGO_PKG_NAME");
const SOFTWARE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The API version ranges that a broker supports, and the cluster's finalized features.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersions {
    ranges: BTreeMap<i16, (i16, i16)>,
    features: BTreeMap<String, i16>,
    supported_features: BTreeMap<String, RangeInclusive<i16>>,
}

impl ApiVersions {
    /// Returns the broker's version range for `key`, or `None` if it does not support that API.
    #[must_use]
    pub fn range(&self, key: ApiKey) -> Option<RangeInclusive<i16>> {
        self.ranges.get(&key.into()).map(|&(min, max)| min..=max)
    }

    /// Returns every API key that the broker supports with its version range, including keys unknown to this
    /// client.
    pub fn iter(&self) -> impl Iterator<Item = (i16, RangeInclusive<i16>)> + '_ {
        self.ranges.iter().map(|(&key, &(min, max))| (key, min..=max))
    }

    /// Returns the level of a finalized feature such as `metadata.version`, or `None` if the broker reported
    /// none.
    #[must_use]
    pub fn feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// Returns the level of every finalized feature, by name.
    #[must_use]
    pub fn features(&self) -> &BTreeMap<String, i16> {
        &self.features
    }

    /// Returns the levels that the broker supports, by feature name.
    #[must_use]
    pub fn supported_features(&self) -> &BTreeMap<String, RangeInclusive<i16>> {
        &self.supported_features
    }

    /// Returns the highest version of `R` that both sides support.
    ///
    /// Errors: [`RequestError::UnsupportedVersion`] if there is none.
    pub fn pick<R: Request>(&self) -> Result<i16, RequestError> {
        self.pick_within::<R>(*R::VERSIONS.start(), *R::VERSIONS.end())
    }

    /// Returns the highest version of `R` in `min..=max` that both sides support. Use it when a request needs
    /// a field that only some versions have.
    pub fn pick_within<R: Request>(&self, min: i16, max: i16) -> Result<i16, RequestError> {
        let needed = min.max(*R::VERSIONS.start())..=max.min(*R::VERSIONS.end());
        self.pick_of(R::API_KEY, needed)
    }

    /// Returns the highest version of `api` in `needed` that the broker supports.
    pub fn pick_of(&self, api: ApiKey, needed: RangeInclusive<i16>) -> Result<i16, RequestError> {
        let (needed_min, needed_max) = needed.into_inner();
        let broker = self.range(api);

        // If the broker lacks the API, the two bounds form an empty range.
        let version = broker.as_ref().map_or(i16::MIN, |range| needed_max.min(*range.end()));
        let lowest = broker.as_ref().map_or(i16::MAX, |range| needed_min.max(*range.start()));
        if version >= lowest {
            return Ok(version);
        }

        let broker =
            broker.map_or_else(|| "none".to_owned(), |range| format!("{} to {}", range.start(), range.end()));
        Err(RequestError::UnsupportedVersion { api: api.name(), needed_min, needed_max, broker })
    }
}

impl From<&ApiVersionsResponse> for ApiVersions {
    fn from(response: &ApiVersionsResponse) -> Self {
        Self {
            ranges: response
                .api_keys
                .iter()
                .map(|api| (api.api_key, (api.min_version, api.max_version)))
                .collect_map(),
            features: response
                .finalized_features
                .iter()
                .map(|feature| (feature.name.clone(), feature.max_version_level))
                .collect_map(),
            supported_features: response
                .supported_features
                .iter()
                .map(|feature| (feature.name.clone(), feature.min_version..=feature.max_version))
                .collect_map(),
        }
    }
}

/// The state of the ApiVersions handshake. A broker that does not support the latest ApiVersions version
/// responds in version 0 with the range that it supports, and the client retries once within that range.
/// Source: KIP-35, KIP-511.
pub(crate) struct Negotiation {
    /// The version for the retry, set after an UNSUPPORTED_VERSION response.
    fallback_version: Option<i16>,
}

impl Negotiation {
    pub(crate) fn new() -> Self {
        Self { fallback_version: None }
    }

    /// Returns the next request and its version.
    pub(crate) fn next_request(&self) -> (ApiVersionsRequest, i16) {
        let request = ApiVersionsRequest {
            client_software_name: SOFTWARE_NAME.to_owned(),
            client_software_version: SOFTWARE_VERSION.to_owned(),
            ..Default::default()
        };
        (request, self.version())
    }

    /// Handles a response body. Returns `None` if the request must be sent again.
    pub(crate) fn on_response(
        &mut self,
        body: Result<Bytes, RequestError>,
    ) -> Result<Option<ApiVersions>, ConnectFailure> {
        let response = body.and_then(|body| decode(&body, self.version()));
        let response = response.map_err(|error| ConnectFailure::Handshake(Box::new(error)))?;

        let versions = ApiVersions::from(&response);
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(Some(versions)),
            ErrorCode::UNSUPPORTED_VERSION if self.fallback_version.is_none() => {
                self.fallback_version = Some(versions.pick::<ApiVersionsRequest>().unwrap_or(0));
                Ok(None)
            }
            code => Err(ConnectFailure::Rejected(code)),
        }
    }

    fn version(&self) -> i16 {
        self.fallback_version.unwrap_or(*ApiVersionsRequest::VERSIONS.end())
    }
}

/// Decodes an ApiVersions response. The error code comes first in every version, and UNSUPPORTED_VERSION
/// implies version 0.
fn decode(body: &[u8], version: i16) -> Result<ApiVersionsResponse, RequestError> {
    let code = body.first_chunk().map(|bytes| ErrorCode(i16::from_be_bytes(*bytes)));
    let version = if code == Some(ErrorCode::UNSUPPORTED_VERSION) { 0 } else { version };
    ApiVersionsResponse::decode(&mut Reader::new(body), version).map_err(|error| RequestError::Decode {
        api: ApiVersionsRequest::API_KEY.name(),
        version,
        error,
    })
}
