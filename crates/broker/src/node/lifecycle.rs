//! The broker lifecycle state machine: registration, heartbeats, unfencing and controlled shutdown.
//!
//! ```text
//! Starting ──registered, caught up──► Recovering ──logs are open, unfenced──► Running
//!     Running ──stop requested──► PendingControlledShutdown ──leaderships moved──► ShuttingDown
//! ```
//! At most one request is in flight. The caller finds the active controller and sends the requests. Source:
//! Kafka `BrokerLifecycleManager`.

pub(super) mod controller_channel;
mod directories;
pub(super) mod log_reports;
pub(super) mod registration;
mod replacement;
mod shutdown;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::backoff::ExponentialBackoff;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use ottla_protocol::planted::{Bug, has_bug};
use ottla_protocol::random::Random;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, Uuid};

use super::controller::duplicate_nodes::report_duplicate;
use crate::log_event::{ForeignNode, LogEvent};
use crate::log_throttle::LogThrottle;
use crate::message::Session;

/// Heartbeat interval while the broker waits for a state change.
const EAGER_INTERVAL: Duration = Duration::from_millis(10);
/// Heartbeat interval while the controller grants short leases.
const LEASE_INTERVAL: Duration = Duration::from_millis(200);
/// The smallest `ottla.failure.detection.ms`.
const FAILURE_DETECTION_MIN: Duration = Duration::from_secs(1);
/// Heartbeat interval during controlled shutdown. Kafka uses it once and then returns to its normal interval.
const SHUTDOWN_INTERVAL: Duration = Duration::from_millis(50);
/// Backoff after the first failure; it doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Maximum backoff, before jitter. It bounds how late a broker notices that its controller is back.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Lifecycle state of a broker (Kafka `BrokerState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LifecycleState {
    /// The broker is not registered, or has not read its own registration from the metadata log.
    Starting,
    /// The broker has caught up with the metadata log and is opening its logs.
    Recovering,
    /// The broker has been unfenced and serves clients.
    Running,
    /// The broker still serves clients while the controller moves its leaderships away.
    PendingControlledShutdown,
    /// The broker sends no more requests to the controller.
    ShuttingDown,
}

/// Intervals and timeouts of the lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifecycleConfig {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `ottla.failure.detection.ms`, unless it is off.
    pub failure_detection: Option<Duration>,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout: Duration,
    /// `controller.socket.timeout.ms`.
    pub request_timeout: Duration,
    /// `controlled.shutdown.enable`.
    pub is_controlled_shutdown_enabled: bool,
    /// `log.dir.failure.timeout.ms`.
    pub directory_failure_timeout: Duration,
}

impl LifecycleConfig {
    /// Returns the lease that ends before the successor of a hung controller can fence that node's broker.
    #[must_use]
    pub fn lease_min(&self) -> Duration {
        let half_session = self.session_timeout / 2;
        lease_within(self.failure_detection.map_or(half_session, |_| half_session.min(FAILURE_DETECTION_MIN)))
    }
}

/// Returns the lease of a broker that is fenced no earlier than `timeout` after its heartbeat. The margin
/// covers clocks whose rates differ by a tenth.
#[must_use]
pub fn lease_within(timeout: Duration) -> Duration {
    timeout * 9 / 10
}

/// A request from the broker to the active controller.
#[derive(Clone, Debug, PartialEq)]
pub enum LifecycleRequest {
    /// Registers this incarnation of the broker.
    Register(BrokerRegistrationRequest),
    /// Renews the session and reports the desired state.
    Heartbeat(BrokerHeartbeatRequest),
}

/// The active controller's response to a [`LifecycleRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum LifecycleResponse {
    /// The response to a registration.
    Registered(BrokerRegistrationResponse),
    /// The response to a heartbeat.
    Heartbeat(BrokerHeartbeatResponse),
}

