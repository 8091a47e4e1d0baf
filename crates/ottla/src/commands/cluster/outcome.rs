//! The result of a reassignment plan.

use std::time::Duration;

use ottla_balancer::planner::Move;
use serde_json::{Value, json};

use super::raw_ids;

/// The result of executing a plan, or the plan itself after a dry run.
#[derive(Default)]
pub struct Outcome {
    /// The plan of a dry run.
    pub planned: Option<Vec<Move>>,
    /// Number of completed reassignments.
    pub moved: usize,
    /// Number of partitions whose preferred replica was elected.
    pub elected: usize,
    /// Number of reassignments and elections that failed.
    pub failed: usize,
    /// Number of reassignments that were not started or were canceled, because of a signal.
    pub left: usize,
    /// `true` if the state of some partitions prevented a part of the work.
    pub is_blocked: bool,
    /// `true` if a signal stopped a drain between two plans, when the remaining moves were not known.
    pub is_interrupted: bool,
    /// Size in bytes of the copied replicas.
    pub copied_bytes: u64,
    /// Duration of the execution.
    pub elapsed: Duration,
}

impl Outcome {
    /// Returns `true` if nothing remains to be done.
    pub fn is_complete(&self) -> bool {
        self.failed == 0 && self.left == 0 && !self.is_blocked && !self.is_interrupted
    }

    /// Adds the result of executing another plan.
    pub fn add(&mut self, other: &Self) {
        self.moved += other.moved;
        self.elected += other.elected;
        self.failed += other.failed;
        self.left += other.left;
        self.is_blocked |= other.is_blocked;
        self.is_interrupted |= other.is_interrupted;
        self.copied_bytes += other.copied_bytes;
        self.elapsed += other.elapsed;
    }

    /// Returns the moves of a dry run as an array, and otherwise the counts as an object.
    pub fn to_json(&self) -> Value {
        if let Some(plan) = &self.planned {
            return plan.iter().map(move_json).collect();
        }

        json!({
            "moved": self.moved,
            "elected": self.elected,
            "failed": self.failed,
            "left": self.left,
            "copied_bytes": self.copied_bytes,
            "seconds": self.elapsed.as_secs_f64(),
        })
    }
}

fn move_json(step: &Move) -> Value {
    json!({
        "topic": &*step.partition.topic,
        "partition": step.partition.partition,
        "leader": step.leader.map(|id| id.0),
        "replicas": raw_ids(&step.from),
        "target_replicas": raw_ids(&step.to),
    })
}
