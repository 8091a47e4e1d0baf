//! The program that a node runs, inferred from its response to ApiVersions.

use std::fmt;

use ottla_client::ApiVersions;
use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};
use ottla_protocol::api::ApiKey;

/// A release of Apache Kafka, as its major and minor version. The protocol does not reveal the patch level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u8, pub u8);

/// The program of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    /// Ottla, with its version. Only a broker listener reports that, to a user that may describe the cluster.
    Ottla(Option<String>),
    /// Apache Kafka, with its release unless that is older than 2.4 or newer than this program knows.
    Kafka(Option<Release>),
}

/// An API key and a version that each release was the first to support, newest first. Brokers with ZooKeeper
/// have no `metadata.version` that would name their release.
const FIRST_VERSIONS: [(Release, i16, i16); 15] = [
    (Release(3, 9), ApiKey::Fetch as i16, 17),
    (Release(3, 8), ApiKey::Produce as i16, 11),
    (Release(3, 7), ApiKey::Fetch as i16, 16),
    (Release(3, 6), ApiKey::AddPartitionsToTxn as i16, 4),
    (Release(3, 5), ApiKey::Fetch as i16, 15),
    (Release(3, 4), LEADER_AND_ISR, 7),
    (Release(3, 3), ApiKey::DescribeLogDirs as i16, 4),
    (Release(3, 2), ApiKey::JoinGroup as i16, 9),
    (Release(3, 1), ApiKey::Fetch as i16, 13),
    (Release(3, 0), ApiKey::DescribeTransactions as i16, 0),
    (Release(2, 8), ApiKey::DescribeCluster as i16, 0),
    (Release(2, 7), ApiKey::Fetch as i16, 12),
    (Release(2, 6), ApiKey::DescribeClientQuotas as i16, 0),
    (Release(2, 5), ApiKey::JoinGroup as i16, 7),
    (Release(2, 4), ApiKey::AlterPartitionReassignments as i16, 0),
];

/// The key of an API that Kafka 4 has removed.
const LEADER_AND_ISR: i16 = 4;

impl Release {
    /// Returns the release that introduced a level of `metadata.version`, or `None` if the level is unknown.
    pub fn of_metadata_version(level: i16) -> Option<Self> {
        let (major, minor) = MetadataVersion::from_level(level)?.release().split_once('.')?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }
}

impl Program {
    /// Returns the program behind a broker listener or a controller listener. Ottla's version is not known.
    pub fn infer(versions: &ApiVersions) -> Self {
        if versions.range(ApiKey::OttlaQuery).is_some() {
            return Self::Ottla(None);
        }

        // A Kafka node in KRaft mode reveals its release by the highest `metadata.version` that it supports.
        if let Some(levels) = versions.supported_features().get(METADATA_VERSION) {
            return Self::Kafka(Release::of_metadata_version(*levels.end()));
        }

        let supports =
            |key, version| versions.iter().any(|(api, range)| api == key && *range.end() >= version);
        let newest = FIRST_VERSIONS.iter().find(|(_, key, version)| supports(*key, *version));
        Self::Kafka(newest.map(|(release, ..)| *release))
    }

    /// Returns `true` for Ottla.
    pub fn is_ottla(&self) -> bool {
        matches!(self, Self::Ottla(_))
    }

    /// Returns the name for JSON: `ottla` or `kafka`.
    pub fn name(&self) -> &'static str {
        if self.is_ottla() { "ottla" } else { "kafka" }
    }

    /// Returns the version, if it is known.
    pub fn version(&self) -> Option<String> {
        match self {
            Self::Ottla(version) => version.clone(),
            Self::Kafka(release) => release.map(|release| release.to_string()),
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_ottla() { "Ottla" } else { "Apache Kafka" })?;
        self.version().map_or(Ok(()), |version| write!(f, " {version}"))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::api_versions_response::{
        ApiVersion, ApiVersionsResponse, SupportedFeatureKey,
    };

    use super::*;

    fn check(apis: &[(ApiKey, i16)], metadata_version_max: Option<i16>) -> String {
        let api = |&(key, max_version): &(ApiKey, i16)| ApiVersion {
            api_key: key.into(),
            min_version: 0,
            max_version,
        };
        let feature =
            |max_version| SupportedFeatureKey { name: METADATA_VERSION.into(), min_version: 1, max_version };
        let response = ApiVersionsResponse {
            api_keys: apis.iter().map(api).collect(),
            supported_features: metadata_version_max.into_iter().map(feature).collect(),
            ..Default::default()
        };
        Program::infer(&ApiVersions::from(&response)).to_string()
    }

    #[test]
    fn kafka_release_follows_from_metadata_version_or_api_versions() {
        assert_eq!(check(&[(ApiKey::Fetch, 17)], Some(25)), "Apache Kafka 4.0");
        assert_eq!(check(&[(ApiKey::Fetch, 18)], Some(999)), "Apache Kafka");
        assert_eq!(check(&[(ApiKey::Fetch, 17)], None), "Apache Kafka 3.9");
        assert_eq!(check(&[(ApiKey::Fetch, 12), (ApiKey::DescribeCluster, 0)], None), "Apache Kafka 2.8");
        assert_eq!(check(&[(ApiKey::Fetch, 11)], None), "Apache Kafka");
    }

    #[test]
    fn ottla_is_recognized_by_its_own_api() {
        let registration = (ApiKey::ControllerRegistration, 0);
        let tokens = (ApiKey::DescribeDelegationToken, 3);
        assert_eq!(check(&[(ApiKey::OttlaQuery, 0), tokens], Some(33)), "Ottla");
        assert_eq!(check(&[(ApiKey::OttlaQuery, 0), registration], Some(33)), "Ottla");
        assert_eq!(check(&[registration, tokens], Some(33)), "Apache Kafka 4.4");
        assert_eq!(check(&[(ApiKey::Vote, 0)], Some(11)), "Apache Kafka 3.5");
    }
}
