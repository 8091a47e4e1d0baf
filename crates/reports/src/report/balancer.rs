//! The state of the balancer.

use serde::{Deserialize, Serialize};

use crate::format::{bytes, duration, plural};

/// A query for the state of the balancer. Only the active controller's node has one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BalancerQuery {}

/// The result of the balancer's last step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BalancerReport {
    /// The cause of the current plan, if there is one.
    pub reason: Option<String>,
    /// The cause for which nothing is planned or started.
    pub waiting_for: Option<String>,
    /// `true` if that cause is a dead broker whose replicas cannot be rebuilt.
    pub is_rebuild_blocked: bool,
    /// The error of its requests, if they have failed for some time.
    pub error: Option<String>,
    /// The first reassignments in progress.
    pub moves: Vec<MoveReport>,
    /// Number of all reassignments in progress.
    pub moving_count: usize,
    /// Number of planned moves that have not started.
    pub queued_count: usize,
    /// Bytes that remain to be copied.
    pub remaining_bytes: u64,
    /// The estimated time until the plan is complete.
    pub remaining_seconds: f64,
    /// Number of moves since this node has become the active controller.
    pub started_count: u64,
}

/// One reassignment in progress.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MoveReport {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The brokers that lose their replicas.
    pub from: Vec<i32>,
    /// The brokers that get replicas.
    pub to: Vec<i32>,
    /// Bytes that the new replicas need.
    pub size_bytes: u64,
    /// Bytes that they have.
    pub copied_bytes: u64,
    /// The time for which the rest has not become smaller.
    pub stalled_seconds: f64,
}

impl BalancerReport {
    /// Returns one sentence, without a capital letter or a period.
    #[must_use]
    pub fn summary(&self) -> String {
        let rest = format!(
            "{} left, about {}",
            bytes(self.remaining_bytes),
            duration(self.remaining_seconds.max(1.0).ceil())
        );

        match (&self.error, &self.waiting_for, &self.reason) {
            (Some(error), ..) => format!("failing: {error}"),
            (_, Some(obstacle), _) if self.moving_count > 0 => format!("waiting, because {obstacle}; {rest}"),
            (_, Some(obstacle), _) => format!("waiting, because {obstacle}"),
            (.., Some(reason)) => {
                format!(
                    "moving {}, because {reason}; {rest}",
                    plural(self.moving_count + self.queued_count, "partition")
                )
            }
            _ => "nothing to move".to_owned(),
        }
    }
}
