//! The configs of mirrors and of their topics (docs/design/copies.md#mirrors).
//!
//! The settings of the mirror `NAME` are the configs of the group `__ottla.mirror.NAME`, whose offsets hold
//! the state of its partitions.

mod epoch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::key_hash::murmur2;
use ottla_protocol::types::TopicId;

pub use self::epoch::{SynchronizerId, check_synchronizer, is_mirror_client, synchronizer_epoch};
use super::followed::FOLLOWED;
use super::queues::{DELAY_SOURCE, DELAY_TARGET, topic_names};
use super::section::FromValue;
use super::validate::{Configs, is_true};
use super::{ConfigValue, topic_def};
use crate::image::{ConfigMap, ConfigResource, ConfigsImage};

/// The topic config that makes a mirror topic, and names its mirror.
pub const NAME: &str = "ottla.mirror.name";
/// The topic config with the [`MirrorState`].
pub const STATE: &str = "ottla.mirror.state";
/// The topic config with the [`SourceId`].
pub const SOURCE: &str = "ottla.mirror.source";
/// The topic config whose change makes failed partitions try again.
pub const ATTEMPT: &str = "ottla.mirror.attempt";
/// The topic config with which that attempt may skip records.
pub const SKIP_GAP: &str = "ottla.mirror.skip.gap";
/// The topic config with the [`MirrorSettings::exclusions_digest`] under which the copy was created.
pub const EXCLUSIONS: &str = "ottla.mirror.exclusions";
/// The topic config that is `true` if the source is protected against deletion. A copy follows the retention
/// of its source, so it gets the protection itself only at the end of its promotion.
pub const PROTECTED: &str = "ottla.mirror.protected";
/// All topic configs of a mirror topic.
pub const TOPIC_KEYS: [&str; 8] = [ATTEMPT, EXCLUSIONS, FOLLOWED, NAME, PROTECTED, SKIP_GAP, SOURCE, STATE];
/// The key with which a node ends a promotion: the controller then deletes the [`TOPIC_KEYS`]. Its value is
/// the topic's id, so that a late request cannot affect a new topic of the same name.
pub const STOPPED: &str = "ottla.mirror.stopped";

/// The group config with the pattern of the topics to mirror. A mirror without it adds no topics.
pub const TOPICS: &str = "ottla.mirror.topics";
/// The group config with the pattern of the exceptions.
pub const EXCLUDED_TOPICS: &str = "ottla.mirror.topics.exclude";
/// The group config with the pattern of the topics that were promoted, and so are not mirrored again.
pub const PROMOTED_TOPICS: &str = "ottla.mirror.topics.promoted";
/// The group config with the pattern of the groups whose offsets follow.
pub const GROUPS: &str = "ottla.mirror.groups";
/// The group config with which ACLs follow.
pub const ACLS: &str = "ottla.mirror.acls.enable";
/// The group config with a fingerprint of each ACL that the mirror has created, and so may delete.
pub const CREATED_ACLS: &str = "ottla.mirror.acls.created";
/// The group config with the throttle.
pub const BYTES_PER_SECOND: &str = "ottla.mirror.bytes.per.second";
/// The group config with the replication factor of new mirror topics.
pub const REPLICATION_FACTOR: &str = "ottla.mirror.replication.factor";
/// The group config with the topic configs that replace the source's: `KEY=VALUE`, separated by `;`.
pub const TOPIC_CONFIGS: &str = "ottla.mirror.topic.configs";
/// The group config with the synchronizer epoch. See [`SynchronizerId`].
pub const EPOCH: &str = "ottla.mirror.epoch";
/// All group configs of a mirror.
pub const GROUP_KEYS: [&str; 10] = [
    ACLS,
    BYTES_PER_SECOND,
    CREATED_ACLS,
    EPOCH,
    EXCLUDED_TOPICS,
    GROUPS,
    PROMOTED_TOPICS,
    REPLICATION_FACTOR,
    TOPICS,
    TOPIC_CONFIGS,
];

/// The prefix of a mirror's group id. The mirror's name follows.
pub const MIRROR_ID_PREFIX: &str = "__ottla.mirror.";
/// The client id with which a node mirrors, in both clusters. See also [`SynchronizerId`].
pub const MIRROR_CLIENT_ID: &str = "ottla-mirror";

