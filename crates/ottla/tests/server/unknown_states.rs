//! Figures that rest on stale metadata, or on nodes that do not respond, are unknown instead of healthy.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::admin::{Cluster, node};
use crate::command::Shell;
use crate::harness::{Server, TIMEOUT, eventually};
use crate::support_bundle::unpack;

const SILENT: &str = "accepts connections but does not respond";

/// Runs the commands concurrently, and repeats each until it prints all its phrases, because any step can
/// time out on an overloaded machine. Returns their outputs.
fn outputs<const N: usize>(shell: &Shell, cases: [(&str, &[&str]); N]) -> [String; N] {
    let deadline = std::time::Instant::now() + TIMEOUT;
    let run = |line: &str, phrases: &[&str]| loop {
        let (Ok(output) | Err(output)) = shell.run(line, "");
        if phrases.iter().all(|phrase| output.contains(phrase)) {
            return output;
        }
        assert!(std::time::Instant::now() < deadline, "`{line}` does not print {phrases:?}:\n{output}");
    };
    std::thread::scope(|scope| {
        cases.map(|(line, phrases)| scope.spawn(move || run(line, phrases))).map(|it| it.join().unwrap())
    })
}

fn first_json(output: &str) -> Value {
    serde_json::from_str(output.lines().next().unwrap()).unwrap()
}

#[tokio::test]
async fn frozen_node_and_dead_quorum_are_never_shown_as_healthy() {
    // With this session timeout, the frozen broker is not fenced.
    let node = || -> Server {
        node().set("broker.session.timeout.ms", "120000").set("ottla.http.listener", "127.0.0.1:0")
    };
    let mut cluster = Cluster::start([node(), node(), node()]).await;
    cluster.create("orders", "--replica-assignment 1:2:3,3:1:2").await;
    let shell = cluster.shell.clone();
    let http = cluster.nodes[0].http();
    assert_eq!(cluster.json("cluster")["offline"], json!([]));
    assert!(http.get("/").await.body.contains("All in sync"));

    cluster.nodes[2].signal(Signal::STOP);
    let direct = format!("topic list --timeout 1s -b {}", cluster.nodes[2].address());
    let frozen = outputs(
        &shell,
        [
            ("diagnose", &[SILENT]),
            ("cluster --timeout 2s", &[SILENT, "offline: unknown", "unreachable broker: 1 (orders-1)"]),
            ("broker list --timeout 2s", &[SILENT]),
            ("topic describe orders --timeout 2s", &["the offsets of orders-1 are missing"]),
            (&direct, &[SILENT]),
        ],
    );
    assert!(frozen.iter().all(|output| !output.contains("advertise")), "{frozen:#?}");

    for node in &mut cluster.nodes[1..] {
        node.stop(Signal::KILL).await;
    }
    let health = format!("health --in-sync --url {}", http.address);
    outputs(&shell, [(&health, &["it is unknown whether it is in sync", "active controller"])]);
    let file = cluster.nodes[0].path("bundle.tar.gz");
    let bundle = format!("support-bundle {} --timeout 2s", file.display());
    let [_, status, diagnosis, ..] = outputs(
        &shell,
        [
            (
                "cluster --timeout 1s",
                &["offline: unknown", "under-replicated: unknown", "may be out of date"],
            ),
            ("cluster --timeout 1s --json", &[r#""is_stale":true"#]),
            ("diagnose --json", &["no_controller"]),
            ("topic describe orders --timeout 1s --json", &[r#""is_stale":true"#, "may be out of date"]),
            ("topic list --json", &[r#""is_stale":true"#, r#""size_bytes":null"#]),
            (&bundle, &[]),
        ],
    );
    let status = first_json(&status);
    let diagnosis = first_json(&diagnosis);
    assert_eq!([&status["offline"], &status["moving"], &status["brokers"][0]["leaders"]], [&Value::Null; 3]);
    assert_eq!([&diagnosis["is_stale"], &diagnosis["severity"]], [&json!(true), &json!("critical")]);
    shell.fails("topic describe --unavailable-partitions", "may be out of date");

    let files = unpack(&file);
    for missing in ["node-2/", "node-3/", "cluster/quorum.json"] {
        assert!(
            files["manifest.json"].contains(&format!(r#""path": "{missing}""#)),
            "{}",
            files["manifest.json"]
        );
    }
    assert!(files["manifest.json"].contains("Connection refused"));
    assert!(files["node-1/quorum.json"].contains("contact with an active controller"));

    let page = async |path| {
        eventually(path, async || Some(http.get(path).await).filter(|it| it.status == 200)).await
    };
    let pages = tokio::join!(page("/"), page("/topics"), page("/topics/orders/partitions"));
    for body in [pages.0.body, pages.1.body, pages.2.body] {
        assert!(body.contains("Unknown") && body.contains("contact with an active controller"), "{body}");
        assert!(!body.contains("All in sync") && !body.contains("Healthy"), "{body}");
    }
}
