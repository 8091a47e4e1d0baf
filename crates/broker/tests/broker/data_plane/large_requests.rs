//! Requests that are large, or that cause much more work or memory use than their size suggests.

use std::time::Duration;

use bytes::Bytes;
use ottla_broker::budget::{BrokerBudgets, ProcessMemory};
use ottla_broker::shard::job::Job;
use ottla_broker::testkit::metadata::ORDERS;
use ottla_broker::testkit::requests::{batch, fetch_from, idempotent, produce, produced};
use ottla_broker::testkit::{BrokerHost, Options, Outcome};
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use ottla_protocol::messages::fetch_request::FetchRequest;
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::produce_request::ProduceRequest;
use ottla_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression};
use ottla_protocol::time::Now;

use crate::data_plane::setup;

const GIB: usize = 1 << 30;

fn start(process_memory: usize) -> (BrokerHost, BrokerBudgets) {
    let budgets = BrokerBudgets::new(ProcessMemory(process_memory));
    (setup::start(Options { budgets: budgets.clone(), ..Options::default() }), budgets)
}

/// Exceeds a budget with other requests of the test's client.
fn fill(budget: &Budget) -> Reservation {
    budget.of(&Tenant::Address([127, 0, 0, 1].into())).reserve(GIB)
}

/// A batch of one record that decompresses to `size` bytes.
fn bomb(now: Now, size: usize) -> Bytes {
    let mut builder =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..Default::default() });
    builder.append(now.wall, None, Some(&vec![0; size]), &[]).unwrap();
    builder.build().into()
}

fn describe_producers(name: &str, count: i32) -> DescribeProducersRequest {
    let topic = TopicRequest { name: name.into(), partition_indexes: (0..count).collect() };
    DescribeProducersRequest { topics: vec![topic] }
}

fn find_coordinators(count: usize) -> FindCoordinatorRequest {
    let coordinator_keys = (0..count).map(|index| format!("g{index}")).collect();
    FindCoordinatorRequest { coordinator_keys, ..Default::default() }
}

#[test]
fn request_with_many_short_names_is_served() {
    let mut host = setup::with_groups();
    assert_eq!(host.call(&find_coordinators(60_000)).coordinators.len(), 60_000);
}

#[test]
fn request_that_repeats_long_name_for_every_partition_is_rejected() {
    let mut host = setup::broker();
    assert_eq!(host.send(0, &describe_producers(&"x".repeat(32_000), 10_000)), Outcome::Closed);
}

#[test]
fn large_request_waits_for_memory_and_keeps_its_connection_in_order() {
    let (mut host, budgets) = start(3 * GIB);
    let others = fill(&budgets.request_bytes);
    let large = host.send(4, &find_coordinators(1_000)).pending();
    let next = host.send(7, &produce(1, batch(host.now, &["a"]))).pending();
    host.connect();
    assert_eq!(produced(&host.send(7, &produce(1, batch(host.now, &["b"]))).response()), (0, 0));
    host.advance(Duration::from_secs(1));
    assert_eq!(host.responses.len(), 0);
    drop(others);
    host.advance(Duration::from_secs(1));
    assert_eq!(host.take_response::<FindCoordinatorRequest>(large, 4).unwrap().coordinators.len(), 1_000);
    assert_eq!(produced(&host.take_response::<ProduceRequest>(next, 7).unwrap()), (0, 1));
    assert_eq!(budgets.request_bytes.used(), 0);
}

#[test]
fn request_that_gets_no_memory_in_time_loses_its_connection() {
    let (mut host, budgets) = start(3 * GIB);
    let _others = fill(&budgets.request_bytes);
    let large = host.send(4, &find_coordinators(1_000)).pending();
    host.advance(Duration::from_secs(61));
    assert_eq!(host.closed, [large.connection]);
}

#[test]
fn request_for_controller_stays_reserved_after_its_connection_closes() {
    let (mut host, budgets) = start(3 * GIB);
    let request =
        CreateTopicsRequest { topics: vec![CreatableTopic::default(); 1_000], ..Default::default() };
    let id = host.send(7, &request).pending();
    host.disconnect(id.connection);
    assert!(budgets.request_bytes.used() > 0);
    drop(host.take_node_requests());
    assert_eq!(budgets.request_bytes.used(), 0);
}

