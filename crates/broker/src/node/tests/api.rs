//! Tests of the request path: decide, sync, publish, respond.

use ottla_protocol::messages::alter_configs_request;
use ottla_protocol::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use ottla_protocol::messages::describe_quorum_response::ReplicaState;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::list_partition_reassignments_request::{
    self, ListPartitionReassignmentsRequest,
};
use ottla_storage::io::Operation;
use ottla_storage::io::simulated::{Fault, FaultKind};

use super::*;

fn fault(operation: Operation, kind: FaultKind) -> Fault {
    Fault { operation: Some(operation), after: 0, count: u64::MAX, kind }
}

#[test]
fn change_is_synced_and_published_before_response() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.effects.clear();
    let id = harness.send(&create_topics(&[("orders", 2)]), 7);
    harness.poll();
    assert_eq!((harness.effects.len(), harness.jobs.len()), (0, 1), "a sync and nothing else");
    assert_eq!(topic_names(harness.node.image()), Vec::<String>::new());
    harness.run();
    let [NodeEffect::Publish { image, changes }, NodeEffect::Respond(response)] = harness.effects.as_slice()
    else {
        panic!("{:?}", harness.effects)
    };
    assert_eq!(response.request, id);
    let topic = image.topics.by_name("orders").unwrap();
    assert_eq!(changes.topics.keys().collect::<Vec<_>>(), [&topic.id]);
}

#[test]
fn requests_during_sync_share_next_sync() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let first = harness.send(&create_topics(&[("a", 1)]), 7);
    harness.poll();
    let others: Vec<_> = ["b", "c", "d"].map(|name| harness.send(&create_topics(&[(name, 1)]), 7)).into();
    harness.poll();
    assert_eq!(harness.jobs.len(), 1, "one sync is in progress");
    let done = harness.jobs.remove(0).run();
    harness.handle(NodeInput::JobDone(done));
    harness.poll();
    assert!(harness.response::<CreateTopicsRequest>(first, 7).is_some());
    assert!(others.iter().all(|id| harness.response::<CreateTopicsRequest>(*id, 7).is_none()));
    assert_eq!(harness.jobs.len(), 1, "the next sync covers all other requests");
    harness.run();
    assert!(others.iter().all(|id| harness.response::<CreateTopicsRequest>(*id, 7).is_some()));
}

#[test]
fn records_of_one_batch_share_its_timestamp() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    for name in ["a", "b"] {
        harness.send(&create_topics(&[(name, 1)]), 7);
        harness.set_time(harness.now.mono + Duration::from_millis(5));
    }
    harness.run();
    let bytes = disk.contents(Path::new("/a/__cluster_metadata-0/00000000000000000000.log")).unwrap();
    let last = ottla_protocol::record::batches(&bytes).last().unwrap().unwrap();
    assert_eq!(last.header().record_count, 4);
    let image = harness.node.image();
    assert_eq!(image.provenance.last_contained_log_timestamp, last.header().max_timestamp);
    for record in last.records() {
        // Apache Kafka fails to load a metadata batch with any other timestamp delta.
        assert_eq!(record.unwrap().timestamp_delta, 0);
    }
}

#[test]
fn requests_see_uncommitted_records_and_wait_for_their_commit() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.send(&create_topics(&[("a", 1)]), 7);
    let again = harness.send(&create_topics(&[("a", 1)]), 7);
    harness.poll();
    assert!(
        harness.response::<CreateTopicsRequest>(again, 7).is_none(),
        "the response depends on an uncommitted topic"
    );
    harness.run();
    let response = harness.response::<CreateTopicsRequest>(again, 7).unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::TOPIC_ALREADY_EXISTS.0);
    // Without uncommitted records, a rejection needs no sync.
    let id = harness.send(&create_topics(&[("a", 1)]), 7);
    harness.poll();
    assert!(harness.response::<CreateTopicsRequest>(id, 7).is_some());
}

