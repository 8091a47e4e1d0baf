//! The records of `_schemas`, in the format of Confluent's registry.
//!
//! Compaction compares the bytes of keys, so the order of their fields must not change.

use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};
use ottla_metadata::inventory::StateKind;
use ottla_security::json;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::attributes::{self, Attributes};
use crate::framing::Guid;
use crate::schema::SchemaType;
use crate::subject;

/// Maximum number of JSON values in the value of a record.
pub(crate) const RECORD_VALUE_COUNT_MAX: usize = 50_000;

/// The header with the user whose share of the memory a record uses. A schema with it has the text that
/// Ottla prints.
pub const USER_HEADER: &str = "ottla-user";
/// The field of a version or a setting with its [owner](crate::import::Import::owner), if a mirror has
/// written it.
pub(crate) const OWNER_FIELD: &str = "ottlaMirror";
/// The start of the subject of a [`Key::Import`]. The mirror's name follows.
const IMPORT_PREFIX: &str = "__ottla.mirror.";
/// The start of the subject of a [`Key::Recoveries`]. The cluster's id follows.
const RECOVERIES_PREFIX: &str = "__ottla.recoveries.";

/// A record to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key, as JSON. It names the type of the record and its subject.
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The value of [`USER_HEADER`], or empty for no header.
    pub user: Arc<str>,
}

/// A version of a subject that a schema refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The full name in Avro, the import path in Protobuf, or the `$ref` in JSON Schema.
    pub name: String,
    /// The subject, by default in the context of the referring schema.
    pub subject: String,
    /// The number of the version within its subject.
    pub version: i32,
}

/// The content that has one id.
#[derive(Debug)]
pub(crate) struct Schema {
    pub schema_type: SchemaType,
    pub text: Arc<str>,
    pub references: Vec<Reference>,
    pub metadata: Option<Box<Value>>,
    pub rule_set: Option<Box<Value>>,
    /// The MD5 hash of the text, the references and the attributes, unless the record has stored another.
    pub guid: Guid,
    /// The SHA-256 hash of its comparable text, or `None` if it does not parse. It is computed on demand.
    pub fingerprint: OnceLock<Option<[u8; 32]>>,
    /// The same after normalization.
    pub normalized_fingerprint: OnceLock<Option<[u8; 32]>>,
    /// The same with the message indexes of `protoc`.
    pub compiled_fingerprint: OnceLock<Option<[u8; 32]>>,
    /// The same without indexes for maps and groups.
    pub unpositioned_fingerprint: OnceLock<Option<[u8; 32]>>,
}

impl Schema {
    pub fn new(
        schema_type: SchemaType,
        text: Arc<str>,
        references: Vec<Reference>,
        attributes: Attributes,
    ) -> Self {
        // The GUID must be the one that Confluent's registry computes, because records can name it.
        let mut hash = Md5::new_with_prefix(&*text);
        for Reference { name, subject, version } in &references {
            hash.update(name);
            hash.update(subject);
            hash.update(version.to_be_bytes());
        }
        for value in attributes.values() {
            attributes::add_to_guid(value, &mut hash);
        }
        let guid = Guid(hash.finalize().into());

        let Attributes { metadata, rule_set } = attributes;
        Self {
            schema_type,
            text,
            references,
            metadata,
            rule_set,
            guid,
            fingerprint: OnceLock::new(),
            normalized_fingerprint: OnceLock::new(),
            compiled_fingerprint: OnceLock::new(),
            unpositioned_fingerprint: OnceLock::new(),
        }
    }

    /// Returns `true` if everything but the text is equal.
    pub fn has_same_attributes(&self, other: &Self) -> bool {
        self.schema_type == other.schema_type
            && self.references == other.references
            && self.version_property() == other.version_property()
            && attributes::is_equivalent(self.metadata.as_deref(), other.metadata.as_deref())
            && attributes::is_equivalent(self.rule_set.as_deref(), other.rule_set.as_deref())
    }

    /// Returns a copy of the metadata and the rule set.
    pub fn attributes(&self) -> Attributes {
        Attributes { metadata: self.metadata.clone(), rule_set: self.rule_set.clone() }
    }

    pub const fn has_attributes(&self) -> bool {
        self.metadata.is_some() || self.rule_set.is_some()
    }

    /// Returns `true` if one of its rules [prevents validation](attributes::prevents_validation).
    pub fn prevents_validation(&self) -> bool {
        self.rule_set.as_deref().is_some_and(|rules| attributes::prevents_validation(rules, self.schema_type))
    }

    pub fn version_property(&self) -> Option<&str> {
        self.metadata.as_ref()?["properties"][attributes::VERSION_PROPERTY].as_str()
    }

