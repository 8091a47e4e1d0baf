//! The schema of a request, and the search for it among the stored versions.
//!
//! The search needs no valid schema: a text that another registry has stored is found even if it does not
//! parse here.

use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::collect::CollectTree;
use ottla_security::json;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::settings::Config;
use super::{ApiError, Call, Code};
use crate::attributes::{Attributes, is_equivalent};
use crate::record::{Reference, Schema, Version};
use crate::schema::{Fault, Form, IMPORT_COUNT_MAX, SchemaType, compact_json, is_descriptor};
use crate::state::{State, referenced};
use crate::subject;
use crate::workers::{HashedSource, WorkError, Workers};

/// Maximum time that a registration spends on finding its schema among those that another registry has
/// printed.
const FOREIGN_SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The number that stands for the latest live version.
pub(super) const LATEST: i32 = -1;

/// The body of a request with a schema.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    #[serde(default, deserialize_with = "json::optional_field")]
    metadata: Option<Box<Value>>,
    #[serde(default, deserialize_with = "json::optional_field")]
    rule_set: Option<Box<Value>>,
    pub id: Option<i32>,
    pub version: Option<i32>,
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
    pub propagate_schema_tags: Option<bool>,
}

impl Body {
    pub fn parse(text: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice::<Self>(text)
    }
}

/// The schema of a request.
pub(super) struct Candidate {
    /// The schema with the request's text and attributes.
    pub given: Schema,
    /// The text to store: the one that Ottla prints, or the request's if the schema does not parse.
    pub text: Arc<str>,
    /// The result of parsing. An error is reported only if the search finds no stored version.
    parsed: Result<ParsedSource, ApiError>,
    /// The form in which `text` was printed, and in which stored versions are compared with it.
    pub form: Form,
}

/// A schema that a worker has parsed.
struct ParsedSource {
    /// The texts of the schema and of its references.
    source: HashedSource,
    /// The hash that equal schemas share.
    fingerprint: [u8; 32],
}

impl Candidate {
    /// Returns the schema with the texts of its references. Errors: the schema was not parsed.
    pub fn source(&self) -> Result<&HashedSource, ApiError> {
        self.parsed.as_ref().map(|parsed| &parsed.source).map_err(Clone::clone)
    }

