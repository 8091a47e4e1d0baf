//! The requests with which a mirror [imports](crate::import) another registry. Only Ottla has them.
//!
//! They ignore modes and aliases, which the import itself copies. Instead they change only what the mirror
//! owns.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use ottla_metadata::authorizer::AclOperation;
use ottla_metadata::config::mirrors::validate_name;
use serde_json::{Value, json};

use super::{ApiError, Call, Code, is_importable};
use crate::attributes::Attributes;
use crate::import::{Change, Import, ListedSetting, ListedVersion};
use crate::record::{Key, OWNER_FIELD, Schema, Setting, Version};
use crate::{Entry, subject};

/// Maximum number of contexts that the registry may have after a mirror has reserved the ids of new ones.
const CONTEXT_COUNT_MAX: usize = 1_000;

impl Call<'_> {
    pub(super) fn list_settings(&self) -> Result<String, ApiError> {
        let visible = self.state.all_settings().filter(|(_, scope, _)| self.may_read(scope));
        self.list(visible.map(|(kind, scope, value)| json!({ "kind": kind, "scope": scope, "value": value })))
    }

    pub(super) fn route_import(&mut self, method: &str, name: &str) -> Result<Value, ApiError> {
        self.caller.check_cluster(AclOperation::AlterConfigs)?;
        validate_name(name).map_err(|reason| Code::Unprocessable.error(reason))?;

        let import = self.state.import(name);
        match method {
            "GET" => return Ok(json!(import)),
            "POST" => self.apply_change(name, import)?,
            "DELETE" => self.end_import(name, import),
            _ => return Err(Code::MethodNotAllowed.error("HTTP 405 Method Not Allowed")),
        }
        Ok(json!({}))
    }

    /// Lets the registry assign ids, until a mirror that still runs activates its import again.
    pub(super) fn suspend_imports(&mut self) {
        let state = self.state;
        for (name, import) in state.active_imports() {
            // Only the first suspension of an import skips ids. Otherwise a tool that keeps setting the mode
            // READWRITE would use them up.
            self.skips_ids |= !import.was_suspended;
            self.store_import(name, Import { is_active: false, was_suspended: true, ..import });
        }
    }

    /// Applies the [`Change`] in the request's body, and activates `import` if necessary.
    fn apply_change(&mut self, name: &str, import: Import) -> Result<(), ApiError> {
        // The ACLs of the subjects do not apply, so only a node may send this.
        self.caller.check_cluster(AclOperation::ClusterAction)?;

        // The end of an import raises its generation, which fences the changes that are still in flight.
        let generation = self.target.parameter("generation").and_then(|text| text.parse::<u32>().ok());
        if generation != Some(import.generation) {
            return Err(Code::NotPermitted.error("The import has ended"));
        }

        // The first identity of the source stays, so that the mirror can detect a replaced registry.
        let source = self.target.parameter("source").and_then(|text| text.parse::<u32>().ok());
        let active = Import { is_active: true, source: import.source.or(source), ..import };
        if active != import {
            self.store_import(name, active);
        }

        let owner = Arc::<str>::from(import.owner(name));
        match self.parse_body(parse_change)? {
            Change::Reserve(highest_ids) => self.reserve_ids(&highest_ids),
            Change::Store(version, reference_ids) => self.store_version(owner, *version, &reference_ids),
            Change::Retire { subject, number, id } => {
                // If the version is gone or has another id, the change is a repetition or outdated.
                match self.state.version(&subject, number).filter(|version| version.id == id) {
                    Some(version) => self.retire(&owner, version),
                    None => Ok(()),
                }
            }
            Change::Set(setting) => self.replace_setting(&owner, setting),
        }
    }

    /// Ends an import. The next generation is another owner, so what the mirror has written now belongs to
    /// the cluster.
    fn end_import(&mut self, name: &str, import: Import) {
        let state = self.state;
        self.store_import(
            name,
            Import { generation: import.generation.wrapping_add(1), ..Import::default() },
        );

        // Unless the mirror has compared the registries a last time, the source may have assigned ids that
        // are unknown here.
        self.skips_ids = !self.target.is_set("complete");

        // The mirrors of earlier versions of Ottla have stored this mode instead of an `Import`.
        if state.setting(Setting::Mode, "").is_some_and(|stored| stored["mode"] == "IMPORT") {
            self.records.extend(state.tombstones(&Key::Setting(Setting::Mode, Arc::default())));
        }
    }

    /// Raises the highest id of each context to the source's, so that this registry never assigns those ids.
    fn reserve_ids(&mut self, highest_ids: &BTreeMap<String, i32>) -> Result<(), ApiError> {
        let state = self.state;
        let new_count = highest_ids.keys().filter(|context| !state.has_context(context)).count();
        if new_count > 0 && state.contexts().count() + new_count > CONTEXT_COUNT_MAX {
            return Err(Code::TooLarge.error(format!("A mirror may import {CONTEXT_COUNT_MAX} contexts")));
        }

        for (context, id) in highest_ids {
            check_name(&subject::qualify(context, ""))?;
            if *id > self.highest_id(context) {
                self.store_highest_id(context, *id);
            }
        }
        Ok(())
    }

    /// Adds a version of the source, or changes whether it is soft-deleted. `reference_ids` are the ids that
    /// its references have at the source.
    fn store_version(
        &mut self,
        owner: Arc<str>,
        ListedVersion { entry, is_deleted }: ListedVersion,
        reference_ids: &[i32],
    ) -> Result<(), ApiError> {
        check_name(&entry.subject)?;
        if subject::split(&entry.subject).1.is_empty() || entry.id < 1 || entry.version < 1 {
            return Err(Code::Unprocessable.error("A version needs a subject, and a positive number and id"));
        }

        // A version that exists may only be soft-deleted or restored, and only by its owner.
        if let Some(known) = self.state.version(&entry.subject, entry.version) {
            check_owner(&owner, known)?;
            if known.id != entry.id || *known.schema.text != *entry.schema {
                return Err(Code::NotPermitted.error("The version exists here, with another schema"));
            }

            if known.is_deleted != is_deleted {
                self.records.push(Version { is_deleted, ..known.clone() }.record());
            }
            return Ok(());
        }

        self.check_references(&entry, reference_ids)?;

        // The user is empty, because Ottla has not printed this text. The replay computes the size.
        let version = Version {
            subject: entry.subject.as_str().into(),
            number: entry.version,
            id: entry.id,
            schema: Arc::new(self.imported_schema(entry)?),
            is_deleted,
            user: Arc::default(),
            owner: Some(owner),
            size: 0,
        };
        self.store(&version)
    }

    /// Errors: a reference names another schema here than at the source, so the id would change its meaning.
    fn check_references(&self, entry: &Entry, reference_ids: &[i32]) -> Result<(), ApiError> {
        let context = subject::split(&entry.subject).0;
        for (index, reference) in entry.references.iter().enumerate() {
            let name = subject::qualify(context, &reference.subject);
            let found = self.state.version(&name, reference.version);
            if found.is_none_or(|version| reference_ids.get(index) != Some(&version.id)) {
                let message =
                    format!("Its reference, version {} of {name}, is not imported", reference.version);
                return Err(Code::NotPermitted.error(message));
            }
        }
        Ok(())
    }

    /// Returns the schema of `entry`, with the source's text. That need not parse here, because clients need
    /// it for the copied records.
    ///
    /// Errors: its id is in use.
    fn imported_schema(&self, entry: Entry) -> Result<Schema, ApiError> {
        let context = subject::split(&entry.subject).0;
        let if_object = |value: Value| if value.is_object() { Some(Box::new(value)) } else { None };
        let attributes =
            Attributes { metadata: if_object(entry.metadata), rule_set: if_object(entry.rule_set) };
        let mut schema = Schema::new(entry.schema_type, entry.schema.into(), entry.references, attributes);

        // Copied records may have the source's GUID, and not every registry hashes attributes alike. So the
        // schema keeps that GUID, unless another text already has it here.
        if schema.has_attributes()
            && let Some(guid) = entry.guid.and_then(|text| text.parse().ok())
            && self.state.with_guid(guid).all(|known| known.schema.text == schema.text)
        {
            schema.guid = guid;
        }

        // Several versions may share an id, but only if they have the same schema.
        if let Some(known) = self.state.with_id(context, entry.id).next() {
            // A retired version keeps its GUID when its references move.
            let has_same_attributes =
                known.schema.has_same_attributes(&schema) || known.schema.guid == schema.guid;
            if known.schema.text != schema.text || !has_same_attributes {
                return Err(Code::NotPermitted.error(format!(
                    "The id {} names another schema here, version {} of {}, with which copied records are \
                     decoded. Mirror into a cluster whose registry does not have the source's ids",
                    entry.id, known.number, known.subject
                )));
            }
        }

        Ok(schema)
    }

    /// Moves `version` to its [retired subject](subject::retired), which frees its subject and its number.
    /// Its id keeps resolving, to the same schema.
    fn retire(&mut self, owner: &str, version: &Version) -> Result<(), ApiError> {
        let state = self.state;
        check_owner(owner, version)?;

        let subject = subject::retired(&version.subject).into();
        let retired = Version { subject, number: version.id, is_deleted: true, ..version.clone() };
        match state.version(&retired.subject, retired.number) {
            None => self.records.push(retired.record()),
            Some(known) if known.id == retired.id => {}
            Some(_) => {
                return Err(Code::NotPermitted.error(format!("The subject {} is in use", retired.subject)));
            }
        }

        // The source may give this subject and number to another schema, which would change the meaning of
        // the referrers. So their references move to the retired version.
        for referrer in state.referrers(version) {
            if referrer.owner.as_deref() != Some(owner) || !referrer.is_deleted {
                let message =
                    format!("Version {} of {} still refers to it", referrer.number, referrer.subject);
                return Err(Code::StillReferenced.error(message));
            }
            self.records.push(with_moved_reference(referrer, version, &retired).record());
        }

        self.records.extend(state.tombstones(&version.key()));
        Ok(())
    }

    /// Stores a setting of the source, or removes the mirror's setting if the value is no object.
    fn replace_setting(&mut self, owner: &str, setting: ListedSetting) -> Result<(), ApiError> {
        let ListedSetting { kind, scope, value } = setting;
        check_name(&scope)?;

        let stored = self.state.setting(kind, &scope);
        if stored.is_some_and(|stored| stored[OWNER_FIELD] != owner) {
            return Err(Code::NotPermitted.error("The mirror has not created this setting"));
        }

        let Value::Object(mut fields) = value else {
            if stored.is_some() {
                self.records.extend(self.state.tombstones(&Key::Setting(kind, scope.into())));
            }
            return Ok(());
        };

        if let Some((key, _)) = fields.iter().find(|(key, value)| !is_importable(kind, &scope, key, value)) {
            return Err(Code::Unprocessable.error(format!("A mirror cannot set `{key}` to this value")));
        }

        // The source decides how many contexts have settings, so those count against the limit too.
        self.reserve(self.body.len())?;
        fields.insert(OWNER_FIELD.to_owned(), owner.into());
        self.store_setting(kind, &scope, fields.into())
    }

    fn store_import(&mut self, name: &str, import: Import) {
        self.records.push(Key::Import(name.into()).record(&json!(import), &self.caller.user));
    }
}

