//! Files, standard input and HTTP bodies as editors and Windows save them.

use std::fs;

use serde_json::{Value, json};

use crate::admin::{Cluster, node};
use crate::command::Shell;
use crate::harness::Server;
use crate::schemas::{listener, with_listeners};
use crate::secure_mode::{admin, secure_node};

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns `text` with CR LF and a byte order mark, in UTF-8 and in UTF-16.
fn saved_on_windows(text: &str) -> [Vec<u8>; 2] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [marked.clone().into_bytes(), utf16(&marked)]
}

/// Writes a file into the directory of `node`, and returns its path.
fn save(node: &Server, name: &str, bytes: &[u8]) -> String {
    fs::write(node.path(name), bytes).unwrap();
    node.path(name).display().to_string()
}

/// Returns the key and the value of each record of the topic `t`.
fn records(cluster: &Cluster) -> Value {
    let parse = |line| serde_json::from_str::<Value>(line).unwrap();
    let output = cluster.run("consume t --json");
    output.lines().map(parse).map(|record| json!([record["key"], record["value"]])).collect()
}

async fn start() -> Cluster {
    let cluster = Cluster::start([with_listeners(node())]).await;
    cluster.create("t", "--partitions 1").await;
    cluster
}

#[test]
fn configuration_file_is_read_whole_or_rejected_with_the_cause() {
    let node = Server::new(1);
    let check =
        |bytes: &[u8]| Shell::default().run(&format!("config check {}", save(&node, "file", bytes)), "");

    let text = "broker.rack=Zürich\nnum.partitions=3\n";
    let [marked, wide] = saved_on_windows(text);
    for bytes in [&marked[..], &wide, b"broker.rack=Z\xfcrich"] {
        assert!(check(bytes).unwrap().contains("broker.rack=Zürich "));
    }

    for (bytes, cause) in [
        (&utf16(text)[..], "UTF-16 without a byte order mark"),
        (&wide[..wide.len() - 1], "not valid UTF-16"),
        (text.as_bytes(), "line 1 has characters in UTF-8 or another encoding"),
        (br#"{"log.dirs": "/data"}"#, "has no setting"),
    ] {
        let error = check(bytes).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn files_of_providers_and_variables_may_have_a_byte_order_mark() {
    let node = Server::new(1);
    let provider = "--set config.providers=file \
        --set config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";

    for (properties, value) in saved_on_windows("rack=Zürich\n").into_iter().zip(saved_on_windows("7\n")) {
        let shell = Shell::default().with("KAFKA_NUM_PARTITIONS_FILE", save(&node, "value", &value));
        let placeholder = format!("${{file:{}:rack}}", save(&node, "provided", &properties));
        shell.run(&format!("config check {provider} --set broker.rack={placeholder}"), "").unwrap();
    }
}

#[tokio::test]
async fn password_and_certificate_do_not_depend_on_their_encoding() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    let passwords = saved_on_windows("grün\n");
    let certificates = saved_on_windows(&fs::read_to_string(node.path("data/ottla-ca.pem")).unwrap());

    admin.run_with_bytes("user create alice", &passwords[1]).unwrap();
    let error = admin.run_with_bytes("user create bob", b"gr\xfcn\n").unwrap_err();
    assert!(error.contains("not valid UTF-8"), "{error}");

    for (password, certificate) in passwords.iter().zip(&certificates) {
        let ca = save(&node, "ca.pem", certificate);
        let list = format!("topic list --json -b {} --tls-ca {ca} --sasl-user alice", node.address());
        Shell::default().with("OTTLA_SASL_PASSWORD", "grün").prints(&list, "", "[]").await;

        let file = save(&node, "password", password);
        Shell::default().prints(&format!("{list} --sasl-password-file {file}"), "", "[]").await;
    }
}

#[tokio::test]
async fn schemas_offsets_and_client_properties_may_have_a_byte_order_mark() {
    let cluster = start().await;
    for (command, text) in [
        ("schema register s --type avro", "\"int\"\n"),
        ("group reset billing --dry-run --from-file", "t,0,0\n"),
        ("topic list --command-config", "security.protocol=PLAINTEXT\n"),
    ] {
        for bytes in saved_on_windows(text) {
            let output = cluster.run(&format!("{command} {}", save(&cluster.nodes[0], "file", &bytes)));
            assert!(!output.contains("warning"), "{output}");
        }
    }
}

#[tokio::test]
async fn lines_from_windows_are_the_records_that_an_editor_shows() {
    let cluster = start().await;
    let tool = format!(
        "kafka-console-producer --bootstrap-server {} --topic t --property parse.key=true \
         --property key.separator=: --property null.marker=NULL",
        cluster.nodes[0].address()
    );

    for (command, text) in [
        ("produce t --key-separator : --null NULL", "ä:1\n\nb:NULL\n"),
        ("produce t --input json", "{\"key\":\"ä\",\"value\":1}\n\n{\"key\":\"b\",\"value\":null}\n"),
        (&tool, "ä:1\nb:NULL\n"),
    ] {
        for bytes in saved_on_windows(text) {
            cluster.shell.run_with_bytes(command, &bytes).unwrap();
        }
    }

    let expected = (0..6).flat_map(|_| [json!(["ä", "1"]), json!(["b", null])]);
    assert_eq!(records(&cluster), expected.collect::<Value>());
}

#[tokio::test]
async fn binary_input_keeps_its_bytes_or_is_rejected() {
    let cluster = start().await;
    let produce = |options: &str, bytes| cluster.shell.run_with_bytes(&format!("produce t {options}"), bytes);

    produce("", b"\0\xff\n").unwrap();
    produce("--delimiter ;", b"a\r\nb\r;").unwrap();
    produce("--input binary", b"\xff\xfe\0\r\n").unwrap();
    assert!(produce("", b"\xff\xfe\0\r\n").unwrap_err().contains("--input binary"));
    assert!(produce("--delimiter ;", b"\xff\xfea\0").unwrap_err().contains("--input lines"));

    let expected = json!([[null, {"base64": "AP8="}], [null, "a\r\nb\r"], [null, {"base64": "//4ADQ=="}]]);
    assert_eq!(records(&cluster), expected);
}

#[tokio::test]
async fn console_producer_fails_if_it_loses_or_cannot_read_a_record() {
    let cluster = start().await;
    cluster.create("keyed", "--partitions 1 --config cleanup.policy=compact").await;
    let tool = format!("kafka-console-producer --bootstrap-server {} --topic", cluster.nodes[0].address());

    cluster.shell.fails(&format!("{tool} keyed"), "cannot send a record");
    let error = cluster.shell.run_with_bytes(&format!("{tool} t"), b"a\rb\ngr\xfcn\n").unwrap_err();
    assert!(error.contains("line 3 of standard input: the text is not valid UTF-8"), "{error}");
    assert_eq!(records(&cluster), json!([[null, "a"], [null, "b"]]));
}

#[tokio::test]
async fn http_body_may_have_a_byte_order_mark() {
    let cluster = start().await;
    let rest = listener(&cluster.nodes[0], "rest");
    let post = |body: &[u8]| {
        let head = format!(
            "POST /topics/t HTTP/1.0\r\nContent-Type: application/vnd.kafka.json.v2+json\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        rest.exchange(&[head.as_bytes(), body].concat()).unwrap()
    };

    let text = r#"{"records": [{"value": "ü"}]}"#;
    for body in saved_on_windows(text) {
        assert_eq!(post(&body).status, 200);
    }
    assert!(post(&utf16(text)).body.contains("UTF-16 without a byte order mark"));
    assert_eq!(records(&cluster), json!([[null, "\"ü\""], [null, "\"ü\""]]));
}
