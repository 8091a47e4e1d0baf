//! The state of a cluster that the health rules read.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::disk_space;
use ottla_metadata::topic_name::is_node_owned;
use ottla_protocol::types::BrokerId;

use super::affected::Affected;
use super::quorum::Quorum;
use crate::report::DiskReport;

/// The state of a cluster at one time. It borrows the lists of replicas from its source.
pub struct Snapshot<'a> {
    /// The brokers, running or not.
    pub brokers: BTreeMap<BrokerId, Broker>,
    /// The controller quorum.
    pub quorum: Quorum,
    /// The topics, including internal ones.
    pub topics: Vec<Topic<'a>>,
    /// `false` if the feature levels disable share groups.
    pub has_share_groups: bool,
    /// Returns `true` if the reader may see the topic with this name. It is called only for topics that a
    /// rule selects, so that a healthy topic needs no look at the ACLs.
    pub is_visible: &'a dyn Fn(&str) -> bool,
}

/// One broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// Whether it serves clients, and if not, the reason.
    pub state: BrokerState,
    /// `true` if none of its directories accepts new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// `true` if it is one of `ottla.maintenance.brokers`.
    pub is_in_maintenance: bool,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The log directories, if they are known.
    pub disks: Vec<Disk>,
    /// Those of [`CONFIG_KEYS`](super::CONFIG_KEYS) that are known.
    pub configs: BTreeMap<&'static str, Config>,
}

/// The availability of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker serves clients.
    #[default]
    Up,
    /// The broker is in a controlled shutdown.
    ShuttingDown,
    /// The controller counts the broker as running, but a request to it has failed.
    Unreachable {
        /// The request's error.
        error: String,
        /// `true` if the request has timed out, although the broker's port accepts connections.
        is_silent: bool,
    },
    /// The broker is stopped, or still starting.
    Fenced {
        /// Whether it has completed a controlled shutdown; `None` if that is unknown.
        has_shut_down: Option<bool>,
    },
}

/// The value of a numeric broker config.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The effective value.
    pub value: usize,
    /// `true` if no layer sets the key.
    pub is_default: bool,
}

/// One log directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The path and the sizes. The sizes of the file system are 0 while they are unknown.
    pub report: DiskReport,
    /// `true` if a job in the directory is overdue.
    pub is_stalled: bool,
    /// The free bytes below which produced records are rejected.
    pub reserve: u64,
    /// Bytes per second by which the free space keeps shrinking.
    pub shrink_rate: Option<f64>,
    /// Time between the samples from which `shrink_rate` is derived.
    pub sample_interval: Duration,
    /// Number of logs that cannot be compacted.
    pub uncleanable_count: usize,
    /// `ottla.disk.warning.percent`, or `None` for Apache Kafka, whose sizes count reserved blocks as used.
    pub warning_percent: Option<u8>,
    /// The topics in the directory that the reader may see, in any order. A source may leave it empty unless
    /// [`Self::is_short_of_space`].
    pub topics: Vec<TopicSize>,
}

/// The replicas of one topic in one log directory.
#[derive(Clone, Debug)]
pub struct TopicSize {
    /// The name of the topic.
    pub name: String,
    /// The total size of those replicas, in bytes.
    pub size_bytes: u64,
    /// The topic config whose reduction frees space, or `None` if there is none or it is unknown.
    pub retention_key: Option<&'static str>,
}

/// One topic.
#[derive(Clone, Debug)]
pub struct Topic<'a> {
    /// The topic's name, which only a reader that may see the topic may be shown.
    pub name: &'a str,
    /// `true` for a topic of the coordinators.
    pub is_internal: bool,
    /// The partitions, by index.
    pub partitions: Vec<Partition<'a>>,
}

/// One partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partition<'a> {
    /// The index within its topic.
    pub index: i32,
    /// The leader, or `None` if the partition is offline.
    pub leader: Option<BrokerId>,
    /// All replicas, including those of `adding`. The first is the preferred leader.
    pub replicas: &'a [BrokerId],
    /// The in-sync replicas.
    pub isr: &'a [BrokerId],
    /// The replicas that a reassignment is adding.
    pub adding: &'a [BrokerId],
    /// `true` during a reassignment.
    pub is_reassigning: bool,
    /// `true` while the leader recovers from an unclean election.
    pub is_recovering: bool,
    /// The topic's `min.insync.replicas`, which may exceed the number of replicas.
    pub configured_min_isr: usize,
}

