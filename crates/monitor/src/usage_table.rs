//! The usage of this node: the broker's counts, added up in rows with times and days.

mod rows;
mod writes;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_broker::request::connection::ClientSoftware;
use ottla_broker::usage::{Direction, Sender, UsageCounts};
use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::topic_name;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::TopicId;
use ottla_reports::report::{
    OTHER_USERS, TopicWrites, USAGE_DAY_MS, UsageBytes, UsageKey, UsageRole, UsageRow, UsageSubject,
    WritesQuery,
};

use self::rows::Rows;
use self::writes::{RecentWrites, Share};
use crate::metrics::{Metric, Writer};
use crate::monitor::Monitor;
use crate::sources::Sources;
use crate::viewer::Viewer;

/// Number of days for which a node without a history keeps its rows.
const DAYS_WITHOUT_HISTORY: i32 = 35;
/// Time between two searches for expired rows. The `(other)` rows of deleted topics pile up meanwhile.
const EXPIRATION_INTERVAL: Duration = Duration::from_secs(60);
/// Time within which the monitor's image has each topic that a shard has served.
const IMAGE_LAG_MS_MAX: i64 = 60_000;
/// Maximum number of series of the bytes by principal, besides those of [`OTHER_USERS`].
const SERIES_MAX: usize = 2000;

/// The usage rows of one node. Its methods may take tens of milliseconds.
pub struct UsageTable(Mutex<State>);

struct State {
    rows: Rows,
    writes: RecentWrites,
    /// The bytes since the start of the process, for the metric.
    bytes_by_principal: BTreeMap<(String, Direction), u64>,
    next_expiration: Monotonic,
}