/// The topic configs that follow the source. The others concern one cluster's replicas, disks or vendor.
pub const FOLLOWED_KEYS: [&str; 13] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.ms",
];

/// Maximum length of a mirror's name.
const NAME_LENGTH_MAX: usize = 64;

/// The state that an operator has given a mirror topic. Source: KIP-1279.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// The leaders fetch from the source.
    Mirroring,
    /// The leaders do not fetch until the topic is resumed.
    Paused,
    /// The leaders close their logs, so that the topic can become writable. No other state can follow.
    Stopping,
}

impl MirrorState {
    /// The values of [`STATE`].
    pub(super) const NAMES: [&str; 3] = ["mirroring", "paused", "stopping"];

    /// Returns the value of [`STATE`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Mirroring, Self::Paused, Self::Stopping].into_iter().find(|state| state.name() == name.trim())
    }

    /// Returns the state of a topic with these overrides, or `None` unless it is a mirror topic.
    #[must_use]
    pub fn of(configs: &ConfigMap) -> Option<Self> {
        configs.get(NAME)?;
        Some(configs.get(STATE).and_then(|name| Self::parse(name)).unwrap_or(Self::Mirroring))
    }
}

impl FromValue for MirrorState {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Self::parse(&String::from_value(value)?)
    }
}

/// The identity of a mirror topic's source, written `CLUSTER_ID/TOPIC_ID`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceId {
    /// The id of the source cluster.
    pub cluster_id: String,
    /// The id of the topic there. It is zero before Kafka 2.8.
    pub topic_id: TopicId,
}

impl SourceId {
    /// Parses a value of [`SOURCE`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster_id, topic_id) = text.rsplit_once('/')?;
        Some(Self { cluster_id: cluster_id.to_owned(), topic_id: TopicId(topic_id.parse().ok()?) })
    }

    /// Returns `true` if the topic with these ids may be this source. A zero topic id matches any other.
    #[must_use]
    pub fn is_of(&self, cluster_id: &str, topic_id: TopicId) -> bool {
        self.cluster_id == cluster_id
            && (self.topic_id == topic_id || [self.topic_id, topic_id].contains(&TopicId::ZERO))
    }
}

impl fmt::Display for SourceId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.cluster_id, self.topic_id)
    }
}

/// The settings of a mirror, from the [`GROUP_KEYS`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorSettings {
    /// The pattern of the topics to mirror ([`TOPICS`]). It is empty after the promotion of the whole mirror
    /// has begun.
    pub topics: String,
    /// The pattern of the exceptions ([`EXCLUDED_TOPICS`]), or empty.
    pub excluded_topics: String,
    /// The pattern of the topics that were promoted ([`PROMOTED_TOPICS`]), or empty.
    pub promoted_topics: String,
    /// The pattern of the groups whose offsets follow ([`GROUPS`]). The default is `.*`.
    pub groups: String,
    /// Whether the operator has set [`GROUPS`]. Otherwise only the groups of the copies get configs.
    pub has_group_pattern: bool,
    /// Whether ACLs follow the source ([`ACLS`]).
    pub has_acls: bool,
    /// The fingerprints of the ACLs that the mirror has created ([`CREATED_ACLS`]).
    pub created_acls: BTreeSet<String>,
    /// The throttle ([`BYTES_PER_SECOND`]), or `None` without a limit.
    pub bytes_per_second: Option<u64>,
    /// The replication factor of new topics ([`REPLICATION_FACTOR`]), or `None` for the cluster's default.
    pub replication_factor: Option<i16>,
    /// The topic configs that replace the source's ([`TOPIC_CONFIGS`]), by key.
    pub topic_configs: BTreeMap<String, String>,
}

impl MirrorSettings {
    /// Returns a digest of the excluded topics, if there are any. The controller matches no patterns, so it
    /// compares this to refuse a copy that was selected before `ottla mirror delete --topic`.
    #[must_use]
    pub fn exclusions_digest(&self) -> Option<String> {
        let pattern = self.excluded_topics.as_bytes();
        if pattern.is_empty() { None } else { Some(format!("{:08x}", murmur2(pattern))) }
    }

