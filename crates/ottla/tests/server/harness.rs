//! Starts and stops `ottla serve` processes.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use ottla_client::{Client, Connection, ConnectionOptions};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Timeout of every wait. It only ends a test that has already failed, so it is long enough for an overloaded
/// machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// One node: its directory, its ports, and its process while that runs. Dropping it kills the process.
pub struct Server {
    /// The client port. The controller listens on the next one.
    pub port: u16,
    /// Arguments of `ottla serve` for the next start.
    pub arguments: Vec<String>,
    /// Environment variables for the next start.
    pub environment: Vec<(String, String)>,
    /// A program and its arguments that run the binary, such as `sh -c 'ulimit -n 256; exec "$0" "$@"'`.
    pub launcher: Vec<String>,
    dir: TempDir,
    process: Option<Child>,
}

impl Server {
    /// A node with an empty data directory and free loopback ports. It is not started yet.
    pub fn new(shard_count: u16) -> Self {
        let dir = TempDir::new().unwrap();
        let port = free_ports();
        let data_dir = dir.path().join("data").display().to_string();
        let arguments = vec!["--data-dir".into(), data_dir, "--listen".into(), format!("127.0.0.1:{port}")];
        Self { port, arguments, environment: Vec::new(), launcher: Vec::new(), dir, process: None }
            // The health of a test's cluster must not depend on the developer's disk.
            .set("ottla.disk.warning.percent", "100")
            // Nor on which process has the registry's default port.
            .set("ottla.registry.listener", "localhost:0")
            // Nor on whether it has run for long enough to create the topic of the usage history.
            .set("ottla.usage.retention.days", "0")
            // Nor on the moment at which the audit topic appears.
            .set("ottla.audit.enable", "false")
            // Most tests expect a deletion to remove the files.
            .set("ottla.trash.retention.ms", "0")
            .set("ottla.shard.count", &shard_count.to_string())
    }

    /// Adds `--set key=value`.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.arguments.extend(["--set".into(), format!("{key}={value}")]);
        self
    }

    /// Starts the process and waits for its `ready` line.
    pub async fn start(&mut self) {
        self.spawn();
        self.wait_until_ready().await;
    }

    /// Starts the process without waiting. The output of an earlier run is discarded.
    pub fn spawn(&mut self) {
        assert!(self.process.is_none(), "the server is already running");
        let mut words =
            self.launcher.iter().map(String::as_str).chain([env!("CARGO_BIN_EXE_ottla"), "serve"]);
        let output = File::create(self.path("output")).unwrap();
        let mut command = Command::new(words.next().unwrap());
        // The developer's own variables must not configure the node.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name != "OTTLA_LOG") {
            if ["KAFKA_", "OTTLA_", "CLUSTER_ID"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
                command.env_remove(name);
            }
        }
        let process = command
            .args(words)
            .args(&self.arguments)
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn();
        self.process = Some(process.unwrap());
    }

    /// Starts the process, which must exit with an error that contains `expected`.
    pub async fn fails_to_start(&mut self, expected: &str) {
        self.spawn();
        assert!(!self.wait_for_exit().await.success());
        assert!(self.output().contains(expected), "the output lacks `{expected}`");
    }

    /// Waits for the `ready` line. Panics if the process exits first.
    pub async fn wait_until_ready(&mut self) {
        eventually("the server is ready", async || {
            assert!(self.is_running(), "the server exited before it was ready");
            self.output().lines().any(|line| line.starts_with("ready")).then_some(())
        })
        .await;
    }

    /// Returns `true` if the process was started and has not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.try_wait().unwrap().is_none())
    }

    /// Sends `signal` to the process and returns without waiting.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// The id of the running process.
    pub fn pid(&self) -> Pid {
        Pid::from_child(self.process.as_ref().unwrap())
    }

    /// Sends `signal` (`TERM` for a clean stop, `KILL` for a crash) and waits for the process to exit.
    pub async fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.wait_for_exit().await
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let process = self.process.as_mut().unwrap();
        let status = eventually("the server exits", async || process.try_wait().unwrap()).await;
        self.process = None;
        status
    }

    /// The CPU time that the process has used, in user and kernel mode.
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process.as_ref().unwrap().id())).unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        // `utime` and `stime` are fields 14 and 15, in ticks of 10 ms.
        Duration::from_millis(fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
    }

    /// Standard output and standard error of the latest run.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.path("output")).unwrap_or_default()).into_owned()
    }

    /// A path in this node's temporary directory. The log directory is `path("data")`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The client listener as `HOST:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// A client that bootstraps from this node and retries retriable errors.
    pub async fn client(&self) -> Client {
        Client::connect(&self.address()).await.unwrap()
    }

    /// A single connection to this node, for raw requests.
    pub async fn connection(&self) -> Connection {
        Connection::connect(&self.address().parse().unwrap(), ConnectionOptions::default()).await.unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
        if std::thread::panicking() {
            eprintln!("--- output of the server at {}\n{}", self.address(), self.output());
        }
    }
}

/// Polls `probe` until it returns a value. Panics with `condition` after [`TIMEOUT`].
pub async fn eventually<T>(condition: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = probe().await {
            return value;
        }
        let waited = started.elapsed();
        assert!(waited < TIMEOUT, "timed out waiting until {condition}");

        // Many probes start a process. During a long wait, they would take the CPU from the other tests.
        let pause = (waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(250));
        tokio::time::sleep(pause).await;
    }
}

/// Copies the directory `from` with the times of its files, and replaces `to`.
pub fn copy_dir(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Returns the first of two consecutive free ports.
///
/// They are below Linux's ephemeral range, so that no outgoing connection takes one while its server
/// restarts. The process id spreads concurrent test runs over the range.
pub fn free_ports() -> u16 {
    const FIRST: u32 = 2_000;
    const PAIRS: u32 = 3_000;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let pair = std::process::id() % PAIRS * 101 + u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(FIRST + pair % PAIRS * 2).unwrap();
        if [port, port + 1].iter().all(|&port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return port;
        }
    }
}
