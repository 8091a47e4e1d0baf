//! The channel from a node in cluster mode to the active controller (Kafka `NodeToControllerChannelManager`).
//!
//! The broker's [`Lifecycle`] requests always go over the network, even if this node is the active
//! controller. Other controller requests are handled locally while this node is active, and otherwise go
//! through the [`Forwarder`].
//!
//! ```text
//! leader known ─► register ─► caught up ─► StartShards ─► logs open ─► unfenced ─► Ready
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use ottla_protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, ProducerId};
use ottla_protocol::wire::Reader;
use ottla_storage::StorageError;
use ottla_storage::clean_shutdown::CleanShutdown;

use crate::message::{NodeRequest, ProducerIdBlock};
use crate::node::api::TIMEOUT_DEFAULT;
use crate::node::boot::Directories;
use crate::node::controller::QuorumController;
use crate::node::forward::{Forwarded, Forwarder};
use crate::node::lifecycle::{
    Lifecycle, LifecycleConfig, LifecycleEvent, LifecycleRequest, LifecycleResponse, LifecycleState,
};
use crate::node::messages::BrokerStart;
use crate::node::{Node, NodeEffect, NodeFailure, Phase};
use crate::peer::{PeerAddress, PeerBody, PeerChannel, PeerRequest, PeerResponse, PeerResponseBody};
use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};
use crate::security::Principal;

/// Backoff between attempts to register the controller.
const REGISTRATION_BACKOFF: Duration = Duration::from_millis(100);
/// Minimum time between deadlines while no active controller is known or heartbeats are suppressed.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(50);
/// Request id of the controller's registration. The broker's requests have the ids up to `u32::MAX`.
const CONTROLLER_REGISTRATION_ID: u64 = 0;
/// Pseudo shard id of the requests that the control plane itself sends to the active controller.
pub(in crate::node) const OWN: ShardId = ShardId(u16::MAX);
/// Maximum time that a broker stays fenced only because its node is not a voter yet.
const VOTER_WAIT_MAX: Duration = Duration::from_secs(10);

/// State of a node's communication with the active controller in cluster mode.
#[derive(Debug)]
pub(in crate::node) struct ControllerChannel {
    /// `None` without the broker role.
    pub(in crate::node) broker: Option<Lifecycle>,
    /// The request id of the broker. It changes when a heartbeat is abandoned.
    broker_request_id: u32,
    /// `None` without the controller role.
    pub(in crate::node) controller: Option<ControllerRegistrationState>,
    /// Timeout of registrations and heartbeats: at most half a session, so that a heartbeat to an
    /// unresponsive controller leaves time for one to its successor.
    lifecycle_timeout: Duration,
    /// `controller.socket.timeout.ms`: the timeout of one attempt of a forwarded request.
    request_timeout: Duration,
    pub(in crate::node) forwarder: Forwarder,
    /// Id and address of the active controller, if known.
    pub(in crate::node) active: Option<(BrokerId, PeerAddress)>,
    /// The quorum epoch of `active`.
    pub(in crate::node) active_epoch: LeaderEpoch,
    /// Time of the last change of `active`.
    pub(in crate::node) active_since: Monotonic,
    /// The log directories, until the broker opens its logs.
    pub(in crate::node) unscanned: Option<UnscannedDirectories>,
    /// `true` between the heartbeat response that unfences the broker and the image that shows it unfenced.
    pub(in crate::node) is_about_to_serve: bool,
    /// Set while the logs are open and the broker stays fenced until this node is a voter, or until this
    /// time.
    voter_deadline: Option<Monotonic>,
}

impl ControllerChannel {
    /// Returns `true` unless the node's broker has yet to register. A second process with a node's id is
    /// rejected as a broker, and must not replace the first one as a controller.
    fn may_register_controller(&self) -> bool {
        self.broker.as_ref().is_none_or(|broker| broker.broker_epoch().is_some())
    }
}

