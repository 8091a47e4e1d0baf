//! `meta.properties`, the Java properties file that identifies the node and cluster of a log directory.
//!
//! ```text
//! #
//! #Tue Nov 24 09:43:00 UTC 2026          (written by Java, skipped by us)
//! version=1
//! cluster.id=MkU3OEVBNTcwNTJENDM2Qg
//! node.id=1
//! directory.id=bzh7CNKcYlDFnFAt1VcTSA
//! ```
//!
//! Source: Kafka `MetaProperties`, `MetaPropertiesEnsemble`; `java.util.Properties`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use ottla_protocol::collect::CollectTree;
use ottla_protocol::properties::escape_value;
use ottla_protocol::text::{Encoding, decode_lossy};
use ottla_protocol::types::{BrokerId, DirectoryId};

use crate::error::StorageError;
use crate::io::{Disk, read_file, replace_file};

const FILE_SIZE_MAX: u64 = 1 << 20;

/// Directory ids below this value are reserved (`DirectoryId.reserved`).
const RESERVED_DIRECTORY_IDS: u128 = 100;

/// Contents of `meta.properties`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// Format version: 1, or 0 in a directory from ZooKeeper mode.
    pub version: i32,
    /// Id of the cluster. Always present in version 1.
    pub cluster_id: Option<String>,
    /// Id of the node. Always present in version 1.
    pub node_id: Option<BrokerId>,
    /// Id of this directory.
    pub directory_id: Option<DirectoryId>,
}

/// Failure to read or validate `meta.properties`.
#[derive(Debug, thiserror::Error)]
pub enum MetaPropertiesError {
    /// The content is invalid.
    #[error("{path}: {reason}", path = path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// Description of the problem.
        reason: String,
    },
    /// Two directories of one node contradict each other.
    #[error("{first} and {second} {reason}", first = first.display(), second = second.display())]
    Disagree {
        /// The first directory.
        first: PathBuf,
        /// The second directory.
        second: PathBuf,
        /// Description of the conflict.
        reason: &'static str,
    },
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl MetaProperties {
    /// Creates version 1 properties for this cluster, node and directory.
    #[must_use]
    pub const fn new(cluster_id: String, node_id: BrokerId, directory_id: DirectoryId) -> Self {
        Self {
            version: 1,
            cluster_id: Some(cluster_id),
            node_id: Some(node_id),
            directory_id: Some(directory_id),
        }
    }

    /// Reads the file. Returns `None` if it does not exist.
    ///
    /// Errors: the file is unreadable or malformed.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, MetaPropertiesError> {
        let Some(bytes) = read_file(disk, path, FILE_SIZE_MAX)? else { return Ok(None) };
        Self::parse(&bytes)
            .map(Some)
            .map_err(|reason| MetaPropertiesError::Malformed { path: path.to_path_buf(), reason })
    }

    /// Replaces the file durably. Blocks on disk I/O.
    pub fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
        replace_file(disk, path, self.format().as_bytes())
    }

    /// Parses the file's content. Version 0 is that of a broker with ZooKeeper, and may lack every id.
    ///
    /// Errors: the reason why it is malformed. A file without a version, such as an empty one, is malformed
    /// here, whereas Kafka takes it for version 0.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let properties = parse_properties(bytes);
        let version = match properties.get("version").map(String::as_str) {
            None => return Err("no version".to_owned()),
            Some("0") => 0,
            Some("1") => 1,
            Some(other) => return Err(format!("unsupported version `{other}`")),
        };

        let id_key = if version == 0 { "broker.id" } else { "node.id" };
        let node_id = properties.get(id_key).map(|text| match text.parse() {
            Ok(id) if id >= 0 => Ok(BrokerId(id)),
            _ => Err(format!("{id_key} `{text}` is not a valid node id")),
        });
        let directory_id = properties.get("directory.id").map(|text| {
            let id = DirectoryId(text.parse().map_err(|error| format!("directory.id: {error}"))?);
            let is_reserved = id.0.as_u128() < RESERVED_DIRECTORY_IDS;
            if is_reserved { Err(format!("directory.id {id} is reserved")) } else { Ok(id) }
        });

        let properties = Self {
            version,
            cluster_id: properties.get("cluster.id").cloned(),
            node_id: node_id.transpose()?,
            directory_id: directory_id.transpose()?,
        };

        if version == 1 && properties.cluster_id.is_none() {
            return Err("no cluster.id".to_owned());
        }
        if version == 1 && properties.node_id.is_none() {
            return Err("no node.id".to_owned());
        }
        Ok(properties)
    }

    fn format(&self) -> String {
        let mut text = format!("#\nversion={}\n", self.version);
        let node_id = self.node_id.map(|id| id.to_string());
        let directory_id = self.directory_id.map(|id| id.to_string());

        let id_key = if self.version == 0 { "broker.id" } else { "node.id" };
        let pairs = [("cluster.id", &self.cluster_id), (id_key, &node_id), ("directory.id", &directory_id)];
        for (key, value) in pairs {
            if let Some(value) = value {
                writeln!(text, "{key}={}", escape_value(value)).expect("writing to a String cannot fail");
            }
        }
        text
    }
}

