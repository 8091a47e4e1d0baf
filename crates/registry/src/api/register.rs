//! The requests with a schema in their body: registration, lookup and the test of compatibility.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_security::json;
use serde::Deserialize;
use serde_json::{Value, json};

use super::settings::{Config, Level, Mode};
use super::{ApiError, Call, Code};
use crate::record::{Reference, Schema, Version, memory_of};
use crate::schema::{Fault, IMPORT_COUNT_MAX, SchemaType, TEXT_SIZE_MAX};
use crate::state::State;
use crate::subject;
use crate::workers::{Form, HashedSource, WorkError, Workers};

/// Maximum time that a registration spends on finding its schema among those that another registry has
/// printed.
const FOREIGN_SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(default, deserialize_with = "json::optional_field")]
    metadata: Option<Box<Value>>,
    #[serde(default, deserialize_with = "json::optional_field")]
    rule_set: Option<Box<Value>>,
    id: Option<i32>,
    version: Option<i32>,
}

impl Body {
    fn parse(text: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice::<Self>(text)
    }
}

/// The schema of a request.
struct Candidate {
    /// With the text to store.
    schema: Schema,
    source: HashedSource,
    fingerprint: [u8; 32],
    is_normalized: bool,
}

impl<'a> Call<'a> {
    pub(super) fn look_up(&self, name: &str) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Describe)?;
        let body = self.parse_body(Body::parse)?;
        let config = Config::of(self.state, &subject);
        let versions = self.versions(&subject, self.target.is_set("deleted"))?;
        let candidate = self.candidate(&subject, body, &config)?;
        let found = self.find(&candidate, &versions)?;
        self.described(found.ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))?)
    }

    pub(super) fn test_compatibility(&self, name: &str, version: Option<&str>) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Describe)?;
        if let Some(reason) = (self.caller.read_only_reason)() {
            return Err(Code::NotPermitted.error(reason));
        }

        let body = self.parse_body(Body::parse)?;
        let config = Config::of(self.state, &subject);
        let live = self.versions(&subject, false).unwrap_or_default();
        let versions = match version {
            Some(text) if !live.is_empty() => vec![self.version(&subject, text, false)?],
            Some(text) if text != "latest" => {
                return Err(Code::VersionNotFound.error(format!("Subject {subject} has no versions")));
            }
            _ => live,
        };
        let mut candidate = self.candidate(&subject, body, &config)?;
        // This answers whether a registration would succeed, which it does for a known schema.
        let messages = if version.is_none() && self.find(&candidate, &versions)?.is_some() {
            Vec::new()
        } else {
            self.check_defaults(&candidate)?;
            candidate.schema = config.complete(candidate.schema, versions.last().copied());
            self.problems(&candidate, &versions, &config)?
        };
        let mut result = json!({ "is_compatible": messages.is_empty() });
        if self.target.is_set("verbose") {
            result["messages"] = messages.into();
        }
        Ok(result)
    }

    /// Many Avro schemas in use have a default of the wrong type, because Confluent's registry refuses that
    /// only when it normalizes.
    fn check_defaults(&self, candidate: &Candidate) -> Result<(), WorkError> {
        if candidate.is_normalized { self.workers.check_defaults(&candidate.source) } else { Ok(()) }
    }

    pub(super) fn register(&mut self, name: &str) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Write)?;
        if subject::split(&subject).1.is_empty() || !subject::is_valid(&subject) {
            return Err(
                Code::InvalidSubject.error("A subject has 1 to 1,024 bytes, and no control character")
            );
        }

        let body: Body = self.parse_body(Body::parse)?;
        if let Some(reason) = (self.caller.read_only_reason)() {
            // A serializer registers its schema at every start, and needs no change if that is stored.
            let known = self.find_verbatim(&subject, &body);
            return known.map(registered).ok_or_else(|| Code::NotPermitted.error(reason));
        }

        let config = Config::of(self.state, &subject);
        let id = body.id.filter(|it| *it > 0);
        let number = body.version.filter(|it| *it > 0);
        let mode = Mode::of(self.state, &subject);
        if mode == Mode::Import {
            return self.import(&subject, body, &config, (id, number));
        }
        let live = self.versions(&subject, false).unwrap_or_default();
        let mut candidate = self.candidate(&subject, body, &config)?;
        let mut known = self.find(&candidate, &live)?;
        if known.is_none() {
            candidate.schema = config.complete(candidate.schema, live.last().copied());
            known = self.find(&candidate, &live)?;
        }
        if let Some(known) = known.filter(|known| number.is_none_or(|it| it == known.number)) {
            return match id.filter(|id| *id != known.id) {
                Some(id) => {
                    Err(Code::IdMismatch.error(format!("The schema has the id {}, not {id}", known.id)))
                }
                None => Ok(registered(known)),
            };
        }
        mode.check_writable(&subject)?;
        let next = self.next_version(&subject)?;
        if id.is_some() || number.is_some_and(|number| number != next) {
            return Err(Code::NotPermitted.error(format!("Subject {subject} is not in import mode")));
        }
        self.check_defaults(&candidate)?;
        let problems = self.problems(&candidate, &live, &config)?;
        if !problems.is_empty() {
            return Err(Code::Incompatible.error(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" ({}): {}",
                config.level.name(),
                problems.join("; ")
            )));
        }
        let context = subject::split(&subject).0;
        let (id, schema, user) = match self.find_anywhere(context, &candidate) {
            Some(same) if same.user.is_empty() => (same.id, Arc::clone(&same.schema), Arc::default()),
            Some(same) => (same.id, Arc::clone(&same.schema), Arc::clone(&self.caller.user)),
            None => {
                let id = self.highest_id(context).checked_add(1);
                let id = id.ok_or_else(|| {
                    Code::NotPermitted.error("The context has no ids left: use another one")
                })?;
                (id, Arc::new(candidate.schema), Arc::clone(&self.caller.user))
            }
        };
        self.store(&Version {
            subject: subject.into(),
            number: next,
            id,
            schema,
            is_deleted: false,
            user,
            owner: None,
            size: 0,
        })
    }

    /// Stores a schema under the caller's id, with the caller's text, and without a comparison.
    fn import(
        &mut self,
        subject: &str,
        body: Body,
        config: &Config,
        (id, number): (Option<i32>, Option<i32>),
    ) -> Result<Value, ApiError> {
        let given = body.schema.clone().filter(|text| text.contains(['{', '[', '"', ';']));
        let candidate = self.candidate(subject, body, config)?;
        let live = self.versions(subject, false).unwrap_or_default();
        let is_wanted =
            |it: &&Version| id.is_none_or(|id| id == it.id) && number.is_none_or(|n| n == it.number);
        if let Some(known) = self.find(&candidate, &live.into_iter().filter(is_wanted).collect::<Vec<_>>())? {
            return Ok(registered(known));
        }
        // The caller could use up the ids, or take one that records of a deleted schema still have.
        self.caller.check_cluster(AclOperation::AlterConfigs)?;
        let refuse = |message: String| Code::NotPermitted.error(message);
        let id = id.ok_or_else(|| {
            refuse(format!("Subject {subject} is in import mode, so the schema needs an id"))
        })?;
        let number = number.map_or_else(|| self.next_version(subject), Ok)?;
        if self.state.version(subject, number).is_some_and(|it| it.id != id) {
            return Err(refuse(format!("Version {number} of subject {subject} exists, with another id")));
        }
        let schema = match self.state.with_id(subject::split(subject).0, id).next() {
            Some(known) if self.find(&candidate, &[known])?.is_some() => Arc::clone(&known.schema),
            Some(_) => return Err(refuse(format!("Overwrite new schema with id {id} is not permitted."))),
            None => {
                let Schema { schema_type, text, references, metadata, rule_set, .. } = candidate.schema;
                Arc::new(Schema::new(
                    schema_type,
                    given.map_or(text, Into::into),
                    references,
                    [metadata, rule_set],
                ))
            }
        };
        self.store(&Version {
            subject: subject.into(),
            number,
            id,
            schema,
            is_deleted: false,
            user: Arc::default(),
            owner: None,
            size: 0,
        })
    }

    pub(super) fn store(&mut self, version: &Version) -> Result<Value, ApiError> {
        self.reserve(memory_of(&version.subject, &version.schema))?;
        let record = version.record();
        // Other registries must be able to write it again, with their default limits.
        if record.value.as_ref().is_some_and(|value| value.len() > TEXT_SIZE_MAX) {
            return Err(Fault::limit(format!("its record may have {TEXT_SIZE_MAX} bytes")).into());
        }
        self.records.push(record);
        Ok(registered(version))
    }

    fn next_version(&self, subject: &str) -> Result<i32, ApiError> {
        let last = self.state.versions(subject).next_back().map_or(0, |it| it.number);
        last.checked_add(1).ok_or_else(|| Code::NotPermitted.error("The subject has no version numbers left"))
    }

    fn candidate(&self, subject: &str, body: Body, config: &Config) -> Result<Candidate, ApiError> {
        let context = subject::split(subject).0;
        let latest = || self.state.versions(subject).rfind(|it| !it.is_deleted).map(|it| &it.schema);
        let attributes = [body.metadata, body.rule_set];
        if attributes.iter().flatten().any(|value| !value.is_object()) {
            return Err(Code::Unprocessable.error("`metadata` and `ruleSet` must be objects"));
        }
        let (schema_type, text, mut references) = match body.schema.filter(|text| !text.is_empty()) {
            Some(text) => {
                let name = body.schema_type.unwrap_or_else(|| "AVRO".to_owned());
                let unknown =
                    |_| Fault::new(format!("the schemaType is `{name}`, but must be AVRO, PROTOBUF or JSON"));
                (
                    serde_json::from_value::<SchemaType>(json!(name)).map_err(unknown)?,
                    text.into(),
                    body.references.unwrap_or_default(),
                )
            }
            // This changes only the metadata or the rules.
            None => latest()
                .filter(|_| attributes.iter().any(Option::is_some))
                .map(|it| (it.schema_type, Arc::clone(&it.text), it.references.clone()))
                .ok_or_else(|| Code::InvalidSchema.error("Empty schema"))?,
        };
        if references.len() > IMPORT_COUNT_MAX {
            return Err(Fault::limit(format!("a schema may have {IMPORT_COUNT_MAX} references")).into());
        }
        for reference in &mut references {
            let referenced = subject::qualify(context, &reference.subject);
            self.caller.check(AclOperation::Describe, &referenced)?;
            let version = self.version(&referenced, &reference.version.to_string(), true);
            reference.version = version.map_or(reference.version, |it| it.number);
        }
        let is_normalized = config.normalize || self.target.is_set("normalize");
        if is_normalized {
            references.sort_by(|a, b| a.name.cmp(&b.name));
        }
        let given = Schema::new(schema_type, text, references, attributes);
        let source = self.state.source(context, &given)?;
        let form = if is_normalized { Form::Normalized } else { Form::Declared };
        let printed = self.workers.print(&source, form)?;

        let attributes = [given.metadata, given.rule_set];
        let schema = Schema::new(schema_type, printed.text.into(), given.references, attributes);
        Ok(Candidate { schema, source, fingerprint: printed.fingerprint, is_normalized })
    }

    /// Returns the newest live version of `subject` that has exactly the content of `body`. It parses no
    /// schema.
    fn find_verbatim(&self, subject: &str, body: &Body) -> Option<&'a Version> {
        self.state.versions(subject).rfind(|version| {
            let stored = &version.schema;
            !version.is_deleted
                && body.schema.as_deref() == Some(&*stored.text)
                && json!(stored.schema_type) == body.schema_type.as_deref().unwrap_or("AVRO")
                && body.references.as_deref().unwrap_or_default() == stored.references
                && (body.metadata.is_none() || body.metadata == stored.metadata)
                && (body.rule_set.is_none() || body.rule_set == stored.rule_set)
                && body.id.is_none_or(|id| id <= 0 || id == version.id)
                && body.version.is_none_or(|number| number <= 0 || number == version.number)
        })
    }

    /// Returns the newest of `versions` that is the candidate. Metadata and rules that it lacks are ignored.
    fn find<'v>(
        &self,
        candidate: &Candidate,
        versions: &[&'v Version],
    ) -> Result<Option<&'v Version>, WorkError> {
        let own = &candidate.schema;
        let similar = versions.iter().rev().filter(|Version { schema: it, .. }| {
            (own.schema_type, &own.references) == (it.schema_type, &it.references)
                && (own.metadata.is_none() || own.metadata == it.metadata)
                && (own.rule_set.is_none() || own.rule_set == it.rule_set)
        });
        for version in similar {
            let may_differ = version.user.is_empty() || own.schema_type == SchemaType::Json;
            if own.text == version.schema.text
                || (may_differ
                    && fingerprint(self.state, version, self.workers)? == Some(candidate.fingerprint))
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Returns a version of any subject in `context` with the candidate's content.
    fn find_anywhere(&self, context: &str, candidate: &Candidate) -> Option<&'a Version> {
        let is_similar =
            |it: &&Version| it.context() == context && it.schema.has_same_attributes(&candidate.schema);
        let mut same_guid = self.state.with_guid(candidate.schema.guid).filter(is_similar);
        // Another printer's texts must be parsed. If there are too many for one request, the content gets a
        // second id, which harms no client, and the next request continues.
        let workers = self.workers.with_timeout(FOREIGN_SEARCH_TIMEOUT);
        same_guid.find(|it| it.schema.text == candidate.schema.text).or_else(|| {
            let foreign = self.state.foreign().filter(is_similar);
            let mut known = foreign.map_while(|it| Some((it, fingerprint(self.state, it, &workers).ok()?)));
            known.find(|(_, it)| *it == Some(candidate.fingerprint)).map(|(version, _)| version)
        })
    }

    /// Returns the reasons why the candidate may not follow `versions`.
    fn problems(
        &self,
        candidate: &Candidate,
        versions: &[&Version],
        config: &Config,
    ) -> Result<Vec<String>, ApiError> {
        let group = |it: &Schema| Some(it.metadata.as_ref()?["properties"][config.group.as_ref()?].clone());
        let earlier = versions.iter().rev().filter(|it| group(&it.schema) == group(&candidate.schema));
        let Level { is_backward, is_forward, is_transitive } = config.level;
        for version in
            earlier.take(if is_transitive { usize::MAX } else { usize::from(is_backward || is_forward) })
        {
            let number = version.number;
            // The candidate has been parsed, so a schema that is unusable is the stored one.
            let unusable = |fault: Fault| {
                let message =
                    format!("Version {number} cannot be compared; delete it, or set the level NONE: {fault}");
                ApiError { message, ..fault.into() }
            };
            let old = self.state.source(version.context(), &version.schema).map_err(unusable)?;

            let mut problems = Vec::new();
            for (applies, reader, writer, summary) in [
                (
                    is_backward,
                    &candidate.source,
                    &old,
                    format!("the new schema cannot read data of version {number}"),
                ),
                (
                    is_forward,
                    &old,
                    &candidate.source,
                    format!("version {number} cannot read data of the new schema"),
                ),
            ] {
                if applies {
                    let found = match self.workers.read_problems(reader, writer, config.policy) {
                        Err(WorkError::Schema(fault)) => return Err(unusable(fault)),
                        result => result?,
                    };
                    problems.extend(found.into_iter().map(|problem| format!("{summary}: {problem}")));
                }
            }
            if !problems.is_empty() {
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }
}

fn registered(version: &Version) -> Value {
    json!({ "id": version.id, "version": version.number, "guid": version.schema.guid.to_string() })
}

/// Returns the hash of a stored schema as Ottla prints it, or `None` if it does not parse.
///
/// Errors: no worker is available.
fn fingerprint(state: &State, version: &Version, workers: &Workers) -> Result<Option<[u8; 32]>, WorkError> {
    let schema = &version.schema;
    if let Some(known) = schema.fingerprint.get() {
        return Ok(*known);
    }
    let Ok(source) = state.source(version.context(), schema) else { return Ok(None) };

    let computed = match workers.fingerprint(&source) {
        Err(error @ WorkError::Unavailable(_)) => return Err(error),
        // The pool remembers this for a while, and then tries again.
        Err(WorkError::Schema(fault) | WorkError::Input(fault)) if fault.is_limit => return Ok(None),
        result => result.ok(),
    };
    Ok(*schema.fingerprint.get_or_init(|| computed))
}
