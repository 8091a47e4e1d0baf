//! Configs and modes. Those of a subject override those of its context, and these the global ones.

use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::collect::CollectTree;
use ottla_security::json;
use serde_json::{Value, json};

use super::{ApiError, Call, Code};
use crate::record::{Key, OWNER_FIELD, Schema, Setting, Version, memory_of_value};
use crate::schema::Policy;
use crate::state::State;
use crate::subject;

/// The stored name of the level. Requests name it `compatibility`.
const LEVEL: &str = "compatibilityLevel";
const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "FULL_TRANSITIVE"];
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
    /// The property of the metadata within whose values versions are compared.
    pub group: Option<String>,
    fields: Value,
}

impl Config {
    pub fn of(state: &State, subject: &str) -> Self {
        let fields = effective(state, Setting::Config, subject);
        Self {
            level: Level::parse(&fields[LEVEL].as_str().unwrap_or_default().to_uppercase()),
            policy: if fields["compatibilityPolicy"] == "LENIENT" { Policy::Lenient } else { Policy::Strict },
            normalize: fields["normalize"] == true,
            group: fields["compatibilityGroup"].as_str().map(str::to_owned),
            fields,
        }
    }

    /// Returns a new schema with its final metadata and rules: the default ones, then its own or else those
    /// of the `latest` version, then the overriding ones.
    pub fn complete(&self, schema: Schema, latest: Option<&Version>) -> Schema {
        let inherited =
            latest.map(|it| [it.schema.metadata.clone(), it.schema.rule_set.clone()]).unwrap_or_default();
        let [metadata, rule_set] = [schema.metadata, schema.rule_set];
        let [old_metadata, old_rule_set] = inherited;
        let attributes = [("Metadata", metadata.or(old_metadata)), ("RuleSet", rule_set.or(old_rule_set))]
            .map(|(name, own)| {
                let [default, last] =
                    ["default", "override"].map(|kind| self.fields.get(format!("{kind}{name}")).cloned());
                [default, own.map(|it| *it), last].into_iter().flatten().reduce(merge).map(Box::new)
            });
        Schema::new(schema.schema_type, schema.text, schema.references, attributes)
    }
}

/// Merges objects by key, and lists by the names of their rules or by their values.
fn merge(base: Value, over: Value) -> Value {
    match (base, over) {
        (Value::Object(mut base), Value::Object(over)) => {
            for (key, value) in over {
                let merged = merge(base.remove(&key).unwrap_or_default(), value);
                base.insert(key, merged);
            }
            base.into()
        }
        (Value::Array(mut base), Value::Array(over)) => {
            let name = |item: &Value| item.get("name").unwrap_or(item).to_string();
            let replaced: std::collections::BTreeSet<_> = over.iter().map(name).collect_set();
            base.retain(|item| !replaced.contains(&name(item)));
            base.into_iter().chain(over).collect()
        }
        (base, Value::Null) => base,
        (_, over) => over,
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
    pub fn of(state: &State, subject: &str) -> Self {
        let is_overridden =
            state.setting(Setting::Mode, "").is_some_and(|it| it["mode"] == "READONLY_OVERRIDE");
        let name = effective(state, Setting::Mode, subject);
        Self::parse(name["mode"].as_str().unwrap_or_default())
            .filter(|_| !is_overridden)
            .unwrap_or(Self::ReadOnly)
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
        "normalize" => value.is_boolean(),
        "alias" => value.is_string() && !subject::split(scope).1.is_empty(),
        "compatibilityGroup" => value.is_string(),
        "defaultMetadata" | "overrideMetadata" | "defaultRuleSet" | "overrideRuleSet" => value.is_object(),
        "validateFields" | "validateRules" => value == false,
        _ => false,
    }
}

fn effective(state: &State, kind: Setting, subject: &str) -> Value {
    let mut fields = default_setting(kind);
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
        self.caller.check(AclOperation::Describe, scope)?;
        if scope.is_empty()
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

    pub(super) fn set_config(&mut self, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;
        Mode::of(self.state, scope).check_writable(scope)?;
        if self.body.len() > CONFIG_SIZE_MAX {
            return Err(Code::Unprocessable.error(format!("A config may have {CONFIG_SIZE_MAX} bytes")));
        }
        let Value::Object(mut changes) = self.parse_body(json::parse_unbounded)? else {
            return Err(Code::Unprocessable.error("The body must be an object"));
        };
        changes.retain(|_, value| !value.is_null());
        let mut stored = self.state.setting(Setting::Config, scope).cloned().unwrap_or_else(|| json!({}));
        // A config that a user has changed belongs to this cluster.
        if let Some(fields) = stored.as_object_mut() {
            fields.remove(OWNER_FIELD);
        }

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
            stored[if key == "compatibility" { LEVEL } else { key }] = value.clone();
        }
        self.store_setting(Setting::Config, scope, stored)?;
        Ok(changes.into())
    }

    pub(super) fn set_mode(&mut self, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;
        let name =
            self.parse_body(json::parse_unbounded)?["mode"].as_str().unwrap_or_default().to_uppercase();
        let invalid =
            || Code::InvalidMode.error("Invalid mode. Valid values are READWRITE, READONLY and IMPORT.");
        if Mode::parse(&name).ok_or_else(invalid)? == Mode::Import {
            self.caller.check_cluster(AclOperation::AlterConfigs)?;
            let is_entered = Mode::of(self.state, scope) != Mode::Import && !self.target.is_set("force");
            if is_entered && self.state.in_scope(scope).any(|it| !it.is_deleted) {
                return Err(Code::NotPermitted
                    .error("Cannot import since found existing subjects; force=true overrides that"));
            }
        }
        if scope.is_empty() && name == "READWRITE" {
            self.suspend_imports();
        }
        self.store_setting(Setting::Mode, scope, json!({ "mode": name }))?;
        Ok(json!({ "mode": name }))
    }

    pub(super) fn delete_setting(&mut self, kind: Setting, scope: &str) -> Result<Value, ApiError> {
        self.check_scope(scope)?;
        if kind == Setting::Config {
            Mode::of(self.state, scope).check_writable(scope)?;
        }
        if self.state.setting(kind, scope).is_some() {
            self.records = self.state.tombstones(&Key::Setting(kind, scope.into()));
        } else if !scope.is_empty() {
            return Err(ApiError::no_subject(scope));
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
        // An operator must be able to make a full registry read-only.
        if !subject::split(scope).1.is_empty() {
            self.reserve(scope.len() + memory_of_value(&value))?;
        }
        self.records.push(Key::Setting(kind, scope.into()).record(&value, &self.caller.user));
        Ok(())
    }
}