/// A lifecycle transition that the broker must act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifecycleEvent {
    /// The broker is registered.
    Registered {
        /// The broker epoch: the offset of the registration record.
        broker_epoch: i64,
    },
    /// The broker has read the metadata log up to its registration and may open its logs.
    CaughtUp,
    /// The broker is unfenced for the first time and may serve clients.
    Unfenced,
    /// The controller has fenced the broker because its heartbeats were missing. The next ones request
    /// unfencing.
    Fenced,
    /// The broker may shut down.
    ShutDown,
    /// The initial registration timed out; holds the last error.
    RegistrationTimedOut(ErrorCode),
    /// No controller has acknowledged a failed directory in time. The broker must shut down, so that the
    /// partitions in that directory get new leaders.
    DirectoryFailureTimedOut,
}

/// The lifecycle state machine of one broker.
#[derive(Debug)]
pub struct Lifecycle {
    config: LifecycleConfig,
    state: LifecycleState,
    registration: BrokerRegistrationRequest,
    /// `None` while a registration is needed.
    broker_epoch: Option<i64>,
    /// `true` if the controller has rejected `broker_epoch` in the last heartbeat.
    is_epoch_rejected: bool,
    /// `true` once the logs are open, so that heartbeats may request unfencing.
    is_ready: bool,
    is_fenced: bool,
    /// The failed directories, each with `true` once the controller has acknowledged it.
    offline_dirs: BTreeMap<Uuid, bool>,
    /// Deadlines by which the controller must acknowledge failed directories.
    failure_deadlines: BTreeMap<Uuid, Monotonic>,
    cordoned_dirs: Option<Vec<Uuid>>,
    /// The failed directories in the in-flight heartbeat.
    reported_dirs: BTreeSet<Uuid>,
    is_in_flight: bool,
    /// `true` if the last request was a heartbeat, and not a registration.
    is_heartbeat_sent: bool,
    /// Time of the next request. If `is_urgent` is set, it follows the in-flight request immediately instead.
    next_at: Monotonic,
    /// `true` if a request was expedited while another one was in flight.
    is_urgent: bool,
    /// Send time of the last request. The controller starts a session no earlier.
    sent_at: Monotonic,
    session: Session,
    /// Send time of the heartbeat that last renewed the session.
    renewed_at: Monotonic,
    /// The epoch of the active controller.
    quorum_epoch: LeaderEpoch,
    /// Number of consecutive failed requests, which determines the backoff.
    failures: u32,
    /// Start of the current run of unreachable attempts; `None` after a response.
    unreachable_since: Option<Monotonic>,
    /// The error of the last failed request, which is reported if the registration times out.
    last_error: ErrorCode,
    /// Deadline of the initial registration; `NEVER` once it has succeeded.
    registration_deadline: Monotonic,
    random: Random,
    rejection_log: LogThrottle,
}

impl Lifecycle {
    /// Creates the lifecycle of a starting broker, whose `registration` is due at once. The request carries
    /// the epoch of the previous incarnation.
    #[must_use]
    pub fn new(
        config: LifecycleConfig,
        registration: BrokerRegistrationRequest,
        now: Monotonic,
        seed: u64,
    ) -> Self {
        Self {
            config,
            state: LifecycleState::Starting,
            registration,
            broker_epoch: None,
            is_epoch_rejected: false,
            is_ready: false,
            is_fenced: true,
            offline_dirs: BTreeMap::new(),
            failure_deadlines: BTreeMap::new(),
            cordoned_dirs: None,
            reported_dirs: BTreeSet::new(),
            is_in_flight: false,
            is_heartbeat_sent: false,
            next_at: now,
            is_urgent: false,
            sent_at: now,
            session: Session::ENDLESS,
            renewed_at: now,
            quorum_epoch: LeaderEpoch::UNKNOWN,
            failures: 0,
            unreachable_since: None,
            last_error: ErrorCode::REQUEST_TIMED_OUT,
            registration_deadline: now + config.registration_timeout,
            random: Random::new(seed),
            rejection_log: LogThrottle::default(),
        }
    }

