//! `ottla acl suggest`: prints the commands that allow the observed requests. It changes nothing.
//!
//! Clients choose the names of resources, and an operator runs the output in a shell. So a name must be able
//! neither to inject a command nor to become a wildcard.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::LazyLock;

use anyhow::ensure;
use ottla_client::{Acl, AclPermission, PatternType};
use ottla_metadata::authorizer::{self, AclOperation, ResourceType};
use ottla_metadata::config::AuthorizerConfig;
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::millis;
use ottla_reports::format::shell_quote;
use ottla_reports::report::{NeededRight, UsageQuery};
use ottla_reports::{Cluster, json, usage};
use regex::Regex;
use serde_json::json;

use super::Acls;
use super::observed::{Observed, Rights};
use crate::cli::SuggestOptions;
use crate::commands::output::print_json;
use crate::commands::terminal;

const ANONYMOUS: &str = "User:ANONYMOUS";
/// The characters with which a guessed prefix may end.
const SEPARATORS: [char; 5] = ['-', '_', '.', ':', '/'];
/// The operations on the cluster with which a user can get every other right.
const OPERATOR_RIGHTS: [AclOperation; 2] = [AclOperation::Alter, AclOperation::AlterConfigs];

/// The start of the part of an id that changes at each start: a UUID, a long hash, or a long final number.
static RANDOM_PART: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-f]{32}|[0-9]{5,}$";
    Regex::new(pattern).expect("the pattern is valid")
});

impl Acls {
    /// Prints the suggestion. The exit code is a failure if it would deny an observed request.
    pub(super) async fn suggest(&self, options: &SuggestOptions) -> anyhow::Result<ExitCode> {
        let usage = usage::collect(&Cluster::new(self.admin.client().clone()), UsageQuery::All).await?;
        let requested_ms = options.since.map(|period| super::start_ms(usage.now_ms, period));
        let mut observed = Observed::new(&usage.rows, requested_ms.unwrap_or(i64::MIN));
        check_principals(&observed, options.principal.as_deref())?;
        observed.add_flow_users(&self.admin).await?;

        let (config, _) = self.authorizer_config().await;
        let mut suggestion = Suggestion::new(&observed, options, &config);
        let since_ms = requested_ms.unwrap_or_else(|| usage.counted_since_ms().min(usage.now_ms));
        suggestion
            .warnings
            .extend(usage.gaps(since_ms).iter().map(|gap| format!("rights may be missing: {gap}")));
        if usage.has_hidden_rows {
            suggestion.omit("rights are missing on resources that you may not describe".to_owned(), None);
        }

        if self.is_json {
            suggestion.print_json(since_ms)?;
        } else {
            let period = millis(usage.now_ms.saturating_sub(since_ms) as f64);
            suggestion.write_script(&mut terminal::stdout(), &period)?;
            suggestion.print_problems();
        }
        Ok(if suggestion.omissions.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

fn check_principals(observed: &Observed<'_>, selected: Option<&str>) -> anyhow::Result<()> {
    ensure!(
        observed.rights.keys().any(|principal| *principal != ANONYMOUS),
        "no request of an authenticated user was observed\n  Without logins, every client is {ANONYMOUS}, and \
         ACLs cannot tell them apart. Set up SASL or client certificates, keep ottla.usage.enable on, and let \
         the applications run."
    );
    if let Some(principal) = selected {
        ensure!(observed.rights.contains_key(principal), "no request of {principal} was observed");
    }
    Ok(())
}

/// The resources to which an ACL applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern<'a> {
    resource_type: ResourceType,
    name: &'a str,
    is_prefix: bool,
}

/// The ACLs of one `ottla acl add`.
struct Grant<'a> {
    principal: &'a str,
    pattern: Pattern<'a>,
    operations: Vec<AclOperation>,
    command: String,
}

/// Observed rights that the suggestion does not grant.
struct Omission {
    reason: String,
    /// The command that would grant them, if there is one.
    command: Option<String>,
}

struct Suggestion<'a> {
    grants: Vec<Grant<'a>>,
    omissions: Vec<Omission>,
    warnings: Vec<String>,
}

impl<'a> Suggestion<'a> {
    fn new(observed: &Observed<'a>, options: &'a SuggestOptions, config: &AuthorizerConfig) -> Self {
        let selected = options.principal.as_deref();
        let warnings = observed.warnings(selected);
        let mut suggestion = Self { grants: Vec::new(), omissions: Vec::new(), warnings };

        for (&principal, rights) in &observed.rights {
            if selected.is_some_and(|selected| selected != principal) {
                continue;
            }
            match reason_to_omit(principal, rights, config) {
                Some(reason) if selected.is_none() => {
                    suggestion
                        .warnings
                        .push(format!("{principal} is left out unless --principal names it: {reason}"));
                }
                _ => suggestion.add(observed, principal, options),
            }
        }
        suggestion
    }

