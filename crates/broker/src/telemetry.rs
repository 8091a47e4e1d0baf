//! Client telemetry: the subscriptions, the state of each client instance, and the pushed metrics that wait
//! for the monitor (docs/design/operations.md#client-telemetry).
//!
//! Source: KIP-714; Kafka `ClientMetricsManager`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::budget::Reservation;
use ottla_protocol::record::Compression;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Uuid;

use crate::request::{ConnectionId, RequestContext};

pub(crate) mod instances;
pub(crate) mod subscriptions;

/// The metrics of an accepted PushTelemetry request. They are untrusted, and not decompressed yet.
#[derive(Debug)]
pub struct TelemetryPush {
    /// The sender, which the payload does not name.
    pub context: RequestContext,
    /// The client instance id.
    pub instance_id: Uuid,
    /// The time of the request.
    pub received_at: Timestamp,
    /// Time after which the instance counts as gone, unless it pushes again.
    pub expiry: Duration,
    /// The codec of `payload`.
    pub compression: Compression,
    /// An OTLP `MetricsData` message.
    pub payload: Bytes,
    /// The push's share of the broker's limit for queued pushes.
    pub(crate) _memory: Reservation,
}

/// The pushes that a shard has accepted since the monitor last took them.
#[derive(Debug, Default)]
pub struct TelemetryQueue {
    /// The latest push of each connection.
    pub pushes: BTreeMap<ConnectionId, TelemetryPush>,
    /// Number of pushes that were discarded, because the broker's queues were full.
    pub dropped_count: u64,
}
