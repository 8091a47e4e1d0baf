//! The source's ACLs on the mirrored topics and on their groups.
//!
//! Each is copied as a literal ACL of those names. A prefix or a wildcard would let the source grant rights
//! on topics that it has nothing to do with.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_metadata::authorizer::{is_matchable_host, is_reserved_topic};
use ottla_metadata::config::is_service_id;
use ottla_metadata::config::mirrors::{CREATED_ACLS, group_id};
use ottla_metadata::inventory::StateKind;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::create_acls_request::AclCreation as Acl;
use ottla_protocol::time::Monotonic;
use sha2::{Digest, Sha256};

use super::host::compute;
use super::round::{Extent, Round};

/// Maximum number of ACLs of a mirror. Their fingerprints must fit one config value.
const ACLS_MAX: usize = 3_500;
/// Maximum number of the source's ACLs times the number of names that they are matched against.
const MATCHES_MAX: usize = 200_000_000;

/// The wire codes of resource types, pattern types and permissions. A source may send others.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// Time for which the mirror still owns an ACL that seems to be gone. A broker's list of ACLs may be stale,
/// and a request to create one may arrive late. An ACL without its fingerprint would never be revoked.
const OWNERSHIP_GRACE: Duration = Duration::from_secs(300);

/// The stored fingerprints that belong to no followed ACL, and the time since which that holds.
#[derive(Default)]
pub(super) struct Unused(BTreeMap<String, Monotonic>);

impl Unused {
    /// Replaces the fingerprints with `unused`, and returns those whose grace has passed.
    fn update<'a>(&mut self, unused: impl Iterator<Item = &'a String>, now: Monotonic) -> Vec<String> {
        let since = |fingerprint: &String| self.0.get(fingerprint).copied().unwrap_or(now);
        self.0 = unused.map(|fingerprint| (fingerprint.clone(), since(fingerprint))).collect_map();

        let expired = self.0.iter().filter(|(_, since)| **since + OWNERSHIP_GRACE <= now);
        expired.map(|(fingerprint, _)| fingerprint.clone()).collect()
    }
}

/// Creates the copies of the source's ACLs on the round's topics and on `groups`, and deletes those that the
/// mirror has created and the source has revoked. The mirror knows its own ACLs by their stored fingerprints.
pub(super) async fn synchronize(
    round: &mut Round<'_>,
    unused: &mut Unused,
    groups: &[String],
) -> anyhow::Result<()> {
    let theirs = round.source.acls().await?;
    let local = round.local.acls().await?;
    let created = round.settings.created_acls.clone();
    let own: Vec<_> = local.iter().filter(|acl| created.contains(&fingerprint(acl))).collect();

    // A group keeps its ACLs when it has no offsets for a while, or its topics are promoted.
    let own_groups = own.iter().filter(|acl| acl.resource_type == GROUP).map(|acl| &acl.resource_name);
    let groups = groups.iter().chain(own_groups).filter(|id| *id != "*").map(|id| (GROUP, id.clone()));
    let topics = round.topics.iter().map(|topic| (TOPIC, topic.name.to_string()));
    let resources: Vec<_> = topics.chain(groups).collect();
    if round.extent == Extent::Everything {
        report_other_groups(round, &theirs, &resources);
    }

    let principals = round.options.principals.clone();
    ensure!(theirs.len().saturating_mul(resources.len()) <= MATCHES_MAX, "the source has too many");
    let registry_group = round.options.registry_group.clone();

    // Each of the source's ACLs becomes one literal ACL for each resource to which it applies.
    let narrowing = compute(round.host, move || {
        let copies = resources.iter().flat_map(|resource| {
            theirs
                .iter()
                .filter(|acl| applies(acl, resource) && !would_gain(acl, resource, &registry_group))
                // The controller refuses a new DENY that matches no client.
                .filter(|acl| acl.permission_type != DENY || is_matchable_host(&acl.host))
                .map(|acl| Acl {
                    resource_name: resource.1.clone(),
                    resource_pattern_type: LITERAL,
                    principal: principals.get(&acl.principal).unwrap_or(&acl.principal).clone(),
                    ..acl.clone()
                })
        });
        (copies.take(4 * ACLS_MAX).collect::<Vec<_>>(), resources)
    });
    let (wanted, resources) = narrowing.await?;

    let wanted_prints = fingerprints(wanted.iter());
    let local_prints = fingerprints(local.iter());
    ensure!(wanted.len() < 4 * ACLS_MAX && wanted_prints.len() <= ACLS_MAX, "there are more than {ACLS_MAX}");

    let is_revoked = |acl: &&Acl| {
        !wanted_prints.contains(&fingerprint(acl)) && resources.iter().any(|resource| applies(acl, resource))
    };
    let (revoked, kept): (Vec<&Acl>, Vec<&Acl>) = own.into_iter().partition(is_revoked);
    let new: Vec<_> = wanted.iter().filter(|acl| !local_prints.contains(&fingerprint(acl))).collect();

    // The fingerprints are stored before their ACLs are created, so that none is left without an owner. The
    // ACLs of a promoted topic are the operator's, so their fingerprints count as unused.
    let is_followed = |acl: &&Acl| acl.resource_type != TOPIC || round.state_of(&acl.resource_name).is_some();
    let used = fingerprints(kept.into_iter().filter(is_followed).chain(new.iter().chain(&revoked).copied()));
    let removed = unused.update(created.difference(&used), round.host.now().mono);
    let added = Vec::from_iter(fingerprints(new.iter().copied()));
    round.local.alter_group_list(&group_id(&round.options.name), CREATED_ACLS, &removed, &added).await?;

    // Denials are created first and deleted last, and permissions are revoked before new ones are granted. So
    // no step in between allows more than the source did before or does now.
    let with = |acls: &[&Acl], permission| -> Vec<Acl> {
        acls.iter().filter(|acl| acl.permission_type == permission).map(|acl| (*acl).clone()).collect()
    };
    round.local.create_acls(with(&new, DENY)).await?;
    round.local.delete_acls(with(&revoked, ALLOW)).await?;
    round.local.create_acls(with(&new, ALLOW)).await?;
    round.local.delete_acls(with(&revoked, DENY)).await?;
    round.report.acl_count = Some(wanted_prints.len());
    Ok(())
}