/// The registration requests and lifecycle config of this incarnation.
#[derive(Debug)]
pub(in crate::node) struct RegistrationInfo {
    pub(in crate::node) lifecycle: LifecycleConfig,
    /// `None` without the broker role.
    pub(in crate::node) broker: Option<BrokerRegistrationRequest>,
    /// `None` without the controller role.
    pub(in crate::node) controller: Option<ControllerRegistrationRequest>,
}

impl RegistrationInfo {
    /// Creates the channel, which registers the node as soon as an active controller is known.
    pub(in crate::node) fn into_controller_channel(
        self,
        unscanned: Option<UnscannedDirectories>,
        now: Monotonic,
        seed: u64,
    ) -> Box<ControllerChannel> {
        let Self { lifecycle, broker, controller } = self;
        Box::new(ControllerChannel {
            broker: broker.map(|registration| Lifecycle::new(lifecycle, registration, now, seed)),
            broker_request_id: 1,
            controller: controller.map(|registration| ControllerRegistrationState {
                registration,
                was_registered: false,
                is_in_flight: false,
                next_at: Monotonic(0),
            }),
            lifecycle_timeout: (lifecycle.session_timeout / 2).min(lifecycle.request_timeout),
            request_timeout: lifecycle.request_timeout,
            forwarder: Forwarder::new(),
            active: None,
            is_about_to_serve: false,
            voter_deadline: None,
            active_epoch: LeaderEpoch(0),
            active_since: now,
            unscanned,
        })
    }
}

/// Progress of this controller incarnation's registration.
#[derive(Debug)]
pub(in crate::node) struct ControllerRegistrationState {
    pub(in crate::node) registration: ControllerRegistrationRequest,
    /// `true` if the last registration of this node that an image had was that of this incarnation. If
    /// another one follows it, this process has been replaced.
    pub(in crate::node) was_registered: bool,
    is_in_flight: bool,
    /// The earliest time of the next attempt.
    next_at: Monotonic,
}

/// Log directories that are locked but not yet scanned.
#[derive(Debug)]
pub(in crate::node) struct UnscannedDirectories {
    pub(in crate::node) config: BrokerConfig,
    pub(in crate::node) directories: Directories,
    /// The clean shutdown marker of each directory.
    pub(in crate::node) clean_shutdowns: Vec<Result<Option<CleanShutdown>, StorageError>>,
}

impl Node {
    /// Enters cluster mode once another broker is unfenced, so that this broker can later do a controlled
    /// shutdown like the others.
    pub(in crate::node) fn maybe_enter_cluster_mode(&mut self) {
        let own = self.identity.node_id;
        if self.phase == Phase::Running
            && self.registration_info.is_some()
            && self.published.cluster.unfenced_brokers().any(|broker| broker.id != own)
        {
            self.enter_cluster_mode();
        }
    }

    /// Switches from single-node mode to cluster mode. Does nothing in cluster mode.
    pub(in crate::node) fn enter_cluster_mode(&mut self) {
        let Some(registration_info) = self.registration_info.take() else { return };
        let mut channel =
            registration_info.into_controller_channel(None, self.now.mono, self.random.next_u64());

        // A broker that already serves keeps its epoch, and from now on needs a session like any other.
        if self.phase == Phase::Running {
            channel.broker = channel.broker.map(|broker| broker.of_serving_broker(self.broker_epoch));
            self.effects.extend(channel.broker.as_ref().map(|broker| NodeEffect::Session(broker.session())));
        }
        self.controller_channel = Some(channel);
    }

