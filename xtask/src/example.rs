//! `cargo xtask example`: builds and runs one of the programs in `examples/` against a broker.
//!
//! Every example takes `--bootstrap-server`, checks its own result, and exits with 0 only if that is correct.
//! The exception is `testing`, whose tests start their own brokers.

use std::io::{BufRead, BufReader};
use std::path::{self, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, bail, ensure};

use crate::{optimized, python};

/// The language of an example, which determines how it is built and started.
#[derive(Clone, Copy)]
enum Language {
    /// A Maven project that builds the executable `target/NAME.jar`.
    Java,
    /// `main.py`, with the packages of `requirements.txt`.
    Python,
    /// The workspace's package `NAME`.
    Rust,
    /// Tests in the subdirectories `python`, `java` and `rust`.
    Tests,
}

/// One directory of `examples/`.
struct Example {
    name: &'static str,
    language: Language,
    description: &'static str,
    /// Additional arguments of `ottla serve`.
    broker_arguments: &'static [&'static str],
    /// Whether it takes `--registry`, the URL of the schema registry.
    uses_schemas: bool,
    /// Whether it takes `--ottla`, the binary whose commands it runs.
    uses_command_line: bool,
}

const fn example(name: &'static str, language: Language, description: &'static str) -> Example {
    Example {
        name,
        language,
        description,
        broker_arguments: &[],
        uses_schemas: false,
        uses_command_line: false,
    }
}

const EXAMPLES: &[Example] = &[
    Example {
        // Dead-letter queues need `share.version` 2.
        broker_arguments: &["--release-version", "4.4"],
        ..example(
            "messaging",
            Language::Java,
            "a work queue with retries and a dead-letter topic, beside publish/subscribe",
        )
    },
    example(
        "stream-processing",
        Language::Java,
        "Kafka Streams: a windowed join, exactly once across a kill",
    ),
    example("log-aggregation", Language::Java, "Kafka Connect collects log files; a consumer counts errors"),
    Example {
        uses_schemas: true,
        ..example(
            "metrics",
            Language::Python,
            "this host's CPU and memory in windows, with an alert and a plot",
        )
    },
    Example {
        uses_schemas: true,
        ..example("activity-tracking", Language::Java, "clicks from a web page, as sessions and a funnel")
    },
    example("event-sourcing", Language::Rust, "accounts as events, with transactions, snapshots and replay"),
    Example {
        uses_schemas: true,
        uses_command_line: true,
        ..example("lakehouse", Language::Python, "a topic as an Iceberg table, queried with SQL")
    },
    example("hadoop", Language::Java, "a topic into HDFS exactly once, and back through MapReduce"),
    example("spark", Language::Java, "Structured Streaming to Parquet and back to a topic, across a kill"),
    example("storm", Language::Java, "a topology with KafkaSpout and KafkaBolt"),
    example("flink", Language::Java, "an exactly-once source and sink"),
    example("testing", Language::Tests, "pytest, JUnit and Rust tests, each with a broker of its own"),
];

/// The oldest Java release that Kafka 4's tools and the engines support.
const JAVA_VERSION_MIN: u32 = 17;

/// Time after an example within which the warnings about its deliberate faults must end.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(70);

/// Options of `cargo xtask example`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cargo xtask example --list
  cargo xtask example messaging
  cargo xtask example spark --bootstrap-server localhost:9092")]
pub struct Options {
    /// The example to run.
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// Print the examples and exit.
    #[arg(long)]
    list: bool,
    /// Use this cluster (default: start a temporary broker on a free port).
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Start the broker from this binary (default: the release build).
    #[arg(long, value_name = "PATH", env = "OTTLA_BIN")]
    binary: Option<PathBuf>,
    /// Fail if the example leaves a lasting warning in `ottla diagnose`.
    #[arg(long, conflicts_with = "bootstrap_server")]
    diagnose: bool,
    /// Arguments for the example itself; see its README.
    #[arg(last = true)]
    arguments: Vec<String>,
}