#[test]
fn large_describe_configs_is_built_by_job() {
    let mut host = setup::broker();
    let group = |index: usize| DescribeConfigsResource {
        resource_type: 32,
        resource_name: index.to_string(),
        configuration_keys: None,
    };
    let request =
        |count| DescribeConfigsRequest { resources: (0..count).map(group).collect(), ..Default::default() };
    for version in [1, 4] {
        let small = host.send(version, &request(2)).response();
        let id = host.send(version, &request(100)).pending();
        host.run_jobs();
        let large = host.take_response::<DescribeConfigsRequest>(id, version).unwrap();
        assert_eq!((large.results.len(), &large.results[..2]), (100, &small.results[..]));
    }
}

#[test]
fn parked_fetch_is_charged_for_its_session_and_evicted_when_memory_is_short() {
    let (mut host, budgets) = start(3 * GIB);
    let partitions: Vec<_> = (0..900).map(|index| (index, 0)).collect();
    let full = FetchRequest { session_epoch: 0, ..fetch_from(ORDERS, &partitions, 0, 1) };
    let session_id = host.send(12, &full).response().session_id;
    let incremental =
        |session_epoch| FetchRequest { session_id, session_epoch, ..fetch_from(ORDERS, &[], i32::MAX, 1) };
    let parked = host.send(12, &incremental(1)).pending();
    assert!(budgets.request_bytes.used() > 900 * 100);
    let _others = fill(&budgets.request_bytes);
    assert_eq!(host.send(12, &incremental(2)).response().error_code, 0, "it cannot be parked");
    host.advance(Duration::from_secs(61));
    assert_eq!(host.closed, [parked.connection]);
}

#[test]
fn fetch_of_very_many_unknown_partitions_is_not_parked() {
    let partitions: Vec<_> = (0..2_000).map(|index| (index, 0)).collect();
    assert_eq!(
        setup::broker().send(12, &fetch_from(ORDERS, &partitions, 60_000, 1)).response().error_code,
        0
    );
}

#[test]
fn highly_compressed_batch_is_validated_by_job_and_appended_in_order() {
    let mut host = setup::broker();
    let first = host.send(7, &produce(1, bomb(host.now, 1 << 20))).pending();
    let second = host.send(7, &produce(1, batch(host.now, &["a"]))).pending();
    assert!(matches!(host.jobs[..], [(_, Job::Validate(_))]));
    host.connect();
    let other = host.send(7, &produce(1, batch(host.now, &["b"]))).response();
    host.run_jobs();
    let [first, second] = [first, second].map(|id| host.take_response::<ProduceRequest>(id, 7).unwrap());
    assert_eq!([&other, &first, &second].map(produced), [(0, 0), (0, 1), (0, 2)]);
}

#[test]
fn batch_validated_by_job_waits_for_sync_of_flush_messages() {
    let mut host = setup::with_configs(&[("flush.messages", "2"), ("ack.durability", "replicated")]);
    host.call(&produce(1, batch(host.now, &["a"])));
    let id = host.send(7, &produce(1, bomb(host.now, 1 << 20))).pending();
    host.run_jobs_once();
    assert_eq!(host.responses.len(), 0, "the sync has not run");
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(id, 7).unwrap()), (0, 1));
}

#[test]
fn batch_that_decompresses_to_many_megabytes_waits_for_memory() {
    let (mut host, budgets) = start(3 * GIB);
    let others = fill(&budgets.request_bytes);
    let id = host.send(7, &produce(-1, bomb(host.now, 9 << 20))).pending();
    host.run_jobs();
    assert_eq!(host.responses.len(), 0);
    drop(others);
    host.advance(Duration::from_millis(10));
    host.run_jobs();
    assert_eq!(produced(&host.take_response::<ProduceRequest>(id, 7).unwrap()), (0, 0));
    assert_eq!((budgets.request_bytes.used(), budgets.validation_queue_bytes.used()), (0, 0));
}

