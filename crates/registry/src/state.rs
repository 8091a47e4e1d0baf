//! The registry's state, which only the records of `_schemas` change.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use ottla_security::json;
use serde_json::Value;

use crate::filter::lookup;
use crate::framing::{Guid, SchemaId};
use crate::import::Import;
use crate::record::{
    Key, RECORD_VALUE_COUNT_MAX, Record, Reference, Schema, Setting, Version, memory_of_value,
};
use crate::schema::{Fault, IMPORT_COUNT_MAX, Source};
use crate::subject::{self, ALL_CONTEXTS, DEFAULT_CONTEXT, GLOBAL_SCOPE};
use crate::workers::HashedSource;

/// Maximum size in bytes of a record's key, and of its user. Parsing can take six times the size of its
/// input, because an error quotes a string with escapes.
const KEY_SIZE_MAX: usize = 64 << 10;
/// Maximum size in bytes of a record's value.
const VALUE_SIZE_MAX: usize = 8 << 20;

/// A subject and one of its versions.
type VersionKey = (Arc<str>, i32);

/// The subjects, schemas and settings after some records. Clones share their memory, and take O(1).
#[derive(Clone, Debug, Default)]
pub struct State {
    /// All versions, including the soft-deleted ones. Invariant: each key in the five indexes below is a key
    /// of this map, apart from the referenced version in `referrers`.
    versions: OrdMap<VersionKey, Version>,
    by_id: OrdSet<(i32, VersionKey)>,
    by_guid: OrdSet<(Guid, VersionKey)>,
    /// The live versions of the default context, each under its id and under its GUID.
    live: OrdSet<(SchemaId, VersionKey)>,
    /// The same for the other contexts, with the name that each subject has within its context.
    live_elsewhere: OrdSet<(SchemaId, Arc<str>, VersionKey)>,
    /// Each referenced version with each version that refers to it.
    referrers: OrdSet<(VersionKey, VersionKey)>,
    /// The highest id of each context, with the id floor under [`ALL_CONTEXTS`]. They never decrease.
    highest_ids: OrdMap<Arc<str>, i32>,
    /// The values of [`Key::Recoveries`] by cluster id, because a mirror copies those of its source.
    recovery_counts: OrdMap<Arc<str>, i32>,
    /// `true` if the topic ends with its promotion, so the source may have assigned further ids.
    is_just_promoted: bool,
    /// The configs and modes, by their kind and their subject or context.
    settings: OrdMap<(Setting, Arc<str>), StoredSetting>,
    /// The associations, by the fields of [`Key::Association`].
    associations: OrdMap<(Arc<str>, Bytes), StoredSetting>,
    /// The imports, by the name of their mirror.
    imports: OrdMap<Arc<str>, Import>,
    /// The keys that were written in another form than Ottla's. Each needs its own tombstone.
    spellings: OrdSet<(Key, Bytes)>,
    /// Estimated bytes of the versions, settings and associations, by user. A user without any has no entry.
    memory: OrdMap<Arc<str>, usize>,
}

#[derive(Clone, Debug)]
struct StoredSetting {
    value: Arc<Value>,
    user: Arc<str>,
    size: usize,
}

/// The reason why a record has no effect.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// Its key or value is not what its type requires.
    #[error("it is malformed: {0}")]
    Malformed(String),
    /// This part of it exceeds this number of bytes.
    #[error("its {0} is larger than {1} bytes")]
    TooLarge(&'static str, usize),
    /// It gives this id, which is in use, to another schema.
    #[error("it gives the id {0} to a second schema")]
    IdInUse(i32),
}

impl From<serde_json::Error> for ReplayError {
    /// Keeps only the start of the message, which can quote the whole record.
    fn from(error: serde_json::Error) -> Self {
        Self::Malformed(format!("{:.400}", error.to_string()))
    }
}

