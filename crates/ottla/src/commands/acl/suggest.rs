//! `ottla acl suggest`: prints the commands that allow the observed requests. It changes nothing.
//!
//! Clients choose the names of resources, and an operator runs the output in a shell. So a name must be able
//! neither to inject a command nor to become a wildcard.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::LazyLock;

use anyhow::ensure;
use ottla_client::{Acl, AclPermission, PatternType};
use ottla_metadata::authorizer::{self, AclOperation, ResourceType};
use ottla_metadata::config::AuthorizerConfig;
use ottla_reports::format::{millis, shell_word};
use ottla_reports::report::NeededRight;
use ottla_reports::{Cluster, json, usage};
use regex::Regex;
use serde_json::json;

use super::Acls;
use super::observed::{Observed, Rights};
use crate::cli::SuggestOptions;
use crate::commands::output::print_json;
use crate::commands::terminal;

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The start of the part of an id that changes at each start: a UUID, a long hash, or a long final number.
static RANDOM_PART: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-f]{32}|[0-9]{5,}$";
    Regex::new(pattern).expect("the pattern is valid")
});

impl Acls {
    pub(super) async fn suggest(&self, options: &SuggestOptions) -> anyhow::Result<()> {
        let usage = usage::collect(&Cluster::new(self.admin.client().clone()), None).await?;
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
            suggestion.warnings.push("rights are missing on resources that you may not describe".to_owned());
        }

        if self.is_json {
            let acls: Vec<Acl> = suggestion.grants.iter().flat_map(Grant::acls).collect();
            let commands: Vec<&str> = suggestion.grants.iter().map(|grant| grant.command.as_str()).collect();
            return Ok(print_json(&json!({
                "since_ms": since_ms,
                "acls": acls.iter().map(json::Acl::from).collect::<Vec<_>>(),
                "commands": commands,
                "warnings": suggestion.warnings,
            }))?);
        }

        let mut out = terminal::stdout();
        let period = millis(usage.now_ms.saturating_sub(since_ms) as f64);
        writeln!(
            out,
            "# These ACLs allow the requests of the last {period}, wanted or not. Review them first."
        )?;
        writeln!(out, "# Not observed: listings, the schema registry, and Ottla's own reports.")?;
        for grant in &suggestion.grants {
            writeln!(out, "{}", grant.command)?;
        }
        for warning in &suggestion.warnings {
            eprintln!("warning: {}", terminal::printable(warning));
        }
        Ok(())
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

struct Suggestion<'a> {
    grants: Vec<Grant<'a>>,
    warnings: Vec<String>,
}

