//! The suite `mirror`: a mirror beside MirrorMaker 2. Both copy from one Ottla node to another.

use std::fs::{self, File};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::{Pid, Signal, kill_process};

use super::broker::{self, Broker, Kind};
use super::compare::{self, Contestant, Medians};
use super::network::proxy::{Link, Proxy};
use super::report::{Cell, Report};
use super::{Bench, machine};

/// The names of the contestants, which are also the prefixes of their topics.
const OTTLA: &str = "Ottla";
const MIRROR_MAKER: &str = "MirrorMaker";
const LINK_MB_PER_S: f64 = 25.0;
const RECORD_SIZE: u64 = 1_000;
const BATCH_RECORDS: u64 = 16;
/// Retention keeps the disk from filling over the rounds.
const CONFIGS: [&str; 6] = [
    "offsets.topic.replication.factor=1",
    "log.retention.bytes=300000000",
    "log.segment.bytes=100000000",
    "log.retention.check.interval.ms=1000",
    "log.segment.delete.delay.ms=100",
    "log.initial.task.delay.ms=100",
];

/// A node with copies, and the MirrorMaker that writes them, if one does.
struct Target {
    node: Broker,
    mirror_maker: Option<Child>,
}

/// A source, its link, and both targets.
struct Testbed<'a> {
    bench: &'a Bench<'a>,
    contestants: Vec<Contestant<Target>>,
    source: Broker,
    /// Number of partitions of the topic for the throughput.
    partition_count: u64,
    _proxy: Option<Proxy>,
}

/// Measures the throughput and the lag with several links, and a promotion.
pub fn run(bench: &Bench<'_>, report: &mut Report) -> anyhow::Result<()> {
    report.text(&format!(
        "Here a cell is Ottla's mirror / MirrorMaker 2, which has its default settings, and one task for each partition.\n\
         Each copies from one Ottla node to another, which syncs. The throughput is that of a backlog in 16 KB batches.\n\
         The CPU time is the target's, plus MirrorMaker's. The lag is from the time at which a record is due at the source\n\
         until a consumer of the copy has it, at 10,000 records/s. A link is the proxy of the suite `network`, at\n\
         {LINK_MB_PER_S} MB/s."
    ));
    report.table(&["one-way delay", "MB/s", "CPU s/GB", "lag p50, ms", "lag p99, ms"]);

    let mut derived = Vec::new();
    for (case, delay_ms) in
        [("none, 6 partitions", 0), ("20 ms, 1 partition", 20), ("50 ms, 1 partition", 50)]
    {
        bench.case(report, case, |report| {
            let testbed = Testbed::start(bench, delay_ms)?;
            let size = if delay_ms == 0 { 600_000_000 } else { 150_000_000 };
            let rates = testbed.throughput(report, case, size)?;
            let lags = testbed.lag(report, case)?;

            let pair = |medians: &Medians, figure| {
                [OTTLA, MIRROR_MAKER].map(|contestant| medians.median(contestant, figure))
            };
            let rate = pair(&rates, "mb_per_s");
            let cpu = pair(&rates, "cpu_s_per_gb");
            let p50 = pair(&lags, "p50_ms");
            let p99 = pair(&lags, "p99_ms");

            let mut cells = vec![Cell::rates(rate[0], rate[1])];
            cells.extend([cpu, p50, p99].map(|[own, other]| Cell::costs(own, other)));
            report.row(case, &cells);

            // Two of the cases also have figures in the second table.
            let [own_rate, other_rate] = rate.map(|median| median.value);
            let [own_cpu, other_cpu] = cpu.map(|median| median.value);
            match delay_ms {
                0 => derived.extend([
                    ("throughput, times MirrorMaker's", own_rate / other_rate),
                    ("CPU time per GB, % of MirrorMaker's", own_cpu / other_cpu * 100.0),
                ]),
                50 => derived.push(("link of 50 ms busy, %", own_rate / LINK_MB_PER_S * 100.0)),
                _ => {}
            }
            Ok(())
        });
    }

    let case = "planned promotion of 1,000 partitions, with its quiet time of 2 s, in s";
    bench.case(report, case, |_| {
        derived.push((case, promotion_seconds(bench)?));
        Ok(())
    });

    report.table(&["figure", "Ottla"]);
    for (name, value) in derived {
        report.row(name, &[value.into()]);
    }
    Ok(())
}

