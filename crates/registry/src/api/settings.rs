//! Configs and modes. Those of a subject override those of its context, and these the global ones.

use ottla_metadata::authorizer::AclOperation;
use ottla_security::json;
use serde_json::{Value, json};

use super::{ApiError, Call, Code};
use crate::attributes::{self, Attributes};
use crate::record::{Key, OWNER_FIELD, Schema, Setting, memory_of_value};
use crate::schema::{Policy, SchemaType};
use crate::state::State;
use crate::subject;

/// The stored name of the level. Requests name it `compatibility`.
const LEVEL: &str = "compatibilityLevel";
const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "FULL_TRANSITIVE"];
const METADATA_KEYS: [&str; 2] = ["defaultMetadata", "overrideMetadata"];
const RULE_SET_KEYS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];
/// The keys of the default and of the overriding value, for each of the [`Attributes`].
const ATTRIBUTE_KEYS: [[&str; 2]; 2] = [METADATA_KEYS, RULE_SET_KEYS];
/// Maximum size in bytes of the body that sets a config.
const CONFIG_SIZE_MAX: usize = 64 << 10;

/// A compatibility level.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Level {
    /// The new schema must read the data of earlier ones.
    pub is_backward: bool,
    /// Earlier schemas must read the data of the new one.
    pub is_forward: bool,
    /// That applies to all live versions, not only to the latest.
    pub is_transitive: bool,
}

impl Level {
    fn parse(name: &str) -> Self {
        let has = |direction| name.starts_with(direction) || name.starts_with("FULL");
        Self {
            is_backward: has("BACKWARD"),
            is_forward: has("FORWARD"),
            is_transitive: name.ends_with("_TRANSITIVE"),
        }
    }

    pub fn name(self) -> &'static str {
        LEVELS.into_iter().find(|name| Self::parse(name) == self).unwrap_or("NONE")
    }
}

/// The effective config of a subject.
pub(super) struct Config {
    pub level: Level,
    pub policy: Policy,
    pub normalize: bool,
    /// `false` if a new schema need only be usable, like a stored one.
    pub validates_new_schemas: bool,
    /// The name of a property of the metadata. Only versions with the same value of it are compared.
    pub group: Option<String>,
    /// All fields of the effective config, by their stored names.
    fields: Value,
}

impl Config {
    pub fn of(state: &State, subject: &str) -> Self {
        let fields = effective(state, Setting::Config, subject);
        Self {
            level: Level::parse(&fields[LEVEL].as_str().unwrap_or_default().to_uppercase()),
            policy: if fields["compatibilityPolicy"] == "LENIENT" { Policy::Lenient } else { Policy::Strict },
            normalize: fields["normalize"] == true,
            validates_new_schemas: fields["validateNewSchemas"] != false,
            group: fields["compatibilityGroup"].as_str().map(str::to_owned),
            fields,
        }
    }

    /// Returns `true` if there are default or overriding attributes.
    pub fn has_attributes(&self) -> bool {
        ATTRIBUTE_KEYS.as_flattened().iter().any(|key| self.fields.get(key).is_some())
    }

    /// Returns `true` if a default or overriding rule [prevents validation](attributes::prevents_validation).
    pub fn prevents_validation(&self, schema_type: SchemaType) -> bool {
        let rule_set = self.complete_attribute(None, RULE_SET_KEYS);
        rule_set.is_some_and(|rules| attributes::prevents_validation(&rules, schema_type))
    }

    /// Returns the final attributes of `schema`: the default ones, then its own or else those of `previous`,
    /// then the overriding ones.
    pub fn complete(&self, schema: &Schema, previous: Option<&Schema>) -> Attributes {
        let metadata = schema.metadata.as_deref().or_else(|| previous?.metadata.as_deref());
        let rule_set = schema.rule_set.as_deref().or_else(|| previous?.rule_set.as_deref());

        Attributes {
            metadata: self.complete_attribute(metadata, METADATA_KEYS),
            rule_set: self.complete_attribute(rule_set, RULE_SET_KEYS),
        }
    }

    /// Merges the config's value under the key `default`, then `own`, and then its value under the key
    /// `last`.
    fn complete_attribute(&self, own: Option<&Value>, [default, last]: [&str; 2]) -> Option<Box<Value>> {
        let mut layers = [self.fields.get(default), own, self.fields.get(last)].into_iter().flatten();
        let first = attributes::canonical(layers.next()?);
        Some(Box::new(layers.fold(first, |base, over| attributes::merge(&base, over))))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    /// The caller gives the ids.
    Import,
}

impl Mode {
    /// Returns the effective mode of a subject. An unknown mode counts as read-only.
    pub fn of(state: &State, subject: &str) -> Self {
        // Unlike any other global setting, this one overrides those of subjects.
        let global = ["", subject::GLOBAL_SCOPE].map(|scope| state.setting(Setting::Mode, scope));
        if global.into_iter().flatten().any(|stored| stored["mode"] == "READONLY_OVERRIDE") {
            return Self::ReadOnly;
        }

        let name = effective(state, Setting::Mode, subject);
        Self::parse(name["mode"].as_str().unwrap_or_default()).unwrap_or(Self::ReadOnly)
    }

