//! Tests of broker lifecycles against a real controller, in virtual time.

use ottla_metadata::bootstrap::BootstrapMetadata;
use ottla_metadata::controller::{Controller, ControllerConfig, Outcome};
use ottla_metadata::features::{MetadataVersion, supported_features};
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_protocol::messages::broker_registration_request::Feature;
use ottla_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use ottla_protocol::time::{Now, Timestamp};
use ottla_protocol::types::{BrokerId, LeaderEpoch};

use super::*;
use crate::node::controller::with_context;

const CONFIG: LifecycleConfig = LifecycleConfig {
    heartbeat_interval: Duration::from_secs(2),
    session_timeout: Duration::from_secs(9),
    failure_detection: None,
    registration_timeout: Duration::from_secs(60),
    request_timeout: Duration::from_secs(30),
    is_controlled_shutdown_enabled: true,
    directory_failure_timeout: Duration::from_secs(30),
};

fn registration(id: i32, incarnation: u128) -> BrokerRegistrationRequest {
    let feature = |(name, range): (&str, ottla_metadata::features::VersionRange)| Feature {
        name: name.into(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    };
    BrokerRegistrationRequest {
        broker_id: id,
        cluster_id: "cluster".into(),
        incarnation_id: Uuid::from_u128(incarnation),
        features: supported_features().into_iter().map(|(name, range)| feature((name, range))).collect(),
        log_dirs: vec![Uuid::from_u128(1000 + u128::from(id.unsigned_abs()))],
        ..Default::default()
    }
}

/// A controller and its brokers. Every record is committed and read immediately.
struct Cluster {
    controller: Controller,
    next_offset: Offset,
    now: Monotonic,
    /// The brokers by index; `None` is a killed or paused broker.
    brokers: Vec<Option<Lifecycle>>,
    events: Vec<(usize, LifecycleEvent)>,
    is_reachable: bool,
}

impl Cluster {
    fn new(brokers: usize) -> Self {
        let now = Monotonic(1);
        let config = ControllerConfig {
            node_id: BrokerId(100),
            cluster_id: "cluster".into(),
            static_config: ottla_metadata::config::StaticConfig::default().into(),
            quorum_node_ids: vec![BrokerId(100)],
        };
        let wall = Now { wall: Timestamp(1), mono: now };
        let mut cluster = Self {
            controller: Controller::new(config, &MetadataImage::default(), wall),
            next_offset: Offset::ZERO,
            now,
            brokers: Vec::new(),
            events: Vec::new(),
            is_reachable: true,
        };
        let bootstrap = BootstrapMetadata::new(MetadataVersion::DEFAULT, &Default::default()).unwrap();
        let first = cluster.controller.activate(&bootstrap);
        cluster.append(first);
        for id in 0..brokers {
            cluster.start(id, id as u128 + 1);
        }
        cluster
    }

    fn start(&mut self, id: usize, incarnation: u128) {
        let registration = registration(i32::try_from(id).unwrap(), incarnation);
        let mut broker = Lifecycle::new(CONFIG, registration, self.now, 7);
        broker.ready_to_unfence(self.now);
        if id == self.brokers.len() {
            self.brokers.push(None);
        }
        self.brokers[id] = Some(broker);
    }

    fn append<R>(&mut self, outcome: Outcome<R>) -> R {
        for record in &outcome.records {
            let at = Provenance {
                last_contained_offset: self.next_offset,
                last_contained_epoch: LeaderEpoch(1),
                last_contained_log_timestamp: Timestamp(1),
            };
            self.controller.replay(at, record).unwrap();
            self.next_offset = self.next_offset.next();
        }
        outcome.response
    }

    fn handle(&mut self, request: &LifecycleRequest) -> LifecycleResponse {
        let now = Now { wall: Timestamp(1), mono: self.now };
        let offset = self.next_offset;
        match request {
            LifecycleRequest::Register(request) => {
                let outcome =
                    with_context(now, 0, 4, |c| self.controller.register_broker(request, offset, c));
                let response = self.append(outcome);
                if response.error_code == 0 {
                    self.controller.broker_registered(BrokerId(request.broker_id), self.now);
                }
                LifecycleResponse::Registered(response)
            }
            LifecycleRequest::Heartbeat(request) => {
                let outcome = with_context(now, 0, 1, |c| self.controller.broker_heartbeat(request, c));
                LifecycleResponse::Heartbeat(self.append(outcome))
            }
        }
    }

    /// Advances the clock, sending each request when it is due.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            for index in 0..self.brokers.len() {
                self.send_due_requests(index);
            }
            while {
                let outcome = self.controller.run_periodic_tasks(self.now);
                self.append(outcome)
            } {}
            let deadlines = self.brokers.iter().flatten().map(Lifecycle::poll_deadline);
            let next = deadlines.chain([self.controller.periodic_tasks_deadline()]).min().unwrap();
            // A session expires after its timeout, not at it.
            self.now = next.max(self.now + Duration::from_millis(1));
            if self.now > end {
                self.now = end;
                return;
            }
        }
    }

    fn send_due_requests(&mut self, index: usize) {
        let Some(mut broker) = self.brokers[index].take() else { return };
        let offset = self.next_offset.plus(-1);
        self.events.extend(broker.tick(self.now).map(|event| (index, event)));
        while let Some(request) = broker.poll_request(offset, self.now) {
            if self.is_reachable {
                let response = self.handle(&request);
                self.events.extend(broker.on_response(&response, self.now).map(|event| (index, event)));
            } else {
                broker.on_failure(self.now);
            }
        }
        self.brokers[index] = Some(broker);
    }

    fn broker(&mut self, index: usize) -> &mut Lifecycle {
        self.brokers[index].as_mut().unwrap()
    }

    /// Creates a topic with one partition on these brokers.
    fn create(&mut self, name: &str, replicas: &[i32]) {
        let assignment = CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let now = Now { wall: Timestamp(1), mono: self.now };
        let outcome = with_context(now, 1, 7, |context| self.controller.create_topics(&request, context));
        assert_eq!(self.append(outcome).topics[0].error_code, 0);
    }

    fn leader(&self, name: &str) -> i32 {
        self.controller.image().topics.by_name(name).unwrap().partition(0).unwrap().leader.0
    }

    fn take_events(&mut self) -> Vec<(usize, LifecycleEvent)> {
        std::mem::take(&mut self.events)
    }
}