    /// Errors: no worker has parsed the schema, so a search may have missed it.
    pub fn check_searched(&self) -> Result<(), ApiError> {
        match &self.parsed {
            Err(error) if error.status() >= 500 => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Returns `true` if the request has a Protobuf descriptor in base64.
    pub fn is_serialized(&self) -> bool {
        self.given.schema_type == SchemaType::Protobuf && !self.given.text.contains(['{', '"', ';'])
    }

    /// Returns the schema to store.
    pub fn with_attributes(&self, attributes: Attributes) -> Schema {
        Schema::new(self.given.schema_type, Arc::clone(&self.text), self.given.references.clone(), attributes)
    }

    /// Returns `true` if `version` has this text, with the same format and references.
    pub fn has_text_of(&self, version: &Version) -> bool {
        let stored = &version.schema;
        let is_verbatim = stored.text == self.given.text && !self.may_move_indexes_of(stored);
        (is_verbatim || stored.text == self.text)
            && stored.schema_type == self.given.schema_type
            && self.has_references_of(version)
    }

    /// Returns `true` if both have the same references, in any order.
    fn has_references_of(&self, version: &Version) -> bool {
        let set = |schema: &Schema| {
            let references = schema.references.iter();
            references
                .map(|reference| (reference.name.clone(), referenced(version.context(), reference)))
                .collect_set()
        };

        self.given.references.len() == version.schema.references.len()
            && set(&self.given) == set(&version.schema)
    }

    /// Returns `true` if the request's sender may count the messages of `stored` differently from its
    /// readers. A Java serializer that normalizes skips the entries of maps, but a deserializer counts those
    /// that the text declares.
    fn may_move_indexes_of(&self, stored: &Schema) -> bool {
        self.form == Form::Normalized
            && stored.schema_type == SchemaType::Protobuf
            && stored.text.contains("map_entry")
    }

    /// Returns `true` if `version` has these attributes, and the number that the request's metadata names.
    fn is_satisfied_by(&self, version: &Version, metadata: Option<&Value>, rule_set: Option<&Value>) -> bool {
        let stored = &version.schema;
        let is_named =
            |number: &str| stored.version_property() == Some(number) || number.parse() == Ok(version.number);

        self.given.version_property().is_none_or(is_named)
            && is_equivalent(metadata, stored.metadata.as_deref())
            && is_equivalent(rule_set, stored.rule_set.as_deref())
    }
}

impl<'a> Call<'a> {
    /// Returns the schema of a request for `subject`. A text that does not parse is no error yet, because the
    /// registry may have stored it.
    ///
    /// Errors: the body is malformed apart from its text, or the user may not see a reference.
    pub(super) fn candidate(
        &self,
        subject: &str,
        body: &Body,
        config: &Config,
    ) -> Result<Candidate, ApiError> {
        let context = subject::split(subject).0;

        // Only a Java serializer that asks for normalization gives the entry types of Protobuf maps no
        // message index. In two other cases the schema is only sorted, so that it keeps its indexes: a
        // serializer does not know of the config `normalize`, and one that sends a descriptor always counts
        // all messages of that descriptor.
        let is_requested = self.target.is_set("normalize");
        let form = if is_requested && !body.schema.as_deref().is_some_and(is_descriptor) {
            Form::Normalized
        } else if is_requested || config.normalize {
            Form::Sorted
        } else {
            Form::Declared
        };

        let attributes = Attributes { metadata: body.metadata.clone(), rule_set: body.rule_set.clone() };
        if attributes.values().any(|value| !value.is_object()) {
            return Err(Code::Unprocessable.error("`metadata` and `ruleSet` must be objects"));
        }
        if body.schema_tags_to_add.iter().chain(&body.schema_tags_to_remove).any(|tags| !tags.is_empty()) {
            return Err(Code::Unprocessable
                .error("Tags cannot be edited: put them into the schema, or into `metadata`"));
        }

        let Some(text) = body.schema.as_deref().filter(|text| !text.trim().is_empty()) else {
            return self.candidate_from_latest(subject, attributes);
        };
        let name = body.schema_type.as_deref().unwrap_or("AVRO");
        let schema_type = serde_json::from_value::<SchemaType>(json!(name)).map_err(|_| {
            Fault::new(format!("the schemaType is `{name}`, but must be AVRO, PROTOBUF or JSON"))
        })?;

        // A reference to the latest version is stored with that version's number. If the subject has none,
        // the reference stays as it is, and parsing reports it as missing.
        let mut references = body.references.clone().unwrap_or_default();
        for reference in &mut references {
            let name = subject::qualify(context, &reference.subject);
            self.check(AclOperation::Describe, &name)?;
            if reference.version == LATEST {
                reference.version =
                    self.version(&name, "latest", false).map_or(LATEST, |latest| latest.number);
            }
        }
        if form != Form::Declared {
            references.sort_by(|one, other| one.name.cmp(&other.name));
        }

        let given = Schema::new(schema_type, text.into(), references, attributes);
        let mut candidate = self.parse_candidate(context, given, form);

        // A request without a type is read as Avro, so the error may only mean that the type was omitted.
        if body.schema_type.is_none()
            && let Err(error) = &mut candidate.parsed
            && error.code == Code::InvalidSchema as u32
        {
            error.message += " (it was read as Avro; for another format, set schemaType to JSON or PROTOBUF)";
        }
        Ok(candidate)
    }

    /// Returns the candidate of a request that changes only the attributes.
    fn candidate_from_latest(&self, subject: &str, attributes: Attributes) -> Result<Candidate, ApiError> {
        let latest = match self.version(subject, "latest", false) {
            Ok(latest) if attributes.values().next().is_some() => latest,
            _ => return Err(Code::InvalidSchema.error("Empty schema")),
        };

        let Schema { schema_type, text, references, .. } = &*latest.schema;
        let given = Schema::new(*schema_type, Arc::clone(text), references.clone(), attributes);
        Ok(Candidate {
            text: Arc::clone(text),
            ..self.parse_candidate(latest.context(), given, Form::Declared)
        })
    }

    /// Has a worker parse and print `given`. A failure is kept in the candidate, which can still be found by
    /// its text.
    fn parse_candidate(&self, context: &str, given: Schema, form: Form) -> Candidate {
        let parse = || -> Result<_, ApiError> {
            if given.references.len() > IMPORT_COUNT_MAX {
                return Err(Fault::limit(format!("a schema may have {IMPORT_COUNT_MAX} references")).into());
            }

            let source = self.state.source(context, &given)?;
            let printed = self.workers.print(&source, form)?;
            Ok((printed.text, ParsedSource { source, fingerprint: printed.fingerprint }))
        };

        let (text, parsed) = match parse() {
            Ok((text, parsed)) => (text.into(), Ok(parsed)),
            Err(error) if given.schema_type == SchemaType::Protobuf => (Arc::clone(&given.text), Err(error)),
            // Other registries store compact JSON, but a client may send the text of a file.
            Err(error) => (compact_json(&given.text).into(), Err(error)),
        };
        Candidate { given, text, parsed, form }
    }

    /// Returns the one of `versions` that a registration of the candidate results in. That version must have
    /// the config's default and overriding attributes. So after a change of those, a producer that starts
    /// finds no version, and registers one that has them.
    pub(super) fn find_registered(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
        config: &Config,
    ) -> Result<Option<&'a Version>, WorkError> {
        if !config.has_attributes() {
            return self.find(candidate, versions);
        }

        self.find_with(candidate, versions, &|version| {
            let completed = config.complete(&candidate.given, Some(&version.schema));
            candidate.is_satisfied_by(version, completed.metadata.as_deref(), completed.rule_set.as_deref())
        })
    }

    /// Returns the one of `versions` from which the candidate, a generated Protobuf class, may have been
    /// compiled: Ottla has printed its text, and `protoc` compiles that text to the candidate.
    ///
    /// An earlier Ottla stored every class as such a text, although Java counts the messages of that text
    /// differently. A text in which Java would mistake one of the class's messages for another is not
    /// returned.
    pub(super) fn find_source_of_class(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
        config: &Config,
    ) -> Result<Option<&'a Version>, ApiError> {
        let Schema { schema_type, text, .. } = &candidate.given;
        let counts_entries =
            candidate.is_serialized() || (text.contains("map_entry") && candidate.form != Form::Normalized);
        if *schema_type != SchemaType::Protobuf || !counts_entries {
            return Ok(None);
        }

        // Ottla has printed the versions that have a user. Only a `map<>` or a group makes `protoc` add a
        // message that the text does not declare.
        let mut sources = versions.to_vec();
        sources.retain(|version| {
            let stored = &version.schema.text;
            !version.user.is_empty() && (stored.contains("map<") || stored.contains("group "))
        });
        let Some(first) = sources.first() else { return Ok(None) };

        let compiled = self.in_form(first.context(), candidate, Form::Compiled)?;
        Ok(self.find_registered(&compiled, &sources, config)?)
    }

