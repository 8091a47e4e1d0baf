//! `ottla cluster elect-leaders`: preferred and unclean leader elections.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

use ottla_balancer::planner::Move;
use ottla_client::{Admin, ElectionType, Topic, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, plural};
use serde_json::json;

use super::{ClusterAdmin, find_partition, unclean, wait_for_metadata};
use crate::cli::ElectionOptions;
use crate::commands::broker::status;
use crate::commands::output::{print_json, print_table, table};

/// The new leader of each partition, or the reason that it has none.
pub type Elected = BTreeMap<TopicPartition, Result<BrokerId, String>>;

impl ClusterAdmin {
    pub(super) async fn elect_leaders(&self, options: &ElectionOptions) -> anyhow::Result<ExitCode> {
        let mode = options.confirmation.mode;
        let selected = self.selected_partitions(&options.topic).await?;
        let topics = self.admin.list_topics().await?;
        let election_type = if options.unclean { ElectionType::Unclean } else { ElectionType::Preferred };

        let mut plan: Vec<Move> = topics.iter().flat_map(|topic| unchanged(topic)).collect();
        plan.retain(|step| selected.is_empty() || selected.contains(&step.partition));
        plan.retain(|step| !is_elected(election_type, step.leader, &step.to));
        let is_election_needed = !plan.is_empty();

        if !options.unclean && is_election_needed {
            for broker in status::of_cluster(&self.admin).await? {
                let Some(obstacle) = broker.leadership_obstacle() else { continue };
                eprintln!("note: broker {} {obstacle}, and gets no leaderships", broker.id);
                plan.retain(|step| step.to.first() != Some(&broker.id));
            }
        }

        let comparisons =
            if options.unclean { unclean::comparisons(&self.admin, &plan).await? } else { BTreeMap::new() };
        let predict = |step: &Move| {
            let best = comparisons.get(&step.partition).and_then(|comparison| comparison.best);
            (step.partition.clone(), best.map_or_else(|| predict(election_type, step, &topics), Ok))
        };
        let mut results: Elected = plan.iter().map(predict).collect_map();

        if options.unclean {
            if is_election_needed {
                let brokers = status::of_cluster(&self.admin).await?;
                unclean::print_preview(&plan, &topics, &brokers, &comparisons, &results);
            }
            unclean::confirm(&plan, options)?;
        }

        // A dry run reports the predictions. A real run requests only the elections that can succeed, and
        // replaces their predictions with the results.
        if !mode.is_dry_run {
            let possible = results.iter().filter(|(_, result)| result.is_ok());
            let possible: Vec<_> = possible.map(|(partition, _)| partition.clone()).collect();
            results.extend(elect(&self.admin, election_type, &possible).await?);
        }

        let mut list = Vec::new();
        let mut table = table(&["PARTITION", "OLD LEADER", "NEW LEADER"]);
        for Move { partition, leader, .. } in &plan {
            let topic = &*partition.topic;
            let old = leader.map(|id| id.0);
            let mut json = json!({ "topic": topic, "partition": partition.partition, "old_leader": old });
            match &results[partition] {
                Ok(new) => {
                    let old = old.map_or_else(|| "none".to_owned(), |id| id.to_string());
                    table.add_row([partition.to_string(), old, new.to_string()]);
                    json["new_leader"] = new.0.into();
                }
                Err(reason) => {
                    eprintln!("error: {reason}");
                    json["error"] = json!({ "message": reason });
                }
            }
            list.push(json);
        }

        let count = results.values().filter(|result| result.is_ok()).count();
        if self.is_json {
            print_json(&list.into())?;
        } else if count > 0 {
            print_table(&table)?;
            self.print_message(&format!(
                "\n{} {}",
                mode.select("elected", "would elect"),
                plural(count, "leader")
            ))?;
        } else if plan.is_empty() && is_election_needed {
            self.print_message("nothing to do: every preferred replica that may lead does so")?;
        } else if plan.is_empty() {
            let state = if options.unclean { "has a leader" } else { "is led by its preferred replica" };
            self.print_message(&format!("nothing to do: every partition {state}"))?;
        }

        mode.finish();
        Ok(if count == plan.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Returns a move without any change for each partition of `topic`.
pub fn unchanged(topic: &Topic) -> impl Iterator<Item = Move> {
    let name = |index| TopicPartition::new(topic.name.clone(), index);
    topic.partitions.iter().map(move |partition| {
        Move::unchanged(name(partition.index), partition.leader, &partition.isr, &partition.replicas)
    })
}

/// Returns the partitions that another replica than the preferred one leads.
pub fn not_preferred(topics: &[Arc<Topic>]) -> impl Iterator<Item = Move> {
    let all = topics.iter().flat_map(|topic| unchanged(topic));
    all.filter(|step| step.leader.zip(step.to.first()).is_some_and(|(leader, first)| leader != *first))
}

/// Returns `true` if the preferred replica of an online partition is in sync.
pub fn can_elect_preferred(step: &Move) -> bool {
    step.leader.is_some() && step.to.first().is_some_and(|first| step.isr.contains(first))
}

/// Elects the leaders of `partitions`, and waits until the metadata shows them.
pub async fn elect(
    admin: &Admin,
    election_type: ElectionType,
    partitions: &[TopicPartition],
) -> anyhow::Result<Elected> {
    if partitions.is_empty() {
        return Ok(Elected::new());
    }

    let results = admin.elect_leaders(election_type, partitions).await.inspect_err(|_| {
        eprintln!("note: a request that has timed out may still elect leaders; check with `ottla cluster`");
    })?;
    let errors = results.into_iter().filter_map(|(key, result)| Some((key, result.err()?))).collect_map();

    let leader = |topics: &[Arc<Topic>], partition: &TopicPartition| {
        let found = find_partition(topics, partition)?;
        if is_elected(election_type, found.leader, &found.replicas) { found.leader } else { None }
    };
    let is_visible = |topics: &[Arc<Topic>]| {
        partitions
            .iter()
            .all(|partition| errors.contains_key(partition) || leader(topics, partition).is_some())
    };
    let topics = wait_for_metadata(admin, is_visible).await?;

    let result = |partition: &TopicPartition| {
        let reason = match (errors.get(partition), leader(&topics, partition)) {
            (None, Some(leader)) => return Ok(leader),
            (None, None) => format!("{partition} has lost its new leader again"),
            (Some(error), _) => error.to_string(),
        };
        Err(format!("{reason}\n  Check its brokers with `ottla cluster`, and retry."))
    };
    Ok(partitions.iter().map(|partition| (partition.clone(), result(partition))).collect_map())
}

/// Returns `true` if a partition needs no election of this type.
fn is_elected(election_type: ElectionType, leader: Option<BrokerId>, replicas: &[BrokerId]) -> bool {
    leader.is_some() && (election_type == ElectionType::Unclean || leader.as_ref() == replicas.first())
}

/// Returns the replica that the controller would elect without reports, or the reason that there is none with
/// its remedy.
fn predict(election_type: ElectionType, step: &Move, topics: &[Arc<Topic>]) -> Result<BrokerId, String> {
    let partition = &step.partition;
    let replicas = ids(&step.to);
    match (election_type, step.to.first()) {
        (ElectionType::Unclean, _) => {
            step.to.iter().copied().find(|id| is_online(topics, partition, *id)).ok_or_else(|| {
                format!("{partition} has no online replica\n  Start one of the brokers {replicas}.")
            })
        }
        (ElectionType::Preferred, Some(&first)) if can_elect_preferred(step) => Ok(first),
        (ElectionType::Preferred, Some(first)) if step.leader.is_some() => Err(format!(
            "the preferred replica of {partition} is not in sync\n  Start broker {first} if it is down, and \
             retry once it has caught up."
        )),
        (ElectionType::Preferred, _) => Err(format!(
            "{partition} is offline\n  Start the brokers {replicas}; `ottla cluster` shows the details."
        )),
    }
}

/// Returns `true` if the broker is running, and the directory of its replica is neither offline nor lost.
pub(super) fn is_online(topics: &[Arc<Topic>], partition: &TopicPartition, id: BrokerId) -> bool {
    find_partition(topics, partition).is_some_and(|found| !found.offline_replicas.contains(&id))
}
