//! Starts, stops and observes the nodes of either broker. Both kinds get the same `server.properties`, which
//! sets only the roles, addresses and directory.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{self, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use rustix::process::{Pid, Signal, kill_process};

use super::{Bench, trash};

const CLUSTER_ID: &str = "b3R0bGEtYmVuY2htYXJrcw";
/// Maximum time for a start, a stop or a scrape.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A node's ports are for clients, the controller, TLS and HTTP, in this order.
const PORTS_PER_NODE: u16 = 4;
const PORT_RANGE_COUNT: u16 = 50;
/// The name of the gauge with the longest recent step of each shard.
pub const LONGEST_STEP_METRIC: &str = "ottla_shard_longest_step_seconds";

/// The configs with which a single node can have coordinators. Kafka's defaults need three brokers.
pub const ONE_REPLICA: [&str; 5] = [
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "share.coordinator.state.topic.replication.factor=1",
    "share.coordinator.state.topic.min.isr=1",
];
/// The name of the program that `--baseline` adds.
pub const BASELINE: &str = "Ottla before";

/// The JVM options of Kafka's `kafka-server-start.sh` and `kafka-run-class.sh`, without JMX and the GC log.
const KAFKA_JVM_OPTIONS: &str = "-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
    -Djava.awt.headless=true";

/// A broker implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Ottla.
    Ottla,
    /// Apache Kafka.
    Kafka,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// A program that a suite measures.
pub struct Program {
    /// The name in the results.
    pub name: String,
    /// The implementation.
    pub kind: Kind,
    /// The binary, if it is Ottla.
    ottla: PathBuf,
}

impl Bench<'_> {
    /// Returns the brokers of `--kinds`, and the binary of `--baseline`. Errors: that binary does not exist.
    pub fn programs(&self) -> anyhow::Result<Vec<Program>> {
        let of_kind = |&kind: &Kind| Program { name: kind.to_string(), kind, ottla: self.ottla.clone() };
        let mut programs: Vec<_> = self.options.kinds.iter().map(of_kind).collect();

        if let Some(path) = &self.options.baseline {
            let ottla = fs::canonicalize(path).context("cannot find the binary of --baseline")?;
            programs.push(Program { name: BASELINE.to_owned(), kind: Kind::Ottla, ottla });
        }
        Ok(programs)
    }

    /// Starts `count` nodes of a program on empty directories, with additional `key=value` configs.
    pub fn start(&self, program: &Program, count: usize, configs: &[&str]) -> anyhow::Result<Vec<Broker>> {
        let mut nodes = self.nodes(program.kind, count, configs)?;
        for node in &mut nodes {
            node.ottla.clone_from(&program.ottla);
            // The steps of the baseline must not count as this checkout's.
            if program.name == BASELINE {
                node.longest_step = Arc::default();
            }
        }

        start_all(&mut nodes)?;
        Ok(nodes)
    }

    /// Starts a single node on an empty directory, with additional `key=value` configs.
    pub fn broker(&self, kind: Kind, configs: &[&str]) -> anyhow::Result<Broker> {
        let mut broker = self.nodes(kind, 1, configs)?.remove(0);
        broker.start()?;
        Ok(broker)
    }

    /// Starts a cluster of three nodes on empty directories, with additional `key=value` configs.
    pub fn cluster(&self, kind: Kind, configs: &[&str]) -> anyhow::Result<Vec<Broker>> {
        let mut nodes = self.nodes(kind, 3, configs)?;
        start_all(&mut nodes)?;
        Ok(nodes)
    }

    /// Configures the nodes of a cluster, with IDs from 1, without starting them. Each is a broker and a
    /// controller. The caller may change their public fields, and then calls [`start_all`].
    pub fn nodes(&self, kind: Kind, count: usize, configs: &[&str]) -> anyhow::Result<Vec<Broker>> {
        let ports = (0..count).map(|_| self.free_ports()).collect::<anyhow::Result<Vec<_>>>()?;
        let voters: Vec<_> =
            (1..).zip(&ports).map(|(id, port)| format!("{id}@127.0.0.1:{}", port + 1)).collect();

        let mut nodes = Vec::new();
        for (id, port) in (1..).zip(ports) {
            let dir = self.dir.join(format!("node-{port}"));
            let address = format!("127.0.0.1:{port}");
            let mut all = vec![
                "process.roles=broker,controller".to_owned(),
                format!("node.id={id}"),
                format!("controller.quorum.voters={}", voters.join(",")),
                "controller.listener.names=CONTROLLER".to_owned(),
                format!("listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{}", port + 1),
                format!("log.dirs={}", dir.join("data").display()),
            ];
            if kind == Kind::Ottla {
                all.push(format!("ottla.http.listener=127.0.0.1:{}", port + 3));
            }
            all.extend(configs.iter().map(|config| (*config).to_owned()));

            nodes.push(Broker {
                kind,
                dir,
                port,
                address,
                configs: all,
                environment: Vec::new(),
                wrapper: Vec::new(),
                has_many_files: false,
                ready_seconds: f64::NAN,
                ottla: self.ottla.clone(),
                process: None,
                longest_step: Arc::clone(&self.longest_step),
            });
        }
        Ok(nodes)
    }

    /// Returns the first of [`PORTS_PER_NODE`] free ports.
    pub fn free_ports(&self) -> anyhow::Result<u16> {
        // The ranges are tried in turn, so that a range is not given out again before its node has bound it.
        let next = |_| self.port_range_count.fetch_add(1, Ordering::Relaxed) % PORT_RANGE_COUNT;
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let mut firsts = (0..PORT_RANGE_COUNT).map(next).map(|at| self.options.port + at * PORTS_PER_NODE);
        firsts.find(|&first| (first..first + PORTS_PER_NODE).all(is_free)).context("no free ports")
    }
}

