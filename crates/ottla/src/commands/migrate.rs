//! `ottla migrate`: the move of a cluster from Apache Kafka to Ottla, and back
//! (docs/design/membership.md#zookeeper-takeover).

mod check;
mod connection;
mod finalize;
mod roll;
mod rollback;
mod status;

use std::process::ExitCode;

use crate::cli::migrate::{MigrateArgs, MigrateCommand};

/// Runs `ottla migrate`.
pub fn run(args: MigrateArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        MigrateCommand::Check(options) => check::run(*options),
        MigrateCommand::Roll(options) => super::block_on(roll::run(*options)),
        MigrateCommand::Status(options) => super::block_on(status::run(*options)),
        MigrateCommand::Rollback(options) => super::block_on(rollback::run(*options)),
        MigrateCommand::Finalize(options) => super::block_on(finalize::run(*options)),
    }
}
