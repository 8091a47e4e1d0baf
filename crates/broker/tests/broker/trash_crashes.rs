//! A single node loses power at every disk operation of deletions into the trash and of restores
//! (docs/design/storage.md#trash). Its acknowledged records are only in the journal when their topic is
//! deleted.

use std::mem::take;
use std::time::Duration;

use ottla_broker::node::{NodeEffect, NodeInput, NodeSetup};
use ottla_broker::shard::ShardInput;
use ottla_broker::testkit::metadata::{ORDERS, Topic};
use ottla_broker::testkit::node::{self, NodeHost};
use ottla_broker::testkit::requests::{TOPIC, batch, fetch_from, fetched, produce_to, produced};
use ottla_broker::testkit::wire::newest;
use ottla_broker::testkit::{BrokerHost, Options, Outcome, START};
use ottla_metadata::testkit::{topic, with_configs};
use ottla_metadata::trash::{REPLACE_KEY, RESTORE_KEY, RETENTION_MS};
use ottla_protocol::message::Request;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use ottla_protocol::record::{batches, records};
use ottla_protocol::time::Now;
use ottla_protocol::types::{PartitionId, TopicId};
use ottla_storage::io::replace_file;
use ottla_storage::io::simulated::{CrashMode, SimulatedDisk};
use ottla_storage::journal::JournalContents;
use ottla_storage::partition_metadata;

const PARTITIONS: i32 = 2;
const SHARD_COUNT: u16 = 2;

/// A node whose control plane and shards share one disk, so that a start reads all state from that.
struct Machine {
    node: NodeHost,
    broker: BrokerHost,
    /// The acknowledged records.
    written: Vec<Written>,
}

/// A record that was acknowledged in every partition of a topic.
#[derive(Clone, Copy)]
struct Written {
    id: TopicId,
    value: &'static str,
    /// Number of disk operations before the last acknowledgement.
    operations: u64,
}

impl Machine {
    fn boot(disk: &SimulatedDisk, now: Now) -> Self {
        Self::boot_with(disk, now, || {})
    }

    /// Like [`Self::boot`], and calls `before_shards` after the node has scanned the log directory.
    fn boot_with(disk: &SimulatedDisk, now: Now, before_shards: impl FnOnce()) -> Self {
        let properties = format!("log.dirs=/data\nottla.journal.file.bytes=65536\n{RETENTION_MS}=3600000\n");
        let setup = NodeSetup {
            shard_count: SHARD_COUNT,
            ..node::setup(1, "broker,controller", [9092, 9093], &properties)
        };
        let node = NodeHost::boot(disk, &setup, now, now.wall.0.unsigned_abs()).unwrap();
        before_shards();

        let mut broker = BrokerHost::new(Options { shard_count: SHARD_COUNT, ..Options::default() }, now);
        broker.disk = disk.clone();
        broker.image = node.booted.image.clone();
        broker.boot_with(&node.booted.log_dirs);
        broker.connect();

        let mut machine = Self { node, broker, written: Vec::new() };
        machine.run_until_idle();
        machine
    }

    /// Runs all jobs, and passes the messages between the control plane and the shards.
    fn run_until_idle(&mut self) {
        loop {
            self.broker.run_until_idle();
            let messages = take(&mut self.broker.to_node);
            let is_idle = messages.is_empty();
            messages.into_iter().for_each(|message| self.node.handle(NodeInput::FromShard(message)));
            self.node.run();

            let effects = take(&mut self.node.effects);
            if is_idle && effects.is_empty() {
                return;
            }
            for effect in effects {
                match effect {
                    NodeEffect::Publish { image, changes } => self.broker.publish_image(&image, &changes),
                    NodeEffect::Session(session) => self.broker.handle_all(|| ShardInput::Session(session)),
                    NodeEffect::Fatal(failure) => panic!("{failure}"),
                    _ => {}
                }
            }
        }
    }

    /// Lets the checkpoints be written, the journal be trimmed and deleted directories be removed.
    fn run_periodic_tasks(&mut self) {
        for _ in 0..3 {
            self.node.advance(Duration::from_secs(31));
            self.broker.advance(Duration::from_secs(31));
            self.run_until_idle();
        }
    }

    fn call_node<R: Request>(&mut self, request: &R) -> R::Response {
        let response = self.node.call(request, newest(R::API_KEY));
        self.run_until_idle();
        response
    }

    fn call_broker<R: Request<Response: std::fmt::Debug>>(&mut self, request: &R) -> R::Response {
        let version = newest(R::API_KEY);
        let outcome = self.broker.send(version, request);
        let Outcome::Pending(id) = outcome else { return outcome.response() };

        self.run_until_idle();
        self.broker.take_response::<R>(id, version).expect("a response after all jobs have run")
    }

    fn live_id(&self) -> Option<TopicId> {
        self.broker.image.topics.by_name(TOPIC).map(|topic| topic.id)
    }

