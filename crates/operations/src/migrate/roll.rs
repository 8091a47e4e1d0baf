//! The replacement of a KRaft cluster's nodes, one at a time, in either direction.
//!
//! A roll keeps no state between runs. A node that runs the target is done, and a node that is down was
//! stopped by an interrupted run, so it is only started.

mod limits;
mod plan;
mod safety;
mod steps;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::future::LocalBoxFuture;

pub use self::limits::Limits;
pub use self::plan::{Plan, Target};
pub use self::safety::Baseline;
pub use self::steps::Roll;
use super::survey::Node;

/// Time between two surveys. A survey that takes longer is followed by a pause of its own duration.
pub const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// A step that only the operator can perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Stops the program that a node runs.
    Stop,
    /// Starts the target program on a node.
    Start,
}

/// The side of a roll that stops and starts programs, and receives the progress.
pub trait Operator {
    /// Stops or starts `program` on `node`. Errors: the action has failed, or was interrupted.
    fn perform<'a>(
        &'a mut self,
        action: Action,
        node: &'a Node,
        program: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>>;

    /// Completes when the roll is to be interrupted. It must be safe to cancel.
    fn interruption(&mut self) -> LocalBoxFuture<'_, ()>;

    /// Receives a line about a step that begins or has ended.
    fn report(&self, line: &str);

    /// Receives the reason why `condition` does not hold yet, periodically during a long wait.
    fn report_wait(&self, condition: &str, reason: &str);
}

/// Formats a node as in `node 1 (broker,controller on kafka-1)`.
pub fn describe(node: &Node) -> String {
    let host = node.host().map(|host| format!(" on {}", host.escape_debug())).unwrap_or_default();
    format!("node {} ({}{host})", node.id, node.roles())
}
