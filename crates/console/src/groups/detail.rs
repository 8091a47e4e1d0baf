//! The model of one group: its members from Kafka's APIs, and its lag from its coordinator's monitor.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::{GroupDescription, GroupMember};
use ottla_protocol::collect::CollectTree;
use ottla_reports::json;
use ottla_reports::report::{
    Finding, FindingsQuery, GroupQuery, GroupSummary, LagSample, PartitionLag, Rebalance, Subject,
};
use ottla_reports::{Cluster, Unavailable};
use serde::Serialize;

use super::{COORDINATOR_TIMEOUT, check_exists};
use crate::error::within;
use crate::view::{ListParams, Paged, Table};
use crate::{HttpError, blocking};

/// Maximum number of members that a partition names, and the maximum size in bytes of their ids there.
const OWNERS_MAX: usize = 10;
const OWNER_ID_SIZE_MAX: usize = 255;

/// Maximum number of assigned partitions in a response, over all members. Each repeats the name of its topic.
const ASSIGNMENTS_MAX: usize = 10_000;

/// One group. The filter and the page apply to each of its lists.
#[derive(Serialize)]
pub(super) struct Group {
    #[serde(flatten)]
    pub summary: GroupSummary,
    pub protocol_type: String,
    pub assignor: String,
    pub coordinator: i32,
    pub findings: Vec<Finding>,
    pub history: Vec<LagSample>,
    pub partitions: Paged<Partition>,
    pub members: Paged<Member>,
    pub rebalances: Paged<Rebalance>,
    pub unavailable: Vec<Unavailable>,
}

/// The progress in a partition, and the members that read it. Only a share group has several.
#[derive(Serialize)]
pub(super) struct Partition {
    #[serde(flatten)]
    pub progress: PartitionLag,
    /// The ids of the first members, at most [`OWNERS_MAX`].
    pub member_ids: Vec<String>,
    pub member_count: usize,
}

/// A member of the group, with its assignment and its lag.
#[derive(Serialize)]
pub(super) struct Member {
    #[serde(flatten)]
    pub member: json::Member,
    /// Number of all assigned partitions.
    pub assignment_count: usize,
    /// The indexes of all of them by topic, for the page.
    #[serde(skip)]
    pub topics: BTreeMap<Arc<str>, Vec<i32>>,
    /// The sum over the assigned partitions whose lag is known.
    pub lag: Option<u64>,
}

/// A member before it is known whether the page shows it.
pub(super) struct MemberLag<'a> {
    member: &'a GroupMember,
    /// The sum over the assigned partitions whose lag is known, in records.
    lag: Option<u64>,
}

pub(super) async fn load(cluster: &Cluster, id: &str, params: &ListParams) -> Result<Group, HttpError> {
    check_exists(cluster, id).await?;

    let mut described = within(COORDINATOR_TIMEOUT, cluster.admin().describe_group(id)).await?;
    let coordinator = described.coordinator;

    let query = GroupQuery { id: id.to_owned() };
    let (report, findings) =
        tokio::join!(cluster.query(coordinator, &query), cluster.query(coordinator, &FindingsQuery {}));

    // The members are known even if the monitor does not respond, so that is reported, and is no error.
    let failure = report.as_ref().err().or(findings.as_ref().err());
    let unavailable = failure.map(|error| Unavailable::new(coordinator.0, error.to_string()));

    // A new group has no report until the next sample.
    let mut report = report.ok().flatten().unwrap_or_default();

    let mut findings = findings.unwrap_or_default();
    findings.retain(|finding| matches!(&finding.subject, Subject::Group(group) if group == id));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));

    report.rebalances.retain(|rebalance| {
        let names = [&rebalance.member_id, &rebalance.client_id, &rebalance.host];
        params.matches(&rebalance.cause) || names.into_iter().flatten().any(|name| params.matches(name))
    });

    let params = params.clone();
    blocking::run(move || {
        // The leader of a classic group can assign a partition any number of times. Count it only once.
        for member in &mut described.members {
            member.assignment.sort_unstable();
            member.assignment.dedup();
        }

        Ok(Group {
            members: members(&described, &report.partitions, &params)?,
            partitions: partitions(&described, report.partitions, &params)?,
            rebalances: rebalance_columns().select(&params, report.rebalances)?,
            summary: GroupSummary {
                id: described.id,
                kind: described.group_type,
                state: described.state,
                member_count: described.members.len(),
                ..report.summary
            },
            protocol_type: described.protocol_type,
            assignor: described.assignor,
            coordinator: coordinator.0,
            findings,
            history: report.history,
            unavailable: unavailable.into_iter().collect(),
        })
    })
    .await?
}

