//! The diagnosis rules for errors that leave no state behind. They read the events of the recent log lines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use ottla_broker::log_event::{FailedRead, ForeignNode, LogEvent};
use ottla_client::Address;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::topic_name::CLUSTER_METADATA;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{duration, plural};
use ottla_reports::report::{Finding, Severity, Subject};

use crate::log_line::{Line, truncated};
use crate::partitions::replicas::Replicas;
use crate::recent_lines;
use crate::viewer::Viewer;

/// Time for which a corrupt read is reported, in seconds. Retention may delete the segment meanwhile.
const CORRUPTION_AGE_MAX: f64 = 24.0 * 3_600.0;
/// Time for which a request to or from another cluster is reported, in seconds. Nodes repeat such requests.
const MISMATCH_AGE_MAX: f64 = 60.0;
/// Time for which a failed load of a coordinator is reported, in seconds. It is retried at least every 64 s.
const LOAD_FAILURE_AGE_MAX: f64 = 70.0;
/// Maximum number of sentences of evidence.
const EVIDENCE_MAX: usize = 10;

pub(crate) fn findings(node: BrokerId, viewer: &Viewer<'_>, replicas: &Replicas) -> Vec<Finding> {
    let mut lines = recent_lines::lines();

    // No consumer can meet a missing object whose records were deleted since.
    let is_deleted = |read: &FailedRead| {
        let replica =
            viewer.image.topics.by_name(&read.topic).and_then(|topic| replicas.get(topic, read.partition));
        replica.zip(read.offset).is_some_and(|(replica, offset)| offset < replica.log.log_start_offset)
    };
    lines.retain(|line| !matches!(&line.event, Some(LogEvent::CorruptRemoteLog(read)) if is_deleted(read)));

    let rules = [
        corrupt_log,
        repaired_log,
        corrupt_remote_log,
        unreadable_record,
        lost_records,
        stray_replica,
        duplicate_node_id,
        cluster_id_mismatch,
    ];
    rules.iter().filter_map(|rule| rule(node, viewer, &lines)).collect()
}