impl State {
    /// Applies one record. `user` is the value of its [header](crate::record::USER_HEADER), or empty.
    ///
    /// Errors: the record is skipped.
    pub fn replay(&mut self, key_bytes: &[u8], value: Option<&[u8]>, user: &str) -> Result<(), ReplayError> {
        self.is_just_promoted = false;

        let result = self.replay_bounded(key_bytes, value, user);
        if result.is_err()
            && let Some((context, id)) = value.and_then(|value| skipped_id(key_bytes, value))
        {
            // Another registry may have served the id, so it must not be assigned again.
            self.raise_highest_id(&context, id);
        }
        result
    }

    /// Applies the batch that ends a mirror's copy of the topic. The source may have assigned ids that the
    /// copy lacks, so the next [`ID_GAP`](crate::import::ID_GAP) ids count as assigned. The next write stores
    /// that skip, unless it states that the copy is complete.
    pub fn replay_promotion(&mut self) {
        self.is_just_promoted = true;
    }

    /// Applies a record, unless a part of it is too large. Errors: the record is skipped.
    fn replay_bounded(
        &mut self,
        key_bytes: &[u8],
        value: Option<&[u8]>,
        user: &str,
    ) -> Result<(), ReplayError> {
        for (part, size, size_max) in [
            ("key", key_bytes.len(), KEY_SIZE_MAX),
            ("value", value.map_or(0, <[u8]>::len), VALUE_SIZE_MAX),
            ("user", user.len(), KEY_SIZE_MAX),
        ] {
            if size > size_max {
                return Err(ReplayError::TooLarge(part, size_max));
            }
        }

        let Some(key) = Key::parse(key_bytes)? else { return Ok(()) };

        // Compaction compares the bytes of keys. So a key that another registry has spelled differently is
        // remembered, because a deletion must write a tombstone for that spelling too.
        if matches!(key, Key::Schema(..) | Key::Setting(..)) && key.to_bytes() != key_bytes {
            let spelling = (key.clone(), Bytes::copy_from_slice(key_bytes));
            if value.is_some() {
                self.spellings.insert(spelling);
            } else {
                self.spellings.remove(&spelling);
            }
        }

        // All entries of a user share one copy of the name.
        let user =
            self.memory.get_key_value(user).map_or_else(|| user.into(), |(known, _)| Arc::clone(known));

        match (key, value) {
            (Key::Schema(subject, number), None) => self.remove(&(subject, number)),
            (Key::Schema(subject, number), Some(value)) => {
                self.insert(Version::parse(subject, number, value, user)?)?;
            }
            (Key::Setting(kind, scope), value) => self.replay_setting(kind, scope, value, user)?,
            (Key::Association(topic, bytes), value) => {
                self.replay_association((topic, bytes), value, user)?
            }
            (Key::DeleteSubject(subject), Some(value)) => {
                self.soft_delete_through(&subject, parse_number(value, "version")?);
            }
            (Key::ClearSubject(scope), Some(_)) => {
                let deleted = self.in_scope(&scope).filter(|version| version.is_deleted);
                let cleared: Vec<_> = deleted.map(key_of).collect();
                for version_key in &cleared {
                    self.remove(version_key);
                }
            }
            (Key::HighestId(context), Some(value)) => {
                self.raise_highest_id(&context, parse_number(value, "id")?);
            }
            (Key::Import(mirror), Some(value)) => {
                self.imports.insert(mirror, serde_json::from_slice::<Import>(value)?);
            }
            (Key::Import(mirror), None) => {
                self.imports.remove(&mirror);
            }
            (Key::Recoveries(cluster_id), Some(value)) => {
                self.recovery_counts.insert(cluster_id, parse_number(value, "count")?);
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId(_) | Key::Recoveries(_), None) => {
            }
        }
        Ok(())
    }

    /// Replaces a setting. A value that is no object removes it, like a tombstone.
    fn replay_setting(
        &mut self,
        kind: Setting,
        scope: Arc<str>,
        value: Option<&[u8]>,
        user: Arc<str>,
    ) -> Result<(), ReplayError> {
        let value = value.map(|text| json::parse(text, RECORD_VALUE_COUNT_MAX)).transpose()?;
        if let Some(old) = self.settings.remove(&(kind, Arc::clone(&scope))) {
            self.release(&old.user, old.size);
        }

        if let Some(value) = value.filter(Value::is_object) {
            let size = scope.len() + memory_of_value(&value);
            *self.memory.entry(Arc::clone(&user)).or_default() += size;
            self.settings.insert((kind, scope), StoredSetting { value: Arc::new(value), user, size });
        }
        Ok(())
    }

