//! Requests from brokers and controllers to the active controller: registrations, heartbeats and partition
//! changes. They are served on the controller listeners.
//!
//! Source: Kafka `ControllerApis`.

use std::time::Duration;

use ottla_metadata::controller::{Controller, Outcome, RequestContext};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, Offset};
use ottla_protocol::wire::Reader;

use super::{Completion, DelayedResponse, TIMEOUT_DEFAULT, error_frame, respond, response_frame};
use crate::message::NodeRequest;
use crate::node::controller::with_context;
use crate::node::{Node, NodeFailure};

impl Node {
    /// Handles BrokerRegistration. Besides the controller's decision, it ends the session of a broker that
    /// has restarted, and reports registrations from another cluster or with a duplicate id.
    pub(super) fn register_broker(&mut self, request: NodeRequest) -> Result<(), NodeFailure> {
        let now = self.now.mono;
        let origin = request.context.clone();

        // In single-node mode the local broker sends no heartbeats, and is alive as long as this process.
        let local_broker = self.controller_channel.is_none().then_some(self.identity.node_id);

        // `decide_mut` borrows all of `self`. So the closure gets the failure detector on loan, and returns
        // its findings in these variables.
        let failure_detector = std::mem::take(&mut self.failure_detector);
        let mut cluster_id = None;
        let mut registered = None;
        let mut duplicate = None;
        let changed = self.decide_mut(
            request,
            |controller, next_offset, body: &BrokerRegistrationRequest, context| {
                let id = BrokerId(body.broker_id);
                cluster_id = Some(body.cluster_id.clone());

                // The controller rejects a new incarnation while the previous one has a session. The local
                // broker's session is renewed, so that no other process can take its id. Another broker's
                // session is ended early if its heartbeat connection is closed and the new process has the
                // same log directory, which only one process can lock.
                if local_broker == Some(id) {
                    controller.broker_registered(id, now);
                } else if !failure_detector.is_connected(id)
                    && controller.is_restart_with_same_directory(body)
                {
                    tracing::debug!(broker = %id, "broker restarted; ending its previous session");
                    controller.end_session(id);
                }

                let outcome = controller.register_broker(body, next_offset, context);
                registered = (outcome.response.error_code == 0).then_some(id);
                let code = ErrorCode::from(outcome.response.error_code);
                duplicate =
                    (code == ErrorCode::DUPLICATE_BROKER_REGISTRATION).then_some((id, body.incarnation_id));
                outcome
            },
            |_, _, _| {},
        );
        self.failure_detector = failure_detector;
        changed?;

        self.control().metadata_log.mismatches.check_request(&origin, cluster_id.as_deref(), now);

        if let Some((id, incarnation)) = duplicate {
            // The local broker is alive without heartbeats, so the rejected process is a duplicate.
            if local_broker == Some(id) {
                self.duplicate_nodes.on_heartbeat(id, now);
            }
            self.duplicate_nodes.on_rejected(id, incarnation, origin.client_address, now);
        }

        // The session of the new incarnation begins with its registration.
        if let Some(id) = registered {
            self.control().controller.broker_registered(id, now);
        }
        Ok(())
    }

    /// Handles BrokerHeartbeat. The response to an accepted heartbeat also gets Ottla's tagged fields: the
    /// address of a duplicate process, the lease, and the result of the clock comparison.
    pub(super) fn broker_heartbeat(&mut self, request: NodeRequest) -> Result<(), NodeFailure> {
        let connection = request.request.connection;
        self.decide_mut(
            request,
            |controller, _, body: &BrokerHeartbeatRequest, context| {
                controller.broker_heartbeat(body, context)
            },
            |node, body, response| {
                let broker = BrokerId(body.broker_id);
                if response.error_code != 0 {
                    return;
                }

                if let Some(address) = node.duplicate_nodes.take_unreported(broker) {
                    response.ottla_duplicate_address = address.to_string();
                }
                if let Some(lease) = node.grant_lease(body) {
                    response.ottla_lease_ms = i32::try_from(lease.as_millis()).unwrap_or(i32::MAX);
                }
                (response.ottla_clock_comparison, response.ottla_clock_lead_ms) =
                    node.compare_clock(body).to_wire();

                node.on_heartbeat(broker, connection);
                node.duplicate_nodes.on_heartbeat(broker, node.now.mono);
            },
        )
    }

    /// Returns the lease for the sender of an accepted heartbeat, or `None` if it may rely on its session.
    fn grant_lease(&mut self, request: &BrokerHeartbeatRequest) -> Option<Duration> {
        let control = self.control.as_ref()?;
        let now = self.now.mono;
        let broker = control.controller.image().cluster.broker(BrokerId(request.broker_id))?;
        let quorum = control.metadata_log.quorum();

        let lease =
            self.silence_detector.on_heartbeat(broker, request.ottla_quorum_epoch == quorum.epoch().0, now);

        if broker.id != self.identity.node_id {
            return lease;
        }

        // This node's broker would hang together with this controller, and could send no heartbeat to its
        // successor. So its lease counts from the last time at which a majority confirmed this leader.
        Some(self.silence_detector.own_lease(quorum.confirmed_at(now).unwrap_or(Monotonic(0)), now))
    }

    /// Decides a request that also changes the controller's unlogged state, such as broker sessions. The
    /// response waits until every record that the decision may have seen is committed. `amend` runs once the
    /// records are appended.
    fn decide_mut<R: Request>(
        &mut self,
        request: NodeRequest,
        decide: impl FnOnce(&mut Controller, Offset, &R, &mut RequestContext<'_>) -> Outcome<R::Response>,
        amend: impl FnOnce(&mut Self, &R, &mut R::Response),
    ) -> Result<(), NodeFailure> {
        let version = request.context.api_version;
        let Ok(body) = R::decode(&mut Reader::new(&request.body), version) else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        let now = self.now;
        let seed = self.random.next_u64();
        let control = self.control();
        let next_offset = control.metadata_log.next_offset();
        let controller = &mut control.controller;
        let outcome =
            with_context(now, seed, version, |context| decide(controller, next_offset, &body, context));

        let Some((mut response, end_offset)) = self.append(outcome) else {
            let frame = error_frame(&request, ErrorCode::UNKNOWN_SERVER_ERROR);
            self.effects.push_back(respond(&request, frame));
            return Ok(());
        };

        amend(self, &body, &mut response);
        let Some(frame) = response_frame(&request, &response) else {
            self.effects.push_back(respond(&request, None));
            return Ok(());
        };

        let completion = Completion::Respond { request, frame };
        self.respond_after_commit(DelayedResponse {
            end_offset,
            deadline: now.mono + TIMEOUT_DEFAULT,
            completion,
        });
        Ok(())
    }
}
