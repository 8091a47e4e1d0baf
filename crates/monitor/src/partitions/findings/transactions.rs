//! The rule for transactions that hold back `read_committed` consumers.

use std::time::Duration;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Monotonic;
use ottla_reports::format::{duration, plural};
use ottla_reports::report::{Finding, Severity, Subject};

use super::SUBJECTS_MAX;
use crate::partitions::replicas::{Replicas, TrackedTransaction};

/// Time without a record after which an open transaction is reported, and its maximum in samples.
const IDLE_TIME: Duration = Duration::from_secs(45);
const IDLE_SAMPLES: u32 = 24;
/// Maximum number of transactions in the evidence of one topic.
const EVIDENCE_MAX: usize = 5;

/// Returns a finding for each of the topics with the oldest hung transactions in the partitions that this
/// broker leads. A transaction is critical after `aborted_after`, by when its coordinator should have
/// aborted it.
pub(super) fn hung(
    image: &MetadataImage,
    replicas: &Replicas,
    aborted_after: Duration,
    interval: Duration,
    now: Monotonic,
    is_readable: &dyn Fn(&str) -> bool,
) -> Vec<Finding> {
    let idle_time = IDLE_TIME.min(interval * IDLE_SAMPLES);
    let is_overdue = |transaction: &TrackedTransaction| now.since(transaction.first_seen) > aborted_after;
    let mut hung: Vec<_> = replicas
        .transactions()
        .filter(|transaction| interval * transaction.idle_samples >= idle_time || is_overdue(transaction))
        .collect();
    hung.sort_unstable_by_key(|transaction| (transaction.first_seen, transaction.partition));

    let mut findings: Vec<Finding> = Vec::new();
    for transaction in hung {
        let Some(topic) = image.topics.by_id(transaction.partition.topic_id) else { continue };
        let replica = replicas.get(topic, transaction.partition.partition);
        let Some(replica) = replica.filter(|replica| replica.log.is_leader && is_readable(&topic.name))
        else {
            continue;
        };

        let name = &topic.name;
        let index = transaction.partition.partition;
        let state = transaction.state;
        let producer = state.producer_id.0;
        let offset = state.first_offset.0;
        let age = duration(now.since(transaction.first_seen).as_secs_f64());
        let evidence = format!(
            "Producer {producer} has had a transaction open in {name}-{index} for at least {age}. It starts \
             at offset {offset}, and holds back {}.",
            plural(replica.log.high_watermark.0.saturating_sub(offset).max(0), "record"),
        );

        // A topic has one finding, which is about its oldest transaction. Younger ones only add evidence.
        let subject = Subject::Topic(name.to_string());
        if let Some(same) = findings.iter_mut().find(|finding| finding.subject == subject) {
            same.evidence.push(evidence);
            same.evidence.truncate(EVIDENCE_MAX);
        } else if findings.len() < SUBJECTS_MAX {
            findings.push(Finding {
                kind: "hung_transaction".to_owned(),
                severity: if is_overdue(transaction) { Severity::Critical } else { Severity::Warning },
                subject,
                summary: format!("A transaction has blocked read_committed consumers of {name} for {age}."),
                evidence: vec![evidence],
                remedy: format!(
                    "`ottla txn list --producer-id {producer}` shows the producer's transactional id. If \
                     that transaction is ongoing, restart the application, or run `ottla txn terminate ID` \
                     with that id. Otherwise run \
                     `ottla txn abort {name} --partition {index} --start-offset {offset}`."
                ),
                record: None,
                related: Vec::new(),
                effects: Vec::new(),
            });
        }
    }
    findings
}
