//! Comparison of streams group responses and records with a recording of Apache Kafka 4.4.0.
//!
//! `fixtures/streams_groups_4_4_0.txt` is the output of `client/examples/record_streams_group.rs`. It has one
//! line per request to a Kafka 4.4.0 broker (API key, version, end offset of `__consumer_offsets-0` after the
//! request, request, response), and lines for the topics and configs that apply from that point on.
//! `fixtures/streams_groups_4_4_0.log` is that partition's segment.
//!
//! Kafka's hash map iteration order is arbitrary, so members, tasks, topics and the messages that list them
//! are sorted before comparing.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_coordinator::group::{
    BatchContents, Effect, GroupConfigs, GroupCoordinator, GroupRequest, GroupResponse, Input, LoadedBatch,
    Record, RequestContext, RequestToken,
};
use ottla_protocol::message::{Message, Request};
use ottla_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_protocol::messages::delete_groups_response::DeleteGroupsResponse;
use ottla_protocol::messages::list_groups_request::ListGroupsRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit_value::OffsetCommitValue;
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe_response::StreamsGroupDescribeResponse;
use ottla_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use ottla_protocol::messages::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue;
use ottla_protocol::record::{batches, records};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::{Offset, ProducerId, Uuid};

use super::topics::Topics;

const LOG: &[u8] = include_bytes!("../../fixtures/streams_groups_4_4_0.log");
/// The segment that Kafka 4.3.1 writes for the same requests.
const LOG_OF_4_3: &[u8] = include_bytes!("../../fixtures/streams_groups_4_3_1.log");
const REQUESTS: &str = include_str!("../../fixtures/streams_groups_4_4_0.txt");
/// Fixture line in which a member reports fewer tasks than it was assigned. Ottla resends the assignment, as
/// Kafka does from 4.4.1 (KAFKA-21255).
const RESENT_ASSIGNMENT_LINE: usize = 19;

fn kafka_records(log: &[u8]) -> Vec<Record> {
    let mut all = Vec::new();
    for batch in batches(log).map(Result::unwrap) {
        for record in records(batch.records_bytes(), batch.header().record_count).map(Result::unwrap) {
            all.push(Record {
                key: Bytes::copy_from_slice(record.key.unwrap()),
                value: record.value.map(Bytes::copy_from_slice),
            });
        }
    }
    all
}

fn record_type(record: &Record) -> i16 {
    i16::from_be_bytes([record.key[0], record.key[1]])
}

/// Returns the timestamp in a record's value, in milliseconds since the Unix epoch.
fn timestamp_of(record: &Record) -> Option<i64> {
    let value = record.value.as_ref()?;
    match record_type(record) {
        1 => Some(OffsetCommitValue::from_bytes(&value[2..], 4).unwrap().commit_timestamp),
        20 => {
            let value = StreamsGroupTargetAssignmentMetadataValue::from_bytes(&value[2..], 0).unwrap();
            Some(value.assignment_timestamp)
        }
        _ => None,
    }
}

