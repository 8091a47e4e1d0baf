//! `ottla mirror promote`.

use std::time::Duration;

use anyhow::{Context, bail};
use ottla_operations::mirror::{Control, Ends, obstacles, select};
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted, list_partitions};
use ottla_reports::mirrors::{Mirror, Status, Topic};
use ottla_reports::report::MirrorSync;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::print_lines;
use crate::cli::PromoteOptions;
use crate::commands::explain::print_notice;
use crate::commands::output::{print, print_json};

/// Maximum time to wait for the topics to become writable.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of topics whose loss is listed.
const LISTED_MAX: usize = 50;

/// The state in which a planned promotion loses nothing.
struct Ready {
    mirror: Mirror,
    ends: Ends,
    sync: MirrorSync,
}

pub(super) async fn run(cluster: &Cluster, options: &PromoteOptions, is_json: bool) -> anyhow::Result<bool> {
    let name = &*options.topics.name;
    let pattern = options.topics.topic.as_deref();
    let control = super::control(cluster, name)?;
    let confirmation = options.confirmation;
    let mut mirror = super::load(cluster, name).await?;
    if mirror.topics.is_empty() && !mirror.selection.topics.is_empty() {
        bail!(
            "the mirror {name} has no topics\n  `ottla mirror status` shows why, and `ottla mirror delete {name}` ends it."
        );
    }
    // An earlier command was interrupted, and only the wait is left.
    let is_planned =
        !options.force && !select(&mirror, pattern)?.iter().all(|it| it.status == Status::Stopping);
    let mut ends = None;
    let mut warnings = Vec::new();
    if is_planned {
        let ready = await_readiness(&control, mirror, options).await?;
        mirror = ready.mirror;
        ends = Some(ready.ends);
        warnings = sync_warnings(&ready.sync);
    } else if options.force {
        warnings = possible_losses(&mirror, &select(&mirror, pattern)?);
    }
    let count = counted(select(&mirror, pattern)?.len(), "topic");
    if !is_json {
        if is_planned {
            print(&format!(
                "the source's producers have stopped, and {count} and their group offsets are complete\n"
            ))?;
        }
        print_lines("warning: ", &warnings)?;
    }
    confirmation
        .confirm(&format!("Make {count} of the mirror {name} writable? That cannot be taken back."))?;
    if is_planned && confirmation.is_needed() {
        // The answer may have taken long.
        let ready = await_readiness(&control, mirror, options).await?;
        mirror = ready.mirror;
        ends = Some(ready.ends);
    }
    let topics = select(&mirror, pattern)?;
    let mut errors = Vec::new();
    if !confirmation.mode.is_dry_run {
        promote(&control, &mirror, pattern, &mut errors).await?;
        if let Some(ends) = ends {
            errors.extend(late_writes(&control, &mirror, &topics, &ends).await);
        }
    }
    if is_json {
        let names: Vec<_> = topics.iter().map(|topic| &topic.name).collect();
        print_json(&json!({ "promoted": names, "warnings": warnings, "errors": errors }))?;
    } else {
        let (done, result) =
            confirmation.mode.select(("promoted", "; clients can now write here"), ("would promote", ""));
        print(&format!("{done} {count} of the mirror {name}{result}\n"))?;
        print_lines("error: ", &errors)?;
    }
    confirmation.mode.finish();
    Ok(errors.is_empty())
}

/// Errors: there is an obstacle for longer than `--wait`.
async fn await_readiness(
    control: &Control<'_>,
    mut mirror: Mirror,
    options: &PromoteOptions,
) -> anyhow::Result<Ready> {
    let name = control.name;
    let pattern = options.topics.topic.as_deref();
    let started = Instant::now();
    let lost =
        || format!("cannot verify the source; if it is lost, run `ottla mirror promote {name} --force`");
    let node = control.broker(Some(&mirror)).await?;
    let mut earlier = control.source_ends(node, &select(&mirror, pattern)?).await.with_context(lost)?;
    loop {
        sleep(options.quiet_time.duration()).await;
        // The offsets are limited to the copies' ends, so those must be complete before they are
        // synchronized.
        mirror = super::load(control.cluster, name).await?;
        let sync = control.synchronize(node).await.with_context(lost)?;
        let topics = select(&mirror, pattern)?;
        let ends = control.source_ends(node, &topics).await.with_context(lost)?;
        let mut obstacles = obstacles(&topics, &earlier, &ends);
        obstacles.extend(sync.problems.iter().take(sync.obstacle_count).cloned());
        if !sync.is_complete && obstacles.is_empty() {
            obstacles.push("the source has new topics or partitions".to_owned());
        }
        if obstacles.is_empty() {
            return Ok(Ready { mirror, ends, sync });
        }
        if started.elapsed() + options.quiet_time.duration() > options.wait.duration() {
            bail!(
                "a promotion now could lose something, so nothing was changed\n  {}\n  Remove these causes, or wait longer \
                 with --wait. --force accepts the loss.",
                obstacles.join("\n  ")
            );
        }
        print_notice(&obstacles[0]);
        earlier = ends;
    }
}