    /// Returns the settings of the mirror `name`.
    #[must_use]
    pub fn of(configs: &ConfigsImage, name: &str) -> Self {
        let configs = configs.get_or_empty(&ConfigResource::group(&group_id(name)));
        let text = |key| configs.get(key).map(|value| value.trim());
        let pairs = topic_configs(text(TOPIC_CONFIGS).unwrap_or_default()).flatten();

        Self {
            topics: text(TOPICS).unwrap_or_default().to_owned(),
            excluded_topics: text(EXCLUDED_TOPICS).unwrap_or_default().to_owned(),
            promoted_topics: text(PROMOTED_TOPICS).unwrap_or_default().to_owned(),
            groups: text(GROUPS).unwrap_or(".*").to_owned(),
            has_group_pattern: text(GROUPS).is_some(),
            has_acls: text(ACLS).is_some_and(is_true),
            created_acls: topic_names(text(CREATED_ACLS).unwrap_or_default())
                .map(str::to_owned)
                .collect_set(),
            bytes_per_second: text(BYTES_PER_SECOND)
                .and_then(|rate| rate.parse().ok())
                .filter(|rate| *rate > 0),
            replication_factor: text(REPLICATION_FACTOR)
                .and_then(|factor| factor.parse().ok())
                .filter(|factor| *factor > 0),
            topic_configs: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect_map(),
        }
    }
}

/// Returns the id of the group that holds the settings and the state of the mirror `name`.
#[must_use]
pub fn group_id(name: &str) -> String {
    format!("{MIRROR_ID_PREFIX}{name}")
}

/// Returns the pattern that matches what either pattern matches. One may be empty.
#[must_use]
pub fn either(one: &str, other: &str) -> String {
    [one, other].into_iter().filter(|pattern| !pattern.is_empty()).collect::<Vec<_>>().join("|")
}

/// Checks the name of a mirror, which is also that of a file. Errors: the rule that it violates.
pub fn validate_name(name: &str) -> Result<(), String> {
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_legal && (1..=NAME_LENGTH_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(format!("The name of a mirror must have 1 to {NAME_LENGTH_MAX} letters, digits, `-` and `_`."))
}

/// Returns the keys and values in a value of [`TOPIC_CONFIGS`], with `None` for an item without `=`.
fn topic_configs(list: &str) -> impl Iterator<Item = Option<(&str, &str)>> {
    let items = list.split(';').filter(|item| !item.trim().is_empty());
    items.map(|item| item.split_once('=').map(|(key, value)| (key.trim(), value.trim())))
}

/// Checks the complete proposed configs of the group `id`. Errors: the conflict, with its remedy.
pub(crate) fn check_group(id: &str, configs: &Configs) -> Result<(), String> {
    let Some(key) = GROUP_KEYS.into_iter().find(|key| configs.contains_key(*key)) else { return Ok(()) };
    let name = id.strip_prefix(MIRROR_ID_PREFIX);
    validate_name(name.ok_or_else(|| format!("{key} applies only to mirrors: see `ottla mirror start`."))?)?;

    for pair in topic_configs(configs.get(TOPIC_CONFIGS).map_or("", String::as_str)) {
        let (key, value) =
            pair.ok_or_else(|| format!("{TOPIC_CONFIGS} must list KEY=VALUE, with `;` between."))?;

        let is_forbidden =
            TOPIC_KEYS.contains(&key) || [DELAY_SOURCE, DELAY_TARGET, super::tables::MODE].contains(&key);
        let def = match topic_def(key) {
            Some(def) if !is_forbidden => def,
            _ => return Err(format!("{key} is no config that a mirror can set on its topics.")),
        };
        def.parse(value).map_err(|_| format!("`{value}` is no valid value of the topic config {key}."))?;
    }
    Ok(())
}

/// Checks the complete proposed configs of a topic. Errors: the conflict, with its remedy.
pub(crate) fn check_topic(configs: &Configs) -> Result<(), String> {
    let is_set = |key: &&str| configs.get(*key).is_some_and(|value| !value.trim().is_empty());
    let Some(name) = configs.get(NAME) else {
        return match TOPIC_KEYS.into_iter().find(is_set) {
            Some(key) => Err(format!("{key} applies only to a mirror topic: see `ottla mirror start`.")),
            None => Ok(()),
        };
    };

    validate_name(name)?;
    if configs.get(SOURCE).and_then(|source| SourceId::parse(source)).is_none() {
        return Err(format!("{SOURCE} must be CLUSTER_ID/TOPIC_ID."));
    }
    Ok(())
}