    fn add(&mut self, observed: &Observed<'a>, principal: &'a str, options: &'a SuggestOptions) {
        let needed = self.needed_operations(observed, principal, &options.prefix);

        for right in observed.inferred.get(principal).into_iter().flatten() {
            self.warnings.push(format!(
                "{principal} gets {} on the topic `{}`, which was not observed; Kafka Streams would need it",
                right.operation.name(),
                right.name
            ));
        }

        for (pattern, mut operations) in needed {
            if let Some(reason) = reason_not_grantable(principal, pattern) {
                self.omit(format!("{pattern} of {principal} is left out: {reason}"), None);
                continue;
            }

            // While a cluster allows everything, any client can make these rights appear as observed, even
            // with an empty request. So they are granted only to a principal that the operator has named.
            if pattern.resource_type == ResourceType::Cluster && options.principal.is_none() {
                let withheld = operations.extract_if(.., |operation| OPERATOR_RIGHTS.contains(operation));
                self.withhold(Grant::new(principal, pattern, &withheld.collect_set()));
            }

            if !operations.is_empty() {
                self.grants.push(Grant::new(principal, pattern, &operations));
                self.warnings.extend(pattern.warning(observed, principal, &options.prefix));
            }
        }
    }

    /// Returns the operations that `principal` needs on each pattern.
    fn needed_operations(
        &mut self,
        observed: &Observed<'a>,
        principal: &str,
        prefixes: &'a [String],
    ) -> BTreeMap<Pattern<'a>, BTreeSet<AclOperation>> {
        let rights = &observed.rights[principal];
        let writes_topic = rights.iter().any(|right| {
            right.resource_type == ResourceType::Topic && right.operation == AclOperation::Write
        });

        let mut needed: BTreeMap<Pattern<'a>, BTreeSet<AclOperation>> = BTreeMap::new();
        let mut rejected_guesses = BTreeMap::new();
        for right in rights {
            // WRITE on any topic includes the right to a producer id (KIP-679).
            if right.operation == AclOperation::IdempotentWrite && writes_topic {
                continue;
            }

            let mut pattern = Pattern::of(*right, prefixes);

            // A guessed prefix must not give access to the names that another principal uses.
            if pattern.is_guess(prefixes)
                && let Some(other) = pattern.other_user(observed, principal)
            {
                rejected_guesses.insert(pattern, other);
                pattern = Pattern { name: right.name, is_prefix: false, ..pattern };
            }
            needed.entry(pattern).or_default().insert(right.operation);
        }

        for (pattern, other) in rejected_guesses {
            self.warnings.push(format!(
                "{principal} gets exact names instead of the prefix {pattern}, which covers names that {other} uses"
            ));
        }
        needed
    }

    /// Leaves out `grant`, which has only [`OPERATOR_RIGHTS`], unless it is empty.
    fn withhold(&mut self, grant: Grant<'a>) {
        if !grant.operations.is_empty() {
            let reason = format!(
                "{} has tried to change the cluster; that right leads to all others, so it is left out unless \
                 --principal names the user",
                grant.principal
            );
            self.omit(reason, Some(grant.command));
        }
    }

    fn omit(&mut self, reason: String, command: Option<String>) {
        self.omissions.push(Omission { reason, command });
    }

    /// Writes the commands, after the problems as comments.
    ///
    /// An interactive zsh runs a pasted comment as a command. So the comments quote all names, and have no
    /// apostrophe, which would swap the quoted and the unquoted parts of the following lines.
    fn write_script(&self, out: &mut impl Write, period: &str) -> io::Result<()> {
        writeln!(
            out,
            "# These ACLs allow the requests of the last {period}, wanted or not. Review them first."
        )?;
        writeln!(out, "# Not observed: listings, the schema registry, and the reports of Ottla.")?;
        for Omission { reason, command } in &self.omissions {
            writeln!(out, "# INCOMPLETE: {}", quote(reason))?;
            if let Some(command) = command {
                writeln!(out, "# {command}")?;
            }
        }
        for warning in &self.warnings {
            writeln!(out, "# warning: {}", quote(warning))?;
        }

        for grant in &self.grants {
            writeln!(out, "{}", grant.command)?;
        }
        Ok(())
    }

    fn print_problems(&self) {
        for warning in &self.warnings {
            eprintln!("warning: {}", terminal::printable(warning));
        }
        for omission in &self.omissions {
            eprintln!("error: the suggestion is incomplete: {}", terminal::printable(&omission.reason));
        }
    }

    fn print_json(&self, since_ms: i64) -> io::Result<()> {
        let acls: Vec<Acl> = self.grants.iter().flat_map(Grant::acls).collect();
        let commands: Vec<&str> = self.grants.iter().map(|grant| grant.command.as_str()).collect();
        let to_json = |omission: &Omission| json!({ "reason": omission.reason, "command": omission.command });
        print_json(&json!({
            "since_ms": since_ms,
            "acls": acls.iter().map(json::Acl::from).collect::<Vec<_>>(),
            "commands": commands,
            "omissions": self.omissions.iter().map(to_json).collect::<Vec<_>>(),
            "warnings": self.warnings,
        }))
    }
}

