//! Checks that the config table marks exactly those keys as implemented that the code reads.
//!
//! A key counts as read if its name appears as a string literal (in the controller or the commands), or if
//! the code uses a field that is declared with the key or whose doc comment names it. Only uses in
//! [`READERS`] count. A broker key also counts if it is the default of a topic key that is read. The tests of
//! the reading code check the value's effect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::root;

const CONFIG: &str = "crates/metadata/src/config";
/// The tables in `table.rs` that the keys of `broker.rs` and `topic.rs` complete.
const BROKER_KEYS: &str = "OTHER_BROKER_KEYS";
const TOPIC_KEYS: &str = "OTHER_TOPIC_KEYS";
/// The code in which configs take effect.
const READERS: &[&str] = &[
    "crates/metadata/src/authorizer.rs",
    "crates/metadata/src/config/schemas.rs",
    "crates/metadata/src/config/support.rs",
    "crates/metadata/src/controller",
    "crates/metadata/src/controller.rs",
    "crates/metadata/src/image.rs",
    "crates/metadata/src/image/configs.rs",
    "crates/metadata/src/config/min_isr.rs",
    "crates/metadata/src/config/mirrors.rs",
    "crates/metadata/src/policy.rs",
    "crates/balancer/src",
    "crates/mirror/src",
    "crates/coordinator/src",
    "crates/broker/src",
    "crates/security/src",
    // A node logs in to other nodes with the client.
    "crates/client/src/sasl/configs.rs",
    "crates/config/src/hosts.rs",
    "crates/config/src/remote_storage",
    "crates/config/src/secure_mode.rs",
    "crates/reports/src",
    "crates/monitor/src",
    "crates/operations/src",
    "crates/services/src",
    "crates/server/src",
    "crates/ottla/src",
];

/// Keys that are read for only one of their values or purposes. Their marks in the table explain that.
const PARTLY: &[&str] = &[
    "remote.storage.enable",
    "inter.broker.listener.name",
    "security.inter.broker.protocol",
    // These are read only to be rejected when a connection would use them.
    "sasl.client.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "ssl.engine.factory.class",
    "ssl.keymanager.algorithm",
    "ssl.trustmanager.algorithm",
];

/// Returns one message for each key whose mark contradicts the code. Errors: a file is unreadable.
pub fn check() -> anyhow::Result<Vec<String>> {
    let sources = Sources::read()?;
    let mut wrong = Vec::new();
    for (file, table) in [("table.rs", ""), ("broker.rs", BROKER_KEYS), ("topic.rs", TOPIC_KEYS)] {
        let declarations = read(&format!("{CONFIG}/{file}"))?;
        anyhow::ensure!(rows(&declarations, table).next().is_some(), "found no keys in {CONFIG}/{file}");
        wrong.extend(
            sources
                .wrong_marks(&declarations, table)
                .iter()
                .map(|message| format!("{CONFIG}/{file}: {message}")),
        );
    }
    Ok(wrong)
}

/// The code that reads configs.
struct Sources {
    readers: Vec<String>,
    /// The code that gives names to keys.
    constants: String,
    /// The fields of each key.
    broker_fields: BTreeMap<String, Vec<Field>>,
    /// Maps a broker key to the topic key whose default it is.
    synonyms: BTreeMap<String, String>,
}

impl Sources {
    fn read() -> anyhow::Result<Self> {
        let mut readers = Vec::new();
        for path in READERS.iter().map(|reader| root().join(reader)).filter(|path| path.exists()) {
            collect(&path, &mut readers)?;
        }
        let broker_fields = broker_fields(&read(&format!("{CONFIG}/broker.rs"))?);
        let synonyms = synonyms(&read(&format!("{CONFIG}/table.rs"))?);

        let mut constants = read(&format!("{CONFIG}.rs"))?;
        for module in ["flows", "followed", "min_isr", "queues"] {
            constants += &read(&format!("{CONFIG}/{module}.rs"))?;
        }

        Ok(Self { readers, constants, broker_fields, synonyms })
    }

    fn wrong_marks(&self, declarations: &str, table: &str) -> Vec<String> {
        let mut wrong = Vec::new();
        for row in rows(declarations, table) {
            let is_read = self.is_read(row);
            if row.is_implemented && !is_read {
                wrong.push(format!("{} is marked as implemented, but no code reads it", row.key));
            } else if !row.is_implemented && is_read && !PARTLY.contains(&row.key) {
                wrong.push(format!("{} is marked as not implemented, but the code reads it", row.key));
            }
        }
        wrong
    }

