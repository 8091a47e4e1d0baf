//! The batches of the HTTP producer.

use serde_json::{Value, json};

use crate::admin::{Cluster, column, node};
use crate::schemas::{listener, post, with_listeners};

#[tokio::test]
async fn request_is_divided_to_fit_the_limit_of_the_topic_or_of_its_leader() {
    let cluster = Cluster::start([with_listeners(node()), node().set("message.max.bytes", "1000")]).await;
    cluster.create("by-topic", "--replica-assignment 1 -c max.message.bytes=1000").await;
    cluster.create("by-leader", "--replica-assignment 2").await;
    let rest = listener(&cluster.nodes[0], "rest");

    let values: Vec<_> = (0..25).map(|number| json!(format!("{number:0100}"))).collect();
    let headers = json!([{ "name": "h", "value": "dg==" }]);
    let records: Value = values.iter().map(|value| json!({ "value": value, "headers": headers })).collect();
    let lines: String = values.iter().map(|value| format!("h=v\t{value}\n")).collect();

    for topic in ["by-topic", "by-leader"] {
        let response = post(&rest, &format!("/topics/{topic}"), "json", &json!({ "records": records })).await;
        assert_eq!(response.status, 200, "{}", response.body);
        assert_eq!(column(&response.json()["offsets"], "offset"), (0..25).collect::<Value>());
        assert_eq!(cluster.run(&format!("consume {topic} --print headers")), lines);
    }
}