/// Returns the reason why no command can grant a right on exactly `pattern` to exactly `principal`.
fn reason_not_grantable(principal: &str, pattern: Pattern<'_>) -> Option<&'static str> {
    let has_control_character = |name: &str| terminal::printable(name) != name;
    if pattern.name == "*" || principal == "User:*" {
        Some("`*` would be a wildcard")
    } else if pattern.name.is_empty() {
        Some("an ACL cannot have an empty name")
    } else if has_control_character(pattern.name) || has_control_character(principal) {
        Some("a name has a control character")
    } else {
        None
    }
}

/// Returns the reason why `principal` gets ACLs only if `--principal` names it, or `None` if there is none.
fn reason_to_omit(principal: &str, rights: &Rights<'_>, config: &AuthorizerConfig) -> Option<&'static str> {
    if principal.strip_prefix("User:").is_some_and(|user| config.is_super_user(user)) {
        Some("it is a super user, and needs no ACLs")
    } else if principal == ANONYMOUS {
        Some("its ACLs would apply to every client and node without a login")
    } else if rights.iter().any(|right| right.operation == AclOperation::ClusterAction) {
        Some("it has sent the requests of a node; if it is one, it belongs in super.users")
    } else {
        None
    }
}

impl<'a> Pattern<'a> {
    /// Returns the pattern for `right`: the longest of `prefixes`, the stable part of a generated id, or
    /// the name.
    fn of(right: NeededRight<'a>, prefixes: &'a [String]) -> Self {
        let NeededRight { resource_type, name, .. } = right;
        let matching = prefixes.iter().map(String::as_str).filter(|prefix| name.starts_with(prefix));
        let chosen = matching.max_by_key(|prefix| prefix.len());
        let before_random = RANDOM_PART.find(name).map(|part| &name[..part.start()]);

        let guessed = match resource_type {
            ResourceType::Group => before_random,
            ResourceType::TransactionalId => {
                // A UUID or a hash ends the prefix. A final number does so only as a last resort, because
                // other counters may precede it: `sink-0-12345` gives `sink-`, not `sink-0-`.
                let before_uuid = before_random.filter(|prefix| !is_number(&name[prefix.len()..]));
                before_uuid.or_else(|| before_counters(name)).or(before_random)
            }
            // A prefix would open the records of other topics, so only the operator chooses one.
            _ => None,
        };
        // A guess must end with a separator. Otherwise the group `b12345` would give its client all groups
        // that start with `b`.
        let guessed = guessed.filter(|prefix| prefix.ends_with(SEPARATORS));

        let prefix = match resource_type {
            ResourceType::Topic if authorizer::is_reserved_topic(name) => None,
            ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId => chosen.or(guessed),
            _ => None,
        };
        match prefix {
            Some(prefix) if !prefix.is_empty() => Self { resource_type, name: prefix, is_prefix: true },
            _ => Self { resource_type, name, is_prefix: false },
        }
    }

    /// Returns `true` for a prefix that is not among the `chosen` ones.
    fn is_guess(self, chosen: &[String]) -> bool {
        self.is_prefix && !chosen.iter().any(|prefix| prefix == self.name)
    }

    /// Returns a principal besides `principal` that has used a name with this prefix.
    fn other_user(self, observed: &Observed<'a>, principal: &str) -> Option<&'a str> {
        let mut others = observed.rights.iter().filter(|(other, _)| **other != principal);
        others.find(|(_, rights)| self.is_prefix_of_any(rights)).map(|(other, _)| *other)
    }

    /// Returns the warning about a grant on this pattern to `principal`, if it needs one.
    fn warning(self, observed: &Observed<'a>, principal: &str, chosen: &[String]) -> Option<String> {
        if self.is_guess(chosen) {
            Some(format!(
                "the prefix {self} of {principal} is a guess, and covers names that were not observed"
            ))
        } else if self.is_prefix {
            let other = self.other_user(observed, principal)?;
            Some(format!("the prefix {self} of {principal} covers names that {other} uses"))
        } else if RANDOM_PART.is_match(self.name) {
            Some(format!("{self} of {principal} may get another name next time; see --prefix"))
        } else {
            None
        }
    }

    /// Returns `true` if the name of one of `rights`, on this type of resource, starts with this name.
    fn is_prefix_of_any(self, rights: &Rights<'a>) -> bool {
        // Rights are sorted by type and then by name, so it is enough to test the first one that does not
        // sort before the prefix.
        let lowest = NeededRight {
            resource_type: self.resource_type,
            name: self.name,
            operation: AclOperation::ALL[0],
        };
        let next = rights.range(lowest..).next();
        next.is_some_and(|right| {
            right.resource_type == self.resource_type && right.name.starts_with(self.name)
        })
    }
}

impl fmt::Display for Pattern<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} `{}`", self.resource_type.name(), self.name)
    }
}

