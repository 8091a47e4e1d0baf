//! The removal of secrets and of quoted records from a support bundle.
//!
//! Nodes never send the values of sensitive configs. These rules cover the other places where a secret can
//! end up: URLs, the errors of other systems, and the messages that quote a rejected request.

use std::sync::LazyLock;

use ottla_protocol::passwords::hide_passwords;
use ottla_reports::report::Event;
use regex::Regex;
use serde_json::Value;

/// The text in place of a secret.
pub(super) const HIDDEN: &str = "[hidden]";

/// The endings of names whose values are secrets.
const SECRET_NAME: &str = "(?i-u:password|passphrase|secret|token|credentials?|signature|authorization|\
     (?:access|account|api|private|secret|keystore)[._-]?key(?:[._-]?id)?|jaas[._]config|user[._]info)";

/// The start of a log message, and its field that can quote a record or any other value of a request.
const QUOTING_FIELDS: [(&str, &str); 3] = [
    ("request rejected", "reason"),
    ("skipped a record", "error"),
    ("failed to release delayed records", "error"),
];

/// Each pattern matches a secret, after a first group that is kept.
static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        r"(?s)(-----BEGIN ).*",
        // The options of a JAAS entry can have any name.
        r"(?s)(LoginModule\s+(?i-u:required|requisite|sufficient|optional)\s).*",
        // The query of a URL can be a signature.
        r#"(://[^\s?"]*\?)[^\s"]+"#,
        r"((?-u:\b)(?:Bearer|Basic) )[A-Za-z0-9+/=._~-]{8,}",
        // JSON Web Tokens, and the ids of AWS keys.
        r"()(?-u:\b)(?:eyJ[A-Za-z0-9_-]+\.[A-Za-z0-9_.-]+|A[KS]IA[A-Z0-9]{16})",
        // Object stores repeat the signed request in their errors.
        r"(<(?:AWSAccessKeyId|SignatureProvided|StringToSign|CanonicalRequest|Token-0)[A-Za-z]*>)[^<]+",
        &format!(r#"({SECRET_NAME}(?:\s*=|"\s*:)\s*)(?:"(?:[^"\\]|\\.)*"?|'[^']*'?|[^\s`]+)"#),
    ];
    patterns.iter().map(|pattern| Regex::new(pattern).expect("the patterns are valid")).collect()
});

/// Returns `true` if the name of a config or a field suggests that its value is a secret.
pub(super) fn is_secret_name(name: &str) -> bool {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(&format!("{SECRET_NAME}$")).expect("the pattern is valid"));
    NAME.is_match(name)
}

/// Returns `text` with [`HIDDEN`] in place of everything that looks like a secret.
pub(super) fn text(text: &str) -> String {
    let mut text = hide_passwords(text).into_owned();
    for pattern in PATTERNS.iter() {
        if pattern.is_match(&text) {
            text = pattern.replace_all(&text, format!("${{1}}{HIDDEN}")).into_owned();
        }
    }
    text
}

/// Applies [`text`] to every string in `value`.
pub(super) fn json(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(json),
        Value::Object(fields) => fields.values_mut().for_each(json),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Removes the secrets and the quoted input from a log line.
pub(super) fn event(event: &mut Event) {
    for (name, value) in &mut event.fields {
        let is_quoting =
            QUOTING_FIELDS.iter().any(|(start, field)| event.message.starts_with(start) && name == field);
        *value = if is_quoting || is_secret_name(name) { HIDDEN.to_owned() } else { text(value) };
    }
    event.message = text(&event.message);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_their_context_is_kept() {
        for (input, expected) in [
            ("GET https://u:pw@h/k?sig=abc failed", "GET https://[hidden]@h/k?[hidden] failed"),
            (r#"a.PlainLoginModule required user_bob="pw";"#, "a.PlainLoginModule required [hidden]"),
            (r#"clientSecret="a \" b" scope=x"#, "clientSecret=[hidden] scope=x"),
            (r#"{"access_token": "abc", "a": 1}"#, r#"{"access_token": [hidden], "a": 1}"#),
            (
                "AWS_SECRET_ACCESS_KEY=abc ssl.key.password='a b'",
                "AWS_SECRET_ACCESS_KEY=[hidden] ssl.key.password=[hidden]",
            ),
            ("sent Bearer abcdefgh1 and eyJhbGc.eyJzdWI.c2ln", "sent Bearer [hidden] and [hidden]"),
            (
                "key AKIAABCDEFGHIJKLMNOP <StringToSign>a\nb</StringToSign>",
                "key [hidden] <StringToSign>[hidden]</StringToSign>",
            ),
            ("bad -----BEGIN PRIVATE KEY-----\nabc", "bad -----BEGIN [hidden]"),
        ] {
            assert_eq!(text(input), expected);
        }
        for kept in ["delegation.token.max.lifetime.ms=5", "PLAINTEXT://h:9092", "wrong password", "1@h:9093"]
        {
            assert_eq!(text(kept), kept);
        }
    }
}
