//! `kafka-acls`. Source: Kafka `AclCommand`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::ExitCode;

use anyhow::ensure;
use clap::{ArgGroup, Args};
use ottla_client::{Acl, AclFilter, AclOperation, AclPermission, Admin, PatternType, ResourceType};
use ottla_protocol::collect::CollectTree;

use super::connection::Brokers;
use super::{java, join};

#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Options {
    #[command(flatten)]
    brokers: Brokers,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs
    #[arg(long, group = "action")]
    remove: bool,
    /// List the ACLs of the resources, or all
    #[arg(long, group = "action")]
    list: bool,
    /// A topic; repeatable
    #[arg(long)]
    topic: Vec<String>,
    /// A group; repeatable
    #[arg(long)]
    group: Vec<String>,
    /// A transactional id; repeatable
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token; repeatable
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user as a resource, for the operations on tokens; repeatable
    #[arg(long, value_name = "PRINCIPAL")]
    user_principal: Vec<String>,
    /// The cluster
    #[arg(long, num_args = 0..=1, default_missing_value = "kafka-cluster", value_name = "NAME")]
    cluster: Option<String>,
    /// literal or prefixed; for --list and --remove also any or match
    #[arg(long, value_name = "TYPE", default_value = "literal")]
    resource_pattern_type: String,
    /// A principal to allow, such as User:alice; repeatable
    #[arg(long, value_name = "PRINCIPAL", conflicts_with = "list")]
    allow_principal: Vec<String>,
    /// A principal to deny; repeatable
    #[arg(long, value_name = "PRINCIPAL", conflicts_with = "list")]
    deny_principal: Vec<String>,
    /// An address from which the principals are allowed [default: *]
    #[arg(long, value_name = "IP", conflicts_with = "list")]
    allow_host: Vec<String>,
    /// An address from which the principals are denied [default: *]
    #[arg(long, value_name = "IP", conflicts_with = "list")]
    deny_host: Vec<String>,
    /// An operation, such as Read or DescribeConfigs; repeatable
    #[arg(long, default_value = "All")]
    operation: Vec<AclOperation>,
    /// The rights of a producer on the topics and transactional ids
    #[arg(long, requires = "topic", conflicts_with_all = ["list", "operation", "deny_principal", "deny_host"])]
    producer: bool,
    /// With --producer, also IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// The rights of a consumer on the topics and groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = ["list", "operation", "deny_principal", "deny_host"])]
    consumer: bool,
    /// List only the ACLs of this principal; repeatable
    #[arg(long, conflicts_with_all = ["add", "remove"])]
    principal: Vec<String>,
    /// Remove without a confirmation
    #[arg(long)]
    force: bool,
}

/// Runs the tool. As in Kafka, an error after the checks of the options is printed to standard output.
pub async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let resources = options.resources()?;
    ensure!(options.list || !resources.is_empty(), "name a resource, such as --topic, --group or --cluster");
    ensure!(
        !options.add || options.allow_principal.len() + options.deny_principal.len() > 0,
        "--add needs --allow-principal or --deny-principal"
    );

    if !options.list {
        for resource_type in resources.iter().filter_map(|resource| resource.resource_type) {
            let valid = valid_operations(resource_type);
            let is_valid =
                |operation: &AclOperation| *operation == AclOperation::ALL || valid.contains(operation);
            ensure!(
                options.operations(resource_type).iter().all(is_valid),
                "the resource type {resource_type} supports only the operations {} and ALL",
                join(valid, ", ")
            );
        }
    }

    let Err(error) = execute(&options, resources).await else { return Ok(ExitCode::SUCCESS) };
    let message = error.downcast().map_or_else(|error| format!("{error:#}"), java::exception);
    outln!("Error while executing ACL command: {message}");
    Ok(ExitCode::FAILURE)
}