fn sync_warnings(sync: &MirrorSync) -> Vec<String> {
    let warning =
        |ids: &[String], text: &str| (!ids.is_empty()).then(|| format!("{text}: {}", ids.join(", ")));
    let active = warning(
        &sync.active_groups,
        "groups still consume from the source, and may read some records again here",
    );
    active
        .into_iter()
        .chain(warning(
            &sync.local_groups,
            "groups consume here or are further here, and keep their own offsets",
        ))
        .chain(sync.problems.iter().cloned())
        .collect()
}

/// Describes what a forced promotion of `topics` may lose.
fn possible_losses(mirror: &Mirror, topics: &[&Topic]) -> Vec<String> {
    let loss = |topic: &&Topic| {
        let known = topic
            .lag
            .filter(|lag| *lag > 0)
            .map(|lag| format!("at least {}, and ", format::plural(lag, "record")));
        let time = topic.lag_seconds.map_or("since an unknown time".to_owned(), |seconds| {
            format!("in the last {}", format::duration(seconds.ceil().max(1.0)))
        });
        format!("{} may lack {}all that the source got {time}", topic.name, known.unwrap_or_default())
    };
    let mut worst = topics.to_vec();
    worst
        .sort_by_key(|topic| std::cmp::Reverse(topic.lag_seconds.map_or(u64::MAX, |seconds| seconds as u64)));
    let mut losses: Vec<_> = worst.iter().take(LISTED_MAX).map(loss).collect();
    if topics.len() > LISTED_MAX {
        losses.push(format!("{} more topics are less far behind", topics.len() - LISTED_MAX));
    }
    let open = topics.iter().flat_map(|topic| &topic.partitions).filter(|it| it.has_open_transaction);
    let open: Vec<_> = open.map(|it| format!("{}-{}", it.topic, it.partition)).collect();
    if !open.is_empty() {
        losses.push(format!("open transactions are aborted in partitions: {}", list_partitions(&open)));
    }
    let synced_at = mirror.sync.as_ref().and_then(|sync| sync.synced_at);
    let age = synced_at.map_or("an unknown time".to_owned(), |at| {
        format::duration(((format::now() - at) / 1_000).max(1) as f64)
    });
    losses
        .push(format!("group offsets were last synchronized {age} ago, so consumers may read records again"));
    losses.push("a transaction may be committed in one partition and not in another".to_owned());
    losses
}

async fn promote(
    control: &Control<'_>,
    mirror: &Mirror,
    pattern: Option<&str>,
    errors: &mut Vec<String>,
) -> anyhow::Result<()> {
    control.begin_promotion(mirror, pattern).await?;
    let left = control.await_promotion(&select(mirror, pattern)?, PROMOTION_TIMEOUT).await?;
    if pattern.is_some() {
        return Ok(());
    }
    match left.filter(|left| !left.topics.is_empty()) {
        Some(left) => {
            let names: Vec<_> = left.topics.into_iter().map(|topic| topic.name).collect();
            errors.push(format!(
                "topics were mirrored meanwhile, and need the command again: {}",
                list_partitions(&names)
            ));
        }
        None => control.remove().await?,
    }
    errors.extend(super::end_import(control.cluster, mirror).await.err().map(|error| format!("{error:#}")));
    Ok(())
}

/// Reports the records that the source got between the last check and the promotion, or since.
async fn late_writes(
    control: &Control<'_>,
    mirror: &Mirror,
    topics: &[&Topic],
    before: &Ends,
) -> Option<String> {
    let ends = control.source_ends(control.broker(Some(mirror)).await.ok()?, topics).await.ok()?;
    let moved = ends.iter().filter(|(key, now)| before.get(key).is_none_or(|before| before.end < now.end));
    let moved: Vec<_> = moved.map(|((topic, index), _)| format!("{topic}-{index}")).collect();
    let partitions = list_partitions(&moved);
    (!moved.is_empty()).then(|| {
        format!("a producer has written to the source since the check, which the copy may lack: {partitions}")
    })
}
