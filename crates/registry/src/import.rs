//! The import of another registry by a mirror (docs/design/schemas.md#imports).
//!
//! ```text
//!  Contents of the source ─┐
//!                          ├─► Plan::new ─► Changes ─► POST /ottla/mirrors/NAME ─► records of _schemas
//!  local Contents ─────────┘
//! ```
//!
//! Each record that a mirror writes names it as the owner. The registry refuses a mirror's change of anything
//! else, so an outdated plan does no harm. This module does no I/O.

mod plan;

use std::collections::BTreeMap;

use ottla_protocol::record::checksum::crc32c;
use ottla_security::http::RequestPath;
use ottla_security::json;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::plan::Plan;
use crate::api::{ApiError, Code};
use crate::record::{Setting, memory_of_value};
use crate::{Entry, subject};

/// Number of ids that are skipped if an import ends without a last comparison. Copied records may have ids
/// that the source assigned after the last one. Hosted registries begin at 100,001.
pub const ID_GAP: i32 = 1_000_000;

/// The state of one mirror's import in the local registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    /// Number of earlier imports with the same name. What those have written belongs to the cluster.
    pub generation: u32,
    /// `true` while the registry assigns no ids, because the source may assign them next.
    pub is_active: bool,
    /// `true` if an operator has suspended the import with the mode READWRITE, which has skipped [`ID_GAP`]
    /// ids.
    #[serde(default)]
    pub was_suspended: bool,
    /// The [identity](identity_of) of the source's registry, once it has reported one.
    pub source: Option<u32>,
}

impl Import {
    /// Returns the owner in the records of this import, which is that of the mirror `name`.
    #[must_use]
    pub fn owner(self, name: &str) -> String {
        format!("{name}/{}", self.generation)
    }

    /// Returns `true` if a registry with this [identity](identity_of) may be the one that was imported so
    /// far. Another registry would report every imported version as missing, and so have them all retired.
    #[must_use]
    pub fn is_from(self, identity: Option<u32>) -> bool {
        self.source.is_none() || self.source == identity
    }
}

/// Returns a checksum of the cluster id in a registry's response to `GET /v1/metadata/id`, if it has one.
#[must_use]
pub fn identity_of(response: &Value) -> Option<u32> {
    let cluster_id = response["scope"]["clusters"]["kafka-cluster"].as_str()?;
    Some(crc32c(cluster_id.as_bytes()))
}

/// Returns the path of the import of the mirror `name`. `GET` returns its [`Import`], `POST` with the
/// parameters `generation` and `source` applies a [`Change`], and `DELETE` ends it. Without `complete=true`,
/// the end skips [`ID_GAP`] ids.
#[must_use]
pub fn import_path(name: &str) -> RequestPath {
    RequestPath::new(&["ottla", "mirrors", name])
}

/// Returns the path of a setting of a subject or a context, or of the global one if `scope` is empty.
#[must_use]
pub fn setting_path(kind: Setting, scope: &str) -> RequestPath {
    if scope.is_empty() { RequestPath::new(&[kind.name()]) } else { RequestPath::new(&[kind.name(), scope]) }
}

/// Returns `true` if `error` is a registry's statement that something does not exist. A 404 without one of
/// these codes may come from a proxy.
fn is_absence(error: &ApiError) -> bool {
    let codes = [Code::SubjectNotFound, Code::VersionNotFound, Code::ConfigNotFound, Code::ModeNotFound];
    codes.into_iter().any(|code| code as u32 == error.code)
}

/// All that one registry holds.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The versions by subject and number, including the soft-deleted ones.
    pub versions: BTreeMap<(String, i32), ListedVersion>,
    /// The stored configs and modes.
    pub settings: Vec<ListedSetting>,
    /// The highest id that each context has assigned, and the [id floor](subject::ALL_CONTEXTS).
    /// The schema of such an id may be deleted.
    pub highest_ids: BTreeMap<String, i32>,
}

/// One version of [`Contents`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedVersion {
    /// The schema, with its subject, number and id.
    pub entry: Entry,
    /// `true` if it is soft-deleted.
    pub is_deleted: bool,
}

