//! `ottla acl apply`: makes the ACLs and the users of one owner, such as a Helm release, equal to its lists.
//!
//! The cluster itself remembers what an owner has listed, because the caller may have no state: Argo CD
//! renders a chart without the previous release. Each listed item has a *marker*, which is an ACL of the
//! principal `Owner:NAME`. No client has such a principal, so a marker decides no request. Only a user who
//! may change ACLs and users can forge one.

use std::io::Write;

use anyhow::Context;
use clap::{Args, FromArgMatches};
use ottla_client::{Acl, AclFilter, AclOperation, AclPermission, PatternType, ResourceType};
use ottla_protocol::collect::CollectTree;

use super::{Acls, to_new_acls};
use crate::cli::{AclOptions, ApplyOptions};
use crate::commands::terminal;

impl Acls {
    /// Runs `ottla acl apply`. If it fails at any step, the next run continues from there.
    pub(super) async fn apply(&self, options: &ApplyOptions) -> anyhow::Result<()> {
        let mut wanted = Vec::new();
        for entry in &options.acls {
            wanted.extend(parse_entry(entry).with_context(|| format!("invalid --acl {entry}"))?);
        }

        let owner = format!("Owner:{}", options.owner);
        let of_acl = |acl: &Acl| marker(&owner, describe(acl));
        let of_user = |user: &str| marker(&owner, format!("user {user}"));
        let user_markers = options.users.iter().map(|user| of_user(user));
        let markers: Vec<_> = wanted.iter().map(of_acl).chain(user_markers).collect();

        let stored = self.admin.describe_acls(&AclFilter::default()).await?;
        let listed = markers.iter().collect_set();
        let stale = stored.iter().filter(|acl| acl.principal == owner && !listed.contains(acl)).collect_set();
        let revoked: Vec<_> = stored.iter().filter(|acl| stale.contains(&of_acl(acl))).cloned().collect();

        // A marker is created before its item and deleted after it, so that no item is left without one.
        self.create(&markers).await?;

        for credential in self.admin.describe_scram_credentials().await? {
            if stale.contains(&of_user(&credential.user)) {
                self.admin.delete_scram_credential(&credential.user, credential.mechanism).await?;
                let mechanism = credential.mechanism.name();
                writeln!(terminal::stdout(), "Deleted user `{}` ({mechanism}).", credential.user)?;
            }
        }

        // Denials are created first and deleted last, so that no step allows what both lists deny.
        let with = |acls: &[Acl], permission| -> Vec<Acl> {
            acls.iter().filter(|acl| acl.permission == permission).cloned().collect()
        };
        self.create(&with(&wanted, AclPermission::DENY)).await?;
        self.create(&with(&wanted, AclPermission::ALLOW)).await?;
        self.delete(with(&revoked, AclPermission::ALLOW)).await?;
        self.delete(with(&revoked, AclPermission::DENY)).await?;
        self.delete(stale.into_iter().cloned().collect()).await?;

        if !revoked.is_empty() {
            self.print("Removed:\n", &revoked)?;
        }
        Ok(())
    }

    async fn create(&self, acls: &[Acl]) -> anyhow::Result<()> {
        if !acls.is_empty() {
            self.admin.create_acls(acls).await?;
        }
        Ok(())
    }

    async fn delete(&self, acls: Vec<Acl>) -> anyhow::Result<()> {
        let filters: Vec<_> = acls.into_iter().map(AclFilter::from).collect();
        if !filters.is_empty() {
            self.admin.delete_acls(&filters).await?;
        }
        Ok(())
    }
}

/// Returns the ACLs of one `--acl`.
fn parse_entry(entry: &str) -> anyhow::Result<Vec<Acl>> {
    let arguments: Vec<String> = serde_json::from_str(entry)?;
    let command = AclOptions::augment_args(clap::Command::new("ottla acl add").no_binary_name(true));
    to_new_acls(&AclOptions::from_arg_matches(&command.try_get_matches_from(arguments)?)?)
}

/// Returns the name of the marker of `acl`. Clusters store it, so it must not change.
fn describe(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!(
        "acl {permission} {principal} from {host} {operation} on {resource_type}:{pattern_type}:{resource_name}"
    )
}

/// Returns the marker of `item`. Its resource is no principal, so it covers no user's delegation tokens.
fn marker(owner: &str, item: String) -> Acl {
    Acl {
        resource_type: ResourceType::USER,
        resource_name: item,
        pattern_type: PatternType::LITERAL,
        principal: owner.to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::DESCRIBE_TOKENS,
        permission: AclPermission::DENY,
    }
}
