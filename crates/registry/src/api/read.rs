//! The requests that read schemas and subjects. Lists omit what the user may not see.

use std::collections::BTreeSet;

use ottla_metadata::authorizer::AclOperation::Describe;
use ottla_metadata::authorizer::ResourceType;
use ottla_protocol::collect::CollectTree;
use serde_json::{Value, json};

use super::{ApiError, Call, Code, LIST_SIZE_MAX};
use crate::attributes;
use crate::framing::SchemaId;
use crate::record::{OWNER_FIELD, Version};
use crate::schema::{ImplicitPosition, SchemaType};
use crate::state::referenced;
use crate::subject::{self, DEFAULT_CONTEXT};

impl<'a> Call<'a> {
    pub(super) fn list_contexts(&self) -> Value {
        let used = self
            .state
            .all()
            .filter(|it| it.context() != DEFAULT_CONTEXT && self.caller.sees(it))
            .map(Version::context)
            .collect_set();
        let prefix = self.target.parameter("contextPrefix").unwrap_or_default();
        let visible =
            self.state.contexts().filter(|context| *context == DEFAULT_CONTEXT || used.contains(context));
        self.target.page(visible.filter(|context| context.starts_with(prefix))).collect()
    }

    /// A serializer asks for these first. If there are none, it uses the subject that is named after `topic`.
    /// The `namespace` is the id of a cluster, or `-` for any.
    pub(super) fn list_associations(&self, namespace: &str, topic: &str) -> Result<String, ApiError> {
        let is_visible = (self.caller.is_allowed)(Describe, ResourceType::Topic, topic);
        let has_field = |association: &Value, name: &str| {
            self.target.parameter(name).is_none()
                || self.target.parameters(name).any(|value| association[name] == value)
        };
        let is_selected = |association: &&Value| {
            is_visible
                && (namespace == "-" || association["resourceNamespace"] == namespace)
                && ["resourceType", "associationType", "lifecycle"]
                    .into_iter()
                    .all(|name| has_field(association, name))
        };

        let stored = self.state.associations_from(topic).take_while(|(name, _)| *name == topic);
        self.list(stored.map(|(_, association)| association).filter(is_selected).cloned())
    }

    pub(super) fn list_subjects(&self) -> Result<String, ApiError> {
        let has_deleted = self.target.is_set("deleted") || self.target.is_set("deletedOnly");
        let latest = self.latest_of_each(self.matching(has_deleted));
        let has_live = |it: &Version| self.state.versions(&it.subject).any(|version| !version.is_deleted);
        self.list(
            latest
                .filter(|it| !self.target.is_set("deletedOnly") || !has_live(it))
                .map(|it| json!(it.subject)),
        )
    }

    /// With `brief`, which only Ottla has, the texts are omitted. With `owners`, the versions that a mirror
    /// has written name it.
    pub(super) fn list_schemas(&self) -> Result<String, ApiError> {
        let versions = self.matching(self.target.is_set("deleted"));
        let versions: Box<dyn Iterator<Item = _>> = match self.target.is_set("latestOnly") {
            true => Box::new(self.latest_of_each(versions)),
            false => Box::new(versions.filter(|it| self.caller.sees(it))),
        };
        let rule_type = self.target.parameter("ruleType").unwrap_or_default();
        let has_rule = |rule_set: &Value| attributes::rules(rule_set).any(|rule| rule["type"] == rule_type);
        let versions = versions.filter(|version| {
            rule_type.is_empty() || version.schema.rule_set.as_deref().is_some_and(has_rule)
        });

        let brief = |it: &Version| json!({ "subject": it.subject, "version": it.number, "id": it.id, "schemaType": it.schema.schema_type });
        let is_brief = self.target.is_set("brief");
        let has_owners = self.target.is_set("owners");
        self.list(versions.map(|version| {
            let mut fields = if is_brief { brief(version) } else { describe(version) };
            if has_owners && let Some(owner) = &version.owner {
                fields[OWNER_FIELD] = json!(owner);
            }
            fields
        }))
    }

    pub(super) fn schema_by_id(&self, id: &str) -> Result<Value, ApiError> {
        let version = self.with_id(id)?.next().ok_or_else(|| self.hidden_schema())?;
        let mut schema = self.formatted(version)?;
        if self.target.is_set("fetchMaxId") {
            schema["maxId"] = self.highest_id(version.context()).into();
        }
        Ok(schema)
    }

