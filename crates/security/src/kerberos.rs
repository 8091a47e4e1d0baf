//! Kerberos: the mapping from a principal to a user name (`sasl.kerberos.principal.to.local.rules`), and the
//! environment of the system's library.
//!
//! Source: Kafka `KerberosShortNamer`, `KerberosRule`.

mod environment;

pub use self::environment::{
    CLIENT_KEYTAB, EnvironmentError, MissingEnvironment, SERVER_KEYTAB, check_environment,
};
use crate::java_regex::Substitution;

/// A list of rules, of which the first that applies to a principal gives its short name.
#[derive(Debug)]
pub struct ShortNameRules {
    rules: Vec<Rule>,
    default_realm: Option<String>,
}

#[derive(Debug)]
enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Format(Box<FormatRule>),
}

/// `RULE:[n:format](filter)s/from/to/[g][/L|/U]`.
#[derive(Debug)]
struct FormatRule {
    component_count: usize,
    format: String,
    filter: Option<Substitution>,
    substitution: Option<Substitution>,
    is_global: bool,
    change_case: fn(&str) -> String,
}

impl ShortNameRules {
    /// Parses a comma-separated list of rules. `default_realm` is that of `krb5.conf`.
    ///
    /// Errors: a rule is malformed, or its pattern needs backtracking.
    pub fn parse(text: &str, default_realm: Option<&str>) -> Result<Self, String> {
        let parse = |rule| match rule {
            "DEFAULT" => Ok(Rule::Default),
            _ => FormatRule::parse(rule).map(|rule| Rule::Format(Box::new(rule))),
        };
        let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty()).map(parse);
        Ok(Self { rules: rules.collect::<Result<_, _>>()?, default_realm: default_realm.map(str::to_owned) })
    }

    /// Returns the short name of `service[/host]@REALM`, or `None` if no rule gives a name without `/` and
    /// `@`. A name without a realm is returned as it is.
    #[must_use]
    pub fn apply(&self, principal: &str) -> Option<String> {
        let Some((name, realm)) = principal.split_once('@') else { return Some(principal.to_owned()) };
        let parts: Vec<_> = [realm].into_iter().chain(name.split('/')).collect();

        // An escaped separator would be split in the wrong place.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return None;
        }

        let short_name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (self.default_realm.as_deref() == Some(realm)).then(|| parts[1].to_owned()),
            Rule::Format(rule) => rule.apply(&parts),
        });
        short_name.filter(|name| !name.is_empty() && !name.contains(['/', '@']))
    }
}

impl FormatRule {
    fn parse(rule: &str) -> Result<Self, String> {
        let malformed =
            || format!("`{rule}` is neither DEFAULT nor RULE:[n:format](filter)s/from/to/[g][/L|/U]");
        let (head, mut rest) =
            rule.strip_prefix("RULE:[").and_then(|body| body.split_once(']')).ok_or_else(malformed)?;
        let (count, format) = head.split_once(':').ok_or_else(malformed)?;
        let component_count: usize = count.parse().map_err(|_| malformed())?;

        // A trial with empty parts rejects a format that names a missing component. `$0` is the realm, and a
        // principal has at most two components.
        expand(format, &[""; 3][..=component_count.min(2)]).ok_or_else(malformed)?;

        let mut filter = None;
        let mut substitution = None;
        let mut is_global = false;
        if let Some((pattern, after)) = rest.strip_prefix('(').and_then(|body| body.split_once(')')) {
            filter = Some(Substitution::new(pattern, "")?);
            rest = after;
        }

        if let Some(body) = rest.strip_prefix("s/") {
            let [from, to, after] = body.splitn(3, '/').collect::<Vec<_>>()[..] else {
                return Err(malformed());
            };
            substitution = Some(Substitution::new(from, to)?);
            is_global = after.starts_with('g');
            rest = &after[usize::from(is_global)..];
        }

        let change_case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(malformed()),
        };
        Ok(Self { component_count, format: format.to_owned(), filter, substitution, is_global, change_case })
    }

    /// Applies the rule to the realm and the components of a principal.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() - 1 != self.component_count {
            return None;
        }

        let text = expand(&self.format, parts)?;
        if self.filter.as_ref().is_some_and(|filter| !filter.matches_whole(&text)) {
            return None;
        }

        let text = match &self.substitution {
            Some(substitution) if self.is_global => substitution.replace_all(&text)?,
            Some(substitution) => substitution.replace(&text, 1)?,
            None => text,
        };
        Some((self.change_case)(&text))
    }
}

/// Replaces each `$n` in `format` by `parts[n]`. Returns `None` if there is no such part.
fn expand(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let literal = piece.trim_start_matches(|character: char| character.is_ascii_digit());
        let index: usize = piece[..piece.len() - literal.len()].parse().ok()?;
        text.push_str(parts.get(index)?);
        text.push_str(literal);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_applicable_rule_gives_short_name() {
        for (rules, principal, expected) in [
            ("DEFAULT", "kafka/host@A.COM", Some("kafka")),
            ("DEFAULT", "alice@B.COM", None),
            ("DEFAULT", r"alice\/x@A.COM", None),
            ("DEFAULT", "a/b/c@A.COM", None),
            ("", "alice", Some("alice")),
            (r"RULE:[2:$1](x), RULE:[1:$1@$0](.*@B\.COM)s/@.*//, DEFAULT", "alice@B.COM", Some("alice")),
            ("RULE:[1:$1@$0](B.COM)s/@.*//", "alice@B.COM", None),
            ("RULE:[1:$1@$0],DEFAULT", "alice@A.COM", None),
            ("RULE:[2:$2-$1]s/a/(o)/", "kafka/a@B.COM", Some("(o)-kafka")),
            ("RULE:[2:$2-$1]s/(a)/$1$1/g/U", "kafka/a@B.COM", Some("AA-KAAFKAA")),
            ("RULE:[1:$1]/L", "Alice@B.COM", Some("alice")),
        ] {
            let name = ShortNameRules::parse(rules, Some("A.COM")).unwrap().apply(principal);
            assert_eq!(name.as_deref(), expected, "{rules}");
        }
    }

    #[test]
    fn malformed_rule_is_rejected() {
        for rule in
            ["default", "RULE:[:$1]", "RULE:[1:$2]", "RULE:[1:$1](", "RULE:[1:$1]s/a/b", "RULE:[1:$1]/X"]
        {
            assert!(ShortNameRules::parse(rule, None).is_err(), "{rule}");
        }
    }
}
