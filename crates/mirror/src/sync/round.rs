//! One round of a synchronization: its inputs, the check of its source, and its report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use ottla_metadata::config::mirrors::{MirrorSettings, MirrorState, SOURCE, SourceId};
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_metadata::inventory::Verdicts;
use ottla_metadata::pattern::{JOB_STEPS_MAX, Pattern};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{Offset, PartitionId, TopicPartition};

use super::RETRY_INTERVAL;
use super::cluster::{Cluster, Metadata, Topic};
use super::host::{Host, Side, compute};
use super::promotion::load_states;
use crate::promotion::{self, Expiry};
use crate::state::{FailureKind, PartitionState, Version};

/// The inputs of a round that come from the mirror's file and the node's configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The mirror's name.
    pub name: String,
    /// The id of the local cluster.
    pub cluster_id: String,
    /// The group of the local schema registry.
    pub registry_group: String,
    /// The local `group.share.delivery.count.limit`.
    pub delivery_count_limit: i32,
    /// The local `group.share.record.lock.duration.ms`.
    pub record_lock_duration_ms: i32,
    /// The time between two complete rounds (`mirror.refresh.interval.ms`).
    pub refresh_interval: Duration,
    /// Maximum number of partitions of all copies together (`mirror.partitions.max`).
    pub partition_count_max: usize,
    /// Set if records are deleted when the source deletes them (`mirror.follow.log.start`).
    pub follows_log_start: bool,
    /// The local principal for each of the source's that is renamed in ACLs (`mirror.principal.map`).
    pub principals: BTreeMap<String, String>,
    /// `true` if `mirror.schema.registry.url` is set.
    pub imports_schemas: bool,
    /// The pattern of `ottla mirror promote --topic`. The round ignores the topics that do not match it.
    pub scope: Option<String>,
    /// Set by `ottla mirror accept-retention`: the copies get a lower retention of their source at once.
    pub accepts_retention: bool,
}

/// The work of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The state that has changed at the source, or whose renewal is due.
    Changes,
    /// All state, whether or not it has changed. A promotion needs that.
    Everything,
}

/// The result of a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The Unix time in milliseconds at which the offsets were last synchronized.
    pub synced_at: Option<i64>,
    /// `true` if the round has read the offsets, and has found no new topic or partition.
    pub is_complete: bool,
    /// Number of groups whose offsets follow.
    pub group_count: usize,
    /// Some of the groups whose offsets do not follow, because they consume from this cluster.
    pub local_groups: Vec<String>,
    /// Some groups that have members at the source. Only a promotion looks for them.
    pub active_groups: Vec<String>,
    /// Number of ACLs that follow.
    pub acl_count: Option<usize>,
    /// Number of the versions in the registry that the mirror's file names.
    pub schema_count: Option<usize>,
    /// The expired records that the source still has, and a copy does not. Only a promotion looks for them.
    pub expiries: BTreeMap<TopicPartition, Expiry>,
    /// The end offsets of the records that a promotion may delete without a question, if the source has
    /// deleted them. Only a promotion looks for them.
    pub disposable_ends: BTreeMap<TopicPartition, Offset>,
    /// The verdict on each kind of state, apart from records and log start offsets.
    pub verdicts: Verdicts,
}

impl Report {
    /// Returns the time until the next round.
    #[must_use]
    pub fn next_interval(&self, refresh_interval: Duration) -> Duration {
        if self.is_complete {
            refresh_interval
        } else if self.verdicts.remarks().is_empty() {
            // The offsets of new topics should follow soon.
            refresh_interval.min(RETRY_INTERVAL / 8)
        } else {
            refresh_interval.min(RETRY_INTERVAL)
        }
    }
}

/// The inputs of one round, and its problems.
pub(super) struct Round<'a> {
    pub host: &'a dyn Host,
    pub options: &'a Options,
    pub extent: Extent,
    pub settings: MirrorSettings,
    pub image: Arc<MetadataImage>,
    pub source: Cluster<'a>,
    pub local: Cluster<'a>,
    /// The metadata of the source.
    pub metadata: Metadata,
    /// The mirror's copies that match [`Options::scope`].
    pub copies: BTreeSet<Arc<str>>,
    /// Their topics at the source, if those are still the ones that they were made from, sorted by name.
    pub topics: Vec<Arc<Topic>>,
    /// The stored states of their copies, each with its version.
    pub states: BTreeMap<PartitionId, (PartitionState, Version)>,
    /// The high watermarks of the copies in which progress may be written or removed in this round.
    pub ends: BTreeMap<TopicPartition, Offset>,
    /// The lowest offset of a selected group in each of those partitions at the source, with the group's id.
    pub slowest_groups: BTreeMap<TopicPartition, (Offset, String)>,
    pub report: Report,
}