#[test]
fn failed_sync_is_fatal_and_sends_no_response() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.effects.clear();
    let id = harness.send(&create_topics(&[("a", 1)]), 7);
    harness.poll();
    disk.inject(fault(Operation::Sync, FaultKind::Io { torn: 0 }));
    harness.run();
    assert!(matches!(harness.effects.as_slice(), [NodeEffect::Fatal(NodeFailure::MetadataLog(_))]));
    assert!(harness.response::<CreateTopicsRequest>(id, 7).is_none());
    harness.send(&create_topics(&[("b", 1)]), 7);
    harness.run();
    assert_eq!(
        (harness.effects.len(), harness.node.poll_deadline()),
        (1, Monotonic::NEVER),
        "a failed node ignores input"
    );
}

#[test]
fn timeout_of_zero_or_less_fails_without_effect() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    for timeout_ms in [0, -1] {
        let response = harness.call(&CreateTopicsRequest { timeout_ms, ..create_topics(&[("a", 1)]) }, 7);
        assert_eq!(response.topics[0].error_code, ErrorCode::REQUEST_TIMED_OUT.0);
        assert!(topic_names(harness.node.image()).is_empty());
    }
}

#[test]
fn short_timeout_does_not_fail_change_being_committed() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    let id = harness.send(&CreateTopicsRequest { timeout_ms: 1, ..create_topics(&[("a", 1)]) }, 7);
    harness.poll();
    let sync = harness.jobs.remove(0);
    harness.advance(Duration::from_secs(1));
    harness.handle(NodeInput::JobDone(sync.run()));
    harness.run();
    assert_eq!(harness.response::<CreateTopicsRequest>(id, 7).unwrap().topics[0].error_code, 0);
}

#[test]
fn slow_commit_times_out_request() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let id = harness.send(&CreateTopicsRequest { timeout_ms: 10_000, ..create_topics(&[("a", 1)]) }, 7);
    harness.poll();
    let sync = harness.jobs.remove(0);
    harness.advance(Duration::from_millis(9_999));
    assert!(harness.response::<CreateTopicsRequest>(id, 7).is_none());
    harness.advance(Duration::from_millis(1));
    let response = harness.response::<CreateTopicsRequest>(id, 7).unwrap();
    assert_eq!(
        (&*response.topics[0].name, response.topics[0].error_code),
        ("a", ErrorCode::REQUEST_TIMED_OUT.0)
    );
    // The topic is created despite the timeout.
    harness.handle(NodeInput::JobDone(sync.run()));
    harness.run();
    assert_eq!(topic_names(harness.node.image()), ["a"]);
}

#[test]
fn undecodable_body_closes_connection() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.effects.clear();
    let context = RequestContext {
        api_key: CreateTopicsRequest::API_KEY,
        api_version: 7,
        correlation_id: 1,
        client_id: None,
        client_address: [127, 0, 0, 1].into(),
        listener: "PLAINTEXT".into(),
        principal: crate::security::Principal::Anonymous,
        usage: None,
    };
    let request = RequestId { connection: ConnectionId(1), sequence: 0 };
    let body = Bytes::from_static(&[0xff, 0xff]);
    harness.handle(NodeInput::FromShard(NodeMessage::Request(NodeRequest {
        shard: ShardId(0),
        request,
        context,
        body,
        envelope: None,
    })));
    harness.run();
    let [NodeEffect::Respond(response)] = harness.effects.as_slice() else { panic!("{:?}", harness.effects) };
    assert_eq!((response.request, &response.frame), (request, &None));
}

#[test]
fn producer_id_blocks_are_never_reused() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.effects.clear();
    harness.handle(NodeInput::FromShard(NodeMessage::AllocateProducerIds { shard: ShardId(0) }));
    harness.handle(NodeInput::FromShard(NodeMessage::AllocateProducerIds { shard: ShardId(1) }));
    harness.run();
    let blocks = |harness: &Harness| -> Vec<_> {
        let blocks = harness.effects.iter().filter_map(|effect| match effect {
            NodeEffect::ProducerIds { shard, block } => {
                Some((shard.0, block.unwrap().first.0, block.unwrap().count))
            }
            _ => None,
        });
        blocks.collect()
    };
    assert_eq!(blocks(&harness), [(0, 0, 1000), (1, 1000, 1000)]);
    drop(harness);
    disk.crash(ottla_storage::io::simulated::CrashMode::LoseUnsynced);
    let mut harness = Harness::start(&disk, &setup(""), 2);
    harness.handle(NodeInput::FromShard(NodeMessage::AllocateProducerIds { shard: ShardId(0) }));
    harness.run();
    assert_eq!(blocks(&harness), [(0, 2000, 1000)]);
}

