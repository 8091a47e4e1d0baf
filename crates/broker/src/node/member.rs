//! A node whose controller may be another one's: it is one of several voters, or none.
//!
//! Its broker lives by `lifecycle`, whoever leads, this node included: all of it goes through the network. Requests that
//! only the active controller answers are decided here while that is this node, and go through `forward` else.
//!
//! ```text
//! quorum has a leader ─► register ─► metadata log read up to there ─► StartShards ─► logs open ─► unfenced ─► Ready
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
use ottla_protocol::types::{BrokerId, LeaderEpoch, ProducerId};
use ottla_protocol::wire::Reader;
use ottla_storage::StorageError;
use ottla_storage::clean_shutdown::CleanShutdown;

use super::boot::Directories;
use super::control_plane::ControlPlane;
use super::lifecycle::{
    Lifecycle, LifecycleConfig, LifecycleEvent, LifecycleRequest, LifecycleResponse, LifecycleState,
};
use super::messages::BrokerStart;
use super::requests::TIMEOUT_DEFAULT;
use super::{Node, NodeEffect, NodeFailure, Phase};
use crate::forward::{Forwarded, Forwarder};
use crate::message::{NodeRequest, ProducerIdBlock};
use crate::peer::{PeerAddress, PeerAnswer, PeerBody, PeerChannel, PeerRequest, PeerResponse};
use crate::request::{ConnectionId, RequestContext, RequestId, ShardId};

/// How long to wait before a controller's registration is tried again.
const REGISTRATION_BACKOFF: Duration = Duration::from_millis(100);
/// While no controller is known, or the broker keeps silent, it looks up so often.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(50);
/// Ids of requests on the lifecycle's channel.
const BROKER_MESSAGE: u64 = 0;
const CONTROLLER_REGISTRATION: u64 = 1;
/// Under this shard's name the control plane itself asks the active controller.
pub(super) const OWN: ShardId = ShardId(u16::MAX);
/// Maximum time that a broker stays fenced only because its node is not a voter yet.
const VOTER_WAIT_MAX: Duration = Duration::from_secs(10);

/// What a node needs beside the metadata log while it is not alone.
#[derive(Debug)]
pub(super) struct Member {
    /// `None` without the role of a broker.
    pub(super) broker: Option<Lifecycle>,
    /// `None` without the role of a controller.
    pub(super) controller: Option<ControllerLife>,
    /// How long an answer to the node's own messages may take: half a session, so that a heartbeat that went to a controller who has
    /// fallen silent leaves time for one to the next.
    patience: Duration,
    /// `controller.socket.timeout.ms`: the timeout of one attempt of a forwarded request.
    request_timeout: Duration,
    pub(super) forwarder: Forwarder,
    /// Where the active controller listens, if that is known.
    pub(super) active: Option<(BrokerId, PeerAddress)>,
    /// Its epoch.
    pub(super) active_epoch: LeaderEpoch,
    /// Since when it is known, or not.
    pub(super) active_since: Monotonic,
    /// The directories, until the broker opens its logs.
    pub(super) idle: Option<IdleDirectories>,
    /// The controller has said that the broker is unfenced, and the metadata log has not yet.
    is_about_to_serve: bool,
    /// Set while the logs are open and the broker stays fenced until this node is a voter, or until this time.
    voter_deadline: Option<Monotonic>,
}

/// What this life of the node says of itself.
#[derive(Debug)]
pub(super) struct Introduction {
    pub(super) lifecycle: LifecycleConfig,
    /// `None` without the role of a broker.
    pub(super) broker: Option<BrokerRegistrationRequest>,
    /// `None` without the role of a controller.
    pub(super) controller: Option<ControllerRegistrationRequest>,
}

