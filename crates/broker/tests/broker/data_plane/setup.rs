//! Brokers for the scenarios, with one shard or three.

use ottla_broker::testkit::metadata::{OFFSETS, ORDERS, Topic, topic_config};
use ottla_broker::testkit::{BrokerHost, Options};
use ottla_protocol::types::{TopicId, Uuid};
use ottla_storage::remote::simulated::SimulatedStore;

/// The environment variable with the number of shards.
const SHARDS: &str = "OTTLA_TEST_SHARDS";

/// Returns the number of shards: 1, unless [`SHARDS`] is set.
#[expect(clippy::disallowed_methods, reason = "it selects the test's input")]
pub fn shard_count() -> u16 {
    std::env::var(SHARDS).map_or(1, |count| count.parse().unwrap())
}

/// No client may see a difference. A second process runs the scenarios, so that they are compiled only once.
#[test]
fn all_scenarios_also_pass_with_three_shards() {
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["data_plane::", "--skip", "all_scenarios_also_pass", "--quiet"]).env(SHARDS, "3");
    let output = command.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "with {SHARDS}=3:{report}");
}

/// Starts a broker, and opens a connection to it.
pub fn start(mut options: Options) -> BrokerHost {
    options.broker_configs.insert(0, ("group.initial.rebalance.delay.ms", "0"));
    let mut host = BrokerHost::start(Options { shard_count: shard_count(), ..options });
    host.connect();
    host
}

/// Starts a broker that leads both partitions of `orders`.
pub fn broker() -> BrokerHost {
    start(Options::default())
}

/// Starts a broker with these configs on `orders`.
pub fn with_configs(configs: &[(&'static str, &'static str)]) -> BrokerHost {
    start(Options { topic_configs: configs.to_vec(), ..Options::default() })
}

/// Starts a broker that also leads `__consumer_offsets`.
pub fn with_groups() -> BrokerHost {
    start(Options { topics: vec![ORDERS, OFFSETS], ..Options::default() })
}

/// Returns `options` for a broker with remote storage.
pub fn with_remote_storage(mut options: Options) -> Options {
    let name = "__remote_log_metadata";
    let id = TopicId(Uuid::from_u128(0x7e57));
    options.topics.push(Topic { name, id, partitions: 2, log_dir: 0 });
    options.broker_configs.extend([
        ("ottla.remote.storage.url", "file:///bucket"),
        ("ottla.remote.upload.delay.max.ms", "1000"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("log.retention.check.interval.ms", "500"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    Options { store: Some(SimulatedStore::new(0)), ..options }
}

/// Tiers `orders`, and waits until the records of its partition 0 are only in remote storage.
pub fn move_to_remote_storage(host: &mut BrokerHost) {
    let configs = [("remote.storage.enable", "true"), ("local.retention.ms", "1000")];
    host.publish(&configs.map(|(name, value)| topic_config(ORDERS.name, name, Some(value))));
    for _ in 0..20 {
        host.advance(std::time::Duration::from_millis(250));
        host.run_until_idle();
    }
    let log = host.replica(ottla_protocol::types::PartitionId { topic_id: ORDERS.id, partition: 0 }).unwrap();
    assert_eq!(log.size, 0, "{log:?}");
}