/// One node. Dropping it kills the process and deletes its directory.
pub struct Broker {
    /// The implementation.
    pub kind: Kind,
    /// The directory of `server.properties`, `output.log` and the log directory `data`.
    pub dir: PathBuf,
    /// The port of the client listener. The controller has the next one, and the one after that is unused.
    pub port: u16,
    /// The address of the client listener.
    pub address: String,
    /// The `key=value` configs of the next start. The last value of a key applies.
    pub configs: Vec<String>,
    /// Additional environment variables of the next start.
    pub environment: Vec<(String, String)>,
    /// A program and its arguments that run the node at the next start, such as `valgrind`; or empty.
    pub wrapper: Vec<String>,
    /// If set, the directory is deleted at the end of the run instead of when the node is dropped.
    pub has_many_files: bool,
    /// Seconds from the last process start to the first Metadata response that listed the whole cluster.
    pub ready_seconds: f64,
    ottla: PathBuf,
    process: Option<Child>,
    longest_step: Arc<LongestStep>,
}

/// Starts those of a cluster's nodes that are not running, and waits until every node lists all nodes. New
/// directories are formatted before the clock starts.
///
/// Errors: a node exited, or [`TIMEOUT`] passed.
pub fn start_all(nodes: &mut [Broker]) -> anyhow::Result<()> {
    let stopped = nodes.iter_mut().filter(|node| node.process.is_none());
    let commands: anyhow::Result<Vec<_>> = stopped.map(|node| Ok((node.prepare()?, node))).collect();
    let commands = commands?;

    let started = Instant::now();
    for (mut command, node) in commands {
        node.process = Some(command.spawn().with_context(|| format!("cannot run {command:?}"))?);
    }

    for index in 0..nodes.len() {
        while broker_count(&nodes[index].address).ok() != Some(nodes.len()) {
            nodes.iter_mut().try_for_each(Broker::ensure_running)?;
            ensure!(started.elapsed() < TIMEOUT, "the start timed out:\n{}", nodes[index].output_tail());
            // The interval grows, so that it neither blurs a fast start nor takes CPU time from a slow one.
            thread::sleep(started.elapsed() / 100 + Duration::from_micros(200));
        }
        nodes[index].ready_seconds = started.elapsed().as_secs_f64();
    }
    Ok(())
}

impl Broker {
    /// Starts a single node, or starts it again on its data. A cluster's nodes need [`start_all`].
    pub fn start(&mut self) -> anyhow::Result<()> {
        start_all(std::slice::from_mut(self))
    }

