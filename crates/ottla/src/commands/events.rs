//! `ottla events`: prints the recent log lines of all brokers.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use ottla_reports::events::{ClusterEvent, EVENT_COUNT_MAX, merge};
use ottla_reports::report::{Event, EventsQuery};
use ottla_reports::{Cluster, format};

use super::listing::{explain_denial, report_unavailable};
use super::output::print_json;
use super::terminal::{self, printable};
use super::time::format_rfc3339;
use crate::cli::{EventLevel, EventsOptions};

/// Runs `ottla events`.
pub async fn run(options: EventsOptions) -> anyhow::Result<ExitCode> {
    let client = super::connect(&options.cluster, super::BRIEF_WAIT).await?;
    let query = EventsQuery { filter: options.filter.clone().unwrap_or_default(), limit: EVENT_COUNT_MAX };
    let result = Cluster::new(client.clone()).query_all(&query).await;
    super::close(&client).await;
    let all = result.map_err(|error| explain_denial("events", error))?;

    let mut events = merge(all.results);
    events.retain(|merged| is_selected(&merged.event, &options));
    events.truncate(options.limit);
    events.reverse();

    if options.output.json {
        print_json(&serde_json::to_value(&events)?)?;
    } else {
        events.iter().try_for_each(print_event)?;
    }
    Ok(report_unavailable("events", &all.unavailable))
}

fn is_selected(event: &Event, options: &EventsOptions) -> bool {
    let age = Duration::from_millis(u64::try_from(format::now().saturating_sub(event.at)).unwrap_or(0));
    if options.since.as_ref().is_some_and(|since| age > since.0) {
        return false;
    }

    match options.level {
        EventLevel::Info => true,
        EventLevel::Warn => event.level != "INFO",
        EventLevel::Error => event.level == "ERROR",
    }
}

fn print_event(ClusterEvent { event, nodes }: &ClusterEvent) -> io::Result<()> {
    let source = match nodes.first() {
        Some(node) if !event.is_cluster_wide => format!("broker {node}"),
        _ => "cluster".to_owned(),
    };

    let mut words =
        vec![format!("{} {:<5} {source:<9} {}", format_rfc3339(event.at), event.level, event.message)];
    if event.repeat_count > 0 {
        words.push(format!("(at least {} times)", event.repeat_count + 1));
    }

    // A client chooses some of the values, and must not be able to forge a field.
    for (name, value) in &event.fields {
        let is_bare = value.chars().all(|char| char.is_ascii_graphic() && char != '"');
        words.push(if is_bare { format!("{name}={value}") } else { format!("{name}={value:?}") });
    }
    writeln!(terminal::stdout(), "{}", printable(&words.join(" ")))
}