impl<'a> Round<'a> {
    /// Reads the source's metadata and the partitions' states, and selects the topics of the round.
    pub async fn begin(host: &'a dyn Host, options: &'a Options, extent: Extent) -> anyhow::Result<Self> {
        let source = Cluster::new(host, Side::Source);
        let local = Cluster::new(host, Side::Local);
        let metadata = source.metadata().await.context("cannot reach the source")?;
        let image = host.image();

        let mut names: Vec<Arc<str>> = image.configs.mirror_topics().keys().cloned().collect();
        names.retain(|name| image.configs.is_copy_of(&options.name, name));
        if let Some(scope) = &options.scope {
            names = select(host, names, |name| name, [scope, ""]).await?;
        }
        let names = names.into_iter().collect_set();

        let mut topics = mirrored_topics(&image, &metadata, options)?;
        topics.retain(|topic| names.contains(&topic.name));

        // Leave out the topics with a partition that has found another log at the source. If the source has
        // no topic ids, that is the only sign that a topic was recreated.
        let copies: Vec<_> =
            topics.iter().filter_map(|topic| image.topics.by_name(&topic.name)).map(|copy| &**copy).collect();
        let states = load_states(local, &options.name, &promotion::partitions(&copies)).await?;
        let failures = states.iter().filter_map(|(id, (state, _))| Some((id, state.failure.as_ref()?.kind)));
        let foreign =
            failures.filter(|(_, kind)| matches!(kind, FailureKind::Replaced | FailureKind::Diverged));
        let foreign =
            foreign.filter_map(|(id, _)| Some(&image.topics.by_id(id.topic_id)?.name)).collect_set();
        topics.retain(|topic| !foreign.contains(&topic.name));

        Ok(Self {
            host,
            options,
            extent,
            settings: MirrorSettings::of(&image.configs, &options.name),
            image,
            source,
            local,
            metadata,
            copies: names,
            topics,
            states,
            ends: BTreeMap::new(),
            slowest_groups: BTreeMap::new(),
            report: Report::default(),
        })
    }

    /// Returns the state of `topic`, if it is a copy of this mirror.
    pub fn state_of(&self, topic: &str) -> Option<MirrorState> {
        if **self.image.configs.mirror_topics().get(topic)? != *self.options.name {
            return None;
        }
        MirrorState::of(&self.image.configs.get_or_empty(&ConfigResource::topic(topic)))
    }
}

/// Returns the source's topics whose ids are those of a copy that is not stopping.
///
/// Errors: `source` is another cluster than the one that was copied.
fn mirrored_topics(
    image: &MetadataImage,
    source: &Metadata,
    options: &Options,
) -> anyhow::Result<Vec<Arc<Topic>>> {
    // Clusters that were formatted by the same script have the same id. So the source counts as this cluster
    // only if they also share a topic id.
    let cluster_id = &source.cluster_id;
    let is_local = *cluster_id == options.cluster_id
        && source.topics.values().any(|topic| image.topics.by_id(topic.id).is_some());
    ensure!(!is_local, "bootstrap.servers of the mirror's file names this cluster itself");

    let mut topics = Vec::new();
    for (name, _) in image.configs.mirror_topics().iter().filter(|(_, mirror)| ***mirror == *options.name) {
        let configs = image.configs.get_or_empty(&ConfigResource::topic(name));
        let id = configs.get(SOURCE).and_then(|text| SourceId::parse(text)).unwrap_or_default();
        ensure!(
            id.cluster_id == *cluster_id,
            "the source is now the cluster {cluster_id} instead of {}",
            id.cluster_id
        );

        if MirrorState::of(&configs) != Some(MirrorState::Stopping) {
            topics.extend(source.topics.get(&**name).filter(|topic| id.is_of(cluster_id, topic.id)).cloned());
        }
    }
    Ok(topics)
}

/// Returns an error as one line of bounded length. It may quote the source.
#[must_use]
pub fn describe(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    text[..text.floor_char_boundary(500)].replace(char::is_control, " ")
}

/// Returns those of `items` whose name matches `pattern`, and not `excluded`. It runs as a job.
///
/// Errors: a pattern is invalid, or too slow.
pub async fn select<T: Send + 'static>(
    host: &dyn Host,
    mut items: Vec<T>,
    name: fn(&T) -> &str,
    [pattern, excluded]: [&str; 2],
) -> anyhow::Result<Vec<T>> {
    let compile =
        |text: &str| Pattern::new(text).map_err(|reason| anyhow!("`{text}` is no valid pattern: {reason}"));
    let pattern = compile(pattern)?;
    let excluded = compile(excluded)?;

    let selecting = compute(host, move || {
        let mut pattern = pattern.matcher(JOB_STEPS_MAX);
        let mut excluded = excluded.matcher(JOB_STEPS_MAX);
        let mut is_finished = true;
        items.retain(|item| {
            let matches = pattern
                .matches(name(item))
                .and_then(|is_match| Ok(is_match && !excluded.matches(name(item))?));
            is_finished &= matches.is_ok();
            matches.unwrap_or(false)
        });
        is_finished.then_some(items)
    });
    selecting.await?.context("the pattern takes too long to match")
}
