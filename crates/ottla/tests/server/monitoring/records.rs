//! The console's JSON API for records: cursors, filters, bounds, the tail, exports and changes.

use std::time::{Duration, Instant};

use ottla_client::{Client, Compression, NewTopic, Producer, Record, Timestamp, partition_for_key};
use ottla_protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use ottla_protocol::record::{BatchBuilder, BatchOptions};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::topics::{check_error, column, start};
use crate::command::Shell;
use crate::harness::{Server, eventually};
use crate::http_client::Http;

const RECORDS: &str = "/api/v1/topics/t/records";

async fn start_with(topic: NewTopic) -> (Server, Http, Client) {
    let (server, http) = start().await;
    let client = server.client().await;
    client.admin().create_topic(&topic).await.unwrap();
    (server, http, client)
}

/// Appends one batch to the topic `t`. Each record is a timestamp, a key and a value.
async fn append(client: &Client, index: i32, compression: Compression, records: &[(i64, String, String)]) {
    let mut batch = BatchBuilder::new(BatchOptions { compression, ..Default::default() });
    for (timestamp, key, value) in records {
        batch.append(Timestamp(*timestamp), Some(key.as_bytes()), Some(value.as_bytes()), &[]).unwrap();
    }
    let partition_data = vec![PartitionProduceData { index, records: Some(batch.build().into()) }];
    let topic_id = client.topic("t").await.unwrap().id.0;
    let topic_data = vec![TopicProduceData { name: "t".into(), topic_id, partition_data }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    eventually("the batch is appended", async || {
        let response = client.send_to_any(&request).await.unwrap();
        (response.responses[0].partition_responses[0].error_code == 0).then_some(())
    })
    .await;
}

/// Returns records with these timestamps, which are also their keys.
fn at(timestamps: impl IntoIterator<Item = i64>, size: usize) -> Vec<(i64, String, String)> {
    timestamps.into_iter().map(|time| (time, format!("<{time}>"), "v".repeat(size))).collect()
}

/// A topic whose records are kept, although their timestamps are from 1970.
fn topic(partitions: i32) -> NewTopic {
    NewTopic::new("t").partitions(partitions).config("retention.ms", "-1")
}

/// Follows the cursor to the end, and returns all pages.
async fn pages(http: &Http, query: &str) -> Vec<Value> {
    let mut pages = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = http.json(&format!("{RECORDS}?{query}&cursor={cursor}")).await;
        cursor = page["cursor"].as_str().unwrap().to_owned();
        let is_last = page["stop"] == "end";
        pages.push(page);
        assert!(pages.len() < 500, "the scan `{query}` makes no progress");
        if is_last {
            return pages;
        }
    }
}

fn numbers(pages: &[Value], field: &str) -> Vec<i64> {
    let records = pages.iter().flat_map(|page| page["records"].as_array().unwrap());
    records.map(|record| record[field].as_i64().unwrap()).collect()
}

async fn timestamps(http: &Http, query: &str) -> Vec<i64> {
    numbers(&pages(http, query).await, "timestamp")
}