    fn parse(name: &str) -> Option<Self> {
        match name {
            "READWRITE" => Some(Self::ReadWrite),
            "READONLY" | "READONLY_OVERRIDE" => Some(Self::ReadOnly),
            "IMPORT" | "FORWARD" => Some(Self::Import),
            _ => None,
        }
    }

    pub fn check_writable(self, subject: &str) -> Result<(), ApiError> {
        if self != Self::ReadOnly {
            return Ok(());
        }
        let name = if subject.is_empty() { "The registry".to_owned() } else { format!("Subject {subject}") };
        Err(Code::NotPermitted.error(format!("{name} is in read-only mode")))
    }
}

/// Returns the global setting of a registry that stores none.
pub(crate) fn default_setting(kind: Setting) -> Value {
    match kind {
        Setting::Config => json!({ LEVEL: "BACKWARD" }),
        Setting::Mode => json!({ "mode": "READWRITE" }),
    }
}

/// Returns `true` if a mirror may store this field of a setting. The mode IMPORT belongs to a migration into
/// the source, and would outlast it here.
pub(crate) fn is_importable(kind: Setting, scope: &str, key: &str, value: &Value) -> bool {
    match kind {
        Setting::Config => is_config_field(scope, key, value),
        Setting::Mode => {
            key == "mode" && value.as_str().and_then(Mode::parse).is_some_and(|mode| mode != Mode::Import)
        }
    }
}

/// Returns `true` if the stored config of `scope` may have this field.
fn is_config_field(scope: &str, key: &str, value: &Value) -> bool {
    match key {
        LEVEL => value.as_str().is_some_and(|name| LEVELS.contains(&name)),
        "compatibilityPolicy" => value == "STRICT" || value == "LENIENT",
        "normalize" | "validateNewSchemas" => value.is_boolean(),
        "alias" => value.is_string() && !subject::split(scope).1.is_empty(),
        "compatibilityGroup" => value.is_string(),
        "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => value.is_object(),
        "validateFields" | "validateRules" => value == false,
        _ => false,
    }
}

fn stored_key(key: &str) -> &str {
    if key == "compatibility" { LEVEL } else { key }
}

/// Returns the fields of a setting that apply to `subject`, each from the most specific scope that has it.
fn effective(state: &State, kind: Setting, subject: &str) -> Value {
    let mut fields = default_setting(kind);

    // The most specific scope comes last, and so overwrites the others. The fields `subject` and
    // `OWNER_FIELD` only describe a record.
    for (key, value) in state.settings_for(kind, subject).rev().filter_map(Value::as_object).flatten() {
        if !value.is_null() && key != "subject" && key != OWNER_FIELD {
            fields[key] = value.clone();
        }
    }

    // No subject may get an id that the source of a mirror could assign next, whatever its own mode is.
    if kind == Setting::Mode && fields["mode"] == "READWRITE" && state.active_imports().next().is_some() {
        fields["mode"] = "IMPORT".into();
    }
    fields
}

impl Call<'_> {
    pub(super) fn get_setting(&self, kind: Setting, scope: &str) -> Result<Value, ApiError> {
        self.check(AclOperation::Describe, scope)?;
        if subject::is_global(scope)
            || self.target.is_set("defaultToGlobal")
            || self.state.setting(kind, scope).is_some()
        {
            return Ok(effective(self.state, kind, scope));
        }

        Err(match kind {
            Setting::Config => Code::ConfigNotFound
                .error(format!("Subject '{scope}' does not have subject-level compatibility configured")),
            Setting::Mode => Code::ModeNotFound
                .error(format!("Subject '{scope}' does not have subject-level mode configured")),
        })
    }