    fn is_read(&self, row: Row<'_>) -> bool {
        match row.table {
            TOPIC_KEYS => self.is_topic_key_read(row.key),
            BROKER_KEYS => {
                let synonym = self.synonyms.get(row.key);
                self.is_broker_key_read(row.key) || synonym.is_some_and(|topic| self.is_topic_key_read(topic))
            }
            // Group and client metrics configs are resolved by key.
            _ => self.is_literal(row.key),
        }
    }

    /// Returns `true` if a reader contains `key` as a string literal, or the name of a constant with that
    /// value.
    fn is_literal(&self, key: &str) -> bool {
        let literal = format!("\"{key}\"");
        let constant = self
            .constants
            .lines()
            .find_map(|line| line.strip_prefix("pub const ")?.strip_suffix(&format!(": &str = {literal};")));
        let is_named = |source: &String| constant.is_some_and(|name| has_word(source, name));
        self.readers.iter().any(|source| has_text(source, &literal) || is_named(source))
    }

    fn is_topic_key_read(&self, key: &str) -> bool {
        let field = key.trim_start_matches("ottla.").replace('.', "_");
        // The broker names a resolved `TopicConfig` `topic` wherever it reads from one.
        let read = [format!("topic.{field}"), format!("config.{field}")];
        self.is_literal(key)
            || self.readers.iter().any(|source| read.iter().any(|read| has_word(source, read)))
            || (key == "ack.durability"
                && self.readers.iter().any(|source| has_text(source, "ack_needs_sync()")))
    }

    fn is_broker_key_read(&self, key: &str) -> bool {
        let fields = self.broker_fields.get(key).map_or(&[][..], Vec::as_slice);
        let is_field_read = |Field { section, section_type, name: field }: &Field| {
            let path = format!("{section}.{field}");
            let end = format!(".{field}");

            // A file that receives one section names the section or its type.
            let whole = format!("config.{section}");
            let given = |source: &String| {
                (has_text(source, section_type) || has_word(source, &whole)) && has_word(source, &end)
            };

            // The field may also be read through a type that stores the section.
            let kept = format!("self.config.{field}");
            let keeps = |source: &String| has_text(source, &format!("config: {section_type},"));

            self.readers.iter().any(|source| has_path(source, &path) || given(source))
                || (self.readers.iter().any(keeps)
                    && self.readers.iter().any(|source| has_word(source, &kept)))
        };

        self.is_literal(key) || fields.iter().any(is_field_read)
    }
}

/// A field within a section of `BrokerConfig`.
struct Field {
    /// The section's field in `BrokerConfig`.
    section: String,
    section_type: String,
    name: String,
}

#[derive(Clone, Copy)]
struct Row<'a> {
    table: &'a str,
    key: &'a str,
    is_implemented: bool,
}

/// Parses declarations, which have one row per line. Rows before the first `static` belong to `table`.
fn rows<'a>(source: &'a str, mut table: &'a str) -> impl Iterator<Item = Row<'a>> {
    source.lines().filter_map(move |line| {
        if let Some(rest) = line.trim_start_matches("pub(super) ").strip_prefix("static ") {
            table = rest.split(':').next().unwrap_or_default();
        }
        let is_implemented = line.trim_end_matches([',', ';']).ends_with("Implemented)");
        Some(Row { table, key: key_of_row(line)?, is_implemented })
    })
}

fn key_of_row(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(" key(\"").or_else(|| line.split_once(" internal(\""))?;
    rest.split('"').next()
}

/// Maps each key to the fields that are declared with it, or whose doc comment names it in backticks.
fn broker_fields(source: &str) -> BTreeMap<String, Vec<Field>> {
    let sections = sections(source);
    let mut fields: BTreeMap<String, Vec<Field>> = BTreeMap::new();
    let mut section = None;
    let mut field = "";
    let mut keys = Vec::new();

    for line in source.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("pub struct ") {
            section = rest.split(' ').next().and_then(|name| sections.get_key_value(name));
            keys.clear();
        } else if let Some(doc) = line.strip_prefix("///") {
            keys.extend(doc.split('`').skip(1).step_by(2));
        } else {
            // A declaration can span several lines, so the name is that of the last line with `NAME: `.
            if let Some((name, _)) = line.split_once(": ")
                && !name.contains(' ')
            {
                field = name;
            }

            for key in keys.drain(..).chain(key_of_row(line)) {
                fields.entry(key.to_owned()).or_default().extend(section.map(|(section_type, section)| {
                    Field {
                        section: section.clone(),
                        section_type: section_type.clone(),
                        name: field.to_owned(),
                    }
                }));
            }
        }
    }
    fields
}

