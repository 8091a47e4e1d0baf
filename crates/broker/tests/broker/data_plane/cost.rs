//! An operation on one topic or partition leaves the others alone, and one on all of them takes many steps.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_broker::message::NodeMessage;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, PAYMENTS};
use ottla_broker::testkit::requests::{batch, produce_to, produced};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::types::{PartitionId, TopicId, Uuid};

use crate::data_plane::{groups, setup};

fn start(topic_configs: Vec<(&'static str, &'static str)>) -> BrokerHost {
    let mut host =
        setup::start(Options { topics: vec![ORDERS, PAYMENTS], topic_configs, ..Options::default() });
    host.run_until_idle();
    host.to_node.clear();
    host
}

/// Takes the checkpoint reports, and returns the topics in them; `None` if there was no report.
fn reported_topics(host: &mut BrokerHost) -> Option<Vec<String>> {
    let reports = host.to_node.drain(..).filter_map(|input| match input {
        NodeMessage::Checkpoints { entries, .. } => Some(entries),
        _ => None,
    });
    let topics =
        reports.map(|entries| entries.iter().map(|entry| entry.topic.to_string()).collect::<Vec<_>>());
    topics.reduce(|all, more| [all, more].concat())
}

#[test]
fn deleting_topic_leaves_checkpoints_to_periodic_report() {
    let mut host = start(Vec::new());
    host.publish(&[metadata::delete(ORDERS)]);
    assert_eq!(reported_topics(&mut host), None);
    host.advance(Duration::from_secs(5));
    assert_eq!(reported_topics(&mut host).unwrap(), ["payments"]);
}

/// Returns the topics of the entries that the control plane has.
fn checkpointed_topics(host: &BrokerHost) -> BTreeSet<String> {
    host.checkpoints().map(|entry| entry.topic.to_string()).collect()
}

#[test]
fn checkpoints_of_deleted_topic_are_dropped_before_its_name_is_reused() {
    let mut host = start(Vec::new());
    host.advance(Duration::from_secs(5));
    host.to_node.clear();
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    assert_eq!(checkpointed_topics(&host), ["payments".to_owned()].into());
    assert_eq!(reported_topics(&mut host), None, "the other logs are not visited");
}

#[test]
fn checkpoints_of_deleted_topic_are_dropped_before_its_renamed_directory_is_removed() {
    let mut host = start(vec![("file.delete.delay.ms", "100")]);
    host.advance(Duration::from_secs(5));
    host.publish(&[metadata::delete(ORDERS)]);
    assert_eq!(checkpointed_topics(&host), ["payments".to_owned()].into());
}

/// Starts one shard with 41 logs, of which a step visits 8.
fn start_wide(topic_configs: Vec<(&'static str, &'static str)>) -> BrokerHost {
    let topics = vec![metadata::Topic { partitions: 40, ..ORDERS }, PAYMENTS];
    let mut host = BrokerHost::start(Options { topics, topic_configs, step_size: 8, ..Options::default() });
    host.connect();
    host.run_until_idle();
    host.to_node.clear();
    host
}

#[test]
fn checkpoint_report_takes_several_steps_and_omits_a_log_that_is_deleted_meanwhile() {
    let mut host = start_wide(Vec::new());
    host.advance(Duration::from_secs(5));
    assert_eq!(reported_topics(&mut host), None);
    host.publish(&[metadata::delete(PAYMENTS)]);
    host.run_until_idle();
    assert_eq!(reported_topics(&mut host).unwrap(), ["orders"; 40]);
}

#[test]
fn checkpoints_are_reported_although_topics_are_deleted_in_every_step() {
    let mut host = start_wide(Vec::new());
    host.advance(Duration::from_secs(5));
    for number in 0..40 {
        let name = &*format!("brief-{number}").leak();
        let id = TopicId(Uuid::from_u128(100 + number));
        let brief = metadata::Topic { name, id, ..PAYMENTS };
        host.publish(&metadata::create(brief));
        host.publish(&[metadata::delete(brief)]);
        host.advance(Duration::ZERO);
    }
    assert_eq!(host.checkpoints().count(), 41);
}

#[test]
fn retention_deletes_few_segments_in_a_step_and_all_in_the_end() {
    let mut host = start_wide(vec![("segment.ms", "1"), ("retention.ms", "600000")]);
    for _ in 0..30 {
        for partition in [0, 39] {
            host.call(&produce_to(ORDERS, partition, 1, batch(host.now, &["a"])));
        }
        host.advance(Duration::from_millis(2));
    }
    host.run_until_idle();
    let deleted = |host: &BrokerHost| -> i64 {
        let log = |partition| host.replica(PartitionId { topic_id: ORDERS.id, partition }).unwrap();
        log(0).log_start_offset.0 + log(39).log_start_offset.0
    };
    let mut counts = vec![0];
    for step in 0..200 {
        host.advance(Duration::from_secs(if step == 0 { 900 } else { 0 }));
        counts.push(deleted(&host));
    }
    assert!(counts.windows(2).all(|pair| pair[1] - pair[0] <= 4), "{counts:?}");
    assert_eq!(counts.last(), Some(&60));
}

#[test]
fn new_default_config_reaches_every_log_in_several_steps() {
    let mut host = start_wide(Vec::new());
    let accepting = |host: &mut BrokerHost| {
        let records = batch(host.now, &[&"a".repeat(2000)]);
        (0..40).filter(|it| produced(&host.call(&produce_to(ORDERS, *it, 1, records.clone()))).0 == 0).count()
    };
    host.publish(&[metadata::broker_config("message.max.bytes", Some("1000"))]);
    assert_eq!(accepting(&mut host), 33);
    host.run_until_idle();
    assert_eq!(accepting(&mut host), 0);
}

#[test]
fn new_default_config_reaches_a_coordinator_whose_log_is_visited_last() {
    let topics = vec![metadata::OFFSETS, metadata::Topic { partitions: 40, ..ORDERS }];
    let broker_configs = vec![("message.max.bytes", "100")];
    let mut host = BrokerHost::start(Options { topics, broker_configs, step_size: 8, ..Options::default() });
    host.connect();
    host.run_until_idle();
    host.publish(&[metadata::broker_config("message.max.bytes", Some("100000"))]);
    host.run_until_idle();
    let response = host.call_deferred(&groups::commit(&[(ORDERS.name, ORDERS.id, &[0, 1, 2, 3, 4])], 7));
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}
