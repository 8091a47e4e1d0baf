//! The `min.insync.replicas` of a copy, which is never below that of its source without a remark.

use ottla_metadata::image::{ConfigResource, TopicImage};
use ottla_metadata::inventory::StateKind;
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::round::{Extent, Round};

pub(super) const KEY: &str = "min.insync.replicas";

/// Returns the value that the copy `name` needs, or `None` if this cluster's default is enough. `entries` are
/// the configs at the source, where the value is often a default of the brokers.
pub(super) fn wanted(
    round: &mut Round<'_>,
    name: &str,
    entries: &[DescribeConfigsResourceResult],
) -> Option<String> {
    let entry = entries.iter().find(|entry| entry.name == KEY)?;
    let configured: usize = entry.value.as_deref()?.trim().parse().ok()?;
    let at_source = configured.min(round.metadata.topics.get(name)?.replication_factor);
    let replica_count = replication_factor(round.image.topics.by_name(name)?);

    let is_overridden = round.settings.topic_configs.contains_key(KEY);
    if replica_count < at_source && round.extent == Extent::Everything && !is_overridden {
        let text = format!(
            "the source has {KEY}={at_source}, but the copy of {name} has fewer replicas: add some with `ottla \
             topic alter {name} --replication-factor`"
        );
        round.report.verdicts.harmful(StateKind::TopicConfigs, text);
    }

    let defaults = round.image.configs.get_or_empty(&ConfigResource::cluster_default());
    let default = defaults.get(KEY).and_then(|value| value.trim().parse().ok()).unwrap_or(1);
    let minimum = at_source.min(replica_count);
    (minimum > default).then(|| minimum.to_string())
}

/// Returns the lowest number of replicas of a partition, without those that a move is adding.
fn replication_factor(copy: &TopicImage) -> usize {
    let counts = copy
        .partitions
        .values()
        .map(|partition| partition.replicas.len().saturating_sub(partition.adding_replicas.len()));
    counts.min().unwrap_or(1)
}
