//! The import of ACLs. An entry that Ottla would not enforce as Kafka does is a blocker: omitting a Deny
//! widens access, and so does omitting an Allow if `allow.everyone.if.no.acl.found` is set.

use std::collections::BTreeSet;

use ottla_metadata::authorizer::ResourceType;
use ottla_metadata::image::StandardAcl;

use super::{Importer, STRING_SIZE_MAX, hashed_id};
use crate::znodes::{AclEntry, AclsZnode, LITERAL, PREFIXED, paths};

impl Importer<'_> {
    pub(super) fn import_acls(&mut self) {
        let tree = self.tree;
        let mut acls = BTreeSet::new();
        for root in [paths::LITERAL_ACLS, paths::EXTENDED_ACLS] {
            // A resource name may contain slashes, so all descendants count.
            let prefix = format!("{root}/");
            let below = tree.znodes.range(prefix.clone()..).map(|(path, _)| path);
            for path in below.take_while(|path| path.starts_with(&prefix)) {
                let Some(AclsZnode { acls: entries }) = self.read(path) else { continue };
                match entries.iter().map(|entry| acl(path, entry)).collect::<Result<Vec<_>, _>>() {
                    Ok(found) => acls.extend(found),
                    Err(reason) => self.block(path, format!("{reason}: remove it with kafka-acls.sh")),
                }
            }
        }

        // The set is sorted, so an ACL has the same index, and thus the same id, in every import of this
        // tree.
        for (index, acl) in (0u64..).zip(acls) {
            let id = hashed_id(&[self.result.cluster_id.as_bytes(), &index.to_be_bytes()]);
            self.push(acl.record(id));
        }
    }
}

/// Returns the ACL for an entry of the znode at `path`, or the reason why there is none.
fn acl(path: &str, entry: &AclEntry) -> Result<StandardAcl, String> {
    // The path is `ROOT/TYPE/NAME`, and the root selects the pattern type.
    let pattern = [(paths::LITERAL_ACLS, LITERAL), (paths::PREFIXED_ACLS, PREFIXED)].into_iter().find_map(
        |(root, pattern_type)| {
            let (type_name, name) = path.strip_prefix(root)?.strip_prefix('/')?.split_once('/')?;
            let resource_type = ResourceType::ALL.into_iter().find(|known| known.name() == type_name)?;
            Some((resource_type, pattern_type, name))
        },
    );
    let (resource_type, pattern_type, name) =
        pattern.ok_or("an ACL has an unknown resource type or pattern type")?;

    let AclEntry { principal, permission_type, operation, host } = entry;
    if [name, principal, host].iter().any(|text| text.len() > STRING_SIZE_MAX) {
        return Err(format!("a field of an ACL exceeds {STRING_SIZE_MAX} bytes"));
    }
    if !principal.contains(':') {
        return Err(format!("the principal `{principal}` of an ACL is not of the form type:name"));
    }
    if host.contains('/') {
        return Err(format!(
            "the ACL of {principal} for the host {host} matches no client in Kafka 3.9, but would match a \
             whole network in Ottla"
        ));
    }

    entry.to_acl(resource_type, pattern_type, name).ok_or_else(|| {
        format!(
            "the ACL `{permission_type} {operation}` of {principal} has an unknown operation or permission"
        )
    })
}