/// One setting of [`Contents`], and an item of `GET /ottla/settings`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedSetting {
    /// Whether it is a config or a mode.
    pub kind: Setting,
    /// A subject or a context; empty for the global setting.
    pub scope: String,
    /// The stored object.
    #[serde(deserialize_with = "json::field")]
    pub value: Value,
}

impl ListedSetting {
    /// Returns the estimated memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.scope.len() + memory_of_value(&self.value)
    }
}

/// One atomic change of the local registry. A repetition has no effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// Activates the import, and raises the highest ids of these contexts.
    Reserve(BTreeMap<String, i32>),
    /// Adds a version, or changes whether it is soft-deleted. The ids are those that its references have at
    /// the source, in their order.
    Store(Box<ListedVersion>, Vec<i32>),
    /// Moves a version that the source has deleted permanently to its [retired subject](subject::retired).
    Retire {
        /// The subject from which the version is removed.
        subject: String,
        /// The number of the version.
        number: i32,
        /// The id that the version has here. A version with another id is left alone.
        id: i32,
    },
    /// Replaces a setting, or removes it if its value is null.
    Set(ListedSetting),
}

impl Change {
    /// Returns the `GET` request with which the source must confirm this change, if it is a removal.
    ///
    /// That the item is missing from a list is no evidence: a list omits what the mirror's user may not see,
    /// and its pages can shift.
    #[must_use]
    pub fn confirmation(&self) -> Option<RequestPath> {
        let version_path = |subject: &str, number: i32| {
            RequestPath::new(&["subjects", subject, "versions", &number.to_string()])
        };

        match self {
            Self::Retire { subject, number, .. } => {
                Some(version_path(subject, *number).with("deleted", true))
            }
            Self::Store(version, _) if version.is_deleted && !subject::is_retired(&version.entry.subject) => {
                Some(version_path(&version.entry.subject, version.entry.version))
            }
            // The global settings are never hidden, and a request for them returns their defaults.
            Self::Set(setting) if setting.value.is_null() && !setting.scope.is_empty() => {
                Some(setting_path(setting.kind, &setting.scope))
            }
            Self::Reserve(_) | Self::Store(..) | Self::Set(_) => None,
        }
    }

    /// Returns `true` if the source's `response` to [`Self::confirmation`] allows this change.
    #[must_use]
    pub fn is_confirmed_by(&self, response: &Result<Value, ApiError>) -> bool {
        // A subject that has become an alias returns the versions of another one.
        let is_alias =
            |subject: &str, found: &Value| found["subject"].as_str().is_some_and(|other| other != subject);

        // Apart from "not found", a response confirms the removal if it shows that the item was replaced: by
        // an alias, by another schema, or by a setting with nothing to copy.
        match (self, response) {
            (_, Err(error)) => is_absence(error),
            (Self::Store(version, _), Ok(found)) => is_alias(&version.entry.subject, found),
            (Self::Retire { subject, id, .. }, Ok(found)) => {
                is_alias(subject, found) || found["id"].as_i64().is_some_and(|new| new != i64::from(*id))
            }
            (Self::Set(setting), Ok(found)) => {
                plan::followed(setting.kind, &setting.scope, found, &Value::Null).is_null()
            }
            (Self::Reserve(_), Ok(_)) => false,
        }
    }

    /// Returns the name of the changed item, for a message.
    #[must_use]
    pub fn item(&self) -> String {
        match self {
            Self::Reserve(_) => "the highest ids".to_owned(),
            Self::Store(version, _) => version_name(&version.entry.subject, version.entry.version),
            Self::Retire { subject, number, .. } => version_name(subject, *number),
            Self::Set(setting) => setting_name(setting.kind, &setting.scope),
        }
    }
}

fn version_name(subject: &str, number: i32) -> String {
    format!("version {number} of the subject {subject}")
}

fn setting_name(kind: Setting, scope: &str) -> String {
    let scope = if scope.is_empty() { "the registry" } else { scope };
    format!("the {} of {scope}", kind.name())
}
