//! The series of the replicas, the log directories and the metadata image.

use std::time::Duration;

use ottla_broker::node::status::{NodeState, NodeStatus};
use ottla_client::Address;
use ottla_metadata::image::TopicImage;
use ottla_protocol::time::Monotonic;
use ottla_reports::health::{Disk, Partition};

use super::Partitions;
use super::replicas::{Replica, Replicas};
use super::replication::Replication;
use crate::Monitor;
use crate::metrics::{Metric, Writer};
use crate::sources::Sources;

/// Time after `transaction.max.timeout.ms` at which a transaction is late. Source: Kafka
/// `ProducerStateManager.LATE_TRANSACTION_BUFFER_MS`.
const LATE_TRANSACTION_BUFFER: Duration = Duration::from_secs(300);
/// The label `clientId` of Kafka's `ReplicaFetcherManager`.
const FETCHER: &str = "Replica";

impl Partitions {
    /// Adds this node's series. O(partitions of the cluster).
    pub fn write_metrics(&self, monitor: &Monitor, out: &mut Writer) {
        let sources = &monitor.sources;
        let image = sources.image();
        let status = sources.node_status();
        let replicas = self.latest();
        let replication = Replication::new(sources, &image);
        let now = sources.host.now().mono;

        if sources.config.node.roles.broker {
            write_assignments(sources, replication, &replicas, out);
            write_sample_totals(sources, &replicas, now, out);
            super::tiering::write_metrics(&image, &replicas, out);
            self.write_scrubber_metrics(sources, out);
            write_disks(&self.disks.states(&replicas, sources), out);
        }

        if sources.config.node.roles.controller {
            write_controller(replication, out);
        }

        if out.has_controller_series {
            write_cluster(sources, replication, out);
        }

        // Another broker may lead these partitions by now, and only one node may report each of their series.
        if holds_session(&status, now) {
            write_led_partitions(sources, replication, &replicas, out);
        }
    }
}

/// Returns `false` if other brokers may have taken over the partitions that the image lets this one lead.
fn holds_session(status: &NodeStatus, now: Monotonic) -> bool {
    matches!(status.state, NodeState::Running | NodeState::ControlledShutdown)
        && status.session_expires_at.is_none_or(|expiry| now < expiry)
}

/// Adds the series of each local replica, and the totals that follow from the image.
fn write_assignments(sources: &Sources, replication: Replication<'_>, replicas: &Replicas, out: &mut Writer) {
    let node = sources.config.node.id;
    let wants_partitions = out.wants(Metric::LogSize);

    let mut assigned = 0_usize;
    let mut led = 0_usize;
    let mut under_replicated = 0_usize;
    let mut under_min_isr = 0_usize;
    let mut at_min_isr = 0_usize;
    let mut reassigning = 0_usize;
    for topic in replication.image.topics.iter() {
        for partition in replication.partitions(topic).filter(|partition| partition.replicas.contains(&node))
        {
            let is_leader = partition.leader == Some(node);
            assigned += 1;
            if is_leader {
                led += 1;
                under_replicated += usize::from(partition.is_under_replicated());
                under_min_isr += usize::from(partition.is_under_min_isr());
                at_min_isr += usize::from(partition.is_at_min_isr());
                reassigning += usize::from(partition.is_reassigning);
            }
            if wants_partitions {
                let replica = replicas.get(topic, partition.index);
                write_replica(topic, partition.index, is_leader.then_some(partition), replica, out);
            }
        }
    }

    out.add(Metric::PartitionCount, &[], assigned);
    out.add(Metric::LeaderCount, &[], led);
    out.add(Metric::UnderReplicatedPartitions, &[], under_replicated);
    out.add(Metric::UnderMinIsrPartitionCount, &[], under_min_isr);
    out.add(Metric::AtMinIsrPartitionCount, &[], at_min_isr);
    out.add(Metric::ReassigningPartitions, &[], reassigning);
}

