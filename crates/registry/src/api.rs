//! The REST API of Confluent's Schema Registry, as a function from a request and the state to a response and
//! the records to append.
//!
//! The caller must append those records at the offset at which the state ends. If another node has appended
//! there first, the caller must read on and decide again. That alone keeps ids unique, however many nodes
//! write.

mod access;
mod candidate;
mod delete;
mod error;
pub mod external;
mod lost_ids;
mod mirror;
mod read;
mod register;
mod settings;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_protocol::time::Timestamp;
pub use ottla_reports::report::{RegistryQuery as Request, RegistryResponse as Response};
use ottla_security::http::RequestPath;
use ottla_security::json;
use serde_json::{Value, json};

pub use self::error::{ApiError, Code};
pub use self::lost_ids::StartOnCopy;
pub(crate) use self::settings::{default_setting, is_importable};
use crate::record::{RECORD_VALUE_COUNT_MAX, Record, Version};
use crate::state::State;
use crate::subject::{self, DEFAULT_CONTEXT};
use crate::workers::Workers;

/// The media type of all responses.
pub const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// Maximum size in bytes of the body of a request.
pub const BODY_SIZE_MAX: usize = 2 << 20;
/// Maximum number of JSON values in the body of a request, of which the schema is one. The node parses the
/// body itself, and a value may take 700 bytes.
const BODY_VALUE_COUNT_MAX: usize = 10_000;
/// Maximum size in bytes of a list of schemas.
pub const LIST_SIZE_MAX: usize = 16 << 20;

/// The sender of a request, and the settings of the node that receives it.
pub struct Caller<'a> {
    /// The user's name, without `User:`. The records of the request count against this user's share of the
    /// memory.
    pub user: Arc<str>,
    /// Returns `true` if the user's ACLs allow an operation on a resource.
    pub is_allowed: &'a dyn Fn(AclOperation, ResourceType, &str) -> bool,
    /// The id of the cluster.
    pub cluster_id: &'a str,
    /// Number of times that the cluster was restored or recovered. Each may have lost schemas.
    pub recovery_count: i64,
    /// The last start of this node on a copied directory, if there was one.
    pub start_on_copy: Option<StartOnCopy>,
    /// The time of the node's wall clock.
    pub now: Timestamp,
    /// Maximum estimated size in bytes of the registry's state (`ottla.registry.memory.max.bytes`).
    pub memory_max: usize,
    /// Returns the reason why the node accepts no changes, with its remedy, or `None` if it accepts them.
    pub read_only_reason: &'a dyn Fn() -> Option<String>,
    /// Returns `true` if the topic of this name has the validation level `payload` for a part of its records.
    pub validates_payloads: &'a dyn Fn(&str) -> bool,
}

/// The result of a request.
#[derive(Debug)]
pub struct Decision {
    /// The response, which is valid once the records are committed.
    pub response: Response,
    /// The records to append as one batch.
    pub records: Vec<Record>,
    /// `true` if the response is from another subject, because the requested one lacks the schema. Whatever
    /// the request [needs](needs), a newer state may then have another response.
    pub is_fallback: bool,
}

/// The dependence of a response on the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// It is the same for every state.
    Nothing,
    /// A success is valid for any state, and takes only an index lookup.
    Index,
    /// A success is valid for any state.
    AnyState,
    /// The state must include all writes that completed before the request.
    CurrentState,
}

/// Returns how current the state must be for a successful response to `request`.
#[must_use]
pub fn needs(request: &Request) -> Needs {
    let target = Target::parse(&request.path);
    match (&*request.method, &*target.segments()) {
        (_, [] | ["v1", ..] | ["schemas", "types"]) => Needs::Nothing,
        ("GET", ["schemas", "ids" | "guids", _]) if target.parameter("format").is_none() => Needs::Index,
        ("GET", ["schemas", "ids" | "guids", _] | ["associations", ..]) | ("POST", ["subjects", _]) => {
            Needs::AnyState
        }
        // Only Ottla has this parameter. The HTTP producer and the decoders must work while `_schemas` is
        // unavailable.
        ("GET", ["subjects" | "config" | "schemas", ..]) if target.is_set("cached") => Needs::AnyState,
        _ => Needs::CurrentState,
    }
}

