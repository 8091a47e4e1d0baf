//! The rules for groups whose unread records retention will delete, or has deleted.

use ottla_reports::format;
use ottla_reports::report::{Finding, Severity};

use super::super::history::BLOCK_SAMPLES;
use super::super::partition::Partition;
use super::{GroupView, duration_ms, list, topic_word};

/// Share of `retention.ms` or `retention.bytes` from which unread records are at risk.
const RISK_SHARE: f64 = 0.8;
/// Number of samples for which a loss is reported after the group has moved past it.
const LOSS_SAMPLES: u32 = 60;
/// Maximum number of partitions in a command.
const INDEXES_MAX: usize = 100;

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
    let remedy = format!(
        "Raise the retention now: `ottla topic alter {}{}`. Then start or speed up the consumers, and restore \
         the setting once they have caught up.",
        topic_word(at_risk.first()?),
        longer_retention(&of_first_topic(&at_risk), now),
    );
    let problem = "is about to lose unread records to retention";
    Some(view.finding("retention_risk", severity(&at_risk, Severity::Warning), problem, evidence, remedy))
}

/// Finds offsets that are below the log start offset, or were until recently.
pub(super) fn lost(view: &GroupView<'_>) -> Option<Finding> {
    let lost = view.select(|partition| {
        partition.progress.last_loss.is_some_and(|(_, samples)| samples < LOSS_SAMPLES)
    })?;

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

    let indexes: Vec<_> =
        of_first_topic(&lost).iter().take(INDEXES_MAX).map(|partition| partition.index.to_string()).collect();
    let options = format!("--topic {}:{} --to-earliest", topic_word(lost.first()?), indexes.join(","));
    let remedy = format!(
        "The consumers continue where `auto.offset.reset` puts them, and `latest` skips the remaining records \
         too. Only in that case, stop the consumers and run `{}` to read them. Also raise the topic's \
         retention.{}",
        view.reset_command(&options),
        view.deletion_advice(),
    );
    let problem = "has lost records that were deleted before it read them";
    Some(view.finding("records_lost", severity(&lost, Severity::Notice), problem, evidence, remedy))
}

fn of_first_topic<'a>(partitions: &[&'a Partition]) -> Vec<&'a Partition> {
    let first = partitions.first().map(|partition| partition.topic.id);
    partitions.iter().copied().filter(|partition| Some(partition.topic.id) == first).collect()
}

/// Returns the options of `ottla topic alter` that raise each limit which `partitions` are close to. The new
/// limit is twice the old one, or twice the log's current age or size if that is more.
fn longer_retention(partitions: &[&Partition], now: i64) -> String {
    let time = partitions
        .iter()
        .filter_map(|partition| risk_by_time(partition, now))
        .map(|(age, limit)| age.max(limit));
    let size = partitions.iter().filter(|partition| risk_by_size(partition).is_some());
    let size = size
        .filter_map(|partition| partition.range.as_ref()?.size_and_retention_bytes)
        .map(|(size, limit)| size.max(limit));

    let time = time.max().map(|limit| format!(" --set retention.ms={}", limit.saturating_mul(2)));
    let size = size.max().map(|limit| format!(" --set retention.bytes={}", limit.saturating_mul(2)));
    time.into_iter().chain(size).collect()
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
    if let Some((age_ms, retention_ms)) = risk_by_time(partition, now) {
        let age = duration_ms(age_ms);
        let retention = duration_ms(retention_ms);
        return Some(format!("has an unread record that is {age} old, and `retention.ms` is {retention}"));
    }
    let (unread_size, retention_bytes) = risk_by_size(partition)?;
    let unread = format::bytes(unread_size);
    let retention = format::bytes(retention_bytes);
    Some(format!("has about {unread} unread, and `retention.bytes` is {retention}"))
}

/// Returns the age of the first unread record and `retention.ms`, if they are close.
fn risk_by_time(partition: &Partition, now: i64) -> Option<(i64, i64)> {
    let times = partition.age_ms(now).zip(partition.range.as_ref()?.retention_ms);
    times.filter(|(age_ms, retention_ms)| *age_ms as f64 >= *retention_ms as f64 * RISK_SHARE)
}

/// Returns the size of the unread records and `retention.bytes`, if they are close.
fn risk_by_size(partition: &Partition) -> Option<(u64, u64)> {
    let range = partition.range.as_deref()?;
    let (size, retention_bytes) = range.size_and_retention_bytes?;
    // The estimate assumes that the records of the log have the same size.
    let unread_size =
        size as f64 * partition.lag()? as f64 / range.end.saturating_sub(range.start).max(1) as f64;
    (unread_size >= retention_bytes as f64 * RISK_SHARE).then_some((unread_size as u64, retention_bytes))
}