/// Sorts each run of one record type by key.
fn normalize(records: &[Record]) -> Vec<Record> {
    let mut records = records.to_vec();
    for run in records.chunk_by_mut(|a, b| record_type(a) == record_type(b)) {
        run.sort_by(|a, b| a.key.cmp(&b.key));
    }
    records
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// Sorts the words of a message that lists topics.
fn words(text: &str) -> String {
    let mut words: Vec<&str> = text.split([' ', ',']).collect();
    words.sort_unstable();
    words.join(" ")
}

fn normalize_heartbeat(mut response: StreamsGroupHeartbeatResponse) -> StreamsGroupHeartbeatResponse {
    for status in response.status.iter_mut().flatten() {
        status.status_detail = words(&status.status_detail);
    }
    for tasks in [&mut response.active_tasks, &mut response.standby_tasks].into_iter().flatten() {
        tasks.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    }
    for endpoint in response.partitions_by_user_endpoint.iter_mut().flatten() {
        for partitions in [&mut endpoint.active_partitions, &mut endpoint.standby_partitions] {
            partitions.sort_by(|a, b| a.topic.cmp(&b.topic));
            partitions.iter_mut().for_each(|topic| topic.partitions.sort_unstable());
        }
    }
    response
}

fn normalize_describe(mut response: StreamsGroupDescribeResponse) -> StreamsGroupDescribeResponse {
    for group in &mut response.groups {
        group.members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    }
    response
}

/// A coordinator that receives the requests recorded from Kafka.
struct Twin {
    coordinator: GroupCoordinator,
    topics: Topics,
    names: BTreeMap<Uuid, String>,
    now: Now,
    log_end: Offset,
    written: Vec<Record>,
}

impl Twin {
    fn handle(&mut self, input: Input) -> Option<GroupResponse> {
        self.coordinator.handle(input, self.now);
        let mut actual = None;
        while let Some(effect) = self.coordinator.poll_effect() {
            match effect {
                Effect::Respond { response, .. } => actual = Some(response),
                Effect::Append { batch, contents: BatchContents::Records(records), .. } => {
                    let base_offset = self.log_end;
                    self.log_end = base_offset.plus(i64::try_from(records.len()).unwrap());
                    self.written.extend(records);
                    self.coordinator.handle(Input::Appended { batch, result: Ok(base_offset) }, self.now);
                    self.coordinator.handle(Input::Committed { end_offset: self.log_end }, self.now);
                }
                other => panic!("{other:?}"),
            }
        }
        actual
    }

    fn send(&mut self, api: i16, version: i16, body: &[u8]) -> GroupResponse {
        fn read<R: Request>(body: &[u8], version: i16) -> R {
            R::from_bytes(body, version).unwrap()
        }
        let request = match api {
            8 => {
                let mut request: OffsetCommitRequest = read(body, version);
                for topic in &mut request.topics {
                    topic.name.clone_from(&self.names[&topic.topic_id]);
                }
                GroupRequest::OffsetCommit(request)
            }
            16 => GroupRequest::ListGroups(read::<ListGroupsRequest>(body, version)),
            42 => {
                GroupRequest::DeleteGroups { groups: read::<DeleteGroupsRequest>(body, version).groups_names }
            }
            88 => {
                let request = read::<StreamsGroupHeartbeatRequest>(body, version);
                GroupRequest::StreamsGroupHeartbeat(Box::new(request))
            }
            89 => {
                let groups = read::<StreamsGroupDescribeRequest>(body, version).group_ids;
                GroupRequest::StreamsGroupDescribe { groups, include_description: false }
            }
            api => panic!("API {api}"),
        };
        let context = RequestContext {
            client_id: "golden".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            api_version: version,
            requester: None,
            may_add_topics: true,
        };
        self.handle(Input::Request { token: RequestToken(0), context, request })
            .expect("an immediate response")
    }

    /// Applies a fixture line that describes a topic or a config.
    fn apply_metadata(&mut self, words: &[&str]) {
        match words[0] {
            "topic" => {
                let id: Uuid = words[3].parse().unwrap();
                self.names.insert(id, words[1].to_owned());
                self.topics.set_with_id(words[1], words[2].parse().unwrap(), id);
            }
            _ => {
                let (key, value) = words[2].split_once('=').unwrap();
                self.topics.configure_group(words[1], key, value);
            }
        }
        let image = self.topics.image();
        self.handle(Input::Metadata { image, changes: None });
    }
}

/// Returns Ottla's response and Kafka's, normalized and encoded for comparison.
fn encode_both(actual: &GroupResponse, version: i16, kafkas: &[u8]) -> (Vec<u8>, Vec<u8>) {
    match actual {
        GroupResponse::StreamsGroupHeartbeat(heartbeat) => {
            let theirs = StreamsGroupHeartbeatResponse::from_bytes(kafkas, version).unwrap();
            let ours = normalize_heartbeat(heartbeat.response.clone());
            (ours.to_vec(version), normalize_heartbeat(theirs).to_vec(version))
        }
        GroupResponse::StreamsGroupDescribe(groups) => {
            let theirs = StreamsGroupDescribeResponse::from_bytes(kafkas, version).unwrap();
            let ours = StreamsGroupDescribeResponse { groups: groups.clone(), ..Default::default() };
            (normalize_describe(ours).to_vec(version), normalize_describe(theirs).to_vec(version))
        }
        GroupResponse::ListGroups(response) => (response.to_vec(version), kafkas.to_vec()),
        GroupResponse::DeleteGroups(results) => {
            let ours = DeleteGroupsResponse { results: results.clone(), ..Default::default() };
            (ours.to_vec(version), kafkas.to_vec())
        }
        GroupResponse::OffsetCommit(response) => (response.to_vec(version), kafkas.to_vec()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn responses_and_records_match_kafka() {
    let kafka = kafka_records(LOG);
    let mut config = GroupConfigs::default();
    config.groups.initial_rebalance_delay_ms = 0;
    config.streams_groups.assignment_interval_ms.default = 0;
    config.streams_groups.initial_rebalance_delay_ms = 0;
    let mut coordinator = GroupCoordinator::new(config, 1);
    let topics = Topics::default();
    coordinator.handle(Input::Metadata { image: topics.image(), changes: None }, Now::default());
    coordinator.loaded(Now::default());
    let now = Now { wall: Timestamp(0), mono: Monotonic(0) };
    let names = BTreeMap::new();
    let written = Vec::new();
    let mut twin = Twin { coordinator, topics, names, now, log_end: Offset::ZERO, written };
    let mut kafka_end = 0;
    let mut differences = Vec::new();
    for (number, line) in REQUESTS.lines().enumerate() {
        let words: Vec<&str> = line.split(' ').collect();
        let Ok(api) = words[0].parse::<i16>() else {
            twin.apply_metadata(&words);
            continue;
        };
        let version: i16 = words[1].parse().unwrap();
        let end: usize = words[2].parse().unwrap();
        let step = &kafka[kafka_end..end];
        kafka_end = end;
        if let Some(at) = step.iter().find_map(timestamp_of) {
            twin.now.wall = Timestamp(at);
        }
        twin.now.mono = Monotonic(twin.now.mono.0 + 1_000_000);
        let written_before = twin.written.len();
        let mut actual = twin.send(api, version, &from_hex(words[3]));
        if number + 1 == RESENT_ASSIGNMENT_LINE
            && let GroupResponse::StreamsGroupHeartbeat(heartbeat) = &mut actual
        {
            let response = &mut heartbeat.response;
            for tasks in [&mut response.active_tasks, &mut response.standby_tasks, &mut response.warmup_tasks]
            {
                assert!(tasks.take().is_some());
            }
        }
        let (ours, kafkas) = encode_both(&actual, version, &from_hex(words[4]));
        if ours != kafkas {
            let theirs = String::from_utf8_lossy(&kafkas);
            differences.push(format!("line {}, API {api}: {actual:?}\nKafka's: {theirs:?}", number + 1));
        }
        let written = normalize(&twin.written[written_before..]);
        let expected = normalize(step);
        if written != expected {
            differences.push(format!("line {}, API {api}: {written:?}\nKafka's: {expected:?}", number + 1));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn kafka_logs_load() {
    for log in [LOG, LOG_OF_4_3] {
        let mut coordinator = GroupCoordinator::new(GroupConfigs::default(), 1);
        for (offset, record) in (0..).zip(kafka_records(log)) {
            let batch = LoadedBatch { producer_id: ProducerId::NONE };
            coordinator.load(Offset(offset), batch, &record.key, record.value.as_deref()).unwrap();
        }
        coordinator.loaded(Now::default());
    }
}
