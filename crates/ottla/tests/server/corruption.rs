//! Corruption on real disks: its repair without an operator, and the reports of the scrubber.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ottla_client::{Consumer, NewTopic, Producer, Record, StartOffset};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::now;
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::harness::{Server, TIMEOUT, eventually};

const TOPIC: &str = "orders";
/// Index of the node whose files are changed. Its id is 3.
const VICTIM: usize = 2;
/// Number of segments that each partition has before the load begins, and of the batches in each.
const SEGMENT_COUNT: usize = 5;
const SEGMENT_BATCH_COUNT: usize = 3;
const SEGMENT_MS: i64 = 600_000;

/// A change to one segment.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A bit flips in the byte with this index in the segment's second batch.
    Flip(u64),
    Remove,
    Empty,
}

/// The fault of each partition.
const FAULTS: [(&str, Fault); 16] = [
    ("base offset", Fault::Flip(7)),
    ("length", Fault::Flip(11)),
    ("leader epoch", Fault::Flip(15)),
    ("magic", Fault::Flip(16)),
    ("crc", Fault::Flip(20)),
    ("attributes", Fault::Flip(22)),
    ("last offset delta", Fault::Flip(26)),
    ("base timestamp", Fault::Flip(34)),
    ("max timestamp", Fault::Flip(42)),
    ("producer id", Fault::Flip(50)),
    ("producer epoch", Fault::Flip(52)),
    ("base sequence", Fault::Flip(56)),
    ("record count", Fault::Flip(60)),
    ("value", Fault::Flip(70)),
    ("removed segment", Fault::Remove),
    ("emptied segment", Fault::Empty),
];

impl Fault {
    fn apply(self, segment: &Path) {
        let file = File::options().read(true).write(true).open(segment).unwrap();
        match self {
            Self::Flip(index) => {
                let batch_size = file.metadata().unwrap().len() / SEGMENT_BATCH_COUNT as u64;
                let mut byte = [0];
                file.read_exact_at(&mut byte, batch_size + index).unwrap();
                file.write_all_at(&[byte[0] ^ 0x10], batch_size + index).unwrap();
            }
            Self::Remove => fs::remove_file(segment).unwrap(),
            Self::Empty => file.set_len(0).unwrap(),
        }
    }
}