/// Returns the subject in the path of `request`, or an empty string if it has none.
#[must_use]
pub fn subject_of(request: &Request) -> String {
    let target = Target::parse(&request.path);
    match &*target.segments() {
        ["subjects" | "config" | "mode", name, ..] | ["compatibility", "subjects", name, ..] => {
            subject::qualify(&target.context, name)
        }
        _ => String::new(),
    }
}

/// Handles a request. Unless it [needs](needs) only an index, this may block for seconds.
#[must_use]
pub fn decide(state: &State, request: &Request, caller: &Caller<'_>, workers: &Workers) -> Decision {
    let target = Target::parse(&request.path);
    let mut call = Call {
        state,
        caller,
        target: &target,
        body: &request.body,
        workers,
        records: Vec::new(),
        skips_ids: state.is_just_promoted(),
        is_fallback: Cell::new(false),
        hidden_subjects: RefCell::default(),
    };

    let reply = target.check_parameters().and_then(|()| call.route(&request.method));

    // The first write after a promotion, a recovery or a start on a copy also stores the skip of ids, in the
    // same batch.
    if (call.skips_ids || call.has_gone_back()) && !call.records.is_empty() {
        call.skip_ids();
    }

    let body = match check_replayable(&call.records).and(reply) {
        Ok(Reply::Json(value)) => value.to_string(),
        Ok(Reply::Text(body)) => body,
        Err(error) => return Decision { response: error.into(), records: Vec::new(), is_fallback: false },
    };
    Decision {
        response: Response { status: 200, body },
        records: call.records,
        is_fallback: call.is_fallback.get(),
    }
}

/// The decoded path and query of a request.
struct Target {
    /// The context of a path that starts with `/contexts/NAME`.
    context: String,
    segments: Vec<String>,
    parameters: Vec<(String, String)>,
}

impl Target {
    fn parse(path: &str) -> Self {
        let RequestPath { mut segments, parameters } = RequestPath::parse(path);

        let mut context = DEFAULT_CONTEXT.to_owned();
        if segments.len() > 2 && segments[0] == "contexts" {
            context += segments[1].trim_matches(':').trim_start_matches('.');
            segments.drain(..2);
        }

        Self { context, segments, parameters }
    }

    fn segments(&self) -> Vec<&str> {
        self.segments.iter().map(String::as_str).collect()
    }

    fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters.iter().filter(move |(key, _)| key == name).map(|(_, value)| &**value)
    }

    fn parameter<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.parameters(name).next()
    }

    fn is_set(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Checks the query. Errors: a parameter of Confluent's API asks for something that this registry lacks.
    fn check_parameters(&self) -> Result<(), ApiError> {
        for (name, value) in &self.parameters {
            let is_unsupported = match name.as_str() {
                "findTags" => true,
                "aliases" => value.eq_ignore_ascii_case("true"),
                "resourceType" | "associationType" | "lifecycle" => self.segments == ["schemas"],
                _ => false,
            };

            if is_unsupported && !value.is_empty() {
                return Err(
                    Code::Unprocessable.error(format!("The parameter `{name}` is not supported: omit it"))
                );
            }
        }

        Ok(())
    }

    /// Returns the items that the parameters `offset` and `limit` select. An invalid value counts as missing.
    fn page<T>(&self, items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        let number = |name| self.parameter(name).and_then(|value| value.parse::<usize>().ok());
        items.skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX))
    }
}

/// The body of a successful response.
enum Reply {
    Json(Value),
    /// A body that is already encoded.
    Text(String),
}

/// A request that is being decided.
struct Call<'a> {
    state: &'a State,
    caller: &'a Caller<'a>,
    target: &'a Target,
    body: &'a str,
    workers: &'a Workers,
    /// The records that the request appends if it succeeds.
    records: Vec<Record>,
    /// `true` if a write must also skip the ids that a mirror's source may have assigned.
    skips_ids: bool,
    /// The value of [`Decision::is_fallback`]. It is a cell, because the handlers of reads take `&self`.
    is_fallback: Cell<bool>,
    /// The shared subjects that the user has been found unable to read.
    hidden_subjects: RefCell<BTreeSet<String>>,
}