impl<'a> Suggestion<'a> {
    fn new(observed: &Observed<'a>, options: &'a SuggestOptions, config: &AuthorizerConfig) -> Self {
        let selected = options.principal.as_deref();
        let mut suggestion = Self { grants: Vec::new(), warnings: observed.warnings(selected) };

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
                _ => suggestion.add(observed, principal, &options.prefix),
            }
        }
        suggestion
    }

    fn add(&mut self, observed: &Observed<'a>, principal: &'a str, prefixes: &'a [String]) {
        let mut needed: BTreeMap<Pattern<'a>, BTreeSet<AclOperation>> = BTreeMap::new();
        for right in &observed.rights[principal] {
            needed.entry(Pattern::of(*right, prefixes)).or_default().insert(right.operation);
        }

        for right in observed.inferred.get(principal).into_iter().flatten() {
            self.warnings.push(format!(
                "{principal} gets {} on the topic `{}`, which was not observed; Kafka Streams would need it",
                right.operation.name(),
                right.name
            ));
        }

        for (pattern, operations) in needed {
            let resource = format!("{} `{}`", pattern.resource_type.name(), pattern.name);
            let Some(grant) = Grant::new(principal, pattern, &operations) else {
                self.warnings
                    .push(format!("{resource} of {principal} is left out: a name is not safe in a command"));
                continue;
            };
            self.grants.push(grant);

            if pattern.is_prefix {
                let mut others = observed.rights.iter().filter(|(other, _)| **other != principal);
                if let Some((other, _)) = others.find(|(_, rights)| pattern.is_prefix_of_any(rights)) {
                    self.warnings
                        .push(format!("the prefix {resource} of {principal} covers names that {other} uses"));
                } else if !prefixes.iter().any(|chosen| chosen == pattern.name) {
                    self.warnings.push(format!(
                        "the prefix {resource} of {principal} is a guess, and covers names that were not observed"
                    ));
                }
            } else if RANDOM_PART.is_match(pattern.name) {
                self.warnings
                    .push(format!("{resource} of {principal} may get another name next time; see --prefix"));
            }
        }
    }
}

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

        let prefix = match resource_type {
            // A prefix would open the records of other topics, so only the operator chooses one.
            ResourceType::Topic if !authorizer::is_reserved_topic(name) => chosen,
            ResourceType::Group => chosen.or(before_random),
            ResourceType::TransactionalId => {
                let before_uuid = before_random.filter(|prefix| !is_number(&name[prefix.len()..]));
                chosen.or(before_uuid).or_else(|| before_counters(name)).or(before_random)
            }
            _ => None,
        };
        match prefix {
            Some(prefix) if !prefix.is_empty() => Self { resource_type, name: prefix, is_prefix: true },
            _ => Self { resource_type, name, is_prefix: false },
        }
    }

    fn is_prefix_of_any(self, rights: &Rights<'a>) -> bool {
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
    /// Returns the grant without the operations that others imply, or `None` if a name is not safe.
    fn new(principal: &'a str, pattern: Pattern<'a>, needed: &BTreeSet<AclOperation>) -> Option<Self> {
        let is_implied =
            |operation: AclOperation| operation.implied_by().iter().any(|other| needed.contains(other));
        let operations: Vec<_> = needed.iter().copied().filter(|operation| !is_implied(*operation)).collect();
        let names: Vec<_> =
            operations.iter().map(|operation| operation.name().to_lowercase().replace('_', "-")).collect();

        let name = shell_word(pattern.name)?;
        let resource = match pattern.resource_type {
            ResourceType::Topic => format!("--topic {name}"),
            ResourceType::Group => format!("--group {name}"),
            ResourceType::Cluster => "--cluster".to_owned(),
            ResourceType::TransactionalId => format!("--transactional-id {name}"),
            ResourceType::DelegationToken => format!("--delegation-token {name}"),
            ResourceType::User => format!("--user-principal {name}"),
        };

        let mut command =
            format!("ottla acl add {} --operation {} {resource}", shell_word(principal)?, names.join(","));
        if pattern.is_prefix {
            command += " --prefixed";
        }
        Some(Self { principal, pattern, operations, command })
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

#[cfg(test)]
mod tests {
    use super::super::observed::test_rows;
    use super::*;

    const UUID: &str = "0b1f6a52-7c3d-4e8f-9a10-5d2c4b6e8f01";

    /// Checks the commands for `uses`, from their operations on, and the number of warnings.
    fn check(uses: &[&str], expected: &[&str], warning_count: usize) {
        let rows = test_rows(uses);
        let options = SuggestOptions { principal: None, since: None, prefix: vec!["logs-".to_owned()] };
        let suggestion = Suggestion::new(&Observed::new(&rows, 0), &options, &AuthorizerConfig::default());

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
        check(&["a read group a12345"], &["read --group a --prefixed"], 1);
        check(
            &["a read group g", "a write topic g-x-changelog"],
            &["read,write --topic g-x-changelog", "read --group g"],
            1,
        );
    }

    #[test]
    fn prefix_that_covers_another_user_is_reported() {
        check(
            &["a write transactional-id sink-0-123456", "b write transactional-id sink-b"],
            &["write --transactional-id sink- --prefixed", "write --transactional-id sink-b"],
            1,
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
        check(
            &["a read group *", "* read group g", "a read group x';id\n", "a read group --cluster"],
            &[],
            4,
        );
    }

    #[test]
    fn anonymous_clients_nodes_and_overflows_are_reported() {
        check(&["ANONYMOUS read topic t", "node cluster-action cluster kafka-cluster", "a overflow"], &[], 3);
    }
}