    /// Stops the node cleanly, and returns the duration of the stop in seconds.
    pub fn stop(&mut self) -> anyhow::Result<f64> {
        self.record_longest_step();
        let started = Instant::now();
        self.signal(Signal::TERM)?;

        while self.process.as_mut().context("the node is not running")?.try_wait()?.is_none() {
            ensure!(started.elapsed() < TIMEOUT, "the stop timed out:\n{}", self.output_tail());
            thread::sleep(Duration::from_millis(1));
        }
        self.process = None;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Kills the node with SIGKILL, if it is running.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.record_longest_step();
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(self.process.as_ref().context("the node is not running")?), signal)?)
    }

    /// Returns the paths of the segments of a topic's partition 0, oldest first.
    pub fn segments(&self, topic: &str) -> anyhow::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(self.dir.join(format!("data/{topic}-0")))? {
            paths.push(entry?.path());
        }

        paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        paths.sort();
        Ok(paths)
    }

    /// Returns the process ID, or 0 if the node is not running.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().map_or(0, Child::id)
    }

    /// Returns the resident set size in MB (1,000,000 bytes).
    pub fn rss_mb(&self) -> anyhow::Result<f64> {
        self.status_mb("VmRSS:")
    }

    /// Returns the largest resident set size since the start, in MB.
    pub fn rss_peak_mb(&self) -> anyhow::Result<f64> {
        self.status_mb("VmHWM:")
    }

    /// Returns the resident memory in MB without the pages of the program's file, whose number varies.
    pub fn anonymous_mb(&self) -> anyhow::Result<f64> {
        self.status_mb("RssAnon:")
    }

    fn status_mb(&self, field: &str) -> anyhow::Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()))?;
        let line =
            status.lines().find_map(|line| line.strip_prefix(field)).context("no such memory field")?;
        Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0 / 1e6)
    }

    /// Returns the user and system CPU time in seconds.
    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        cpu_seconds(&fs::read_to_string(format!("/proc/{}/stat", self.pid()))?)
    }

    /// Scrapes an Ottla node, and returns the value of every series that starts with `prefix`: a metric's
    /// name, optionally followed by the start of its labels.
    pub fn metric(&self, prefix: &str) -> anyhow::Result<Vec<f64>> {
        let address = self.configs.iter().rev().find_map(|line| line.strip_prefix("ottla.http.listener="));
        let address = address.context("the node has no metrics")?;

        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        // The response to HTTP/1.0 is not chunked, and ends with the connection.
        stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
        let response = io::read_to_string(stream)?;
        ensure!(response.split(' ').nth(1) == Some("200"), "failed to scrape the metrics: {response}");

        let series = response.lines().filter(|line| line.starts_with(prefix));
        series.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)).collect()
    }

    /// Returns everything that the node has written to stdout and stderr. This includes Ottla's log.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join("output.log")).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of the node's log.
    pub fn output_tail(&self) -> String {
        let output = self.output() + &fs::read_to_string(self.dir.join("server.log")).unwrap_or_default();
        let lines: Vec<&str> = output.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    fn ensure_running(&mut self) -> anyhow::Result<()> {
        match self.process.as_mut().map(Child::try_wait).transpose()?.flatten() {
            Some(status) => {
                bail!("{} at {} ended with {status}:\n{}", self.kind, self.port, self.output_tail())
            }
            None => Ok(()),
        }
    }

    /// Writes the configs, formats a new directory, and returns the command that runs the node.
    fn prepare(&self) -> anyhow::Result<Command> {
        fs::create_dir_all(&self.dir)?;
        let properties = self.dir.join("server.properties");

        // The map keeps only the last line of each key.
        let configs: BTreeMap<_, _> =
            self.configs.iter().map(|line| (line.split('=').next(), line)).collect();
        fs::write(&properties, configs.values().map(|line| format!("{line}\n")).collect::<String>())?;

        let (mut format, mut serve) = match self.kind {
            Kind::Ottla => (Command::new(&self.ottla), Command::new(&self.ottla)),
            Kind::Kafka => (kafka_tool("kafka.tools.StorageTool"), kafka_server(&self.dir)?),
        };
        if self.kind == Kind::Ottla {
            format.arg("storage");
            serve.args(["serve", "--config"]);
        }

        if !self.dir.join("data/meta.properties").exists() {
            let output = format.args(["format", "--cluster-id", CLUSTER_ID, "--config"]).arg(&properties);
            let output = output.output()?;
            ensure!(output.status.success(), "{format:?}: {}", String::from_utf8_lossy(&output.stderr));
        }

        // A wrapper becomes the program, and gets the node's command as its last arguments.
        if let [program, arguments @ ..] = &self.wrapper[..] {
            let inner = std::mem::replace(&mut serve, Command::new(program));
            serve.args(arguments).arg(inner.get_program()).args(inner.get_args());
        }

        let output = OpenOptions::new().create(true).append(true).open(self.dir.join("output.log"))?;
        serve.envs(self.environment.iter().cloned());
        serve.arg(properties).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        Ok(serve)
    }

    /// Adds an Ottla node's longest step to the suite's maximum. The metric covers only the last minute or
    /// two, so a longer suite calls this between its rounds. Stopping a node also calls it.
    pub fn record_longest_step(&self) {
        // A wrapper such as valgrind distorts the time. A node that has died has no metrics.
        if self.process.is_some() && self.wrapper.is_empty() {
            self.longest_step.record(&self.metric(LONGEST_STEP_METRIC).unwrap_or_default());
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // The output of a node that died explains the failure of its case, and is about to be deleted.
        for result in [self.ensure_running(), self.kill()] {
            result.unwrap_or_else(|error| eprintln!("{error:#}"));
        }
        let _ = if self.has_many_files { trash::add(&self.dir) } else { fs::remove_dir_all(&self.dir) };
    }
}

/// The longest step of any Ottla shard, in seconds. See [`Broker::record_longest_step`].
#[derive(Default)]
pub struct LongestStep(Mutex<Option<f64>>);

impl LongestStep {
    /// Returns the maximum since the last call, if any node reported one.
    pub fn take(&self) -> Option<f64> {
        self.0.lock().expect("no holder panics").take()
    }

    fn record(&self, seconds: &[f64]) {
        let mut longest = self.0.lock().expect("no holder panics");
        *longest = seconds.iter().copied().chain(*longest).reduce(f64::max);
    }
}

/// Returns the load generator's options `--broker` and `--pid` for all nodes of a cluster.
pub fn target(nodes: &[Broker]) -> String {
    let join = |field: fn(&Broker) -> String| nodes.iter().map(field).collect::<Vec<_>>().join(",");
    format!("--broker {} --pid {}", join(|node| node.address.clone()), join(|node| node.pid().to_string()))
}

/// Returns the largest resident set size of the nodes, in MB.
pub fn rss_mb_max(nodes: &[Broker]) -> anyhow::Result<f64> {
    nodes.iter().try_fold(0.0, |max, node| Ok(node.rss_mb()?.max(max)))
}

/// Returns the user and system CPU time in a `stat` file of /proc, in seconds.
pub fn cpu_seconds(stat: &str) -> anyhow::Result<f64> {
    // The program's name is in parentheses, and may contain spaces. After it, the user and the system time
    // are the 12th and the 13th field, in ticks of 10 ms.
    let (_, fields) = stat.rsplit_once(')').context("no fields in the stat file")?;
    let ticks: Result<f64, _> = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>).sum();
    Ok(ticks? / 100.0)
}

