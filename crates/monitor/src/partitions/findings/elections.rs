//! The rule for partitions whose election by comparison waits for another broker.

use std::collections::BTreeSet;

use ottla_metadata::image::{Candidate, PartitionRegistration};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, shell_word};
use ottla_reports::health::SUBJECTS_MAX;
use ottla_reports::health::affected::Affected;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::viewer::Viewer;

/// Maximum number of partitions whose reports are shown.
const SHOWN_MAX: usize = 5;

/// Returns the finding for the partitions whose logs the broker `node` has reported, and that still wait.
pub(super) fn finding(node: BrokerId, viewer: &Viewer<'_>) -> Option<Finding> {
    let mut affected = Affected::default();
    let mut awaited = BTreeSet::new();
    let mut topics = BTreeSet::new();
    let mut reports = Vec::new();

    // A partition with a complete log gets its leader within seconds, and needs no operator.
    let is_online = |id: BrokerId| viewer.image.cluster.is_active(id);
    let needs_operator = |partition: &PartitionRegistration| {
        has_reported(node, partition, is_online)
            && awaited_replicas(partition, is_online).next().is_some()
            && partition.candidates.best_complete(&is_online).is_none()
    };

    for topic in viewer.image.topics.iter().filter(|topic| viewer.sees_topic(&topic.name)) {
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| needs_operator(partition)) {
            affected.add(Some(&topic.name), *index);
            topics.insert(&*topic.name);
            awaited.extend(awaited_replicas(partition, is_online));
            if reports.len() < SHOWN_MAX {
                let lines: Vec<_> = partition.candidates.with_others().map(Candidate::to_string).collect();
                let cause = if partition.candidates.was_synced {
                    ""
                } else {
                    " Its records were acknowledged without a sync."
                };
                reports.push(format!("{}-{index}: {}.{cause}", topic.name, lines.join("; ")));
            }
        }
    }
    if affected.is_empty() {
        return None;
    }

    let awaited: Vec<_> = awaited.into_iter().collect();
    let option = |topic: &str| format!("--topic {}", shell_word(topic).unwrap_or_else(|| "TOPIC".to_owned()));
    let options: Vec<_> = topics.iter().take(SUBJECTS_MAX).map(|topic| option(topic)).collect();
    let options = options.join(" ");
    Some(Finding {
        kind: "election_waiting".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} may not lead {} yet, because another replica may have more acknowledged records.",
            affected.total()
        ),
        evidence: [affected.evidence(), format!("The elections wait for these brokers: {}.", ids(&awaited))]
            .into_iter()
            .chain(reports)
            .collect(),
        remedy: format!(
            "Start those brokers, or repair their disks. If they are lost for good, elect another replica with \
             `ottla cluster elect-leaders --unclean {options}`. With `--dry-run` it shows the winner, and \
             what can be lost."
        ),
        record: None,
        related: awaited.iter().map(|id| Subject::Broker(id.0)).collect(),
        effects: Vec::new(),
    })
}

/// Returns `true` if the broker `node` has reported its log, and it is a candidate or none is online.
fn has_reported(
    node: BrokerId,
    partition: &PartitionRegistration,
    is_online: impl Fn(BrokerId) -> bool,
) -> bool {
    let candidates = &partition.candidates;
    let may_win =
        candidates.get(node).is_some() || !candidates.members.iter().any(|member| is_online(member.id));
    partition.compares_logs() && candidates.report_of(node).is_some() && may_win
}

/// Returns the members of the ELR, the candidates without a report, and the absent replicas that have refuted
/// a candidate.
fn awaited_replicas(
    partition: &PartitionRegistration,
    is_online: impl Fn(BrokerId) -> bool,
) -> impl Iterator<Item = BrokerId> {
    let silent = partition.candidates.members.iter().filter(|candidate| candidate.report.is_none());
    let absent = partition.candidates.refuters().filter(move |it| it.report.is_none() || !is_online(it.id));
    partition.elr.iter().copied().chain(silent.chain(absent).map(|replica| replica.id))
}