    /// Sends the registrations, heartbeats and forwarded requests that are due to the active controller.
    pub(in crate::node) fn send_due_requests(&mut self) {
        // This node now handles the requests that did not reach the previous controller.
        if self.control.as_ref().is_some_and(QuorumController::is_active)
            && let Err(failure) = self.handle_unsent_forwards()
        {
            return self.fail(failure);
        }

        self.maybe_unfence();
        self.track_active_controller();

        if self.suppresses_heartbeats() {
            return;
        }

        let Some(control) = &self.control else { return };
        let Some(channel) = &mut self.controller_channel else { return };
        let now = self.now.mono;
        let Some((_, to)) = channel.active.clone() else { return };

        let mut metadata_offset = self.published.provenance.last_contained_offset;
        // The controller considers the broker caught up once this offset reaches that of its registration. If
        // the local log has another history, as after a restore, it may reach that offset without having the
        // registration. The reported offset then stays below it.
        if let Some(broker) = &channel.broker
            && let (Some(epoch), Some(registered)) =
                (broker.broker_epoch(), self.published.cluster.broker(self.identity.node_id))
            && registered.incarnation_id != broker.incarnation_id()
        {
            metadata_offset = metadata_offset.min(Offset(epoch - 1));
        }

        let send = |peer_channel, id, body, timeout| {
            NodeEffect::SendToPeer(PeerRequest { to: to.clone(), channel: peer_channel, id, body, timeout })
        };

        if let Some(request) =
            channel.broker.as_mut().and_then(|broker| broker.poll_request(metadata_offset, now))
        {
            let body = match request {
                LifecycleRequest::Register(request) => PeerBody::new(request),
                LifecycleRequest::Heartbeat(mut request) => {
                    self.clock.report(&mut request, self.now);
                    PeerBody::new(request)
                }
            };
            self.effects.push_back(send(
                PeerChannel::Lifecycle,
                channel.broker_request_id.into(),
                body,
                channel.lifecycle_timeout,
            ));
        }

        // The controller's registration is repeated until the published image has it.
        if channel.may_register_controller()
            && let Some(controller) = &mut channel.controller
            && !controller.is_in_flight
            && controller.next_at <= now
            && !is_registered(controller, &self.published)
        {
            controller.is_in_flight = true;
            let body = PeerBody::new(controller.registration.clone());
            let id = CONTROLLER_REGISTRATION_ID;
            self.effects.push_back(send(PeerChannel::Lifecycle, id, body, channel.lifecycle_timeout));
        }

        // Client requests, which are in envelopes, and this node's own requests each have their own
        // connection.
        while !control.is_active()
            && let Some(outgoing) = channel.forwarder.poll_outgoing(now)
        {
            let body = PeerBody::encoded(outgoing.api_key, outgoing.api_version, outgoing.body);
            let timeout = outgoing.deadline.since(now).min(channel.request_timeout);
            let peer_channel = match outgoing.api_key {
                ApiKey::Envelope => PeerChannel::Forwarding,
                _ => PeerChannel::Controller,
            };
            self.effects.push_back(send(peer_channel, outgoing.id, body, timeout));
        }
    }

    /// Handles a change of the active controller. The same node in a new epoch counts as a new controller: it
    /// has lost its pending requests and broker sessions.
    pub(in crate::node) fn track_active_controller(&mut self) {
        let (Some(control), Some(channel)) = (&self.control, &mut self.controller_channel) else { return };
        let active = control.metadata_log.active_controller();
        let epoch = control.metadata_log.quorum().epoch();
        if channel.active == active && (active.is_none() || channel.active_epoch == epoch) {
            return;
        }

        channel.active = active;
        channel.active_epoch = epoch;
        channel.active_since = self.now.mono;
        channel.forwarder.controller_changed();

        if channel.active.is_some()
            && let Some(broker) = &mut channel.broker
        {
            let before = broker.session();

            // A new id makes the result of the abandoned heartbeat recognizable. The ids run from 1 to
            // `u32::MAX`, because 0 is that of the controller's registration.
            if broker.controller_changed(epoch, self.now.mono) {
                channel.broker_request_id = channel.broker_request_id % u32::MAX + 1;
            }

            if broker.session() != before {
                self.effects.push_back(NodeEffect::Session(broker.session()));
            }
        }
    }

