//! `ottla acl list --unused`: the ACLs that no observed request needed.
//!
//! An operator removes what is listed. So an ACL whose use the brokers cannot observe is never listed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use ottla_client::{Acl, AclOperation, AclPermission, PatternType, ResourceType};
use ottla_metadata::{authorizer, topic_name};
use ottla_reports::report::{NeededRight, OTHER_USERS, UsageQuery};
use ottla_reports::{Cluster, usage};

use super::Acls;
use super::observed::Observed;
use crate::commands::terminal;

const EVERY_USER: &str = "User:*";

impl Acls {
    /// Returns those of `acls` that were not needed in the last `period`.
    ///
    /// Errors: the brokers have not counted during all of that period.
    pub(super) async fn unused(&self, acls: &[Acl], period: Duration) -> anyhow::Result<Vec<Acl>> {
        let usage = usage::collect(&Cluster::new(self.admin.client().clone()), UsageQuery::All).await?;
        let since_ms = super::start_ms(usage.now_ms, period);
        let gaps: Vec<String> = usage.gaps(since_ms).iter().map(ToString::to_string).collect();
        ensure!(
            gaps.is_empty(),
            "it is unknown which ACLs are unused: {}\n  Choose a period in which all brokers have counted.",
            gaps.join("; ")
        );
        ensure!(
            !usage.has_hidden_rows,
            "it is unknown which ACLs are unused: you may not describe all resources"
        );

        let mut observed = Observed::new(&usage.rows, since_ms);
        observed.add_flow_users(&self.admin).await?;
        for warning in observed.warnings(None) {
            eprintln!("warning: {}", terminal::printable(&warning));
        }

        let unknown_count = acls.iter().filter(|acl| !is_observable(acl, &observed)).count();
        if unknown_count > 0 {
            eprintln!(
                "note: not checked: {unknown_count} of the ACLs, such as those that deny, that only describe, or \
                 that are on the cluster"
            );
        }

        let (config, _) = self.authorizer_config().await;
        if config.registry_group_id.is_some() {
            eprintln!(
                "note: the schema registry also uses the ACLs on topics, and its requests are not observed"
            );
        }
        if config.allows_if_no_acl_found {
            eprintln!(
                "warning: allow.everyone.if.no.acl.found opens a resource when its last ACL is removed"
            );
        }

        Ok(select_unused(acls, &observed))
    }
}

/// Returns the ACLs that can be removed together. Hosts are ignored, because a row has only its
/// latest address.
fn select_unused(acls: &[Acl], observed: &Observed<'_>) -> Vec<Acl> {
    let mut needed = BTreeSet::new();
    for (&principal, rights) in &observed.rights {
        let applies = |acl: &&Acl| acl.principal == principal || acl.principal == EVERY_USER;
        let grants: Vec<&Acl> =
            acls.iter().filter(applies).filter(|acl| acl.permission == AclPermission::ALLOW).collect();

        // DESCRIBE and IDEMPOTENT_WRITE sort after the rights that imply them, whose ACLs are already marked.
        for right in rights {
            let allowing: Vec<&Acl> = grants.iter().copied().filter(|acl| allows(acl, right)).collect();
            needed.extend(allowing.iter().copied().filter(|acl| has_operation(acl, right)));

            // An ACL that only implies the operation is needed if no other one certainly allows it.
            if !allowing.iter().any(|acl| acl.host == "*" && needed.contains(acl)) {
                needed.extend(allowing);
            }
        }
    }

    acls.iter().filter(|acl| is_observable(acl, observed) && !needed.contains(acl)).cloned().collect()
}

/// Returns `true` if each use of `acl` leaves a usage row.
fn is_observable(acl: &Acl, observed: &Observed<'_>) -> bool {
    let is_incomplete = if acl.principal == EVERY_USER {
        !observed.incomplete.is_empty()
    } else {
        observed.incomplete.contains_key(&acl.principal) || observed.incomplete.contains_key(OTHER_USERS)
    };
    let filters_listings =
        [AclOperation::DESCRIBE, AclOperation::DESCRIBE_CONFIGS, AclOperation::DESCRIBE_TOKENS]
            .contains(&acl.operation);

    // Controllers do not count, and a right on the cluster can stand in for one on a topic.
    let is_on_cluster = acl.resource_type == ResourceType::CLUSTER;
    // Saving the rows must not change them, so a node-owned topic has none.
    let is_on_node_topic =
        acl.resource_type == ResourceType::TOPIC && topic_name::is_node_owned(&acl.resource_name);

    let has_rows = !is_on_cluster && !is_on_node_topic && !filters_listings;
    acl.permission == AclPermission::ALLOW && has_rows && !is_incomplete
}

