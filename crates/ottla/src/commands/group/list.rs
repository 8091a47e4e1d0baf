//! `ottla group list`: the groups, with their lag in records.

use std::cmp::Reverse;
use std::process::ExitCode;

use futures_util::{StreamExt, stream};
use ottla_client::{Error, GroupListing, OffsetSpec};
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::counted;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::Groups;
use super::lag::{self, Lag};
use crate::cli::{GroupOrder, ListOptions};
use crate::commands::listing::{self, detail_timeout};
use crate::commands::offsets::OffsetReader;
use crate::commands::output::{align_right, print_json, print_names, print_table, table};

/// Maximum number of groups whose offsets are requested concurrently.
const IN_FLIGHT_MAX: usize = 64;

/// A listed group.
struct Row {
    group: GroupListing,
    /// The lag over all partitions, `None` if the group has no offsets, or the reason why it is unknown.
    lag: Result<Option<i64>, Error>,
}

impl Groups {
    pub(super) async fn list(
        &self,
        options: &ListOptions,
        order: GroupOrder,
        states: &[String],
        types: &[String],
    ) -> anyhow::Result<ExitCode> {
        let is_one_of = |wanted: &[String], value: &str| {
            wanted.is_empty() || wanted.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
        };
        let (mut groups, exit) = listing::groups(self.admin.client()).await?.report();
        groups.retain(|group| {
            options.is_selected(&group.id)
                && is_one_of(states, &group.state)
                && is_one_of(types, &group.group_type)
        });

        let mut rows: Vec<_> = groups.into_iter().map(|group| Row { group, lag: Ok(None) }).collect();
        if !options.names_only || order == GroupOrder::Lag {
            self.read_lags(&mut rows).await;
        }

        match order {
            GroupOrder::Name => {}
            GroupOrder::Lag => rows.sort_by_key(|row| Reverse(row.records())),
            GroupOrder::State => rows.sort_by(|a, b| a.group.state.cmp(&b.group.state)),
            GroupOrder::Type => rows.sort_by(|a, b| a.group.group_type.cmp(&b.group.group_type)),
        }

        if self.is_json {
            print_json(&rows.iter().map(Row::to_json).collect())?;
            return Ok(exit);
        }
        if options.names_only {
            print_names(rows.iter().map(|row| row.group.id.as_str()))?;
        } else {
            print_rows(&rows)?;
        }

        let failures: Vec<_> = rows.iter().filter_map(|row| row.lag.as_ref().err()).collect();
        if let Some(first) = failures.first() {
            eprintln!("note: the lag of {} is unknown: {first}", counted(failures.len(), "group"));
        }
        Ok(exit)
    }

    /// Sets the lags. The end of a partition is read once, however many groups consume it.
    async fn read_lags(&self, rows: &mut [Row]) {
        let wait = detail_timeout(self.admin.client());
        let deadline = Instant::now() + wait;
        let requests = rows.iter().map(|Row { group, .. }| async move {
            if Instant::now() >= deadline {
                return Err(Error::NoResponse);
            }
            let positions = lag::positions(&self.admin, &group.id, &group.group_type);
            timeout_at(deadline, positions).await.unwrap_or(Err(Error::NoResponse))
        });
        let positions: Vec<_> = stream::iter(requests).buffered(IN_FLIGHT_MAX).collect().await;

        let partitions = positions.iter().flatten().flatten().map(|(partition, _)| partition).collect_set();
        let mut reader = OffsetReader::with_timeout(self.admin.client(), wait);
        let ends = reader.read(partitions.into_iter().cloned().collect(), OffsetSpec::Latest).await;

        for (row, positions) in rows.iter_mut().zip(positions) {
            row.lag = positions.and_then(|positions| {
                let mut sum = None;
                for (partition, position) in positions {
                    let lag = Lag { end: ends.get(&partition).copied(), ..position };
                    match (lag.records(), reader.failure(&partition)) {
                        (Some(records), _) => sum = Some(records.saturating_add(sum.unwrap_or(0))),
                        (None, Some(error)) => return Err(error.clone()),
                        // Without a failure, the offset is that of a deleted topic.
                        (None, None) => {}
                    }
                }
                Ok(sum)
            });
        }
    }
}

impl Row {
    fn records(&self) -> Option<i64> {
        *self.lag.as_ref().ok()?
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "group": self.group.id,
            "type": self.group.group_type,
            "protocol_type": self.group.protocol_type,
            "state": self.group.state,
            "lag": self.records(),
            "lag_error": self.lag.as_ref().err().map(ToString::to_string),
        })
    }
}

fn print_rows(rows: &[Row]) -> std::io::Result<()> {
    let mut table = table(&["GROUP", "TYPE", "PROTOCOL", "STATE", "LAG"]);
    for Row { group, lag } in rows {
        let lag = match lag {
            Ok(Some(records)) => records.to_string(),
            Ok(None) => "-".to_owned(),
            Err(_) => "?".to_owned(),
        };
        table.add_row([&group.id, &group.group_type, &group.protocol_type, &group.state, &lag]);
    }
    align_right(&mut table, &[4]);
    print_table(&table)
}