#[tokio::test]
async fn pages_merge_partitions_by_time_and_neither_skip_nor_repeat() {
    let (_server, http, client) = start_with(topic(4)).await;
    // Partition 3 stays empty. The batches of partition 2 exceed the size of a first fetch.
    for (index, size, compression) in
        [(0, 10, Compression::Zstd), (1, 2_000, Compression::Gzip), (2, 20_000, Compression::None)]
    {
        let all: Vec<i64> = (0..300).filter(|time| time % 3 == i64::from(index)).collect();
        for batch in all.chunks(13) {
            append(&client, index, compression, &at(batch.iter().copied(), size)).await;
        }
    }

    let newest: Vec<i64> = (0..300).rev().collect();
    assert_eq!(timestamps(&http, "limit=17").await, newest);
    assert_eq!(timestamps(&http, "limit=500").await, newest);
    assert_eq!(timestamps(&http, "from=oldest&limit=17").await, Vec::from_iter(0..300));
    assert_eq!(timestamps(&http, "from=time&time=250&limit=7").await, Vec::from_iter(250..300));
    assert_eq!(timestamps(&http, "from=time&time=1970-01-01T00:00:00.298Z").await, [298, 299]);
    assert_eq!(timestamps(&http, "from=time&time=300").await, [0; 0]);
    assert_eq!(timestamps(&http, "from=offset&offset=98&partition=1").await, [295, 298]);
    assert_eq!(timestamps(&http, "from=offset&offset=99&partition=1-3").await, [298, 299]);
    assert_eq!(timestamps(&http, "from=offset&offset=9223372036854775807").await, [0; 0]);
    assert_eq!(timestamps(&http, "from=time&time=9&until_time=20&limit=4").await, Vec::from_iter(9..20));
    assert_eq!(timestamps(&http, "until_offset=2&limit=4").await, [5, 4, 3, 2, 1, 0]);
    assert_eq!(timestamps(&http, "from=time&time=298&until_time=999").await, [298, 299]);
    assert_eq!(
        timestamps(&http, "key=9%3E&limit=4").await,
        Vec::from_iter((0..30).rev().map(|tens| tens * 10 + 9))
    );

    // Records that arrive between two pages do not shift the second one.
    let first = http.json(&format!("{RECORDS}?limit=5")).await;
    append(&client, 0, Compression::None, &at([900, 1, 901], 1)).await;
    let second = http.json(&format!("{RECORDS}?limit=2&cursor={}", first["cursor"].as_str().unwrap())).await;
    assert_eq!((numbers(&[second], "timestamp"), &first["remaining"]), (vec![294, 293], &json!(295)));
    // Timestamps out of order do not change the order within a partition.
    assert_eq!(timestamps(&http, "limit=2&partition=0").await[..4], [901, 1, 900, 297]);
}

#[tokio::test]
async fn bounded_scans_report_their_progress_and_find_everything_when_continued() {
    let (_server, http, client) = start_with(topic(3)).await;
    for first in (0..600).step_by(50) {
        append(&client, (first / 50 % 3) as i32, Compression::Lz4, &at(first..first + 50, 100)).await;
    }
    for (bound, stop) in [("scan_records=60", "records"), ("scan_bytes=1", "bytes")] {
        for from in ["newest", "oldest"] {
            let pages = pages(&http, &format!("from={from}&key=77%3E&{bound}")).await;
            assert_eq!(pages[0]["stop"], stop);
            assert!(pages[0]["scanned"]["records"].as_u64() < Some(110), "{}", pages[0]);
            assert!(pages[0]["remaining"].as_u64() > Some(490), "{}", pages[0]);
            let mut found = numbers(&pages, "timestamp");
            found.sort_unstable();
            assert_eq!(found, [77, 177, 277, 377, 477, 577], "{from} {bound}");
        }
    }
}

#[tokio::test]
async fn topic_with_many_partitions_is_scanned_in_ranges() {
    let (_server, http, client) = start_with(topic(1_010)).await;
    for index in [0, 999, 1_009] {
        append(&client, index, Compression::None, &at([index.into()], 1)).await;
    }
    let page = eventually("all partitions are served", async || {
        Some(http.json(RECORDS).await).filter(|page| page["problems"] == json!([]))
    })
    .await;
    assert_eq!((&page["last_partition"], &page["partition_count"]), (&json!(999), &json!(1_010)));
    assert_eq!(numbers(&[page], "partition"), [999, 0]);
    assert_eq!(timestamps(&http, "partition=1000-1999").await, [1_009]);
    check_error(&http, "GET /t/records?partition=0-1000", Value::Null, 400, "at most 1000").await;
    for path in ["export", "deletion"] {
        check_error(&http, &format!("GET /t/records/{path}"), Value::Null, 400, "select a range").await;
    }
}

#[tokio::test]
async fn decompression_bomb_is_skipped_and_reported() {
    let (_server, http, client) = start_with(topic(1)).await;
    for (time, size) in [(0, 1), (1, 33 << 20), (2, 1)] {
        append(&client, 0, Compression::Zstd, &at([time], size)).await;
    }
    for (from, expected) in [("newest", [2, 0]), ("oldest", [0, 2])] {
        let pages = pages(&http, &format!("from={from}")).await;
        assert_eq!(numbers(&pages, "offset"), expected);
        let reason = "data decompresses to more than 33554432 bytes";
        assert_eq!(pages[0]["problems"], json!([{"partition": 0, "offset": 1, "reason": reason}]));
    }
    check_error(&http, "GET /t/records/0/1", Value::Null, 503, "decompresses").await;
    check_error(&http, "GET /t/records/export", Value::Null, 503, "partition 0 at offset 1").await;
}

