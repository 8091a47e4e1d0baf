//! The path of a metadata change into the audit topic, across crashes and changes of the leader.

use std::time::Duration;

use ottla_client::{AutoCreate, Consumer, StartOffset, TopicPartition};
use ottla_metadata::audit::{Action, METADATA_PARTITION};
use ottla_metadata::topic_name::AUDIT;
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::harness::{Server, eventually};

fn auditing_node() -> Server {
    node().set("ottla.audit.enable", "true")
}

/// Reads the first partition up to the creation of the topic `last`. Returns its gaps and created topics.
async fn creations_until(server: &Server, last: &str) -> Vec<String> {
    let client = server.client().await;
    eventually("the audit topic exists", async || client.leader(AUDIT, METADATA_PARTITION).await.ok()).await;
    let mut consumer = Consumer::builder(&client).build();
    consumer.assign(TopicPartition::new(AUDIT, METADATA_PARTITION), StartOffset::Earliest);

    let mut names: Vec<String> = Vec::new();
    let reading = async {
        while names.last().is_none_or(|name| name != last) {
            let records = consumer.poll(Duration::from_millis(100)).await.unwrap();
            for value in records.iter().filter_map(|record| record.value.as_deref()) {
                let event = ottla_reports::audit::decode(value).unwrap();
                match event.action {
                    Action::Gap => names.push(format!("gap: {:?}", event.detail)),
                    Action::TopicCreate if event.resource.name() != AUDIT => {
                        names.push(event.resource.name())
                    }
                    _ => {}
                }
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reading).await.expect("the event was not copied");
    names
}

#[tokio::test]
async fn each_change_is_copied_once_across_a_crash() {
    let mut cluster = Cluster::start([auditing_node()]).await;
    cluster.create("first", "--partitions 1").await;
    assert_eq!(creations_until(&cluster.nodes[0], "first").await, ["first"]);

    cluster.create("second", "--partitions 1").await;
    cluster.nodes[0].stop(Signal::KILL).await;
    cluster.nodes[0].start().await;
    cluster.create("third", "--partitions 1").await;

    assert_eq!(creations_until(&cluster.nodes[0], "third").await, ["first", "second", "third"]);
}

#[tokio::test]
async fn new_leader_continues_after_the_last_event() {
    let cluster = Cluster::start([auditing_node(), auditing_node(), auditing_node()]).await;
    cluster.create("first", "--partitions 1").await;
    assert_eq!(creations_until(&cluster.nodes[0], "first").await, ["first"]);

    let client = cluster.nodes[0].client().await;
    for (name, broker) in [("second", 2), ("third", 3)] {
        cluster.reassign(AUDIT, METADATA_PARTITION, &[broker]).await;
        let probe = async || {
            let metadata = client.refresh(&[AUDIT], AutoCreate::Forbidden).await.ok()?;
            (metadata.leader(AUDIT, METADATA_PARTITION)?.id.0 == broker).then_some(())
        };
        eventually("the leader has moved", probe).await;

        cluster.create(name, "--partitions 1").await;
    }

    assert_eq!(creations_until(&cluster.nodes[0], "third").await, ["first", "second", "third"]);
}

#[tokio::test]
async fn log_names_the_principal_without_the_audit_topic() {
    let cluster = Cluster::start([node()]).await;
    cluster.create("orders", "--partitions 1").await;

    let is_attributed =
        |line: &str| ["topic.create", "orders", "User:ANONYMOUS"].iter().all(|part| line.contains(part));
    let probe = async || cluster.nodes[0].output().lines().any(is_attributed).then_some(());
    eventually("the change is logged", probe).await;
}
