//! The `--property` options of Kafka's console producer and console consumer, as options of `ottla`.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use ottla_protocol::collect::CollectTree;

use super::{ConsumeOptions, Escaped, KeyValue, ProduceOptions};

/// The consumer's properties that select a field, in Kafka's order, each with its part of a `--format`.
/// Source: Kafka `DefaultMessageFormatter`.
const FIELDS: [(&str, &str); 6] = [
    ("print.timestamp", "CreateTime:{timestamp}"),
    ("print.partition", "Partition:{partition}"),
    ("print.offset", "Offset:{offset}"),
    ("print.headers", "{headers}"),
    ("print.key", "{key}"),
    ("print.value", "{value}"),
];

impl ConsumeOptions {
    /// Sets `--format` and `--null` from the `--property` options.
    ///
    /// Errors: a property is invalid or unsupported.
    pub fn apply_properties(&mut self) -> anyhow::Result<()> {
        let Some(mut properties) = Properties::new(&self.property) else { return Ok(()) };

        // As in Kafka's console consumer, only the value is printed by default.
        let mut fields = Vec::new();
        for (key, field) in FIELDS {
            if properties.take_bool(key)?.unwrap_or(key == "print.value") {
                fields.push(field);
            }
        }

        // The separator becomes part of a `--format`, in which `\` and `{` have a meaning, so they are
        // escaped.
        let separator =
            properties.take("key.separator").unwrap_or("\t").replace('\\', "\\\\").replace('{', "\\{");
        self.format = Some(fields.join(&separator) + "\n");

        properties.take("null.literal").unwrap_or("null").clone_into(&mut self.null);
        properties.finish("--format")
    }
}

impl ProduceOptions {
    /// Sets `--key-separator` and `--null` from the `--property` options.
    ///
    /// Errors: a property is invalid or unsupported.
    pub fn apply_properties(&mut self) -> anyhow::Result<()> {
        let Some(mut properties) = Properties::new(&self.property) else { return Ok(()) };

        let separator = properties.take("key.separator").filter(|separator| !separator.is_empty());
        if properties.take_bool("parse.key")? == Some(true) {
            self.key_separator = Some(Escaped(separator.unwrap_or("\t").into()));
        } else if separator.is_some() {
            bail!("--property key.separator needs --property parse.key=true");
        }

        self.null = properties.take("null.marker").map(str::to_owned);
        properties.finish("--header-separator and --input")
    }
}

/// The properties that have not been applied yet.
struct Properties<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Properties<'a> {
    /// Returns `None` if `list` is empty, in which case the other options must stay as they are.
    fn new(list: &'a [KeyValue]) -> Option<Self> {
        if list.is_empty() {
            return None;
        }

        Some(Self(list.iter().map(|property| (property.key.as_str(), property.value.as_str())).collect_map()))
    }

    fn take(&mut self, key: &str) -> Option<&'a str> {
        self.0.remove(key)
    }

    fn take_bool(&mut self, key: &str) -> anyhow::Result<Option<bool>> {
        let value = self.take(key).map(|value| value.to_lowercase().parse());
        value.transpose().with_context(|| format!("--property {key}"))
    }

    /// Fails if a property was not taken. `alternatives` names the options that the error recommends instead.
    fn finish(self, alternatives: &str) -> anyhow::Result<()> {
        match self.0.keys().next() {
            Some(key) => bail!("--property {key} is not supported: see {alternatives}"),
            None => Ok(()),
        }
    }
}
