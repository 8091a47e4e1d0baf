//! What `ottla cluster elect-leaders --unclean` shows before it elects: the replicas, the reports of their
//! logs, and the records that can be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::bail;
use ottla_balancer::planner::Move;
use ottla_client::{Admin, Error, RequestError, Topic, TopicPartition};
use ottla_metadata::image::Candidates;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, plural};

use super::elections::{Elected, is_online};
use super::topic_options;
use crate::cli::ElectionOptions;
use crate::commands::broker::optional_bytes;
use crate::commands::broker::status::BrokerStatus;

/// The ELR and the log reports of an offline partition.
#[derive(Default)]
pub(super) struct Comparison {
    /// The replica that an unclean election takes because of its report.
    pub best: Option<BrokerId>,
    elr: Vec<BrokerId>,
    candidates: Candidates,
}

impl Comparison {
    /// Describes the records that are lost if `winner`, one of `replicas`, leads.
    fn loss(&self, winner: BrokerId, replicas: &[BrokerId]) -> String {
        let own = self.candidates.report_of(winner);

        let may_have_more = |other: &BrokerId| match (own, self.candidates.report_of(*other)) {
            (Some(own), Some(other)) => other.end_offset > own.end_offset || own.has_holes,
            _ => true,
        };
        let compared = || self.candidates.members.iter().chain(self.candidates.refuters());

        // A candidate has had every committed record, so most replicas that left the ISR earlier have fewer.
        let mut holders: BTreeSet<_> = match self.candidates.get(winner) {
            Some(_) => compared().map(|replica| replica.id).chain(self.elr.iter().copied()).collect_set(),
            None => replicas.iter().copied().collect_set(),
        };
        holders.retain(|id| *id != winner && may_have_more(id));

        let mut text = match own {
            Some(own) if own.has_holes => {
                format!(
                    "the records in the holes of broker {winner}, and any from offset {} on",
                    own.end_offset
                )
            }
            Some(own) => format!("any records from offset {} on", own.end_offset),
            None => format!("any records that broker {winner} lacks; the end of its log is unknown"),
        };

        // A high watermark proves that the records below it were committed.
        let reports = self.candidates.with_others().filter_map(|replica| replica.report);
        let current = reports.filter(|report| own.is_none_or(|own| report.last_epoch >= own.last_epoch));
        let committed_end = current.map(|report| report.high_watermark).max();
        if let Some(end) = committed_end.filter(|end| own.is_none_or(|own| own.end_offset < *end)) {
            text += &format!("; the records below offset {end} were committed");
        }
        if !holders.is_empty() {
            text += &format!("; brokers that may have them: {}", ids(&Vec::from_iter(holders)));
        }
        text
    }
}

/// Returns the comparisons of the offline partitions in the topics of `plan`.
pub(super) async fn comparisons(
    admin: &Admin,
    plan: &[Move],
) -> anyhow::Result<BTreeMap<TopicPartition, Comparison>> {
    let mut comparisons = BTreeMap::new();
    // A request without topics would describe all of them.
    if plan.is_empty() {
        return Ok(comparisons);
    }

    let names = plan.iter().map(|step| step.partition.topic.to_string()).collect_set();
    let topics = names.into_iter().map(|name| TopicRequest { name }).collect();
    let mut request = DescribeTopicPartitionsRequest { topics, ..Default::default() };
    loop {
        let response = match admin.client().send_to_any(&request).await {
            // A Kafka without this API has no reports either.
            Err(Error::Request(RequestError::UnsupportedVersion { .. })) => return Ok(comparisons),
            response => response?,
        };

        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            for partition in topic.partitions.into_iter().filter(|partition| partition.leader_id < 0) {
                let best = BrokerId(partition.ottla_best_candidate);
                let comparison = Comparison {
                    best: (best != BrokerId::NONE).then_some(best),
                    elr: partition.eligible_leader_replicas.into_iter().flatten().map(BrokerId).collect(),
                    candidates: Candidates::from_field(&partition.ottla_candidates),
                };
                comparisons.insert(TopicPartition::new(name.as_str(), partition.partition_index), comparison);
            }
        }

        let Some(next) = response.next_cursor else { return Ok(comparisons) };
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
    }
}