/// Returns the operations, other than ALL, that an ACL may have on a resource of this type.
/// Source: Kafka `AclEntry.supportedOperations`.
fn valid_operations(resource_type: ResourceType) -> &'static [AclOperation] {
    use AclOperation as Op;
    match resource_type {
        ResourceType::TOPIC => &[
            Op::READ,
            Op::WRITE,
            Op::CREATE,
            Op::DESCRIBE,
            Op::DELETE,
            Op::ALTER,
            Op::DESCRIBE_CONFIGS,
            Op::ALTER_CONFIGS,
        ],
        ResourceType::GROUP => &[Op::READ, Op::DESCRIBE, Op::DELETE, Op::DESCRIBE_CONFIGS, Op::ALTER_CONFIGS],
        ResourceType::CLUSTER => &[
            Op::CREATE,
            Op::CLUSTER_ACTION,
            Op::DESCRIBE_CONFIGS,
            Op::ALTER_CONFIGS,
            Op::IDEMPOTENT_WRITE,
            Op::ALTER,
            Op::DESCRIBE,
        ],
        ResourceType::TRANSACTIONAL_ID => &[Op::DESCRIBE, Op::WRITE, Op::TWO_PHASE_COMMIT],
        ResourceType::USER => &[Op::CREATE_TOKENS, Op::DESCRIBE_TOKENS],
        // The only other type that the options can select is the delegation token.
        _ => &[Op::DESCRIBE],
    }
}

async fn execute(options: &Options, resources: Vec<AclFilter>) -> anyhow::Result<()> {
    for principal in options.allow_principal.iter().chain(&options.deny_principal).chain(&options.principal) {
        ensure!(
            principal.contains(':'),
            "expected a string in format principalType:principalName but got {principal}"
        );
    }

    let admin = options.brokers.connect().await?.admin();
    if options.list {
        return list(&admin, resources, &options.principal).await;
    }

    for resource in resources {
        let acls = options.acls(&resource);
        let name = pattern(&resource);
        if options.add {
            add(&admin, &resource, acls).await?;
            continue;
        }

        // The action is `--remove`. Without a principal there are no ACLs to name, and all those of the
        // resource are removed.
        let question = match &acls[..] {
            [] => format!("Are you sure you want to delete all ACLs for resource filter `{name}`? (y/n)"),
            _ => format!(
                "Are you sure you want to remove ACLs: \n {}\n from resource filter `{name}`? (y/n)",
                entries(&acls)
            ),
        };

        // Each filter keeps the pattern type of the option, which may be `any` or `match`, unlike that of an
        // ACL.
        let of_resource = |acl: Acl| AclFilter { pattern_type: resource.pattern_type, ..acl.into() };
        let filters =
            if acls.is_empty() { vec![resource] } else { acls.into_iter().map(of_resource).collect() };
        if options.force || confirm(&question)? {
            admin.delete_acls(&filters).await?;
        }
    }
    Ok(())
}

async fn add(admin: &Admin, resource: &AclFilter, mut acls: Vec<Acl>) -> anyhow::Result<()> {
    // Adding does not need the right to describe ACLs, so a failure of this request is ignored.
    let existing = admin.describe_acls(resource).await.unwrap_or_default();
    for acl in acls.extract_if(.., |acl| existing.contains(acl)) {
        outln!("Acl (pattern={}, entry={}) already exists.", pattern(resource), entries(&[acl]).trim());
    }

    if !acls.is_empty() {
        outln!("Adding ACLs for resource `{}`: \n {}\n", pattern(resource), entries(&acls));
        admin.create_acls(&acls).await?;
    }
    Ok(())
}

/// Prints the ACLs that match one of `filters`, or all, by resource. Each of `principals` gets its own list.
async fn list(admin: &Admin, mut filters: Vec<AclFilter>, principals: &[String]) -> anyhow::Result<()> {
    if filters.is_empty() {
        filters.push(AclFilter::default());
    }

    let mut acls = BTreeSet::new();
    for filter in &filters {
        acls.extend(admin.describe_acls(filter).await?);
    }

    // Without principals, the loop runs once with `None`, which selects every ACL.
    for principal in principals.iter().map(Some).chain(principals.is_empty().then_some(None)) {
        if let Some(principal) = principal {
            outln!("ACLs for principal `{principal}`");
        }

        let mut by_resource = BTreeMap::<_, Vec<_>>::new();
        for acl in acls.iter().filter(|acl| principal.is_none_or(|principal| *principal == acl.principal)) {
            by_resource.entry(pattern(&acl.clone().into())).or_default().push(acl.clone());
        }
        for (resource, acls) in by_resource {
            outln!("Current ACLs for resource `{resource}`:\n{}\n", entries(&acls));
        }
    }
    Ok(())
}

