//! An exhaustive check of the election by comparison, with the real controller and three modelled replicas.
//!
//! A log is the list of its records' leader epochs. A truncation is durable at once, as on a broker.

use std::collections::BTreeMap;
use std::sync::Mutex;

use ottla_metadata::features::OTTLA_VERSION_LOG_REPORTS;
use ottla_metadata::image::PartitionRegistration;
use ottla_protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use ottla_protocol::types::BrokerId;
use stateright::{Checker, Model, Property};

use crate::comparison::Cluster;

const RECORD_COUNT: u8 = 2;
const CRASH_COUNT: u8 = 3;
const ISR_SIZE_MIN: usize = 2;
const SAFETY: &str = "a leader has every committed record";

type Log = Vec<i32>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    /// An index into [`Controllers::states`].
    controller: usize,
    logs: [Log; 3],
    is_down: [bool; 3],
    committed: Log,
    append_count: u8,
    crash_count: u8,
    has_lost_power: bool,
}

/// An input of the controller. A number is the index of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Fence(usize),
    Start(usize),
    Report {
        broker: usize,
        last_epoch: i32,
        end_offset: usize,
        high_watermark: usize,
    },
    JoinIsr(usize),
    /// The time for which the controller waits for reports passes.
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Append,
    Fetch(usize),
    Commit,
    /// A kill keeps all records, and a power loss fewer.
    Crash {
        broker: usize,
        kept: usize,
    },
    Send(Request),
}

/// The distinct states of the controller, and the results of its requests. Many orders of the replicas'
/// events share them, so each is computed once.
#[derive(Default)]
struct Controllers {
    states: Vec<Cluster>,
    indexes: BTreeMap<String, usize>,
    results: BTreeMap<(usize, Request), usize>,
}

impl Controllers {
    fn add(&mut self, cluster: Cluster) -> usize {
        let active = [0, 1, 2].map(|broker| cluster.scenario.image().cluster.is_active(id(broker)));
        let partition = PartitionRegistration { partition_epoch: 0, ..cluster.partition().clone() };

        *self.indexes.entry(format!("{active:?} {partition:?}")).or_insert_with(|| {
            self.states.push(cluster);
            self.states.len() - 1
        })
    }

    fn handle(&mut self, before: usize, request: Request) -> usize {
        if let Some(after) = self.results.get(&(before, request)) {
            return *after;
        }

        let mut cluster = self.states[before].clone();
        match request {
            Request::Fence(broker) => cluster.fence(id(broker).0),
            Request::Start(broker) => cluster.start(id(broker).0),
            Request::Report { broker, last_epoch, end_offset, high_watermark } => {
                cluster.report_with(id(broker).0, last_epoch, end_offset.try_into().unwrap(), |log| {
                    log.ottla_high_watermark = high_watermark.try_into().unwrap();
                });
            }
            Request::JoinIsr(broker) => join_isr(&mut cluster, id(broker)),
            Request::Wait => {
                let brokers = &cluster.scenario.image().cluster;
                let active: Vec<_> = (1..=3).filter(|id| brokers.is_active(BrokerId(*id))).collect();
                cluster.advance(11, &active);
            }
        }

        let after = self.add(cluster);
        self.results.insert((before, request), after);
        after
    }
}

fn id(broker: usize) -> BrokerId {
    BrokerId(i32::try_from(broker).unwrap() + 1)
}

fn join_isr(cluster: &mut Cluster, follower: BrokerId) {
    let partition = cluster.partition();
    let member = |id: &BrokerId| BrokerState { broker_id: id.0, broker_epoch: cluster.broker_epoch(id.0) };
    let entry = PartitionData {
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch,
        new_isr_with_epochs: partition.isr.iter().chain([&follower]).map(member).collect(),
        ..Default::default()
    };
    let request = AlterPartitionRequest {
        broker_id: partition.leader.0,
        broker_epoch: cluster.broker_epoch(partition.leader.0),
        topics: vec![TopicData { topic_id: cluster.topic_id(), partitions: vec![entry] }],
    };

    cluster.scenario.api_version = 3;
    cluster.scenario.run(|controller, context| controller.alter_partition(&request, context));
    assert!(cluster.partition().isr.contains(&follower));
}

fn shared_length(one: &Log, other: &Log) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

struct Replicas {
    /// If `true`, a commit needs syncs, and any number of nodes may lose power. Otherwise only one may.
    is_synced: bool,
    controllers: Mutex<Controllers>,
}

impl Replicas {
    fn check(is_synced: bool, level: i16) -> impl Checker<Self> {
        let mut controllers = Controllers::default();
        controllers.add(Cluster::new(if is_synced { "auto" } else { "replicated" }, level));
        Self { is_synced, controllers: Mutex::new(controllers) }.checker().spawn_bfs().join()
    }