#[test]
fn broker_registers_catches_up_and_is_unfenced_within_milliseconds() {
    let mut cluster = Cluster::new(1);
    cluster.run(Duration::from_millis(50));
    let broker_epoch = cluster.broker(0).broker_epoch().unwrap();
    let expected =
        [LifecycleEvent::Registered { broker_epoch }, LifecycleEvent::CaughtUp, LifecycleEvent::Unfenced];
    assert_eq!(cluster.take_events(), expected.map(|event| (0, event)));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Running);
    cluster.run(Duration::from_secs(60));
    assert_eq!(cluster.take_events(), []);
}

#[test]
fn broker_is_not_unfenced_before_logs_are_open() {
    let mut cluster = Cluster::new(0);
    cluster.start(0, 1);
    cluster.broker(0).is_ready = false;
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Recovering);
    let now = cluster.now;
    cluster.broker(0).ready_to_unfence(now);
    cluster.run(Duration::from_millis(1));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Running);
}

#[test]
fn paused_broker_is_fenced_on_session_expiry_and_unfenced_on_next_heartbeat() {
    let mut cluster = Cluster::new(3);
    cluster.run(Duration::from_secs(1));
    cluster.create("a", &[0, 1, 2]);
    cluster.take_events();
    let paused = cluster.brokers[0].take();
    cluster.run(Duration::from_secs(7));
    assert_eq!(cluster.leader("a"), 0);
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.leader("a"), 1);
    cluster.brokers[0] = paused;
    cluster.run(Duration::from_millis(50));
    assert!(!cluster.controller.image().cluster.broker(BrokerId(0)).unwrap().fenced);
    // The first heartbeat after the pause unfenced the broker, so it never saw itself fenced.
    assert_eq!(cluster.take_events(), []);
}