/// Adds the series of one replica. As in Kafka, a follower reports 0 for the ISR, so that sums over all
/// brokers count each partition once.
fn write_replica(
    topic: &TopicImage,
    index: i32,
    led: Option<Partition<'_>>,
    replica: Option<&Replica>,
    out: &mut Writer,
) {
    let labels: [&dyn std::fmt::Display; 2] = [&topic.name, &index];
    out.add(
        Metric::UnderMinIsr,
        &labels,
        u8::from(led.is_some_and(|partition| partition.is_under_min_isr())),
    );
    out.add(Metric::AtMinIsr, &labels, u8::from(led.is_some_and(|partition| partition.is_at_min_isr())));
    out.add(
        Metric::UnderReplicated,
        &labels,
        u8::from(led.is_some_and(|partition| partition.is_under_replicated())),
    );
    out.add(Metric::ReplicasCount, &labels, led.map_or(0, |partition| partition.replication_factor()));
    out.add(Metric::InSyncReplicasCount, &labels, led.map_or(0, |partition| partition.isr.len()));

    let Some(Replica { log, .. }) = replica else { return };
    out.add(
        Metric::LastStableOffsetLag,
        &labels,
        log.high_watermark.0.saturating_sub(log.last_stable_offset.0),
    );
    out.add(Metric::LogSize, &labels, log.size);
    out.add(Metric::LogStartOffset, &labels, log.log_start_offset.0);
    out.add(Metric::LogEndOffset, &labels, log.log_end_offset.0);
    out.add(Metric::NumLogSegments, &labels, log.segment_count);
}

fn write_sample_totals(sources: &Sources, replicas: &Replicas, now: Monotonic, out: &mut Writer) {
    let shards = || replicas.shards.iter();
    let logs = || replicas.iter().map(|replica| &replica.log);
    out.add(Metric::OfflineReplicaCount, &[], shards().map(|shard| shard.offline_count).sum::<usize>());
    out.add(Metric::ProducerIdCount, &[], logs().map(|log| u64::from(log.producer_count)).sum::<u64>());
    out.add(Metric::MaxLag, &[&FETCHER], logs().map(|log| log.follower_lag).max().unwrap_or(0));
    out.add(
        Metric::FailedPartitionsCount,
        &[&FETCHER],
        shards().map(|shard| shard.failed_follower_count).sum::<usize>(),
    );

    let ages = || replicas.transactions().map(|transaction| now.since(transaction.first_seen));
    let timeout = Duration::from_millis(sources.config.transactions.timeout_ms_max.unsigned_abs().into());
    let late = ages().filter(|age| *age > timeout + LATE_TRANSACTION_BUFFER);
    out.add(Metric::PartitionsWithLateTransactionsCount, &[], late.count());
    out.add(Metric::OldestTransactionAge, &[], ages().max().unwrap_or_default().as_secs_f64());

    if let Some(last_scan) = shards().map(|shard| shard.log_manager.last_cleaner_scan).min() {
        out.add(Metric::CleanerTimeSinceLastRunMs, &[], now.since(last_scan).as_millis());
    }
    out.add(Metric::DeadThreadCount, &[], 0);
    out.add(Metric::CorruptRanges, &[], replicas.corrupt_ranges().count());
}

fn write_disks(disks: &[Disk], out: &mut Writer) {
    out.add(
        Metric::OfflineLogDirectoryCount,
        &[],
        disks.iter().filter(|disk| disk.report.is_offline()).count(),
    );
    for Disk { report, uncleanable_count, .. } in disks {
        out.add(Metric::LogDirectoryOffline, &[&report.path], u8::from(report.is_offline()));
        out.add(Metric::UncleanablePartitionsCount, &[&report.path], uncleanable_count);
        if report.total_bytes > 0 {
            out.add(Metric::DiskSize, &[&report.path], report.total_bytes);
            out.add(Metric::DiskFree, &[&report.path], report.free_bytes);
            match report.seconds_until_full {
                Some(seconds) => out.add(Metric::DiskTimeUntilFull, &[&report.path], seconds),
                None => out.add(Metric::DiskTimeUntilFull, &[&report.path], "+Inf"),
            }
        }
    }
}