/// Names the groups that have ACLs at the source, and are not among the `resources` whose ACLs follow.
fn report_other_groups(round: &mut Round<'_>, theirs: &[Acl], resources: &[(i8, String)]) {
    let followed = resources.iter().filter(|(kind, _)| *kind == GROUP).map(|(_, id)| id).collect_set();
    let named =
        theirs.iter().filter(|acl| acl.resource_type == GROUP && acl.resource_pattern_type == LITERAL);
    let mut ids = named.map(|acl| &acl.resource_name).collect_set();
    ids.retain(|id| *id != "*" && !is_service_id(id) && !followed.contains(id));
    if ids.is_empty() {
        return;
    }

    let ids: Vec<_> = ids.into_iter().map(String::as_str).collect();
    let text = "ACLs do not follow for groups that have no offsets in the copies, or read other topics here";
    round.report.verdicts.stays_behind(StateKind::Acls, format!("{text}: {}", ids.join(", ")));
}

fn applies(acl: &Acl, (kind, name): &(i8, String)) -> bool {
    acl.resource_type == *kind
        && match acl.resource_pattern_type {
            PREFIXED => name.starts_with(&acl.resource_name),
            _ => acl.resource_name == *name || acl.resource_name == "*",
        }
}

/// Returns `true` if `acl` allows a reserved resource through a wildcard or a prefix. Its copy would have the
/// exact name, and so could let a tenant change that resource.
fn would_gain(acl: &Acl, (kind, name): &(i8, String), registry_group: &str) -> bool {
    let is_reserved = if *kind == TOPIC { is_reserved_topic(name) } else { name == registry_group };
    is_reserved && acl.permission_type == ALLOW && acl.resource_name != *name
}

fn fingerprint(acl: &Acl) -> String {
    let Acl { resource_name, principal, host, .. } = acl;
    let codes = [acl.resource_type, acl.resource_pattern_type, acl.operation, acl.permission_type]
        .map(i8::cast_unsigned);
    let digest =
        Sha256::new().chain_update(codes).chain_update([&**resource_name, principal, host].join("\0"));
    URL_SAFE_NO_PAD.encode(&digest.finalize()[..6])
}

fn fingerprints<'a>(acls: impl Iterator<Item = &'a Acl>) -> BTreeSet<String> {
    acls.map(fingerprint).collect_set()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_is_removed_only_after_its_acl_was_missing_for_the_whole_grace() {
        let missing = ["fingerprint".to_owned()];
        let mut unused = Unused::default();
        let start = Monotonic(0);
        assert!(unused.update(missing.iter(), start).is_empty());

        // The first list of ACLs was stale, and the next one has the ACL.
        assert!(unused.update(std::iter::empty(), start + Duration::from_secs(1)).is_empty());

        let missing_again = start + OWNERSHIP_GRACE;
        assert!(unused.update(missing.iter(), missing_again).is_empty());
        assert_eq!(unused.update(missing.iter(), missing_again + OWNERSHIP_GRACE), missing);
    }
}