/// Returns `sink-` for `sink-0-17`. Flink, Spring and Connect number their transactional ids.
fn before_counters(name: &str) -> Option<&str> {
    let mut stem = name;
    while let Some((before, last)) = stem.rsplit_once('-')
        && is_number(last)
    {
        stem = before;
    }
    (stem.len() < name.len()).then(|| &name[..=stem.len()])
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

impl<'a> Grant<'a> {
    /// Returns the grant without the operations that others imply.
    fn new(principal: &'a str, pattern: Pattern<'a>, needed: &BTreeSet<AclOperation>) -> Self {
        let is_implied =
            |operation: AclOperation| operation.implied_by().iter().any(|other| needed.contains(other));
        let operations: Vec<_> = needed.iter().copied().filter(|operation| !is_implied(*operation)).collect();
        let names: Vec<_> =
            operations.iter().map(|operation| operation.name().to_lowercase().replace('_', "-")).collect();

        // As a word of its own, a name that starts with `-` would be an option.
        let separator = if pattern.name.starts_with('-') { '=' } else { ' ' };
        let value = format!("{separator}{}", quote(pattern.name));
        let resource = match pattern.resource_type {
            ResourceType::Topic => format!("--topic{value}"),
            ResourceType::Group => format!("--group{value}"),
            ResourceType::Cluster => "--cluster".to_owned(),
            ResourceType::TransactionalId => format!("--transactional-id{value}"),
            ResourceType::DelegationToken => format!("--delegation-token{value}"),
            ResourceType::User => format!("--user-principal{value}"),
        };

        let mut command =
            format!("ottla acl add {} --operation {} {resource}", quote(principal), names.join(","));
        if pattern.is_prefix {
            command += " --prefixed";
        }
        Self { principal, pattern, operations, command }
    }

    fn acls(&self) -> Vec<Acl> {
        let to_acl = |operation: &AclOperation| Acl {
            resource_type: ottla_client::ResourceType(self.pattern.resource_type as i8),
            resource_name: self.pattern.name.to_owned(),
            pattern_type: if self.pattern.is_prefix { PatternType::PREFIXED } else { PatternType::LITERAL },
            principal: self.principal.to_owned(),
            host: "*".to_owned(),
            operation: ottla_client::AclOperation(*operation as i8),
            permission: AclPermission::ALLOW,
        };
        self.operations.iter().map(to_acl).collect()
    }
}

/// Returns text that a client has chosen as one word of the script, on one line.
fn quote(text: &str) -> String {
    shell_quote(&terminal::printable(text))
}

#[cfg(test)]
mod tests {
    use super::super::observed::test_rows;
    use super::*;

    const UUID: &str = "0b1f6a52-7c3d-4e8f-9a10-5d2c4b6e8f01";

    /// Returns the script for `uses` without its heading.
    fn script(uses: &[&str], principal: Option<&str>) -> Vec<String> {
        let rows = test_rows(uses);
        let options =
            SuggestOptions { principal: principal.map(str::to_owned), since: None, prefix: Vec::new() };
        let suggestion = Suggestion::new(&Observed::new(&rows, 0), &options, &AuthorizerConfig::default());

        let mut out = Vec::new();
        suggestion.write_script(&mut out, "1 d").unwrap();
        String::from_utf8(out).unwrap().lines().skip(2).map(str::to_owned).collect()
    }

    /// Checks the commands for `uses`, from their operations on, and the number of warnings.
    fn check(uses: &[&str], expected: &[&str], warning_count: usize) {
        let rows = test_rows(uses);
        let options = SuggestOptions { principal: None, since: None, prefix: vec!["logs-".to_owned()] };
        let suggestion = Suggestion::new(&Observed::new(&rows, 0), &options, &AuthorizerConfig::default());
        assert!(suggestion.omissions.is_empty());

        let ends = suggestion.grants.iter().map(|grant| grant.command.split_once("--operation ").unwrap().1);
        assert_eq!(ends.collect::<Vec<_>>(), expected);
        assert_eq!(suggestion.warnings.len(), warning_count, "{:?}", suggestion.warnings);
    }

    #[test]
    fn implied_operations_are_omitted_and_chosen_prefixes_merge_names() {
        check(
            &["a describe topic logs-1", "a write topic logs-2", "a describe topic orders"],
            &["write --topic logs- --prefixed", "describe --topic orders"],
            0,
        );
    }

    #[test]
    fn streams_application_gets_the_rights_of_its_next_start() {
        let transactions = format!("a write transactional-id app-2-{UUID}-1");
        check(
            &[
                "a read group app-2",
                "a write topic app-2-sums-changelog",
                "a write topic db-changelog",
                &transactions,
            ],
            &[
                "read,write --topic app-2-sums-changelog",
                "write --topic db-changelog",
                "read --group app-2",
                "write --transactional-id app-2- --prefixed",
            ],
            2,
        );
    }

    #[test]
    fn rights_that_were_not_observed_are_reported() {
        check(&["a read group a-12345"], &["read --group a- --prefixed"], 1);
        check(
            &["a read group g", "a write topic g-x-changelog"],
            &["read,write --topic g-x-changelog", "read --group g"],
            1,
        );
    }

    #[test]
    fn guessed_prefix_ends_at_a_separator_and_covers_no_other_user() {
        check(&["a read group b12345"], &["read --group b12345"], 1);
        check(
            &["a write transactional-id sink-0", "b write transactional-id sink-b"],
            &["write --transactional-id sink-0", "write --transactional-id sink-b"],
            1,
        );
    }

    #[test]
    fn chosen_prefix_that_covers_another_user_is_reported() {
        check(&["a read topic logs-a", "b read topic logs-b"], &["read --topic logs- --prefixed"; 2], 2);
    }

    #[test]
    fn producer_gets_the_right_to_a_producer_id_only_if_it_writes_no_topic() {
        let init = "a idempotent-write cluster kafka-cluster";
        check(&[init], &["idempotent-write --cluster"], 0);
        check(&[init, "a write topic t"], &["write --topic t"], 0);
    }

    #[test]
    fn right_to_change_the_cluster_is_a_comment_unless_the_user_is_named() {
        let uses = ["a alter cluster kafka-cluster", "a describe cluster kafka-cluster"];
        let lines = script(&uses, None);
        assert!(lines[0].starts_with("# INCOMPLETE: "));
        assert_eq!(
            lines[1..],
            [
                "# ottla acl add User:a --operation alter --cluster",
                "ottla acl add User:a --operation describe --cluster"
            ]
        );

        assert_eq!(script(&uses, Some("User:a")), ["ottla acl add User:a --operation alter --cluster"]);
    }

    #[test]
    fn unusual_names_are_quoted() {
        assert_eq!(
            script(&["o'ü+ read group --cluster", "o'ü+ read group a|b"], None),
            [
                r#"ottla acl add "User:o'ü+" --operation read --group=--cluster"#,
                r#"ottla acl add "User:o'ü+" --operation read --group 'a|b'"#
            ]
        );
    }

    #[test]
    fn generated_topic_and_id_without_a_stable_part_stay_literal() {
        check(
            &["a read topic p-123456", &format!("a read group {UUID}")],
            &["read --topic p-123456", &format!("read --group {UUID}")],
            2,
        );
    }

    #[test]
    fn hostile_names_become_neither_wildcards_nor_commands() {
        let lines =
            script(&["a read group *", "* read group g", "a read group x';id\n", "a read group "], None);

        assert_eq!(lines.len(), 4);
        assert!(lines.iter().all(|line| line.starts_with("# INCOMPLETE: '")), "{lines:?}");
    }

    #[test]
    fn anonymous_clients_nodes_and_overflows_are_reported() {
        check(&["ANONYMOUS read topic t", "node cluster-action cluster kafka-cluster", "a overflow"], &[], 3);
    }
}
