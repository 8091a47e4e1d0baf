//! Registration, heartbeats, fencing and unregistration of brokers; registration of controllers.
//!
//! Source: Kafka `ClusterControlManager`, `BrokerHeartbeatManager`,
//! `ReplicationControlManager.processBrokerHeartbeat`.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::broker_registration_change_record::BrokerRegistrationChangeRecord;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use ottla_protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use ottla_protocol::messages::controller_registration_response::ControllerRegistrationResponse;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::register_broker_record::{BrokerEndpoint, BrokerFeature, RegisterBrokerRecord};
use ottla_protocol::messages::register_controller_record::{
    ControllerEndpoint, ControllerFeature, RegisterControllerRecord,
};
use ottla_protocol::messages::unregister_broker_record::UnregisterBrokerRecord;
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use ottla_protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use ottla_protocol::messages::unregister_controller_record::UnregisterControllerRecord;
use ottla_protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use ottla_protocol::messages::unregister_controller_response::UnregisterControllerResponse;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, DirectoryId, Offset, Uuid};

use super::leadership::BrokerTransition;
use super::{Controller, Outcome, RequestContext};
use crate::api_error::ApiError;
use crate::config::{ConfigValue, broker_def};
use crate::features::{METADATA_VERSION, VersionRange};
use crate::image::{BrokerEpoch, BrokerRegistration, PartitionRegistration};

/// The state of a broker as the controller sees it (Kafka `BrokerControlState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BrokerState {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutdownNow,
}

/// The end of a broker's previous incarnation, as its disk shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastStop {
    Clean,
    Crash,
    /// The disk shows the clean stop of an earlier incarnation, so it lacks what the later ones have written.
    RolledBack,
}

impl LastStop {
    /// A broker that has shut down cleanly reports the epoch that it had then, as `previous`.
    fn of(registered: Option<BrokerEpoch>, previous: BrokerEpoch) -> Self {
        match registered {
            Some(epoch) if epoch == previous => Self::Clean,
            Some(epoch) if previous != BrokerEpoch::UNKNOWN && previous < epoch => Self::RolledBack,
            _ => Self::Crash,
        }
    }
}

impl Controller {
    /// Handles a BrokerRegistration request. `next_offset` is the offset that the first record of the outcome
    /// will get.
    ///
    /// A new incarnation starts fenced, with that offset as its broker epoch. Records that clean up after the
    /// previous incarnation precede the registration record.
    pub fn register_broker(
        &self,
        request: &BrokerRegistrationRequest,
        next_offset: Offset,
        context: &RequestContext<'_>,
    ) -> Outcome<BrokerRegistrationResponse> {
        match self.registration_records(request, next_offset, context.now.mono) {
            // A controller that fails may append only a prefix of the records. The registration comes last,
            // so the broker then registers again.
            Ok((records, epoch)) => {
                let response = BrokerRegistrationResponse { broker_epoch: epoch.0, ..Default::default() };
                Outcome::in_order(records, response)
            }
            Err(error) => Outcome::unchanged(BrokerRegistrationResponse {
                error_code: error.code.into(),
                ..Default::default()
            }),
        }
    }

    /// Starts the broker's session. Call this once the records of [`Self::register_broker`] are appended.
    pub fn broker_registered(&mut self, id: BrokerId, now: Monotonic) {
        if let Some(broker) = self.latest.cluster.broker(id) {
            self.heartbeats.register(id, broker.epoch, now);
        }
    }

    /// Ends a broker's session immediately, when its previous incarnation is known to be dead. For example, a
    /// combined node that has just started and locked its log directories knows this of its own broker.
    /// Otherwise a killed broker must wait for `broker.session.timeout.ms` before it can register again.
    pub fn end_session(&mut self, id: BrokerId) {
        self.heartbeats.remove(id);
    }

