//! Topology descriptions and task offsets of streams groups, which the coordinator keeps only in memory.

use ottla_coordinator::group::{
    BatchContents, GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, Record,
};
use ottla_coordinator::memory::MemoryBudget;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Message;
use ottla_protocol::messages::streams_group_describe_response::DescribedGroup;
use ottla_protocol::messages::streams_group_heartbeat_request::{StreamsGroupHeartbeatRequest, TaskOffset};
use ottla_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use ottla_protocol::messages::streams_group_metadata_value::StreamsGroupMetadataValue;
use ottla_protocol::messages::streams_group_topology_description_update_request::{
    StreamsGroupTopologyDescriptionUpdateRequest as Update, TopologyDescription,
    TopologyDescriptionGlobalStore, TopologyDescriptionNode as Node, TopologyDescriptionSubtopology,
};

use super::streams_text;
use super::topics::Topics;
use crate::host::Host;

const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;
const FAILED: ErrorCode = ErrorCode::STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED;
/// The key of the metadata record of the group `g`.
const METADATA_KEY: &[u8] = b"\0\x11\0\x01g";

/// A coordinator whose log commits at once. No timer fires, so sessions do not expire.
struct Fixture {
    host: Host<GroupCoordinator>,
    config: GroupConfigs,
    memory: MemoryBudget,
    topics: Topics,
}

impl Fixture {
    fn new(stores_descriptions: bool) -> Self {
        let mut config = GroupConfigs::default();
        config.streams_groups.stores_topology_descriptions = stores_descriptions;
        let memory = MemoryBudget::default();
        let topics = Topics::default();
        let host =
            Host::started(GroupCoordinator::with_memory(config.clone(), 1, memory.clone()), topics.image());
        Self { host, config, memory, topics }
    }

    /// Returns a coordinator that stores descriptions, with the member `a`, from which one has been
    /// requested.
    fn with_member() -> Self {
        let mut host = Self::new(true);
        assert!(host.is_requested("a"));
        host
    }

    fn restart(&mut self) {
        self.host.coordinator = GroupCoordinator::with_memory(self.config.clone(), 1, self.memory.clone());
        self.host.load(self.topics.image());
    }

    fn advance(&mut self, seconds: i64) {
        self.host.now_ms += seconds * 1_000;
    }

    fn exhaust_memory(&mut self) {
        self.host.coordinator.set_limits(self.config.batch_size_max, self.memory.usage.used());
    }

    fn heartbeat(
        &mut self,
        version: i16,
        request: StreamsGroupHeartbeatRequest,
    ) -> StreamsGroupHeartbeatResponse {
        match self.host.call(version, GroupRequest::StreamsGroupHeartbeat(Box::new(request))) {
            GroupResponse::StreamsGroupHeartbeat(heartbeat) => heartbeat.response,
            other => panic!("{other:?}"),
        }
    }

    /// Joins or rejoins, and returns `true` if the response requests the description.
    fn is_requested(&mut self, member: &str) -> bool {
        let response = self.heartbeat(1, join(member, "1"));
        assert_eq!(response.error_message, None);
        response.topology_description_required
    }

    fn leave(&mut self, member: &str) {
        let request = streams_text::heartbeat("g", &[member], &[("epoch", "-1")]);
        assert_eq!(self.heartbeat(1, request).error_code, 0);
    }

    fn send(&mut self, update: Update) -> (ErrorCode, String) {
        match self.host.call(0, GroupRequest::StreamsGroupTopologyDescriptionUpdate(Box::new(update))) {
            GroupResponse::StreamsGroupTopologyDescriptionUpdate(response) => {
                (ErrorCode(response.error_code), response.error_message.unwrap_or_default())
            }
            other => panic!("{other:?}"),
        }
    }