#[test]
fn describe_quorum_returns_leader_state() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let request = |topic: &str, index| DescribeQuorumRequest {
        topics: vec![describe_quorum_request::TopicData {
            topic_name: topic.into(),
            partitions: vec![describe_quorum_request::PartitionData { partition_index: index }],
        }],
    };
    let response = harness.call(&request("__cluster_metadata", 0), 2);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.leader_id, partition.leader_epoch), (0, 1, 1));
    assert_eq!(partition.high_watermark, 15);
    let now = harness.now.wall.0;
    let voter = ReplicaState {
        replica_id: 1,
        replica_directory_id: harness.booted.log_dirs[0].directory_id.0,
        log_end_offset: 15,
        last_fetch_timestamp: now,
        last_caught_up_timestamp: now,
    };
    assert_eq!((partition.current_voters.as_slice(), partition.observers.len()), (&[voter][..], 0));
    assert_eq!((response.nodes[0].node_id, response.nodes[0].listeners[0].port), (1, 9093));
    for (topic, index) in [("orders", 0), ("__cluster_metadata", 1)] {
        let response = harness.call(&request(topic, index), 2);
        let partition = &response.topics[0].partitions[0];
        assert_eq!(partition.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    }
}

fn alter(resources: &[(i8, &str, &str, i8, Option<&str>)]) -> IncrementalAlterConfigsRequest {
    let resource = |&(resource_type, name, key, operation, value): &(i8, &str, &str, i8, Option<&str>)| {
        AlterConfigsResource {
            resource_type,
            resource_name: name.into(),
            configs: vec![AlterableConfig {
                name: key.into(),
                config_operation: operation,
                value: value.map(Into::into),
            }],
        }
    };
    IncrementalAlterConfigsRequest {
        resources: resources.iter().map(resource).collect(),
        validate_only: false,
    }
}

#[test]
fn invalid_broker_and_logger_resources_are_rejected_and_others_applied() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    const LOGGER: i8 = 8;
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 1);
    let request = alter(&[
        (BROKER, "2", "message.max.bytes", 0, Some("5000")),
        (BROKER, "1", "message.max.bytes", 0, Some("5000")),
        (BROKER, "x", "message.max.bytes", 0, Some("5000")),
        (LOGGER, "1", "kafka", 0, Some("DEBUG")),
        (LOGGER, "1", "kafka", 2, Some("DEBUG")),
        (LOGGER, "2", "kafka", 0, Some("DEBUG")),
        (TOPIC, "orders", "retention.ms", 0, Some("1000")),
        (TOPIC, "unknown", "retention.ms", 0, Some("1000")),
    ]);
    let request = IncrementalAlterConfigsRequest {
        // Drop the second logger entry of node 1, which would be a duplicate resource.
        resources: request
            .resources
            .into_iter()
            .enumerate()
            .filter(|(at, _)| *at != 4)
            .map(|(_, r)| r)
            .collect(),
        ..request
    };
    let response = harness.call(&request, 1);
    let codes: Vec<_> =
        response.responses.iter().map(|r| (r.resource_name.as_str(), ErrorCode(r.error_code))).collect();
    assert_eq!(
        codes,
        [
            ("2", ErrorCode::INVALID_REQUEST),
            ("1", ErrorCode::NONE),
            ("x", ErrorCode::INVALID_REQUEST),
            ("1", ErrorCode::INVALID_CONFIG),
            ("2", ErrorCode::INVALID_REQUEST),
            ("orders", ErrorCode::NONE),
            ("unknown", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ]
    );
    assert_eq!(
        response.responses[0].error_message.as_deref(),
        Some("Unexpected broker id, expected 1, but received 2")
    );
    let image = harness.node.image();
    let topic = ottla_metadata::image::ConfigResource::topic("orders");
    assert_eq!(image.configs.get(&topic).unwrap().get("retention.ms").map(|value| &**value), Some("1000"));
}

