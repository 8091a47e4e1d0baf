//! The Iceberg tables of a cluster, combined from the reports of its brokers, for the command line and the
//! console.

mod queries;

use std::collections::BTreeMap;

use ottla_protocol::types::BrokerId;
use serde::{Serialize, Serializer};

pub use self::queries::Queries;
use crate::report::{ConfiguredTable, ResumeOption, TableReport, TablesQuery, TablesReport, WarehouseReport};
use crate::{Cluster, QueryError, Unavailable};

/// The tables that the user may see.
#[derive(Clone, Debug, Serialize)]
pub struct Tables {
    /// The warehouse of the first broker that has one, or the reason why none has, with the remedy. In JSON,
    /// the reason becomes null.
    #[serde(serialize_with = "serialize_ok")]
    pub warehouse: Result<WarehouseReport, String>,
    /// The tables, sorted by topic.
    pub tables: Vec<Table>,
    /// The brokers that have not responded. The state of their tables is unknown.
    pub unavailable: Vec<Unavailable>,
}

/// The table of a topic whose `ottla.iceberg.mode` is not `off`.
#[derive(Clone, Debug, Serialize)]
pub struct Table {
    /// The report of `broker`. Without one, it has only the topic and the mode.
    #[serde(flatten)]
    pub report: TableReport,
    /// The leader of the topic's partition 0, which writes the table, or `None` if that partition is offline.
    pub broker: Option<i32>,
    /// Its condition.
    pub state: State,
    /// The value of `ottla.iceberg.commit.interval.ms`.
    pub commit_interval_ms: i64,
}

/// The condition of a table, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It waits for a decision of the operator.
    Stopped,
    /// It makes no progress, and its broker keeps trying.
    Failing,
    /// It has no broker, or its broker has not responded.
    Unknown,
    /// Its broker has not loaded it yet.
    Starting,
    /// It is being written.
    Running,
}

impl State {
    /// Returns its name in lowercase.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["stopped", "failing", "unknown", "starting", "running"][self as usize]
    }

    /// Returns `true` if the table may need the operator. The commands then exit with 1.
    #[must_use]
    pub fn is_problem(self) -> bool {
        self < Self::Starting
    }

    fn of(report: &TableReport) -> Self {
        if report.stop.is_some() {
            Self::Stopped
        } else if report.failure.is_some() {
            Self::Failing
        } else if report.contents.is_none() {
            Self::Starting
        } else {
            Self::Running
        }
    }
}

impl Tables {
    /// Returns the table of `topic`, if it has one.
    #[must_use]
    pub fn get(&self, topic: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.report.topic == topic)
    }

    /// Returns the queries that read `table`, or `None` if its location is unknown.
    #[must_use]
    pub fn queries(&self, table: &Table) -> Option<Queries> {
        Queries::new(self.warehouse.as_ref().ok()?, &table.report)
    }
}

impl Table {
    /// Returns the number of its rows, if that is known.
    #[must_use]
    pub fn row_count(&self) -> Option<u64> {
        self.report.contents.as_ref()?.row_count
    }

    /// Returns the number of rows with a `kafka_error` that were ever written, if that is known.
    #[must_use]
    pub fn error_row_count(&self) -> Option<u64> {
        Some(self.report.contents.as_ref()?.error_row_count)
    }

    /// Returns the Unix time of its last commit in milliseconds, if it is known to have one.
    #[must_use]
    pub fn last_commit_at(&self) -> Option<i64> {
        self.report.contents.as_ref()?.last_commit_at
    }

    /// Returns the reason for a state that [is a problem](State::is_problem), in lowercase.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        match (self.state, self.broker) {
            (State::Stopped, _) => Some(self.report.stop.as_ref()?.reason.clone()),
            (State::Failing, _) => Some(self.report.failure.as_ref()?.error.clone()),
            (State::Unknown, Some(broker)) => Some(format!("broker {broker}, its writer, has not responded")),
            (State::Unknown, None) => Some("partition 0 has no leader, so no broker writes it".to_owned()),
            (State::Starting | State::Running, _) => None,
        }
    }
}