fn corrupt_log(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    let partitions = failed_reads(viewer, lines, |event| match event {
        LogEvent::CorruptLog(read) => Some(read),
        _ => None,
    });
    if partitions.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "corrupt_log".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} cannot read corrupt records in {}.",
            plural(partitions.len(), "partition")
        ),
        evidence: partitions.into_values().take(EVIDENCE_MAX).collect(),
        remedy:
            "Stop the broker, and run `ottla doctor` on its data directory. If other replicas are in sync, \
                 replacing its disk loses nothing."
                .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn repaired_log(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    let partitions = failed_reads(viewer, lines, |event| match event {
        LogEvent::RepairedLog(read) => Some(read),
        _ => None,
    });
    if partitions.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "repaired_log".to_owned(),
        severity: Severity::Notice,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} has repaired corrupt records in {} from intact copies.",
            plural(partitions.len(), "partition")
        ),
        evidence: partitions.into_values().take(EVIDENCE_MAX).collect(),
        remedy: "No record is lost. Check the broker's disk and memory, because the fault may return."
            .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn corrupt_remote_log(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    let partitions = failed_reads(viewer, lines, |event| match event {
        LogEvent::CorruptRemoteLog(read) => Some(read),
        _ => None,
    });
    if partitions.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "corrupt_remote_log".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} has found remote records of {} missing or corrupt.",
            plural(partitions.len(), "partition")
        ),
        evidence: partitions.into_values().take(EVIDENCE_MAX).collect(),
        remedy: "Check that all brokers have the same `ottla.remote.storage.url`, and that a directory is \
                 shared and mounted; if not, merge the objects into one store. If a broker keeps its local \
                 segments, make it the partition's leader: it copies them again. Otherwise restore the object \
                 from the bucket's versions, and check that no lifecycle rule expires objects and that \
                 `__remote_log_metadata` has unlimited retention. If the records are lost, give them \
                 up, with all earlier ones: `ottla topic delete-records TOPIC:N --before-offset OFFSET`, where \
                 OFFSET starts the next intact segment."
            .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn unreadable_record(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    viewer.check_cluster(AclOperation::Describe).ok()?;

    let cluster_configs = viewer.image.configs.get_or_empty(&ConfigResource::cluster_default());
    let skipped = cluster_configs.get("ottla.coordinator.skip.unreadable").map_or("", |value| value);
    let skipped: Vec<_> = skipped.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();

    // The lines are newest first, so each partition gets its latest cause.
    let mut partitions = BTreeMap::new();
    for line in lines.iter().filter(|line| age(line) < LOAD_FAILURE_AGE_MAX) {
        if let Some(LogEvent::UnreadableRecord(FailedRead { topic, partition, cause, .. })) = &line.event {
            partitions.entry(format!("{topic}-{partition}")).or_insert(cause);
        }
    }
    partitions.retain(|name, _| !skipped.contains(&name.as_str()));

    if partitions.is_empty() {
        return None;
    }

    // The command replaces the whole list, so it repeats the partitions that are already skipped.
    let all =
        skipped.iter().copied().chain(partitions.keys().map(String::as_str)).collect::<Vec<_>>().join(",");
    Some(Finding {
        kind: "unreadable_record".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} cannot load {}, whose groups or transactions are unavailable.",
            plural(partitions.len(), "coordinator")
        ),
        evidence: partitions
            .iter()
            .take(EVIDENCE_MAX)
            .map(|(name, cause)| format!("{name}: {cause}."))
            .collect(),
        remedy: format!(
            "Find out what has written the record, and stop it. Then skip the records that cannot be decoded: \
             `ottla broker alter --all --set ottla.coordinator.skip.unreadable={all}`."
        ),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn lost_records(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    // A partition may lose records several times. Its losses are listed newest first, as the lines are.
    let mut partitions = BTreeMap::<_, Vec<String>>::new();
    for line in lines.iter().filter(|line| age(line) < CORRUPTION_AGE_MAX) {
        if let Some(LogEvent::LostRecords(FailedRead { topic, partition, offset, cause })) = &line.event
            && viewer.image.topics.by_name(topic).is_some()
            && viewer.sees_topic(topic)
        {
            let offset = offset.unwrap_or_default();
            let loss = format!("{topic}-{partition}, at offset {offset}: {cause}.");
            let losses = partitions.entry((topic, partition)).or_default();
            if !losses.contains(&loss) {
                losses.push(loss);
            }
        }
    }
    if partitions.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "lost_records".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} lacks records of {}, which no other replica has.",
            plural(partitions.len(), "partition")
        ),
        evidence: partitions.into_values().flatten().take(EVIDENCE_MAX).collect(),
        remedy: "If the files still exist, `ottla log dump` prints their records. Check the offsets of the \
                 partitions' consumers, and correct them with `ottla group reset`."
            .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn stray_replica(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    // The paths name topics.
    if !viewer.sees_all() {
        return None;
    }

    let recent = lines.iter().filter(|line| age(line) < CORRUPTION_AGE_MAX);
    let mut discarded = BTreeSet::new();
    let mut divergent = BTreeSet::new();
    let mut unused = BTreeSet::new();
    for event in recent.filter_map(|line| line.event.as_ref()) {
        match event {
            LogEvent::DiscardedRecords { path, offsets } => discarded.insert(format!(
                "Offsets {} to {} of {}, which the leader lacked, did not fit in a copy and are gone.",
                offsets.start,
                offsets.end.plus(-1),
                path.display()
            )),
            LogEvent::StrayReplica { path, is_divergent: true } => divergent.insert(format!(
                "{} has records that the leader lacked, and that may have been acknowledged.",
                path.display()
            )),
            LogEvent::StrayReplica { path, is_divergent: false } => {
                unused.insert(format!("{} belongs to no replica of this broker.", path.display()))
            }
            _ => continue,
        };
    }

    let summary = match divergent.len() + unused.len() {
        0 if discarded.is_empty() => return None,
        0 => format!("Broker {node} had no space to keep records that their leader lacked."),
        count => format!(
            "Broker {node} keeps records that no partition serves, in {}.",
            plural(count, "stray replica")
        ),
    };
    // A topic that is deleted or reassigned while its broker is down leaves unused directories too.
    let is_harmless = discarded.is_empty() && divergent.is_empty();

    Some(Finding {
        kind: "stray_replica".to_owned(),
        severity: if is_harmless { Severity::Notice } else { Severity::Warning },
        subject: Subject::Broker(node.0),
        summary,
        evidence: discarded.into_iter().chain(divergent).chain(unused).take(EVIDENCE_MAX).collect(),
        remedy:
            "`ottla log dump --records` prints the records of a stray directory; other brokers may have one \
                 too. If they are not needed, stop the broker and run `ottla doctor --remove-strays DIR` \
                 with its data directories."
                .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

fn duplicate_node_id(_: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    viewer.check_cluster(AclOperation::Describe).ok()?;

    let recent = lines.iter().filter(|line| age(line) < MISMATCH_AGE_MAX);
    let duplicates = recent.filter_map(|line| match &line.event {
        Some(LogEvent::DuplicateNode { id, address }) => {
            Some(format!("Node {id} is running, and a process at {address} tries to register with its id."))
        }
        _ => None,
    });
    let evidence = duplicates.collect_set();
    if evidence.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "duplicate_node_id".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Cluster,
        summary: "Two running nodes have the same id.".to_owned(),
        evidence: evidence.into_iter().take(EVIDENCE_MAX).collect(),
        remedy:
            "Stop the second process: it takes the id over as soon as the first one restarts. To add it as a \
                 node, empty its data directory, and give it another `node.id` or start it with `--join`."
                .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

/// Returns a sentence about the latest of the selected reads of each visible partition.
fn failed_reads<'a>(
    viewer: &Viewer<'_>,
    lines: &'a [Arc<Line>],
    select: fn(&LogEvent) -> Option<&FailedRead>,
) -> BTreeMap<(&'a str, i32), String> {
    let mut partitions = BTreeMap::new();
    for line in lines.iter().filter(|line| age(line) < CORRUPTION_AGE_MAX) {
        let Some(FailedRead { topic, partition, offset, cause }) = line.event.as_ref().and_then(select)
        else {
            continue;
        };

        let is_visible = if topic == CLUSTER_METADATA {
            viewer.sees_all()
        } else {
            viewer.image.topics.by_name(topic).is_some() && viewer.sees_topic(topic)
        };

        if is_visible {
            // The cause names a file or an object, which a restricted viewer must not see.
            let details =
                if viewer.sees_all() { truncated(format_args!(": {cause}")) } else { String::new() };
            let offset = offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
            let ago = duration(age(line));
            partitions
                .entry((topic.as_str(), *partition))
                .or_insert(format!("A read of {topic}-{partition}{offset} failed {ago} ago{details}."));
        }
    }
    partitions
}

fn cluster_id_mismatch(node: BrokerId, viewer: &Viewer<'_>, lines: &[Arc<Line>]) -> Option<Finding> {
    viewer.check_cluster(AclOperation::Describe).ok()?;

    let has_joined = |seed: &str| {
        let mut endpoints = viewer.image.cluster.brokers.values().flat_map(|broker| &broker.endpoints);
        endpoints.any(|endpoint| Address::new(&*endpoint.host, endpoint.port).to_string() == seed)
    };

    let describe = |line: &Arc<Line>| {
        let Some(LogEvent::ClusterIdMismatch { node, cluster_id }) = &line.event else { return None };
        let other =
            cluster_id.as_ref().map_or("another cluster".to_owned(), |id| format!("the cluster {id}"));
        match node {
            // Seeds are probed only at startup, so this error is not repeated.
            ForeignNode::Seed(seed) if has_joined(seed) => None,
            ForeignNode::Seed(seed) => {
                Some(truncated(format_args!("When this node started, its seed {seed} belonged to {other}.")))
            }
            _ if age(line) >= MISMATCH_AGE_MAX => None,
            ForeignNode::Host(host) => Some(format!("A node at {host} belongs to {other}.")),
            ForeignNode::Controller => Some(format!("The controller belongs to {other}.")),
        }
    };

    let evidence = lines.iter().filter_map(describe).collect_set();
    if evidence.is_empty() {
        return None;
    }

    Some(Finding {
        kind: "cluster_id_mismatch".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(node.0),
        summary: format!("Broker {node} has contacted a node of another cluster, with other topics."),
        evidence: evidence.into_iter().take(EVIDENCE_MAX).collect(),
        remedy: "Clusters cannot be merged. Stop the node whose data is not needed, empty its data \
                 directory, and start it with `--join`. If the clusters should be separate, correct their \
                 `--join` lists."
            .to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}

/// Returns the seconds since `line` was logged.
fn age(line: &Line) -> f64 {
    Timestamp::now().duration_since(line.at).as_secs_f64().max(0.0)
}

#[cfg(test)]
mod tests {
    use ottla_metadata::config::AuthorizerConfig;
    use ottla_protocol::types::Offset;

    use super::*;

    /// Returns a line about `orders-0`.
    fn line(event: fn(FailedRead) -> LogEvent, offset: i64, cause: &str) -> Arc<Line> {
        let offset = Some(Offset(offset));
        let read = FailedRead { topic: "orders".to_owned(), partition: 0, offset, cause: cause.to_owned() };
        Arc::new(Line {
            at: Timestamp::now(),
            level: tracing::Level::ERROR,
            target: "ottla",
            message: String::new(),
            fields: Vec::new(),
            event: Some(event(read)),
        })
    }

    #[test]
    fn each_loss_of_partition_is_listed() {
        let config = AuthorizerConfig::default();
        let viewer = Viewer::alice(&config, &["orders"], Vec::new());
        let lines = [line(LogEvent::LostRecords, 900, "new"), line(LogEvent::LostRecords, 100, "old")];

        let finding = lost_records(BrokerId(1), &viewer, &lines).unwrap();
        assert_eq!(finding.summary, "Broker 1 lacks records of 1 partition, which no other replica has.");
        assert_eq!(finding.evidence, ["orders-0, at offset 900: new.", "orders-0, at offset 100: old."]);
    }

    #[test]
    fn unreadable_record_has_latest_cause() {
        let config = AuthorizerConfig::default();
        let viewer = Viewer::alice(&config, &["orders"], Vec::new());
        let lines = [line(LogEvent::UnreadableRecord, 9, "new"), line(LogEvent::UnreadableRecord, 1, "old")];

        let finding = unreadable_record(BrokerId(1), &viewer, &lines).unwrap();
        assert_eq!(finding.evidence, ["orders-0: new."]);
    }
}
