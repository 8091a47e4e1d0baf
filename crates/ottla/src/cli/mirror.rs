//! The command-line definition of `ottla mirror`.

use clap::{Args, Subcommand, ValueEnum};

use super::{ByteRate, ClusterOptions, Confirmation, KeyValue, Mode, OutputOptions, Span};

/// Arguments of `ottla mirror`.
#[derive(Debug, Args)]
#[command(after_help = "\
The mirror NAME is defined by the client properties file NAME.properties, with the source's bootstrap.servers
and security settings. Every broker needs it in its ottla.mirror.config.dir, by default ./mirrors, and reads
it without a restart. The connection options of these commands select the cluster that has the copies, not the
source.

Examples:
  ottla mirror check prod
  ottla mirror start prod --topic '.*'
  ottla mirror status prod
  ottla mirror promote prod")]
pub struct MirrorArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: MirrorCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla mirror`.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Test the source, and show what a mirror would copy and what not. Changes nothing.
    ///
    /// Exits with 1 if there is a problem.
    #[command(after_help = "\
Examples:
  ottla mirror check prod
  ottla mirror check prod --topic 'orders|payments\\..*' --acls")]
    Check {
        /// The mirror
        name: String,
        /// The selection.
        #[command(flatten)]
        selection: SelectionOptions,
    },
    /// Start a mirror, or change the settings of a running one.
    ///
    /// Topics that match are created as read-only copies, now and when they appear at the source. Settings
    /// that are not given stay as they are.
    #[command(after_help = "\
Examples:
  ottla mirror start prod --topic '.*'
  ottla mirror start prod --topic 'orders.*' --throttle 20MiB --config remote.storage.enable=true
  ottla mirror start prod --throttle 0")]
    Start(StartOptions),
    /// Show the topics of mirrors, and their lag.
    ///
    /// Exits with 1 if a topic has failed, is stalled, or is selected and not mirrored.
    #[command(after_help = "\
Examples:
  ottla mirror status
  ottla mirror status prod --partitions
  ottla mirror status prod --wait 10m")]
    Status {
        /// The mirror [default: all]
        name: Option<String>,
        /// List each partition
        #[arg(long)]
        partitions: bool,
        /// First wait this long for every partition to catch up once, and exit with 1 if one does not
        #[arg(long, value_name = "DURATION", requires = "name")]
        wait: Option<Span>,
    },
    /// Stop copying topics for a while. They stay read-only.
    #[command(after_help = "\
Examples:
  ottla mirror pause prod
  ottla mirror pause prod --topic clicks")]
    Pause(MirrorTopics),
    /// Continue paused topics, and try failed partitions again.
    #[command(after_help = "\
Examples:
  ottla mirror resume prod
  ottla mirror resume prod --topic clicks --skip-gap")]
    Resume {
        /// The topics.
        #[command(flatten)]
        topics: MirrorTopics,
        /// Continue without the records that the source has deleted before they were copied
        #[arg(long)]
        skip_gap: bool,
    },
    /// Give copies the lower retention or the new cleanup policy of their source at once.
    ///
    /// Such a change may be a mistake, so it otherwise reaches a copy only after a day. `ottla mirror status`
    /// names the changes that wait.
    #[command(after_help = "\
Examples:
  ottla mirror accept-retention prod --topic clicks
  ottla mirror accept-retention prod --yes")]
    AcceptRetention {
        /// The topics.
        #[command(flatten)]
        topics: MirrorTopics,
        /// The confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Compare the copies with their source, batch by batch.
    ///
    /// It reads every record that both sides have, within the mirror's throttle. Exits with 1 if they differ.
    #[command(after_help = "\
Examples:
  ottla mirror verify prod
  ottla mirror verify prod --topic orders")]
    Verify(MirrorTopics),
    /// Stop copying for good, and make the topics writable.
    ///
    /// Stop the source's producers and consumers first. The command verifies that no producer writes,
    /// synchronizes once more, and compares each kind of state with the source. It refuses if one differs, is
    /// unknown or would do harm, and names what stays behind. It changes nothing at the source.
    #[command(after_help = "\
Examples:
  ottla mirror promote prod --dry-run
  ottla mirror promote prod --topic 'orders.*' --yes
  ottla mirror promote prod --force")]
    Promote(PromoteOptions),
    /// Delete a mirror with its copies, or only some copies. It changes nothing at the source.
    #[command(after_help = "\
Examples:
  ottla mirror delete prod --dry-run
  ottla mirror delete prod --topic 'logs.*' --yes")]
    Delete {
        /// The topics.
        #[command(flatten)]
        topics: MirrorTopics,
        /// The confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Some or all topics of a mirror.
#[derive(Debug, Args)]
pub struct MirrorTopics {
    /// The mirror
    pub name: String,
    /// Only the topics whose whole name matches [default: all]
    #[arg(long, value_name = "REGEX")]
    pub topic: Option<String>,
}

/// The things that a mirror copies.
#[derive(Debug, Args)]
pub struct SelectionOptions {
    /// The topics whose whole name matches; '.*' selects all but the internal ones
    #[arg(long, value_name = "REGEX")]
    pub topic: Option<String>,
    /// Leave out the topics that match
    #[arg(long, value_name = "REGEX")]
    pub exclude: Option<String>,
    /// The groups whose offsets and configs follow; '' selects none [default: those of the topics]
    #[arg(long, value_name = "REGEX")]
    pub group: Option<String>,
    /// Also copy the ACLs on those topics and groups; =false lets a cluster without ACLs copy one with them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub acls: Option<bool>,
}

/// Options of `ottla mirror start`.
#[derive(Debug, Args)]
pub struct StartOptions {
    /// The mirror
    pub name: String,
    /// The selection.
    #[command(flatten)]
    pub selection: SelectionOptions,
    /// Bytes per second that each broker may fetch, such as 20MiB; 0 removes the limit
    #[arg(long, value_name = "RATE")]
    pub throttle: Option<ByteRate>,
    /// Replicas of new topics [default: the cluster's]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// A config for all topics, instead of the source's; without a value, it follows the source again
    #[arg(long = "config", value_name = "KEY=VALUE", value_parser = super::values::config)]
    pub configs: Vec<KeyValue>,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}

/// Options of `ottla mirror promote`.
#[derive(Debug, Args)]
pub struct PromoteOptions {
    /// The topics.
    #[command(flatten)]
    pub topics: MirrorTopics,
    /// Do not contact the source, because it is lost. Records that were not copied are lost too
    #[arg(long)]
    pub force: bool,
    /// Give up the old records that a copy's retention has deleted, and that the source still has
    #[arg(long, conflicts_with = "force")]
    pub accept_expired: bool,
    /// Go ahead although this state would make clients lose or repeat records, as a refusal has described
    #[arg(long, value_name = "STATE", value_delimiter = ',', conflicts_with = "force")]
    pub accept: Vec<AcceptedState>,
    /// The fate of records that the source has deleted [default: delete if they are beyond the copy's
    /// retention, else refuse]
    #[arg(long, value_name = "FATE", conflicts_with = "force")]
    pub deleted_records: Option<DeletedRecords>,
    /// Time for which the source must get no record
    #[arg(long, value_name = "DURATION", default_value = "2s", conflicts_with = "force")]
    pub quiet_time: Span,
    /// Maximum time to wait until nothing would be lost
    #[arg(long, value_name = "DURATION", default_value = "10s", conflicts_with = "force")]
    pub wait: Span,
    /// The confirmation.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Values of `ottla mirror promote --accept`. Their names are those of the kinds of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AcceptedState {
    /// A copy has too few replicas for the source's min.insync.replicas, or keeps its longer retention
    TopicConfigs,
    /// A group lacks the source's configs, such as its dead-letter topic
    GroupConfigs,
    /// A group still consumes from the source, or has other offsets here
    GroupOffsets,
    /// The source releases the pending records of a delay topic too, or they stay there
    DelayCheckpoints,
    /// The source's schemas do not follow
    Schemas,
}

/// Values of `ottla mirror promote --deleted-records`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DeletedRecords {
    /// Delete them in the copy too
    Delete,
    /// Let consumers read them
    Keep,
}
