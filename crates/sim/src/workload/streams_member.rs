//! The heartbeats of a streams group (KIP-1071). Its topology has one subtopology, so that an active task is
//! a partition of its source.

use ottla_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, Topology,
};
use ottla_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

use super::EVENTS;
use super::consumer_member::{Heartbeat, HeartbeatState, REBALANCE_MS};

const SUBTOPOLOGY: &str = "0";

impl Heartbeat for StreamsGroupHeartbeatRequest {
    const GROUP: &str = "streams";

    fn of(HeartbeatState { membership, owned, is_full, .. }: HeartbeatState<'_>) -> Self {
        let subtopology = Subtopology {
            subtopology_id: SUBTOPOLOGY.to_owned(),
            source_topics: vec![EVENTS.to_owned()],
            ..Default::default()
        };
        let tasks = (!owned.is_empty())
            .then(|| TaskIds { subtopology_id: SUBTOPOLOGY.to_owned(), partitions: owned });
        Self {
            group_id: Self::GROUP.to_owned(),
            member_id: membership.member_id.clone(),
            member_epoch: membership.generation,
            rebalance_timeout_ms: if is_full { REBALANCE_MS } else { -1 },
            topology: (membership.generation == 0)
                .then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
            process_id: is_full.then(|| membership.member_id.clone()),
            active_tasks: Some(tasks.into_iter().collect()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        }
    }

    fn error_code(response: &StreamsGroupHeartbeatResponse) -> i16 {
        response.error_code
    }

    fn assignment(response: StreamsGroupHeartbeatResponse) -> (i32, Option<Vec<i32>>) {
        let tasks =
            response.active_tasks.map(|tasks| tasks.into_iter().flat_map(|ids| ids.partitions).collect());
        (response.member_epoch, tasks)
    }
}