#[test]
fn batch_gets_retriable_error_when_validation_queue_is_full() {
    let (mut host, budgets) = start(3 * GIB);
    let _others = fill(&budgets.validation_queue_bytes);
    let response = match host.send(7, &produce(1, bomb(host.now, 1 << 20))) {
        Outcome::Pending(id) => host.take_response::<ProduceRequest>(id, 7).unwrap(),
        outcome => outcome.response(),
    };
    assert_eq!(produced(&response), (7, -1));
}

#[test]
fn new_producer_keeps_its_order_when_its_first_batch_finds_the_validation_queue_full() {
    let (mut host, budgets) = start(3 * GIB);
    host.call(&produce(1, batch(host.now, &["the log is not empty"])));

    let mut builder = BatchBuilder::new(BatchOptions {
        compression: Compression::Zstd,
        producer_id: ottla_protocol::types::ProducerId(7),
        producer_epoch: ottla_protocol::types::ProducerEpoch(0),
        base_sequence: 0,
        ..Default::default()
    });
    builder.append(host.now.wall, None, Some(&vec![0; 1 << 20]), &[]).unwrap();
    let batches = [builder.build().into(), idempotent(host.now, 7, 0, 1, &["second"])];

    let mut write = |records: Bytes| match host.send(7, &produce(1, records)) {
        Outcome::Pending(id) => {
            host.run_jobs();
            produced(&host.take_response::<ProduceRequest>(id, 7).unwrap())
        }
        outcome => produced(&outcome.response()),
    };

    let others = fill(&budgets.validation_queue_bytes);
    assert_eq!(batches.clone().map(&mut write), [(7, -1), (7, -1)]);
    drop(others);
    assert_eq!(batches.map(&mut write), [(0, 1), (0, 2)]);
}

#[test]
fn new_producer_is_refused_at_the_limit_and_loaded_ones_expire_only_far_above_it() {
    let memory_for = |producers: usize| producers * 8 * 320;
    let (mut host, _) = start(memory_for(120));
    let mut write = |producer_id, sequence| {
        let request = produce(1, idempotent(host.now, producer_id, 0, sequence, &["a"]));
        produced(&host.send(7, &request).response()).0
    };
    assert!((0..120).rev().all(|producer_id| write(producer_id, 0) == 0));
    assert_eq!([write(120, 0), write(0, 1)], [89, 0]);
    host.options.budgets = BrokerBudgets::new(ProcessMemory(memory_for(35)));
    host.restart();
    host.call(&describe_producers(ORDERS.name, 1));
    host.advance(Duration::from_secs(60));
    let response = host.call(&describe_producers(ORDERS.name, 1));
    let ids: Vec<_> =
        response.topics[0].partitions[0].active_producers.iter().map(|it| it.producer_id).collect();
    assert_eq!(ids, (0..90).collect::<Vec<_>>());
}

#[test]
fn limits_of_one_request_shrink_with_memory() {
    let (mut host, _) = start(64 << 20);
    let id = host.send(7, &produce(-1, bomb(host.now, 20 << 20))).pending();
    host.run_jobs();
    let (error, offset) = produced(&host.take_response::<ProduceRequest>(id, 7).unwrap());
    assert!(error != 0 && offset == -1, "{error}");
    assert_eq!(host.send(4, &find_coordinators(60_000)), Outcome::Closed);
}

#[test]
fn producers_that_only_a_marker_has_added_expire_first() {
    let (mut host, budgets) = start(10 * 8 * 320);
    host.send(7, &produce(1, idempotent(host.now, 100, 0, 0, &["a"]))).response();
    let topics = vec![WritableTxnMarkerTopic { name: ORDERS.name.to_owned(), partition_indexes: vec![0] }];
    for producer_id in 0..20 {
        let marker = WritableTxnMarker { producer_id, topics: topics.clone(), ..Default::default() };
        host.call_deferred(&WriteTxnMarkersRequest { markers: vec![marker] });
    }
    host.advance(Duration::from_secs(60));
    assert_eq!(budgets.producer_entries.used(), 1);
}
