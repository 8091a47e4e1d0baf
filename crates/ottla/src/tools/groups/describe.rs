//! `kafka-consumer-groups --describe`.

use ottla_client::{Admin, GroupDescription, GroupMember, IsolationLevel, OffsetSpec};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::{Failure, HIDDEN, Options, print_table};
use crate::tools::join;

pub async fn run(admin: &Admin, ids: &[&str], options: &Options) -> anyhow::Result<()> {
    // All groups are described first, so that nothing is printed if one of them does not exist.
    let mut groups = Vec::new();
    for id in ids {
        match admin.describe_group(id).await {
            Ok(group) if group.state != "Dead" => groups.push(group),
            Err(error) if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Err(error.into()),
            _ => {
                return Err(Failure(format!(
                    "org.apache.kafka.common.errors.GroupIdNotFoundException: Group {id} not found."
                ))
                .into());
            }
        }
    }

    for mut group in groups {
        match group.state.as_str() {
            "Empty" => eprintln!("\nConsumer group '{}' has no active members.", group.id),
            "Stable" => {}
            _ => eprintln!("\nWarning: Consumer group '{}' is rebalancing.", group.id),
        }

        group.members.iter_mut().for_each(|member| member.assignment.sort());
        match options {
            Options { members: true, .. } => print_members(&group, options.verbose)?,
            Options { state: Some(_), .. } => print_state(admin, &group)?,
            _ => print_offsets(admin, &group, options.verbose).await?,
        }
    }
    Ok(())
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

/// Prints a row for each partition that is assigned to a member or has a committed offset.
async fn print_offsets(admin: &Admin, group: &GroupDescription, is_verbose: bool) -> anyhow::Result<()> {
    let committed = admin.list_group_offsets(&group.id).await?;
    let assigned = group
        .members
        .iter()
        .flat_map(|member| member.assignment.iter().map(move |partition| (partition, member)));
    let owners = assigned.collect_map();
    let partitions = owners.keys().copied().chain(committed.keys()).collect_set();
    let queries: Vec<_> =
        partitions.into_iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    let ends = admin.list_offsets(&queries, IsolationLevel::ReadUncommitted).await.into_iter().collect_map();

    let rows = ends.into_iter().map(|(partition, end)| {
        let own = committed.get(&partition);
        let owner = owners.get(&partition);
        let offset = own.map(|own| own.offset.0);
        let end = end.ok().and_then(|listed| listed.offset).map(|offset| offset.0);
        [
            group.id.clone(),
            partition.topic.to_string(),
            partition.partition.to_string(),
            or_dash(own.map(|own| own.leader_epoch.0).filter(|epoch| *epoch >= 0)),
            or_dash(offset),
            or_dash(end),
            or_dash(offset.zip(end).map(|(offset, end)| end - offset)),
            or_dash(owner.map(|member| &member.id)),
            or_dash(owner.map(|member| &member.host)),
            or_dash(owner.map(|member| &member.client_id)),
        ]
    });

    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", if is_verbose { 15 } else { HIDDEN }),
        ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15),
        ("LAG", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 0),
    ];
    if !queries.is_empty() {
        outln!("");
        print_table(columns, &rows.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Prints a row for each member, whose assignment must be sorted. The epochs and the target assignment are
/// not known, and are printed as `-`.
fn print_members(group: &GroupDescription, is_verbose: bool) -> anyhow::Result<()> {
    let row = |member: &GroupMember| {
        let topics = member.assignment.chunk_by(|a, b| a.topic == b.topic);
        let topics = topics.map(|all| {
            format!("{}:{}", all[0].topic, join(all.iter().map(|assigned| assigned.partition), ","))
        });
        [
            group.id.clone(),
            member.id.clone(),
            or_dash(member.instance_id.as_ref()),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            "-".to_owned(),
            or_dash(Some(join(topics, ";"))),
            "-".to_owned(),
            "-".to_owned(),
        ]
    };

    let width = |is_shown, width| if is_shown { width } else { HIDDEN };
    let columns = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("GROUP-INSTANCE-ID", width(group.members.iter().any(|member| member.instance_id.is_some()), 17)),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", if is_verbose { 15 } else { 16 }),
        ("CURRENT-EPOCH", width(is_verbose, 15)),
        ("CURRENT-ASSIGNMENT", width(is_verbose, 20)),
        ("TARGET-EPOCH", width(is_verbose, 15)),
        ("TARGET-ASSIGNMENT", width(is_verbose, 20)),
    ];
    outln!("");
    print_table(columns, &group.members.iter().map(row).collect::<Vec<_>>())
}

fn print_state(admin: &Admin, group: &GroupDescription) -> anyhow::Result<()> {
    let address =
        or_dash(admin.client().cluster().brokers.get(&group.coordinator).map(|broker| &broker.address));
    let row = [
        group.id.clone(),
        format!("{address}  ({})", group.coordinator),
        or_dash(Some(&group.assignor)),
        group.state.clone(),
        group.members.len().to_string(),
    ];
    outln!("");
    print_table(
        [
            ("GROUP", 15),
            ("COORDINATOR (ID)", 25),
            ("ASSIGNMENT-STRATEGY", 20),
            ("STATE", 20),
            ("#MEMBERS", 0),
        ],
        &[row],
    )
}