    /// Moves to `Running` with `broker_epoch`, for a broker that has been serving in single-node mode.
    #[must_use]
    pub fn of_serving_broker(self, broker_epoch: i64) -> Self {
        Self {
            state: LifecycleState::Running,
            broker_epoch: Some(broker_epoch),
            is_ready: true,
            is_fenced: false,
            session: Session {
                expires_at: self.sent_at + self.config.session_timeout,
                lease_expires_at: self.sent_at + self.config.lease_min(),
            },
            registration_deadline: Monotonic::NEVER,
            ..self
        }
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> LifecycleState {
        self.state
    }

    /// Returns the broker epoch, once the broker is registered.
    #[must_use]
    pub fn broker_epoch(&self) -> Option<i64> {
        self.broker_epoch
    }

    /// Returns the incarnation id with which the broker registers.
    #[must_use]
    pub fn incarnation_id(&self) -> Uuid {
        self.registration.incarnation_id
    }

    /// Returns `true` if the controller has rejected the broker epoch. Only the metadata shows whether the
    /// broker was replaced, or may [register again](Self::register_again).
    #[must_use]
    pub fn is_epoch_rejected(&self) -> bool {
        self.is_epoch_rejected
    }

    /// Returns `true` unless the last heartbeat response reported the broker as unfenced.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// Returns the session with the controller. It is endless until the broker is first unfenced.
    #[must_use]
    pub fn session(&self) -> Session {
        self.session
    }

    /// Records that the logs are open, so that heartbeats request unfencing.
    pub fn ready_to_unfence(&mut self, now: Monotonic) {
        self.is_ready = true;
        self.expedite(now);
    }

    /// Records a failed directory. The controller must learn of it before it elects leaders.
    pub fn directory_failed(&mut self, directory: Uuid, now: Monotonic) {
        self.offline_dirs.entry(directory).or_insert_with(|| {
            self.failure_deadlines.insert(directory, now + self.config.directory_failure_timeout);
            false
        });
        self.expedite(now);
    }

    /// Sets the directories that must not get new replicas; `None` if the metadata version does not support
    /// cordoning.
    pub fn set_cordoned_dirs(&mut self, directories: Option<Vec<Uuid>>, now: Monotonic) {
        if self.cordoned_dirs != directories {
            self.cordoned_dirs = directories;
            self.expedite(now);
        }
    }

    /// Returns `true` if the controller has acknowledged every failed directory.
    #[must_use]
    pub fn are_failures_acknowledged(&self) -> bool {
        self.offline_dirs.values().all(|is_known| *is_known)
    }

    /// Returns `true` if at least one registered directory has not failed.
    #[must_use]
    pub fn has_online_directory(&self) -> bool {
        self.registration.log_dirs.iter().any(|directory| !self.offline_dirs.contains_key(directory))
    }

    /// Begins the shutdown. A running broker with controlled shutdown enabled first waits for the controller
    /// to move its leaderships. Otherwise [`LifecycleEvent::ShutDown`] is returned at once.
    pub fn begin_shutdown(&mut self, now: Monotonic) -> Option<LifecycleEvent> {
        match self.state {
            LifecycleState::Running if self.config.is_controlled_shutdown_enabled => {
                self.state = LifecycleState::PendingControlledShutdown;
                self.expedite(now);
                None
            }
            LifecycleState::PendingControlledShutdown => None,
            _ => Some(self.shut_down()),
        }
    }

    /// Registers again with the same incarnation id, because the registration in the metadata log is missing
    /// or out of date. Source: Kafka `BrokerRegistrationTracker`.
    pub fn register_again(&mut self, now: Monotonic) {
        self.broker_epoch = None;
        self.is_epoch_rejected = false;
        self.expedite(now);
    }

    /// Handles a new active controller: resets the backoff and sends the next request at once, because that
    /// controller does not know yet which brokers are alive.
    ///
    /// Returns `true` if the in-flight heartbeat was abandoned. The caller must then drop its result.
    pub fn controller_changed(&mut self, quorum_epoch: LeaderEpoch, now: Monotonic) -> bool {
        self.quorum_epoch = quorum_epoch;
        self.failures = 0;
        self.unreachable_since = None;

        // The new controller does not know which leases its predecessors have granted, and assumes the
        // shortest. The broker must not rely on a longer one.
        if self.session != Session::ENDLESS && !has_bug(Bug::KeepLongLease) {
            let latest = self.renewed_at + self.config.lease_min();
            self.session.lease_expires_at = self.session.lease_expires_at.min(latest);
        }

        // Only one request is in flight at a time. A heartbeat to the previous controller is abandoned,
        // because it might wait until its timeout, and delay the first one to the new controller.
        let is_abandoned = self.is_in_flight && self.is_heartbeat_sent;
        if is_abandoned {
            self.is_in_flight = false;
        }
        self.expedite(now);
        is_abandoned
    }

    /// Sends a heartbeat at once. Another broker's controlled shutdown waits for this broker's metadata
    /// offset.
    pub fn heartbeat_now(&mut self, now: Monotonic) {
        self.expedite(now);
    }

    /// Returns the request that is due, if any. `metadata_offset` is the last offset of the metadata log that
    /// the broker has applied. The caller must report the result to [`Self::on_response`] or
    /// [`Self::on_failure`].
    pub fn poll_request(&mut self, metadata_offset: Offset, now: Monotonic) -> Option<LifecycleRequest> {
        if self.is_in_flight || self.next_at > now || self.state == LifecycleState::ShuttingDown {
            return None;
        }

        self.is_in_flight = true;
        self.is_heartbeat_sent = self.broker_epoch.is_some();
        self.sent_at = now;
        self.is_urgent = false;

        let Some(broker_epoch) = self.broker_epoch else {
            return Some(LifecycleRequest::Register(self.registration.clone()));
        };

        // The response acknowledges only the failures that this heartbeat lists.
        self.reported_dirs = self.offline_dirs.keys().copied().collect_set();
        Some(LifecycleRequest::Heartbeat(BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id,
            broker_epoch,
            current_metadata_offset: metadata_offset.0,
            // Stay fenced until the controller knows the failed directories, so that it elects no replica in
            // them.
            want_fence: !self.is_ready || (self.is_fenced && !self.are_failures_acknowledged()),
            want_shut_down: self.state == LifecycleState::PendingControlledShutdown,
            offline_log_dirs: self.reported_dirs.iter().copied().collect(),
            cordoned_log_dirs: self.cordoned_dirs.clone(),
            ottla_quorum_epoch: self.quorum_epoch.0,
            ..Default::default()
        }))
    }