impl Introduction {
    /// The node among others. It registers as soon as there is a controller.
    pub(super) fn into_member(self, idle: Option<IdleDirectories>, now: Monotonic, seed: u64) -> Box<Member> {
        let Self { lifecycle, broker, controller } = self;
        Box::new(Member {
            broker: broker.map(|registration| Lifecycle::new(lifecycle, registration, now, seed)),
            controller: controller.map(|registration| ControllerLife {
                registration,
                is_under_way: false,
                next_at: Monotonic(0),
            }),
            patience: (lifecycle.session_timeout / 2).min(lifecycle.request_timeout),
            request_timeout: lifecycle.request_timeout,
            forwarder: Forwarder::new(),
            active: None,
            is_about_to_serve: false,
            voter_deadline: None,
            active_epoch: LeaderEpoch(0),
            active_since: now,
            idle,
        })
    }
}

/// This life of the controller, until the cluster knows of it.
#[derive(Debug)]
pub(super) struct ControllerLife {
    pub(super) registration: ControllerRegistrationRequest,
    is_under_way: bool,
    next_at: Monotonic,
}

/// Directories that are locked and not looked through.
#[derive(Debug)]
pub(super) struct IdleDirectories {
    pub(super) config: BrokerConfig,
    pub(super) directories: Directories,
    /// The marker that each had.
    pub(super) clean_shutdowns: Vec<Result<Option<CleanShutdown>, StorageError>>,
}

impl Node {
    /// Others have come: from now on this broker lives with its controller as they do, so that it can leave as they do, too.
    pub(super) fn meet_others(&mut self) {
        let own = self.identity.node_id;
        if self.phase == Phase::Running
            && self.introduction.is_some()
            && self.published.cluster.unfenced_brokers().any(|broker| broker.id != own)
        {
            self.become_member();
        }
    }

    /// This node is its cluster's only one no more.
    pub(super) fn become_member(&mut self) {
        let Some(introduction) = self.introduction.take() else { return };
        let mut member = introduction.into_member(None, self.now.mono, self.random.next_u64());
        if self.phase == Phase::Running {
            member.broker = member.broker.map(|broker| broker.of_serving_broker(self.broker_epoch));
            let expires_at = member.broker.as_ref().map(Lifecycle::session_expires_at);
            self.effects.extend(expires_at.map(NodeEffect::SessionExpiresAt));
        }
        self.member = Some(member);
    }

    /// Says to the active controller what is due.
    pub(super) fn speak(&mut self) {
        // What did not reach the former controller is this one's now.
        if self.control.as_ref().is_some_and(ControlPlane::is_active)
            && let Err(failure) = self.take_back_forwarded()
        {
            return self.fail(failure);
        }
        self.maybe_unfence();
        if self.is_mute() {
            return;
        }
        let Some(control) = &self.control else { return };
        let Some(member) = &mut self.member else { return };
        let now = self.now.mono;
        let (active, epoch) = (control.quorum.active_controller(), control.quorum.quorum().epoch());
        // In another epoch the same node is another controller: it has forgotten what it was asked, and who has spoken.
        if member.active != active || (active.is_some() && member.active_epoch != epoch) {
            (member.active, member.active_epoch) = (active, epoch);
            member.active_since = now;
            member.forwarder.controller_changed();
            if let Some(broker) = &mut member.broker {
                broker.controller_changed(now);
            }
        }
        let Some((_, to)) = member.active.clone() else { return };
        let metadata_offset = self.published.provenance.last_contained_offset;
        let send = |channel, id, body, timeout| {
            NodeEffect::SendToPeer(PeerRequest { to: to.clone(), channel, id, body, timeout })
        };
        if let Some(request) =
            member.broker.as_mut().and_then(|broker| broker.poll_request(metadata_offset, now))
        {
            let body = match request {
                LifecycleRequest::Register(request) => PeerBody::new(request),
                LifecycleRequest::Heartbeat(request) => PeerBody::new(request),
            };
            self.effects.push_back(send(PeerChannel::Lifecycle, BROKER_MESSAGE, body, member.patience));
        }
        if let Some(controller) = &mut member.controller
            && !controller.is_under_way
            && controller.next_at <= now
            && !is_known(controller, &self.published)
        {
            controller.is_under_way = true;
            let body = PeerBody::new(controller.registration.clone());
            let id = CONTROLLER_REGISTRATION;
            self.effects.push_back(send(PeerChannel::Lifecycle, id, body, member.patience));
        }
        while !control.is_active()
            && let Some(outgoing) = member.forwarder.poll_outgoing(now)
        {
            let body = PeerBody::encoded(outgoing.api_key, outgoing.api_version, outgoing.body);
            let timeout = outgoing.deadline.since(now).min(member.request_timeout);
            let channel = match outgoing.api_key {
                ApiKey::Envelope => PeerChannel::Forwarding,
                _ => PeerChannel::Controller,
            };
            self.effects.push_back(send(channel, outgoing.id, body, timeout));
        }
    }

