//! The requests that read schemas and subjects. Lists omit what the user may not see.

use std::collections::BTreeSet;

use ottla_metadata::authorizer::AclOperation::Describe;
use ottla_protocol::collect::CollectTree;
use serde_json::{Value, json};

use super::{ApiError, Call, Code, LIST_SIZE_MAX};
use crate::record::{OWNER_FIELD, Version};
use crate::schema::SchemaType;
use crate::subject::{self, DEFAULT_CONTEXT};

impl<'a> Call<'a> {
    pub(super) fn list_contexts(&self) -> Value {
        let used = self
            .state
            .all()
            .filter(|it| it.context() != DEFAULT_CONTEXT && self.caller.sees(it))
            .map(Version::context)
            .collect_set();
        self.target
            .page(self.state.contexts().filter(|it| *it == DEFAULT_CONTEXT || used.contains(it)))
            .collect()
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
        let own = own.flat_map(|guid| self.state.with_schema(crate::framing::SchemaId::Guid(guid), subject));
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
        let versions =
            self.versions(&self.subject(name, Describe)?, is_deleted_only || self.target.is_set("deleted"))?;
        let versions = versions.into_iter().filter(|it| it.is_deleted || !is_deleted_only);
        Ok(self.target.page(versions.map(|it| it.number)).collect())
    }

    pub(super) fn get_version(&self, name: &str, version: &str) -> Result<Value, ApiError> {
        let version = self.version(&self.subject(name, Describe)?, version, self.target.is_set("deleted"))?;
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
        let mut fields = describe(version);
        if let Some(serialized) = self.serialized(version)? {
            fields["schema"] = serialized.into();
        }
        Ok(fields)
    }

    /// Returns only the schema of a version, in the requested format.
    fn formatted(&self, version: &Version) -> Result<Value, ApiError> {
        let mut fields = Value::from(version.schema.fields());
        fields["guid"] = version.schema.guid.to_string().into();
        if let Some(serialized) = self.serialized(version)? {
            fields["schema"] = serialized.into();
        }
        Ok(fields)
    }

    fn serialized(&self, version: &Version) -> Result<Option<String>, ApiError> {
        match (self.target.parameter("format"), version.schema.schema_type) {
            (Some("serialized"), SchemaType::Protobuf) => {
                let source = self.state.source(version.context(), &version.schema)?;
                Ok(self.workers.serialized(&source)?)
            }
            (Some("resolved"), SchemaType::Avro) if !version.schema.references.is_empty() => {
                Err(Code::Unprocessable
                    .error("format=resolved is not supported: fetch the references instead"))
            }
            _ => Ok(None),
        }
    }

    /// Returns the visible versions with an id. Its context is that of `subject`; if the default one lacks
    /// the id, it is the first that has it under that subject's name.
    fn with_id(&self, text: &str) -> Result<impl Iterator<Item = &'a Version> + use<'a>, ApiError> {
        let id = text.parse().map_err(|_| no_schema(text))?;
        let subject =
            subject::qualify(&self.target.context, self.target.parameter("subject").unwrap_or_default());
        let state = self.state;
        let caller = self.caller;
        let is_named = |name: &str| name == subject || name == subject::retired(&subject);
        let elsewhere =
            || state.with_id_anywhere(id).find(|version| is_named(subject::split(&version.subject).1));
        let first = state
            .with_id(subject::split(&subject).0, id)
            .next()
            .or_else(elsewhere)
            .ok_or_else(|| no_schema(text))?;
        Ok(state.with_id(first.context(), id).filter(|it| caller.sees(it)))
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
