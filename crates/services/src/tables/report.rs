//! The report on one table, with its lag and the warning that retention may pass it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_metadata::config::TopicConfig;
use ottla_metadata::config::tables::{ResumeChoice, StopCause};
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::types::Offset;
use ottla_reports::format;
use ottla_reports::report::{ErrorRow, ResumeOption, TableContents, TableFailure, TableReport, TableStop};
use ottla_table::{Contents, Status, Stop};

use super::Led;
use super::task::State;

/// Duration from which a step counts as a failure.
const STALL_TIME_MIN: Duration = Duration::from_secs(60);

/// The position of a table relative to its topic.
#[derive(Default)]
pub(super) struct Progress {
    /// The log start offset and the high watermark of each partition, if all are known.
    pub logs: Option<Vec<Range<Offset>>>,
    /// The partitions of which the table lacks records, each with the table's offset and the time since which
    /// that offset has not moved. While the lag is unknown, the one key `None` stands for all partitions.
    waiting: BTreeMap<Option<usize>, (Offset, Monotonic)>,
}

/// Returns the report on the table `name`, and updates the waiting times in its progress.
pub(super) fn of_table(name: &str, led: &mut Led, now: Now) -> TableReport {
    let State { status, is_throttled, obstacle, step_started_at } =
        led.task.as_ref().map(|task| task.state()).unwrap_or_default();

    // The most fundamental failure is reported: the table has no task, its writer may not run, the writer's
    // last step has failed, or its current step hangs.
    let failure = led
        .obstacle
        .clone()
        .or(obstacle)
        .or_else(|| status.failure.clone())
        .or_else(|| stall(step_started_at?, now));

    // A table that has stopped for another cause than a gap has offsets that may not be those of this log, so
    // its lag is unknown.
    let is_comparable = status.stop.as_ref().is_none_or(|stop| stop.cause == StopCause::Gap);
    let offsets = status.contents.as_ref().map(|contents| &contents.offsets[..]);
    let lags = led.progress.logs.as_deref().zip(offsets).map(|(logs, offsets)| lags(logs, offsets));
    let lags = if is_comparable { lags } else { None };
    let lag = lags.as_ref().map(|lags| lags.iter().map(|lag| lag.count).sum());

    // Even if the lag is unknown, a topic without records has none that retention could delete.
    let is_empty = led.progress.logs.as_ref().is_some_and(|logs| logs.iter().all(Range::is_empty));
    let waiting_lags = if is_empty { Some(&[][..]) } else { lags.as_deref() };

    let retention_risk = led.progress.waiting_time(waiting_lags, now.mono).and_then(|waiting_time| {
        let is_stuck = failure.is_some() || status.stop.is_some();
        let backlog =
            Backlog { lags: lags.as_deref().unwrap_or_default(), waiting_time, is_stuck, status: &status };
        backlog.retention_risk(&led.config, now.wall)
    });

    TableReport {
        topic: name.to_owned(),
        mode: led.config.iceberg_mode.name().to_owned(),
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
        retention_risk,
        failure: failure.map(|(since, error)| TableFailure { since: since.0, error }),
        stop: status.stop.map(|stop| stop_report(stop, &led.config)),
    }
}

/// Returns a failure for a step that has not ended in time. Its writer cannot report that itself.
fn stall(started_at: Now, now: Now) -> Option<(Timestamp, String)> {
    let duration = now.mono.since(started_at.mono);
    if duration < STALL_TIME_MIN {
        return None;
    }

    let error = format!(
        "the writer has been in one step for {}: the warehouse, the catalog or the schema workers are slow",
        format::duration(duration.as_secs_f64())
    );
    Some((started_at.wall, error))
}

impl Progress {
    /// Returns the longest time for which a partition's records have waited, unless none wait. An unknown lag
    /// counts too, because a table that cannot be loaded gets no records either.
    fn waiting_time(&mut self, lags: Option<&[Lag]>, now: Monotonic) -> Option<Duration> {
        let mut behind = Vec::new();
        match lags {
            Some(lags) => {
                let lagging = lags.iter().enumerate().filter(|(_, lag)| lag.count > 0);
                behind.extend(lagging.map(|(partition, lag)| (Some(partition), lag.offset)));
            }
            None => behind.push((None, Offset::ZERO)),
        }

        // A partition's wait starts again whenever the table's offset in it moves.
        let previous = std::mem::take(&mut self.waiting);
        for (partition, offset) in behind {
            let unmoved = previous.get(&partition).filter(|(known, _)| *known == offset);
            self.waiting.insert(partition, unmoved.copied().unwrap_or((offset, now)));
        }
        self.waiting.values().map(|(_, since)| now.since(*since)).max()
    }
}

/// The records of a partition that its table lacks.
struct Lag {
    /// The first of them.
    offset: Offset,
    count: u64,
    /// The log's offsets.
    log: Range<Offset>,
}

