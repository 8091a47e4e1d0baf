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

/// The resource that a denial names for an id or a GUID, whose subject the user must not learn.
pub(super) const HIDDEN_SCHEMA_RESOURCE: &str = "topic of a subject with this schema; for a subject that is named after a record, on a topic of that name";

impl<'a> Call<'a> {
    /// Lists the default context, and each other context in which the user may see a version.
    pub(super) fn list_contexts(&self) -> Value {
        let used = self
            .state
            .all()
            .filter(|version| version.context() != DEFAULT_CONTEXT && self.sees(version))
            .map(Version::context)
            .collect_set();

        let prefix = self.target.parameter("contextPrefix").unwrap_or_default();
        let visible =
            self.state.contexts().filter(|context| *context == DEFAULT_CONTEXT || used.contains(context));
        self.target.page(visible.filter(|context| context.starts_with(prefix))).collect()
    }

    /// Lists the associations of `topic`, which tell a serializer its subject. A serializer asks for them
    /// first, and if there are none, uses the subject that is named after `topic`. The `namespace` is the id
    /// of a cluster, or `-` for any.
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
        let has_live =
            |latest: &Version| self.state.versions(&latest.subject).any(|version| !version.is_deleted);

        self.list(
            latest
                .filter(|version| !self.target.is_set("deletedOnly") || !has_live(version))
                .map(|version| json!(version.subject)),
        )
    }

    /// Lists the versions of all matching subjects. Only Ottla has two of the parameters: with `brief`, the
    /// texts are omitted, and with `owners`, each version that a mirror has written names that mirror.
    pub(super) fn list_schemas(&self) -> Result<String, ApiError> {
        let versions = self.matching(self.target.is_set("deleted"));
        let versions: Box<dyn Iterator<Item = _>> = if self.target.is_set("latestOnly") {
            Box::new(self.latest_of_each(versions))
        } else {
            Box::new(versions.filter(|version| self.sees(version)))
        };

        let rule_type = self.target.parameter("ruleType").unwrap_or_default();
        let has_rule = |rule_set: &Value| attributes::rules(rule_set).any(|rule| rule["type"] == rule_type);
        let versions = versions.filter(|version| {
            rule_type.is_empty() || version.schema.rule_set.as_deref().is_some_and(has_rule)
        });

        let brief = |version: &Version| {
            json!({
                "subject": version.subject,
                "version": version.number,
                "id": version.id,
                "schemaType": version.schema.schema_type,
            })
        };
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
        let guid = text.parse().map_err(|_| no_schema(text))?;
        let mut versions = self.state.with_guid(guid).peekable();
        if versions.peek().is_none() {
            return Err(no_schema(text));
        }

        // A GUID covers neither the format nor the context, so different schemas can have the same one. The
        // versions of the requested subject are preferred.
        let subject = self.target.parameter("subject").unwrap_or_default();
        let own = if subject.is_empty() {
            None
        } else {
            Some(self.state.with_schema(SchemaId::Guid(guid), subject))
        };

        let visible = own.into_iter().flatten().chain(versions).find(|version| self.sees(version));
        self.formatted(visible.ok_or_else(|| self.hidden_schema())?)
    }

    /// Lists the subjects or the versions that have an id. `list` is `subjects` or `versions`.
    pub(super) fn users_of_id(&self, id: &str, list: &str) -> Result<Value, ApiError> {
        let versions =
            self.with_id(id)?.filter(|version| self.target.is_set("deleted") || !version.is_deleted);
        let item = |version: &Version| {
            if list == "subjects" {
                json!(version.subject)
            } else {
                json!({ "subject": version.subject, "version": version.number })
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
        let versions = versions.into_iter().filter(|version| version.is_deleted || !is_deleted_only);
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

    /// Returns the newest version whose metadata has all the properties that the parameters `key` and `value`
    /// name.
    pub(super) fn version_with_metadata(&self, name: &str) -> Result<Value, ApiError> {
        let wanted: Vec<_> = self.target.parameters("key").zip(self.target.parameters("value")).collect();
        let versions = self.versions(&self.subject(name, Describe)?, self.target.is_set("deleted"))?;

        let has = |metadata: &Value| wanted.iter().all(|(key, value)| metadata["properties"][key] == *value);
        let found = versions.into_iter().rfind(|version| version.schema.metadata.as_deref().is_some_and(has));
        self.described(found.ok_or_else(|| Code::SchemaNotFound.error("Schema not found"))?)
    }

    pub(super) fn referrers(&self, name: &str, version: &str) -> Result<Value, ApiError> {
        let version = self.version(&self.subject(name, Describe)?, version, true)?;
        let referrers =
            self.state.referrers(version).filter(|referrer| !referrer.is_deleted && self.sees(referrer));
        Ok(self
            .target
            .page(referrers.map(|referrer| referrer.id).collect::<BTreeSet<_>>().into_iter())
            .collect())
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

    /// Returns the schema of `version` in `format`, or `None` if that format leaves the stored text as it is.
    pub(super) fn text_in_format(&self, version: &Version, format: &str) -> Result<Option<String>, ApiError> {
        let source = || self.state.source(version.context(), &version.schema);
        match (format, version.schema.schema_type) {
            ("serialized", SchemaType::Protobuf) => {
                // Ottla puts the type of a map or a group at its field, and other registries put it last.
                // Stored records name their message by its position, so the descriptor keeps the order of the
                // registry that first returned it.
                let is_foreign = version.user.is_empty();
                let position = if is_foreign { ImplicitPosition::Last } else { ImplicitPosition::AtField };
                Ok(self.workers.serialized(&source()?, position)?)
            }
            ("ignore_extensions", SchemaType::Protobuf) => {
                Err(Code::Unprocessable.error("format=ignore_extensions is not supported: omit it"))
            }
            ("resolved", SchemaType::Avro) if !version.schema.references.is_empty() => {
                // The result includes the definitions of the references, so the user must be allowed to see
                // those.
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
                self.check(Describe, &subject)?;

                let found = self.state.version(&subject, number);
                if visited.insert((subject, number)) {
                    pending.extend(found);
                }
            }
        }
        Ok(())
    }

    /// Returns the visible versions with an id. Each context has its own ids, so the parameter `subject`
    /// selects the context: the one in which that subject has the id, or else the subject's own context.
    fn with_id<'s>(
        &'s self,
        text: &str,
    ) -> Result<impl Iterator<Item = &'a Version> + use<'a, 's>, ApiError> {
        let id = text.parse().map_err(|_| no_schema(text))?;
        let state = self.state;

        let named =
            subject::qualify(&self.target.context, self.target.parameter("subject").unwrap_or_default());
        let subject = state.alias(&named).unwrap_or_else(|| named.clone());
        let (context, name) = subject::split(&subject);

        let mut found = None;
        if !name.is_empty() {
            // Copied records may have the id of a retired version. And records from before an alias was set
            // have the ids of the named subject.
            let retired = subject::retired(&subject);
            let own = [&subject, &retired, &named];
            found = own.into_iter().find_map(|own| state.with_schema(SchemaId::Number(id), own).next());

            // A name without a context may stand for the subject of that name in another context.
            if found.is_none() && context == DEFAULT_CONTEXT {
                self.is_fallback.set(true);
                found = state
                    .with_id_anywhere(id)
                    .find(|version| [name, &retired].contains(&subject::split(&version.subject).1));
            }
        }

        let first = found.or_else(|| state.with_id(context, id).next()).ok_or_else(|| no_schema(text))?;
        Ok(state.with_id(first.context(), id).filter(move |version| self.sees(version)))
    }

    fn hidden_schema(&self) -> ApiError {
        self.caller.denial(Describe, HIDDEN_SCHEMA_RESOURCE)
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

        self.state.all().filter(move |version| {
            let (own_context, name) = subject::split(&version.subject);
            (has_deleted || !version.is_deleted)
                && context.is_none_or(|wanted| wanted == own_context)
                && name.starts_with(prefix)
        })
    }

    /// Returns the last of `versions` for each visible subject. `versions` must be sorted by subject.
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
        latest.filter(|version| self.sees(version))
    }

    /// Returns the requested page of `items` as a JSON array. Errors: it exceeds [`LIST_SIZE_MAX`].
    pub(super) fn list(&self, items: impl Iterator<Item = Value>) -> Result<String, ApiError> {
        let mut text = String::from('[');
        for item in self.target.page(items) {
            if text.len() > 1 {
                text.push(',');
            }
            text.push_str(&item.to_string());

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