    /// Returns `true` if the node is stalled or cannot write the metadata log. It could not act on leadership
    /// changes then, so it stops its heartbeats to get fenced.
    fn suppresses_heartbeats(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Starting | Phase::Running)
            && (self.is_stalled
                || self.control.as_ref().is_some_and(|control| control.metadata_log.is_write_blocked()))
    }

    /// Returns the next time at which a request is due or expires.
    pub(in crate::node) fn controller_channel_deadline(&self) -> Monotonic {
        let Some(channel) = &self.controller_channel else { return Monotonic::NEVER };

        let broker = channel.broker.as_ref().map_or(Monotonic::NEVER, Lifecycle::poll_deadline);
        let controller = channel
            .controller
            .as_ref()
            .filter(|state| !state.is_in_flight && channel.may_register_controller());
        let controller = controller.filter(|state| !is_registered(state, &self.published));
        let controller = controller.map_or(Monotonic::NEVER, |state| state.next_at);
        let deadline = broker.min(controller).min(channel.forwarder.poll_deadline());

        // A request that is due but cannot be sent would otherwise wake the node in a busy loop.
        match channel.active {
            Some(_) if !self.suppresses_heartbeats() => deadline,
            _ => deadline.max(self.now.mono + LEADERLESS_INTERVAL),
        }
    }

    /// Handles expired lifecycle deadlines and forwarded requests.
    pub(in crate::node) fn tick_controller_channel(&mut self) -> Result<(), NodeFailure> {
        let now = self.now.mono;
        let suppresses_heartbeats = self.suppresses_heartbeats();
        let Some(channel) = &mut self.controller_channel else { return Ok(()) };

        if suppresses_heartbeats && let Some(broker) = &mut channel.broker {
            broker.extend_registration_deadline(now);
        }
        let event = channel.broker.as_mut().and_then(|broker| broker.tick(now));

        let mut expired = Vec::new();
        while let Some(forwarded) = channel.forwarder.poll_expired(now) {
            expired.push(forwarded);
        }
        for forwarded in expired {
            self.forwarded(forwarded);
        }

        event.map_or(Ok(()), |event| self.lifecycle_event(event))
    }

    /// Handles a response from the active controller, or the failure of a request to it.
    pub(in crate::node) fn on_controller_response(
        &mut self,
        response: &PeerResponse,
    ) -> Result<(), NodeFailure> {
        let now = self.now.mono;
        let Some(channel) = &mut self.controller_channel else { return Ok(()) };

        match (response.channel, response.id) {
            // The broker's registration or heartbeat. A response that cannot be decoded counts as a failure.
            (PeerChannel::Lifecycle, id) if id == u64::from(channel.broker_request_id) => {
                let Some(broker) = &mut channel.broker else { return Ok(()) };
                let reply = response.result.as_ref().ok().and_then(lifecycle_response);
                if let Some(LifecycleResponse::Heartbeat(heartbeat)) = &reply {
                    self.clock.on_response(heartbeat, self.now);
                }

                let before = broker.session();
                let event = match reply {
                    Some(reply) => broker.on_response(&reply, now),
                    None => {
                        broker.on_failure(now);
                        None
                    }
                };

                // The shards enforce the session and the lease, so they must learn of every change.
                if broker.session() != before {
                    self.effects.push_back(NodeEffect::Session(broker.session()));
                }

                self.maybe_register_again();
                event.map_or(Ok(()), |event| self.lifecycle_event(event))
            }
            (PeerChannel::Lifecycle, id) => {
                // Any id but that of the controller's registration belongs to an abandoned heartbeat.
                if id == CONTROLLER_REGISTRATION_ID
                    && let Some(controller) = &mut channel.controller
                {
                    // The response is ignored: the metadata log shows whether the registration succeeded.
                    controller.is_in_flight = false;
                    controller.next_at = now + REGISTRATION_BACKOFF;
                }
                Ok(())
            }

            // A forwarded request. After a failure, the forwarder retries it until its deadline.
            (_, id) => {
                match &response.result {
                    Ok(reply) => {
                        if let Some(forwarded) = channel.forwarder.on_response(id, &reply.body, now) {
                            self.forwarded(forwarded);
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, "forwarding to the active controller failed");
                        channel.forwarder.on_failure(id, now);
                    }
                }
                Ok(())
            }
        }
    }

    /// Performs the action that a transition of the broker's [`Lifecycle`] requires.
    fn lifecycle_event(&mut self, event: LifecycleEvent) -> Result<(), NodeFailure> {
        match event {
            LifecycleEvent::Registered { broker_epoch } => {
                tracing::debug!(broker_epoch, "registered with the controller");
                self.broker_epoch = broker_epoch;
                self.write_incarnation_files();

                // The response may have been so late that the published image already has a successor of this
                // process.
                self.check_not_replaced(&Arc::clone(&self.published))
            }
            LifecycleEvent::CaughtUp => self.start_shards(),
            LifecycleEvent::Unfenced => {
                if self.phase == Phase::Starting {
                    self.phase = Phase::Running;
                    if let Some(channel) = &mut self.controller_channel {
                        channel.is_about_to_serve = true;
                    }
                    self.maybe_serve();

                    // A directory may have failed since the logs were opened.
                    self.report_directories();
                }
                Ok(())
            }
            LifecycleEvent::Fenced => {
                tracing::warn!("broker fenced by the controller: its heartbeats were missing");
                Ok(())
            }
            LifecycleEvent::ShutDown => {
                self.stop_shards();
                Ok(())
            }
            LifecycleEvent::DirectoryFailureTimedOut => {
                tracing::error!(
                    "shutting down: no controller has acknowledged a failed log directory within log.dir.failure.timeout.ms"
                );
                self.stop();
                Ok(())
            }
            LifecycleEvent::RegistrationTimedOut(code) => Err(NodeFailure::NotRegistered(code)),
        }
    }

    /// Emits `Ready` once the published image shows this broker as unfenced. A client that receives a
    /// Metadata response without brokers may forget all the brokers that it knows.
    pub(in crate::node) fn maybe_serve(&mut self) {
        let Some(channel) = self.controller_channel.as_mut().filter(|channel| channel.is_about_to_serve)
        else {
            return;
        };

        let own = self.published.cluster.broker(self.identity.node_id);
        if self.phase == Phase::Running && own.is_some_and(|broker| !broker.fenced) {
            channel.is_about_to_serve = false;
            self.effects.push_back(NodeEffect::Ready);
        }
    }

    /// Scans the log directories and starts the shards, now that the broker has caught up with the metadata
    /// log.
    fn start_shards(&mut self) -> Result<(), NodeFailure> {
        let unscanned = self.controller_channel.as_mut().and_then(|channel| channel.unscanned.take());
        let Some(UnscannedDirectories { config, directories, clean_shutdowns }) = unscanned else {
            // The logs were already opened in single-node mode.
            if let Some(broker) = self.controller_channel.as_mut().and_then(|channel| channel.broker.as_mut())
            {
                broker.ready_to_unfence(self.now.mono);
            }
            return Ok(());
        };

        let image = Arc::clone(&self.published);
        let log_dirs = self.open_log_dirs(&config, directories, clean_shutdowns, &image).map_err(Box::new)?;
        self.phase = Phase::Starting;
        self.effects.push_back(NodeEffect::StartShards(Box::new(BrokerStart { image, log_dirs })));
        Ok(())
    }

    /// Handles the last `ShardReady` in cluster mode.
    pub(in crate::node) fn logs_are_open(&mut self) {
        if self.controller_channel.is_none() {
            return;
        }

        // The controller must know the cordoned and failed directories before it assigns anything to this
        // broker.
        self.report_directories();

        let deadline = self.now.mono + VOTER_WAIT_MAX;
        if let Some(channel) = &mut self.controller_channel {
            channel.voter_deadline = Some(deadline);
        }
        self.maybe_unfence();
    }

    /// Requests unfencing once a joining node is a voter. Before that, topics with a replica here would
    /// appear to survive the loss of any node, while the metadata does not.
    fn maybe_unfence(&mut self) {
        let (Some(channel), Some(control)) = (&mut self.controller_channel, &self.control) else { return };
        let now = self.now.mono;
        let is_due =
            |deadline: &mut Monotonic| *deadline <= now || !control.metadata_log.quorum().is_joining();
        if channel.voter_deadline.take_if(is_due).is_some()
            && let Some(broker) = &mut channel.broker
        {
            broker.ready_to_unfence(now);
        }
    }

    /// Returns `true` if no active controller has been known, or reachable, for at least `time`.
    pub(in crate::node) fn is_leaderless_for(&self, time: Duration) -> bool {
        let Some(channel) = &self.controller_channel else { return false };
        let now = self.now.mono;
        match channel.active {
            None => now.since(channel.active_since) >= time,
            Some(_) => channel.broker.as_ref().is_some_and(|broker| broker.is_unreachable_for(time, now)),
        }
    }

    /// Requests a controlled shutdown. Returns `true` if the broker must wait for the controller's approval.
    pub(in crate::node) fn begin_controlled_shutdown(&mut self) -> bool {
        let now = self.now.mono;
        let Some(broker) = self.controller_channel.as_mut().and_then(|channel| channel.broker.as_mut())
        else {
            return false;
        };
        broker.begin_shutdown(now).is_none() && broker.state() == LifecycleState::PendingControlledShutdown
    }

    /// Registers again if the registration predates a metadata version with directory ids. Such a
    /// registration lists no directories, so their failures could not be reported. Source: Kafka
    /// `BrokerRegistrationTracker`.
    pub(in crate::node) fn register_directories(&mut self) {
        let own = self.identity.node_id;
        let now = self.now.mono;
        let image = &self.published;
        let unknown = image.cluster.broker(own).filter(|broker| broker.log_dirs.is_empty());
        let Some(epoch) = unknown.map(|broker| broker.epoch.0) else { return };

        if image.features.metadata_version.is_some_and(MetadataVersion::is_directory_assignment_supported)
            && let Some(broker) = self.controller_channel.as_mut().and_then(|channel| channel.broker.as_mut())
            && broker.broker_epoch() == Some(epoch)
            // The list is also empty after all directories have failed.
            && broker.has_online_directory()
        {
            broker.register_again(now);
        }
    }

    /// Sends a heartbeat at once if another broker is in controlled shutdown, which completes only when all
    /// brokers have seen its leaderships move.
    pub(in crate::node) fn acknowledge_controlled_shutdowns(&mut self) {
        let own = self.identity.node_id;
        let now = self.now.mono;
        let mut brokers = self.published.cluster.unfenced_brokers();
        if let Some(broker) = self.controller_channel.as_mut().and_then(|channel| channel.broker.as_mut())
            && brokers.any(|broker| broker.in_controlled_shutdown && broker.id != own)
        {
            broker.heartbeat_now(now);
        }
    }

    /// Forwards a request to the active controller on another node.
    pub(in crate::node) fn forward(&mut self, request: NodeRequest) {
        let Some(channel) = &mut self.controller_channel else { return };
        // The deadline covers all attempts, so it is at least as long as one.
        let deadline = self.now.mono + TIMEOUT_DEFAULT.max(channel.request_timeout);
        if let Some(request) = channel.forwarder.forward(request, deadline) {
            self.forwarded(Forwarded { request, result: Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED) });
        }
    }

    /// Sends an internal request to the active controller. `shard` receives the result; with `None`, the
    /// result is dropped.
    pub(in crate::node) fn send_to_controller<R: Request>(&mut self, shard: Option<ShardId>, request: &R) {
        // Apache Kafka 4.3 may lead the quorum, so the request uses a version that it supports.
        let api = R::API_KEY.api();
        let version = api.newest_in_4_3.unwrap_or_else(|| R::API_KEY.max_stable_version());

        let shard = shard.unwrap_or(OWN);
        let request = NodeRequest {
            shard,
            request: RequestId { connection: ConnectionId::internal(OWN), sequence: 0 },
            context: RequestContext {
                api_key: R::API_KEY,
                api_version: version,
                correlation_id: 0,
                client_id: None,
                client_address: std::net::Ipv4Addr::LOCALHOST.into(),
                listener: Arc::from(""),
                principal: Principal::Internal,
                usage: None,
            },
            body: Bytes::from(request.to_vec(version)),
            envelope: None,
        };
        self.forward(request);
    }

    /// Handles the response to a forwarded request, or its failure.
    fn forwarded(&mut self, forwarded: Forwarded) {
        let Forwarded { request, result } = forwarded;

        // No connection waits for the control plane's own requests. Only a block of producer ids has a
        // receiver.
        if request.request.connection == ConnectionId::internal(OWN) {
            if request.context.api_key == ApiKey::AllocateProducerIds {
                let block = result.and_then(|frame| producer_ids(&request.context, &frame));
                self.effects.push_back(NodeEffect::ProducerIds { shard: request.shard, block });
            }
            return;
        }

        self.effects.push_back(crate::node::api::forwarded(&request, result));
    }

    /// Handles the queued forwarded requests locally, after this node has become the active controller.
    pub(in crate::node) fn handle_unsent_forwards(&mut self) -> Result<(), NodeFailure> {
        let Some(channel) = &mut self.controller_channel else { return Ok(()) };
        for request in channel.forwarder.take_unsent() {
            match request.context.api_key {
                ApiKey::AllocateProducerIds if request.request.connection == ConnectionId::internal(OWN) => {
                    self.allocate_producer_ids(request.shard)?;
                }
                _ => self.request(request)?,
            }
        }
        Ok(())
    }
}

