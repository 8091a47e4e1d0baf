//! `ottla consume --share-group` and `ottla group alter`, run as processes against a broker.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use ottla_client::{NewTopic, Producer, Record};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::harness::{Server, TIMEOUT, eventually};

const CONSUME: &str = "consume jobs --share-group workers --json";

/// A broker with the topic `jobs`, whose records have a job number as their key.
struct Queue {
    server: Server,
    partitions: i32,
}

/// A running `ottla` command. Dropping it kills the process.
struct Process {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Queue {
    async fn start(partitions: i32) -> Self {
        let mut server = Server::new(3)
            .set("offsets.topic.num.partitions", "3")
            .set("share.coordinator.state.topic.num.partitions", "3");
        server.start().await;
        let topic = NewTopic::new("jobs").partitions(partitions);
        server.client().await.admin().create_topic(&topic).await.unwrap();
        Self { server, partitions }
    }

    fn record(&self, job: i32) -> Record {
        Record::new("jobs").partition(job % self.partitions).key(job.to_string()).value(vec![b'x'; 1_000])
    }

    async fn produce(&self, jobs: Range<i32>) {
        let producer = Producer::builder(&self.server.client().await).start();
        let mut deliveries = Vec::new();
        for job in jobs {
            deliveries.push(producer.send(self.record(job)).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    /// Starts a command. Its output goes to `stdout`, or else to a file.
    fn spawn(&self, arguments: &str, stdout: Option<Stdio>) -> Process {
        let mut paths = (0..).map(|index| self.server.path(&format!("command-{index}")));
        let path = paths.find(|path| !path.exists()).unwrap();
        let file = File::create(&path).unwrap();
        let stderr = path.with_extension("stderr");
        let child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(arguments.split_whitespace())
            .env("OTTLA_BOOTSTRAP", self.server.address())
            .stdout(stdout.unwrap_or(file.into()))
            .stderr(File::create(&stderr).unwrap())
            .spawn();
        Process { child: child.unwrap(), stdout: path, stderr }
    }

    /// Runs a command that must succeed, and returns its output.
    async fn run(&self, arguments: &str) -> String {
        self.spawn(arguments, None).finish().await
    }

    /// Runs a command that must fail, and returns its error output.
    async fn fail(&self, arguments: &str) -> String {
        let mut process = self.spawn(arguments, None);
        assert!(!process.wait().await, "`{arguments}` succeeded");
        fs::read_to_string(&process.stderr).unwrap()
    }

    /// Runs a member to its end, and returns its deliveries in job order.
    async fn consume(&self, options: &str) -> Vec<(i32, i64)> {
        deliveries(&self.run(&format!("{CONSUME} {options}")).await)
    }

    async fn describe(&self) -> Value {
        let output = self.run("group describe workers --json --no-time").await;
        serde_json::from_str::<Value>(&output).unwrap()[0].take()
    }

    /// Waits until every record of the topic is acknowledged.
    async fn wait_until_drained(&self) {
        let is_drained = async || (self.describe().await["lag"] == 0).then_some(());
        eventually("the group has no lag", is_drained).await;
    }
}

impl Process {
    async fn wait(&mut self) -> bool {
        eventually("the command exits", async || self.child.try_wait().unwrap()).await.success()
    }

    async fn finish(&mut self) -> String {
        assert!(self.wait().await, "{}", fs::read_to_string(&self.stderr).unwrap());
        fs::read_to_string(&self.stdout).unwrap()
    }

    /// Sends Ctrl-C, and returns the output after a successful exit.
    async fn interrupt(&mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        self.finish().await
    }

    fn deliveries(&self) -> Vec<(i32, i64)> {
        deliveries(&fs::read_to_string(&self.stdout).unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the job number and the delivery count of each complete line, sorted.
fn deliveries(output: &str) -> Vec<(i32, i64)> {
    let lines = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let records = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut deliveries: Vec<_> = records
        .map(|it| (it["key"].as_str().unwrap().parse().unwrap(), it["delivery_count"].as_i64().unwrap()))
        .collect();
    deliveries.sort_unstable();
    deliveries
}

fn first_deliveries(jobs: Range<i32>) -> Vec<(i32, i64)> {
    jobs.map(|job| (job, 1)).collect()
}

#[tokio::test]
async fn two_members_share_work_without_duplicates() {
    let queue = Queue::start(4).await;
    queue.produce(0..400).await;
    queue.consume("--from beginning --count 0").await;
    let mut members = [queue.spawn(CONSUME, None), queue.spawn(CONSUME, None)];
    let mut produced = 400;
    eventually("both members have received records", async || {
        queue.produce(produced..produced + 8).await;
        produced += 8;
        members.iter().all(|member| !member.deliveries().is_empty()).then_some(())
    })
    .await;
    queue.wait_until_drained().await;
    let output = members[0].interrupt().await + &members[1].interrupt().await;
    assert_eq!(deliveries(&output), first_deliveries(0..produced));
    assert_eq!(queue.describe().await["members"], json!([]));
}

#[tokio::test]
async fn released_record_is_redelivered_up_to_limit_and_rejected_record_is_not() {
    let queue = Queue::start(1).await;
    queue.run("group alter workers --set share.delivery.count.limit=3").await;
    queue.produce(0..1).await;
    assert_eq!(queue.consume("--from beginning --release --count 3").await, [(0, 1), (0, 2), (0, 3)]);
    queue.produce(1..3).await;
    assert_eq!(queue.consume("--reject --count 1").await, [(1, 1)]);
    assert_eq!(queue.consume("--count 1").await, [(2, 1)]);
    queue.wait_until_drained().await;
}

#[tokio::test]
async fn count_leaves_other_records_undelivered_for_next_member() {
    let queue = Queue::start(4).await;
    queue.produce(0..100).await;
    let mut all = queue.consume("--from beginning --count 10").await;
    assert_eq!(all.len(), 10);
    all.extend(queue.consume("--count 90").await);
    all.sort_unstable();
    assert_eq!(all, first_deliveries(0..100));
}

#[tokio::test]
async fn closed_pipe_releases_single_unprinted_record() {
    let queue = Queue::start(1).await;
    queue.produce(0..3).await;
    let mut member = queue.spawn(&format!("{CONSUME} --from beginning"), Some(Stdio::piped()));
    drop(member.child.stdout.take());
    member.finish().await;
    assert_eq!(queue.consume("--count 3").await, [(0, 2), (1, 1), (2, 1)]);
}

#[tokio::test]
async fn interrupt_with_full_pipe_accepts_exactly_printed_records() {
    let queue = Queue::start(1).await;
    queue.produce(0..1_500).await;
    let mut member = queue.spawn(&format!("{CONSUME} --from beginning"), Some(Stdio::piped()));
    let mut pipe = BufReader::new(member.child.stdout.take().unwrap());
    // Line 256 starts a batch of 256 records, which does not fit into the pipe.
    let mut output = String::new();
    for _ in 0..256 {
        pipe.read_line(&mut output).unwrap();
    }
    member.interrupt().await;
    pipe.read_to_string(&mut output).unwrap();
    let printed = i32::try_from(deliveries(&output).len()).unwrap();
    assert_eq!(deliveries(&output), first_deliveries(0..printed));
    let expected: Vec<_> = (printed..1_500).map(|job| (job, if job < 511 { 2 } else { 1 })).collect();
    assert_eq!(queue.consume(&format!("--count {}", 1_500 - printed)).await, expected);
}

#[tokio::test]
async fn member_loses_nothing_across_broker_crash_and_restart() {
    let mut queue = Queue::start(4).await;
    queue.produce(0..500).await;
    let mut member = queue.spawn(&format!("{CONSUME} --from beginning"), None);
    for (signal, produced) in [(Signal::KILL, 500), (Signal::TERM, 1_000)] {
        let has_progressed = async || (member.deliveries().len() + 450 >= produced as usize).then_some(());
        eventually("the member has received records", has_progressed).await;
        queue.server.stop(signal).await;
        queue.server.start().await;
        queue.produce(produced..produced + 500).await;
    }
    queue.wait_until_drained().await;
    let mut jobs: Vec<_> = deliveries(&member.interrupt().await).into_iter().map(|(job, _)| job).collect();
    jobs.dedup();
    assert_eq!(jobs, (0..1_500).collect::<Vec<_>>());
}

#[tokio::test]
async fn dead_letter_topic_is_refused_until_upgrade_and_then_receives_rejected_records() {
    let queue = Queue::start(1).await;
    let alter = "group alter workers -s errors.deadletterqueue.topic.name=dlq.jobs \
                 -s errors.deadletterqueue.copy.record.enable=true";
    assert!(queue.fail(alter).await.contains("ottla cluster upgrade --feature share.version=2"));
    queue.run("cluster upgrade --feature share.version=2").await;
    queue.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true").await;
    queue.run(alter).await;
    queue.produce(7..8).await;
    queue.consume("--from beginning --reject --count 1").await;
    let letter = queue.run("consume dlq.jobs --from beginning --count 1 --json").await;
    assert_eq!(serde_json::from_str::<Value>(&letter).unwrap()["key"], "7");
}

#[tokio::test]
async fn transaction_markers_and_aborted_records_leave_no_lag() {
    let queue = Queue::start(1).await;
    queue.run("group alter workers --set share.isolation.level=read_committed").await;
    let builder = Producer::builder(&queue.server.client().await);
    let mut producer = builder.start_transactional("jobs", TIMEOUT).await.unwrap();
    for job in 0..3 {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send(queue.record(job)).await.unwrap().await.unwrap();
        if job == 1 { transaction.abort().await } else { transaction.commit().await }.unwrap();
    }
    let mut member = queue.spawn(&format!("{CONSUME} --from beginning"), None);
    eventually("the records are printed", async || (member.deliveries().len() >= 2).then_some(())).await;
    queue.wait_until_drained().await;
    assert_eq!(deliveries(&member.interrupt().await), [(0, 1), (2, 1)]);
}

#[tokio::test]
async fn from_and_options_of_other_consumers_are_rejected() {
    let queue = Queue::start(1).await;
    queue.produce(0..2).await;
    queue.consume("--from beginning --count 1").await;
    for (options, message) in [
        ("--from beginning", "already has a position in `jobs`"),
        ("--from 5", "must be `beginning` or `end`"),
        ("--partition 0", "the group assigns the partitions"),
        ("--follow", "always waits"),
        ("--read-committed", "share.isolation.level"),
        ("--group other", "cannot be used with"),
        ("--release --reject", "cannot be used with"),
    ] {
        let error = queue.fail(&format!("{CONSUME} {options}")).await;
        assert!(error.contains(message), "{options}: {error}");
    }
    assert!(queue.fail("consume jobs --release").await.contains("--share-group"));
    queue.run("group reset workers --topic jobs --to-earliest").await;
    assert_eq!(queue.consume("--count 2").await, first_deliveries(0..2));
}

#[tokio::test]
async fn altered_group_configs_are_described() {
    let queue = Queue::start(1).await;
    let wait_for = async |configs: Value| {
        let matches = async || (queue.describe().await["configs"] == configs).then_some(());
        eventually("the configs are described", matches).await;
    };
    queue.consume("--from end --count 0").await;
    queue
        .run("group alter workers -s share.delivery.count.limit=3 -s share.auto.offset.reset=earliest")
        .await;
    wait_for(json!({ "share.delivery.count.limit": "3", "share.auto.offset.reset": "earliest" })).await;
    queue.run("group alter workers --delete share.auto.offset.reset").await;
    wait_for(json!({ "share.delivery.count.limit": "3" })).await;
    assert!(queue.run("group describe workers").await.contains("share.delivery.count.limit"));
    assert!(queue.fail("group alter workers --set no.such.config=1").await.contains("no.such.config"));
    assert!(queue.fail("group alter workers").await.contains("nothing to change"));
}