    pub(super) fn schema_by_guid(&self, text: &str) -> Result<Value, ApiError> {
        let mut versions = text.parse().into_iter().flat_map(|guid| self.state.with_guid(guid)).peekable();
        versions.peek().ok_or_else(|| no_schema(text))?;
        // A GUID covers neither the format nor the context, so the subject decides between equal ones.
        let subject = self.target.parameter("subject").unwrap_or_default();
        let own = text.parse().into_iter().filter(|_| !subject.is_empty());
        let own = own.flat_map(|guid| self.state.with_schema(SchemaId::Guid(guid), subject));
        let version =
            own.chain(versions).find(|it| self.caller.sees(it)).ok_or_else(|| self.hidden_schema())?;
        self.formatted(version)
    }

    /// `list` is `subjects` or `versions`.
    pub(super) fn users_of_id(&self, id: &str, list: &str) -> Result<Value, ApiError> {
        let versions = self.with_id(id)?.filter(|it| self.target.is_set("deleted") || !it.is_deleted);
        let item = |it: &Version| {
            if list == "subjects" {
                json!(it.subject)
            } else {
                json!({ "subject": it.subject, "version": it.number })
            }
        };
        let mut items: Vec<_> = versions.map(item).collect();
        items.dedup();
        Ok(self.target.page(items.into_iter()).collect())
    }

    pub(super) fn list_versions(&self, name: &str) -> Result<Value, ApiError> {
        let is_deleted_only = self.target.is_set("deletedOnly");
        let is_negated = self.target.is_set("deletedAsNegative");
        let has_deleted = is_deleted_only || is_negated || self.target.is_set("deleted");

        let versions = self.versions(&self.subject(name, Describe)?, has_deleted)?;
        let versions = versions.into_iter().filter(|it| it.is_deleted || !is_deleted_only);
        let number = |version: &Version| {
            if is_negated && version.is_deleted { version.number.saturating_neg() } else { version.number }
        };
        Ok(self.target.page(versions.map(number)).collect())
    }

    pub(super) fn get_version(&self, name: &str, version: &str) -> Result<Value, ApiError> {
        let version =
            self.version(&self.subject_in_any_context(name)?, version, self.target.is_set("deleted"))?;
        self.described(version)
    }