#[test]
fn logger_levels_change_at_runtime() {
    const LOGGER: i8 = 8;
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let set = |validate_only| IncrementalAlterConfigsRequest {
        validate_only,
        ..alter(&[(LOGGER, "1", "ottla.storage", 0, Some("DEBUG"))])
    };
    let filters = |harness: &Harness| -> Vec<String> {
        let filter = |effect: &NodeEffect| match effect {
            NodeEffect::SetLogFilter(filter) => Some(filter.clone()),
            _ => None,
        };
        harness.effects.iter().filter_map(filter).collect()
    };
    assert_eq!(harness.call(&set(true), 1).responses[0].error_code, 0);
    assert_eq!(filters(&harness), [""; 0], "validate_only changes nothing");
    let end = harness.node.image().provenance;
    assert_eq!(harness.call(&set(false), 1).responses[0].error_code, 0);
    assert_eq!(filters(&harness), ["info,ottla_storage=debug"]);
    assert_eq!(
        harness.call(&alter(&[(LOGGER, "1", "ottla.storage", 1, None)]), 1).responses[0].error_code,
        0
    );
    assert_eq!(filters(&harness), ["info,ottla_storage=debug", "info"]);
    assert_eq!(harness.node.image().provenance, end, "logger levels are not persisted");
    for (name, operation, value, message) in [
        ("root", 1, None, "Removing the log level of the root logger is not allowed"),
        ("root", 2, Some("INFO"), "APPEND operation is not allowed for the BROKER_LOGGER resource"),
        ("root", 0, None, "Null value not supported for : root"),
        ("unknown", 0, Some("INFO"), "Logger unknown does not exist!"),
    ] {
        let response = harness.call(&alter(&[(LOGGER, "1", name, operation, value)]), 1);
        assert_eq!(response.responses[0].error_message.as_deref(), Some(message));
    }
}

#[test]
fn legacy_alter_configs_keeps_request_order() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    let resource = |resource_type, name: &str| alter_configs_request::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![alter_configs_request::AlterableConfig {
            name: "message.max.bytes".into(),
            value: Some("5000".into()),
        }],
    };
    let request = alter_configs_request::AlterConfigsRequest {
        resources: vec![resource(4, "3"), resource(4, "1"), resource(4, ""), resource(4, "")],
        validate_only: false,
    };
    let response = harness.call(&request, 2);
    let codes: Vec<_> =
        response.responses.iter().map(|r| (r.resource_name.as_str(), ErrorCode(r.error_code))).collect();
    let invalid = ErrorCode::INVALID_REQUEST;
    assert_eq!(codes, [("3", invalid), ("1", ErrorCode::NONE), ("", invalid), ("", invalid)]);
}

#[test]
fn list_reassignments_is_empty_without_reassignments() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    harness.create_topic("orders", 2);
    let of_orders = vec![list_partition_reassignments_request::ListPartitionReassignmentsTopics {
        name: "orders".into(),
        partition_indexes: vec![0, 1, 2],
    }];
    for topics in [None, Some(of_orders)] {
        let request = ListPartitionReassignmentsRequest { timeout_ms: 1000, topics };
        let response = harness.call(&request, 0);
        assert_eq!((response.error_code, response.topics.len()), (0, 0));
    }
}

#[test]
fn full_disk_fails_request_and_node_continues() {
    let disk = SimulatedDisk::new(0);
    let mut harness = Harness::start(&disk, &setup(""), 1);
    disk.inject(fault(Operation::Write, FaultKind::Full { torn: 0 }));
    let response = harness.call(&create_topics(&[("a", 1)]), 7);
    assert_eq!(response.topics[0].error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    disk.clear_faults();
    harness.create_topic("a", 1);
}

#[test]
fn request_far_larger_than_batch_is_rejected_before_decision() {
    let mut harness = Harness::start(&SimulatedDisk::new(0), &setup(""), 1);
    let group = |index: usize| AlterConfigsResource {
        resource_type: 32,
        resource_name: index.to_string(),
        configs: Vec::new(),
    };
    let request =
        IncrementalAlterConfigsRequest { resources: (0..100_001).map(group).collect(), validate_only: true };
    let responses = harness.call(&request, 1).responses;
    assert_eq!(responses.len(), 100_001);
    assert!(responses.iter().all(|response| ErrorCode(response.error_code) == ErrorCode::POLICY_VIOLATION));
}