#[test]
fn controlled_shutdown_moves_leaders_first() {
    let mut cluster = Cluster::new(3);
    cluster.run(Duration::from_secs(1));
    cluster.create("a", &[0, 1, 2]);
    cluster.take_events();
    let now = cluster.now;
    assert_eq!(cluster.broker(0).begin_shutdown(now), None);
    cluster.run(Duration::from_millis(1));
    assert_eq!((cluster.leader("a"), cluster.take_events()), (1, vec![]));
    // The other brokers acknowledge the change with their next heartbeat at the latest.
    cluster.run(CONFIG.heartbeat_interval + SHUTDOWN_INTERVAL);
    assert_eq!(cluster.take_events(), [(0, LifecycleEvent::ShutDown)]);
    assert!(cluster.controller.image().cluster.broker(BrokerId(0)).unwrap().fenced);
    // The next incarnation need not wait for a session to expire.
    cluster.start(0, 99);
    cluster.run(Duration::from_millis(50));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Running);
}

#[test]
fn new_incarnation_of_killed_broker_waits_for_session_expiry() {
    let mut cluster = Cluster::new(2);
    cluster.run(Duration::from_secs(1));
    cluster.start(0, 99);
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Starting);
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.broker(0).state(), LifecycleState::Running);
}

#[test]
fn without_controller_starting_broker_times_out_and_running_broker_continues() {
    let mut cluster = Cluster::new(1);
    cluster.run(Duration::from_secs(1));
    cluster.take_events();
    cluster.is_reachable = false;
    cluster.start(1, 2);
    cluster.run(Duration::from_secs(120));
    let code = ErrorCode::NETWORK_EXCEPTION;
    assert_eq!(cluster.take_events(), [(1, LifecycleEvent::RegistrationTimedOut(code))]);
    assert_eq!(cluster.broker(0).state(), LifecycleState::Running);
    // The controller has fenced the broker in the meantime, and unfences it again.
    cluster.is_reachable = true;
    cluster.run(Duration::from_secs(10));
    assert!(!cluster.controller.image().cluster.broker(BrokerId(0)).unwrap().fenced);
}

#[test]
fn failed_directory_is_reported_at_once_and_acknowledged() {
    let mut cluster = Cluster::new(2);
    cluster.run(Duration::from_secs(1));
    cluster.create("a", &[0, 1]);
    let now = cluster.now;
    cluster.broker(0).directory_failed(Uuid::from_u128(1000), now);
    assert!(!cluster.broker(0).are_failures_acknowledged());
    cluster.run(Duration::from_millis(1));
    assert!(cluster.broker(0).are_failures_acknowledged());
    assert_eq!(cluster.leader("a"), 1);
}

#[test]
fn unregistered_broker_registers_again() {
    let mut cluster = Cluster::new(1);
    cluster.run(Duration::from_secs(1));
    let first = cluster.broker(0).broker_epoch();
    let request =
        ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest { broker_id: 0 };
    let outcome = cluster.controller.unregister_broker(&request);
    cluster.append(outcome);
    cluster.run(Duration::from_secs(5));
    assert!(cluster.broker(0).is_epoch_rejected());
    assert_eq!(cluster.broker(0).broker_epoch(), first, "only the metadata shows that it has no successor");
    cluster.brokers[0].as_mut().unwrap().register_again(cluster.now);
    cluster.run(Duration::from_secs(5));
    assert!(cluster.broker(0).broker_epoch() > first);
    assert!(!cluster.controller.image().cluster.broker(BrokerId(0)).unwrap().fenced);
}

#[test]
fn urgent_request_follows_in_flight_request_immediately() {
    let now = Monotonic(1);
    let mut broker = Lifecycle::new(CONFIG, registration(0, 1), now, 1);
    assert!(matches!(broker.poll_request(Offset(0), now), Some(LifecycleRequest::Register(_))));
    assert_eq!(broker.poll_request(Offset(0), now), None);
    let registered = BrokerRegistrationResponse { broker_epoch: 5, ..Default::default() };
    broker.on_response(&LifecycleResponse::Registered(registered), now);
    assert!(matches!(broker.poll_request(Offset(0), now), Some(LifecycleRequest::Heartbeat(_))));
    broker.ready_to_unfence(now);
    let caught_up = BrokerHeartbeatResponse { is_caught_up: true, is_fenced: true, ..Default::default() };
    broker.on_response(&LifecycleResponse::Heartbeat(caught_up), now);
    let next = broker.poll_request(Offset(0), now);
    assert!(matches!(next, Some(LifecycleRequest::Heartbeat(heartbeat)) if !heartbeat.want_fence));
}

