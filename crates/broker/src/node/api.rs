//! Request handlers of the control plane. A request is decoded and decided, and its response is sent once its
//! records are committed.

mod acls;
mod authorization;
mod cluster;
mod configs;
mod delegation_tokens;
mod features;
mod local_changes;
mod quorum;
mod reassignments;
pub(super) mod tls_validation;

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::audit::{Operation, Origin};
use ottla_metadata::config::mirrors::check_synchronizer;
use ottla_metadata::controller::{Controller, Outcome, RequestContext};
use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::frame;
use ottla_protocol::messages::alter_configs_request::AlterConfigsRequest;
use ottla_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use ottla_protocol::messages::create_topics_request::CreateTopicsRequest;
use ottla_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use ottla_protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use ottla_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use ottla_protocol::messages::envelope_request::EnvelopeRequest;
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use ottla_protocol::messages::{Message, Request, Response};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::Offset;
use ottla_protocol::wire::{Reader, Writer};

use super::controller::QuorumController;
use super::{Node, NodeEffect, NodeFailure, Phase};
use crate::audit_queue::author_of;
use crate::message::{NodeRequest, NodeResponse, ProducerIdBlock};
use crate::node::forward::envelope;
use crate::quota::client::QuotaAccount;
use crate::request::response::{Dispatch, ResponseSink};
use crate::request::route::{Handler, NodeApi, is_served_by_node, route};
use crate::request::{ShardId, controller_limits, error_response};
use crate::security::scram;

/// Commit timeout of a request that has no timeout field.
pub(super) const TIMEOUT_DEFAULT: Duration = Duration::from_millis(TIMEOUT_DEFAULT_MS as u64);
const TIMEOUT_DEFAULT_MS: i32 = 30_000;

/// Minimum time that a request waits for its records to be committed. In Kafka a request's timeout only
/// limits its wait in the controller's queue, so a short timeout does not fail a change that is being made.
const COMMIT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A response that is delayed until records are committed.
#[derive(Debug)]
pub(super) struct DelayedResponse {
    /// The offset that the high watermark must reach.
    pub(super) end_offset: Offset,
    /// The time at which the request times out.
    pub(super) deadline: Monotonic,
    completion: Completion,
}

/// The effect that a [`DelayedResponse`] has once its records are committed.
#[derive(Debug)]
enum Completion {
    Respond { request: NodeRequest, frame: Vec<u8> },
    ProducerIds { shard: ShardId, block: Result<ProducerIdBlock, ErrorCode> },
    Ready,
}

impl DelayedResponse {
    /// Creates a delayed [`NodeEffect::Ready`].
    pub(super) fn ready(end_offset: Offset) -> Self {
        Self { end_offset, deadline: Monotonic::NEVER, completion: Completion::Ready }
    }

    /// Creates a delayed [`NodeEffect::ProducerIds`].
    pub(super) fn producer_ids(
        end_offset: Offset,
        deadline: Monotonic,
        shard: ShardId,
        block: Result<ProducerIdBlock, ErrorCode>,
    ) -> Self {
        Self { end_offset, deadline, completion: Completion::ProducerIds { shard, block } }
    }

    /// Returns the effect to emit once the records are committed.
    pub(super) fn into_effect(self) -> NodeEffect {
        match self.completion {
            Completion::Respond { request, frame } => respond(&request, Some(frame)),
            Completion::ProducerIds { shard, block } => NodeEffect::ProducerIds { shard, block },
            Completion::Ready => NodeEffect::Ready,
        }
    }

    /// Completes the request after this node has resigned as the active controller, when it is unknown
    /// whether the records will commit. Clients must not see `NOT_CONTROLLER`, so their requests are retried
    /// at the next controller: by the forwarding broker, or by this node if `Err` returns the request.
    pub(super) fn on_resign(self, is_on_controller_listener: bool) -> Result<NodeEffect, Box<NodeRequest>> {
        match self.completion {
            Completion::Respond { request, .. } if request.envelope.is_some() => {
                let outer = request.envelope.as_ref().expect("checked by the match guard");
                let frame = envelope::seal_response(outer, Err(ErrorCode::NOT_CONTROLLER));
                Ok(NodeEffect::Respond(NodeResponse {
                    shard: request.shard,
                    request: request.request,
                    frame,
                }))
            }
            Completion::Respond { request, .. } if !is_on_controller_listener => Err(Box::new(request)),
            _ => Ok(self.into_error(ErrorCode::NOT_CONTROLLER)),
        }
    }

