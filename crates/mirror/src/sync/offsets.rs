//! The progress of the source's groups in the copies: committed offsets, and the state of share groups.
//!
//! For each group, a round reads its ledger, its local progress and the source's, in that order. If the
//! [`Plan`] has changes, it checks the source's identity again, and then performs them.

mod late;
mod ledger;
mod plan;
mod progress;
mod share;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use futures_util::stream::{self, StreamExt};
use ottla_coordinator::group::commit_condition;
use ottla_metadata::config::is_service_id;
use ottla_metadata::config::queues::REDRIVE_GROUP_SUFFIX;
use ottla_metadata::inventory::StateKind;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{Offset, TopicPartition};

pub use self::late::changed_groups;
use self::ledger::Ledger;
use self::plan::{Comparison, Plan};
use self::progress::{ByPartition, Progress, Reading};
use super::cluster::{Cluster, Group, Position, To};
use super::host::code_of;
use super::round::{Extent, Round, select};

/// Number of groups that are synchronized at a time.
const CONCURRENCY: usize = 16;
/// Maximum number of groups that a report names.
const LISTED_MAX: usize = 20;
/// Time after which unchanged offsets are committed again, so that they do not expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
/// The errors of a group that has members.
const IN_USE: [ErrorCode; 4] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::NON_EMPTY_GROUP,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC,
];

/// The time of the next renewal of the offsets.
#[derive(Default)]
pub(super) struct Renewal(Monotonic);

/// A selected group that one of the clusters lists. Groups of different types are different candidates.
struct Candidate<'a> {
    group: &'a Group,
    at_source: Option<&'a Group>,
    here: Option<&'a Group>,
}

/// The result for one group.
#[derive(Default)]
struct Outcome {
    /// The first offset that the source's group needs, in each copy in which it has progress.
    offsets: Vec<(TopicPartition, Offset)>,
    /// The local group keeps progress of its own in a copy.
    keeps_own: bool,
    /// The local group has progress in topics that are no copies of this mirror.
    has_other_topics: bool,
    /// The source's group has members. Only a promotion looks for them.
    is_active: bool,
    /// See [`Reading::caveat`].
    caveat: Option<&'static str>,
}

/// Synchronizes the progress of all selected groups. Returns the ids of the groups that have offsets in the
/// mirrored topics, and in no other local ones. The source's ACLs may grant rights on those groups.
pub(super) async fn synchronize(round: &mut Round<'_>, renewal: &mut Renewal) -> anyhow::Result<Vec<String>> {
    if round.settings.groups.is_empty() || round.ends.is_empty() {
        return Ok(Vec::new());
    }

    let at_source = selected_groups(round, round.source).await?;
    let here = selected_groups(round, round.local).await?;
    if round.metadata.topics.get("__consumer_offsets").is_some_and(|topic| topic.partitions.contains(&None)) {
        let text = "a group coordinator of the source is offline, so its groups are not listed";
        round.report.verdicts.unknown(StateKind::GroupOffsets, text);
    }

    let now = round.host.now().mono;
    let renews = round.extent == Extent::Everything || renewal.0 <= now;
    if renews {
        renewal.0 = now + RENEWAL_INTERVAL;
    }

    // The groups that the source lacks come first, because one of another type may need their id.
    let candidate = |group| Candidate { group, at_source: find(&at_source, group), here: find(&here, group) };
    let unlisted: Vec<_> = here.values().map(candidate).filter(|found| found.at_source.is_none()).collect();
    let listed: Vec<_> = at_source.values().map(candidate).collect();

    let mut related = Vec::new();
    for candidates in [unlisted, listed] {
        let steps = stream::iter(&candidates).map(|candidate| synchronize_group(round, candidate, renews));
        let outcomes: Vec<_> = steps.buffered(CONCURRENCY).collect().await;

        for (Candidate { group, .. }, outcome) in candidates.iter().zip(outcomes) {
            if outcome.as_ref().is_ok_and(|outcome| !outcome.offsets.is_empty() && !outcome.has_other_topics)
            {
                related.push(group.id.clone());
            }
            report(round, group, outcome);
        }
    }
    Ok(related)
}

