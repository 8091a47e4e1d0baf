//! The move of a KRaft cluster from Apache Kafka to Ottla, and back
//! (docs/design/membership.md#zookeeper-takeover).

pub mod program;
pub mod roll;
pub mod survey;
pub mod way_back;

use ottla_metadata::features::{METADATA_VERSION, MetadataVersion};

/// Formats a level: by name for a known `metadata.version`, and otherwise as a number.
pub fn level_name(feature: &str, level: i16) -> String {
    match MetadataVersion::from_level(level) {
        Some(version) if feature == METADATA_VERSION => version.to_string(),
        _ => level.to_string(),
    }
}
