//! `ottla group describe`: prints the members, offsets, lag and config overrides of groups.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use ottla_client::{ConfigResource, ConfigSource, Error, GroupDescription, GroupMember, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::{self, counted};
use ottla_reports::json::Member;
use serde_json::{Value, json};

use super::Groups;
use super::lag::{self, Lag};
use crate::commands::explain::print_error;
use crate::commands::offsets::OffsetReader;
use crate::commands::output::{align_right, config_value, error_json, print_json, print_table, table};
use crate::commands::{listing, lookup, terminal};

/// The result of describing one group ID.
struct Described {
    /// The group and its lag, or `None` if only configs exist for the ID.
    group: Option<(GroupDescription, BTreeMap<TopicPartition, Lag>)>,
    /// The config overrides, by name.
    configs: BTreeMap<String, Option<String>>,
}

impl Described {
    fn to_json(&self, id: &str) -> Value {
        let mut json = match &self.group {
            Some((group, lags)) => describe_json(group, lags),
            None => json!({ "group": id, "state": null }),
        };
        json["configs"] = json!(self.configs);
        json
    }

    fn print(&self, id: &str) -> std::io::Result<()> {
        match &self.group {
            Some((group, lags)) => describe_text(group, lags)?,
            None => writeln!(terminal::stdout(), "{id} (does not exist; its configs apply once it does)")?,
        }
        if self.configs.is_empty() {
            return Ok(());
        }

        let mut table = table(&["CONFIG", "VALUE"]);
        for (name, value) in &self.configs {
            table.add_row([name, &config_value(name, value.as_deref().unwrap_or("-"))]);
        }
        print_table(&table)
    }
}

impl Groups {
    pub(super) async fn describe(
        &self,
        groups: Vec<String>,
        with_time_lag: bool,
    ) -> anyhow::Result<ExitCode> {
        let client = self.admin.client();
        let (groups, mut exit) = if groups.is_empty() {
            let (listed, exit) = listing::groups(client).await?.report();
            (listed.into_iter().map(|group| group.id).collect(), exit)
        } else {
            (groups, ExitCode::SUCCESS)
        };

        let mut offsets = OffsetReader::new(client);
        let mut list = Vec::new();
        for (index, id) in groups.iter().enumerate() {
            match self.describe_one(id, &mut offsets, with_time_lag).await {
                Ok(described) if self.is_json => list.push(described.to_json(id)),
                Ok(described) => {
                    if index > 0 {
                        writeln!(terminal::stdout())?;
                    }
                    described.print(id)?;
                }
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    list.push(json!({ "group": id, "error": error_json(&error) }));
                    print_error(lookup::group_error(client, id, error).await);
                }
            }
        }

        let exit = offsets.report(exit);
        if self.is_json {
            print_json(&list.into())?;
        }
        Ok(exit)
    }

    async fn describe_one(
        &self,
        id: &str,
        offsets: &mut OffsetReader,
        with_time_lag: bool,
    ) -> Result<Described, Error> {
        let configs = self.config_overrides(id).await?;
        let group = match self.admin.describe_group(id).await {
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) && !configs.is_empty() => {
                return Ok(Described { group: None, configs });
            }
            result => result?,
        };
        let lags = lag::find(&self.admin, &group, offsets, with_time_lag).await?;
        Ok(Described { group: Some((group, lags)), configs })
    }

    async fn config_overrides(&self, id: &str) -> Result<BTreeMap<String, Option<String>>, Error> {
        let configs = match self.admin.describe_configs(&ConfigResource::Group(id.to_owned())).await {
            // Brokers before Kafka 4.0 have no group configs.
            Err(error) if error.code() == Some(ErrorCode::INVALID_REQUEST) => Vec::new(),
            result => result?,
        };
        let overrides = configs.into_iter().filter(|config| config.source == ConfigSource::Group);
        Ok(overrides.map(|config| (config.name, config.value)).collect_map())
    }
}

/// Returns the member that each partition is assigned to.
fn owners(group: &GroupDescription) -> BTreeMap<&TopicPartition, &GroupMember> {
    let members = group.members.iter();
    members
        .flat_map(|member| member.assignment.iter().map(move |partition| (partition, member)))
        .collect_map()
}

