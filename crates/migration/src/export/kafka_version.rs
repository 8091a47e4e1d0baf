//! The release of the Kafka to which a cluster returns.

use std::fmt;
use std::str::FromStr;

use ottla_metadata::config::StaticConfig;
use ottla_security::json;
use serde::{Deserialize, Serialize};

use super::has_topic_ids;
use crate::tree::Tree;
use crate::znodes::paths;

/// Maximum number of JSON values in the znode of the features.
const VALUE_COUNT_MAX: usize = 10_000;

/// A release of Apache Kafka with ZooKeeper, as major and minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KafkaVersion(pub u8, pub u8);

impl KafkaVersion {
    const OLDEST: Self = Self(2, 4);
    const NEWEST: Self = Self(3, 9);

    /// Returns the release that has written `tree` and runs with `config`, as far as they show. ZooKeeper
    /// does not record it, but each release creates the parents of the znodes that it knows. Of the releases
    /// that leave the same znodes this is the oldest, except for 3.3 to 3.9: these load all of each other's
    /// znodes, so choosing the newest loses no setting.
    #[must_use]
    pub fn infer(tree: &Tree, config: &StaticConfig) -> Self {
        let introduced = [
            (paths::FEATURE, Self(2, 7)),
            (paths::IP_CONFIGS, Self(2, 7)),
            ("/kafka-acl/User", Self::NEWEST),
        ];

        let present = introduced.into_iter().filter_map(|(path, version)| tree.get(path).map(|_| version));
        let with_ids = has_topic_ids(tree).then_some(Self(2, 8));
        let with_features = has_protocol_3_3(tree).then_some(Self::NEWEST);
        let protocol = config.get("inter.broker.protocol.version").and_then(|text| text.parse().ok());

        present.chain(with_ids).chain(with_features).chain(protocol).max().unwrap_or(Self::OLDEST)
    }

    /// Returns the reason why something from the release `since` is left out, or `None` if this one has it.
    pub(super) fn lacks(self, since: Self) -> Option<String> {
        (self < since)
            .then(|| format!("Kafka {self} lacks it (if {since} or later will run, pass --kafka-version)"))
    }
}

/// Returns `true` if a controller with `inter.broker.protocol.version` 3.3 or later has written `tree`.
pub(super) fn has_protocol_3_3(tree: &Tree) -> bool {
    let features = tree.get(paths::FEATURE);
    let features = features.and_then(|znode| json::parse(&znode.data, VALUE_COUNT_MAX).ok());
    features.is_some_and(|content| content["version"] == 2)
}

impl FromStr for KafkaVersion {
    type Err = String;

    /// Parses `3.9`, `3.9.1` or `3.9-IV0`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut numbers = text.trim().split(['.', '-']).map(|number| number.parse().ok());
        let version = numbers.next().flatten().zip(numbers.next().flatten());
        let version = version.map(|(major, minor)| Self(major, minor));
        let oldest = Self::OLDEST;
        let newest = Self::NEWEST;
        let version = version.filter(|version| (oldest..=newest).contains(version));
        version.ok_or_else(|| format!("expected a release of Kafka from {oldest} to {newest}"))
    }
}

impl fmt::Display for KafkaVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}
