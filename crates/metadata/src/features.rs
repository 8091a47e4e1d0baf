//! Metadata versions and feature flags: the name, capabilities and dependencies of each level.
//!
//! Source: Kafka `MetadataVersion`, `Feature`, `GroupVersion`, `TransactionVersion`,
//! `EligibleLeaderReplicasVersion`, `ShareVersion`, `StreamsVersion`, `KRaftVersion`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ottla_protocol::collect::CollectTree;

/// Name of the feature that determines the format of the metadata log.
pub const METADATA_VERSION: &str = "metadata.version";
/// Name of the feature that determines the format of the quorum's control records. It has no
/// `FeatureLevelRecord`.
pub const KRAFT_VERSION: &str = "kraft.version";
/// Name of the feature that enables the consumer group protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";
/// Name of the feature that selects the transaction protocol (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Name of the feature that enables eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: &str = "eligible.leader.replicas.version";
/// Name of the feature that enables share groups (level 1, KIP-932) and their dead-letter queues (level 2,
/// KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Name of the feature that enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// One row of the table of metadata versions.
struct MetadataVersionRow {
    release: &'static str,
    name: &'static str,
    /// Whether the record formats differ from those of the previous level, so that a downgrade past this
    /// level loses data.
    format_changed: bool,
}

const fn row(release: &'static str, name: &'static str, format_changed: bool) -> MetadataVersionRow {
    MetadataVersionRow { release, name, format_changed }
}

const MINIMUM_LEVEL: i16 = 7;

/// One row per level, starting at [`MINIMUM_LEVEL`].
const METADATA_VERSIONS: [MetadataVersionRow; 28] = [
    row("3.3", "3.3-IV3", true),
    row("3.4", "3.4-IV0", true),
    row("3.5", "3.5-IV0", false),
    row("3.5", "3.5-IV1", false),
    row("3.5", "3.5-IV2", true),
    row("3.6", "3.6-IV0", false),
    row("3.6", "3.6-IV1", true),
    row("3.6", "3.6-IV2", true),
    row("3.7", "3.7-IV0", true),
    row("3.7", "3.7-IV1", false),
    row("3.7", "3.7-IV2", true),
    row("3.7", "3.7-IV3", false),
    row("3.7", "3.7-IV4", false),
    row("3.8", "3.8-IV0", false),
    row("3.9", "3.9-IV0", false),
    row("4.0", "4.0-IV0", false),
    row("4.0", "4.0-IV1", true),
    row("4.0", "4.0-IV2", false),
    row("4.0", "4.0-IV3", false),
    row("4.1", "4.1-IV0", false),
    row("4.1", "4.1-IV1", false),
    row("4.2", "4.2-IV0", false),
    row("4.2", "4.2-IV1", false),
    row("4.3", "4.3-IV0", true),
    row("4.4", "4.4-IV0", false),
    row("4.4", "4.4-IV1", true),
    row("4.4", "4.4-IV2", true),
    row("4.5", "4.5-IV0", false),
];

/// A known level of `metadata.version`. Versions are ordered by level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MetadataVersion(i16);

impl MetadataVersion {
    /// The oldest level that can be read: 3.3-IV3.
    pub const MINIMUM: Self = Self(MINIMUM_LEVEL);
    /// The default level of a new cluster: 4.3-IV0, so that nodes of Kafka 4.3 can join the cluster.
    pub const DEFAULT: Self = Self(30);
    /// The latest stable level: 4.4-IV2.
    pub const LATEST_PRODUCTION: Self = Self(33);
    /// The latest known level: 4.5-IV0. It is unstable and may change before its release.
    pub const LATEST_TESTING: Self = Self(34);
    /// First level whose brokers all read flexible versions of the coordinators' records (KIP-915).
    pub const IBP_3_5_IV0: Self = Self(9);
    /// First level with metadata transactions (KIP-868).
    pub const IBP_3_6_IV1: Self = Self(13);
    /// First level with directory assignment (KIP-858).
    pub const IBP_3_7_IV2: Self = Self(17);
    /// First level with a dynamic quorum (KIP-853), and the level of a cluster that is taken over from
    /// ZooKeeper.
    pub const IBP_3_9_IV0: Self = Self(21);
    /// First level with CIDR blocks as ACL hosts.
    pub const IBP_4_4_IV1: Self = Self(32);
    /// First level with `UnregisterControllerRecord`.
    pub const IBP_4_4_IV2: Self = Self(33);