/// Returns `true` if this controller incarnation is registered, or the metadata version has no controller
/// registrations.
fn is_registered(
    controller: &ControllerRegistrationState,
    published: &ottla_metadata::image::MetadataImage,
) -> bool {
    let version = published.features.metadata_version_or_minimum();
    let registered = published.cluster.controllers.get(&BrokerId(controller.registration.controller_id));
    !version.is_controller_registration_supported()
        || registered.is_some_and(|known| known.incarnation_id == controller.registration.incarnation_id)
}

fn lifecycle_response(reply: &PeerResponseBody) -> Option<LifecycleResponse> {
    match reply.api_key {
        ApiKey::BrokerRegistration => {
            reply.decode::<BrokerRegistrationRequest>().ok().map(LifecycleResponse::Registered)
        }
        _ => reply.decode::<BrokerHeartbeatRequest>().ok().map(LifecycleResponse::Heartbeat),
    }
}

/// Decodes the producer id block from a complete AllocateProducerIds response frame.
fn producer_ids(context: &RequestContext, frame: &[u8]) -> Result<ProducerIdBlock, ErrorCode> {
    let decode = || {
        let mut reader = Reader::new(frame.get(frame::FRAME_LENGTH_SIZE..).unwrap_or_default()).trusted();
        frame::decode_response_head(&mut reader, AllocateProducerIdsRequest::API_KEY, context.api_version)?;
        AllocateProducerIdsResponse::decode(&mut reader, context.api_version)
    };

    let response = decode().map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    match ErrorCode::from(response.error_code) {
        ErrorCode::NONE => Ok(ProducerIdBlock {
            first: ProducerId(response.producer_id_start),
            count: response.producer_id_len,
        }),
        code => Err(code),
    }
}