/// Reads the table of `topic`, or all tables, from all brokers.
///
/// Errors: no broker responds, or all run Apache Kafka.
pub async fn load(cluster: &Cluster, topic: Option<&str>) -> Result<Tables, QueryError> {
    let all = cluster.query_all(&TablesQuery { topic: topic.map(str::to_owned) }).await?;

    // `false` sorts before `true`, so this selects the first broker that has a warehouse, or else the first
    // reason.
    let warehouses = all.results.iter().map(|(_, report)| &report.warehouse);
    let Some(warehouse) = warehouses.min_by_key(|warehouse| warehouse.is_err()) else {
        let is_kafka = all.unavailable.iter().all(|broker| broker.is_apache_kafka);
        return Err(if is_kafka { QueryError::Unsupported } else { QueryError::TimedOut });
    };

    Ok(Tables { warehouse: warehouse.clone(), tables: combine(&all.results), unavailable: all.unavailable })
}

/// Returns the command with which the stopped table of `topic` continues in the way of `option`.
#[must_use]
pub fn resume_command(topic: &str, option: &ResumeOption) -> String {
    format!("ottla table resume {topic} {}", option.flag)
}

fn combine(reports: &[(BrokerId, TablesReport)]) -> Vec<Table> {
    // After a change of leaders, the metadata of some brokers still names the former one.
    let mut newest = BTreeMap::<&str, &ConfiguredTable>::new();
    for configured in reports.iter().flat_map(|(_, report)| &report.configured) {
        let known = newest.entry(&configured.topic).or_insert(configured);
        if configured.leader_epoch > known.leader_epoch {
            *known = configured;
        }
    }

    newest.into_values().map(|configured| table_of(configured, reports)).collect()
}

/// Returns the table with the report of its leader. The report of a former leader is ignored, because it
/// could show the table as running when it is not.
fn table_of(configured: &ConfiguredTable, reports: &[(BrokerId, TablesReport)]) -> Table {
    let ConfiguredTable { topic, mode, leader, commit_interval_ms, .. } = configured;
    let table =
        |state, report| Table { report, broker: *leader, state, commit_interval_ms: *commit_interval_ms };
    let empty = TableReport { topic: topic.clone(), mode: mode.clone(), ..TableReport::default() };

    let Some((_, of_leader)) = reports.iter().find(|(broker, _)| Some(broker.0) == *leader) else {
        return table(State::Unknown, empty);
    };

    // A report with another mode is from before a change of the config.
    match of_leader.tables.iter().find(|report| report.topic == *topic && report.mode == *mode) {
        Some(report) => table(State::of(report), report.clone()),
        None => table(State::Starting, empty),
    }
}

fn serialize_ok<S: Serializer>(
    warehouse: &Result<WarehouseReport, String>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    warehouse.as_ref().ok().serialize(serializer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::TableContents;

    /// Returns the report of a broker whose metadata has this leader, and which may write the table.
    fn report(
        broker: i32,
        leader: Option<i32>,
        leader_epoch: i32,
        is_writing: bool,
    ) -> (BrokerId, TablesReport) {
        let topic = "orders".to_owned();
        let mode = "json".to_owned();
        let running = TableReport {
            topic: topic.clone(),
            mode: mode.clone(),
            contents: Some(TableContents::default()),
            ..TableReport::default()
        };

        let report = TablesReport {
            warehouse: Ok(WarehouseReport::default()),
            configured: vec![ConfiguredTable { topic, mode, leader, leader_epoch, commit_interval_ms: 100 }],
            tables: if is_writing { vec![running] } else { Vec::new() },
        };
        (BrokerId(broker), report)
    }

    #[test]
    fn only_the_newest_leader_can_show_a_table_as_running() {
        let former = report(1, Some(1), 4, true);
        let cases = [
            (report(2, Some(1), 4, false), Some(1), State::Running),
            (report(2, Some(2), 5, true), Some(2), State::Running),
            (report(2, Some(2), 5, false), Some(2), State::Starting),
            (report(2, Some(3), 5, false), Some(3), State::Unknown),
            (report(2, None, 5, false), None, State::Unknown),
        ];

        for (other, broker, state) in cases {
            let tables = combine(&[former.clone(), other]);
            let found: Vec<_> = tables.iter().map(|table| (table.broker, table.state)).collect();
            assert_eq!(found, [(broker, state)]);
        }
    }
}
