//! The task that runs the rounds of `ottla_mirror::sync`, and reports them.

use std::rc::Rc;

use ottla_mirror::sync::{Extent, Options, RETRY_INTERVAL, Report};
use ottla_reports::report::MirrorSync;
use tokio::time::timeout;

use super::Mirror;
use super::host::ClientHost;

pub(super) async fn run(mirror: Rc<Mirror>) {
    let mut settings = mirror.settings.subscribe();
    loop {
        let refresh_interval =
            mirror.definition().map_or(RETRY_INTERVAL, |definition| definition.refresh_interval);
        let interval = if mirror.node.is_synchronizer() && !settings.borrow_and_update().topics.is_empty() {
            run_round(&mirror, Extent::Changes).await.next_interval(refresh_interval)
        } else {
            mirror.report(|progress| progress.sync = None);
            refresh_interval.min(RETRY_INTERVAL)
        };
        let _ = timeout(interval, settings.changed()).await;
    }
}

/// Runs one round for an operator.
pub(super) async fn synchronize(mirror: &Mirror, extent: Extent) -> MirrorSync {
    convert(run_round(mirror, extent).await)
}

/// Runs one round, and reports it.
async fn run_round(mirror: &Mirror, extent: Extent) -> Report {
    let mut synchronizer = mirror.synchronizer.lock().await;
    let report = match options(mirror) {
        Ok(options) => synchronizer.synchronize(&ClientHost::new(mirror), &options, extent).await,
        Err(error) => synchronizer.failed(&error.context("cannot reach the source")),
    };

    if mirror.node.is_synchronizer() {
        mirror.report(|progress| {
            let was_healthy = progress.sync.as_ref().is_none_or(|known| known.problems.is_empty());
            if was_healthy && let Some(problem) = report.problems.first() {
                tracing::warn!(mirror = mirror.name, problem, "failed to synchronize a mirror; retrying");
            }
            progress.sync = Some(convert(report.clone()));
        });
    }
    report
}

fn options(mirror: &Mirror) -> anyhow::Result<Options> {
    let definition = mirror.definition()?;
    let sources = mirror.node.sources();
    Ok(Options {
        name: mirror.name.clone(),
        cluster_id: sources.cluster_id.clone(),
        registry_group: sources.config.registry.group_id.clone(),
        refresh_interval: definition.refresh_interval,
        partition_count_max: definition.partition_count_max,
        principals: definition.principals.clone(),
        imports_schemas: definition.registry.is_some(),
    })
}

fn convert(report: Report) -> MirrorSync {
    MirrorSync {
        synced_at: report.synced_at,
        is_complete: report.is_complete,
        group_count: report.group_count,
        local_groups: report.local_groups,
        active_groups: report.active_groups,
        acl_count: report.acl_count,
        schema_count: report.schema_count,
        problems: report.problems,
        obstacle_count: report.obstacle_count,
    }
}
