//! GetTelemetrySubscriptions and PushTelemetry. A shard only validates a push and queues it for the monitor,
//! which decompresses and decodes it (docs/design/operations.md#client-telemetry).
//!
//! Source: KIP-714; Kafka `ClientMetricsManager`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use ottla_protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;
use ottla_protocol::messages::push_telemetry_response::PushTelemetryResponse;
use ottla_protocol::record::Compression;
use ottla_protocol::time::Now;
use ottla_protocol::types::Uuid;
use ottla_protocol::wire::{DecodeError, Reader};

use crate::request::connection::{ClientSoftware, ConnectionState};
use crate::request::{ConnectionId, RequestOrigin};
use crate::shard::context::ShardContext;
use crate::telemetry::subscriptions::{ClientProperties, ClientSubscription, Subscriptions};
use crate::telemetry::{TelemetryPush, TelemetryQueue};

/// zstd, lz4, gzip, snappy: in the order of preference.
const COMPRESSION_TYPES: [i8; 4] = [4, 3, 1, 2];
/// Maximum bytes of the pushes that wait for the monitor, on all shards together.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Estimated size in bytes of a queued push, without its payload and client id.
const PUSH_OVERHEAD: usize = 256;

/// The telemetry state of one shard.
pub(crate) struct Telemetry {
    subscriptions: Subscriptions,
    senders: BTreeMap<ConnectionId, Sender>,
    pub queue: TelemetryQueue,
}

/// An open connection that has sent a telemetry request.
struct Sender {
    software: ClientSoftware,
    address: SocketAddr,
    /// The id in its latest request. A connection holds one instance, so that it cannot evict others.
    instance_id: Option<Uuid>,
}

/// A PushTelemetry request that borrows its payload.
pub(super) struct PushView<'a> {
    instance_id: Uuid,
    subscription_id: i32,
    is_terminating: bool,
    compression_type: i8,
    payload: &'a [u8],
}

impl Telemetry {
    pub fn new(cx: &ShardContext) -> Self {
        Self { subscriptions: load(cx), senders: BTreeMap::new(), queue: TelemetryQueue::default() }
    }

