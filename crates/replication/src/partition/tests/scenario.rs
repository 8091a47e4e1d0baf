//! Text-driven scenarios for a partition leader and its followers.
//!
//! Each line is `command; command => expected changes`, and `#` starts a comment. Broker 1 is the leader,
//! with an empty log by default. Every broker is registered with epoch 100 + its id.
//!
//! ```text
//! replicas 1,2,3 isr=1,2 min=2 end=5 hw=3 lag=30s      starts a leader epoch; must come first
//! append 5                  fetch 2 @5 [start=2] [epoch=102]
//! after 11s                 advances time and checks the followers' lag
//! disconnected 2            closes the follower's connection
//! slow 2,3                  sets the slow followers
//! fenced 2    registered 2 [epoch=205]
//! accepted    rejected INELIGIBLE_REPLICA               the controller's response to the last proposal
//! assigned replicas=1,2 isr=1,2                         a change that the controller initiates
//! ```

use std::time::Duration;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};

use crate::partition::leader::{FollowerFetch, Leader, LeaderSetup};
use crate::partition::{Assignment, IsrChange};

struct Scenario {
    leader: Leader,
    assignment: Assignment,
    in_flight: Option<IsrChange>,
    log_end: Offset,
    now: Monotonic,
}

/// Runs the scenario and compares the changes after every line with the expected ones.
#[track_caller]
pub fn check(scenario: &str) {
    let mut state = None;
    let mut transcript = String::new();
    let mut is_as_expected = true;
    for line in scenario.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let (commands, expected) = line.split_once("=>").unwrap_or((line, ""));
        let before = state.as_ref().map(Scenario::show).unwrap_or_default();
        let mut outputs = Vec::new();
        for command in commands.split(';') {
            let words: Vec<&str> = command.split_whitespace().collect();
            match &mut state {
                None => state = Some(Scenario::new(&words)),
                Some(state) => outputs.extend(state.run(&words)),
            }
        }
        let after = state.as_ref().map(Scenario::show).unwrap_or_default();
        let changed = after.iter().filter(|shown| !before.contains(shown)).cloned();
        let got = changed.chain(outputs).collect::<Vec<_>>().join(" ");
        let expected = expected.split_whitespace().collect::<Vec<_>>().join(" ");
        transcript += &format!("{} => {got}\n", commands.trim());
        if got != expected {
            is_as_expected = false;
            transcript += &format!("    EXPECTED {expected}\n");
        }
    }
    assert!(is_as_expected, "\n{transcript}");
}

impl Scenario {
    fn new(words: &[&str]) -> Self {
        assert_eq!(words[0], "replicas", "a scenario must start with `replicas`");
        let replicas = ids(words[1]);
        let number = |key, otherwise| get(words, key).map_or(otherwise, |value| value.parse().unwrap());
        let assignment = Assignment {
            leader_epoch: LeaderEpoch(7),
            partition_epoch: 0,
            isr: get(words, "isr").map_or_else(|| replicas.clone(), ids),
            replicas,
            adding: get(words, "adding").map_or_else(Vec::new, ids),
        };
        let log_end = Offset(number("end", 0));
        let now = Monotonic(0) + Duration::from_secs(1000);
        let setup = LeaderSetup {
            local: BrokerId(1),
            assignment: assignment.clone(),
            isr_size_min: usize::try_from(number("min", 1)).unwrap(),
            lag_max: get(words, "lag").map_or(Duration::from_secs(30), seconds),
            log_end,
            high_watermark: Offset(number("hw", 0)),
            synced_end: None,
        };
        let mut leader = Leader::new(setup, now);
        for id in &assignment.replicas {
            leader.set_active_epoch(*id, Some(registration(*id)));
        }
        Self { leader, assignment, in_flight: None, log_end, now }
    }

    fn run(&mut self, words: &[&str]) -> Option<String> {
        let now = self.now;
        let id = || BrokerId(words[1].parse().unwrap());
        let epoch = || get(words, "epoch").map(|epoch| BrokerEpoch(epoch.parse().unwrap()));
        match words[0] {
            "append" => {
                self.log_end = self.log_end.plus(words[1].parse().unwrap());
                self.leader.on_append(self.log_end, now);
            }
            "fetch" => {
                let fetch = FollowerFetch {
                    broker: id(),
                    broker_epoch: epoch().unwrap_or_else(|| registration(id())),
                    offset: Offset(words[2].trim_start_matches('@').parse().unwrap()),
                    log_start: Offset(get(words, "start").map_or(0, |start| start.parse().unwrap())),
                };
                if let Err(error) = self.leader.on_follower_fetch(&fetch, now) {
                    return Some(error.to_string());
                }
            }
            "after" => {
                self.now = now + seconds(words[1]);
                self.leader.maybe_shrink_isr(self.now);
            }
            "disconnected" => self.leader.on_follower_disconnected(id(), now),
            "slow" => self.leader.set_slow_followers(ids(words[1])),
            "fenced" => self.leader.set_active_epoch(id(), None),
            "registered" => {
                self.leader.set_active_epoch(id(), Some(epoch().unwrap_or_else(|| registration(id()))));
            }
            "accepted" => {
                let change = self.in_flight.take().expect("no ISR change is in flight");
                assert_eq!(change.partition_epoch, self.assignment.partition_epoch);
                self.assignment.isr = change.isr.into_iter().map(|(id, _)| id).collect();
                self.assignment.partition_epoch += 1;
                let epoch = self.assignment.partition_epoch;
                let isr = self.assignment.isr.clone();
                self.leader.on_alter_partition_success(epoch, isr, now);
            }
            "rejected" => {
                self.in_flight.take().expect("no ISR change is in flight");
                let errors = (0..200).map(ErrorCode::from);
                let error =
                    errors.into_iter().find(|error| error.name() == words[1]).expect("unknown error name");
                self.leader.on_alter_partition_error(error, now);
            }
            "assigned" => {
                if let Some(replicas) = get(words, "replicas") {
                    self.assignment.replicas = ids(replicas);
                }
                self.assignment.isr = ids(get(words, "isr").unwrap());
                self.assign();
            }
            other => panic!("unknown command {other}"),
        }
        let change = self.leader.poll_isr_change()?;
        let show = |(id, epoch): &(BrokerId, BrokerEpoch)| {
            let is_usual = *epoch == BrokerEpoch::UNKNOWN || *epoch == registration(*id);
            if is_usual { id.to_string() } else { format!("{id}@{epoch}") }
        };
        let isr: Vec<String> = change.isr.iter().map(show).collect();
        self.in_flight = Some(change);
        Some(format!("proposes isr={}", isr.join(",")))
    }

    fn assign(&mut self) {
        self.assignment.partition_epoch += 1;
        self.leader.on_assignment(self.assignment.clone(), self.now);
    }

    fn show(&self) -> Vec<String> {
        vec![
            format!("isr={}", list(self.leader.isr())),
            format!("high_watermark={}", self.leader.high_watermark()),
        ]
    }
}

fn registration(id: BrokerId) -> BrokerEpoch {
    BrokerEpoch(100 + i64::from(id.0))
}

fn get<'a>(words: &[&'a str], key: &str) -> Option<&'a str> {
    words
        .iter()
        .filter_map(|word| word.split_once('='))
        .find(|(name, _)| *name == key)
        .map(|(_, value)| value)
}

fn ids(text: &str) -> Vec<BrokerId> {
    text.split(',').map(|id| BrokerId(id.parse().unwrap())).collect()
}

fn list(ids: &[BrokerId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs_f64(text.trim_end_matches('s').parse().unwrap())
}
