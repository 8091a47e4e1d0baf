//! `ottla acl explain`: runs the broker's own authorizer on the cluster's ACLs.

use std::net::{IpAddr, Ipv6Addr};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use ottla_client::{Acl, AclFilter, AclOperation, ConfigResource, ConfigSource, ResourceType};
use ottla_metadata::authorizer::{self, Requester, Rule};
use ottla_metadata::config::AuthorizerConfig;
use ottla_metadata::image::{AclsImage, StandardAcl};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_protocol::collect::CollectTree;
use serde_json::{Value, json};

use super::{Acls, covering, operations_of, selected_operations, to_resources};
use crate::cli::{AccessOptions, ResourceOptions};
use crate::commands::output::{print_json, print_table, table};

const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// An address of the discard prefix (RFC 6666), which no client has.
const UNNAMED_HOST: IpAddr = IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1));

impl Acls {
    /// Prints the decision for each operation and resource. Fails if a selected operation is denied.
    pub(super) async fn explain(
        &self,
        principal: &str,
        host: Option<IpAddr>,
        access: &AccessOptions,
        resources: &ResourceOptions,
    ) -> anyhow::Result<ExitCode> {
        let user = principal.strip_prefix("User:").context("brokers authenticate only `User:` principals")?;
        let requester = Requester { user, address: host.unwrap_or(UNNAMED_HOST) };

        let resources = to_resources(resources);
        ensure!(
            !resources.is_empty(),
            "no resource is selected: use --topic, --group or --cluster, for example"
        );

        let is_selective = access.producer || access.consumer || !access.operation.is_empty();
        let (config, unknown_keys) = self.authorizer_config().await;

        let mut table = table(&["TYPE", "NAME", "OPERATION", "RESULT", "REASON"]);
        let mut list = Vec::new();
        let mut is_any_denied = false;
        let mut depends_on_host = false;

        // These ACLs also decide about reserved resources.
        let mut related = Vec::new();
        for (kind, name) in
            [(ResourceType::CLUSTER, authorizer::CLUSTER_NAME), (ResourceType::TOPIC, SCHEMAS)]
        {
            related.extend(self.admin.describe_acls(&covering(kind, name, AclFilter::default())).await?);
        }

        for (kind, name) in resources {
            let acls = self.admin.describe_acls(&covering(kind, name, AclFilter::default())).await?;
            depends_on_host |=
                acls.iter().any(|acl| acl.host != "*" && [principal, "User:*"].contains(&&*acl.principal));
            let image: AclsImage = acls.into_iter().chain(related.iter().cloned()).map(to_standard).collect();

            let mut operations = operations_of(kind);
            if is_selective {
                let selected = selected_operations(access, kind)?;
                operations.retain(|operation| {
                    selected.contains(operation) || selected.contains(&AclOperation::ALL)
                });
            }

            let resource_type =
                authorizer::ResourceType::from_code(kind.0).context("unknown resource type")?;
            for operation in operations {
                let checked =
                    authorizer::AclOperation::from_code(operation.0).context("unknown operation")?;
                let rule = authorizer::decide(&config, &image, requester, checked, resource_type, name);

                is_any_denied |= !rule.is_allowed();

                let type_name = kind.to_string();
                let reason = reason(rule, operation);
                let result = if rule.is_allowed() { "allowed" } else { "denied" };
                table.add_row([type_name.as_str(), name, &operation.to_string(), result, &reason]);
                list.push(json!({
                    "resource_type": type_name,
                    "resource_name": name,
                    "operation": operation.to_string(),
                    "allowed": rule.is_allowed(),
                    "reason": reason,
                }));
            }
        }

        // The decision for an arbitrary address could be the opposite of that for the client.
        ensure!(
            host.is_some() || !depends_on_host,
            "some ACLs of {principal} apply only to certain hosts; use --host with the client's address"
        );

        if self.is_json {
            print_json(&Value::Array(list))?;
        } else {
            print_table(&table)?;
        }

        for key in unknown_keys {
            eprintln!("warning: the broker does not reveal {key}, which may allow more than is shown");
        }

        Ok(if is_selective && is_any_denied { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    /// Returns the authorizer's config on one broker, and the keys whose values the broker does not reveal.
    /// Brokers list these keys only if they are set, and Apache Kafka then hides their values.
    pub(super) async fn authorizer_config(&self) -> (AuthorizerConfig, Vec<&'static str>) {
        let mut config = AuthorizerConfig { is_enabled: true, ..AuthorizerConfig::default() };
        let entries = match self.admin.client().cluster().brokers.keys().next() {
            Some(&id) => self.admin.describe_configs(&ConfigResource::Broker(id)).await.ok(),
            None => None,
        };
        let Some(entries) = entries else { return (config, vec![SUPER_USERS, ALLOW_EVERYONE]) };

        let mut unknown = Vec::new();
        let mut value = |key: &'static str| {
            let entry = entries.iter().find(|entry| entry.name == key)?;

            // The authorizer ignores a dynamic value, which hides the one in the configuration file.
            let is_static = matches!(entry.source, ConfigSource::StaticBroker | ConfigSource::Default);
            if !is_static || entry.value.is_none() {
                unknown.push(key);
                return None;
            }
            entry.value.as_deref()
        };

        let principals = value(SUPER_USERS).unwrap_or_default().split(';');
        config.super_users =
            principals.filter_map(|name| name.trim().strip_prefix("User:")).map(Into::into).collect_set();
        config.allows_if_no_acl_found =
            value(ALLOW_EVERYONE).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));

        if value("ottla.registry.listener").is_some_and(|address| !address.is_empty()) {
            config.registry_group_id = value("ottla.registry.group.id").map(str::to_owned);
        }

        (config, unknown)
    }
}

fn reason(rule: Rule<'_>, operation: AclOperation) -> String {
    match rule {
        Rule::SuperUser => format!("the principal is in {SUPER_USERS}"),
        Rule::Allow(acl) if ![operation.0, AclOperation::ALL.0].contains(&acl.operation) => {
            format!("implied by {acl}")
        }
        Rule::Allow(acl) | Rule::Deny(acl) => acl.to_string(),
        Rule::DefaultAllow => format!("the resource has no ACL, and {ALLOW_EVERYONE} is true"),
        Rule::DefaultDeny => "no ACL allows it".to_owned(),
        Rule::Reserved => "the resource is reserved, and needs an ACL with its exact name".to_owned(),
    }
}

fn to_standard(acl: Acl) -> StandardAcl {
    StandardAcl {
        resource_type: acl.resource_type.0,
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type.0,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.0,
        permission_type: acl.permission.0,
    }
}