fn parse_change(body: &[u8]) -> Result<Change, serde_json::Error> {
    serde_json::from_slice::<Change>(body)
}

/// Errors: the name is invalid, or is another spelling of a stored one, such as `:.:orders-value`.
fn check_name(name: &str) -> Result<(), ApiError> {
    if subject::is_valid(name) && subject::qualify(subject::DEFAULT_CONTEXT, name) == name {
        return Ok(());
    }
    Err(Code::InvalidSubject.error("The subject is invalid"))
}

fn check_owner(owner: &str, version: &Version) -> Result<(), ApiError> {
    if version.owner.as_deref() == Some(owner) {
        return Ok(());
    }
    Err(Code::NotPermitted.error("The version exists here, and the mirror has not created it"))
}

/// Returns `referrer` with its references to `from` pointing to `to`. Records can have its GUID, which
/// therefore stays.
fn with_moved_reference(referrer: &Version, from: &Version, to: &Version) -> Version {
    let old = &referrer.schema;

    let mut references = old.references.clone();
    for reference in &mut references {
        let name = subject::qualify(referrer.context(), &reference.subject);
        if *name == *from.subject && reference.version == from.number {
            reference.subject = subject::retired(&reference.subject);
            reference.version = to.number;
        }
    }

    let schema = Schema {
        schema_type: old.schema_type,
        text: Arc::clone(&old.text),
        references,
        metadata: old.metadata.clone(),
        rule_set: old.rule_set.clone(),
        guid: old.guid,
        fingerprint: OnceLock::new(),
        normalized_fingerprint: OnceLock::new(),
        compiled_fingerprint: OnceLock::new(),
        unpositioned_fingerprint: OnceLock::new(),
    };
    Version { schema: Arc::new(schema), ..referrer.clone() }
}
