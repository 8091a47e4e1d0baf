//! The queries, the metrics and the finding of the trash (docs/design/storage.md#trash).

use std::cmp::Reverse;

use ottla_broker::log_event::LogEvent;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::TrashConfig;
use ottla_metadata::trash::{RETENTION_MS, TrashEntry, why_unavailable};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{
    Finding, LogMark, PartitionLoss, RestoreLosses, RestoreLossesQuery, Severity, Subject, TrashQuery,
    TrashReport, TrashedTopic,
};

use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;
use crate::{Monitor, Sources, recent_lines};

pub(crate) fn report(sources: &Sources, viewer: &Viewer<'_>, query: &TrashQuery) -> TrashReport {
    let names = query.topics.iter().map(String::as_str).collect_set();
    let is_selected = |name: &str| (names.is_empty() || names.contains(name)) && viewer.sees_topic(name);

    let mut entries: Vec<_> =
        viewer.image.trash.entries().filter(|entry| is_selected(&entry.topic.name)).collect();
    entries.sort_by_key(|entry| Reverse(entry.offset));

    TrashReport {
        entries: entries.into_iter().map(|entry| describe(entry, viewer)).collect(),
        retention_ms: retention_ms(sources, viewer),
        why_unavailable: why_unavailable(&viewer.image),
    }
}

/// Errors: `TOPIC_AUTHORIZATION_FAILED` if the viewer may not describe the topic.
pub(crate) fn restore_losses(
    monitor: &Monitor,
    viewer: &Viewer<'_>,
    query: &RestoreLossesQuery,
) -> Result<RestoreLosses, ErrorCode> {
    if !viewer.sees_topic(&query.topic) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }

    // The log lines have their times from the same clock.
    let at = jiff::Timestamp::now().as_millisecond();
    let mark = LogMark { started_at: monitor.traffic.started_at.0, at };
    let since = query.since.filter(|since| since.started_at == mark.started_at && since.at <= mark.at);

    Ok(RestoreLosses {
        mark,
        topic_id: viewer.image.topics.by_name(&query.topic).map(|topic| topic.id.to_string()),
        losses: since.and_then(|since| losses_since(&query.topic, since.at)),
    })
}

pub(crate) fn write_metrics(sources: &Sources, out: &mut Writer) {
    let image = sources.image();
    let partition_count: usize = image.trash.entries().map(|entry| entry.topic.partitions.len()).sum();
    out.add(Metric::TrashTopics, &[], image.trash.entries().count());
    out.add(Metric::TrashPartitions, &[], partition_count);
}

pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    if retention_ms(sources, viewer) == 0 || viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }
    let Some(reason) = why_unavailable(&viewer.image) else { return Vec::new() };

    vec![Finding::new(
        "trash_unavailable",
        Severity::Notice,
        Subject::Cluster,
        "A topic that is deleted now cannot be restored.",
        vec![format!("{RETENTION_MS} is above 0, but {reason}.")],
        "The trash works again once the migration is complete; `ottla migrate status` shows what remains.",
    )]
}

fn retention_ms(sources: &Sources, viewer: &Viewer<'_>) -> i64 {
    TrashConfig::resolve(&sources.config_resolver.layers(&viewer.image)).retention_ms
}

fn describe(entry: &TrashEntry, viewer: &Viewer<'_>) -> TrashedTopic {
    TrashedTopic {
        topic: entry.topic.name.to_string(),
        topic_id: entry.topic.id.to_string(),
        partitions: entry.topic.partitions.len(),
        deleted_by: entry.principal.clone(),
        deleted_at: entry.deleted_at.0,
        expires_at: entry.expires_at.0,
        is_name_taken: viewer.image.topics.by_name(&entry.topic.name).is_some(),
    }
}

/// Returns the losses in `topic` that this node has logged from the time `since` on, oldest first. Returns
/// `None` if some may have been evicted.
fn losses_since(topic: &str, since: i64) -> Option<Vec<PartitionLoss>> {
    let mut losses = Vec::new();
    for line in recent_lines::warnings_since(since)?.iter().rev() {
        if let Some(LogEvent::LostRecords(read)) = &line.event
            && read.topic == topic
        {
            let offset = read.offset.map(|offset| offset.0);
            losses.push(PartitionLoss { partition: read.partition, offset, cause: read.cause.clone() });
        }
    }
    Some(losses)
}
