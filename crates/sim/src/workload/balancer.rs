//! The balancer, with short times. Other clients must be unaffected, also if it is paused between a decision
//! and its request, or is replaced.

use ottla_balancer::{Balancer, Reason};
use ottla_metadata::config::BalancerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use ottla_protocol::time::Monotonic;

use crate::client::Client;
use crate::history::ClientContext;
use crate::kernel::{MS, SECOND};
use crate::machine::broker_id;

/// The factor on the sizes of replicas and disks. The replicas are too small to count otherwise.
const SIZE_FACTOR: i64 = 1000;

/// Runs the balancer until the workload ends.
pub async fn run(context: ClientContext) {
    let sim = context.sim.clone();
    let mut client = Client::new(&context, "balancer");
    let replace_after_ms_max = if sim.scenario.has_moves { 5_000 } else { 20_000 };
    let mut config = BalancerConfig {
        is_enabled: true,
        interval_ms: sim.range(500, 3_000) as i64,
        replace_after_ms: sim.range(0, replace_after_ms_max) as i64,
        moves_max: sim.range(1, 8) as i32,
        bytes_per_second_max: i64::MAX,
        cordoned_brokers: Vec::new(),
        slow_brokers: Vec::new(),
        maintenance_brokers: Vec::new(),
        full_brokers: Vec::new(),
    };

    let mut balancer = Balancer::new(true);
    while sim.is_working() {
        // Sometimes another node takes over the balancer, without its state.
        if sim.chance(5) {
            balancer = Balancer::new(true);
        }

        config.cordoned_brokers = sim.cordoned.borrow().iter().map(ToString::to_string).collect();
        let image = sim.image.borrow().clone();
        let requests = balancer.step(&image, &config, Monotonic(sim.now()));

        for node in sim.members().into_iter().filter(|node| requests.measure.contains(&broker_id(*node))) {
            let Some(response) = describe_log_dirs(&mut client, node).await else { continue };
            balancer.on_log_dirs(&image, broker_id(node), &response, Monotonic(sim.now()));
        }

        if let Some(request) = &requests.reassign {
            let reason = &balancer.status().reason;
            sim.log(|| format!("the balancer requests, for {reason:?}: {:?}", request.topics));
            let name = match reason {
                Some(Reason::Dead(_)) => "moves of rebuilds",
                Some(Reason::FullDisk(_)) => "moves off full disks",
                Some(Reason::Uneven) | None => "moves of the balancer",
            };

            check_moves(&context, &image, request);

            // Sometimes the balancer is paused between its decision and its request.
            if sim.chance(50) {
                sim.sleep(sim.range(0, 10 * SECOND)).await;
            }
            if let Ok(response) = client.call(client.any_node(), request).await {
                let results = response.responses.iter().flat_map(|topic| &topic.partitions);
                context.history().count(name, results.filter(|result| result.error_code == 0).count() as u64);
            }
        }

        if let Some(request) = &requests.elect {
            let _ = client.call(client.any_node(), request).await;
        }

        sim.sleep(balancer.poll_deadline().0.saturating_sub(sim.now()).max(10 * MS)).await;
    }
    client.disconnect_all();
}

/// Returns the log directories of a node, with all sizes multiplied by [`SIZE_FACTOR`].
pub async fn describe_log_dirs(client: &mut Client, node: usize) -> Option<DescribeLogDirsResponse> {
    let request = DescribeLogDirsRequest { topics: None };
    let mut response = client.call_with_timeout(node, &request, SECOND).await.ok()?;
    for dir in &mut response.results {
        dir.total_bytes = dir.total_bytes.saturating_mul(SIZE_FACTOR);
        dir.usable_bytes = dir.usable_bytes.saturating_mul(SIZE_FACTOR);
        for replica in dir.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            replica.partition_size *= SIZE_FACTOR;
        }
    }
    Some(response)
}

/// Checks that each move is of a partition with a leader, keeps its replication factor, and is not pinned.
fn check_moves(context: &ClientContext, image: &MetadataImage, request: &AlterPartitionReassignmentsRequest) {
    for topic in &request.topics {
        for requested in &topic.partitions {
            let index = requested.partition_index;
            let state = image.topics.by_name(&topic.name).and_then(|known| known.partition(index));
            let is_allowed = state.is_some_and(|state| {
                state.has_leader()
                    && requested.replicas.as_ref().is_none_or(|to| to.len() == state.replicas.len())
            });
            if !is_allowed || image.configs.pinned_partitions(&topic.name).contains(index) {
                context
                    .history()
                    .fail("the balancer moves only what it may", format!("{}: {requested:?}", topic.name));
            }
        }
    }
}
