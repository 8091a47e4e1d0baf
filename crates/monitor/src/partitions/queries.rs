//! The responses to queries for brokers, disks, topics and replicas.

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::config::source::EffectiveTopicConfig;
use ottla_client::Address;
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::{BrokerRegistration, TopicImage};
use ottla_metadata::topic_name::{self, REMOTE_LOG_METADATA};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::report::{
    BrokerReport, ClusterReport, DiskReport, Listing, RegistrationState, ReplicaReport, ReplicasQuery,
    Retention, TieringReport, TopicLoad, TopicLoadQuery, TopicSummary, TopicUsage, TopicUsageQuery,
    TopicsQuery,
};

use super::Partitions;
use super::replicas::Replicas;
use super::replication::Replication;
use crate::Monitor;
use crate::viewer::Viewer;

/// Maximum number of items in a result.
const ITEMS_MAX: usize = 10_000;
/// Number of topics in the result of a [`TopicLoadQuery`] without names.
const BUSIEST_TOPICS_MAX: usize = 100;

impl Partitions {
    pub fn cluster(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Result<ClusterReport, ErrorCode> {
        let replication = Replication::new(&monitor.sources, &viewer.image);

        // Metadata reveals only the addresses of the client's own listener.
        let shows_listeners = viewer.check_cluster(AclOperation::Describe).is_ok();
        let registered = viewer.image.cluster.brokers.values();
        let mut brokers = registered
            .map(|registration| (registration.id, broker(registration, shows_listeners)))
            .collect_map();

        let mut report =
            ClusterReport { cluster_id: monitor.sources.cluster_id.clone(), ..Default::default() };
        for topic in viewer.image.topics.iter().filter(|topic| viewer.sees_topic(&topic.name)) {
            report.topic_count += usize::from(!is_internal_topic(&topic.name));
            report.partition_count += topic.partitions.len();
            for partition in replication.partitions(topic) {
                // No client waits for a node-owned topic, so the findings and `ottla cluster` omit it too.
                if !topic_name::is_node_owned(&topic.name) {
                    report.under_replicated_count += usize::from(partition.is_under_replicated());
                    report.under_min_isr_count += usize::from(partition.is_under_min_isr());
                    report.offline_count += usize::from(partition.is_offline());
                }
                report.reassigning_count += usize::from(partition.is_reassigning);
                for id in partition.replicas {
                    if let Some(broker) = brokers.get_mut(id) {
                        broker.replica_count += 1;
                        broker.leader_count += usize::from(partition.leader == Some(*id));
                    }
                }
            }
        }

        Ok(ClusterReport { brokers: brokers.into_values().collect(), ..report })
    }

    /// Errors: `CLUSTER_AUTHORIZATION_FAILED`.
    pub fn disks(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Result<Vec<DiskReport>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;
        Ok(self.disks.states(&self.latest(), &monitor.sources).into_iter().map(|disk| disk.report).collect())
    }

    pub fn topics(
        &self,
        monitor: &Monitor,
        viewer: &Viewer<'_>,
        query: &TopicsQuery,
    ) -> Result<Listing<TopicSummary>, ErrorCode> {
        let replication = Replication::new(&monitor.sources, &viewer.image);
        let filter = query.filter.to_ascii_lowercase();
        let matching = viewer.image.topics.iter().filter(|topic| {
            (query.includes_internal || !is_internal_topic(&topic.name))
                && filter.len() <= topic.name.len()
                && (filter.is_empty() || topic.name.to_ascii_lowercase().contains(&filter))
                && viewer.sees_topic(&topic.name)
        });

        let dynamic = monitor.sources.config_resolver.broker(&viewer.image);
        let config = dynamic.as_ref().unwrap_or(&monitor.sources.config);

        // `total` counts all matches, and the items are the page that starts at `query.offset`.
        let mut listing = Listing { items: Vec::new(), total: 0 };
        for topic in matching {
            if listing.total >= query.offset && listing.items.len() < query.limit.min(ITEMS_MAX) {
                listing.items.push(summary(replication, topic, retention(viewer, config, &topic.name)));
            }
            listing.total += 1;
        }
        Ok(listing)
    }

    /// Returns the usage of the named topics, once each. Unknown and hidden ones are omitted.
    pub fn usage(
        &self,
        monitor: &Monitor,
        viewer: &Viewer<'_>,
        query: &TopicUsageQuery,
    ) -> Result<Vec<TopicUsage>, ErrorCode> {
        let replicas = self.latest();
        let topics: Vec<_> = named_topics(viewer, &query.topics).collect();
        let mut readers = monitor.groups.readers(viewer, topics.iter().map(|topic| &*topic.name));

        let usage = |topic: &TopicImage| {
            let (group_count, groups) = readers.remove(&*topic.name).unwrap_or_default();
            let mut usage =
                TopicUsage { topic: topic.name.to_string(), group_count, groups, ..TopicUsage::default() };
            for (_, replica) in replicas.of_topic(topic) {
                let log = &replica.log;
                usage.replica_bytes = usage.replica_bytes.saturating_add(log.size);
                if let Some(tiering) = &replica.tiering {
                    usage.tiering.get_or_insert_default().add(&tiering.report);
                }

                // Only leaders count the records, so that the sum over all nodes has each of them once.
                if log.is_leader {
                    let count = log.high_watermark.0.saturating_sub(log.log_start_offset.0).max(0);
                    usage.leader_bytes = usage.leader_bytes.saturating_add(log.size);
                    usage.record_count = usage.record_count.saturating_add(count.cast_unsigned());
                    usage.records_in_rate += f64::from(replica.records_in_rate);
                }
            }
            usage
        };
        Ok(topics.iter().copied().map(usage).collect())
    }

    /// Returns the open replicas in the range. The result is empty for an unknown topic.
    ///
    /// Errors: `TOPIC_AUTHORIZATION_FAILED`.
    pub fn replicas(
        &self,
        _: &Monitor,
        viewer: &Viewer<'_>,
        query: &ReplicasQuery,
    ) -> Result<Vec<ReplicaReport>, ErrorCode> {
        if !viewer.sees_topic(&query.topic) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }

        let Some(topic) = viewer.image.topics.by_name(&query.topic) else { return Ok(Vec::new()) };
        let replicas = self.latest();
        let range = (query.first_partition..=i32::MAX).take(query.limit.min(ITEMS_MAX));
        let reports = range.filter_map(|partition| {
            let replica = replicas.get(topic, partition)?;
            Some(ReplicaReport {
                partition,
                is_leader: replica.log.is_leader,
                size_bytes: replica.log.size,
                log_start_offset: replica.log.log_start_offset.0,
                log_end_offset: replica.log.log_end_offset.0,
                high_watermark: replica.log.high_watermark.0,
                last_stable_offset: replica.log.last_stable_offset.0,
                records_in_rate: replica.records_in_rate.into(),
                tiering: replica.tiering.as_ref().map(|tiering| tiering.report),
            })
        });
        Ok(reports.collect())
    }

