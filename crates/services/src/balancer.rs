//! The host of the [`Balancer`], on the node of the active controller (docs/design/operations.md#balancer).

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use ottla_balancer::{Balancer, Obstacle, Requests, Status};
use ottla_client::Client;
use ottla_metadata::config::{ConfigValue, broker_def};
use ottla_metadata::inventory::StateKind;
use ottla_monitor::{Monitor, Sources};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use ottla_protocol::types::BrokerId;
use ottla_reports::report::{BalancerReport, MoveReport};

use super::Definition;

pub(super) const SERVICE: Definition = Definition {
    name: "balancer",
    state: &[StateKind::Placement, StateKind::ClusterConfigs],
    has_role,
    run: |context| Box::pin(run(context.monitor)),
};

/// Timeout of each request, with its retries.
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after a failure until the next step.
const BACKOFF: Duration = Duration::from_secs(1);
/// Time for which requests fail before that is reported. A broker that dies causes a few failures.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(60);
/// Maximum number of moves in a report.
const MOVES_MAX: usize = 50;

fn has_role(sources: &Sources) -> bool {
    sources.control_plane.borrow().status.is_active_controller
        && sources.image().cluster.brokers.len() > 1
        && is_on(sources, "ottla.balancer.enable")
}

fn is_on(sources: &Sources, key: &str) -> bool {
    let layers = sources.config_resolver.layers(&sources.image());
    broker_def(key).and_then(|def| layers.value(def)) == Some(ConfigValue::Boolean(true))
}

/// Removes the report when the service stops.
struct Reporter(Arc<Monitor>);

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.set_balancer(None);
    }
}

async fn run(monitor: Arc<Monitor>) {
    let reporter = Reporter(monitor);
    let sources = &reporter.0.sources;

    let mut balancer = Balancer::new(is_on(sources, "auto.leader.rebalance.enable"));
    let mut client = None;
    // The time of the first of a series of failures, and the last error.
    let mut failure = None::<(Instant, String)>;

    loop {
        let image = sources.image();
        let before = balancer.status().clone();
        let Ok(config) = sources.config_resolver.broker(&image) else {
            tokio::time::sleep(BACKOFF).await;
            continue;
        };

        let requests = balancer.step(&image, &config.balancer, sources.host.now().mono);
        log_changes(&before, balancer.status());
        let error = failure.as_ref().filter(|(since, _)| since.elapsed() >= FAILURE_TIME_MIN);
        reporter.0.set_balancer(Some(report(balancer.status(), error.map(|(_, error)| error.clone()))));

        let is_complete_round = !requests.measure.is_empty();
        match send(sources, &mut client, &mut balancer, requests).await {
            // Other steps may send nothing, so only one that has measured the brokers ends the series.
            Ok(()) if is_complete_round => failure = None,
            Ok(()) => {}
            Err(error) => {
                let since = failure.take().map(|(since, _)| since);
                let error = format!("{error:#}");
                if since.is_none() {
                    tracing::info!(error, "a request of the balancer has failed; retrying");
                }

                // The brokers' addresses or this node's credentials may have changed.
                client = None;
                failure = Some((since.unwrap_or_else(Instant::now), error));
                tokio::time::sleep(BACKOFF).await;
            }
        }

        let deadline = balancer.poll_deadline();
        let now = sources.host.now().mono;
        tokio::time::sleep(deadline.since(now.min(deadline))).await;
    }
}

/// Sends the requests of one step, and passes the measurements to `balancer`. It connects if there is no
/// `client`.
async fn send(
    sources: &Sources,
    client: &mut Option<Client>,
    balancer: &mut Balancer,
    requests: Requests,
) -> anyhow::Result<()> {
    let client = match client {
        Some(client) => client,
        None => client.insert(sources.connect(|options| options.api_timeout = API_TIMEOUT).await?),
    };

    let check = |code: i16, what: &str| {
        // The next step repeats a request that the cluster has overtaken.
        let is_overtaken = [ErrorCode::INVALID_UPDATE_VERSION, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]
            .contains(&ErrorCode(code));
        ensure!(
            code == 0 || is_overtaken,
            "cannot {what}: {}",
            ErrorCode(code).message().trim_end_matches('.')
        );
        Ok(())
    };

    // A broker that cannot be measured does not hold up the other requests. Its error is returned last.
    let describe =
        async |id: BrokerId| (id, client.send_to(id, &DescribeLogDirsRequest { topics: None }).await);
    let mut result = Ok(());
    for (id, response) in join_all(requests.measure.into_iter().map(describe)).await {
        let measured = response.with_context(|| format!("cannot measure broker {id}")).and_then(|response| {
            balancer.on_log_dirs(&sources.image(), id, &response, sources.host.now().mono);
            check(response.error_code, "describe log directories")
        });
        result = result.and(measured);
    }

    if let Some(request) = &requests.reassign {
        let response = client.send_to_any(request).await?;
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check(partition.error_code, "reassign partitions")?;
        }
        check(response.error_code, "reassign partitions")?;
    }
    if let Some(request) = &requests.elect {
        check(client.send_to_any(request).await?.error_code, "elect leaders")?;
    }
    if let Some(request) = &requests.configure {
        let response = client.send_to_any(request).await?;
        for resource in &response.responses {
            check(resource.error_code, "list the full brokers")?;
        }
    }
    result
}

fn log_changes(before: &Status, after: &Status) {
    if before.reason == after.reason {
        return;
    }

    match &after.reason {
        Some(reason) => {
            tracing::info!(%reason, partitions = after.queued_count, bytes = after.remaining_size, "balancer is moving partitions");
        }
        None => tracing::info!(moves_in_total = after.started_count, "balancer's plan has ended"),
    }
}

fn report(status: &Status, error: Option<String>) -> BalancerReport {
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    let moves = status.moves.iter().take(MOVES_MAX).map(|progress| MoveReport {
        topic: progress.partition.topic.to_string(),
        partition: progress.partition.partition,
        from: ids(&progress.removing),
        to: ids(&progress.adding),
        size_bytes: progress.size,
        copied_bytes: progress.copied,
        stalled_seconds: progress.stalled_for.as_secs_f64(),
    });
    BalancerReport {
        reason: status.reason.as_ref().map(ToString::to_string),
        waiting_for: status.obstacle.as_ref().map(ToString::to_string),
        is_rebuild_blocked: matches!(
            status.obstacle,
            Some(Obstacle::Irreplaceable(..) | Obstacle::NoSpace(..))
        ),
        error,
        moves: moves.collect(),
        moving_count: status.moves.len(),
        queued_count: status.queued_count,
        remaining_bytes: status.remaining_size,
        remaining_seconds: status.remaining_time.as_secs_f64(),
        started_count: status.started_count,
    }
}