impl<'a> Snapshot<'a> {
    /// Returns the partitions of visible topics for which `applies` returns `true`.
    pub fn select(
        &self,
        applies: impl Fn(&Partition<'a>) -> bool + Copy,
    ) -> impl Iterator<Item = (&Topic<'a>, &Partition<'a>)> {
        // No client waits for a node-owned topic, and its service has a finding of its own.
        let topics = self.topics.iter().filter(|topic| !is_node_owned(topic.name));
        let affected =
            topics.filter(move |topic| topic.partitions.iter().any(applies) && (self.is_visible)(topic.name));
        affected.flat_map(move |topic| {
            topic
                .partitions
                .iter()
                .filter(move |partition| applies(partition))
                .map(move |partition| (topic, partition))
        })
    }

    /// Returns the names, such as `orders-0`, of the partitions that [`Self::select`] returns.
    #[must_use]
    pub fn names(&self, applies: &dyn Fn(&Partition<'a>) -> bool) -> Vec<String> {
        self.select(applies).map(|(topic, partition)| format!("{}-{}", topic.name, partition.index)).collect()
    }

    /// Summarizes the partitions that [`Self::select`] returns in topics for which `includes` returns `true`.
    /// Returns `None` if there are none.
    pub(super) fn affected(
        &self,
        includes: &dyn Fn(&Topic<'a>) -> bool,
        applies: &dyn Fn(&Partition<'a>) -> bool,
    ) -> Option<Affected> {
        let mut affected = Affected::default();
        for (topic, partition) in self.select(applies).filter(|(topic, _)| includes(topic)) {
            affected.add(Some(topic.name), partition.index);
        }
        if affected.is_empty() { None } else { Some(affected) }
    }

    /// Returns `true` if the broker `id` is registered and serves clients.
    pub(super) fn is_up(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.state == BrokerState::Up)
    }

    /// Returns the number of brokers that accept new replicas.
    pub(super) fn open_broker_count(&self) -> usize {
        self.brokers.values().filter(|broker| broker.state == BrokerState::Up && !broker.is_cordoned).count()
    }

    pub(super) fn is_single_node(&self) -> bool {
        self.brokers.len() <= 1 && self.quorum.voters.len() <= 1
    }
}

impl Disk {
    /// Returns the bytes that a broker keeps free on a file system of `total_bytes`, given
    /// `ottla.disk.reserve.bytes`. As on the shards, that is at most a twentieth.
    #[must_use]
    pub fn reserve(configured_bytes: u64, total_bytes: u64) -> u64 {
        disk_space::reserve(configured_bytes, total_bytes)
    }

    /// Returns `true` if the disk is full, almost full, or filling up.
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.is_full() || self.is_almost_full() || self.shrink_rate.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        // The shards reject writes a little above the reserve too, until an eighth more is free again.
        self.report.total_bytes > 0 && self.report.free_bytes <= self.reserve + self.reserve / 8
    }

    pub(super) fn is_almost_full(&self) -> bool {
        let used = u128::from(self.used_bytes());
        let total = u128::from(self.report.total_bytes);
        total > 0
            && self
                .warning_percent
                .is_some_and(|percent| percent < 100 && used * 100 >= total * u128::from(percent))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.report.total_bytes.saturating_sub(self.report.free_bytes)
    }
}

impl Partition<'_> {
    /// Returns the number of replicas, without those that a reassignment is adding.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len())
    }

    /// Returns the effective minimum size of the ISR. Unlike in Kafka, adding replicas do not raise it.
    #[must_use]
    pub fn min_isr(&self) -> usize {
        self.configured_min_isr.min(self.replication_factor().max(1))
    }

    /// Returns the replicas outside the ISR, except those that a reassignment is adding.
    pub fn out_of_sync(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|id| !self.isr.contains(id) && !self.adding.contains(id))
    }

    /// Returns `true` if the partition has no leader.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.leader.is_none()
    }

    /// Returns `true` if the partition has a leader, and an ISR smaller than its replication factor. Source:
    /// Kafka `Partition.isUnderReplicated`.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        !self.is_offline() && self.isr.len() < self.replication_factor()
    }

    /// Returns `true` if the partition has a leader that rejects writes with `acks=all`.
    #[must_use]
    pub fn is_under_min_isr(&self) -> bool {
        !self.is_offline() && self.isr.len() < self.min_isr()
    }

    /// Returns `true` if the partition has a leader, and the smallest ISR that accepts `acks=all`.
    #[must_use]
    pub fn is_at_min_isr(&self) -> bool {
        !self.is_offline() && self.isr.len() == self.min_isr()
    }

    /// Returns `true` if another replica than the preferred one leads.
    #[must_use]
    pub fn has_other_leader(&self) -> bool {
        self.leader.zip(self.replicas.first()).is_some_and(|(leader, preferred)| leader != *preferred)
    }

    /// Returns `true` if the partition is offline whenever its one broker is.
    #[must_use]
    pub fn has_single_replica(&self) -> bool {
        self.replication_factor() == 1
    }

    /// Returns `true` if the partition has several replicas, and rejects `acks=all` when one of them stops.
    #[must_use]
    pub fn needs_all_replicas(&self) -> bool {
        self.replication_factor() > 1 && self.configured_min_isr >= self.replication_factor()
    }
}