/// Maps each section's type to its field in `BrokerConfig`.
fn sections(source: &str) -> BTreeMap<String, String> {
    let body = source.split("pub struct BrokerConfig {").nth(1).and_then(|rest| rest.split("\n}").next());
    let fields = body.unwrap_or_default().lines().map(str::trim);
    let pairs = fields.filter_map(|line| line.strip_prefix("pub ")?.strip_suffix(',')?.split_once(": "));
    pairs.map(|(field, kind)| (kind.to_owned(), field.to_owned())).collect()
}

/// Maps each broker key in the rows `synonyms("TOPIC_KEY", ...)` of `source` to that topic key.
fn synonyms(source: &str) -> BTreeMap<String, String> {
    let lines = source.lines().filter_map(|line| line.trim().strip_prefix("synonyms(\""));
    let mut synonyms = BTreeMap::new();
    for line in lines {
        let mut texts = line.split('"').step_by(2);
        let topic = texts.next().unwrap_or_default();
        for key in texts.filter(|text| text.contains('.')) {
            synonyms.insert(key.to_owned(), topic.to_owned());
        }
    }
    synonyms
}

/// Returns the byte positions of `pattern` in `text`.
fn positions<'a>(text: &'a str, pattern: &'a str) -> impl Iterator<Item = usize> + 'a {
    // Every key is searched in megabytes of code. The search of `str` is generic, so it would be compiled
    // here, without optimization, and take a quarter of a minute.
    memchr::memmem::find_iter(text.as_bytes(), pattern)
}

fn has_text(text: &str, pattern: &str) -> bool {
    positions(text, pattern).next().is_some()
}

/// Returns `true` if `text` contains `word` and no identifier character follows it.
fn has_word(text: &str, word: &str) -> bool {
    positions(text, word).any(|at| {
        let next = text[at + word.len()..].chars().next();
        next.is_none_or(|next| !(next.is_alphanumeric() || next == '_'))
    })
}

/// Like [`has_word`], but `path` must also start an identifier: `share_groups.x` does not contain `groups.x`.
fn has_path(text: &str, path: &str) -> bool {
    let is_identifier = |character: char| character.is_alphanumeric() || character == '_';
    positions(text, path)
        .any(|at| !text[..at].ends_with(is_identifier) && !text[at + path.len()..].starts_with(is_identifier))
}

/// Adds the code in the file or directory `path` to `sources`, without test modules.
fn collect(path: &Path, sources: &mut Vec<String>) -> anyhow::Result<()> {
    // Tests and the command line set configs; they do not read them.
    let is_writer = |name: &str| ["tests", "fuzzing", "preflight"].contains(&name);
    if path.file_stem().and_then(|name| name.to_str()).is_some_and(is_writer) {
        return Ok(());
    }

    if path.is_dir() {
        let entries = std::fs::read_dir(path).with_context(|| format!("cannot list {}", path.display()))?;
        let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
        paths.sort();
        return paths.iter().try_for_each(|path| collect(path, sources));
    }

    let source = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    sources.push(code.to_owned());
    Ok(())
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(root().join(path)).with_context(|| format!("cannot read {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_marks_match_code() {
        assert_eq!(check().unwrap(), [""; 0]);
    }

    #[test]
    fn wrong_mark_is_reported() {
        let sources = Sources {
            readers: vec![
                "let x = config.network.used_max; f(\"by.name\"); settings.topic.topic_key".into(),
                "other_network.used_max_not".into(),
            ],
            constants: String::new(),
            broker_fields: broker_fields(
                "pub struct BrokerConfig {\n    /// Limits.\n    pub network: NetworkConfig,\n}\n\
                 pub struct NetworkConfig from keys {\n    used_max: i32 = key(\"used.max\", Int);\n    \
                 used_max_not: i32 {\n    let it: i32 = key(\"unused.max\", Int);\n    => it\n    };\n}\n",
            ),
            synonyms: synonyms("    synonyms(\"topic.key\", &[(\"log.topic.key\", Unit::Same)]),"),
        };
        let row = |key: &str, status: &str| format!("    key(\"{key}\", Int, Any, \"meaning\", {status}),\n");
        let table = format!(
            "static OTHER_BROKER_KEYS: &[ConfigDef] = &[\n{}{}{}{}];\n",
            row("used.max", "NotYet(LIMITS)"),
            row("unused.max", "Implemented"),
            row("by.name", "Implemented"),
            row("log.topic.key", "Implemented"),
        );
        let expected = [
            "used.max is marked as not implemented, but the code reads it",
            "unused.max is marked as implemented, but no code reads it",
        ];
        assert_eq!(sources.wrong_marks(&table, ""), expected);
    }
}
