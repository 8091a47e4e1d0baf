//! The findings about partitions: those of the health rules, and the rules for uploads and transactions,
//! which need this node's samples. Each returns a bounded number of findings.

mod elections;
mod lost_directories;
mod tiering;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::{ConfigValue, broker_def};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::duration;
use ottla_reports::health::{self, CONFIG_KEYS, Config, Quorum, QuorumStatus, SUBJECTS_MAX};
use ottla_reports::report::Finding;

use super::Partitions;
use super::replication::Replication;
use crate::viewer::Viewer;
use crate::{Monitor, Sources};

impl Partitions {
    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        let sources = &monitor.sources;
        let config = &sources.config;
        let replicas = self.latest();

        let is_visible = |topic: &str| viewer.sees_topic(topic);
        let mut cluster = Replication::new(sources, &viewer.image).snapshot(quorum(sources), &is_visible);

        // The image has neither disks nor static configs, so only this broker's entry gets them.
        if let Some(own) = cluster.brokers.get_mut(&config.node.id) {
            own.disks = self.disks.states(&replicas, sources);
            for disk in own.disks.iter_mut().filter(|disk| disk.is_short_of_space()) {
                disk.topics = super::disks::topics_in(&disk.report.path, &replicas, sources, viewer);
            }
            own.configs = own_configs(sources, &viewer.image);
        }

        let may_describe_cluster = viewer.check_cluster(AclOperation::Describe).is_ok();
        let mut findings =
            if may_describe_cluster { health::findings(&cluster) } else { health::client_findings(&cluster) };
        crate::clock::omit_leader_findings(&mut findings, &viewer.image);

        // DescribeProducers needs the same right to reveal producer ids.
        let is_readable = |topic: &str| viewer.is_allowed(AclOperation::Read, ResourceType::Topic, topic);
        let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
        let aborted_after = millis(config.transactions.timeout_ms_max)
            + millis(config.transactions.abort_timed_out_interval_ms);
        let now = sources.host.now().mono;
        findings.extend(transactions::hung(
            &viewer.image,
            &replicas,
            aborted_after,
            config.monitor.interval,
            now,
            &is_readable,
        ));

        if may_describe_cluster {
            findings.extend(lost_directories::finding(config.node.id, viewer));
            findings.extend(elections::finding(config.node.id, viewer));
        }

        findings.extend(self.corruption_finding(config.node.id, viewer));
        findings.extend(self.scrubber_findings(sources, viewer));
        findings.extend(tiering::unknown_segments(viewer, &replicas));
        if may_describe_cluster && let Some(reason) = sources.budgets.service_hold.reason() {
            findings.push(tiering::services_held(config, reason));
        }

        // A foreign prefix is the cause of all failing uploads, and has a remedy of its own.
        match tiering::foreign_prefix(config, &replicas) {
            Some(finding) if may_describe_cluster => findings.push(finding),
            _ => findings.extend(tiering::of_uploads(config, viewer, &replicas, now)),
        }
        findings
    }
}

/// Returns the voters. The quorum has no leader, for this node, once its session has expired.
fn quorum(sources: &Sources) -> Quorum {
    let node = sources.node_status();
    let now = sources.host.now().mono;
    let status = match node.session_expires_at {
        Some(expired_at) if expired_at <= now => QuorumStatus::NoLeader(format!(
            "the session of broker {} expired {} ago, and its metadata may be outdated",
            sources.config.node.id,
            duration(now.since(expired_at).as_secs_f64())
        )),
        _ => QuorumStatus::NotChecked,
    };
    Quorum { voters: node.quorum.voters.iter().map(|voter| voter.id).collect(), status }
}

fn own_configs(sources: &Sources, image: &MetadataImage) -> BTreeMap<&'static str, Config> {
    let layers = sources.config_resolver.layers(image);
    let config = |key| {
        let value = match layers.value(broker_def(key)?)? {
            ConfigValue::Int(value) => usize::try_from(value).ok()?,
            ConfigValue::Short(value) => usize::try_from(value).ok()?,
            _ => return None,
        };
        Some((key, Config { value, is_default: layers.set_in(key).next().is_none() }))
    };
    CONFIG_KEYS.into_iter().filter_map(config).collect_map()
}
