//! The report on one table, with its lag and the warning that retention may pass it.

use std::ops::Range;
use std::time::Duration;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::tables::{ResumeChoice, StopCause};
use ottla_protocol::time::{Monotonic, Now};
use ottla_protocol::types::Offset;
use ottla_reports::format;
use ottla_reports::report::{ErrorRow, ResumeOption, TableContents, TableFailure, TableReport, TableStop};
use ottla_table::{Contents, Status, Stop};

use super::Led;
use super::task::State;

/// The position of a table relative to its topic.
#[derive(Default)]
pub(super) struct Progress {
    /// The log start offset and the last stable offset of each partition, if all are known.
    pub logs: Option<Vec<Range<Offset>>>,
    /// The time since which the table may lack a record, with the number of its commits at that time.
    behind_since: Option<(Monotonic, u64)>,
}

pub(super) fn of_table(name: &str, led: &mut Led, now: Now) -> TableReport {
    let State { status, is_throttled, obstacle } =
        led.task.as_ref().map(|task| task.state()).unwrap_or_default();
    let failure = led.obstacle.clone().or(obstacle).or_else(|| status.failure.clone());

    // The offsets of such a table are not those of this log.
    let is_comparable = status.stop.as_ref().is_none_or(|stop| stop.cause == StopCause::Gap);
    let offsets = status.contents.as_ref().map(|contents| &contents.offsets[..]);
    let lags = led.progress.logs.as_deref().zip(offsets).map(|(logs, offsets)| lags(logs, offsets));
    let lags = if is_comparable { lags } else { None };
    let lag = lags.as_ref().map(|lags| lags.iter().map(|lag| lag.count).sum());

    let pending_age = led.progress.pending_age(lag, &status, now);
    TableReport {
        topic: name.to_owned(),
        mode: led.config.table_mode.name().to_owned(),
        contents: status.contents.as_ref().map(contents_report),
        lag,
        pending_row_count: status.pending_row_count,
        next_commit_at: status
            .next_commit_at
            .map(|time| now.wall.0 + time.since(now.mono).as_millis() as i64),
        committed_row_count: status.committed_row_count,
        commit_count: status.commit_count,
        last_commit_duration_us: status.last_commit_duration.map(|duration| duration.as_micros() as u64),
        last_error_row: status.last_error_row.map(|row| ErrorRow {
            partition: row.partition,
            offset: row.offset.0,
            reason: row.reason,
            read_at: row.read_at.0,
        }),
        is_throttled,
        retention_risk: pending_age
            .and_then(|age| retention_risk(&led.config, age, lags.as_deref().unwrap_or_default())),
        failure: failure.map(|(since, error)| TableFailure { since: since.0, error }),
        stop: status.stop.map(|stop| stop_report(stop, &led.config)),
    }
}

impl Progress {
    /// Returns a lower bound for the age of the oldest record that the table lacks, unless it lacks none. An
    /// unknown lag counts as one, because a table that cannot be loaded gets no records either.
    fn pending_age(&mut self, lag: Option<u64>, status: &Status, now: Now) -> Option<Duration> {
        self.behind_since.take_if(|(_, commit_count)| lag == Some(0) || *commit_count != status.commit_count);
        if lag == Some(0) {
            return None;
        }

        let (since, _) = *self.behind_since.get_or_insert((now.mono, status.commit_count));
        let age_ms = status.oldest_pending_at.map_or(0, |oldest| now.wall.0.saturating_sub(oldest.0));
        Some(now.mono.since(since).max(Duration::from_millis(age_ms.try_into().unwrap_or(0))))
    }
}

/// The records of a partition that its table lacks.
struct Lag {
    count: u64,
    /// The log's offsets.
    log: Range<Offset>,
}

fn lags(logs: &[Range<Offset>], offsets: &[Offset]) -> Vec<Lag> {
    let lag_of = |(index, log): (usize, &Range<Offset>)| {
        let offset = offsets.get(index).copied().unwrap_or(Offset::ZERO);
        Lag { count: log.end.0.saturating_sub(offset.0).try_into().unwrap_or(0), log: log.clone() }
    };
    logs.iter().enumerate().map(lag_of).collect()
}

/// Returns a warning if the table has used up half of the topic's retention, in time or in size.
fn retention_risk(config: &TopicConfig, pending_age: Duration, lags: &[Lag]) -> Option<String> {
    if !config.cleanup_policy.delete {
        return None;
    }

    if let Ok(retention) = config.retention_ms.try_into().map(Duration::from_millis)
        && pending_age >= retention / 2
    {
        return Some(format!(
            "The table lacks a record that is at least {} old, and retention.ms is {}.",
            format::duration(pending_age.as_secs_f64()),
            format::duration(retention.as_secs_f64())
        ));
    }

    // Once retention deletes by size, the log keeps about the number of records that it has now.
    let is_at_risk =
        |Lag { count, log }: &Lag| log.start > Offset::ZERO && 2 * count > log.end.0.abs_diff(log.start.0);
    let partition = lags.iter().position(is_at_risk)?;
    let text = format!(
        "The table lacks more than half of the records that retention.bytes keeps in partition {partition}."
    );
    (config.retention_bytes >= 0).then_some(text)
}

fn contents_report(contents: &Contents) -> TableContents {
    TableContents {
        location: contents.location.clone(),
        metadata_location: contents.metadata_location.clone(),
        row_count: contents.row_count,
        file_count: contents.file_count,
        size_bytes: contents.size,
        error_row_count: contents.error_row_count,
        snapshot_count: contents.snapshot_count as u64,
        last_commit_at: contents.last_commit_at.map(|time| time.0),
    }
}

fn stop_report(Stop { commit_id, cause, reason, options }: Stop, config: &TopicConfig) -> TableStop {
    let option_report = |option: ottla_table::ResumeOption| ResumeOption {
        flag: match option.choice {
            ResumeChoice::Reread => "--reread".to_owned(),
            ResumeChoice::Skip => "--skip".to_owned(),
        },
        effect: option.effect,
        config_value: config.table_resume.with(commit_id, cause, option.choice).to_string(),
    };
    TableStop {
        cause: cause.name().to_owned(),
        reason,
        options: options.into_iter().map(option_report).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_comes_at_half_of_either_retention() {
        let is_at_risk = |retention_ms, retention_bytes, age_ms, offset| {
            let config = TopicConfig { retention_ms, retention_bytes, ..TopicConfig::default() };
            let lags = lags(&[Offset(100)..Offset(200)], &[Offset(offset)]);
            retention_risk(&config, Duration::from_millis(age_ms), &lags).is_some()
        };

        assert!(!is_at_risk(1_000, -1, 499, 100));
        assert!(is_at_risk(1_000, -1, 500, 199));
        assert!(!is_at_risk(-1, 1 << 20, u64::MAX, 150));
        assert!(is_at_risk(-1, 1 << 20, 0, 149));
    }
}