impl<'a> Testbed<'a> {
    /// Starts the source and both targets, with a link of the one-way delay `delay_ms` unless that is 0, and
    /// waits until both targets have copied their topics.
    fn start(bench: &'a Bench<'a>, delay_ms: u64) -> anyhow::Result<Self> {
        let mut source = bench.nodes(Kind::Ottla, 1, &CONFIGS)?.remove(0);
        let link = Link { delay: Duration::from_millis(delay_ms), bytes_per_s: LINK_MB_PER_S * 1e6 };
        let proxy = if delay_ms > 0 { Some(Proxy::start(source.port, link)?) } else { None };
        let address = proxy.as_ref().map_or(source.address.clone(), |proxy| proxy.address.to_string());
        source.configs.push(format!("advertised.listeners=PLAINTEXT://{address}"));
        source.start()?;

        let partition_count = if delay_ms == 0 { 6 } else { 1 };
        let mut contestants = Vec::new();
        for name in [OTTLA, MIRROR_MAKER] {
            let topics = [("backlog", partition_count), ("live", 1)].map(|(topic, count)| {
                format!("--broker {} --topic {name}-{topic} --partitions {count}", source.address)
            });
            for topic in &topics {
                bench.load(&format!("create {topic}"))?;
            }

            let target = match name {
                OTTLA => Target::with_mirror(bench, &address)?,
                _ => Target::with_mirror_maker(bench, &address, partition_count + 1)?,
            };
            for topic in topics {
                bench.load(&format!("copied {topic} --copy {}", target.node.address))?;
            }

            let jvm_pids = target.mirror_maker.iter().map(Child::id).collect();
            contestants.push(Contestant::new(name, target, jvm_pids));
        }
        Ok(Self { bench, contestants, source, partition_count, _proxy: proxy })
    }

    /// Measures the copying of a backlog of `size` bytes.
    fn throughput(&self, report: &Report, case: &str, size: u64) -> anyhow::Result<Medians> {
        let bench = self.bench;
        let requests = self.bench.scaled(size / RECORD_SIZE / BATCH_RECORDS);
        compare::measure(bench, report, case, &self.contestants, |contestant, _| {
            let target = &contestant.subject;
            let name = &contestant.name;
            let count = self.partition_count;
            let topic =
                format!("--broker {} --topic {name}-backlog --partitions {count}", self.source.address);

            machine::quiesce(2 * size);

            // The backlog is produced while the copying is paused, so that the round measures only the
            // copying.
            target.set_paused(bench, true)?;
            bench.load(&format!(
                "produce {topic} --connections {count} --depth 4 --requests {requests} --records {BATCH_RECORDS} \
                 --size {RECORD_SIZE} --acks -1"
            ))?;

            let before = target.cpu_seconds()?;
            let figures = contestant.watch_jit(|| {
                target.set_paused(bench, false)?;
                bench.load(&format!("copied {topic} --copy {}", target.node.address))
            })?;

            let mb_per_s = figures.get("records_per_s") * RECORD_SIZE as f64 / 1e6;
            let gb = (requests * BATCH_RECORDS * RECORD_SIZE) as f64 / 1e9;
            Ok(figures.with("mb_per_s", mb_per_s).with("cpu_s_per_gb", (target.cpu_seconds()? - before) / gb))
        })
    }

    /// Measures the time from the source to a consumer of the copy, at a fixed rate.
    fn lag(&self, report: &Report, case: &str) -> anyhow::Result<Medians> {
        let bench = self.bench;
        let source = &self.source.address;
        let seconds = self.bench.scaled_seconds(4.0);
        compare::measure(bench, report, case, &self.contestants, |contestant, _| {
            let name = &contestant.name;
            let copy = &contestant.subject.node.address;
            machine::quiesce(0);
            contestant.watch_jit(|| {
                bench.load(&format!(
                    "latency --broker {source} --copy {copy} --topic {name}-live --rate 10000 --size 100 --acks -1 \
                     --lead-in 1 --seconds {seconds}"
                ))
            })
        })
    }
}

