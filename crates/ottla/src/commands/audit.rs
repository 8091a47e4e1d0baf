//! `ottla audit`: prints and follows the audit log.

use std::io::{self, Write};
use std::process::ExitCode;

use ottla_client::{Client, ConfigResource, RecordReader};
use ottla_metadata::audit::ENABLE;
use ottla_reports::audit::{AuditLog, BATCH_SIZE_MAX, Entry, Filter, Search, summary};
use ottla_reports::format;

use super::terminal::{self, printable};
use crate::cli::{AuditOptions, OutputOptions};

const HEADER: [&str; 7] = ["ID", "TIME", "PRINCIPAL", "FROM", "ACTION", "RESOURCE", "CHANGE"];
/// Maximum number of characters to which a column is padded. A longer cell shifts only its own row.
const COLUMN_WIDTH_MAX: usize = 32;

/// Runs `ottla audit`.
pub async fn run(options: AuditOptions) -> anyhow::Result<ExitCode> {
    let AuditOptions { text, topic, group, principal, action, since, limit, follow, cluster, output } =
        options;
    let filter = Filter { topic, group, principal, action, text };
    let search = Search {
        is_selected: &|event| filter.matches(event),
        since_ms: since.map(|span| format::now().saturating_sub(span.0)),
        limit,
        record_count_max: i64::MAX,
    };

    let client = super::connect(&cluster, super::BRIEF_WAIT).await?;
    let log = AuditLog::open(&client, RecordReader::standalone(BATCH_SIZE_MAX)).await?;
    if is_turned_off(&client).await {
        eprintln!("note: the audit log is off ({ENABLE}=false), so it lacks the latest changes");
    }

    let mut printer = Printer { output, widths: None };

    if limit > 0 {
        let mut listing = log.search(search).await?;
        listing.entries.reverse();
        printer.print(&listing.entries)?;

        if listing.has_more {
            eprintln!("note: there are earlier events; raise --limit to see them");
        } else if listing.entries.is_empty() && !follow {
            eprintln!("no events");
        }
    }

    if !follow {
        super::close(&client).await;
        return Ok(ExitCode::SUCCESS);
    }

    let mut follower = log.follow();
    loop {
        let mut entries = follower.next_entries().await?;
        entries.retain(|entry| filter.matches(&entry.event));
        printer.print(&entries)?;
    }
}

/// Returns `true` if the cluster's dynamic config has turned auditing off, as far as the user may see that.
async fn is_turned_off(client: &Client) -> bool {
    let configs = client.admin().describe_configs(&ConfigResource::BrokerDefault).await.unwrap_or_default();
    let is_false = |value: &str| value.trim().eq_ignore_ascii_case("false");
    configs.iter().any(|entry| entry.name == ENABLE && entry.value.as_deref().is_some_and(is_false))
}

/// A writer of events: JSON lines, or a table to which later rows can be added.
struct Printer {
    output: OutputOptions,
    /// The width of each column in characters, once the header is printed. A width only grows.
    widths: Option<[usize; HEADER.len()]>,
}

impl Printer {
    fn print(&mut self, entries: &[Entry]) -> io::Result<()> {
        let mut out = terminal::for_stream();
        if self.output.json {
            return entries.iter().try_for_each(|entry| writeln!(out, "{}", entry.to_json()));
        }
        if entries.is_empty() {
            return Ok(());
        }

        let mut rows = Vec::new();
        if self.widths.is_none() {
            rows.push(HEADER.map(str::to_owned));
        }
        rows.extend(entries.iter().map(cells));

        let widths = self.widths.get_or_insert_default();
        for row in &rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().min(COLUMN_WIDTH_MAX).max(*width);
            }
        }

        for row in &rows {
            let padded: Vec<_> =
                row.iter().zip(*widths).map(|(cell, width)| format!("{cell:width$}")).collect();
            writeln!(out, "{}", padded.join("  ").trim_end())?;
        }
        Ok(())
    }
}

/// Returns the row of `entry`. Clients choose most of its text, so control characters are escaped.
fn cells(Entry { id, event }: &Entry) -> [String; HEADER.len()] {
    let cells = [
        id.to_string(),
        format::utc_time(event.time_ms.div_euclid(1000)),
        event.author.principal.clone(),
        event.author.address.map_or_else(|| "-".to_owned(), |address| address.to_string()),
        event.action.name().to_owned(),
        event.resource.to_string(),
        summary(event).join(", "),
    ];
    cells.map(|cell| printable(&cell).into_owned())
}