#[tokio::test]
async fn gaps_of_compaction_are_crossed_in_both_directions() {
    let compacted = topic(1).config("cleanup.policy", "compact").config("min.cleanable.dirty.ratio", "0");
    let (_server, http, client) = start_with(compacted.config("segment.ms", "1")).await;
    append(&client, 0, Compression::None, &at([0, 1], 1)).await;
    for time in [1_000, 2_000] {
        append(&client, 0, Compression::Lz4, &vec![(time, "same".into(), "v".into()); 5_000]).await;
    }
    append(&client, 0, Compression::None, &at([3_000], 1)).await;
    eventually("the log is compacted", async || {
        let page = http.json(&format!("{RECORDS}?from=oldest&limit=5")).await;
        (numbers(&[page], "offset") == [0, 1, 10_001, 10_002]).then_some(())
    })
    .await;
    for limit in [1, 50] {
        assert_eq!(numbers(&pages(&http, &format!("limit={limit}")).await, "offset"), [10_002, 10_001, 1, 0]);
    }
    assert_eq!(numbers(&pages(&http, "from=offset&offset=77").await, "offset"), [10_001, 10_002]);
    check_error(&http, "GET /t/records/0/77", Value::Null, 404, "compaction").await;
    check_error(&http, "GET /t/records/deletion", Value::Null, 400, "cleanup.policy=compact").await;
}

#[tokio::test]
async fn read_committed_hides_markers_and_aborted_and_open_transactions() {
    let (_server, http, client) = start_with(topic(1)).await;
    let mut producer =
        Producer::builder(&client).start_transactional("id", Duration::from_secs(600)).await.unwrap();
    for value in ["first", "aborted", "second"] {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send(Record::new("t").value(value)).await.unwrap().await.unwrap();
        if value == "aborted" { transaction.abort().await } else { transaction.commit().await }.unwrap();
    }
    let mut open = producer.begin().await.unwrap();
    open.send(Record::new("t").value("open")).await.unwrap().await.unwrap();

    let all = &http.json(&format!("{RECORDS}?from=oldest")).await["records"];
    assert_eq!(column(all, "marker"), json!([null, "commit", null, "abort", null, "commit", null]));
    assert_eq!(http.get(&format!("{RECORDS}/export")).await.body.lines().count(), 4);
    let marker = json!({"partition": 0, "offset": 1, "to_topic": "t"});
    check_error(&http, "POST /t/records/resend", marker, 400, "marker").await;
    for (query, expected) in
        [("from=oldest", [0, 4]), ("from=oldest&limit=1", [0, 4]), ("limit=9", [4, 0]), ("limit=1", [4, 0])]
    {
        let pages = pages(&http, &format!("{query}&isolation=read_committed")).await;
        assert_eq!(numbers(&pages, "offset"), expected, "{query}");
    }
}

#[tokio::test]
async fn tail_returns_new_records_once_and_counts_those_that_it_skips() {
    let (_server, http, client) = start_with(topic(2)).await;
    append(&client, 0, Compression::None, &at(0..5, 1)).await;
    append(&client, 1, Compression::None, &at(5..9, 1)).await;
    let mut cursor = String::new();
    let mut poll = async || {
        let page = http.json(&format!("{RECORDS}?from=tail&limit=3&cursor={cursor}")).await;
        cursor = page["cursor"].as_str().unwrap().to_owned();
        (page["remaining"].as_u64().unwrap(), numbers(&[page], "timestamp"))
    };
    assert_eq!(poll().await, (0, vec![]));
    append(&client, 0, Compression::None, &at([10], 1)).await;
    append(&client, 1, Compression::None, &at([11], 1)).await;
    assert_eq!(poll().await, (0, vec![11, 10]));
    assert_eq!(poll().await, (0, vec![]));
    append(&client, 1, Compression::None, &at(20..120, 1)).await;
    assert_eq!(poll().await, (97, vec![119, 118, 117]));
    client.admin().create_partitions("t", 3).await.unwrap();
    append(&client, 2, Compression::None, &at([200], 1)).await;
    assert_eq!(poll().await, (0, vec![200]));
}

