//! The rules for groups whose unread records retention will delete, or has deleted.

use super::super::history::BLOCK_SAMPLES;
use super::super::partition::Partition;
use super::{GroupView, duration_ms, list};
use crate::format;
use crate::report::{Finding, Severity};

/// Share of `retention.ms` or `retention.bytes` from which unread records are at risk.
const RISK_SHARE: f64 = 0.8;
/// Number of samples for which a loss is reported after the group has moved past it.
const LOSS_SAMPLES: u32 = 60;

/// Finds unread records that are close to the end of their retention. A group that reads old records and
/// catches up, or that reaches each record within a block of samples, is not at risk.
pub(super) fn at_risk(view: &GroupView<'_>) -> Option<Finding> {
    let now = view.group.at;
    let at_risk = view.select(|partition| {
        partition.progress.delay_samples() >= BLOCK_SAMPLES
            && !partition.is_catching_up(BLOCK_SAMPLES)
            && partition.lost_count() == 0
            && partition.has_unread_record()
            && risk(partition, now).is_some()
    })?;
    let evidence = list(&at_risk, |partition| risk(partition, now).unwrap_or_default());
    let remedy = "Raise the topic's `retention.ms` or `retention.bytes` now, with `ottla topic alter`. Then \
                  start or speed up the consumers, and restore the setting once they have caught up.";
    let problem = "is about to lose unread records to retention";
    Some(view.finding(
        "retention_risk",
        severity(&at_risk, Severity::Warning),
        problem,
        evidence,
        remedy.to_owned(),
    ))
}

/// Finds offsets that are below the log start offset, or were until recently.
pub(super) fn lost(view: &GroupView<'_>) -> Option<Finding> {
    let lost = view.select(|it| it.progress.last_loss.is_some_and(|(_, samples)| samples < LOSS_SAMPLES))?;
    let evidence = list(&lost, |partition| {
        let (count, samples) = partition.progress.last_loss.unwrap_or_default();
        let records = format::plural(count, "record");
        match (partition.position.offset(), &partition.range) {
            (Some(offset), Some(range)) if samples == 0 => format!(
                "starts at offset {}, but the group is at offset {offset}: up to {records} deleted unread",
                range.start
            ),
            _ => format!("had up to {records} deleted unread, and the group has since moved past them"),
        }
    });
    let remedy = "The consumers continue where `auto.offset.reset` puts them, and `latest` skips the \
                  remaining records too. Choose the position with `ottla group reset`, and raise the topic's \
                  retention. If the group is no longer needed, remove it with `ottla group delete`.";
    let problem = "has lost records that were deleted before it read them";
    Some(view.finding(
        "records_lost",
        severity(&lost, Severity::Notice),
        problem,
        evidence,
        remedy.to_owned(),
    ))
}

/// Returns `Critical` if a member reads one of the partitions. Otherwise the group may be abandoned.
fn severity(partitions: &[&Partition], without_members: Severity) -> Severity {
    if partitions.iter().any(|partition| partition.owner.is_some()) {
        Severity::Critical
    } else {
        without_members
    }
}

/// Describes the limit that the unread records are close to, if there is one.
fn risk(partition: &Partition, now: i64) -> Option<String> {
    let range = partition.range.as_deref()?;
    if let Some((age_ms, retention_ms)) = partition.age_ms(now).zip(range.retention_ms)
        && age_ms as f64 >= retention_ms as f64 * RISK_SHARE
    {
        let (age, retention) = (duration_ms(age_ms), duration_ms(retention_ms));
        return Some(format!("has an unread record that is {age} old, and `retention.ms` is {retention}"));
    }
    let (size, retention_bytes) = range.size_and_retention_bytes?;
    // The estimate assumes that the records of the log have the same size.
    let unread_size =
        size as f64 * partition.lag()? as f64 / range.end.saturating_sub(range.start).max(1) as f64;
    (unread_size >= retention_bytes as f64 * RISK_SHARE).then(|| {
        let (unread, retention) = (format::bytes(unread_size as u64), format::bytes(retention_bytes));
        format!("has about {unread} unread, and `retention.bytes` is {retention}")
    })
}
