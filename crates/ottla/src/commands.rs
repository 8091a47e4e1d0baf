//! Implementations of all commands except `serve`.

pub mod acl;
pub mod audit;
pub mod base64;
pub mod broker;
pub mod change;
pub mod client;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod consume;
pub mod diagnose;
pub mod doctor;
pub mod events;
pub mod explain;
pub mod group;
pub mod health;
pub mod json_record;
pub mod listing;
pub mod log;
pub mod lookup;
pub mod manual;
pub mod migrate;
pub mod mirror;
pub mod offsets;
pub mod output;
pub mod password;
pub mod perf;
pub mod produce;
pub mod profile;
pub mod queue;
pub mod quota;
mod reference;
pub mod remote;
pub mod restore;
pub mod schema;
pub mod stdin;
pub mod storage;
pub mod support_bundle;
pub mod table;
pub mod terminal;
mod tiering;
pub mod time;
pub mod topic;
pub mod trash;
pub mod txn;
pub mod undo;
pub mod usage;
pub mod user;
pub mod watchdog;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use ottla_client::Error;

use self::connection::{close, connect};
use self::output::or_broken_pipe;
use crate::cli::Command;

/// Runs a command to completion. The caller handles [`Command::Serve`] itself.
///
/// Returns exit code 0 on success, and 1 after a partial failure whose reason has already been printed.
pub fn run(command: Command) -> anyhow::Result<ExitCode> {
    dispatch(command).map_err(explain::with_remedy)
}

fn dispatch(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Serve(_) => Err(anyhow!("`serve` is not one of the client commands")),
        Command::Topic(args) => block_on(topic::run(args)),
        Command::Trash(args) => block_on(trash::run(args)),
        Command::Produce(options) => block_on(produce::run(options)),
        Command::Consume(options) => or_broken_pipe(block_on(consume::run(options))),
        Command::Group(args) => block_on(group::run(args)),
        Command::Queue(args) => block_on(queue::run(args)),
        Command::Mirror(args) => block_on(mirror::run(args)),
        Command::Table(args) => block_on(table::run(args)),
        Command::Schema(args) => block_on(schema::run(args)),
        Command::Txn(args) => block_on(txn::run(args)),
        Command::Cluster(args) => block_on(cluster::run(args)),
        Command::Broker(args) => block_on(broker::run(args)),
        Command::Client(args) => block_on(client::run(args)),
        Command::Diagnose(options) => block_on(diagnose::run(options)),
        Command::Events(options) => block_on(events::run(options)),
        Command::Audit(options) => or_broken_pipe(block_on(audit::run(options))),
        Command::Undo(options) => block_on(undo::run(options)),
        Command::Health(options) => health::run(&options),
        Command::SupportBundle(options) => block_on(support_bundle::run(options)),
        Command::User(args) => block_on(user::run(args)),
        Command::Acl(args) => block_on(acl::run(args)),
        Command::Quota(args) => block_on(quota::run(args)),
        Command::Usage(options) => block_on(usage::run(options)),
        Command::Profile(args) => profile::run(args),
        Command::Log(args) => or_broken_pipe(log::run(&args)),
        Command::Doctor(options) => doctor::run(&options),
        Command::Perf(args) => block_on(perf::run(args)),
        Command::Config(args) => config::run(*args),
        Command::Storage(args) => storage::run(args),
        Command::Migrate(args) => migrate::run(*args),
        Command::Remote(args) => remote::run(&args),
        Command::Restore(options) => restore::run(&options),
        Command::Completion(options) => manual::print_completion(&options),
        Command::Man(options) => manual::write_man_pages(&options),
        Command::Reference { full: false } => reference::print_index(),
        Command::Reference { full: true } => reference::print_full(),
    }
}

/// Runs a future on a single-threaded runtime, which is sufficient for every command.
pub fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(future);

    // A blocking thread may still be reading standard input, and may never return.
    runtime.shutdown_background();
    result
}

/// Time to wait for an unknown topic. A broker learns of a topic shortly after its creation.
const BRIEF_WAIT: Duration = Duration::from_millis(300);
/// Time to wait for an unknown topic in commands that may create it.
const CREATION_WAIT: Duration = Duration::from_secs(3);

/// Adds the likely cause to the timeout of an operation that needs the controller.
fn explain_timeout(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Error::TimedOut { last, .. })
            if !matches!(**last, Error::Connect(_) | Error::NoBroker { .. }) =>
        {
            anyhow!("{error:#}\n  Is a majority of the controllers running? Check `ottla cluster`.")
        }
        _ => error,
    }
}
