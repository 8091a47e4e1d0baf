//! Brokers for the scenarios, with the shard count of this test binary.

use ottla_broker::testkit::metadata::{OFFSETS, ORDERS};
use ottla_broker::testkit::{BrokerHost, Options};

/// Returns the number of shards. The scenarios are compiled twice, because no client may see a difference.
pub fn shard_count() -> u16 {
    if module_path!().starts_with("sharded") { 3 } else { 1 }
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