/// Prints the replicas of each partition in the order of its assignment, with their sizes and reports, and
/// what the election of its predicted winner can lose.
pub(super) fn print_preview(
    plan: &[Move],
    topics: &[Arc<Topic>],
    brokers: &[BrokerStatus],
    comparisons: &BTreeMap<TopicPartition, Comparison>,
    winners: &Elected,
) {
    let mut sizes = BTreeMap::new();
    for broker in brokers {
        let replicas =
            broker.dirs.iter().flatten().flat_map(|dir| &dir.replicas).filter(|replica| !replica.is_future);
        sizes.extend(replicas.map(|replica| ((broker.id, &replica.partition), replica.size_bytes)));
    }

    let unknown = Comparison::default();
    for Move { partition, to, .. } in plan {
        let describe = |id: &BrokerId| {
            if is_online(topics, partition, *id) {
                format!("broker {id} ({})", optional_bytes(sizes.get(&(*id, partition)).copied()))
            } else {
                format!("broker {id} (offline)")
            }
        };
        eprintln!("candidates for {partition}: {}", to.iter().map(describe).collect::<Vec<_>>().join(", "));

        let comparison = comparisons.get(partition).unwrap_or(&unknown);
        for candidate in comparison.candidates.with_others() {
            eprintln!("  {candidate}");
        }
        if let Some(Ok(winner)) = winners.get(partition) {
            eprintln!("  can be lost: {}", comparison.loss(*winner, to));
        }
    }
}

/// Warns of the loss of records. Errors: no topic is named, or the user cancels.
pub(super) fn confirm(plan: &[Move], options: &ElectionOptions) -> anyhow::Result<()> {
    let partitions = || plan.iter().map(|step| &step.partition);
    if options.topic.is_empty() && !options.confirmation.mode.is_dry_run {
        let named = if plan.is_empty() { "--topic TOPIC".to_owned() } else { topic_options(partitions()) };
        bail!(
            "an unclean election loses records, so it needs the names of the topics (offline partitions: \
             {})\n  Run `ottla cluster elect-leaders --unclean {named}`.",
            plan.len()
        );
    }

    if plan.is_empty() {
        return Ok(());
    }

    eprintln!(
        "warning: an unclean election loses every record that the new leader lacks, even acknowledged ones, \
         and reuses their offsets.\n  If a broker with an in-sync replica can still be started, start it \
         instead."
    );
    options.confirmation.confirm(&format!("Elect leaders for {}?", plural(plan.len(), "offline partition")))
}

#[cfg(test)]
mod tests {
    use ottla_metadata::image::{Candidate, LogCondition, LogReport};
    use ottla_protocol::types::{LeaderEpoch, Offset};

    use super::*;

    fn candidate(id: i32, end_offset: i64, high_watermark: i64) -> Candidate {
        let report = LogReport {
            last_epoch: LeaderEpoch(0),
            end_offset: Offset(end_offset),
            high_watermark: Offset(high_watermark),
            has_holes: false,
        };
        Candidate { id: BrokerId(id), condition: LogCondition::Intact, report: Some(report) }
    }

    #[test]
    fn loss_names_the_offsets_and_the_brokers_that_may_have_them() {
        let members = vec![candidate(1, 10, 5), candidate(2, 30, 20), candidate(3, 8, 5)];
        let candidates = Candidates { members, ..Default::default() };
        let comparison = Comparison { best: None, elr: vec![BrokerId(4)], candidates };
        let replicas = [1, 2, 3, 4, 5].map(BrokerId);

        assert_eq!(
            comparison.loss(BrokerId(2), &replicas),
            "any records from offset 30 on; brokers that may have them: 4"
        );
        assert_eq!(
            comparison.loss(BrokerId(1), &replicas),
            "any records from offset 10 on; the records below offset 20 were committed; brokers that may have \
             them: 2,4"
        );
        assert_eq!(
            Comparison::default().loss(BrokerId(5), &replicas),
            "any records that broker 5 lacks; the end of its log is unknown; brokers that may have \
             them: 1,2,3,4"
        );
    }
}