/// Returns the groups that match the mirror's pattern, and those with the redrive progress of such a group.
async fn selected_groups(round: &Round<'_>, cluster: Cluster<'_>) -> anyhow::Result<BTreeMap<String, Group>> {
    let mut groups = cluster.list_groups().await?;
    groups.retain(|group| !is_service_id(&group.id));
    let redrives: Vec<_> =
        groups.iter().filter(|group| group.id.ends_with(REDRIVE_GROUP_SUFFIX)).cloned().collect();

    let patterns = [&*round.settings.groups, ""];
    let groups = select(round.host, groups, |group| &group.id, patterns).await?;
    let redrives =
        select(round.host, redrives, |group| group.id.trim_end_matches(REDRIVE_GROUP_SUFFIX), patterns)
            .await?;
    Ok(groups.into_iter().chain(redrives).map(|group| (group.id.clone(), group)).collect_map())
}

/// Returns the one of `groups` with the id and the type of `group`.
fn find<'a>(groups: &'a BTreeMap<String, Group>, group: &Group) -> Option<&'a Group> {
    groups.get(&group.id).filter(|found| found.is_share_group == group.is_share_group)
}

/// Adds the outcome for one group to the round's report.
fn report(round: &mut Round<'_>, group: &Group, outcome: anyhow::Result<Outcome>) {
    let id = &group.id;
    let report = &mut round.report;
    let kind = if group.is_share_group {
        StateKind::ShareState
    } else if id.ends_with(REDRIVE_GROUP_SUFFIX) {
        StateKind::RedriveProgress
    } else {
        StateKind::GroupOffsets
    };
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            return report.verdicts.unknown(kind, format!("cannot synchronize the group {id}: {error:#}"));
        }
    };

    if !outcome.offsets.is_empty() && !outcome.keeps_own {
        report.group_count += 1;
    }
    if outcome.keeps_own && report.local_groups.len() < LISTED_MAX {
        report.local_groups.push(id.clone());
    }
    if outcome.is_active && report.active_groups.len() < LISTED_MAX {
        report.active_groups.push(id.clone());
    }

    for (partition, offset) in outcome.offsets {
        if round.slowest_groups.get(&partition).is_none_or(|(lowest, _)| offset < *lowest) {
            round.slowest_groups.insert(partition, (offset, id.clone()));
        }
    }

    // A caveat is normal while the source's workers run.
    if round.extent == Extent::Everything
        && let Some(caveat) = outcome.caveat
    {
        report.verdicts.unknown(kind, format!("the group {id} {caveat}"));
    }
}

async fn synchronize_group(
    round: &Round<'_>,
    candidate: &Candidate<'_>,
    renews: bool,
) -> anyhow::Result<Outcome> {
    let group = candidate.group;

    // Most groups of a large source have nothing to do with the copies.
    if candidate.here.is_none() && read(round, round.source, group).await?.is_empty() {
        return Ok(Outcome::default());
    }

    // The ledger must be read before the source. If another synchronizer writes newer progress after this
    // reading, it raises the ledger's version. This one, whose reading of the source may be older, then fails
    // to update the ledger, and so writes nothing.
    let ledger = Ledger::load(round, group).await?;
    if candidate.at_source.is_none() && ledger.is_empty() {
        return Ok(Outcome::default());
    }

    // A listing omits the groups that are moving, or that the user may not describe. Only the response of the
    // group's coordinator proves that an offset is gone.
    let local = read(round, round.local, group).await?;
    let source = read(round, round.source, group).await?;
    let plan =
        Comparison { source: &source, local: &local, ledger: &ledger, ends: &round.ends, renews }.plan();

    let mut outcome = Outcome {
        offsets: source.progress.iter().map(|(id, progress)| (id.clone(), progress.offset())).collect(),
        keeps_own: plan.keeps_own,
        has_other_topics: local.others.iter().any(|partition| round.state_of(&partition.topic).is_none()),
        is_active: false,
        caveat: source.caveat,
    };
    if !outcome.offsets.is_empty()
        && round.extent == Extent::Everything
        && let Some(listed) = candidate.at_source
    {
        outcome.is_active = round.source.has_members(listed).await?;
    }

    if plan.is_empty() {
        return Ok(outcome);
    }
    if let Some(listed) = candidate.here
        && round.local.has_members(listed).await?
    {
        return Ok(Outcome { keeps_own: true, ..outcome });
    }

    check_ends(round, &plan, &local.progress).await?;
    check_source(round, group, &plan).await?;
    match perform(round, candidate, &plan, &local, &ledger).await {
        Err(error) if code_of(&error).is_some_and(|code| IN_USE.contains(&code)) => {
            Ok(Outcome { keeps_own: true, ..outcome })
        }
        Err(error) if code_of(&error) == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
            Err(error.context("this cluster has a group of another type with that id, so delete that one"))
        }
        result => result.map(|()| outcome),
    }
}