    pub(super) fn version_with_metadata(&self, name: &str) -> Result<Value, ApiError> {
        let wanted: Vec<_> = self.target.parameters("key").zip(self.target.parameters("value")).collect();
        let versions = self.versions(&self.subject(name, Describe)?, self.target.is_set("deleted"))?;
        let has = |it: &Value| wanted.iter().all(|(key, value)| it["properties"][key] == *value);
        let found = versions.into_iter().rfind(|it| it.schema.metadata.as_deref().is_some_and(has));
        self.described(found.ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))?)
    }

    pub(super) fn referrers(&self, name: &str, version: &str) -> Result<Value, ApiError> {
        let version = self.version(&self.subject(name, Describe)?, version, true)?;
        let referrers = self.state.referrers(version).filter(|it| !it.is_deleted && self.caller.sees(it));
        Ok(self.target.page(referrers.map(|it| it.id).collect::<BTreeSet<_>>().into_iter()).collect())
    }

    /// Returns a version with its subject, in the requested format.
    pub(super) fn described(&self, version: &Version) -> Result<Value, ApiError> {
        self.apply_formats(version, describe(version))
    }

    /// Returns only the schema of a version, in the requested format. Outside the default context it has its
    /// subject too, without which a client would fetch the references of another context.
    fn formatted(&self, version: &Version) -> Result<Value, ApiError> {
        let mut fields = Value::from(version.schema.fields());
        fields["guid"] = version.schema.guid.to_string().into();
        if version.context() != DEFAULT_CONTEXT {
            fields["subject"] = json!(version.subject);
        }
        self.apply_formats(version, fields)
    }

    /// Applies `format` and `referenceFormat` to the `fields` of `version`.
    fn apply_formats(&self, version: &Version, mut fields: Value) -> Result<Value, ApiError> {
        if let Some(format) = self.target.parameter("format")
            && let Some(text) = self.text_in_format(version, format)?
        {
            fields["schema"] = text.into();
        }

        if self.target.parameter("referenceFormat") == Some("qualified") {
            for (index, reference) in version.schema.references.iter().enumerate() {
                fields["references"][index]["subject"] =
                    subject::qualify(version.context(), &reference.subject).into();
            }
        }
        Ok(fields)
    }

    /// Returns `None` if `format` leaves the stored text as it is.
    pub(super) fn text_in_format(&self, version: &Version, format: &str) -> Result<Option<String>, ApiError> {
        let source = || self.state.source(version.context(), &version.schema);
        match (format, version.schema.schema_type) {
            ("serialized", SchemaType::Protobuf) => {
                // Stored records depend on the order in which the id's first registry has returned it.
                let is_foreign = version.user.is_empty();
                let position = if is_foreign { ImplicitPosition::Last } else { ImplicitPosition::AtField };
                Ok(self.workers.serialized(&source()?, position)?)
            }
            ("ignore_extensions", SchemaType::Protobuf) => {
                Err(Code::Unprocessable.error("format=ignore_extensions is not supported: omit it"))
            }
            ("resolved", SchemaType::Avro) if !version.schema.references.is_empty() => {
                self.check_references_visible(version)?;
                Ok(self.workers.resolved(&source()?)?)
            }
            _ => Ok(None),
        }
    }

    /// Errors: the user may not see a version that `version` refers to, directly or not.
    fn check_references_visible(&self, version: &Version) -> Result<(), ApiError> {
        let mut visited = BTreeSet::new();
        let mut pending = vec![version];
        while let Some(referrer) = pending.pop() {
            for reference in &referrer.schema.references {
                let (subject, number) = referenced(referrer.context(), reference);
                self.caller.check_read(&subject)?;

                let found = self.state.version(&subject, number);
                if visited.insert((subject, number)) {
                    pending.extend(found);
                }
            }
        }
        Ok(())
    }

    /// Returns the visible versions with an id. Its context is the one in which the parameter `subject` has
    /// the id, or else that of the subject itself.
    fn with_id(&self, text: &str) -> Result<impl Iterator<Item = &'a Version> + use<'a>, ApiError> {
        let id = text.parse().map_err(|_| no_schema(text))?;
        let state = self.state;
        let caller = self.caller;
        let named =
            subject::qualify(&self.target.context, self.target.parameter("subject").unwrap_or_default());
        let subject = state.alias(&named).unwrap_or_else(|| named.clone());
        let (context, name) = subject::split(&subject);

        let mut found = None;
        if !name.is_empty() {
            // Records from before an alias was set have the ids of the named subject.
            let retired = subject::retired(&subject);
            let own = [&subject, &retired, &named];
            found = own.into_iter().find_map(|own| state.with_schema(SchemaId::Number(id), own).next());

            if found.is_none() && context == DEFAULT_CONTEXT {
                self.is_fallback.set(true);
                found = state
                    .with_id_anywhere(id)
                    .find(|version| [name, &retired].contains(&subject::split(&version.subject).1));
            }
        }

        let first = found.or_else(|| state.with_id(context, id).next()).ok_or_else(|| no_schema(text))?;
        Ok(state.with_id(first.context(), id).filter(|version| caller.sees(version)))
    }

    fn hidden_schema(&self) -> ApiError {
        self.caller.denial(Describe, "topic of a subject with this schema")
    }

    /// Returns the versions whose subjects start with `subjectPrefix`, in which `:*:` stands for any context.
    fn matching(&self, has_deleted: bool) -> impl Iterator<Item = &'a Version> + use<'a> {
        let default = if self.target.context == DEFAULT_CONTEXT { ":*:" } else { "" };
        let prefix = self.target.parameter("subjectPrefix").unwrap_or(default);
        let (context, prefix) = match prefix.strip_prefix(":*:") {
            Some(prefix) => (None, prefix),
            None if prefix.starts_with(":.") => (Some(subject::split(prefix).0), subject::split(prefix).1),
            None => (Some(&*self.target.context), prefix),
        };
        self.state.all().filter(move |it| {
            let (own, name) = subject::split(&it.subject);
            (has_deleted || !it.is_deleted) && context.is_none_or(|it| it == own) && name.starts_with(prefix)
        })
    }

    /// Returns the last of `versions` for each visible subject.
    fn latest_of_each(
        &self,
        versions: impl Iterator<Item = &'a Version>,
    ) -> impl Iterator<Item = &'a Version> {
        let mut versions = versions.peekable();
        let latest = std::iter::from_fn(move || {
            let mut latest = versions.next()?;
            while let Some(next) = versions.next_if(|next| next.subject == latest.subject) {
                latest = next;
            }
            Some(latest)
        });
        latest.filter(|it| self.caller.sees(it))
    }

    pub(super) fn list(&self, items: impl Iterator<Item = Value>) -> Result<String, ApiError> {
        let mut text = String::from('[');
        for item in self.target.page(items) {
            text.extend([if text.len() > 1 { "," } else { "" }, &item.to_string()]);
            if text.len() > LIST_SIZE_MAX {
                return Err(Code::Unprocessable
                    .error("The list is too long: read it in parts, with offset and limit"));
            }
        }
        Ok(text + "]")
    }
}

fn describe(version: &Version) -> Value {
    let mut fields = Value::from(version.fields());
    fields["guid"] = version.schema.guid.to_string().into();
    if version.is_deleted {
        fields["deleted"] = true.into();
    }
    fields
}

fn no_schema(id: &str) -> ApiError {
    Code::SchemaNotFound.error(format!("Schema {id} not found"))
}