pub(super) fn partition_columns() -> Table<'static, Partition> {
    Table::<Partition>::new("topic")
        .text("Topic", "topic", |row| &row.progress.topic)
        .number("Partition", "partition", |row| row.progress.partition)
        .number("Lag", "lag", |row| row.progress.lag)
        .number("Time lag", "behind_seconds", |row| row.progress.lag_seconds)
        .number("Offset", "committed_offset", |row| row.progress.offset)
        .number("End offset", "end_offset", |row| row.progress.end_offset)
        .text("Member", "member_ids", |row| row.member_ids.first().map_or("", String::as_str))
}

/// Returns the columns of the members, each with its lag. Only those of the page become a [`Member`].
pub(super) fn member_columns<'a>() -> Table<'a, MemberLag<'a>> {
    Table::<MemberLag<'a>>::new("client_id")
        .parameter("sort_members")
        .text("Client", "client_id", |row| &row.member.client_id)
        .text("Host", "host", |row| &row.member.host)
        .ranked("Assignment", "assignment_count", |row| row.member.assignment.len())
        .number("Lag", "lag", |row| row.lag)
        .text("Member", "member_id", |row| &row.member.id)
}

pub(super) fn rebalance_columns() -> Table<'static, Rebalance> {
    Table::<Rebalance>::new("-at")
        .parameter("sort_rebalances")
        .ranked("Time", "at", |rebalance| rebalance.at)
        .number("Epoch", "epoch", |rebalance| rebalance.epoch)
        .text("Cause", "cause", |rebalance| &rebalance.cause)
        .text("Client", "client_id", |rebalance| rebalance.client_id.as_deref().unwrap_or_default())
        .text("Host", "host", |rebalance| rebalance.host.as_deref().unwrap_or_default())
        .text("Member", "member_id", |rebalance| rebalance.member_id.as_deref().unwrap_or_default())
}

/// Returns one page of the partitions that match the filter, each with the members that it is assigned to.
fn partitions(
    group: &GroupDescription,
    mut lags: Vec<PartitionLag>,
    params: &ListParams,
) -> Result<Paged<Partition>, HttpError> {
    lags.retain(|lag| params.matches(&format!("{}-{}", lag.topic, lag.partition)));
    let rows =
        lags.into_iter().map(|progress| Partition { progress, member_ids: Vec::new(), member_count: 0 });
    let mut rows: Vec<_> = rows.collect();

    // Index the rows by partition, so that one pass over all assignments fills in their owners.
    let mut owners = rows
        .iter_mut()
        .map(|row| {
            (
                (row.progress.topic.as_str(), row.progress.partition),
                (&mut row.member_ids, &mut row.member_count),
            )
        })
        .collect_map();

    for member in &group.members {
        for assigned in &member.assignment {
            let Some((ids, count)) = owners.get_mut(&(&*assigned.topic, assigned.partition)) else {
                continue;
            };
            **count += 1;
            if ids.len() < OWNERS_MAX {
                let is_kept = |(at, _): &(usize, char)| *at < OWNER_ID_SIZE_MAX;
                ids.push(member.id.char_indices().take_while(is_kept).map(|(_, letter)| letter).collect());
            }
        }
    }

    partition_columns().select(params, rows)
}

/// Returns one page of the members that match the filter. Only these get a copy of their assignment.
fn members(
    group: &GroupDescription,
    lags: &[PartitionLag],
    params: &ListParams,
) -> Result<Paged<Member>, HttpError> {
    let lags = lags.iter().map(|row| ((row.topic.as_str(), row.partition), row.lag)).collect_map();
    let lag_of = |member: &GroupMember| {
        let known = member
            .assignment
            .iter()
            .filter_map(|assigned| *lags.get(&(&*assigned.topic, assigned.partition))?);
        known.reduce(u64::saturating_add)
    };

    let mut members = Vec::new();
    for member in &group.members {
        if [&member.id, &member.client_id, &member.host].iter().any(|text| params.matches(text)) {
            members.push(MemberLag { member, lag: lag_of(member) });
        }
    }
    members.sort_by(|a, b| a.member.id.cmp(&b.member.id));

    let Paged { items, total, page, limit } = member_columns().select(params, members)?;

    // The members of a page share `ASSIGNMENTS_MAX` equally, which bounds the size of the JSON.
    let describe = |MemberLag { member, lag }: MemberLag<'_>| {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for assigned in &member.assignment {
            topics.entry(Arc::clone(&assigned.topic)).or_default().push(assigned.partition);
        }
        Member {
            member: json::Member::new(member, ASSIGNMENTS_MAX / params.limit.max(1)),
            assignment_count: member.assignment.len(),
            topics,
            lag,
        }
    };
    Ok(Paged { items: items.into_iter().map(describe).collect(), total, page, limit })
}
