//! The consequences of the health rules for a migration, without I/O.

use ottla_config::problem::Problem;
use ottla_operations::migrate::survey::Survey;
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::counted;

use super::abbreviated;
use super::inventory::Inventory;

/// Returns the states that make the move unsafe until they have passed.
pub fn blockers(survey: &Survey) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in survey.nodes.values().filter(|node| !node.is_up()) {
        let cause = node.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        let reason = format!("the node is {}{cause}: start it, or remove it from the cluster", node.state());
        problems.push(Problem::blocker(format!("node {}", node.id), reason));
    }
    if let Some(error) = &survey.quorum_error {
        problems.push(Problem::blocker("quorum", format!("no active controller is known: {error}")));
    }

    let cluster = survey.snapshot(&|_| 1);
    let offline = cluster.names(&|partition| partition.is_offline());
    problems.extend(of_partitions(&offline, "offline partition", "start a broker that is in their ISR"));
    let lagging = cluster.names(&|partition| partition.is_under_replicated());
    problems.extend(of_partitions(
        &lagging,
        "under-replicated partition",
        "wait until all replicas are in sync",
    ));
    problems
}

/// Returns a blocker if any partition is being reassigned.
pub fn reassignments(inventory: &Inventory) -> Option<Problem> {
    let partitions: Vec<_> = inventory.reassigning.iter().map(ToString::to_string).collect();
    of_partitions(&partitions, "reassignment", "let the cluster finish, or cancel, what is in progress")
}

/// Returns the warnings about everything that is unavailable while one node of a KRaft cluster restarts.
pub fn downtime(survey: &Survey, inventory: &Inventory) -> Vec<Problem> {
    let mut problems = Vec::new();
    let cluster = survey.snapshot(&|topic| inventory.topics.get(topic).map_or(1, |configs| configs.min_isr));
    if cluster.quorum.needs_all_voters() {
        let reason = format!(
            "with {}, no leader can be elected and no metadata can change while a voter restarts",
            counted(cluster.quorum.voters.len(), "voter")
        );
        problems.push(Problem::warning("quorum", reason));
    }

    let single =
        cluster.select(|partition| partition.has_single_replica()).map(|(topic, _)| topic.name).collect_set();
    let at_min_isr =
        cluster.select(|partition| partition.needs_all_replicas()).map(|(topic, _)| topic.name).collect_set();
    for (topics, subject, effect) in [
        (single, "one replica", "are offline while their broker restarts"),
        (at_min_isr, "min.insync.replicas", "need all replicas, and reject acks=all while a broker restarts"),
    ] {
        if !topics.is_empty() {
            problems
                .push(Problem::warning(subject, format!("these topics {effect}: {}", abbreviated(topics))));
        }
    }
    problems
}

fn of_partitions(partitions: &[String], noun: &str, remedy: &str) -> Option<Problem> {
    if partitions.is_empty() {
        return None;
    }
    Some(Problem::blocker(counted(partitions.len(), noun), format!("{}: {remedy}", abbreviated(partitions))))
}

#[cfg(test)]
mod tests {
    use ottla_client::TopicPartition;
    use ottla_operations::migrate::survey::Node;
    use ottla_operations::migrate::survey::PartitionState;
    use ottla_protocol::types::BrokerId;

    use super::super::inventory::TopicConfigs;
    use super::*;

    /// Returns a survey of running voters, with partitions of `(topic, replicas, isr)`.
    fn survey(node_count: i32, partitions: &[(&str, &[i32], &[i32])]) -> Survey {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let node = |id| Node {
            is_broker: true,
            is_voter: true,
            is_serving: true,
            is_unfenced: true,
            ..Node::new(id)
        };
        let partition = |&(topic, replicas, isr): &(&str, &[i32], &[i32])| {
            let leaders = ids(isr).into_iter().take(1).collect();
            (
                TopicPartition::new(topic, 0),
                PartitionState { replicas: ids(replicas), isr: ids(isr), leaders },
            )
        };
        Survey {
            nodes: (1..=node_count).map(BrokerId).map(|id| (id, node(id))).collect(),
            partitions: partitions.iter().map(partition).collect(),
            ..Survey::default()
        }
    }

    fn texts(problems: &[Problem]) -> Vec<String> {
        problems.iter().map(Problem::to_string).collect()
    }

    #[test]
    fn stopped_node_and_its_partitions_are_blockers() {
        let mut survey = survey(3, &[("a", &[1, 2], &[1, 2]), ("b", &[1, 3], &[1]), ("c", &[3], &[])]);
        survey.nodes.insert(BrokerId(3), Node { is_broker: true, ..Node::new(BrokerId(3)) });
        assert_eq!(
            texts(&blockers(&survey)),
            [
                "node 3: the node is down: start it, or remove it from the cluster",
                "1 offline partition: c-0: start a broker that is in their ISR",
                "1 under-replicated partition: b-0: wait until all replicas are in sync",
            ]
        );
    }

    #[test]
    fn downtime_needs_a_small_quorum_or_a_topic_without_a_spare_replica() {
        let mut inventory = Inventory::default();
        for name in ["spare", "strict"] {
            inventory.topics.insert(name.into(), TopicConfigs { min_isr: 2, ..TopicConfigs::default() });
        }
        let spare: (_, &[_], &[_]) = ("spare", &[1, 2, 3], &[1, 2, 3]);
        assert_eq!(downtime(&survey(3, &[spare]), &inventory), []);
        let found =
            downtime(&survey(2, &[spare, ("single", &[1], &[1]), ("strict", &[1, 2], &[1, 2])]), &inventory);
        let ends: Vec<_> =
            found.iter().map(|it| (&*it.subject, it.reason.rsplit(' ').next().unwrap())).collect();
        assert_eq!(
            ends,
            [("quorum", "restarts"), ("one replica", "single"), ("min.insync.replicas", "strict")]
        );
    }
}
