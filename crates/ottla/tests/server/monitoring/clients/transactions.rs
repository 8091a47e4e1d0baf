//! The JSON API for transactions.

use ottla_client::{Producer, Record};
use ottla_protocol::record::BatchOptions;
use ottla_protocol::types::{ProducerEpoch, ProducerId};
use serde_json::json;

use super::{HOSTILE_ID, change, connect, produce, start, wait_for};
use crate::harness::{TIMEOUT, eventually};

const ABORT: &str = "/api/v1/transactions/abort?confirm=orders";
const HANGING: &str = "/api/v1/transactions/hanging?older_than=0";

#[tokio::test]
async fn open_transaction_is_listed_first_and_only_hanging_one_can_be_aborted() {
    let (server, http) = start(&[
        ("transaction.partition.verification.enable", "false"),
        ("transaction.state.log.num.partitions", "3"),
    ])
    .await;
    let client = server.client().await;
    let producer = async |id| Producer::builder(&client).start_transactional(id, 10 * TIMEOUT).await.unwrap();
    let _idle = producer(HOSTILE_ID).await;
    let mut active = producer("writer").await;
    let mut transaction = active.begin().await.unwrap();
    transaction.send(Record::new("orders").value("open")).await.unwrap().await.unwrap();

    let list = wait_for(&http, "/api/v1/transactions", "/items/0/state", json!("Ongoing")).await;
    let first = &list["items"][0];
    let second = &list["items"][1];
    assert_eq!(
        [&first["transactional_id"], &first["partition_count"], &second["transactional_id"]],
        [&json!("writer"), &json!(1), &json!(HOSTILE_ID)]
    );
    assert!(first["started"].is_i64() && second["started"].is_null(), "{list}");
    for query in ["open=true", "filter=WRIT"] {
        assert_eq!(http.json(&format!("/api/v1/transactions?{query}")).await["total"], 1, "{query}");
    }
    assert_eq!(
        http.json("/api/v1/transactions/view?id=writer").await["partitions"],
        json!([{ "topic": "orders", "partition": 0 }])
    );
    assert_eq!(http.get("/api/v1/transactions/view?id=other").await.status, 404);

    // Without verification, a partition accepts a transaction that no coordinator knows.
    let connection = connect(&server, "hanging").await;
    let producer_id = ProducerId(777_777);
    let producer_epoch = ProducerEpoch(0);
    let options = BatchOptions {
        producer_id,
        producer_epoch,
        base_sequence: 0,
        is_transactional: true,
        ..Default::default()
    };
    assert_eq!(produce(&connection, options, 1).await, 0);
    let found = wait_for(&http, HANGING, "/total", json!(1)).await;
    assert_eq!([&found["items"][0]["producer_id"], &found["items"][0]["start_offset"]], [777_777, 1]);
    for (page, text) in [
        ("/transactions", "&lt;script&gt;"),
        ("/transactions/view?id=writer", "/topics/orders"),
        ("/transactions/hanging", "777777"),
    ] {
        assert!(http.get(page).await.body.contains(text), "{page}");
    }

    let at = |start_offset| json!({ "topic": "orders", "partition": 0, "start_offset": start_offset });
    change(&http, "POST", "/api/v1/transactions/abort", at(1), 400).await;
    change(&http, "POST", ABORT, at(0), 409).await;
    change(&http, "POST", ABORT, at(1), 200).await;
    wait_for(&http, HANGING, "/total", json!(0)).await;
    transaction.commit().await.unwrap();
    let is_complete =
        async || (http.json("/api/v1/transactions?open=true").await["total"] == 0).then_some(());
    eventually("no transaction is open", is_complete).await;
}
