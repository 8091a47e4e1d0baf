//! The command-line definition of `ottla migrate`. The options of each subcommand are in their own module.

pub mod check;
pub mod finalize;
pub mod roll;
pub mod rollback;
pub mod status;

use clap::{Args, Subcommand};

/// Arguments of `ottla migrate`.
#[derive(Debug, Args)]
#[command(after_help = "\
Ottla runs on Kafka's own directories and configuration files, so no data is copied. Start with `check`, \
which prints the plan for the cluster.

With ZooKeeper, all brokers are stopped once, and `ottla serve` takes the cluster over. `rollback` returns \
it to Kafka, until `finalize` gives that up. With KRaft, `roll` replaces one node at a time, in either \
direction.

Examples:
  ottla migrate check --config server.properties
  ottla migrate roll --to ottla --bootstrap-server node-1:9092
  ottla migrate status
  ottla migrate rollback --config server.properties
  ottla migrate finalize")]
pub struct MigrateArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: MigrateCommand,
}

/// Subcommands of `ottla migrate`.
#[derive(Debug, Subcommand)]
pub enum MigrateCommand {
    /// Report whether a Kafka cluster can move to Ottla, and print the plan. Nothing is changed.
    #[command(after_help = "\
Run it on each node, as Kafka's user, with the options and the environment (such as KAFKA_OPTS) that `ottla \
serve` will have. Kafka may be running. The address and the credentials are those of the inter-broker \
listener, unless connection options are given. With only those, it checks what Kafka's APIs show.

Exits with 1 if there is a blocker, or if a node or a permission is missing. Secrets are hidden.

Examples:
  ottla migrate check --config server.properties
  ottla migrate check --bootstrap-server kafka-1:9092 --command-config admin.properties
  ottla migrate check --config server.properties --json | jq -r '.blockers[].subject'")]
    Check(Box<check::CheckOptions>),
    /// Replace the nodes of a KRaft cluster one at a time, with Ottla or with Apache Kafka.
    Roll(Box<roll::RollOptions>),
    /// Show the program that each node runs, and whether going back to Apache Kafka is still possible.
    #[command(after_help = "\
Examples:
  ottla migrate status
  ottla migrate status --bootstrap-server node-1:9092 --json")]
    Status(Box<status::StatusOptions>),
    /// Return a stopped node of a cluster that was taken over to Apache Kafka with ZooKeeper.
    Rollback(Box<rollback::RollbackOptions>),
    /// Give up the way back to Apache Kafka, and raise the feature levels.
    Finalize(Box<finalize::FinalizeOptions>),
}
