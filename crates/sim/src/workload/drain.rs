//! An operator who drains a node with the planner of `ottla cluster drain`, beside the balancer.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_balancer::planner::{self, BrokerInfo, Disk, Move};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::types::{BrokerId, TopicPartition};

use super::balancer::describe_log_dirs;
use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{Kernel, MS, SECOND};
use crate::machine::broker_id;
use crate::network::ADMIN_USER;

/// Number of times that a drain plans before the operator lifts the cordon.
const ROUND_COUNT: usize = 4;

/// The sizes that the brokers have reported. The planner takes a missing disk as unlimited.
#[derive(Default)]
pub struct Sizes {
    disks: BTreeMap<BrokerId, Disk>,
    /// Size in bytes of the largest replica.
    partitions: BTreeMap<TopicPartition, u64>,
}

/// Moves every replica off `node` that another node can take.
pub async fn run(context: ClientContext, node: usize) {
    let sim = context.sim.clone();
    let mut client = Client::with_user(&context, "drain", ADMIN_USER);
    sim.cordoned.borrow_mut().insert(broker_id(node));

    for _ in 0..ROUND_COUNT {
        let sizes = measure(&mut client).await;
        let image = sim.image.borrow().clone();
        let moves = plan(&sim, &image, node, &sizes);

        // Meanwhile, the balancer may start other moves of the same partitions.
        sim.sleep(sim.range(0, 500 * MS)).await;
        if !moves.is_empty() {
            let request = AlterPartitionReassignmentsRequest {
                allow_replication_factor_change: false,
                ottla_is_planned: true,
                ..request(&sim, &moves)
            };
            if let Ok(response) = client.call(client.any_node(), &request).await {
                let results = response.responses.iter().flat_map(|topic| &topic.partitions);
                let count = results.filter(|result| result.error_code == 0).count();
                context.history().count("moves of drains", count as u64);
            }
        }
        sim.sleep(sim.range(SECOND, 3 * SECOND)).await;
    }

    sim.cordoned.borrow_mut().remove(&broker_id(node));
    client.disconnect_all();
}

/// Plans the drain of `node`, from the targets of the moves in progress. It leaves out the partitions that
/// already have a replica on every member of the cluster.
pub fn plan(sim: &Kernel, image: &MetadataImage, node: usize, sizes: &Sizes) -> Vec<Move> {
    let mut brokers = Vec::new();
    for id in sim.members().into_iter().map(broker_id) {
        let disk = sizes.disks.get(&id).copied().unwrap_or_default();
        brokers.push(BrokerInfo { id, rack: None, accepts_replicas: true, disk });
    }

    let mut partitions = Vec::new();
    for topic in image.topics.iter() {
        for (index, state) in &topic.partitions {
            let mut target = state.replicas.clone();
            target.retain(|id| !state.removing_replicas.contains(id));
            if brokers.iter().all(|broker| target.contains(&broker.id)) {
                continue;
            }

            let partition = TopicPartition::new(Arc::clone(&topic.name), *index);
            let size = sizes.partitions.get(&partition).copied().unwrap_or(0);
            let leader = state.has_leader().then_some(state.leader);
            partitions.push(Move { size, ..Move::unchanged(partition, leader, &state.isr, &target) });
        }
    }

    planner::drain(broker_id(node), &brokers, partitions, None).expect("each partition has a free broker")
}

/// Builds the request that starts `moves`, which are sorted by topic.
pub fn request(sim: &Kernel, moves: &[Move]) -> AlterPartitionReassignmentsRequest {
    let mut topics = Vec::new();
    for of_topic in moves.chunk_by(|one, next| one.partition.topic == next.partition.topic) {
        let mut partitions = Vec::new();
        for Move { partition, from, to, .. } in of_topic {
            sim.log(|| format!("a drain moves {partition} from {from:?} to {to:?}"));
            assert_eq!(from.len(), to.len(), "a drain keeps the replication factor of {partition}");
            partitions.push(ReassignablePartition {
                partition_index: partition.partition,
                replicas: Some(to.iter().map(|id| id.0).collect()),
                ..Default::default()
            });
        }
        topics.push(ReassignableTopic { name: of_topic[0].partition.topic.to_string(), partitions });
    }
    AlterPartitionReassignmentsRequest { timeout_ms: 5_000, topics, ..Default::default() }
}

async fn measure(client: &mut Client) -> Sizes {
    let mut sizes = Sizes::default();
    for node in client.sim.members() {
        let Some(response) = describe_log_dirs(client, node).await else { continue };
        let disks = response.results.iter().map(|dir| Disk::described(dir.total_bytes, dir.usable_bytes));
        sizes.disks.insert(broker_id(node), Disk::roomiest(disks));

        for topic in response.results.iter().flat_map(|dir| &dir.topics) {
            for replica in &topic.partitions {
                let partition =
                    TopicPartition::new(Arc::<str>::from(topic.name.as_str()), replica.partition_index);
                let size = sizes.partitions.entry(partition).or_default();
                *size = replica.partition_size.max(0).unsigned_abs().max(*size);
            }
        }
    }
    sizes
}
