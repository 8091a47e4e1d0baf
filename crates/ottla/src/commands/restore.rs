//! `ottla restore`: rebuilds a lost cluster from its remote storage, on a new cluster that is running.
//!
//! ```text
//! read the store ─► check ─► ACLs, configs ─► segment records ─► topics ─► aborts ─► log starts
//!                                                                  take over ◄─ group offsets ◄─┘
//! ```
//!
//! The new cluster changes no segment or backup until the last step makes it the owner of the prefix. Until
//! then every run derives the same [`Plan`], and every step can be repeated.

mod lineage;
mod plan;
mod report;
mod target;
#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use indicatif::ProgressBar;
use ottla_client::Client;
use ottla_config::{Configuration, Environment, Options};
use ottla_monitor::format::duration;
use ottla_protocol::time::Timestamp;
use ottla_server::remote_storage::{self, Cancellation};
use ottla_storage::remote::RemoteStorage;
use tokio::runtime::Runtime;

use self::plan::{Plan, Selection};
use self::target::Target;
use super::output::counted;
use crate::cli::{Mode, RestoreOptions};

/// Runs `ottla restore`.
pub fn run(options: &RestoreOptions) -> anyhow::Result<ExitCode> {
    let cancellation = Cancellation::default();
    let storage = open_storage(options, &cancellation)?;
    if options.confirmation.mode.is_dry_run {
        let plan = read_plan(&storage, options)?;
        report::print(&plan, options.confirmation.mode, options.output)?;
        report::print_problems(&plan);
        options.confirmation.mode.finish();
        return Ok(ExitCode::SUCCESS);
    }
    // The calls to the store block, so they are made between the uses of the runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(super::connect(&options.cluster, options.cluster.timeout.0))?;
    let restored = restore(&runtime, &client, &storage, options);
    runtime.block_on(super::close(&client));
    report::print(&restored?, options.confirmation.mode, options.output)?;
    Ok(ExitCode::SUCCESS)
}

fn open_storage(options: &RestoreOptions, cancellation: &Cancellation) -> anyhow::Result<Arc<RemoteStorage>> {
    let environment = Environment::of_process();
    if let Some(url) = &options.url {
        remote_storage::check_url_readable(url, &environment)?;
        return remote_storage::open_url(url, &environment, options.cluster.timeout.0);
    }
    let node = Options { config: options.config.clone(), environment, ..Options::default() };
    let configuration = Configuration::load(&node)?;
    remote_storage::check_readable(&configuration)?;
    let storage = remote_storage::open(&configuration, cancellation)?;
    storage.context("the configuration has no remote storage; give a broker's file, or the URL")
}

/// Reads the store. If a partition has errors that the operator has not accepted, prints the report and
/// fails.
fn read_plan(storage: &RemoteStorage, options: &RestoreOptions) -> anyhow::Result<Plan> {
    let selection = Selection {
        includes_unlisted: options.include_unlisted,
        keeps_expired: options.keep_expired,
        skips_acls: options.skip_acls,
    };
    let plan = Plan::read(storage, selection, now())?;
    let corrupt_count = plan.partitions().filter(|(_, lineage)| !lineage.errors.is_empty()).count();
    if corrupt_count > 0 && !options.accept_data_loss {
        report::print(&plan, Mode { is_dry_run: true }, options.output)?;
        report::print_problems(&plan);
        bail!(
            "objects of {} are missing or corrupt; nothing was changed\n  Put them back, for example from the \
             bucket's versions, or add --accept-data-loss to restore the offsets above.",
            counted(corrupt_count, "partition")
        );
    }
    Ok(plan)
}

fn restore(
    runtime: &Runtime,
    client: &Client,
    storage: &RemoteStorage,
    options: &RestoreOptions,
) -> anyhow::Result<Plan> {
    let target = runtime.block_on(Target::inspect(client))?;
    ensure!(
        storage.owner()?.as_ref() != Some(&target.owner),
        "this cluster already owns the remote storage\n  A restore that has got this far is complete. To \
         restore again, start a new, empty cluster."
    );
    let mut plan = read_plan(storage, options)?;
    let missing = runtime.block_on(target.check(&plan))?;
    check_same_store(storage, &target, options.cluster.timeout.0)?;
    runtime.block_on(target.adapt_topics(&mut plan))?;
    if options.confirmation.is_needed() && !options.output.json {
        report::print(&plan, Mode { is_dry_run: true }, options.output)?;
    }
    // After the last step it is too late for an option that a warning names.
    report::print_problems(&plan);
    let age = plan.backed_up_at.map(|at| duration((now().0 - at.0).max(0) as f64 / 1000.0));
    eprintln!(
        "warning: the old cluster must be stopped for good. It loses the remote storage, and this cluster \
         deletes the segments that it copies from now on.{}",
        age.map(|age| format!(" It wrote its last backup {age} ago.")).unwrap_or_default()
    );
    options.confirmation.confirm(&format!("Restore {}?", counted(plan.topics.len(), "topic")))?;
    let mut steps = || {
        plan.put_empty_segments(storage, &missing, now())?;
        runtime.block_on(target.restore(&mut plan, &missing, now()))?;
        let offsets_partition_count = runtime.block_on(target.offsets_partition_count(&plan))?;
        plan.take_over(storage, &target.owner, offsets_partition_count, now())
    };
    steps().context("the restore is incomplete, and can be run again")?;
    Ok(plan)
}

/// Checks that `target` uses `storage`. A rehearsal on a copy could otherwise take over the original.
fn check_same_store(storage: &RemoteStorage, target: &Target, timeout: Duration) -> anyhow::Result<()> {
    let spinner =
        ProgressBar::new_spinner().with_message("checking that the cluster uses this remote storage");
    storage.put_probe(&target.owner)?;
    let start = Instant::now();
    while storage.has_probe(&target.owner)? {
        if start.elapsed() > timeout {
            storage.delete_probe(&target.owner)?;
            bail!(
                "the cluster does not use this remote storage, or cannot delete objects in it; nothing was \
                 changed\n  Give the store of the brokers' ottla.remote.storage.url. If it is this one, read \
                 their logs, check that they have ottla.remote.storage.restore.enable=true, or raise --timeout."
            );
        }
        spinner.tick();
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn now() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
}
