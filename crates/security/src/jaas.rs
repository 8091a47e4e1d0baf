//! Parser of JAAS entries: the value of `sasl.jaas.config`, and the file that the JVM property
//! `java.security.auth.login.config` names.
//!
//! Entries contain passwords, so errors report a line number and never quote the text.
//! Source: Kafka `JaasConfig`; the documentation of `javax.security.auth.login.Configuration`.

mod lexer;

use std::collections::BTreeMap;
use std::fmt;

use lexer::{Lexer, Token};

use crate::jvm;

/// The class name of PLAIN's login module.
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// The class name of SCRAM's login module.
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// The class name of OAUTHBEARER's login module.
pub const OAUTHBEARER_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
/// The class name of GSSAPI's login module.
pub const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// One JAAS entry. Its control flag is checked and dropped, because no module is ever run.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The Java class name, such as [`PLAIN_MODULE`].
    pub class: String,
    /// The options, such as `username` and `password`. Of duplicate keys, the last one counts.
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    /// Returns the value of the option `key`.
    pub fn option(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }
}

impl fmt::Debug for LoginModule {
    /// Omits the options, to keep secrets out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginModule").field("class", &self.class).finish_non_exhaustive()
    }
}

/// A syntax error in a JAAS entry or file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JAAS syntax in line {line}: {reason}")]
pub struct JaasError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The violated rule.
    pub reason: &'static str,
}

/// Parses the value of `sasl.jaas.config`: `ModuleClass flag key=value ... ;`.
///
/// Errors: the text is malformed, or does not hold exactly one entry.
pub fn parse_entry(text: &str) -> Result<LoginModule, JaasError> {
    let mut lexer = Lexer::new(text);
    let first = lexer.next_token()?;
    let module = entry(first, &mut lexer, None)?;
    match lexer.next_token()? {
        Token::End => Ok(module),
        _ => Err(lexer.error("expected exactly one entry, and nothing after its ';'")),
    }
}

/// Parses a JAAS file, `Name { entry; entry; };`, and returns the entries by section name. `${name}` in a
/// value is replaced by that JVM property.
///
/// Errors: the text is malformed, repeats a section, or refers to a property that is not set.
pub fn parse_file(
    text: &str,
    properties: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let mut lexer = Lexer::new(text);
    let mut sections = BTreeMap::new();
    loop {
        let name = match lexer.next_token()? {
            Token::End => return Ok(sections),
            Token::Text(name) => name,
            Token::Symbol(_) => return Err(lexer.error("expected a section name, such as KafkaServer")),
        };

        lexer.expect('{', "expected '{' after the section name")?;
        let mut modules = Vec::new();
        loop {
            match lexer.next_token()? {
                Token::Symbol('}') => break,
                first => modules.push(entry(first, &mut lexer, Some(properties))?),
            }
        }

        lexer.expect(';', "expected ';' after the section's '}'")?;
        if sections.insert(name, modules).is_some() {
            return Err(lexer.error("the section's name is used twice"));
        }
    }
}

/// Parses the entry that starts with the token `first`, up to and including its semicolon.
fn entry(
    first: Token,
    lexer: &mut Lexer<'_>,
    properties: Option<&BTreeMap<String, String>>,
) -> Result<LoginModule, JaasError> {
    const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
    let Token::Text(class) = first else { return Err(lexer.error("expected a login module's class name")) };

    match lexer.next_token()? {
        Token::Text(flag) if FLAGS.iter().any(|known| flag.eq_ignore_ascii_case(known)) => {}
        _ => return Err(lexer.error("expected required, requisite, sufficient or optional after the class")),
    }

    let mut options = BTreeMap::new();
    loop {
        let key = match lexer.next_token()? {
            Token::Symbol(';') => return Ok(LoginModule { class, options }),
            Token::Text(key) => key,
            _ => return Err(lexer.error("expected an option, or ';' at the end of the entry")),
        };
        lexer.expect('=', "expected '=' after the option's name")?;
        let Token::Text(value) = lexer.next_token()? else {
            return Err(lexer.error("expected a value after '='"));
        };

        let value = match properties {
            Some(properties) => jvm::expand(&value, properties)
                .ok_or_else(|| lexer.error("a ${property} is not set; add -Dproperty=value to KAFKA_OPTS"))?,
            None => value,
        };
        options.insert(key, value);
    }
}

/// Returns the name of the JVM property that gives `listener` a substitute section in the JAAS file. Its
/// value is the name of another listener, whose section applies if `listener` has none of its own. The
/// controller listener of a ZooKeeper configuration has this property.
#[must_use]
pub fn section_property(listener: &str) -> String {
    format!("ottla.jaas.section.{}", listener.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn module(class: &str, options: &[(&str, &str)]) -> LoginModule {
        let options = options.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        LoginModule { class: class.to_owned(), options }
    }

    #[test]
    fn entry_with_quotes_escapes_and_comments_is_parsed() {
        let text = r#"a.B REQUIRED /* x="1" */ user_a-b=w.x$_ k=old // y="2"
            k = "/*\"\\\n\101\q" 'é'='//';"#;
        let expected = module("a.B", &[("user_a-b", "w.x$_"), ("k", "/*\"\\\nAq"), ("é", "//")]);
        assert_eq!(parse_entry(text), Ok(expected));
    }

    #[test]
    fn malformed_entry_is_rejected_without_quoting_it() {
        for (text, line, reason) in [
            ("", 1, "class name"),
            ("a.B secret;", 1, "expected required"),
            ("a.B required\npassword=\"secret\"", 2, "';' at the end"),
            ("a.B required secret;", 1, "expected '='"),
            ("a.B required password=;", 1, "expected a value"),
            ("a.B required password=secret!;", 1, "must be quoted"),
            ("a.B required password=\"secret\n\";", 1, "not closed"),
            ("a.B required /* secret", 1, "not closed"),
            ("a.B required; c.D required;", 1, "exactly one entry"),
        ] {
            let error = parse_entry(text).unwrap_err();
            assert_eq!((error.line, error.reason.contains(reason)), (line, true), "{text}: {error}");
            assert!(!error.to_string().contains("secret"));
        }
    }

    #[test]
    fn file_has_sections_and_expands_properties() {
        let properties = jvm::parse("KAFKA_OPTS", "-Xmx1g -Ddir=/etc  -Dflag");
        let text = "KafkaServer { a.B required keyTab=\"${dir}${/}k${\"; c.D optional; };\nx.KafkaServer {};";
        let sections = parse_file(text, &properties).unwrap();
        assert_eq!(sections["KafkaServer"], [module("a.B", &[("keyTab", "/etc/k${")]), module("c.D", &[])]);
        assert_eq!(sections["x.KafkaServer"], []);
        for text in ["A { a.B required k=\"${unset}\"; };", "A {}; A {};", "A {}", "A { a.B required;"] {
            assert!(parse_file(text, &properties).is_err(), "{text}");
        }
    }

    #[test]
    fn debug_output_omits_options() {
        assert!(!format!("{:?}", module("a.B", &[("password", "secret")])).contains("secret"));
    }
}