    /// Returns this node's share of the visible tiered topics, by name.
    pub fn tiered_topics(&self, viewer: &Viewer<'_>) -> BTreeMap<String, TieringReport> {
        let topics = super::tiering::by_topic(&viewer.image, &self.latest()).into_iter();
        let visible = topics.filter(|(name, _)| viewer.sees_topic(name)).take(ITEMS_MAX);
        visible.map(|(name, report)| (name.to_owned(), report)).collect_map()
    }

    pub fn load(&self, viewer: &Viewer<'_>, query: &TopicLoadQuery) -> Vec<TopicLoad> {
        let replicas = self.latest();
        if !query.topics.is_empty() {
            return named_topics(viewer, &query.topics).map(|topic| load(&replicas, topic)).collect();
        }

        let topics = viewer.image.topics.iter();
        let visible =
            topics.filter(|topic| !is_internal_topic(&topic.name) && viewer.sees_topic(&topic.name));
        let mut loads: Vec<_> =
            visible.map(|topic| load(&replicas, topic)).filter(|load| load.busiest_rate > 0.0).collect();
        loads.sort_by(|a, b| b.busiest_rate.total_cmp(&a.busiest_rate));
        loads.truncate(BUSIEST_TOPICS_MAX);
        loads
    }
}

/// Returns `true` for the topics that only brokers use. Unlike Kafka's list, they include that of tiering.
fn is_internal_topic(name: &str) -> bool {
    topic_name::is_listed_as_internal(name) || name == REMOTE_LOG_METADATA
}