#[tokio::test]
async fn produced_fields_are_distinguished_filtered_and_truncated() {
    let (_server, http, _client) = start_with(topic(7)).await;
    let large = "é".repeat(100_000);
    let headers =
        json!([{"name": "Trace", "value": "AbC"}, {"name": "none"}, {"name": "Trace", "value": ""}]);
    for mut record in [
        json!({"key": "Alice", "value": "<script>", "headers": headers}),
        json!({"key": "", "value": null}),
        json!({"key": "/w==", "key_encoding": "base64", "value": "00 Ff", "value_encoding": "hex"}),
        json!({"value": format!("x{large}needle")}),
    ] {
        record["partition"] = json!(6);
        assert_eq!(http.send("POST", RECORDS, record).await.status, 201);
    }
    let binary = |base64| json!({"base64": base64});
    let start = json!({"prefix": format!("x{}", &large[..4_094]), "size": 200_007});
    let records = &http.json(&format!("{RECORDS}?from=oldest")).await["records"];
    assert_eq!(column(records, "key"), json!(["Alice", "", binary("/w=="), null]));
    assert_eq!(column(records, "value"), json!(["<script>", null, binary("AP8="), start]));
    assert_eq!(records[0]["headers"], json!([["Trace", "AbC"], ["none", null], ["Trace", ""]]));

    for (filter, expected) in [
        ("key=LIC", vec![0]),
        ("key=script", vec![]),
        ("header=none", vec![0]),
        ("header=trace%3Dbc", vec![0]),
        ("header=none%3Dbc", vec![]),
        ("text=abc", vec![0]),
        ("text=NEEDLE", vec![3]),
        ("text=needle&key=alice", vec![]),
    ] {
        assert_eq!(numbers(&pages(&http, filter).await, "offset"), expected, "{filter}");
    }

    let whole = format!("x{large}needle");
    assert_eq!(http.json(&format!("{RECORDS}/6/3")).await["value"], whole);
    let download = http.get(&format!("{RECORDS}/6/3/value")).await;
    assert_eq!(download.header("content-disposition"), Some("attachment; filename=\"t-6-3.value\""));
    assert_eq!((download.header("content-type"), &download.body), (Some("application/octet-stream"), &whole));
    for page in ["/topics/t/rows", "/topics/t/records/6/0"] {
        let html = http.get(page).await.body;
        assert!(html.contains("&lt;script&gt;") && !html.contains("<script>"), "{html}");
    }
    let produced = http.send("POST", RECORDS, json!({"key": "bob", "value": null})).await.json();
    assert_eq!(produced["partition"], partition_for_key(b"bob", 7));
}

#[tokio::test]
async fn bad_parameters_are_rejected_with_their_names() {
    let (_server, http, client) = start_with(topic(2).config("max.message.bytes", "1000")).await;
    let cursor = http.json(RECORDS).await["cursor"].as_str().unwrap().to_owned();
    for (query, status, text) in [
        ("from=start", 400, "`from`"),
        ("from=offset", 400, "`offset`"),
        ("from=offset&offset=-1", 400, "`offset`"),
        ("from=time&time=yesterday", 400, "`time`"),
        ("from=time&time=-2", 400, "`time`"),
        ("partition=-1", 400, "`partition`"),
        ("partition=1-0", 400, "`partition`"),
        ("partition=2", 404, "no partition 2"),
        ("partition=18446744073709551615", 404, "no partition"),
        ("until_offset=-1", 400, "`until_offset`"),
        ("until_offset=1&until_time=1", 400, "either"),
        ("from=time&time=2&until_time=1", 400, "ends before it starts"),
        ("from=tail&until_time=1", 400, "a tail"),
        ("filter=id%3D1", 400, "`value.id`"),
        ("columns=key,key,key,key,key,key,key,key,key", 400, "`columns`"),
        ("key_match=regex", 400, "`key_match`"),
        ("key=00&key_encoding=hex", 400, "`key_encoding`"),
        ("isolation=none", 400, "`isolation`"),
        ("limit=0", 400, "`limit`"),
        ("limit=501", 400, "`limit`"),
        ("scan_ms=3600000", 400, "`scan_ms`"),
        (&format!("text={}", "x".repeat(1_001)), 400, "filter"),
        ("cursor=AAAA", 400, "`cursor`"),
        (&format!("cursor={cursor}____"), 400, "`cursor`"),
        (&format!("cursor={cursor}&from=oldest"), 400, "`cursor`"),
        (&format!("cursor={cursor}&partition=1"), 400, "`cursor`"),
    ] {
        check_error(&http, &format!("GET /t/records?{query}"), Value::Null, status, text).await;
    }
    for (record, status, text) in [
        (json!({"value": "abc", "value_encoding": "hex"}), 400, "hex digits"),
        (json!({"key": "é", "key_encoding": "base64"}), 400, "the key must be Base64"),
        (json!({"key": "k"}), 400, "for a tombstone, set it to null"),
        (json!({"value": "v", "partition": 2}), 404, "no partition 2"),
        (json!({"value": "x".repeat(2_000)}), 400, "MESSAGE_TOO_LARGE"),
        (json!({"vaule": "x"}), 422, "vaule"),
    ] {
        check_error(&http, "POST /t/records", record, status, text).await;
    }
    client.admin().delete_topics(&["t"]).await.unwrap();
    client.admin().create_topic(&topic(2)).await.unwrap();
    check_error(&http, &format!("GET /t/records?cursor={cursor}"), Value::Null, 409, "deleted").await;
}

