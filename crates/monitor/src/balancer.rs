//! The query, the metrics and the findings of the balancer, which reports to the monitor of its node.

use std::sync::PoisonError;

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::NumberSet;
use ottla_metadata::image::{ConfigResource, MAINTENANCE_BROKERS, MetadataImage};
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::{bytes, duration};
use ottla_reports::report::{BalancerReport, Finding, Severity, Subject};

use crate::Monitor;
use crate::metrics::{Metric, Writer};
use crate::viewer::Viewer;

/// Time without progress from which a move is reported, in seconds.
const STALLED_SECONDS: f64 = 600.0;

impl Monitor {
    /// Replaces the state of this node's balancer; `None` if it does not run.
    pub fn set_balancer(&self, report: Option<BalancerReport>) {
        *self.balancer.lock().unwrap_or_else(PoisonError::into_inner) = report;
    }

    fn latest_balancer(&self) -> Option<BalancerReport> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Errors: the viewer may not describe the cluster.
pub(crate) fn report(monitor: &Monitor, viewer: &Viewer<'_>) -> Result<Option<BalancerReport>, ErrorCode> {
    viewer.check_cluster(AclOperation::Describe)?;
    let mut report = monitor.latest_balancer();
    if let Some(report) = &mut report {
        report.moves.retain(|replica_move| viewer.sees_topic(&replica_move.topic));
    }
    Ok(report)
}

pub(crate) fn write_metrics(monitor: &Monitor, out: &mut Writer) {
    let report = monitor.latest_balancer().unwrap_or_default();
    out.add(Metric::BalancerMoves, &[], report.started_count);
    out.add(Metric::BalancerPendingMoves, &[], report.moving_count + report.queued_count);
    out.add(Metric::BalancerRemainingBytes, &[], report.remaining_bytes);
}

pub(crate) fn findings(monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
    let Ok(report) = report(monitor, viewer) else { return Vec::new() };
    let report = report.unwrap_or_default();

    let mut findings = Vec::from_iter(maintenance(monitor, viewer));
    let mut warn = |kind, summary: &str, evidence, remedy| {
        findings.push(Finding::new(
            kind,
            Severity::Warning,
            Subject::Cluster,
            summary.to_owned(),
            evidence,
            remedy,
        ));
    };

    if let Some(error) = &report.error {
        warn(
            "balancer_failing",
            "The balancer cannot reach the brokers, or its requests are rejected.",
            vec![format!("The last error: {error}.")],
            "The active controller needs the credentials of the inter-broker listener, and their user the rights \
             DESCRIBE, ALTER and ALTER_CONFIGS on the cluster. `ottla.balancer.enable=false` turns the balancer off.",
        );
    }

    if let Some(obstacle) = &report.waiting_for
        && report.is_rebuild_blocked
    {
        warn(
            "rebuild_blocked",
            "The replicas of a dead broker are not rebuilt.",
            vec![format!("The balancer waits, because {obstacle}.")],
            "Start the broker, or add one with `ottla serve --join HOST:PORT`. A partition is rebuilt only if \
             it has a leader, another broker has space for it, and it is not pinned (see `ottla cluster \
             release`).",
        );
    }

    let stalled =
        report.moves.iter().filter(|replica_move| replica_move.stalled_seconds >= STALLED_SECONDS).map(
            |replica_move| {
                let rest = bytes(replica_move.size_bytes - replica_move.copied_bytes);
                let time = duration(replica_move.stalled_seconds);
                format!(
                    "{}-{} lacks {rest}, and has not come closer for {time}.",
                    replica_move.topic, replica_move.partition
                )
            },
        );
    let stalled: Vec<_> = stalled.collect();
    if !stalled.is_empty() {
        warn(
            "move_stalled",
            "New replicas do not catch up with their leaders.",
            stalled,
            "Check the disks of their brokers. If the partitions get more bytes per second than the throttle, raise it \
             with `ottla broker alter --all --set ottla.balancer.throttled.rate=BYTES`. A move also stops at \
             corrupt records, so resolve `corrupt_log` first if it is reported.",
        );
    }

    findings
}

/// Returns `ottla.maintenance.brokers`.
pub(crate) fn brokers_in_maintenance(image: &MetadataImage) -> NumberSet {
    let list = image
        .configs
        .get(&ConfigResource::cluster_default())
        .and_then(|configs| configs.get(MAINTENANCE_BROKERS));
    list.map_or_else(NumberSet::default, |list| NumberSet::parse(list.split(',')))
}

/// Returns the reminder that this broker is in maintenance.
fn maintenance(monitor: &Monitor, viewer: &Viewer<'_>) -> Option<Finding> {
    let id = monitor.sources.config.node.id;
    if !brokers_in_maintenance(&viewer.image).contains(id.0) {
        return None;
    }

    Some(Finding::new(
        "maintenance",
        Severity::Notice,
        Subject::Broker(id.0),
        format!("Broker {id} is in maintenance."),
        vec![
            "It leads only what no other replica can, and the cluster is not balanced meanwhile.".to_owned(),
        ],
        format!("When the work is done, run `ottla cluster maintenance {id} --end`."),
    ))
}