    /// Changes the fields of a config that the body names, and returns them. The other fields stay.
    pub(super) fn set_config(&mut self, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;
        Mode::of(self.state, scope).check_writable(scope)?;

        if self.body.len() > CONFIG_SIZE_MAX {
            return Err(Code::Unprocessable.error(format!("A config may have {CONFIG_SIZE_MAX} bytes")));
        }
        let Value::Object(mut changes) = self.parse_body(json::parse_unbounded)? else {
            return Err(Code::Unprocessable.error("The body must be an object"));
        };

        let mut stored = self.state.setting(Setting::Config, scope).cloned().unwrap_or_else(|| json!({}));

        // A config that a user has changed no longer belongs to a mirror. And a null in the body removes its
        // field.
        if let Some(fields) = stored.as_object_mut() {
            fields.remove(OWNER_FIELD);
            for (key, _) in changes.iter().filter(|(_, value)| value.is_null()) {
                fields.remove(stored_key(key));
            }
        }
        changes.retain(|_, value| !value.is_null());

        for (key, value) in &mut changes {
            let is_valid = match &**key {
                "compatibility" | LEVEL => {
                    let name = value.as_str().unwrap_or_default().to_uppercase();
                    if !LEVELS.contains(&&*name) {
                        return Err(Code::InvalidLevel.error(
                            "Invalid compatibility level. Valid values are none, backward, forward, full, \
                             backward_transitive, forward_transitive, and full_transitive",
                        ));
                    }
                    *value = name.into();
                    true
                }
                key => is_config_field(scope, key, value),
            };

            if !is_valid {
                return Err(Code::Unprocessable
                    .error(format!("The config `{key}` is unknown, or does not support this value")));
            }

            if ATTRIBUTE_KEYS.as_flattened().contains(&key.as_str()) {
                attributes::check(value).map_err(|reason| Code::InvalidRuleSet.error(reason))?;
            }

            // Validation follows an alias for every producer, and its errors quote the schema.
            if let ("alias", Some(alias)) = (key.as_str(), value.as_str()) {
                self.check(AclOperation::Describe, &subject::qualify(subject::split(scope).0, alias))?;
            }
            stored[stored_key(key)] = value.clone();
        }

        self.store_setting(Setting::Config, scope, stored)?;
        Ok(changes.into())
    }

    /// Sets the mode of a subject, of a context, or of the registry if `scope` is empty.
    pub(super) fn set_mode(&mut self, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;

        let name =
            self.parse_body(json::parse_unbounded)?["mode"].as_str().unwrap_or_default().to_uppercase();
        let invalid =
            || Code::InvalidMode.error("Invalid mode. Valid values are READWRITE, READONLY and IMPORT.");

        // The mode IMPORT lets the caller choose ids, so it needs the right on the cluster, even for one
        // subject.
        if Mode::parse(&name).ok_or_else(invalid)? == Mode::Import {
            self.caller.check_cluster(AclOperation::AlterConfigs)?;
            let is_entered = Mode::of(self.state, scope) != Mode::Import && !self.target.is_set("force");
            if is_entered && self.state.in_scope(scope).any(|version| !version.is_deleted) {
                return Err(Code::NotPermitted
                    .error("Cannot import since found existing subjects; force=true overrides that"));
            }
        }

        // An active import makes READWRITE act as IMPORT, so setting the global mode must suspend it.
        if scope.is_empty() && name == "READWRITE" {
            self.suspend_imports();
        }

        self.store_setting(Setting::Mode, scope, json!({ "mode": name }))?;
        Ok(json!({ "mode": name }))
    }

    /// Removes a setting, and returns the effective one before that. With `recursive`, the modes of all
    /// subjects in the context are removed too.
    pub(super) fn delete_setting(&mut self, kind: Setting, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;

        // A mode can be removed while it is read-only, but a config cannot.
        if kind == Setting::Config {
            Mode::of(self.state, scope).check_writable(scope)?;
        }

        let (context, name) = subject::split(scope);
        let is_recursive = kind == Setting::Mode && name.is_empty() && self.target.is_set("recursive");
        if self.state.setting(kind, scope).is_some() {
            self.records = self.state.tombstones(&Key::Setting(kind, scope.into()));
        } else if !subject::is_global(scope) && !is_recursive {
            return Err(ApiError::no_subject(scope));
        }

        if is_recursive {
            for (own_kind, own_scope, _) in self.state.all_settings() {
                if own_kind == kind && own_scope != scope && subject::split(own_scope).0 == context {
                    self.caller.check(AclOperation::AlterConfigs, own_scope)?;
                    self.records.extend(self.state.tombstones(&Key::Setting(kind, own_scope.into())));
                }
            }
        }

        Ok(effective(self.state, kind, scope))
    }

    /// Errors: the user may not change the settings of this subject or context, or its name is invalid.
    fn check_scope(&self, scope: &str) -> Result<(), ApiError> {
        match subject::split(scope).1 {
            "" => self.caller.check_cluster(AclOperation::AlterConfigs)?,
            _ => self.caller.check(AclOperation::AlterConfigs, scope)?,
        }

        if subject::is_valid(scope) {
            Ok(())
        } else {
            Err(Code::InvalidSubject.error("The subject is invalid"))
        }
    }

    pub(super) fn store_setting(
        &mut self,
        kind: Setting,
        scope: &str,
        mut value: Value,
    ) -> Result<(), ApiError> {
        if !scope.is_empty() {
            value["subject"] = scope.into();
        }

        // Only the setting of a subject counts against the limit, because an operator must be able to make a
        // full registry read-only.
        if !subject::split(scope).1.is_empty() {
            self.reserve(scope.len() + memory_of_value(&value))?;
        }

        self.records.push(Key::Setting(kind, scope.into()).record(&value, &self.caller.user));
        Ok(())
    }
}