    /// Soft-deletes the versions of `subject` up to and including the number `last`.
    fn soft_delete_through(&mut self, subject: &Arc<str>, last: i32) {
        let numbers: Vec<_> =
            self.versions(subject).map(|version| version.number).filter(|number| *number <= last).collect();

        for number in numbers {
            let version = &mut self.versions[&(Arc::clone(subject), number)];
            version.is_deleted = true;
            let entries = live_entries(version);
            self.remove_live(entries);
        }
    }

    fn replay_association(
        &mut self,
        key: (Arc<str>, Bytes),
        value: Option<&[u8]>,
        user: Arc<str>,
    ) -> Result<(), ReplayError> {
        let value = value.map(|text| json::parse(text, RECORD_VALUE_COUNT_MAX)).transpose()?;
        if let Some(old) = self.associations.remove(&key) {
            self.release(&old.user, old.size);
        }

        if let Some(value) = value.filter(Value::is_object) {
            let size = key.0.len() + key.1.len() + memory_of_value(&value);
            *self.memory.entry(Arc::clone(&user)).or_default() += size;
            self.associations.insert(key, StoredSetting { value: Arc::new(value), user, size });
        }
        Ok(())
    }

    /// Returns the state before any record, except that no id of this one is assigned again.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self { highest_ids: self.highest_ids.clone(), ..Self::default() }
    }

    /// Returns the number of versions, including soft-deleted ones.
    #[must_use]
    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// Returns the estimated memory in bytes. O(users).
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory.values().sum()
    }

    /// Returns the number of live versions of `earlier` whose id this state lacks, or gives to another
    /// schema.
    #[must_use]
    pub fn count_lost_from(&self, earlier: &Self) -> usize {
        let is_kept = |old: &Version| {
            self.with_id(old.context(), old.id).any(|version| version.schema.guid == old.schema.guid)
        };
        earlier.all().filter(|old| !old.is_deleted && !is_kept(old)).count()
    }

    /// Returns `true` if `user` may store `size` more bytes. If the total would exceed `limit`, the user who
    /// would have the most is refused, so that one user cannot fill the registry for all. If it would exceed
    /// `limit` by more than a quarter, everyone is.
    pub(crate) fn admits(&self, user: &str, size: usize, limit: usize) -> bool {
        let total = self.memory() + size;
        let own = self.memory.get(user).unwrap_or(&0) + size;
        total <= limit
            || (total <= limit.saturating_add(limit / 4) && self.memory.values().any(|other| *other > own))
    }

    /// Returns all versions, by subject and number.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.versions.values()
    }

    /// Returns the versions whose text Ottla has not printed.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Version> {
        // Such versions are counted under the empty user. Without that entry, no search is needed.
        let has_foreign = self.memory.contains_key("");
        let searched = if has_foreign { Some(self.all()) } else { None };
        searched.into_iter().flatten().filter(|version| version.user.is_empty())
    }

    /// Returns the versions of a subject, oldest first.
    pub(crate) fn versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        let subject = Arc::<str>::from(subject);
        self.versions
            .range((Arc::clone(&subject), i32::MIN)..=(subject, i32::MAX))
            .map(|(_, version)| version)
    }

    /// Returns the versions of a subject, of a context, or of the default context if `scope` is empty.
    pub(crate) fn in_scope<'a>(&'a self, scope: &'a str) -> Box<dyn Iterator<Item = &'a Version> + 'a> {
        match subject::split(scope) {
            _ if scope == GLOBAL_SCOPE => Box::new(self.all()),
            (context, "") => Box::new(self.all().filter(move |version| version.context() == context)),
            _ => Box::new(self.versions(scope)),
        }
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.versions.get(&(subject.into(), number))
    }

    /// Returns the versions with this id in any context.
    pub(crate) fn with_id_anywhere(&self, id: i32) -> impl Iterator<Item = &Version> {
        let keys = self.by_id.range((id, first_key())..).take_while(move |(found, _)| *found == id);
        keys.map(|(_, key)| &self.versions[key])
    }

    pub(crate) fn with_id<'a, 'c>(
        &'a self,
        context: &'c str,
        id: i32,
    ) -> impl Iterator<Item = &'a Version> + use<'a, 'c> {
        self.with_id_anywhere(id).filter(move |version| version.context() == context)
    }

    /// Returns the versions with this GUID in any context.
    pub(crate) fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &Version> {
        let keys = self.by_guid.range((guid, first_key())..).take_while(move |(found, _)| *found == guid);
        keys.map(|(_, key)| &self.versions[key])
    }

    /// Returns the versions of `subject` that have the schema `id`, or all that have it if `subject` is
    /// empty. O(log n) for the first.
    pub(crate) fn with_schema<'a>(
        &'a self,
        id: SchemaId,
        subject: &str,
    ) -> Box<dyn Iterator<Item = &'a Version> + 'a> {
        let first = (Arc::<str>::from(subject), i32::MIN);
        let name = Arc::clone(&first.0);

        let keys: Box<dyn Iterator<Item = &VersionKey>> = match id {
            SchemaId::Number(id) => {
                let entries = self.by_id.range((id, first)..).take_while(move |(found, _)| *found == id);
                Box::new(entries.map(|(_, key)| key))
            }
            SchemaId::Guid(guid) => {
                let entries =
                    self.by_guid.range((guid, first)..).take_while(move |(found, _)| *found == guid);
                Box::new(entries.map(|(_, key)| key))
            }
        };

        Box::new(keys.take_while(move |key| name.is_empty() || key.0 == name).map(|key| &self.versions[key]))
    }

    /// Returns a live version in the default context that has the schema `id`: of `subject`, or of any
    /// subject if that is empty. O(log n), however many versions are soft-deleted or in other contexts.
    pub(crate) fn live_with_schema(&self, id: SchemaId, subject: &str) -> Option<&Version> {
        let first = (Arc::<str>::from(subject), i32::MIN);
        let (found, key) = self.live.range((id, first)..).next()?;

        let is_match = *found == id && (subject.is_empty() || &*key.0 == subject);
        if is_match { Some(&self.versions[key]) } else { None }
    }

    /// Returns the live version with the schema `id` that a record of `subject` may have. O(log n).
    ///
    /// The same name in other contexts counts only if the subject has no version. Otherwise a producer could
    /// evade its compatibility level by registering in a new context.
    pub(crate) fn live_for_record(&self, id: SchemaId, subject: &str) -> Option<&Version> {
        let subject = self.alias(subject).unwrap_or_else(|| subject.to_owned());
        let (context, name) = subject::split(&subject);
        let has_versions = self.versions(&subject).next().is_some();
        if context == DEFAULT_CONTEXT && has_versions {
            return self.live_with_schema(id, &subject);
        }

        // A subject of the default context has no version here, so its name counts in any other context. A
        // subject that names its context must match exactly.
        let is_any_context = context == DEFAULT_CONTEXT;
        let first = if is_any_context { first_key() } else { (subject.as_str().into(), i32::MIN) };
        let (found_id, found_name, key) =
            self.live_elsewhere.range((id, Arc::<str>::from(name), first)..).next()?;

        let is_match = *found_id == id && **found_name == *name && (is_any_context || *key.0 == *subject);
        if is_match { Some(&self.versions[key]) } else { None }
    }

    /// Returns the subject that `subject` is an alias for.
    pub(crate) fn alias(&self, subject: &str) -> Option<String> {
        let alias =
            self.setting(Setting::Config, subject)?["alias"].as_str().filter(|name| !name.is_empty())?;
        Some(subject::qualify(subject::split(subject).0, alias))
    }

    /// Returns the versions that refer to `version`.
    pub(crate) fn referrers(&self, version: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        let key = key_of(version);
        let pairs =
            self.referrers.range((key.clone(), first_key())..).take_while(move |(target, _)| *target == key);
        pairs.map(|(_, referrer)| &self.versions[referrer])
    }

    pub(crate) const fn is_just_promoted(&self) -> bool {
        self.is_just_promoted
    }

    /// Returns the number of recoveries of a cluster whose lost ids are skipped.
    pub(crate) fn recovery_count(&self, cluster_id: &str) -> i64 {
        self.recovery_counts.get(cluster_id).copied().map_or(0, i64::from)
    }

    /// Returns a number that no schema id of any context exceeds.
    #[must_use]
    pub fn highest_id_anywhere(&self) -> i32 {
        self.highest_ids.values().copied().max().unwrap_or(0)
    }

    /// Returns the highest id that the records have assigned or skipped in `context`.
    pub(crate) fn highest_stored_id(&self, context: &str) -> i32 {
        let stored = |name: &str| self.highest_ids.get(name).copied().unwrap_or(0);
        stored(context).max(stored(ALL_CONTEXTS))
    }

    pub(crate) fn has_context(&self, context: &str) -> bool {
        self.highest_ids.contains_key(context)
    }

    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        let names = self.highest_ids.keys().map(|name| &**name);
        let others = names.filter(|name| *name != DEFAULT_CONTEXT && *name != ALL_CONTEXTS);
        std::iter::once(DEFAULT_CONTEXT).chain(others)
    }

    /// Returns the object that is stored for exactly this subject or context, or globally if `scope` is
    /// empty.
    pub(crate) fn setting(&self, kind: Setting, scope: &str) -> Option<&Value> {
        self.settings.get(&(kind, scope.into())).map(|stored| &*stored.value)
    }

    /// Returns the kind, the scope and the object of each stored setting.
    pub(crate) fn all_settings(&self) -> impl Iterator<Item = (Setting, &str, &Value)> {
        self.settings.iter().map(|((kind, scope), stored)| (*kind, &**scope, &*stored.value))
    }

    /// Returns the topic and the object of each association, in the order of topics from `first` on.
    pub(crate) fn associations_from(&self, first: &str) -> impl Iterator<Item = (&str, &Value)> + use<'_> {
        let stored = self.associations.range((Arc::<str>::from(first), Bytes::new())..);
        stored.map(|((topic, _), association)| (&**topic, &*association.value))
    }

    pub(crate) fn import(&self, mirror: &str) -> Import {
        self.imports.get(mirror).copied().unwrap_or_default()
    }

    /// Returns the imports that keep the registry from assigning ids, with the names of their mirrors.
    pub(crate) fn active_imports(&self) -> impl Iterator<Item = (&str, Import)> {
        self.imports
            .iter()
            .filter(|(_, import)| import.is_active)
            .map(|(mirror, import)| (&**mirror, *import))
    }

    /// Returns the settings that apply to `subject`, by precedence: its own, its context's, the global
    /// context's and the default context's.
    pub(crate) fn settings_for(
        &self,
        kind: Setting,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Value> + use<'_> {
        let context = subject::qualify(subject::split(subject).0, "");

        // The default context's setting applies to every subject, but not to the global context itself.
        let last = if subject == GLOBAL_SCOPE { GLOBAL_SCOPE } else { "" };
        [subject, &context, GLOBAL_SCOPE, last].map(|scope| self.setting(kind, scope)).into_iter().flatten()
    }

    /// Returns the records that remove `key` for good: one tombstone for each of its spellings.
    pub(crate) fn tombstones(&self, key: &Key) -> Vec<Record> {
        let spellings =
            self.spellings.range((key.clone(), Bytes::new())..).take_while(|(spelled, _)| spelled == key);
        let keys = spellings.map(|(_, bytes)| bytes.clone()).chain([key.to_bytes()]);
        keys.map(|key| Record { key, value: None, user: Arc::default() }).collect()
    }

    /// Returns the text of a schema in `context` with those of its references.
    ///
    /// Errors: a reference is missing, or there are too many.
    pub(crate) fn source(&self, context: &str, schema: &Schema) -> Result<HashedSource, Fault> {
        let mut source = Source::new(schema.schema_type, Arc::clone(&schema.text));
        self.add_imports(context, schema, &mut BTreeSet::new(), &mut source)?;
        HashedSource::new(source)
    }

    /// Adds the references of `schema` to `source`, each after its own references. `names` has those that
    /// were already visited.
    fn add_imports<'a>(
        &'a self,
        context: &str,
        schema: &'a Schema,
        names: &mut BTreeSet<&'a str>,
        source: &mut Source,
    ) -> Result<(), Fault> {
        for reference in &schema.references {
            // A name is added once, which also ends a cycle.
            if !names.insert(&reference.name) {
                continue;
            }
            if names.len() > IMPORT_COUNT_MAX {
                return Err(Fault::limit(format!("a schema may depend on {IMPORT_COUNT_MAX} references")));
            }

            let (subject, number) = referenced(context, reference);
            let missing =
                || Fault::new(format!("the reference to version {number} of `{subject}` does not exist"));
            let version = self.version(&subject, number).ok_or_else(missing)?;
            self.add_imports(version.context(), &version.schema, names, source)?;
            source.imports.push((reference.name.clone(), Arc::clone(&version.schema.text)));
        }
        Ok(())
    }

    /// Adds a version, or replaces the one with its subject and number. Errors: its id has another text.
    fn insert(&mut self, mut version: Version) -> Result<(), ReplayError> {
        let known = self.with_id(version.context(), version.id).next();
        if let Some(known) = known {
            if known.schema.text != version.schema.text {
                return Err(ReplayError::IdInUse(version.id));
            }

            // The versions with one id share the schema's memory, and its cached fingerprints.
            if known.schema.guid == version.schema.guid && known.schema.has_same_attributes(&version.schema) {
                version.schema = Arc::clone(&known.schema);
            }
        }

        let key = key_of(&version);
        self.remove(&key);
        self.raise_highest_id(version.context(), version.id);
        debug_assert!(version.id <= self.highest_stored_id(version.context()));

        self.by_id.insert((version.id, key.clone()));
        self.by_guid.insert((version.schema.guid, key.clone()));
        if !version.is_deleted && version.context() == DEFAULT_CONTEXT {
            self.live.extend(live_entries(&version));
        } else if !version.is_deleted {
            self.live_elsewhere.extend(live_entries(&version).map(with_name));
        }
        for reference in &version.schema.references {
            self.referrers.insert((referenced(version.context(), reference), key.clone()));
        }

        *self.memory.entry(Arc::clone(&version.user)).or_default() += version.size;
        self.versions.insert(key, version);
        debug_assert_eq!(self.by_id.len(), self.versions.len());
        debug_assert_eq!(self.by_guid.len(), self.versions.len());
        Ok(())
    }

    /// Removes a version from all indexes, if it exists. The highest id stays.
    fn remove(&mut self, key: &VersionKey) {
        // A removal copies the nodes that it shares with clones of the state, even if the key is missing.
        if !self.versions.contains_key(key) {
            return;
        }
        let Some(version) = self.versions.remove(key) else { return };

        self.by_id.remove(&(version.id, key.clone()));
        self.by_guid.remove(&(version.schema.guid, key.clone()));
        self.remove_live(live_entries(&version));
        for reference in &version.schema.references {
            self.referrers.remove(&(referenced(version.context(), reference), key.clone()));
        }
        debug_assert_eq!(self.by_id.len(), self.versions.len());
        debug_assert_eq!(self.by_guid.len(), self.versions.len());

        self.release(&version.user, version.size);
    }

    fn remove_live(&mut self, entries: [(SchemaId, VersionKey); 2]) {
        for entry in entries {
            if self.live.remove(&entry).is_none() {
                self.live_elsewhere.remove(&with_name(entry));
            }
        }
    }

    /// Subtracts `size` bytes from the memory of `user`.
    fn release(&mut self, user: &str, size: usize) {
        debug_assert!(self.memory[user] >= size, "more memory is released than was counted");
        self.memory[user] -= size;
        if self.memory[user] == 0 {
            self.memory.remove(user);
        }
    }

    fn raise_highest_id(&mut self, context: &str, id: i32) {
        if let Some(highest) = self.highest_ids.get_mut(context) {
            *highest = id.max(*highest);
        } else {
            self.highest_ids.insert(context.into(), id);
        }
    }
}

