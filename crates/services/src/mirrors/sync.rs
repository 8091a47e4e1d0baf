//! The task that runs the rounds of `ottla_mirror::sync`, and reports them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ottla_metadata::inventory::StateKind;
use ottla_mirror::sync::{Extent, Options, RETRY_INTERVAL, Report, Synchronizer, changed_groups};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::{Offset, TopicPartition};
use ottla_reports::report::{MirrorSync, PartitionExpiry, StateVerdict};
use tokio::time::timeout;

use super::host::ClientHost;
use super::{Mirror, unselected};

/// The operator's part of the [`Options`] of one round.
#[derive(Default)]
pub(super) struct Order {
    pub scope: Option<String>,
    pub accepts_retention: bool,
}

pub(super) async fn run(mirror: Rc<Mirror>) {
    let mut settings = mirror.settings.subscribe();
    loop {
        let refresh_interval =
            mirror.definition().map_or(RETRY_INTERVAL, |definition| definition.refresh_interval);
        let interval = if mirror.node.is_synchronizer() && !settings.borrow_and_update().topics.is_empty() {
            run_round(&mirror, Extent::Changes, Order::default()).await.next_interval(refresh_interval)
        } else {
            mirror.report(|progress| progress.sync = None);
            refresh_interval.min(RETRY_INTERVAL)
        };
        let _ = timeout(interval, settings.changed()).await;
    }
}

/// Runs one round for an operator, and adds what the mirror's settings leave behind.
pub(super) async fn synchronize(mirror: &Mirror, order: Order) -> MirrorSync {
    let mut report = run_round(mirror, Extent::Everything, order).await;

    let settings = mirror.settings.borrow().clone();
    if report.is_complete
        && let Err(error) = unselected::add_remarks(mirror, &settings, &mut report.verdicts).await
    {
        report.verdicts.unknown(StateKind::Topics, error.context("cannot list what stays behind"));
    }
    convert(report)
}

/// Returns the [`changed_groups`] of the promoted topics, which have these `ends` at the source.
pub(super) async fn compare_groups(
    mirror: &Mirror,
    pattern: String,
    ends: BTreeMap<String, Vec<i64>>,
) -> anyhow::Result<Vec<String>> {
    let mut by_partition = BTreeMap::new();
    for (topic, ends) in ends {
        let topic = Arc::<str>::from(topic);
        for (index, end) in (0..).zip(ends) {
            by_partition.insert(TopicPartition::new(Arc::clone(&topic), index), Offset(end.max(0)));
        }
    }
    changed_groups(&ClientHost::new(mirror), &options(mirror, Order::default())?, pattern, by_partition).await
}

/// Deletes the records of the copy `topic` before `starts`, which are by partition.
pub(super) async fn raise_starts(
    mirror: &Mirror,
    topic: &str,
    starts: Vec<(i32, i64)>,
) -> anyhow::Result<()> {
    let starts = starts.into_iter().map(|(index, start)| (index, Offset(start))).collect_map();
    ottla_mirror::sync::raise_starts(&ClientHost::new(mirror), &mirror.name, topic, &starts).await
}

/// Runs one round, and reports it.
async fn run_round(mirror: &Mirror, extent: Extent, order: Order) -> Report {
    // A round for some topics must replace neither the memory nor the status of the whole mirror.
    let is_whole = order.scope.is_none();
    let mut lasting = mirror.synchronizer.lock().await;
    let mut temporary = Synchronizer::default();
    let synchronizer = if is_whole { &mut *lasting } else { &mut temporary };

    // A round would create the topics, and overwrite the offsets, that a restore is about to bring back.
    let hold = mirror.node.sources().budgets.service_hold.check_creation();
    let report = match (hold, options(mirror, order)) {
        (Err(reason), _) => synchronizer.failed(&reason.into()),
        (Ok(()), Ok(options)) => synchronizer.synchronize(&ClientHost::new(mirror), &options, extent).await,
        (Ok(()), Err(error)) => synchronizer.failed(&error.context("cannot reach the source")),
    };

    if is_whole && mirror.node.is_synchronizer() {
        let sync = convert(report.clone());
        mirror.report(|progress| {
            let was_healthy = progress.sync.as_ref().is_none_or(|known| known.problems.is_empty());
            if was_healthy && let Some(problem) = sync.problems.first() {
                tracing::warn!(mirror = mirror.name, problem, "failed to synchronize a mirror; retrying");
            }
            progress.sync = Some(sync);
        });
    }
    report
}

fn options(mirror: &Mirror, order: Order) -> anyhow::Result<Options> {
    let definition = mirror.definition()?;
    let sources = mirror.node.sources();
    Ok(Options {
        name: mirror.name.clone(),
        cluster_id: sources.cluster_id.clone(),
        registry_group: sources.config.registry.group_id.clone(),
        delivery_count_limit: sources.config.share_groups.delivery_count_limit.default,
        record_lock_duration_ms: sources.config.share_groups.record_lock_duration_ms.default,
        refresh_interval: definition.refresh_interval,
        partition_count_max: definition.partition_count_max,
        follows_log_start: definition.follows_log_start,
        principals: definition.principals.clone(),
        imports_schemas: definition.registry.is_some(),
        scope: order.scope,
        accepts_retention: order.accepts_retention,
    })
}

fn convert(report: Report) -> MirrorSync {
    let obstacles = report.verdicts.remarks().iter().filter(|remark| remark.verdict.is_obstacle());
    let mut problems: Vec<_> = obstacles.map(|remark| remark.text.clone()).collect();
    problems.dedup();
    let obstacle_count = problems.len();
    problems.extend(report.verdicts.warnings());

    let expiries = report.expiries.into_iter().map(|(id, expiry)| PartitionExpiry {
        topic: id.topic.to_string(),
        partition: id.partition,
        end: expiry.end.0,
        unread_by: expiry.unread_by,
    });
    let disposable_ends =
        report.disposable_ends.into_iter().map(|(id, end)| (id.topic.to_string(), id.partition, end.0));
    MirrorSync {
        synced_at: report.synced_at,
        is_complete: report.is_complete,
        group_count: report.group_count,
        local_groups: report.local_groups,
        active_groups: report.active_groups,
        acl_count: report.acl_count,
        schema_count: report.schema_count,
        problems,
        obstacle_count,
        verdicts: StateVerdict::encode(&report.verdicts),
        expiries: expiries.collect(),
        disposable_ends: disposable_ends.collect(),
    }
}
