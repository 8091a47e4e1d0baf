//! The offsets of the source's groups in the mirrored topics.
//!
//! An offset is at most the copy's high watermark, because a higher one would skip the records that are
//! produced after a failover. It has no leader epoch, because consumers would wait for a foreign one forever.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use ottla_client::{CommittedOffset, GroupListing, IsolationLevel, Offset, OffsetSpec, TopicPartition};
use ottla_metadata::config::is_service_id;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::types::LeaderEpoch;
use tokio::time::Instant;

use super::sync::{Extent, Round, select};

/// Number of groups that are synchronized at a time, and the maximum of all.
const CONCURRENCY: usize = 16;
const GROUPS_MAX: usize = 100_000;
/// Maximum number of groups that a report names, and the maximum length of a group id.
const LISTED_MAX: usize = 20;
const ID_SIZE_MAX: usize = 1_000;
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
pub(super) struct Written(BTreeMap<String, (Instant, Offsets)>);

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
pub(super) async fn synchronize(
    round: &mut Round<'_>,
    written: &mut Written,
    extent: Extent,
) -> anyhow::Result<Vec<String>> {
    if round.settings.groups.is_empty() || round.topics.is_empty() {
        return Ok(Vec::new());
    }
    let mut groups = round.source.admin().list_groups().await?;
    anyhow::ensure!(groups.len() <= GROUPS_MAX, "the source has more than {GROUPS_MAX} groups");
    groups.retain(|group| !is_service_id(&group.id) && (1..=ID_SIZE_MAX).contains(&group.id.len()));
    let groups = select(groups, |group| &group.id, [&round.settings.groups, ""]).await?;
    let ends = local_ends(round).await?;
    let mut previous = std::mem::take(&mut written.0);
    let mut related = Vec::new();
    let outcomes = stream::iter(&groups).map(async |group| {
        let mut is_shared = false;
        let outcome =
            synchronize_group(round, group, &ends, previous.get(&group.id), extent, &mut is_shared).await;
        let is_related = !matches!(outcome, Ok(Outcome::Unrelated) | Err(_));
        (
            group,
            outcome,
            is_shared,
            is_related && extent == Extent::Everything && has_members(round, group).await,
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
                kept = Some((Instant::now(), offsets));
                if has_moved_on {
                    list(&mut round.report.local_groups)
                } else {
                    round.report.group_count += 1
                }
            }
            Ok(Outcome::InUse) => list(&mut round.report.local_groups),
            Err(error) => round.add_problem(&error.context(format!("cannot synchronize the group {id}"))),
        }
        written.0.extend(kept.map(|kept| (id.clone(), kept)));
        related.extend((!is_shared).then(|| id.clone()));
    }
    Ok(related)
}

/// Returns the high watermarks of the copies. A partition that has none now keeps its offsets for this round.
async fn local_ends(round: &mut Round<'_>) -> anyhow::Result<Offsets> {
    let copies = round.topics.iter().filter_map(|topic| round.image.topics.by_name(&topic.name));
    let partitions = copies.flat_map(|topic| {
        topic
            .partitions
            .keys()
            .map(|index| (TopicPartition::new(topic.name.clone(), *index), OffsetSpec::Latest))
    });
    let partitions = partitions.collect::<Vec<_>>();
    let mut ends = Offsets::new();
    let mut failure = None;
    for (partition, result) in
        round.local.admin().list_offsets(&partitions, IsolationLevel::ReadUncommitted).await
    {
        match result {
            Ok(listed) => ends.extend(listed.offset.map(|end| (partition, end))),
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure {
        round.add_problem(&anyhow::Error::from(error).context("some offsets do not follow"));
    }
    Ok(ends)
}

async fn synchronize_group(
    round: &Round<'_>,
    group: &GroupListing,
    ends: &Offsets,
    written: Option<&(Instant, Offsets)>,
    extent: Extent,
    has_other_topics: &mut bool,
) -> anyhow::Result<Outcome> {
    let mut wanted = read(&round.source, group).await?;
    wanted.retain(|partition, committed| {
        let Some(end) = ends.get(partition).filter(|_| committed.offset >= Offset::ZERO) else {
            return false;
        };
        committed.offset = committed.offset.min(*end);
        committed.leader_epoch = LeaderEpoch::UNKNOWN;
        committed.metadata.take_if(|metadata| metadata.len() > METADATA_SIZE_MAX);
        true
    });
    if wanted.is_empty() {
        return Ok(Outcome::Unrelated);
    }
    let offsets = |wanted: &BTreeMap<_, CommittedOffset>| -> Offsets {
        wanted
            .iter()
            .map(|(partition, it): (&TopicPartition, _)| (partition.clone(), it.offset))
            .collect_map()
    };
    let local = read(&round.local, group).await?;
    let count = wanted.len();
    *has_other_topics = local.keys().any(|partition| round.state_of(&partition.topic).is_none());
    let is_fresh =
        written.is_some_and(|(at, _)| extent == Extent::Changes && at.elapsed() < RENEWAL_INTERVAL);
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
    let admin = round.local.admin();
    let id = &group.id;
    let results = match is_share_group(group) {
        _ if wanted.is_empty() => return Ok(outcome),
        true => admin.alter_share_group_offsets(id, &offsets(&wanted).into_iter().collect::<Vec<_>>()).await,
        false => admin.commit_group_offsets(id, &wanted.into_iter().collect::<Vec<_>>()).await,
    };
    match results.and_then(|results| results.into_iter().try_for_each(|(_, result)| result)) {
        Err(error) if error.code().is_some_and(|code| IN_USE.contains(&code)) => Ok(Outcome::InUse),
        result => Ok(result.map(|()| outcome)?),
    }
}

/// Returns the offsets of a group in either cluster. Those of a share group are its start offsets.
async fn read(
    client: &ottla_client::Client,
    group: &GroupListing,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ottla_client::Error> {
    let committed = |offset| CommittedOffset { offset, leader_epoch: LeaderEpoch::UNKNOWN, metadata: None };
    let result = match is_share_group(group) {
        true => (client.admin().list_share_group_offsets(&group.id).await).map(|offsets| {
            offsets.into_iter().map(|(partition, it)| (partition, committed(it.start))).collect_map()
        }),
        false => client.admin().list_group_offsets(&group.id).await,
    };
    result.or_else(|error| {
        if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) { Ok(BTreeMap::new()) } else { Err(error) }
    })
}

fn is_share_group(group: &GroupListing) -> bool {
    group.protocol_type == "share"
}

/// Kafka lists the state of a group only from 2.6 on.
async fn has_members(round: &Round<'_>, group: &GroupListing) -> bool {
    match &*group.state {
        "" => round.source.admin().describe_group(&group.id).await.is_ok_and(|it| !it.members.is_empty()),
        state => !["Empty", "Dead"].contains(&state),
    }
}