/// Returns the existing and visible topics among `names`, once each.
fn named_topics<'a>(viewer: &'a Viewer<'_>, names: &'a [String]) -> impl Iterator<Item = &'a TopicImage> {
    let mut seen = BTreeSet::new();
    let topics = names.iter().take(ITEMS_MAX).filter_map(|name| viewer.image.topics.by_name(name));
    topics.filter(move |topic| seen.insert(topic.id) && viewer.sees_topic(&topic.name)).map(|topic| &**topic)
}

fn broker(registration: &BrokerRegistration, shows_listeners: bool) -> BrokerReport {
    let mut listeners = Vec::new();
    if shows_listeners {
        for endpoint in &registration.endpoints {
            listeners.push(format!(
                "{}://{}",
                endpoint.listener,
                Address::new(&*endpoint.host, endpoint.port)
            ));
        }
    }

    BrokerReport {
        id: registration.id.0,
        rack: registration.rack.as_deref().map(str::to_owned),
        listeners,
        state: if registration.fenced { RegistrationState::Fenced } else { RegistrationState::Up },
        is_shutting_down: registration.in_controlled_shutdown && !registration.fenced,
        ..BrokerReport::default()
    }
}

fn retention(viewer: &Viewer<'_>, broker: &BrokerConfig, topic: &str) -> Option<Retention> {
    if !viewer.is_allowed(AclOperation::DescribeConfigs, ResourceType::Topic, topic) {
        return None;
    }

    let config = EffectiveTopicConfig::of_topic(topic, &viewer.image, broker).topic;
    let compacts = config.cleanup_policy.compact;
    let deletes = config.cleanup_policy.delete;

    // A negative value and `i64::MAX` both mean that there is no limit.
    let limit = |value: i64| if deletes && value < i64::MAX { u64::try_from(value).ok() } else { None };
    Some(Retention {
        compacts,
        deletes,
        ms: limit(config.retention_ms),
        bytes: limit(config.retention_bytes),
    })
}

fn summary(replication: Replication<'_>, topic: &TopicImage, retention: Option<Retention>) -> TopicSummary {
    let partitions = || replication.partitions(topic);
    TopicSummary {
        name: topic.name.to_string(),
        is_internal: is_internal_topic(&topic.name),
        partition_count: topic.partitions.len(),
        replication_factor: partitions().next().map_or(0, |partition| partition.replication_factor()),
        under_replicated_count: partitions().filter(|partition| partition.is_under_replicated()).count(),
        offline_count: partitions().filter(|partition| partition.is_offline()).count(),
        retention,
    }
}

fn load(replicas: &Replicas, topic: &TopicImage) -> TopicLoad {
    let mut load = TopicLoad {
        topic: topic.name.to_string(),
        partition_count: topic.partitions.len(),
        ..Default::default()
    };

    for (partition, replica) in replicas.of_topic(topic) {
        let [Some(newer), Some(older)] = replica.window_rates.map(|rate| rate.map(f64::from)) else {
            continue;
        };

        // The lower of the two windows decides, so that one burst does not make a partition the busiest.
        let sustained = newer.min(older);
        let mean = newer.midpoint(older);
        load.measured_count += 1;
        load.total_rate += mean;
        if sustained > load.busiest_rate {
            load.busiest_partition = partition;
            load.busiest_rate = sustained;
            load.busiest_mean_rate = mean;
        }
    }
    load
}