/// Runs the selected example. Errors: an unknown name, a missing prerequisite, or a failed build or example.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let name = match options.name.as_deref() {
        Some(name) if !options.list => name,
        _ => {
            for example in EXAMPLES {
                println!("{:20} {}", example.name, example.description);
            }
            return Ok(());
        }
    };
    let example = EXAMPLES.iter().find(|example| example.name == name).with_context(|| {
        let names: Vec<&str> = EXAMPLES.iter().map(|example| example.name).collect();
        format!("no example `{name}`; the examples are {}", names.join(", "))
    })?;

    let started = Instant::now();
    println!("Building {name}; the first build also downloads its libraries");
    let dir = crate::root().join("examples").join(name);
    let mut command = match example.language {
        Language::Java => build_java(name, &dir)?,
        Language::Python => build_python(name, &dir)?,
        Language::Rust => Command::new(optimized::build_debug(name)?),
        Language::Tests => return run_tests(&dir, options),
    };

    let output_dir = optimized::target_dir().join("example-output").join(name);
    if output_dir.exists() {
        fs::remove_dir_all(&output_dir).with_context(|| format!("cannot remove {}", output_dir.display()))?;
    }
    fs::create_dir_all(&output_dir).with_context(|| format!("cannot create {}", output_dir.display()))?;

    let (address, broker) = match &options.bootstrap_server {
        Some(address) => (address.clone(), None),
        None => {
            let broker = Broker::start(example, options.binary.as_deref(), &output_dir)?;
            if example.uses_schemas {
                command.args(["--registry", &broker.registry]);
            }
            (broker.address.clone(), Some(broker))
        }
    };

    if example.uses_command_line {
        let binary = match &broker {
            Some(broker) => broker.binary.clone(),
            None => broker_binary(options.binary.as_deref())?,
        };
        command.arg("--ottla").arg(binary);
    }

    println!("Running {name} against {address}\n");
    command.args(["--bootstrap-server", &address]).args(&options.arguments).current_dir(&output_dir);
    let status = command.status().with_context(|| format!("cannot start {name}"))?;
    ensure!(status.success(), "\n{name} failed ({status}); its logs are in {}", output_dir.display());

    if options.diagnose
        && let Some(broker) = &broker
    {
        broker.wait_for_no_warning(&address)?;
    }

    println!(
        "\n{name} passed in {} s; its files are in {}",
        started.elapsed().as_secs(),
        output_dir.display()
    );
    Ok(())
}

/// Builds a Java example, and returns the command that starts it.
fn build_java(name: &str, dir: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(find_java()?);
    maven(Command::new("mvn").arg("package"), dir)?;
    command.arg("-jar").arg(dir.join(format!("target/{name}.jar")));
    Ok(command)
}

fn build_python(name: &str, dir: &Path) -> anyhow::Result<Command> {
    let bin = python::install(&format!("example-{name}"), &dir.join("requirements.txt"))?;
    let mut command = Command::new(bin.join("python"));
    command.arg("-u").arg(dir.join("main.py"));
    Ok(command)
}

/// Runs the tests of [`Language::Tests`].
fn run_tests(dir: &Path, options: &Options) -> anyhow::Result<()> {
    ensure!(
        options.bootstrap_server.is_none() && options.arguments.is_empty(),
        "these tests start their own brokers, and take no arguments"
    );

    let binary = broker_binary(options.binary.as_deref())?;
    let bin = python::install("example-testing", &dir.join("python/requirements.txt"))?;
    let mut pytest = Command::new(bin.join("pytest"));
    pytest.args(["--quiet", "-p", "no:cacheprovider"]).env("OTTLA_BIN", &binary);
    ensure!(pytest.current_dir(dir.join("python")).status()?.success(), "the pytest example failed");

    find_java()?;
    maven(Command::new("mvn").arg("test").env("OTTLA_BIN", &binary), &dir.join("java"))?;

    let status = optimized::cargo().args(["test", "--quiet"]).current_dir(dir.join("rust")).status()?;
    ensure!(status.success(), "the Rust example failed");
    println!("The pytest, JUnit and Rust examples passed");
    Ok(())
}

/// Runs a Maven command in `dir`. Maven prints terminal escape codes even when quiet, so its output is shown
/// only on failure.
fn maven(command: &mut Command, dir: &Path) -> anyhow::Result<()> {
    let output = command
        .args(["--quiet", "--batch-mode", "-Dstyle.color=never"])
        .current_dir(dir)
        .output()
        .ok()
        .context("Maven is missing: install it, on Debian or Ubuntu with `apt-get install maven`")?;

    let log = [output.stdout, output.stderr].concat();
    let log = String::from_utf8_lossy(&log);
    ensure!(output.status.success(), "Maven failed in {}:\n{}", dir.display(), log.trim_end());
    Ok(())
}

/// Returns the absolute path of `binary`, or by default builds the release binary.
fn broker_binary(binary: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(path) = binary {
        return path::absolute(path).context("invalid --binary");
    }
    println!("Building the broker; the first build takes some minutes");
    optimized::build_broker("release")
}

/// Returns the `java` program of the JDK that Maven uses. Errors: there is none, or it is too old.
fn find_java() -> anyhow::Result<PathBuf> {
    let bin = env::var_os("JAVA_HOME").map(|home| PathBuf::from(home).join("bin")).unwrap_or_default();
    let output = Command::new(bin.join("javac")).arg("-version").output();
    let version = output.ok().and_then(|output| java_version(&String::from_utf8_lossy(&output.stdout)));
    ensure!(
        version.is_some_and(|version| version >= JAVA_VERSION_MIN),
        "a JDK of Java {JAVA_VERSION_MIN} or newer is missing: install one, on Debian or Ubuntu with \
         `apt-get install default-jdk-headless`"
    );
    Ok(bin.join("java"))
}