impl Target {
    /// Starts a node that mirrors the topics of the contestant [`OTTLA`].
    fn with_mirror(bench: &Bench<'_>, source: &str) -> anyhow::Result<Self> {
        fs::write(bench.dir.join("source.properties"), format!("bootstrap.servers={source}\n"))?;
        let dir = format!("ottla.mirror.config.dir={}", bench.dir.display());
        let target =
            Self { node: bench.broker(Kind::Ottla, &[&CONFIGS[..], &[&dir]].concat())?, mirror_maker: None };
        target.command(bench, &format!("start source --topic {OTTLA}-.*"))?;
        Ok(target)
    }

    /// Starts a node, and a MirrorMaker that copies the topics of the contestant [`MIRROR_MAKER`] to it.
    fn with_mirror_maker(bench: &Bench<'_>, source: &str, task_count: u64) -> anyhow::Result<Self> {
        let node = bench.broker(Kind::Ottla, &CONFIGS)?;
        let path = bench.dir.join("mirror-maker.properties");
        let topics = ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic."];
        let topics = topics.into_iter().chain(["offset.storage.", "status.storage.", "config.storage."]);
        let factors: String = topics.map(|prefix| format!("{prefix}replication.factor=1\n")).collect();

        let properties = format!(
            "clusters=a,b\na.bootstrap.servers={source}\nb.bootstrap.servers={}\na->b.enabled=true\n\
             a->b.topics={MIRROR_MAKER}-.*\ntasks.max={task_count}\nemit.heartbeats.enabled=false\n\
             replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n\
             session.timeout.ms=60000\n{factors}",
            node.address
        );

        fs::write(&path, properties)?;
        let log = File::create(path.with_extension("log"))?;
        let mut command = Command::new(crate::root().join("bench/mirror-maker"));
        command.arg(path).env("OTTLA_CACHE", std::path::absolute(crate::cache_dir())?);
        Ok(Self { node, mirror_maker: Some(command.stdout(log.try_clone()?).stderr(log).spawn()?) })
    }

    /// Runs `ottla mirror` with `arguments`.
    fn command(&self, bench: &Bench<'_>, arguments: &str) -> anyhow::Result<()> {
        let mut command = Command::new(&bench.ottla);
        let output =
            command.args(["mirror", "-b", &self.node.address]).args(arguments.split(' ')).output()?;
        ensure!(
            output.status.success(),
            "ottla mirror {arguments}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    fn set_paused(&self, bench: &Bench<'_>, is_paused: bool) -> anyhow::Result<()> {
        let (signal, command) = if is_paused { (Signal::STOP, "pause") } else { (Signal::CONT, "resume") };
        match &self.mirror_maker {
            Some(process) => Ok(kill_process(Pid::from_child(process), signal)?),
            None => self.command(bench, &format!("{command} source")),
        }
    }

    fn cpu_seconds(&self) -> anyhow::Result<f64> {
        let pids = self.mirror_maker.iter().map(Child::id).chain([self.node.pid()]);
        pids.map(|pid| broker::cpu_seconds(&fs::read_to_string(format!("/proc/{pid}/stat"))?)).sum()
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(process) = &mut self.mirror_maker {
            // A failed cleanup must not hide the result.
            let _ = (process.kill(), process.wait());
        }
    }
}

/// Returns the median duration of `ottla mirror promote` for partitions that each have a record.
fn promotion_seconds(bench: &Bench<'_>) -> anyhow::Result<f64> {
    let mut source = bench.broker(Kind::Ottla, &CONFIGS)?;
    let mut rounds = Vec::new();
    source.has_many_files = true;
    let count = bench.scaled(1_000);
    bench.load(&format!("create --broker {} --topic {OTTLA}-wide --partitions {count}", source.address))?;

    for _ in 0..bench.options.repetitions {
        let mut target = Target::with_mirror(bench, &source.address)?;
        target.node.has_many_files = true;
        target.command(bench, "status source --wait 2m")?;

        machine::quiesce(0);
        let started = Instant::now();
        target.command(bench, "promote source --yes")?;
        rounds.push(started.elapsed().as_secs_f64());
    }
    Ok(super::figures::median(&rounds))
}