    /// Returns the listener on which the request arrived.
    pub(super) fn listener(&self) -> Option<&str> {
        match &self.completion {
            Completion::Respond { request, .. } => Some(&request.context.listener),
            Completion::ProducerIds { .. } | Completion::Ready => None,
        }
    }

    /// Returns the effect that fails the request with `code`. After a timeout the records may still commit.
    pub(super) fn into_error(self, code: ErrorCode) -> NodeEffect {
        match self.completion {
            Completion::Respond { request, .. } => {
                let frame = error_frame(&request, code);
                respond(&request, frame)
            }
            Completion::ProducerIds { shard, .. } => NodeEffect::ProducerIds { shard, block: Err(code) },
            Completion::Ready => NodeEffect::Fatal(NodeFailure::Fenced(code)),
        }
    }
}

/// Returns the effect that sends `frame` to the requester. `None` closes the client's connection.
fn respond(request: &NodeRequest, frame: Option<Vec<u8>>) -> NodeEffect {
    NodeEffect::Respond(envelope::respond(request, frame))
}

/// Returns the effect that relays the result of a forwarded request to the requester.
pub(super) fn forwarded(request: &NodeRequest, result: Result<Vec<u8>, ErrorCode>) -> NodeEffect {
    let frame = match result {
        Ok(frame) => Some(frame),
        Err(ErrorCode::UNSUPPORTED_VERSION) => None,
        Err(code) => error_frame(request, code),
    };
    respond(request, frame)
}

/// Returns the response frame that fails the whole request with `code`. `None` closes the connection.
fn error_frame(request: &NodeRequest, code: ErrorCode) -> Option<Vec<u8>> {
    let mut sink = ResponseSink::default();
    let dispatch = error_response::respond(&mut sink, &request.context, &request.body, code);
    (dispatch == Dispatch::Done && !sink.is_broken).then_some(sink.bytes)
}

/// Returns `true` if every node serves the API from its committed state.
fn is_served_by_any_node(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::DescribeAcls
            | ApiKey::DescribeClientQuotas
            | ApiKey::DescribeCluster
            | ApiKey::DescribeDelegationToken
    )
}

/// Encodes a complete response frame. Returns `None` if the response is too large for a frame.
fn response_frame<M: Message>(request: &NodeRequest, response: &M) -> Option<Vec<u8>> {
    let context = &request.context;
    let mut writer = Writer::new();
    let start =
        frame::begin_response(&mut writer, context.api_key, context.api_version, context.correlation_id);
    response.encode(&mut writer, context.api_version);
    frame::end_frame(&mut writer, start, 0).ok()?;
    Some(writer.into_vec())
}