    fn partition(&self, state: &State) -> PartitionRegistration {
        self.controllers.lock().unwrap().states[state.controller].partition().clone()
    }

    fn running_leader(&self, state: &State) -> Option<usize> {
        let leader = self.partition(state).leader;
        (0..3).find(|broker| id(*broker) == leader && !state.is_down[*broker])
    }
}

impl Model for Replicas {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let partition = self.partition(state);
        let leader = self.running_leader(state);
        if leader.is_some() {
            actions.push(Action::Commit);
            actions.extend((state.append_count < RECORD_COUNT).then_some(Action::Append));
        }

        if partition.compares_logs() {
            actions.push(Action::Send(Request::Wait));
        }

        for (broker, log) in state.logs.iter().enumerate() {
            if state.is_down[broker] {
                actions.extend([Request::Fence(broker), Request::Start(broker)].map(Action::Send));
                continue;
            }

            if state.crash_count < CRASH_COUNT {
                let kept_min = match (self.is_synced, state.has_lost_power) {
                    (true, _) => shared_length(log, &state.committed),
                    (false, true) => log.len(),
                    (false, false) => 0,
                };
                actions.extend((kept_min..=log.len()).map(|kept| Action::Crash { broker, kept }));
            }

            if partition.awaits_report_of(id(broker)) {
                let last_epoch = log.last().copied().unwrap_or(-1);

                // The candidates must be ranked without a high watermark. That of another replica is as high
                // as it can be, because only a high one has an effect.
                let is_candidate = partition.candidates.get(id(broker)).is_some();
                let high_watermark = if is_candidate { 0 } else { shared_length(log, &state.committed) };
                let report = Request::Report { broker, last_epoch, end_offset: log.len(), high_watermark };
                actions.push(Action::Send(report));
            }

            match leader {
                Some(leader) if *log != state.logs[leader] => actions.push(Action::Fetch(broker)),
                Some(_) if !partition.isr.contains(&id(broker)) => {
                    actions.push(Action::Send(Request::JoinIsr(broker)));
                }
                _ => {}
            }
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let partition = self.partition(before);
        let leader = self.running_leader(before);

        match action {
            Action::Append => {
                state.logs[leader?].push(partition.leader_epoch.0);
                state.append_count += 1;
            }
            // A follower first truncates, and then copies one record at a time.
            Action::Fetch(broker) => {
                let source = &before.logs[leader?];
                let shared = shared_length(&before.logs[broker], source);
                let length = if shared < before.logs[broker].len() { shared } else { shared + 1 };
                state.logs[broker] = source[..length].to_vec();
            }
            Action::Commit => {
                let source = &before.logs[leader?];
                let members = (0..3).filter(|broker| partition.isr.contains(&id(*broker)));

                // A member counts only once it has truncated the records that the leader lacks.
                let copied = |broker: usize| {
                    let log = &before.logs[broker];
                    if source.starts_with(log) { log.len() } else { 0 }
                };
                let length = members.map(copied).min()?;
                if partition.isr.len() < ISR_SIZE_MIN || length <= before.committed.len() {
                    return None;
                }
                state.committed = source[..length].to_vec();
            }
            Action::Crash { broker, kept } => {
                state.has_lost_power |= !self.is_synced && kept < before.logs[broker].len();
                state.logs[broker].truncate(kept);
                state.is_down[broker] = true;
                state.crash_count += 1;
            }
            Action::Send(request) => {
                state.controller = self.controllers.lock().unwrap().handle(before.controller, request);
                if let Request::Start(broker) = request {
                    state.is_down[broker] = false;
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SAFETY, |model, state| {
                let leader = model.running_leader(state);
                leader.is_none_or(|leader| state.logs[leader].starts_with(&state.committed))
            }),
            Property::<Self>::always("running brokers that have reported have a leader", |model, state| {
                let partition = model.partition(state);
                let is_awaited = |broker| state.is_down[broker] || partition.awaits_report_of(id(broker));
                partition.has_leader() || (0..3).any(is_awaited)
            }),
        ]
    }
}

#[test]
fn replicated_records_survive_every_order_of_crashes_with_one_power_loss() {
    Replicas::check(false, OTTLA_VERSION_LOG_REPORTS).assert_properties();
}

#[test]
fn synced_records_survive_every_order_of_power_losses() {
    Replicas::check(true, OTTLA_VERSION_LOG_REPORTS).assert_properties();
}

#[test]
fn model_finds_the_loss_under_kafkas_rule() {
    assert!(Replicas::check(false, OTTLA_VERSION_LOG_REPORTS - 1).discovery(SAFETY).is_some());
}
