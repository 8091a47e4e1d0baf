//! The diagnosis rules for errors that leave no state behind. They read the recent log lines of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use ottla_client::Address;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::types::BrokerId;
use tracing::Level;

use crate::format::{duration, plural};
use crate::log_line::Line;
use crate::recent_lines;
use crate::report::{Finding, Severity, Subject};
use crate::viewer::Viewer;

/// Time for which a corrupt read is reported, in seconds. Retention may delete the segment meanwhile.
const CORRUPTION_AGE_MAX: f64 = 24.0 * 3_600.0;
/// Time for which a request to or from another cluster is reported, in seconds. Nodes repeat such requests.
const MISMATCH_AGE_MAX: f64 = 60.0;
/// Maximum number of sentences of evidence.
const EVIDENCE_MAX: usize = 10;

pub(crate) fn findings(node: BrokerId, viewer: &Viewer<'_>) -> Vec<Finding> {
    let mut errors = recent_lines::lines();
    errors.retain(|line| line.level == Level::ERROR);
    let rules = [corrupt_log, corrupt_remote_log, cluster_id_mismatch];
    rules.iter().filter_map(|rule| rule(node, viewer, &errors)).collect()
}

fn corrupt_log(node: BrokerId, viewer: &Viewer<'_>, errors: &[Arc<Line>]) -> Option<Finding> {
    let partitions = failed_reads(viewer, errors, |line| line.message == "read failed" && is_corrupt(line));
    (!partitions.is_empty()).then(|| Finding {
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
    })
}

fn corrupt_remote_log(node: BrokerId, viewer: &Viewer<'_>, errors: &[Arc<Line>]) -> Option<Finding> {
    let partitions = failed_reads(viewer, errors, |line| {
        (line.message == "remote read failed" && is_corrupt(line))
            || line.message == "no remote segment has the offset"
            || line.message.starts_with("remote segment is missing")
    });
    (!partitions.is_empty()).then(|| Finding {
        kind: "corrupt_remote_log".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "Broker {node} has found remote records of {} missing or corrupt.",
            plural(partitions.len(), "partition")
        ),
        evidence: partitions.into_values().take(EVIDENCE_MAX).collect(),
        remedy: "Check that all brokers have the same `ottla.remote.storage.url`, and that a directory is \
                 shared and mounted; if not, merge the objects into one store. Otherwise restore the object \
                 from the bucket's versions, and check that no lifecycle rule expires objects and that \
                 `__remote_log_metadata` has unlimited retention. If the records are lost, move the \
                 consumers past them with `ottla group reset` or `ottla topic delete-records`."
            .to_owned(),
    })
}

/// Returns a sentence about the latest of the selected reads of each visible partition, by its name.
fn failed_reads<'a>(
    viewer: &Viewer<'_>,
    errors: &'a [Arc<Line>],
    is_selected: fn(&Line) -> bool,
) -> BTreeMap<&'a str, String> {
    let mut partitions = BTreeMap::new();
    for line in errors.iter().filter(|line| is_selected(line) && age(line) < CORRUPTION_AGE_MAX) {
        let Some(partition) = field(line, "partition") else { continue };
        let topic = partition.rsplit_once('-').map_or(partition, |(topic, _)| topic);
        if viewer.image.topics.by_name(topic).is_some() && viewer.sees_topic(topic) {
            // The error names a file or an object, which a restricted viewer must not see.
            let error = field(line, "error").unwrap_or(&line.message);
            let details = if viewer.sees_all() { format!(": {error}") } else { String::new() };
            let offset = field(line, "offset").map(|it| format!(" at offset {it}")).unwrap_or_default();
            let ago = duration(age(line));
            partitions
                .entry(partition)
                .or_insert(format!("A read of {partition}{offset} failed {ago} ago{details}."));
        }
    }
    partitions
}

fn is_corrupt(line: &Line) -> bool {
    field(line, "is_corrupt") == Some("true")
}

fn cluster_id_mismatch(node: BrokerId, viewer: &Viewer<'_>, errors: &[Arc<Line>]) -> Option<Finding> {
    viewer.check_cluster(AclOperation::Describe).ok()?;
    let has_joined = |seed: &str| {
        let mut endpoints = viewer.image.cluster.brokers.values().flat_map(|broker| &broker.endpoints);
        endpoints.any(|it| Address::new(&*it.host, it.port).to_string() == seed)
    };
    let describe = |line: &Arc<Line>| {
        let other = field(line, "other_cluster_id")
            .map_or("another cluster".to_owned(), |id| format!("the cluster {id}"));
        match field(line, "seed") {
            // Seeds are probed only at startup, so this error is not repeated.
            Some(seed) => (!has_joined(seed))
                .then(|| format!("When this node started, its seed {seed} belonged to {other}.")),
            None => (age(line) < MISMATCH_AGE_MAX).then(|| {
                let host = field(line, "remote_addr").or_else(|| field(line, "host"));
                let peer = host.map_or("The controller".to_owned(), |host| format!("A node at {host}"));
                format!("{peer} belongs to {other}.")
            }),
        }
    };
    let mismatches = errors.iter().filter(|line| line.message.starts_with("cluster id mismatch"));
    let evidence: BTreeSet<_> = mismatches.filter_map(describe).collect();
    (!evidence.is_empty()).then(|| Finding {
        kind: "cluster_id_mismatch".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Broker(node.0),
        summary: format!("Broker {node} has contacted a node of another cluster, with other topics."),
        evidence: evidence.into_iter().take(EVIDENCE_MAX).collect(),
        remedy: "Clusters cannot be merged. Stop the node whose data is not needed, empty its data \
                 directory, and start it with `--join`. If the clusters should be separate, correct their \
                 `--join` lists."
            .to_owned(),
    })
}

fn field<'a>(line: &'a Line, name: &str) -> Option<&'a str> {
    line.fields.iter().find(|(it, _)| *it == name).map(|(_, value)| value.text.as_str())
}

/// Returns the seconds since `line` was logged.
fn age(line: &Line) -> f64 {
    Timestamp::now().duration_since(line.at).as_secs_f64().max(0.0)
}
