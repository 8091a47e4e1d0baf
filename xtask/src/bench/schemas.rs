//! The suite `schemas`: the schema registry, validation by the broker, and producing over HTTP.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::broker::{Broker, Kind};
use super::figures::median;
use super::report::Report;
use super::{Bench, machine};

const VERSION_COUNT: u64 = 100_000;
const VERSIONS_PER_SUBJECT: u64 = 10;
const CONNECTION_COUNT: u32 = 8;
const RECORDS_PER_REQUEST: usize = 100;
const ROUND_SECONDS: f64 = 3.0;
const REGISTRY_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const JSON_TYPE: &str = "application/vnd.kafka.json.v2+json";
const AVRO_TYPE: &str = "application/vnd.kafka.avro.v2+json";

/// Measures the registry and the HTTP producer on one node.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(
        "One node. A version is an Avro record with 10 fields, of about 500 bytes. Validation compares the CPU time per\n\
         GB of two topics, with batches of 16 records of 1 KB and `acks=1`. The HTTP clients use 8 connections, and\n\
         produce 100 records per request with `acks=all`. Memory is the process's, without mapped files.",
    );
    report.table(&["case", "result"]);

    let port = bench.free_ports()?;
    let [registry, rest] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    let configs = [format!("ottla.registry.listener={registry}"), format!("ottla.rest.listener={rest}")];

    // Each row is the median of several calls of its `measure`.
    let row = |report: &mut Report, case: &str, measure: &mut dyn FnMut() -> anyhow::Result<f64>| {
        bench.case(report, case, |report| {
            let rounds: anyhow::Result<Vec<_>> = (0..bench.options.repetitions).map(|_| measure()).collect();
            let value = median(&rounds?);
            report.row(case, &[value.into()]);
            Ok(())
        });
    };

    row(report, "memory of an unused registry, MB", &mut || {
        Ok(idle_mb(&bench.broker(Kind::Ottla, &[&configs[0]])?)? - idle_mb(&bench.broker(Kind::Ottla, &[])?)?)
    });

    let mut broker = bench.broker(Kind::Ottla, &[&configs[0], &configs[1]])?;
    let first = json!({ "schema": schema(1) });
    call(&registry, &post("/subjects/validated-value/versions", REGISTRY_TYPE, &first))?;
    let seconds = bench.scaled_seconds(ROUND_SECONDS);
    row(report, "CPU time added by validating ids, %", &mut || {
        let measure = |topic, level| cpu_per_gb(bench, &broker, topic, level);
        // The first write after a pause pays for fresh pages, so it is discarded. The order plain, validated,
        // validated, plain cancels a drift in the machine's speed.
        measure("plain", "none")?;
        let first = measure("plain", "none")?;
        let validated = measure("validated", "id")? + measure("validated", "id")?;
        Ok((validated / (first + measure("plain", "none")?) - 1.0) * 100.0)
    });

    bench.load(&format!("create --broker {} --topic events --partitions 1", broker.address))?;
    let record: serde_json::Map<_, _> = field_names(1).map(|name| (name, 1_000_000.into())).collect();
    let records = vec![json!({ "value": record }); RECORDS_PER_REQUEST];
    for (case, media_type, body) in [
        ("HTTP, JSON, records/s", JSON_TYPE, json!({ "records": records })),
        ("HTTP, Avro, records/s", AVRO_TYPE, json!({ "value_schema_id": 1, "records": records })),
    ] {
        let requests = [post("/topics/events", media_type, &body)];
        row(report, case, &mut || Ok(rate(&rest, &requests, seconds)? * RECORDS_PER_REQUEST as f64));
    }

    let empty_mb = idle_mb(&broker)?;
    let count = bench.scaled(VERSION_COUNT);
    write_versions(&rest, count)?;
    let lookup = |id: u64| format!("GET /schemas/ids/{id} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    row(report, "load 100,000 versions after a restart, s", &mut || {
        broker.stop()?;
        broker.start()?;
        let started = Instant::now();
        call(&registry, &lookup(count))?;
        Ok(started.elapsed().as_secs_f64())
    });
    row(report, "memory of 100,000 versions, MB", &mut || Ok(idle_mb(&broker)? - empty_mb));

    let lookups: Vec<_> = (1..=count).map(lookup).collect();
    row(report, "lookups by id per CPU-second", &mut || {
        let before = broker.cpu_seconds()?;
        Ok(rate(&registry, &lookups, seconds)? * seconds / (broker.cpu_seconds()? - before))
    });
    Ok(())
}

