//! The options of `ottla audit` and `ottla undo`.

use clap::Args;
use ottla_reports::audit::{EventId, Filter};

use super::{ClusterOptions, Confirmation, OutputOptions, Span};

/// Options of `ottla audit`.
#[derive(Debug, Args)]
#[command(after_help = "\
Prints the latest event last. An event with the action `gap` marks where others may be missing, and only \
--action hides it. The table shortens large changes; --json prints them completely, one event per line.
It needs READ on the topic __ottla.audit, and DESCRIBE on the cluster.

Examples:
  ottla audit
  ottla audit --topic orders --since 1d
  ottla audit --principal alice --action acl
  ottla audit retention.ms --json
  ottla audit --follow --limit 0                     only new events")]
pub struct AuditOptions {
    /// Only events whose author, action, resource or values contain this text
    #[arg(value_name = "TEXT")]
    pub text: Option<String>,
    /// Only events of this topic, of its ACLs, and of offsets in it
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Only events of this group, and of its ACLs
    #[arg(long, value_name = "GROUP")]
    pub group: Option<String>,
    /// Only events with this author, such as alice or User:alice
    #[arg(long, value_name = "PRINCIPAL")]
    pub principal: Option<String>,
    /// Only events with this action, such as topic.alter, or topic for all that start with it
    #[arg(long, value_name = "ACTION", value_parser = Filter::parse_action)]
    pub action: Option<String>,
    /// Only events that are at most this old
    #[arg(long, value_name = "DURATION")]
    pub since: Option<Span>,
    /// Maximum number of past events
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub limit: usize,
    /// Keep printing new events
    #[arg(long, short)]
    pub follow: bool,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Options of `ottla undo`.
#[derive(Debug, Args)]
#[command(after_help = "\
Restores the previous configs, ACL, quotas or offsets, with your own rights. A group must have no members.
It refuses if one of the values has changed again. For any other event, it prints why it cannot be undone.

Examples:
  ottla undo 0-41 --dry-run
  ottla undo 0-41
  ottla undo 1-7 --force                             also if the group has committed other offsets since")]
pub struct UndoOptions {
    /// ID of the event, from `ottla audit`
    #[arg(value_name = "ID")]
    pub id: EventId,
    /// Overwrite values that have changed again, and omit the offsets in deleted topics
    #[arg(long)]
    pub force: bool,
    /// Dry run and confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}