/// Adds the gauges that count the image. Every controller reports them, not only the active one. Source:
/// Kafka `ControllerMetadataMetricsPublisher`.
fn write_controller(replication: Replication<'_>, out: &mut Writer) {
    let image = replication.image;
    let mut partition_count = 0_usize;
    let mut offline = 0_usize;
    let mut imbalanced = 0_usize;
    for partition in image.topics.iter().flat_map(|topic| topic.partitions.values()) {
        partition_count += 1;
        offline += usize::from(!partition.has_leader());
        imbalanced += usize::from(partition.leader != partition.preferred_leader());
    }

    let unfenced = image.cluster.unfenced_brokers().count();
    out.add(Metric::OfflinePartitionsCount, &[], offline);
    out.add(Metric::PreferredReplicaImbalanceCount, &[], imbalanced);
    out.add(Metric::ActiveBrokerCount, &[], unfenced);
    out.add(Metric::FencedBrokerCount, &[], image.cluster.brokers.len() - unfenced);
    out.add(Metric::GlobalTopicCount, &[], image.topics.len());
    out.add(Metric::GlobalPartitionCount, &[], partition_count);
}

/// Adds the series of kafka_exporter that no partition's leader reports.
fn write_cluster(sources: &Sources, replication: Replication<'_>, out: &mut Writer) {
    let image = replication.image;
    out.add(Metric::Brokers, &[], image.cluster.unfenced_brokers().count());
    for broker in image.cluster.unfenced_brokers() {
        let for_clients = broker
            .endpoints
            .iter()
            .find(|endpoint| endpoint.listener != sources.config.node.inter_broker_listener);
        if let Some(endpoint) = for_clients.or(broker.endpoints.first()) {
            out.add(Metric::BrokerInfo, &[&broker.id.0, &Address::new(&*endpoint.host, endpoint.port)], 1);
        }
    }

    for topic in image.topics.iter() {
        out.add(Metric::TopicPartitions, &[&topic.name], topic.partitions.len());
        for partition in replication.partitions(topic).filter(|partition| partition.is_offline()) {
            write_topic_partition(topic, partition, out);
        }
    }
}

/// Adds the series of kafka_exporter for the partitions that this broker leads.
fn write_led_partitions(
    sources: &Sources,
    replication: Replication<'_>,
    replicas: &Replicas,
    out: &mut Writer,
) {
    if !out.wants(Metric::TopicPartitionLeader) {
        return;
    }

    for topic in replication.image.topics.iter() {
        let led = replication
            .partitions(topic)
            .filter(|partition| partition.leader == Some(sources.config.node.id));
        for partition in led {
            write_topic_partition(topic, partition, out);
            if let Some(Replica { log, .. }) = replicas.get(topic, partition.index) {
                let labels: [&dyn std::fmt::Display; 2] = [&topic.name, &partition.index];
                out.add(Metric::TopicPartitionCurrentOffset, &labels, log.high_watermark.0);
                out.add(Metric::TopicPartitionOldestOffset, &labels, log.log_start_offset.0);
            }
        }
    }
}

fn write_topic_partition(topic: &TopicImage, partition: Partition<'_>, out: &mut Writer) {
    let labels: [&dyn std::fmt::Display; 2] = [&topic.name, &partition.index];
    let is_preferred = !partition.is_offline() && !partition.has_other_leader();
    let lacks_replica = partition.isr.len() < partition.replicas.len();
    out.add(Metric::TopicPartitionLeader, &labels, partition.leader.map_or(-1, |id| id.0));
    out.add(Metric::TopicPartitionReplicas, &labels, partition.replicas.len());
    out.add(Metric::TopicPartitionInSyncReplica, &labels, partition.isr.len());
    out.add(Metric::TopicPartitionLeaderIsPreferred, &labels, u8::from(is_preferred));
    out.add(Metric::TopicPartitionUnderReplicated, &labels, u8::from(lacks_replica));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_reports_its_partitions_only_while_it_is_unfenced_and_its_session_lasts() {
        let holds = |state, expiry: Option<u64>| {
            let status =
                NodeStatus { state, session_expires_at: expiry.map(Monotonic), ..Default::default() };
            holds_session(&status, Monotonic(10))
        };
        assert!(holds(NodeState::Running, None) && holds(NodeState::ControlledShutdown, Some(11)));
        assert!(!holds(NodeState::Running, Some(10)));
        assert!(!holds(NodeState::Fenced, Some(11)) && !holds(NodeState::Starting, None));
    }
}