fn allows(acl: &Acl, right: &NeededRight<'_>) -> bool {
    // WRITE on any topic includes the right to a producer id (KIP-679).
    if right.operation == authorizer::AclOperation::IdempotentWrite
        && acl.resource_type == ResourceType::TOPIC
    {
        return [AclOperation::WRITE, AclOperation::ALL].contains(&acl.operation);
    }

    let has_name = if acl.pattern_type == PatternType::PREFIXED {
        right.name.starts_with(&acl.resource_name)
    } else {
        acl.resource_name == right.name || acl.resource_name == "*"
    };
    let is_implied = right.operation.implied_by().iter().any(|other| *other as i8 == acl.operation.0);

    acl.resource_type.0 == right.resource_type as i8 && has_name && (has_operation(acl, right) || is_implied)
}

fn has_operation(acl: &Acl, right: &NeededRight<'_>) -> bool {
    let is_of_type = acl.resource_type.0 == right.resource_type as i8;
    is_of_type && (acl.operation == AclOperation::ALL || acl.operation.0 == right.operation as i8)
}

#[cfg(test)]
mod tests {
    use super::super::observed::test_rows;
    use super::*;

    /// Parses `USER OPERATION TYPE NAME`. A name that ends with `-` is a prefix.
    fn acl(text: &str) -> Acl {
        let words: Vec<&str> = text.split(' ').collect();
        Acl {
            principal: format!("User:{}", words[0]),
            operation: words[1].parse().unwrap(),
            resource_type: words[2].parse().unwrap(),
            resource_name: words[3].to_owned(),
            pattern_type: if text.ends_with('-') { PatternType::PREFIXED } else { PatternType::LITERAL },
            host: "*".to_owned(),
            permission: AclPermission::ALLOW,
        }
    }

    fn check(uses: &[&str], kept: &[&str], unused: &[&str]) {
        let acls: Vec<Acl> = kept.iter().chain(unused).copied().map(acl).collect();
        assert_eq!(select_unused(&acls, &Observed::new(&test_rows(uses), 0)), acls[kept.len()..]);
    }

    #[test]
    fn every_acl_that_allows_a_request_is_used() {
        check(
            &["a read topic t-1"],
            &["a read topic t-1", "a all topic t-", "* read topic *"],
            &["a write topic t-1", "b read topic t-1", "a read group t-1", "a read topic t"],
        );
    }

    #[test]
    fn implying_acl_is_used_only_if_no_other_allows_the_request() {
        check(&["a describe topic t"], &["a write topic t"], &[]);
        check(&["a describe topic t", "a read topic t"], &["a read topic t"], &["a write topic t"]);
    }

    #[test]
    fn producer_that_has_not_written_keeps_its_right_to_a_producer_id() {
        let init = "a idempotent-write cluster kafka-cluster";
        check(&[init], &["a write topic t"], &["a read topic t"]);
        check(&[init, "a write topic t"], &["a write topic t"], &["a write topic u", "a all topic v"]);
    }

    #[test]
    fn acl_on_the_usage_topic_is_not_listed() {
        check(&[], &["a read topic __ottla.usage"], &["a read group __ottla.usage"]);
    }

    #[test]
    fn acl_whose_use_is_unknown_is_not_listed() {
        let unknown =
            ["a read topic t", "* read topic t", "b describe topic t", "b create cluster kafka-cluster"];
        check(&["a overflow"], &unknown, &["b read topic t"]);

        let denial = Acl { permission: AclPermission::DENY, ..acl("b read topic t") };
        assert!(select_unused(&[denial], &Observed::default()).is_empty());
    }
}
