//! The keyword `format`, and references to meta-schemas. `boon` has the definitions of both.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use boon::{Compiler, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use regex::Regex;
use serde_json::{Value, json};

use super::pattern;
use super::value::Json;
use crate::schema::Fault;

/// The URL under which `boon` knows a schema.
const URL: &str = "ottla://registry/schema";

/// The validators of the formats and the meta-schemas that one schema uses, each compiled on first use.
#[derive(Default)]
pub(super) struct Formats {
    /// By keyword and value.
    compiled: RefCell<BTreeMap<(&'static str, String), Compiled>>,
}

type Compiled = Result<(Schemas, SchemaIndex), Fault>;

impl Formats {
    /// Returns `true` if `text` has `format`. A name that JSON Schema does not define requires nothing.
    pub fn has_format(&self, text: &str, format: &str) -> Result<bool, Fault> {
        match format {
            // `boon` refuses lookahead and a template's operators.
            "regex" => Ok(pattern::is_well_formed(text)),
            "uri-template" => Ok(is_uri_template(text)),
            // `boon` allows an address without a local part.
            "email" | "idn-email" if text.starts_with('@') => Ok(false),
            _ => self.accepts("format", format.to_owned(), &text.into()),
        }
    }

    /// Returns `true` if `value` matches the meta-schema at `location`, which is a URL without its scheme.
    ///
    /// Errors: there is no such meta-schema, or a number of `value` exceeds the range of a double.
    pub fn matches_meta_schema(&self, value: &Json, location: &str) -> Result<bool, Fault> {
        let value =
            ottla_security::json::parse_unbounded(value.to_string().as_bytes()).map_err(Fault::new)?;

        // The ids of the drafts from 2019-09 on have another scheme.
        let scheme = if location.contains("/draft/") { "https" } else { "http" };
        self.accepts("$ref", format!("{scheme}://{location}"), &value)
    }

    /// Returns `true` if `value` matches the schema `{keyword: argument}`.
    fn accepts(&self, keyword: &'static str, argument: String, value: &Value) -> Result<bool, Fault> {
        let mut compiled = self.compiled.borrow_mut();
        let entry = compiled.entry((keyword, argument));
        let validator = entry.or_insert_with_key(|(_, argument)| compile(json!({ keyword: argument })));

        let (schemas, root) = validator.as_ref().map_err(Fault::clone)?;
        Ok(schemas.validate(value, *root).err().is_none_or(|error| is_about_valid_patterns(&error)))
    }
}

/// Returns `true` if a value fails only because `boon` refuses valid patterns, as in a meta-schema's
/// `pattern`.
fn is_about_valid_patterns(error: &ValidationError<'_, '_>) -> bool {
    match &error.kind {
        ErrorKind::Format { got, want: "regex", .. } => got.as_str().is_some_and(pattern::is_well_formed),
        ErrorKind::AnyOf => error.causes.iter().any(is_about_valid_patterns),
        _ => !error.causes.is_empty() && error.causes.iter().all(is_about_valid_patterns),
    }
}

fn compile(schema: Value) -> Compiled {
    let mut compiler = Compiler::new();
    compiler.set_default_draft(boon::Draft::V2020_12);
    compiler.enable_format_assertions();
    // The default loader reads files.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler.add_resource(URL, schema).map_err(Fault::new)?;

    let mut schemas = Schemas::new();
    let root = compiler.compile(URL, &mut schemas).map_err(Fault::new)?;
    Ok((schemas, root))
}

/// Source: RFC 6570, section 2.
fn is_uri_template(text: &str) -> bool {
    static TEMPLATE: LazyLock<Regex> = LazyLock::new(|| {
        let encoded = "%[[:xdigit:]]{2}";
        let literal = r#"[^[:cntrl:] "%<>\\^`{|}]"#;
        let character = format!("(?:[[:word:]]|{encoded})");
        let variable = format!(r"{character}(?:\.?{character})*(?::[1-9][0-9]{{0,3}}|\*)?");
        let expression = format!(r"\{{[+#./;?&=,!@|]?{variable}(?:,{variable})*\}}");
        Regex::new(&format!("^(?:{literal}|{encoded}|{expression})*$")).expect("the pattern is valid")
    });

    TEMPLATE.is_match(text)
}