impl UsageTable {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let retention_days = usize::try_from(config.monitor.usage_retention_days).unwrap_or(0);
        Self(Mutex::new(State {
            rows: Rows::new(usize::try_from(config.monitor.usage_rows_max).unwrap_or(0), retention_days),
            writes: RecentWrites::default(),
            bytes_by_principal: BTreeMap::new(),
            next_expiration: Monotonic::default(),
        }))
    }

    /// Adds all that the broker has counted until now. It also works after the shards have stopped.
    pub fn collect(&self, sources: &Sources) {
        let mut state = self.lock();
        let now = sources.host.now();
        let now_ms = sources.clock.for_timestamps(now).wall.0;

        sources
            .budgets
            .usage
            .collect(&mut |sender, counts| state.add(&sources.config, sender, counts, now_ms));
        state.maybe_expire(sources, now);
    }

    /// Returns the rows that `is_wanted` selects, sorted by key.
    pub fn rows(&self, mut is_wanted: impl FnMut(&UsageKey) -> bool) -> Vec<UsageRow> {
        self.lock().rows.iter().filter(|row| is_wanted(&row.key)).cloned().collect()
    }

    /// Returns the number of rows that were ever created in this table.
    pub fn created_count(&self) -> u64 {
        self.lock().rows.created_count
    }

    /// Adds the rows that an earlier process of this node has stored. A repeated call counts them twice.
    pub fn add_stored(&self, rows: Vec<UsageRow>) {
        let mut state = self.lock();
        for row in rows {
            state.rows.add_stored(row);
        }
    }

    /// Collects on a blocking thread, so that many connections delay no health probe.
    pub(crate) async fn sample(monitor: Arc<Monitor>) {
        let sample = move || {
            let Monitor { sources, usage_table, partitions, .. } = &*monitor;
            usage_table.collect(sources);

            let image = sources.image();
            let replicas = partitions.latest();
            let share_of =
                |name: &str| Share::of(image.topics.by_name(name)?, sources.config.node.id, &replicas);
            usage_table.lock().writes.end_sample(share_of);
        };
        let _ = tokio::task::spawn_blocking(sample).await;
    }

    /// Returns the recent writes to the topics that `query` selects.
    pub(crate) fn writes(
        &self,
        sources: &Sources,
        viewer: &Viewer<'_>,
        query: &WritesQuery,
    ) -> Result<Vec<TopicWrites>, ErrorCode> {
        viewer.check_cluster(AclOperation::Describe)?;
        let interval = sources.config.monitor.interval;
        Ok(self.lock().writes.report(query, interval, |topic| viewer.sees_topic(topic)))
    }

    pub(crate) fn write_metrics(&self, out: &mut Writer) {
        for ((principal, direction), size) in &self.lock().bytes_by_principal {
            let direction = match direction {
                Direction::In => "in",
                Direction::Out => "out",
            };
            out.add(Metric::UsageBytes, &[principal, &direction], size);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add(&mut self, config: &BrokerConfig, sender: &Sender, counts: &UsageCounts, now_ms: i64) {
        let is_cross_zone = is_in_other_zone(config, sender);
        // The HTTP producer sends the unspecified address for a connection that a user's devices share.
        let address = sender.address.filter(|address| !address.is_unspecified());
        let address = address.map(|address| address.to_canonical().to_string());
        let has_software = sender.software != ClientSoftware::default();
        let software =
            has_software.then(|| format!("{} {}", sender.software.name(), sender.software.version()));
        let row_of = |subject| UsageRow {
            key: UsageKey { subject, principal: sender.principal.clone(), client: sender.client.clone() },
            first_seen_ms: now_ms,
            last_seen_ms: now_ms,
            address: address.clone(),
            software: software.clone(),
            days: BTreeMap::new(),
        };

        // Saving the rows must not change them, or an idle node would write forever.
        for (topic, transfer) in counts.traffic().filter(|(topic, _)| !topic_name::is_node_owned(topic)) {
            let role = match transfer.direction {
                Direction::In => UsageRole::Writer,
                Direction::Out => UsageRole::Reader,
            };
            let topic_id = transfer.topic_id.0.to_string();
            let mut row = row_of(UsageSubject::Traffic { topic: topic.to_string(), topic_id, role });
            if transfer.size > 0 {
                let cross_zone = if is_cross_zone { transfer.size } else { 0 };
                row.days
                    .insert(now_ms.div_euclid(USAGE_DAY_MS), UsageBytes { total: transfer.size, cross_zone });
            }

            self.rows.add(row);
            self.writes.observe(sender, topic, transfer.direction);
            self.add_to_metric(&sender.principal, transfer.direction, transfer.size);
        }

        for (&(resource_type, operation), names) in &counts.operations {
            for name in names {
                if resource_type == ResourceType::Topic && topic_name::is_node_owned(name) {
                    continue;
                }
                self.rows.add(row_of(UsageSubject::Operation {
                    resource_type: resource_type as i8,
                    name: name.to_string(),
                    operation: operation as i8,
                }));
            }
        }

        if counts.is_incomplete {
            self.rows.mark_incomplete(&row_of(UsageSubject::Overflow));
        }
    }

    fn add_to_metric(&mut self, principal: &str, direction: Direction, size: u64) {
        let mut key = (principal.to_owned(), direction);
        if self.bytes_by_principal.len() >= SERIES_MAX && !self.bytes_by_principal.contains_key(&key) {
            key = (OTHER_USERS.to_owned(), direction);
        }
        *self.bytes_by_principal.entry(key).or_default() += size;
    }

    fn maybe_expire(&mut self, sources: &Sources, now: Now) {
        let Some(trusted) = sources.clock.check(now).trusted() else { return };
        // While the node starts, its image may lack topics that exist.
        if now.mono < self.next_expiration || !sources.has_started.load(Ordering::Relaxed) {
            return;
        }
        self.next_expiration = now.mono + EXPIRATION_INTERVAL;

        let day_count = match sources.config.monitor.usage_retention_days {
            0 => DAYS_WITHOUT_HISTORY,
            days => days,
        };
        self.rows.expire_before(trusted.0.div_euclid(USAGE_DAY_MS) - i64::from(day_count));

        let image = sources.image();
        let is_deleted = |id: &str| id.parse().is_ok_and(|id| image.topics.by_id(TopicId(id)).is_none());
        self.rows.remove_deleted_topics(trusted.0 - IMAGE_LAG_MS_MAX, is_deleted);
    }
}

/// Returns `true` if the zones of both the sender and this broker are known, and differ.
fn is_in_other_zone(config: &BrokerConfig, sender: &Sender) -> bool {
    let (Some(address), Some(rack)) = (sender.address, &config.node.rack) else { return false };
    config.monitor.usage_zones.zone_of(address).is_some_and(|zone| zone != rack)
}
