//! The rule that only `ottla_security::json` parses a `serde_json::Value`. That module gives the reason.
//!
//! The check reads text, so it does not see a `Value` behind a type alias or a type parameter.

use crate::source::SourceFile;

/// The paths below `crates/` that may parse one.
const EXCEPTIONS: [&str; 6] = [
    "security/src/json.rs",
    // Files in the node's own directories.
    "replication/src/quorum/election_state.rs",
    "storage/src/clean_shutdown.rs",
    "storage/src/incarnation.rs",
    // Files that the simulation itself has written.
    "sim/src/workload/table/files.rs",
    "sim/src/workload/table/warehouse.rs",
];

/// The texts that precede the type of a parsed value. The last is an extractor of `axum`.
const PARSERS: [&str; 5] = ["serde_json::from_", "parse::<", "into_iter::<", "next_value::<", ": Json<"];

/// Returns one message for each line outside of tests that may use the `Deserialize` of `Value`.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for SourceFile { path, text } in files {
        let Some(relative) = path.strip_prefix("crates/") else { continue };
        if relative.contains("tests") || EXCEPTIONS.contains(&relative) {
            continue;
        }

        for number in offending_lines(text) {
            violations.push(format!(
                "{path}:{number}: parse a `Value` with `ottla_security::json`, or name another type, as in \
                 `serde_json::from_slice::<Type>`"
            ));
        }
    }
    violations
}

/// Returns the numbers, from 1, of the lines that parse a `Value`, or that declare a field of that type in a
/// type with `Deserialize`.
fn offending_lines(text: &str) -> Vec<usize> {
    let tests_start = ["\nmod tests {", "\n#[test]"].into_iter().filter_map(|marker| text.find(marker)).min();
    let code = &text[..tests_start.unwrap_or(text.len())];
    if !code.lines().any(|line| line.contains("serde_json::") && names_tree(line)) {
        return Vec::new();
    }

    let mut numbers = Vec::new();

    // `derive_indent` is set within a type that derives `Deserialize`. The type ends at the next line of code
    // that has this indentation, and ends with `}` or `;`.
    let mut derive_indent = None;
    let mut previous = "";
    for (index, indented) in code.lines().enumerate() {
        let line = indented.trim_start();
        let indent = indented.len() - line.len();
        if line.starts_with("#[derive(") && line.contains("Deserialize") {
            derive_indent = Some(indent);
        }

        let is_code = !line.starts_with("//") && !line.starts_with('#');
        // A variant of an enum may be named `Value`.
        let is_tree_field = derive_indent.is_some() && line != "Value," && names_tree(line);
        let is_guarded = previous.contains("deserialize_with = \"json::");
        if is_code && (may_parse_tree(line) || (is_tree_field && !is_guarded)) {
            numbers.push(index + 1);
        }

        if is_code && derive_indent == Some(indent) && line.ends_with(['}', ';']) {
            derive_indent = None;
        }
        previous = line;
    }
    numbers
}

fn may_parse_tree(line: &str) -> bool {
    let hides_parser = line.starts_with("use serde_json::") && line.contains("from_");
    if hides_parser || line.contains("Value::deserialize") || line.contains("Value::from_str") {
        return true;
    }

    PARSERS.into_iter().filter_map(|parser| line.find(parser)).any(|start| {
        let call = line[start..].split(['(', ')']).next().unwrap_or_default();
        let is_type_inferred = !call.contains('<');
        is_type_inferred || names_tree(call)
    })
}

fn names_tree(code: &str) -> bool {
    code.split(|character: char| !character.is_alphanumeric()).any(|word| matches!(word, "Value" | "Map"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_and_inferred_types_are_rejected() {
        let text = r#"use serde_json::Value;
            let a = serde_json::from_slice(bytes);
            let b = serde_json::from_value::<Vec<Value>>(value);
            let c = serde_json::from_str::<&RawValue>(text);
            #[derive(Deserialize)]
            struct Body {
                bad: Option<Value>,
                #[serde(deserialize_with = "json::field")]
                good: Value,
            }
            fn good(Json(body): Json<Body>) -> Json<Value> {}
            fn bad(Json(body): Json<Value>) {}"#;
        assert_eq!(offending_lines(text), [2, 3, 7, 12]);
    }
}
