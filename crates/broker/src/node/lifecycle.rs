//! How a broker lives with a controller that may be another node's: it registers, tells again and again that it lives,
//! asks to be unfenced, and asks for leave before it stops.
//!
//! ```text
//! Starting ──registered, has read its registration──► Recovering ──logs are open, unfenced──► Running
//!     Running ──asked to stop──► PendingControlledShutdown ──leads nothing, and all others know──► ShuttingDown
//! ```
//! One message is under way at a time. The machine knows neither the way to the active controller nor how messages are
//! sent. Source: Kafka `BrokerLifecycleManager`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use ottla_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use ottla_protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use ottla_protocol::random::Random;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, Uuid};

use crate::log_throttle::LogThrottle;

/// While the broker waits for a change of its state, it asks this often.
const EAGER_INTERVAL: Duration = Duration::from_millis(10);
/// While it waits for leave to stop. Kafka asks so soon once, and then at its usual interval.
const SHUTDOWN_INTERVAL: Duration = Duration::from_millis(50);
/// First wait after a failure; it doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Longest wait after a failure, before jitter. It bounds how late a broker notices that its controller is
/// back.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How far the broker has come (Kafka `BrokerState`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LifecycleState {
    /// It is not registered, or has not read its own registration in the metadata log.
    Starting,
    /// It knows the cluster's state, and opens its logs.
    Recovering,
    /// It is unfenced and serves.
    Running,
    /// It serves while the controller moves its leaderships elsewhere.
    PendingControlledShutdown,
    /// The controller expects nothing more of it.
    ShuttingDown,
}

/// Periods of the lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifecycleConfig {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout: Duration,
    /// `controller.socket.timeout.ms`.
    pub request_timeout: Duration,
    /// `controlled.shutdown.enable`.
    pub is_controlled_shutdown_enabled: bool,
    /// `log.dir.failure.timeout.ms`.
    pub directory_failure_timeout: Duration,
}

/// What the broker has to say to the active controller.
#[derive(Clone, Debug, PartialEq)]
pub enum LifecycleRequest {
    /// Register this life of the broker.
    Register(BrokerRegistrationRequest),
    /// It lives, and wants to be this.
    Heartbeat(BrokerHeartbeatRequest),
}

/// What the active controller said.
#[derive(Clone, Debug, PartialEq)]
pub enum LifecycleResponse {
    /// To a registration.
    Registered(BrokerRegistrationResponse),
    /// To a heartbeat.
    Heartbeat(BrokerHeartbeatResponse),
}

/// Something that the broker must know of its own life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifecycleEvent {
    /// It is registered with this epoch.
    Registered {
        /// Offset of the registration.
        broker_epoch: i64,
    },
    /// It has read the metadata log up to its registration: its logs may be opened.
    CaughtUp,
    /// It is unfenced for the first time: it may serve.
    Unfenced,
    /// The controller has fenced it, because it was not heard of in time, and it asks to be unfenced.
    Fenced,
    /// It may stop.
    ShutDown,
    /// No controller has registered it in time.
    RegistrationTimedOut(ErrorCode),
    /// No controller has acknowledged a failed directory in time: the broker must shut down, so that the
    /// partitions in it get new leaders.
    DirectoryFailureTimedOut,
}

/// One broker's life, as its controller shall see it.
#[derive(Debug)]
pub struct Lifecycle {
    config: LifecycleConfig,
    state: LifecycleState,
    registration: BrokerRegistrationRequest,
    /// `None` until registered, and when it shall register again.
    broker_epoch: Option<i64>,
    is_ready: bool,
    is_fenced: bool,
    /// Directories that failed, and whether the controller knows.
    offline_dirs: BTreeMap<Uuid, bool>,
    /// Deadlines by which the controller must acknowledge failed directories.
    failure_deadlines: BTreeMap<Uuid, Monotonic>,
    cordoned_dirs: Option<Vec<Uuid>>,
    /// Directories in the heartbeat that is under way.
    reported_dirs: BTreeSet<Uuid>,
    is_under_way: bool,
    /// When to speak next. What is urgent while a message is under way follows right behind it.
    next_at: Monotonic,
    is_urgent: bool,
    /// When the last request was sent. The controller starts a session no earlier.
    sent_at: Monotonic,
    session_expires_at: Monotonic,
    failures: u32,
    /// Since when no controller has been reached; `None` after an answer.
    out_of_reach_since: Option<Monotonic>,
    last_error: ErrorCode,
    /// When to give up the first registration; `NEVER` once it succeeded.
    give_up_at: Monotonic,
    random: Random,
    rejection_log: LogThrottle,
}