#[tokio::test]
async fn concurrent_scans_are_limited_and_end_with_their_connections() {
    let (_server, http, client) = start_with(topic(1)).await;
    for time in 0..4 {
        append(&client, 0, Compression::None, &at([time], 200_000)).await;
    }
    // With this quota, a scan waits until its time limit.
    let entity = [("client-id".to_owned(), None)].into();
    client.admin().alter_client_quotas(&entity, &[("consumer_byte_rate", Some(1.0))]).await.unwrap();
    let page = http.json(&format!("{RECORDS}?text=absent&scan_ms=300")).await;
    assert_eq!(page["stop"], "time");

    let started = Instant::now();
    let mut sockets = Vec::new();
    for _ in 0..4 {
        let mut socket = TcpStream::connect(&http.address).await.unwrap();
        let request =
            format!("GET {RECORDS}?text=absent&scan_ms=20000 HTTP/1.1\r\nHost: {}\r\n\r\n", http.address);
        socket.write_all(request.as_bytes()).await.unwrap();
        sockets.push(socket);
    }
    // The start of a tail needs a permit, but fetches nothing.
    let status = async || http.get(&format!("{RECORDS}?from=tail")).await.status;
    eventually("a fifth scan is rejected", async || (status().await == 429).then_some(())).await;
    assert_eq!(http.get("/api/v1/topics/t/configs").await.status, 200);
    drop(sockets);
    eventually("the permits are released", async || (status().await == 200).then_some(())).await;
    assert!(started.elapsed() < Duration::from_secs(20), "the scans ran until their time limit");
}

#[tokio::test]
async fn exact_key_is_found_whichever_partitioner_has_placed_it() {
    let (_server, http, client) = start_with(topic(3)).await;
    let own = partition_for_key(b"<1>", 3);
    append(&client, own, Compression::None, &at([1, 11], 1)).await;
    append(&client, (own + 1) % 3, Compression::None, &[(2, "<1>".into(), "v".into())]).await;
    for (query, expected) in [
        ("key=%3C1%3E&key_match=exact", vec![2, 1]),
        ("key=3c313e&key_match=exact&key_encoding=hex", vec![2, 1]),
        ("key=%3C1%3E&key_match=exact_anywhere&limit=1", vec![2, 1]),
        (&format!("key=%3C1%3E&key_match=exact&partition={}", (own + 1) % 3), vec![2]),
        ("key=1&key_match=exact_anywhere", vec![]),
    ] {
        assert_eq!(timestamps(&http, query).await, expected, "{query}");
    }
}

/// Follows the cursor of an export, and returns its parts.
async fn export(http: &Http, query: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut cursor = Some(String::new());
    while let Some(current) = cursor {
        let response = http.get(&format!("{RECORDS}/export?{query}&cursor={current}")).await;
        assert!(response.status == 200 && parts.len() < 50, "{}", response.body);
        cursor = response.header("ottla-cursor").map(str::to_owned);
        let is_partial = response.header("content-disposition").unwrap().contains("-partial");
        assert_eq!(is_partial, cursor.is_some() || !parts.is_empty());
        parts.push(response.body);
    }
    parts
}

