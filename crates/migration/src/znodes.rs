//! The paths and contents of Kafka's znodes, from Kafka 0.8 to 3.9.
//!
//! A znode keeps its old version until Kafka rewrites it, so decoding goes by the fields, and uses `version`
//! only to reject newer formats. Encoding writes what Kafka 2.4 and later can read. Source: Kafka `ZkData`.

mod cluster;
mod configs;
pub mod paths;
mod sanitizer;
mod security;
mod topics;

pub use cluster::{
    BrokerZnode, ClusterIdZnode, ControllerEpochZnode, ControllerZnode, FeatureZnode, MigrationZnode,
    ProducerIdBlockZnode,
};
pub use configs::{ConfigZnode, SCRAM_MECHANISMS, decode_scram_credential, encode_scram_credential};
use ottla_config::problem::Problem;
pub use sanitizer::{DEFAULT_ENTITY, desanitize, entity_name, entity_znode_name, sanitize};
pub use security::{AclEntry, AclsZnode, LITERAL, PREFIXED, TokenZnode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
pub use topics::{PartitionRequest, PartitionRequestsZnode, PartitionStateZnode, TopicZnode};

use crate::tree::Tree;

/// A znode that cannot be decoded. The message never quotes the content, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZnodeError {
    /// The content is not in the format of its path.
    #[error("the content is malformed ({0}): repair or delete the znode")]
    Malformed(String),
    /// The content is in a format that Apache Kafka does not write.
    #[error("unknown version {0}: only the znodes of Apache Kafka up to 3.9 can be read")]
    UnknownVersion(i64),
}

/// The JSON content of one kind of znode.
pub trait Content: Serialize + DeserializeOwned {
    /// The highest `version` that Kafka 3.9 writes.
    const VERSION_MAX: i64;

    /// Returns the `version` to write.
    fn version(&self) -> i64 {
        Self::VERSION_MAX
    }

    /// Decodes the content of a znode. Unknown fields are ignored.
    ///
    /// Errors: the content is malformed, or has an unknown version.
    fn decode(data: &[u8]) -> Result<Self, ZnodeError> {
        decode_json(data)
    }

    /// Encodes the content of a znode.
    fn encode(&self) -> Vec<u8> {
        encode_json(self.version(), self)
    }
}

/// Decodes the znode at `path`. Returns `None` if it is absent or has no content.
///
/// Errors: a blocker that names the znode, if it cannot be decoded.
pub fn read<T: Content>(tree: &Tree, path: &str) -> Result<Option<T>, Problem> {
    let znode = tree.get(path).filter(|znode| !znode.data.is_empty());
    let content = znode.map(|znode| T::decode(&znode.data)).transpose();
    content.map_err(|error| Problem::blocker(path, error.to_string()))
}

fn decode_json<T: Content>(data: &[u8]) -> Result<T, ZnodeError> {
    #[derive(Deserialize)]
    struct Header {
        #[serde(default, deserialize_with = "number_or_text")]
        version: i64,
    }

    // Serde would also fill a struct from an array.
    if !data.trim_ascii_start().starts_with(b"{") {
        return Err(ZnodeError::Malformed("not a JSON object".into()));
    }

    let Header { version } = serde_json::from_slice(data).map_err(|error| malformed(&error))?;
    if !(0..=T::VERSION_MAX).contains(&version) {
        return Err(ZnodeError::UnknownVersion(version));
    }
    serde_json::from_slice(data).map_err(|error| malformed(&error))
}

fn encode_json(version: impl Serialize, content: &impl Serialize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Versioned<V, T> {
        version: V,
        #[serde(flatten)]
        content: T,
    }
    serde_json::to_vec(&Versioned { version, content }).expect("contents are structs with plain fields")
}

fn malformed(error: &serde_json::Error) -> ZnodeError {
    let message = error.to_string();
    // Other messages about the data quote the value, which may be a secret.
    if !error.is_data() || message.starts_with("missing field") {
        return ZnodeError::Malformed(message);
    }
    ZnodeError::Malformed(format!("unexpected value at line {} column {}", error.line(), error.column()))
}

/// Deserializes an integer that Kafka writes as a number or as a string.
fn number_or_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Integer {
        Number(i64),
        Text(String),
    }

    match Integer::deserialize(deserializer)? {
        Integer::Number(number) => Ok(number),
        Integer::Text(text) => text.parse().map_err(serde::de::Error::custom),
    }
}

/// Serializes a value as a string.
fn as_text<S: serde::Serializer>(value: &impl std::fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}
