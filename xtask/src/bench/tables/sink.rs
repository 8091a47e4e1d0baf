//! A standalone worker of Kafka Connect, which runs Apache Iceberg's sink. See `bench/iceberg-sink`.

use std::fs::{self, File};
use std::path::{self, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;

use super::{COMMIT_INTERVAL_MS, Node, SINK, TOPIC, output_of};
use crate::bench::Bench;

/// Number of tasks of the sink.
pub const TASK_COUNT: u32 = 2;
/// The topic through which the sink's tasks and its coordinator agree on a commit.
const CONTROL_TOPIC: &str = "control-iceberg";
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the command that runs a program of `bench/iceberg-sink/run`.
pub fn program(name: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(crate::root().join("bench/iceberg-sink/run"));
    command.arg(name).env("OTTLA_CACHE", path::absolute(crate::cache_dir())?);
    Ok(command)
}

/// A worker. Dropping it kills the process.
pub struct ConnectWorker {
    process: Child,
    /// The URL of its REST API.
    url: String,
    warehouse: PathBuf,
}

impl ConnectWorker {
    /// Starts a worker without connectors, and waits until it serves its API.
    pub fn start(bench: &Bench<'_>, node: &Node<'_>) -> anyhow::Result<Self> {
        node.run(&format!("topic create {CONTROL_TOPIC} --partitions 1"))?;

        let url = format!("http://127.0.0.1:{}", bench.free_ports()?);
        let properties = [
            &format!("bootstrap.servers={}", node.broker.address),
            &format!("listeners={url}"),
            &format!("offset.storage.file.filename={}", bench.dir.join("connect.offsets").display()),
            // A task that has read all records notices a commit only when its poll ends, after this time.
            "offset.flush.interval.ms=500",
            "key.converter=org.apache.kafka.connect.converters.ByteArrayConverter",
            "value.converter=io.apicurio.registry.utils.converter.AvroConverter",
            &format!("value.converter.apicurio.registry.url={}", node.registry_url),
            "value.converter.apicurio.registry.schema-resolver=ConfluentResolver",
            "value.converter.apicurio.registry.as-confluent=true",
        ];
        let path = bench.dir.join("connect.properties");
        fs::write(&path, properties.join("\n"))?;

        let log_path = path.with_extension("log");
        let log = File::create(&log_path)?;
        let process = program("connect")?.arg(path).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut worker = Self { process, url, warehouse: node.warehouse.clone() };

        let started = Instant::now();
        while output_of(&mut worker.request("GET", "/health")).is_err() {
            let is_starting = worker.process.try_wait()?.is_none() && started.elapsed() < START_TIMEOUT;
            ensure!(is_starting, "Connect did not start: see {}", log_path.display());
            thread::sleep(Duration::from_millis(500));
        }
        Ok(worker)
    }

    /// Returns the process ID of the JVM.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Creates the connector `name`, which reads the topic from its start. Its table must exist.
    pub fn start_sink(&self, name: &str) -> anyhow::Result<()> {
        let config = json!({
            "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
            "tasks.max": TASK_COUNT.to_string(),
            "topics": TOPIC,
            "iceberg.catalog.type": "hadoop",
            "iceberg.catalog.warehouse": format!("file://{}", self.warehouse.display()),
            "iceberg.tables": format!("{SINK}.{TOPIC}"),
            "iceberg.control.topic": CONTROL_TOPIC,
            "iceberg.control.commit.interval-ms": COMMIT_INTERVAL_MS.to_string(),
        });

        let mut request = self.request("PUT", &format!("/connectors/{name}/config"));
        request.args(["--header", "Content-Type: application/json", "--data", &config.to_string()]);
        output_of(&mut request).map(drop)
    }

    /// Errors: the connector `name` or one of its tasks has failed.
    pub fn ensure_running(&self, name: &str) -> anyhow::Result<()> {
        let status = output_of(&mut self.request("GET", &format!("/connectors/{name}/status")))?;
        ensure!(!status.contains("\"FAILED\""), "the sink has failed: {status}");
        Ok(())
    }

    /// Stops and deletes the connector `name`.
    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        output_of(&mut self.request("DELETE", &format!("/connectors/{name}"))).map(drop)
    }

    fn request(&self, method: &str, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--request", method]);
        curl.arg(format!("{}{path}", self.url));
        curl
    }
}

impl Drop for ConnectWorker {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