    /// Returns the fields that records and responses share. Empty ones are omitted.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        if self.schema_type != SchemaType::Avro {
            fields.insert("schemaType".to_owned(), json!(self.schema_type));
        }
        if !self.references.is_empty() {
            fields.insert("references".to_owned(), json!(self.references));
        }
        if let Some(metadata) = self.metadata.as_deref() {
            fields.insert("metadata".to_owned(), metadata.clone());
        }
        if let Some(rule_set) = self.rule_set.as_deref() {
            fields.insert("ruleSet".to_owned(), rule_set.clone());
        }

        fields.insert("schema".to_owned(), (*self.text).into());
        fields
    }
}

/// The kinds of settings of a subject, a context or the whole registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Setting {
    /// The compatibility level, and the other rules for new versions.
    Config,
    /// The kinds of changes that are allowed.
    Mode,
}

impl Setting {
    /// Returns the first segment of its paths.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Mode => "mode",
        }
    }
}

/// A key that Ottla understands. The subject of a global setting is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(Arc<str>, i32),
    Setting(Setting, Arc<str>),
    /// Its value has the version up to which the subject is soft-deleted.
    DeleteSubject(Arc<str>),
    /// Removes the soft-deleted versions.
    ClearSubject(Arc<str>),
    /// The highest id of a context. It is a NOOP record, whose value other registries ignore.
    HighestId(Arc<str>),
    /// The [`Import`](crate::import::Import) of the mirror with this name. It is a NOOP record too.
    Import(Arc<str>),
    /// The number of recoveries of the cluster with this id whose lost ids are skipped. It is a NOOP record.
    /// With a node's id in its name, it identifies that node's last start on a copy instead.
    Recoveries(Arc<str>),
    /// An *association*, which tells serializers the subject of a topic: the topic, and the whole key. Only
    /// other registries write it.
    Association(Arc<str>, Bytes),
}

// A new key does not compile until it names its row of the inventory.
const _: fn(&Key) -> StateKind = |key| match key {
    Key::Schema(..)
    | Key::DeleteSubject(_)
    | Key::ClearSubject(_)
    | Key::HighestId(_)
    | Key::Recoveries(_) => StateKind::Schemas,
    Key::Setting(Setting::Config | Setting::Mode, _) | Key::Association(..) => StateKind::SchemaSettings,
    Key::Import(_) => StateKind::Mirrors,
};

impl Key {
    /// Parses the key of a record. Returns `None` for a type that has no effect here.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, serde_json::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Fields {
            keytype: String,
            subject: Option<String>,
            version: Option<i32>,
            resource_name: Option<Arc<str>>,
        }

        let Fields { keytype, subject, version, resource_name } = serde_json::from_slice::<Fields>(bytes)?;

        // One subject has several spellings, such as `:.:orders-value` and `orders-value`.
        let name =
            || subject::qualify(subject::DEFAULT_CONTEXT, subject.as_deref().unwrap_or_default()).into();

        Ok(match (&*keytype, &subject, version) {
            ("SCHEMA", Some(_), Some(version)) => Some(Self::Schema(name(), version)),
            ("SCHEMA", ..) => return Err(serde::de::Error::custom("the key lacks its subject or version")),
            ("CONFIG", ..) => Some(Self::Setting(Setting::Config, name())),
            ("MODE", ..) => Some(Self::Setting(Setting::Mode, name())),
            ("DELETE_SUBJECT", Some(_), _) => Some(Self::DeleteSubject(name())),
            ("CLEAR_SUBJECT", ..) => Some(Self::ClearSubject(name())),
            ("ASSOC", ..) => {
                resource_name.map(|topic| Self::Association(topic, Bytes::copy_from_slice(bytes)))
            }
            ("NOOP", Some(subject), _) => Some(Self::of_noop(subject)),
            _ => None,
        })
    }

    /// Returns the key of a NOOP record, whose subject says which of Ottla's own values it has.
    fn of_noop(name: &str) -> Self {
        if let Some(mirror) = name.strip_prefix(IMPORT_PREFIX) {
            Self::Import(mirror.into())
        } else if let Some(cluster_id) = name.strip_prefix(RECOVERIES_PREFIX) {
            Self::Recoveries(cluster_id.into())
        } else if name == subject::qualify(subject::ALL_CONTEXTS, "") {
            Self::HighestId(subject::ALL_CONTEXTS.into())
        } else {
            Self::HighestId(subject::split(name).0.into())
        }
    }

    /// Returns the key as Ottla writes it. It is formatted by hand, to keep the order of its fields.
    pub fn to_bytes(&self) -> Bytes {
        let (keytype, subject) = match self {
            Self::Schema(subject, version) => {
                let subject = json!(subject);
                return format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#
                )
                .into();
            }
            Self::Association(_, bytes) => return bytes.clone(),
            Self::Setting(Setting::Config, subject) => ("CONFIG", subject),
            Self::Setting(Setting::Mode, subject) => ("MODE", subject),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", subject),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", subject),
            Self::HighestId(context) => ("NOOP", &format!(":{context}:").into()),
            Self::Import(mirror) => ("NOOP", &format!("{IMPORT_PREFIX}{mirror}").into()),
            Self::Recoveries(cluster_id) => ("NOOP", &format!("{RECOVERIES_PREFIX}{cluster_id}").into()),
        };

        let subject = if subject.is_empty() { Value::Null } else { json!(subject) };
        format!(r#"{{"keytype":"{keytype}","subject":{subject},"magic":0}}"#).into()
    }

    pub fn record(&self, value: &Value, user: &Arc<str>) -> Record {
        Record { key: self.to_bytes(), value: Some(value.to_string().into()), user: Arc::clone(user) }
    }
}