    /// Returns `true` if ApiVersions lists the two APIs. Clients that see them start to send them.
    pub fn is_advertised(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    pub fn on_metadata(&mut self, cx: &ShardContext, changes: &MetadataChanges) {
        if changes.configs.iter().any(|resource| resource.kind == ConfigResourceType::ClientMetrics) {
            self.subscriptions = load(cx);
        }
    }

    /// Records the properties of a connection that its requests lack. It precedes each telemetry request.
    pub fn register(&mut self, connection: &ConnectionState) {
        self.senders.entry(connection.id()).or_insert_with(|| Sender {
            software: connection.software().clone(),
            address: connection.remote_addr(),
            instance_id: None,
        });
    }

    pub fn disconnected(&mut self, cx: &ShardContext, connection: ConnectionId) {
        if let Some(Sender { instance_id: Some(id), .. }) = self.senders.remove(&connection) {
            cx.budgets.client_instances.release(id, connection);
        }
    }

    /// Handles a GetTelemetrySubscriptions. A client without an instance id gets a new one.
    pub(super) fn get_subscriptions(
        &mut self,
        cx: &mut ShardContext,
        origin: &RequestOrigin,
        request: &GetTelemetrySubscriptionsRequest,
        now: Now,
    ) -> GetTelemetrySubscriptionsResponse {
        let mut id = request.client_instance_id;
        while id.is_zero() {
            // A client that could predict the id of another could get that one throttled.
            id = Uuid::from_random_bits(u128::from_be_bytes(cx.secrets.bytes())).unwrap_or(Uuid::ZERO);
        }

        if is_reserved(id) {
            return GetTelemetrySubscriptionsResponse::from_error(ErrorCode::INVALID_REQUEST);
        }

        let response = self.subscription_of(cx, origin, id).and_then(|subscription| {
            cx.budgets.client_instances.update(
                id,
                origin.request.connection,
                &subscription,
                now.mono,
                |instance| instance.on_get(subscription.interval(), now.mono),
            )?;
            Ok(GetTelemetrySubscriptionsResponse {
                client_instance_id: id,
                subscription_id: subscription.id,
                accepted_compression_types: COMPRESSION_TYPES.to_vec(),
                push_interval_ms: subscription.interval_ms,
                telemetry_max_bytes: cx.config.monitor.telemetry_bytes_max,
                delta_temporality: true,
                requested_metrics: subscription.metrics.into_iter().map(str::to_owned).collect(),
                ..GetTelemetrySubscriptionsResponse::default()
            })
        });
        response.unwrap_or_else(GetTelemetrySubscriptionsResponse::from_error)
    }

    pub(super) fn push(
        &mut self,
        cx: &ShardContext,
        origin: &RequestOrigin,
        request: &PushView<'_>,
        now: Now,
    ) -> PushTelemetryResponse {
        PushTelemetryResponse::from_error(
            self.accept(cx, origin, request, now).err().unwrap_or(ErrorCode::NONE),
        )
    }

    /// Validates a push, and queues it for the monitor.
    ///
    /// Errors: the error code of the response, if the push is invalid or not due.
    fn accept(
        &mut self,
        cx: &ShardContext,
        origin: &RequestOrigin,
        request: &PushView<'_>,
        now: Now,
    ) -> Result<(), ErrorCode> {
        let &PushView { instance_id, payload, .. } = request;
        let connection = origin.request.connection;

        if is_reserved(instance_id) {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let subscription = self.subscription_of(cx, origin, instance_id)?;
        let validity = request.validate(&subscription, cx.config.monitor.telemetry_bytes_max);
        let compression = cx.budgets.client_instances.update(
            instance_id,
            connection,
            &subscription,
            now.mono,
            |instance| instance.on_push(request.is_terminating, validity, subscription.interval(), now.mono),
        )?;

        if payload.is_empty() || subscription.metrics.is_empty() {
            return Ok(());
        }

        let expiry = subscription.expiry();
        let context = origin.context.clone();

        // Only the latest values are kept, so this push replaces the connection's previous one.
        self.queue.pushes.remove(&connection);
        let size = PUSH_OVERHEAD + payload.len() + context.client_id.as_deref().map_or(0, str::len);
        // An error would make the client stop pushing permanently, so a full queue is not reported to it.
        let Some(_memory) =
            cx.budgets.telemetry_bytes.of(&cx.tenant(&context)).try_reserve(size, QUEUE_BYTES_MAX)
        else {
            self.queue.dropped_count += 1;
            return Ok(());
        };

        let payload = Bytes::copy_from_slice(payload);
        let received_at = now.wall;
        let push = TelemetryPush { context, instance_id, received_at, expiry, compression, payload, _memory };
        self.queue.pushes.insert(connection, push);
        Ok(())
    }

    /// Makes `instance_id` the instance of the request's connection, and returns its subscription.
    fn subscription_of(
        &mut self,
        cx: &ShardContext,
        RequestOrigin { request, context }: &RequestOrigin,
        instance_id: Uuid,
    ) -> Result<ClientSubscription<'_>, ErrorCode> {
        let sender = self.senders.get_mut(&request.connection).ok_or(ErrorCode::INVALID_REQUEST)?;
        if let Some(previous) = sender.instance_id.replace(instance_id).filter(|id| *id != instance_id) {
            cx.budgets.client_instances.release(previous, request.connection);
        }

        let client_id = context.client_id.as_deref();
        let software = &sender.software;
        let address = sender.address;
        Ok(self.subscriptions.of(&ClientProperties { instance_id, client_id, software, address }))
    }
}

impl<'a> PushView<'a> {
    /// Decodes a request of version 0. Unlike the schema it accepts a null payload, which librdkafka sends if
    /// it has none of the requested metrics.
    pub(super) fn new(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(body);
        reader.set_flexible(true);
        let view = Self {
            instance_id: reader.uuid()?,
            subscription_id: reader.i32()?,
            is_terminating: reader.bool()?,
            compression_type: reader.i8()?,
            payload: reader.nullable_slice()?.unwrap_or_default(),
        };
        reader.skip_tagged_fields()?;
        Ok(view)
    }

    fn validate(
        &self,
        subscription: &ClientSubscription<'_>,
        size_max: i32,
    ) -> Result<Compression, ErrorCode> {
        if self.subscription_id != subscription.id {
            return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        }
        let compression = Compression::from_code(self.compression_type.cast_unsigned())
            .map_err(|_| ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)?;
        let is_too_large = self.payload.len() > usize::try_from(size_max).unwrap_or(0);
        if is_too_large { Err(ErrorCode::TELEMETRY_TOO_LARGE) } else { Ok(compression) }
    }
}

/// Reads the subscriptions from the metadata image. All shards do so, and only the first logs the problems.
fn load(cx: &ShardContext) -> Subscriptions {
    let subscriptions = Subscriptions::new(&cx.image);
    if cx.id.0 == 0 {
        subscriptions.log_unsupported_patterns();
    }
    subscriptions
}

/// Returns `true` for the ids 0 and 1, which no client instance may have. Source: Kafka `Uuid.RESERVED`.
fn is_reserved(id: Uuid) -> bool {
    id.as_u128() <= 1
}