    /// Returns `true` if the request comes from a new incarnation of a registered broker and lists one of the
    /// previous incarnation's log directories.
    ///
    /// A process locks its directories, so two incarnations cannot hold one at the same time unless the disk
    /// was copied. To rule that out, the caller should also check that the previous incarnation is
    /// disconnected.
    #[must_use]
    pub fn is_restart_with_same_directory(&self, request: &BrokerRegistrationRequest) -> bool {
        self.latest.cluster.broker(BrokerId(request.broker_id)).is_some_and(|broker| {
            broker.incarnation_id != request.incarnation_id
                && broker.log_dirs.iter().any(|directory| request.log_dirs.contains(&directory.0))
        })
    }

    /// Validates a registration. Returns its records and the broker's epoch.
    fn registration_records(
        &self,
        request: &BrokerRegistrationRequest,
        next_offset: Offset,
        now: Monotonic,
    ) -> Result<(Vec<MetadataRecord>, BrokerEpoch), ApiError> {
        let id = BrokerId(request.broker_id);
        let existing = self.latest.cluster.broker(id);

        if request.cluster_id != self.config.cluster_id {
            let expected = &self.config.cluster_id;
            let got = &request.cluster_id;
            let reason = format!("Expected cluster ID {expected}, but got cluster ID {got}");
            return Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, reason));
        }
        let same_incarnation = existing.is_some_and(|broker| broker.incarnation_id == request.incarnation_id);
        if let Some(broker) = existing
            && !same_incarnation
            && self.heartbeats.has_valid_session(id, broker.epoch, self.session_timeout(), now)
        {
            return Err(ErrorCode::DUPLICATE_BROKER_REGISTRATION.into());
        }
        if request.is_migrating_zk_broker {
            return Err(ErrorCode::BROKER_ID_NOT_REGISTERED.into());
        }
        let with_directories = self.metadata_version().is_directory_assignment_supported();
        if with_directories {
            self.check_directories(id, &request.log_dirs)?;
        }
        self.check_features(request)?;

        let mut records = Vec::new();
        let mut record = registration_record(request, with_directories);
        if same_incarnation && let Some(broker) = existing {
            // A process that registers again keeps its epoch and its state.
            record.fenced = broker.fenced;
            record.in_controlled_shutdown = broker.in_controlled_shutdown;
            record.broker_epoch = broker.epoch.0;
        } else {
            let registered_epoch = existing.map(|broker| broker.epoch);
            let last_stop = LastStop::of(registered_epoch, BrokerEpoch(request.previous_broker_epoch));
            records = if existing.is_none() && self.latest.is_zookeeper_rollback_enabled() {
                self.takeover_records(id)
            } else {
                self.shutdown_records(id, last_stop)
            };
            record.broker_epoch = next_offset.0;

            // The records above do not change the partitions in the trash, so a later restore of a topic
            // needs its own record that this broker may have lost data.
            if last_stop != LastStop::Clean && !self.latest.trash.is_empty() {
                records.push(crate::trash::unclean_broker_record(id, BrokerEpoch(record.broker_epoch)));
            }
        }

        let epoch = BrokerEpoch(record.broker_epoch);
        records.push(record.into());
        Ok((records, epoch))
    }

    fn check_directories(&self, id: BrokerId, log_dirs: &[Uuid]) -> Result<(), ApiError> {
        let reject = |reason: String| Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, reason));
        if log_dirs.is_empty() {
            return reject("No directories specified in request".into());
        }
        if log_dirs.iter().any(|directory| directory.as_u128() < 100) {
            return reject("Reserved directory ID in request".into());
        }

        let distinct = log_dirs.iter().collect_set();
        if distinct.len() != log_dirs.len() {
            return reject("Duplicate directory ID in request".into());
        }

        let others = self.latest.cluster.brokers.values().filter(|broker| broker.id != id);
        for other in others {
            let taken = other.log_dirs.iter().find(|directory| distinct.contains(&directory.0));
            if let Some(directory) = taken {
                return reject(format!(
                    "Broker {} is already registered with directory {directory}",
                    other.id
                ));
            }
        }
        Ok(())
    }

    /// Checks that the broker supports every finalized feature level.
    fn check_features(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        let range = |name: &str| {
            request.features.iter().find(|feature| feature.name == name).map(|feature| VersionRange {
                min: feature.min_supported_version,
                max: feature.max_supported_version,
            })
        };

        // A feature that the broker lists and the cluster has not finalized is at level 0.
        let mut finalized: BTreeMap<String, i16> = self.latest.features.finalized();
        for feature in &request.features {
            finalized.entry(feature.name.clone()).or_insert(0);
        }

        if range(METADATA_VERSION).is_none() {
            let reason = format!("Request features do not contain '{METADATA_VERSION}'");
            return Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, reason));
        }
        for (name, level) in finalized {
            let VersionRange { min, max } = range(&name).unwrap_or_default();
            if !(min..=max).contains(&level) {
                return Err(ApiError::new(
                    ErrorCode::UNSUPPORTED_VERSION,
                    format!(
                        "Unable to register because the broker does not support finalized version {level} of {name}. \
                         The broker wants a version between {min} and {max}, inclusive."
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Returns the records that remove a broker's previous incarnation from all ISRs and, after an unclean
    /// shutdown, from all ELRs.
    fn shutdown_records(&self, id: BrokerId, last_stop: LastStop) -> Vec<MetadataRecord> {
        if has_bug(Bug::TrustUncleanReplicas) {
            return Vec::new();
        }
        let is_compared = |partition: &PartitionRegistration| partition.candidates.lists(id);
        let restart = BrokerTransition { restarted: Some(id), ..Default::default() };

        // This applies even if ELR is disabled, because an ELR from before that can still elect a leader.
        let is_clean = last_stop == LastStop::Clean;
        if !is_clean && (self.latest.features.is_elr_enabled() || !has_bug(Bug::AbandonElr)) {
            let is_rolled_back = last_stop == LastStop::RolledBack;
            let transition = BrokerTransition { unclean_shutdown: Some(id), is_rolled_back, ..restart };
            return self.leader_and_isr_updates(transition, |_, partition| {
                partition.isr.contains(&id) || partition.elr.contains(&id) || is_compared(partition)
            });
        }
        let transition = BrokerTransition { removed: Some(id), ..restart };
        self.leader_and_isr_updates(transition, |_, partition| {
            partition.isr.contains(&id) || is_compared(partition)
        })
    }

    /// Returns the records for the first registration of a broker whose ISRs were imported from ZooKeeper.
    ///
    /// The broker stays in the ISR of a partition without a leader, as it does with ZooKeeper. Otherwise the
    /// partition would wait for the last member of its ISR, which may never start.
    fn takeover_records(&self, id: BrokerId) -> Vec<MetadataRecord> {
        let transition = BrokerTransition { removed: Some(id), ..Default::default() };
        self.leader_and_isr_updates(transition, |_, partition| {
            partition.has_leader() && partition.isr.contains(&id)
        })
    }

    /// Handles a BrokerHeartbeat request. It is the only request that changes state outside the metadata log:
    /// the broker's session.
    pub fn broker_heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        context: &RequestContext<'_>,
    ) -> Outcome<BrokerHeartbeatResponse> {
        let id = BrokerId(request.broker_id);
        let reject = |code: ErrorCode| {
            Outcome::unchanged(BrokerHeartbeatResponse { error_code: code.into(), ..Default::default() })
        };
        if let Err(code) = self.check_broker_epoch(request.broker_id, request.broker_epoch) {
            return reject(code);
        }
        let Some(broker) = self.latest.cluster.broker(id).cloned() else {
            return reject(ErrorCode::STALE_BROKER_EPOCH);
        };

        let metadata_offset = Offset(request.current_metadata_offset);
        let catch_up_offset = self.catch_up_offsets.get(&id).copied().unwrap_or(Offset(broker.epoch.0));
        let is_caught_up = metadata_offset >= catch_up_offset;
        let current = current_state(&broker);
        let next = self.next_state(&broker, current, request, is_caught_up);

        // The previous controller may have failed partway through a controlled shutdown. The broker then
        // still leads partitions, so the records of the transition are needed although its state stays the
        // same.
        let is_shutdown_incomplete = next == BrokerState::ControlledShutdown && self.has_leaderships(id);
        let mut records = if next == current && !is_shutdown_incomplete {
            Vec::new()
        } else {
            self.transition_records(&broker, next)
        };

        self.heartbeats.touch(id, broker.epoch, metadata_offset, context.now.mono);
        if next == BrokerState::ControlledShutdown {
            // Brokers report the last offset that they have replayed, not the next one.
            let last_offset = self.next_offset().plus(i64::try_from(records.len()).unwrap_or(0) - 1);
            self.heartbeats.set_controlled_shutdown_offset(id, last_offset);
        }
        if next == BrokerState::ShutdownNow {
            // End the session now. In Kafka, the next incarnation has to wait for the session to time out.
            self.heartbeats.remove(id);
        }

        self.directory_records(&broker, request, &mut records);

        let is_fenced = matches!(next, BrokerState::Fenced | BrokerState::ShutdownNow);
        let should_shut_down = next == BrokerState::ShutdownNow;
        let response =
            BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() };
        Outcome::in_order(records, response)
    }

    /// Returns the state of the broker after the heartbeat `request`.
    fn next_state(
        &self,
        broker: &BrokerRegistration,
        current: BrokerState,
        request: &BrokerHeartbeatRequest,
        is_caught_up: bool,
    ) -> BrokerState {
        match current {
            BrokerState::Fenced if request.want_shut_down => BrokerState::ShutdownNow,
            // The elections of an unfenced broker use the directories that the metadata has now. So it waits
            // for its next heartbeat, and is not elected for a partition in the failed directory.
            BrokerState::Fenced if self.reports_new_offline_dir(broker, request) => BrokerState::Fenced,
            BrokerState::Fenced if !request.want_fence && is_caught_up => BrokerState::Unfenced,
            BrokerState::Fenced => BrokerState::Fenced,
            BrokerState::Unfenced if request.want_fence && request.want_shut_down => BrokerState::ShutdownNow,
            // Only the request of an Apache Kafka broker, which has no `ottla_quorum_epoch`, is followed. An
            // Ottla broker sets `want_fence` only while it is fenced, so its request is a late one, and the
            // broker may have got a lease since it sent it (docs/design/membership.md#leases).
            BrokerState::Unfenced if request.want_fence && request.ottla_quorum_epoch < 0 => {
                BrokerState::Fenced
            }
            BrokerState::Unfenced if !request.want_shut_down => BrokerState::Unfenced,
            BrokerState::Unfenced if self.has_leaderships(broker.id) => BrokerState::ControlledShutdown,
            BrokerState::Unfenced => BrokerState::ShutdownNow,
            BrokerState::ControlledShutdown => {
                // The broker waits until all other active brokers have replayed the records that moved its
                // leaderships.
                let known_by_all =
                    self.heartbeats.controlled_shutdown_offset(broker.id).is_none_or(|offset| {
                        self.lowest_active_offset(broker.id).is_none_or(|lowest| offset <= lowest)
                    });
                if !self.has_leaderships(broker.id) && known_by_all {
                    BrokerState::ShutdownNow
                } else {
                    BrokerState::ControlledShutdown
                }
            }
            BrokerState::ShutdownNow => BrokerState::ShutdownNow,
        }
    }

    fn has_leaderships(&self, id: BrokerId) -> bool {
        self.latest
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.values())
            .any(|partition| partition.leader == id)
    }

    /// Returns the lowest metadata offset among the other active brokers, or `None` if there are none.
    fn lowest_active_offset(&self, except: BrokerId) -> Option<Offset> {
        let brokers = self.latest.cluster.brokers.values();
        let others = brokers.filter(|broker| broker.is_active() && broker.id != except);
        others.map(|broker| self.heartbeats.metadata_offset(broker.id)).min()
    }

    /// Returns the records that put the broker into the state `next`, with the resulting leader and ISR
    /// changes.
    fn transition_records(&self, broker: &BrokerRegistration, next: BrokerState) -> Vec<MetadataRecord> {
        match next {
            BrokerState::Fenced | BrokerState::ShutdownNow => self.fence_records(broker),
            BrokerState::Unfenced => {
                let mut records = vec![change(broker, |record| record.fenced = -1)];
                let transition = BrokerTransition { added: Some(broker.id), ..Default::default() };
                records
                    .extend(self.leader_and_isr_updates(transition, |_, partition| !partition.has_leader()));
                records
            }
            BrokerState::ControlledShutdown => {
                let mut records = Vec::new();
                if !broker.in_controlled_shutdown {
                    records.push(change(broker, |record| record.in_controlled_shutdown = 1));
                }
                records.extend(self.isr_leave_records(broker.id));
                records
            }
        }
    }

    fn fence_records(&self, broker: &BrokerRegistration) -> Vec<MetadataRecord> {
        let mut records = self.isr_leave_records(broker.id);
        records.push(change(broker, |record| record.fenced = 1));
        records
    }

    fn isr_leave_records(&self, id: BrokerId) -> Vec<MetadataRecord> {
        let transition = BrokerTransition { removed: Some(id), ..Default::default() };
        self.leader_and_isr_updates(transition, |_, partition| partition.isr.contains(&id))
    }

    /// Returns `true` if `request` reports a directory as offline that the metadata still lists as online.
    fn reports_new_offline_dir(&self, broker: &BrokerRegistration, request: &BrokerHeartbeatRequest) -> bool {
        let is_offline = |directory: &DirectoryId| request.offline_log_dirs.contains(&directory.0);
        self.metadata_version().is_directory_assignment_supported() && broker.log_dirs.iter().any(is_offline)
    }

    /// Adds the records for log directories that went offline, and for changes to the cordoned directories.
    fn directory_records(
        &self,
        broker: &BrokerRegistration,
        request: &BrokerHeartbeatRequest,
        records: &mut Vec<MetadataRecord>,
    ) {
        let version = self.metadata_version();

        let is_offline = |directory: &DirectoryId| request.offline_log_dirs.contains(&directory.0);
        if self.reports_new_offline_dir(broker, request) {
            let transition = BrokerTransition { removed: Some(broker.id), ..Default::default() };
            records.extend(self.leader_and_isr_updates(transition, |_, partition| {
                partition.directory(broker.id).is_some_and(|directory| is_offline(&directory))
            }));
            let online = broker
                .log_dirs
                .iter()
                .filter(|directory| !is_offline(directory))
                .map(|directory| directory.0)
                .collect();
            records.push(change(broker, |record| record.log_dirs = online));
        }

        if !version.is_cordoned_log_dirs_supported() {
            return;
        }
        let Some(cordoned) = &request.cordoned_log_dirs else { return };
        let after = cordoned.iter().copied().collect_set();
        let before = broker.cordoned_log_dirs.as_deref().unwrap_or_default();
        let before = before.iter().map(|directory| directory.0).collect_set();
        if after != before || broker.cordoned_log_dirs.is_none() {
            records.push(change(broker, |record| record.cordoned_log_dirs = Some(cordoned.clone())));
        }
    }

    /// Fences one broker whose session has expired, if there is one. Call it repeatedly until it returns no
    /// records, and replay the records of each call before the next.
    #[must_use]
    pub fn fence_stale_broker(&self, now: Monotonic) -> Outcome<Option<BrokerId>> {
        let timeout = self.session_timeout();
        let stale = self
            .latest
            .cluster
            .unfenced_brokers()
            .find(|broker| !self.heartbeats.has_valid_session(broker.id, broker.epoch, timeout, now));
        match stale {
            Some(broker) => Outcome::in_order(self.fence_records(broker), Some(broker.id)),
            None => Outcome::unchanged(None),
        }
    }

    /// Fences a broker whose lease has ended. Its session continues, so no other process can take its id yet.
    #[must_use]
    pub fn fence_broker(&self, id: BrokerId) -> Outcome<()> {
        let broker = self.latest.cluster.broker(id).filter(|broker| !broker.fenced);
        Outcome::in_order(broker.map(|broker| self.fence_records(broker)).unwrap_or_default(), ())
    }

    /// Returns the earliest time at which [`Self::fence_stale_broker`] may fence a broker.
    #[must_use]
    pub fn next_session_expiration(&self) -> Monotonic {
        let timeout = self.session_timeout();
        let ends = self.latest.cluster.unfenced_brokers().map(|broker| {
            // A broker without a session is already stale.
            self.heartbeats.expires_at(broker.id, broker.epoch, timeout).unwrap_or(Monotonic(0))
        });
        ends.min().unwrap_or(Monotonic::NEVER)
    }

    /// Handles an UnregisterBroker request.
    #[must_use]
    pub fn unregister_broker(&self, request: &UnregisterBrokerRequest) -> Outcome<UnregisterBrokerResponse> {
        let id = BrokerId(request.broker_id);
        let Some(broker) = self.latest.cluster.broker(id) else {
            return Outcome::unchanged(UnregisterBrokerResponse {
                error_code: ErrorCode::BROKER_ID_NOT_REGISTERED.into(),
                error_message: Some(format!("Broker ID {id} is not currently registered")),
                ..Default::default()
            });
        };

        // Any later broker may register with this id, so it must not stay eligible to lead.
        let transition =
            BrokerTransition { unclean_shutdown: Some(id), unregistered: Some(id), ..Default::default() };
        let mut records = self.leader_and_isr_updates(transition, |_, partition| {
            partition.isr.contains(&id) || partition.elr.contains(&id) || partition.candidates.lists(id)
        });

        records.extend(self.forget_broker(broker));
        records.push(UnregisterBrokerRecord { broker_id: id.0, broker_epoch: broker.epoch.0 }.into());
        Outcome::in_order(records, UnregisterBrokerResponse::default())
    }

    /// Handles a ControllerRegistration request.
    #[must_use]
    pub fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Outcome<ControllerRegistrationResponse> {
        if !self.metadata_version().is_controller_registration_supported() {
            return Outcome::unchanged(ControllerRegistrationResponse {
                error_code: ErrorCode::UNSUPPORTED_VERSION.into(),
                error_message: Some(
                    "The current MetadataVersion is too old to support controller registrations.".into(),
                ),
                ..Default::default()
            });
        }

        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: request
                .listeners
                .iter()
                .map(|listener| ControllerEndpoint {
                    name: listener.name.clone(),
                    host: listener.host.clone(),
                    port: listener.port,
                    security_protocol: listener.security_protocol,
                })
                .collect(),
            features: request
                .features
                .iter()
                .map(|feature| ControllerFeature {
                    name: feature.name.clone(),
                    min_supported_version: feature.min_supported_version,
                    max_supported_version: feature.max_supported_version,
                })
                .collect(),
        };
        Outcome::atomic(vec![record.into()], ControllerRegistrationResponse::default())
    }

    /// Handles an UnregisterController request. The set of voters does not change, and a running controller
    /// registers again. A voter may be unregistered (unlike since KAFKA-20865), because no feature can change
    /// until it has registered again.
    ///
    /// Errors: `INVALID_REQUEST` for the active controller; `UNSUPPORTED_VERSION` before `metadata.version`
    /// 4.4-IV2; `CONTROLLER_ID_NOT_REGISTERED`.
    /// Source: Kafka `QuorumController.unregisterController`, `ClusterControlManager.unregisterController`.
    #[must_use]
    pub fn unregister_controller(
        &self,
        request: &UnregisterControllerRequest,
    ) -> Outcome<UnregisterControllerResponse> {
        let id = BrokerId(request.controller_id);
        let reject = |code: ErrorCode, message: &str| {
            Outcome::unchanged(UnregisterControllerResponse {
                error_message: Some(message.to_owned()),
                ..UnregisterControllerResponse::from_error(code)
            })
        };

        if id == self.config.node_id {
            let message = "Controller cannot unregister itself while it is active.";
            return reject(ErrorCode::INVALID_REQUEST, message);
        }
        if !self.metadata_version().is_controller_unregistration_supported() {
            let message = "The current MetadataVersion is too old to support controller unregistration.";
            return reject(ErrorCode::UNSUPPORTED_VERSION, message);
        }
        if !self.latest.cluster.controllers.contains_key(&id) {
            let message = format!("Controller ID {id} is not currently registered.");
            return reject(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, &message);
        }

        let record = UnregisterControllerRecord { controller_id: id.0 };
        Outcome::atomic(vec![record.into()], UnregisterControllerResponse::default())
    }

    /// Backdates the session of the broker that was the previous quorum leader to `last_contact`, so that the
    /// time spent on the election counts toward its session timeout. At least half of the timeout remains,
    /// because it may be this node that was disconnected.
    pub fn backdate_session(&mut self, id: BrokerId, last_contact: Monotonic, now: Monotonic) {
        if let Some(broker) = self.latest.cluster.broker(id).filter(|broker| !broker.fenced) {
            // For example, with a timeout of 9 s, a last contact 6 s ago counts as one 4.5 s ago.
            let excess = now.since(last_contact).saturating_sub(self.session_timeout() / 2);
            self.heartbeats.register(id, broker.epoch, last_contact + excess);
        }
    }

    fn session_timeout(&self) -> Duration {
        let value = broker_def("broker.session.timeout.ms").and_then(|def| self.layers().value(def));
        match value {
            Some(ConfigValue::Int(ms)) => Duration::from_millis(u64::try_from(ms).unwrap_or(0)),
            _ => Duration::from_millis(9000),
        }
    }
}

