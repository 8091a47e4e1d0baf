//! A broker for tests (`--ephemeral`): its configuration and its temporary directory.
//!
//! It never reads or changes the data of another broker. It therefore ignores the environment, which in a
//! test run often describes one, and rejects the options that name directories or other nodes.

mod directory;
mod topics;

use std::borrow::Cow;

use anyhow::{bail, ensure};
use ottla_protocol::messages::create_topics_request::CreatableTopic;

pub use self::directory::TemporaryDirectory;
use crate::{Environment, Options};

const FREE_PORT: &str = "127.0.0.1:0";

/// The defaults that replace those of a partial configuration.
pub(crate) const DEFAULTS: [(&str, &str); 25] = [
    ("ottla.http.listener", FREE_PORT),
    ("ottla.registry.listener", FREE_PORT),
    // Many brokers share a machine, and its temporary directory may be small.
    ("ottla.shard.count", "1"),
    ("ottla.trash.retention.ms", "0"),
    ("ottla.disk.reserve.bytes", "0"),
    ("ottla.audit.enable", "false"),
    ("ottla.usage.retention.days", "0"),
    ("ack.durability", "replicated"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    // The members of these groups receive a new assignment only with a heartbeat.
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
];

const RESERVED_KEYS: [&str; 7] = [
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "process.roles",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "zookeeper.connect",
];

/// Returns the options that are in effect, and the topics to create.
///
/// Errors: a topic is invalid, or an option conflicts with `ephemeral`.
pub(crate) fn complete(options: &Options) -> anyhow::Result<(Cow<'_, Options>, Vec<CreatableTopic>)> {
    if !options.ephemeral {
        ensure!(
            options.topics.is_empty(),
            "--topic needs --ephemeral; on a broker that keeps its data, use `ottla topic create`"
        );
        return Ok((Cow::Borrowed(options), Vec::new()));
    }

    check_conflicts(options)?;
    let completed = Options {
        controller_listen: options.controller_listen.clone().or(Some(FREE_PORT.to_owned())),
        environment: Environment::from_iter([("OTTLA_DEFAULT_LISTEN", FREE_PORT)]),
        ..options.clone()
    };
    Ok((Cow::Owned(completed), topics::parse(&options.topics)?))
}

fn check_conflicts(options: &Options) -> anyhow::Result<()> {
    let flags = [
        ("--data-dir", options.data_dir.is_some()),
        ("--join", options.join.is_some()),
        ("--join-file", options.join_file.is_some()),
        ("--secure", options.secure),
        ("--zookeeper", options.zookeeper.is_some()),
    ];
    let flag = flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag));
    let mut keys = options.set.iter().filter_map(|item| Some(item.split_once('=')?.0.trim()));

    if let Some(name) = flag.or_else(|| keys.find(|key| RESERVED_KEYS.contains(key))) {
        bail!(
            "--ephemeral runs a single node in a temporary directory, and cannot be combined with {name}: \
             remove one of them"
        );
    }
    ensure!(options.config.is_none(), "--ephemeral cannot be combined with --config: use --set instead");
    Ok(())
}