#[tokio::test]
async fn exported_and_resent_records_keep_their_bytes() {
    let (server, http, client) = start_with(topic(1)).await;
    let headers = json!([{"name": "h", "value": "fe", "encoding": "hex"}, {"name": "h"}]);
    for record in [
        json!({"key": "ff00", "key_encoding": "hex", "value": "a\r\n\"é", "headers": headers}),
        json!({"key": "", "value": null}),
        json!({"value": "x".repeat(70_000)}),
    ] {
        assert_eq!(http.send("POST", RECORDS, record).await.status, 201);
    }
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    let parts = export(&http, "limit=2").await;
    assert_eq!(parts.len(), 2);
    shell.run("produce imported --input json", &parts.concat()).unwrap();
    client.admin().create_topic(&NewTopic::new("resent")).await.unwrap();
    for offset in 0..3 {
        let body = json!({"partition": 0, "offset": offset, "to_topic": "resent"});
        assert_eq!(http.send("POST", &format!("{RECORDS}/resend"), body).await.json()["offset"], offset);
    }
    let parse =
        |lines: &str| lines.lines().map(|it| serde_json::from_str::<Value>(it).unwrap()).collect::<Value>();
    let consume = |topic: &str| parse(&shell.run(&format!("consume {topic} --json"), "").unwrap());
    let original = consume("t");
    assert_eq!(parse(&parts.concat()), original);
    for copy in ["imported", "resent"].map(consume) {
        for field in ["key", "value", "headers"] {
            assert_eq!(column(&copy, field), column(&original, field));
        }
    }
    let body = json!({"partition": 0, "offset": 0, "to_topic": "typo"});
    check_error(&http, "POST /t/records/resend", body, 404, "`typo` does not exist").await;
}

#[tokio::test]
async fn export_is_split_by_size_and_rejects_a_record_that_it_cannot_hold() {
    let (_server, http, client) = start_with(topic(1)).await;
    append(&client, 0, Compression::Zstd, &at(0..5, 3 << 20)).await;
    let counts: Vec<_> = export(&http, "").await.iter().map(|part| part.lines().count()).collect();
    assert_eq!(counts, [3, 2]);
    append(&client, 0, Compression::Zstd, &at([5], 5 << 20)).await;
    check_error(&http, "GET /t/records/export?from=time&time=5", Value::Null, 400, "offset 5").await;
}

#[tokio::test]
async fn csv_has_the_chosen_columns_and_no_formulas() {
    let (_server, http, client) = start_with(topic(1)).await;
    let records = [("=1+1", r#"{"a":" @x,\"y","n":-1.50}"#), ("k", r#"{"a":"-2+3"}"#), ("other", "{}")];
    append(&client, 0, Compression::None, &records.map(|(key, value)| (0, key.into(), value.into()))).await;
    let expected = [
        r#"time,partition,offset,key,"value.a","value.n""#,
        r#"1970-01-01T00:00:00.000Z,0,0,"'=1+1","' @x,""y","-1.50""#,
        r#"1970-01-01T00:00:00.000Z,0,1,"k","'-2+3","#,
        "",
    ];
    let parts = export(&http, "format=csv&filter=value.a&columns=value.a,value.n&limit=1").await;
    assert_eq!(parts.concat(), expected.join("\r\n"));
}

#[tokio::test]
async fn deletion_removes_exactly_the_records_of_its_preview() {
    let (_server, http, client) = start_with(topic(3)).await;
    append(&client, 0, Compression::None, &at([1, 2, 7], 1)).await;
    append(&client, 1, Compression::None, &at([3], 1)).await;
    let plan = http.json(&format!("{RECORDS}/deletion?until_time=5")).await;
    assert_eq!(plan["record_count"], 3);
    append(&client, 1, Compression::None, &at([4], 1)).await;
    check_error(&http, "DELETE /t/records", plan.clone(), 400, "`confirm`").await;
    assert_eq!(http.send("DELETE", &format!("{RECORDS}?confirm=t"), plan.clone()).await.status, 200);
    assert_eq!(timestamps(&http, "from=oldest").await, [4, 7]);

    check_error(&http, "GET /t/records/export?filtr=x", Value::Null, 400, "no parameter").await;
    check_error(&http, "GET /t/records/deletion?until_time=", Value::Null, 400, "is empty").await;
    check_error(&http, "GET /t/records/deletion?until_offset=3", Value::Null, 400, "ends at offset 2").await;
    check_error(&http, "GET /t/records/deletion?until_time=2999-01-01T00:00:00Z", Value::Null, 400, "future")
        .await;
    assert_eq!(http.get(&format!("{RECORDS}/deletion?key=k")).await.status, 400);
    client.admin().delete_topics(&["t"]).await.unwrap();
    client.admin().create_topic(&topic(3)).await.unwrap();
    check_error(&http, "DELETE /t/records?confirm=t", plan, 409, "deleted").await;
}