fn key_of(version: &Version) -> VersionKey {
    (Arc::clone(&version.subject), version.number)
}

fn live_entries(version: &Version) -> [(SchemaId, VersionKey); 2] {
    [SchemaId::Number(version.id), SchemaId::Guid(version.schema.guid)].map(|id| (id, key_of(version)))
}

fn with_name((id, key): (SchemaId, VersionKey)) -> (SchemaId, Arc<str>, VersionKey) {
    (id, subject::split(&key.0).1.into(), key)
}

fn first_key() -> VersionKey {
    (Arc::default(), i32::MIN)
}

/// Returns the field `name` of a record's value. Errors: it is missing, or is no 32-bit integer.
fn parse_number(value: &[u8], name: &str) -> Result<i32, serde_json::Error> {
    let fields = json::parse(value, RECORD_VALUE_COUNT_MAX)?;
    serde_json::from_value::<i32>(fields.get(name).cloned().unwrap_or_default())
}

/// Returns the subject and the number that a reference in `context` names.
pub(crate) fn referenced(context: &str, reference: &Reference) -> VersionKey {
    (subject::qualify(context, &reference.subject).into(), reference.version)
}

/// Returns the context and the id of a skipped version of any size, without parsing its other fields.
fn skipped_id(key: &[u8], value: &[u8]) -> Option<(String, i32)> {
    let field = |document, name: &str| lookup::find(document, &[name.to_owned()]);
    if *field(key, "keytype")? != *b"SCHEMA" {
        return None;
    }
    let id = str::from_utf8(&field(value, "id")?).ok()?.parse().ok()?;

    // The context is at the start of the subject.
    let name = field(key, "subject")?;
    let start = String::from_utf8_lossy(&name[..name.len().min(KEY_SIZE_MAX)]);
    let qualified = subject::qualify(DEFAULT_CONTEXT, &start);
    Some((subject::split(&qualified).0.to_owned(), id))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn replay(state: &mut State, kind: &str, subject: &str, value: Option<Value>) {
        let key = json!({ "keytype": kind, "subject": subject, "version": 1 }).to_string();
        let value = value.map(|value| value.to_string().into_bytes());
        state.replay(key.as_bytes(), value.as_deref(), "").unwrap();
    }

    #[test]
    fn index_of_live_versions_follows_every_kind_of_deletion() {
        let version = |is_deleted: bool| json!({ "id": 7, "schema": "{}", "deleted": is_deleted });
        let mut state = State::default();
        for subject in [":.other:a", "a", "b", "c", "d"] {
            replay(&mut state, "SCHEMA", subject, Some(version(false)));
        }

        replay(&mut state, "SCHEMA", "a", Some(version(true)));
        replay(&mut state, "SCHEMA", "b", None);
        replay(&mut state, "DELETE_SUBJECT", "c", Some(json!({ "version": 1 })));

        let guid = state.version("d", 1).unwrap().schema.guid;
        for id in [SchemaId::Number(7), SchemaId::Guid(guid)] {
            let found = ["", "a", "d"]
                .map(|subject| state.live_with_schema(id, subject).map(|found| &*found.subject));
            assert_eq!(found, [Some("d"), None, Some("d")]);
        }
        assert!(state.live_with_schema(SchemaId::Number(6), "").is_none());
    }

    #[test]
    fn oversized_version_is_skipped_and_keeps_its_id() {
        for sizes in [[KEY_SIZE_MAX, 1, 1], [1, VALUE_SIZE_MAX, 1], [1, 1, KEY_SIZE_MAX + 1]] {
            let [subject, schema, user] = sizes.map(|size| "x".repeat(size));
            let key = Key::Schema(subject.into(), 1).to_bytes();
            let value = format!(r#"{{"schema":"{schema}","id":7}}"#);
            let mut state = State::default();

            let result = state.replay(&key, Some(value.as_bytes()), &user);

            assert!(matches!(result, Err(ReplayError::TooLarge(..))));
            assert_eq!(state.highest_ids.get(DEFAULT_CONTEXT), Some(&7));
        }
    }
}
