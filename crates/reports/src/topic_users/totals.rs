//! The bytes that each principal or topic has written, read and stored.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::collect::CollectTree;

use super::{Traffic, current_traffic, period_start};
use crate::report::{TopicUsageQuery, TopicsQuery, UsageQuery, UsageRole};
use crate::usage::{self, Gap};
use crate::{Cluster, QueryError, Unavailable};

/// The principal that gets the stored bytes of the topics without a known writer.
const UNKNOWN_WRITER: &str = "(unknown)";
/// Number of topics in one query.
const PAGE_TOPICS: usize = 5000;

/// The key by which bytes are added up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// The principal of the clients.
    Principal,
    /// The name of the topic.
    Topic,
}

/// The usage of the cluster in a period that ends now.
pub struct Totals {
    /// The start of the period, as a Unix time in milliseconds.
    pub since: i64,
    /// The totals, with the most traffic first.
    pub items: Vec<Total>,
    /// The reasons why traffic may be missing.
    pub gaps: Vec<Gap>,
    /// The brokers whose stored bytes are missing.
    pub unavailable: Vec<Unavailable>,
}

/// The usage of one principal or topic. Traffic is counted by whole days in UTC.
#[derive(Debug, Default, PartialEq)]
pub struct Total {
    /// The principal, or the name of the topic.
    pub name: String,
    /// Bytes written, also to topics that have since been deleted.
    pub bytes_in: u64,
    /// Bytes read.
    pub bytes_out: u64,
    /// The part of `bytes_in` and `bytes_out` that crossed zones.
    pub cross_zone_bytes: u64,
    /// The current size of all replicas and of the remote segments. A topic's size is divided among its
    /// writers, by the bytes that each has written in the whole history.
    pub stored_bytes: u64,
}

/// The totals while they are added up.
pub(super) struct Sums {
    grouping: Grouping,
    by_name: BTreeMap<String, Total>,
}

/// The stored bytes of each topic, except the internal ones.
#[derive(Default)]
struct Sizes {
    by_topic: BTreeMap<String, u64>,
    unavailable: Vec<Unavailable>,
}

impl Totals {
    /// Collects the usage in the last `period` of the topics that the caller may describe.
    ///
    /// Errors: no broker responds, or the caller may not describe the cluster.
    pub async fn collect(
        cluster: &Cluster,
        grouping: Grouping,
        period: Duration,
    ) -> Result<Self, QueryError> {
        let sizes = read_sizes(cluster).await?;
        let usage = usage::collect(cluster, UsageQuery::Topics).await?;
        let since = period_start(&usage, period);

        let mut sums = Sums::new(grouping);
        for traffic in usage.rows.iter().filter_map(Traffic::of) {
            sums.add_traffic(&traffic, since);
        }
        sums.add_sizes(&sizes.by_topic, &current_traffic(&usage, 0));

        Ok(Self { since, items: sums.into_sorted(), gaps: usage.gaps(since), unavailable: sizes.unavailable })
    }
}

impl Sums {
    pub fn new(grouping: Grouping) -> Self {
        Self { grouping, by_name: BTreeMap::new() }
    }

    pub fn add_traffic(&mut self, traffic: &Traffic<'_>, since_ms: i64) {
        if traffic.row.last_seen_ms < since_ms {
            return;
        }

        let bytes = traffic.row.bytes_since(since_ms);
        let total = self.total(&traffic.row.key.principal, traffic.topic);
        match traffic.role {
            UsageRole::Writer => total.bytes_in = total.bytes_in.saturating_add(bytes.total),
            UsageRole::Reader => total.bytes_out = total.bytes_out.saturating_add(bytes.total),
        }
        total.cross_zone_bytes = total.cross_zone_bytes.saturating_add(bytes.cross_zone);
    }

    /// Divides the size of each topic among its writers in `traffic`.
    pub fn add_sizes(&mut self, sizes: &BTreeMap<String, u64>, traffic: &[Traffic<'_>]) {
        let written = |writer: &Traffic<'_>| u128::from(writer.row.bytes_since(0).total);
        let mut writers_by_topic = BTreeMap::<_, Vec<_>>::new();
        for writer in traffic.iter().filter(|user| user.role == UsageRole::Writer && written(user) > 0) {
            writers_by_topic.entry(writer.topic).or_default().push(*writer);
        }

        for (topic, size) in sizes {
            let writers = writers_by_topic.remove(topic.as_str()).unwrap_or_default();

            // Each writer gets its share of what is left, so that rounding loses no byte.
            let mut size_left = *size;
            let mut written_left: u128 = writers.iter().map(written).sum();
            for writer in &writers {
                let share = (u128::from(size_left) * written(writer) / written_left) as u64;
                self.add_stored(&writer.row.key.principal, topic, share);
                size_left -= share;
                written_left -= written(writer);
            }

            if size_left > 0 {
                self.add_stored(UNKNOWN_WRITER, topic, size_left);
            }
        }
    }

    pub fn into_sorted(self) -> Vec<Total> {
        let mut totals: Vec<_> = self.by_name.into_values().collect();
        totals.sort_by_key(|total| Reverse(total.bytes_in.saturating_add(total.bytes_out)));
        totals
    }

    fn add_stored(&mut self, principal: &str, topic: &str, size: u64) {
        let total = self.total(principal, topic);
        total.stored_bytes = total.stored_bytes.saturating_add(size);
    }

    fn total(&mut self, principal: &str, topic: &str) -> &mut Total {
        let name = match self.grouping {
            Grouping::Principal => principal,
            Grouping::Topic => topic,
        };
        let empty = || Total { name: name.to_owned(), ..Total::default() };
        self.by_name.entry(name.to_owned()).or_insert_with(empty)
    }
}

/// Reads the stored bytes of all topics, one page of names at a time: the replicas on all brokers, and the
/// remote segments.
async fn read_sizes(cluster: &Cluster) -> Result<Sizes, QueryError> {
    let mut sizes = Sizes::default();
    let mut query = TopicsQuery { limit: PAGE_TOPICS, ..TopicsQuery::default() };
    loop {
        let page = cluster.query_any(&query).await?;

        // A topic that is created between two pages shifts the list, so that another topic is in both pages.
        // That one must not be counted twice.
        let names = page.items.into_iter().map(|topic| topic.name);
        let topics = names.filter(|name| !sizes.by_topic.contains_key(name)).collect();
        let shares = cluster.query_all(&TopicUsageQuery { topics }).await?;

        for share in shares.results.into_iter().flat_map(|(_, shares)| shares) {
            let remote_bytes = share.tiering.map_or(0, |tiering| tiering.remote_bytes);
            let size = sizes.by_topic.entry(share.topic).or_default();
            *size = size.saturating_add(share.replica_bytes).saturating_add(remote_bytes);
        }

        // A broker that is missing from several pages is listed once.
        let known = sizes.unavailable.iter().map(|broker| broker.node).collect_set();
        sizes
            .unavailable
            .extend(shares.unavailable.into_iter().filter(|broker| !known.contains(&broker.node)));

        query.offset += PAGE_TOPICS;
        if query.offset >= page.total {
            return Ok(sizes);
        }
    }
}
