//! `ottla mirror promote`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, bail};
use ottla_metadata::inventory::{Operation, StateKind, Verdicts};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_operations::mirror::{Choices, Comparison, Control, LaterStart, Surplus, names_of, select};
use ottla_protocol::collect::CollectTree;
use ottla_reports::Cluster;
use ottla_reports::format::{self, counted, list_partitions};
use ottla_reports::mirrors::{Mirror, Status, Topic};
use ottla_reports::report::StateVerdict;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::print_lines;
use super::schemas::{Ending, end_copy, end_import, mode_warning};
use crate::cli::{AcceptedState, DeletedRecords, PromoteOptions};
use crate::commands::explain::print_notice;
use crate::commands::output::{print, print_json};

/// Maximum time to wait for the topics to become writable.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of topics whose loss is listed.
const LISTED_MAX: usize = 50;

/// Compares the copy with its source unless `--force` is given, and makes its topics writable. Returns
/// `false` if the promotion has begun, but has met an error.
pub(super) async fn run(cluster: &Cluster, options: &PromoteOptions, is_json: bool) -> anyhow::Result<bool> {
    let name = &*options.topics.name;
    let pattern = options.topics.topic.as_deref();
    let control = super::control(cluster, name)?;
    let confirmation = options.confirmation;
    let mut mirror = super::load_whole(cluster, name).await?;
    if mirror.topics.is_empty() && !mirror.selection.topics.is_empty() {
        bail!(
            "the mirror {name} has no topics\n  `ottla mirror status` shows why, and `ottla mirror delete {name}` ends it."
        );
    }

    // If all topics are stopping, an earlier command was interrupted, and only the wait is left.
    let has_begun = select(&mirror, pattern)?.iter().all(|topic| topic.status == Status::Stopping);

    // The proof is a comparison with the source that has found no obstacle.
    let mut proof = None;
    if !options.force && !has_begun {
        proof = Some(await_readiness(&control, &mut mirror, options).await?);
    }

    let mut warnings = collect_warnings(&mirror, options, proof.as_ref())?;
    if options.force {
        warnings.extend(control.repeated_releases(&mirror, pattern).await);
    }

    let count = counted(select(&mirror, pattern)?.len(), "topic");
    if !is_json {
        if proof.is_some() {
            let result = if warnings.is_empty() { "is complete" } else { "agrees, apart from the following" };
            print(&format!("the source's producers have stopped, and the copy of {count} {result}\n"))?;
        }
        print_lines("warning: ", &warnings)?;
        print_lines("note: ", proof.as_ref().and_then(deletion_note).as_slice())?;
        print_lines("note: ", &[Operation::Promotion.note()])?;
    }

    confirmation
        .confirm(&format!("Make {count} of the mirror {name} writable? That cannot be taken back."))?;
    if proof.is_some() && confirmation.is_needed() {
        // The prompt may have been open for a long time, so compare again.
        proof = Some(await_readiness(&control, &mut mirror, options).await?);
    }

    let mut final_warnings =
        if proof.is_some() { collect_warnings(&mirror, options, proof.as_ref())? } else { warnings.clone() };
    let mut errors = Vec::new();
    if !confirmation.mode.is_dry_run {
        if let Some(proof) = &mut proof {
            // This comes first, so that a promotion which is interrupted serves no deleted record either.
            control.raise_starts(&mirror, &proof.starts).await?;
            promote(&control, &mirror, pattern, Ending::Complete, &mut errors).await?;
            final_warnings.extend(finish_planned(&control, &mirror, options, proof, &mut errors).await);
        } else {
            promote(&control, &mirror, pattern, Ending::Unchecked, &mut errors).await?;
        }

        let has_ended_import = mirror.imports_schemas && pattern.is_none();
        if has_ended_import || select(&mirror, pattern)?.iter().any(|topic| topic.name == SCHEMAS) {
            final_warnings.extend(mode_warning(cluster).await);
        }
    }

    if is_json {
        let starts = proof.iter().flat_map(|proof| &proof.starts);
        let starts: BTreeMap<_, _> = starts.map(|(id, start)| (id.to_string(), start.0)).collect_map();
        let names: Vec<_> = select(&mirror, pattern)?.into_iter().map(|topic| &topic.name).collect();
        let verdicts = match proof {
            Some(proof) if errors.is_empty() => proof.verdicts,
            _ => Verdicts::default(),
        };
        let rows = StateVerdict::encode(&verdicts);
        print_json(
            &json!({ "promoted": names, "verdicts": rows, "deleted_before": starts, "warnings": final_warnings, "errors": errors }),
        )?;
    } else {
        let unseen: Vec<_> = final_warnings.into_iter().filter(|text| !warnings.contains(text)).collect();
        print_lines("warning: ", &unseen)?;

        let (done, result) =
            confirmation.mode.select(("promoted", "; clients can now write here"), ("would promote", ""));
        print(&format!("{done} {count} of the mirror {name}{result}\n"))?;
        print_lines("error: ", &errors)?;
    }
    confirmation.mode.finish();
    Ok(errors.is_empty())
}

