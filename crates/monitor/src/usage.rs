//! The usage of connections, and the pages in which a shard reports it.

use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::request::connection::ClientSoftware;
use ottla_broker::security::Principal;
use ottla_broker::telemetry::TelemetryQueue;
use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::api::ApiKey;
use ottla_protocol::time::Monotonic;

use crate::expiry::Certificate;

/// Maximum size in bytes of a reported client id. The protocol allows 32 KiB.
const CLIENT_ID_SIZE_MAX: usize = 255;

/// The work that a client has caused in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Number of requests.
    pub request_count: u64,
    /// Bytes received from the client.
    pub bytes_in: u64,
    /// Bytes sent to the client.
    pub bytes_out: u64,
    /// Time for which quotas muted the client.
    pub throttle_time: Duration,
}

/// One connection at the time of a sample.
#[derive(Clone, Debug)]
pub struct ConnectionSample {
    /// The client id of its latest request, after [`reported_client_id`].
    pub client_id: Arc<str>,
    /// `None` before a SASL login has completed, and before the first request.
    pub principal: Option<Principal>,
    /// The client's address.
    pub address: SocketAddr,
    /// The name of the listener.
    pub listener: Arc<str>,
    /// The client's library, as ApiVersions names it.
    pub software: ClientSoftware,
    /// The time at which the connection was accepted.
    pub opened_at: Monotonic,
    /// `true` if another broker replicates or sends heartbeats on it.
    pub is_inter_broker: bool,
    /// The usage since `opened_at`.
    pub total: Usage,
    /// The usage since the previous sample.
    pub recent: Usage,
    /// The quota of its latest throttle time.
    pub throttled_by: Option<ClientQuotaType>,
    /// The highest stage of its requests.
    pub stage: Stage,
    /// The certificate of the client's chain that expires first, if the client has sent one.
    pub certificate: Option<Arc<Certificate>>,
}

/// The progress of a client from its bootstrap address to the address that a broker advertises.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The client has not asked for the addresses of brokers.
    #[default]
    Connected,
    /// The client has asked for the addresses.
    Bootstrapped,
    /// The client has sent a request that it normally sends to an advertised address.
    Arrived,
}

impl Stage {
    /// Returns the stage that a request of `api` shows.
    #[must_use]
    pub fn of(api: ApiKey) -> Self {
        match api {
            ApiKey::ApiVersions
            | ApiKey::SaslHandshake
            | ApiKey::SaslAuthenticate
            | ApiKey::InitProducerId
            | ApiKey::GetTelemetrySubscriptions
            | ApiKey::PushTelemetry => Self::Connected,
            ApiKey::Metadata | ApiKey::DescribeCluster | ApiKey::FindCoordinator => Self::Bootstrapped,
            _ => Self::Arrived,
        }
    }
}

/// A part of a shard's connections.
#[derive(Default)]
pub struct ConnectionPage {
    /// The connections that are open.
    pub open: Vec<ConnectionSample>,
    /// The rest of the sample, if this page is the last one.
    pub end: Option<SampleEnd>,
}

/// The events on a shard since the previous sample.
pub struct SampleEnd {
    /// The connections that have closed.
    pub closed: Vec<ConnectionSample>,
    /// The metrics that clients have pushed.
    pub telemetry: TelemetryQueue,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.request_count += other.request_count;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.throttle_time += other.throttle_time;
    }
}

/// Returns a client id as the monitor reports it: empty if it is null, and truncated if it is long.
pub fn reported_client_id(id: Option<&Arc<str>>) -> Arc<str> {
    match id {
        Some(id) if id.len() <= CLIENT_ID_SIZE_MAX => Arc::clone(id),
        Some(id) => format!("{}…", &id[..id.floor_char_boundary(CLIENT_ID_SIZE_MAX)]).into(),
        None => Arc::default(),
    }
}