    fn describe(&mut self, include_description: bool) -> DescribedGroup {
        let groups = vec!["g".to_owned()];
        match self.host.call(1, GroupRequest::StreamsGroupDescribe { groups, include_description }) {
            GroupResponse::StreamsGroupDescribe(mut groups) => groups.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn status(&mut self) -> i8 {
        self.describe(true).topology_description_status
    }

    fn last_metadata(&self) -> StreamsGroupMetadataValue {
        let record = self.host.records().rfind(|record| record.key == METADATA_KEY).unwrap();
        StreamsGroupMetadataValue::from_bytes(&record.value.as_ref().unwrap()[2..], 0).unwrap()
    }
}

fn join(member: &str, topology_epoch: &str) -> StreamsGroupHeartbeatRequest {
    streams_text::heartbeat("g", &[member], &[("epoch", "0"), ("version", topology_epoch)])
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn node(name: &str, node_type: i8, successors: &[&str]) -> Node {
    Node { name: name.to_owned(), node_type, successors: names(successors), ..Node::default() }
}

fn update(nodes: Vec<Node>) -> Update {
    let subtopologies = vec![TopologyDescriptionSubtopology { subtopology_id: "0".to_owned(), nodes }];
    Update {
        group_id: "g".to_owned(),
        member_id: "a".to_owned(),
        topology_epoch: 1,
        topology_description: TopologyDescription { subtopologies, global_stores: Vec::new() },
    }
}

fn chain(length: usize) -> Update {
    let links = (1..length).map(|index| node(&index.to_string(), 2, &[&(index + 1).to_string()]));
    update(links.chain([node(&length.to_string(), 3, &[])]).collect())
}

fn with_global_store(mut update: Update, source: Node, processor: Node) -> Update {
    update.topology_description.global_stores.push(TopologyDescriptionGlobalStore { source, processor });
    update
}

fn task_offsets(offsets: &[(i32, i64)]) -> Vec<TaskOffset> {
    let task = |&(partition, offset)| TaskOffset { subtopology_id: "0".to_owned(), partition, offset };
    offsets.iter().map(task).collect()
}

#[test]
fn description_is_returned_without_duplicates_and_fields_of_other_node_types() {
    let graph = |topics: &[&str], sink_stores: &[&str]| {
        let nodes = vec![
            Node { source_topics: names(topics), ..node("source", 1, &["count", "sink"]) },
            Node { stores: names(&["counts"]), ..node("count", 2, &["sink"]) },
            Node { sink_topic: Some("out".to_owned()), stores: names(sink_stores), ..node("sink", 3, &[]) },
        ];
        with_global_store(update(nodes), node("global", 1, &["table"]), node("table", 2, &[]))
    };
    let mut fixture = Fixture::with_member();
    assert_eq!(fixture.status(), NOT_STORED);
    assert_eq!(fixture.send(graph(&["in", "also", "in"], &["x"])), (ErrorCode::NONE, String::new()));
    let group = fixture.describe(true);
    assert_eq!(group.topology_description_status, AVAILABLE);
    // The request and the response have distinct types with the same names and fields.
    let expected = Some(graph(&["in", "also"], &[]).topology_description);
    assert_eq!(format!("{:?}", group.topology_description), format!("{expected:?}"));
    let group = fixture.describe(false);
    assert_eq!((group.topology_description_status, group.topology_description), (0, None));
    fixture.advance(7_200);
    assert!(!fixture.is_requested("a"));
}

#[test]
fn description_is_neither_requested_nor_accepted_without_plugin() {
    let mut fixture = Fixture::new(false);
    assert!(!fixture.is_requested("a"));
    assert_eq!(fixture.send(chain(2)).0, ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(fixture.status(), NOT_STORED);
}

#[test]
fn missing_description_is_requested_with_exponential_backoff() {
    let mut fixture = Fixture::with_member();
    for seconds in [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600] {
        fixture.advance(seconds - 1);
        assert!(!fixture.is_requested("b"), "{seconds}");
        fixture.advance(1);
        assert!(fixture.is_requested("b"), "{seconds}");
    }
}

#[test]
fn description_is_not_requested_from_version_0_or_stale_member() {
    let mut fixture = Fixture::new(true);
    for (version, request) in [(0, join("a", "1")), (1, join("stale", "0"))] {
        let response = fixture.heartbeat(version, request);
        assert_eq!((response.error_code, response.topology_description_required), (0, false));
    }
    assert!(fixture.is_requested("b"));
}

#[test]
fn description_is_requested_again_after_restart_even_if_kafka_has_marked_it_stored() {
    let mut fixture = Fixture::with_member();
    assert_eq!(fixture.send(chain(2)).0, ErrorCode::NONE);
    let metadata = fixture.last_metadata();
    assert_eq!(metadata.stored_description_topology_epoch, -1);
    let marked = StreamsGroupMetadataValue { stored_description_topology_epoch: 1, ..metadata };
    let value = [vec![0, 0], marked.to_vec(0)].concat();
    fixture
        .host
        .write(BatchContents::Records(vec![Record { key: METADATA_KEY.into(), value: Some(value.into()) }]));
    fixture.restart();
    assert_eq!(fixture.status(), NOT_STORED);
    assert!(fixture.is_requested("b"));
    assert_eq!(fixture.last_metadata(), StreamsGroupMetadataValue { epoch: marked.epoch + 1, ..marked });
    assert_eq!(fixture.send(chain(2)).0, ErrorCode::NONE);
    assert_eq!(fixture.status(), AVAILABLE);
}

#[test]
fn invalid_update_is_rejected_and_keeps_stored_description() {
    let mut fixture = Fixture::with_member();
    assert_eq!(fixture.send(chain(2)).0, ErrorCode::NONE);
    let before = fixture.describe(true);
    let invalid = ErrorCode::INVALID_REQUEST;
    let long_name = "n".repeat(32_767);
    for (update, error, text) in [
        (Update { group_id: " ".to_owned(), ..chain(3) }, invalid, "GroupId can't be empty"),
        (Update { member_id: String::new(), ..chain(3) }, invalid, "MemberId can't be empty"),
        (Update { group_id: "h".to_owned(), ..chain(3) }, ErrorCode::GROUP_ID_NOT_FOUND, "Group h not found"),
        (Update { member_id: "b".to_owned(), ..chain(3) }, ErrorCode::UNKNOWN_MEMBER_ID, "Member b is not"),
        (
            Update { topology_epoch: 2, ..chain(3) },
            ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
            "Topology epoch 2 does not match",
        ),
        (update(vec![node("x", 4, &[])]), invalid, "Unknown topology node type: 4"),
        (update(vec![node("x", 1, &[]), node("x", 2, &[])]), invalid, "x occurs twice"),
        (update(vec![node("x", 1, &["y"])]), invalid, "y is a successor, but"),
        (update(vec![node(&long_name, 2, &[&long_name])]), invalid, "cycle"),
        (
            update(vec![node("s", 1, &["x"]), node("x", 2, &["y"]), node("y", 2, &["x"])]),
            invalid,
            "x is in or",
        ),
        (with_global_store(chain(3), node("x", 1, &["y"]), node("y", 3, &[])), invalid, "Global store must"),
        (with_global_store(chain(3), node("x", 1, &["y"]), node("y", 2, &["x"])), invalid, "cycle"),
    ] {
        let (code, message) = fixture.send(update);
        assert!(code == error && message.contains(text) && message.len() < 300, "{text}: {code:?} {message}");
    }
    assert_eq!(fixture.describe(true), before);
}

#[test]
fn oversized_description_is_never_requested_again() {
    let mut fixture = Fixture::with_member();
    let before = fixture.last_metadata();
    let (code, message) = fixture.send(chain(20_000));
    assert!(code == FAILED && message.contains("the limit is 4194304"), "{code:?} {message}");
    assert_eq!(
        fixture.last_metadata(),
        StreamsGroupMetadataValue { failed_description_topology_epoch: 1, ..before }
    );
    fixture.restart();
    assert!(!fixture.is_requested("b"));
    assert_eq!(fixture.status(), NOT_STORED);
    assert_eq!(fixture.send(chain(10_000)).0, ErrorCode::NONE);
}

#[test]
fn description_beyond_memory_limit_is_requested_again() {
    let mut fixture = Fixture::with_member();
    fixture.exhaust_memory();
    let (code, message) = fixture.send(chain(2));
    assert!(code == FAILED && message.contains("ottla.coordinator.memory.max.bytes"), "{code:?} {message}");
    fixture.advance(30);
    assert!(fixture.is_requested("a"));
}

#[test]
fn description_is_charged_once_until_group_is_deleted() {
    let mut fixture = Fixture::with_member();
    let before = fixture.memory.usage.used();
    assert_eq!(fixture.send(chain(1_000)).0, ErrorCode::NONE);
    let after = fixture.memory.usage.used();
    assert!(after > before + 200_000, "{before} -> {after}");
    let describe = GroupRequest::StreamsGroupDescribe { groups: names(&["g"]), include_description: true };
    assert!(fixture.host.coordinator.response_size(&describe) > 200_000);
    fixture.exhaust_memory();
    assert_eq!((fixture.send(chain(1_000)).0, fixture.memory.usage.used()), (ErrorCode::NONE, after));
    fixture.leave("a");
    assert_eq!(fixture.status(), AVAILABLE);
    fixture.host.call(3, GroupRequest::DeleteGroups { groups: names(&["g"]) });
    assert_eq!(fixture.memory.usage.used(), 0);
    assert!(fixture.is_requested("a"));
}

#[test]
fn task_offsets_are_described_until_replaced_or_member_leaves() {
    fn report(fixture: &mut Fixture, offsets: Option<&[(i32, i64)]>, ends: Option<&[(i32, i64)]>) -> String {
        let task_end_offsets = ends.map(task_offsets);
        let task_offsets = offsets.map(task_offsets);
        let request = StreamsGroupHeartbeatRequest { task_offsets, task_end_offsets, ..join("a", "1") };
        if let Some(message) = fixture.heartbeat(1, request).error_message {
            return message;
        }
        let member = fixture.describe(false).members.remove(0);
        let lists = [member.task_offsets, member.task_end_offsets];
        format!("{:?}", lists.map(|list| list.iter().map(|task| task.offset).collect::<Vec<_>>()))
    }
    let mut fixture = Fixture::new(false);
    assert_eq!(report(&mut fixture, Some(&[(1, 5), (0, 7)]), Some(&[(0, 9)])), "[[7, 5], [9]]");
    assert_eq!(report(&mut fixture, Some(&[(0, 8)]), None), "[[8], [9]]");
    assert_eq!(
        report(&mut fixture, None, Some(&[(0, 1), (0, 2)])),
        "Task offsets contain a duplicate entry for subtopology 0 and partition 0."
    );
    fixture.exhaust_memory();
    assert_eq!(report(&mut fixture, Some(&[(0, 1), (1, 2)]), None), "[[], [9]]");
    fixture.leave("a");
    assert_eq!(report(&mut fixture, None, None), "[[], []]");
}

#[test]
fn heartbeat_returns_task_offset_configs_of_group() {
    let mut fixture = Fixture::new(false);
    let configs = |fixture: &mut Fixture| {
        let response = fixture.heartbeat(1, join("a", "1"));
        (response.task_offset_interval_ms, response.acceptable_recovery_lag)
    };
    assert_eq!(configs(&mut fixture), (60_000, 10_000));
    fixture.topics.configure_group("g", "streams.task.offset.interval.ms", "1");
    fixture.topics.configure_group("g", "streams.acceptable.recovery.lag", "5000000000");
    fixture.restart();
    assert_eq!(configs(&mut fixture), (15_000, 5_000_000_000));
}