/// Returns a command that runs a main class of Apache Kafka, which it downloads if necessary.
pub fn kafka_tool(main_class: &str) -> Command {
    let mut command = Command::new(crate::root().join("compat/kafka/run"));
    command.arg(main_class);
    command
}

/// Returns the command of a Kafka broker that logs to `dir`. It has no script that would add to its start.
fn kafka_server(dir: &Path) -> anyhow::Result<Command> {
    let home =
        env::var_os("OTTLA_KAFKA_HOME").map_or_else(|| crate::cache_dir().join("kafka"), PathBuf::from);
    let java =
        env::var_os("JAVA_HOME").map_or_else(|| "java".into(), |home| Path::new(&home).join("bin/java"));
    let log_config = crate::root().join("compat/kafka/log4j2-broker.properties");
    let mut command = Command::new(java);
    command.args(KAFKA_JVM_OPTIONS.split_whitespace());
    command.arg(format!("-Dkafka.logs.dir={}", dir.display()));
    command.arg(format!("-Dlog4j2.configurationFile={}", log_config.display()));
    command.arg("-cp").arg(path::absolute(home.join("libs/*"))?).arg("kafka.Kafka");
    Ok(command)
}

/// Returns the number of brokers in a node's Metadata response.
fn broker_count(address: &str) -> io::Result<usize> {
    // The size, Metadata v1, the correlation ID, an empty client ID and no topics.
    const REQUEST: [u8; 18] = [0, 0, 0, 14, 0, 3, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];

    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(&REQUEST)?;

    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut response = Vec::new();
    stream.take(u32::from_be_bytes(size).into()).read_to_end(&mut response)?;

    // The number of brokers follows the correlation ID.
    let count = response.get(4..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(u32::from_be_bytes(*count) as usize)
}
