//! The sizes of replicas and disks, and the traffic that the growth of the replicas shows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::{BrokerId, TopicPartition};

use crate::planner::Disk;

/// The time over which traffic is averaged.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(300);

/// The last measurement of one replica.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replica {
    /// Size in bytes.
    pub size: u64,
    /// Index in [`BrokerUsage::disks`].
    pub disk: usize,
}

/// The last measurement of one broker.
#[derive(Debug, Default)]
pub struct BrokerUsage {
    /// The time at which the response was recorded.
    pub at: Monotonic,
    /// `true` if an earlier measurement has made its traffic known.
    pub has_traffic: bool,
    /// The disks of its online log directories.
    pub disks: Vec<Disk>,
    /// The disk on which the broker creates a moved replica: the one with the most room that is not cordoned.
    pub destination: Disk,
    /// The replicas in its online log directories, without future replicas.
    pub replicas: BTreeMap<TopicPartition, Replica>,
}

/// A moving average, in bytes per second.
#[derive(Clone, Copy, Debug, Default)]
struct Traffic {
    rate: f64,
    /// The time that the average covers.
    window: Duration,
}

/// The measurements of all brokers.
#[derive(Debug, Default)]
pub struct Usage {
    pub brokers: BTreeMap<BrokerId, BrokerUsage>,
    traffic: BTreeMap<TopicPartition, Traffic>,
}

impl Usage {
    /// Replaces the measurement of `broker`. `is_leader` selects the replicas whose growth is traffic.
    pub fn record(
        &mut self,
        broker: BrokerId,
        response: &DescribeLogDirsResponse,
        is_leader: impl Fn(&TopicPartition) -> bool,
        now: Monotonic,
    ) {
        let before = self.brokers.remove(&broker);
        let mut usage = BrokerUsage { at: now, has_traffic: before.is_some(), ..BrokerUsage::default() };

        for dir in response.results.iter().filter(|dir| dir.error_code == 0) {
            for topic in &dir.topics {
                let name: Arc<str> = topic.name.as_str().into();
                for partition in topic.partitions.iter().filter(|partition| !partition.is_future_key) {
                    let size = partition.partition_size.max(0).unsigned_abs();
                    let replica = Replica { size, disk: usage.disks.len() };
                    usage
                        .replicas
                        .insert(TopicPartition::new(Arc::clone(&name), partition.partition_index), replica);
                }
            }
            usage.disks.push(Disk::described(dir.total_bytes, dir.usable_bytes));
        }

        let open = response.results.iter().filter(|dir| dir.error_code == 0 && !dir.is_cordoned);
        usage.destination =
            Disk::roomiest(open.map(|dir| Disk::described(dir.total_bytes, dir.usable_bytes)));

        if let Some(before) = before.filter(|before| before.at < now) {
            let elapsed = now.since(before.at);
            for (partition, replica) in usage.replicas.iter().filter(|(partition, _)| is_leader(partition)) {
                // A replica that has shrunk, by retention or compaction, does not show how much was appended.
                let growth =
                    before.replicas.get(partition).and_then(|before| replica.size.checked_sub(before.size));
                if let Some(growth) = growth {
                    // The new rate counts with its share of the window. The window starts empty, so the first
                    // rate becomes the average, instead of being averaged with 0.
                    let traffic = self.traffic.entry(partition.clone()).or_default();
                    traffic.window = (traffic.window + elapsed).min(TRAFFIC_WINDOW.max(elapsed));
                    let rate = growth as f64 / elapsed.as_secs_f64();
                    traffic.rate += (rate - traffic.rate) * elapsed.div_duration_f64(traffic.window);
                }
            }
        }

        self.brokers.insert(broker, usage);
    }

    /// Forgets the partitions that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&TopicPartition) -> bool) {
        self.traffic.retain(|partition, _| exists(partition));
    }

    /// Returns the size of a broker's replica in bytes, or 0 if it is unknown.
    pub fn size_on(&self, broker: BrokerId, partition: &TopicPartition) -> u64 {
        self.brokers
            .get(&broker)
            .and_then(|usage| usage.replicas.get(partition))
            .map_or(0, |replica| replica.size)
    }

    /// Returns the size in bytes of the largest of these replicas.
    pub fn size(&self, replicas: &[BrokerId], partition: &TopicPartition) -> u64 {
        replicas.iter().map(|id| self.size_on(*id, partition)).max().unwrap_or(0)
    }

    /// Returns the bytes by which the replica on `broker` is smaller than the largest of `replicas`.
    pub fn missing(&self, broker: BrokerId, replicas: &[BrokerId], partition: &TopicPartition) -> u64 {
        self.size(replicas, partition).saturating_sub(self.size_on(broker, partition))
    }

    /// Returns `true` if the size of a broker's replica is known.
    pub fn is_measured(&self, broker: BrokerId, partition: &TopicPartition) -> bool {
        self.brokers.get(&broker).is_some_and(|usage| usage.replicas.contains_key(partition))
    }

    /// Returns the disk of a broker's replica, if that was measured.
    pub fn disk_of(&self, broker: BrokerId, partition: &TopicPartition) -> Option<Disk> {
        let usage = self.brokers.get(&broker)?;
        usage.disks.get(usage.replicas.get(partition)?.disk).copied()
    }

    /// Returns the bytes per second that are appended to a partition.
    pub fn traffic(&self, partition: &TopicPartition) -> u64 {
        self.traffic.get(partition).map_or(0, |traffic| traffic.rate as u64)
    }
}