impl Lifecycle {
    /// A broker that registers at once. `registration` says who it is; the epoch of its former life is in it.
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
            is_ready: false,
            is_fenced: true,
            offline_dirs: BTreeMap::new(),
            failure_deadlines: BTreeMap::new(),
            cordoned_dirs: None,
            reported_dirs: BTreeSet::new(),
            is_under_way: false,
            next_at: now,
            is_urgent: false,
            sent_at: now,
            session_expires_at: Monotonic::NEVER,
            failures: 0,
            out_of_reach_since: None,
            last_error: ErrorCode::REQUEST_TIMED_OUT,
            give_up_at: now + config.registration_timeout,
            random: Random::new(seed),
            rejection_log: LogThrottle::default(),
        }
    }

    /// A broker that serves already, registered with this epoch: it was its own controller's only one until now.
    #[must_use]
    pub fn of_serving_broker(self, broker_epoch: i64) -> Self {
        Self {
            state: LifecycleState::Running,
            broker_epoch: Some(broker_epoch),
            is_ready: true,
            is_fenced: false,
            session_expires_at: self.sent_at + self.config.session_timeout,
            give_up_at: Monotonic::NEVER,
            ..self
        }
    }

    /// How far the broker has come.
    #[must_use]
    pub fn state(&self) -> LifecycleState {
        self.state
    }

    /// The epoch of this life, once it is registered.
    #[must_use]
    pub fn broker_epoch(&self) -> Option<i64> {
        self.broker_epoch
    }

    /// Whether the controller's last word was that the broker is fenced.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    /// The earliest time at which the controller may fence this broker and elect other leaders, by this
    /// broker's `broker.session.timeout.ms`. Never, until the broker is unfenced for the first time.
    #[must_use]
    pub fn session_expires_at(&self) -> Monotonic {
        self.session_expires_at
    }

    /// Its logs are open: it asks to be unfenced.
    pub fn ready_to_unfence(&mut self, now: Monotonic) {
        self.is_ready = true;
        self.hasten(now);
    }

    /// A directory failed: the controller must know before it chooses leaders.
    pub fn directory_failed(&mut self, directory: Uuid, now: Monotonic) {
        self.offline_dirs.entry(directory).or_insert_with(|| {
            self.failure_deadlines.insert(directory, now + self.config.directory_failure_timeout);
            false
        });
        self.hasten(now);
    }

    /// The directories that shall get no new replicas; `None` where the metadata version does not know of any.
    pub fn set_cordoned_dirs(&mut self, directories: Option<Vec<Uuid>>, now: Monotonic) {
        if self.cordoned_dirs != directories {
            self.cordoned_dirs = directories;
            self.hasten(now);
        }
    }

    /// Whether the controller knows of all directories that failed.
    #[must_use]
    pub fn knows_all_failures(&self) -> bool {
        self.offline_dirs.values().all(|is_known| *is_known)
    }

    /// Whether a directory is left that has not failed.
    #[must_use]
    pub fn has_online_directory(&self) -> bool {
        self.registration.log_dirs.iter().any(|directory| !self.offline_dirs.contains_key(directory))
    }

    /// The broker shall stop. If it runs and controlled shutdown is enabled, the controller moves its
    /// leaderships away first; else it may stop at once.
    pub fn begin_shutdown(&mut self, now: Monotonic) -> Option<LifecycleEvent> {
        match self.state {
            LifecycleState::Running if self.config.is_controlled_shutdown_enabled => {
                self.state = LifecycleState::PendingControlledShutdown;
                self.hasten(now);
                None
            }
            LifecycleState::PendingControlledShutdown => None,
            _ => Some(self.shut_down()),
        }
    }

    /// The metadata log has no registration of this life any more, or another controller took office without it:
    /// register again, with the same incarnation. Source: Kafka `BrokerRegistrationTracker`.
    pub fn register_again(&mut self, now: Monotonic) {
        self.broker_epoch = None;
        self.hasten(now);
    }

    /// Another controller is active: what the former one did not answer goes to the new one at once, which wants to know
    /// who lives.
    pub fn controller_changed(&mut self, now: Monotonic) {
        self.failures = 0;
        self.out_of_reach_since = None;
        self.hasten(now);
    }

    /// The controller waits for word of how far this broker has read the metadata log: another one wants to stop.
    pub fn speak_now(&mut self, now: Monotonic) {
        self.hasten(now);
    }

    /// The message that is due, if one is. `metadata_offset` is the last offset of the metadata log that the broker has
    /// taken over. [`Self::answered`] or [`Self::failed`] must follow.
    pub fn poll_request(&mut self, metadata_offset: Offset, now: Monotonic) -> Option<LifecycleRequest> {
        if self.is_under_way || self.next_at > now || self.state == LifecycleState::ShuttingDown {
            return None;
        }
        self.is_under_way = true;
        self.sent_at = now;
        self.is_urgent = false;
        let Some(broker_epoch) = self.broker_epoch else {
            return Some(LifecycleRequest::Register(self.registration.clone()));
        };
        self.reported_dirs = self.offline_dirs.keys().copied().collect();
        Some(LifecycleRequest::Heartbeat(BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id,
            broker_epoch,
            current_metadata_offset: metadata_offset.0,
            // An election must not give it what lies in a directory that failed.
            want_fence: !self.is_ready || (self.is_fenced && !self.knows_all_failures()),
            want_shut_down: self.state == LifecycleState::PendingControlledShutdown,
            offline_log_dirs: self.reported_dirs.iter().copied().collect(),
            cordoned_log_dirs: self.cordoned_dirs.clone(),
        }))
    }

    /// Whether the controller has been out of reach for so long, as far as the broker has tried.
    #[must_use]
    pub fn is_out_of_reach_for(&self, time: Duration, now: Monotonic) -> bool {
        self.out_of_reach_since.is_some_and(|since| now.since(since) >= time)
    }

    /// The active controller has answered.
    pub fn answered(&mut self, response: &LifecycleResponse, now: Monotonic) -> Option<LifecycleEvent> {
        self.is_under_way = false;
        self.out_of_reach_since = None;
        match response {
            LifecycleResponse::Registered(response) => self.registered(response, now),
            LifecycleResponse::Heartbeat(response) => self.heartbeat_answered(response, now),
        }
    }

    /// The message came to nobody, or nobody answered.
    pub fn failed(&mut self, now: Monotonic) {
        self.is_under_way = false;
        self.out_of_reach_since.get_or_insert(now);
        self.back_off(ErrorCode::NETWORK_EXCEPTION, now);
    }

    /// The broker cannot speak for now: that is no fault of the controller, which has as long as ever to register it.
    pub fn keeps_silent(&mut self, now: Monotonic) {
        if self.give_up_at != Monotonic::NEVER {
            self.give_up_at = now + self.config.registration_timeout;
        }
    }

    /// The time has come that [`Self::poll_deadline`] gave.
    pub fn tick(&mut self, now: Monotonic) -> Option<LifecycleEvent> {
        if self.failure_deadline() <= now {
            self.failure_deadlines.clear();
            return Some(LifecycleEvent::DirectoryFailureTimedOut);
        }
        if self.give_up_at > now {
            return None;
        }
        self.give_up_at = Monotonic::NEVER;
        self.state = LifecycleState::ShuttingDown;
        Some(LifecycleEvent::RegistrationTimedOut(self.last_error))
    }

    /// When to call [`Self::tick`] and [`Self::poll_request`] at the latest.
    #[must_use]
    pub fn poll_deadline(&self) -> Monotonic {
        let timeout = self.give_up_at.min(self.failure_deadline());
        if self.is_under_way || self.state == LifecycleState::ShuttingDown {
            return timeout;
        }
        self.next_at.min(timeout)
    }

    fn failure_deadline(&self) -> Monotonic {
        self.failure_deadlines.values().copied().min().unwrap_or(Monotonic::NEVER)
    }

    fn registered(
        &mut self,
        response: &BrokerRegistrationResponse,
        now: Monotonic,
    ) -> Option<LifecycleEvent> {
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::NONE {
            match (self.rejection_log.allow(now), code) {
                (None, _) => {}
                (Some(suppressed), ErrorCode::INCONSISTENT_CLUSTER_ID) => tracing::error!(
                    cluster_id = self.registration.cluster_id,
                    suppressed,
                    "cluster id mismatch: the controller belongs to another cluster (INCONSISTENT_CLUSTER_ID)"
                ),
                (Some(suppressed), _) => {
                    tracing::info!(%code, suppressed, "the controller does not register this broker yet");
                }
            }
            self.back_off(code, now);
            return None;
        }
        self.failures = 0;
        self.give_up_at = Monotonic::NEVER;
        self.broker_epoch = Some(response.broker_epoch);
        self.next_at = now;
        Some(LifecycleEvent::Registered { broker_epoch: response.broker_epoch })
    }

    fn heartbeat_answered(
        &mut self,
        response: &BrokerHeartbeatResponse,
        now: Monotonic,
    ) -> Option<LifecycleEvent> {
        let code = ErrorCode::from(response.error_code);
        if code != ErrorCode::NONE {
            if let Some(suppressed) = self.rejection_log.allow(now) {
                tracing::warn!(%code, suppressed, "the controller refuses a heartbeat");
            }
            if matches!(code, ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED) {
                // Somebody has unregistered this broker, or a controller knows only its former life.
                self.broker_epoch = None;
            }
            self.back_off(code, now);
            return None;
        }
        self.failures = 0;
        for directory in std::mem::take(&mut self.reported_dirs) {
            self.failure_deadlines.remove(&directory);
            let is_news = self.offline_dirs.insert(directory, true) == Some(false);
            self.is_urgent |= self.is_ready && is_news;
        }
        let was_fenced = std::mem::replace(&mut self.is_fenced, response.is_fenced);
        if !response.is_fenced {
            self.session_expires_at = self.sent_at + self.config.session_timeout;
        } else if !was_fenced {
            self.session_expires_at = self.sent_at;
        }
        let (event, wait) = self.advance(response, was_fenced);
        self.next_at = if std::mem::take(&mut self.is_urgent) { now } else { now + wait };
        event
    }

    /// What a heartbeat's answer means in this state, and how long to wait until the next heartbeat.
    fn advance(
        &mut self,
        response: &BrokerHeartbeatResponse,
        was_fenced: bool,
    ) -> (Option<LifecycleEvent>, Duration) {
        let interval = self.config.heartbeat_interval;
        match self.state {
            LifecycleState::Starting if response.is_caught_up => {
                self.state = LifecycleState::Recovering;
                (
                    Some(LifecycleEvent::CaughtUp),
                    if self.is_ready { EAGER_INTERVAL.min(interval) } else { interval },
                )
            }
            LifecycleState::Starting => (None, EAGER_INTERVAL.min(interval)),
            LifecycleState::Recovering if !response.is_fenced => {
                self.state = LifecycleState::Running;
                (Some(LifecycleEvent::Unfenced), interval)
            }
            // It is not unfenced before it has read what the cluster became meanwhile.
            LifecycleState::Recovering if self.is_ready => (None, EAGER_INTERVAL.min(interval)),
            LifecycleState::Recovering => (None, interval),
            LifecycleState::Running if response.is_fenced => {
                (Some(LifecycleEvent::Fenced).filter(|_| !was_fenced), EAGER_INTERVAL.min(interval))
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
        self.give_up_at = Monotonic::NEVER;
        LifecycleEvent::ShutDown
    }

    /// The next message leaves now, or right behind the one that is under way.
    fn hasten(&mut self, now: Monotonic) {
        if self.is_under_way {
            self.is_urgent = true;
        } else if self.failures == 0 {
            self.next_at = self.next_at.min(now);
        }
    }

    fn back_off(&mut self, code: ErrorCode, now: Monotonic) {
        self.last_error = code;
        self.is_urgent = false;
        let wait = BACKOFF_MIN
            .saturating_mul(1 << self.failures.min(16))
            .min(BACKOFF_MAX)
            .min(self.config.session_timeout);
        self.failures = self.failures.saturating_add(1);
        // A fifth more or less, so that the brokers of a cluster do not all speak at once.
        let percent = 80 + u32::try_from(self.random.below(41)).unwrap_or(0);
        self.next_at = now + wait * percent / 100;
    }
}
