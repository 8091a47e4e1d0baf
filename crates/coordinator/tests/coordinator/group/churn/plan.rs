//! The choices that hold for a whole run. Each seed enables only some kinds of change, so that the rare
//! combinations of a few are not drowned by the others.

use ottla_coordinator::group::GroupConfigs;

use super::classic_leader::COOPERATIVE_STICKY;
use super::dice::Dice;
use super::member::{Protocol, SESSION_TIMEOUT_MS, Settings, Subscription};

const fn named(topics: &'static [usize]) -> Subscription {
    Subscription { topics, pattern: None }
}

const fn matching(pattern: &'static str, topics: &'static [usize]) -> Subscription {
    Subscription { topics, pattern: Some(pattern) }
}

const NAMES: [Subscription; 4] = [named(&[0, 1]), named(&[0]), named(&[1, 2]), named(&[0, 1, 2])];
const PATTERNS: [Subscription; 4] =
    [matching("t.*", &[0, 1]), matching("u.*", &[2]), matching("ta|u", &[0, 2]), matching("none", &[])];

/// Values of `partition.assignment.strategy`. The lists of each set have an assignor in common, as those of
/// one group must.
const EAGER_ASSIGNORS: &[&[&str]] = &[&["range"], &["range", COOPERATIVE_STICKY], &["roundrobin", "range"]];
const COOPERATIVE_ASSIGNORS: &[&[&str]] = &[&[COOPERATIVE_STICKY]];
const MIXED_ASSIGNORS: &[&[&str]] =
    &[&[COOPERATIVE_STICKY], &["range", COOPERATIVE_STICKY], &[COOPERATIVE_STICKY, "range"]];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A group of consumers, with the classic protocol, the consumer protocol or both.
    Consumer,
    Streams,
    Share,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A process is closed if it runs, and a new one starts.
    Restart,
    Close,
    /// A process ends without a request. A new one may start.
    Crash,
    /// A process does nothing for so long that it may be removed from the group.
    Pause,
    Subscribe,
    /// A consumer unsubscribes, and joins again with the same member id.
    Resubscribe,
    GrowTopic,
    DeleteTopic,
    FailOver,
}

#[derive(Debug)]
pub struct Plan {
    pub kind: Kind,
    pub changes: Vec<Change>,
    pub change_count: usize,
    /// Whether the processes of each slot have an instance id.
    pub static_slots: Vec<bool>,
    /// Share of the requests that are lost, or whose responses are.
    pub loss_percent: usize,
    /// Share of the appends that are rejected.
    pub failure_percent: usize,
    /// Number of slots whose consumers may use the consumer protocol. With one, the group is often upgraded
    /// and downgraded.
    modern_slot_count: usize,
    /// Share of the consumers in those slots that use the classic protocol nevertheless.
    classic_percent: usize,
    pattern_percent: usize,
    has_equal_subscriptions: bool,
    classic_assignors: &'static [&'static [&'static str]],
    server_assignors: &'static [Option<&'static str>],
    /// Two slots are the threads of one Streams process.
    has_shared_processes: bool,
}

impl Plan {
    pub fn new(dice: &mut Dice) -> Self {
        use Change::{
            Close, Crash, DeleteTopic, FailOver, GrowTopic, Pause, Restart, Resubscribe, Subscribe,
        };

        let kind = dice.pick(&[
            Kind::Consumer,
            Kind::Consumer,
            Kind::Consumer,
            Kind::Consumer,
            Kind::Streams,
            Kind::Share,
        ]);
        let mut changes = vec![Crash, Pause, Subscribe, Resubscribe, GrowTopic, DeleteTopic, FailOver];
        changes.retain(|_| dice.chance(50));
        changes.extend([Restart, Restart, Close]);

        let static_percent = if kind == Kind::Share { 0 } else { dice.pick(&[0, 50, 100]) };
        let slot_count = 2 + dice.below(3);
        Self {
            kind,
            changes,
            change_count: 3 + dice.below(12),
            static_slots: (0..slot_count).map(|_| dice.chance(static_percent)).collect(),
            loss_percent: dice.pick(&[0, 10]),
            failure_percent: dice.pick(&[0, 0, 10]),
            modern_slot_count: dice.pick(&[0, 1, 1, 1, slot_count, slot_count]),
            classic_percent: dice.pick(&[0, 50, 50]),
            pattern_percent: if kind == Kind::Consumer { dice.pick(&[0, 40]) } else { 0 },
            has_equal_subscriptions: kind == Kind::Streams || dice.chance(40),
            classic_assignors: dice.pick(&[
                EAGER_ASSIGNORS,
                COOPERATIVE_ASSIGNORS,
                COOPERATIVE_ASSIGNORS,
                MIXED_ASSIGNORS,
            ]),
            server_assignors: dice.pick(&[
                &[None][..],
                &[None, Some("range")],
                &[Some("uniform"), Some("range")],
            ]),
            has_shared_processes: dice.chance(50),
        }
    }

    /// Returns the settings of a new process in `slot`.
    pub fn settings(&self, slot: usize, dice: &mut Dice) -> Settings {
        let protocol = match self.kind {
            Kind::Consumer if slot >= self.modern_slot_count || dice.chance(self.classic_percent) => {
                Protocol::Classic {
                    assignors: dice.pick(self.classic_assignors),
                    // One is shorter than the rebalance timeout, and one is longer.
                    session_timeout_ms: dice.pick(&[SESSION_TIMEOUT_MS, 2 * SESSION_TIMEOUT_MS]),
                }
            }
            Kind::Consumer => Protocol::Consumer { assignor: dice.pick(self.server_assignors) },
            Kind::Streams if self.has_shared_processes => {
                Protocol::Streams { process_id: format!("p{}", slot / 2) }
            }
            // A process that has lost its state directory gets another id.
            Kind::Streams => Protocol::Streams { process_id: format!("p{slot}-{}", dice.below(2)) },
            Kind::Share => Protocol::Share,
        };

        let instance_id = self.static_slots[slot].then(|| format!("i{slot}"));
        Settings { protocol, instance_id, subscription: self.subscription(dice) }
    }

    pub fn subscription(&self, dice: &mut Dice) -> Subscription {
        let has_pattern = dice.chance(self.pattern_percent);
        self.subscription_of_type(has_pattern, dice)
    }

    pub fn subscription_of_type(&self, has_pattern: bool, dice: &mut Dice) -> Subscription {
        let choices = if has_pattern { &PATTERNS } else { &NAMES };
        if self.has_equal_subscriptions { choices[0] } else { dice.pick(choices) }
    }
}

/// Returns the broker's config. Short sessions keep the runs short.
pub fn config(dice: &mut Dice) -> GroupConfigs {
    let mut config = GroupConfigs::default();
    config.consumer_groups.session_timeout_ms.default = SESSION_TIMEOUT_MS;
    config.streams_groups.session_timeout_ms.default = SESSION_TIMEOUT_MS;
    config.share_groups.session_timeout_ms.default = SESSION_TIMEOUT_MS;

    let interval_ms = dice.pick(&[0, 1_000]);
    config.consumer_groups.assignment_interval_ms.default = interval_ms;
    config.streams_groups.assignment_interval_ms.default = interval_ms;
    config.share_groups.assignment_interval_ms.default = interval_ms;

    let delay_ms = dice.pick(&[0, 3_000]);
    config.groups.initial_rebalance_delay_ms = delay_ms;
    config.streams_groups.initial_rebalance_delay_ms = delay_ms;
    config.streams_groups.standby_replicas = dice.pick(&[0, 1]);
    config
}
