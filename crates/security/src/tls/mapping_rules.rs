//! `ssl.principal.mapping.rules`: the mapping from a certificate's subject to a principal name.
//!
//! Source: KIP-371; Kafka `SslPrincipalMapper`.

use crate::java_regex::Substitution;

/// A list of rules, of which the first that matches a subject is applied.
#[derive(Debug)]
pub struct PrincipalMappingRules {
    rules: Vec<Rule>,
}

#[derive(Debug)]
enum Rule {
    Default,
    Replace(Substitution, Case),
}

#[derive(Debug)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl Default for PrincipalMappingRules {
    fn default() -> Self {
        Self { rules: vec![Rule::Default] }
    }
}

impl PrincipalMappingRules {
    /// Parses a comma-separated list of `DEFAULT` and `RULE:pattern/replacement/[L|U]`.
    ///
    /// Errors: a rule is malformed, or its pattern needs backtracking (look-around, back references).
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|character: char| character == ',' || character.is_whitespace());
            if rest.is_empty() {
                return Ok(Self { rules });
            }

            let number = rules.len() + 1;
            let (rule, after) = parse_rule(rest).map_err(|reason| format!("rule {number}: {reason}"))?;
            rules.push(rule);
            rest = after;
        }
    }

    /// Returns the principal name for the RFC 2253 name `subject`, or `None` if no rule matches.
    #[must_use]
    pub fn apply(&self, subject: &str) -> Option<String> {
        let rule = self.rules.iter().find(|rule| match rule {
            Rule::Default => true,
            Rule::Replace(substitution, _) => substitution.matches_whole(subject),
        })?;

        let Rule::Replace(substitution, case) = rule else { return Some(subject.to_owned()) };

        // Kafka 4.4 searches the subject again and replaces each match. For `CN=(.*?),OU=.*?`, that leaves
        // the unit in the name, so that `CN=bob,OU=by` becomes `bobby`.
        let name = substitution.replace_whole(subject)?;
        Some(match case {
            Case::Unchanged => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }
}

/// Parses the rule at the start of `text`, and returns it with the text after its comma.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    let malformed = || format!("`{text}` does not start with DEFAULT or RULE:pattern/replacement/[L|U]");
    let Some(body) = text.strip_prefix("RULE:") else {
        let (word, rest) = text.split_once(',').unwrap_or((text, ""));
        return if word.trim_end() == "DEFAULT" { Ok((Rule::Default, rest)) } else { Err(malformed()) };
    };

    let (pattern, rest) = split_at_slash(body).ok_or_else(malformed)?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(malformed)?;
    let (flag, rest) = rest.split_once(',').unwrap_or((rest, ""));
    let case = match flag.trim_end() {
        "" => Case::Unchanged,
        "L" => Case::Lower,
        "U" => Case::Upper,
        _ => return Err(malformed()),
    };
    Ok((Rule::Replace(Substitution::new(pattern, replacement)?, case), rest))
}

/// Splits `text` at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    loop {
        match characters.next()? {
            (index, '/') => return Some((&text[..index], &text[index + 1..])),
            (_, '\\') => drop(characters.next()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_rule_that_matches_whole_subject_is_applied() {
        let subject = "CN=Jörg_1,OU=a/b,O=Kit\\, Inc.";
        for (rules, expected) in [
            ("DEFAULT", Some(subject)),
            ("RULE:^CN=(.*?),OU=.*$/$1/", Some("Jörg_1")),
            (" RULE:^CN=(.*?),OU=x$/$1/L ,, RULE:^CN=([^,]*),.*$/$1/U , DEFAULT", Some("JÖRG_1")),
            ("RULE:CN=(.*?),/$1/", None),
            (r"RULE:^CN=(.{4}).*,OU=a\/(b),.*$/$1\/$2@\$/L", Some("jörg/b@$")),
            (r"RULE:^CN=(J).*$/$1$2$10/", Some("J$2J0")),
            (r"RULE:^CN=(?<name>\p{L}+)_\d.*$/${name}/", Some("Jörg")),
            (r"RULE:^CN=(\w+),.*$/$1/", None),
            (r"RULE:(?i)^cn=([^,]+),ou=\p{Alpha}.*$/$1/", Some("Jörg_1")),
            (r"RULE:^.*\QKit\, Inc.\E$/kit/", Some("kit")),
            (r"RULE:^(x)?CN=(J).*$/$1$2/", Some("J")),
            // Only the match of the whole subject counts, although a search finds others.
            ("RULE:.*/x/", Some("x")),
            ("RULE:CN=(.*?),OU=.*?/$1/", Some("Jörg_1")),
            ("RULE:CN=J|CN=(.*?),.*/$1/", Some("Jörg_1")),
        ] {
            let name = PrincipalMappingRules::parse(rules).unwrap().apply(subject);
            assert_eq!(name.as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn malformed_or_unsupported_rule_is_rejected() {
        for rules in [
            "default",
            "DEFAULT/L",
            "DEFAULT,/",
            "RULE:a/b",
            "RULE:a/b/LU",
            "RULE:(/b/",
            "RULE:a)(b/b/",
            "RULE:a/$/",
            "RULE:a/${name}/",
            "RULE:(?!a).*/b/",
            r"RULE:(a)\1/b/",
            "RULE:a*+a/b/",
        ] {
            assert!(PrincipalMappingRules::parse(rules).is_err(), "{rules}");
        }
    }
}