    /// Returns the version with this level, or `None` if the level is unknown.
    #[must_use]
    pub fn from_level(level: i16) -> Option<Self> {
        (Self::MINIMUM.0..=Self::LATEST_TESTING.0).contains(&level).then_some(Self(level))
    }

    /// Returns every known version, oldest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> {
        (Self::MINIMUM.0..=Self::LATEST_TESTING.0).map(Self)
    }

    /// Returns the level, as stored in a `FeatureLevelRecord`.
    #[must_use]
    pub const fn level(self) -> i16 {
        self.0
    }

    /// Returns Kafka's name for the version, such as `4.3-IV0`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the Kafka release that introduced the version, such as `4.3`.
    #[must_use]
    pub fn release(self) -> &'static str {
        self.row().release
    }

    /// Returns `true` if the version is stable.
    #[must_use]
    pub fn is_production(self) -> bool {
        self <= Self::LATEST_PRODUCTION
    }

    /// Returns `true` if the format of the metadata log differs between the two versions, so that a downgrade
    /// would lose data.
    /// Source: Kafka `MetadataVersion.checkIfMetadataChanged`.
    #[must_use]
    pub fn format_changed_between(self, other: Self) -> bool {
        let low = self.min(other);
        let high = self.max(other);
        (low.0 + 1..=high.0).any(|level| Self(level).row().format_changed)
    }

    /// Returns `true` if an ISR shrink must bump the leader epoch (before 3.6-IV0).
    #[must_use]
    pub fn is_leader_epoch_bump_required_on_isr_shrink(self) -> bool {
        self.0 < 12
    }

    /// Returns `true` if SCRAM credentials may be stored.
    #[must_use]
    pub fn is_scram_supported(self) -> bool {
        self.0 >= 11
    }

    /// Returns `true` if the metadata log may contain delegation tokens.
    #[must_use]
    pub fn is_delegation_token_supported(self) -> bool {
        self.0 >= 14
    }

    /// Returns `true` if metadata transactions may be written (KIP-868).
    #[must_use]
    pub fn is_metadata_transaction_supported(self) -> bool {
        self >= Self::IBP_3_6_IV1
    }

    /// Returns `true` if controllers register themselves (KIP-919).
    #[must_use]
    pub fn is_controller_registration_supported(self) -> bool {
        self.0 >= 15
    }

    /// Returns `true` if partitions record the log directory of each replica (KIP-858).
    #[must_use]
    pub fn is_directory_assignment_supported(self) -> bool {
        self >= Self::IBP_3_7_IV2
    }

    /// Returns `true` if brokers may report cordoned log directories (KIP-1066).
    #[must_use]
    pub fn is_cordoned_log_dirs_supported(self) -> bool {
        self.0 >= 30
    }

    /// Returns `true` if the host of an ACL may be a CIDR block.
    #[must_use]
    pub fn is_cidr_acl_supported(self) -> bool {
        self >= Self::IBP_4_4_IV1
    }

    /// Returns `true` if controllers can be unregistered.
    #[must_use]
    pub fn is_controller_unregistration_supported(self) -> bool {
        self >= Self::IBP_4_4_IV2
    }

    /// Returns the default level of every feature that has a `FeatureLevelRecord`, starting with
    /// `metadata.version` itself. These are the levels that `--release-version` selects.
    pub fn default_levels(self) -> impl Iterator<Item = (&'static str, i16)> {
        let others = FEATURES.iter().map(move |feature| (feature.name, feature.default_level(self)));
        std::iter::once((METADATA_VERSION, self.0)).chain(others)
    }

    /// Returns the version of `RegisterBrokerRecord` to write.
    #[must_use]
    pub fn register_broker_record_version(self) -> i16 {
        match self.0 {
            30.. => 4,
            17.. => 3,
            8.. => 2,
            _ => 1,
        }
    }

    /// Returns the version of `PartitionRecord` and `PartitionChangeRecord` to write.
    #[must_use]
    pub fn partition_record_version(self) -> i16 {
        match self.0 {
            23.. => 2,
            17.. => 1,
            _ => 0,
        }
    }

    /// Returns the version of inter-broker Fetch requests.
    #[must_use]
    pub fn fetch_request_version(self) -> i16 {
        match self.0 {
            27.. => 18,
            21.. => 17,
            19.. => 16,
            10.. => 15,
            9 => 14,
            _ => 13,
        }
    }

    /// Returns the version of inter-broker ListOffsets requests.
    #[must_use]
    pub fn list_offsets_request_version(self) -> i16 {
        match self.0 {
            29.. => 11,
            25.. => 10,
            21.. => 9,
            9.. => 8,
            _ => 7,
        }
    }

    fn row(self) -> &'static MetadataVersionRow {
        // The field is private and every constructor checks the range, so the index is always inside the
        // table.
        &METADATA_VERSIONS[(self.0 - MINIMUM_LEVEL) as usize]
    }
}