#[test]
fn directory_failure_before_logs_are_open_is_acknowledged() {
    let now = Monotonic(1);
    let mut broker = Lifecycle::new(CONFIG, registration(0, 1), now, 1);
    broker.poll_request(Offset(0), now);
    let registered = BrokerRegistrationResponse { broker_epoch: 5, ..Default::default() };
    broker.on_response(&LifecycleResponse::Registered(registered), now);
    assert!(broker.has_online_directory());
    for directory in registration(0, 1).log_dirs {
        broker.directory_failed(directory, now);
    }
    assert!(!broker.has_online_directory() && !broker.are_failures_acknowledged());
    broker.poll_request(Offset(0), now);
    let fenced = BrokerHeartbeatResponse { is_fenced: true, ..Default::default() };
    broker.on_response(&LifecycleResponse::Heartbeat(fenced), now);
    assert!(broker.are_failures_acknowledged());
}

/// Unfencing elects leaders, and a replica in a failed directory must not be elected.
#[test]
fn unfencing_is_requested_after_failed_directories_are_acknowledged() {
    let now = Monotonic(1);
    let mut broker = Lifecycle::new(CONFIG, registration(0, 1), now, 1);
    broker.poll_request(Offset(0), now);
    let registered = BrokerRegistrationResponse { broker_epoch: 5, ..Default::default() };
    broker.on_response(&LifecycleResponse::Registered(registered), now);
    broker.directory_failed(Uuid::from_u128(1000), now);
    broker.ready_to_unfence(now);
    let mut heartbeats = Vec::new();
    for _ in 0..2 {
        let Some(LifecycleRequest::Heartbeat(heartbeat)) = broker.poll_request(Offset(0), now) else { break };
        heartbeats.push((heartbeat.offline_log_dirs.len(), heartbeat.want_fence));
        let caught_up = BrokerHeartbeatResponse { is_caught_up: true, is_fenced: true, ..Default::default() };
        broker.on_response(&LifecycleResponse::Heartbeat(caught_up), now);
    }
    assert_eq!(heartbeats, [(1, true), (1, false)], "the second heartbeat follows immediately");
}

#[test]
fn backoff_after_many_failures_stays_near_half_second() {
    let mut now = Monotonic(0);
    let mut broker = Lifecycle::new(CONFIG, registration(1, 1), now, 1);
    for _ in 0..20 {
        assert!(broker.poll_request(Offset::ZERO, now).is_some());
        broker.on_failure(now);
        let wait = broker.poll_deadline().since(now);
        assert!(wait <= Duration::from_millis(600), "{wait:?}");
        now = now + wait;
    }
}

#[test]
fn directory_failure_times_out_unless_acknowledged() {
    for (is_reachable, expected) in
        [(true, vec![]), (false, vec![(0, LifecycleEvent::DirectoryFailureTimedOut)])]
    {
        let mut cluster = Cluster::new(1);
        cluster.run(Duration::from_secs(1));
        cluster.take_events();
        cluster.is_reachable = is_reachable;
        // Reporting the failure again does not extend the deadline.
        for _ in 0..29 {
            let now = cluster.now;
            cluster.broker(0).directory_failed(Uuid::from_u128(1000), now);
            cluster.run(Duration::from_secs(1));
        }
        assert_eq!(cluster.take_events(), []);
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.take_events(), expected);
    }
}

#[test]
fn session_expires_one_timeout_after_last_successful_heartbeat() {
    let mut cluster = Cluster::new(1);
    let expires_at = |cluster: &Cluster| cluster.brokers[0].as_ref().unwrap().session().expires_at;
    cluster.run(Duration::from_secs(30));
    let last = expires_at(&cluster);
    let left = last.since(cluster.now);
    assert!((CONFIG.session_timeout - CONFIG.heartbeat_interval..=CONFIG.session_timeout).contains(&left));
    cluster.is_reachable = false;
    cluster.run(Duration::from_secs(30));
    assert_eq!(expires_at(&cluster), last);
    cluster.is_reachable = true;
    cluster.run(Duration::from_secs(30));
    assert!(expires_at(&cluster) > cluster.now);
}