    /// Returns `true` if every attempt to reach the controller has failed for at least `time`.
    #[must_use]
    pub fn is_unreachable_for(&self, time: Duration, now: Monotonic) -> bool {
        self.unreachable_since.is_some_and(|since| now.since(since) >= time)
    }

    /// Handles the response to the in-flight request.
    pub fn on_response(&mut self, response: &LifecycleResponse, now: Monotonic) -> Option<LifecycleEvent> {
        self.is_in_flight = false;
        self.unreachable_since = None;
        match response {
            LifecycleResponse::Registered(response) => self.on_registration_response(response, now),
            LifecycleResponse::Heartbeat(response) => self.on_heartbeat_response(response, now),
        }
    }

    /// Handles an in-flight request that could not be sent or got no response.
    pub fn on_failure(&mut self, now: Monotonic) {
        self.is_in_flight = false;
        self.unreachable_since.get_or_insert(now);
        self.back_off(ErrorCode::NETWORK_EXCEPTION, now);
    }

    /// Restarts the registration timeout. Called while the broker suppresses its own requests, because that
    /// time must not count against the controller.
    pub fn extend_registration_deadline(&mut self, now: Monotonic) {
        if self.registration_deadline != Monotonic::NEVER {
            self.registration_deadline = now + self.config.registration_timeout;
        }
    }

