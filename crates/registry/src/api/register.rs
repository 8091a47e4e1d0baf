//! The requests with a schema in their body: registration, lookup and the test of compatibility.
//!
//! Each first searches the stored versions. Only a schema that is new must follow the rules for input.

use std::sync::Arc;

use ottla_metadata::authorizer::AclOperation;
use serde_json::{Value, json};

use super::candidate::{Body, Candidate, LATEST};
use super::settings::{Config, Level, Mode};
use super::{ApiError, Call, Code};
use crate::attributes::{self, Attributes, VERSION_PROPERTY};
use crate::record::{Schema, Version, memory_of};
use crate::schema::{Fault, Form, SchemaType, TEXT_SIZE_MAX};
use crate::state::referenced;
use crate::subject;
use crate::workers::WorkError;

impl<'a> Call<'a> {
    /// Returns the version of a subject that has the schema of the request. The searches go from the most
    /// exact to the most tolerant.
    pub(super) fn look_up(&self, name: &str) -> Result<Value, ApiError> {
        let subject = self.subject_in_any_context(name)?;
        let body = self.parse_body(Body::parse)?;
        let config = Config::of(self.state, &subject);
        let versions = self.versions(&subject, self.target.is_set("deleted"))?;
        let candidate = self.candidate(&subject, &body, &config)?;

        if let Some(found) = self.find_registered(&candidate, &versions, &config)? {
            return self.described(found);
        }

        // The version may be older than the config, and lack its default and overriding attributes.
        if let Some(found) = self.find(&candidate, &versions)? {
            return self.described(found);
        }

        // No stored version has this schema, so an error of the parser counts from here on.
        candidate.source()?;

        // Operators set the config `normalize` so that a compiled class finds the `.proto` file that they
        // have registered. A sender of a descriptor needs no config, as it gets its own indexes back.
        let is_sorted = candidate.form == Form::Sorted && candidate.given.schema_type == SchemaType::Protobuf;
        if (is_sorted || candidate.is_serialized())
            && let Some(found) = self.find_source_of_class(&candidate, &versions, &config)?
        {
            return self.described(found);
        }

        // Any version that matches now has other message indexes than the producer. Confluent's registry
        // returns it regardless. So a version that was adopted from that registry is returned too, because
        // its producers must keep getting it.
        if is_sorted {
            let normalized = self.in_form(subject::split(&subject).0, &candidate, Form::Normalized)?;
            if let Some(found) = self.find(&normalized, &versions)? {
                let is_adopted = found.user.is_empty();
                if is_adopted {
                    return self.described(found);
                }
            }
        }

        Err(self.explain_indexes(Code::SchemaNotFound.error("Schema not found"), &candidate, &versions))
    }

    /// Adds the cause and the remedy to `refusal`, if one of `versions` differs from the candidate only in
    /// its message indexes. The sender may have compiled its class from that very version.
    fn explain_indexes(
        &self,
        refusal: ApiError,
        candidate: &Candidate,
        versions: &[&'a Version],
    ) -> ApiError {
        let number = match self.find_with_other_indexes(candidate, versions) {
            Ok(Some(version)) => version.number,
            Ok(None) => return refusal,
            Err(error) => return error,
        };

        let message = format!(
            "{}. Version {number} has the same messages, but those after a map or a group have other \
             positions there, so consumers could read one as another. In the .proto file, declare nested \
             messages before maps and groups, then register that file and generate the class from it. Or \
             register the class once: run its producer with auto.register.schemas=true while the subject is \
             writable. For a version with `map<>`, a Java producer can instead set normalize.schemas=true.",
            refusal.message.trim_end_matches('.')
        );
        ApiError { message, ..refusal }
    }

    /// Tests the schema of the request against one `version`, or without one, as a registration would.
    pub(super) fn test_compatibility(&self, name: &str, version: Option<&str>) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Describe)?;
        if let Some(reason) = (self.caller.read_only_reason)() {
            return Err(Code::NotPermitted.error(reason));
        }

        let body = self.parse_body(Body::parse)?;
        let config = Config::of(self.state, &subject);
        let live = self.versions(&subject, false).unwrap_or_default();