impl fmt::Display for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl fmt::Debug for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The error for a string that is not the name of a stable metadata version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Unknown metadata.version '{text}'. Supported metadata.version are: {supported}")]
pub struct ParseMetadataVersionError {
    text: String,
    supported: String,
}

impl FromStr for MetadataVersion {
    type Err = ParseMetadataVersionError;

    /// Parses `4.3-IV0`, or `4.3` or `4.3.x` for the latest stable level of that release. Anything after a
    /// second dot is ignored. Unstable levels are rejected.
    ///
    /// Source: Kafka `MetadataVersion.fromVersionString`.
    fn from_str(text: &str) -> Result<Self, ParseMetadataVersionError> {
        let key = match text.match_indices('.').nth(1) {
            Some((second_dot, _)) => &text[..second_dot],
            None => text,
        };

        Self::all()
            .rev()
            .filter(|version| version.is_production())
            .find(|version| version.name() == key || version.release() == key)
            .ok_or_else(|| ParseMetadataVersionError {
                text: text.chars().take(64).collect(),
                supported: Self::all()
                    .filter(|version| version.is_production())
                    .map(Self::name)
                    .collect::<Vec<_>>()
                    .join(", "),
            })
    }
}

/// One feature flag other than `metadata.version`.
#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    /// The name, as stored in a `FeatureLevelRecord`.
    pub name: &'static str,
    /// The highest level. The lowest is always 0, which means disabled.
    pub latest: i16,
    /// Entry `i` is the lowest metadata version at which a new cluster gets level `i + 1` by default.
    bootstrap_metadata_versions: &'static [i16],
    /// The lowest metadata version that levels above 0 require, or 0 if any version will do.
    metadata_version_needed: i16,
}

impl Feature {
    /// Returns the default level for a new cluster with this metadata version.
    ///
    /// Source: Kafka `Feature.defaultLevel`.
    #[must_use]
    pub fn default_level(&self, metadata_version: MetadataVersion) -> i16 {
        let bootstraps = self.bootstrap_metadata_versions.iter();
        bootstraps.take_while(|needed| **needed <= metadata_version.level()).count() as i16
    }

    /// Returns Kafka's error message if `level` has a dependency that `levels` does not satisfy, otherwise
    /// `None`. `levels` holds the levels of all features, including `metadata.version`.
    ///
    /// Source: Kafka `Feature.validateVersion`.
    #[must_use]
    pub fn unmet_dependency(&self, level: i16, levels: &BTreeMap<String, i16>) -> Option<String> {
        if level < 1 {
            return None;
        }

        let metadata_version = levels.get(METADATA_VERSION).copied().unwrap_or(0);
        let name = self.name;
        if metadata_version < MetadataVersion::MINIMUM.level() {
            let minimum = MetadataVersion::MINIMUM;
            return Some(format!(
                "{name} could not be set to {level} because it depends on metadata.version={} ({minimum})",
                minimum.level()
            ));
        }

        let needed = self.metadata_version_needed;
        if metadata_version < needed {
            return Some(format!(
                "{name} could not be set to {level} because it depends on metadata.version level {needed}"
            ));
        }
        None
    }
}

