//! Text format of streams group scenarios: parses heartbeats, and renders responses and records.
//!
//! A topology is `0:in+more>rep/1:<rep^log`: for each subtopology its id, source topics, `>` the repartition
//! topics that it writes, `<` those that it reads, `^` its changelogs; `rep*4` has a fixed number of
//! partitions. Topics that are joined are in braces: `0:{a+b}`. Tasks are `0:0,1+1:2`, or `none`.

use ottla_coordinator::group::StreamsHeartbeat;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey;
use ottla_protocol::messages::streams_group_current_member_assignment_value::{
    StreamsGroupCurrentMemberAssignmentValue, TaskIds as CurrentTasks,
};
use ottla_protocol::messages::streams_group_describe_response::{Assignment, DescribedGroup};
use ottla_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TaskOffset, TopicInfo,
    Topology,
};
use ottla_protocol::messages::streams_group_member_metadata_key::StreamsGroupMemberMetadataKey;
use ottla_protocol::messages::streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
use ottla_protocol::messages::streams_group_metadata_key::StreamsGroupMetadataKey;
use ottla_protocol::messages::streams_group_metadata_value::StreamsGroupMetadataValue;
use ottla_protocol::messages::streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey;
use ottla_protocol::messages::streams_group_target_assignment_member_value::StreamsGroupTargetAssignmentMemberValue;
use ottla_protocol::messages::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
use ottla_protocol::messages::streams_group_topology_value::StreamsGroupTopologyValue;

fn names(text: &str) -> Vec<String> {
    text.split('+').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn topics(text: &str) -> Vec<TopicInfo> {
    let topics = names(text).into_iter().map(|name| {
        let (name, partitions) = name.split_once('*').unwrap_or((&name, "0"));
        TopicInfo { name: name.to_owned(), partitions: partitions.parse().unwrap(), ..TopicInfo::default() }
    });
    topics.collect()
}

fn subtopology(text: &str, is_reversed: bool) -> Subtopology {
    let (id, text) = text.split_once(':').unwrap();
    let is_joined = text.contains('{');
    let text = text.replace(['{', '}'], "");
    let mut parts = [(' ', String::new())].to_vec();
    for c in text.chars() {
        if "><^".contains(c) {
            parts.push((c, String::new()));
        } else {
            parts.last_mut().unwrap().1.push(c);
        }
    }
    let part = |mark: char| {
        parts.iter().filter(|(c, _)| *c == mark).map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("+")
    };
    let source_topics = names(&part(' '));
    let repartition = topics(&part('<'));
    let all = |count: usize| {
        let indexes = 0..i16::try_from(count).unwrap();
        if is_reversed { indexes.rev().collect() } else { indexes.collect() }
    };
    let joined = CopartitionGroup {
        source_topics: all(source_topics.len()),
        repartition_source_topics: all(repartition.len()),
        ..CopartitionGroup::default()
    };
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics,
        repartition_sink_topics: names(&part('>')),
        repartition_source_topics: repartition,
        state_changelog_topics: topics(&part('^')),
        copartition_groups: is_joined.then_some(joined).into_iter().collect(),
        ..Subtopology::default()
    }
}

fn tasks(text: &str) -> Vec<TaskIds> {
    let tasks = text.split('+').filter(|tasks| *tasks != "none").map(|tasks| {
        let (id, partitions) = tasks.split_once(':').unwrap();
        let partitions = partitions.split(',').map(|partition| partition.parse().unwrap()).collect();
        TaskIds { subtopology_id: id.to_owned(), partitions }
    });
    tasks.collect()
}

fn task_offsets(text: &str) -> Vec<TaskOffset> {
    let mut offsets = Vec::new();
    for TaskIds { subtopology_id, partitions } in tasks(text) {
        for partition in partitions {
            offsets.push(TaskOffset { subtopology_id: subtopology_id.clone(), partition, offset: 100 });
        }
    }
    offsets
}