    /// Returns one of `versions` that has the candidate's Protobuf messages, but at other indexes, because
    /// only one of the two counts a map or a group.
    pub(super) fn find_with_other_indexes(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
    ) -> Result<Option<&'a Version>, ApiError> {
        let mut similar = versions.to_vec();
        similar.retain(|version| {
            let stored = &version.schema;
            stored.schema_type == SchemaType::Protobuf
                && (stored.text.contains("map") || stored.text.contains("group "))
        });
        let Some(first) = similar.first() else { return Ok(None) };
        let context = first.context();

        // This form gives maps and groups no index, so the search finds the messages at any indexes.
        let unpositioned = self.in_form(context, candidate, Form::Unpositioned)?;
        let Some(found) = self.find_with(&unpositioned, &similar, &|_| true)? else { return Ok(None) };

        // That search also ignores the attributes and the order of fields, which may be the real difference.
        let form = if candidate.form == Form::Declared { Form::Sorted } else { candidate.form };
        let sorted = self.in_form(context, candidate, form)?;
        let has_same_indexes = self.find_with(&sorted, &similar, &|_| true)?.is_some();
        Ok(if has_same_indexes { None } else { Some(found) })
    }

    /// Returns `true` if the candidate is `known` with its nested messages moved before the maps and groups.
    /// The two have the same fingerprint, but only in the candidate do all clients give each message the same
    /// index. So the candidate becomes a new version.
    ///
    /// A version of another registry never counts, because that registry has moved the maps of its texts
    /// itself.
    pub(super) fn settles_indexes(&self, candidate: &Candidate, known: &Version) -> Result<bool, WorkError> {
        let is_adopted = known.user.is_empty();
        if known.schema.schema_type != SchemaType::Protobuf || is_adopted || candidate.has_text_of(known) {
            return Ok(false);
        }

        // Clients agree if the declared indexes are those that `protoc` gives.
        let has_agreed_indexes = |schema: &Schema| -> Result<bool, WorkError> {
            let fingerprint =
                |form| stored_fingerprint(self.state, known.context(), schema, form, self.workers);
            Ok(fingerprint(Form::Sorted)? == fingerprint(Form::Compiled)?)
        };
        Ok(!has_agreed_indexes(&known.schema)?
            && has_agreed_indexes(&candidate.with_attributes(Attributes::default()))?)
    }

    /// Returns the candidate in another form. Errors: no worker is available.
    pub(super) fn in_form(
        &self,
        context: &str,
        candidate: &Candidate,
        form: Form,
    ) -> Result<Candidate, ApiError> {
        let Schema { schema_type, text, references, .. } = &candidate.given;
        let attributes = candidate.given.attributes();
        let given = Schema::new(*schema_type, Arc::clone(text), references.clone(), attributes);

        let converted = self.parse_candidate(context, given, form);
        converted.check_searched()?;
        Ok(converted)
    }

    /// Returns the one of `versions` that is the candidate: with exactly its attributes, or else with further
    /// ones, which it may have inherited.
    pub(super) fn find(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
    ) -> Result<Option<&'a Version>, WorkError> {
        let metadata = candidate.given.metadata.as_deref();
        let rule_set = candidate.given.rule_set.as_deref();

        let is_exact = |version: &Version| candidate.is_satisfied_by(version, metadata, rule_set);
        if let Some(found) = self.find_with(candidate, versions, &is_exact)? {
            return Ok(Some(found));
        }

        self.find_with(candidate, versions, &|version| {
            let stored = &version.schema;
            let inherited_metadata = metadata.or(stored.metadata.as_deref());
            let inherited_rule_set = rule_set.or(stored.rule_set.as_deref());
            candidate.is_satisfied_by(version, inherited_metadata, inherited_rule_set)
        })
    }

    /// Returns the newest of `versions` that `is_wanted` and has the candidate's text, or else its meaning.
    pub(super) fn find_with(
        &self,
        candidate: &Candidate,
        versions: &[&'a Version],
        is_wanted: &dyn Fn(&Version) -> bool,
    ) -> Result<Option<&'a Version>, WorkError> {
        // Comparing the texts needs no worker, and also finds a schema that does not parse.
        if let Some(found) =
            versions.iter().copied().rfind(|version| candidate.has_text_of(version) && is_wanted(version))
        {
            return Ok(Some(found));
        }

        // The schema of a generated Avro class has its references written out. So it may equal a version with
        // any references.
        let own = &candidate.given;
        let may_be_resolved = own.schema_type == SchemaType::Avro && own.references.is_empty();

        for &version in versions.iter().rev() {
            if version.schema.schema_type == own.schema_type
                && (may_be_resolved || candidate.has_references_of(version))
                && has_same_fingerprint(self.state, candidate, version, self.workers)?
                && is_wanted(version)
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Returns a version of any subject in `context` that is `schema`, the completed candidate.
    pub(super) fn find_anywhere(
        &self,
        context: &str,
        candidate: &Candidate,
        schema: &Schema,
    ) -> Option<&'a Version> {
        let is_similar =
            |version: &Version| version.context() == context && version.schema.has_same_attributes(schema);

        // The index of GUIDs finds a version with the printed text, or with the request's own.
        let mut same_guid =
            self.state.with_guid(schema.guid).chain(self.state.with_guid(candidate.given.guid));
        if let Some(found) = same_guid.find(|version| candidate.has_text_of(version) && is_similar(version)) {
            return Some(found);
        }

        // Another printer's texts must be parsed. If there are too many for one request, the content gets a
        // second id, which harms no client, and the next request continues.
        let workers = self.workers.with_timeout(FOREIGN_SEARCH_TIMEOUT);
        for version in self.state.foreign() {
            if version.context() == context
                && version.schema.schema_type == schema.schema_type
                && version.schema.references == schema.references
                && has_same_fingerprint(self.state, candidate, version, &workers).ok()?
                && is_similar(version)
            {
                return Some(version);
            }
        }
        None
    }
}