const fn feature(name: &'static str, bootstrap: &'static [i16], latest: i16, needed: i16) -> Feature {
    Feature { name, latest, bootstrap_metadata_versions: bootstrap, metadata_version_needed: needed }
}

/// All feature flags that have a `FeatureLevelRecord`, sorted by name.
pub const FEATURES: [Feature; 5] = [
    feature(ELIGIBLE_LEADER_REPLICAS_VERSION, &[26], 1, 23),
    feature(GROUP_VERSION, &[22], 1, 0),
    feature(SHARE_VERSION, &[28, 31], 2, 0),
    feature(STREAMS_VERSION, &[29], 1, 0),
    feature(TRANSACTION_VERSION, &[24, 24], 2, 0),
];

/// The highest level of `kraft.version`.
pub const KRAFT_VERSION_LATEST: i16 = 1;

/// Returns the feature flag with this name, or `None` for `metadata.version`, `kraft.version` and unknown
/// names.
#[must_use]
pub fn feature_by_name(name: &str) -> Option<&'static Feature> {
    FEATURES.iter().find(|feature| feature.name == name)
}

/// The feature with which Ottla's nodes register. It is never finalized, and Kafka's controllers only store
/// it.
pub const OTTLA_VERSION: &str = "ottla.version";
/// The level of [`OTTLA_VERSION`] from which a controller does not count adding replicas toward the required
/// ISR.
pub const OTTLA_VERSION_UNCOUNTED_ADDING: i16 = 2;
/// The level of [`OTTLA_VERSION`] from which a broker reports its logs for an election by comparison. It is
/// the latest level.
pub const OTTLA_VERSION_LOG_REPORTS: i16 = 3;
/// The feature whose maximum level is a broker's `ottla.failure.detection.ms`. A broker without it is fenced
/// only when its session expires.
pub const FAILURE_DETECTION: &str = "ottla.failure.detection.ms";
/// The feature of a broker that, as a leader, raises the default of `min.insync.replicas` to 2 for three or
/// more replicas.
pub const TWO_COPIES: &str = "ottla.two.copies";
/// The feature of a broker whose static config makes it sync the records of three or more replicas.
pub const SYNCED_COPIES: &str = "ottla.synced.copies";

/// The inclusive range of levels that a node supports for a feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionRange {
    /// Lowest supported level.
    pub min: i16,
    /// Highest supported level.
    pub max: i16,
}

impl VersionRange {
    /// Returns `true` if `level` is in the range.
    #[must_use]
    pub fn contains(self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max { write!(f, "{}", self.min) } else { write!(f, "{}-{}", self.min, self.max) }
    }
}

