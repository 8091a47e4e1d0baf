//! The environment variables of a node.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;
use ottla_protocol::collect::CollectTree;
use ottla_security::text_file;

/// A set of environment variables. Its `Debug` output omits the values, which may be secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Returns the variables of this process. Bytes that are not UTF-8 are replaced.
    #[must_use]
    pub fn of_process() -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    /// Returns the value of a variable, or `None` if it is unset or blank. Compose files turn a missing
    /// substitution into an empty value.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).map(str::trim).filter(|value| !value.is_empty())
    }

    /// Returns the value of a variable as it is.
    pub(super) fn raw(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the contents of the file that `<name>_FILE` names, or else the value of `name`.
    ///
    /// Errors: the file cannot be read.
    pub fn secret(&self, name: &str) -> anyhow::Result<Option<String>> {
        let Some(path) = self.get(&format!("{name}_FILE")) else {
            return Ok(self.get(name).map(str::to_owned));
        };
        let text = text_file::read(path).with_context(|| format!("cannot read {path} ({name}_FILE)"))?;
        Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty()))
    }

    /// Returns the names and values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        Self(variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect_map())
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Parses the spellings of a Boolean that container images accept.
pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "1" => Some(true),
        "false" | "no" | "0" => Some(false),
        _ => None,
    }
}