impl Node {
    /// Handles a request that a shard has passed to the control plane: checks it, and then passes it to the
    /// quorum, forwards it to the active controller, or runs its handler.
    pub(super) fn request(&mut self, request: NodeRequest) -> Result<(), NodeFailure> {
        // If the process was paused, the quorum's timers have expired unnoticed, and another node may lead by
        // now. They are handled first. Otherwise fetches that waited in a socket would count as recent, or
        // the controller would decide this request although it must resign.
        if let Some(control) = self.control.as_mut().filter(|control| control.is_active())
            && control.metadata_log.poll_deadline() <= self.now.mono
        {
            control.metadata_log.tick(self.now)?;
            self.drain_quorum_events()?;
        }

        let api = request.context.api_key;
        self.time_account =
            QuotaAccount::find(&self.published.client_quotas, ClientQuotaType::Request, &request.context);
        if !request.is_from_client() {
            self.time_account = None;
        }

        let is_on_controller_listener = self.is_on_controller_listener(&request);
        let Some(is_active) = self.control.as_ref().map(QuorumController::is_active) else {
            // The metadata log is closed, so the node is about to exit.
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        // A request that this node will forward is authorized by the active controller, and not here.
        let listener = if is_on_controller_listener { Listener::Controller } else { Listener::Broker };
        let is_from_client = request.envelope.is_none() && !is_on_controller_listener;
        let is_for_other_node = is_from_client && !is_active && !is_served_by_any_node(api);
        if !is_for_other_node && let Err(code) = self.authorize(&request, listener) {
            self.effects.push_back(respond(&request, error_frame(&request, code)));
            return Ok(());
        }

        if controller_limits::is_too_large(
            &request.context,
            &request.body,
            false,
            &mut self.rejection_log,
            self.now.mono,
        ) {
            let frame = error_frame(&request, ErrorCode::POLICY_VIOLATION);
            self.effects.push_back(respond(&request, frame));
            return Ok(());
        }

        // The quorum's own requests are served in every role and phase, because elections depend on them.
        if is_on_controller_listener && route(api).handler(Listener::Controller) == Some(Handler::Quorum) {
            let published = Arc::clone(&self.published);
            let now = self.now;
            let metadata_log = &mut self.control().metadata_log;
            metadata_log.add_known_controllers(published.cluster.controllers.keys().copied());
            return Ok(metadata_log.request(request, now)?);
        }

        if self.controller_channel.is_none() && self.phase != Phase::Running {
            // The broker is about to close its connections.
            self.effects.push_back(respond(&request, None));
            return Ok(());
        }

        if acls::is_malformed(&request) {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        }

        if let Some(rejection) = self.token_rejection(&request) {
            self.effects.push_back(rejection);
            return Ok(());
        }

        // Only the host can read key stores. It passes the request to this function again, with its result.
        if let Some(change) = self.tls_change(&request, is_from_client) {
            return self.validate_tls(request, change);
        }

        let is_served_here = is_active
            || is_served_by_any_node(api)
            || (is_from_client && self.responds_without_controller(&request));
        if !is_served_here {
            // Clients of a controller listener find the active controller themselves. Clients of a broker
            // rely on it to forward their requests.
            if is_on_controller_listener {
                let frame = error_frame(&request, ErrorCode::NOT_CONTROLLER);
                self.effects.push_back(respond(&request, frame));
            } else {
                self.forward(request);
            }
            return Ok(());
        }

        let Some(handler) = route(api).node_api() else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };
        if let Err(code) = self.check_synchronizer_epoch(&request) {
            self.effects.push_back(respond(&request, error_frame(&request, code)));
            return Ok(());
        }

        self.run_handler(handler, request, is_from_client)
    }

    fn is_on_controller_listener(&self, request: &NodeRequest) -> bool {
        self.controller_listeners.iter().any(|name| **name == *request.context.listener)
    }

    /// Checks the epoch of a mirror's request against the image from which this node would serve it.
    fn check_synchronizer_epoch(&self, request: &NodeRequest) -> Result<(), ErrorCode> {
        let configs = match &self.control {
            Some(control) if control.is_active() && !is_served_by_any_node(request.context.api_key) => {
                &control.controller.image().configs
            }
            _ => &self.published.configs,
        };
        check_synchronizer(configs, request.context.client_id.as_deref())
    }

