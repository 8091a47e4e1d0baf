//! The metrics and the findings of the schema registry, which reports to the monitor of its node.

use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::protection::is_protected;
use ottla_metadata::image::ConfigResource;
use ottla_metadata::topic_name::SCHEMAS;
use ottla_reports::format::{bytes, counted};
use ottla_reports::report::{Finding, Severity, Subject, TakenPort, WorkersReport};

use crate::Monitor;
use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;

pub(crate) fn write_metrics(monitor: &Monitor, out: &mut Writer) {
    let report = monitor.sources.host.registry_report();
    out.add(Metric::RegistryVersions, &[], report.version_count);
    out.add(Metric::RegistryMemoryBytes, &[], report.memory_bytes);
    out.add(Metric::RestProducedRecords, &[], report.produced_count);
    for ((listener, class), count) in &report.responses {
        out.add(Metric::ApiResponses, &[listener, &format_args!("{class}xx")], count);
    }

    let workers = &report.workers;
    out.add(Metric::SchemaWorkers, &[], workers.running_count);
    out.add(Metric::SchemaWorkerWaiting, &[], workers.waiting_count);
    out.add(Metric::SchemaWorkerBusy, &[], workers.busy_time.as_secs_f64());
    out.add(Metric::SchemaWorkerUnavailable, &[], workers.unavailable_count);
    out.add(Metric::SchemaWorkerRefused, &[], workers.refused_count);
    for (cause, count) in &workers.failure_counts {
        out.add(Metric::SchemaWorkerFailures, &[cause], count);
    }
}

/// Returns `true` if the topic has the wrong policy or partitions. The registry checks that only at a write,
/// so its report outlasts a correction.
fn is_topic_invalid(monitor: &Monitor, viewer: &Viewer<'_>) -> bool {
    let policy =
        EffectiveTopicConfig::of_topic(SCHEMAS, &viewer.image, &monitor.sources.config).topic.cleanup_policy;
    let topic = viewer.image.topics.by_name(SCHEMAS);
    topic.is_some_and(|topic| policy.delete || !policy.compact || topic.partitions.len() != 1)
}

pub(crate) fn findings(monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
    let report = monitor.sources.host.registry_report();
    let mut findings = Vec::new();
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return findings;
    }

    let node = monitor.sources.config.node.id;
    let mut add = |kind, severity, summary: &str, evidence, remedy: &str| {
        findings.push(Finding::new(kind, severity, Subject::Broker(node.0), summary, evidence, remedy));
    };

    if let Some(error) = report.read_error {
        add(
            "registry_unavailable",
            Severity::Critical,
            "The schema registry cannot read its topic, so new schemas fail.",
            vec![format!("The last error: {error}.")],
            "Check `ottla topic describe _schemas`. The user of the inter-broker listener needs READ, WRITE and \
             CREATE on that topic, and DESCRIBE on the group schema-registry.",
        );
    }

    if report.lost_count > 0 {
        add(
            "registry_lost_schemas",
            Severity::Critical,
            "The topic of the schema registry has lost schemas, so their records cannot be decoded.",
            vec![format!(
                "{SCHEMAS} lacks {} that this node had read.",
                counted(report.lost_count as u64, "version")
            )],
            "It was deleted, restored from a backup, or had an unclean election. Register the schemas again under \
             their old ids, in the mode IMPORT.",
        );
    }

    if let Some(problem) = report.topic_problem
        && is_topic_invalid(monitor, viewer)
    {
        add(
            "registry_topic_invalid",
            Severity::Warning,
            "The schema registry accepts no changes.",
            Vec::new(),
            &problem,
        );
    }

    if !report.skipped.is_empty() {
        add(
            "registry_skipped_records",
            Severity::Warning,
            "The schema registry has skipped records of its topic.",
            report.skipped,
            "Another program has written them. See them with `ottla consume _schemas --print offset,key`, and allow \
             only the registries to write to that topic.",
        );
    }

    if report.memory_bytes > report.memory_bytes_max / 10 * 9 {
        add(
            "registry_full",
            Severity::Warning,
            "The schema registry is almost full.",
            vec![format!(
                "Its schemas use {} of {}.",
                bytes(report.memory_bytes as u64),
                bytes(report.memory_bytes_max as u64)
            )],
            "Run `ottla schema delete SUBJECT --permanent`, or raise ottla.registry.memory.max.bytes.",
        );
    }

    // It is only a notice, because all nodes but one have it if they share a machine and its defaults.
    if let Some(TakenPort { address, actual_url }) = report.taken_port {
        add(
            "registry_port_taken",
            Severity::Notice,
            &format!("Clients that use {address} do not reach the schema registry of broker {node}."),
            vec![
                "Another process had that port at the broker's start. If it is the registry of another \
                 cluster, its ids stand for other schemas."
                    .to_owned(),
                format!("Until the next start, this broker's registry is at {actual_url}."),
            ],
            "Stop the other process, or set `ottla.registry.listener` to a free address and give that to the \
             clients. Then restart the broker.",
        );
    }

    findings.extend(unprotected_topic(monitor, viewer));
    findings.extend(worker_findings(&report.workers, node.0));
    findings
}

