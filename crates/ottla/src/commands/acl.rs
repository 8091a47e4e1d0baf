//! `ottla acl`: adds, removes, lists, explains and suggests ACLs.

mod apply;
mod explain;
mod observed;
mod suggest;
mod unused;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use ottla_client::{Acl, AclFilter, AclOperation, AclPermission, Admin, Error, PatternType, ResourceType};
use ottla_metadata::authorizer;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::json;
use serde_json::json;

use super::output::{print, print_json, print_table, table};
use super::{lookup, terminal};
use crate::cli::{AccessOptions, AclArgs, AclCommand, AclOptions, ResourceOptions};
use crate::commands::output::Table;

/// Runs `ottla acl`.
pub async fn run(args: AclArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let acls = Acls { admin: client.admin(), is_json: args.output.json };

    let result =
        acls.run(args.command).await.map_err(|error| match error.downcast_ref().and_then(Error::code) {
            Some(ErrorCode::SECURITY_DISABLED) => {
                anyhow!("{error}\n  Every client may do everything until authorizer.class.name is set.")
            }
            _ => super::explain_timeout(error),
        });

    super::close(&client).await;
    result
}

struct Acls {
    admin: Admin,
    is_json: bool,
}

impl Acls {
    async fn run(&self, command: AclCommand) -> anyhow::Result<ExitCode> {
        match command {
            AclCommand::Add { acls, mode } => {
                let acls = to_new_acls(&acls)?;
                if mode.is_dry_run {
                    // CreateAcls has no dry run. This request fails as well if the cluster has no authorizer.
                    self.find(&[AclFilter::from(acls[0].clone())]).await?;
                } else {
                    self.admin.create_acls(&acls).await?;
                }

                self.print(mode.select("Added:\n", "Would add:\n"), &acls)?;
                self.note_unknown_users(&acls).await;
                mode.finish();
            }
            AclCommand::Remove { acls, all, confirmation } => {
                let filters: Vec<_> = if all {
                    let of = |principal| AclFilter { principal: Some(principal), ..AclFilter::default() };
                    acls.principals.into_iter().map(of).collect()
                } else {
                    // Another tool may have stored a host as it is given here, and not as Java writes it.
                    let mut hosts = acls.host.clone();
                    hosts.extend(acls.host.iter().filter_map(|host| to_host(host).ok()));
                    to_acls(&acls, hosts)?.into_iter().map(AclFilter::from).collect()
                };

                if all && confirmation.is_needed() {
                    let found = self.find(&filters).await?;
                    if !found.is_empty() {
                        eprintln!("{}", acl_table(&found));
                        confirmation.confirm("Remove these ACLs?")?;
                    }
                }

                let mode = confirmation.mode;
                let removed = if mode.is_dry_run {
                    self.find(&filters).await?
                } else {
                    self.admin.delete_acls(&filters).await?
                };

                ensure!(!removed.is_empty(), "no such ACL exists; `ottla acl list` shows the ACLs");
                self.print(mode.select("Removed:\n", "Would remove:\n"), &removed)?;
                mode.finish();
            }
            AclCommand::List { principal, resources, unused } => {
                let all = AclFilter { principal, ..AclFilter::default() };
                let resources = to_resources(&resources);

                let mut acls = BTreeSet::new();
                for (resource_type, name) in &resources {
                    acls.extend(
                        self.admin.describe_acls(&covering(*resource_type, name, all.clone())).await?,
                    );
                }
                if resources.is_empty() {
                    acls.extend(self.admin.describe_acls(&all).await?);
                }

                let mut listed = Vec::from_iter(acls);
                if let Some(period) = unused {
                    listed = self.unused(&listed, period).await?;
                }
                self.print("", &listed)?;
            }

            AclCommand::Apply(options) => self.apply(&options).await?,
            AclCommand::Suggest(options) => return self.suggest(&options).await,

            AclCommand::Explain { principal, access, resources, host } => {
                return self.explain(&principal, host, &access, &resources).await;
            }
        }

        Ok(ExitCode::SUCCESS)
    }

    /// Prints a note for each principal of `acls` that may be misspelled. Brokers accept any name.
    async fn note_unknown_users(&self, acls: &[Acl]) {
        // The notes are only a help, so a failure to list the users does not fail the command.
        let Ok(credentials) = self.admin.describe_scram_credentials().await else { return };
        let users = credentials.iter().map(|credential| credential.user.as_str()).collect_set();

        for principal in acls.iter().map(|acl| acl.principal.as_str()).collect_set() {
            let note = match principal.strip_prefix("User:") {
                None => format!("no client is `{principal}`: every principal starts with `User:`"),
                Some("*" | "ANONYMOUS") => continue,
                // A name with an equals sign is the subject of a certificate.
                Some(user) if users.contains(user) || user.contains('=') => continue,
                Some(user) => format!(
                    "user `{user}` does not exist, unless it logs in by other means than SCRAM. {}",
                    lookup::suggestion(user, &users)
                        .unwrap_or_else(|| "`ottla user create` creates a user.".to_owned())
                ),
            };
            eprintln!("note: {}", terminal::printable(&note));
        }
    }

    /// Returns the ACLs that any of `filters` selects, sorted.
    async fn find(&self, filters: &[AclFilter]) -> Result<Vec<Acl>, Error> {
        let mut acls = BTreeSet::new();
        for filter in filters {
            acls.extend(self.admin.describe_acls(filter).await?);
        }
        Ok(Vec::from_iter(acls))
    }

    fn print(&self, heading: &str, acls: &[Acl]) -> std::io::Result<()> {
        if self.is_json {
            return print_json(&acls.iter().map(|acl| json!(json::Acl::from(acl))).collect());
        }

        print(&heading)?;
        print_table(&acl_table(acls))
    }
}

