//! The offsets of the source's groups in the mirrored topics.
//!
//! An offset is at most the copy's high watermark, because a higher one would skip the records that are
//! produced after a failover. It has no leader epoch, because consumers would wait for a foreign one forever.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use ottla_metadata::config::is_service_id;
use ottla_metadata::inventory::StateKind;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicPartition};

use super::cluster::{Cluster, Committed, Group};
use super::host::code_of;
use super::round::{Extent, Round, select};

/// Number of groups that are synchronized at a time.
const CONCURRENCY: usize = 16;
/// Maximum number of groups that a report names.
const LISTED_MAX: usize = 20;
/// Maximum size of an offset's metadata, which is the default of `offset.metadata.max.bytes`.
const METADATA_SIZE_MAX: usize = 4_096;
/// Time after which unchanged offsets are committed again, so that they do not expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
/// The errors of a group that has members.
const IN_USE: [ErrorCode; 3] =
    [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::NON_EMPTY_GROUP, ErrorCode::REBALANCE_IN_PROGRESS];

type Offsets = BTreeMap<TopicPartition, Offset>;

/// The offsets that this broker has last written for each group, and the time.
#[derive(Default)]
pub(super) struct Written(BTreeMap<String, (Monotonic, Offsets)>);

enum Outcome {
    /// The group has no offset in a mirrored topic.
    Unrelated,
    Unchanged,
    /// These offsets follow. The flag is set if others do not, because local consumers have moved on.
    Written(Offsets, bool),
    /// The local group has members.
    InUse,
}

/// Returns the ids of the groups that have offsets in the mirrored topics, and in no other local ones. The
/// source may grant rights on those.
pub(super) async fn synchronize(round: &mut Round<'_>, written: &mut Written) -> anyhow::Result<Vec<String>> {
    if round.settings.groups.is_empty() || round.topics.is_empty() {
        return Ok(Vec::new());
    }
    let mut groups = round.source.list_groups().await?;
    groups.retain(|group| !is_service_id(&group.id));
    let groups = select(round.host, groups, |group| &group.id, [&round.settings.groups, ""]).await?;
    let ends = round.ends.clone();
    let mut previous = std::mem::take(&mut written.0);
    let mut related = Vec::new();
    let outcomes = stream::iter(&groups).map(async |group| {
        let mut is_shared = false;
        let outcome = synchronize_group(round, group, &ends, previous.get(&group.id), &mut is_shared).await;
        let is_related = !matches!(outcome, Ok(Outcome::Unrelated) | Err(_));
        (
            group,
            outcome,
            is_shared,
            is_related
                && round.extent == Extent::Everything
                && round.source.has_members(group).await.unwrap_or(true),
        )
    });
    for (group, outcome, is_shared, is_active) in
        outcomes.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await
    {
        let id = &group.id;
        let mut kept = previous.remove(&group.id);
        let list = |ids: &mut Vec<String>| ids.extend((ids.len() < LISTED_MAX).then(|| id.clone()));
        if is_active {
            list(&mut round.report.active_groups);
        }
        match outcome {
            Ok(Outcome::Unrelated) => continue,
            Ok(Outcome::Unchanged) => round.report.group_count += 1,
            Ok(Outcome::Written(offsets, has_moved_on)) => {
                kept = Some((round.host.now().mono, offsets));
                if has_moved_on {
                    list(&mut round.report.local_groups)
                } else {
                    round.report.group_count += 1
                }
            }
            Ok(Outcome::InUse) => list(&mut round.report.local_groups),
            Err(error) => round.report.verdicts.unknown(
                StateKind::GroupOffsets,
                error.context(format!("cannot synchronize the group {id}")),
            ),
        }
        written.0.extend(kept.map(|kept| (id.clone(), kept)));
        related.extend((!is_shared).then(|| id.clone()));
    }
    Ok(related)
}

async fn synchronize_group(
    round: &Round<'_>,
    group: &Group,
    ends: &Offsets,
    written: Option<&(Monotonic, Offsets)>,
    has_other_topics: &mut bool,
) -> anyhow::Result<Outcome> {
    let mut wanted = read(round.source, group).await?;
    wanted.retain(|partition, committed| {
        let Some(end) = ends.get(partition).filter(|_| committed.offset >= Offset::ZERO) else {
            return false;
        };
        committed.offset = committed.offset.min(*end);
        committed.leader_epoch = LeaderEpoch::UNKNOWN;
        if committed.metadata.len() > METADATA_SIZE_MAX {
            committed.metadata.clear();
        }
        true
    });
    if wanted.is_empty() {
        return Ok(Outcome::Unrelated);
    }
    let offsets = |wanted: &BTreeMap<_, Committed>| -> Offsets {
        wanted
            .iter()
            .map(|(partition, it): (&TopicPartition, _)| (partition.clone(), it.offset))
            .collect_map()
    };
    let local = read(round.local, group).await?;
    let count = wanted.len();
    *has_other_topics = local.keys().any(|partition| round.state_of(&partition.topic).is_none());
    let is_fresh = written.is_some_and(|(at, _)| {
        round.extent == Extent::Changes && round.host.now().mono.since(*at) < RENEWAL_INTERVAL
    });
    if is_fresh
        && wanted
            .iter()
            .all(|(partition, it)| local.get(partition).is_some_and(|own| own.offset == it.offset))
    {
        return Ok(Outcome::Unchanged);
    }
    // A higher local offset may be the progress of consumers that have moved here and are restarting. In
    // doubt it is lowered: that repeats records, whereas ignoring a rewind at the source would skip them.
    let mut known = written.map(|(_, known)| known.clone()).unwrap_or_default();
    wanted.retain(|partition, committed| {
        local.get(partition).is_none_or(|local| {
            let is_own =
                local.leader_epoch.0 < 0 && known.get(partition).is_none_or(|it| *it == local.offset);
            local.offset <= committed.offset || is_own
        })
    });
    known.extend(offsets(&wanted));
    known.retain(|partition, _| ends.contains_key(partition));
    let outcome = Outcome::Written(known, wanted.len() < count);
    let result = match group.is_share_group {
        true => round.local.alter_share_offsets(&group.id, &offsets(&wanted)).await,
        false => round.local.commit_offsets(&group.id, &wanted).await,
    };
    match result {
        Err(error) if code_of(&error).is_some_and(|code| IN_USE.contains(&code)) => Ok(Outcome::InUse),
        result => Ok(result.map(|()| outcome)?),
    }
}

/// Returns the offsets of a group in either cluster. Those of a share group are its start offsets.
async fn read(cluster: Cluster<'_>, group: &Group) -> anyhow::Result<BTreeMap<TopicPartition, Committed>> {
    if !group.is_share_group {
        return cluster.offsets(&group.id).await;
    }
    let committed =
        |offset| Committed { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: String::new() };
    let offsets = cluster.share_offsets(&group.id).await?;
    Ok(offsets.into_iter().map(|(partition, start)| (partition, committed(start))).collect_map())
}