/// Finds a `_schemas` that the registry has not created, or whose protection was lifted.
fn unprotected_topic(monitor: &Monitor, viewer: &Viewer<'_>) -> Option<Finding> {
    let image = &viewer.image;
    if monitor.sources.config.registry.listener.is_none() || image.topics.by_name(SCHEMAS).is_none() {
        return None;
    }
    if is_protected(&image.configs.get_or_empty(&ConfigResource::topic(SCHEMAS))) {
        return None;
    }

    // The controller would reject the remedy for a mirror's copy, and while a broker runs Apache Kafka. An
    // invalid topic must first be replaced or corrected, which the protection would prevent.
    let is_copy = image.configs.mirror_topics().contains_key(SCHEMAS);
    let has_kafka_broker = image.cluster.brokers.values().any(|broker| !broker.is_ottla());
    if is_copy || has_kafka_broker || is_topic_invalid(monitor, viewer) {
        return None;
    }

    Some(Finding::new(
        "registry_topic_unprotected",
        Severity::Notice,
        Subject::Topic(SCHEMAS.to_owned()),
        "The only copy of the schemas is not protected against deletion.",
        vec![format!("After a deletion of {SCHEMAS}, new schemas would get the ids of the old ones.")],
        "Run `ottla topic alter _schemas --set ottla.delete.protection=true --set cleanup.policy=compact --set \
         retention.ms=-1 --set retention.bytes=-1`.",
    ))
}

fn worker_findings(workers: &WorkersReport, node_id: i32) -> Vec<Finding> {
    let mut findings = Vec::new();
    let size = format!(
        "The node may have {} workers with {} each.",
        workers.count_max,
        bytes(workers.memory_bytes_each as u64)
    );

    if let Some(problem) = &workers.problem {
        findings.push(Finding::new(
            "schema_workers_unavailable",
            Severity::Warning,
            Subject::Broker(node_id),
            "Requests that need a schema worker get retriable errors.",
            vec![format!("The last one was from {problem}."), size.clone()],
            "If the workers are busy, set a produce quota for that user, or let its topics validate only ids. If \
             they are killed or cannot start, raise the node's limits on memory and processes.",
        ));
    }

    if workers.refused_count > 0
        && let Some(refusal) = &workers.last_refusal
    {
        findings.push(Finding::new(
            "schema_input_refused",
            Severity::Notice,
            Subject::Broker(node_id),
            "Schemas or payloads were refused, because they exceed a limit of the schema workers.",
            vec![
                format!("{} in the last ten minutes.", counted(workers.refused_count as u64, "input")),
                format!("The last one was from {refusal}."),
                size,
            ],
            "Ask that user to simplify the schema. If valid input needs more memory, raise \
             ottla.registry.workers.memory.max.bytes and restart the node.",
        ));
    }
    findings
}