/// A producer that writes the same numbered records to every partition.
struct Load {
    producer: Producer,
    /// Number of records that every partition has acknowledged.
    count: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Load {
    async fn write_next(&self, timestamp: i64) {
        let value = value_of(self.count.load(Ordering::Relaxed));
        let mut deliveries = Vec::new();
        for partition in partitions() {
            let record = Record::new(TOPIC).partition(partition).timestamp(Timestamp(timestamp));
            deliveries.push(self.producer.send(record.value(value.clone())).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    async fn run(self: Arc<Self>) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            self.write_next(now()).await;

            // This only limits the rate of the load, so that the other tests get CPU time.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Reads all acknowledged records from the leaders.
    async fn check_readable(&self, cluster: &Cluster) {
        let count = self.count.load(Ordering::Relaxed);
        let mut consumer = Consumer::builder(&cluster.nodes[0].client().await).build();
        consumer.assign_topic(TOPIC, StartOffset::Earliest).await.unwrap();

        let mut read_counts = [0; FAULTS.len()];
        let read = async {
            while read_counts.iter().any(|read_count| *read_count < count) {
                for record in consumer.poll(TIMEOUT).await.unwrap() {
                    let index = usize::try_from(record.partition).unwrap();
                    let expected = value_of(read_counts[index]);
                    assert_eq!(record.value.as_deref(), Some(expected.as_bytes()), "{:?}", FAULTS[index]);
                    read_counts[index] += 1;
                }
            }
        };
        let result = tokio::time::timeout(TIMEOUT, read).await;
        assert!(result.is_ok(), "only {read_counts:?} of {count} records are readable");
    }
}

fn value_of(number: usize) -> String {
    format!("record {number:06}")
}

fn partitions() -> std::ops::Range<i32> {
    0..i32::try_from(FAULTS.len()).unwrap()
}

fn segments(node: &Server, partition: i32) -> Vec<PathBuf> {
    let entries = fs::read_dir(node.path(&format!("data/{TOPIC}-{partition}"))).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    paths.sort();
    paths
}

/// Returns the bytes of all segments. It omits one that a repair is replacing.
fn log_bytes(node: &Server, partition: i32) -> Vec<u8> {
    segments(node, partition).iter().flat_map(|path| fs::read(path).unwrap_or_default()).collect()
}

async fn let_victim_lead(cluster: &Cluster) {
    cluster.wait_for_partitions(TOPIC, |partition| partition.isr.len() == 3).await;
    eventually("broker 3 leads every partition", async || {
        let output = cluster.shell.run(&format!("cluster elect-leaders --topic {TOPIC}"), "").ok()?;
        output.contains("nothing to do").then_some(())
    })
    .await;
    cluster.wait_for_partitions(TOPIC, |partition| partition.leader == Some(BrokerId(3))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn corrupt_replica_is_repaired_under_load_while_running_and_after_a_crash_and_a_clean_stop() {
    let nodes = [(); 3].map(|()| node().set("ottla.scrubber.interval.ms", "500"));
    let mut cluster = Cluster::start(nodes).await;
    let topic = NewTopic::new(TOPIC).partitions(partitions().end).replication_factor(3);
    cluster.admin.create_topic(&topic.config("segment.ms", SEGMENT_MS.to_string())).await.unwrap();

    let producer = Producer::builder(&cluster.nodes[0].client().await).start();
    let load = Arc::new(Load { producer, count: AtomicUsize::new(0), is_stopped: AtomicBool::new(false) });
    for age in (1..=i64::try_from(SEGMENT_COUNT).unwrap()).rev() {
        for _ in 0..SEGMENT_BATCH_COUNT {
            load.write_next(now() - 2 * age * SEGMENT_MS).await;
        }
    }
    let intact: Vec<_> = partitions().map(|partition| log_bytes(&cluster.nodes[0], partition)).collect();
    for partition in partitions() {
        assert_eq!(segments(&cluster.nodes[VICTIM], partition).len(), SEGMENT_COUNT);
        cluster.reassign(TOPIC, partition, &[3, 1, 2]).await;
    }
    let writer = tokio::spawn(Arc::clone(&load).run());

    for (segment, stop) in [(3, Some(Signal::KILL)), (2, Some(Signal::TERM)), (1, None)] {
        let victim = &mut cluster.nodes[VICTIM];
        if let Some(signal) = stop {
            victim.stop(signal).await;
        }
        for (partition, (_, fault)) in partitions().zip(FAULTS) {
            fault.apply(&segments(victim, partition)[segment]);
        }
        if stop.is_some() {
            victim.start().await;
            load.check_readable(&cluster).await;
        }

        // No client reads these records from the victim, so it must find each fault by itself.
        for ((partition, (name, _)), intact) in partitions().zip(FAULTS).zip(&intact) {
            let is_repaired =
                async || log_bytes(&cluster.nodes[VICTIM], partition).starts_with(intact).then_some(());
            eventually(&format!("the {name} is repaired after {stop:?}"), is_repaired).await;
        }
        let_victim_lead(&cluster).await;
        load.check_readable(&cluster).await;
    }

    load.is_stopped.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    load.check_readable(&cluster).await;
    for node in &cluster.nodes[..VICTIM] {
        assert!(!node.output().contains("found a corrupt segment"), "an intact segment was called corrupt");
    }
}

#[tokio::test]
async fn overdue_pass_is_a_finding_until_its_remedy_raises_the_rate() {
    let node = Server::new(1)
        .set("ottla.monitor.interval.ms", "200")
        .set("ottla.scrubber.interval.ms", "1000")
        .set("ottla.scrubber.io.max.bytes.per.second", "65536");
    let cluster = Cluster::start([node]).await;
    cluster.create(TOPIC, "--partitions 1").await;
    let producer = Producer::builder(&cluster.nodes[0].client().await).start();
    for _ in 0..40 {
        producer.send(Record::new(TOPIC).value(vec![b'x'; 50_000])).await.unwrap().await.unwrap();
    }

    let diagnose = || cluster.shell.run("diagnose", "").unwrap_or_else(|output| output);
    let is_overdue = |output: &String| output.contains("[scrub_overdue]");
    let output = eventually("the pass is overdue", async || Some(diagnose()).filter(is_overdue)).await;
    cluster.shell.prints("broker scrubber", "", "overdue: ").await;

    let remedy = output.split('`').find(|part| part.contains("ottla.scrubber.io")).unwrap();
    cluster.run(remedy.strip_prefix("ottla").unwrap());
    let is_complete = |brokers: &serde_json::Value| {
        brokers[0]["scrubber"]["last_pass"]["verified_bytes"].as_u64() >= Some(2_000_000)
    };
    cluster.wait_for("broker scrubber", is_complete).await;
    eventually("the finding has ended", async || (!is_overdue(&diagnose())).then_some(())).await;
}

#[tokio::test]
async fn skip_corrupt_fails_if_the_broker_with_the_range_crashes() {
    let mut cluster = Cluster::start([node(), node(), node()]).await;
    cluster.create(TOPIC, "--replica-assignment 3 --config segment.ms=1").await;

    // The startup reads the last segment, so the damage is in an earlier one.
    eventually("the log has three segments", async || {
        cluster.shell.run("produce orders", "a\n").unwrap();
        (segments(&cluster.nodes[VICTIM], 0).len() >= 3).then_some(())
    })
    .await;
    let victim = &mut cluster.nodes[VICTIM];
    victim.stop(Signal::TERM).await;
    let segment = File::options().write(true).open(&segments(victim, 0)[0]).unwrap();
    segment.write_all_at(b"XXXX", 14).unwrap();
    victim.start().await;

    cluster.shell.fails("consume orders", "CORRUPT_MESSAGE");
    cluster.shell.prints("topic skip-corrupt orders --dry-run", "", "would skip").await;

    // The broker reports a rewrite only with the next sample of its monitor, which is seconds away.
    let mut skip = cluster.shell.spawn("topic skip-corrupt orders --force", Stdio::null());
    skip.wait_for_stderr("orders-0 is corrupt").await;
    cluster.nodes[VICTIM].stop(Signal::KILL).await;

    assert_eq!(skip.exit_code().await, Some(1));
    assert!(skip.stderr().contains("broker 3 is unavailable"));
}

#[tokio::test]
async fn diagnosis_directly_after_a_start_reports_a_corrupt_range() {
    let mut cluster = Cluster::start([Server::new(2).set("ottla.monitor.interval.ms", "60000")]).await;
    cluster.create(TOPIC, "--partitions 1 --config segment.ms=1").await;
    eventually("the log has three segments", async || {
        cluster.shell.run("produce orders", "a\n").unwrap();
        (segments(&cluster.nodes[0], 0).len() >= 3).then_some(())
    })
    .await;

    let node = &mut cluster.nodes[0];
    node.stop(Signal::TERM).await;
    fs::remove_file(&segments(node, 0)[1]).unwrap();
    node.start().await;

    let output = cluster.shell.run("diagnose", "").unwrap_or_else(|output| output);
    assert!(output.contains("[corrupt_log]"), "{output}");
}