    /// Handles expired deadlines. Call it at the time returned by [`Self::poll_deadline`].
    pub fn tick(&mut self, now: Monotonic) -> Option<LifecycleEvent> {
        if self.failure_deadline() <= now {
            self.failure_deadlines.clear();
            return Some(LifecycleEvent::DirectoryFailureTimedOut);
        }

        if self.registration_deadline > now {
            return None;
        }
        self.registration_deadline = Monotonic::NEVER;
        self.state = LifecycleState::ShuttingDown;
        Some(LifecycleEvent::RegistrationTimedOut(self.last_error))
    }

    /// Returns the latest time at which to call [`Self::tick`] and [`Self::poll_request`].
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let timeout = self.registration_deadline.min(self.failure_deadline());
        if self.is_in_flight || self.state == LifecycleState::ShuttingDown {
            return timeout;
        }
        self.next_at.min(timeout)
    }

    fn failure_deadline(&self) -> Monotonic {
        self.failure_deadlines.values().copied().min().unwrap_or(Monotonic::NEVER)
    }

    /// Stores the broker epoch of an accepted registration, or backs off after a rejected one.
    fn on_registration_response(
        &mut self,
        response: &BrokerRegistrationResponse,
        now: Monotonic,
    ) -> Option<LifecycleEvent> {
        let code = ErrorCode::from(response.error_code);

        if code != ErrorCode::NONE {
            // Most rejections are temporary, such as the one while the previous incarnation still has a
            // session. The broker retries until the registration deadline.
            match (self.rejection_log.allow(now), code) {
                (None, _) => {}
                (Some(suppressed), ErrorCode::INCONSISTENT_CLUSTER_ID) => tracing::error!(
                    event = LogEvent::ClusterIdMismatch { node: ForeignNode::Controller, cluster_id: None }
                        .as_field(),
                    cluster_id = self.registration.cluster_id,
                    suppressed,
                    "cluster id mismatch: the controller belongs to another cluster (INCONSISTENT_CLUSTER_ID)"
                ),
                (Some(suppressed), _) => {
                    tracing::info!(%code, suppressed, "broker registration rejected; retrying");
                }
            }
            self.back_off(code, now);
            return None;
        }

        // The first heartbeat follows at once.
        self.failures = 0;
        self.registration_deadline = Monotonic::NEVER;
        self.broker_epoch = Some(response.broker_epoch);
        self.next_at = now;
        Some(LifecycleEvent::Registered { broker_epoch: response.broker_epoch })
    }

    /// Renews the session and the lease after an accepted heartbeat, and schedules the next one.
    fn on_heartbeat_response(
        &mut self,
        response: &BrokerHeartbeatResponse,
        now: Monotonic,
    ) -> Option<LifecycleEvent> {
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::NONE {
            if let Some(suppressed) = self.rejection_log.allow(now) {
                tracing::warn!(%code, suppressed, "broker heartbeat rejected");
            }

            self.is_epoch_rejected =
                matches!(code, ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED);
            self.back_off(code, now);
            return None;
        }

        self.is_epoch_rejected = false;
        self.failures = 0;

        if let Ok(address) = response.ottla_duplicate_address.parse() {
            report_duplicate(BrokerId(self.registration.broker_id), address);
        }

        // The controller now knows the failed directories of this heartbeat. The broker may have stayed
        // fenced only for that reason, so the next heartbeat follows at once.
        for directory in std::mem::take(&mut self.reported_dirs) {
            self.failure_deadlines.remove(&directory);
            let is_new = self.offline_dirs.insert(directory, true) == Some(false);
            self.is_urgent |= self.is_ready && is_new;
        }

        // The session and the lease count from the sending of the heartbeat, because the controller counts
        // from its arrival, which is no earlier. A broker that has just been fenced has neither.
        let was_fenced = std::mem::replace(&mut self.is_fenced, response.is_fenced);
        if !response.is_fenced {
            let timeout = self.config.session_timeout;
            // A negative value means that the controller grants no lease, as with Apache Kafka's.
            let granted =
                if has_bug(Bug::KeepLongLease) { None } else { u64::try_from(response.ottla_lease_ms).ok() };
            let lease = granted.map_or(lease_within(timeout), Duration::from_millis).min(timeout);
            self.session =
                Session { expires_at: self.sent_at + timeout, lease_expires_at: self.sent_at + lease };
            self.renewed_at = self.sent_at;
        } else if !was_fenced {
            self.session = Session::until(self.sent_at);
        }

        let (event, wait) = self.advance(response, was_fenced);
        self.next_at = if std::mem::take(&mut self.is_urgent) { now } else { now + wait };
        event
    }

    /// Applies a heartbeat response to the state. Returns the resulting event and the delay until the next
    /// heartbeat.
    fn advance(
        &mut self,
        response: &BrokerHeartbeatResponse,
        was_fenced: bool,
    ) -> (Option<LifecycleEvent>, Duration) {
        let is_lease_short = self.config.failure_detection.is_some() && response.ottla_lease_ms >= 0;
        let interval =
            self.config.heartbeat_interval.min(if is_lease_short { LEASE_INTERVAL } else { Duration::MAX });

        // While the broker waits for the controller to change its state, it sends heartbeats more often.
        match self.state {
            LifecycleState::Starting if response.is_caught_up => {
                self.state = LifecycleState::Recovering;
                let wait = if self.is_ready { EAGER_INTERVAL.min(interval) } else { interval };
                (Some(LifecycleEvent::CaughtUp), wait)
            }
            LifecycleState::Starting => (None, EAGER_INTERVAL.min(interval)),
            LifecycleState::Recovering if !response.is_fenced => {
                self.state = LifecycleState::Running;
                (Some(LifecycleEvent::Unfenced), interval)
            }
            // The controller unfences the broker once it has caught up with the latest metadata.
            LifecycleState::Recovering if self.is_ready => (None, EAGER_INTERVAL.min(interval)),
            LifecycleState::Recovering => (None, interval),
            LifecycleState::Running if response.is_fenced => {
                let event = if was_fenced { None } else { Some(LifecycleEvent::Fenced) };
                (event, EAGER_INTERVAL.min(interval))
            }
            LifecycleState::Running => (None, interval),
            LifecycleState::PendingControlledShutdown if response.should_shut_down => {
                (Some(self.shut_down()), interval)
            }
            LifecycleState::PendingControlledShutdown => (None, SHUTDOWN_INTERVAL.min(interval)),
            LifecycleState::ShuttingDown => (None, interval),
        }
    }

    fn shut_down(&mut self) -> LifecycleEvent {
        self.state = LifecycleState::ShuttingDown;
        self.registration_deadline = Monotonic::NEVER;
        LifecycleEvent::ShutDown
    }

    /// Makes the next request due now, or as soon as the in-flight request completes. Does not shorten a
    /// backoff.
    fn expedite(&mut self, now: Monotonic) {
        if self.is_in_flight {
            self.is_urgent = true;
        } else if self.failures == 0 {
            self.next_at = self.next_at.min(now);
        }
    }

    fn back_off(&mut self, code: ErrorCode, now: Monotonic) {
        self.last_error = code;
        self.is_urgent = false;

        let wait_max = BACKOFF_MAX.min(self.config.session_timeout);
        let wait = ExponentialBackoff::new(BACKOFF_MIN, wait_max).delay(self.failures);
        self.failures = self.failures.saturating_add(1);

        // Add ±20 % jitter, so that the brokers of a cluster do not all retry at once.
        let percent = 80 + u32::try_from(self.random.below(41)).unwrap_or(0);
        self.next_at = now + wait * percent / 100;
    }
}
