//! The rules for problems that affect every client, although all partitions may look healthy.

use ottla_broker::node::status::NodeStatus;
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

use crate::format::{duration, plural};
use crate::report::{Finding, Severity, Subject};

/// Finds a broker whose session has expired. Without a controller its metadata no longer changes, so no other
/// rule can detect a failure.
pub(super) fn no_controller(id: BrokerId, status: &NodeStatus, now: Monotonic) -> Option<Finding> {
    let expired_at = status.session_expires_at.filter(|at| *at <= now)?;
    let (count, since) = (status.quorum.voters.len(), duration(now.since(expired_at).as_secs_f64()));
    Some(Finding {
        kind: "no_controller".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Cluster,
        summary: format!(
            "Broker {id} cannot reach an active controller, so failed leaders are not replaced."
        ),
        evidence: vec![
            format!("Its session expired {since} ago, and its metadata may be outdated."),
            format!("The quorum needs {} of {}.", count / 2 + 1, plural(count, "voter")),
        ],
        remedy: "Start the stopped controllers. If a majority runs, check the network to their listeners."
            .to_owned(),
    })
}

/// Finds a cluster with too few brokers to create `__consumer_offsets`.
pub(super) fn no_offsets_topic(config: &BrokerConfig, image: &MetadataImage) -> Option<Finding> {
    let needed = usize::try_from(config.groups.offsets_topic_replication_factor).ok()?;
    let (available, [is_automatic, ..]) =
        (image.cluster.unfenced_brokers().count(), config.topics.has_automatic_replication_factor);
    let is_blocked =
        !is_automatic && available < needed && image.topics.by_name("__consumer_offsets").is_none();
    is_blocked.then(|| Finding {
        kind: "no_offsets_topic".to_owned(),
        severity: Severity::Warning,
        subject: Subject::Cluster,
        summary: "All groups hang, because the topic for their offsets cannot be created.".to_owned(),
        evidence: vec![format!(
            "It needs {needed} replicas, and the cluster has {}.",
            plural(available, "broker")
        )],
        remedy: "Start more brokers, or lower `offsets.topic.replication.factor`.".to_owned(),
    })
}
