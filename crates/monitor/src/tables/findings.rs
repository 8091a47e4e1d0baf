//! The findings about tables.

use std::cmp::Reverse;

use ottla_reports::format::{millis, plural};
use ottla_reports::report::{Finding, Severity, Subject, TableReport, TablesReport, WarehouseReport};
use ottla_reports::tables::{Queries, resume_command};

use crate::groups::quote;

/// Duration from which a series of failures is reported. A change of leaders causes a shorter one.
const FAILING_MS: i64 = 30_000;
/// Time for which a record that could not be decoded is reported.
const ERROR_ROW_MS: i64 = 3_600_000;
/// Maximum number of findings about the tables of one broker.
const FINDINGS_MAX: usize = 50;

/// Returns the most severe findings about the tables in `report`, at the Unix time `now_ms`.
pub(super) fn of_report(report: &TablesReport, now_ms: i64) -> Vec<Finding> {
    let mut findings = Vec::new();
    for table in &report.tables {
        findings.extend(stopped(table));
        findings.extend(failing(table, now_ms));
        findings.extend(retention(table));
        findings.extend(errors(table, report.warehouse.as_ref().ok(), now_ms));
    }

    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings.truncate(FINDINGS_MAX);
    findings
}

fn stopped(table: &TableReport) -> Option<Finding> {
    let stop = table.stop.as_ref()?;
    let topic = &table.topic;

    let options =
        stop.options.iter().map(|option| format!("`{}`: {}.", resume_command(topic, option), option.effect));
    Some(Finding::new(
        "table_stopped",
        Severity::Critical,
        Subject::Topic(topic.clone()),
        format!(
            "The table of {topic} has stopped, because it cannot continue without missing or repeating rows."
        ),
        vec![format!("The reason: {}.", stop.reason)],
        format!("Choose how it continues. {}", options.collect::<Vec<_>>().join(" ")),
    ))
}

fn failing(table: &TableReport, now_ms: i64) -> Option<Finding> {
    let failure = table.failure.as_ref()?;
    let topic = &table.topic;

    let failing_ms = now_ms.saturating_sub(failure.since);
    if failing_ms < FAILING_MS {
        return None;
    }

    let mut evidence = vec![format!("The last error: {}.", failure.error)];
    evidence.extend(lag_evidence(table));
    Some(Finding::new(
        "table_failing",
        Severity::Warning,
        Subject::Topic(topic.clone()),
        format!("The table of {topic} has made no progress for {}.", millis(failing_ms as f64)),
        evidence,
        format!(
            "Remove that cause before retention deletes the records. The table then continues by itself. \
             `ottla table status {topic}` shows the current error."
        ),
    ))
}

fn retention(table: &TableReport) -> Option<Finding> {
    let risk = table.retention_risk.clone()?;
    let topic = &table.topic;

    Some(Finding::new(
        "table_retention",
        Severity::Critical,
        Subject::Topic(topic.clone()),
        format!("Retention may soon delete records of {topic} that its table does not have."),
        [risk].into_iter().chain(lag_evidence(table)).collect(),
        format!(
            "Keep the records until the table has caught up: `ottla topic alter {topic} --set retention.ms=-1 \
             --set retention.bytes=-1`. `ottla table status {topic}` shows why it is behind."
        ),
    ))
}

fn errors(table: &TableReport, warehouse: Option<&WarehouseReport>, now_ms: i64) -> Option<Finding> {
    let row = table.last_error_row.as_ref()?;
    let topic = &table.topic;

    let age_ms = now_ms.saturating_sub(row.read_at).max(0);
    if age_ms >= ERROR_ROW_MS {
        return None;
    }

    let mut evidence = vec![format!(
        "The last one, at offset {} of partition {}, was read {} ago.",
        row.offset,
        row.partition,
        millis(age_ms as f64)
    )];
    // The reason is empty for a viewer who may not read the topic.
    if !row.reason.is_empty() {
        evidence.push(format!("The reason: {}.", quote(&row.reason)));
    }

    let mut remedy =
        "Correct their producer, or the table's mode. Their rows have the bytes in `kafka_value`, \
                      and the reason in `kafka_error`."
            .to_owned();
    if let Some(queries) = warehouse.and_then(|warehouse| Queries::new(warehouse, table)) {
        remedy += &format!(" After the next commit, DuckDB lists them with `{}`", queries.duckdb_errors);
    }

    Some(Finding::new(
        "table_errors",
        Severity::Warning,
        Subject::Topic(topic.clone()),
        format!("Some records of {topic} could not be decoded for its table."),
        evidence,
        remedy,
    ))
}

fn lag_evidence(table: &TableReport) -> Option<String> {
    Some(format!("The table is {} behind the topic.", plural(table.lag?, "offset")))
}

#[cfg(test)]
mod tests {
    use ottla_reports::report::{ErrorRow, TableFailure};

    use super::*;

    #[test]
    fn failure_is_reported_after_half_a_minute_and_an_error_row_for_an_hour() {
        let table = TableReport {
            failure: Some(TableFailure::default()),
            last_error_row: Some(ErrorRow::default()),
            ..TableReport::default()
        };
        let report =
            TablesReport { warehouse: Err(String::new()), configured: Vec::new(), tables: vec![table] };
        let kinds_at = |now_ms| -> Vec<_> {
            of_report(&report, now_ms).into_iter().map(|finding| finding.kind).collect()
        };

        assert_eq!(kinds_at(29_999), ["table_errors"]);
        assert_eq!(kinds_at(30_000), ["table_failing", "table_errors"]);
        assert_eq!(kinds_at(3_600_000), ["table_failing"]);
    }
}
