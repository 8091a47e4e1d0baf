//! The heartbeats of a Streams thread. Source: Kafka 4.4 `StreamsGroupHeartbeatRequestManager`.
//!
//! Each source topic has a subtopology of the same name, and the first of them is stateful. A task keeps its
//! identity when its topic is created again.

use ottla_coordinator::group::{GroupRequest, GroupResponse};
use ottla_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};
use ottla_protocol::messages::streams_group_heartbeat_response::TaskIds as AssignedTasks;

use super::catalog::{CHANGELOG, Partition, Partitions, TOPICS, indexes_by, topic_index};
use super::member::{GROUP, Protocol, REBALANCE_TIMEOUT_MS, Request};
use super::modern::{Assignment, Dialect, Heartbeat};

pub const DIALECT: Dialect = Dialect { request, read };

fn request(heartbeat: &Heartbeat<'_>) -> Request {
    let Protocol::Streams { process_id } = &heartbeat.settings.protocol else {
        panic!("not a Streams thread")
    };
    let is_joining = heartbeat.epoch == 0;
    let request = StreamsGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: heartbeat.member_id.to_owned(),
        member_epoch: heartbeat.epoch,
        instance_id: heartbeat.settings.instance_id.clone(),
        rebalance_timeout_ms: if is_joining { REBALANCE_TIMEOUT_MS } else { -1 },
        topology: is_joining.then(|| topology(heartbeat.settings.subscription.topics)),
        process_id: is_joining.then(|| process_id.clone()),
        client_tags: is_joining.then(Vec::new),
        active_tasks: heartbeat.owned.map(|owned| task_ids(&owned.active)),
        standby_tasks: heartbeat.owned.map(|owned| task_ids(&owned.standby)),
        warmup_tasks: heartbeat.owned.map(|_| Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    };
    (1, GroupRequest::StreamsGroupHeartbeat(Box::new(request)))
}

fn topology(sources: &[usize]) -> Topology {
    let subtopologies = sources.iter().map(|topic| {
        let changelog =
            (*topic == 0).then(|| TopicInfo { name: CHANGELOG.to_owned(), ..TopicInfo::default() });
        Subtopology {
            subtopology_id: TOPICS[*topic].to_owned(),
            source_topics: vec![TOPICS[*topic].to_owned()],
            state_changelog_topics: changelog.into_iter().collect(),
            ..Subtopology::default()
        }
    });
    Topology { epoch: 0, subtopologies: subtopologies.collect() }
}

fn task_ids(tasks: &Partitions) -> Vec<TaskIds> {
    let subtopologies = indexes_by(tasks, |task| TOPICS[task.topic]).into_iter();
    subtopologies.map(|(id, partitions)| TaskIds { subtopology_id: id.to_owned(), partitions }).collect()
}

fn read(response: GroupResponse) -> (i32, Option<Assignment>) {
    let GroupResponse::StreamsGroupHeartbeat(heartbeat) = response else { panic!("{response:?}") };
    let response = heartbeat.response;
    let assignment = response.active_tasks.map(|active| Assignment {
        active: tasks(&active),
        standby: tasks(&response.standby_tasks.expect("a response has all kinds of tasks, or none")),
    });
    (response.member_epoch, assignment)
}

fn tasks(assigned: &[AssignedTasks]) -> Partitions {
    let tasks = assigned.iter().flat_map(|tasks| {
        let topic = topic_index(&tasks.subtopology_id);
        tasks.partitions.iter().map(move |index| Partition { topic, incarnation: 0, index: *index })
    });
    tasks.collect()
}