    /// Calls the handler of an API. Most handlers let the controller decide: [`Self::decide`] waits for the
    /// commit for the default timeout, and [`Self::decide_within`] for the timeout in the request.
    /// [`Self::describe`] only reads. `is_from_client` is `true` if a client has sent the request directly to
    /// this broker.
    fn run_handler(
        &mut self,
        handler: NodeApi,
        request: NodeRequest,
        is_from_client: bool,
    ) -> Result<(), NodeFailure> {
        match handler {
            NodeApi::CreateTopics => {
                let timeout = |request: &CreateTopicsRequest| request.timeout_ms;
                self.decide_within(request, timeout, Controller::create_topics)
            }
            NodeApi::DeleteTopics => {
                let timeout = |request: &DeleteTopicsRequest| request.timeout_ms;
                self.decide_within(request, timeout, Controller::delete_topics)
            }
            NodeApi::CreatePartitions => {
                let timeout = |request: &CreatePartitionsRequest| request.timeout_ms;
                self.decide_within(request, timeout, Controller::create_partitions)
            }
            NodeApi::ElectLeaders => {
                let timeout = |request: &ElectLeadersRequest| request.timeout_ms;
                self.decide_as(Operation::Election, request, timeout, |controller, request, _| {
                    controller.elect_leaders(request)
                })
            }
            NodeApi::AlterPartitionReassignments => {
                let timeout = |request: &AlterPartitionReassignmentsRequest| request.timeout_ms;
                self.decide_within(request, timeout, |controller, request, _| {
                    controller.alter_partition_reassignments(request)
                })
            }
            NodeApi::UpdateFeatures => self.update_features(request),
            NodeApi::AlterConfigs => {
                let local = self.local_configs(&request, is_from_client);
                self.decide(request, |controller, request, context| {
                    configs::alter_configs(controller, &local, request, context)
                })
            }
            NodeApi::IncrementalAlterConfigs => self.incremental_alter_configs(request, is_from_client),
            NodeApi::AlterClientQuotas => {
                self.decide(request, |controller, request, _| controller.alter_client_quotas(request))
            }
            NodeApi::AlterUserScramCredentials => self.decide(request, |controller, request, _| {
                controller.alter_user_scram_credentials(request, scram::credential_of_upsertion)
            }),
            NodeApi::CreateAcls => self.decide(request, Controller::create_acls),
            NodeApi::DeleteAcls => {
                self.decide(request, |controller, request, _| controller.delete_acls(request))
            }
            NodeApi::DescribeAcls => self.describe(&request, Self::describe_acls),
            NodeApi::CreateDelegationToken => {
                let user = request.context.principal.clone();
                self.decide(request, |controller, request, context| {
                    controller.create_delegation_token(request, user.name(), context)
                })
            }
            NodeApi::RenewDelegationToken => {
                let user = request.context.principal.clone();
                self.decide(request, |controller, request, context| {
                    controller.renew_delegation_token(request, user.name(), context)
                })
            }
            NodeApi::ExpireDelegationToken => {
                let user = request.context.principal.clone();
                self.decide(request, |controller, request, context| {
                    controller.expire_delegation_token(request, user.name(), context)
                })
            }
            NodeApi::DescribeDelegationToken => self.describe(&request, Self::describe_delegation_tokens),
            NodeApi::UnregisterBroker => {
                self.decide(request, |controller, request, _| controller.unregister_broker(request))
            }
            NodeApi::UnregisterController => {
                self.decide(request, |controller, request, _| controller.unregister_controller(request))
            }
            NodeApi::DescribeClientQuotas => self.describe(&request, Self::describe_client_quotas),
            NodeApi::DescribeQuorum => self.describe(&request, Self::describe_quorum),
            NodeApi::AddRaftVoter | NodeApi::RemoveRaftVoter => {
                let now = self.now;
                Ok(self.control().metadata_log.request(request, now)?)
            }
            NodeApi::DescribeCluster => self.describe(&request, Self::describe_controllers),
            NodeApi::ListPartitionReassignments => self.describe(&request, Self::list_reassignments),
            NodeApi::Envelope => self.open_envelope(&request),
            NodeApi::BrokerRegistration => self.register_broker(request),
            NodeApi::BrokerHeartbeat => self.broker_heartbeat(request),
            NodeApi::ControllerRegistration => {
                self.decide(request, |controller, request, _| controller.register_controller(request))
            }
            NodeApi::AlterPartition => self
                .decide(request, |controller, request, context| controller.alter_partition(request, context)),
            NodeApi::AssignReplicasToDirs => {
                self.decide(request, |controller, request, _| controller.assign_replicas_to_dirs(request))
            }
            NodeApi::AllocateProducerIds => {
                self.decide(request, |controller, request, _| controller.allocate_producer_ids(request))
            }
        }
    }

    /// Runs a handler that only reads, and therefore cannot fail the node.
    fn describe(
        &mut self,
        request: &NodeRequest,
        handler: fn(&mut Self, &NodeRequest),
    ) -> Result<(), NodeFailure> {
        handler(self, request);
        Ok(())
    }

    fn list_reassignments(&mut self, request: &NodeRequest) {
        let image = Arc::clone(&self.published);
        self.read(request, |body: &ListPartitionReassignmentsRequest| reassignments::list(&image, body));
    }