fn current_state(broker: &BrokerRegistration) -> BrokerState {
    if broker.fenced {
        BrokerState::Fenced
    } else if broker.in_controlled_shutdown {
        BrokerState::ControlledShutdown
    } else {
        BrokerState::Unfenced
    }
}

/// Returns a `BrokerRegistrationChangeRecord` for `broker`, with the changes that `fill` sets. In the field
/// `fenced`, 1 fences the broker, -1 unfences it, and 0 leaves it as it is.
fn change(
    broker: &BrokerRegistration,
    fill: impl FnOnce(&mut BrokerRegistrationChangeRecord),
) -> MetadataRecord {
    let mut record = BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        ..Default::default()
    };
    fill(&mut record);
    record.into()
}

fn registration_record(request: &BrokerRegistrationRequest, with_directories: bool) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        end_points: request
            .listeners
            .iter()
            .map(|listener| BrokerEndpoint {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: listener.port,
                security_protocol: listener.security_protocol,
            })
            .collect(),
        features: request
            .features
            .iter()
            .map(|feature| BrokerFeature {
                name: feature.name.clone(),
                min_supported_version: feature.min_supported_version,
                max_supported_version: feature.max_supported_version,
            })
            .collect(),
        rack: request.rack.clone(),
        fenced: true,
        log_dirs: if with_directories { request.log_dirs.clone() } else { Vec::new() },
        ..Default::default()
    }
}