/// Returns the decisions that `options` make.
fn choices(options: &PromoteOptions) -> Choices {
    let kind = |state: &AcceptedState| match state {
        AcceptedState::TopicConfigs => StateKind::TopicConfigs,
        AcceptedState::GroupConfigs => StateKind::GroupConfigs,
        AcceptedState::GroupOffsets => StateKind::GroupOffsets,
        AcceptedState::DelayCheckpoints => StateKind::DelayCheckpoints,
        AcceptedState::Schemas => StateKind::Schemas,
    };
    let surplus = |fate| match fate {
        DeletedRecords::Delete => Surplus::Deleted,
        DeletedRecords::Keep => Surplus::Kept,
    };

    Choices {
        later_start: if options.accept_expired { LaterStart::Accepted } else { LaterStart::Refused },
        surplus: options.deleted_records.map(surplus),
        accepted: options.accept.iter().map(kind).collect(),
    }
}

/// Names the records that a promotion with `proof` deletes, if there are any.
fn deletion_note(proof: &Comparison) -> Option<String> {
    if proof.starts.is_empty() {
        return None;
    }

    Some(format!(
        "the promotion deletes the records that the source has deleted, unless you add `--deleted-records keep`: {}",
        names_of(&proof.starts)
    ))
}

/// Compares the topics of a planned promotion with the source once more. Adds each problem to `errors`, and
/// returns the warning about groups that have moved, if the operator has accepted that.
async fn finish_planned(
    control: &Control<'_>,
    mirror: &Mirror,
    options: &PromoteOptions,
    proof: &mut Comparison,
    errors: &mut Vec<String>,
) -> Option<String> {
    let pattern = options.topics.topic.as_deref();
    let results = [
        control.check_starts(&proof.starts).await,
        // The source may have received records between the comparison and the promotion.
        control.check_late_writes(mirror, pattern, &proof.ranges).await,
    ];
    errors.extend(results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));

    let error = control.check_late_progress(mirror, &proof.ranges).await.err()?;
    if options.accept.contains(&AcceptedState::GroupOffsets) {
        proof.verdicts.stays_behind(StateKind::GroupOffsets, &error);
        Some(format!("{error:#}"))
    } else {
        errors.push(format!("{error:#}"));
        None
    }
}

/// Returns the first comparison without an obstacle, and sets `mirror` to the state that was compared.
///
/// Errors: there is an obstacle for longer than `--wait`.
async fn await_readiness(
    control: &Control<'_>,
    mirror: &mut Mirror,
    options: &PromoteOptions,
) -> anyhow::Result<Comparison> {
    let name = control.name;
    let pattern = options.topics.topic.as_deref();
    let choices = choices(options);
    let lost = |error: anyhow::Error| {
        anyhow!(
            "cannot verify the source: {error:#}\n  If it is lost, run `ottla mirror promote {name} --force`."
        )
    };

    // Each comparison looks back over one quiet time, in which the source's offsets must not have changed.
    let started = Instant::now();
    let mut earlier = control.source_ranges(mirror, pattern).await.map_err(lost)?;
    loop {
        sleep(options.quiet_time.duration()).await;
        *mirror = super::load(control.cluster, name).await?;
        let comparison = control.compare(mirror, pattern, &earlier, &choices).await.map_err(lost)?;

        control.check_links(mirror, pattern).await?;

        let obstacles = comparison.verdicts.obstacles();
        if obstacles.is_empty() {
            return Ok(comparison);
        }

        // Give up if one more quiet time would exceed `--wait`.
        if started.elapsed() + options.quiet_time.duration() > options.wait.duration() {
            bail!(
                "a promotion now could lose or repeat something, so nothing was changed\n  {}\n  Remove these causes, or wait longer \
                 with --wait. --force accepts the loss.",
                obstacles.join("\n  ")
            );
        }

        print_notice(&obstacles[0]);
        earlier = comparison.ranges;
    }
}