    fn create(&mut self, topic: CreatableTopic) -> TopicId {
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 1_000, ..Default::default() };
        let response = self.call_node(&request);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        self.live_id().unwrap()
    }

    fn delete(&mut self) {
        let topics = vec![DeleteTopicState { name: Some(TOPIC.to_owned()), ..Default::default() }];
        let response =
            self.call_node(&DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() });
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    /// Restores a topic. If another one has the name, that goes to the trash.
    fn restore(&mut self, id: TopicId) {
        let restored = id.to_string();
        let replaced = self.live_id().map(|id| id.to_string());
        let mut configs = vec![(RESTORE_KEY, Some(restored.as_str()))];
        configs.extend(replaced.as_deref().map(|id| (REPLACE_KEY, Some(id))));

        assert_eq!(self.create(with_configs(topic(TOPIC, -1, -1), &configs)), id);
    }

    /// Writes `value` to every partition of the live topic, with `acks=all`.
    fn write(&mut self, value: &'static str) {
        let id = self.live_id().unwrap();
        for index in 0..PARTITIONS {
            let request = produce_to(Topic { id, ..ORDERS }, index, -1, batch(self.broker.now, &[value]));
            assert_eq!(produced(&self.call_broker(&request)).0, 0);
        }
        self.written.push(Written { id, value, operations: self.broker.disk.operations() });
    }

    /// Returns the values in a partition of the live topic.
    fn read(&mut self, index: i32) -> Vec<String> {
        let topic = Topic { id: self.live_id().unwrap(), ..ORDERS };
        let response = self.call_broker(&fetch_from(topic, &[(index, 0)], 0, 0));
        let partition = fetched(&response);
        assert_eq!(partition.error_code, 0);

        let mut values = Vec::new();
        for batch in batches(partition.records.as_deref().unwrap()).map(Result::unwrap) {
            for record in records(batch.records_bytes(), batch.header().record_count) {
                values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
            }
        }
        values
    }

    /// Asserts that each topic, restored if need be, has what was acknowledged before the disk operation
    /// `operation`, and nothing but what was `written` to it.
    fn assert_has(&mut self, written: &[Written], operation: u64, what: &str) {
        let mut ids: Vec<_> = written.iter().map(|record| record.id).collect();
        ids.sort_unstable();
        ids.dedup();

        for id in ids {
            let own: Vec<_> = written.iter().filter(|record| record.id == id).collect();
            let acknowledged_count = own.iter().filter(|record| record.operations < operation).count();
            if self.broker.image.trash.contains(id) {
                self.restore(id);
            }
            if self.live_id() != Some(id) {
                assert_eq!(acknowledged_count, 0, "{what}: the topic is gone");
                continue;
            }

            for index in 0..PARTITIONS {
                let values = self.read(index);
                let expected =
                    own.iter().map(|record| record.value).take(values.len().max(acknowledged_count));
                assert_eq!(values, expected.collect::<Vec<_>>(), "{what}, partition {index}");
            }
        }
    }
}

/// Runs `scenario` on a node whose topic has two records. Then checks the node after a crash at each disk
/// operation of that.
fn crash_at_every_operation(scenario: impl Fn(&mut Machine, TopicId)) {
    let disk = SimulatedDisk::new(1);
    let mut machine = Machine::boot(&disk, START);
    let id = machine.create(topic(TOPIC, PARTITIONS, 1));
    machine.write("a");
    machine.write("b");
    assert!(!JournalContents::read(&disk, "/data".as_ref()).unwrap().files.is_empty());

    disk.record_forks();
    scenario(&mut machine, id);
    let forks = disk.take_forks();
    assert!(forks.len() > 10, "{} operations", forks.len());

    // A start takes long, so the operations share the milder kinds of crash.
    let milder = [CrashMode::KeepSectors { size: 512 }, CrashMode::ProcessKill].into_iter().cycle();
    for (fork, milder) in forks.iter().zip(milder) {
        for mode in [CrashMode::LoseUnsynced, milder] {
            let what = format!("{mode:?} at operation {}", fork.operation);
            let crashed = fork.crash(fork.write_size().unwrap_or(0) / 2, mode, fork.operation);
            Machine::boot(&crashed, machine.broker.now).assert_has(&machine.written, fork.operation, &what);
        }
    }
}

#[test]
fn records_survive_power_loss_during_deletion() {
    crash_at_every_operation(|machine, _| {
        machine.delete();
        machine.run_periodic_tasks();
    });
}

#[test]
fn records_survive_power_loss_during_restore() {
    crash_at_every_operation(|machine, id| {
        machine.delete();
        machine.restore(id);
        machine.write("c");
        machine.run_periodic_tasks();
    });
}

#[test]
fn records_of_both_topics_survive_power_loss_while_name_is_reused() {
    crash_at_every_operation(|machine, id| {
        // The checkpoints of the name then have offsets that the next topic does not reach.
        machine.run_periodic_tasks();
        machine.write("c");
        machine.delete();

        machine.create(topic(TOPIC, PARTITIONS, 1));
        machine.write("x");
        machine.restore(id);
        machine.write("d");
        machine.run_periodic_tasks();
    });
}

#[test]
fn journaled_records_of_log_that_failed_to_open_survive_deletion_and_restore() {
    let disk = SimulatedDisk::new(1);
    let mut machine = Machine::boot(&disk, START);
    let id = machine.create(topic(TOPIC, PARTITIONS, 1));
    machine.write("a");
    machine.write("b");
    drop(machine);
    disk.crash(CrashMode::LoseUnsynced);

    let store_topic_id = |topic_id: TopicId| {
        let text = partition_metadata::format(topic_id);
        replace_file(&disk, "/data/orders-0/partition.metadata".as_ref(), text.as_bytes()).unwrap();
    };
    let mut machine = Machine::boot_with(&disk, START, || store_topic_id(ORDERS.id));
    assert!(machine.broker.replica(PartitionId { topic_id: id, partition: 0 }).is_none());
    store_topic_id(id);

    machine.delete();
    machine.restore(id);
    assert_eq!(machine.read(0), ["a", "b"]);
}