    fn incremental_alter_configs(
        &mut self,
        request: NodeRequest,
        is_from_client: bool,
    ) -> Result<(), NodeFailure> {
        let local = self.local_configs(&request, is_from_client);
        let sender = request.context.clone();
        let previous_levels = self.log_levels.own_levels();

        let decided = self.decide(request, |controller, request, context| {
            configs::incremental_alter_configs(controller, &local, request, context)
        });

        // This comes first, because the new filter may suppress the event's line in the log.
        self.record_logger_changes(&previous_levels, &sender);
        self.effects.extend(self.log_levels.take_directives().map(NodeEffect::SetLogFilter));
        decided
    }

    /// Returns `true` if this broker responds to the client's request without the active controller.
    fn responds_without_controller(&mut self, request: &NodeRequest) -> bool {
        let mut reader = Reader::new(&request.body);
        let version = request.context.api_version;
        match request.context.api_key {
            ApiKey::IncrementalAlterConfigs => IncrementalAlterConfigsRequest::decode(&mut reader, version)
                .is_ok_and(|body| configs::is_for_broker_alone(&body, &self.local_configs(request, true))),
            ApiKey::AlterConfigs => AlterConfigsRequest::decode(&mut reader, version)
                .is_ok_and(|body| configs::is_rejected_by_broker(&body, &self.local_configs(request, true))),
            _ => false,
        }
    }

    /// Collects the state against which this node validates the config changes of `request`.
    fn local_configs(&mut self, request: &NodeRequest, is_from_client: bool) -> configs::Local {
        let node_id = self.identity.node_id;
        let log_levels = Arc::clone(&self.log_levels);
        let published = Arc::clone(&self.published);
        let access = self.access(request);

        let control = self.control();
        let is_active = control.is_active();
        let layers = control.layers(if is_active { control.controller.image() } else { &published });

        let tls_error = self.tls_validations.result.clone().and_then(Result::err);
        configs::Local { tls_error, node_id, is_from_client, is_active, layers, log_levels, access }
    }

    /// Unwraps a request that another broker has forwarded, and handles it as if the client had sent it to
    /// this node.
    fn open_envelope(&mut self, request: &NodeRequest) -> Result<(), NodeFailure> {
        let version = request.context.api_version;
        let Ok(sealed) = EnvelopeRequest::decode(&mut Reader::shared(&request.body), version) else {
            self.effects.push_back(respond(request, None));
            return Ok(());
        };

        match envelope::open(&sealed, &request.context.listener) {
            Ok((context, body)) if is_served_by_node(context.api_key, Listener::Broker) => {
                let envelope = Some(Box::new(request.context.clone()));
                self.request(NodeRequest { context, body, envelope, ..request.clone() })
            }
            rejected => {
                let code = rejected.err().unwrap_or(ErrorCode::INVALID_REQUEST);
                let frame = envelope::seal_response(&request.context, Err(code));
                self.effects.push_back(respond(request, frame));
                Ok(())
            }
        }
    }

    fn describe_client_quotas(&mut self, request: &NodeRequest) {
        let quotas = self.published.client_quotas.clone();
        self.read(request, |body: &DescribeClientQuotasRequest| {
            ottla_metadata::controller::describe_client_quotas(&quotas, body)
        });
    }

    fn describe_acls(&mut self, request: &NodeRequest) {
        let image = Arc::clone(&self.published);
        let layers = self.control().layers(&image);
        self.read(request, |body| {
            ottla_metadata::controller::describe_acls(layers.static_config(), &image.acls, body)
        });
    }

    /// Responds at once to a read-only request.
    fn read<R: Request>(&mut self, request: &NodeRequest, handler: impl FnOnce(&R) -> R::Response) {
        let decoded = R::decode(&mut Reader::new(&request.body), request.context.api_version);
        let frame = decoded.ok().and_then(|body| response_frame(request, &handler(&body)));
        self.effects.push_back(respond(request, frame));
    }