/// Describes all that the promotion leaves behind or has not compared, beyond what every promotion does.
fn collect_warnings(
    mirror: &Mirror,
    options: &PromoteOptions,
    proof: Option<&Comparison>,
) -> anyhow::Result<Vec<String>> {
    let topics = select(mirror, options.topics.topic.as_deref())?;
    if options.force {
        return Ok(possible_losses(mirror, &topics));
    }

    let mut warnings = proof.map(|proof| proof.verdicts.warnings()).unwrap_or_default();
    let stopping = topics.iter().filter(|topic| topic.status == Status::Stopping);
    let stopping: Vec<_> = stopping.map(|topic| topic.name.clone()).collect();
    if !stopping.is_empty() {
        let names = list_partitions(&stopping);
        warnings
            .push(format!("topics were not compared, because their promotion had begun earlier: {names}"));
    }
    Ok(warnings)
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

    let open =
        topics.iter().flat_map(|topic| &topic.partitions).filter(|partition| partition.has_open_transaction);
    let open: Vec<_> = open.map(|partition| format!("{}-{}", partition.topic, partition.partition)).collect();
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

    for topic in topics.iter().filter(|topic| topic.status == Status::Failed).take(LISTED_MAX) {
        let failure = topic.partitions.iter().find_map(|partition| partition.failure.as_ref());
        losses.extend(failure.map(|failure| format!("{} has failed: {}", topic.name, failure.reason)));
    }

    let held = topics.iter().filter(|topic| topic.cleanup_hold.is_some() || topic.status == Status::Paused);
    let held: Vec<_> = held.map(|topic| topic.name.clone()).collect();
    if !held.is_empty() {
        let names = list_partitions(&held);
        losses.push(format!(
            "retention and compaction resume, with configs that may be outdated, in topics: {names}"
        ));
    }

    if mirror.imports_schemas || topics.iter().any(|topic| topic.name == SCHEMAS) {
        losses.push("the newest schemas may be missing; new ones get ids far above the source's".to_owned());
    }
    if mirror.selection.groups != ".*" {
        losses.push(format!("groups that do not match `{}` stay behind", mirror.selection.groups));
    }
    if !mirror.selection.has_acls {
        losses.push("any ACLs stay behind, because the mirror was started without --acls".to_owned());
    }

    let problems = mirror.sync.iter().flat_map(|sync| &sync.problems);
    losses.extend(problems.map(|problem| format!("in the last synchronization: {problem}")));
    losses
        .push("nothing was compared with the source, so any of its recent changes may be missing".to_owned());
    losses
}

/// Makes the selected topics writable, and removes the mirror if all of it is promoted. A problem that leaves
/// the topics writable is added to `errors`.
async fn promote(
    control: &Control<'_>,
    mirror: &Mirror,
    pattern: Option<&str>,
    ending: Ending,
    errors: &mut Vec<String>,
) -> anyhow::Result<()> {
    control.begin_promotion(mirror, pattern).await?;
    let waited = control.await_promotion(&select(mirror, pattern)?, PROMOTION_TIMEOUT).await;

    // The nodes complete a promotion that has timed out, but they do not end the import.
    if select(mirror, pattern)?.iter().any(|topic| topic.name == SCHEMAS) {
        end_copy(control.cluster, mirror, ending).await;
    } else if pattern.is_none() {
        errors.extend(
            end_import(control.cluster, mirror, ending).await.err().map(|error| format!("{error:#}")),
        );
    }

    let left = waited?;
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
    Ok(())
}