/// One version of a subject.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub id: i32,
    pub schema: Arc<Schema>,
    /// `true` if it is soft-deleted: its id still resolves.
    pub is_deleted: bool,
    /// The value of [`USER_HEADER`]. It is empty if another registry wrote the text, or if it was imported.
    pub user: Arc<str>,
    /// The value of [`OWNER_FIELD`].
    pub owner: Option<Arc<str>>,
    /// Estimated bytes of memory.
    pub size: usize,
}

impl Version {
    /// Parses the value of a version's record. Errors: it has another shape, or too many JSON values.
    pub fn parse(
        subject: Arc<str>,
        number: i32,
        value: &[u8],
        user: Arc<str>,
    ) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Fields {
            id: i32,
            schema: Arc<str>,
            schema_type: Option<SchemaType>,
            references: Option<Vec<Reference>>,
            #[serde(default, deserialize_with = "json::optional_field")]
            metadata: Option<Box<Value>>,
            #[serde(default, deserialize_with = "json::optional_field")]
            rule_set: Option<Box<Value>>,
            md5: Option<String>,
            deleted: Option<bool>,
            ottla_mirror: Option<Arc<str>>,
        }

        json::check_value_count(value, RECORD_VALUE_COUNT_MAX)?;
        let fields = serde_json::from_slice::<Fields>(value)?;

        let schema_type = fields.schema_type.unwrap_or_default();
        let references = fields.references.unwrap_or_default();
        let attributes = Attributes { metadata: fields.metadata, rule_set: fields.rule_set };
        let mut schema = Schema::new(schema_type, fields.schema, references, attributes);

        // A stored GUID takes precedence over the computed one. See `Self::record`.
        if let Some(guid) = fields.md5.and_then(|text| STANDARD.decode(text).ok()?.try_into().ok()) {
            schema.guid = Guid(guid);
        }

        let size = memory_of(&subject, &schema) + fields.ottla_mirror.as_deref().map_or(0, str::len);
        Ok(Self {
            subject,
            number,
            id: fields.id,
            schema: Arc::new(schema),
            is_deleted: fields.deleted == Some(true),
            user,
            owner: fields.ottla_mirror,
            size,
        })
    }

    pub fn key(&self) -> Key {
        Key::Schema(Arc::clone(&self.subject), self.number)
    }

    pub fn context(&self) -> &str {
        subject::split(&self.subject).0
    }

    /// Returns the schema's fields with the subject, the version and the id.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = self.schema.fields();
        let own = [("subject", json!(self.subject)), ("version", json!(self.number)), ("id", json!(self.id))];
        fields.extend(own.map(|(name, value)| (name.to_owned(), value)));
        fields
    }

    pub fn record(&self) -> Record {
        let mut value = Value::from(self.fields());
        value["deleted"] = self.is_deleted.into();
        if let Some(owner) = &self.owner {
            value[OWNER_FIELD] = json!(owner);
        }

        // The GUID is stored if a replay could compute another: the registry that wrote the schema may have
        // hashed its attributes differently, and a mirror may have moved the references to a retired subject.
        let has_moved =
            self.schema.references.iter().any(|reference| subject::is_retired(&reference.subject));
        if self.schema.has_attributes() || has_moved {
            value["md5"] = STANDARD.encode(self.schema.guid.0).into();
        }

        self.key().record(&value, &self.user)
    }
}

/// Returns the estimated bytes of a version with its index entries.
pub(crate) fn memory_of(subject: &str, schema: &Schema) -> usize {
    let values =
        [&schema.metadata, &schema.rule_set].into_iter().flatten().map(|value| memory_of_value(value));
    let references =
        schema.references.iter().map(|reference| 250 + reference.name.len() + 2 * reference.subject.len());
    700 + subject.len() + schema.text.len() + values.chain(references).sum::<usize>()
}

/// Returns the estimated bytes of a parsed JSON value.
pub(crate) fn memory_of_value(value: &Value) -> usize {
    32 + match value {
        Value::String(text) => text.len(),
        Value::Array(items) => 128 + items.iter().map(memory_of_value).sum::<usize>(),
        Value::Object(members) => {
            640 + members
                .iter()
                .map(|(name, member)| 80 + name.len() + memory_of_value(member))
                .sum::<usize>()
        }
        _ => 0,
    }
}