fn confirm(question: &str) -> anyhow::Result<bool> {
    outln!("{question}");
    let mut answer = String::new();
    ensure!(io::stdin().read_line(&mut answer)? > 0, "there is no answer; add --force");
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

fn pattern(resource: &AclFilter) -> String {
    format!(
        "ResourcePattern(resourceType={}, name={}, patternType={})",
        join(resource.resource_type, ""),
        join(&resource.resource_name, ""),
        resource.pattern_type.map_or("ANY".to_owned(), |pattern_type| pattern_type.to_string())
    )
}

fn entries(acls: &[Acl]) -> String {
    let entry = |Acl { principal, host, operation, permission, .. }: &Acl| {
        format!("\t(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    };
    join(acls.iter().map(entry), "\n")
}

impl Options {
    /// Returns a filter for each named resource.
    fn resources(&self) -> anyhow::Result<Vec<AclFilter>> {
        let pattern_type = match self.resource_pattern_type.to_lowercase().as_str() {
            "any" => None,
            name => Some(name.parse::<PatternType>().map_err(anyhow::Error::msg)?),
        };
        let is_concrete = pattern_type.is_some_and(|kind| kind != PatternType::MATCH);
        ensure!(is_concrete || !self.add, "--add needs the pattern type literal or prefixed");

        let cluster = (self.cluster.is_some() || self.idempotent).then(|| "kafka-cluster".to_owned());
        let mut filters = Vec::new();
        for (resource_type, names) in [
            (ResourceType::TOPIC, &self.topic[..]),
            (ResourceType::GROUP, &self.group),
            (ResourceType::TRANSACTIONAL_ID, &self.transactional_id),
            (ResourceType::DELEGATION_TOKEN, &self.delegation_token),
            (ResourceType::USER, &self.user_principal),
            (ResourceType::CLUSTER, cluster.as_slice()),
        ] {
            filters.extend(names.iter().map(|name| AclFilter {
                resource_type: Some(resource_type),
                resource_name: Some(name.trim().to_owned()),
                pattern_type: if resource_type == ResourceType::CLUSTER {
                    Some(PatternType::LITERAL)
                } else {
                    pattern_type
                },
                ..AclFilter::default()
            }));
        }

        // `--producer` and `--consumer` give no rights on some types of resources. Those are dropped, because
        // an empty list of ACLs would make `--remove` delete all their ACLs.
        filters.retain(|filter| filter.resource_type.is_some_and(|kind| !self.operations(kind).is_empty()));
        Ok(filters)
    }

    /// Returns the operations on a type of resource: those of `--producer` and `--consumer`, or else those of
    /// `--operation`.
    fn operations(&self, resource_type: ResourceType) -> BTreeSet<AclOperation> {
        use AclOperation as Op;
        let roles: [(bool, ResourceType, &[Op]); 6] = [
            (self.producer, ResourceType::TOPIC, &[Op::WRITE, Op::DESCRIBE, Op::CREATE]),
            (self.producer, ResourceType::TRANSACTIONAL_ID, &[Op::WRITE, Op::DESCRIBE]),
            (self.idempotent, ResourceType::CLUSTER, &[Op::IDEMPOTENT_WRITE]),
            (self.consumer, ResourceType::TOPIC, &[Op::READ, Op::DESCRIBE]),
            (self.consumer, ResourceType::GROUP, &[Op::READ]),
            (!self.producer && !self.consumer, resource_type, &self.operation),
        ];
        let selected =
            roles.into_iter().filter(|(is_selected, kind, _)| *is_selected && *kind == resource_type);
        selected.flat_map(|(.., operations)| operations).copied().collect_set()
    }

    /// Returns the ACLs that the options describe for one of the [resources](Self::resources).
    fn acls(&self, resource: &AclFilter) -> Vec<Acl> {
        let resource_type = resource.resource_type.unwrap_or(ResourceType::CLUSTER);
        let any_host = ["*".to_owned()];
        let mut acls = Vec::new();

        for (permission, principals, hosts) in [
            (AclPermission::ALLOW, &self.allow_principal, &self.allow_host),
            (AclPermission::DENY, &self.deny_principal, &self.deny_host),
        ] {
            let hosts = if hosts.is_empty() { &any_host[..] } else { hosts };
            for (principal, host) in
                principals.iter().flat_map(|principal| hosts.iter().map(move |host| (principal, host)))
            {
                acls.extend(self.operations(resource_type).into_iter().map(|operation| Acl {
                    resource_type,
                    resource_name: join(&resource.resource_name, ""),
                    pattern_type: resource.pattern_type.unwrap_or(PatternType::LITERAL),
                    principal: principal.trim().to_owned(),
                    host: host.trim().to_owned(),
                    operation,
                    permission,
                }));
            }
        }
        acls
    }
}