/// Parses the major version from the output of `javac -version`.
fn java_version(output: &str) -> Option<u32> {
    output.strip_prefix("javac ")?.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

/// A temporary broker. It is killed, and its data removed, when this is dropped.
struct Broker {
    process: Child,
    binary: PathBuf,
    /// The `HOST:PORT` of its listener.
    address: String,
    /// The URL of its schema registry.
    registry: String,
    _data_dir: tempfile::TempDir,
}

impl Broker {
    /// Starts a broker on a free port, with its log in `output_dir`.
    fn start(example: &Example, binary: Option<&Path>, output_dir: &Path) -> anyhow::Result<Self> {
        let binary = broker_binary(binary)?;
        let data_dir = tempfile::tempdir_in(output_dir)?;
        let log = output_dir.join("broker.log");

        let process = Command::new(&binary)
            .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
            // A node writes its tables beside its data directory, and they must be removed too.
            .arg(data_dir.path().join("data"))
            .args(["--set", "ottla.registry.listener=127.0.0.1:0"])
            .args(example.broker_arguments)
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&log)?)
            .spawn()
            .with_context(|| format!("cannot start {}", binary.display()))?;
        let mut broker =
            Self { process, binary, address: String::new(), registry: String::new(), _data_dir: data_dir };

        // The broker prints the URL of its registry before the line that reports that it is ready.
        let stdout = broker.process.stdout.as_mut().context("the broker has no stdout")?;
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            broker.registry.extend(line.strip_prefix("registry "));
            if let Some(address) = ready_address(&line) {
                address.clone_into(&mut broker.address);
                break;
            }
        }

        if broker.address.is_empty() {
            bail!("the broker did not start:\n{}", fs::read_to_string(log)?.trim_end());
        }
        Ok(broker)
    }

    /// Waits until the diagnosis has no warning, except about the free space of this machine's disk.
    fn wait_for_no_warning(&self, address: &str) -> anyhow::Result<()> {
        let started = Instant::now();
        let is_problem = |line: &&str| line.starts_with("warning: ") || line.starts_with("critical: ");

        loop {
            let mut diagnose = Command::new(&self.binary);
            diagnose.args(["diagnose", "--bootstrap-server", address]).env("OTTLA_PROFILE", "none");
            let output = diagnose.output().context("cannot run the diagnosis")?;
            let text = String::from_utf8_lossy(&output.stdout);
            ensure!(!text.is_empty(), "the diagnosis failed: {}", String::from_utf8_lossy(&output.stderr));

            let mut problems = text.lines().filter(is_problem);
            let Some(problem) = problems.find(|line| !line.ends_with("[disk_almost_full]")) else {
                return Ok(());
            };
            ensure!(started.elapsed() < WARNINGS_TIMEOUT, "the example has left a warning:\n{text}");

            println!("Waiting for the end of this {problem}");
            std::thread::sleep(Duration::from_secs(5));
        }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the address in the broker's line `ready PLAINTEXT://HOST:PORT after N ms`.
fn ready_address(line: &str) -> Option<&str> {
    line.strip_prefix("ready PLAINTEXT://")?.split(' ').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_version_is_parsed() {
        let versions = ["javac 17.0.15\n", "javac 25\n", "javac 1.8.0_402\n", ""].map(java_version);
        assert_eq!(versions, [Some(17), Some(25), Some(1), None]);
    }

    #[test]
    fn every_example_has_row_readme_and_full_suite() {
        let mut names: Vec<&str> = EXAMPLES.iter().map(|example| example.name).collect();
        names.sort_unstable();
        let entries = fs::read_dir(crate::root().join("examples")).unwrap().map(Result::unwrap);
        let dirs = entries.filter(|entry| entry.path().join("README.md").exists());
        let mut dirs: Vec<String> = dirs.map(|entry| entry.file_name().into_string().unwrap()).collect();
        dirs.sort_unstable();
        assert_eq!(dirs, names);
        let readme = fs::read_to_string(crate::root().join("examples/README.md")).unwrap();
        for name in names {
            assert!(readme.contains(&format!("]({name})")), "examples/README.md does not link to {name}");
            let line = format!("cargo xtask example {name}");
            let mut commands = crate::full::SUITES.iter().flat_map(|suite| suite.commands);
            assert!(
                commands.any(|command| command.trim_end_matches(" --diagnose") == line),
                "no full suite runs {name}"
            );
        }
    }
}