/// Returns the levels that Ottla supports, by feature name. They are reported in ApiVersions responses and in
/// broker and controller registrations.
#[must_use]
pub fn supported_features() -> BTreeMap<&'static str, VersionRange> {
    let mut supported = FEATURES
        .iter()
        .map(|feature| (feature.name, VersionRange { min: 0, max: feature.latest }))
        .collect_map();

    let min = MetadataVersion::MINIMUM.level();
    let max = MetadataVersion::LATEST_PRODUCTION.level();
    supported.insert(METADATA_VERSION, VersionRange { min, max });
    supported.insert(KRAFT_VERSION, VersionRange { min: 0, max: KRAFT_VERSION_LATEST });
    supported
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_strings_parse_as_in_kafka() {
        let level = |text: &str| text.parse::<MetadataVersion>().map(MetadataVersion::level).ok();
        for (text, expected) in [
            ("4.3", Some(30)),
            ("4.3.1", Some(30)),
            ("4.3-IV0", Some(30)),
            ("4.2", Some(29)),
            ("4.2-IV0", Some(28)),
            ("3.3-IV3", Some(7)),
            ("3.3", Some(7)),
            ("4.4", Some(33)),
            ("4.4-IV0", Some(31)),
            ("4.5", None),
            ("4.5-IV0", None),
            ("3.3-IV0", None),
            ("", None),
            ("4", None),
            ("ä.ö.ü", None),
        ] {
            assert_eq!(level(text), expected, "{text}");
        }
    }

    #[test]
    fn table_has_row_for_every_level() {
        let names: Vec<_> = MetadataVersion::all().map(|version| (version.level(), version.name())).collect();
        assert_eq!(names.first(), Some(&(7, "3.3-IV3")));
        assert_eq!(names.last(), Some(&(34, "4.5-IV0")));
        assert_eq!(MetadataVersion::LATEST_PRODUCTION.name(), "4.4-IV2");
        assert_eq!(MetadataVersion::DEFAULT.name(), "4.3-IV0");
        assert_eq!(MetadataVersion::from_level(6), None);
        assert_eq!(MetadataVersion::from_level(35), None);
    }

    #[test]
    fn downgrade_is_lossless_only_without_format_change() {
        let changed = |a: &str, b: &str| {
            a.parse::<MetadataVersion>().unwrap().format_changed_between(b.parse().unwrap())
        };
        assert!(!changed("4.3", "4.3"));
        assert!(changed("4.3", "4.2"));
        assert!(!changed("4.4-IV0", "4.3"));
        assert!(changed("4.4-IV1", "4.4-IV0"));
        assert!(changed("4.4-IV2", "4.4-IV1"));
        assert!(!changed("4.2", "4.0-IV1"));
        assert!(changed("4.0-IV1", "4.0-IV0"));
        assert!(!changed("4.0-IV0", "3.7-IV2"));
        assert!(changed("3.7-IV1", "3.7-IV2"));
    }

    #[test]
    fn default_feature_levels_depend_on_metadata_version() {
        let levels = |text: &str| {
            let version: MetadataVersion = text.parse().unwrap();
            FEATURES.iter().map(|feature| feature.default_level(version)).collect::<Vec<_>>()
        };
        assert_eq!(levels("4.4-IV0"), [1, 1, 2, 1, 2]);
        assert_eq!(levels("4.3"), [1, 1, 1, 1, 2]);
        assert_eq!(levels("4.0"), [0, 1, 0, 0, 2]);
        assert_eq!(levels("4.0-IV0"), [0, 1, 0, 0, 0]);
        assert_eq!(levels("3.9"), [0; 5]);
    }

    #[test]
    fn elr_requires_metadata_version_23() {
        let elr = feature_by_name(ELIGIBLE_LEADER_REPLICAS_VERSION).unwrap();
        let levels = |level| BTreeMap::from([(METADATA_VERSION.to_string(), level)]);
        assert_eq!(elr.unmet_dependency(1, &levels(23)), None);
        assert_eq!(elr.unmet_dependency(0, &levels(7)), None);
        assert_eq!(
            elr.unmet_dependency(1, &levels(22)).unwrap(),
            "eligible.leader.replicas.version could not be set to 1 because it depends on metadata.version level 23"
        );
    }

    #[test]
    fn record_versions_depend_on_metadata_version() {
        let versions = |level| {
            let version = MetadataVersion::from_level(level).unwrap();
            [
                version.register_broker_record_version(),
                version.partition_record_version(),
                version.fetch_request_version(),
                version.list_offsets_request_version(),
            ]
        };
        assert_eq!(versions(7), [1, 0, 13, 7]);
        assert_eq!(versions(9), [2, 0, 14, 8]);
        assert_eq!(versions(17), [3, 1, 15, 8]);
        assert_eq!(versions(23), [3, 2, 17, 9]);
        assert_eq!(versions(30), [4, 2, 18, 11]);
    }
}
