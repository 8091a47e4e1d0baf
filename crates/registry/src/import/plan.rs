//! The changes that make the local registry follow its source.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::inventory::{StateKind, Verdicts};
use ottla_protocol::collect::CollectTree;
use serde_json::{Map, Value, json};

use super::{Change, Contents, ListedSetting, ListedVersion, setting_name, version_name};
use crate::api::{default_setting, is_importable};
use crate::record::{OWNER_FIELD, Setting};
use crate::{Entry, subject};

/// The result of comparing two registries.
#[derive(Debug, Default)]
pub struct Plan {
    /// The changes, in order. If one fails, the later ones can still be tried.
    pub changes: Vec<Change>,
    /// The remarks on what differs even after the changes.
    pub verdicts: Verdicts,
}

impl Plan {
    /// Compares the registries for the import with this [owner](super::Import::owner).
    #[must_use]
    pub fn new(owner: &str, source: &Contents, local: &Contents) -> Self {
        let mut planner = Planner::new(owner, source, local);

        // The ids are reserved even if nothing else can be imported, because copied records have them.
        planner.reserve_ids();
        if planner.check_source() {
            planner.retire_versions();
            planner.store_versions();
            planner.follow_settings();
        }
        planner.plan
    }
}

struct Planner<'a> {
    owner: &'a str,
    source: &'a Contents,
    local: &'a Contents,
    /// The subjects with a version that is neither the mirror's nor equal to the source's. They belong to
    /// this cluster, and nothing of them changes.
    local_subjects: BTreeSet<&'a str>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(owner: &'a str, source: &'a Contents, local: &'a Contents) -> Self {
        let mut local_subjects = BTreeSet::new();
        for (key, ListedVersion { entry, .. }) in &local.versions {
            let is_shared = source.versions.get(key).is_some_and(|theirs| is_same(&theirs.entry, entry));
            if entry.owner != owner && !is_shared && !subject::is_retired(&entry.subject) {
                local_subjects.insert(entry.subject.as_str());
            }
        }
        Self { owner, source, local, local_subjects, plan: Plan::default() }
    }

    /// Plans to raise the highest id of each context to that of the source.
    fn reserve_ids(&mut self) {
        let mut highest_ids = self.source.highest_ids.clone();
        for version in self.source.versions.values() {
            let (context, id) = id_of(&version.entry);
            let highest = highest_ids.entry(context.to_owned()).or_default();
            *highest = id.max(*highest);
        }

        self.plan.changes.push(Change::Reserve(highest_ids));
    }

    /// Returns `false` if the source has another schema under an id that came from it. It is then another
    /// registry, or has lost its topic, and the absence of a version means nothing.
    fn check_source(&mut self) -> bool {
        let imported = self.local.versions.values().filter(|version| version.entry.owner == self.owner);
        let imported = imported.map(|version| (id_of(&version.entry), &version.entry)).collect_map();

        for ListedVersion { entry, .. } in self.source.versions.values() {
            if imported.get(&id_of(entry)).is_some_and(|known| !is_same(known, entry)) {
                let text = format!(
                    "the source now has another schema with the id {}, so nothing is imported: check \
                     mirror.schema.registry.url, and whether that registry has lost its topic",
                    entry.id
                );
                self.plan.verdicts.differs(StateKind::Schemas, text);
                self.plan.verdicts.unknown(StateKind::SchemaSettings, "the source's registry was replaced");
                return false;
            }
        }
        true
    }

    /// Plans to retire each of the mirror's versions that the source lacks, or has with another id.
    fn retire_versions(&mut self) {
        // The highest id comes first, because a schema must be retired before its references.
        for ListedVersion { entry, .. } in by_id(self.local).rev() {
            let is_kept = counterpart(self.source, entry).is_some_and(|theirs| theirs.entry.id == entry.id);
            if entry.owner == self.owner && !is_kept && !subject::is_retired(&entry.subject) {
                let subject = entry.subject.clone();
                self.plan.changes.push(Change::Retire { subject, number: entry.version, id: entry.id });
            }
        }
    }

    /// Plans to add the source's versions that are missing here, and to follow their soft deletions.
    fn store_versions(&mut self) {
        for version in by_id(self.source) {
            let entry = &version.entry;
            match counterpart(self.local, entry).filter(|known| is_same(&known.entry, entry)) {
                Some(known) if known.is_deleted == version.is_deleted => {}
                Some(known) if known.entry.owner == self.owner => self.store(version.clone()),
                Some(_) => {
                    let name = version_name(&entry.subject, entry.version);
                    let text =
                        format!("{name} is deleted in only one registry, and the mirror has not created it");
                    self.plan.verdicts.stays_behind(StateKind::Schemas, text);
                }
                None if self.local_subjects.contains(entry.subject.as_str()) => self.keep_only_id(entry),
                None => self.store(version.clone()),
            }
        }
    }

    /// Makes the id of a version resolve, although its subject belongs to this cluster. Copied records have
    /// that id, so the schema is stored in the retired subject.
    fn keep_only_id(&mut self, entry: &Entry) {
        let text = format!(
            "the subject {} has other versions here, and is left alone: delete it permanently in one registry",
            entry.subject
        );
        self.plan.verdicts.differs(StateKind::Schemas, text);

        let retired = Entry { subject: subject::retired(&entry.subject), version: entry.id, ..entry.clone() };
        if counterpart(self.local, &retired).is_none() {
            self.store(ListedVersion { entry: retired, is_deleted: true });
        }
    }

    /// Plans to store `version`, with the ids of its references. With those, the registry checks that each
    /// reference names the same schema here.
    fn store(&mut self, version: ListedVersion) {
        let entry = &version.entry;
        let (context, _) = id_of(entry);

        let mut reference_ids = Vec::new();
        for reference in &entry.references {
            let key = (subject::qualify(context, &reference.subject), reference.version);
            let Some(referenced) = self.source.versions.get(&key) else {
                let name = version_name(&entry.subject, entry.version);
                let text = format!("{name} refers to {}, which the source does not list", reference.subject);
                return self.plan.verdicts.unknown(StateKind::Schemas, text);
            };
            reference_ids.push(referenced.entry.id);
        }

        self.plan.changes.push(Change::Store(Box::new(version), reference_ids));
    }

    /// Plans to copy the source's configs and modes, and to remove the copies of those that it lacks.
    fn follow_settings(&mut self) {
        let theirs = settings_of(self.source);
        let ours = settings_of(self.local);

        for key in theirs.keys().chain(ours.keys()).copied().collect_set() {
            let (kind, scope) = key;
            let offered = theirs.get(&key).copied().unwrap_or(&Value::Null);
            let stored = ours.get(&key).copied().unwrap_or(&Value::Null);
            self.name_unsupported_fields(kind, scope, offered);

            // Each of the two global scopes overrides the other for some contexts.
            let other_scope = if scope.is_empty() { subject::GLOBAL_SCOPE } else { "" };
            let overridden = theirs.get(&(kind, other_scope)).copied().unwrap_or(&Value::Null);

            let wanted = followed(kind, scope, offered, overridden);
            if wanted == followed(kind, scope, stored, overridden) {
                continue;
            }

            // The mirror changes only its own settings. It adds one only if that does not affect a subject of
            // this cluster.
            let is_owned = stored[OWNER_FIELD] == self.owner;
            if is_owned || (stored.is_null() && !self.applies_to_local_subject(scope)) {
                let setting = ListedSetting { kind, scope: scope.to_owned(), value: wanted };
                self.plan.changes.push(Change::Set(setting));
            } else if !wanted.is_null() || !self.local_subjects.contains(scope) {
                let text = format!(
                    "{} differs from the source's, because it was set here or applies to this cluster's own subjects",
                    setting_name(kind, scope)
                );
                self.plan.verdicts.stays_behind(StateKind::SchemaSettings, text);
            }
        }
    }

    /// Adds a remark for each field of the source's setting that has an effect there, but is not copied.
    fn name_unsupported_fields(&mut self, kind: Setting, scope: &str, offered: &Value) {
        for (key, value) in offered.as_object().into_iter().flatten() {
            let has_effect = !value.is_null() && *value != false && key != "subject" && key != OWNER_FIELD;
            if has_effect && !is_importable(kind, scope, key, value) {
                let text = format!("{key}={value} in {} does not follow", setting_name(kind, scope));
                self.plan.verdicts.stays_behind(StateKind::SchemaSettings, text);
            }
        }
    }

    fn applies_to_local_subject(&self, scope: &str) -> bool {
        if subject::is_global(scope) {
            return !self.local_subjects.is_empty();
        }

        match subject::split(scope) {
            (context, "") => self.local_subjects.iter().any(|name| subject::split(name).0 == context),
            _ => self.local_subjects.contains(scope),
        }
    }
}

