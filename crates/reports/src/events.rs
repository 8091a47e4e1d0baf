//! The recent log lines of all nodes, as one list.

use std::collections::BTreeMap;

use ottla_protocol::types::BrokerId;
use serde::Serialize;

use crate::report::Event;

/// Maximum number of events that a list takes from each node.
pub const EVENT_COUNT_MAX: usize = 1000;
/// Maximum time between two nodes' lines about the same metadata change, in milliseconds.
const DUPLICATE_WINDOW_MS: u64 = 60_000;

/// An event, and the nodes that logged it.
#[derive(Debug, Serialize)]
pub struct ClusterEvent {
    /// The event.
    #[serde(flatten)]
    pub event: Event,
    /// The ids of the nodes. Only a cluster-wide event has several.
    pub nodes: Vec<i32>,
}

/// Merges the events of several nodes, newest first. A cluster-wide event appears once, at its first time.
#[must_use]
pub fn merge(results: Vec<(BrokerId, Vec<Event>)>) -> Vec<ClusterEvent> {
    let mut all: Vec<(i32, Event)> = Vec::new();
    for (node, events) in results {
        all.extend(events.into_iter().rev().map(|event| (node.0, event)));
    }
    all.sort_by_key(|(_, event)| event.at);

    // Every node logs a cluster-wide event, with the same text and at about the same time. `indexes_by_text`
    // has the positions in `merged` of the events with each text.
    let mut merged = Vec::<ClusterEvent>::new();
    let mut indexes_by_text = BTreeMap::<_, Vec<usize>>::new();
    for (node, event) in all {
        if event.is_cluster_wide {
            let indexes = indexes_by_text.entry((event.message.clone(), event.fields.clone())).or_default();

            // If one node logs the same text twice, those are two changes, and they are not merged.
            let is_same = |first: &ClusterEvent| {
                first.event.at.abs_diff(event.at) <= DUPLICATE_WINDOW_MS && !first.nodes.contains(&node)
            };
            if let Some(&index) = indexes.iter().find(|&&index| is_same(&merged[index])) {
                merged[index].nodes.push(node);
                continue;
            }

            indexes.push(merged.len());
        }
        merged.push(ClusterEvent { event, nodes: vec![node] });
    }

    merged.reverse();
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_wide_events_appear_once_and_repetitions_are_kept() {
        let event = |at, is_cluster_wide| Event { at, is_cluster_wide, ..Event::default() };
        let first = vec![event(30, false), event(20, true), event(10, true)];
        let second = vec![event(900_000, true), event(31, false), event(22, true), event(21, true)];
        let merged = merge(vec![(BrokerId(1), first), (BrokerId(2), second)]);
        let merged: Vec<_> = merged.iter().map(|it| (it.event.at, it.nodes.as_slice())).collect();
        assert_eq!(merged, [(900_000, &[2][..]), (31, &[2]), (30, &[1]), (20, &[1, 2]), (10, &[1, 2])]);
    }
}
