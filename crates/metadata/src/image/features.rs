//! The finalized feature levels.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use ottla_protocol::collect::CollectTree;

use crate::features::{ELIGIBLE_LEADER_REPLICAS_VERSION, METADATA_VERSION, MetadataVersion};

/// Finalized feature levels of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FeaturesImage {
    /// Level of `metadata.version`; `None` only before the bootstrap records are replayed.
    pub metadata_version: Option<MetadataVersion>,
    /// Levels of all other features. Features at level 0 have no entry.
    pub levels: OrdMap<Arc<str>, i16>,
}

impl FeaturesImage {
    /// Returns the metadata version, or the minimum version if the log has not set one yet.
    #[must_use]
    pub fn metadata_version_or_minimum(&self) -> MetadataVersion {
        self.metadata_version.unwrap_or(MetadataVersion::MINIMUM)
    }

    /// Returns the level of a feature, or 0 if it is disabled or unknown.
    #[must_use]
    pub fn level(&self, name: &str) -> i16 {
        match name {
            METADATA_VERSION => self.metadata_version.map_or(0, MetadataVersion::level),
            _ => self.levels.get(name).copied().unwrap_or(0),
        }
    }

    /// Returns `true` if eligible leader replicas are enabled (KIP-966).
    #[must_use]
    pub fn is_elr_enabled(&self) -> bool {
        self.level(ELIGIBLE_LEADER_REPLICAS_VERSION) >= 1
    }

    /// Returns every finalized level, including `metadata.version`, as reported by ApiVersions.
    #[must_use]
    pub fn finalized(&self) -> BTreeMap<String, i16> {
        let mut levels = self.levels.iter().map(|(name, level)| (name.to_string(), *level)).collect_map();
        if let Some(version) = self.metadata_version {
            levels.insert(METADATA_VERSION.to_string(), version.level());
        }
        levels
    }
}