impl<'a> Call<'a> {
    /// Calls the handler of the request's method and path. Most handlers return a JSON value. Long lists and
    /// bare schemas are already text, and are returned directly.
    fn route(&mut self, method: &str) -> Result<Reply, ApiError> {
        use crate::record::Setting::{Config, Mode};

        let value = match (method, &*self.target.segments()) {
            ("GET" | "POST", []) => json!({}),
            ("GET", ["associations", "resources", namespace, topic]) => {
                return self.list_associations(namespace, topic).map(Reply::Text);
            }
            ("GET", ["v1", "metadata", "id"]) => {
                let clusters = json!({ "kafka-cluster": self.caller.cluster_id, "schema-registry-cluster": "schema-registry" });
                json!({ "scope": { "path": [], "clusters": clusters } })
            }
            ("GET", ["v1", "metadata", "version"]) => {
                json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "ottla" })
            }

            // Only Ottla has these routes. They serve mirrors and restores.
            ("GET", ["ottla", "settings"]) => return self.list_settings().map(Reply::Text),
            ("GET", ["ottla", "id-floor"]) => json!({ "maxId": self.highest_id(subject::ALL_CONTEXTS) }),
            ("POST", ["ottla", "skip-ids"]) => self.skip_lost_ids()?,
            (_, ["ottla", "mirrors", name]) => self.route_import(method, name)?,

            ("GET", ["contexts"]) => self.list_contexts(),
            ("GET", ["schemas"]) => return self.list_schemas().map(Reply::Text),
            ("GET", ["schemas", "types"]) => json!(["JSON", "PROTOBUF", "AVRO"]),
            ("GET", ["schemas", "guids", guid]) => self.schema_by_guid(guid)?,
            ("GET", ["schemas", "ids", id]) => self.schema_by_id(id)?,
            ("GET", ["schemas", "ids", id, "schema"]) => return self.schema_by_id(id).map(only_text),
            ("GET", ["schemas", "ids", id, list @ ("subjects" | "versions")]) => {
                self.users_of_id(id, list)?
            }

