//! An administrator who moves replicas, and gives leaderships back: nobody else notices.

use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};

use super::TOPICS;
use crate::client::Client;
use crate::history::Scene;
use crate::kernel::{Kernel, SECOND};
use crate::machine::broker_id;

/// Replicas that a partition has.
const REPLICAS: usize = 3;

/// Moves partitions about until the work is over.
pub async fn run(scene: Scene) {
    let sim = scene.sim.clone();
    let mut client = Client::new(&scene, "administrator");
    while sim.is_working() {
        sim.doze(SECOND, 20 * SECOND).await;
        let (topic, partitions) = TOPICS[sim.index(TOPICS.len())];
        let partition = sim.index(partitions as usize) as i32;
        let node = client.any_node();
        if sim.chance(300) {
            let partitions = TopicPartitions { topic: topic.to_owned(), partitions: vec![partition] };
            let request = ElectLeadersRequest {
                election_type: 0,
                topic_partitions: Some(vec![partitions]),
                timeout_ms: 5_000,
            };
            if client.ask(node, &request).await.is_ok() {
                scene.history().count("elections asked for", 1);
            }
            continue;
        }
        let to = ReassignablePartition { partition_index: partition, replicas: Some(replicas(&sim)) };
        let topic = ReassignableTopic { name: topic.to_owned(), partitions: vec![to] };
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: 5_000,
            topics: vec![topic],
            ..Default::default()
        };
        let answer = client.ask(node, &request).await;
        let error =
            answer.ok().and_then(|answer| Some(answer.responses.first()?.partitions.first()?.error_code));
        if error == Some(0) {
            scene.history().count("partitions reassigned", 1);
        }
    }
    client.disconnect_all();
}

/// Some nodes, in some order.
fn replicas(sim: &Kernel) -> Vec<i32> {
    let mut nodes: Vec<i32> = sim.members().into_iter().map(|index| broker_id(index).0).collect();
    let mut chosen = Vec::new();
    while chosen.len() < REPLICAS && !nodes.is_empty() {
        chosen.push(nodes.remove(sim.index(nodes.len())));
    }
    chosen
}