/// Returns `true` if both parse, and Ottla prints them alike. Errors: no worker is available.
fn has_same_fingerprint(
    state: &State,
    candidate: &Candidate,
    version: &Version,
    workers: &Workers,
) -> Result<bool, WorkError> {
    let Ok(ParsedSource { source, fingerprint: own }) = &candidate.parsed else { return Ok(false) };
    let Some(stored) =
        stored_fingerprint(state, version.context(), &version.schema, candidate.form, workers)?
    else {
        return Ok(false);
    };
    if stored == *own {
        return Ok(true);
    }

    // An earlier Ottla may have rounded the numbers of this very schema.
    Ok(source.schema_type() != SchemaType::Protobuf && workers.former_fingerprint(source)? == Some(stored))
}

/// Returns the fingerprint of `schema` to compare with a candidate in `form`, or `None` if it does not parse.
/// The result is cached in `schema`.
fn stored_fingerprint(
    state: &State,
    context: &str,
    schema: &Schema,
    form: Form,
    workers: &Workers,
) -> Result<Option<[u8; 32]>, WorkError> {
    // Another registry normalizes differently, so its text is sorted again. Its messages keep their indexes.
    let (form, cache) = match form {
        Form::Declared => (Form::Declared, &schema.fingerprint),
        Form::Sorted | Form::Normalized => (Form::Sorted, &schema.normalized_fingerprint),
        Form::Compiled => (Form::Compiled, &schema.compiled_fingerprint),
        Form::Unpositioned => (Form::Unpositioned, &schema.unpositioned_fingerprint),
    };

    if let Some(known) = cache.get() {
        return Ok(*known);
    }

    let Ok(source) = state.source(context, schema) else { return Ok(None) };
    let computed = match workers.fingerprint(&source, form) {
        Err(error @ WorkError::Unavailable(_)) => return Err(error),
        // An exceeded limit is not cached here. The pool refuses the schema for a while, and then tries it
        // again.
        Err(WorkError::Schema(fault) | WorkError::Input(fault)) if fault.is_limit => return Ok(None),
        result => result.ok(),
    };
    Ok(*cache.get_or_init(|| computed))
}
