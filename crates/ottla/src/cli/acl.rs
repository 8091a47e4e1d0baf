//! The command-line definition of `ottla acl`.

use std::net::IpAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use ottla_client::AclOperation;
use ottla_reports::format::parse_duration;

use super::{ClusterOptions, Confirmation, Mode, OutputOptions};

/// Arguments of `ottla acl`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla acl add alice --producer --topic orders
  ottla acl list
  ottla acl suggest
  ottla acl explain alice --topic orders")]
pub struct AclArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: AclCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla acl`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Add ACLs: one for each combination of principal, host, operation and resource.
    #[command(after_help = "\
Examples:
  ottla acl add alice --producer --topic orders
  ottla acl add billing --consumer --topic orders --group billing
  ottla acl add etl --operation all --topic etl- --group etl- --transactional-id etl- --prefixed
  ottla acl add '*' --deny --operation write --topic audit --host 10.0.0.7")]
    Add {
        /// The ACLs.
        #[command(flatten)]
        acls: AclOptions,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Remove the ACLs that `add` creates with the same options.
    #[command(after_help = "\
Examples:
  ottla acl remove alice --producer --topic orders
  ottla acl remove alice --all --dry-run")]
    Remove {
        /// The ACLs.
        #[command(flatten)]
        acls: AclOptions,
        /// Remove every ACL of the principals, including those that deny. On a terminal, this requests a
        /// confirmation
        #[arg(long, conflicts_with_all = ["ResourceOptions", "AccessOptions", "prefixed", "deny", "host"])]
        all: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List ACLs. With resources, lists those that apply to them, including prefixes and wildcards.
    #[command(after_help = "\
Examples:
  ottla acl list
  ottla acl list alice
  ottla acl list --unused 30d
  ottla acl list --topic orders --json")]
    List {
        /// Only the ACLs of this principal
        #[arg(value_name = "PRINCIPAL", value_parser = principal)]
        principal: Option<String>,
        /// The resources.
        #[command(flatten)]
        resources: ResourceOptions,
        /// Only the ACLs that no request has needed for this long, such as 30d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        unused: Option<Duration>,
    },
    /// Add an owner's ACLs, and remove the ACLs and users that it has listed before, and no longer lists. The
    /// job of the Helm chart runs this.
    #[command(hide = true)]
    Apply(ApplyOptions),
    /// Print the `ottla acl add` commands that allow the observed requests. Changes nothing.
    #[command(after_help = "\
Clients must log in, but the cluster needs no authorizer yet. Restart each application once beforehand, \
because some requests are sent only at the start.

Examples:
  ottla acl suggest
  ottla acl suggest --principal billing --since 7d
  ottla acl suggest --principal connect --prefix logs-")]
    Suggest(SuggestOptions),
    /// Show whether a principal may do something, and the rule that decides it.
    #[command(after_help = "\
Without operations, every operation of each resource is shown. With operations, exits with 1 if one is denied.

Examples:
  ottla acl explain alice --topic orders
  ottla acl explain billing --consumer --topic orders --group billing
  ottla acl explain alice --operation write --topic audit --host 10.0.0.7")]
    Explain {
        /// A user name, or a principal such as User:alice
        #[arg(value_name = "PRINCIPAL", value_parser = principal)]
        principal: String,
        /// The operations.
        #[command(flatten)]
        access: AccessOptions,
        /// The resources.
        #[command(flatten)]
        resources: ResourceOptions,
        /// IP address of the client; required if an ACL of the principal and the resource names a host
        #[arg(long, value_name = "IP")]
        host: Option<IpAddr>,
    },
}

/// Options of `ottla acl apply`.
#[derive(Debug, Args)]
pub struct ApplyOptions {
    /// Name under which the cluster remembers the lists
    #[arg(long, value_name = "NAME")]
    pub owner: String,
    /// The arguments of one `ottla acl add`, as a JSON array of strings; repeatable
    #[arg(long = "acl", value_name = "JSON")]
    pub acls: Vec<String>,
    /// A SCRAM user, which `ottla user alter --create` creates afterwards; repeatable
    #[arg(long = "user", value_name = "USER")]
    pub users: Vec<String>,
}

/// Options of `ottla acl suggest`.
#[derive(Debug, Args)]
pub struct SuggestOptions {
    /// Only this user or principal [default: all but super users, nodes and anonymous clients]
    #[arg(long, value_name = "PRINCIPAL", value_parser = principal)]
    pub principal: Option<String>,
    /// Only the requests of this period, such as 7d [default: the whole history]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub since: Option<Duration>,
    /// Use prefixed ACLs for the topics, groups and transactional IDs that start with this; repeatable
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Vec<String>,
}

/// Options that describe a set of ACLs.
#[derive(Debug, Args)]
pub struct AclOptions {
    /// User names, or principals such as User:alice; * is every user
    #[arg(required = true, value_name = "PRINCIPAL", value_parser = principal)]
    pub principals: Vec<String>,
    /// The operations.
    #[command(flatten)]
    pub access: AccessOptions,
    /// The resources.
    #[command(flatten)]
    pub resources: ResourceOptions,
    /// Match every resource whose name starts with the given name
    #[arg(long)]
    pub prefixed: bool,
    /// Deny instead of allow; a denial overrides every permission
    #[arg(long)]
    pub deny: bool,
    /// IP address of the client; repeatable [default: any]
    #[arg(long, value_name = "IP")]
    pub host: Vec<String>,
}

/// Options that select operations.
#[derive(Debug, Args)]
pub struct AccessOptions {
    /// Comma-separated list of operations, such as read, write, create, delete, alter, describe,
    /// describe-configs, alter-configs or all
    #[arg(long, short, value_delimiter = ',', value_name = "OPERATION,..")]
    pub operation: Vec<AclOperation>,
    /// Write, describe and create on each --topic; write and describe on each --transactional-id
    #[arg(long, requires = "topic", conflicts_with = "operation")]
    pub producer: bool,
    /// Read and describe on each --topic; read on each --group
    #[arg(long, requires_all = ["topic", "group"], conflicts_with = "operation")]
    pub consumer: bool,
}

/// Options that select resources.
#[derive(Debug, Args)]
pub struct ResourceOptions {
    /// A topic, or * for all; repeatable
    #[arg(long, short, value_name = "NAME")]
    pub topic: Vec<String>,
    /// A group, or * for all; repeatable
    #[arg(long, short, value_name = "NAME")]
    pub group: Vec<String>,
    /// A transactional ID, or * for all; repeatable
    #[arg(long, value_name = "ID")]
    pub transactional_id: Vec<String>,
    /// The cluster
    #[arg(long = "cluster")]
    pub is_cluster: bool,
    /// A delegation token, or * for all; repeatable
    #[arg(long, value_name = "ID")]
    pub delegation_token: Vec<String>,
    /// A user whose delegation tokens are created or described; repeatable
    #[arg(long, value_name = "PRINCIPAL")]
    pub user_principal: Vec<String>,
}

/// Prefixes a bare user name with `User:`.
fn principal(text: &str) -> Result<String, &'static str> {
    // The name in a certificate may contain a colon, but only after an equals sign.
    let has_type = text.split_once(':').is_some_and(|(before, _)| !before.contains('='));
    match text {
        "" => Err("the principal is empty"),
        _ if has_type => Ok(text.to_owned()),
        _ => Ok(format!("User:{text}")),
    }
}
