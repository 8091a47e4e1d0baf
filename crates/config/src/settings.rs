//! Config values with their sources. A value replaces another only if its layer is at least as high, so the
//! layers can be applied in any order.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use ottla_metadata::config::{StaticConfig, parse_properties};
use ottla_protocol::properties::logical_lines;
use ottla_security::text_file;

use super::review;
use super::translation::old_key;

/// Keys that set the same thing. Kafka prefers one of them, or rejects the pair, wherever they come from, so
/// a key hides the others of its group in lower layers.
const SYNONYMS: [&[&str]; 6] = [
    &["node.id", "broker.id"],
    &["log.dirs", "log.dir"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["inter.broker.listener.name", "security.inter.broker.protocol"],
];

/// The origin of a config value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A default, with its description, such as `zero-configuration default`.
    Default(&'static str),
    /// A line of the file that `OTTLA_DEFAULTS` names.
    DefaultsFile(PathBuf, usize),
    /// A line of the configuration file.
    File(PathBuf, usize),
    /// An environment variable.
    Variable(String),
    /// A flag, such as `--listen`.
    Flag(&'static str),
    /// `--set`.
    Set,
    /// A dynamic config of this broker in ZooKeeper, or its copy in the node state file.
    Imported,
    /// The translation of this key of a ZooKeeper configuration, with the key's own source.
    Translated(String, Box<Source>),
}

impl Source {
    /// Returns `true` unless the operator has set the value.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.layer() <= 1
    }

    /// Returns `true` if the layer of `self` is above that of `other`.
    pub(super) fn overrides(&self, other: &Self) -> bool {
        self.layer() > other.layer()
    }

    fn layer(&self) -> u8 {
        match self {
            Self::Default(_) => 0,
            Self::DefaultsFile(..) => 1,
            Self::File(..) => 2,
            Self::Variable(_) => 3,
            Self::Flag(_) => 4,
            Self::Set => 5,
            Self::Imported => 6,
            Self::Translated(_, source) => source.layer(),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default(name) | Self::Flag(name) => f.write_str(name),
            Self::DefaultsFile(path, line) | Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Set => f.write_str("--set"),
            Self::Imported => f.write_str("imported from ZooKeeper"),
            Self::Translated(key, source) => write!(f, "translated from {key} ({source})"),
        }
    }
}

/// One config value.
#[derive(Clone)]
pub(super) struct Setting {
    pub value: String,
    pub source: Source,
    /// The text before its placeholders were resolved, which is shown instead of a possibly secret value.
    pub unresolved: Option<String>,
}

/// The value of each key that is set in any layer.
#[derive(Clone, Default)]
pub(super) struct Settings(BTreeMap<String, Setting>);

impl Settings {
    /// Sets a value, unless a higher layer has set the key or a synonym.
    pub(super) fn set(&mut self, key: &str, value: impl Into<String>, source: &Source) {
        let group = SYNONYMS.into_iter().find(|group| group.contains(&key));
        let is_same = |other: &str| other == key || group.is_some_and(|group| group.contains(&other));
        if self.iter().any(|(other, setting)| is_same(other) && setting.source.overrides(source)) {
            return;
        }

        self.0.retain(|other, setting| !(is_same(other) && source.overrides(&setting.source)));
        let setting = Setting { value: value.into(), source: source.clone(), unresolved: None };
        self.0.insert(key.to_owned(), setting);
    }

    /// Sets a value that is derived from the key `origin` in `original`, in any layer.
    pub(super) fn set_translated(&mut self, key: &str, value: &str, origin: &str, original: &Self) {
        let Some(Setting { source, unresolved, .. }) = original.0.get(origin).cloned() else { return };
        let source = Source::Translated(origin.to_owned(), Box::new(source));
        self.0.insert(key.to_owned(), Setting { value: value.to_owned(), source, unresolved });
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.remove(key);
    }

    /// Replaces the value of a key that is set, and keeps its source.
    pub(super) fn amend(&mut self, key: &str, value: String) {
        if let Some(setting) = self.0.get_mut(key) {
            setting.value = value;
        }
    }

    /// Adopts the values of `resolved`, in which the placeholders have been replaced.
    pub(super) fn adopt_resolved(&mut self, resolved: &StaticConfig) {
        for (key, setting) in &mut self.0 {
            if let Some(value) = resolved.get(key).filter(|value| *value != setting.value) {
                setting.unresolved = Some(std::mem::replace(&mut setting.value, value.to_owned()));
            }
        }
    }

    /// Sets the properties of a file. `source` builds the source from the path and the line number.
    ///
    /// Errors: the file cannot be read or parsed.
    pub(super) fn read_file(
        &mut self,
        path: &Path,
        source: fn(PathBuf, usize) -> Source,
    ) -> anyhow::Result<()> {
        let text = text_file::read_properties(path)
            .with_context(|| format!("cannot read configuration file {}", path.display()))?;
        let properties = parse_properties(&text)
            .with_context(|| format!("cannot parse configuration file {}", path.display()))?;

        // Almost any text is a valid properties file. With none of its settings, a node would start as a new
        // cluster without security.
        ensure!(
            properties.is_empty() || properties.iter().any(|(key, _)| is_setting(key)),
            "{} is not the configuration of a broker: it has no setting, such as log.dirs=/var/lib/ottla",
            path.display()
        );

        for ((key, value), (line, _)) in properties.into_iter().zip(logical_lines(&text)) {
            self.set(&key, value, &source(path.to_owned(), line));
        }
        Ok(())
    }

    /// Returns the value of `key` without surrounding white space.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|setting| setting.value.trim())
    }

    /// Returns the items of a comma-separated value.
    pub(super) fn list(&self, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.get(key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    pub(super) fn source(&self, key: &str) -> Option<&Source> {
        self.0.get(key).map(|setting| &setting.source)
    }

    /// Returns `true` if the operator has set `key`.
    pub(super) fn is_explicit(&self, key: &str) -> bool {
        self.source(key).is_some_and(|source| !source.is_default())
    }

    /// Returns `true` if `process.roles` contains `role`.
    pub(super) fn has_role(&self, role: &str) -> bool {
        self.list("process.roles").any(|item| item == role)
    }

    /// Returns the settings, sorted by key.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.0.iter().map(|(key, setting)| (key.as_str(), setting))
    }

    pub(super) fn to_static(&self) -> StaticConfig {
        self.iter().map(|(key, setting)| (key, setting.value.as_str())).collect()
    }
}

/// Returns `true` if a line of a properties file continues on the next one.
pub(super) fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Returns `true` if `key` has the form of a broker's key, in any version of Kafka.
fn is_setting(key: &str) -> bool {
    review::is_known(key) || old_key(key).is_some() || review::resembles_key(key)
}