fn describe_json(group: &GroupDescription, lags: &BTreeMap<TopicPartition, Lag>) -> Value {
    let owners = owners(group);
    let partitions: Vec<Value> = lags
        .iter()
        .map(|(partition, lag)| {
            json!({
                "topic": &*partition.topic,
                "partition": partition.partition,
                "committed_offset": lag.committed.map(|offset| offset.0),
                "end_offset": lag.end.map(|offset| offset.0),
                "lag": lag.records(),
                "behind_seconds": lag.time_lag.map(|time_lag| time_lag.as_secs_f64()),
                "member_id": owners.get(partition).map(|member| &member.id),
            })
        })
        .collect();

    let members: Vec<_> = group.members.iter().map(|member| Member::new(member, usize::MAX)).collect();
    json!({
        "group": group.id,
        "type": group.group_type,
        "protocol_type": group.protocol_type,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator.0,
        "lag": lags.values().filter_map(Lag::records).sum::<i64>(),
        "behind_seconds": max_time_lag(lags).map(|time_lag| time_lag.as_secs_f64()),
        "members": members,
        "partitions": partitions,
    })
}

/// Returns the maximum time lag over all partitions.
fn max_time_lag(lags: &BTreeMap<TopicPartition, Lag>) -> Option<Duration> {
    lags.values().filter_map(|lag| lag.time_lag).max()
}

fn describe_text(group: &GroupDescription, lags: &BTreeMap<TopicPartition, Lag>) -> std::io::Result<()> {
    let count = group.members.len();
    let members = counted(count, "member");
    let assignor = Some(group.assignor.as_str()).filter(|name| !name.is_empty());
    let details =
        [Some(group.group_type.as_str()), assignor].into_iter().flatten().collect::<Vec<_>>().join(", ");
    let details = terminal::printable(&details);

    // The total is unknown only if the lag of every partition is.
    let records = lags.values().filter_map(Lag::records).reduce(|a, b| a + b);
    let records = if lags.is_empty() { Some(0) } else { records };
    let records = records.map_or("an unknown number of records".to_owned(), |count| counted(count, "record"));
    let time_lag =
        max_time_lag(lags).map(|time_lag| format!(", {}", format_duration(time_lag))).unwrap_or_default();

    writeln!(
        terminal::stdout(),
        "{} ({}, {details}, {members}, coordinator {}), {records}{time_lag} behind",
        terminal::printable(&group.id),
        group.state,
        group.coordinator
    )?;

    if !lags.is_empty() {
        let owners = owners(group);
        let is_share_group = group.group_type == "share";
        let position = if is_share_group { "START" } else { "COMMITTED" };
        let mut table = table(&["TOPIC", "PARTITION", position, "END", "LAG", "BEHIND", "MEMBER"]);
        let number = |number: Option<i64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
        for (partition, lag) in lags {
            table.add_row([
                partition.topic.to_string(),
                partition.partition.to_string(),
                number(lag.committed.map(|offset| offset.0)),
                number(lag.end.map(|offset| offset.0)),
                number(lag.records()),
                lag.time_lag.map_or_else(|| "-".to_owned(), format_duration),
                owners.get(partition).map_or_else(|| "-".to_owned(), |member| member.id.clone()),
            ]);
        }
        align_right(&mut table, &[1, 2, 3, 4, 5]);
        print_table(&table)?;

        // A share group finishes records out of order, so its lag can be less than END minus START.
        let has_finished_records = |lag: &Lag| {
            lag.committed
                .zip(lag.end)
                .zip(lag.records())
                .is_some_and(|((start, end), records)| records < end.0 - start.0)
        };
        if is_share_group && lags.values().any(has_finished_records) {
            eprintln!(
                "note: START is the start offset; LAG omits later records that are accepted or rejected"
            );
        }
    }

    if count > 0 {
        let mut table = table(&["MEMBER", "CLIENT", "HOST", "INSTANCE", "PARTITIONS"]);
        for member in &group.members {
            table.add_row([
                member.id.clone(),
                member.client_id.clone(),
                member.host.trim_start_matches('/').to_owned(),
                member.instance_id.clone().unwrap_or_else(|| "-".to_owned()),
                member.assignment.len().to_string(),
            ]);
        }
        align_right(&mut table, &[4]);
        print_table(&table)?;
    }
    Ok(())
}

fn format_duration(duration: Duration) -> String {
    format::duration(duration.as_secs_f64())
}