fn lags(logs: &[Range<Offset>], offsets: &[Offset]) -> Vec<Lag> {
    let lag_of = |(index, log): (usize, &Range<Offset>)| {
        let offset = offsets.get(index).copied().unwrap_or(Offset::ZERO);
        Lag { offset, count: log.end.0.saturating_sub(offset.0).try_into().unwrap_or(0), log: log.clone() }
    };
    logs.iter().enumerate().map(lag_of).collect()
}

/// The records that a table lacks.
struct Backlog<'a> {
    /// Empty if the lag is unknown.
    lags: &'a [Lag],
    waiting_time: Duration,
    /// `true` if the table is failing or stopped.
    is_stuck: bool,
    status: &'a Status,
}

impl Backlog<'_> {
    /// Returns a warning if the table has used up half of the topic's retention, in time or in size.
    fn retention_risk(&self, config: &TopicConfig, now: Timestamp) -> Option<String> {
        if !config.cleanup_policy.delete {
            return None;
        }

        let age = self.age(now);
        if let Ok(retention) = config.retention_ms.try_into().map(Duration::from_millis)
            && age >= retention / 2
        {
            let cause = if self.status.is_caught_up && !self.is_stuck {
                " It waits for its next commit, or for an open transaction: see `ottla txn list`."
            } else {
                ""
            };
            let verb = if self.lags.is_empty() { "may lack" } else { "lacks" };
            return Some(format!(
                "The table {verb} a record that is at least {} old, and retention.ms is {}.{cause}",
                format::duration(age.as_secs_f64()),
                format::duration(retention.as_secs_f64())
            ));
        }

        let retention_bytes = u64::try_from(config.retention_bytes).ok()?;
        let partition = self.lags.iter().position(|lag| self.exceeds_half(lag, retention_bytes))?;
        Some(format!(
            "The table may lack more than half of what retention.bytes keeps in partition {partition}."
        ))
    }

    /// Returns a lower bound for the age of the oldest record that the table lacks. A record's own timestamp
    /// counts only if the table does not keep up. Otherwise one late event among new ones, such as
    /// yesterday's, would cause a warning although it is in no danger.
    fn age(&self, now: Timestamp) -> Duration {
        let mut age_ms = 0;
        if self.is_stuck || !self.status.is_caught_up {
            age_ms = self.status.oldest_pending_at.map_or(0, |oldest| now.0.saturating_sub(oldest.0));
        }
        self.waiting_time.max(Duration::from_millis(age_ms.try_into().unwrap_or(0)))
    }

    /// Returns `true` if the records that the table lacks in a partition may be more than half of
    /// `retention_bytes`.
    fn exceeds_half(&self, Lag { count, log, .. }: &Lag, retention_bytes: u64) -> bool {
        match self.status.offset_size {
            Some(size) => count.saturating_mul(size) > retention_bytes / 2,
            // The table has read nothing, so the size of a record is unknown. The log may already be at its
            // limit, so half of its offsets count as half of `retention_bytes`.
            None => self.is_stuck && 2 * count > log.end.0.abs_diff(log.start.0),
        }
    }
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
        config_value: config.iceberg_resume.with(commit_id, cause, option.choice).to_string(),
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

    /// Returns `true` if a table that lacks 50 of 100 records, each of 10 bytes and a day old, gets a
    /// warning.
    fn is_at_risk(retention_ms: i64, retention_bytes: i64, waiting_ms: u64, is_stuck: bool) -> bool {
        let config = TopicConfig { retention_ms, retention_bytes, ..TopicConfig::default() };
        let oldest_pending_at = Some(Timestamp(0));
        let status =
            Status { oldest_pending_at, offset_size: Some(10), is_caught_up: true, ..Status::default() };

        let lags = lags(&[Offset(0)..Offset(100)], &[Offset(50)]);
        let backlog = Backlog {
            lags: &lags,
            waiting_time: Duration::from_millis(waiting_ms),
            is_stuck,
            status: &status,
        };
        backlog.retention_risk(&config, Timestamp(86_400_000)).is_some()
    }

    #[test]
    fn warning_comes_at_half_of_either_retention() {
        assert!(!is_at_risk(1_000, -1, 499, false));
        assert!(is_at_risk(1_000, -1, 500, false));
        assert!(!is_at_risk(-1, 1_000, 0, false));
        assert!(is_at_risk(-1, 998, 0, false));
    }

    #[test]
    fn late_event_is_a_risk_only_for_a_table_that_is_stuck() {
        assert!(!is_at_risk(86_400_000, -1, 0, false));
        assert!(is_at_risk(86_400_000, -1, 0, true));
    }

    #[test]
    fn partition_behind_an_open_transaction_keeps_waiting_while_another_moves() {
        let mut progress = Progress::default();
        let mut waiting_time = |offset, now| {
            let lags = lags(&[Offset(0)..Offset(9), Offset(0)..Offset(9)], &[Offset(3), Offset(offset)]);
            progress.waiting_time(Some(&lags), Monotonic(now))
        };

        waiting_time(1, 100);
        assert_eq!(waiting_time(2, 150), Some(Duration::from_nanos(50)));
    }
}