/// Returns the fields of a setting that a mirror copies, or null if they change nothing.
///
/// A global setting with the default value changes something only if the other global setting, `overridden`,
/// has another value. For example, BACKWARD is the default, but must be copied if it overrides FULL.
pub(super) fn followed(kind: Setting, scope: &str, setting: &Value, overridden: &Value) -> Value {
    // A registry returns its defaults for a global setting that it does not store.
    let defaults = if subject::is_global(scope) { default_setting(kind) } else { json!({}) };

    let mut fields = Map::new();
    for (key, value) in setting.as_object().into_iter().flatten() {
        let is_override = overridden[key] != *value && is_importable(kind, scope, key, &overridden[key]);
        if is_importable(kind, scope, key, value) && (defaults[key] != *value || is_override) {
            fields.insert(key.clone(), value.clone());
        }
    }
    if fields.is_empty() { Value::Null } else { fields.into() }
}

fn settings_of(contents: &Contents) -> BTreeMap<(Setting, &str), &Value> {
    contents
        .settings
        .iter()
        .map(|setting| ((setting.kind, setting.scope.as_str()), &setting.value))
        .collect_map()
}

/// Returns the versions by id. A schema usually has a higher id than its references. Otherwise the registry
/// refuses its change, and the next plan has it again.
fn by_id(contents: &Contents) -> impl DoubleEndedIterator<Item = &ListedVersion> {
    contents
        .versions
        .iter()
        .map(|(key, version)| ((version.entry.id, key), version))
        .collect_map()
        .into_values()
}

/// Returns the version of `contents` with the subject and the number of `entry`.
fn counterpart<'a>(contents: &'a Contents, entry: &Entry) -> Option<&'a ListedVersion> {
    contents.versions.get(&(entry.subject.clone(), entry.version))
}

/// Returns the context and the id.
fn id_of(entry: &Entry) -> (&str, i32) {
    (subject::split(&entry.subject).0, entry.id)
}

/// Returns `true` if both have the same id and text. References change when their versions are retired.
fn is_same(one: &Entry, other: &Entry) -> bool {
    one.id == other.id && one.schema_type == other.schema_type && one.schema == other.schema
}
