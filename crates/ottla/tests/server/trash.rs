//! The trash, through the command line and the console's API.

use std::path::PathBuf;

use ottla_client::{Offset, TopicPartition};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, node};
use crate::harness::{Server, eventually};

/// Starts a node with the trash, and the topic `orders` with two records.
async fn start() -> Cluster {
    let cluster = Cluster::start([node().set("ottla.trash.retention.ms", "86400000")]).await;
    cluster.create("orders", "--partitions 1 -c segment.ms=123456").await;
    cluster.shell.run("produce orders", "first\nsecond\n").unwrap();
    cluster
}

fn dirs_in_trash(node: &Server) -> Vec<PathBuf> {
    let paths = node.path("data").read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_string_lossy().ends_with("-stray")).collect()
}

async fn wait_for_dirs_in_trash(node: &Server, count: usize) {
    let has_count = async || (dirs_in_trash(node).len() == count).then_some(());
    eventually(&format!("the trash has {count} directories"), has_count).await;
}

#[tokio::test]
async fn migration_status_names_the_trash_and_protected_topics() {
    let cluster = start().await;
    cluster.create("open", "-c ottla.delete.protection=false").await;
    assert_eq!(cluster.json("migrate status")["back_to_kraft"]["warnings"], json!([]));

    cluster.create("ledger", "-c ottla.delete.protection=true").await;
    cluster.run("topic delete orders");

    cluster.shell.prints("migrate status", "", "the trash has 1 topic, which Kafka").await;
    cluster.prints("migrate status", "topic ledger has ottla.delete.protection=true");
}

#[tokio::test]
async fn deleted_topic_is_restored_although_its_name_is_in_use() {
    let cluster = start().await;
    let committed = [(TopicPartition::new("orders", 0), Offset(1))];
    cluster.admin.alter_group_offsets("billing", &committed).await.unwrap();

    cluster.prints("topic delete orders --dry-run", "would delete topic orders, and keep it in the trash");
    cluster.prints("topic delete orders", "`ottla trash restore orders` brings it back until 20");
    let entry = cluster.json("trash list")[0].take();
    assert_eq!([&entry["topic"], &entry["deleted_by"]], ["orders", "User:ANONYMOUS"]);
    let id = entry["topic_id"].as_str().unwrap();

    cluster.create("orders", "--partitions 2").await;
    cluster.shell.fails("trash restore orders", "Add --replace");
    cluster.prints(
        "trash restore orders --replace --dry-run",
        &format!("would restore topic orders with id {id}"),
    );

    let restored = cluster.json("trash restore orders --replace");
    assert_eq!(restored["partitions"], json!([{ "partition": 0, "start_offset": 0, "end_offset": 2 }]));
    assert_eq!(restored["is_complete"], true);
    assert_eq!(cluster.json("trash list")[0]["topic_id"], restored["replaced_id"]);
    cluster.prints("topic describe orders", "123456");
    cluster.prints("consume orders --group billing --count 1", "second");

    // The trash now has two topics of the name, and the latest is the one with the records.
    cluster.run("topic delete orders");
    let output = cluster.run("trash restore orders");
    assert!(output.contains("the trash has 2 topics of this name"), "{output}");
    assert!(output.contains(&format!("restored topic orders with id {id}")), "{output}");
    assert!(output.contains("no record is missing"), "{output}");
}

#[tokio::test]
async fn purge_and_empty_erase_the_directories() {
    let cluster = start().await;
    cluster.create("returns", "--partitions 1 -c ottla.delete.protection=true").await;
    cluster.shell.run("produce returns", "first\n").unwrap();
    cluster.run("topic delete orders");
    wait_for_dirs_in_trash(&cluster.nodes[0], 1).await;

    cluster.shell.fails("topic delete returns --purge", "is protected");
    cluster.run("topic alter returns --set ottla.delete.protection=false");
    cluster.prints("topic delete returns --purge", "deleted topic returns, without the trash\n");
    cluster.shell.fails("trash restore returns", "the trash has no topic `returns`");

    cluster.prints("trash empty --all --dry-run", "would erase topic orders");
    cluster.prints("trash empty orders", "erased topic orders");
    cluster.shell.prints("trash list", "", "the trash is empty").await;
    wait_for_dirs_in_trash(&cluster.nodes[0], 0).await;
}

#[tokio::test]
async fn doctor_keeps_the_trash_and_restore_reports_a_lost_directory() {
    let mut cluster = start().await;
    cluster.run("topic delete orders");
    wait_for_dirs_in_trash(&cluster.nodes[0], 1).await;
    assert!(cluster.nodes[0].stop(Signal::TERM).await.success());

    let data = cluster.nodes[0].path("data");
    cluster.run(&format!("doctor {} --remove-strays --yes", data.display()));
    let [dir] = &dirs_in_trash(&cluster.nodes[0])[..] else { panic!("the doctor has removed the directory") };

    std::fs::remove_dir_all(dir).unwrap();
    cluster.nodes[0].start().await;
    cluster.shell.fails("trash restore orders", "missing: orders-0");
}

#[tokio::test]
async fn console_lists_restores_and_erases_deleted_topics() {
    let cluster = start().await;
    let http = cluster.nodes[0].http();
    let delete = async || {
        assert_eq!(
            http.send("DELETE", "/api/v1/topics/orders?confirm=orders", Value::Null).await.status,
            200
        );
        let listed =
            async || http.json("/api/v1/trash").await["items"][0]["topic_id"].as_str().map(str::to_owned);
        format!("/api/v1/trash/{}", eventually("the topic is in the trash", listed).await)
    };
    assert!(http.get("/topics/orders").await.body.contains("It can be restored from the trash for 1 d"));

    let url = delete().await;
    assert!(http.get("/trash").await.body.contains(&format!("POST {url}/restore")));
    let is_counted = async || http.get("/metrics").await.body.find("\nottla_trash_partitions 1\n");
    eventually("the metrics count the entry", is_counted).await;

    let restored = http.send("POST", &format!("{url}/restore"), json!({})).await;
    assert_eq!(restored.json()["partitions"][0]["end_offset"], 2, "{}", restored.body);

    let url = delete().await;
    assert_eq!(http.send("DELETE", &url, Value::Null).await.status, 400);
    assert_eq!(http.send("DELETE", &format!("{url}?confirm=orders"), Value::Null).await.status, 200);
    wait_for_dirs_in_trash(&cluster.nodes[0], 0).await;
}
