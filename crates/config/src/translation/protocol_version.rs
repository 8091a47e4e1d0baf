//! The values of `inter.broker.protocol.version`. Source: Kafka 3.9 `MetadataVersion`.

use std::str::FromStr;

/// The releases that can be taken over, each with its last internal version (`IV`).
const RELEASES: [(&str, u8); 15] = [
    ("2.4", 1),
    ("2.5", 0),
    ("2.6", 0),
    ("2.7", 2),
    ("2.8", 1),
    ("3.0", 1),
    ("3.1", 0),
    ("3.2", 0),
    ("3.3", 3),
    ("3.4", 0),
    ("3.5", 2),
    ("3.6", 2),
    ("3.7", 4),
    ("3.8", 0),
    ("3.9", 0),
];

/// The release of an `inter.broker.protocol.version` from 2.4 to 3.9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtocolVersion {
    /// The major version.
    pub major: u8,
    /// The minor version.
    pub minor: u8,
}

impl FromStr for ProtocolVersion {
    type Err = String;

    /// Parses `2.8`, `2.8-IV1` or `2.8.2`. Like Kafka, it ignores everything after a second period.
    fn from_str(text: &str) -> Result<Self, String> {
        let significant = text.trim().split('.').take(2).collect::<Vec<_>>().join(".");
        let (release, internal) = significant.split_once("-IV").unwrap_or((&significant, "0"));
        let version = release
            .split_once('.')
            .and_then(|(major, minor)| Some(Self { major: major.parse().ok()?, minor: minor.parse().ok()? }));

        let is_known = |(name, last): &(&str, u8)| {
            *name == release && internal.parse::<u8>().is_ok_and(|internal| internal <= *last)
        };
        match version {
            Some(version) if RELEASES.iter().any(is_known) => Ok(version),
            Some(version) if version < (Self { major: 2, minor: 4 }) => Err(format!(
                "{text} is too old: upgrade Kafka and raise the version to 2.4 or later before the takeover"
            )),
            _ => Err(format!("`{text}` is unknown: Ottla takes over the versions 2.4 to 3.9")),
        }
    }
}