    /// Like [`Self::decide_as`], for a request without a timeout field.
    fn decide<R: Request>(
        &mut self,
        request: NodeRequest,
        decide: impl FnOnce(&Controller, &R, &mut RequestContext<'_>) -> Outcome<R::Response>,
    ) -> Result<(), NodeFailure> {
        self.decide_within(request, |_| TIMEOUT_DEFAULT_MS, decide)
    }

    /// Like [`Self::decide_as`], for a request that has no audit operation of its own.
    fn decide_within<R: Request>(
        &mut self,
        request: NodeRequest,
        timeout_ms: impl FnOnce(&R) -> i32,
        decide: impl FnOnce(&Controller, &R, &mut RequestContext<'_>) -> Outcome<R::Response>,
    ) -> Result<(), NodeFailure> {
        self.decide_as(Operation::Other, request, timeout_ms, decide)
    }

    /// Decides a request, appends its records, and responds when they are committed or after `timeout_ms`.
    /// With a timeout of 0 or less the request times out without any effect, as in Kafka's
    /// `QuorumController`.
    fn decide_as<R: Request>(
        &mut self,
        operation: Operation,
        request: NodeRequest,
        timeout_ms: impl FnOnce(&R) -> i32,
        decide: impl FnOnce(&Controller, &R, &mut RequestContext<'_>) -> Outcome<R::Response>,
    ) -> Result<(), NodeFailure> {
        let version = request.context.api_version;

        // A body that cannot be decoded closes the connection, as in Kafka.
        let Ok(body) = R::decode(&mut Reader::new(&request.body), version) else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        let Ok(timeout_ms @ 1..) = u64::try_from(timeout_ms(&body)) else {
            let frame = error_frame(&request, ErrorCode::REQUEST_TIMED_OUT);
            self.effects.push_back(respond(&request, frame));
            return Ok(());
        };

        let now = self.now;
        let seed = self.random.next_u64();
        let sender = self.authorizer.tenant(&request.context.principal, request.context.client_address);
        let is_restricted = self.authorizer.is_restricted(&request.context);
        let restricted = if is_restricted { Some(&sender) } else { None };
        let mut quota =
            self.mutation_quotas.of(&self.published.client_quotas, &request.context, restricted, now.mono);
        let access = self.access(&request);

        // Records get their timestamps from the corrected clock. With a clock that is behind, a topic would
        // seem to have entered the trash earlier than it did, and would be purged too early.
        let corrected_now = self.shared_clock().for_timestamps(now);
        let is_forwarded = request.envelope.is_some() || !self.is_on_controller_listener(&request);
        let mut context = RequestContext {
            now: corrected_now,
            seed,
            api_version: version,
            is_forwarded,
            access: &access,
            quota: &mut quota,
        };
        let mut outcome = decide(&self.control().controller, &body, &mut context);

        // The broker of a forwarded request learns only from the response how much time its client has used.
        let throttle =
            self.time_account.map(|account| self.meter().record_request_time(account, Duration::ZERO));
        let throttle_ms = i32::try_from(throttle.unwrap_or_default().as_millis()).unwrap_or(i32::MAX);
        outcome.response.set_throttle_time_ms(quota.throttle_time_ms().max(throttle_ms));

        // Nothing is appended yet, so a decision can still be dropped. That happens if its sender causes too
        // many audit events, or if it would make the metadata too large.
        let control = self.control.as_ref().expect("the metadata log is open");
        let latest = control.controller.image();
        if let Some(tenant) = restricted
            && control.is_auditing(latest)
            && !self.audit_rate.admit(tenant, &outcome.records, now.mono)
        {
            let frame = error_frame(&request, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
            self.effects.push_back(respond(&request, frame));
            return Ok(());
        }

        let is_allowed = self.size_limit.allows(&outcome.records, &sender, latest, now.mono);
        let origin = Origin { author: author_of(&request.context), operation };
        let appended = if is_allowed { self.append_for(&sender, &origin, outcome) } else { None };
        let Some((response, end_offset)) = appended else {
            let frame = error_frame(&request, ErrorCode::POLICY_VIOLATION);
            self.effects.push_back(respond(&request, frame));
            return Ok(());
        };

        let Some(frame) = response_frame(&request, &response) else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        let timeout = Duration::from_millis(timeout_ms).max(COMMIT_TIMEOUT_MIN);
        let completion = Completion::Respond { request, frame };
        self.respond_after_commit(DelayedResponse { end_offset, deadline: now.mono + timeout, completion });
        Ok(())
    }
}
