//! The replicas that partitions will have once the reassignments in progress are complete.
//!
//! A Metadata response lists both the old and the new replicas of a partition that is being reassigned. A
//! plan that started from that list would raise the replication factor.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use ottla_balancer::planner::Move;
use ottla_client::{Admin, Error, Reassignment};
use ottla_protocol::collect::CollectTree;

use super::{METADATA_DELAY_MAX, elections};

/// Time between two readings, in which a broker's metadata can catch up with the controller's.
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// Returns all partitions as [unchanged](Move::unchanged) moves from their target replicas.
///
/// Errors: a request fails, or replication factors keep changing.
pub async fn of_cluster(admin: &Admin) -> anyhow::Result<Vec<Move>> {
    let mut previous = read(admin).await?;
    let started = Instant::now();

    // No request returns both the partitions and their reassignments, so one reading can miss a short move.
    loop {
        tokio::time::sleep(READ_INTERVAL).await;
        let current = read(admin).await?;
        if have_same_factors(&previous, &current) {
            return Ok(current);
        }

        ensure!(
            started.elapsed() < METADATA_DELAY_MAX,
            "replication factors are being changed\n  Run this command again once `ottla cluster \
             reassignments` lists none."
        );
        previous = current;
    }
}

/// Reads all partitions once. The reassignments are listed both before and after the topics, so that one
/// which starts or ends between the requests is still seen.
async fn read(admin: &Admin) -> Result<Vec<Move>, Error> {
    let before = admin.list_reassignments().await?;
    let topics = admin.list_topics().await?;
    let after = admin.list_reassignments().await?;

    let mut partitions: Vec<Move> = topics.iter().flat_map(|topic| elections::unchanged(topic)).collect();
    apply_targets(&mut partitions, &before);
    apply_targets(&mut partitions, &after);
    Ok(partitions)
}

fn apply_targets(partitions: &mut [Move], ongoing: &[Reassignment]) {
    let ongoing: BTreeMap<_, _> = ongoing.iter().map(|moving| (&moving.partition, moving)).collect_map();
    for step in partitions {
        let Some(moving) = ongoing.get(&step.partition) else { continue };
        step.from = moving.replicas.iter().copied().filter(|id| !moving.removing.contains(id)).collect();
        step.to.clone_from(&step.from);
    }
}

/// Returns `true` if each partition that is in both readings has as many replicas in both.
fn have_same_factors(previous: &[Move], current: &[Move]) -> bool {
    let factors = previous.iter().map(|step| (&step.partition, step.from.len())).collect_map();
    current.iter().all(|step| factors.get(&step.partition).is_none_or(|factor| *factor == step.from.len()))
}

#[cfg(test)]
mod tests {
    use ottla_protocol::types::{BrokerId, TopicPartition};

    use super::*;

    #[test]
    fn replica_that_is_being_removed_does_not_count() {
        let partition = TopicPartition::new("a", 0);
        let replicas = [1, 4, 2].map(BrokerId).to_vec();
        let listed = [Move::unchanged(partition.clone(), None, &[], &replicas)];
        let moving =
            Reassignment { partition, replicas, adding: vec![BrokerId(4)], removing: vec![BrokerId(2)] };

        let mut targets = listed.clone();
        apply_targets(&mut targets, &[moving]);

        assert_eq!(targets[0].to, [1, 4].map(BrokerId));
        assert!(!have_same_factors(&listed, &targets));
    }
}
