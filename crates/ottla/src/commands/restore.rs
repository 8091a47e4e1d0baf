//! `ottla restore`: rebuilds a lost cluster from its remote storage, on a new cluster that is running.

mod report;

use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use indicatif::{ProgressBar, ProgressStyle};
use ottla_client::Client;
use ottla_config::{Environment, Options};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_operations::restore::{Plan, Progress, Restore, Selection};
use ottla_protocol::time::Timestamp;
use ottla_registry::api::Code;
use ottla_registry::{Registry, RequestPath};
use ottla_reports::Cluster;
use ottla_reports::format::{counted, duration};
use ottla_server::load_configuration;
use ottla_server::remote_storage::{self, Cancellation};
use ottla_storage::remote::RemoteStorage;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::cli::{Mode, RestoreOptions};

/// Runs `ottla restore`.
pub fn run(options: &RestoreOptions) -> anyhow::Result<ExitCode> {
    let cancellation = Cancellation::default();
    let storage = open_storage(
        (options.url.as_deref(), options.config.as_deref()),
        options.cluster.timeout.0,
        &cancellation,
    )?;

    // A dry run reads only the store, so it works without a cluster.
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

/// Opens the store at `url`, or else that of the node with the file `config`.
pub(super) fn open_storage(
    (url, config): (Option<&str>, Option<&Path>),
    call_timeout: Duration,
    cancellation: &Cancellation,
) -> anyhow::Result<Arc<RemoteStorage>> {
    let environment = Environment::of_process();
    if let Some(url) = url {
        remote_storage::check_url_readable(url, &environment)?;
        return remote_storage::open_url(url, &environment, call_timeout);
    }

    let node = Options { config: config.map(Path::to_path_buf), environment, ..Options::default() };
    let configuration = load_configuration(&node)?;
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
    let plan = Plan::read(storage, selection, now(), &ProgressBars::default())?;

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

/// Restores the cluster after a confirmation, and returns the plan that was carried out.
fn restore(
    runtime: &Runtime,
    client: &Client,
    storage: &RemoteStorage,
    options: &RestoreOptions,
) -> anyhow::Result<Plan> {
    let mut restore = Restore::new(runtime, client, storage)?;
    let mut plan = read_plan(storage, options)?;
    restore.prepare(&mut plan, options.cluster.timeout.0, &ProgressBars::default())?;

    if options.confirmation.is_needed() && !options.output.json {
        report::print(&plan, Mode { is_dry_run: true }, options.output)?;
    }

    // The warnings come before the restore, because afterwards it is too late for an option that one
    // suggests.
    report::print_problems(&plan);

    let age = plan.backed_up_at.map(|at| duration((now().0 - at.0).max(0) as f64 / 1000.0));
    eprintln!(
        "warning: the old cluster must be stopped for good. It loses the remote storage, and this cluster \
         serves none of the records that it writes from now on.{}",
        age.map(|age| format!(" It wrote its last backup {age} ago.")).unwrap_or_default()
    );
    options.confirmation.confirm(&format!("Restore {}?", counted(plan.topics.len(), "topic")))?;

    // The restore adds warnings to the plan. The new ones are printed even if it fails.
    let printed_count = plan.warnings.len();
    let result = restore.run(&mut plan, now, &ProgressBars::default());
    plan.warnings[printed_count..].iter().for_each(|warning| eprintln!("warning: {warning}"));
    result?;

    runtime.block_on(skip_lost_schema_ids(client));
    Ok(plan)
}

/// Keeps the registry from assigning the ids of lost schemas again. Records from the bucket may have them,
/// and would be decoded with other schemas.
pub(super) async fn skip_lost_schema_ids(client: &Client) {
    if client.topic(SCHEMAS).await.is_err() {
        return;
    }

    let registry = Registry::of_cluster(&Cluster::new(client.clone()));
    let path = RequestPath::new(&["ottla", "skip-ids"]);
    match registry.call::<Value>("POST", &path, &Value::Null).await {
        Ok(_) => {
            eprintln!("new schemas get ids far above those of lost ones, which you can import with their ids")
        }
        // A mirror or another registry writes the topic.
        Err(error) if error.code == Code::NotPermitted as u32 => {}
        Err(error) => eprintln!(
            "warning: new schemas may get ids that restored records have, until you send `POST {path}` to Ottla's \
             registry: {error}"
        ),
    }
}

/// A bar or a spinner for the current step, on a terminal. Dropping it clears the line.
#[derive(Default)]
pub(super) struct ProgressBars(Mutex<Option<ProgressBar>>);

impl ProgressBars {
    /// Clears the line, before other output.
    pub(super) fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl Progress for ProgressBars {
    fn begin(&self, step: &'static str, item_count: Option<usize>) {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *current = None;
        let bar = item_count.map_or_else(ProgressBar::new_spinner, |count| {
            let style = ProgressStyle::with_template("{bar:30} {pos} of {len} {msg}  {eta} left");
            ProgressBar::new(count as u64).with_style(style.expect("the template is valid"))
        });
        current.insert(bar.with_message(step)).enable_steady_tick(Duration::from_millis(100));
    }

    fn advance(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().for_each(|bar| bar.inc(1));
    }
}

pub(super) fn now() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
}