fn idle_mb(broker: &Broker) -> anyhow::Result<f64> {
    thread::sleep(Duration::from_secs(2));
    broker.anonymous_mb()
}

/// Produces to a new topic with a level of validation, and returns the broker's CPU-seconds per GB.
fn cpu_per_gb(bench: &Bench<'_>, broker: &Broker, topic: &str, level: &str) -> anyhow::Result<f64> {
    let target = format!("--broker {} --topic {topic} --partitions 1", broker.address);
    bench.load(&format!("create {target} --config ottla.value.schema.validation={level}"))?;

    let requests = bench.scaled(40_000);
    machine::quiesce(requests * 16_384);
    let shape = "--connections 4 --depth 4 --records 16 --size 1024 --acks 1";
    let figures =
        bench.load(&format!("produce {target} {shape} --requests {requests} --pid {}", broker.pid()))?;

    bench.load(&format!("delete --broker {} --topic {topic}", broker.address))?;
    Ok(figures.get("cpu_s_per_gb"))
}

fn field_names(id: u64) -> impl Iterator<Item = String> {
    (0..10).map(move |index| format!("measurement_{index}_{id}"))
}

fn schema(id: u64) -> String {
    let fields: Vec<_> =
        field_names(id).map(|name| json!({ "name": name, "type": "long", "default": 0 })).collect();
    json!({ "type": "record", "name": "Event", "fields": fields }).to_string()
}

/// Writes the ids 2 to `count` to `_schemas`, as another registry would have.
fn write_versions(rest: &str, count: u64) -> anyhow::Result<()> {
    let record = |id: &u64| {
        let subject = format!("s{}-value", id / VERSIONS_PER_SUBJECT);
        let version = id % VERSIONS_PER_SUBJECT + 1;
        json!({
            "key": { "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 },
            "value": { "subject": subject, "version": version, "id": id, "schema": schema(*id), "deleted": false },
        })
    };
    (2..=count).collect::<Vec<_>>().chunks(500).try_for_each(|ids| {
        let records: Vec<_> = ids.iter().map(record).collect();
        call(rest, &post("/topics/_schemas", JSON_TYPE, &json!({ "records": records })))
    })
}

fn post(path: &str, media_type: &str, body: &Value) -> String {
    let body = body.to_string();
    let headers = format!("Host: localhost\r\nContent-Type: {media_type}\r\nContent-Length: {}", body.len());
    format!("POST {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

fn call(address: &str, request: &str) -> anyhow::Result<()> {
    exchange(&mut BufReader::new(TcpStream::connect(address)?), request)
}

/// Sends a request and reads its response. Errors: the status is not 200.
fn exchange(stream: &mut BufReader<TcpStream>, request: &str) -> anyhow::Result<()> {
    stream.get_mut().write_all(request.as_bytes())?;

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head)? > 0, "the connection was closed");
    }

    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.context("the response has no length")?.parse()?];
    stream.read_exact(&mut body)?;
    ensure!(head.starts_with("HTTP/1.1 200"), "{head}{}", String::from_utf8_lossy(&body));
    Ok(())
}

/// Repeats `requests` on several connections for `seconds`, and returns the number of responses per second.
fn rate(address: &str, requests: &[String], seconds: f64) -> anyhow::Result<f64> {
    machine::quiesce(0);
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    let repeat = |index: u32| {
        let mut stream = BufReader::new(TcpStream::connect(address)?);
        let own = requests.iter().cycle().skip(index as usize).step_by(CONNECTION_COUNT as usize);
        let mut timely = own.take_while(|_| Instant::now() < end);
        timely.try_fold(0.0, |count, request| exchange(&mut stream, request).map(|()| count + 1.0))
    };

    thread::scope(|scope| {
        let threads: Vec<_> = (0..CONNECTION_COUNT).map(|index| scope.spawn(move || repeat(index))).collect();
        threads.into_iter().map(|thread| Ok(thread.join().expect("a client does not panic")? / seconds)).sum()
    })
}
