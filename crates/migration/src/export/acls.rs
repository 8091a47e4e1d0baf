//! The export of ACLs. An entry that Kafka would not enforce is left out only if that grants no access.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::{MetadataImage, StandardAcl};
use ottla_protocol::collect::CollectTree;

use super::draft::is_znode_name;
use super::{Draft, KafkaVersion, Target};
use crate::znodes::{AclEntry, AclsZnode, paths};

/// The code of the permission type DENY.
const DENY: i8 = 2;
/// The first release with the operations on tokens (KIP-373). An older one fails to parse them.
const TOKEN_OPERATIONS_SINCE: KafkaVersion = KafkaVersion(3, 3);
const REMEDY: &str = "Start Ottla, and replace or delete the ACL";

pub(super) fn export(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    // One znode holds all ACLs of one resource pattern.
    let mut by_path: BTreeMap<String, Vec<&StandardAcl>> = BTreeMap::new();
    for acl in image.acls.by_id().values() {
        // The controller accepts no other resource types.
        if let Some(resource_type) = ResourceType::from_code(acl.resource_type) {
            by_path
                .entry(paths::acls(resource_type, acl.pattern_type, &acl.resource_name))
                .or_default()
                .push(acl);
        }
    }

    let mut exported = BTreeSet::new();
    for (path, acls) in by_path {
        let before: BTreeSet<AclEntry> =
            draft.read::<AclsZnode>(&path).unwrap_or_default().acls.into_iter().collect_set();
        let entries = entries(draft, &path, &acls, &before, target);
        if !entries.is_empty() {
            if entries != before {
                draft.put(&path, &AclsZnode { acls: entries.into_iter().collect() });
            }
            exported.insert(path);
        }
    }

    // Delete the ACLs of all other znodes, children first. A znode that still has children is only emptied.
    let existing = [paths::LITERAL_ACLS, paths::PREFIXED_ACLS].map(|root| draft.descendants(root)).concat();
    for path in existing.iter().rev().filter(|path| !exported.contains(*path)) {
        if draft.read::<AclsZnode>(path).is_some_and(|znode| !znode.acls.is_empty()) {
            match draft.tree.children(path).count() {
                0 => draft.remove(path),
                _ => draft.put(path, &AclsZnode::default()),
            }
        }
    }
}

/// Returns the entries for the ACLs of one resource pattern, and reports the others. `before` are the entries
/// that Kafka had.
fn entries(
    draft: &mut Draft,
    path: &str,
    acls: &[&StandardAcl],
    before: &BTreeSet<AclEntry>,
    target: Target<'_>,
) -> BTreeSet<AclEntry> {
    let mut entries = BTreeSet::new();
    let mut left_out = Vec::new();
    let subject = path.escape_debug().to_string();

    for acl in acls {
        let is_for_tokens = acl.operation >= AclOperation::CreateTokens as i8;
        // An older release never reads the znodes of the resource type User, so these can have any operation.
        let is_read = acl.resource_type != ResourceType::User as i8;
        let lacked =
            if is_for_tokens && is_read { target.version.lacks(TOKEN_OPERATIONS_SINCE) } else { None };

        // An entry that Kafka had before is kept, because it shows that the release knows the operation.
        match (AclEntry::of(acl), lacked) {
            (None, _) => left_out.push((acl, "Kafka with ZooKeeper lacks its operation".to_owned())),
            (Some(entry), Some(reason)) if !before.contains(&entry) => {
                left_out.push((acl, format!("it has an operation on tokens, and {reason}")));
            }
            (Some(entry), _) if is_znode_name(&acl.resource_name) => drop(entries.insert(entry)),
            // Kafka stores a name with a slash as nested znodes, and enforces it only until it restarts.
            _ if acl.permission_type == DENY => {
                let reason = format!("Kafka cannot load a Deny of {} for this name. {REMEDY}", acl.principal);
                draft.block(&subject, reason);
            }
            _ => left_out.push((acl, "Kafka cannot load an ACL for this name".to_owned())),
        }
    }

    // Leaving out an ACL grants nothing, unless it was the resource's last, and a resource without ACLs is
    // open to all.
    let is_open_without_acls = target.config.get("allow.everyone.if.no.acl.found").is_some_and(is_true);
    for (acl, reason) in left_out {
        if is_open_without_acls && entries.is_empty() {
            let effect = "allow.everyone.if.no.acl.found would open the resource to all";
            draft.block(
                &subject,
                format!("without the ACL of {}, {effect}: {reason}. {REMEDY}", acl.principal),
            );
        } else {
            draft.warn(&subject, format!("an ACL of {} is left out: {reason}", acl.principal));
        }
    }
    entries
}