/// Parses a heartbeat: `stream a epoch=0 [topology=..] [process=p] [owned=0:0] [standby=0:1] [endpoint=h]
/// [instance=i] [rack=r] [stored=0:1]`. `stored` are the tasks whose state the member has on its disk.
/// `shutdown` requests an application shutdown, and `reversed` reverses the order of the joined topics.
pub fn heartbeat(group: &str, plain: &[&str], keyed: &[(&str, &str)]) -> StreamsGroupHeartbeatRequest {
    let get = |wanted: &str| keyed.iter().find(|(key, _)| *key == wanted).map(|(_, value)| *value);
    let epoch: i32 = get("epoch").unwrap().parse().unwrap();
    let is_joining = epoch == 0;
    let topology = get("topology").or(is_joining.then_some("0:in"));
    let owned = get("owned").or(is_joining.then_some("none"));
    let member = plain[0];
    StreamsGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        endpoint_information_epoch: get("endpoints").map_or(-1, |epoch| epoch.parse().unwrap()),
        instance_id: get("instance").map(str::to_owned),
        rack_id: get("rack").map(str::to_owned),
        rebalance_timeout_ms: if is_joining { 60_000 } else { -1 },
        topology: topology.map(|text| Topology {
            epoch: get("version").map_or(0, |epoch| epoch.parse().unwrap()),
            subtopologies: text
                .split('/')
                .map(|text| subtopology(text, plain.contains(&"reversed")))
                .collect(),
        }),
        active_tasks: owned.map(tasks),
        standby_tasks: owned.map(|_| tasks(get("standby").unwrap_or("none"))),
        warmup_tasks: owned.map(|_| Vec::new()),
        process_id: is_joining.then(|| get("process").unwrap_or(member).to_owned()),
        user_endpoint: get("endpoint").map(|host| Endpoint { host: host.to_owned(), port: 80 }),
        client_tags: is_joining.then(Vec::new),
        task_offsets: get("stored").map(task_offsets),
        shutdown_application: plain.contains(&"shutdown"),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

fn show_tasks<'a>(tasks: impl Iterator<Item = (&'a String, &'a Vec<i32>)>) -> String {
    let shown = tasks.map(|(id, partitions)| {
        let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
        format!("{id}:{}", partitions.join(","))
    });
    shown.collect::<Vec<_>>().join("+")
}

fn joined(active: String, standby: &str) -> String {
    match (active.is_empty(), standby.is_empty()) {
        (true, true) => "nothing".to_owned(),
        (_, true) => active,
        (true, false) => format!("({standby})"),
        (false, false) => format!("{active} ({standby})"),
    }
}

/// Renders a heartbeat response, followed by the internal topics to create.
pub fn show_heartbeat(heartbeat: &StreamsHeartbeat) -> String {
    let StreamsHeartbeat { response, missing_topics } = heartbeat;
    if response.error_code != 0 {
        return ErrorCode(response.error_code).name().to_owned();
    }
    let has = response.active_tasks.as_ref().map(|active| {
        let active = show_tasks(active.iter().map(|t| (&t.subtopology_id, &t.partitions)));
        let standby = response.standby_tasks.iter().flatten();
        let standby = show_tasks(standby.map(|t| (&t.subtopology_id, &t.partitions)));
        format!(" has {}", joined(active, &standby))
    });
    let status = response.status.iter().flatten().map(|status| format!(" status {}", status.status_code));
    let endpoints = response.partitions_by_user_endpoint.iter().flatten().map(|endpoint| {
        let partitions = endpoint.active_partitions.iter().map(|p| (&p.topic, &p.partitions));
        format!(" {}={}", endpoint.user_endpoint.host, show_tasks(partitions))
    });
    let create =
        missing_topics.iter().map(|topic| format!(" create {}*{}", topic.name, topic.num_partitions));
    format!(
        "epoch {}{}{}{}{}",
        response.member_epoch,
        has.unwrap_or_default(),
        status.collect::<String>(),
        endpoints.collect::<String>(),
        create.collect::<String>()
    )
}

