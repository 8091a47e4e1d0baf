//! A single broker of either kind. It is started as in the compatibility suites, but with its default number
//! of shards.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use clap::ValueEnum;

/// A broker implementation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// Ottla.
    Ottla,
    /// Apache Kafka.
    Kafka,
    /// ActiveMQ Artemis. It takes part only in the cases that send one message at a time.
    #[value(skip)]
    Artemis,
}

impl Kind {
    /// Parses the name that `Display` writes.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Ottla, Self::Kafka, Self::Artemis].into_iter().find(|kind| kind.to_string() == name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ottla => "ottla",
            Self::Kafka => "kafka",
            Self::Artemis => "artemis",
        })
    }
}

/// A running broker; dropping it stops it and deletes its data.
pub struct Broker {
    kind: Kind,
    dir: PathBuf,
    port: u16,
    configs: Vec<String>,
    /// The address of the TLS listener and the path of its CA certificate, if there is one.
    tls: Option<(String, String)>,
    /// The process id.
    pub pid: u32,
    /// The address of the client listener.
    pub address: String,
    /// Seconds from process start to the first Metadata response.
    pub ready_seconds: f64,
}

impl Broker {
    /// Starts a broker on an empty directory.
    pub fn start(kind: Kind, dir: &Path, port: u16, configs: &[&str]) -> anyhow::Result<Self> {
        if dir.exists() {
            fs::remove_dir_all(dir)?;
        }
        let mut broker = Self {
            kind,
            dir: dir.to_owned(),
            port,
            configs: configs.iter().map(|config| (*config).to_owned()).collect(),
            tls: None,
            pid: 0,
            address: String::new(),
            ready_seconds: 0.0,
        };
        broker.launch()?;
        Ok(broker)
    }

    /// Like [`Self::start`], with another listener for TLS at `port + 2`. Its key store is that of the
    /// compatibility suites.
    pub fn start_with_tls(kind: Kind, dir: &Path, port: u16, configs: &[&str]) -> anyhow::Result<Self> {
        let output =
            python().args(["-c", "from ottla_compat.lib import pki; print(pki.directory())"]).output()?;
        ensure!(output.status.success(), "no certificates: {}", String::from_utf8_lossy(&output.stderr));
        let pki = String::from_utf8(output.stdout)?.trim().to_owned();
        let address = format!("127.0.0.1:{}", port + 2);
        let listeners = format!("PLAINTEXT://127.0.0.1:{port},SSL://{address}");
        let tls_configs = [
            format!("listeners={listeners},CONTROLLER://127.0.0.1:{}", port + 1),
            format!("advertised.listeners={listeners}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT".to_owned(),
            "ssl.keystore.type=PEM".to_owned(),
            format!("ssl.keystore.location={pki}/node.pem"),
        ];
        let configs: Vec<&str> =
            tls_configs.iter().map(String::as_str).chain(configs.iter().copied()).collect();
        let mut broker = Self::start(kind, dir, port, &configs)?;
        broker.tls = Some((address, format!("{pki}/ca.crt")));
        Ok(broker)
    }

    /// Returns the load generator's options for connecting: to the TLS listener, if there is one.
    pub fn load_target(&self) -> Vec<&str> {
        match &self.tls {
            Some((address, ca)) => vec!["--broker", address, "--tls-ca", ca],
            None => vec!["--broker", &self.address],
        }
    }

    fn launch(&mut self) -> anyhow::Result<()> {
        let port = self.port.to_string();
        let (kind, dir) = (self.kind.to_string(), self.dir.to_string_lossy().into_owned());
        let mut arguments = vec!["start", &kind, &dir, &port];
        arguments.extend(self.configs.iter().map(String::as_str));
        let printed = adapter(&arguments)?;
        for pair in printed.split_whitespace() {
            match pair.split_once('=').with_context(|| format!("unexpected output `{printed}`"))? {
                ("pid", pid) => self.pid = pid.parse()?,
                ("address", address) => self.address = address.to_owned(),
                ("ready_s", seconds) => self.ready_seconds = seconds.parse()?,
                _ => {}
            }
        }
        ensure!(self.pid != 0, "no process id in `{printed}`");
        Ok(())
    }

    /// Returns the broker's implementation.
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Sets a topic config with `ottla topic alter`.
    pub fn set_topic_config(&self, topic: &str, config: &str) -> anyhow::Result<()> {
        let built = || crate::root().join("target/release/ottla").into_os_string();
        let program = std::env::var_os("OTTLA_BIN").unwrap_or_else(built);
        let arguments = ["topic", "alter", topic, "--set", config, "--bootstrap-server", &self.address];
        let output = Command::new(program).args(arguments).output()?;
        ensure!(output.status.success(), "{config}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Stops the broker cleanly and starts it again. Returns the duration of the stop in seconds.
    pub fn restart(&mut self) -> anyhow::Result<f64> {
        let printed = adapter(&["stop", &self.dir.to_string_lossy()])?;
        self.launch()?;
        printed
            .trim()
            .strip_prefix("seconds=")
            .and_then(|seconds| seconds.parse().ok())
            .context("no duration in the output of stop")
    }

    /// Kills the broker with SIGKILL and starts it again.
    pub fn restart_after_kill(&mut self) -> anyhow::Result<()> {
        adapter(&["kill", &self.dir.to_string_lossy()])?;
        self.launch()
    }

    /// Returns the resident set size in MB (1,000,000 bytes).
    pub fn rss_mb(&self) -> anyhow::Result<f64> {
        memory_mb(self.pid, "VmRSS:")
    }

    /// Returns the peak resident set size in MB.
    pub fn rss_peak_mb(&self) -> anyhow::Result<f64> {
        memory_mb(self.pid, "VmHWM:")
    }

    /// Returns the number of open file descriptors.
    pub fn open_files(&self) -> anyhow::Result<f64> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.pid))?.count() as f64)
    }

    /// Returns the user and system CPU time in seconds.
    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        cpu_seconds(&[self.pid])
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // A failed cleanup must not hide the result.
        let _ = adapter(&["stop", &self.dir.to_string_lossy()]);
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Returns a memory field of a process's /proc status, in MB.
pub fn memory_mb(pid: u32, field: &str) -> anyhow::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field)).context("no memory in the status")?;
    let kib: f64 = line.split_whitespace().nth(1).context("no number in the status")?.parse()?;
    Ok(kib * 1024.0 / 1e6)
}

/// Returns the total user and system CPU time of the processes, in seconds.
pub fn cpu_seconds(pids: &[u32]) -> anyhow::Result<f64> {
    let mut ticks = 0;
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let (_, fields) = stat.rsplit_once(')').context("no fields in the stat")?;
        ticks += fields
            .split_whitespace()
            .skip(11)
            .take(2)
            .filter_map(|field| field.parse::<u64>().ok())
            .sum::<u64>();
    }
    Ok(ticks as f64 / 100.0)
}

/// Returns a Python command that can import `ottla_compat`.
pub fn python() -> Command {
    let mut command = Command::new("python3");
    command.current_dir(crate::root()).env("PYTHONPATH", crate::root().join("compat"));
    command
}

fn adapter(arguments: &[&str]) -> anyhow::Result<String> {
    let output = python().args(["-m", "ottla_compat.cli.broker"]).args(arguments).output()?;
    ensure!(
        output.status.success(),
        "ottla_compat.cli.broker {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
