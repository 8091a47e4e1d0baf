//! Surveys for the tests of the decisions that are made on them.

use ottla_client::{Address, TopicPartition};
use ottla_metadata::features::MetadataVersion;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;

use super::{Node, PartitionState, Survey};
use crate::migrate::program::{Program, Release};

/// Returns a healthy cluster of combined nodes, with one letter for each: `o` for Ottla and `k` for Kafka.
/// Node 1 is the active controller, and partition `t-0` has a replica on every node.
pub fn cluster(programs: &str) -> Survey {
    let node = |(id, letter)| Node {
        is_broker: true,
        is_controller: true,
        is_voter: true,
        is_registered: true,
        address: Some(Address::new(format!("node-{id}"), 9092)),
        program: Some(if letter == 'o' { Program::Ottla(None) } else { Program::Kafka(Some(Release(3, 9))) }),
        supported_features: [("metadata.version".to_owned(), 1..=21)].into(),
        was_reachable: true,
        is_serving: true,
        is_unfenced: true,
        is_fetching: true,
        is_caught_up: true,
        ..Node::new(BrokerId(id))
    };
    let mut survey = Survey {
        nodes: (1..).zip(programs.chars()).map(node).map(|node| (node.id, node)).collect_map(),
        active_controller: Some(BrokerId(1)),
        features: [("metadata.version".to_owned(), 21)].into(),
        ..Survey::default()
    };
    let all: Vec<i32> = survey.nodes.keys().map(|id| id.0).collect();
    set_partition(&mut survey, "t", &all, &all);
    survey
}

/// Returns a cluster of Ottla with the feature levels of a new one.
pub fn finalized() -> Survey {
    let levels = MetadataVersion::DEFAULT.default_levels().map(|(name, level)| (name.to_owned(), level));
    Survey { features: levels.collect_map(), ..cluster("ooo") }
}

/// Sets partition 0 of `topic`. The first replica in `isr` leads it.
pub fn set_partition(survey: &mut Survey, topic: &str, replicas: &[i32], isr: &[i32]) {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let leaders = ids(isr).into_iter().take(1).collect_set();
    let state = PartitionState { replicas: ids(replicas), isr: ids(isr), leaders };
    survey.partitions.insert(TopicPartition::new(topic, 0), state);
}

/// Returns the node `id`.
pub fn node(survey: &mut Survey, id: i32) -> &mut Node {
    survey.nodes.get_mut(&BrokerId(id)).unwrap()
}

/// Stops the node `id`. The partitions do not change, as in the moment after a crash.
pub fn stop(survey: &mut Survey, id: i32) {
    let node = node(survey, id);
    node.program = None;
    node.is_refused = true;
    node.is_serving = false;
    node.is_unfenced = false;
    node.is_fetching = false;
    node.is_caught_up = false;
}
