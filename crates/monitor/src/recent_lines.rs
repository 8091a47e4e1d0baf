//! The recent log lines of this process, from level INFO up.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use ottla_broker::node::CLUSTER_EVENT_TARGET;
use tracing::Level;

use crate::log_line::Line;

/// Number of lines in each ring.
const LINES_MAX: usize = 300;

/// Changes of the cluster, warnings, and other lines. Each has a ring, so that a flood of one kind does not
/// evict the others.
static RINGS: Mutex<[VecDeque<Arc<Line>>; 3]> = Mutex::new([const { VecDeque::new() }; 3]);

/// Keeps `line`, and evicts the oldest line of its kind if there are too many.
pub fn push(line: Line) {
    let mut rings = RINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let [cluster, warnings, others] = &mut *rings;
    let ring = match line.level {
        _ if line.target == CLUSTER_EVENT_TARGET => cluster,
        Level::ERROR | Level::WARN => warnings,
        _ => others,
    };
    ring.truncate(LINES_MAX - 1);
    ring.push_front(Arc::new(line));
}

/// Returns the lines, newest first. There are none in a program that has its own subscriber.
pub(crate) fn lines() -> Vec<Arc<Line>> {
    let rings = RINGS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut lines: Vec<_> = rings.iter().flatten().cloned().collect();
    drop(rings);
    lines.sort_by_key(|line| Reverse(line.at));
    lines
}
