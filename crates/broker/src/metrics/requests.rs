//! The number, errors and times of requests. Source: Kafka `RequestMetrics`.

use std::collections::BTreeMap;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;

use super::Histogram;

/// The metrics of the APIs that were used.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestMetrics {
    /// The counts and times of each kind of request.
    pub kinds: BTreeMap<RequestKind, Box<ApiMetrics>>,
    /// The number of times that an error code, including `NONE`, was in a response.
    pub errors: BTreeMap<(ApiKey, ErrorCode), u64>,
}

/// The API of a request, with the two kinds of Fetch apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestKind {
    /// The API.
    pub api: ApiKey,
    /// `true` for the Fetch of a follower, also of the metadata log.
    pub is_from_follower: bool,
}

/// The counts and times of one kind of request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApiMetrics {
    /// The number of started requests of each version.
    pub versions: BTreeMap<i16, u64>,
    /// The time from the start of a request to its response.
    pub total_time: Histogram,
    /// The measurements of `total_time` whose requests waited for a quota or a budget.
    pub held_total_time: Histogram,
    /// The time in the pipeline and the handler, on the connection's shard.
    pub local_time: Histogram,
    /// The rest of the total time, in which the response was deferred.
    pub remote_time: Histogram,
    /// The time for which the connection was muted after the response.
    pub throttle_time: Histogram,
}

impl RequestKind {
    /// Returns the kind of a request that is not a follower's Fetch.
    #[must_use]
    pub fn of(api: ApiKey) -> Self {
        Self { api, is_from_follower: false }
    }
}

impl RequestMetrics {
    pub(super) fn add(&mut self, other: &Self) {
        for (kind, other) in &other.kinds {
            self.kind_mut(*kind).add(other);
        }
        for (key, count) in &other.errors {
            *self.errors.entry(*key).or_default() += count;
        }
    }

    pub(crate) fn kind_mut(&mut self, kind: RequestKind) -> &mut ApiMetrics {
        self.kinds.entry(kind).or_default()
    }

    /// Counts the error codes of a response.
    pub(crate) fn count_errors(&mut self, api: ApiKey, codes: impl IntoIterator<Item = i16>) {
        let mut successes = 0;
        codes.into_iter().for_each(|code| match ErrorCode(code) {
            ErrorCode::NONE => successes += 1,
            error => *self.errors.entry((api, error)).or_default() += 1,
        });
        if successes > 0 {
            *self.errors.entry((api, ErrorCode::NONE)).or_default() += successes;
        }
    }
}

impl ApiMetrics {
    /// Adds the counts and times of `other`.
    pub fn add(&mut self, other: &Self) {
        for (version, count) in &other.versions {
            *self.versions.entry(*version).or_default() += count;
        }
        self.total_time.add(&other.total_time);
        self.held_total_time.add(&other.held_total_time);
        self.local_time.add(&other.local_time);
        self.remote_time.add(&other.remote_time);
        self.throttle_time.add(&other.throttle_time);
    }
}
