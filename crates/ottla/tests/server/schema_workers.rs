//! The worker processes in which a node runs the schema libraries.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{Producer, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::admin::{Cluster, node};
use crate::harness::{Server, eventually};
use crate::http_client::Response;
use crate::schemas::{listener, post, wait_for_finding, with_listeners};

const VALIDATES: &str = "--partitions 1 -c ottla.value.schema.validation=payload";
const BUDGET: &str = "ottla.registry.workers.memory.max.bytes";

/// Returns the parent of a process, or `None` if the process has ended.
fn parent_of(pid: i32) -> Option<i32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();

    let is_zombie = fields.next()? == "Z";
    if is_zombie { None } else { fields.next()?.parse().ok() }
}

fn workers_of(node: &Server) -> Vec<i32> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| parent_of(*pid) == Some(node.pid().as_raw_pid())).collect()
}

async fn failure_count(node: &Server, cause: &str) -> u32 {
    let metrics = node.http().get("/metrics").await.body;
    let name = format!("ottla_schema_worker_failures_total{{cause=\"{cause}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)).map_or(0, |count| count.parse().unwrap())
}

async fn register(node: &Server, subject: &str, schema_type: &str, schema: &str) -> Response {
    let body = json!({ "schemaType": schema_type, "schema": schema });
    listener(node, "registry").send("POST", &format!("/subjects/{subject}/versions"), body).await
}

/// Returns a value that names the schema 1.
fn framed(payload: &str) -> String {
    format!("\0\0\0\0\x01{payload}")
}

/// Produces one batch to the topic `t`.
async fn produce(node: &Server, payloads: &[&str]) -> Response {
    let records: Value =
        payloads.iter().map(|payload| json!({ "value": STANDARD.encode(framed(payload)) })).collect();
    post(&listener(node, "rest"), "/topics/t", "binary", &json!({ "records": records })).await
}

/// Like [`produce`], and repeats the batch after a retriable error. A worker on a busy machine may not get
/// enough CPU time to reach its limit.
async fn produce_with_retries(node: &Server, payloads: &[&str]) -> Response {
    let attempt = async || Some(produce(node, payloads).await).filter(|response| response.status != 503);
    eventually("the batch has a verdict", attempt).await
}

/// Starts a node whose topic `t` validates with a JSON schema.
async fn start_validating(node: Server, schema: &str) -> Cluster {
    let cluster = Cluster::start([with_listeners(node)]).await;
    cluster.create("t", VALIDATES).await;
    assert_eq!(register(&cluster.nodes[0], "t-value", "JSON", schema).await.json()["id"], 1);
    cluster
}

#[tokio::test]
async fn killed_workers_neither_refuse_valid_records_nor_admit_invalid_ones() {
    const KILL_COUNT: u32 = 150;
    let mut cluster = start_validating(node(), r#"{"type":"integer"}"#).await;
    let node = &cluster.nodes[0];
    let kill_count = Cell::new(0);

    let killing = async {
        let mut random = ottla_protocol::random::Random::new(72);
        while kill_count.get() < KILL_COUNT {
            sleep(Duration::from_millis(random.below(25) as u64)).await;
            for pid in workers_of(node) {
                let signal = [Signal::KILL, Signal::TERM, Signal::ABORT][random.below(3)];
                let is_killed = kill_process(Pid::from_raw(pid).unwrap(), signal).is_ok();
                kill_count.set(kill_count.get() + u32::from(is_killed));
            }
        }
    };

    let registering = async {
        let mut next_id = 2;
        while kill_count.get() < KILL_COUNT {
            let schema = format!(r#"{{"type":"string","tag":"{next_id}"}}"#);
            let response = register(node, "other-value", "AVRO", &schema).await;
            if response.status != 503 {
                assert_eq!(response.json()["id"], next_id, "{response:?}");
                next_id += 1;
            }
        }
    };

    let producing_invalid = async {
        while kill_count.get() < KILL_COUNT {
            let response = produce(node, &["-1", "true", "-2"]).await;
            assert!(response.status == 503 || response.body.contains("does not match"), "{response:?}");
        }
    };

    let producing_valid = async {
        let producer = Producer::builder(&node.client().await).start();
        let mut count = 0;
        while kill_count.get() < KILL_COUNT {
            let mut deliveries = Vec::new();
            for number in count..count + 50 {
                deliveries
                    .push(producer.send(Record::new("t").value(framed(&format!("{number}")))).await.unwrap());
            }
            for delivery in deliveries {
                delivery.await.unwrap();
            }
            count += 50;
        }
        count
    };

    let ((), (), (), count) = tokio::join!(killing, registering, producing_invalid, producing_valid);

    let stored: Vec<i32> = cluster.run("consume t").lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(stored, Vec::from_iter(0..count));
    assert!(failure_count(node, "external").await > KILL_COUNT / 3);
    assert!(cluster.nodes[0].is_running());
}

#[tokio::test]
async fn record_beyond_the_cpu_limit_is_found_in_its_batch_and_remembered() {
    let doubling = r##"{"allOf":[{"items":{"$ref":"#"}},{"items":{"$ref":"#"}}]}"##;
    let cluster = start_validating(node(), doubling).await;
    let node = &cluster.nodes[0];
    let hostile = "[".repeat(40) + &"]".repeat(40);

    let refused = produce_with_retries(node, &["[]", &hostile, "[[]]"]).await;
    assert!(refused.body.contains("record 1 in the batch is too costly"), "{refused:?}");
    assert!(refused.body.contains("seconds of CPU time"), "{refused:?}");
    let failures_before = failure_count(node, "cpu").await;

    let refused = produce_with_retries(node, &["1", "2", &hostile]).await;
    assert!(refused.body.contains("record 2 in the batch is too costly"), "{refused:?}");
    assert_eq!(failure_count(node, "cpu").await, failures_before);
    assert_eq!(produce_with_retries(node, &["[]", "[[]]"]).await.status, 200);
}

#[tokio::test]
async fn record_beyond_the_memory_limit_passes_with_a_larger_budget() {
    let mut cluster = start_validating(node().set(BUDGET, "100663296"), "{}").await;
    let node = &mut cluster.nodes[0];
    let large_tree = json!(vec![json!({ "": 0 }); 100_000]).to_string();

    let refused = produce_with_retries(node, &[&large_tree]).await;
    assert!(refused.body.contains(BUDGET), "{refused:?}");
    wait_for_finding(node, "schema_input_refused").await;

    node.stop(Signal::TERM).await;
    node.arguments.extend(["--set".to_owned(), format!("{BUDGET}=536870912")]);
    node.start().await;
    assert_eq!(produce_with_retries(node, &[&large_tree]).await.status, 200);
}

#[tokio::test]
async fn worker_that_other_schemas_have_filled_refuses_nothing() {
    let cluster = start_validating(node().set(BUDGET, "100663296"), "{}").await;
    let node = &cluster.nodes[0];

    for number in 0..20 {
        let constant = vec![json!({ "": number }); 5_000];
        let schema = json!({ "const": constant }).to_string();
        let response = register(node, &format!("s{number}"), "JSON", &schema).await;
        assert_eq!(response.status, 200, "{response:?}");
    }
    assert!(failure_count(node, "memory").await > 0);
}

#[tokio::test]
async fn record_that_overflows_the_stack_is_refused() {
    // Each level of a record passes through the whole chain of references.
    const LINK_COUNT: usize = 500;
    let mut schema = json!({ "$ref": "#/$defs/0" });
    for link in 0..LINK_COUNT {
        schema["$defs"][link.to_string()] = json!({ "$ref": format!("#/$defs/{}", link + 1) });
    }
    schema["$defs"][LINK_COUNT.to_string()] = json!({ "items": { "$ref": "#" } });

    let cluster = start_validating(node(), &schema.to_string()).await;
    let node = &cluster.nodes[0];
    let hostile = "[".repeat(50) + &"]".repeat(50);

    let refused = produce_with_retries(node, &[&hostile]).await;
    assert!(refused.body.contains("too deeply for the stack"), "{refused:?}");
    assert!(failure_count(node, "stack").await > 0);
}

#[tokio::test]
async fn option_that_would_overflow_the_stack_is_not_stored() {
    let cluster = Cluster::start([with_listeners(node())]).await;
    let node = &cluster.nodes[0];
    let nested = "nested_type{".repeat(40_000) + &"}".repeat(40_000);
    let schema =
        format!("option (confluent.file_meta) = {{[a/google.protobuf.DescriptorProto]{{{nested}}}}};");

    let refused = register(node, "deep", "PROTOBUF", &schema).await;
    assert_eq!(refused.status, 422);
    assert!(refused.body.contains("128 levels deep"), "{refused:?}");
}

#[tokio::test]
async fn workers_outlive_neither_their_use_nor_their_node_and_inherit_nothing() {
    // The node runs from a copy of the binary, and has a descriptor that is not closed on exec.
    let mut node = with_listeners(node());
    let binary = node.path("ottla");
    let script = format!("cp \"$0\" '{0}' && exec '{0}' \"$@\" 9</dev/null", binary.display());
    node.launcher = vec!["sh".to_owned(), "-c".to_owned(), script];
    node.start().await;
    fs::remove_file(&binary).unwrap();
    assert!(workers_of(&node).is_empty());

    assert_eq!(register(&node, "a", "AVRO", "\"int\"").await.status, 200);
    let [worker] = workers_of(&node)[..] else { panic!("one request needs one worker") };
    assert_eq!(fs::read(format!("/proc/{worker}/environ")).unwrap(), b"");
    for descriptor in fs::read_dir(format!("/proc/{worker}/fd")).unwrap() {
        let target = fs::read_link(descriptor.unwrap().path()).unwrap();
        assert!(target.to_string_lossy().starts_with("pipe:"), "{}", target.display());
    }
    eventually("the idle worker has ended", async || workers_of(&node).is_empty().then_some(())).await;

    assert_eq!(register(&node, "b", "AVRO", "\"long\"").await.status, 200);
    let worker = workers_of(&node)[0];
    node.stop(Signal::KILL).await;
    eventually("the worker has ended with its node", async || parent_of(worker).is_none().then_some(()))
        .await;
}