    /// Whether the controller shall take this node for dead: it has no room for the metadata log, and does not hear what it is to lead.
    /// The same applies while it is stalled.
    fn is_mute(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::Starting | Phase::Running)
            && (self.is_stalled || self.control.as_ref().is_some_and(|control| control.quorum.lacks_room()))
    }

    /// When this node has something to say, or to give up.
    pub(super) fn member_deadline(&self) -> Monotonic {
        let Some(member) = &self.member else { return Monotonic::NEVER };
        let broker = member.broker.as_ref().map_or(Monotonic::NEVER, Lifecycle::poll_deadline);
        let controller = member.controller.as_ref().filter(|life| !life.is_under_way);
        let controller = controller.filter(|life| !is_known(life, &self.published));
        let controller = controller.map_or(Monotonic::NEVER, |life| life.next_at);
        let deadline = broker.min(controller).min(member.forwarder.poll_deadline());
        match member.active {
            Some(_) if !self.is_mute() => deadline,
            _ => deadline.max(self.now.mono + LEADERLESS_INTERVAL),
        }
    }

    /// Gives up what has waited too long.
    pub(super) fn tick_member(&mut self) -> Result<(), NodeFailure> {
        let (now, is_mute) = (self.now.mono, self.is_mute());
        let Some(member) = &mut self.member else { return Ok(()) };
        if let Some(broker) = member.broker.as_mut().filter(|_| is_mute) {
            broker.keeps_silent(now);
        }
        let event = member.broker.as_mut().and_then(|broker| broker.tick(now));
        let mut expired = Vec::new();
        while let Some(forwarded) = member.forwarder.poll_expired(now) {
            expired.push(forwarded);
        }
        for forwarded in expired {
            self.forwarded(forwarded);
        }
        event.map_or(Ok(()), |event| self.lifecycle_event(event))
    }

    /// The active controller has answered, or nobody.
    pub(super) fn controller_answered(&mut self, response: &PeerResponse) -> Result<(), NodeFailure> {
        let now = self.now.mono;
        let Some(member) = &mut self.member else { return Ok(()) };
        match (response.channel, response.id) {
            (PeerChannel::Lifecycle, BROKER_MESSAGE) => {
                let Some(broker) = &mut member.broker else { return Ok(()) };
                let answer = response.result.as_ref().ok().and_then(lifecycle_response);
                let previous_expiry = broker.session_expires_at();
                let event = match answer {
                    Some(answer) => broker.answered(&answer, now),
                    None => {
                        broker.failed(now);
                        None
                    }
                };
                if broker.session_expires_at() != previous_expiry {
                    self.effects.push_back(NodeEffect::SessionExpiresAt(broker.session_expires_at()));
                }
                event.map_or(Ok(()), |event| self.lifecycle_event(event))
            }
            (PeerChannel::Lifecycle, _) => {
                if let Some(controller) = &mut member.controller {
                    // Whether it was taken the metadata log says.
                    controller.is_under_way = false;
                    controller.next_at = now + REGISTRATION_BACKOFF;
                }
                Ok(())
            }
            (_, id) => {
                match &response.result {
                    Ok(answer) => {
                        if let Some(forwarded) = member.forwarder.answered(id, &answer.body, now) {
                            self.forwarded(forwarded);
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, "a request did not reach the active controller");
                        member.forwarder.failed(id, now);
                    }
                }
                Ok(())
            }
        }
    }

    fn lifecycle_event(&mut self, event: LifecycleEvent) -> Result<(), NodeFailure> {
        match event {
            LifecycleEvent::Registered { broker_epoch } => {
                tracing::info!(broker_epoch, "registered");
                self.broker_epoch = broker_epoch;
                self.note_life();
                Ok(())
            }
            LifecycleEvent::CaughtUp => self.start_shards(),
            LifecycleEvent::Unfenced => {
                if self.phase == Phase::Starting {
                    self.phase = Phase::Running;
                    self.member.iter_mut().for_each(|member| member.is_about_to_serve = true);
                    self.maybe_serve();
                    // One may have failed since the logs were opened.
                    self.tell_of_directories();
                }
                Ok(())
            }
            LifecycleEvent::Fenced => {
                tracing::warn!("the controller has fenced this broker: it was not heard of in time");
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

    /// Lets clients in once the broker is among those that it names to them: one that is told of no brokers may forget all.
    pub(super) fn maybe_serve(&mut self) {
        let Some(member) = self.member.as_mut().filter(|member| member.is_about_to_serve) else { return };
        let own = self.published.cluster.broker(self.identity.node_id);
        if self.phase == Phase::Running && own.is_some_and(|broker| !broker.fenced) {
            member.is_about_to_serve = false;
            self.effects.push_back(NodeEffect::Ready);
        }
    }

    /// The cluster's state is known: the broker's logs can be looked for, and opened.
    fn start_shards(&mut self) -> Result<(), NodeFailure> {
        let idle = self.member.as_mut().and_then(|member| member.idle.take());
        let Some(IdleDirectories { config, directories, clean_shutdowns }) = idle else {
            // It was a broker before it got a controller elsewhere.
            if let Some(broker) = self.member.as_mut().and_then(|member| member.broker.as_mut()) {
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

    /// Every shard has opened its logs.
    pub(super) fn logs_are_open(&mut self) {
        if self.member.is_none() {
            return;
        }
        // The controller hears of those that are cordoned or have failed before it gives this broker anything.
        self.tell_of_directories();
        let deadline = self.now.mono + VOTER_WAIT_MAX;
        self.member.iter_mut().for_each(|member| member.voter_deadline = Some(deadline));
        self.maybe_unfence();
    }

    /// Requests unfencing once a joining node is a voter. Before that, topics with a replica here would appear to
    /// survive the loss of any node, while the metadata does not.
    fn maybe_unfence(&mut self) {
        let (Some(member), Some(control)) = (&mut self.member, &self.control) else { return };
        let now = self.now.mono;
        let is_due = |deadline: &mut Monotonic| *deadline <= now || !control.quorum.quorum().is_joining();
        if member.voter_deadline.take_if(is_due).is_some()
            && let Some(broker) = &mut member.broker
        {
            broker.ready_to_unfence(now);
        }
    }

    /// Whether no controller has been known, or reached, for so long.
    pub(super) fn is_leaderless_for(&self, time: Duration) -> bool {
        let Some(member) = &self.member else { return false };
        let now = self.now.mono;
        match member.active {
            None => now.since(member.active_since) >= time,
            Some(_) => member.broker.as_ref().is_some_and(|broker| broker.is_out_of_reach_for(time, now)),
        }
    }

    /// Asks for leave to stop. Whether the broker must wait for it.
    pub(super) fn asks_for_leave(&mut self) -> bool {
        let now = self.now.mono;
        let Some(broker) = self.member.as_mut().and_then(|member| member.broker.as_mut()) else {
            return false;
        };
        broker.begin_shutdown(now).is_none() && broker.state() == LifecycleState::PendingControlledShutdown
    }

    /// A broker that registered before the metadata version knew of directories has none of them registered, and nobody would hear that
    /// one failed: it registers again. Source: Kafka `BrokerRegistrationTracker`.
    pub(super) fn register_directories(&mut self) {
        let (own, now) = (self.identity.node_id, self.now.mono);
        let image = &self.published;
        let unknown = image.cluster.broker(own).filter(|broker| broker.log_dirs.is_empty());
        let Some(epoch) = unknown.map(|broker| broker.epoch.0) else { return };
        if image.features.metadata_version.is_some_and(MetadataVersion::is_directory_assignment_supported)
            && let Some(broker) = self.member.as_mut().and_then(|member| member.broker.as_mut())
            && broker.broker_epoch() == Some(epoch)
            // If all have failed, the controller was told to strike them out.
            && broker.has_online_directory()
        {
            broker.register_again(now);
        }
    }

    /// Whoever wants to stop waits until all others know of it: they say so at once.
    pub(super) fn hear_of_leavers(&mut self) {
        let (own, now) = (self.identity.node_id, self.now.mono);
        let mut brokers = self.published.cluster.unfenced_brokers();
        if let Some(broker) = self.member.as_mut().and_then(|member| member.broker.as_mut())
            && brokers.any(|broker| broker.in_controlled_shutdown && broker.id != own)
        {
            broker.speak_now(now);
        }
    }

    /// Hands a request to the active controller, which is another node's.
    pub(super) fn forward(&mut self, request: NodeRequest) {
        let Some(member) = &mut self.member else { return };
        // The deadline covers all attempts, so it is at least as long as one.
        let deadline = self.now.mono + TIMEOUT_DEFAULT.max(member.request_timeout);
        if let Some(request) = member.forwarder.forward(request, deadline) {
            self.forwarded(Forwarded { request, result: Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED) });
        }
    }

    /// Asks the active controller on this node's own account: on behalf of `shard`, or of nobody.
    pub(super) fn ask_controller<R: Request>(&mut self, shard: Option<ShardId>, request: &R) {
        // Apache Kafka 4.3 may lead the quorum.
        let api = R::API_KEY.api();
        let version = api.newest_in_4_3.unwrap_or_else(|| R::API_KEY.max_stable_version());
        let shard = shard.unwrap_or(OWN);
        let request = NodeRequest {
            shard,
            request: RequestId { connection: ConnectionId::own(OWN), sequence: 0 },
            context: RequestContext {
                api_key: R::API_KEY,
                api_version: version,
                correlation_id: 0,
                client_id: None,
                client_address: std::net::Ipv4Addr::LOCALHOST.into(),
                listener: Arc::from(""),
            },
            body: Bytes::from(request.to_vec(version)),
            envelope: None,
        };
        self.forward(request);
    }

    /// A request has come back from the active controller, or will not.
    fn forwarded(&mut self, forwarded: Forwarded) {
        let Forwarded { request, result } = forwarded;
        if request.request.connection == ConnectionId::own(OWN) {
            if request.context.api_key == ApiKey::AllocateProducerIds {
                let block = result.and_then(|frame| producer_ids(&request.context, &frame));
                self.effects.push_back(NodeEffect::ProducerIds { shard: request.shard, block });
            }
            return;
        }
        self.effects.push_back(super::requests::forwarded(&request, result));
    }

    /// This node has become the active controller: what waits to be sent is decided here.
    pub(super) fn take_back_forwarded(&mut self) -> Result<(), NodeFailure> {
        let Some(member) = &mut self.member else { return Ok(()) };
        for request in member.forwarder.take_unsent() {
            match request.context.api_key {
                ApiKey::AllocateProducerIds if request.request.connection == ConnectionId::own(OWN) => {
                    self.allocate_producer_ids(request.shard)?;
                }
                _ => self.request(request)?,
            }
        }
        Ok(())
    }
}

/// Whether the cluster knows this life of the controller, or cannot know of any.
fn is_known(controller: &ControllerLife, published: &ottla_metadata::image::MetadataImage) -> bool {
    let version = published.features.metadata_version_or_minimum();
    let registered = published.cluster.controllers.get(&BrokerId(controller.registration.controller_id));
    !version.is_controller_registration_supported()
        || registered.is_some_and(|known| known.incarnation_id == controller.registration.incarnation_id)
}

fn lifecycle_response(answer: &PeerAnswer) -> Option<LifecycleResponse> {
    match answer.api_key {
        ApiKey::BrokerRegistration => {
            answer.decode::<BrokerRegistrationRequest>().ok().map(LifecycleResponse::Registered)
        }
        _ => answer.decode::<BrokerHeartbeatRequest>().ok().map(LifecycleResponse::Heartbeat),
    }
}

/// The ids in a whole response frame.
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