async fn read(round: &Round<'_>, cluster: Cluster<'_>, group: &Group) -> anyhow::Result<Reading> {
    if group.is_share_group {
        return share::read(round, cluster, &group.id).await;
    }

    let mut reading = Reading::default();
    for (partition, committed) in cluster.offsets(&group.id).await? {
        if round.ends.contains_key(&partition) {
            reading.progress.insert(partition, Progress::Committed(committed));
        } else {
            reading.others.insert(partition);
        }
    }
    Ok(reading)
}

/// Checks that `plan` does not lower progress to an outdated end. While this round was stalled, the copy may
/// have grown, and another synchronizer may have written progress beyond [`Round::ends`]. Lowering is right
/// only if the progress is also beyond the copy's current end, as it is after a truncation.
async fn check_ends(round: &Round<'_>, plan: &Plan, local: &ByPartition) -> anyhow::Result<()> {
    let mut cut: Vec<_> = plan.writes.keys().cloned().collect();
    cut.retain(|partition| {
        local.get(partition).is_some_and(|progress| progress.end() > round.ends[partition])
    });

    for (partition, end) in round.local.list_offsets(&cut, Position::End).await {
        ensure!(local[&partition].end() > end?, "a later synchronization has passed this one in {partition}");
    }
    Ok(())
}

/// Checks that the group's coordinator at the source still has the logs that were confirmed for this round.
/// Offsets also vanish from its response when their topic is deleted, or hidden by an ACL.
async fn check_source(round: &Round<'_>, group: &Group, plan: &Plan) -> anyhow::Result<()> {
    let partitions = || plan.writes.keys().chain(&plan.removals);
    let names = partitions().map(|partition| &*partition.topic).collect_set().into_iter().collect();
    let current = round.source.metadata_from(To::Coordinator(&group.id), Some(names)).await?;

    ensure!(current.cluster_id == round.metadata.cluster_id, "the source is now another cluster");
    for partition in partitions() {
        let is_same = current.log_identity(partition) == round.metadata.log_identity(partition);
        ensure!(is_same, "{partition} has a new leader at the source, or is gone");
    }
    Ok(())
}

/// Performs `plan`. The ledger is extended first and reduced last, so it covers all that the mirror has
/// written, wherever the round is interrupted.
async fn perform(
    round: &Round<'_>,
    candidate: &Candidate<'_>,
    plan: &Plan,
    local: &Reading,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let id = &candidate.group.id;
    round.local.commit_offsets(&ledger.id, &ledger.entries_for(&plan.writes, &local.progress)).await?;

    if candidate.group.is_share_group {
        share::write(round, id, plan, &local.progress).await?;
    } else {
        round.local.delete_offsets(id, &plan.removals).await?;
        commit(round, id, &plan.writes, &local.progress).await?;
    }

    let is_emptied =
        plan.writes.is_empty() && plan.removals.len() == local.progress.len() && local.others.is_empty();
    if is_emptied && candidate.at_source.is_none() {
        round.local.delete_group(id).await?;
    }

    round.local.delete_offsets(&ledger.id, &plan.forgotten).await
}

/// Commits `writes`, on the condition that their partitions still have the offsets in `local`.
async fn commit(
    round: &Round<'_>,
    group: &str,
    writes: &ByPartition,
    local: &ByPartition,
) -> anyhow::Result<()> {
    let mut offsets = BTreeMap::new();
    let mut expected = Vec::new();
    for (partition, progress) in writes {
        let Progress::Committed(committed) = progress else {
            unreachable!("a group has one kind of progress")
        };
        offsets.insert(partition.clone(), committed.clone());
        expected.push(local.get(partition).map_or(Offset::UNKNOWN, Progress::offset));
    }
    round.local.commit_offsets_as(group, commit_condition(&expected), &offsets).await
}
