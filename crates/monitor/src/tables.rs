//! The reports, the metrics and the findings of the Iceberg tables that this broker writes. Their service
//! reports to the monitor of its node.

mod findings;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_metadata::authorizer::{AclOperation, ResourceType};
use ottla_metadata::config::flows::FlowUser;
use ottla_metadata::config::tables::{COMMIT_INTERVAL_MS, TableMode};
use ottla_metadata::config::topic_def;
use ottla_metadata::image::{ConfigResource, MetadataImage};
use ottla_protocol::collect::CollectTree;
use ottla_reports::report::{
    ConfiguredTable, Finding, TableFailure, TableReport, TablesQuery, TablesReport, WarehouseReport,
};

use crate::metrics::{Metric, Writer};
use crate::sources::Sources;
use crate::viewer::Viewer;

/// The text in the place of a reason that may contain a URL of the warehouse or of the catalog.
const HIDDEN_REASON: &str =
    "the reason is shown to users with READ on the topic, or DESCRIBE_CONFIGS on the cluster";

/// The latest reports of the tables' service.
pub struct TableState {
    warehouse: Mutex<Result<WarehouseReport, String>>,
    tables: Mutex<Arc<[TableReport]>>,
    /// The Unix time in milliseconds at which the node has started.
    started_at: i64,
}

impl Default for TableState {
    fn default() -> Self {
        Self {
            warehouse: Mutex::new(Err("the node is starting".to_owned())),
            tables: Mutex::default(),
            started_at: ottla_reports::format::now(),
        }
    }
}

impl TableState {
    /// Sets the warehouse, or the reason why the node can write no table.
    pub fn set_warehouse(&self, warehouse: Result<WarehouseReport, String>) {
        *lock(&self.warehouse) = warehouse;
    }

    /// Replaces the reports of all tables, which are sorted by topic.
    pub fn set_tables(&self, tables: Vec<TableReport>) {
        *lock(&self.tables) = tables.into();
    }

    pub(crate) fn report(&self, sources: &Sources, viewer: &Viewer<'_>, query: &TablesQuery) -> TablesReport {
        let is_wanted = |topic: &str| {
            query.topic.as_ref().is_none_or(|wanted| wanted == topic) && viewer.sees_topic(topic)
        };

        let mut configured = configured_tables(&viewer.image);
        configured.retain(|table| is_wanted(&table.topic));

        let mut tables = self.own_tables(sources, &viewer.image);
        tables.retain(|table| is_wanted(&table.topic));
        for table in &mut tables {
            if let Some(row) = &mut table.last_error_row {
                row.reason = visible_reason(&row.reason, &table.topic, viewer).to_owned();
            }
            if !sees_locations(&table.topic, viewer) {
                hide_locations(table);
            }
        }

        // A user who is about to start a table gets the reason why none can start, but no URL yet.
        let warehouse = self.warehouse(sources);
        let is_visible = viewer.check_cluster(AclOperation::DescribeConfigs).is_ok()
            || configured.iter().any(|table| sees_locations(&table.topic, viewer))
            || (warehouse.is_err()
                && query.topic.as_ref().is_some_and(|topic| sees_locations(topic, viewer)));
        let warehouse = match warehouse {
            warehouse if is_visible => warehouse,
            Ok(_) => Ok(WarehouseReport::default()),
            Err(_) => Err(HIDDEN_REASON.to_owned()),
        };
        TablesReport { warehouse, configured, tables }
    }

    pub(crate) fn findings(&self, sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
        let report = self.report(sources, viewer, &TablesQuery::default());
        findings::of_report(&report, sources.host.now().wall.0)
    }

    pub(crate) fn write_metrics(&self, sources: &Sources, out: &mut Writer) {
        for table in self.own_tables(sources, &sources.image()) {
            write_table_metrics(&table, out);
        }
    }

    fn warehouse(&self, sources: &Sources) -> Result<WarehouseReport, String> {
        let node = &sources.config.node;
        if node.is_in_safe_mode {
            return Err(format!(
                "node {} is in safe mode, and writes no table: restart it without --safe-mode",
                node.id
            ));
        }
        lock(&self.warehouse).clone()
    }