/// Renders a described group.
pub fn show_group(group: &DescribedGroup) -> String {
    if group.error_code != 0 {
        let error = ErrorCode(group.error_code).name();
        return format!("{error} {}", group.error_message.as_deref().unwrap_or_default());
    }
    let list = |assignment: &Assignment| {
        let tasks = |tasks: &[ottla_protocol::messages::streams_group_describe_response::TaskIds]| {
            show_tasks(tasks.iter().map(|t| (&t.subtopology_id, &t.partitions)))
        };
        joined(tasks(&assignment.active_tasks), &tasks(&assignment.standby_tasks))
    };
    let members = group.members.iter().map(|member| {
        let has = list(&member.assignment);
        let wants = list(&member.target_assignment);
        let wants = if has == wants { String::new() } else { format!(" wants {wants}") };
        let rack = member.rack_id.as_ref().map(|rack| format!(" in rack {rack}")).unwrap_or_default();
        format!("{} @{} {has}{wants}{rack}", member.member_id, member.member_epoch)
    });
    let members = members.collect::<Vec<_>>().join(", ");
    format!(
        "{} {} {}/{} ({members})",
        group.group_id, group.group_state, group.assignment_epoch, group.group_epoch
    )
}

fn read<M: Message>(bytes: &[u8]) -> M {
    M::from_bytes(&bytes[2..], 0).unwrap()
}

/// Renders one record of a streams group.
pub fn show_record(record_type: i16, key: &[u8], value: Option<&[u8]>) -> String {
    match record_type {
        17 => {
            let group = read::<StreamsGroupMetadataKey>(key).group_id;
            let Some(value) = value else { return format!("{group} gone") };
            let value: StreamsGroupMetadataValue = read(value);
            let not_ready = if value.validated_topology_epoch < 0 { " not ready" } else { "" };
            format!("{group} epoch {}{not_ready}", value.epoch)
        }
        19 => {
            let member = read::<StreamsGroupMemberMetadataKey>(key).member_id;
            let Some(value) = value else { return format!("{member} member gone") };
            let value: StreamsGroupMemberMetadataValue = read(value);
            format!("{member} in {}", value.process_id)
        }
        20 => {
            let Some(value) = value else { return "target gone".to_owned() };
            let value: StreamsGroupTargetAssignmentMetadataValue = read(value);
            format!("target epoch {}", value.assignment_epoch)
        }
        21 => {
            let member = read::<StreamsGroupTargetAssignmentMemberKey>(key).member_id;
            let Some(value) = value else { return format!("{member} target gone") };
            let value: StreamsGroupTargetAssignmentMemberValue = read(value);
            let active = show_tasks(value.active_tasks.iter().map(|t| (&t.subtopology_id, &t.partitions)));
            let standby = show_tasks(value.standby_tasks.iter().map(|t| (&t.subtopology_id, &t.partitions)));
            format!("{member} wants {}", joined(active, &standby))
        }
        22 => {
            let member = read::<StreamsGroupCurrentMemberAssignmentKey>(key).member_id;
            let Some(value) = value else { return format!("{member} current gone") };
            let value: StreamsGroupCurrentMemberAssignmentValue = read(value);
            let tasks = |tasks: &[CurrentTasks]| {
                show_tasks(tasks.iter().map(|tasks| (&tasks.subtopology_id, &tasks.partitions)))
            };
            let state = ["", " unrevoked", " unreleased"][usize::try_from(value.state - 1).unwrap()];
            let has = joined(tasks(&value.active_tasks), &tasks(&value.standby_tasks));
            let pending = joined(
                tasks(&value.active_tasks_pending_revocation),
                &tasks(&value.standby_tasks_pending_revocation),
            );
            let pending = if pending == "nothing" { String::new() } else { format!(" gives up {pending}") };
            format!("{member} @{}{state} has {has}{pending}", value.member_epoch)
        }
        _ => {
            let Some(value) = value else { return "topology gone".to_owned() };
            let value: StreamsGroupTopologyValue = read(value);
            format!("topology of {}", value.subtopologies.len())
        }
    }
}