/// Returns the Unix time in milliseconds at which the `period` before `now_ms` starts.
fn start_ms(now_ms: i64, period: Duration) -> i64 {
    now_ms.saturating_sub(i64::try_from(period.as_millis()).unwrap_or(i64::MAX))
}

fn acl_table(acls: &[Acl]) -> Table {
    let mut table = table(&["PRINCIPAL", "HOST", "PERMISSION", "OPERATION", "TYPE", "PATTERN", "NAME"]);
    for acl in acls {
        table.add_row([
            acl.principal.clone(),
            acl.host.clone(),
            acl.permission.to_string(),
            acl.operation.to_string(),
            acl.resource_type.to_string(),
            acl.pattern_type.to_string(),
            acl.resource_name.clone(),
        ]);
    }
    table
}

/// Restricts `filter` to the ACLs that apply to one resource.
fn covering(resource_type: ResourceType, name: &str, filter: AclFilter) -> AclFilter {
    let resource_type = Some(resource_type);
    let resource_name = Some(name.to_owned());
    AclFilter { resource_type, resource_name, pattern_type: Some(PatternType::MATCH), ..filter }
}

fn to_resources(options: &ResourceOptions) -> Vec<(ResourceType, &str)> {
    let named = [
        (ResourceType::TOPIC, &options.topic),
        (ResourceType::GROUP, &options.group),
        (ResourceType::TRANSACTIONAL_ID, &options.transactional_id),
        (ResourceType::DELEGATION_TOKEN, &options.delegation_token),
        (ResourceType::USER, &options.user_principal),
    ];
    let named =
        named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
    named.chain(options.is_cluster.then_some((ResourceType::CLUSTER, Acl::CLUSTER_NAME))).collect()
}

/// Returns the operations that brokers check on resources of a type.
fn operations_of(resource_type: ResourceType) -> Vec<AclOperation> {
    let known =
        authorizer::ResourceType::from_code(resource_type.0).map_or(&[][..], |known| known.operations());
    known.iter().map(|operation| AclOperation(*operation as i8)).collect()
}

/// Returns the operations that `access` selects on resources of a type. Source: Kafka `AclCommand`.
///
/// Errors: no operation is selected, or a selected one is meaningless for the type.
fn selected_operations(access: &AccessOptions, kind: ResourceType) -> anyhow::Result<BTreeSet<AclOperation>> {
    use AclOperation as Op;
    let roles: [(bool, ResourceType, &[Op]); 4] = [
        (access.producer, ResourceType::TOPIC, &[Op::WRITE, Op::DESCRIBE, Op::CREATE]),
        (access.producer, ResourceType::TRANSACTIONAL_ID, &[Op::WRITE, Op::DESCRIBE]),
        (access.consumer, ResourceType::TOPIC, &[Op::READ, Op::DESCRIBE]),
        (access.consumer, ResourceType::GROUP, &[Op::READ]),
    ];

    let mut selected = access.operation.iter().copied().collect_set();
    for (is_selected, resource_type, operations) in roles {
        if is_selected && resource_type == kind {
            selected.extend(operations);
        }
    }
    ensure!(!selected.is_empty(), "no operation is selected for {kind}: use --operation");

    let valid = operations_of(kind);
    for operation in &selected {
        let names = || valid.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        ensure!(
            *operation == Op::ALL || valid.contains(operation),
            "{kind} has no {operation}, only {}",
            names()
        );
    }

    Ok(selected)
}

/// Returns the ACLs that `ottla acl add` creates for `options`.
fn to_new_acls(options: &AclOptions) -> anyhow::Result<Vec<Acl>> {
    to_acls(options, options.host.iter().map(|host| to_host(host)).collect::<anyhow::Result<_>>()?)
}

/// Returns one ACL for each combination of `hosts` with the resources, operations and principals in
/// `options`. Without hosts, the ACLs apply to all.
fn to_acls(options: &AclOptions, mut hosts: Vec<String>) -> anyhow::Result<Vec<Acl>> {
    let resources = to_resources(&options.resources);
    ensure!(!resources.is_empty(), "no resource is selected: use --topic, --group or --cluster, for example");

    hosts.sort();
    hosts.dedup();
    if hosts.is_empty() {
        hosts.push("*".to_owned());
    }

    let permission = if options.deny { AclPermission::DENY } else { AclPermission::ALLOW };
    let mut acls = Vec::new();
    for (resource_type, name) in resources {
        let is_prefixed = options.prefixed && resource_type != ResourceType::CLUSTER;
        ensure!(
            !(is_prefixed && name.ends_with('*')),
            "`*` is no wildcard in a prefix: omit it or --prefixed"
        );

        for operation in selected_operations(&options.access, resource_type)? {
            for principal in &options.principals {
                acls.extend(hosts.iter().map(|host| Acl {
                    resource_type,
                    resource_name: name.to_owned(),
                    pattern_type: if is_prefixed { PatternType::PREFIXED } else { PatternType::LITERAL },
                    principal: principal.clone(),
                    host: host.clone(),
                    operation,
                    permission,
                }));
            }
        }
    }

    Ok(acls)
}

/// Returns `host` as Java writes it, because Apache Kafka compares hosts as text.
///
/// Errors: `host` is a name, which would never match.
fn to_host(host: &str) -> anyhow::Result<String> {
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(address.segments().map(|segment| format!("{segment:x}")).join(":")),
        // The broker validates a CIDR range.
        Err(_) if host == "*" || host.contains('/') => Ok(host.to_owned()),
        Err(_) => Err(anyhow!("--host takes an IP address, not `{host}`")),
    }
}