    /// Returns the reports of the tables that this broker has to write, sorted by topic.
    fn own_tables(&self, sources: &Sources, image: &MetadataImage) -> Vec<TableReport> {
        let reported = Arc::clone(&lock(&self.tables));
        let by_topic: BTreeMap<&str, &TableReport> =
            reported.iter().map(|table| (&*table.topic, table)).collect_map();
        let warehouse = self.warehouse(sources);

        let mut tables = Vec::new();
        for ConfiguredTable { topic, mode, leader, .. } in configured_tables(image) {
            if leader != Some(sources.config.node.id.0) {
                continue;
            }

            if let Some(table) = by_topic.get(&*topic) {
                tables.push((*table).clone());
            } else if let Err(error) = &warehouse {
                // Without a warehouse no service may be running that could report the failure.
                let failure = Some(TableFailure { since: self.started_at, error: error.clone() });
                tables.push(TableReport { topic, mode, failure, ..TableReport::default() });
            }
        }
        tables
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the tables of the whole cluster, sorted by topic.
fn configured_tables(image: &MetadataImage) -> Vec<ConfiguredTable> {
    image.configs.tables().iter().filter_map(|(topic, mode)| configured_table(image, topic, *mode)).collect()
}

fn configured_table(image: &MetadataImage, topic: &str, mode: TableMode) -> Option<ConfiguredTable> {
    let partition = image.topics.by_name(topic)?.partition(0)?;

    // The config has no default among the broker configs.
    let configs = image.configs.get(&ConfigResource::topic(topic))?;
    let default = topic_def(COMMIT_INTERVAL_MS)?.default_text()?;
    let interval = configs.get(COMMIT_INTERVAL_MS).and_then(|value| value.trim().parse().ok());

    Some(ConfiguredTable {
        topic: topic.to_owned(),
        mode: mode.name().to_owned(),
        commit_interval_ms: interval.or(default.parse().ok())?,
        leader: Some(partition.leader.0).filter(|id| *id >= 0),
        leader_epoch: partition.leader_epoch.0,
    })
}

/// Omits the series whose value is unknown.
fn write_table_metrics(table: &TableReport, out: &mut Writer) {
    let contents = table.contents.as_ref();

    let counts = [
        (Metric::TableLagRecords, table.lag),
        (Metric::TableRows, contents.and_then(|contents| contents.row_count)),
        (Metric::TableCommittedRows, Some(table.committed_row_count)),
        (Metric::TableErrorRows, contents.map(|contents| contents.error_row_count)),
        (Metric::TableFiles, contents.and_then(|contents| contents.file_count)),
        (Metric::TableSize, contents.and_then(|contents| contents.size_bytes)),
        (Metric::TableFailing, Some(table.failure.is_some().into())),
        (Metric::TableStopped, Some(table.stop.is_some().into())),
        (Metric::TableRetentionRisk, retention_risk(table).map(u64::from)),
    ];
    for (metric, count) in counts {
        if let Some(count) = count {
            out.add(metric, &[&table.topic], count);
        }
    }

    if let Some(at) = contents.and_then(|contents| contents.last_commit_at) {
        out.add(Metric::TableLastCommitTime, &[&table.topic], at as f64 / 1e3);
    }
    if let Some(duration_us) = table.last_commit_duration_us {
        out.add(Metric::TableCommitDuration, &[&table.topic], duration_us as f64 / 1e6);
    }
}

/// Returns `true` if `viewer` may learn where the table of `topic` is, because it may read the same records
/// or the brokers' configs.
fn sees_locations(topic: &str, viewer: &Viewer<'_>) -> bool {
    viewer.is_allowed(AclOperation::Read, ResourceType::Topic, topic)
        || viewer.check_cluster(AclOperation::DescribeConfigs).is_ok()
}

/// Removes all texts that may contain a URL of the warehouse or of the catalog.
fn hide_locations(table: &mut TableReport) {
    if let Some(contents) = &mut table.contents {
        contents.location.clear();
        contents.metadata_location.clear();
    }
    if let Some(failure) = &mut table.failure {
        HIDDEN_REASON.clone_into(&mut failure.error);
    }
    if let Some(stop) = &mut table.stop {
        HIDDEN_REASON.clone_into(&mut stop.reason);
    }
}

/// Returns the part of a row's error that `viewer` may see.
///
/// The error may quote the record. After its first colon it may also name the fields of any schema that the
/// table's user can read, and a producer chooses that schema.
fn visible_reason<'a>(reason: &'a str, topic: &str, viewer: &Viewer<'_>) -> &'a str {
    if !viewer.is_allowed(AclOperation::Read, ResourceType::Topic, topic) {
        return "";
    }

    let user = FlowUser::of(&viewer.image.configs, &ConfigResource::topic(topic));
    if viewer.sees_all() || user.is_some_and(|user| viewer.is_user(&user.name)) {
        return reason;
    }
    reason.split(':').next().unwrap_or_default()
}

/// Returns `None` if the risk is unknown, because the table's offsets are.
fn retention_risk(table: &TableReport) -> Option<bool> {
    if table.retention_risk.is_none() && table.lag.is_none() {
        return None;
    }
    Some(table.retention_risk.is_some())
}