        // Any schema is compatible with the latest version of a subject that has none.
        let versions = match version {
            Some(text) if !live.is_empty() => vec![self.version(&subject, text, false)?],
            Some(text) if text != "latest" => {
                return Err(Code::VersionNotFound.error(format!("Subject {subject} has no versions")));
            }
            _ => live,
        };

        // A registration succeeds for a schema that is already registered, so that one is not compared. Any
        // other must also follow the rules for input.
        let candidate = self.candidate(&subject, &body, &config)?;
        let messages = if version.is_none() && self.find_registered(&candidate, &versions, &config)?.is_some()
        {
            Vec::new()
        } else {
            let schema = self.complete(&subject, &body, &candidate, &config)?;
            self.find_or_check(&subject, &candidate, &schema, &config)?;
            self.problems(&candidate, &schema, &versions, &config)?
        };

        let mut result = json!({ "is_compatible": messages.is_empty() });
        if self.target.is_set("verbose") {
            result["messages"] = messages.into();
        }
        Ok(result)
    }

    /// Returns the id of the request's schema in a subject, and first adds a version if the subject lacks it.
    pub(super) fn register(&mut self, name: &str) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Write)?;
        let body = self.parse_body(Body::parse)?;

        // A read-only node still responds for a schema that is stored. So it refuses here only if the subject
        // has no version at all.
        let read_only_error = (self.caller.read_only_reason)().map(|reason| Code::NotPermitted.error(reason));
        if self.state.versions(&subject).next().is_none() {
            check_new_subject(&subject)?;
            if let Some(error) = read_only_error {
                return Err(error);
            }
        }

        // A serializer registers its schema at every start, and needs no change if that is stored.
        let config = Config::of(self.state, &subject);
        let mode = Mode::of(self.state, &subject);
        let candidate = self.candidate(&subject, &body, &config)?;
        let accepts_any_version = body.id.is_none() && body.version.is_none();
        let requested = self.find_requested(&subject, &body, &candidate, &config)?;
        if let Some(known) = requested
            && !(accepts_any_version && self.settles_indexes(&candidate, known)?)
        {
            return self.registered(known, &candidate);
        }

        // If no worker was available, the search may have missed the schema, which must not be added twice.
        candidate.check_searched()?;
        let created = match read_only_error.or_else(|| mode.check_writable(&subject).err()) {
            Some(error) => Err(error),
            None if mode == Mode::Import => self.imported_version(&subject, &body, &candidate),
            None => self.new_version(&subject, &body, &candidate, &config),
        };

        match created {
            Ok(version) => {
                self.store(&version)?;
                self.registered(&version, &candidate)
            }
            // The new version is refused. A Protobuf producer that needed it only for its own message indexes
            // keeps the version that it had before.
            Err(error) if error.status() < 500 && accepts_any_version => {
                if let Some(known) = requested {
                    return self.registered(known, &candidate);
                }

                let live = self.versions(&subject, false).unwrap_or_default();
                let Some(known) = self.find_source_of_class(&candidate, &live, &config)? else {
                    return Err(self.explain_indexes(error, &candidate, &live));
                };

                // A Java producer counts its message indexes in the text of the response, if that has one. So
                // a sender of a text gets the stored text.
                if candidate.is_serialized() {
                    self.registered(known, &candidate)
                } else {
                    self.described(known)
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the live version that a registration asks for, if the subject has it. The fields `version` and
    /// `id` of `body` narrow the search. Errors: the schema has another id than `body` names.
    fn find_requested(
        &self,
        subject: &str,
        body: &Body,
        candidate: &Candidate,
        config: &Config,
    ) -> Result<Option<&'a Version>, ApiError> {
        let mut live = self.versions(subject, false).unwrap_or_default();
        match body.version {
            Some(LATEST) => live = Vec::from_iter(live.pop()),
            Some(number @ 1..) => live.retain(|version| version.number == number),
            _ => {}
        }

        let Some(id) = body.id.filter(|id| *id > 0) else {
            return Ok(self.find_registered(candidate, &live, config)?);
        };

        // In an import, one schema may come with several ids, so another id is no mismatch.
        if Mode::of(self.state, subject) == Mode::Import {
            live.retain(|version| version.id == id);
        }

        match self.find(candidate, &live)? {
            Some(known) if known.id != id => {
                Err(Code::IdMismatch.error(format!("The schema has the id {}, not {id}", known.id)))
            }
            known => Ok(known),
        }
    }

    /// Returns the next version of `subject`, with the candidate's schema. Errors: the request names an id or
    /// another number, or the schema is invalid or incompatible.
    fn new_version(
        &self,
        subject: &str,
        body: &Body,
        candidate: &Candidate,
        config: &Config,
    ) -> Result<Version, ApiError> {
        let live = self.versions(subject, false).unwrap_or_default();
        let number = self.next_version(subject)?;

        // Only an import may choose the id, or skip a number.
        if body.id.is_some_and(|id| id > 0) || body.version.is_some_and(|given| given > 0 && given != number)
        {
            return Err(Code::NotPermitted.error(format!("Subject {subject} is not in import mode")));
        }
        if body.propagate_schema_tags == Some(true) && !live.is_empty() {
            return Err(Code::Unprocessable
                .error("propagateSchemaTags is not supported: put the tags into `metadata`"));
        }

        let schema = self.complete(subject, body, candidate, config)?;
        let same = self.find_or_check(subject, candidate, &schema, config)?;
        self.check_keeps_validation(subject, &schema, config)?;

        // Elsewhere, a pattern need only suit the engine of the serializers, such as Java's.
        let is_enforced = subject::topic_of(subject).is_some_and(self.caller.validates_payloads);
        if is_enforced && schema.schema_type == SchemaType::Json {
            self.workers.check_patterns(candidate.source()?)?;
        }

        let problems = if self.target.is_set("force") {
            // Skipping the check needs the same right as setting the level NONE.
            self.caller.check(AclOperation::AlterConfigs, subject)?;
            Vec::new()
        } else {
            self.problems(candidate, &schema, &live, config)?
        };
        if !problems.is_empty() {
            return Err(Code::Incompatible.error(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" ({}): {}",
                config.level.name(),
                problems.join("; ")
            )));
        }

        // A schema that the context already has keeps its id and its text.
        let (id, stored) = match same {
            Some(same) => (same.id, Arc::clone(&same.schema)),
            None => (self.next_id(subject)?, Arc::new(schema)),
        };

        // A version without a user has a text that Ottla has not printed, and so has one that shares it.
        let is_foreign = same.is_some_and(|same| same.user.is_empty());
        let user = if is_foreign { Arc::default() } else { Arc::clone(&self.caller.user) };

        Ok(Version {
            subject: subject.into(),
            number,
            id,
            schema: stored,
            is_deleted: false,
            user,
            owner: None,
            size: 0,
        })
    }

    /// Errors: the request itself adds a rule under which payloads cannot be validated, and its user lacks
    /// AlterConfigs. Such a rule has the effect of turning off the topic's validation, so it needs the same
    /// right.
    fn check_keeps_validation(
        &self,
        subject: &str,
        schema: &Schema,
        config: &Config,
    ) -> Result<(), ApiError> {
        let is_approved = config.prevents_validation(schema.schema_type)
            || self.version(subject, "latest", false).is_ok_and(|latest| latest.schema.prevents_validation());
        if is_approved || !schema.prevents_validation() {
            return Ok(());
        }

        self.caller.check(AclOperation::AlterConfigs, subject).map_err(|denial| {
            Code::Forbidden.error(format!("{denial}, because a new rule prevents the validation of payloads"))
        })
    }

    /// Returns the candidate with the attributes that it gets as the next version of `subject`.
    fn complete(
        &self,
        subject: &str,
        body: &Body,
        candidate: &Candidate,
        config: &Config,
    ) -> Result<Schema, ApiError> {
        let latest = self.version(subject, "latest", false).ok();
        let Attributes { mut metadata, rule_set } =
            config.complete(&candidate.given, latest.map(|version| &*version.schema));

        // The metadata repeats the version's number if the request names a version. An inherited number would
        // be that of the previous version, so it is replaced.
        let own = metadata.as_deref().unwrap_or(&Value::Null);
        if body.version.is_some_and(|given| given != 0) || !own["properties"][VERSION_PROPERTY].is_null() {
            let numbered = json!({ "properties": { VERSION_PROPERTY: self.next_version(subject)? } });
            metadata = Some(Box::new(attributes::merge(own, &numbered)));
        }

        Ok(candidate.with_attributes(Attributes { metadata, rule_set }))
    }

    /// Returns a stored version that is the same as `schema`, and whose id `schema` therefore shares. If
    /// there is none, this checks the new parts of `schema`. Errors: one of them breaks a rule for input.
    fn find_or_check(
        &self,
        subject: &str,
        candidate: &Candidate,
        schema: &Schema,
        config: &Config,
    ) -> Result<Option<&'a Version>, ApiError> {
        // The subject's own versions come first, including the soft-deleted ones. A version does not count if
        // the candidate is meant to replace its message indexes.
        let own = self.versions(subject, true).unwrap_or_default();
        let mut same =
            self.find_with(candidate, &own, &|version| version.schema.has_same_attributes(schema))?;
        if let Some(known) = same
            && self.settles_indexes(candidate, known)?
        {
            same = None;
        }

        let same = same.or_else(|| self.find_anywhere(subject::split(subject).0, candidate, schema));
        if same.is_some() {
            return Ok(same);
        }

        for attribute in [&candidate.given.metadata, &candidate.given.rule_set].into_iter().flatten() {
            attributes::check(attribute).map_err(|reason| Code::InvalidRuleSet.error(reason))?;
        }

        // A text that the subject already has is not judged again if only its attributes change.
        let is_text_stored = self.find_with(candidate, &own, &|_| true)?.is_some();
        if !is_text_stored {
            self.check_new_text(subject::split(subject).0, candidate, config)?;
        }
        Ok(None)
    }

    fn check_new_text(&self, context: &str, candidate: &Candidate, config: &Config) -> Result<(), ApiError> {
        let source = candidate.source()?;
        if config.validates_new_schemas {
            self.workers.check_new(source)?;

            // Normalization turns entries that are written out into `map<>`, which moves the later messages.
            if candidate.form == Form::Normalized && candidate.given.schema_type == SchemaType::Protobuf {
                let given = &candidate.given;
                let text = Arc::clone(&candidate.text);
                let printed =
                    Schema::new(given.schema_type, text, given.references.clone(), given.attributes());
                self.workers.check_new(&self.state.source(context, &printed)?)?;
            }
        }

        // Many Avro schemas in use have a default of the wrong type, because Confluent's registry refuses
        // that only when it normalizes.
        if candidate.form != Form::Declared {
            self.workers.check_defaults(source)?;
        }
        Ok(())
    }

    /// Returns a version with the caller's id and text. Another registry has accepted it, so it is not
    /// compared, and need not parse.
    fn imported_version(
        &self,
        subject: &str,
        body: &Body,
        candidate: &Candidate,
    ) -> Result<Version, ApiError> {
        // The caller could use up the ids, or take one that records of a deleted schema still have.
        self.caller.check_cluster(AclOperation::AlterConfigs)?;

        let refuse = |message: String| Code::NotPermitted.error(message);
        let Some(id) = body.id.filter(|id| *id > 0) else {
            return Err(refuse(format!("Subject {subject} is in import mode, so the schema needs an id")));
        };

        // The caller may choose the number too, but not replace a version that has another id.
        let number =
            body.version.filter(|given| *given > 0).map_or_else(|| self.next_version(subject), Ok)?;
        if self.state.version(subject, number).is_some_and(|version| version.id != id) {
            return Err(refuse(format!("Version {number} of subject {subject} exists, with another id")));
        }

        // The text need not parse, so nothing else detects a missing reference.
        let context = subject::split(subject).0;
        let given = &candidate.given;
        for (name, version) in given.references.iter().map(|reference| referenced(context, reference)) {
            if self.state.version(&name, version).is_none() {
                return Err(
                    Fault::new(format!("first import its reference, version {version} of `{name}`")).into()
                );
            }
        }

        // An id that is in use must keep its schema.
        let schema = match self.state.with_id(context, id).next() {
            Some(known) if self.find(candidate, &[known])?.is_some() => Arc::clone(&known.schema),
            Some(_) => return Err(refuse(format!("Overwrite new schema with id {id} is not permitted."))),
            None => {
                // The text is stored as it was sent. A descriptor is no text, so it is printed first.
                let text = if candidate.is_serialized() { &candidate.text } else { &given.text };
                let attributes = given.attributes();
                Arc::new(Schema::new(
                    given.schema_type,
                    Arc::clone(text),
                    given.references.clone(),
                    attributes,
                ))
            }
        };

        Ok(Version {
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

    /// Returns the response to a registration. If the version has attributes, the response includes its
    /// schema. A serializer runs the rules of that schema, and would otherwise run only those that it has
    /// sent.
    fn registered(&self, version: &Version, candidate: &Candidate) -> Result<Value, ApiError> {
        if !version.schema.has_attributes() {
            return Ok(
                json!({ "id": version.id, "version": version.number, "guid": version.schema.guid.to_string() }),
            );
        }

        // Python's client caches this schema for its deserializers, which parse only descriptors. So a sender
        // of a descriptor gets one back.
        let mut fields = self.described(version)?;
        if candidate.is_serialized()
            && let Some(text) = self.text_in_format(version, "serialized")?
        {
            fields["schema"] = text.into();
        }
        Ok(fields)
    }

    /// Adds the record of `version`. Errors: the registry is full, or the record is too large.
    pub(super) fn store(&mut self, version: &Version) -> Result<(), ApiError> {
        self.reserve(memory_of(&version.subject, &version.schema))?;

        let record = version.record();
        // Other registries must be able to write it again, with their default limits.
        if record.value.as_ref().is_some_and(|value| value.len() > TEXT_SIZE_MAX) {
            return Err(Fault::limit(format!("its record may have {TEXT_SIZE_MAX} bytes")).into());
        }

        self.records.push(record);
        Ok(())
    }

    fn next_id(&self, subject: &str) -> Result<i32, ApiError> {
        let id = self.highest_id(subject::split(subject).0).checked_add(1);
        id.ok_or_else(|| Code::NotPermitted.error("The context has no ids left: use another one"))
    }

    fn next_version(&self, subject: &str) -> Result<i32, ApiError> {
        let last = self.state.versions(subject).next_back().map_or(0, |version| version.number);
        last.checked_add(1).ok_or_else(|| Code::NotPermitted.error("The subject has no version numbers left"))
    }

    /// Returns the reasons why the candidate, completed as `schema`, may not follow `versions`. They are
    /// those of the newest incompatible version.
    fn problems(
        &self,
        candidate: &Candidate,
        schema: &Schema,
        versions: &[&Version],
        config: &Config,
    ) -> Result<Vec<String>, ApiError> {
        // With the config `compatibilityGroup`, only the versions that have the same value of that metadata
        // property are compared.
        let group = |schema: &Schema| {
            let value = schema.metadata.as_ref()?["properties"].get(config.group.as_ref()?)?;
            Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        };
        let earlier = versions.iter().rev().filter(|version| group(&version.schema) == group(schema));

        let Level { is_backward, is_forward, is_transitive } = config.level;
        let compared_count = if is_transitive {
            usize::MAX
        } else if is_backward || is_forward {
            1
        } else {
            0
        };

        for version in earlier.take(compared_count) {
            // An equal text needs no comparison, except in Avro: such a schema cannot read its own data if a
            // field's alias names another field.
            let is_parsed_avro = schema.schema_type == SchemaType::Avro && candidate.source().is_ok();
            if candidate.has_text_of(version) && !is_parsed_avro {
                continue;
            }

            let new = candidate.source()?;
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
                (is_backward, new, &old, format!("the new schema cannot read data of version {number}")),
                (is_forward, &old, new, format!("version {number} cannot read data of the new schema")),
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

fn check_new_subject(subject: &str) -> Result<(), ApiError> {
    if subject::split(subject).1.is_empty() || !subject::is_valid(subject) {
        return Err(Code::InvalidSubject.error("A subject has 1 to 1,024 bytes, and no control character"));
    }
    if subject.starts_with(subject::GLOBAL_SCOPE) {
        return Err(Code::InvalidSubject.error("The global context has only settings: use another one"));
    }
    Ok(())
}
