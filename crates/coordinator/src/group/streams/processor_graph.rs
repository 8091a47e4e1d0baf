//! Validation and size of the processor graph in a topology description.
//!
//! Kafka checks only the node types. The edges are checked too, because tools walk the graph that a member
//! has sent. Source: Kafka `StreamsGroupTopologyDescriptionConverter`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::api_error::ApiError;
use ottla_protocol::messages::streams_group_describe_response as described;
use ottla_protocol::messages::streams_group_topology_description_update_request as received;

use crate::memory::strings_size;

/// The node types on the wire.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

/// Maximum number of characters of a node's name in an error message, whose length is limited.
const NAME_SHOWN_MAX: usize = 200;

/// Returns the estimated bytes that `description` occupies when it is stored.
pub(super) fn memory_size(description: &received::TopologyDescription) -> usize {
    let subtopologies = &description.subtopologies;
    let global_nodes = description.global_stores.iter().flat_map(|store| [&store.source, &store.processor]);
    let nodes = subtopologies.iter().flat_map(|subtopology| &subtopology.nodes).chain(global_nodes);
    let nodes = nodes.map(|node| {
        let names = node.source_topics.iter().chain(&node.sink_topic).chain(&node.stores);
        200 + node.name.len() + strings_size(names.chain(&node.successors))
    });
    let ids = subtopologies.iter().map(|subtopology| 100 + subtopology.subtopology_id.len());
    100 + ids.chain(nodes).sum::<usize>()
}

/// Converts a description to the form in which StreamsGroupDescribe returns it.
///
/// Errors: INVALID_REQUEST for an unknown node type, a global store that is not a source and a processor, a
/// duplicate node, a successor outside the node's subtopology, or a cycle.
pub(super) fn validate(
    description: received::TopologyDescription,
) -> Result<described::TopologyDescription, ApiError> {
    let mut subtopologies = Vec::with_capacity(description.subtopologies.len());
    for subtopology in description.subtopologies {
        let nodes = subtopology.nodes.into_iter().map(convert_node).collect::<Result<Vec<_>, _>>()?;
        check_edges(&nodes)?;
        let subtopology_id = subtopology.subtopology_id;
        subtopologies.push(described::TopologyDescriptionSubtopology { subtopology_id, nodes });
    }

    let mut global_stores = Vec::with_capacity(description.global_stores.len());
    for store in description.global_stores {
        let nodes = [convert_node(store.source)?, convert_node(store.processor)?];
        if (nodes[0].node_type, nodes[1].node_type) != (SOURCE, PROCESSOR) {
            let message = "Global store must be composed of a source and a processor node.";
            return Err(ApiError::invalid_request(message));
        }
        check_edges(&nodes)?;
        let [source, processor] = nodes;
        global_stores.push(described::TopologyDescriptionGlobalStore { source, processor });
    }

    Ok(described::TopologyDescription { subtopologies, global_stores })
}

/// Keeps the fields that belong to the node's type, without duplicates in its lists.
fn convert_node(
    node: received::TopologyDescriptionNode,
) -> Result<described::TopologyDescriptionNode, ApiError> {
    let mut converted = described::TopologyDescriptionNode {
        name: node.name,
        node_type: node.node_type,
        successors: distinct(&node.successors),
        ..described::TopologyDescriptionNode::default()
    };

    match node.node_type {
        SOURCE => converted.source_topics = distinct(&node.source_topics),
        PROCESSOR => converted.stores = distinct(&node.stores),
        SINK => converted.sink_topic = node.sink_topic,
        unknown => return Err(ApiError::invalid_request(format!("Unknown topology node type: {unknown}"))),
    }
    Ok(converted)
}

/// Removes duplicates, and keeps the order of first occurrence.
fn distinct(names: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.iter().filter(|name| seen.insert(name.as_str())).cloned().collect()
}

/// Checks that `nodes` form a directed acyclic graph, by removing nodes without predecessors until none is
/// left. It does not recurse, because a chain of nodes can be long.
fn check_edges(nodes: &[described::TopologyDescriptionNode]) -> Result<(), ApiError> {
    let invalid = |name: &str, problem: &str| {
        ApiError::invalid_request(format!("Topology node {name:.NAME_SHOWN_MAX$} {problem}."))
    };

    let mut indexes = BTreeMap::new();
    for (index, node) in nodes.iter().enumerate() {
        if indexes.insert(node.name.as_str(), index).is_some() {
            return Err(invalid(&node.name, "occurs twice in its subtopology"));
        }
    }

    let mut predecessor_counts = vec![0_usize; nodes.len()];
    for name in nodes.iter().flat_map(|node| &node.successors) {
        let Some(index) = indexes.get(name.as_str()) else {
            return Err(invalid(name, "is a successor, but is not in the same subtopology"));
        };
        predecessor_counts[*index] += 1;
    }

    let mut removable: Vec<usize> =
        (0..nodes.len()).filter(|index| predecessor_counts[*index] == 0).collect();
    while let Some(index) = removable.pop() {
        for successor in nodes[index].successors.iter().map(|name| indexes[name.as_str()]) {
            predecessor_counts[successor] -= 1;
            if predecessor_counts[successor] == 0 {
                removable.push(successor);
            }
        }
    }

    // A node that could not be removed has a predecessor that could not be either.
    match predecessor_counts.iter().position(|count| *count > 0) {
        Some(index) => Err(invalid(&nodes[index].name, "is in or after a cycle of successors")),
        None => Ok(()),
    }
}
