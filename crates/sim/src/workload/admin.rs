//! An admin client that reassigns replicas and triggers preferred leader elections. Other clients must be
//! unaffected.

use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};

use super::TOPICS;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Kernel, SECOND};
use crate::machine::broker_id;

/// The replication factor.
pub const REPLICAS: usize = 3;

/// Reassigns partitions until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "administrator");
    while sim.is_working() {
        sim.think(SECOND, 20 * SECOND).await;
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
            if client.call(node, &request).await.is_ok() {
                context.history().count("elections requested", 1);
            }
            continue;
        }

        reassign(&context, &mut client, node, (topic, partition), REPLICAS).await;
    }

    client.disconnect_all();
}

/// Sends one request to `node` that moves a partition to `count` random nodes.
pub async fn reassign(
    context: &ClientContext,
    client: &mut Client,
    node: usize,
    (topic, partition_index): (&str, i32),
    count: usize,
) {
    let to = ReassignablePartition {
        partition_index,
        replicas: Some(replicas(&client.sim, count)),
        ..Default::default()
    };
    let topic = ReassignableTopic { name: topic.to_owned(), partitions: vec![to] };
    let request =
        AlterPartitionReassignmentsRequest { timeout_ms: 5_000, topics: vec![topic], ..Default::default() };

    let response = client.call(node, &request).await;
    let error =
        response.ok().and_then(|response| Some(response.responses.first()?.partitions.first()?.error_code));
    if error == Some(0) {
        context.history().count("partitions reassigned", 1);
    }
}

/// Returns a random replica assignment.
fn replicas(sim: &Kernel, count: usize) -> Vec<i32> {
    let mut nodes: Vec<i32> = sim.members().into_iter().map(|index| broker_id(index).0).collect();
    let mut chosen = Vec::new();
    while chosen.len() < count && !nodes.is_empty() {
        chosen.push(nodes.remove(sim.index(nodes.len())));
    }
    chosen
}