/// Checks that the directories of one node agree on cluster and node, and that no two have the same id.
pub fn check_agreement<'a>(
    directories: impl IntoIterator<Item = (&'a Path, &'a MetaProperties)>,
) -> Result<(), MetaPropertiesError> {
    let mut seen: Vec<(&Path, &MetaProperties)> = Vec::new();
    for (path, properties) in directories {
        for (other_path, other) in &seen {
            let reason = if properties.cluster_id != other.cluster_id {
                "belong to different clusters"
            } else if properties.node_id != other.node_id {
                "belong to different nodes"
            } else if properties.directory_id.is_some() && properties.directory_id == other.directory_id {
                "have the same directory.id"
            } else {
                continue;
            };
            return Err(MetaPropertiesError::Disagree {
                first: other_path.to_path_buf(),
                second: path.to_path_buf(),
                reason,
            });
        }

        seen.push((path, properties));
    }
    Ok(())
}

/// Parses a Java properties file. The last value of a repeated key wins. A file with a malformed escape has
/// no keys, so it is rejected, as by Kafka.
fn parse_properties(bytes: &[u8]) -> BTreeMap<String, String> {
    let text = decode_lossy(bytes, Encoding::Latin1);
    ottla_protocol::properties::parse_properties(&text).unwrap_or_default().into_iter().collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::simulated::SimulatedDisk;

    fn parse(text: &str) -> Result<MetaProperties, String> {
        MetaProperties::parse(text.as_bytes())
    }

    fn example() -> MetaProperties {
        let directory_id = DirectoryId("bzh7CNKcYlDFnFAt1VcTSA".parse().unwrap());
        MetaProperties::new("MkU3OEVBNTcwNTJENDM2Qg".to_owned(), BrokerId(1), directory_id)
    }

    #[test]
    fn file_written_by_java_is_parsed() {
        let text = "#\n#Tue Nov 24 09:43:00 UTC 2026\nnode.id=1\ndirectory.id=bzh7CNKcYlDFnFAt1VcTSA\nversion=1\n\
                    cluster.id=MkU3OEVBNTcwNTJENDM2Qg\n";
        assert_eq!(parse(text), Ok(example()));
    }

    #[test]
    fn properties_round_trip() {
        let disk = SimulatedDisk::new(0);
        let path = Path::new("/meta.properties");
        assert_eq!(MetaProperties::read(&disk, path).unwrap(), None);
        for cluster_id in ["plain", " a=b:c#d!e\\f\tg\nh ", "Überlingen", "日本"] {
            let properties = MetaProperties { cluster_id: Some(cluster_id.to_owned()), ..example() };
            properties.write(&disk, path).unwrap();
            assert_eq!(MetaProperties::read(&disk, path).unwrap(), Some(properties));
        }
    }

    #[test]
    fn version_0_uses_broker_id() {
        let expected =
            MetaProperties { version: 0, cluster_id: None, node_id: Some(BrokerId(7)), directory_id: None };
        assert_eq!(parse("version=0\nbroker.id=7\n"), Ok(expected));
    }

    #[test]
    fn invalid_files_are_rejected_with_reason() {
        for (text, reason) in [
            ("", "no version"),
            ("version=2\n", "unsupported version `2`"),
            ("version=1\nnode.id=1\n", "no cluster.id"),
            ("version=1\ncluster.id=a\n", "no node.id"),
            ("version=1\ncluster.id=a\nnode.id=x\n", "node.id `x` is not a valid node id"),
            ("version=1\ncluster.id=a\nnode.id=-1\n", "node.id `-1` is not a valid node id"),
            (
                "version=1\ncluster.id=a\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAQ\n",
                "directory.id AAAAAAAAAAAAAAAAAAAAAQ is reserved",
            ),
        ] {
            assert_eq!(parse(text), Err(reason.to_owned()));
        }
        assert!(parse("version=1\ncluster.id=a\nnode.id=1\ndirectory.id=short\n").is_err());
    }

    #[test]
    fn parser_follows_java_rules() {
        let text = b"  # comment\n! comment\n\na = 1\nb:2\nc 3\nd\ne=\\\n   joined\nf\\ g=\\u0041\\t\\x\nh==i\nk=1\rk=2\r\nl=\\";
        let expected = [
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("d", ""),
            ("e", "joined"),
            ("f g", "A\tx"),
            ("h", "=i"),
            ("k", "2"),
            ("l", ""),
        ];
        let expected: BTreeMap<_, _> =
            expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        assert_eq!(parse_properties(text), expected);
    }

    #[test]
    fn conflicting_directories_are_rejected() {
        let a = Path::new("/a");
        let b = Path::new("/b");
        let mine = example();
        let other = MetaProperties { directory_id: None, ..example() };
        assert!(check_agreement([(a, &mine), (b, &other)]).is_ok());
        for (wrong, reason) in [
            (
                MetaProperties { cluster_id: Some("x".into()), ..other.clone() },
                "belong to different clusters",
            ),
            (MetaProperties { node_id: Some(BrokerId(2)), ..other.clone() }, "belong to different nodes"),
            (mine.clone(), "have the same directory.id"),
        ] {
            let error = check_agreement([(a, &mine), (b, &wrong)]).unwrap_err();
            assert_eq!(error.to_string(), format!("/a and /b {reason}"));
        }
    }
}
