//! The diagnosis rules for replicas, disks, uploads and transactions. Each is a pure function of a sample or
//! an image, and returns a bounded number of findings.

mod control_plane;
mod disks;
mod redundancy;
mod replication;
mod tiering;
mod transactions;

use std::time::Duration;

use ottla_metadata::authorizer::{AclOperation, ResourceType};

use super::Partitions;
use super::replication::Replication;
use crate::Monitor;
use crate::report::Finding;
use crate::viewer::Viewer;

/// Maximum number of findings of one kind that are each about one topic or broker.
const SUBJECTS_MAX: usize = 10;

impl Partitions {
    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        let (sources, replicas) = (&monitor.sources, self.latest());
        let (config, replication) = (&sources.config, Replication::new(sources, &viewer.image));
        let is_visible = |topic: &str| viewer.sees_topic(topic);
        let mut findings = replication::of_partitions(replication, &is_visible);

        // DescribeProducers needs the same right to reveal producer ids.
        let is_readable = |topic: &str| viewer.is_allowed(AclOperation::Read, ResourceType::Topic, topic);
        let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
        let aborted_after = millis(config.transactions.timeout_ms_max)
            + millis(config.transactions.abort_timed_out_interval_ms);
        let now = sources.host.now().mono;
        findings.extend(transactions::hung(&viewer.image, &replicas, aborted_after, now, &is_readable));

        let may_describe_cluster = viewer.check_cluster(AclOperation::Describe).is_ok();
        // A foreign prefix is the cause of all failing uploads, and has a remedy of its own.
        match tiering::foreign_prefix(config, &replicas).filter(|_| may_describe_cluster) {
            Some(finding) => findings.push(finding),
            None => findings.extend(tiering::of_uploads(config, viewer, &replicas, now)),
        }

        let status = sources.node_status();
        findings.extend(control_plane::no_controller(config.node.id, &status, now));
        findings.extend(control_plane::no_offsets_topic(config, &viewer.image));

        let voter_count = status.quorum.voters.len();
        let is_single_node = viewer.image.cluster.brokers.len() <= 1 && voter_count <= 1;
        if !is_single_node {
            findings.extend(redundancy::of_partitions(replication, &is_visible));
        }
        if may_describe_cluster {
            findings.extend(match is_single_node {
                true => Some(redundancy::single_node()),
                false => redundancy::of_quorum(voter_count),
            });
            findings.extend(replication::fenced_brokers(&viewer.image));
            let disks = self.disks.states(&replicas, sources);
            findings.extend(disks::of_broker(config.node.id, &disks, config.monitor.interval));
        }
        findings
    }
}
