//! The state of the balancer, for people.

use std::fmt;
use std::time::Duration;

use ottla_protocol::types::{BrokerId, TopicPartition};

/// The cause of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The brokers have unequal loads.
    Uneven,
    /// A disk of this broker is nearly full.
    FullDisk(BrokerId),
    /// These brokers have been down for `ottla.balancer.replace.after.ms`.
    Dead(Vec<BrokerId>),
}

/// The cause for which the balancer does not balance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The sizes and the traffic are not known yet, or the next plan is not due.
    Measuring,
    /// This broker runs Apache Kafka, which does not throttle the balancer's moves.
    Kafka(BrokerId),
    /// This broker is in maintenance.
    Maintenance(BrokerId),
    /// This broker does not trust its wall clock.
    SuspectClock(BrokerId),
    /// This broker is down. Its replicas are rebuilt after the given time, or never.
    Down(BrokerId, Option<Duration>),
    /// Brokers of several racks are down, so that nothing is rebuilt.
    SeveralDown(Vec<BrokerId>),
    /// This many replicas of a dead broker cannot be rebuilt.
    Irreplaceable(BrokerId, usize),
    /// This many replicas of a dead broker remain, and the other disks are too full for them.
    NoSpace(BrokerId, usize),
    /// This broker has replicas that are out of sync.
    CatchingUp(BrokerId),
    /// This many reassignments are in progress that this balancer has not started.
    Reassignments(usize),
}

/// One reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The partition that is being reassigned.
    pub partition: TopicPartition,
    /// The brokers that lose their replicas.
    pub removing: Vec<BrokerId>,
    /// The brokers that get replicas.
    pub adding: Vec<BrokerId>,
    /// Bytes that the new replicas need, all together.
    pub size: u64,
    /// Bytes that the new replicas had at the last measurement.
    pub copied: u64,
    /// The time without progress: since `size - copied` last reached a new minimum.
    pub stalled_for: Duration,
}

/// The result of the balancer's last step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The cause of the current plan, if there is one.
    pub reason: Option<Reason>,
    /// The cause for which nothing is planned or started.
    pub obstacle: Option<Obstacle>,
    /// The reassignments in progress.
    pub moves: Vec<Progress>,
    /// Number of planned moves that have not started.
    pub queued_count: usize,
    /// Bytes that the queued moves and the reassignments in progress have yet to copy.
    pub remaining_size: u64,
    /// The estimated time until the plan is complete.
    pub remaining_time: Duration,
    /// Number of moves that this balancer has started.
    pub started_count: u64,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uneven => f.write_str("the brokers' loads are uneven"),
            Self::FullDisk(id) => write!(f, "a disk of broker {id} is above 85 %"),
            Self::Dead(ids) => write!(f, "{} dead", brokers_are(ids)),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Measuring => f.write_str("it is collecting load statistics"),
            Self::Kafka(id) => write!(f, "broker {id} runs Apache Kafka"),
            Self::Maintenance(id) => write!(f, "broker {id} is in maintenance"),
            Self::SuspectClock(id) => write!(f, "broker {id} does not trust its clock"),
            Self::Down(id, None) => write!(f, "broker {id} is down"),
            Self::Down(id, Some(left)) => {
                let (count, unit) = match left.as_secs() + 1 {
                    seconds @ ..120 => (seconds, "s"),
                    seconds => (seconds.div_ceil(60), "min"),
                };
                write!(f, "broker {id} is down; its replicas are rebuilt in {count} {unit}")
            }
            Self::SeveralDown(ids) => write!(f, "{} down, so nothing is rebuilt", brokers_are(ids)),
            Self::Irreplaceable(id, count) => {
                write!(f, "broker {id} is dead, and {count} of its replicas cannot be rebuilt")
            }
            Self::NoSpace(id, count) => {
                write!(f, "{}: the other disks have too little space", Self::Irreplaceable(*id, *count))
            }
            Self::CatchingUp(id) => write!(f, "broker {id} is catching up"),
            Self::Reassignments(count) => write!(f, "reassignments are in progress ({count})"),
        }
    }
}

fn brokers_are(ids: &[BrokerId]) -> String {
    let list = ids.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(", ");
    if ids.len() == 1 { format!("broker {list} is") } else { format!("brokers {list} are") }
}