            ("GET", ["subjects"]) => return self.list_subjects().map(Reply::Text),
            ("POST", ["subjects", subject]) => self.look_up(subject)?,
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject)?,
            ("GET", ["subjects", subject, "metadata"]) => self.version_with_metadata(subject)?,
            ("GET", ["subjects", subject, "versions"]) => self.list_versions(subject)?,
            ("POST", ["subjects", subject, "versions"]) => self.register(subject)?,
            ("GET", ["subjects", subject, "versions", version]) => self.get_version(subject, version)?,
            ("DELETE", ["subjects", subject, "versions", version]) => {
                self.delete_version(subject, version)?
            }
            ("GET", ["subjects", subject, "versions", version, "schema"]) => {
                return self.get_version(subject, version).map(only_text);
            }
            ("GET", ["subjects", subject, "versions", version, "referencedby"]) => {
                self.referrers(subject, version)?
            }

            ("POST", ["compatibility", "subjects", subject, "versions", version @ ..])
                if version.len() < 2 =>
            {
                self.test_compatibility(subject, version.first().copied())?
            }

            (_, [kind @ ("config" | "mode"), scope @ ..]) if scope.len() < 2 => {
                // Without a name, the scope is the request's context. For the default context it is empty,
                // which stands for the global setting.
                let scope = subject::qualify(&self.target.context, scope.first().unwrap_or(&""));
                match (method, if *kind == "config" { Config } else { Mode }) {
                    ("GET", kind) => self.get_setting(kind, &scope)?,
                    ("PUT", Config) => self.set_config(&scope)?,
                    ("PUT", Mode) => self.set_mode(&scope)?,
                    ("DELETE", kind) => self.delete_setting(kind, &scope)?,
                    _ => return Err(Code::MethodNotAllowed.error("HTTP 405 Method Not Allowed")),
                }
            }

            (_, ["dek-registry", ..]) => {
                let message =
                    "Ottla has no DEK Registry: rules that encrypt need a registry that stores their keys";
                return Err(Code::NotFound.error(message));
            }
            _ => return Err(Code::NotFound.error("HTTP 404 Not Found")),
        };
        Ok(Reply::Json(value))
    }

    /// Returns the subject that a path names, after its alias. Errors: the user lacks `operation` on it.
    fn subject(&self, name: &str, operation: AclOperation) -> Result<String, ApiError> {
        let subject = subject::qualify(&self.target.context, name);
        self.check(operation, &subject)?;

        let Some(aliased) = self.state.alias(&subject) else { return Ok(subject) };
        self.check(operation, &aliased).map(|()| aliased)
    }

    /// Like [`Self::subject`], for a serializer's read. A subject without versions in the default context
    /// stands for the first subject of that name in another context, which has the same ACLs. For example,
    /// `orders-value` may stand for `:.staging:orders-value`.
    fn subject_in_any_context(&self, name: &str) -> Result<String, ApiError> {
        let subject = self.subject(name, AclOperation::Describe)?;
        let exists = |subject: &String| self.state.versions(subject).next().is_some();
        if subject::split(&subject).0 != DEFAULT_CONTEXT || exists(&subject) {
            return Ok(subject);
        }

        self.is_fallback.set(true);
        let found = self.state.contexts().map(|context| subject::qualify(context, &subject)).find(exists);
        Ok(found.unwrap_or(subject))
    }

    /// Returns the versions of a subject, oldest first, including the soft-deleted ones if `has_deleted`.
    /// Errors: it has none.
    fn versions(&self, subject: &str, has_deleted: bool) -> Result<Vec<&'a Version>, ApiError> {
        let versions: Vec<_> =
            self.state.versions(subject).filter(|version| has_deleted || !version.is_deleted).collect();
        if versions.is_empty() { Err(ApiError::no_subject(subject)) } else { Ok(versions) }
    }

    /// Returns the version that `text` names: a number, `latest` or -1.
    fn version(&self, subject: &str, text: &str, has_deleted: bool) -> Result<&'a Version, ApiError> {
        let number = match text.parse::<i32>() {
            Ok(number @ 1..) => Some(number),
            Ok(-1) => None,
            _ if text.eq_ignore_ascii_case("latest") => None,
            _ => {
                return Err(Code::InvalidVersion.error(format!(
                    "The specified version '{text}' is not a valid version id. Allowed values are between [1, \
                     2^31-1] and the string \"latest\""
                )));
            }
        };

        let is_shown = |version: &&Version| has_deleted || !version.is_deleted;
        let latest =
            self.state.versions(subject).rfind(is_shown).ok_or_else(|| ApiError::no_subject(subject))?;
        let found = match number {
            Some(number) => self.state.version(subject, number).filter(is_shown),
            None => Some(latest),
        };
        found.ok_or_else(|| Code::VersionNotFound.error(format!("Version {text} not found.")))
    }

    /// Parses the request's body with `parse`. Errors: it has too many values, is no JSON, or has another
    /// shape.
    fn parse_body<T>(&self, parse: fn(&[u8]) -> Result<T, serde_json::Error>) -> Result<T, ApiError> {
        if json::check_value_count(self.body.as_bytes(), BODY_VALUE_COUNT_MAX).is_err() {
            return Err(Code::TooLarge.error(format!("The body may have {BODY_VALUE_COUNT_MAX} JSON values")));
        }

        parse(self.body.as_bytes()).map_err(|error| {
            let code = if error.is_data() { Code::Unprocessable } else { Code::BadRequest };
            code.error(format!("The body is invalid: {error}"))
        })
    }

    /// Checks the memory limit. Errors: the user may not store `size` more bytes.
    fn reserve(&self, size: usize) -> Result<(), ApiError> {
        if self.state.admits(&self.caller.user, size, self.caller.memory_max) {
            return Ok(());
        }
        Err(Code::NotPermitted.error(
            "The registry is full: delete subjects permanently, or raise ottla.registry.memory.max.bytes",
        ))
    }
}

/// Errors: a record exceeds the maximum number of JSON values, so [`State::replay`] would skip it. A record
/// can be larger than its request, because it inherits metadata.
fn check_replayable(records: &[Record]) -> Result<(), ApiError> {
    for value in records.iter().filter_map(|record| record.value.as_deref()) {
        json::check_value_count(value, RECORD_VALUE_COUNT_MAX)
            .map_err(|error| Code::TooLarge.error(format!("Use less metadata and fewer rules: {error}")))?;
    }
    Ok(())
}

/// Returns only the field `schema` of a response, as a bare text.
fn only_text(schema: Value) -> Reply {
    let Value::Object(mut fields) = schema else { return Reply::Json(schema) };
    Reply::Text(if let Some(Value::String(text)) = fields.remove("schema") { text } else { String::new() })
}
