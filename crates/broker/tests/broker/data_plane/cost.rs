//! An operation on one topic or partition leaves the others alone.

use std::time::Duration;

use ottla_broker::message::NodeMessage;
use ottla_broker::testkit::metadata::{self, ORDERS, ORDERS_AGAIN, PAYMENTS};
use ottla_broker::testkit::{BrokerHost, Options};

use crate::data_plane::setup;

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

#[test]
fn checkpoints_of_deleted_topic_are_dropped_before_its_name_is_reused() {
    let mut host = start(Vec::new());
    host.publish(&[metadata::delete(ORDERS)]);
    host.publish(&metadata::create(ORDERS_AGAIN));
    assert!(!reported_topics(&mut host).unwrap().contains(&"orders".to_owned()));
}

#[test]
fn checkpoints_of_deleted_topic_are_dropped_before_its_renamed_directory_is_removed() {
    let mut host = start(vec![("file.delete.delay.ms", "100")]);
    host.publish(&[metadata::delete(ORDERS)]);
    assert!(!reported_topics(&mut host).unwrap().contains(&"orders".to_owned()));
}
